//! The timeouts derived from measurements. Everything that waits for the cluster bases its timeout
//! on them, so that no fixed timeout fails on slow links or disks.

use crate::TIMEOUT_MS_MAX;
use paxos_consensus::replica::Options;
use std::time::Duration;

/// The bandwidth that is assumed until one is measured, in bytes per second: 10 Mbit/s.
pub(crate) const ASSUMED_BANDWIDTH: u64 = 1_250_000;
/// The time allowed for a request, as a number of rounds. A round is one network round trip plus
/// one disk sync. A write sent to a follower takes five steps, and each step may wait for two
/// syncs.
const REQUEST_TIMEOUT_IN_ROUNDS: u32 = 10;
/// The number of concurrent writes that a node allows for each second that a consensus round
/// ([`Timeouts::round`]) takes. A write takes up to five rounds, so this allows 10,000 writes per
/// second. The resulting limit is clamped between `WRITES_IN_FLIGHT_MIN` and
/// `WRITES_IN_FLIGHT_MAX`.
const WRITES_IN_FLIGHT_PER_SECOND_OF_ROUND_TIME: f64 = 50_000.0;
pub(crate) const WRITES_IN_FLIGHT_MIN: usize = 1024;
const WRITES_IN_FLIGHT_MAX: usize = 14 * 1024;
/// A request's deadline is extended only if the values in flight need at least this long to
/// transfer. A shorter backlog cannot be why the request is late.
const DEADLINE_EXTENSION_BACKLOG_MIN: Duration = Duration::from_secs(1);

/// The node's current estimates of how long elections, consensus rounds and transfers take.
/// Timeouts are derived from these estimates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The longest time for which the node waits for a candidate to win an election. It is never
    /// less than the largest configured election timeout.
    pub election: Duration,
    /// The duration of one consensus round: a network round trip to a quorum, plus one disk sync.
    pub round: Duration,
    /// The estimated time to transfer the written values that are still in flight.
    pub backlog: Duration,
    /// A cautious estimate of the bandwidth to a quorum, in bytes per second.
    pub bandwidth: u64,
    /// The interval at which a new leadership check for linearizable reads (read barrier) may start
    /// while an earlier check is still running. `None` means that each check waits for the previous
    /// one.
    pub read_spacing: Option<Duration>,
}

impl Default for Timeouts {
    fn default() -> Self {
        Timeouts::from_options(&Options::default())
    }
}

impl Timeouts {
    /// Returns the timeouts that apply before anything is measured.
    pub(crate) fn from_options(options: &Options) -> Self {
        Timeouts {
            election: options.election.end,
            round: Default::default(),
            backlog: Default::default(),
            bandwidth: ASSUMED_BANDWIDTH,
            read_spacing: None,
        }
    }

    /// Returns the time that a request of `bytes` bytes may take while there is a leader. On fast
    /// links and disks this is close to zero for a small request, so callers add it to a fixed
    /// minimum timeout.
    pub fn request(&self, bytes: usize) -> Duration {
        // The transfer time counts twice, because a value travels to the leader, and from there to
        // the followers.
        REQUEST_TIMEOUT_IN_ROUNDS * self.round + self.backlog + 2 * transfer_time(bytes, self.bandwidth)
    }

    /// Returns the extra time to grant a request whose default deadline has just expired, or `None`
    /// to grant none. Extra time is needed if the request was queued behind large values that this
    /// node did not know about when it set the deadline.
    pub fn deadline_extension(&self) -> Option<Duration> {
        (self.backlog >= DEADLINE_EXTENSION_BACKLOG_MIN)
            .then(|| self.request(0).min(Duration::from_millis(TIMEOUT_MS_MAX.into())))
    }

    /// Returns the limit on this node's concurrent writes. The limit is just high enough to keep
    /// the cluster busy, since further writes would only delay urgent requests.
    pub fn writes_in_flight_max(&self) -> usize {
        ((self.round.as_secs_f64() * WRITES_IN_FLIGHT_PER_SECOND_OF_ROUND_TIME) as usize)
            .clamp(WRITES_IN_FLIGHT_MIN, WRITES_IN_FLIGHT_MAX)
    }
}

/// Returns how long `bytes` bytes take at `bandwidth` bytes per second.
pub(crate) fn transfer_time(bytes: usize, bandwidth: u64) -> Duration {
    Duration::from_micros((bytes as u64).saturating_mul(1_000_000) / bandwidth.max(1))
}
