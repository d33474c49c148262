//! Writes an entry, perhaps on a condition.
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
use super::error::{Error, Rejection};
use super::idempotency::{Answered, HashedKey, IdempotencyKey};
use super::key::Key;
use super::permission::{Keys, Required};
use super::state::Service;
use paxos_model::kv::{Command, Entry, Put, Reply, VERSION_MAX, Written};
use paxos_runtime::VALUE_MAX;
use std::sync::Arc;
use tokio::time::Instant;

/// A write that a caller asks for.
pub(crate) struct Write<'a> {
    pub(crate) key: Key,
    /// The empty value deletes the key.
    pub(crate) val: Arc<str>,
    /// The version to write, which must be above the present one. `None` takes the next.
    pub(crate) ver: Option<u64>,
    pub(crate) condition: Option<Condition>,
    pub(crate) idempotency_key: Option<IdempotencyKey<'a>>,
}

/// Entries that have a value, by their versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Versions {
    Any,
    Listed(Vec<u64>),
}

/// What a caller demands of the present entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Condition {
    pub(crate) one_of: Option<Versions>,
    pub(crate) none_of: Option<Versions>,
}

impl Versions {
    pub(crate) fn include(&self, entry: &Entry) -> bool {
        let is_listed = match self {
            Versions::Any => true,
            Versions::Listed(versions) => versions.contains(&entry.ver),
        };
        is_listed && !entry.val.is_empty()
    }
}

impl Condition {
    fn holds(&self, entry: &Entry) -> bool {
        self.one_of.as_ref().is_none_or(|versions| versions.include(entry))
            && self.none_of.as_ref().is_none_or(|versions| !versions.include(entry))
    }
}

impl Service {
    /// Writes one entry. Returns once a quorum has stored the write and this node has applied it.
    pub(crate) async fn write(&self, context: &Context<'_>, write: Write<'_>) -> Result<Answered, Error> {
        let Write { key, val, ver, condition, idempotency_key } = write;
        let required = Required::Write(Keys::One(key.text().clone()));
        let identity = self.authorize(context, &required, Consistency::Linearizable).await?;
        if val.len() > VALUE_MAX {
            let length = val.len();
            return Err(
                Rejection::TooLarge.because(format!("the value is {length} bytes long, and may have {VALUE_MAX}"))
            );
        }
        if ver.is_some_and(|ver| ver > VERSION_MAX) {
            return Err(Error::invalid(format!("ver may be at most {VERSION_MAX}")));
        }
        let put = Put { key: key.text().clone(), val, ver };
        // A session answers with the reply of the first write that had this number.
        let sent = context.session.is_some().then(|| put.clone());
        let answered = match (idempotency_key, condition) {
            (None, None) => self.put(context, None, put).await,
            // Boxed, as is `put_once`, so that the future of a plain write stays small.
            (key, condition) => Box::pin(self.put_with(context, &required, key, condition, put)).await,
        }?;
        match &answered.written {
            Written::Applied(entry) if sent.is_none_or(|put| put.key == entry.key && put.val == entry.val) => {
                Ok(answered)
            }
            _ => Box::pin(self.authorized_reply(context, identity, answered)).await,
        }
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
        let (Written::Applied(entry) | Written::Conflict(entry)) = &answered.written;
        let required = Required::Read(Keys::One(entry.key.clone()));
        let identity = self.authorize(context, &required, Consistency::Local).await?;
        let are_same_users = match (admitted, identity) {
            (Some(before), Some(after)) => before.is_of_same_users(&after),
            (before, after) => before.is_none() && after.is_none(),
        };
        if are_same_users || matches!(answered.written, Written::Applied(_)) {
            return Ok(answered);
        }
        // It is not known which users the state of the conflict had. Versions only rise, so the
        // present entry conflicts, too.
        let (present, _) = self.authorized_entry(context, &required, &entry.key, Consistency::Local).await?;
        Ok(Answered::first(Written::Conflict(present)))
    }

    /// Writes `put` with an idempotency key, a condition, or both.
    async fn put_with(
        &self,
        context: &Context<'_>,
        required: &Required,
        key: Option<IdempotencyKey<'_>>,
        condition: Option<Condition>,
        put: Put,
    ) -> Result<Answered, Error> {
        let mut once = None;
        if let Some(key) = key {
            let once = once.insert(self.hash_key(context, key, &put).await?);
            if let Some(former) = self.former_answer(context, once, &put).await? {
                return Ok(former);
            }
        }
        match condition {
            None => self.put(context, once.as_ref(), put).await,
            Some(condition) => self.put_if(context, required, &condition, once.as_ref(), &put).await,
        }
    }

    async fn put(&self, context: &Context<'_>, once: Option<&HashedKey>, put: Put) -> Result<Answered, Error> {
        if let Some(once) = once {
            return Box::pin(self.put_once(context, once, put)).await;
        }
        match self.apply(context, Command::Write { puts: vec![put], atomic: false }).await? {
            Reply::Written(mut written) if written.len() == 1 => Ok(Answered::first(written.remove(0))),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// Writes `put` if `condition` holds for the entry that it replaces.
    async fn put_if(
        &self,
        context: &Context<'_>,
        required: &Required,
        condition: &Condition,
        once: Option<&HashedKey>,
        put: &Put,
    ) -> Result<Answered, Error> {
        let unsupported = |why: &str| Err(Rejection::UnsupportedCondition.because(why));
        if context.session.is_some() {
            return unsupported("a write in a session cannot have a condition: use ver");
        }
        loop {
            let (present, _) = self.authorized_entry(context, required, &put.key, Consistency::Linearizable).await?;
            let next = present.ver + 1;
            let holds = condition.holds(&present);
            if !holds || next > VERSION_MAX || put.ver.is_some_and(|ver| ver < next) {
                // The first attempt of the same request may have changed the entry.
                if let Some(once) = once
                    && let Some(earlier) = self.earlier_answer(context, once, put).await?
                {
                    return Ok(earlier);
                }
                return if holds {
                    Ok(Answered::first(Written::Conflict(present)))
                } else {
                    Err(Error::ConditionFailed(present))
                };
            }
            if put.ver.is_some_and(|ver| ver > next) {
                return unsupported("with a condition, ver must be the version after the present one, or none");
            }
            let answered = self.put(context, once, Put { ver: Some(next), ..put.clone() }).await?;
            if matches!(answered.written, Written::Applied(_)) {
                return Ok(answered);
            }
            if Instant::now() >= context.deadline {
                return Err(Error::read_failed("others wrote the key all the time"));
            }
        }
    }
}
