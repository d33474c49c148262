//! Decides where each commit goes.
//!
//! Most commits append a record to the journal. Some go to the database instead, together with the
//! content of the journal:
//!
//! - a commit that installs a peer's snapshot, or a part of one;
//! - a commit for which the journal has no space, or that lets it grow;
//! - every commit while the store is nearly full;
//! - without checkpoints, a commit that changes this node's own snapshot.
//!
//! With a ring and ample space, a checkpoint writes the node's own snapshot, and empties a journal
//! that is half full: see `checkpoint.rs`.
//!
//! A sync can fail for lack of space, for example on a thin-provisioned volume. It is then unknown
//! whether the commit reached the disk, and storage is *unsettled*. It refuses commits until it has
//! written and synced both files again. After that, the disk has all of the failed commit or none
//! of it, and [`Storage::load`] tells which. After any other failure, storage refuses commits for
//! good.

use crate::checkpoint::{EarlySnapshots, with_short_tail};
use crate::compaction::{Compaction, SnapshotPace};
use crate::delta::{Delta, changes_snapshots};
use crate::journal::{Journal, damaged};
use crate::recovery::replay;
use crate::sector::Sectors;
use crate::{Disk, Event, Fault, Format, Limits, Space, SpaceClass, Stored};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::configuration::Configurations;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;

/// What a process knows of its data directory.
#[derive(Clone, Debug, Hash)]
pub struct Storage<S: StateMachine> {
    limits: Limits,
    journal: Journal,
    /// The size of the ring after the next commit to the database. So many sectors are synced.
    next_sectors: usize,
    /// The records that the journal held when it was opened. `None` after the first load or commit.
    unread_records: Option<Vec<Vec<u8>>>,
    /// The last committed value. `None` before the first load or commit. Until a checkpoint, the
    /// disk may have an older snapshot with the log since.
    committed: Option<Stored<S>>,
    /// `None` if the log is stored as the replica saved it.
    compaction: Option<Compaction<S>>,
    early: EarlySnapshots<S>,
    has_checkpoint: bool,
    /// A checkpoint has found no space, and the disk has given up its reserve. The next commit goes
    /// to the database, to take that space before other programs do.
    is_checkpoint_owed: bool,
    /// Whether the disk may have the last failed commit or not.
    is_unsettled: bool,
    /// The fault after which nothing is committed.
    stopped: Option<Fault>,
}

/// A commit as the journal stores it.
struct JournalRecord {
    bytes: Vec<u8>,
    brings_entries: bool,
}

impl<S: StateMachine> Storage<S> {
    /// Recovers the journal of the disk with the ID `store`.
    pub fn open(disk: &mut dyn Disk<S>, store: u128, limits: Limits) -> Result<Self, Fault> {
        let (journal, records) = Journal::open(disk, Sectors { store, bytes: limits.sector }, false)?;
        let ring = if disk.format() == Format::Linear { limits.ring } else { journal.capacity() };
        Ok(Storage {
            limits,
            journal,
            next_sectors: ring / limits.sector,
            unread_records: Some(records),
            committed: None,
            compaction: None,
            early: EarlySnapshots::default(),
            has_checkpoint: false,
            is_checkpoint_owed: false,
            is_unsettled: false,
            stopped: None,
        })
    }

    /// The value from which the replica starts: after [`Storage::open`], and after a commit that
    /// found no space. `None` if nothing was ever committed.
    pub fn load(&mut self, disk: &mut dyn Disk<S>) -> Result<Option<Stored<S>>, Fault> {
        match self.read(disk) {
            // The replica resumes from the value before the failed commit, and saves nothing until
            // the outcome is known.
            Err(Fault::Full(_)) if self.is_unsettled => {}
            read => read?,
        }
        if let Some(compaction) = &mut self.compaction {
            compaction.set_saved(self.committed.clone());
        }
        Ok(self.committed.clone())
    }

    /// Makes `value` durable. After [`Fault::Full`], the replica must start again from
    /// [`Storage::load`].
    pub fn commit(&mut self, disk: &mut dyn Disk<S>, value: &Stored<S>) -> Result<(), Fault> {
        match &self.stopped {
            Some(Fault::Failed(why)) => {
                return Err(Fault::Failed(format!("nothing is committed after a failed commit: {why}")));
            }
            Some(fault) => return Err(fault.clone()),
            None => {}
        }
        let written = if self.is_unsettled {
            // This commit fails even if that settles the last one: it may build on another value.
            self.read(disk).and(Err(Fault::Full("it was not certain whether the disk has the last commit".into())))
        } else {
            self.write(disk, value)
        };
        written.map_err(|fault| self.record_fault(fault))?;
        if let Some(compaction) = &mut self.compaction {
            compaction.set_saved(Some(value.clone()));
        }
        Ok(())
    }

    /// Goes on with checkpoints while nothing is committed. Until the last snapshot is written, the
    /// one before takes memory and space.
    pub fn while_idle(&mut self, disk: &mut dyn Disk<S>) -> Result<(), Fault> {
        if self.stopped.is_none() && !self.is_unsettled && !disk.is_writing() {
            self.end_checkpoint(disk)?;
            self.begin_checkpoint_if_due(disk);
        }
        Ok(())
    }

    /// Allows storing another snapshot and a shorter log than the replica saves. A replica reaches
    /// the same state from both, once it has applied the decided entries.
    pub fn allow_compaction(&mut self, configurations: Configurations) {
        self.compaction = Some(Compaction::new(configurations, self.committed.clone()));
    }

    /// Whether storage asks for [`Storage::offer_applied`].
    pub fn wants_applied(&self, disk: &dyn Disk<S>) -> bool {
        let is_due = self.early.bytes >= self.limits.early_snapshot && self.early.offered.is_none();
        is_due && self.compaction.is_some() && self.takes_checkpoints(disk)
    }

    /// Takes the replica's applied state, which becomes the snapshot once a commit says that all
    /// its slots are decided.
    pub fn offer_applied(&mut self, applied: Executor<S>) {
        self.early.offered = Some(Box::new(applied));
    }

    /// Whether another commit of the last value would free space that is needed now.
    pub fn may_free(&self, disk: &dyn Disk<S>) -> bool {
        let has_decided_entries = self.committed.as_ref().is_some_and(|stored| stored.first() < stored.decided);
        self.compaction.is_some() && has_decided_entries && disk.space(self.held()) == Space::NearlyFull
    }

    /// What a commit of `value` tries last if it finds no space, and the class of that commit.
    pub fn smallest_commit(&mut self, disk: &dyn Disk<S>, value: &Stored<S>) -> (SpaceClass, Stored<S>) {
        let next = self.state_to_store(disk, value);
        (disk.class(&self.committed.clone().unwrap_or_default(), &next), self.without_decided(&next).unwrap_or(next))
    }

    /// The number of records that the database lacks, and the bytes that they take.
    pub fn held(&self) -> (u64, usize) {
        self.journal.held()
    }

    /// What is stored for the last commit, which may differ from what the replica saved.
    pub fn committed(&self) -> Option<&Stored<S>> {
        self.committed.as_ref()
    }

    /// Waits for the checkpoint, and returns whether there was one. One that found no space has
    /// lost nothing, and leaves its work to a later commit.
    pub fn end_checkpoint(&mut self, disk: &mut dyn Disk<S>) -> Result<bool, Fault> {
        if !std::mem::take(&mut self.has_checkpoint) {
            return Ok(false);
        }
        match disk.end_checkpoint() {
            Ok(()) => {
                self.journal.advance(disk.start());
                disk.note(Event::Checkpointed);
            }
            Err(Fault::Full(_)) => self.is_checkpoint_owed = true,
            Err(fault) => return Err(self.record_fault(fault)),
        }
        Ok(true)
    }

    /// Remembers what `fault` means for later commits, and returns it as the caller sees it.
    fn record_fault(&mut self, fault: Fault) -> Fault {
        match fault {
            Fault::Full(_) => {}
            Fault::Unsettled(why) => {
                self.is_unsettled = true;
                return Fault::Full(why);
            }
            Fault::Damaged(_) | Fault::Failed(_) => self.stopped = Some(fault.clone()),
        }
        fault
    }

    /// Reads the committed value from the disk, and settles a failed commit.
    fn read(&mut self, disk: &mut dyn Disk<S>) -> Result<(), Fault> {
        if let Err(fault @ (Fault::Damaged(_) | Fault::Failed(_))) = self.end_checkpoint(disk) {
            return Err(fault);
        }
        if self.is_unsettled {
            disk.reopen()?;
        }
        let stored = disk.load()?;
        let records = match self.unread_records.take() {
            Some(records) => records,
            None => {
                let (journal, records) = Journal::open(disk, self.journal.sectors, !self.is_unsettled)?;
                self.journal = journal;
                records
            }
        };
        self.committed = replay(stored, &records, |record| disk.decode(record)).map_err(damaged)?;
        if std::mem::take(&mut self.is_unsettled) {
            disk.note(Event::Settled);
        }
        Ok(())
    }

    fn write(&mut self, disk: &mut dyn Disk<S>, value: &Stored<S>) -> Result<(), Fault> {
        self.unread_records = None;
        if !disk.is_writing() {
            self.end_checkpoint(disk)?;
        }
        let mut next = self.state_to_store(disk, value);
        if self.compaction.is_some() && self.takes_checkpoints(disk) {
            next = self.early.with_offered_snapshot(next);
        } else {
            self.early.offered = None;
        }
        if self.committed.as_ref().is_some_and(|committed| changes_snapshots(committed, &next)) {
            self.early.bytes = 0;
        }
        if !std::mem::take(&mut self.is_checkpoint_owed) && self.write_to_journal(disk, &next)? {
            self.committed = Some(next);
            self.begin_checkpoint_if_due(disk);
            return Ok(());
        }
        self.end_checkpoint(disk)?;
        let before = self.committed.clone().unwrap_or_default();
        if self.held().1 > self.limits.linear || disk.snapshot_slot().is_some_and(|at| at != before.snapshot.applied) {
            disk.note(Event::LongCommit);
        }
        let class = disk.class(&before, &next);
        let with_advanced_snapshot =
            self.compaction.as_ref().and_then(|compaction| compaction.with_advanced_snapshot(&next, self.pace(disk)));
        let mut written = self.write_to_database(disk, class, with_advanced_snapshot.as_ref().unwrap_or(&next));
        if is_full(&written) && self.compact(disk)? {
            next = self.state_to_store(disk, value);
            written = self.write_to_database(disk, class, &next);
        }
        // Decided entries may delete more than they add.
        if is_full(&written)
            && class > SpaceClass::Entries
            && let Some(lean) = self.without_decided(&next)
        {
            written = self.write_to_database(disk, class, &lean);
        }
        // The journal may still have space for a commit without values. But if the transaction is
        // unsettled, it may have raised the base, and recovery would ignore the record.
        if is_full(&written)
            && class <= SpaceClass::Entries
            && let Some(record) = self.record_of(disk, &next)
            && self.append(disk, &record)?
        {
            self.committed = Some(next);
            return Ok(());
        }
        written
    }

    /// Commits `value` to the journal. Returns false if it must go to the database.
    fn write_to_journal(&mut self, disk: &mut dyn Disk<S>, value: &Stored<S>) -> Result<bool, Fault> {
        let Some(record) = self.record_of(disk, value) else { return Ok(false) };
        if self.is_half_full(self.journal.bytes_for(&record.bytes)) && self.grow(disk)? {
            return Ok(false);
        }
        Ok(self.append_if_database_has_space(disk, &record)?
            || self.end_checkpoint(disk)? && self.append_if_database_has_space(disk, &record)?)
    }

    /// The change from the committed value to `value`. `None` if no record can express it.
    fn record_of(&self, disk: &mut dyn Disk<S>, value: &Durable<S>) -> Option<JournalRecord> {
        let committed = self.committed.as_ref()?;
        let may_lag = self.compaction.is_some() && disk.format() >= Format::Ring;
        let delta = if may_lag && (self.takes_checkpoints(disk) || !changes_snapshots(committed, value)) {
            Delta::before_checkpoint(committed, value)?
        } else {
            Delta::of(committed, value)?
        };
        Some(JournalRecord { bytes: disk.encode(&delta)?, brings_entries: delta.entries().next().is_some() })
    }

    /// Appends `record`, unless the database might have no space for the journal's content later.
    fn append_if_database_has_space(&mut self, disk: &mut dyn Disk<S>, record: &JournalRecord) -> Result<bool, Fault> {
        let (records, bytes) = self.held();
        let bytes = bytes + self.journal.bytes_for(&record.bytes);
        let may_wait = disk.space((records + 1, bytes)) != Space::NearlyFull
            && (bytes <= self.limits.linear || self.may_fill_journal(disk, self.journal.capacity()));
        Ok(may_wait && self.append(disk, record)?)
    }

    /// Returns false if there is no space for `record`.
    fn append(&mut self, disk: &mut dyn Disk<S>, record: &JournalRecord) -> Result<bool, Fault> {
        let spare = if record.brings_entries { self.limits.for_marks } else { 0 };
        match self.journal.append(disk, &record.bytes, spare) {
            Ok(true) => {
                self.early.bytes = self.limits.early_snapshot.min(self.early.bytes + record.bytes.len());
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

    /// Extends the journal's file, if it may grow. The next commit to the database puts that to
    /// use.
    fn grow(&mut self, disk: &mut dyn Disk<S>) -> Result<bool, Fault> {
        let bytes = (self.limits.growth * self.journal.capacity()).min(self.limits.ring_max).min(disk.journal_max());
        let sectors = bytes / self.limits.sector;
        if sectors <= self.next_sectors || !self.may_fill_journal(disk, bytes) {
            return Ok(false);
        }
        disk.note(Event::LongCommit);
        match self.journal.extend(disk, self.next_sectors..sectors) {
            Ok(()) => {
                self.next_sectors = sectors;
                disk.note(Event::Grown);
            }
            // The commit to the database finds out how full the disk is.
            Err(Fault::Full(_)) => {}
            Err(fault) => return Err(fault),
        }
        Ok(true)
    }

    /// Whether a journal that has grown to `bytes` may be filled.
    fn may_fill_journal(&self, disk: &mut dyn Disk<S>, bytes: usize) -> bool {
        self.takes_checkpoints(disk) && disk.reserve(bytes)
    }

    fn takes_checkpoints(&self, disk: &dyn Disk<S>) -> bool {
        disk.format() >= Format::Ring && disk.space(self.held()) == Space::Ample
    }

    fn is_half_full(&self, with_bytes: usize) -> bool {
        2 * (self.held().1 + with_bytes) >= self.journal.capacity()
    }

    fn begin_checkpoint_if_due(&mut self, disk: &mut dyn Disk<S>) {
        let Some(value) = self.committed.as_ref().filter(|_| !self.has_checkpoint) else { return };
        let is_due = disk.snapshot_slot() != Some(value.snapshot.applied) || self.is_half_full(0);
        if is_due && self.takes_checkpoints(disk) {
            let value =
                if self.compaction.is_some() { with_short_tail(value, self.limits.tail) } else { value.clone() };
            self.has_checkpoint = disk.begin_checkpoint(&value, self.journal.next());
            self.committed = Some(value);
        }
    }

    /// Commits `value` to the database, and begins the journal again.
    fn write_to_database(&mut self, disk: &mut dyn Disk<S>, class: SpaceClass, value: &Stored<S>) -> Result<(), Fault> {
        let may_have_zeros = !self.journal.is_checksummed && disk.format() < Format::Checksummed;
        if may_have_zeros && disk.format_with(value) == Format::Checksummed {
            // The next load tries again to give each sector a checksum.
            return Err(Fault::Full("the journal could not be written in the next format".into()));
        }
        disk.commit(value, class, self.next_sectors)?;
        self.journal.advance(disk.start());
        self.committed = Some(value.clone());
        Ok(())
    }

    /// What to store for `value`, which the replica saves.
    fn state_to_store(&mut self, disk: &dyn Disk<S>, value: &Stored<S>) -> Stored<S> {
        let pace = self.pace(disk);
        match (&mut self.compaction, &self.committed) {
            (Some(compaction), Some(stored)) => compaction.state_to_store(disk, stored, value, pace),
            _ => value.clone(),
        }
    }

    /// `value` with all its decided entries moved into the snapshot, if it has any.
    fn without_decided(&self, value: &Stored<S>) -> Option<Stored<S>> {
        self.compaction.as_ref()?.compacted(value, u64::MAX)
    }

    fn pace(&self, disk: &dyn Disk<S>) -> SnapshotPace {
        match disk.low_space_step() {
            Some(bytes) => SnapshotPace::Compacting(bytes),
            None if disk.space(self.held()) == Space::NearlyFull || self.takes_checkpoints(disk) => {
                SnapshotPace::AtOnce
            }
            None => SnapshotPace::InParts,
        }
    }

    /// Frees space after a commit found none. Applies decided log entries to the stored snapshot
    /// and drops them from the log, as far as space allows. Returns whether any were dropped.
    ///
    /// Compaction needs free space itself, so it proceeds in transactions of growing size. The
    /// first needs almost none: it only drops entries that the snapshot already covers. Each later
    /// transaction applies entries up to a byte limit, which doubles after each success.
    fn compact(&mut self, disk: &mut dyn Disk<S>) -> Result<bool, Fault> {
        let mut bytes = 0;
        let mut has_failed = false;
        let mut has_dropped = false;
        while let (Some(compaction), Some(stored)) = (&self.compaction, self.committed.clone())
            && let Some(next) = compaction.compacted(&stored, bytes)
        {
            let mut written = self.write_to_database(disk, SpaceClass::Snapshot, &next);
            if written.is_ok() {
                has_dropped |= next.first() > stored.first();
                (bytes, has_failed) = ((2 * bytes).max(self.limits.compaction_step), false);
                continue;
            }
            if is_full(&written) && !has_failed {
                // LMDB reuses freed pages only two commits later. This empty commit makes them
                // available.
                written = self.write_to_database(disk, SpaceClass::Marks, &stored);
            }
            if is_full(&written) {
                break;
            }
            written?;
            (bytes, has_failed) = (1, true);
        }
        Ok(has_dropped)
    }
}

/// Whether a transaction has found no space, and has certainly changed nothing.
fn is_full(written: &Result<(), Fault>) -> bool {
    matches!(written, Err(Fault::Full(_)))
}
