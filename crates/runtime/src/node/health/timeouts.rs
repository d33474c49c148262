//! The timeouts in force. Whatever waits for the cluster derives its patience from them, so that
//! no fixed time judges a cluster whose links or disks are slow.

use crate::TIMEOUT_MS_MAX;
use paxos_model::replica::Options;
use std::time::Duration;

/// The bandwidth that is assumed until one is measured, in bytes per second: 10 Mbit/s.
pub(crate) const ASSUMED_BANDWIDTH: u64 = 1_250_000;
/// A write at a follower passes five steps, each of which may wait for two syncs.
const ROUNDS_PER_REQUEST: u32 = 10;
/// A node can have this many writes under way for each second that a round takes, within these
/// bounds. A write takes up to five rounds, so that is enough for 10,000 writes a second.
const WRITES_PER_ROUND_SECOND: f64 = 50_000.0;
pub(crate) const WRITES_MIN: usize = 1024;
const WRITES_MAX: usize = 14 * 1024;
/// A shorter backlog is not why a request is late.
const EXTENSION_MIN: Duration = Duration::from_secs(1);

/// What a node currently expects of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The longest time for which the node waits for a candidate. It is at least the end of the
    /// configured range of election timeouts.
    pub election: Duration,
    /// One round trip to a quorum, plus one sync.
    pub round: Duration,
    /// The transfer time of the values that are under way.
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
    /// The timeouts before anything is measured.
    pub(crate) fn configured(options: &Options) -> Self {
        let (round, backlog) = Default::default();
        Timeouts { election: options.election.end, round, backlog, bandwidth: ASSUMED_BANDWIDTH, read_spacing: None }
    }

    /// The time that a request of `bytes` bytes may take while there is a leader. Add it to a time
    /// that suits fast links and disks, where it is close to zero for a small request.
    pub fn request(&self, bytes: usize) -> Duration {
        // A value travels to the leader, and from there to the followers.
        ROUNDS_PER_REQUEST * self.round + self.backlog + 2 * transfer_time(bytes, self.bandwidth)
    }

    /// By how much a default deadline that runs out now is extended. A request may have been
    /// ordered behind large values of which its node did not know when it arrived.
    pub fn extension(&self) -> Option<Duration> {
        (self.backlog >= EXTENSION_MIN).then(|| self.request(0).min(Duration::from_millis(TIMEOUT_MS_MAX.into())))
    }

    /// How many writes of one node keep the cluster busy. More would only delay urgent requests.
    pub fn writes_under_way(&self) -> usize {
        ((self.round.as_secs_f64() * WRITES_PER_ROUND_SECOND) as usize).clamp(WRITES_MIN, WRITES_MAX)
    }
}

/// How long `bytes` bytes take at `bandwidth` bytes per second.
pub(crate) fn transfer_time(bytes: usize, bandwidth: u64) -> Duration {
    Duration::from_micros((bytes as u64).saturating_mul(1_000_000) / bandwidth.max(1))
}
