//! Estimates the memory that the data uses, and how much data and history fit in a memory quota.
//!
//! Nodes use these numbers before they propose a command. Applying an entry never depends on them,
//! so nodes of different releases may compute them differently.

use super::keyspace::KeyCountAndSize;
use super::{Mvcc, Record};
use crate::coverage::StoreCoveragePoint;

/// The estimated memory of one lease, in bytes.
const MEMORY_BYTES_PER_LEASE: u64 = 448;
/// The memory that the record of one deleted key takes until the history is compacted, in bytes.
const MEMORY_BYTES_PER_DELETION: u64 = 448;
/// Deleting a key of up to this many bytes costs [`MEMORY_BYTES_PER_DELETION`] of memory. A longer
/// key costs more: see [`long_key_deletion_bytes`].
const SHORT_KEY_BYTES_MAX: usize = 32;
/// The extra memory that deleting a long key needs, in bytes per key byte beyond
/// [`SHORT_KEY_BYTES_MAX`]. The factor is this large because the key is copied twice for the next
/// snapshot, and the copies are held in half-empty pages until they are saved.
const DELETION_MEMORY_PER_KEY_BYTE: u64 = 6;
/// The memory to keep free for the log and for other requests while one request deletes all keys,
/// in bytes. Under a small memory quota, the amount is capped at 3/8 of the quota.
const RESERVED_MEMORY_BYTES: u64 = 128 << 20;

/// Returns how many more bytes of memory are needed to delete `key` than to delete a key of at most
/// 32 bytes.
pub fn extra_memory_to_delete_key(key: &[u8]) -> u64 {
    StoreCoveragePoint::LongKey.hit_if(key.len() > SHORT_KEY_BYTES_MAX);
    DELETION_MEMORY_PER_KEY_BYTE * key.len().saturating_sub(SHORT_KEY_BYTES_MAX) as u64
}

/// The estimated memory of a set of keys and leases, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryFootprint {
    /// The memory that the keys and leases use while they exist.
    pub data: u64,
    /// The additional memory needed to delete all the keys in one request.
    pub deletion: u64,
}

impl MemoryFootprint {
    /// Adds the memory of a set of keys to the estimate. Their size is increased by a quarter,
    /// because the allocator may round allocations up by that much.
    fn add_memory_of_keys(&mut self, totals: KeyCountAndSize) {
        self.data += totals.bytes + totals.bytes / 4;
        self.deletion += MEMORY_BYTES_PER_DELETION * totals.keys + totals.long_key_deletion_bytes;
    }

    /// Adds the memory of one existing key to the estimate.
    pub fn add_memory_of_record(&mut self, record: &Record) {
        self.add_memory_of_keys(KeyCountAndSize::of_record(record));
    }

    /// Adds the memory of `count` leases to the estimate.
    pub fn add_memory_of_leases(&mut self, count: usize) {
        self.data += MEMORY_BYTES_PER_LEASE * count as u64;
    }

    /// Returns the most memory that the keys and leases may use under this memory `quota`, in
    /// bytes. The limit is half of the quota, because a node holds two copies of the store while it
    /// receives a snapshot. The limit is lower if too little memory would remain to delete all keys
    /// at once.
    pub fn data_memory_max(self, quota: u64) -> u64 {
        let working = RESERVED_MEMORY_BYTES.min(quota.saturating_mul(3) / 8);
        StoreCoveragePoint::DeletionLimitsData.hit_if((quota - working).saturating_sub(self.deletion) < quota / 2);
        (quota / 2).min((quota - working).saturating_sub(self.deletion))
    }

    /// Whether the keys and leases use all the memory that [`MemoryFootprint::data_memory_max`]
    /// allows under this memory `quota`.
    pub fn is_at_data_memory_limit(self, quota: u64) -> bool {
        self.data >= self.data_memory_max(quota)
    }

    /// Returns the smallest memory quota, in bytes, that holds these keys and leases. It is the
    /// inverse of [`MemoryFootprint::data_memory_max`], apart from rounding.
    pub fn required_memory_quota(self) -> u64 {
        let peak = self.data + self.deletion;
        (2 * self.data).max(peak + RESERVED_MEMORY_BYTES.min(peak * 3 / 5))
    }

    /// Returns the maximum memory for the history of revisions, in bytes.
    ///
    /// The limit is normally a quarter of the memory `quota`. With a configured history retention
    /// (`has_retention`), it rises to half of the quota minus the current data, if that is more.
    /// The limit is lowered if too little memory would remain to delete all keys.
    pub fn history_memory_max(self, quota: u64, has_retention: bool) -> u64 {
        let unused = if has_retention { (quota / 2).saturating_sub(self.data) } else { 0 };
        let beside_deletion = quota.saturating_sub(self.data + self.deletion);
        StoreCoveragePoint::RetentionTakesUnused.hit_if(unused > quota / 4);
        (quota / 4).max(unused).min(beside_deletion).max(MemoryFootprint::history_memory_min(quota))
    }

    /// Returns the number of leases at which a node with this memory `quota` refuses grants, from
    /// feature level 5 on. That many leases take a quarter of the quota.
    pub fn leases_max(quota: u64) -> usize {
        (quota / 4 / MEMORY_BYTES_PER_LEASE) as usize
    }

    /// Returns the size in bytes to which a node trims the history while it is short of memory.
    pub fn history_memory_min(quota: u64) -> u64 {
        quota / 32
    }
}

impl Mvcc {
    /// Estimates the memory of the current keys and leases. Keys last written before feature level
    /// 2 are not included.
    pub fn memory_footprint(&self) -> MemoryFootprint {
        let mut footprint = MemoryFootprint::default();
        footprint.add_memory_of_leases(self.lease_count());
        footprint.add_memory_of_keys(self.keyspace.totals);
        footprint
    }

    /// Returns the memory of the current keys and leases in bytes: see [`MemoryFootprint::data`].
    pub fn data_memory_bytes(&self) -> u64 {
        self.memory_footprint().data
    }
}
