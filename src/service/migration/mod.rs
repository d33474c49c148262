//! What the service needs for data from below the feature level at which it serves.
//!
//! A quorum raises an old cluster before any request is served. What remains of the old levels are
//! the replies that a client may still ask for again, and directories that are read without a node.

mod deduplication;
mod idempotency;
mod replies;

pub(crate) use idempotency::OldIdempotencyKeys;
pub(crate) use replies::convert_cached_reply;

use super::node::{INTERNAL_OPERATION_TIMEOUT, Node};
use paxos_consensus::replica::executor::Executor;
use paxos_store::migration::{FEATURE_LEVEL_2, FEATURE_LEVEL_3};
use paxos_store::{Mvcc, limits};
use std::sync::Arc;

/// Tells the operator what the raise of this node's data changes, since nobody has asked for it.
pub(crate) async fn log_effects_of_raise(node: Arc<Node>) {
    let Ok(state) = node.applied_state(node.deadline_after(INTERNAL_OPERATION_TIMEOUT), 0).await else { return };
    let Executor::<Mvcc> { applied, machine, .. } = &*state;
    if *applied == 0 || state.level() >= FEATURE_LEVEL_3 {
        return;
    }
    tracing::warn!(
        "the data is from a release without memory quotas. After the raise of the feature level, it has no memory \
         limit until it fits into the quota: see `kv doctor`"
    );
    if state.level() == FEATURE_LEVEL_2 && machine.history_bytes_max() == limits::HISTORY_BYTES {
        tracing::warn!(
            "the raise of the feature level changes history_mib from 64 to 0, which trims the history by age"
        );
    }
    if machine.is_restoring() {
        tracing::warn!(
            "a restore is unfinished, and cannot be resumed after the raise of the feature level. The keys may be \
             incomplete: restore the backup into a new cluster"
        );
    }
}
