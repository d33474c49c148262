//! The form of a scope without replicas, and its report.

use crate::engine::{now, resident_bytes};
use crate::verdict::{Counterexample, PropertyReport, ScopeReport, StepKind, StoryStep, Verdict, collision_odds};
use std::cell::Cell;
use std::time::{Duration, Instant};

thread_local! {
    /// When the search of this thread must end.
    static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
    /// Whether that search has been told to end.
    static STOPPED: Cell<bool> = const { Cell::new(false) };
}

/// Whether the search must return what it has found so far. The scope is then not exhausted. A
/// search that never asks runs to its end.
pub(crate) fn time_is_up() -> bool {
    let is_up = DEADLINE.get().is_some_and(|deadline| now() >= deadline);
    STOPPED.set(is_up);
    is_up
}

/// A scope that visits its states itself.
#[derive(Clone, Copy, Debug)]
pub struct Alone {
    /// Its name.
    pub name: &'static str,
    /// What the scope checks, in one sentence.
    pub description: &'static str,
    /// Its bounds, in words.
    pub bounds: &'static str,
    /// Whether `check` visits the scope by default. With `--full` it always does.
    pub default: bool,
    /// The property that it judges.
    pub property: &'static str,
    /// Visits every state.
    pub explore: fn() -> Found,
}

/// The result of visiting every state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The number of distinct states.
    pub unique: usize,
    /// The number of steps taken.
    pub generated: usize,
    /// The largest distance of a state from the start, in steps.
    pub depth: usize,
    /// The steps to a violation, and the reason for it.
    pub broken: Option<(Vec<String>, String)>,
}

impl Alone {
    /// Visits every state, and reports the result.
    #[allow(clippy::disallowed_methods, reason = "the check is timed; what it checks is not")]
    pub fn run(&self) -> (ScopeReport, Option<Counterexample>) {
        let start = Instant::now();
        let found = (self.explore)();
        self.report(&found, start.elapsed().as_secs_f64(), resident_bytes())
    }

    /// Like [`Self::run`], for about `time` at most.
    pub fn run_within(&self, time: Duration) -> (ScopeReport, Option<Counterexample>) {
        DEADLINE.set(now().checked_add(time));
        let (mut report, counterexample) = self.run();
        DEADLINE.set(None);
        if STOPPED.take() && counterexample.is_none() {
            report.exhausted = false;
            report.why_incomplete = Some("the time was up".into());
            report.properties.iter_mut().for_each(|property| property.verdict = Verdict::Incomplete);
        }
        (report, counterexample)
    }

    fn report(&self, found: &Found, seconds: f64, peak_memory_bytes: u64) -> (ScopeReport, Option<Counterexample>) {
        let verdict = if found.broken.is_some() { Verdict::Violated } else { Verdict::Holds };
        let report = ScopeReport {
            name: self.name.into(),
            description: self.description.into(),
            bounds: self.bounds.into(),
            exhausted: found.broken.is_none(),
            why_incomplete: found.broken.as_ref().map(|_| "stopped at a violation".into()),
            unique_states: found.unique as u64,
            generated_states: found.generated as u64,
            depth: found.depth as u64,
            seconds,
            states_per_second: found.generated as f64 / seconds.max(f64::MIN_POSITIVE),
            peak_memory_bytes,
            collision_odds: collision_odds(0),
            properties: vec![PropertyReport { name: self.property.into(), verdict }],
        };
        let counterexample = found.broken.as_ref().map(|(path, why)| Counterexample {
            scope: self.name.into(),
            property: self.property.into(),
            explanation: why.clone(),
            beginning: Vec::new(),
            steps: (1..)
                .zip(path)
                .map(|(number, step)| StoryStep {
                    number,
                    actor: self.name.into(),
                    what: step.clone(),
                    kind: StepKind::Timeout { node: self.name.into(), label: step.clone() },
                    changes: Vec::new(),
                    sends: Vec::new(),
                    broke: if number == path.len() { vec![self.property.into()] } else { Vec::new() },
                })
                .collect(),
            explore: String::new(),
        });
        (report, counterexample)
    }
}
