//! Passes one read barrier for all reads that wait, as [`paxos_model::mvcc::Barriers`] allows.

use super::link::State;
use super::local::Node;
use super::reads::Reads;
use super::submit::{GRACE, LATE};
use crate::service::request::{Context, Error};
use paxos_model::replica::message::Refusal;
use paxos_runtime::node::{Consistency, Waiter};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

/// After so many reads, those that were given up are forgotten.
const SWEEP_READS: usize = 1024;
/// No more barriers overlap. They would pile up while there is no leader.
const BARRIERS_MAX: usize = 64;
/// How long a request that can do without a quorum waits for one, on fast links and disks.
const QUORUM_WAIT: Duration = Duration::from_secs(1);

/// The task that passes one barrier. It answers the reads when it ends, or is cancelled.
struct Task {
    node: Arc<Node>,
    consistency: Consistency,
    number: Option<u64>,
    result: Option<Result<State, Error>>,
}

impl Task {
    async fn run(mut self) {
        self.until_due().await;
        // The other tasks that are ready run first, and their reads join, too. That costs a lone
        // reader a system call, and the wake-up of another thread.
        if self.node.reads(self.consistency).are_shared {
            yield_now().await;
        }
        let (number, deadline) = self.node.reads(self.consistency).begin();
        self.number = Some(number);
        self.result = Some(self.node.state_after_barrier(deadline, self.consistency).await);
    }

    /// Waits for the barriers that are under way. Over long links it only keeps its distance.
    async fn until_due(&self) {
        let (mut under_way, last_begun) = {
            let reads = self.node.reads(self.consistency);
            (reads.under_way.subscribe(), reads.last_begun)
        };
        let due = last_begun.zip(self.node.timeouts().read_spacing).map(|(last, spacing)| last + spacing);
        if let Some(due) = due.filter(|due| *due > Instant::now()) {
            let _ = timeout_at(due, under_way.wait_for(|all| all.is_empty())).await;
        }
        let most = if due.is_some() { BARRIERS_MAX } else { 1 };
        let _ = under_way.wait_for(|all| all.len() < most).await;
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        let number = self.number.unwrap_or_else(|| self.node.reads(self.consistency).begin().0);
        let served = self.node.reads(self.consistency).end(number);
        if let Some(result) = &self.result {
            served.into_iter().for_each(|(_, read)| drop(read.send(result.clone())));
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
            reads.next + reads.under_way.borrow().values().map(|(_, count)| count.saturating_sub(1)).sum::<usize>()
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
        if context.limit() > context.deadline {
            // A task for the barrier would wake another thread.
            if let Some(_lone) = self.if_alone(consistency) {
                self.check_serving()?;
                let state = Box::pin(self.state_after_barrier(context.limit(), consistency));
                return self.while_advancing(context, state).await.ok_or(Refusal::Deadline)?;
            }
            let result = self.while_advancing(context, self.join_barrier(context.limit(), consistency)?).await;
            return result.ok_or(Refusal::Deadline)?.unwrap_or_else(|_| Err(Error::overloaded()));
        }
        let result = self.state_until(context.deadline, consistency).await;
        let is_late = result.is_err()
            && context.waiter == Waiter::ExtendableDeadline
            && Instant::now() + GRACE >= context.deadline;
        match is_late.then(|| self.timeouts().extension()).flatten() {
            Some(time) => Box::pin(self.state_until(context.deadline + time, consistency)).await,
            None => result,
        }
    }

    /// Linearizable if a quorum answers soon, and otherwise local. It leaves the request at least
    /// half of its time.
    pub(crate) async fn best_consistency(self: &Arc<Self>, context: &Context<'_>) -> Consistency {
        let half = context.deadline - context.deadline.saturating_duration_since(Instant::now()) / 2;
        let passes =
            async |end| matches!(timeout_at(end, self.state_until(end, Consistency::Linearizable)).await, Ok(Ok(_)));
        // A node that still has a leader is probably just slow.
        let has_leader = || self.status().borrow().leader.is_some();
        let has_quorum = passes(half.min(self.deadline_after(QUORUM_WAIT))).await || has_leader() && passes(half).await;
        // A removed or fenced node is to refuse the request, as its barrier does.
        if has_quorum || self.check_serving().is_err() { Consistency::Linearizable } else { Consistency::Local }
    }

    /// The right to a barrier of its own, for a read with which no other would share one.
    fn if_alone(&self, consistency: Consistency) -> Option<Arc<()>> {
        let reads = self.reads(consistency);
        let is_idle = reads.next == 0 && reads.under_way.borrow().is_empty() && Arc::strong_count(&reads.lone) == 1;
        // The replica keeps the barrier of a reader that has given up.
        (is_idle && !reads.are_shared && self.status().borrow().requests == 0).then(|| reads.lone.clone())
    }

    /// Lets a read wait for the next barrier.
    fn join_barrier(
        self: &Arc<Self>,
        deadline: Instant,
        consistency: Consistency,
    ) -> Result<oneshot::Receiver<Result<State, Error>>, Error> {
        self.check_serving()?;
        let (sender, result) = oneshot::channel();
        let has_task = {
            let mut reads = self.reads(consistency);
            reads.next = reads.barriers.join((deadline, sender));
            if reads.next.is_multiple_of(SWEEP_READS) {
                reads.barriers.retain(|(_, read)| !read.is_closed());
            }
            std::mem::replace(&mut reads.has_task, true)
        };
        if !has_task {
            tokio::spawn(Task { node: self.clone(), consistency, number: None, result: None }.run());
        }
        Ok(result)
    }

    pub(crate) async fn state_until(
        self: &Arc<Self>,
        deadline: Instant,
        consistency: Consistency,
    ) -> Result<State, Error> {
        let mut result = self.join_barrier(deadline, consistency)?;
        let result = match timeout_at(deadline, &mut result).await {
            Ok(result) => result,
            Err(_) if self.reads(consistency).under_way.borrow().values().all(|(end, _)| *end > deadline) => {
                return result.try_recv().unwrap_or_else(|_| Err(Refusal::Deadline.into()));
            }
            // The barrier is late, too, and will say why.
            Err(_) => Box::pin(timeout_at(deadline + GRACE, result)).await.map_err(|_| Error::read_failed(LATE))?,
        };
        result.unwrap_or_else(|_| Err(Error::overloaded()))
    }
}
