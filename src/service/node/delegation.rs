//! Decides when a lease renewal is [delegated](paxos_model::mvcc::delegation) to the leader.
//!
//! A member cannot detect that it lags, because the messages that would show it are queued behind
//! its backlog. It therefore delegates a renewal whose reply is late. If the leader's reply shows
//! that the member lags, it delegates later renewals immediately, and proposes them itself only if
//! the leader's reply is late.

use super::local::Node;
use crate::service::request::{Context, Error};
use paxos_model::mvcc::{Command, Reply};
use stateright::actor::Id;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A reply is late after `LATE_TIME` plus `LATE_ROUNDS` round trips. A write takes up to two round
/// trips.
const LATE_TIME: Duration = Duration::from_millis(250);
const LATE_ROUNDS: u32 = 3;

impl Node {
    fn late_time(&self) -> Duration {
        LATE_TIME + LATE_ROUNDS * self.timeouts().round
    }

    /// Resolves when an unanswered request is probably delayed by this node's backlog. Never
    /// resolves unless another node is the leader.
    pub(crate) async fn until_late(&self) {
        if !self.link.handle.is_behind_leader() {
            sleep(self.late_time()).await;
        }
        if self.other_leader().is_none() {
            std::future::pending().await
        }
    }

    /// Renews a lease, both locally and through the leader if one of them is late. Does not queue
    /// behind other writes.
    pub(super) async fn renew(&self, context: &Context<'_>, command: Command) -> Result<Reply, Error> {
        let late = self.late_time().min(context.deadline.saturating_duration_since(Instant::now()) / 2);
        let is_behind = self.link.handle.is_behind_leader();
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
            self.delegate(context, &command, &mut has_delegated).await
        };
        let reply = tokio::select! {
            reply = proposed => reply,
            reply = delegated => Ok(reply),
        };
        reply.map_err(|error| if has_delegated { error.or_unknown() } else { error })
    }

    /// Sends `command` to the current leader, and again to each new one, until a leader replies.
    /// Sets `has_sent` once the command was sent.
    async fn delegate(&self, context: &Context<'_>, command: &Command, has_sent: &mut bool) -> Reply {
        loop {
            if let Some(leader) = self.other_leader().filter(|_| self.check_serving().is_ok())
                && let Some(reply) = self.link.machine.delegate(leader, context.operation(), command.clone())
            {
                *has_sent = true;
                // Poll, because the status changes at every step and would wake each waiting
                // renewal.
                let replaced = async {
                    while self.other_leader() == Some(leader) {
                        sleep(LATE_TIME).await;
                    }
                    None
                };
                if let Some(reply) = tokio::select! { reply = reply => reply, none = replaced => none } {
                    return reply;
                }
            }
            sleep(LATE_TIME).await;
        }
    }

    /// Returns the leader, unless it is unknown or is this node.
    fn other_leader(&self) -> Option<Id> {
        self.status().borrow().leader.filter(|leader| usize::from(*leader) as u64 != self.about.node)
    }
}
