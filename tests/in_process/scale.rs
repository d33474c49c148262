//! Tests that the time a follower needs to vote, to commit and to start grows less than
//! quadratically with the length of the log or the number of keys. The tests compare the work for
//! two sizes, and do not require a particular speed.

#![allow(clippy::disallowed_methods, reason = "the ratio of two durations is what is tested")]

use paxos::{Machine, Msg};
use paxos_consensus::kv::{Command, Put};
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{Act, Entry, Message, Operation, OperationId, SessionId};
use paxos_consensus::replica::{Options, Replica, State};
use paxos_runtime::storage::Store;
use paxos_runtime::storage::disk::DiskStore;
use stateright::actor::{Actor, Command as Output, Id, Out};
use std::borrow::Cow;
use std::path::Path;
use std::time::{Duration, Instant};

const SMALL: u64 = 1_000;
/// How many times larger the large size is. Linear work grows by this factor, and quadratic work by
/// its square.
const FACTOR: u64 = 12;
/// The largest factor by which the work may grow. It lies between linear and quadratic growth, and
/// allows for caches, which favour the small size.
const RATIO_MAX: u32 = 48;
/// How many slots one commit saves.
const SLOTS_PER_COMMIT: u64 = 250;
const STORE_BYTES_MAX: usize = 1 << 30;

fn replica() -> Replica<Machine> {
    Replica::new(Configuration::of_voters(3), Options::default())
}

fn entry(number: u64) -> Entry<Command> {
    let session = SessionId { slot: 0, position: 0 };
    if number == 0 {
        return Entry::Batch([Operation::Open { node: 1.into(), incarnation: 1 }].into());
    }
    let put = Put { key: format!("key{number}").into(), val: "value".into(), ver: None };
    let act = Act::Apply(Command::Write { puts: vec![put], atomic: false });
    let id = OperationId { session, sequence: number };
    Entry::Batch([Operation::InSession { id, by_node: true, acknowledged_below: number, act }].into())
}

fn open(path: &Path) -> DiskStore {
    DiskStore::open(path, "c", 0, STORE_BYTES_MAX).unwrap()
}

/// Measures how long a follower takes to vote for `count` entries, learn that they are decided, and
/// commit its durable state to the store at `path`.
fn follow(count: u64, path: &Path) -> Duration {
    let replica = replica();
    let leader = Id::from(1);
    let ballot = Ballot { round: 1, node: leader };
    let mut store = open(path);
    store.load().unwrap();
    let mut out = Out::new();
    let mut state = replica.on_start(0.into(), &None, &mut out);
    let mut saved = None;
    let begin = Instant::now();
    for slot in 0..count {
        let accept = Message::Accept { ballot, slot, entry: entry(slot) };
        for message in [accept, Message::Heartbeat { ballot, decided: slot + 1, round: slot }] {
            saved = step(&replica, &mut state, leader, message).or(saved);
        }
        if slot % SLOTS_PER_COMMIT == SLOTS_PER_COMMIT - 1 || slot == count - 1 {
            store.commit(saved.as_ref().expect("votes are saved")).unwrap();
        }
    }
    let took = begin.elapsed();
    assert_eq!(state.executor.applied, count);
    took
}

fn step(replica: &Replica<Machine>, state: &mut State<Machine>, src: Id, message: Msg) -> Option<paxos::Stored> {
    // Pass the state by value, as a node's event loop does. If the replica only borrowed the state,
    // each step that changes it would make a copy.
    let taken = std::mem::replace(state, replica.on_start(0.into(), &None, &mut Out::new()));
    let mut cow = Cow::Owned(taken);
    let mut out = Out::new();
    replica.on_msg(0.into(), &mut cow, src, message, &mut out);
    *state = cow.into_owned();
    out.into_iter().filter_map(|output| if let Output::Save(value) = output { Some(value) } else { None }).last()
}

/// Starts a replica from its store, which has a snapshot and a short log. Returns the duration.
fn start(count: u64, path: &Path) -> Duration {
    let begin = Instant::now();
    let stored = open(path).load().unwrap();
    let state = replica().on_start(0.into(), &stored, &mut Out::new());
    let took = begin.elapsed();
    let Options { snapshot_every, tail, .. } = Options::default();
    assert!(
        state.executor.applied >= count - SLOTS_PER_COMMIT
            && state.durable.snapshot.applied + snapshot_every + SLOTS_PER_COMMIT > count
    );
    assert!(state.durable.log.len() as u64 <= tail + 2 * snapshot_every, "{} slots", state.durable.log.len());
    took
}

/// Asserts that `large` takes less than [`RATIO_MAX`] times as long as `small`. Other load on the
/// machine can slow a run down, so each is run at least 3 times and their shortest durations are
/// compared. The assertion fails only if the ratio is still too large after 12 attempts.
fn ratio_is_small(what: &str, small: impl Fn() -> Duration, large: impl Fn() -> Duration) {
    let mut shortest_small = Duration::MAX;
    let mut shortest_large = Duration::MAX;
    for attempt in 1..=12 {
        shortest_small = shortest_small.min(small());
        shortest_large = shortest_large.min(large());
        if attempt >= 3 && shortest_large < shortest_small * RATIO_MAX {
            return;
        }
    }
    panic!("{what}: {shortest_small:?} for {SMALL}, but {shortest_large:?} for {FACTOR} times as many");
}

#[test]
fn following_committing_and_starting_are_not_quadratic() {
    let run = |count: u64| {
        let directory = tempfile::tempdir().unwrap();
        follow(count, directory.path())
    };
    ratio_is_small("following", || run(SMALL), || run(SMALL * FACTOR));
    let directories = [SMALL, SMALL * FACTOR].map(|count| {
        let directory = tempfile::tempdir().unwrap();
        follow(count, directory.path());
        (count, directory)
    });
    let [small, large] = &directories;
    ratio_is_small("starting", || start(small.0, small.1.path()), || start(large.0, large.1.path()));
}

#[test]
fn a_commit_writes_what_changed_and_not_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let mut pages = Vec::new();
    for count in [500, 10_000] {
        let path = directory.path().join(count.to_string());
        follow(count, &path);
        let files = || ["data.mdb", "journal"].map(|file| std::fs::read(path.join(file)).unwrap()).concat();
        let mut store = open(&path);
        let mut stored = store.load().unwrap().expect("the store has a value");
        let before = files();
        let value = std::sync::Arc::make_mut(&mut stored);
        value.log.insert(count, entry(count));
        value.accepted.insert(count, value.promised);
        store.commit(&stored).unwrap();
        let after = files();
        let page = 4096;
        let same = before.chunks(page).zip(after.chunks(page)).filter(|(before, after)| before == after).count();
        pages.push(after.len().div_ceil(page) - same);
    }
    assert!(pages[1] <= pages[0] + 8, "{pages:?} pages written by one vote");
}
