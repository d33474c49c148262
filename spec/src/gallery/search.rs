//! Finds the path of a story: a shortest way to each of its goals in turn.

use crate::engine::{Action, State, View};
use crate::properties::participants::Participant;
use crate::scopes::SystemOf;
use crate::scopes::oracle::Oracle;
use paxos_consensus::kv::Kv;
use stateright::{Checker, Model, Property};
use std::sync::Arc;

/// The maximum number of steps that are tried on the way to one goal. Each goal is only a few steps
/// from the previous one. If a search needs more, the story does not occur in the model.
const STEPS_MAX: usize = 200_000;

/// A state, as a goal sees it.
pub(super) type StateView<'a> = View<'a, Participant, Oracle<Kv>>;

/// A situation through which a story leads.
#[derive(Clone)]
pub(super) struct Goal {
    pub(super) holds: Arc<dyn Fn(&StateView<'_>) -> bool + Send + Sync>,
    /// Takes the place of the narrator's sentence on the step that reaches the goal.
    pub(super) say: Option<&'static str>,
}

/// Returns a goal that is reached once `holds` is true.
pub(super) fn until(holds: impl Fn(&StateView<'_>) -> bool + Send + Sync + 'static) -> Goal {
    Goal { holds: Arc::new(holds), say: None }
}

impl Goal {
    /// Gives the step that reaches the goal a sentence. It must say no more than the goals ensure.
    pub(super) fn saying(self, say: &'static str) -> Goal {
        Goal { say: Some(say), ..self }
    }
}

/// A path through the goals of a story.
pub(super) struct GoalPath {
    /// The steps, in the form that the Explorer's URLs have.
    pub(super) steps: String,
    /// For each step, the sentence of the goal that it reaches, if any.
    pub(super) sentences: Vec<Option<&'static str>>,
}

/// Finds a path through all `goals`, in order. An error is a one-line message.
pub(super) fn path(system: &SystemOf<Kv>, goals: &[Goal]) -> Result<GoalPath, String> {
    let mut state = system.start().clone();
    let mut steps = Vec::new();
    let mut sentences = Vec::new();
    for (number, goal) in (1..).zip(goals) {
        let (indexes, reached) = nearest(system, state, goal).ok_or(format!("no path leads to its goal {number}"))?;
        if indexes.is_empty() {
            return Err(format!("its goal {number} already holds before its first step"));
        }
        steps.extend(indexes.iter().map(usize::to_string));
        sentences.resize(steps.len() - 1, None);
        sentences.push(goal.say);
        state = reached;
    }
    Ok(GoalPath { steps: steps.join("/"), sentences })
}

/// A stateright model for the search from `start` to the next goal.
struct GoalSearch {
    system: SystemOf<Kv>,
    start: State,
    goal: Goal,
}

impl Model for GoalSearch {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.start.clone()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.system.actions(state, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        self.system.next_state(state, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::sometimes("goal", |search: &GoalSearch, state| (search.goal.holds)(&search.system.view(state)))]
    }
}

fn nearest(system: &SystemOf<Kv>, start: State, goal: &Goal) -> Option<(Vec<usize>, State)> {
    let search = GoalSearch { system: system.clone(), start, goal: goal.clone() };
    let checker = search.checker().target_state_count(STEPS_MAX).spawn_bfs().join();
    let path = checker.discovery("goal")?;
    let indexes = path.encode(checker.model()).split('/').skip(1).filter_map(|index| index.parse().ok()).collect();
    Some((indexes, path.last_state().clone()))
}
