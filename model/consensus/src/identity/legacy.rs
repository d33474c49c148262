//! The rules for clusters at feature level 0, and for peers of the first two releases. A new
//! cluster needs none of them. [`Identity::apply_legacy_rule`] is the only entry point through
//! which they change a [`Record`].
//!
//! At level 0 a cluster has no ID, so a node cannot tell its own cluster from another. A disk that
//! bootstrapped implicitly is then fenced by a witness that knows an older disk at the same
//! address. If two nodes have such evidence against each other, the one with the younger disk is
//! fenced. Only these rules compare the times at which disks were created.
//!
//! Level 0 has no members in its log, so each peer admits the replacement of a lost disk by itself,
//! once it has applied a slot that was proposed after the new disk connected. A quorum without the
//! lost disk has then promised the leader's ballot. With more than three nodes, every other node
//! must have restarted since the loss, because a candidate may hold the lost disk's promise. The
//! lost disk must never return.

use super::fencing::Dial;
use super::{
    Contact, Fence, Greeting, History, Holder, Identity, Known, Origin, Pin, Record, Refusal, StoreNumber, Testimony,
    View,
};
use crate::replica::ballot::Slot;
use stateright::actor::Id;

/// Evidence that only the legacy rules use.
pub(super) enum LegacyEvidence<'a> {
    /// A witness reports that the node number of this disk, which is at level 0, belongs to another
    /// disk or was removed.
    Witness(&'a Greeting, &'a Testimony, Dial),
    /// A node of an early release has accepted or refused the connection. It sends no other
    /// evidence.
    Verdict(Id, Result<(), Refusal>),
    /// The handshake of a peer at level 0, which may report that another node has admitted it in
    /// place of a lost disk.
    Successor(&'a Greeting, &'a Testimony),
    /// A linearizable read that began after this peer's new disk had connected has returned this
    /// slot.
    Barrier(Id, StoreNumber, Slot),
}

impl Record {
    pub(super) fn is_at_level_0(&self) -> bool {
        self.cluster.is_none() && !self.begins_at_level_1
    }
}

impl Pin {
    /// Whether `peer` runs an earlier release and must wait until this node has applied the log up
    /// to the floor. Such a peer does not know about floors, so the other nodes enforce its floor.
    pub(super) fn delays_legacy_peer(&self, peer: &Greeting, view: &View) -> bool {
        peer.testimony.is_none() && view.applied < self.floor
    }
}

impl Identity {
    pub(super) fn apply_legacy_rule(&mut self, legacy: LegacyEvidence<'_>, view: &View) {
        match legacy {
            LegacyEvidence::Witness(peer, evidence, dial) => {
                self.handle_witness_at_level_0((peer, evidence), dial, view)
            }
            LegacyEvidence::Verdict(peer, verdict) => self.handle_legacy_verdict(peer, verdict, view),
            LegacyEvidence::Successor(peer, evidence) => {
                let Some(pin) = self.record.pins.get_mut(&peer.node) else { return };
                let is_new = pin.lost.and_then(Holder::store) != Some(peer.store);
                if pin.holder == Holder::Expected && evidence.is_replacement && is_new && evidence.registered == 0 {
                    let holder = Holder::Admitted(peer.store);
                    let runs = evidence.runs.clone();
                    *pin = Pin { holder, floor: evidence.floor, lost: pin.lost, runs, created: 0 };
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

    /// Whether this node, which has no cluster ID, believes the registration that a peer reports. A
    /// peer that refuses this disk may belong to a second cluster. Its registration must not
    /// replace the recorded disk ID, which is this node's evidence against that cluster.
    pub(super) fn trusts_without_id(&self, evidence: &Testimony) -> bool {
        evidence.is_replacement && !self.is_refused_by(evidence)
    }

    /// Whether a peer without a cluster ID claims to have been admitted. A cluster that has an ID
    /// gives it to each disk that it admits. At level 0, and with nodes of an early release, the
    /// peer's claim is the only evidence.
    pub(super) fn was_admitted_without_id(&self, evidence: &Testimony) -> bool {
        evidence.is_replacement && self.record.cluster.is_none() || evidence.is_admitted_by_release
    }

    /// Whether this node has recorded the disk IDs of at least half of the `nodes` nodes in a
    /// configuration file, counting itself. Otherwise the remaining nodes could bootstrap a second
    /// cluster from that file.
    pub fn has_met_majority_of(&self, nodes: usize) -> bool {
        let is_known = |node: &Id| *node == self.node || self.record.pins.contains_key(node);
        2 * (0..nodes).map(Id::from).filter(is_known).count() >= nodes
    }

    fn handle_witness_at_level_0(&mut self, (peer, evidence): (&Greeting, &Testimony), dial: Dial, view: &View) {
        // Addresses get reused, so only an older cluster can claim this node's address.
        let is_peer_older = evidence.created < self.record.created;
        let second_cluster = self.is_foreign(peer, view).then_some(Fence::SecondCluster { witness: peer.node });
        let fence = match (dial, evidence.of_receiver) {
            (Dial::Misdirected { is_proven }, _) => second_cluster.filter(|_| is_proven && is_peer_older),
            (Dial::Matching(contact), Known::Pinned { holder, .. }) => {
                self.fence_for_other_disk((peer, evidence), holder, contact, view)
            }
            (Dial::Matching(contact), _) => {
                // The witness may have forgotten the removed node's address. Then it is enough that
                // this node has the witness's address.
                let is_in_its_place = evidence.is_at_its_address || contact.is_at_its_address;
                // The witness may belong to an older cluster, or to this node's own cluster, which
                // has removed this node while it lagged. The node must stop in both cases.
                second_cluster
                    .or(Some(Fence::Removed))
                    .filter(|_| is_in_its_place && is_peer_older && self.yields_to((peer, evidence), contact))
            }
        };
        self.record.fence = self.record.fence.or(fence);
    }

    /// Whether `peer` must belong to another cluster, when only one of the two nodes has a cluster
    /// ID. A cluster that began at level 1 has never applied a slot at level 0.
    pub(super) fn began_at_another_level(&self, peer: &Greeting, view: &View) -> bool {
        let Some(evidence) = &peer.testimony else { return false };
        self.record.cluster.is_some() && self.record.begins_at_level_1 && evidence.history == History::AtLevel0
            || peer.cluster.is_some() && evidence.begins_at_level_1 && view.history == History::AtLevel0
    }

    /// Whether the evidence of another cluster counts against this disk.
    fn yields_to(&self, (peer, evidence): (&Greeting, &Testimony), contact: Contact) -> bool {
        let record = &self.record;
        let has_counter_evidence = contact.is_at_its_address
            && record.pins.get(&peer.node).is_some_and(|pin| pin.holder.store() != Some(peer.store));
        let is_older = (record.created, record.store) < (evidence.created, peer.store);
        record.origin == Origin::Implicit && !(has_counter_evidence && is_older)
    }

    /// The fence, if any, that follows when a witness has recorded another disk ID for this node's
    /// number.
    fn fence_for_other_disk(
        &self,
        (peer, evidence): (&Greeting, &Testimony),
        holder: Holder,
        contact: Contact,
        view: &View,
    ) -> Option<Fence> {
        let record = &self.record;
        let witness = peer.node;
        let other_store = Fence::OtherStore { witness, holder: Some(holder) };
        if !evidence.is_at_its_address || !self.yields_to((peer, evidence), contact) {
            return None;
        }
        if self.is_foreign(peer, view) {
            return Some(Fence::SecondCluster { witness });
        }
        // The witness may belong to this cluster. Yield to a disk that its log registers, or that
        // the operator has admitted, or to an older disk: at level 0 nothing else tells two
        // clusters apart.
        let knows_a_disk = holder.store().is_some() || evidence.pinned_created > 0;
        let is_younger = knows_a_disk && evidence.pinned_created < record.created;
        let is_replaced = matches!(holder, Holder::Admitted(_) | Holder::Forced(..));
        (holder.registered() > 0 || (is_younger || is_replaced) && !record.is_admitted_by_release)
            .then_some(other_store)
    }

    /// Handles the verdict of a peer of an early release, which sends no evidence.
    fn handle_legacy_verdict(&mut self, witness: Id, verdict: Result<(), Refusal>, view: &View) {
        let legacy_fence = Fence::OtherStore { witness, holder: None };
        match verdict {
            Err(Refusal::OtherStore | Refusal::NotAdmittedYet) if self.may_be_lost_disk(view) => {
                self.record.fence = self.record.fence.or(Some(legacy_fence));
            }
            Ok(()) if view.history == History::Blank && self.record.fence.is_none_or(|fence| fence == legacy_fence) => {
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
