//! Why the store refuses a request. A refused request changes nothing.

use super::alarms::AlarmKind;
use super::limits::{
    DEPTH_MAX, KEY_BYTES_MAX, KEYS_MAX, LEASES_MAX, OPERATIONS_IN_ALL_MAX, OPERATIONS_MAX, PERMISSIONS_MAX,
    REQUEST_BYTES_MAX, TTL_MAX, USERS_BYTES_MAX, USERS_MAX,
};
use super::permission::Required;
use super::record::{LeaseId, Revision};
use super::role_change::RoleError;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The reason why a request was refused. Its `Display` text is meant for users.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Error {
    /// The request needs a feature that is enabled only at feature level 2, and the cluster has not
    /// been upgraded to that level.
    LevelTooLow,
    /// The caller has presented neither a token nor a certificate.
    NoCredentials,
    /// The token or the certificate belongs to no user.
    UnknownCaller,
    /// The user with this name lacks a permission.
    Denied(Arc<str>, Required),
    /// A key is empty.
    EmptyKey,
    /// A key is longer than [`KEY_BYTES_MAX`].
    KeyTooLong,
    /// The request is larger than [`REQUEST_BYTES_MAX`], or a batch in it has too many elements.
    RequestTooLarge,
    /// A transaction exceeds [`OPERATIONS_MAX`] or [`OPERATIONS_IN_ALL_MAX`].
    TooManyOperations,
    /// Transactions nest deeper than [`DEPTH_MAX`].
    TooDeep,
    /// A branch of a transaction puts a key that it also puts or deletes elsewhere.
    DuplicateKey,
    /// A put sets `ignore_value` or `ignore_lease`, but the key does not exist.
    KeyNotFound,
    /// A put sets `ignore_value`, but also has a value.
    ValueProvided,
    /// A put sets `ignore_lease`, but also has a lease.
    LeaseProvided,
    /// The request names a lease that does not exist, for example because it has expired.
    LeaseNotFound,
    /// A lease with this ID exists.
    LeaseExists,
    /// The time to live exceeds [`TTL_MAX`].
    TtlTooLarge,
    /// The leases take a quarter of a node's memory quota. Below feature level 5: the store already
    /// has [`LEASES_MAX`] leases.
    TooManyLeases,
    /// The lease would have more than [`KEYS_MAX`] keys.
    LeaseFull,
    /// The requested revision was compacted. The field is the oldest readable revision.
    Compacted(Revision),
    /// The requested revision is higher than the current one.
    FutureRevision,
    /// A write request would have to examine more than [`KEYS_MAX`] keys.
    TooManyKeys,
    /// The records of the reply would take more than this many bytes.
    ReplyTooLarge(u64),
    /// The idempotency key was already used for a different request.
    IdempotencyKeyReused,
    /// The request would change the users, which only an administrator may do, but the cluster has
    /// no users.
    NoUsers,
    /// There is no user of this name.
    NoSuchUser,
    /// A user's name, permissions or tokens exceed their limits, or the user table is too large.
    InvalidUser,
    /// After the change, no administrator would be able to authenticate.
    NoAdministrator,
    /// A part of a backup contains invalid data.
    InvalidBackup,
    /// A transaction that may write was submitted as a read.
    WriteInRead,
    /// A user tried to use another user's lease in a way that is not allowed. Holds the name of the
    /// requesting user and the lease's ID. The forbidden uses are:
    ///
    /// - attaching a key that the lease's owner may not write;
    /// - revoking the lease while it has no keys, or after a non-owner has attached a key.
    LeaseOfAnotherUser(Arc<str>, LeaseId),
    /// A restore or an import has begun and is not finished.
    RestoreUnfinished,
    /// The request is refused because an administrator has raised an alarm of this kind.
    Alarm(AlarmKind),
    /// A change of roles or passwords was refused, for the enclosed reason.
    Roles(RoleError),
    /// A member of a new cluster tried to restore the etcd snapshot in its data directory, but the
    /// cluster already has data.
    Seeded,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::LevelTooLow => f.write_str("this needs feature level 2: run `kv upgrade finish`"),
            Error::NoCredentials => f.write_str("this request needs a token or a certificate"),
            Error::UnknownCaller => f.write_str("no user has this token or certificate"),
            Error::Denied(name, required) => write!(f, "{name} has no right to {required}"),
            Error::EmptyKey => f.write_str("a key is empty, but every key in a request must have at least one byte"),
            Error::KeyTooLong => write!(f, "a key may have at most {KEY_BYTES_MAX} bytes"),
            Error::RequestTooLarge => write!(
                f,
                "the request is too large: the limit is {REQUEST_BYTES_MAX} bytes, unless max_request_bytes is set"
            ),
            Error::TooManyOperations => write!(
                f,
                "the transaction has too many operations: unless max_txn_ops is set, each list may have \
                 {OPERATIONS_MAX} entries (fewer in a nested transaction), and all lists together \
                 {OPERATIONS_IN_ALL_MAX}"
            ),
            Error::TooDeep => {
                write!(f, "the request is nested too deeply: transactions may nest {DEPTH_MAX} deep at most")
            }
            Error::DuplicateKey => {
                f.write_str("a transaction may not put the same key twice, or both put and delete it")
            }
            Error::KeyNotFound => {
                f.write_str("the put asks to keep the key's current value or lease, but the key does not exist")
            }
            Error::ValueProvided => f.write_str("a put that keeps the current value must not specify a value"),
            Error::LeaseProvided => f.write_str("a put that keeps the current lease must not specify a lease"),
            Error::LeaseNotFound => f.write_str("there is no such lease: it may have expired"),
            Error::LeaseExists => f.write_str("a lease with this ID exists already"),
            Error::TtlTooLarge => write!(f, "a lease's TTL may be {TTL_MAX} seconds at most"),
            Error::TooManyLeases => write!(
                f,
                "the cluster has too many leases: they may take a quarter of a node's memory quota, and below \
                 feature level 5 there may be {LEASES_MAX}"
            ),
            Error::LeaseFull => write!(f, "a lease may have at most {KEYS_MAX} keys"),
            Error::Compacted(oldest) => write!(f, "the revision is compacted: the oldest one is {oldest}"),
            Error::FutureRevision => f.write_str("the requested revision is higher than the current revision"),
            Error::TooManyKeys => {
                write!(
                    f,
                    "a write request may visit at most {KEYS_MAX} keys (from feature level 3 on, plus four times the \
                     number of keys in the store): split its ranges into several requests"
                )
            }
            Error::ReplyTooLarge(bytes) => {
                write!(f, "the reply would have more than {bytes} bytes: ask for fewer keys, or without values")
            }
            Error::IdempotencyKeyReused => f.write_str("this idempotency key was already used for a different request"),
            Error::NoUsers => f.write_str(
                "the cluster has no users, so everybody may do everything. `node token` creates the first user",
            ),
            Error::NoSuchUser => f.write_str("there is no such user"),
            Error::InvalidUser => write!(
                f,
                "invalid user: the name must have 1 to 64 bytes and no / or control characters. A user may have at \
                 most {PERMISSIONS_MAX} permissions and two tokens. A cluster may have at most {USERS_MAX} users, \
                 with a total size of {USERS_BYTES_MAX} bytes"
            ),
            Error::NoAdministrator => f.write_str(
                "after this change, nobody could administer the cluster: at least one administrator needs a token, \
                 unless the node accepts client certificates (`tls.client_ca`). To remove all users and let \
                 everybody do everything again, run `kv user remove-all`",
            ),
            Error::InvalidBackup => f.write_str("the backup contains an invalid entry"),
            Error::RestoreUnfinished => f.write_str(
                "a restore or an import is unfinished, so the cluster has only a part of its data, and serves no \
                 client. If the restore or import was interrupted, continue it with `kv restore --resume FILE` or \
                 `kv import --resume`",
            ),
            Error::Alarm(kind) => {
                write!(f, "an administrator has raised the alarm {kind:?}: run `etcdctl alarm disarm`")
            }
            Error::Roles(error) => error.fmt(f),
            Error::Seeded => {
                f.write_str("the cluster already has data, so an initial snapshot cannot be restored into it")
            }
            Error::WriteInRead => f.write_str("a transaction that contains puts or deletes cannot be sent as a read"),
            Error::LeaseOfAnotherUser(name, id) => write!(
                f,
                "lease {id} belongs to another user. {name} may attach only keys that the owner may write, and may \
                 revoke the lease only if it has keys and the owner attached all of them. Use a lease of your own"
            ),
        }
    }
}

impl std::error::Error for Error {}
