//! Keeps a second copy of `bootstrap.json`, with a checksum. That file says which node a member of
//! `paxos-etcd` is, so without it the member could not even ask its peers for a repair.

use super::files;
use paxos_runtime::storage::{BOOTSTRAP_FILE, SPARE_BOOTSTRAP_FILE};
use std::fs;
use std::path::Path;

fn checksum(bytes: &[u8]) -> [u8; 4] {
    crc32fast::hash(bytes).to_le_bytes()
}

/// Returns whether the file was written. A node can run without either write, as on a full disk.
fn write_unless_equal(path: &Path, bytes: &[u8]) -> bool {
    !files::has(path, bytes)
        && files::write(path, bytes)
            .inspect_err(|error| tracing::warn!(%error, "{} cannot be written", path.display()))
            .is_ok()
}

/// Copies the file in `data`, if there is one. Call this once the store beside it has opened.
pub(crate) fn keep(data: &Path) {
    if let Ok(bytes) = fs::read(data.join(BOOTSTRAP_FILE)) {
        write_unless_equal(&data.join(SPARE_BOOTSTRAP_FILE), &[&bytes[..], &checksum(&bytes)].concat());
    }
}

/// Restores the file in `data` if it differs from an intact copy.
pub fn restore(data: &Path) {
    let spare = fs::read(data.join(SPARE_BOOTSTRAP_FILE)).unwrap_or_default();
    let intact = spare.split_last_chunk().filter(|(bytes, sum)| !bytes.is_empty() && checksum(bytes) == **sum);
    if intact.is_some_and(|(bytes, _)| write_unless_equal(&data.join(BOOTSTRAP_FILE), bytes)) {
        tracing::warn!("{BOOTSTRAP_FILE} is restored from {SPARE_BOOTSTRAP_FILE}. Check this disk");
    }
}
