//! Finds the path of a story: a shortest way to each of its goals in turn.

use crate::engine::{Action, State, View};
use crate::properties::participants::Participant;
use crate::scopes::SystemOf;
use crate::scopes::referee::Referee;
use paxos_model::kv::Kv;
use rustc_hash::FxHashSet;
use stateright::Model;
use std::collections::VecDeque;

/// The most states that are visited on the way to one goal. A goal is a few steps from the one
/// before it, so a search that needs more has met a model in which the story does not happen.
const STATES_MAX: usize = 20_000;

/// A state, as a goal sees it.
pub(super) type Seen<'a> = View<'a, Participant, Referee<Kv>>;

/// A situation through which a story leads.
pub(super) struct Goal {
    pub(super) holds: Box<dyn Fn(&Seen<'_>) -> bool>,
    /// Takes the place of the narrator's sentence on the step that reaches the goal.
    pub(super) say: Option<&'static str>,
}

/// The goal that `holds` is true.
pub(super) fn until(holds: impl Fn(&Seen<'_>) -> bool + 'static) -> Goal {
    Goal { holds: Box::new(holds), say: None }
}

impl Goal {
    /// Gives the step that reaches the goal a sentence. It must say no more than the goals ensure.
    pub(super) fn saying(self, say: &'static str) -> Goal {
        Goal { say: Some(say), ..self }
    }
}

/// The steps that lead through `goals`, as the Explorer takes them, and for each the sentence of
/// the goal that it reaches. The error is one line.
pub(super) fn path(system: &SystemOf<Kv>, goals: &[Goal]) -> Result<(String, Vec<Option<&'static str>>), String> {
    let (mut state, mut steps, mut sentences) = (system.start().clone(), Vec::new(), Vec::new());
    for (number, goal) in (1..).zip(goals) {
        let (indexes, reached) = nearest(system, state, goal).ok_or(format!("no path leads to its goal {number}"))?;
        if indexes.is_empty() {
            return Err(format!("its goal {number} holds too early"));
        }
        steps.extend(indexes.iter().map(usize::to_string));
        sentences.resize(steps.len() - 1, None);
        sentences.push(goal.say);
        state = reached;
    }
    Ok((steps.join("/"), sentences))
}

/// Searches breadth first for a state in which `goal` holds.
fn nearest(system: &SystemOf<Kv>, start: State, goal: &Goal) -> Option<(Vec<usize>, State)> {
    if (goal.holds)(&system.view(&start)) {
        return Some((Vec::new(), start));
    }
    let mut seen = FxHashSet::from_iter([start.clone()]);
    let mut queue = VecDeque::from([(Vec::new(), start)]);
    while let Some((path, state)) = queue.pop_front().filter(|_| seen.len() < STATES_MAX) {
        let mut actions: Vec<Action> = Vec::new();
        system.actions(&state, &mut actions);
        for (index, action) in actions.into_iter().enumerate() {
            let Some(next) = system.next_state(&state, action).filter(|next| seen.insert(next.clone())) else {
                continue;
            };
            let path = [path.as_slice(), &[index]].concat();
            if (goal.holds)(&system.view(&next)) {
                return Some((path, next));
            }
            queue.push_back((path, next));
        }
    }
    None
}
