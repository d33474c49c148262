//! Reads the stores of earlier disk formats, and converts them when a node opens them.
//! [`paxos_storage::migration`] decides the steps that concern the journal.
//!
//! | format | what it added | highest feature level of its data |
//! |---|---|---|
//! | 4 | the first release wrote it | 0 |
//! | 6 | the cluster's settings | 1 |
//! | 7 | the journal is a ring buffer | 2 |
//! | 8 | a checksum in every journal sector | 3 |
//! | 9 | | 4 |
//! | 10 | | 5; any higher one for an application's own state machine |

use super::OpenError;
use super::identity::{Identity, KEY_VALUE_FORMAT, KEY_VALUE_FORMAT_LEVEL};
use super::journal::files::StoreFiles;
use super::journal::sector_codec_for_store;
use super::space::full_disk::probe_free_space;
use super::space::reserve::{SMALL_COMMIT_BYTES, free_reserve_and_retry_if_full};
use crate::machine::RuntimeMachine;
use paxos_storage::migration::{self, OldDisk};
use paxos_storage::{Fault, Start};

const FIRST_FORMAT_WITHOUT_ZEROS: u32 = 8;

/// Whether only development versions wrote `format`. Their drafts have numbers such as 8007.
pub(super) fn is_unreleased_format(format: u32) -> bool {
    matches!(format, 0..=3 | 5 | 1000..)
}

/// Returns the feature level that the number of a `format` below 11 stands for.
pub(super) fn level_of_format(format: u32) -> u32 {
    format.saturating_sub(5).min(KEY_VALUE_FORMAT_LEVEL)
}

/// Whether the unused journal sectors of a store in this `format` may be all zeros.
pub(super) fn may_have_zeros(format: u32) -> bool {
    format < FIRST_FORMAT_WITHOUT_ZEROS
}

/// Makes `journal`, the content of the store's journal file, readable as one of the present format.
pub(super) fn convert_journal_in_memory(journal: &mut [u8], identity: &Identity, start: Start) {
    if may_have_zeros(identity.format) {
        migration::erase_unwritten_sectors(journal, sector_codec_for_store(identity.store), start);
    }
}

/// Returns what `identity` is in the format that the state machine `M` writes.
fn converted<M: RuntimeMachine>(identity: Identity) -> Identity {
    if M::IS_KEY_VALUE_STORE && !may_have_zeros(identity.format) && identity.format <= KEY_VALUE_FORMAT {
        // This key-value store has the present layout. It keeps its number until its level rises.
        return identity;
    }
    // Format 10 does not tell the levels above 5 apart, so assume the highest one that it can have.
    let level = if identity.format == KEY_VALUE_FORMAT { M::highest_level() } else { identity.level };
    identity.at_level::<M>(level)
}

/// Converts the store to the present format, unless it has that format.
pub(super) fn convert_store<M: RuntimeMachine>(files: &mut StoreFiles<M>) -> Result<(), OpenError> {
    let path = files.path.clone();
    let from = files.lmdb.identity().format;
    let to = converted::<M>(files.lmdb.identity()).format;
    if from == to {
        return Ok(());
    }
    let mut is_retry = false;
    let convert = || {
        // A failed sync can leave LMDB unusable.
        if std::mem::replace(&mut is_retry, true) {
            files.lmdb.reopen()?;
        }
        probe_free_space(&path, SMALL_COMMIT_BYTES as u64).map_err(|error| OpenError::from_io(&path, &error))?;
        let sectors = sector_codec_for_store(files.lmdb.identity().store);
        migration::convert(files, sectors).map_err(|fault| OpenError::from_fault(&path, fault))
    };
    free_reserve_and_retry_if_full(&path, convert).map_err(|error| match error {
        OpenError::NoRoom(path, why) => {
            let needed_kib = SMALL_COMMIT_BYTES >> 10;
            OpenError::NoRoom(path, format!("converting it from format {from} to {to} takes {needed_kib} KiB: {why}"))
        }
        error => error,
    })?;
    tracing::info!(from, to, "converted the data directory to a newer format");
    Ok(())
}

impl<M: RuntimeMachine> OldDisk<M> for StoreFiles<M> {
    fn may_have_zeros(&self) -> bool {
        may_have_zeros(self.lmdb.identity().format)
    }

    fn commit_format(&mut self) -> Result<(), Fault> {
        self.lmdb.commit_identity(converted::<M>(self.lmdb.identity()))
    }
}
