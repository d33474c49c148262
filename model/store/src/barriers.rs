//! Lets the reads of one node share their read barriers.
//!
//! A read barrier yields a state that includes every write acknowledged before the barrier began.
//! It can therefore serve all reads that arrived before it began. A later read must wait for the
//! next barrier, because another write may have been acknowledged in between.

use crate::coverage::StoreCoveragePoint;
use std::collections::BTreeMap;

/// The reads that wait for a read barrier, which confirms that the node's state is up to date.
/// Several barriers may be in progress, and may end in any order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReadBarrierQueue<R> {
    /// The reads of each barrier in progress, by barrier number.
    in_progress: BTreeMap<u64, Vec<R>>,
    /// The reads that wait for the next barrier to begin.
    next: Vec<R>,
}

/// A read barrier that has just begun.
pub struct BegunBarrier<'a, R> {
    /// The number to pass to [`ReadBarrierQueue::end`].
    pub number: u64,
    /// The reads that the barrier serves.
    pub reads: &'a [R],
}

impl<R> Default for ReadBarrierQueue<R> {
    fn default() -> Self {
        ReadBarrierQueue { in_progress: BTreeMap::new(), next: Vec::new() }
    }
}

impl<R> ReadBarrierQueue<R> {
    /// Queues a read for the next barrier, and returns the number of queued reads.
    pub fn join(&mut self, read: R) -> usize {
        self.next.push(read);
        self.next.len()
    }

    /// Keeps only the queued reads whose clients are still waiting.
    pub fn retain(&mut self, is_waiting: impl FnMut(&R) -> bool) {
        self.next.retain(is_waiting);
    }

    /// Assigns the queued reads to a new read barrier, and returns the barrier's number and those
    /// reads. The caller must send the barrier request only after this call, so that the barrier is
    /// later than every read that it serves.
    pub fn begin(&mut self) -> BegunBarrier<'_, R> {
        let number = self.in_progress.last_key_value().map_or(0, |(last, _)| last + 1);
        BegunBarrier { number, reads: self.in_progress.entry(number).or_insert(std::mem::take(&mut self.next)) }
    }

    /// Removes the read barrier `number`, and returns the reads that were waiting for it. Call this
    /// once, when the barrier has passed or failed.
    pub fn end(&mut self, number: u64) -> Vec<R> {
        StoreCoveragePoint::ThirdBarrier.hit_if(self.in_progress.len() >= 3);
        self.in_progress.remove(&number).unwrap_or_default()
    }
}
