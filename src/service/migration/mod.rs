//! What the service needs for data from below the feature level at which it serves.
//!
//! A quorum raises an old cluster before any request is served. What remains of the old levels are
//! the replies that a client may still ask for again, and directories that are read without a node.

mod deduplication;
mod idempotency;

pub(crate) use idempotency::OldIdempotencyKeys;

use super::node::{INTERNAL_OPERATION_TIMEOUT, Node};
use super::request::Error;
use paxos_model::kv::{Entry, Written};
use paxos_model::mvcc::migration::{FEATURE_LEVEL_2, FEATURE_LEVEL_3};
use paxos_model::mvcc::{KeyRange, Mvcc, Record, Reply, Required, Response, Returned, Revision, limits};
use paxos_model::replica::executor::Executor;
use std::sync::Arc;

/// The revision of all keys that were written before the store had revisions.
const REVISION_OF_OLD_WRITES: Revision = 1;

fn reply_to_old_write(response: Response, repeated: bool, required: Vec<Required>) -> Arc<Returned> {
    Arc::new(Returned { revision: REVISION_OF_OLD_WRITES, result: Ok(response), repeated, attempt: 0, required })
}

/// Converts a reply that a session cached before the store had revisions. Does not check that the
/// caller may see it.
pub(crate) fn convert_cached_reply(reply: Reply) -> Result<Arc<Returned>, Error> {
    let written = match reply {
        Reply::Written(mut written) if written.len() == 1 => written.remove(0),
        _ => {
            return Err(Error::unknown_write_outcome(
                "the operation was answered before the feature level was raised, and its stored reply cannot be \
                 converted to the new format, so the reply cannot be repeated",
            ));
        }
    };
    let response = if matches!(written, Written::Conflict(_)) { Response::Conflict } else { Response::Written };
    let (Written::Applied(Entry { key, val, ver }) | Written::Conflict(Entry { key, val, ver })) = written;
    let record = Record { key: key.into(), value: val.into(), ver, ..Record::default() };
    let required = vec![Required::Read(KeyRange::one(record.key.clone()))];
    Ok(reply_to_old_write(response(record), false, required))
}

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
