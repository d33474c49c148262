//! The script that keeps a few leases with keys alive, often at the last moment, and then revokes
//! them or lets them expire.

use super::transactions::KEYS;
use super::{Own, PREFIX, Step, TTL};
use crate::judge::revisions::history::{Act, LeaseId, Op, Outcome, Request, Txn};
use crate::simulation::Time;
use crate::simulation::plan::MS;
use crate::simulation::record::Record;
use std::collections::BTreeSet;

pub(crate) const RENEWED: &str = "renewals after more than the TTL";
pub(crate) const TOO_LATE: &str = "renewals of a lease that has expired";

const LEASES_MAX: usize = 8;

/// Planned renewals sort by their time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PlannedRenewal {
    at: Time,
    lease: LeaseId,
    /// When the lease's grant or last renewal was answered.
    renewed: Time,
}

#[derive(Default)]
pub(super) struct Keeper {
    /// The planned renewals, earliest first.
    due: BTreeSet<PlannedRenewal>,
    /// When the lease that is being renewed was last granted or renewed.
    renewed: Time,
}

impl Keeper {
    pub(super) fn next(&mut self, own: &mut Own, last: Option<Request>, record: &mut Record) -> Step {
        match last.map(|last| (last.act, last.outcome, last.end)) {
            Some((Act::Grant { lease, .. }, Outcome::Done { .. }, end)) => {
                self.keep(own, lease, end);
                // Transactions take the shared key away from the lease again.
                let keys =
                    [format!("{PREFIX}l/{lease}/0"), format!("{PREFIX}l/{lease}/1"), (*own.random.pick(&KEYS)).into()];
                return Step::Ask(Act::Txn(Txn::of(keys.map(|key| Op::Put { key, val: own.unique(), lease }).into())));
            }
            Some((Act::Renew(lease), Outcome::Done { .. }, end)) => {
                super::count_if(record, end > self.renewed + TTL, RENEWED);
                self.keep(own, lease, end);
            }
            Some((Act::Renew(_), Outcome::NoLease, _)) => record.count(TOO_LATE),
            _ => {}
        }
        if let Some(PlannedRenewal { lease, renewed, .. }) = self.due.first().copied().filter(|next| next.at <= own.now)
        {
            self.due.pop_first();
            self.renewed = renewed;
            return Step::Ask(if own.random.percent(85) { Act::Renew(lease) } else { Act::Revoke(lease) });
        }
        match own.random.below(3) {
            0 if self.due.len() < LEASES_MAX => own.grant(),
            1 => own.look_at_a_lease().unwrap_or(Step::Sleep(0)),
            _ => Step::Sleep(self.due.first().map_or(Time::MAX, |next| next.at - own.now).min(50 * MS)),
        }
    }

    /// Plans the next renewal: early, or so late that it races with the expiry, or never.
    fn keep(&mut self, own: &mut Own, lease: LeaseId, renewed: Time) {
        let wait = match own.random.below(10) {
            0..3 => own.random.below(TTL),
            3..9 => TTL + own.random.below(150 * MS),
            _ => return,
        };
        self.due.insert(PlannedRenewal { at: renewed + wait, lease, renewed });
    }
}
