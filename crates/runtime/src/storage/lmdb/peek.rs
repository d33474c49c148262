//! Reads a store that another process may be writing.

use super::file_names::DATA_FILE;
use super::map::{
    TableOpener, allocate_reader_table, open_environment_for_concurrent_read, open_environment_under_lock,
};
use super::open_check::{decode_identity, find_unnumbered_commit, verify_despite_concurrent_writer};
use super::schema::{self, IDENTITY_KEY, LEVEL_KEY, Tables};
use crate::StoredOf;
use crate::machine::RuntimeMachine;
use crate::storage::OpenError;
use crate::storage::directory::{Lock, is_in_use};
use crate::storage::identity::Identity;
use heed::{CommitOrAbort, RoTxn, WithoutTls};
use paxos_storage::Start;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

/// The contents of a store as [`peek_store`] has read them, possibly while a node was using the
/// store.
pub(crate) struct PeekedStore<M: RuntimeMachine, T> {
    pub(crate) identity: Identity,
    /// The durable state as of the last LMDB transaction.
    pub(crate) stored: Option<StoredOf<M>>,
    /// What the caller's `read_journal` function has read from the journal (the write-ahead log).
    pub(crate) journal: T,
}

/// Reads the store in `path`, even while a node is using it. Returns the store's identity, the
/// durable state as of the last LMDB transaction, and the result of `read_journal`.
///
/// Commits after that transaction are in the journal, and `read_journal` must read them. Its
/// arguments are the identity, the start of the records, and whether another process has the store
/// open for writing. Such a writer may overwrite the journal during the read. So if `read_journal`
/// fails while there is a writer, this function starts over with the latest transaction.
pub(crate) fn peek_store<M: RuntimeMachine, T>(
    path: &Path,
    lock: Option<&Lock>,
    mut read_journal: impl FnMut(&Identity, Start, bool) -> Result<T, OpenError>,
) -> Result<PeekedStore<M, T>, OpenError> {
    const READ_ATTEMPTS_MAX: u32 = 100;
    if !path.join(DATA_FILE).is_file() {
        return Err(OpenError::Directory(path.into(), "the directory contains no database file".into()));
    }
    match verify_despite_concurrent_writer(path) {
        Ok(verified) => verified.map_or(Ok(()), |store| store.identity.check_format_supported::<M>(path))?,
        // Verification also fails if the last commit was written except for its transaction number.
        // That is not damage: LMDB ignores such a commit, and reads the previous one.
        Err(error) => {
            let (_, identity) = find_unnumbered_commit(path).ok_or(error)?;
            identity.check_format_supported::<M>(path)?;
        }
    }
    match lock.map_or_else(|| allocate_reader_table(path), |_| Ok(())) {
        // On a read-only file system, LMDB needs no reader table.
        Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => {}
        allocated => allocated.map_err(|error| OpenError::from_io(path, &error))?,
    }
    for _ in 0..READ_ATTEMPTS_MAX {
        if let Some(read) = try_read_store(path, lock, &mut read_journal)? {
            return Ok(read);
        }
    }
    Err(OpenError::InUse(path.into()))
}

/// Makes one attempt to read the store in `path`. Returns `None` if reading the journal failed
/// while another process had the store open for writing. That process may have overwritten the
/// records, so the caller tries again.
fn try_read_store<M: RuntimeMachine, T>(
    path: &Path,
    lock: Option<&Lock>,
    read_journal: &mut impl FnMut(&Identity, Start, bool) -> Result<T, OpenError>,
) -> Result<Option<PeekedStore<M, T>>, OpenError> {
    let unreadable = |error| OpenError::from_lmdb(path, error);
    let env = lock
        .map_or_else(|| open_environment_for_concurrent_read(path), |lock| open_environment_under_lock(path, lock))?;
    let read = env.open_databases_and_commit(env.read_txn().map_err(unreadable)?, |opener, txn| {
        Ok(CommitOrAbort::<(), _>::Abort(read_in_transaction(path, opener, txn, read_journal)))
    });
    read.map_err(unreadable)?.abort().expect("a read should never commit")
}

fn read_in_transaction<'e, M: RuntimeMachine, T>(
    path: &Path,
    opener: &TableOpener<'e>,
    txn: &RoTxn<'e, WithoutTls>,
    read_journal: &mut impl FnMut(&Identity, Start, bool) -> Result<T, OpenError>,
) -> Result<Option<PeekedStore<M, T>>, OpenError> {
    let damaged = |why| OpenError::Damaged(path.into(), why);
    // A node may start during this read and upgrade the store's format. The identity names the
    // format, so read it in the same transaction as the durable state.
    let record = |key| schema::read_meta_record(opener, txn, key).map_err(damaged);
    let identity = decode_identity(path, record(IDENTITY_KEY)?, record(LEVEL_KEY)?)?;
    identity.check_format_supported::<M>(path)?;
    let tables = Tables::open(opener, txn).map_err(damaged)?;
    let has_writer = is_in_use(path);
    let records = match read_journal(&identity, tables.read_journal_start(txn).map_err(damaged)?, has_writer) {
        Ok(records) => records,
        Err(error) if !has_writer && !is_in_use(path) => return Err(error),
        Err(_) => return Ok(None),
    };
    let stored = tables.read_durable_state(txn, &mut |_| Ok(())).map_err(damaged)?.map(|loaded| Arc::new(loaded.value));
    Ok(Some(PeekedStore { identity, stored, journal: records }))
}
