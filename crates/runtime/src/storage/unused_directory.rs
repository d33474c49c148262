//! Undoes the creation of a store that could not be completed. The size of a recovered store is
//! known only once it is written, so the checks before it cannot rule out a full disk.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::directory::{is_in_use, sync};
use super::disk::DiskStore;
use super::journal::JOURNAL_FILE;
use super::lmdb::file_names::DATA_FILE;
use super::location::nearest_existing_ancestor;
use crate::machine::RuntimeMachine;
use std::fs::{self, Permissions};
use std::io;
use std::path::{Path, PathBuf};

/// The state of a directory before a store is created in it.
pub struct UnusedDirectory {
    path: PathBuf,
    /// The directory and those of its ancestors that did not exist, the innermost first.
    missing: Vec<PathBuf>,
    /// The files that were there, such as the result of `node token`.
    files: Vec<PathBuf>,
    permissions: Option<Permissions>,
}

fn regular_files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_file()).collect()
}

impl UnusedDirectory {
    /// Records the state of `path`, which has no store and may not exist.
    pub fn record(path: &Path) -> UnusedDirectory {
        let missing = path.ancestors().take_while(|it| !it.as_os_str().is_empty() && !it.exists());
        UnusedDirectory {
            path: path.into(),
            missing: missing.filter(|it| it.file_name().is_some()).map(|it| it.components().collect()).collect(),
            files: regular_files(path),
            permissions: path.metadata().ok().map(|it| it.permissions()),
        }
    }

    /// Removes what was created since [`UnusedDirectory::record`]. `store` is the new store, or
    /// `None` if it could not be opened. The file `last`, if any, is removed last: after a crash it
    /// shows what the remaining files are.
    pub fn restore<M: RuntimeMachine>(self, store: Option<DiskStore<M>>, last: Option<&str>) -> io::Result<()> {
        let UnusedDirectory { path, missing, files, permissions } = self;
        // An open store holds the directory's lock. Without it, the files may be another process's.
        if store.is_none() && (is_in_use(&path) || path.join(DATA_FILE).exists()) {
            return Err(io::Error::other("it holds a store that this process has not opened"));
        }
        let mut created = regular_files(&path);
        // An empty journal of an earlier attempt has become part of this store.
        created.retain(|file| !files.contains(file) || store.is_some() && file.ends_with(JOURNAL_FILE));
        // The database goes first, since no node starts without it.
        created.sort_by_key(|file| (!file.ends_with(DATA_FILE), last.is_some_and(|last| file.ends_with(last))));
        created.iter().try_for_each(fs::remove_file)?;
        drop(store);
        missing.iter().filter(|directory| directory.exists()).try_for_each(fs::remove_dir)?;
        // Opening a store makes its directory private.
        if let Some(permissions) = permissions.filter(|it| path.metadata().is_ok_and(|now| now.permissions() != *it)) {
            fs::set_permissions(&path, permissions)?;
        }
        sync(nearest_existing_ancestor(&path))
    }
}
