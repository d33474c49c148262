//! Verifies every page of LMDB's data file before LMDB opens it.
//!
//! LMDB trusts its file. It follows page numbers wherever they lead, and a truncated file ends the
//! process with SIGBUS. The file has two meta pages, which describe the last two commits, and LMDB
//! uses the one with the higher transaction number. So a flipped bit in that number can roll the
//! store back by one commit and lose votes.
//!
//! This module reads the file without a memory map, so that damage causes an error instead of a
//! crash. It checks three rules:
//!
//! - Every tree is sound from the newest meta page down: page numbers, flags, offsets, sizes,
//!   depth, the order of keys, and all counts.
//! - No page is in two trees, or both in a tree and in the list of free pages. Otherwise a commit
//!   could write over a page in use. A page that is in neither merely wastes space.
//! - Each commit holds a *stamp*, a record with its transaction number and a checksum.
//!   [`super::open_check`] compares the stamps with the numbers in both meta pages. This works
//!   after any crash, because LMDB never writes over the pages of the last two commits.
//!
//! The third rule has one exception: LMDB itself leaves a wrong number when it cannot write a meta
//! page, see [`find_unnumbered_commit`].
//!
//! The checksums of all other records are verified later, when the replica's state is loaded.

use super::layout::{
    DataFileCheckResult, FileReader, LAST_PAGE_FIELD_OFFSET, MetaPage, MetaPages, NO_PAGE, NODE_IS_TREE,
    NODE_VALUE_ON_OVERFLOW_PAGES, PAGE_HEADER_BYTES, PAGE_IS_BRANCH, PAGE_IS_LEAF, PAGE_IS_OVERFLOW, Page, TreeHeader,
    read_and_check_meta_pages, read_page_bytes, u16_at, u32_at, u64_at,
};
use super::schema::META_TABLE;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The maximum depth of a B-tree. No tree with 64-bit page numbers can be deeper.
const BTREE_DEPTH_MAX: u16 = 32;

/// The metadata of one commit, as read from the data file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommitSummary {
    /// The commit's transaction number.
    pub(crate) transaction: u64,
    /// The names of the commit's tables, sorted. LMDB keeps each table as a B-tree.
    pub(crate) trees: Vec<String>,
    /// The records of the commit's `meta` table, by key.
    pub(crate) meta: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// The two commits that the meta pages describe.
#[derive(Debug)]
pub(crate) struct LastCommits {
    pub(crate) newest: CommitSummary,
    pub(crate) previous: CommitSummary,
}

/// Verifies all pages of the newest commit. Returns the summaries of the last two commits.
pub(crate) fn verify_newest_commit(file: &dyn FileReader) -> DataFileCheckResult<LastCommits> {
    let MetaPages { newest, older } = read_and_check_meta_pages(file)?;
    let mut walk = TreeWalk::new(file, &newest)?;
    let verified = walk.verify_commit(&newest, true)?;
    walk.check_no_page_is_used_twice(&newest)?;
    let before = TreeWalk::new(file, &older)?.verify_commit(&older, false)?;
    Ok(LastCommits { newest: verified, previous: before })
}

/// Returns the summaries of the last two commits. Unlike [`verify_newest_commit`], verifies only
/// each commit's list of tables and its table named `meta`.
pub(crate) fn read_commit_summaries(file: &dyn FileReader) -> DataFileCheckResult<LastCommits> {
    let pages = read_and_check_meta_pages(file)?;
    let summarize = |meta: &MetaPage| TreeWalk::new(file, meta)?.verify_commit(meta, false);
    let newest = summarize(&pages.newest);
    let older = summarize(&pages.older);
    Ok(LastCommits { newest: newest?, previous: older? })
}

/// Verifies the newest commit's lists of free pages. This is cheap, because the lists take only
/// eight bytes per free page.
pub(crate) fn verify_free_lists(file: &dyn FileReader) -> DataFileCheckResult<()> {
    let newest = read_and_check_meta_pages(file)?.newest;
    TreeWalk::new(file, &newest)?.check_no_page_is_used_twice(&newest)
}

/// A callback that receives a key and its record, and returns whether to continue.
type RecordVisitor<'r> = &'r mut dyn FnMut(&[u8], Vec<u8>) -> DataFileCheckResult<bool>;

/// Passes the records of `table` in the newest commit to `reader`, starting at the key `from`.
/// Verifies each page that it reads.
pub(crate) fn visit_records_from_key(
    file: &dyn FileReader,
    table: &str,
    from: &[u8],
    reader: RecordVisitor<'_>,
) -> DataFileCheckResult<()> {
    let newest = read_and_check_meta_pages(file)?.newest;
    let mut walk = TreeWalk::new(file, &newest)?;
    let mut is_stopped = false;
    let tree = walk
        .read_table_headers(&newest)?
        .remove(table)
        .ok_or_else(|| format!("the data file lacks the table {table}"))?;
    walk.from = from;
    let walked = walk.walk_tree(table, &tree, Ord::cmp, &mut |key, value| {
        is_stopped = !reader(key, value.read_record(file, newest.page_size)?)?;
        if is_stopped { Err(String::new()) } else { Ok(()) }
    });
    if is_stopped { Ok(()) } else { walked }
}

/// An LMDB commit whose data is fully on disk, but whose meta page still has an old transaction
/// number.
#[derive(Debug)]
pub(crate) struct UnnumberedCommit {
    /// The summaries of two commits: the commit to repair, with its corrected transaction number,
    /// and the commit before it.
    pub(crate) summaries: LastCommits,
    /// The file offset at which to write `bytes` to repair the meta page.
    pub(crate) at: u64,
    /// The bytes to write into the meta page to repair it: the number of the last used page,
    /// followed by the transaction number.
    pub(crate) bytes: [u8; 16],
}

/// Finds a last commit that lacks only its transaction number.
///
/// LMDB leaves such a commit when it fails to write a meta page, after it wrote and synced all
/// other pages. It then writes the meta page once more, with the new trees but with the old
/// transaction number and the old last page. This keeps readers from using the commit, in case the
/// first write reached the disk after all.
///
/// On disk, this looks the same as a successful commit whose number was corrupted later. Discarding
/// it could therefore lose acknowledged votes, so it is treated as the newest commit. Its number
/// must be repaired, or LMDB would use the previous commit and overwrite this one.
///
/// The caller must check that the commit's stamp record holds the repaired transaction number. That
/// shows that the trees were written by this transaction and not by an older one.
pub(crate) fn find_unnumbered_commit(file: &dyn FileReader) -> DataFileCheckResult<UnnumberedCommit> {
    let MetaPages { newest, older } = read_and_check_meta_pages(file)?;
    if older.last_page > newest.last_page {
        return Err("the older of the data file's last two commits has more pages than the newer one".into());
    }
    // The number of the commit's last used page is unknown, so start with an upper bound: the last
    // page of the memory map.
    let mut repaired = MetaPage {
        transaction: newest.transaction + 1,
        last_page: older.map_bytes / older.page_size as u64 - 1,
        ..older
    };
    let mut walk = TreeWalk::new(file, &repaired)?;
    let verified = walk.verify_commit(&repaired, true)?;
    walk.check_no_page_is_used_twice(&repaired)?;
    let end = walk.page_ranges.last().map_or(0, |(first, count)| first + count);
    repaired.last_page = newest.last_page.max(end.saturating_sub(1));
    let before = TreeWalk::new(file, &newest)?.verify_commit(&newest, false)?;
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&repaired.last_page.to_ne_bytes());
    bytes[8..].copy_from_slice(&repaired.transaction.to_ne_bytes());
    let page = repaired.transaction % 2 * repaired.page_size as u64;
    Ok(UnnumberedCommit {
        summaries: LastCommits { newest: verified, previous: before },
        at: page + (PAGE_HEADER_BYTES + LAST_PAGE_FIELD_OFFSET) as u64,
        bytes,
    })
}

/// The value of a key in a leaf page.
enum LeafValue<'a> {
    Inline(&'a [u8]),
    Tree(TreeHeader),
    Overflow { page: u64, length: usize },
}

impl LeafValue<'_> {
    /// Reads the record's bytes. LMDB may put any record on overflow pages, in any table.
    fn read_record(self, file: &dyn FileReader, page_size: usize) -> DataFileCheckResult<Vec<u8>> {
        match self {
            LeafValue::Inline(bytes) => Ok(bytes.to_vec()),
            LeafValue::Overflow { page, length } => {
                let mut bytes = vec![0; length];
                read_page_bytes(file, &mut bytes, page, page * page_size as u64 + PAGE_HEADER_BYTES as u64)?;
                Ok(bytes)
            }
            LeafValue::Tree(_) => Err("found a tree where a record was expected in the LMDB data file".into()),
        }
    }
}

type LeafVisitor<'v> = &'v mut dyn FnMut(&[u8], LeafValue<'_>) -> DataFileCheckResult<()>;

/// A traversal of the B-trees of one commit.
struct TreeWalk<'f> {
    file: &'f dyn FileReader,
    page_size: usize,
    pages_in_file: u64,
    last_page: u64,
    /// The page ranges found so far, used or free, each as its first page and its length in pages.
    page_ranges: Vec<(u64, u64)>,
    /// The walk skips keys below this one.
    from: &'f [u8],
}

impl<'f> TreeWalk<'f> {
    fn new(file: &'f dyn FileReader, meta: &MetaPage) -> DataFileCheckResult<TreeWalk<'f>> {
        let length = file.length().map_err(|error| format!("the data file's length cannot be read: {error}"))?;
        let page_size = meta.page_size;
        let last_page = meta.last_page;
        Ok(TreeWalk {
            file,
            page_size,
            pages_in_file: length / page_size as u64,
            last_page,
            page_ranges: Vec::new(),
            from: &[],
        })
    }

    /// Reads the names and tree headers of all tables of the commit in the meta page `from`.
    fn read_table_headers(&mut self, from: &MetaPage) -> DataFileCheckResult<BTreeMap<String, TreeHeader>> {
        let mut trees = BTreeMap::new();
        self.walk_tree("main", &from.tables, Ord::cmp, &mut |key, value| match value {
            LeafValue::Tree(tree) => {
                trees.insert(String::from_utf8_lossy(key).into_owned(), tree);
                Ok(())
            }
            LeafValue::Inline(_) | LeafValue::Overflow { .. } => {
                Err("found a record where a table was expected in LMDB's list of tables".into())
            }
        })?;
        Ok(trees)
    }

    /// Verifies the tables of the commit in the meta page `from`, and returns its summary. Unless
    /// `all_tables` is set, verifies only the list of tables and the table named `meta`.
    fn verify_commit(&mut self, from: &MetaPage, all_tables: bool) -> DataFileCheckResult<CommitSummary> {
        let trees = self.read_table_headers(from)?;
        let mut meta = BTreeMap::new();
        let file = self.file;
        let page_size = self.page_size;
        for (name, tree) in &trees {
            if tree.pad != 0 || tree.flags != 0 {
                return Err(format!("table {name} has unknown flags"));
            }
            if name == META_TABLE {
                self.walk_tree(name, tree, Ord::cmp, &mut |key, value| {
                    meta.insert(key.to_vec(), value.read_record(file, page_size)?);
                    Ok(())
                })?;
            } else if all_tables {
                self.walk_tree(name, tree, Ord::cmp, &mut |_, value| match value {
                    LeafValue::Inline(_) => Ok(()),
                    // Read every overflow page now, because an unreadable one would cause SIGBUS in
                    // LMDB's memory map.
                    LeafValue::Overflow { .. } | LeafValue::Tree(_) => value.read_record(file, page_size).map(drop),
                })?;
            }
        }
        Ok(CommitSummary { transaction: from.transaction, trees: trees.into_keys().collect(), meta })
    }

    /// Fails if a page is used twice, or is both used and free.
    fn check_no_page_is_used_twice(&mut self, meta: &MetaPage) -> DataFileCheckResult<()> {
        let mut lists = Vec::new();
        let file = self.file;
        let page_size = self.page_size;
        self.walk_tree("free", &meta.free, compare_as_integers, &mut |key, value| {
            if key.len() != 8 || !(1..=meta.transaction).contains(&u64_at(key, 0)) {
                return Err("a list of free pages in the data file has an invalid transaction number".into());
            }
            lists.push(value.read_record(file, page_size)?);
            Ok(())
        })?;
        for list in lists {
            let numbers: Vec<u64> = list.as_chunks::<8>().0.iter().map(|bytes| u64_at(bytes, 0)).collect();
            let free = match numbers.split_first() {
                Some((count, rest)) => rest.get(..usize::try_from(*count).unwrap_or(usize::MAX)),
                None => None,
            };
            let free = free.ok_or("a list of free pages is too short for the page count that the list declares")?;
            if !free.is_sorted_by(|a, b| a > b) || free.first().is_some_and(|page| *page > self.last_page) {
                return Err(
                    "a list of free pages is not in order, or has a page beyond the data file's last page".into()
                );
            }
            self.page_ranges.extend(free.iter().map(|page| (*page, 1)));
        }
        self.page_ranges.sort_unstable();
        let mut next = 2;
        for (first, count) in &self.page_ranges {
            if *first < next {
                return Err(format!("page {first} is used twice, or is both in use and listed as free"));
            }
            next = first + count;
        }
        Ok(())
    }

    /// Verifies the B-tree `tree`, and passes each of its records to `visit`. `name` is for error
    /// messages.
    fn walk_tree(
        &mut self,
        name: &str,
        tree: &TreeHeader,
        order: KeyOrder,
        visit: LeafVisitor<'_>,
    ) -> DataFileCheckResult<()> {
        let mut counted = TreeHeader { branches: 0, leaves: 0, overflows: 0, entries: 0, ..*tree };
        let walked = match (tree.root, tree.depth) {
            (NO_PAGE, 0) => Ok(()),
            (NO_PAGE, _) | (_, 0) => Err("the tree has a root page but depth 0, or a depth but no root page".into()),
            (root, depth) if depth <= BTREE_DEPTH_MAX => self
                .walk_page(root, depth, KeyBounds { low: None, high: None }, order, &mut counted, visit)
                .map_err(|why| format!("{why} (in the tree whose root is page {root})")),
            (_, depth) => Err(format!("the B-tree's recorded depth {depth} exceeds the maximum of {BTREE_DEPTH_MAX}")),
        };
        walked.map_err(|why| format!("tree {name}: {why}"))?;
        if counted == *tree || !self.from.is_empty() {
            Ok(())
        } else {
            Err(format!("tree {name}: the stored counts of pages or records are wrong"))
        }
    }

    /// Marks `count` consecutive pages as used, starting at `page`. Fails if they are outside the
    /// file.
    fn mark_pages_used(&mut self, page: u64, count: u64) -> DataFileCheckResult<()> {
        let end =
            page.checked_add(count).ok_or("a page number is too large: the end of its page range overflows 64 bits")?;
        if page < 2 || end > self.last_page + 1 {
            return Err(format!("page {page} is not between page 2 and the last page, {}", self.last_page));
        }
        if end > self.pages_in_file {
            return Err(format!(
                "the file is truncated: it has {} pages, and page {} is in use",
                self.pages_in_file,
                end - 1
            ));
        }
        self.page_ranges.push((page, count));
        // Without this limit, a page that points back to its parent would cause an endless loop.
        if self.page_ranges.len() as u64 > self.last_page.min(self.pages_in_file) {
            return Err(format!("page {page} is used twice"));
        }
        Ok(())
    }

    /// Marks the overflow pages of a record as used, and returns their count. The record has
    /// `length` bytes, begins at page `first`, and is referenced from the page `leaf`.
    ///
    /// There may be more pages than the record needs: LMDB keeps them all if a transaction writes a
    /// record and then a shorter one under the same key, as it does itself with free lists. The
    /// tree's count of overflow pages confirms the count in the page header.
    fn mark_overflow_pages_used(&mut self, first: u64, length: usize, leaf: u64) -> DataFileCheckResult<u64> {
        let needed = (PAGE_HEADER_BYTES + length).div_ceil(self.page_size) as u64;
        self.mark_pages_used(first, needed)?;
        let mut header = [0; PAGE_HEADER_BYTES];
        read_page_bytes(self.file, &mut header, first, first * self.page_size as u64)?;
        let count = u64::from(u32_at(&header, 12));
        if u64_at(&header, 0) != first || u16_at(&header, 10) != PAGE_IS_OVERFLOW || count < needed {
            return Err(format!(
                "page {leaf} refers to a record on overflow page {first}, but that page has no matching header"
            ));
        }
        if count > needed {
            self.mark_pages_used(first + needed, count - needed)?;
        }
        Ok(count)
    }

    /// Verifies the page `number` and all pages below it in the tree. Each key must be within
    /// `bounds`.
    fn walk_page(
        &mut self,
        number: u64,
        depth: u16,
        bounds: KeyBounds<'_>,
        order: KeyOrder,
        counted: &mut TreeHeader,
        visit: LeafVisitor<'_>,
    ) -> DataFileCheckResult<()> {
        self.mark_pages_used(number, 1)?;
        let mut bytes = vec![0; self.page_size];
        read_page_bytes(self.file, &mut bytes, number, number * self.page_size as u64)?;
        let page = Page::parse(&bytes, number, if depth == 1 { PAGE_IS_LEAF } else { PAGE_IS_BRANCH })?;
        let page_error = |why: &str| Err(format!("page {number}: {why}"));
        for (at, node) in page.nodes.iter().enumerate() {
            // LMDB ignores the first key of a branch page, because the first child has the same
            // lower bound as the page itself.
            if at > 0 || depth == 1 {
                let previous_key = if at > usize::from(depth > 1) { Some(page.nodes[at - 1].key) } else { None };
                let out_of_order =
                    previous_key.is_some_and(|previous_key| order(previous_key, node.key) != Ordering::Less);
                let too_low = bounds.low.is_some_and(|low| order(node.key, low) == Ordering::Less);
                let too_high = bounds.high.is_some_and(|high| order(node.key, high) != Ordering::Less);
                if out_of_order || too_low || too_high {
                    return page_error("the page's keys are not in order");
                }
            }
        }
        if depth > 1 {
            counted.branches += 1;
            for (at, node) in page.nodes.iter().enumerate() {
                let low = if at == 0 { bounds.low } else { Some(node.key) };
                let high = page.nodes.get(at + 1).map(|next| next.key).or(bounds.high);
                if high.is_none_or(|high| high >= self.from) {
                    self.walk_page(
                        node.child_page_number(),
                        depth - 1,
                        KeyBounds { low, high },
                        order,
                        counted,
                        visit,
                    )?;
                }
            }
            return Ok(());
        }
        counted.leaves += 1;
        counted.entries += page.nodes.len() as u64;
        let from = self.from;
        for node in page.nodes.iter().filter(|node| node.key >= from) {
            let value = match node.flags {
                0 => LeafValue::Inline(node.data),
                NODE_IS_TREE => LeafValue::Tree(TreeHeader::parse(node.data)?),
                NODE_VALUE_ON_OVERFLOW_PAGES => {
                    let page = u64_at(node.data, 0);
                    let length = node.length;
                    counted.overflows += self.mark_overflow_pages_used(page, length, number)?;
                    LeafValue::Overflow { page, length }
                }
                _ => return page_error("a record has unknown flags"),
            };
            visit(node.key, value)?;
        }
        Ok(())
    }
}

/// The keys that a page may hold: at least `low`, and less than `high`. `None` means unbounded.
#[derive(Clone, Copy)]
struct KeyBounds<'k> {
    low: Option<&'k [u8]>,
    high: Option<&'k [u8]>,
}

type KeyOrder = fn(&[u8], &[u8]) -> Ordering;

fn compare_as_integers(a: &[u8], b: &[u8]) -> Ordering {
    let number = |key: &[u8]| <[u8; 8]>::try_from(key).map(u64::from_ne_bytes).unwrap_or(u64::MAX);
    number(a).cmp(&number(b))
}
