//! Decides when a lease renewal is [delegated](paxos_store::delegation) to the leader.
//!
//! A member cannot detect by itself that it lags, because the messages that would show the lag are
//! queued behind its backlog. So when the reply to a renewal is late, the member also sends the
//! renewal to the leader. The leader's reply shows whether the member lags. If it does, the member
//! sends later renewals to the leader first, and proposes them itself only if the leader's reply is
//! late.

use super::local::Node;
use crate::service::request::{Context, Error};
use paxos_store::{Command, Reply};
use stateright::actor::Id;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The fixed part of the time after which the reply to a request counts as late.
/// `LATE_REPLY_ROUND_TRIPS` round trips between nodes are added. For comparison, a write normally
/// takes up to two round trips.
const LATE_REPLY_BASE_TIME: Duration = Duration::from_millis(250);
const LATE_REPLY_ROUND_TRIPS: u32 = 3;

impl Node {
    fn late_reply_threshold(&self) -> Duration {
        LATE_REPLY_BASE_TIME + LATE_REPLY_ROUND_TRIPS * self.timeouts().round
    }

    /// Waits until a request that was just submitted counts as late, which suggests that this node
    /// has a backlog. Returns at once if this node is known to lag. Never returns if this node is
    /// the leader or knows no leader, since there is then no other node to ask.
    pub(crate) async fn wait_until_reply_is_late(&self) {
        if !self.handle.is_behind_leader() {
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
        let is_behind = self.handle.is_behind_leader();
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
                && let Some(reply) = self.handle.forward_lease_renewal(
                    leader,
                    context.operation_id_and_acked_sequence(),
                    command.clone(),
                )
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
