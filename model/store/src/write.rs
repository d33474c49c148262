//! The single-key write of the HTTP API `/kvstore/`. It changes the key's version number (`ver`) by
//! the same rules as [`paxos_consensus::kv`].

use super::draft::{deletion_record, next_http_key_version, record_after_put};
use super::error::Error;
use super::lease_owners::LeaseOrigin;
use super::record::{LeaseId, Record};
use super::request::Response;
use super::{Bytes, Caller, Mvcc};
use paxos_consensus::kv::VERSION_MAX;
use serde::{Deserialize, Serialize};

/// A write of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Write {
    /// The key.
    pub key: Bytes,
    /// The value. The empty value deletes the key.
    pub value: Bytes,
    /// The new version of the key ([`Record::ver`]), which must be higher than its current version.
    /// `None` increments the current version.
    pub ver: Option<u64>,
    /// The lease to attach the key to.
    pub lease: WithLease,
    /// If set, the write succeeds only if the key has one of these versions.
    pub one_of: Option<Versions>,
    /// If set, the write succeeds only if the key has none of these versions.
    pub none_of: Option<Versions>,
}

/// The lease that a [`Write`] gives its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum WithLease {
    /// No lease: the key stays until it is deleted.
    #[default]
    None,
    /// The existing lease with this ID.
    Existing(LeaseId),
    /// A new lease with this time to live, in seconds.
    New(i64),
}

/// A set of versions ([`Record::ver`]) for a conditional write. A key that is absent or has an
/// empty value is in no set, not even in [`Versions::Any`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Versions {
    /// Any version.
    Any,
    /// The listed versions.
    Listed(Vec<u64>),
}

impl Versions {
    /// Whether `record` has a non-empty value and one of these versions.
    pub fn include(&self, record: &Record) -> bool {
        let is_listed = match self {
            Versions::Any => true,
            Versions::Listed(versions) => versions.contains(&record.ver),
        };
        is_listed && !record.value.is_empty()
    }
}

impl Write {
    pub(super) fn encoded_size(&self) -> usize {
        let listed = [&self.one_of, &self.none_of].map(|versions| match versions {
            Some(Versions::Listed(versions)) => 16 * versions.len(),
            Some(Versions::Any) | None => 0,
        });
        self.key.len() + self.value.len() + listed[0] + listed[1]
    }

    /// Returns the key's version ([`Record::ver`]) after this write. `present` is the key's current
    /// record. Returns `None` if the new version would not be higher than the current one, or would
    /// exceed [`VERSION_MAX`].
    pub(super) fn resulting_version(&self, present: &Record) -> Option<u64> {
        match self.ver {
            Some(ver) => (ver > present.ver && ver <= VERSION_MAX).then_some(ver),
            None => (present.ver < VERSION_MAX || self.value.is_empty()).then(|| next_http_key_version(present)),
        }
    }
}

impl Mvcc {
    pub(super) fn apply_write(&mut self, caller: &Caller, write: &Write) -> Result<Response, Error> {
        let present = self.get(&write.key);
        if write.one_of.as_ref().is_some_and(|versions| !versions.include(&present))
            || write.none_of.as_ref().is_some_and(|versions| versions.include(&present))
        {
            return Ok(Response::ConditionFailed(present));
        }
        let Some(ver) = write.resulting_version(&present) else { return Ok(Response::Conflict(present)) };
        let revision = self.revision() + 1;
        if write.value.is_empty() && !present.exists() {
            // Deleting an absent key only raises the key's version (`ver`). The delete creates no
            // revision and no watch event.
            self.keyspace.set_or_clear_tombstone(&write.key, Some(ver));
            return Ok(Response::Written(Record { ver, ..present }));
        }
        let record = if write.value.is_empty() {
            deletion_record(write.key.clone(), revision, ver)
        } else {
            let lease = match write.lease {
                WithLease::None => 0,
                WithLease::Existing(lease) if lease == 0 || lease == present.lease => lease,
                WithLease::Existing(lease) => self.check_lease_capacity(lease, 0).map(|()| lease)?,
                WithLease::New(ttl) => {
                    let id = self.grant_lease(0, ttl)?.id;
                    self.set_lease_owner(id, caller, LeaseOrigin::Implicit);
                    id
                }
            };
            record_after_put(&present, write.value.clone(), lease, revision, ver)
        };
        self.commit_revision(vec![record.clone()]);
        Ok(Response::Written(record))
    }
}
