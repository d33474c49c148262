//! The watches that are up to date, and which of them a change wakes.
//!
//! A waiting watch does not poll. Its cursor moves on with [`Waiting::advance`], so that a
//! compaction of events that it does not want cannot end it.

use super::record::{KeyRange, Position, Revision, end_of};
use super::watch::Cursor;
use super::{Bytes, Mvcc};
use std::collections::{BTreeMap, BTreeSet};

/// The waiting watches of a node, by numbers that the caller gives them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Waiting {
    /// No waiting watch has an event to show up to this revision.
    seen: Revision,
    cursors: BTreeMap<u64, Cursor>,
    /// The watches by their ranges, and those by a prefix that all keys of a range have. A change
    /// looks only at the ranges under the prefixes of its key.
    by_prefix: BTreeMap<Bytes, BTreeMap<KeyRange, BTreeSet<u64>>>,
    /// How many watches have a prefix of each length.
    lengths: BTreeMap<usize, usize>,
}

/// A prefix of all keys in `range`.
fn prefix_of(range: &KeyRange) -> Bytes {
    let KeyRange { key, end } = range;
    if range.is_one() || end_of(key).is_some_and(|last| *last == **end) {
        return key.clone();
    }
    let shared = key.iter().zip(end.iter()).take_while(|(a, b)| a == b && **end != [0]);
    key[..shared.count()].into()
}

/// Changes the value of `key`, and removes it if nothing is left of it.
fn shrink<K: Ord, V: Default + PartialEq>(map: &mut BTreeMap<K, V>, key: &K, change: impl FnOnce(&mut V)) {
    let Some(value) = map.get_mut(key) else { return };
    change(value);
    if *value == V::default() {
        map.remove(key);
    }
}

impl Waiting {
    /// The revision of the newest state that [`Waiting::advance`] was given.
    pub fn revision(&self) -> Revision {
        self.seen
    }

    /// Lets a watch wait. Gives the cursor back if it is behind: the watch must poll a newer state.
    pub fn insert(&mut self, number: u64, cursor: Cursor) -> Result<(), Cursor> {
        if cursor.next <= self.seen {
            return Err(cursor);
        }
        self.remove(number);
        let prefix = prefix_of(&cursor.keys);
        *self.lengths.entry(prefix.len()).or_default() += 1;
        self.by_prefix.entry(prefix).or_default().entry(cursor.keys.clone()).or_default().insert(number);
        self.cursors.insert(number, cursor);
        Ok(())
    }

    /// Ends the wait of a watch. Returns its cursor, moved past the revisions that had no event.
    pub fn remove(&mut self, number: u64) -> Option<Cursor> {
        let cursor = self.cursors.remove(&number)?;
        let keys = &cursor.keys;
        let prefix = prefix_of(&cursor.keys);
        shrink(&mut self.lengths, &prefix.len(), |count| *count -= 1);
        shrink(&mut self.by_prefix, &prefix, |ranges| shrink(ranges, keys, |numbers| _ = numbers.remove(&number)));
        Some(Cursor { next: cursor.next.max(self.seen + 1), ..cursor })
    }

    /// Ends the wait of all watches, as is needed when the permissions have changed.
    pub fn remove_all(&mut self) -> Vec<(u64, Cursor)> {
        let numbers: Vec<u64> = self.cursors.keys().copied().collect();
        numbers.into_iter().filter_map(|number| Some((number, self.remove(number)?))).collect()
    }

    /// Moves on to `store`. Returns the watches that must poll it, which wait no longer: those
    /// whose keys have changed, or all if changes were compacted before they were seen here.
    pub fn advance(&mut self, store: &Mvcc) -> Vec<(u64, Cursor)> {
        let woken = if store.compacted() > self.seen + 1 {
            self.remove_all()
        } else {
            self.changed(store).into_iter().filter_map(|number| Some((number, self.remove(number)?))).collect()
        };
        self.seen = self.seen.max(store.revision());
        woken
    }

    fn changed(&self, store: &Mvcc) -> BTreeSet<u64> {
        if self.cursors.is_empty() {
            return BTreeSet::new();
        }
        let records = store.keyspace.history.since(Position::first_of(self.seen + 1));
        let keys: BTreeSet<&Bytes> = records.map(|version| &version.record.key).collect();
        let prefixes = keys.iter().flat_map(|key| self.lengths.keys().map_while(|length| key.get(..*length)));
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
