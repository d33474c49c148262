//! Compares the index of waiting watches with a reference model, which is a plain list of their
//! cursors.

use super::reference::has;
use super::requests::{call, keys, put, txn};
use super::{Check, Commands, Found, Step, raised};
use crate::rules::collections::VecMap;
use paxos_consensus::machine::StateMachine;
use paxos_rules::{ensure, same};
use paxos_store::{Cursor, KeyRange, Mvcc, Request, Revision, Waiting};

/// The key that each revision from 2 on writes. The last one is followed by a compaction.
const WRITTEN: [&str; 4] = ["a", "c", "b", "d"];
const COMPACTED: Revision = 4;

enum Call {
    Insert(u64, Cursor),
    Remove(u64),
    RemoveAll,
    Advance(Revision),
}

impl Step for Call {
    fn describe(&self) -> String {
        match self {
            Call::Insert(number, it) => format!("watch {number} of {} waits for revision {}", it.keys, it.next),
            Call::Remove(number) => format!("watch {number} ends its wait"),
            Call::RemoveAll => "all watches end their wait".into(),
            Call::Advance(revision) => format!("the node has revision {revision}; from 2 on they write {WRITTEN:?}"),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct WatchesWithReference {
    waiting: Waiting,
    revision: Revision,
    /// For each watch, its keys and the first revision that may have an event for it.
    cursors: VecMap<u64, (KeyRange, Revision)>,
}

impl WatchesWithReference {
    fn apply(&mut self, call: &Call, stores: &[Mvcc]) -> Check {
        let mut rest = self.cursors.clone();
        let mut ended = match call {
            Call::Insert(number, cursor) => {
                let is_behind = cursor.next <= self.revision;
                let back = self.waiting.insert(*number, cursor.clone());
                ensure!(back == if is_behind { Err(cursor.clone()) } else { Ok(()) }, "the answer is {back:?}");
                self.cursors.extend((!is_behind).then(|| (*number, (cursor.keys.clone(), cursor.next))));
                return Ok(());
            }
            Call::Remove(number) => {
                rest.remove(number);
                Vec::from_iter(self.waiting.remove(*number).map(|cursor| (*number, cursor)))
            }
            Call::RemoveAll => {
                rest.clear();
                self.waiting.remove_all()
            }
            Call::Advance(revision) => {
                let store = &stores[*revision as usize - 1];
                let first = self.revision + 1;
                let new = (2..).zip(WRITTEN).filter(|(at, _)| (first..=*revision).contains(at));
                let is_written = |keys: &KeyRange| new.clone().any(|(_, key)| has(keys, &key.into()));
                rest.retain(|_, (keys, _)| store.compacted() <= first && !is_written(keys));
                rest.values_mut().for_each(|(_, next)| *next = (revision + 1).max(*next));
                self.revision = self.revision.max(*revision);
                self.waiting.advance(store)
            }
        };
        ended.sort();
        let found = Vec::from_iter(ended.into_iter().map(|(number, cursor)| (number, (cursor.keys, cursor.next))));
        let before = std::mem::replace(&mut self.cursors, rest);
        let wanted = Vec::from_iter(before.into_iter().filter(|(number, _)| !self.cursors.contains_key(number)));
        same!(found, wanted, "the watches that wait no longer");
        same!(self.waiting.revision(), self.revision, "the revision of the waiting watches");
        if self.cursors.is_empty() {
            let mut new = Waiting::default();
            new.advance(&stores[self.revision as usize - 1]);
            ensure!(self.waiting == new, "no watch waits, but the index is {:?}", self.waiting);
        }
        Ok(())
    }
}

pub(super) fn explore() -> Found {
    let mut stores = vec![raised()];
    for key in WRITTEN {
        let mut next = stores[stores.len() - 1].clone();
        next.apply(&txn([put(key, "x")]));
        stores.push(next);
    }
    stores[WRITTEN.len()].apply(&call(Request::Compact(COMPACTED)));
    let mut steps = Vec::from_iter((1..).take(stores.len()).map(Call::Advance));
    for number in [1, 2] {
        for keys in [keys("a", ""), keys("b", ""), keys("b", "c"), keys("b", "\0")] {
            steps.extend([2, 4].map(|next| Call::Insert(number, stores[0].watch(keys.clone(), next))));
        }
        steps.push(Call::Remove(number));
    }
    steps.push(Call::RemoveAll);
    let mut node = WatchesWithReference::default();
    let first = Call::Advance(1);
    let start = (vec![first.describe()], node.apply(&first, &stores).map(|()| node));
    let commands = Commands { steps, depth: usize::MAX, last: Vec::new() };
    commands.search(vec![start], move |node, call| node.apply(call, &stores), |_, _| Ok(()))
}
