//! Tests of checkpoints, and of the journal as a ring buffer. After a crash at any point, a replica
//! must start with everything that it has committed.

#![allow(clippy::disallowed_types, reason = "a crash is a copy of the files")]

use super::full_disk::MountedDisk;
use super::mvcc::{entry, put};
use crate::storage::disk::{DiskStore, peek_of};
use crate::storage::journal::{self, SECTOR_BYTES};
use crate::storage::lmdb::file_names::DATA_FILE as LMDB_FILE;
use crate::storage::space::reserve;
use crate::storage::{OpenError, SaveError, Store};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::configuration::{Configuration, Configurations};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Act;
use paxos_store::Mvcc;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A limit on the store's size, in bytes, that is so low that the journal does not grow beyond 1
/// MiB.
const SMALL_LIMIT: usize = 48 << 20;

/// The contents of a store's files at one moment, as a crash would leave them.
struct FileCopies {
    lmdb: Vec<u8>,
    journal: Vec<u8>,
}

struct CheckpointFixture {
    store: DiskStore<Mvcc>,
    path: PathBuf,
    value: Durable<Mvcc>,
    /// The size of the value that each slot writes.
    sizes: Vec<usize>,
}

fn command(slot: usize, bytes: usize) -> paxos_store::Command {
    put(&slot.to_be_bytes(), &vec![slot as u8; bytes])
}

impl CheckpointFixture {
    fn new(path: &Path, limit: usize) -> CheckpointFixture {
        let mut store = DiskStore::<Mvcc>::open(path, "c", 1, limit).unwrap();
        store.load().unwrap();
        store.allow_compaction(Configurations::new(Configuration::of_voters(3)));
        store.set_low_on_space(false);
        let mut fixture = CheckpointFixture { store, path: path.into(), value: Durable::default(), sizes: Vec::new() };
        fixture.value.snapshot.machine.raise_level(2);
        fixture.vote(1);
        fixture
    }

    /// Marks the previous slot as decided, and commits a vote for a put in the next slot. `bytes`
    /// is the size of the value.
    fn vote(&mut self, bytes: usize) {
        let slot = self.sizes.len();
        self.sizes.push(bytes);
        self.value.decided = slot as u64;
        self.value.accepted = imbl::OrdMap::unit(slot as u64, self.value.promised);
        self.value.log.insert(slot as u64, entry(Act::Apply(command(slot, bytes))));
        self.store.commit(&Arc::new(self.value.clone())).expect("the commit fits");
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

    fn files(&self) -> FileCopies {
        let read = |file: &str| fs::read(self.path.join(file)).unwrap();
        FileCopies { lmdb: read(LMDB_FILE), journal: read(journal::JOURNAL_FILE) }
    }

    /// Checks that a store opened from `files` holds the entries of all slots below the number
    /// `votes`, in its snapshot or its log. Returns the slot of its snapshot.
    fn assert_holds(&self, files: &FileCopies, votes: usize) -> u64 {
        let loaded = load_from_copies(files).expect("the files are intact");
        assert_eq!(loaded.accepted.keys().collect::<Vec<_>>(), [&(votes as u64 - 1)]);
        assert_eq!(loaded.snapshot.machine.revision() as u64, 1 + loaded.snapshot.applied);
        for slot in loaded.snapshot.applied as usize..votes {
            assert!(loaded.log[&(slot as u64)] == entry(Act::Apply(command(slot, self.sizes[slot]))), "slot {slot}");
        }
        loaded.snapshot.applied
    }
}

fn load_from_copies(FileCopies { lmdb, journal }: &FileCopies) -> Result<Arc<Durable<Mvcc>>, OpenError> {
    let copy = tempfile::tempdir().unwrap();
    fs::write(copy.path().join(LMDB_FILE), lmdb).unwrap();
    fs::write(copy.path().join(journal::JOURNAL_FILE), journal).unwrap();
    let loaded = DiskStore::<Mvcc>::open(copy.path(), "c", 1, SMALL_LIMIT)?.load()?;
    assert!(peek_of::<Mvcc>(copy.path())?.1 == loaded);
    Ok(loaded.expect("something was committed"))
}

#[test]
fn commits_continue_during_a_checkpoint_and_survive_a_crash_before_and_after_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut fixture = CheckpointFixture::new(directory.path(), SMALL_LIMIT);
    let env = fixture.store.env();
    // Wrap around the ring buffer several times.
    for round in 0..10 {
        let old = fixture.value.snapshot.applied;
        let blocks_checkpoint = env.write_txn().unwrap();
        (0..3).for_each(|_| fixture.vote(50_000 + 777 * round));
        fixture.snapshot(round as u64 % 3);
        (0..3).for_each(|_| fixture.vote(40_000));
        assert_eq!(fixture.assert_holds(&fixture.files(), fixture.sizes.len()), old);
        drop(blocks_checkpoint);
        fixture.store.await_checkpoint();
        assert_eq!(fixture.assert_holds(&fixture.files(), fixture.sizes.len()), fixture.value.snapshot.applied);
    }
}

#[test]
fn a_record_that_is_torn_at_the_end_of_the_ring_is_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let mut fixture = CheckpointFixture::new(directory.path(), SMALL_LIMIT);
    (0..3).for_each(|_| fixture.vote(300_000));
    fixture.store.await_checkpoint();
    let FileCopies { lmdb, journal: before } = fixture.files();
    fixture.vote(300_000);
    fixture.store.await_checkpoint();
    let after = fixture.files().journal;
    fixture.assert_holds(&FileCopies { lmdb: lmdb.clone(), journal: after.clone() }, 5);
    for lost in [0..SECTOR_BYTES, journal::INITIAL_FILE_BYTES - SECTOR_BYTES..journal::INITIAL_FILE_BYTES] {
        let mut torn = after.clone();
        torn[lost.clone()].copy_from_slice(&before[lost]);
        fixture.assert_holds(&FileCopies { lmdb: lmdb.clone(), journal: torn }, 4);
    }
}

#[test]
fn a_lost_checkpoint_whose_records_are_overwritten_is_damage() {
    let directory = tempfile::tempdir().unwrap();
    let mut fixture = CheckpointFixture::new(directory.path(), SMALL_LIMIT);
    let old = fixture.files().lmdb;
    (0..12).for_each(|_| fixture.vote(100_000));
    fixture.store.await_checkpoint();
    let journal = fixture.files().journal;
    assert!(matches!(load_from_copies(&FileCopies { lmdb: old, journal }).err(), Some(OpenError::Damaged(..))));
}

#[test]
fn the_journal_grows_with_its_reserve_and_a_checkpoint_stores_a_short_tail() {
    let directory = tempfile::tempdir().unwrap();
    let mut fixture = CheckpointFixture::new(directory.path(), 256 << 20);
    let FileCopies { lmdb, journal } = fixture.files();
    fixture.assert_holds(&FileCopies { lmdb, journal: [journal, vec![7; 5000]].concat() }, 1);
    (0..10).for_each(|_| fixture.vote(300_000));
    fixture.snapshot(100);
    fixture.vote(1);
    fixture.store.await_checkpoint();
    let mut files = fixture.files();
    assert_eq!((files.journal.len(), fixture.assert_holds(&files, 12)), (8 << 20, 10));
    assert_eq!(load_from_copies(&files).unwrap().first(), 7);
    assert_eq!(
        fs::metadata(directory.path().join(reserve::RESERVE_FILE_NAME)).unwrap().len(),
        reserve::INITIAL_RESERVE_BYTES as u64 + (18 << 20)
    );
    files.journal.truncate(journal::INITIAL_FILE_BYTES);
    assert!(matches!(load_from_copies(&files).err(), Some(OpenError::Damaged(..))));
}

#[test]
fn the_applied_state_becomes_the_snapshot_only_once_its_slots_are_committed_as_decided() {
    let directory = tempfile::tempdir().unwrap();
    let mut fixture = CheckpointFixture::new(directory.path(), 1 << 30);
    assert!(!fixture.store.wants_applied());
    (0..8).for_each(|_| fixture.vote(1 << 20));
    assert!(fixture.store.wants_applied());
    let mut applied = fixture.value.snapshot.clone();
    for (slot, bytes) in fixture.sizes.iter().chain(&[10]).enumerate() {
        applied.machine.apply(&command(slot, *bytes));
        applied.applied += 1;
    }
    fixture.store.offer_applied(applied);
    for snapshot in [0, 10, 10] {
        fixture.vote(10);
        fixture.store.await_checkpoint();
        assert_eq!(fixture.assert_holds(&fixture.files(), fixture.sizes.len()), snapshot);
    }
    assert!(!fixture.store.wants_applied());
}

#[test]
fn the_snapshot_of_a_peer_is_stored_before_its_commit_returns() {
    let directory = tempfile::tempdir().unwrap();
    let mut fixture = CheckpointFixture::new(directory.path(), SMALL_LIMIT);
    fixture.sizes.extend([10; 5]);
    fixture.value.decided = 6;
    fixture.snapshot(0);
    fixture.vote(10);
    assert!(!fixture.store.await_checkpoint());
    assert_eq!(fixture.assert_holds(&fixture.files(), 7), 6);
}

#[test]
fn a_checkpoint_that_finds_the_disk_full_loses_nothing() {
    let Some(disk) = MountedDisk::new(32 << 10) else { return };
    let mut fixture = CheckpointFixture::new(&disk.path().join("store"), SMALL_LIMIT);
    (0..3).for_each(|_| fixture.vote(100_000));
    disk.fill(0);
    fixture.snapshot(0);
    fixture.vote(10);
    assert!(fixture.store.await_checkpoint());
    assert_eq!(fixture.assert_holds(&fixture.files(), 5), 0);
    fixture.value.promised.round += 1;
    fixture.store.commit(&Arc::new(fixture.value.clone())).expect("deleting the reserve has freed space");
    assert!(load_from_copies(&fixture.files()).unwrap().snapshot.applied >= 3);
}

#[test]
fn a_store_recovers_after_it_once_fails_to_reopen_lmdb() {
    let directory = tempfile::tempdir().unwrap();
    let mut fixture = CheckpointFixture::new(directory.path(), SMALL_LIMIT);
    // Keep the environment open, so that reopening fails: a process cannot open it twice.
    let env = fixture.store.env();
    fixture.store.renew_file_descriptors();
    drop(env);
    let mut too_large_for_journal = fixture.value.clone();
    too_large_for_journal.log.insert(0, entry(Act::Apply(command(0, 1_200_000))));
    let refused = fixture.store.commit(&Arc::new(too_large_for_journal));
    assert!(matches!(refused, Err(SaveError::Full(_))), "{refused:?}");
    assert!(fixture.store.load().unwrap().as_deref() == Some(&fixture.value));
    assert!(fixture.store.has_room());
    fixture.vote(1_200_000);
    fixture.assert_holds(&fixture.files(), 2);
}

#[test]
fn with_low_disk_space_a_grown_journal_holds_no_more_than_a_new_one() {
    let directory = tempfile::tempdir().unwrap();
    let mut fixture = CheckpointFixture::new(directory.path(), 256 << 20);
    fixture.vote(600_000);
    fixture.store.set_low_on_space(true);
    let before = fixture.files().lmdb;
    (0..2).for_each(|_| fixture.vote(600_000));
    assert!(fixture.files().lmdb != before);
}
