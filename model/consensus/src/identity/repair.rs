//! Replaces a damaged disk under its node number, without an operator.
//!
//! 1. A node finds its store damaged, and its record intact. It stays up, fenced, and changes no
//!    file. Its handshakes name its disk, its runs, and the ID that it has drawn for a *successor*.
//! 2. A peer that dials the node's address takes one step of `replacement.rs` for each such answer:
//!    it demotes the node, and once that is complete it registers the successor.
//! 3. The node learns of that registration, sets its files aside, and creates the successor, which
//!    is admitted like any replacement. The leader promotes it when it has caught up.
//!
//! Each step is a conditional entry of the log, so it needs a quorum without the damaged node. If
//! most nodes call themselves damaged, nothing changes. A node whose alarm was false can start from
//! its files again until the successor is registered.
//!
//! The successor's ID lasts as long as the process that drew it, so no ID is created twice. The
//! next process asks with another one.

use super::replacement::replace_in_log;
use super::{Contact, Fence, Greeting, Holder, Identity, Known, Origin, Record, Runs, Step, StoreNumber, View};
use crate::machine::Value;
use crate::replica::ballot::Slot;
use crate::replica::configuration::Role;
use crate::replica::operation::Act;
use crate::replica::registration::Promotion;
use crate::replica::settings::Settings;
use stateright::actor::Id;

/// The feature level that has repairs.
const REPAIR_LEVEL: u32 = 3;
/// With fewer voters, the others are no quorum.
const VOTERS_MIN: usize = 3;

/// What the runtime knows when it finds the store damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Whether the operator allows repairs.
    pub may_repair: bool,
    /// Whether the files of an earlier repair are still there. The disk may be failing.
    pub has_files_aside: bool,
    /// Whether this version has never opened the store. Its verifier may be what is wrong.
    pub is_new_version: bool,
    /// Whether there is space for a second store beside the damaged one.
    pub second_store_fits: bool,
}

/// Why a damaged node does not ask for a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "`Identity::start_damaged` has each with its condition")]
pub enum NoRepair {
    TurnedOff,
    Fenced,
    Unsupported,
    FilesAside,
    NewVersion,
    NoSpace,
}

/// The answer of a peer that this node has dialed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// The peer's handshake.
    pub peer: Greeting,
    /// Whether the dialed address is the one that the log has for its number.
    pub is_at_its_address: bool,
    /// Whether an admitted node with that number is connected.
    pub original_answers: bool,
    /// [`Settings::since`] before the dial.
    pub dialed_at: Slot,
}

impl Identity {
    /// Node `node` starts without its replica's state, to ask for a repair. It begins no run, and
    /// saves nothing. `random` makes the ID of the successor.
    pub fn start_damaged(node: Id, mut record: Record, damage: Damage, random: u64) -> Result<Identity, NoRepair> {
        let obstacles = [
            (!damage.may_repair, NoRepair::TurnedOff),
            // No node pins itself, so such a record is another node's.
            (record.fence.is_some() || record.pins.contains_key(&node), NoRepair::Fenced),
            (damage.has_files_aside, NoRepair::FilesAside),
            (!record.is_repairable, NoRepair::Unsupported),
            (damage.is_new_version, NoRepair::NewVersion),
            (!damage.second_store_fits, NoRepair::NoSpace),
        ];
        if let Some((_, why)) = obstacles.into_iter().find(|(is_so, _)| *is_so) {
            return Err(why);
        }
        record.fence = Some(Fence::Damaged { successor: successor_id(&record.runs, random) });
        Ok(Identity::start(node, record, None))
    }

    /// The ID of the successor for which this node asks.
    pub(super) fn wanted_successor(&self) -> Option<StoreNumber> {
        let Some(Fence::Damaged { successor }) = self.record.fence else { return None };
        Some(successor)
    }

    /// The record of the successor, if `peer` has applied its registration. Only then may the
    /// damaged files be set aside. `now` is the time, by any clock.
    pub fn successor(&self, peer: &Greeting, now: u64) -> Option<Record> {
        let Known::Pinned { holder: Holder::Registered(..), .. } = peer.testimony.as_ref()?.of_receiver else {
            return None;
        };
        let record = Record::new(self.wanted_successor()?, Origin::Awaiting, false, now);
        let mut successor = Identity::start(self.node, record, None);
        successor.handle_evidence(peer, Contact::default(), &View::default());
        (self.is_of_same_cluster(peer) && !successor.is_excluded()).then_some(successor.record)
    }

    /// The act that brings the repair of a peer one step further, if this node agrees to it.
    pub fn repair<C: Value>(&self, request: &Request, view: &View) -> Option<Act<C>> {
        let peer = &request.peer;
        let settings = view.settings.as_ref()?;
        let successor = peer.successor?;
        let runs = &peer.testimony.as_ref()?.runs;
        let pin = self.record.pins.get(&peer.node)?;
        let registered = view.registered_store(peer.node)?;
        let is_member = registered == peer.store && runs.continue_from(&pin.runs);
        // An earlier process of the peer has ended before it created its successor.
        let is_left_over = registered == successor_id(runs, registered as u64)
            && registered != successor
            && pin.runs.latest().is_none()
            && !settings.latest().is_voter(peer.node);
        let pending_voters = pending_voters(settings);
        let agrees = (is_member || is_left_over)
            && self.is_of_same_cluster(peer)
            // The operator may have declared the disk lost.
            && pin.holder.store() == Some(registered)
            && request.is_at_its_address
            && !request.original_answers
            // An old request must not replace the successor that a later process has created.
            && request.dialed_at == settings.since
            && allows_repair(settings)
            && (pending_voters.is_empty() || pending_voters.contains(&peer.node));
        match replace_in_log(settings, peer.node, successor, view.is_complete()) {
            Step::Submit(act) if agrees => Some(act),
            _ => None,
        }
    }
}

/// The upper half names the last run of the damaged disk, so that peers know whose successor it is.
fn successor_id(runs: &Runs, random: u64) -> StoreNumber {
    StoreNumber::from(runs.latest().unwrap_or_default()) << 64 | StoreNumber::from(random)
}

/// The learners that have a disk, and wait to vote.
fn pending_voters(settings: &Settings) -> Vec<Id> {
    let waiting = settings.registered.iter().filter(|(node, known)| {
        let is_learner = settings.latest().members.get(node) == Some(&Role::Learner);
        is_learner && known.promotion != Promotion::Never && !known.store.is_empty()
    });
    waiting.map(|(node, _)| *node).collect()
}

/// Whether a cluster with these settings repairs its nodes. One that is being repaired still
/// counts.
pub(super) fn allows_repair(settings: &Settings) -> bool {
    settings.level >= REPAIR_LEVEL && settings.latest().voters().count() + pending_voters(settings).len() >= VOTERS_MIN
}
