//! The random parameters of a run on slow links and disks: the speed of each link and disk, the
//! load, and one fault.

use super::tcp::Path;
use super::{MS, SECOND, Time};
use crate::random::Random;
use std::ops::Range;

/// The default maximum size of a request.
pub(super) const LARGE_BYTES: u64 = 3 << 19;
/// The bytes that a write takes on the wire in addition to its value.
pub(super) const WRITE_BYTES: u64 = 64;
/// More writes a second would only slow the simulation down.
const RATE_MAX: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The whole network fails, twice.
    Outage,
    /// A value of the largest size is written at the leader.
    LargeValue,
    /// Like `LargeValue`, but all nodes restart while the write is in progress.
    LargeValueAndRestart,
    LeaderDown,
    FollowerDown,
    /// A follower and the leader lose both directions between them, or one.
    Partition {
        to_leader: bool,
        from_leader: bool,
    },
    LeaderDiskHangs,
    /// Clients send three times the capacity.
    Overload,
}

#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// Each node's connection to the network. A link has the longer round trip of its two nodes.
    pub(super) access: Vec<Path>,
    pub(super) syncs: Vec<Time>,
    pub(super) uses_udp: bool,
    /// The throughput of the slowest link or disk, in bytes per second. Clients send half of it.
    pub(super) capacity: u64,
    pub(super) value_bytes: u64,
    /// The node that gets all writes; `None` if they are spread.
    pub(super) origin: Option<usize>,
    pub(super) fault: Fault,
    /// The time in which the cluster must recover: 10 s or 30 rounds, and transfers.
    pub(super) recovery: Time,
    pub(super) faulty: Range<Time>,
}

/// Returns a random number from `low` to `high`. Both bounds are frequent, and each order of
/// magnitude between them is equally likely.
fn log_uniform(random: &mut Random, low: u64, high: u64) -> u64 {
    match random.below(6) {
        0 => low,
        1 => high,
        _ => (random.within(low..2 * low) << random.below(u64::from((high / low).ilog2()) + 1)).min(high),
    }
}

impl Plan {
    pub(super) fn draw(random: &mut Random) -> Plan {
        let worst = Path {
            round_trip: log_uniform(random, MS, 300 * MS),
            bytes_per_second: if random.percent(40) { 1_250_000 } else { log_uniform(random, 1_250_000, 125_000_000) },
            lost_per_mille: *random.pick(&[0, 0, 1, 10]),
        };
        let nodes = *random.pick(&[3, 3, 5]);
        let sync = log_uniform(random, MS, SECOND);
        let is_equal = random.percent(60);
        let mut up_to = |most| if is_equal || random.percent(50) { most } else { log_uniform(random, MS, most) };
        let mut access: Vec<_> = (0..nodes).map(|_| Path { round_trip: up_to(worst.round_trip), ..worst }).collect();
        let syncs = (0..nodes).map(|_| up_to(sync)).collect();
        // A node reserves 16 MiB of disk space for proposals in flight. A slot uses its share until
        // its decision is synced too.
        let capacity = worst.capacity().min((16 << 20) * SECOND / (2 * worst.round_trip + 4 * sync)).min(12_500_000);
        let value_bytes = log_uniform(random, capacity / 2 / RATE_MAX, capacity.min(LARGE_BYTES));
        let (to_leader, from_leader) = *random.pick(&[(true, true), (true, false), (false, true)]);
        let fault = *random.pick(&[
            Fault::Outage,
            Fault::LargeValue,
            Fault::LargeValueAndRestart,
            Fault::LeaderDown,
            Fault::FollowerDown,
            Fault::Partition { to_leader, from_leader },
            Fault::LeaderDiskHangs,
            Fault::Overload,
        ]);
        // Under overload, distant nodes would fall behind, and only a quorum could be checked. So
        // all links are made equally slow.
        if fault == Fault::Overload {
            access.fill(worst);
        }
        let recovery = (10 * SECOND).max(30 * (worst.round_trip + sync)) + 4 * value_bytes * SECOND / capacity;
        // Half of the capacity is left for a large value. An election may move it three times more.
        let large = 2 * LARGE_BYTES * SECOND / capacity;
        let duration = match fault {
            Fault::Outage => log_uniform(random, 1500 * MS, 30 * SECOND),
            Fault::LargeValue => large,
            Fault::LargeValueAndRestart => 2 * large,
            Fault::Overload => 4 * recovery,
            _ => 2 * recovery,
        };
        Plan {
            access,
            syncs,
            uses_udp: random.percent(30),
            capacity,
            value_bytes,
            origin: random.percent(40).then(|| random.below(nodes) as usize),
            fault,
            recovery,
            faulty: 2 * recovery..2 * recovery + duration,
        }
    }

    pub(super) fn path(&self, src: usize, dst: usize) -> Path {
        Path { round_trip: self.access[src].round_trip.max(self.access[dst].round_trip), ..self.access[src] }
    }

    /// Returns whether a minority may fall behind. With packet loss, some connections are much
    /// slower than others for a while, and an overloaded quorum does not wait for them.
    pub(super) fn outruns_minority(&self) -> bool {
        self.fault == Fault::Overload && self.access[0].lost_per_mille > 0
    }

    /// When the node that the fault has hit must serve again. At half the capacity, catching up
    /// takes as long as the node was away.
    pub(super) fn caught_up(&self) -> Time {
        self.faulty.end + self.recovery + (self.faulty.end - self.faulty.start) * 3 / 2
    }

    /// When the clients stop.
    pub(super) fn end(&self) -> Time {
        let has_victim =
            !matches!(self.fault, Fault::Outage | Fault::LargeValue | Fault::LargeValueAndRestart | Fault::Overload);
        self.recovery
            + if has_victim || self.outruns_minority() { self.caught_up() } else { self.faulty.end + self.recovery }
    }
}
