//! Adapts the key-value store to the search engine, with the reference store as its sequential
//! specification.

use crate::display::{Fields, Words};
use crate::properties::checked_machine::CheckedMachine;
use crate::properties::sequential::{OpOf, RetOf};
use crate::properties::specified::Specified;
use crate::store::standalone::requests::{put, txn};
use crate::store::standalone::{Reference, brief, raised};
use paxos_consensus::kv::Kv;
use paxos_consensus::machine::StateMachine;
use paxos_store::{
    Answer, Caller, Command, Error, Item, ItemKey, KeyRange, Mvcc, Query, Read, Record, Reply, Revision,
};
use serde::{Deserialize, Serialize};
use stateright::semantics::SequentialSpec;

/// An [`Mvcc`] that is at the newest feature level from the first slot on, whatever the level of
/// the replicas around it. [`crate::store::replicated`] checks the raising of the level.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RaisedStore(Mvcc);

impl Default for RaisedStore {
    fn default() -> RaisedStore {
        RaisedStore(raised())
    }
}

/// A linearizable read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Question {
    Read(Caller, Read),
    /// One poll of a watch of all keys, whose cursor is at this revision.
    Watch(Revision),
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Shown {
    Read(Answer),
    /// Each event with its previous record, the cursor after them, and the progress.
    Events(Vec<(Record, Option<Record>)>, Revision, Option<Revision>),
    WatchEnded(Error),
}

impl StateMachine for RaisedStore {
    type Command = Command;
    type Reply = Reply;
    type Query = Question;
    type Answer = Shown;
    type Place = ItemKey;
    type Item = Item;

    fn apply(&mut self, command: &Command) -> Reply {
        self.0.apply(command)
    }

    fn query(&self, question: &Question) -> Shown {
        match question {
            Question::Read(caller, read) => {
                Shown::Read(self.0.query(&Query::Read((caller.clone(), read.clone()).into())))
            }
            Question::Watch(start) => {
                let polled = self.0.poll(&Caller::Anonymous, &self.0.watch(KeyRange::all(), *start), usize::MAX);
                polled.map_or_else(Shown::WatchEnded, |batch| {
                    let events = batch.events.into_iter().map(|event| (event.record, event.previous));
                    Shown::Events(events.collect(), batch.cursor.next, batch.progress)
                })
            }
        }
    }

    fn items(&self, after: Option<&ItemKey>) -> impl Iterator<Item = (ItemKey, Item)> {
        self.0.items(after)
    }

    fn put(&mut self, place: ItemKey, item: Item) {
        self.0.put(place, item);
    }

    fn size(command: &Command) -> usize {
        Mvcc::size(command)
    }

    fn reply_size(reply: &Reply) -> usize {
        Mvcc::reply_size(reply)
    }

    fn item_size(place: &ItemKey, item: &Item) -> usize {
        Mvcc::item_size(place, item)
    }

    fn adds_data(command: &Command) -> bool {
        Mvcc::adds_data(command)
    }

    fn permissions_version(&self) -> u64 {
        self.0.permissions_version()
    }

    fn is_final(reply: &Reply) -> bool {
        Mvcc::is_final(reply)
    }
}

impl Words for RaisedStore {
    fn command(command: &Command) -> String {
        Mvcc::command(command)
    }

    fn place(place: &ItemKey) -> String {
        Mvcc::place(place)
    }

    fn describe_query(question: &Question) -> String {
        brief(question)
    }

    fn describe_reply(reply: &Reply) -> String {
        Mvcc::describe_reply(reply)
    }

    fn describe_answer(answer: &Shown) -> String {
        brief(answer)
    }

    fn fields(&self) -> Fields {
        self.0.fields()
    }
}

impl CheckedMachine for RaisedStore {
    fn text(command: &Command) -> usize {
        Mvcc::text(command)
    }

    fn item_text(place: &ItemKey, item: &Item) -> usize {
        Mvcc::item_text(place, item)
    }

    fn reply_text(reply: &Reply) -> usize {
        Mvcc::reply_text(reply)
    }
}

impl Specified for RaisedStore {
    type Sequential = Specification;

    fn sample(number: u8) -> Command {
        txn([put("k", &number.to_string())])
    }

    fn question(_: u8) -> Question {
        Question::Read(Caller::Anonymous, Read::Get("k".into()))
    }
}

/// The sequential specification: the reference store, which executes one operation at a time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Specification(Reference);

impl Default for Specification {
    fn default() -> Specification {
        Specification(Reference::raised(&Kv::default()))
    }
}

impl SequentialSpec for Specification {
    type Op = OpOf<RaisedStore>;
    type Ret = RetOf<RaisedStore>;

    fn invoke(&mut self, op: &Self::Op) -> Self::Ret {
        let Reference { revision, compacted, .. } = self.0;
        RetOf::Answer(match op {
            OpOf::Command(command) => return RetOf::Reply(self.0.apply(command)),
            OpOf::Query(Question::Read(caller, read)) => {
                Shown::Read(Answer::Returned(self.0.read(caller, read).into()))
            }
            OpOf::Query(Question::Watch(start)) if *start < compacted => Shown::WatchEnded(Error::Compacted(compacted)),
            OpOf::Query(Question::Watch(start)) => {
                let events = self.0.events(*start).map(|(new, old)| (new.clone(), old.cloned()));
                Shown::Events(
                    events.collect(),
                    (revision + 1).max(*start),
                    (*start <= revision + 1).then_some(revision),
                )
            }
        })
    }

    fn is_valid_step(&mut self, op: &Self::Op, ret: &Self::Ret) -> bool {
        *ret == RetOf::Refused || self.invoke(op) == *ret
    }
}
