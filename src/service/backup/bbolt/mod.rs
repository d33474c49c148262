//! Reads and writes bbolt database files, the format of etcd's snapshots. The reader validates all
//! input, and the writer can only create a new file, not modify one.
//!
//! A file is a sequence of pages. The first two are *meta pages*, and the newer of them points to
//! the root of a B+ tree of buckets. Each bucket is itself a B+ tree. All numbers are
//! little-endian.
//!
//! | structure | fields, with their sizes in bytes |
//! |---|---|
//! | page | number 8, kind 2, element count 2, overflow page count 4; then the elements |
//! | branch element | offset of the key 4, key length 4, child page 8 |
//! | leaf element | flags 4, offset of the key 4, key length 4, value length 4 |
//! | meta | magic 4, version 4, page size 4, flags 4, bucket 16; then the rest |
//! | rest of meta | free list 8, pages 8, commit 8, sum 8 |
//! | bucket | root page 8, counter 8; if the root page is 0, its only page follows inline |

mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub(super) use reader::Reader;
pub(super) use writer::{FileLayout, Writer};

/// The magic number of a bbolt file, at offset 16.
pub const MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
const FILE_FORMAT_VERSION: u64 = 2;
/// The size in bytes of three structures that happen to be equally long: a page header, an element
/// of a page, and a bucket header.
const HEADER_BYTES: usize = 16;
/// The size of a meta page up to its checksum, in bytes.
const META_PAGE_BYTES_BEFORE_CHECKSUM: usize = HEADER_BYTES + 56;
const BRANCH_PAGE: u16 = 1;
const LEAF_PAGE: u16 = 2;
const META_PAGE: u16 = 4;
const FREE_LIST_PAGE: u16 = 16;

/// Returns the FNV-1a hash of the fields of the meta `page`.
fn meta_page_checksum(page: &[u8]) -> u64 {
    let mix = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    page[HEADER_BYTES..META_PAGE_BYTES_BEFORE_CHECKSUM].iter().fold(0xcbf2_9ce4_8422_2325, mix)
}
