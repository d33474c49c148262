//! How a node's lease timers catch up with those of the others, from feature level 3 on.
//!
//! A lease ends when the first timer of any node runs out. A node that has restarted, or has missed
//! time, would promise more time than is left. So it *reports* its timers through the log, and a
//! node whose timers are ahead of a report answers with its own. Every node adopts the ages in a
//! report that exceed its own. An age is a lower bound that stays true however late it arrives, so
//! no lease ends early.

use super::lease::Lease;
use super::lease_timers::{Contact, LeaseTimers};
use super::{LEVEL_3, Maintenance, Mvcc};
use crate::coverage::StorePoint;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most ages in a report.
pub const AGES_MAX: usize = 1 << 14;
/// How far a node's timers may lag before it reports, or is answered, in milliseconds.
const LAG_MS_MAX: u64 = 1000;
/// Renewals that are closer than this share an age in a report, in milliseconds.
const RESOLUTION_MS: u64 = 250;
/// How long a node waits for answers to its report, in milliseconds.
const ANSWER_MS: u64 = 500;
/// It waits a millisecond longer for so many leases, since the others go through all of them.
const LEASES_PER_MS: u64 = 64;

/// Says that the grants and renewals up to this serial number are at least so old.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Age {
    /// The serial number.
    pub serial: u64,
    /// The milliseconds that have counted.
    pub ms: u64,
}

/// The last report in the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AgeReport {
    /// Tells it from earlier ones.
    pub(super) serial: u64,
    /// In the order of their serial numbers.
    pub(super) ages: Vec<Age>,
}

impl AgeReport {
    /// The milliseconds that `lease` has left at most.
    fn remaining_ms(&self, lease: Lease) -> u64 {
        let age = self.ages.get(self.ages.partition_point(|age| age.serial < lease.serial));
        lease.ttl_ms().saturating_sub(age.map_or(0, |age| age.ms))
    }
}

/// A node's part in the exchange of reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Exchange {
    /// Whether the cluster has the feature level for it.
    pub(super) is_enabled: bool,
    /// How much more time the node may miss before it must report. It starts with none.
    pub(super) slack_ms: u64,
    /// Whether the node must answer a report, or repeat its own.
    must_report: bool,
    /// By how much the last report lagged too far, while the allowance excuses that.
    excused_ms: Option<u64>,
    /// The time from which its report counts as answered. `None` until that report is applied.
    answered_at: Option<u64>,
    /// The serial number of the last report that it has seen; 0 for none. `None` at its start.
    seen: Option<u64>,
}

impl Mvcc {
    /// Keeps a node's report for the timers of all nodes.
    pub(super) fn store_age_report(&mut self, ages: &[Age]) {
        let mut ages = ages.to_vec();
        ages.sort();
        self.age_report = Some(Arc::new(AgeReport { serial: self.next_serial(), ages }));
    }
}

impl LeaseTimers {
    /// Takes a new report from `store`, after a tick that has left `missed_ms` uncounted.
    pub(super) fn exchange_ages(&mut self, missed_ms: u64, contact: Contact, store: &Mvcc) {
        let exchange = &mut self.exchange;
        exchange.is_enabled = store.head.level >= LEVEL_3;
        // The barrier shows that the cluster has no lease whose age the node could lack.
        if contact == Contact::Quorum && store.leases.is_empty() {
            (exchange.slack_ms, exchange.answered_at) = (LAG_MS_MAX, Some(0));
        }
        exchange.slack_ms = exchange.slack_ms.saturating_sub(missed_ms);
        // The report that a node starts with is left out: a restart of all nodes begins TTLs again.
        let report = store.age_report.as_deref();
        let serial = report.map_or(0, |report| report.serial);
        let seen = exchange.seen.unwrap_or(serial);
        exchange.seen = Some(seen.max(serial));
        if let Some(report) = report.filter(|_| serial > seen) {
            self.adopt(report);
        }
    }

    fn adopt(&mut self, report: &AgeReport) {
        let lag_ms_max = LAG_MS_MAX.saturating_add(resolution_ms(&self.ages()));
        let mut lag_ms = 0;
        for (id, lease) in self.seen.0.clone() {
            let own = self.remaining_ms(id, lease);
            let reported = report.remaining_ms(lease);
            if reported < own {
                self.start(id, reported);
            }
            lag_ms = reported.saturating_sub(own).max(lag_ms);
        }
        self.exchange.excused_ms = lag_ms.checked_sub(lag_ms_max);
        self.answer_unless_excused();
    }

    /// A report ages on its way. Without the allowance, slow nodes would answer for ever. But one
    /// stall inflates the allowance, and nobody reports twice, so the answer follows when it falls.
    pub(super) fn answer_unless_excused(&mut self) {
        StorePoint::LagExcused.hit_if(self.exchange.excused_ms.is_some_and(|ms| ms < self.allowance_ms));
        self.exchange.must_report |= self.exchange.excused_ms.take_if(|ms| *ms >= self.allowance_ms).is_some();
    }

    /// The age of each lease's last renewal, the newest first.
    fn ages(&self) -> Vec<Age> {
        let age = |(id, lease): (&_, &Lease)| Age {
            serial: lease.serial,
            ms: lease.ttl_ms().saturating_sub(self.remaining_ms(*id, *lease)),
        };
        let mut ages = Vec::from_iter(self.seen.0.iter().map(age));
        ages.sort_unstable_by_key(|age| std::cmp::Reverse(age.serial));
        ages
    }

    /// The report that this node proposes now, if one is due. [`LeaseTimers::reported`] must follow
    /// before the next call.
    #[doc(hidden)]
    pub fn take_report(&mut self) -> Option<Maintenance> {
        let exchange = &mut self.exchange;
        let has_missed = exchange.slack_ms == 0;
        if !exchange.is_enabled || self.seen.0.is_empty() || !(has_missed || exchange.must_report) {
            return None;
        }
        exchange.must_report = false;
        if has_missed {
            (exchange.slack_ms, exchange.answered_at) = (LAG_MS_MAX, None);
        }
        let mut ages = self.ages();
        let resolution_ms = resolution_ms(&ages);
        ages.dedup_by(|older, kept| older.ms < kept.ms.saturating_add(resolution_ms));
        Some(Maintenance::Ages(ages))
    }

    /// Notes that the proposal of this node's report has ended.
    #[doc(hidden)]
    pub fn reported(&mut self, is_applied: bool) {
        if is_applied {
            let wait_ms = ANSWER_MS + self.allowance_ms / 2 + self.seen.0.len() as u64 / LEASES_PER_MS;
            self.exchange.answered_at.get_or_insert(self.now.saturating_add(wait_ms));
        } else {
            self.exchange.must_report = true;
        }
    }

    /// Whether [`LeaseTimers::remaining_ms`] may be far too high, and is about to be corrected.
    /// `unread_ms` is the time since the last tick.
    #[doc(hidden)]
    pub fn is_catching_up(&self, unread_ms: u64, level: u32) -> bool {
        let Exchange { slack_ms, answered_at, .. } = self.exchange;
        let may_have_missed = self.unconfirmed_ms.saturating_add(unread_ms) >= slack_ms.saturating_add(RESOLUTION_MS);
        level >= LEVEL_3 && (slack_ms == 0 || may_have_missed || answered_at.is_none_or(|at| self.now < at))
    }
}

/// The resolution at which a report of `ages` has at most [`AGES_MAX`] of them.
fn resolution_ms(ages: &[Age]) -> u64 {
    let oldest = ages.iter().map(|age| age.ms).max().filter(|_| ages.len() > AGES_MAX);
    RESOLUTION_MS.max(oldest.unwrap_or(0) / AGES_MAX as u64 + 1)
}
