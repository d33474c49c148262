//! Performs the I/O that [`paxos_storage`] asks for, on the journal's file and on LMDB. Also
//! measures their free space.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::gradual;
use crate::StoredOf;
use crate::machine::RuntimeMachine;
use crate::storage::lmdb::LmdbStore;
use crate::storage::lmdb::schema::highest_feature_level_of_entries;
use crate::storage::space::full_disk::is_disk_full_error;
use crate::storage::{OpenError, SpaceClass, Usage, journal};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::free_space::{Credit, FreeSpace};
use paxos_storage::delta::Delta;
use paxos_storage::{Disk, Event, Fault, Space, Start};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The journal may grow to the store's size limit divided by this number.
const STORE_TO_JOURNAL_SIZE_RATIO: u64 = 32;

/// The open journal and LMDB database of one store.
pub(crate) struct StoreFiles<M: RuntimeMachine> {
    pub(crate) path: PathBuf,
    pub(crate) lmdb: LmdbStore<M>,
    pub(crate) journal: File,
    /// The size, in bytes, from which a snapshot is written in several transactions instead of one.
    /// It is [`gradual::INCREMENTAL_SNAPSHOT_BYTES_MIN`], except in tests.
    pub(crate) snapshot_in_parts_bytes_min: u64,
    /// The bytes of log entries that the node has promised the leader to accept. See
    /// [`crate::storage::Store::owe`].
    pub(crate) granted_credit: Credit,
    /// Called before a commit that will be slow, so that the node can keep its peers from treating
    /// it as failed. See [`crate::storage::Store::on_long_commit`].
    pub(crate) announce_long_commit: Box<dyn Fn() + Send + Sync>,
    /// The recorded storage events. `None` unless a simulation asks for them.
    pub(crate) events: Option<Vec<Event>>,
    /// For tests: if true, commits go directly to LMDB instead of the journal, until one of them
    /// succeeds.
    #[cfg(test)]
    pub(crate) skips_journal: bool,
    /// For tests: if true, space never counts as ample.
    #[cfg(test)]
    pub(crate) lacks_space_for_checkpoints: bool,
}

impl<M: RuntimeMachine> StoreFiles<M> {
    pub(crate) fn open(path: &Path, lmdb: LmdbStore<M>) -> Result<Self, OpenError> {
        Ok(StoreFiles {
            path: path.into(),
            lmdb,
            journal: journal::open(path)?,
            snapshot_in_parts_bytes_min: gradual::INCREMENTAL_SNAPSHOT_BYTES_MIN,
            granted_credit: Credit::default(),
            announce_long_commit: Box::new(|| ()),
            events: None,
            #[cfg(test)]
            skips_journal: false,
            #[cfg(test)]
            lacks_space_for_checkpoints: false,
        })
    }

    /// Returns the store's usage, including the journal records that are not yet in LMDB. `held` is
    /// the number of those records and their total size in bytes.
    ///
    /// The space that they will take in LMDB is estimated: twice their size, because pages may be
    /// half empty, plus one page per record, because a long entry gets its own pages.
    pub(crate) fn usage(&self, held: (u64, usize)) -> Usage {
        let (records, bytes) = held;
        let Usage { used, limit } = self.lmdb.budget.usage();
        Usage { used: used + 2 * bytes as u64 + 4096 * records, limit }
    }

    pub(crate) fn free_space(&self, held: (u64, usize)) -> FreeSpace {
        self.lmdb.budget.space_for_new_data(self.usage(held))
    }

    /// Converts the result of a journal operation. `verb` names the operation in the error message.
    fn map_journal_error(&self, verb: &str, result: io::Result<()>) -> Result<(), Fault> {
        result.map_err(|error| match is_disk_full_error(&error).then(|| OpenError::from_io(&self.path, &error)) {
            Some(OpenError::NoRoom(_, why)) => {
                Fault::Full(format!("the {} could not be {verb}: {why}", journal::JOURNAL_FILE))
            }
            _ => Fault::Failed(format!("the {} could not be written: {error}", journal::JOURNAL_FILE)),
        })
    }

    /// Converts the result of an LMDB commit. If LMDB has become unusable, it is unknown whether
    /// the commit took effect.
    fn map_lmdb_commit_error(&self, result: Result<(), Fault>) -> Result<(), Fault> {
        result.map_err(|error| match error {
            Fault::Full(why) if self.lmdb.needs_reopen() => Fault::Unsettled(why),
            fault => fault,
        })
    }
}

impl<M: RuntimeMachine> Disk<M> for StoreFiles<M> {
    fn read(&mut self) -> Result<Vec<u8>, Fault> {
        // Reopen the file: after a failed sync, the old descriptor may report the error again.
        self.journal = journal::open(&self.path).map_err(OpenError::into_fault)?;
        // Check that memory suffices for the whole file and for a copy of its records.
        self.lmdb
            .memory
            .check_memory_for_loading((self.start().sectors * journal::SECTOR_BYTES) as u64 * 2)
            .map_err(Fault::Failed)?;
        journal::read_file(&self.path).map_err(OpenError::into_fault)
    }

    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), Fault> {
        let written = match at < self.start().sectors * journal::SECTOR_BYTES {
            true => self.journal.write_all_at(bytes, at as u64),
            false => journal::write_page_by_page(&self.journal, at, bytes),
        };
        self.map_journal_error("written", written)
    }

    fn truncate(&mut self, bytes: usize) -> Result<(), Fault> {
        self.map_journal_error("truncated", self.journal.set_len(bytes as u64))
    }

    fn sync(&mut self) -> Result<(), Fault> {
        self.map_journal_error("synced", self.journal.sync_data())
    }

    fn load(&mut self) -> Result<Option<StoredOf<M>>, Fault> {
        self.lmdb.load().map_err(OpenError::into_fault)
    }

    fn commit(&mut self, value: &StoredOf<M>, class: SpaceClass, sectors: usize) -> Result<(), Fault> {
        let committed = self.lmdb.commit_with_space_class(class, value, sectors);
        #[cfg(test)]
        {
            self.skips_journal &= committed.is_err();
        }
        self.map_lmdb_commit_error(committed)
    }

    fn begin_checkpoint(&mut self, value: &StoredOf<M>, next: Start) -> bool {
        self.lmdb.begin_checkpoint(value, next, self.events.is_some())
    }

    fn is_writing(&mut self) -> bool {
        self.lmdb.is_checkpoint_running()
    }

    fn end_checkpoint(&mut self) -> Result<(), Fault> {
        if self.lmdb.is_checkpoint_running() {
            (self.announce_long_commit)();
        }
        let ended = self.lmdb.wait_for_checkpoint();
        if let Err(Fault::Full(why)) = &ended {
            tracing::warn!(why, "a background checkpoint of the journal into the database failed for lack of space");
        }
        self.map_lmdb_commit_error(ended)
    }

    fn reopen(&mut self) -> Result<(), Fault> {
        self.lmdb.reopen().map_err(OpenError::into_fault)
    }

    fn start(&self) -> Start {
        self.lmdb.journal_start()
    }

    fn snapshot_slot(&self) -> Option<Slot> {
        self.lmdb.snapshot_slot()
    }

    fn encode(&mut self, delta: &Delta<M>) -> Option<Vec<u8>> {
        #[cfg(test)]
        if self.skips_journal {
            return None;
        }
        (self.lmdb.level() >= highest_feature_level_of_entries::<M>(delta.entries())).then(|| journal::encode(delta))
    }

    fn decode(&self, record: &[u8]) -> Result<Delta<M>, String> {
        journal::decode(record)
    }

    fn space(&self, held: (u64, usize)) -> Space {
        let usage = self.usage(held);
        if self.lmdb.budget.must_compact_on_commit(usage) {
            return Space::NearlyFull;
        }
        #[cfg(test)]
        if self.lacks_space_for_checkpoints {
            return Space::Scarce;
        }
        if usage.used < usage.limit / 4 * 3 && !self.lmdb.budget.is_low_on_space() && !self.lmdb.has_failed() {
            Space::Ample
        } else {
            Space::Scarce
        }
    }

    fn class(&self, before: &Durable<M>, value: &Durable<M>) -> SpaceClass {
        SpaceClass::of_commit(before, value, self.granted_credit)
    }

    fn journal_max(&self) -> usize {
        // Round down to whole MiB. The store's limit can follow the free disk space, and the
        // journal should not be resized for each small change.
        let share = (self.lmdb.budget.usage().limit / STORE_TO_JOURNAL_SIZE_RATIO) as usize;
        let by_space = (share >> 20 << 20).max(journal::INITIAL_FILE_BYTES);
        by_space.min(self.lmdb.memory.journal_bytes_max())
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        self.lmdb.budget.grow_reserve_for_journal(bytes)
    }

    fn tight_step(&self) -> Option<u64> {
        self.lmdb.budget.is_low_on_space().then(|| self.lmdb.budget.compaction_step_bytes())
    }

    fn gradual_step(&self, stored: &Durable<M>, value: &Durable<M>) -> Option<u64> {
        gradual::log_bytes_per_snapshot_part(stored, value, self.snapshot_in_parts_bytes_min)
    }

    fn note(&mut self, event: Event) {
        self.events.iter_mut().for_each(|events| events.push(event));
        match event {
            Event::Appended => self.lmdb.budget.record_successful_commit(),
            Event::SyncFull(bytes) => self.lmdb.record_full_disk(bytes as u64),
            Event::LongCommit => (self.announce_long_commit)(),
            Event::Wrapped | Event::Grown | Event::Checkpointed => tracing::debug!("journal: {event:?}"),
            Event::Torn => tracing::info!(
                "dropped a journal record that a crash left incomplete: its commit was never acknowledged"
            ),
            Event::DeadSector => tracing::warn!(
                "overwriting an unreadable sector of the journal: it held no needed record, so no data is lost. Check this disk"
            ),
            Event::Settled => {
                tracing::info!(
                    "the store has recovered from a failed sync: the outcome of its last commit is now known"
                );
            }
        }
    }
}
