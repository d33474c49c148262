//! Decides whether each commit goes to the journal or to the database.
//!
//! Most commits append a record to the journal. Some go to the database instead, together with the
//! content of the journal:
//!
//! - a commit that installs a peer's snapshot, or a part of one;
//! - a commit for which the journal has no space, or after which the journal grows;
//! - every commit while the store is nearly full;
//! - a commit that changes this node's own snapshot, unless a checkpoint can write the snapshot.
//!
//! If space is ample, checkpoints write the node's own snapshots in the background, and free the
//! journal's space when it is half full: see `checkpoint.rs`.
//!
//! A sync can fail for lack of space, for example on a thin-provisioned volume. It is then unknown
//! whether the commit reached the disk, and storage is *unsettled*. It refuses commits until it has
//! written and synced both files again. After that, the disk has all of the failed commit or none
//! of it, and [`Storage::load`] shows which. After any other failure, storage refuses commits
//! permanently.

use crate::checkpoint::{EarlySnapshots, with_shortened_log};
use crate::compaction::{LogCompactor, SnapshotWriteMode};
use crate::delta::{Delta, changes_snapshots};
use crate::journal::{Journal, journal_damage_fault};
use crate::recovery::replay;
use crate::sector::SectorCodec;
use crate::{Disk, Event, Fault, Limits, Space, SpaceClass, Stored};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::configuration::Configurations;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;

/// The state machine that manages the journal and the database of one data directory.
#[derive(Clone, Debug, Hash)]
pub struct Storage<S: StateMachine> {
    limits: Limits,
    journal: Journal,
    /// The size, in sectors, that the journal will have after the next commit to the database. All
    /// these sectors are already written and synced.
    next_sectors: usize,
    /// The records that the journal held when it was opened. `None` after the first load or commit.
    unread_records: Option<Vec<Vec<u8>>>,
    /// The last committed state. `None` before the first load or commit. Until the next checkpoint,
    /// the disk may hold it as an older snapshot plus the log since then.
    committed: Option<Stored<S>>,
    /// The state of log compaction, by which storage saves space: it applies decided entries to the
    /// stored snapshot and drops them from the stored log. `None` until
    /// [`Storage::allow_compaction`] is called.
    compaction: Option<LogCompactor<S>>,
    early_snapshots: EarlySnapshots<S>,
    /// Whether a checkpoint has begun whose result has not been collected yet.
    is_checkpoint_pending: bool,
    /// Whether the next commit must bypass the journal and go to the database. This is set when a
    /// checkpoint runs out of space. The disk has then released its reserved space, and the commit
    /// should use that space before other programs do.
    needs_database_commit: bool,
    /// True after a commit has failed with an unknown outcome: it may or may not have reached the
    /// disk.
    is_unsettled: bool,
    /// The fatal fault, if any, after which all commits are refused.
    fatal_fault: Option<Fault>,
}

/// The encoded changes of one commit, ready to be appended to the journal.
struct JournalRecord {
    bytes: Vec<u8>,
    has_entries: bool,
}

impl<S: StateMachine> Storage<S> {
    /// Opens the storage of the disk with the ID `store`, and recovers its journal.
    pub fn open(disk: &mut dyn Disk<S>, store: u128, limits: Limits) -> Result<Self, Fault> {
        let (journal, records) = Journal::open(disk, SectorCodec { store, bytes: limits.sector }, false)?;
        Ok(Storage {
            limits,
            next_sectors: disk.start().sectors,
            journal,
            unread_records: Some(records),
            committed: None,
            compaction: None,
            early_snapshots: EarlySnapshots::default(),
            is_checkpoint_pending: false,
            needs_database_commit: false,
            is_unsettled: false,
            fatal_fault: None,
        })
    }

    /// Returns the state from which the replica starts, or `None` if nothing was ever committed.
    /// Call it after [`Storage::open`], and after a commit has run out of space.
    pub fn load(&mut self, disk: &mut dyn Disk<S>) -> Result<Option<Stored<S>>, Fault> {
        match self.read_committed_state(disk) {
            // It is still unknown whether the failed commit reached the disk. The replica resumes
            // from the state before that commit, and can save nothing until the outcome is known.
            Err(Fault::Full(_)) if self.is_unsettled => {}
            read => read?,
        }
        if let Some(compaction) = &mut self.compaction {
            compaction.set_saved_state(self.committed.clone());
        }
        Ok(self.committed.clone())
    }

    /// Makes `value` durable. After [`Fault::Full`], the replica must start again from
    /// [`Storage::load`].
    pub fn commit(&mut self, disk: &mut dyn Disk<S>, value: &Stored<S>) -> Result<(), Fault> {
        match &self.fatal_fault {
            Some(Fault::Failed(why)) => {
                return Err(Fault::Failed(format!("all commits to disk are refused after a failed commit: {why}")));
            }
            Some(fault) => return Err(fault.clone()),
            None => {}
        }
        let written = if self.is_unsettled {
            // Try to find out whether the previous commit reached the disk. The current commit
            // fails in any case, because it may be based on a different state than the disk has.
            self.read_committed_state(disk).and(Err(Fault::Full(
                "the commit to disk was refused, because the outcome of the previous commit was unknown".into(),
            )))
        } else {
            self.write_to_journal_or_database(disk, value)
        };
        written.map_err(|fault| self.record_fault(fault))?;
        if let Some(compaction) = &mut self.compaction {
            compaction.set_saved_state(Some(value.clone()));
        }
        Ok(())
    }

    /// Collects the result of a finished checkpoint, and begins the next one if it is due. Call
    /// this function when the node has nothing to commit. Otherwise the previous snapshot would
    /// occupy memory and disk space until the next commit.
    pub fn while_idle(&mut self, disk: &mut dyn Disk<S>) -> Result<(), Fault> {
        if self.fatal_fault.is_none() && !self.is_unsettled && !disk.is_writing() {
            self.end_checkpoint(disk)?;
            self.begin_checkpoint_if_due(disk);
        }
        Ok(())
    }

    /// Enables log compaction: storage may apply decided entries to the stored snapshot and drop
    /// them from the stored log. The stored state then differs from the one that the replica saved.
    /// This is safe because a starting replica applies all decided entries, and so reaches the same
    /// state from either form.
    pub fn allow_compaction(&mut self, configurations: Configurations) {
        self.compaction = Some(LogCompactor::new(configurations, self.committed.clone()));
    }

    /// Whether the journal has grown so much since the last snapshot that storage wants to take an
    /// extra one. If so, the caller should pass the replica's applied state to
    /// [`Storage::offer_applied`].
    pub fn wants_applied(&self, disk: &dyn Disk<S>) -> bool {
        let is_due = self.early_snapshots.bytes >= self.limits.early_snapshot && self.early_snapshots.offered.is_none();
        is_due && self.compaction.is_some() && self.can_checkpoint(disk)
    }

    /// Offers the replica's applied state as the next snapshot. Storage uses it in the first commit
    /// in which all the slots that it covers are decided.
    pub fn offer_applied(&mut self, applied: Executor<S>) {
        self.early_snapshots.offered = Some(Box::new(applied));
    }

    /// Whether the store is nearly full, and committing the same state again would free space.
    pub fn should_compact_to_free_space(&self, disk: &dyn Disk<S>) -> bool {
        let has_decided_entries = self.committed.as_ref().is_some_and(|stored| stored.first() < stored.decided);
        self.compaction.is_some()
            && has_decided_entries
            && disk.space(self.journal_records_and_bytes()) == Space::NearlyFull
    }

    /// Returns the [`SpaceClass`] of a commit of `value`, by which a nearly full disk accepts or
    /// refuses the commit. Also returns the smallest state that this commit can store. That state
    /// has all decided entries moved from the log into the snapshot. The commit falls back to it
    /// when space runs out.
    pub fn space_class_and_smallest_state(&mut self, disk: &dyn Disk<S>, value: &Stored<S>) -> (SpaceClass, Stored<S>) {
        let next = self.durable_state_to_write(disk, value);
        (
            disk.class(&self.committed.clone().unwrap_or_default(), &next),
            self.fully_compacted_state(&next).unwrap_or(next),
        )
    }

    /// Returns the number and the size of the journal's records that are not yet in the database.
    pub fn journal_records_and_bytes(&self) -> (u64, usize) {
        self.journal.record_count_and_bytes()
    }

    /// Returns the state stored by the last commit, which may differ from what the replica saved.
    pub fn committed_state(&self) -> Option<&Stored<S>> {
        self.committed.as_ref()
    }

    /// Waits for the running checkpoint, and returns whether there was one. A checkpoint that runs
    /// out of space loses no data; the next commit writes the same changes to the database.
    pub fn end_checkpoint(&mut self, disk: &mut dyn Disk<S>) -> Result<bool, Fault> {
        if !std::mem::take(&mut self.is_checkpoint_pending) {
            return Ok(false);
        }
        match disk.end_checkpoint() {
            Ok(()) => {
                self.journal.discard_records_before(disk.start());
                disk.note(Event::Checkpointed);
            }
            Err(Fault::Full(_)) => self.needs_database_commit = true,
            Err(fault) => return Err(self.record_fault(fault)),
        }
        Ok(true)
    }

    /// Remembers `fault` if later commits must be refused because of it. Returns the fault to
    /// report to the caller. [`Fault::Unsettled`] (a commit with an unknown outcome) is reported as
    /// [`Fault::Full`].
    fn record_fault(&mut self, fault: Fault) -> Fault {
        match fault {
            Fault::Full(_) => {}
            Fault::Unsettled(why) => {
                self.is_unsettled = true;
                return Fault::Full(why);
            }
            Fault::Damaged(_) | Fault::Failed(_) => self.fatal_fault = Some(fault.clone()),
        }
        fault
    }

    /// Reads the committed state from the disk. If it was unknown whether the last failed commit
    /// reached the disk, a successful read resolves that.
    fn read_committed_state(&mut self, disk: &mut dyn Disk<S>) -> Result<(), Fault> {
        if let Err(fault @ (Fault::Damaged(_) | Fault::Failed(_))) = self.end_checkpoint(disk) {
            return Err(fault);
        }
        if self.is_unsettled {
            disk.reopen()?;
        }
        let stored = disk.load()?;
        if stored.is_none() {
            // The first commit gives the ring its initial size.
            self.next_sectors = self.next_sectors.min(self.limits.ring / self.limits.sector);
        }
        let records = match self.unread_records.take() {
            Some(records) => records,
            None => {
                let (journal, records) = Journal::open(disk, self.journal.sectors, !self.is_unsettled)?;
                self.journal = journal;
                records
            }
        };
        self.committed = replay(stored, &records, |record| disk.decode(record)).map_err(journal_damage_fault)?;
        if std::mem::take(&mut self.is_unsettled) {
            disk.note(Event::Settled);
        }
        Ok(())
    }

    /// Commits `value` to the journal if possible, and otherwise to the database. If the database
    /// is full, tries several fallbacks that need less space.
    fn write_to_journal_or_database(&mut self, disk: &mut dyn Disk<S>, value: &Stored<S>) -> Result<(), Fault> {
        self.unread_records = None;
        if !disk.is_writing() {
            self.end_checkpoint(disk)?;
        }
        let mut next = self.durable_state_to_write(disk, value);
        if self.compaction.is_some() && self.can_checkpoint(disk) {
            next = self.early_snapshots.with_offered_snapshot(next);
        } else {
            self.early_snapshots.offered = None;
        }
        if self.committed.as_ref().is_some_and(|committed| changes_snapshots(committed, &next)) {
            self.early_snapshots.bytes = 0;
        }
        if !std::mem::take(&mut self.needs_database_commit) && self.write_to_journal(disk, &next)? {
            self.committed = Some(next);
            self.begin_checkpoint_if_due(disk);
            return Ok(());
        }
        self.end_checkpoint(disk)?;
        let before = self.committed.clone().unwrap_or_default();
        if self.journal.used_bytes() > self.limits.reserved
            || disk.snapshot_slot().is_some_and(|at| at != before.snapshot.applied)
        {
            disk.note(Event::LongCommit);
        }
        let class = disk.class(&before, &next);
        let advanced = self
            .compaction
            .as_ref()
            .and_then(|compaction| compaction.with_advanced_snapshot(&next, self.snapshot_write_mode(disk)));
        let mut written = self.write_to_database(disk, class, advanced.as_ref().unwrap_or(&next));
        if is_out_of_space(&written) && self.compact_log(disk)? {
            next = self.durable_state_to_write(disk, value);
            written = self.write_to_database(disk, class, &next);
        }
        // Try again with all decided entries applied to the snapshot and dropped from the log. That
        // state may be smaller, because the entries may delete more data than they add.
        if is_out_of_space(&written)
            && class > SpaceClass::Entries
            && let Some(compacted) = self.fully_compacted_state(&next)
        {
            written = self.write_to_database(disk, class, &compacted);
        }
        // The database is full, but the journal may still have space for a commit that stores no
        // client values, such as a delete or a promise. Use it only if the database transaction has
        // certainly failed. A transaction with an unknown outcome may have emptied the journal, and
        // recovery would then ignore the record.
        if is_out_of_space(&written)
            && class <= SpaceClass::Entries
            && let Some(record) = self.encode_journal_record(disk, &next)
            && self.append_to_journal(disk, &record)?
        {
            self.committed = Some(next);
            return Ok(());
        }
        written
    }

    /// Commits `value` to the journal. Returns false if the journal cannot take this commit; the
    /// caller must then write `value` to the database.
    fn write_to_journal(&mut self, disk: &mut dyn Disk<S>, value: &Stored<S>) -> Result<bool, Fault> {
        let Some(record) = self.encode_journal_record(disk, value) else { return Ok(false) };
        if self.is_journal_half_full(self.journal.record_bytes_on_disk(&record.bytes)) && self.try_grow_journal(disk)? {
            return Ok(false);
        }
        Ok(self.append_if_database_has_space(disk, &record)?
            || self.end_checkpoint(disk)? && self.append_if_database_has_space(disk, &record)?)
    }

    /// Encodes the change from the committed state to `value`. Returns `None` if no journal record
    /// can express it.
    fn encode_journal_record(&self, disk: &mut dyn Disk<S>, value: &Durable<S>) -> Option<JournalRecord> {
        let committed = self.committed.as_ref()?;
        let may_lag = self.compaction.is_some();
        let delta = if may_lag && (self.can_checkpoint(disk) || !changes_snapshots(committed, value)) {
            Delta::between_ignoring_own_snapshot(committed, value)?
        } else {
            Delta::between(committed, value)?
        };
        Some(JournalRecord { bytes: disk.encode(&delta)?, has_entries: delta.entries().next().is_some() })
    }

    /// Appends `record` to the journal, and returns whether it was appended. The journal's records
    /// are later copied to the database, so `record` is refused if the database might lack the
    /// space for them.
    fn append_if_database_has_space(&mut self, disk: &mut dyn Disk<S>, record: &JournalRecord) -> Result<bool, Fault> {
        let (records, bytes) = self.journal_records_and_bytes();
        let bytes = bytes + self.journal.record_bytes_on_disk(&record.bytes);
        let database_has_space = disk.space((records + 1, bytes)) != Space::NearlyFull
            && (bytes <= self.limits.reserved
                || self.try_reserve_for_full_journal(disk, self.journal.capacity_bytes()));
        Ok(database_has_space && self.append_to_journal(disk, record)?)
    }

    /// Appends `record` to the journal and syncs it. Returns false if there is no space for it.
    fn append_to_journal(&mut self, disk: &mut dyn Disk<S>, record: &JournalRecord) -> Result<bool, Fault> {
        let spare = if record.has_entries { self.limits.for_marks } else { 0 };
        match self.journal.append(disk, &record.bytes, spare) {
            Ok(true) => {
                self.early_snapshots.bytes =
                    self.limits.early_snapshot.min(self.early_snapshots.bytes + record.bytes.len());
                disk.note(Event::Appended);
                Ok(true)
            }
            Err(Fault::Full(why)) => {
                disk.note(Event::SyncFull(record.bytes.len()));
                Err(Fault::Unsettled(why))
            }
            other => other,
        }
    }

    /// Extends the journal's file, if the size limits and the free space allow it. Returns true if
    /// the current commit must then go to the database, because only such a commit makes the
    /// journal use the new size.
    fn try_grow_journal(&mut self, disk: &mut dyn Disk<S>) -> Result<bool, Fault> {
        let bytes =
            (self.limits.growth * self.journal.capacity_bytes()).min(self.limits.ring_max).min(disk.journal_max());
        let sectors = bytes / self.limits.sector;
        if sectors <= self.next_sectors || !self.try_reserve_for_full_journal(disk, bytes) {
            return Ok(false);
        }
        disk.note(Event::LongCommit);
        match self.journal.extend_file(disk, self.next_sectors..sectors) {
            Ok(()) => {
                self.next_sectors = sectors;
                disk.note(Event::Grown);
            }
            // Ignore the failure: the commit to the database will find out how full the disk is.
            Err(Fault::Full(_)) => {}
            Err(fault) => return Err(fault),
        }
        Ok(true)
    }

    /// Whether a journal whose size is `bytes` may be filled completely. That requires checkpoints,
    /// and enough database space for all its records. This function reserves that space.
    fn try_reserve_for_full_journal(&self, disk: &mut dyn Disk<S>, bytes: usize) -> bool {
        self.can_checkpoint(disk) && disk.reserve(bytes)
    }

    fn can_checkpoint(&self, disk: &dyn Disk<S>) -> bool {
        disk.space(self.journal_records_and_bytes()) == Space::Ample
    }

    fn is_journal_half_full(&self, extra_bytes: usize) -> bool {
        2 * (self.journal.used_bytes() + extra_bytes) >= self.journal.capacity_bytes()
    }

    fn begin_checkpoint_if_due(&mut self, disk: &mut dyn Disk<S>) {
        let Some(value) = self.committed.as_ref().filter(|_| !self.is_checkpoint_pending) else { return };
        let is_due = disk.snapshot_slot() != Some(value.snapshot.applied) || self.is_journal_half_full(0);
        if is_due && self.can_checkpoint(disk) {
            let value =
                if self.compaction.is_some() { with_shortened_log(value, self.limits.tail) } else { value.clone() };
            self.is_checkpoint_pending = disk.begin_checkpoint(&value, self.journal.next_record_position());
            self.committed = Some(value);
        }
    }

    /// Commits `value` to the database, and empties the journal.
    fn write_to_database(&mut self, disk: &mut dyn Disk<S>, class: SpaceClass, value: &Stored<S>) -> Result<(), Fault> {
        disk.commit(value, class, self.next_sectors)?;
        self.journal.discard_records_before(disk.start());
        self.committed = Some(value.clone());
        Ok(())
    }

    /// Returns the state to write to the disk when the replica saves `value`. With log compaction
    /// enabled, that state may have a different snapshot and a shorter log than `value`.
    fn durable_state_to_write(&mut self, disk: &dyn Disk<S>, value: &Stored<S>) -> Stored<S> {
        let snapshot_write_mode = self.snapshot_write_mode(disk);
        match (&mut self.compaction, &self.committed) {
            (Some(compaction), Some(stored)) => {
                compaction.durable_state_to_write(disk, stored, value, snapshot_write_mode)
            }
            _ => value.clone(),
        }
    }

    /// Returns `value` with all its decided entries moved into the snapshot, or `None` if it has
    /// none or compaction is not possible.
    fn fully_compacted_state(&self, value: &Stored<S>) -> Option<Stored<S>> {
        self.compaction.as_ref()?.with_compacted_log(value, u64::MAX)
    }

    fn snapshot_write_mode(&self, disk: &dyn Disk<S>) -> SnapshotWriteMode {
        match disk.tight_step() {
            Some(bytes) => SnapshotWriteMode::Compacting(bytes),
            None if disk.space(self.journal_records_and_bytes()) == Space::NearlyFull || self.can_checkpoint(disk) => {
                SnapshotWriteMode::AtOnce
            }
            None => SnapshotWriteMode::InParts,
        }
    }

    /// Frees disk space after a commit has run out of it. Applies decided log entries to the stored
    /// snapshot and drops them from the log, as far as space allows. Returns whether any were
    /// dropped.
    ///
    /// Compaction needs free space itself, so it proceeds in transactions of growing size. The
    /// first transaction needs almost no space: it only drops entries that the snapshot already
    /// covers. Each later transaction applies entries up to a byte limit, which doubles after each
    /// success.
    fn compact_log(&mut self, disk: &mut dyn Disk<S>) -> Result<bool, Fault> {
        let mut bytes = 0;
        let mut has_failed = false;
        let mut has_dropped = false;
        while let (Some(compaction), Some(stored)) = (&self.compaction, self.committed.clone())
            && let Some(next) = compaction.with_compacted_log(&stored, bytes)
        {
            let mut written = self.write_to_database(disk, SpaceClass::Snapshot, &next);
            if written.is_ok() {
                has_dropped |= next.first() > stored.first();
                bytes = (2 * bytes).max(self.limits.compaction_step);
                has_failed = false;
                continue;
            }
            if is_out_of_space(&written) && !has_failed {
                // LMDB reuses freed pages only two commits later. This empty commit makes the freed
                // pages available.
                written = self.write_to_database(disk, SpaceClass::Marks, &stored);
            }
            if is_out_of_space(&written) {
                return Ok(self.compact_whole_log(disk, &stored, &next)? || has_dropped);
            }
            written?;
            bytes = 1;
            has_failed = true;
        }
        Ok(has_dropped)
    }

    /// Applies all decided entries of `stored` in one transaction, after the state `step` with only
    /// the first of them did not fit. Returns whether that has succeeded.
    ///
    /// A large delete makes the state larger, until later entries drop its history and its
    /// tombstones. On a full disk, the store can only skip the states in between.
    fn compact_whole_log(
        &mut self,
        disk: &mut dyn Disk<S>,
        stored: &Stored<S>,
        step: &Stored<S>,
    ) -> Result<bool, Fault> {
        if step.first() == stored.decided {
            return Ok(false);
        }
        let Some(compacted) = self.fully_compacted_state(stored) else { return Ok(false) };
        let written = self.write_to_database(disk, SpaceClass::Snapshot, &compacted);
        if is_out_of_space(&written) { Ok(false) } else { written.map(|()| true) }
    }
}

/// Whether a transaction has failed for lack of space, and has certainly changed nothing.
fn is_out_of_space(written: &Result<(), Fault>) -> bool {
    matches!(written, Err(Fault::Full(_)))
}
