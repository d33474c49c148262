//! Decides which peers a node accepts.
//!
//! A node records a member's disk ID at first contact, or when the log registers the disk. That
//! record is a [`PeerDiskId`]. Only a later registration or the operator changes it: see
//! `replacement.rs`.

use super::{Contact, Evidence, Fence, HandshakeMessage, History, Identity, Known, Runs, Standing, StoreNumber, View};
use crate::replica::ballot::Slot;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;

/// The disk ID that a node has recorded for a peer, and how the node learned that ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Holder {
    /// The disk was the first to connect under the peer's node number.
    Met(StoreNumber),
    /// The disk's ID is registered in the log. The second field is the slot of the settings change
    /// that registered it.
    Registered(StoreNumber, Slot),
    /// An earlier release accepted the disk as the replacement for a lost one, and the log has not
    /// registered it yet.
    Admitted(StoreNumber),
    /// The disk replaces a lost one, and was admitted without a quorum, as in a pair. The second
    /// field identifies the start of the peer's process to which the admission applies.
    Forced(StoreNumber, Option<u64>),
    /// The operator has declared the peer's disk lost. A replacement disk will be accepted, but
    /// only once that is safe.
    Expected,
    /// The operator has declared the peer's disk lost, and the two nodes are the only voters. A
    /// replacement disk will be accepted immediately.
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

    /// The log slot of the settings change that registered the disk's ID; 0 if the ID is not
    /// registered.
    pub(super) fn registration_slot(self) -> Slot {
        if let Holder::Registered(_, slot) = self { slot } else { 0 }
    }
}

/// The disk ID that a node has recorded for one peer, and what else the node knows about that disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerDiskId {
    /// The recorded disk ID.
    pub holder: Holder,
    /// If the peer's disk replaced a lost one: the lost disk's votes may matter only in log slots
    /// below this one. Otherwise 0.
    pub floor: Slot,
    /// The disk that the operator has declared lost. Cleared when the log registers the replacement
    /// disk.
    pub lost: Option<Holder>,
    /// The random IDs of the peer's most recent process starts on this disk, as reported when the
    /// peer was last accepted. They serve to detect a copy of the disk.
    pub runs: Runs,
    /// The disk's creation time, as the peer reported it; 0 if unknown.
    pub created: u64,
}

impl PeerDiskId {
    /// Creates a record that holds only the disk ID `holder`. All other fields are zero or empty.
    pub fn new(holder: Holder) -> PeerDiskId {
        PeerDiskId { holder, floor: 0, lost: None, runs: Runs::default(), created: 0 }
    }
}

/// Why a node refuses a connection with a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// The peer belongs to another cluster.
    OtherCluster,
    /// The peer's node number belongs to no member, or is this node's own number.
    Stranger,
    /// The peer was removed from the cluster.
    Removed,
    /// The peer's disk ID differs from the one that is recorded for its node number.
    OtherStore,
    /// The peer has a replacement disk, which is not safe to admit yet.
    NotAdmittedYet,
    /// The peer runs on a copy of its disk: the original has restarted or stored more since the
    /// copy was taken, or runs now.
    Copy,
    /// A copy of the peer's disk has taken the peer's place while the peer was running.
    Displaced,
    /// The peer may not take part in the cluster: it is barred from voting and serving (fenced), or
    /// it is still waiting to be admitted.
    PeerExcluded,
    /// This node may not take part in the cluster: it is barred from voting and serving (fenced),
    /// or it is still waiting to be admitted, or the peer refuses it.
    Excluded,
    /// This node has a replacement disk, and the peer lacks slots in which the lost disk may have
    /// voted.
    BelowFloor,
    /// This node has an empty disk, and not all initial members have recorded it yet.
    Bootstrapping,
}

impl Identity {
    /// Handles the handshake of a peer that has dialed this node, and returns whether to accept the
    /// connection.
    pub fn meet(&mut self, peer: &HandshakeMessage, contact: Contact, view: &View) -> Result<(), Refusal> {
        self.handle_peer_report_on_own_disk(peer, view);
        self.admit(peer, contact, view)?;
        if Identity::has_own_disk_gone_back(peer, view) {
            self.set_fence(Some(Fence::Copy { witness: peer.node }));
            return Err(Refusal::Excluded);
        }
        Ok(())
    }

    /// Handles the reply of a peer that this node has dialed: its handshake message, and whether it
    /// accepts this node. Returns whether this node accepts the peer.
    pub fn answered(
        &mut self,
        (peer, verdict): (&HandshakeMessage, Result<(), Refusal>),
        contact: Contact,
        view: &View,
    ) -> Result<(), Refusal> {
        self.heed_verdict(peer, verdict, view);
        self.meet(peer, contact, view)
    }

    /// If `peer` has the recorded disk ID but has restarted, returns the random ID of its previous
    /// process.
    ///
    /// The caller then checks whether that previous process still answers, and sets
    /// [`Contact::rival_answers`]. If it does, two processes have the same disk ID, so the disk was
    /// copied.
    pub fn rival_of(&self, peer: &HandshakeMessage) -> Option<u64> {
        let pin = self.record.peer_disk_ids.get(&peer.node).filter(|pin| pin.holder.store() == Some(peer.store))?;
        pin.runs.latest().filter(|run| peer.run() != Some(*run))
    }

    /// Decides whether to accept a connection with `peer`. Records the peer's disk ID at first
    /// contact.
    pub fn admit(&mut self, peer: &HandshakeMessage, contact: Contact, view: &View) -> Result<(), Refusal> {
        if self.is_peer_in_other_cluster(peer, view) {
            return Err(Refusal::OtherCluster);
        }
        let standing = view.standing(peer.node, peer.cluster.is_some());
        match standing {
            _ if peer.node == self.node => return Err(Refusal::Stranger),
            Standing::Stranger => return Err(Refusal::Stranger),
            Standing::Removed => return Err(Refusal::Removed),
            Standing::Member | Standing::MayBeNew => {}
        }
        // A peer whose handshake announces a new disk ID (`successor`) has a damaged disk, and
        // connects only to ask for a repair. Refuse it here, so that the damaged disk is not
        // mistaken for the replacement of a lost disk.
        if peer.successor.is_some() {
            return Err(Refusal::PeerExcluded);
        }
        if self.peer_may_have_foreign_log(peer) {
            return Err(Refusal::OtherCluster);
        }
        self.accept_replacement_disk(peer, view);
        if let Some(pin) = self.record.peer_disk_ids.get(&peer.node) {
            pin.check_peer_disk(peer, contact)?;
        }
        if self.has_peer_gone_back(peer) {
            return Err(Refusal::Copy);
        }
        self.check_exclusion_and_log_length(peer)?;
        if self.awaits_members(view) {
            self.continue_bootstrap(peer, view);
            if self.awaits_members(view) {
                return Err(Refusal::Bootstrapping);
            }
        }
        // Record the disk IDs of known members only. The log may later assign an unknown node
        // number to a different disk.
        if standing == Standing::Member {
            self.record.peer_disk_ids.entry(peer.node).or_insert_with(|| PeerDiskId::new(Holder::Met(peer.store)));
        }
        if let Some(pin) = self.record.peer_disk_ids.get_mut(&peer.node) {
            pin.record_peer_disk_report(&peer.disk_evidence);
        }
        if let Some(position) = peer.position {
            self.record_position(peer, position);
        }
        Ok(())
    }

    /// Whether to keep the connection with `peer`, which was admitted earlier.
    ///
    /// A joining node completes handshakes before it knows any member, so it cannot record the
    /// peer's recent starts (runs) then. It records them here, once the log has supplied the peer's
    /// disk ID. Without them it could mistake a copy of that disk for the original.
    pub fn recheck_admitted_peer(&mut self, peer: &HandshakeMessage, view: &View) -> Result<(), Refusal> {
        self.clone().admit(peer, Contact::default(), view)?;
        if let Some(pin) = self.record.peer_disk_ids.get_mut(&peer.node) {
            pin.record_peer_disk_report(&peer.disk_evidence);
        }
        Ok(())
    }

    /// Whether `peer` would be the replacement for a lost disk, but already holds a log that may
    /// come from another cluster.
    fn peer_may_have_foreign_log(&self, peer: &HandshakeMessage) -> bool {
        let is_awaited =
            |pin: &PeerDiskId| pin.holder.store().is_none() && pin.lost.and_then(Holder::store) != Some(peer.store);
        self.record.peer_disk_ids.get(&peer.node).is_some_and(is_awaited)
            && peer.disk_evidence.history != History::Empty
            && !self.claims_admission_without_cluster_id(&peer.disk_evidence)
            && !self.is_peer_in_same_cluster(peer)
    }

    /// Whether the `evidence` in a peer's handshake says that this disk may not use its node
    /// number: the peer has recorded another disk for the number, or the disk was declared lost, or
    /// the node was removed.
    pub(super) fn is_own_disk_refused_by_peer(&self, evidence: &Evidence) -> bool {
        match evidence.of_receiver {
            Known::Nothing => false,
            Known::Pinned { holder, .. } => holder.store() != Some(self.record.store),
            Known::Removed => true,
        }
    }

    /// Refuses the connection if either node is barred from taking part in the cluster.
    ///
    /// If this node's disk replaced a lost one, also refuses a peer whose stored log ends below
    /// [`super::Record::floor`], because the lost disk's votes may matter in the slots up to there.
    fn check_exclusion_and_log_length(&self, peer: &HandshakeMessage) -> Result<(), Refusal> {
        let evidence = &peer.disk_evidence;
        // A peer that the operator has admitted without a quorum may lack slots in which this
        // node's lost disk voted. Accept that peer anyway, because no other node is left from which
        // it could catch up.
        let is_forced =
            self.record.peer_disk_ids.get(&peer.node).is_some_and(|pin| matches!(pin.holder, Holder::Forced(..)));
        if self.is_excluded() || self.is_own_disk_refused_by_peer(evidence) {
            Err(Refusal::Excluded)
        } else if evidence.is_excluded {
            Err(Refusal::PeerExcluded)
        } else if evidence.stored < self.record.floor && !is_forced {
            Err(Refusal::BelowFloor)
        } else {
            Ok(())
        }
    }

    /// Whether `peer` certainly belongs to another cluster.
    pub(super) fn is_peer_in_other_cluster(&self, peer: &HandshakeMessage, view: &View) -> bool {
        match (self.record.cluster, peer.cluster) {
            (Some(own), Some(other)) => own != other,
            _ => self.peer_cluster_began_at_another_feature_level(peer, view),
        }
    }

    /// Handles a registration in the log: the settings change in `slot` registers the disk ID
    /// `store` for the peer `node`. Records that ID, unless the ID recorded so far is newer.
    pub(super) fn apply_disk_id_registration(&mut self, node: Id, store: StoreNumber, slot: Slot) {
        let registered = Holder::Registered(store, slot);
        let pin = self.record.peer_disk_ids.entry(node).or_insert_with(|| PeerDiskId::new(registered));
        if pin.holder.store() == Some(store) {
            if pin.holder.registration_slot() == 0 {
                pin.holder = registered;
                pin.lost = None;
            }
            return;
        }
        let is_later = match (pin.holder, pin.lost) {
            (Holder::Met(_) | Holder::Registered(..), _) => slot > pin.holder.registration_slot(),
            // The log keeps naming the lost disk until the replacement disk's ID is recorded there.
            // Ignore such an old registration, so that the disk stays declared as lost.
            (_, Some(lost)) => lost.store() != Some(store) && slot > lost.registration_slot(),
            (_, None) => {
                pin.lost = Some(registered);
                false
            }
        };
        if is_later {
            *pin = PeerDiskId { floor: slot, ..PeerDiskId::new(registered) };
        }
    }
}

impl PeerDiskId {
    /// Records what an accepted peer has reported about its disk: the IDs of the latest process
    /// starts on it, and its creation time.
    fn record_peer_disk_report(&mut self, evidence: &Evidence) {
        self.runs.clone_from(&evidence.runs);
        self.created = evidence.created;
    }

    /// Returns what the handshake of `peer` reports about its disk. Returns `None` unless the peer
    /// has the disk that this record describes: the recorded disk, or else the one that was
    /// declared lost.
    fn evidence_from_same_disk<'a>(&self, peer: &'a HandshakeMessage) -> Option<&'a Evidence> {
        let is_same_disk = self.holder.store().or(self.lost.and_then(Holder::store)) == Some(peer.store);
        is_same_disk.then_some(&peer.disk_evidence)
    }

    /// Whether `peer` runs on an old copy of its disk: it has the recorded disk ID, but does not
    /// remember the last start (run) that this node has seen for that disk.
    pub(super) fn is_peer_on_copied_disk(&self, peer: &HandshakeMessage) -> bool {
        self.evidence_from_same_disk(peer).is_some_and(|evidence| !evidence.runs.can_continue_history(&self.runs))
    }

    /// Fails unless `peer` has the recorded disk, and not a copy of it.
    fn check_peer_disk(&self, peer: &HandshakeMessage, contact: Contact) -> Result<(), Refusal> {
        if let Some(evidence) = self.evidence_from_same_disk(peer) {
            if self.is_peer_on_copied_disk(peer) {
                let is_ancestor = evidence.runs.latest().is_some() && self.runs.can_continue_history(&evidence.runs);
                return Err(if is_ancestor { Refusal::Displaced } else { Refusal::Copy });
            }
            if contact.rival_answers {
                return Err(Refusal::Copy);
            }
        }
        match self.holder.store() {
            None => Err(Refusal::NotAdmittedYet),
            Some(store) if store != peer.store => Err(Refusal::OtherStore),
            Some(_) => Ok(()),
        }
    }
}
