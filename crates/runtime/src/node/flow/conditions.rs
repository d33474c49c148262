//! The state of the links and of the disk at one resend tick, and the times that follow from it.

use super::links::{Link, since};
use paxos_model::replica::Options;
use paxos_model::replica::configuration::Configuration;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A disk hangs if a commit takes this time, plus so many usual ones. A commit may wait for a
/// checkpoint, and may take several syncs itself.
const COMMIT_TIME_MAX: Duration = Duration::from_millis(2500);
const HANG_COMMITS: u32 = 15;
/// An idle node sends probes on every so many ticks.
pub(super) const IDLE_TICKS: u32 = 4;
/// TCP needs about this many round trips to repair a packet that is lost twice.
pub(super) const STALL_ROUND_TRIPS: u32 = 4;
/// The shortest timeout after which TCP repeats a packet, with a margin.
const RETRANSMISSION_TIME: Duration = Duration::from_millis(300);
/// How long values may wait in the queues of a saturated link.
const QUEUE_TIME: Duration = Duration::from_millis(300);

/// The commits of this node.
#[derive(Default)]
pub(super) struct Commits {
    pub(super) done: u64,
    pub(super) running_since: Option<Instant>,
    latest: [Duration; 2],
    /// The longest recent commit, and until when it counts. One stall says little about the next
    /// commit, but its peers may be in the same stall.
    peak: Option<(Duration, Instant)>,
}

impl Commits {
    fn usual(&self) -> Duration {
        self.latest[0].min(self.latest[1])
    }

    pub(super) fn hang_time(&self) -> Duration {
        COMMIT_TIME_MAX + HANG_COMMITS * self.usual()
    }

    pub(super) fn end(&mut self, at: Instant) {
        let time = since(self.running_since.take(), at).min(COMMIT_TIME_MAX);
        self.latest = [time, self.latest[0]];
        self.peak = self.peak.filter(|(_, until)| at < *until).max(Some((time, at + 3 * time)));
        self.done += 1;
    }
}

pub(super) struct Conditions {
    pub(super) id: Id,
    pub(super) options: Options,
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
