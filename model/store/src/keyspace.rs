//! Stores all keys with their history.
//!
//! Each write adds a record to the history. Keys that were written before the cluster reached
//! feature level 2, which introduced revisions, stay in a separate map, the *base*. They all have
//! revision 1. A key's records in the history take precedence over its entry in the base, so
//! raising the level rewrites no data.
//!
//! An index holds the latest record of each key, and each record links to the one that it replaced.
//! A write therefore searches only one tree, and a read of an old revision follows the links.
//!
//! A compaction only raises the oldest readable revision. The records that became unreadable are
//! freed afterwards, in bounded steps: see [`Keyspace::sweep_compacted_records`].

use super::footprint::extra_memory_to_delete_key;
use super::history::{History, RecordVersion, SharedRecordVersion};
use super::record::{KeyRange, LeaseId, Position, Record, Revision};
use super::{Bytes, limits};
use crate::coverage::StoreCoveragePoint;
use imbl::{OrdMap, OrdSet};
use paxos_consensus::kv::{FLOOR_MAX, Kv, Versioned};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::num::NonZero;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

/// The maximum number of keys, and of records, that [`Keyspace::records_of_keys_since`] visits. If
/// there are more, the caller searches the history instead.
const LINKED_RECORDS_MAX: usize = 256;

/// After following this many links of one key, [`Keyspace::records_of_keys_since`] estimates
/// whether the key has too many records. Otherwise each poll of a busy key would follow many links
/// in vain.
const LINKS_BEFORE_ESTIMATE: usize = 32;

/// The approximate memory that a record uses in addition to [`Record::size`], in bytes.
const RECORD_OVERHEAD_BYTES: u64 = 128;

/// The current revision, the progress of compaction, and the size of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct HistoryCounters {
    pub(super) revision: Revision,
    /// Reads and watches below this revision are refused.
    pub(super) compacted: Revision,
    /// The highest revision that a client has compacted to.
    pub(super) compacted_by_client: Revision,
    /// The position in the history at which [`Keyspace::sweep_compacted_records`] continues to free
    /// compacted records. All earlier records have been processed.
    pub(super) swept: Position,
    /// The total size of the records that are not the current value of a key, in bytes.
    pub(super) history_bytes: u64,
    pub(super) history_bytes_max: u64,
}

impl Default for HistoryCounters {
    fn default() -> HistoryCounters {
        HistoryCounters {
            revision: 1,
            compacted: -1,
            compacted_by_client: -1,
            swept: Position::default(),
            history_bytes: 0,
            history_bytes_max: limits::HISTORY_BYTES,
        }
    }
}

/// A large write whose overwritten and deleted values do not count towards the size limit of the
/// history, until its revision is compacted. Without this exemption, the next write would trigger a
/// compaction, which would cancel every watcher that has not yet read the large write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HistoryLimitExemption {
    revision: Revision,
    bytes: u64,
}

/// An entry of the index from each key to its newest record in the history.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LatestRecord {
    version: SharedRecordVersion,
    /// The record's revision, or `None` if the record is a deletion. The revision is duplicated
    /// here so that [`Keyspace::count_keys_at_position`] need not load the record itself.
    exists_since: Option<NonZero<Revision>>,
}

/// The keys and their history. Only the first five fields are saved; the others are derived from
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Keyspace {
    pub(super) counters: HistoryCounters,
    pub(super) exempt_write: Option<HistoryLimitExemption>,
    pub(super) base: Kv,
    pub(super) history: History,
    /// The tombstones: the last version ([`Record::ver`]) of each deleted key. Compaction does not
    /// remove them; only [`Keyspace::garbage_collect_tombstones`] does.
    pub(super) deleted: OrdMap<Bytes, u64>,
    latest: OrdMap<Bytes, LatestRecord>,
    tombstones_by_ver: OrdSet<(u64, Bytes)>,
    /// The total length of the keys in `deleted`.
    pub(super) tombstone_key_bytes: u64,
    keys_attached_to_lease: OrdMap<LeaseId, OrdSet<Bytes>>,
    /// The number and the total size of the keys in `latest` that are not deleted.
    pub(super) totals: KeyCountAndSize,
}

/// The number and the total size of a set of keys, from which their memory use is estimated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyCountAndSize {
    /// The number of keys.
    pub(super) keys: u64,
    /// The sum of [`record_memory_bytes`] over the keys' current records.
    pub(super) bytes: u64,
    /// The extra memory, in bytes, that deleting the long keys would need: the sum of
    /// [`long_key_deletion_bytes`] over all keys.
    pub(super) long_key_deletion_bytes: u64,
}

impl KeyCountAndSize {
    pub(super) fn of_record(record: &Record) -> KeyCountAndSize {
        KeyCountAndSize {
            keys: 1,
            bytes: record_memory_bytes(record),
            long_key_deletion_bytes: extra_memory_to_delete_key(&record.key),
        }
    }
}

/// Returns the approximate memory that `record` uses, in bytes.
pub(super) fn record_memory_bytes(record: &Record) -> u64 {
    record.size() as u64 + RECORD_OVERHEAD_BYTES
}

/// Wraps a byte string so that it can be looked up in a map whose keys are of type `Arc<str>`.
#[derive(PartialEq, Eq)]
struct ByteStringLookupKey<'a>(&'a [u8]);

impl equivalent::Equivalent<Arc<str>> for ByteStringLookupKey<'_> {
    fn equivalent(&self, key: &Arc<str>) -> bool {
        self.0 == key.as_bytes()
    }
}

impl equivalent::Comparable<Arc<str>> for ByteStringLookupKey<'_> {
    fn compare(&self, key: &Arc<str>) -> Ordering {
        self.0.cmp(key.as_bytes())
    }
}

/// Converts an entry that was written before feature level 2, and so has no revisions, to a record
/// of revision 1. An empty value stands for a deleted key.
fn record_from_legacy_entry(key: &Arc<str>, entry: &Versioned) -> Record {
    let key = key.clone().into();
    let ver = entry.ver;
    if entry.val.is_empty() {
        return Record { key, ver, ..Record::default() };
    }
    Record { key, value: entry.val.clone().into(), create_revision: 1, mod_revision: 1, version: 1, lease: 0, ver }
}

/// Merges two sequences that are ordered by key. If both have a key, the record in `upper` wins.
pub(super) fn merge_by_key(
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
    fn legacy_record(&self, key: &[u8]) -> Option<Record> {
        self.base
            .entries()
            .get_key_value(&ByteStringLookupKey(key))
            .map(|(key, entry)| record_from_legacy_entry(key, entry))
    }

    /// Returns the current record of `key`. If the key does not exist, returns an empty record in
    /// which only the key and its version in the HTTP API ([`Record::ver`]) are set.
    pub(super) fn get(&self, key: &Bytes) -> Record {
        match self.latest.get(key) {
            Some(LatestRecord { version, .. }) if version.record.exists() => version.record.clone(),
            _ => match self.deleted.get(key) {
                Some(ver) => Record { key: key.clone(), ver: *ver, ..Record::default() },
                None => {
                    // If the key has a record in `latest`, it was deleted and its tombstone has
                    // since been removed. Its old entry in the legacy store (`base`) must not
                    // reappear.
                    let legacy_record = self.legacy_record(key).filter(|_| !self.latest.contains_key(key));
                    legacy_record.unwrap_or_else(|| Record {
                        key: key.clone(),
                        ver: self.base.floor(),
                        ..Record::default()
                    })
                }
            },
        }
    }

    /// Returns the older records of the key whose record is at `position`, newest first. Each
    /// record links to the one that it replaced.
    fn older_records_of_key(&self, position: Position) -> impl Iterator<Item = &SharedRecordVersion> {
        let versions = std::iter::successors(self.history.get(position), |version| {
            self.history.get(version.previous).filter(|older| version.is_successor_of(older))
        });
        versions.skip(1)
    }

    /// Returns the records of `keys` at and after `first`, in order. Returns `None` if there are,
    /// or probably are, more than [`LINKED_RECORDS_MAX`] keys or records.
    pub(super) fn records_of_keys_since(&self, keys: &KeyRange, first: Position) -> Option<Vec<&RecordVersion>> {
        let one = keys.is_one().then(|| self.latest.get(&keys.key));
        let several = one.is_none().then(|| {
            let later = self.latest.range::<_, Bytes>((Included(&keys.key), Unbounded));
            later.take_while(|(key, _)| keys.contains(key)).map(|(_, latest)| latest)
        });
        let latest = one.flatten().into_iter().chain(several.into_iter().flatten());
        let mut found = Vec::from_iter(latest.map(|latest| &*latest.version).take(LINKED_RECORDS_MAX + 1));
        if found.len() > LINKED_RECORDS_MAX {
            return None;
        }
        found.retain(|version| version.position() >= first);
        for index in 0..found.len() {
            let newest = found[index].position();
            let revisions_since = |position: Position| newest.revision.abs_diff(position.revision);
            let sample_revisions_min = revisions_since(first) / (LINKED_RECORDS_MAX / LINKS_BEFORE_ESTIMATE) as u64;
            let older = self.older_records_of_key(newest).take_while(|older| older.position() >= first);
            for (links, version) in (1..).zip(older) {
                let is_busy =
                    links == LINKS_BEFORE_ESTIMATE && revisions_since(version.position()) < sample_revisions_min;
                if is_busy || found.len() == LINKED_RECORDS_MAX {
                    return None;
                }
                found.push(version);
            }
        }
        found.sort_unstable_by_key(|version| version.position());
        Some(found)
    }

    /// Returns the record that `key` had at the history position `until`. The search starts from
    /// the key's later record at `position`, and follows the links to older records. Calls `visit`
    /// for each record that it examines.
    pub(super) fn older_record_at_position(
        &self,
        key: &Bytes,
        position: Position,
        until: Position,
        visit: impl Fn(),
    ) -> Record {
        let found = self.older_records_of_key(position).inspect(|_| visit()).find(|older| older.position() <= until);
        let found = found.map(|older| older.record.clone()).or_else(|| self.legacy_record(key));
        found.unwrap_or_else(|| Record { key: key.clone(), ..Record::default() })
    }

    /// Returns the record that a key had at the history position `until`. `latest` is the key's
    /// newest record. Calls `visit` for each older record that it examines.
    fn record_at_position(&self, latest: &LatestRecord, until: Position, visit: impl Fn()) -> Record {
        let record = &latest.version.record;
        let position = latest.version.position();
        if position <= until {
            return record.clone();
        }
        self.older_record_at_position(&record.key, position, until, visit)
    }

    /// Returns an upper bound on the number of keys. It includes deleted keys, and counts a key
    /// twice if the key is both in the history and in the legacy store (`base`).
    pub(super) fn key_count_upper_bound(&self) -> usize {
        self.latest.len() + self.base.entries().len()
    }

    /// Returns the record that each key in `range` had at `revision`. The result may include keys
    /// that did not exist at that revision, so callers filter it with [`Record::exists`].
    pub(super) fn scan_at_revision<'a>(
        &'a self,
        range: &'a KeyRange,
        revision: Revision,
    ) -> impl Iterator<Item = Record> + 'a {
        self.scan_at_position(range, Position::last_in_revision(revision), || ())
    }

    /// Returns the record that each key in `range` had at the history position `until`, which may
    /// lie within a revision. Like [`Keyspace::scan_at_revision`], it may include keys that did not
    /// exist then. Calls `visit` for each superseded record that it examines.
    pub(super) fn scan_at_position<'a>(
        &'a self,
        range: &'a KeyRange,
        until: Position,
        visit: impl Fn() + Copy + 'a,
    ) -> impl Iterator<Item = Record> + 'a {
        let as_of = move |latest| self.record_at_position(latest, until, visit);
        let single_key =
            range.is_one().then(|| self.latest.get(&range.key).map(as_of).or_else(|| self.legacy_record(&range.key)));
        let key_range = single_key.is_none().then(|| {
            let written = self.latest.range::<_, Bytes>((Included(&range.key), Unbounded));
            let written = written.take_while(|(key, _)| range.contains(key)).map(move |(_, latest)| as_of(latest));
            merge_by_key(self.legacy_records(range), written)
        });
        single_key.flatten().into_iter().chain(key_range.into_iter().flatten())
    }

    fn legacy_records<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = Record> + 'a {
        let base = self
            .base
            .entries()
            .range((Included(ByteStringLookupKey(&range.key)), Bound::<ByteStringLookupKey<'_>>::Unbounded));
        base.take_while(|(key, _)| range.contains(key.as_bytes()))
            .map(|(key, entry)| record_from_legacy_entry(key, entry))
    }

    /// Counts the keys in `range` that existed at the history position `until`. It avoids loading
    /// records where it can, because a paginated list counts all remaining keys again for every
    /// page.
    pub(super) fn count_keys_at_position(&self, range: &KeyRange, until: Position) -> usize {
        let has_indexed_keys = || self.latest.get_next(&range.key).is_some_and(|(key, _)| range.contains(key));
        if range.is_one() || !has_indexed_keys() || self.legacy_records(range).next().is_some() {
            return self.scan_at_position(range, until, || ()).filter(Record::exists).count();
        }
        let end = if *range.end == [0] { Unbounded } else { Excluded(&range.end) };
        let existed = |entry: &LatestRecord| {
            entry.exists_since.is_some_and(|since| Position::last_in_revision(since.get()) <= until)
                || self.record_at_position(entry, until, || ()).exists()
        };
        self.latest.range::<_, Bytes>((Included(&range.key), end)).filter(|(_, latest)| existed(latest)).count()
    }

    /// Returns the current record of each key in `range` that exists or has a tombstone.
    pub(super) fn records_with_tombstones<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = Record> + 'a {
        // Skip the deletions in the history, and add deleted keys from the tombstones below,
        // because a deletion can stay in the history after its tombstone was removed. Keep the keys
        // that were deleted before feature level 2 (`mod_revision` 0), because their only tombstone
        // is their entry in the legacy store (`base`).
        let found = self
            .scan_at_revision(range, self.counters.revision)
            .filter(|record| record.exists() || record.mod_revision == 0);
        let deleted = self.deleted.range::<_, Bytes>((Included(&range.key), Unbounded));
        let deleted = deleted.take_while(|(key, _)| range.contains(key));
        merge_by_key(found, deleted.map(|(key, ver)| Record { key: key.clone(), ver: *ver, ..Record::default() }))
    }

    /// Returns the keys that are attached to `lease`.
    pub(super) fn keys_attached_to_lease(&self, lease: LeaseId) -> OrdSet<Bytes> {
        self.keys_attached_to_lease.get(&lease).cloned().unwrap_or_default()
    }

    /// Applies `records`, whose `mod_revision` must be the current revision plus one. If `records`
    /// is empty, the revision is unchanged.
    pub(super) fn commit_revision(&mut self, records: Vec<Record>) {
        for (index, record) in (0..).zip(records) {
            self.counters.revision = record.mod_revision;
            let key = record.key.clone();
            let ver = record.ver;
            let exists = record.exists();
            if !exists {
                self.counters.history_bytes += record_memory_bytes(&record);
            }
            let replaced = match self.insert(Position { revision: record.mod_revision, index }, record) {
                Some(replaced) => replaced.record.exists().then(|| record_memory_bytes(&replaced.record)),
                None => self.legacy_record(&key).filter(Record::exists).map(|replaced| record_memory_bytes(&replaced)),
            };
            self.counters.history_bytes += replaced.unwrap_or(0);
            self.set_or_clear_tombstone(&key, (!exists).then_some(ver));
        }
    }

    /// Exempts the newest write from the size limit of the history, if the `bytes` that this write
    /// added to the history exceed half of the limit. See [`HistoryLimitExemption`] for the reason.
    pub(super) fn exempt_write_from_history_limit(&mut self, bytes: u64) {
        if bytes > self.counters.history_bytes_max / 2 {
            self.exempt_write = Some(HistoryLimitExemption { revision: self.counters.revision, bytes });
        }
    }

    /// Adds `record` to the `totals` if `sign` is 1, or subtracts it if `sign` is -1.
    fn update_key_totals(&mut self, record: &Record, sign: i64) {
        if record.exists() {
            let change = KeyCountAndSize::of_record(record);
            let add = |sum: &mut u64, amount: u64| *sum = sum.wrapping_add_signed(sign * amount as i64);
            add(&mut self.totals.keys, change.keys);
            add(&mut self.totals.bytes, change.bytes);
            add(&mut self.totals.long_key_deletion_bytes, change.long_key_deletion_bytes);
        }
    }

    /// Adds `record` to the history and the indexes. Records may arrive in any order, but
    /// `position.revision` must equal `record.mod_revision`. If `record` becomes the latest record
    /// of its key, returns the record that was the latest before.
    pub(super) fn insert(&mut self, position: Position, record: Record) -> Option<SharedRecordVersion> {
        let key = record.key.clone();
        let lease = record.lease;
        let exists_since = NonZero::new(position.revision).filter(|_| record.exists());
        let indexed = self.latest.get_mut(&key);
        let previous = indexed.as_ref().map(|latest| latest.version.position()).unwrap_or_default();
        if previous > position {
            self.insert_older_record(previous, position, record);
            return None;
        }
        let latest = LatestRecord {
            version: SharedRecordVersion::new(RecordVersion { record, index: position.index, previous }),
            exists_since,
        };
        self.history.insert(latest.version.clone());
        let version = latest.version.clone();
        let replaced = match indexed {
            Some(indexed) => Some(std::mem::replace(indexed, latest)),
            None => self.latest.insert(key.clone(), latest),
        };
        self.update_key_totals(&version.record, 1);
        replaced.iter().for_each(|replaced| self.update_key_totals(&replaced.version.record, -1));
        self.move_key_between_leases(
            &key,
            replaced.as_ref().map_or(0, |replaced| replaced.version.record.lease),
            lease,
        );
        replaced.map(|replaced| replaced.version)
    }

    /// Inserts `record` at `position`, before the newest record of its key, which is at position
    /// `latest`. Updates the links between the key's records.
    ///
    /// Only the records in `history` get the new links. The index `self.latest` may keep an
    /// outdated link, so always read links from `history`.
    fn insert_older_record(&mut self, latest: Position, position: Position, record: Record) {
        let next = self
            .older_records_of_key(latest)
            .map(|older| older.position())
            .take_while(|older| *older > position)
            .last();
        let mut previous = Position::default();
        if let Some(mut next) = self.history.get(next.unwrap_or(latest)).cloned() {
            previous = std::mem::replace(&mut SharedRecordVersion::make_mut(&mut next).previous, position);
            self.history.insert(next);
        }
        self.history.insert(SharedRecordVersion::new(RecordVersion { record, index: position.index, previous }));
    }

    /// Moves `key` from one lease to another in the index of leased keys.
    fn move_key_between_leases(&mut self, key: &Bytes, from: LeaseId, to: LeaseId) {
        if from == to {
            return;
        }
        if let Some(keys) = self.keys_attached_to_lease.get_mut(&from) {
            keys.remove(key);
            if keys.is_empty() {
                self.keys_attached_to_lease.remove(&from);
            }
        }
        if to != 0 {
            self.keys_attached_to_lease.entry(to).or_default().insert(key.clone());
        }
    }

    /// Records that `key` was deleted at version `ver` ([`Record::ver`]). If `ver` is `None`,
    /// removes the key's tombstone instead.
    pub(super) fn set_or_clear_tombstone(&mut self, key: &Bytes, ver: Option<u64>) {
        if self.base.tombstones() > 0 && self.legacy_record(key).is_some_and(|record| !record.exists()) {
            self.remove_legacy_entry(key);
        }
        // Look the key up first, because `remove` copies tree nodes even if the key is absent.
        if let Some(before) = self.deleted.get(key).copied() {
            self.deleted.remove(key);
            self.tombstone_key_bytes -= key.len() as u64;
            self.tombstones_by_ver.remove(&(before, key.clone()));
        }
        if let Some(ver) = ver {
            self.insert_tombstone(key.clone(), ver);
        }
    }

    pub(super) fn insert_tombstone(&mut self, key: Bytes, ver: u64) {
        if self.deleted.insert(key.clone(), ver).is_none() {
            self.tombstone_key_bytes += key.len() as u64;
        }
        self.tombstones_by_ver.insert((ver, key));
    }

    fn remove_legacy_entry(&mut self, key: &Bytes) {
        if let Some(key) = key.as_text() {
            self.base.remove(key);
        }
    }

    /// Returns the number of tombstones: deleted keys whose last version ([`Record::ver`]) is
    /// remembered.
    pub(super) fn tombstone_count(&self) -> usize {
        self.base.tombstones() + self.deleted.len()
    }

    /// Returns the keys of the tombstones that [`Keyspace::garbage_collect_tombstones`] may remove,
    /// in its order. Leaves out those in `base`.
    pub(super) fn collectable_tombstones(&self) -> impl Iterator<Item = &Bytes> {
        self.tombstones_by_ver.iter().take_while(|(ver, _)| *ver <= FLOOR_MAX).map(|(_, key)| key)
    }

    /// Removes tombstones, those with the lowest version ([`Record::ver`]) first, until at most
    /// `keep` remain. See [`paxos_consensus::kv::Command::Collect`].
    pub(super) fn garbage_collect_tombstones(&mut self, keep: u64) {
        while self.tombstone_count() as u64 > keep {
            let legacy_record = self.base.lowest_tombstone().map(|lowest| (lowest.ver, lowest.key.into()));
            let lowest = legacy_record.into_iter().chain(self.tombstones_by_ver.get_min().cloned()).min();
            let Some((ver, key)) = lowest.filter(|(ver, _)| *ver <= FLOOR_MAX) else { return };
            self.set_or_clear_tombstone(&key, None);
            self.base.raise_version_floor(ver);
        }
    }

    /// Makes all revisions below `revision` unreadable. Raises the current revision to `revision`
    /// if it is lower.
    pub(super) fn compact(&mut self, revision: Revision) {
        self.counters.compacted = self.counters.compacted.max(revision);
        self.counters.revision = self.counters.revision.max(revision);
    }

    /// Returns the next record that [`Keyspace::sweep_compacted_records`] should process to free
    /// old history, if any. Normally only records below the compacted revision qualify. While the
    /// history exceeds its size limit, every record below the current revision qualifies.
    pub(super) fn next_record_to_sweep(&self) -> Option<SharedRecordVersion> {
        let HistoryCounters { revision, compacted, swept, history_bytes, history_bytes_max, .. } = self.counters;
        let exempt_bytes = self.exempt_write.filter(|write| write.revision >= compacted).map_or(0, |write| write.bytes);
        let end = if history_bytes.saturating_sub(exempt_bytes) > history_bytes_max { revision } else { compacted };
        if swept.revision >= end {
            return None;
        }
        self.history.iter_from(swept).next().filter(|version| version.position().revision < end).cloned()
    }

    /// Frees compacted history. Processes at most `budget` records, oldest first, and for each one
    /// frees the older records of the same key.
    ///
    /// The processed record itself is freed only if it is a deletion. Any other record may still be
    /// the key's current value, or the previous value of an event that can still be watched.
    pub(super) fn sweep_compacted_records(&mut self, budget: usize) {
        for _ in 0..budget {
            let Some(version) = self.next_record_to_sweep() else { return };
            let position = version.position();
            let record = &version.record;
            self.compact(position.revision + 1);
            self.counters.swept = Position { index: position.index.saturating_add(1), ..position };
            self.free_older_records(version.clone());
            if !record.exists() {
                self.free_record_and_index_entry(&record.key, position);
            }
        }
    }

    /// Returns the revision up to which records must be compacted to free `bytes` of history. The
    /// result is at most `last`.
    pub(super) fn compaction_revision_for_bytes(&self, bytes: u64, last: Revision) -> Revision {
        let mut freed = 0;
        let mut next =
            self.history.iter_from(self.counters.swept).take_while(|version| version.position().revision < last);
        let enough = next.find(|version| {
            freed += self.bytes_freed_by_sweeping(version);
            freed >= bytes
        });
        enough.map_or(last, |version| version.position().revision)
    }

    /// Returns the number of bytes that [`Keyspace::sweep_compacted_records`] frees when it visits
    /// the record `version`.
    fn bytes_freed_by_sweeping(&self, version: &SharedRecordVersion) -> u64 {
        let record = &version.record;
        let older = self.older_records_of_key(version.position()).next().map(|older| older.record.clone());
        let replaced = older.or_else(|| self.legacy_record(&record.key)).filter(Record::exists);
        replaced.as_ref().map_or(0, record_memory_bytes) + if record.exists() { 0 } else { record_memory_bytes(record) }
    }

    pub(super) fn unreadable_bytes_at_compacted_revision(&self) -> u64 {
        StoreCoveragePoint::CompactedRevisionCounted.hit();
        let first = Position { revision: self.counters.compacted, index: 0 };
        let versions =
            self.history.iter_from(first).take_while(|version| version.position().revision == first.revision);
        versions.map(|version| self.bytes_freed_by_sweeping(version)).sum()
    }

    /// Frees the records of a key that are older than the record `version`.
    ///
    /// The caller must take `version` from `history`, because the copy in the index `latest` may
    /// have an outdated link to its predecessor. Each record is looked up only once, because this
    /// function runs for every write once the history is at its size limit.
    fn free_older_records(&mut self, mut version: SharedRecordVersion) {
        while let Some(older) = self.free_record_if_matching(version.previous, |older| version.is_successor_of(older)) {
            version = older;
        }
        let key = &version.record.key;
        if let Some(hidden) = self.legacy_record(key) {
            self.counters.history_bytes = self.counters.history_bytes.saturating_sub(record_memory_bytes(&hidden));
            self.remove_legacy_entry(key);
        }
    }

    /// Frees the record at `position` if it satisfies `predicate`, and returns it. The record must
    /// not be the current value of its key.
    fn free_record_if_matching(
        &mut self,
        position: Position,
        predicate: impl FnOnce(&RecordVersion) -> bool,
    ) -> Option<SharedRecordVersion> {
        let freed = self.history.remove_if(position, predicate)?;
        self.counters.history_bytes = self.counters.history_bytes.saturating_sub(record_memory_bytes(&freed.record));
        Some(freed)
    }

    /// Frees the record at `position`. If it was the latest record of `key`, also removes `key`
    /// from the index `latest`.
    fn free_record_and_index_entry(&mut self, key: &Bytes, position: Position) {
        self.free_record_if_matching(position, |_| true);
        if self.latest.get(key).is_some_and(|latest| latest.version.position() == position) {
            self.latest.remove(key);
        }
    }

    /// Replaces all records of a key with `record`, which keeps its `create_revision` and
    /// `mod_revision`. These revisions must already be compacted, or a read of an old revision
    /// could return different data than before.
    pub(super) fn replace_history_of_key(&mut self, record: &Record) {
        let key = &record.key;
        if let Some(version) =
            self.latest.get(key).and_then(|entry| self.history.get(entry.version.position())).cloned()
        {
            let position = version.position();
            let latest = &version.record;
            self.free_older_records(version.clone());
            if latest.exists() {
                self.counters.history_bytes += record_memory_bytes(latest);
            }
            self.update_key_totals(latest, -1);
            self.move_key_between_leases(key, latest.lease, 0);
            self.free_record_and_index_entry(key, position);
        }
        self.remove_legacy_entry(key);
        self.set_or_clear_tombstone(key, (!record.exists()).then_some(record.ver));
        if record.exists() {
            let last = self
                .history
                .last_record_up_to_position(Position::last_in_revision(record.mod_revision))
                .map(|last| last.position());
            let last = last.filter(|last| last.revision == record.mod_revision);
            let index = last.map_or(0, |last| last.index.saturating_add(1));
            self.insert(Position { revision: record.mod_revision, index }, record.clone());
        }
    }
}
