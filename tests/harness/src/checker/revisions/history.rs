//! The history of the clients that use transactions, watches and leases: their requests, and the
//! answers and events that they received.
//!
//! The code that records a [`History`] must follow these rules:
//!
//! - All keys begin with [`History::prefix`]. There is no such key at the start, and nobody else
//!   writes one. Other keys may be written, so revisions may have no events here.
//! - No two puts have the same value, and no two grants the same lease ID.
//! - Some watches cover the whole prefix, from revision 1 on. Their events give the serial order. A
//!   *gap* is a range of revisions that were compacted before any of these watches delivered them.
//!   After a gap, the check resumes from an unlimited read of the whole prefix. Answers in a gap
//!   are counted, and only their real-time order is checked.
//! - A write that is repeated in a session, or with an idempotency key, is one [`Request`] from the
//!   first attempt to the last. Other repetitions are requests of their own.

pub use crate::checker::history::{NEVER, Time, Val};

pub type Revision = i64;
/// The ID of a lease. 0 means no lease.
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

/// A key with its value. The record of a deletion has only `key` and `mod_revision`; the other
/// fields are 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRecord {
    pub key: String,
    pub val: Val,
    pub create_revision: Revision,
    pub mod_revision: Revision,
    pub version: i64,
    pub lease: LeaseId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// The value. Use it only with `Equal` and `NotEqual`, because the store compares values as
    /// text. Values that are compared must be written without padding, so that their text matches.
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
    /// Reads records in key order. A `revision` of 0 means the current one, and a `limit` of 0
    /// means no limit.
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
    pub fn unconditional(success: Vec<Op>) -> Txn {
        Txn { success, ..Txn::default() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// `count` is the number of matching keys, regardless of the limit.
    Get {
        records: Vec<KeyRecord>,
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
    /// A time just before the request was sent.
    pub begin: Time,
    /// A time just after the answer arrived. Meaningless if the outcome is unknown.
    pub end: Time,
    pub act: Act,
    pub outcome: Outcome,
}

/// A change of a key, and the record before it if the watch showed one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub record: KeyRecord,
    pub previous: Option<KeyRecord>,
}

/// One delivery of a watch: events, or a progress notification without events. All changes below
/// revision `next` have been delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// A time just after the batch arrived.
    pub at: Time,
    pub events: Vec<Event>,
    pub next: Revision,
}

/// One stream from one node. A client that resumes begins another one, with the last `next`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    pub node: usize,
    pub user: Option<User>,
    /// A time just before the request was sent.
    pub begin: Time,
    pub keys: Keys,
    /// The first revision that was asked for. With 0 the watch begins after the present revision,
    /// and its first batch has no events and says where that is.
    pub start: Revision,
    /// Whether that present revision includes every write that was answered before `begin`. On
    /// etcd's API of `paxos-etcd`, it is the revision of a member that may be behind.
    pub is_linearizable: bool,
    /// Whether events have their previous records.
    pub previous: bool,
    pub batches: Vec<Batch>,
    /// Set if the node ended or refused the watch because its next revision was compacted.
    pub compacted: Option<CompactedNotice>,
}

/// A node's notice that a watch needs a revision that is compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactedNotice {
    /// When the notice arrived.
    pub at: Time,
    /// The oldest available revision, if the node reported it.
    pub oldest: Option<Revision>,
}

/// A period in which a user certainly has no permission. It begins when the removal is
/// acknowledged. It ends when the next request that restores the permission is sent, or at
/// [`NEVER`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DenialPeriod {
    pub user: User,
    pub from: Time,
    pub until: Time,
}

/// The fault-free period at the end of a run. Clients then poll each granted lease until it is
/// gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultFreePeriod {
    /// From this time on, all nodes run and have a quorum.
    pub since: Time,
    /// How much longer than its TTL a lease may last in this period.
    pub grace: Time,
}

#[derive(Clone, Debug, Default)]
pub struct History {
    pub prefix: String,
    pub requests: Vec<Request>,
    pub watches: Vec<Watch>,
    pub denial_periods: Vec<DenialPeriod>,
    /// Whether nodes may have compacted by themselves: a disk was full, or the history too large.
    pub compacts_itself: bool,
    /// If `None`, the check does not require leases to end.
    pub fault_free: Option<FaultFreePeriod>,
}

impl History {
    /// Adds what another client saw.
    pub fn merge(&mut self, other: History) {
        self.requests.extend(other.requests);
        self.watches.extend(other.watches);
        self.denial_periods.extend(other.denial_periods);
    }
}

impl Request {
    /// The revision of the answer, if the request was done.
    pub fn revision(&self) -> Option<Revision> {
        if let Outcome::Done { revision, .. } = self.outcome { Some(revision) } else { None }
    }

    /// Whether the answer may have the revision of any earlier state. A renewal in the memory of a
    /// quorum has no place in the order of the writes, and neither has one in etcd.
    pub(super) fn has_local_revision(&self) -> bool {
        matches!(self.act, Act::Local(_) | Act::Renew(_))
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
