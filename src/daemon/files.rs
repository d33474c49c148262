//! File operations for data directories. Each change is durable when its function returns.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use crate::private_files::{NewFile, create_directory};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Syncs the directory that holds `path`.
fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.with_file_name("."))?.sync_all()
}

/// Replaces the file `path` atomically, unless it already contains `bytes`.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if file_contents_equal(path, bytes) {
        return Ok(());
    }
    let mut file = NewFile::in_data_directory(path)?;
    file.write_all(bytes)?;
    file.finish(true)
}

/// Returns whether the file `path` contains exactly `bytes`.
pub fn file_contents_equal(path: &Path, bytes: &[u8]) -> bool {
    path.metadata().is_ok_and(|it| it.len() == bytes.len() as u64) && fs::read(path).is_ok_and(|it| it == bytes)
}

/// Creates the folder `path` with its missing parents.
pub fn create_directory_durably(path: &Path) -> io::Result<()> {
    let missing = Vec::from_iter(path.ancestors().take_while(|it| !it.as_os_str().is_empty() && !it.exists()));
    create_directory(path)?;
    missing.into_iter().try_for_each(sync_parent)
}

/// Renames a file or directory within one file system.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).and_then(|()| sync_parent(to))
}

/// Removes a file or a folder, if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path)?,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        _ => fs::remove_file(path)?,
    }
    sync_parent(path)
}

/// Hard-links a file, or all files of a directory, to the path `to`, which must be unused. Copies
/// the files if the file system cannot link them.
pub fn hard_link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        create_directory_durably(to)?;
        return fs::read_dir(from)?
            .try_for_each(|it| it.and_then(|it| hard_link_or_copy(&it.path(), &to.join(it.file_name()))));
    }
    fs::hard_link(from.canonicalize()?, to).or_else(|_| {
        let mut copy = NewFile::in_data_directory(to)?;
        io::copy(&mut File::open(from)?, &mut copy)?;
        copy.finish(false)
    })?;
    File::open(to)?.sync_all().and_then(|()| sync_parent(to))
}

/// Returns an unused path in `folder`: `name`, or else `name-2`, `name-3` and so on.
pub fn find_unused_path(folder: &Path, name: &str) -> PathBuf {
    let numbered = (2..u32::MAX).map(|number| folder.join(format!("{name}-{number}")));
    std::iter::once(folder.join(name)).chain(numbered).find(|path| !path.exists()).unwrap_or_default()
}
