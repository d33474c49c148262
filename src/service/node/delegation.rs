//! Decides when a renewal is [delegated](paxos_model::mvcc::delegation) to the leader.
//!
//! A member cannot tell that it is behind, since the news waits in the same queue as its backlog.
//! So it delegates a renewal whose answer is late. If the outcome shows that it is behind, it
//! delegates the next ones at once, and proposes them itself only if that answer is late.

use super::local::Node;
use crate::service::request::{Context, Error};
use paxos_model::mvcc::{Command, Reply};
use stateright::actor::Id;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// An answer is late after this time and so many rounds. A write takes up to two.
const LATE_TIME: Duration = Duration::from_millis(250);
const LATE_ROUNDS: u32 = 3;

impl Node {
    fn late_time(&self) -> Duration {
        LATE_TIME + LATE_ROUNDS * self.timeouts().round
    }

    /// Resolves when a request that is still unanswered may be waiting for this node's backlog.
    pub(crate) async fn until_late(&self) {
        if !self.link.handle.is_behind_leader() {
            sleep(self.late_time()).await;
        }
        if self.other_leader().is_none() {
            std::future::pending().await
        }
    }

    /// Performs a renewal. It waits for no other write.
    pub(super) async fn renew(&self, context: &Context<'_>, command: Command) -> Result<Reply, Error> {
        let late = self.late_time().min(context.deadline.saturating_duration_since(Instant::now()) / 2);
        let is_behind = self.link.handle.is_behind_leader();
        let mut has_delegated = false;
        let own = async {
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
            reply = own => reply,
            reply = delegated => Ok(reply),
        };
        reply.map_err(|error| if has_delegated { error.or_unknown() } else { error })
    }

    /// Asks each leader in turn, until one returns an outcome.
    async fn delegate(&self, context: &Context<'_>, command: &Command, has_sent: &mut bool) -> Reply {
        loop {
            if let Some(leader) = self.other_leader().filter(|_| self.check_serving().is_ok())
                && let Some(reply) = self.link.machine.delegate(leader, context.operation(), command.clone())
            {
                *has_sent = true;
                // The status changes with every step, which would wake each renewal.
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

    fn other_leader(&self) -> Option<Id> {
        self.status().borrow().leader.filter(|leader| usize::from(*leader) as u64 != self.about.node)
    }
}
