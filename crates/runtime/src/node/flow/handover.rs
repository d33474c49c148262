//! Chooses the next leader when the current leader hands over without naming a successor.
//!
//! The leader asks the nearest voter that has caught up. That voter may ignore the request or hang,
//! so the others are asked in turn. Only one is asked at a time, because two candidates would
//! compete.

use super::FlowControl;
use super::links::time_since;
use super::probe::PeerRole;
use crate::machine::RuntimeMachine;
use crate::node::health::health_samples::HealthSamples;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::{Role, State};
use stateright::actor::Id;
use std::time::{Duration, Instant};

/// The minimum time that a leader waits for a voter that it has asked to become the next leader.
/// The delays of the network and of the disks are added to this time.
const SUCCESSOR_TIMEOUT_MIN: Duration = Duration::from_millis(75);
/// A voter that keeps up reports a slot as decided within this many resend ticks plus two rounds
/// after the slot was proposed.
const REPORT_DELAY_TICKS: u32 = 2;

/// A transfer of the leadership from this node to another voter that is in progress.
pub(super) struct LeadershipTransfer {
    ballot: Ballot,
    /// The voters that were asked to become the leader, each with the time of the request, oldest
    /// first.
    asked: Vec<(Id, Instant)>,
    /// Whether the caller has named the successor, so that no other is asked.
    has_named_successor: bool,
}

/// How suitable a voter is as the next leader. The fields compare in order, and lower is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SuccessorRank {
    is_down: bool,
    is_behind: bool,
    reports_long_lag: bool,
    write_latency: Duration,
}

impl<M: RuntimeMachine> FlowControl<M> {
    /// Begins to hand the leadership over to `to`. If `to` is `None`, any voter may take over, and
    /// a handover that is already in progress continues.
    pub(in crate::node) fn begin_handover(&mut self, to: Option<Id>, state: &State<M>, now: Instant) {
        let Role::Leading(leader) = &state.role else { return };
        let earlier = self.handover.take().filter(|it| it.ballot == leader.ballot).map(|it| it.asked);
        let asked = to.map(|to| vec![(to, now)]).or(earlier).unwrap_or_default();
        self.handover = Some(LeadershipTransfer { ballot: leader.ballot, asked, has_named_successor: to.is_some() });
    }

    /// Returns the voter that should now be asked to take over the leadership, if any. The handover
    /// ends once every voter has been asked and has timed out.
    pub(in crate::node) fn next_successor(
        &mut self,
        state: &State<M>,
        health_samples: &HealthSamples,
        now: Instant,
    ) -> Option<Id> {
        let handover = self.handover.take()?;
        let Role::Leading(leader) = &state.role else { return None };
        let handover = Some(handover).filter(|it| it.ballot == leader.ballot)?;
        self.refresh_link_conditions(now);
        self.advance_handover(handover, state.executor.settings.as_ref()?.latest().voters(), state, health_samples)
    }

    fn advance_handover(
        &mut self,
        mut handover: LeadershipTransfer,
        voters: impl Iterator<Item = Id>,
        state: &State<M>,
        health_samples: &HealthSamples,
    ) -> Option<Id> {
        let own = self.conditions.id;
        let now = self.conditions.now;
        let is_unasked = |voter: &Id| *voter != own && handover.asked.iter().all(|(asked, _)| asked != voter);
        let best = voters.filter(is_unasked).min_by_key(|voter| self.successor_rank(*voter, state, health_samples));
        let next = best.filter(|_| !handover.has_named_successor);
        // A voter that is far behind would leave the cluster without a leader while it catches up.
        // So it is not waited for if there is a better one, and a better one is waited for longer.
        let lags = |voter| self.reports_long_lag(voter, state);
        let timeout = |voter| match (lags(voter), next.map(lags)) {
            (true, Some(false)) => Duration::ZERO,
            (false, Some(true)) => {
                self.successor_timeout(voter, health_samples).max(self.conditions.options.election.end)
            }
            _ => self.successor_timeout(voter, health_samples),
        };
        if handover.asked.last().is_some_and(|(voter, at)| now < *at + timeout(*voter)) {
            self.handover = Some(handover);
            return None;
        }
        handover.asked.push((next?, now));
        self.handover = Some(handover);
        next
    }

    /// Whether the last probe of `voter` shows it far behind. Under load every probe is somewhat
    /// out of date. So the voter must also lack a slot that was proposed a while ago, and that
    /// another peer has reported as decided.
    fn reports_long_lag(&self, voter: Id, state: &State<M>) -> bool {
        let conditions = &self.conditions;
        let delay = REPORT_DELAY_TICKS * conditions.options.resend + 2 * conditions.round_trip_plus_sync_time(voter);
        let furthest = conditions.links.values().filter_map(|link| Some(link.log_position()?.decided)).max();
        let overdue = self.proposal_history.next_slot_before(delay, conditions.now).min(furthest);
        let position = conditions.link(voter).log_position();
        position.is_some_and(|it| Some(it.decided) < overdue && it.is_far_behind(&state.durable))
    }

    fn successor_rank(&self, voter: Id, state: &State<M>, health_samples: &HealthSamples) -> SuccessorRank {
        let conditions = &self.conditions;
        let link = self.conditions.link(voter);
        // Judge by the time of the last byte received from the voter.
        // `LinkAndDiskConditions::is_peer_reachable` would be misleading here: it relies on the
        // voter's last status report (probe), which may date from before the voter restarted.
        let is_down = !link.is_connected
            || time_since(link.last_byte_at, conditions.now) >= conditions.healthy_link_silence_max(voter)
            || link.peer_role() == Some(PeerRole::Hanging);
        let is_behind = self.outbound.lock().peers_by_catch_up_state(true).any(|peer| peer == voter)
            || conditions.is_link_congested(voter, self.capacity.backlog);
        let write_latency = self.write_latency(voter, health_samples).unwrap_or(Duration::MAX);
        SuccessorRank { is_down, is_behind, reports_long_lag: self.reports_long_lag(voter, state), write_latency }
    }

    /// Returns the round-trip time to `voter` plus the latency of its disk. Both would delay each
    /// write if that voter became the leader.
    fn write_latency(&self, voter: Id, health_samples: &HealthSamples) -> Option<Duration> {
        let link = self.conditions.link(voter);
        match link.last_received_probe().filter(|_| link.confirmed_sent_at.is_some()) {
            Some(probe) => Some(link.base_round_trip + probe.load.disk.latency.to_duration()),
            // Releases up to 0.3.0 do not report their disk latency, so use the last round trip
            // that this node has measured.
            None => health_samples.last_round_trip(voter),
        }
    }

    /// Returns how long to wait for `voter` to become the leader after it was asked to. The timeout
    /// allows for the network delay and for disk syncs at both nodes: the request may wait behind a
    /// commit at each node, and the voter must then sync its own promise.
    fn successor_timeout(&self, voter: Id, health_samples: &HealthSamples) -> Duration {
        let conditions = &self.conditions;
        let syncs = 2 * (conditions.sync_time(conditions.id) + conditions.sync_time(voter));
        let latency =
            self.write_latency(voter, health_samples).unwrap_or_default().min(conditions.options.election.end);
        SUCCESSOR_TIMEOUT_MIN + latency + syncs + conditions.link(voter).outbound_queue_delay(conditions.now)
    }
}

#[cfg(test)]
mod tests {
    use super::super::outbound::Measurements;
    use super::super::probe::{NodeLoad, Probe};
    use super::*;
    use crate::host::now;
    use crate::node::health::health_samples::RoundTripKind;
    use paxos_consensus::kv::Kv;
    use paxos_consensus::replica::message::{Entry, Message};
    use paxos_consensus::replica::preference::LogReport;
    use paxos_consensus::replica::{Replica, configuration::Configuration};
    use stateright::actor::{Actor, Out};

    #[test]
    fn voters_are_asked_one_at_a_time_the_nearest_first_and_those_that_lag_or_are_down_last() {
        let start = now();
        let ms = Duration::from_millis;
        let health_samples = HealthSamples::default();
        let (options, links, outbound, memory) = Default::default();
        let mut flow = FlowControl::<Kv>::new(0.into(), options, links, outbound, memory, 0, start);
        let [down, behind, far, old, near] = [1, 2, 3, 4, 5].map(Id::from);
        for (peer, trip) in [(down, 1), (behind, 1), (far, 100), (old, 30), (near, 2)] {
            flow.links.record_connection(peer);
            flow.links.encode_probes_for_peers(1, NodeLoad::default(), None, |_| None, start);
            if peer == old {
                health_samples.record_round_trip(peer, RoundTripKind::Vote, start, start + ms(trip));
            } else {
                flow.links.record_probe(peer, Probe { echo: 1, ..Probe::default() }, start + ms(trip));
            }
        }
        flow.links.record_disconnection(down);
        let chunk = Message::Decided { from: 0, entries: vec![Entry::Noop] };
        let replica = Replica::<Kv>::new(Configuration::of_voters(6), Default::default());
        let mut state = replica.on_start(0.into(), &None, &mut Out::new());
        std::sync::Arc::make_mut(&mut state.durable).decided = 9;
        let measured = Measurements { conditions: &flow.conditions, next_hop: None };
        assert!(flow.outbound.lock().should_send(behind, &chunk, &state, Some(measured)));
        flow.handover =
            Some(LeadershipTransfer { ballot: Ballot::default(), asked: Vec::new(), has_named_successor: false });
        let asked = Vec::from_iter((100..2000).step_by(50).filter_map(|at| {
            (1..6).for_each(|peer| flow.links.record_bytes_received(peer.into(), 1, 1, Duration::ZERO, start + ms(at)));
            flow.refresh_link_conditions(start + ms(at));
            let handover = flow.handover.take()?;
            Some((at, flow.advance_handover(handover, (0..6).map(Id::from), &state, &health_samples)?))
        }));
        assert_eq!(asked, [(100, near), (200, old), (350, far), (550, behind), (650, down)]);
        assert!(flow.handover.is_none());
    }

    /// Returns when each voter is asked to take over, in milliseconds. Voter 1 is the nearest, but
    /// reports a long lag. Voter 2 is near and voter 3 is far. `first` was asked at 100 ms.
    fn requests_beside_lagging_voter(first: Option<usize>) -> Vec<(u64, usize)> {
        let start = now();
        let ms = Duration::from_millis;
        let (options, links, outbound, memory) = Default::default();
        let mut flow = FlowControl::<Kv>::new(0.into(), options, links, outbound, memory, 0, start);
        let replica = Replica::<Kv>::new(Configuration::of_voters(4), Default::default());
        let mut state = replica.on_start(0.into(), &None, &mut Out::new());
        let [lagging, near, far] = [1, 2, 3].map(Id::from);
        // The near voter lacks only the slots from 100 on, which are still on their way.
        flow.proposal_history.record(100, start);
        for (peer, trip, decided) in [(lagging, 1, 0), (near, 2, 100), (far, 20, 200)] {
            std::sync::Arc::make_mut(&mut state.durable).decided = decided;
            let log = Some(LogReport::new(&replica, peer, &state, true, None));
            flow.links.record_connection(peer);
            flow.links.encode_probes_for_peers(1, NodeLoad::default(), None, |_| None, start);
            flow.links.record_probe(peer, Probe { echo: 1, log, ..Probe::default() }, start + ms(trip));
        }
        let asked = Vec::from_iter(first.map(|voter| (voter.into(), start + ms(100))));
        flow.handover = Some(LeadershipTransfer { ballot: Ballot::default(), asked, has_named_successor: false });
        Vec::from_iter((100..2000).step_by(50).filter_map(|at| {
            (1..4).for_each(|peer| flow.links.record_bytes_received(peer.into(), 1, 1, Duration::ZERO, start + ms(at)));
            flow.refresh_link_conditions(start + ms(at));
            let handover = flow.handover.take()?;
            Some((at, flow.advance_handover(handover, (0..4).map(Id::from), &state, &HealthSamples::default())?.into()))
        }))
    }

    #[test]
    fn a_voter_that_reports_a_long_lag_is_asked_an_election_timeout_after_the_others() {
        assert_eq!(requests_beside_lagging_voter(None), [(100, 2), (200, 3), (800, 1)]);
    }

    /// Directly after a burst of writes, the lag shows only when the voter has been asked already.
    #[test]
    fn a_voter_that_reports_a_long_lag_is_not_waited_for() {
        assert_eq!(requests_beside_lagging_voter(Some(1)), [(100, 2), (200, 3)]);
    }
}
