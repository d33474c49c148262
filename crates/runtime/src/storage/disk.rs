//! The store of a node: a journal in front of LMDB.
//!
//! Most commits append a record to the journal, which costs one write and one sync. The record says
//! what changed since the commit before. Some commits go to LMDB instead, together with the content
//! of the journal:
//!
//! - a commit that changes this node's snapshot, or a snapshot that it is receiving;
//! - a commit for which the journal has no room;
//! - every commit while the store is nearly full, because only LMDB tells exactly how full it is.
//!
//! So only one commit in several hundred writes to LMDB. If an entry is both voted for and decided
//! between two LMDB commits, LMDB stores only the decided entry and never the vote. An LMDB commit
//! may also move a part of the log into the snapshot: see `compaction.rs`.
//!
//! From format 7 on, a store with ample room keeps LMDB out of the way of commits: a checkpoint
//! writes the node's own snapshot, and empties a journal that is half full. See `checkpoint.rs`.
//!
//! To load the replica's durable state, the store reads LMDB's last transaction and applies the
//! records of the journal.
//!
//! A sync can fail for lack of space, for example on a thin-provisioned volume. It is then unknown
//! whether the commit reached the disk, and the store is called *unsettled*. It refuses further
//! commits until it has written and synced the affected files again. After that, the disk has
//! either all of the failed commit or none of it, and the next [`Store::load`] tells which.

use super::checkpoint::{EarlySnapshots, with_short_tail};
use super::compaction::{Compaction, Pace};
use super::delta::{Delta, changes_snapshots};
use super::full_disk::is_full;
use super::identity::{Identity, format_at};
use super::journal::{self, AppendError, Journal};
use super::journal_replay::{read_journal, replay};
use super::lmdb::LmdbStore;
use super::lmdb_peek;
use super::reserve::with_reserve;
use super::{CommitError, OpenError, SpaceClass, Store, Usage};
use crate::machine::Hosted;
use crate::{Stored, StoredOf};
use paxos_model::kv::Kv;
use paxos_model::replica::configuration::Configurations;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::executor::Executor;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// After a commit has found no room, compaction applies the log to the snapshot in steps. A step
/// that follows a successful one is twice as large, and at least this many bytes.
const COMPACTED_BYTES_MIN: u64 = 256 << 10;

/// A journal that is half full grows by this factor, up to so many MiB and such a part of the
/// store's limit. Every start reads and writes it whole.
const JOURNAL_GROWTH: usize = 8;
const JOURNAL_MIB_MAX: u64 = 32;
const JOURNAL_PART: u64 = 32;

/// A store in a directory of its own.
pub struct DiskStore<M: Hosted = Kv> {
    path: PathBuf,
    lmdb: LmdbStore<M>,
    /// The commits since the last transaction of LMDB.
    journal: Journal,
    /// The records that the journal held when it was opened. `None` after the first load or commit.
    unread_records: Option<Vec<Vec<u8>>>,
    /// The replica's last committed durable state, from LMDB and the journal together. `None`
    /// before the first load or commit. Until a checkpoint, the disk may have an older snapshot
    /// with the log since.
    committed: Option<StoredOf<M>>,
    /// The value that the last call of `commit` was given, if that call succeeded.
    last_given: Option<StoredOf<M>>,
    /// See [`Store::on_long_commit`].
    announce_long_commit: Box<dyn Fn() + Send + Sync>,
    /// None if the store keeps the log as the replica saved it.
    compaction: Option<Compaction<M>>,
    early: EarlySnapshots<M>,
    /// A checkpoint has found no room, and given up the reserve. The next commit goes to LMDB, to
    /// take that room before other programs do.
    is_checkpoint_owed: bool,
    /// Whether the disk may have the last failed commit or not.
    is_unsettled: bool,
    /// The error of a failed commit. The store then refuses all further commits, because the failed
    /// commit may have reached the disk after all.
    failed: Option<String>,
}

/// A commit as the journal stores it.
struct Record {
    bytes: Vec<u8>,
    brings_entries: bool,
}

impl DiskStore {
    /// Opens the store of node `node` of `cluster` in the directory `path`. Creates the store if
    /// there is none, and upgrades it if it has an earlier format. `bytes_max` is the limit for its
    /// size.
    pub fn open(path: &Path, cluster: &str, node: u64, bytes_max: usize) -> Result<Self, OpenError> {
        DiskStore::of_machine(path, cluster, node, bytes_max)
    }
}

impl<M: Hosted> DiskStore<M> {
    /// The same for a machine of one's own.
    pub fn of_machine(path: &Path, cluster: &str, node: u64, bytes_max: usize) -> Result<Self, OpenError> {
        let mut lmdb = LmdbStore::open(path, cluster, node, bytes_max)?;
        let (journal, records) = with_reserve(path, || open_journal(path, &lmdb, false))?;
        lmdb.budget.take_reserve();
        lmdb.measure_disk();
        Ok(DiskStore {
            path: path.into(),
            lmdb,
            journal,
            unread_records: Some(records),
            committed: None,
            last_given: None,
            announce_long_commit: Box::new(|| ()),
            compaction: None,
            early: EarlySnapshots::default(),
            is_checkpoint_owed: false,
            is_unsettled: false,
            failed: None,
        })
    }

    /// Whether anything was ever committed to the store.
    pub fn is_used(&self) -> Result<bool, OpenError> {
        self.lmdb.is_used()
    }

    /// Whether the stored snapshot lists the members of the cluster. It is enough to look in LMDB,
    /// because snapshots are never written to the journal.
    pub fn names_members(&self) -> Result<bool, OpenError> {
        self.lmdb.names_members()
    }

    /// The stored value; or only its first undecided slot in LMDB, if that is above 0. Such a store
    /// may be too large to be read twice at a start.
    pub(crate) fn outline(&mut self) -> Result<StoredOf<M>, OpenError> {
        match self.lmdb.decided()? {
            0 => Ok(self.load()?.unwrap_or_default()),
            decided => Ok(Durable { decided, ..Durable::default() }.into()),
        }
    }

    /// Whether the store would still be less than 90% full after a journal record of `record`
    /// bytes. If not, the commit goes to LMDB, which reports its exact usage. The usage of journal
    /// records can only be estimated, and that is not accurate enough near the limit.
    fn is_far_from_full(&self, record: usize) -> bool {
        let Usage { used, limit } = self.usage();
        !Usage { used: used + bytes_in_lmdb((1, journal::bytes_for(record))), limit }.is_nearly_full()
    }

    /// Appends `record` to the journal. Returns false if there is no room for it.
    fn append(&mut self, Record { bytes: record, brings_entries }: &Record) -> Result<bool, CommitError> {
        if *brings_entries && record.len() > self.journal.bytes_for_entries() {
            return Ok(false);
        }
        match self.journal.append(record) {
            Ok(()) => {
                self.early.bytes += record.len();
                self.lmdb.budget.count_commit();
                Ok(true)
            }
            Err(AppendError::NoRoom) => Ok(false),
            Err(AppendError::Failed(error)) if is_full(&error) => {
                self.is_unsettled = true;
                self.lmdb.ran_out_of_disk(record.len() as u64);
                Err(CommitError::Full(format!("the {} could not be synced: {error}", journal::FILE)))
            }
            Err(AppendError::Failed(error)) => {
                Err(CommitError::Failed(format!("the {} could not be written: {error}", journal::FILE)))
            }
        }
    }

    /// Encodes the change from the committed state to `value` as a journal record. Returns `None`
    /// if no record can express the change, or if the change needs a newer store format.
    fn record_of(&self, value: &Durable<M>) -> Option<Record> {
        let committed = self.committed.as_ref()?;
        let may_lag = self.compaction.is_some() && self.lmdb.format() >= journal::RING_SINCE_FORMAT;
        let delta = if may_lag && (self.takes_checkpoints() || !changes_snapshots(committed, value)) {
            Delta::before_checkpoint(committed, value)?
        } else {
            Delta::of(committed, value)?
        };
        // LMDB raises the format of the store, before any record has such an entry.
        if self.lmdb.format() < format_at(delta.level()) {
            return None;
        }
        Some(Record { bytes: delta.encode(), brings_entries: delta.brings_entries() })
    }

    /// Whether LMDB is written in the background. Near a limit it is not, since a commit must know
    /// then whether it fits.
    fn takes_checkpoints(&self) -> bool {
        let Usage { used, limit } = self.usage();
        let has_ample_room = used < limit / 4 * 3 && !self.lmdb.budget.is_tight() && !self.lmdb.has_failed();
        self.lmdb.format() >= journal::RING_SINCE_FORMAT && has_ample_room
    }

    fn is_journal_half_full(&self, with_bytes: usize) -> bool {
        2 * (self.journal.held().1 + with_bytes) >= self.journal.capacity()
    }

    fn begin_checkpoint_if_due(&mut self) {
        let (Some(slot), Some(value)) = (self.lmdb.snapshot_slot(), &self.committed) else { return };
        if (slot != value.snapshot.applied || self.is_journal_half_full(0)) && self.takes_checkpoints() {
            let value = if self.compaction.is_some() { with_short_tail(value) } else { value.clone() };
            self.lmdb.begin_checkpoint(&value, self.journal.next());
            self.committed = Some(value);
        }
    }

    /// Waits for the checkpoint, and returns whether there was one. One that found no room has lost
    /// nothing, and leaves its work to a later commit.
    fn end_checkpoint(&mut self) -> Result<bool, CommitError> {
        if self.lmdb.is_writing() {
            (self.announce_long_commit)();
        }
        match self.lmdb.end_checkpoint() {
            None => return Ok(false),
            Some(Ok(())) => self.journal.advance(self.lmdb.journal_start()),
            Some(Err(CommitError::Full(why))) if !self.lmdb.is_unusable() => {
                tracing::warn!(why, "a checkpoint found no free space");
                self.is_checkpoint_owed = true;
            }
            Some(Err(error)) => {
                match &error {
                    CommitError::Full(_) => self.is_unsettled = true,
                    CommitError::Failed(why) => self.failed = Some(why.clone()),
                }
                return Err(error);
            }
        }
        Ok(true)
    }

    /// Extends the file of the journal, if it may grow. The next commit to LMDB puts that to use.
    fn grow_journal(&mut self) -> Result<bool, CommitError> {
        let mib_max = ((self.usage().limit / JOURNAL_PART) >> 20).min(JOURNAL_MIB_MAX);
        let bytes = (JOURNAL_GROWTH * self.journal.capacity()).min((mib_max as usize) << 20);
        if bytes <= self.lmdb.journal_sectors * journal::SECTOR_BYTES || !self.may_hold(bytes) {
            return Ok(false);
        }
        (self.announce_long_commit)();
        match self.journal.extend(bytes) {
            Ok(()) => self.lmdb.journal_sectors = bytes / journal::SECTOR_BYTES,
            // The commit to LMDB finds out how full the disk is.
            Err(error) if is_full(&error) => {}
            Err(error) => return Err(CommitError::Failed(format!("the {} could not grow: {error}", journal::FILE))),
        }
        Ok(true)
    }

    /// Commits `value` to the journal. Returns false if it must go to LMDB.
    fn write_to_journal(&mut self, value: &StoredOf<M>) -> Result<bool, CommitError> {
        let Some(record) = self.is_far_from_full(0).then(|| self.record_of(value)).flatten() else { return Ok(false) };
        if self.is_journal_half_full(record.bytes.len()) && self.grow_journal()? {
            return Ok(false);
        }
        Ok(self.append_if_it_may_wait(&record)? || self.end_checkpoint()? && self.append_if_it_may_wait(&record)?)
    }

    /// Appends `record`, unless LMDB might have no room for the journal's content later.
    fn append_if_it_may_wait(&mut self, record: &Record) -> Result<bool, CommitError> {
        let is_little = self.journal.held().1 + record.bytes.len() <= journal::BYTES;
        let may_wait =
            self.is_far_from_full(record.bytes.len()) && (is_little || self.may_hold(self.journal.capacity()));
        Ok(may_wait && self.append(record)?)
    }

    /// Whether a journal that has grown to `bytes` may be filled.
    fn may_hold(&mut self, bytes: usize) -> bool {
        self.takes_checkpoints() && self.lmdb.budget.reserve_for_journal(bytes)
    }

    /// Commits `value` to the journal or to LMDB.
    fn write(&mut self, value: &StoredOf<M>) -> Result<(), CommitError> {
        self.unread_records = None;
        if !self.lmdb.is_writing() {
            self.end_checkpoint()?;
        }
        let mut next = self.continued(value);
        if self.compaction.is_some() && self.takes_checkpoints() {
            next = self.early.taken_in(next);
        } else {
            self.early.offered = None;
        }
        if self.committed.as_ref().is_some_and(|committed| changes_snapshots(committed, &next)) {
            self.early.bytes = 0;
        }
        if !std::mem::take(&mut self.is_checkpoint_owed) && self.write_to_journal(&next)? {
            self.committed = Some(next);
            self.begin_checkpoint_if_due();
            return Ok(());
        }
        self.end_checkpoint()?;
        let stored = self.committed.as_ref().map(|committed| committed.snapshot.applied);
        if self.journal.held().1 > journal::BYTES || self.lmdb.snapshot_slot() != stored {
            (self.announce_long_commit)();
        }
        let empty = Durable::default();
        let class = SpaceClass::of(self.committed.as_deref().unwrap_or(&empty), &next);
        let advanced = self.compaction.as_ref().and_then(|compaction| compaction.advanced(&next, self.pace()));
        let mut written = self.write_to_lmdb(class, advanced.as_ref().unwrap_or(&next));
        if self.may_go_on(&written) && self.compact()? {
            next = self.continued(value);
            written = self.write_to_lmdb(class, &next);
        }
        // LMDB has no room, but the journal may still have some for a commit without values.
        if self.may_go_on(&written)
            && class <= SpaceClass::Entries
            && let Some(record) = self.record_of(&next)
            && self.append(&record)?
        {
            self.committed = Some(next);
            return Ok(());
        }
        written
    }

    /// Commits `value` to LMDB, and begins the journal anew.
    fn write_to_lmdb(&mut self, class: SpaceClass, value: &StoredOf<M>) -> Result<(), CommitError> {
        let written = self.lmdb.commit_of_class(class, value);
        match &written {
            Ok(()) => {
                self.journal.advance(self.lmdb.journal_start());
                self.committed = Some(value.clone());
            }
            // If LMDB failed while writing its meta page, the commit may still have reached the
            // disk. The next load would then ignore the journal's records, because they build on
            // the previous LMDB transaction. So it is unsafe to append more.
            Err(CommitError::Full(_)) => self.is_unsettled = self.lmdb.is_unusable(),
            Err(CommitError::Failed(_)) => {}
        }
        written
    }

    /// Whether a commit found no room, and another one may be tried.
    fn may_go_on(&self, written: &Result<(), CommitError>) -> bool {
        matches!(written, Err(CommitError::Full(_))) && !self.is_unsettled
    }

    /// What to store for `value`, which the replica saves.
    fn continued(&mut self, value: &StoredOf<M>) -> StoredOf<M> {
        let pace = self.pace();
        match (&mut self.compaction, &self.committed) {
            (Some(compaction), Some(stored)) => compaction.continued(stored, value, pace),
            _ => value.clone(),
        }
    }

    fn pace(&self) -> Pace {
        if self.lmdb.budget.is_tight() {
            Pace::Compacting(self.lmdb.budget.step())
        } else if self.usage().is_nearly_full() || self.takes_checkpoints() {
            Pace::AtOnce
        } else {
            Pace::InParts
        }
    }

    /// Frees space after a commit found no room. Applies decided log entries to the stored snapshot
    /// and drops them from the log, as far as space allows. Returns whether any were dropped.
    ///
    /// Compaction needs free space itself, so it proceeds in transactions of growing size. The
    /// first needs almost no space: it only drops entries that the snapshot already covers. Each
    /// later transaction applies entries up to a byte limit, which doubles after each success.
    fn compact(&mut self) -> Result<bool, CommitError> {
        let (mut bytes, mut has_failed, mut has_dropped) = (0, false, false);
        while let (Some(compaction), Some(stored)) = (&self.compaction, self.committed.clone())
            && let Some(next) = compaction.compacted(&stored, bytes)
        {
            let mut written = self.write_to_lmdb(SpaceClass::Snapshot, &next);
            if written.is_ok() {
                has_dropped |= next.first() > stored.first();
                (bytes, has_failed) = ((2 * bytes).max(COMPACTED_BYTES_MIN), false);
                continue;
            }
            if self.may_go_on(&written) && !has_failed {
                // LMDB reuses freed pages only two commits later. This empty commit makes them
                // available.
                written = self.write_to_lmdb(SpaceClass::Marks, &stored);
            }
            if written.is_err() {
                return if self.may_go_on(&written) { Ok(has_dropped) } else { written.map(|()| false) };
            }
            (bytes, has_failed) = (1, true);
        }
        Ok(has_dropped)
    }

    /// Tries to find out whether an earlier, failed commit reached the disk, by reopening and
    /// syncing the files. Until the outcome is known, each new commit calls this function instead
    /// of writing. Returns the error with which the new commit fails.
    ///
    /// The new commit fails even if the sync succeeds, because it may build on a state that differs
    /// from the one on disk. The error makes the node reload the stored state.
    fn settle(&mut self) -> CommitError {
        match self.read() {
            Ok(_) => CommitError::Full("it was not certain whether the disk has the last commit".into()),
            Err(error) if is_temporary(&error) => CommitError::Full(error.to_string()),
            Err(error) => CommitError::Failed(error.to_string()),
        }
    }

    /// Reads the committed value from the disk. Settles the store first if it is unsettled.
    fn read(&mut self) -> Result<Option<StoredOf<M>>, OpenError> {
        if let Err(CommitError::Failed(why)) = self.end_checkpoint() {
            return Err(OpenError::Directory(self.path.clone(), why));
        }
        if self.is_unsettled {
            self.lmdb.reopen()?;
        }
        let stored = self.lmdb.load()?;
        let records = match self.unread_records.take() {
            Some(records) => records,
            None => {
                let (journal, records) = open_journal(&self.path, &self.lmdb, !self.is_unsettled)?;
                self.journal = journal;
                records
            }
        };
        self.committed = replay(&self.path, stored, records)?;
        if std::mem::take(&mut self.is_unsettled) {
            tracing::info!("the disk has synced the files of the store again: it is certain what was committed");
        }
        Ok(self.committed.clone())
    }
}

impl<M: Hosted> Store<M> for DiskStore<M> {
    fn identity(&self) -> Identity {
        self.lmdb.identity()
    }

    fn load(&mut self) -> Result<Option<StoredOf<M>>, OpenError> {
        let loaded = match self.read() {
            // It is still unknown whether the failed commit reached the disk. The node resumes from
            // the state before that commit, and the store refuses commits until it knows.
            Err(error) if self.is_unsettled && is_temporary(&error) => self.committed.clone(),
            read => read?,
        };
        // The replica starts from this value.
        if let Some(compaction) = &mut self.compaction {
            compaction.set_saved(loaded.clone());
        }
        Ok(loaded)
    }

    fn commit(&mut self, value: &StoredOf<M>) -> Result<(), CommitError> {
        if let Some(why) = &self.failed {
            return Err(CommitError::Failed(format!("nothing is committed after a failed commit: {why}")));
        }
        // A learner saves on each resend tick, also if it has learned nothing.
        if self.last_given.as_ref().is_some_and(|last| Arc::ptr_eq(last, value)) {
            return Ok(());
        }
        let committed = if self.is_unsettled { Err(self.settle()) } else { self.write(value) };
        self.last_given = committed.is_ok().then(|| value.clone());
        if let (Ok(()), Some(compaction)) = (&committed, &mut self.compaction) {
            compaction.set_saved(Some(value.clone()));
        }
        if let Err(CommitError::Failed(why)) = &committed {
            self.failed = Some(why.clone());
        }
        committed
    }

    fn usage(&self) -> Usage {
        let Usage { used, limit } = self.lmdb.budget.usage();
        Usage { used: used + bytes_in_lmdb(self.journal.held()), limit }
    }

    fn has_room(&mut self) -> bool {
        self.lmdb.has_room()
    }

    fn allow_compaction(&mut self, configurations: Configurations) {
        self.compaction = Some(Compaction::new(configurations, self.committed.clone()));
    }

    fn on_long_commit(&mut self, announce: Box<dyn Fn() + Send + Sync>) {
        self.announce_long_commit = announce;
    }

    fn wants_applied(&self) -> bool {
        self.early.is_due() && self.compaction.is_some() && self.takes_checkpoints()
    }

    fn offer_applied(&mut self, applied: Executor<M>) {
        self.early.offered = Some(Box::new(applied));
    }

    /// Until the last snapshot is written, the one before takes memory and space.
    fn while_idle(&mut self) {
        if self.failed.is_none() && !self.is_unsettled && !self.lmdb.is_writing() {
            match self.end_checkpoint() {
                Ok(_) => self.begin_checkpoint_if_due(),
                Err(error) => tracing::error!(%error, "a checkpoint has failed"),
            }
        }
    }
}

/// Whether an error from reopening the store may go away by itself: the disk has no room, or
/// another process is using the store.
fn is_temporary(error: &OpenError) -> bool {
    matches!(error, OpenError::NoRoom(..) | OpenError::InUse(_))
}

/// Estimates the most bytes that so many journal records of so many bytes will take in LMDB.
/// Assumes that pages are at least half full, and that a long entry gets its own pages.
fn bytes_in_lmdb((records, bytes): (u64, usize)) -> u64 {
    2 * bytes as u64 + 4096 * records
}

/// Opens the journal, and returns it with its records of the commits since LMDB's last transaction.
/// `synced` is true if this process has already synced those records.
fn open_journal<M: Hosted>(
    path: &Path,
    lmdb: &LmdbStore<M>,
    synced: bool,
) -> Result<(Journal, Vec<Vec<u8>>), OpenError> {
    let (store, start) = (lmdb.identity().store, lmdb.journal_start());
    let (bytes, contents) = read_journal(path, store, start, false)?;
    let journal = Journal::open(path, (store, start), bytes, &contents, synced)
        .map_err(|error| OpenError::from_io(path, &error))?;
    Ok((journal, contents.records))
}

/// Reads the identity of the store in `path`, and the replica's last committed durable state.
/// Another process may have the store open. A commit during the call may be missing from the
/// answer.
pub fn peek(path: &Path) -> Result<(Identity, Option<Stored>), OpenError> {
    peek_of(path)
}

/// The same for any state machine.
pub fn peek_of<M: Hosted>(path: &Path) -> Result<(Identity, Option<StoredOf<M>>), OpenError> {
    let (identity, stored, records) = lmdb_peek::peek(path, |identity, start, has_writer| {
        if identity.format < journal::SINCE_FORMAT {
            return Ok(Vec::new());
        }
        Ok(read_journal(path, identity.store, start, has_writer)?.1.records)
    })?;
    Ok((identity, replay(path, stored, records)?))
}

#[cfg(test)]
impl<M: Hosted> DiskStore<M> {
    /// Returns whether there was one.
    pub(super) fn await_checkpoint(&mut self) -> bool {
        self.end_checkpoint().expect("the store goes on")
    }

    pub(super) fn env(&self) -> heed::Env<heed::WithoutTls> {
        self.lmdb.env()
    }

    /// Treats the disk as tight from now on, or not.
    pub(super) fn set_tight(&mut self, is_tight: bool) {
        self.lmdb.budget.set_tight(is_tight);
    }

    /// Writes every later snapshot in parts, or none.
    pub(super) fn set_gradual(&mut self, is_gradual: bool) {
        self.compaction.as_mut().expect("it is allowed").set_gradual(is_gradual);
    }

    /// What the store holds, which may differ from what the replica saved.
    pub(super) fn committed(&self) -> &StoredOf<M> {
        self.committed.as_ref().expect("something was committed")
    }

    /// Makes the next commit go to LMDB.
    pub(super) fn fill_journal(&mut self) {
        self.journal.fill();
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
        store.journal.lose_disk();
        assert_eq!(store.commit(&saved), Ok(()));
    }

    #[test]
    fn nothing_is_committed_after_a_commit_that_failed() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path());
        let saved: [Stored; 3] = [1, 2, 3].map(|round| Arc::new(value(2, round)));
        store.commit(&saved[0]).expect("there is room");
        store.journal.lose_disk();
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
