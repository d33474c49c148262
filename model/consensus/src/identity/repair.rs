//! Replaces a damaged or reverted disk under its node number, without an operator.
//!
//! A disk counts as *reverted* if it is fenced as a copy, runs at the member's address, and the
//! original does not answer. It is repaired like a damaged one.
//!
//! 1. A node finds its data damaged, but its [`Record`] intact. It stays up, fenced, and changes no
//!    file. Its handshakes report its disk ID, its runs, and a random ID for the replacement disk,
//!    the *successor*.
//! 2. A peer that dials the node's address takes one step of `replacement.rs` for each such answer:
//!    it demotes the node, and once that is complete it registers the successor.
//! 3. The node learns of that registration, sets its files aside, and creates the successor, which
//!    is admitted like any replacement. The leader promotes it when it has caught up.
//!
//! Each step is a log entry that takes effect only if the settings are unchanged. So it needs a
//! quorum without the damaged node, and if a majority of the nodes report damage, nothing changes.
//! A node that reported damage by mistake can start from its files again until the successor is
//! registered.
//!
//! The ID of the successor (the replacement disk) is not saved, so no two disks are ever created
//! with the same ID. After a restart, the damaged node asks for a repair with a new ID.

use super::replacement::next_disk_replacement_step;
use super::{Fence, HandshakeMessage, Holder, Identity, Known, Origin, Record, Runs, Step, StoreNumber, View};
use crate::machine::Value;
use crate::replica::ballot::Slot;
use crate::replica::configuration::Role;
use crate::replica::operation::Act;
use crate::replica::registration::Promotion;
use crate::replica::settings::Settings;
use stateright::actor::Id;

/// The minimum number of voters for a repair. With fewer, the other voters do not form a quorum.
const REPAIR_VOTERS_MIN: usize = 3;

/// The conditions that decide whether a node with a damaged data directory may ask for a repair.
/// The runtime determines them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Whether the operator allows repairs.
    pub may_repair: bool,
    /// Whether the damaged files that an earlier repair moved aside are still in the data
    /// directory. Repeated damage suggests that the hardware is failing.
    pub has_files_aside: bool,
    /// Whether this version of the binary has never opened the data directory. The damage may then
    /// be a bug in the new version's checks.
    pub is_new_version: bool,
    /// Whether the file system has space for a second database beside the damaged one.
    pub second_store_fits: bool,
}

/// Why a damaged node does not ask for a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "`check_obstacles` lists the condition for each variant")]
pub enum RepairObstacle {
    TurnedOff,
    Fenced,
    Unsupported,
    FilesAside,
    NewVersion,
    NoSpace,
}

/// A damaged peer's request to have its disk replaced. The peer makes the request in its handshake,
/// when this node dials it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// The peer's handshake.
    pub peer: HandshakeMessage,
    /// Whether the dialed address is the one that the log has for the peer's node number.
    pub is_at_its_address: bool,
    /// Whether another process with the damaged peer's node number is connected to this node and
    /// was accepted as a member. The damaged peer may then be only a copy of that member.
    pub original_answers: bool,
    /// The slot of the latest settings change ([`Settings::since`]) just before this node dialed
    /// the peer.
    pub dialed_at: Slot,
}

impl Identity {
    /// Starts node `node` without its replica's state, only to ask its peers for a repair. Nothing
    /// is saved, and this start is not added to the disk's list of starts. The ID of the
    /// replacement disk is derived from `random`.
    pub fn start_damaged(
        node: Id,
        mut record: Record,
        damage: Damage,
        random: u64,
    ) -> Result<Identity, RepairObstacle> {
        check_obstacles(node, &record, record.fence.is_some(), damage)?;
        record.fence = Some(Fence::Damaged { successor: replacement_disk_id(&record.runs, random) });
        Ok(Identity::start(node, record, None))
    }

    /// Lets this running node, which is fenced as a copy, ask its peers for a repair. The ID of the
    /// replacement disk is derived from `random`.
    pub fn ask_for_repair_of_copy(&mut self, damage: Damage, random: u64) -> Result<(), RepairObstacle> {
        let is_copy = matches!(self.record.fence, Some(Fence::Copy { .. }));
        // A peer has detected the copy, so the checks of a new version cannot be at fault.
        check_obstacles(self.node, &self.record, !is_copy, Damage { is_new_version: false, ..damage })?;
        self.successor_of_copy = Some(replacement_disk_id(&self.record.runs, random));
        Ok(())
    }

    /// The ID that this node has chosen for its replacement disk, if it asks for a repair.
    pub(super) fn requested_replacement_disk_id(&self) -> Option<StoreNumber> {
        match self.record.fence? {
            Fence::Damaged { successor } => Some(successor),
            Fence::Copy { .. } => self.successor_of_copy,
            _ => None,
        }
    }

    /// Returns the identity record to write to this damaged node's replacement disk, if the
    /// handshake `peer` reports that the log has registered that disk. Only then may the damaged
    /// files be moved aside. `now` is the current time by the node's clock.
    pub fn successor(&self, peer: &HandshakeMessage, now: u64) -> Option<Record> {
        let Known::Pinned { holder: Holder::Registered(..), .. } = peer.disk_evidence.of_receiver else {
            return None;
        };
        let record = Record::new(self.requested_replacement_disk_id()?, Origin::Awaiting, false, now);
        let mut successor = Identity::start(self.node, record, None);
        successor.handle_peer_report_on_own_disk(peer, &View::default());
        (self.is_peer_in_same_cluster(peer) && !successor.is_excluded()).then_some(successor.record)
    }

    /// Returns the operation to submit for the next step of a peer's repair, or `None` if this node
    /// does not agree to the repair.
    pub fn repair<C: Value>(&self, request: &Request, view: &View) -> Option<Act<C>> {
        let peer = &request.peer;
        let settings = view.settings.as_ref()?;
        let successor = peer.successor?;
        let runs = &peer.disk_evidence.runs;
        let pin = self.record.peer_disk_ids.get(&peer.node)?;
        let registered = view.registered_disk_id(peer.node)?;
        // The log may register a replacement disk that was never created, because the peer
        // restarted in the middle of an earlier repair.
        let is_left_over = runs.contains((registered >> 64) as u64)
            && registered != successor
            && pin.runs.latest().is_none()
            && !settings.latest().is_voter(peer.node);
        let learners_awaiting_promotion = learners_awaiting_promotion(settings);
        let agrees = (registered == peer.store || is_left_over)
            && self.is_peer_in_same_cluster(peer)
            // The disk ID recorded for the peer must be the one in the log. It is not if the
            // operator has declared the disk lost, and then no automatic repair is done.
            && pin.holder.store() == Some(registered)
            && request.is_at_its_address
            && !request.original_answers
            // Ignore the request if the settings have changed since it was made. Otherwise an old
            // request could replace a disk that the peer has created in a later repair.
            && request.dialed_at == settings.since
            && settings_allow_auto_repair(settings)
            && (learners_awaiting_promotion.is_empty() || learners_awaiting_promotion.contains(&peer.node));
        match next_disk_replacement_step(settings, peer.node, successor, view.is_member_change_complete()) {
            Step::Submit(act) if agrees => Some(act),
            _ => None,
        }
    }
}

/// Fails if node `node` must not ask for a repair. `has_other_fault` says that it is fenced for a
/// reason that a repair does not remove.
fn check_obstacles(node: Id, record: &Record, has_other_fault: bool, damage: Damage) -> Result<(), RepairObstacle> {
    let obstacles = [
        (!damage.may_repair, RepairObstacle::TurnedOff),
        // `peer_disk_ids` holds the disk IDs of peers only. If it has an entry for this node's own
        // number, the data directory belongs to another node.
        (has_other_fault || record.peer_disk_ids.contains_key(&node), RepairObstacle::Fenced),
        (damage.has_files_aside, RepairObstacle::FilesAside),
        (!record.is_repairable, RepairObstacle::Unsupported),
        (damage.is_new_version, RepairObstacle::NewVersion),
        (!damage.second_store_fits, RepairObstacle::NoSpace),
    ];
    obstacles.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, why)| Err(why))
}

/// Computes the ID of a replacement disk. Each start of a node draws a random number, which `runs`
/// records. The ID's upper 64 bits are that number for the damaged disk's last start, so that peers
/// can tell which disk is being replaced.
fn replacement_disk_id(runs: &Runs, random: u64) -> StoreNumber {
    StoreNumber::from(runs.latest().unwrap_or_default()) << 64 | StoreNumber::from(random)
}

/// The learners that have registered a disk and wait to be promoted to voters.
fn learners_awaiting_promotion(settings: &Settings) -> Vec<Id> {
    let waiting = settings.registered.iter().filter(|(node, registration)| {
        let is_learner = settings.latest().members.get(node) == Some(&Role::Learner);
        is_learner && registration.promotion != Promotion::Never && !registration.store.is_empty()
    });
    waiting.map(|(node, _)| *node).collect()
}

/// Whether a cluster with these settings supports automatic repairs: it needs enough voters. A node
/// that is being repaired still counts as a voter.
pub(super) fn settings_allow_auto_repair(settings: &Settings) -> bool {
    settings.latest().voters().count() + learners_awaiting_promotion(settings).len() >= REPAIR_VOTERS_MIN
}
