//! Finds the path of a story: a shortest way to each of its goals in turn.

use crate::engine::{Action, State, View};
use crate::properties::participants::Participant;
use crate::scopes::SystemOf;
use crate::scopes::referee::Referee;
use paxos_model::kv::Kv;
use stateright::{Checker, Model, Property};
use std::sync::Arc;

/// The most steps that are tried on the way to one goal. A goal is a few steps from the one
/// before it, so a search that needs more has met a model in which the story does not happen.
const STEPS_MAX: usize = 200_000;

/// A state, as a goal sees it.
pub(super) type Seen<'a> = View<'a, Participant, Referee<Kv>>;

/// A situation through which a story leads.
#[derive(Clone)]
pub(super) struct Goal {
    pub(super) holds: Arc<dyn Fn(&Seen<'_>) -> bool + Send + Sync>,
    /// Takes the place of the narrator's sentence on the step that reaches the goal.
    pub(super) say: Option<&'static str>,
}

/// The goal that `holds` is true.
pub(super) fn until(holds: impl Fn(&Seen<'_>) -> bool + Send + Sync + 'static) -> Goal {
    Goal { holds: Arc::new(holds), say: None }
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
    let mut state = system.start().clone();
    let mut steps = Vec::new();
    let mut sentences = Vec::new();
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

/// A system from some state on, with a goal.
struct Leg(SystemOf<Kv>, State, Goal);

impl Model for Leg {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.1.clone()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.0.actions(state, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        self.0.next_state(state, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::sometimes("goal", |leg: &Leg, state| (leg.2.holds)(&leg.0.view(state)))]
    }
}

fn nearest(system: &SystemOf<Kv>, start: State, goal: &Goal) -> Option<(Vec<usize>, State)> {
    let checker = Leg(system.clone(), start, goal.clone()).checker().target_state_count(STEPS_MAX).spawn_bfs().join();
    let path = checker.discovery("goal")?;
    let indexes = path.encode(checker.model()).split('/').skip(1).filter_map(|index| index.parse().ok()).collect();
    Some((indexes, path.last_state().clone()))
}
