//! The store of a node: a journal in front of LMDB.
//!
//! Most commits append a record to the journal, which costs one write and one sync. Only one in
//! several hundred waits for LMDB. To load the replica's durable state, the store reads LMDB's last
//! transaction and applies the records of the journal.
//!
//! The crate `paxos-storage` decides all of that, and is model checked. `files.rs` carries its
//! decisions out.

use super::SaveError;
use super::identity::Identity;
use super::journal::files::Files;
use super::lmdb::LmdbStore;
use super::lmdb::peek;
use super::scrub::Scrub;
use super::space::reserve::with_reserve;
use super::{CommitError, OpenError, Store, Usage, journal};
use crate::machine::Hosted;
use crate::memory::Gauge;
use crate::util::mutex::Mutex;
use crate::{Stored, StoredOf};
use paxos_model::kv::Kv;
use paxos_model::replica::configuration::Configurations;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::room::{Credit, Room};
use paxos_model::storage::{Event, Limits, Storage};
use std::path::Path;
use std::sync::Arc;

/// A store in a directory of its own.
pub struct DiskStore<M: Hosted = Kv> {
    storage: Storage<M>,
    files: Files<M>,
    /// The value that the last call of `commit` was given, if that call succeeded.
    last_given: Option<StoredOf<M>>,
}

impl<M: Hosted> DiskStore<M> {
    /// Opens the store in `path`. Creates it if there is none, and upgrades an earlier format.
    pub(crate) fn with_memory(
        path: &Path,
        cluster: &str,
        node: u64,
        bytes_max: usize,
        (limits, memory): (Limits, Gauge),
    ) -> Result<Self, OpenError> {
        let mut files = Files::open(path, LmdbStore::open(path, cluster, node, bytes_max, memory)?)?;
        let store = files.lmdb.identity().store.0;
        let open = || Storage::open(&mut files, store, limits).map_err(|fault| OpenError::of_fault(path, fault));
        let storage = with_reserve(path, open)?;
        files.lmdb.budget.take_reserve();
        files.lmdb.measure_disk();
        Ok(DiskStore { storage, files, last_given: None })
    }

    /// For a simulation: returns the events since the last call. From the first call on, a
    /// checkpoint has no thread, and runs only when it is awaited.
    #[doc(hidden)]
    pub fn simulated_events(&mut self) -> Vec<Event> {
        self.files.events.replace(Vec::new()).unwrap_or_default()
    }

    /// For tests: waits for the checkpoint, and returns whether there was one.
    #[doc(hidden)]
    pub fn await_checkpoint(&mut self) -> bool {
        self.storage.end_checkpoint(&mut self.files).expect("the store goes on")
    }

    /// Whether anything was ever committed to the store.
    pub fn is_used(&self) -> Result<bool, OpenError> {
        self.files.lmdb.is_used()
    }

    /// Whether the stored snapshot lists the members of the cluster. It is enough to look in LMDB,
    /// because snapshots are never written to the journal.
    pub fn names_members(&self) -> Result<bool, OpenError> {
        self.files.lmdb.names_members()
    }

    /// The stored value; or only its first undecided slot in LMDB, if that is above 0. Such a store
    /// may be too large to be read twice at a start.
    pub(crate) fn load_outline(&mut self) -> Result<StoredOf<M>, OpenError> {
        match self.files.lmdb.decided()? {
            0 => Ok(self.load()?.unwrap_or_default()),
            decided => Ok(Durable { decided, ..Durable::default() }.into()),
        }
    }
}

impl<M: Hosted> Store<M> for DiskStore<M> {
    fn identity(&self) -> Identity {
        self.files.lmdb.identity()
    }

    fn load(&mut self) -> Result<Option<StoredOf<M>>, OpenError> {
        self.storage.load(&mut self.files).map_err(|fault| OpenError::of_fault(&self.files.path, fault))
    }

    fn commit(&mut self, value: &StoredOf<M>) -> Result<(), CommitError> {
        Ok(self.commit_with_cause(value)?)
    }

    fn commit_with_cause(&mut self, value: &StoredOf<M>) -> Result<(), SaveError> {
        // A learner saves on each resend tick, also if it has learned nothing. So does a node that
        // is short of space, and each of its commits compacts a part of the log.
        if self.last_given.as_ref().is_some_and(|last| Arc::ptr_eq(last, value)) && !self.storage.may_free(&self.files)
        {
            return Ok(());
        }
        self.files.lmdb.free_buffers();
        let committed = self.storage.commit(&mut self.files, value);
        self.last_given = committed.is_ok().then(|| value.clone());
        committed.map_err(|fault| SaveError::of_fault(&self.files.path, fault))
    }

    fn usage(&self) -> Usage {
        self.files.usage(self.storage.held())
    }

    fn has_room(&mut self) -> bool {
        self.files.lmdb.has_room()
    }

    fn has_room_for(&mut self, value: &StoredOf<M>) -> bool {
        // Only a commit settles a failed sync, or reports a fault.
        let is_usable = self.storage.end_checkpoint(&mut self.files).is_ok() && !self.files.lmdb.is_unusable();
        let has_room = self.has_room();
        if !is_usable {
            return has_room;
        }
        let (class, lean) = self.storage.smallest_commit(&self.files, value);
        // Saving the rest of a snapshot would take the space that its new keys need.
        value.arriving.is_none() && self.files.lmdb.has_room_for(class, &lean)
    }

    fn room(&self) -> Option<Room> {
        Some(self.files.room(self.storage.held()))
    }

    fn compacts(&self) -> bool {
        self.files.lmdb.budget.compacts(self.files.usage(self.storage.held()))
    }

    fn set_granted_credit(&mut self, credit: Credit) {
        self.files.owed = credit;
    }

    fn expect_entries(&mut self, bytes: usize) {
        self.files.lmdb.budget.expect_entries(bytes);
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
        self.files.lmdb.free_buffers();
        if let Err(fault) = self.storage.while_idle(&mut self.files) {
            self.last_given = None;
            tracing::error!(error = %SaveError::of_fault(&self.files.path, fault), "a checkpoint has failed");
        }
    }

    fn scrub(&self) -> Option<Scrub> {
        Some(Scrub {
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

/// The same for any state machine.
pub fn peek_of<M: Hosted>(path: &Path) -> Result<(Identity, Option<StoredOf<M>>), OpenError> {
    peek_locked(path, None)
}

/// The same. With the directory's `lock`, not even LMDB's table of readers changes.
#[doc(hidden)]
pub fn peek_locked<M: Hosted>(
    path: &Path,
    lock: Option<&super::Lock>,
) -> Result<(Identity, Option<StoredOf<M>>), OpenError> {
    let read = || {
        let (identity, stored, records) = peek::peek((path, lock), |identity, start, has_writer| {
            journal::records(path, identity, start, has_writer)
        })?;
        Ok((identity, journal::replay(path, stored, &records)?))
    };
    read().map_err(|error| match error {
        OpenError::Damaged(path, why) => undecodable::<M>(&path, &why).unwrap_or(OpenError::Damaged(path, why)),
        error => error,
    })
}

/// If all checksums of a store match, another machine or version has written what `M` cannot read.
fn undecodable<M: Hosted>(path: &Path, why: &str) -> Option<OpenError> {
    // Only the name of an embedded cluster ends with that of its machine.
    let cluster = super::identity_in(path).ok().filter(|it| it.cluster.contains('/'))?.cluster;
    let scrub = Scrub { path: path.into(), writer: Arc::new(Mutex::new(Some(0))), memory: Gauge::default() };
    scrub.pass(&|_| true).ok()?;
    let why = format!(
        "it is intact, but this version of the state machine {:?} cannot decode what {cluster:?} has stored ({why})",
        M::NAME
    );
    Some(OpenError::Foreign { path: path.into(), why })
}

#[cfg(test)]
impl<M: Hosted> DiskStore<M> {
    /// Makes every further write to the journal fail, as if the disk were gone.
    #[allow(clippy::disallowed_types, reason = "this is where files are")]
    fn lose_disk(&mut self) {
        self.files.journal = std::fs::File::open("/dev/null").expect("it can be read, and not written");
    }

    pub(super) fn env(&self) -> heed::Env<heed::WithoutTls> {
        self.files.lmdb.env()
    }

    pub(super) fn renew_descriptors(&mut self) {
        self.files.lmdb.renew_descriptors();
    }

    /// Treats the disk as tight from now on, or not.
    pub(super) fn set_tight(&mut self, is_tight: bool) {
        self.files.lmdb.budget.set_tight(is_tight);
    }

    pub(super) fn enforce_limit(&mut self) {
        self.files.lmdb.budget.enforce_limit();
    }

    /// Writes every later snapshot in parts, or none.
    pub(super) fn set_gradual(&mut self, is_gradual: bool) {
        self.files.gradual_bytes_min = if is_gradual { 0 } else { u64::MAX };
    }

    /// What the store holds, which may differ from what the replica saved.
    pub(super) fn committed(&self) -> &StoredOf<M> {
        self.storage.committed().expect("something was committed")
    }

    /// Makes the next commit go to LMDB.
    pub(super) fn fill_journal(&mut self) {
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
        store.commit(&saved).expect("there is room");
        store.lose_disk();
        assert_eq!(store.commit(&saved), Ok(()));
    }

    #[test]
    fn nothing_is_committed_after_a_commit_that_failed() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path());
        let saved: [Stored; 3] = [1, 2, 3].map(|round| Arc::new(value(2, round)));
        store.commit(&saved[0]).expect("there is room");
        store.lose_disk();
        let Err(CommitError::Failed(first)) = store.commit(&saved[1]) else { panic!("its disk is gone") };
        assert!(first.contains("the journal could not be written"), "{first}");
        let Err(CommitError::Failed(second)) = store.commit(&saved[2]) else {
            panic!("what is on the disk is unknown")
        };
        assert!(second.contains("after a failed commit") && second.contains(&first), "{second}");
        drop(store);
        assert_eq!(open(directory.path()).load(), Ok(Some(saved[0].clone())));
    }
}
