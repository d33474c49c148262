//! An in-memory journal and database for the production storage code to run on. A crash loses some
//! of the unsynced sectors, and may lose an unfinished checkpoint.

use super::Stored;
use crate::random::Random;
use paxos::storage::identity::Identity;
use paxos::storage::{CommitError, OpenError, Store, Usage, decode_record, encode_record};
use paxos_model::mvcc::Mvcc;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::Configurations;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::executor::Executor;
use paxos_model::storage::delta::Delta;
use paxos_model::storage::{Disk, Event, Fault, Format, Limits, Space, SpaceClass, Start, Storage};

/// With small sectors, most records take several and can be torn.
const LIMITS: Limits =
    Limits { sector: 64, ring: 256, ring_max: 4096, for_marks: 64, early_snapshot: 64, ..Limits::SMALL };

pub(super) struct Files {
    cached: Vec<u8>,
    synced: Vec<u8>,
    database: (Option<Stored>, Start),
    checkpoint: Option<(Option<Stored>, Start)>,
    has_checkpointed: bool,
    /// Whether the power fails at the next sync or transaction.
    pub(super) loses_power: bool,
    pub(super) events: Vec<Event>,
}

pub(super) struct InMemory {
    identity: Identity,
    storage: Storage<Mvcc>,
    pub(super) files: Files,
}

impl InMemory {
    pub(super) fn new(identity: Identity) -> InMemory {
        let cached = vec![0; LIMITS.ring];
        let database = (None, Start::after(1, LIMITS.ring / LIMITS.sector));
        let mut files = Files {
            synced: cached.clone(),
            cached,
            database,
            checkpoint: None,
            has_checkpointed: false,
            loses_power: false,
            events: Vec::new(),
        };
        let storage = Storage::open(&mut files, identity.store.0, LIMITS).expect("a new journal is sound");
        InMemory { identity, storage, files }
    }

    /// Recovers from a power cut.
    pub(super) fn reopen(&mut self, random: &mut Random) -> Result<(), String> {
        let files = &mut self.files;
        files.synced.resize(files.cached.len(), 0);
        let sectors = files.cached.chunks_mut(LIMITS.sector).zip(files.synced.chunks(LIMITS.sector));
        let mut unsynced: Vec<_> = sectors.filter(|(cached, synced)| cached != synced).collect();
        // At least one is lost, so that the outcome of the commit in flight is known.
        let lost = random.below(unsynced.len().max(1) as u64) as usize;
        for (at, (cached, synced)) in unsynced.iter_mut().enumerate() {
            if at == lost || random.percent(30) {
                cached.copy_from_slice(synced);
            }
        }
        if let Some(database) = files.checkpoint.take().filter(|_| random.percent(50)) {
            files.database = database;
        }
        files.loses_power = false;
        self.storage = Storage::open(files, self.identity.store.0, LIMITS).map_err(|fault| format!("{fault:?}"))?;
        Ok(())
    }

    pub(super) fn has_checkpoint(&self) -> bool {
        self.files.checkpoint.is_some()
    }

    pub(super) fn await_checkpoint(&mut self) {
        self.storage.end_checkpoint(&mut self.files).expect("no checkpoint fails");
    }
}

impl Store<Mvcc> for InMemory {
    fn identity(&self) -> Identity {
        self.identity.clone()
    }

    fn load(&mut self) -> Result<Option<Stored>, OpenError> {
        self.storage.load(&mut self.files).map_err(|fault| OpenError::Damaged("memory".into(), format!("{fault:?}")))
    }

    fn commit(&mut self, value: &Stored) -> Result<(), CommitError> {
        self.storage.commit(&mut self.files, value).map_err(|fault| CommitError::Failed(format!("{fault:?}")))
    }

    fn usage(&self) -> Usage {
        Usage { used: 0, limit: u64::MAX }
    }

    fn has_room(&mut self) -> bool {
        true
    }

    fn allow_compaction(&mut self, configurations: Configurations) {
        self.storage.allow_compaction(configurations);
    }

    fn wants_applied(&self) -> bool {
        self.storage.wants_applied(&self.files)
    }

    fn offer_applied(&mut self, applied: Executor<Mvcc>) {
        self.storage.offer_applied(applied);
    }

    fn while_idle(&mut self) {
        self.storage.while_idle(&mut self.files).expect("no checkpoint fails");
    }
}

impl Files {
    fn has_power(&self) -> Result<(), Fault> {
        if self.loses_power { Err(Fault::Failed("the power is cut".into())) } else { Ok(()) }
    }
}

impl Disk<Mvcc> for Files {
    fn read(&mut self) -> Result<Vec<u8>, Fault> {
        Ok(self.cached.clone())
    }

    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), Fault> {
        self.cached.resize(self.cached.len().max(at + bytes.len()), 0);
        self.cached[at..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn truncate(&mut self, bytes: usize) -> Result<(), Fault> {
        self.has_power().map(|()| self.cached.truncate(bytes))
    }

    fn sync(&mut self) -> Result<(), Fault> {
        self.has_power().map(|()| self.synced.clone_from(&self.cached))
    }

    fn load(&mut self) -> Result<Option<Stored>, Fault> {
        Ok(self.database.0.clone())
    }

    fn commit(&mut self, value: &Stored, _: SpaceClass, sectors: usize) -> Result<(), Fault> {
        // A journal may begin at any sector. From the last one, it wraps around even in a short
        // run.
        let start = Start { sector: sectors - 1, ..Start::after(self.start().base + 1, sectors) };
        self.has_power().map(|()| self.database = (Some(value.clone()), start))
    }

    fn begin_checkpoint(&mut self, value: &Stored, next: Start) -> bool {
        self.checkpoint = Some((Some(value.clone()), next));
        true
    }

    fn is_writing(&mut self) -> bool {
        self.checkpoint.is_some()
    }

    fn end_checkpoint(&mut self) -> Result<(), Fault> {
        self.database = self.checkpoint.take().expect("it has begun");
        self.has_checkpointed = true;
        Ok(())
    }

    fn reopen(&mut self) -> Result<(), Fault> {
        Ok(())
    }

    fn start(&self) -> Start {
        self.database.1
    }

    fn snapshot_slot(&self) -> Option<Slot> {
        self.database.0.as_ref().map(|value| value.snapshot.applied)
    }

    fn format(&self) -> Format {
        if self.database.0.is_some() { Format::Checksummed } else { Format::Linear }
    }

    fn format_with(&self, _: &Durable<Mvcc>) -> Format {
        Format::Checksummed
    }

    fn encode(&mut self, delta: &Delta<Mvcc>) -> Option<Vec<u8>> {
        Some(encode_record(delta))
    }

    fn decode(&self, record: &[u8]) -> Result<Delta<Mvcc>, String> {
        decode_record(record)
    }

    fn space(&self, _: (u64, usize)) -> Space {
        Space::Ample
    }

    fn class(&self, _: &Durable<Mvcc>, _: &Durable<Mvcc>) -> SpaceClass {
        SpaceClass::Values
    }

    /// Growth empties the journal, so a short run would otherwise have no checkpoint.
    fn journal_max(&self) -> usize {
        if self.has_checkpointed { usize::MAX } else { LIMITS.ring + LIMITS.sector }
    }

    fn reserve(&mut self, _: usize) -> bool {
        true
    }

    fn tight_step(&self) -> Option<u64> {
        None
    }

    fn gradual_step(&self, _: &Durable<Mvcc>, _: &Durable<Mvcc>) -> Option<u64> {
        None
    }

    fn note(&mut self, event: Event) {
        self.events.push(event);
    }
}
