//! Lets the reads of one node share their read barriers.
//!
//! A barrier finds a state that has every write which was answered before the barrier began. So it
//! serves all reads that arrived before then, and no later one: a write may have been answered
//! between its beginning and that read. A later read waits for the next barrier.

/// The reads that wait for a barrier. One barrier is under way at a time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Barriers<R> {
    /// The reads of the barrier that is under way.
    under_way: Vec<R>,
    next: Vec<R>,
}

impl<R> Default for Barriers<R> {
    fn default() -> Self {
        Barriers { under_way: Vec::new(), next: Vec::new() }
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

    /// If a barrier is to begin now, returns its reads. Begin it after this call.
    pub fn begin(&mut self) -> Option<&[R]> {
        if !self.under_way.is_empty() || self.next.is_empty() {
            return None;
        }
        std::mem::swap(&mut self.under_way, &mut self.next);
        Some(&self.under_way)
    }

    /// Call this when the barrier has passed or failed. Returns the reads that get its result.
    pub fn end(&mut self) -> Vec<R> {
        std::mem::take(&mut self.under_way)
    }
}
