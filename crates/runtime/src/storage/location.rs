//! Examines the place where an operation will put or move files: its mount, its symbolic links, its
//! permissions and its free space. Nothing is written. Each error names a cause and a remedy.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::directory::LOCK_FILE;
use super::journal;
use super::lmdb::file_names::{DATA_FILE, READER_TABLE_FILE};
use super::space::estimates::free_bytes_required_for_store;
use super::space::full_disk::free_disk_bytes;
use super::space::reserve::SMALL_COMMIT_BYTES;
use crate::platform;
use rustix::fs::{Access, AtFlags, CWD, Mode, StatVfsMountFlags, accessat};
use rustix::io::Errno;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The directory that a file system keeps at its root. Its presence does not mean that the
/// directory is in use.
pub const LOST_AND_FOUND: &str = "lost+found";
/// An upper bound on the number of files and directories that a new data directory needs.
const NEW_STORE_INODES: u64 = 32;

/// Returns `path` if it exists, or else its nearest ancestor that does. That is the file system on
/// which `path` would be created.
pub fn nearest_existing_ancestor(path: &Path) -> &Path {
    path.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."))
}

/// Whether both paths lead to the same file or directory, perhaps through links or bind mounts.
pub fn is_same_file(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    id(one).is_some_and(|one| Some(one) == id(other))
}

/// Whether both paths are on one file system, and so share their free space.
pub fn is_same_file_system(one: &Path, other: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
    device(one).is_some_and(|one| Some(one) == device(other))
}

/// Whether both paths are on one mount. A file can be renamed or hard-linked only within a mount,
/// even if another mount shows the same file system.
pub fn is_same_mount(one: &Path, other: &Path) -> bool {
    match platform::mount_id(one).zip(platform::mount_id(other)) {
        Some((one, other)) => one == other,
        // On overlayfs, only the device number of a directory identifies the file system.
        None => {
            let directory = |path: &Path| {
                let mut path = path.canonicalize().unwrap_or_else(|_| path.into());
                if !path.is_dir() {
                    path.pop();
                }
                path
            };
            is_same_file_system(&directory(one), &directory(other))
        }
    }
}

/// Fails if `path` or one of its ancestors is a symbolic link whose target is missing.
pub fn check_no_broken_link(path: &Path) -> Result<(), String> {
    let is_broken = |part: &&Path| {
        part.is_symlink() && part.metadata().is_err_and(|error| error.kind() != ErrorKind::PermissionDenied)
    };
    // Drop a final slash, with which the system would follow the link.
    let Some(link) = path.components().as_path().ancestors().find(is_broken) else { return Ok(()) };
    Err(format!(
        "{} is a symbolic link to {}, which does not exist. Mount the disk that holds the target, or correct the link",
        link.display(),
        fs::read_link(link).unwrap_or_default().display()
    ))
}

/// Whether `path` is on a file system that is mounted read-only.
pub fn is_read_only(path: &Path) -> bool {
    rustix::fs::statvfs(path).is_ok_and(|status| status.f_flag.contains(StatVfsMountFlags::RDONLY))
}

fn check_access(path: &Path, access: Access) -> Result<(), String> {
    accessat(CWD, path, access, AtFlags::empty()).map_err(|error| {
        let remedy = match error {
            Errno::ROFS => "Mount its file system read-write",
            _ => "Run as the user who owns it, or correct its owner and its permissions",
        };
        format!("{} cannot be written: {error}. {remedy}", path.display())
    })
}

/// Fails unless this process can create files in the directory `path`, which may not exist yet.
pub fn check_writable_directory(path: &Path) -> Result<(), String> {
    check_no_broken_link(path)?;
    let existing = nearest_existing_ancestor(path);
    if !existing.is_dir() {
        return Err(format!("{} is not a directory. Move it aside, or choose another path", existing.display()));
    }
    check_access(existing, Access::WRITE_OK | Access::EXEC_OK)
}

/// Fails unless this process can open the store in `path` for writing, or create one there.
pub fn check_writable_store(path: &Path) -> Result<(), String> {
    check_writable_directory(path)?;
    let files = [DATA_FILE, READER_TABLE_FILE, journal::JOURNAL_FILE, LOCK_FILE].map(|name| path.join(name));
    files.iter().filter(|file| file.exists()).try_for_each(|file| check_access(file, Access::WRITE_OK))
}

/// Fails if `path` exists, and this process cannot rename, replace or delete it.
pub fn check_removable(path: &Path) -> Result<(), String> {
    if path.symlink_metadata().is_err() {
        return Ok(());
    }
    let parent = nearest_existing_ancestor(path.parent().unwrap_or(path));
    check_writable_directory(parent)?;
    if path.is_symlink() {
        return Ok(());
    }
    if !is_same_mount(path, parent) {
        return Err(format!(
            "{} is a mount point, so it cannot be moved or replaced. Unmount it, and keep its contents in {} itself",
            path.display(),
            parent.display()
        ));
    }
    // In a directory with the sticky bit, such as `/tmp`, a user cannot remove others' files.
    let is_sticky = rustix::fs::stat(parent).is_ok_and(|it| Mode::from_raw_mode(it.st_mode).contains(Mode::SVTX));
    if is_sticky { check_access(path, Access::WRITE_OK) } else { Ok(()) }
}

/// Fails unless the file system on which `path` is, or would be created, has inodes for a new store
/// and for `other_files` more files.
pub fn check_free_inodes(path: &Path, other_files: u64) -> Result<(), String> {
    let existing = nearest_existing_ancestor(path);
    let needed = NEW_STORE_INODES + other_files;
    match rustix::fs::statvfs(existing) {
        // A file system without a fixed number of inodes reports none at all.
        Ok(status) if status.f_files > 0 && status.f_favail < needed => Err(format!(
            "the new store needs {needed} free inodes, and the file system of {} has {}. Delete some files there, or \
             enlarge it",
            existing.display(),
            status.f_favail
        )),
        _ => Ok(()),
    }
}

/// Fails unless this process can create an empty store in the directory `path`, with its reserve
/// and with space for a first write.
pub fn check_can_create_store(path: &Path) -> Result<(), String> {
    check_writable_store(path)?;
    let needed = free_bytes_required_for_store(0) + SMALL_COMMIT_BYTES as u64;
    let free = free_disk_bytes(nearest_existing_ancestor(path));
    if free < needed {
        return Err(format!(
            "there is no space for a store: it needs at least {} MiB, and the file system of {} has {} MiB of free \
             space. Free some space, or choose another directory",
            needed.div_ceil(1 << 20),
            path.display(),
            free >> 20
        ));
    }
    check_free_inodes(path, 0)
}
