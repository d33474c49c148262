//! Why an operation has no result. Each API translates these errors into its own codes.

use paxos_model::mvcc;
use paxos_model::replica::message::{Refusal, Uncertainty};
use std::fmt::{self, Debug, Display};

/// An error of the service. Its text is for people, and names the cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Error {
    /// The caller's fault. Nothing was done, and the same request would fail again.
    Rejected(Rejection, String),
    /// The store refuses the request, for a reason that no [`Rejection`] names.
    /// Nothing was done.
    Store(mvcc::Error),
    /// The condition of a write does not hold for the key, which has this version if it has a
    /// value. Nothing was done.
    ConditionFailed(Option<u64>),
    /// Nothing was done, and nothing will be. Another attempt may succeed.
    Unavailable(Unavailable, String),
    /// The operation was done once or not at all.
    Unknown(Unknown, String),
    /// The node has a bug. The operation may have been done.
    Internal(String),
}

/// What is wrong with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// There are users, and the caller has neither a token nor a valid certificate.
    NoCredentials,
    /// The token or the certificate is that of no user.
    UnknownCaller,
    /// The user lacks a permission.
    Denied,
    /// Users cannot be changed before the first one was made at a node.
    NoUsers,
    /// The feature level of the cluster is too low.
    LevelTooLow,
    /// The key is empty or too long.
    InvalidKey,
    /// An idempotency key has the wrong length, or comes with a session.
    InvalidIdempotencyKey,
    /// Any other argument has a value that it cannot have.
    InvalidArgument,
    /// A value or a batch is too large.
    TooLarge,
    /// A condition cannot be combined with the rest of the write.
    UnsupportedCondition,
    /// The idempotency key belongs to another request.
    IdempotencyKeyReused,
    /// The operation needs more time than the caller allows.
    TooLittleTime,
    NoSuchUser,
    NoSuchNode,
}

/// Why a node cannot do an operation at present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unavailable {
    /// A queue or a limit of the node is full.
    Busy,
    /// No leader was reached in time, or another node leads than was asked for.
    NoLeader,
    /// The node's own session ended before the operation was reached.
    NodeSessionEnded,
    /// The store has no room for values.
    StoreFull,
    /// A read got no answer in time.
    NoAnswer,
    /// The node reaches no quorum, has not caught up, or is fenced.
    NotReady,
    /// The node is up to date, but a peer refuses its store.
    StoreRefused,
    /// A member does not support the next feature level, or is not connected.
    NotUpgraded,
    /// Too few of the nodes that would vote answer.
    TooFewVoters,
    /// A member does not answer at its new address, or something answers at that of a new one.
    WrongAddress,
    /// The node was removed from the cluster.
    Removed,
    /// The node stops.
    Stopping,
}

/// Why the outcome of a write is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unknown {
    /// It got no answer in time, or the node was interrupted.
    NoAnswer,
    /// The caller's session is not open.
    SessionLost,
    /// The caller has acknowledged the answer, so it is forgotten.
    Acknowledged,
    /// The sequence number is too far ahead of the acknowledged ones.
    SequenceAhead,
    /// A later attempt of the same operation gets the answer.
    Superseded,
}

impl Rejection {
    pub(crate) fn because(self, why: impl Into<String>) -> Error {
        Error::Rejected(self, why.into())
    }
}

impl Unavailable {
    pub(crate) fn because(self, why: impl Into<String>) -> Error {
        Error::Unavailable(self, why.into())
    }
}

impl Unknown {
    pub(crate) fn because(self, why: &str) -> Error {
        Error::Unknown(self, format!("{why}; the outcome is unknown"))
    }
}

impl Error {
    pub(crate) fn invalid(why: impl Into<String>) -> Error {
        Rejection::InvalidArgument.because(why)
    }

    /// The node loop did not accept the request.
    pub(crate) fn overloaded() -> Error {
        Unavailable::Busy.because("the node has as many requests as it takes; this one was not carried out")
    }

    /// A read got no answer. The caller may repeat it, since reads change nothing.
    pub(crate) fn read_failed(why: &str) -> Error {
        Unavailable::NoAnswer.because(format!("{why}; nothing was changed"))
    }

    /// The applied state went back: when the store is full, the replica restarts from its stored
    /// state. Clients may already have seen a newer one.
    pub(crate) fn restarted() -> Error {
        Unavailable::NoAnswer.because("the replica has restarted, since its store is full; ask another")
    }

    /// The error for `record`, which fails a condition.
    pub(crate) fn condition_failed(record: &mvcc::Record) -> Error {
        Error::ConditionFailed((!record.value.is_empty()).then_some(record.ver))
    }

    /// This error, if an earlier submission of the operation may have been done.
    pub(crate) fn or_unknown(self) -> Error {
        match self {
            Error::Unavailable(..) => Error::write_unknown("the node could not find out in time what was done"),
            other => other,
        }
    }

    /// Nobody knows whether a write was carried out.
    pub(crate) fn write_unknown(why: &str) -> Error {
        Unknown::NoAnswer.because(why)
    }

    /// A part of a restore has more than `max` entries.
    pub(crate) fn too_many_entries(max: usize) -> Error {
        Rejection::TooLarge.because(format!("at most {max} entries are restored at a time"))
    }

    /// A session has kept the reply to another kind of request under the caller's sequence number.
    pub(crate) fn number_reused() -> Error {
        let why =
            "this sequence number of the session belongs to another kind of request; this one was not carried out";
        Rejection::IdempotencyKeyReused.because(why)
    }

    /// The node answered a request with something that does not belong to it. The text names only
    /// its kind: it may be a reply that a session has cached, and that the caller must not see.
    pub(crate) fn unexpected(answer: &(impl Debug + ?Sized)) -> Error {
        let kind: String = format!("{answer:?}").chars().take_while(char::is_ascii_alphabetic).collect();
        Error::Internal(format!("the state machine answers {kind}, which belongs to another kind of request"))
    }
}

impl From<mvcc::Error> for Error {
    fn from(error: mvcc::Error) -> Error {
        let rejection = match error {
            mvcc::Error::LevelTooLow => Rejection::LevelTooLow,
            mvcc::Error::NoCredentials => Rejection::NoCredentials,
            mvcc::Error::UnknownCaller => Rejection::UnknownCaller,
            mvcc::Error::Denied(..) | mvcc::Error::LeaseOfAnotherUser(..) => Rejection::Denied,
            mvcc::Error::NoUsers => Rejection::NoUsers,
            mvcc::Error::NoSuchUser => Rejection::NoSuchUser,
            mvcc::Error::IdempotencyKeyReused => Rejection::IdempotencyKeyReused,
            mvcc::Error::RestoreUnfinished => return Unavailable::NotReady.because(error.to_string()),
            mvcc::Error::Alarm(mvcc::AlarmKind::NoSpace) => return Unavailable::StoreFull.because(error.to_string()),
            _ => return Error::Store(error),
        };
        rejection.because(error.to_string())
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        let (kind, why) = match refusal {
            Refusal::Busy => (Unavailable::Busy, "the node has as many requests as it takes"),
            Refusal::Deadline => (Unavailable::NoLeader, "no leader was reached in time"),
            Refusal::SessionExpired => {
                (Unavailable::NodeSessionEnded, "the node's session ended before the request was reached")
            }
        };
        kind.because(format!("{why}; the request was not carried out"))
    }
}

impl From<Uncertainty> for Error {
    fn from(uncertainty: Uncertainty) -> Error {
        match uncertainty {
            Uncertainty::Deadline => Error::write_unknown("no answer in time"),
            Uncertainty::SessionExpired => Unknown::SessionLost.because("the session is not open, or no longer"),
            Uncertainty::Acknowledged => {
                Unknown::Acknowledged.because("the operation was acknowledged before, so its answer is forgotten")
            }
            Uncertainty::BeyondWindow => Unknown::SequenceAhead
                .because("the sequence number is further ahead of the acknowledged ones than answers are kept"),
            Uncertainty::Superseded => Error::Unknown(
                Unknown::Superseded,
                "the operation was sent again, and that attempt is answered; the outcome is unknown here".into(),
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
