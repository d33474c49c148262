//! The [`Handle`] through which an application writes to, reads from and subscribes to an embedded
//! node. `members.rs` and `backup.rs` have the handle's other methods.

use crate::Hosted;
use crate::json::FloatFindings;
use crate::session::reply_from_write_outcome;
use crate::shared::{Answer, ProcessLocal, Query, SharedMachine, SizedCommand};
use crate::{Error, Health, NodeState, Session};
use paxos_consensus::identity::Participation;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::message::{Act, Outcome, OutcomeOf, Request};
use paxos_runtime::RequestOf;
use paxos_runtime::cluster::Members;
use paxos_runtime::host::Home;
use paxos_runtime::machine::readable::check_command_is_allowed_and_decodable;
use paxos_runtime::node::deadlines::DefaultTimeout;
use paxos_runtime::node::{NodeHandle, Status};
use paxos_runtime::options::Options;
use paxos_runtime::running::Running;
use paxos_runtime::transport::AddressBook;
use paxos_runtime::transport::peer_disk_ids::PeerDiskIds;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

/// A cloneable handle to a running [`Node`](crate::Node). Every method but
/// [`Handle::move_leader`] works on every member. Once the node has ended, calls fail immediately.
#[derive(Clone)]
pub struct Handle<M: Hosted> {
    pub(crate) node: NodeHandle<SharedMachine<M>>,
    pub(crate) members: Members,
    pub(crate) book: Arc<AddressBook>,
    pub(crate) peer_disk_ids: Arc<PeerDiskIds>,
    pub(crate) timeout: DefaultTimeout,
    /// A session that has been idle for this long is replaced by a new one before its next write.
    pub(crate) session_idle_max: Duration,
    /// Whatever a call does beside waiting for the node, it does there.
    pub(crate) home: Home,
    health: watch::Receiver<Health>,
}

impl<M: Hosted> Handle<M> {
    pub(crate) fn new(running: &Running<SharedMachine<M>>, options: &Options, health: watch::Receiver<Health>) -> Self {
        Handle {
            node: running.node.clone(),
            members: running.members.clone(),
            book: running.book.clone(),
            peer_disk_ids: running.peer_disk_ids.clone(),
            timeout: DefaultTimeout::from_options(options),
            session_idle_max: options.limits().session_timeout.map_or(Duration::MAX, |time| time / 2),
            home: Home::of_caller(),
            health,
        }
    }

    /// Applies `command` at most once, and returns its reply once a majority has the command on
    /// disk. Concurrent calls may be applied in any order. A command that the other nodes would be
    /// unable to decode is refused.
    pub async fn write(&self, command: M::Command) -> Result<M::Reply, Error> {
        // This write has no session, so the cluster would apply a repeated attempt twice. Retry
        // only after a refusal, never after an unknown outcome.
        reply_from_write_outcome::<M>(
            self.submit_with_retries(
                Request::Write { session: None, act: self.prepare_command(command).await? },
                |_| false,
            )
            .await?,
        )
    }

    /// Opens a session. Its writes are applied in order, even if the outcome of one of them is
    /// unknown. A cluster has up to 4,096 sessions, each with one write in flight.
    pub async fn session(&self) -> Result<Session<M>, Error> {
        Session::open(self.clone()).await
    }

    /// Performs a linearizable read, which sees every write that any node acknowledged before this
    /// call. The query blocks the node while it runs, so use [`Handle::state`] for a slow query.
    /// If the query panics, only this read fails.
    pub async fn read(&self, query: M::Query) -> Result<M::Answer, Error> {
        self.submit_read(Request::Read(Query::Of(query))).await.and_then(into_query_answer)
    }

    /// Answers `query` from this node's applied state, which may be stale, but is never older than
    /// the state of an earlier read at this node. So after a restart it needs a majority once.
    pub async fn read_local(&self, query: M::Query) -> Result<M::Answer, Error> {
        self.submit_read(Request::LocalRead(Query::Of(query))).await.and_then(into_query_answer)
    }

    /// Like [`Handle::read_local`], but needs no other member, even after a restart. The answer may
    /// then come from **an older state than an answer before the restart**, or from an empty one.
    pub async fn read_local_may_go_back(&self, query: M::Query) -> Result<M::Answer, Error> {
        if let Some(why) = self.peer_disk_ids.explain_bootstrap_wait() {
            return Err(Error::NotDone(why));
        }
        let (sender, answer) = oneshot::channel();
        self.node.inspect(move |replica, participation| {
            let is_member = participation != Participation::Excluded;
            drop(sender.send(is_member.then(|| replica.executor.machine.query(&Query::Of(query)))));
        });
        let answer = tokio::select! {
            biased;
            answer = answer => answer.ok(),
            _ = self.ended() => None,
        };
        match answer {
            Some(Some(answer)) => into_query_answer(answer),
            Some(None) => Err(Error::NotDone("this node is fenced, so its state may not be the cluster's".into())),
            None if self.node.has_ended() => Err(Error::NotDone(self.node_ended_message())),
            None => Err(Error::NotDone("too many requests are waiting at this node".into())),
        }
    }

    /// Returns the whole state, by a linearizable read. The state is shared with the node: if a
    /// write arrives while you still hold it, the node clones the state once.
    pub async fn state(&self) -> Result<Arc<M>, Error> {
        self.submit_read(Request::Read(Query::State)).await.map(into_state)
    }

    /// Returns a subscription that is notified whenever this node applies more log entries to its
    /// state machine.
    pub fn states(&self) -> States<M> {
        States { handle: self.clone(), status: self.node.status(), last_applied: 0 }
    }

    /// Returns a receiver that is notified whenever the node's role or its warnings change.
    pub fn health(&self) -> watch::Receiver<Health> {
        self.health.clone()
    }

    /// Returns a receiver that is notified whenever the node's position in the log or its role
    /// changes.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.node.status()
    }

    /// Waits until the node has ended, and returns why.
    pub async fn ended(&self) -> NodeState {
        self.health()
            .wait_for(|health| health.state.has_ended())
            .await
            .map_or(NodeState::Stopped, |health| health.state.clone())
    }

    /// Returns the number of this node.
    pub fn number(&self) -> u64 {
        self.book.me.from
    }

    pub(crate) fn feature_level(&self) -> u32 {
        self.node.common().borrow().settings.as_ref().map_or(0, |settings| settings.level)
    }

    /// Validates `command`, and wraps it for submission. Refuses the command if other nodes could
    /// not decode it, if it adds values while the log is full, or if the cluster does not reach the
    /// feature level that it needs in time.
    pub(crate) async fn prepare_command(&self, command: M::Command) -> Result<Act<SizedCommand<M::Command>>, Error> {
        let sized = SizedCommand::from(command);
        let command = &sized.command;
        check_command_is_allowed_and_decodable::<SharedMachine<M>>(&sized)
            .map_err(|why| FloatFindings::explain("the command", command, why))
            .map_err(Error::NotDone)?;
        let snapshot_failure = self.node.health_samples().snapshot_failure.borrow().clone();
        if let Some(failure) = snapshot_failure.filter(|failure| failure.is_log_full && M::brings_values(command)) {
            let remedy = "If this command repairs the state, make `Hosted::brings_values` return false for it";
            return Err(Error::NotDone(format!(
                "the log is full, and cannot be truncated because taking a snapshot fails: {}. {remedy}",
                failure.why
            )));
        }
        let level = M::command_level(command);
        if level > 0 && level > self.feature_level() {
            let wait_max = self.timeout.for_request(self.node.timeouts(), 0);
            let mut status = self.node.status();
            if timeout(wait_max, status.wait_for(|status| status.level >= level)).await.is_err() {
                let remedy = "The feature level is raised once all members are up and run a version that supports it";
                return Err(Error::NotDone(format!(
                    "the command needs feature level {level}, but this node is at level {}. {remedy}",
                    self.feature_level()
                )));
            }
        }
        Ok(Act::Apply(sized))
    }

    /// Waits until this node has applied every write that was answered before the call.
    pub(crate) async fn barrier(&self) -> Result<(), Error> {
        match self.outcome_of_read(Request::Barrier).await? {
            Outcome::Passed { .. } => Ok(()),
            other => Err(Error::NotDone(format!("unexpected outcome of a barrier: {other:?}"))),
        }
    }

    async fn submit_read(&self, request: RequestOf<SharedMachine<M>>) -> Result<Answer<M::Answer>, Error> {
        match self.outcome_of_read(request).await? {
            Outcome::Answer { answer, .. } => Ok(answer),
            other => Err(Error::NotDone(format!("unexpected outcome of a read: {other:?}"))),
        }
    }

    async fn outcome_of_read(
        &self,
        request: RequestOf<SharedMachine<M>>,
    ) -> Result<OutcomeOf<SharedMachine<M>>, Error> {
        // A read has no effect, so it can always be retried, and its outcome is never unknown.
        let outcome = self.submit_with_retries(request, |_| true).await;
        outcome.map_err(|(Error::Unknown(why) | Error::NotDone(why))| Error::NotDone(why))
    }

    pub(crate) fn node_ended_message(&self) -> String {
        let state = &self.health.borrow().state;
        if state.has_ended() {
            format!("this node has ended and accepts no more requests: {state}")
        } else {
            "this node has ended".into()
        }
    }
}

fn into_query_answer<A>(answer: Answer<A>) -> Result<A, Error> {
    match answer {
        Answer::Of(answer) => Ok(answer),
        Answer::Panicked(why) => Err(Error::NotDone(format!("the state machine's `query` panicked: {why}"))),
        Answer::State(_) => unreachable!("only a `Query::State` should get an `Answer::State`"),
    }
}

fn into_state<M: Hosted>(answer: Answer<M::Answer>) -> Arc<M> {
    let Answer::State(ProcessLocal(state)) = answer else {
        unreachable!("the answer to a `Query::State` should be an `Answer::State`")
    };
    state.downcast().expect("the returned state should be an `M`, because the node runs that state machine")
}

/// A subscription to changes of a node's state. It only sends notifications, so it never causes a
/// copy of the state.
///
/// A slow subscriber skips states, and so does a node that receives a snapshot. To see every event,
/// keep recent events in the state, and query for those after the last one that you saw.
pub struct States<M: Hosted> {
    handle: Handle<M>,
    status: watch::Receiver<Status>,
    last_applied: u64,
}

impl<M: Hosted> States<M> {
    /// Waits until the node has applied more log entries than at the previous call, and returns the
    /// log position up to which it has applied them. The new entries need not have changed the
    /// state machine. Fails once the node has ended. This method is cancel safe.
    pub async fn changed(&mut self) -> Result<u64, Error> {
        let applied =
            self.status.wait_for(|status| status.applied > self.last_applied).await.map(|status| status.applied);
        self.last_applied = applied.map_err(|_| Error::NotDone(self.handle.node_ended_message()))?;
        Ok(self.last_applied)
    }

    /// Answers `query` from a state that is at least as new as the last reported change.
    pub async fn query(&self, query: M::Query) -> Result<M::Answer, Error> {
        self.handle.read_local(query).await
    }

    /// Returns a state that is at least as new as the last reported change. Has the same cost as
    /// [`Handle::state`].
    pub async fn latest(&self) -> Result<Arc<M>, Error> {
        self.handle.submit_read(Request::LocalRead(Query::State)).await.map(into_state)
    }
}
