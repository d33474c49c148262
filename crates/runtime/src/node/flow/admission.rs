//! Limits the undecided writes to what the links and the disks carry in a short time.
//!
//! The leader divides what its links to a quorum carry among the origins that need a share, and
//! tells that budget in its probes. Each origin admits writes only within that budget. Further
//! writes wait at their origin, which can still refuse them as not done.

use super::conditions::{Conditions, carried};
use crate::machine::Hosted;
use crate::node::health::timeouts::{ASSUMED_BANDWIDTH, WRITES_MIN, transfer_time};
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::leader::Leader;
use paxos_model::replica::operation::operation_bytes;
use stateright::actor::Id;
use std::cmp::Reverse;
use std::time::Duration;

/// A node divides what its links carry into so many batches, which overlap.
const BATCHES: usize = 8;
/// A value is received whole before it is passed on. So many keep every link on its way busy,
/// however large they are. More would only delay the renewals behind them.
const LARGE_WRITES: usize = 3;
/// At this multiple of what the links carry, nothing more is admitted. Writes whose clients have
/// given up count against no origin's budget, so only this bounds them.
const EXCESS_MAX: f64 = 4.0;
/// A follower whose link is nearly as fast as the quorum's counts as an excess of at most this.
/// So it keeps up under overload, and still cannot stop the others.
const LAG_EXCESS_MAX: f64 = 3.0;
/// What TCP carries in a round trip if it loses one packet in a hundred.
const LOSSY_WINDOW_BYTES: f64 = 12_000.0;
/// The budget where nothing is measured.
pub(crate) const UNMEASURED_BYTES: usize = 8 << 20;
/// All origins together may have this many times the writes that fit in the leader's window.
const WINDOWS: usize = 3;

/// What the way to a quorum can take.
#[derive(Clone, Copy)]
pub(super) struct Capacity {
    /// The bytes of unanswered writes at which an origin stops admitting.
    pub(super) budget: usize,
    /// So many writes are admitted whatever their size.
    pub(super) writes_min: u8,
    /// No more writes are admitted, however small.
    pub(super) writes_max: usize,
    /// See [`Flow::batch_bytes`](paxos_model::replica::inputs::Flow::batch_bytes).
    pub(super) batch_bytes: Option<usize>,
    /// These three are as in [`Timeouts`](crate::node::Timeouts).
    pub(super) round: Duration,
    pub(super) backlog: Duration,
    pub(super) bandwidth: u64,
}

/// Small messages show no loss, so a large one may be much slower than `measured`.
fn cautious(measured: u64, peer: Id, conditions: &Conditions) -> u64 {
    measured.min((LOSSY_WINDOW_BYTES / conditions.link(peer).distance.as_secs_f64()) as u64)
}

impl Capacity {
    /// For a node whose peers send no probes.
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

    /// For a node without a way to a quorum. All that it admits will go to the next leader at once.
    pub(super) fn leaderless(members: &Configuration, conditions: &Conditions) -> Capacity {
        let budget = |peer| carried(conditions.link(peer).bandwidth_in(), conditions.target_latency(peer));
        let budget =
            members.voters().filter(|peer| *peer != conditions.id).map(budget).fold(UNMEASURED_BYTES, usize::min);
        Capacity { budget, ..Capacity::unmeasured(conditions.quorum_round(members)) }
    }

    /// `in_step` are the peers that are not catching up.
    pub(super) fn of_leader<M: Hosted>(
        leader: &Leader<M::Command>,
        is_origin: bool,
        in_step: impl Iterator<Item = Id>,
        members: &Configuration,
        conditions: &Conditions,
    ) -> Option<Capacity> {
        let round = conditions.quorum_round(members);
        let speed = |peer| Reverse(conditions.link(peer).bandwidth_out().unwrap_or(u64::MAX));
        let peer = conditions
            .limiting_peer(members, speed)
            .or(members.voters().all(|it| it == conditions.id).then_some(conditions.id))?;
        let options = &conditions.options;
        let of_disks = conditions.limiting_peer(members, |peer| Reverse(conditions.disk_target(peer))).unwrap_or(peer);
        let of_disks = conditions.disk_target(of_disks).min(options.window_bytes_max.saturating_mul(3) / 2);
        let writes_max = options.batch_max.saturating_mul(WINDOWS * options.window as usize);
        if peer == conditions.id {
            return Some(Capacity {
                budget: of_disks,
                writes_min: LARGE_WRITES as u8,
                writes_max,
                ..Capacity::unmeasured(round)
            });
        }
        let Some(bandwidth) = conditions.link(peer).bandwidth_out() else { return Some(Capacity::unmeasured(round)) };
        let of_links = carried(bandwidth, conditions.target_latency(peer));
        let target = of_links.min(of_disks);
        let sizes = leader.proposals.values().map(|it| it.bytes).chain(leader.queue.iter().map(operation_bytes::<M>));
        let (undecided, largest) = sizes.fold((0, 0), |(sum, largest), size| (sum + size, size.max(largest)));
        // One value may exceed the target by itself, and the next must be ready to follow it.
        let allowed = target + 2 * largest;
        let lag = |peer: Id| {
            let link = conditions.link(peer);
            let speed = link.bandwidth_out().filter(|speed| 2 * speed >= bandwidth && conditions.reaches(peer))?;
            link.is_saturated().then(|| carried(speed, link.queue_time(conditions.now)) as f64 / allowed as f64)
        };
        let lag =
            in_step.filter(|peer| members.is_voter(*peer)).filter_map(lag).fold(1.0, f64::max).min(LAG_EXCESS_MAX);
        let shares = |peer: &&Id| {
            conditions.reaches(**peer) && conditions.link(**peer).probe().is_some_and(|it| it.load.is_origin)
        };
        let origins = (conditions.links.keys().filter(shares).count() + usize::from(is_origin)).max(1);
        let excess = (undecided as f64 / allowed as f64).max(1.0);
        let writes_min = (LARGE_WRITES as f64 / (excess * excess) / origins as f64).round() as u8;
        // One large value makes every follower lag, so that lowers only the budget in bytes.
        let excess = excess.max(lag);
        // A renewal may wait behind values that have not reached the leader yet.
        let links = conditions.links.iter().filter(|(peer, _)| conditions.reaches(**peer));
        let coming = links.map(|(_, link)| link.arriving.max(link.probe().map_or(0, |it| it.load.admitted as usize)));
        Some(Capacity {
            writes_min,
            writes_max: writes_max.min(options.requests_max) / origins,
            budget: if excess < EXCESS_MAX { (target as f64 / (excess * excess)) as usize / origins } else { 0 },
            batch_bytes: Some(of_links / BATCHES).filter(|bytes| *bytes < conditions.options.bytes_max),
            round,
            backlog: 2 * transfer_time(coming.fold(undecided, usize::max), bandwidth),
            bandwidth: cautious(bandwidth, peer, conditions),
        })
    }

    /// For a node that forwards to `peer`, and has `admitted` bytes of unanswered writes.
    pub(super) fn through(peer: Id, admitted: usize, conditions: &Conditions) -> Capacity {
        let link = conditions.link(peer);
        let round = conditions.round(peer);
        let Some((probe, out)) = link.probe().zip(link.bandwidth_out()) else { return Capacity::unmeasured(round) };
        // A value comes back to its origin, as a proposal. That longer way needs a larger budget.
        let bandwidth = out.min(link.bandwidth_in());
        let own =
            carried(bandwidth, conditions.target_latency(peer) + 2 * probe.load.round.get().saturating_sub(round));
        let backlog = probe.load.backlog.get().max(2 * transfer_time(admitted + link.arriving, bandwidth));
        let is_congested = conditions.is_congested(peer, backlog);
        Capacity {
            writes_min: if is_congested { 0 } else { probe.load.writes_min },
            writes_max: probe.load.writes_max as usize,
            budget: if is_congested { 0 } else { own.min(probe.load.budget as usize) / 2 * 3 },
            batch_bytes: Some(own / BATCHES),
            round: round.max(probe.load.round.get()),
            backlog,
            bandwidth: cautious(bandwidth, peer, conditions),
        }
    }
}
