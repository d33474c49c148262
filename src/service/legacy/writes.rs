//! Writes one key below level 2.
//!
//! # How a write is atomic with its condition
//!
//! The state machine knows one condition: a write with a version is applied only if the key's
//! version is lower. So a conditional write reads the entry, checks the caller's condition, and
//! writes with the entry's version plus one. Versions never decrease, so this write is applied only
//! if the key still has the version that was read. If the version has changed, the node checks the
//! condition again.

use super::idempotency::HashedKey;
use super::reads::answer_of;
use super::state::{Attempt, Failure, Legacy};
use crate::service::request::{
    Answered, Context, Error, IdempotencyKey, Identity, condition_holds, has_condition, refuse_skipping,
};
use paxos_model::kv::{Put, VERSION_MAX};
use paxos_model::mvcc::{Command, KeyRange, Reply, Required, WithLease, Write};
use paxos_runtime::node::Consistency;
use tokio::time::Instant;

/// `write` without its condition, if a legacy command can express it.
fn as_put(write: &Write) -> Option<Put> {
    let key = write.key.as_text()?.into();
    let val = write.value.as_text()?.into();
    (write.lease == WithLease::None).then_some(Put { key, val, ver: write.ver })
}

impl Legacy {
    /// Does `write` for an admitted caller.
    pub(super) async fn write(
        &self,
        context: &Context<'_>,
        write: &Write,
        idempotency_key: Option<&IdempotencyKey<'_>>,
    ) -> Attempt<Answered> {
        let Some(put) = as_put(write) else { return Box::pin(self.unsupported(context)).await };
        let (users_before, _) = self.auth.published_permissions(context).await?;
        let answered = if idempotency_key.is_none() && !has_condition(write) {
            self.put(context, None, write, put).await
        } else {
            // Boxed, as is `put_once`, so that the future of a plain write stays small.
            Box::pin(self.put_with(context, idempotency_key, write, put)).await
        }?;
        // A session answers with the reply of the first write that had this number.
        let is_as_sent = || answered.record.key == write.key && answered.record.value == write.value;
        if !answered.is_conflict && (context.session.is_none() || is_as_sent()) {
            return Ok(answered);
        }
        Ok(Box::pin(self.authorized_reply(context, users_before, answered)).await?)
    }

    /// Authorizes a reply that shows what the caller has not sent: a conflict, or the cached reply
    /// to another write. This request has written nothing, so a refusal is true. `users_before` is
    /// the version of the users before the write was submitted.
    async fn authorized_reply(
        &self,
        context: &Context<'_>,
        users_before: u64,
        answered: Answered,
    ) -> Result<Answered, Error> {
        let required = Required::Read(KeyRange::one(answered.record.key.clone()));
        let permissions = self.auth.published_permissions(context).await?;
        let check = |identity: &Identity| identity.check(&required).and_then(|()| context.check_session(identity));
        self.auth.check_caller(context, &permissions, check)?;
        if permissions.0 == users_before || !answered.is_conflict {
            return Ok(answered);
        }
        // It is not known which users the state of the conflict had. Versions only rise, so the
        // present record conflicts, too.
        let state = self.auth.authorized_state(context, &required, Consistency::Local).await?;
        Ok(Answered { record: state.machine.get(&answered.record.key), ..answered })
    }

    /// Does `write` as `put` with an idempotency key, a condition, or both.
    async fn put_with(
        &self,
        context: &Context<'_>,
        key: Option<&IdempotencyKey<'_>>,
        write: &Write,
        put: Put,
    ) -> Attempt<Answered> {
        let mut once = None;
        if let Some(key) = key {
            let once = once.insert(self.hash_key(context, key, write).await?);
            if let Some(former) = self.former_answer(context, once, write).await? {
                return Ok(former);
            }
        }
        if has_condition(write) {
            self.put_if(context, once.as_ref(), write, &put).await
        } else {
            self.put(context, once.as_ref(), write, put).await
        }
    }

    async fn put(&self, context: &Context<'_>, once: Option<&HashedKey>, write: &Write, put: Put) -> Attempt<Answered> {
        if let Some(once) = once {
            return Box::pin(self.put_once(context, once, write, put)).await;
        }
        match self.node.apply(context, Command::Write { puts: vec![put], atomic: false }).await? {
            Reply::Written(mut written) if written.len() == 1 => Ok(answer_of(written.remove(0))),
            // With `Returned`, the session has the reply to an attempt at a node that knew of the
            // raise.
            Reply::Outdated | Reply::Returned(_) => Err(Failure::Raised),
            other => Err(Error::unexpected(&other).into()),
        }
    }

    /// Writes `put` if the condition of `write` holds for the record that it replaces.
    async fn put_if(
        &self,
        context: &Context<'_>,
        once: Option<&HashedKey>,
        write: &Write,
        put: &Put,
    ) -> Attempt<Answered> {
        let required = Required::Write(KeyRange::one(write.key.clone()));
        loop {
            let (present, _) = self.authorized_record(context, &required, &put.key, Consistency::Linearizable).await?;
            let next = present.ver + 1;
            let holds = condition_holds(write, &present);
            if !holds || next > VERSION_MAX || put.ver.is_some_and(|ver| ver < next) {
                // The first attempt of the same request may have changed the record.
                if let Some(once) = once
                    && let Some(earlier) = self.earlier_answer(context, once, write).await?
                {
                    return Ok(earlier);
                }
                return if holds {
                    Ok(Answered { record: present, is_conflict: true, repeated: false, revision: None })
                } else {
                    Err(Error::condition_failed(&present).into())
                };
            }
            refuse_skipping(write, &present)?;
            let answered = self.put(context, once, write, Put { ver: Some(next), ..put.clone() }).await?;
            if !answered.is_conflict {
                return Ok(answered);
            }
            if Instant::now() >= context.deadline {
                return Err(Error::read_failed("too many concurrent writes to this key; retry").into());
            }
        }
    }
}
