//! Computes the database size that is reported to etcd's tools. They compare it with the quota, and
//! expect it to fall after deletes and compactions.
//!
//! The size of the files is unsuitable: they never shrink, they include the log, and an idle node
//! frees their pages only at its next snapshot. The size is therefore derived from the applied
//! state.

use crate::service::node::Node;
use paxos_model::mvcc::{Mvcc, Revision};
use paxos_runtime::host;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The size of a database page, in bytes. It is also the smallest database size that is reported,
/// because scripts divide by that size and would fail on 0.
pub(super) const PAGE_BYTES: u64 = 4096;

/// etcd's `dbSize` and `dbSizeInUse`, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct DatabaseSize {
    pub(crate) total: u64,
    pub(crate) in_use: u64,
}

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
    /// Returns the size of the keys and the readable history, in bytes. Returns `None` unless
    /// `node` is configured to behave like etcd.
    pub(super) async fn measure_keys_and_history_bytes(&self, node: &Node, store: &Mvcc) -> Option<u64> {
        if !node.deployment.serving.is_like_etcd {
            return None;
        }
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
        Some(store.current_keys_disk_bytes() + store.history_bytes().saturating_sub(cached.bytes))
    }
}

impl DatabaseSize {
    /// Computes the sizes to report from `record_bytes`, the size of the keys and their uncompacted
    /// history. If `record_bytes` is `None`, both reported sizes are `physical_bytes`, the size on
    /// disk.
    pub(super) fn new(node: &Node, record_bytes: Option<u64>, physical_bytes: u64) -> DatabaseSize {
        let Some(record_bytes) = record_bytes else {
            return DatabaseSize { total: physical_bytes, in_use: physical_bytes };
        };
        let usage = node.health_samples().disk_space().0;
        // `record_bytes` overestimates small records, so limit it to the space that is in use on
        // disk.
        let in_use = record_bytes.min(usage.used).max(1).next_multiple_of(PAGE_BYTES);
        // The quota counts whole database pages, which may be half empty. Near the quota, report
        // the size of the used pages rather than of the records, so that alerts fire before the
        // quota is reached.
        let is_near_quota = usage.used >= usage.limit / 3 * 2;
        DatabaseSize { total: if is_near_quota { usage.used.clamp(in_use, 2 * in_use) } else { in_use }, in_use }
    }
}
