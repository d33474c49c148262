//! The errors of etcd's API, and their mapping from the service's errors. Clients recognize etcd's
//! errors by their full text, so these texts must match etcd's exactly.
//!
//! A write whose outcome is unknown gets [`OUTCOME_UNKNOWN`], as in etcd. It must never get
//! [`Code::DeadlineExceeded`], because Go clients retry any call after that code while they have
//! time left.

use crate::service::{Error, RejectionReason, UnavailableReason};
use std::borrow::Cow;

/// gRPC's status codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) code: Code,
    pub(super) message: Cow<'static, str>,
}

pub(super) const NO_LEADER: Status = Code::Unavailable.with_static_message("etcdserver: no leader");
pub(super) const NO_SPACE: Status =
    Code::ResourceExhausted.with_static_message("etcdserver: mvcc: database space exceeded");
pub(super) const SERVER_STOPPED: Status = Code::Unavailable.with_static_message("etcdserver: server stopped");
pub(super) const TOO_MANY_REQUESTS: Status =
    Code::ResourceExhausted.with_static_message("etcdserver: too many requests");
/// Replaces [`TOO_MANY_REQUESTS`] in a stream, because clients resume a watch only after the code
/// `Unavailable`.
pub(super) const STREAM_OVERLOADED: Status = Code::Unavailable.with_static_message("etcdserver: too many requests");
pub(super) const OUTCOME_UNKNOWN: Status = Code::Unavailable.with_static_message("etcdserver: request timed out");
pub(super) const DEADLINE_EXCEEDED: Status = Code::DeadlineExceeded.with_static_message("context deadline exceeded");
pub(super) const KEY_NOT_FOUND: Status = Code::InvalidArgument.with_static_message("etcdserver: key not found");
pub(super) const LEASE_NOT_FOUND: Status = Code::NotFound.with_static_message("etcdserver: requested lease not found");
pub(super) const MEMBER_NOT_FOUND: Status = Code::NotFound.with_static_message("etcdserver: member not found");
pub(super) const REVISION_COMPACTED: Status =
    Code::OutOfRange.with_static_message("etcdserver: mvcc: required revision has been compacted");
pub(super) const NO_CREDENTIALS: Status = Code::InvalidArgument.with_static_message("etcdserver: user name is empty");
pub(super) const WRONG_PASSWORD: Status =
    Code::InvalidArgument.with_static_message("etcdserver: authentication failed, invalid user ID or password");
pub(super) const INVALID_TOKEN: Status = Code::Unauthenticated.with_static_message("etcdserver: invalid auth token");
pub(super) const PERMISSION_DENIED: Status =
    Code::PermissionDenied.with_static_message("etcdserver: permission denied");
/// The error for a call that is ended because its client has stopped sending or reading while the
/// node is short of memory. See `listener/stalls.rs`.
pub(super) const CLIENT_STALLED: Status = Code::Unavailable.with_static_message(
    "the node is short of memory, and ended this call because the client has stalled; any incompletely received \
     request was not carried out",
);
/// The result of a call whose client has disconnected. It is never delivered.
pub(super) const CLIENT_GONE: Status = Code::Unknown.with_static_message("the client has disconnected");

impl Code {
    pub(super) const fn with_static_message(self, message: &'static str) -> Status {
        Status { code: self, message: Cow::Borrowed(message) }
    }

    pub(super) fn with_message(self, message: impl ToString) -> Status {
        Status { code: self, message: message.to_string().into() }
    }

    /// Returns the HTTP status with which the gateway reports this code.
    pub(super) fn http_status(self) -> u16 {
        match self {
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
            Code::Unauthenticated => 401,
            Code::PermissionDenied => 403,
            Code::NotFound => 404,
            Code::ResourceExhausted => 429,
            Code::Unknown | Code::Internal | Code::DataLoss => 500,
            Code::Unimplemented => 501,
            Code::Unavailable => 503,
            Code::DeadlineExceeded => 504,
        }
    }
}

impl Status {
    pub(super) fn is_access_denied(&self) -> bool {
        matches!(self.code, Code::Unauthenticated | Code::PermissionDenied)
            || [NO_CREDENTIALS, WRONG_PASSWORD].contains(self)
    }

    /// Returns the value of the metrics label `outcome_label`.
    pub(super) fn outcome_label(&self) -> &'static str {
        match self.code {
            _ if self.is_access_denied() => "denied",
            _ if *self == OUTCOME_UNKNOWN => "unknown",
            Code::Unavailable | Code::ResourceExhausted => "refused",
            Code::DeadlineExceeded => "unknown",
            Code::Internal | Code::DataLoss => "error",
            Code::Unknown => "conflict",
            _ => "malformed",
        }
    }
}

impl From<paxos_store::Error> for Status {
    fn from(error: paxos_store::Error) -> Status {
        use paxos_store::{Error as E, RoleError};
        let invalid = |text| Code::InvalidArgument.with_static_message(text);
        match error {
            E::EmptyKey => invalid("etcdserver: key is not provided"),
            E::RequestTooLarge => invalid("etcdserver: request is too large"),
            E::TooManyOperations => invalid("etcdserver: too many operations in txn request"),
            E::DuplicateKey => invalid("etcdserver: duplicate key given in txn request"),
            E::KeyNotFound => KEY_NOT_FOUND,
            E::ValueProvided => invalid("etcdserver: value is provided"),
            E::LeaseProvided => invalid("etcdserver: lease is provided"),
            E::LeaseNotFound => LEASE_NOT_FOUND,
            E::LeaseExists => Code::FailedPrecondition.with_static_message("etcdserver: lease already exists"),
            E::TtlTooLarge => Code::OutOfRange.with_static_message("etcdserver: too large lease TTL"),
            E::Compacted(_) => REVISION_COMPACTED,
            E::FutureRevision => {
                Code::OutOfRange.with_static_message("etcdserver: mvcc: required revision is a future revision")
            }
            E::Alarm(_) => Code::DataLoss.with_static_message("etcdserver: corrupt cluster"),
            E::Roles(RoleError::EmptyUser | RoleError::EmptyRole | RoleError::Invalid) => {
                Code::InvalidArgument.with_message(format!("etcdserver: {error}"))
            }
            E::Roles(_) => Code::FailedPrecondition.with_message(format!("etcdserver: {error}")),
            E::TooManyLeases | E::LeaseFull | E::TooManyKeys | E::ReplyTooLarge(_) => {
                Code::ResourceExhausted.with_message(error)
            }
            _ => Code::InvalidArgument.with_message(error),
        }
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        match error {
            Error::Store(error) => error.into(),
            Error::Rejected(rejection, why) => match rejection {
                RejectionReason::NoCredentials => NO_CREDENTIALS,
                RejectionReason::UnknownCaller => INVALID_TOKEN,
                RejectionReason::Denied => PERMISSION_DENIED,
                RejectionReason::LevelTooLow => Code::FailedPrecondition.with_message(why),
                RejectionReason::NoSuchUser => {
                    Code::FailedPrecondition.with_static_message("etcdserver: user name not found")
                }
                RejectionReason::NoUsers => Code::FailedPrecondition
                    .with_message(format!("{why}, unless the nodes are started with --etcd-auth")),
                RejectionReason::NoSuchNode => MEMBER_NOT_FOUND,
                _ => Code::InvalidArgument.with_message(why),
            },
            Error::Unavailable(kind, why) => match kind {
                UnavailableReason::Busy => TOO_MANY_REQUESTS,
                UnavailableReason::NoLeader => NO_LEADER,
                UnavailableReason::Stopping => SERVER_STOPPED,
                UnavailableReason::StoreFull => NO_SPACE,
                UnavailableReason::TooFewVoters | UnavailableReason::WrongAddress => Code::FailedPrecondition
                    .with_message(format!("{why}. To override this check, use `kv member` with --force")),
                _ => Code::Unavailable.with_message(why),
            },
            Error::Unknown(..) => OUTCOME_UNKNOWN,
            Error::ConditionFailed(_) | Error::Internal(_) => Code::Internal.with_message(error),
        }
    }
}
