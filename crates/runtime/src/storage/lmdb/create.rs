//! Creates a store.
//!
//! A new store is built in a temporary directory, and its data file is moved into place when
//! complete. So an existing data file is never half initialized.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::file_names::DATA_FILE;
use super::layout::{PAGE_BYTES, empty_data_file_bytes};
use super::map::{allocate_reader_table, open_environment_with_raw_error, write_with_opener};
use super::schema::Tables;
use crate::storage::directory::{LOCK_FILE, sync};
use crate::storage::identity::Identity;
use crate::storage::space::reserve::SMALL_COMMIT_BYTES;
use crate::storage::{BOOTSTRAP_FILE, NEW_TOKEN_HASH_FILE, OpenError, journal};
use crate::util::private_files::{self, is_temporary_file_name};
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::Path;

/// The temporary subdirectory in which a new store is built.
const NEW_STORE_TEMP_DIRECTORY: &str = "store.new";

/// Creates an empty store in the directory `path`, which must not hold any file of another store.
pub(crate) fn create(path: &Path, identity: &Identity, bytes_max: usize) -> Result<(), OpenError> {
    check_no_leftover_files(path)?;
    create_without_leftover_check(path, identity, bytes_max)
}

/// Like [`create`], but the caller guarantees that the other files in `path` belong to the new
/// store.
pub(crate) fn create_without_leftover_check(
    path: &Path,
    identity: &Identity,
    bytes_max: usize,
) -> Result<(), OpenError> {
    let unusable = |error| OpenError::from_io(path, &error);
    if bytes_max < SMALL_COMMIT_BYTES {
        return Err(OpenError::NoRoom(
            path.into(),
            "the store's configured size is too small: raise store_max_mib".into(),
        ));
    }
    // An earlier process may have died while it created the store.
    match fs::remove_dir_all(path.join(NEW_STORE_TEMP_DIRECTORY)) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        removed => removed.map_err(unusable)?,
    }
    let build_directory =
        tempfile::Builder::new().prefix(NEW_STORE_TEMP_DIRECTORY).rand_bytes(0).tempdir_in(path).map_err(unusable)?;
    allocate_reader_table(build_directory.path()).map_err(unusable)?;
    build_data_file(build_directory.path(), identity, bytes_max).map_err(|error| match error {
        heed::Error::Io(error) => unusable(error),
        error => OpenError::Directory(path.into(), error.to_string()),
    })?;
    let install = || {
        journal::create(path, identity.store)?;
        sync(path)?;
        fs::rename(build_directory.path().join(DATA_FILE), path.join(DATA_FILE))
    };
    install().map_err(|error| {
        // The disk may be full, so free the space of the unused journal.
        let _ = fs::remove_file(path.join(journal::JOURNAL_FILE));
        unusable(error)
    })?;
    sync(path).map_err(unusable)
}

/// Fails if `path` holds files left over from a store whose data file is missing.
pub(crate) fn check_no_leftover_files(path: &Path) -> Result<(), OpenError> {
    let unusable = |error| OpenError::from_io(path, &error);
    for entry in fs::read_dir(path).map_err(unusable)? {
        let entry = entry.map_err(unusable)?;
        let name = entry.file_name();
        // An empty journal may be left from an interrupted creation of a store, because the journal
        // is created before the data file.
        let is_expected = name == LOCK_FILE
            || name == NEW_TOKEN_HASH_FILE
            || name == BOOTSTRAP_FILE
            || is_temporary_file_name(&name)
            || name == journal::JOURNAL_FILE && journal::is_unused(path).map_err(unusable)?;
        if entry.file_type().map_err(unusable)?.is_file() && !is_expected {
            let why = format!(
                "{} is there without the store that belongs to it (the database file {DATA_FILE}). A node that lost its \
                 votes must not rejoin with its old node ID: put {DATA_FILE} back, or move the directory aside and \
                 replace the node",
                name.display()
            );
            return Err(OpenError::Damaged(path.into(), why));
        }
    }
    Ok(())
}

/// Writes the LMDB data file of a new, empty store into `build_directory`.
fn build_data_file(build_directory: &Path, identity: &Identity, bytes_max: usize) -> heed::Result<()> {
    // LMDB gives a new file the kernel's page size, but keeps the page size of an existing file. So
    // write an empty file with `PAGE_BYTES`-byte pages first if the kernel's size differs.
    if rustix::param::page_size() != PAGE_BYTES {
        let mut file =
            private_files::open(fs::File::options().create_new(true).write(true), &build_directory.join(DATA_FILE))?;
        file.write_all(&empty_data_file_bytes())?;
    }
    let env = open_environment_with_raw_error(build_directory, Some(bytes_max))?;
    write_with_opener(&env, |opener, txn| Tables::create(opener, txn)?.write_identity(txn, identity))??;
    // LMDB alternates between two meta pages, one per commit. The integrity check expects each of
    // these two commits to have written its transaction number to the record `stamp`, so commit a
    // second time.
    write_with_opener(&env, |opener, txn| Tables::create(opener, txn)?.write_transaction_number(txn))??;
    env.prepare_for_closing().wait();
    Ok(())
}
