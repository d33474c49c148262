//! Maintenance that no client asks for. The leader does two jobs:
//!
//! - It ends client sessions that have been unused for longer than the session timeout.
//! - If its store is nearly full and cannot compact its log, it proposes empty operations until the
//!   next snapshot is due, since the snapshot replaces the log.
//!
//! Each job is a command in the log, which the leader submits to its own node as a client would. So
//! all nodes apply it at the same slot. Only the decision that a session is too old needs a clock;
//! it is made here, because the replica has none.

use crate::host;
use crate::machine::RuntimeMachine;
use crate::node::{ClientAnswer, NodeHandle};
pub use crate::options::Limits;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Done, OperationId, Outcome, Request};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the node checks whether a maintenance job is due. It checks more often if
/// [`Limits::session_timeout`] is short.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// Sets how precisely unused sessions expire: a higher number ends them closer to their timeout.
///
/// A session records the slot of its last use, not the time. To relate slots to time, the node
/// regularly samples how far it has applied the log. A session is ended if its last use precedes a
/// sample that is at least one session timeout old.
///
/// The minimum time between two samples is the session timeout divided by this number. A session
/// can outlive its timeout by about that time, plus up to [`MAINTENANCE_INTERVAL`] until the next
/// check.
const SAMPLES_PER_SESSION_TIMEOUT: u32 = 16;
/// The lower bound on the time between two samples of the applied slot.
const COUNTER_SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// How many slots must be decided after a snapshot's slot before every node has saved that
/// snapshot. A node does not save a new snapshot at once, but together with its next votes.
const SLOTS_UNTIL_SNAPSHOT_SAVED: Slot = 2;
/// How long the leader of an idle cluster waits before it again forces a snapshot with
/// [`force_snapshot`] to free space. A node keeps its log while a peer is receiving a snapshot
/// from it, so an earlier retry might free nothing. The node releases that log once the transfer
/// has stalled for this long.
const FORCED_SNAPSHOT_INTERVAL: Duration = Duration::from_secs(20);
/// The timeout of one maintenance command, in milliseconds. It is extended if links or disks are
/// slow.
pub const MAINTENANCE_COMMAND_TIMEOUT_MS: u32 = 5000;

/// Timestamped samples of a number that grows as this node applies the log, such as a slot.
#[derive(Debug, Default)]
pub struct CounterSamples(VecDeque<(Instant, Slot)>);

impl CounterSamples {
    fn sample_interval(timeout: Duration) -> Duration {
        (timeout / SAMPLES_PER_SESSION_TIMEOUT).max(COUNTER_SAMPLE_INTERVAL_MIN)
    }

    /// Returns the interval between two rounds of maintenance.
    pub fn check_interval(limits: &Limits) -> Duration {
        limits
            .session_timeout
            .map_or(MAINTENANCE_INTERVAL, |time| CounterSamples::sample_interval(time).min(MAINTENANCE_INTERVAL))
    }

    /// Adds `present` as the current sample of the counter. Returns the value that the counter had
    /// one session timeout ago, or `None` if there is no session timeout or no sample is that old.
    pub fn record_and_get_value_one_timeout_ago(&mut self, now: Instant, present: u64, limits: &Limits) -> Option<u64> {
        let time = limits.session_timeout?;
        self.record_sample_if_due(now, present, CounterSamples::sample_interval(time));
        self.latest_sample_older_than(now, time)
    }

    /// Records `applied` as a new sample, unless less time than `step` has passed since the
    /// previous sample.
    fn record_sample_if_due(&mut self, now: Instant, applied: Slot, step: Duration) {
        if self.0.back().is_none_or(|(at, _)| now.duration_since(*at) >= step) {
            self.0.push_back((now, applied));
        }
    }

    /// Returns the value of the latest sample whose age is at least the duration `time`. Returns
    /// `None` if this node has not run for that long.
    fn latest_sample_older_than(&mut self, now: Instant, time: Duration) -> Option<Slot> {
        let old = |sample: Option<&(Instant, Slot)>| sample.is_some_and(|(at, _)| now.duration_since(*at) >= time);
        while old(self.0.get(1)) {
            self.0.pop_front();
        }
        self.0.front().filter(|sample| old(Some(sample))).map(|(_, applied)| *applied)
    }
}

/// Periodically expires unused sessions and frees log space, whenever this node is the leader.
/// Runs until the task is aborted.
pub async fn run<M: RuntimeMachine>(node: NodeHandle<M>, limits: Limits) {
    let mut samples = CounterSamples::default();
    let mut last_fill = None;
    loop {
        sleep(CounterSamples::check_interval(&limits)).await;
        let (applied, is_leader, full) = {
            let status = node.status();
            let status = status.borrow();
            (status.applied, status.role == "leader", status.full)
        };
        let now = Instant::now();
        // Followers sample their applied slot too, since any of them may become the next leader.
        let unused = samples.record_and_get_value_one_timeout_ago(now, applied, &limits);
        if !is_leader {
            continue;
        }
        if let Some(since) = unused {
            expire_idle_client_sessions(&node, since).await;
        }
        // If the store is nearly full, force a snapshot to free log space. If nothing was applied
        // since the last forced snapshot, wait `FORCED_SNAPSHOT_INTERVAL` before repeating it.
        // Until then the node may be keeping its log for a peer, so another snapshot might free
        // nothing.
        let can_compact_log = node.health_samples().disk_space().1.is_some();
        if full
            && !can_compact_log
            && last_fill.is_none_or(|(at, slot)| slot != applied || now.duration_since(at) >= FORCED_SNAPSHOT_INTERVAL)
        {
            last_fill = force_snapshot(&node, limits.snapshot_every).await.map(|slot| (now, slot));
        }
    }
}

/// Whether there is a client's session that was last used before slot `since`.
fn has_idle_client_session<M: RuntimeMachine>(executor: &Executor<M>, since: Slot) -> bool {
    executor.sessions.values().any(|session| session.owner.is_none() && session.used < since)
}

/// Ends the clients' sessions that were last used before slot `since`.
async fn expire_idle_client_sessions<M: RuntimeMachine>(node: &NodeHandle<M>, since: Slot) {
    if let Ok(executor) = node.applied().await
        && has_idle_client_session(&executor, since)
    {
        let before = executor.sessions.len();
        drop(executor);
        if submit_in_shared_session(node, Act::ExpireUnused(since)).await.is_some() {
            tracing::info!(since, before, "ended sessions that were idle for longer than the session timeout");
        }
    }
}

/// Frees space in a nearly full store by proposing no-ops until the next snapshot is saved.
///
/// Only a snapshot lets the node truncate its log, and snapshots are taken at fixed slot intervals
/// (`every`, unless the cluster's settings give the interval). A few very large entries can fill
/// the store long before the log reaches the next snapshot slot.
///
/// Returns the first unapplied slot, or `None` if a command failed.
async fn force_snapshot<M: RuntimeMachine>(node: &NodeHandle<M>, every: Slot) -> Option<Slot> {
    let settings = node.applied().await.ok()?.settings;
    let every = settings.map_or(every, |settings| settings.snapshot_every).max(1);
    let applied = || node.status().borrow().applied;
    let begin = applied();
    let end = begin.next_multiple_of(every) + SLOTS_UNTIL_SNAPSHOT_SAVED;
    while applied() < end {
        // This operation serves as a no-op, because no session was last used before slot 0.
        submit_in_shared_session(node, Act::ExpireUnused(0)).await?;
    }
    tracing::info!(begin, end, "the store is nearly full: proposed no-ops to force a snapshot, which frees the log");
    Some(applied())
}

/// Submits a command to this node. Returns `None` if the command failed or its outcome is unknown.
/// It is not retried here: callers try again in their next round.
pub async fn submit_in_shared_session<M: RuntimeMachine>(
    node: &NodeHandle<M>,
    act: Act<M::Command>,
) -> Option<Done<M::Reply>> {
    submit_in_session(node, None, act).await
}

/// Like [`submit_in_shared_session`], but in a temporary session: see
/// [`submit_in_temporary_session`].
pub async fn submit_in_own_session<M: RuntimeMachine>(
    node: &NodeHandle<M>,
    act: Act<M::Command>,
) -> Option<Done<M::Reply>> {
    submit_in_temporary_session(node, act, |session, act| {
        async move { submit_in_session(node, session, act).await.ok_or(()) }.boxed()
    })
    .await
    .ok()
}

/// The session in which to submit an operation: the operation's ID, and the sequence number below
/// which the client has acknowledged the session's results. `None` selects the session that the
/// node shares among clients without their own.
type SessionPosition = Option<(OperationId, u64)>;

/// Opens a temporary session, performs `act` in it, and ends the session. `perform` is the function
/// that submits an operation.
///
/// The leader delays some operations until its peers respond. Such an operation needs its own
/// session: in the node's shared session, it would block the node's other requests.
pub async fn submit_in_temporary_session<'a, M: RuntimeMachine, E>(
    node: &NodeHandle<M>,
    act: Act<M::Command>,
    perform: impl Fn(SessionPosition, Act<M::Command>) -> BoxFuture<'a, Result<Done<M::Reply>, E>>,
) -> Result<Done<M::Reply>, E> {
    let session = match perform(None, Act::OpenSession).await? {
        Done::Opened(session) => session,
        other => return Ok(other),
    };
    let done = perform(Some((OperationId { session, sequence: 1 }, 1)), act).await;
    let node = node.clone();
    host::spawn(async move { submit_in_shared_session(&node, Act::ExpireSession(session)).await });
    done
}

async fn submit_in_session<M: RuntimeMachine>(
    node: &NodeHandle<M>,
    session: SessionPosition,
    act: Act<M::Command>,
) -> Option<Done<M::Reply>> {
    let answer = node
        .request(
            Request::Write { session, act },
            node.timeouts().add_request_latency_ms(MAINTENANCE_COMMAND_TIMEOUT_MS),
        )
        .ok()?;
    match answer.await {
        Ok(ClientAnswer::Outcome(Outcome::Done(done))) => Some(done),
        Ok(ClientAnswer::Outcome(
            Outcome::Answer { .. } | Outcome::Passed { .. } | Outcome::Refused(_) | Outcome::Unknown(_),
        ))
        | Ok(ClientAnswer::Full | ClientAnswer::Interrupted)
        | Err(_) => None,
    }
}

/// Waits until this node has applied the level at which `M` serves. `None` if its loop has ended.
pub async fn wait_for_lowest_level<M: RuntimeMachine>(node: &NodeHandle<M>) -> Option<()> {
    let is_raised = |it: &crate::node::Common| it.settings.as_ref().is_some_and(|it| it.level >= M::lowest_level());
    node.common().wait_for(is_raised).await.ok().map(drop)
}
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the test needs an arbitrary `Instant`, and only the clock provides one")]
mod tests {
    use super::*;

    #[test]
    fn a_returned_sample_is_at_least_as_old_as_requested() {
        let begin = Instant::now();
        let second = Duration::from_secs(1);
        let mut samples = CounterSamples::default();
        for ms in 0..100_000 {
            let now = begin + Duration::from_millis(ms);
            samples.record_sample_if_due(now, ms, second);
            let ago = samples.latest_sample_older_than(now, 16 * second);
            assert_eq!(ago, (ms >= 16_000).then(|| ms / 1000 * 1000 - 16_000), "at {ms}");
            assert!(samples.0.len() <= 18, "{}", samples.0.len());
        }
    }
}
