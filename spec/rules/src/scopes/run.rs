//! Runs the scopes for the command line, and reports the results.
//!
//! [`Scopes`] finds a scope by its name and searches it with [`crate::engine`]. It converts the
//! verdicts and counterexamples into the types of [`crate::report`]. Scopes without replicas (see
//! `standalone`) bring their own search function, which is called instead.

use super::exact_steps::Replay;
use super::prefix::{BEGINNING, Broken, Play};
use super::referee::Referee;
use super::standalone::{self, Alone};
use super::{Scope, ScopeOf, Variation, catalogue, explanation, story};
use crate::cli::{Bounds, Catalogue, Exhibit, RunOptions, ScopeInfo, ScopeRun, SimulateOptions};
use crate::engine::{self, Action, DEAD_STAYS_DEAD, Limits, NO_PANIC, Outcome, Stop, Strategy};
use crate::explorer;
use crate::properties::specified::Specified;
use crate::report::progress::Progress;
use crate::report::{Counterexample, PropertyReport, ScopeReport, StepKind, StoryStep, Verdict, collision_odds, files};
use crate::scopes::SystemOf;
use paxos_model::coverage::CoveragePoint;
use paxos_original as original;
use stateright::Expectation;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// How long to search for a shorter path after random runs have found a violation.
const SHORTENING: Duration = Duration::from_secs(30);
/// The engine stores every distinct step that a node takes. Once it has stored this many, a
/// simulation continues with a new engine, so that memory stays bounded.
const REMEMBERED_MAX: usize = 2_000_000;

/// All scopes, and the Go original.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scopes;

impl Scopes {
    /// The catalogue with just this scope.
    fn find(name: &str) -> Box<dyn Catalogue> {
        if let Some(alone) = standalone::find(name) {
            return Box::new(alone);
        }
        Box::new(Own(catalogue::find(name).expect("the command line asks only for scopes that are listed")))
    }
}

/// A scope with replicas. As a catalogue it has nothing else.
pub(super) struct Own<M: Specified>(pub(super) ScopeOf<M>);

impl<M: Specified> ScopeOf<M> {
    /// Runs the scope, for `time` at most.
    fn search(&self, options: &RunOptions, time: Option<Duration>, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        let sought = options.property.as_deref();
        let system = match self.system(Variation { salt: options.salt, reduce: options.reductions, sought }) {
            Ok(system) => system,
            Err(broken) => return spoilt(self, &broken, options.reductions),
        };
        let limits = Limits { time, unique: None, memory: options.memory_mib.map(|mib| mib << 20) };
        let strategy = if options.breadth_first { Strategy::Bfs } else { Strategy::Dfs };
        let run_options = engine::RunOptions { threads: options.threads, strategy, limits };
        let mut progress = |now: &engine::Progress| progress(progress_of(now));
        let found = sought.and_then(|property| engine::seek(&system, property, &run_options, &mut progress));
        let outcome = found.unwrap_or_else(|| engine::run(&system, &run_options, progress));
        let shortening = Duration::from_secs(options.shortening_seconds);
        let tell = |name: &&'static str| counterexample(self, &system, &outcome, name, shortening);
        let counterexamples = outcome.violations.iter().map(tell).collect();
        let mut report = report(self, &system, &outcome);
        if let Some(property) = &options.property {
            report.properties.retain(|reported| reported.name == *property);
        }
        ScopeRun { report, counterexamples }
    }

    /// Follows random runs of the scope.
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
                Err(broken) => return spoilt(self, &broken, true),
            };
            let before = total.as_ref().map_or((0, 0.0), |total| (total.generated, total.seconds));
            let found = engine::simulate(&system, &walk, |now| {
                let now = progress_of(now);
                let generated_states = now.generated_states + before.0 as u64;
                progress(Progress { generated_states, seconds: now.seconds + before.1, ..now });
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
            let tell = |name: &&'static str| counterexample(self, &system, &outcome, name, SHORTENING);
            let counterexamples = outcome.violations.iter().map(tell).collect();
            let mut report = report(self, &system, &outcome);
            report.why_incomplete = Some(match found.violating {
                Some(run) => format!("stopped at run {run} of seed {}", options.seed),
                None => format!("{} runs of seed {}", walk.first, options.seed),
            });
            return ScopeRun { report, counterexamples };
        }
    }

    /// The properties that can be violated in the scope.
    fn properties(&self, reductions: bool) -> Vec<String> {
        let judged = judged(self, reductions).into_iter();
        judged.filter(|name| !name.starts_with("sometimes ")).map(str::to_owned).collect()
    }

    /// An error, in one line, if the scripted beginning cannot be played.
    fn can_begin(&self) -> Result<(), String> {
        let begun = self.begin(Some(BEGINNING)).map(|_| ());
        begun.map_err(|broken| format!("its beginning breaks {}", broken.why()))
    }

    /// Serves the scope to a browser until the process ends.
    fn serve(&self, address: SocketAddr) -> Result<(), String> {
        // The Explorer URL of a counterexample encodes a path of steps. That path may lead through
        // states that violate other properties, so the served system must not stop at a violation.
        let variation = Variation { sought: Some(BEGINNING), ..Variation::default() };
        let system = self.system(variation).map_err(|broken| broken.why())?.past_violations();
        explorer::serve(self, system.with_svg(story::svg), address)
    }

    fn write(&self, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        let mut written = files::write_with_replay(directory, example, Replay::of_scope(self, example))?;
        match explorer::page_of(self, example) {
            Some(page) => written.insert(1, files::write_page(directory, example, &page)?),
            None => files::remove_page(directory, example),
        }
        Ok(written)
    }
}

impl<M: Specified> Catalogue for Own<M> {
    fn scopes(&self) -> Vec<ScopeInfo> {
        vec![info(&self.0)]
    }

    fn run(&self, _: &str, options: &RunOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        self.0.search(options, options.seconds.map(Duration::from_secs), progress)
    }

    fn run_for(
        &self,
        _: &str,
        options: &RunOptions,
        time: Duration,
        progress: &mut dyn FnMut(Progress),
    ) -> Option<ScopeRun> {
        let time = options.seconds.map_or(time, |max| time.min(Duration::from_secs(max)));
        Some(self.0.search(options, Some(time), progress))
    }

    fn simulate(&self, _: &str, options: &SimulateOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        self.0.simulate(options, progress)
    }

    fn write(&self, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        self.0.write(directory, example)
    }

    fn properties(&self, _: &str, reductions: bool) -> Vec<String> {
        self.0.properties(reductions)
    }

    fn begin(&self, _: &str) -> Result<(), String> {
        self.0.can_begin()
    }

    fn explore(&self, _: &str, address: SocketAddr) -> Result<(), String> {
        self.0.serve(address)
    }

    fn bounds(&self, _: &str) -> String {
        self.0.bounds()
    }

    fn hints(&self, _: &str) -> Vec<String> {
        self.0.hints()
    }
}

/// Lets a single scope without replicas act as a catalogue that lists just this scope. A run of
/// such a scope always visits all its states, and ignores the options that it is given.
impl Catalogue for Alone {
    fn scopes(&self) -> Vec<ScopeInfo> {
        let (name, description) = (self.name.into(), self.description.into());
        vec![ScopeInfo { name, description, default: self.default, small: false }]
    }

    fn run(&self, _: &str, _: &RunOptions, _: &mut dyn FnMut(Progress)) -> ScopeRun {
        let (report, counterexample) = Alone::run(self);
        ScopeRun { report, counterexamples: counterexample.into_iter().collect() }
    }

    fn run_for(&self, _: &str, _: &RunOptions, _: Duration, _: &mut dyn FnMut(Progress)) -> Option<ScopeRun> {
        None
    }

    fn simulate(&self, name: &str, _: &SimulateOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        Catalogue::run(self, name, &RunOptions::default(), progress)
    }

    fn properties(&self, _: &str, _: bool) -> Vec<String> {
        vec![self.property.into()]
    }

    fn begin(&self, _: &str) -> Result<(), String> {
        Err("it has no replicas to walk through".into())
    }

    fn explore(&self, name: &str, _: SocketAddr) -> Result<(), String> {
        self.begin(name)
    }

    fn bounds(&self, _: &str) -> String {
        self.bounds.into()
    }
}

pub(super) fn info<M: Specified>(scope: &ScopeOf<M>) -> ScopeInfo {
    ScopeInfo {
        name: scope.name.into(),
        description: scope.description.into(),
        default: scope.default,
        small: scope.small,
    }
}

impl Catalogue for Scopes {
    fn scopes(&self) -> Vec<ScopeInfo> {
        let without_replicas = standalone::ALL.iter().flat_map(Catalogue::scopes);
        catalogue::scopes().iter().map(info).chain(without_replicas).collect()
    }

    fn run(&self, name: &str, options: &RunOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        run_original(name).unwrap_or_else(|| Self::find(name).run(name, options, progress))
    }

    fn run_for(
        &self,
        name: &str,
        options: &RunOptions,
        time: Duration,
        progress: &mut dyn FnMut(Progress),
    ) -> Option<ScopeRun> {
        Self::find(name).run_for(name, options, time, progress)
    }

    fn simulate(&self, name: &str, options: &SimulateOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        run_original(name).unwrap_or_else(|| Self::find(name).simulate(name, options, progress))
    }

    fn write(&self, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        match catalogue::find(&example.scope) {
            Some(scope) => scope.write(directory, example),
            None => files::write_with_replay(directory, example, None::<()>),
        }
    }

    fn properties(&self, name: &str, reductions: bool) -> Vec<String> {
        Self::find(name).properties(name, reductions)
    }

    fn begin(&self, name: &str) -> Result<(), String> {
        Self::find(name).begin(name)
    }

    fn explore(&self, name: &str, address: SocketAddr) -> Result<(), String> {
        Self::find(name).explore(name, address)
    }

    fn bounds(&self, name: &str) -> String {
        Self::find(name).bounds(name)
    }

    fn own(&self, bounds: &Bounds) -> Result<Box<dyn Catalogue>, String> {
        Ok(Box::new(Own(Scope { default: false, ..Scope::own(bounds)? })))
    }

    fn exhibits(&self) -> Vec<Exhibit> {
        let exhibit = |(name, claim): (&str, &str)| Exhibit {
            scope: name.into(),
            property: original::AGREEMENT.into(),
            claim: claim.into(),
        };
        ORIGINALS.map(exhibit).to_vec()
    }

    fn marks(&self) -> Vec<(String, String, bool)> {
        let mark = |mark: &CoveragePoint| (format!("{mark:?}"), mark.meaning().trim().to_owned(), mark.reached());
        CoveragePoint::ALL.iter().map(mark).collect()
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
        } else if outcome.exhausted && !system.universe().ghost().was_asked(name) {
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
    ScopeReport {
        name: scope.name.into(),
        description: scope.description.into(),
        bounds: scope.bounds(),
        exhausted: outcome.exhausted,
        why_incomplete: outcome.stop.as_ref().map(|stop| match stop {
            Stop::Violation => "stopped at a violation".into(),
            Stop::Time => "the time was up (see --seconds)".into(),
            Stop::Unique => "too many states".into(),
            Stop::Memory => "the memory limit was reached (see --memory-mib)".into(),
            Stop::Panic(said) => format!("the checker panicked: {said}"),
        }),
        unique_states: outcome.unique as u64,
        generated_states: outcome.generated as u64,
        depth: outcome.depth as u64,
        seconds: outcome.seconds,
        states_per_second: outcome.rate(),
        peak_memory_bytes: outcome.memory_max,
        collision_odds: collision_odds(outcome.unique as u64),
        properties: rules.chain(predicates).collect(),
    }
}

/// The names of the properties that a scope judges.
fn judged<M: Specified>(scope: &ScopeOf<M>, reductions: bool) -> Vec<&'static str> {
    let referee = Referee::new(scope.clone(), scope.judge());
    let rules = engine::Ghost::rules(&referee).into_iter().map(|rule| rule.name);
    let own = [(NO_PANIC, true), (DEAD_STAYS_DEAD, reductions), (BEGINNING, !scope.prefix.is_empty())];
    let own = own.into_iter().filter(|(_, judged)| *judged).map(|(name, _)| name);
    let predicates = engine::Ghost::predicates(&referee).into_iter().map(|predicate| predicate.name);
    rules.chain(own).chain(predicates).collect()
}

/// The result of a scope whose scripted beginning violates a property. No state follows it.
pub(super) fn spoilt<M: Specified>(scope: &ScopeOf<M>, broken: &Broken<M>, reductions: bool) -> ScopeRun {
    let violated = |name: &str| broken.properties.iter().any(|(other, _)| *other == name);
    let properties = judged(scope, reductions).into_iter().map(|name| PropertyReport {
        name: name.into(),
        verdict: if violated(name) { Verdict::Violated } else { Verdict::Incomplete },
    });
    let report = ScopeReport {
        name: scope.name.into(),
        description: scope.description.into(),
        bounds: scope.bounds(),
        exhausted: false,
        why_incomplete: Some("its scripted beginning violates a property".into()),
        unique_states: 0,
        generated_states: 0,
        depth: broken.steps.len() as u64,
        seconds: 0.0,
        states_per_second: 0.0,
        peak_memory_bytes: engine::resident_bytes(),
        collision_odds: 0.0,
        properties: properties.collect(),
    };
    let steps = story::played(&scope.parties(), broken);
    let counterexamples = broken.properties.iter().map(|(property, why)| Counterexample {
        scope: scope.name.into(),
        property: (*property).into(),
        explanation: format!("{why}\nThis happens in the scripted beginning of the scope. Steps without which it would happen too are left out."),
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
    let mut explanation = explanation::why(system, &path, property);
    if property == DEAD_STAYS_DEAD {
        explanation = system.universe().revived().into_iter().next().unwrap_or_default();
    }
    Counterexample {
        scope: scope.name.into(),
        property: property.into(),
        explanation,
        beginning: scope.prefix.iter().map(Play::tell).collect(),
        steps: story::steps(system, &path),
        explore: format!("#/steps/{}", engine::encode(system, &path)),
    }
}

/// The scopes of the Go original: the name of each, and what its violation shows.
const ORIGINALS: [(&str, &str); 2] = [
    ("original-tie", "the Go original: a tie between two answers, two proposers"),
    ("original-overwritten", "the Go original: a promise overwrites the accepted ballot, three ballots"),
];

/// Runs a scope of the Go original. `None` if `name` is none.
fn run_original(name: &str) -> Option<ScopeRun> {
    let index = ORIGINALS.iter().position(|(other, _)| *other == name)?;
    let (mechanism, scope) = original::SCOPES[index];
    let found = original::find_disagreement(mechanism, scope, original::AGREEMENT);
    let verdict = if found.is_some() { Verdict::Violated } else { Verdict::Holds };
    let (unique, generated) = found.as_ref().map_or((0, 0), |e| (e.unique_states as u64, e.generated_states as u64));
    let report = ScopeReport {
        name: name.into(),
        description: ORIGINALS[index].1.into(),
        bounds: "3 nodes, one slot".into(),
        exhausted: found.is_none(),
        why_incomplete: None,
        unique_states: unique,
        generated_states: generated,
        depth: found.as_ref().map_or(0, |e| e.steps.len() as u64),
        seconds: 0.0,
        states_per_second: 0.0,
        peak_memory_bytes: engine::resident_bytes(),
        collision_odds: collision_odds(unique),
        properties: vec![PropertyReport { name: original::AGREEMENT.into(), verdict }],
    };
    let counterexamples = found
        .map(|exhibit| Counterexample {
            scope: name.into(),
            property: original::AGREEMENT.into(),
            explanation: exhibit.broken,
            beginning: Vec::new(),
            steps: (1..)
                .zip(exhibit.steps)
                .map(|(number, line)| StoryStep {
                    number,
                    actor: "original".into(),
                    kind: StepKind::Timeout { node: "original".into(), label: line.clone() },
                    what: line,
                    changes: Vec::new(),
                    sends: Vec::new(),
                    broke: Vec::new(),
                })
                .collect(),
            explore: String::new(),
        })
        .into_iter()
        .collect();
    Some(ScopeRun { report, counterexamples })
}
