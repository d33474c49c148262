//! Decides when a node stops voting and serving.
//!
//! A *witness* is a peer that has voted or decided, and is not fenced. If it gives this node's
//! number to another disk, or says that the number was removed, the result depends on this disk:
//!
//! | this disk | the result |
//! |---|---|
//! | has not voted, and was not initialized | any witness fences it |
//! | has voted, or was initialized | only its own cluster fences it, and only by a later entry |
//!
//! So two clusters only refuse each other. Nobody can tell which is the real one. `pausing.rs` has
//! two kinds of disk that wait for a witness instead, and `legacy.rs` the rules of level 0.

use super::legacy::LegacyEvidence;
use super::{Contact, Greeting, History, Holder, Identity, Known, Origin, Refusal, StoreNumber, Testimony, View};
use crate::coverage::LaterPoint;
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
    /// Its cluster seems to have been bootstrapped in the place of another. From level 1 on, this
    /// is only a pause: see `pausing.rs`.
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

/// How a witness has reached this node.
#[derive(Clone, Copy)]
pub(super) enum Dial {
    /// By a handshake in which the names and numbers match.
    Matching(Contact),
    /// See [`Identity::handle_misdirected_dial`].
    Misdirected { is_proven: bool },
}

impl Identity {
    /// Whether this node is fenced, pauses, or awaits admission.
    pub fn is_excluded(&self) -> bool {
        self.record.fence.is_some()
            || self.record.origin == Origin::Awaiting
            || self.waits_for.is_some()
            || self.record.lone_founder.is_some()
    }

    /// Whether this disk has neither a vote nor a snapshot, so that erasing it loses nothing.
    /// Any other may have the only copy, even if another cluster answers for all its peers.
    #[doc(hidden)]
    pub fn has_nothing_to_lose(view: &View) -> bool {
        view.history == History::Blank && !view.is_restored
    }

    /// Whether this disk is empty, and the operator has not initialized it for a new cluster.
    pub(super) fn may_be_lost_disk(&self, view: &View) -> bool {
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
        if self.may_be_lost_disk(view) && self.record.origin == Origin::Implicit {
            self.handle_witness(peer, Dial::Matching(Contact::default()), view);
        }
    }

    /// Handles a call that has reached this node's address, and is refused for its numbers or
    /// names.
    ///
    /// A wiped member may start with other flags, as node 0 of a cluster of one. Its peers go on
    /// calling its old number there. `is_proven` says whether the caller has shown that it is at
    /// the address that it claims, or needs no certificate.
    #[doc(hidden)]
    pub fn handle_misdirected_dial(&mut self, peer: &Greeting, is_proven: bool, view: &View) {
        let claims_address = |told: &Testimony| told.is_at_its_address && told.of_receiver != Known::Removed;
        if self.record.origin == Origin::Implicit
            && peer.testimony.as_ref().is_some_and(claims_address)
            && !self.is_of_same_cluster(peer)
        {
            self.handle_witness(peer, Dial::Misdirected { is_proven }, view);
        }
    }

    /// Copies of a quorum can decide what the cluster never did, such as a removal.
    fn is_known_copy(&self, peer: &Greeting) -> bool {
        self.record.pins.get(&peer.node).is_some_and(|pin| pin.detects_copy(peer))
    }

    /// Whether a refusal by `peer` says nothing about this node: `peer` is a known copy, or is not
    /// known to belong to this node's cluster.
    #[doc(hidden)]
    pub fn distrusts(&self, peer: &Greeting, view: &View) -> bool {
        let is_stranger = self.record.cluster.is_some() && !self.is_of_same_cluster(peer);
        (is_stranger || self.is_known_copy(peer)) && !self.may_be_lost_disk(view)
    }

    /// Acts on what `peer` knows about this node's number: fences this node, or admits it.
    pub(super) fn handle_evidence(&mut self, peer: &Greeting, contact: Contact, view: &View) {
        let Some(told) = peer.testimony.as_ref().filter(|told| !told.is_excluded) else { return };
        match told.of_receiver {
            // An empty peer must not lift a fence: it may have lost its disk, too, and the two
            // would bootstrap a second cluster.
            _ if told.history == History::Blank && self.record.fence.is_some() => {}
            // The pin's floor counts even if the peer looks empty, having lost its applied state in
            // a crash.
            Known::Pinned { holder, floor } if holder.store() == Some(self.record.store) => {
                if !self.is_foreign(peer, view) {
                    self.handle_own_admission((peer, told), holder, floor, view);
                }
            }
            _ => self.handle_witness(peer, Dial::Matching(contact), view),
        }
    }

    /// The table at the top of this file.
    fn handle_witness(&mut self, peer: &Greeting, call: Dial, view: &View) {
        let is_witness = |told: &&Testimony| !told.is_excluded && told.history != History::Blank;
        let Some(told) = peer.testimony.as_ref().filter(is_witness) else { return };
        let (fence, is_later) = match told.of_receiver {
            Known::Pinned { holder, .. } if holder.store() != Some(self.record.store) => (
                Fence::OtherStore { witness: peer.node, holder: Some(holder) },
                self.is_superseded_at(holder.registered()),
            ),
            Known::Removed => (Fence::Removed, true),
            Known::Pinned { .. } | Known::Nothing => return,
        };
        if self.may_be_lost_disk(view) {
            return if view.is_restored { self.wait_for(peer.node) } else { self.fence(Some(fence)) };
        }
        if self.is_known_copy(peer) {
            return;
        }
        if self.is_of_same_cluster(peer) {
            self.fence(is_later.then_some(fence));
        } else if self.record.is_at_level_0() {
            self.apply_legacy_rule(LegacyEvidence::Witness(peer, told, call), view);
        } else {
            LaterPoint::OtherClusterOnlyRefused.hit();
            self.pause_if_wiped((peer, told), call, view);
        }
    }

    /// The first fence stays, but a removal is final.
    pub(super) fn fence(&mut self, fence: Option<Fence>) {
        if self.record.fence.is_none() || fence == Some(Fence::Removed) {
            self.record.fence = fence;
        }
    }

    /// Takes the verdict of a peer that this node has dialed. [`Identity::answered`] does so, too;
    /// but a node of an earlier release refuses without a handshake message.
    pub fn heed_verdict(&mut self, peer: &Greeting, verdict: Result<(), Refusal>, view: &View) {
        if peer.testimony.is_none() {
            return self.apply_legacy_rule(LegacyEvidence::Verdict(peer.node, verdict), view);
        }
        // In a copied cluster every node takes the originals for copies. So trust this verdict only
        // from a peer that this node would admit.
        let is_credible =
            || matches!(self.clone().admit(peer, Contact::default(), view), Ok(()) | Err(Refusal::BelowFloor));
        if verdict == Err(Refusal::Copy) && is_credible() {
            self.record.fence = Some(Fence::Copy { witness: peer.node });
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
            self.fence(Some(fence));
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
