//! [Delegates](paxos_store::delegation) lease renewals to the leader, and serves those of others.
//!
//! A member cannot detect by itself that it lags, because the messages that would show the lag are
//! queued behind its backlog. So when the reply to a renewal is late, the member also sends the
//! renewal to the leader. The leader's reply shows whether the member lags. If it does, the member
//! sends later renewals to the leader first, and proposes them itself only if the leader's reply is
//! late. Both messages overtake those that are queued for the peer.

use super::local::{Delegations, Node};
use super::peer_messages::DelegationMessage;
use crate::service::request::{Context, Error};
use paxos_consensus::replica::message::{Act, Done, Outcome, Request};
use paxos_runtime::node::{ClientAnswer, Lane};
use paxos_runtime::telemetry::log_throttle::count_dropped;
use paxos_runtime::{RequestOf, host};
use paxos_store::delegation::Ticket;
use paxos_store::{Command, Mvcc, Reply};
use stateright::actor::Id;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// The fixed part of the time after which the reply to a request counts as late.
/// `LATE_REPLY_ROUND_TRIPS` round trips between nodes are added. For comparison, a write normally
/// takes up to two round trips.
const LATE_REPLY_BASE_TIME: Duration = Duration::from_millis(250);
const LATE_REPLY_ROUND_TRIPS: u32 = 3;
/// How long a node waits for the outcome of a delegation. It is extended on slow links and disks.
const DELEGATION_TIMEOUT_MS: u32 = 3000;

/// Forgets a delegation when its future completes or is dropped.
struct OpenDelegation<'a>(&'a Delegations, Ticket);

impl Drop for OpenDelegation<'_> {
    fn drop(&mut self) {
        self.0.waiting.lock().end(self.1);
    }
}

impl Node {
    /// Handles the delegations of peers, and the outcomes of this node's. Never returns.
    pub(crate) async fn serve_delegations(self: Arc<Self>) {
        let node = self.clone();
        let _listening = self.handle.side_channels.listen(Lane::Forward, move |peer, payload| {
            DelegationMessage::decode(payload).map(|message| node.handle_delegation(peer, message)).is_some()
        });
        std::future::pending().await
    }

    fn handle_delegation(self: &Arc<Self>, peer: Id, message: DelegationMessage) {
        match message {
            DelegationMessage::Request { .. } if !self.handle.is_listed(peer) => count_dropped("unlisted"),
            DelegationMessage::Request { ticket, session, command } => {
                self.submit_for_peer(peer, ticket, Request::Write { session, act: Act::Apply(command) });
            }
            DelegationMessage::Outcome { ticket, reply, applied } => {
                if let Some(waiter) = self.delegations.waiting.lock().end(ticket) {
                    self.delegations.leader_applied.store(applied, Relaxed);
                    let _ = waiter.send(reply);
                }
            }
        }
    }

    /// Submits the renewal that `peer` has delegated, and sends the outcome back.
    fn submit_for_peer(self: &Arc<Self>, peer: Id, ticket: Ticket, request: RequestOf<Mvcc>) {
        // The node's queues bound the number of the tasks below.
        let Ok(answer) = self.handle.request(request, self.delegation_timeout_ms()) else {
            return count_dropped("inputs_full");
        };
        let node = self.clone();
        host::spawn(async move {
            let reply = match answer.await {
                Ok(ClientAnswer::Outcome(Outcome::Done(Done::Applied(reply)))) => Some(reply),
                _ => None,
            };
            let outcome = DelegationMessage::Outcome { ticket, reply, applied: node.status().borrow().applied };
            if !node.handle.send_side_message(peer, Lane::Forward, &outcome.encode()) {
                count_dropped("not_connected");
            }
        });
    }

    fn delegation_timeout_ms(&self) -> u32 {
        self.timeouts().add_request_latency_ms(DELEGATION_TIMEOUT_MS)
    }

    /// Whether this node has applied fewer slots than the leader had when it last answered a
    /// delegation.
    fn is_behind_leader(&self) -> bool {
        self.status().borrow().applied < self.delegations.leader_applied.load(Relaxed)
    }

    /// Sends `command` to `leader`. Returns `None` if nothing was sent. The future gives `None` if
    /// the outcome is unknown.
    fn delegate(
        &self,
        leader: Id,
        context: &Context<'_>,
        command: Command,
    ) -> Option<impl Future<Output = Option<Reply>> + Send + use<'_>> {
        let (waiter, reply) = oneshot::channel();
        let open = OpenDelegation(&self.delegations, self.delegations.waiting.lock().begin(waiter));
        let session = context.operation_id_and_acked_sequence();
        let request = DelegationMessage::Request { ticket: open.1, session, command };
        self.handle.send_side_message(leader, Lane::Forward, &request.encode()).then_some(async move {
            let _open = open;
            timeout(Duration::from_millis(self.delegation_timeout_ms().into()), reply).await.ok()?.ok()?
        })
    }

    fn late_reply_threshold(&self) -> Duration {
        LATE_REPLY_BASE_TIME + LATE_REPLY_ROUND_TRIPS * self.timeouts().round
    }

    /// Waits until a request that was just submitted counts as late, which suggests that this node
    /// has a backlog. Returns at once if this node is known to lag. Never returns if this node is
    /// the leader or knows no leader, since there is then no other node to ask.
    pub(crate) async fn wait_until_reply_is_late(&self) {
        if !self.is_behind_leader() {
            sleep(self.late_reply_threshold()).await;
        }
        if self.remote_leader().is_none() {
            std::future::pending().await
        }
    }

    /// Renews a lease, bypassing admission control, and returns the first reply.
    ///
    /// Normally the renewal is proposed at this node, and is also sent directly to the leader if
    /// the reply is late. If this node is known to lag, the renewal goes to the leader first, and
    /// is proposed here only if the leader's reply is late.
    pub(super) async fn renew_lease(&self, context: &Context<'_>, command: Command) -> Result<Reply, Error> {
        let late = self.late_reply_threshold().min(context.deadline.saturating_duration_since(Instant::now()) / 2);
        let is_behind = self.is_behind_leader();
        let mut has_delegated = false;
        let proposed = async {
            if is_behind {
                sleep(late).await;
            }
            self.propose(context, command.clone()).await
        };
        let delegated = async {
            if !is_behind {
                sleep(late).await;
            }
            self.forward_until_leader_replies(context, &command, &mut has_delegated).await
        };
        let reply = tokio::select! {
            reply = proposed => reply,
            reply = delegated => Ok(reply),
        };
        reply.map_err(|error| if has_delegated { error.into_unknown_outcome() } else { error })
    }

    /// Sends `command` to the current leader, and again to each new one, until a leader replies.
    /// Sets `has_sent` once the command was sent.
    async fn forward_until_leader_replies(
        &self,
        context: &Context<'_>,
        command: &Command,
        has_sent: &mut bool,
    ) -> Reply {
        loop {
            if let Some(leader) = self.remote_leader().filter(|_| self.check_may_serve_clients().is_ok())
                && let Some(reply) = self.delegate(leader, context, command.clone())
            {
                *has_sent = true;
                // Poll for a change of leader instead of watching the status. The status changes at
                // every step of the node loop, which would wake every waiting renewal.
                let replaced = async {
                    while self.remote_leader() == Some(leader) {
                        sleep(LATE_REPLY_BASE_TIME).await;
                    }
                    None
                };
                if let Some(reply) = tokio::select! { reply = reply => reply, none = replaced => none } {
                    return reply;
                }
            }
            sleep(LATE_REPLY_BASE_TIME).await;
        }
    }

    /// Returns the leader's ID, or `None` if no leader is known or this node is the leader.
    fn remote_leader(&self) -> Option<Id> {
        self.status().borrow().leader.filter(|leader| usize::from(*leader) as u64 != self.about.node)
    }
}
