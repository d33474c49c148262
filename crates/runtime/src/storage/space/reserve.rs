//! The reserve: a file that occupies disk space, and is deleted when the disk is full.
//!
//! Deleting it frees enough space for small commits: changes of ballots and counters, log entries
//! that add no client data (such as deletes), and moving an entry from the log into the snapshot
//! (compaction). Compaction in turn frees space for further commits. So the node still accepts
//! deletes on a disk that other programs have filled. The reserve also holds space for the writes
//! that the leader has already proposed, because the deletes wait behind them in the log.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::full_disk::{free_disk_bytes, incompressible_bytes};
use crate::platform;
use crate::storage::{OpenError, journal};
use crate::util::private_files;
use rustix::io::Errno;
use std::fs;
use std::io::{self, Write};
use std::path::Path;

pub(crate) const RESERVE_FILE_NAME: &str = "reserve";
/// An upper bound on the disk space for a commit that changes only a few pages.
pub(crate) const SMALL_COMMIT_BYTES: usize = 256 << 10;
/// How many bytes of the reserve file are filled with data, so that deleting the file frees space
/// even on a thin-provisioned volume. The rest is only allocated with `fallocate`, which reserves
/// nothing on such a volume. (Where `fallocate` is unsupported, the whole file is filled.)
///
/// The freed space must suffice for one small commit that also moves all records of a full
/// write-ahead journal into LMDB. Those records may take twice as many bytes in LMDB, hence the
/// factor 2.
const RESERVE_PREFILLED_BYTES: usize = 2 * journal::INITIAL_FILE_BYTES + SMALL_COMMIT_BYTES;
/// The disk space that is reserved for log compaction: enough to move two log entries of the
/// largest size into the snapshot. Each takes 1 MiB in the snapshot, plus 1 MiB for its result,
/// which the client's session caches. Space for one entry would not do, because LMDB reuses the
/// pages that the first move frees only two commits later.
const RESERVE_BYTES_FOR_COMPACTION: usize = 4 << 20;
/// The bytes of the reserve file that are kept for deletes. Writes that add client data may not use
/// them.
pub(crate) const RESERVE_BYTES_FOR_DELETES: usize = RESERVE_PREFILLED_BYTES + RESERVE_BYTES_FOR_COMPACTION;
/// The reserve file holds space for at least this many bytes of log entries that are in flight from
/// the leader. That is enough for the largest entry under the default limits.
pub(crate) const IN_FLIGHT_ENTRY_BYTES_MIN: usize = 2 << 20;
/// The initial size of the reserve file.
pub(crate) const INITIAL_RESERVE_BYTES: usize = RESERVE_BYTES_FOR_DELETES + 2 * IN_FLIGHT_ENTRY_BYTES_MIN;

/// Returns how many bytes of in-flight log entries (already proposed by the leader) the reserve
/// file must have space for. The amount grows with the size of the write-ahead journal,
/// `journal_bytes`, because a large journal indicates heavy writes, with more entries in flight.
pub(crate) fn in_flight_entry_bytes(journal_bytes: usize) -> usize {
    (journal_bytes / 2).max(IN_FLIGHT_ENTRY_BYTES_MIN)
}

/// The size of the reserve in the directory `path`; 0 if there is none.
pub(crate) fn file_size_bytes(path: &Path) -> u64 {
    fs::metadata(path.join(RESERVE_FILE_NAME)).map_or(0, |file| file.len())
}

/// Creates the reserve file in the directory `path`, or extends it if it is too small. If the disk
/// lacks the space, fails and restores the file's previous size.
pub(crate) fn create(path: &Path) -> io::Result<()> {
    let file = path.join(RESERVE_FILE_NAME);
    let before = fs::metadata(&file).map_or(0, |metadata| metadata.len());
    if before >= INITIAL_RESERVE_BYTES as u64 {
        return Ok(());
    }
    // A new node must still be able to write its other files.
    if free_disk_bytes(path) < INITIAL_RESERVE_BYTES as u64 - before + SMALL_COMMIT_BYTES as u64 {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let mut options = fs::File::options();
    let mut opened = private_files::open(options.create(true).write(true).truncate(false), &file)?;
    let result = allocate_and_prefill_file(&mut opened);
    if result.is_err() {
        let _ = if before == 0 { fs::remove_file(&file) } else { opened.set_len(before) };
    }
    result
}

/// Extends the reserve file after the write-ahead journal has grown to `journal_bytes`, so that the
/// reserve has space for the journal's records. Does nothing if free disk space is scarce. Returns
/// whether the reserve is now large enough.
pub(crate) fn extend_for_journal(path: &Path, journal_bytes: usize) -> io::Result<bool> {
    let wanted = (RESERVE_BYTES_FOR_DELETES
        + 2 * (journal_bytes.saturating_sub(journal::INITIAL_FILE_BYTES) + in_flight_entry_bytes(journal_bytes)))
        as u64;
    let file = fs::File::options().write(true).open(path.join(RESERVE_FILE_NAME))?;
    let before = file.metadata()?.len();
    if before >= wanted || free_disk_bytes(path) < 4 * wanted {
        return Ok(before >= wanted);
    }
    match platform::allocate_disk_blocks(&file, before, wanted - before) {
        Ok(()) => Ok(true),
        Err(_) => file.set_len(before).map(|()| false),
    }
}

fn allocate_and_prefill_file(file: &mut fs::File) -> io::Result<()> {
    let written = match platform::allocate_disk_blocks(file, 0, INITIAL_RESERVE_BYTES as u64) {
        Err(Errno::OPNOTSUPP) => INITIAL_RESERVE_BYTES,
        allocated => allocated.map(|()| RESERVE_PREFILLED_BYTES)?,
    };
    file.write_all(&incompressible_bytes(written))?;
    file.sync_all()
}

/// Deletes the reserve. Returns whether there was one.
pub(crate) fn delete(path: &Path) -> bool {
    fs::remove_file(path.join(RESERVE_FILE_NAME)).is_ok()
}

/// Runs `work`. If that fails because the disk is full, deletes the reserve file to free space, and
/// runs `work` once more.
pub(crate) fn free_reserve_and_retry_if_full<T>(
    path: &Path,
    mut work: impl FnMut() -> Result<T, OpenError>,
) -> Result<T, OpenError> {
    match work() {
        Err(OpenError::NoRoom(..)) if delete(path) => {
            let done = work();
            if done.is_err() {
                let _ = create(path);
            }
            done
        }
        done => done,
    }
}
