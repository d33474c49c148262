//! The layout of LMDB's data file: its meta pages, its trees, and the pages of the trees.
//!
//! Each function here checks that the fields which it reads have valid values. The module
//! [`super::verify`] checks that the pages agree with each other.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::map::MAP_TO_STORE_SIZE_RATIO;
use crate::storage::STORE_MIB_MAX;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;

const LMDB_MAGIC: u32 = 0xBEEF_C0DE;
const LMDB_DATA_VERSION: u32 = 1;
/// The page size of new stores on every platform. All estimates of disk space assume it.
pub(crate) const PAGE_BYTES: usize = 4096;
pub(crate) const PAGE_HEADER_BYTES: usize = 16;
pub(crate) const NODE_HEADER_BYTES: usize = 8;
const META_PAGE_BODY_BYTES: usize = 152;
const TREE_HEADER_BYTES: usize = 48;
/// The byte offset, within a meta page's body, of the field with the number of the last used page.
/// The next field is the transaction number.
pub(crate) const LAST_PAGE_FIELD_OFFSET: usize = 120;
/// The size in bytes of the memory map for the largest configurable store.
const MAP_BYTES_MAX: u64 = ((MAP_TO_STORE_SIZE_RATIO * STORE_MIB_MAX) << 20) as u64;

/// The root page number of an empty tree.
pub(crate) const NO_PAGE: u64 = u64::MAX;

// Flags of pages.
pub(crate) const PAGE_IS_BRANCH: u16 = 1;
pub(crate) const PAGE_IS_LEAF: u16 = 2;
pub(crate) const PAGE_IS_OVERFLOW: u16 = 4;
const PAGE_IS_META: u16 = 8;

// Flags of LMDB's nodes, the key-value pairs in leaf pages.
/// The node's value is stored on separate overflow pages, not in the leaf page.
pub(crate) const NODE_VALUE_ON_OVERFLOW_PAGES: u16 = 1;
/// The flag of a leaf entry (an LMDB node) whose value is the header of another B-tree.
pub(crate) const NODE_IS_TREE: u16 = 2;

/// The flag of a tree whose keys are integers. Only the tree of free pages has it.
const TREE_HAS_INTEGER_KEYS: u16 = 8;

/// The result of a check of the data file. An error says what is wrong with the file.
pub(crate) type DataFileCheckResult<T> = Result<T, String>;

/// Reads the data file without a memory map.
pub(crate) trait FileReader {
    fn read_bytes(&self, bytes: &mut [u8], at: u64) -> io::Result<()>;
    fn length(&self) -> io::Result<u64>;
}

impl FileReader for File {
    fn read_bytes(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        self.read_exact_at(bytes, at)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

/// The content of a data file before its first transaction: two meta pages with empty trees.
pub(crate) fn empty_data_file_bytes() -> Vec<u8> {
    let free = PAGE_HEADER_BYTES + 24;
    let tables = PAGE_HEADER_BYTES + 24 + TREE_HEADER_BYTES;
    let mut file = vec![0; 2 * PAGE_BYTES];
    for (number, page) in (0u64..).zip(file.chunks_mut(PAGE_BYTES)) {
        let mut put = |at: usize, bytes: &[u8]| page[at..][..bytes.len()].copy_from_slice(bytes);
        put(0, &number.to_ne_bytes());
        put(10, &PAGE_IS_META.to_ne_bytes());
        put(PAGE_HEADER_BYTES, &LMDB_MAGIC.to_ne_bytes());
        put(PAGE_HEADER_BYTES + 4, &LMDB_DATA_VERSION.to_ne_bytes());
        put(free, &(PAGE_BYTES as u32).to_ne_bytes());
        put(free + 4, &TREE_HAS_INTEGER_KEYS.to_ne_bytes());
        for tree in [free, tables] {
            put(tree + TREE_HEADER_BYTES - 8, &NO_PAGE.to_ne_bytes());
        }
        put(PAGE_HEADER_BYTES + LAST_PAGE_FIELD_OFFSET, &1u64.to_ne_bytes());
    }
    file
}

/// The positions of the two meta pages in the data file.
pub(crate) struct MetaPageLocations {
    /// The file offset of each meta page.
    pub(crate) offsets: [u64; 2],
    /// How many bytes at the start of a meta page are in use.
    pub(crate) bytes: usize,
}

/// Returns where the two meta pages are in `file`.
pub(crate) fn locate_meta_pages(file: &dyn FileReader) -> DataFileCheckResult<MetaPageLocations> {
    Ok(MetaPageLocations {
        offsets: [0, MetaPage::page_size(file)? as u64],
        bytes: PAGE_HEADER_BYTES + META_PAGE_BODY_BYTES,
    })
}

/// The meta pages of the last two commits.
pub(crate) struct MetaPages {
    pub(crate) newest: MetaPage,
    pub(crate) older: MetaPage,
}

/// Reads and checks both meta pages.
pub(crate) fn read_and_check_meta_pages(file: &dyn FileReader) -> DataFileCheckResult<MetaPages> {
    let first = MetaPage::read(file, 0, None)?;
    let second = MetaPage::read(file, 1, Some(MetaPage::page_size(file)?))?;
    if second.page_size != first.page_size {
        return Err("the data file's meta pages have different page sizes".into());
    }
    for (meta, parity) in [(&first, 0), (&second, 1)] {
        if meta.transaction % 2 != parity {
            return Err(format!(
                "meta page {parity} has transaction number {}, which belongs on the other meta page",
                meta.transaction
            ));
        }
    }
    let (older, newest) = if first.transaction < second.transaction { (first, second) } else { (second, first) };
    if newest.transaction - older.transaction != 1 {
        return Err(format!(
            "the data file's meta pages have the transaction numbers {} and {}, which are not consecutive",
            older.transaction, newest.transaction
        ));
    }
    Ok(MetaPages { newest, older })
}

/// The header of a B-tree: its root page, and its counts of pages and records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TreeHeader {
    /// LMDB's field `md_pad`. It holds the page size in the tree of free pages, and 0 in other
    /// trees.
    pub(crate) pad: u32,
    pub(crate) flags: u16,
    pub(crate) depth: u16,
    pub(crate) branches: u64,
    pub(crate) leaves: u64,
    pub(crate) overflows: u64,
    pub(crate) entries: u64,
    pub(crate) root: u64,
}

impl TreeHeader {
    pub(crate) fn parse(bytes: &[u8]) -> DataFileCheckResult<TreeHeader> {
        if bytes.len() != TREE_HEADER_BYTES {
            return Err(format!("an LMDB tree header has {} bytes instead of {TREE_HEADER_BYTES}", bytes.len()));
        }
        Ok(TreeHeader {
            pad: u32_at(bytes, 0),
            flags: u16_at(bytes, 4),
            depth: u16_at(bytes, 6),
            branches: u64_at(bytes, 8),
            leaves: u64_at(bytes, 16),
            overflows: u64_at(bytes, 24),
            entries: u64_at(bytes, 32),
            root: u64_at(bytes, 40),
        })
    }
}

/// One of the two pages at the start of LMDB's data file. Each holds the tree roots and the
/// transaction number of one of the last two commits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MetaPage {
    pub(crate) page_size: usize,
    pub(crate) free: TreeHeader,
    pub(crate) tables: TreeHeader,
    pub(crate) map_bytes: u64,
    pub(crate) last_page: u64,
    pub(crate) transaction: u64,
}

impl MetaPage {
    fn page_size(file: &dyn FileReader) -> DataFileCheckResult<usize> {
        let mut bytes = [0; PAGE_HEADER_BYTES + META_PAGE_BODY_BYTES];
        read_page_bytes(file, &mut bytes, 0, 0)?;
        let size = u32_at(&bytes, PAGE_HEADER_BYTES + 24) as usize;
        if !size.is_power_of_two() || !(512..=1 << 15).contains(&size) {
            return Err(format!("the data file's first page gives an invalid page size of {size} bytes"));
        }
        Ok(size)
    }

    fn read(file: &dyn FileReader, page: u64, page_size: Option<usize>) -> DataFileCheckResult<MetaPage> {
        let page_size = match page_size {
            Some(size) => size,
            None => MetaPage::page_size(file)?,
        };
        let mut bytes = [0; PAGE_HEADER_BYTES + META_PAGE_BODY_BYTES];
        read_page_bytes(file, &mut bytes, page, page * page_size as u64)?;
        let (header, meta) = bytes.split_at(PAGE_HEADER_BYTES);
        if u64_at(header, 0) != page || u16_at(header, 10) != PAGE_IS_META {
            return Err(format!("page {page} is not a meta page"));
        }
        let magic = u32_at(meta, 0);
        let version = u32_at(meta, 4);
        if magic != LMDB_MAGIC || version != LMDB_DATA_VERSION {
            return Err(format!(
                "meta page {page} has an unknown LMDB magic number ({magic:08x}) or version ({version})"
            ));
        }
        if u64_at(meta, 8) != 0 {
            return Err(format!(
                "meta page {page} requests a fixed address for the memory map, which this program never does"
            ));
        }
        let free = TreeHeader::parse(&meta[24..72])?;
        let tables = TreeHeader::parse(&meta[72..120])?;
        let free_pad = free.pad as usize;
        if free_pad != page_size || tables.pad != 0 || free.flags != TREE_HAS_INTEGER_KEYS || tables.flags != 0 {
            return Err(format!(
                "meta page {page} has unexpected flags or page size fields (page size {free_pad}, expected {page_size})"
            ));
        }
        let map_bytes = u64_at(meta, 16);
        let last_page = u64_at(meta, LAST_PAGE_FIELD_OFFSET);
        let transaction = u64_at(meta, LAST_PAGE_FIELD_OFFSET + 8);
        if map_bytes > MAP_BYTES_MAX || last_page < 1 || last_page >= map_bytes / page_size as u64 {
            return Err(format!(
                "meta page {page} has an invalid map size ({map_bytes} bytes) or last page number ({last_page})"
            ));
        }
        Ok(MetaPage { page_size, free, tables, map_bytes, last_page, transaction })
    }
}

/// One entry of a B-tree page, which LMDB calls a node: a key with its value or its child page.
pub(crate) struct PageNode<'p> {
    pub(crate) key: &'p [u8],
    pub(crate) data: &'p [u8],
    pub(crate) flags: u16,
    pub(crate) length: usize,
}

impl PageNode<'_> {
    /// Returns the number of the child page that this entry of a branch page points to. LMDB stores
    /// that number in the entry's length and flags fields.
    pub(crate) fn child_page_number(&self) -> u64 {
        self.length as u64 | u64::from(self.flags) << 32
    }
}

/// A parsed branch or leaf page.
pub(crate) struct Page<'p> {
    pub(crate) nodes: Vec<PageNode<'p>>,
}

impl<'p> Page<'p> {
    pub(crate) fn parse(bytes: &'p [u8], number: u64, kind: u16) -> DataFileCheckResult<Page<'p>> {
        let page_error = |why: &str| format!("page {number}: {why}");
        if u64_at(bytes, 0) != number || u16_at(bytes, 10) != kind {
            return Err(page_error("the page header has the wrong page number or type"));
        }
        let lower = usize::from(u16_at(bytes, 12));
        let upper = usize::from(u16_at(bytes, 14));
        if lower <= PAGE_HEADER_BYTES || lower % 2 != 0 || lower > upper || upper > bytes.len() {
            return Err(page_error("the bounds of the page's free space are invalid"));
        }
        let mut total = 0;
        let mut nodes = Vec::new();
        for at in (PAGE_HEADER_BYTES..lower).step_by(2) {
            let offset = usize::from(u16_at(bytes, at));
            let node = if offset >= upper { bytes.get(offset..) } else { None };
            let node = node
                .filter(|node| node.len() >= NODE_HEADER_BYTES)
                .ok_or_else(|| page_error("a record begins outside the page"))?;
            let flags = u16_at(node, 4);
            let length = u32_at(node, 0) as usize;
            let inline_bytes = match (kind, flags) {
                (PAGE_IS_BRANCH, _) => 0,
                (_, NODE_VALUE_ON_OVERFLOW_PAGES) => 8,
                _ => length,
            };
            let key_end = NODE_HEADER_BYTES + usize::from(u16_at(node, 6));
            let (Some(key), Some(data)) =
                (node.get(NODE_HEADER_BYTES..key_end), node.get(key_end..key_end + inline_bytes))
            else {
                return Err(page_error("a record ends outside the page"));
            };
            total += (key_end + inline_bytes).next_multiple_of(2);
            nodes.push(PageNode { key, data, flags, length });
        }
        if total == bytes.len() - upper {
            Ok(Page { nodes })
        } else {
            Err(page_error("the sizes of the records do not add up to the page's used space"))
        }
    }
}

pub(crate) fn read_page_bytes(file: &dyn FileReader, bytes: &mut [u8], page: u64, at: u64) -> DataFileCheckResult<()> {
    file.read_bytes(bytes, at).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof => format!("the file is truncated: it ends before the end of page {page}"),
        _ => format!("page {page} cannot be read: {error}"),
    })
}

pub(crate) fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_ne_bytes(bytes[at..at + 2].try_into().expect("two bytes"))
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_ne_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_ne_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}
