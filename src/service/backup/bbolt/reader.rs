//! Reads the buckets of a file, one page at a time. It needs no list of free pages, which etcd does
//! not write. An error goes on after the name of the file.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::{BRANCH, LEAF, MAGIC, META_BYTES, PART_BYTES, VERSION, checksum};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The largest page with its further ones. A leaf has up to four values larger than a page.
const NODE_BYTES_MAX: u64 = 128 << 20;
const DEPTH_MAX: usize = 32;
const BUCKETS_MAX: usize = 1024;

/// Bytes that can be read anywhere.
pub(crate) trait Source {
    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()>;
}

impl Source for File {
    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        self.read_exact_at(bytes, at)
    }
}

/// Is given a key, its value, and where that is in the file.
pub(crate) type Visit<'a> = dyn FnMut(&[u8], &[u8], u64) -> Result<(), String> + 'a;

#[derive(Clone, Copy)]
enum Root {
    Page(u64),
    /// Where its only page is in the file, and the length.
    Inline(u64, usize),
}

pub(crate) struct Reader<S> {
    source: S,
    page_bytes: u64,
    pages: u64,
    buckets: BTreeMap<Vec<u8>, Root>,
}

/// One reading of a tree.
struct Walk<'a, 'b> {
    /// No tree has more pages than the file, so this ends a cycle.
    pages_left: u64,
    last_key: Option<Vec<u8>>,
    visit: &'a mut Visit<'b>,
}

fn damaged(why: &str) -> String {
    format!("is damaged: {why}")
}

fn part(bytes: &[u8], at: usize, length: usize) -> Result<&[u8], String> {
    bytes.get(at..).and_then(|rest| rest.get(..length)).ok_or_else(|| damaged("a part of a page lies beyond its end"))
}

fn number(bytes: &[u8], at: usize, length: usize) -> Result<u64, String> {
    Ok(part(bytes, at, length)?.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

impl<S: Source> Reader<S> {
    /// Opens the file that is the first `length` bytes of `source`.
    pub(crate) fn open(source: S, length: u64) -> Result<Self, String> {
        let mut reader = Reader { source, page_bytes: 0, pages: 0, buckets: BTreeMap::new() };
        let first = reader.meta(0)?;
        reader.page_bytes = number(&first, 24, 4)?;
        if !reader.page_bytes.is_power_of_two() || reader.page_bytes < 512 {
            return Err(damaged("its pages have no usual size"));
        }
        let second = reader.meta(reader.page_bytes)?;
        let newest = if number(&first, 64, 8)? > number(&second, 64, 8)? { first } else { second };
        reader.pages = number(&newest, 56, 8)?;
        if reader.pages > length / reader.page_bytes {
            return Err(format!("is truncated: it has {} of {} pages", length / reader.page_bytes, reader.pages));
        }
        let mut buckets = BTreeMap::new();
        reader.walk(Root::Page(number(&newest, 32, 8)?), &mut |name, value, at| {
            let root = match number(part(value, 0, PART_BYTES)?, 0, 8)? {
                0 => Root::Inline(at + PART_BYTES as u64, value.len() - PART_BYTES),
                page => Root::Page(page),
            };
            buckets.insert(name.to_vec(), root);
            if buckets.len() > BUCKETS_MAX { Err(damaged("it has more buckets than etcd makes")) } else { Ok(()) }
        })?;
        Ok(Reader { buckets, ..reader })
    }

    fn meta(&self, at: u64) -> Result<Vec<u8>, String> {
        let page = self.bytes(at, META_BYTES + 8)?;
        let is_whole = page[16..20] == MAGIC && number(&page, META_BYTES, 8)? == checksum(&page);
        if is_whole && number(&page, 20, 4)? == VERSION { Ok(page) } else { Err(damaged("a meta page is not whole")) }
    }

    /// What a visit was shown `at` that place.
    pub(crate) fn bytes(&self, at: u64, length: usize) -> Result<Vec<u8>, String> {
        let mut bytes = vec![0; length];
        self.source.read_at(&mut bytes, at).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => "is truncated".into(),
            _ => format!("cannot be read: {error}"),
        })?;
        Ok(bytes)
    }

    pub(crate) fn has(&self, bucket: &str) -> bool {
        self.buckets.contains_key(bucket.as_bytes())
    }

    /// Visits the entries of `bucket` in the order of their keys, if there is such a bucket.
    pub(crate) fn each(&self, bucket: &str, visit: &mut Visit<'_>) -> Result<(), String> {
        self.buckets.get(bucket.as_bytes()).map_or(Ok(()), |root| self.walk(*root, visit))
    }

    fn walk(&self, root: Root, visit: &mut Visit<'_>) -> Result<(), String> {
        self.descend(root, 0, &mut Walk { pages_left: self.pages, last_key: None, visit })
    }

    fn page(&self, page: u64, walk: &mut Walk<'_, '_>) -> Result<(u64, Vec<u8>), String> {
        if !(2..self.pages).contains(&page) {
            return Err(damaged("a tree names a page that the file does not have"));
        }
        let head = self.bytes(page * self.page_bytes, PART_BYTES)?;
        let count = 1 + number(&head, 12, 4)?;
        let fits = count <= (self.pages - page).min(walk.pages_left).min(NODE_BYTES_MAX / self.page_bytes);
        if number(&head, 0, 8)? != page || !fits {
            return Err(damaged(&format!("page {page} has a wrong number or length")));
        }
        walk.pages_left -= count;
        Ok((page * self.page_bytes, self.bytes(page * self.page_bytes, (count * self.page_bytes) as usize)?))
    }

    fn descend(&self, root: Root, depth: usize, walk: &mut Walk<'_, '_>) -> Result<(), String> {
        let (start, page) = match root {
            Root::Page(page) => self.page(page, walk)?,
            Root::Inline(at, length) => (at, self.bytes(at, length)?),
        };
        let kind = number(&page, 8, 2)? as u16;
        let count = number(&page, 10, 2)? as usize;
        let elements = (1..=count).map(|index| index * PART_BYTES);
        if kind == BRANCH && count > 0 && depth < DEPTH_MAX {
            let children = elements.map(|at| number(&page, at + 8, 8)).collect::<Result<Vec<_>, _>>()?;
            drop(page);
            return children.into_iter().try_for_each(|child| self.descend(Root::Page(child), depth + 1, walk));
        }
        if kind != LEAF {
            return Err(damaged("a tree has a page that is neither a branch nor a leaf"));
        }
        let mut end = 0;
        for at in elements {
            let field = |index: usize| number(&page, at + 4 * index, 4).map(|number| number as usize);
            let key_at = at + field(1)?;
            let key = part(&page, key_at, field(2)?)?;
            let value = part(&page, key_at + key.len(), field(3)?)?;
            if key_at < end || walk.last_key.as_deref().is_some_and(|last| last >= key) {
                return Err(damaged("its keys are out of order"));
            }
            end = key_at + key.len() + value.len();
            key.clone_into(walk.last_key.get_or_insert_default());
            (walk.visit)(key, value, start + (key_at + key.len()) as u64)?;
        }
        Ok(())
    }
}
