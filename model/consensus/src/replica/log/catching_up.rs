//! Lets a node with a full disk catch up, although it cannot store what it has missed.
//!
//! The node may have missed more values than fit on its disk, followed by the deletes of those
//! values. Or it may need a snapshot, and have no space for two states. Decided entries and
//! snapshots need not be saved, because other nodes have them. So a full node keeps both in memory
//! ([`crate::replica::inputs::Measurements::is_full`]).
//!
//! The node casts no vote meanwhile, because a vote would save all of that state. It counts as full
//! until the applied state alone fits on the disk in place of the stored state. Its next save then
//! stores the applied state.

use super::durable::Durable;
use super::snapshot::Arriving;
use crate::machine::StateMachine;

/// Whether `value` has a snapshot, or a part of one, that cannot be reached by applying the log of
/// `stored`.
pub fn has_skipped<S: StateMachine>(stored: &Durable<S>, value: &Durable<S>) -> bool {
    let progress = |arriving: &Arriving<S>| (arriving.executor.applied, arriving.after.clone());
    value.first() > stored.decided || value.arriving.as_ref().map(progress) != stored.arriving.as_ref().map(progress)
}
