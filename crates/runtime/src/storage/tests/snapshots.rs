//! Every store keeps snapshots, and the parts of another replica's snapshot that have arrived.

use super::{entry, open, open_lmdb};
use crate::Command;
use crate::storage::Store;
use crate::storage::memory::MemoryStore;
use paxos_model::kv::{Kv, Put};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_model::replica::snapshot::Arriving;
use proptest::prelude::*;
use std::path::Path;
use std::sync::Arc;

/// A change of the durable value, or an operation on its store.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// This many slots are decided. Each of them writes a key, and every third deletes it.
    Decide(u64),
    /// A command that forgets the tombstones of deleted keys is decided.
    Collect,
    /// The replica votes in the first slot that is not decided.
    Vote,
    /// The applied state becomes the snapshot. The log keeps this many slots before it.
    Snapshot(u64),
    /// Another replica takes a snapshot that is this many slots ahead. Later `Part` steps deliver
    /// the items of that snapshot.
    Other(u64),
    /// This many items of the other snapshot arrive. After the last one it becomes the snapshot.
    Part(usize),
    /// The items that have arrived are dropped.
    Drop,
    /// The value is committed.
    Commit,
    /// The value is committed and loaded.
    Load,
    /// The value is committed. The store is closed, opened again and loaded.
    Reopen,
}

/// A durable value, with the states from which its snapshots are taken.
#[derive(Default)]
pub(super) struct Life {
    pub(super) value: Durable<Kv>,
    pub(super) executor: Executor<Kv>,
    pub(super) other: Executor<Kv>,
}

/// The entry that is decided in `slot`. The entries open sessions, use and acknowledge them, and
/// end them.
fn done_in(slot: Slot) -> Entry<Command> {
    let session = |slot| SessionId { slot, position: 0 };
    let id = OperationId { session: session(slot / 20 * 20), sequence: slot % 20 };
    let acknowledged_below = 1.max(id.sequence / 2);
    let put = |val: &str| {
        Act::Apply(Command::Write {
            puts: vec![Put { key: format!("key{}", slot * 7 % 307).into(), val: val.into(), ver: None }],
            atomic: false,
        })
    };
    let act = match slot % 20 {
        0 => {
            return Entry::Batch(
                [Operation::Open { node: ((slot / 20 % 3) as usize).into(), incarnation: slot }].into(),
            );
        }
        3 => Act::OpenSession,
        7 => Act::ExpireSession(SessionId { slot: slot - 4, position: 0 }),
        place if place % 3 == 0 => put(""),
        _ => put(&format!("value{slot}")),
    };
    Entry::Batch([Operation::InSession { id, by_node: true, acknowledged_below, act }].into())
}

pub(super) fn apply(executor: &mut Executor<Kv>, entry: &Entry<Command>) {
    executor.apply(executor.applied, entry, &Configuration::of_voters(3));
}

impl Life {
    pub(super) fn decide(&mut self, entry: Entry<Command>) {
        let slot = self.value.decided;
        apply(&mut self.executor, &entry);
        self.value.accepted.remove(&slot);
        self.value.log.insert(slot, entry);
        self.value.decided = slot + 1;
        self.value.arriving.take_if(|arriving| arriving.executor.applied <= slot + 1);
    }

    pub(super) fn decide_some(&mut self, count: u64) {
        (0..count).for_each(|_| self.decide(done_in(self.value.decided)));
    }

    pub(super) fn snapshot(&mut self, tail: u64) {
        self.value.snapshot = self.executor.clone();
        for slot in self.value.first()..self.executor.applied.saturating_sub(tail) {
            self.value.log.remove(&slot);
        }
    }

    pub(super) fn other(&mut self, ahead: u64) {
        self.other = self.executor.clone();
        let slots = self.other.applied..self.other.applied + ahead;
        slots.for_each(|slot| apply(&mut self.other, &done_in(slot)));
    }

    pub(super) fn part(&mut self, count: usize) {
        let slot = self.other.applied;
        if slot <= self.value.decided {
            return;
        }
        let arriving = self.value.arriving.take().filter(|arriving| arriving.executor.applied == slot);
        let begun = || Arriving { executor: Executor { applied: slot, ..Executor::default() }, after: None };
        let mut arriving = arriving.unwrap_or_else(begun);
        let mut pieces: Vec<_> = self.other.pieces(arriving.after.as_ref()).take(count + 1).collect();
        let last = pieces.len() <= count;
        pieces.truncate(count);
        for (place, piece) in pieces {
            arriving.after = Some(place.clone());
            arriving.executor.put(place, piece);
        }
        if !last {
            self.value.arriving = Some(arriving);
            return;
        }
        self.value.accepted = self.value.accepted.split(&(slot - 1)).1;
        self.value.log = self.value.log.split(&(slot - 1)).1;
        self.value.decided = slot;
        self.value.snapshot = arriving.executor.clone();
        self.executor = arriving.executor;
    }

    pub(super) fn step(&mut self, step: &Step) {
        match step {
            Step::Decide(count) => self.decide_some(*count),
            Step::Collect => {
                let act = Act::Apply(Command::Collect { keep: 2 });
                let session = SessionId { slot: self.value.decided / 20 * 20, position: 0 };
                let id = OperationId { session, sequence: 100 };
                let operation = Operation::InSession { id, by_node: true, acknowledged_below: 1, act };
                self.decide(Entry::Batch([operation].into()));
            }
            Step::Vote => {
                let slot = self.value.decided;
                self.value.log.insert(slot, entry(slot, 10));
                self.value.accepted.insert(slot, self.value.promised);
            }
            Step::Snapshot(tail) => self.snapshot(*tail),
            Step::Other(ahead) => self.other(*ahead),
            Step::Part(count) => self.part(*count),
            Step::Drop => self.value.arriving = None,
            Step::Commit | Step::Load | Step::Reopen => self.value.promised.round += 1,
        }
    }
}

/// Checks that the store always loads the value that was committed last. `reopen` closes the store
/// and opens it again.
fn conforms<S: Store>(mut store: S, reopen: impl Fn(S) -> S, steps: &[Step]) {
    assert_eq!(store.load(), Ok(None));
    let mut life = Life::default();
    for (place, step) in steps.iter().chain([&Step::Reopen]).enumerate() {
        life.step(step);
        if matches!(step, Step::Commit | Step::Load | Step::Reopen) {
            let committed = Arc::new(life.value.clone());
            store.commit(&committed).expect("there is room");
            if matches!(step, Step::Reopen) {
                store = reopen(store);
            }
            if !matches!(step, Step::Commit) {
                assert!(store.load() == Ok(Some(committed)), "step {place}, {step:?}: not what was committed");
            }
        }
    }
}

fn conforms_on_disk<S: Store>(open: fn(&Path) -> S, steps: &[Step]) {
    let directory = tempfile::tempdir().unwrap();
    let reopen = |store| {
        drop(store);
        open(directory.path())
    };
    conforms(open(directory.path()), reopen, steps);
}

/// All that may happen to a snapshot. Each part of a story ends with `end`.
pub(super) fn stories(end: &Step) -> Vec<Vec<Step>> {
    use Step::{Collect, Decide, Drop, Other, Part, Snapshot, Vote};
    let many = 10_000;
    let stories = [
        // The replica takes several snapshots, each with a shorter log before it.
        vec![
            vec![Decide(90)],
            vec![Snapshot(50)],
            vec![Decide(40), Vote],
            vec![Snapshot(0)],
            vec![Collect, Snapshot(3)],
        ],
        // A snapshot arrives in parts, some of which end in the middle of a session. The replica
        // installs it, and later takes a newer snapshot of its own.
        vec![
            vec![Decide(30), Snapshot(5), Other(200)],
            vec![Part(1)],
            vec![Part(20)],
            vec![Part(90)],
            vec![Part(4)],
            vec![Part(9)],
            vec![Part(many)],
            vec![Decide(9), Snapshot(2)],
        ],
        // The replica installs a received snapshot in the same commit that saves later log entries.
        // Another snapshot begins to arrive right afterwards.
        vec![
            vec![Decide(30), Snapshot(5), Other(99), Part(40)],
            vec![Part(many), Decide(30), Vote, Snapshot(9)],
            vec![Other(50), Part(20)],
            vec![Part(many), Decide(5), Other(70), Part(30)],
            vec![Part(many)],
        ],
        // A whole snapshot arrives within one commit.
        vec![vec![Decide(30)], vec![Other(99), Part(many)], vec![Vote]],
        // An arriving snapshot is replaced by another one, dropped, and begun again.
        vec![
            vec![Decide(50), Snapshot(0), Other(99), Part(60)],
            vec![Other(150), Part(10)],
            vec![Drop],
            vec![Part(5)],
            vec![Drop, Part(3)],
            vec![Drop, Snapshot(1)],
        ],
        // The replica decides more slots than the arriving snapshot has.
        vec![
            vec![Decide(50), Snapshot(0), Other(20), Part(60)],
            vec![Decide(30), Snapshot(4)],
            vec![Decide(3), Snapshot(1)],
        ],
    ];
    let with_end = |story: Vec<Vec<Step>>| story.into_iter().flat_map(|steps| [steps, vec![end.clone()]]).flatten();
    stories.into_iter().map(|story| with_end(story).collect()).collect()
}

#[test]
fn snapshots_come_and_go_in_every_store() {
    for end in [Step::Commit, Step::Load, Step::Reopen] {
        for steps in stories(&end) {
            conforms(MemoryStore::new("c", 1), |store| store, &steps);
            conforms_on_disk(open_lmdb, &steps);
            conforms_on_disk(open, &steps);
        }
    }
}

pub(super) fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1..40u64).prop_map(Step::Decide),
        1 => Just(Step::Collect),
        1 => Just(Step::Vote),
        3 => (0..60u64).prop_map(Step::Snapshot),
        2 => (1..150u64).prop_map(Step::Other),
        4 => prop_oneof![1..60usize, Just(1000)].prop_map(Step::Part),
        1 => Just(Step::Drop),
        5 => Just(Step::Commit),
        1 => Just(Step::Load),
        1 => Just(Step::Reopen),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_store_loads_the_committed_value_after_any_steps(steps in proptest::collection::vec(step(), 1..60)) {
        conforms_on_disk(open_lmdb, &steps);
        conforms_on_disk(open, &steps);
    }
}

/// One command that writes many keys, in the session that slot 0 opened.
fn many(sequence: u64, keys: std::ops::Range<u64>) -> Entry<Command> {
    let put = |number| Put { key: format!("k{number:05}").into(), val: "v".repeat(100).into(), ver: None };
    let act = Act::Apply(Command::Write { puts: keys.map(put).collect(), atomic: false });
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence };
    Entry::Batch([Operation::InSession { id, by_node: true, acknowledged_below: sequence, act }].into())
}

#[test]
fn only_the_changes_of_a_snapshot_are_written() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_lmdb(directory.path());
    store.load().unwrap();
    let pages = || std::fs::read(directory.path().join("data.mdb")).unwrap();
    let mut written = |value: &Durable<Kv>| {
        let before = pages();
        store.commit(&Arc::new(value.clone())).unwrap();
        let after = pages();
        let same = before.chunks(4096).zip(after.chunks(4096)).filter(|(before, after)| before == after).count();
        after.len() / 4096 - same
    };
    let mut life = Life::default();
    life.decide_some(1);
    life.other = life.executor.clone();
    // The second command acknowledges the first one, whose result is as large as its keys.
    [many(1, 0..10_000), many(2, 0..1)].iter().for_each(|entry| apply(&mut life.other, entry));
    let mut parts = Vec::new();
    while life.value.snapshot.applied == 0 {
        life.part(2000);
        parts.push(written(&life.value));
    }
    let (installed, arrived) = parts.split_last().unwrap();
    assert!(arrived.iter().all(|pages| (50..150).contains(pages)), "{parts:?} pages for 2000 items each");
    assert!(*installed < 30, "{installed} pages when the last few pieces came");
    life.decide(many(3, 500..510));
    life.snapshot(0);
    let taken = written(&life.value);
    assert!(taken < 30, "{taken} pages for a snapshot with 10 changes");
}

/// One command that writes a value of `length` bytes to key number `number`.
pub(super) fn one(sequence: u64, number: usize, length: usize) -> Entry<Command> {
    let put = Put { key: format!("k{number:05}").into(), val: "v".repeat(length).into(), ver: None };
    let act = Act::Apply(Command::Write { puts: vec![put], atomic: false });
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence };
    Entry::Batch([Operation::InSession { id, by_node: true, acknowledged_below: sequence, act }].into())
}

/// A record is a few bytes longer than its value. These must not take a whole page.
#[test]
fn a_value_of_a_page_takes_little_more_than_a_page() {
    const VALUES: u64 = 200;
    for pages in [1, 2, 5] {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open_lmdb(directory.path());
        let mut life = Life::default();
        life.decide_some(1);
        (1..=VALUES).for_each(|sequence| life.decide(one(sequence, sequence as usize, pages * 4096)));
        store.commit(&Arc::new(life.value.clone())).unwrap();
        let values = VALUES * pages as u64 * 4096;
        let most = values + values / (5 * pages as u64);
        let used = Store::usage(&store).used;
        assert!((values..most).contains(&used), "{used} bytes for a log of {values}");
        life.snapshot(0);
        store.commit(&Arc::new(life.value)).unwrap();
        let used = Store::usage(&store).used;
        assert!((values..most).contains(&used), "{used} bytes for a snapshot of {values}");
    }
}

/// The rest of a long record must be written, replaced and deleted together with the record.
#[test]
fn values_of_any_length_replace_each_other() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_lmdb(directory.path());
    let mut life = Life::default();
    life.decide_some(1);
    let around =
        |pages: usize| (pages * 4096 - 70..pages * 4096 + 10).chain([pages * 4096 + 1000, pages * 4096 + 1100]);
    let lengths: Vec<_> = [1, 1000].into_iter().chain(around(1)).chain(around(2)).collect();
    for round in 0..5 {
        for number in 0..lengths.len() {
            let length = if round == 3 { 0 } else { lengths[(number * (round + 1) + 31 * round) % lengths.len()] };
            life.decide(one(life.value.decided, number, length));
        }
        let voted = life.value.decided;
        for tail in [100, 0] {
            life.snapshot(tail);
            life.value.log.insert(voted, one(voted, 0, lengths[(tail as usize + round) % lengths.len()]));
            life.value.accepted.insert(voted, life.value.promised);
            let committed = Arc::new(life.value.clone());
            store.commit(&committed).unwrap();
            assert!(store.load() == Ok(Some(committed)), "round {round}, with a tail of {tail}");
        }
        drop(store);
        store = open_lmdb(directory.path());
        assert!(store.load() == Ok(Some(Arc::new(life.value.clone()))), "round {round}, opened again");
    }
}
