//! Tests of a store that has reached its size limit, and of a store on a full disk.

#![allow(clippy::disallowed_types, reason = "files are what fills the disk")]

use super::{STORE_LIMIT, entry, open, value};
use crate::storage::disk::{DiskStore, peek};
use crate::storage::{OpenError, SaveError, Store};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Entry;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

#[test]
fn a_full_store_accepts_values_when_reopened_with_a_higher_limit() {
    let directory = tempfile::tempdir().unwrap();
    let small = 1 << 20;
    let mut store = <DiskStore>::open(directory.path(), "c", 1, small).unwrap();
    store.load().unwrap();
    let saved = Arc::new(value(10, 1));
    store.commit(&saved).unwrap();
    let mut large = Durable::clone(&saved);
    large.log.insert(10, entry(10, 2 << 20));
    let full = store.commit(&Arc::new(large.clone()));
    assert!(matches!(full, Err(SaveError::Full(_))), "{full:?}");
    assert_eq!(store.load(), Ok(Some(saved.clone())));
    let mut smaller = Durable::clone(&saved);
    smaller.incarnation += 1;
    store.commit(&Arc::new(smaller)).expect("a small commit fits");
    drop(store);
    let mut store = open(directory.path());
    store.load().unwrap();
    store.commit(&Arc::new(large.clone())).unwrap();
    assert_eq!(store.load(), Ok(Some(Arc::new(large))));
}

#[test]
fn a_store_without_space_for_values_accepts_other_entries_and_snapshots() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = <DiskStore>::open(directory.path(), "c", 1, 1 << 20).unwrap();
    store.load().unwrap();
    let mut value = Durable::default();
    let mut values = 0;
    while store.commit(&Arc::new(value.clone())).is_ok() {
        value.log.insert(values, entry(values, 20_000));
        value.decided = values;
        values += 1;
    }
    // Admitted values may fill a small store up to 1.3 times its limit.
    assert!((58..70).contains(&values), "{values}");
    value.log.remove(&(values - 1));
    let end = values - 1 + 5000;
    value.log.extend((values - 1..end).map(|slot| (slot, Entry::Noop)));
    value.decided = end;
    store.commit(&Arc::new(value.clone())).expect("entries without values fit");
    let usage = store.usage();
    assert!(usage.used > usage.limit && !store.has_room(), "{usage:?}");
    value.snapshot.applied = end;
    value.log = value.log.split(&(end - 1)).1;
    store.commit(&Arc::new(value.clone())).expect("the snapshot fits");
    assert!(store.has_room());
    value.log.insert(end, entry(end, 20_000));
    store.commit(&Arc::new(value)).expect("values fit again after the snapshot");
}

/// A small file system that a test mounts for itself.
pub(super) struct MountedDisk {
    mount_point: tempfile::TempDir,
    /// Holds the image file. `None` for a file system in memory.
    image_directory: Option<tempfile::TempDir>,
}

impl MountedDisk {
    pub(super) fn path(&self) -> &Path {
        self.mount_point.path()
    }

    /// Mounts a file system of `kib` KiB. Returns `None`, and prints the reason, if this machine
    /// does not allow it.
    pub(super) fn new(kib: usize) -> Option<MountedDisk> {
        let disk = MountedDisk { mount_point: tempfile::tempdir().unwrap(), image_directory: None };
        let mounted = disk.run("mount", &["-t", "tmpfs", "-o", &format!("size={kib}k"), "tmpfs"]);
        disk.or_skip(mounted)
    }

    /// Mounts a small copy-on-write file system (Btrfs).
    fn mount_copy_on_write() -> Option<MountedDisk> {
        const BYTES: u64 = 160 << 20;
        let disk = MountedDisk {
            mount_point: tempfile::tempdir().unwrap(),
            image_directory: Some(tempfile::tempdir().unwrap()),
        };
        let image = disk.image_directory.as_ref().unwrap().path().join("image");
        fs::File::create(&image).unwrap().set_len(BYTES).unwrap();
        let image = image.to_str().unwrap();
        let made = run(std::process::Command::new("mkfs.btrfs").args(["--quiet", image]));
        let mounted = made.and_then(|()| disk.run("mount", &["-o", "loop", image]));
        disk.or_skip(mounted)
    }

    fn or_skip(self, made: Result<(), String>) -> Option<MountedDisk> {
        match made {
            Ok(()) => Some(self),
            Err(why) => {
                // The test runner hides the output of `println` unless a test fails.
                let _ = writeln!(std::io::stderr(), "SKIPPED: no file system can be mounted here: {why}");
                None
            }
        }
    }

    pub(super) fn run(&self, program: &str, arguments: &[&str]) -> Result<(), String> {
        run(std::process::Command::new(program).args(arguments).arg(self.mount_point.path()))
    }

    /// Fills the file system, leaving `free_kib` KiB free.
    pub(super) fn fill(&self, free_kib: usize) {
        let mut filler = vec![0; free_kib << 10];
        let spare = self.mount_point.path().join("spare");
        fs::write(&spare, &filler).unwrap();
        filler.resize(4096, 0);
        let mut file =
            fs::OpenOptions::new().create(true).append(true).open(self.mount_point.path().join("filler")).unwrap();
        while file.write_all(&filler).is_ok() {}
        truncate_and_remove(&spare);
    }

    pub(super) fn free(&self) {
        truncate_and_remove(&self.mount_point.path().join("filler"));
    }
}

/// Truncates and removes a file. Removing alone might free nothing, because a child process that
/// another test is starting may still have the file open.
fn truncate_and_remove(file: &Path) {
    fs::File::create(file).unwrap();
    fs::remove_file(file).unwrap();
}

fn run(command: &mut std::process::Command) -> Result<(), String> {
    let output = command.output().map_err(|why| format!("{command:?}: {why}"))?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

impl Drop for MountedDisk {
    fn drop(&mut self) {
        let _ = self.run("umount", &["-l"]);
    }
}

#[test]
fn on_a_full_disk_large_commits_fail_and_nothing_is_lost() {
    let Some(disk) = MountedDisk::new(28 << 10) else { return };
    let path = disk.path().join("node");
    let mut store = open(&path);
    store.load().unwrap();
    let saved = Arc::new(value(10, 1));
    store.commit(&saved).unwrap();
    disk.fill(64);
    let mut large = Durable::clone(&saved);
    // This value is larger than the journal and the reserve together.
    large.log.insert(11, entry(11, 8 << 20));
    let large = Arc::new(large);
    for _ in 0..3 {
        let full = store.commit(&large);
        assert!(matches!(full, Err(SaveError::Full(_))), "{full:?}");
        assert_eq!(store.load(), Ok(Some(saved.clone())));
    }
    let mut marks = Durable::clone(&saved);
    marks.incarnation += 1;
    let marks = Arc::new(marks);
    store.commit(&marks).expect("a small commit fits");
    let mut marks = Durable::clone(&marks);
    // These commits overflow the journal.
    for _ in 0..3000 {
        marks.incarnation += 1;
        store.commit(&Arc::new(marks.clone())).expect("small commits keep succeeding");
    }
    drop(store);
    let mut store = open(&path);
    assert_eq!(store.load(), Ok(Some(Arc::new(marks))), "it opens on a full disk");
    disk.free();
    store.commit(&large).unwrap();
    assert_eq!(store.load(), Ok(Some(large)));
}

/// On a full copy-on-write file system, a write to a memory map would kill the process.
#[test]
fn a_full_copy_on_write_disk_does_not_kill_the_process() {
    let Some(disk) = MountedDisk::mount_copy_on_write() else { return };
    let path = disk.path().join("node");
    let mut store = open(&path);
    store.load().unwrap();
    let mut saved = Arc::new(value(10, 1));
    store.commit(&saved).unwrap();
    let mut large = Durable::clone(&saved);
    large.log.insert(11, entry(11, 4 << 20));
    disk.fill(0);
    for file in fs::read_dir(&path).unwrap() {
        // Sync every file first, because overwriting a page needs new space only if that page is
        // already on the disk.
        fs::File::open(file.unwrap().path()).unwrap().sync_all().unwrap();
    }
    for round in 0..2 {
        let full = store.commit(&Arc::new(large.clone()));
        assert!(matches!(full, Err(SaveError::Full(_))), "{full:?}");
        assert_eq!(store.load(), Ok(Some(saved.clone())));
        let mut marks = Durable::clone(&saved);
        marks.incarnation = 100 + round;
        let marks = Arc::new(marks);
        match store.commit(&marks) {
            Ok(()) => saved = marks,
            Err(SaveError::Full(_)) => {
                // A commit that reported a full disk may still have taken effect, namely if only
                // its last page did not fit.
                let loaded = store.load().unwrap().unwrap();
                assert!(loaded == saved || loaded == marks);
                saved = loaded;
            }
            Err(error) => panic!("{error}"),
        }
    }
    disk.free();
    while !store.has_room() {
        // The file system frees the blocks in the background.
        std::thread::park_timeout(std::time::Duration::from_millis(20));
    }
    let large = Arc::new(large);
    while let Err(error) = store.commit(&large) {
        assert!(matches!(error, SaveError::Full(_)), "{error}");
        store.load().unwrap();
    }
    assert_eq!(peek(&path).unwrap().1, Some(large.clone()), "others can read a store that is in use");
    assert_eq!(store.load(), Ok(Some(large)));
}

/// Checks that a full journal can be moved into LMDB on a full disk, using the space that deleting
/// the reserve file frees.
///
/// Any commit triggers that move, even one that changes only metadata. The records need more space
/// in LMDB than in the journal, because each entry fills a page of its own.
#[test]
fn a_full_journal_can_move_to_lmdb_on_a_full_disk() {
    let Some(disk) = MountedDisk::new(24 << 10) else { return };
    let path = disk.path().join("node");
    let mut store = open(&path);
    store.load().unwrap();
    let mut value = value(0, 1);
    store.commit(&Arc::new(value.clone())).unwrap();
    let file = path.join("data.mdb");
    let lmdb = fs::read(&file).unwrap();
    // These records fill the journal almost completely.
    for slot in 0..380 {
        value.log.insert(slot, entry(slot, 2040));
        store.commit(&Arc::new(value.clone())).unwrap();
    }
    assert!(fs::read(&file).unwrap() == lmdb, "all commits are still in the journal");
    disk.fill(0);
    for _ in 0..2000 {
        value.incarnation += 1;
        store.commit(&Arc::new(value.clone())).expect("the reserve frees enough space");
    }
    assert!(fs::read(&file).unwrap() != lmdb, "the journal was moved to LMDB");
    drop(store);
    assert!(open(&path).load().unwrap().as_deref() == Some(&value));
}

#[test]
fn a_store_is_created_once_its_full_disk_has_free_space() {
    let Some(disk) = MountedDisk::new(4 << 10) else { return };
    let path = disk.path().join("node");
    for free_kib in [0, 4, 8, 12, 16, 20, 28, 500, 1024, 1024 + 16, 2000] {
        disk.fill(free_kib);
        if let Some(refused) = <DiskStore>::open(&path, "c", 1, STORE_LIMIT).err() {
            assert!(matches!(refused, OpenError::NoRoom(..)), "{refused:?}");
        }
        disk.free();
    }
    assert_eq!(open(&path).load(), Ok(None));
}
