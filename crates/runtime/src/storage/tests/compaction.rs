//! When disk space is short, the store compacts itself: it applies decided log entries to the
//! snapshot. A replica that starts from the compacted store must reach the same state as one that
//! starts from the durable state as it was committed.

use super::snapshots::{Life, Step, one, step, stories};
use crate::storage::disk::DiskStore;
use crate::storage::{Store, tests::open};
use paxos_model::kv::Kv;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::{Configuration, Configurations};
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::Entry;
use paxos_model::storage::recovery::check_value;
use proptest::prelude::*;
use std::path::Path;
use std::sync::Arc;

fn open_compacting(path: &Path) -> DiskStore {
    let mut store = open(path);
    store.load().unwrap();
    store.allow_compaction(Configurations::new(Configuration::of_voters(3)));
    store
}

/// Checks that a replica which starts from `loaded` has everything that `life` has committed.
fn continues(loaded: &Durable<Kv>, life: &Life) {
    assert_eq!(check_value(loaded), Ok(()));
    let rules = Configuration::of_voters(3);
    let mut executor = loaded.snapshot.clone();
    (executor.applied..loaded.decided).for_each(|slot| drop(executor.apply(slot, &loaded.log[&slot], &rules)));
    assert!(executor == life.executor, "the applied state differs");
    let undecided = |value: &Durable<Kv>| -> Vec<(Slot, Entry<_>)> {
        value.log.range(value.decided..).map(|(slot, entry)| (*slot, entry.clone())).collect()
    };
    assert!(undecided(loaded) == undecided(&life.value), "the undecided entries differ");
    let saved = Durable { log: loaded.log.clone(), snapshot: loaded.snapshot.clone(), ..life.value.clone() };
    assert!(*loaded == saved, "more than the log and the snapshot differs");
}

/// Runs `steps` against a store that may compact itself, and checks every value that it loads. For
/// each commit, three bits of `choices` say whether disk space is short, whether snapshots are
/// written in parts, and whether the journal is full, which sends the commit to LMDB.
fn compacts(steps: &[Step], mut choices: u64) {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_compacting(directory.path());
    let mut life = Life::default();
    for step in steps.iter().chain([&Step::Reopen]) {
        life.step(step);
        if matches!(step, Step::Commit | Step::Load | Step::Reopen) {
            choices = choices.rotate_left(3);
            store.set_tight(choices & 1 != 0);
            store.set_gradual(choices & 2 != 0);
            if choices & 4 != 0 {
                store.fill_journal();
            }
            store.commit(&Arc::new(life.value.clone())).expect("there is room");
            if matches!(step, Step::Reopen) {
                drop(store);
                store = open_compacting(directory.path());
            }
            if !matches!(step, Step::Commit) {
                let loaded = store.load().unwrap().expect("something was committed");
                continues(&loaded, &life);
                life.value = Durable::clone(&loaded);
            }
        }
    }
}

#[test]
fn a_compacted_store_leads_to_the_same_state() {
    for end in [Step::Commit, Step::Load] {
        for choices in [u64::MAX, 0o6_6666_6666_6666_6666_6666, 0o1_7061_5243_0716_2534_6071] {
            stories(&end).iter().for_each(|steps| compacts(steps, choices));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_compacted_store_leads_to_the_same_state_after_any_steps(
        steps in proptest::collection::vec(step(), 1..60),
        choices in any::<u64>(),
    ) {
        compacts(&steps, choices);
    }
}

#[test]
fn a_tight_disk_holds_no_entry_before_the_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_compacting(directory.path());
    let mut life = Life::default();
    life.decide_some(90);
    life.snapshot(50);
    store.commit(&Arc::new(life.value.clone())).unwrap();
    store.set_tight(true);
    life.decide_some(5);
    store.fill_journal();
    store.commit(&Arc::new(life.value.clone())).unwrap();
    life.decide_some(5);
    store.commit(&Arc::new(life.value.clone())).unwrap();
    let loaded = store.load().unwrap().unwrap();
    assert_eq!((loaded.snapshot.applied, loaded.first(), loaded.decided), (95, 95, 100));
    continues(&loaded, &life);
}

/// The commit of a large snapshot would keep the node silent for long.
#[test]
fn a_large_snapshot_is_written_in_parts() {
    const PARTS: u64 = 8;
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_compacting(directory.path());
    store.set_gradual(true);
    let mut life = Life::default();
    life.decide_some(1);
    store.commit(&Arc::new(life.value.clone())).unwrap();
    (1..=40).for_each(|number| life.decide(one(number, number as usize, 5000)));
    store.commit(&Arc::new(life.value.clone())).unwrap();
    life.snapshot(10);
    let mut parts = Vec::new();
    loop {
        store.fill_journal();
        store.commit(&Arc::new(life.value.clone())).unwrap();
        let stored = store.committed();
        continues(stored, &life);
        parts.push(stored.snapshot.applied);
        if stored.snapshot.applied == life.value.snapshot.applied {
            break;
        }
    }
    assert!(parts.is_sorted() && (PARTS - 2..=PARTS + 2).contains(&(parts.len() as u64)), "{parts:?}");
    store.commit(&Arc::new(life.value.clone())).unwrap();
    assert!(store.load() == Ok(Some(Arc::new(life.value))), "in the end it is as the replica saved it");
}
