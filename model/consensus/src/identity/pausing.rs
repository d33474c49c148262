//! Temporarily stops a node from voting and serving if it looks like a member that lost its disk,
//! although the operator may have set it up on purpose. The pause lasts as long as a *witness*
//! keeps dialing the node. A witness is a peer that has voted, and that knows a different disk
//! under this node's number. There are two cases:
//!
//! - **A restored disk that has not voted.** Two restores of one snapshot look alike. The second
//!   waits until the cluster of the first is switched off.
//! - **A single-node cluster that bootstrapped implicitly at a member's address.** `kubeadm
//!   upgrade` leaves each member with flags that name only that member, so a wiped member starts
//!   such a cluster. This pause is saved, because a supervisor restarts a node that is not ready.
//!
//! A node with a restored disk also pauses if another initial member has restored the same snapshot
//! as a single-node cluster, for example because of a leftover `--force-new-cluster`. That pause is
//! saved, and continues while the other member is unreachable, because both nodes may restart.

use super::{Fence, HandshakeMessage, Identity, Known, Origin, View};
use crate::coverage::CoveragePoint;
use crate::replica::configuration::Configuration;
use stateright::actor::Id;

impl Identity {
    /// Pauses this node, whose disk was restored from a snapshot, because the peer `witness` has
    /// reported that this node's number belongs to another disk, or was removed.
    pub(super) fn pause_restored_disk(&mut self, witness: Id) {
        CoveragePoint::RestoredDiskWaits.hit();
        self.paused_by_peer = Some(witness);
        self.is_pause_renewed = true;
    }

    /// If this disk was restored from a snapshot and is paused, returns the peer that caused the
    /// pause by reporting that this node's number belongs to another disk, or was removed.
    pub fn paused_by_peer(&self) -> Option<Id> {
        self.paused_by_peer
    }

    /// Pauses a node with a freshly restored disk if its list of initial members differs from a
    /// peer's. The peer has this cluster's name, and has answered at the address of the initial
    /// member `dialed`.
    ///
    /// `own_digest` and `peer_digest` are the digests of the two lists. A node that joined later
    /// has the digest 0.
    ///
    /// The pause ends when the same peer reports a list equal to this node's. It also ends when any
    /// peer with an equal list has voted (`has_voted`), because their cluster then exists and needs
    /// this node.
    pub fn compare_initial_members(
        &mut self,
        dialed: Id,
        has_voted: bool,
        own_digest: u64,
        peer_digest: u64,
        view: &View,
    ) {
        if own_digest == peer_digest {
            self.record.member_restored_alone.take_if(|member| *member == dialed || has_voted);
        } else if peer_digest != 0 && view.is_restored && self.may_have_lost_disk(view) {
            CoveragePoint::InitialMemberRestoredAlone.hit();
            self.record.member_restored_alone = Some(dialed);
        }
    }

    /// Whether this node may be a wiped member of another cluster: it bootstrapped a single-node
    /// cluster by itself from an empty directory, and that cluster never had another member.
    fn may_be_wiped_member(&self, view: &View) -> bool {
        let members_ever = view.settings.as_ref().map_or(view.file, |settings| settings.next_number);
        self.record.origin == Origin::Implicit
            && !view.is_restored
            && members_ever == 1
            && !self.record.awaits_migration()
    }

    /// Pauses this single-node cluster if it is probably a wiped member of `peer`'s cluster. The
    /// sign is that `peer` dials this node's address expecting one of its own members, and that
    /// `peer`'s cluster could form a quorum.
    pub(super) fn pause_if_likely_wiped_member(
        &mut self,
        peer: &HandshakeMessage,
        is_address_proven: bool,
        view: &View,
    ) {
        CoveragePoint::WitnessLacksQuorum.hit_if(peer.lacks_quorum && self.may_be_wiped_member(view));
        let evidence = &peer.disk_evidence;
        let is_its_member = evidence.is_at_its_address && evidence.of_receiver != Known::Removed;
        if self.may_be_wiped_member(view) && is_address_proven && is_its_member && !peer.lacks_quorum {
            self.set_fence(Some(Fence::SecondCluster { witness: peer.node }));
            CoveragePoint::WipedMemberPauses.hit();
            self.is_pause_renewed = true;
        }
    }

    /// Whether this node is barred from voting and serving only temporarily, as a suspected wiped
    /// member of another cluster. Such a pause ends without the operator's help.
    pub fn is_paused(&self, view: &View) -> bool {
        matches!(self.record.fence, Some(Fence::SecondCluster { .. })) && self.may_be_wiped_member(view)
    }

    /// Ends a pause unless a peer has renewed it, by dialing this node, since the previous call.
    /// Call this periodically, at an interval that is longer than the one at which members redial a
    /// lost node.
    pub fn end_pause_unless_renewed(&mut self, view: &View) {
        if !std::mem::take(&mut self.is_pause_renewed) {
            self.paused_by_peer = None;
            if self.is_paused(view) {
                CoveragePoint::PauseEnds.hit();
                self.record.fence = None;
            }
        }
    }

    /// Stops suspecting this node of being a wiped member of another cluster. Call this if the node
    /// starts at a different address than before, because the operator has then moved it on
    /// purpose.
    pub fn handle_address_change(&mut self, view: &View) {
        if self.may_be_wiped_member(view) && !self.may_have_lost_disk(view) {
            CoveragePoint::MovedOnPurpose.hit();
            let is_paused = self.is_paused(view);
            self.record.init(is_paused);
        }
    }

    /// Whether this node, `peer` and the `connected` nodes together would still not form a quorum.
    /// The result is sent as [`HandshakeMessage::lacks_quorum`] when this node dials `peer`.
    pub fn lacks_quorum(&self, peer: Id, connected: impl Iterator<Item = Id>, view: &View) -> bool {
        let configured = Configuration::of_voters(view.file);
        let members = view.settings.as_ref().map_or(&configured, |settings| settings.latest());
        !members.is_majority(&connected.chain([self.node, peer]).collect())
    }
}
