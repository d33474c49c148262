//! Frees what the store of feature level 2 keeps of the past.
//!
//! - The leader sweeps what is compacted, and forgets idempotency keys after the session timeout.
//! - Any node whose store is nearly full compacts, since a delete alone frees no space. So does
//!   one whose store is so small that the history would fill it before reaching its own limit.

use super::maintenance::{Limits, Samples, fill, submit};
use crate::node::NodeHandle;
use paxos_model::mvcc::{Maintenance, Mvcc};
use paxos_model::replica::message::Act;
use tokio::time::{Instant, sleep};

/// Runs until the task is aborted.
pub(super) async fn run(node: &NodeHandle<Mvcc>, limits: Limits, store_bytes_max: u64) {
    let mut serials = Samples::default();
    let mut earlier_revision = None;
    let (mut has_swept, mut has_trimmed) = (false, false);
    loop {
        if !has_swept {
            sleep(Samples::pause(&limits)).await;
        }
        let is_after_sweep = std::mem::take(&mut has_swept);
        let Ok(state) = node.applied_states().next().await else { continue };
        let store = &state.machine;
        let (leads, full) = {
            let status = node.status();
            let status = status.borrow();
            (status.role == "leader", status.full)
        };
        let forget = serials
            .timed_out(Instant::now(), store.last_serial(), &limits)
            .filter(|serial| leads && store.oldest_remembered().is_some_and(|oldest| oldest <= *serial));
        // Watchers that keep up have had a pause to read what is trimmed.
        let trim = if is_after_sweep { None } else { earlier_revision.replace(store.revision()) }.filter(|revision| {
            store.history_bytes() > if full { 0 } else { store_bytes_max / 3 }
                && (*revision >= store.compacted() || store.needs_sweep())
        });
        let needs_sweep = store.needs_sweep();
        drop(state);
        // Only a snapshot frees the disk. A leader that is full brings one about by itself.
        if !needs_sweep && std::mem::take(&mut has_trimmed) && full && !leads {
            has_trimmed = fill(node, limits.snapshot_every).await.is_none();
        }
        if let Some(serial) = forget {
            maintain(node, Maintenance::Forget(serial)).await;
        }
        if let Some(revision) = trim
            && maintain(node, Maintenance::Trim(revision)).await
        {
            tracing::info!(revision, "the store is nearly full: compacted the history");
            has_trimmed = true;
        }
        has_swept = leads && needs_sweep && maintain(node, Maintenance::Sweep).await;
    }
}

/// Returns whether the command is known to be applied.
async fn maintain(node: &NodeHandle<Mvcc>, maintenance: Maintenance) -> bool {
    submit(node, Act::Apply(maintenance.into())).await.is_some()
}
