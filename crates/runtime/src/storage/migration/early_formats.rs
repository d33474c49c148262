//! Upgrades a store of formats 1 to 3 to the format of the first release, in one transaction.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use crate::machine::Hosted;
use crate::storage::directory::sync;
use crate::storage::errors::classify_commit_error;
use crate::storage::identity::{Identity, StoreId};
use crate::storage::lmdb::map::write_with_opener;
use crate::storage::lmdb::schema::Tables;
use crate::storage::{OpenError, journal};
use heed::{Env, WithoutTls};
use paxos_model::storage::Fault;
use paxos_model::storage::Start;
use std::fs;
use std::path::Path;
use std::sync::Arc;

/// The first disk format that has a journal.
pub(crate) const FIRST_FORMAT_WITH_JOURNAL: u32 = 3;

/// Upgrades the store at `path` from the on-disk format version `from` to the version in
/// `identity`. `newest` is the ID of the store's last LMDB transaction.
pub(crate) fn upgrade_disk_format<M: Hosted>(
    path: &Path,
    env: &Env<WithoutTls>,
    identity: &Identity,
    from: u32,
    newest: u64,
) -> Result<(), OpenError> {
    if from < FIRST_FORMAT_WITH_JOURNAL {
        create_journal(path, identity.store)?;
    }
    let failed = |error| match classify_commit_error(path, error, 0) {
        Fault::Full(why) => OpenError::NoRoom(
            path.into(),
            format!("{why}: free some space, so that the store can be upgraded to the new format"),
        ),
        fault => OpenError::from_fault(path, fault),
    };
    let damaged = |why| OpenError::Damaged(path.into(), why);
    let upgraded = write_with_opener(env, |opener, txn| {
        if from >= FIRST_FORMAT_WITH_JOURNAL {
            // The journal's records are valid only on top of transaction `newest`. They will be
            // ignored once the upgrade has committed a newer transaction. So write their changes
            // into LMDB as part of the upgrade.
            let tables = Tables::open(opener, txn, from).map_err(damaged)?;
            let loaded = tables.read_durable_state::<M>(txn, &mut |_| Ok(())).map_err(damaged)?;
            let (stored, uses_second_pair) = loaded.map(|loaded| (loaded.value, loaded.uses_second_pair)).unzip();
            let before = stored.map(Arc::new);
            let records = journal::read_records(path, identity, Start::after(newest, journal::SECTOR_COUNT), false)?;
            if let Some(value) = journal::replay(path, before.clone(), &records)? {
                let before = before.unwrap_or_default();
                tables
                    .write_durable_state(txn, &before, uses_second_pair.unwrap_or_default(), &value)
                    .map_err(failed)?;
            }
        }
        Tables::upgrade::<M>(opener, txn, identity, from).map_err(damaged)
    });
    upgraded.map_err(failed)?
}

/// Creates the journal for a store whose disk format had none. Call this before the new format is
/// recorded in LMDB.
fn create_journal(path: &Path, store: StoreId) -> Result<(), OpenError> {
    // An interrupted upgrade may have left a journal, but only an empty one.
    if !journal::is_unused(path).map_err(|error| OpenError::from_io(path, &error))? {
        let why = format!(
            "the data directory has a {} file, but the database's format uses none, so that file must belong to a \
             later store",
            journal::JOURNAL_FILE
        );
        return Err(OpenError::Damaged(path.into(), why));
    }
    journal::create(path, store).and_then(|()| sync(path)).map_err(|error| {
        // The disk may be full, so free the space of the unused journal.
        let _ = fs::remove_file(path.join(journal::JOURNAL_FILE));
        OpenError::from_io(path, &error)
    })
}
