//! Manages the placeholder files that stand in for etcd's files in the directory `member`. At all
//! times, either the file `snap` or the file `snap/db` is a placeholder that makes etcd fail to
//! start. Otherwise etcd would start on this directory with an empty store.
//!
//! Deployment tools recognise an etcd member by the paths `snap/db` and `wal`. They are created once the
//! member has joined its cluster. Until then, `snap` is a plain file.

use super::files;
use crate::etcd_snapshot::wal_files;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::fs;
use std::io;
use std::path::Path;

/// The name of the first segment of a WAL.
const FIRST_WAL_SEGMENT: &str = "0000000000000000-0000000000000000.wal";
const SNAP_PLACEHOLDER_TEXT: &str = "This directory belongs to paxos-etcd. This file keeps etcd from starting on it.\n";
/// The contents of the placeholder for `snap/db`. The placeholder is recognised by this text, so
/// the text must not change.
const DB_PLACEHOLDER_TEXT: &str = "This file is not a database, and a copy of it is NOT A BACKUP.\n\
    This directory belongs to paxos-etcd, which keeps its data in member/paxos.\n\
    To back up a running member: etcdctl snapshot save FILE\n\
    To back up a stopped member: paxos-kv backup --data DATA-DIR FILE\n";

/// Returns whether `file` is the placeholder for a `db` or for a WAL segment.
pub fn is_placeholder(file: &Path) -> bool {
    files::file_contents_equal(file, DB_PLACEHOLDER_TEXT.as_bytes())
        || file.ends_with(FIRST_WAL_SEGMENT) && files::file_contents_equal(file, b"")
}

/// Atomically writes a placeholder that makes etcd fail to start on the directory `member`. The
/// placeholder replaces etcd's `snap/db`, if there is one.
pub fn prevent_etcd_start(member: &Path) -> io::Result<()> {
    let snap = member.join("snap");
    // If etcd failed to start here, it may have left an empty `snap` directory.
    let _ = fs::remove_dir(&snap);
    if snap.is_dir() {
        files::write(&snap.join("db"), DB_PLACEHOLDER_TEXT.as_bytes())
    } else {
        files::write(&snap, SNAP_PLACEHOLDER_TEXT.as_bytes())
    }
}

/// Creates the placeholders `snap/db` and `wal` if they are missing.
pub(super) fn create(member: &Path) -> io::Result<()> {
    let [snap, new, wal] = ["snap", "snap.new", "wal"].map(|name| member.join(name));
    files::create_directory_durably(&wal)?;
    files::remove(&new)?;
    if !snap.is_dir() {
        files::create_directory_durably(&new)?;
        files::write(&new.join("db"), DB_PLACEHOLDER_TEXT.as_bytes())?;
        match renameat_with(CWD, &new, CWD, &snap, RenameFlags::EXCHANGE) {
            Ok(()) => files::remove(&new)?,
            // Not every file system can swap two paths atomically. Fall back to removing the old
            // file and then renaming the new directory.
            Err(_) => files::remove(&snap).and_then(|()| files::rename_durably(&new, &snap))?,
        }
    }
    // Create an empty WAL segment for Kubespray, which reads the WAL before each restart to back up
    // the keys of etcd's v2 API.
    if wal_files(&wal).is_empty() {
        files::write(&wal.join(FIRST_WAL_SEGMENT), b"")?;
    }
    Ok(())
}
