//! The versions that peers advertise in their handshakes, and the checks on them.
//!
//! A handshake gives the range of protocol versions that its sender speaks, and the highest
//! *feature level* that it supports. A peer is refused if the two nodes have no version in common,
//! or if it does not support the cluster's level.

use super::rejection::Rejection;
use crate::MessageOf;
use crate::machine::RuntimeMachine;
use parking_lot::Mutex;
use paxos_consensus::encoding::DigestKind;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::settings::LEVEL;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// The protocol version that this binary speaks.
pub const NEWEST: u16 = 4;

/// The versions that a node advertises in its handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// The oldest protocol version that the node speaks.
    pub oldest: u16,
    /// The newest protocol version that the node speaks.
    pub newest: u16,
    /// The highest feature level that the node supports.
    pub level: u32,
}

impl Versions {
    /// The protocol versions that this binary speaks, and its default feature level. The default
    /// applies if the state machine defines no feature levels itself.
    pub const OWN: Versions = Versions { oldest: NEWEST, newest: NEWEST, level: LEVEL };
}

/// The versions that the peers have advertised, and the feature level of the cluster.
#[derive(Debug, Default)]
pub struct PeerVersions {
    level: AtomicU32,
    /// The highest feature level of this node's state machine.
    supported: OnceLock<u32>,
    peers: Mutex<BTreeMap<u64, PeerCapabilities>>,
}

/// What a peer has advertised in its handshake, and whether it is connected.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerCapabilities {
    versions: Option<Versions>,
    pub(crate) digests: DigestKind,
    /// How many connections the peer has to this node.
    connections: usize,
    /// The largest snapshot interval, in log slots, that the peer's disk has space for.
    pub(crate) snapshot_every_max: Option<u64>,
}

pub(crate) fn state_digest_kind<M: RuntimeMachine>() -> DigestKind {
    DigestKind { form: M::ENCODING_FORMAT, version: M::VERSION }
}

/// Whether `message` is part of a state comparison with a peer that computes digests differently.
/// Such digests differ even for equal states.
pub(crate) fn has_incomparable_digests<M: RuntimeMachine>(
    message: &MessageOf<M>,
    peer_digest_kind: impl FnOnce() -> DigestKind,
) -> bool {
    matches!(message, Message::Compare { .. } | Message::Compared { .. })
        && peer_digest_kind() != state_digest_kind::<M>()
}

/// A guard that counts one connection of a peer until it is dropped.
pub(crate) struct PeerConnectionCountGuard<'a>(&'a PeerVersions, u64);

impl Drop for PeerConnectionCountGuard<'_> {
    fn drop(&mut self) {
        self.0.update_capabilities(self.1, |it| it.connections -= 1);
    }
}

impl PeerVersions {
    pub(crate) fn capabilities(&self, peer: u64) -> PeerCapabilities {
        self.peers.lock().get(&peer).copied().unwrap_or_default()
    }

    pub(crate) fn update_capabilities(&self, peer: u64, change: impl FnOnce(&mut PeerCapabilities)) {
        change(self.peers.lock().entry(peer).or_default());
    }

    /// Records the highest feature `level` of this node's state machine, before the node starts.
    pub fn set_supported_feature_level(&self, level: u32) {
        self.supported.get_or_init(|| level);
    }

    /// Returns the versions that this node supports.
    pub fn own(&self) -> Versions {
        Versions { level: self.supported.get().copied().unwrap_or(LEVEL), ..Versions::OWN }
    }

    /// Records the cluster's feature level according to this node's applied state. Returns whether
    /// the level has changed.
    pub(crate) fn set_cluster_feature_level(&self, level: u32) -> bool {
        self.level.swap(level, Ordering::Relaxed) != level
    }

    /// Records the versions that `peer` has announced. Refuses the peer if the two nodes have no
    /// version in common, or if the peer does not support the feature level of the cluster.
    pub(crate) fn record_and_check_versions(&self, peer: u64, versions: Versions) -> Result<(), Rejection> {
        self.update_capabilities(peer, |it| it.versions = Some(versions));
        if !(versions.oldest..=versions.newest).contains(&NEWEST) {
            return Err(Rejection::Versions(versions.newest < NEWEST, env!("CARGO_PKG_VERSION").into()));
        }
        self.check_feature_level_support(versions)
    }

    /// Refuses a peer with these `versions` if it does not support the cluster's feature level.
    pub(crate) fn check_feature_level_support(&self, versions: Versions) -> Result<(), Rejection> {
        let level = self.level.load(Ordering::Relaxed);
        if versions.level < level {
            return Err(Rejection::Level(level, env!("CARGO_PKG_VERSION").into()));
        }
        Ok(())
    }

    /// Like [`Self::record_and_check_versions`], for a datagram. Datagrams carry no versions, so
    /// this uses those from the peer's last TCP handshake.
    pub(crate) fn check_datagram_sender(&self, peer: u64) -> Result<(), Rejection> {
        self.record_and_check_versions(peer, self.capabilities(peer).versions.ok_or(Rejection::Sender(peer))?)
    }

    /// Returns the largest snapshot interval, in log slots, that the disks of all `nodes` have
    /// space for. Nodes that have reported no limit are ignored.
    pub fn snapshot_interval_slots_max(&self, nodes: impl Iterator<Item = u64>) -> u64 {
        nodes.filter_map(|node| self.capabilities(node).snapshot_every_max).min().unwrap_or(u64::MAX)
    }

    /// Counts one more connection from `peer` to this node, until the returned guard is dropped.
    pub(crate) fn track_connection(&self, peer: u64) -> PeerConnectionCountGuard<'_> {
        self.update_capabilities(peer, |it| it.connections += 1);
        PeerConnectionCountGuard(self, peer)
    }

    /// Whether `peer` has a connection to this node.
    pub(crate) fn is_connected(&self, peer: u64) -> bool {
        self.capabilities(peer).connections > 0
    }

    /// Returns the highest feature level that each connected peer supports.
    pub fn levels(&self) -> BTreeMap<u64, u32> {
        let peers = self.peers.lock();
        peers.iter().filter_map(|(peer, it)| Some((*peer, it.versions.filter(|_| it.connections > 0)?.level))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_compared_only_with_a_peer_of_the_same_kind_of_digest() {
        use paxos_consensus::encoding::EncodingFormat;
        use paxos_store::Mvcc;
        let own = state_digest_kind::<Mvcc>();
        let kinds = [
            own,
            DigestKind::default(),
            DigestKind { version: 1, ..own },
            DigestKind { form: EncodingFormat::Nameless, ..own },
        ];
        let is_dropped = |message| kinds.map(|kind| has_incomparable_digests::<Mvcc>(&message, || kind));
        assert_eq!(is_dropped(Message::Compare { slot: 1, after: None, agreed: Some(7) }), [false, false, true, true]);
        assert_eq!(is_dropped(Message::Compared { slot: 1, after: None, digest: 7 }), [false, false, true, true]);
        assert_eq!(is_dropped(Message::Fetch { from: 0, arriving: None }), [false; 4]);
    }

    #[test]
    fn a_peer_is_refused_if_it_lacks_the_protocol_or_the_level() {
        let versions = PeerVersions::default();
        let peer = |oldest, newest, level| Versions { oldest, newest, level };
        assert_eq!(versions.record_and_check_versions(1, peer(3, 4, 0)), Ok(()));
        assert_eq!(
            versions.record_and_check_versions(2, peer(4, 9, 7)),
            Ok(()),
            "a newer peer is admitted if it also speaks our version"
        );
        assert_eq!(
            versions.record_and_check_versions(3, peer(5, 9, 7)),
            Err(Rejection::Versions(false, env!("CARGO_PKG_VERSION").into()))
        );
        versions.set_cluster_feature_level(1);
        assert!(matches!(versions.record_and_check_versions(1, peer(3, 4, 0)), Err(Rejection::Level(1, _))));
        assert!(matches!(versions.check_datagram_sender(1), Err(Rejection::Level(1, _))));
        assert!(versions.check_datagram_sender(4).is_err(), "the peer has not advertised its versions yet");
        assert_eq!(
            (versions.record_and_check_versions(1, Versions::OWN), versions.check_datagram_sender(1)),
            (Ok(()), Ok(()))
        );
    }

    #[test]
    fn the_smallest_store_of_a_member_limits_the_snapshot_interval() {
        let versions = PeerVersions::default();
        assert_eq!(versions.snapshot_interval_slots_max(0..3), u64::MAX, "no node has reported a limit");
        for (node, slots) in [(0, 9000), (1, 1024), (7, 1)] {
            versions.update_capabilities(node, |it| it.snapshot_every_max = Some(slots));
        }
        assert_eq!(versions.snapshot_interval_slots_max(0..3), 1024, "node 7 is not a member, so its limit is ignored");
    }
}
