//! Creates a data directory, and locks it so that only one process can write to it.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::lmdb::file_names;
use super::space::reserve;
use super::{OpenError, journal};
use crate::util::private_files;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

/// The name of the lock file.
pub(super) const LOCK_FILE: &str = "lock";
/// The name of the file in which the command `node token` saves the hash of a new access token.
pub const NEW_TOKEN_HASH_FILE: &str = "new-token.json";
/// The file in which `paxos-etcd` records a node's identity before the node has a store.
pub const BOOTSTRAP_FILE: &str = "bootstrap.json";
/// The backup copy of [`BOOTSTRAP_FILE`].
pub const BOOTSTRAP_BACKUP_FILE: &str = "bootstrap.spare";

/// The database file. A data directory contains a store if this file exists.
pub const STORE_FILE: &str = file_names::DATA_FILE;

/// The data directory of `paxos-etcd`, relative to etcd's `--data-dir`.
pub const ETCD_SUBDIRECTORY: &str = "member/paxos";

/// Resolves `path` to a data directory: either `path` itself, or the subdirectory that `paxos-etcd`
/// uses.
pub fn resolve_data_directory(path: &Path) -> PathBuf {
    // `path` may also be the `member` subdirectory of etcd's `--data-dir`, because operators move
    // that subdirectory aside. The store is then in `paxos` below it.
    let nested = Some(path.join(ETCD_SUBDIRECTORY)).filter(|directory| directory.is_dir());
    let nested =
        nested.or_else(|| Some(path.join("paxos")).filter(|directory| directory.join(BOOTSTRAP_FILE).exists()));
    nested.filter(|_| !path.join(file_names::DATA_FILE).exists()).unwrap_or_else(|| path.into())
}

/// The names of all files that a node keeps in its data directory.
const DATA_DIRECTORY_FILES: [&str; 11] = [
    LOCK_FILE,
    file_names::DATA_FILE,
    file_names::READER_TABLE_FILE,
    journal::JOURNAL_FILE,
    reserve::RESERVE_FILE_NAME,
    NEW_TOKEN_HASH_FILE,
    BOOTSTRAP_FILE,
    BOOTSTRAP_BACKUP_FILE,
    "started_with.json",
    "peers.json",
    "identity.json",
];

/// Makes the node's files in the directory `path` accessible only to the user who owns that
/// directory.
pub(super) fn make_private(path: &Path) -> io::Result<()> {
    private_files::adopt(path, |name| {
        DATA_DIRECTORY_FILES.contains(&name) || private_files::is_temporary_file_name(name.as_ref())
    })
}

/// Creates the directory `path` and its missing parents, and syncs each new directory entry.
///
/// The entry of `path` itself is synced even if the directory exists: the process that created it
/// may have died before its own sync.
pub(super) fn create_and_sync(path: &Path) -> io::Result<()> {
    const IGNORED_PARENT_SYNC_ERRORS: [ErrorKind; 3] =
        [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem, ErrorKind::InvalidInput];
    let is_missing = |part: &&Path| !part.as_os_str().is_empty() && !part.exists();
    let missing = path.ancestors().take_while(is_missing).count();
    private_files::create_directory(path)?;
    sync(path)?;
    for parent in path.canonicalize()?.ancestors().skip(1).take(missing.max(1)) {
        match sync(parent) {
            // Tolerate a parent that cannot be synced. It may be unreadable for this process or on
            // a read-only file system, and some file systems cannot sync directories.
            Err(error) if IGNORED_PARENT_SYNC_ERRORS.contains(&error.kind()) => {}
            synced => synced?,
        }
    }
    Ok(())
}

/// Syncs a file, or the list of files in a directory.
pub(super) fn sync(path: &Path) -> io::Result<()> {
    fs::File::open(path)?.sync_all()
}

/// Whether any process holds the exclusive lock of the data directory `path`, and so may be writing
/// to it.
///
/// To find out, this function briefly takes a shared lock. A concurrent call of `lock` waits for
/// the shared lock to be released, and does not mistake it for a writer.
pub fn is_in_use(path: &Path) -> bool {
    let Ok(file) = fs::File::open(path.join(LOCK_FILE)) else { return false };
    let attempt = file.try_lock_shared();
    if attempt.is_ok() {
        let _ = file.unlock();
    }
    matches!(attempt, Err(fs::TryLockError::WouldBlock))
}

/// An advisory lock on a data directory. Only one process at a time may write to the directory.
///
/// Dropping it unlocks the file explicitly. Closing the file would not be enough: a child process
/// that was just forked still has the file open.
pub struct Lock(fs::File);

impl Drop for Lock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// Takes a shared lock that keeps writers out of the directory `path`, and changes no file. Returns
/// `None` if the directory already has a writer, or has no lock file.
pub fn lock_for_reading(path: &Path) -> Option<Lock> {
    fs::File::open(path.join(LOCK_FILE)).ok().filter(|file| file.try_lock_shared().is_ok()).map(Lock)
}

/// Whether a new store can be created in `path`: no file there belongs to an earlier store.
pub fn has_no_earlier_store_files(path: &Path) -> bool {
    !path.exists() || super::lmdb::create::check_no_leftover_files(path).is_ok()
}

/// Locks the directory `path` for this process.
pub(crate) fn lock(path: &Path) -> Result<Lock, OpenError> {
    const LOCK_ATTEMPTS_MAX: usize = 1000;
    const LOCK_RETRY_DELAY: Duration = Duration::from_millis(1);
    let unusable = |error| OpenError::from_io(path, &error);
    let mut options = fs::File::options();
    options.create(true).write(true).truncate(false);
    let file = private_files::open(&mut options, &path.join(LOCK_FILE)).map_err(unusable)?;
    for _ in 0..LOCK_ATTEMPTS_MAX {
        match file.try_lock() {
            Ok(()) => return Ok(Lock(file)),
            Err(fs::TryLockError::Error(error)) => return Err(unusable(error)),
            // Another process holds only a shared lock, as `is_in_use` does for a moment. That
            // process is not a writer, so wait and retry.
            Err(fs::TryLockError::WouldBlock) if file.try_lock_shared().is_ok() => {
                file.unlock().map_err(unusable)?;
                sleep(LOCK_RETRY_DELAY);
            }
            Err(fs::TryLockError::WouldBlock) => break,
        }
    }
    Err(OpenError::InUse(path.into()))
}

#[allow(clippy::disallowed_methods, reason = "a file lock cannot be awaited for a bounded time")]
fn sleep(time: Duration) {
    thread::sleep(time);
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_leftover_temporary_file_does_not_prevent_making_the_directory_private() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(".new-x.part"), "").unwrap();
        fs::set_permissions(&directory, Permissions::from_mode(0o755)).unwrap();
        super::make_private(directory.path()).unwrap();
        assert_eq!(fs::metadata(&directory).unwrap().permissions().mode() & 0o777, 0o700);
    }
}
