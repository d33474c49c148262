//! A store keeps the format of the first release until it holds something of feature level 1.

use super::snapshots::Life;
use super::{open, value};
use crate::Stored;
use crate::storage::Store;
use crate::storage::disk;
use crate::storage::identity::{FORMAT_AT_LEVEL_0, format_at};
use paxos_model::replica::Options;
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_model::replica::settings::Settings;
use paxos_model::replica::snapshot::Arriving;
use std::path::Path;
use std::sync::Arc;

/// An entry that raises the feature level, in a session that `slot` 0 opened.
fn raises() -> Entry<crate::Command> {
    let settings = Settings::of_file(&Configuration::of_voters(3), &Options::default());
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 1 };
    let act = Act::RaiseLevel(Arc::new(settings));
    Entry::Batch([Operation::InSession { id, by_node: true, acknowledged_below: 1, act }].into())
}

/// Commits `value`, and reads it again after the store was closed. Returns the format that the
/// store has then.
fn format_after(path: &Path, value: &Stored) -> u32 {
    let mut store = open(path);
    store.load().expect("it is sound");
    store.commit(value).expect("there is room");
    drop(store);
    assert_eq!(disk::peek(path).expect("it is sound").1.as_ref(), Some(value));
    assert_eq!(open(path).load(), Ok(Some(value.clone())));
    disk::peek(path).expect("it is sound").0.format
}

#[test]
fn an_entry_that_raises_the_level_raises_the_format_before_it_is_stored() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let mut value = value(3, 1);
    assert_eq!(format_after(path, &Arc::new(value.clone())), FORMAT_AT_LEVEL_0);
    // An entry that the journal would take.
    value.log.insert(4, raises());
    value.accepted.insert(4, value.promised);
    assert_eq!(format_after(path, &Arc::new(value.clone())), format_at(1));
    // The format is never lowered.
    value.log.remove(&4);
    value.accepted.remove(&4);
    assert_eq!(format_after(path, &Arc::new(value)), format_at(1));
}

#[test]
fn settings_are_kept_with_a_snapshot_and_with_one_that_is_arriving() {
    let mut life = Life::default();
    life.decide_some(1);
    life.decide(raises());
    life.decide_some(9);
    assert_eq!(life.executor.level(), 1);
    let mut arriving = life.value.clone();
    arriving.arriving = Some(Arriving { executor: life.executor.clone(), after: None });
    arriving.decided = 1;
    arriving.log = arriving.log.split(&1).0;
    life.snapshot(0);
    for value in [arriving, life.value] {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(format_after(directory.path(), &Arc::new(value)), format_at(1));
    }
}
