//! An LMDB table that splits long records in two, to avoid writing nearly empty pages.
//!
//! LMDB gives a long record pages of its own, which no other record shares. For example, the record
//! for a 4 KiB value is a few bytes longer than one page, so it would take two.
//!
//! If a long record would fill at most a quarter of its last page, the bytes on that page are cut
//! off. This *rest* is stored under the same key in a second table, where many rests share a page.
//!
//! The checksum of a record covers both parts. So it detects a rest that is missing or that belongs
//! to another record.
//!
//! Most new records go to the end of their table. LMDB is told so, because it then begins a new
//! page when the last one is full. Otherwise it would move a record to the new page, which leaves a
//! third of each page empty if the records have 1 KiB.

use super::layout::{PAGE_BYTES, PAGE_HEADER_BYTES};
use heed::types::Bytes;
use heed::{CommitToken, Database, MdbError, OnCommit, PutFlags, RoTxn, RwTxn, WithoutTls};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use std::borrow::Cow;

pub(crate) type Table<'e> = Database<'e, Bytes, Bytes>;
/// A key and its whole record. A record that was split has been joined again.
type KeyAndRecord<'t> = (&'t [u8], Cow<'t, [u8]>);

#[derive(Clone, Copy)]
pub(crate) struct SplitTable<'e> {
    pub(crate) records: Table<'e>,
    /// The table for the cut-off ends of long records. `None` if this table does not split records.
    pub(crate) rests: Option<Table<'e>>,
}

impl OnCommit for SplitTable<'_> {
    type Committed = SplitTable<'static>;

    fn on_commit(self, token: &CommitToken) -> SplitTable<'static> {
        SplitTable { records: self.records.on_commit(token), rests: self.rests.on_commit(token) }
    }
}

/// Returns how many bytes a record of length `bytes` occupies on its last page, or 0 if it fills
/// that page exactly. Returns `None` if the record is too short to get its own page.
fn bytes_on_last_page(bytes: usize) -> Option<usize> {
    (bytes + PAGE_HEADER_BYTES >= PAGE_BYTES).then_some((bytes + PAGE_HEADER_BYTES) % PAGE_BYTES)
}

/// Whether `record` may be the first part of a split record, whose end is stored in the second
/// table. Such a first part always fills its last page exactly.
pub(crate) fn may_be_split_record_head(record: &[u8]) -> bool {
    bytes_on_last_page(record.len()) == Some(0)
}

/// The two parts in which a record is stored.
struct SplitRecord<'r> {
    main_part: &'r [u8],
    /// The bytes that were cut off the end. Empty if the record needs no split.
    rest: &'r [u8],
}

/// Returns how many bytes are cut off a record of length `bytes`, because they would leave their
/// page mostly empty.
pub(crate) fn rest_bytes(bytes: usize) -> usize {
    bytes_on_last_page(bytes).filter(|rest| *rest <= PAGE_BYTES / 4).unwrap_or(0)
}

fn split_off_record_tail(record: &[u8]) -> SplitRecord<'_> {
    let (main_part, rest) = record.split_at(record.len() - rest_bytes(record.len()));
    SplitRecord { main_part, rest }
}

/// Writes a record, and fills the last page completely if its key is the highest in `table`.
fn append_or_put(table: Table, txn: &mut RwTxn<'_>, key: &[u8], record: &[u8]) -> heed::Result<()> {
    match table.put_with_flags(txn, PutFlags::APPEND, key, record) {
        Err(heed::Error::Mdb(MdbError::KeyExist)) => table.put(txn, key, record),
        appended => appended,
    }
}

impl<'e> SplitTable<'e> {
    /// Returns the underlying LMDB tables: the main table and, if records are split, the table for
    /// their cut-off ends.
    pub(crate) fn underlying_tables(self) -> impl Iterator<Item = Table<'e>> {
        [Some(self.records), self.rests].into_iter().flatten()
    }

    pub(crate) fn is_empty(&self, txn: &RoTxn<'_, WithoutTls>) -> heed::Result<bool> {
        self.records.is_empty(txn)
    }

    pub(crate) fn clear(&self, txn: &mut RwTxn<'_>) -> heed::Result<()> {
        self.underlying_tables().try_for_each(|part| part.clear(txn))
    }

    /// Writes a record. Returns the total size of the key and the record in bytes.
    pub(crate) fn put(&self, txn: &mut RwTxn<'_>, key: &[u8], record: &[u8]) -> heed::Result<u64> {
        let SplitRecord { main_part, rest } = if self.rests.is_some() {
            split_off_record_tail(record)
        } else {
            SplitRecord { main_part: record, rest: &[] }
        };
        append_or_put(self.records, txn, key, main_part)?;
        match self.rests {
            Some(rests) if rest.is_empty() => drop(rests.delete(txn, key)?),
            Some(rests) => append_or_put(rests, txn, key, rest)?,
            None => {}
        }
        Ok((key.len() + record.len()) as u64)
    }

    pub(crate) fn delete(&self, txn: &mut RwTxn<'_>, key: &[u8]) -> heed::Result<()> {
        self.underlying_tables().try_for_each(|part| part.delete(txn, key).map(drop))
    }

    /// Iterates over all keys in order, each with its reassembled record.
    pub(crate) fn iter<'t>(
        &self,
        txn: &'t RoTxn<'_, WithoutTls>,
    ) -> heed::Result<impl Iterator<Item = heed::Result<KeyAndRecord<'t>>>> {
        let rests = self.rests;
        let reassemble = move |(key, record): (&'t [u8], &'t [u8])| {
            let rest = match rests {
                Some(rests) if may_be_split_record_head(record) => rests.get(txn, key)?,
                _ => None,
            };
            Ok((key, rest.map_or(Cow::Borrowed(record), |rest| [record, rest].concat().into())))
        };
        Ok(self.records.iter(txn)?.map(move |found| found.and_then(reassemble)))
    }
}

/// Writes the differences between `before` and `after`. Returns the number of bytes written.
pub(crate) fn write_changes<K: Ord + Clone, V: Clone + PartialEq, B: AsRef<[u8]>>(
    txn: &mut RwTxn<'_>,
    table: SplitTable,
    before: &OrdMap<K, V>,
    after: &OrdMap<K, V>,
    key: impl Fn(&K) -> B,
    encode: impl Fn(&[u8], &V) -> Vec<u8>,
) -> heed::Result<u64> {
    let mut bytes = 0;
    for change in before.diff(after) {
        match change {
            DiffItem::Add(name, value) | DiffItem::Update { new: (name, value), .. } => {
                let key = key(name);
                bytes += table.put(txn, key.as_ref(), &encode(key.as_ref(), value))?;
            }
            DiffItem::Remove(name, _) => {
                table.delete(txn, key(name).as_ref())?;
            }
        }
    }
    Ok(bytes)
}
