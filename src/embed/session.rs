//! Writes that are done at most once, however often they are sent.

use paxos_model::replica::message::{Act, Done, OperationId, Outcome, Refusal, Request, SessionId, Uncertainty};
use paxos_runtime::cluster::maintenance::submit;
use paxos_runtime::machine::{COMMAND_MAX, Hosted};
use paxos_runtime::node::deadlines::DefaultTimeout;
use paxos_runtime::node::{ClientAnswer, NodeHandle};
use paxos_runtime::{OutcomeOf, RequestOf};
use std::fmt;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause before a request is sent again.
const PAUSE: Duration = Duration::from_millis(20);
/// How much longer than a request the answer may take.
const GRACE: Duration = Duration::from_millis(500);

/// Why a request has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// It was not done, and never will be.
    NotDone(String),
    /// It was done once, or not at all.
    Unknown(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::NotDone(why) => write!(f, "not done: {why}"),
            Error::Unknown(why) => write!(f, "it is unknown whether it was done: {why}"),
        }
    }
}

impl std::error::Error for Error {}

/// Submits `request`, and retries until it is carried out, `time` has passed, or the node has
/// ended. If an attempt's outcome is unknown, `may_repeat` decides whether to retry.
pub(super) async fn ask<M: Hosted>(
    node: &NodeHandle<M>,
    request: RequestOf<M>,
    time: DefaultTimeout,
    may_repeat: impl Fn(Option<Uncertainty>) -> bool,
) -> Result<OutcomeOf<M>, Error> {
    let bytes = if let Request::Write { act: Act::Apply(command), .. } = &request { M::size(command) } else { 0 };
    let deadline = Instant::now() + time.for_request(node.timeouts(), bytes);
    // Once an attempt was left open, a later refusal says nothing about it.
    let mut open = false;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let left_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        let answer = match node.queue_for((time.waiter(), true), request.clone(), left_ms.max(1)) {
            Ok(answer) => time.waiter().wait(answer, deadline + GRACE, || node.timeouts()).await.ok_or(()),
            Err(_) if node.has_ended() => {
                let why = "this node has ended".into();
                return Err(if open { Error::Unknown(why) } else { Error::NotDone(why) });
            }
            Err(_) => Ok(Ok(ClientAnswer::Outcome(Outcome::Refused(Refusal::Busy)))),
        };
        let (why, uncertain) = match answer {
            Ok(Ok(ClientAnswer::Outcome(Outcome::Refused(reason)))) => (refused(reason), None),
            Ok(Ok(ClientAnswer::Full)) => ("the disk of this node is full", None),
            Ok(Ok(ClientAnswer::Outcome(Outcome::Unknown(reason)))) => (uncertain(reason), Some(Some(reason))),
            Ok(Ok(ClientAnswer::Outcome(outcome))) => return Ok(outcome),
            Ok(Ok(ClientAnswer::Interrupted) | Err(_)) | Err(_) => ("the node was interrupted", Some(None)),
        };
        open |= uncertain.is_some();
        let ends = uncertain.is_some_and(|reason| !may_repeat(reason)) || Instant::now() + PAUSE >= deadline;
        if ends {
            return Err(if open { Error::Unknown(why.into()) } else { Error::NotDone(why.into()) });
        }
        sleep(PAUSE).await;
    }
}

fn refused(reason: Refusal) -> &'static str {
    match reason {
        Refusal::Busy => "too many requests wait at this node",
        Refusal::Deadline => "no leader took it in time",
        Refusal::SessionExpired => "the session of this node had ended",
    }
}

fn uncertain(reason: Uncertainty) -> &'static str {
    match reason {
        Uncertainty::Deadline => "the cluster did not answer in time",
        Uncertainty::SessionExpired => "the session has ended",
        Uncertainty::Acknowledged => "its answer is no longer kept",
        Uncertainty::BeyondWindow => "too many writes of the session are open",
        Uncertainty::Superseded => "it was sent again meanwhile",
    }
}

/// A session: the cluster applies each of its writes at most once, in order. The cluster keeps the
/// reply to a write until the session's next write, so a retry gets the original reply.
///
/// A write whose reply is lost is retried until it times out. After a long idle period, or after a
/// write with an unknown outcome, the next write first ends the session in the cluster and opens a
/// new one. The caller keeps using the same `Session`.
pub struct Session<M: Hosted> {
    node: NodeHandle<M>,
    id: SessionId,
    /// The number of the next write.
    next: u64,
    used: Instant,
    timeout: DefaultTimeout,
    lasts: Duration,
    /// Whether the session may have ended, or the outcome of its last write is unknown.
    is_lost: bool,
}

impl<M: Hosted> Session<M> {
    pub(super) async fn open(node: NodeHandle<M>, timeout: DefaultTimeout, lasts: Duration) -> Result<Self, Error> {
        let id = open(&node, timeout).await?;
        Ok(Session { node, id, next: 1, used: Instant::now(), timeout, lasts, is_lost: false })
    }

    /// Applies `command`, and returns its reply once the write is on the disks of a majority.
    pub async fn write(&mut self, command: M::Command) -> Result<M::Reply, Error> {
        let act = allowed::<M>(command)?;
        if self.is_lost || self.used.elapsed() >= self.lasts {
            // End the old session first, so that its last write cannot be applied after this one.
            if submit(&self.node, Act::ExpireSession(self.id)).await.is_none() {
                return Err(Error::NotDone("the session of an earlier write cannot be ended yet".into()));
            }
            let id = open(&self.node, self.timeout).await.map_err(|error| Error::NotDone(error.to_string()))?;
            (self.id, self.next, self.is_lost) = (id, 1, false);
        }
        let operation = OperationId { session: self.id, sequence: self.next };
        let request = Request::Write { session: Some((operation, self.next)), act };
        // Retries are deduplicated by sequence number, except after these two answers.
        let may_repeat = |reason| !matches!(reason, Some(Uncertainty::SessionExpired | Uncertainty::Acknowledged));
        // If the caller drops this future, the outcome stays unknown.
        self.is_lost = true;
        let outcome = ask(&self.node, request, self.timeout, may_repeat).await;
        self.used = Instant::now();
        self.is_lost = !matches!(outcome, Ok(_) | Err(Error::NotDone(_)));
        reply::<M>(outcome?).inspect(|_| self.next += 1)
    }

    /// Lets the cluster forget the session. It would do so by itself after a while.
    fn end(&self) {
        let (node, id) = (self.node.clone(), self.id);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { submit(&node, Act::ExpireSession(id)).await });
        }
    }
}

impl<M: Hosted> Drop for Session<M> {
    fn drop(&mut self) {
        self.end();
    }
}

fn allowed<M: Hosted>(command: M::Command) -> Result<Act<M::Command>, Error> {
    let refusal = || Error::NotDone(format!("the command is larger than {COMMAND_MAX} bytes, or not allowed"));
    Some(command).filter(M::is_allowed).map(Act::Apply).ok_or_else(refusal)
}

fn reply<M: Hosted>(outcome: OutcomeOf<M>) -> Result<M::Reply, Error> {
    match outcome {
        Outcome::Done(Done::Applied(reply)) => Ok(reply),
        other => Err(Error::Unknown(format!("unexpected: {other:?}"))),
    }
}

/// A write in the node's own session. A second attempt would be a second write, so only a refusal
/// is retried.
pub(super) async fn write<M: Hosted>(
    node: &NodeHandle<M>,
    command: M::Command,
    time: DefaultTimeout,
) -> Result<M::Reply, Error> {
    reply::<M>(ask(node, Request::Write { session: None, act: allowed::<M>(command)? }, time, |_| false).await?)
}

/// Opens a session.
async fn open<M: Hosted>(node: &NodeHandle<M>, time: DefaultTimeout) -> Result<SessionId, Error> {
    // Retrying is safe: a session whose reply was lost simply expires.
    match ask(node, Request::Write { session: None, act: Act::OpenSession }, time, |_| true).await? {
        Outcome::Done(Done::Opened(id)) => Ok(id),
        other => Err(Error::NotDone(format!("unexpected: {other:?}"))),
    }
}
