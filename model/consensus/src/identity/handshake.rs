//! The messages that two nodes exchange in a handshake. Older releases must be able to decode them,
//! so fields and variants may only be added at the end.

use super::{History, Holder, Identity, Origin, Position, RunEnds, Runs, Standing, StoreNumber, View};
use crate::replica::ballot::Slot;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;

/// The message that each side sends in a handshake.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct HandshakeMessage {
    /// The sender's node number.
    pub node: Id,
    /// The sender's disk ID.
    pub store: StoreNumber,
    /// The ID of the sender's cluster, if it knows that.
    pub cluster: Option<u64>,
    /// What the sender knows about its own disk and about the receiver's.
    pub disk_evidence: Evidence,
    /// If the sender asks for a repair, the ID of the disk that is to replace its damaged one.
    pub successor: Option<StoreNumber>,
    /// Whether the sender would still have no quorum if the receiver joined the peers that the
    /// sender is connected to.
    pub lacks_quorum: bool,
    /// How far the sender's disk has got. Releases up to 0.6 do not report that.
    pub position: Option<Position>,
    /// Where the sender's earlier starts ended.
    pub run_ends: RunEnds,
    /// The furthest position that the receiver has reported to the sender.
    pub seen_position: Option<Position>,
    /// The members in the sender's log, if that log has no disk for the receiver. The receiver may
    /// then be an initial member that starts late, and must ask all of them. Otherwise empty.
    pub members: Vec<Id>,
}

impl HandshakeMessage {
    /// Builds a handshake message from the fields that were received.
    pub fn new(node: Id, store: StoreNumber, cluster: Option<u64>, disk_evidence: Evidence) -> HandshakeMessage {
        HandshakeMessage {
            node,
            store,
            cluster,
            disk_evidence,
            successor: None,
            lacks_quorum: false,
            position: None,
            run_ends: RunEnds::new(),
            seen_position: None,
            members: Vec::new(),
        }
    }

    /// The random number of the start in which the sender made this handshake.
    pub(super) fn run(&self) -> Option<u64> {
        self.disk_evidence.runs.latest()
    }
}

/// The evidence in a handshake: what the sender knows about its own disk, and about the receiver's.
/// Fields without a comment are copied from [`super::Record`] and [`View`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the fields are documented in `Record` and `View`")]
pub struct Evidence {
    pub origin: Origin,
    pub created: u64,
    pub begins_at_level_1: bool,
    pub history: History,
    pub stored: Slot,
    pub registered: Slot,
    pub is_replacement: bool,
    pub is_admitted_by_release: bool,
    pub floor: Slot,
    pub runs: Runs,
    /// Whether the sender neither votes nor serves: either it has been fenced off, or it waits for
    /// the cluster to admit its new disk.
    pub is_excluded: bool,
    /// Which disk the sender has recorded for the receiver's node number.
    pub of_receiver: Known,
    /// The creation time of the disk that the sender has recorded for the receiver's node number; 0
    /// if unknown.
    pub pinned_created: u64,
    /// Whether the sender has found the receiver at the expected address: the one that the sender
    /// has recorded for the receiver's node number.
    pub is_at_its_address: bool,
}

/// What a node has recorded about the disk of a given peer's node number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Known {
    /// No disk ID is recorded for the peer's node number.
    Nothing,
    /// A disk ID is recorded for the peer's node number.
    Pinned {
        /// The recorded disk ID, and how this node learned that ID.
        holder: Holder,
        /// If the disk replaced a lost one, the first slot in which the lost disk's votes cannot
        /// matter. Otherwise 0.
        floor: Slot,
    },
    /// The node with this number was removed from the cluster.
    Removed,
}

/// What the runtime has observed about a peer's connection, apart from the handshake message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contact {
    /// Whether the peer is at the address that this node knows for the peer's node number.
    pub is_at_its_address: bool,
    /// Whether the process from the peer's previous start still answers, although a newer process
    /// has connected (see [`Identity::rival_of`]). If so, nodes are running on two copies of one
    /// disk.
    pub rival_answers: bool,
}

impl Contact {
    /// Builds a `Contact` from its fields.
    pub fn new(is_at_its_address: bool, rival_answers: bool) -> Contact {
        Contact { is_at_its_address, rival_answers }
    }
}

impl Identity {
    /// Builds the handshake message that this node sends to `peer`.
    pub fn handshake_message(&self, peer: Id, contact: Contact, view: &View) -> HandshakeMessage {
        let record = &self.record;
        let of_receiver = match record.peer_disk_ids.get(&peer) {
            _ if view.membership_status(peer) == Some(Standing::Removed) => Known::Removed,
            Some(pin) => Known::Pinned { holder: pin.holder, floor: pin.floor },
            None => Known::Nothing,
        };
        let disk_evidence = Evidence {
            origin: record.origin,
            created: record.created,
            begins_at_level_1: record.begins_at_level_1,
            history: view.history,
            stored: view.stored,
            registered: record.registered,
            is_replacement: record.is_replacement,
            is_admitted_by_release: record.is_admitted_by_release,
            floor: record.floor,
            runs: record.runs.clone(),
            is_excluded: self.is_excluded(),
            of_receiver,
            pinned_created: record.peer_disk_ids.get(&peer).map_or(0, |pin| pin.created),
            is_at_its_address: contact.is_at_its_address,
        };
        let members = match (&view.settings, view.registered_disk_id(peer)) {
            (Some(settings), None) => settings.latest().members.keys().copied().collect(),
            _ => Vec::new(),
        };
        HandshakeMessage {
            successor: self.requested_replacement_disk_id(),
            position: Some(view.position),
            run_ends: self.run_ends.clone(),
            seen_position: self.seen_position(peer).map(|seen| seen.position),
            members,
            ..HandshakeMessage::new(self.node, record.store, record.cluster, disk_evidence)
        }
    }
}
