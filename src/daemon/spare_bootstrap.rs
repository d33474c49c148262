//! Keeps a second copy of `bootstrap.json`, with a checksum. That file holds the node number of a
//! `paxos-etcd` member. If it were lost, the member could not even ask its peers for a repair.

use super::files;
use paxos_runtime::storage::{BOOTSTRAP_BACKUP_FILE, BOOTSTRAP_FILE};
use paxos_runtime::util::text_file;
use std::path::Path;

fn checksum(bytes: &[u8]) -> [u8; 4] {
    crc32fast::hash(bytes).to_le_bytes()
}

/// Writes `bytes` to `path` if the file differs, and returns whether it did. A failure, as on a
/// full disk, is only logged, since the node can run without the write.
fn write_file_if_different(path: &Path, bytes: &[u8]) -> bool {
    !files::file_contents_equal(path, bytes)
        && files::write(path, bytes)
            .inspect_err(|error| {
                tracing::warn!(%error, "{} cannot be written; \
             the node continues without updating that file", path.display())
            })
            .is_ok()
}

/// Updates the spare copy of `bootstrap.json` in `data`, if that file exists. Call this after the
/// store in `data` has been opened successfully.
pub(crate) fn update_spare_copy(data: &Path) {
    if let Ok(bytes) = text_file::read_bytes(data.join(BOOTSTRAP_FILE)) {
        write_file_if_different(&data.join(BOOTSTRAP_BACKUP_FILE), &[&bytes[..], &checksum(&bytes)].concat());
    }
}

/// Restores `bootstrap.json` in `data` from the spare copy, if the copy is intact and the two
/// differ.
pub fn restore(data: &Path) {
    let spare = text_file::read_bytes(data.join(BOOTSTRAP_BACKUP_FILE)).unwrap_or_default();
    let intact = spare.split_last_chunk().filter(|(bytes, sum)| !bytes.is_empty() && checksum(bytes) == **sum);
    if intact.is_some_and(|(bytes, _)| write_file_if_different(&data.join(BOOTSTRAP_FILE), bytes)) {
        tracing::warn!(
            "{BOOTSTRAP_FILE} was missing or damaged, and is restored from {BOOTSTRAP_BACKUP_FILE}. \
             Check this disk for faults"
        );
    }
}
