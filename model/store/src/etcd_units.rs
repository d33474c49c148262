//! Measures the data as etcd's database would hold it. `--quota-backend-bytes` and `dbSize` count
//! in these units, so that a quota which sufficed in etcd suffices here.
//!
//! The result is a little below the size in etcd, whose pages are not completely filled. It is the
//! same at every node that has applied the same entries.

use super::keyspace::record_memory_bytes;
use super::{Mvcc, Record};

/// What etcd stores with each key and value, in bytes: an entry in a page, the revision under which
/// the record is stored, and the record's other fields.
const ETCD_RECORD_OVERHEAD_BYTES: u64 = 48;

/// Converts the memory of `count` records to their size in etcd.
fn memory_to_etcd_bytes(memory_bytes: u64, count: u64) -> u64 {
    let difference = record_memory_bytes(&Record::default()) - ETCD_RECORD_OVERHEAD_BYTES;
    memory_bytes.saturating_sub(count * difference)
}

impl Record {
    /// Returns the size of this record in etcd's database, in bytes.
    pub fn etcd_bytes(&self) -> u64 {
        memory_to_etcd_bytes(record_memory_bytes(self), 1)
    }
}

impl Mvcc {
    /// Returns the size of the current keys in etcd's database, in bytes. Keys last written before
    /// feature level 2 are not included.
    pub fn current_keys_etcd_bytes(&self) -> u64 {
        memory_to_etcd_bytes(self.keyspace.totals.bytes, self.keyspace.totals.keys)
    }

    /// Returns the size of the history in etcd's database, in bytes.
    pub fn history_etcd_bytes(&self) -> u64 {
        let old_records = (self.keyspace.history.len() as u64).saturating_sub(self.keyspace.totals.keys);
        memory_to_etcd_bytes(self.history_bytes(), old_records)
    }
}
