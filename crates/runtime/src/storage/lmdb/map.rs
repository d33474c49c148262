//! Maps the file of a store with LMDB, which `heed` wraps.
//!
//! Readers normally register in LMDB's memory-mapped reader table, so that the writer does not
//! reuse pages that they are reading. A copy-on-write file system needs free space even to
//! overwrite a block, so on a full disk a write to that table could kill the process with SIGBUS.
//! There the table is turned off, and other processes read a clone (reflink) of the data file.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::file_names::{DATA_FILE, READER_TABLE_FILE};
use crate::platform::{self, is_on_copy_on_write_file_system};
use crate::storage::OpenError;
use crate::storage::directory::{Lock, is_in_use};
use crate::util::private_files;
use heed::{CommitOrAbort, DatabaseOpener, Env, EnvFlags, EnvOpenOptions, RwTxn, WithoutTls};
use rustix::io::Errno;
use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Linux's default ceiling on the descriptors of a process.
const DESCRIPTORS_SEARCHED_MAX: i32 = 1 << 20;

/// The size of LMDB's memory map, as a multiple of the store's configured size limit.
///
/// The data file cannot grow beyond the map, and needs more space than the data in it. LMDB keeps
/// the old copy of every changed page until after the commit, and the commit of a snapshot may
/// rewrite the whole state. Free pages may also be too scattered to hold a large record. With the
/// extra space, a store at its limit can still save promises, the number of decided slots, and the
/// snapshot that lets it truncate its log.
pub(crate) const MAP_TO_STORE_SIZE_RATIO: usize = 4;
const MAP_BYTES_MIN: usize = 2 << 20;
/// The maximum number of tables (named databases) that LMDB may open. It is more than any version
/// of the disk format uses.
const TABLES_MAX: u32 = 16;
/// The maximum number of concurrent readers. This many fit into the file that
/// [`allocate_reader_table`] allocates, on every platform. With LMDB's default of 126, the file
/// would grow on Arm by a block that has no disk space allocated.
const READERS_MAX: u32 = 120;

/// Opens the store in `path`. `bytes_max` is the store's size limit in bytes. If it is `None`, the
/// store is opened read-only.
pub(crate) fn open_environment(path: &Path, bytes_max: Option<usize>) -> Result<Env<WithoutTls>, OpenError> {
    open_environment_with_raw_error(path, bytes_max).map_err(|error| OpenError::from_lmdb(path, error))
}

/// Like [`open_environment`], but returns LMDB's error unchanged.
pub(crate) fn open_environment_with_raw_error(path: &Path, bytes_max: Option<usize>) -> heed::Result<Env<WithoutTls>> {
    open_lmdb_environment(path, bytes_max, !is_on_copy_on_write_file_system(path))
}

/// Opens the store in `path` for reading, and changes no file. The caller's lock on the directory
/// keeps writers out.
pub(crate) fn open_environment_under_lock(path: &Path, _lock: &Lock) -> Result<Env<WithoutTls>, OpenError> {
    open_lmdb_environment(path, None, false).map_err(|error| OpenError::from_lmdb(path, error))
}

#[allow(unsafe_code, reason = "LMDB maps its file, and the lock ensures that no other process changes it")]
fn open_lmdb_environment(
    path: &Path,
    bytes_max: Option<usize>,
    has_reader_table: bool,
) -> heed::Result<Env<WithoutTls>> {
    let mut options = EnvOpenOptions::new().read_txn_without_tls();
    options.max_dbs(TABLES_MAX).max_readers(READERS_MAX);
    let mut flags = EnvFlags::empty();
    match bytes_max {
        Some(bytes_max) => {
            // The operator may have lowered the limit below the store's current size. The map must
            // then still be larger than the file, so that deletes can be committed.
            let file = fs::metadata(path.join(DATA_FILE)).map_or(0, |file| file.len() as usize);
            let bytes_max = bytes_max.max(file / 2);
            options.map_size((MAP_TO_STORE_SIZE_RATIO * bytes_max).max(MAP_BYTES_MIN).next_multiple_of(MAP_BYTES_MIN));
        }
        None => flags |= EnvFlags::READ_ONLY,
    }
    if !has_reader_table {
        flags |= EnvFlags::NO_LOCK;
    }
    // SAFETY: `READ_ONLY` only forbids writes. `NO_LOCK` turns off LMDB's writer lock and reader
    // table, and neither is needed: our own lock file admits one writing process, whose threads
    // never have two transactions at once, and other processes read a clone of the file, or keep
    // that process out.
    unsafe { options.flags(flags) };
    // SAFETY: only the process that holds the lock file changes the data file, through this
    // environment. Other processes either read a clone of the file, or register in LMDB's reader
    // table, which keeps the pages that they read from being overwritten.
    let env = unsafe { options.open(path) }?;
    close_on_exec(&env.try_clone_inner_file()?)?;
    Ok(env)
}

/// Keeps child processes from inheriting LMDB's descriptor of `file`. LMDB opens it without
/// `O_CLOEXEC`, and `heed` returns only a duplicate of the descriptor.
#[allow(unsafe_code, reason = "Rust has no safe way to use a descriptor that a C library owns")]
fn close_on_exec(file: &fs::File) -> io::Result<()> {
    let wanted = rustix::fs::fstat(file)?;
    // A new descriptor gets the lowest free number, so that of LMDB is usually just below.
    let numbers = (0..file.as_raw_fd()).rev().chain(file.as_raw_fd() + 1..DESCRIPTORS_SEARCHED_MAX);
    for number in numbers {
        // SAFETY: the calls accept any number, and fail if it is not open. A flag is set only on a
        // descriptor of the store's own file.
        unsafe {
            let mut found = std::mem::zeroed::<libc::stat>();
            if libc::fcntl(number, libc::F_GETFD) == 0
                && libc::fstat(number, &raw mut found) == 0
                && (found.st_dev, found.st_ino) == (wanted.st_dev, wanted.st_ino)
            {
                libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC);
                break;
            }
        }
    }
    Ok(())
}

/// Commits a write transaction so that it survives a power cut.
///
/// LMDB syncs the data pages, on macOS with `F_FULLFSYNC`. But it writes the meta page, which
/// completes the commit, only with `O_DSYNC`. On platforms where `O_DSYNC` does not survive a power
/// cut, this function therefore syncs the file once more.
pub(crate) fn commit_durably(env: &Env<WithoutTls>, txn: RwTxn) -> heed::Result<()> {
    txn.commit()?;
    sync_meta_page(env)
}

/// Opens or creates tables in one transaction. Their handles end with it, unless it commits.
pub(crate) type TableOpener<'e> = DatabaseOpener<'e, WithoutTls>;

/// Runs `work` in a write transaction that may open and create tables, and commits like
/// [`commit_durably`]. If `work` fails, nothing is committed, and the inner result has its error.
pub(crate) fn write_with_opener<'e, E>(
    env: &'e Env<WithoutTls>,
    work: impl FnOnce(&TableOpener<'e>, &mut RwTxn<'e>) -> Result<(), E>,
) -> heed::Result<Result<(), E>> {
    let outcome = env.create_databases_and_commit(env.write_txn()?, |opener, txn| {
        heed::Result::Ok(work(opener, txn).map_or_else(CommitOrAbort::Abort, CommitOrAbort::Commit))
    })?;
    match outcome {
        CommitOrAbort::Commit(()) => sync_meta_page(env).map(Ok),
        CommitOrAbort::Abort(error) => Ok(Err(error)),
    }
}

fn sync_meta_page(env: &Env<WithoutTls>) -> heed::Result<()> {
    if !platform::DSYNC_IS_DURABLE {
        // The commit is already visible. So hide the error's kind, or the caller could mistake it
        // for a full disk and retry.
        env.force_sync().map_err(|error| io::Error::other(format!("cannot sync {DATA_FILE}: {error}")))?;
    }
    Ok(())
}

/// Opens the store in `path` for reading, while another process may be writing it.
pub(crate) fn open_environment_for_concurrent_read(path: &Path) -> Result<Env<WithoutTls>, OpenError> {
    if !is_on_copy_on_write_file_system(path) {
        return open_environment(path, None);
    }
    match clone_data_file(path) {
        // The clone's temporary directory is deleted when this function returns, but the memory map
        // keeps the data accessible.
        Ok(clone) => open_environment(clone.path(), None),
        // Cloning can fail, for example on a read-only file system. Without a writer, the original
        // is safe to read.
        Err(_) if !is_in_use(path) => open_environment(path, None),
        Err(error) => Err(OpenError::from_io(path, &error)),
    }
}

/// Clones the data file of the store in `path` into a temporary subdirectory of `path`. The clone
/// is a reflink: it holds the file as it is at one moment, and shares disk blocks with the
/// original.
fn clone_data_file(path: &Path) -> io::Result<tempfile::TempDir> {
    let directory = tempfile::Builder::new().prefix(".read-").tempdir_in(path)?;
    platform::clone_file(&path.join(DATA_FILE), &directory.path().join(DATA_FILE))?;
    Ok(directory)
}

/// Allocates disk blocks for the file of LMDB's reader table, and keeps its content.
///
/// LMDB writes to this file through a memory map. If the block were not allocated yet and the disk
/// were full, the write would kill the process with SIGBUS. An unreadable page would do the same,
/// so this function overwrites it. That is safe: no process can be using the page, and the table
/// holds no stored data.
pub(crate) fn allocate_reader_table(path: &Path) -> io::Result<()> {
    const READER_TABLE_BYTES: usize = 8192;
    const PAGE_BYTES: usize = 4096;
    let mut options = fs::File::options();
    options.create(true).read(true).write(true).truncate(false);
    let file = private_files::open(&mut options, &path.join(READER_TABLE_FILE))?;
    for at in (0..READER_TABLE_BYTES as u64).step_by(PAGE_BYTES) {
        if file.read_at(&mut [0; PAGE_BYTES], at).is_err_and(|error| error.raw_os_error() == Some(libc::EIO)) {
            tracing::warn!(
                "an unreadable page of LMDB's reader table {READER_TABLE_FILE} is overwritten with zeros. No \
                 stored data is lost, but check this disk"
            );
            file.write_all_at(&[0; PAGE_BYTES], at)?;
        }
    }
    match platform::allocate_disk_blocks(&file, 0, READER_TABLE_BYTES as u64) {
        Err(Errno::OPNOTSUPP) if file.metadata()?.len() < READER_TABLE_BYTES as u64 => {
            file.write_all_at(&[0; READER_TABLE_BYTES], 0)
        }
        Err(Errno::OPNOTSUPP) => Ok(()),
        allocated => Ok(allocated?),
    }
}
