//! The store of a node: a journal in front of LMDB.
//!
//! Most commits append a record to the journal (the write-ahead log), which costs one write and one
//! sync. Only one commit in several hundred waits for LMDB. To load the replica's durable state,
//! the store reads LMDB's last transaction and applies the records of the journal.
//!
//! The model-checked crate `paxos-storage` decides what to write and when. `journal/files.rs`
//! performs the I/O.

use super::SaveError;
use super::chunk_pacing::ChunkPacer;
use super::identity::Identity;
use super::journal::files::StoreFiles;
use super::lmdb::LmdbStore;
use super::lmdb::peek;
use super::scrub::Scrubber;
use super::space::reserve::free_reserve_and_retry_if_full;
use super::{DataSpace, OpenError, Store, Usage, journal, migration};
use crate::host::now;
use crate::machine::RuntimeMachine;
use crate::memory::Gauge;
use crate::{Stored, StoredOf};
use parking_lot::Mutex;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::configuration::Configurations;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::free_space::{Credit, FreeSpace};
use paxos_storage::{Event, Limits, Storage};
use std::path::Path;
use std::sync::Arc;

/// The settings of a [`DiskStore`], apart from its size limit.
pub(crate) struct DiskStoreOptions {
    /// The sizes and thresholds of the journal.
    pub(crate) limits: Limits,
    /// Reports how much memory is available, so that loading the store does not exhaust it.
    pub(crate) memory: Gauge,
}

/// A store on disk, in its own data directory.
pub struct DiskStore<M: RuntimeMachine = Kv> {
    storage: Storage<M>,
    files: StoreFiles<M>,
    /// The durable state that the last call of `commit` saved. `None` if that call failed.
    last_committed: Option<StoredOf<M>>,
    chunks: ChunkPacer<M>,
}

impl<M: RuntimeMachine> DiskStore<M> {
    /// Opens the store in `path`. Creates it if there is none, and converts an earlier format.
    pub(crate) fn open_with_options(
        path: &Path,
        cluster: &str,
        node: u64,
        bytes_max: usize,
        options: DiskStoreOptions,
    ) -> Result<Self, OpenError> {
        let DiskStoreOptions { limits, memory } = options;
        let mut files = StoreFiles::open(path, LmdbStore::open(path, cluster, node, bytes_max, memory)?)?;
        migration::convert_store(&mut files)?;
        let store = files.lmdb.identity().store.0;
        let open = || Storage::open(&mut files, store, limits).map_err(|fault| load_error(path, options.memory, fault));
        let storage = free_reserve_and_retry_if_full(path, open)?;
        files.lmdb.budget.create_reserve_file();
        files.lmdb.refresh_free_disk_space();
        Ok(DiskStore { storage, files, last_committed: None, chunks: ChunkPacer::new() })
    }

    /// For simulations: returns the storage events since the last call. The first call also makes
    /// checkpoints deterministic: they no longer run on a background thread, but only when the
    /// store waits for their result.
    pub fn simulated_events(&mut self) -> Vec<Event> {
        self.files.events.replace(Vec::new()).unwrap_or_default()
    }

    /// For tests: waits until the running checkpoint (a background write to LMDB) has finished.
    /// Returns false if no checkpoint was running.
    pub fn await_checkpoint(&mut self) -> bool {
        self.storage
            .end_checkpoint(&mut self.files)
            .expect("the checkpoint should finish without a fatal storage error")
    }

    /// Whether anything was ever committed to the store.
    pub fn is_used(&self) -> Result<bool, OpenError> {
        self.files.lmdb.has_committed_state()
    }

    /// Whether the stored snapshot lists the members of the cluster. It is enough to look in LMDB,
    /// because snapshots are never written to the journal.
    pub fn names_members(&self) -> Result<bool, OpenError> {
        self.files.lmdb.snapshot_lists_members()
    }

    /// Loads only as much of the durable state as a starting node needs for its checks, so that a
    /// large store is not read twice. If LMDB has any decided slots, only the field `decided` of
    /// the result is set. Otherwise the result is the whole durable state.
    pub(crate) fn load_for_startup_checks(&mut self) -> Result<StoredOf<M>, OpenError> {
        match self.files.lmdb.first_undecided_slot()? {
            0 => Ok(self.load()?.unwrap_or_default()),
            decided => Ok(Durable { decided, ..Durable::default() }.into()),
        }
    }
}

impl<M: RuntimeMachine> Store<M> for DiskStore<M> {
    fn identity(&self) -> Identity {
        self.files.lmdb.identity()
    }

    fn load(&mut self) -> Result<Option<StoredOf<M>>, OpenError> {
        self.storage.load(&mut self.files).map_err(|fault| load_error(&self.files.path, self.files.lmdb.memory, fault))
    }

    fn commit(&mut self, value: &StoredOf<M>) -> Result<(), SaveError> {
        // Skip the commit if `value` is already stored. This is common: a learner saves its state
        // on each resend timer tick, even if it has learned nothing. The exception is a store that
        // is short of space. There the repeated commit must run, because each commit compacts a
        // part of the log.
        if self.last_committed.as_ref().is_some_and(|last| Arc::ptr_eq(last, value))
            && !self.storage.should_compact_to_free_space(&self.files)
        {
            return Ok(());
        }
        self.files.lmdb.free_page_buffers();
        let partial = self.chunks.without_recent_chunks(value, now());
        let committed = self.storage.commit(&mut self.files, partial.as_ref().unwrap_or(value));
        if committed.is_err() {
            self.chunks.record_failure();
        } else if partial.is_none() {
            self.chunks.record_commit(value, now());
        }
        self.last_committed = committed.is_ok().then(|| value.clone());
        committed.map_err(|fault| SaveError::from_fault(&self.files.path, fault))
    }

    fn usage(&self) -> Usage {
        self.files.usage(self.storage.journal_records_and_bytes())
    }

    fn has_room(&mut self) -> bool {
        self.files.lmdb.decide_commit_retry()
    }

    fn has_room_for(&mut self, value: &StoredOf<M>) -> bool {
        // The check below tries the commit in an LMDB transaction that is then aborted. Skip that
        // dry run if LMDB is unusable, because only a real commit can recover from a failed sync or
        // report the error.
        let is_usable = self.storage.end_checkpoint(&mut self.files).is_ok() && !self.files.lmdb.needs_reopen();
        let has_room = self.has_room();
        if !is_usable {
            return has_room;
        }
        let (class, compacted) = self.storage.space_class_and_smallest_state(&self.files, value);
        // Report that there is no space while a snapshot from a peer is only partly received. Its
        // remaining keys need further space, which the trial transaction would not measure.
        value.arriving.is_none() && self.files.lmdb.has_space_for_commit(class, &compacted)
    }

    fn free_space(&self) -> Option<FreeSpace> {
        Some(self.files.free_space(self.storage.journal_records_and_bytes()))
    }

    fn data_space(&self) -> DataSpace {
        self.files.lmdb.budget.data_space(self.usage())
    }

    fn compacts(&self) -> bool {
        self.files.lmdb.budget.must_compact_on_commit(self.files.usage(self.storage.journal_records_and_bytes()))
    }

    fn owe(&mut self, credit: Credit) {
        self.files.granted_credit = credit;
    }

    fn expect_entries(&mut self, bytes: usize) {
        self.files.lmdb.budget.reserve_space_for_entries(bytes);
    }

    fn expect_writers(&mut self, count: u64) {
        self.files.lmdb.budget.set_writers(count);
    }

    fn allow_compaction(&mut self, configurations: Configurations) {
        self.storage.allow_compaction(configurations);
    }

    fn on_long_commit(&mut self, announce: Box<dyn Fn() + Send + Sync>) {
        self.files.announce_long_commit = announce;
    }

    fn wants_applied(&self) -> bool {
        self.storage.wants_applied(&self.files)
    }

    fn offer_applied(&mut self, applied: Executor<M>) {
        self.storage.offer_applied(applied);
    }

    fn while_idle(&mut self) {
        self.files.lmdb.free_page_buffers();
        if let Err(fault) = self.storage.while_idle(&mut self.files) {
            self.last_committed = None;
            tracing::error!(error = %SaveError::from_fault(&self.files.path, fault), "a checkpoint (a background write from the journal to LMDB) has failed");
        }
    }

    fn scrub(&self) -> Option<Scrubber> {
        Some(Scrubber {
            path: self.files.path.clone(),
            writer: self.files.lmdb.writer.clone(),
            memory: self.files.lmdb.memory,
        })
    }
}

/// Reads the identity of the store in `path`, and the replica's last committed durable state.
/// Another process may have the store open. A commit during the call may be missing from the
/// answer.
#[inline]
pub fn peek(path: &Path) -> Result<(Identity, Option<Stored>), OpenError> {
    peek_of(path)
}

/// Like [`peek`], for any state machine.
pub fn peek_of<M: RuntimeMachine>(path: &Path) -> Result<(Identity, Option<StoredOf<M>>), OpenError> {
    peek_with_optional_lock(path, None)
}

/// Reads the identity and the last committed state of the store in `path`, like [`peek_of`]. If the
/// caller passes the directory's `lock`, no file is modified, not even LMDB's reader table.
pub fn peek_with_optional_lock<M: RuntimeMachine>(
    path: &Path,
    lock: Option<&super::Lock>,
) -> Result<(Identity, Option<StoredOf<M>>), OpenError> {
    let read = || {
        let peek::PeekedStore { identity, stored, journal: records } =
            peek::peek_store(path, lock, |identity, start, has_writer| {
                journal::read_records(path, identity, start, has_writer)
            })?;
        Ok((identity, journal::replay(path, stored, &records)?))
    };
    read().map_err(|error| match error {
        OpenError::Damaged(path, why) => {
            incompatible_store_error::<M>(&path, &why).unwrap_or(OpenError::Damaged(path, why))
        }
        error => error,
    })
}

/// Checks whether a store that failed to load is merely incompatible, not damaged. If all of its
/// checksums match, the data that `M` cannot decode was written by another state machine or
/// version, and this function returns an error that says so. Otherwise it returns `None`.
fn incompatible_store_error<M: RuntimeMachine>(path: &Path, why: &str) -> Option<OpenError> {
    // Only embedded clusters can have a custom state machine. They are recognised by the slash in
    // their name, which has the form `<cluster>/<state machine>`.
    let cluster = super::identity_in(path).ok().filter(|identity| identity.cluster.contains('/'))?.cluster;
    let scrub = Scrubber { path: path.into(), writer: Arc::new(Mutex::new(Some(0))), memory: Gauge::default() };
    scrub.run_pass(&|_| true).ok()?;
    let why = format!(
        "the data directory is intact, but this version of the state machine {:?} cannot decode what \
         {cluster:?} has stored ({why})",
        M::NAME
    );
    Some(OpenError::Foreign { path: path.into(), why })
}

impl<M: RuntimeMachine> DiskStore<M> {
    /// Like `open_with_options`, with the defaults of a node.
    pub fn open(path: &Path, cluster: &str, node: u64, bytes_max: usize) -> Result<Self, OpenError> {
        DiskStore::with_limits(path, cluster, node, bytes_max, Limits::PRODUCTION)
    }

    /// Like [`DiskStore::open`], with other `limits` for the journal.
    pub fn with_limits(
        path: &Path,
        cluster: &str,
        node: u64,
        bytes_max: usize,
        limits: Limits,
    ) -> Result<Self, OpenError> {
        DiskStore::open_with_options(
            path,
            cluster,
            node,
            bytes_max,
            DiskStoreOptions { limits, memory: Gauge::default() },
        )
    }
}

/// Converts a `fault` of loading the store in `path`. The storage model knows nothing of memory.
fn load_error(path: &Path, memory: Gauge, fault: paxos_storage::Fault) -> OpenError {
    match OpenError::from_fault(path, fault) {
        OpenError::Directory(path, why) if memory.load_failed_for_lack_of_memory() => OpenError::OutOfMemory(path, why),
        error => error,
    }
}

#[cfg(test)]
impl<M: RuntimeMachine> DiskStore<M> {
    /// Makes every further write to the journal fail, as if the disk were gone.
    #[allow(clippy::disallowed_types, reason = "this is where files are")]
    fn simulate_disk_failure(&mut self) {
        self.files.journal = std::fs::File::open("/dev/null").expect("/dev/null opens read-only");
    }

    pub(super) fn env(&self) -> heed::Env<heed::WithoutTls> {
        self.files.lmdb.env()
    }

    pub(super) fn renew_file_descriptors(&mut self) {
        self.files.lmdb.renew_file_descriptors();
    }

    /// Overrides whether the store treats disk space as low.
    pub(super) fn set_low_on_space(&mut self, is_tight: bool) {
        self.files.lmdb.budget.set_low_on_space(is_tight);
    }

    pub(super) fn apply_size_limit_to_all_commits(&mut self) {
        self.files.lmdb.budget.apply_size_limit_to_all_commits();
    }

    /// Forces all later snapshots to be written in several transactions if `is_gradual` is true,
    /// and in a single transaction otherwise.
    pub(super) fn set_writes_snapshots_in_parts(&mut self, is_gradual: bool) {
        self.files.snapshot_in_parts_bytes_min = if is_gradual { 0 } else { u64::MAX };
        self.files.lacks_space_for_checkpoints = is_gradual;
    }

    /// Makes the store behave as if space were too scarce for checkpoints.
    pub(super) fn prevent_checkpoints(&mut self) {
        self.files.lacks_space_for_checkpoints = true;
    }

    /// Returns the durable state that the store holds. If the store has compacted its log, this
    /// differs from the state that the replica passed to `commit`.
    pub(super) fn committed(&self) -> &StoredOf<M> {
        self.storage.committed_state().expect("something was committed")
    }

    /// Makes the next commit bypass the journal and go to LMDB, as if the journal were full.
    pub(super) fn simulate_full_journal(&mut self) {
        self.files.skips_journal = true;
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{open, value};
    use super::*;

    #[test]
    fn a_value_that_was_just_committed_is_not_written_again() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path());
        let saved: Stored = Arc::new(value(2, 1));
        store.commit(&saved).expect("the commit fits");
        store.simulate_disk_failure();
        assert_eq!(store.commit(&saved), Ok(()));
    }

    #[test]
    fn nothing_is_committed_after_a_commit_that_failed() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path());
        let saved: [Stored; 3] = [1, 2, 3].map(|round| Arc::new(value(2, round)));
        store.commit(&saved[0]).expect("the commit fits");
        store.simulate_disk_failure();
        let Err(Some(first)) =
            store.commit(&saved[1]).map_err(|error| matches!(error, SaveError::Fatal(_)).then(|| error.to_string()))
        else {
            panic!("a commit without a disk must fail")
        };
        assert!(first.contains("the journal could not be written"), "{first}");
        let Err(Some(second)) =
            store.commit(&saved[2]).map_err(|error| matches!(error, SaveError::Fatal(_)).then(|| error.to_string()))
        else {
            panic!("a commit after a failed one must fail too")
        };
        assert!(second.contains("after a failed commit") && second.contains(&first), "{second}");
        drop(store);
        assert_eq!(open(directory.path()).load(), Ok(Some(saved[0].clone())));
    }
}
