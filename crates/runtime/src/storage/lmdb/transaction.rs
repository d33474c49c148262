//! One LMDB write transaction. It owns all of its inputs, so any thread can commit it.

use super::file_names::DATA_FILE;
use super::map::commit_durably;
use super::schema::{TableSizes, Tables, TablesWriteSummary};
use crate::StoredOf;
use crate::machine::RuntimeMachine;
use crate::storage::SpaceClass;
use crate::storage::errors::classify_commit_error;
use crate::storage::identity::Identity;
use heed::{Env, WithoutTls};
use parking_lot::Mutex;
use paxos_storage::{Fault, Start};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The mutex that is held during each LMDB write transaction. Its value is the number of the last
/// committed transaction, or `None` if a write to the file has failed since.
pub(crate) type WriterLock = Arc<Mutex<Option<u64>>>;

/// A transaction that changes the stored durable state from `before` to `value`.
pub(crate) struct Transaction<M: RuntimeMachine> {
    pub(crate) path: PathBuf,
    pub(crate) env: Env<WithoutTls>,
    pub(crate) tables: Tables<'static>,
    pub(crate) before: StoredOf<M>,
    /// Whether the snapshot that is stored before this transaction is in the LMDB tables `items1`
    /// and `sessions1`. A store has two such pairs of tables, and keeps its snapshot in one of
    /// them.
    pub(crate) uses_second_pair: bool,
    pub(crate) value: StoredOf<M>,
    /// The store's new identity, if this transaction raises its feature level.
    pub(crate) raised_identity: Option<Identity>,
    pub(crate) journal: JournalRetention,
    pub(crate) class: SpaceClass,
    /// The maximum size of the tables after the transaction, in bytes.
    pub(crate) limit: u64,
    /// The size of the tables after the previous transaction, in bytes.
    pub(crate) used: u64,
    pub(crate) writer: WriterLock,
}

/// Which journal records are still needed after a transaction.
#[derive(Clone, Copy)]
pub(crate) enum JournalRetention {
    /// No journal record is needed any more. The journal starts again empty, and the field is its
    /// new size in sectors.
    Empty(usize),
    /// The records from this position on are still needed.
    From(Start),
}

/// What the store holds after a transaction.
pub(crate) struct CommittedState<M: RuntimeMachine> {
    pub(crate) value: StoredOf<M>,
    pub(crate) uses_second_pair: bool,
    pub(crate) raised_identity: Option<Identity>,
    pub(crate) journal: Start,
    pub(crate) used: TableSizes,
}

/// The space that a commit would need.
pub(crate) struct CommitSpaceEstimate {
    /// The size of the tables after the commit.
    pub(crate) used_bytes: u64,
    /// The total size of the keys and records that the commit would write.
    pub(crate) written_bytes: u64,
}

/// Why a transaction was not committed.
pub(crate) enum TransactionFailure {
    /// The commit would have made the store larger than the limit for its [`SpaceClass`]. The
    /// string is the error message.
    Limit(SpaceClass, String),
    /// An I/O error, with the number of bytes that the transaction wrote.
    Disk(Fault, u64),
    Other(Fault),
}

impl TransactionFailure {
    /// Classifies an LMDB `error`. Call this immediately after the error, because it may probe
    /// whether the disk is full.
    pub(crate) fn from_lmdb(path: &Path, error: heed::Error, bytes: u64) -> TransactionFailure {
        let is_io_error = matches!(error, heed::Error::Io(_));
        let error = classify_commit_error(path, error, bytes);
        if is_io_error { TransactionFailure::Disk(error, bytes) } else { TransactionFailure::Other(error) }
    }
}

/// The result of writing a transaction, whether it was then committed or aborted.
struct WrittenTransaction<M: RuntimeMachine> {
    state: CommittedState<M>,
    written_bytes: u64,
}

impl<M: RuntimeMachine> Transaction<M> {
    pub(crate) fn commit(self) -> Result<CommittedState<M>, TransactionFailure> {
        self.write_and_commit_or_abort(true).map(|written| written.state)
    }

    /// Writes the changes and aborts the transaction, to measure how much space a commit would
    /// need.
    pub(crate) fn dry_run(self) -> Result<CommitSpaceEstimate, TransactionFailure> {
        self.write_and_commit_or_abort(false).map(|WrittenTransaction { state, written_bytes }| CommitSpaceEstimate {
            used_bytes: state.used.all,
            written_bytes,
        })
    }

    fn write_and_commit_or_abort(self, should_commit: bool) -> Result<WrittenTransaction<M>, TransactionFailure> {
        let Transaction {
            path,
            env,
            tables,
            before,
            uses_second_pair,
            value,
            raised_identity,
            journal,
            class,
            limit,
            ..
        } = self;
        let mut last_number = self.writer.lock();
        let failed = |error| TransactionFailure::from_lmdb(&path, error, 0);
        // LMDB does not reuse pages that a registered reader may still need. Unregister readers
        // whose process has died, so that their pages can be reused.
        env.clear_stale_readers().map_err(failed)?;
        let mut txn = env.write_txn().map_err(failed)?;
        // LMDB does not detect corruption of its file. So check that the table sizes and the
        // transaction number are still those of the last commit. Otherwise corrupt page counts
        // would look like a full store, and a corrupt transaction number would lose a commit.
        let number = txn.id() as u64;
        if tables.used_bytes(&txn).map_err(failed)?.all != self.used
            || last_number.is_some_and(|last_number| last_number + 1 != number)
        {
            let why = format!("{DATA_FILE}: the file no longer matches the last commit that this process wrote");
            return Err(TransactionFailure::Other(Fault::Damaged(why)));
        }
        if let Some(identity) = &raised_identity {
            tables.write_identity(&mut txn, identity).map_err(failed)?;
        }
        let journal = match journal {
            JournalRetention::Empty(sectors) => Start::after(number, sectors),
            JournalRetention::From(start) => start,
        };
        tables.write_journal_start(&mut txn, journal).map_err(failed)?;
        let TablesWriteSummary { uses_second_pair, bytes } =
            tables.write_durable_state(&mut txn, &before, uses_second_pair, &value).map_err(failed)?;
        let used = tables.used_bytes(&txn).map_err(failed)?;
        if used.all > limit {
            let used = used.all;
            let why =
                format!("the store would hold {used} bytes, but this commit may fill it only up to {limit} bytes");
            return Err(TransactionFailure::Limit(class, why));
        }
        if should_commit {
            *last_number = None;
            commit_durably(&env, txn).map_err(|error| TransactionFailure::from_lmdb(&path, error, bytes))?;
            *last_number = Some(number);
        }
        let state = CommittedState { value, uses_second_pair, raised_identity, journal, used };
        Ok(WrittenTransaction { state, written_bytes: bytes })
    }
}
