//! Measures the leader's round-trip time to each peer, from a proposal to its vote, and from a new
//! round of heartbeats to its acknowledgement. This needs no extra messages.

use super::health_samples::{HealthSamples, RoundTripKind};
use crate::MessageOf;
use crate::machine::RuntimeMachine;
use crate::telemetry::group;
use metrics::Histogram;
use parking_lot::Mutex;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::message::Message;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A measurement is abandoned after this time, and the next proposal is timed instead. By then the
/// timed proposal or its vote is presumably lost, or this node has lost the leadership.
const ROUND_TRIP_SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Times round trips to the peers. At most one proposal per peer is timed at once.
pub(crate) struct RoundTripTracker {
    node: Id,
    health_samples: Arc<HealthSamples>,
    peers: Mutex<BTreeMap<Id, PeerRoundTripState>>,
}

#[derive(Default)]
struct PeerRoundTripState {
    /// The proposal whose vote is awaited, and when it was sent.
    awaited: Option<(Ballot, Slot, Instant)>,
    /// The ballot and number of the latest heartbeat round sent to the peer. Only the first
    /// heartbeat of a round is timed, because the acknowledgement of a repeated heartbeat looks the
    /// same as that of the first.
    last_round: (Ballot, u64),
    awaited_round: Option<((Ballot, u64), Instant)>,
    seconds: Option<Histogram>,
}

impl RoundTripTracker {
    pub(crate) fn new(node: Id, health_samples: Arc<HealthSamples>) -> Self {
        RoundTripTracker { node, health_samples, peers: Mutex::default() }
    }

    /// Starts a measurement if `message`, which is being sent to `peer`, is a proposal or a
    /// heartbeat.
    pub(crate) fn record_sent<M: RuntimeMachine>(&self, peer: Id, message: &MessageOf<M>, now: Instant) {
        let (Message::Accept { ballot, .. } | Message::Heartbeat { ballot, .. }) = *message else { return };
        let mut peers = self.peers.lock();
        let measured = peers.entry(peer).or_default();
        match *message {
            Message::Accept { slot, .. }
                if measured.awaited.is_none_or(|(awaited_ballot, _, sent)| {
                    awaited_ballot != ballot || now >= sent + ROUND_TRIP_SAMPLE_TIMEOUT
                }) =>
            {
                measured.awaited = Some((ballot, slot, now));
            }
            Message::Heartbeat { round, .. } if measured.last_round != (ballot, round) => {
                measured.last_round = (ballot, round);
                measured.awaited_round.get_or_insert(((ballot, round), now));
            }
            _ => {}
        }
    }

    /// Records a round-trip time if `message`, received from `peer`, answers the proposal or
    /// heartbeat that is being timed.
    pub(crate) fn record_received<M: RuntimeMachine>(&self, peer: Id, message: &MessageOf<M>, now: Instant) {
        let (Message::Accepted { ballot, .. } | Message::HeartbeatAck { ballot, .. }) = *message else { return };
        let mut peers = self.peers.lock();
        let Some(measured) = peers.get_mut(&peer) else { return };
        if let Message::Accepted { slot, .. } = *message
            && let Some((.., sent)) = measured
                .awaited
                .take_if(|(awaited_ballot, awaited_slot, _)| (*awaited_ballot, *awaited_slot) == (ballot, slot))
        {
            measured.seconds.get_or_insert_with(|| self.histogram(peer)).record(now.saturating_duration_since(sent));
            self.health_samples.record_round_trip(peer, RoundTripKind::Vote, sent, now);
        }
        if let Message::HeartbeatAck { round, .. } = *message
            && let Some((awaited, sent)) = measured.awaited_round.take_if(|(awaited, _)| *awaited <= (ballot, round))
            && awaited == (ballot, round)
        {
            self.health_samples.record_round_trip(peer, RoundTripKind::Heartbeat, sent, now);
        }
    }

    fn histogram(&self, peer: Id) -> Histogram {
        let [node, peer] = [self.node, peer].map(|id| usize::from(id).to_string());
        metrics::histogram!(
            "paxos_peer_round_trip_seconds",
            group::labels_with_group(&[("node", &node), ("peer", &peer)])
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::now;
    use paxos_consensus::kv::Kv;
    use paxos_consensus::replica::message::Entry;

    #[test]
    fn only_the_vote_for_the_measured_proposal_ends_the_measurement() {
        let trips = RoundTripTracker::new(Id::from(0), Arc::default());
        let peer = Id::from(1);
        let ballot = Ballot { round: 1, node: Id::from(0) };
        let awaited = || trips.peers.lock()[&peer].awaited.map(|(_, slot, _)| slot);
        for slot in [5, 6] {
            trips.record_sent::<Kv>(peer, &Message::Accept { ballot, slot, entry: Entry::Noop }, now());
            assert_eq!(awaited(), Some(5));
        }
        trips.record_received::<Kv>(peer, &Message::Accepted { ballot, slot: 6 }, now());
        assert_eq!(awaited(), Some(5));
        trips.record_received::<Kv>(peer, &Message::Accepted { ballot, slot: 5 }, now());
        assert_eq!(awaited(), None);
        trips.record_received::<Kv>(Id::from(2), &Message::Accepted { ballot, slot: 5 }, now());
    }
}
