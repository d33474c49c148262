//! A part of `members`: no ballot outlives a membership change.
//!
//! A voter that lost its disk is demoted, gets a new disk, and is promoted again. The new disk does
//! not keep the promises of the old one. So a promise counts only for the members that the
//! candidate knew when it began the ballot, even if the same nodes are the members later.
//!
//! The rule compares the applied settings before and after a step. `sessions` and `prefix` check
//! that these are the settings that the log implies.

use super::checked_machine::CheckedMachine;
use super::seen::Seen;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::{Role, State};

/// The ballot for which a replica counts promises, or in which it leads.
pub(crate) fn ballot<S: StateMachine>(state: &State<S>) -> Option<Ballot> {
    match &state.role {
        Role::Preparing(proposer) => Some(proposer.ballot),
        Role::Leading(leader) => Some(leader.ballot),
        Role::Following | Role::Polling { .. } => None,
    }
}

/// The first slot in which the latest members are in effect. Each membership change raises it.
fn latest_members_from<S: StateMachine>(state: &State<S>) -> Slot {
    state.executor.settings.as_ref().map_or(0, |settings| settings.configurations.latest().0)
}

/// Whether a replica has applied a membership change between two of its states.
pub(crate) fn learns_of_change<S: StateMachine>(before: &State<S>, after: &State<S>) -> bool {
    latest_members_from(after) > latest_members_from(before)
}

/// Reports a candidate or leader that keeps its ballot after it learns of a membership change.
pub(super) fn outlives_change<S: CheckedMachine>(seen: &Seen<'_, S>) -> Option<String> {
    let unchanged = ballot(seen.before).filter(|before| ballot(seen.after) == Some(*before))?;
    learns_of_change(seen.before, seen.after)
        .then(|| format!("learns of a membership change, and goes on with the promises for ballot {unchanged}"))
}
