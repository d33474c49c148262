//! An interner: an append-only table that identifies each distinct item by a number.

use dashmap::DashMap;
use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher};

/// A map that several threads share.
pub(crate) type SharedMap<K, V> = DashMap<K, V, FxBuildHasher>;

/// Stores each distinct item once, and numbers the items in the order of insertion.
///
/// Two items have the same number exactly if they are equal. Hashes only speed up the search, so a
/// poor `Hash` implementation cannot make two different items collide.
pub struct Arena<T> {
    items: boxcar::Vec<T>,
    index: SharedMap<u64, SmallVec<u32, 2>>,
}

impl<T: Eq + Hash> Default for Arena<T> {
    fn default() -> Self {
        Arena { items: boxcar::Vec::new(), index: SharedMap::default() }
    }
}

impl<T: Eq + Hash> Arena<T> {
    /// Creates an empty arena.
    pub fn new() -> Self {
        Arena::default()
    }

    /// Returns the number of `item`, and stores the item if it is new.
    pub fn intern(&self, item: T) -> u32 {
        let mut numbers = self.index.entry(FxBuildHasher.hash_one(&item)).or_default();
        if let Some(number) = numbers.iter().find(|number| self.items[**number as usize] == item) {
            return *number;
        }
        let number = index_to_u32(self.items.push(item));
        numbers.push(number);
        number
    }

    /// Returns the item for which [`Arena::intern`] has returned `number`.
    #[inline]
    pub fn get(&self, number: u32) -> &T {
        &self.items[number as usize]
    }

    /// Returns the number of distinct items.
    pub(crate) fn len(&self) -> usize {
        self.items.count()
    }
}

/// Returns a hash of `item` that is the same in every process.
pub fn stable_hash(item: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    item.hash(&mut hasher);
    hasher.finish()
}

/// Converts an index to a `u32`.
///
/// # Panics
///
/// If the index is 2^30 or more. The two high bits must stay free, because the input of a step is
/// encoded in one `u32`, whose high bits say whether the input is a message, a timer or a restart.
pub(crate) fn index_to_u32(index: usize) -> u32 {
    assert!(index < 1 << 30, "the model checker has more than 2^30 distinct values of one kind, too many to number");
    index as u32
}
