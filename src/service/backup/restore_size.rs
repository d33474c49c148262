//! Computes, before a restore begins, how much of each of a node's limits the backup will use.
//!
//! A store keeps its records in the order of their revisions, and a restore writes them in that
//! order. So each page is filled before the next one is begun, and the number of pages follows from
//! the sizes of the records. No store with the same records can have fewer pages.

use paxos_consensus::machine::StateMachine;
use paxos_machine::store::restore_memory_limit;
use paxos_runtime::storage::{EtcdQuota, StoredItem, page_bytes};
use paxos_store::{Item, ItemKey, MemoryFootprint, Mvcc, Position, Record, Revision, TableItem};
use serde::{Deserialize, Serialize};

/// The disk space that a lease takes, in bytes.
const LEASE_DISK_BYTES: u64 = 64;

/// What the data of a backup takes once it is restored.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreSize {
    /// The size of the database's pages, in bytes.
    pub page_bytes: u64,
    /// The size in etcd's units, in bytes.
    etcd_bytes: u64,
    footprint: MemoryFootprint,
}

/// How far a restore may fill a node. `GET /status` reports this.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RestoreLimits {
    /// The limit on [`RestoreSize::page_bytes`].
    pub page_bytes: u64,
    /// `--quota-backend-bytes`, if it is set.
    pub quota_bytes: Option<u64>,
    /// The cluster's memory quota, if it has one.
    pub memory_bytes: Option<u64>,
}

/// One of the [`RestoreLimits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreLimit {
    /// `store_max_mib`, or the file system.
    Pages,
    /// `--quota-backend-bytes`.
    EtcdQuota,
    /// The memory quota.
    Memory,
}

/// How much of one limit a backup needs.
#[derive(Clone, Copy, Debug)]
pub struct RestoreNeed {
    /// The limit in whose units the sizes are given.
    pub limit: RestoreLimit,
    /// What the backup takes.
    pub needed_bytes: u64,
    /// The value of the limit.
    pub available_bytes: u64,
    /// Whether the restore can finish. A backup may fit although it leaves the node full.
    pub fits: bool,
}

impl RestoreSize {
    /// Compares this size with each of the `limits` that is set.
    pub fn compare_with(self, limits: RestoreLimits) -> impl Iterator<Item = RestoreNeed> {
        let quota = limits.quota_bytes.map(EtcdQuota::new).map(|quota| RestoreNeed {
            limit: RestoreLimit::EtcdQuota,
            needed_bytes: self.etcd_bytes,
            available_bytes: quota.bytes(),
            fits: self.etcd_bytes <= quota.restore_limit_bytes(),
        });
        let pages = RestoreNeed {
            limit: RestoreLimit::Pages,
            needed_bytes: self.page_bytes,
            available_bytes: limits.page_bytes,
            fits: self.page_bytes <= limits.page_bytes,
        };
        let memory = limits.memory_bytes.map(|quota| RestoreNeed {
            limit: RestoreLimit::Memory,
            needed_bytes: self.footprint.required_memory_quota(),
            available_bytes: quota,
            fits: !self.footprint.is_at_data_memory_limit(restore_memory_limit(quota)),
        });
        [quota, Some(pages), memory].into_iter().flatten()
    }
}

/// Returns the size of the pages that `store` takes in a new data directory, with its history.
pub fn snapshot_page_bytes(store: &Mvcc) -> u64 {
    let mut buffer = Vec::new();
    page_bytes(store.items(None).map(|(place, item)| StoredItem::of::<Mvcc>(&place, &item, &mut buffer)))
}

/// Adds up the contents of a backup, in any order.
#[derive(Default)]
pub struct RestoreSizeCounter {
    size: RestoreSize,
    records: Vec<(Revision, StoredItem)>,
    buffer: Vec<u8>,
}

impl RestoreSizeCounter {
    /// Adds a key. A tombstone does not count, because a store that lacks space removes it.
    pub fn add_record(&mut self, record: &Record) {
        if !record.exists() {
            return;
        }
        self.size.etcd_bytes += record.etcd_bytes();
        self.size.footprint.add_memory_of_record(record);
        let place = ItemKey::Record(Position { revision: record.mod_revision, index: 0 });
        let item = Item::Table(TableItem::Record(record.clone().into()));
        self.records.push((record.mod_revision, StoredItem::of::<Mvcc>(&place, &item, &mut self.buffer)));
    }

    /// Adds `count` leases.
    pub fn add_leases(&mut self, count: usize) {
        self.size.page_bytes += LEASE_DISK_BYTES * count as u64;
        self.size.footprint.add_memory_of_leases(count);
    }

    /// Returns the total.
    pub fn finish(mut self) -> RestoreSize {
        self.records.sort_by_key(|(revision, _)| *revision);
        self.size.page_bytes += page_bytes(self.records.into_iter().map(|(_, item)| item));
        self.size
    }
}
