//! Tracks the history that the operator has asked to keep, and whether this node had to drop part
//! of it.

use crate::telemetry::log_throttle;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// The longest time for which a node reports that it compacted revisions earlier than the
/// configured retention allows. The report ends sooner if the revisions would have expired by then
/// anyway.
const EARLY_COMPACTION_WARNING_TTL: Duration = Duration::from_secs(86_400);

/// A compaction that dropped revisions which the retention should have kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EarlyCompaction {
    /// The newest revision that was dropped.
    pub revision: i64,
    /// True if the node lacked memory, false if it lacked disk space.
    pub lacked_memory: bool,
}

impl EarlyCompaction {
    /// Describes which revisions were compacted early and why, for the log and for `kv doctor`.
    pub fn describe(self) -> String {
        let limit = if self.lacked_memory {
            "the part of the memory quota that history may use"
        } else {
            "the store's size limit or the free disk space"
        };
        format!("the revisions up to {} were compacted early: the history did not fit into {limit}", self.revision)
    }
}

/// Detects compactions that drop revisions which the operator has asked to keep.
#[derive(Default)]
pub(crate) struct RetentionMonitor {
    /// The oldest revision that is to stay readable. `None` if no retention is set.
    pub(crate) oldest: Option<i64>,
    loss: Option<(Instant, EarlyCompaction)>,
}

impl RetentionMonitor {
    fn is_revision_within_retention(&self, revision: i64) -> bool {
        self.oldest.is_some_and(|oldest| oldest <= revision)
    }

    /// Records a compaction that was forced by a lack of memory or disk space. Logs a warning if it
    /// dropped a revision that the configured retention should have kept.
    pub(crate) fn record_forced_compaction(&mut self, trim: EarlyCompaction, now: Instant) {
        if self.is_revision_within_retention(trim.revision) {
            self.loss = Some((now, trim));
            log_throttle::warn(
                "the retention is not kept: history was compacted before its retention period ended",
                "retention",
                trim.describe(),
            );
        }
    }

    /// Returns the latest compaction that dropped revisions too early. Returns `None` once those
    /// revisions would have expired anyway, or after [`EARLY_COMPACTION_WARNING_TTL`].
    pub(crate) fn recent_early_compaction(&self, now: Instant) -> Option<EarlyCompaction> {
        self.loss
            .filter(|(at, loss)| {
                now < *at + EARLY_COMPACTION_WARNING_TTL && self.is_revision_within_retention(loss.revision)
            })
            .map(|(_, loss)| loss)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_reported_only_while_the_retention_covers_it() {
        let now = crate::host::now();
        let trim = EarlyCompaction { revision: 5, lacked_memory: true };
        for (oldest_at_trim, oldest_later, expected) in
            [(None, 5, None), (Some(6), 5, None), (Some(5), 5, Some(trim)), (Some(5), 6, None)]
        {
            let mut retention = RetentionMonitor { oldest: oldest_at_trim, loss: None };
            retention.record_forced_compaction(trim, now);
            retention.oldest = Some(oldest_later);
            assert_eq!(
                [now, now + EARLY_COMPACTION_WARNING_TTL].map(|at| retention.recent_early_compaction(at)),
                [expected, None]
            );
        }
    }
}
