//! Client requests and their responses from feature level 2 on, with their validation and the
//! permissions that they require.

use super::Bytes;
use super::alarms::Alarm;
use super::error::Error;
use super::idempotency::IdempotencyKey;
use super::lease::Lease;
use super::limits::LEASE_BATCH_MAX;
use super::permission::{Caller, Permission, Required};
use super::quotas::{REQUEST_OVERHEAD_BYTES_MAX, RequestLimits};
use super::range::{Range, RangeResponse};
use super::record::{KeyRange, LeaseId, Record, Revision};
use super::restore::Restore;
use super::role_change::RoleChange;
use super::txn::{Operation, Txn, TxnResponse, check_key_length};
use super::users::{Account, TokenChange, UserChange};
use super::write::{WithLease, Write};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// An upper bound on the encoded size of a call or its reply, without the variable-length parts, in
/// bytes.
const CALL_OVERHEAD_BYTES: usize = 96;

/// A request with its caller. It is authorized when it is applied.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Call {
    /// The credentials of the sender.
    pub caller: Caller,
    /// A random number that differs for each submission of a request in a client's session, or 0
    /// outside a session. If the reply carries a different number, the session has repeated the
    /// cached reply to an earlier attempt: see [`super::Mvcc::may_show`].
    pub attempt: u64,
    /// If set, the request is executed only once, however often it is sent.
    pub idempotency_key: Option<IdempotencyKey>,
    /// The operation to execute on behalf of `caller`.
    pub request: Request,
}

/// A request that goes through the log. Each variant names the response that it gets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Writes one key: [`Response::Written`], [`Response::Conflict`] or
    /// [`Response::ConditionFailed`].
    Write(Write),
    /// Executes a transaction. The response is [`Response::Txn`].
    Txn(Txn),
    /// Makes the revisions below this one unreadable: [`Response::Done`].
    Compact(Revision),
    /// Grants a lease: [`Response::Granted`].
    Grant {
        /// The ID for the new lease, or 0 to let the store choose one.
        id: LeaseId,
        /// The lease's time to live, in seconds.
        ttl: i64,
    },
    /// Renews leases: [`Response::Renewed`].
    Renew(Vec<LeaseId>),
    /// Ends a lease and deletes its keys: [`Response::Done`].
    Revoke(LeaseId),
    /// Changes the users: [`Response::User`] after [`UserChange::Set`], else [`Response::Done`]. It
    /// requires an administrator, even while permissions are not enforced.
    Users {
        /// The change to make to the user table.
        change: UserChange,
        /// Whether the submitting node accepts client certificates, so that an administrator can
        /// authenticate without a token.
        takes_certificates: bool,
    },
    /// Sets how many bytes of history are kept: [`Response::Done`].
    SetHistory(u64),
    /// Restores a part of a backup. For keys, the response is [`Response::Restored`] or
    /// [`Response::Conflict`]. For [`Restore::Floor`] it is [`Response::Floor`], and for other
    /// parts [`Response::Done`].
    Restore(Restore),
    /// Sets the cluster-wide limits on requests, which apply at nodes that configure no limits
    /// themselves. Needs feature level 3. The response is [`Response::Done`].
    LimitRequests(RequestLimits),
    /// Raises or disarms an alarm: [`Response::Done`]. It needs feature level 3.
    Alarm {
        /// The alarm to raise or disarm.
        alarm: Alarm,
        /// True to raise the alarm, false to disarm it.
        is_raised: bool,
    },
    /// Changes users, passwords or roles as etcd does: [`Response::Done`]. It needs feature
    /// level 3.
    Roles {
        /// The change to make to the users, passwords or roles.
        change: RoleChange,
        /// Whether the submitting node accepts client certificates, so that an administrator can
        /// authenticate without a token.
        takes_certificates: bool,
        /// Whether the submitting node lets anybody make this change while permissions are not
        /// enforced.
        is_open: bool,
        /// Random text, which becomes the cluster's secret
        /// ([`Users::secret`](super::Users::secret)) if the cluster has none yet.
        secret: Arc<str>,
    },
    /// Like [`Request::Renew`], and allows later renewals in the memory of a quorum: see
    /// [`super::lease_quorum`]. It needs feature level 5.
    RenewAndMark(Vec<LeaseId>),
}

/// A request that changes nothing. Each variant names the response that it gets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Read {
    /// Reads one key, even if it is absent: [`Response::Record`].
    Get(Bytes),
    /// Reads a range of keys: [`Response::Range`].
    Range(Range),
    /// A transaction that [is read-only](Txn::is_read_only): [`Response::Txn`].
    Txn(Txn),
    /// Reads a lease: [`Response::Lease`].
    Lease {
        /// The ID of the lease.
        id: LeaseId,
        /// Whether to return the lease's keys.
        keys: bool,
    },
    /// Lists the IDs of all leases: [`Response::Leases`].
    Leases,
}

/// The result of a [`Request`] or a [`Read`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Response {
    /// The request succeeded, and has no result.
    Done,
    /// The write succeeded. This is the new record.
    Written(Record),
    /// Nothing was written, because the new version ([`Record::ver`]) is not above the key's
    /// current one, or is too large. The field is the key's current record.
    Conflict(Record),
    /// Nothing was written, because the key does not meet the write's condition. The field is the
    /// key's current record.
    ConditionFailed(Record),
    /// The result of a transaction.
    Txn(TxnResponse),
    /// A lease was granted.
    Granted {
        /// The ID of the lease.
        id: LeaseId,
        /// The lease's time to live, in seconds.
        ttl: i64,
    },
    /// The TTL of each renewed lease in the order of the request, or `None` if the lease does not
    /// exist.
    Renewed(Vec<Option<i64>>),
    /// The user's account after it was added or changed.
    User(Account),
    /// Keys of a backup were restored.
    Restored {
        /// The number of keys that were written.
        written: u64,
        /// The number of keys that were skipped, because they were already stored or their lease
        /// has expired.
        present: u64,
    },
    /// The result of a [`Restore::Floor`]: the version ([`Record::ver`]) that absent keys now
    /// report.
    Floor(u64),
    /// The current record of a key.
    Record(Record),
    /// The result of reading a range of keys.
    Range(RangeResponse),
    /// A lease if it exists, and its keys if they were asked for.
    Lease(Option<Lease>, Vec<Bytes>),
    /// The IDs of all leases.
    Leases(Vec<LeaseId>),
    /// The result of a transaction with its key-value records left out, because they are too large
    /// to cache in the client's session. The node reads them from the history when it answers.
    /// Used only from feature level 3 on.
    Abridged(TxnResponse),
}

/// The reply to a [`Call`] or a [`Read`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Returned {
    /// The store's revision after the request.
    pub revision: Revision,
    /// The result. After an error, nothing has changed.
    pub result: Result<Response, Error>,
    /// Whether this is the remembered reply to an earlier request with the same idempotency key.
    pub repeated: bool,
    /// The random number that identifies the submission which produced this reply: see
    /// [`Call::attempt`].
    pub attempt: u64,
    /// The permissions that the request needed. They are checked again before this reply is
    /// returned from a session's cache to a retry. Empty outside a client's session, where
    /// `attempt` is 0.
    pub required: Vec<Required>,
}

impl Call {
    /// Creates a call outside of a client's session, without an idempotency key.
    pub fn new(caller: Caller, request: Request) -> Call {
        Call { caller, attempt: 0, idempotency_key: None, request }
    }

    pub(super) fn encoded_size(&self) -> usize {
        let caller = match &self.caller {
            Caller::Token(text) | Caller::Certificate(text) => text.len(),
            Caller::Login(name, _) => name.len() + 10,
            Caller::Anonymous | Caller::Node | Caller::InitialMember => 0,
        };
        caller + self.request.size()
    }
}

impl Request {
    /// Returns an upper bound on the encoded size, in bytes.
    pub fn size(&self) -> usize {
        CALL_OVERHEAD_BYTES
            + match self {
                Request::Write(write) => write.encoded_size(),
                Request::Txn(txn) => txn.encoded_size(),
                Request::Renew(leases) | Request::RenewAndMark(leases) => 16 * leases.len(),
                Request::Users { change: UserChange::Set { name, permissions, token }, .. } => {
                    let tokens = match token {
                        TokenChange::KeepOr(hash) | TokenChange::Replace(hash) | TokenChange::Add(hash) => {
                            vec![hash.clone()]
                        }
                        TokenChange::DropOld | TokenChange::None => Vec::new(),
                    };
                    Account { name: name.clone(), permissions: permissions.clone().unwrap_or_default(), tokens }
                        .encoded_size()
                }
                Request::Users { change: UserChange::Remove(name), .. } => name.len(),
                Request::Restore(part) => part.encoded_size(),
                Request::Roles { change, secret, .. } => change.encoded_size() + secret.len(),
                Request::Users { change: UserChange::RemoveAll | UserChange::Enforce(_), .. }
                | Request::Compact(_)
                | Request::Grant { .. }
                | Request::Revoke(_)
                | Request::SetHistory(_)
                | Request::Alarm { .. }
                | Request::LimitRequests(_) => 0,
            }
    }

    /// Runs the checks that do not depend on the store's state, with the limits of feature level 2.
    pub fn validate(&self) -> Result<(), Error> {
        self.validate_with_limits(None)
    }

    /// Like [`Request::validate`], but with the given `limits`; `None` means those of level 2. A
    /// node checks a request before proposing it, and the store checks it again when applying it.
    pub fn validate_with_limits(&self, limits: Option<RequestLimits>) -> Result<(), Error> {
        let mut framing = CALL_OVERHEAD_BYTES;
        match self {
            Request::Write(write) => check_key_length(&write.key)?,
            Request::Txn(txn) => framing += txn.validate_and_measure_overhead(limits.unwrap_or_default())?,
            Request::LimitRequests(limits) if !limits.are_valid() => return Err(Error::RequestTooLarge),
            Request::Renew(leases) | Request::RenewAndMark(leases) if leases.len() > LEASE_BATCH_MAX => {
                return Err(Error::RequestTooLarge);
            }
            Request::Users { change: UserChange::Set { permissions: Some(permissions), .. }, .. } => {
                permissions.iter().try_for_each(Permission::validate)?;
            }
            // A request may exceed the size limit by its encoding overhead, up to
            // `REQUEST_OVERHEAD_BYTES_MAX`. Always allow a restore that full amount, so that any
            // value that a put could write can also be restored.
            Request::Restore(part) => framing = part.validate().map(|()| REQUEST_OVERHEAD_BYTES_MAX)?,
            _ => {}
        }
        // For restored records, exclude the revisions and other metadata of one record from the
        // size, so that the largest key and value that can be written can also be restored.
        let revisions =
            if matches!(self, Request::Restore(Restore::Records(_))) { Record::default().size() } else { 0 };
        check_request_size(self.size().saturating_sub(revisions), framing, limits)
    }

    /// Returns the permissions that the caller needs. All APIs authorize requests by this list.
    pub fn required(&self) -> Vec<Required> {
        let mut required = match self {
            Request::Write(Write { key, lease: WithLease::Existing(lease), .. }) => {
                vec![Required::Write(KeyRange::one(key.clone())), Required::Lease(*lease)]
            }
            Request::Write(write) => vec![Required::Write(KeyRange::one(write.key.clone()))],
            Request::Txn(txn) => txn.required_permissions(),
            Request::Compact(_) => vec![Required::Write(KeyRange::all())],
            Request::Grant { .. } => vec![Required::WriteAny],
            Request::Renew(leases) | Request::RenewAndMark(leases) => {
                leases.iter().copied().map(Required::Lease).collect()
            }
            Request::Revoke(lease) => vec![Required::Lease(*lease)],
            Request::Users { .. } | Request::SetHistory(_) | Request::LimitRequests(_) | Request::Alarm { .. } => {
                vec![Required::Admin]
            }
            Request::Roles { .. } => vec![Required::Admin],
            Request::Restore(part) => part.required_permissions(),
        };
        // Even a request that touches no key reveals the store's revision, so its caller must at
        // least be a known user.
        required.extend(required.is_empty().then_some(Required::User));
        required
    }

    /// Whether the request only renews leases.
    pub fn is_renewal(&self) -> bool {
        matches!(self, Request::Renew(_) | Request::RenewAndMark(_))
    }

    /// Whether the request grants a lease if it succeeds.
    pub fn grants_lease(&self) -> bool {
        match self {
            Request::Write(Write { lease: WithLease::New(_), value, .. }) => !value.is_empty(),
            other => matches!(other, Request::Grant { .. }),
        }
    }

    /// Whether the request may make the store larger. A node with a full disk refuses such
    /// requests.
    pub fn adds_data(&self) -> bool {
        match self {
            Request::Write(write) => !write.value.is_empty(),
            Request::Txn(txn) => txn.all_operations().any(|operation| matches!(operation, Operation::Put(_))),
            Request::Grant { .. } | Request::Restore(_) => true,
            Request::Compact(_)
            | Request::Renew(_)
            | Request::RenewAndMark(_)
            | Request::Revoke(_)
            | Request::Users { .. }
            | Request::Roles { .. }
            | Request::SetHistory(_)
            | Request::Alarm { .. }
            | Request::LimitRequests(_) => false,
        }
    }
}

/// Fails if a request of `size` bytes is too large. `framing` is the part of that size which is
/// neither keys nor values.
fn check_request_size(size: usize, framing: usize, limits: Option<RequestLimits>) -> Result<(), Error> {
    let free = limits.map_or(0, |_| framing.min(REQUEST_OVERHEAD_BYTES_MAX));
    if size > limits.unwrap_or_default().bytes + free { Err(Error::RequestTooLarge) } else { Ok(()) }
}

impl Read {
    /// Runs the checks that do not depend on the store's state, with the limits of feature level 2.
    pub fn validate(&self) -> Result<(), Error> {
        self.validate_with_limits(None)
    }

    /// Like [`Read::validate`], but with the given `limits`; `None` means those of level 2.
    pub fn validate_with_limits(&self, limits: Option<RequestLimits>) -> Result<(), Error> {
        let (size, framing) = match self {
            Read::Get(key) => return check_key_length(key),
            Read::Range(range) => check_key_length(&range.keys.key).map(|()| (range.keys.encoded_size(), 0))?,
            Read::Txn(txn) => txn
                .validate_and_measure_overhead(limits.unwrap_or_default())
                .map(|framing| (txn.encoded_size(), framing))?,
            Read::Lease { .. } | Read::Leases => (0, 0),
        };
        check_request_size(size, framing, limits)
    }

    /// Returns the permissions that the caller needs. All APIs authorize reads by this list.
    pub fn required(&self) -> Vec<Required> {
        match self {
            Read::Get(key) => vec![Required::Read(KeyRange::one(key.clone()))],
            Read::Range(range) => vec![Required::Read(range.keys.clone())],
            Read::Txn(txn) => [Required::User].into_iter().chain(txn.required_permissions()).collect(),
            Read::Lease { id, keys: true } => vec![Required::ReadLease(*id)],
            Read::Lease { keys: false, .. } | Read::Leases => vec![Required::User],
        }
    }
}

impl Response {
    /// Returns an upper bound on the encoded size, in bytes.
    pub fn size(&self) -> usize {
        24 + match self {
            Response::Written(record)
            | Response::Conflict(record)
            | Response::ConditionFailed(record)
            | Response::Record(record) => record.size(),
            Response::Txn(txn) | Response::Abridged(txn) => txn.encoded_size(),
            Response::Renewed(ttls) => 16 * ttls.len(),
            Response::User(account) => account.encoded_size(),
            Response::Range(range) => range.records.iter().map(Record::size).sum(),
            Response::Lease(_, keys) => keys.iter().map(|key| key.len() + 16).sum(),
            Response::Leases(ids) => 16 * ids.len(),
            Response::Done | Response::Granted { .. } | Response::Restored { .. } | Response::Floor(_) => 0,
        }
    }
}

impl Returned {
    /// Whether this is a session's cached reply to an earlier submission of the request, and not to
    /// the submission numbered `attempt`. If so, [`super::Mvcc::may_show`] decides whether the
    /// caller may see the reply.
    pub fn is_from_other_attempt(&self, attempt: u64) -> bool {
        self.attempt != attempt
    }

    pub(super) fn encoded_size(&self) -> usize {
        let result = match &self.result {
            Ok(response) => response.size(),
            Err(Error::Denied(name, required)) => name.len() + required.encoded_size(),
            Err(Error::LeaseOfAnotherUser(name, _)) => name.len() + 16,
            Err(_) => 0,
        };
        32 + result + self.required.iter().map(Required::encoded_size).sum::<usize>()
    }
}
