//! Supports clusters that have not yet been upgraded to feature level 2, which introduced
//! revisions. Translates requests from the level 2 format to the older one where that is possible,
//! and translates the replies back.

use super::reads::to_write_result;
use super::state::{Legacy, LegacyResult, reply_without_revision};
use crate::service::request::{Context, Error, IdempotencyKey, WriteResult};
use paxos_model::mvcc::{KeyRange, Reply, Request, Required, Response, Restore, Returned, Revision, Write};
use std::sync::Arc;

impl Legacy {
    /// Executes `request` for a caller whose permissions were already checked. A failure is
    /// returned as an error, never inside the reply.
    pub(crate) async fn submit(
        &self,
        context: &Context<'_>,
        request: &Request,
        key: Option<&IdempotencyKey<'_>>,
    ) -> LegacyResult<Arc<Returned>> {
        // Box the futures of the rarer requests, so that they do not enlarge this function's
        // future, which every plain write uses.
        Ok(Arc::new(match request {
            Request::Write(write) => write_result_to_reply(self.write(context, write, key).await?),
            Request::Restore(Restore::Entries(entries)) => {
                reply_without_revision(Box::pin(self.restore_entries(context, &request.required(), entries)).await?)
            }
            Request::Restore(Restore::Floor(floor)) => {
                reply_without_revision(Box::pin(self.restore_version_floor(context, *floor)).await?)
            }
            _ => Box::pin(self.fail_as_unsupported(context)).await?,
        }))
    }

    /// Returns the reply to an earlier attempt at `write` with the same idempotency `key`, if that
    /// attempt was made before the cluster was upgraded to feature level 2. Such replies are kept
    /// in the old deduplication tables. Call this only after this node has applied the upgrade.
    pub(crate) async fn find_reply_before_level_2(
        &self,
        context: &Context<'_>,
        key: &IdempotencyKey<'_>,
        write: &Write,
    ) -> Result<Option<Arc<Returned>>, Error> {
        let earlier = self.find_result_before_level_2(context, key, write).await?;
        Ok(earlier.map(|answered| {
            Arc::new(Returned { revision: REVISION_OF_LEGACY_WRITES, ..write_result_to_reply(answered) })
        }))
    }
}

/// The revision of all keys that were written before the cluster reached feature level 2.
const REVISION_OF_LEGACY_WRITES: Revision = 1;

fn write_result_to_reply(WriteResult { record, is_conflict, repeated, .. }: WriteResult) -> Returned {
    let response = if is_conflict { Response::Conflict(record) } else { Response::Written(record) };
    Returned { repeated, ..reply_without_revision(response) }
}

/// Converts a reply that a session cached before the cluster reached feature level 2 to the format
/// of that level. Does not check that the caller may see the reply.
pub(crate) fn convert_legacy_reply(reply: Reply) -> Result<Arc<Returned>, Error> {
    match reply {
        Reply::Written(mut written) if written.len() == 1 => {
            let answered = to_write_result(written.remove(0));
            let required = vec![Required::Read(KeyRange::one(answered.record.key.clone()))];
            Ok(Arc::new(Returned { revision: REVISION_OF_LEGACY_WRITES, required, ..write_result_to_reply(answered) }))
        }
        _ => Err(Error::unknown_write_outcome(
            "the operation was answered before the feature level was raised, and its stored reply cannot be \
             converted to the new format, so the reply cannot be repeated",
        )),
    }
}
