//! The node below the service, in the types of [`Mvcc`].
//!
//! The released constructors bring a node of [`Kv`], which is an `Mvcc` that stays below feature
//! level 2. Its requests, answers and states are converted here, and nowhere else.

use paxos_model::kv::Kv;
use paxos_model::machine::{StateMachine, Value};
use paxos_model::mvcc::{self, Mvcc};
use paxos_model::replica::executor::{Executor, Session};
use paxos_model::replica::message::{Act, Done, Outcome, Request};
use paxos_runtime::RequestOf;
use paxos_runtime::cluster::removal::is_credible;
use paxos_runtime::cluster::{Member, Members};
use paxos_runtime::machine::PermissionsRecord;
use paxos_runtime::node::vitals::Vitals;
use paxos_runtime::node::{ClientAnswer, Common, NodeHandle, Overloaded, Status};
use paxos_runtime::transport::PeerVersions;
use stateright::actor::Id;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{oneshot, watch};

/// A handle to the node loop. Its methods are those of [`NodeHandle`].
#[derive(Clone)]
pub(crate) enum Node {
    Mvcc(NodeHandle<Mvcc>),
    Released(NodeHandle<Kv>, Arc<Mutex<Converted>>),
}

/// The sessions of the last state in both forms, so that only those that change are converted.
#[derive(Default)]
pub(crate) struct Converted {
    from: Executor<Kv>,
    to: Executor<Mvcc>,
}

/// Where the answer to a queued request arrives.
pub(super) enum Queued {
    Mvcc(oneshot::Receiver<ClientAnswer<Mvcc>>),
    Released(oneshot::Receiver<ClientAnswer<Kv>>),
}

impl From<NodeHandle<Mvcc>> for Node {
    fn from(node: NodeHandle<Mvcc>) -> Node {
        Node::Mvcc(node)
    }
}

impl From<NodeHandle<Kv>> for Node {
    fn from(node: NodeHandle<Kv>) -> Node {
        Node::Released(node, Arc::default())
    }
}

/// Defines methods that are the same for both kinds of node.
macro_rules! of_either {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty = |$node:ident| $body:expr;)*) => {
        $(pub(super) fn $name(&self, $($argument: $type),*) -> $result {
            match self {
                Node::Mvcc($node) => $body,
                Node::Released($node, _) => $body,
            }
        })*
    };
}

impl Node {
    of_either! {
        fn ring() -> () = |node| node.ring();
        fn queued() -> [(&'static str, usize); 2] = |node| node.queued();
        fn status() -> watch::Receiver<Status> = |node| node.status();
        fn common() -> watch::Receiver<Common> = |node| node.common();
        fn permissions() -> watch::Receiver<Option<PermissionsRecord>> = |node| node.permissions();
        fn vitals() -> Arc<Vitals> = |node| node.vitals();
        fn is_removed() -> bool = |node| node.is_removed();
        fn fenced() -> Option<Arc<str>> = |node| node.fenced();
        fn hand_over(to: Option<Id>) -> () = |node| node.hand_over(to);
        fn members(file: &[Member]) -> Members = |node| Members::new(file, node);
        fn believes_removal(versions: &PeerVersions) -> bool = |node| is_credible(node, versions);
    }

    /// The highest feature level that this node supports.
    pub(super) fn highest_level(&self) -> u32 {
        match self {
            Node::Mvcc(_) => Mvcc::highest_level(),
            Node::Released(..) => Kv::highest_level(),
        }
    }

    /// A node of `Kv` takes no request of feature level 2.
    pub(super) fn queue(&self, request: RequestOf<Mvcc>, timeout_ms: u32) -> Result<Queued, Overloaded> {
        match self {
            Node::Mvcc(node) => node.queue(request, timeout_ms).map(Queued::Mvcc),
            Node::Released(node, _) => {
                node.queue(released(request).ok_or(Overloaded)?, timeout_ms).map(Queued::Released)
            }
        }
    }

    pub(super) async fn applied(&self) -> Result<Executor<Mvcc>, Overloaded> {
        match self {
            Node::Mvcc(node) => node.applied().await,
            Node::Released(node, converted) => {
                let state = node.applied().await?;
                Ok(converted.lock().unwrap_or_else(PoisonError::into_inner).next(state))
            }
        }
    }
}

impl Queued {
    pub(super) async fn answer(self) -> ClientAnswer<Mvcc> {
        match self {
            Queued::Mvcc(answer) => answer.await.unwrap_or(ClientAnswer::Interrupted),
            Queued::Released(answer) => match answer.await {
                Ok(ClientAnswer::Outcome(outcome)) => ClientAnswer::Outcome(match outcome {
                    Outcome::Done(done) => Outcome::Done(converted(done)),
                    Outcome::Answer { applied, answer } => Outcome::Answer { applied, answer: answer.into() },
                    Outcome::Refused(refusal) => Outcome::Refused(refusal),
                    Outcome::Unknown(uncertainty) => Outcome::Unknown(uncertainty),
                }),
                Ok(ClientAnswer::Full) => ClientAnswer::Full,
                Ok(ClientAnswer::Interrupted) | Err(_) => ClientAnswer::Interrupted,
            },
        }
    }
}

impl Converted {
    fn next(&mut self, Executor { applied, machine, sessions, settings }: Executor<Kv>) -> Executor<Mvcc> {
        for ended in self.from.sessions.keys().filter(|id| !sessions.contains_key(*id)) {
            self.to.sessions.remove(ended);
        }
        for (id, session) in sessions.iter().filter(|(id, session)| self.from.sessions.get(*id) != Some(*session)) {
            let Session { owner, used, acknowledged_below, .. } = *session;
            let done = session.done.iter().map(|(sequence, done)| (*sequence, converted(done.clone()))).collect();
            self.to.sessions.insert(*id, Session { owner, used, acknowledged_below, done });
        }
        self.from.sessions = sessions;
        Executor { applied, machine: machine.into(), sessions: self.to.sessions.clone(), settings }
    }
}

fn converted(done: Done<paxos_model::kv::Reply>) -> Done<mvcc::Reply> {
    match done {
        Done::Applied(reply) => Done::Applied(reply.into()),
        Done::Opened(session) => Done::Opened(session),
        Done::Expired => Done::Expired,
        Done::Set { allowed, settings } => Done::Set { allowed, settings },
    }
}

fn released(request: RequestOf<Mvcc>) -> Option<RequestOf<Kv>> {
    Some(match request {
        Request::Write { session, act } => {
            let act = match act {
                Act::Apply(command) => Act::Apply(command.released()?),
                act => of_replica(act)?,
            };
            Request::Write { session, act }
        }
        Request::Read(query) => Request::Read(query.released()?),
        Request::LocalRead(query) => Request::LocalRead(query.released()?),
    })
}

/// The same act for another machine, unless it has a command.
pub(super) fn of_replica<A: Value, B: Value>(act: Act<A>) -> Option<Act<B>> {
    Some(match act {
        Act::Apply(_) => return None,
        Act::OpenSession => Act::OpenSession,
        Act::ExpireSession(session) => Act::ExpireSession(session),
        Act::ExpireUnused(since) => Act::ExpireUnused(since),
        Act::RaiseLevel(settings) => Act::RaiseLevel(settings),
        Act::ChangeSettings(changes) => Act::ChangeSettings(changes),
        Act::ChangeMembers { based_on, members } => Act::ChangeMembers { based_on, members },
        Act::Register { based_on, node, registration } => Act::Register { based_on, node, registration },
    })
}
