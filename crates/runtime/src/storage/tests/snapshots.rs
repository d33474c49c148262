//! Tests that every store keeps its own snapshot, and the parts received of a peer's snapshot.

use super::{entry, open, open_lmdb};
use crate::Command;
use crate::storage::Store;
use crate::storage::memory::MemoryStore;
use paxos_consensus::kv::{Kv, Put};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_consensus::replica::snapshot::Arriving;
use proptest::prelude::*;
use std::path::Path;
use std::sync::Arc;

/// A change of the durable state, or an operation on its store.
#[derive(Clone, Debug)]
pub(super) enum SnapshotStep {
    /// The given number of slots are decided. Most of them write a key, and about every third
    /// deletes one.
    Decide(u64),
    /// A `Collect` command is decided, which removes the tombstones of deleted keys.
    Collect,
    /// The replica votes in the first slot that is not decided.
    Vote,
    /// The replica takes a snapshot of its applied state, and truncates its log, keeping the given
    /// number of slots before the snapshot.
    Snapshot(u64),
    /// A peer takes a snapshot that is the given number of slots ahead of this replica. Later
    /// `Part` steps deliver that snapshot piece by piece.
    PeerSnapshot(u64),
    /// The replica receives the given number of items (such as keys and sessions) of the peer's
    /// snapshot. After the last item, it installs that snapshot.
    Part(usize),
    /// The partly received snapshot is discarded.
    Drop,
    /// The replica's durable state is written to the store.
    Commit,
    /// The replica's durable state is written to the store, and then read back.
    Load,
    /// The durable state is committed. The store is closed, opened again and loaded.
    Reopen,
}

/// Simulates a replica: holds its durable state, its state machine, and a snapshot that a peer is
/// sending to it.
#[derive(Default)]
pub(super) struct ReplicaFixture {
    pub(super) value: Durable<Kv>,
    pub(super) executor: Executor<Kv>,
    pub(super) peer_snapshot: Executor<Kv>,
}

/// Returns the entry that these tests decide in `slot`. Over a run of slots, the entries open
/// client sessions, write and delete keys, acknowledge results, and expire sessions.
fn entry_for_slot(slot: Slot) -> Entry<Command> {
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

impl ReplicaFixture {
    pub(super) fn decide(&mut self, entry: Entry<Command>) {
        let slot = self.value.decided;
        apply(&mut self.executor, &entry);
        self.value.accepted.remove(&slot);
        self.value.log.insert(slot, entry);
        self.value.decided = slot + 1;
        self.value.arriving.take_if(|arriving| arriving.executor.applied <= slot + 1);
    }

    pub(super) fn decide_slots(&mut self, count: u64) {
        (0..count).for_each(|_| self.decide(entry_for_slot(self.value.decided)));
    }

    pub(super) fn snapshot(&mut self, tail: u64) {
        self.value.snapshot = self.executor.clone();
        for slot in self.value.first()..self.executor.applied.saturating_sub(tail) {
            self.value.log.remove(&slot);
        }
    }

    pub(super) fn peer_snapshot(&mut self, ahead: u64) {
        self.peer_snapshot = self.executor.clone();
        let slots = self.peer_snapshot.applied..self.peer_snapshot.applied + ahead;
        slots.for_each(|slot| apply(&mut self.peer_snapshot, &entry_for_slot(slot)));
    }

    pub(super) fn receive_items(&mut self, count: usize) {
        let slot = self.peer_snapshot.applied;
        if slot <= self.value.decided {
            return;
        }
        let arriving = self.value.arriving.take().filter(|arriving| arriving.executor.applied == slot);
        let empty_snapshot = || Arriving { executor: Executor { applied: slot, ..Executor::default() }, after: None };
        let mut arriving = arriving.unwrap_or_else(empty_snapshot);
        let mut pieces: Vec<_> = self.peer_snapshot.pieces(arriving.after.as_ref()).take(count + 1).collect();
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

    pub(super) fn step(&mut self, step: &SnapshotStep) {
        match step {
            SnapshotStep::Decide(count) => self.decide_slots(*count),
            SnapshotStep::Collect => {
                let act = Act::Apply(Command::Collect { keep: 2 });
                let session = SessionId { slot: self.value.decided / 20 * 20, position: 0 };
                let id = OperationId { session, sequence: 100 };
                let operation = Operation::InSession { id, by_node: true, acknowledged_below: 1, act };
                self.decide(Entry::Batch([operation].into()));
            }
            SnapshotStep::Vote => {
                let slot = self.value.decided;
                self.value.log.insert(slot, entry(slot, 10));
                self.value.accepted.insert(slot, self.value.promised);
            }
            SnapshotStep::Snapshot(tail) => self.snapshot(*tail),
            SnapshotStep::PeerSnapshot(ahead) => self.peer_snapshot(*ahead),
            SnapshotStep::Part(count) => self.receive_items(*count),
            SnapshotStep::Drop => self.value.arriving = None,
            SnapshotStep::Commit | SnapshotStep::Load | SnapshotStep::Reopen => self.value.promised.round += 1,
        }
    }
}

/// Checks that the store always loads the value that was committed last. `reopen` closes the store
/// and opens it again.
fn assert_conforms<S: Store>(mut store: S, reopen: impl Fn(S) -> S, steps: &[SnapshotStep]) {
    assert_eq!(store.load(), Ok(None));
    let mut replica = ReplicaFixture::default();
    for (index, step) in steps.iter().chain([&SnapshotStep::Reopen]).enumerate() {
        replica.step(step);
        if matches!(step, SnapshotStep::Commit | SnapshotStep::Load | SnapshotStep::Reopen) {
            let committed = Arc::new(replica.value.clone());
            store.commit(&committed).expect("the commit fits");
            if matches!(step, SnapshotStep::Reopen) {
                store = reopen(store);
            }
            if !matches!(step, SnapshotStep::Commit) {
                assert!(store.load() == Ok(Some(committed)), "step {index}, {step:?}: not what was committed");
            }
        }
    }
}

fn assert_conforms_on_disk<S: Store>(open: fn(&Path) -> S, steps: &[SnapshotStep]) {
    let directory = tempfile::tempdir().unwrap();
    let reopen = |store| {
        drop(store);
        open(directory.path())
    };
    assert_conforms(open(directory.path()), reopen, steps);
}

/// Returns scenarios that together take, receive, install and discard snapshots. The step `end` is
/// inserted after each group of steps.
pub(super) fn scenarios(end: &SnapshotStep) -> Vec<Vec<SnapshotStep>> {
    use SnapshotStep::{Collect, Decide, Drop, Part, PeerSnapshot, Snapshot, Vote};
    let many = 10_000;
    let scenarios = [
        // The replica takes several snapshots, and keeps fewer log entries before the snapshot each
        // time.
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
            vec![Decide(30), Snapshot(5), PeerSnapshot(200)],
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
            vec![Decide(30), Snapshot(5), PeerSnapshot(99), Part(40)],
            vec![Part(many), Decide(30), Vote, Snapshot(9)],
            vec![PeerSnapshot(50), Part(20)],
            vec![Part(many), Decide(5), PeerSnapshot(70), Part(30)],
            vec![Part(many)],
        ],
        // A whole snapshot arrives within one commit.
        vec![vec![Decide(30)], vec![PeerSnapshot(99), Part(many)], vec![Vote]],
        // An arriving snapshot is replaced by another one, dropped, and begun again.
        vec![
            vec![Decide(50), Snapshot(0), PeerSnapshot(99), Part(60)],
            vec![PeerSnapshot(150), Part(10)],
            vec![Drop],
            vec![Part(5)],
            vec![Drop, Part(3)],
            vec![Drop, Snapshot(1)],
        ],
        // The replica catches up beyond the slot of a partly received snapshot, which makes that
        // snapshot useless.
        vec![
            vec![Decide(50), Snapshot(0), PeerSnapshot(20), Part(60)],
            vec![Decide(30), Snapshot(4)],
            vec![Decide(3), Snapshot(1)],
        ],
    ];
    let with_end =
        |scenario: Vec<Vec<SnapshotStep>>| scenario.into_iter().flat_map(|steps| [steps, vec![end.clone()]]).flatten();
    scenarios.into_iter().map(|scenario| with_end(scenario).collect()).collect()
}

#[test]
fn every_store_saves_replaces_and_discards_snapshots() {
    for end in [SnapshotStep::Commit, SnapshotStep::Load, SnapshotStep::Reopen] {
        for steps in scenarios(&end) {
            assert_conforms(MemoryStore::new("c", 1), |store| store, &steps);
            assert_conforms_on_disk(open_lmdb, &steps);
            assert_conforms_on_disk(open, &steps);
        }
    }
}

pub(super) fn step() -> impl Strategy<Value = SnapshotStep> {
    prop_oneof![
        4 => (1..40u64).prop_map(SnapshotStep::Decide),
        1 => Just(SnapshotStep::Collect),
        1 => Just(SnapshotStep::Vote),
        3 => (0..60u64).prop_map(SnapshotStep::Snapshot),
        2 => (1..150u64).prop_map(SnapshotStep::PeerSnapshot),
        4 => prop_oneof![1..60usize, Just(1000)].prop_map(SnapshotStep::Part),
        1 => Just(SnapshotStep::Drop),
        5 => Just(SnapshotStep::Commit),
        1 => Just(SnapshotStep::Load),
        1 => Just(SnapshotStep::Reopen),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_store_loads_the_committed_value_after_any_steps(steps in proptest::collection::vec(step(), 1..60)) {
        assert_conforms_on_disk(open_lmdb, &steps);
        assert_conforms_on_disk(open, &steps);
    }
}

/// One command that writes many keys, in the session that slot 0 opened.
fn write_keys(sequence: u64, keys: std::ops::Range<u64>) -> Entry<Command> {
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
    let mut replica = ReplicaFixture::default();
    replica.decide_slots(1);
    replica.peer_snapshot = replica.executor.clone();
    // The first command has a large result, which the session caches. The second command
    // acknowledges that result, so that the snapshot does not contain it.
    [write_keys(1, 0..10_000), write_keys(2, 0..1)].iter().for_each(|entry| apply(&mut replica.peer_snapshot, entry));
    let mut parts = Vec::new();
    while replica.value.snapshot.applied == 0 {
        replica.receive_items(2000);
        parts.push(written(&replica.value));
    }
    let (installed, arrived) = parts.split_last().unwrap();
    assert!(arrived.iter().all(|pages| (50..150).contains(pages)), "{parts:?} pages for 2000 items each");
    assert!(*installed < 30, "{installed} pages when the last few pieces came");
    replica.decide(write_keys(3, 500..510));
    replica.snapshot(0);
    let taken = written(&replica.value);
    assert!(taken < 30, "{taken} pages for a snapshot with 10 changes");
}

/// One command that writes a value of `length` bytes to key number `number`.
pub(super) fn write_one_key(sequence: u64, number: usize, length: usize) -> Entry<Command> {
    let put = Put { key: format!("k{number:05}").into(), val: "v".repeat(length).into(), ver: None };
    let act = Act::Apply(Command::Write { puts: vec![put], atomic: false });
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence };
    Entry::Batch([Operation::InSession { id, by_node: true, acknowledged_below: sequence, act }].into())
}

/// A stored record is a few bytes longer than its value. Checks that a value of exactly one page
/// does not take a whole second page for those few bytes.
#[test]
fn a_value_of_a_page_takes_little_more_than_a_page() {
    const VALUES: u64 = 200;
    for pages in [1, 2, 5] {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open_lmdb(directory.path());
        let mut replica = ReplicaFixture::default();
        replica.decide_slots(1);
        (1..=VALUES).for_each(|sequence| replica.decide(write_one_key(sequence, sequence as usize, pages * 4096)));
        store.commit(&Arc::new(replica.value.clone())).unwrap();
        let values = VALUES * pages as u64 * 4096;
        let most = values + values / (5 * pages as u64);
        let used = Store::usage(&store).used;
        assert!((values..most).contains(&used), "{used} bytes for a log of {values}");
        replica.snapshot(0);
        store.commit(&Arc::new(replica.value)).unwrap();
        let used = Store::usage(&store).used;
        assert!((values..most).contains(&used), "{used} bytes for a snapshot of {values}");
    }
}

/// The store splits a long record in two parts. Checks that both parts are written, replaced and
/// deleted together.
#[test]
fn values_of_any_length_replace_each_other() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_lmdb(directory.path());
    let mut replica = ReplicaFixture::default();
    replica.decide_slots(1);
    let around =
        |pages: usize| (pages * 4096 - 70..pages * 4096 + 10).chain([pages * 4096 + 1000, pages * 4096 + 1100]);
    let lengths: Vec<_> = [1, 1000].into_iter().chain(around(1)).chain(around(2)).collect();
    for round in 0..5 {
        for number in 0..lengths.len() {
            let length = if round == 3 { 0 } else { lengths[(number * (round + 1) + 31 * round) % lengths.len()] };
            replica.decide(write_one_key(replica.value.decided, number, length));
        }
        let voted = replica.value.decided;
        for tail in [100, 0] {
            replica.snapshot(tail);
            replica.value.log.insert(voted, write_one_key(voted, 0, lengths[(tail as usize + round) % lengths.len()]));
            replica.value.accepted.insert(voted, replica.value.promised);
            let committed = Arc::new(replica.value.clone());
            store.commit(&committed).unwrap();
            assert!(store.load() == Ok(Some(committed)), "round {round}, with a tail of {tail}");
        }
        drop(store);
        store = open_lmdb(directory.path());
        assert!(store.load() == Ok(Some(Arc::new(replica.value.clone()))), "round {round}, opened again");
    }
}
