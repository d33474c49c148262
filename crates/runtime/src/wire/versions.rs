//! Negotiates the version of the wire protocol with each peer, so that nodes of different releases
//! can work together.
//!
//! A connection begins with a handshake message from each side. Its version field is always
//! [`PROTOCOL`], because nodes of the first release refuse any other value. Newer nodes append the
//! range of versions that they really speak ([`Versions`]). Nodes of the first release ignore these
//! extra bytes.
//!
//! Two nodes use their highest common version. A new version only adds message types, and a node
//! sends those only to peers that can read them.
//!
//! The extra bytes also give the highest *feature level* that the node supports. The feature level
//! is a cluster-wide number that enables the features of newer releases. A peer is refused if it
//! does not support the cluster's current level. While a level is unreleased, its meaning changes
//! from one *draft* to the next, so a peer with another draft of it is refused, too.

use super::codec::PROTOCOL;
use super::rejection::Rejection;
use crate::MessageOf;
use crate::machine::Hosted;
use crate::util::mutex::Mutex;
use paxos_model::encoding::DigestKind;
use paxos_model::machine::Value;
use paxos_model::replica::message::Message;
use paxos_model::replica::settings::LEVEL;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// The newest protocol version that this binary speaks.
pub const NEWEST: u16 = 4;
/// The protocol version that added the messages for feature levels, leadership transfer and state
/// comparison. It stays fixed when [`NEWEST`] is raised.
const PROTOCOL_WITH_FEATURE_LEVELS: u16 = 4;
/// Indexed by feature level: the first protocol version that has all messages of that level. Levels
/// beyond the end of this array change only the state machine, and add no kind of message.
const PROTOCOL_BY_FEATURE_LEVEL: [u16; LEVEL as usize + 1] = [PROTOCOL, PROTOCOL_WITH_FEATURE_LEVELS];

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
    pub const OWN: Versions = Versions { oldest: PROTOCOL, newest: NEWEST, level: LEVEL };
    /// The versions that the first release supports. Its nodes do not advertise any.
    pub const RELEASED: Versions = Versions { oldest: PROTOCOL, newest: PROTOCOL, level: 0 };

    /// Returns the highest protocol version that both this binary and the peer speak, if any.
    fn common_version(self) -> Option<u16> {
        let newest = self.newest.min(Versions::OWN.newest);
        (newest >= self.oldest.max(Versions::OWN.oldest)).then_some(newest)
    }
}

/// The versions that the peers have advertised, and the feature level of the cluster.
#[derive(Debug, Default)]
pub struct PeerVersions {
    level: AtomicU32,
    /// The highest feature level of this node's state machine, and the draft number of that level.
    /// Each revision of an unreleased level has its own draft number; a released level has 0.
    supported: OnceLock<(u32, u32)>,
    peers: Mutex<BTreeMap<u64, PeerCapabilities>>,
}

/// What a peer has advertised in its handshake, and whether it is connected.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerCapabilities {
    versions: Option<Versions>,
    /// Which revision (draft) of its highest feature level the peer implements, or 0 if that level
    /// is released.
    pub(crate) draft: u32,
    /// Whether the peer accepts messages to which the sender has appended a report of its free disk
    /// space. Older releases close the connection when they receive such a report.
    pub(crate) reads_reports: bool,
    pub(crate) digests: DigestKind,
    pub(crate) reads_exact_floats: Option<bool>,
    /// How many connections the peer has to this node.
    connections: usize,
    /// The largest snapshot interval, in log slots, that the peer's disk has space for.
    pub(crate) snapshot_every_max: Option<u64>,
}

pub(crate) fn state_digest_kind<M: Hosted>() -> DigestKind {
    DigestKind { form: M::ENCODING_FORMAT, version: M::VERSION }
}

/// Whether `message` is part of a state comparison with a peer that computes digests differently.
/// Such digests differ even for equal states.
pub(crate) fn has_incomparable_digests<M: Hosted>(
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

    /// Records the highest feature `level` of this node's state machine. `draft` numbers the
    /// revision of that level while it is unreleased, and is 0 otherwise. Call this before the node
    /// starts.
    pub(crate) fn set_supported_feature_level(&self, level: u32, draft: u32) {
        self.supported.get_or_init(|| (level, draft));
    }

    /// Returns which revision (draft) of its highest feature level this node implements, or 0 if
    /// that level is released.
    pub(crate) fn own_feature_level_draft(&self) -> u32 {
        self.supported.get().map_or(0, |(_, draft)| *draft)
    }

    /// Refuses a peer that implements a different revision (draft) of an unreleased feature level
    /// that both nodes support. `level` is the peer's highest feature level.
    fn check_feature_level_draft(&self, peer: u64, level: u32) -> Result<(), Rejection> {
        let own = (self.own().level, self.own_feature_level_draft());
        let theirs = (level, self.capabilities(peer).draft);
        // Draft number 0 means that the level is released, which is newer than all its drafts. The
        // wrapping subtraction makes 0 sort last.
        let order = |(level, draft): (u32, u32)| (level, draft.wrapping_sub(1));
        let is_older = order(theirs) < order(own);
        let (level, draft) = if is_older { theirs } else { own };
        if theirs == own || draft == 0 {
            return Ok(());
        }
        let which = if is_older { "a later draft than" } else { "draft" };
        let version = format!("{} (with {which} {draft} of feature level {level})", env!("CARGO_PKG_VERSION"));
        Err(Rejection::Versions(is_older, version))
    }

    /// Whether `peer` can read every float in a `paxos_embed::Json`. `None` before a handshake.
    #[doc(hidden)]
    pub fn reads_exact_floats(&self, peer: u64) -> Option<bool> {
        self.capabilities(peer).reads_exact_floats
    }

    /// Returns the versions that this node supports.
    pub fn own(&self) -> Versions {
        Versions { level: self.supported.get().map_or(LEVEL, |(level, _)| *level), ..Versions::OWN }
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
        if versions.common_version().is_none() {
            return Err(Rejection::Versions(versions.newest < PROTOCOL, env!("CARGO_PKG_VERSION").into()));
        }
        self.check_feature_level_draft(peer, versions.level)?;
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
        self.record_and_check_versions(peer, self.capabilities(peer).versions.unwrap_or(Versions::RELEASED))
    }

    /// Whether `peer` can read `message`.
    pub(crate) fn can_peer_read_message<C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value>(
        &self,
        peer: Id,
        message: &Message<C, R, Q, A, P, I>,
    ) -> bool {
        let needed = PROTOCOL_BY_FEATURE_LEVEL[message.level() as usize];
        let spoken = |versions: Versions| versions.common_version().is_some_and(|version| version >= needed);
        needed == PROTOCOL || self.capabilities(usize::from(peer) as u64).versions.is_some_and(spoken)
    }

    /// Returns the largest snapshot interval, in log slots, that the disks of all `nodes` have
    /// space for. Nodes that have reported no limit are ignored.
    #[doc(hidden)]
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
    use paxos_model::replica::ballot::Ballot;
    use paxos_model::replica::message::Message;

    #[test]
    fn states_are_compared_only_with_a_peer_of_the_same_kind_of_digest() {
        use paxos_model::encoding::EncodingFormat;
        use paxos_model::mvcc::Mvcc;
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
        assert_eq!(versions.record_and_check_versions(1, Versions::RELEASED), Ok(()));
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
        assert!(matches!(versions.record_and_check_versions(1, Versions::RELEASED), Err(Rejection::Level(1, _))));
        assert!(matches!(versions.check_datagram_sender(1), Err(Rejection::Level(1, _))));
        assert!(versions.check_datagram_sender(4).is_err(), "the peer has not advertised its versions yet");
        assert_eq!(
            (versions.record_and_check_versions(1, Versions::OWN), versions.check_datagram_sender(1)),
            (Ok(()), Ok(()))
        );
    }

    #[test]
    fn a_peer_with_another_draft_of_a_common_level_is_refused_and_the_error_names_the_draft() {
        let versions = PeerVersions::default();
        versions.set_supported_feature_level(3, 2);
        let refusal = |level, draft| {
            versions.update_capabilities(1, |it| it.draft = draft);
            let verdict = versions.record_and_check_versions(1, Versions { level, ..Versions::OWN });
            assert_eq!(versions.check_datagram_sender(1), verdict);
            verdict.err().map(|rejection| rejection.to_string())
        };
        assert_eq!([refusal(2, 0), refusal(3, 2)], [None, None]);
        assert!(refusal(3, 1).is_some_and(|why| why.contains("a later draft than 1 of feature level 3")));
        for (level, draft) in [(3, 3), (3, 0), (4, 2)] {
            assert!(refusal(level, draft).is_some_and(|why| why.contains("with draft 2 of feature level 3")));
        }
    }

    #[test]
    fn a_message_is_sent_only_to_peers_that_can_read_it() {
        let versions = PeerVersions::default();
        let ballot = Ballot::default();
        let old: crate::Msg = Message::Prepare { ballot };
        let new: crate::Msg = Message::TakeOver { ballot, decided: 0 };
        let reads = |peer: usize| [&old, &new].map(|message| versions.can_peer_read_message(peer.into(), message));
        assert_eq!(reads(1), [true, false], "the peer has not advertised its versions yet");
        versions.record_and_check_versions(1, Versions::RELEASED).expect("the first release speaks protocol 3");
        versions.record_and_check_versions(2, Versions::OWN).expect("the peer has the same versions as this node");
        assert_eq!((reads(1), reads(2)), ([true, false], [true, true]));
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
