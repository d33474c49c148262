//! Passes one read barrier for all reads that wait, as [`paxos_model::mvcc::Barriers`] allows.

use super::link::State;
use super::local::Node;
use super::reads::Reads;
use super::submit::{GRACE, LATE};
use crate::service::request::{Context, Error};
use paxos_model::replica::message::Refusal;
use paxos_runtime::node::{Consistency, Waiter};
use std::sync::{Arc, MutexGuard, PoisonError};
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

/// After so many reads, those that were given up are forgotten.
const SWEEP_READS: usize = 1024;

/// The task that passes the barriers while reads wait. If it is cancelled, they fail.
struct Task(Option<Arc<Node>>, Consistency);

impl Task {
    async fn run(mut self) {
        while let Task(Some(node), consistency) = &self {
            // The other tasks that are ready run first, and their reads join, too.
            yield_now().await;
            let deadline = {
                let mut reads = node.reads(*consistency);
                let begun = reads.barriers.begin().unwrap_or_default();
                let (deadline, count) = (begun.iter().map(|(deadline, _)| *deadline).max(), begun.len());
                (reads.under_way, reads.next) = (deadline.map(|deadline| (deadline, count)), 0);
                deadline.unwrap_or_else(Instant::now)
            };
            let result = node.state_after_barrier(deadline, *consistency).await;
            let (served, goes_on) = {
                let mut reads = node.reads(*consistency);
                (reads.under_way, reads.has_task) = (None, reads.next > 0);
                (reads.barriers.end(), reads.has_task)
            };
            served.into_iter().for_each(|(_, read)| drop(read.send(result.clone())));
            self.0.take_if(|_| !goes_on);
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        if let Task(Some(node), consistency) = self {
            *node.reads(*consistency) = Reads::default();
        }
    }
}

impl Node {
    fn reads(&self, consistency: Consistency) -> MutexGuard<'_, Reads> {
        self.reads[consistency as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of requests that are not answered yet. The loop knows only the barriers of reads.
    pub(crate) fn waiting_requests(&self) -> usize {
        let behind = [Consistency::Linearizable, Consistency::Local].map(|consistency| {
            let reads = self.reads(consistency);
            reads.next + reads.under_way.map_or(0, |(_, count)| count - 1)
        });
        self.status().borrow().requests + behind.iter().sum::<usize>()
    }

    /// An applied state that is as new as `consistency` demands. Whoever shows anything of it must
    /// authorize the caller against it.
    pub(crate) async fn confirmed_state(
        self: &Arc<Self>,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<State, Error> {
        let result = self.state_until(context.deadline, consistency).await;
        let is_late =
            result.is_err() && context.waiter == Waiter::Patient && Instant::now() + GRACE >= context.deadline;
        match is_late.then(|| self.timeouts().extension()).flatten() {
            Some(time) => Box::pin(self.state_until(context.deadline + time, consistency)).await,
            None => result,
        }
    }

    pub(crate) async fn state_until(
        self: &Arc<Self>,
        deadline: Instant,
        consistency: Consistency,
    ) -> Result<State, Error> {
        self.check_serving()?;
        let (sender, mut result) = oneshot::channel();
        let has_task = {
            let mut reads = self.reads(consistency);
            reads.next = reads.barriers.join((deadline, sender));
            if reads.next.is_multiple_of(SWEEP_READS) {
                reads.barriers.retain(|(_, read)| !read.is_closed());
            }
            std::mem::replace(&mut reads.has_task, true)
        };
        if !has_task {
            tokio::spawn(Task(Some(self.clone()), consistency).run());
        }
        let result = match timeout_at(deadline, &mut result).await {
            Ok(result) => result,
            Err(_) if self.reads(consistency).under_way.is_none_or(|(end, _)| end > deadline) => {
                return result.try_recv().unwrap_or_else(|_| Err(Refusal::Deadline.into()));
            }
            // The barrier is late, too, and will say why.
            Err(_) => Box::pin(timeout_at(deadline + GRACE, result)).await.map_err(|_| Error::read_failed(LATE))?,
        };
        result.unwrap_or_else(|_| Err(Error::overloaded()))
    }
}
