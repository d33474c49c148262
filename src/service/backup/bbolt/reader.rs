//! Reads the buckets of a bbolt file, one page at a time. The reader ignores bbolt's list of free
//! pages, which etcd does not write.
//!
//! Error messages are written to follow the file's name, as in "FILE is truncated".

#![allow(clippy::disallowed_types, reason = "this module reads files")]

use super::{
    BRANCH_PAGE, FILE_FORMAT_VERSION, HEADER_BYTES, LEAF_PAGE, MAGIC, META_PAGE_BYTES_BEFORE_CHECKSUM,
    meta_page_checksum,
};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The maximum size of a B+tree node (a page with its overflow pages) that is read, in bytes. The
/// limit is high because a single leaf can hold up to four very large values.
const TREE_NODE_BYTES_MAX: u64 = 128 << 20;
const TREE_DEPTH_MAX: usize = 32;
const BUCKETS_MAX: usize = 1024;

/// A source of bytes with random access.
pub(crate) trait ReadAt {
    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()>;
}

impl ReadAt for File {
    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        self.read_exact_at(bytes, at)
    }
}

/// A callback that receives a key, its value, and the offset of the value in the file.
pub(crate) type EntryVisitor<'a> = dyn FnMut(&[u8], &[u8], u64) -> Result<(), String> + 'a;

/// The location of a tree's root page.
#[derive(Clone, Copy)]
enum TreeRootLocation {
    Page(u64),
    /// The bucket's only page is stored inside its parent, at this offset in the file.
    Inline {
        offset: u64,
        length: usize,
    },
}

pub(crate) struct Reader<S> {
    source: S,
    page_bytes: u64,
    pages: u64,
    buckets: BTreeMap<Vec<u8>, TreeRootLocation>,
}

/// The state of one traversal of a tree.
struct TreeWalk<'a, 'b> {
    /// The number of pages that may still be read. No tree has more pages than the file, so this
    /// limit ends the traversal if a damaged file has a cycle of pages.
    pages_left: u64,
    last_key: Option<Vec<u8>>,
    visit: &'a mut EntryVisitor<'b>,
}

fn damage_error(why: &str) -> String {
    format!("is damaged: {why}")
}

/// Returns `length` bytes at offset `at` of `bytes`, or an error if they are out of bounds.
fn checked_subslice(bytes: &[u8], at: usize, length: usize) -> Result<&[u8], String> {
    bytes
        .get(at..)
        .and_then(|rest| rest.get(..length))
        .ok_or_else(|| damage_error("a field extends beyond the end of its page"))
}

/// Reads a little-endian number of `length` bytes at offset `at`.
fn read_little_endian_number(bytes: &[u8], at: usize, length: usize) -> Result<u64, String> {
    Ok(checked_subslice(bytes, at, length)?.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

/// A page with its overflow pages, or the inline page of a small bucket.
struct LoadedPage {
    /// The page's offset in the file.
    offset: u64,
    bytes: Vec<u8>,
}

impl<S: ReadAt> Reader<S> {
    /// Opens the bbolt file that occupies the first `length` bytes of `source`.
    pub(crate) fn open(source: S, length: u64) -> Result<Self, String> {
        let mut reader = Reader { source, page_bytes: 0, pages: 0, buckets: BTreeMap::new() };
        let first = reader.read_meta_page(0)?;
        reader.page_bytes = read_little_endian_number(&first, 24, 4)?;
        if !reader.page_bytes.is_power_of_two() || reader.page_bytes < 512 {
            return Err(damage_error("the page size in the bbolt file's header is invalid"));
        }
        let second = reader.read_meta_page(reader.page_bytes)?;
        let newest = if read_little_endian_number(&first, 64, 8)? > read_little_endian_number(&second, 64, 8)? {
            first
        } else {
            second
        };
        reader.pages = read_little_endian_number(&newest, 56, 8)?;
        if reader.pages > length / reader.page_bytes {
            return Err(format!(
                "is truncated: the file has only {} of the {} pages that its header declares",
                length / reader.page_bytes,
                reader.pages
            ));
        }
        let mut buckets = BTreeMap::new();
        reader.walk_tree(
            TreeRootLocation::Page(read_little_endian_number(&newest, 32, 8)?),
            &mut |name, value, at| {
                let root = match read_little_endian_number(checked_subslice(value, 0, HEADER_BYTES)?, 0, 8)? {
                    0 => TreeRootLocation::Inline {
                        offset: at + HEADER_BYTES as u64,
                        length: value.len() - HEADER_BYTES,
                    },
                    page => TreeRootLocation::Page(page),
                };
                buckets.insert(name.to_vec(), root);
                if buckets.len() > BUCKETS_MAX {
                    Err(damage_error("the bbolt file has more buckets than etcd creates"))
                } else {
                    Ok(())
                }
            },
        )?;
        Ok(Reader { buckets, ..reader })
    }

    fn read_meta_page(&self, at: u64) -> Result<Vec<u8>, String> {
        let page = self.read_bytes(at, META_PAGE_BYTES_BEFORE_CHECKSUM + 8)?;
        let is_intact = page[16..20] == MAGIC
            && read_little_endian_number(&page, META_PAGE_BYTES_BEFORE_CHECKSUM, 8)? == meta_page_checksum(&page);
        if is_intact && read_little_endian_number(&page, 20, 4)? == FILE_FORMAT_VERSION {
            Ok(page)
        } else {
            Err(damage_error("a meta page is invalid (wrong magic number, checksum or bbolt format version)"))
        }
    }

    /// Reads `length` bytes at the file offset `at`, for example to read a value again at the
    /// offset that a [`EntryVisitor`] callback was given.
    pub(crate) fn read_bytes(&self, at: u64, length: usize) -> Result<Vec<u8>, String> {
        let mut bytes = vec![0; length];
        self.source.read_at(&mut bytes, at).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => "is truncated".into(),
            _ => format!("cannot be read: {error}"),
        })?;
        Ok(bytes)
    }

    pub(crate) fn has_bucket(&self, bucket: &str) -> bool {
        self.buckets.contains_key(bucket.as_bytes())
    }

    /// Visits the entries of `bucket` in key order. Does nothing if the bucket does not exist.
    pub(crate) fn for_each_entry(&self, bucket: &str, visit: &mut EntryVisitor<'_>) -> Result<(), String> {
        self.buckets.get(bucket.as_bytes()).map_or(Ok(()), |root| self.walk_tree(*root, visit))
    }

    fn walk_tree(&self, root: TreeRootLocation, visit: &mut EntryVisitor<'_>) -> Result<(), String> {
        self.walk_subtree(root, 0, &mut TreeWalk { pages_left: self.pages, last_key: None, visit })
    }

    /// Reads a page with its overflow pages.
    fn read_page(&self, page: u64, walk: &mut TreeWalk<'_, '_>) -> Result<LoadedPage, String> {
        if !(2..self.pages).contains(&page) {
            return Err(damage_error("a B+tree in the bbolt file refers to a page that does not exist"));
        }
        let header = self.read_bytes(page * self.page_bytes, HEADER_BYTES)?;
        let count = 1 + read_little_endian_number(&header, 12, 4)?;
        let fits = count <= (self.pages - page).min(walk.pages_left).min(TREE_NODE_BYTES_MAX / self.page_bytes);
        if read_little_endian_number(&header, 0, 8)? != page || !fits {
            return Err(damage_error(&format!("the header of page {page} has a wrong page number or length")));
        }
        walk.pages_left -= count;
        let offset = page * self.page_bytes;
        Ok(LoadedPage { offset, bytes: self.read_bytes(offset, (count * self.page_bytes) as usize)? })
    }

    fn walk_subtree(&self, root: TreeRootLocation, depth: usize, walk: &mut TreeWalk<'_, '_>) -> Result<(), String> {
        let LoadedPage { offset: start, bytes: page } = match root {
            TreeRootLocation::Page(page) => self.read_page(page, walk)?,
            TreeRootLocation::Inline { offset, length } => {
                LoadedPage { offset, bytes: self.read_bytes(offset, length)? }
            }
        };
        let kind = read_little_endian_number(&page, 8, 2)? as u16;
        let count = read_little_endian_number(&page, 10, 2)? as usize;
        let elements = (1..=count).map(|index| index * HEADER_BYTES);
        if kind == BRANCH_PAGE && count > 0 && depth < TREE_DEPTH_MAX {
            let children =
                elements.map(|at| read_little_endian_number(&page, at + 8, 8)).collect::<Result<Vec<_>, _>>()?;
            drop(page);
            return children
                .into_iter()
                .try_for_each(|child| self.walk_subtree(TreeRootLocation::Page(child), depth + 1, walk));
        }
        if kind != LEAF_PAGE {
            return Err(damage_error("a B+tree in the bbolt file has a page that is neither a branch nor a leaf"));
        }
        let mut end = 0;
        for at in elements {
            let field =
                |index: usize| read_little_endian_number(&page, at + 4 * index, 4).map(|number| number as usize);
            let key_at = at + field(1)?;
            let key = checked_subslice(&page, key_at, field(2)?)?;
            let value = checked_subslice(&page, key_at + key.len(), field(3)?)?;
            if key_at < end || walk.last_key.as_deref().is_some_and(|last| last >= key) {
                return Err(damage_error("the bbolt file's keys are out of order"));
            }
            end = key_at + key.len() + value.len();
            key.clone_into(walk.last_key.get_or_insert_default());
            (walk.visit)(key, value, start + (key_at + key.len()) as u64)?;
        }
        Ok(())
    }
}
