//! Helpers for checkpoints. A *checkpoint* copies the journal's contents to the database, in the
//! background.
//!
//! Commits continue during a checkpoint, and no commit depends on its outcome. The journal keeps
//! the copied records until the checkpoint is synced, and the checkpoint's transaction also stores
//! the journal's new start. After a crash, the disk therefore has either the old snapshot with all
//! later log entries, or the new snapshot. A replica reaches the same state from both.

use crate::Stored;
use crate::compaction::drop_log_entries_before;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::operation::entry_bytes;
use std::sync::Arc;

/// Returns a copy of the replica's stored state `value` with a shorter log. Of the log entries that
/// the snapshot already covers, at most `bytes_max` bytes are kept.
pub(crate) fn with_shortened_log<S: StateMachine>(value: &Stored<S>, bytes_max: usize) -> Stored<S> {
    let mut bytes = 0;
    let last_left_out = value.log.range(..value.snapshot.applied).rev().find(|(_, entry)| {
        bytes += entry_bytes::<S>(entry);
        bytes > bytes_max
    });
    let Some((slot, _)) = last_left_out else { return value.clone() };
    let mut shorter = Durable::clone(value);
    drop_log_entries_before(&mut shorter, slot + 1);
    Arc::new(shorter)
}

/// Takes an extra snapshot whenever a certain number of bytes has been written to the journal. (The
/// replica takes its own snapshots after a certain number of slots, however large they are.) The
/// extra snapshots keep checkpoints short. They also let large values go from the journal directly
/// into the snapshot, without first being written to the log in the database.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct EarlySnapshots<S: StateMachine> {
    /// The bytes of journal records since the last snapshot, capped at
    /// [`crate::Limits::early_snapshot`].
    pub(crate) bytes: usize,
    /// A copy of the applied state that the replica has handed over, to be saved as a snapshot. If
    /// the copy includes slots that the disk does not yet record as decided, it waits here for a
    /// later commit.
    pub(crate) offered: Option<Box<Executor<S>>>,
}

impl<S: StateMachine> EarlySnapshots<S> {
    /// Replaces the snapshot in the stored state `value` with the applied state that the replica
    /// has offered. Returns `value` unchanged unless the offered state is newer, can be stored, and
    /// covers only decided slots.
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
