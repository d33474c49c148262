//! Moves the files of a damaged store into a subdirectory, and creates an empty store in their
//! place. Each function can safely be repeated after a crash.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::directory::sync;
use super::identity::Identity;
use super::lmdb::{create, file_names};
use super::space::full_disk::free_disk_bytes;
use super::space::reserve;
use super::{OpenError, journal, location};
use crate::util::private_files;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

/// The name of the subdirectory into which a repair moves the damaged files. That subdirectory is
/// itself a complete data directory.
pub(crate) const DAMAGED_FILES_DIRECTORY: &str = "damaged";
/// The temporary name of [`DAMAGED_FILES_DIRECTORY`], until all files have been moved into it.
pub(crate) const TEMPORARY_DIRECTORY: &str = "damaged.new";
const STORE_FILES: [&str; 3] = [journal::JOURNAL_FILE, file_names::READER_TABLE_FILE, file_names::DATA_FILE];

/// Whether the disk has space for a second store as large as the one in `path`.
pub(crate) fn has_space_for_second_store(path: &Path) -> bool {
    let bytes: u64 =
        STORE_FILES.iter().filter_map(|file| fs::metadata(path.join(file)).ok()).map(|file| file.len()).sum();
    free_disk_bytes(path) >= bytes + reserve::INITIAL_RESERVE_BYTES as u64
}

/// Whether something already has the name of the subdirectory for the damaged files. A broken
/// symbolic link counts, because a directory cannot be renamed onto it.
pub(crate) fn has_files_aside(path: &Path) -> bool {
    !path.join(DAMAGED_FILES_DIRECTORY).symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

/// Fails unless the store's files in `path` can be moved into a subdirectory. Changes nothing.
pub(crate) fn check_can_move_aside(path: &Path) -> Result<(), String> {
    let aside = path.join(TEMPORARY_DIRECTORY);
    location::check_writable_directory(&aside)?;
    location::check_removable(&aside)?;
    if aside.is_symlink() {
        return Err(format!("{} is a symbolic link. Move it out of the data directory", aside.display()));
    }
    STORE_FILES.iter().try_for_each(|file| location::check_removable(&path.join(file)))?;
    location::check_free_inodes(path, 0)
}

/// Performs the first step of moving a damaged store aside: creates the temporary subdirectory, and
/// copies the small files named in `copied` into it. Does not change the store.
pub(crate) fn prepare_move_aside(path: &Path, copied: &[&str]) -> io::Result<()> {
    let aside = path.join(TEMPORARY_DIRECTORY);
    private_files::create_directory(&aside)?;
    for file in copied {
        let from = path.join(file);
        let to = aside.join(file);
        // An earlier attempt may have left a hard link. Copying onto it would truncate the
        // original.
        ignore_not_found(fs::remove_file(&to))?;
        // Prefer a hard link, which works even if the file is unreadable. It is as good as a copy,
        // because these files are replaced and never edited.
        ignore_not_found(fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).and_then(|_| sync(&to))))?;
    }
    sync(&aside).and_then(|()| sync(path))
}

/// Moves the store's files into the subdirectory that [`prepare_move_aside`] created. Then creates
/// an empty store with `identity` in `path`.
pub(crate) fn finish_move_aside(path: &Path, identity: &Identity, bytes_max: usize) -> Result<(), OpenError> {
    let aside = path.join(TEMPORARY_DIRECTORY);
    let move_files = || {
        if aside.try_exists()? {
            STORE_FILES.iter().try_for_each(|file| ignore_not_found(fs::rename(path.join(file), aside.join(file))))?;
            sync(&aside).and_then(|()| sync(path))?;
            fs::rename(&aside, path.join(DAMAGED_FILES_DIRECTORY))?;
        }
        sync(path)?;
        path.join(file_names::DATA_FILE).try_exists()
    };
    let is_created = move_files().map_err(|error| OpenError::from_io(path, &error))?;
    if is_created { Ok(()) } else { create::create_without_leftover_check(path, identity, bytes_max) }
}

fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
