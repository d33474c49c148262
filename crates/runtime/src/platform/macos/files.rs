//! File system types, disk block allocation, and the page cache.

use super::c_status_to_io_result;
use rustix::fs::{CWD, CloneFlags, StatFs, statfs};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

/// On macOS, a write with `O_DSYNC` reaches only the drive's cache.
pub(crate) const DSYNC_IS_DURABLE: bool = false;

fn file_system_type(status: &StatFs) -> String {
    status.f_fstypename.iter().take_while(|byte| **byte != 0).map(|byte| char::from(*byte as u8)).collect()
}

pub(crate) fn is_on_copy_on_write_file_system(path: &Path) -> bool {
    statfs(path).is_ok_and(|status| file_system_type(&status) == "apfs")
}

pub(crate) fn network_file_system(path: &Path) -> Option<String> {
    statfs(path)
        .ok()
        .filter(|status| status.f_flags & libc::MNT_LOCAL as u32 == 0)
        .map(|status| file_system_type(&status))
}

/// macOS has no bind mounts, so the device number identifies a mount.
pub(crate) fn mount_id(path: &Path) -> Option<u64> {
    rustix::fs::stat(path).ok().map(|status| status.st_dev as u64)
}

/// Allocates disk blocks only for the part of the range that is beyond the end of the file. This
/// does not use rustix's `fallocate`, which would truncate a file that is longer than the range.
pub(crate) fn allocate_disk_blocks(file: &File, at: u64, bytes: u64) -> rustix::io::Result<()> {
    let missing = (at + bytes) as i64 - rustix::fs::fstat(file)?.st_size;
    if missing <= 0 {
        return Ok(());
    }
    let mut request = libc::fstore_t {
        fst_flags: libc::F_ALLOCATEALL,
        fst_posmode: libc::F_PEOFPOSMODE,
        fst_offset: 0,
        fst_length: missing,
        fst_bytesalloc: 0,
    };
    // SAFETY: this command reads and writes one `fstore_t`.
    let allocated =
        c_status_to_io_result(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_PREALLOCATE, &raw mut request) });
    match allocated.map_err(|error| Errno::from_io_error(&error)) {
        Ok(()) => rustix::fs::ftruncate(file, at + bytes),
        Err(None | Some(Errno::NOTSUP | Errno::INVAL)) => Err(Errno::OPNOTSUPP),
        Err(Some(error)) => Err(error),
    }
}

pub(crate) fn clone_file(from: &Path, to: &Path) -> io::Result<()> {
    Ok(rustix::fs::fclonefileat(File::open(from)?, CWD, to, CloneFlags::empty())?)
}

/// Opens a file with caching turned off. Unlike on Linux, pages that are already in the page cache
/// are still read from there.
pub(crate) fn open_uncached(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    rustix::fs::fcntl_nocache(&file, true)?;
    Ok(file)
}

/// Does nothing: macOS has no `posix_fadvise`.
pub(crate) fn evict_from_page_cache(_file: &File, _at: u64, _bytes: u64) -> io::Result<()> {
    Ok(())
}
