//! The files that stand in for etcd's in the folder `member`. At every moment one of them makes
//! etcd fail, which would otherwise start empty.
//!
//! Tools recognise a member by `snap/db` and `wal`. But 0.3.0 refuses a directory that has those,
//! so while a member can go back to that release, `snap` is a plain file.

use super::files;
use crate::etcd_snapshot::wal_files;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::fs;
use std::io;
use std::path::Path;

/// The first feature level that 0.3.0 lacks.
pub(super) const LEVEL: u32 = 4;

/// The name of the first segment of a WAL.
const WAL: &str = "0000000000000000-0000000000000000.wal";
const SNAP: &str = "This directory belongs to paxos-etcd. This file keeps etcd from starting on it.\n";
/// The file is recognised by this text, so the text must not change.
const DB: &str = "This file is not a database, and a copy of it is NOT A BACKUP.\n\
    This directory belongs to paxos-etcd, which keeps its data in member/paxos.\n\
    To back up a running member: etcdctl snapshot save FILE\n\
    To back up a stopped member: paxos-kv backup --data DATA-DIR FILE\n";

/// Whether `file` is the placeholder of a `db` or of a WAL.
pub fn is_placeholder(file: &Path) -> bool {
    files::has(file, DB.as_bytes()) || file.ends_with(WAL) && files::has(file, b"")
}

/// Keeps etcd from starting, in one atomic step. This replaces etcd's `db`, if there is one.
pub fn block_etcd(member: &Path) -> io::Result<()> {
    let snap = member.join("snap");
    // An etcd that failed to start may have left it empty.
    let _ = fs::remove_dir(&snap);
    if snap.is_dir() { files::write(&snap.join("db"), DB.as_bytes()) } else { files::write(&snap, SNAP.as_bytes()) }
}

/// Creates those of `snap/db` and `wal` that are missing.
pub(super) fn create(member: &Path) -> io::Result<()> {
    let [snap, new, wal] = ["snap", "snap.new", "wal"].map(|name| member.join(name));
    files::create_folder(&wal)?;
    files::remove(&new)?;
    if !snap.is_dir() {
        files::create_folder(&new)?;
        files::write(&new.join("db"), DB.as_bytes())?;
        match renameat_with(CWD, &new, CWD, &snap, RenameFlags::EXCHANGE) {
            Ok(()) => files::remove(&new)?,
            // Not every file system can exchange two names.
            Err(_) => files::remove(&snap).and_then(|()| files::rename(&new, &snap))?,
        }
    }
    // Kubespray backs up the keys of the v2 API before each restart, for which it reads the WAL.
    if wal_files(&wal).is_empty() {
        files::write(&wal.join(WAL), b"")?;
    }
    Ok(())
}
