//! Submits operations to the node loop, and tells "not done" from "unknown" when one has no result.
//!
//! Nothing here looks at the caller. The operations that use these functions authorize it.

use super::auth_cache::Moment;
use super::context::{Consistency, Context};
use super::error::{Error, Unavailable};
use super::state::Service;
use paxos_model::kv::Entry;
use paxos_model::mvcc::{Answer, Command, Mvcc, Query, Reply};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::message::{Act, Done, OperationId, Outcome, Request, Uncertainty};
use paxos_runtime::machine::users::{USERS_KEY, record_of};
use paxos_runtime::node::ClientAnswer;
use paxos_runtime::{OutcomeOf, RequestOf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long an operation keeps waiting for the node after its deadline. The replica normally
/// answers by the deadline, but is late if the node waits for its disk or is short of CPU time.
const GRACE: Duration = Duration::from_millis(250);
/// The time for one attempt of an operation that the node does for itself.
pub(super) const OWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Milliseconds until `deadline`; at least 1.
fn remaining_ms(deadline: Instant) -> u32 {
    let remaining = deadline.saturating_duration_since(Instant::now()).as_millis();
    u32::try_from(remaining).unwrap_or(u32::MAX).max(1)
}

impl Service {
    /// Says where the others are, as far as this node knows.
    fn why_removed(&self) -> String {
        let all = self.members.all().into_iter().filter(|(node, _)| *node != self.about.node);
        let others: Vec<String> = all.map(|(_, member)| member.store).filter(|address| !address.is_empty()).collect();
        let why = "this node was removed from the cluster: ask another one";
        if others.is_empty() { why.into() } else { format!("{why}, such as {}", others.join(", ")) }
    }

    /// Submits an operation to the node loop and waits for its one outcome.
    async fn submit(&self, deadline: Instant, operation: RequestOf<Mvcc>) -> Result<OutcomeOf<Mvcc>, Error> {
        if self.is_removed() {
            return Err(Unavailable::Removed.because(self.why_removed()));
        }
        if let Some(why) = self.node.fenced() {
            return Err(Unavailable::NotReady.because(format!("this node is fenced: {why}")));
        }
        let no_outcome = match &operation {
            Request::Write { .. } => Error::write_unknown,
            Request::Read(_) | Request::LocalRead(_) => Error::read_failed,
        };
        let in_session = matches!(operation, Request::Write { session: Some(_), .. });
        let answer = self.node.queue(operation, remaining_ms(deadline)).map_err(|_| Error::overloaded())?;
        self.queued.notify_one();
        match timeout_at(deadline + GRACE, answer.answer()).await {
            Ok(ClientAnswer::Outcome(Outcome::Refused(refusal))) => Err(refusal.into()),
            // The write was in the session of this node, of which the caller knows nothing.
            Ok(ClientAnswer::Outcome(Outcome::Unknown(Uncertainty::SessionExpired))) if !in_session => {
                Err(Error::write_unknown("the node has lost sight of the write"))
            }
            Ok(ClientAnswer::Outcome(Outcome::Unknown(uncertainty))) => Err(uncertainty.into()),
            Ok(ClientAnswer::Outcome(outcome @ (Outcome::Done(_) | Outcome::Answer { .. }))) => Ok(outcome),
            Ok(ClientAnswer::Full) => Err(Unavailable::StoreFull.because(
                "the store of this node has no space for values, only for deletes; the request was not carried out",
            )),
            Ok(ClientAnswer::Interrupted) => Err(no_outcome("the node was interrupted")),
            Err(_) => Err(no_outcome("the node does not answer in time")),
        }
    }

    /// Applies a command through the log, in the caller's session if it has one. Returns once the
    /// command is decided and this node has applied it.
    pub(super) async fn apply(&self, context: &Context<'_>, command: Command) -> Result<Reply, Error> {
        match self.act(context.deadline, context.operation(), Act::Apply(command)).await? {
            Done::Applied(reply) => Ok(reply),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// Submits `act` to the log, and returns its result once it is applied. `session` holds the
    /// operation's ID in a client session, and the sequence number below which the client has all
    /// results.
    pub(super) async fn act(
        &self,
        deadline: Instant,
        session: Option<(OperationId, u64)>,
        act: Act<Command>,
    ) -> Result<Done<Reply>, Error> {
        match self.submit(deadline, Request::Write { session, act }).await? {
            Outcome::Done(Done::Applied(Reply::Outdated)) => Err(Error::Outdated),
            Outcome::Done(done) => Ok(done),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// Performs an act in a temporary session. The leader delays some kinds of act until its peers
    /// respond, which in the node's own session would hold up all other requests.
    pub(super) async fn act_in_temporary_session(
        &self,
        deadline: Instant,
        act: Act<Command>,
    ) -> Result<Done<Reply>, Error> {
        let session = match self.act(deadline, None, Act::OpenSession).await? {
            Done::Opened(session) => session,
            other => return Err(Error::unexpected(&other)),
        };
        let done = self.act(deadline, Some((OperationId { session, sequence: 1 }, 1)), act).await;
        // The answer does not wait for this. If it fails, the session expires as an unused one.
        let (service, deadline) = (self.clone(), Instant::now() + OWN_TIMEOUT);
        tokio::spawn(async move { service.act(deadline, None, Act::ExpireSession(session)).await });
        done
    }

    /// Answers a query. Also returns the first slot that was not yet applied at that time.
    pub(super) async fn query(
        &self,
        deadline: Instant,
        query: Query,
        consistency: Consistency,
    ) -> Result<(Answer, Slot), Error> {
        let read = match consistency {
            Consistency::Linearizable => Request::Read(query),
            Consistency::Local => Request::LocalRead(query),
        };
        match self.submit(deadline, read).await? {
            Outcome::Answer { answer, applied } => Ok((answer, applied)),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// Reads one entry by the released query.
    pub(super) async fn read(
        &self,
        deadline: Instant,
        key: &Arc<str>,
        consistency: Consistency,
    ) -> Result<(Entry, Slot), Error> {
        match self.query(deadline, Query::Get(key.clone()), consistency).await? {
            (Answer::Entry(entry), applied) => Ok((entry, applied)),
            (Answer::Outdated, _) => Err(Error::Outdated),
            (other, _) => Err(Error::unexpected(&other)),
        }
    }

    /// Confirms by a read that this node's state is as new as `consistency` demands. Returns the
    /// first slot that was not yet applied at the time of the read.
    pub(super) async fn confirm(&self, deadline: Instant, consistency: Consistency) -> Result<Slot, Error> {
        let began = Moment::now();
        // Any answer would do. Below feature level 2, this one also renews the cached users.
        let (answer, applied) = self.query(deadline, Query::Get(USERS_KEY.into()), consistency).await?;
        if let (Some(cache), Consistency::Linearizable, Answer::Entry(users)) = (&self.auth, consistency, answer) {
            cache.confirm(&record_of(users), began);
        }
        Ok(applied)
    }

    /// Returns a copy of the applied state. Fails unless every slot below `slot` is applied in it.
    /// The copy is cheap, since it shares its memory with the node's state.
    pub(super) async fn applied_state(&self, deadline: Instant, slot: Slot) -> Result<Executor<Mvcc>, Error> {
        let late = |_| Error::read_failed("the node does not answer in time");
        let in_turn = async {
            let _turn = self.state_turns.acquire().await;
            self.node.applied().await
        };
        let executor = timeout_at(deadline + GRACE, in_turn).await.map_err(late)?;
        let executor = executor.map_err(|_| Error::overloaded())?;
        if executor.applied < slot { Err(Error::restarted()) } else { Ok(executor) }
    }
}
