//! The size of the database, as etcd's tools compare it with the quota and expect it to fall.
//!
//! The files cannot tell it: they never shrink, they include the log, and an idle node frees their
//! pages only with its next snapshot. So the size follows the applied state.

use crate::service::node::Node;
use paxos_model::mvcc::{Mvcc, Revision};
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

/// No database is smaller. Scripts divide by its size.
pub(super) const PAGE_BYTES: u64 = 4096;

/// etcd's `dbSize` and `dbSizeInUse`, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct DatabaseSize {
    pub(crate) total: u64,
    pub(crate) in_use: u64,
}

/// Caches [`Mvcc::compacted_revision_bytes`] with its revision, since a large delete makes it slow.
#[derive(Default)]
pub(super) struct RecordBytes(Arc<Mutex<(Revision, u64)>>);

impl RecordBytes {
    /// The size of the keys and of the readable history. `None` unless `node` is like etcd.
    pub(super) async fn of(&self, node: &Node, store: &Mvcc) -> Option<u64> {
        if !node.deployment.serving.is_like_etcd {
            return None;
        }
        let mut cached = self.0.clone().lock_owned().await;
        if cached.0 != store.compacted() {
            let store = store.clone();
            let count = move || {
                *cached = (store.compacted(), store.compacted_revision_bytes());
                cached
            };
            cached = spawn_blocking(count).await.ok()?;
        }
        Some(store.present_bytes() + store.history_bytes().saturating_sub(cached.1))
    }
}

impl DatabaseSize {
    /// Without [`RecordBytes`], both sizes are the `physical_bytes`.
    pub(super) fn of(node: &Node, record_bytes: Option<u64>, physical_bytes: u64) -> DatabaseSize {
        let Some(record_bytes) = record_bytes else {
            return DatabaseSize { total: physical_bytes, in_use: physical_bytes };
        };
        let usage = node.vitals().space().0;
        // A small record takes less on the disk than it counts for.
        let in_use = record_bytes.min(usage.used).max(1).next_multiple_of(PAGE_BYTES);
        // The quota counts whole pages, which may be half empty. Alerts must fire before it is hit.
        let is_near_quota = usage.used >= usage.limit / 3 * 2;
        DatabaseSize { total: if is_near_quota { usage.used.clamp(in_use, 2 * in_use) } else { in_use }, in_use }
    }
}
