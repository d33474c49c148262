//! Estimates how much disk space a store will need, before it is created.

use super::budget::SAFETY_MARGIN_BYTES_MAX;
use super::reserve;
use crate::storage::journal;
use crate::storage::lmdb::layout::PAGE_BYTES;
use std::ops::RangeInclusive;

/// The minimum overhead of a record in bytes, in addition to its key and value.
const RECORD_OVERHEAD_BYTES_MIN: usize = 32;
/// The maximum overhead of a record in bytes.
const RECORD_OVERHEAD_BYTES_MAX: usize = 64;

/// Estimates the least and the most disk space that a key and its value take, if they have `bytes`
/// bytes together. A record of more than half a page takes whole pages. Smaller records share
/// pages, which may be half empty after a B-tree page split.
pub fn estimate_record_disk_bytes(bytes: usize) -> RangeInclusive<u64> {
    let least = bytes + RECORD_OVERHEAD_BYTES_MIN;
    let most = bytes + RECORD_OVERHEAD_BYTES_MAX;
    let least = if least > PAGE_BYTES / 2 { least.next_multiple_of(PAGE_BYTES) } else { least };
    let most = if most > PAGE_BYTES / 2 {
        most.next_multiple_of(PAGE_BYTES) + 2 * RECORD_OVERHEAD_BYTES_MAX
    } else {
        PAGE_BYTES / (PAGE_BYTES / most).div_ceil(2)
    };
    least as u64..=most as u64
}

/// The free disk space that a new store needs in order to hold `bytes` bytes and still accept
/// writes.
pub fn free_bytes_required_for_store(bytes: u64) -> u64 {
    bytes
        + (bytes / 9).min(SAFETY_MARGIN_BYTES_MAX)
        + (journal::INITIAL_FILE_BYTES + reserve::INITIAL_RESERVE_BYTES) as u64
}
