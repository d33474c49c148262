//! Runs stateright's breadth-first checker, or its UI, on the model.

#![allow(clippy::disallowed_methods, reason = "a search has a time limit; the model has no clock")]

use crate::actor_model::{AGREEMENT, Bounded, Bounds, History, Msg, model};
use crate::display;
use stateright::actor::{ActorModel, Envelope, Network};
use stateright::{Checker, Expectation, HasDiscoveries, Model};
use std::iter::successors;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

type Cluster = ActorModel<Bounded, Bounds, History>;
type Path = stateright::Path<<Cluster as Model>::State, <Cluster as Model>::Action>;

#[derive(Debug, Default)]
pub struct Options {
    pub threads: usize,
    pub time_limit: Option<Duration>,
    /// Messages that are in the network from the start.
    pub in_flight: Vec<Envelope<Msg>>,
}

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
    /// These steps lead to two chosen values, or to a panic.
    Violated {
        steps: Vec<String>,
        reason: String,
    },
    /// No run has this event, so agreement may hold only because nothing happens.
    NotWitnessed(&'static str),
    OutOfTime,
}

/// Visits every state within `bounds`, up to the first violation.
pub fn search(bounds: Bounds, options: &Options) -> Outcome {
    let began = Instant::now();
    let time_left = || options.time_limit.map(|limit| limit.saturating_sub(began.elapsed()));
    let cluster = || model(bounds).init_network(Network::new_unordered_nonduplicating(options.in_flight.clone()));
    let check = |depth: usize| {
        let builder = cluster().checker().finish_when(HasDiscoveries::AnyFailures).target_max_depth(depth);
        // A single thread of stateright ignores the timeout.
        let builder = builder.threads(options.threads.max(2));
        let builder = if let Some(time) = time_left() { builder.timeout(time) } else { builder };
        catch_unwind(AssertUnwindSafe(|| builder.spawn_bfs().join())).ok()
    };
    let Some(checker) = check(usize::MAX) else {
        let steps = steps_to_panic(&cluster, time_left()).unwrap_or_else(|| vec!["some run".into()]);
        let verdict = Verdict::Violated { steps, reason: "the replica panics".into() };
        return Outcome { unique_states: 0, generated_states: 0, depth: 0, verdict };
    };
    // With several threads, stateright's first path need not be a shortest one.
    let shorter = |path: &Path| check(path.clone().into_vec().len())?.discovery(AGREEMENT);
    let verdict = if let Some(path) = successors(checker.discovery(AGREEMENT), shorter).last() {
        let reason = display::chosen(&path.last_state().history.chosen(bounds.elections.len()));
        Verdict::Violated { steps: path.into_actions().iter().map(display::step).collect(), reason }
    } else if time_left() == Some(Duration::ZERO) {
        Verdict::OutOfTime
    } else {
        let mut names = checker.model().properties().into_iter().map(|property| property.name);
        let missing = names.find(|name| *name != AGREEMENT && checker.discovery(name).is_none());
        missing.map_or(Verdict::Holds, Verdict::NotWitnessed)
    };
    let (unique_states, generated_states) = (checker.unique_state_count(), checker.state_count());
    Outcome { unique_states, generated_states, depth: checker.max_depth(), verdict }
}

/// A panic ends stateright's search without a path. So this repeats the search on one thread, and
/// keeps the path to the state that it expands last. `None` if that finds no step that panics.
fn steps_to_panic(cluster: &dyn Fn() -> Cluster, time_limit: Option<Duration>) -> Option<Vec<String>> {
    let last = Arc::new(Mutex::new(None));
    let (visited, began) = (Arc::clone(&last), Instant::now());
    let visitor = move |path: Path| {
        if time_limit.is_some_and(|limit| began.elapsed() >= limit) {
            resume_unwind(Box::new("nothing else stops a single thread"));
        }
        *visited.lock().expect("no holder panics") = Some(path);
    };
    // Stateright would stop before the panic if it had a discovery for every property.
    let endless = cluster().property(Expectation::Always, "true", |_, _| true);
    let _ = catch_unwind(AssertUnwindSafe(|| endless.checker().visitor(visitor).spawn_bfs().join()));
    let path = last.lock().expect("no holder panics").take()?;
    let (cluster, mut next) = (cluster(), Vec::new());
    cluster.actions(path.last_state(), &mut next);
    next.retain(|it| catch_unwind(AssertUnwindSafe(|| cluster.next_state(path.last_state(), it.clone()))).is_err());
    Some(path.into_actions().iter().chain([next.first()?]).map(display::step).collect())
}

/// Serves stateright's UI until the process ends. Panics if `address` cannot be bound.
pub fn serve(bounds: Bounds, address: SocketAddr) {
    model(bounds).checker().serve(address);
}
