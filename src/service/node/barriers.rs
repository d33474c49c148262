//! Batches reads, so that all waiting reads share one read barrier.
//!
//! A *read barrier* waits until this node has applied everything that a read must see.
//! [`paxos_store::ReadBarrierQueue`] decides which reads may share one.

use super::local::Node;
use super::reads::{AppliedState, BarrierToSubmit, ReadQueue, WaitingRead};
use super::submit::{DEADLINE_GRACE_PERIOD, TIMED_OUT_MESSAGE};
use crate::service::request::{Context, Error};
use parking_lot::MutexGuard;
use paxos_consensus::replica::message::Refusal;
use paxos_runtime::host;
use paxos_runtime::node::{Consistency, WaitMode};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

/// Cancelled reads are removed from the queue each time its length reaches a multiple of this
/// number.
const READS_PER_CANCELLATION_SWEEP: usize = 1024;
/// The maximum number of concurrent barriers. Without a limit, they would pile up while there is no
/// leader.
const CONCURRENT_BARRIERS_MAX: usize = 64;
/// How long a request that can fall back to a local read waits for a quorum. This time is extended
/// if links or disks are slow.
const QUORUM_WAIT_BEFORE_LOCAL_READ: Duration = Duration::from_secs(1);

/// The task that runs one read barrier. Dropping it sends the barrier's result to the reads that
/// wait for the barrier. If the task was cancelled before it had a result, those reads fail.
struct ReadBarrierTask {
    node: Arc<Node>,
    consistency: Consistency,
    /// The sequence number that the read queue gives this barrier when it begins. `None` until
    /// then.
    number: Option<u64>,
    result: Option<Result<AppliedState, Error>>,
}

impl ReadBarrierTask {
    async fn run(mut self) {
        self.wait_until_barrier_may_begin().await;
        // Yield, so that other ready tasks can add their reads to this barrier. Skip the yield if
        // reads have been arriving one at a time, because it costs a system call and wakes another
        // thread.
        if self.node.lock_read_queue(self.consistency).has_concurrent_reads {
            yield_now().await;
        }
        let BarrierToSubmit { number, deadline } = self.node.lock_read_queue(self.consistency).begin_barrier();
        self.number = Some(number);
        self.result = Some(self.node.state_after_barrier(deadline, self.consistency).await);
    }

    /// Waits until the next barrier may begin. Normally, the barriers in progress must end first.
    /// On high-latency links, barriers overlap, and begin at least `read_spacing` apart.
    async fn wait_until_barrier_may_begin(&self) {
        let (mut running_barriers, last_begun) = {
            let reads = self.node.lock_read_queue(self.consistency);
            (reads.running_barriers.subscribe(), reads.last_begun)
        };
        let due = last_begun.zip(self.node.timeouts().read_spacing).map(|(last, spacing)| last + spacing);
        if let Some(due) = due.filter(|due| *due > Instant::now()) {
            let _ = timeout_at(due, running_barriers.wait_for(|all| all.is_empty())).await;
        }
        let concurrent_max = if due.is_some() { CONCURRENT_BARRIERS_MAX } else { 1 };
        let _ = running_barriers.wait_for(|all| all.len() < concurrent_max).await;
    }
}

impl Drop for ReadBarrierTask {
    fn drop(&mut self) {
        let number = self.number.unwrap_or_else(|| self.node.lock_read_queue(self.consistency).begin_barrier().number);
        let served = self.node.lock_read_queue(self.consistency).finish_barrier(number);
        if let Some(result) = &self.result {
            served.into_iter().for_each(|read| drop(read.reply.send(result.clone())));
        }
    }
}

impl Node {
    fn lock_read_queue(&self, consistency: Consistency) -> MutexGuard<'_, ReadQueue> {
        self.reads[consistency as usize].lock()
    }

    /// Returns the number of unanswered requests. The node's event loop counts each read barrier as
    /// one request, however many reads share it. This function adds the remaining reads to that
    /// count.
    pub(crate) fn unanswered_request_count(&self) -> usize {
        let batched_reads = [Consistency::Linearizable, Consistency::Local].map(|consistency| {
            let reads = self.lock_read_queue(consistency);
            reads.next_barrier_reads
                + reads
                    .running_barriers
                    .borrow()
                    .values()
                    .map(|barrier| barrier.read_count.saturating_sub(1))
                    .sum::<usize>()
        });
        self.status().borrow().requests + batched_reads.iter().sum::<usize>()
    }

    /// Returns an applied state that is as recent as `consistency` requires. Before it reveals
    /// anything from that state, an operation must authorize its caller against the state.
    pub(crate) async fn state_at_consistency(
        self: &Arc<Self>,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<AppliedState, Error> {
        self.wait_at_gate(context.deadline).await?;
        super::gate::require_serving_level(self.state_at_any_level(context, consistency).await?)
    }

    /// Like [`Node::state_at_consistency`], but does not wait at the gate. The state may be that
    /// of a cluster which is not yet formed or raised, so only its users and settings may be read.
    pub(crate) async fn state_at_any_level(
        self: &Arc<Self>,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<AppliedState, Error> {
        if context.latest_deadline() > context.deadline {
            // If no other read is waiting, run the barrier in this task, since spawning a task
            // would wake another thread.
            if let Some(_guard) = self.try_begin_unbatched_read(consistency) {
                self.check_may_serve_clients()?;
                let state = Box::pin(self.state_after_barrier(context.latest_deadline(), consistency));
                return self
                    .run_until_extensible_deadline(context, state)
                    .await
                    .ok_or_else(|| self.explain_refusal(Refusal::Deadline))?;
            }
            let result = self
                .run_until_extensible_deadline(
                    context,
                    self.queue_read_for_next_barrier(context.latest_deadline(), consistency)?,
                )
                .await;
            return result
                .ok_or_else(|| self.explain_refusal(Refusal::Deadline))?
                .unwrap_or_else(|_| Err(Error::overloaded()));
        }
        let result = self.state_after_shared_barrier(context.deadline, consistency).await;
        let is_late = result.is_err()
            && context.waiter == WaitMode::ExtendableDeadline
            && Instant::now() + DEADLINE_GRACE_PERIOD >= context.deadline;
        match is_late.then(|| self.timeouts().deadline_extension()).flatten() {
            Some(time) => Box::pin(self.state_after_shared_barrier(context.deadline + time, consistency)).await,
            None => result,
        }
    }

    /// Returns the strongest consistency that is available now: `Linearizable` if a quorum responds
    /// soon, and `Local` otherwise. Waits for at most half of the request's remaining time.
    pub(crate) async fn strongest_available_consistency(self: &Arc<Self>, context: &Context<'_>) -> Consistency {
        let halfway = context.deadline - context.deadline.saturating_duration_since(Instant::now()) / 2;
        let quorum_responds_by = async |deadline| {
            matches!(
                timeout_at(deadline, self.state_after_shared_barrier(deadline, Consistency::Linearizable)).await,
                Ok(Ok(_))
            )
        };
        // If the first attempt fails but this node still has a leader, the cluster is probably just
        // slow, so try again for longer.
        let has_leader = || self.status().borrow().leader.is_some();
        let has_quorum = quorum_responds_by(halfway.min(self.deadline_after(QUORUM_WAIT_BEFORE_LOCAL_READ))).await
            || has_leader() && quorum_responds_by(halfway).await;
        // A node that was removed or is fenced (barred from voting and serving clients) must refuse
        // the request. Choose `Linearizable` for it, because the linearizable barrier then reports
        // that error.
        if has_quorum || self.check_may_serve_clients().is_err() {
            Consistency::Linearizable
        } else {
            Consistency::Local
        }
    }

    /// Returns a guard that lets a read run its barrier in its own task. Returns `None` if other
    /// requests are in progress or have recently shared a barrier.
    fn try_begin_unbatched_read(&self, consistency: Consistency) -> Option<Arc<()>> {
        let reads = self.lock_read_queue(consistency);
        let is_idle = reads.next_barrier_reads == 0
            && reads.running_barriers.borrow().is_empty()
            && Arc::strong_count(&reads.single_read_guard) == 1;
        // Also require that the replica has no pending requests, since the barrier of a cancelled
        // read may still be pending there.
        (is_idle && !reads.has_concurrent_reads && self.status().borrow().requests == 0)
            .then(|| reads.single_read_guard.clone())
    }

    /// Queues a read for the next barrier, and spawns the task for that barrier if there is none
    /// yet.
    fn queue_read_for_next_barrier(
        self: &Arc<Self>,
        deadline: Instant,
        consistency: Consistency,
    ) -> Result<oneshot::Receiver<Result<AppliedState, Error>>, Error> {
        self.check_may_serve_clients()?;
        let (sender, result) = oneshot::channel();
        let has_pending_task = {
            let mut reads = self.lock_read_queue(consistency);
            reads.next_barrier_reads = reads.barriers.join(WaitingRead { deadline, reply: sender });
            if reads.next_barrier_reads.is_multiple_of(READS_PER_CANCELLATION_SWEEP) {
                reads.barriers.retain(|read| !read.reply.is_closed());
            }
            std::mem::replace(&mut reads.has_pending_task, true)
        };
        if !has_pending_task {
            host::spawn(ReadBarrierTask { node: self.clone(), consistency, number: None, result: None }.run());
        }
        Ok(result)
    }

    /// Waits for a shared read barrier until the fixed `deadline`, and returns the applied state.
    pub(crate) async fn state_after_shared_barrier(
        self: &Arc<Self>,
        deadline: Instant,
        consistency: Consistency,
    ) -> Result<AppliedState, Error> {
        let mut result = self.queue_read_for_next_barrier(deadline, consistency)?;
        let result = match timeout_at(deadline, &mut result).await {
            Ok(result) => result,
            Err(_)
                if self
                    .lock_read_queue(consistency)
                    .running_barriers
                    .borrow()
                    .values()
                    .all(|barrier| barrier.deadline > deadline) =>
            {
                return result.try_recv().unwrap_or_else(|_| Err(self.explain_refusal(Refusal::Deadline)));
            }
            // A running barrier has reached its deadline, too. Wait briefly for that barrier's
            // error, which says more than a plain timeout.
            Err(_) => Box::pin(timeout_at(deadline + DEADLINE_GRACE_PERIOD, result))
                .await
                .map_err(|_| Error::read_failed(TIMED_OUT_MESSAGE))?,
        };
        result.unwrap_or_else(|_| Err(Error::overloaded()))
    }
}
