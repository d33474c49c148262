//! The journal takes small commits, and damage to it is found.

use super::crashes::{LMDB, Step, Subject, differing, read, vote, with_records};
use super::{ROOM, entry, open, open_lmdb};
use crate::Command;
use crate::storage::disk::{self, DiskStore};
use crate::storage::identity::Identity;
use crate::storage::journal::{self, SECTOR_BYTES};
use crate::storage::lmdb::create::create;
use crate::storage::{CommitError, OpenError, Store};
use paxos_model::kv::Kv;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::Entry;
use std::fs;
use std::path::Path;
use std::sync::Arc;

/// Writes `bytes` over a file of the store. The store must then be refused, whether it is opened or
/// only read. Returns the reason.
fn refused(subject: &Subject, file: &str, bytes: &[u8], what: &str) -> String {
    fs::write(subject.path().join(file), bytes).unwrap();
    refused_as_it_is(subject, what)
}

fn refused_as_it_is(subject: &Subject, what: &str) -> String {
    let opened = DiskStore::open(subject.path(), "c", 1, ROOM).err();
    let Some(OpenError::Damaged(_, why)) = opened else { panic!("{what}: {opened:?}") };
    assert!(why.contains(journal::FILE), "{what}: {why}");
    let looked = disk::peek(subject.path()).err();
    assert_eq!(looked, Some(OpenError::Damaged(subject.path().into(), why.clone())), "{what}");
    why
}

#[test]
fn damage_to_the_journal_is_found() {
    let mut subject = with_records();
    let whole = read(subject.path(), journal::FILE);
    let base = |sector: &[u8]| sector[4..12].to_vec();
    let live = whole.chunks(SECTOR_BYTES).take_while(|sector| base(sector) == base(&whole)).count();
    assert!(live > 10, "{live} sectors");
    // The sector after the last record might have held another.
    for sector in 0..=live {
        for at in [0, 5, 13, 17, 21, 25, 28, 100, SECTOR_BYTES - 1] {
            let mut bytes = whole.clone();
            bytes[sector * SECTOR_BYTES + at] ^= 1 << (sector % 8);
            refused(&subject, journal::FILE, &bytes, &format!("byte {at} of sector {sector}"));
        }
    }
    // These are the sectors of all records except the last one, which has one sector.
    for sector in 0..12 {
        let mut bytes = whole.clone();
        bytes[sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES].fill(0);
        let why = refused(&subject, journal::FILE, &bytes, &format!("sector {sector} is lost"));
        assert!(why.contains("not whole"), "{why}");
    }
    let mut swapped = whole.clone();
    swapped[..2 * SECTOR_BYTES].rotate_left(SECTOR_BYTES);
    refused(&subject, journal::FILE, &swapped, "two sectors in each other's place");
    for length in [0, SECTOR_BYTES, whole.len() - 1] {
        refused(&subject, journal::FILE, &whole[..length], "truncated");
    }
    refused(&subject, journal::FILE, &[whole.clone(), vec![0]].concat(), "too long");
    fs::remove_file(subject.path().join(journal::FILE)).unwrap();
    assert!(refused_as_it_is(&subject, "removed").contains("missing"));
    let mut dead = whole;
    (live + 1..journal::SECTORS).for_each(|sector| dead[sector * SECTOR_BYTES + sector % SECTOR_BYTES] ^= 1);
    fs::write(subject.path().join(journal::FILE), &dead).unwrap();
    subject.reopen();
    subject.holds();
}

#[test]
fn a_journal_of_another_store_or_of_a_later_commit_is_found() {
    let mut subject = with_records();
    let [lmdb, whole] = [LMDB, journal::FILE].map(|file| read(subject.path(), file));
    let other = with_records();
    refused(&subject, journal::FILE, &read(other.path(), journal::FILE), "that of another store");
    fs::write(subject.path().join(journal::FILE), &whole).unwrap();
    subject.reopen();
    subject.holds();
    subject.step(&Step::Snapshot);
    subject.commit(vote(&subject.committed, 10));
    subject.store = None;
    let why = refused(&subject, LMDB, &lmdb, "an earlier store under a later journal");
    assert!(why.contains("continues commit"), "{why}");
}

#[test]
fn votes_go_to_the_journal_until_it_is_full() {
    let mut subject = Subject::new();
    let lmdb = read(subject.path(), LMDB);
    let mut journal = read(subject.path(), journal::FILE);
    let mut commits = 0;
    while read(subject.path(), LMDB) == lmdb {
        subject.commit(vote(&subject.committed, 60_000));
        commits += 1;
        let now = read(subject.path(), journal::FILE);
        assert!(differing(&journal, &now) < 130);
        journal = now;
    }
    assert!((13..18).contains(&commits), "{commits}");
    // Records without entries have room of their own in the journal, because LMDB may have none.
    let mut subject = Subject::new();
    let lmdb = read(subject.path(), LMDB);
    (0..commits - 1).for_each(|_| subject.commit(vote(&subject.committed, 60_000)));
    for _ in 0..60 {
        let mut marks = Durable::clone(&subject.committed);
        marks.promised.round += 1;
        subject.commit(marks);
    }
    assert!(read(subject.path(), LMDB) == lmdb, "marks have room");
    subject.reopen();
    subject.holds();
}

/// A store above its size limit must still accept promises and snapshots. Such a commit may move
/// the journal's records to LMDB. Those records must not be refused as new data, because they were
/// within the limit when they were committed.
#[test]
fn a_store_above_its_limit_takes_marks_and_snapshots() {
    let mut subject = Subject::new();
    subject.store = None;
    let open = |limit| {
        let mut store = DiskStore::open(subject.directory.path(), "c", 1, limit).unwrap();
        store.load().unwrap();
        store
    };
    let mut store = open(ROOM);
    let mut value = Durable::clone(&subject.committed);
    for slot in 4..44 {
        value.log.insert(slot, entry(slot, 20_000));
        value.accepted.insert(slot, value.promised);
        store.commit(&Arc::new(value.clone())).unwrap();
    }
    assert!(read(subject.path(), LMDB).len() < 400_000, "most is in the journal");
    drop(store);
    let mut store = open(512 << 10);
    assert!(store.usage().is_nearly_full(), "{:?}", store.usage());
    let full = |value: &Durable<Kv>, store: &mut DiskStore| {
        matches!(store.commit(&Arc::new(value.clone())), Err(CommitError::Full(_)))
    };
    let mut more = value.clone();
    more.log.insert(44, entry(44, 20_000));
    assert!(full(&more, &mut store), "no more values");
    assert_eq!(store.load(), Ok(Some(Arc::new(value.clone()))), "and nothing was lost");
    let lmdb = read(subject.path(), LMDB);
    for _ in 0..3 {
        value.promised.round += 1;
        assert!(!full(&value, &mut store), "marks have room");
    }
    assert!(read(subject.path(), LMDB) != lmdb, "where what is taken is known");
    value.accepted = imbl::OrdMap::new();
    value.decided = 44;
    value.snapshot.applied = 44;
    value.log = value.log.split(&43).1;
    assert!(!full(&value, &mut store), "and so has what lets go of the log");
    assert!(store.has_room() && !full(&more, &mut open_again(store, subject.path())));
}

/// When LMDB has no room for deletes and no-ops, the journal still has.
#[test]
fn entries_without_values_go_to_the_journal_while_lmdb_is_full() {
    let mut subject = Subject::new();
    let mut value = Durable::clone(&subject.committed);
    (4..64).for_each(|slot| drop(value.log.insert(slot, entry(slot, 20_000))));
    subject.commit(value.clone());
    assert!(read(subject.path(), LMDB).len() > 1 << 20, "it is larger than the journal");
    subject.store = None;
    // The store holds more than the size limit given here (400 KiB), so LMDB accepts no log
    // entries. It still accepts metadata, such as a promise.
    let mut store = DiskStore::open(subject.path(), "c", 1, 400 << 10).unwrap();
    store.enforce_limit();
    store.load().unwrap();
    let files = || [LMDB, journal::FILE].map(|file| read(subject.path(), file));
    let mut with_entry = |entry: Entry<Command>| {
        let before = files();
        let mut tried = value.clone();
        tried.incarnation += 1;
        tried.log.insert(64 + tried.incarnation, entry);
        let done = store.commit(&Arc::new(tried.clone()));
        let [lmdb, journal] = files();
        assert!(lmdb == before[0], "LMDB has no room for it");
        assert_eq!(journal != before[1], done.is_ok());
        done.inspect(|()| value = tried)
    };
    assert!(matches!(with_entry(entry(64, 10)), Err(CommitError::Full(_))), "no more values");
    (0..5).for_each(|_| with_entry(Entry::Noop).expect("what brings none has room"));
    assert!(matches!(with_entry(entry(64, 10)), Err(CommitError::Full(_))), "still no more values");
    drop(store);
    subject.committed = Arc::new(value);
    subject.reopen();
    subject.holds();
}

fn open_again(store: DiskStore, path: &Path) -> DiskStore {
    drop(store);
    open(path)
}

#[test]
fn an_upgrade_does_not_replace_a_journal_with_records() {
    let subject = with_records();
    let file = subject.path().join(journal::FILE);
    let used = fs::read(&file).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let identity = Identity { format: 2, ..Identity::new("c", 1) };
    create(directory.path(), &identity, ROOM).unwrap();
    fs::write(directory.path().join(journal::FILE), &used).unwrap();
    let refused = DiskStore::open(directory.path(), "c", 1, ROOM).err();
    assert!(matches!(&refused, Some(OpenError::Damaged(_, why)) if why.contains("later store")), "{refused:?}");
    assert!(fs::read(directory.path().join(journal::FILE)).unwrap() == used);
    fs::remove_file(directory.path().join(journal::FILE)).unwrap();
    assert_eq!(open(directory.path()).load(), Ok(None));
}

#[test]
fn a_store_is_created_beside_an_unused_journal_and_not_beside_a_used_one() {
    let directory = tempfile::tempdir().unwrap();
    journal::create(directory.path()).unwrap();
    drop(open(directory.path()));
    let with_records = with_records();
    fs::copy(with_records.path().join(journal::FILE), directory.path().join(journal::FILE)).unwrap();
    fs::remove_file(directory.path().join(LMDB)).unwrap();
    let refused = DiskStore::open(directory.path(), "c", 1, ROOM).err();
    assert!(matches!(&refused, Some(OpenError::Damaged(_, why)) if why.contains("without the store")), "{refused:?}");
}

#[test]
fn the_usage_of_a_store_counts_the_records_of_its_journal() {
    let mut subject = Subject::new();
    let before = subject.store.as_ref().unwrap().usage();
    (0..30).for_each(|_| subject.commit(vote(&subject.committed, 3000)));
    let ahead = subject.store.as_ref().unwrap().usage();
    assert!(ahead.used > before.used + 30 * 3000 && ahead.limit == before.limit, "{ahead:?}");
    subject.holds();
    assert_eq!(subject.store.as_ref().unwrap().usage(), ahead, "also after it was read");
    subject.step(&Step::Snapshot);
    assert!(subject.store.as_ref().unwrap().usage().used < ahead.used);
    subject.store = None;
    assert_eq!(open_lmdb(subject.path()).load(), Ok(Some(subject.committed)));
}
