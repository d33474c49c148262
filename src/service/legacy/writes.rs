//! Writes one key below feature level 2.
//!
//! # How a write is atomic with its condition
//!
//! The state machine knows one condition: a write with a version is applied only if the key's
//! version is lower. So a conditional write reads the entry, checks the caller's condition, and
//! writes with the entry's version plus one. Versions never decrease, so this write is applied only
//! if the key still has the version that was read. If the version has changed, the node checks the
//! condition again.

use super::idempotency::HashedIdempotencyKey;
use super::reads::to_write_result;
use super::state::{Legacy, LegacyResult, OldLevelError};
use crate::service::request::{
    Context, Error, IdempotencyKey, Identity, WriteResult, condition_holds, fail_if_write_skips_version, has_condition,
};
use paxos_model::kv::{Put, VERSION_MAX};
use paxos_model::mvcc::{Command, KeyRange, Reply, Required, WithLease, Write};
use paxos_runtime::node::Consistency;
use tokio::time::Instant;

/// Converts `write` to a legacy put without its condition. Returns `None` if a put cannot express
/// it.
fn to_legacy_put(write: &Write) -> Option<Put> {
    let key = write.key.as_text()?.into();
    let val = write.value.as_text()?.into();
    (write.lease == WithLease::None).then_some(Put { key, val, ver: write.ver })
}

impl Legacy {
    /// Executes `write` for a caller whose permissions were already checked.
    pub(super) async fn write(
        &self,
        context: &Context<'_>,
        write: &Write,
        idempotency_key: Option<&IdempotencyKey<'_>>,
    ) -> LegacyResult<WriteResult> {
        let Some(put) = to_legacy_put(write) else { return Box::pin(self.fail_as_unsupported(context)).await };
        let (users_before, _) = self.auth.published_permissions(context).await?;
        let answered = if idempotency_key.is_none() && !has_condition(write) {
            self.put(context, None, write, put).await
        } else {
            // Box this rare case, so that it does not enlarge the future of a plain write.
            Box::pin(self.put_idempotent_or_conditional(context, idempotency_key, write, put)).await
        }?;
        // If the sequence number was used before, the session returns the cached reply of that
        // earlier write.
        let is_as_sent = || answered.record.key == write.key && answered.record.value == write.value;
        if !answered.is_conflict && (context.session.is_none() || is_as_sent()) {
            return Ok(answered);
        }
        Ok(Box::pin(self.authorize_write_result(context, users_before, answered)).await?)
    }

    /// Checks that the caller is allowed to read the record in the reply `answered`. The check is
    /// needed if the reply contains data that the caller did not send, as in a conflict or in the
    /// cached reply to another write. This request has then written nothing, so it can safely be
    /// refused.
    ///
    /// `users_before` is the version that the user table had before the write was submitted.
    async fn authorize_write_result(
        &self,
        context: &Context<'_>,
        users_before: u64,
        answered: WriteResult,
    ) -> Result<WriteResult, Error> {
        let required = Required::Read(KeyRange::one(answered.record.key.clone()));
        let permissions = self.auth.published_permissions(context).await?;
        let check = |identity: &Identity| {
            identity.check_permission(&required).and_then(|()| context.check_session_owner(identity))
        };
        self.auth.check_caller(context, &permissions, check)?;
        if permissions.0 == users_before || !answered.is_conflict {
            return Ok(answered);
        }
        // The user table changed during the write, so it is unknown whether the caller was allowed
        // to read the key at the time of the conflict. Authorize again, and return the key's
        // current record instead. Versions only rise, so the write conflicts with that record, too.
        let state = self.auth.read_state_if_authorized(context, &required, Consistency::Local).await?;
        Ok(WriteResult { record: state.machine.get(&answered.record.key), ..answered })
    }

    /// Executes a `write` that has an idempotency key, a condition, or both. `put` is the same
    /// write in the legacy format, without the condition.
    async fn put_idempotent_or_conditional(
        &self,
        context: &Context<'_>,
        key: Option<&IdempotencyKey<'_>>,
        write: &Write,
        put: Put,
    ) -> LegacyResult<WriteResult> {
        let mut hashed_key = None;
        if let Some(key) = key {
            let hashed_key = hashed_key.insert(self.authorize_and_hash_idempotency_key(context, key, write).await?);
            if let Some(former) = self.find_result_before_user_change(context, hashed_key, write).await? {
                return Ok(former);
            }
        }
        if has_condition(write) {
            self.put_if_condition_holds(context, hashed_key.as_ref(), write, &put).await
        } else {
            self.put(context, hashed_key.as_ref(), write, put).await
        }
    }

    async fn put(
        &self,
        context: &Context<'_>,
        hashed_key: Option<&HashedIdempotencyKey>,
        write: &Write,
        put: Put,
    ) -> LegacyResult<WriteResult> {
        if let Some(hashed_key) = hashed_key {
            return Box::pin(self.put_deduplicated(context, hashed_key, write, put)).await;
        }
        match self.node.replicate_command(context, Command::Write { puts: vec![put], atomic: false }).await? {
            Reply::Written(mut written) if written.len() == 1 => Ok(to_write_result(written.remove(0))),
            // Both replies mean that the cluster has been raised to feature level 2. `Returned` is
            // the cached reply to an earlier attempt of this write, through a node that already
            // used the commands of that level.
            Reply::Outdated | Reply::Returned(_) => Err(OldLevelError::Raised),
            other => Err(Error::unexpected_reply(&other).into()),
        }
    }

    /// Writes `put` if the condition of `write` holds for the record that it replaces.
    async fn put_if_condition_holds(
        &self,
        context: &Context<'_>,
        hashed_key: Option<&HashedIdempotencyKey>,
        write: &Write,
        put: &Put,
    ) -> LegacyResult<WriteResult> {
        let required = Required::Write(KeyRange::one(write.key.clone()));
        loop {
            let (current, _) =
                self.read_record_with_permission(context, &required, &put.key, Consistency::Linearizable).await?;
            let next_version = current.ver + 1;
            let holds = condition_holds(write, &current);
            if !holds || next_version > VERSION_MAX || put.ver.is_some_and(|ver| ver < next_version) {
                // This request may be a retry whose first attempt has changed the record. If so,
                // return the answer to that attempt instead of a failure.
                if let Some(hashed_key) = hashed_key
                    && let Some(earlier) = self.find_earlier_attempt_result(context, hashed_key, write).await?
                {
                    return Ok(earlier);
                }
                return if holds {
                    Ok(WriteResult { record: current, is_conflict: true, repeated: false, revision: None })
                } else {
                    Err(Error::condition_failed(&current).into())
                };
            }
            fail_if_write_skips_version(write, &current)?;
            let answered = self.put(context, hashed_key, write, Put { ver: Some(next_version), ..put.clone() }).await?;
            if !answered.is_conflict {
                return Ok(answered);
            }
            if Instant::now() >= context.deadline {
                return Err(Error::read_failed("too many concurrent writes to this key; retry").into());
            }
        }
    }
}
