//! Checkpoints and the journal as a ring: wherever a crash falls, a replica starts with all that
//! it has committed.

#![allow(clippy::disallowed_types, reason = "a crash is a copy of the files")]

use super::full_disk::Disk;
use super::mvcc::{entry, put};
use crate::storage::disk::{DiskStore, peek_of};
use crate::storage::journal::{self, SECTOR_BYTES};
use crate::storage::lmdb::file_names::FILE as LMDB;
use crate::storage::space::reserve;
use crate::storage::{CommitError, OpenError, Store};
use paxos_model::machine::StateMachine;
use paxos_model::mvcc::Mvcc;
use paxos_model::replica::configuration::{Configuration, Configurations};
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::Act;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// With this limit the journal stays at 1 MiB.
const SMALL: usize = 48 << 20;

struct Subject {
    store: DiskStore<Mvcc>,
    path: PathBuf,
    value: Durable<Mvcc>,
    /// The size of the value that each slot writes.
    sizes: Vec<usize>,
}

fn command(slot: usize, bytes: usize) -> paxos_model::mvcc::Command {
    put(&slot.to_be_bytes(), &vec![slot as u8; bytes])
}

impl Subject {
    fn new(path: &Path, limit: usize) -> Subject {
        let mut store = DiskStore::<Mvcc>::of_machine(path, "c", 1, limit).unwrap();
        store.load().unwrap();
        store.allow_compaction(Configurations::new(Configuration::of_voters(3)));
        store.set_tight(false);
        let mut subject = Subject { store, path: path.into(), value: Durable::default(), sizes: Vec::new() };
        subject.value.snapshot.machine.raise_level(2);
        subject.vote(1);
        subject
    }

    /// Decides the last vote, and commits one for the next slot.
    fn vote(&mut self, bytes: usize) {
        let slot = self.sizes.len();
        self.sizes.push(bytes);
        self.value.decided = slot as u64;
        self.value.accepted = imbl::OrdMap::unit(slot as u64, self.value.promised);
        self.value.log.insert(slot as u64, entry(Act::Apply(command(slot, bytes))));
        self.store.commit(&Arc::new(self.value.clone())).expect("there is room");
    }

    fn snapshot(&mut self, tail: u64) {
        for slot in self.value.snapshot.applied as usize..self.value.decided as usize {
            self.value.snapshot.machine.apply(&command(slot, self.sizes[slot]));
        }
        self.value.snapshot.applied = self.value.decided;
        for slot in self.value.first()..self.value.decided.saturating_sub(tail) {
            self.value.log.remove(&slot);
        }
    }

    fn files(&self) -> [Vec<u8>; 2] {
        [LMDB, journal::FILE].map(|file| fs::read(self.path.join(file)).unwrap())
    }

    /// Checks that `files` hold the first `votes`, and returns the slot of their snapshot.
    fn has(&self, files: &[Vec<u8>; 2], votes: usize) -> u64 {
        let loaded = started_from(files).expect("the files are sound");
        assert_eq!(loaded.accepted.keys().collect::<Vec<_>>(), [&(votes as u64 - 1)]);
        assert_eq!(loaded.snapshot.machine.revision() as u64, 1 + loaded.snapshot.applied);
        for slot in loaded.snapshot.applied as usize..votes {
            assert!(loaded.log[&(slot as u64)] == entry(Act::Apply(command(slot, self.sizes[slot]))), "slot {slot}");
        }
        loaded.snapshot.applied
    }
}

fn started_from([lmdb, journal]: &[Vec<u8>; 2]) -> Result<Arc<Durable<Mvcc>>, OpenError> {
    let copy = tempfile::tempdir().unwrap();
    fs::write(copy.path().join(LMDB), lmdb).unwrap();
    fs::write(copy.path().join(journal::FILE), journal).unwrap();
    let loaded = DiskStore::<Mvcc>::of_machine(copy.path(), "c", 1, SMALL)?.load()?;
    assert!(peek_of::<Mvcc>(copy.path())?.1 == loaded);
    Ok(loaded.expect("something was committed"))
}

#[test]
fn commits_go_on_during_a_checkpoint_and_survive_a_crash_before_and_after_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut subject = Subject::new(directory.path(), SMALL);
    let env = subject.store.env();
    // Several times around the ring.
    for round in 0..10 {
        let old = subject.value.snapshot.applied;
        let blocks_checkpoint = env.write_txn().unwrap();
        (0..3).for_each(|_| subject.vote(50_000 + 777 * round));
        subject.snapshot(round as u64 % 3);
        (0..3).for_each(|_| subject.vote(40_000));
        assert_eq!(subject.has(&subject.files(), subject.sizes.len()), old);
        drop(blocks_checkpoint);
        subject.store.await_checkpoint();
        assert_eq!(subject.has(&subject.files(), subject.sizes.len()), subject.value.snapshot.applied);
    }
}

#[test]
fn a_record_that_is_torn_at_the_end_of_the_ring_is_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let mut subject = Subject::new(directory.path(), SMALL);
    (0..3).for_each(|_| subject.vote(300_000));
    subject.store.await_checkpoint();
    let [lmdb, before] = subject.files();
    subject.vote(300_000);
    subject.store.await_checkpoint();
    let [_, after] = subject.files();
    subject.has(&[lmdb.clone(), after.clone()], 5);
    for lost in [0..SECTOR_BYTES, journal::BYTES - SECTOR_BYTES..journal::BYTES] {
        let mut torn = after.clone();
        torn[lost.clone()].copy_from_slice(&before[lost]);
        subject.has(&[lmdb.clone(), torn], 4);
    }
}

#[test]
fn a_lost_checkpoint_whose_records_are_overwritten_is_damage() {
    let directory = tempfile::tempdir().unwrap();
    let mut subject = Subject::new(directory.path(), SMALL);
    let [old, _] = subject.files();
    (0..12).for_each(|_| subject.vote(100_000));
    subject.store.await_checkpoint();
    let [_, journal] = subject.files();
    assert!(matches!(started_from(&[old, journal]).err(), Some(OpenError::Damaged(..))));
}

#[test]
fn the_journal_grows_with_its_reserve_and_a_checkpoint_stores_a_short_tail() {
    let directory = tempfile::tempdir().unwrap();
    let mut subject = Subject::new(directory.path(), 256 << 20);
    let [lmdb, journal] = subject.files();
    subject.has(&[lmdb, [journal, vec![7; 5000]].concat()], 1);
    (0..10).for_each(|_| subject.vote(300_000));
    subject.snapshot(100);
    subject.vote(1);
    subject.store.await_checkpoint();
    let mut files = subject.files();
    assert_eq!((files[1].len(), subject.has(&files, 12)), (8 << 20, 10));
    assert_eq!(started_from(&files).unwrap().first(), 7);
    assert_eq!(fs::metadata(directory.path().join(reserve::FILE)).unwrap().len(), reserve::BYTES as u64 + (18 << 20));
    files[1].truncate(journal::BYTES);
    assert!(matches!(started_from(&files).err(), Some(OpenError::Damaged(..))));
}

#[test]
fn the_applied_state_becomes_the_snapshot_only_once_its_slots_are_committed_as_decided() {
    let directory = tempfile::tempdir().unwrap();
    let mut subject = Subject::new(directory.path(), 1 << 30);
    assert!(!subject.store.wants_applied());
    (0..8).for_each(|_| subject.vote(1 << 20));
    assert!(subject.store.wants_applied());
    let mut applied = subject.value.snapshot.clone();
    for (slot, bytes) in subject.sizes.iter().chain(&[10]).enumerate() {
        applied.machine.apply(&command(slot, *bytes));
        applied.applied += 1;
    }
    subject.store.offer_applied(applied);
    for snapshot in [0, 10, 10] {
        subject.vote(10);
        subject.store.await_checkpoint();
        assert_eq!(subject.has(&subject.files(), subject.sizes.len()), snapshot);
    }
    assert!(!subject.store.wants_applied());
}

#[test]
fn the_snapshot_of_a_peer_is_stored_before_its_commit_returns() {
    let directory = tempfile::tempdir().unwrap();
    let mut subject = Subject::new(directory.path(), SMALL);
    subject.sizes.extend([10; 5]);
    subject.value.decided = 6;
    subject.snapshot(0);
    subject.vote(10);
    assert!(!subject.store.await_checkpoint());
    assert_eq!(subject.has(&subject.files(), 7), 6);
}

#[test]
fn a_checkpoint_that_finds_the_disk_full_loses_nothing() {
    let Some(disk) = Disk::new(32 << 10) else { return };
    let mut subject = Subject::new(&disk.path().join("store"), SMALL);
    (0..3).for_each(|_| subject.vote(100_000));
    disk.fill(0);
    subject.snapshot(0);
    subject.vote(10);
    assert!(subject.store.await_checkpoint());
    assert_eq!(subject.has(&subject.files(), 5), 0);
    subject.value.promised.round += 1;
    subject.store.commit(&Arc::new(subject.value.clone())).expect("the reserve has made room");
    assert!(started_from(&subject.files()).unwrap().snapshot.applied >= 3);
}

#[test]
fn a_store_that_once_fails_to_open_lmdb_again_goes_on() {
    let directory = tempfile::tempdir().unwrap();
    let mut subject = Subject::new(directory.path(), SMALL);
    // A process cannot open an environment twice.
    let env = subject.store.env();
    subject.store.renew_descriptors();
    drop(env);
    let mut too_large_for_journal = subject.value.clone();
    too_large_for_journal.log.insert(0, entry(Act::Apply(command(0, 1_200_000))));
    let refused = subject.store.commit(&Arc::new(too_large_for_journal));
    assert!(matches!(refused, Err(CommitError::Full(_))), "{refused:?}");
    assert!(subject.store.load().unwrap().as_deref() == Some(&subject.value));
    assert!(subject.store.has_room());
    subject.vote(1_200_000);
    subject.has(&subject.files(), 2);
}

#[test]
fn a_store_that_is_settled_knows_the_format_that_its_failed_commit_has_written() {
    let [old, raised] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut lmdb =
        crate::storage::lmdb::LmdbStore::<Mvcc>::open(old.path(), "c", 1, SMALL, Default::default()).unwrap();
    drop(Subject::new(raised.path(), SMALL));
    fs::rename(raised.path().join(LMDB), old.path().join(LMDB)).unwrap();
    lmdb.reopen().unwrap();
    assert_eq!(lmdb.format(), 7);
}

#[test]
fn on_a_tight_disk_a_grown_journal_holds_no_more_than_a_new_one() {
    let directory = tempfile::tempdir().unwrap();
    let mut subject = Subject::new(directory.path(), 256 << 20);
    subject.vote(600_000);
    subject.store.set_tight(true);
    let [before, _] = subject.files();
    (0..2).for_each(|_| subject.vote(600_000));
    assert!(subject.files()[0] != before);
}
