//! Computes how many pages of the database some snapshot items take, without writing them.

use crate::machine::RuntimeMachine;
use crate::storage::lmdb::page_count::PageCounter;
use crate::storage::lmdb::{codec, split_table};

/// The length of an item's key and value in the database.
#[derive(Clone, Copy)]
pub struct StoredItem {
    key_bytes: u32,
    value_bytes: u32,
}

impl StoredItem {
    /// Encodes the item in `buffer`, to measure it.
    pub fn of<M: RuntimeMachine>(place: &M::Place, item: &M::Item, buffer: &mut Vec<u8>) -> StoredItem {
        buffer.clear();
        *buffer = M::write_item(place, item, std::mem::take(buffer));
        let key_bytes = M::key(place).map_or(0, |key| key.len() as u32);
        StoredItem { key_bytes, value_bytes: (codec::CHECKSUM_BYTES + buffer.len()) as u32 }
    }
}

/// Returns the size of the pages that `items` take if they are written in this order, in bytes.
pub fn page_bytes(items: impl Iterator<Item = StoredItem>) -> u64 {
    let mut main_parts = PageCounter::default();
    let mut rests = PageCounter::default();
    for StoredItem { key_bytes, value_bytes } in items {
        let rest_bytes = split_table::rest_bytes(value_bytes as usize);
        main_parts.append(key_bytes as usize, value_bytes as usize - rest_bytes);
        if rest_bytes > 0 {
            rests.append(key_bytes as usize, rest_bytes);
        }
    }
    main_parts.bytes() + rests.bytes()
}
