//! The part of the replica's state that the identity rules read.

use super::StoreNumber;
use crate::machine::StateMachine;
use crate::replica::State;
use crate::replica::ballot::{Ballot, Slot};
use crate::replica::durable::Durable;
use crate::replica::settings::Settings;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::sync::Arc;

/// What a disk has done in a cluster so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum History {
    /// The disk is empty: it has neither voted nor decided.
    #[default]
    Blank,
    /// The disk has voted, but knows of no decision.
    Voted,
    /// The disk has applied slots, and none of them has raised the feature level.
    AtLevel0,
    /// The disk holds the replicated settings of a cluster.
    InCluster,
}

impl History {
    /// The history of a disk, as far as it shows without applying its log.
    pub fn of_stored<S: StateMachine>(durable: &Durable<S>) -> History {
        let has_voted = durable.decided > 0 || has_vote(durable);
        if has_voted { History::Voted } else { History::Blank }
    }
}

/// Whether `durable` holds a real vote. The bootstrap marker is stored like a vote, but with the
/// default ballot, and does not count.
fn has_vote<S: StateMachine>(durable: &Durable<S>) -> bool {
    durable.accepted.values().any(|ballot| *ballot != Ballot::default())
}

/// The membership of a node number, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// The node is a member, or its removal is not complete and the others may still need it.
    Member,
    /// The node is unknown, but this node may lack the entry that added it.
    MayBeNew,
    /// The node's removal is complete.
    Removed,
    /// The members are fixed by the configuration file, which does not list the node.
    Stranger,
}

/// The state of a replica, as far as it matters for identity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct View {
    /// The number of nodes in the configuration file; 0 for a node that joins.
    pub file: usize,
    /// What the disk has done in a cluster so far.
    pub history: History,
    /// The applied settings.
    pub settings: Option<Arc<Settings>>,
    /// Every slot below this one is applied. This number can fall after a crash.
    pub applied: Slot,
    /// Every slot below this one is stored as decided.
    pub stored: Slot,
    /// Whether the disk holds a vote, which is in slot `stored` or above.
    pub has_stored_vote: bool,
    /// Whether the disk was made to restore a snapshot. Its cluster is then named after that
    /// snapshot. The runtime sets this.
    #[doc(hidden)]
    pub is_restored: bool,
}

impl View {
    /// The view of a replica in `state`, whose disk holds `stored`.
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
            has_stored_vote: has_vote(stored),
            is_restored: false,
        }
    }

    /// The membership status of `node`. `knows_cluster` is true if `node` has a cluster ID. It may
    /// then have joined after a raise of the feature level that this node has not applied yet.
    pub fn standing(&self, node: Id, knows_cluster: bool) -> Standing {
        match self.standing_in_log(node) {
            Some(standing) => standing,
            None if usize::from(node) < self.file => Standing::Member,
            None if self.file == 0 || knows_cluster => Standing::MayBeNew,
            None => Standing::Stranger,
        }
    }

    pub(super) fn standing_in_log(&self, node: Id) -> Option<Standing> {
        let settings = self.settings.as_ref()?;
        let is_needed = || settings.configurations.at(0).members.contains_key(&node) && !self.is_complete();
        Some(if settings.latest().members.contains_key(&node) || is_needed() {
            Standing::Member
        } else if settings.has_had(node) {
            Standing::Removed
        } else {
            Standing::MayBeNew
        })
    }

    /// Whether the latest change of the members is complete.
    pub(super) fn is_complete(&self) -> bool {
        self.settings.as_ref().is_none_or(|settings| settings.complete_at() <= self.applied)
    }

    /// The disk ID that the applied settings register for each node.
    pub(super) fn registered_stores(&self) -> impl Iterator<Item = (Id, StoreNumber)> + '_ {
        let all = self.settings.iter().flat_map(|settings| &settings.registered);
        all.filter_map(|(node, registration)| Some((*node, StoreNumber::from_str_radix(&registration.store, 16).ok()?)))
    }

    pub(super) fn registered_store(&self, node: Id) -> Option<StoreNumber> {
        self.registered_stores().find(|(owner, _)| *owner == node).map(|(_, store)| store)
    }
}
