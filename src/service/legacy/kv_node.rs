//! Lets the service run on a node whose state machine is [`Kv`], as the released constructors start
//! it.
//!
//! `Kv` behaves like an [`Mvcc`] that stays below level 2. Only this module converts its requests,
//! answers and states.

use crate::service::node::{Link, MachineHandle, QueuedAnswer, State, for_other_machine, states_of};
use futures_util::future::{BoxFuture, Either};
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use paxos_model::kv::Kv;
use paxos_model::mvcc::{self, Mvcc};
use paxos_model::replica::executor::{Executor, Session};
use paxos_model::replica::message::{Act, Done, Outcome, Request};
use paxos_runtime::RequestOf;
use paxos_runtime::cluster::leases::Timers;
use paxos_runtime::node::{ClientAnswer, NodeHandle, Overloaded, Waiter};
use paxos_runtime::options::Options;
use std::sync::{Arc, Mutex, PoisonError};

struct KvNode {
    handle: NodeHandle<Kv>,
    converted: Arc<Mutex<SessionCache>>,
}

/// The sessions of the last state, before and after conversion. Only sessions that have changed
/// since are converted again.
#[derive(Default)]
struct SessionCache {
    from: Executor<Kv>,
    to: Executor<Mvcc>,
}

impl From<NodeHandle<Kv>> for Link {
    fn from(handle: NodeHandle<Kv>) -> Link {
        Link::new(handle.clone(), KvNode { handle, converted: Arc::default() })
    }
}

impl MachineHandle for KvNode {
    /// Converts and queues a request. Refuses requests that need level 2.
    fn queue(
        &self,
        waiter: (Waiter, bool),
        request: RequestOf<Mvcc>,
        timeout_ms: u32,
    ) -> Result<QueuedAnswer, Overloaded> {
        let answer = self.handle.queue_for(waiter, request_for_kv(request).ok_or(Overloaded)?, timeout_ms)?;
        Ok(Either::Right(answer.map(|answer| answer.map(converted_answer)).boxed()))
    }

    fn states(&self) -> BoxStream<'static, State> {
        let converted = self.converted.clone();
        let convert = move |state| {
            Arc::new(converted.lock().unwrap_or_else(PoisonError::into_inner).convert(Arc::unwrap_or_clone(state)))
        };
        states_of(&self.handle).map(convert).boxed()
    }

    /// `Kv` has neither leases nor a history.
    fn maintenance(&self, _: Timers, _: &Options, _: u64) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }
}

fn converted_answer(answer: ClientAnswer<Kv>) -> ClientAnswer<Mvcc> {
    match answer {
        ClientAnswer::Outcome(outcome) => ClientAnswer::Outcome(match outcome {
            Outcome::Done(done) => Outcome::Done(converted(done)),
            Outcome::Answer { applied, answer } => Outcome::Answer { applied, answer: answer.into() },
            Outcome::Refused(refusal) => Outcome::Refused(refusal),
            Outcome::Unknown(uncertainty) => Outcome::Unknown(uncertainty),
        }),
        ClientAnswer::Full => ClientAnswer::Full,
        ClientAnswer::Interrupted => ClientAnswer::Interrupted,
    }
}

impl SessionCache {
    fn convert(&mut self, Executor { applied, machine, sessions, settings }: Executor<Kv>) -> Executor<Mvcc> {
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

/// Converts a request for `Kv`. Returns `None` if it needs level 2.
fn request_for_kv(request: RequestOf<Mvcc>) -> Option<RequestOf<Kv>> {
    Some(match request {
        Request::Write { session, act } => {
            let act = match act {
                Act::Apply(command) => Act::Apply(command.released()?),
                act => for_other_machine(act)?,
            };
            Request::Write { session, act }
        }
        Request::Read(query) => Request::Read(query.released()?),
        Request::LocalRead(query) => Request::LocalRead(query.released()?),
    })
}
