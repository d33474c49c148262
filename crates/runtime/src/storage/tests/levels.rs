//! Tests that a store records a feature level as soon as it holds data of that level.

use super::snapshots::ReplicaFixture;
use super::{open, open_lmdb, value};
use crate::Stored;
use crate::storage::Store;
use crate::storage::disk;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::snapshot::Arriving;
use std::path::Path;
use std::sync::Arc;

/// Returns a log entry that raises the feature level. It belongs to the client session that the
/// entry in slot 0 opened.
fn raise_level_entry() -> Entry<crate::Command> {
    let settings = Settings::of_file(&Configuration::of_voters(3), &Options::default());
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 1 };
    let act = Act::RaiseLevel(Arc::new(settings));
    Entry::Batch([Operation::InSession { id, by_node: true, acknowledged_below: 1, act }].into())
}

/// Commits `value`, reopens the store, and checks that it loads `value`. Returns the store's
/// feature level.
fn level_after_commit(path: &Path, value: &Stored) -> u32 {
    let mut store = open(path);
    store.load().expect("the store is intact");
    store.commit(value).expect("the commit fits");
    drop(store);
    assert_eq!(disk::peek(path).expect("the store is intact").1.as_ref(), Some(value));
    assert_eq!(open(path).load(), Ok(Some(value.clone())));
    disk::peek(path).expect("the store is intact").0.level
}

#[test]
fn an_entry_that_raises_the_level_is_stored_together_with_that_level() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let mut value = value(3, 1);
    assert_eq!(level_after_commit(path, &Arc::new(value.clone())), 0);
    // This entry is small enough for the journal, but its commit must still record the higher level
    // in LMDB.
    value.log.insert(4, raise_level_entry());
    value.accepted.insert(4, value.promised);
    assert_eq!(level_after_commit(path, &Arc::new(value.clone())), 1);
    // The level is never lowered.
    value.log.remove(&4);
    value.accepted.remove(&4);
    assert_eq!(level_after_commit(path, &Arc::new(value)), 1);
}

#[test]
fn settings_are_kept_with_a_snapshot_and_with_one_that_is_arriving() {
    let mut replica = ReplicaFixture::default();
    replica.decide_slots(1);
    replica.decide(raise_level_entry());
    replica.decide_slots(9);
    assert_eq!(replica.executor.level(), 1);
    let mut arriving = replica.value.clone();
    arriving.arriving = Some(Arriving { executor: replica.executor.clone(), after: None });
    arriving.decided = 1;
    arriving.log = arriving.log.split(&1).0;
    replica.snapshot(0);
    for value in [arriving, replica.value] {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(level_after_commit(directory.path(), &Arc::new(value)), 1);
    }
}

#[test]
fn a_reopened_store_knows_the_level_that_its_failed_commit_wrote() {
    let old = tempfile::tempdir().unwrap();
    let raised = tempfile::tempdir().unwrap();
    let mut lmdb = open_lmdb(old.path());
    let mut value = value(3, 1);
    value.log.insert(4, raise_level_entry());
    value.accepted.insert(4, value.promised);
    level_after_commit(raised.path(), &Arc::new(value));
    std::fs::rename(raised.path().join("data.mdb"), old.path().join("data.mdb")).unwrap();
    lmdb.reopen().unwrap();
    assert_eq!(lmdb.level(), 1);
}
