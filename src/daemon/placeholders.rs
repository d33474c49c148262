//! Manages the placeholder files that stand in for etcd's files in the directory `member`. At all
//! times, one of them makes etcd fail to start. Without it, etcd would start with an empty store.
//!
//! Tools recognise a member by `snap/db` and `wal`. But release 0.3.0 refuses a directory that has
//! those, so `snap` is a plain file as long as the member can be downgraded to that release.

use super::files;
use crate::etcd_snapshot::wal_files;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::fs;
use std::io;
use std::path::Path;

/// The first feature level that release 0.3.0 does not support.
pub(super) const LEVEL: u32 = 4;

/// The name of the first segment of a WAL.
const FIRST_WAL_SEGMENT: &str = "0000000000000000-0000000000000000.wal";
const SNAP_CONTENTS: &str = "This directory belongs to paxos-etcd. This file keeps etcd from starting on it.\n";
/// The contents of the placeholder for `snap/db`. The placeholder is recognised by this text, so
/// the text must not change.
const DB_CONTENTS: &str = "This file is not a database, and a copy of it is NOT A BACKUP.\n\
    This directory belongs to paxos-etcd, which keeps its data in member/paxos.\n\
    To back up a running member: etcdctl snapshot save FILE\n\
    To back up a stopped member: paxos-kv backup --data DATA-DIR FILE\n";

/// Returns whether `file` is the placeholder for a `db` or for a WAL segment.
pub fn is_placeholder(file: &Path) -> bool {
    files::has_contents(file, DB_CONTENTS.as_bytes())
        || file.ends_with(FIRST_WAL_SEGMENT) && files::has_contents(file, b"")
}

/// Keeps etcd from starting, in one atomic step. This replaces etcd's `db`, if there is one.
pub fn block_etcd(member: &Path) -> io::Result<()> {
    let snap = member.join("snap");
    // If etcd failed to start here, it may have left an empty `snap` directory.
    let _ = fs::remove_dir(&snap);
    if snap.is_dir() {
        files::write(&snap.join("db"), DB_CONTENTS.as_bytes())
    } else {
        files::write(&snap, SNAP_CONTENTS.as_bytes())
    }
}

/// Creates the placeholders `snap/db` and `wal` if they are missing.
pub(super) fn create(member: &Path) -> io::Result<()> {
    let [snap, new, wal] = ["snap", "snap.new", "wal"].map(|name| member.join(name));
    files::create_folder(&wal)?;
    files::remove(&new)?;
    if !snap.is_dir() {
        files::create_folder(&new)?;
        files::write(&new.join("db"), DB_CONTENTS.as_bytes())?;
        match renameat_with(CWD, &new, CWD, &snap, RenameFlags::EXCHANGE) {
            Ok(()) => files::remove(&new)?,
            // Not every file system can exchange two names.
            Err(_) => files::remove(&snap).and_then(|()| files::rename(&new, &snap))?,
        }
    }
    // Kubespray backs up the keys of the v2 API before each restart, for which it reads the WAL.
    if wal_files(&wal).is_empty() {
        files::write(&wal.join(FIRST_WAL_SEGMENT), b"")?;
    }
    Ok(())
}
