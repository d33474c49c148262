//! A *checkpoint* writes what the journal already holds to LMDB, on a thread of its own.
//!
//! Commits go on meanwhile, and none depends on its outcome: the journal keeps the records that a
//! checkpoint covers until that is synced, and the same transaction says where the journal goes on.
//! After a crash the store therefore has the old snapshot with the whole log since, or the new one.
//! A replica reaches the same state from both.

use super::compaction::drop_before;
use crate::StoredOf;
use crate::machine::Hosted;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::operation::entry_bytes;
use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

/// The most bytes of entries before the snapshot that a checkpoint stores. They serve only peers
/// that lag when this node restarts, and storing all would write each value once more.
const TAIL_BYTES_MAX: usize = 1 << 20;
/// After so many bytes of records, the store takes a snapshot of its own.
const EARLY_BYTES: usize = 4 << 20;

/// `value` without the entries that a checkpoint leaves out.
pub(super) fn with_short_tail<M: Hosted>(value: &StoredOf<M>) -> StoredOf<M> {
    let mut bytes = 0;
    let last_left_out = value.log.range(..value.snapshot.applied).rev().find(|(_, entry)| {
        bytes += entry_bytes::<M>(entry);
        bytes > TAIL_BYTES_MAX
    });
    let Some((slot, _)) = last_left_out else { return value.clone() };
    let mut shorter = Durable::clone(value);
    drop_before(&mut shorter, slot + 1);
    Arc::new(shorter)
}

/// Takes snapshots between those of the replica, which counts slots and not bytes. So checkpoints
/// stay short, and large values go from the journal to the snapshot without a stay in LMDB's log.
#[derive(Default)]
pub(super) struct EarlySnapshots<M: Hosted> {
    /// The bytes of the journal's records since the last snapshot.
    pub(super) bytes: usize,
    /// An applied state of the replica. It may be ahead of what is committed as decided.
    pub(super) offered: Option<Box<Executor<M>>>,
}

impl<M: Hosted> EarlySnapshots<M> {
    pub(super) fn is_due(&self) -> bool {
        self.bytes >= EARLY_BYTES && self.offered.is_none()
    }

    /// `value`, with the offered state as its snapshot if it can have that.
    pub(super) fn taken_in(&mut self, value: StoredOf<M>) -> StoredOf<M> {
        match self.offered.take_if(|offered| offered.applied <= value.decided) {
            Some(snapshot) if snapshot.applied > value.snapshot.applied => {
                Arc::new(Durable { snapshot: *snapshot, ..Durable::clone(&value) })
            }
            _ => value,
        }
    }
}

/// The thread of a checkpoint. Dropping it waits, since the thread must not outlive the store's
/// lock.
pub(super) struct Checkpoint<T>(Option<JoinHandle<T>>);

impl<T: Send + 'static> Checkpoint<T> {
    pub(super) fn begin(write: impl FnOnce() -> T + Send + 'static) -> io::Result<Self> {
        Builder::new().name("checkpoint".into()).spawn(write).map(|thread| Checkpoint(Some(thread)))
    }

    pub(super) fn is_finished(&self) -> bool {
        self.0.as_ref().is_none_or(JoinHandle::is_finished)
    }

    pub(super) fn wait(mut self) -> T {
        let thread = self.0.take().expect("only this and `drop` take it");
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl<T> Drop for Checkpoint<T> {
    fn drop(&mut self) {
        // The next start finds out from the files whether it has succeeded.
        drop(self.0.take().map(JoinHandle::join));
    }
}
