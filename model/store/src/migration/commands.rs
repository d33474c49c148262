//! The commands, queries and item keys that the store shares with [`kv::Kv`], and the feature level
//! that introduced each command.

use super::{FEATURE_LEVEL_2, FEATURE_LEVEL_3};
use crate::{
    Answer, Call, Caller, Command, FEATURE_LEVEL_5, ItemKey, Maintenance, Mvcc, Query, Reply, Request, Restore,
};
use paxos_consensus::kv::{self, StoreKey};
use paxos_consensus::machine::StateMachine;

impl Mvcc {
    /// Applies a command of [`kv::Kv`]. It names no sender and so cannot be authorized, which is
    /// why it has no effect once the store has revisions.
    pub(crate) fn apply_kv_command(&mut self, command: &Command) -> Reply {
        match self.unmigrated().and_then(|_| command.to_kv()) {
            Some(command) => self.keyspace.base.apply(&command).into(),
            None => Reply::Outdated,
        }
    }

    /// Answers a query of [`kv::Kv`], unless the store has revisions.
    pub(crate) fn answer_kv_query(&self, query: &Query) -> Answer {
        self.unmigrated().zip(query.to_kv()).map_or(Answer::Outdated, |(base, query)| base.query(&query).into())
    }
}

impl Command {
    /// The feature level that introduced this command.
    pub(crate) fn level(&self) -> u32 {
        match self {
            Command::Maintain(maintenance)
                if matches!(**maintenance, Maintenance::Ages(_) | Maintenance::Declare(..) | Maintenance::Label(_)) =>
            {
                FEATURE_LEVEL_3
            }
            Command::Call(call) if matches!(call.request, Request::RenewAndMark(_)) => FEATURE_LEVEL_5,
            Command::Call(call) if needs_feature_level_3(call) => FEATURE_LEVEL_3,
            Command::Call(_) | Command::Maintain(_) => FEATURE_LEVEL_2,
            Command::Write { .. } | Command::Collect { .. } | Command::RaiseFloor { .. } => 0,
        }
    }
}

fn needs_feature_level_3(call: &Call) -> bool {
    use Request::{Alarm, LimitRequests, Roles};
    matches!(call.caller, Caller::Login(..) | Caller::InitialMember)
        || matches!(
            call.request,
            LimitRequests(_) | Alarm { .. } | Roles { .. } | Request::Restore(Restore::Roles { .. })
        )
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
    /// Returns the same command of [`kv::Kv`], or `None` if that has none.
    pub fn to_kv(&self) -> Option<kv::Command> {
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
    /// Returns the same reply of [`kv::Kv`], or `None` if that has none.
    pub fn to_kv(&self) -> Option<kv::Reply> {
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
    /// Returns the same query of [`kv::Kv`], or `None` if that has none.
    pub fn to_kv(&self) -> Option<kv::Query> {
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

impl From<StoreKey> for ItemKey {
    fn from(key: StoreKey) -> ItemKey {
        match key {
            StoreKey::Floor => ItemKey::Floor,
            StoreKey::Key(key) => ItemKey::Key(key),
        }
    }
}

impl ItemKey {
    /// Returns the same item key of [`kv::Kv`], or `None` if that has none.
    pub fn to_kv(&self) -> Option<StoreKey> {
        match self {
            ItemKey::Floor => Some(StoreKey::Floor),
            ItemKey::Key(key) => Some(StoreKey::Key(key.clone())),
            _ => None,
        }
    }
}
