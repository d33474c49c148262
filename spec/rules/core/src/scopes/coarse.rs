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

/// A few hosts and their judge.
pub trait Coarse: Clone + 'static {
    /// What is fixed about a host.
    type Seat: Clone + Debug + Send + Sync;
    /// A step.
    type Action: Clone + Debug + Display + Send + Sync;
    /// What the bounds call the steps.
    const STEPS: &'static str;

    /// The properties that the judge knows.
    fn properties() -> Vec<&'static str>;

    /// The world before any step.
    fn new(seats: &[Self::Seat]) -> Self;

    /// Takes a step, and returns what the judge has found in it.
    fn apply(&mut self, action: &Self::Action) -> Findings;

    /// A hash of all that can change.
    fn fingerprint(&self) -> u64;

    /// Another such hash for each `salt`.
    #[doc(hidden)]
    fn salted(&self, salt: u64) -> u64 {
        salted(salt, &self.fingerprint())
    }

    /// The model of `scope`. Our worlds return `scope.model()` here, which also has it
    /// compiled in this optimised crate.
    #[doc(hidden)]
    fn model(scope: &CoarseScope<Self>) -> SpaceModel {
        scope.model_with(|_| None)
    }

    /// The state, for stateright's UI.
    #[doc(hidden)]
    fn show(&self) -> String {
        String::new()
    }

    /// Judges what becomes of `hosts` if faults end in this state.
    fn judge_recovery(&self, _hosts: &[usize]) -> Findings {
        Findings::default()
    }

    /// The steps that are possible now, and count against no number of [`CoarseScope::moves`].
    #[doc(hidden)]
    fn free_steps(&self) -> Vec<Self::Action> {
        Vec::new()
    }

    /// What bounds the free steps after `script`, in words; `None` if this world has none.
    #[doc(hidden)]
    fn free_bounds(_script: &[Self::Action]) -> Option<String> {
        None
    }
}

/// A world, a script, and the actions that may follow in every order.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CoarseScope<W: Coarse> {
    /// Its name.
    pub name: &'static str,
    /// What the scope checks, in one sentence.
    pub description: &'static str,
    /// Whether `check` visits the scope by default.
    pub default: bool,
    /// The hosts.
    pub seats: Vec<W::Seat>,
    /// What happens before the search.
    pub script: Vec<W::Action>,
    /// Sets of actions, each with the number of steps that a run may take from it.
    pub moves: Vec<(u8, Vec<W::Action>)>,
    /// The hosts of which [`Coarse::judge_recovery`] must hold in each state, if any.
    pub recovering: Vec<usize>,
    /// What must happen in some run.
    pub witnesses: Vec<&'static str>,
}

type Shared = Box<dyn Any + Send + Sync>;

struct Visit<W: Coarse> {
    /// Without it, the script and the path are played again.
    world: Option<Shared>,
    /// How many steps are left of each set of actions.
    left: Vec<u8>,
    path: Vec<W::Action>,
}

struct Worlds<W: Coarse> {
    scope: CoarseScope<W>,
    /// [`Coarse`] does not require that threads can share a world.
    share: fn(W) -> Option<Shared>,
    /// What the script has violated. Its witnesses do not count.
    of_script: Findings,
}

impl<W: Coarse> Worlds<W> {
    fn world<'a>(&self, visit: &'a Visit<W>) -> Cow<'a, W> {
        visit.world.as_deref().and_then(|world| world.downcast_ref()).map(Cow::Borrowed).unwrap_or_else(|| {
            let mut world = W::new(&self.scope.seats);
            self.scope.script.iter().chain(&visit.path).for_each(|action| drop(world.apply(action)));
            Cow::Owned(world)
        })
    }

    fn has_begun(&self) -> bool {
        !self.of_script.violated.contains_key(NO_PANIC)
    }
}

impl<W: Coarse> Space for Worlds<W> {
    type State = Visit<W>;
    /// With the set against whose number it counts.
    type Action = (Option<usize>, W::Action);

    fn actions(&self, visit: &Visit<W>) -> Vec<Self::Action> {
        if self.has_begun() { self.scope.actions(&self.world(visit)) } else { Vec::new() }
    }

    fn take(&self, visit: &Visit<W>, (set, action): &Self::Action, findings: &mut Findings) -> Check<Next<Visit<W>>> {
        if set.is_some_and(|set| visit.left[set] == 0) {
            return Ok(Next::Skipped);
        }
        let mut world = self.world(visit).into_owned();
        let mut left = visit.left.clone();
        set.iter().for_each(|set| left[*set] -= 1);
        let path = visit.path.iter().chain(visit.world.is_none().then_some(action)).cloned().collect();
        *findings = world.apply(action);
        Ok(Next::To(Visit { world: (self.share)(world), left, path }))
    }

    fn inspect(&self, _: &Visit<W>, visit: &Visit<W>, findings: &mut Findings) -> Check {
        if self.has_begun() && !self.scope.recovering.is_empty() {
            *findings = self.world(visit).judge_recovery(&self.scope.recovering);
        }
        findings.violated.extend(self.of_script.violated.clone());
        Ok(())
    }

    fn fingerprint(&self, visit: &Visit<W>, salt: u64) -> u64 {
        if self.has_begun() { self.world(visit).salted(salt) } else { 0 }
    }

    fn budget(&self, visit: &Visit<W>) -> Vec<u8> {
        visit.left.clone()
    }

    fn tell(&self, (_, action): &Self::Action) -> String {
        action.to_string()
    }

    fn show(&self, visit: &Visit<W>) -> String {
        let world = if self.has_begun() { self.world(visit).show() } else { "the script panics".into() };
        format!("steps left: {:?}\n{world}", visit.left)
    }
}

/// The search of an [`Alone`](super::standalone::Alone) whose world has no seats.
pub(crate) fn explore<W: Coarse + Send + Sync>(
    script: Vec<W::Action>,
    moves: Vec<(u8, Vec<W::Action>)>,
    recovering: Vec<usize>,
    witnesses: &[&'static str],
) -> Found {
    let name = "";
    let description = "";
    let seats = Vec::new();
    let witnesses = witnesses.to_vec();
    CoarseScope::<W> { name, description, default: true, seats, script, moves, recovering, witnesses }.model().found()
}

/// What `run` finds. A panic is a violation.
#[doc(hidden)]
pub fn caught(run: impl FnOnce() -> Findings) -> Findings {
    let mut findings = catch_unwind(AssertUnwindSafe(run))
        .unwrap_or_else(|said| Findings { violated: collect([(NO_PANIC, panic_text(&*said))]), ..Findings::default() });
    findings.seen.insert(NO_PANIC);
    findings
}

impl<W: Coarse> CoarseScope<W> {
    /// The properties that can be violated.
    pub fn properties(&self) -> Vec<&'static str> {
        W::properties().into_iter().chain([NO_PANIC]).collect()
    }

    /// Its bounds, in words.
    pub fn bounds(&self) -> String {
        let set = |(steps, actions): &(u8, Vec<W::Action>)| format!("{steps} of {}", actions.len());
        let moves: Vec<String> = self.moves.iter().map(set).collect();
        let recovery = if self.recovering.is_empty() { "" } else { ", recovery checked" };
        let hosts = self.seats.len();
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
    #[doc(hidden)]
    pub fn actions(&self, world: &W) -> Vec<(Option<usize>, W::Action)> {
        let counted =
            self.moves.iter().enumerate().flat_map(|(set, (_, all))| all.iter().map(move |it| (Some(set), it.clone())));
        counted.chain(world.free_steps().into_iter().map(|action| (None, action))).collect()
    }

    fn model_with(&self, share: fn(W) -> Option<Shared>) -> SpaceModel {
        let mut world = W::new(&self.seats);
        let mut worlds = Worlds { scope: self.clone(), share, of_script: Findings::default() };
        for action in &self.script {
            if worlds.has_begun() {
                caught(|| world.apply(action))
                    .violated
                    .into_iter()
                    .for_each(|(name, why)| worlds.of_script.require(name, false, || why));
            }
        }
        let start =
            Visit { world: share(world), left: self.moves.iter().map(|(steps, _)| *steps).collect(), path: Vec::new() };
        let mut model =
            SpaceModel::new(worlds, NO_PANIC, vec![(self.script.iter().map(ToString::to_string).collect(), Ok(start))]);
        (model.properties, model.witnesses) = (self.properties(), self.witnesses.clone());
        model
    }

    /// Visits every state, for `time` at most. Stops at the first violation.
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

/// The steps of `path`, whose last one violates `property`.
pub(super) fn story<A: Display>(scope: &str, property: &str, path: &[A], why: &str) -> Counterexample {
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
