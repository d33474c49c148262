//! One write transaction of LMDB. It owns all that it needs, so any thread can commit it.

use super::file_names::FILE;
use super::map::commit_durably;
use super::schema::{Tables, Used};
use crate::StoredOf;
use crate::machine::Hosted;
use crate::storage::SpaceClass;
use crate::storage::errors::fault_of_commit;
use crate::storage::identity::Identity;
use crate::storage::journal;
use crate::util::mutex::Mutex;
use heed::{Env, WithoutTls};
use paxos_model::storage::Fault;
use paxos_model::storage::{Format, Start};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Locked during each write transaction. It holds the number of the last one, or `None` if a write
/// to the file has failed since.
pub(crate) type Writer = Arc<Mutex<Option<u64>>>;

/// Changes the tables from `before` to `value`.
pub(crate) struct Transaction<M: Hosted> {
    pub(crate) path: PathBuf,
    pub(crate) env: Env<WithoutTls>,
    pub(crate) tables: Tables,
    pub(crate) before: StoredOf<M>,
    /// Whether the snapshot of `before` is in the second pair of state tables.
    pub(crate) in_second: bool,
    pub(crate) value: StoredOf<M>,
    /// The identity of the store, if its format rises.
    pub(crate) raised: Option<Identity>,
    /// The format of the store afterwards.
    pub(crate) format: u32,
    pub(crate) journal: JournalAfter,
    pub(crate) class: SpaceClass,
    /// The most bytes that the tables may take afterwards.
    pub(crate) limit: u64,
    /// The bytes that they took after the last transaction.
    pub(crate) used: u64,
    pub(crate) writer: Writer,
}

/// What becomes of the journal.
#[derive(Clone, Copy)]
pub(crate) enum JournalAfter {
    /// No record counts any more. The journal begins again, with this many sectors.
    Empty(usize),
    /// The records from here on still count.
    From(Start),
}

/// What the store holds after a transaction.
pub(crate) struct Committed<M: Hosted> {
    pub(crate) value: StoredOf<M>,
    pub(crate) in_second: bool,
    pub(crate) format: u32,
    pub(crate) journal: Start,
    pub(crate) used: Used,
}

/// Why a transaction was not committed.
pub(crate) enum Failure {
    /// The store would have exceeded its limit for this class.
    Limit(SpaceClass, String),
    /// With the number of bytes that the transaction has written.
    Disk(Fault, u64),
    Other(Fault),
}

impl Failure {
    /// This may probe whether the disk is full, so it must follow the `error` at once.
    pub(crate) fn of(path: &Path, error: heed::Error, bytes: u64) -> Failure {
        let is_of_disk = matches!(error, heed::Error::Io(_));
        let error = fault_of_commit(path, error, bytes);
        if is_of_disk { Failure::Disk(error, bytes) } else { Failure::Other(error) }
    }
}

impl<M: Hosted> Transaction<M> {
    pub(crate) fn commit(self) -> Result<Committed<M>, Failure> {
        self.write(true).map(|(committed, _)| committed)
    }

    /// The bytes that the tables would take after a commit, and those that it would write.
    pub(crate) fn try_out(self) -> Result<(u64, u64), Failure> {
        self.write(false).map(|(committed, bytes)| (committed.used.all, bytes))
    }

    fn write(self, commits: bool) -> Result<(Committed<M>, u64), Failure> {
        let Transaction { path, env, tables, before, in_second, value, raised, format, journal, class, limit, .. } =
            self;
        let mut last = self.writer.lock();
        let failed = |error| Failure::of(&path, error, 0);
        // LMDB does not reuse pages that a registered reader may still need. Unregister readers
        // whose process has died, so that their pages can be reused.
        env.clear_stale_readers().map_err(failed)?;
        let mut txn = env.write_txn().map_err(failed)?;
        // LMDB trusts its file. Wrong counts would look like a full store, and a wrong number would
        // lose a commit.
        let number = txn.id() as u64;
        if tables.used(&txn).map_err(failed)?.all != self.used || last.is_some_and(|last| last + 1 != number) {
            let why = format!("{FILE}: its last commit has changed since it was written");
            return Err(Failure::Other(Fault::Damaged(why)));
        }
        if let Some(identity) = &raised {
            tables.write_identity(&mut txn, identity).map_err(failed)?;
        }
        let is_ring = journal::format_of(format) >= Format::Ring;
        let journal = match journal {
            JournalAfter::Empty(sectors) => Start::after(number, if is_ring { sectors } else { journal::SECTORS }),
            JournalAfter::From(start) => start,
        };
        if is_ring {
            tables.write_journal_start(&mut txn, journal).map_err(failed)?;
        }
        let (in_second, bytes) = tables.write(&mut txn, (&before, in_second), &value).map_err(failed)?;
        let used = tables.used(&txn).map_err(failed)?;
        if used.all > limit {
            let used = used.all;
            let why = format!("the store would hold {used} bytes, and a commit of this kind may fill it up to {limit}");
            return Err(Failure::Limit(class, why));
        }
        if commits {
            *last = None;
            commit_durably(&env, txn).map_err(|error| Failure::of(&path, error, bytes))?;
            *last = Some(number);
        }
        Ok((Committed { value, in_second, format, journal, used }, bytes))
    }
}
