//! Writes one key, perhaps on a condition.

use super::context::{Consistency, Context};
use super::error::{Error, Rejection};
use super::idempotency::IdempotencyKey;
use super::key::Key;
use super::reads::record_of;
use super::state::Service;
use paxos_model::kv::{VERSION_MAX, Written};
use paxos_model::mvcc::{self, Bytes, Record, Request, Required, Response, Revision, Versions, WithLease};
use paxos_runtime::VALUE_MAX;

/// A write that a caller asks for.
pub(crate) struct Write<'a> {
    pub(crate) key: Key,
    /// The empty value deletes the key.
    pub(crate) val: Bytes,
    /// The version to write, which must be above the present one. `None` takes the next.
    pub(crate) ver: Option<u64>,
    pub(crate) lease: WithLease,
    pub(crate) condition: Option<Condition>,
    pub(crate) idempotency_key: Option<IdempotencyKey<'a>>,
}

/// What a caller demands of the present record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Condition {
    pub(crate) one_of: Option<Versions>,
    pub(crate) none_of: Option<Versions>,
}

/// The result of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answered {
    /// The new record, or after a conflict the present one.
    pub(crate) record: Record,
    /// Whether the version of the present record forbids the write.
    pub(crate) is_conflict: bool,
    /// Whether an earlier request with the same idempotency key was carried out, and not this one.
    pub(crate) repeated: bool,
    /// The store's revision after the write, from feature level 2 on.
    pub(crate) revision: Option<Revision>,
}

impl From<Written> for Answered {
    fn from(written: Written) -> Answered {
        let is_conflict = matches!(written, Written::Conflict(_));
        let (Written::Applied(entry) | Written::Conflict(entry)) = written;
        Answered { record: record_of(entry), is_conflict, repeated: false, revision: None }
    }
}

pub(super) fn has_condition(write: &mvcc::Write) -> bool {
    write.one_of.is_some() || write.none_of.is_some()
}

pub(super) fn condition_holds(write: &mvcc::Write, present: &Record) -> bool {
    write.one_of.as_ref().is_none_or(|versions| versions.include(present))
        && write.none_of.as_ref().is_none_or(|versions| !versions.include(present))
}

/// Refuses a write whose condition holds for `present`, and whose `ver` skips a version.
pub(super) fn refuse_skipping(write: &mvcc::Write, present: &Record) -> Result<(), Error> {
    if condition_holds(write, present) && write.ver.is_some_and(|ver| ver > present.ver + 1) {
        let why = "with a condition, ver must be the version after the present one, or none";
        return Err(Rejection::UnsupportedCondition.because(why));
    }
    Ok(())
}

impl Service {
    /// Writes one key. Returns once a quorum has stored the write and this node has applied it.
    pub(crate) async fn write(&self, context: &Context<'_>, write: Write<'_>) -> Result<Answered, Error> {
        let Write { key, val, ver, lease, condition, idempotency_key } = write;
        let required = Required::Write(key.range());
        let admitted = self.authorize(context, &required, Consistency::Linearizable).await?;
        if val.len() > VALUE_MAX {
            let length = val.len();
            return Err(
                Rejection::TooLarge.because(format!("the value is {length} bytes long, and may have {VALUE_MAX}"))
            );
        }
        if ver.is_some_and(|ver| ver > VERSION_MAX) {
            return Err(Error::invalid(format!("ver may be at most {VERSION_MAX}")));
        }
        if context.session.is_some() && condition.is_some() && idempotency_key.is_none() {
            let why = "a write in a session cannot have a condition: use ver";
            return Err(Rejection::UnsupportedCondition.because(why));
        }
        let Condition { one_of, none_of } = condition.unwrap_or_default();
        let write = mvcc::Write { key: key.bytes().clone(), value: val, ver, lease, one_of, none_of };
        let idempotency_key = idempotency_key.as_ref();
        if !self.has_revisions() {
            match self.write_released(context, (&required, admitted), &write, idempotency_key).await {
                Err(Error::Outdated) => {}
                answered => return answered,
            }
        }
        // The boxes keep the future of a plain write small.
        if let Some(once) = idempotency_key
            && let Some(earlier) = Box::pin(self.answer_before_raise(context, once, &write)).await?
        {
            return Ok(earlier);
        }
        if has_condition(&write) && ver.is_some() {
            // Versions only rise, so a `ver` that skips none now skips none when it is written.
            let present = Box::pin(self.find(context, &required, &key, Consistency::Linearizable)).await?;
            refuse_skipping(&write, &present.record)?;
        }
        let request = Request::Write(write);
        let idempotency_key = idempotency_key.map(|key| key.of_request(context, &request)).transpose()?;
        let returned = self.submit_call(context, request, idempotency_key).await?;
        let (record, is_conflict) = match &returned.result {
            Ok(Response::Written(record)) => (record.clone(), false),
            Ok(Response::Conflict(record)) => (record.clone(), true),
            Ok(Response::ConditionFailed(record)) => return Err(Error::condition_failed(record)),
            Ok(_) => return Err(Error::number_reused()),
            Err(error) => return Err(error.clone().into()),
        };
        Ok(Answered { record, is_conflict, repeated: returned.repeated, revision: Some(returned.revision) })
    }
}
