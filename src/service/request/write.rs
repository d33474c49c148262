//! A write of one key: its arguments, its condition and its result.

use super::error::{Error, RejectionReason};
use super::idempotency_key::IdempotencyKey;
use super::key::Key;
use paxos_store::{Bytes, Record, Revision, Versions, WithLease};
use std::fmt::Debug;

/// A caller's request to write one key.
pub(crate) struct WriteRequest<'a> {
    pub(crate) key: Key,
    /// The value to write. An empty value deletes the key.
    pub(crate) val: Bytes,
    /// The version to write, which must be greater than the current one. `None` means the next
    /// version.
    pub(crate) ver: Option<u64>,
    pub(crate) lease: WithLease,
    pub(crate) condition: Option<VersionCondition>,
    pub(crate) idempotency_key: Option<IdempotencyKey<'a>>,
}

/// A precondition on the key's current version. The version must be in `one_of` and must not be in
/// `none_of`, where these are given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VersionCondition {
    pub(crate) one_of: Option<Versions>,
    pub(crate) none_of: Option<Versions>,
}

/// The result of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WriteResult {
    /// The new record or, after a conflict, the current one.
    pub(crate) record: Record,
    /// Whether the write was rejected because of the key's current version.
    pub(crate) is_conflict: bool,
    /// Whether this is the stored result of an earlier request with the same idempotency key. If
    /// so, this request was not executed.
    pub(crate) repeated: bool,
    /// The store's revision after the write.
    pub(crate) revision: Revision,
}

pub(crate) fn has_condition(write: &paxos_store::Write) -> bool {
    write.one_of.is_some() || write.none_of.is_some()
}

fn condition_holds(write: &paxos_store::Write, current: &Record) -> bool {
    write.one_of.as_ref().is_none_or(|versions| versions.include(current))
        && write.none_of.as_ref().is_none_or(|versions| !versions.include(current))
}

/// Rejects a conditional write that would skip a version: its new version (`write.ver`) is more
/// than 1 above that of the `current` record. If the write's condition does not hold, returns `Ok`,
/// because the write will fail on its condition instead.
pub(crate) fn fail_if_write_skips_version(write: &paxos_store::Write, current: &Record) -> Result<(), Error> {
    if condition_holds(write, current) && write.ver.is_some_and(|ver| ver > current.ver + 1) {
        let why = "in a conditional write, `ver` must be omitted or be the key's current version plus 1";
        return Err(RejectionReason::UnsupportedCondition.into_error(why));
    }
    Ok(())
}
