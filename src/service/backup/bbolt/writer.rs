//! Writes a file from its first byte to its last, of entries that come in order.
//!
//! The meta pages come first, and name the last page. So a file is written twice: once to nowhere,
//! which finds its [`Layout`].

use super::{BRANCH, FREE_LIST, LEAF, MAGIC, META, PART_BYTES, VERSION, checksum};
use std::io::{self, Write};

const PAGE_BYTES: usize = 4096;
/// A leaf of several pages wastes less space on values of about a page.
const LEAF_BYTES: usize = 4 * PAGE_BYTES;
/// How many children a branch has. The last one of a level may have one more.
const CHILDREN: usize = 100;

/// What the meta pages say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Layout {
    root: u64,
    pages: u64,
}

impl Layout {
    /// The length of the file.
    pub(crate) fn bytes(self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }
}

/// A key, and its value or the number of its page.
type Entry<V> = (Vec<u8>, V);

pub(crate) struct Writer<W> {
    output: W,
    pages: u64,
    /// Of the present bucket: the leaf that is being filled, its size, and the full leaves.
    leaf: Vec<Entry<Vec<u8>>>,
    leaf_bytes: usize,
    leaves: Vec<Entry<u64>>,
    buckets: Vec<Entry<Vec<u8>>>,
}

fn words(numbers: &[usize]) -> impl Iterator<Item = u8> {
    numbers.iter().flat_map(|number| (*number as u32).to_le_bytes())
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(output: W, layout: Layout) -> io::Result<Self> {
        let (leaf, leaves, buckets) = Default::default();
        let mut writer = Writer { output, pages: 0, leaf, leaf_bytes: 0, leaves, buckets };
        for commit in [0, 1] {
            let mut page = [&[0; PART_BYTES][..], &MAGIC].concat();
            page.extend(words(&[VERSION as usize, PAGE_BYTES, 0]));
            page.extend([layout.root, 0, 2, layout.pages, commit].into_iter().flat_map(u64::to_le_bytes));
            page.extend(checksum(&page).to_le_bytes());
            writer.page(META, 0, page)?;
        }
        writer.page(FREE_LIST, 0, vec![0; PART_BYTES])?;
        Ok(writer)
    }

    /// Fills in the head of `page`, writes it, and returns its number.
    fn page(&mut self, kind: u16, count: usize, mut page: Vec<u8>) -> io::Result<u64> {
        let number = self.pages;
        let pages = page.len().div_ceil(PAGE_BYTES);
        let head = [kind, count as u16].into_iter().flat_map(u16::to_le_bytes);
        let further = [pages - 1];
        page.splice(..PART_BYTES, number.to_le_bytes().into_iter().chain(head).chain(words(&further)));
        page.resize(pages * PAGE_BYTES, 0);
        self.pages += pages as u64;
        self.output.write_all(&page).map(|()| number)
    }

    fn write_leaf(&mut self, entries: &[Entry<Vec<u8>>], has_buckets: bool) -> io::Result<u64> {
        let mut page = vec![0; PART_BYTES];
        let mut next = (1 + entries.len()) * PART_BYTES;
        for (key, value) in entries {
            page.extend(words(&[has_buckets.into(), next - page.len(), key.len(), value.len()]));
            next += key.len() + value.len();
        }
        page.reserve(next.next_multiple_of(PAGE_BYTES));
        entries.iter().flat_map(|(key, value)| [key, value]).for_each(|bytes| page.extend_from_slice(bytes));
        self.page(LEAF, entries.len(), page)
    }

    fn write_branch(&mut self, children: &[Entry<u64>]) -> io::Result<u64> {
        let mut page = vec![0; PART_BYTES];
        let mut next = (1 + children.len()) * PART_BYTES;
        for (key, child) in children {
            page.extend(words(&[next - page.len(), key.len()]).chain(child.to_le_bytes()));
            next += key.len();
        }
        children.iter().for_each(|(key, _)| page.extend_from_slice(key));
        self.page(BRANCH, children.len(), page)
    }

    fn end_leaf(&mut self) -> io::Result<()> {
        let leaf = std::mem::take(&mut self.leaf);
        let page = self.write_leaf(&leaf, false)?;
        self.leaves.push((leaf.into_iter().next().unwrap_or_default().0, page));
        self.leaf_bytes = 0;
        Ok(())
    }

    /// Adds an entry to the present bucket. Its key is short, not empty, and above the last one.
    pub(crate) fn put(&mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> io::Result<()> {
        let key = key.into();
        let value = value.into();
        let bytes = PART_BYTES + key.len() + value.len();
        if !self.leaf.is_empty() && PART_BYTES + self.leaf_bytes + bytes > LEAF_BYTES {
            self.end_leaf()?;
        }
        self.leaf_bytes += bytes;
        self.leaf.push((key, value));
        Ok(())
    }

    /// Makes a bucket of the entries since the last one.
    pub(crate) fn end_bucket(&mut self, name: &str) -> io::Result<()> {
        self.end_leaf()?;
        let mut level = std::mem::take(&mut self.leaves);
        while level.len() > 1 {
            let mut rest = &level[..];
            let mut above = Vec::new();
            while !rest.is_empty() {
                // bbolt panics when it deletes below a branch with one child.
                let (children, later) = rest.split_at(if rest.len() > CHILDREN + 1 { CHILDREN } else { rest.len() });
                above.push((children[0].0.clone(), self.write_branch(children)?));
                rest = later;
            }
            level = above;
        }
        self.buckets.push((name.into(), [level[0].1.to_le_bytes(), [0; 8]].concat()));
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<Layout> {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort();
        Ok(Layout { root: self.write_leaf(&buckets, true)?, pages: self.pages })
    }
}
