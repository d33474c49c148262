//! Decides how much of the history a node proposes to drop.
//!
//! The store knows no time. So each node samples which revision it had when, and proposes a
//! [`Maintenance::Trim`]. The oldest revisions go first, for one of two reasons:
//!
//! - **Age.** They are older than five minutes, and [`HISTORY_BYTES`] remain without them.
//! - **Size.** The history exceeds its limit, or without one its share of the memory quota.
//!   Watchers have had a second to read them, unless the node is short of memory.

use super::limits::HISTORY_BYTES;
use super::record::Revision;
use super::{Footprint, Maintenance, Mvcc};
use std::collections::VecDeque;

/// The [`Mvcc::history_bytes_max`] of a store whose history is kept by age.
pub const BY_AGE: u64 = u64::MAX;
const AGE_MS: u64 = 300_000;
const GRACE_MS: u64 = 1000;
/// Stands for [`GRACE_MS`] while the node is short of memory.
const SHORT_GRACE_MS: u64 = 100;

/// The samples of one node: when it first saw each revision, in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Retention {
    samples: VecDeque<(u64, Revision)>,
    is_by_size_only: bool,
}

impl Retention {
    /// For a node with an [`AutoCompaction`](super::AutoCompaction).
    pub fn by_size_only() -> Retention {
        Retention { is_by_size_only: true, ..Retention::default() }
    }

    /// Notes the `revision` of a state. Take the state before you read the clock.
    pub fn observe(&mut self, now_ms: u64, revision: Revision) {
        if self.samples.back().is_none_or(|(_, last)| *last < revision) {
            self.samples.push_back((now_ms, revision));
        }
        // The newest of the old ones stays.
        self.samples.drain(..self.samples.partition_point(|(at, _)| at + AGE_MS <= now_ms).saturating_sub(1));
    }

    /// The newest revision that is known to have existed at `time`.
    fn at(&self, time: Option<u64>) -> Option<Revision> {
        let earlier = self.samples.partition_point(|(at, _)| Some(*at) <= time);
        Some(self.samples.get(earlier.checked_sub(1)?)?.1)
    }

    /// The trim that is due in `store` under a memory `quota`. It visits the records that go.
    pub fn due(&self, now_ms: u64, store: &Mvcc, quota: u64, is_short: bool) -> Option<Maintenance> {
        let bytes = store.history_bytes();
        let limit = store.history_bytes_max();
        let frees = |keep: u64, last: Option<Revision>| {
            Some(store.revision_that_frees(bytes.checked_sub(keep).filter(|excess| *excess > 0)?, last?))
        };
        let by_size = if is_short {
            frees(Footprint::history_min(quota), self.at(now_ms.checked_sub(SHORT_GRACE_MS)))
        } else {
            // A trim of the newest revision would make another one.
            let last = self.at(now_ms.checked_sub(GRACE_MS)).min(Some(store.revision() - 1));
            let share = store.footprint().history_max(quota, self.is_by_size_only);
            frees(if limit == BY_AGE { share } else { limit }, last)
        };
        // The revision of five minutes ago stays readable.
        let old = self.at(now_ms.checked_sub(AGE_MS)).filter(|_| limit == BY_AGE).filter(|_| !self.is_by_size_only);
        let by_age = frees(HISTORY_BYTES, old).map(|revision| revision - 1);
        by_size.max(by_age).filter(|revision| *revision >= store.compacted()).map(Maintenance::Trim)
    }
}

impl Mvcc {
    /// The oldest revision whose trim frees `bytes` of the history, or else `last`.
    #[doc(hidden)]
    pub fn revision_that_frees(&self, bytes: u64, last: Revision) -> Revision {
        self.keyspace.revision_that_frees(bytes, last)
    }
}
