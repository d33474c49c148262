//! Runs the LMDB transaction of a checkpoint in the background, while commits continue in the
//! journal.

use crate::telemetry::group;
use std::io;
use std::thread::JoinHandle;

/// A checkpoint in progress: an LMDB transaction that saves the changes in the journal.
pub(crate) enum Checkpoint<T> {
    /// The checkpoint runs on its own thread. Dropping this value joins the thread, so that it
    /// cannot write after the data directory is unlocked.
    Thread(Option<JoinHandle<T>>),
    /// For simulations: the checkpoint runs only when `wait` is called. If this value is dropped
    /// first, it never runs.
    Deferred(Option<Box<dyn FnOnce() -> T + Send + Sync>>),
}

impl<T: Send + 'static> Checkpoint<T> {
    pub(crate) fn begin(write: impl FnOnce() -> T + Send + Sync + 'static, is_deferred: bool) -> io::Result<Self> {
        if is_deferred {
            return Ok(Checkpoint::Deferred(Some(Box::new(write))));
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
        matches!(self, Checkpoint::Thread(Some(thread)) if thread.is_finished())
    }

    pub(crate) fn wait(mut self) -> T {
        let result = match &mut self {
            Checkpoint::Thread(thread) => thread.take().map(JoinHandle::join),
            Checkpoint::Deferred(write) => write.take().map(|write| Ok(write())),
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
