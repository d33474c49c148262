//! etcd's `--auto-compaction-retention`: the operator says how much of the history to keep, in
//! place of the rule by age of [`super::Retention`]. The rule by size still holds.

use super::record::Revision;
use super::{Maintenance, Mvcc};
use crate::coverage::StorePoint;
use std::collections::VecDeque;

/// The time between two compactions by the number of revisions, in milliseconds.
const REVISIONS_PAUSE_MS: u64 = 300_000;
/// A revision is kept for at most this part of the retention longer than it must be.
const SAMPLES_PER_RETENTION: u64 = 10;

/// How much of the history is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum HistoryRetention {
    /// The revisions of so many milliseconds.
    Time(u64),
    /// So many revisions before the present one.
    Revisions(u64),
}

/// The samples of one node: which revision it had when, in milliseconds since its start.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AutoCompaction {
    kept: HistoryRetention,
    samples: VecDeque<(u64, Revision)>,
}

impl AutoCompaction {
    /// For a node that has just started.
    pub fn new(kept: HistoryRetention) -> AutoCompaction {
        AutoCompaction { kept, samples: VecDeque::new() }
    }

    /// The oldest revision that the operator wants to be readable, as far as the samples tell.
    pub fn oldest_wanted(&self, now_ms: u64, store: &Mvcc) -> Revision {
        StorePoint::OldestWanted.hit();
        match self.kept {
            HistoryRetention::Time(ms) => {
                self.samples.iter().rfind(|(at, _)| now_ms - at >= ms).map_or(0, |sample| sample.1)
            }
            HistoryRetention::Revisions(count) => store.revision().saturating_sub_unsigned(count),
        }
    }

    /// Samples `store` if it is time, and then returns the trim that is due. Take the state before
    /// you read the clock.
    pub fn due(&mut self, now_ms: u64, store: &Mvcc) -> Option<Maintenance> {
        let (pause, age, behind) = match self.kept {
            HistoryRetention::Time(ms) => (ms / SAMPLES_PER_RETENTION, ms, 0),
            HistoryRetention::Revisions(count) => (REVISIONS_PAUSE_MS, 0, count),
        };
        if now_ms - self.samples.back().map_or(0, |(at, _)| *at) < pause {
            return None;
        }
        self.samples.push_back((now_ms, store.revision()));
        let is_old = |&(at, _): &(u64, Revision)| now_ms - at >= age;
        // The newest of the old ones stays.
        self.samples.drain(..self.samples.partition_point(is_old).saturating_sub(1));
        let oldest = self.samples.front().filter(|sample| is_old(sample))?.1.saturating_sub_unsigned(behind);
        (oldest > store.compacted().max(1)).then(|| Maintenance::Trim(oldest - 1))
    }
}
