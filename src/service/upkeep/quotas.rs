//! Keeps the replicated data within the memory of this node, from feature level 3 on.
//!
//! The node records its memory quota and its request size limit in the log. A leader that runs out
//! of memory hands the leadership over to a voter with a larger quota.

use crate::service::request::RequestLimitOverrides;
use paxos_consensus::replica::message::Act;
use paxos_runtime::cluster::maintenance::{submit_in_shared_session, wait_for_lowest_level};
use paxos_runtime::host;
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::MemoryHeadroom;
use paxos_runtime::memory::{self, MemoryPressure};
use paxos_runtime::node::NodeHandle;
use paxos_store::{DeclaredNodeLimits, Maintenance, Mvcc};
use stateright::actor::Id;
use std::time::Duration;
use tokio::time::sleep;

/// The pause between two attempts to hand over the leadership, or to record this node's limits in
/// the log.
const QUOTA_TASK_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which the node estimates how much memory it needs to delete the keys of the
/// largest lease.
const LEASE_MEMORY_ESTIMATE_INTERVAL: Duration = Duration::from_secs(1);
/// The initial pause between two leadership handovers by a node that is out of memory. The pause
/// doubles after each handover, because a new leader whose memory quota is unknown may be just as
/// short of memory.
const HANDOVER_PAUSE_MIN: Duration = Duration::from_millis(500);
const HANDOVER_PAUSE_MAX: Duration = Duration::from_secs(600);

/// Returns the memory needed to delete the keys of the largest lease, in bytes. If the data has
/// grown without a memory quota, or beyond it, the node must reserve this much so that the lease
/// can expire.
fn memory_to_delete_largest_lease(store: &Mvcc, memory: Gauge) -> u64 {
    // Skip the scan while less than an eighth of the memory limit is in use. The threshold is this
    // low because deleting long keys takes several times as much memory as the keys themselves.
    let may_matter = memory::used().is_some_and(|used| used > memory.limit() / 8);
    let of_lease = |(id, _)| {
        store.keys_of(id).iter().map(|key| paxos_machine::store::deletion_record_memory_bytes(key)).sum::<u64>()
    };
    store.leases().take_while(|_| may_matter).map(of_lease).max().unwrap_or(0)
}

/// Records this node's memory quota and request size limit in the log, and hands over the
/// leadership whenever this node is out of memory. `number` is this node's number. Runs until the
/// task is aborted.
pub(crate) async fn run(node: &NodeHandle<Mvcc>, number: u64, limits: RequestLimitOverrides) {
    tokio::join!(record_node_limits_in_log(node, number, limits), transfer_leadership_when_out_of_memory(node, number));
}

/// Hands the leadership to a voter with more memory whenever this node leads and is out of memory.
/// Such a leader proposes no values, so it would block the writes of all nodes.
async fn transfer_leadership_when_out_of_memory(node: &NodeHandle<Mvcc>, this_node: u64) {
    let mut pause = HANDOVER_PAUSE_MIN;
    let mut attempts = 0;
    loop {
        sleep(QUOTA_TASK_RETRY_INTERVAL).await;
        node.memory.wait_for_pressure(|pressure| pressure == MemoryPressure::Exhausted).await;
        if node.status().borrow().role != "leader" {
            continue;
        }
        let Ok(state) = node.applied_states().next().await else { continue };
        // If the operating system has no more memory to give, although the configured quota is not
        // reached, treat the memory in use as the quota.
        let granted = memory::used().filter(|_| node.memory.headroom() == MemoryHeadroom::Exhausted);
        let quota = node.memory.quota_bytes().min(granted.unwrap_or(u64::MAX));
        let is_outgrown = Mvcc::is_node_short_of_memory(&state, this_node);
        let mut larger = Mvcc::voters_with_more_memory(&state, this_node, quota);
        let peers = node.health_samples().read().peers;
        drop(state);
        larger.retain(|voter| peers.iter().any(|peer| !peer.silent && peer.node == *voter));
        // A voter that lags ignores the request to take over, so try the candidates in turn.
        let Some(&successor) = larger.get(attempts % larger.len().max(1)) else { continue };
        tracing::warn!(successor, "handing over the leadership, because this node is out of memory");
        node.hand_over(Some(Id::from(successor as usize)));
        sleep(if is_outgrown { HANDOVER_PAUSE_MIN } else { pause }).await;
        pause = HANDOVER_PAUSE_MAX.min(2 * pause);
        attempts += 1;
    }
}

/// Keeps the log's record of this node's memory quota and request size limit up to date. Also
/// reserves the memory needed to delete the keys of an expiring lease.
async fn record_node_limits_in_log(node: &NodeHandle<Mvcc>, number: u64, limits: RequestLimitOverrides) -> Option<()> {
    wait_for_lowest_level(node).await?;
    loop {
        let state = node.applied_states().next().await.ok()?;
        let memory = node.memory;
        let declaration = state.machine.hard_request_limits().map(|_| DeclaredNodeLimits {
            memory_bytes: memory.enforce_default_quota(!state.machine.has_pre_quota_data()),
            request_bytes: limits.bytes,
        });
        let is_declared = declaration == Some(state.machine.declared_node_limits(number));
        let count = paxos_machine::store::lacks_headroom(&state)
            .then(|| host::spawn_blocking(move || memory_to_delete_largest_lease(&state.machine, memory)));
        memory.set_reserved_bytes(if let Some(count) = count { count.await.unwrap_or(0) } else { 0 });
        if let Some(declaration) = declaration.filter(|_| !is_declared) {
            submit_in_shared_session(node, Act::Apply(Maintenance::Declare(number, declaration).into())).await;
        }
        sleep(if is_declared { LEASE_MEMORY_ESTIMATE_INTERVAL } else { QUOTA_TASK_RETRY_INTERVAL }).await;
    }
}
