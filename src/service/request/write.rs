//! A write of one key: its arguments, its condition and its result.

use super::error::{Error, Rejection};
use super::idempotency_key::IdempotencyKey;
use super::key::Key;
use paxos_model::mvcc::{self, Bytes, Record, Revision, Versions, WithLease};
use std::fmt::Debug;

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
    /// The store's revision after the write, if the store has revisions.
    pub(crate) revision: Option<Revision>,
}

pub(crate) fn has_condition(write: &mvcc::Write) -> bool {
    write.one_of.is_some() || write.none_of.is_some()
}

pub(crate) fn condition_holds(write: &mvcc::Write, present: &Record) -> bool {
    write.one_of.as_ref().is_none_or(|versions| versions.include(present))
        && write.none_of.as_ref().is_none_or(|versions| !versions.include(present))
}

/// Refuses a write whose condition holds for `present`, and whose `ver` skips a version.
pub(crate) fn refuse_skipping(write: &mvcc::Write, present: &Record) -> Result<(), Error> {
    if condition_holds(write, present) && write.ver.is_some_and(|ver| ver > present.ver + 1) {
        let why = "with a condition, ver must be the version after the present one, or none";
        return Err(Rejection::UnsupportedCondition.because(why));
    }
    Ok(())
}
