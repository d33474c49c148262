//! Detects that a node was started on a copy of its disk, and not on the original.
//!
//! Each start of a node is a *run*, or incarnation, with a random number. The node saves that
//! number before its first handshake, and peers remember it. A copy lacks every run of the original
//! that began after the copy was taken.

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

    /// The random numbers of the remembered starts before the latest.
    pub(super) fn earlier(&self) -> impl Iterator<Item = u64> {
        self.recent.iter().copied().rev().skip(1)
    }

    /// Whether `run` is one of the remembered starts.
    pub(super) fn contains(&self, run: u64) -> bool {
        self.recent.contains(&run)
    }

    /// Whether this history of node starts can be a continuation of the history `earlier`. That is
    /// true for the original disk, but not for an old copy.
    ///
    /// A history is a continuation if it includes the latest start of `earlier`. It is also assumed
    /// to be one if it has so many later starts that it no longer remembers that start.
    pub(super) fn can_continue_history(&self, earlier: &Runs) -> bool {
        let is_forgotten = earlier.count.saturating_add(RECENT_RUNS_MAX as u64) <= self.count;
        is_forgotten || earlier.latest().is_none_or(|run| self.recent.contains(&run))
    }
}
