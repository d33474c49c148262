//! Two kinds of disk look like a lost one, and may be just what the operator wants. So they are not
//! fenced for good. They pause for as long as a witness keeps calling.
//!
//! - **A restored disk that has not voted.** Two restores of one snapshot look alike. It waits
//!   until the cluster of the first is switched off.
//! - **A cluster of one that bootstrapped by itself at a member's address.** `kubeadm upgrade`
//!   leaves each member with flags that name only itself, so that is what a wiped member starts.
//!   This pause is saved: a supervisor restarts a node that is not ready.
//!
//! A restored disk also waits if another founder has restored the snapshot alone, as with a
//! forgotten `--force-new-cluster`. That wait is saved, and outlasts silence: both may restart.

use super::fencing::Dial;
use super::{Fence, Greeting, Identity, Known, Origin, Testimony, View};
use crate::coverage::LaterPoint;
use crate::replica::configuration::Configuration;
use stateright::actor::Id;

impl Identity {
    pub(super) fn wait_for(&mut self, witness: Id) {
        LaterPoint::RestoredDiskWaits.hit();
        (self.waits_for, self.was_called) = (Some(witness), true);
    }

    /// The witness for which this restored disk waits.
    #[doc(hidden)]
    pub fn waits_for(&self) -> Option<Id> {
        self.waits_for
    }

    /// A node with this cluster's name has answered at the address of founder `dialed`. `founders`
    /// has the digests of this node's list of founders and of the peer's; 0 for a node that joined.
    /// If a peer with this node's list `has_voted`, their cluster exists, and needs this node.
    #[doc(hidden)]
    pub fn compare_initial_members(&mut self, (dialed, has_voted): (Id, bool), founders: [u64; 2], view: &View) {
        let [own, other] = founders;
        if own == other {
            self.record.lone_founder.take_if(|founder| *founder == dialed || has_voted);
        } else if other != 0 && view.is_restored && self.may_be_lost_disk(view) {
            LaterPoint::FounderRestoredAlone.hit();
            self.record.lone_founder = Some(dialed);
        }
    }

    /// Whether this disk bootstrapped implicitly, empty and alone, and never had another member.
    fn may_be_wiped_member(&self, view: &View) -> bool {
        let numbers = view.settings.as_ref().map_or(view.file, |settings| settings.next_number);
        self.record.origin == Origin::Implicit && !view.is_restored && numbers == 1 && !self.record.is_at_level_0()
    }

    pub(super) fn pause_if_wiped(&mut self, (peer, told): (&Greeting, &Testimony), call: Dial, view: &View) {
        LaterPoint::WitnessLacksQuorum.hit_if(peer.lacks_quorum && self.may_be_wiped_member(view));
        let is_proven = !matches!(call, Dial::Misdirected { is_proven: false });
        let is_its_member = told.is_at_its_address && told.of_receiver != Known::Removed;
        if self.may_be_wiped_member(view) && is_proven && is_its_member && !peer.lacks_quorum {
            self.fence(Some(Fence::SecondCluster { witness: peer.node }));
            LaterPoint::WipedMemberPauses.hit();
            self.was_called = true;
        }
    }

    /// Whether the fence of this node ends by itself.
    #[doc(hidden)]
    pub fn is_paused(&self, view: &View) -> bool {
        matches!(self.record.fence, Some(Fence::SecondCluster { .. })) && self.may_be_wiped_member(view)
    }

    /// Call this at intervals that are longer than members take to dial a lost node's address.
    /// A pause ends after one without a call.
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

    /// Call this if the node starts at another address than before. Then it was put there on
    /// purpose, and is no wiped member of a cluster that has this address.
    #[doc(hidden)]
    pub fn moved(&mut self, view: &View) {
        if self.may_be_wiped_member(view) && !self.may_be_lost_disk(view) {
            LaterPoint::MovedOnPurpose.hit();
            let is_paused = self.is_paused(view);
            self.record.init(is_paused);
        }
    }

    /// The value of [`Greeting::lacks_quorum`] in a call of `peer`.
    #[doc(hidden)]
    pub fn lacks_quorum(&self, peer: Id, connected: impl Iterator<Item = Id>, view: &View) -> bool {
        let of_file = Configuration::of_voters(view.file);
        let members = view.settings.as_ref().map_or(&of_file, |settings| settings.latest());
        !members.is_quorum(&connected.chain([self.node, peer]).collect())
    }
}
