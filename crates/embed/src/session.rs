//! Sessions and retries: a write is applied at most once, however often it is sent.

use crate::Handle;
use crate::Hosted;
use crate::shared::SharedMachine;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::message::{Act, Done, OperationId, Outcome, Refusal, Request, SessionId, Uncertainty};
use paxos_runtime::cluster::maintenance::submit_in_shared_session;
use paxos_runtime::host;
use paxos_runtime::node::ClientAnswer;
use paxos_runtime::{OutcomeOf, RequestOf};
use std::fmt;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause before a request is sent again.
const REQUEST_RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How long a request is retried while the store is full, since a compaction may free space. The
/// node extends this time if it has measured slow disks or links.
const STORE_FULL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to keep waiting for a response after the request's deadline.
const RESPONSE_GRACE_PERIOD: Duration = Duration::from_millis(500);
const NODE_BLOCKED_MESSAGE: &str = "the node did not answer within `request_timeout_ms`: it was blocked by its disk, \
                                    a slow command, or the snapshot of a large state";

const STORE_FULL_MESSAGE: &str = "the disk of this node is full, or a majority lacks disk space or memory. \
    If the disks have space, delete data or raise `store_max_mib`";

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The request was not executed, and never will be.
    NotDone(String),
    /// The outcome is unknown: the request may or may not take effect, but never more than once.
    Unknown(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::NotDone(why) => write!(f, "not done: {why}"),
            Error::Unknown(why) => write!(f, "it is unknown whether the request was executed: {why}"),
        }
    }
}

impl std::error::Error for Error {}

impl<M: Hosted> Handle<M> {
    /// Submits `request`, and retries until it succeeds, times out, or the node ends. If an
    /// attempt's outcome is unknown, `may_repeat` decides whether to retry.
    pub(crate) async fn submit_with_retries(
        &self,
        request: RequestOf<SharedMachine<M>>,
        may_repeat: impl Fn(Option<Uncertainty>) -> bool,
    ) -> Result<OutcomeOf<SharedMachine<M>>, Error> {
        let node = &self.node;
        let default_timeout = self.timeout;
        let bytes = if let Request::Write { act: Act::Apply(command), .. } = &request {
            SharedMachine::<M>::size(command)
        } else {
            0
        };
        let began = Instant::now();
        let deadline = began + default_timeout.for_request(node.timeouts(), bytes);
        // Once an attempt has had an unknown outcome, a later refusal does not prove that the
        // request was never executed.
        let mut may_have_executed = false;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let left_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
            // An idle node takes the step on the caller's thread.
            let queue =
                || node.queue_with_wait_mode(default_timeout.deadline_kind(), true, request.clone(), left_ms.max(1));
            let answer = match self.home.enter(queue) {
                Ok(answer) => default_timeout
                    .deadline_kind()
                    .wait(answer, deadline + RESPONSE_GRACE_PERIOD, || node.timeouts())
                    .await
                    .ok_or(()),
                Err(_) if node.has_ended() => {
                    let why = self.node_ended_message();
                    return Err(if may_have_executed { Error::Unknown(why) } else { Error::NotDone(why) });
                }
                Err(_) => Ok(Ok(ClientAnswer::Outcome(Outcome::Refused(Refusal::Busy)))),
            };
            // `uncertainty` is `None` if this attempt was certainly not executed. Otherwise its
            // outcome is unknown, and the inner `Option` holds the reason, if the node gave one.
            let (why, uncertainty) = match answer {
                Ok(Ok(ClientAnswer::Outcome(Outcome::Refused(reason)))) => (describe_refusal(reason), None),
                Ok(Ok(ClientAnswer::Full))
                    if !may_have_executed && began.elapsed() >= STORE_FULL_TIMEOUT + node.timeouts().request(0) =>
                {
                    return Err(Error::NotDone(STORE_FULL_MESSAGE.into()));
                }
                Ok(Ok(ClientAnswer::Full)) => (STORE_FULL_MESSAGE, None),
                Ok(Ok(ClientAnswer::Outcome(Outcome::Unknown(reason)))) => {
                    (describe_uncertainty(reason), Some(Some(reason)))
                }
                Ok(Ok(ClientAnswer::Outcome(outcome))) => return Ok(outcome),
                Ok(Ok(ClientAnswer::Interrupted) | Err(_)) => (
                    "the node restarted its replica, stopped, or was blocked by its disk before it could answer",
                    Some(None),
                ),
                Err(()) => (NODE_BLOCKED_MESSAGE, Some(None)),
            };
            may_have_executed |= uncertainty.is_some();
            let gives_up = uncertainty.is_some_and(|reason| !may_repeat(reason))
                || Instant::now() + REQUEST_RETRY_PAUSE >= deadline;
            if gives_up {
                return Err(if may_have_executed { Error::Unknown(why.into()) } else { Error::NotDone(why.into()) });
            }
            sleep(REQUEST_RETRY_PAUSE).await;
        }
    }
}

fn describe_refusal(reason: Refusal) -> &'static str {
    match reason {
        Refusal::Busy => "too many requests are waiting at this node",
        Refusal::Deadline => "no leader accepted the request in time",
        Refusal::SessionExpired => "the session in which this node submits writes had expired",
    }
}

fn describe_uncertainty(reason: Uncertainty) -> &'static str {
    match reason {
        Uncertainty::Deadline => "the cluster did not answer in time",
        Uncertainty::SessionExpired => {
            "the write's session has ended, so the write's result can no longer be looked up"
        }
        Uncertainty::Acknowledged => {
            "the reply to this write was already acknowledged, so the cluster no longer stores that reply"
        }
        Uncertainty::BeyondWindow => "the session has too many writes in flight",
        Uncertainty::Superseded => "a retry of the same write replaced this request before the request was answered",
    }
}

/// A session: the cluster applies each of its writes at most once, in order. The cluster keeps the
/// reply to a write until the session's next write, so a retry gets the original reply.
///
/// A write whose reply is lost is retried until it times out. After a long idle period, or after a
/// write with an unknown outcome, the next write first ends the session in the cluster and opens a
/// new one. The caller keeps using the same `Session`.
pub struct Session<M: Hosted> {
    handle: Handle<M>,
    id: SessionId,
    /// The sequence number of the next write.
    next_sequence: u64,
    last_used: Instant,
    /// Whether the next write must open a new session. This is the case if the current session may
    /// have ended, or if the outcome of its last write is unknown.
    needs_reopening: bool,
}

impl<M: Hosted> Session<M> {
    pub(crate) async fn open(handle: Handle<M>) -> Result<Self, Error> {
        Ok(Session {
            id: open_session(&handle).await?,
            handle,
            next_sequence: 1,
            last_used: Instant::now(),
            needs_reopening: false,
        })
    }

    /// Applies `command`, and returns its reply once the write is on the disks of a majority.
    pub async fn write(&mut self, command: M::Command) -> Result<M::Reply, Error> {
        let act = self.handle.prepare_command(command).await?;
        if self.needs_reopening || self.last_used.elapsed() >= self.handle.session_idle_max {
            // End the old session first, so that its last write cannot be applied after this one.
            let expire = submit_in_shared_session(&self.handle.node, Act::ExpireSession(self.id));
            if self.handle.home.run(expire).await.is_none() {
                return Err(Error::NotDone(
                    "the write needs a new session, but the previous session could not be closed yet: try again".into(),
                ));
            }
            let id = open_session(&self.handle).await.map_err(|error| Error::NotDone(error.to_string()))?;
            self.id = id;
            self.next_sequence = 1;
            self.needs_reopening = false;
        }
        let operation = OperationId { session: self.id, sequence: self.next_sequence };
        let request = Request::Write { session: Some((operation, self.next_sequence)), act };
        // The cluster recognizes a retry by its sequence number, so retrying is safe. Retrying is
        // useless, however, once the session has expired or the stored reply has been discarded.
        let may_repeat = |reason| !matches!(reason, Some(Uncertainty::SessionExpired | Uncertainty::Acknowledged));
        // Set the flag before waiting: if the caller drops this future, the write's outcome stays
        // unknown, and the next write needs a new session.
        self.needs_reopening = true;
        let outcome = self.handle.submit_with_retries(request, may_repeat).await;
        self.last_used = Instant::now();
        self.needs_reopening = !matches!(outcome, Ok(_) | Err(Error::NotDone(_)));
        reply_from_write_outcome::<M>(outcome?).inspect(|_| self.next_sequence += 1)
    }

    /// Asks the cluster to forget the session, which would otherwise expire after a while.
    fn expire_in_background(&self) {
        let node = self.handle.node.clone();
        let id = self.id;
        if tokio::runtime::Handle::try_current().is_ok() {
            let expire = async move { submit_in_shared_session(&node, Act::ExpireSession(id)).await };
            self.handle.home.enter(|| drop(host::spawn(expire)));
        }
    }
}

impl<M: Hosted> Drop for Session<M> {
    fn drop(&mut self) {
        self.expire_in_background();
    }
}

pub(crate) fn reply_from_write_outcome<M: Hosted>(outcome: OutcomeOf<SharedMachine<M>>) -> Result<M::Reply, Error> {
    match outcome {
        Outcome::Done(Done::Applied(reply)) => Ok(reply),
        other => Err(Error::Unknown(format!("unexpected outcome of a write: {other:?}"))),
    }
}

/// Asks the cluster to open a session, and returns the session's ID.
async fn open_session<M: Hosted>(handle: &Handle<M>) -> Result<SessionId, Error> {
    // Retrying is safe: if an earlier attempt opened a session and its reply was lost, that unused
    // session simply expires.
    match handle.submit_with_retries(Request::Write { session: None, act: Act::OpenSession }, |_| true).await? {
        Outcome::Done(Done::Opened(id)) => Ok(id),
        other => Err(Error::NotDone(format!("unexpected outcome of opening a session: {other:?}"))),
    }
}
