//! Compares a node's lease timers with a reference model, which stores the age of each renewal.
//!
//! A search tries every short sequence of a few ticks. Seeded runs draw every input of a tick, and
//! the log, which also has reports from other nodes.

mod reference;

use super::generator::Choices;
use super::requests::call;
use super::{Commands, Found, Step};
use crate::rules::scopes::probe::{Broken, Tally};
use paxos_store::migration::FEATURE_LEVEL_2;
use paxos_store::{Command, LeaseAge, LeaseTimerInput, Maintenance, Mvcc, NEWEST_LEVEL, Request};
use reference::{LogPrefix, TimersWithReference};

const RUNS: u64 = 2000;
const TICKS_PER_RUN: usize = 50;

/// The input of a tick at a node with fast links and disks, whose read barrier has passed.
pub(super) fn with_quorum(elapsed_ms: u64) -> LeaseTimerInput {
    LeaseTimerInput { elapsed_ms, knows_leader: true, has_barrier_passed: true, allowance_ms: 0 }
}

/// Returns the requests in the log. The timers may observe the store after any prefix of them.
fn log() -> [Request; 9] {
    use Request::{Grant, Renew, Revoke};
    // In 32 bits, this lease would have the ID 1, and a TTL of 2 s.
    let id = (1 << 32) + 1;
    let ttl = (1 << 32) + 2;
    // An ID comes back with a longer TTL, and then with a shorter one.
    let first = |ttl| Grant { id: 1, ttl };
    [
        first(2),
        Grant { id: 2, ttl: 3 },
        Renew(vec![1]),
        Grant { id, ttl },
        Renew(vec![2, id, 1]),
        Revoke(1),
        first(3),
        Revoke(1),
        first(2),
    ]
}

#[derive(Clone, Copy)]
enum Ticks {
    /// One tick of 1 ms, with the store after this many requests.
    With(usize),
    /// `count` ticks of `ms` milliseconds each, during which the store does not change.
    Pass { count: usize, ms: u64, has_quorum: bool },
    /// A read barrier passes, and the node measures this allowance for slow links and disks.
    Allow(u32),
}

impl Step for Ticks {
    fn describe(&self) -> String {
        match *self {
            Ticks::With(applied) => format!("1 ms passes, and the node has applied {:?}", &log()[..applied]),
            Ticks::Allow(ms) => format!("the allowance becomes {ms} ms"),
            Ticks::Pass { count, ms, has_quorum: true } => format!("{count} ticks of {ms} ms pass"),
            Ticks::Pass { count, ms, has_quorum: false } => format!("{count} ticks of {ms} ms pass without a leader"),
        }
    }
}

pub(super) fn explore() -> Found {
    let mut prefixes = vec![LogPrefix::empty(NEWEST_LEVEL)];
    for request in log() {
        prefixes.push(prefixes[prefixes.len() - 1].followed_by(&call(request)));
    }
    let mut steps = Vec::from_iter((1..prefixes.len()).map(Ticks::With));
    steps.extend([
        Ticks::Pass { count: 3, ms: 500, has_quorum: true },
        Ticks::Pass { count: 1, ms: 499, has_quorum: true },
        Ticks::Pass { count: 1, ms: 4000, has_quorum: true },
    ]);
    steps.extend([Ticks::Pass { count: 1, ms: 500, has_quorum: false }, Ticks::Allow(2000), Ticks::Allow(0)]);
    let inspected = prefixes.clone();
    let apply = move |node: &mut TimersWithReference, ticks: &Ticks| {
        let present = &prefixes[node.applied()];
        let input = |ms| LeaseTimerInput { allowance_ms: node.allowance_ms(), ..with_quorum(ms) };
        let (count, input, prefix) = match *ticks {
            Ticks::With(applied) => (1, input(1), &prefixes[applied]),
            Ticks::Allow(allowance_ms) => (1, LeaseTimerInput { allowance_ms, ..input(0) }, present),
            Ticks::Pass { count, ms, has_quorum } => (
                count,
                LeaseTimerInput { knows_leader: has_quorum, has_barrier_passed: has_quorum, ..input(ms) },
                present,
            ),
        };
        (0..count).for_each(|_| node.advance(input, prefix));
        Ok(())
    };
    let start = (vec!["the node starts".into()], Ok(TimersWithReference::default()));
    Commands { steps, depth: 5, last: Vec::new() }.search(vec![start], apply, move |_, node| node.inspect(&inspected))
}

pub(super) fn seeded_runs() -> Found {
    Tally::run(|tally| (0..RUNS).try_for_each(|seed| run(tally, seed)))
}

/// An event of a seeded run.
enum Event {
    Decided(Command),
    Tick { input: LeaseTimerInput, applied: usize },
    Reported { is_applied: bool },
}

impl Step for Event {
    fn describe(&self) -> String {
        match self {
            Event::Decided(command) => format!("the log grows by {}", super::brief(command)),
            Event::Tick { input, applied } => format!("the node has applied {applied} commands, and ticks: {input:?}"),
            Event::Reported { is_applied: true } => "the node takes its report, which is applied".into(),
            Event::Reported { is_applied: false } => "the node takes its report, which is lost".into(),
        }
    }
}

fn run(tally: &Tally, seed: u64) -> Result<(), Broken> {
    let choose = &mut Choices::seeded(seed);
    let level = choose.mostly(NEWEST_LEVEL, &Vec::from_iter(FEATURE_LEVEL_2..NEWEST_LEVEL));
    let mut prefixes = vec![LogPrefix::empty(level)];
    let mut node = TimersWithReference::default();
    let mut events = Vec::new();
    for tick in 1..=TICKS_PER_RUN {
        tally.situation();
        tally.step(tick);
        while choose.sometimes() {
            let newest = &prefixes[prefixes.len() - 1];
            let command = random_command(choose, &newest.state.machine);
            prefixes.push(newest.followed_by(&command));
            events.push(Event::Decided(command));
        }
        // A node may lag, and goes back to an older state when its disk is full.
        let applied = match choose.rarely() {
            true => choose.below(prefixes.len(), 0),
            false => choose.mostly(prefixes.len() - 1, &[node.applied()]),
        };
        let input = random_input(choose, node.allowance_ms());
        node.advance(input, &prefixes[applied]);
        events.push(Event::Tick { input, applied });
        let mut result = node.inspect(&prefixes[applied..=applied]).and_then(|()| node.inspect_reports(level));
        if result.is_ok() && !choose.sometimes() {
            let is_applied = !choose.sometimes();
            result = node.report(is_applied).map(|has_reported| {
                events.extend(has_reported.then_some(Event::Reported { is_applied }));
            });
        }
        let start = [format!("the node starts at feature level {level}")];
        result.map_err(|why| (start.into_iter().chain(events.iter().map(Step::describe)).collect(), why))?;
    }
    Ok(())
}

fn random_command(choose: &mut Choices, store: &Mvcc) -> Command {
    let ids = [1, 2, (1 << 32) + 1];
    let id = choose.any(&ids);
    match choose.below(8, 0) {
        0..=2 => call(Request::Grant { id, ttl: choose.any(&[2, 3, 9, 60]) }),
        3 => call(Request::Renew(vec![id, choose.any(&ids)])),
        4 => call(Request::Revoke(id)),
        5 => Maintenance::Sweep.into(),
        _ => {
            let age = |_| LeaseAge {
                serial: store.last_serial() - choose.below(4, 0) as u64,
                ms: choose.any(&[0, 250, 1000, 2500, 9000]),
            };
            Maintenance::Ages([(); 2].map(age).into()).into()
        }
    }
}

/// Draws the input of a tick. The times lie around the limits that the present allowance gives.
fn random_input(choose: &mut Choices, allowance_ms: u32) -> LeaseTimerInput {
    let limit = choose.any(&[250, 500, 1000, 2000]) + choose.any(&[0, u64::from(allowance_ms)]);
    let usual = choose.any(&[0, 1, 100, 250]);
    LeaseTimerInput {
        elapsed_ms: choose.mostly(usual, &[limit - 1, limit, limit + 1, 4 * limit]),
        knows_leader: choose.mostly(true, &[true, false]),
        has_barrier_passed: choose.any(&[true, false]),
        allowance_ms: choose.mostly(allowance_ms, &[0, 0, 300, 3000]),
    }
}
