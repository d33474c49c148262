//! Decides when this node may serve a backup of its local state. A local backup needs no quorum, so
//! it may lack recent writes. This module collects the inputs of the decision, and
//! [`paxos_store::local_backup`] has the rules.

use crate::service::node::Node;
use crate::service::request::{Error, UnavailableReason};
use paxos_runtime::node::Consistency;
use paxos_store::local_backup::{LocalBackupConditions, LocalBackupDecision};
use stateright::actor::Id;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How often a waiting request checks again whether a local backup is allowed. Polling is needed
/// because most of the conditions change without a notification.
const BACKUP_CONDITIONS_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Delays or refuses requests for a backup of this node's local state.
pub(crate) struct LocalBackups {
    node: Arc<Node>,
    started: Instant,
}

impl LocalBackups {
    pub(super) fn new(node: Arc<Node>) -> LocalBackups {
        LocalBackups { node, started: Instant::now() }
    }

    /// Waits until this node may serve a local backup. Fails if `deadline` passes first. A short
    /// deadline does not relax the conditions for serving the backup.
    pub(super) async fn wait_until_backup_allowed(&self, deadline: Instant) -> Result<(), Error> {
        self.wait_until_allowed_using_clock(&|| self.started.elapsed(), deadline).await
    }

    /// Like [`LocalBackups::wait_until_backup_allowed`], but calls `uptime` for the time since the
    /// node started, so that tests can control the clock.
    pub(crate) async fn wait_until_allowed_using_clock(
        &self,
        uptime: &(dyn Fn() -> Duration + Sync),
        deadline: Instant,
    ) -> Result<(), Error> {
        // A read barrier may need a network round trip. Create its future outside the loop below,
        // so that each poll of the other conditions does not restart the barrier.
        let mut caught_up = Box::pin(async {
            while self.node.run_read_barrier(deadline, Consistency::Local).await.is_err() {
                sleep_until(Instant::now() + BACKUP_CONDITIONS_POLL_INTERVAL).await;
            }
        });
        let mut has_caught_up = false;
        loop {
            let serving = self.node.check_may_serve_clients();
            match self.current_backup_conditions(serving.is_err(), has_caught_up, uptime()).decide() {
                LocalBackupDecision::Serve => return Ok(()),
                LocalBackupDecision::Refuse => return serving,
                LocalBackupDecision::Wait if Instant::now() >= deadline => {
                    return Err(UnavailableReason::NotReady
                        .into_error("this node has not caught up since its start: try again"));
                }
                LocalBackupDecision::Wait => tokio::select! {
                    () = &mut caught_up, if !has_caught_up => has_caught_up = true,
                    () = sleep_until(deadline.min(Instant::now() + BACKUP_CONDITIONS_POLL_INTERVAL)) => {}
                },
            }
        }
    }

    fn current_backup_conditions(
        &self,
        is_excluded: bool,
        has_caught_up: bool,
        uptime: Duration,
    ) -> LocalBackupConditions {
        let node = &self.node;
        let leader_known_until = match node.status().borrow().leader {
            Some(_) => uptime,
            None => node
                .health_samples()
                .leader_known_at
                .load()
                .map_or(Duration::ZERO, |at| Instant::from(at) - self.started),
        };
        let connected = node.deployment.versions.levels().into_keys().chain([node.about.node]);
        let connected = connected.map(|number| Id::from(number as usize)).collect();
        let settings = node.cluster_settings().borrow().settings.clone();
        let reaches_quorum = self.node.settings_or_initial(settings).latest().is_majority(&connected);
        LocalBackupConditions {
            is_excluded,
            has_caught_up,
            leaderless: uptime.saturating_sub(leader_known_until),
            reaches_quorum,
        }
    }
}
