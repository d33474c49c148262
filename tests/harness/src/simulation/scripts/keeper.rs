//! The script that keeps a few leases with keys alive, often at the last moment, and then revokes
//! them or lets them expire.

use super::transactions::KEYS;
use super::{PREFIX, ScriptState, ScriptStep, TTL};
use crate::checker::revisions::history::{Act, LeaseId, Op, Outcome, Request, Txn};
use crate::simulation::Time;
use crate::simulation::event_log::EventLog;
use crate::simulation::plan::MS;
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
pub(super) struct LeaseKeeper {
    /// The planned renewals, earliest first.
    due: BTreeSet<PlannedRenewal>,
    /// When the lease that is being renewed was last granted or renewed.
    renewed: Time,
}

impl LeaseKeeper {
    pub(super) fn next(
        &mut self,
        state: &mut ScriptState,
        last: Option<Request>,
        event_log: &mut EventLog,
    ) -> ScriptStep {
        match last.map(|last| (last.act, last.outcome, last.end)) {
            Some((Act::Grant { lease, .. }, Outcome::Done { .. }, end)) => {
                self.keep(state, lease, end);
                // Transactions take the shared key away from the lease again.
                let keys = [
                    format!("{PREFIX}l/{lease}/0"),
                    format!("{PREFIX}l/{lease}/1"),
                    (*state.random.pick(&KEYS)).into(),
                ];
                return ScriptStep::Ask(Act::Txn(Txn::unconditional(
                    keys.map(|key| Op::Put { key, val: state.unique(), lease }).into(),
                )));
            }
            Some((Act::Renew(lease), Outcome::Done { .. }, end)) => {
                super::count_if(event_log, end > self.renewed + TTL, RENEWED);
                self.keep(state, lease, end);
            }
            Some((Act::Renew(_), Outcome::NoLease, _)) => event_log.count(TOO_LATE),
            _ => {}
        }
        if let Some(PlannedRenewal { lease, renewed, .. }) =
            self.due.first().copied().filter(|next| next.at <= state.now)
        {
            self.due.pop_first();
            self.renewed = renewed;
            return ScriptStep::Ask(if state.random.percent(85) { Act::Renew(lease) } else { Act::Revoke(lease) });
        }
        match state.random.below(3) {
            0 if self.due.len() < LEASES_MAX => state.grant(),
            1 => state.query_a_lease().unwrap_or(ScriptStep::Sleep(0)),
            _ => ScriptStep::Sleep(self.due.first().map_or(Time::MAX, |next| next.at - state.now).min(50 * MS)),
        }
    }

    /// Plans the next renewal: early, or so late that it races with the expiry, or never.
    fn keep(&mut self, state: &mut ScriptState, lease: LeaseId, renewed: Time) {
        let wait = match state.random.below(10) {
            0..3 => state.random.below(TTL),
            3..9 => TTL + state.random.below(150 * MS),
            _ => return,
        };
        self.due.insert(PlannedRenewal { at: renewed + wait, lease, renewed });
    }
}
