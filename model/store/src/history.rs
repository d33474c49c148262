//! The records of all revisions, ordered by their positions.
//!
//! This is an ordered map, and decides nothing. `imbl` leaves its leaves half empty after writes in
//! order, which takes 60 B for each record. So the tree holds pages of records, which take 11 B.
//!
//! # Invariants
//!
//! - No page is empty. Its key is at most its first position, and above all earlier pages.
//! - Where the pages begin depends on the order of the changes. So it has no effect on equality,
//!   the hash or the differences.

use super::record::{Position, Record};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// The most records of a page. The first change of a page that a clone shares copies it.
const PAGE_RECORDS: usize = 32;

/// A record in the history.
#[derive(Clone, Debug, Eq)]
pub(super) struct Version {
    pub(super) record: Record,
    /// With the record's revision, this is its position.
    pub(super) index: u32,
    /// Where the record was that this one replaced. It may have been freed since, so the link is
    /// not stored, and does not tell two versions apart.
    pub(super) previous: Position,
}

/// A record that the history and the index share. This pointer has no weak count, so that a record
/// takes 96 B. The allocator would round any more up to 112 B.
pub(super) type Shared = triomphe::Arc<Version>;

impl Version {
    pub(super) fn position(&self) -> Position {
        Position { revision: self.record.mod_revision, index: self.index }
    }

    /// Whether `linked`, which is at [`Version::previous`], is the record that this one replaced. A
    /// restore may have given a freed position to another key.
    pub(super) fn replaced(&self, linked: &Version) -> bool {
        self.previous < self.position() && linked.record.key == self.record.key
    }
}

impl PartialEq for Version {
    fn eq(&self, other: &Version) -> bool {
        (self.index, &self.record) == (other.index, &other.record)
    }
}

type Page = Arc<Vec<Shared>>;

/// Clones share their memory.
#[derive(Clone, Default, Eq)]
pub(super) struct History {
    pages: OrdMap<Position, Page>,
    len: usize,
}

fn search(page: &[Shared], position: Position) -> Result<usize, usize> {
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

    /// The page that has `position`, or would get it, with its key.
    fn page(&self, position: Position) -> Option<(Position, &Page)> {
        let last = self.pages.get_max().filter(|(key, _)| *key <= position).map(|(key, page)| (key, page));
        last.or_else(|| self.pages.get_prev(&position)).map(|(key, page)| (*key, page))
    }

    pub(super) fn get(&self, position: Position) -> Option<&Shared> {
        let (_, page) = self.page(position)?;
        page.get(search(page, position).ok()?)
    }

    /// The records from `first` on.
    pub(super) fn since(&self, first: Position) -> impl Iterator<Item = &Shared> {
        let in_page = self.page(first).map(|(_, page)| &page[search(page, first).unwrap_or_else(|index| index)..]);
        // Most callers stop within that page, and then the tree is not searched again.
        let later = std::iter::once_with(move || self.pages.range((Excluded(first), Unbounded))).flatten();
        in_page.unwrap_or_default().iter().chain(later.flat_map(|(_, page)| page.iter()))
    }

    /// The last record up to `last`.
    pub(super) fn last_until(&self, last: Position) -> Option<&Shared> {
        self.pages
            .range(..=last)
            .rev()
            .flat_map(|(_, page)| page.iter().rev())
            .find(|version| version.position() <= last)
    }

    /// Adds `version`, in the place of any other at its position.
    pub(super) fn insert(&mut self, version: Shared) {
        let position = version.position();
        let key = self.page(position).map(|(key, _)| key);
        let is_last = key == self.pages.get_max().map(|(last, _)| *last);
        let Some(page) = key.and_then(|key| self.pages.get_mut(&key)).map(Arc::make_mut) else {
            self.pages.insert(Position::LOWEST, Arc::new(vec![version]));
            self.len += 1;
            return;
        };
        let index = match search(page, position) {
            Ok(index) => return page[index] = version,
            Err(index) => index,
        };
        self.len += 1;
        if page.len() < PAGE_RECORDS {
            return page.insert(index, version);
        }
        let next = if is_last && index == PAGE_RECORDS {
            let mut next = Vec::with_capacity(PAGE_RECORDS);
            next.push(version);
            next
        } else {
            page.insert(index, version);
            page.split_off(PAGE_RECORDS / 2)
        };
        page.shrink_to_fit();
        self.pages.insert(next[0].position(), Arc::new(next));
    }

    pub(super) fn remove_if(&mut self, position: Position, predicate: impl FnOnce(&Version) -> bool) -> Option<Shared> {
        let (key, page) = self.page(position)?;
        let index = search(page, position).ok().filter(|index| predicate(&page[*index]))?;
        let page = Arc::make_mut(self.pages.get_mut(&key)?);
        let removed = page.remove(index);
        let left = page.len();
        self.len -= 1;
        if left <= page.capacity() / 4 {
            page.shrink_to_fit();
        }
        if left == 0 {
            self.pages.remove(&key);
        } else if left <= PAGE_RECORDS / 4 {
            self.join_neighbor(key, left);
        }
        Some(removed)
    }

    /// Joins the page at `key`, which has `len` records, with a small neighbor. Otherwise each key
    /// that outlives the writes around it would keep a page.
    fn join_neighbor(&mut self, key: Position, len: usize) {
        let fits = |(other, page): (&Position, &Page)| (page.len() + len <= PAGE_RECORDS / 2).then_some(*other);
        let before = self.pages.range(..key).next_back().and_then(fits);
        let Some(other) = before.or_else(|| self.pages.range(key..).nth(1).and_then(fits)) else { return };
        if let Some((second, first)) = self.pages.remove(&key.max(other)).zip(self.pages.get_mut(&key.min(other))) {
            Arc::make_mut(first).extend(Arc::unwrap_or_clone(second));
        }
    }

    /// The positions whose records differ from those of `before`, in order; `None` for a record
    /// that is gone. It skips the pages that both share.
    pub(super) fn changes<'a>(&'a self, before: &'a History) -> impl Iterator<Item = (Position, Option<&'a Shared>)> {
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
                    (Some(old), Some(new)) if Shared::ptr_eq(old, new) => Ordering::Equal,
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

    pub(super) fn all(&self) -> impl Iterator<Item = &Shared> {
        self.pages.values().flat_map(|page| page.iter())
    }
}

impl PartialEq for History {
    fn eq(&self, other: &History) -> bool {
        self.len == other.len && self.changes(other).next().is_none()
    }
}

/// As with `imbl`, the length is left to the caller.
impl Hash for History {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.all().for_each(|version| (version.position(), &version.record).hash(state));
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.all().map(|version| (version.position(), version))).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{BTreeMap, BTreeSet};

    fn at(number: u64) -> Position {
        Position { revision: (number / 3) as i64, index: (number % 3) as u32 }
    }

    fn version(position: Position, ver: u64) -> Shared {
        let record = Record { ver, mod_revision: position.revision, ..Record::default() };
        Shared::new(Version { record, index: position.index, previous: Position::LOWEST })
    }

    fn of(versions: impl Iterator<Item = Shared>) -> History {
        let mut history = History::default();
        versions.for_each(|version| history.insert(version));
        history
    }

    #[test]
    fn it_answers_as_an_ordered_map_does_after_any_changes() {
        let mut seed = 1u64;
        let mut below = |end: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % end
        };
        let mut history = History::default();
        let mut map = BTreeMap::new();
        let mut end = 1;
        for round in 0..240 {
            let history_before = history.clone();
            let map_before = map.clone();
            let start = below(end);
            let removals = [0, 2, 10, 10][round / 10 % 4];
            for step in 0..below(200) {
                end += u64::from(round % 3 == 0 && removals < 10);
                let position = at([end, below(end), start.saturating_sub(step)][round % 3]);
                if below(10) < removals {
                    assert_eq!(history.remove_if(position, |_| false), None);
                    assert_eq!(history.remove_if(position, |_| true), map.remove(&position));
                } else {
                    let version = version(position, below(2));
                    history.insert(version.clone());
                    map.insert(position, version);
                }
                let position = at(below(end + 2));
                assert_eq!(history.get(position), map.get(&position));
                assert_eq!(history.last_until(position), map.range(..=position).next_back().map(|it| it.1));
                assert!(history.since(position).take(40).eq(map.range(position..).take(40).map(|it| it.1)));
            }
            assert!(history.all().eq(map.values()) && history_before.all().eq(map_before.values()));
            let positions = BTreeSet::from_iter(map.keys().chain(map_before.keys()));
            let differing = positions.into_iter().filter(|it| map.get(it) != map_before.get(it));
            let expected = Vec::from_iter(differing.map(|it| (*it, map.get(it))));
            for before in [&history_before, &of(map_before.values().rev().cloned())] {
                assert_eq!(Vec::from_iter(history.changes(before)), expected);
                assert_eq!(history == *before, expected.is_empty());
            }
            assert_eq!(history, of(map.values().cloned()));
        }
        assert!(history.pages.len() > 16, "the tree has more than one leaf");
    }

    #[test]
    fn pages_are_full_after_writes_in_order_and_few_after_removals_in_any_order() {
        assert_eq!(size_of::<u64>() + size_of::<Version>(), 96);
        let full = of((0..3200).map(|number| version(at(number), 0)));
        assert!(full.pages.values().all(|page| (page.len(), page.capacity()) == (PAGE_RECORDS, PAGE_RECORDS)));
        for stride in [1, 3199, 1237] {
            let mut history = full.clone();
            let doomed = (0..3200).map(|number| number * stride % 3200).filter(|number| number % 32 != 0);
            doomed.for_each(|number| drop(history.remove_if(at(number), |_| true)));
            assert!(history.len == 100 && history.pages.len() <= 25, "{} pages", history.pages.len());
        }
    }
}
