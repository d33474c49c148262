//! Decides when a node stops voting and serving, and when it may go on.
//!
//! Fencing is one-way: an empty, copied or lagging node cannot stop a healthy one. Evidence counts
//! only from a *witness*: a peer that has voted or decided, and is not fenced itself.
//!
//! - Any evidence fences an empty disk that the operator has not initialized.
//! - A known copy fences no other disk than such an empty one.
//! - Within a cluster, only a later registration of another disk counts. So a lagging node cannot
//!   fence the successor of the disk that it knows.
//! - Another cluster fences only a disk that bootstrapped implicitly, and only if the witness has
//!   the same address for that node number. If each cluster has such evidence against the other,
//!   the younger one is fenced.
//! - A call for another number is evidence against an implicit disk at that number's address.
//! - At level 0 clusters have no ID. There, an implicitly bootstrapped disk is fenced by evidence of
//!   an older disk with its node number.

use super::{Contact, Greeting, History, Holder, Identity, Known, Origin, Refusal, StoreNumber, Testimony, View};
use crate::replica::ballot::Slot;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;

/// Why a node does not vote or serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Fence {
    /// Its node number belongs to another disk. The fence ends if a peer admits this disk as the
    /// replacement.
    OtherStore {
        /// The node that gave the evidence; this node itself if the evidence is in its own log.
        witness: Id,
        /// The witness's pin of the other disk; `None` if the witness did not send it.
        holder: Option<Holder>,
    },
    /// It belongs to a cluster that was bootstrapped in the place of another.
    SecondCluster {
        /// A node of the other cluster.
        witness: Id,
    },
    /// It runs on a copy of its disk.
    Copy {
        /// The node that has met the original.
        witness: Id,
    },
    /// It was removed from the cluster.
    Removed,
    /// Its store is damaged, and it asks its peers for a repair. This fence is never saved.
    Damaged {
        /// The ID of the disk that is to replace it.
        successor: StoreNumber,
    },
    /// `node recover` has replaced its cluster.
    Succeeded {
        /// The member at whose address the new cluster has answered.
        witness: Id,
    },
}

impl Identity {
    /// Whether this node is fenced, or awaits admission.
    pub fn is_excluded(&self) -> bool {
        self.record.fence.is_some() || self.record.origin == Origin::Awaiting
    }

    /// Whether this disk is empty, and the operator has not initialized it for a new cluster.
    fn may_be_lost_disk(&self, view: &View) -> bool {
        view.history == History::Blank && matches!(self.record.origin, Origin::Implicit | Origin::Awaiting)
    }

    pub(super) fn is_of_same_cluster(&self, peer: &Greeting) -> bool {
        self.record.cluster.is_some() && self.record.cluster == peer.cluster
    }

    /// Whether another disk that was registered for this node's number in `slot` is newer than this
    /// disk.
    fn is_superseded_at(&self, slot: Slot) -> bool {
        let record = &self.record;
        let is_about_to_register = record.registered == 0 && (record.is_replacement || record.is_admitted_by_release);
        slot > record.registered && !is_about_to_register
    }

    /// Handles the handshake of a peer that cannot prove its node number, because its certificate
    /// names a host that this node does not know. An empty disk knows no member that joined later,
    /// so it accepts such evidence and does not bootstrap. The handshake has no other effect.
    pub fn overhear(&mut self, peer: &Greeting, view: &View) {
        if self.may_be_lost_disk(view) && !self.is_excluded() {
            let mut heard = self.clone();
            heard.heed(peer, Contact::default(), view);
            self.record.fence = heard.record.fence;
        }
    }

    /// Handles a call that has reached this node's address, and is refused for its numbers or
    /// names.
    ///
    /// A wiped member may start with other flags, as node 0 of a cluster of one. Its peers go on
    /// calling its old number there. `is_proven` says whether the caller has shown that it is at
    /// the address that it claims, or needs no certificate.
    #[doc(hidden)]
    pub fn heed_stray_call(&mut self, peer: &Greeting, is_proven: bool, view: &View) {
        let is_witness = |told: &&Testimony| !told.is_excluded && told.history != History::Blank;
        let Some(told) = peer.testimony.as_ref().filter(is_witness).filter(|it| it.is_at_its_address) else { return };
        let Known::Pinned { holder, .. } = told.of_receiver else { return };
        if self.is_excluded() || self.record.origin != Origin::Implicit || holder.store() == Some(self.record.store) {
            return;
        }
        if view.history == History::Blank {
            self.record.fence = Some(Fence::OtherStore { witness: peer.node, holder: Some(holder) });
        } else if is_proven && told.created < self.record.created && self.is_foreign(peer, view) {
            self.record.fence = Some(Fence::SecondCluster { witness: peer.node });
        }
    }

    /// Whether the word of `peer` does not count against this node, because it is a known copy.
    /// Copies of a quorum can decide what the cluster never did, such as a removal.
    #[doc(hidden)]
    pub fn distrusts(&self, peer: &Greeting, view: &View) -> bool {
        self.record.pins.get(&peer.node).is_some_and(|pin| pin.detects_copy(peer)) && !self.may_be_lost_disk(view)
    }

    /// Acts on what `peer` knows about this node's number: fences this node, or admits it.
    pub(super) fn heed(&mut self, peer: &Greeting, contact: Contact, view: &View) {
        let Some(told) = peer.testimony.as_ref().filter(|told| !told.is_excluded) else { return };
        match told.of_receiver {
            // An empty peer must not lift a fence: it may have lost its disk, too, and the two
            // would bootstrap a second cluster.
            _ if told.history == History::Blank && self.record.fence.is_some() => {}
            // The pin's floor counts even if the peer looks empty, having lost its applied state in
            // a crash.
            Known::Pinned { holder, floor } if holder.store() == Some(self.record.store) => {
                if !self.is_foreign(peer, view) {
                    self.take_admission((peer, told), holder, floor, view);
                }
            }
            _ if told.history == History::Blank => {}
            _ if self.distrusts(peer, view) => {}
            Known::Nothing => {}
            Known::Removed if self.is_of_same_cluster(peer) || self.may_be_lost_disk(view) => {
                self.record.fence = Some(Fence::Removed);
            }
            Known::Removed => {
                // The witness may have forgotten the removed node's address. Then it is enough that
                // this node has the witness's address.
                let is_in_its_place = told.is_at_its_address || contact.is_at_its_address;
                // Addresses get reused, so only an older cluster can fence this one.
                let was_first = told.created < self.record.created;
                if is_in_its_place && was_first && self.yields_to((peer, told), contact) {
                    // At level 0 this node cannot tell a first cluster from its own, which has
                    // removed it while it lagged. It must stop in both cases.
                    let second = self.is_foreign(peer, view).then_some(Fence::SecondCluster { witness: peer.node });
                    self.record.fence = self.record.fence.or(second.or(Some(Fence::Removed)));
                }
            }
            Known::Pinned { holder, .. } => {
                let fence = self.fence_by((peer, told), holder, contact, view);
                self.record.fence = self.record.fence.or(fence);
            }
        }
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
    fn fence_by(
        &self,
        (peer, told): (&Greeting, &Testimony),
        holder: Holder,
        contact: Contact,
        view: &View,
    ) -> Option<Fence> {
        let (record, witness) = (&self.record, peer.node);
        let other_store = Fence::OtherStore { witness, holder: Some(holder) };
        if self.may_be_lost_disk(view) {
            return Some(other_store);
        }
        if self.is_of_same_cluster(peer) {
            return self.is_superseded_at(holder.registered()).then_some(other_store);
        }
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

    /// Takes the verdict of a peer that this node has dialed. [`Identity::answered`] does so, too;
    /// but a node of an earlier release refuses without a handshake message.
    pub fn heed_verdict(&mut self, peer: &Greeting, verdict: Result<(), Refusal>, view: &View) {
        let witness = peer.node;
        if peer.testimony.is_some() {
            // In a copied cluster every node takes the originals for copies. So trust this verdict
            // only from a peer that this node would admit.
            let is_credible =
                || matches!(self.clone().admit(peer, Contact::default(), view), Ok(()) | Err(Refusal::BelowFloor));
            if verdict == Err(Refusal::Copy) && is_credible() {
                self.record.fence = Some(Fence::Copy { witness });
            }
            return;
        }
        // A node of an earlier release gives no evidence but its verdict.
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

    /// The settings of `slot` register the disk `store` for this node. Fences the node if that is a
    /// newer disk.
    pub(super) fn follow_own_registration(&mut self, store: StoreNumber, slot: Slot) {
        if store == self.record.store {
            if self.record.registered == 0 {
                self.record.registered = slot;
            }
        } else if self.is_superseded_at(slot) {
            let fence = Fence::OtherStore { witness: self.node, holder: Some(Holder::Registered(store, slot)) };
            self.record.fence = self.record.fence.or(Some(fence));
        }
    }

    /// Whether this node may register its disk and addresses, based on the settings of `view`.
    pub fn may_register(&self, view: &View) -> bool {
        // Either the log registers no other disk, or this disk is the forced replacement of that
        // one.
        let is_free = view.registered_store(self.node).is_none_or(|store| store == self.record.store);
        !self.is_excluded() && (is_free || !self.is_superseded_at(Slot::MAX))
    }
}
