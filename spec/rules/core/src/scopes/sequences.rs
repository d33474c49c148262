//! Scopes that apply every sequence of some commands to a state.

use super::identity::Findings;
use super::space::{Check, Next, Space, SpaceModel, Start, salted};
use super::standalone::Found;
use std::fmt::Debug;
use std::hash::Hash;

/// A command of such a scope.
pub trait Step: Send + Sync + 'static {
    /// The step in words.
    fn tell(&self) -> String;
}

/// A command with its words.
impl<C: Send + Sync + 'static> Step for (String, C) {
    fn tell(&self) -> String {
        self.0.clone()
    }
}

/// The commands of a scope.
#[derive(Clone)]
pub struct Commands<C> {
    /// Every sequence of up to `depth` of these is applied. `usize::MAX` is no bound.
    pub steps: Vec<C>,
    pub depth: usize,
    /// Each of these is applied in every state that the steps reach. The search ends after it.
    pub last: Vec<C>,
}

type Apply<S, C> = dyn Fn(&mut S, &C) -> Check<bool> + Send + Sync;
type Inspect<S> = dyn Fn(&S, &S) -> Check + Send + Sync;

struct Sequences<S, C>(Commands<C>, Box<Apply<S, C>>, Box<Inspect<S>>);

impl<C: Step> Commands<C> {
    /// Visits every state. `inspect` gets each new state after the one that it was reached from.
    pub fn search<S: Clone + Debug + Hash + Send + Sync + 'static>(
        self,
        starts: Vec<Start<S>>,
        apply: impl Fn(&mut S, &C) -> Check + Send + Sync + 'static,
        inspect: impl Fn(&S, &S) -> Check + Send + Sync + 'static,
    ) -> Found {
        self.model(starts, move |state, command| apply(state, command).map(|()| true), inspect).found()
    }

    /// Here `apply` also says whether the state is within the bounds.
    pub fn model<S: Clone + Debug + Hash + Send + Sync + 'static>(
        self,
        starts: Vec<Start<S>>,
        apply: impl Fn(&mut S, &C) -> Check<bool> + Send + Sync + 'static,
        inspect: impl Fn(&S, &S) -> Check + Send + Sync + 'static,
    ) -> SpaceModel {
        let starts = starts.into_iter().map(|(story, state)| (story, state.map(|it| (it, self.depth)))).collect();
        SpaceModel::new(Sequences(self, Box::new(apply), Box::new(inspect)), "as-specified", starts)
    }

    fn get(&self, number: usize) -> &C {
        self.steps.get(number).unwrap_or_else(|| &self.last[number - self.steps.len()])
    }
}

impl<S: Clone + Debug + Hash + Send + Sync + 'static, C: Step> Space for Sequences<S, C> {
    /// With the number of steps that are left.
    type State = (S, usize);
    type Action = usize;

    fn actions(&self, (_, left): &(S, usize)) -> Vec<usize> {
        let Commands { steps, last, .. } = &self.0;
        (if *left > 0 { 0 } else { steps.len() }..steps.len() + last.len()).collect()
    }

    fn take(&self, (state, left): &(S, usize), number: &usize, _: &mut Findings) -> Check<Next<(S, usize)>> {
        let mut state = state.clone();
        let goes_on = self.1(&mut state, self.0.get(*number))? && *number < self.0.steps.len();
        Ok(if goes_on { Next::To((state, left - 1)) } else { Next::End })
    }

    fn inspect(&self, before: &(S, usize), state: &(S, usize), _: &mut Findings) -> Check {
        self.2(&before.0, &state.0)
    }

    fn fingerprint(&self, (state, _): &(S, usize), salt: u64) -> u64 {
        salted(salt, state)
    }

    fn budget(&self, (_, left): &(S, usize)) -> Vec<u8> {
        vec![u8::try_from(*left).unwrap_or(u8::MAX)]
    }

    fn tell(&self, number: &usize) -> String {
        self.0.get(*number).tell()
    }

    fn show(&self, (state, _): &(S, usize)) -> String {
        format!("{state:#?}")
    }
}

/// Every list of `length` elements of `all`, with repetitions.
pub fn lists<T: Clone>(all: &[T], length: usize) -> Vec<Vec<T>> {
    let longer = |list: Vec<T>| all.iter().map(move |one| list.iter().chain([one]).cloned().collect());
    (0..length).fold(vec![Vec::new()], |lists, _| lists.into_iter().flat_map(longer).collect())
}
