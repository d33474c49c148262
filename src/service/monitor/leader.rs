//! Tracks whether this node knows a leader, for clients that must not wait without one.

use paxos_runtime::node::Status;
use paxos_runtime::node::vitals::Vitals;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How soon the end of the node loop is noticed.
const READ_PAUSE: Duration = Duration::from_secs(1);

/// What this node knows of leaders.
pub(crate) struct LeaderTracker {
    status: watch::Receiver<Status>,
    vitals: Arc<Vitals>,
    /// Whether this node knows a leader.
    is_led: watch::Sender<bool>,
    /// See [`LeaderTracker::term`].
    term: AtomicU64,
}

impl LeaderTracker {
    pub(crate) fn new(status: watch::Receiver<Status>, vitals: Arc<Vitals>) -> LeaderTracker {
        LeaderTracker { status, vitals, is_led: watch::Sender::default(), term: AtomicU64::default() }
    }

    pub(crate) fn knows_leader(&self) -> bool {
        self.status.borrow().leader.is_some()
    }

    /// Whether this node has known a leader since its start.
    pub(crate) fn has_known_leader(&self) -> bool {
        self.term.load(Relaxed) > 0
    }

    /// Resolves once this node knows a leader.
    pub(crate) async fn led(&self) {
        let _ = self.is_led.subscribe().wait_for(|is_led| *is_led).await;
    }

    /// Resolves once this node has known no leader for longer than a failover takes.
    pub(crate) async fn leaderless(&self) {
        let mut is_led = self.is_led.subscribe();
        while is_led.wait_for(|is_led| !is_led).await.is_ok() {
            let since = Instant::now();
            // The timeouts may grow during the election.
            let end = || since + self.vitals.timeouts().leaderless();
            while timeout_at(end(), is_led.wait_for(|is_led| *is_led)).await.is_err() {
                if Instant::now() >= end() {
                    return;
                }
            }
        }
    }

    /// Keeps `is_led` up to date, so that no stream wakes at each step of the node. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        while self.status.has_changed().is_ok() {
            let led = Some(self.status.borrow()).filter(|it| it.leader.is_some()).map(|it| it.ballot.round);
            self.term.fetch_max(led.map_or(0, |round| round.max(1)), Relaxed);
            let is_led = led.is_some();
            self.is_led.send_if_modified(|known| std::mem::replace(known, is_led) != is_led);
            let _ = tokio::time::timeout(READ_PAUSE, self.vitals.leader_changed.notified()).await;
        }
        self.is_led.send_replace(false);
        std::future::pending().await
    }

    /// The round of the last leader that this node has followed. That of a candidate does not
    /// count: a client that had seen it would take every other node for outdated.
    pub(crate) fn term(&self) -> u64 {
        let status = self.status.borrow();
        let led = if status.leader.is_some() { status.ballot.round } else { 0 };
        self.term.fetch_max(led, Relaxed).max(led).max(1)
    }
}
