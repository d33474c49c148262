//! Tracks whether this node knows a leader, for clients that want to fail instead of waiting when
//! there is none.

use paxos_runtime::node::Status;
use paxos_runtime::node::health_samples::HealthSamples;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How often the leader tracker rereads the node's status without being notified. The tracker
/// notices within this time that the node's event loop has ended.
const LEADER_STATUS_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Tracks the leader and its term, as this node sees them.
pub(crate) struct LeaderTracker {
    status: watch::Receiver<Status>,
    health_samples: Arc<HealthSamples>,
    /// Whether this node knows a leader.
    has_leader: watch::Sender<bool>,
    /// The highest ballot round of any leader that this node has known, or 0 if it has known none.
    term: AtomicU64,
}

impl LeaderTracker {
    pub(crate) fn new(status: watch::Receiver<Status>, health_samples: Arc<HealthSamples>) -> LeaderTracker {
        LeaderTracker { status, health_samples, has_leader: watch::Sender::default(), term: AtomicU64::default() }
    }

    pub(crate) fn knows_leader(&self) -> bool {
        self.status.borrow().leader.is_some()
    }

    /// Returns whether this node has known a leader at any time since it started.
    pub(crate) fn has_ever_known_leader(&self) -> bool {
        self.term.load(Relaxed) > 0
    }

    /// Resolves once this node knows a leader.
    pub(crate) async fn wait_until_leader_known(&self) {
        let _ = self.has_leader.subscribe().wait_for(|has_leader| *has_leader).await;
    }

    /// Resolves once this node has known no leader for longer than a failover takes.
    pub(crate) async fn wait_until_leader_lost(&self) {
        let mut has_leader = self.has_leader.subscribe();
        while has_leader.wait_for(|has_leader| !has_leader).await.is_ok() {
            let since = Instant::now();
            // Recompute the deadline each time, because the node's adaptive timeouts may grow
            // during the election.
            let end = || since + self.health_samples.timeouts().quorum_loss_timeout();
            while timeout_at(end(), has_leader.wait_for(|has_leader| *has_leader)).await.is_err() {
                if Instant::now() >= end() {
                    return;
                }
            }
        }
    }

    /// Keeps `has_leader` up to date. Client streams wait on that flag rather than on `status`,
    /// which changes with every event that the node handles. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        while self.status.has_changed().is_ok() {
            let leader_round = Some(self.status.borrow()).filter(|it| it.leader.is_some()).map(|it| it.ballot.round);
            self.term.fetch_max(leader_round.map_or(0, |round| round.max(1)), Relaxed);
            let has_leader = leader_round.is_some();
            self.has_leader.send_if_modified(|known| std::mem::replace(known, has_leader) != has_leader);
            let _ =
                tokio::time::timeout(LEADER_STATUS_POLL_INTERVAL, self.health_samples.leader_changed.notified()).await;
        }
        self.has_leader.send_replace(false);
        std::future::pending().await
    }

    /// Returns the term that etcd's API reports: the ballot round of the last leader that this node
    /// has followed. A candidate's round is ignored, because a client that saw this higher term
    /// would consider all other nodes outdated.
    pub(crate) fn term(&self) -> u64 {
        let status = self.status.borrow();
        let leader_round = if status.leader.is_some() { status.ballot.round } else { 0 };
        self.term.fetch_max(leader_round, Relaxed).max(leader_round).max(1)
    }
}
