//! Tests that the scrubber finds exactly the damage that a restart would find. Also tests that a
//! commit which fails on a damaged file names the damage as the cause.

#![allow(clippy::disallowed_types, reason = "files are damaged here")]

use super::mvcc::{entry, put};
use crate::storage::disk::DiskStore;
use crate::storage::lmdb::file_names::DATA_FILE as LMDB_FILE;
use crate::storage::lmdb::layout::read_and_check_meta_pages;
use crate::storage::scrub::ScrubError;
use crate::storage::{OpenError, SaveError, Store, journal};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Act;
use paxos_storage::Limits;
use paxos_store::{Mvcc, NEWEST_LEVEL};
use std::cell::Cell;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const PAGE_BYTES: usize = 4096;

fn open(path: &Path) -> Result<DiskStore<Mvcc>, OpenError> {
    let mut store = DiskStore::with_limits(path, "c", 1, 1 << 30, Limits::SMALL)?;
    store.load().map(|_| store)
}

/// Writes key-value records to LMDB, and a vote to the journal. `keys` is the number of records.
/// Some records are long enough to need LMDB's overflow pages, and are stored in two parts.
fn write_keys_and_vote(store: &mut DiskStore<Mvcc>, value: &mut Durable<Mvcc>, keys: u8) -> Result<(), SaveError> {
    for key in 0..keys {
        value.snapshot.machine.apply(&put(&[key], &vec![1; [300, 700, 900, 4200][usize::from(key) % 4]]));
    }
    value.decided += 1;
    value.snapshot.applied = value.decided;
    value.accepted.clear();
    store.commit(&Arc::new(value.clone()))?;
    value.log.insert(value.decided, entry(Act::Apply(put(b"k", b"v"))));
    value.accepted.insert(value.decided, value.promised);
    store.commit(&Arc::new(value.clone()))
}

fn filled_store(path: &Path) -> (DiskStore<Mvcc>, Durable<Mvcc>) {
    let mut store = open(path).unwrap();
    let mut value = Durable::<Mvcc>::default();
    value.snapshot.machine.raise_level(NEWEST_LEVEL);
    (0..4).for_each(|_| write_keys_and_vote(&mut store, &mut value, 20).unwrap());
    (store, value)
}

fn overwrite(file: &Path, at: usize, bytes: &[u8]) {
    fs::File::options().write(true).open(file).unwrap().write_all_at(bytes, at as u64).unwrap();
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_running_store_finds_exactly_the_damage_that_a_restart_would() {
    let directory = tempfile::tempdir().unwrap();
    let copy = tempfile::tempdir().unwrap();
    let (store, _) = filled_store(directory.path());
    let scrub = store.scrub().unwrap();
    let file = directory.path().join(LMDB_FILE);
    let intact = fs::read(&file).unwrap();
    let mut found = 0;
    fs::copy(directory.path().join(journal::JOURNAL_FILE), copy.path().join(journal::JOURNAL_FILE)).unwrap();
    for at in (0..intact.len()).step_by(PAGE_BYTES).flat_map(|page| [page + 10, page + 72, page + PAGE_BYTES - 20]) {
        overwrite(&file, at, &[intact[at] ^ 4]);
        fs::copy(&file, copy.path().join(LMDB_FILE)).unwrap();
        let scrubbed = scrub.run_pass(&|_| true);
        let restarted = open(copy.path()).err();
        assert_eq!(
            matches!(scrubbed, Err(ScrubError::Damaged(_))),
            restarted.is_some(),
            "{at}: {scrubbed:?}, {restarted:?}"
        );
        found += usize::from(restarted.is_some());
        overwrite(&file, at, &[intact[at]]);
    }
    assert!(found > 80, "{found}");
    overwrite(&directory.path().join(journal::JOURNAL_FILE), 0, &[0; journal::SECTOR_BYTES]);
    assert_eq!(
        scrub.run_pass(&|_| true),
        Err(ScrubError::Damaged("journal: the checksum of sector 0 does not match".into()))
    );
}

#[test]
fn a_sector_that_reverts_to_older_content_is_found() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = DiskStore::<Mvcc>::open(directory.path(), "c", 1, 1 << 30).unwrap();
    let mut value = Durable::default();
    store.commit(&Arc::new(value.clone())).unwrap();
    let file = directory.path().join(journal::JOURNAL_FILE);
    let mut journals = Vec::new();
    for _ in 0..2 {
        journals.push(fs::read(&file).unwrap());
        value.incarnation += 1;
        store.commit(&Arc::new(value.clone())).unwrap();
    }
    let scrub = store.scrub().unwrap();
    assert_eq!(scrub.run_pass(&|_| true), Ok(()));
    let changed = journals[0].iter().zip(&journals[1]).position(|(old, new)| old != new).unwrap();
    let at = changed - changed % journal::SECTOR_BYTES;
    overwrite(&file, at, &journals[0][at..][..journal::SECTOR_BYTES]);
    let found = scrub.run_pass(&|_| true);
    assert!(matches!(&found, Err(ScrubError::Damaged(why)) if why.contains("is not whole")), "{found:?}");
}

#[test]
fn concurrent_commits_cause_no_false_alarm_and_hide_no_damage() {
    let directory = tempfile::tempdir().unwrap();
    let (mut store, mut value) = filled_store(directory.path());
    value.snapshot.machine.apply(&put(b"cold", &[0xab; 9000]));
    let scrub = store.scrub().unwrap();
    let file = directory.path().join(LMDB_FILE);
    for is_damaged in [false, true] {
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| (0..150).for_each(|_| write_keys_and_vote(&mut store, &mut value, 4).unwrap()));
            while !writer.is_finished() {
                let scrubbed = scrub.run_pass(&|_| true);
                assert_eq!(scrubbed.is_err(), is_damaged, "{scrubbed:?}");
            }
        });
        let at = fs::read(&file).unwrap().windows(8000).position(|bytes| bytes.iter().all(|byte| *byte == 0xab));
        overwrite(&file, at.unwrap(), &[0]);
    }
}

#[test]
fn damaged_free_lists_are_found_despite_constant_commits() {
    let directory = tempfile::tempdir().unwrap();
    let (store, _) = filled_store(directory.path());
    let scrub = store.scrub().unwrap();
    let file = directory.path().join(LMDB_FILE);
    let newest = read_and_check_meta_pages(&fs::File::open(&file).unwrap()).unwrap().newest;
    overwrite(&file, (newest.free.root as usize + 1) * PAGE_BYTES - 1800, &[0; 1800]);
    let scrubbed = scrub.run_pass(&|_| scrub.writer.lock().as_mut().map(|commit| *commit += 1).is_some());
    assert!(matches!(&scrubbed, Err(ScrubError::Damaged(why)) if why.contains("tree free")), "{scrubbed:?}");
}

#[test]
fn a_scrub_limits_its_read_rate() {
    let directory = tempfile::tempdir().unwrap();
    let (store, _) = filled_store(directory.path());
    let paused = Cell::new(Duration::ZERO);
    let pause = |time: Duration| paused.replace(paused.get() + time) < Duration::MAX;
    let scrub = store.scrub().unwrap();
    assert_eq!(scrub.run_pass(&pause), Ok(()));
    let idle = paused.take();
    assert!(idle.as_secs_f64() >= (store.usage().used as usize / PAGE_BYTES) as f64 / 512.0, "{idle:?}");
    let commits = || scrub.writer.lock().as_mut().map(|commit| *commit += 1).is_some();
    assert_eq!(scrub.run_pass(&|time| pause(time) && commits()), Ok(()));
    assert!(paused.get() > 2 * idle, "{paused:?} with checkpoints, {idle:?} without");
}

#[test]
fn corrupt_page_numbers_are_not_mistaken_for_a_full_disk() {
    // The offsets to corrupt: the last page number in both meta pages, or the leaf count in each
    // copy of a table's header.
    let leaf_count_offsets = |bytes: &[u8]| {
        (0..bytes.len() - 40).filter(|at| bytes[*at..].starts_with(b"votes")).map(|at| at + 24).collect()
    };
    type FindOffsets = fn(&[u8]) -> Vec<usize>;
    let find_offsets: [FindOffsets; 2] = [|_| vec![139, PAGE_BYTES + 139], leaf_count_offsets];
    for find_offsets in find_offsets {
        let directory = tempfile::tempdir().unwrap();
        let (mut store, mut value) = filled_store(directory.path());
        let file = directory.path().join(LMDB_FILE);
        find_offsets(&fs::read(&file).unwrap()).into_iter().for_each(|at| overwrite(&file, at, &[0x40]));
        let written = write_keys_and_vote(&mut store, &mut value, 200);
        assert!(
            matches!(&written, Err(SaveError::Fatal(why)) if why.to_string().contains("is damaged")),
            "{written:?}"
        );
    }
}
