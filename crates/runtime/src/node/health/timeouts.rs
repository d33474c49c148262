//! The timeouts in force. Whatever waits for the cluster derives its patience from them, so that
//! no fixed time judges a cluster whose links or disks are slow.

use paxos_model::replica::Options;
use std::time::Duration;

/// The bandwidth that is assumed until one is measured, in bytes per second: 10 Mbit/s.
pub(crate) const ASSUMED_BANDWIDTH: u64 = 1_250_000;
/// A write at a follower passes five steps, each of which may wait for two syncs.
const ROUNDS_PER_REQUEST: u32 = 10;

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
        Timeouts { election: options.election.end, round, backlog, bandwidth: ASSUMED_BANDWIDTH }
    }

    /// The time that a request of `bytes` bytes may take while there is a leader. Add it to a time
    /// that suits fast links and disks, where it is close to zero for a small request.
    pub fn request(&self, bytes: usize) -> Duration {
        // A value travels to the leader, and from there to the followers.
        ROUNDS_PER_REQUEST * self.round + self.backlog + 2 * transfer_time(bytes, self.bandwidth)
    }
}

/// How long `bytes` bytes take at `bandwidth` bytes per second.
pub(crate) fn transfer_time(bytes: usize, bandwidth: u64) -> Duration {
    Duration::from_micros((bytes as u64).saturating_mul(1_000_000) / bandwidth.max(1))
}
