//! The rules for clusters at feature level 0, and for peers of the first two releases. A new
//! cluster needs none of them. [`Identity::apply_legacy_rule`] is their only way to change a record.
//!
//! At level 0 a cluster has no ID, so a node cannot tell its own cluster from another. A disk that
//! bootstrapped implicitly is then fenced by a witness that has its address for an older disk. If
//! each has such evidence against the other, the younger one is fenced. Only these rules compare
//! the times at which disks were created.
//!
//! Level 0 has no members in its log, so each peer admits the successor of a lost disk by itself,
//! once it has applied a slot that was proposed after that disk appeared. A quorum without the lost
//! disk has then promised the leader's ballot. With more than three nodes, every other node must
//! have restarted since the loss, because a candidate may hold the lost disk's promise. The lost
//! disk must never return.

use super::fencing::Dial;
use super::{
    Contact, Fence, Greeting, History, Holder, Identity, Known, Origin, Pin, Record, Refusal, StoreNumber, Testimony,
    View,
};
use crate::replica::ballot::Slot;
use stateright::actor::Id;

/// Evidence that only these rules use.
pub(super) enum LegacyEvidence<'a> {
    /// A witness denies a disk at level 0 its number.
    Witness(&'a Greeting, &'a Testimony, Dial),
    /// A node of an early release gives no evidence but its verdict.
    Verdict(Id, Result<(), Refusal>),
    /// A peer at level 0 may say that another node has admitted it in place of a lost disk.
    Successor(&'a Greeting, &'a Testimony),
    /// A read that began after this new disk had connected has ended at this slot.
    Barrier(Id, StoreNumber, Slot),
}

impl Record {
    pub(super) fn is_at_level_0(&self) -> bool {
        self.cluster.is_none() && !self.begins_at_level_1
    }
}

impl Pin {
    /// A node of an earlier release knows no floors, so its peers enforce the floor for it.
    pub(super) fn delays_legacy_peer(&self, peer: &Greeting, view: &View) -> bool {
        peer.testimony.is_none() && view.applied < self.floor
    }
}

impl Identity {
    pub(super) fn apply_legacy_rule(&mut self, evidence: LegacyEvidence<'_>, view: &View) {
        match evidence {
            LegacyEvidence::Witness(peer, told, call) => self.handle_witness_at_level_0((peer, told), call, view),
            LegacyEvidence::Verdict(peer, verdict) => self.handle_legacy_verdict(peer, verdict, view),
            LegacyEvidence::Successor(peer, told) => {
                let Some(pin) = self.record.pins.get_mut(&peer.node) else { return };
                let is_new = pin.lost.and_then(Holder::store) != Some(peer.store);
                if pin.holder == Holder::Expected && told.is_replacement && is_new && told.registered == 0 {
                    let holder = Holder::Admitted(peer.store);
                    let runs = told.runs.clone();
                    *pin = Pin { holder, floor: told.floor, lost: pin.lost, runs, created: 0 };
                }
            }
            LegacyEvidence::Barrier(peer, store, barrier) => {
                let Some(pin) = self.record.pins.get_mut(&peer) else { return };
                if view.applied > barrier {
                    pin.replace_disk(Holder::Admitted(store), barrier);
                }
            }
        }
    }

    /// Whether a node without a cluster ID follows a registration that a peer has `told`. A peer
    /// that refuses this disk may be of a second cluster, and the pin is this node's evidence
    /// against it.
    pub(super) fn trusts_without_id(&self, told: &Testimony) -> bool {
        told.is_replacement && !self.is_refused_by(told)
    }

    /// A cluster with an ID gives that to the disks that it admits. At level 0, and beside an early
    /// release, there is only the peer's word.
    pub(super) fn was_admitted_without_id(&self, told: &Testimony) -> bool {
        told.is_replacement && self.record.cluster.is_none() || told.is_admitted_by_release
    }

    /// Whether this node has pinned at least half of the `nodes` nodes of a configuration file,
    /// counting itself. Otherwise the unknown ones could bootstrap a second cluster from that file.
    pub fn has_met_majority_of(&self, nodes: usize) -> bool {
        let is_known = |node: &Id| *node == self.node || self.record.pins.contains_key(node);
        2 * (0..nodes).map(Id::from).filter(is_known).count() >= nodes
    }

    fn handle_witness_at_level_0(&mut self, (peer, told): (&Greeting, &Testimony), call: Dial, view: &View) {
        // Addresses get reused, so only an older cluster can claim this one's.
        let was_first = told.created < self.record.created;
        let second = self.is_foreign(peer, view).then_some(Fence::SecondCluster { witness: peer.node });
        let fence = match (call, told.of_receiver) {
            (Dial::Misdirected { is_proven }, _) => second.filter(|_| is_proven && was_first),
            (Dial::Matching(contact), Known::Pinned { holder, .. }) => {
                self.fence_for_other_disk((peer, told), holder, contact, view)
            }
            (Dial::Matching(contact), _) => {
                // The witness may have forgotten the removed node's address. Then it is enough that
                // this node has the witness's address.
                let is_in_its_place = told.is_at_its_address || contact.is_at_its_address;
                // This node cannot tell a first cluster from its own, which has removed it while it
                // lagged. It must stop in both cases.
                second
                    .or(Some(Fence::Removed))
                    .filter(|_| is_in_its_place && was_first && self.yields_to((peer, told), contact))
            }
        };
        self.record.fence = self.record.fence.or(fence);
    }

    /// Tells two clusters apart if only one has an ID. A cluster that began at level 1 has never
    /// applied a slot at level 0.
    pub(super) fn began_at_another_level(&self, peer: &Greeting, view: &View) -> bool {
        let Some(told) = &peer.testimony else { return false };
        self.record.cluster.is_some() && self.record.begins_at_level_1 && told.history == History::AtLevel0
            || peer.cluster.is_some() && told.begins_at_level_1 && view.history == History::AtLevel0
    }

    /// Whether the evidence of another cluster counts against this disk.
    fn yields_to(&self, (peer, told): (&Greeting, &Testimony), contact: Contact) -> bool {
        let record = &self.record;
        let has_counter_evidence = contact.is_at_its_address
            && record.pins.get(&peer.node).is_some_and(|pin| pin.holder.store() != Some(peer.store));
        let is_older = (record.created, record.store) < (told.created, peer.store);
        record.origin == Origin::Implicit && !(has_counter_evidence && is_older)
    }

    /// The fence, if any, that follows when a witness has pinned another disk for this node's
    /// number.
    fn fence_for_other_disk(
        &self,
        (peer, told): (&Greeting, &Testimony),
        holder: Holder,
        contact: Contact,
        view: &View,
    ) -> Option<Fence> {
        let record = &self.record;
        let witness = peer.node;
        let other_store = Fence::OtherStore { witness, holder: Some(holder) };
        if !told.is_at_its_address || !self.yields_to((peer, told), contact) {
            return None;
        }
        if self.is_foreign(peer, view) {
            return Some(Fence::SecondCluster { witness });
        }
        // The witness may belong to this cluster. Yield to a disk that its log registers, or that
        // the operator has admitted, or to an older disk: at level 0 nothing else tells two
        // clusters apart.
        let knows_a_store = holder.store().is_some() || told.pinned_created > 0;
        let is_younger = knows_a_store && told.pinned_created < record.created;
        let is_replaced = matches!(holder, Holder::Admitted(_) | Holder::Forced(..));
        (holder.registered() > 0 || (is_younger || is_replaced) && !record.is_admitted_by_release)
            .then_some(other_store)
    }

    fn handle_legacy_verdict(&mut self, witness: Id, verdict: Result<(), Refusal>, view: &View) {
        let of_release = Fence::OtherStore { witness, holder: None };
        match verdict {
            Err(Refusal::OtherStore | Refusal::NotAdmittedYet) if self.may_be_lost_disk(view) => {
                self.record.fence = self.record.fence.or(Some(of_release));
            }
            Ok(()) if view.history == History::Blank && self.record.fence.is_none_or(|fence| fence == of_release) => {
                self.record.is_admitted_by_release = true;
                self.record.begins_at_level_1 = false;
                // Only a peer that first refused this disk has admitted it as a replacement.
                // Another may never have seen the lost disk.
                if self.record.fence.take().is_some() {
                    self.record.origin = Origin::Existing;
                }
            }
            Ok(()) | Err(_) => {}
        }
    }
}
