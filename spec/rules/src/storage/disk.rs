//! A simulated disk on which any action can fail, and any subset of the unsynced sectors can be
//! lost.

use super::saves::Value;
use super::world::SECTORS;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::durable::Durable;
use paxos_storage::delta::Delta;
use paxos_storage::migration::OldDisk;
use paxos_storage::sector::{erased_sectors, is_unused};
use paxos_storage::{Disk, Event, Fault, Space, SpaceClass, Start};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

pub const SECTOR: usize = 32;
pub type Bytes = [u8; SECTOR];

#[derive(Clone, Debug, Default, Hash)]
pub struct Sector {
    /// The contents in the page cache, which a read returns.
    pub cached: Bytes,
    /// Earlier contents that the medium may still hold.
    others: SmallVec<Bytes, 1>,
    /// Whether the next sync writes this sector. A failed sync also clears this flag.
    is_dirty: bool,
    /// If the sector is damaged, its contents before the damage.
    pub undamaged: Option<Bytes>,
}

#[derive(Clone, Debug, Hash)]
pub struct Database {
    pub value: Option<Value>,
    pub start: Start,
    /// Whether the store has an earlier format, in which unused sectors may be zeros.
    pub is_old: bool,
}

/// The free disk space, as the runtime measures it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FreeSpace {
    Ample,
    /// Space is ample, but none can be reserved for a large journal.
    NoReserve,
    /// Snapshots are written in parts.
    Scarce,
    /// Each transaction compacts the log.
    Tight,
    NearlyFull,
    /// Space is ample until the journal has more than two records.
    TwoRecords,
}

/// A data directory.
#[derive(Clone, Debug, Hash)]
pub struct Files {
    pub journal: Vec<Sector>,
    pub database: Database,
    /// The result of a transaction whose sync failed. It may or may not be on the medium.
    unsettled: Option<Database>,
    /// The checkpoint in progress, if any.
    checkpoint: Option<Checkpoint>,
    /// Whether the next saved value has a higher feature level than the database has recorded.
    pub is_level_rising: bool,
    pub free_space: FreeSpace,
    /// How many more actions may fail.
    pub faults: u8,
}

/// A checkpoint that a background thread is writing.
#[derive(Clone, Debug, Hash)]
struct Checkpoint {
    /// The database after the checkpoint.
    database: Database,
    /// Whether storage has already seen that the thread has ended.
    has_ended: bool,
}

impl Files {
    /// A new store: its journal has only erased sectors.
    pub fn new(start: Start) -> Files {
        let erased = erased_sectors(SECTORS, 0..start.sectors);
        let journal = erased.as_chunks().0.iter().map(|bytes| Sector { cached: *bytes, ..Sector::default() }).collect();
        let database = Database { value: None, start, is_old: false };
        Files {
            journal,
            database,
            unsettled: None,
            checkpoint: None,
            is_level_rising: false,
            free_space: FreeSpace::Ample,
            faults: 0,
        }
    }

    pub fn has_checkpoint(&self) -> bool {
        self.checkpoint.is_some()
    }

    /// Turns the erased sectors into zeros, in the page cache and on the medium.
    pub fn zero_unused_sectors(&mut self) {
        for Sector { cached, others, .. } in &mut self.journal {
            others.iter_mut().chain([cached]).filter(|bytes| is_unused(*bytes)).for_each(|bytes| bytes.fill(0));
        }
    }

    /// Whether the page cache or the medium may have a sector of zeros that is not damaged.
    pub fn has_unwritten_sectors(&self) -> bool {
        let mut intact = self.journal.iter().filter(|sector| sector.undamaged.is_none());
        intact.any(|sector| sector.cached == [0; SECTOR] || sector.others.contains(&[0; SECTOR]))
    }
}

/// A disk operation, or an event that happens to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A write to the journal: the first sector, and the number of sectors.
    Write(usize, usize),
    Truncate(usize),
    Sync,
    /// A database transaction: the slot of the snapshot, and the first slot of the log.
    Commit(Slot, Slot),
    /// The transaction that ends a conversion.
    CommitFormat,
    BeginCheckpoint(Slot, Slot),
    EndCheckpoint,
    Reopen,
    NoSpace,
    IoError,
    /// This sector reverts to earlier contents.
    Loses(usize),
    /// A transaction with an unknown outcome is on the medium.
    KeepsTransaction,
    Note(Event),
}

/// The nondeterministic choices that select one outcome of a step. Alternative 0 always means "no
/// fault".
#[derive(Clone, Debug, Default)]
pub struct Choices {
    /// Each choice, with the number of its alternatives.
    made: Vec<(usize, usize)>,
    at: usize,
}

impl Choices {
    pub fn of(choices: &[usize]) -> Choices {
        Choices { made: choices.iter().map(|choice| (*choice, 0)).collect(), at: 0 }
    }

    pub fn choose(&mut self, alternatives: usize) -> usize {
        if alternatives < 2 {
            return 0;
        }
        if self.at == self.made.len() {
            self.made.push((0, alternatives));
        }
        self.at += 1;
        self.made[self.at - 1].0
    }

    /// The choices for the step's next outcome, or `None` if this was the last.
    pub fn next(mut self) -> Option<Choices> {
        while self.made.pop_if(|(choice, alternatives)| *choice + 1 == *alternatives).is_some() {}
        self.made.last_mut()?.0 += 1;
        Some(Choices { at: 0, ..self })
    }
}

/// Assigns bytes to each delta. A record takes one sector, plus one for each log entry.
#[derive(Default)]
pub struct Codec {
    records: FxHashMap<Delta<Kv>, Vec<u8>>,
    deltas: FxHashMap<Vec<u8>, Delta<Kv>>,
}

/// The disk during one step.
pub struct DiskRun<'a> {
    pub files: Files,
    pub choices: Choices,
    codec: &'a mut Codec,
    pub actions: Vec<Action>,
    /// A copy of the files at each point where a crash can occur, with the number of actions before
    /// that point.
    pub crash_points: Option<Vec<(usize, Files)>>,
    /// The maximum number of log entries that fit into the database.
    pub log_max: usize,
}

impl<'a> DiskRun<'a> {
    pub fn new(files: Files, choices: Choices, codec: &'a mut Codec) -> DiskRun<'a> {
        DiskRun { files, choices, codec, actions: Vec::new(), crash_points: None, log_max: usize::MAX }
    }

    /// Evicts the clean sectors from the page cache. With `all`, evicts the dirty ones too.
    pub fn drop_cache(&mut self, all: bool) {
        for (at, sector) in self.files.journal.iter_mut().enumerate().filter(|(_, sector)| all || !sector.is_dirty) {
            if let Some(other) = self.choices.choose(1 + sector.others.len()).checked_sub(1) {
                sector.cached = sector.others[other];
                self.actions.push(Action::Loses(at));
            } else if !all {
                continue;
            }
            sector.others = SmallVec::new();
            sector.is_dirty = false;
        }
    }

    /// Decides whether an unfinished transaction has reached the medium.
    pub fn settle(&mut self) {
        let open = self.files.unsettled.take().or(self.files.checkpoint.take().map(|checkpoint| checkpoint.database));
        if let Some(database) = open.filter(|_| self.choices.choose(2) == 1) {
            self.files.database = database;
            self.actions.push(Action::KeepsTransaction);
        }
    }

    fn attempt(&mut self, action: Action) -> Result<(), Fault> {
        assert!(self.actions.len() < 100, "a step does not end");
        if let Some(crash_points) = &mut self.crash_points {
            crash_points.push((self.actions.len(), self.files.clone()));
        }
        self.actions.push(action);
        let (fault, action) = match self.choices.choose(if self.files.faults > 0 { 3 } else { 1 }) {
            0 => return Ok(()),
            1 => (Fault::Full(String::new()), Action::NoSpace),
            _ => (Fault::Failed(String::new()), Action::IoError),
        };
        self.files.faults -= 1;
        self.actions.push(action);
        Err(fault)
    }

    /// Ends a transaction with `result`. A failure occurs either before the last write, or in the
    /// sync after it.
    fn end_transaction(&mut self, result: Result<(), Fault>, next: Database) -> Result<(), Fault> {
        match result {
            Ok(()) => self.files.database = next,
            Err(Fault::Full(why)) if self.choices.choose(2) == 1 => {
                self.files.unsettled = Some(next);
                return Err(Fault::Unsettled(why));
            }
            Err(Fault::Full(_)) => {}
            Err(_) => self.files.unsettled = Some(next),
        }
        result
    }

    fn assert_usable(&self) {
        assert!(self.files.checkpoint.is_none(), "the database is used during a checkpoint");
        assert!(self.files.unsettled.is_none(), "the database is used after a failed sync");
    }
}

impl OldDisk<Kv> for DiskRun<'_> {
    fn may_have_zeros(&self) -> bool {
        true
    }

    fn commit_format(&mut self) -> Result<(), Fault> {
        self.assert_usable();
        // Recovery may overlook such a sector now, but a later record would end before it.
        assert!(!self.files.has_unwritten_sectors(), "zeros become damage while the journal still has some");
        let result = self.attempt(Action::CommitFormat);
        self.end_transaction(result, Database { is_old: false, ..self.files.database.clone() })
    }
}

impl Disk<Kv> for DiskRun<'_> {
    fn read(&mut self) -> Result<Vec<u8>, Fault> {
        self.drop_cache(false);
        Ok(self.files.journal.iter().flat_map(|sector| sector.cached).collect())
    }

    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), Fault> {
        let (first, (new, [])) = (at / SECTOR, bytes.as_chunks::<SECTOR>()) else { panic!("a part of a sector") };
        assert!(at.is_multiple_of(SECTOR), "a write begins within a sector");
        if new.is_empty() {
            return Ok(());
        }
        let result = self.attempt(Action::Write(first, new.len()));
        let written = if result.is_ok() { new.len() } else { self.choices.choose(new.len()) };
        let journal = &mut self.files.journal;
        journal.resize(journal.len().max(first + written), Sector::default());
        for (sector, new) in journal[first..].iter_mut().zip(&new[..written]) {
            sector.others.push(std::mem::replace(&mut sector.cached, *new));
            sector.others.retain(|other| other != new);
            sector.is_dirty = !sector.others.is_empty();
        }
        result
    }

    fn truncate(&mut self, bytes: usize) -> Result<(), Fault> {
        self.attempt(Action::Truncate(bytes / SECTOR))?;
        self.files.journal.truncate(bytes / SECTOR);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Fault> {
        let result = self.attempt(Action::Sync);
        for sector in &mut self.files.journal {
            if std::mem::take(&mut sector.is_dirty) && result.is_ok() {
                sector.others = SmallVec::new();
                sector.undamaged = None;
            }
        }
        result
    }

    fn load(&mut self) -> Result<Option<Value>, Fault> {
        self.assert_usable();
        Ok(self.files.database.value.clone())
    }

    fn commit(&mut self, value: &Value, _: SpaceClass, sectors: usize) -> Result<(), Fault> {
        self.assert_usable();
        if value.log.len() > self.log_max {
            return Err(Fault::Full("the log is too long".into()));
        }
        assert!(!self.files.database.is_old, "a store is written before it is converted");
        let start = Start::after(self.start().base + 1, sectors);
        let result = self.attempt(Action::Commit(value.snapshot.applied, value.first()));
        self.files.is_level_rising &= result.is_err();
        self.end_transaction(result, Database { value: Some(value.clone()), start, is_old: false })
    }

    fn begin_checkpoint(&mut self, value: &Value, start: Start) -> bool {
        self.assert_usable();
        let has_begun = self.attempt(Action::BeginCheckpoint(value.snapshot.applied, value.first())).is_ok();
        let next = Database { value: Some(value.clone()), start, is_old: false };
        self.files.checkpoint = has_begun.then_some(Checkpoint { database: next, has_ended: false });
        has_begun
    }

    fn is_writing(&mut self) -> bool {
        let Some(Checkpoint { has_ended: has_ended @ false, .. }) = &mut self.files.checkpoint else { return false };
        *has_ended = self.choices.choose(2) == 1;
        !*has_ended
    }

    fn end_checkpoint(&mut self) -> Result<(), Fault> {
        let result = self.attempt(Action::EndCheckpoint);
        let Checkpoint { database: next, .. } = self.files.checkpoint.take().expect("a checkpoint has begun");
        self.end_transaction(result, next)
    }

    fn reopen(&mut self) -> Result<(), Fault> {
        assert!(self.files.checkpoint.is_none(), "the database is closed during a checkpoint");
        self.attempt(Action::Reopen).map(|()| self.settle())
    }

    fn start(&self) -> Start {
        self.files.database.start
    }

    fn snapshot_slot(&self) -> Option<Slot> {
        self.files.database.value.as_ref().map(|value| value.snapshot.applied)
    }

    fn encode(&mut self, delta: &Delta<Kv>) -> Option<Vec<u8>> {
        let Codec { records, deltas } = &mut *self.codec;
        let record = records.entry(delta.clone()).or_insert_with(|| {
            let part = |index: usize| ((deltas.len() * 16 + index) as u32).to_le_bytes();
            let mut record: Vec<u8> = (0..=delta.entries().count()).flat_map(part).collect();
            // The last sector is not full.
            record.pop();
            deltas.insert(record.clone(), delta.clone());
            record
        });
        (!self.files.is_level_rising).then(|| record.clone())
    }

    fn decode(&self, record: &[u8]) -> Result<Delta<Kv>, String> {
        // Panic on unknown bytes, because a real decoder might accept a mix of two records as a
        // third one.
        Ok(self.codec.deltas.get(record).expect("recovery takes bytes for a record that nobody has written").clone())
    }

    fn space(&self, (records, _): (u64, usize)) -> Space {
        match self.files.free_space {
            FreeSpace::TwoRecords if records > 2 => Space::NearlyFull,
            FreeSpace::Ample | FreeSpace::NoReserve | FreeSpace::TwoRecords => Space::Ample,
            FreeSpace::Scarce | FreeSpace::Tight => Space::Scarce,
            FreeSpace::NearlyFull => Space::NearlyFull,
        }
    }

    /// Treats every second slot as one that has values.
    fn class(&self, before: &Durable<Kv>, value: &Durable<Kv>) -> SpaceClass {
        match value.accepted.get_max() {
            _ if before.accepted == value.accepted => SpaceClass::Marks,
            Some((slot, _)) if slot % 2 == 0 => SpaceClass::Values,
            _ => SpaceClass::Entries,
        }
    }

    fn journal_max(&self) -> usize {
        12 * SECTOR
    }

    fn reserve(&mut self, _: usize) -> bool {
        self.files.free_space != FreeSpace::NoReserve
    }

    fn tight_step(&self) -> Option<u64> {
        (self.files.free_space == FreeSpace::Tight).then_some(1)
    }

    fn gradual_step(&self, stored: &Durable<Kv>, value: &Durable<Kv>) -> Option<u64> {
        (value.snapshot.applied > stored.snapshot.applied + 1).then_some(1)
    }

    fn note(&mut self, event: Event) {
        self.actions.push(Action::Note(event));
    }
}
