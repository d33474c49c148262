//! The reference model of a node's lease timers. It follows the rules of
//! `docs/reference/revisions.md`, and keeps an age for each lease instead of a clock and deadlines.

use crate::rules::collections::VecMap;
use crate::rules::store::standalone::Check;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use paxos_rules::{ensure, same};
use paxos_store::migration::FEATURE_LEVEL_3;
use paxos_store::{Command, Expiry, Lease, LeaseAge, LeaseId, LeaseTimerInput, LeaseTimers, Maintenance, Mvcc};

/// A report of lease ages in the log.
#[derive(Clone, Default)]
struct Report {
    serial: u64,
    ages: Vec<LeaseAge>,
}

/// The store after a prefix of the log, and the last report in that prefix.
#[derive(Clone)]
pub(super) struct LogPrefix {
    pub(super) state: Executor<Mvcc>,
    report: Report,
}

impl LogPrefix {
    pub(super) fn empty(level: u32) -> LogPrefix {
        let mut state = Executor::<Mvcc>::default();
        state.machine.raise_level(level);
        // The serial numbers pass 2^32.
        state.machine.leave_revisions_behind(0, (1 << 32) - 3);
        LogPrefix { state, report: Report::default() }
    }

    pub(super) fn followed_by(&self, command: &Command) -> LogPrefix {
        let mut next = self.clone();
        next.state.machine.apply(command);
        next.state.applied += 1;
        if let Command::Maintain(maintenance) = command
            && let Maintenance::Ages(ages) = &**maintenance
            && self.state.machine.level() >= FEATURE_LEVEL_3
        {
            next.report = Report { serial: next.state.machine.last_serial(), ages: ages.clone() };
        }
        next
    }
}

fn ttl_ms(lease: Lease) -> u64 {
    1000 * lease.ttl as u64
}

/// The age that the report `ages` gives to `lease`: that of the closest renewal that is not older.
fn reported_age_ms(ages: &[LeaseAge], lease: Lease) -> u64 {
    ages.iter().filter(|age| age.serial >= lease.serial).min().map_or(0, |age| age.ms)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct TimersWithReference {
    timers: LeaseTimers,
    applied: u64,
    allowance_ms: u64,
    /// The highest serial number that the node has seen.
    newest: u64,
    /// The milliseconds that have counted since each renewal was first seen.
    ages: VecMap<(LeaseId, Lease), u64>,
    /// The milliseconds that wait for a sign of a quorum.
    silence_ms: u64,
    has_reports: bool,
    /// How many more milliseconds may fail to count before the node must report.
    may_miss_ms: u64,
    /// The serial number of the last report that the node has seen.
    seen_report: Option<u64>,
    /// By how much that report lagged behind this node, until the node answers it.
    peer_lag_ms: u64,
    owes_report: bool,
    /// How long the node still waits for answers. `None` until its own report is applied.
    awaits_answers_ms: Option<u64>,
}

impl TimersWithReference {
    pub(super) fn applied(&self) -> usize {
        self.applied as usize
    }

    pub(super) fn allowance_ms(&self) -> u32 {
        self.allowance_ms as u32
    }

    pub(super) fn advance(&mut self, input: LeaseTimerInput, prefix: &LogPrefix) {
        self.timers.advance(input, &prefix.state);
        let has_sign_of_quorum = input.has_barrier_passed || prefix.state.applied > self.applied;
        self.applied = prefix.state.applied;
        self.silence_ms += input.elapsed_ms;
        if has_sign_of_quorum || !input.knows_leader || self.ages.is_empty() {
            self.end_silence(input, &prefix.state.machine);
            self.read_report(&prefix.report);
        }
        if has_sign_of_quorum {
            self.allowance_ms = input.allowance_ms.into();
            self.answer_lagging_peer();
        }
    }

    fn end_silence(&mut self, input: LeaseTimerInput, store: &Mvcc) {
        let silence_ms = std::mem::take(&mut self.silence_ms);
        let is_outage = !input.knows_leader || silence_ms > 2000 + self.allowance_ms;
        // Only part of a long silence counts, because the node may have been paused for the rest.
        let counted_ms = if is_outage { 0 } else { silence_ms.min(500 + self.allowance_ms) };
        self.ages.values_mut().for_each(|age| *age += counted_ms);
        self.awaits_answers_ms = self.awaits_answers_ms.map(|ms| ms.saturating_sub(counted_ms));
        if store.last_serial() >= self.newest {
            self.newest = store.last_serial();
            self.ages = store.leases().map(|it| (it, self.ages.get(&it).copied().unwrap_or(0))).collect();
        }
        if input.knows_leader && input.has_barrier_passed && store.leases().len() == 0 {
            self.may_miss_ms = 1000;
            self.awaits_answers_ms = Some(0);
        }
        self.may_miss_ms = self.may_miss_ms.saturating_sub(silence_ms - counted_ms);
        self.has_reports = store.level() >= FEATURE_LEVEL_3;
    }

    /// Adopts a report that is new. The one that the node finds at its start is not.
    fn read_report(&mut self, report: &Report) {
        if report.serial <= *self.seen_report.get_or_insert(report.serial) {
            return;
        }
        self.seen_report = Some(report.serial);
        self.peer_lag_ms = 0;
        for ((id, lease), own_ms) in self.ages.clone() {
            let reported_ms = reported_age_ms(&report.ages, lease).min(ttl_ms(lease));
            self.peer_lag_ms = self.peer_lag_ms.max(own_ms.min(ttl_ms(lease)).saturating_sub(reported_ms));
            self.ages.insert((id, lease), own_ms.max(reported_ms));
        }
        self.answer_lagging_peer();
    }

    fn answer_lagging_peer(&mut self) {
        if self.peer_lag_ms >= 1250 + self.allowance_ms {
            self.peer_lag_ms = 0;
            self.owes_report = true;
        }
    }

    /// Takes the node's report, checks it, and records its outcome. Returns whether one was due.
    pub(super) fn report(&mut self, is_applied: bool) -> Check<bool> {
        let has_missed = self.may_miss_ms == 0;
        let report = self.timers.take_report();
        let is_due = self.has_reports && !self.ages.is_empty() && (has_missed || self.owes_report);
        same!(report.is_some(), is_due, "whether the node reports");
        let Some(Maintenance::Ages(reported)) = report else { return Ok(false) };
        for ((id, lease), age_ms) in self.ages.iter() {
            // A lease is at least as old as each one that was renewed after it.
            let later = self.ages.iter().filter(|((_, other), _)| other.serial >= lease.serial);
            let most = later.map(|(_, age_ms)| *age_ms).max().unwrap_or(0);
            let least = ttl_ms(*lease).min(*age_ms).saturating_sub(249);
            let found = reported_age_ms(&reported, *lease);
            ensure!(
                (least..=most).contains(&found),
                "lease {id} is {age_ms} ms old, and is reported as {found} ms old"
            );
        }
        self.timers.record_report_outcome(is_applied);
        self.owes_report = !is_applied;
        if has_missed {
            self.may_miss_ms = 1000;
            self.awaits_answers_ms = None;
        }
        if is_applied {
            self.awaits_answers_ms.get_or_insert(500 + self.allowance_ms / 2);
        }
        Ok(true)
    }

    /// Compares the expiries that are due, and the time that is left of the leases in `prefixes`.
    pub(super) fn inspect(&self, prefixes: &[LogPrefix]) -> Check {
        for (leads, delay) in [(true, self.allowance_ms / 2), (false, self.allowance_ms / 2 + 500)] {
            let over = self.ages.iter().filter(|((_, lease), age)| **age >= ttl_ms(*lease) + delay);
            let wanted = Vec::from_iter(over.map(|((id, lease), _)| Expiry { lease: *id, serial: lease.serial }));
            let mut due = self.timers.due(leads);
            due.sort();
            same!(due, wanted, "the expiries that are due {delay} ms after the TTL");
        }
        for (id, lease) in prefixes.iter().flat_map(|prefix| prefix.state.machine.leases()) {
            let wanted = ttl_ms(lease).saturating_sub(self.ages.get(&(id, lease)).copied().unwrap_or(0));
            same!(self.timers.remaining_ms(id, lease), wanted, "what {lease:?} of lease {id} has left");
        }
        Ok(())
    }

    /// Compares whether the node needs a read barrier, and whether questions about leases wait.
    pub(super) fn inspect_reports(&self, level: u32) -> Check {
        let has_missed = self.has_reports && self.may_miss_ms == 0;
        same!(self.timers.needs_read_barrier(), self.silence_ms > 0 || has_missed, "whether the node needs a barrier");
        for since_tick_ms in [0, 249, 1250] {
            let may_have_missed = self.silence_ms + since_tick_ms >= self.may_miss_ms + 250;
            let waits = self.has_reports && (has_missed || may_have_missed || self.awaits_answers_ms != Some(0));
            let found = self.timers.may_overstate_remaining_ttl(since_tick_ms, level);
            same!(found, waits, "whether a question waits {since_tick_ms} ms after the tick");
        }
        Ok(())
    }
}
