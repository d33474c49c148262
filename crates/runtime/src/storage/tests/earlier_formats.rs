//! Tests that stores of earlier disk formats can be read unchanged, and that a node upgrades them
//! when it opens them.

use super::full_disk::MountedDisk;
use super::other_process::OtherProcess;
use super::snapshots::{ReplicaFixture, apply};
use super::{STORE_LIMIT, change_tables, entry, open, value};
use crate::storage::disk::{self, DiskStore};
use crate::storage::identity::{FORMAT, Identity};
use crate::storage::journal;
use crate::storage::lmdb::create::create;
use crate::storage::lmdb::map::allocate_reader_table;
use crate::storage::lmdb::peek::{PeekedStore, peek_store};
use crate::storage::lmdb::schema::Tables;
use crate::storage::migration::may_have_zeros;
use crate::storage::space::reserve;
use crate::storage::{OpenError, Store, directory};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::durable::Durable;
use paxos_storage::delta::Delta;
use paxos_store::Mvcc;
use std::path::Path;
use std::sync::Arc;

/// Creates a store as an earlier release would leave it. The last vote is in the journal.
fn create_in_format(path: &Path, identity: &Identity, value: Option<&Durable<Kv>>) {
    create(path, identity, STORE_LIMIT).unwrap();
    let Some(value) = value else { return };
    let mut before = value.clone();
    before.log.remove(&value.decided).unwrap();
    before.accepted.remove(&value.decided).unwrap();
    let mut base = 0;
    change_tables(path, |opener, txn| {
        base = txn.id() as u64;
        let trees = Tables::open(opener, txn).unwrap();
        trees.write_durable_state(txn, &Durable::default(), false, &before).unwrap();
    });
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

#[test]
fn a_store_of_an_earlier_format_can_be_read_and_is_upgraded_when_it_is_opened() {
    let mut long = value(40, 2);
    long.log.insert(7, entry(7, 4096));
    long.log.insert(40, entry(40, 8192));
    for stored in [None, Some(long)] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let old = Identity { format: 4, ..Identity::new("c", 1) };
        create_in_format(path, &old, stored.as_ref());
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
        create_in_format(path, &Identity { format, ..Identity::new("c", 1) }, Some(&value(40, 2)));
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
    create_in_format(path, &Identity { format: 6, ..Identity::new("c", 1) }, Some(&value(40, 2)));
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
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let stored = value(40, 2);
    create_in_format(path, &Identity { format: 4, ..Identity::new("c", 1) }, Some(&stored));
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
    // The last vote is in the journal, which this reader has skipped.
    let mut in_lmdb = stored;
    in_lmdb.log.remove(&40).unwrap();
    in_lmdb.accepted.remove(&40).unwrap();
    assert_eq!(found, Some(Arc::new(in_lmdb)));
}

#[test]
fn a_store_that_no_release_wrote_is_refused_and_not_changed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    create_in_format(path, &Identity { format: 3, ..Identity::new("c", 1) }, Some(&value(4, 2)));
    let before = std::fs::read(path.join("data.mdb")).unwrap();
    for refusal in [DiskStore::<Kv>::open(path, "c", 1, STORE_LIMIT).err(), disk::peek(path).err()] {
        let refusal = refusal.unwrap().to_string();
        assert!(refusal.contains("in format 3, which no release reads"), "{refusal}");
    }
    assert!(std::fs::read(path.join("data.mdb")).unwrap() == before);
}
