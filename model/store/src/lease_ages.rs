//! Keeps the lease timers of the nodes in step, from feature level 3 on.
//!
//! A lease expires as soon as any node's timer for it runs out. A node that has restarted or missed
//! time would tell clients that more time is left than there is. Such a node therefore *reports*
//! its timers through the log, as the *age* of each lease's last renewal. A node whose timers are
//! ahead of a report answers with its own report. Every node adopts the reported ages that exceed
//! its own. An age is a lower bound that stays true however late it arrives, so no lease expires
//! early.

use super::lease::Lease;
use super::lease_timers::{Contact, LeaseTimers};
use super::migration::Rules;
use super::{Maintenance, Mvcc};
use crate::coverage::StoreCoveragePoint;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of entries in a node's report of how long ago the leases were renewed.
pub const LEASE_AGES_PER_REPORT_MAX: usize = 1 << 14;
/// How far a node's lease timers may fall behind, in milliseconds. A node whose timers have missed
/// this much time reports them through the log. A node whose timers are this far ahead of a report
/// answers with its own report.
const TIMER_LAG_MS_MAX: u64 = 1000;
/// To keep a report of lease ages small, renewals that are less than this many milliseconds apart
/// share one entry in it.
const AGE_RESOLUTION_MS: u64 = 250;
/// How long a node that has reported its lease timers waits for other nodes to answer with theirs,
/// in milliseconds.
const AGE_REPORT_ANSWER_WAIT_MS: u64 = 500;
/// The number of leases that a node is assumed to examine per millisecond. A node that has reported
/// its lease timers waits correspondingly longer for answers, because the other nodes compare the
/// report with every lease.
const LEASES_EXAMINED_PER_MS: u64 = 64;

/// States that every lease grant and renewal with a serial number up to `serial` happened at least
/// `ms` milliseconds ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseAge {
    /// The serial number of the newest lease grant or renewal that this age applies to.
    pub serial: u64,
    /// The minimum time since those grants and renewals, in milliseconds. As in the lease timers,
    /// time in which the cluster had no quorum does not count.
    pub ms: u64,
}

/// The most recent report in the log in which a node states how long ago the leases were renewed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseAgeReport {
    /// A serial number that distinguishes this report from earlier ones.
    pub(super) serial: u64,
    /// The reported times since the leases' renewals, ordered by the renewals' serial numbers.
    pub(super) ages: Vec<LeaseAge>,
}

impl LeaseAgeReport {
    /// Returns the most time that `lease` can have left according to this report, in milliseconds.
    fn remaining_ms(&self, lease: Lease) -> u64 {
        let age = self.ages.get(self.ages.partition_point(|age| age.serial < lease.serial));
        lease.ttl_ms().saturating_sub(age.map_or(0, |age| age.ms))
    }
}

/// A node's state in the protocol by which the nodes align their lease timers: they report through
/// the log how long ago each lease was renewed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LeaseAgeExchangeState {
    /// Whether the cluster has reached feature level 3, which age reports need.
    pub(super) is_enabled: bool,
    /// How much more time the lease timers may miss, in milliseconds, before the node must report
    /// them through the log. It is 0 when the node starts, so a restarted node reports at once.
    pub(super) ms_until_report: u64,
    /// Whether the node must propose a report of its lease timers, either because another node's
    /// report lags behind them, or because its own last report was not applied.
    must_report: bool,
    /// `Some` while this node postpones its answer to a report of lease ages that lagged behind its
    /// own timers, because slow links or disks can explain the lag
    /// ([`LeaseTimers::set_latency_allowance_ms`]). Holds the lag in milliseconds, minus the lag
    /// that is always tolerated.
    tolerated_lag_ms: Option<u64>,
    /// The time on the lease timers' clock at which the node stops waiting for other nodes to
    /// answer its report. `None` until that report is applied.
    answer_deadline_ms: Option<u64>,
    /// The serial number of the last report of lease ages that the node has seen, or 0 if there was
    /// none. `None` until the node first checks the store for a report.
    last_report_serial: Option<u64>,
}

impl Mvcc {
    /// Stores a node's report of how long ago the leases were renewed, so that the lease timers of
    /// all nodes can read it.
    pub(super) fn store_age_report(&mut self, ages: &[LeaseAge]) {
        let mut ages = ages.to_vec();
        ages.sort();
        self.age_report = Some(Arc::new(LeaseAgeReport { serial: self.allocate_serial_number(), ages }));
    }
}

impl LeaseTimers {
    /// Adopts the report of lease ages in `store`, if this node has not seen it yet. `missed_ms` is
    /// the time that passed during the last tick but did not count towards lease expiry.
    pub(super) fn exchange_lease_ages(&mut self, missed_ms: u64, contact: Contact, store: &Mvcc) {
        let exchange = &mut self.exchange;
        exchange.is_enabled = store.rules().exchanges_lease_ages;
        // A read barrier has confirmed that the cluster has no leases, so this node has no lease
        // timer that could be behind those of other nodes.
        if contact == Contact::Quorum && store.leases.is_empty() {
            exchange.ms_until_report = TIMER_LAG_MS_MAX;
            exchange.answer_deadline_ms = Some(0);
        }
        exchange.ms_until_report = exchange.ms_until_report.saturating_sub(missed_ms);
        // Ignore the report that is already in the store when the node starts. Otherwise a restart
        // of all nodes would not give the leases their full TTL again, as it is meant to.
        let report = store.age_report.as_deref();
        let serial = report.map_or(0, |report| report.serial);
        let seen = exchange.last_report_serial.unwrap_or(serial);
        exchange.last_report_serial = Some(seen.max(serial));
        if let Some(report) = report.filter(|_| serial > seen) {
            self.align_timers_with_age_report(report);
        }
    }

    /// Shortens each lease timer that has more time left than the lease ages in `report` allow. If
    /// instead the report lags far behind this node's timers, schedules this node's own report, so
    /// that the reporting node can catch up.
    fn align_timers_with_age_report(&mut self, report: &LeaseAgeReport) {
        let lag_ms_max = TIMER_LAG_MS_MAX.saturating_add(age_resolution_ms(&self.lease_ages()));
        let mut lag_ms = 0;
        for (id, lease) in self.leases.clone() {
            let own = self.remaining_ms(id, lease);
            let reported = report.remaining_ms(lease);
            if reported < own {
                self.start_timer(id, reported);
            }
            lag_ms = reported.saturating_sub(own).max(lag_ms);
        }
        self.exchange.tolerated_lag_ms = lag_ms.checked_sub(lag_ms_max);
        self.schedule_report_if_peer_lags();
    }

    /// Schedules a report of this node's lease timers if another node's last report lagged behind
    /// them by more than slow links or disks can explain
    /// ([`LeaseTimers::set_latency_allowance_ms`]).
    ///
    /// Every report is somewhat out of date when it is applied, so without this tolerance, slow
    /// nodes would answer each other for ever. But a single stall can raise the tolerance far too
    /// much, and the lagging node does not report a second time. The answer is therefore only
    /// postponed, and is sent once the tolerance has fallen again.
    pub(super) fn schedule_report_if_peer_lags(&mut self) {
        StoreCoveragePoint::LagExcused.hit_if(self.exchange.tolerated_lag_ms.is_some_and(|ms| ms < self.allowance_ms));
        self.exchange.must_report |= self.exchange.tolerated_lag_ms.take_if(|ms| *ms >= self.allowance_ms).is_some();
    }

    /// Returns how long ago each lease was last renewed, with the most recent renewal first.
    fn lease_ages(&self) -> Vec<LeaseAge> {
        let age = |(id, lease): (&_, &Lease)| LeaseAge {
            serial: lease.serial,
            ms: lease.ttl_ms().saturating_sub(self.remaining_ms(*id, *lease)),
        };
        let mut ages = Vec::from_iter(self.leases.iter().map(age));
        ages.sort_unstable_by_key(|age| std::cmp::Reverse(age.serial));
        ages
    }

    /// Returns the report of lease ages that this node must propose, if one is due. The caller must
    /// pass the outcome to [`LeaseTimers::record_report_outcome`] before calling this method again.
    pub fn take_report(&mut self) -> Option<Maintenance> {
        let exchange = &mut self.exchange;
        let has_missed = exchange.ms_until_report == 0;
        if !exchange.is_enabled || self.leases.is_empty() || !(has_missed || exchange.must_report) {
            return None;
        }
        exchange.must_report = false;
        if has_missed {
            exchange.ms_until_report = TIMER_LAG_MS_MAX;
            exchange.answer_deadline_ms = None;
        }
        let mut ages = self.lease_ages();
        let resolution_ms = age_resolution_ms(&ages);
        ages.dedup_by(|older, kept| older.ms < kept.ms.saturating_add(resolution_ms));
        Some(Maintenance::Ages(ages))
    }

    /// Records whether the report from [`LeaseTimers::take_report`] was applied. If it was not, the
    /// node must report again.
    pub fn record_report_outcome(&mut self, is_applied: bool) {
        if is_applied {
            let wait_ms =
                AGE_REPORT_ANSWER_WAIT_MS + self.allowance_ms / 2 + self.leases.len() as u64 / LEASES_EXAMINED_PER_MS;
            self.exchange.answer_deadline_ms.get_or_insert(self.lease_clock_ms.saturating_add(wait_ms));
        } else {
            self.exchange.must_report = true;
        }
    }

    /// Whether [`LeaseTimers::remaining_ms`] may be far too high, because this node's timers have
    /// missed time and the other nodes have not yet reported theirs. `since_tick_ms` is the time
    /// since the last tick, and `level` is the cluster's feature level.
    pub fn may_overstate_remaining_ttl(&self, since_tick_ms: u64, level: u32) -> bool {
        let LeaseAgeExchangeState { ms_until_report, answer_deadline_ms, .. } = self.exchange;
        let may_have_missed =
            self.unconfirmed_ms.saturating_add(since_tick_ms) >= ms_until_report.saturating_add(AGE_RESOLUTION_MS);
        Rules::at(level).exchanges_lease_ages
            && (ms_until_report == 0 || may_have_missed || answer_deadline_ms.is_none_or(|at| self.lease_clock_ms < at))
    }
}

/// Returns the granularity of a report of lease ages, in milliseconds: ages that are closer
/// together share one entry. It is chosen so that the report has at most
/// [`LEASE_AGES_PER_REPORT_MAX`] entries.
fn age_resolution_ms(ages: &[LeaseAge]) -> u64 {
    let oldest = ages.iter().map(|age| age.ms).max().filter(|_| ages.len() > LEASE_AGES_PER_REPORT_MAX);
    AGE_RESOLUTION_MS.max(oldest.unwrap_or(0) / LEASE_AGES_PER_REPORT_MAX as u64 + 1)
}
