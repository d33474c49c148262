//! The parameters of a run that tests flow control: the speed of each link and disk, the load, and
//! one disturbance. They cover the range in which a cluster must work with default options.

use super::ms;
use crate::random::Random;
use paxos_simulation::Link;
use std::time::Duration;

/// 10 Mbit/s.
const SLOWEST_BYTES_PER_SECOND: u64 = 1_250_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disturbance {
    /// The whole network fails twice within this time.
    Outage {
        ms: u64,
    },
    /// A value of the largest size is written at the leader.
    LargeValue,
    /// Like `LargeValue`, but all nodes restart while the write is in progress.
    LargeValueAndRestart,
    LeaderDown,
    FollowerDown,
    /// The leader and one follower lose both directions between them, or one.
    Partition {
        to_leader: bool,
        from_leader: bool,
    },
    LeaderDiskHangs,
    /// Clients send three times the capacity.
    Overload,
}

#[derive(Clone, Debug)]
pub struct Capacity {
    /// The round trip of each member to the network. A link has the longer one of its two members.
    pub round_trips_ms: Vec<u64>,
    /// How long a commit takes at each member.
    pub syncs_ms: Vec<u64>,
    pub bytes_per_second: u64,
    pub lost_per_mille: u64,
    pub uses_udp: bool,
    /// The size of each value, as the time for which it uses up the capacity.
    pub value_ms: u64,
    /// The member that gets all writes. `None` if they are spread.
    pub origin: Option<usize>,
    pub disturbance: Disturbance,
    /// The deadline of the writes of an overload, in percent of the time that a lone write takes.
    /// `None` if they have the same long deadline as all other requests.
    pub short_deadline_percent: Option<u32>,
}

/// Returns a number from `low` to `high`. Both bounds are frequent, and each order of magnitude
/// between them is equally likely.
fn draw_with_bounds(random: &mut Random, low: u64, high: u64) -> u64 {
    match random.below(6) {
        0 => low,
        1 => high,
        _ => super::log_uniform(random, low..high),
    }
}

impl Capacity {
    pub(super) fn draw(random: &mut Random) -> Capacity {
        let members = *random.pick(&[3, 3, 5]);
        let (to_leader, from_leader) = *random.pick(&[(true, true), (true, false), (false, true)]);
        let outage = Disturbance::Outage { ms: draw_with_bounds(random, 1500, 30_000) };
        let disturbance = *random.pick(&[
            outage,
            Disturbance::LargeValue,
            Disturbance::LargeValueAndRestart,
            Disturbance::LeaderDown,
            Disturbance::FollowerDown,
            Disturbance::Partition { to_leader, from_leader },
            Disturbance::LeaderDiskHangs,
            Disturbance::Overload,
        ]);
        // Under overload, distant members would fall behind, and only a quorum could be checked.
        let is_overloaded = disturbance == Disturbance::Overload;
        let are_equal = is_overloaded || random.percent(60);
        let mut draw_for_each = |most| {
            let slowest = draw_with_bounds(random, 2, most);
            let draw = |_| if are_equal || random.percent(50) { slowest } else { draw_with_bounds(random, 2, slowest) };
            Vec::from_iter((0..members).map(draw))
        };
        Capacity {
            round_trips_ms: draw_for_each(300),
            syncs_ms: draw_for_each(1000),
            // Each byte costs CPU time, so only the slowest links are overloaded.
            bytes_per_second: SLOWEST_BYTES_PER_SECOND * if is_overloaded { 1 } else { *random.pick(&[1, 1, 1, 2, 4]) },
            lost_per_mille: *random.pick(&[0, 0, 1, 10]),
            uses_udp: random.percent(30),
            value_ms: draw_with_bounds(random, 20, 1000),
            origin: random.percent(40).then(|| random.below(members) as usize),
            disturbance,
            short_deadline_percent: (is_overloaded && random.percent(60)).then(|| 150 + random.below(200) as u32),
        }
    }

    fn link_with(&self, round_trip_ms: u64) -> Link {
        let Capacity { bytes_per_second, lost_per_mille, .. } = *self;
        Link { latency: ms(round_trip_ms) / 2, bytes_per_second, lost_per_mille, ..Link::default() }
    }

    pub(in crate::simulator) fn link(&self, from: usize, to: usize) -> Link {
        self.link_with(self.round_trips_ms[from].max(self.round_trips_ms[to]))
    }

    pub(in crate::simulator) fn slowest_link(&self) -> Link {
        self.link_with(self.round_trips_ms.iter().copied().max().unwrap_or(0))
    }

    pub(in crate::simulator) fn slowest_sync(&self) -> Duration {
        ms(self.syncs_ms.iter().copied().max().unwrap_or(0))
    }
}
