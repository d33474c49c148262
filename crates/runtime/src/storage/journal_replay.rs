//! Applies the records of the journal to the value that LMDB holds.

use super::delta::Delta;
use super::identity::StoreId;
use super::journal::{self, JournalContents, Start};
use super::{OpenError, schema};
use crate::StoredOf;
use crate::machine::Hosted;
use paxos_model::replica::durable::Durable;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

/// Reads the journal of the store in `path`. Returns its bytes, and the records of the commits
/// from `start` on. `has_writer` says whether another process may be writing the journal.
pub(super) fn read_journal(
    path: &Path,
    store: StoreId,
    start: Start,
    has_writer: bool,
) -> Result<(Vec<u8>, JournalContents), OpenError> {
    let read = || {
        journal::read_bytes(path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => damaged(path, "it is missing, and with it the last commits"),
            _ => OpenError::from_io(path, &error),
        })
    };
    let bytes = read()?;
    let later = if has_writer { Some(read()?) } else { None };
    let contents = journal::parse(&bytes, store, start, later.as_deref()).map_err(|why| damaged(path, &why))?;
    Ok((bytes, contents))
}

/// Applies the journal's records to `stored`, the durable state as of LMDB transaction `base`.
/// Returns `None` if the journal has no commits since that transaction.
pub(super) fn replay_since<M: Hosted>(
    path: &Path,
    store: StoreId,
    base: u64,
    stored: Option<StoredOf<M>>,
) -> Result<Option<StoredOf<M>>, OpenError> {
    let records = read_journal(path, store, Start::after(base, None), false)?.1.records;
    if records.is_empty() { Ok(None) } else { replay(path, stored, records) }
}

/// Applies `records` to `stored`, the value in LMDB.
pub(super) fn replay<M: Hosted>(
    path: &Path,
    stored: Option<StoredOf<M>>,
    records: Vec<Vec<u8>>,
) -> Result<Option<StoredOf<M>>, OpenError> {
    if records.is_empty() {
        return Ok(stored);
    }
    let mut value = stored.map_or_else(Durable::<M>::default, |stored| Durable::clone(&stored));
    for (number, record) in records.iter().enumerate() {
        let delta = Delta::decode(record).map_err(|why| damaged(path, &format!("record {number}: {why}")))?;
        delta.apply(&mut value);
    }
    schema::check_value(&value).map_err(|why| damaged(path, &why))?;
    Ok(Some(Arc::new(value)))
}

fn damaged(path: &Path, why: &str) -> OpenError {
    OpenError::Damaged(path.into(), format!("{}: {why}", journal::FILE))
}
