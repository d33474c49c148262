//! Explains in words why a property does not hold at the end of a path.
//!
//! The rules of [`crate::properties`] explain violations that a single step shows. This module adds
//! the explanations that need the whole path or the whole state.

use super::display::{self, want};
use super::oracle::{INDUCTIVE_INVARIANT, Oracle, SUCCESSORS};
use crate::engine::{self, Action, State, StepRecord};
use crate::properties::audit::AuditOf;
use crate::properties::bootstrap::FOUNDED_IF_NEW;
use crate::properties::participants::{ClientOf, ItemOf, ParticipantOf};
use crate::properties::record::ProgressOf;
use crate::properties::recovery::RECOVERY;
use crate::properties::specified::Specified;
use crate::properties::step_checker::{Rule, operation};
use crate::refinement::invariant::meaning_of_violation;
use crate::scopes::SystemOf;
use paxos_consensus::replica::message::{Message, Outcome};
use stateright::actor::Id;

/// Explains why the last step of `path`, or the state that it leads to, violates `property`.
#[inline(never)]
pub fn why<M: Specified>(system: &SystemOf<M>, path: &[Action], property: &str) -> String {
    if property == engine::DEAD_STAYS_DEAD {
        return system.interner().revived().into_iter().next().unwrap_or_default();
    }
    let states = engine::walk(system, path);
    let records = engine::replay(system, path);
    let (Some(last), Some(state)) = (records.last(), states.last()) else {
        return why_in_state(system, system.start(), property)
            .unwrap_or_else(|| format!("`{property}` does not hold in the state in which the scope begins."));
    };
    if let Some(panic_message) = &last.panicked {
        return format!("A handler panicked: {panic_message}");
    }
    let mut reasons = reasons(system, &states, &records, records.len() - 1).into_iter();
    let reason = reasons.find(|(rule, _)| rule.name() == property);
    match reason {
        Some((Rule::Linearizable, why)) => format!("{}{}", sentence(&why), operations(system, &states)),
        Some((_, why)) => sentence(&why),
        None => why_in_state(system, state, property).unwrap_or_else(|| property.into()),
    }
}

/// Returns the rules that `steps[index]` breaks, each with the reason. `states` begins with the
/// state before the first step.
pub(super) fn reasons<M: Specified>(
    system: &SystemOf<M>,
    states: &[State],
    steps: &[StepRecord<ParticipantOf<M>>],
    index: usize,
) -> Vec<(Rule, String)> {
    let checker = system.interner().ghost();
    let step = &steps[index];
    let mut reasons = checker.reasons(system.view(&states[index]).record(), step);
    for (rule, why) in &mut reasons {
        match rule {
            Rule::Linearizable => *why = unexplained(step),
            Rule::Agreement => *why = checker.disagreement(&steps[..=index]).unwrap_or_else(|| std::mem::take(why)),
            _ => {}
        }
    }
    reasons
}

/// Explains a violation of a property that is checked on states rather than on steps.
fn why_in_state<M: Specified>(system: &SystemOf<M>, state: &State, property: &str) -> Option<String> {
    let view = system.view(state);
    let checker = system.interner().ghost();
    match property {
        "timers-set" => Oracle::timer_amiss(&view),
        SUCCESSORS => Oracle::complete_too_early(&view),
        FOUNDED_IF_NEW => checker.founded_wrongly(&view),
        RECOVERY => view.locals().find_map(|local| checker.not_recovered(local)),
        INDUCTIVE_INVARIANT => {
            let mut by_topic = view.facts_by_topic().into_iter();
            let clause = by_topic.find_map(|(topic, facts)| checker.clause_broken(topic, facts.into_iter()))?;
            let meaning = meaning_of_violation(clause).unwrap_or_default();
            Some(format!("The clause {clause} of the invariant does not hold.\n{meaning}"))
        }
        _ => checker.no_progress(&view),
    }
}

/// `text` with a capital letter at its beginning and a full stop at its end.
pub fn sentence(text: &str) -> String {
    let mut characters = text.chars();
    let first = characters.next().into_iter().flat_map(char::to_uppercase);
    let end = if text.ends_with(['.', '!', '?', '\n']) { "" } else { "." };
    format!("{}{}{end}", first.collect::<String>(), characters.as_str())
}

/// Describes the answer in `step` that makes the history non-linearizable.
fn unexplained<M: Specified>(step: &StepRecord<ParticipantOf<M>>) -> String {
    let answer = step.sends.iter().find_map(|(client, message, _)| match message {
        Message::Reply {
            outcome: outcome @ (Outcome::Done(_) | Outcome::Answer { .. } | Outcome::Passed { .. }),
            ..
        } => Some((usize::from(*client), display::outcome_of::<AuditOf<M>>(outcome))),
        _ => None,
    });
    match answer {
        Some((client, text)) => format!("no order of the operations explains the answer to client {client}, {text}"),
        None => "no order of the operations explains the answers to the clients".into(),
    }
}

/// Lists the client operations that the linearizability check must order. Each gets one line, with
/// the step in which it reached a node and the step in which it was answered.
fn operations<M: Specified>(system: &SystemOf<M>, states: &[State]) -> String {
    let mut text = String::from(
        "\nEach operation takes effect at one moment, after it has reached a node and before it is answered:",
    );
    for (client, index, item) in linearizable_items(system) {
        let first = |holds: fn(&ProgressOf<M>) -> bool| {
            let progress = |state| system.view(state).record().operations.get(&(client, index));
            states.iter().position(|state| progress(state).is_some_and(holds))
        };
        let step = |step: usize| if step == 0 { "before step 1".into() } else { format!("in step {step}") };
        let Some(reached) = first(|progress| progress.invoked) else { continue };
        let record = states.last().map(|state| system.view(state).record());
        let outcome = record.and_then(|record| record.operations.get(&(client, index))?.done.as_ref());
        let answered = match (first(|progress| progress.returned), outcome) {
            (Some(answered), Some(outcome)) => format!("answered {}: {}", step(answered), outcome.in_words()),
            _ => "not answered".into(),
        };
        let client = usize::from(client);
        let wanted = want(&item.want);
        text += &format!("\n- client {client}: {wanted}, reached a node {}, {answered}", step(reached));
    }
    text
}

/// Returns the requests in the clients' scripts that are checked for linearizability: commands, and
/// reads other than local ones. Each comes with its client and its index in that client's script.
fn linearizable_items<M: Specified>(system: &SystemOf<M>) -> impl Iterator<Item = (Id, usize, &ItemOf<M>)> {
    let parties = system.interner().actors().iter().enumerate();
    let scripts = parties.filter_map(|(number, party)| match party {
        ParticipantOf::Client(ClientOf::Script(items)) => Some((Id::from(number), items)),
        ParticipantOf::Client(ClientOf::Source(_)) | ParticipantOf::Replica { .. } => None,
    });
    let items =
        scripts.flat_map(|(client, items)| items.iter().enumerate().map(move |(index, item)| (client, index, item)));
    items.filter(|(.., item)| operation(item).is_some())
}
