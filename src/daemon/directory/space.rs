//! Checks that each file system has space for what an operation puts on it. `member`, its
//! subdirectories and etcd's WAL may all be on different ones. Nothing is written.

use super::etcd_files::{EtcdData, EtcdDirectory};
use super::inspect::StorePaths;
use super::permissions::nothing_changed;
use crate::daemon::files::bytes_of_copy;
use paxos_runtime::storage::location::{
    check_free_inodes, is_same_file_system, is_same_mount, nearest_existing_ancestor,
};
use paxos_runtime::storage::{BOOTSTRAP_FILE, STORE_FILE, free_bytes_required_for_store, free_disk_bytes};
use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The unit of [`MetadataExt::blocks`], in bytes.
const STAT_BLOCK_BYTES: u64 = 512;

/// The space for the files of an empty store, in bytes. A store runs without its reserve.
const EMPTY_STORE_BYTES: u64 = 3 << 19;

fn shortage_message(what: &str, needed: u64, place: &Path, free: u64, note: &str) -> String {
    format!(
        "{what} needs more than {} MiB, and the file system of {} has {} MiB of free space{note}. Free some space \
         there, or enlarge that file system",
        needed.div_ceil(1 << 20),
        place.display(),
        free >> 20
    )
}

/// Fails unless an empty store can be created in `store`. A first start that failed halfway would
/// leave the files that keep etcd from starting there.
pub(crate) fn check_space_for_first_start(store: &Path) -> Result<(), String> {
    let volume = nearest_existing_ancestor(store);
    let free = free_disk_bytes(volume);
    if free < EMPTY_STORE_BYTES {
        return Err(nothing_changed(shortage_message("a new store", EMPTY_STORE_BYTES, volume, free, "")));
    }
    Ok(())
}

/// Fails unless a recovered store fits whose keys and history take `bytes` bytes of pages.
///
/// `Step::FillNewStore` checks again before the new store is activated, because other programs may
/// use the file system meanwhile.
pub(super) fn check_space_for_recovery(StorePaths { new, etcd, .. }: &StorePaths, bytes: u64) -> Result<(), String> {
    let place = etcd.as_ref().map_or(new, |etcd| &etcd.member);
    // `--force-new-cluster` deletes an unfinished store before it starts over.
    let is_discarded = etcd.is_some() && !new.join(BOOTSTRAP_FILE).exists();
    let freed = new.join(STORE_FILE).metadata().ok().filter(|_| is_discarded).map_or(0, |file| file.len());
    let needed = free_bytes_required_for_store(bytes);
    let free = free_disk_bytes(nearest_existing_ancestor(place)).saturating_add(freed);
    if needed >= free {
        return Err(shortage_message("the new store", needed, place, free, ""));
    }
    check_free_inodes(place, 0)
}

/// Fails unless `store` can import `seed_bytes` bytes from etcd's files. `to_link` is etcd's data
/// if `Step::LinkSeed` is still to run on it.
pub(super) fn check_space_for_import(
    directory: &EtcdDirectory,
    store: &Path,
    seed_bytes: u64,
    to_link: Option<&EtcdData>,
) -> Result<(), String> {
    let member = &directory.member;
    let links = to_link.map_or(Ok(Vec::new()), |data| data.planned_links(directory)).map_err(|it| it.to_string())?;
    let (linked, copied): (Vec<&PathBuf>, Vec<&PathBuf>) =
        links.iter().map(|link| &link.original).partition(|original| is_same_mount(original, member));
    let mut copied_bytes = 0;
    for file in &copied {
        copied_bytes += bytes_of_copy(file)
            .map_err(|error| format!("{} cannot be read: {error}. Run as the user who owns it", file.display()))?;
    }
    let leftovers = Vec::from_iter(directory.link_directories().into_iter().filter(|_| to_link.is_some()));
    let free_in_member = free_disk_bytes(member).saturating_add(bytes_freed_by_deleting(&leftovers, member));

    // The store is filled only after etcd's original files are deleted.
    let volume = nearest_existing_ancestor(store);
    let mut deleted = directory.original_files().map_err(|error| error.to_string())?;
    deleted.retain(|file| !linked.contains(&file));
    let is_shared = is_same_file_system(volume, member);
    let free = if is_shared { free_in_member } else { free_disk_bytes(volume) };
    let free = free.saturating_add(bytes_freed_by_deleting(&deleted, volume));
    let shared_bytes = if is_shared { copied_bytes } else { 0 };
    let needed = free_bytes_required_for_store(seed_bytes) + shared_bytes;
    let copies = copied.first().and_then(|file| file.parent()).map_or(String::new(), |folder| {
        format!(
            ". That includes {} MiB for copies of etcd's files, because {} is on another mount",
            copied_bytes.div_ceil(1 << 20),
            folder.display()
        )
    });
    if needed >= free {
        return Err(shortage_message("the new store", needed, volume, free, if is_shared { &copies } else { "" }));
    }
    if copied_bytes > free_in_member {
        return Err(shortage_message("keeping etcd's files", copied_bytes, member, free_in_member, &copies));
    }
    // On tmpfs, even a hard link takes an inode.
    check_free_inodes(store, if is_shared { links.len() as u64 } else { 0 })
}

/// Returns how many bytes become free on the file system of `volume` when the files and directories
/// `paths` are deleted. A file that has another hard link elsewhere frees nothing.
fn bytes_freed_by_deleting(paths: &[PathBuf], volume: &Path) -> u64 {
    let mut names_by_inode = BTreeMap::<u64, Vec<Metadata>>::new();
    let mut pending = paths.to_vec();
    while let Some(path) = pending.pop() {
        let Ok(found) = path.symlink_metadata() else { continue };
        if found.is_dir() {
            pending.extend(fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
        } else if path.parent().is_some_and(|folder| is_same_file_system(folder, volume)) {
            names_by_inode.entry(found.ino()).or_default().push(found);
        }
    }
    let freed = names_by_inode.values().filter(|names| names.len() as u64 == names[0].nlink());
    freed.map(|names| names[0].blocks() * STAT_BLOCK_BYTES).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_frees_space_only_on_its_file_system_and_with_its_last_link() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let wal = [directory.join("0.wal")];
        fs::write(&wal[0], [1; 8192]).unwrap();
        let bytes = bytes_freed_by_deleting(&wal, directory);
        assert!(bytes > 0);
        assert_eq!(bytes_freed_by_deleting(&wal, Path::new("/dev")), 0);
        fs::hard_link(&wal[0], directory.join("kept")).unwrap();
        assert_eq!(bytes_freed_by_deleting(&wal, directory), 0);
        assert_eq!(bytes_freed_by_deleting(&[directory.into()], directory), bytes);
    }
}
