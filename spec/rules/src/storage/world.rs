//! One process on one disk: its steps, and the property `commit-survives`.
//!
//! - Recovery returns the last commit that completed, or one that was in flight since. A value that
//!   recovery has returned is not lost later.
//! - Recovery reports damage only if a damaged sector holds a live record, or directly follows one.
//!   So a power cut never makes it refuse a store.
//! - Nothing fails without a fault, and nothing is committed after an I/O error.
//! - A commit to the journal syncs once.

use super::disk::{Action, DiskRun, Files, FreeSpace, SECTOR};
use super::saves::{Save, Value, applied, difference, is_equivalent};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::configuration::{Configuration, Configurations};
use paxos_storage::sector::SectorCodec;
use paxos_storage::{Fault, Limits, Storage, migration};

pub const STORE: u128 = 0x0123_4567_89ab_cdef_0011_2233_4455_6677;
pub const SECTORS: SectorCodec = SectorCodec { store: STORE, bytes: SECTOR };

/// An error explains a violation.
pub type Check = Result<(), String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageStep {
    Commit(Save),
    /// The replica offers the state after the slots of its votes.
    Offer,
    Idle,
    Measure(FreeSpace),
    /// The replica's next value has a higher feature level.
    RaiseLevel,
    /// The process is killed. The page cache survives.
    Kill,
    PowerCut,
    FlipBit(usize),
    Zero(usize),
    /// The files turn out to be those of an earlier format. Releases before 0.3.0 leave zeros in
    /// the unused sectors.
    OldFormat {
        has_zeros: bool,
    },
    Start,
}

/// A process, and the values that recovery is allowed to return.
#[derive(Clone, Debug, Hash)]
pub struct StorageNode {
    limits: Limits,
    compacts: bool,
    /// The running process's storage, and its replica's durable state.
    pub process: Option<(Storage<Kv>, Value)>,
    /// The last commit that completed, followed by those that were in flight since.
    allowed: Vec<Value>,
    /// How many more commits may be refused for an earlier lack of space.
    refusals_allowed: u8,
    has_failed: bool,
}

impl StorageNode {
    pub fn new(limits: Limits, compacts: bool) -> StorageNode {
        StorageNode {
            limits,
            compacts,
            process: None,
            allowed: vec![Value::default()],
            refusals_allowed: 0,
            has_failed: false,
        }
    }

    /// This node after it is killed during `step`.
    pub fn killed_in(&self, step: StorageStep) -> StorageNode {
        let mut allowed = self.allowed.clone();
        if let (StorageStep::Commit(save), Some((_, value))) = (step, &self.process) {
            allowed.push(save.after(value));
        }
        StorageNode { allowed, ..StorageNode::new(self.limits, self.compacts) }
    }

    /// Takes a step, and returns whether recovery has refused the store in it.
    pub fn take(&mut self, step: StorageStep, disk: &mut DiskRun<'_>) -> Result<bool, String> {
        let before = disk.files.faults;
        let mut result = Ok(());
        match (step, &mut self.process) {
            (StorageStep::Commit(save), Some(_)) => result = self.commit(save, disk)?,
            (StorageStep::Offer, Some((storage, value))) => {
                storage.offer_applied(applied(value.decided + value.accepted.len() as u64).clone());
            }
            (StorageStep::Idle, Some((storage, _))) => {
                self.has_failed |= matches!(storage.while_idle(disk), Err(Fault::Failed(_)));
            }
            (StorageStep::Commit(_) | StorageStep::Offer | StorageStep::Idle, None) => {
                return Err("the process has ended".into());
            }
            (StorageStep::Measure(free_space), _) => disk.files.free_space = free_space,
            (StorageStep::RaiseLevel, _) => disk.files.is_level_rising = true,
            (StorageStep::Kill, _) => *self = self.killed_in(step),
            (StorageStep::PowerCut, _) => disk.drop_cache(true),
            (StorageStep::FlipBit(at) | StorageStep::Zero(at), _) => {
                let sector = &mut disk.files.journal[at];
                sector.undamaged.get_or_insert(sector.cached);
                match step {
                    StorageStep::FlipBit(_) => sector.cached[(29 + 5 * at) % SECTOR] ^= 1,
                    _ => sector.cached.fill(0),
                }
            }
            (StorageStep::OldFormat { has_zeros }, _) => {
                disk.settle();
                disk.files.database.is_old = true;
                if has_zeros {
                    disk.files.zero_unused_sectors();
                }
            }
            (StorageStep::Start, _) => result = self.start(disk)?,
        }
        let has_fault = disk.files.faults < before;
        match &result {
            Ok(()) => {
                // One commit may discover the fault, and one more may be needed to resolve it.
                self.refusals_allowed = if has_fault { 2 } else { self.refusals_allowed };
                return Ok(false);
            }
            Err(Fault::Damaged(why)) if !has_needed_damage(&disk.files) => {
                return Err(format!("the store is refused, and no sector that it needs is damaged: {why}"));
            }
            Err(Fault::Damaged(_)) => {}
            Err(fault) if !has_fault => return Err(format!("recovery fails without a fault: {fault:?}")),
            Err(_) => {}
        }
        *self = self.killed_in(StorageStep::Kill);
        Ok(matches!(result, Err(Fault::Damaged(_))))
    }

    /// Opens and recovers the store. The outer error is a violation; the inner one ends the
    /// process.
    fn start(&mut self, disk: &mut DiskRun<'_>) -> Result<Result<(), Fault>, String> {
        disk.settle();
        if disk.files.database.is_old
            && let Err(fault) = migration::convert(disk, SECTORS)
        {
            return Ok(Err(fault));
        }
        let opened = Storage::open(disk, STORE, self.limits).and_then(|mut storage| Ok((storage.load(disk)?, storage)));
        let (found, mut storage) = match opened {
            Ok((found, storage)) => (found.unwrap_or_default(), storage),
            Err(fault) => return Ok(Err(fault)),
        };
        if self.compacts {
            storage.allow_compaction(Configurations::new(Configuration::of_voters(3)));
        }
        self.find(&found)?;
        self.allowed = vec![found.clone()];
        self.process = Some((storage, found));
        Ok(Ok(()))
    }

    fn commit(&mut self, save: Save, disk: &mut DiskRun<'_>) -> Result<Result<(), Fault>, String> {
        let (mut storage, before) = self.process.take().expect("it runs");
        let mut value = save.after(&before);
        let faults = disk.files.faults;
        let result = storage.commit(disk, &value);
        let has_fault = disk.files.faults < faults;
        self.allowed.push(value.clone());
        match result {
            Ok(()) | Err(Fault::Full(_)) if self.has_failed => return Err("it goes on after an I/O error".into()),
            Ok(()) => {
                let syncs = disk.actions.iter().filter(|action| **action == Action::Sync).count();
                if syncs > 1 && !has_fault {
                    return Err(format!("a commit syncs the journal {syncs} times"));
                }
                self.allowed = vec![value.clone()];
            }
            Err(Fault::Full(_)) => {
                if !has_fault {
                    self.refusals_allowed =
                        self.refusals_allowed.checked_sub(1).ok_or("commits are still refused after the faults")?;
                }
                value = match storage.load(disk) {
                    Ok(found) => found.unwrap_or_default(),
                    Err(fault) => return Ok(Err(fault)),
                };
                if self.find(&value)? > 0 {
                    self.allowed = vec![value.clone()];
                }
            }
            Err(Fault::Failed(_)) if has_fault || self.has_failed => self.has_failed = true,
            Err(fault) => return Ok(Err(fault)),
        }
        self.process = Some((storage, value));
        Ok(Ok(()))
    }

    /// The position of `found` among the allowed values.
    fn find(&self, found: &Value) -> Result<usize, String> {
        let is_match = |saved: &Value| if self.compacts { is_equivalent(found, saved) } else { found == saved };
        self.allowed.iter().position(is_match).ok_or_else(|| {
            let all: Vec<String> = self.allowed.iter().map(|saved| difference(found, saved)).collect();
            format!("recovery gives another value than the last commit ({})", all.join("), or one in flight ("))
        })
    }
}

/// Whether a damaged sector belongs to a record that the database lacks, or directly follows the
/// last such record. Uses the sector headers as they were before the damage.
fn has_needed_damage(files: &Files) -> bool {
    let start = files.database.start;
    let mut end = 0;
    let sector = |offset: usize| &files.journal[(start.sector + offset) % start.sectors];
    if files.journal.len() < start.sectors {
        return false;
    }
    while end < start.sectors {
        let bytes = sector(end).undamaged.unwrap_or(sector(end).cached);
        let number = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        if bytes[4..12] != start.base.to_le_bytes() || number(12) < start.record {
            break;
        }
        end += (number(20) as usize).max(1);
    }
    (0..=end.min(start.sectors - 1)).any(|offset| sector(offset).undamaged.is_some())
}
