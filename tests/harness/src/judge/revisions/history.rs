//! What the clients of transactions, watches and leases asked and saw.
//!
//! Whoever records a [`History`] keeps to these rules:
//!
//! - All keys begin with [`History::prefix`]. There is no such key at the start, and nobody else
//!   writes one. Other keys may be written, so revisions may have no events here.
//! - No two puts have the same value, and no two grants the same lease ID.
//! - Some watches cover the whole prefix, from revision 1 on. Their events give the serial order.
//!   After a gap (a compaction overtook them all) the check goes on from a read of the whole prefix
//!   without a limit. What falls into a gap is counted, and is checked only for its order in time.
//! - A write that is repeated in a session, or with an idempotency key, is one [`Request`] from the
//!   first attempt to the last. Other repetitions are requests of their own.

pub use crate::judge::history::{NEVER, Time, Val};

pub type Revision = i64;
/// 0 is no lease.
pub type LeaseId = i64;
/// A user whose permission for the prefix is sometimes removed.
pub type User = u32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    One(String),
    Prefix(String),
}

impl Keys {
    pub fn contains(&self, key: &str) -> bool {
        match self {
            Keys::One(one) => key == one,
            Keys::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}

/// A key with its value. That of a deletion has only `key` and `mod_revision`; the rest is 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub key: String,
    pub val: Val,
    pub create_revision: Revision,
    pub mod_revision: Revision,
    pub version: i64,
    pub lease: LeaseId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// Only with `Equal` and `NotEqual`, since the store compares texts. The text of a compared
    /// value must be that of its put, so values that are compared have no padding.
    Val,
    Version,
    CreateRevision,
    ModRevision,
    Lease,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Equal,
    NotEqual,
    Less,
    Greater,
}

/// Holds if `field` of every one of the keys has this relation to `operand`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    pub keys: Keys,
    pub field: Field,
    pub relation: Relation,
    pub operand: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// In the order of the keys. A `revision` of 0 means now, and a `limit` of 0 all.
    Get {
        keys: Keys,
        revision: Revision,
        limit: usize,
    },
    Put {
        key: String,
        val: Val,
        lease: LeaseId,
    },
    Delete(Keys),
    Txn(Txn),
}

/// A plain range, put or delete is a transaction of one operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    pub compares: Vec<Compare>,
    pub success: Vec<Op>,
    pub failure: Vec<Op>,
}

impl Txn {
    /// A transaction without compares.
    pub fn of(success: Vec<Op>) -> Txn {
        Txn { success, ..Txn::default() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// `count` disregards the limit.
    Get {
        records: Vec<Record>,
        count: usize,
    },
    Put,
    Deleted(usize),
    Txn(TxnResponse),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnResponse {
    pub succeeded: bool,
    pub responses: Vec<Response>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    Txn(Txn),
    /// A transaction without writes that one node answers by itself, from any earlier state.
    Local(Txn),
    Compact(Revision),
    /// `ttl` is in the unit of [`Time`].
    Grant {
        lease: LeaseId,
        ttl: Time,
    },
    Renew(LeaseId),
    Revoke(LeaseId),
    /// Asks whether a lease exists.
    Lease(LeaseId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// `revision` is that of the answer. Only transactions have a `response`.
    Done { revision: Revision, response: Option<TxnResponse> },
    /// Not done: a revision is below `oldest`.
    Compacted { oldest: Revision },
    /// Not done: a revision is above the present one.
    FutureRevision,
    /// Not done: a lease does not exist.
    NoLease,
    /// Not done: the user lacks the permission.
    Denied,
    /// Not done, and never will be, for any other cause. Also a read without an answer.
    Refused,
    /// Done once, at any time after `begin`, or never.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The node that answered.
    pub node: usize,
    /// `None` for a caller who is always allowed.
    pub user: Option<User>,
    /// Before the request was sent.
    pub begin: Time,
    /// After the answer came. It means nothing if the outcome is unknown.
    pub end: Time,
    pub act: Act,
    pub outcome: Outcome,
}

/// A change of a key, and the record before it if the watch showed one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub record: Record,
    pub previous: Option<Record>,
}

/// Events, or only progress: all changes below `next` were shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// After it came.
    pub at: Time,
    pub events: Vec<Event>,
    pub next: Revision,
}

/// One stream from one node. A client that resumes begins another one, with the last `next`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    pub node: usize,
    pub user: Option<User>,
    /// Before the request was sent.
    pub begin: Time,
    pub keys: Keys,
    /// The first revision that was asked for. With 0 the watch begins after the present revision,
    /// and its first batch has no events and says where that is.
    pub start: Revision,
    /// Whether events have their previous records.
    pub previous: bool,
    pub batches: Vec<Batch>,
    /// If the node ended or refused it as compacted: when, and the oldest revision, if it said so.
    pub compacted: Option<(Time, Option<Revision>)>,
}

/// A time in which a user certainly has no permission: from the answer to the removal until the
/// next request that gives it back is sent, or [`NEVER`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ban {
    pub user: User,
    pub from: Time,
    pub until: Time,
}

/// The end of a run, without faults. Clients then ask for each granted lease until it is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Calm {
    /// From here on all nodes run, and have a quorum.
    pub since: Time,
    /// How much longer than its TTL a lease may last then.
    pub grace: Time,
}

#[derive(Clone, Debug, Default)]
pub struct History {
    pub prefix: String,
    pub requests: Vec<Request>,
    pub watches: Vec<Watch>,
    pub bans: Vec<Ban>,
    /// Whether nodes may have compacted by themselves: a disk was full, or the history too large.
    pub compacts_itself: bool,
    /// Without it, leases need not end.
    pub calm: Option<Calm>,
}

impl History {
    /// Adds what another client saw.
    pub fn merge(&mut self, other: History) {
        self.requests.extend(other.requests);
        self.watches.extend(other.watches);
        self.bans.extend(other.bans);
    }
}

impl Request {
    /// The revision of the answer, if the request was done.
    pub fn revision(&self) -> Option<Revision> {
        if let Outcome::Done { revision, .. } = self.outcome { Some(revision) } else { None }
    }

    pub(super) fn may_be_done(&self) -> bool {
        matches!(self.outcome, Outcome::Done { .. } | Outcome::Unknown)
    }

    pub(super) fn txn(&self) -> Option<&Txn> {
        if let Act::Txn(txn) | Act::Local(txn) = &self.act { Some(txn) } else { None }
    }
}

impl std::fmt::Display for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Watch { node, begin, keys, start, .. } = self;
        write!(f, "the watch of {keys:?} from revision {start} (node {node}, begun at {begin})")
    }
}
