//! Estimates the memory that the data uses, and how much data and history fit in a memory quota.
//!
//! Nodes use these numbers before they propose a command. Applying an entry never depends on them,
//! so nodes of different releases may compute them differently.

use super::keyspace::KeyTotals;
use super::{Mvcc, Record};
use crate::coverage::StorePoint;

/// The estimated memory of one lease, in bytes.
const LEASE_BYTES: u64 = 448;
/// The memory that deleting a key allocates until the history is compacted, in bytes.
const DELETION_BYTES: u64 = 448;
/// The longest key, in bytes, that [`DELETION_BYTES`] accounts for.
const SHORT_KEY_BYTES: usize = 32;
/// The memory that a deletion uses for each further byte of its key. The key is stored in two
/// snapshot items, whose half-empty pages stay in memory until they are saved.
const KEY_COPIES: u64 = 6;
/// The memory that must remain for the log and for requests while all keys are deleted, in bytes.
/// For a small quota it is 3/8 of the quota.
const WORKING_BYTES: u64 = 128 << 20;

/// Returns the extra memory that deleting `key` needs compared with a short key, in bytes.
pub fn long_key_bytes(key: &[u8]) -> u64 {
    StorePoint::LongKey.hit_if(key.len() > SHORT_KEY_BYTES);
    KEY_COPIES * key.len().saturating_sub(SHORT_KEY_BYTES) as u64
}

/// The estimated memory of a set of keys and leases, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The memory that the keys and leases use while they exist.
    pub data: u64,
    /// The additional memory needed to delete all the keys in one request.
    pub deletion: u64,
}

impl Footprint {
    /// Adds a set of keys. Their size is increased by a quarter, the most that the allocator rounds
    /// up.
    fn add_keys(&mut self, totals: KeyTotals) {
        self.data += totals.bytes + totals.bytes / 4;
        self.deletion += DELETION_BYTES * totals.keys + totals.long_key_bytes;
    }

    /// Adds an existing key.
    pub fn add_record(&mut self, record: &Record) {
        self.add_keys(KeyTotals::of_record(record));
    }

    /// Returns the limit for `data`. It is half of the `quota`, because a node holds two states
    /// while it receives a snapshot. It is lower if there would otherwise be too little memory to
    /// delete all keys at once.
    pub fn data_max(self, quota: u64) -> u64 {
        let working = WORKING_BYTES.min(quota.saturating_mul(3) / 8);
        StorePoint::DeletionLimitsData.hit_if((quota - working).saturating_sub(self.deletion) < quota / 2);
        (quota / 2).min((quota - working).saturating_sub(self.deletion))
    }

    /// Whether the data has reached its limit under this `quota`.
    pub fn fills(self, quota: u64) -> bool {
        self.data >= self.data_max(quota)
    }

    /// Returns the quota at which the data would be exactly at its limit, apart from rounding.
    pub fn quota_needed(self) -> u64 {
        let peak = self.data + self.deletion;
        (2 * self.data).max(peak + WORKING_BYTES.min(peak * 3 / 5))
    }

    /// Returns the limit for the history, normally a quarter of the `quota`. If the operator has
    /// set a retention, the history may instead use the unused part of the data's half, if that is
    /// larger. Either limit is lowered to leave enough memory for deleting all keys.
    pub fn history_max(self, quota: u64, has_retention: bool) -> u64 {
        let unused = if has_retention { (quota / 2).saturating_sub(self.data) } else { 0 };
        let beside_deletion = quota.saturating_sub(self.data + self.deletion);
        StorePoint::RetentionTakesUnused.hit_if(unused > quota / 4);
        (quota / 4).max(unused).min(beside_deletion).max(Footprint::history_min(quota))
    }

    /// Returns the limit for the history while a node is short of memory.
    pub fn history_min(quota: u64) -> u64 {
        quota / 32
    }
}

impl Mvcc {
    /// Estimates the memory of the current keys and leases. Keys last written before feature level
    /// 2 are not included.
    #[doc(hidden)]
    pub fn footprint(&self) -> Footprint {
        let mut footprint = Footprint { data: LEASE_BYTES * self.leases.len() as u64, deletion: 0 };
        footprint.add_keys(self.keyspace.totals);
        footprint
    }

    /// Returns the memory of the current keys and leases in bytes: see [`Footprint::data`].
    #[doc(hidden)]
    pub fn data_bytes(&self) -> u64 {
        self.footprint().data
    }
}
