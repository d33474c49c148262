//! Pauses a node whose disk looks like a lost one, but may be just what the operator wants. Such a
//! node is not fenced permanently. It pauses for as long as a witness keeps dialing it. There are
//! two cases:
//!
//! - **A restored disk that has not voted.** Two restores of one snapshot look alike. The second
//!   waits until the cluster of the first is switched off.
//! - **A single-node cluster that bootstrapped implicitly at a member's address.** `kubeadm
//!   upgrade` leaves each member with flags that name only that member, so a wiped member starts
//!   such a cluster. This pause is saved, because a supervisor restarts a node that is not ready.
//!
//! A restored disk also waits if another initial member has restored the snapshot alone, as with a
//! leftover `--force-new-cluster`. That wait is saved, and continues while the other member is
//! silent, because both nodes may restart.

use super::fencing::Dial;
use super::{Fence, Greeting, Identity, Known, Origin, Testimony, View};
use crate::coverage::LaterPoint;
use crate::replica::configuration::Configuration;
use stateright::actor::Id;

impl Identity {
    pub(super) fn wait_for(&mut self, witness: Id) {
        LaterPoint::RestoredDiskWaits.hit();
        self.waits_for = Some(witness);
        self.was_called = true;
    }

    /// The peer whose evidence makes this restored disk wait, if there is one.
    #[doc(hidden)]
    pub fn waits_for(&self) -> Option<Id> {
        self.waits_for
    }

    /// Handles the answer of a node with this cluster's name at the address of the initial member
    /// `dialed`. `digests` holds the digests of two lists of initial members: this node's, then the
    /// peer's. A node that joined later has the digest 0.
    ///
    /// A restored disk waits if the lists differ. The wait ends when the same peer reports this
    /// node's list, or when any peer with that list `has_voted`: their cluster then exists, and
    /// needs this node.
    #[doc(hidden)]
    pub fn compare_initial_members(&mut self, (dialed, has_voted): (Id, bool), digests: [u64; 2], view: &View) {
        let [own, other] = digests;
        if own == other {
            self.record.lone_founder.take_if(|founder| *founder == dialed || has_voted);
        } else if other != 0 && view.is_restored && self.may_be_lost_disk(view) {
            LaterPoint::FounderRestoredAlone.hit();
            self.record.lone_founder = Some(dialed);
        }
    }

    /// Whether this disk bootstrapped a single-node cluster implicitly from an empty directory, and
    /// that cluster never had another member.
    fn may_be_wiped_member(&self, view: &View) -> bool {
        let members_ever = view.settings.as_ref().map_or(view.file, |settings| settings.next_number);
        self.record.origin == Origin::Implicit && !view.is_restored && members_ever == 1 && !self.record.is_at_level_0()
    }

    pub(super) fn pause_if_wiped(&mut self, (peer, evidence): (&Greeting, &Testimony), dial: Dial, view: &View) {
        LaterPoint::WitnessLacksQuorum.hit_if(peer.lacks_quorum && self.may_be_wiped_member(view));
        let is_proven = !matches!(dial, Dial::Misdirected { is_proven: false });
        let is_its_member = evidence.is_at_its_address && evidence.of_receiver != Known::Removed;
        if self.may_be_wiped_member(view) && is_proven && is_its_member && !peer.lacks_quorum {
            self.fence(Some(Fence::SecondCluster { witness: peer.node }));
            LaterPoint::WipedMemberPauses.hit();
            self.was_called = true;
        }
    }

    /// Whether this node's fence is only a pause, which ends without the operator.
    #[doc(hidden)]
    pub fn is_paused(&self, view: &View) -> bool {
        matches!(self.record.fence, Some(Fence::SecondCluster { .. })) && self.may_be_wiped_member(view)
    }

    /// Call this at intervals that are longer than members take to dial a lost node's address. A
    /// pause ends after an interval in which no witness has dialed this node.
    #[doc(hidden)]
    pub fn end_listening_period(&mut self, view: &View) {
        if !std::mem::take(&mut self.was_called) {
            self.waits_for = None;
            if self.is_paused(view) {
                LaterPoint::PauseEnds.hit();
                self.record.fence = None;
            }
        }
    }

    /// Call this if the node starts at a different address than before. The operator has then moved
    /// it on purpose, so it is not a wiped member of a cluster that dials this address.
    #[doc(hidden)]
    pub fn moved(&mut self, view: &View) {
        if self.may_be_wiped_member(view) && !self.may_be_lost_disk(view) {
            LaterPoint::MovedOnPurpose.hit();
            let is_paused = self.is_paused(view);
            self.record.init(is_paused);
        }
    }

    /// Whether this node would lack a quorum even with `peer` and the `connected` nodes. Sent as
    /// [`Greeting::lacks_quorum`] when this node dials `peer`.
    #[doc(hidden)]
    pub fn lacks_quorum(&self, peer: Id, connected: impl Iterator<Item = Id>, view: &View) -> bool {
        let configured = Configuration::of_voters(view.file);
        let members = view.settings.as_ref().map_or(&configured, |settings| settings.latest());
        !members.is_quorum(&connected.chain([self.node, peer]).collect())
    }
}
