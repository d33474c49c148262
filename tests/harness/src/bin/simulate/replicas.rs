//! Runs one seed of a simulation that has only the replicas and their storage. A run that fails is
//! printed.

use super::Outcome;
use paxos_harness::simulation::{REQUIRED_COUNTERS, RunResult, costs, simulate};
use std::time::Duration;

pub(crate) fn run(seed: u64) -> Outcome {
    let result = simulate(seed);
    let mut outcome = outcome_of(&result);
    // Counters that never rose are printed too.
    for what in REQUIRED_COUNTERS {
        outcome.counts.entry((*what).to_owned()).or_default();
    }
    if let Some(failure) = result.failure() {
        println!("{failure}\n");
    }
    outcome
}

pub(crate) fn run_with_costs(seed: u64) -> Outcome {
    let result = costs::run(seed);
    if let Err(why) = &result.verdict {
        println!("{why}\n");
    }
    outcome_of(&result)
}

fn outcome_of(result: &RunResult) -> Outcome {
    let counts = result.counts.iter().map(|(what, count)| (*what, *count));
    let counts = counts.chain([("events", result.events), ("operations", result.operations)]);
    Outcome {
        simulated: Duration::from_micros(result.time),
        cpu: Duration::ZERO,
        counts: counts.map(|(what, count)| (what.to_owned(), count)).collect(),
        broken_rules: Vec::from_iter(result.verdict.clone().err()),
        known_faults: Vec::new(),
    }
}
