//! Compares a node's lease timers with a reference model, which stores the age of each renewal.

use super::requests::call;
use super::{Check, Commands, Found, Step, raised};
use crate::collections::VecMap;
use paxos_model::machine::StateMachine;
use paxos_model::mvcc::{Contact, Expiry, Lease, LeaseId, LeaseTimers, Mvcc, NEWEST_LEVEL, Request};
use paxos_model::replica::executor::Executor;
use paxos_rules_core::{ensure, same};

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
    /// No tick: the node measures this allowance for slow links and disks.
    Allow(u32),
}

impl Step for Ticks {
    fn describe(&self) -> String {
        match *self {
            Ticks::With(applied) => format!("1 ms passes, and the node has applied {:?}", &log()[..applied]),
            Ticks::Allow(ms) => format!("the allowance becomes {ms} ms"),
            Ticks::Pass { count, ms, has_quorum: true } => format!("{count} ticks of {ms} ms pass"),
            Ticks::Pass { count, ms, has_quorum: false } => format!("{count} ticks of {ms} ms pass without a quorum"),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct TimersWithReference {
    timers: LeaseTimers,
    applied: usize,
    allowance_ms: u64,
    /// The highest serial number that the node has seen.
    newest: u64,
    /// The milliseconds that have counted since each renewal was first seen.
    ages: VecMap<(LeaseId, Lease), u64>,
}

impl TimersWithReference {
    fn tick(&mut self, ms: u64, has_quorum: bool, store: &Mvcc) {
        self.timers.tick(ms, has_quorum, store);
        // Only part of a long tick counts, because the node may have been paused for the rest.
        self.ages.values_mut().for_each(|age| *age += if has_quorum { ms.min(500 + self.allowance_ms) } else { 0 });
        if store.last_serial() >= self.newest {
            self.newest = store.last_serial();
            self.ages = store.leases().map(|it| (it, self.ages.get(&it).copied().unwrap_or(0))).collect();
        }
    }

    fn inspect(&self, stores: &[Mvcc]) -> Check {
        for (leads, delay) in [(true, self.allowance_ms / 2), (false, self.allowance_ms / 2 + 500)] {
            let over = self.ages.iter().filter(|((_, lease), age)| **age >= 1000 * lease.ttl as u64 + delay);
            let wanted = Vec::from_iter(over.map(|((id, lease), _)| Expiry { lease: *id, serial: lease.serial }));
            let mut due = self.timers.due(leads);
            due.sort();
            same!(due, wanted, "the expiries that are due {delay} ms after the TTL");
        }
        for (id, lease) in stores.iter().flat_map(Mvcc::leases) {
            let wanted = (1000 * lease.ttl as u64).saturating_sub(self.ages.get(&(id, lease)).copied().unwrap_or(0));
            same!(self.timers.remaining_ms(id, lease), wanted, "what {lease:?} of lease {id} has left");
        }
        Ok(())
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
    let mut stores = vec![raised()];
    // The serial numbers pass 2^32.
    stores[0].leave_revisions_behind(0, (1 << 32) - 3);
    for request in log() {
        let mut next = stores[stores.len() - 1].clone();
        next.apply(&call(request));
        stores.push(next);
    }
    let mut steps = Vec::from_iter((1..stores.len()).map(Ticks::With));
    steps.extend([
        Ticks::Pass { count: 3, ms: 500, has_quorum: true },
        Ticks::Pass { count: 1, ms: 499, has_quorum: true },
        Ticks::Pass { count: 1, ms: 9000, has_quorum: true },
    ]);
    steps.extend([Ticks::Pass { count: 1, ms: 500, has_quorum: false }, Ticks::Allow(2000), Ticks::Allow(0)]);
    let inspected = stores.clone();
    let apply = move |node: &mut TimersWithReference, ticks: &Ticks| {
        match *ticks {
            Ticks::With(applied) => {
                node.applied = applied;
                node.tick(1, true, &stores[applied]);
            }
            Ticks::Allow(ms) => {
                node.allowance_ms = ms.into();
                node.timers.set_latency_allowance_ms(ms);
            }
            Ticks::Pass { count, ms, has_quorum } => {
                (0..count).for_each(|_| node.tick(ms, has_quorum, &stores[node.applied]));
            }
        }
        Ok(())
    };
    let start = (vec!["the node starts".into()], Ok(TimersWithReference::default()));
    Commands { steps, depth: 5, last: Vec::new() }.search(vec![start], apply, move |_, node| node.inspect(&inspected))
}
