//! Removes tombstones when they fill a store.
//!
//! The option `tombstones_max` limits only their number. A tombstone holds its key twice, so the
//! tombstones of long keys can take more space than the keys did. Deleting keys would then leave a
//! full store full.

use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::Act;
use paxos_runtime::cluster::maintenance::submit_in_shared_session;
use paxos_runtime::host;
use paxos_runtime::node::NodeHandle;
use paxos_store::{Bytes, Command, ItemKey, Mvcc};
use std::sync::Arc;

/// In a nearly full store, the tombstones may take the store's limit divided by this number.
const TOMBSTONE_SHARE_DIVISOR: u64 = 32;
/// The disk space of a tombstone beside the two copies of its key, in bytes.
const TOMBSTONE_OVERHEAD_BYTES: u64 = 40;

/// Returns how many of the tombstones of `store` to keep, or `None` if all fit into `bytes_max`.
/// Half of that space is freed, so that this is not needed after each delete.
fn tombstones_to_keep(store: &Mvcc, bytes_max: u64) -> Option<u64> {
    let after = ItemKey::Deleted(Bytes::default());
    let sizes = store.items(Some(&after)).map_while(|(place, _)| match place {
        ItemKey::Deleted(key) => Some(2 * key.len() as u64 + TOMBSTONE_OVERHEAD_BYTES),
        _ => None,
    });
    let bytes: u64 = sizes.sum();
    (bytes > bytes_max).then(|| (store.tombstones() as f64 * bytes_max as f64 / bytes as f64 / 2.0) as u64)
}

/// Removes the oldest tombstones if this node's store is nearly full, and they exceed their share.
pub(super) async fn collect_if_short_of_space(node: &NodeHandle<Mvcc>, state: Arc<Executor<Mvcc>>) {
    let health_samples = node.health_samples();
    let limit = health_samples.disk_space().0.limit;
    // The stored snapshot may lack a large delete that did not fit, and so be far from the limit.
    let is_short = node.status().borrow().full || health_samples.data_space().live_bytes >= limit / 5 * 4;
    if state.machine.tombstones() == 0 || !is_short {
        return;
    }
    let bytes_max = limit / TOMBSTONE_SHARE_DIVISOR;
    if let Ok(Some(keep)) = host::spawn_blocking(move || tombstones_to_keep(&state.machine, bytes_max)).await
        && submit_in_shared_session(node, Act::Apply(Command::Collect { keep })).await.is_some()
    {
        tracing::info!(keep, "the store is nearly full: removed the oldest tombstones of deleted keys to free space");
    }
}
