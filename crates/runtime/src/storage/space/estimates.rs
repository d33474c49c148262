//! Estimates the space of a store that does not exist yet.

use super::budget::MARGIN_MAX;
use super::reserve;
use crate::storage::journal;
use crate::storage::lmdb::layout::PAGE;
use std::ops::RangeInclusive;

/// The least and the most that a store keeps with each key beside its value.
const RECORD_BYTES: [usize; 2] = [32, 64];

/// The space that a key and its value of so many `bytes` take. A record of more than half a page
/// takes whole pages. Smaller ones share pages, which a split leaves half empty.
pub fn bytes_on_disk(bytes: usize) -> RangeInclusive<u64> {
    let [least, most] = RECORD_BYTES.map(|more| bytes + more);
    let least = if least > PAGE / 2 { least.next_multiple_of(PAGE) } else { least };
    let most = if most > PAGE / 2 {
        most.next_multiple_of(PAGE) + 2 * RECORD_BYTES[1]
    } else {
        PAGE / (PAGE / most).div_ceil(2)
    };
    least as u64..=most as u64
}

/// The free space with which a new store of so many `bytes` still takes values.
pub fn required_free_bytes(bytes: u64) -> u64 {
    bytes + (bytes / 9).min(MARGIN_MAX) + (journal::BYTES + reserve::BYTES) as u64
}
