//! The errors of the service. Each API translates them into its own error codes.

use paxos_consensus::replica::message::{Refusal, Uncertainty};
use std::fmt::{self, Debug, Display};

/// An error of the service. Its message is meant for people, and names the cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Error {
    /// The request is invalid. It was not executed, and a retry would fail again.
    Rejected(RejectionReason, String),
    /// An error of the key-value state machine that has no matching [`RejectionReason`] variant.
    /// The request was not executed.
    Store(paxos_store::Error),
    /// The condition of a write does not hold, so the write was not executed. The field is the
    /// key's current version, or `None` if the key has no value.
    ConditionFailed(Option<u64>),
    /// The request was not executed and never will be. A retry may succeed.
    Unavailable(UnavailableReason, String),
    /// The caller cannot know whether the operation took effect. It is executed at most once.
    Unknown(UnknownOutcomeReason, String),
    /// The node has a bug. The operation may have been executed.
    Internal(String),
}

/// What is wrong with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RejectionReason {
    /// Authentication is required because the cluster has users, but the caller has presented
    /// neither a token nor a valid certificate.
    NoCredentials,
    /// The token or the certificate does not belong to any user.
    UnknownCaller,
    /// The user lacks a permission.
    Denied,
    /// The cluster has no users yet. The first user must be created with `node token` on a node's
    /// host, and not through the API.
    NoUsers,
    /// The request needs a higher feature level (the cluster-wide version of operations and
    /// formats) than the cluster has.
    LevelTooLow,
    /// The key is empty or too long.
    InvalidKey,
    /// The idempotency key is empty or too long, or the request also uses a session.
    InvalidIdempotencyKey,
    /// An argument is invalid, and no more specific variant applies.
    InvalidArgument,
    /// A value or a batch is too large.
    TooLarge,
    /// The write has a condition, together with a session or an explicit version that does not
    /// allow one.
    UnsupportedCondition,
    /// The client has already used this idempotency key for a different request.
    IdempotencyKeyReused,
    NoSuchUser,
    NoSuchNode,
}

/// Why a node cannot currently execute an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnavailableReason {
    /// The node is overloaded: a queue is full, or a limit on concurrent work is reached.
    Busy,
    /// No leader was reached in time, or the leader is not the node that the caller asked for.
    NoLeader,
    /// The node submits requests without a client session through an internal session. That session
    /// ended before the operation was applied.
    NodeSessionEnded,
    /// The store has no free space for values.
    StoreFull,
    /// A read got no answer in time.
    NoAnswer,
    /// The node cannot serve clients now. It cannot reach a quorum, has not caught up, or is fenced
    /// (barred from voting and serving, for example because it has lost its disk).
    NotReady,
    /// The node is up to date, but a peer refuses to work with it, because the node's data
    /// directory is not the one that the peer knows for this member.
    StoreRefused,
    /// The cluster cannot be upgraded, because a member does not support the next feature level
    /// (version of operations and formats), or is not connected.
    NotUpgraded,
    /// A membership change was refused, because too few of the nodes that would be voters after the
    /// change respond.
    TooFewVoters,
    /// A change of a member's address failed because the member does not respond at the new
    /// address. Also returned if a new member's address is already in use.
    WrongAddress,
    /// The node was removed from the cluster.
    Removed,
    /// The node is shutting down.
    Stopping,
}

/// Why the outcome of a write is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnknownOutcomeReason {
    /// The write got no response in time, or the node was interrupted.
    NoAnswer,
    /// The client session in which the write was sent has ended, or never existed.
    SessionLost,
    /// The caller has already acknowledged the response, so the session has discarded it.
    Acknowledged,
    /// The operation's sequence number is too far ahead of the last operation that the caller has
    /// acknowledged in its session.
    SequenceAhead,
    /// The caller has retried the operation, and the response goes to the later attempt.
    Superseded,
}

impl RejectionReason {
    pub(crate) fn into_error(self, why: impl Into<String>) -> Error {
        Error::Rejected(self, why.into())
    }
}

impl UnavailableReason {
    pub(crate) fn into_error(self, why: impl Into<String>) -> Error {
        Error::Unavailable(self, why.into())
    }
}

impl UnknownOutcomeReason {
    pub(crate) fn into_error(self, why: &str) -> Error {
        Error::Unknown(self, format!("{why}; the outcome is unknown"))
    }
}

impl Error {
    pub(crate) fn invalid_argument(why: impl Into<String>) -> Error {
        RejectionReason::InvalidArgument.into_error(why)
    }

    /// Returns the error for a request that the node is too busy to accept.
    pub(crate) fn overloaded() -> Error {
        UnavailableReason::Busy.into_error("the node is overloaded; the request was not carried out")
    }

    /// Returns the error for a read that got no answer. The caller may retry, since reads change
    /// nothing.
    pub(crate) fn read_failed(why: &str) -> Error {
        UnavailableReason::NoAnswer.into_error(format!("{why}; nothing was changed"))
    }

    /// Returns the error for a node whose applied state has moved backwards. This happens when the
    /// store is full and the replica restarts from its saved state. Clients may already have seen a
    /// newer state.
    pub(crate) fn replica_restarted() -> Error {
        UnavailableReason::NoAnswer.into_error(
            "this node's replica has restarted from its saved state because its store is full; try another node",
        )
    }

    /// Returns the error for a write whose condition does not hold for `record`.
    pub(crate) fn condition_failed(record: &paxos_store::Record) -> Error {
        Error::ConditionFailed((!record.value.is_empty()).then_some(record.ver))
    }

    /// Converts an `Unavailable` error into an unknown outcome. Use this if an earlier attempt of
    /// the operation may have been executed.
    pub(crate) fn into_unknown_outcome(self) -> Error {
        match self {
            Error::Unavailable(..) => {
                Error::unknown_write_outcome("the node could not determine in time whether the request was executed")
            }
            other => other,
        }
    }

    /// Returns the error for a write whose outcome is unknown.
    pub(crate) fn unknown_write_outcome(why: &str) -> Error {
        UnknownOutcomeReason::NoAnswer.into_error(why)
    }

    /// Returns the error for a restore request with more than `max` entries.
    pub(crate) fn too_many_entries(max: usize) -> Error {
        RejectionReason::TooLarge.into_error(format!("at most {max} entries can be restored in one request"))
    }

    /// Returns the error for a client that reuses a sequence number of its session. The session has
    /// already cached a reply under that number, for a different kind of request.
    pub(crate) fn sequence_number_reused() -> Error {
        let why = "the session already used this sequence number for another kind of request; the new request was not \
             carried out";
        RejectionReason::IdempotencyKeyReused.into_error(why)
    }

    /// Returns the error for a reply that does not match its request. The message names only the
    /// kind of the reply, because a session may have cached it and the caller may not be allowed to
    /// see its contents.
    pub(crate) fn unexpected_reply(answer: &(impl Debug + ?Sized)) -> Error {
        let kind: String = format!("{answer:?}").chars().take_while(char::is_ascii_alphabetic).collect();
        Error::Internal(format!("the state machine replied with {kind}, which does not match the request"))
    }
}

impl From<paxos_store::Error> for Error {
    fn from(error: paxos_store::Error) -> Error {
        let rejection = match error {
            paxos_store::Error::LevelTooLow => RejectionReason::LevelTooLow,
            paxos_store::Error::NoCredentials => RejectionReason::NoCredentials,
            paxos_store::Error::UnknownCaller => RejectionReason::UnknownCaller,
            paxos_store::Error::Denied(..) | paxos_store::Error::LeaseOfAnotherUser(..) => RejectionReason::Denied,
            paxos_store::Error::NoUsers => RejectionReason::NoUsers,
            paxos_store::Error::NoSuchUser => RejectionReason::NoSuchUser,
            paxos_store::Error::IdempotencyKeyReused => RejectionReason::IdempotencyKeyReused,
            paxos_store::Error::RestoreUnfinished => return UnavailableReason::NotReady.into_error(error.to_string()),
            paxos_store::Error::Alarm(paxos_store::AlarmKind::NoSpace) => {
                return UnavailableReason::StoreFull.into_error(error.to_string());
            }
            _ => return Error::Store(error),
        };
        rejection.into_error(error.to_string())
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        let (kind, why) = match refusal {
            Refusal::Busy => (UnavailableReason::Busy, "the node is overloaded"),
            Refusal::Deadline => (UnavailableReason::NoLeader, "no leader was reached in time"),
            Refusal::SessionExpired => (
                UnavailableReason::NodeSessionEnded,
                "the node's internal session ended before the request was applied",
            ),
        };
        kind.into_error(format!("{why}; the request was not carried out"))
    }
}

impl From<Uncertainty> for Error {
    fn from(uncertainty: Uncertainty) -> Error {
        match uncertainty {
            Uncertainty::Deadline => Error::unknown_write_outcome("no answer in time"),
            Uncertainty::SessionExpired => {
                UnknownOutcomeReason::SessionLost.into_error("the session is not open: it has ended or never existed")
            }
            Uncertainty::Acknowledged => UnknownOutcomeReason::Acknowledged
                .into_error("the client has already acknowledged this operation, so the stored response was discarded"),
            Uncertainty::BeyondWindow => UnknownOutcomeReason::SequenceAhead.into_error(
                "the request's sequence number is too far ahead of the last one that the session acknowledged",
            ),
            Uncertainty::Superseded => Error::Unknown(
                UnknownOutcomeReason::Superseded,
                "the operation was sent again, and only the newer request gets the response; the outcome is unknown \
                 for this request"
                    .into(),
            ),
        }
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Rejected(_, why) | Error::Unavailable(_, why) | Error::Unknown(_, why) | Error::Internal(why) => {
                f.write_str(why)
            }
            Error::Store(error) => Display::fmt(error, f),
            Error::ConditionFailed(None) => f.write_str("the condition does not hold: the key has no value"),
            Error::ConditionFailed(Some(ver)) => {
                write!(f, "the condition does not hold: the key has the version \"{ver}\"")
            }
        }
    }
}
