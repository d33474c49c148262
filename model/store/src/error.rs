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

/// A refusal. Its text names the cause.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Error {
    /// The cluster is below feature level 2.
    LevelTooLow,
    /// The caller has shown neither a token nor a certificate.
    NoCredentials,
    /// The token or the certificate is that of no user.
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
    /// A transaction may write one key twice.
    DuplicateKey,
    /// A put keeps the value or the lease of a key that does not exist.
    KeyNotFound,
    /// A put both keeps the value and has one.
    ValueProvided,
    /// A put both keeps the lease and has one.
    LeaseProvided,
    /// There is no such lease.
    LeaseNotFound,
    /// A lease with this ID exists.
    LeaseExists,
    /// The time to live exceeds [`TTL_MAX`].
    TtlTooLarge,
    /// There are [`LEASES_MAX`] leases.
    TooManyLeases,
    /// The lease would have more than [`KEYS_MAX`] keys.
    LeaseFull,
    /// The revision is compacted. This one is the oldest that is not.
    Compacted(Revision),
    /// The revision is above the present one.
    FutureRevision,
    /// A writing request visits more than [`KEYS_MAX`] keys.
    TooManyKeys,
    /// The records of the reply would take more than this many bytes.
    ReplyTooLarge(u64),
    /// Another request had the same idempotency key.
    IdempotencyKeyReused,
    /// There is no user, so nobody can be allowed to change the users.
    NoUsers,
    /// There is no user of this name.
    NoSuchUser,
    /// A user's name, permissions or tokens exceed their limits, or all users together do.
    InvalidUser,
    /// No administrator would be left who can authenticate.
    NoAdministrator,
    /// A part of a backup has what no store can have.
    InvalidBackup,
    /// A transaction that may write was submitted as a read.
    WriteInRead,
    /// The user with this name would take this lease from the user who was granted it.
    LeaseOfAnotherUser(Arc<str>, LeaseId),
    /// A restore or an import has begun, and has not ended.
    RestoreUnfinished,
    /// An alarm of this kind is raised.
    #[doc(hidden)]
    Alarm(AlarmKind),
    /// A change of roles or passwords is refused.
    #[doc(hidden)]
    Roles(RoleError),
    /// A founder would restore its snapshot a second time, or over other data.
    #[doc(hidden)]
    Seeded,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::LevelTooLow => f.write_str("this needs feature level 2: run `kv upgrade finish`"),
            Error::NoCredentials => f.write_str("this needs a token or a certificate"),
            Error::UnknownCaller => f.write_str("no user has this token or certificate"),
            Error::Denied(name, required) => write!(f, "{name} has no right to {required}"),
            Error::EmptyKey => f.write_str("a key is empty"),
            Error::KeyTooLong => write!(f, "a key may have {KEY_BYTES_MAX} bytes"),
            Error::RequestTooLarge => write!(
                f,
                "the request is too large: it may have {REQUEST_BYTES_MAX} bytes, unless max_request_bytes is set"
            ),
            Error::TooManyOperations => write!(
                f,
                "a transaction may have {OPERATIONS_MAX} entries in each list, a nested one what its parents leave, \
                 and all together {OPERATIONS_IN_ALL_MAX}, unless max_txn_ops is set"
            ),
            Error::TooDeep => write!(f, "transactions may nest {DEPTH_MAX} deep"),
            Error::DuplicateKey => f.write_str("a transaction puts a key that it also puts or deletes"),
            Error::KeyNotFound => f.write_str("the key does not exist, so it has no value or lease to keep"),
            Error::ValueProvided => f.write_str("a put that keeps the value cannot have one"),
            Error::LeaseProvided => f.write_str("a put that keeps the lease cannot have one"),
            Error::LeaseNotFound => f.write_str("there is no such lease: it may have expired"),
            Error::LeaseExists => f.write_str("a lease with this ID exists"),
            Error::TtlTooLarge => write!(f, "the TTL may be {TTL_MAX} seconds at most"),
            Error::TooManyLeases => write!(f, "there are {LEASES_MAX} leases, as many as there may be"),
            Error::LeaseFull => write!(f, "a lease may have {KEYS_MAX} keys"),
            Error::Compacted(oldest) => write!(f, "the revision is compacted: the oldest one is {oldest}"),
            Error::FutureRevision => f.write_str("the revision is above the present one"),
            Error::TooManyKeys => {
                write!(
                    f,
                    "a request that writes may visit {KEYS_MAX} keys, and from feature level 3 on each key of \
                           the store four times more: split its ranges into several requests"
                )
            }
            Error::ReplyTooLarge(bytes) => {
                write!(f, "the reply would have more than {bytes} bytes: ask for fewer keys, or without values")
            }
            Error::IdempotencyKeyReused => f.write_str("another request had the same idempotency key"),
            Error::NoUsers => {
                f.write_str("there are no users, so everybody may do everything. `node token` makes the first one")
            }
            Error::NoSuchUser => f.write_str("there is no such user"),
            Error::InvalidUser => write!(
                f,
                "a user has a name of 1 to 64 bytes without / and control characters, up to {PERMISSIONS_MAX} \
                 permissions and two tokens; a cluster has up to {USERS_MAX} users in {USERS_BYTES_MAX} bytes"
            ),
            Error::NoAdministrator => f.write_str(
                "then nobody could administer the cluster: an administrator needs a token, unless the node takes \
                 certificates (`tls.client_ca`). `kv user remove-all` lets everybody do everything again",
            ),
            Error::InvalidBackup => f.write_str("the backup has an entry that no store can have"),
            Error::RestoreUnfinished => f.write_str(
                "a restore or an import is unfinished, so the cluster has only a part of its data, and serves no \
                 client. Unless it still runs, go on with `kv restore --resume FILE` or `kv import --resume`",
            ),
            Error::Alarm(kind) => {
                write!(f, "an administrator has raised the alarm {kind:?}: run `etcdctl alarm disarm`")
            }
            Error::Roles(error) => error.fmt(f),
            Error::Seeded => f.write_str("the cluster has its data already"),
            Error::WriteInRead => f.write_str("a transaction that may write must go through the log"),
            Error::LeaseOfAnotherUser(name, id) => write!(
                f,
                "lease {id} belongs to another user, so {name} may attach only keys that its owner may write, and \
                 revoke it only if it has keys, and all are its owner's: use a lease of your own"
            ),
        }
    }
}

impl std::error::Error for Error {}
