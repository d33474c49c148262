//! Limits the undecided writes to what the links and the disks can handle in a short time.
//!
//! The leader divides the capacity of its links to a quorum among the *origins*: the nodes whose
//! clients are writing. It announces each origin's budget in the probe messages that measure the
//! links, and each origin admits writes only within that budget. Further writes wait at their
//! origin, which can still refuse them as not executed.

use super::conditions::{LinkAndDiskConditions, transferable_bytes};
use crate::machine::RuntimeMachine;
use crate::node::health::timeouts::{ASSUMED_BANDWIDTH, WRITES_IN_FLIGHT_MIN, transfer_time};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::leader::Leader;
use paxos_consensus::replica::operation::operation_bytes;
use stateright::actor::Id;
use std::cmp::Reverse;
use std::time::Duration;

/// The number of batches that should be in flight on a link at once. The size limit of a batch is
/// the link's budget of bytes in flight divided by this number.
const BATCHES_IN_FLIGHT_PER_LINK: usize = 8;
/// The number of unanswered writes that are admitted even if they exceed the byte budget. A node
/// forwards a value only after receiving all of it, so keeping every link on the path busy takes
/// this many values. More would only delay the lease renewals queued behind them.
const WRITES_ADMITTED_REGARDLESS_OF_SIZE: usize = 3;
/// When the leader's undecided bytes reach this multiple of the links' capacity, no node may submit
/// more writes. The nodes' byte budgets alone are no bound: a node may exceed its budget by a few
/// large values, and forgets its writes when it restarts.
const OVERLOAD_FACTOR_MAX: f64 = 4.0;
/// The upper limit on how strongly one lagging follower can throttle writes.
///
/// If a follower lags although its link is nearly as fast as the quorum's, the leader treats the
/// lag as an overload of up to this factor, so that the follower can keep up. The value is below
/// `OVERLOAD_FACTOR_MAX`, so a lagging follower cannot stop all writes.
const LAG_OVERLOAD_FACTOR_MAX: f64 = 3.0;
/// The bytes that TCP carries per round trip at a packet loss of 1 %.
const LOSSY_LINK_TCP_WINDOW_BYTES: f64 = 12_000.0;
/// The limit on the bytes of a node's unanswered writes while its links are not measured.
pub(crate) const UNMEASURED_LINK_BUDGET_BYTES: usize = 8 << 20;
/// The cluster-wide limit on unanswered writes, as a multiple of the number of writes that fit in
/// the leader's window of undecided slots.
const UNANSWERED_WRITES_WINDOW_MULTIPLE: usize = 3;

/// The limits on a node's unanswered writes, derived from the speed of the links and disks on the
/// path to a quorum.
#[derive(Clone, Copy)]
pub(super) struct WriteCapacity {
    /// When a node's unanswered writes reach this many bytes, it passes no more writes to its
    /// replica.
    pub(super) budget: usize,
    /// The minimum number of writes admitted, regardless of size.
    pub(super) writes_min: u8,
    /// The maximum number of writes admitted, however small they are.
    pub(super) writes_max: usize,
    /// The size in bytes at which a batch of writes is full. See
    /// [`Flow::batch_bytes`](paxos_consensus::replica::inputs::SendLimits::batch_bytes).
    pub(super) batch_bytes: Option<usize>,
    /// The duration of one consensus round: a network round trip to a quorum, plus one disk sync.
    pub(super) round: Duration,
    /// The estimated time that the network needs to transfer the values that are in flight.
    pub(super) backlog: Duration,
    /// A cautious estimate of the bandwidth to a quorum, in bytes per second.
    pub(super) bandwidth: u64,
    /// The same bandwidth as it was measured, without an allowance for packet loss.
    pub(super) measured_bandwidth: Option<u64>,
}

/// Caps the `measured` bandwidth to `peer` at what TCP achieves on a lossy link. Small messages do
/// not reveal packet loss, so a large one may be much slower than measured.
fn cap_bandwidth_for_packet_loss(measured: u64, peer: Id, conditions: &LinkAndDiskConditions) -> u64 {
    measured.min((LOSSY_LINK_TCP_WINDOW_BYTES / conditions.link(peer).base_round_trip.as_secs_f64()) as u64)
}

impl WriteCapacity {
    /// Returns the default limits. They apply when the speed of a node's links is unknown, because
    /// its peers send no probe messages to measure it.
    pub(super) fn for_unmeasured_links(round: Duration) -> WriteCapacity {
        WriteCapacity {
            budget: UNMEASURED_LINK_BUDGET_BYTES,
            writes_min: 0,
            writes_max: WRITES_IN_FLIGHT_MIN,
            batch_bytes: None,
            round,
            backlog: Duration::ZERO,
            bandwidth: ASSUMED_BANDWIDTH,
            measured_bandwidth: None,
        }
    }

    /// Returns the limits for a node that has no route to a quorum. They follow the slowest link,
    /// because all waiting writes will be sent in one burst to the next leader, which may be any
    /// voter.
    pub(super) fn for_leaderless_node(members: &Configuration, conditions: &LinkAndDiskConditions) -> WriteCapacity {
        let budget = |peer| {
            transferable_bytes(
                conditions.link(peer).measured_bandwidth_from_peer(),
                conditions.target_write_latency(peer),
            )
        };
        let budget = members
            .voters()
            .filter(|peer| *peer != conditions.id)
            .map(budget)
            .fold(UNMEASURED_LINK_BUDGET_BYTES, usize::min);
        WriteCapacity { budget, ..WriteCapacity::for_unmeasured_links(conditions.quorum_round_trip_plus_sync(members)) }
    }

    /// Returns the limits for a leader, or `None` if it needs other voters for a quorum and reaches
    /// none. `is_origin` says whether the leader's own clients need a share of the capacity.
    /// `caught_up_peers` lists the peers that are not catching up.
    pub(super) fn for_leader<M: RuntimeMachine>(
        leader: &Leader<M::Command>,
        is_origin: bool,
        caught_up_peers: impl Iterator<Item = Id>,
        members: &Configuration,
        conditions: &LinkAndDiskConditions,
    ) -> Option<WriteCapacity> {
        let round = conditions.quorum_round_trip_plus_sync(members);
        let speed = |peer| Reverse(conditions.link(peer).reported_bandwidth_to_peer().unwrap_or(u64::MAX));
        let peer = conditions
            .quorum_bottleneck_peer(members, speed)
            .or(members.voters().all(|it| it == conditions.id).then_some(conditions.id))?;
        let options = &conditions.options;
        let slowest_disk = conditions
            .quorum_bottleneck_peer(members, |peer| Reverse(conditions.bytes_to_keep_disks_busy(peer)))
            .unwrap_or(peer);
        let disk_budget =
            conditions.bytes_to_keep_disks_busy(slowest_disk).min(options.window_bytes_max.saturating_mul(3) / 2);
        let writes_max = options.batch_max.saturating_mul(UNANSWERED_WRITES_WINDOW_MULTIPLE * options.window as usize);
        if peer == conditions.id {
            return Some(WriteCapacity {
                budget: disk_budget,
                writes_min: WRITES_ADMITTED_REGARDLESS_OF_SIZE as u8,
                writes_max,
                ..WriteCapacity::for_unmeasured_links(round)
            });
        }
        let Some(bandwidth) = conditions.link(peer).reported_bandwidth_to_peer() else {
            return Some(WriteCapacity::for_unmeasured_links(round));
        };
        let link_budget = transferable_bytes(bandwidth, conditions.target_write_latency(peer));
        let target = link_budget.min(disk_budget);
        let sizes = leader.proposals.values().map(|it| it.bytes).chain(leader.queue.iter().map(operation_bytes::<M>));
        let (undecided, largest) = sizes.fold((0, 0), |(sum, largest), size| (sum + size, size.max(largest)));
        // A single value may be larger than `target`, and the link idles unless the next value is
        // already queued. So add twice the size of the largest value to the limit.
        let allowed = target + 2 * largest;
        let lag = |peer: Id| {
            let link = conditions.link(peer);
            let speed = link
                .reported_bandwidth_to_peer()
                .filter(|speed| 2 * speed >= bandwidth && conditions.is_peer_reachable(peer))?;
            link.is_saturated()
                .then(|| transferable_bytes(speed, link.outbound_queue_delay(conditions.now)) as f64 / allowed as f64)
        };
        let lag = caught_up_peers
            .filter(|peer| members.is_voter(*peer))
            .filter_map(lag)
            .fold(1.0, f64::max)
            .min(LAG_OVERLOAD_FACTOR_MAX);
        let needs_share = |peer: &&Id| {
            conditions.is_peer_reachable(**peer)
                && conditions.link(**peer).last_received_probe().is_some_and(|it| it.load.is_origin)
        };
        let origins = (conditions.links.keys().filter(needs_share).count() + usize::from(is_origin)).max(1);
        // `excess` is the ratio of undecided bytes to allowed bytes, and at least 1. The write
        // budget is divided by the square of this ratio.
        let excess = (undecided as f64 / allowed as f64).max(1.0);
        let writes_min = (WRITES_ADMITTED_REGARDLESS_OF_SIZE as f64 / (excess * excess) / origins as f64).round() as u8;
        // A follower's lag lowers only the budget in bytes, not `writes_min`, because even a single
        // large value makes every follower lag.
        let excess = excess.max(lag);
        // Count the values that have not reached the leader yet toward the backlog, because a lease
        // renewal may wait behind them.
        let links = conditions.links.iter().filter(|(peer, _)| conditions.is_peer_reachable(**peer));
        let incoming_bytes = links.map(|(_, link)| {
            link.arriving_frame_bytes.max(link.last_received_probe().map_or(0, |it| it.load.admitted as usize))
        });
        Some(WriteCapacity {
            writes_min,
            writes_max: writes_max.min(options.requests_max) / origins,
            budget: if excess < OVERLOAD_FACTOR_MAX {
                (target as f64 / (excess * excess)) as usize / origins
            } else {
                0
            },
            batch_bytes: Some(link_budget / BATCHES_IN_FLIGHT_PER_LINK)
                .filter(|bytes| *bytes < conditions.options.bytes_max),
            round,
            backlog: 2 * transfer_time(incoming_bytes.fold(undecided, usize::max), bandwidth),
            bandwidth: cap_bandwidth_for_packet_loss(bandwidth, peer, conditions),
            measured_bandwidth: Some(bandwidth),
        })
    }

    /// Returns the write limits for a follower that forwards its writes to `peer`. `admitted` is
    /// the total size, in bytes, of the follower's unanswered writes.
    pub(super) fn for_follower(peer: Id, admitted: usize, conditions: &LinkAndDiskConditions) -> WriteCapacity {
        let link = conditions.link(peer);
        let round = conditions.round_trip_plus_sync_time(peer);
        let Some((probe, bandwidth_to_peer)) = link.last_received_probe().zip(link.reported_bandwidth_to_peer()) else {
            return WriteCapacity::for_unmeasured_links(round);
        };
        // A forwarded value travels to the leader, and comes back to this node in a proposal. More
        // bytes must be in flight to keep this longer path busy.
        let bandwidth = bandwidth_to_peer.min(link.measured_bandwidth_from_peer());
        let own_budget = transferable_bytes(
            bandwidth,
            conditions.target_write_latency(peer) + 2 * probe.load.round.to_duration().saturating_sub(round),
        );
        let backlog =
            probe.load.backlog.to_duration().max(2 * transfer_time(admitted + link.arriving_frame_bytes, bandwidth));
        let is_link_congested = conditions.is_link_congested(peer, backlog);
        WriteCapacity {
            writes_min: if is_link_congested { 0 } else { probe.load.writes_min },
            writes_max: probe.load.writes_max as usize,
            budget: if is_link_congested { 0 } else { own_budget.min(probe.load.budget as usize) / 2 * 3 },
            batch_bytes: Some(own_budget / BATCHES_IN_FLIGHT_PER_LINK),
            round: round.max(probe.load.round.to_duration()),
            backlog,
            bandwidth: cap_bandwidth_for_packet_loss(bandwidth, peer, conditions),
            measured_bandwidth: Some(bandwidth),
        }
    }
}
