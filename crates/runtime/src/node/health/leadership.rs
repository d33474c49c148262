//! Logs changes of leadership as this node sees them: a leader is found, replaced or lost, or the
//! cluster has no quorum.
//!
//! This module only observes. After each turn of the node loop, it compares the replica's view of
//! the leader with the view after the previous turn.

use super::timeouts::Timeouts;
use super::vitals::{EventKind, Vitals};
use crate::telemetry::group;
use crate::telemetry::log_throttle::ChangeLimit;
use metrics::Counter;
use paxos_model::replica::ballot::Ballot;
use stateright::actor::Id;
use std::time::{Duration, Instant};

/// When a higher ballot preempts the leader, this node waits up to this long before it logs the
/// loss. By then the owner of that ballot usually leads, so one line can report both the loss and
/// the new leader.
const HANDOVER_TIME: Duration = Duration::from_secs(1);

/// The replica's current leader and promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct View {
    /// The ballot of the leader that the replica follows. A leader follows its own.
    pub(crate) following: Option<Ballot>,
    /// The highest ballot that the replica has promised.
    pub(crate) promised: Ballot,
}

/// Why this node no longer follows its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Why {
    /// This node heard nothing from the leader for an election timeout.
    Silent,
    /// This node was the leader, and did not hear from a quorum for an election timeout.
    NoQuorum,
    /// Another node, or the leader itself, began this higher ballot.
    Outbid(Ballot),
    /// This node's store was full, and the replica restarted from it.
    Restarted,
}

/// How this node found a leader after having none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum How {
    /// The leader won an election.
    Elected,
    /// This node has started, and found a leader.
    Found,
    /// The leader was silent for a while, but still leads in the same ballot.
    Back,
}

/// A change of leadership to log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    /// There is a leader after there was none.
    Follows(Ballot, How),
    /// The leadership moved from the first ballot to the second, which belongs to another node.
    Moved(Ballot, Ballot),
    Lost(Ballot, Why),
    /// There has been no leader for this time, which is longer than an election takes.
    QuorumLost(Duration),
    /// A leader is found after a quorum was lost this long ago.
    QuorumRegained(Ballot, Duration),
    /// The rate limit kept some changes of leadership out of the log. Holds their number, and the
    /// ballot of the current leader if there is one.
    LeftOut(u64, Option<Ballot>),
}

/// Notices changes of the leader, and logs them.
pub(crate) struct Leadership {
    id: Id,
    following: Option<Ballot>,
    /// The leader that this node followed last.
    last: Option<Ballot>,
    /// When this node lost its last leader, or started.
    since: Instant,
    /// Why the last leader was lost, if that has not been logged yet.
    unsaid: Option<Why>,
    quorum_lost: bool,
    restarted: bool,
    timeouts: Timeouts,
    limit: ChangeLimit,
    changes: Counter,
}

impl Leadership {
    pub(crate) fn new(id: Id, now: Instant) -> Self {
        Leadership {
            id,
            following: None,
            last: None,
            since: now,
            unsaid: None,
            quorum_lost: false,
            restarted: false,
            timeouts: Timeouts::default(),
            limit: ChangeLimit::default(),
            changes: metrics::counter!("paxos_leader_changes_total", group::labels(&[("node", &usize::from(id))])),
        }
    }

    /// Records that the replica has restarted from its store.
    pub(crate) fn restarted(&mut self) {
        self.restarted = true;
    }

    /// Records that this node is fenced at `now`. Time spent fenced does not count as time without
    /// a leader.
    pub(crate) fn pause(&mut self, now: Instant) {
        self.since = now;
    }

    /// Whether this node expects messages from every live peer. That holds for a leader and for a
    /// node without a leader. A follower hears only from its leader.
    pub(crate) fn hears_all(&self) -> bool {
        self.following.is_none_or(|ballot| ballot.node == self.id)
    }

    /// Logs what has changed since the last call.
    pub(crate) fn observe(&mut self, view: View, vitals: &Vitals, now: Instant) {
        if view.following.is_none() {
            self.timeouts = vitals.timeouts();
        }
        if let Some(event) = self.changed(view, now) {
            self.record(event, vitals);
            if self.limit.admits(now) {
                self.log(event);
            }
        } else if let Some(left_out) = self.limit.left_out(now) {
            self.log(Event::LeftOut(left_out, self.following));
        }
        self.restarted = false;
    }

    /// Compares `view` with the previous one, and returns the event to log, if any.
    fn changed(&mut self, view: View, now: Instant) -> Option<Event> {
        let before = std::mem::replace(&mut self.following, view.following);
        // A leader begins a new ballot at each membership change. That is not a change of leader.
        let moved = |from: Ballot, to: Ballot| (from.node != to.node).then_some(Event::Moved(from, to));
        match (before, view.following) {
            (Some(before), Some(leader)) => {
                self.found(leader);
                moved(before, leader)
            }
            (None, Some(leader)) => {
                let last = self.found(leader);
                let handover = self.unsaid.take().is_some();
                if std::mem::take(&mut self.quorum_lost) {
                    return Some(Event::QuorumRegained(leader, now.saturating_duration_since(self.since)));
                }
                Some(match last {
                    Some(last) if handover => moved(last, leader)?,
                    Some(last) if last == leader => Event::Follows(leader, How::Back),
                    None if leader.node != self.id => Event::Follows(leader, How::Found),
                    _ => Event::Follows(leader, How::Elected),
                })
            }
            (Some(before), None) => {
                self.since = now;
                let why = if self.restarted {
                    Why::Restarted
                } else if view.promised > before {
                    self.unsaid = Some(Why::Outbid(view.promised));
                    return None;
                } else if before.node == self.id {
                    self.quorum_lost = true;
                    Why::NoQuorum
                } else {
                    Why::Silent
                };
                Some(Event::Lost(before, why))
            }
            (None, None) => {
                let leaderless_time = now.saturating_duration_since(self.since);
                if leaderless_time >= self.timeouts.extend(HANDOVER_TIME)
                    && let Some((last, why)) = self.last.zip(self.unsaid.take())
                {
                    return Some(Event::Lost(last, why));
                }
                (leaderless_time >= self.timeouts.leaderless() && !std::mem::replace(&mut self.quorum_lost, true))
                    .then_some(Event::QuorumLost(leaderless_time))
            }
        }
    }

    /// Records the leader that this node now follows, and returns the previous one.
    fn found(&mut self, leader: Ballot) -> Option<Ballot> {
        let last = self.last.replace(leader);
        if last.is_none_or(|last| last.node != leader.node) {
            self.changes.increment(1);
        }
        last
    }

    /// Returns the name of the ballot's owner, for log messages.
    fn name(&self, ballot: Ballot) -> String {
        let node = usize::from(ballot.node);
        if ballot.node == self.id { format!("node {node} (this one)") } else { format!("node {node}") }
    }

    /// Records the event for the console's list of recent events.
    fn record(&self, event: Event, vitals: &Vitals) {
        let elected = |ballot: Ballot| {
            let text = format!("node {} was elected with ballot {ballot}", usize::from(ballot.node));
            vitals.note_event(EventKind::Elected, text);
        };
        let lost = |ballot: Ballot, how: &str| {
            let text = format!("node {} {how} of ballot {ballot}", usize::from(self.id));
            vitals.note_event(EventKind::LeaderLost { ballot: ballot.to_string() }, text);
        };
        match event {
            Event::Follows(ballot, How::Elected) | Event::Moved(_, ballot) => elected(ballot),
            // A follower that was cut off may have found a leader that was elected long ago.
            Event::QuorumRegained(ballot, _) if ballot.node == self.id => elected(ballot),
            Event::Lost(ballot, Why::NoQuorum) => lost(ballot, "lost the quorum"),
            Event::Lost(ballot, Why::Silent) => lost(ballot, "stopped hearing the leader"),
            _ => {}
        }
    }

    fn log(&self, event: Event) {
        let this_node = usize::from(self.id);
        match event {
            Event::Follows(ballot, how) => {
                let leader = usize::from(ballot.node);
                let name = self.name(ballot);
                let how = match how {
                    How::Elected => "leader elected",
                    How::Found => "leader found",
                    How::Back => "leader is back",
                };
                tracing::info!(this_node, leader, %ballot, "{how}: {name} leads");
            }
            Event::Moved(from, ballot) => {
                let leader = usize::from(ballot.node);
                let to = self.name(ballot);
                let from = self.name(from);
                tracing::info!(
                    this_node,
                    leader,
                    %ballot,
                    "leader moved from {from} to {to}, which won the higher ballot {ballot}"
                );
            }
            Event::Lost(ballot, Why::NoQuorum) => tracing::warn!(
                this_node,
                %ballot,
                "quorum lost: this node stepped down as leader, because it did not hear from a majority of the nodes"
            ),
            Event::Lost(ballot, why) => {
                let leader = usize::from(ballot.node);
                let name = self.name(ballot);
                let reason = match why {
                    Why::Silent | Why::NoQuorum => format!("{name} was not heard for an election timeout"),
                    Why::Outbid(higher) => format!("{} began the higher ballot {higher}", self.name(higher)),
                    Why::Restarted => {
                        "this node's store is full, and its replica restarted from its saved state".to_owned()
                    }
                };
                tracing::warn!(this_node, leader, %ballot, "leader lost: {reason}");
            }
            Event::QuorumLost(time) => tracing::warn!(
                this_node,
                seconds = time.as_secs(),
                "no quorum: no leader for {} s. Writes and linearizable reads fail until a majority of the nodes run \
                 and reach each other",
                time.as_secs()
            ),
            Event::QuorumRegained(ballot, time) => {
                let leader = usize::from(ballot.node);
                let name = self.name(ballot);
                let seconds = time.as_secs();
                tracing::info!(this_node, leader, %ballot, seconds, "quorum regained after {seconds} s: {name} leads");
            }
            Event::LeftOut(left_out, ballot) => {
                let leader_name = ballot.map_or("no node".into(), |ballot| self.name(ballot));
                tracing::warn!(
                    this_node,
                    left_out,
                    "{left_out} more changes of the leader within a minute: {leader_name} leads"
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
    fn events(views: &[(u64, Option<Ballot>, Ballot)]) -> Vec<Event> {
        let start = Instant::now();
        let mut leadership = Leadership::new(Id::from(1), start);
        let event = |(at, following, promised): &(u64, Option<Ballot>, Ballot)| {
            leadership.changed(View { following: *following, promised: *promised }, start + Duration::from_millis(*at))
        };
        views.iter().filter_map(event).collect()
    }

    #[test]
    fn a_killed_leader_is_lost_and_its_successor_found() {
        let old = ballot(1, 0);
        let new = ballot(2, 2);
        let views =
            [(0, None, old), (10, Some(old), old), (20, Some(old), old), (900, None, old), (950, Some(new), new)];
        let expected =
            [Event::Follows(old, How::Found), Event::Lost(old, Why::Silent), Event::Follows(new, How::Elected)];
        assert_eq!(events(&views), expected);
    }

    #[test]
    fn a_handover_is_one_line_unless_the_successor_fails() {
        let old = ballot(1, 0);
        let new = ballot(2, 1);
        let begun = [(0, Some(old), old), (10, None, new)];
        let won = [&begun[..], &[(30, Some(new), new)]].concat();
        assert_eq!(events(&won), [Event::Follows(old, How::Found), Event::Moved(old, new)]);
        let failed = [&begun[..], &[(900, None, new), (1100, None, new), (1200, None, new)]].concat();
        assert_eq!(events(&failed), [Event::Follows(old, How::Found), Event::Lost(old, Why::Outbid(new))]);
    }

    #[test]
    fn a_lost_quorum_and_its_return_are_each_logged_once() {
        let own = ballot(1, 1);
        let other = ballot(1, 0);
        let back = ballot(3, 2);
        let led = [(0, Some(own), own), (600, None, own), (5000, None, own), (9600, Some(back), back)];
        let regained = Event::QuorumRegained(back, 9 * SECOND);
        assert_eq!(events(&led), [Event::Follows(own, How::Elected), Event::Lost(own, Why::NoQuorum), regained]);
        let followed = [
            (0, Some(other), other),
            (600, None, other),
            (3600, None, other),
            (9000, None, other),
            (9600, Some(back), back),
        ];
        let lost = Event::Lost(other, Why::Silent);
        let expected = [Event::Follows(other, How::Found), lost, Event::QuorumLost(3 * SECOND), regained];
        assert_eq!(events(&followed), expected);
        let alone = [
            (0, None, ballot(0, 0)),
            (2900, None, ballot(0, 0)),
            (3000, None, ballot(0, 0)),
            (4000, None, ballot(0, 0)),
        ];
        assert_eq!(events(&alone), [Event::QuorumLost(3 * SECOND)]);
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
        let mut leadership =
            Leadership { changes: Counter::from_arc(changes.clone()), ..Leadership::new(Id::from(1), now) };
        let events = views.map(|(following, promised)| leadership.changed(View { following, promised }, now));
        assert_eq!(
            events,
            [Some(Event::Follows(first, How::Found)), None, None, None, Some(Event::Moved(third, other))]
        );
        assert_eq!(changes.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn a_leader_that_returns_in_its_ballot_was_not_elected_again() {
        let old = ballot(1, 0);
        let views = [(0, Some(old), old), (600, None, old), (700, Some(old), old)];
        assert_eq!(events(&views)[2], Event::Follows(old, How::Back));
    }
}
