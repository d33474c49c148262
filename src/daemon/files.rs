//! File operations for data directories. Each change is durable when its function returns.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use paxos_runtime::util::private_files::{NewFile, create_directory};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The unit in which a file is copied, in bytes. A chunk of zeros becomes a hole in the copy.
const COPY_CHUNK_BYTES: usize = 64 << 10;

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

/// Calls `visit` with the offset and the bytes of each chunk of the file `path` that is not all
/// zeros. Returns the length of the file.
fn for_each_chunk_with_data(path: &Path, mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>) -> io::Result<u64> {
    let file = File::open(path)?;
    let zeros = vec![0; COPY_CHUNK_BYTES];
    let mut chunk = Vec::with_capacity(COPY_CHUNK_BYTES);
    let mut offset = 0;
    while (&file).take(COPY_CHUNK_BYTES as u64).read_to_end(&mut chunk)? > 0 {
        if !zeros.starts_with(&chunk) {
            visit(offset, &chunk)?;
        }
        offset += chunk.len() as u64;
        chunk.clear();
    }
    Ok(offset)
}

/// Returns the disk space, in bytes, that [`hard_link_or_copy`] needs to copy the file `path`.
pub(super) fn bytes_of_copy(path: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for_each_chunk_with_data(path, |_, chunk| {
        bytes += chunk.len() as u64;
        Ok(())
    })?;
    Ok(bytes)
}

/// Hard-links the file `from` to the unused path `to`, and creates the missing parents of `to`.
/// Copies the file if the file system cannot link it. The copy is sparse, because etcd preallocates
/// 64 MB for each segment of its WAL.
pub fn hard_link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    to.parent().map_or(Ok(()), create_directory_durably)?;
    fs::hard_link(from.canonicalize()?, to).or_else(|_| {
        let copy = NewFile::in_data_directory(to)?;
        let length = for_each_chunk_with_data(from, |offset, chunk| copy.as_file().write_all_at(chunk, offset))?;
        copy.as_file().set_len(length)?;
        copy.finish(false)
    })?;
    File::open(to)?.sync_all().and_then(|()| sync_parent(to))
}

/// Returns an unused path in `folder`: `name`, or else `name-2`, `name-3` and so on.
pub fn find_unused_path(folder: &Path, name: &str) -> PathBuf {
    let numbered = (2..u32::MAX).map(|number| folder.join(format!("{name}-{number}")));
    std::iter::once(folder.join(name))
        .chain(numbered)
        .find(|path| !path.exists() && !path.is_symlink())
        .unwrap_or_default()
}
