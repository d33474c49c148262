//! Logs changes of leadership as this node sees them: a leader is found, replaced or lost, or the
//! cluster has no quorum.
//!
//! This module only observes. After each turn of the node loop, it compares the replica's view of
//! the leader with the view after the previous turn.

use super::health_samples::{ClusterEventKind, HealthSamples};
use super::timeouts::Timeouts;
use crate::telemetry::group;
use crate::telemetry::log_throttle::StateChangeLogLimiter;
use metrics::Counter;
use paxos_consensus::replica::ballot::Ballot;
use stateright::actor::Id;
use std::time::{Duration, Instant};

/// When a higher ballot preempts the leader, this node waits up to this long before it logs the
/// loss. By then the owner of that ballot usually leads, so one line can report both the loss and
/// the new leader.
const LEADER_LOSS_LOG_DELAY: Duration = Duration::from_secs(1);

/// The replica's current leader and promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaderView {
    /// The ballot of the leader that the replica follows. A leader follows its own.
    pub(crate) following: Option<Ballot>,
    /// The highest ballot that the replica has promised.
    pub(crate) promised: Ballot,
}

/// Why this node no longer follows its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaderLossReason {
    /// This node heard nothing from the leader for an election timeout.
    Silent,
    /// This node was the leader, and did not hear from a quorum for an election timeout.
    NoQuorum,
    /// Another node, or the leader itself, began this higher ballot.
    Preempted(Ballot),
    /// This node's store ran out of space, so the replica restarted from its last saved state.
    Restarted,
}

/// How this node found a leader after having none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HowLeaderWasFound {
    /// The leader won an election.
    Elected,
    /// This node has just started, and has learned that another node is the leader.
    Found,
    /// The leader was silent for a while, but still leads in the same ballot.
    Returned,
}

/// A change of leadership to log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeadershipEvent {
    /// This node knows a leader, after a period without one. Holds the leader's ballot, and how the
    /// node came to know it.
    LeaderFound(Ballot, HowLeaderWasFound),
    /// The leadership moved from the first ballot to the second, which belongs to another node.
    Moved(Ballot, Ballot),
    Lost(Ballot, LeaderLossReason),
    /// There has been no leader for this time, which is longer than an election takes.
    QuorumLost(Duration),
    /// There is a leader again after the quorum was lost. Holds the leader's ballot, and the time
    /// without a leader.
    QuorumRegained(Ballot, Duration),
    /// The rate limit kept some changes of leadership out of the log. Holds their number, and the
    /// ballot of the current leader if there is one.
    Suppressed(u64, Option<Ballot>),
}

/// Notices changes of the leader, and logs them.
pub(crate) struct LeaderChangeLogger {
    id: Id,
    following: Option<Ballot>,
    /// The leader that this node followed last.
    last: Option<Ballot>,
    /// When this node lost its last leader, or started.
    since: Instant,
    /// Why the last leader was lost, if that has not been logged yet.
    unlogged_loss: Option<LeaderLossReason>,
    quorum_lost: bool,
    restarted: bool,
    timeouts: Timeouts,
    limit: StateChangeLogLimiter,
    changes: Counter,
}

impl LeaderChangeLogger {
    pub(crate) fn new(id: Id, now: Instant) -> Self {
        LeaderChangeLogger {
            id,
            following: None,
            last: None,
            since: now,
            unlogged_loss: None,
            quorum_lost: false,
            restarted: false,
            timeouts: Timeouts::default(),
            limit: StateChangeLogLimiter::default(),
            changes: metrics::counter!(
                "paxos_leader_changes_total",
                group::labels_with_group(&[("node", &usize::from(id))])
            ),
        }
    }

    /// Records that the replica has restarted from its store.
    pub(crate) fn record_restart(&mut self) {
        self.restarted = true;
    }

    /// Records that this node is fenced (barred from voting and serving clients) at `now`. Time
    /// spent fenced does not count as time without a leader.
    pub(crate) fn record_fenced(&mut self, now: Instant) {
        self.since = now;
    }

    /// Whether this node expects messages from every live peer. That holds for a leader and for a
    /// node without a leader. A follower hears only from its leader.
    pub(crate) fn expects_messages_from_all_peers(&self) -> bool {
        self.following.is_none_or(|ballot| ballot.node == self.id)
    }

    /// Compares `view` with the view of the previous call, and logs any change of leader or loss of
    /// quorum.
    pub(crate) fn log_if_changed(&mut self, view: LeaderView, health_samples: &HealthSamples, now: Instant) {
        if view.following.is_none() {
            self.timeouts = health_samples.timeouts();
        }
        if let Some(event) = self.detect_change(view, now) {
            self.record_event_for_web_console(event, health_samples);
            if self.limit.should_log(now) {
                self.log(event);
            }
        } else if let Some(left_out) = self.limit.take_suppressed_count(now) {
            self.log(LeadershipEvent::Suppressed(left_out, self.following));
        }
        self.restarted = false;
    }

    /// Compares `view` with the previous one, and returns the event to log, if any.
    fn detect_change(&mut self, view: LeaderView, now: Instant) -> Option<LeadershipEvent> {
        let before = std::mem::replace(&mut self.following, view.following);
        // A leader begins a new ballot at each membership change. That is not a change of leader.
        let moved = |from: Ballot, to: Ballot| (from.node != to.node).then_some(LeadershipEvent::Moved(from, to));
        match (before, view.following) {
            (Some(before), Some(leader)) => {
                self.record_leader(leader);
                moved(before, leader)
            }
            (None, Some(leader)) => {
                let last = self.record_leader(leader);
                let handover = self.unlogged_loss.take().is_some();
                if std::mem::take(&mut self.quorum_lost) {
                    return Some(LeadershipEvent::QuorumRegained(leader, now.saturating_duration_since(self.since)));
                }
                Some(match last {
                    Some(last) if handover => moved(last, leader)?,
                    Some(last) if last == leader => LeadershipEvent::LeaderFound(leader, HowLeaderWasFound::Returned),
                    None if leader.node != self.id => LeadershipEvent::LeaderFound(leader, HowLeaderWasFound::Found),
                    _ => LeadershipEvent::LeaderFound(leader, HowLeaderWasFound::Elected),
                })
            }
            (Some(before), None) => {
                self.since = now;
                let why = if self.restarted {
                    LeaderLossReason::Restarted
                } else if view.promised > before {
                    self.unlogged_loss = Some(LeaderLossReason::Preempted(view.promised));
                    return None;
                } else if before.node == self.id {
                    self.quorum_lost = true;
                    LeaderLossReason::NoQuorum
                } else {
                    LeaderLossReason::Silent
                };
                Some(LeadershipEvent::Lost(before, why))
            }
            (None, None) => {
                let leaderless_time = now.saturating_duration_since(self.since);
                if leaderless_time >= self.timeouts.add_request_latency(LEADER_LOSS_LOG_DELAY)
                    && let Some((last, why)) = self.last.zip(self.unlogged_loss.take())
                {
                    return Some(LeadershipEvent::Lost(last, why));
                }
                (leaderless_time >= self.timeouts.quorum_loss_timeout()
                    && !std::mem::replace(&mut self.quorum_lost, true))
                .then_some(LeadershipEvent::QuorumLost(leaderless_time))
            }
        }
    }

    /// Records the leader that this node now follows, and returns the previous one.
    fn record_leader(&mut self, leader: Ballot) -> Option<Ballot> {
        let last = self.last.replace(leader);
        if last.is_none_or(|last| last.node != leader.node) {
            self.changes.increment(1);
        }
        last
    }

    /// Returns the name of the ballot's owner, for log messages.
    fn ballot_owner_name(&self, ballot: Ballot) -> String {
        let node = usize::from(ballot.node);
        if ballot.node == self.id { format!("node {node} (this one)") } else { format!("node {node}") }
    }

    /// Records the event for the web console's list of recent events.
    fn record_event_for_web_console(&self, event: LeadershipEvent, health_samples: &HealthSamples) {
        let elected = |ballot: Ballot| {
            let text = format!("node {} was elected with ballot {ballot}", usize::from(ballot.node));
            health_samples.record_event(ClusterEventKind::Elected, text);
        };
        let lost = |ballot: Ballot, how: &str| {
            let text = format!("node {} {how} of ballot {ballot}", usize::from(self.id));
            health_samples.record_event(ClusterEventKind::LeaderLost { ballot: ballot.to_string() }, text);
        };
        match event {
            LeadershipEvent::LeaderFound(ballot, HowLeaderWasFound::Elected) | LeadershipEvent::Moved(_, ballot) => {
                elected(ballot)
            }
            // Report an election only if this node itself has won it. A follower that was cut off
            // may merely have reconnected to a leader that was elected long ago.
            LeadershipEvent::QuorumRegained(ballot, _) if ballot.node == self.id => elected(ballot),
            LeadershipEvent::Lost(ballot, LeaderLossReason::NoQuorum) => lost(ballot, "lost the quorum"),
            LeadershipEvent::Lost(ballot, LeaderLossReason::Silent) => lost(ballot, "stopped hearing the leader"),
            _ => {}
        }
    }

    fn log(&self, event: LeadershipEvent) {
        let this_node = usize::from(self.id);
        match event {
            LeadershipEvent::LeaderFound(ballot, how) => {
                let leader = usize::from(ballot.node);
                let name = self.ballot_owner_name(ballot);
                let how = match how {
                    HowLeaderWasFound::Elected => "leader elected",
                    HowLeaderWasFound::Found => "leader found",
                    HowLeaderWasFound::Returned => "leader is back",
                };
                tracing::info!(this_node, leader, %ballot, "{how}: {name} leads");
            }
            LeadershipEvent::Moved(from, ballot) => {
                let leader = usize::from(ballot.node);
                let to = self.ballot_owner_name(ballot);
                let from = self.ballot_owner_name(from);
                tracing::info!(
                    this_node,
                    leader,
                    %ballot,
                    "leader moved from {from} to {to}, which won the higher ballot {ballot}"
                );
            }
            LeadershipEvent::Lost(ballot, LeaderLossReason::NoQuorum) => tracing::warn!(
                this_node,
                %ballot,
                "quorum lost: this node stepped down as leader, because it did not hear from a majority of the nodes"
            ),
            LeadershipEvent::Lost(ballot, why) => {
                let leader = usize::from(ballot.node);
                let name = self.ballot_owner_name(ballot);
                let reason = match why {
                    LeaderLossReason::Silent | LeaderLossReason::NoQuorum => {
                        format!("{name} was not heard from for a whole election timeout")
                    }
                    LeaderLossReason::Preempted(higher) => {
                        format!("{} began an election with the higher ballot {higher}", self.ballot_owner_name(higher))
                    }
                    LeaderLossReason::Restarted => {
                        "this node's store is full, and its replica restarted from its saved state".to_owned()
                    }
                };
                tracing::warn!(this_node, leader, %ballot, "leader lost: {reason}");
            }
            LeadershipEvent::QuorumLost(time) => tracing::warn!(
                this_node,
                seconds = time.as_secs(),
                "no quorum: no leader for {} s. Writes and linearizable reads fail until a majority of the nodes run \
                 and reach each other",
                time.as_secs()
            ),
            LeadershipEvent::QuorumRegained(ballot, time) => {
                let leader = usize::from(ballot.node);
                let name = self.ballot_owner_name(ballot);
                let seconds = time.as_secs();
                tracing::info!(this_node, leader, %ballot, seconds, "quorum regained after {seconds} s: {name} leads");
            }
            LeadershipEvent::Suppressed(left_out, ballot) => {
                let leader_name = ballot.map_or("no node".into(), |ballot| self.ballot_owner_name(ballot));
                tracing::warn!(
                    this_node,
                    left_out,
                    "{left_out} more changes of the leader in the last minute were not logged; now {leader_name} leads"
                );
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests need an arbitrary `Instant`")]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    const SECOND: Duration = Duration::from_secs(1);

    fn ballot(round: u64, node: usize) -> Ballot {
        Ballot { round, node: node.into() }
    }

    /// Returns the events that node 1 logs for `views`. Each view has a time in milliseconds since
    /// the start, the followed ballot and the promised ballot.
    fn events(views: &[(u64, Option<Ballot>, Ballot)]) -> Vec<LeadershipEvent> {
        let start = Instant::now();
        let mut leadership = LeaderChangeLogger::new(Id::from(1), start);
        let event = |(at, following, promised): &(u64, Option<Ballot>, Ballot)| {
            leadership.detect_change(
                LeaderView { following: *following, promised: *promised },
                start + Duration::from_millis(*at),
            )
        };
        views.iter().filter_map(event).collect()
    }

    #[test]
    fn a_killed_leader_is_lost_and_its_successor_found() {
        let old = ballot(1, 0);
        let new = ballot(2, 2);
        let views =
            [(0, None, old), (10, Some(old), old), (20, Some(old), old), (900, None, old), (950, Some(new), new)];
        let expected = [
            LeadershipEvent::LeaderFound(old, HowLeaderWasFound::Found),
            LeadershipEvent::Lost(old, LeaderLossReason::Silent),
            LeadershipEvent::LeaderFound(new, HowLeaderWasFound::Elected),
        ];
        assert_eq!(events(&views), expected);
    }

    #[test]
    fn a_handover_is_one_line_unless_the_successor_fails() {
        let old = ballot(1, 0);
        let new = ballot(2, 1);
        let begun = [(0, Some(old), old), (10, None, new)];
        let won = [&begun[..], &[(30, Some(new), new)]].concat();
        assert_eq!(
            events(&won),
            [LeadershipEvent::LeaderFound(old, HowLeaderWasFound::Found), LeadershipEvent::Moved(old, new)]
        );
        let failed = [&begun[..], &[(900, None, new), (1100, None, new), (1200, None, new)]].concat();
        assert_eq!(
            events(&failed),
            [
                LeadershipEvent::LeaderFound(old, HowLeaderWasFound::Found),
                LeadershipEvent::Lost(old, LeaderLossReason::Preempted(new))
            ]
        );
    }

    #[test]
    fn a_lost_quorum_and_its_return_are_each_logged_once() {
        let own = ballot(1, 1);
        let other = ballot(1, 0);
        let back = ballot(3, 2);
        let led = [(0, Some(own), own), (600, None, own), (5000, None, own), (9600, Some(back), back)];
        let regained = LeadershipEvent::QuorumRegained(back, 9 * SECOND);
        assert_eq!(
            events(&led),
            [
                LeadershipEvent::LeaderFound(own, HowLeaderWasFound::Elected),
                LeadershipEvent::Lost(own, LeaderLossReason::NoQuorum),
                regained
            ]
        );
        let followed = [
            (0, Some(other), other),
            (600, None, other),
            (3600, None, other),
            (9000, None, other),
            (9600, Some(back), back),
        ];
        let lost = LeadershipEvent::Lost(other, LeaderLossReason::Silent);
        let expected = [
            LeadershipEvent::LeaderFound(other, HowLeaderWasFound::Found),
            lost,
            LeadershipEvent::QuorumLost(3 * SECOND),
            regained,
        ];
        assert_eq!(events(&followed), expected);
        let alone = [
            (0, None, ballot(0, 0)),
            (2900, None, ballot(0, 0)),
            (3000, None, ballot(0, 0)),
            (4000, None, ballot(0, 0)),
        ];
        assert_eq!(events(&alone), [LeadershipEvent::QuorumLost(3 * SECOND)]);
    }

    #[test]
    fn a_new_ballot_of_the_same_leader_is_no_change() {
        let first = ballot(1, 0);
        let second = ballot(2, 0);
        let third = ballot(3, 0);
        let other = ballot(4, 2);
        let views =
            [(Some(first), first), (Some(second), second), (None, third), (Some(third), third), (Some(other), other)];
        let now = Instant::now();
        let changes = Arc::new(AtomicU64::new(0));
        let mut leadership = LeaderChangeLogger {
            changes: Counter::from_arc(changes.clone()),
            ..LeaderChangeLogger::new(Id::from(1), now)
        };
        let events =
            views.map(|(following, promised)| leadership.detect_change(LeaderView { following, promised }, now));
        assert_eq!(
            events,
            [
                Some(LeadershipEvent::LeaderFound(first, HowLeaderWasFound::Found)),
                None,
                None,
                None,
                Some(LeadershipEvent::Moved(third, other))
            ]
        );
        assert_eq!(changes.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn a_leader_that_returns_in_its_ballot_was_not_elected_again() {
        let old = ballot(1, 0);
        let views = [(0, Some(old), old), (600, None, old), (700, Some(old), old)];
        assert_eq!(events(&views)[2], LeadershipEvent::LeaderFound(old, HowLeaderWasFound::Returned));
    }
}
