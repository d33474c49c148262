//! Supplies the `ElectionPreference` with what the peers' probes say about their logs, so that a
//! voter that is up to date wins the election. The rules are in the model.

use super::FlowControl;
use super::conditions::LinkAndDiskConditions;
use super::probe::{PeerRole, Probe};
use crate::machine::RuntimeMachine;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::preference::{GrantedPreVote, PeerLog};
use paxos_consensus::replica::{Replica, Role, State};
use stateright::actor::Id;
use std::time::Instant;

/// Returns the last probe of `peer`, if the peer has sent it recently.
fn recent_probe(peer: Id, conditions: &LinkAndDiskConditions) -> Option<Probe> {
    let link = conditions.link(peer);
    let is_recent = link.last_probe_age(conditions.now) < conditions.healthy_link_silence_max(peer);
    link.last_received_probe().copied().filter(|_| is_recent)
}

/// Returns what is known about the log of `peer`, or `None` if it has never connected, or reports
/// none.
fn peer_log(peer: Id, conditions: &LinkAndDiskConditions) -> Option<PeerLog> {
    let report = match recent_probe(peer, conditions) {
        // A leader grants no pre-vote. If one has come from this peer, it has overtaken the probe
        // in which the peer steps down.
        Some(Probe { log: Some(_), load, .. }) if matches!(load.role, PeerRole::Leader(_)) => None,
        Some(probe) => Some(probe.log?),
        None if conditions.link(peer).connections > 0 => None,
        None => return None,
    };
    Some(PeerLog { peer, report, is_reachable: conditions.is_peer_reachable(peer) })
}

impl<M: RuntimeMachine> FlowControl<M> {
    /// Whether to drop the pre-vote that `voter` has granted for `ballot`, because a peer that is
    /// far ahead should win the election.
    pub(in crate::node) fn ignores_pre_vote(
        &mut self,
        voter: Id,
        ballot: Ballot,
        replica: &Replica<M>,
        state: &State<M>,
        now: Instant,
    ) -> bool {
        self.refresh_link_conditions(now);
        let conditions = &self.conditions;
        let peers = Vec::from_iter(conditions.links.keys().filter_map(|peer| peer_log(*peer, conditions)));
        let members = state.executor.configurations(&replica.configurations).at(state.durable.decided);
        let pre_vote = GrantedPreVote { voter, ballot, at: now.saturating_duration_since(self.started_at) };
        let timeout = super::election::timeout_without_backoff(members, conditions);
        self.preference.ignores_pre_vote(replica, state, pre_vote, &peers, timeout)
    }

    /// Whether this node follows a leader to which it has lost its connection, while `peer` is far
    /// ahead and can lead.
    pub(in crate::node) fn should_abandon_leader_for(&mut self, peer: Id, state: &State<M>, now: Instant) -> bool {
        let (Role::Following, Some(leader)) = (&state.role, state.following) else { return false };
        self.refresh_link_conditions(now);
        let report = recent_probe(peer, &self.conditions).and_then(|probe| probe.log);
        !self.conditions.link(leader.node).is_connected && report.is_some_and(|report| report.claims_precedence)
    }

    /// Whether this node still needs the pre-vote of `peer`, and that peer is far behind it.
    pub(in crate::node) fn awaits_lagging_voter(&mut self, peer: Id, state: &State<M>, now: Instant) -> bool {
        if !matches!(&state.role, Role::Polling { granted, .. } if !granted.contains(&peer)) {
            return false;
        }
        self.refresh_link_conditions(now);
        let report = recent_probe(peer, &self.conditions).and_then(|probe| probe.log);
        report.is_some_and(|report| report.position.is_far_behind(&state.durable))
    }
}

#[cfg(test)]
mod tests {
    use super::super::probe::{Micros, NodeLoad};
    use super::*;
    use crate::host::now;
    use paxos_consensus::kv::Kv;
    use paxos_consensus::replica::configuration::Configuration;
    use paxos_consensus::replica::preference::LogReport;
    use stateright::actor::{Actor, Out};
    use std::time::Duration;

    const PARTITION_TIME: Duration = Duration::from_secs(10);

    /// Returns what node 0 knows about node 1 when a partition ends, and `probe` has just arrived.
    /// Node 0 sent its probe with the timestamp 1 before the partition.
    fn known_after_partition(probe: Option<Probe>) -> Option<Option<LogReport>> {
        let start = now();
        let (options, links, outbound, memory) = Default::default();
        let mut flow = FlowControl::<Kv>::new(0.into(), options, links, outbound, memory, 0, start);
        flow.links.record_connection(1.into());
        flow.links.encode_probes_for_peers(1, NodeLoad::default(), None, |_| None, start);
        probe.into_iter().for_each(|probe| flow.links.record_probe(1.into(), probe, start + PARTITION_TIME));
        flow.refresh_link_conditions(start + PARTITION_TIME);
        peer_log(1.into(), &flow.conditions).map(|log| log.report)
    }

    /// After a partition, a pre-vote in a datagram can overtake the probes that TCP still holds.
    #[test]
    fn a_report_counts_only_if_it_was_sent_recently() {
        let replica = Replica::<Kv>::new(Configuration::of_voters(2), Default::default());
        let state = replica.on_start(1.into(), &None, &mut Out::new());
        let log = Some(LogReport::new(&replica, 1.into(), &state, true, None));
        let delayed = Probe { echo: 1, log, ..Probe::default() };
        let recent = Probe { echo_age: Micros::from_duration_saturating(PARTITION_TIME), ..delayed };
        assert_eq!(known_after_partition(Some(recent)), Some(log));
        assert_eq!(known_after_partition(Some(delayed)), Some(None));
        assert_eq!(known_after_partition(None), Some(None));
    }
}
