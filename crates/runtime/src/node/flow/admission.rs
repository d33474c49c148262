//! Limits the undecided writes to what the links and the disks can handle in a short time.
//!
//! The leader divides the capacity of its links to a quorum among the *origins*: the nodes whose
//! clients are writing. It advertises each origin's budget in its probes, and each origin admits
//! writes only within that budget. Further writes wait at their origin, which can still refuse them
//! as not executed.

use super::conditions::{Conditions, bytes_transferred};
use crate::machine::Hosted;
use crate::node::health::timeouts::{ASSUMED_BANDWIDTH, WRITES_MIN, transfer_time};
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::leader::Leader;
use paxos_model::replica::operation::operation_bytes;
use stateright::actor::Id;
use std::cmp::Reverse;
use std::time::Duration;

/// The number of overlapping batches into which a node divides the capacity of its links.
const OVERLAPPING_BATCHES: usize = 8;
/// The number of writes that are admitted regardless of size. A value is received completely before
/// it is passed on, so this many are needed to keep every link on the path busy. More would only
/// delay the lease renewals behind them.
const LARGE_WRITES: usize = 3;
/// When the undecided bytes reach this multiple of the links' capacity, nothing more is admitted.
/// Writes whose clients have given up count against no origin's budget, so this is their only
/// bound.
const EXCESS_MAX: f64 = 4.0;
/// The most that a lagging follower can raise the excess, if its link is nearly as fast as the
/// quorum's. So it keeps up under overload, but cannot stop the other nodes.
const LAG_EXCESS_MAX: f64 = 3.0;
/// The bytes that TCP carries per round trip at a packet loss of 1 %.
const LOSSY_WINDOW_BYTES: f64 = 12_000.0;
/// The budget when the links are not measured.
pub(crate) const UNMEASURED_BYTES: usize = 8 << 20;
/// All origins together may have this many times the writes that fit in the leader's window.
const WINDOWS_IN_FLIGHT: usize = 3;

/// How many writes the path to a quorum can handle.
#[derive(Clone, Copy)]
pub(super) struct Capacity {
    /// The bytes of unanswered writes at which an origin stops admitting.
    pub(super) budget: usize,
    /// The minimum number of writes admitted, regardless of size.
    pub(super) writes_min: u8,
    /// The maximum number of writes admitted, however small they are.
    pub(super) writes_max: usize,
    /// See [`Flow::batch_bytes`](paxos_model::replica::inputs::Flow::batch_bytes).
    pub(super) batch_bytes: Option<usize>,
    /// This field and the next two have the same meaning as in [`Timeouts`](crate::node::Timeouts).
    pub(super) round: Duration,
    pub(super) backlog: Duration,
    pub(super) bandwidth: u64,
}

/// Caps the `measured` bandwidth to `peer` at what TCP achieves on a lossy link. Small messages do
/// not reveal packet loss, so a large one may be much slower than measured.
fn lossy_bandwidth(measured: u64, peer: Id, conditions: &Conditions) -> u64 {
    measured.min((LOSSY_WINDOW_BYTES / conditions.link(peer).base_round_trip.as_secs_f64()) as u64)
}

impl Capacity {
    /// Returns the capacity of a node whose peers send no probes.
    pub(super) fn unmeasured(round: Duration) -> Capacity {
        Capacity {
            budget: UNMEASURED_BYTES,
            writes_min: 0,
            writes_max: WRITES_MIN,
            batch_bytes: None,
            round,
            backlog: Duration::ZERO,
            bandwidth: ASSUMED_BANDWIDTH,
        }
    }

    /// Returns the capacity of a node that has no route to a quorum. All writes that it admits will
    /// be sent to the next leader at once.
    pub(super) fn leaderless(members: &Configuration, conditions: &Conditions) -> Capacity {
        let budget = |peer| bytes_transferred(conditions.link(peer).bandwidth_in(), conditions.target_latency(peer));
        let budget =
            members.voters().filter(|peer| *peer != conditions.id).map(budget).fold(UNMEASURED_BYTES, usize::min);
        Capacity { budget, ..Capacity::unmeasured(conditions.quorum_round(members)) }
    }

    /// Returns the capacity of a leader, or `None` if it needs other voters and reaches none.
    /// `caught_up_peers` lists the peers that are not catching up.
    pub(super) fn for_leader<M: Hosted>(
        leader: &Leader<M::Command>,
        is_origin: bool,
        caught_up_peers: impl Iterator<Item = Id>,
        members: &Configuration,
        conditions: &Conditions,
    ) -> Option<Capacity> {
        let round = conditions.quorum_round(members);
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
            return Some(Capacity {
                budget: disk_budget,
                writes_min: LARGE_WRITES as u8,
                writes_max,
                ..Capacity::unmeasured(round)
            });
        }
        let Some(bandwidth) = conditions.link(peer).bandwidth_out() else { return Some(Capacity::unmeasured(round)) };
        let link_budget = bytes_transferred(bandwidth, conditions.target_latency(peer));
        let target = link_budget.min(disk_budget);
        let sizes = leader.proposals.values().map(|it| it.bytes).chain(leader.queue.iter().map(operation_bytes::<M>));
        let (undecided, largest) = sizes.fold((0, 0), |(sum, largest), size| (sum + size, size.max(largest)));
        // One value may exceed the target by itself, and the next must be ready to follow it.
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
            .min(LAG_EXCESS_MAX);
        let needs_share = |peer: &&Id| {
            conditions.reaches(**peer) && conditions.link(**peer).probe().is_some_and(|it| it.load.is_origin)
        };
        let origins = (conditions.links.keys().filter(needs_share).count() + usize::from(is_origin)).max(1);
        // The factor by which the undecided bytes exceed the allowed ones. The budget shrinks with
        // its square.
        let excess = (undecided as f64 / allowed as f64).max(1.0);
        let writes_min = (LARGE_WRITES as f64 / (excess * excess) / origins as f64).round() as u8;
        // One large value makes every follower lag, so that lowers only the budget in bytes.
        let excess = excess.max(lag);
        // A renewal may wait behind values that have not reached the leader yet.
        let links = conditions.links.iter().filter(|(peer, _)| conditions.reaches(**peer));
        let incoming_bytes =
            links.map(|(_, link)| link.arriving.max(link.probe().map_or(0, |it| it.load.admitted as usize)));
        Some(Capacity {
            writes_min,
            writes_max: writes_max.min(options.requests_max) / origins,
            budget: if excess < EXCESS_MAX { (target as f64 / (excess * excess)) as usize / origins } else { 0 },
            batch_bytes: Some(link_budget / OVERLAPPING_BATCHES).filter(|bytes| *bytes < conditions.options.bytes_max),
            round,
            backlog: 2 * transfer_time(incoming_bytes.fold(undecided, usize::max), bandwidth),
            bandwidth: lossy_bandwidth(bandwidth, peer, conditions),
        })
    }

    /// Returns the capacity of a node that forwards its writes to `peer`, and has `admitted` bytes
    /// of unanswered writes.
    pub(super) fn for_follower(peer: Id, admitted: usize, conditions: &Conditions) -> Capacity {
        let link = conditions.link(peer);
        let round = conditions.round(peer);
        let Some((probe, bandwidth_to_peer)) = link.probe().zip(link.bandwidth_out()) else {
            return Capacity::unmeasured(round);
        };
        // A value returns to its origin as a proposal. This longer path needs a larger budget.
        let bandwidth = bandwidth_to_peer.min(link.bandwidth_in());
        let own_budget = bytes_transferred(
            bandwidth,
            conditions.target_latency(peer) + 2 * probe.load.round.get().saturating_sub(round),
        );
        let backlog = probe.load.backlog.get().max(2 * transfer_time(admitted + link.arriving, bandwidth));
        let is_congested = conditions.is_congested(peer, backlog);
        Capacity {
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
