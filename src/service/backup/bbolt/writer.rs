//! Writes a bbolt file sequentially, from entries in key order.
//!
//! The meta pages come first in the file, but refer to its last page. A file is therefore written
//! twice: the first pass discards its output, and only computes the [`FileLayout`].

use super::{
    BRANCH_PAGE, FILE_FORMAT_VERSION, FREE_LIST_PAGE, HEADER_BYTES, LEAF_PAGE, MAGIC, META_PAGE, meta_page_checksum,
};
use std::io::{self, Write};

const PAGE_BYTES: usize = 4096;
/// The target size of a leaf, in bytes. A leaf of several pages wastes less space when values are
/// about one page long.
const LEAF_TARGET_BYTES: usize = 4 * PAGE_BYTES;
/// The number of children per branch page. The last branch on each level of the tree may have one
/// more child.
const CHILDREN_PER_BRANCH: usize = 100;

/// The root page and the page count of a file, which its meta pages record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileLayout {
    root: u64,
    pages: u64,
}

impl FileLayout {
    /// Returns the length of the file in bytes.
    pub(crate) fn file_bytes(self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }
}

/// A key with its value (in a leaf) or its child's page number (in a branch).
type KeyedPageElement<V> = (Vec<u8>, V);

pub(crate) struct Writer<W> {
    output: W,
    pages: u64,
    /// The entries of the leaf that is being filled.
    leaf: Vec<KeyedPageElement<Vec<u8>>>,
    leaf_bytes: usize,
    /// The first key and the page number of each finished leaf of the current bucket.
    leaves: Vec<KeyedPageElement<u64>>,
    buckets: Vec<KeyedPageElement<Vec<u8>>>,
}

/// Encodes `numbers` as little-endian 32-bit integers.
fn encode_u32s(numbers: &[usize]) -> impl Iterator<Item = u8> {
    numbers.iter().flat_map(|number| (*number as u32).to_le_bytes())
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(output: W, layout: FileLayout) -> io::Result<Self> {
        let mut writer = Writer {
            output,
            pages: 0,
            leaf: Default::default(),
            leaf_bytes: 0,
            leaves: Default::default(),
            buckets: Default::default(),
        };
        for commit in [0, 1] {
            let mut page = [&[0; HEADER_BYTES][..], &MAGIC].concat();
            page.extend(encode_u32s(&[FILE_FORMAT_VERSION as usize, PAGE_BYTES, 0]));
            page.extend([layout.root, 0, 2, layout.pages, commit].into_iter().flat_map(u64::to_le_bytes));
            page.extend(meta_page_checksum(&page).to_le_bytes());
            writer.write_page(META_PAGE, 0, page)?;
        }
        writer.write_page(FREE_LIST_PAGE, 0, vec![0; HEADER_BYTES])?;
        Ok(writer)
    }

    /// Fills in the header of `page`, writes the page, and returns its number.
    fn write_page(&mut self, kind: u16, count: usize, mut page: Vec<u8>) -> io::Result<u64> {
        let number = self.pages;
        let pages = page.len().div_ceil(PAGE_BYTES);
        let header = [kind, count as u16].into_iter().flat_map(u16::to_le_bytes);
        let overflow_pages = [pages - 1];
        page.splice(..HEADER_BYTES, number.to_le_bytes().into_iter().chain(header).chain(encode_u32s(&overflow_pages)));
        page.resize(pages * PAGE_BYTES, 0);
        self.pages += pages as u64;
        self.output.write_all(&page).map(|()| number)
    }

    fn write_leaf(&mut self, entries: &[KeyedPageElement<Vec<u8>>], has_buckets: bool) -> io::Result<u64> {
        let mut page = vec![0; HEADER_BYTES];
        let mut next_offset = (1 + entries.len()) * HEADER_BYTES;
        for (key, value) in entries {
            page.extend(encode_u32s(&[has_buckets.into(), next_offset - page.len(), key.len(), value.len()]));
            next_offset += key.len() + value.len();
        }
        page.reserve(next_offset.next_multiple_of(PAGE_BYTES));
        entries.iter().flat_map(|(key, value)| [key, value]).for_each(|bytes| page.extend_from_slice(bytes));
        self.write_page(LEAF_PAGE, entries.len(), page)
    }

    fn write_branch(&mut self, children: &[KeyedPageElement<u64>]) -> io::Result<u64> {
        let mut page = vec![0; HEADER_BYTES];
        let mut next_offset = (1 + children.len()) * HEADER_BYTES;
        for (key, child) in children {
            page.extend(encode_u32s(&[next_offset - page.len(), key.len()]).chain(child.to_le_bytes()));
            next_offset += key.len();
        }
        children.iter().for_each(|(key, _)| page.extend_from_slice(key));
        self.write_page(BRANCH_PAGE, children.len(), page)
    }

    fn flush_leaf(&mut self) -> io::Result<()> {
        let leaf = std::mem::take(&mut self.leaf);
        let page = self.write_leaf(&leaf, false)?;
        self.leaves.push((leaf.into_iter().next().unwrap_or_default().0, page));
        self.leaf_bytes = 0;
        Ok(())
    }

    /// Adds an entry to the current bucket. Its key must be short, non-empty, and greater than the
    /// previous key.
    pub(crate) fn put(&mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> io::Result<()> {
        let key = key.into();
        let value = value.into();
        let bytes = HEADER_BYTES + key.len() + value.len();
        if !self.leaf.is_empty() && HEADER_BYTES + self.leaf_bytes + bytes > LEAF_TARGET_BYTES {
            self.flush_leaf()?;
        }
        self.leaf_bytes += bytes;
        self.leaf.push((key, value));
        Ok(())
    }

    /// Finishes the current bucket, and gives it the name `name`. The bucket contains all entries
    /// that were added since the previous call.
    pub(crate) fn finish_bucket(&mut self, name: &str) -> io::Result<()> {
        self.flush_leaf()?;
        let mut level = std::mem::take(&mut self.leaves);
        while level.len() > 1 {
            let mut rest = &level[..];
            let mut above = Vec::new();
            while !rest.is_empty() {
                // Avoid a branch with one child: bbolt panics when it deletes a key below such a
                // branch.
                let (children, later) =
                    rest.split_at(if rest.len() > CHILDREN_PER_BRANCH + 1 { CHILDREN_PER_BRANCH } else { rest.len() });
                above.push((children[0].0.clone(), self.write_branch(children)?));
                rest = later;
            }
            level = above;
        }
        self.buckets.push((name.into(), [level[0].1.to_le_bytes(), [0; 8]].concat()));
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<FileLayout> {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort();
        Ok(FileLayout { root: self.write_leaf(&buckets, true)?, pages: self.pages })
    }
}
