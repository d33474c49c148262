//! Tracks which peers this node refuses because their data store was replaced, and which peers
//! refuse this node for that reason.
//!
//! Such refusals are easy to miss. A node with a new store seems to work as long as it forms a
//! majority with the peers that admit it. But the other peers receive none of its votes, so the
//! cluster may not survive the next failure. Therefore `/readyz`, `/status` and the metrics report
//! each refusal.
//!
//! A refused node retries every second. A refusal that is not repeated expires, since one of the
//! two nodes has presumably stopped.

use super::advice::Advice;
use super::other_clusters::OtherClusters;
use crate::advice::NodeSetup;
use parking_lot::Mutex;
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long this node remembers that it refused a peer's disk, or that a peer refused its own,
/// unless the refusal is repeated. This must exceed the time between a refused node's attempts to
/// connect, which is up to six seconds on a slow network.
pub(super) const DISK_REFUSAL_RECORD_TTL: Duration = Duration::from_secs(10);

/// Part of the advice for a peer that must start again with an empty data directory.
const MOVE_DIRECTORY_ASIDE_ADVICE: &str =
    "move its data directory aside (`kv backup --data DIR -` prints the keys in it)";

/// Why this node refuses the disk of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// The peer had another disk before, and no operator has declared it replaced.
    Unexpected,
    /// The peer was replaced, and acknowledged writes could be lost if its new disk voted now.
    NotSafeYet,
    /// The peer was declared replaced, but its new disk is not empty: it has a log that may come
    /// from another cluster.
    NotEmpty,
    /// Two copies of the peer's data directory have been started. Either this peer runs on the
    /// copy, or this node has already admitted the copy instead of the original.
    Copy,
    /// This node cannot save the peer's disk ID.
    NotSaved,
}

/// For each node number, the latest value recorded about that node (such as why it was refused),
/// and when the value was recorded.
#[derive(Debug)]
struct RecentPeerRecords<T>(Mutex<BTreeMap<u64, (T, Instant)>>);

impl<T> Default for RecentPeerRecords<T> {
    fn default() -> Self {
        RecentPeerRecords(Mutex::default())
    }
}

impl<T: Copy> RecentPeerRecords<T> {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, (T, Instant)>> {
        self.0.lock()
    }

    /// Returns the node number and the value of each record that is younger than
    /// [`DISK_REFUSAL_RECORD_TTL`] at `now`.
    fn unexpired_records(&self, now: Instant) -> Vec<(u64, T)> {
        let notes = self.lock();
        let recent =
            notes.iter().filter(|(_, (_, noted))| now.saturating_duration_since(*noted) < DISK_REFUSAL_RECORD_TTL);
        recent.map(|(node, (note, _))| (*node, *note)).collect()
    }
}

/// Which peers this node currently refuses because of their disk IDs, and which peers refuse this
/// node because of its disk ID.
#[derive(Debug, Default)]
pub struct DiskRefusals {
    /// The peers whose connections this node refuses because of their disks, each with the reason.
    of_peers: RecentPeerRecords<RefusalReason>,
    /// The peers that refuse this node's connections because of its disk ID.
    by_peers: RecentPeerRecords<()>,
    /// The peers whose disks this node has refused at any time since it started. These records
    /// never expire.
    refused_since_start: RecentPeerRecords<()>,
    /// The peers whose configured address is answered by a node of another cluster.
    displaced: RecentPeerRecords<()>,
    /// Whether a client has mistakenly connected to the port for peers, and was refused, since this
    /// node started.
    pub(crate) has_refused_client_on_peer_port: AtomicBool,
    /// The nodes that are refused because they belong to another cluster.
    pub other_clusters: OtherClusters,
    /// Whether a peer has said that this node was removed from the cluster.
    removed: watch::Sender<bool>,
    /// This node's addresses and paths. Error messages fill them into the commands that they
    /// suggest to the operator. Set before the node starts.
    pub setup: OnceLock<NodeSetup>,
    /// The advice of a program that has no such commands. Set before the node starts.
    pub own_advice: OnceLock<&'static dyn Advice>,
}

impl DiskRefusals {
    /// Returns this node's addresses and paths, for the commands that error messages suggest to the
    /// operator. Returns placeholders if they were never set.
    pub(crate) fn node_setup_for_error_advice(&self, this_node: u64) -> &NodeSetup {
        self.setup.get_or_init(|| NodeSetup::with_placeholders(this_node))
    }

    /// Returns the words in which the node's program gives advice.
    pub(crate) fn advice(&self, this_node: u64) -> &dyn Advice {
        self.own_advice.get().copied().unwrap_or_else(|| self.node_setup_for_error_advice(this_node))
    }

    /// Records that a peer has reported that this node was removed from the cluster.
    pub(crate) fn record_own_removal(&self) {
        self.removed.send_replace(true);
    }

    /// Discards a peer's earlier report that this node was removed from the cluster. Call this when
    /// the node learns its cluster ID, because a report from before then could have come from
    /// another cluster.
    pub(crate) fn forget_own_removal(&self) {
        self.removed.send_replace(false);
    }

    /// Subscribes to whether a peer has reported that this node was removed.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    /// Notes that this node has refused the store of `peer`.
    pub(crate) fn record_refusal(&self, peer: u64, reason: RefusalReason) {
        self.of_peers.lock().insert(peer, (reason, Instant::now()));
        self.refused_since_start.lock().insert(peer, ((), Instant::now()));
    }

    /// Clears the record that this node refuses the disk of `peer`, because that disk is now
    /// accepted.
    pub(crate) fn clear_refusal(&self, peer: u64) {
        self.of_peers.lock().remove(&peer);
    }

    /// Records whether `peer` refused this node's disk in its answer to a handshake.
    pub(crate) fn record_handshake_answer(&self, peer: u64, refuses: bool) {
        let mut notes = self.by_peers.lock();
        if refuses {
            notes.insert(peer, ((), Instant::now()));
        } else {
            notes.remove(&peer);
        }
    }

    /// Notes that another cluster has answered at the address of `peer`.
    pub(crate) fn record_other_cluster_at_peer(&self, peer: u64) {
        self.displaced.lock().insert(peer, ((), Instant::now()));
    }

    /// Returns the peers at whose addresses another cluster answers.
    pub fn peers_with_other_cluster_at_address(&self) -> Vec<u64> {
        self.displaced.unexpired_records(Instant::now()).into_iter().map(|(peer, ())| peer).collect()
    }

    /// Whether a client has mistakenly connected to the port for peers, and was refused, since this
    /// node started.
    pub fn has_refused_client_on_peer_port(&self) -> bool {
        self.has_refused_client_on_peer_port.load(Ordering::Relaxed)
    }

    /// Returns the peers whose store this node refuses. Each peer comes with a text that gives the
    /// reason and tells the operator what to do. `this_node` is this node's number, for use in that
    /// text.
    pub fn refused_peers_with_advice(&self, this_node: u64) -> Vec<(u64, String)> {
        let refused = self.of_peers.unexpired_records(Instant::now());
        refused.into_iter().map(|(peer, reason)| (peer, self.advice(this_node).refused_disk(peer, reason))).collect()
    }

    /// Returns the peers whose disk this node has refused since its start.
    pub fn peers_refused_since_start(&self) -> BTreeSet<u64> {
        self.refused_since_start.lock().keys().copied().collect()
    }

    /// Returns the peers that currently refuse this node because of its disk ID.
    pub fn peers_refusing_this_node(&self) -> Vec<u64> {
        self.by_peers.unexpired_records(Instant::now()).into_iter().map(|(peer, ())| peer).collect()
    }
}

/// Explains why this node refuses the disk of `peer`, and what the operator can do.
pub(crate) fn refusal_advice(setup: &NodeSetup, peer: u64, reason: RefusalReason) -> String {
    let this_node = setup.node;
    match reason {
        RefusalReason::Unexpected if setup.is_paxos_etcd() => format!(
            "node {peer} has another store than before (the disk ID of its data directory has changed), and this \
             node refuses it. Start node {peer} on its original disk. If that disk is lost, `kv doctor` prints the \
             commands that replace the member"
        ),
        RefusalReason::Unexpected => format!(
            "node {peer} has another store than before (the disk ID of its data directory has changed), and this \
             node refuses it. If the disk of node {peer} was replaced, give that member a new node ID: `kv member \
             replace {peer} HOST:PORT`. Or, if this node has a configuration file, stop it, run `node replace CONFIG \
             {this_node} {peer}`, and start it again. If nothing was replaced, start node {peer} on its original \
             disk"
        ),
        RefusalReason::NotSafeYet => format!(
            "node {peer} was replaced, and this node admits its new data directory as soon as this node has caught \
             up with a majority of the cluster"
        ),
        RefusalReason::NotEmpty => format!(
            "node {peer} was replaced, but its new disk has data that may belong to another cluster. Stop node \
             {peer}, {MOVE_DIRECTORY_ASIDE_ADVICE}, and start it again"
        ),
        RefusalReason::Copy => format!(
            "two copies of the data directory of node {peer} were started, and this node refuses one of them. Stop \
             the refused copy for good. If it is the only one left, {MOVE_DIRECTORY_ASIDE_ADVICE}, and replace node {peer} as one \
             that lost its disk"
        ),
        RefusalReason::NotSaved => {
            format!("this node refuses node {peer}, because this node cannot save that peer's disk ID in peers.json")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_forgotten_when_it_is_withdrawn_or_not_repeated() {
        let refused = DiskRefusals::default();
        refused.record_refusal(2, RefusalReason::Unexpected);
        refused.record_handshake_answer(1, true);
        assert!(
            matches!(&*refused.refused_peers_with_advice(0), [(2, why)] if why.contains("`node replace CONFIG 0 2`"))
        );
        assert_eq!(refused.peers_refusing_this_node(), [1]);
        let later = Instant::now() + DISK_REFUSAL_RECORD_TTL;
        assert!(
            refused.of_peers.unexpired_records(later).is_empty()
                && refused.by_peers.unexpired_records(later).is_empty()
        );
        refused.clear_refusal(2);
        refused.record_handshake_answer(1, false);
        assert!(refused.refused_peers_with_advice(0).is_empty() && refused.peers_refusing_this_node().is_empty());
    }
}
