//! Tests that a store with a damaged LMDB file either loads exactly the last committed state, or
//! returns a clear error. It must never panic, crash the process, or roll back to an earlier state.

#![allow(clippy::disallowed_types, reason = "files are what is damaged")]

use super::snapshots::{ReplicaFixture, SnapshotStep};
use super::{STORE_LIMIT, change_tables, entry, open, open_lmdb, table, value};
use crate::Stored;
use crate::storage::lmdb::LmdbStore;
use crate::storage::lmdb::codec::encode;
use crate::storage::lmdb::map::TableOpener;
use crate::storage::lmdb::peek::peek_store;
use crate::storage::lmdb::schema::REPLICA_METADATA_KEY;
use crate::storage::{OpenError, Store, directory, disk};
use heed::RwTxn;
use paxos_consensus::kv::{Kv, Versioned};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Done;
use paxos_consensus::replica::snapshot_items::{SnapshotItem, SnapshotItemOf};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

const PAGE_BYTES: usize = 4096;

/// The store to be damaged. It has B-trees of several levels, records that need pages of their own,
/// and free pages. Its last commit contains a vote.
struct DamageFixture {
    directory: TempDir,
    stored: Stored,
    bytes: Vec<u8>,
}

impl DamageFixture {
    fn new() -> DamageFixture {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open_lmdb(directory.path());
        store.load().unwrap();
        // Build a snapshot of a few pages, and most of a snapshot that is arriving from a peer.
        let mut replica = ReplicaFixture::default();
        replica.decide_slots(400);
        replica.snapshot(400);
        replica.decide_slots(1);
        replica.peer_snapshot(200);
        replica.receive_items(200);
        assert!(replica.value.arriving.is_some());
        let mut stored = Durable { promised: value(0, 1).promised, ..replica.value };
        stored.log.insert(7, entry(7, 3 * PAGE_BYTES));
        stored.log.insert(9, entry(9, 9 * PAGE_BYTES));
        store.commit(&Arc::new(stored.clone())).unwrap();
        for round in 2..6 {
            let slot = stored.decided + round;
            let next = value(stored.decided, round);
            stored.promised = next.promised;
            stored.log.insert(slot, entry(slot, 50));
            stored.log.insert(9, entry(9, round as usize * PAGE_BYTES));
            stored.accepted.insert(slot, next.promised);
            store.commit(&Arc::new(stored.clone())).unwrap();
        }
        drop(store);
        let bytes = fs::read(directory.path().join("data.mdb")).unwrap();
        DamageFixture { directory, stored: Arc::new(stored), bytes }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn file(&self) -> fs::File {
        fs::File::options().write(true).open(self.path().join("data.mdb")).unwrap()
    }

    /// Whether the store still loads the committed state. If not, asserts that the error reports
    /// damage and names the path. `what` names the damage in failure messages.
    fn loads_committed_state(&self, what: &str) -> bool {
        let loaded =
            LmdbStore::open(self.path(), "c", 1, STORE_LIMIT, Default::default()).and_then(|mut store| store.load());
        let peek_result = peek_store::<Kv, _>(self.path(), None, |_, _, _| Ok(())).map(|peeked| peeked.stored);
        assert_eq!(loaded.is_ok(), peek_result.is_ok(), "{what}: {:?}, {:?}", loaded.err(), peek_result.err());
        match loaded {
            Ok(loaded) => {
                assert!(loaded.as_ref() == Some(&self.stored), "{what}: a different state was loaded");
                true
            }
            Err(error) => {
                let text = error.to_string();
                let is_clear =
                    matches!(error, OpenError::Damaged(..) | OpenError::Newer { .. } | OpenError::Foreign { .. });
                assert!(is_clear && text.contains(&self.path().display().to_string()), "{what}: {text}");
                false
            }
        }
    }

    /// Writes `bytes` at offset `at` of LMDB's file, checks the store, and restores the original
    /// bytes. `what` names the damage in failure messages. Returns whether the store still loaded
    /// the committed value.
    fn survives_overwrite(&self, at: usize, bytes: &[u8], what: &str) -> bool {
        let file = self.file();
        file.write_all_at(bytes, at as u64).unwrap();
        let has_survived = self.loads_committed_state(what);
        file.write_all_at(&self.bytes[at..at + bytes.len()], at as u64).unwrap();
        has_survived
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_flipped_bit_anywhere_is_found_or_does_no_harm() {
    let fixture = DamageFixture::new();
    let pages = fixture.bytes.len() / PAGE_BYTES;
    assert!(pages > 20 && fixture.loads_committed_state("untouched"));
    let mut found = 0;
    for page in 0..pages {
        // Test every byte of the page's header, and a sample of the remaining bytes.
        let dense = if page < 2 { 168 } else { 24 };
        let step = if page < 2 { 501 } else { 131 };
        for at in (0..dense).chain((dense..PAGE_BYTES).step_by(step)) {
            let at = page * PAGE_BYTES + at;
            let flip = 1 << ((at + page) % 8);
            found += usize::from(!fixture.survives_overwrite(
                at,
                &[fixture.bytes[at] ^ flip],
                &format!("bit {flip:#x} at {at}"),
            ));
        }
    }
    assert!(found > 10 * pages, "only {found} flips were found");
    assert!(fixture.loads_committed_state("put back"));
}

/// A starting node locks its store before it verifies it. A reader in another process must still
/// detect damage meanwhile.
#[test]
fn damage_is_found_while_a_node_starts() {
    let fixture = DamageFixture::new();
    let node_lock = directory::lock(fixture.path()).unwrap();
    assert!(peek_store::<Kv, _>(fixture.path(), None, |_, _, _| Ok(())).is_ok());
    fixture.file().set_len(fixture.bytes.len() as u64 / 2).unwrap();
    let refused = peek_store::<Kv, _>(fixture.path(), None, |_, _, _| Ok(())).err();
    assert!(matches!(refused, Some(OpenError::Damaged(..))), "{refused:?}");
    fs::write(fixture.path().join("data.mdb"), &fixture.bytes).unwrap();
    // While a writer holds the lock, a wrong checksum may only mean that the sector is being
    // written. Without a writer, a wrong checksum must be reported as damage.
    let journal = fixture.path().join("journal");
    let mut bytes = fs::read(&journal).unwrap();
    bytes[0] ^= 1;
    fs::write(&journal, bytes).unwrap();
    assert_eq!(disk::peek(fixture.path()).err(), Some(OpenError::InUse(fixture.path().into())));
    drop(node_lock);
    let refused = disk::peek(fixture.path()).err();
    assert!(matches!(refused, Some(OpenError::Damaged(..))), "{refused:?}");
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn no_change_of_a_meta_page_brings_back_an_earlier_value() {
    let fixture = DamageFixture::new();
    for page in 0..2 {
        for (first, bytes) in [(144, 8), (136, 8), (40, 96)] {
            for at in (0..bytes).map(|byte| page * PAGE_BYTES + first + byte) {
                for flip in (0..8).map(|bit| 1 << bit) {
                    fixture.survives_overwrite(at, &[fixture.bytes[at] ^ flip], &format!("bit {flip:#x} at {at}"));
                }
            }
        }
        let at = page * PAGE_BYTES + 144;
        for transaction in 0..12u64 {
            fixture.survives_overwrite(
                at,
                &transaction.to_ne_bytes(),
                &format!("transaction {transaction} in page {page}"),
            );
        }
        let other_meta_page = &fixture.bytes[(1 - page) * PAGE_BYTES + 16..][..136];
        assert!(!fixture.survives_overwrite(page * PAGE_BYTES + 16, other_meta_page, "one meta page over the other"));
    }
}

#[test]
fn a_page_that_was_lost_is_found() {
    let fixture = DamageFixture::new();
    let mut found = 0;
    for page in 0..fixture.bytes.len() / PAGE_BYTES {
        let another = &fixture.bytes[(page + 1) * PAGE_BYTES % fixture.bytes.len()..][..PAGE_BYTES];
        for bytes in [&[0; PAGE_BYTES], &[0xff; PAGE_BYTES], another] {
            found +=
                usize::from(!fixture.survives_overwrite(page * PAGE_BYTES, bytes, &format!("page {page} replaced")));
        }
    }
    assert!(found > 30);
}

#[test]
fn a_truncated_file_is_found() {
    let fixture = DamageFixture::new();
    let file_bytes = fixture.bytes.len();
    let lengths = (0..file_bytes).step_by(PAGE_BYTES).flat_map(|at| [at, at + 1, at + PAGE_BYTES / 2 + 8]);
    let mut lost = 0;
    for length in lengths.filter(|length| *length < file_bytes) {
        fixture.file().set_len(length as u64).unwrap();
        lost += usize::from(!fixture.loads_committed_state(&format!("{length} of {file_bytes} bytes")));
        fs::write(fixture.path().join("data.mdb"), &fixture.bytes).unwrap();
    }
    assert!(lost > 60, "{lost}");
    fixture.file().set_len(file_bytes as u64 + 3 * PAGE_BYTES as u64 + 5).unwrap();
    assert!(fixture.loads_committed_state("a longer file, as a crash may leave it"));
}

#[test]
fn a_record_under_another_key_is_found() {
    let fixture = DamageFixture::new();
    let key = 13u64.to_be_bytes();
    let offsets = (0..fixture.bytes.len() - 8).filter(|at| fixture.bytes[*at..at + 8] == key);
    let found = offsets.filter(|at| !fixture.survives_overwrite(at + 7, &[14], "slot 13 is now 14")).count();
    assert!(found > 0);
}

#[test]
fn a_missing_table_is_not_recreated() {
    let fixture = DamageFixture::new();
    let rests = ["items0-rests", "items1-rests", "log-rests"];
    let trees = ["items0", "items1", "log", "meta", "sessions0", "sessions1", "votes"];
    for name in trees.into_iter().chain(rests).chain(["identity", "marks", "stamp"]) {
        let needle = name.as_bytes();
        let end = fixture.bytes.len() - needle.len();
        let offsets = (0..end).filter(|at| &fixture.bytes[*at..at + needle.len()] == needle);
        let found =
            offsets.filter(|at| !fixture.survives_overwrite(*at, &[needle[0] ^ 1], &format!("{name} at {at}"))).count();
        assert!(found > 0, "{name}");
    }
    let durable = Durable::clone(&fixture.stored);
    assert!(!durable.accepted.is_empty(), "there were votes to lose");
}

/// The check for damage must raise no false alarm on a file that only LMDB has written to.
#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_store_with_many_commits_is_never_reported_as_damaged() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_lmdb(directory.path());
    store.load().unwrap();
    let mut stored = Durable::clone(&value(300, 1));
    let mut random = StdRng::seed_from_u64(1);
    let mut next = |below: u64| random.random_range(0..below);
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
            let mut too_large = stored.clone();
            too_large.log.insert(1000, entry(1000, 2 * STORE_LIMIT));
            assert!(store.commit(&Arc::new(too_large)).is_err(), "the entry exceeds the size limit");
        }
        if round % 7 == 0 {
            drop(store);
            store = LmdbStore::open(
                directory.path(),
                "c",
                1,
                STORE_LIMIT + (next(4) as usize) * PAGE_BYTES * 100,
                Default::default(),
            )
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
    let offsets: Vec<usize> = (0..bytes.len() - 3).filter(|at| &bytes[*at..at + 3] == needle).collect();
    assert!(!offsets.is_empty());
    for at in offsets {
        bytes[at + 1] ^= 1;
    }
    fs::write(&file, bytes).unwrap();
    let mut store = open_lmdb(directory.path());
    let error = store.load().unwrap_err();
    assert!(error.to_string().contains("slot 13"), "{error}");
}

/// A durable state with a snapshot, log entries from before the snapshot, a vote, and a snapshot
/// that is arriving from a peer.
fn state_with_all_parts() -> ReplicaFixture {
    let mut replica = ReplicaFixture::default();
    replica.decide_slots(60);
    replica.snapshot(20);
    replica.decide_slots(20);
    replica.peer_snapshot(100);
    replica.receive_items(90);
    replica.step(&SnapshotStep::Vote);
    replica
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
        ("partly received snapshot of slot 80", |value| value.arriving.as_mut().unwrap().executor.applied = 80),
    ];
    for (expected, change) in changes {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path());
        let mut value = state_with_all_parts().value;
        change(&mut value);
        store.commit(&Arc::new(value)).unwrap();
        let why = store.load().unwrap_err();
        assert!(matches!(&why, OpenError::Damaged(_, why) if why.contains(expected)), "{expected}: {why}");
    }
}

#[test]
fn orphaned_and_malformed_records_are_found() {
    type Change = for<'e> fn(&TableOpener<'e>, &mut RwTxn<'e>);
    let changes: [(&str, Change); 6] = [
        ("belongs to no session", |opener, txn| {
            let sessions = table(opener, txn, "sessions0");
            let keys: Vec<Vec<u8>> = sessions.iter(txn).unwrap().map(|record| record.unwrap().0.to_vec()).collect();
            keys.iter().filter(|key| key.len() == 12).for_each(|key| assert!(sessions.delete(txn, key).unwrap()));
        }),
        ("of another kind", |opener, txn| {
            let item: SnapshotItemOf<Kv> = SnapshotItem::Done(Done::Expired);
            table(opener, txn, "sessions0").put(txn, &[7; 12], &encode(&[7; 12], &item)).unwrap();
        }),
        ("wrong length", |opener, txn| table(opener, txn, "sessions0").put(txn, b"key", b"record").unwrap()),
        ("not UTF-8", |opener, txn| {
            let item = Versioned { val: "v".into(), ver: 1 };
            table(opener, txn, "items0").put(txn, &[0xff], &encode(&[0xff], &item)).unwrap();
        }),
        ("partly received from a peer", |opener, txn| {
            table(opener, txn, "items1").put(txn, b"key", b"record").unwrap()
        }),
        ("no marks", |opener, txn| assert!(table(opener, txn, "meta").delete(txn, REPLICA_METADATA_KEY).unwrap())),
    ];
    for (expected, change) in changes {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open_lmdb(directory.path());
        store.commit(&Arc::new(state_with_all_parts().value)).unwrap();
        drop(store);
        change_tables(directory.path(), change);
        let why = open_lmdb(directory.path()).load().unwrap_err();
        assert!(matches!(&why, OpenError::Damaged(_, why) if why.contains(expected)), "{expected}: {why}");
    }
}
