//! Sends lease renewals directly to the leader, which submits them on this node's behalf, and
//! returns their outcomes. This is called *delegation*. The rules are in
//! [`paxos_store::delegation`].
//!
//! The request and the outcome both overtake the messages queued for the peer, because that queue
//! may be the very backlog that delegation avoids. The leader's replica sees a delegation as a
//! client request.

use super::pending_requests::ClientAnswer;
use crate::host;
use crate::machine::RuntimeMachine;
use crate::node::side_frame::{DELEGATION_MESSAGE_BYTES_MAX, DelegationMessage, SideFrame};
use crate::node::{NodeHandle, Peers};
use crate::telemetry::log_throttle::count_dropped;
use parking_lot::Mutex;
use paxos_consensus::replica::message::{Act, Done, OperationId, Outcome, Request};
use paxos_store::delegation::{ForwardedLeaseRenewals, Ticket};
use stateright::actor::Id;
use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a node waits for the outcome of a lease renewal that it has delegated to the leader.
/// The timeout is extended if links or disks are slow.
const DELEGATION_TIMEOUT_MS: u32 = 3000;

/// An operation's ID in its client's session, and the sequence number below which the client has
/// acknowledged all replies.
type OperationIdAndAckedSequence = Option<(OperationId, u64)>;

type PendingForwardedRenewals<R> = ForwardedLeaseRenewals<oneshot::Sender<Option<R>>>;

/// Sends the lease renewals that this node delegates to the leader, and tracks those that await an
/// outcome.
pub(crate) struct LeaseRenewalForwarder<M: RuntimeMachine> {
    /// The connections to the peers. The reference is weak, because a [`NodeHandle`] may outlive
    /// its node, and must not keep the connections open.
    peers: Weak<dyn Peers<M>>,
    waiting: Mutex<PendingForwardedRenewals<M::Reply>>,
    /// The number of slots that the leader had applied when it last answered a delegated lease
    /// renewal.
    leader_applied: AtomicU64,
}

/// Removes a pending delegation when its future completes or is dropped.
struct ForwardedRenewalGuard<'a, M: RuntimeMachine>(&'a LeaseRenewalForwarder<M>, Ticket);

impl<M: RuntimeMachine> Drop for ForwardedRenewalGuard<'_, M> {
    fn drop(&mut self) {
        self.0.waiting.lock().end(self.1);
    }
}

impl<M: RuntimeMachine> LeaseRenewalForwarder<M> {
    pub(crate) fn new(peers: Weak<dyn Peers<M>>) -> Self {
        LeaseRenewalForwarder {
            peers,
            waiting: Mutex::new(ForwardedLeaseRenewals::new(rand::random())),
            leader_applied: 0.into(),
        }
    }

    fn send(&self, dst: Id, delegation: DelegationMessage<M::Command, M::Reply>) -> bool {
        let body = SideFrame::<M>::Delegation(delegation).encode();
        let peers = self.peers.upgrade();
        body.len() <= DELEGATION_MESSAGE_BYTES_MAX && peers.is_some_and(|peers| peers.send_delegation(dst, body))
    }
}

impl<M: RuntimeMachine> NodeHandle<M> {
    /// Whether this node has applied fewer slots than the leader had when it last answered a
    /// delegated lease renewal.
    pub fn is_behind_leader(&self) -> bool {
        self.status.borrow().applied < self.delegator.leader_applied.load(Relaxed)
    }

    /// Sends `command` to `leader`. Returns `None` if nothing was sent. The future gives `None` if
    /// the outcome is unknown.
    pub fn forward_lease_renewal(
        &self,
        leader: Id,
        session: OperationIdAndAckedSequence,
        command: M::Command,
    ) -> Option<impl Future<Output = Option<M::Reply>> + Send> {
        let (waiter, reply) = oneshot::channel();
        let delegator = &*self.delegator;
        let ticket = delegator.waiting.lock().begin(waiter);
        let end = ForwardedRenewalGuard(delegator, ticket);
        delegator.send(leader, DelegationMessage::Request { ticket, session, command }).then_some(async move {
            let _end = end;
            let time = Duration::from_millis(self.timeouts().add_request_latency_ms(DELEGATION_TIMEOUT_MS).into());
            tokio::time::timeout(time, reply).await.ok()?.ok()?
        })
    }

    /// Handles a message from node `src` about a delegated lease renewal: either a request to
    /// submit the renewal here, or the outcome of a renewal that this node has delegated.
    pub(crate) fn handle_delegation_message(&self, src: Id, delegation: DelegationMessage<M::Command, M::Reply>) {
        match delegation {
            DelegationMessage::Request { .. } if !self.is_listed(src) => count_dropped("unlisted"),
            DelegationMessage::Request { ticket, session, command } => {
                self.submit_delegated_request(src, ticket, Request::Write { session, act: Act::Apply(command) });
            }
            DelegationMessage::Outcome { ticket, reply, applied } => {
                if let Some(waiter) = self.delegator.waiting.lock().end(ticket) {
                    self.delegator.leader_applied.store(applied, Relaxed);
                    let _ = waiter.send(reply);
                }
            }
        }
    }

    /// Submits `request`, a lease renewal that node `origin` has delegated to this node, and sends
    /// the outcome back. `ticket` lets that node match the outcome to its request.
    fn submit_delegated_request(&self, origin: Id, ticket: Ticket, request: crate::RequestOf<M>) {
        // Each accepted request spawns a task below. The number of these tasks is bounded, because
        // the node's event loop refuses requests when its queues are full.
        let Ok(answer) = self.request(request, self.timeouts().add_request_latency_ms(DELEGATION_TIMEOUT_MS)) else {
            return count_dropped("inputs_full");
        };
        let delegator = self.delegator.clone();
        let status = self.status();
        host::spawn(async move {
            let reply = match answer.await {
                Ok(ClientAnswer::Outcome(Outcome::Done(Done::Applied(reply)))) => Some(reply),
                _ => None,
            };
            let applied = status.borrow().applied;
            if !delegator.send(origin, DelegationMessage::Outcome { ticket, reply, applied }) {
                count_dropped("not_connected");
            }
        });
    }
}
