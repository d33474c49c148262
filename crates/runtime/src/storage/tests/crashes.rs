//! Tests that after a crash during a commit, the store holds either the old or the new value.
//!
//! To simulate a crash, the tests write to a store and then revert some of the written bytes.

#![allow(clippy::disallowed_types, reason = "files are what crashes leave")]

use super::other_process::OtherProcess;
use super::{ROOM, entry, open, value};
use crate::Stored;
use crate::storage::disk::{self, DiskStore};
use crate::storage::journal::{self, SECTOR_BYTES};
use crate::storage::{OpenError, Store};
use paxos_model::kv::Kv;
use paxos_model::replica::durable::Durable;
use proptest::prelude::*;
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

pub(super) const LMDB: &str = "data.mdb";

/// Adds a vote with a value of `length` bytes: for the next slot, or for a slot that has a vote.
pub(super) fn vote(value: &Durable<Kv>, length: usize) -> Durable<Kv> {
    let mut value = value.clone();
    let slot = value.decided + value.incarnation % 3;
    value.incarnation += 1;
    value.promised.round += 1;
    value.log.insert(slot, entry(value.incarnation, length));
    value.accepted.insert(slot, value.promised);
    value
}

pub(super) fn read(path: &Path, file: &str) -> Vec<u8> {
    fs::read(path.join(file)).unwrap()
}

/// `before`, with those changed sectors of `after` that `picks` selects.
fn mixed(before: &[u8], after: &[u8], mut picks: impl FnMut() -> bool) -> Vec<u8> {
    let mut mixed = before.to_vec();
    for (sector, after) in mixed.chunks_mut(SECTOR_BYTES).zip(after.chunks(SECTOR_BYTES)) {
        if sector != after && picks() {
            sector.copy_from_slice(after);
        }
    }
    mixed
}

/// The number of sectors that differ.
pub(super) fn differing(before: &[u8], after: &[u8]) -> usize {
    before.chunks(SECTOR_BYTES).zip(after.chunks(SECTOR_BYTES)).filter(|(before, after)| before != after).count()
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Commits a vote with a value of this many bytes.
    Commit(usize),
    /// Commits a new snapshot, so that everything goes to LMDB.
    Snapshot,
    /// Commits this many votes with large values, which may fill the journal.
    Fill(usize),
    /// Closes the store and opens it again.
    Reopen,
    /// Commits a vote, and simulates a crash that lets only some sectors reach the disk. The first
    /// field is the size of the vote's value in bytes. The bits of the second select the sectors.
    Torn(usize, u64),
    /// Like `Torn`. The store is then opened, and a second crash lets only some of the sectors
    /// written during opening reach the disk. The bits of the third field select those sectors.
    TornAgain(usize, u64, u64),
}

fn step() -> impl Strategy<Value = Step> {
    let length = || prop_oneof![0..60usize, 400..6000usize];
    prop_oneof![
        4 => length().prop_map(Step::Commit),
        1 => Just(Step::Snapshot),
        1 => (1..12usize).prop_map(Step::Fill),
        1 => Just(Step::Reopen),
        4 => (length(), any::<u64>()).prop_map(|(length, picks)| Step::Torn(length, picks)),
        2 => (length(), any::<u64>(), any::<u64>()).prop_map(|(length, first, then)| Step::TornAgain(length, first, then)),
    ]
}

/// The bits of a number, over and over again.
fn bits(of: u64) -> impl FnMut() -> bool {
    let mut at = 0;
    move || {
        at += 1;
        of >> (at % 64) & 1 == 1
    }
}

pub(super) struct Subject {
    pub(super) directory: tempfile::TempDir,
    pub(super) store: Option<DiskStore>,
    pub(super) committed: Stored,
}

impl Subject {
    pub(super) fn new() -> Subject {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path());
        store.load().unwrap();
        let committed = Arc::new(value(3, 1));
        store.commit(&committed).unwrap();
        Subject { directory, store: Some(store), committed }
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    pub(super) fn commit(&mut self, value: Durable<Kv>) {
        self.committed = Arc::new(value);
        self.store.as_mut().unwrap().commit(&self.committed).unwrap();
    }

    /// Commits a vote, and then simulates a crash in which only some of the written sectors reach
    /// the disk. The bits of `picks` select the sectors. Returns the value that was committed.
    pub(super) fn tear(&mut self, length: usize, picks: u64) -> Stored {
        let before = read(self.path(), journal::FILE);
        let tried = Arc::new(vote(&self.committed, length));
        self.store.as_mut().unwrap().commit(&tried).unwrap();
        self.store = None;
        let after = read(self.path(), journal::FILE);
        fs::write(self.path().join(journal::FILE), mixed(&before, &after, bits(picks))).unwrap();
        tried
    }

    pub(super) fn reopen(&mut self) {
        self.store = None;
        self.store = Some(open(self.path()));
    }

    pub(super) fn step(&mut self, step: &Step) {
        match *step {
            Step::Commit(length) => self.commit(vote(&self.committed, length)),
            Step::Snapshot => {
                let mut value = Durable::clone(&self.committed);
                value.snapshot.applied += 1;
                value.decided += 1;
                value.accepted.remove(&(value.decided - 1));
                let decided = value.decided;
                (0..=decided).for_each(|slot| {
                    let at = value.log.entry(slot);
                    at.or_insert_with(|| entry(slot, 10));
                });
                self.commit(value);
            }
            Step::Fill(count) => (0..count).for_each(|_| self.commit(vote(&self.committed, 200_000))),
            Step::Reopen => self.reopen(),
            Step::Torn(length, picks) => {
                let tried = self.tear(length, picks);
                self.found(&tried);
            }
            Step::TornAgain(length, first, then) => {
                let tried = self.tear(length, first);
                let before = read(self.path(), journal::FILE);
                self.reopen();
                self.store = None;
                let after = read(self.path(), journal::FILE);
                fs::write(self.path().join(journal::FILE), mixed(&before, &after, bits(then))).unwrap();
                self.found(&tried);
            }
        }
    }

    /// Opens the store after a crash. It must hold either `tried` or the value committed before.
    pub(super) fn found(&mut self, tried: &Stored) {
        let looked = disk::peek(self.path()).unwrap();
        self.reopen();
        let store = self.store.as_mut().unwrap();
        let found = store.load().unwrap();
        assert_eq!(looked, (store.identity(), found.clone()));
        if found.as_ref() == Some(tried) {
            self.committed = tried.clone();
        }
        self.holds();
    }

    pub(super) fn holds(&mut self) {
        assert!(self.store.as_mut().unwrap().load() == Ok(Some(self.committed.clone())), "not what was committed");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_store_holds_a_committed_value_after_any_crash(steps in proptest::collection::vec(step(), 1..30)) {
        let mut subject = Subject::new();
        for step in &steps {
            subject.step(step);
            subject.holds();
        }
    }
}

#[test]
fn a_torn_record_is_dropped_whichever_sectors_are_left() {
    for picks in 0..1 << 5 {
        let mut subject = Subject::new();
        subject.commit(vote(&subject.committed, 1));
        let before = read(subject.path(), journal::FILE);
        let tried = subject.tear(2000, picks << 1);
        let sectors = differing(&before, &read(subject.path(), journal::FILE));
        assert_eq!(sectors, picks.count_ones() as usize, "the record takes as many sectors as are picked from");
        subject.found(&tried);
        assert_eq!(subject.committed == tried, sectors == 5);
        subject.commit(vote(&subject.committed, 1));
        subject.reopen();
        subject.holds();
    }
}

/// Returns the content of LMDB's file after a failed write of a meta page. It is a copy of `after`,
/// the file after the commit, with two fields of the meta page taken from `before`: the transaction
/// number and the number of the last page.
fn unnumbered(before: &[u8], after: &[u8]) -> Vec<u8> {
    const PAGE: usize = 4096;
    const NUMBERS: std::ops::Range<usize> = 136..152;
    let differs = |page: &usize| before[page * PAGE + 144..][..8] != after[page * PAGE + 144..][..8];
    let [page] = (0..2).filter(differs).collect::<Vec<_>>()[..] else { panic!("one commit") };
    let mut left = after.to_vec();
    left[page * PAGE..][NUMBERS].copy_from_slice(&before[page * PAGE..][NUMBERS]);
    assert!(left != after);
    left
}

/// Builds a store in the state that a failed write of LMDB's meta page leaves: the data of the last
/// commit is in the file, but the meta page still has its old transaction number. The journal holds
/// votes saved since the previous LMDB commit. `bytes` is the size of the entry that the failed
/// commit adds.
///
/// Returns the store, the last value reported as durable (the previous commit plus the journal),
/// and two copies of LMDB's file: before the last commit, and after it with the meta page intact.
fn with_an_unnumbered_commit(bytes: usize) -> (Subject, Stored, [Vec<u8>; 2]) {
    let mut subject = Subject::new();
    // These commits leave free pages in the file.
    for length in [50_000, 10] {
        let mut value = Durable::clone(&subject.committed);
        value.log.insert(value.decided, entry(7, length));
        subject.committed = Arc::new(value);
        subject.step(&Step::Snapshot);
    }
    (0..2).for_each(|_| subject.step(&Step::Snapshot));
    (0..3).for_each(|_| subject.commit(vote(&subject.committed, 100)));
    let before = read(subject.path(), LMDB);
    let told = subject.committed.clone();
    let mut value = Durable::clone(&told);
    value.snapshot.applied += 1;
    value.log.insert(value.decided, entry(7, bytes));
    value.accepted.insert(value.decided, value.promised);
    subject.commit(value);
    subject.store = None;
    let after = read(subject.path(), LMDB);
    fs::write(subject.path().join(LMDB), unnumbered(&before, &after)).unwrap();
    (subject, told, [before, after])
}

#[test]
fn a_commit_whose_meta_page_could_not_be_written_is_completed() {
    // The first commit fits into the file as it is, and the second makes the file longer.
    for (bytes, grows) in [(1, false), (100_000, true)] {
        let (mut subject, told, [before, after]) = with_an_unnumbered_commit(bytes);
        assert_eq!(after.len() > before.len(), grows, "{} and {} bytes", before.len(), after.len());
        let left = read(subject.path(), LMDB);
        for _ in 0..2 {
            assert!(disk::peek(subject.path()).unwrap().1 == Some(told.clone()), "what was told to be durable");
        }
        let foreign = DiskStore::open(subject.path(), "c", 2, ROOM).err();
        assert!(matches!(foreign, Some(OpenError::Foreign { .. })), "{foreign:?}");
        assert!(read(subject.path(), LMDB) == left, "nothing of that changed it");
        subject.reopen();
        subject.holds();
        subject.store = None;
        assert!(read(subject.path(), LMDB) == after, "as if the page had been written");
        subject.reopen();
        subject.holds();
        for step in [Step::Commit(10), Step::Snapshot, Step::Snapshot, Step::Commit(10), Step::Reopen] {
            subject.step(&step);
            subject.holds();
        }
    }
}

/// A commit was interrupted, and another process has the store open, so LMDB keeps the last
/// transaction number in shared memory. Opening the store completes the interrupted commit in the
/// file only. The shared number is then too low, and the next commit would overwrite the completed
/// one. So the store must refuse to open.
#[test]
fn a_store_whose_last_commit_was_completed_is_refused_while_another_process_reads_it() {
    let (mut subject, _, [_, after]) = with_an_unnumbered_commit(10);
    let mut looks_on = OtherProcess::new("looks on", subject.path());
    assert_eq!(looks_on.hear(), "here");
    for _ in 0..2 {
        let opened = DiskStore::open(subject.path(), "c", 1, ROOM).err();
        assert_eq!(opened, Some(OpenError::InUse(subject.path().into())));
        assert!(read(subject.path(), LMDB) == after);
    }
    drop(looks_on);
    subject.reopen();
    subject.holds();
}

/// Whether `work` writes the journal of the store in `path`. If it does, it must write all of it.
fn writes_the_journal(path: &Path, work: impl FnOnce()) -> bool {
    let file = path.join(journal::FILE);
    let bytes = fs::read(&file).unwrap();
    // Prepares the file so that a write can be detected: pages of zeros become holes, and the
    // modification time is set far back. Writing to a hole allocates a block.
    let sparse = fs::File::create(&file).unwrap();
    let long_ago = std::time::UNIX_EPOCH;
    sparse.set_len(bytes.len() as u64).unwrap();
    for (place, page) in bytes.chunks(4096).enumerate().filter(|(_, page)| page.iter().any(|byte| *byte != 0)) {
        sparse.write_all_at(page, (place * 4096) as u64).unwrap();
    }
    sparse.sync_all().unwrap();
    sparse.set_modified(long_ago).unwrap();
    work();
    let now = sparse.metadata().unwrap();
    let whole = bytes.len() as u64;
    let is_written = now.modified().unwrap() > long_ago;
    let has_holes = now.blocks() * 512 < whole;
    assert!(!is_written || !has_holes, "it is written in part: {} of {whole} bytes", now.blocks() * 512);
    is_written
}

/// The journal's records may exist only in the page cache, so opening a store writes them again.
/// Loading the store right afterwards must not write them a second time.
#[test]
fn opening_a_store_writes_its_journal_again_and_loading_it_does_not() {
    let mut subject = with_records();
    let path = subject.path().to_owned();
    assert!(writes_the_journal(&path, || subject.reopen()));
    let opened = subject.store.as_ref().unwrap().usage();
    assert!(!writes_the_journal(&path, || subject.holds()));
    assert_eq!(subject.store.as_ref().unwrap().usage(), opened, "its records are counted from the beginning");
    assert!(writes_the_journal(&path, || subject.holds()), "a commit may have failed meanwhile");
    // A commit to a store that was not loaded replaces its content.
    subject.reopen();
    subject.commit(Durable::clone(&subject.committed));
    subject.holds();
}

/// The write of the meta page failed in LMDB's last commit, so that page still has the old
/// transaction number. If a data page of that commit is missing too, the file counts as damaged, as
/// it would after any other commit.
#[test]
fn a_commit_without_its_number_is_damage_if_a_page_is_missing() {
    let (subject, _, [before, after]) = with_an_unnumbered_commit(10);
    let left = read(subject.path(), LMDB);
    let mut missed = 0;
    for at in (8192..after.len()).step_by(4096) {
        if before.get(at..at + 4096) == Some(&after[at..at + 4096]) {
            continue;
        }
        for instead in [&[0; 4096], &after[4096..8192]] {
            let mut bytes = left.clone();
            bytes[at..at + 4096].copy_from_slice(instead);
            fs::write(subject.path().join(LMDB), &bytes).unwrap();
            let opened = DiskStore::open(subject.path(), "c", 1, ROOM).err();
            assert!(matches!(opened, Some(OpenError::Damaged(..))), "page {}: {opened:?}", at / 4096);
            assert!(read(subject.path(), LMDB) == bytes, "it is left as it is");
            missed += 1;
        }
    }
    assert!(missed > 4, "{missed}");
}

/// A store whose journal has several records, some longer than one sector. They were written over
/// obsolete records from before the last LMDB commit.
pub(super) fn with_records() -> Subject {
    let mut subject = Subject::new();
    (0..20).for_each(|_| subject.commit(vote(&subject.committed, 3000)));
    subject.step(&Step::Snapshot);
    [10, 3000, 10, 1000, 10].into_iter().for_each(|length| subject.commit(vote(&subject.committed, length)));
    subject.store = None;
    subject
}
