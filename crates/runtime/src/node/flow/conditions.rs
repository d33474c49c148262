//! The state of the links and of the disk at one resend tick, and the times that follow from it.

use super::commits::{COMMIT_TIME_MAX, Commits, DISK_BANDWIDTH_MIN};
use super::links::{Link, since};
use crate::memory::Gauge;
use paxos_model::replica::Options;
use paxos_model::replica::configuration::Configuration;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// An idle node sends probes on every so many ticks.
pub(super) const IDLE_TICKS: u32 = 4;
/// TCP needs about this many round trips to repair a packet that is lost twice.
pub(super) const STALL_ROUND_TRIPS: u32 = 4;
/// The shortest timeout after which TCP repeats a packet, with a margin.
const RETRANSMISSION_TIME: Duration = Duration::from_millis(300);
/// How long values may wait in the queues of a saturated link.
const QUEUE_TIME: Duration = Duration::from_millis(300);

pub(crate) struct Conditions {
    pub(super) id: Id,
    pub(super) options: Options,
    pub(super) memory: Gauge,
    pub(super) now: Instant,
    pub(super) links: BTreeMap<Id, Link>,
    pub(super) commits: Commits,
}

impl Conditions {
    pub(super) fn link(&self, peer: Id) -> Link {
        self.links.get(&peer).copied().unwrap_or_default()
    }

    fn running_commit(&self) -> Duration {
        self.commits.running_since.map_or(Duration::ZERO, |at| since(Some(at), self.now))
    }

    pub(super) fn disk_hangs(&self) -> bool {
        self.running_commit() > self.commits.hang_time()
    }

    /// How long a commit of `node` takes. A peer that does not tell is taken to be like this node.
    pub(super) fn sync(&self, node: Id) -> Duration {
        let own = || {
            let peak = self.commits.peak.filter(|(_, until)| self.now < *until).map(|(time, _)| time);
            let running = (!self.disk_hangs()).then(|| self.running_commit());
            self.commits.usual().max(peak.max(running).unwrap_or_default())
        };
        self.link(node).probe().map_or_else(own, |probe| probe.load.sync.get()).min(COMMIT_TIME_MAX)
    }

    /// A round trip to `peer` without queues, and a sync at the slower end.
    pub(super) fn round(&self, peer: Id) -> Duration {
        self.link(peer).distance + self.sync(peer).max(self.sync(self.id))
    }

    /// The longest silence of a healthy link.
    pub(super) fn silence(&self, peer: Id) -> Duration {
        RETRANSMISSION_TIME + IDLE_TICKS * self.options.resend + STALL_ROUND_TRIPS * self.link(peer).round_trip()
    }

    /// Whether bytes get through in both directions, as far as this node can tell.
    pub(super) fn reaches(&self, peer: Id) -> bool {
        let link = self.link(peer);
        let quiet = link.probe().map(|probe| probe.quiet.get().max(since(link.heard, self.now)));
        link.is_connected && quiet.is_none_or(|quiet| quiet < self.silence(peer))
    }

    /// How long a write may take that passes the link to `peer` while it is saturated. The bytes
    /// that the link carries in this time keep it busy.
    pub(super) fn target_latency(&self, peer: Id) -> Duration {
        QUEUE_TIME + 3 * self.link(peer).distance + 5 * self.sync(peer).max(self.sync(self.id))
    }

    /// The same bytes for the disks of this node and of `peer`. Their latency counts in place of
    /// the time of their commits, which grows with the bytes in flight.
    pub(super) fn disk_target(&self, peer: Id) -> usize {
        let link = self.link(peer);
        let own = self.commits.speed();
        let other = link.probe().map_or(own, |probe| probe.load.disk);
        let bandwidth = DISK_BANDWIDTH_MIN.max(own.bandwidth.min(other.bandwidth).into());
        carried(bandwidth, QUEUE_TIME + 3 * link.distance + 5 * own.latency.get().max(other.latency.get()))
    }

    /// Whether the queues to `peer` are so much longer than the expected `backlog` that further
    /// values should wait outside them.
    pub(super) fn is_congested(&self, peer: Id, backlog: Duration) -> bool {
        self.link(peer).queue_time(self.now) > backlog + self.silence(peer) + 4 * self.target_latency(peer)
            && self.reaches(peer)
    }

    /// The worst peer of the best quorum, where a lower `cost` is better. `None` if this node
    /// needs no peer, or reaches none.
    pub(super) fn limiting_peer<T: Ord>(&self, members: &Configuration, cost: impl Fn(Id) -> T) -> Option<Id> {
        let needed = members.voters().count() / 2 + usize::from(!members.is_voter(self.id));
        let mut peers: Vec<Id> = members.voters().filter(|peer| self.reaches(*peer)).collect();
        peers.sort_by_key(|peer| cost(*peer));
        peers.into_iter().take(needed).next_back()
    }

    /// The round of the best quorum.
    pub(super) fn quorum_round(&self, members: &Configuration) -> Duration {
        self.round(self.limiting_peer(members, |peer| self.round(peer)).unwrap_or(self.id))
    }
}

/// The bytes that `bandwidth` bytes per second carry in `time`.
pub(super) fn carried(bandwidth: u64, time: Duration) -> usize {
    (bandwidth as f64 * time.as_secs_f64()) as usize
}
