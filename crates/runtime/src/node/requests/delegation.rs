//! Carries delegated renewals to the leader, and their outcomes back. The rules are those of
//! [`paxos_model::mvcc::delegation`].
//!
//! Both frames overtake the messages that are queued for the peer, which may be the very backlog
//! that they are to avoid. To the leader's replica, a delegation is a client's request.

use super::pending_requests::ClientAnswer;
use crate::machine::sizes::ELEMENT_BYTES;
use crate::machine::{Hosted, append_encoded};
use crate::node::{NodeHandle, Peers};
use crate::telemetry::log_throttle::count_dropped;
use crate::util::mutex::Mutex;
use paxos_model::encoding::{self, Bounds};
use paxos_model::mvcc::delegation::{Delegations, Ticket};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::message::{Act, Done, OperationId, Outcome, Request};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::oneshot;

/// The first byte of a frame. That of a message is the number of its variant.
const TAG: u8 = 0x7e;
/// The size limit of a frame. The largest batch of renewals takes less than half of it.
const FRAME_BYTES_MAX: usize = 64 << 10;
/// How long an outcome may take on fast links and disks.
const TIMEOUT_MS: u32 = 3000;

/// An operation's ID in its client's session, and the number below which that is acknowledged.
type InSession = Option<(OperationId, u64)>;

/// The layout is append-only.
#[derive(Serialize, Deserialize)]
enum Frame<C, R> {
    Request {
        ticket: Ticket,
        session: InSession,
        command: C,
    },
    /// `reply` is `None` unless the leader has applied the command. `applied` is about how far it
    /// had applied the log then.
    Outcome {
        ticket: Ticket,
        reply: Option<R>,
        applied: Slot,
    },
}

type Waiting<R> = Delegations<oneshot::Sender<Option<R>>>;

pub(crate) struct Delegator<M: Hosted> {
    /// It is weak because a handle may outlive its node, whose connections must close.
    peers: Weak<dyn Peers<M>>,
    waiting: Mutex<Waiting<M::Reply>>,
    /// From the latest outcome.
    leader_applied: AtomicU64,
}

/// Ends a delegation whose waiter has given up.
struct EndOnDrop<'a, M: Hosted>(&'a Delegator<M>, Ticket);

impl<M: Hosted> Drop for EndOnDrop<'_, M> {
    fn drop(&mut self) {
        self.0.waiting.lock().end(self.1);
    }
}

impl<M: Hosted> Delegator<M> {
    pub(crate) fn new(peers: Weak<dyn Peers<M>>) -> Self {
        Delegator { peers, waiting: Mutex::new(Delegations::new(rand::random())), leader_applied: 0.into() }
    }

    fn send(&self, dst: Id, frame: &Frame<M::Command, M::Reply>) -> bool {
        let body = append_encoded(frame, vec![TAG]);
        let peers = self.peers.upgrade();
        body.len() <= FRAME_BYTES_MAX && peers.is_some_and(|peers| peers.send_delegation(dst, body))
    }
}

impl<M: Hosted> NodeHandle<M> {
    /// Whether this node has yet to apply what its leader had when it sent the latest outcome.
    #[doc(hidden)]
    pub fn is_behind_leader(&self) -> bool {
        self.status.borrow().applied < self.delegator.leader_applied.load(Relaxed)
    }

    /// Sends `command` to `leader`. Returns `None` if nothing was sent, as to an older release.
    /// The future gives `None` if the outcome is unknown.
    #[doc(hidden)]
    pub fn delegate(
        &self,
        leader: Id,
        session: InSession,
        command: M::Command,
    ) -> Option<impl Future<Output = Option<M::Reply>> + Send> {
        let (waiter, reply) = oneshot::channel();
        let delegator = &*self.delegator;
        let ticket = delegator.waiting.lock().begin(waiter);
        let end = EndOnDrop(delegator, ticket);
        delegator.send(leader, &Frame::Request { ticket, session, command }).then_some(async move {
            let _end = end;
            let time = Duration::from_millis(self.timeouts().extend_ms(TIMEOUT_MS).into());
            tokio::time::timeout(time, reply).await.ok()?.ok()?
        })
    }

    /// Takes the `body` of a frame from `src` if it is a valid request or outcome, and returns
    /// whether it is.
    pub(crate) fn take_delegation(&self, src: Id, body: &[u8]) -> bool {
        let Some(bytes) = body.strip_prefix(&[TAG]).filter(|_| body.len() <= FRAME_BYTES_MAX) else { return false };
        let bytes = &mut postcard::Deserializer::from_bytes(bytes);
        let bounds = Bounds { elements: FRAME_BYTES_MAX, element_bytes: ELEMENT_BYTES, nesting: M::NESTING_MAX };
        match encoding::deserialize(bytes, bounds) {
            Ok(Frame::Request { ticket, session, command }) if M::is_delegable(&command) && M::is_allowed(&command) => {
                self.perform_for(src, ticket, Request::Write { session, act: Act::Apply(command) });
            }
            Ok(Frame::Outcome { ticket, reply, applied }) => {
                if let Some(waiter) = self.delegator.waiting.lock().end(ticket) {
                    self.delegator.leader_applied.store(applied, Relaxed);
                    let _ = waiter.send(reply);
                }
            }
            Ok(Frame::Request { .. }) | Err(_) => return false,
        }
        true
    }

    fn perform_for(&self, origin: Id, ticket: Ticket, request: crate::RequestOf<M>) {
        // The loop's queues bound the number of tasks.
        let Ok(answer) = self.request(request, self.timeouts().extend_ms(TIMEOUT_MS)) else {
            return count_dropped("inputs_full");
        };
        let delegator = self.delegator.clone();
        let status = self.status();
        tokio::spawn(async move {
            let reply = match answer.await {
                Ok(ClientAnswer::Outcome(Outcome::Done(Done::Applied(reply)))) => Some(reply),
                _ => None,
            };
            let applied = status.borrow().applied;
            if !delegator.send(origin, &Frame::Outcome { ticket, reply, applied }) {
                count_dropped("not_connected");
            }
        });
    }
}
