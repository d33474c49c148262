//! Decides when a node is *fenced*: barred from voting and serving.
//!
//! A *witness* is a peer that has voted or decided, and is not fenced itself. A witness may report
//! that this node's number belongs to another disk, or was removed. Whether that fences this node
//! depends on this node's disk:
//!
//! - If the disk has not voted and was not initialized, a report from any witness fences the node.
//! - If the disk has voted or was initialized, the witness must belong to the node's own cluster.
//!   Also, a report of another disk counts only if the log registered that disk later than this
//!   one.
//!
//! So two running clusters refuse each other's connections, but neither fences the other: nobody
//! can tell which is the real one. `pausing.rs` describes two kinds of disk that pause instead of
//! being fenced.

use super::{Contact, HandshakeMessage, History, Holder, Identity, Known, Origin, Refusal, StoreNumber, View};
use crate::coverage::CoveragePoint;
use crate::replica::ballot::Slot;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;

/// Why a node does not vote or serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Fence {
    /// Another disk ID is recorded for the node's number, so the node has probably lost its disk.
    /// The node may vote and serve again once a peer admits its current disk as the replacement.
    OtherStore {
        /// The peer that reported the other disk ID; this node itself if it found that ID in its
        /// own log.
        witness: Id,
        /// The other disk ID, which the reporting node has recorded for this node's number. `None`
        /// in a fence that an earlier release has saved.
        holder: Option<Holder>,
    },
    /// The node seems to have bootstrapped a second cluster in the place of an existing one. A
    /// single-node cluster only pauses: see `pausing.rs`. Any other has this fence from an earlier
    /// release.
    SecondCluster {
        /// The node of the existing cluster that revealed the conflict.
        witness: Id,
    },
    /// The node runs on a copy of its data directory instead of the original. A volume that was
    /// reverted to a snapshot is such a copy.
    Copy {
        /// The peer that detected the copy. That peer was connected to this node earlier, when the
        /// node ran on the original disk.
        witness: Id,
    },
    /// The node was removed from the cluster.
    Removed,
    /// The node's data directory is damaged, and the node asks its peers for a repair. This variant
    /// is never written to the identity file.
    Damaged {
        /// The ID of the disk that will replace the damaged one.
        successor: StoreNumber,
    },
    /// `node recover` has replaced the node's cluster with a new one.
    Succeeded {
        /// The member of the old cluster at whose address a node of the new cluster has answered.
        witness: Id,
    },
}

impl Identity {
    /// Whether this node must neither vote nor serve. That is so if it has a [`Fence`], is paused
    /// temporarily, or is waiting to be admitted to the cluster.
    pub fn is_excluded(&self) -> bool {
        self.record.fence.is_some()
            || self.record.origin == Origin::Awaiting
            || self.paused_by_peer.is_some()
            || self.record.member_restored_alone.is_some()
    }

    /// Whether this node's disk has neither a vote nor a snapshot, and so holds no data that could
    /// be lost. A disk with a vote or a snapshot may hold the only copy of some data, even if
    /// another cluster answers at the addresses of all its peers.
    pub fn has_no_vote_or_snapshot(view: &View) -> bool {
        view.history == History::Empty && !view.is_restored
    }

    /// Whether this disk is empty, and the operator has not initialized it for a new cluster.
    pub(super) fn may_have_lost_disk(&self, view: &View) -> bool {
        view.history == History::Empty && matches!(self.record.origin, Origin::Implicit | Origin::Awaiting)
    }

    pub(super) fn is_peer_in_same_cluster(&self, peer: &HandshakeMessage) -> bool {
        self.record.cluster.is_some() && self.record.cluster == peer.cluster
    }

    /// Whether this disk is obsolete, given that the log registered another disk ID for this node's
    /// number in `slot`. This disk stays valid in two cases:
    ///
    /// - Its own ID was registered in `slot` or later.
    /// - It was admitted as a replacement, and has not registered its ID yet.
    fn is_disk_replaced_in_slot(&self, slot: Slot) -> bool {
        let record = &self.record;
        let is_about_to_register = record.registered == 0 && (record.is_replacement || record.is_admitted_by_release);
        slot > record.registered && !is_about_to_register
    }

    /// Handles the handshake of a peer that cannot prove its node number, because its certificate
    /// names a host that this node does not know.
    ///
    /// The handshake matters only if this node has an empty disk, and so cannot know the members
    /// that joined after the bootstrap. If the peer reports that this node's number is taken or
    /// removed, this node believes the report and does not bootstrap a cluster.
    pub fn overhear(&mut self, peer: &HandshakeMessage, view: &View) {
        if self.may_have_lost_disk(view) && self.record.origin == Origin::Implicit {
            self.fence_if_peer_disputes_disk(peer, false, view);
        }
    }

    /// Handles a connection that has reached this node's address, but is refused because its node
    /// numbers or cluster name do not match.
    ///
    /// A wiped member may start with other flags, as node 0 of a single-node cluster. Its former
    /// peers keep dialing that address under the member's old number. `is_address_proven` is true
    /// if the dialer has shown that it is at the address that it claims, or needs no certificate.
    pub fn handle_misdirected_dial(&mut self, peer: &HandshakeMessage, is_address_proven: bool, view: &View) {
        let claims_address = peer.disk_evidence.is_at_its_address && peer.disk_evidence.of_receiver != Known::Removed;
        if self.record.origin == Origin::Implicit && claims_address && !self.is_peer_in_same_cluster(peer) {
            self.fence_if_peer_disputes_disk(peer, is_address_proven, view);
        }
    }

    /// Whether `peer` is known to run on a copy of its disk. What such a peer reports must be
    /// ignored: copies of a quorum's disks can decide things that the real cluster never did, such
    /// as a removal.
    fn is_peer_known_as_disk_copy(&self, peer: &HandshakeMessage) -> bool {
        self.record.peer_disk_ids.get(&peer.node).is_some_and(|pin| pin.is_peer_on_copied_disk(peer))
    }

    /// Whether this node should ignore that `peer` has refused its connection. A refusal is ignored
    /// if `peer` runs on a copied disk, or is not known to belong to this node's cluster. But if
    /// this node may have lost its own disk, it takes every refusal seriously.
    pub fn should_ignore_peer_refusal(&self, peer: &HandshakeMessage, view: &View) -> bool {
        let is_stranger = self.record.cluster.is_some() && !self.is_peer_in_same_cluster(peer);
        (is_stranger || self.is_peer_known_as_disk_copy(peer)) && !self.may_have_lost_disk(view)
    }

    /// Handles the part of the handshake in which `peer` reports which disk it has recorded for
    /// this node's number. That report may bar this node from voting and serving, or confirm that
    /// this node's disk is admitted as the replacement of a lost one.
    pub(super) fn handle_peer_report_on_own_disk(&mut self, peer: &HandshakeMessage, view: &View) {
        let evidence = &peer.disk_evidence;
        match evidence.of_receiver {
            _ if evidence.is_excluded => {}
            // A peer with an empty disk must not allow this node to vote again. The peer may have
            // lost its disk, too, and the two nodes would then bootstrap a second cluster.
            _ if evidence.history == History::Empty && self.record.fence.is_some() => {}
            // The peer has recorded this node's current disk. `floor` is the slot below which this
            // node's previous, lost disk may have voted. Trust the record even if the peer's own
            // disk looks empty, because the peer may have lost its applied state in a crash.
            Known::Pinned { holder, floor } if holder.store() == Some(self.record.store) => {
                if !self.is_peer_in_other_cluster(peer, view) {
                    self.on_own_disk_id_confirmed(peer, holder, floor, view);
                }
            }
            _ => self.fence_if_peer_disputes_disk(peer, true, view),
        }
    }

    /// Stops this node from voting and serving if `peer` reports that this node's number belongs to
    /// another disk, or was removed. The report is believed only if `peer` has voted or decided,
    /// and may itself still vote. The module documentation lists the further conditions.
    fn fence_if_peer_disputes_disk(&mut self, peer: &HandshakeMessage, is_address_proven: bool, view: &View) {
        let evidence = &peer.disk_evidence;
        if evidence.is_excluded || evidence.history == History::Empty {
            return;
        }
        let (fence, is_later) = match evidence.of_receiver {
            Known::Pinned { holder, .. } if holder.store() != Some(self.record.store) => (
                Fence::OtherStore { witness: peer.node, holder: Some(holder) },
                self.is_disk_replaced_in_slot(holder.registration_slot()),
            ),
            Known::Removed => (Fence::Removed, true),
            Known::Pinned { .. } | Known::Nothing => return,
        };
        if self.may_have_lost_disk(view) {
            return if view.is_restored { self.pause_restored_disk(peer.node) } else { self.set_fence(Some(fence)) };
        }
        if self.is_peer_known_as_disk_copy(peer) {
            return;
        }
        if self.is_peer_in_same_cluster(peer) {
            self.set_fence(is_later.then_some(fence));
        } else {
            CoveragePoint::OtherClusterOnlyRefused.hit();
            self.pause_if_likely_wiped_member(peer, is_address_proven, view);
        }
    }

    /// Records `fence` as the reason why this node may not vote or serve. An earlier reason is
    /// kept, unless the new one is [`Fence::Removed`].
    pub(super) fn set_fence(&mut self, fence: Option<Fence>) {
        if self.record.fence.is_none() || fence == Some(Fence::Removed) {
            self.record.fence = fence;
        }
    }

    /// Handles the verdict (accept or refuse) of a peer that this node has dialed.
    /// [`Identity::answered`] calls this method.
    pub fn heed_verdict(&mut self, peer: &HandshakeMessage, verdict: Result<(), Refusal>, view: &View) {
        // If a whole cluster was copied, its nodes regard the original nodes as copies. So believe
        // the verdict `Copy` only if it comes from a peer that this node would admit.
        let is_credible =
            || matches!(self.clone().admit(peer, Contact::default(), view), Ok(()) | Err(Refusal::BelowFloor));
        if verdict == Err(Refusal::Copy) && is_credible() {
            self.record.fence = Some(Fence::Copy { witness: peer.node });
        }
    }

    /// Handles a log entry, decided in `slot`, that registers the disk ID `store` for this node's
    /// number. If that disk has replaced this node's disk, the node stops voting and serving.
    pub(super) fn apply_own_registration(&mut self, store: StoreNumber, slot: Slot) {
        if store == self.record.store {
            if self.record.registered == 0 {
                self.record.registered = slot;
            }
        } else if self.is_disk_replaced_in_slot(slot) {
            let fence = Fence::OtherStore { witness: self.node, holder: Some(Holder::Registered(store, slot)) };
            self.set_fence(Some(fence));
        }
    }

    /// Whether this node may register its disk ID and addresses in the log, judging by the settings
    /// in `view`.
    pub fn may_register(&self, view: &View) -> bool {
        // The node may register if the log has no other disk ID for its number. It may also
        // overwrite another ID if this disk was admitted as the replacement and has not registered
        // yet.
        let is_free = view.registered_disk_id(self.node).is_none_or(|store| store == self.record.store);
        !self.is_excluded() && (is_free || !self.is_disk_replaced_in_slot(Slot::MAX))
    }
}
