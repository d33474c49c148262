//! A thread of a node, which in a simulation is a task.
//!
//! Both run the same `async` code. On a real thread, that code must wait only through functions
//! that block the thread there: `Notifier::wait`, [`Thread::join`] and [`host::simulate`].

use crate::host;
use crate::telemetry::group;
use futures_util::FutureExt;
use std::any::Any;
use std::io;
use tracing::Instrument;

/// The handle of a thread that returns `T`.
pub(crate) enum Thread<T> {
    Real(std::thread::JoinHandle<T>),
    Simulated(tokio::task::JoinHandle<T>),
}

impl<T: Send + 'static> Thread<T> {
    pub(crate) fn spawn(name: &str, work: impl Future<Output = T> + Send + 'static) -> io::Result<Thread<T>> {
        if host::is_simulated() {
            return Ok(Thread::Simulated(host::spawn(work.in_current_span())));
        }
        let run = || work.now_or_never().expect("the work of a real thread should block instead of yielding");
        group::spawn_thread_in_group(name, run).map(Thread::Real)
    }

    /// Waits for the thread to end. The error is the payload of its panic.
    pub(crate) async fn join(self) -> Result<T, Box<dyn Any + Send>> {
        match self {
            Thread::Real(thread) => thread.join(),
            Thread::Simulated(task) => {
                task.await.map_err(|error| error.try_into_panic().unwrap_or_else(|_| Box::new("it was cancelled")))
            }
        }
    }
}
