//! Tests that stores of earlier disk formats can be read unchanged, and that a node upgrades them
//! when it opens them.

use super::full_disk::MountedDisk;
use super::other_process::OtherProcess;
use super::snapshots::{ReplicaFixture, apply};
use super::{STORE_LIMIT, change_tables, entry, open, table, value};
use crate::Command;
use crate::storage::disk::{self, DiskStore};
use crate::storage::identity::{FORMAT, Identity};
use crate::storage::journal;
use crate::storage::lmdb::codec::encode;
use crate::storage::lmdb::create::create;
use crate::storage::lmdb::map::allocate_reader_table;
use crate::storage::lmdb::peek::{PeekedStore, peek_store};
use crate::storage::lmdb::schema::{Format1Metadata, IDENTITY_KEY, REPLICA_METADATA_KEY, Tables};
use crate::storage::migration::early_formats::FIRST_FORMAT_WITH_JOURNAL;
use crate::storage::migration::{FIRST_RELEASED_FORMAT, may_have_zeros};
use crate::storage::space::reserve;
use crate::storage::{OpenError, Store, directory};
use paxos_model::kv::{Kv, Put};
use paxos_model::mvcc::Mvcc;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_model::storage::delta::Delta;
use std::path::Path;
use std::sync::Arc;

/// Creates a store in format 1, as the versions with that format wrote it.
fn create_format_1(path: &Path, identity: &Identity, value: Option<&Durable<Kv>>) {
    change_tables(path, |opener, txn| {
        let [log, meta, votes] = ["log", "meta", "votes"].map(|name| table(opener, txn, name));
        meta.put(txn, IDENTITY_KEY, &encode(IDENTITY_KEY, identity)).unwrap();
        let Some(value) = value else { return };
        let Durable { promised, promised_at, decided, incarnation, .. } = *value;
        meta.put(
            txn,
            REPLICA_METADATA_KEY,
            &encode(REPLICA_METADATA_KEY, &Format1Metadata { promised, promised_at, decided, incarnation }),
        )
        .unwrap();
        for (slot, entry) in &value.log {
            log.put(txn, &slot.to_be_bytes(), &encode(&slot.to_be_bytes(), entry)).unwrap();
        }
        for (slot, ballot) in &value.accepted {
            votes.put(txn, &slot.to_be_bytes(), &encode(&slot.to_be_bytes(), ballot)).unwrap();
        }
    });
    // Commit a second time, so that the commits of both meta pages have a `stamp` record with their
    // transaction number, as in a real store.
    change_tables(path, |_, _| {});
}

/// Creates a store in format 2 or later, as an earlier version would leave it. From format 3 on the
/// last vote is in the journal.
fn create_format_2_or_later(path: &Path, identity: &Identity, value: Option<&Durable<Kv>>) {
    create(path, identity, STORE_LIMIT).unwrap();
    let has_journal = identity.format >= FIRST_FORMAT_WITH_JOURNAL;
    if !has_journal {
        std::fs::remove_file(path.join(journal::JOURNAL_FILE)).unwrap();
    }
    let Some(value) = value else { return };
    let mut before = value.clone();
    if has_journal {
        before.log.remove(&value.decided).unwrap();
        before.accepted.remove(&value.decided).unwrap();
    }
    let mut base = 0;
    change_tables(path, |opener, txn| {
        base = txn.id() as u64;
        let trees = Tables::open(opener, txn, identity.format).unwrap();
        trees.write_durable_state(txn, &Durable::default(), false, &before).unwrap();
    });
    if has_journal {
        let record = journal::encode(&Delta::between(&before, value).unwrap());
        let mut file = Vec::new();
        for (index, part) in record.chunks(484).enumerate() {
            let fields = [0, index, record.len().div_ceil(484), part.len()].map(|field| (field as u32).to_le_bytes());
            let mut sector = [&base.to_le_bytes(), fields.as_flattened(), part].concat();
            sector.resize(508, 0);
            let summed = [&identity.store.0.to_le_bytes()[..], &(index as u64).to_le_bytes(), &sector].concat();
            file.extend(crc32fast::hash(&summed).to_le_bytes().into_iter().chain(sector));
        }
        if !may_have_zeros(identity.format) {
            file.extend_from_slice(&std::fs::read(path.join(journal::JOURNAL_FILE)).unwrap()[file.len()..]);
        }
        file.resize(journal::INITIAL_FILE_BYTES, 0);
        std::fs::write(path.join(journal::JOURNAL_FILE), file).unwrap();
    }
}

#[test]
fn a_store_of_an_earlier_format_can_be_read_and_is_upgraded_when_it_is_opened() {
    let mut long = value(40, 2);
    long.log.insert(7, entry(7, 4096));
    long.log.insert(40, entry(40, 8192));
    let before =
        (1..=FIRST_RELEASED_FORMAT).flat_map(|format| [None, Some(long.clone())].map(|stored| (stored, format)));
    for (stored, format) in before {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let old = Identity { format, ..Identity::new("c", 1) };
        if format == 1 {
            create_format_1(path, &old, stored.as_ref());
        } else {
            create_format_2_or_later(path, &old, stored.as_ref());
        }
        let stored = stored.map(Arc::new);
        for _ in 0..2 {
            assert_eq!(disk::peek(path), Ok((old.clone(), stored.clone())), "peeking changes nothing");
        }
        assert!(matches!(<DiskStore>::open(path, "c", 2, STORE_LIMIT).err(), Some(OpenError::Foreign { .. })));
        assert_eq!(disk::peek(path), Ok((old.clone(), stored.clone())), "a refused open changes nothing");
        let mut store = open(path);
        assert_eq!(store.identity(), Identity { format: FORMAT, ..old.clone() }, "the upgrade keeps the disk ID");
        drop(store);
        store = open(path);
        assert_eq!(store.load(), Ok(stored.clone()));
        let mut replica = ReplicaFixture {
            value: stored.map(|stored| Durable::clone(&stored)).unwrap_or_default(),
            ..ReplicaFixture::default()
        };
        for slot in 0..replica.value.decided {
            apply(&mut replica.executor, &replica.value.log[&slot].clone());
        }
        replica.decide_slots(30);
        replica.snapshot(9);
        let committed = Arc::new(replica.value);
        store.commit(&committed).unwrap();
        drop(store);
        assert_eq!(open(path).load(), Ok(Some(committed)));
    }
}

#[test]
fn a_key_value_store_is_converted_only_if_its_journal_lacks_checksums() {
    for (format, converted) in [(4, 10), (6, 10), (7, 10), (8, 8), (9, 9), (10, 10)] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        create_format_2_or_later(path, &Identity { format, ..Identity::new("c", 1) }, Some(&value(40, 2)));
        let (_, stored) = disk::peek_of::<Mvcc>(path).unwrap();
        assert_eq!(stored.as_ref().unwrap().log.len(), 41, "the journal has the last vote");
        for _ in 0..2 {
            let mut store = DiskStore::<Mvcc>::open(path, "c", 1, STORE_LIMIT).unwrap();
            assert_eq!(store.identity().format, converted);
            assert!(store.load().unwrap() == stored);
        }
    }
}

#[test]
fn without_space_for_a_conversion_no_file_is_changed() {
    let Some(disk) = MountedDisk::new(24 << 10) else { return };
    let path = &disk.path().join("node");
    std::fs::create_dir(path).unwrap();
    create_format_2_or_later(path, &Identity { format: 6, ..Identity::new("c", 1) }, Some(&value(40, 2)));
    directory::lock(path).unwrap();
    allocate_reader_table(path).unwrap();
    disk.fill(0);
    let files = || ["data.mdb", journal::JOURNAL_FILE].map(|file| std::fs::read(path.join(file)).unwrap());
    let before = files();
    let refused = <DiskStore>::open(path, "c", 1, STORE_LIMIT).err().unwrap().to_string();
    assert!(refused.contains("from format 6 to 11") && refused.contains("Nothing was changed"), "{refused}");
    assert!(files() == before);

    disk.free();
    reserve::create(path).unwrap();
    disk.fill(0);
    assert_eq!(open(path).load(), Ok(Some(Arc::new(value(40, 2)))), "the reserve has the space");
}

/// A concurrent reader sees the store either before or after its upgrade, and reports no damage.
#[test]
fn a_store_can_be_read_while_a_node_upgrades_it() {
    for format in 1..FIRST_RELEASED_FORMAT {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let old = Identity { format, ..Identity::new("c", 1) };
        let stored = value(40, 2);
        if format == 1 {
            create_format_1(path, &old, Some(&stored))
        } else {
            create_format_2_or_later(path, &old, Some(&stored))
        }
        let mut node = None;
        let peeked = peek_store(path, None, |identity, _, _| {
            if node.is_some() {
                return Ok(identity.format);
            }
            let mut node_process = OtherProcess::new("opens", path);
            assert_eq!(node_process.read_report(), "here");
            node = Some(node_process);
            Err(OpenError::Damaged(path.into(), "simulated: the journal changed during the read".into()))
        });
        let PeekedStore { identity, stored: found, journal: format_seen_by_reader } = peeked.unwrap();
        assert_eq!((identity.format, format_seen_by_reader), (FORMAT, FORMAT));
        assert_eq!(found, Some(Arc::new(stored)));
    }
}

/// Upgrading the disk format copies the journal's records into LMDB. On a full disk, the space for
/// this comes from the reserve file, which the store allocates in advance. Without that file,
/// opening fails and the store stays unchanged.
#[test]
fn on_a_full_disk_an_upgrade_needs_the_reserve() {
    let mut long = value(40, 2);
    (0..40).for_each(|slot| drop(long.log.insert(slot, entry(slot, 20_000))));
    long.log.insert(40, entry(40, 400_000));
    for has_reserve in [true, false] {
        let Some(disk) = MountedDisk::new(24 << 10) else { return };
        let path = &disk.path().join("node");
        std::fs::create_dir(path).unwrap();
        let old = Identity { format: 3, ..Identity::new("c", 1) };
        create_format_2_or_later(path, &old, Some(&long));
        // Create the other files that a node would have left in the directory.
        directory::lock(path).unwrap();
        allocate_reader_table(path).unwrap();
        if has_reserve {
            reserve::create(path).unwrap();
        }
        disk.fill(0);
        let stored = Some(Arc::new(long.clone()));
        if !has_reserve {
            let refused = <DiskStore>::open(path, "c", 1, STORE_LIMIT).err();
            assert!(matches!(refused, Some(OpenError::NoRoom(..))), "{refused:?}");
            assert_eq!(disk::peek(path), Ok((old, stored.clone())), "nothing was changed");
            disk.free();
        }
        assert!(open(path).load() == Ok(stored.clone()));
        assert!(open(path).load() == Ok(stored));
    }
}

/// The first snapshot needs much free space, because a single commit writes the whole state and
/// removes the whole log.
#[test]
fn a_nearly_full_store_of_format_1_has_space_for_its_first_snapshot() {
    const LIMIT: usize = 8 << 20;
    for keys in [2, 80] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let mut replica = ReplicaFixture::default();
        replica.decide_slots(1);
        let mut bytes = 0;
        while bytes < LIMIT - (100 << 10) {
            let sequence = replica.value.decided;
            let put = Put { key: format!("k{}", sequence % keys).into(), val: "v".repeat(80_000).into(), ver: None };
            let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence };
            let act = Act::Apply(Command::Write { puts: vec![put], atomic: false });
            let operation = Operation::InSession { id, by_node: true, acknowledged_below: sequence, act };
            replica.decide(Entry::Batch([operation].into()));
            bytes += 20 * 4096;
        }
        create_format_1(path, &Identity { format: 1, ..Identity::new("c", 1) }, Some(&replica.value));
        let mut store = <DiskStore>::open(path, "c", 1, LIMIT).unwrap();
        let usage = store.usage();
        assert!(usage.is_nearly_full() && usage.used <= usage.limit, "{usage:?}");
        assert_eq!(store.load(), Ok(Some(Arc::new(replica.value.clone()))));
        replica.snapshot(0);
        let committed = Arc::new(replica.value);
        store.commit(&committed).unwrap();
        assert!(!store.usage().is_nearly_full(), "{:?}", store.usage());
        drop(store);
        assert_eq!(<DiskStore>::open(path, "c", 1, LIMIT).unwrap().load(), Ok(Some(committed)));
    }
}

#[test]
fn a_damaged_store_of_an_earlier_format_is_not_changed() {
    let directory = tempfile::tempdir().unwrap();
    let old = Identity { format: 1, ..Identity::new("c", 1) };
    create_format_1(directory.path(), &old, Some(&value(4, 2)));
    change_tables(directory.path(), |opener, txn| {
        table(opener, txn, "meta").put(txn, REPLICA_METADATA_KEY, b"marks").unwrap()
    });
    let before = std::fs::read(directory.path().join("data.mdb")).unwrap();
    let refused = <DiskStore>::open(directory.path(), "c", 1, STORE_LIMIT).err();
    assert!(matches!(&refused, Some(OpenError::Damaged(_, why)) if why.contains("marks")), "{refused:?}");
    assert!(std::fs::read(directory.path().join("data.mdb")).unwrap() == before);
}
