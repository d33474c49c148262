//! An adapter that lets the service, which is written for the [`Mvcc`] state machine, run on a node
//! with the older [`Kv`] state machine. The constructors in the released public API start such
//! nodes.
//!
//! `Kv` behaves like an `Mvcc` whose feature level (protocol version) stays below 2. All
//! conversions of requests, answers and states between the two are in this module.

use crate::service::node::{
    AppliedState, MachineHandle, NodeLoopLink, QueuedAnswerFuture, applied_state_stream, cast_operation_command_type,
};
use futures_util::future::{BoxFuture, Either};
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use paxos_model::kv::Kv;
use paxos_model::mvcc::{self, Mvcc};
use paxos_model::replica::executor::{Executor, Session};
use paxos_model::replica::message::{Act, Done, Outcome, Request};
use paxos_runtime::RequestOf;
use paxos_runtime::cluster::leases::Timers;
use paxos_runtime::node::{ClientAnswer, NodeHandle, Overloaded, WaitMode};
use paxos_runtime::options::Options;
use std::sync::{Arc, Mutex, PoisonError};

struct KvNode {
    handle: NodeHandle<Kv>,
    converted: Arc<Mutex<SessionCache>>,
}

/// Caches the client sessions of the most recently converted state, both as `Kv` has them and
/// converted for `Mvcc`. The next conversion then handles only the sessions that have changed.
#[derive(Default)]
struct SessionCache {
    original: Executor<Kv>,
    converted: Executor<Mvcc>,
}

impl From<NodeHandle<Kv>> for NodeLoopLink {
    fn from(handle: NodeHandle<Kv>) -> NodeLoopLink {
        NodeLoopLink::new(handle.clone(), KvNode { handle, converted: Arc::default() })
    }
}

impl MachineHandle for KvNode {
    /// Converts `request` for the `Kv` state machine, and queues it. Refuses requests that need
    /// feature level 2.
    fn queue(
        &self,
        waiter: WaitMode,
        is_alone: bool,
        request: RequestOf<Mvcc>,
        timeout_ms: u32,
    ) -> Result<QueuedAnswerFuture, Overloaded> {
        let answer = self.handle.queue_with_wait_mode(
            waiter,
            is_alone,
            request_to_kv(request).ok_or(Overloaded)?,
            timeout_ms,
        )?;
        Ok(Either::Right(answer.map(|answer| answer.map(answer_to_mvcc)).boxed()))
    }

    fn states(&self) -> BoxStream<'static, AppliedState> {
        let converted = self.converted.clone();
        let convert_executor_to_mvcc = move |state| {
            Arc::new(
                converted
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .convert_executor_to_mvcc(Arc::unwrap_or_clone(state)),
            )
        };
        applied_state_stream(&self.handle).map(convert_executor_to_mvcc).boxed()
    }

    /// Does nothing, because `Kv` has no leases to expire and no history to compact.
    fn maintenance(&self, _: Timers, _: &Options, _: u64) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }
}

fn answer_to_mvcc(answer: ClientAnswer<Kv>) -> ClientAnswer<Mvcc> {
    match answer {
        ClientAnswer::Outcome(outcome) => ClientAnswer::Outcome(match outcome {
            Outcome::Done(done) => Outcome::Done(operation_result_to_mvcc(done)),
            Outcome::Answer { applied, answer } => Outcome::Answer { applied, answer: answer.into() },
            Outcome::Refused(refusal) => Outcome::Refused(refusal),
            Outcome::Unknown(uncertainty) => Outcome::Unknown(uncertainty),
        }),
        ClientAnswer::Full => ClientAnswer::Full,
        ClientAnswer::Interrupted => ClientAnswer::Interrupted,
    }
}

impl SessionCache {
    fn convert_executor_to_mvcc(
        &mut self,
        Executor { applied, machine, sessions, settings }: Executor<Kv>,
    ) -> Executor<Mvcc> {
        for ended in self.original.sessions.keys().filter(|id| !sessions.contains_key(*id)) {
            self.converted.sessions.remove(ended);
        }
        for (id, session) in sessions.iter().filter(|(id, session)| self.original.sessions.get(*id) != Some(*session)) {
            let Session { owner, used, acknowledged_below, .. } = *session;
            let done = session
                .done
                .iter()
                .map(|(sequence, done)| (*sequence, operation_result_to_mvcc(done.clone())))
                .collect();
            self.converted.sessions.insert(*id, Session { owner, used, acknowledged_below, done });
        }
        self.original.sessions = sessions;
        Executor { applied, machine: machine.into(), sessions: self.converted.sessions.clone(), settings }
    }
}

fn operation_result_to_mvcc(done: Done<paxos_model::kv::Reply>) -> Done<mvcc::Reply> {
    match done {
        Done::Applied(reply) => Done::Applied(reply.into()),
        Done::Opened(session) => Done::Opened(session),
        Done::Expired => Done::Expired,
        Done::Set { allowed, settings } => Done::Set { allowed, settings },
    }
}

/// Converts a request for `Mvcc` to the equivalent request for `Kv`. Returns `None` if the request
/// needs feature level 2.
fn request_to_kv(request: RequestOf<Mvcc>) -> Option<RequestOf<Kv>> {
    Some(match request {
        Request::Write { session, act } => {
            let act = match act {
                Act::Apply(command) => Act::Apply(command.released()?),
                act => cast_operation_command_type(act)?,
            };
            Request::Write { session, act }
        }
        Request::Read(query) => Request::Read(query.released()?),
        Request::LocalRead(query) => Request::LocalRead(query.released()?),
    })
}
