//! The timeouts derived from measurements. Everything that waits for the cluster bases its timeout
//! on them, so that no fixed timeout fails on slow links or disks.

use crate::TIMEOUT_MS_MAX;
use paxos_model::replica::Options;
use std::time::Duration;

/// The bandwidth that is assumed until one is measured, in bytes per second: 10 Mbit/s.
pub(crate) const ASSUMED_BANDWIDTH: u64 = 1_250_000;
/// The time allowed for a request, in rounds of one round trip plus one sync. A write at a follower
/// takes five steps, each of which may wait for two syncs.
const ROUNDS_PER_REQUEST: u32 = 10;
/// A node's limit on writes in flight is this number times [`Timeouts::round`] in seconds, but
/// between `WRITES_IN_FLIGHT_MIN` and `WRITES_IN_FLIGHT_MAX`. A write takes up to five rounds, so
/// this allows 10,000 writes per second.
const WRITES_PER_ROUND_SECOND: f64 = 50_000.0;
pub(crate) const WRITES_IN_FLIGHT_MIN: usize = 1024;
const WRITES_IN_FLIGHT_MAX: usize = 14 * 1024;
/// A request's deadline is extended only if the values in flight need at least this long to
/// transfer. A shorter backlog cannot be why the request is late.
const BACKLOG_FOR_EXTENSION_MIN: Duration = Duration::from_secs(1);

/// How long a node currently expects its cluster to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The longest time for which the node waits for a candidate. It is at least the end of the
    /// configured range of election timeouts.
    pub election: Duration,
    /// One round trip to a quorum, plus one sync.
    pub round: Duration,
    /// The transfer time of the values that are in flight.
    pub backlog: Duration,
    /// A cautious estimate of the bandwidth to a quorum, in bytes per second.
    pub bandwidth: u64,
    /// The time between two read barriers that overlap. With `None`, each waits for the one before.
    pub read_spacing: Option<Duration>,
}

impl Default for Timeouts {
    fn default() -> Self {
        Timeouts::configured(&Options::default())
    }
}

impl Timeouts {
    /// Returns the timeouts that apply before anything is measured.
    pub(crate) fn configured(options: &Options) -> Self {
        let (round, backlog) = Default::default();
        Timeouts { election: options.election.end, round, backlog, bandwidth: ASSUMED_BANDWIDTH, read_spacing: None }
    }

    /// Returns the time that a request of `bytes` bytes may take while there is a leader. On fast
    /// links and disks this is close to zero for a small request, so callers add it to a fixed
    /// minimum timeout.
    pub fn request(&self, bytes: usize) -> Duration {
        // A value travels to the leader, and from there to the followers.
        ROUNDS_PER_REQUEST * self.round + self.backlog + 2 * transfer_time(bytes, self.bandwidth)
    }

    /// Returns by how much to extend a request's default deadline that expires now, if at all. The
    /// request may have been ordered behind large values that its node did not know about when it
    /// set the deadline.
    pub fn extension(&self) -> Option<Duration> {
        (self.backlog >= BACKLOG_FOR_EXTENSION_MIN)
            .then(|| self.request(0).min(Duration::from_millis(TIMEOUT_MS_MAX.into())))
    }

    /// Returns how many writes one node needs in flight to keep the cluster busy. More would only
    /// delay urgent requests.
    pub fn writes_in_flight_max(&self) -> usize {
        ((self.round.as_secs_f64() * WRITES_PER_ROUND_SECOND) as usize)
            .clamp(WRITES_IN_FLIGHT_MIN, WRITES_IN_FLIGHT_MAX)
    }
}

/// Returns how long `bytes` bytes take at `bandwidth` bytes per second.
pub(crate) fn transfer_time(bytes: usize, bandwidth: u64) -> Duration {
    Duration::from_micros((bytes as u64).saturating_mul(1_000_000) / bandwidth.max(1))
}
