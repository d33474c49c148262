//! The commands, replies, queries and answers of the store.
//!
//! Each enum begins with the variants of its counterpart in [`paxos_consensus::kv`], so that these
//! keep the encodings that old logs and sessions have. The binary encoding stores the index of a
//! variant, so no variant may move.

use super::labels::MemberLabel;
use super::lease::Expiry;
use super::lease_ages::LeaseAge;
use super::permission::Caller;
use super::quotas::DeclaredNodeLimits;
use super::record::Revision;
use super::request::{Call, Read, Returned};
use super::users::FirstToken;
use paxos_consensus::kv;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A command, which goes through the log and may change the store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// The write command of older releases, [`kv::Command::Write`]. It does not identify its sender
    /// and so cannot be authorized. From feature level 2 on, the reply is [`Reply::Outdated`].
    Write {
        /// The keys and values to write.
        puts: Vec<kv::Put>,
        /// Whether all writes are applied or none.
        atomic: bool,
    },
    /// Removes tombstones: see [`kv::Command::Collect`].
    Collect {
        /// How many tombstones may stay.
        keep: u64,
    },
    /// Raises the version that absent keys have: see [`kv::Command::RaiseFloor`]. This is a command
    /// of older releases. From feature level 2 on, the reply is [`Reply::Outdated`].
    RaiseFloor {
        /// The new version floor: the version that absent keys have. See [`super::Mvcc::floor`].
        to: u64,
    },
    /// A client's request.
    Call(Arc<Call>),
    /// Maintenance that a node proposes on its own. No API lets a client submit it.
    Maintain(Arc<Maintenance>),
}

/// A command that a node proposes on its own. The reply is
/// [`Response::Done`](super::Response::Done) or an error.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Maintenance {
    /// Revokes these leases, except those that were renewed after the expiry was proposed.
    Expire(Vec<Expiry>),
    /// Frees the memory of a further batch of compacted records. Nodes propose it while
    /// [`super::Mvcc::needs_sweep`] is true.
    Sweep,
    /// Compacts all revisions up to and including this one, for example to free space on a nearly
    /// full disk. If this is the current revision, the store advances to a new, empty revision.
    Trim(Revision),
    /// Forgets old idempotency keys: those whose serial number is at most the given number. Serial
    /// numbers only grow, so a node passes an earlier value of [`super::Mvcc::last_serial`] to keep
    /// the keys that were used since then.
    Forget(u64),
    /// Makes a user an administrator, with a token that was created by the command `node token`.
    FirstToken(FirstToken),
    /// Reports to the other nodes how long ago leases were last renewed. Needs feature level 3.
    Ages(Vec<LeaseAge>),
    /// Records a node's memory quota and request size limit. The first field is the node's number.
    /// Needs feature level 3.
    Declare(u64, DeclaredNodeLimits),
    /// Records names and URLs of members. Needs feature level 3.
    Label(Vec<MemberLabel>),
}

/// The reply to a command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Reply {
    /// The result of each put of a [`Command::Write`]: see [`kv::Reply::Written`].
    Written(Vec<kv::Written>),
    /// The reply to a [`Command::Collect`] or a [`Command::RaiseFloor`]: see
    /// [`kv::Reply::Collected`].
    Collected(u64),
    /// A legacy command arrived after the feature level was raised, and changed nothing. Sessions
    /// do not cache this reply, so the same operation can be submitted again as a
    /// [`Command::Call`].
    Outdated,
    /// The reply to a [`Command::Call`] or a [`Command::Maintain`].
    Returned(Arc<Returned>),
}

/// A query, which reads the store without going through the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Query {
    /// The read of older releases, [`kv::Query::Get`]. It does not identify its sender and so
    /// cannot be authorized. From feature level 2 on, the answer is [`Answer::Outdated`].
    Get(Arc<str>),
    /// Lists keys, like [`kv::Query::Keys`]. This is a query of older releases. From feature level
    /// 2 on, the answer is [`Answer::Outdated`].
    Keys {
        /// Only keys that begin with this prefix are returned.
        prefix: Arc<str>,
        /// The lowest key that may be returned.
        start: Arc<str>,
        /// The maximum number of keys to return.
        limit: u64,
    },
    /// A read, with the credentials of its sender. The replica does nothing else while it answers a
    /// query. For a read that may visit many keys, call [`super::Mvcc::read`] on a clone of the
    /// store instead.
    Read(Arc<(Caller, Read)>),
}

/// The answer to a query.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Answer {
    /// The answer to a [`Query::Get`]: see [`kv::Answer::Entry`].
    Entry(kv::Entry),
    /// The answer to a [`Query::Keys`]: see [`kv::Answer::Keys`].
    Keys(Vec<Arc<str>>),
    /// A legacy query arrived after the feature level was raised. Retry it as a [`Query::Read`].
    Outdated,
    /// The answer to a [`Query::Read`].
    Returned(Arc<Returned>),
}

impl From<Call> for Command {
    fn from(call: Call) -> Command {
        Command::Call(Arc::new(call))
    }
}

impl From<Maintenance> for Command {
    fn from(maintenance: Maintenance) -> Command {
        Command::Maintain(Arc::new(maintenance))
    }
}
