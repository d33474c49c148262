//! The traits that a state machine must implement to be model-checked, in addition to
//! `StateMachine`.

use super::checked_machine::CheckedMachine;
use super::sequential::{Itself, OpOf, RetOf, Store};
use crate::display::{Fields, Words};
use crate::scopes::ScopeOf;
use paxos_consensus::encoding::EncodingFormat;
use paxos_consensus::kv::{self, Kv, Put, Written};
use paxos_consensus::machine::StateMachine;
use serde::Serialize;
use stateright::semantics::SequentialSpec;
use std::fmt::Debug;
use std::hash::Hash;

/// A user-defined state machine that can be model-checked. It only has to list some sample commands
/// and queries: see `paxos_spec::check`.
pub trait Checkable: StateMachine {
    /// The commands that clients send, assigned round-robin. Choose a few that affect each other's
    /// results, and begin with one that puts something into an empty machine.
    ///
    /// # Panics
    ///
    /// The check panics if there are none.
    fn commands() -> Vec<Self::Command>;

    /// The queries that clients send, assigned round-robin.
    ///
    /// # Panics
    ///
    /// The check panics if there are none.
    fn queries() -> Vec<Self::Query>;

    /// What must hold in every state that the commands lead to. The error says what is wrong, and
    /// is printed with the state and the shortest list of commands that leads there.
    fn invariant(&self) -> Result<(), String> {
        Ok(())
    }

    /// Like [`Self::invariant`], for a rule about two states, such as "a transfer keeps the total".
    /// `command` has led from `before` to this state, and has returned `reply`.
    fn postcondition(&self, _before: &Self, _command: &Self::Command, _reply: &Self::Reply) -> Result<(), String> {
        Ok(())
    }

    /// Extra scopes (bounded systems to check) for this machine, beyond the standard ones.
    /// [`ScopeOf::own`] builds a scope from its bounds. Give each scope a unique name; its other
    /// fields can be changed, too.
    fn scopes() -> Vec<ScopeOf<Self>> {
        Vec::new()
    }
}

/// A state machine with a sequential specification, against which its answers are checked.
pub trait Specified: CheckedMachine {
    /// The sequential specification: a second machine that executes one operation at a time, and
    /// gives the expected answers.
    type Sequential: SequentialSpec<Op = OpOf<Self>, Ret = RetOf<Self>>
        + Clone
        + Debug
        + Default
        + Eq
        + Hash
        + Send
        + Sync
        + 'static;

    /// The command that client `number` sends. Different clients send different commands, if there
    /// are enough.
    fn sample(number: u8) -> Self::Command;

    /// The query that the client with this number asks.
    fn question(number: u8) -> Self::Query;

    /// The write and the read with which `progress` finds out whether a replica answers.
    fn probe() -> (Self::Command, Self::Query) {
        (Self::sample(0), Self::question(0))
    }

    /// Whether `reply` reports a conflict: the command changed nothing, because its client's view
    /// was out of date.
    fn is_conflict(_reply: &Self::Reply) -> bool {
        false
    }
}

fn put(key: &str, val: String) -> kv::Command {
    kv::Command::Write { puts: vec![Put { key: key.into(), val: val.into(), ver: None }], atomic: false }
}

impl Specified for Kv {
    type Sequential = Store;

    fn sample(number: u8) -> kv::Command {
        put("k", format!("v{}", number + 1))
    }

    fn question(_: u8) -> kv::Query {
        kv::Query::Get("k".into())
    }

    fn probe() -> (kv::Command, kv::Query) {
        (put("probe", "x".into()), kv::Query::Get("probe".into()))
    }

    fn is_conflict(reply: &kv::Reply) -> bool {
        matches!(reply, kv::Reply::Written(all) if all.iter().any(|written| matches!(written, Written::Conflict(_))))
    }
}

/// A size that a machine reports may be this many bytes below the serialized size.
pub(crate) const SIZE_SLACK: usize = 16;

/// The serialized size of `value` in bytes, on disk and in messages.
pub(crate) fn written(value: &impl Serialize) -> usize {
    paxos_consensus::encoding::encoded_bytes(value)
}

fn nth<T>(mut all: Vec<T>, number: u8) -> T {
    assert!(!all.is_empty(), "a machine that is checked names at least one command and one query");
    let place = usize::from(number) % all.len();
    all.swap_remove(place)
}

impl<M: Checkable> Words for M {
    fn command(command: &M::Command) -> String {
        format!("{command:?}")
    }

    fn place(place: &M::Place) -> String {
        format!("{place:?}")
    }

    fn fields(&self) -> Fields {
        self.items(None).map(|(place, item)| (format!("{place:?}"), format!("{item:?}"))).collect()
    }
}

impl<M: Checkable> CheckedMachine for M {
    const COMPARED_AS: EncodingFormat = EncodingFormat::Nameless;

    fn text(command: &M::Command) -> usize {
        written(command).saturating_sub(SIZE_SLACK)
    }

    fn item_text(place: &M::Place, item: &M::Item) -> usize {
        written(&(place, item)).saturating_sub(SIZE_SLACK)
    }

    fn reply_text(reply: &M::Reply) -> usize {
        written(reply).saturating_sub(SIZE_SLACK)
    }
}

impl<M: Checkable> Specified for M {
    type Sequential = Itself<M>;

    fn sample(number: u8) -> M::Command {
        nth(M::commands(), number)
    }

    fn question(number: u8) -> M::Query {
        nth(M::queries(), number)
    }
}
