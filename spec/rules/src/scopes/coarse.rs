//! A scope whose steps are whole exchanges between hosts.

use super::identity::Findings;
use super::run::RunOptions;
use super::space::{Check, Next, Outcome, Space, SpaceModel, salted};
use super::standalone::Found;
use crate::collections::collect;
use crate::engine::{NO_PANIC, now, panic_text};
use crate::verdict::{Counterexample, PropertyReport, ScopeReport, ScopeRun, StepKind, StoryStep, Verdict};
use std::any::Any;
use std::borrow::Cow;
use std::fmt::{Debug, Display};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// A world of a few hosts, with its own checker, that advances in coarse steps.
pub trait Coarse: Clone + 'static {
    /// The fixed configuration of a host.
    type HostConfig: Clone + Debug + Send + Sync;
    /// A step.
    type Action: Clone + Debug + Display + Send + Sync;
    /// The word for these steps in the description of a scope's bounds.
    const STEPS: &'static str;

    /// The properties that this world checks.
    fn properties() -> Vec<&'static str>;

    /// The world before any step.
    fn new(host_configs: &[Self::HostConfig]) -> Self;

    /// Performs `action`, and returns the results of checking it.
    fn apply(&mut self, action: &Self::Action) -> Findings;

    /// A hash of all mutable state.
    fn fingerprint(&self) -> u64;

    /// A hash of all mutable state that differs for each `salt`.
    fn salted(&self, salt: u64) -> u64 {
        salted(salt, &self.fingerprint())
    }

    /// The stateright model of `scope`. The worlds in this crate return `scope.model()`, so that
    /// the model is compiled here, with optimisation.
    fn model(scope: &CoarseScope<Self>) -> SpaceModel {
        scope.model_with(|_| None)
    }

    /// The state, for stateright's UI.
    fn show(&self) -> String {
        String::new()
    }

    /// Checks that `hosts` recover if all faults end in this state.
    fn check_recovery(&self, _hosts: &[usize]) -> Findings {
        Findings::default()
    }

    /// The steps that are possible now and use up no budget in [`CoarseScope::moves`].
    fn free_steps(&self) -> Vec<Self::Action> {
        Vec::new()
    }

    /// Describes the bounds on the free steps after `script`. `None` if this world has no free
    /// steps.
    fn free_bounds(_script: &[Self::Action]) -> Option<String> {
        None
    }
}

/// A world, a script, and the actions that may follow in every order.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CoarseScope<W: Coarse> {
    /// The scope's name.
    pub name: &'static str,
    /// What the scope checks, in one sentence.
    pub description: &'static str,
    /// Whether `check` visits the scope by default.
    pub default: bool,
    /// The hosts.
    pub host_configs: Vec<W::HostConfig>,
    /// What happens before the search.
    pub script: Vec<W::Action>,
    /// Sets of actions, each with the number of steps that a run may take from it.
    pub moves: Vec<(u8, Vec<W::Action>)>,
    /// The hosts for which [`Coarse::check_recovery`] must pass in each state. Empty to skip that
    /// check.
    pub recovering: Vec<usize>,
    /// The witnesses that some run must reach.
    pub witnesses: Vec<&'static str>,
}

type Shared = Box<dyn Any + Send + Sync>;

struct SearchState<W: Coarse> {
    /// If `None`, the world is rebuilt by replaying the script and `path`.
    world: Option<Shared>,
    /// How many steps are left of each set of actions.
    left: Vec<u8>,
    path: Vec<W::Action>,
}

/// An action that the search may take next.
#[derive(Clone)]
pub struct BudgetedAction<A> {
    /// The index of the set in [`CoarseScope::moves`] whose budget of steps the action uses. `None`
    /// if the action uses no budget.
    pub set: Option<usize>,
    pub action: A,
}

struct CoarseSpace<W: Coarse> {
    scope: CoarseScope<W>,
    /// Boxes a world so that threads can share it, or returns `None`. [`Coarse`] does not require
    /// `Sync`.
    share: fn(W) -> Option<Shared>,
    /// The violations during the script. Witnesses that the script reaches do not count.
    of_script: Findings,
}

impl<W: Coarse> CoarseSpace<W> {
    fn world<'a>(&self, visit: &'a SearchState<W>) -> Cow<'a, W> {
        visit.world.as_deref().and_then(|world| world.downcast_ref()).map(Cow::Borrowed).unwrap_or_else(|| {
            let mut world = W::new(&self.scope.host_configs);
            self.scope.script.iter().chain(&visit.path).for_each(|action| drop(world.apply(action)));
            Cow::Owned(world)
        })
    }

    fn has_begun(&self) -> bool {
        !self.of_script.violated.contains_key(NO_PANIC)
    }
}

impl<W: Coarse> Space for CoarseSpace<W> {
    type State = SearchState<W>;
    type Action = BudgetedAction<W::Action>;

    fn actions(&self, visit: &SearchState<W>) -> Vec<Self::Action> {
        if self.has_begun() { self.scope.actions(&self.world(visit)) } else { Vec::new() }
    }

    fn take(
        &self,
        visit: &SearchState<W>,
        BudgetedAction { set, action }: &Self::Action,
        findings: &mut Findings,
    ) -> Check<Next<SearchState<W>>> {
        if set.is_some_and(|set| visit.left[set] == 0) {
            return Ok(Next::Skipped);
        }
        let mut world = self.world(visit).into_owned();
        let mut left = visit.left.clone();
        set.iter().for_each(|set| left[*set] -= 1);
        let path = visit.path.iter().chain(visit.world.is_none().then_some(action)).cloned().collect();
        *findings = world.apply(action);
        Ok(Next::To(SearchState { world: (self.share)(world), left, path }))
    }

    fn inspect(&self, _: &SearchState<W>, visit: &SearchState<W>, findings: &mut Findings) -> Check {
        if self.has_begun() && !self.scope.recovering.is_empty() {
            *findings = self.world(visit).check_recovery(&self.scope.recovering);
        }
        findings.violated.extend(self.of_script.violated.clone());
        Ok(())
    }

    fn fingerprint(&self, visit: &SearchState<W>, salt: u64) -> u64 {
        if self.has_begun() { self.world(visit).salted(salt) } else { 0 }
    }

    fn budget(&self, visit: &SearchState<W>) -> Vec<u8> {
        visit.left.clone()
    }

    fn describe(&self, next: &Self::Action) -> String {
        next.action.to_string()
    }

    fn show(&self, visit: &SearchState<W>) -> String {
        let world = if self.has_begun() { self.world(visit).show() } else { "the script panics".into() };
        format!("steps left: {:?}\n{world}", visit.left)
    }
}

/// Runs the search of a [`StandaloneScope`](super::standalone::StandaloneScope).
pub(crate) fn explore<W: Coarse + Send + Sync>(
    host_configs: Vec<W::HostConfig>,
    script: Vec<W::Action>,
    moves: Vec<(u8, Vec<W::Action>)>,
    recovering: Vec<usize>,
    witnesses: &[&'static str],
) -> Found {
    let name = "";
    let description = "";
    let witnesses = witnesses.to_vec();
    CoarseScope::<W> { name, description, default: true, host_configs, script, moves, recovering, witnesses }
        .model()
        .found()
}

/// Returns the findings of `run`. A panic becomes a violation of `no-panic`.
pub fn caught(run: impl FnOnce() -> Findings) -> Findings {
    let mut findings = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|payload| Findings {
        violated: collect([(NO_PANIC, panic_text(&*payload))]),
        ..Findings::default()
    });
    findings.seen.insert(NO_PANIC);
    findings
}

impl<W: Coarse> CoarseScope<W> {
    /// The properties that can be violated.
    pub fn properties(&self) -> Vec<&'static str> {
        W::properties().into_iter().chain([NO_PANIC]).collect()
    }

    /// Describes the scope's bounds.
    pub fn bounds(&self) -> String {
        let set = |(steps, actions): &(u8, Vec<W::Action>)| format!("{steps} of {}", actions.len());
        let moves: Vec<String> = self.moves.iter().map(set).collect();
        let recovery = if self.recovering.is_empty() { "" } else { ", recovery checked" };
        let hosts = self.host_configs.len();
        let moves = moves.join(" and ");
        let script = if self.script.is_empty() { "" } else { "a scripted beginning, then " };
        let counted = (!moves.is_empty()).then(|| format!("up to {moves} {} in every order", W::STEPS));
        let steps: Vec<String> = W::free_bounds(&self.script).into_iter().chain(counted).collect();
        format!("{hosts} hosts, {script}{}{recovery}", steps.join(", "))
    }

    /// The scope as a model of stateright.
    pub(crate) fn model(&self) -> SpaceModel
    where
        W: Send + Sync,
    {
        self.model_with(|world| Some(Box::new(world)))
    }

    /// All actions in the order of both pages of the Explorer, each with the number of its set.
    pub fn actions(&self, world: &W) -> Vec<BudgetedAction<W::Action>> {
        let counted = self.moves.iter().enumerate().flat_map(|(set, (_, all))| {
            all.iter().map(move |action| BudgetedAction { set: Some(set), action: action.clone() })
        });
        counted.chain(world.free_steps().into_iter().map(|action| BudgetedAction { set: None, action })).collect()
    }

    fn model_with(&self, share: fn(W) -> Option<Shared>) -> SpaceModel {
        let mut world = W::new(&self.host_configs);
        let mut worlds = CoarseSpace { scope: self.clone(), share, of_script: Findings::default() };
        for action in &self.script {
            if worlds.has_begun() {
                caught(|| world.apply(action))
                    .violated
                    .into_iter()
                    .for_each(|(name, why)| worlds.of_script.require(name, false, || why));
            }
        }
        let start = SearchState {
            world: share(world),
            left: self.moves.iter().map(|(steps, _)| *steps).collect(),
            path: Vec::new(),
        };
        let mut model =
            SpaceModel::new(worlds, NO_PANIC, vec![(self.script.iter().map(ToString::to_string).collect(), Ok(start))]);
        model.properties = self.properties();
        model.witnesses = self.witnesses.clone();
        model
    }

    /// Visits every state, for at most `time`. Stops at the first violation.
    pub fn search(&self, options: &RunOptions, time: Option<Duration>) -> ScopeRun {
        let start = now();
        let Outcome { found, is_exhausted: exhausted, limit, seen, discovered, .. } =
            W::model(self).check(&options.for_stateright(self.default), time.and_then(|time| start.checked_add(time)));
        let seconds = start.elapsed().as_secs_f64();
        let verdict = |name: &&str| match (self.witnesses.contains(name), seen.contains(name) || *name == NO_PANIC) {
            _ if discovered.contains_key(name) => Verdict::Violated,
            (true, true) => Verdict::Witnessed,
            _ if !exhausted => Verdict::Incomplete,
            (true, false) => Verdict::NotWitnessed,
            (false, true) => Verdict::Holds,
            (false, false) => Verdict::NotAsked,
        };
        let names = self.properties().into_iter().chain(self.witnesses.iter().copied());
        let names = names.filter(|name| options.property.as_deref().is_none_or(|sought| sought == *name));
        let report = ScopeReport {
            exhausted,
            why_incomplete: (!exhausted).then(|| limit.unwrap_or("stopped at a violation").into()),
            properties: names.map(|name| PropertyReport { name: name.into(), verdict: verdict(&name) }).collect(),
            ..found.report(self.name, self.description, self.bounds(), seconds)
        };
        let (steps, _) = found.broken.unwrap_or_default();
        let example = |(property, why): (&&str, &String)| {
            let (script, path) = steps.split_at(self.script.len());
            Counterexample { beginning: script.into(), ..story(self.name, property, path, why) }
        };
        ScopeRun { report, counterexamples: discovered.iter().map(example).collect() }
    }
}

/// Builds the counterexample for `path`, whose last step violates `property`.
pub(crate) fn story<A: Display>(scope: &str, property: &str, path: &[A], why: &str) -> Counterexample {
    let step = |(number, action): (usize, &A)| StoryStep {
        number,
        actor: scope.into(),
        what: action.to_string(),
        kind: StepKind::Timeout { node: scope.into(), label: action.to_string() },
        changes: Vec::new(),
        sends: Vec::new(),
        broke: if number == path.len() { vec![property.into()] } else { Vec::new() },
    };
    Counterexample {
        scope: scope.into(),
        property: property.into(),
        explanation: why.into(),
        beginning: Vec::new(),
        steps: (1..).zip(path).map(step).collect(),
        explore: String::new(),
    }
}
