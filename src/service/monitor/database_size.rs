//! Computes the database size that is reported to etcd's tools. They compare it with the quota, and
//! expect it to fall after deletes and compactions.
//!
//! The size of the files is unsuitable: they never shrink, they include the log, and an idle node
//! frees their pages only at its next snapshot. The size is therefore derived from the applied
//! state, in the units in which `--quota-backend-bytes` counts.

use paxos_runtime::host;
use paxos_store::{Mvcc, Revision};
use std::sync::Arc;
use tokio::sync::Mutex;

/// The size of a database page, in bytes. It is also the smallest database size that is reported,
/// because scripts divide by that size and would fail on 0.
pub(super) const PAGE_BYTES: u64 = 4096;

/// Caches the size of the data at the compacted revision
/// ([`Mvcc::unreadable_bytes_at_compacted_revision`]), since computing that size is slow after a
/// large delete.
#[derive(Default)]
pub(super) struct RecordSizeCache(Arc<Mutex<SizeAtCompactRevision>>);

#[derive(Default)]
struct SizeAtCompactRevision {
    revision: Revision,
    bytes: u64,
}

impl RecordSizeCache {
    /// Returns the size of the keys and the readable history, in bytes. Returns `None` if the
    /// node stops.
    pub(super) async fn measure_keys_and_history_bytes(&self, store: &Mvcc) -> Option<u64> {
        let mut cached = self.0.clone().lock_owned().await;
        if cached.revision != store.compacted() {
            let store = store.clone();
            let count = move || {
                *cached = SizeAtCompactRevision {
                    revision: store.compacted(),
                    bytes: store.unreadable_bytes_at_compacted_revision(),
                };
                cached
            };
            cached = host::spawn_blocking(count).await.ok()?;
        }
        let readable = store.history_bytes().saturating_sub(cached.bytes) as f64 / store.history_bytes().max(1) as f64;
        Some(store.current_keys_etcd_bytes() + (store.history_etcd_bytes() as f64 * readable) as u64)
    }
}

/// Returns etcd's `dbSize` and `dbSizeInUse`, which are equal here. `record_bytes` is the size of
/// the keys and their uncompacted history. If it is `None`, the result is `physical_bytes`, the
/// size on disk.
pub(super) fn database_bytes(record_bytes: Option<u64>, physical_bytes: u64) -> u64 {
    record_bytes.map_or(physical_bytes, |bytes| bytes.max(1).next_multiple_of(PAGE_BYTES))
}
