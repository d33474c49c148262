//! The part of the replica's state that decides which peers a node accepts, and whether it may
//! vote.

use super::{Position, StoreNumber};
use crate::machine::StateMachine;
use crate::replica::State;
use crate::replica::ballot::{Ballot, Slot};
use crate::replica::durable::Durable;
use crate::replica::settings::Settings;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::sync::Arc;

/// How far a disk has taken part in a cluster: whether it has voted, and what it has applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum History {
    /// The disk is empty: it has neither voted nor decided.
    #[default]
    #[serde(rename = "Blank")]
    Empty,
    /// The disk has voted, but knows of no decision.
    Voted,
    /// The disk has applied log entries, and its cluster is still at feature level 0, the protocol
    /// version of the first release.
    AtLevel0,
    /// The disk holds a cluster's replicated settings, so that cluster is above feature level 0.
    InCluster,
}

impl History {
    /// Returns whether a disk is still empty ([`History::Empty`]) or not ([`History::Voted`]).
    /// Reads only the stored state, and does not apply the log.
    pub fn of_stored<S: StateMachine>(durable: &Durable<S>) -> History {
        let has_voted = durable.decided > 0 || holds_non_bootstrap_vote(durable);
        if has_voted { History::Voted } else { History::Empty }
    }
}

/// Whether `durable` holds a real vote. The bootstrap marker (a placeholder in slot 0 of a new
/// cluster's disks) is stored like a vote, but has the default ballot and does not count.
fn holds_non_bootstrap_vote<S: StateMachine>(durable: &Durable<S>) -> bool {
    durable.accepted.values().any(|ballot| *ballot != Ballot::default())
}

/// Whether a given node is a member of the cluster, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// The node is a member. That includes a node whose removal has not taken effect yet, because
    /// the other members may still need its votes.
    Member,
    /// The node is not a known member, but it may have been added by a log entry that the local
    /// node has not applied yet.
    MayBeNew,
    /// The node's removal is complete.
    Removed,
    /// The members are fixed by the configuration file, which does not list the node.
    Stranger,
}

/// The part of a replica's state that [`super::Identity`] needs for its decisions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct View {
    /// The number of nodes in the configuration file; 0 for a node that joins.
    pub file: usize,
    /// How far the disk has taken part in a cluster: whether it has voted, and what it has applied.
    pub history: History,
    /// The cluster's replicated settings, as this replica has applied them; `None` at feature level
    /// 0.
    pub settings: Option<Arc<Settings>>,
    /// Every log slot below this one has been applied to the state machine. After a crash, this
    /// number may be lower than before.
    pub applied: Slot,
    /// The replica's disk records that every log slot below this one is decided.
    pub stored: Slot,
    /// Whether the disk holds a vote for an undecided slot, that is, for slot `stored` or a later
    /// one.
    pub has_stored_vote: bool,
    /// How far the synced state on the disk has got.
    pub position: Position,
    /// Whether the operator lets an empty disk bootstrap a cluster without waiting for all initial
    /// members. The runtime sets this field; [`View::of`] leaves it false.
    pub bootstraps_with_majority: bool,
    /// Whether the disk was created in order to restore a snapshot. The name of its cluster is then
    /// derived from that snapshot. The runtime sets this field; [`View::of`] leaves it false.
    pub is_restored: bool,
}

impl View {
    /// Builds the view of a replica. `state` is its state in memory, `stored` is the state on its
    /// disk, and `file` is the number of nodes in its configuration file.
    pub fn of<S: StateMachine>(file: usize, state: &State<S>, stored: &Durable<S>) -> View {
        let settings = state.executor.settings.clone();
        let applied = state.executor.applied;
        let history = match settings {
            Some(_) => History::InCluster,
            None if applied > 0 => History::AtLevel0,
            None => History::of_stored(&state.durable),
        };
        View {
            file,
            history,
            settings,
            applied,
            stored: stored.decided,
            has_stored_vote: holds_non_bootstrap_vote(stored),
            position: Position::of(stored),
            bootstraps_with_majority: false,
            is_restored: false,
        }
    }

    /// Returns whether `node` is a member, as far as the local node knows.
    ///
    /// `knows_cluster` says whether `node` has reported a cluster ID. Such a node need not be in
    /// the configuration file: it may have been added by log entries that the local node has not
    /// applied yet.
    pub fn standing(&self, node: Id, knows_cluster: bool) -> Standing {
        match self.membership_status(node) {
            Some(standing) => standing,
            None if usize::from(node) < self.file => Standing::Member,
            None if self.file == 0 || knows_cluster => Standing::MayBeNew,
            None => Standing::Stranger,
        }
    }

    pub(super) fn membership_status(&self, node: Id) -> Option<Standing> {
        let settings = self.settings.as_ref()?;
        let is_needed =
            || settings.configurations.at(0).members.contains_key(&node) && !self.is_member_change_complete();
        Some(if settings.latest().members.contains_key(&node) || is_needed() {
            Standing::Member
        } else if settings.has_had(node) {
            Standing::Removed
        } else {
            Standing::MayBeNew
        })
    }

    /// Whether the latest membership change has taken effect, and this replica has applied the log
    /// up to that point.
    pub(super) fn is_member_change_complete(&self) -> bool {
        self.settings.as_ref().is_none_or(|settings| settings.complete_at() <= self.applied)
    }

    /// Returns each node with the ID of its data directory, as recorded in the replicated settings.
    pub(super) fn registered_disk_ids(&self) -> impl Iterator<Item = (Id, StoreNumber)> + '_ {
        let all = self.settings.iter().flat_map(|settings| &settings.registered);
        all.filter_map(|(node, registration)| Some((*node, StoreNumber::from_str_radix(&registration.store, 16).ok()?)))
    }

    pub(super) fn registered_disk_id(&self, node: Id) -> Option<StoreNumber> {
        self.registered_disk_ids().find(|(owner, _)| *owner == node).map(|(_, store)| store)
    }
}
