//! Writes that are done at most once, however often they are sent.

use crate::Handle;
use crate::shared::Shared;
use paxos_model::machine::StateMachine;
use paxos_model::replica::message::{Act, Done, OperationId, Outcome, Refusal, Request, SessionId, Uncertainty};
use paxos_runtime::cluster::maintenance::submit;
use paxos_runtime::machine::Hosted;
use paxos_runtime::node::ClientAnswer;
use paxos_runtime::{OutcomeOf, RequestOf};
use std::fmt;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause before a request is sent again.
const PAUSE: Duration = Duration::from_millis(20);
/// For how long a request is retried while there is no space, which a compaction may free.
/// Slow disks and links add to it.
const FULL_TIMEOUT: Duration = Duration::from_secs(1);
/// How much longer than a request the answer may take.
const GRACE: Duration = Duration::from_millis(500);

const FULL: &str = "the disk of this node is full, or a majority lacks disk space or memory. \
    If the disks have space, delete data or raise `store_max_mib`";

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

impl<M: Hosted> Handle<M> {
    /// Submits `request`, and retries until it is carried out, its time has passed, or the node has
    /// ended. If an attempt's outcome is unknown, `may_repeat` decides whether to retry.
    pub(crate) async fn ask(
        &self,
        request: RequestOf<Shared<M>>,
        may_repeat: impl Fn(Option<Uncertainty>) -> bool,
    ) -> Result<OutcomeOf<Shared<M>>, Error> {
        let node = &self.node;
        let time = self.timeout;
        let bytes =
            if let Request::Write { act: Act::Apply(command), .. } = &request { Shared::<M>::size(command) } else { 0 };
        let began = Instant::now();
        let deadline = began + time.for_request(node.timeouts(), bytes);
        // Once an attempt was left open, a later refusal says nothing about it.
        let mut open = false;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let left_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
            let answer = match node.queue_for((time.waiter(), true), request.clone(), left_ms.max(1)) {
                Ok(answer) => time.waiter().wait(answer, deadline + GRACE, || node.timeouts()).await.ok_or(()),
                Err(_) if node.has_ended() => {
                    let why = self.why_ended();
                    return Err(if open { Error::Unknown(why) } else { Error::NotDone(why) });
                }
                Err(_) => Ok(Ok(ClientAnswer::Outcome(Outcome::Refused(Refusal::Busy)))),
            };
            let (why, uncertain) = match answer {
                Ok(Ok(ClientAnswer::Outcome(Outcome::Refused(reason)))) => (refused(reason), None),
                Ok(Ok(ClientAnswer::Full)) if !open && began.elapsed() >= FULL_TIMEOUT + node.timeouts().request(0) => {
                    return Err(Error::NotDone(FULL.into()));
                }
                Ok(Ok(ClientAnswer::Full)) => (FULL, None),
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
    handle: Handle<M>,
    id: SessionId,
    /// The number of the next write.
    next: u64,
    used: Instant,
    /// Whether the session may have ended, or the outcome of its last write is unknown.
    is_lost: bool,
}

impl<M: Hosted> Session<M> {
    pub(crate) async fn open(handle: Handle<M>) -> Result<Self, Error> {
        Ok(Session { id: open(&handle).await?, handle, next: 1, used: Instant::now(), is_lost: false })
    }

    /// Applies `command`, and returns its reply once the write is on the disks of a majority.
    pub async fn write(&mut self, command: M::Command) -> Result<M::Reply, Error> {
        let act = self.handle.admit(command).await?;
        if self.is_lost || self.used.elapsed() >= self.handle.session_lasts {
            // End the old session first, so that its last write cannot be applied after this one.
            if submit(&self.handle.node, Act::ExpireSession(self.id)).await.is_none() {
                return Err(Error::NotDone("the session of an earlier write cannot be ended yet".into()));
            }
            let id = open(&self.handle).await.map_err(|error| Error::NotDone(error.to_string()))?;
            (self.id, self.next, self.is_lost) = (id, 1, false);
        }
        let operation = OperationId { session: self.id, sequence: self.next };
        let request = Request::Write { session: Some((operation, self.next)), act };
        // Retries are deduplicated by sequence number, except after these two answers.
        let may_repeat = |reason| !matches!(reason, Some(Uncertainty::SessionExpired | Uncertainty::Acknowledged));
        // If the caller drops this future, the outcome stays unknown.
        self.is_lost = true;
        let outcome = self.handle.ask(request, may_repeat).await;
        self.used = Instant::now();
        self.is_lost = !matches!(outcome, Ok(_) | Err(Error::NotDone(_)));
        reply::<M>(outcome?).inspect(|_| self.next += 1)
    }

    /// Lets the cluster forget the session. It would do so by itself after a while.
    fn end(&self) {
        let node = self.handle.node.clone();
        let id = self.id;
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

pub(crate) fn reply<M: Hosted>(outcome: OutcomeOf<Shared<M>>) -> Result<M::Reply, Error> {
    match outcome {
        Outcome::Done(Done::Applied(reply)) => Ok(reply),
        other => Err(Error::Unknown(format!("unexpected: {other:?}"))),
    }
}

/// Opens a session.
async fn open<M: Hosted>(handle: &Handle<M>) -> Result<SessionId, Error> {
    // Retrying is safe: a session whose reply was lost simply expires.
    match handle.ask(Request::Write { session: None, act: Act::OpenSession }, |_| true).await? {
        Outcome::Done(Done::Opened(id)) => Ok(id),
        other => Err(Error::NotDone(format!("unexpected: {other:?}"))),
    }
}
