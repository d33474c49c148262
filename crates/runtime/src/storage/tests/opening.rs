//! Tests of opening a store: which processes may do so, where a store can be created, and what is
//! refused.

use super::full_disk::MountedDisk;
use super::{STORE_LIMIT, open, value};
use crate::storage::disk::{self, DiskStore};
use crate::storage::identity::{FORMAT, Identity};
use crate::storage::lmdb::create::create;
use crate::storage::{OpenError, STORE_MIB_MAX, Store, directory};
use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::chown;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[test]
fn a_second_opener_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let _store = open(directory.path());
    let second = <DiskStore>::open(directory.path(), "c", 1, STORE_LIMIT).err();
    assert_eq!(second, Some(OpenError::InUse(directory.path().into())));
}

#[test]
fn another_nodes_store_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()));
    let refused = |cluster: &str, node| {
        <DiskStore>::open(directory.path(), cluster, node, STORE_LIMIT).err().unwrap().to_string()
    };
    assert!(refused("c", 2).contains("node 1"), "{}", refused("c", 2));
    assert!(refused("d", 1).contains("cluster \"c\""), "{}", refused("d", 1));
    let newer = Identity { format: FORMAT + 1, ..Identity::new("c", 1) };
    assert!(matches!(newer.check(directory.path(), "c", 1), Err(OpenError::Newer { .. })));
    let check = |format| Identity { format, ..Identity::new("c", 1) }.check(directory.path(), "c", 1);
    assert_eq!((check(FORMAT), check(4), check(7)), (Ok(()), Ok(()), Ok(())));
    for format in [1, 2, 3, 5, 8007] {
        let refusal = check(format).expect_err("it is refused").to_string();
        assert!(refusal.contains(&format!("in format {format}, which no release reads")), "{refusal}");
    }
}

#[test]
fn a_directory_that_cannot_be_used_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    fs::write(&file, "").unwrap();
    let refused = <DiskStore>::open(&file, "c", 1, STORE_LIMIT).err();
    assert!(matches!(refused, Some(OpenError::Directory(..))), "{refused:?}");
    let below = <DiskStore>::open(&file.join("below"), "c", 1, STORE_LIMIT).err();
    assert!(matches!(below, Some(OpenError::Directory(..))), "{below:?}");
    let nothing = disk::peek(&directory.path().join("nothing")).unwrap_err();
    assert!(nothing.to_string().contains("no database file"), "{nothing}");
}

/// Starting a node as root can leave a file that the node's usual user cannot open.
#[test]
fn a_file_of_another_user_is_named() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()));
    let denied = || OpenError::from_io(directory.path(), &ErrorKind::PermissionDenied.into()).to_string();
    assert!(!denied().contains("another user"), "{}", denied());
    if chown(directory.path().join("journal"), Some(54321), None).is_err() {
        let _ = writeln!(std::io::stderr(), "SKIPPED: only root can give files away");
        return;
    }
    assert!(denied().contains("the file journal belongs to another user"), "{}", denied());
}

#[test]
fn a_newer_store_is_refused_and_left_alone() {
    let directory = tempfile::tempdir().unwrap();
    let newer = Identity { format: FORMAT + 1, ..Identity::new("c", 1) };
    create(directory.path(), &newer, STORE_LIMIT).unwrap();
    let file = directory.path().join("data.mdb");
    let before = fs::read(&file).unwrap();
    for error in [<DiskStore>::open(directory.path(), "c", 1, STORE_LIMIT).err(), disk::peek(directory.path()).err()] {
        let error = error.expect("it is refused");
        assert_eq!(error, OpenError::Newer { path: directory.path().into(), found: FORMAT + 1 });
        assert!(error.to_string().contains("run the version that wrote it"), "{error}");
    }
    assert!(fs::read(&file).unwrap() == before);
}

#[test]
fn a_missing_directory_is_created_and_remains_of_an_unfinished_store_are_removed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a").join("b");
    // A process that was killed while it created a store leaves this directory.
    let unfinished = path.join("store.new");
    fs::create_dir_all(&unfinished).unwrap();
    fs::write(unfinished.join("data.mdb"), "half").unwrap();
    let mut store = <DiskStore>::open(&path, "c", 1, STORE_LIMIT).unwrap();
    assert_eq!(store.load(), Ok(None));
    let identity = store.identity();
    drop(store);
    assert_eq!(open(&path).identity(), identity);
    let is_file = |item: std::io::Result<fs::DirEntry>| item.unwrap().file_type().unwrap().is_file();
    assert!(fs::read_dir(&path).unwrap().all(is_file), "the temporary directory is gone");
}

#[test]
fn a_store_that_was_removed_is_not_recreated() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()));
    fs::write(directory.path().join("peers.json"), "{}").unwrap();
    fs::remove_file(directory.path().join("data.mdb")).unwrap();
    fs::remove_file(directory.path().join("lock.mdb")).unwrap();
    let refused = <DiskStore>::open(directory.path(), "c", 1, STORE_LIMIT).err().unwrap().to_string();
    assert!(refused.contains("is there without the store"), "{refused}");
    assert!(!directory.path().join("data.mdb").exists());
}

#[test]
fn a_limit_too_small_for_a_store_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let refused = <DiskStore>::open(directory.path(), "c", 1, 16 << 10).err();
    assert!(matches!(refused, Some(OpenError::NoRoom(..))), "{refused:?}");
    assert_eq!(open(directory.path()).load(), Ok(None));
}

#[test]
fn the_largest_store_opens_again() {
    let directory = tempfile::tempdir().unwrap();
    let open = || <DiskStore>::open(directory.path(), "c", 1, STORE_MIB_MAX << 20);
    match open() {
        Ok(mut store) => {
            store.load().unwrap();
            store.commit(&Arc::new(value(3, 1))).unwrap();
        }
        // The system may allow a process less address space than the largest store needs.
        Err(OpenError::Directory(_, why)) if why.contains("allocate memory") => return,
        Err(error) => panic!("{error}"),
    }
    assert!(open().unwrap().load().unwrap().is_some());
}

#[test]
fn checking_whether_a_store_is_in_use_does_not_prevent_opening_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let lock = || directory::lock(path);
    drop(lock().unwrap());
    let should_stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !should_stop.load(Ordering::Relaxed) {
                    directory::is_in_use(path);
                }
            });
        }
        let taken = (0..200).all(|_| lock().is_ok_and(|_lock| directory::is_in_use(path) && lock().is_err()));
        should_stop.store(true, Ordering::Relaxed);
        assert!(taken);
    });
    assert!(!directory::is_in_use(path));
}

#[test]
fn a_read_only_directory_is_refused() {
    let Some(disk) = MountedDisk::new(4 << 10) else { return };
    let path = disk.path().join("node");
    drop(open(&path));
    disk.run("mount", &["-o", "remount,ro"]).unwrap();
    for path in [path, disk.path().join("new")] {
        let refused = <DiskStore>::open(&path, "c", 1, STORE_LIMIT).err().unwrap().to_string();
        assert!(refused.contains("Read-only") && refused.contains(&path.display().to_string()), "{refused}");
    }
}
