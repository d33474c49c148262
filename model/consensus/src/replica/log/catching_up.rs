//! Lets a node with a full disk catch up, although it cannot store what it has missed.
//!
//! The node may have missed more values than fit on its disk, followed by the deletes of those
//! values. Or it may need a snapshot, and have no space for two states. Decided entries and
//! snapshots need not be saved, because other nodes have them. So a node with a full disk keeps
//! them only in memory ([`crate::replica::inputs::RuntimeMeasurements::is_full`]).
//!
//! The node casts no vote meanwhile, because a vote would save all of that state. Its disk counts
//! as full until the applied state, without the log, would fit there in place of the stored state.
//! Its next save then stores the applied state.

use super::durable::Durable;
use super::snapshot::Arriving;
use crate::machine::StateMachine;

/// Whether the in-memory state `value` contains snapshot data that is missing from `stored`, the
/// state on disk. There are two such cases:
///
/// - The log of `value` begins after the last decided slot of `stored`, so a snapshot fills the
///   gap.
/// - The two states differ in their partly received snapshot.
pub fn has_unstored_snapshot_data<S: StateMachine>(stored: &Durable<S>, value: &Durable<S>) -> bool {
    value.first() > stored.decided || changes_incoming_snapshot(stored, value)
}

/// Whether two durable states differ in their partly received snapshot.
pub fn changes_incoming_snapshot<S: StateMachine>(before: &Durable<S>, after: &Durable<S>) -> bool {
    let progress = |arriving: &Arriving<S>| (arriving.executor.applied, arriving.after.clone());
    before.arriving.as_ref().map(progress) != after.arriving.as_ref().map(progress)
}
