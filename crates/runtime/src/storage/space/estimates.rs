//! Estimates how much disk space a store will need, before it is created.

use super::budget::SAFETY_MARGIN_BYTES_MAX;
use super::reserve;
use crate::storage::journal;

/// The free disk space that a new store needs in order to hold `bytes` bytes and still accept
/// writes.
pub fn free_bytes_required_for_store(bytes: u64) -> u64 {
    bytes
        + (bytes / 9).min(SAFETY_MARGIN_BYTES_MAX)
        + (journal::INITIAL_FILE_BYTES + reserve::INITIAL_RESERVE_BYTES) as u64
}
