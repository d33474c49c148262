//! The steps from one feature level to the next. A caller must take them one at a time, because
//! only the step to level 4 offsets the lease IDs.

use super::{FEATURE_LEVEL_2, FEATURE_LEVEL_3, FEATURE_LEVEL_4};
use crate::{Mvcc, NEWEST_LEVEL, RETAIN_BY_AGE, StoreCoveragePoint, limits};
use std::sync::Arc;

impl Mvcc {
    pub(crate) fn migrate_to(&mut self, level: u32) {
        if level >= FEATURE_LEVEL_2 && self.head.level < FEATURE_LEVEL_2 {
            self.move_users_to_their_table();
            self.head.level = FEATURE_LEVEL_2;
        }
        if level >= FEATURE_LEVEL_3 && self.head.level < FEATURE_LEVEL_3 {
            // From level 3 on, clients are refused while `is_restoring` is set. Level 2 does not
            // refuse them, so a cluster with an unfinished restore may already be in use. Clear the
            // flag, so that the upgrade does not lock those clients out.
            self.head.level = FEATURE_LEVEL_3;
            self.head.is_restoring = false;
            Arc::make_mut(&mut self.quotas).is_upgraded =
                self.revision() > 1 || self.keyspace.key_count_upper_bound() > 0;
            if self.history_bytes_max() == limits::HISTORY_BYTES {
                self.keyspace.counters.history_bytes_max = RETAIN_BY_AGE;
            }
        }
        if level >= FEATURE_LEVEL_4 {
            self.head.level = level.min(NEWEST_LEVEL).max(self.head.level);
        }
    }

    /// The replica calls this after each raise. Only the raise to level 4 has an effect, because a
    /// second offset would make lease IDs too long.
    pub(crate) fn offset_serial_numbers_once(&mut self, cluster_id: u64) {
        if self.head.level == FEATURE_LEVEL_4 {
            self.offset_serial_numbers(cluster_id);
        }
    }

    /// From feature level 4 on, adds an offset, taken from the random cluster ID, to the store's
    /// serial number counter. Lease IDs are derived from this counter. If a cluster is lost and
    /// rebuilt, the lease IDs that clients still hold therefore match no lease of the new cluster.
    pub(crate) fn offset_serial_numbers(&mut self, cluster_id: u64) {
        if self.head.level >= FEATURE_LEVEL_4 {
            StoreCoveragePoint::SerialsSeeded.hit();
            // The modulus keeps a new cluster's lease IDs within 14 digits, the most that Lua's
            // JSON library preserves.
            self.head.last_serial = self.head.last_serial.saturating_add(cluster_id % (1 << 46));
        }
    }
}
