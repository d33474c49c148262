//! Runs stateright's breadth-first checker, or its UI, on the model.

#![allow(clippy::disallowed_methods, reason = "a search has a time limit; the model has no clock")]

use crate::actor_model::{AGREEMENT, BoundedReplica, Bounds, DECIDED_IS_CHOSEN, DECISIONS_AGREE, History, Msg, model};
use crate::display;
use crate::linearizable::{self, LINEARIZABLE};
use stateright::actor::register::RegisterMsg;
use stateright::actor::{ActorModel, Envelope, Network};
use stateright::{Checker, Expectation, HasDiscoveries, Model, Property};
use std::iter::successors;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

type Cluster = ActorModel<BoundedReplica, Bounds, History>;
type Path = stateright::Path<<Cluster as Model>::State, <Cluster as Model>::Action>;

/// Options for a search.
#[derive(Debug, Default)]
pub struct Options {
    pub threads: usize,
    pub time_limit: Option<Duration>,
    /// Messages that are in the network from the start.
    pub in_flight: Vec<Envelope<Msg>>,
    /// Whether only a split log ends the search, and no count of votes.
    pub seeks_split: bool,
}

/// The statistics and the verdict of a search.
#[derive(Debug)]
pub struct Outcome {
    pub unique_states: usize,
    pub generated_states: usize,
    pub depth: usize,
    pub verdict: Verdict,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every state was visited, and every property holds.
    Holds,
    /// These steps lead to a violation, or to a panic.
    Violated {
        steps: Vec<String>,
        reason: String,
    },
    /// No state satisfies the `Sometimes` property with this name, so agreement may hold merely
    /// because nothing happens.
    NotWitnessed(&'static str),
    OutOfTime,
}

/// Visits every state within `bounds`, and stops at the first violation.
pub fn search(bounds: Bounds, options: &Options) -> Outcome {
    let began = Instant::now();
    let time_left = || options.time_limit.map(|limit| limit.saturating_sub(began.elapsed()));
    let cluster = || model(bounds).init_network(Network::new_unordered_nonduplicating(options.in_flight.clone()));
    let check = |depth: usize| {
        let split = HasDiscoveries::AnyOf([DECISIONS_AGREE].into());
        let end = if options.seeks_split { split } else { HasDiscoveries::AnyFailures };
        let builder = cluster().checker().finish_when(end).target_max_depth(depth);
        // Use at least two threads, because stateright's single-threaded checker ignores the
        // timeout.
        let builder = builder.threads(options.threads.max(2));
        let builder = if let Some(time) = time_left() { builder.timeout(time) } else { builder };
        catch_unwind(AssertUnwindSafe(|| builder.spawn_bfs().join())).ok()
    };
    let Some(checker) = check(usize::MAX) else {
        return panic_outcome(steps_to_panic(&cluster, time_left()));
    };
    // With several threads, stateright's first counterexample need not be the shortest. So search
    // again with a lower depth limit until no shorter one is found.
    let split = checker.discovery(DECISIONS_AGREE).map(|_| DECISIONS_AGREE);
    let violated = if options.seeks_split { split } else { violated_property(&checker) };
    let shorter = |path: &Path| check(path.clone().into_vec().len())?.discovery(violated?);
    let verdict = if let Some(path) = successors(violated.and_then(|name| checker.discovery(name)), shorter).last() {
        let state = path.last_state();
        let chosen = || display::describe_chosen_value(&state.history.chosen(bounds.elections.len()));
        let reason = match violated.unwrap_or_default() {
            AGREEMENT | DECISIONS_AGREE if split.is_some() => {
                format!("the log is split: {}", display::describe_decided_entry(&state.actor_states))
            }
            AGREEMENT => chosen(),
            DECIDED_IS_CHOSEN => format!("{}, but {}", display::describe_decided_entry(&state.actor_states), chosen()),
            name => format!("\"{name}\" does not hold"),
        };
        Verdict::Violated { steps: path.into_actions().iter().map(display::describe_step).collect(), reason }
    } else if time_left() == Some(Duration::ZERO) {
        Verdict::OutOfTime
    } else if options.seeks_split {
        Verdict::Holds
    } else {
        check_sometimes_properties(&checker)
    };
    outcome_from_checker(&checker, verdict)
}

/// Like [`search`], for the model with clients. It searches depth first, because that model's
/// states are large.
// `#[inline]` defers code generation to the caller. Only the `check` binary calls this function, so
// the `agreement` binary builds faster.
#[inline]
pub fn search_with_clients(bounds: linearizable::Bounds, options: &Options) -> Outcome {
    let began = Instant::now();
    let in_flight = options.in_flight.iter().cloned();
    let in_flight = in_flight.map(|Envelope { src, dst, msg }| Envelope { src, dst, msg: RegisterMsg::Internal(msg) });
    let builder = linearizable::model(bounds).init_network(Network::new_unordered_nonduplicating(in_flight)).checker();
    let builder = builder.finish_when(HasDiscoveries::AnyFailures).threads(options.threads.max(2));
    let builder = if let Some(time) = options.time_limit { builder.timeout(time) } else { builder };
    let Ok(checker) = catch_unwind(AssertUnwindSafe(|| builder.spawn_dfs().join())) else { return panic_outcome(None) };
    let verdict = match violated_property(&checker).and_then(|name| Some((name, checker.discovery(name)?))) {
        Some((name, path)) => {
            let steps = path.into_actions().iter().map(display::describe_step).collect();
            let reason = match name {
                LINEARIZABLE => "no sequential order of the operations explains these answers".into(),
                name => format!("\"{name}\" does not hold"),
            };
            Verdict::Violated { steps, reason }
        }
        None if options.time_limit.is_some_and(|limit| began.elapsed() >= limit) => Verdict::OutOfTime,
        None => check_sometimes_properties(&checker),
    };
    outcome_from_checker(&checker, verdict)
}

/// Returns the first property with a counterexample. It asks the model for its properties, because
/// any violation ends the search, also that of a property that a reader has added.
fn violated_property<M: Model<State: Clone + PartialEq, Action: Clone + PartialEq>>(
    checker: &impl Checker<M>,
) -> Option<&'static str> {
    let found = checker.discoveries();
    let is_violated = |it: &&Property<M>| it.expectation != Expectation::Sometimes && found.contains_key(it.name);
    checker.model().properties().iter().find(is_violated).map(|property| property.name)
}

/// Returns the verdict of a search that found no violation: it passes only if each `Sometimes`
/// property holds in at least one state.
fn check_sometimes_properties<M: Model<State: Clone + PartialEq, Action: Clone + PartialEq>>(
    checker: &impl Checker<M>,
) -> Verdict {
    let found = checker.discoveries();
    let properties = checker.model().properties();
    let missing = properties.iter().find(|it| it.expectation == Expectation::Sometimes && !found.contains_key(it.name));
    missing.map_or(Verdict::Holds, |property| Verdict::NotWitnessed(property.name))
}

fn outcome_from_checker<M: Model>(checker: &impl Checker<M>, verdict: Verdict) -> Outcome {
    let unique_states = checker.unique_state_count();
    let generated_states = checker.state_count();
    Outcome { unique_states, generated_states, depth: checker.max_depth(), verdict }
}

/// Returns the outcome of a search in which the replica panicked after `steps`, if they are known.
fn panic_outcome(steps: Option<Vec<String>>) -> Outcome {
    let steps = steps.unwrap_or_else(|| vec!["(the steps that lead to the panic could not be determined)".into()]);
    let verdict = Verdict::Violated { steps, reason: "the replica panics".into() };
    Outcome { unique_states: 0, generated_states: 0, depth: 0, verdict }
}

/// Finds the steps that lead to a panic, which stateright does not report. Repeats the search on
/// one thread, and keeps the path to the last state that it expands. Returns `None` if no step from
/// that state panics.
fn steps_to_panic(cluster: &dyn Fn() -> Cluster, time_limit: Option<Duration>) -> Option<Vec<String>> {
    let last = Arc::new(Mutex::new(None));
    let visited = Arc::clone(&last);
    let began = Instant::now();
    let visitor = move |path: Path| {
        if time_limit.is_some_and(|limit| began.elapsed() >= limit) {
            // Only unwinding stops a single-threaded checker.
            resume_unwind(Box::new("the search for the steps that lead to the panic reached its time limit"));
        }
        *visited.lock().expect("the lock should not be poisoned, because its holders cannot panic") = Some(path);
    };
    // Stateright stops once it has found an example or a counterexample for every property, which
    // might be before the panic. An invariant that always holds prevents that.
    let endless = cluster().property(Expectation::Always, "true", |_, _| true);
    let _ = catch_unwind(AssertUnwindSafe(|| endless.checker().visitor(visitor).spawn_bfs().join()));
    let path = last.lock().expect("the lock should not be poisoned, because its holders cannot panic").take()?;
    let cluster = cluster();
    let mut next = Vec::new();
    cluster.actions(path.last_state(), &mut next);
    next.retain(|it| catch_unwind(AssertUnwindSafe(|| cluster.next_state(path.last_state(), it.clone()))).is_err());
    Some(path.into_actions().iter().chain([next.first()?]).map(display::describe_step).collect())
}

/// Serves stateright's UI until the process ends. Panics if `address` cannot be bound.
pub fn serve(bounds: Bounds, address: SocketAddr) {
    model(bounds).checker().serve(address);
}
