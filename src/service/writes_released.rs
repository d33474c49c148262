//! Writes one key below feature level 2, with the commands of the releases.
//!
//! # How a write is atomic with its condition
//!
//! The state machine knows one condition: a write with a version is applied only if the key's
//! version is lower. So a conditional write reads the entry, checks the caller's condition, and
//! writes with the entry's version plus one. Versions never decrease, so this write is applied only
//! if the key still has the version that was read. If the version has changed, the node checks the
//! condition again.

use super::caller::Identity;
use super::context::{Consistency, Context};
use super::error::Error;
use super::idempotency::{HashedKey, IdempotencyKey};
use super::key::Key;
use super::state::Service;
use super::writes::{Answered, condition_holds, has_condition, refuse_skipping};
use paxos_model::kv::{Put, VERSION_MAX};
use paxos_model::mvcc::{Command, KeyRange, Reply, Required, WithLease, Write};
use std::sync::Arc;
use tokio::time::Instant;

/// `write` without its condition, if the releases have such a write.
fn released(write: &Write) -> Option<Put> {
    let (key, val) = (write.key.as_text()?.into(), write.value.as_text()?.into());
    (write.lease == WithLease::None).then_some(Put { key, val, ver: write.ver })
}

impl Service {
    /// Does `write`, unless the cluster turns out to be at feature level 2: [`Error::Outdated`].
    /// `admitted` is the caller as it was when it had the `required` permission.
    pub(super) async fn write_released(
        &self,
        context: &Context<'_>,
        (required, admitted): (&Required, Option<Arc<Identity>>),
        write: &Write,
        idempotency_key: Option<&IdempotencyKey<'_>>,
    ) -> Result<Answered, Error> {
        let Some(put) = released(write) else {
            return self.require_revisions(context).await.and(Err(Error::Outdated));
        };
        let answered = if idempotency_key.is_none() && !has_condition(write) {
            self.put(context, None, write, put).await
        } else {
            // Boxed, as is `put_once`, so that the future of a plain write stays small.
            Box::pin(self.put_with(context, required, idempotency_key, write, put)).await
        }?;
        // A session answers with the reply of the first write that had this number.
        let is_as_sent = || answered.record.key == write.key && answered.record.value == write.value;
        if !answered.is_conflict && (context.session.is_none() || is_as_sent()) {
            return Ok(answered);
        }
        Box::pin(self.authorized_reply(context, admitted, answered)).await
    }

    /// Authorizes a reply that shows what the caller has not sent: a conflict, or the cached reply
    /// to another write. This request has written nothing, so a refusal is true. `admitted` is the
    /// caller as it was before the write was submitted.
    async fn authorized_reply(
        &self,
        context: &Context<'_>,
        admitted: Option<Arc<Identity>>,
        answered: Answered,
    ) -> Result<Answered, Error> {
        let required = Required::Read(KeyRange::one(answered.record.key.clone()));
        let identity = self.authorize(context, &required, Consistency::Local).await?;
        let are_same_users = match (admitted, identity) {
            (Some(before), Some(after)) => before.is_of_same_users(&after),
            (before, after) => before.is_none() && after.is_none(),
        };
        if are_same_users || !answered.is_conflict {
            return Ok(answered);
        }
        // It is not known which users the state of the conflict had. Versions only rise, so the
        // present record conflicts, too.
        let present = self.find(context, &required, &Key::new(answered.record.key)?, Consistency::Local).await?;
        Ok(Answered { record: present.record, ..answered })
    }

    /// Does `write` as `put` with an idempotency key, a condition, or both.
    async fn put_with(
        &self,
        context: &Context<'_>,
        required: &Required,
        key: Option<&IdempotencyKey<'_>>,
        write: &Write,
        put: Put,
    ) -> Result<Answered, Error> {
        let mut once = None;
        if let Some(key) = key {
            let once = once.insert(self.hash_key(context, key, write).await?);
            if let Some(former) = self.former_answer(context, once, write).await? {
                return Ok(former);
            }
        }
        if has_condition(write) {
            self.put_if(context, required, once.as_ref(), write, &put).await
        } else {
            self.put(context, once.as_ref(), write, put).await
        }
    }

    async fn put(
        &self,
        context: &Context<'_>,
        once: Option<&HashedKey>,
        write: &Write,
        put: Put,
    ) -> Result<Answered, Error> {
        if let Some(once) = once {
            return Box::pin(self.put_once(context, once, write, put)).await;
        }
        match self.apply(context, Command::Write { puts: vec![put], atomic: false }).await? {
            Reply::Written(mut written) if written.len() == 1 => Ok(written.remove(0).into()),
            // The session has the reply to an attempt at a node that knew of the raise.
            Reply::Returned(_) => Err(Error::Outdated),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// Writes `put` if the condition of `write` holds for the record that it replaces.
    async fn put_if(
        &self,
        context: &Context<'_>,
        required: &Required,
        once: Option<&HashedKey>,
        write: &Write,
        put: &Put,
    ) -> Result<Answered, Error> {
        loop {
            let present = self.authorized_entry(context, required, &put.key, Consistency::Linearizable).await?.record;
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
                    Err(Error::condition_failed(&present))
                };
            }
            refuse_skipping(write, &present)?;
            let answered = self.put(context, once, write, Put { ver: Some(next), ..put.clone() }).await?;
            if !answered.is_conflict {
                return Ok(answered);
            }
            if Instant::now() >= context.deadline {
                return Err(Error::read_failed("others wrote the key all the time"));
            }
        }
    }
}
