//! Submits operations to the node loop. If an operation fails, the error distinguishes "not
//! executed" from "outcome unknown".
//!
//! This module checks no permissions. The operations that use it must authorize their callers.

use super::admission::{WritePermit, queue_deadline};
use super::local::Node;
use super::reads::AppliedState;
use crate::service::request::{Context, Error, UnavailableReason};
use futures_util::stream::{BoxStream, unfold};
use futures_util::{FutureExt, StreamExt};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::message::{Act, Done, OperationId, Outcome, Refusal, Request, Uncertainty};
use paxos_runtime::host;
use paxos_runtime::memory::MemoryPressure;
use paxos_runtime::node::{BarrierError, ClientAnswer, Consistency, WaitMode};
use paxos_runtime::telemetry::log_throttle;
use paxos_runtime::transport::peer_disk_ids::PeerDiskIds;
use paxos_runtime::{OutcomeOf, RequestOf};
use paxos_store::delegation::is_safe_to_submit_twice;
use paxos_store::{Command, MemoryFootprint, Mvcc, Reply};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::time::Duration;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

/// How long after an operation's deadline the service still waits for the node loop's answer. The
/// loop normally answers by the deadline, but it can be late if it is blocked on the disk or is
/// short of CPU time.
pub(super) const DEADLINE_GRACE_PERIOD: Duration = Duration::from_millis(250);
/// The timeout for one attempt of an operation that the node starts itself. Extended on slow links
/// and disks.
pub(crate) const INTERNAL_OPERATION_TIMEOUT: Duration = Duration::from_secs(5);

/// When the node's memory quota is used up, how long a write waits for the node to free memory by
/// trimming its log and its history.
const MEMORY_RECLAIM_WAIT_TIMEOUT: Duration = Duration::from_secs(2);

const INTERRUPTED_MESSAGE: &str =
    "the node was interrupted before it could answer: it is stopping, its replica has restarted, or its disk hangs";
pub(super) const TIMED_OUT_MESSAGE: &str = "the node did not answer in time";

/// Returns the milliseconds until `deadline`, but at least 1.
fn remaining_ms(deadline: Instant) -> u32 {
    let remaining = deadline.saturating_duration_since(Instant::now()).as_millis();
    u32::try_from(remaining).unwrap_or(u32::MAX).max(1)
}

fn store_full_error() -> Error {
    UnavailableReason::StoreFull.into_error(
        "this node, or a majority of the nodes, has too little disk space for this value, and accepts only \
         deletes; the request was not carried out",
    )
}

fn memory_quota_exhausted_error() -> Error {
    UnavailableReason::StoreFull.into_error(
        "the memory quota of a node is used up, so only deletes are accepted; the request was not carried out",
    )
}

/// Converts `refusal` to an error. If the request has found no leader because the cluster has not
/// formed, the error names the members for which this node waits.
fn explain_refusal(refusal: Refusal, peer_disk_ids: Option<&PeerDiskIds>) -> Error {
    match (refusal, peer_disk_ids.and_then(PeerDiskIds::explain_bootstrap_wait)) {
        (Refusal::Deadline, Some(why)) => {
            UnavailableReason::NoLeader.into_error(format!("{why}. The request was not carried out"))
        }
        _ => refusal.into(),
    }
}

/// Returns the next state from `states`. Fails if that state has not applied every slot below
/// `slot`, which means that the replica has restarted from an older state.
async fn next_applied_state(
    mut states: BoxStream<'static, AppliedState>,
    deadline: Instant,
    slot: Slot,
) -> Result<AppliedState, Error> {
    let state = timeout_at(deadline + DEADLINE_GRACE_PERIOD, states.next())
        .await
        .map_err(|_| Error::read_failed(TIMED_OUT_MESSAGE))?;
    let state = state.ok_or_else(Error::overloaded)?;
    if state.applied < slot { Err(Error::replica_restarted()) } else { Ok(state) }
}

impl Node {
    /// Returns the deadline of a request that begins now and has this `timeout`. The timeout is
    /// extended if links or disks are slow.
    pub(crate) fn deadline_after(&self, timeout: Duration) -> Instant {
        Instant::now() + self.timeouts().add_request_latency(timeout)
    }

    /// Returns the message with which this node refuses requests after its removal from the
    /// cluster. The message lists the client addresses of the other members.
    fn node_removed_message(&self) -> String {
        let all = self.members.all().into_iter().filter(|(node, _)| *node != self.about.node);
        let others: Vec<String> = all.map(|(_, member)| member.store).filter(|address| !address.is_empty()).collect();
        let why = "this node was removed from the cluster: ask another node";
        if others.is_empty() { why.into() } else { format!("{why}, such as {}", others.join(", ")) }
    }

    /// Fails if this node may not serve clients: it was removed from the cluster, or it has stopped
    /// voting because its data cannot be trusted (it is fenced).
    pub(crate) fn check_may_serve_clients(&self) -> Result<(), Error> {
        if self.is_removed() {
            return Err(UnavailableReason::Removed.into_error(self.node_removed_message()));
        }
        if let Some(why) = self.fence_reason() {
            return Err(UnavailableReason::NotReady.into_error(format!("this node is fenced: {why}")));
        }
        Ok(())
    }

    /// If this node has an empty disk and waits for the other initial members, returns a message
    /// that names them.
    pub(crate) fn explain_bootstrap_wait(&self) -> Option<String> {
        self.deployment.transport.as_ref()?.1.explain_bootstrap_wait()
    }

    pub(super) fn explain_refusal(&self, refusal: Refusal) -> Error {
        explain_refusal(refusal, self.deployment.transport.as_ref().map(|(_, peer_disk_ids)| &**peer_disk_ids))
    }

    /// Submits an operation to the node loop and waits for its outcome.
    async fn submit_to_node_loop(
        &self,
        waiter: WaitMode,
        deadline: Instant,
        operation: RequestOf<Mvcc>,
    ) -> Result<OutcomeOf<Mvcc>, Error> {
        self.check_may_serve_clients()?;
        let in_session = matches!(operation, Request::Write { session: Some(_), .. });
        // If requests arrive one at a time, this request wakes the node loop immediately. Otherwise
        // a background task (`wake_node_loop_on_requests`) wakes the loop once for all requests
        // that arrived together.
        let is_alone =
            self.submitted_since_answer.fetch_add(1, Relaxed) == 0 && self.was_last_request_alone.load(Relaxed);
        let answer = self.handle.queue_with_wait_mode(waiter, is_alone, operation, remaining_ms(deadline));
        let answer = answer.map_err(|_| Error::overloaded())?;
        if !is_alone {
            self.queued.notify_one();
        }
        let answer = waiter.wait(answer, deadline + DEADLINE_GRACE_PERIOD, || self.timeouts()).await;
        self.was_last_request_alone.store(self.submitted_since_answer.swap(0, Relaxed) == 1, Relaxed);
        match answer.map(|answer| answer.unwrap_or(ClientAnswer::Interrupted)) {
            Some(ClientAnswer::Outcome(Outcome::Refused(refusal))) => Err(self.explain_refusal(refusal)),
            // The write was sent in the node's internal session, which has expired. The error does
            // not mention a session, since the client used none.
            Some(ClientAnswer::Outcome(Outcome::Unknown(Uncertainty::SessionExpired))) if !in_session => {
                Err(Error::unknown_write_outcome("the node cannot determine whether the write was executed"))
            }
            Some(ClientAnswer::Outcome(Outcome::Unknown(uncertainty))) => Err(uncertainty.into()),
            Some(ClientAnswer::Outcome(
                outcome @ (Outcome::Done(_) | Outcome::Answer { .. } | Outcome::Passed { .. }),
            )) => Ok(outcome),
            Some(ClientAnswer::Full) => {
                Err(if self.is_out_of_memory() { memory_quota_exhausted_error() } else { store_full_error() })
            }
            Some(ClientAnswer::Interrupted) => Err(Error::unknown_write_outcome(INTERRUPTED_MESSAGE)),
            None => Err(Error::unknown_write_outcome(TIMED_OUT_MESSAGE)),
        }
    }

    /// Applies a command through the log, in the caller's session if there is one. Returns once
    /// this node has applied the command. A lease renewal may return earlier, as soon as the leader
    /// has applied it.
    pub(crate) async fn replicate_command(&self, context: &Context<'_>, command: Command) -> Result<Reply, Error> {
        if self.awaits_initial_snapshot.load(Relaxed) {
            let state = Box::pin(self.applied_state(context.deadline, 0)).await?;
            state.machine.check_initial_load_finished(&context.caller.to_store_caller())?;
            self.awaits_initial_snapshot.fetch_and(!state.machine.has_finished_initial_load(), Relaxed);
        }
        let reply = if is_safe_to_submit_twice(&command) {
            Box::pin(self.renew_lease(context, command)).await
        } else {
            self.admit_and_propose(context, command).await
        };
        reply.inspect_err(|_| metrics::counter!("paxos_writes_failed_total").increment(1))
    }

    /// Proposes `command`, after waiting until the limit on concurrent writes admits it and, if the
    /// memory quota is used up, until memory is freed.
    async fn admit_and_propose(&self, context: &Context<'_>, command: Command) -> Result<Reply, Error> {
        let mut context = context.clone();
        let bytes = Mvcc::size(&command);
        let _permit = match self.admission.try_admit_write(self.timeouts(), bytes) {
            Some(permit) => permit,
            None => Box::pin(self.wait_for_admission(&mut context, bytes)).await?,
        };
        if matches!(&command, Command::Call(call) if call.request.grants_lease()) {
            self.check_memory_for_lease()?;
        }
        let mut memory_deadline = None;
        loop {
            if self.memory_gauge().pressure() == MemoryPressure::Exhausted && Mvcc::adds_data(&command) {
                let relieved = self.memory_gauge().wait_for_pressure(|pressure| pressure < MemoryPressure::Exhausted);
                let memory_deadline = *memory_deadline
                    .get_or_insert_with(|| context.latest_deadline().min(Instant::now() + MEMORY_RECLAIM_WAIT_TIMEOUT));
                Box::pin(timeout_at(memory_deadline, relieved)).await.map_err(|_| memory_quota_exhausted_error())?;
            }
            let done = self.propose(&context, command.clone()).await;
            // Retry if the memory ran out while the write was queued for the node loop.
            let is_refused = matches!(done, Err(Error::Unavailable(UnavailableReason::StoreFull, _)));
            if !(is_refused && self.memory_gauge().pressure() == MemoryPressure::Exhausted && Mvcc::adds_data(&command))
            {
                return done;
            }
        }
    }

    /// Returns the number of leases at which this node refuses grants, or `None` if the store
    /// limits that number itself.
    pub(crate) fn leases_max(&self) -> Option<usize> {
        let is_limited_here = self.gauges().constraints().leases.is_some();
        is_limited_here.then(|| MemoryFootprint::leases_max(self.memory_gauge().quota_bytes()))
    }

    fn check_memory_for_lease(&self) -> Result<(), Error> {
        let leases = self.gauges().constraints().leases;
        let Some((leases, _)) = leases.zip(self.leases_max()).filter(|(leases, max)| leases >= max) else {
            return Ok(());
        };
        let why =
            format!("{leases} leases take a quarter of this node's memory quota: revoke some, or raise the quota");
        log_throttle::warn("a new lease is refused", "leases", why);
        Err(paxos_store::Error::TooManyLeases.into())
    }

    /// Waits until the limit on concurrent writes admits a write of this size. If the request's
    /// deadline can be extended ([`WaitMode::Sliding`]), records the time spent waiting in
    /// `context`.
    async fn wait_for_admission(&self, context: &mut Context<'_>, bytes: usize) -> Result<WritePermit<'_>, Error> {
        let permit = self.admission.admit_write(self.timeouts(), bytes);
        let WaitMode::Sliding(mut sliding) = context.waiter else {
            return timeout_at(queue_deadline(context.deadline), permit)
                .await
                .ok()
                .flatten()
                .ok_or_else(Error::overloaded);
        };
        let _queued = self.health_samples().write_queues.track_queued_write(bytes);
        let since = Instant::now();
        let permit = self.run_until_extensible_deadline(context, pin!(permit)).await.flatten();
        sliding.waited += since.elapsed();
        context.waiter = WaitMode::Sliding(sliding);
        permit.ok_or_else(Error::overloaded)
    }

    /// Returns the current deadline of `context`. A sliding deadline ([`WaitMode::Sliding`]) moves
    /// forward whenever this node makes progress on its queued writes.
    fn current_deadline(&self, context: &Context<'_>) -> Instant {
        let WaitMode::Sliding(sliding) = context.waiter else { return context.deadline };
        let moved = self
            .health_samples()
            .write_queues
            .last_write_progress_time()
            .map(|at| sliding.deadline_after_progress(at).into());
        moved.unwrap_or(context.deadline).max(context.deadline)
    }

    /// Runs `work`, and returns `None` if the deadline of `context` passes first. A sliding
    /// deadline ([`WaitMode::Sliding`]) is extended as long as this node makes progress on its
    /// queued writes.
    pub(crate) async fn run_until_extensible_deadline<F: Future + Unpin>(
        &self,
        context: &Context<'_>,
        mut work: F,
    ) -> Option<F::Output> {
        let mut end = context.deadline;
        loop {
            if let Ok(done) = timeout_at(end, &mut work).await {
                return Some(done);
            }
            let extended = context
                .latest_deadline()
                .min(context.deadline + self.timeouts().deadline_extension().unwrap_or_default());
            end = Some(self.current_deadline(context).max(extended)).filter(|end| *end > Instant::now())?;
        }
    }

    /// Submits `command` to this node's replica, bypassing admission control.
    pub(super) async fn propose(&self, context: &Context<'_>, command: Command) -> Result<Reply, Error> {
        match self
            .submit_action_with_waiter(
                context.waiter,
                context.deadline,
                context.operation_id_and_acked_sequence(),
                Act::Apply(command),
            )
            .await?
        {
            Done::Applied(reply) => Ok(reply),
            other => Err(Error::unexpected_reply(&other)),
        }
    }

    /// Submits the operation `act` to the log, and returns its result once it is applied. For an
    /// operation in a client session, `session` holds the operation's ID, and the sequence number
    /// below which the client has received all results.
    pub(crate) async fn submit_action(
        &self,
        deadline: Instant,
        session: Option<(OperationId, u64)>,
        act: Act<Command>,
    ) -> Result<Done<Reply>, Error> {
        self.submit_action_with_waiter(WaitMode::FixedDeadline, deadline, session, act).await
    }

    /// Like [`Node::submit_action`], but `waiter` decides whether the deadline can be extended.
    pub(crate) async fn submit_action_with_waiter(
        &self,
        waiter: WaitMode,
        deadline: Instant,
        session: Option<(OperationId, u64)>,
        act: Act<Command>,
    ) -> Result<Done<Reply>, Error> {
        match self.submit_to_node_loop(waiter, deadline, Request::Write { session, act }).await? {
            Outcome::Done(done) => Ok(done),
            other => Err(Error::unexpected_reply(&other)),
        }
    }

    /// Submits the operation `act` in a session that is opened just for it. Use this for operations
    /// that the leader delays until its peers respond. In the node's shared internal session, such
    /// a delay would block other writes.
    pub(crate) async fn submit_in_temporary_session(
        self: &Arc<Self>,
        deadline: Instant,
        act: Act<Command>,
    ) -> Result<Done<Reply>, Error> {
        let session = match self.submit_action(deadline, None, Act::OpenSession).await? {
            Done::Opened(session) => session,
            other => return Err(Error::unexpected_reply(&other)),
        };
        let done = self.submit_action(deadline, Some((OperationId { session, sequence: 1 }, 1)), act).await;
        // Close the session in the background. If that fails, it expires like any idle session.
        let node = self.clone();
        let deadline = self.deadline_after(INTERNAL_OPERATION_TIMEOUT);
        host::spawn(async move { node.submit_action(deadline, None, Act::ExpireSession(session)).await });
        done
    }

    /// Runs a read barrier: waits until this node has applied everything that a read with this
    /// `consistency` must see. Returns the first slot that was not yet applied at that time.
    pub(crate) async fn run_read_barrier(&self, deadline: Instant, consistency: Consistency) -> Result<Slot, Error> {
        self.check_may_serve_clients()?;
        self.queue_barrier(deadline, consistency)?.await.inspect(|_| self.record_passed_barrier(consistency))
    }

    fn record_passed_barrier(&self, consistency: Consistency) {
        if consistency == Consistency::Linearizable {
            self.has_caught_up.store(true, Release);
        }
    }

    fn queue_barrier(
        &self,
        deadline: Instant,
        consistency: Consistency,
    ) -> Result<impl Future<Output = Result<Slot, Error>> + use<>, Error> {
        let barrier = self.handle.queue_read_barrier(consistency, remaining_ms(deadline));
        let barrier = barrier.map_err(|_| Error::overloaded())?;
        let peer_disk_ids = self.deployment.transport.as_ref().map(|(_, peer_disk_ids)| peer_disk_ids.clone());
        Ok(timeout_at(deadline + DEADLINE_GRACE_PERIOD, barrier).map(move |passed| match passed {
            Ok(Ok(applied)) => Ok(applied),
            Ok(Err(BarrierError::Refused(refusal))) => Err(explain_refusal(refusal, peer_disk_ids.as_deref())),
            // Not `StoreFull`: after "space exceeded", etcd's clients neither ask another node nor
            // resume their watches.
            Ok(Err(BarrierError::Full)) => Err(Error::read_failed("the node's disk is too full for it to catch up")),
            Ok(Err(BarrierError::Interrupted)) => Err(Error::read_failed(INTERRUPTED_MESSAGE)),
            Err(_) => Err(Error::read_failed(TIMED_OUT_MESSAGE)),
        }))
    }

    /// Starts a linearizable read barrier without waiting for its result, in order to make the
    /// leader send heartbeats.
    pub(crate) fn start_read_barrier(&self, deadline: Instant) {
        // If the request queue is full, ignore the error: the queued reads make the leader send
        // heartbeats anyway.
        drop(self.handle.queue_read_barrier(Consistency::Linearizable, remaining_ms(deadline)));
    }

    /// Streams the current applied state, and then the latest state after each change, until the
    /// node loop ends. Writes are slower while the stream exists.
    pub(crate) fn applied_state_stream(&self) -> BoxStream<'static, AppliedState> {
        unfold(self.handle.applied_states(), |mut states| async move { Some((states.next().await.ok()?, states)) })
            .boxed()
    }

    /// Returns the applied state. Fails unless every slot below `slot` is applied in it.
    pub(crate) async fn applied_state(&self, deadline: Instant, slot: Slot) -> Result<AppliedState, Error> {
        next_applied_state(self.applied_state_stream(), deadline, slot).await
    }

    /// Runs a new read barrier, and returns the applied state after it.
    pub(super) async fn state_after_barrier(
        &self,
        deadline: Instant,
        consistency: Consistency,
    ) -> Result<AppliedState, Error> {
        // Subscribe before queueing the barrier. If there is a subscriber, the node loop publishes
        // its state before it answers the barrier, so the next state is recent enough.
        let states = self.applied_state_stream();
        let interrupted_if_stopping =
            |error| if *self.stop.borrow() { Error::read_failed(INTERRUPTED_MESSAGE) } else { error };
        let passed = self.queue_barrier(deadline, consistency).map_err(interrupted_if_stopping)?;
        let slot = passed.await?;
        self.record_passed_barrier(consistency);
        next_applied_state(states, deadline, slot).await
    }

    /// Wakes the node loop for queued requests. Never returns.
    ///
    /// Waking the loop costs more than handling a request, so it is woken once for all requests
    /// that arrived together.
    pub(crate) async fn wake_node_loop_on_requests(&self) {
        loop {
            self.queued.notified().await;
            // Yield, so that other ready tasks queue their requests before the loop wakes.
            yield_now().await;
            self.handle.ring();
        }
    }
}
