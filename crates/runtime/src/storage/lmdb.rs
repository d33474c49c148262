//! The part of a store that lies in LMDB. Each commit is one write transaction.
//!
//! The module [`super::schema`] describes the tables. A commit receives the replica's whole durable
//! state (the *value*), but writes only the records that changed since the previous commit. These
//! are found quickly, because the old and the new value share their unchanged parts in memory.
//!
//! A commit is atomic, even in a crash. LMDB first writes the changed pages beside the old ones and
//! syncs them. It then writes and syncs one of its two meta pages, which makes the new pages valid.
//! LMDB has options to skip these syncs, and the store uses none of them.

use super::directory::{self, Lock};
use super::identity::{FORMAT, FORMAT_AT_LEVEL_0, Identity, format_at};
use super::lmdb_create::create;
use super::lmdb_files::FILE;
use super::lmdb_map::{allocate_reader_table, environment};
use super::open_check::{complete, find_unnumbered, sync_before_use, verify};
use super::reserve::{self, with_reserve};
use super::schema::{Tables, level_of_change};
use super::space_budget::{Shortage, SpaceBudget};
use super::upgrade::upgrade;
use super::{CommitError, OpenError, SpaceClass};
use crate::machine::Hosted;
use crate::{Machine, StoredOf};
use heed::{Env, MdbError, WithoutTls};
use paxos_model::replica::durable::Durable;
use std::cmp::Ordering;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The LMDB environment of a store, open for writing.
struct Environment {
    env: Env<WithoutTls>,
    tables: Tables,
}

/// The part of a store that lies in LMDB, open for writing.
pub(super) struct LmdbStore<M: Hosted = Machine> {
    path: PathBuf,
    identity: Identity,
    /// None if it was closed after a failed commit, and could not be opened again yet.
    environment: Option<Environment>,
    /// The value of the last transaction; none before the first commit and before [`Self::load`].
    committed: Option<StoredOf<M>>,
    /// The number of the last transaction.
    transaction: u64,
    /// Whether the committed snapshot lies in the second pair of state tables.
    snapshot_in_second: bool,
    pub(super) budget: SpaceBudget,
    /// Keeps other processes from opening the store for writing.
    _lock: Lock,
}

/// Why a transaction was not committed.
enum Failure {
    /// The store would have exceeded its limit for this class.
    Limit(SpaceClass, String),
    Heed(heed::Error),
}

impl From<heed::Error> for Failure {
    fn from(error: heed::Error) -> Failure {
        Failure::Heed(error)
    }
}

impl<M: Hosted> LmdbStore<M> {
    /// Opens the store of node `node` of `cluster` in the directory `path`. Creates it if there is
    /// none, and upgrades it if it has an earlier format. `bytes_max` is the store's size limit in
    /// bytes.
    pub(super) fn open(path: &Path, cluster: &str, node: u64, bytes_max: usize) -> Result<Self, OpenError> {
        let unusable = |error| OpenError::from_io(path, &error);
        directory::create(path).map_err(unusable)?;
        let lock = directory::lock(path)?;
        if !path.join(FILE).try_exists().map_err(unusable)? {
            create(path, &Identity::new(cluster, node), bytes_max)?;
        }
        directory::make_private(path).map_err(unusable)?;
        let (identity, env) = open_verified::<M>(path, cluster, node, bytes_max)?;
        let (environment, transaction, used) = Environment::of(path, env)?;
        Ok(LmdbStore {
            path: path.into(),
            identity,
            environment: Some(environment),
            committed: None,
            transaction,
            snapshot_in_second: false,
            budget: SpaceBudget::new(path, used, bytes_max as u64),
            _lock: lock,
        })
    }

    /// Reopens and verifies the LMDB environment, as when a node starts. This is needed after LMDB
    /// has failed to write a commit's meta page. Afterwards the outcome of that commit is known:
    /// the disk has either all of it or none of it.
    pub(super) fn reopen(&mut self) -> Result<(), OpenError> {
        self.environment = None;
        let Identity { cluster, node, .. } = &self.identity;
        let (_, env) = open_verified::<M>(&self.path, cluster, *node, self.budget.configured_limit() as usize)?;
        let (environment, transaction, used) = Environment::of(&self.path, env)?;
        self.environment = Some(environment);
        self.transaction = transaction;
        self.budget.set_used(used);
        Ok(())
    }

    /// Whether the environment must be opened anew before the next transaction.
    ///
    /// This is so if it is closed, or if LMDB failed to write a meta page. After that failure LMDB
    /// refuses even read transactions, and a caller that tried to read would report an intact store
    /// as damaged.
    pub(super) fn is_unusable(&self) -> bool {
        let refused = |Environment { env, .. }: &_| matches!(env.read_txn(), Err(heed::Error::Mdb(MdbError::Panic)));
        self.environment.as_ref().is_none_or(refused)
    }

    fn environment(&self) -> Result<&Environment, OpenError> {
        let closed = || OpenError::NoRoom(self.path.clone(), "LMDB was closed after a failed commit".into());
        self.environment.as_ref().ok_or_else(closed)
    }

    /// The number of the last transaction.
    pub(super) fn transaction(&self) -> u64 {
        self.transaction
    }

    /// Whether anything was ever committed to the store.
    pub(super) fn is_used(&self) -> Result<bool, OpenError> {
        let unreadable = |error| OpenError::from_lmdb(&self.path, error);
        let Environment { env, tables } = self.environment()?;
        let txn = env.read_txn().map_err(unreadable)?;
        tables.has_marks(&txn).map_err(unreadable)
    }

    /// Whether the snapshot names the members of the cluster.
    pub(super) fn names_members(&self) -> Result<bool, OpenError> {
        let Environment { env, tables } = self.environment()?;
        let txn = env.read_txn().map_err(|error| OpenError::from_lmdb(&self.path, error))?;
        tables.names_members(&txn).map_err(|why| OpenError::Damaged(self.path.clone(), why))
    }

    /// The first undecided slot.
    pub(super) fn decided(&self) -> Result<u64, OpenError> {
        let Environment { env, tables } = self.environment()?;
        let txn = env.read_txn().map_err(|error| OpenError::from_lmdb(&self.path, error))?;
        tables.decided::<M>(&txn).map_err(|why| OpenError::Damaged(self.path.clone(), why))
    }

    pub(super) fn identity(&self) -> Identity {
        self.identity.clone()
    }

    /// The present format of the store.
    pub(super) fn format(&self) -> u32 {
        self.identity.format
    }

    /// Reads the committed value; none if nothing was ever committed.
    pub(super) fn load(&mut self) -> Result<Option<StoredOf<M>>, OpenError> {
        let Environment { env, tables } = self.environment()?;
        let txn = env.read_txn().map_err(|error| OpenError::from_lmdb(&self.path, error))?;
        let loaded = tables.read(&txn).map_err(|why| OpenError::Damaged(self.path.clone(), why))?;
        let (committed, in_second) = loaded.unzip();
        let transaction = txn.id() as u64;
        drop(txn);
        self.transaction = transaction;
        self.committed = committed.map(Arc::new);
        self.snapshot_in_second = in_second.unwrap_or_default();
        Ok(self.committed.clone())
    }

    /// Whether a commit like the last one that found no room may succeed now.
    pub(super) fn has_room(&mut self) -> bool {
        self.measure_disk();
        let free_in_file = self.free_in_file();
        self.budget.has_room(free_in_file)
    }

    /// Atomically commits `value`, the replica's whole durable state.
    ///
    /// `class` says what kind of data the commit adds. A nearly full store refuses some kinds, such
    /// as new client data, and still accepts others, such as deletes. The caller must derive the
    /// class only from data that is new to the store. Entries that merely move from the journal
    /// (the write-ahead log) to LMDB do not count.
    pub(super) fn commit_of_class(&mut self, class: SpaceClass, value: &StoredOf<M>) -> Result<(), CommitError> {
        self.measure_disk();
        let mut bytes = 0;
        let Err(failure) = self.try_commit(class, value, &mut bytes) else {
            self.budget.count_commit();
            return Ok(());
        };
        let (error, shortage) = match failure {
            Failure::Limit(SpaceClass::Values, why) => (CommitError::Full(why), Shortage::Values),
            Failure::Limit(SpaceClass::Marks | SpaceClass::Entries | SpaceClass::Snapshot, why) => {
                (CommitError::Full(why), Shortage::Other)
            }
            Failure::Heed(error) => {
                let shortage =
                    if matches!(error, heed::Error::Io(_)) { self.disk_shortage(bytes) } else { Shortage::Other };
                (CommitError::from_lmdb(&self.path, error), shortage)
            }
        };
        if let CommitError::Full(_) = &error {
            if matches!(shortage, Shortage::Disk { .. }) {
                self.renew_descriptors();
            }
            let has_given_up = self.budget.ran_out(shortage);
            // There was a reserve, and now there is none: this happens once.
            if has_given_up && class < SpaceClass::Values && !self.is_unusable() {
                return self.commit_of_class(class, value);
            }
        }
        Err(error)
    }

    /// Notes that the disk had no room for a commit of `bytes` bytes to the journal.
    pub(super) fn ran_out_of_disk(&mut self, bytes: u64) {
        let shortage = self.disk_shortage(bytes);
        self.budget.ran_out(shortage);
    }

    fn disk_shortage(&self, bytes: u64) -> Shortage {
        Shortage::Disk { free_in_file: self.free_in_file(), needed: 2 * bytes + reserve::BYTES as u64 }
    }

    /// Closes and reopens the environment to get new file descriptors. Does nothing if the
    /// environment is unusable: that case needs [`Self::reopen`].
    ///
    /// When a sync fails because the volume under the file system is full, the kernel reports the
    /// error once on every open descriptor of the file. LMDB has a second descriptor for meta
    /// pages, on which the error is still pending. That pending error would fail the next commit
    /// even if space were free by then.
    fn renew_descriptors(&mut self) {
        if !self.is_unusable() {
            self.environment = None;
            let env = environment(&self.path, Some(self.budget.configured_limit() as usize));
            self.environment = env.and_then(|env| Ok(Environment::of(&self.path, env)?.0)).ok();
        }
    }

    /// Commits `value` in one transaction. Leaves the number of bytes that it wrote in `bytes`,
    /// even if the commit fails.
    fn try_commit(&mut self, class: SpaceClass, value: &StoredOf<M>, bytes: &mut u64) -> Result<(), Failure> {
        let Some(Environment { env, tables }) = &self.environment else {
            return Err(Failure::Heed(heed::Error::Mdb(MdbError::Panic)));
        };
        // LMDB does not reuse pages that a registered reader may still need. Unregister readers
        // whose process has died, so that their pages can be reused.
        env.clear_stale_readers()?;
        let mut txn = env.write_txn()?;
        let empty = Durable::default();
        let before = self.committed.as_deref().unwrap_or(&empty);
        // Until the store needs the next format, the programs of earlier releases can open it.
        let raised = (self.identity.format < format_at(M::highest_level()))
            .then(|| format_at(level_of_change(before, value)))
            .filter(|format| *format > self.identity.format)
            .map(|format| Identity { format, ..self.identity.clone() });
        if let Some(identity) = &raised {
            tables.write_identity(&mut txn, identity)?;
        }
        let in_second;
        (in_second, *bytes) = tables.write(&mut txn, (before, self.snapshot_in_second), value)?;
        let used = tables.used(&txn)?;
        self.budget.set_history(value.snapshot.machine.history_bytes());
        let limit = self.budget.limit(class);
        if used > limit {
            return Err(Failure::Limit(
                class,
                format!("the store would hold {used} bytes, and a commit of this kind may fill it up to {limit}"),
            ));
        }
        let transaction = txn.id() as u64;
        txn.commit()?;
        if let Some(identity) = raised {
            self.identity = identity;
        }
        self.transaction = transaction;
        self.committed = Some(value.clone());
        self.snapshot_in_second = in_second;
        self.budget.set_used(used);
        Ok(())
    }

    /// Finds out how much room the disk has.
    pub(super) fn measure_disk(&mut self) {
        if let Some(file) = self.file_bytes() {
            self.budget.measure_disk(file);
        }
    }

    /// The length of the data file. None while it is closed.
    fn file_bytes(&self) -> Option<u64> {
        self.environment.as_ref().and_then(|Environment { env, .. }| env.real_disk_size().ok())
    }

    /// The number of bytes in the data file that hold no record.
    fn free_in_file(&self) -> u64 {
        self.file_bytes().unwrap_or(0).saturating_sub(self.budget.usage().used)
    }
}

impl Environment {
    /// Opens the tables of `env`. Returns the environment, the number of its last transaction, and
    /// the bytes that its tables use.
    fn of(path: &Path, env: Env<WithoutTls>) -> Result<(Environment, u64, u64), OpenError> {
        let unreadable = |error| OpenError::from_lmdb(path, error);
        let txn = env.read_txn().map_err(unreadable)?;
        let tables = Tables::open(&env, &txn, FORMAT).map_err(|why| OpenError::Damaged(path.into(), why))?;
        let used = tables.used(&txn).map_err(unreadable)?;
        let transaction = txn.id() as u64;
        // LMDB closes the handles of the tables if the transaction that opened them is dropped.
        txn.commit().map_err(unreadable)?;
        Ok((Environment { env, tables }, transaction, used))
    }
}

/// Verifies the store in `path`, which belongs to node `node` of `cluster`, and opens it. Upgrades
/// it if it has an earlier format.
fn open_verified<M: Hosted>(
    path: &Path,
    cluster: &str,
    node: u64,
    bytes_max: usize,
) -> Result<(Identity, Env<WithoutTls>), OpenError> {
    let unusable = |error| OpenError::from_io(path, &error);
    with_reserve(path, || sync_before_use(path).map_err(unusable))?;
    let (mut identity, newest) = verify_or_complete(path, cluster, node)?;
    identity.check(path, cluster, node)?;
    identity.check_format::<M>(path)?;
    allocate_reader_table(path).map_err(unusable)?;
    let env = environment(path, Some(bytes_max))?;
    check_transaction_number(path, &env, newest)?;
    if identity.format < FORMAT_AT_LEVEL_0 {
        let from = std::mem::replace(&mut identity.format, FORMAT_AT_LEVEL_0);
        with_reserve(path, || upgrade::<M>(path, &env, &identity, from, newest))?;
    }
    Ok((identity, env))
}

/// Verifies the store in `path`. Returns its identity, and the number of its last transaction.
///
/// A failed write of a meta page can leave the last commit complete except for its transaction
/// number. This function then writes the number, provided that the store belongs to node `node` of
/// `cluster`.
fn verify_or_complete(path: &Path, cluster: &str, node: u64) -> Result<(Identity, u64), OpenError> {
    verify(path).or_else(|error| {
        let (commit, owner) = find_unnumbered(path).ok_or(error)?;
        owner.check(path, cluster, node)?;
        complete(path, &commit).map_err(|error| OpenError::from_io(path, &error))?;
        verify(path)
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
        // `verify_or_complete` has just written the last commit's missing transaction number to the
        // file. LMDB still has the old number in memory, and cannot update it while another process
        // reads the store. The next commit would overwrite the repaired one, so report the store as
        // in use.
        Ordering::Less => Err(OpenError::InUse(path.into())),
        Ordering::Equal => Ok(()),
        Ordering::Greater => Err(OpenError::Damaged(
            path.into(),
            format!("the last commit in its file is {newest}, and LMDB found {last}"),
        )),
    }
}
