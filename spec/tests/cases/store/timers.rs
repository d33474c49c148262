//! Checks the thresholds of a node's lease timers, and the size of its reports.

use super::requests::call;
use super::{Check, raised};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use paxos_spec::rules::{ensure, same};
use paxos_store::{
    Contact, LEASE_AGES_PER_REPORT_MAX, LeaseAge, LeaseTimers, Maintenance, Mvcc, NEWEST_LEVEL, Request,
};

fn apply(state: &mut Executor<Mvcc>, command: impl Into<paxos_store::Command>) {
    state.machine.apply(&command.into());
    state.applied += 1;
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

/// Returns the state and the timers of a node whose read barrier has passed, in a cluster without
/// leases.
fn idle() -> (Executor<Mvcc>, LeaseTimers) {
    let state = Executor { machine: raised(), ..Executor::default() };
    let mut timers = LeaseTimers::default();
    timers.observe(0, Contact::Quorum, &state);
    (state, timers)
}

/// Checks when a node sends a report, and how long queries about leases wait for the answers.
pub(super) fn thresholds() -> Check {
    let (mut state, mut timers) = idle();
    ensure!(
        !timers.may_overstate_remaining_ttl(1249, 3) && timers.may_overstate_remaining_ttl(1250, 3),
        "a pause must be detected after exactly 1,250 ms"
    );
    ensure!(!timers.may_overstate_remaining_ttl(1250, 2), "a question waits at feature level 2, where no node answers");
    timers.observe(1000, Contact::NoLeader, &state);
    ensure!(timers.needs_read_barrier() && timers.take_report().is_none(), "a node without leases must only read");
    timers.observe(0, Contact::Quorum, &state);
    apply(&mut state, call(Request::Grant { id: 1, ttl: 9 }));
    timers.observe(999, Contact::NoLeader, &state);
    ensure!(timers.take_report().is_none(), "a node reports after missing 999 ms");
    timers.observe(1, Contact::NoLeader, &state);
    ensure!(
        timers.may_overstate_remaining_ttl(0, NEWEST_LEVEL) && timers.take_report().is_some(),
        "a node has missed 1 s, but does not report or catch up"
    );
    timers.record_report_outcome(true);
    for (ms, waits) in [(499, true), (1, false)] {
        timers.observe(ms, Contact::Quorum, &state);
        same!(
            timers.may_overstate_remaining_ttl(0, NEWEST_LEVEL),
            waits,
            "whether questions wait, after another {ms} ms"
        );
    }
    timers.observe(1250, Contact::Leader, &state);
    ensure!(
        timers.may_overstate_remaining_ttl(0, NEWEST_LEVEL),
        "questions don't wait although 1,250 ms wait for a sign of a quorum"
    );
    timers.observe(0, Contact::Quorum, &state);
    timers.observe(500, Contact::Quorum, &state);
    for (ms, answers) in [(251, false), (250, true)] {
        apply(&mut state, Maintenance::Ages(vec![LeaseAge { serial: 1, ms }]));
        timers.observe(0, Contact::Quorum, &state);
        same!(timers.take_report().is_some(), answers, "whether a report of {ms} ms is answered at 1,500 ms");
        timers.observe(0, Contact::Quorum, &state);
        ensure!(
            timers.take_report().is_none() && !timers.may_overstate_remaining_ttl(0, NEWEST_LEVEL),
            "an answer causes a further report or wait"
        );
    }
    let mut restarted = LeaseTimers::default();
    (0..2).for_each(|_| restarted.observe(0, Contact::Quorum, &state));
    let left = state.machine.lease(1).map(|lease| restarted.remaining_ms(1, lease));
    same!(left, Some(9000), "what is left after a restart of all nodes");

    for level in 2..=NEWEST_LEVEL {
        let mut state = Executor::<Mvcc>::default();
        let mut timers = LeaseTimers::default();
        state.machine.raise_level(level);
        apply(&mut state, call(Request::Grant { id: 1, ttl: 9 }));
        timers.observe(0, Contact::Quorum, &state);
        let found = [timers.needs_read_barrier(), timers.take_report().is_some()];
        same!(found, [level > 2; 2], "whether a node that starts reads and reports, at feature level {level}");
    }
    Ok(())
}

/// A report stays within its limit, and has as many ages as that allows.
pub(super) fn large_reports() -> Check {
    for (leases, apart_ms, wanted) in [
        (5, 249, 3),
        (5, 250, 5),
        (LEASE_AGES_PER_REPORT_MAX, 500, LEASE_AGES_PER_REPORT_MAX),
        (LEASE_AGES_PER_REPORT_MAX + 1, 500, 8193),
    ] {
        let (mut state, mut timers) = idle();
        for id in 1..=leases as i64 {
            apply(&mut state, call(Request::Grant { id, ttl: 86_400 }));
            timers.observe(apart_ms, Contact::Quorum, &state);
        }
        // The oldest age now calls for a coarser resolution, which only too many leases may get.
        if leases == LEASE_AGES_PER_REPORT_MAX {
            timers.observe(apart_ms, Contact::Quorum, &state);
        }
        timers.observe(1000, Contact::NoLeader, &state);
        let Some(Maintenance::Ages(ages)) = timers.take_report() else { return Err("there is no report".into()) };
        same!(ages.len(), wanted, "the number of ages of {leases} leases that are {apart_ms} ms apart");
        same!(Mvcc::size(&Maintenance::Ages(ages.clone()).into()), 8 + 24 * wanted, "the size of their report");
        apply(&mut state, Maintenance::Ages(ages));
        let (place, item) = state.machine.items(None).last().ok_or("the store has no items")?;
        same!(Mvcc::item_size(&place, &item), 56 + 24 * wanted, "the size of their report in a snapshot");
        timers.record_report_outcome(true);
        for (ms, waits) in [(499, true), (leases as u64 / 64, true), (1, false)] {
            timers.observe(ms, Contact::Quorum, &state);
            same!(
                timers.may_overstate_remaining_ttl(0, NEWEST_LEVEL),
                waits,
                "whether questions wait after another {ms} ms"
            );
        }
        ensure!(timers.take_report().is_none(), "a node answers its own report of {leases} leases");
    }
    Ok(())
}
