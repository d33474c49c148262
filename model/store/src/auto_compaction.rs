//! Implements etcd's `--auto-compaction-retention`, with which the operator sets how much history
//! to keep. With this option, [`super::Retention`] no longer trims revisions because of their age,
//! but still trims them if the history is too large.

use super::record::Revision;
use super::retention::RevisionSample;
use super::{Maintenance, Mvcc};
use crate::coverage::StoreCoveragePoint;
use std::collections::VecDeque;

/// The interval between compactions under [`HistoryRetention::Revisions`], in milliseconds.
const COMPACTION_INTERVAL_MS: u64 = 300_000;
/// How many times the store's current revision is recorded in each retention period. A revision may
/// be kept up to one sampling interval longer than required.
const SAMPLES_PER_RETENTION: u64 = 10;

/// How much history the operator wants to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum HistoryRetention {
    /// Keep each revision for this many milliseconds.
    Time(u64),
    /// Keep this many revisions before the current one.
    Revisions(u64),
}

/// Decides when one node proposes an automatic compaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AutoCompaction {
    retention: HistoryRetention,
    /// The revisions sampled so far, oldest first.
    samples: VecDeque<RevisionSample>,
}

impl AutoCompaction {
    /// Creates the state for a node that has just started.
    pub fn new(retention: HistoryRetention) -> AutoCompaction {
        AutoCompaction { retention, samples: VecDeque::new() }
    }

    /// Returns the oldest revision that the configured retention keeps readable. For a retention by
    /// time, the result is the newest sampled revision that is old enough, or 0 if there is none
    /// yet.
    pub fn oldest_revision_to_keep(&self, now_ms: u64, store: &Mvcc) -> Revision {
        StoreCoveragePoint::OldestWanted.hit();
        match self.retention {
            HistoryRetention::Time(ms) => {
                self.samples.iter().rfind(|sample| now_ms - sample.at_ms >= ms).map_or(0, |sample| sample.revision)
            }
            HistoryRetention::Revisions(count) => store.revision().saturating_sub_unsigned(count),
        }
    }

    /// Returns the compaction to propose now (a [`Maintenance::Trim`]), if one is due. Once per
    /// sampling interval, this records the current revision of `store`; between samples it returns
    /// `None`. The caller must obtain `store` before it reads `now_ms` from the clock.
    pub fn due(&mut self, now_ms: u64, store: &Mvcc) -> Option<Maintenance> {
        let (interval_ms, min_age_ms, revisions_kept) = match self.retention {
            HistoryRetention::Time(ms) => (ms / SAMPLES_PER_RETENTION, ms, 0),
            HistoryRetention::Revisions(count) => (COMPACTION_INTERVAL_MS, 0, count),
        };
        if now_ms - self.samples.back().map_or(0, |sample| sample.at_ms) < interval_ms {
            return None;
        }
        self.samples.push_back(RevisionSample { at_ms: now_ms, revision: store.revision() });
        let is_old = |sample: &RevisionSample| now_ms - sample.at_ms >= min_age_ms;
        // Of the samples that are older than the retention, keep only the newest.
        self.samples.drain(..self.samples.partition_point(is_old).saturating_sub(1));
        let oldest =
            self.samples.front().filter(|sample| is_old(sample))?.revision.saturating_sub_unsigned(revisions_kept);
        (oldest > store.compacted().max(1)).then(|| Maintenance::Trim(oldest - 1))
    }
}
