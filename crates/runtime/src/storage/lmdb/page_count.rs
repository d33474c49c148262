//! Counts the pages of an LMDB table whose records are appended in the order of their keys.

use super::layout::{NODE_HEADER_BYTES, PAGE_BYTES, PAGE_HEADER_BYTES};

const PAGE_BODY_BYTES: usize = PAGE_BYTES - PAGE_HEADER_BYTES;
/// A page has an index, with an entry of this size for each of its records.
const INDEX_ENTRY_BYTES: usize = 2;
/// The size of the largest record that LMDB stores in a leaf page, which must have space for two.
const NODE_BYTES_MAX: usize = PAGE_BODY_BYTES / 2 - INDEX_ENTRY_BYTES;
const PAGE_NUMBER_BYTES: usize = 8;
/// About how many leaf pages share a branch page.
const LEAVES_PER_BRANCH: u64 = 160;

#[derive(Default)]
pub(crate) struct PageCounter {
    leaves: u64,
    overflow_pages: u64,
    free_in_last_leaf: usize,
}

impl PageCounter {
    pub(crate) fn append(&mut self, key_bytes: usize, value_bytes: usize) {
        let mut node_bytes = NODE_HEADER_BYTES + key_bytes + value_bytes;
        if node_bytes > NODE_BYTES_MAX {
            self.overflow_pages += (PAGE_HEADER_BYTES + value_bytes).div_ceil(PAGE_BYTES) as u64;
            node_bytes = NODE_HEADER_BYTES + key_bytes + PAGE_NUMBER_BYTES;
        }
        let needed = node_bytes.next_multiple_of(2) + INDEX_ENTRY_BYTES;
        if needed > self.free_in_last_leaf {
            self.leaves += 1;
            self.free_in_last_leaf = PAGE_BODY_BYTES;
        }
        self.free_in_last_leaf -= needed;
    }

    pub(crate) fn bytes(&self) -> u64 {
        (self.leaves + self.leaves / LEAVES_PER_BRANCH + self.overflow_pages) * PAGE_BYTES as u64
    }
}
