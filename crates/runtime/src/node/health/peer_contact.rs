//! Logs which peers are silent, and when they are back.
//!
//! Only a leader, or a node without a leader, can detect silence: a follower does not expect
//! messages from every peer.

use crate::telemetry::log_throttle::StateChangeLogLimiter;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The minimum time without a message after which a peer counts as silent. With a long election
/// timeout, the actual threshold is higher.
const PEER_SILENCE_THRESHOLD_MIN: Duration = Duration::from_secs(3);
/// How often to check for silent peers.
const PEER_SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Tracks when each peer was last heard from.
pub(crate) struct PeerSilenceTracker {
    node: Id,
    peers: BTreeMap<Id, PeerActivity>,
    pub(crate) silent_time: Duration,
    /// The time at which this node began to expect messages from every live peer, as a leader or a
    /// node without a leader does. `None` while it is a follower.
    expects_all_peers_since: Option<Instant>,
    /// When the next check is due.
    next_check: Instant,
}

#[derive(Default)]
struct PeerActivity {
    heard: Option<Instant>,
    /// When the peer became a member, if that was after this node's start.
    added_at: Option<Instant>,
    /// When the peer fell silent, if it has been logged as silent.
    silent: Option<Instant>,
    limit: StateChangeLogLimiter,
}

impl PeerSilenceTracker {
    /// Starts to watch `peers` for silence, except `node`, which is this node. `election` is the
    /// longest election timeout.
    pub(crate) fn new(node: Id, peers: impl Iterator<Item = Id>, election: Duration, now: Instant) -> Self {
        PeerSilenceTracker {
            node,
            peers: peers.filter(|peer| *peer != node).map(|peer| (peer, PeerActivity::default())).collect(),
            silent_time: PEER_SILENCE_THRESHOLD_MIN.max(2 * election),
            expects_all_peers_since: None,
            next_check: now,
        }
    }

    /// Replaces the set of watched peers with `peers`. A new peer does not count as silent
    /// immediately, because it may not have started yet.
    pub(crate) fn set_watched_peers(&mut self, peers: impl Iterator<Item = Id>, now: Instant) {
        let mut known = std::mem::take(&mut self.peers);
        let peers = peers.filter(|peer| *peer != self.node);
        let new = || PeerActivity { added_at: Some(now), ..PeerActivity::default() };
        self.peers = peers.map(|peer| (peer, known.remove(&peer).unwrap_or_else(new))).collect();
    }

    /// Returns when each peer was last heard from. Peers that were never heard from are omitted.
    pub(crate) fn last_message_times(&self) -> Vec<(Id, Instant)> {
        self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.heard?))).collect()
    }

    /// Returns the peers that are silent although this node expects messages from them.
    pub(crate) fn silent_peers(&self) -> Vec<Id> {
        self.peers.iter().filter_map(|(id, peer)| peer.silent.map(|_| *id)).collect()
    }

    /// Records that a message from `peer` has arrived.
    pub(crate) fn record_message(&mut self, peer: Id, now: Instant) {
        let Some(known) = self.peers.get_mut(&peer) else { return };
        known.heard = Some(now);
        if let Some(since) = known.silent.take()
            && known.limit.should_log(now)
        {
            let this_node = usize::from(self.node);
            let peer = usize::from(peer);
            let seconds = now.saturating_duration_since(since).as_secs();
            tracing::info!(this_node, peer, seconds, "node {peer} is back: it was silent for {seconds} s");
        }
    }

    /// Logs the peers that have fallen silent. `expects_messages_from_all_peers` says whether this
    /// node expects messages from every live peer; a follower does not, and so cannot detect
    /// silence.
    pub(crate) fn log_silent_peers(&mut self, expects_messages_from_all_peers: bool, now: Instant) {
        if !expects_messages_from_all_peers {
            // A node that does not expect messages from all peers, such as a follower, cannot tell
            // which peers are silent.
            if self.expects_all_peers_since.take().is_some() {
                self.peers.values_mut().for_each(|peer| peer.silent = None);
            }
            return;
        }
        let since = *self.expects_all_peers_since.get_or_insert(now);
        if now < self.next_check {
            return;
        }
        self.next_check = now + PEER_SILENCE_CHECK_INTERVAL;
        let this_node = usize::from(self.node);
        for (id, peer) in &mut self.peers {
            let number = usize::from(*id);
            let heard = peer.heard.or(peer.added_at).map_or(since, |heard| heard.max(since));
            let silence = now.saturating_duration_since(heard);
            if peer.silent.is_none() && silence >= self.silent_time {
                peer.silent = Some(heard);
                if peer.limit.should_log(now) {
                    let seconds = silence.as_secs();
                    tracing::warn!(
                        this_node,
                        peer = number,
                        seconds,
                        "node {number} is silent: no message from it for {seconds} s"
                    );
                }
            }
            if let Some(left_out) = peer.limit.take_suppressed_count(now) {
                let state = if peer.silent.is_some() { "silent" } else { "reachable" };
                tracing::warn!(
                    this_node,
                    peer = number,
                    left_out,
                    "node {number} is {state}; {left_out} more changes between silent and reachable in the last \
                    minute were not logged"
                );
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests need an arbitrary `Instant`")]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_marked_silent_after_the_timeout_until_its_next_message() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut contact = PeerSilenceTracker::new(Id::from(0), (0..3).map(Id::from), second, start);
        let silent = |contact: &PeerSilenceTracker| -> Vec<usize> {
            contact.peers.iter().filter(|(_, peer)| peer.silent.is_some()).map(|(id, _)| usize::from(*id)).collect()
        };
        contact.log_silent_peers(false, start + 60 * second);
        assert!(silent(&contact).is_empty(), "a follower should not mark any peer as silent");
        let elected_at = start + 100 * second;
        contact.log_silent_peers(true, elected_at);
        contact.record_message(Id::from(1), elected_at + second);
        contact.log_silent_peers(true, elected_at + 3 * second);
        assert_eq!(silent(&contact), [2_usize]);
        contact.record_message(Id::from(2), elected_at + 4 * second);
        contact.record_message(Id::from(7), elected_at + 4 * second);
        assert!(silent(&contact).is_empty());
        contact.log_silent_peers(true, elected_at + 5 * second);
        assert_eq!(silent(&contact), [1_usize]);
        contact.set_watched_peers([0, 1, 3].map(Id::from).into_iter(), elected_at + 5 * second);
        contact.log_silent_peers(true, elected_at + 7 * second);
        assert_eq!(silent(&contact), [1_usize], "node 3 should not count as silent yet, because it was just added");
        contact.log_silent_peers(true, elected_at + 8 * second);
        assert_eq!(silent(&contact), [1_usize, 3]);
        contact.log_silent_peers(false, elected_at + 9 * second);
        assert!(silent(&contact).is_empty());
    }
}
