//! The sequential specification for linearizability: a single machine that executes one operation
//! at a time.
//!
//! For the key-value store, the specification is [`Store`], a separate implementation that is as
//! simple as possible. Any other state machine serves as its own specification, through the wrapper
//! [`Itself`].

use crate::collections::VecMap;
use crate::display::Words;
use paxos_consensus::kv::{Answer, Command, Entry, FLOOR_MAX, Kv, Query, Reply, VERSION_MAX, Written};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::message::SessionId;
use stateright::semantics::SequentialSpec;

/// An operation of a client of the key-value store.
pub type Op = OpOf<Kv>;
/// The outcome that a client of the key-value store received.
pub type Ret = RetOf<Kv>;

/// An operation of a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum OpOf<M: StateMachine> {
    /// A command.
    Command(M::Command),
    /// A linearizable read.
    Query(M::Query),
}

/// The outcome that a client received.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RetOf<M: StateMachine> {
    /// A command was carried out, with this reply.
    Reply(M::Reply),
    /// The answer to a read.
    Answer(M::Answer),
    /// A session was opened. The history leaves sessions out.
    Session(SessionId),
    /// The operation was not carried out.
    Refused,
}

impl<M: Words> RetOf<M> {
    /// The outcome in a few words.
    pub fn in_words(&self) -> String {
        match self {
            RetOf::Reply(reply) => M::describe_reply(reply),
            RetOf::Answer(answer) => M::describe_answer(answer),
            RetOf::Session(session) => format!("session {session:?}"),
            RetOf::Refused => "refused".into(),
        }
    }
}

/// Wraps a state machine so that it serves as its own sequential specification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Itself<M>(M);

impl<M: StateMachine> SequentialSpec for Itself<M> {
    type Op = OpOf<M>;
    type Ret = RetOf<M>;

    fn invoke(&mut self, op: &OpOf<M>) -> RetOf<M> {
        match op {
            OpOf::Command(command) => RetOf::Reply(self.0.apply(command)),
            OpOf::Query(query) => RetOf::Answer(self.0.query(query)),
        }
    }

    fn is_valid_step(&mut self, op: &OpOf<M>, ret: &RetOf<M>) -> bool {
        *ret == RetOf::Refused || self.invoke(op) == *ret
    }
}

/// The reference model of the key-value store: the keys with their values and versions, and the
/// *floor*, which is the version of every absent key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Store {
    entries: VecMap<String, (String, u64)>,
    floor: u64,
}

impl Store {
    fn entry(&self, key: &str) -> Entry {
        let (val, ver) = self.entries.get(key).cloned().unwrap_or((String::new(), self.floor));
        Entry { key: key.into(), val: val.into(), ver }
    }
}

impl SequentialSpec for Store {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, op: &Op) -> Ret {
        match op {
            Op::Query(Query::Get(key)) => Ret::Answer(Answer::Entry(self.entry(key))),
            Op::Query(Query::Keys { prefix, start, limit }) => {
                let present = self.entries.iter().filter(|(_, (val, _))| !val.is_empty()).map(|(key, _)| key.as_str());
                let wanted = present.filter(|key| key.starts_with(&**prefix) && *key >= &**start);
                Ret::Answer(Answer::Keys(wanted.take(*limit as usize).map(Into::into).collect()))
            }
            Op::Command(Command::Write { puts, atomic }) => {
                let before = self.clone();
                let mut all = true;
                let mut written = Vec::new();
                for put in puts {
                    let present = self.entry(&put.key);
                    let last = present.ver == VERSION_MAX && put.val.is_empty() && put.ver.is_none();
                    let ver = put.ver.unwrap_or(present.ver + u64::from(!last));
                    if last || present.ver < ver && ver <= VERSION_MAX {
                        self.entries.insert(put.key.to_string(), (put.val.to_string(), ver));
                        written.push(Written::Applied(self.entry(&put.key)));
                    } else {
                        all = false;
                        written.push(Written::Conflict(present));
                    }
                }
                if *atomic && !all {
                    *self = before;
                    written = puts.iter().map(|put| Written::Conflict(self.entry(&put.key))).collect();
                }
                Ret::Reply(Reply::Written(written))
            }
            Op::Command(Command::Collect { keep }) => {
                loop {
                    let dead = |(_, (val, ver)): &(&String, &(String, u64))| val.is_empty() && *ver <= FLOOR_MAX;
                    let tombstones = self.entries.values().filter(|(val, _)| val.is_empty()).count() as u64;
                    let lowest = self.entries.iter().filter(dead).min_by_key(|(key, (_, ver))| (*ver, *key));
                    let Some((key, (_, ver))) = lowest else { break };
                    if tombstones <= *keep {
                        break;
                    }
                    let key = key.clone();
                    let ver = *ver;
                    self.floor = self.floor.max(ver);
                    self.entries.remove(&key);
                }
                Ret::Reply(Reply::Collected(self.floor))
            }
            Op::Command(Command::RaiseFloor { to }) => {
                if (self.floor..=FLOOR_MAX).contains(to) {
                    self.floor = *to;
                } else if *to > FLOOR_MAX {
                    self.floor = FLOOR_MAX;
                }
                Ret::Reply(Reply::Collected(self.floor))
            }
        }
    }

    fn is_valid_step(&mut self, op: &Op, ret: &Ret) -> bool {
        *ret == Ret::Refused || self.invoke(op) == *ret
    }
}
