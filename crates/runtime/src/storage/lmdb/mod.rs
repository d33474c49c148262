//! The LMDB database of a node's store. (The store's other part is the journal.) Each commit to the
//! database is one write transaction.
//!
//! The module [`schema`] describes the tables. A commit receives the replica's whole durable
//! state (the *value*), but writes only the records that changed since the previous commit. These
//! are found quickly, because the old and the new value share their unchanged parts in memory.
//!
//! A commit is atomic, even in a crash. LMDB first writes the changed pages beside the old ones and
//! syncs them. It then writes and syncs one of its two meta pages, which makes the new pages valid.
//! LMDB has options to skip these syncs, and the store uses none of them.

pub(crate) mod checkpoint;
pub(crate) mod codec;
pub(crate) mod create;
pub(crate) mod direct_file;
pub(crate) mod file_names;
pub(crate) mod layout;
pub(crate) mod map;
pub(crate) mod open_check;
pub(crate) mod page_count;
pub(crate) mod peek;
pub(crate) mod schema;
pub(crate) mod split_table;
pub(crate) mod state_tables;
pub(crate) mod transaction;
pub(crate) mod verify;

use super::directory::{self, Lock};
use super::errors::classify_commit_error;
use super::identity::Identity;
use super::space::budget::{SnapshotSummary, SpaceBudget, SpaceShortage};
use super::space::reserve::{SMALL_COMMIT_BYTES, free_reserve_and_retry_if_full};
use super::{OpenError, SpaceClass};
use crate::StoredOf;
use crate::machine::RuntimeMachine;
use crate::memory::Gauge;
use checkpoint::Checkpoint;
use create::create;
use file_names::DATA_FILE;
use heed::{CommitOrAbort, Env, MdbError, WithoutTls};
use map::{allocate_reader_table, commit_durably, open_environment};
use open_check::{
    VerifiedStore, complete_unnumbered_commit, find_unnumbered_commit, sync_data_file_at_open, verify_store,
};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::catching_up::changes_incoming_snapshot;
use paxos_consensus::replica::durable::Durable;
use paxos_storage::Fault;
use paxos_storage::Start;
use schema::{TableSizes, Tables, highest_feature_level_in_commit};
use std::cmp::Ordering;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transaction::{CommittedState, JournalRetention, Transaction, TransactionFailure, WriterLock};

/// A transaction is large if it changes the size of the store by at least this many bytes.
const LARGE_TRANSACTION_BYTES: u64 = 16 << 20;
/// How long LMDB may keep its page buffers after a large transaction, in case another follows.
const PAGE_BUFFER_RETENTION_TIME: Duration = Duration::from_secs(5);
const ENVIRONMENT_CLOSED_MESSAGE: &str = "LMDB was closed, and could not be reopened yet";

/// The LMDB environment of a store, open for writing.
struct Environment {
    env: Env<WithoutTls>,
    tables: Tables<'static>,
}

/// A newly opened environment, with the values that were read from its tables.
struct OpenedEnvironment {
    environment: Environment,
    journal_start: Start,
    used: TableSizes,
}

/// The cause of a failed transaction, and whether [`LmdbStore::handle_failure`] has freed disk
/// space for a retry.
struct FailureCleanupOutcome {
    fault: Fault,
    /// Whether the reserve file, which sets disk space aside for a full disk, was deleted to free
    /// that space.
    has_deleted_reserve: bool,
}

/// The LMDB database of a node's store, open for writing.
pub(super) struct LmdbStore<M: RuntimeMachine = Kv> {
    pub(super) memory: Gauge,
    path: PathBuf,
    identity: Identity,
    /// The background write to LMDB that is in progress, if any. While it runs, the field
    /// `committed` is `None`, and no other transaction may begin.
    checkpoint: Option<Checkpoint<CheckpointResult<M>>>,
    /// Whether the last transaction has failed.
    has_failed: bool,
    /// When the last large transaction ended. `None` if LMDB's page buffers for that transaction
    /// have been freed since.
    last_large_commit: Option<Instant>,
    /// `None` if the environment was closed and could not be reopened yet.
    environment: Option<Environment>,
    /// The durable state that the last transaction wrote. `None` before the first commit and before
    /// [`Self::load`].
    committed: Option<StoredOf<M>>,
    /// The position in the journal (the write-ahead log) of the first record that LMDB does not
    /// contain yet.
    journal_start: Start,
    pub(super) writer: WriterLock,
    /// LMDB has two pairs of tables that can each hold a snapshot. This is true if the replica's
    /// current snapshot is in the second pair, and false if it is in the first.
    snapshot_uses_second_pair: bool,
    pub(super) budget: SpaceBudget,
    /// Keeps other processes from opening the store for writing.
    _lock: Lock,
}

/// The result of a checkpoint. An error includes the durable state that LMDB still holds.
type CheckpointResult<M> = Result<CommittedState<M>, (TransactionFailure, StoredOf<M>)>;

impl<M: RuntimeMachine> LmdbStore<M> {
    /// Opens the store of node `node` of `cluster` in the directory `path`. Creates it if there is
    /// none. `bytes_max` is the store's size limit in bytes. A store of an earlier format must be
    /// converted before its first commit.
    pub(super) fn open(
        path: &Path,
        cluster: &str,
        node: u64,
        bytes_max: usize,
        memory: Gauge,
    ) -> Result<Self, OpenError> {
        let unusable = |error| OpenError::from_io(path, &error);
        directory::create_and_sync(path).map_err(unusable)?;
        let lock = directory::lock(path)?;
        if !path.join(DATA_FILE).try_exists().map_err(unusable)? {
            create(path, &Identity::new(cluster, node).at_level::<M>(0), bytes_max)?;
        }
        directory::make_private(path).map_err(unusable)?;
        let (identity, env) = verify_and_open_environment::<M>(path, cluster, node, bytes_max)?;
        let writer = WriterLock::default();
        let OpenedEnvironment { environment, journal_start, used } = Environment::open_tables(path, env, &writer)?;
        Ok(LmdbStore {
            memory,
            path: path.into(),
            identity,
            environment: Some(environment),
            committed: None,
            checkpoint: None,
            has_failed: false,
            last_large_commit: None,
            journal_start,
            writer,
            snapshot_uses_second_pair: false,
            budget: SpaceBudget::new(path, used, bytes_max as u64, M::HAS_COSTLY_SNAPSHOTS),
            _lock: lock,
        })
    }

    /// Reopens and verifies the LMDB environment, as when a node starts. This is needed after LMDB
    /// has failed to write a commit's meta page. Afterwards the outcome of that commit is known:
    /// the disk has either all of it or none of it.
    pub(super) fn reopen(&mut self) -> Result<(), OpenError> {
        self.environment = None;
        let Identity { cluster, node, .. } = &self.identity;
        let (identity, env) = verify_and_open_environment::<M>(
            &self.path,
            cluster,
            *node,
            self.budget.configured_limit_bytes() as usize,
        )?;
        let OpenedEnvironment { environment, journal_start, used } =
            Environment::open_tables(&self.path, env, &self.writer)?;
        self.environment = Some(environment);
        // The failed commit may have taken effect and raised the feature level, which is part of
        // the identity.
        self.identity = identity;
        self.journal_start = journal_start;
        self.budget.set_table_sizes(used);
        Ok(())
    }

    /// Whether the environment must be reopened before the next transaction.
    ///
    /// This is so if it is closed, or if LMDB failed to write a meta page. After that failure LMDB
    /// refuses even read transactions, and a caller that tried to read would report an intact store
    /// as damaged.
    pub(super) fn needs_reopen(&self) -> bool {
        let refused = |Environment { env, .. }: &_| matches!(env.read_txn(), Err(heed::Error::Mdb(MdbError::Panic)));
        self.environment.as_ref().is_none_or(refused)
    }

    fn environment(&self) -> Result<&Environment, OpenError> {
        let closed = || OpenError::NoRoom(self.path.clone(), ENVIRONMENT_CLOSED_MESSAGE.into());
        self.environment.as_ref().ok_or_else(closed)
    }

    /// Returns the position in the journal (the write-ahead log) of the first record that LMDB does
    /// not contain yet.
    pub(super) fn journal_start(&self) -> Start {
        self.journal_start
    }

    #[cfg(test)]
    pub(super) fn env(&self) -> Env<WithoutTls> {
        self.environment().expect("the LMDB environment should be open when a test asks for it").env.clone()
    }

    /// Whether anything was ever committed to the store.
    pub(super) fn has_committed_state(&self) -> Result<bool, OpenError> {
        let unreadable = |error| OpenError::from_lmdb(&self.path, error);
        let Environment { env, tables } = self.environment()?;
        let txn = env.read_txn().map_err(unreadable)?;
        tables.has_metadata_record(&txn).map_err(unreadable)
    }

    /// Whether the stored snapshot lists the members of the cluster.
    pub(super) fn snapshot_lists_members(&self) -> Result<bool, OpenError> {
        let Environment { env, tables } = self.environment()?;
        let txn = env.read_txn().map_err(|error| OpenError::from_lmdb(&self.path, error))?;
        tables.snapshot_lists_members(&txn).map_err(|why| OpenError::Damaged(self.path.clone(), why))
    }

    /// Returns the first slot that LMDB does not record as decided.
    pub(super) fn first_undecided_slot(&self) -> Result<u64, OpenError> {
        let Environment { env, tables } = self.environment()?;
        let txn = env.read_txn().map_err(|error| OpenError::from_lmdb(&self.path, error))?;
        tables.first_undecided_slot::<M>(&txn).map_err(|why| OpenError::Damaged(self.path.clone(), why))
    }

    pub(super) fn identity(&self) -> Identity {
        self.identity.clone()
    }

    /// The highest feature level of the data that the store may hold.
    pub(super) fn level(&self) -> u32 {
        self.identity.level
    }

    /// The store's identity after a commit of `value`, if that raises its feature level. The level
    /// is raised only when necessary, so that earlier versions of the state machine can open the
    /// store for as long as possible.
    fn raised_identity(&self, before: &Durable<M>, value: &Durable<M>) -> Option<Identity> {
        if self.level() >= M::highest_level() {
            return None;
        }
        let level = highest_feature_level_in_commit(before, value);
        (level > self.level()).then(|| self.identity().at_level::<M>(level))
    }

    /// Replaces the store's identity. The durable state and the journal's records stay valid.
    pub(super) fn commit_identity(&mut self, identity: Identity) -> Result<(), Fault> {
        let Environment { env, tables } = self.environment().map_err(OpenError::into_fault)?;
        let commit = || {
            let mut txn = env.write_txn()?;
            let number = txn.id() as u64;
            tables.write_identity(&mut txn, &identity)?;
            // Without this record, the journal would count as emptied by this transaction.
            tables.write_journal_start(&mut txn, self.journal_start)?;
            let used = tables.used_bytes(&txn)?;
            commit_durably(env, txn).map(|()| (number, used))
        };
        let (number, used) = commit().map_err(|error| classify_commit_error(&self.path, error, 0))?;
        *self.writer.lock() = Some(number);
        self.budget.set_table_sizes(used);
        self.identity = identity;
        Ok(())
    }

    /// Reads the committed durable state. Returns `None` if nothing was ever committed.
    pub(super) fn load(&mut self) -> Result<Option<StoredOf<M>>, OpenError> {
        let Environment { env, tables } = self.environment()?;
        let txn = env.read_txn().map_err(|error| OpenError::from_lmdb(&self.path, error))?;
        let loaded = tables.read_durable_state::<M>(&txn, &mut self.memory.memory_checker_for_loading());
        let error =
            if self.memory.load_failed_for_lack_of_memory() { OpenError::OutOfMemory } else { OpenError::Damaged };
        let loaded = loaded.map_err(|why| error(self.path.clone(), why))?;
        let (committed, uses_second_pair) = loaded.map(|loaded| (loaded.value, loaded.uses_second_pair)).unzip();
        let journal_start =
            tables.read_journal_start(&txn).map_err(|why| OpenError::Damaged(self.path.clone(), why))?;
        drop(txn);
        self.journal_start = journal_start;
        self.budget
            .set_snapshot(committed.as_ref().map(|value| SnapshotSummary::of(&value.snapshot)).unwrap_or_default());
        self.committed = committed.map(Arc::new);
        self.snapshot_uses_second_pair = uses_second_pair.unwrap_or_default();
        Ok(self.committed.clone())
    }

    /// Whether it is worth retrying after a commit has run out of space: returns true if a similar
    /// commit may succeed now.
    pub(super) fn decide_commit_retry(&mut self) -> bool {
        self.budget.recreate_reserve_file();
        self.refresh_free_disk_space();
        let free_bytes_in_file = self.free_bytes_in_file();
        self.budget.should_retry_commit(free_bytes_in_file)
    }

    /// Whether a commit of `value` would fit. To find out, writes `value` in a transaction and then
    /// aborts that transaction.
    pub(super) fn has_space_for_commit(&mut self, class: SpaceClass, value: &StoredOf<M>) -> bool {
        let trial = self
            .prepare_transaction(class, value, JournalRetention::From(self.journal_start))
            .and_then(Transaction::dry_run);
        let free_bytes_in_file = self.free_bytes_in_file();
        trial.is_ok_and(|result| {
            self.budget.try_make_space_for_commit(result.used_bytes, result.written_bytes, free_bytes_in_file)
        })
    }

    /// Atomically commits `value`, the replica's whole durable state.
    ///
    /// `class` says what kind of data the commit adds. A nearly full store refuses some kinds, such
    /// as new client data, and still accepts others, such as deletes. The caller must derive the
    /// class only from data that is new to the store. Entries that merely move from the journal
    /// (the write-ahead log) to LMDB do not count.
    ///
    /// The commit empties the journal. `sectors` is its new size.
    pub(super) fn commit_with_space_class(
        &mut self,
        class: SpaceClass,
        value: &StoredOf<M>,
        sectors: usize,
    ) -> Result<(), Fault> {
        let transaction = self.prepare_transaction(class, value, JournalRetention::Empty(sectors));
        match transaction.and_then(Transaction::commit).map_err(|failure| self.handle_failure(failure)) {
            Ok(committed) => {
                self.update_after_commit(committed);
                Ok(())
            }
            // The failure handler has deleted the reserve file (disk space set aside for a full
            // disk), so retry in the freed space. That file can be deleted only once, so this
            // recursion ends.
            Err(FailureCleanupOutcome { has_deleted_reserve: true, .. })
                if class < SpaceClass::Values && !self.needs_reopen() =>
            {
                self.commit_with_space_class(class, value, sectors)
            }
            Err(failure) => Err(failure.fault),
        }
    }

    /// Starts writing `value` to LMDB in the background. `value` must include the changes of all
    /// journal records before `next`. Returns whether the checkpoint has started.
    pub(super) fn begin_checkpoint(&mut self, value: &StoredOf<M>, next: Start, is_deferred: bool) -> bool {
        let transaction = self.prepare_transaction(SpaceClass::Snapshot, value, JournalRetention::From(next));
        self.checkpoint = transaction.ok().and_then(|transaction| {
            let before = transaction.before.clone();
            let begun =
                Checkpoint::begin(move || transaction.commit().map_err(|failure| (failure, before)), is_deferred);
            if let Err(error) = &begun {
                tracing::warn!(%error, "cannot start the checkpoint thread: a later commit will write the checkpoint");
            }
            begun.ok()
        });
        match self.checkpoint {
            // Drop this reference to the old durable state, so that the checkpoint thread does the
            // slow work of freeing it.
            Some(_) => self.committed = None,
            None => self.has_failed = true,
        }
        self.checkpoint.is_some()
    }

    /// Returns whether a checkpoint (a background write to LMDB) is still running, so that
    /// [`Self::wait_for_checkpoint`] would block.
    pub(super) fn is_checkpoint_running(&self) -> bool {
        self.checkpoint.as_ref().is_some_and(|checkpoint| !checkpoint.is_finished())
    }

    /// Waits for the running checkpoint to finish, and records its result.
    pub(super) fn wait_for_checkpoint(&mut self) -> Result<(), Fault> {
        let checkpoint =
            self.checkpoint.take().expect("a checkpoint should exist, because `begin_checkpoint` is called first");
        checkpoint.wait().map(|committed| self.update_after_commit(committed)).map_err(|(failure, before)| {
            self.committed = Some(before);
            self.handle_failure(failure).fault
        })
    }

    /// The slot of the stored snapshot. `None` while a checkpoint is in progress.
    pub(super) fn snapshot_slot(&self) -> Option<u64> {
        self.committed.as_ref().map(|committed| committed.snapshot.applied)
    }

    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Updates this struct and the space budget after a successful transaction.
    fn update_after_commit(
        &mut self,
        CommittedState { value, uses_second_pair, raised_identity, journal, used }: CommittedState<M>,
    ) {
        self.budget.set_snapshot(SnapshotSummary::of(&value.snapshot));
        self.committed = Some(value);
        self.snapshot_uses_second_pair = uses_second_pair;
        self.has_failed = false;
        if let Some(identity) = raised_identity {
            self.identity = identity;
        }
        self.journal_start = journal;
        if self.budget.usage().used.abs_diff(used.all) >= LARGE_TRANSACTION_BYTES {
            self.last_large_commit = Some(Instant::now());
        }
        self.budget.set_table_sizes(used);
        self.budget.record_successful_commit();
        self.refresh_free_disk_space();
    }

    /// Classifies a failed transaction, and updates the space budget.
    fn handle_failure(&mut self, failure: TransactionFailure) -> FailureCleanupOutcome {
        self.has_failed = true;
        // Damage can look like a full disk: a corrupt page number makes LMDB write beyond its map,
        // or beyond the file size limit. So verify the file first.
        if !matches!(failure, TransactionFailure::Limit(..))
            && !self.needs_reopen()
            && let Err(OpenError::Damaged(_, why)) = verify_store(&self.path)
        {
            return FailureCleanupOutcome { fault: Fault::Damaged(why), has_deleted_reserve: false };
        }
        let (error, shortage) = match failure {
            TransactionFailure::Limit(SpaceClass::Values, why) => (Fault::Full(why), SpaceShortage::Values),
            TransactionFailure::Limit(SpaceClass::Marks | SpaceClass::Entries | SpaceClass::Snapshot, why) => {
                (Fault::Full(why), SpaceShortage::Other)
            }
            TransactionFailure::Disk(error, bytes) => (error, self.disk_shortage_for_commit(bytes)),
            TransactionFailure::Other(error) => (error, SpaceShortage::Other),
        };
        let is_full = matches!(error, Fault::Full(_));
        if is_full && matches!(shortage, SpaceShortage::Disk { .. }) {
            self.renew_file_descriptors();
        }
        let has_deleted_reserve = is_full && self.budget.record_shortage(shortage);
        self.refresh_free_disk_space();
        FailureCleanupOutcome { fault: error, has_deleted_reserve }
    }

    /// Records that the disk was too full to append `bytes` bytes to the journal.
    pub(super) fn record_full_disk(&mut self, bytes: u64) {
        let shortage = self.disk_shortage_for_commit(bytes);
        self.budget.record_shortage(shortage);
    }

    fn disk_shortage_for_commit(&self, bytes: u64) -> SpaceShortage {
        SpaceShortage::Disk {
            free_bytes_in_file: self.free_bytes_in_file(),
            needed: 2 * bytes + SMALL_COMMIT_BYTES as u64,
        }
    }

    /// Closes and reopens the environment to get new file descriptors. Does nothing if the
    /// environment is unusable: that case needs [`Self::reopen`].
    ///
    /// When a sync fails because the volume under the file system is full, the kernel reports the
    /// error once on every open descriptor of the file. LMDB has a second descriptor for meta
    /// pages, on which the error is still pending. That pending error would fail the next commit
    /// even if space were free by then.
    pub(super) fn renew_file_descriptors(&mut self) {
        if !self.needs_reopen() {
            self.environment = None;
            let env = open_environment(&self.path, Some(self.budget.configured_limit_bytes() as usize));
            let opened = env.and_then(|env| Ok(Environment::open_tables(&self.path, env, &self.writer)?.environment));
            self.environment = opened
                .inspect_err(|error| {
                    tracing::error!(%error, "cannot reopen the LMDB \
             database, which was closed to renew its file descriptors and buffers")
                })
                .ok();
        }
    }

    /// Frees the page buffers of a large transaction. LMDB keeps up to 512 MiB of them for reuse,
    /// until its environment is closed.
    pub(super) fn free_page_buffers(&mut self) {
        if self.checkpoint.is_none()
            && self.last_large_commit.take_if(|at| at.elapsed() >= PAGE_BUFFER_RETENTION_TIME).is_some()
        {
            // The store remembers the number of its last transaction, to notice if another process
            // changes the file. Reopening would replace that number with the one in the file and
            // hide such a change, so save the number and put it back.
            let last = *self.writer.lock();
            self.renew_file_descriptors();
            *self.writer.lock() = last;
        }
    }

    /// Prepares a transaction that saves `value`, with the size limit for commits of `class`.
    /// Writes nothing yet.
    fn prepare_transaction(
        &mut self,
        class: SpaceClass,
        value: &StoredOf<M>,
        journal: JournalRetention,
    ) -> Result<Transaction<M>, TransactionFailure> {
        assert!(self.checkpoint.is_none(), "no transaction may begin while a checkpoint is running");
        self.refresh_free_disk_space();
        // Report a closed environment as `Fault::Full`, because `Storage` handles that fault by
        // reopening the environment. Any other fault would stop the node.
        let closed = || TransactionFailure::Other(Fault::Full(ENVIRONMENT_CLOSED_MESSAGE.into()));
        let Environment { env, tables } = self.environment.as_ref().ok_or_else(closed)?;
        let before = self.committed.clone().unwrap_or_default();
        let mut limit = self.budget.size_limit_for_commit_class(class, value.snapshot.machine.history_bytes());
        limit = limit.min(self.budget.size_limit_of_disk());
        if value.arriving.is_some() && changes_incoming_snapshot(&before, value) {
            limit = limit.min(self.budget.size_limit_for_incoming_snapshot());
        }
        let raised_identity = self.raised_identity(&before, value);
        Ok(Transaction {
            path: self.path.clone(),
            env: env.clone(),
            tables: *tables,
            before,
            uses_second_pair: self.snapshot_uses_second_pair,
            value: value.clone(),
            raised_identity,
            journal,
            class,
            limit,
            used: self.budget.usage().used,
            writer: self.writer.clone(),
        })
    }

    /// Measures the free space on the disk, and updates the space budget.
    pub(super) fn refresh_free_disk_space(&mut self) {
        if let Some(file) = self.file_bytes() {
            self.budget.refresh_free_disk_space(file);
        }
    }

    /// The length of the data file in bytes. `None` while the environment is closed.
    fn file_bytes(&self) -> Option<u64> {
        self.environment.as_ref().and_then(|Environment { env, .. }| env.real_disk_size().ok())
    }

    /// The number of bytes in the data file that hold no record.
    fn free_bytes_in_file(&self) -> u64 {
        self.file_bytes().unwrap_or(0).saturating_sub(self.budget.usage().used)
    }
}

impl Environment {
    /// Opens the tables of `env`, and reads the start of the journal and the size of the tables.
    fn open_tables(path: &Path, env: Env<WithoutTls>, writer: &WriterLock) -> Result<OpenedEnvironment, OpenError> {
        let unreadable = |error| OpenError::from_lmdb(path, error);
        let txn = env.read_txn().map_err(unreadable)?;
        let opened = env.open_databases_and_commit(txn, |opener, txn| {
            Ok(Tables::open(opener, txn).map_or_else(CommitOrAbort::Abort, CommitOrAbort::Commit))
        });
        let tables = match opened.map_err(unreadable)? {
            CommitOrAbort::Commit(tables) => tables,
            CommitOrAbort::Abort(why) => return Err(OpenError::Damaged(path.into(), why)),
        };
        let txn = env.read_txn().map_err(unreadable)?;
        let used = tables.used_bytes(&txn).map_err(unreadable)?;
        let journal_start = tables.read_journal_start(&txn).map_err(|why| OpenError::Damaged(path.into(), why))?;
        *writer.lock() = Some(txn.id() as u64);
        drop(txn);
        Ok(OpenedEnvironment { environment: Environment { env, tables }, journal_start, used })
    }
}

/// Verifies the store in `path`, which belongs to node `node` of `cluster`, and opens it.
fn verify_and_open_environment<M: RuntimeMachine>(
    path: &Path,
    cluster: &str,
    node: u64,
    bytes_max: usize,
) -> Result<(Identity, Env<WithoutTls>), OpenError> {
    let unusable = |error| OpenError::from_io(path, &error);
    free_reserve_and_retry_if_full(path, || sync_data_file_at_open(path))?;
    let VerifiedStore { identity, last_transaction: newest } = verify_and_repair_last_commit(path, cluster, node)?;
    identity.check(path, cluster, node)?;
    identity.check_format_supported::<M>(path)?;
    allocate_reader_table(path).map_err(unusable)?;
    let env = open_environment(path, Some(bytes_max))?;
    check_transaction_number(path, &env, newest)?;
    Ok((identity, env))
}

/// Verifies the store in `path`. Returns its identity, and the number of its last transaction.
///
/// A failed write of a meta page can leave the last commit complete except for its transaction
/// number. This function then writes the number, provided that the store belongs to node `node` of
/// `cluster`.
fn verify_and_repair_last_commit(path: &Path, cluster: &str, node: u64) -> Result<VerifiedStore, OpenError> {
    verify_store(path).or_else(|error| {
        let (commit, owner) = find_unnumbered_commit(path).ok_or(error)?;
        owner.check(path, cluster, node)?;
        complete_unnumbered_commit(path, &commit).map_err(|error| OpenError::from_io(path, &error))?;
        verify_store(path)
    })
}

/// Checks that LMDB will number its next transaction `newest + 1`. `newest` is the number of the
/// last transaction in the data file.
///
/// LMDB keeps the number of the last transaction in its table of readers, which stays in memory
/// while any process reads the store. This number is too low if a writer was killed during its
/// commit. LMDB corrects it when the next write transaction begins, so this function begins one and
/// aborts it.
fn check_transaction_number(path: &Path, env: &Env<WithoutTls>, newest: u64) -> Result<(), OpenError> {
    let txn = env.write_txn().map_err(|error| OpenError::Directory(path.into(), error.to_string()))?;
    let last = txn.id() as u64 - 1;
    txn.abort();
    match last.cmp(&newest) {
        // `verify_and_repair_last_commit` has just written the last commit's missing transaction
        // number to the file. LMDB still has the old number in memory, and cannot update it while
        // another process reads the store. The next commit would overwrite the repaired one, so
        // report the store as in use.
        Ordering::Less => Err(OpenError::InUse(path.into())),
        Ordering::Equal => Ok(()),
        Ordering::Greater => Err(OpenError::Damaged(
            path.into(),
            format!(
                "the last transaction in the data file is number {newest}, but LMDB reports number \
                 {last} as its last commit"
            ),
        )),
    }
}
