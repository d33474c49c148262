//! The measured state of the network links and the disk at one moment, and the time estimates that
//! flow control derives from it.

use super::commits::{COMMIT_TIME_MAX, DISK_BANDWIDTH_MIN, DiskCommitStats};
use super::links::{Link, time_since};
use crate::memory::Gauge;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::Configuration;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// An idle node sends a probe to measure each link once per this many firings of the resend timer.
pub(super) const IDLE_PROBE_INTERVAL_TICKS: u32 = 4;
/// TCP needs about this many round trips to recover a packet that is lost twice.
pub(super) const TCP_LOSS_RECOVERY_ROUND_TRIPS: u32 = 4;
/// TCP's minimum retransmission timeout, plus a margin.
const TCP_RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(300);
/// The target for how long client data may wait in the send queues of a saturated link.
const VALUE_QUEUE_TIME_MAX: Duration = Duration::from_millis(300);

/// The measurements of this node's links and disk at one moment, on which flow control bases its
/// decisions.
pub(crate) struct LinkAndDiskConditions {
    pub(super) id: Id,
    pub(super) options: Options,
    pub(super) memory: Gauge,
    pub(super) now: Instant,
    pub(super) links: BTreeMap<Id, Link>,
    pub(super) commits: DiskCommitStats,
}

impl LinkAndDiskConditions {
    pub(super) fn link(&self, peer: Id) -> Link {
        self.links.get(&peer).copied().unwrap_or_default()
    }

    fn current_commit_elapsed_time(&self) -> Duration {
        self.commits.running_since.map_or(Duration::ZERO, |at| time_since(Some(at), self.now))
    }

    pub(super) fn is_disk_hung(&self) -> bool {
        self.current_commit_elapsed_time() > self.commits.disk_hang_timeout()
    }

    /// Returns how long a commit takes at `node`. A peer that has not reported this is assumed to
    /// be as fast as this node.
    pub(super) fn sync_time(&self, node: Id) -> Duration {
        let own = || {
            let peak = self.commits.peak.filter(|(_, until)| self.now < *until).map(|(time, _)| time);
            let running = (!self.is_disk_hung()).then(|| self.current_commit_elapsed_time());
            self.commits.usual_commit_duration().max(peak.max(running).unwrap_or_default())
        };
        self.link(node)
            .last_received_probe()
            .map_or_else(own, |probe| probe.load.sync.to_duration())
            .min(COMMIT_TIME_MAX)
    }

    /// Returns the time of one *round* with `peer`: a round trip without queueing, plus a sync at
    /// the slower node.
    pub(super) fn round_trip_plus_sync_time(&self, peer: Id) -> Duration {
        self.link(peer).base_round_trip + self.sync_time(peer).max(self.sync_time(self.id))
    }

    /// Returns the longest time for which a healthy link to `peer` can be silent.
    pub(super) fn healthy_link_silence_max(&self, peer: Id) -> Duration {
        TCP_RETRANSMISSION_TIMEOUT
            + IDLE_PROBE_INTERVAL_TICKS * self.options.resend
            + TCP_LOSS_RECOVERY_ROUND_TRIPS * self.link(peer).round_trip()
    }

    /// Whether data gets through to and from `peer`, as far as this node can determine.
    pub(super) fn is_peer_reachable(&self, peer: Id) -> bool {
        let link = self.link(peer);
        let quiet = link
            .last_received_probe()
            .map(|probe| probe.quiet.to_duration().max(time_since(link.last_byte_at, self.now)));
        link.is_connected && quiet.is_none_or(|quiet| quiet < self.healthy_link_silence_max(peer))
    }

    /// Returns the target latency of a write while the link to `peer` is saturated. Having this
    /// much transfer time's worth of data in flight is enough to keep the link busy.
    pub(super) fn target_write_latency(&self, peer: Id) -> Duration {
        VALUE_QUEUE_TIME_MAX
            + 3 * self.link(peer).base_round_trip
            + 5 * self.sync_time(peer).max(self.sync_time(self.id))
    }

    /// Returns how many bytes must be in flight to keep the disks of this node and `peer` busy. The
    /// estimate uses the disks' base latency, because their measured commit time itself grows with
    /// the bytes in flight.
    pub(super) fn bytes_to_keep_disks_busy(&self, peer: Id) -> usize {
        let link = self.link(peer);
        let own = self.commits.speed();
        let other = link.last_received_probe().map_or(own, |probe| probe.load.disk);
        let bandwidth = DISK_BANDWIDTH_MIN.max(own.bandwidth.min(other.bandwidth).into());
        transferable_bytes(
            bandwidth,
            VALUE_QUEUE_TIME_MAX
                + 3 * link.base_round_trip
                + 5 * own.latency.to_duration().max(other.latency.to_duration()),
        )
    }

    /// Whether the queueing delay to `peer` exceeds the expected `backlog` by so much that further
    /// values should be held back.
    pub(super) fn is_link_congested(&self, peer: Id, backlog: Duration) -> bool {
        self.link(peer).outbound_queue_delay(self.now)
            > backlog + self.healthy_link_silence_max(peer) + 4 * self.target_write_latency(peer)
            && self.is_peer_reachable(peer)
    }

    /// Returns the peer that limits the speed of the best quorum. That quorum consists of the
    /// reachable voters with the lowest `cost`, and the result is the one among them with the
    /// highest cost. Returns `None` if this node is a quorum by itself, or reaches no voter.
    pub(super) fn quorum_bottleneck_peer<T: Ord>(&self, members: &Configuration, cost: impl Fn(Id) -> T) -> Option<Id> {
        let needed = members.voters().count() / 2 + usize::from(!members.is_voter(self.id));
        let mut peers: Vec<Id> = members.voters().filter(|peer| self.is_peer_reachable(*peer)).collect();
        peers.sort_by_key(|peer| cost(*peer));
        peers.into_iter().take(needed).next_back()
    }

    /// Returns the time of a round trip to the fastest quorum, plus a sync.
    pub(super) fn quorum_round_trip_plus_sync(&self, members: &Configuration) -> Duration {
        self.round_trip_plus_sync_time(
            self.quorum_bottleneck_peer(members, |peer| self.round_trip_plus_sync_time(peer)).unwrap_or(self.id),
        )
    }
}

/// Returns how many bytes are transferred in `time` at `bandwidth` bytes per second.
pub(super) fn transferable_bytes(bandwidth: u64, time: Duration) -> usize {
    (bandwidth as f64 * time.as_secs_f64()) as usize
}
