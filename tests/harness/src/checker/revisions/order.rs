//! Reconstructs the serial order from the events of watches: the state at each revision, and the
//! time at which clients first saw that revision.
//!
//! Nothing is checked here. If two watches differ, the first one counts, and the other one fails
//! its own check.

use super::history::{History, KeyRecord, Keys, NEVER, Op, Outcome, Response, Revision, Time, Watch};
use super::map::KeyMap;
use std::collections::BTreeMap;

/// The running maximum of a set of revisions, as a function of time.
pub(super) struct RunningMaximum(Vec<(Time, Revision)>);

impl RunningMaximum {
    pub(super) fn new(points: impl Iterator<Item = (Time, Revision)>) -> RunningMaximum {
        let mut points: Vec<_> = points.collect();
        points.sort_unstable();
        points.dedup_by(|later, earlier| later.1 <= earlier.1);
        RunningMaximum(points)
    }

    /// Returns the highest revision before `time`, or 0.
    pub(super) fn before(&self, time: Time) -> Revision {
        self.0[..self.0.partition_point(|(at, _)| *at < time)].last().map_or(0, |(_, revision)| *revision)
    }

    /// Returns the time at which the maximum reached `revision`, or [`NEVER`].
    pub(super) fn reached_at(&self, revision: Revision) -> Time {
        self.0.get(self.0.partition_point(|(_, highest)| *highest < revision)).map_or(NEVER, |(at, _)| *at)
    }
}

/// A range of revisions without a gap. `records` has, for each key, its record at the first
/// revision and all its later events.
struct KnownRange<'h> {
    last: Revision,
    records: BTreeMap<&'h str, Vec<&'h KeyRecord>>,
}

pub(super) struct SerialOrder<'h> {
    /// The events of each revision that has some.
    pub(super) events: BTreeMap<Revision, Vec<&'h KeyRecord>>,
    /// The revisions whose events are known, as disjoint ranges. Maps the start of a range to its
    /// exclusive end.
    covered: BTreeMap<Revision, Revision>,
    /// The ranges of revisions whose states are known, by first revision.
    known_ranges: BTreeMap<Revision, KnownRange<'h>>,
    /// The revisions that clients have seen. All of them are committed.
    pub(super) seen: RunningMaximum,
}

/// The first revision that a watch shows.
pub(super) fn start_of(watch: &Watch) -> Revision {
    if watch.start > 0 { watch.start } else { watch.batches.first().map_or(0, |batch| batch.next) }
}

impl<'h> SerialOrder<'h> {
    pub(super) fn from_history(history: &'h History) -> SerialOrder<'h> {
        let answers = history.requests.iter().filter_map(|request| Some((request.end, request.revision()?)));
        // A watch that starts at a future revision reports that revision as `next` until the store
        // reaches it. Such batches prove no commit.
        let progress = history.watches.iter().flat_map(|watch| {
            watch.batches.iter().filter(|batch| batch.next > watch.start).map(|batch| (batch.at, batch.next - 1))
        });
        let (events, covered, known_ranges) = Default::default();
        let mut order =
            SerialOrder { events, covered, known_ranges, seen: RunningMaximum::new(answers.chain(progress)) };
        let all = Keys::Prefix(history.prefix.clone());
        order.merge_events(history.watches.iter().filter(|watch| watch.keys == all));
        let mut states: BTreeMap<Revision, &[KeyRecord]> = BTreeMap::from([(1, &[][..])]);
        for request in &history.requests {
            if let (Some(txn), Outcome::Done { revision: now, response: Some(response) }) =
                (request.txn(), &request.outcome)
                && let ([Op::Get { keys, revision, limit: 0 }], [Response::Get { records, .. }]) =
                    (&txn.success[..], &response.responses[..])
                && response.succeeded
                && *keys == all
            {
                states.entry(if *revision > 0 { *revision } else { *now }).or_insert(records);
            }
        }
        for (revision, records) in states {
            if order.known_range(revision).is_none() {
                order.add_known_range(revision, records);
            }
        }
        order
    }

    fn merge_events(&mut self, watches: impl Iterator<Item = &'h Watch>) {
        let mut ranges = Vec::new();
        for watch in watches {
            ranges.extend(watch.batches.last().map(|batch| (start_of(watch), batch.next)));
            for batch in &watch.batches {
                for events in batch.events.chunk_by(|a, b| a.record.mod_revision == b.record.mod_revision) {
                    let records = || events.iter().map(|event| &event.record).collect();
                    self.events.entry(events[0].record.mod_revision).or_insert_with(records);
                }
            }
        }
        ranges.sort_unstable();
        for (first, next) in ranges {
            match self.covered.values_mut().next_back() {
                Some(end) if first <= *end => *end = next.max(*end),
                _ => drop(self.covered.insert(first, next)),
            }
        }
    }

    /// The first revision from `revision` on whose events are not known.
    fn gap_from(&self, revision: Revision) -> Revision {
        self.covered.range(..=revision).next_back().map_or(revision, |(_, next)| revision.max(*next))
    }

    pub(super) fn is_covered(&self, revision: Revision) -> bool {
        self.gap_from(revision) > revision
    }

    fn add_known_range(&mut self, first: Revision, state: &'h [KeyRecord]) {
        let gap = self.gap_from(first + 1);
        let mut records: BTreeMap<&str, Vec<&KeyRecord>> = BTreeMap::new();
        for record in state.iter().chain(self.events.range(first + 1..gap).flat_map(|(_, it)| it.iter().copied())) {
            records.entry(&record.key).or_default().push(record);
        }
        self.known_ranges.insert(first, KnownRange { last: gap - 1, records });
    }

    fn known_range(&self, revision: Revision) -> Option<&KnownRange<'h>> {
        self.known_ranges
            .range(..=revision)
            .next_back()
            .map(|(_, it)| it)
            .filter(|known_range| revision <= known_range.last)
    }

    /// The keys at `revision`, unless that falls into a gap.
    pub(super) fn state(&self, revision: Revision) -> Option<KeyMap> {
        let present =
            self.known_range(revision)?.records.values().filter_map(|records| {
                records[..records.partition_point(|record| record.mod_revision <= revision)].last()
            });
        Some(present.filter(|record| record.version > 0).map(|it| (it.key.clone(), (*it).clone())).collect())
    }

    /// Whether the events of `revision` are exactly `records`.
    pub(super) fn has_events(&self, revision: Revision, records: &[KeyRecord]) -> bool {
        self.events.get(&revision).into_iter().flatten().copied().eq(records)
    }
}
