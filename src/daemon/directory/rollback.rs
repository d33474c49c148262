//! Undoes the steps of an operation that has failed before it was committed. The checks cannot
//! foresee every failure: the size of a recovered store is known only once it is written, and
//! another program may fill the disk.

use super::inspect::StorePaths;
use super::origin::ORIGIN_FILE;
use crate::daemon::files;
use paxos_runtime::storage::STORE_FILE;
use paxos_runtime::storage::disk::DiskStore;
use paxos_runtime::storage::unused_directory::UnusedDirectory;
use paxos_store::Mvcc;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The changes that an operation has begun so far.
#[derive(Default)]
pub(super) struct Rollback {
    /// Whether the unfinished store of an earlier attempt was deleted. That cannot be undone.
    pub(super) has_deleted: bool,
    /// The directory to which the files of an earlier attempt were moved.
    pub(super) moved_to: Option<PathBuf>,
    /// The directory of the new store, as it was before that store was created.
    pub(super) created_in: Option<UnusedDirectory>,
    /// Whether etcd's files were linked or copied.
    pub(super) has_linked: bool,
}

/// Lists the files of the store in `data`, in a safe order for removal. The database comes first,
/// since no node starts without it. The origin file comes last, since it marks the remaining files
/// as leftovers of a recovery.
pub(super) fn store_files_in_removal_order(data: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(data)?.map(|file| Ok(file?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.is_file());
    paths.sort_by_key(|path| (!path.ends_with(STORE_FILE), path.ends_with(ORIGIN_FILE)));
    Ok(paths)
}

impl Rollback {
    /// Undoes the changes, the latest first. `building` is the new store, if it is open. Returns
    /// whether the directories are as they were before the operation.
    pub(super) fn run(self, paths: &StorePaths, building: Option<DiskStore<Mvcc>>) -> io::Result<bool> {
        let StorePaths { new, etcd, .. } = paths;
        if let Some(etcd) = etcd.as_ref().filter(|_| self.has_linked) {
            etcd.link_directories().iter().try_for_each(|it| files::remove(it))?;
        }
        match self.created_in {
            // `member/paxos.new` belongs to this start alone, and its store may be closed already.
            Some(_) if etcd.is_some() => files::remove(new)?,
            Some(unused) => unused.restore(building, Some(ORIGIN_FILE))?,
            None => {}
        }
        match self.moved_to.filter(|aside| aside.symlink_metadata().is_ok()) {
            Some(aside) if etcd.is_some() => files::rename_durably(&aside, new)?,
            Some(aside) => {
                for file in store_files_in_removal_order(&aside)?.iter().rev() {
                    files::rename_durably(file, &new.join(file.file_name().unwrap_or_default()))?;
                }
                fs::remove_dir(aside)?;
            }
            None => {}
        }
        Ok(!self.has_deleted)
    }
}
