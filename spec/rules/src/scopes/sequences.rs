//! Scopes that apply every sequence of some commands to a state.

use super::identity::Findings;
use super::space::{Check, Next, Space, SpaceModel, Start, salted};
use super::standalone::Found;
use std::fmt::Debug;
use std::hash::Hash;

/// A command in a scope that applies sequences of commands.
pub trait Step: Send + Sync + 'static {
    /// Describes the command for a counterexample.
    fn describe(&self) -> String;
}

/// A command paired with its description.
impl<C: Send + Sync + 'static> Step for (String, C) {
    fn describe(&self) -> String {
        self.0.clone()
    }
}

/// The commands of a scope.
#[derive(Clone)]
pub struct Commands<C> {
    /// Every sequence of up to `depth` of these commands is applied. A `depth` of `usize::MAX`
    /// means no bound.
    pub steps: Vec<C>,
    pub depth: usize,
    /// Each of these commands is applied in every reachable state, and ends its sequence.
    pub last: Vec<C>,
}

type Apply<S, C> = dyn Fn(&mut S, &C) -> Check<bool> + Send + Sync;
type Inspect<S> = dyn Fn(&S, &S) -> Check + Send + Sync;

struct Sequences<S, C> {
    commands: Commands<C>,
    apply: Box<Apply<S, C>>,
    inspect: Box<Inspect<S>>,
}

/// A state of the search.
#[derive(Clone)]
struct SequenceState<S> {
    state: S,
    /// How many more of [`Commands::steps`] may be applied.
    steps_left: usize,
}

impl<C: Step> Commands<C> {
    /// Visits every state. `inspect` is called with the predecessor of each new state, and that
    /// state.
    pub fn search<S: Clone + Debug + Hash + Send + Sync + 'static>(
        self,
        starts: Vec<Start<S>>,
        apply: impl Fn(&mut S, &C) -> Check + Send + Sync + 'static,
        inspect: impl Fn(&S, &S) -> Check + Send + Sync + 'static,
    ) -> Found {
        self.model(starts, move |state, command| apply(state, command).map(|()| true), inspect).found()
    }

    /// Builds the model for [`Self::search`]. Here `apply` also returns whether the new state is
    /// within the bounds.
    pub fn model<S: Clone + Debug + Hash + Send + Sync + 'static>(
        self,
        starts: Vec<Start<S>>,
        apply: impl Fn(&mut S, &C) -> Check<bool> + Send + Sync + 'static,
        inspect: impl Fn(&S, &S) -> Check + Send + Sync + 'static,
    ) -> SpaceModel {
        let with_all_steps = |state: S| SequenceState { state, steps_left: self.depth };
        let starts = starts.into_iter().map(|(story, state)| (story, state.map(with_all_steps))).collect();
        let space = Sequences { commands: self, apply: Box::new(apply), inspect: Box::new(inspect) };
        SpaceModel::new(space, "as-specified", starts)
    }

    fn get(&self, number: usize) -> &C {
        self.steps.get(number).unwrap_or_else(|| &self.last[number - self.steps.len()])
    }
}

impl<S: Clone + Debug + Hash + Send + Sync + 'static, C: Step> Space for Sequences<S, C> {
    type State = SequenceState<S>;
    type Action = usize;

    fn actions(&self, current: &Self::State) -> Vec<usize> {
        let Commands { steps, last, .. } = &self.commands;
        let first = if current.steps_left > 0 { 0 } else { steps.len() };
        (first..steps.len() + last.len()).collect()
    }

    fn take(&self, current: &Self::State, number: &usize, _: &mut Findings) -> Check<Next<Self::State>> {
        let mut state = current.state.clone();
        let goes_on = (self.apply)(&mut state, self.commands.get(*number))? && *number < self.commands.steps.len();
        Ok(if goes_on { Next::To(SequenceState { state, steps_left: current.steps_left - 1 }) } else { Next::End })
    }

    fn inspect(&self, before: &Self::State, after: &Self::State, _: &mut Findings) -> Check {
        (self.inspect)(&before.state, &after.state)
    }

    fn fingerprint(&self, current: &Self::State, salt: u64) -> u64 {
        salted(salt, &current.state)
    }

    fn budget(&self, current: &Self::State) -> Vec<u8> {
        vec![u8::try_from(current.steps_left).unwrap_or(u8::MAX)]
    }

    fn describe(&self, number: &usize) -> String {
        self.commands.get(*number).describe()
    }

    fn show(&self, current: &Self::State) -> String {
        format!("{:#?}", current.state)
    }
}

/// Every list of `length` elements of `all`, with repetitions.
pub fn lists<T: Clone>(all: &[T], length: usize) -> Vec<Vec<T>> {
    let longer = |list: Vec<T>| all.iter().map(move |one| list.iter().chain([one]).cloned().collect());
    (0..length).fold(vec![Vec::new()], |lists, _| lists.into_iter().flat_map(longer).collect())
}
