//! When disk space is short, the store compacts itself: it applies decided log entries to the
//! snapshot. A replica that starts from the compacted store must reach the same state as one that
//! starts from the durable state as it was committed.

use super::snapshots::{ReplicaFixture, SnapshotStep, scenarios, step, write_one_key};
use crate::storage::disk::DiskStore;
use crate::storage::{Store, tests::open};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::{Configuration, Configurations};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Entry;
use paxos_storage::recovery::check_durable_state;
use proptest::prelude::*;
use std::path::Path;
use std::sync::Arc;

fn open_compacting(path: &Path) -> DiskStore {
    let mut store = open(path);
    store.load().unwrap();
    store.allow_compaction(Configurations::new(Configuration::of_voters(3)));
    store
}

/// Checks that a replica which starts from `loaded` has everything that `replica` has committed.
fn assert_equivalent(loaded: &Durable<Kv>, replica: &ReplicaFixture) {
    assert_eq!(check_durable_state(loaded), Ok(()));
    let configuration = Configuration::of_voters(3);
    let mut executor = loaded.snapshot.clone();
    (executor.applied..loaded.decided).for_each(|slot| drop(executor.apply(slot, &loaded.log[&slot], &configuration)));
    assert!(executor == replica.executor, "the applied state differs");
    let undecided = |value: &Durable<Kv>| -> Vec<(Slot, Entry<_>)> {
        value.log.range(value.decided..).map(|(slot, entry)| (*slot, entry.clone())).collect()
    };
    assert!(undecided(loaded) == undecided(&replica.value), "the undecided entries differ");
    let saved = Durable { log: loaded.log.clone(), snapshot: loaded.snapshot.clone(), ..replica.value.clone() };
    assert!(*loaded == saved, "more than the log and the snapshot differs");
}

/// Runs `steps` against a store that may compact itself, and checks every value that it loads. For
/// each commit, three bits of `choices` say whether disk space is short, whether snapshots are
/// written in parts, and whether the journal is full, which sends the commit to LMDB.
fn run_with_compaction(steps: &[SnapshotStep], mut choices: u64) {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_compacting(directory.path());
    let mut replica = ReplicaFixture::default();
    for step in steps.iter().chain([&SnapshotStep::Reopen]) {
        replica.step(step);
        if matches!(step, SnapshotStep::Commit | SnapshotStep::Load | SnapshotStep::Reopen) {
            choices = choices.rotate_left(3);
            store.set_low_on_space(choices & 1 != 0);
            store.set_writes_snapshots_in_parts(choices & 2 != 0);
            if choices & 4 != 0 {
                store.simulate_full_journal();
            }
            store.commit(&Arc::new(replica.value.clone())).expect("the commit fits");
            if matches!(step, SnapshotStep::Reopen) {
                drop(store);
                store = open_compacting(directory.path());
            }
            if !matches!(step, SnapshotStep::Commit) {
                let loaded = store.load().unwrap().expect("something was committed");
                assert_equivalent(&loaded, &replica);
                replica.value = Durable::clone(&loaded);
            }
        }
    }
}

#[test]
fn a_compacted_store_leads_to_the_same_state() {
    for end in [SnapshotStep::Commit, SnapshotStep::Load] {
        for choices in [u64::MAX, 0o6_6666_6666_6666_6666_6666, 0o1_7061_5243_0716_2534_6071] {
            scenarios(&end).iter().for_each(|steps| run_with_compaction(steps, choices));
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
        run_with_compaction(&steps, choices);
    }
}

#[test]
fn with_low_disk_space_no_entry_before_the_snapshot_is_kept() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_compacting(directory.path());
    let mut replica = ReplicaFixture::default();
    replica.decide_slots(90);
    replica.snapshot(50);
    store.commit(&Arc::new(replica.value.clone())).unwrap();
    store.set_low_on_space(true);
    replica.decide_slots(5);
    store.simulate_full_journal();
    store.commit(&Arc::new(replica.value.clone())).unwrap();
    replica.decide_slots(5);
    store.commit(&Arc::new(replica.value.clone())).unwrap();
    let loaded = store.load().unwrap().unwrap();
    assert_eq!((loaded.snapshot.applied, loaded.first(), loaded.decided), (95, 95, 100));
    assert_equivalent(&loaded, &replica);
}

/// Writing a large snapshot in one commit would block the node's messages for too long.
#[test]
fn a_large_snapshot_is_written_in_parts() {
    const PARTS: u64 = 8;
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_compacting(directory.path());
    store.set_writes_snapshots_in_parts(true);
    let mut replica = ReplicaFixture::default();
    replica.decide_slots(1);
    store.commit(&Arc::new(replica.value.clone())).unwrap();
    (1..=40).for_each(|number| replica.decide(write_one_key(number, number as usize, 5000)));
    store.commit(&Arc::new(replica.value.clone())).unwrap();
    replica.snapshot(10);
    let mut parts = Vec::new();
    loop {
        store.simulate_full_journal();
        store.commit(&Arc::new(replica.value.clone())).unwrap();
        let stored = store.committed();
        assert_equivalent(stored, &replica);
        parts.push(stored.snapshot.applied);
        if stored.snapshot.applied == replica.value.snapshot.applied {
            break;
        }
    }
    assert!(parts.is_sorted() && (PARTS - 2..=PARTS + 2).contains(&(parts.len() as u64)), "{parts:?}");
    store.commit(&Arc::new(replica.value.clone())).unwrap();
    assert!(store.load() == Ok(Some(Arc::new(replica.value))), "the store finally equals the saved state");
}
