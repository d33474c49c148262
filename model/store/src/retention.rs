//! Decides how much of the history a node proposes to drop.
//!
//! The store has no clock. Each node therefore samples the revision over time, and proposes a
//! [`Maintenance::Trim`]. The oldest revisions are dropped first, for one of two reasons:
//!
//! - **Age.** They are older than five minutes, and at least [`OLD_HISTORY_BYTES`] of history
//!   remain without them.
//! - **Size.** The history exceeds its configured limit or, if there is none, its share of the
//!   memory quota. Watchers first get a second to read the revisions, or less if the node is short
//!   of memory.

use super::record::Revision;
use super::{Maintenance, MemoryFootprint, Mvcc};
use std::collections::VecDeque;

/// The value of [`Mvcc::history_bytes_max`] that means "no fixed limit; trim the history by age".
pub const RETAIN_BY_AGE: u64 = u64::MAX;
/// The age at which a revision may be trimmed, in milliseconds.
const REVISION_AGE_BEFORE_TRIM_MS: u64 = 300_000;
/// How much history a node keeps however old it is, in bytes. etcd keeps all history until a client
/// compacts it, and this is its default quota.
pub const OLD_HISTORY_BYTES: u64 = 2 << 30;
/// The minimum age of a revision that is trimmed because the history is too large, in milliseconds.
/// It gives watchers time to read the revision's events.
const TRIM_GRACE_FOR_WATCHERS_MS: u64 = 1000;
/// The time that watchers get to read a revision before it is trimmed, in milliseconds, while the
/// node is short of memory.
const TRIM_GRACE_ON_LOW_MEMORY_MS: u64 = 100;

/// A sample of the store's revision, with the time at which the node took the sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct RevisionSample {
    /// The time on the node's clock, in milliseconds.
    pub(super) at_ms: u64,
    pub(super) revision: Revision,
}

/// Decides when one node proposes to trim the history.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HistoryTrimScheduler {
    /// When the node first saw each revision, oldest first.
    samples: VecDeque<RevisionSample>,
    is_by_size_only: bool,
    old_history_bytes: u64,
}

impl HistoryTrimScheduler {
    /// Creates a `HistoryTrimScheduler` that trims the history only when it is too large, never
    /// because it is old. Use it on a node where an [`AutoCompaction`](super::AutoCompaction)
    /// decides how long revisions are kept.
    pub fn by_size_only() -> HistoryTrimScheduler {
        HistoryTrimScheduler { is_by_size_only: true, ..HistoryTrimScheduler::keeping(0) }
    }

    /// Creates a `HistoryTrimScheduler` that keeps `old_history_bytes` of history however old it
    /// is. A node passes [`OLD_HISTORY_BYTES`].
    pub fn keeping(old_history_bytes: u64) -> HistoryTrimScheduler {
        HistoryTrimScheduler { samples: VecDeque::new(), is_by_size_only: false, old_history_bytes }
    }

    /// Records that the store had reached `revision` by the time `now_ms`. The caller must read the
    /// revision first and the clock afterwards, so that the revision never appears older than it
    /// is.
    pub fn observe(&mut self, now_ms: u64, revision: Revision) {
        if self.samples.back().is_none_or(|last| last.revision < revision) {
            self.samples.push_back(RevisionSample { at_ms: now_ms, revision });
        }
        // Of the samples that are older than `REVISION_AGE_BEFORE_TRIM_MS`, keep only the newest.
        let expired = self
            .samples
            .partition_point(|&RevisionSample { at_ms: at, .. }| at + REVISION_AGE_BEFORE_TRIM_MS <= now_ms);
        self.samples.drain(..expired.saturating_sub(1));
    }

    /// Returns the newest revision that is known to have existed at `time`.
    fn newest_revision_at_time(&self, time: Option<u64>) -> Option<Revision> {
        let earlier = self.samples.partition_point(|sample| Some(sample.at_ms) <= time);
        Some(self.samples.get(earlier.checked_sub(1)?)?.revision)
    }

    /// Returns the [`Maintenance::Trim`] that the node must propose to keep the history of `store`
    /// within its limits, if any. `quota` is the memory quota in bytes, and `is_low_on_memory` says
    /// whether the node is short of memory. The call visits the records that the trim would drop.
    pub fn due(&self, now_ms: u64, store: &Mvcc, quota: u64, is_low_on_memory: bool) -> Option<Maintenance> {
        let bytes = store.history_bytes();
        let limit = store.history_bytes_max();
        let revision_to_trim =
            |bytes_to_keep: u64, last: Option<Revision>| {
                Some(store.compaction_revision_for_bytes(
                    bytes.checked_sub(bytes_to_keep).filter(|excess| *excess > 0)?,
                    last?,
                ))
            };
        let by_size = if is_low_on_memory {
            revision_to_trim(
                MemoryFootprint::history_memory_min(quota),
                self.newest_revision_at_time(now_ms.checked_sub(TRIM_GRACE_ON_LOW_MEMORY_MS)),
            )
        } else {
            // Never trim the current revision, because the store would then advance to a new, empty
            // revision.
            let last = self
                .newest_revision_at_time(now_ms.checked_sub(TRIM_GRACE_FOR_WATCHERS_MS))
                .min(Some(store.revision() - 1));
            let quota_share = store.memory_footprint().history_memory_max(quota, self.is_by_size_only);
            revision_to_trim(if limit == RETAIN_BY_AGE { quota_share } else { limit }, last)
        };
        // Keep the revision that was current `REVISION_AGE_BEFORE_TRIM_MS` (five minutes) ago
        // readable: trim only the revisions before it.
        let oldest_kept = self
            .newest_revision_at_time(now_ms.checked_sub(REVISION_AGE_BEFORE_TRIM_MS))
            .filter(|_| limit == RETAIN_BY_AGE)
            .filter(|_| !self.is_by_size_only);
        let by_age = revision_to_trim(self.old_history_bytes, oldest_kept).map(|revision| revision - 1);
        by_size.max(by_age).filter(|revision| *revision >= store.compacted()).map(Maintenance::Trim)
    }
}

impl Mvcc {
    /// Returns the lowest revision up to which the history must be trimmed to free the given number
    /// of bytes. The result is at most `last`.
    pub fn compaction_revision_for_bytes(&self, bytes: u64, last: Revision) -> Revision {
        self.keyspace.compaction_revision_for_bytes(bytes, last)
    }
}
