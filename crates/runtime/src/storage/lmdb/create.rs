//! Creates a store.
//!
//! A new store is built in a temporary directory, and its data file is moved into place when
//! complete. So an existing data file is never half initialized.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::file_names::FILE;
use super::layout::{PAGE, empty_file};
use super::map::{allocate_reader_table, commit_durably, map};
use super::schema::Tables;
use crate::storage::directory::{LOCK, sync};
use crate::storage::identity::Identity;
use crate::storage::space::reserve::SMALL_COMMIT_BYTES;
use crate::storage::{BOOTSTRAP_FILE, NEW_TOKEN_FILE, OpenError, journal};
use crate::util::private_files::{self, is_unfinished};
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::Path;

/// The directory in which a store is built.
const BUILT_IN: &str = "store.new";

/// Creates an empty store in the directory `path`, which must not hold any file of another store.
pub(crate) fn create(path: &Path, identity: &Identity, bytes_max: usize) -> Result<(), OpenError> {
    refuse_remains(path)?;
    create_beside_others(path, identity, bytes_max)
}

/// The same in a directory whose other files are known to belong to the new store.
pub(crate) fn create_beside_others(path: &Path, identity: &Identity, bytes_max: usize) -> Result<(), OpenError> {
    let unusable = |error| OpenError::from_io(path, &error);
    if bytes_max < SMALL_COMMIT_BYTES {
        return Err(OpenError::NoRoom(path.into(), "its configured size is too small: raise store_max_mib".into()));
    }
    // An earlier process may have died while it created the store.
    match fs::remove_dir_all(path.join(BUILT_IN)) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        removed => removed.map_err(unusable)?,
    }
    let place = tempfile::Builder::new().prefix(BUILT_IN).rand_bytes(0).tempdir_in(path).map_err(unusable)?;
    allocate_reader_table(place.path()).map_err(unusable)?;
    build(place.path(), identity, bytes_max).map_err(|error| match error {
        heed::Error::Io(error) => unusable(error),
        error => OpenError::Directory(path.into(), error.to_string()),
    })?;
    let move_to_place = || {
        journal::create(path)?;
        sync(path)?;
        fs::rename(place.path().join(FILE), path.join(FILE))
    };
    move_to_place().map_err(|error| {
        // The unused journal would occupy the room that is lacking.
        let _ = fs::remove_file(path.join(journal::FILE));
        unusable(error)
    })?;
    sync(path).map_err(unusable)
}

/// Fails if `path` holds a file that belongs to a store whose data file is missing.
pub(crate) fn refuse_remains(path: &Path) -> Result<(), OpenError> {
    let unusable = |error| OpenError::from_io(path, &error);
    for item in fs::read_dir(path).map_err(unusable)? {
        let item = item.map_err(unusable)?;
        let name = item.file_name();
        // The journal of a store is created before its data file.
        let is_expected = name == LOCK
            || name == NEW_TOKEN_FILE
            || name == BOOTSTRAP_FILE
            || is_unfinished(&name)
            || name == journal::FILE && journal::is_unused(path).map_err(unusable)?;
        if item.file_type().map_err(unusable)?.is_file() && !is_expected {
            let why = format!(
                "{} is there without the store that belongs to it ({FILE}). A node that lost its votes must not take part under its \
                 old number: bring the store back, or move the directory aside and replace the node",
                name.display()
            );
            return Err(OpenError::Damaged(path.into(), why));
        }
    }
    Ok(())
}

/// Builds the data file in `place`.
fn build(place: &Path, identity: &Identity, bytes_max: usize) -> heed::Result<()> {
    // LMDB gives a new file the page size of the kernel, but keeps that of an existing file.
    if rustix::param::page_size() != PAGE {
        let mut file = private_files::open(fs::File::options().create_new(true).write(true), &place.join(FILE))?;
        file.write_all(&empty_file())?;
    }
    let env = map(place, Some(bytes_max))?;
    let mut txn = env.write_txn()?;
    let tables = Tables::create(&env, &mut txn, identity.format)?;
    tables.write_identity(&mut txn, identity)?;
    commit_durably(&env, txn)?;
    // LMDB alternates between two meta pages. After a second commit each has its stamp.
    let mut txn = env.write_txn()?;
    tables.write_stamp(&mut txn)?;
    commit_durably(&env, txn)?;
    env.prepare_for_closing().wait();
    Ok(())
}
