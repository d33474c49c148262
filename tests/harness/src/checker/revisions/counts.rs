//! Counts the cases that a history has exercised. A guarantee holds vacuously if its case never
//! occurred.

use super::CaseCounts;
use super::history::{Act, History, Outcome, Request, Response};
use super::map::{has_written, revisions_read};
use super::order::SerialOrder;
use super::transactions::Causes;
use std::collections::BTreeSet;

pub const WRITES: &str = "writing transactions";
pub const READS: &str = "reading transactions";
pub const LOCAL_READS: &str = "local reads";
pub const FAILED_COMPARES: &str = "failed compares";
pub const NESTED: &str = "nested transactions";
pub const OLD_READS: &str = "reads of old revisions";
pub const UNKNOWN: &str = "requests of unknown outcome";
pub const UNKNOWN_BUT_DONE: &str = "writes done without an answer";
pub const COMPACTIONS: &str = "compactions";
pub const COMPACTED: &str = "reads and watches refused as compacted";
pub const REVISIONS: &str = "revisions with events";
pub const EVENTS: &str = "events shown";
pub const PROGRESS: &str = "progress notifications";
pub const RESUMED: &str = "watches resumed at another node";
pub const GRANTS: &str = "grants";
pub const RENEWALS: &str = "renewals";
pub const REVOCATIONS: &str = "revocations";
pub const EXPIRIES: &str = "expiries with keys";
pub const BANS: &str = "removals of a permission";
pub const DENIED: &str = "requests denied";
pub const UNCHECKED: &str = "answers in gaps of the order";

fn names(request: &Request) -> Vec<&'static str> {
    let name = match (&request.act, &request.outcome) {
        (Act::Txn(txn), Outcome::Done { response: Some(response), .. }) => {
            let is_nested = response.responses.iter().any(|response| matches!(response, Response::Txn(_)));
            let cases = [
                (true, if has_written(txn, response) { WRITES } else { READS }),
                (!response.succeeded, FAILED_COMPARES),
                (is_nested, NESTED),
                (!revisions_read(txn, response).is_empty(), OLD_READS),
            ];
            return cases.into_iter().filter_map(|(applies, name)| applies.then_some(name)).collect();
        }
        (Act::Local(_), Outcome::Done { .. }) => LOCAL_READS,
        (Act::Compact(_), Outcome::Done { .. }) => COMPACTIONS,
        (Act::Grant { .. }, Outcome::Done { .. }) => GRANTS,
        (Act::Renew(_), Outcome::Done { .. }) => RENEWALS,
        (Act::Revoke(_), Outcome::Done { .. }) => REVOCATIONS,
        (Act::Txn(_) | Act::Local(_), Outcome::Compacted { .. }) => COMPACTED,
        (_, Outcome::Denied) => DENIED,
        (_, Outcome::Unknown) => UNKNOWN,
        _ => return Vec::new(),
    };
    vec![name]
}

/// Counts the cases in `history`. Cases that never occurred have no entry.
pub(super) fn count_cases(history: &History, order: &SerialOrder<'_>, causes: &Causes<'_>) -> CaseCounts {
    let watches = || history.watches.iter();
    let batches = || watches().flat_map(|watch| &watch.batches);
    let stops: BTreeSet<_> = watches().filter_map(|watch| Some((watch.batches.last()?.next, watch.node))).collect();
    let resumed = watches().filter(|watch| {
        let mut before = stops.range((watch.start, 0)..(watch.start + 1, 0));
        !watch.batches.is_empty() && before.any(|(_, node)| *node != watch.node)
    });
    let revokes = history.requests.iter().filter(|request| request.may_be_done());
    let revoked: BTreeSet<_> =
        revokes.filter_map(|it| if let Act::Revoke(lease) = it.act { Some(lease) } else { None }).collect();
    let mut counts = CaseCounts::from([
        (UNKNOWN_BUT_DONE, causes.requests.values().filter(|request| request.revision().is_none()).count()),
        (COMPACTED, watches().filter(|watch| watch.compacted.is_some()).count()),
        (REVISIONS, order.events.len()),
        (EVENTS, batches().map(|batch| batch.events.len()).sum()),
        (PROGRESS, batches().filter(|batch| batch.events.is_empty()).count()),
        (RESUMED, resumed.count()),
        (EXPIRIES, causes.ended_leases.iter().filter(|(lease, _)| !revoked.contains(lease)).count()),
        (BANS, history.denial_periods.len()),
        (UNCHECKED, causes.unchecked),
    ]);
    history.requests.iter().flat_map(names).for_each(|name| *counts.entry(name).or_default() += 1);
    counts.retain(|_, count| *count > 0);
    counts
}
