//! All keys with their history.
//!
//! Each write adds a record to the history. Below the history is the *base*: the store of feature
//! level 1 as it was at the raise, whose keys have revision 1. A key with a record hides its entry
//! in the base. So the raise rewrites nothing.
//!
//! An index has the latest record of each key, and each record links to the one that it replaced.
//! So a write searches one tree, and a read of an old revision follows the links.
//!
//! A compaction only moves a number. The records that it has made invisible are removed afterwards,
//! in bounded steps: see [`Keyspace::sweep`].

use super::footprint::long_key_bytes;
use super::history::{History, Shared, Version};
use super::record::{KeyRange, LeaseId, Position, Record, Revision};
use super::{Bytes, limits};
use crate::coverage::StorePoint;
use imbl::{OrdMap, OrdSet};
use paxos_consensus::kv::{FLOOR_MAX, Kv, Versioned};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::num::NonZero;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

/// Up to so many records of a key are found by their links, and more by a scan of the history.
const FEW_RECORDS: usize = 256;

/// About what a record takes in memory beside [`Record::size`], in bytes.
const OVERHEAD_BYTES: u64 = 128;

/// The numbers that describe the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Marks {
    pub(super) revision: Revision,
    /// Reads and watches below this revision are refused.
    pub(super) compacted: Revision,
    /// The highest revision that a client has compacted to.
    pub(super) compacted_by_client: Revision,
    /// The sweep has passed all records below this position.
    pub(super) swept: Position,
    /// The size of all records that are not the present value of a key.
    pub(super) history_bytes: u64,
    pub(super) history_bytes_max: u64,
}

impl Default for Marks {
    fn default() -> Marks {
        Marks {
            revision: 1,
            compacted: -1,
            compacted_by_client: -1,
            swept: Position::default(),
            history_bytes: 0,
            history_bytes_max: limits::HISTORY_BYTES,
        }
    }
}

/// A write whose history does not count towards the limit, until it is compacted. Otherwise the
/// next write would end every watcher that has not read it yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Spared {
    revision: Revision,
    bytes: u64,
}

/// The latest record of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Latest {
    version: Shared,
    /// The record's revision, unless it is a deletion. A count then need not read the record.
    exists_since: Option<NonZero<Revision>>,
}

/// Only the first five fields are stored. The others are indexes of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Keyspace {
    pub(super) marks: Marks,
    pub(super) spared: Option<Spared>,
    pub(super) base: Kv,
    pub(super) history: History,
    /// The `ver` of deleted keys. It is kept until they are collected, whatever is compacted.
    pub(super) deleted: OrdMap<Bytes, u64>,
    latest: OrdMap<Bytes, Latest>,
    deleted_by_ver: OrdSet<(u64, Bytes)>,
    leased: OrdMap<LeaseId, OrdSet<Bytes>>,
    /// Of the records in `latest` that exist: their number, weight and [`long_key_bytes`].
    pub(super) present: [u64; 3],
}

pub(super) fn weight(record: &Record) -> u64 {
    record.size() as u64 + OVERHEAD_BYTES
}

/// Seeks bytes among keys that are text.
#[derive(PartialEq, Eq)]
struct BytesKey<'a>(&'a [u8]);

impl equivalent::Equivalent<Arc<str>> for BytesKey<'_> {
    fn equivalent(&self, key: &Arc<str>) -> bool {
        self.0 == key.as_bytes()
    }
}

impl equivalent::Comparable<Arc<str>> for BytesKey<'_> {
    fn compare(&self, key: &Arc<str>) -> Ordering {
        self.0.cmp(key.as_bytes())
    }
}

/// An entry of the base as a record.
fn record_of_base((key, entry): (&Arc<str>, &Versioned)) -> Record {
    let key = key.clone().into();
    let ver = entry.ver;
    if entry.val.is_empty() {
        return Record { key, ver, ..Record::default() };
    }
    Record { key, value: entry.val.clone().into(), create_revision: 1, mod_revision: 1, version: 1, lease: 0, ver }
}

/// Merges two sequences that are ordered by key. A record of `upper` hides that of `lower`.
pub(super) fn overlay(
    lower: impl Iterator<Item = Record>,
    upper: impl Iterator<Item = Record>,
) -> impl Iterator<Item = Record> {
    let mut lower = lower.peekable();
    let mut upper = upper.peekable();
    std::iter::from_fn(move || match lower.peek().zip(upper.peek()).map(|(lower, upper)| lower.key.cmp(&upper.key)) {
        Some(Ordering::Less) => lower.next(),
        Some(Ordering::Equal) => lower.next().and(upper.next()),
        Some(Ordering::Greater) | None => upper.next().or_else(|| lower.next()),
    })
}

impl Keyspace {
    fn in_base(&self, key: &[u8]) -> Option<Record> {
        self.base.entries().get_key_value(&BytesKey(key)).map(record_of_base)
    }

    /// The present record of `key`. That of an absent key has nothing but the key and its `ver`.
    pub(super) fn get(&self, key: &Bytes) -> Record {
        match self.latest.get(key) {
            Some(Latest { version, .. }) if version.record.exists() => version.record.clone(),
            _ => match self.deleted.get(key) {
                Some(ver) => Record { key: key.clone(), ver: *ver, ..Record::default() },
                None => {
                    // A deletion whose `ver` was collected still hides the base.
                    let in_base = self.in_base(key).filter(|_| !self.latest.contains_key(key));
                    in_base.unwrap_or_else(|| Record { key: key.clone(), ver: self.base.floor(), ..Record::default() })
                }
            },
        }
    }

    /// The records that the key of the record at `position` had before it, the newest first.
    fn before(&self, position: Position) -> impl Iterator<Item = &Shared> {
        let versions = std::iter::successors(self.history.get(position), |version| {
            self.history.get(version.previous).filter(|older| version.replaced(older))
        });
        versions.skip(1)
    }

    /// The records of `key` from `first` on, the oldest first. `None` if they are many.
    pub(super) fn records_of_key_since(&self, key: &Bytes, first: Position) -> Option<Vec<&Shared>> {
        let latest = self.latest.get(key).map(|latest| &latest.version).into_iter();
        let all = latest.flat_map(|latest| std::iter::once(latest).chain(self.before(latest.position())));
        let mut found = Vec::from_iter(all.take_while(|it| it.position() >= first).take(FEW_RECORDS + 1));
        found.reverse();
        (found.len() <= FEW_RECORDS).then_some(found)
    }

    /// What `key`, which has a record at `position`, was after the earlier record at `until`. Calls
    /// `visit` for each record that it looks at.
    pub(super) fn earlier(&self, key: &Bytes, position: Position, until: Position, visit: impl Fn()) -> Record {
        let found = self.before(position).inspect(|_| visit()).find(|older| older.position() <= until);
        let found = found.map(|older| older.record.clone()).or_else(|| self.in_base(key));
        found.unwrap_or_else(|| Record { key: key.clone(), ..Record::default() })
    }

    fn at(&self, latest: &Latest, until: Position, visit: impl Fn()) -> Record {
        let record = &latest.version.record;
        let position = latest.version.position();
        if position <= until {
            return record.clone();
        }
        self.earlier(&record.key, position, until, visit)
    }

    /// How many keys the store knows of. Some may count twice.
    pub(super) fn keys(&self) -> usize {
        self.latest.len() + self.base.entries().len()
    }

    /// A record for each key of `range` that the store knows of, as it was at `revision`.
    pub(super) fn scan<'a>(&'a self, range: &'a KeyRange, revision: Revision) -> impl Iterator<Item = Record> + 'a {
        self.scan_until(range, Position::last_of(revision), || ())
    }

    /// [`Keyspace::scan`] after the record at `until`. Keys that did not exist then are among the
    /// records, and `visit` is called for each further record that it looks at.
    pub(super) fn scan_until<'a>(
        &'a self,
        range: &'a KeyRange,
        until: Position,
        visit: impl Fn() + Copy + 'a,
    ) -> impl Iterator<Item = Record> + 'a {
        let at = move |latest| self.at(latest, until, visit);
        let one = range.is_one().then(|| self.latest.get(&range.key).map(at).or_else(|| self.in_base(&range.key)));
        let many = one.is_none().then(|| {
            let written = self.latest.range::<_, Bytes>((Included(&range.key), Unbounded));
            let written = written.take_while(|(key, _)| range.contains(key)).map(move |(_, latest)| at(latest));
            overlay(self.base_records(range), written)
        });
        one.flatten().into_iter().chain(many.into_iter().flatten())
    }

    fn base_records<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = Record> + 'a {
        let base = self.base.entries().range((Included(BytesKey(&range.key)), Bound::<BytesKey<'_>>::Unbounded));
        base.take_while(|(key, _)| range.contains(key.as_bytes())).map(record_of_base)
    }

    /// How many keys of `range` existed after the record at `until`. Each page of a listing counts
    /// all that follow it, so this avoids looking at keys and records.
    pub(super) fn count(&self, range: &KeyRange, until: Position) -> usize {
        let is_written = || self.latest.get_next(&range.key).is_some_and(|(key, _)| range.contains(key));
        if range.is_one() || !is_written() || self.base_records(range).next().is_some() {
            return self.scan_until(range, until, || ()).filter(Record::exists).count();
        }
        let end = if *range.end == [0] { Unbounded } else { Excluded(&range.end) };
        let existed = |it: &Latest| {
            it.exists_since.is_some_and(|since| Position::last_of(since.get()) <= until)
                || self.at(it, until, || ()).exists()
        };
        self.latest.range::<_, Bytes>((Included(&range.key), end)).filter(|(_, latest)| existed(latest)).count()
    }

    /// The present record of each key of `range` that exists, or whose `ver` is remembered.
    pub(super) fn with_deleted<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = Record> + 'a {
        // A deletion in the history stays after its `ver` was collected. One in the base does not.
        let found = self.scan(range, self.marks.revision).filter(|record| record.exists() || record.mod_revision == 0);
        let deleted = self.deleted.range::<_, Bytes>((Included(&range.key), Unbounded));
        let deleted = deleted.take_while(|(key, _)| range.contains(key));
        overlay(found, deleted.map(|(key, ver)| Record { key: key.clone(), ver: *ver, ..Record::default() }))
    }

    /// The keys of a lease.
    pub(super) fn leased(&self, lease: LeaseId) -> OrdSet<Bytes> {
        self.leased.get(&lease).cloned().unwrap_or_default()
    }

    /// Applies `records`, which have the next revision. Without any, the revision stays.
    pub(super) fn commit(&mut self, records: Vec<Record>) {
        for (index, record) in (0..).zip(records) {
            self.marks.revision = record.mod_revision;
            let key = record.key.clone();
            let ver = record.ver;
            let exists = record.exists();
            if !exists {
                self.marks.history_bytes += weight(&record);
            }
            let replaced = match self.insert(Position { revision: record.mod_revision, index }, record) {
                Some(replaced) => replaced.record.exists().then(|| weight(&replaced.record)),
                None => self.in_base(&key).filter(Record::exists).map(|replaced| weight(&replaced)),
            };
            self.marks.history_bytes += replaced.unwrap_or(0);
            self.set_deleted(&key, (!exists).then_some(ver));
        }
    }

    /// Spares the newest write, if the `bytes` that it has added are most of the history's limit.
    pub(super) fn exempt_large_write(&mut self, bytes: u64) {
        if bytes > self.marks.history_bytes_max / 2 {
            self.spared = Some(Spared { revision: self.marks.revision, bytes });
        }
    }

    /// Counts `record` among the present ones, or with -1 no longer.
    fn count_present(&mut self, record: &Record, sign: i64) {
        if record.exists() {
            for (sum, own) in self.present.iter_mut().zip([1, weight(record), long_key_bytes(&record.key)]) {
                *sum = sum.wrapping_add_signed(sign * own as i64);
            }
        }
    }

    /// Adds a record to the history and to its indexes, in any order. Its `position` has its
    /// revision. Returns the record that was the latest of its key and is not any more.
    pub(super) fn insert(&mut self, position: Position, record: Record) -> Option<Shared> {
        let key = record.key.clone();
        let lease = record.lease;
        let exists_since = NonZero::new(position.revision).filter(|_| record.exists());
        let known = self.latest.get_mut(&key);
        let previous = known.as_ref().map(|latest| latest.version.position()).unwrap_or_default();
        if previous > position {
            self.insert_before(previous, position, record);
            return None;
        }
        let latest = Latest { version: Shared::new(Version { record, index: position.index, previous }), exists_since };
        self.history.insert(latest.version.clone());
        let version = latest.version.clone();
        let replaced = match known {
            Some(known) => Some(std::mem::replace(known, latest)),
            None => self.latest.insert(key.clone(), latest),
        };
        self.count_present(&version.record, 1);
        replaced.iter().for_each(|replaced| self.count_present(&replaced.version.record, -1));
        self.move_key(&key, replaced.as_ref().map_or(0, |replaced| replaced.version.record.lease), lease);
        replaced.map(|replaced| replaced.version)
    }

    /// Links `record` in among the older records of the key whose `latest` one is given. The index
    /// keeps the old link, so links are read only from the history.
    fn insert_before(&mut self, latest: Position, position: Position, record: Record) {
        let next = self.before(latest).map(|older| older.position()).take_while(|older| *older > position).last();
        let mut previous = Position::default();
        if let Some(mut next) = self.history.get(next.unwrap_or(latest)).cloned() {
            previous = std::mem::replace(&mut Shared::make_mut(&mut next).previous, position);
            self.history.insert(next);
        }
        self.history.insert(Shared::new(Version { record, index: position.index, previous }));
    }

    fn move_key(&mut self, key: &Bytes, from: LeaseId, to: LeaseId) {
        if from == to {
            return;
        }
        if let Some(keys) = self.leased.get_mut(&from) {
            keys.remove(key);
            if keys.is_empty() {
                self.leased.remove(&from);
            }
        }
        if to != 0 {
            self.leased.entry(to).or_default().insert(key.clone());
        }
    }

    /// Remembers the `ver` of a deleted key, or with `None` forgets it.
    pub(super) fn set_deleted(&mut self, key: &Bytes, ver: Option<u64>) {
        if self.base.tombstones() > 0 && self.in_base(key).is_some_and(|record| !record.exists()) {
            self.remove_from_base(key);
        }
        // A removal copies the path to the key even if it finds nothing.
        if let Some(before) = self.deleted.get(key).copied() {
            self.deleted.remove(key);
            self.deleted_by_ver.remove(&(before, key.clone()));
        }
        if let Some(ver) = ver {
            self.put_deleted(key.clone(), ver);
        }
    }

    pub(super) fn put_deleted(&mut self, key: Bytes, ver: u64) {
        self.deleted.insert(key.clone(), ver);
        self.deleted_by_ver.insert((ver, key));
    }

    fn remove_from_base(&mut self, key: &Bytes) {
        if let Some(key) = key.as_text() {
            self.base.remove(key);
        }
    }

    /// The number of deleted keys whose `ver` is remembered.
    pub(super) fn tombstones(&self) -> usize {
        self.base.tombstones() + self.deleted.len()
    }

    /// Forgets deleted keys as [`paxos_consensus::kv::Command::Collect`] does.
    pub(super) fn collect(&mut self, keep: u64) {
        while self.tombstones() as u64 > keep {
            let in_base = self.base.lowest_tombstone().map(|(ver, key)| (ver, key.into()));
            let lowest = in_base.into_iter().chain(self.deleted_by_ver.get_min().cloned()).min();
            let Some((ver, key)) = lowest.filter(|(ver, _)| *ver <= FLOOR_MAX) else { return };
            self.set_deleted(&key, None);
            self.base.raise_floor(ver);
        }
    }

    /// Makes all revisions below `revision` unreadable. The present revision rises to it if need
    /// be.
    pub(super) fn compact(&mut self, revision: Revision) {
        self.marks.compacted = self.marks.compacted.max(revision);
        self.marks.revision = self.marks.revision.max(revision);
    }

    /// The record that the sweep visits next, if it has work. It stops before the compacted
    /// revision, unless the history is too large. It never reaches the newest revision.
    pub(super) fn next_to_sweep(&self) -> Option<Shared> {
        let Marks { revision, compacted, swept, history_bytes, history_bytes_max, .. } = self.marks;
        let spared = self.spared.filter(|spared| spared.revision >= compacted).map_or(0, |spared| spared.bytes);
        let end = if history_bytes.saturating_sub(spared) > history_bytes_max { revision } else { compacted };
        if swept.revision >= end {
            return None;
        }
        self.history.since(swept).next().filter(|version| version.position().revision < end).cloned()
    }

    /// Visits up to `budget` records. Each one frees the record that it has replaced, and a
    /// deletion frees itself. So an event that can still be watched keeps its previous value.
    pub(super) fn sweep(&mut self, budget: usize) {
        for _ in 0..budget {
            let Some(version) = self.next_to_sweep() else { return };
            let position = version.position();
            let record = &version.record;
            self.compact(position.revision + 1);
            self.marks.swept = Position { index: position.index.saturating_add(1), ..position };
            self.free_before(version.clone());
            if !record.exists() {
                self.free_last(&record.key, position);
            }
        }
    }

    /// The revision with which the sweep will have freed `bytes`, or else `last`.
    pub(super) fn revision_that_frees(&self, bytes: u64, last: Revision) -> Revision {
        let mut freed = 0;
        let mut next = self.history.since(self.marks.swept).take_while(|version| version.position().revision < last);
        let enough = next.find(|version| {
            freed += self.freed_by(version);
            freed >= bytes
        });
        enough.map_or(last, |version| version.position().revision)
    }

    /// The bytes that the sweep frees when it visits `version`.
    fn freed_by(&self, version: &Shared) -> u64 {
        let record = &version.record;
        let older = self.before(version.position()).next().map(|older| older.record.clone());
        let replaced = older.or_else(|| self.in_base(&record.key)).filter(Record::exists);
        replaced.as_ref().map_or(0, weight) + if record.exists() { 0 } else { weight(record) }
    }

    pub(super) fn compacted_revision_bytes(&self) -> u64 {
        StorePoint::CompactedRevisionCounted.hit();
        let first = Position { revision: self.marks.compacted, index: 0 };
        let versions = self.history.since(first).take_while(|it| it.position().revision == first.revision);
        versions.map(|version| self.freed_by(version)).sum()
    }

    /// Removes all that a key had before `version`, which is taken from the history. Once the
    /// history is full, this runs for every write, so it searches for each record only once.
    fn free_before(&mut self, mut version: Shared) {
        while let Some(older) = self.free_if(version.previous, |older| version.replaced(older)) {
            version = older;
        }
        let key = &version.record.key;
        if let Some(hidden) = self.in_base(key) {
            self.marks.history_bytes = self.marks.history_bytes.saturating_sub(weight(&hidden));
            self.remove_from_base(key);
        }
    }

    /// Removes a record that is not the present value of its key.
    fn free_if(&mut self, position: Position, predicate: impl FnOnce(&Version) -> bool) -> Option<Shared> {
        let freed = self.history.remove_if(position, predicate)?;
        self.marks.history_bytes = self.marks.history_bytes.saturating_sub(weight(&freed.record));
        Some(freed)
    }

    /// Frees a record that may be the latest of `key`.
    fn free_last(&mut self, key: &Bytes, position: Position) {
        self.free_if(position, |_| true);
        if self.latest.get(key).is_some_and(|latest| latest.version.position() == position) {
            self.latest.remove(key);
        }
    }

    /// Replaces all that the store has of a key by `record`, which keeps its revisions. They must
    /// be compacted, so that no reader sees the past change.
    pub(super) fn replace(&mut self, record: &Record) {
        let key = &record.key;
        if let Some(version) = self.latest.get(key).and_then(|it| self.history.get(it.version.position())).cloned() {
            let position = version.position();
            let latest = &version.record;
            self.free_before(version.clone());
            if latest.exists() {
                self.marks.history_bytes += weight(latest);
            }
            self.count_present(latest, -1);
            self.move_key(key, latest.lease, 0);
            self.free_last(key, position);
        }
        self.remove_from_base(key);
        self.set_deleted(key, (!record.exists()).then_some(record.ver));
        if record.exists() {
            let last = self.history.last_until(Position::last_of(record.mod_revision)).map(|last| last.position());
            let last = last.filter(|last| last.revision == record.mod_revision);
            let index = last.map_or(0, |last| last.index.saturating_add(1));
            self.insert(Position { revision: record.mod_revision, index }, record.clone());
        }
    }
}
