//! Detects commands that are applied twice. During model checking, replicas run a wrapper around
//! the state machine under test, which counts how many times each command was applied. The count
//! reveals a second application even if the command is idempotent.

use super::specified::Specified;
use crate::display::{self, Fields, Words};
use paxos_consensus::encoding::EncodingFormat;
use paxos_consensus::kv::{Command, Kv};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::Entry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// A command with a tag that distinguishes it from all other commands.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tagged<C = Command> {
    /// The number of the command, unique in its scope.
    pub tag: u8,
    /// The command to the machine.
    pub command: C,
}

/// The key-value store, wrapped to count how often each command is applied.
pub type Audit = AuditOf<Kv>;
/// The key of an item in a snapshot of the key-value store.
pub type AuditKey = AuditKeyOf<<Kv as StateMachine>::Place>;
/// An item in a snapshot of the key-value store.
pub type Item = ItemOf<<Kv as StateMachine>::Item>;

/// An entry of the log in the scopes of the machine `M`.
pub type EntryOf<M> = Entry<Tagged<<M as StateMachine>::Command>>;

/// Wraps the state machine `M`, and counts how often each command is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct AuditOf<M> {
    /// The machine under test. The field keeps its released name, `kv`, for every machine.
    pub kv: M,
    /// For each command, by its tag, how many times it was applied.
    pub counts: BTreeMap<u8, u8>,
}

/// Once the command with this tag is applied, the state allows a snapshot only every eight slots.
pub const LARGE: u8 = 253;
/// Once the command with this tag is applied, the state cannot be stored until the command is
/// applied a second time.
pub const UNSTORABLE: u8 = 254;

/// The key of an item in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AuditKeyOf<P> {
    /// An item of the machine.
    Kv(P),
    /// The count of the command with this tag.
    Count(u8),
}

/// An item in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ItemOf<I> {
    /// An item of the machine.
    Kv(I),
    /// How many times a command was applied.
    Count(u8),
}

impl<M: Specified> Words for AuditOf<M> {
    fn command(command: &Tagged<M::Command>) -> String {
        M::command(&command.command)
    }

    fn place(place: &AuditKeyOf<M::Place>) -> String {
        match place {
            AuditKeyOf::Kv(place) => M::place(place),
            AuditKeyOf::Count(tag) => format!("the count of {tag}"),
        }
    }

    fn describe_query(query: &M::Query) -> String {
        M::describe_query(query)
    }

    fn describe_reply(reply: &M::Reply) -> String {
        M::describe_reply(reply)
    }

    fn describe_answer(answer: &M::Answer) -> String {
        M::describe_answer(answer)
    }

    fn fields(&self) -> Fields {
        if self.counts.is_empty() {
            return Fields::new();
        }
        let times = |count: &u8| if *count == 1 { "once".into() } else { format!("{count} times") };
        let counts = display::listed(&self.counts, |(tag, count)| format!("command {tag} {}", times(count)));
        let mut fields = self.kv.fields();
        fields.push(("applied".into(), counts));
        fields
    }
}

impl<M: Specified> StateMachine for AuditOf<M> {
    type Command = Tagged<M::Command>;
    type Reply = M::Reply;
    type Query = M::Query;
    type Answer = M::Answer;
    type Place = AuditKeyOf<M::Place>;
    type Item = ItemOf<M::Item>;

    /// The check searches the confirmation of every raise, unless a scope sets a level of its own.
    fn lowest_level() -> u32 {
        0
    }

    const ENCODING_FORMAT: EncodingFormat = M::COMPARED_AS;

    fn apply(&mut self, command: &Tagged<M::Command>) -> M::Reply {
        let count = self.counts.entry(command.tag).or_default();
        *count = count.saturating_add(1);
        self.kv.apply(&command.command)
    }

    fn size(command: &Tagged<M::Command>) -> usize {
        M::size(&command.command)
    }

    fn adds_data(command: &Tagged<M::Command>) -> bool {
        M::adds_data(&command.command)
    }

    fn query(&self, query: &M::Query) -> M::Answer {
        self.kv.query(query)
    }

    fn items(&self, after: Option<&Self::Place>) -> impl Iterator<Item = (Self::Place, Self::Item)> {
        let (kv, counts) = match after {
            None => (Some(None), Unbounded),
            Some(AuditKeyOf::Kv(place)) => (Some(Some(place)), Unbounded),
            Some(AuditKeyOf::Count(tag)) => (None, Excluded(*tag)),
        };
        let kv = kv.into_iter().flat_map(|after| self.kv.items(after));
        let kv = kv.map(|(place, item)| (AuditKeyOf::Kv(place), ItemOf::Kv(item)));
        kv.chain(
            self.counts.range((counts, Unbounded)).map(|(tag, count)| (AuditKeyOf::Count(*tag), ItemOf::Count(*count))),
        )
    }

    fn put(&mut self, place: Self::Place, item: Self::Item) {
        match (place, item) {
            (AuditKeyOf::Kv(place), ItemOf::Kv(item)) => self.kv.put(place, item),
            (AuditKeyOf::Count(tag), ItemOf::Count(count)) => {
                self.counts.insert(tag, count);
            }
            _ => {}
        }
    }

    fn affords_snapshot(&self, slots: u64) -> bool {
        slots >= 8 || !self.counts.contains_key(&LARGE)
    }

    fn check_snapshot(state: &Executor<Self>, _: &Executor<Self>) -> Result<(), String> {
        if state.machine.counts.get(&UNSTORABLE) == Some(&1) { Err("it cannot be stored".into()) } else { Ok(()) }
    }

    fn permissions_version(&self) -> u64 {
        self.kv.permissions_version()
    }

    fn is_final(reply: &M::Reply) -> bool {
        M::is_final(reply)
    }

    fn reply_size(reply: &M::Reply) -> usize {
        M::reply_size(reply)
    }

    fn item_size(place: &Self::Place, item: &Self::Item) -> usize {
        match (place, item) {
            (AuditKeyOf::Kv(place), ItemOf::Kv(item)) => M::item_size(place, item),
            _ => 1,
        }
    }
}
