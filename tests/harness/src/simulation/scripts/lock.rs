//! The script that takes a lock, and adds one to a counter while it holds it.
//!
//! The lock is a key with a lease, and its fencing token is the revision that created the key. A
//! holder reads the counter and writes it in two requests. It may be paused between them for longer
//! than its lease lasts. Only the token keeps it from undoing the work of the next holders.

use super::{ScriptState, ScriptStep, TTL};
use crate::checker::history::val_of;
use crate::checker::revisions::history::{
    Act, Compare, Field, History, KeyRecord, Keys, LeaseId, Op, Outcome, Relation, Request, Response, Revision, Txn,
    TxnResponse,
};
use crate::simulation::event_log::EventLog;
use crate::simulation::plan::MS;
use paxos_model::mvcc::Mvcc;

pub(crate) const COUNTED: &str = "increments under the lock";
pub(crate) const FENCED: &str = "increments refused for their fencing token";
pub(crate) const PAUSED_TOGETHER: &str = "leaders paused with the holder of the lock";

const LOCK: &str = "r/lock";
const COUNTER: &str = "r/counter";
/// The low bits of the counter's value make the value unique. The remaining bits hold the count.
const UNIQUE_BITS: u32 = 40;

/// What a holder has last done.
#[derive(Clone, Copy, Default)]
pub(super) enum LockHolder {
    #[default]
    Idle,
    /// It has asked for a lease, or renewed it.
    Leasing,
    Locking(LeaseId),
    Reading(LeaseId, Revision),
    /// It has read this count.
    Paused(LeaseId, Revision, u64),
    Writing(LeaseId),
}

fn get(key: &str) -> Op {
    Op::Get { keys: Keys::One(key.into()), revision: 0, limit: 0 }
}

/// Does `success` if the lock has this token, which is 0 while it is free. Then shows the lock.
fn if_token(operand: Revision, success: Op) -> ScriptStep {
    let keys = Keys::One(LOCK.into());
    let field = Field::CreateRevision;
    let relation = Relation::Equal;
    let compares = vec![Compare { keys, field, relation, operand }];
    ScriptStep::Ask(Act::Txn(Txn { compares, success: vec![success, get(LOCK)], failure: vec![get(LOCK)] }))
}

/// The record that the last operation of a transaction has read.
fn shown(response: &TxnResponse) -> Option<&KeyRecord> {
    if let Some(Response::Get { records, .. }) = response.responses.last() { records.first() } else { None }
}

impl LockHolder {
    pub(super) fn next(
        &mut self,
        state: &mut ScriptState,
        last: Option<Request>,
        is_winding_down: bool,
        event_log: &mut EventLog,
    ) -> ScriptStep {
        let (act, outcome) = last.map(|last| (last.act, last.outcome)).unzip();
        let response = match &outcome {
            Some(Outcome::Done { response, .. }) => response.as_ref(),
            _ => None,
        };
        let lock = |state: &mut ScriptState, lease| {
            // A grant without an answer may be applied after the lease was found missing.
            state.leases.insert(lease);
            (LockHolder::Locking(lease), if_token(0, Op::Put { key: LOCK.into(), val: state.unique(), lease }))
        };
        let read = |lease, token| {
            (LockHolder::Reading(lease, token), ScriptStep::Ask(Act::Txn(Txn::unconditional(vec![get(COUNTER)]))))
        };
        let step;
        (*self, step) = match (*self, act, response) {
            (LockHolder::Leasing, Some(Act::Grant { lease, .. } | Act::Renew(lease)), _) => lock(state, lease),
            (LockHolder::Idle, Some(Act::Revoke(lease)), _) if state.leases.contains(&lease) => {
                (LockHolder::Idle, ScriptStep::Ask(Act::Revoke(lease)))
            }
            (LockHolder::Idle | LockHolder::Leasing, ..) => (LockHolder::Leasing, state.grant()),
            (LockHolder::Locking(_), ..) if outcome == Some(Outcome::NoLease) => (LockHolder::Leasing, state.grant()),
            (LockHolder::Locking(lease), _, response) => match response.and_then(shown) {
                Some(held) if held.lease == lease => read(lease, held.create_revision),
                _ if state.random.percent(20) => (LockHolder::Leasing, ScriptStep::Ask(Act::Renew(lease))),
                _ => lock(state, lease),
            },
            (LockHolder::Reading(lease, token), _, None) => read(lease, token),
            (LockHolder::Reading(lease, token), _, Some(response)) => {
                let count = shown(response).map_or(0, |counter| counter.val >> UNIQUE_BITS);
                let long = state.random.within(TTL - 100 * MS..TTL + 1500 * MS);
                let pause = match state.random.below(20) {
                    _ if is_winding_down => ScriptStep::Sleep(0),
                    0..2 => ScriptStep::Sleep(long),
                    2 => ScriptStep::SleepWithLeader(long),
                    _ => ScriptStep::Sleep(0),
                };
                (LockHolder::Paused(lease, token, count), pause)
            }
            (LockHolder::Paused(lease, token, count), ..) => {
                let val = (count + 1) << UNIQUE_BITS | state.unique();
                (LockHolder::Writing(lease), if_token(token, Op::Put { key: COUNTER.into(), val, lease: 0 }))
            }
            // A token serves one write only, since one without an answer may still be on its way.
            (LockHolder::Writing(lease), _, response) => {
                if let Some(response) = response {
                    event_log.count(if response.succeeded { COUNTED } else { FENCED });
                }
                (LockHolder::Idle, ScriptStep::Ask(Act::Revoke(lease)))
            }
        };
        step
    }
}

/// Checks that the counter in the `last` state has every increment that was done, once.
pub(super) fn check_counter(history: &History, last: &Mvcc) -> Result<(), String> {
    let mut answered = 0;
    let mut unknown = 0;
    for request in &history.requests {
        if let Act::Txn(txn) = &request.act
            && matches!(txn.success.first(), Some(Op::Put { key, .. }) if key == COUNTER)
        {
            match &request.outcome {
                Outcome::Done { response: Some(response), .. } if response.succeeded => answered += 1,
                Outcome::Unknown => unknown += 1,
                _ => {}
            }
        }
    }
    let counter = last.get(&COUNTER.into());
    let count = counter.value.as_text().and_then(val_of).ok_or("nobody wrote its value")? >> UNIQUE_BITS;
    let writes = counter.version.unsigned_abs();
    if count == writes && (answered..=answered + unknown).contains(&count) {
        return Ok(());
    }
    Err(format!("it is {count} after {writes} writes; {answered} increments were answered, and {unknown} are unknown"))
}
