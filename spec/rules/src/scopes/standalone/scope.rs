//! The type of a standalone scope, and its report.

use super::Method;
use crate::engine::{now, resident_bytes};
use crate::scopes::coarse::story;
use crate::scopes::run::{OUT_OF_TIME, RunOptions};
use crate::scopes::space::{SpaceModel, Ui};
use crate::verdict::{Counterexample, PropertyReport, ScopeReport, Verdict, collision_odds};
use std::cell::RefCell;
use std::time::{Duration, Instant};

/// The arguments and extra results of [`StandaloneScope::explore`]. They are passed in a
/// thread-local, because that function's signature is public API and cannot change.
#[derive(Default)]
struct Context {
    property: Option<&'static str>,
    options: RunOptions,
    deadline: Option<Instant>,
    /// The limit of time or memory that stopped the scope, if any.
    limit: Option<&'static str>,
    /// Whether the search never reached the event that its property is about.
    is_vacuous: bool,
    wants_ui: bool,
    ui: Option<(Ui, Option<SpaceModel>)>,
}

thread_local! {
    static CONTEXT: RefCell<Context> = RefCell::default();
}

/// Whether the deadline has passed, so that the scope must return what it has found so far. The
/// scope then does not count as exhausted. A scope that never calls this runs to its end.
pub fn time_is_up() -> bool {
    let is_up = CONTEXT.with_borrow(|context| context.deadline).is_some_and(|deadline| now() >= deadline);
    note_limit(is_up.then_some(OUT_OF_TIME));
    is_up
}

pub fn note_limit(limit: Option<&'static str>) {
    CONTEXT.with_borrow_mut(|context| context.limit = context.limit.or(limit));
}

/// Notes whether the search has reached the event without which its property holds vacuously. A
/// scope that consists of several searches must reach it in each.
pub(crate) fn note_event(is_reached: bool) {
    CONTEXT.with_borrow_mut(|context| context.is_vacuous |= !is_reached);
}

/// The options and the deadline of the scope that this thread runs.
pub fn context() -> (RunOptions, Option<Instant>) {
    CONTEXT.with_borrow(|context| (context.options.clone(), context.deadline))
}

pub(crate) fn property() -> Option<&'static str> {
    CONTEXT.with_borrow(|context| context.property)
}

/// Offers the scope's `ui` to the caller. Returns true if the caller wants only the UI, and no
/// search.
pub fn is_only_shown(ui: Ui, model: Option<SpaceModel>) -> bool {
    CONTEXT.with_borrow_mut(|context| {
        context.ui = context.wants_ui.then_some((ui, model));
        context.wants_ui
    })
}

/// A standalone scope: one property, and a function that searches for violations.
#[derive(Clone, Copy, Debug)]
pub struct StandaloneScope {
    /// The scope's name.
    pub name: &'static str,
    /// What the scope checks, in one sentence.
    pub description: &'static str,
    /// A description of the scope's bounds.
    pub bounds: &'static str,
    /// How `explore` checks the scope.
    pub method: Method,
    /// Whether `check` visits the scope by default. With `--full` it always does.
    pub default: bool,
    /// The name of the property that the scope checks.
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

impl StandaloneScope {
    /// Visits every state, and reports the result.
    pub fn run(&self) -> (ScopeReport, Option<Counterexample>) {
        self.run_with(&RunOptions::default(), None)
    }

    /// Like [`Self::run`], for about `time` at most.
    pub fn run_within(&self, time: Duration) -> (ScopeReport, Option<Counterexample>) {
        self.run_with(&RunOptions::default(), Some(time))
    }

    /// Stateright's UI for this scope, and its model if that is a `SpaceModel`. A list of seeded
    /// runs has no UI.
    pub fn ui(&self) -> Option<(Ui, Option<SpaceModel>)> {
        self.explore_in(Context { wants_ui: true, deadline: Some(now()), ..Context::default() }).1.ui
    }

    fn explore_in(&self, context: Context) -> (Found, Context) {
        CONTEXT.set(Context { property: Some(self.property), ..context });
        ((self.explore)(), CONTEXT.take())
    }

    pub fn run_with(&self, options: &RunOptions, time: Option<Duration>) -> (ScopeReport, Option<Counterexample>) {
        let start = now();
        let options = options.for_stateright(self.default);
        let deadline = time.and_then(|time| start.checked_add(time));
        let (found, context) = self.explore_in(Context { options, deadline, ..Context::default() });
        let mut report = found.report(self.name, self.description, self.bounds.into(), start.elapsed().as_secs_f64());
        let mut verdict = match found.broken {
            Some(_) => Verdict::Violated,
            None if context.is_vacuous => Verdict::NotAsked,
            None => Verdict::Holds,
        };
        if let (Some(limit), None) = (context.limit, &found.broken) {
            report.exhausted = false;
            report.why_incomplete = Some(limit.into());
            verdict = Verdict::Incomplete;
        }
        report.properties.push(PropertyReport { name: self.property.into(), verdict });
        (report, found.broken.map(|(path, why)| story(self.name, self.property, &path, &why)))
    }
}

impl Found {
    /// The report of a search that has run to its end or to a violation, without its properties.
    pub fn report(&self, name: &str, description: &str, bounds: String, seconds: f64) -> ScopeReport {
        ScopeReport {
            name: name.into(),
            description: description.into(),
            bounds,
            exhausted: self.broken.is_none(),
            why_incomplete: self.broken.as_ref().map(|_| "stopped at a violation".into()),
            unique_states: self.unique as u64,
            generated_states: self.generated as u64,
            depth: self.depth as u64,
            seconds,
            states_per_second: self.generated as f64 / seconds.max(f64::MIN_POSITIVE),
            peak_memory_bytes: resident_bytes(),
            collision_odds: collision_odds(self.unique as u64),
            properties: Vec::new(),
        }
    }
}
