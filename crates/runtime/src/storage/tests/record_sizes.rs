//! Tests that a store can be reopened after any commit, however its records grow and shrink.

#![allow(clippy::disallowed_types, reason = "the verifier reads a file")]

use super::{STORE_LIMIT, change_tables, entry, open, open_lmdb, table, value};
use crate::storage::lmdb::file_names::DATA_FILE;
use crate::storage::lmdb::map::{open_environment_with_raw_error, write_with_opener};
use crate::storage::lmdb::schema::META_TABLE;
use crate::storage::lmdb::verify;
use crate::storage::{Store, disk};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::registration::{Promotion, Registration};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::snapshot::Arriving;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

const PAGE_BYTES: usize = 4096;

fn verify(path: &Path) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, String> {
    verify::verify_newest_commit(&fs::File::open(path.join(DATA_FILE)).unwrap()).map(|commits| commits.newest.meta)
}

/// A random length near a multiple of half a page, where LMDB changes how it stores a record.
pub(super) fn random_record_length(random: &mut StdRng) -> usize {
    (random.random_range(0..12) * PAGE_BYTES / 2 + random.random_range(0..100)).saturating_sub(80)
}

pub(super) fn settings(members: usize, host_bytes: usize) -> Option<Arc<Settings>> {
    let address: Arc<str> = format!("{}:65535", "h".repeat(host_bytes)).into();
    let store = "f".repeat(16).into();
    let member = Registration { rpc: address.clone(), http: address, store, promotion: Promotion::Never };
    let registered = (0..members).map(|node| (node.into(), member.clone())).collect();
    let of_file = Settings::of_file(&Configuration::of_voters(members), &Options::default());
    Some(Arc::new(Settings { registered, ..of_file }))
}

#[test]
fn a_store_opens_again_while_its_members_and_entries_grow_and_shrink() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let mut random = StdRng::seed_from_u64(1);
    let mut stored = value(8, 1);
    for round in 0..40 {
        // The first round has the most members, with the longest host names.
        let mut members = || match round {
            0 => settings(64, 253),
            _ => settings(random.random_range(1..=64), random.random_range(1..=253) >> (round % 6)),
        };
        stored.snapshot.settings = members();
        let executor = Executor { applied: 100, settings: members(), ..Executor::default() };
        stored.arriving = (round % 2 == 0).then_some(Arriving { executor, after: None });
        stored.log.insert(8, entry(8, random_record_length(&mut random)));
        let stored = Arc::new(stored.clone());
        let mut store = open(path);
        store.load().expect("the store is intact");
        store.commit(&stored).expect("the commit fits");
        drop(store);
        assert!(disk::peek(path).expect("the store is intact").1.as_ref() == Some(&stored), "round {round}");
        assert!(open(path).load().expect("the store is intact") == Some(stored), "round {round}");
    }
}

/// Each transaction writes keys several times, and can free so many pages that the free lists need
/// overflow pages.
#[test]
fn the_verifier_accepts_every_commit_of_random_puts_and_deletes() {
    for seed in 0..3 {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let mut random = StdRng::seed_from_u64(seed);
        drop(open_lmdb(path));
        let env = open_environment_with_raw_error(path, Some(16 * STORE_LIMIT)).unwrap();
        let mut meta = verify(path).unwrap();
        for round in 0..60 {
            let written = write_with_opener(&env, |opener, txn| {
                let small = table(opener, txn, META_TABLE);
                let large = table(opener, txn, "log");
                for _ in 0..random.random_range(1..8) {
                    let key = vec![random.random_range(0..3)];
                    let record = vec![round; random_record_length(&mut random)];
                    small.put(txn, &key, &record).unwrap();
                    meta.insert(key, record);
                }
                for _ in 0..1 << random.random_range(0..11) {
                    let number: usize = random.random_range(0..600);
                    let key = format!("{number:0width$}", width = number % 511).into_bytes();
                    match random.random_range(0..1000) {
                        0 => large.clear(txn).unwrap(),
                        1..400 => drop(large.delete(txn, &key).unwrap()),
                        _ => large.put(txn, &key, &vec![round; random_record_length(&mut random)]).unwrap(),
                    }
                }
                heed::Result::Ok(())
            });
            written.unwrap().unwrap();
            let verified = verify(path).unwrap_or_else(|why| panic!("seed {seed}, round {round}: {why}"));
            assert!(verified == meta, "seed {seed}, round {round}");
        }
    }
}

#[test]
fn a_wrong_number_of_overflow_pages_is_found_where_a_record_has_spare_ones() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let record = b"on five pages";
    drop(open_lmdb(path));
    change_tables(path, |opener, txn| {
        let log = table(opener, txn, "log");
        log.put(txn, b"key", &[0; 4 * PAGE_BYTES]).unwrap();
        log.put(txn, b"key", record).unwrap();
    });
    verify(path).expect("the store is intact");
    let bytes = fs::read(path.join(DATA_FILE)).unwrap();
    // The number of pages is the last field of the header before the record.
    let at = bytes.windows(record.len()).position(|found| found == record).unwrap() - 4;
    assert_eq!(bytes[at..at + 4], 5u32.to_ne_bytes());
    let file = fs::File::options().write(true).open(path.join(DATA_FILE)).unwrap();
    for count in [0, 1, 4, 6, u32::MAX] {
        file.write_all_at(&count.to_ne_bytes(), at as u64).unwrap();
        assert!(verify(path).is_err(), "{count} pages");
    }
}
