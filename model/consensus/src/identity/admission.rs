//! With which peers a node talks.
//!
//! A node pins a member's store at first contact, or when the log registers it. Only a later
//! registration or the operator changes a pin: see `replacement.rs`.

use super::{Contact, Greeting, History, Identity, Known, Runs, Standing, StoreNumber, Testimony, View};
use crate::replica::ballot::Slot;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;

/// The store under a peer's number, and on what grounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Holder {
    /// It was the first to come.
    Met(StoreNumber),
    /// The log has it in the settings of this slot.
    Registered(StoreNumber, Slot),
    /// It was admitted in place of a lost store, and the log does not have it.
    Admitted(StoreNumber),
    /// The same, with this run and without a quorum.
    Forced(StoreNumber, Option<u64>),
    /// The operator has declared the store lost. Its successor is admitted once that is safe.
    Expected,
    /// The operator has declared the store lost. Its successor is admitted at once.
    Any,
}

impl Holder {
    /// The store, unless a new one is awaited.
    pub fn store(self) -> Option<StoreNumber> {
        match self {
            Holder::Met(store) | Holder::Registered(store, _) | Holder::Admitted(store) | Holder::Forced(store, _) => {
                Some(store)
            }
            Holder::Expected | Holder::Any => None,
        }
    }

    /// The slot of the settings that have the store; 0 if the log does not.
    pub(super) fn registered(self) -> Slot {
        if let Holder::Registered(_, slot) = self { slot } else { 0 }
    }
}

/// What a node knows of one peer's store.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Pin {
    /// The store.
    pub holder: Holder,
    /// The votes of the store before it count below this slot.
    pub floor: Slot,
    /// The store that the operator has declared lost, until the log has its successor.
    pub lost: Option<Holder>,
    /// The runs with which the store was last admitted.
    pub runs: Runs,
    /// When the store says that it was created; 0 if it has not said.
    pub created: u64,
}

impl Pin {
    /// A pin of which nothing more is known.
    pub fn new(holder: Holder) -> Pin {
        Pin { holder, floor: 0, lost: None, runs: Runs::default(), created: 0 }
    }
}

/// Why a node does not talk with a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// The peer belongs to another cluster.
    OtherCluster,
    /// Its number is that of no peer.
    Stranger,
    /// It was removed.
    Removed,
    /// Its number belongs to another store.
    OtherStore,
    /// It has the awaited new store, which is not safe to admit yet.
    NotAdmittedYet,
    /// It runs on a copy of the store: the original has run since, or runs now.
    Copy,
    /// A copy of its store has taken its place while it ran.
    Displaced,
    /// The peer is fenced, or awaits admission.
    PeerExcluded,
    /// This node is fenced, awaits admission, or is refused by the peer.
    Excluded,
    /// This node has a new store, and the peer has not stored all that the lost one voted on.
    BelowFloor,
}

impl Identity {
    /// Takes the greeting of a peer that calls, and returns whether to talk with it.
    pub fn meet(&mut self, peer: &Greeting, contact: Contact, view: &View) -> Result<(), Refusal> {
        self.heed(peer, contact, view);
        self.admit(peer, contact, view)
    }

    /// Takes the answer of a peer that this node has called: its greeting, and whether it talks
    /// with this node. Returns whether this node would talk with it.
    pub fn answered(
        &mut self,
        (peer, verdict): (&Greeting, Result<(), Refusal>),
        contact: Contact,
        view: &View,
    ) -> Result<(), Refusal> {
        self.heed_verdict(peer, verdict, view);
        self.meet(peer, contact, view)
    }

    /// The run that `peer` would displace. The runtime asks whether it still answers, and says so
    /// in [`Contact::rival_answers`].
    pub fn rival_of(&self, peer: &Greeting) -> Option<u64> {
        let pin = self.record.pins.get(&peer.node).filter(|pin| pin.holder.store() == Some(peer.store))?;
        pin.runs.latest().filter(|run| peer.testimony.as_ref().is_some_and(|told| told.runs.latest() != Some(*run)))
    }

    /// Whether to talk with `peer`. Pins its store at first contact.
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
        if self.has_other_log(peer) {
            return Err(Refusal::OtherCluster);
        }
        self.take_successor(peer, view);
        if let Some(pin) = self.record.pins.get(&peer.node) {
            pin.check(peer, contact, view)?;
        }
        self.check_own_side(peer)?;
        // A number that the log has not given out yet may still go to another store.
        if standing == Standing::Member {
            self.record.pins.entry(peer.node).or_insert_with(|| Pin::new(Holder::Met(peer.store)));
        }
        if let (Some(pin), Some(told)) = (self.record.pins.get_mut(&peer.node), &peer.testimony) {
            pin.runs.clone_from(&told.runs);
            pin.created = told.created;
        }
        Ok(())
    }

    /// Whether `peer` comes in place of a lost store, with a log that may be another cluster's.
    fn has_other_log(&self, peer: &Greeting) -> bool {
        let is_awaited =
            |pin: &Pin| pin.holder.store().is_none() && pin.lost.and_then(Holder::store) != Some(peer.store);
        let has_log =
            |told: &Testimony| told.history != History::Blank && !told.is_replacement && !told.is_admitted_by_release;
        self.record.pins.get(&peer.node).is_some_and(is_awaited)
            && peer.testimony.as_ref().is_some_and(has_log)
            && !self.is_of_same_cluster(peer)
    }

    /// The reasons that do not depend on the pin.
    fn check_own_side(&self, peer: &Greeting) -> Result<(), Refusal> {
        let told = peer.testimony.as_ref();
        let refuses = |told: &Testimony| match told.of_receiver {
            Known::Nothing => false,
            Known::Pinned { holder, .. } => holder.store() != Some(self.record.store),
            Known::Removed => true,
        };
        // The operator has admitted the peer although no quorum is left. It can catch up only here.
        let is_forced = self.record.pins.get(&peer.node).is_some_and(|pin| matches!(pin.holder, Holder::Forced(..)));
        if self.is_excluded() || told.is_some_and(refuses) {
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
        let told = peer.testimony.as_ref();
        // A cluster that began at level 1 has never applied a slot at level 0.
        match (self.record.cluster, peer.cluster) {
            (Some(own), Some(other)) => own != other,
            (Some(_), None) => {
                self.record.begins_at_level_1 && told.is_some_and(|told| told.history == History::AtLevel0)
            }
            (None, Some(_)) => view.history == History::AtLevel0 && told.is_some_and(|told| told.begins_at_level_1),
            (None, None) => false,
        }
    }

    /// The log has `store` under the number `node` in the settings of `slot`.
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
            // The operator outranks the log, which has the lost store until its successor
            // registers.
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

    /// Whether a file that lists `nodes` nodes may be used beside a log that names the members.
    /// Nodes of which this one has never met a majority would found a second cluster from it.
    pub fn has_met_majority_of(&self, nodes: usize) -> bool {
        let is_known = |node: &Id| *node == self.node || self.record.pins.contains_key(node);
        2 * (0..nodes).map(Id::from).filter(is_known).count() >= nodes
    }
}

impl Pin {
    /// Whether `peer` has the pinned store, and not a copy of it.
    fn check(&self, peer: &Greeting, contact: Contact, view: &View) -> Result<(), Refusal> {
        let is_pinned = self.holder.store().or(self.lost.and_then(Holder::store)) == Some(peer.store);
        if is_pinned && let Some(told) = &peer.testimony {
            if !told.runs.continue_from(&self.runs) {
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
            // A node of an earlier release does not keep its own floor.
            Some(_) if peer.testimony.is_none() && view.applied < self.floor => Err(Refusal::NotAdmittedYet),
            Some(_) => Ok(()),
        }
    }
}
