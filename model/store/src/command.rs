//! The commands, replies, queries and answers of the store.
//!
//! Each enum begins with the variants of [`paxos_consensus::kv`], so that their bytes and their JSON are the
//! released ones.

use super::labels::Label;
use super::lease::Expiry;
use super::lease_ages::Age;
use super::permission::Caller;
use super::quotas::Declaration;
use super::record::Revision;
use super::request::{Call, Read, Returned};
use super::users::FirstToken;
use paxos_consensus::kv;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// [`kv::Command::Write`]. It names no caller, so at feature level 2 it is [`Reply::Outdated`].
    Write {
        /// The writes.
        puts: Vec<kv::Put>,
        /// Whether all writes are applied or none.
        atomic: bool,
    },
    /// [`kv::Command::Collect`].
    Collect {
        /// How many tombstones may stay.
        keep: u64,
    },
    /// [`kv::Command::RaiseFloor`]. At feature level 2 it is [`Reply::Outdated`].
    RaiseFloor {
        /// The new floor.
        to: u64,
    },
    /// A client's request.
    Call(Arc<Call>),
    /// What a node does unasked. No API lets a client submit it.
    Maintain(Arc<Maintenance>),
}

/// A command of a node itself. Its reply is [`Response::Done`](super::Response::Done), or an error.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Maintenance {
    /// Revokes the leases that were not renewed meanwhile.
    Expire(Vec<Expiry>),
    /// Frees more of what is compacted, as is due while [`super::Mvcc::needs_sweep`].
    Sweep,
    /// Frees space on a nearly full disk: compacts all revisions up to this one, and that one, too.
    /// If it is the newest, an empty revision follows it.
    Trim(Revision),
    /// Forgets the idempotency keys that were remembered when [`super::Mvcc::last_serial`] was
    /// this.
    Forget(u64),
    /// Makes a user an administrator.
    FirstToken(FirstToken),
    /// Tells the other nodes how old the renewals of leases are. It needs feature level 3.
    #[doc(hidden)]
    Ages(Vec<Age>),
    /// Notes the limits of the node with this number. It needs feature level 3.
    #[doc(hidden)]
    Declare(u64, Declaration),
    /// Notes names and URLs of members. It needs feature level 3.
    #[doc(hidden)]
    Label(Vec<Label>),
}

/// The reply to a command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Reply {
    /// [`kv::Reply::Written`].
    Written(Vec<kv::Written>),
    /// [`kv::Reply::Collected`].
    Collected(u64),
    /// The command came after the raise of the level, and has changed nothing. Its session does not
    /// keep this reply, so the same operation can be submitted again as a [`Command::Call`].
    Outdated,
    /// The reply to a [`Command::Call`] or a [`Command::Maintain`].
    Returned(Arc<Returned>),
}

/// A query.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Query {
    /// [`kv::Query::Get`]. It names no caller, so at feature level 2 it is [`Answer::Outdated`].
    Get(Arc<str>),
    /// [`kv::Query::Keys`]. At feature level 2 it is [`Answer::Outdated`].
    Keys {
        /// The prefix that the keys have.
        prefix: Arc<str>,
        /// The lowest key that may be returned.
        start: Arc<str>,
        /// The most keys to return.
        limit: u64,
    },
    /// A caller's read. The replica evaluates it, so use [`super::Mvcc::read`] on a clone of the
    /// store for one that may visit many keys.
    Read(Arc<(Caller, Read)>),
}

/// The answer to a query.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Answer {
    /// [`kv::Answer::Entry`].
    Entry(kv::Entry),
    /// [`kv::Answer::Keys`].
    Keys(Vec<Arc<str>>),
    /// The query came after the raise of the level. Ask again with [`Query::Read`].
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

impl From<kv::Command> for Command {
    fn from(command: kv::Command) -> Command {
        match command {
            kv::Command::Write { puts, atomic } => Command::Write { puts, atomic },
            kv::Command::Collect { keep } => Command::Collect { keep },
            kv::Command::RaiseFloor { to } => Command::RaiseFloor { to },
        }
    }
}

impl Command {
    /// The same command of [`kv::Kv`], if that has it.
    pub fn released(&self) -> Option<kv::Command> {
        match self {
            Command::Write { puts, atomic } => Some(kv::Command::Write { puts: puts.clone(), atomic: *atomic }),
            Command::Collect { keep } => Some(kv::Command::Collect { keep: *keep }),
            Command::RaiseFloor { to } => Some(kv::Command::RaiseFloor { to: *to }),
            Command::Call(_) | Command::Maintain(_) => None,
        }
    }
}

impl From<kv::Reply> for Reply {
    fn from(reply: kv::Reply) -> Reply {
        match reply {
            kv::Reply::Written(written) => Reply::Written(written),
            kv::Reply::Collected(floor) => Reply::Collected(floor),
        }
    }
}

impl Reply {
    /// The same reply of [`kv::Kv`], if that has it.
    pub fn released(&self) -> Option<kv::Reply> {
        match self {
            Reply::Written(written) => Some(kv::Reply::Written(written.clone())),
            Reply::Collected(floor) => Some(kv::Reply::Collected(*floor)),
            Reply::Outdated | Reply::Returned(_) => None,
        }
    }
}

impl From<kv::Query> for Query {
    fn from(query: kv::Query) -> Query {
        match query {
            kv::Query::Get(key) => Query::Get(key),
            kv::Query::Keys { prefix, start, limit } => Query::Keys { prefix, start, limit },
        }
    }
}

impl Query {
    /// The same query of [`kv::Kv`], if that has it.
    pub fn released(&self) -> Option<kv::Query> {
        match self {
            Query::Get(key) => Some(kv::Query::Get(key.clone())),
            Query::Keys { prefix, start, limit } => {
                Some(kv::Query::Keys { prefix: prefix.clone(), start: start.clone(), limit: *limit })
            }
            Query::Read(_) => None,
        }
    }
}

impl From<kv::Answer> for Answer {
    fn from(answer: kv::Answer) -> Answer {
        match answer {
            kv::Answer::Entry(entry) => Answer::Entry(entry),
            kv::Answer::Keys(keys) => Answer::Keys(keys),
        }
    }
}
