//! Tells a copy of a disk from the original.
//!
//! Each start of a node is a *run*, or incarnation, with a random number. The node saves that number
//! before its first handshake, and peers remember it. A copy lacks every run of the original that
//! began after the copy was taken.

use serde::{Deserialize, Serialize};

/// How many of the node's most recent starts (runs) are remembered.
const RECENT_RUNS_MAX: usize = 16;

/// The recent starts of a node on one disk, each identified by a random number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Runs {
    count: u64,
    /// The random numbers of the last [`RECENT_RUNS_MAX`] runs, oldest first.
    recent: Vec<u64>,
}

impl Runs {
    pub(super) fn record_start(&mut self, run: u64) {
        self.count = self.count.saturating_add(1);
        self.recent.push(run);
        self.recent.drain(..self.recent.len().saturating_sub(RECENT_RUNS_MAX));
    }

    /// The random number that identifies the node's latest start; `None` if no start is recorded.
    pub fn latest(&self) -> Option<u64> {
        self.recent.last().copied()
    }

    /// Whether this list of starts can be a later state of the list `earlier`, as it is for the
    /// original disk but not for an old copy. That is so if it includes the latest start in
    /// `earlier`, or if so many starts have followed that this start is no longer remembered.
    pub(super) fn is_continuation_of(&self, earlier: &Runs) -> bool {
        let is_forgotten = earlier.count.saturating_add(RECENT_RUNS_MAX as u64) <= self.count;
        is_forgotten || earlier.latest().is_none_or(|run| self.recent.contains(&run))
    }
}
