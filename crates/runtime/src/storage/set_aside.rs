//! Moves the files of a damaged store into a subdirectory, and creates its successor. Each function
//! can be repeated after a crash.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::directory::sync;
use super::identity::Identity;
use super::lmdb::{create, file_names};
use super::space::full_disk::free_bytes;
use super::space::reserve;
use super::{OpenError, journal};
use crate::util::private_files;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

/// The subdirectory. It is a data directory itself.
pub(crate) const DIRECTORY: &str = "damaged";
/// Its name until it has all files.
const UNFINISHED: &str = "damaged.new";
const MOVED: [&str; 3] = [journal::FILE, file_names::READERS, file_names::FILE];

/// Whether the disk has space for a store of the size of that in `path`.
pub(crate) fn second_store_fits(path: &Path) -> bool {
    let bytes: u64 = MOVED.iter().filter_map(|file| fs::metadata(path.join(file)).ok()).map(|file| file.len()).sum();
    free_bytes(path) >= bytes + reserve::BYTES as u64
}

/// Makes the subdirectory, with copies of the small files `copied`. The store stays as it is.
pub(crate) fn prepare(path: &Path, copied: &[&str]) -> io::Result<()> {
    let aside = path.join(UNFINISHED);
    private_files::create_directory(&aside)?;
    for file in copied {
        let from = path.join(file);
        let to = aside.join(file);
        // Copying onto the link of an earlier attempt would truncate the original.
        unless_missing(fs::remove_file(&to))?;
        // A link also keeps a file that cannot be read. These files are replaced, never edited.
        unless_missing(fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).and_then(|_| sync(&to))))?;
    }
    sync(&aside).and_then(|()| sync(path))
}

/// Moves the store into the prepared subdirectory, and creates an empty one with `identity`.
pub(crate) fn finish(path: &Path, identity: &Identity, bytes_max: usize) -> Result<(), OpenError> {
    let aside = path.join(UNFINISHED);
    let move_files = || {
        if aside.try_exists()? {
            MOVED.iter().try_for_each(|file| unless_missing(fs::rename(path.join(file), aside.join(file))))?;
            sync(&aside).and_then(|()| sync(path))?;
            fs::rename(&aside, path.join(DIRECTORY))?;
        }
        sync(path)?;
        path.join(file_names::FILE).try_exists()
    };
    let is_created = move_files().map_err(|error| OpenError::from_io(path, &error))?;
    if is_created { Ok(()) } else { create::create_beside_others(path, identity, bytes_max) }
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
