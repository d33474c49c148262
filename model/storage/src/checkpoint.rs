//! A *checkpoint* writes what the journal already holds to the database, in the background.
//!
//! Commits go on meanwhile, and none depends on its outcome: the journal keeps the records that a
//! checkpoint covers until that is synced, and the same transaction says where the journal goes on.
//! After a crash the store therefore has the old snapshot with the whole log since, or the new one.
//! A replica reaches the same state from both.

use crate::Stored;
use crate::compaction::drop_before;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::operation::entry_bytes;
use std::sync::Arc;

/// `value` with at most `bytes_max` bytes of the entries that its snapshot covers.
pub(crate) fn with_short_tail<S: StateMachine>(value: &Stored<S>, bytes_max: usize) -> Stored<S> {
    let mut bytes = 0;
    let last_left_out = value.log.range(..value.snapshot.applied).rev().find(|(_, entry)| {
        bytes += entry_bytes::<S>(entry);
        bytes > bytes_max
    });
    let Some((slot, _)) = last_left_out else { return value.clone() };
    let mut shorter = Durable::clone(value);
    drop_before(&mut shorter, slot + 1);
    Arc::new(shorter)
}

/// Takes snapshots between those of the replica, which counts slots and not bytes. So checkpoints
/// stay short, and large values go from the journal to the snapshot without a stay in the
/// database's log.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct EarlySnapshots<S: StateMachine> {
    /// The bytes of the journal's records since the last snapshot, up to the limit for them.
    pub(crate) bytes: usize,
    /// An applied state of the replica. It may be ahead of what is committed as decided.
    pub(crate) offered: Option<Box<Executor<S>>>,
}

impl<S: StateMachine> EarlySnapshots<S> {
    /// `value`, with the offered state as its snapshot if it can have that.
    pub(crate) fn with_offered_snapshot(&mut self, value: Stored<S>) -> Stored<S> {
        match self.offered.take_if(|offered| offered.applied <= value.decided) {
            Some(snapshot) if S::check_snapshot(&snapshot, &value.snapshot).is_err() => value,
            Some(snapshot) if snapshot.applied > value.snapshot.applied => {
                Arc::new(Durable { snapshot: *snapshot, ..Durable::clone(&value) })
            }
            _ => value,
        }
    }
}
