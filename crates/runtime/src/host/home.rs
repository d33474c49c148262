//! Lets the tasks of an application act on a node's machine.

use super::Process;
use std::future::poll_fn;
use std::pin::pin;

/// The machine on which a node runs. A test calls a simulated node from a task that is on no
/// simulated machine, where a connection would be a real one.
#[derive(Clone)]
pub struct Home(Option<Process>);

impl Home {
    /// Returns the caller's machine.
    pub fn of_caller() -> Home {
        Home(Process::current())
    }

    /// Calls `work` on this machine.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        match &self.0 {
            Some(process) => process.enter(work),
            None => work(),
        }
    }

    /// Runs `future` on this machine, in the caller's task.
    pub async fn run<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|cx| self.enter(|| future.as_mut().poll(cx))).await
    }
}
