//! Runs the transaction of a checkpoint beside the commits.

use crate::telemetry::group;
use std::io;
use std::thread::JoinHandle;

pub(crate) enum Checkpoint<T> {
    /// Dropping it waits, since the thread must not outlive the store's lock.
    Thread(Option<JoinHandle<T>>),
    /// For a simulation: it runs when it is awaited, and never if it is dropped.
    Deferred(Option<Box<dyn FnOnce() -> T + Send + Sync>>),
}

impl<T: Send + 'static> Checkpoint<T> {
    pub(crate) fn begin(write: impl FnOnce() -> T + Send + Sync + 'static, is_deferred: bool) -> io::Result<Self> {
        if is_deferred {
            return Ok(Checkpoint::Deferred(Some(Box::new(write))));
        }
        let timed = move || {
            let begin = tokio::time::Instant::now();
            let ended = write();
            metrics::histogram!("paxos_checkpoint_seconds", group::labels(&[])).record(begin.elapsed());
            ended
        };
        group::spawn("checkpoint", timed).map(|thread| Checkpoint::Thread(Some(thread)))
    }

    pub(crate) fn is_finished(&self) -> bool {
        matches!(self, Checkpoint::Thread(Some(thread)) if thread.is_finished())
    }

    pub(crate) fn wait(mut self) -> T {
        let ended = match &mut self {
            Checkpoint::Thread(thread) => thread.take().map(JoinHandle::join),
            Checkpoint::Deferred(write) => write.take().map(|write| Ok(write())),
        };
        ended.expect("only this and `drop` take it").unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl<T> Drop for Checkpoint<T> {
    fn drop(&mut self) {
        // The next start finds out from the files whether it has succeeded.
        if let Checkpoint::Thread(thread) = self {
            drop(thread.take().map(JoinHandle::join));
        }
    }
}
