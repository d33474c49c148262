//! Checks watches: each batch must contain exactly the events from the previous batch's `next` up
//! to its own `next`.
//!
//! This rule implies that events are ordered, unique and complete, that no revision is split, and
//! that progress notifications are true. For a resumed watch, the rule applies from the revision
//! that it asked for.

use super::history::{Act, Batch, History, Revision, Watch};
use super::order::{SerialOrder, start_of};
use super::require;

pub(super) fn check(history: &History, order: &SerialOrder<'_>) -> Result<(), String> {
    let compactions = history.requests.iter().filter(|request| request.may_be_done());
    let compactions: Vec<_> = compactions.filter(|it| matches!(it.act, Act::Compact(_))).collect();
    for watch in &history.watches {
        let mut next = start_of(watch);
        let seen = order.seen.before(watch.begin);
        let is_present = watch.start > 0 || !watch.is_linearizable || watch.batches.is_empty() || next > seen;
        require!(is_present, "{watch} begins at {next}, although revision {seen} was seen before");
        for batch in &watch.batches {
            // An event at the very revision to which a client has compacted has no previous record.
            let may_lack_previous = |revision| {
                compactions.iter().any(|request| request.act == Act::Compact(revision) && request.begin <= batch.at)
            };
            check_batch(order, watch, next, batch, may_lack_previous)
                .map_err(|why| format!("{watch} is at {next}, and shows {batch:?}: {why}"))?;
            next = batch.next;
        }
    }
    Ok(())
}

fn check_batch(
    order: &SerialOrder<'_>,
    watch: &Watch,
    next: Revision,
    batch: &Batch,
    may_lack_previous: impl Fn(Revision) -> bool,
) -> Result<(), String> {
    require!(next <= batch.next, "it goes back");
    let shown = || batch.events.iter().map(|event| &event.record);
    require!(shown().is_sorted_by_key(|record| record.mod_revision), "the events are out of order");
    let is_within = shown().all(|it| (next..batch.next).contains(&it.mod_revision) && watch.keys.contains(&it.key));
    require!(is_within, "an event is outside of its revisions or its keys");
    let events = order.events.range(next..batch.next).flat_map(|(_, records)| records.iter().copied());
    let expected: Vec<_> = events.filter(|record| watch.keys.contains(&record.key)).collect();
    let known = shown().filter(|record| order.is_covered(record.mod_revision));
    require!(known.eq(expected.iter().copied()), "other watches show {expected:?}");
    for event in batch.events.iter().filter(|_| watch.previous) {
        let revision = event.record.mod_revision;
        let Some(state) = order.state(revision - 1) else { continue };
        let previous = state.get(&event.record.key);
        let is_right = event.previous.as_ref() == previous || event.previous.is_none() && may_lack_previous(revision);
        require!(is_right, "the record before revision {revision} is {previous:?}");
    }
    Ok(())
}
