//! A breadth-first search from any state, whose goal is known only at run time. It checks no
//! property, and takes its model as closures, so that it is compiled once for all systems.

use crate::run::{Limits, SAMPLE_INTERVAL, Stop, now, resident_bytes};
use crate::{Action, Ghost, State, Subject, System, stable_hash};
use std::collections::{BTreeMap, VecDeque};
use std::hash::Hash;
use std::ops::ControlFlow;

/// The states that a search has reached, numbered in that order, each with a shortest path.
#[derive(Clone, Debug)]
pub struct Tree<A> {
    /// For each state, the one before it and the action between them. The start has none.
    parents: Vec<Option<(usize, A)>>,
    /// The state at which the caller has ended the search.
    pub found: Option<usize>,
    /// The limit at which the search has ended.
    pub stop: Option<Stop>,
}

impl<A: Clone> Tree<A> {
    /// The number of distinct states.
    pub fn states(&self) -> usize {
        self.parents.len()
    }

    /// The actions from the start to the state with this number.
    pub fn path_to(&self, mut state: usize) -> Vec<A> {
        let mut path = Vec::new();
        while let Some((before, action)) = &self.parents[state] {
            path.push(action.clone());
            state = *before;
        }
        path.reverse();
        path
    }
}

/// A transition, as the caller of a search sees it.
pub struct Transition<'a, S, A> {
    /// The number of the state before it, and its action. `None` for the start.
    pub from: Option<(usize, &'a A)>,
    /// The number of the state after it.
    pub to: usize,
    /// That state, unless the search has reached it before.
    pub new: Option<&'a S>,
}

/// Appends the successors of a state.
type Expand<'a, S, A> = &'a mut dyn FnMut(&S, &mut Vec<(A, S)>);
type Visit<'a, S, A> = &'a mut dyn FnMut(Transition<'_, S, A>) -> ControlFlow<()>;

/// Shows `visit` the start and then every transition, nearest first, until it breaks.
pub fn breadth_first<S: Hash, A>(
    start: S,
    expand: Expand<'_, S, A>,
    limits: Limits,
    visit: Visit<'_, S, A>,
) -> Tree<A> {
    let began = now();
    let mut sampled = began;
    let mut tree = Tree { parents: vec![None], found: None, stop: None };
    if visit(Transition { from: None, to: 0, new: Some(&start) }).is_break() {
        return Tree { found: Some(0), ..tree };
    }
    let mut numbers = BTreeMap::from([(stable_hash(&start), 0)]);
    let mut queue = VecDeque::from([(0, start)]);
    let mut successors = Vec::new();
    while let Some((from, state)) = queue.pop_front() {
        if limits.unique.is_some_and(|max| tree.parents.len() >= max) {
            return Tree { stop: Some(Stop::Unique), ..tree };
        }
        if limits.time.is_some_and(|max| began.elapsed() >= max) {
            return Tree { stop: Some(Stop::Time), ..tree };
        }
        if sampled.elapsed() >= SAMPLE_INTERVAL {
            sampled = now();
            if limits.memory.is_some_and(|max| resident_bytes() >= max) {
                return Tree { stop: Some(Stop::Memory), ..tree };
            }
        }
        expand(&state, &mut successors);
        for (action, next) in successors.drain(..) {
            let to = *numbers.entry(stable_hash(&next)).or_insert(tree.parents.len());
            let is_new = to == tree.parents.len();
            let is_found = visit(Transition { from: Some((from, &action)), to, new: is_new.then_some(&next) });
            if is_new {
                tree.parents.push(Some((from, action)));
                queue.push_back((to, next));
            }
            if is_found.is_break() {
                return Tree { found: Some(to), ..tree };
            }
        }
    }
    tree
}

/// Makes this optimised crate compile the search for the states of a [`System`].
#[inline(never)]
fn over_states(
    start: State,
    expand: Expand<'_, State, Action>,
    limits: Limits,
    visit: Visit<'_, State, Action>,
) -> Tree<Action> {
    breadth_first(start, expand, limits, visit)
}

impl<A: Subject, G: Ghost<A>> System<A, G> {
    /// Like [`breadth_first`], over the states of this system. It goes on past violations.
    pub fn breadth_first(&self, start: &State, limits: Limits, visit: Visit<'_, State, Action>) -> Tree<Action> {
        over_states(start.clone(), &mut |state, all| (self.expand)(self, state, all), limits, visit)
    }

    /// Appends the successors of `state` to `all`.
    pub(crate) fn append_successors(&self, state: &State, all: &mut Vec<(Action, State)>) {
        let mut actions = Vec::new();
        self.list_actions(state, &mut actions);
        self.successors(state, actions.into_iter(), |action, next| all.push((action, next)));
    }
}
