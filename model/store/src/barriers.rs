//! Lets the reads of one node share their read barriers.
//!
//! A barrier finds a state that has every write which was answered before the barrier began. So it
//! serves all reads that arrived before then, and no later one: a write may have been answered
//! between its beginning and that read. A later read waits for the next barrier.

use crate::coverage::StorePoint;
use std::collections::BTreeMap;

/// The reads that wait for a barrier. Several barriers may be under way, and end in any order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Barriers<R> {
    /// The reads of each barrier that is under way, by its number.
    under_way: BTreeMap<u64, Vec<R>>,
    next: Vec<R>,
}

impl<R> Default for Barriers<R> {
    fn default() -> Self {
        Barriers { under_way: BTreeMap::new(), next: Vec::new() }
    }
}

impl<R> Barriers<R> {
    /// Adds a read that has arrived, and returns how many wait for the next barrier.
    pub fn join(&mut self, read: R) -> usize {
        self.next.push(read);
        self.next.len()
    }

    /// Forgets the reads whose clients have given up before their barrier began.
    pub fn retain(&mut self, waits: impl FnMut(&R) -> bool) {
        self.next.retain(waits);
    }

    /// Returns the number of the next barrier, and its reads. Begin it after this call.
    pub fn begin(&mut self) -> (u64, &[R]) {
        let number = self.under_way.last_key_value().map_or(0, |(last, _)| last + 1);
        (number, self.under_way.entry(number).or_insert(std::mem::take(&mut self.next)))
    }

    /// Call this once when a barrier has passed or failed. Returns the reads that get its result.
    pub fn end(&mut self, number: u64) -> Vec<R> {
        StorePoint::ThirdBarrier.hit_if(self.under_way.len() >= 3);
        self.under_way.remove(&number).unwrap_or_default()
    }
}
