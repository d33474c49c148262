//! Checks transactions: every answer must match the state at its revision, and every revision must
//! have exactly one cause.

use super::history::{History, KeyRecord, LeaseId, Op, Outcome, Request, Response, Revision, Txn, TxnResponse, Val};
use super::map::{Evaluation, KeyMap, all_ops, deletion, done_ops, has_written, revisions_read};
use super::order::SerialOrder;
use super::require;
use std::collections::{BTreeMap, BTreeSet};

/// What has caused the revisions.
#[derive(Default)]
pub(super) struct Causes<'h> {
    pub(super) requests: BTreeMap<Revision, &'h Request>,
    /// The revisions that only the end of a lease explains.
    pub(super) ended_leases: Vec<(LeaseId, Revision)>,
    /// How many answers could not be compared with a state, since it falls into a gap.
    pub(super) unchecked: usize,
}

pub(super) fn check<'h>(history: &'h History, order: &SerialOrder<'_>, causes: &mut Causes<'h>) -> Result<(), String> {
    for request in &history.requests {
        let Outcome::Done { revision, response } = &request.outcome else { continue };
        let seen = order.seen.before(request.begin);
        require!(request.has_local_revision() || *revision >= seen, "revision {seen} was seen before {request:?}");
        let Some(txn) = request.txn() else { continue };
        let response = response.as_ref().ok_or_else(|| format!("no response: {request:?}"))?;
        if has_written(txn, response)
            && let Some(other) = causes.requests.insert(*revision, request)
        {
            return Err(format!("two writes have one revision: {other:?} and {request:?}"));
        }
        let is_checked = check_answer(order, txn, *revision, response).map_err(|why| format!("{why}: {request:?}"))?;
        causes.unchecked += usize::from(!is_checked);
    }
    explain_unanswered_revisions(history, order, causes)?;
    for (revision, request) in &causes.requests {
        let seen = order.seen.reached_at(*revision);
        require!(request.begin <= seen, "revision {revision} was seen at {seen}, before its cause {request:?}");
    }
    Ok(())
}

/// Compares an answer with the reference model. Returns false if the comparison was incomplete,
/// because a state that it needs falls into a gap.
fn check_answer(
    order: &SerialOrder<'_>,
    txn: &Txn,
    revision: Revision,
    response: &TxnResponse,
) -> Result<bool, String> {
    let has_written = has_written(txn, response);
    let before = revision - Revision::from(has_written);
    require!(revisions_read(txn, response).iter().all(|read| *read <= before), "a future revision was read");
    let Some(state) = order.state(before) else { return Ok(false) };
    let old = |revision| order.state(revision);
    let mut evaluation = Evaluation::new(&state, before, &old);
    let expected = evaluation.txn(txn);
    require!(evaluation.is_partial || expected == *response, "at revision {before} the answer is {expected:?}");
    let writes = &evaluation.writes;
    let events = order.events.get(&revision);
    let is_shown = !has_written || !order.is_covered(revision) || order.has_events(revision, writes);
    require!(is_shown, "watches show {events:?} and not {writes:?}");
    Ok(!evaluation.is_partial)
}

/// Whether `request` makes the events of `revision` out of the state before it.
fn explains(order: &SerialOrder<'_>, request: &Request, state: &KeyMap, revision: Revision) -> bool {
    let mut evaluation = Evaluation::new(state, revision - 1, &|_| None);
    request.txn().map(|txn| evaluation.txn(txn)).is_some() && order.has_events(revision, &evaluation.writes)
}

/// Finds the causes of the revisions that no answer names: requests of unknown outcome, and leases.
fn explain_unanswered_revisions<'h>(
    history: &'h History,
    order: &SerialOrder<'_>,
    causes: &mut Causes<'h>,
) -> Result<(), String> {
    let mut writers: BTreeMap<Val, usize> = BTreeMap::new();
    let mut deletes = Vec::new();
    for (index, request) in history.requests.iter().enumerate() {
        for op in request.txn().map(all_ops).unwrap_or_default() {
            match op {
                Op::Put { val, .. } => drop(writers.insert(*val, index)),
                Op::Delete(keys) if request.outcome == Outcome::Unknown => deletes.push((keys, request)),
                _ => {}
            }
        }
    }
    let mut used = BTreeSet::new();
    for (&revision, events) in &order.events {
        if causes.requests.contains_key(&revision) {
            continue;
        }
        let state = order.state(revision - 1);
        if let Some(put) = events.iter().find(|record| record.version > 0) {
            let index = *writers.get(&put.val).ok_or_else(|| format!("nobody wrote {put:?}"))?;
            let request = &history.requests[index];
            require!(request.outcome == Outcome::Unknown, "{put:?} contradicts the answer to {request:?}");
            require!(used.insert(index), "done for the second time at revision {revision}: {request:?}");
            require!(state.is_none_or(|it| explains(order, request, &it, revision)), "{events:?} is not {request:?}");
            causes.requests.insert(revision, request);
        } else if let Some(state) = state {
            // Deletions carry no value that names their request, so one may explain several.
            let is_deleted = deletes.iter().any(|(keys, request)| {
                let is_possible = keys.contains(&events[0].key) && request.begin <= order.seen.reached_at(revision);
                is_possible && explains(order, request, &state, revision)
            });
            if !is_deleted {
                let lease = state.get(&events[0].key).map_or(0, |record| record.lease);
                let leased = state.values().filter(|record| record.lease == lease);
                let deletions: Vec<KeyRecord> = leased.map(|record| deletion(&record.key, revision)).collect();
                let is_lease = lease != 0 && order.has_events(revision, &deletions);
                require!(is_lease, "{events:?} is neither a request nor all keys of a lease, in {state:?}");
                causes.ended_leases.push((lease, revision));
            }
        }
    }
    check_values(history, &writers)
}

/// Checks that each value that was read comes from a write that may have been applied. This check
/// also covers gaps.
fn check_values(history: &History, writers: &BTreeMap<Val, usize>) -> Result<(), String> {
    for request in &history.requests {
        let (Some(txn), Outcome::Done { response: Some(response), .. }) = (request.txn(), &request.outcome) else {
            continue;
        };
        for (_, response) in done_ops(txn, response) {
            let Response::Get { records, .. } = response else { continue };
            for record in records {
                let writer = writers.get(&record.val).map(|index| &history.requests[*index]);
                let is_written = writer.is_some_and(|it| {
                    it.may_be_done() && it.revision().is_none_or(|revision| revision == record.mod_revision)
                });
                require!(is_written, "{record:?} was read, but its write is {writer:?}");
            }
        }
    }
    Ok(())
}
