//! Helpers for the part of the abstract state that is known while a step is checked.

use super::super::seen::Seen;
use crate::collections::collect;
use crate::display;
use crate::properties::checked_machine::CheckedMachine;
use crate::refinement::protocol::{Protocol, QuorumsBySlot, SmallestQuorums};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::leader::Leader;
use paxos_consensus::replica::message::Entry;
use paxos_consensus::replica::{Role, State};
use stateright::actor::Id;

/// The value of a slot; `None` if the replica has truncated it and no longer knows the value.
pub type Value<S> = Option<Entry<<S as StateMachine>::Command>>;
/// The part of the abstract state that is known to be true.
pub type Known<S> = Protocol<Value<S>>;

/// Describes a value for an error message.
pub(super) fn describe_value<S: CheckedMachine>(value: &Value<S>) -> String {
    value.as_ref().map_or_else(|| "a truncated value".into(), |entry| format!("`{}`", display::entry::<S>(entry)))
}

/// The replica's state in memory before a step, or `None` if the step is a restart.
pub(super) fn memory_before<'a, S: StateMachine>(seen: &Seen<'a, S>) -> Option<&'a State<S>> {
    (!seen.is_restart()).then_some(seen.before)
}

/// The leader's part of the state, if the replica leads.
pub(super) fn leader<S: StateMachine>(state: &State<S>) -> Option<&Leader<S::Command>> {
    match &state.role {
        Role::Leading(leader) => Some(leader),
        Role::Following | Role::Polling { .. } | Role::Preparing(_) => None,
    }
}

/// The ballot in which the replica leads or wants to lead.
pub(super) fn own_ballot<S: StateMachine>(state: &State<S>) -> Option<Ballot> {
    match &state.role {
        Role::Preparing(proposer) => Some(proposer.ballot),
        Role::Leading(leader) => Some(leader.ballot),
        Role::Following | Role::Polling { .. } => None,
    }
}

/// Whether the replica leads or wants to lead in this ballot, before or after the step.
pub(super) fn leads_in<S: StateMachine>(seen: &Seen<'_, S>, ballot: Ballot) -> bool {
    memory_before(seen).and_then(own_ballot) == Some(ballot) || own_ballot(seen.after) == Some(ballot)
}

/// The same quorums in every slot.
pub fn quorums_always(configuration: &Configuration) -> QuorumsBySlot {
    collect([(0, SmallestQuorums::of_configuration(configuration))])
}

/// The minimal quorums of each slot, according to the membership that this replica knows. The rule
/// `members` checks separately that this membership is right.
pub(super) fn quorums_of<S: StateMachine>(configuration: &Configuration, state: &State<S>) -> QuorumsBySlot {
    match &state.executor.settings {
        Some(settings) => collect(
            settings.configurations.iter().map(|(from, members)| (from, SmallestQuorums::of_configuration(members))),
        ),
        None => quorums_always(configuration),
    }
}

/// Whether `node` is a member, or might be one because of an entry that this replica lacks.
pub(super) fn is_member<S: StateMachine>(configuration: &Configuration, state: &State<S>, node: Id) -> bool {
    state.executor.settings.as_ref().map_or_else(
        || configuration.members.is_empty() || configuration.members.contains_key(&node),
        |settings| {
            usize::from(node) >= settings.next_number
                || settings.configurations.iter().any(|(_, configuration)| configuration.members.contains_key(&node))
        },
    )
}

/// Returns the value decided in `slot` according to `known`, or `None` if the slot is decided but
/// its value is unknown. Fails if `known` has no decision for the slot.
pub(super) fn decision<S: StateMachine>(known: &Known<S>, slot: Slot) -> Result<Value<S>, String> {
    let found = known.decided.range((slot, None)..(slot + 1, None)).next_back();
    found
        .map(|(_, value)| value.clone())
        .ok_or_else(|| format!("takes slot {slot} for decided, but no message said so"))
}

/// Whether a slot is known to be decided, with `value` if that is given.
pub(super) fn is_decided<S: StateMachine>(known: &Known<S>, slot: Slot, value: Option<&Entry<S::Command>>) -> bool {
    let mut decided = known.decided.range((slot, None)..(slot + 1, None)).map(|(_, value)| value.as_ref());
    match value {
        Some(value) => decided.any(|decided| decided == Some(value)),
        None => decided.next().is_some(),
    }
}
