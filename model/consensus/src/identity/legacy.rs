//! The rules for clusters at feature level 0, and for peers of the first two releases. A new
//! cluster needs none of them. [`Identity::handle_legacy_evidence`] is the only entry point through
//! which they change a [`Record`].
//!
//! At level 0 a cluster has no ID, so a node cannot tell its own cluster from another. A node that
//! bootstrapped by itself from an empty disk is then fenced (stopped from voting and serving
//! clients) by a peer that has voted and knows an older disk at the same address. If two nodes
//! report that about each other, the one with the younger disk is fenced. Only these rules compare
//! the times at which disks were created.
//!
//! At level 0 the log does not list the members, so each peer admits the replacement of a lost disk
//! by itself. It does so once it has applied a slot that was proposed after the new disk connected,
//! because a quorum without the lost disk has then promised the leader's ballot. With more than
//! three nodes, every other node must have restarted since the loss, because a candidate may hold
//! the lost disk's promise. The lost disk must never return.

use super::fencing::DialKind;
use super::{
    Contact, Fence, Greeting, History, Holder, Identity, Known, Origin, Pin, Record, Refusal, StoreNumber, Testimony,
    View,
};
use crate::replica::ballot::Slot;
use stateright::actor::Id;

/// Information about the identity of a node's disk that matters only at feature level 0, or with
/// peers that run one of the first two releases.
pub(super) enum LegacyEvidence<'a> {
    /// This node is at feature level 0, and a peer that has voted reports that this node's number
    /// belongs to another disk, or was removed.
    Witness(&'a Greeting, &'a Testimony, DialKind),
    /// A peer that runs an early release has accepted or refused this node's connection. Such a
    /// peer reports nothing else about this node's disk.
    Verdict(Id, Result<(), Refusal>),
    /// The handshake of a peer at feature level 0. The peer may claim that another node has
    /// accepted its new disk as the replacement for a lost one.
    ReplacementClaim(&'a Greeting, &'a Testimony),
    /// A peer has connected with a new disk, and a linearizable read that began afterwards has
    /// completed. The fields are the peer, its new disk ID, and the read index.
    ReadBarrier(Id, StoreNumber, Slot),
}

impl Record {
    pub(super) fn is_at_feature_level_0(&self) -> bool {
        self.cluster.is_none() && !self.begins_at_level_1
    }
}

impl Pin {
    /// Whether this node must refuse `peer` for now. That is the case if the peer runs an earlier
    /// release on a replacement disk, and this node has not yet applied all slots in which the lost
    /// disk's votes may matter (those below [`Pin::floor`]). A peer of a current release would
    /// itself refuse such a lagging node, but an earlier release does not know that rule.
    pub(super) fn must_refuse_legacy_peer_for_now(&self, peer: &Greeting, view: &View) -> bool {
        peer.testimony.is_none() && view.applied < self.floor
    }
}

impl Identity {
    pub(super) fn handle_legacy_evidence(&mut self, legacy: LegacyEvidence<'_>, view: &View) {
        match legacy {
            LegacyEvidence::Witness(peer, evidence, dial) => {
                self.handle_identity_dispute_at_level_0(peer, evidence, dial, view)
            }
            LegacyEvidence::Verdict(peer, verdict) => self.handle_legacy_verdict(peer, verdict, view),
            LegacyEvidence::ReplacementClaim(peer, evidence) => {
                let Some(pin) = self.record.pins.get_mut(&peer.node) else { return };
                let is_new = pin.lost.and_then(Holder::store) != Some(peer.store);
                if pin.holder == Holder::Expected && evidence.is_replacement && is_new && evidence.registered == 0 {
                    let holder = Holder::Admitted(peer.store);
                    let runs = evidence.runs.clone();
                    *pin = Pin { holder, floor: evidence.floor, lost: pin.lost, runs, created: 0 };
                }
            }
            LegacyEvidence::ReadBarrier(peer, store, barrier) => {
                let Some(pin) = self.record.pins.get_mut(&peer) else { return };
                if view.applied > barrier {
                    pin.replace_disk(Holder::Admitted(store), barrier);
                }
            }
        }
    }

    /// Whether this node, which has no cluster ID, believes a peer's report that the peer's new
    /// disk is registered in the log. The report is not believed if the peer refuses this node's
    /// disk, because that peer may belong to a second cluster. The disk ID that this node has
    /// recorded for the peer must then be kept, since only that ID reveals the second cluster.
    pub(super) fn trusts_reported_registration(&self, evidence: &Testimony) -> bool {
        evidence.is_replacement && !self.is_own_disk_refused_by_peer(evidence)
    }

    /// Whether a peer without a cluster ID claims that its disk was admitted to this cluster. A
    /// cluster that has an ID gives it to each disk that it admits. But at feature level 0, and
    /// with nodes of an early release, this node has to rely on the peer's claim.
    pub(super) fn claims_admission_without_cluster_id(&self, evidence: &Testimony) -> bool {
        evidence.is_replacement && self.record.cluster.is_none() || evidence.is_admitted_by_release
    }

    /// Whether this node has recorded the disk IDs of at least half of the `nodes` nodes in a
    /// configuration file, counting itself. Otherwise the remaining nodes could bootstrap a second
    /// cluster from that file.
    pub fn has_met_majority_of(&self, nodes: usize) -> bool {
        let is_known = |node: &Id| *node == self.node || self.record.pins.contains_key(node);
        2 * (0..nodes).map(Id::from).filter(is_known).count() >= nodes
    }

    fn handle_identity_dispute_at_level_0(
        &mut self,
        peer: &Greeting,
        evidence: &Testimony,
        dial: DialKind,
        view: &View,
    ) {
        // The peer may belong to a newer cluster that reuses the same addresses. This node can be a
        // member of the peer's cluster that has lost its data only if the peer's disk is older than
        // this node's disk.
        let is_peer_older = evidence.created < self.record.created;
        let second_cluster =
            self.is_peer_in_other_cluster(peer, view).then_some(Fence::SecondCluster { witness: peer.node });
        let fence = match (dial, evidence.of_receiver) {
            (DialKind::Misdirected { is_address_proven }, _) => {
                second_cluster.filter(|_| is_address_proven && is_peer_older)
            }
            (DialKind::Matching(contact), Known::Pinned { holder, .. }) => {
                self.fence_for_other_disk(peer, evidence, holder, contact, view)
            }
            (DialKind::Matching(contact), _) => {
                // The peer reports that this node was removed, so it may no longer know this node's
                // address. It is then enough that the peer is at the address that this node knows
                // for it.
                let is_in_its_place = evidence.is_at_its_address || contact.is_at_its_address;
                // The peer may belong to an older cluster. Or it belongs to this node's own
                // cluster, which removed this node while it lagged. This node must stop either way.
                second_cluster.or(Some(Fence::Removed)).filter(|_| {
                    is_in_its_place && is_peer_older && self.loses_identity_dispute_with(peer, evidence, contact)
                })
            }
        };
        self.record.fence = self.record.fence.or(fence);
    }

    /// Whether `peer` certainly belongs to another cluster, in the case that only one of the two
    /// nodes has a cluster ID. The proof is that one node's cluster was created at feature level 1,
    /// while the other node has applied slots at feature level 0.
    pub(super) fn peer_cluster_began_at_another_feature_level(&self, peer: &Greeting, view: &View) -> bool {
        let Some(evidence) = &peer.testimony else { return false };
        self.record.cluster.is_some() && self.record.begins_at_level_1 && evidence.history == History::AtLevel0
            || peer.cluster.is_some() && evidence.begins_at_level_1 && view.history == History::AtLevel0
    }

    /// Whether this node is the one that must stop voting, after `peer` has reported that this
    /// node's number belongs to another disk or was removed. The peer may belong to another
    /// cluster. Only a node that bootstrapped by itself stops. Even that node continues if it also
    /// knows a different disk ID for the peer, and its own disk is the older of the two.
    fn loses_identity_dispute_with(&self, peer: &Greeting, evidence: &Testimony, contact: Contact) -> bool {
        let record = &self.record;
        let has_counter_evidence = contact.is_at_its_address
            && record.pins.get(&peer.node).is_some_and(|pin| pin.holder.store() != Some(peer.store));
        let is_older = (record.created, record.store) < (evidence.created, peer.store);
        record.origin == Origin::Implicit && !(has_counter_evidence && is_older)
    }

    /// Decides whether to fence this node (stop it from voting and serving clients) at feature
    /// level 0, after `peer` has reported that it has recorded another disk (`holder`) for this
    /// node's number.
    fn fence_for_other_disk(
        &self,
        peer: &Greeting,
        evidence: &Testimony,
        holder: Holder,
        contact: Contact,
        view: &View,
    ) -> Option<Fence> {
        let record = &self.record;
        let witness = peer.node;
        let other_store = Fence::OtherStore { witness, holder: Some(holder) };
        if !evidence.is_at_its_address || !self.loses_identity_dispute_with(peer, evidence, contact) {
            return None;
        }
        if self.is_peer_in_other_cluster(peer, view) {
            return Some(Fence::SecondCluster { witness });
        }
        // The peer may belong to this node's own cluster. This node stops voting if the other disk,
        // which the peer has recorded for this node's number, is registered in the log, was
        // admitted by the operator, or is older than this node's disk. At feature level 0, only the
        // age of the disks tells two clusters apart.
        let knows_a_disk = holder.store().is_some() || evidence.pinned_created > 0;
        let is_younger = knows_a_disk && evidence.pinned_created < record.created;
        let is_replaced = matches!(holder, Holder::Admitted(_) | Holder::Forced(..));
        (holder.registration_slot() > 0 || (is_younger || is_replaced) && !record.is_admitted_by_release)
            .then_some(other_store)
    }

    /// Handles the verdict (accept or refuse) of the peer `witness`, which runs an early release
    /// and so reports nothing else about this node's disk.
    fn handle_legacy_verdict(&mut self, witness: Id, verdict: Result<(), Refusal>, view: &View) {
        let legacy_fence = Fence::OtherStore { witness, holder: None };
        match verdict {
            Err(Refusal::OtherStore | Refusal::NotAdmittedYet) if self.may_have_lost_disk(view) => {
                self.record.fence = self.record.fence.or(Some(legacy_fence));
            }
            Ok(()) if view.history == History::Blank && self.record.fence.is_none_or(|fence| fence == legacy_fence) => {
                self.record.is_admitted_by_release = true;
                self.record.begins_at_level_1 = false;
                // If the peer refused this disk earlier and accepts it now, it has admitted the
                // disk as a replacement. A peer that accepts at once may simply never have seen the
                // lost disk.
                if self.record.fence.take().is_some() {
                    self.record.origin = Origin::Existing;
                }
            }
            Ok(()) | Err(_) => {}
        }
    }
}
