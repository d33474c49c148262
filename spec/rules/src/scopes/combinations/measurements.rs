//! Generates a node's measurements for one step. The values need not be true or consistent.

use super::Draw;
use crate::engine::Random;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::inputs::{HandoverTarget, ProposalsToResend, RuntimeMeasurements, SendLimits, Window};
use stateright::actor::Id;
use std::time::Duration;

/// Random measurements for a node with these `peers`. `decided` is its number of decided slots, and
/// `snapshot` is the slot of its snapshot.
pub(crate) fn draw(random: &mut Random, peers: &[Id], decided: Slot, snapshot: Slot) -> RuntimeMeasurements {
    let waits = [None, Some(Duration::ZERO), Some(Duration::ZERO), Some(Duration::from_millis(1))];
    let mut peer = || peers.get(random.next_below(peers.len() + 1)).copied();
    let route = peer();
    let voter = peer();
    let from = decided + random.next_below(2) as u64;
    let flow = SendLimits {
        route,
        requests_below: random.pick(&[0, 2, 4, u64::MAX]),
        proposals: voter.map(|voter| ProposalsToResend { voter, from, below: from + random.pick(&[1, 2, 100]) }),
        batch_bytes: random.pick(&[None, Some(1), Some(200)]),
        next_batch: random.pick(&waits),
        next_round: random.pick(&waits),
        awaits_chunk: random.one_in(3),
        // A leader has no use for the route.
        successor: route
            .filter(|_| route == voter && from > decided)
            .map_or(HandoverTarget::Unmeasured, HandoverTarget::Voter),
    };
    let window = Window {
        chunks: random.next_below(5),
        chunk_bytes: random.pick(&[1, 200, 1 << 20]),
        next: random.pick(&[0, 0, decided.saturating_sub(3), decided]),
        snapshot: random.pick(&[0, snapshot, snapshot, snapshot + 1]),
        items: random.pick(&[0, 0, 1, 3]),
    };
    RuntimeMeasurements {
        credit: random.pick(&[None, None, Some(0), Some(100), Some(300)]),
        saves_decisions: random.one_in(4),
        is_full: random.one_in(3),
        takes_snapshot: random.one_in(8),
        lacks_memory: random.one_in(6),
        tail: random.pick(&[None, Some(0), Some(3)]),
        tail_bytes: random.pick(&[None, None, Some(100)]),
        flow: Some(flow),
        window: Some(window),
        slots_in_transit: (from > decided).then_some(2),
    }
}
