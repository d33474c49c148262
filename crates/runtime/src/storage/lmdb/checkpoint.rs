//! Runs the LMDB transaction of a checkpoint in the background, while commits continue in the
//! journal.

use crate::host::{self, Work};
use crate::telemetry::group;
use std::io;
use std::thread::JoinHandle;
use std::time::Instant;

/// A checkpoint in progress: an LMDB transaction that saves the changes in the journal.
pub(crate) enum Checkpoint<T> {
    /// The checkpoint runs on its own thread. Dropping this value joins the thread, so that it
    /// cannot write after the data directory is unlocked.
    Thread(Option<JoinHandle<T>>),
    /// For simulations: the checkpoint runs only when `wait` is called. If this value is dropped
    /// first, it never runs. It counts as finished from `ends_at` on, if that is set.
    Deferred { write: Option<Box<dyn FnOnce() -> T + Send + Sync>>, ends_at: Option<Instant> },
}

impl<T: Send + 'static> Checkpoint<T> {
    pub(crate) fn begin(write: impl FnOnce() -> T + Send + Sync + 'static, is_deferred: bool) -> io::Result<Self> {
        let ends_at = host::simulated().map(|host| host::now() + host.duration_of(Work::Checkpoint));
        if is_deferred || ends_at.is_some() {
            return Ok(Checkpoint::Deferred { write: Some(Box::new(write)), ends_at });
        }
        let timed = move || {
            let begin = tokio::time::Instant::now();
            let result = write();
            metrics::histogram!("paxos_checkpoint_seconds", group::labels_with_group(&[])).record(begin.elapsed());
            result
        };
        group::spawn_thread_in_group("checkpoint", timed).map(|thread| Checkpoint::Thread(Some(thread)))
    }

    pub(crate) fn is_finished(&self) -> bool {
        match self {
            Checkpoint::Thread(thread) => thread.as_ref().is_some_and(JoinHandle::is_finished),
            Checkpoint::Deferred { ends_at, .. } => ends_at.is_some_and(|at| at <= host::now()),
        }
    }

    pub(crate) fn wait(mut self) -> T {
        let result = match &mut self {
            Checkpoint::Thread(thread) => thread.take().map(JoinHandle::join),
            Checkpoint::Deferred { write, .. } => write.take().map(|write| Ok(write())),
        };
        result
            .expect("the checkpoint should still be pending, because it is awaited only once")
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl<T> Drop for Checkpoint<T> {
    fn drop(&mut self) {
        // Ignore the checkpoint's result. When the store is next opened, its files show whether the
        // checkpoint succeeded.
        if let Checkpoint::Thread(thread) = self {
            drop(thread.take().map(JoinHandle::join));
        }
    }
}
