//! The memory that the data takes, and how much data and history fit into a memory quota.
//!
//! Nodes use these numbers before they propose a command. Applying an entry never depends on them,
//! so nodes of different releases may compute them differently.

use super::keyspace::weight;
use super::{Mvcc, Record};
use crate::coverage::StorePoint;

/// The memory of a lease, in bytes.
const LEASE_BYTES: u64 = 448;
/// The memory that deleting a key allocates until the history is compacted, in bytes.
const DELETION_BYTES: u64 = 448;
/// That covers a key of this length.
const SHORT_KEY_BYTES: usize = 32;
/// A deletion has its key in two items. Their half-empty pages are in memory until they are saved.
const KEY_COPIES: u64 = 6;
/// A deletion of all keys leaves this much of the quota to the log and the requests, or 3/8 of a
/// small quota.
const WORKING_BYTES: u64 = 128 << 20;

/// The memory that the deletion of `key` takes beyond that of a short one, in bytes.
pub fn long_key_bytes(key: &[u8]) -> u64 {
    StorePoint::LongKey.hit_if(key.len() > SHORT_KEY_BYTES);
    KEY_COPIES * key.len().saturating_sub(SHORT_KEY_BYTES) as u64
}

/// The memory of some keys and leases, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// What they take while they exist.
    pub data: u64,
    /// What deleting all the keys in one request allocates in addition.
    pub deletion: u64,
}

impl Footprint {
    /// The allocator rounds a size up by a quarter at most.
    fn add_keys(&mut self, [keys, bytes, of_long_keys]: [u64; 3]) {
        self.data += bytes + bytes / 4;
        self.deletion += DELETION_BYTES * keys + of_long_keys;
    }

    /// Counts a key that exists.
    pub fn add_record(&mut self, record: &Record) {
        self.add_keys([1, weight(record), long_key_bytes(&record.key)]);
    }

    /// The limit of `data`. It is half of the `quota`, since a node holds two states while it
    /// receives a snapshot. It is lower if the keys could otherwise not be deleted at once.
    pub fn data_max(self, quota: u64) -> u64 {
        let working = WORKING_BYTES.min(quota.saturating_mul(3) / 8);
        StorePoint::DeletionLimitsData.hit_if((quota - working).saturating_sub(self.deletion) < quota / 2);
        (quota / 2).min((quota - working).saturating_sub(self.deletion))
    }

    /// Whether a node with this `quota` can take no more data.
    pub fn fills(self, quota: u64) -> bool {
        self.data >= self.data_max(quota)
    }

    /// The largest quota that the data fills, apart from rounding.
    pub fn quota_needed(self) -> u64 {
        let peak = self.data + self.deletion;
        (2 * self.data).max(peak + WORKING_BYTES.min(peak * 3 / 5))
    }

    /// The limit of the history: a quarter of the `quota`. If the operator has set a retention, it
    /// is what the data leaves of its half, if that is more. Both yield to a deletion of all keys.
    pub fn history_max(self, quota: u64, has_retention: bool) -> u64 {
        let unused = if has_retention { (quota / 2).saturating_sub(self.data) } else { 0 };
        let beside_deletion = quota.saturating_sub(self.data + self.deletion);
        StorePoint::RetentionTakesUnused.hit_if(unused > quota / 4);
        (quota / 4).max(unused).min(beside_deletion).max(Footprint::history_min(quota))
    }

    /// The limit of the history while a node is short of memory.
    pub fn history_min(quota: u64) -> u64 {
        quota / 32
    }
}

impl Mvcc {
    /// The memory of the present keys and the leases. It lacks keys from before feature level 2.
    #[doc(hidden)]
    pub fn footprint(&self) -> Footprint {
        let mut footprint = Footprint { data: LEASE_BYTES * self.leases.len() as u64, deletion: 0 };
        footprint.add_keys(self.keyspace.present);
        footprint
    }

    /// See [`Footprint::data`].
    #[doc(hidden)]
    pub fn data_bytes(&self) -> u64 {
        self.footprint().data
    }
}
