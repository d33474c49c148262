//! Tests that after a crash during a commit, the store holds either the old or the new value.
//!
//! To simulate a crash, the tests write to a store and then revert some of the written bytes.

#![allow(clippy::disallowed_types, reason = "files are what crashes leave")]

use super::other_process::OtherProcess;
use super::{STORE_LIMIT, entry, open, value};
use crate::Stored;
use crate::storage::disk::{self, DiskStore};
use crate::storage::journal::{self, SECTOR_BYTES};
use crate::storage::{OpenError, Store};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::durable::Durable;
use proptest::prelude::*;
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

pub(super) const LMDB_FILE: &str = "data.mdb";

/// Returns a copy of `value` with a new vote for a put of `length` bytes. Successive calls cycle
/// through the first three undecided slots, so some votes replace earlier ones.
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

/// Returns `before` with some sectors replaced by those of `after`. `picks` is called once for each
/// sector that differs, and says whether to replace it.
fn partly_written(before: &[u8], after: &[u8], mut picks: impl FnMut() -> bool) -> Vec<u8> {
    let mut partly_written = before.to_vec();
    for (sector, after) in partly_written.chunks_mut(SECTOR_BYTES).zip(after.chunks(SECTOR_BYTES)) {
        if sector != after && picks() {
            sector.copy_from_slice(after);
        }
    }
    partly_written
}

/// Returns the number of sectors in which the file contents `before` and `after` differ.
pub(super) fn differing_sectors(before: &[u8], after: &[u8]) -> usize {
    before.chunks(SECTOR_BYTES).zip(after.chunks(SECTOR_BYTES)).filter(|(before, after)| before != after).count()
}

#[derive(Clone, Debug)]
pub(super) enum CrashStep {
    /// Commits a vote with a value of this many bytes.
    Commit(usize),
    /// Commits a new snapshot, which moves all data to LMDB.
    Snapshot,
    /// Commits the given number of votes, each with a large value, so that the journal may fill up.
    Fill(usize),
    /// Closes the store and opens it again.
    Reopen,
    /// Commits a vote, and simulates a crash that lets only some sectors reach the disk. The first
    /// field is the size of the vote's value in bytes. The bits of the second select the sectors.
    Torn(usize, u64),
    /// Like `Torn`, followed by a second crash while the store is being reopened. The bits of the
    /// third field select which of the sectors written during that reopening reach the disk.
    TornAgain(usize, u64, u64),
}

fn step() -> impl Strategy<Value = CrashStep> {
    let length = || prop_oneof![0..60usize, 400..6000usize];
    prop_oneof![
        4 => length().prop_map(CrashStep::Commit),
        1 => Just(CrashStep::Snapshot),
        1 => (1..12usize).prop_map(CrashStep::Fill),
        1 => Just(CrashStep::Reopen),
        4 => (length(), any::<u64>()).prop_map(|(length, picks)| CrashStep::Torn(length, picks)),
        2 => (length(), any::<u64>(), any::<u64>()).prop_map(|(length, first, then)| CrashStep::TornAgain(length, first, then)),
    ]
}

/// Returns a function that yields the next bit of `pattern` on each call, and starts over after the
/// last bit.
fn bits(pattern: u64) -> impl FnMut() -> bool {
    let mut at = 0;
    move || {
        at += 1;
        pattern >> (at % 64) & 1 == 1
    }
}

pub(super) struct CrashFixture {
    pub(super) directory: tempfile::TempDir,
    pub(super) store: Option<DiskStore>,
    pub(super) committed: Stored,
}

impl CrashFixture {
    pub(super) fn new() -> CrashFixture {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path());
        store.load().unwrap();
        let committed = Arc::new(value(3, 1));
        store.commit(&committed).unwrap();
        CrashFixture { directory, store: Some(store), committed }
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
        let before = read(self.path(), journal::JOURNAL_FILE);
        let attempted = Arc::new(vote(&self.committed, length));
        self.store.as_mut().unwrap().commit(&attempted).unwrap();
        self.store = None;
        let after = read(self.path(), journal::JOURNAL_FILE);
        fs::write(self.path().join(journal::JOURNAL_FILE), partly_written(&before, &after, bits(picks))).unwrap();
        attempted
    }

    pub(super) fn reopen(&mut self) {
        self.store = None;
        self.store = Some(open(self.path()));
    }

    pub(super) fn step(&mut self, step: &CrashStep) {
        match *step {
            CrashStep::Commit(length) => self.commit(vote(&self.committed, length)),
            CrashStep::Snapshot => {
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
            CrashStep::Fill(count) => (0..count).for_each(|_| self.commit(vote(&self.committed, 200_000))),
            CrashStep::Reopen => self.reopen(),
            CrashStep::Torn(length, picks) => {
                let attempted = self.tear(length, picks);
                self.recover(&attempted);
            }
            CrashStep::TornAgain(length, first, then) => {
                let attempted = self.tear(length, first);
                let before = read(self.path(), journal::JOURNAL_FILE);
                self.reopen();
                self.store = None;
                let after = read(self.path(), journal::JOURNAL_FILE);
                fs::write(self.path().join(journal::JOURNAL_FILE), partly_written(&before, &after, bits(then)))
                    .unwrap();
                self.recover(&attempted);
            }
        }
    }

    /// Opens the store after a crash. It must hold either `attempted` or the value committed
    /// before.
    pub(super) fn recover(&mut self, attempted: &Stored) {
        let peeked = disk::peek(self.path()).unwrap();
        self.reopen();
        let store = self.store.as_mut().unwrap();
        let found = store.load().unwrap();
        assert_eq!(peeked, (store.identity(), found.clone()));
        if found.as_ref() == Some(attempted) {
            self.committed = attempted.clone();
        }
        self.assert_committed();
    }

    pub(super) fn assert_committed(&mut self) {
        assert!(self.store.as_mut().unwrap().load() == Ok(Some(self.committed.clone())), "not what was committed");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_store_holds_a_committed_value_after_any_crash(steps in proptest::collection::vec(step(), 1..30)) {
        let mut fixture = CrashFixture::new();
        for step in &steps {
            fixture.step(step);
            fixture.assert_committed();
        }
    }
}

#[test]
fn a_torn_record_is_dropped_whichever_sectors_are_left() {
    for picks in 0..1 << 5 {
        let mut fixture = CrashFixture::new();
        fixture.commit(vote(&fixture.committed, 1));
        let before = read(fixture.path(), journal::JOURNAL_FILE);
        let attempted = fixture.tear(2000, picks << 1);
        let sectors = differing_sectors(&before, &read(fixture.path(), journal::JOURNAL_FILE));
        assert_eq!(sectors, picks.count_ones() as usize, "exactly the selected sectors were written");
        fixture.recover(&attempted);
        assert_eq!(fixture.committed == attempted, sectors == 5);
        fixture.commit(vote(&fixture.committed, 1));
        fixture.reopen();
        fixture.assert_committed();
    }
}

/// Returns the content of LMDB's file after a failed write of a meta page. It is a copy of `after`,
/// the file after the commit, with two fields of the meta page taken from `before`: the transaction
/// number and the number of the last page.
fn with_old_transaction_number(before: &[u8], after: &[u8]) -> Vec<u8> {
    const PAGE_BYTES: usize = 4096;
    const NUMBERS: std::ops::Range<usize> = 136..152;
    let differs = |page: &usize| before[page * PAGE_BYTES + 144..][..8] != after[page * PAGE_BYTES + 144..][..8];
    let [page] = (0..2).filter(differs).collect::<Vec<_>>()[..] else { panic!("exactly one meta page must differ") };
    let mut after_failure = after.to_vec();
    after_failure[page * PAGE_BYTES..][NUMBERS].copy_from_slice(&before[page * PAGE_BYTES..][NUMBERS]);
    assert!(after_failure != after);
    after_failure
}

/// Builds a store in the state that a failed write of LMDB's meta page leaves: the data of the last
/// commit is in the file, but the meta page still has its old transaction number. The journal holds
/// votes saved since the previous LMDB commit. `bytes` is the size of the entry that the failed
/// commit adds.
fn store_with_unnumbered_commit(bytes: usize) -> FailedMetaWrite {
    let mut fixture = CrashFixture::new();
    // These commits leave free pages in the file.
    for length in [50_000, 10] {
        let mut value = Durable::clone(&fixture.committed);
        value.log.insert(value.decided, entry(7, length));
        fixture.committed = Arc::new(value);
        fixture.step(&CrashStep::Snapshot);
    }
    (0..2).for_each(|_| fixture.step(&CrashStep::Snapshot));
    (0..3).for_each(|_| fixture.commit(vote(&fixture.committed, 100)));
    let before = read(fixture.path(), LMDB_FILE);
    let acknowledged = fixture.committed.clone();
    let mut value = Durable::clone(&acknowledged);
    value.snapshot.applied += 1;
    value.log.insert(value.decided, entry(7, bytes));
    value.accepted.insert(value.decided, value.promised);
    fixture.commit(value);
    fixture.store = None;
    let after = read(fixture.path(), LMDB_FILE);
    fs::write(fixture.path().join(LMDB_FILE), with_old_transaction_number(&before, &after)).unwrap();
    FailedMetaWrite { fixture, acknowledged, before, after }
}

struct FailedMetaWrite {
    fixture: CrashFixture,
    /// The last state that the store reported as durable: the previous LMDB commit, plus the
    /// journal records written after it.
    acknowledged: Stored,
    /// LMDB's file before the last commit.
    before: Vec<u8>,
    /// LMDB's file after the last commit, with the meta page intact.
    after: Vec<u8>,
}

#[test]
fn a_commit_whose_meta_page_could_not_be_written_is_completed() {
    // The 1-byte entry fits into the file's free pages. The 100,000-byte entry makes the file grow.
    for (bytes, grows) in [(1, false), (100_000, true)] {
        let FailedMetaWrite { mut fixture, acknowledged, before, after } = store_with_unnumbered_commit(bytes);
        assert_eq!(after.len() > before.len(), grows, "{} and {} bytes", before.len(), after.len());
        let after_failure = read(fixture.path(), LMDB_FILE);
        for _ in 0..2 {
            assert!(
                disk::peek(fixture.path()).unwrap().1 == Some(acknowledged.clone()),
                "peek returns the acknowledged state"
            );
        }
        let foreign = <DiskStore>::open(fixture.path(), "c", 2, STORE_LIMIT).err();
        assert!(matches!(foreign, Some(OpenError::Foreign { .. })), "{foreign:?}");
        assert!(read(fixture.path(), LMDB_FILE) == after_failure, "peeks and a refused open leave the file unchanged");
        fixture.reopen();
        fixture.assert_committed();
        fixture.store = None;
        assert!(read(fixture.path(), LMDB_FILE) == after, "as if the page had been written");
        fixture.reopen();
        fixture.assert_committed();
        for step in
            [CrashStep::Commit(10), CrashStep::Snapshot, CrashStep::Snapshot, CrashStep::Commit(10), CrashStep::Reopen]
        {
            fixture.step(&step);
            fixture.assert_committed();
        }
    }
}

/// A commit was interrupted, and another process has the store open, so LMDB keeps the last
/// transaction number in shared memory. Opening the store completes the interrupted commit in the
/// file only. The shared number is then too low, and the next commit would overwrite the completed
/// one. So the store must refuse to open.
#[test]
fn a_store_whose_last_commit_was_completed_is_refused_while_another_process_reads_it() {
    let FailedMetaWrite { mut fixture, after, .. } = store_with_unnumbered_commit(10);
    let mut reader = OtherProcess::new("maps", fixture.path());
    assert_eq!(reader.read_report(), "here");
    for _ in 0..2 {
        let opened = <DiskStore>::open(fixture.path(), "c", 1, STORE_LIMIT).err();
        assert_eq!(opened, Some(OpenError::InUse(fixture.path().into())));
        assert!(read(fixture.path(), LMDB_FILE) == after);
    }
    drop(reader);
    fixture.reopen();
    fixture.assert_committed();
}

/// Whether `work` writes to the journal of the store in `path`. Panics if `work` writes only a part
/// of the file.
fn writes_the_journal(path: &Path, work: impl FnOnce()) -> bool {
    let file = path.join(journal::JOURNAL_FILE);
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
    assert!(!is_written || !has_holes, "the journal was written only in part: {} of {whole} bytes", now.blocks() * 512);
    is_written
}

/// The journal's records may exist only in the page cache, so opening a store writes them again.
/// Loading the store right afterwards must not write them a second time.
#[test]
fn opening_a_store_writes_its_journal_again_and_loading_it_does_not() {
    let mut fixture = store_with_journal_records();
    let path = fixture.path().to_owned();
    assert!(writes_the_journal(&path, || fixture.reopen()));
    let opened = fixture.store.as_ref().unwrap().usage();
    assert!(!writes_the_journal(&path, || fixture.assert_committed()));
    assert_eq!(fixture.store.as_ref().unwrap().usage(), opened, "its records are counted from the beginning");
    assert!(writes_the_journal(&path, || fixture.assert_committed()), "a commit may have failed meanwhile");
    // If a store is opened but its state is not loaded, the next commit replaces its whole content.
    fixture.reopen();
    fixture.commit(Durable::clone(&fixture.committed));
    fixture.assert_committed();
}

/// The write of the meta page failed in LMDB's last commit, so that page still has the old
/// transaction number. If a data page of that commit is missing too, the file counts as damaged, as
/// it would after any other commit.
#[test]
fn a_commit_without_its_number_is_damage_if_a_page_is_missing() {
    let FailedMetaWrite { fixture, before, after, .. } = store_with_unnumbered_commit(10);
    let after_failure = read(fixture.path(), LMDB_FILE);
    let mut damaged_cases = 0;
    for at in (8192..after.len()).step_by(4096) {
        if before.get(at..at + 4096) == Some(&after[at..at + 4096]) {
            continue;
        }
        for replacement in [&[0; 4096], &after[4096..8192]] {
            let mut bytes = after_failure.clone();
            bytes[at..at + 4096].copy_from_slice(replacement);
            fs::write(fixture.path().join(LMDB_FILE), &bytes).unwrap();
            let opened = <DiskStore>::open(fixture.path(), "c", 1, STORE_LIMIT).err();
            assert!(matches!(opened, Some(OpenError::Damaged(..))), "page {}: {opened:?}", at / 4096);
            assert!(read(fixture.path(), LMDB_FILE) == bytes, "the damaged file is unchanged");
            damaged_cases += 1;
        }
    }
    assert!(damaged_cases > 4, "{damaged_cases}");
}

/// A store whose journal has several records, some longer than one sector. They were written over
/// obsolete records from before the last LMDB commit.
pub(super) fn store_with_journal_records() -> CrashFixture {
    let mut fixture = CrashFixture::new();
    (0..20).for_each(|_| fixture.commit(vote(&fixture.committed, 3000)));
    fixture.step(&CrashStep::Snapshot);
    [10, 3000, 10, 1000, 10].into_iter().for_each(|length| fixture.commit(vote(&fixture.committed, length)));
    fixture.store = None;
    fixture
}
