//! Searches a scope with the engine, and turns the outcome into the types of [`crate::verdict`].
//!
//! Scopes without replicas bring their own search function: see [`super::standalone`].

use super::oracle::Oracle;
use super::prefix::{BEGINNING, Broken, SetupStep};
use super::standalone::Found;
use super::{Scope, ScopeOf, SystemOf, Variation, explanation, story};
use crate::engine::{self, Action, DEAD_STAYS_DEAD, Limits, NO_PANIC, Outcome, Stop, Strategy};
use crate::properties::harm::{HARM, HARMS, is_sought};
use crate::properties::specified::Specified;
use crate::verdict::{Counterexample, PropertyReport, ScopeReport, ScopeRun, Verdict};
use stateright::Expectation;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long to search for a shorter path after random runs have found a violation.
const SHORTENING: Duration = Duration::from_secs(30);
/// The engine stores every distinct step that a node takes. Once it has stored this many, a
/// simulation continues with a new engine, so that memory stays bounded.
const REMEMBERED_MAX: usize = 2_000_000;

/// The options of an exhaustive run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunOptions {
    /// Worker threads, at least 1.
    pub threads: usize,
    /// Time limit of the scope, if any.
    pub seconds: Option<u64>,
    /// Memory limit of the process, if any.
    pub memory_mib: Option<u64>,
    /// How long to search for a shorter counterexample, for each property that is violated.
    pub shortening_seconds: u64,
    /// If set, the search looks only for a violation of this property, and continues past
    /// violations of others.
    pub property: Option<String>,
    /// Whether reductions leave out states that show nothing new.
    pub reductions: bool,
    /// Whether to search breadth first with stateright's own checker, not depth first with ours.
    pub breadth_first: bool,
    /// A number that is mixed into the fingerprint of each state.
    pub salt: u64,
}

impl Default for RunOptions {
    /// A run without limits, with reductions, and with one thread for each core.
    fn default() -> Self {
        let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().min(256));
        RunOptions {
            threads,
            seconds: None,
            memory_mib: None,
            shortening_seconds: 30,
            property: None,
            reductions: true,
            breadth_first: false,
            salt: 0,
        }
    }
}

/// The options of random runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SimulateOptions {
    /// The duration of the simulation.
    pub seconds: u64,
    /// The seed of the random choices. Each run follows from the seed and the number of the run.
    pub seed: u64,
    /// Worker threads, at least 1.
    pub threads: usize,
}

/// How far the search of a scope has come.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Progress {
    /// Distinct states so far.
    pub unique_states: u64,
    /// Transitions so far.
    pub generated_states: u64,
    /// The length of the longest path so far.
    pub depth: u64,
    /// About how many states are still to be visited, where that can be estimated.
    pub queue: Option<u64>,
    /// Wall time since the scope began.
    pub seconds: f64,
}

/// The searches of one scope.
///
/// A search is generic, so it is compiled in the crate that turns a scope into a `dyn Search`. That
/// crate must be optimised. For the key-value store it is this one: see [`compiled`].
pub trait Search {
    /// Visits every state of the scope, for `time` at most.
    fn search(&self, options: &RunOptions, time: Option<Duration>, progress: &mut dyn FnMut(Progress)) -> ScopeRun;

    /// Follows random runs of the scope.
    fn simulate(&self, options: &SimulateOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun;

    /// The properties that can be violated in the scope.
    fn properties(&self, reductions: bool) -> Vec<String>;
}

/// The searches of a scope of the key-value store, compiled in this optimised crate.
// If this were inlined, the caller's crate would compile the searches again, with its own profile.
#[inline(never)]
pub fn compiled(scope: &Scope) -> &dyn Search {
    scope
}

impl<M: Specified> Search for ScopeOf<M> {
    fn search(&self, options: &RunOptions, time: Option<Duration>, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        let sought = options.property.as_deref();
        let system = match self.system(Variation { salt: options.salt, reduce: options.reductions, sought }) {
            Ok(system) => system,
            Err(broken) => return failed_setup(self, &broken, options.reductions),
        };
        let limits = Limits { time, unique: None, memory: options.memory_mib.map(|mib| mib << 20) };
        let strategy = if options.breadth_first { Strategy::Bfs } else { Strategy::Dfs };
        let run_options = engine::RunOptions { threads: options.threads, strategy, limits };
        let mut progress = |now: &engine::Progress| progress(progress_of(now));
        let found = sought.and_then(|property| match property {
            HARM => Some(engine::seek_any(&system, &HARMS.map(|(name, _)| name), &run_options, &mut progress)),
            _ => engine::seek(&system, property, &run_options, &mut progress),
        });
        let outcome = found.unwrap_or_else(|| engine::run(&system, &run_options, progress));
        let shortening = Duration::from_secs(options.shortening_seconds);
        let explain = |name: &&'static str| counterexample(self, &system, &outcome, name, shortening);
        let counterexamples = outcome.violations.iter().map(explain).collect();
        let mut report = report(self, &system, &outcome);
        report.properties.retain(|reported| is_sought(sought, &reported.name) || reported.verdict == Verdict::Violated);
        ScopeRun { report, counterexamples }
    }

    fn simulate(&self, options: &SimulateOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        let mut walk = engine::SimulationOptions {
            threads: options.threads,
            seed: options.seed,
            first: 0,
            time: Duration::from_secs(options.seconds),
            steps_max: REMEMBERED_MAX,
        };
        let mut total: Option<Outcome> = None;
        loop {
            let system = match self.system(Variation::default()) {
                Ok(system) => system,
                Err(broken) => return failed_setup(self, &broken, true),
            };
            let generated_before = total.as_ref().map_or(0, |total| total.generated);
            let seconds_before = total.as_ref().map_or(0.0, |total| total.seconds);
            let found = engine::simulate(&system, &walk, |now| {
                let now = progress_of(now);
                let generated_states = now.generated_states + generated_before as u64;
                progress(Progress { generated_states, seconds: now.seconds + seconds_before, ..now });
            });
            let mut outcome = found.outcome;
            walk.first = found.next;
            walk.time = walk.time.saturating_sub(Duration::from_secs_f64(outcome.seconds));
            if let Some(earlier) = total.take() {
                outcome.generated += earlier.generated;
                outcome.seconds += earlier.seconds;
                outcome.depth = outcome.depth.max(earlier.depth);
                outcome.memory_max = outcome.memory_max.max(earlier.memory_max);
                for (name, path) in earlier.discoveries {
                    outcome.discoveries.entry(name).or_insert(path);
                }
            }
            if outcome.violations.is_empty() && !walk.time.is_zero() {
                total = Some(outcome);
                continue;
            }
            let explain = |name: &&'static str| counterexample(self, &system, &outcome, name, SHORTENING);
            let counterexamples = outcome.violations.iter().map(explain).collect();
            let mut report = report(self, &system, &outcome);
            report.why_incomplete = Some(match found.violating {
                Some(run) => format!("stopped at run {run} of seed {}", options.seed),
                None => format!("{} runs of seed {}", walk.first, options.seed),
            });
            return ScopeRun { report, counterexamples };
        }
    }

    fn properties(&self, reductions: bool) -> Vec<String> {
        let names = checked_properties(self, reductions).into_iter();
        names.filter(|name| !name.starts_with("sometimes ")).map(str::to_owned).collect()
    }
}

fn progress_of(now: &engine::Progress) -> Progress {
    Progress {
        unique_states: now.unique as u64,
        generated_states: now.generated as u64,
        depth: now.depth as u64,
        queue: now.share.filter(|share| *share > 0.0).map(|share| (now.unique as f64 * (1.0 / share - 1.0)) as u64),
        seconds: now.elapsed.as_secs_f64(),
    }
}

fn report<M: Specified>(scope: &ScopeOf<M>, system: &SystemOf<M>, outcome: &Outcome) -> ScopeReport {
    let violated: BTreeSet<&str> = outcome.violations.iter().copied().collect();
    let always = |name: &'static str| PropertyReport {
        name: name.into(),
        verdict: if violated.contains(name) {
            Verdict::Violated
        } else if outcome.exhausted && !system.interner().ghost().was_asked(name) {
            Verdict::NotAsked
        } else if outcome.exhausted || name == BEGINNING {
            // Only a scope whose scripted beginning could be played has states to visit.
            Verdict::Holds
        } else {
            Verdict::Incomplete
        },
    };
    let sometimes = |name: &'static str| PropertyReport {
        name: name.into(),
        verdict: match (outcome.discoveries.contains_key(name), outcome.exhausted) {
            (true, _) => Verdict::Witnessed,
            (false, true) => Verdict::NotWitnessed,
            (false, false) => Verdict::Incomplete,
        },
    };
    let begins = (!scope.prefix.is_empty()).then(|| always(BEGINNING));
    let rules = system.rules().iter().map(|rule| always(rule.name)).chain(begins);
    let predicates = system.predicates().iter().map(|predicate| match predicate.expectation {
        Expectation::Sometimes => sometimes(predicate.name),
        Expectation::Always | Expectation::Eventually => always(predicate.name),
    });
    let found = Found { unique: outcome.unique, generated: outcome.generated, depth: outcome.depth, broken: None };
    ScopeReport {
        exhausted: outcome.exhausted,
        why_incomplete: outcome.stop.as_ref().map(|stop| match stop {
            Stop::Violation => "stopped at a violation".into(),
            Stop::Time => OUT_OF_TIME.into(),
            Stop::Unique => "too many states".into(),
            Stop::Memory => OUT_OF_MEMORY.into(),
            Stop::Panic(message) => format!("the checker panicked: {message}"),
        }),
        states_per_second: outcome.rate(),
        peak_memory_bytes: outcome.memory_max,
        properties: rules.chain(predicates).collect(),
        ..found.report(scope.name, scope.description, scope.bounds(), outcome.seconds)
    }
}

pub const OUT_OF_TIME: &str = "the time was up (see --seconds)";
pub(super) const OUT_OF_MEMORY: &str = "the memory limit was reached (see --memory-mib)";

impl RunOptions {
    /// Limits a default scope to one thread of stateright, so that every run inspects the same
    /// steps.
    pub(super) fn for_stateright(&self, is_default: bool) -> RunOptions {
        RunOptions { threads: if is_default { 1 } else { self.threads }, ..self.clone() }
    }
}

/// The names of the properties that a scope checks.
fn checked_properties<M: Specified>(scope: &ScopeOf<M>, reductions: bool) -> Vec<&'static str> {
    let checker = Oracle::new(scope.clone(), scope.step_checker());
    let rules = engine::Ghost::rules(&checker).into_iter().map(|rule| rule.name);
    let own = [(NO_PANIC, true), (DEAD_STAYS_DEAD, reductions), (BEGINNING, !scope.prefix.is_empty())];
    let own = own.into_iter().filter(|(_, is_checked)| *is_checked).map(|(name, _)| name);
    let predicates = engine::Ghost::predicates(&checker).into_iter().map(|predicate| predicate.name);
    rules.chain(own).chain(predicates).collect()
}

/// The result of a scope whose setup script violates a property, so that there is nothing to
/// search.
fn failed_setup<M: Specified>(scope: &ScopeOf<M>, broken: &Broken<M>, reductions: bool) -> ScopeRun {
    let violated = |name: &str| broken.properties.iter().any(|(other, _)| *other == name);
    let properties = checked_properties(scope, reductions).into_iter().map(|name| PropertyReport {
        name: name.into(),
        verdict: if violated(name) { Verdict::Violated } else { Verdict::Incomplete },
    });
    let report = ScopeReport {
        exhausted: false,
        why_incomplete: Some("its scripted beginning violates a property".into()),
        depth: broken.steps.len() as u64,
        properties: properties.collect(),
        ..Found::default().report(scope.name, scope.description, scope.bounds(), 0.0)
    };
    let steps = story::played(&scope.parties(), broken);
    let counterexamples = broken.properties.iter().map(|(property, why)| Counterexample {
        scope: scope.name.into(),
        property: (*property).into(),
        explanation: match *property {
            BEGINNING => explanation::sentence(why),
            _ => format!(
                "{why}\nThis happens in the scripted beginning of the scope. Steps without which it would happen too \
                 are left out."
            ),
        },
        beginning: Vec::new(),
        steps: steps.clone(),
        explore: String::new(),
    });
    ScopeRun { report, counterexamples: counterexamples.collect() }
}

fn counterexample<M: Specified>(
    scope: &ScopeOf<M>,
    system: &SystemOf<M>,
    outcome: &Outcome,
    property: &'static str,
    shortening: Duration,
) -> Counterexample {
    let found = engine::thin(system, property, &outcome.discoveries[property]);
    let limits = Limits { time: Some(shortening), unique: None, memory: None };
    let options = engine::RunOptions { threads: 1, strategy: Strategy::Bfs, limits };
    let path: Vec<Action> = engine::shorten(system, property, found.len(), &options).unwrap_or_else(|| found.clone());
    Counterexample {
        scope: scope.name.into(),
        property: property.into(),
        explanation: explanation::why(system, &path, property),
        beginning: scope.prefix.iter().map(SetupStep::tell).collect(),
        steps: story::steps(system, &path),
        explore: format!("#/steps/{}", engine::encode(system, &path)),
    }
}
