//! Decides which peers a node accepts.
//!
//! A node pins a member's disk ID at first contact, or when the log registers it. Only a later
//! registration or the operator changes a pin: see `replacement.rs`.

use super::{Contact, Greeting, History, Identity, Known, Runs, Standing, StoreNumber, Testimony, View};
use crate::replica::ballot::Slot;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;

/// The disk that a node has pinned for a peer, and how the node learned of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Holder {
    /// The first disk that connected under that node number.
    Met(StoreNumber),
    /// The log registers the disk, in the settings of this slot.
    Registered(StoreNumber, Slot),
    /// The disk was admitted in place of a lost one, and the log does not register it.
    Admitted(StoreNumber),
    /// Like `Admitted`, but the operator forced it without a quorum, for this run of the disk.
    Forced(StoreNumber, Option<u64>),
    /// The operator has declared the disk lost. Its successor is admitted once that is safe.
    Expected,
    /// The operator has declared the disk lost. Its successor is admitted at once.
    Any,
}

impl Holder {
    /// The disk ID; `None` while the node waits for a replacement disk.
    pub fn store(self) -> Option<StoreNumber> {
        match self {
            Holder::Met(store) | Holder::Registered(store, _) | Holder::Admitted(store) | Holder::Forced(store, _) => {
                Some(store)
            }
            Holder::Expected | Holder::Any => None,
        }
    }

    /// The slot of the settings that register the disk; 0 if it is not registered.
    pub(super) fn registered(self) -> Slot {
        if let Holder::Registered(_, slot) = self { slot } else { 0 }
    }
}

/// What a node knows of one peer's disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Pin {
    /// The pinned disk.
    pub holder: Holder,
    /// The disk that this one replaced may have voted in slots below this one.
    pub floor: Slot,
    /// The disk that the operator has declared lost. Cleared when the log registers its successor.
    pub lost: Option<Holder>,
    /// The runs with which the disk was last admitted.
    pub runs: Runs,
    /// The disk's creation time, as the peer reported it; 0 if unknown.
    pub created: u64,
}

impl Pin {
    /// Pins `holder`, with no floor and no known runs.
    pub fn new(holder: Holder) -> Pin {
        Pin { holder, floor: 0, lost: None, runs: Runs::default(), created: 0 }
    }
}

/// Why a node refuses a connection with a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// The peer belongs to another cluster.
    OtherCluster,
    /// No peer has its node number.
    Stranger,
    /// It was removed.
    Removed,
    /// Its number belongs to another disk.
    OtherStore,
    /// It has a replacement disk, which is not safe to admit yet.
    NotAdmittedYet,
    /// It runs on a copy of the disk: the original has run since, or runs now.
    Copy,
    /// A copy of its disk has taken its place while it ran.
    Displaced,
    /// The peer is fenced, or awaits admission.
    PeerExcluded,
    /// This node is fenced, awaits admission, or is refused by the peer.
    Excluded,
    /// This node has a replacement disk, and the peer lacks slots in which the lost disk may have
    /// voted.
    BelowFloor,
}

impl Identity {
    /// Handles the handshake of a peer that has dialed this node, and returns whether to accept the
    /// connection.
    pub fn meet(&mut self, peer: &Greeting, contact: Contact, view: &View) -> Result<(), Refusal> {
        self.handle_evidence(peer, contact, view);
        self.admit(peer, contact, view)
    }

    /// Handles the reply of a peer that this node has dialed: its handshake message, and whether it
    /// accepts this node. Returns whether this node accepts the peer.
    pub fn answered(
        &mut self,
        (peer, verdict): (&Greeting, Result<(), Refusal>),
        contact: Contact,
        view: &View,
    ) -> Result<(), Refusal> {
        self.heed_verdict(peer, verdict, view);
        self.meet(peer, contact, view)
    }

    /// If `peer` has the pinned disk but a new run, returns the earlier run. The runtime checks
    /// whether that run still answers, which would prove a copy, and sets
    /// [`Contact::rival_answers`].
    pub fn rival_of(&self, peer: &Greeting) -> Option<u64> {
        let pin = self.record.pins.get(&peer.node).filter(|pin| pin.holder.store() == Some(peer.store))?;
        pin.runs.latest().filter(|run| peer.testimony.as_ref().is_some_and(|told| told.runs.latest() != Some(*run)))
    }

    /// Whether to accept `peer`. Pins its disk at first contact.
    pub fn admit(&mut self, peer: &Greeting, contact: Contact, view: &View) -> Result<(), Refusal> {
        if self.is_foreign(peer, view) {
            return Err(Refusal::OtherCluster);
        }
        let standing = view.standing(peer.node, peer.cluster.is_some());
        match standing {
            _ if peer.node == self.node => return Err(Refusal::Stranger),
            Standing::Stranger => return Err(Refusal::Stranger),
            Standing::Removed => return Err(Refusal::Removed),
            Standing::Member | Standing::MayBeNew => {}
        }
        // A damaged disk must not use up the operator's declaration that it is lost.
        if peer.successor.is_some() {
            return Err(Refusal::PeerExcluded);
        }
        if self.has_other_log(peer) {
            return Err(Refusal::OtherCluster);
        }
        self.accept_replacement_disk(peer, view);
        if let Some(pin) = self.record.pins.get(&peer.node) {
            pin.check(peer, contact, view)?;
        }
        self.check_exclusion_and_floor(peer)?;
        // Pin only members: the log may yet assign an unknown number to another disk.
        if standing == Standing::Member {
            self.record.pins.entry(peer.node).or_insert_with(|| Pin::new(Holder::Met(peer.store)));
        }
        if let (Some(pin), Some(told)) = (self.record.pins.get_mut(&peer.node), &peer.testimony) {
            pin.record_evidence(told);
        }
        Ok(())
    }

    /// Whether to keep the connection with `peer`, which was admitted earlier.
    ///
    /// A joining node shakes hands before it knows any member, so it has no pin for the peer's runs.
    /// It notes them here, once the log has given it the pin. Otherwise it would take a copy for
    /// the original.
    #[doc(hidden)]
    pub fn admit_again(&mut self, peer: &Greeting, view: &View) -> Result<(), Refusal> {
        self.clone().admit(peer, Contact::default(), view)?;
        if let (Some(pin), Some(told)) = (self.record.pins.get_mut(&peer.node), &peer.testimony) {
            pin.record_evidence(told);
        }
        Ok(())
    }

    /// Whether `peer` comes in place of a lost disk, with a log that may be another cluster's.
    fn has_other_log(&self, peer: &Greeting) -> bool {
        let is_awaited =
            |pin: &Pin| pin.holder.store().is_none() && pin.lost.and_then(Holder::store) != Some(peer.store);
        let has_log = |told: &Testimony| told.history != History::Blank && !self.was_admitted_without_id(told);
        self.record.pins.get(&peer.node).is_some_and(is_awaited)
            && peer.testimony.as_ref().is_some_and(has_log)
            && !self.is_of_same_cluster(peer)
    }

    /// Whether the peer that has `told` this gives this node's number to another disk, or to none.
    pub(super) fn is_refused_by(&self, told: &Testimony) -> bool {
        match told.of_receiver {
            Known::Nothing => false,
            Known::Pinned { holder, .. } => holder.store() != Some(self.record.store),
            Known::Removed => true,
        }
    }

    /// Refuses if either node is excluded, or if the peer is below this node's floor.
    fn check_exclusion_and_floor(&self, peer: &Greeting) -> Result<(), Refusal> {
        let told = peer.testimony.as_ref();
        // A forced peer is below the floor, too, but no other node is left from which it could
        // catch up.
        let is_forced = self.record.pins.get(&peer.node).is_some_and(|pin| matches!(pin.holder, Holder::Forced(..)));
        if self.is_excluded() || told.is_some_and(|told| self.is_refused_by(told)) {
            Err(Refusal::Excluded)
        } else if told.is_some_and(|told| told.is_excluded) {
            Err(Refusal::PeerExcluded)
        } else if told.map_or(0, |told| told.stored) < self.record.floor && !is_forced {
            Err(Refusal::BelowFloor)
        } else {
            Ok(())
        }
    }

    /// Whether `peer` certainly belongs to another cluster.
    pub(super) fn is_foreign(&self, peer: &Greeting, view: &View) -> bool {
        match (self.record.cluster, peer.cluster) {
            (Some(own), Some(other)) => own != other,
            _ => self.began_at_another_level(peer, view),
        }
    }

    /// Updates the pin of `node`: the settings of `slot` register the disk `store` for it.
    pub(super) fn follow_registration(&mut self, node: Id, store: StoreNumber, slot: Slot) {
        let registered = Holder::Registered(store, slot);
        let pin = self.record.pins.entry(node).or_insert_with(|| Pin::new(registered));
        if pin.holder.store() == Some(store) {
            if pin.holder.registered() == 0 {
                (pin.holder, pin.lost) = (registered, None);
            }
            return;
        }
        let is_later = match (pin.holder, pin.lost) {
            (Holder::Met(_) | Holder::Registered(..), _) => slot > pin.holder.registered(),
            // The log names the lost disk until its successor registers. That must not undo the
            // operator's declaration of the loss.
            (_, Some(lost)) => lost.store() != Some(store) && slot > lost.registered(),
            (_, None) => {
                pin.lost = Some(registered);
                false
            }
        };
        if is_later {
            *pin = Pin { floor: slot, ..Pin::new(registered) };
        }
    }
}

impl Pin {
    /// Keeps what an admitted peer has `told` of its disk.
    fn record_evidence(&mut self, told: &Testimony) {
        self.runs.clone_from(&told.runs);
        self.created = told.created;
    }

    /// The testimony of `peer`, if it has the ID of the disk whose runs this pin knows.
    fn evidence_from_same_disk<'a>(&self, peer: &'a Greeting) -> Option<&'a Testimony> {
        let is_pinned = self.holder.store().or(self.lost.and_then(Holder::store)) == Some(peer.store);
        peer.testimony.as_ref().filter(|_| is_pinned)
    }

    /// Whether `peer` has the pinned disk, but lacks its last known run.
    pub(super) fn detects_copy(&self, peer: &Greeting) -> bool {
        self.evidence_from_same_disk(peer).is_some_and(|told| !told.runs.continue_from(&self.runs))
    }

    /// Whether `peer` has the pinned disk, and not a copy of it.
    fn check(&self, peer: &Greeting, contact: Contact, view: &View) -> Result<(), Refusal> {
        if let Some(told) = self.evidence_from_same_disk(peer) {
            if self.detects_copy(peer) {
                let is_ancestor = told.runs.latest().is_some() && self.runs.continue_from(&told.runs);
                return Err(if is_ancestor { Refusal::Displaced } else { Refusal::Copy });
            }
            if contact.rival_answers {
                return Err(Refusal::Copy);
            }
        }
        match self.holder.store() {
            None => Err(Refusal::NotAdmittedYet),
            Some(store) if store != peer.store => Err(Refusal::OtherStore),
            Some(_) if self.delays_legacy_peer(peer, view) => Err(Refusal::NotAdmittedYet),
            Some(_) => Ok(()),
        }
    }
}
