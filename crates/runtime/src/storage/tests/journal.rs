//! Tests that small commits go to the journal, and that damage to the journal is detected.

use super::crashes::{CrashFixture, CrashStep, LMDB_FILE, differing_sectors, read, store_with_journal_records, vote};
use super::{STORE_LIMIT, entry, open, open_lmdb};
use crate::Command;
use crate::storage::disk::{self, DiskStore};
use crate::storage::identity::Identity;
use crate::storage::journal::{self, SECTOR_BYTES};
use crate::storage::{OpenError, SaveError, Store};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Entry;
use std::fs;
use std::path::Path;
use std::sync::Arc;

/// Overwrites `file` of the store with `bytes`, and asserts that both opening the store and merely
/// reading it then fail. Returns the error message.
fn assert_refused_after_overwrite(fixture: &CrashFixture, file: &str, bytes: &[u8], what: &str) -> String {
    fs::write(fixture.path().join(file), bytes).unwrap();
    assert_refused(fixture, what)
}

fn assert_refused(fixture: &CrashFixture, what: &str) -> String {
    let opened = <DiskStore>::open(fixture.path(), "c", 1, STORE_LIMIT).err();
    let Some(OpenError::Damaged(_, why)) = opened else { panic!("{what}: {opened:?}") };
    assert!(why.contains(journal::JOURNAL_FILE), "{what}: {why}");
    let peeked = disk::peek(fixture.path()).err();
    assert_eq!(peeked, Some(OpenError::Damaged(fixture.path().into(), why.clone())), "{what}");
    why
}

#[test]
fn damage_to_the_journal_is_found() {
    let mut fixture = store_with_journal_records();
    let intact = read(fixture.path(), journal::JOURNAL_FILE);
    let base = |sector: &[u8]| sector[4..12].to_vec();
    let live = intact.chunks(SECTOR_BYTES).take_while(|sector| base(sector) == base(&intact)).count();
    assert!(live > 10, "{live} sectors");
    // Include the sector after the last record, because it could have held another record.
    for sector in 0..=live {
        for at in [0, 5, 13, 17, 21, 25, 28, 100, SECTOR_BYTES - 1] {
            let mut bytes = intact.clone();
            bytes[sector * SECTOR_BYTES + at] ^= 1 << (sector % 8);
            assert_refused_after_overwrite(
                &fixture,
                journal::JOURNAL_FILE,
                &bytes,
                &format!("byte {at} of sector {sector}"),
            );
        }
    }
    for sector in 0..=live {
        let mut bytes = intact.clone();
        bytes[sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES].fill(0);
        let why = assert_refused_after_overwrite(
            &fixture,
            journal::JOURNAL_FILE,
            &bytes,
            &format!("sector {sector} is lost"),
        );
        assert!(why.contains("not whole"), "{why}");
    }
    let mut swapped = intact.clone();
    swapped[..2 * SECTOR_BYTES].rotate_left(SECTOR_BYTES);
    assert_refused_after_overwrite(&fixture, journal::JOURNAL_FILE, &swapped, "two sectors in each other's place");
    for length in [0, SECTOR_BYTES, intact.len() - 1] {
        assert_refused_after_overwrite(&fixture, journal::JOURNAL_FILE, &intact[..length], "truncated");
    }
    fs::remove_file(fixture.path().join(journal::JOURNAL_FILE)).unwrap();
    assert!(assert_refused(&fixture, "removed").contains("missing"));
    let mut with_unused_sectors_damaged = intact;
    (live + 1..journal::SECTOR_COUNT)
        .for_each(|sector| with_unused_sectors_damaged[sector * SECTOR_BYTES + sector % SECTOR_BYTES] ^= 1);
    fs::write(fixture.path().join(journal::JOURNAL_FILE), &with_unused_sectors_damaged).unwrap();
    fixture.reopen();
    fixture.assert_committed();
}

#[test]
fn a_journal_of_another_store_or_of_a_later_commit_is_found() {
    let mut fixture = store_with_journal_records();
    let [lmdb, intact] = [LMDB_FILE, journal::JOURNAL_FILE].map(|file| read(fixture.path(), file));
    let other = store_with_journal_records();
    assert_refused_after_overwrite(
        &fixture,
        journal::JOURNAL_FILE,
        &read(other.path(), journal::JOURNAL_FILE),
        "the journal of another store",
    );
    fs::write(fixture.path().join(journal::JOURNAL_FILE), &intact).unwrap();
    fixture.reopen();
    fixture.assert_committed();
    fixture.step(&CrashStep::Snapshot);
    fixture.commit(vote(&fixture.committed, 10));
    fixture.store = None;
    let why = assert_refused_after_overwrite(&fixture, LMDB_FILE, &lmdb, "an earlier store under a later journal");
    assert!(why.contains("newer than the database"), "{why}");
}

#[test]
fn without_checkpoints_votes_go_to_the_journal_until_it_is_full() {
    let mut fixture = CrashFixture::new();
    fixture.store.as_mut().unwrap().prevent_checkpoints();
    let lmdb = read(fixture.path(), LMDB_FILE);
    let mut journal = read(fixture.path(), journal::JOURNAL_FILE);
    let mut commits = 0;
    while read(fixture.path(), LMDB_FILE) == lmdb {
        fixture.commit(vote(&fixture.committed, 60_000));
        commits += 1;
        let now = read(fixture.path(), journal::JOURNAL_FILE);
        assert!(differing_sectors(&journal, &now) < 130);
        journal = now;
    }
    assert!((13..18).contains(&commits), "{commits}");
    // The journal keeps its last sectors for records without log entries, such as promises, because
    // LMDB may be too full to take them.
    let mut fixture = CrashFixture::new();
    fixture.store.as_mut().unwrap().prevent_checkpoints();
    let lmdb = read(fixture.path(), LMDB_FILE);
    (0..commits - 1).for_each(|_| fixture.commit(vote(&fixture.committed, 60_000)));
    for _ in 0..60 {
        let mut marks = Durable::clone(&fixture.committed);
        marks.promised.round += 1;
        fixture.commit(marks);
    }
    assert!(read(fixture.path(), LMDB_FILE) == lmdb, "metadata still fits");
    fixture.reopen();
    fixture.assert_committed();
}

/// A store above its size limit must still accept promises and snapshots. Such a commit may move
/// the journal's records to LMDB. Those records must not be refused as new data, because they were
/// within the limit when they were committed.
#[test]
fn a_store_above_its_limit_accepts_metadata_and_snapshots() {
    let mut fixture = CrashFixture::new();
    fixture.store = None;
    let open = |limit| {
        let mut store = <DiskStore>::open(fixture.directory.path(), "c", 1, limit).unwrap();
        store.load().unwrap();
        store.prevent_checkpoints();
        store
    };
    let mut store = open(STORE_LIMIT);
    let mut value = Durable::clone(&fixture.committed);
    for slot in 4..44 {
        value.log.insert(slot, entry(slot, 20_000));
        value.accepted.insert(slot, value.promised);
        store.commit(&Arc::new(value.clone())).unwrap();
    }
    assert!(read(fixture.path(), LMDB_FILE).len() < 400_000, "most is in the journal");
    drop(store);
    let mut store = open(512 << 10);
    assert!(store.usage().is_nearly_full(), "{:?}", store.usage());
    let full = |value: &Durable<Kv>, store: &mut DiskStore| {
        matches!(store.commit(&Arc::new(value.clone())), Err(SaveError::Full(_)))
    };
    let mut more = value.clone();
    more.log.insert(44, entry(44, 20_000));
    assert!(full(&more, &mut store), "no more values");
    assert_eq!(store.load(), Ok(Some(Arc::new(value.clone()))), "and nothing was lost");
    let lmdb = read(fixture.path(), LMDB_FILE);
    for _ in 0..3 {
        value.promised.round += 1;
        assert!(!full(&value, &mut store), "metadata still fits");
    }
    assert!(read(fixture.path(), LMDB_FILE) != lmdb, "a nearly full store commits to LMDB, where the size is exact");
    value.accepted = imbl::OrdMap::new();
    value.decided = 44;
    value.snapshot.applied = 44;
    value.log = value.log.split(&43).1;
    assert!(!full(&value, &mut store), "a snapshot that truncates the log fits");
    assert!(store.has_room() && !full(&more, &mut open_again(store, fixture.path())));
}

/// When LMDB is too full for deletes and no-ops, the journal still accepts them.
#[test]
fn entries_without_values_go_to_the_journal_while_lmdb_is_full() {
    let mut fixture = CrashFixture::new();
    let mut value = Durable::clone(&fixture.committed);
    (4..64).for_each(|slot| drop(value.log.insert(slot, entry(slot, 20_000))));
    fixture.commit(value.clone());
    assert!(read(fixture.path(), LMDB_FILE).len() > 1 << 20, "the store is larger than the journal");
    fixture.store = None;
    // The store holds more than the size limit given here (400 KiB), so LMDB accepts no log
    // entries. It still accepts metadata, such as a promise.
    let mut store = <DiskStore>::open(fixture.path(), "c", 1, 400 << 10).unwrap();
    store.apply_size_limit_to_all_commits();
    store.load().unwrap();
    let files = || [LMDB_FILE, journal::JOURNAL_FILE].map(|file| read(fixture.path(), file));
    let mut with_entry = |entry: Entry<Command>| {
        let before = files();
        let mut attempted = value.clone();
        attempted.incarnation += 1;
        attempted.log.insert(64 + attempted.incarnation, entry);
        let done = store.commit(&Arc::new(attempted.clone()));
        let [lmdb, journal] = files();
        assert!(lmdb == before[0], "LMDB is too full for the entry");
        assert_eq!(journal != before[1], done.is_ok());
        done.inspect(|()| value = attempted)
    };
    assert!(matches!(with_entry(entry(64, 10)), Err(SaveError::Full(_))), "no more values");
    (0..5).for_each(|_| with_entry(Entry::Noop).expect("entries without values fit"));
    assert!(matches!(with_entry(entry(64, 10)), Err(SaveError::Full(_))), "still no more values");
    drop(store);
    fixture.committed = Arc::new(value);
    fixture.reopen();
    fixture.assert_committed();
}

fn open_again(store: DiskStore, path: &Path) -> DiskStore {
    drop(store);
    open(path)
}

#[test]
fn a_store_is_created_beside_an_unused_journal_and_not_beside_a_used_one() {
    let directory = tempfile::tempdir().unwrap();
    journal::create(directory.path(), Identity::new("c", 1).store).unwrap();
    drop(open(directory.path()));
    let fixture = store_with_journal_records();
    fs::copy(fixture.path().join(journal::JOURNAL_FILE), directory.path().join(journal::JOURNAL_FILE)).unwrap();
    fs::remove_file(directory.path().join(LMDB_FILE)).unwrap();
    let refused = <DiskStore>::open(directory.path(), "c", 1, STORE_LIMIT).err();
    assert!(matches!(&refused, Some(OpenError::Damaged(_, why)) if why.contains("without the store")), "{refused:?}");
}

#[test]
fn the_usage_of_a_store_counts_the_records_of_its_journal() {
    let mut fixture = CrashFixture::new();
    let before = fixture.store.as_ref().unwrap().usage();
    (0..30).for_each(|_| fixture.commit(vote(&fixture.committed, 3000)));
    let ahead = fixture.store.as_ref().unwrap().usage();
    assert!(ahead.used > before.used + 30 * 3000 && ahead.limit == before.limit, "{ahead:?}");
    fixture.assert_committed();
    assert_eq!(fixture.store.as_ref().unwrap().usage(), ahead, "loading does not change the usage");
    fixture.step(&CrashStep::Snapshot);
    assert!(fixture.store.as_ref().unwrap().usage().used < ahead.used);
    fixture.store = None;
    assert_eq!(open_lmdb(fixture.path()).load(), Ok(Some(fixture.committed)));
}
