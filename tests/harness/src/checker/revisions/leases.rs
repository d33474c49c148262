//! Checks leases: each must last for its TTL, must end eventually, and must never come back.
//!
//! Clients cannot observe the moment at which a lease ends, only a later time by which it has
//! ended. The check for an early end uses that later time, so a delayed answer never causes a false
//! alarm.

use super::history::{Act, History, LeaseId, NEVER, Op, Outcome, Request, Revision, Time};
use super::map::{all_ops, done_ops};
use super::order::SerialOrder;
use super::require;
use std::collections::BTreeMap;

/// What clients know of one lease.
#[derive(Default)]
struct Lease<'h> {
    /// The grant, with its TTL.
    grant: Option<(&'h Request, Time)>,
    /// The requests that name the lease, and the transactions that used it or failed because it was
    /// missing.
    requests: Vec<&'h Request>,
    /// The revision that deleted its keys.
    deleted: Option<Revision>,
}

fn lease_of(op: &Op) -> Option<LeaseId> {
    if let Op::Put { lease, .. } = op { Some(*lease).filter(|lease| *lease != 0) } else { None }
}

/// Returns the leases whose existence or absence the outcome of `request` reveals.
fn leases_of(request: &Request) -> Vec<LeaseId> {
    match (&request.act, &request.outcome) {
        (Act::Grant { lease, .. } | Act::Renew(lease) | Act::Revoke(lease) | Act::Lease(lease), _) => vec![*lease],
        (Act::Txn(txn), Outcome::Done { response: Some(response), .. }) => {
            done_ops(txn, response).into_iter().filter_map(|(op, _)| lease_of(op)).collect()
        }
        (Act::Txn(txn), Outcome::NoLease) => {
            let mut leases: Vec<LeaseId> = all_ops(txn).into_iter().filter_map(lease_of).collect();
            leases.dedup();
            if leases.len() == 1 { leases } else { Vec::new() }
        }
        _ => Vec::new(),
    }
}

pub(super) fn check(history: &History, order: &SerialOrder<'_>, ended: &[(LeaseId, Revision)]) -> Result<(), String> {
    let mut leases: BTreeMap<LeaseId, Lease<'_>> = BTreeMap::new();
    for request in &history.requests {
        leases_of(request).into_iter().for_each(|id| leases.entry(id).or_default().requests.push(request));
        if let Act::Grant { lease, ttl } = request.act {
            leases.entry(lease).or_default().grant = Some((request, ttl));
        }
    }
    for (id, revision) in ended {
        let earlier = leases.entry(*id).or_default().deleted.replace(*revision);
        require!(earlier.is_none(), "lease {id} loses its keys at revisions {earlier:?} and {revision}");
    }
    for record in order.events.values().flatten() {
        let deleted = leases.get(&record.lease).and_then(|lease| lease.deleted);
        require!(deleted.is_none_or(|it| record.mod_revision < it), "{record:?} has a lease that ended at {deleted:?}");
    }
    let answers = history.requests.iter().filter(|request| !request.has_local_revision());
    let mut answers: Vec<(Time, Revision)> = answers.filter_map(|it| Some((it.begin, it.revision()?))).collect();
    answers.sort_unstable();
    leases.iter().try_for_each(|(id, lease)| {
        check_lease(history, order, &answers, *id, lease).map_err(|why| format!("lease {id} {why}"))
    })
}

/// Checks one lease. `answers` has the revisions of all linearizable answers, sorted by the start
/// times of their requests.
fn check_lease(
    history: &History,
    order: &SerialOrder<'_>,
    answers: &[(Time, Revision)],
    id: LeaseId,
    lease: &Lease<'_>,
) -> Result<(), String> {
    let done = || lease.requests.iter().filter(|request| request.revision().is_some());
    let deleted_by = lease.deleted.map(|revision| order.seen.reached_at(revision));
    let Some(exists_by) = done().map(|request| request.end).chain(deleted_by).min() else { return Ok(()) };
    let grant = lease.grant.filter(|(grant, _)| grant.may_be_done() && grant.begin <= exists_by);
    let (grant, ttl) = grant.ok_or("exists without a grant")?;
    let is_revoke = |request: &Request| matches!(request.act, Act::Revoke(_));
    let ends = lease.requests.iter().filter(|request| match request.outcome {
        Outcome::NoLease => request.begin > exists_by,
        Outcome::Done { .. } => is_revoke(request),
        _ => false,
    });
    let ended_by = ends.map(|request| request.end).chain(deleted_by).min().unwrap_or(NEVER);
    let late = done().find(|request| request.begin > ended_by);
    require!(late.is_none(), "had ended by {ended_by}, before {late:?}");

    if !lease.requests.iter().any(|it| is_revoke(it) && it.may_be_done() && it.begin <= ended_by) {
        for renewal in done().filter(|request| matches!(request.act, Act::Renew(_))).chain([&grant]) {
            let has_lasted = renewal.begin + ttl <= ended_by;
            require!(has_lasted, "has a TTL of {ttl}, but had ended by {ended_by}, after {renewal:?}");
        }
    }

    let after = answers.get(answers.partition_point(|(begin, _)| *begin <= ended_by)).map(|(_, revision)| *revision);
    for revision in done().filter(|it| is_revoke(it)).filter_map(|request| request.revision()).chain(after) {
        let left = order.state(revision).unwrap_or_default().into_values().find(|record| record.lease == id);
        require!(left.is_none(), "has ended, but revision {revision} still has {left:?}");
    }

    if let Some(fault_free) = history.fault_free {
        let renewals = lease.requests.iter().filter(|it| matches!(it.act, Act::Grant { .. } | Act::Renew(_)));
        let renewed = renewals.map(|it| if it.revision().is_some() { it.end } else { it.begin });
        let due = renewed.fold(fault_free.since, Time::max) + ttl + fault_free.grace;
        let late = done().find(|request| request.begin > due);
        require!(late.is_none(), "should have ended by {due}, before {late:?}");
        require!(ended_by != NEVER, "was never seen to end");
    }
    Ok(())
}
