//! The records of all revisions, ordered by their positions.
//!
//! [`History`] is only an ordered map, and knows nothing about compaction. A plain `imbl` map would
//! cost 60 bytes per record, because sequential inserts leave the leaves of its tree half empty.
//! `History` therefore groups records into pages and stores the pages in the map, which costs 11
//! bytes per record.
//!
//! # Invariants
//!
//! - No page is empty. A page's key is at most its first position, and above all positions in
//!   earlier pages.
//! - Page boundaries depend on the order of the changes, so they must not affect equality, the hash
//!   or [`History::changes_since`].

use super::record::{Position, Record};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// The maximum number of records in a page. Pages are small because a page that is shared with a
/// clone of the history must be copied before it is changed.
const RECORDS_PER_PAGE_MAX: usize = 32;

/// One version of a key, as it is stored in the history.
#[derive(Clone, Debug, Eq)]
pub(super) struct RecordVersion {
    pub(super) record: Record,
    /// The index of the write within its revision.
    pub(super) index: u32,
    /// The position of the record that this one replaced. That record may have been freed since, so
    /// the link is neither saved to disk nor compared.
    pub(super) previous: Position,
}

/// A record that is shared between the history and the index of each key's latest record. Unlike
/// `std::sync::Arc`, `triomphe::Arc` has no weak count, which keeps the allocation at 96 bytes. The
/// allocator would round anything larger up to 112 bytes.
pub(super) type SharedRecordVersion = triomphe::Arc<RecordVersion>;

impl RecordVersion {
    pub(super) fn position(&self) -> Position {
        Position { revision: self.record.mod_revision, index: self.index }
    }

    /// Returns whether `self` replaced `linked`, the record that is now at the position
    /// [`RecordVersion::previous`]. The position alone does not prove that: the replaced record may
    /// have been freed, and a restore may have reused its position for another key.
    pub(super) fn is_successor_of(&self, linked: &RecordVersion) -> bool {
        self.previous < self.position() && linked.record.key == self.record.key
    }
}

impl PartialEq for RecordVersion {
    fn eq(&self, other: &RecordVersion) -> bool {
        (self.index, &self.record) == (other.index, &other.record)
    }
}

type HistoryPage = Arc<Vec<SharedRecordVersion>>;

/// An ordered map from positions to records. Clones share their memory.
#[derive(Clone, Default, Eq)]
pub(super) struct History {
    pages: OrdMap<Position, HistoryPage>,
    len: usize,
}

fn search_page_for_position(page: &[SharedRecordVersion], position: Position) -> Result<usize, usize> {
    // Most searches are for the end of the history.
    if page.last().is_none_or(|last| last.position() < position) {
        return Err(page.len());
    }
    page.binary_search_by_key(&position, |version| version.position())
}

impl History {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the key of the page that contains or would contain `position`, and that page.
    fn page_for_position(&self, position: Position) -> Option<(Position, &HistoryPage)> {
        let last = self.pages.get_max().filter(|(key, _)| *key <= position).map(|(key, page)| (key, page));
        last.or_else(|| self.pages.get_prev(&position)).map(|(key, page)| (*key, page))
    }

    pub(super) fn get(&self, position: Position) -> Option<&SharedRecordVersion> {
        let (first, page) = self.page_for_position(position)?;
        // Each step of a search reads another record, which is rarely in the CPU's cache. So first
        // guess that the page holds one large revision, or consecutive revisions of one record.
        let guess = if first.revision == position.revision {
            u64::from(position.index - first.index)
        } else {
            position.revision.abs_diff(first.revision)
        };
        let guessed = usize::try_from(guess).ok().and_then(|guess| page.get(guess));
        guessed
            .filter(|version| version.position() == position)
            .or_else(|| page.get(search_page_for_position(page, position).ok()?))
    }

    /// Returns the records at and after position `first`, in order.
    pub(super) fn iter_from(&self, first: Position) -> impl Iterator<Item = &SharedRecordVersion> {
        let in_page = self
            .page_for_position(first)
            .map(|(_, page)| &page[search_page_for_position(page, first).unwrap_or_else(|index| index)..]);
        // Search for the later pages lazily, because most callers stop within the first page.
        let later = std::iter::once_with(move || self.pages.range((Excluded(first), Unbounded))).flatten();
        in_page.unwrap_or_default().iter().chain(later.flat_map(|(_, page)| page.iter()))
    }

    /// Returns the last record at or before position `last`.
    pub(super) fn last_record_up_to_position(&self, last: Position) -> Option<&SharedRecordVersion> {
        self.pages
            .range(..=last)
            .rev()
            .flat_map(|(_, page)| page.iter().rev())
            .find(|version| version.position() <= last)
    }

    /// Inserts `version`, replacing any record at the same position.
    pub(super) fn insert(&mut self, version: SharedRecordVersion) {
        let position = version.position();
        let key = self.page_for_position(position).map(|(key, _)| key);
        let is_last = key == self.pages.get_max().map(|(last, _)| *last);
        let Some(page) = key.and_then(|key| self.pages.get_mut(&key)).map(Arc::make_mut) else {
            self.pages.insert(Position::LOWEST, Arc::new(vec![version]));
            self.len += 1;
            return;
        };
        let index = match search_page_for_position(page, position) {
            Ok(index) => return page[index] = version,
            Err(index) => index,
        };
        self.len += 1;
        if page.len() < RECORDS_PER_PAGE_MAX {
            return page.insert(index, version);
        }
        // The page is full. An append starts a new page, so that sequential writes leave full
        // pages. Any other insert splits the page.
        let next = if is_last && index == RECORDS_PER_PAGE_MAX {
            let mut next = Vec::with_capacity(RECORDS_PER_PAGE_MAX);
            next.push(version);
            next
        } else {
            page.insert(index, version);
            page.split_off(RECORDS_PER_PAGE_MAX / 2)
        };
        page.shrink_to_fit();
        self.pages.insert(next[0].position(), Arc::new(next));
    }

    pub(super) fn remove_if(
        &mut self,
        position: Position,
        predicate: impl FnOnce(&RecordVersion) -> bool,
    ) -> Option<SharedRecordVersion> {
        let (key, page) = self.page_for_position(position)?;
        let index = search_page_for_position(page, position).ok().filter(|index| predicate(&page[*index]))?;
        let page = Arc::make_mut(self.pages.get_mut(&key)?);
        let removed = page.remove(index);
        let left = page.len();
        self.len -= 1;
        if left <= page.capacity() / 4 {
            page.shrink_to_fit();
        }
        if left == 0 {
            self.pages.remove(&key);
        } else if left <= RECORDS_PER_PAGE_MAX / 4 {
            self.merge_with_neighbor(key, left);
        }
        Some(removed)
    }

    /// Merges the page at `key`, which has `len` records, with a neighboring page if both are
    /// small. Without merging, a record that remains after compaction has freed its neighbors would
    /// occupy a whole page.
    fn merge_with_neighbor(&mut self, key: Position, len: usize) {
        let fits =
            |(other, page): (&Position, &HistoryPage)| (page.len() + len <= RECORDS_PER_PAGE_MAX / 2).then_some(*other);
        let before = self.pages.range(..key).next_back().and_then(fits);
        let Some(other) = before.or_else(|| self.pages.range(key..).nth(1).and_then(fits)) else { return };
        if let Some((second, first)) = self.pages.remove(&key.max(other)).zip(self.pages.get_mut(&key.min(other))) {
            Arc::make_mut(first).extend(Arc::unwrap_or_clone(second));
        }
    }

    /// Returns the positions whose records differ from `before`, in order, each with its new record
    /// or `None` if it was removed. Skips the pages that both histories share.
    pub(super) fn changes_since<'a>(
        &'a self,
        before: &'a History,
    ) -> impl Iterator<Item = (Position, Option<&'a SharedRecordVersion>)> {
        let pages = || {
            before.pages.diff(&self.pages).map(|change| match change {
                DiffItem::Add(_, new) => (None, Some(new)),
                DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old), Some(new)),
                DiffItem::Remove(_, old) => (Some(old), None),
            })
        };
        let mut old = pages().filter_map(|(old, _)| old).flat_map(|page| page.iter()).peekable();
        let mut new = pages().filter_map(|(_, new)| new).flat_map(|page| page.iter()).peekable();
        std::iter::from_fn(move || {
            loop {
                let order = match (old.peek(), new.peek()) {
                    (Some(old), Some(new)) if SharedRecordVersion::ptr_eq(old, new) => Ordering::Equal,
                    (Some(old), Some(new)) => old.position().cmp(&new.position()),
                    (Some(_), None) => Ordering::Less,
                    (None, _) => Ordering::Greater,
                };
                if order == Ordering::Less {
                    return old.next().map(|gone| (gone.position(), None));
                }
                let version = new.next()?;
                if order == Ordering::Greater || old.next() != Some(version) {
                    return Some((version.position(), Some(version)));
                }
            }
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &SharedRecordVersion> {
        self.pages.values().flat_map(|page| page.iter())
    }
}

impl PartialEq for History {
    fn eq(&self, other: &History) -> bool {
        self.len == other.len && self.changes_since(other).next().is_none()
    }
}

/// Hashes only the records, as the maps of the `imbl` crate do. The number of records is not
/// included, so the caller must hash [`History::len`] separately.
impl Hash for History {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.iter().for_each(|version| (version.position(), &version.record).hash(state));
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter().map(|version| (version.position(), version))).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{BTreeMap, BTreeSet};

    fn nth_position(number: u64) -> Position {
        Position { revision: (number / 3) as i64, index: (number % 3) as u32 }
    }

    fn version(position: Position, ver: u64) -> SharedRecordVersion {
        let record = Record { ver, mod_revision: position.revision, ..Record::default() };
        SharedRecordVersion::new(RecordVersion { record, index: position.index, previous: Position::LOWEST })
    }

    fn history_of(versions: impl Iterator<Item = SharedRecordVersion>) -> History {
        let mut history = History::default();
        versions.for_each(|version| history.insert(version));
        history
    }

    #[test]
    fn the_history_agrees_with_an_ordered_map_after_random_changes() {
        let mut seed = 1u64;
        let mut random_below = |end: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % end
        };
        let mut history = History::default();
        let mut map = BTreeMap::new();
        let mut end = 1;
        for round in 0..240 {
            let history_before = history.clone();
            let map_before = map.clone();
            let start = random_below(end);
            let removals = [0, 2, 10, 10][round / 10 % 4];
            for step in 0..random_below(200) {
                end += u64::from(round % 3 == 0 && removals < 10);
                let position = nth_position([end, random_below(end), start.saturating_sub(step)][round % 3]);
                if random_below(10) < removals {
                    assert_eq!(history.remove_if(position, |_| false), None);
                    assert_eq!(history.remove_if(position, |_| true), map.remove(&position));
                } else {
                    let version = version(position, random_below(2));
                    history.insert(version.clone());
                    map.insert(position, version);
                }
                let position = nth_position(random_below(end + 2));
                assert_eq!(history.get(position), map.get(&position));
                assert_eq!(
                    history.last_record_up_to_position(position),
                    map.range(..=position).next_back().map(|it| it.1)
                );
                assert!(history.iter_from(position).take(40).eq(map.range(position..).take(40).map(|it| it.1)));
            }
            assert!(history.iter().eq(map.values()) && history_before.iter().eq(map_before.values()));
            let positions = BTreeSet::from_iter(map.keys().chain(map_before.keys()));
            let differing = positions.into_iter().filter(|it| map.get(it) != map_before.get(it));
            let expected = Vec::from_iter(differing.map(|it| (*it, map.get(it))));
            for before in [&history_before, &history_of(map_before.values().rev().cloned())] {
                assert_eq!(Vec::from_iter(history.changes_since(before)), expected);
                assert_eq!(history == *before, expected.is_empty());
            }
            assert_eq!(history, history_of(map.values().cloned()));
        }
        assert!(history.pages.len() > 16, "the tree has more than one leaf");
    }

    #[test]
    fn pages_are_full_after_writes_in_order_and_few_after_removals_in_any_order() {
        assert_eq!(size_of::<u64>() + size_of::<RecordVersion>(), 96);
        let full = history_of((0..3200).map(|number| version(nth_position(number), 0)));
        assert!(
            full.pages
                .values()
                .all(|page| (page.len(), page.capacity()) == (RECORDS_PER_PAGE_MAX, RECORDS_PER_PAGE_MAX))
        );
        for stride in [1, 3199, 1237] {
            let mut history = full.clone();
            let to_remove = (0..3200).map(|number| number * stride % 3200).filter(|number| number % 32 != 0);
            to_remove.for_each(|number| drop(history.remove_if(nth_position(number), |_| true)));
            assert!(history.len == 100 && history.pages.len() <= 25, "{} pages", history.pages.len());
        }
    }
}
