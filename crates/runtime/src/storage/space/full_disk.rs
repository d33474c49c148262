//! Finds out whether a disk is full: from an error, or by writing to the disk.
//!
//! The module [`super::reserve`] reserves space for small commits on a full disk. The module
//! [`super::budget`] decides which commits a store still accepts.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use crate::host;
use std::io::{self, ErrorKind, Write};
use std::path::Path;

/// An upper bound, in bytes, on the space that a file system reserves temporarily during a write.
const FILE_SYSTEM_WRITE_SLACK_BYTES: u64 = 8 << 20;

/// Whether `error` means that the disk is full, a quota is exceeded, or a file has reached its
/// maximum size.
pub(crate) fn is_disk_full_error(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge)
}

/// Whether LMDB returned `error` for a transaction of `bytes` bytes because the disk of `path` is
/// full.
///
/// LMDB reports an input/output error when only some of a transaction's pages could be written.
/// That error does not name the cause. The disk may have space for a few more blocks even so: ext4
/// and XFS hold some back during a write, and release them after it. So the disk counts as full
/// unless it has space for the transaction and for [`FILE_SYSTEM_WRITE_SLACK_BYTES`].
///
/// The store can continue after such an error: LMDB aborts a transaction whose pages were not all
/// written and synced, and no committed data uses those pages. The exception is a failed write of a
/// meta page, after which LMDB refuses every later transaction.
pub(crate) fn is_lmdb_disk_full_error(path: &Path, error: &io::Error, bytes: u64) -> bool {
    const EIO: i32 = 5;
    let lacks_space = || {
        free_disk_bytes(path) < 2 * bytes + FILE_SYSTEM_WRITE_SLACK_BYTES
            || probe_free_space(path, 1).is_err_and(|error| is_disk_full_error(&error))
    };
    is_disk_full_error(error) || error.raw_os_error() == Some(EIO) && lacks_space()
}

/// Fails if the disk of `path` has no space for `bytes` bytes.
///
/// The function writes that many bytes to a temporary file, because no system call takes quotas,
/// reserved blocks and thin volumes into account. If the file system already reports too little
/// free space, the function fails without writing, so as not to take the remaining space from other
/// programs.
pub(crate) fn probe_free_space(path: &Path, bytes: u64) -> io::Result<()> {
    const PROBE_CHUNK_BYTES: usize = 16 << 10;
    if free_disk_bytes(path) < bytes {
        return Err(ErrorKind::StorageFull.into());
    }
    let mut file = tempfile::tempfile_in(path)?;
    for _ in 0..bytes.div_ceil(PROBE_CHUNK_BYTES as u64) {
        file.write_all(&incompressible_bytes(PROBE_CHUNK_BYTES))?;
    }
    file.sync_all()
}

/// The free bytes that the file system of `path` reports for this process, or `u64::MAX` if
/// unknown. This ignores thin provisioning and some quotas.
pub fn free_disk_bytes(path: &Path) -> u64 {
    if let Some(host) = host::simulated() {
        return host.free_disk_bytes(path);
    }
    rustix::fs::statvfs(path).map_or(u64::MAX, |status| status.f_bavail.saturating_mul(status.f_frsize))
}

/// Returns random bytes, which take their full size on disk even if the file system compresses
/// files.
pub(crate) fn incompressible_bytes(bytes: usize) -> Vec<u8> {
    let mut filled = vec![0; bytes];
    rand::fill(&mut filled[..]);
    filled
}
