//! When a node stops voting and serving, and when it may go on.
//!
//! Fencing is one-way. Evidence comes only from a *witness*: a peer that has voted or decided, and
//! is not fenced itself. What the evidence can do depends on the store that it is about:
//!
//! - A blank store that took an empty directory for a first start yields to any evidence.
//! - Within a cluster, only a later registration of another store counts. So a lagging node cannot
//!   fence the successor of the store that it knows.
//! - Another cluster fences only a store that was founded implicitly, at the address of the node
//!   whose number it has. If each cluster has such evidence against the other, the younger yields.
//! - At level 0 clusters have no ID. There such a store yields to an older store of its number.

use super::{Contact, Greeting, History, Holder, Identity, Known, Origin, Refusal, StoreNumber, Testimony, View};
use crate::replica::ballot::Slot;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;

/// Why a node does not vote or serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Fence {
    /// Its number belongs to another store. The fence ends if a peer admits this one in its place.
    OtherStore {
        /// The node that said so; this node itself if its own log did.
        witness: Id,
        /// The other store, and on what grounds; `None` if the witness did not say.
        holder: Option<Holder>,
    },
    /// It belongs to a cluster that was founded in the place of another.
    SecondCluster {
        /// A node of the other cluster.
        witness: Id,
    },
    /// It runs on a copy of its store.
    Copy {
        /// The node that has met the original.
        witness: Id,
    },
    /// It was removed from the cluster.
    Removed,
}

impl Identity {
    /// Whether this node is fenced, or awaits admission.
    pub fn is_excluded(&self) -> bool {
        self.record.fence.is_some() || self.record.origin == Origin::Awaiting
    }

    /// Whether this store is empty, and nobody has said that it should be.
    fn may_be_lost_disk(&self, view: &View) -> bool {
        view.history == History::Blank && matches!(self.record.origin, Origin::Implicit | Origin::Awaiting)
    }

    pub(super) fn is_of_same_cluster(&self, peer: &Greeting) -> bool {
        self.record.cluster.is_some() && self.record.cluster == peer.cluster
    }

    /// Whether the log has given this node's number to another store after this one. `slot` is that
    /// of the settings which have the other store.
    fn is_superseded_at(&self, slot: Slot) -> bool {
        let record = &self.record;
        let is_about_to_register = record.registered == 0 && (record.is_replacement || record.is_admitted_by_release);
        slot > record.registered && !is_about_to_register
    }

    /// Takes the greeting of a caller that cannot prove its number: its certificate names a host
    /// that this node does not know. An empty store knows no host of a member that has joined, so
    /// it yields to such evidence, instead of founding. The caller can do nothing else.
    pub fn overhear(&mut self, peer: &Greeting, view: &View) {
        if self.may_be_lost_disk(view) && !self.is_excluded() {
            let mut heard = self.clone();
            heard.heed(peer, Contact::default(), view);
            self.record.fence = heard.record.fence;
        }
    }

    /// Takes what `peer` says of this node's number.
    pub(super) fn heed(&mut self, peer: &Greeting, contact: Contact, view: &View) {
        let Some(told) = peer.testimony.as_ref().filter(|told| !told.is_excluded) else { return };
        match told.of_receiver {
            // A blank peer may have lost its disk, too. Both would then found a second cluster.
            _ if told.history == History::Blank && self.record.fence.is_some() => {}
            // The floor counts even if a crash has taken all that the peer had applied.
            Known::Pinned { holder, floor } if holder.store() == Some(self.record.store) => {
                if !self.is_foreign(peer, view) {
                    self.take_admission((peer, told), holder, floor, view);
                }
            }
            _ if told.history == History::Blank => {}
            Known::Nothing => {}
            Known::Removed if self.is_of_same_cluster(peer) || self.may_be_lost_disk(view) => {
                self.record.fence = Some(Fence::Removed);
            }
            Known::Removed => {
                // The witness may have forgotten the address. Then this node must have called it.
                let is_in_its_place = told.is_at_its_address || contact.is_at_its_address;
                // Addresses are used again, so only a cluster that was there first counts.
                let was_first = told.created < self.record.created;
                if is_in_its_place && was_first && self.yields_to((peer, told), contact) && self.is_foreign(peer, view)
                {
                    self.record.fence = self.record.fence.or(Some(Fence::SecondCluster { witness: peer.node }));
                }
            }
            Known::Pinned { holder, .. } => {
                let fence = self.fence_by((peer, told), holder, contact, view);
                self.record.fence = self.record.fence.or(fence);
            }
        }
    }

    /// Whether the evidence of another cluster counts against this store.
    fn yields_to(&self, (peer, told): (&Greeting, &Testimony), contact: Contact) -> bool {
        let record = &self.record;
        let has_counter_evidence = contact.is_at_its_address
            && record.pins.get(&peer.node).is_some_and(|pin| pin.holder.store() != Some(peer.store));
        let is_older = (record.created, record.store) < (told.created, peer.store);
        record.origin == Origin::Implicit && !(has_counter_evidence && is_older)
    }

    /// What follows if a witness has `holder` under this node's number.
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
        // The witness may belong to this cluster. Its log counts, and so does an older store: at
        // level 0 nothing else tells two clusters apart.
        let knows_a_store = holder.store().is_some() || told.pinned_created > 0;
        let is_younger = knows_a_store && told.pinned_created < record.created;
        (holder.registered() > 0 || is_younger && !record.is_admitted_by_release).then_some(other_store)
    }

    /// Takes the verdict of a peer that this node has called. [`Identity::answered`] does so, too;
    /// but a node of an earlier release refuses without a greeting.
    pub fn heed_verdict(&mut self, peer: &Greeting, verdict: Result<(), Refusal>, view: &View) {
        let witness = peer.node;
        if peer.testimony.is_some() {
            // A copy knows other copies' runs, and takes the originals for copies.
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
                // A node that never refused this store may just not have known the lost one.
                if self.record.fence.take().is_some() {
                    self.record.origin = Origin::Existing;
                }
            }
            Ok(()) | Err(_) => {}
        }
    }

    /// This node's own log has `store` under its number in the settings of `slot`.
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

    /// Whether this node may register its store and addresses, based on the settings of `view`.
    pub fn may_register(&self, view: &View) -> bool {
        // The log has no other store, or the one that this store replaces without a quorum.
        let is_free = view.registered_store(self.node).is_none_or(|store| store == self.record.store);
        !self.is_excluded() && (is_free || !self.is_superseded_at(Slot::MAX))
    }
}
