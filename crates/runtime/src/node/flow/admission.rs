//! Limits the undecided writes to what the links and the disks can handle in a short time.
//!
//! The leader divides the capacity of its links to a quorum among the *origins*: the nodes whose
//! clients are writing. It advertises each origin's budget in its probes, and each origin admits
//! writes only within that budget. Further writes wait at their origin, which can still refuse them
//! as not executed.

use super::conditions::{LinkAndDiskConditions, bytes_transferred};
use crate::machine::Hosted;
use crate::node::health::timeouts::{ASSUMED_BANDWIDTH, WRITES_IN_FLIGHT_MIN, transfer_time};
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::leader::Leader;
use paxos_model::replica::operation::operation_bytes;
use stateright::actor::Id;
use std::cmp::Reverse;
use std::time::Duration;

/// A node divides the bytes that its links can have in flight into this many batches, which overlap
/// in time.
const OVERLAPPING_BATCHES: usize = 8;
/// The number of unanswered writes that are allowed regardless of their size. A node receives a
/// value completely before it passes the value on, so this many are needed to keep every link on
/// the path busy. More would only delay the lease renewals behind them.
const WRITES_OF_ANY_SIZE: usize = 3;
/// When the leader's undecided bytes reach this multiple of the links' capacity, no node may submit
/// more writes. Writes whose clients have given up no longer count against any node's byte budget,
/// so this is the only bound on them.
const OVERLOAD_FACTOR_MAX: f64 = 4.0;
/// A lagging follower whose link is nearly as fast as the quorum's makes the leader throttle
/// writes, as if the undecided bytes were up to this multiple of the links' capacity. So that
/// follower keeps up under overload. The value is below `OVERLOAD_FACTOR_MAX`, so it cannot stop
/// all writes.
const LAG_OVERLOAD_FACTOR_MAX: f64 = 3.0;
/// The bytes that TCP carries per round trip at a packet loss of 1 %.
const LOSSY_WINDOW_BYTES: f64 = 12_000.0;
/// The limit on the bytes of a node's unanswered writes while its links are not measured.
pub(crate) const UNMEASURED_BUDGET_BYTES: usize = 8 << 20;
/// All nodes together may have enough unanswered writes to fill the leader's window of undecided
/// slots this many times.
const WINDOWS_IN_FLIGHT: usize = 3;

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
    /// The size limit of a batch: see
    /// [`Flow::batch_bytes`](paxos_model::replica::inputs::Flow::batch_bytes).
    pub(super) batch_bytes: Option<usize>,
    /// One round trip to a quorum, plus one sync.
    pub(super) round: Duration,
    /// The transfer time of the values that are in flight.
    pub(super) backlog: Duration,
    /// A cautious estimate of the bandwidth to a quorum, in bytes per second.
    pub(super) bandwidth: u64,
}

/// Caps the `measured` bandwidth to `peer` at what TCP achieves on a lossy link. Small messages do
/// not reveal packet loss, so a large one may be much slower than measured.
fn lossy_bandwidth(measured: u64, peer: Id, conditions: &LinkAndDiskConditions) -> u64 {
    measured.min((LOSSY_WINDOW_BYTES / conditions.link(peer).base_round_trip.as_secs_f64()) as u64)
}

impl WriteCapacity {
    /// Returns the default limits, for a node whose links are not measured because its peers send
    /// no probes.
    pub(super) fn unmeasured(round: Duration) -> WriteCapacity {
        WriteCapacity {
            budget: UNMEASURED_BUDGET_BYTES,
            writes_min: 0,
            writes_max: WRITES_IN_FLIGHT_MIN,
            batch_bytes: None,
            round,
            backlog: Duration::ZERO,
            bandwidth: ASSUMED_BANDWIDTH,
        }
    }

    /// Returns the limits for a node that has no route to a quorum. They follow the slowest link,
    /// because all waiting writes will be sent in one burst to the next leader, which may be any
    /// voter.
    pub(super) fn leaderless(members: &Configuration, conditions: &LinkAndDiskConditions) -> WriteCapacity {
        let budget = |peer| bytes_transferred(conditions.link(peer).bandwidth_in(), conditions.target_latency(peer));
        let budget = members
            .voters()
            .filter(|peer| *peer != conditions.id)
            .map(budget)
            .fold(UNMEASURED_BUDGET_BYTES, usize::min);
        WriteCapacity { budget, ..WriteCapacity::unmeasured(conditions.quorum_round_time(members)) }
    }

    /// Returns the limits for a leader, or `None` if it needs other voters for a quorum and reaches
    /// none. `is_origin` says whether the leader's own clients need a share of the capacity.
    /// `caught_up_peers` lists the peers that are not catching up.
    pub(super) fn for_leader<M: Hosted>(
        leader: &Leader<M::Command>,
        is_origin: bool,
        caught_up_peers: impl Iterator<Item = Id>,
        members: &Configuration,
        conditions: &LinkAndDiskConditions,
    ) -> Option<WriteCapacity> {
        let round = conditions.quorum_round_time(members);
        let speed = |peer| Reverse(conditions.link(peer).bandwidth_out().unwrap_or(u64::MAX));
        let peer = conditions
            .limiting_peer(members, speed)
            .or(members.voters().all(|it| it == conditions.id).then_some(conditions.id))?;
        let options = &conditions.options;
        let slowest_disk =
            conditions.limiting_peer(members, |peer| Reverse(conditions.disk_budget_bytes(peer))).unwrap_or(peer);
        let disk_budget =
            conditions.disk_budget_bytes(slowest_disk).min(options.window_bytes_max.saturating_mul(3) / 2);
        let writes_max = options.batch_max.saturating_mul(WINDOWS_IN_FLIGHT * options.window as usize);
        if peer == conditions.id {
            return Some(WriteCapacity {
                budget: disk_budget,
                writes_min: WRITES_OF_ANY_SIZE as u8,
                writes_max,
                ..WriteCapacity::unmeasured(round)
            });
        }
        let Some(bandwidth) = conditions.link(peer).bandwidth_out() else {
            return Some(WriteCapacity::unmeasured(round));
        };
        let link_budget = bytes_transferred(bandwidth, conditions.target_latency(peer));
        let target = link_budget.min(disk_budget);
        let sizes = leader.proposals.values().map(|it| it.bytes).chain(leader.queue.iter().map(operation_bytes::<M>));
        let (undecided, largest) = sizes.fold((0, 0), |(sum, largest), size| (sum + size, size.max(largest)));
        // A single value may be larger than `target`, and a second one must be ready to follow it.
        // So allow for two of the largest values in addition.
        let allowed = target + 2 * largest;
        let lag = |peer: Id| {
            let link = conditions.link(peer);
            let speed = link.bandwidth_out().filter(|speed| 2 * speed >= bandwidth && conditions.reaches(peer))?;
            link.is_saturated()
                .then(|| bytes_transferred(speed, link.queue_time(conditions.now)) as f64 / allowed as f64)
        };
        let lag = caught_up_peers
            .filter(|peer| members.is_voter(*peer))
            .filter_map(lag)
            .fold(1.0, f64::max)
            .min(LAG_OVERLOAD_FACTOR_MAX);
        let needs_share = |peer: &&Id| {
            conditions.reaches(**peer) && conditions.link(**peer).probe().is_some_and(|it| it.load.is_origin)
        };
        let origins = (conditions.links.keys().filter(needs_share).count() + usize::from(is_origin)).max(1);
        // The factor by which the undecided bytes exceed the allowed ones. The budget shrinks with
        // its square.
        let excess = (undecided as f64 / allowed as f64).max(1.0);
        let writes_min = (WRITES_OF_ANY_SIZE as f64 / (excess * excess) / origins as f64).round() as u8;
        // A follower's lag lowers only the budget in bytes, not `writes_min`, because even a single
        // large value makes every follower lag.
        let excess = excess.max(lag);
        // Count the values that have not reached the leader yet toward the backlog, because a lease
        // renewal may wait behind them.
        let links = conditions.links.iter().filter(|(peer, _)| conditions.reaches(**peer));
        let incoming_bytes = links
            .map(|(_, link)| link.arriving_frame_bytes.max(link.probe().map_or(0, |it| it.load.admitted as usize)));
        Some(WriteCapacity {
            writes_min,
            writes_max: writes_max.min(options.requests_max) / origins,
            budget: if excess < OVERLOAD_FACTOR_MAX {
                (target as f64 / (excess * excess)) as usize / origins
            } else {
                0
            },
            batch_bytes: Some(link_budget / OVERLAPPING_BATCHES).filter(|bytes| *bytes < conditions.options.bytes_max),
            round,
            backlog: 2 * transfer_time(incoming_bytes.fold(undecided, usize::max), bandwidth),
            bandwidth: lossy_bandwidth(bandwidth, peer, conditions),
        })
    }

    /// Returns the capacity of a node that forwards its writes to `peer`, and has `admitted` bytes
    /// of unanswered writes.
    pub(super) fn for_follower(peer: Id, admitted: usize, conditions: &LinkAndDiskConditions) -> WriteCapacity {
        let link = conditions.link(peer);
        let round = conditions.round_time(peer);
        let Some((probe, bandwidth_to_peer)) = link.probe().zip(link.bandwidth_out()) else {
            return WriteCapacity::unmeasured(round);
        };
        // A forwarded value travels to the leader, and comes back to this node in a proposal. More
        // bytes must be in flight to keep this longer path busy.
        let bandwidth = bandwidth_to_peer.min(link.bandwidth_in());
        let own_budget = bytes_transferred(
            bandwidth,
            conditions.target_latency(peer) + 2 * probe.load.round.get().saturating_sub(round),
        );
        let backlog = probe.load.backlog.get().max(2 * transfer_time(admitted + link.arriving_frame_bytes, bandwidth));
        let is_congested = conditions.is_congested(peer, backlog);
        WriteCapacity {
            writes_min: if is_congested { 0 } else { probe.load.writes_min },
            writes_max: probe.load.writes_max as usize,
            budget: if is_congested { 0 } else { own_budget.min(probe.load.budget as usize) / 2 * 3 },
            batch_bytes: Some(own_budget / OVERLAPPING_BATCHES),
            round: round.max(probe.load.round.get()),
            backlog,
            bandwidth: lossy_bandwidth(bandwidth, peer, conditions),
        }
    }
}
