//! Proposes to remove tombstones when there are too many, or when they take too much memory or disk
//! space: see [`TombstoneLimits`].

use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::Act;
use paxos_runtime::cluster::maintenance::submit_in_shared_session;
use paxos_runtime::host;
use paxos_runtime::node::NodeHandle;
use paxos_store::{Mvcc, TombstoneLimits};
use std::sync::Arc;

/// Tombstones may take the memory quota divided by this number, and as much of a nearly full disk.
const TOMBSTONE_SHARE_DIVISOR: u64 = 32;
/// A command that removed more tombstones would delay the heartbeats of the nodes that apply it.
const TOMBSTONES_PER_COMMAND_MAX: usize = 4096;

/// Removes some of the oldest tombstones if they exceed `count` or their share of the cluster's
/// memory. Returns whether it has.
pub(super) async fn collect_beyond_limits(node: &NodeHandle<Mvcc>, state: &Executor<Mvcc>, count: usize) -> bool {
    let bytes = Mvcc::cluster_memory_quota(state).unwrap_or(node.memory.quota_bytes()) / TOMBSTONE_SHARE_DIVISOR;
    let limits = TombstoneLimits { count, bytes, per_command: TOMBSTONES_PER_COMMAND_MAX };
    let Some(command) = state.machine.tombstone_collection(limits) else { return false };
    submit_in_shared_session(node, Act::Apply(command)).await.is_some()
}

/// Removes the oldest tombstones if this node's store is nearly full, and they exceed their share.
/// One command removes all of them, because each commit of a full disk is slow.
pub(super) async fn collect_if_short_of_space(node: &NodeHandle<Mvcc>, state: Arc<Executor<Mvcc>>) {
    let health_samples = node.health_samples();
    let limit = health_samples.disk_space().0.limit;
    // The stored snapshot may lack a large delete that did not fit, and so be far from the limit.
    let is_short = node.status().borrow().full || health_samples.data_space().live_bytes >= limit / 5 * 4;
    if state.machine.tombstones() == 0 || !is_short {
        return;
    }
    let limits = TombstoneLimits { count: usize::MAX, bytes: limit / TOMBSTONE_SHARE_DIVISOR, per_command: usize::MAX };
    if let Ok(Some(command)) = host::spawn_blocking(move || state.machine.tombstone_collection(limits)).await
        && submit_in_shared_session(node, Act::Apply(command)).await.is_some()
    {
        tracing::info!("the store is nearly full: removed the oldest tombstones of deleted keys to free space");
    }
}
