//! The errors of the HTTP API, and their mapping from the service's errors.
//!
//! The body of an error is `{"error": TEXT, "code": CODE}`. The text is for people and may change.
//! The code is a stable identifier for programs, and determines the HTTP status. To add a code, add
//! a line below and a row to `docs/reference/http.md`; a test compares the two.
//!
//! | status | what the status says about a write |
//! |---|---|
//! | 503 | it was not carried out, and never will be |
//! | 504 | it was carried out once, or not at all: nobody can tell |
//! | 4xx | it was not carried out |
//! | 500 | it may have been carried out: the node has a bug |

use crate::service::{Error, RejectionReason, UnavailableReason, UnknownOutcomeReason};
use paxos_store::Revision;
use serde::Serialize;
use warp::http::header::{ALLOW, ETAG, HeaderName, WWW_AUTHENTICATE};

macro_rules! error_codes {
    ($(#[$about:meta])* $codes:ident: $($(#[$doc:meta])* $code:ident = $status:literal $name:literal;)*) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $codes {
            $($(#[$doc])* $code,)*
        }

        impl From<$codes> for StatusAndErrorName {
            fn from(code: $codes) -> StatusAndErrorName {
                StatusAndErrorName { status: code.status(), name: code.name() }
            }
        }

        impl PartialEq<$codes> for StatusAndErrorName {
            fn eq(&self, code: &$codes) -> bool {
                self.name() == code.name()
            }
        }

        impl $codes {
            /// All codes, in the order of their statuses.
            pub const ALL: &[$codes] = &[$($codes::$code),*];

            /// Returns the HTTP status of the response.
            pub fn status(self) -> u16 {
                match self { $($codes::$code => $status,)* }
            }

            /// Returns the value of the JSON field `code`.
            pub fn name(self) -> &'static str {
                match self { $($codes::$code => $name,)* }
            }
        }
    };
}

error_codes! {
    /// Why a request was not carried out or not answered. The name of a code never changes.
    ErrorCode:
    /// The body is truncated, or its chunks are not valid HTTP/1.1.
    Malformed = 400 "malformed";
    /// A query parameter is unknown, is given twice, or has an invalid value.
    BadParameter = 400 "bad_parameter";
    /// A header is given twice, has an invalid value, or requires another header that is missing.
    BadHeader = 400 "bad_header";
    /// The key is empty, too long, or not percent-encoded UTF-8.
    BadKey = 400 "bad_key";
    /// The path has a segment `.` or `..`, which many clients and proxies remove. The request might
    /// therefore reach the wrong key.
    DotSegment = 400 "dot_segment";
    /// The body does not have the form that this route requires.
    BadBody = 400 "bad_body";
    /// The request has a header that would change its meaning, and the node does not support that
    /// header.
    UnsupportedHeader = 400 "unsupported_header";
    /// The node requires TLS, but the client did not use it.
    NotEncrypted = 400 "not_encrypted";
    /// The request has no token or certificate, or an unknown one.
    Unauthorized = 401 "unauthorized";
    /// The user lacks the permission for this request.
    Forbidden = 403 "forbidden";
    /// The write is a cross-site request: a browser sent it from a web page of another origin.
    ForeignPage = 403 "foreign_page";
    /// The cluster's feature level is too low for this request.
    LevelTooLow = 403 "level_too_low";
    /// There is no such path.
    NotFound = 404 "not_found";
    /// The path does not support this HTTP method.
    MethodNotAllowed = 405 "method_not_allowed";
    /// The request did not arrive in time.
    RequestTimeout = 408 "request_timeout";
    /// `If-Match` or `If-None-Match` does not hold for the current entry.
    ConditionFailed = 412 "condition_failed";
    /// The body, the value or the number of entries is too large.
    TooLarge = 413 "too_large";
    /// The `Idempotency-Key` was already used for a different request.
    KeyReused = 422 "idempotency_key_reused";
    /// An internal error occurred, which indicates a bug in the node.
    Internal = 500 "internal";
    /// The node has reached its limit on concurrent requests, bodies, responses or backups.
    Busy = 503 "busy";
    /// The node has reached its connection limit.
    TooManyConnections = 503 "too_many_connections";
    /// No leader was reached in time.
    NoLeader = 503 "no_leader";
    /// The request was not executed, because the session that the node uses for clients without
    /// their own session has ended. The node opens a new session for the next request.
    NodeSessionEnded = 503 "node_session_ended";
    /// The node has no free space for values. It still accepts deletions.
    StoreFull = 503 "store_full";
    /// A read timed out, or the node was interrupted.
    NoAnswer = 503 "no_answer";
    /// The node is not in contact with a quorum, or has not caught up.
    NotReady = 503 "not_ready";
    /// The node is up to date, but a peer refuses to work with it, because the node's data
    /// directory is not the one that the peer knows for this member.
    StoreRefused = 503 "store_refused";
    /// The feature level cannot be raised, because some member is not connected, or runs a version
    /// that does not support the next level.
    NotUpgraded = 503 "not_upgraded";
    /// The membership change was refused, because too few of the resulting voters are connected.
    TooFewVoters = 503 "too_few_voters";
    /// A member does not answer at its new address, or another process already answers at the
    /// address of a new member.
    WrongAddress = 503 "wrong_address";
    /// The node was removed from the cluster.
    Removed = 503 "removed";
    /// The node is shutting down.
    Stopping = 503 "stopping";
    /// A write timed out, or the node was interrupted. The write may have been executed.
    OutcomeUnknown = 504 "outcome_unknown";
    /// The client's session is not open. The write was either applied before the session ended, or
    /// will never be applied.
    SessionLost = 504 "session_lost";
    /// The client has already acknowledged the response to this operation, so the response is no
    /// longer stored.
    Acknowledged = 504 "acknowledged";
    /// The operation's sequence number is too far ahead of the last operation that the client has
    /// acknowledged in its session.
    SequenceAhead = 504 "sequence_ahead";
    /// The client has sent the same operation again. The operation's result goes to the later
    /// request, not to this one.
    Superseded = 504 "superseded";
}

error_codes! {
    /// The error codes for revisions, transactions, leases and binary data. They were added with
    /// feature level 2.
    #[non_exhaustive]
    StoreCode:
    /// The revision is higher than the store's current revision.
    FutureRevision = 400 "future_revision";
    /// The transaction exceeds a limit, contradicts itself, or is invalid for the current keys.
    BadTransaction = 400 "bad_transaction";
    /// The limit on the number of leases, or of keys attached to one lease, is reached.
    LimitReached = 403 "limit_reached";
    /// There is no such lease. It may have expired.
    LeaseNotFound = 404 "lease_not_found";
    /// A key or a value is not UTF-8, and the request lacks `encoding=base64`.
    NotText = 406 "not_text";
    /// A lease with this ID exists.
    LeaseExists = 409 "lease_exists";
    /// The revision has been compacted. The field `oldest` contains the oldest available revision.
    Compacted = 410 "compacted";
}

/// The status and the name of an [`ErrorCode`] or a [`StoreCode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StatusAndErrorName {
    status: u16,
    name: &'static str,
}

impl StatusAndErrorName {
    pub(super) fn status(self) -> u16 {
        self.status
    }

    pub(super) fn name(self) -> &'static str {
        self.name
    }
}

/// An error response of the HTTP API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::api) struct HttpError {
    pub(super) code: StatusAndErrorName,
    pub(in crate::api) message: String,
    /// For the error `compacted`: the oldest revision that is still available.
    pub(super) oldest: Option<Revision>,
    /// A header to send with the error.
    pub(super) header: Option<Box<(HeaderName, String)>>,
}

#[derive(Serialize)]
struct ErrorBody<'a> {
    error: &'a str,
    code: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    oldest: Option<Revision>,
}

impl HttpError {
    pub(super) fn new(code: impl Into<StatusAndErrorName>, message: impl Into<String>) -> Self {
        HttpError { code: code.into(), message: message.into(), oldest: None, header: None }
    }

    /// Returns the 405 error for a path that supports only the methods in `allow`.
    pub(super) fn method_not_allowed(allow: String) -> Self {
        let message = format!("the method must be one of: {allow}");
        HttpError { header: Some(Box::new((ALLOW, allow))), ..HttpError::new(ErrorCode::MethodNotAllowed, message) }
    }

    /// Returns the 401 error for missing or invalid credentials.
    pub(super) fn unauthorized(message: impl Into<String>) -> Self {
        let header = Some((WWW_AUTHENTICATE, "Bearer realm=\"paxos\"".to_owned()));
        HttpError { header: header.map(Box::new), ..HttpError::new(ErrorCode::Unauthorized, message) }
    }

    pub(super) fn body(&self) -> Vec<u8> {
        let body = ErrorBody { error: &self.message, code: self.code.name(), oldest: self.oldest };
        serde_json::to_vec(&body).expect("an error body should always serialize to JSON")
    }
}

/// Returns the entity tag of a key that has a value: its version in quotes.
pub(super) fn entity_tag(ver: u64) -> String {
    format!("\"{ver}\"")
}

fn store_error_code(error: &paxos_store::Error) -> StatusAndErrorName {
    use paxos_store::Error::*;

    match error {
        Compacted(_) => StoreCode::Compacted.into(),
        FutureRevision => StoreCode::FutureRevision.into(),
        LeaseNotFound => StoreCode::LeaseNotFound.into(),
        LeaseExists => StoreCode::LeaseExists.into(),
        TooManyLeases | LeaseFull => StoreCode::LimitReached.into(),
        TooManyOperations | TooDeep | DuplicateKey | KeyNotFound | ValueProvided | LeaseProvided => {
            StoreCode::BadTransaction.into()
        }
        RequestTooLarge | TooManyKeys | ReplyTooLarge(_) => ErrorCode::TooLarge.into(),
        Alarm(_) => ErrorCode::NotReady.into(),
        EmptyKey | KeyTooLong => ErrorCode::BadKey.into(),
        _ => ErrorCode::BadBody.into(),
    }
}

impl From<Error> for HttpError {
    fn from(error: Error) -> HttpError {
        let message = error.to_string();
        // Builds an error whose message begins with the name of the offending header. The service
        // cannot add that name itself, because it knows nothing about HTTP.
        let header_error = |header: &str, code: ErrorCode| HttpError::new(code, format!("{header}: {message}"));
        let code = match error {
            Error::Rejected(rejection, _) => match rejection {
                RejectionReason::NoCredentials => {
                    let message = "this request needs a token, as in `authorization: Bearer TOKEN`, or a certificate";
                    return HttpError::unauthorized(message);
                }
                RejectionReason::UnknownCaller => return HttpError::unauthorized(message),
                RejectionReason::Denied | RejectionReason::NoUsers => ErrorCode::Forbidden,
                RejectionReason::LevelTooLow => ErrorCode::LevelTooLow,
                RejectionReason::InvalidKey => ErrorCode::BadKey,
                RejectionReason::InvalidIdempotencyKey => return header_error("idempotency-key", ErrorCode::BadHeader),
                RejectionReason::InvalidArgument => ErrorCode::BadBody,
                RejectionReason::TooLarge => ErrorCode::TooLarge,
                RejectionReason::UnsupportedCondition => {
                    return header_error("If-Match or If-None-Match", ErrorCode::UnsupportedHeader);
                }
                RejectionReason::IdempotencyKeyReused => return header_error("idempotency-key", ErrorCode::KeyReused),
                RejectionReason::NoSuchUser => ErrorCode::NotFound,
                RejectionReason::NoSuchNode => ErrorCode::BadParameter,
            },
            Error::Store(error) => {
                let oldest = if let paxos_store::Error::Compacted(oldest) = error { Some(oldest) } else { None };
                return HttpError { oldest, ..HttpError::new(store_error_code(&error), message) };
            }
            Error::ConditionFailed(ver) => {
                let header = ver.map(|ver| (ETAG, entity_tag(ver)));
                return HttpError {
                    header: header.map(Box::new),
                    ..HttpError::new(ErrorCode::ConditionFailed, message)
                };
            }
            Error::Unavailable(why, _) => match why {
                UnavailableReason::Busy => ErrorCode::Busy,
                UnavailableReason::NoLeader => ErrorCode::NoLeader,
                UnavailableReason::NodeSessionEnded => ErrorCode::NodeSessionEnded,
                UnavailableReason::StoreFull => ErrorCode::StoreFull,
                UnavailableReason::NoAnswer => ErrorCode::NoAnswer,
                UnavailableReason::NotReady => ErrorCode::NotReady,
                UnavailableReason::StoreRefused => ErrorCode::StoreRefused,
                UnavailableReason::NotUpgraded => ErrorCode::NotUpgraded,
                UnavailableReason::TooFewVoters => ErrorCode::TooFewVoters,
                UnavailableReason::WrongAddress => ErrorCode::WrongAddress,
                UnavailableReason::Removed => ErrorCode::Removed,
                UnavailableReason::Stopping => ErrorCode::Stopping,
            },
            Error::Unknown(why, _) => match why {
                UnknownOutcomeReason::NoAnswer => ErrorCode::OutcomeUnknown,
                UnknownOutcomeReason::SessionLost => ErrorCode::SessionLost,
                UnknownOutcomeReason::Acknowledged => ErrorCode::Acknowledged,
                UnknownOutcomeReason::SequenceAhead => ErrorCode::SequenceAhead,
                UnknownOutcomeReason::Superseded => ErrorCode::Superseded,
            },
            Error::Internal(_) => ErrorCode::Internal,
        };
        HttpError::new(code, message)
    }
}
