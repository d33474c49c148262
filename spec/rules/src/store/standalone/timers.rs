//! Compares a node's lease timers with a reference model, which stores the age of each renewal.
//!
//! A search tries every short sequence of a few ticks. Seeded runs draw every input of a tick, and
//! the log, which also has reports from other nodes.

mod reference;

use super::generator::Choices;
use super::requests::call;
use super::{Check, Commands, Found, Step, raised};
use crate::scopes::probe::{Broken, Tally};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use paxos_rules_core::{ensure, same};
use paxos_store::migration::FEATURE_LEVEL_2;
use paxos_store::{Command, Contact, LeaseAge, LeaseTimerInput, LeaseTimers, Maintenance, Mvcc, NEWEST_LEVEL, Request};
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

/// Checks how much of the time between two confirmations of a quorum counts towards a lease's age.
pub(super) fn silences() -> Check {
    let fast = [(0, 499, 499), (0, 2000, 500), (0, 2001, 0)];
    let slow = [(3000, 3499, 3499), (3000, 5000, 3500), (3000, 5001, 0)];
    for (allowance_ms, silence_ms, counted) in fast.into_iter().chain(slow) {
        let mut state = Executor { machine: raised(), ..Executor::default() };
        let mut timers = LeaseTimers::default();
        timers.set_latency_allowance_ms(allowance_ms);
        timers.observe(0, Contact::Quorum, &state);
        timers.observe(100, Contact::Leader, &state);
        ensure!(!timers.needs_read_barrier(), "a node without leases sends barriers");
        state.machine.apply(&call(Request::Grant { id: 1, ttl: 5 }));
        state.applied += 1;
        for (ms, contact, waits) in
            [(100, Contact::Leader, false), (silence_ms - 1, Contact::Leader, true), (1, Contact::Quorum, false)]
        {
            timers.observe(ms, contact, &state);
            timers.take_report();
            same!(timers.needs_read_barrier(), waits, "whether a barrier is needed after {ms} ms with {contact:?}");
        }
        let left = timers.lease(1).map(|lease| timers.remaining_ms(1, lease));
        same!(left, Some(5000 - counted), "what is left of 5 s after a silence of {silence_ms} ms");
    }
    slow_cluster()
}

/// Answers to reports, and expiries, with an allowance of 3 s.
fn slow_cluster() -> Check {
    for (report_ms, is_answered) in [(4249, false), (4250, true)] {
        let mut state = Executor { machine: raised(), ..Executor::default() };
        let mut timers = LeaseTimers::default();
        timers.set_latency_allowance_ms(3000);
        state.machine.apply(&call(Request::Grant { id: 1, ttl: 5 }));
        timers.observe(0, Contact::Quorum, &state);
        let report = timers.take_report();
        timers.record_report_outcome(true);
        for (ms, waits) in [(1999, true), (1, false)] {
            timers.observe(ms, Contact::Quorum, &state);
            same!(
                timers.may_overstate_remaining_ttl(0, NEWEST_LEVEL),
                waits,
                "whether questions wait in a slow cluster"
            );
        }
        if let Some(report) = report {
            state.machine.apply(&report.into());
        }
        timers.observe(report_ms - 2000, Contact::Quorum, &state);
        same!(timers.take_report().is_some(), is_answered, "whether a report that took {report_ms} ms is answered");
        for (ms, due) in [(6499 - report_ms, 0), (1, 1)] {
            timers.observe(ms, Contact::Quorum, &state);
            same!(timers.due(true).len(), due, "the expiries half an allowance after the TTL");
        }
        for (ms, answers) in [(3000, false), (2999, !is_answered), (0, false)] {
            timers.set_latency_allowance_ms(ms);
            same!(timers.take_report().is_some(), answers, "whether an allowance of {ms} ms causes a late answer");
        }
    }
    Ok(())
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
