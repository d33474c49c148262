//! A store whose LMDB file was damaged loads exactly the durable state that was committed last, or
//! says clearly what is wrong. It never panics, never ends the process, and never brings back an
//! earlier state.

#![allow(clippy::disallowed_types, reason = "files are what is damaged")]

use super::snapshots::{Life, Step};
use super::{ROOM, change_tables, entry, open, open_lmdb, table, value};
use crate::Stored;
use crate::storage::lmdb::LmdbStore;
use crate::storage::lmdb::codec::encode;
use crate::storage::lmdb::peek::peek;
use crate::storage::lmdb::schema::MARKS;
use crate::storage::{OpenError, Store, directory, disk};
use heed::{Env, RwTxn, WithoutTls};
use paxos_model::kv::{Kv, Versioned};
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::Done;
use paxos_model::replica::snapshot_items::{SnapshotItem, SnapshotItemOf};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

const PAGE: usize = 4096;

/// The store to be damaged. It has B-trees of several levels, records that need pages of their own,
/// and free pages. Its last commit contains a vote.
struct Subject {
    directory: TempDir,
    stored: Stored,
    bytes: Vec<u8>,
}

impl Subject {
    fn new() -> Subject {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open_lmdb(directory.path());
        store.load().unwrap();
        // A snapshot of a few pages, and the larger part of an arriving one.
        let mut life = Life::default();
        life.decide_some(400);
        life.snapshot(400);
        life.decide_some(1);
        life.other(200);
        life.part(200);
        assert!(life.value.arriving.is_some());
        let mut stored = Durable { promised: value(0, 1).promised, ..life.value };
        stored.log.insert(7, entry(7, 3 * PAGE));
        stored.log.insert(9, entry(9, 9 * PAGE));
        store.commit(&Arc::new(stored.clone())).unwrap();
        for round in 2..6 {
            let slot = stored.decided + round;
            let next = value(stored.decided, round);
            stored.promised = next.promised;
            stored.log.insert(slot, entry(slot, 50));
            stored.log.insert(9, entry(9, round as usize * PAGE));
            stored.accepted.insert(slot, next.promised);
            store.commit(&Arc::new(stored.clone())).unwrap();
        }
        drop(store);
        let bytes = fs::read(directory.path().join("data.mdb")).unwrap();
        Subject { directory, stored: Arc::new(stored), bytes }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn file(&self) -> fs::File {
        fs::File::options().write(true).open(self.path().join("data.mdb")).unwrap()
    }

    /// Whether the store still loads the committed value. If not, its error must be clear.
    fn holds(&self, what: &str) -> bool {
        let loaded = LmdbStore::open(self.path(), "c", 1, ROOM, Default::default()).and_then(|mut store| store.load());
        let looked = peek::<Kv, _>((self.path(), None), |_, _, _| Ok(())).map(|(_, stored, ())| stored);
        assert_eq!(loaded.is_ok(), looked.is_ok(), "{what}: {:?}, {:?}", loaded.err(), looked.err());
        match loaded {
            Ok(loaded) => {
                assert!(loaded.as_ref() == Some(&self.stored), "{what}: another value");
                true
            }
            Err(error) => {
                let text = error.to_string();
                let clear =
                    matches!(error, OpenError::Damaged(..) | OpenError::Newer { .. } | OpenError::Foreign { .. });
                assert!(clear && text.contains(&self.path().display().to_string()), "{what}: {text}");
                false
            }
        }
    }

    /// Writes `bytes` at offset `at` of LMDB's file, checks the store, and restores the original
    /// bytes. `what` names the damage in failure messages. Returns whether the store still loaded
    /// the committed value.
    fn with(&self, at: usize, bytes: &[u8], what: &str) -> bool {
        let file = self.file();
        file.write_all_at(bytes, at as u64).unwrap();
        let held = self.holds(what);
        file.write_all_at(&self.bytes[at..at + bytes.len()], at as u64).unwrap();
        held
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_flipped_bit_anywhere_is_found_or_does_no_harm() {
    let subject = Subject::new();
    let pages = subject.bytes.len() / PAGE;
    assert!(pages > 20 && subject.holds("untouched"));
    let mut found = 0;
    for page in 0..pages {
        // Tests every byte that LMDB reads first in a page, and a sample of the rest.
        let dense = if page < 2 { 168 } else { 24 };
        let step = if page < 2 { 501 } else { 131 };
        for at in (0..dense).chain((dense..PAGE).step_by(step)) {
            let at = page * PAGE + at;
            let flip = 1 << ((at + page) % 8);
            found += usize::from(!subject.with(at, &[subject.bytes[at] ^ flip], &format!("bit {flip:#x} at {at}")));
        }
    }
    assert!(found > 10 * pages, "only {found} flips were found");
    assert!(subject.holds("put back"));
}

/// A node locks its store before it verifies it. Another process must find the damage meanwhile.
#[test]
fn damage_is_found_while_a_node_starts() {
    let subject = Subject::new();
    let starts = directory::lock(subject.path()).unwrap();
    assert!(peek::<Kv, _>((subject.path(), None), |_, _, _| Ok(())).is_ok());
    subject.file().set_len(subject.bytes.len() as u64 / 2).unwrap();
    let refused = peek::<Kv, _>((subject.path(), None), |_, _, _| Ok(())).err();
    assert!(matches!(refused, Some(OpenError::Damaged(..))), "{refused:?}");
    fs::write(subject.path().join("data.mdb"), &subject.bytes).unwrap();
    // A wrong checksum in a sector must not pass for a sector that is being written.
    let journal = subject.path().join("journal");
    let mut bytes = fs::read(&journal).unwrap();
    bytes[0] ^= 1;
    fs::write(&journal, bytes).unwrap();
    assert_eq!(disk::peek(subject.path()).err(), Some(OpenError::InUse(subject.path().into())));
    drop(starts);
    let refused = disk::peek(subject.path()).err();
    assert!(matches!(refused, Some(OpenError::Damaged(..))), "{refused:?}");
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn no_change_of_a_meta_page_brings_back_an_earlier_value() {
    let subject = Subject::new();
    for page in 0..2 {
        for (first, bytes) in [(144, 8), (136, 8), (40, 96)] {
            for at in (0..bytes).map(|byte| page * PAGE + first + byte) {
                for flip in (0..8).map(|bit| 1 << bit) {
                    subject.with(at, &[subject.bytes[at] ^ flip], &format!("bit {flip:#x} at {at}"));
                }
            }
        }
        let at = page * PAGE + 144;
        for transaction in 0..12u64 {
            subject.with(at, &transaction.to_ne_bytes(), &format!("transaction {transaction} in page {page}"));
        }
        let other = &subject.bytes[(1 - page) * PAGE + 16..][..136];
        assert!(!subject.with(page * PAGE + 16, other, "one meta page over the other"));
    }
}

#[test]
fn a_page_that_was_lost_is_found() {
    let subject = Subject::new();
    let mut found = 0;
    for page in 0..subject.bytes.len() / PAGE {
        let another = &subject.bytes[(page + 1) * PAGE % subject.bytes.len()..][..PAGE];
        for bytes in [&[0; PAGE], &[0xff; PAGE], another] {
            found += usize::from(!subject.with(page * PAGE, bytes, &format!("page {page} replaced")));
        }
    }
    assert!(found > 30);
}

#[test]
fn a_truncated_file_is_found() {
    let subject = Subject::new();
    let whole = subject.bytes.len();
    let lengths = (0..whole).step_by(PAGE).flat_map(|at| [at, at + 1, at + PAGE / 2 + 8]);
    let mut lost = 0;
    for length in lengths.filter(|length| *length < whole) {
        subject.file().set_len(length as u64).unwrap();
        lost += usize::from(!subject.holds(&format!("{length} of {whole} bytes")));
        fs::write(subject.path().join("data.mdb"), &subject.bytes).unwrap();
    }
    assert!(lost > 60, "{lost}");
    subject.file().set_len(whole as u64 + 3 * PAGE as u64 + 5).unwrap();
    assert!(subject.holds("a longer file, as a crash may leave it"));
}

#[test]
fn a_record_under_another_key_is_found() {
    let subject = Subject::new();
    let key = 13u64.to_be_bytes();
    let places = (0..subject.bytes.len() - 8).filter(|at| subject.bytes[*at..at + 8] == key);
    let found = places.filter(|at| !subject.with(at + 7, &[14], "slot 13 is now 14")).count();
    assert!(found > 0);
}

#[test]
fn a_missing_table_is_not_created_anew() {
    let subject = Subject::new();
    let rests = ["items0-rests", "items1-rests", "log-rests"];
    let trees = ["items0", "items1", "log", "meta", "sessions0", "sessions1", "votes"];
    for name in trees.into_iter().chain(rests).chain(["identity", "marks", "stamp"]) {
        let needle = name.as_bytes();
        let end = subject.bytes.len() - needle.len();
        let places = (0..end).filter(|at| &subject.bytes[*at..at + needle.len()] == needle);
        let found = places.filter(|at| !subject.with(*at, &[needle[0] ^ 1], &format!("{name} at {at}"))).count();
        assert!(found > 0, "{name}");
    }
    let durable = Durable::clone(&subject.stored);
    assert!(!durable.accepted.is_empty(), "there were votes to lose");
}

/// The verification must accept every file that LMDB wrote by itself.
#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_store_that_lives_long_is_never_called_damaged() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_lmdb(directory.path());
    store.load().unwrap();
    let mut stored = Durable::clone(&value(300, 1));
    // A generator of pseudo-random numbers, so that each run does the same.
    let mut state = 1u64;
    let mut next = |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % below
    };
    for round in 2..700u64 {
        for _ in 0..next(12) {
            let slot = next(900);
            let length = if next(5) == 0 { next(60_000) } else { next(400) };
            match next(4) {
                0 if slot > stored.decided => {
                    stored.accepted.remove(&slot);
                    stored.log.remove(&slot);
                }
                1 if slot > stored.decided => {
                    stored.log.insert(slot, entry(slot, length as usize));
                    stored.accepted.insert(slot, stored.promised);
                }
                _ => {
                    stored.log.insert(slot % 300, entry(slot, length as usize));
                }
            }
        }
        stored.promised.round = round;
        let committed = Arc::new(stored.clone());
        store.commit(&committed).unwrap();
        if next(20) == 0 {
            let mut much = stored.clone();
            much.log.insert(1000, entry(1000, 2 * ROOM));
            assert!(store.commit(&Arc::new(much)).is_err(), "there is not so much room");
        }
        if round % 7 == 0 {
            drop(store);
            store =
                LmdbStore::open(directory.path(), "c", 1, ROOM + (next(4) as usize) * PAGE * 100, Default::default())
                    .unwrap();
            assert!(store.load() == Ok(Some(committed)), "round {round}");
        }
    }
}

#[test]
fn a_flipped_bit_in_a_record_is_found() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_lmdb(directory.path());
    store.load().unwrap();
    store.commit(&Arc::new(value(20, 1))).unwrap();
    drop(store);
    let file = directory.path().join("data.mdb");
    let mut bytes = fs::read(&file).unwrap();
    let needle = b"k13";
    let places: Vec<usize> = (0..bytes.len() - 3).filter(|at| &bytes[*at..at + 3] == needle).collect();
    assert!(!places.is_empty());
    for at in places {
        bytes[at + 1] ^= 1;
    }
    fs::write(&file, bytes).unwrap();
    let mut store = open_lmdb(directory.path());
    let error = store.load().unwrap_err();
    assert!(error.to_string().contains("slot 13"), "{error}");
}

/// A value with a snapshot, a log that reaches back before it, votes, and an arriving snapshot.
fn whole() -> Life {
    let mut life = Life::default();
    life.decide_some(60);
    life.snapshot(20);
    life.decide_some(20);
    life.other(100);
    life.part(90);
    life.step(&Step::Vote);
    life
}

#[test]
fn a_value_that_no_replica_saves_is_refused() {
    type Change = fn(&mut Durable<Kv>);
    let changes: [(&str, Change); 7] = [
        ("slot 50", |value| value.log.remove(&50).map(drop).unwrap()),
        ("slot 70", |value| value.log.remove(&70).map(drop).unwrap()),
        ("log begins at 61", |value| value.log = value.log.split(&60).1),
        ("snapshot is of slot 90", |value| value.snapshot.applied = 90),
        ("slot 80", |value| value.log.remove(&80).map(drop).unwrap()),
        ("slot 79", |value| value.accepted.insert(79, value.promised).map_or((), drop)),
        ("slot 80 arrives", |value| value.arriving.as_mut().unwrap().executor.applied = 80),
    ];
    for (words, change) in changes {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path());
        let mut value = whole().value;
        change(&mut value);
        store.commit(&Arc::new(value)).unwrap();
        let why = store.load().unwrap_err();
        assert!(matches!(&why, OpenError::Damaged(_, why) if why.contains(words)), "{words}: {why}");
    }
}

#[test]
fn records_that_belong_nowhere_are_found() {
    type Change = fn(&Env<WithoutTls>, &mut RwTxn<'_>);
    let changes: [(&str, Change); 6] = [
        ("belongs to no session", |env, txn| {
            let sessions = table(env, txn, "sessions0");
            let keys: Vec<Vec<u8>> = sessions.iter(txn).unwrap().map(|record| record.unwrap().0.to_vec()).collect();
            keys.iter().filter(|key| key.len() == 12).for_each(|key| assert!(sessions.delete(txn, key).unwrap()));
        }),
        ("of another kind", |env, txn| {
            let item: SnapshotItemOf<Kv> = SnapshotItem::Done(Done::Expired);
            table(env, txn, "sessions0").put(txn, &[7; 12], &encode(&[7; 12], &item)).unwrap();
        }),
        ("wrong length", |env, txn| table(env, txn, "sessions0").put(txn, b"key", b"record").unwrap()),
        ("no text", |env, txn| {
            let item = Versioned { val: "v".into(), ver: 1 };
            table(env, txn, "items0").put(txn, &[0xff], &encode(&[0xff], &item)).unwrap();
        }),
        ("its arriving snapshot", |env, txn| table(env, txn, "items1").put(txn, b"key", b"record").unwrap()),
        ("no marks", |env, txn| assert!(table(env, txn, "meta").delete(txn, MARKS).unwrap())),
    ];
    for (words, change) in changes {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open_lmdb(directory.path());
        store.commit(&Arc::new(whole().value)).unwrap();
        drop(store);
        change_tables(directory.path(), change);
        let why = open_lmdb(directory.path()).load().unwrap_err();
        assert!(matches!(&why, OpenError::Damaged(_, why) if why.contains(words)), "{words}: {why}");
    }
}
