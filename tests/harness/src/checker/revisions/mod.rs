//! Checks what clients saw of transactions, watches and leases.
//!
//! Revisions give the serial order, so the checker needs no search. The events that watches showed
//! are replayed on a plain map, which gives the state at each revision. Every answer must match
//! that map, every event must be caused by a request, and both must agree with real time. Nothing
//! here uses the store's code.

pub mod counts;
pub mod history;
mod leases;
mod map;
mod order;
mod transactions;
mod watches;

use super::Verdict;
use history::{Act, CompactedNotice, History, Outcome, Request, Revision, Time, User};
use order::SerialOrder;
use std::collections::BTreeMap;

/// How often each of [`counts`] occurred.
pub type CaseCounts = BTreeMap<&'static str, usize>;

pub const SERIAL: &str = "transactions are strictly serializable, and revisions never go back";
pub const WATCHES: &str = "watches are ordered, unique, complete, atomic and resumable, and their progress is true";
pub const COMPACTION: &str = "what was compacted is refused, and nothing else";
pub const LEASES: &str = "a lease lasts its TTL after a renewal was sent, takes its keys along at once, and ends";
pub const PERMISSIONS: &str = "nothing is done or shown for a user whose permission was removed";

/// Returns early with a violation unless the condition holds.
macro_rules! require {
    ($condition:expr, $($why:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($why)+));
        }
    };
}
use require;

/// Checks a history against each guarantee, and counts what it has exercised.
pub fn check_history(history: &History) -> (Vec<Verdict>, CaseCounts) {
    let order = SerialOrder::from_history(history);
    let mut causes = transactions::Causes::default();
    let verdicts = vec![
        (SERIAL, transactions::check(history, &order, &mut causes)),
        (WATCHES, watches::check(history, &order)),
        (COMPACTION, check_compaction(history, &order)),
        (LEASES, leases::check(history, &order, &causes.ended_leases)),
        (PERMISSIONS, check_permissions(history, &order, &causes.requests)),
    ];
    (verdicts, counts::count_cases(history, &order, &causes))
}

fn check_compaction(history: &History, order: &SerialOrder<'_>) -> Result<(), String> {
    let compactions = |counts: fn(&Request) -> Option<Time>| {
        order::RunningMaximum::new(history.requests.iter().filter_map(|request| match request.act {
            Act::Compact(revision) => Some((counts(request)?, revision)),
            _ => None,
        }))
    };
    let possible = compactions(|request| request.may_be_done().then_some(request.begin));
    let certain = compactions(|request| request.revision().map(|_| request.end));
    let may_be_gone = |below: Revision, at: Time| history.compacts_itself || below <= possible.before(at + 1);
    for request in &history.requests {
        let compacted = certain.before(request.begin);
        let seen = order.seen.before(request.begin);
        let is_local = matches!(request.act, Act::Local(_));
        let asked = request.txn().map(map::old_revisions).unwrap_or_default();
        let is_valid = match (&request.act, &request.outcome) {
            (Act::Compact(revision), Outcome::Done { revision: now, .. }) => compacted < *revision && revision <= now,
            (Act::Compact(revision), Outcome::Compacted { .. }) => *revision <= possible.before(request.end + 1),
            (Act::Compact(revision), Outcome::FutureRevision) => *revision > seen,
            (Act::Txn(txn), Outcome::Done { response: Some(response), .. }) => {
                map::revisions_read(txn, response).iter().all(|revision| *revision >= compacted)
            }
            (_, Outcome::Compacted { oldest }) => {
                asked.iter().any(|revision| revision < oldest) && may_be_gone(*oldest, request.end)
            }
            (_, Outcome::FutureRevision) => asked.iter().any(|revision| is_local || *revision > seen),
            _ => true,
        };
        require!(is_valid, "revision {seen} was seen and {compacted} was compacted before {request:?}");
    }
    for watch in &history.watches {
        let Some(CompactedNotice { at, oldest }) = watch.compacted else { continue };
        let next = watch.batches.last().map_or(watch.start, |batch| batch.next);
        let oldest = oldest.unwrap_or(next + 1);
        require!(
            next < oldest && may_be_gone(oldest, at),
            "{} needs {next}, which the node wrongly reports as compacted",
            watch
        );
    }
    Ok(())
}

fn check_permissions(
    history: &History,
    order: &SerialOrder<'_>,
    causes: &BTreeMap<Revision, &Request>,
) -> Result<(), String> {
    let is_banned = |user: Option<User>, begin: Time, end: Time| {
        user.is_some()
            && history.denial_periods.iter().any(|ban| Some(ban.user) == user && ban.from < begin && end < ban.until)
    };
    for request in &history.requests {
        // A local read may precede the removal, and a lease without keys needs no permission.
        let needs_permission = matches!(request.act, Act::Txn(_) | Act::Compact(_) | Act::Grant { .. });
        let is_done = needs_permission && request.revision().is_some();
        require!(!is_done || !is_banned(request.user, request.begin, request.end), "done: {request:?}");
    }
    for (revision, request) in causes {
        let is_banned = is_banned(request.user, request.begin, order.seen.reached_at(*revision));
        require!(!is_banned, "revision {revision} is the work of {request:?}");
    }
    for watch in &history.watches {
        for batch in &watch.batches {
            // An older watch may still show what was written before the removal.
            let written = batch.events.iter().filter_map(|event| Some(causes.get(&event.record.mod_revision)?.begin));
            let mut begins = written.chain([watch.begin]);
            require!(!begins.any(|begin| is_banned(watch.user, begin, batch.at)), "{watch} shows {batch:?}");
        }
    }
    Ok(())
}
