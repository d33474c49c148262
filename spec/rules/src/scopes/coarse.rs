//! A scope whose steps are whole exchanges between hosts, and its breadth-first search.

use super::identity::Findings;
use super::standalone::Found;
use crate::engine::{NO_PANIC, resident_bytes};
use crate::scopes::run::RunOptions;
use crate::verdict::{
    Counterexample, PropertyReport, ScopeReport, ScopeRun, StepKind, StoryStep, Verdict, collision_odds,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::{Debug, Display};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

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

/// A state that is still to be visited.
struct Visit<W: Coarse> {
    world: W,
    /// How many steps are left of each set of actions.
    left: Vec<u8>,
    path: Vec<W::Action>,
}

/// What a search has found so far.
struct Search<W: Coarse> {
    /// For each state, the steps that were left at each visit.
    visited: BTreeMap<u64, Vec<Vec<u8>>>,
    transitions: u64,
    depth: usize,
    seen: BTreeSet<&'static str>,
    violated: BTreeMap<&'static str, (Vec<W::Action>, String)>,
}

impl<W: Coarse> Search<W> {
    /// Notes what `step` finds at the end of `path`. Returns false if it panics.
    fn judge(&mut self, path: &[W::Action], sought: Option<&str>, step: impl FnOnce() -> Findings) -> bool {
        let ran = catch_unwind(AssertUnwindSafe(step));
        let has_ended = ran.is_ok();
        let findings = ran.unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<&str>().map(|text| text.to_string());
            let why = text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default();
            Findings { violated: BTreeMap::from([(NO_PANIC, why)]), ..Findings::default() }
        });
        self.seen.extend(findings.seen);
        for (property, why) in findings.violated {
            if sought.is_none_or(|sought| sought == property) {
                self.violated.entry(property).or_insert_with(|| (path.to_vec(), why));
            }
        }
        has_ended
    }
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
        let (hosts, moves) = (self.seats.len(), moves.join(" and "));
        let script = if self.script.is_empty() { "" } else { "a scripted beginning, then " };
        let counted = (!moves.is_empty()).then(|| format!("up to {moves} {} in every order", W::STEPS));
        let steps: Vec<String> = W::free_bounds(&self.script).into_iter().chain(counted).collect();
        format!("{hosts} hosts, {script}{}{recovery}", steps.join(", "))
    }

    /// Visits every state, for `time` at most. Stops at the first violation.
    #[allow(clippy::disallowed_methods, reason = "the check is timed; what it checks is not")]
    pub fn search(&self, options: &RunOptions, time: Option<Duration>) -> ScopeRun {
        let (start, sought) = (Instant::now(), options.property.as_deref());
        let (visited, transitions, depth, violated) = Default::default();
        let mut search = Search::<W> { visited, transitions, depth, seen: BTreeSet::from([NO_PANIC]), violated };
        let mut world = W::new(&self.seats);
        let has_begun = self.script.iter().all(|action| search.judge(&[], sought, || world.apply(action)));
        // A witness or a property counts only if the search exercises it, and not the script alone.
        search.seen.retain(|name| *name == NO_PANIC);
        let mut queue = VecDeque::new();
        if has_begun {
            let left = self.moves.iter().map(|(steps, _)| *steps).collect();
            queue.extend(self.reach(&mut search, Visit { world, left, path: Vec::new() }, sought));
        }
        while search.violated.is_empty()
            && time.is_none_or(|time| start.elapsed() < time)
            && let Some(visit) = queue.pop_front()
        {
            let sets = self.moves.iter().enumerate().filter(|(set, _)| visit.left[*set] > 0);
            let counted = sets.flat_map(|(set, (_, actions))| actions.iter().map(move |action| (Some(set), action)));
            let free = visit.world.free_steps();
            for (set, action) in counted.chain(free.iter().map(|action| (None, action))) {
                let (mut world, mut left, mut path) = (visit.world.clone(), visit.left.clone(), visit.path.clone());
                if let Some(set) = set {
                    left[set] -= 1;
                }
                path.push(action.clone());
                search.transitions += 1;
                if search.judge(&path, sought, || world.apply(action)) {
                    queue.extend(self.reach(&mut search, Visit { world, left, path }, sought));
                }
            }
        }
        let why_incomplete = match (search.violated.is_empty(), queue.is_empty()) {
            (false, _) => Some("stopped at a violation".into()),
            (true, false) => Some("stopped at the time limit".into()),
            (true, true) => None,
        };
        let counterexamples = search.violated.iter().map(|(property, found)| self.story(property, found)).collect();
        ScopeRun { report: self.report(&search, why_incomplete, start.elapsed().as_secs_f64()), counterexamples }
    }

    /// Visits every state, for a scope that the Explorer does not show. It has one property, and a
    /// missing witness counts against that.
    pub(crate) fn found(&self) -> Found {
        let ScopeRun { report, counterexamples } = self.search(&RunOptions::default(), None);
        let violation =
            counterexamples.into_iter().next().map(|Counterexample { beginning, steps, explanation, .. }| {
                (beginning.into_iter().chain(steps.into_iter().map(|step| step.what)).collect(), explanation)
            });
        let missing = report.properties.iter().find(|property| property.verdict == Verdict::NotWitnessed);
        let broken =
            violation.or(missing.map(|witness| (vec!["every run".into()], format!("not so: {}", witness.name))));
        let [unique, generated, depth] =
            [report.unique_states, report.generated_states, report.depth].map(|it| it as usize);
        Found { unique, generated, depth, broken }
    }

    /// Returns `visit` if it can lead to anything new.
    fn reach(&self, search: &mut Search<W>, visit: Visit<W>, sought: Option<&str>) -> Option<Visit<W>> {
        let earlier = search.visited.entry(visit.world.fingerprint()).or_default();
        if earlier.iter().any(|left| left.iter().zip(&visit.left).all(|(then, now)| then >= now)) {
            return None;
        }
        earlier.push(visit.left.clone());
        search.depth = search.depth.max(visit.path.len());
        if earlier.len() == 1 && !self.recovering.is_empty() {
            search.judge(&visit.path, sought, || visit.world.judge_recovery(&self.recovering));
        }
        (visit.left.iter().any(|steps| *steps > 0) || W::free_bounds(&self.script).is_some()).then_some(visit)
    }

    fn report(&self, search: &Search<W>, why_incomplete: Option<String>, seconds: f64) -> ScopeReport {
        let exhausted = why_incomplete.is_none();
        let verdict = |name: &&str| match (self.witnesses.contains(name), search.seen.contains(name)) {
            _ if search.violated.contains_key(name) => Verdict::Violated,
            (true, true) => Verdict::Witnessed,
            _ if !exhausted => Verdict::Incomplete,
            (true, false) => Verdict::NotWitnessed,
            (false, true) => Verdict::Holds,
            (false, false) => Verdict::NotAsked,
        };
        let names = self.properties().into_iter().chain(self.witnesses.iter().copied());
        ScopeReport {
            name: self.name.into(),
            description: self.description.into(),
            bounds: self.bounds(),
            exhausted,
            why_incomplete,
            unique_states: search.visited.len() as u64,
            generated_states: search.transitions,
            depth: search.depth as u64,
            seconds,
            states_per_second: search.transitions as f64 / seconds.max(f64::MIN_POSITIVE),
            peak_memory_bytes: resident_bytes(),
            collision_odds: collision_odds(search.visited.len() as u64),
            properties: names.map(|name| PropertyReport { name: name.into(), verdict: verdict(&name) }).collect(),
        }
    }

    fn story(&self, property: &str, (path, why): &(Vec<W::Action>, String)) -> Counterexample {
        let beginning = self.script.iter().map(ToString::to_string).collect();
        Counterexample { explanation: why.clone(), beginning, ..story(self.name, property, path) }
    }
}

/// The steps of `path`, whose last one violates `property`, without an explanation.
pub(super) fn story<A: Display>(scope: &str, property: &str, path: &[A]) -> Counterexample {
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
        explanation: String::new(),
        beginning: Vec::new(),
        steps: (1..).zip(path).map(step).collect(),
        explore: String::new(),
    }
}
