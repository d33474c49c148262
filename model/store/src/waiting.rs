//! Tracks the watches that are up to date, and finds those that a change must wake.
//!
//! A waiting watch does not poll for events. [`Waiting::advance`] moves its cursor past revisions
//! that changed only other keys, so that the watch is not cancelled when those revisions are
//! compacted.

use super::record::{KeyRange, Position, Revision, prefix_end};
use super::watch::Cursor;
use super::{Bytes, Mvcc};
use std::collections::{BTreeMap, BTreeSet};

/// The watches of a node that have delivered all their events and wait for the next change. The
/// caller identifies each watch by a number of its choice.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Waiting {
    /// No waiting watch has an undelivered event up to this revision.
    checked_revision: Revision,
    cursors: BTreeMap<u64, Cursor>,
    /// An index for finding the watches of a changed key. It maps a prefix to the watched ranges
    /// whose keys all have that prefix, and each range to the numbers of its watches. Only the
    /// entries for the changed key's own prefixes need to be examined.
    by_prefix: BTreeMap<Bytes, BTreeMap<KeyRange, BTreeSet<u64>>>,
    /// Maps each prefix length to the number of watches that `by_prefix` lists under prefixes of
    /// that length. A lookup needs to try only these lengths.
    watches_per_prefix_length: BTreeMap<usize, usize>,
}

/// Returns a prefix that all keys in `range` share.
fn common_prefix(range: &KeyRange) -> Bytes {
    let KeyRange { key, end } = range;
    if range.is_one() || prefix_end(key).is_some_and(|last| *last == **end) {
        return key.clone();
    }
    let shared = key.iter().zip(end.iter()).take_while(|(a, b)| a == b && **end != [0]);
    key[..shared.count()].into()
}

/// Applies `change` to the value of `key`, and removes the entry if the value becomes empty or
/// zero.
fn update_and_remove_if_empty<K: Ord, V: Default + PartialEq>(
    map: &mut BTreeMap<K, V>,
    key: &K,
    change: impl FnOnce(&mut V),
) {
    let Some(value) = map.get_mut(key) else { return };
    change(value);
    if *value == V::default() {
        map.remove(key);
    }
}

impl Waiting {
    /// Returns the revision of the newest state that was passed to [`Waiting::advance`].
    pub fn revision(&self) -> Revision {
        self.checked_revision
    }

    /// Adds the watch `number`, whose position is `cursor`. Returns the cursor as an error if it
    /// has not passed [`Waiting::revision`] yet. Such a watch may have missed events, so it has to
    /// poll the store again before it can wait.
    pub fn insert(&mut self, number: u64, cursor: Cursor) -> Result<(), Cursor> {
        if cursor.next <= self.checked_revision {
            return Err(cursor);
        }
        self.remove(number);
        let prefix = common_prefix(&cursor.keys);
        *self.watches_per_prefix_length.entry(prefix.len()).or_default() += 1;
        self.by_prefix.entry(prefix).or_default().entry(cursor.keys.clone()).or_default().insert(number);
        self.cursors.insert(number, cursor);
        Ok(())
    }

    /// Ends the wait of a watch. Returns its cursor, moved past the revisions that had no event.
    pub fn remove(&mut self, number: u64) -> Option<Cursor> {
        let cursor = self.cursors.remove(&number)?;
        let keys = &cursor.keys;
        let prefix = common_prefix(&cursor.keys);
        update_and_remove_if_empty(&mut self.watches_per_prefix_length, &prefix.len(), |count| *count -= 1);
        update_and_remove_if_empty(&mut self.by_prefix, &prefix, |ranges| {
            update_and_remove_if_empty(ranges, keys, |numbers| _ = numbers.remove(&number))
        });
        Some(Cursor { next: cursor.next.max(self.checked_revision + 1), ..cursor })
    }

    /// Ends the wait of all watches, for example because the permissions have changed.
    pub fn remove_all(&mut self) -> Vec<(u64, Cursor)> {
        let numbers: Vec<u64> = self.cursors.keys().copied().collect();
        numbers.into_iter().filter_map(|number| Some((number, self.remove(number)?))).collect()
    }

    /// Examines the revisions that are new in `store`. Removes and returns the watches that must
    /// poll for events: those whose keys have changed. If some of the new revisions are already
    /// compacted, returns all watches.
    pub fn advance(&mut self, store: &Mvcc) -> Vec<(u64, Cursor)> {
        let woken = if store.compacted() > self.checked_revision + 1 {
            self.remove_all()
        } else {
            self.watches_with_changes(store)
                .into_iter()
                .filter_map(|number| Some((number, self.remove(number)?)))
                .collect()
        };
        self.checked_revision = self.checked_revision.max(store.revision());
        woken
    }

    /// Returns the watches whose keys have changed since `checked_revision`.
    fn watches_with_changes(&self, store: &Mvcc) -> BTreeSet<u64> {
        if self.cursors.is_empty() {
            return BTreeSet::new();
        }
        let records = store.keyspace.history.iter_from(Position::first_in_revision(self.checked_revision + 1));
        let keys: BTreeSet<&Bytes> = records.map(|version| &version.record.key).collect();
        let prefixes =
            keys.iter().flat_map(|key| self.watches_per_prefix_length.keys().map_while(|length| key.get(..*length)));
        let ranges: BTreeMap<_, _> = if keys.len() > self.cursors.len() {
            self.by_prefix.iter().collect()
        } else {
            prefixes.filter_map(|prefix| self.by_prefix.get_key_value(prefix)).collect()
        };
        let has_changed =
            |range: &KeyRange| keys.range::<&Bytes, _>(&range.key..).next().is_some_and(|key| range.contains(key));
        let changed = ranges.into_values().flatten().filter(|(range, _)| has_changed(range));
        changed.flat_map(|(_, numbers)| numbers).copied().collect()
    }
}
