//! Predicts automatic compactions, so that idle watches can be sent a progress notification
//! beforehand. Otherwise a client that reconnects would resume at a compacted revision.
//!
//! Any member may propose such a compaction at any time. So a revision counts as *expiring* once
//! it is halfway to one of the limits in `docs/reference/limits.md`, "History".

use crate::service::node::{AppliedState, INTERNAL_OPERATION_TIMEOUT, Node};
use crate::service::upkeep::history::history_bytes_max_on_disk;
use paxos_runtime::host;
use paxos_runtime::memory::MemoryPressure;
use paxos_store::{HistoryRetention, Mvcc, OLD_HISTORY_BYTES, RETAIN_BY_AGE, Revision};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The minimum time between two estimates of which revisions will soon be compacted. This is
/// frequent enough because a revision is kept for at least a second, unless memory is short.
const EXPIRY_ESTIMATE_INTERVAL: Duration = Duration::from_millis(250);
/// The estimates of upcoming compactions may use at most 1/50 of a CPU. They need a limit because
/// each estimate visits up to half of the history.
const ESTIMATE_CPU_SHARE_DIVISOR: u32 = 50;
/// How long a revision is kept if no retention is configured.
const DEFAULT_RETENTION_TIME: Duration = Duration::from_secs(300);

/// Returns the newest revision that an automatic compaction may soon discard, because the history
/// is halfway to its size limit or its age limit. The caller supplies the estimate for the age
/// limit in `aging_revision`: a revision that was current at most half of the retention time ago.
fn estimate_expiring_revision(node: &Node, state: &AppliedState, aging_revision: Revision) -> Revision {
    let store = &state.machine;
    let retention = node.deployment.store.history_retention;
    let history_bytes = store.history_bytes();
    let current = store.revision();
    let (_, free_space) = node.health_samples().disk_space();
    let uses_default_retention = retention.is_none() && store.history_bytes_max() == RETAIN_BY_AGE;
    let lacks_space = free_space.is_some_and(|free_space| free_space.is_tight);
    if history_bytes > 0 && (lacks_space || node.memory_gauge().pressure() >= MemoryPressure::Short) {
        return current;
    }
    let memory_share = store.memory_footprint().history_memory_max(
        Mvcc::cluster_memory_quota(state).unwrap_or(node.memory_gauge().quota_bytes()),
        retention.is_some(),
    );
    let limit =
        memory_share.min(store.history_bytes_max()).min(history_bytes_max_on_disk(node.health_samples(), store));
    let by_size = if history_bytes > limit / 2 {
        store.compaction_revision_for_bytes(history_bytes - limit / 2, current)
    } else {
        0
    };
    let by_age = match retention {
        Some(HistoryRetention::Revisions(count)) => current.saturating_sub_unsigned(count / 2),
        None if !uses_default_retention || history_bytes <= OLD_HISTORY_BYTES / 2 => 0,
        Some(HistoryRetention::Time(_)) | None => aging_revision,
    };
    // Include automatic compactions that were not predicted. Another member may have proposed one
    // because it was short of memory or disk space.
    let already_compacted =
        if store.compacted() > store.client_compacted_revision() { store.compacted() - 1 } else { 0 };
    by_size.max(by_age).max(already_compacted)
}

/// Periodically estimates the newest revision that may soon be compacted, and publishes it in
/// `expiring`. Skips the estimate while `expiring` has no receivers.
pub(super) async fn publish_expiring_revision(node: Arc<Node>, expiring: watch::Sender<Revision>) {
    // If progress notifications are frequent anyway, they keep idle watches ahead of compactions,
    // and no estimate is needed.
    if node.deployment.progress_interval <= EXPIRY_ESTIMATE_INTERVAL {
        return;
    }
    let age = if let Some(HistoryRetention::Time(ms)) = node.deployment.store.history_retention {
        Duration::from_millis(ms)
    } else {
        DEFAULT_RETENTION_TIME
    };
    let mut aging_revision = 0;
    let mut sampled_at = Instant::now();
    let mut sampled_revision = 0;
    loop {
        let begun = Instant::now();
        if expiring.receiver_count() > 0
            && let Ok(state) = node.applied_state(begun + INTERNAL_OPERATION_TIMEOUT, 0).await
        {
            if begun - sampled_at >= age / 4 {
                aging_revision = sampled_revision;
                sampled_at = begun;
                sampled_revision = state.machine.revision();
            }
            let node = node.clone();
            let work = move || {
                let begun = Instant::now();
                (estimate_expiring_revision(&node, &state, aging_revision), begun.elapsed())
            };
            let Ok((revision, time)) = host::spawn_blocking(work).await else { return };
            expiring.send_if_modified(|known| std::mem::replace(known, revision) < revision);
            sleep((ESTIMATE_CPU_SHARE_DIVISOR * time).saturating_sub(EXPIRY_ESTIMATE_INTERVAL)).await;
        }
        sleep(EXPIRY_ESTIMATE_INTERVAL).await;
    }
}
