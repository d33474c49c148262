//! Foresees the compactions that the store does unasked, so that quiet watches are told their
//! progress before. Otherwise a client would resume at a compacted revision.
//!
//! Any member may propose such a compaction at any time. So a revision counts as *expiring* once
//! it is halfway to one of the limits in `docs/reference/limits.md`, "History".

use crate::service::node::{Node, OWN_TIMEOUT, State};
use paxos_model::mvcc::limits::HISTORY_BYTES;
use paxos_model::mvcc::{BY_AGE, HistoryRetention, Mvcc, Revision};
use paxos_runtime::memory::Pressure;
use paxos_runtime::options::WATCH_PROGRESS;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// The time between two estimates. A revision stays for a second, unless memory is short.
const PAUSE: Duration = Duration::from_millis(250);
/// An estimate visits up to half of the history, and may take one part in so many of a CPU.
const CPU_SHARE: u32 = 50;
/// How long a revision stays without a retention.
const DEFAULT_AGE: Duration = Duration::from_secs(300);

/// The newest expiring revision. `aging` is one that is at most halfway to its age limit.
fn estimate(node: &Node, state: &State, aging: Revision) -> Revision {
    let store = &state.machine;
    let kept = node.deployment.serving.kept;
    let bytes = store.history_bytes();
    let present = store.revision();
    let (usage, room) = node.vitals().space();
    let is_by_default = kept.is_none() && store.history_bytes_max() == BY_AGE;
    let lacks_space = room.is_some_and(|room| room.is_tight) || is_by_default && bytes > usage.limit / 6;
    if bytes > 0 && (lacks_space || node.memory().pressure() >= Pressure::Short) {
        return present;
    }
    let share =
        store.footprint().history_max(Mvcc::memory_quota(state).unwrap_or(node.memory().quota()), kept.is_some());
    let limit = share.min(store.history_bytes_max()).min(usage.limit.saturating_sub(store.present_bytes()) / 2);
    let by_size = if bytes > limit / 2 { store.revision_that_frees(bytes - limit / 2, present) } else { 0 };
    let by_age = match kept {
        Some(HistoryRetention::Revisions(count)) => present.saturating_sub_unsigned(count / 2),
        None if !is_by_default || bytes <= HISTORY_BYTES / 2 => 0,
        Some(HistoryRetention::Time(_)) | None => aging,
    };
    // Another member may have been short of memory or space.
    let unforeseen = if store.compacted() > store.compacted_by_client() { store.compacted() - 1 } else { 0 };
    by_size.max(by_age).max(unforeseen)
}

/// Keeps `expiring` up to date while it has receivers.
pub(super) async fn announce(node: Arc<Node>, expiring: watch::Sender<Revision>) {
    if node.deployment.progress_interval <= WATCH_PROGRESS {
        return;
    }
    let age = if let Some(HistoryRetention::Time(ms)) = node.deployment.serving.kept {
        Duration::from_millis(ms)
    } else {
        DEFAULT_AGE
    };
    let mut aging = 0;
    let mut sample = (Instant::now(), 0);
    loop {
        let begun = Instant::now();
        if expiring.receiver_count() > 0
            && let Ok(state) = node.applied_state(begun + OWN_TIMEOUT, 0).await
        {
            if begun - sample.0 >= age / 4 {
                aging = std::mem::replace(&mut sample, (begun, state.machine.revision())).1;
            }
            let node = node.clone();
            let work = move || {
                let begun = Instant::now();
                (estimate(&node, &state, aging), begun.elapsed())
            };
            let Ok((revision, time)) = spawn_blocking(work).await else { return };
            expiring.send_if_modified(|known| std::mem::replace(known, revision) < revision);
            sleep((CPU_SHARE * time).saturating_sub(PAUSE)).await;
        }
        sleep(PAUSE).await;
    }
}
