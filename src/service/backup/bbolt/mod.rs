//! The files of bbolt, which are etcd's snapshots: a reader that trusts nothing, and a bulk writer.
//!
//! A file is a sequence of pages. The first two are *meta pages*, of which the newer names the root
//! of a B+ tree of buckets. Each bucket is such a tree again. All numbers are little-endian.
//!
//! | part | its fields, with their bytes |
//! |---|---|
//! | page | number 8, kind 2, count of elements 2, count of further pages 4; then the elements |
//! | element of a branch | distance to its key 4, length of the key 4, page 8 |
//! | element of a leaf | flags 4, distance to its key 4, lengths of key and value 4 each |
//! | meta | magic, version, page size, flags 4 each; bucket 16; free list, pages, commit, sum 8 each |
//! | bucket | its root 8, a counter 8; with the root 0, its only page follows |

mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub(super) use reader::Reader;
pub(super) use writer::{Layout, Writer};

/// What a file has from its byte 16 on.
pub const MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
const VERSION: u64 = 2;
/// The size of the head of a page, of an element, and of a bucket.
const PART_BYTES: usize = 16;
/// A meta page up to its checksum.
const META_BYTES: usize = PART_BYTES + 56;
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
const FREE_LIST: u16 = 16;

/// FNV-1a of the fields of the meta `page`.
fn checksum(page: &[u8]) -> u64 {
    let mix = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    page[PART_BYTES..META_BYTES].iter().fold(0xcbf2_9ce4_8422_2325, mix)
}
