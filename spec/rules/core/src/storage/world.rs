//! One process on one disk: its steps, and the property `commit-survives`.
//!
//! - Recovery gives the last commit that returned, or one that was in flight since. What it has
//!   given once stays.
//! - It says "damaged" only for a damaged sector that holds a live record, or directly follows one.
//!   So a power cut never causes a refusal.
//! - Nothing fails without a fault, and nothing is committed after an I/O error.
//! - A commit to the journal syncs once.

use super::disk::{Action, Files, Room, Run, SECTOR};
use super::saves::{Save, Value, applied, difference, means};
use paxos_model::kv::Kv;
use paxos_model::replica::configuration::{Configuration, Configurations};
use paxos_model::storage::{Fault, Format, Limits, Storage};

pub(super) const STORE: u128 = 0x0123_4567_89ab_cdef_0011_2233_4455_6677;

/// An error explains a violation.
pub(super) type Check = Result<(), String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Commit(Save),
    /// The replica offers the state after the slots of its votes.
    Offer,
    Idle,
    Measure(Room),
    /// From now on the replica's values need this format.
    Raise(Format),
    /// The process ends. The page cache stays.
    Kill,
    PowerCut,
    FlipBit(usize),
    Zero(usize),
    /// An earlier release has used the journal, so its unused sectors are zeros.
    RunRelease,
    Start,
}

/// A process, and what it has told its replica.
#[derive(Clone, Debug, Hash)]
pub(super) struct Node {
    limits: Limits,
    compacts: bool,
    /// The running process, and the value of its replica.
    pub(super) process: Option<(Storage<Kv>, Value)>,
    /// The last commit that returned, and then those that were in flight.
    allowed: Vec<Value>,
    /// How many more commits may be refused for an earlier lack of space.
    excuses: u8,
    has_failed: bool,
}

impl Node {
    pub(super) fn new(limits: Limits, compacts: bool) -> Node {
        Node { limits, compacts, process: None, allowed: vec![Value::default()], excuses: 0, has_failed: false }
    }

    /// The node if it is killed within `step`.
    pub(super) fn killed_in(&self, step: Step) -> Node {
        let mut allowed = self.allowed.clone();
        if let (Step::Commit(save), Some((_, value))) = (step, &self.process) {
            allowed.push(save.after(value));
        }
        Node { allowed, ..Node::new(self.limits, self.compacts) }
    }

    /// Takes a step, and returns whether recovery has refused the store in it.
    pub(super) fn take(&mut self, step: Step, disk: &mut Run<'_>) -> Result<bool, String> {
        let before = disk.files.faults;
        let mut result = Ok(());
        match (step, &mut self.process) {
            (Step::Commit(save), Some(_)) => result = self.commit(save, disk)?,
            (Step::Offer, Some((storage, value))) => {
                storage.offer_applied(applied(value.decided + value.accepted.len() as u64).clone());
            }
            (Step::Idle, Some((storage, _))) => {
                self.has_failed |= matches!(storage.while_idle(disk), Err(Fault::Failed(_)));
            }
            (Step::Commit(_) | Step::Offer | Step::Idle, None) => return Err("the process has ended".into()),
            (Step::Measure(room), _) => disk.files.room = room,
            (Step::Raise(format), _) => disk.files.needed = disk.files.needed.max(format),
            (Step::Kill, _) => *self = self.killed_in(step),
            (Step::PowerCut, _) => disk.drop_cache(true),
            (Step::FlipBit(at) | Step::Zero(at), _) => {
                let sector = &mut disk.files.journal[at];
                sector.undamaged.get_or_insert(sector.cached);
                match step {
                    Step::FlipBit(_) => sector.cached[(29 + 5 * at) % SECTOR] ^= 1,
                    _ => sector.cached.fill(0),
                }
            }
            (Step::RunRelease, _) => {
                let unused = disk.files.journal.iter_mut().filter(|sector| sector.cached[4..12] == [0; 8]);
                unused.for_each(|sector| sector.cached.fill(0));
            }
            (Step::Start, _) => result = self.start(disk)?,
        }
        let has_fault = disk.files.faults < before;
        match &result {
            Ok(()) => {
                // One commit learns of the fault, and one more may settle it.
                self.excuses = if has_fault { 2 } else { self.excuses };
                return Ok(false);
            }
            Err(Fault::Damaged(why)) if !has_needed_damage(&disk.files) => {
                return Err(format!("the store is refused, and no sector that it needs is damaged: {why}"));
            }
            Err(Fault::Damaged(_)) => {}
            Err(fault) if !has_fault => return Err(format!("recovery fails without a fault: {fault:?}")),
            Err(_) => {}
        }
        *self = self.killed_in(Step::Kill);
        Ok(matches!(result, Err(Fault::Damaged(_))))
    }

    /// The inner error ends the process.
    fn start(&mut self, disk: &mut Run<'_>) -> Result<Result<(), Fault>, String> {
        disk.settle();
        let opened = Storage::open(disk, STORE, self.limits).and_then(|mut it| Ok((it.load(disk)?, it)));
        let (found, mut storage) = match opened {
            Ok((found, storage)) => (found.unwrap_or_default(), storage),
            Err(fault) => return Ok(Err(fault)),
        };
        if self.compacts {
            storage.allow_compaction(Configurations::new(Configuration::of_voters(3)));
        }
        self.find(&found)?;
        (self.allowed, self.process) = (vec![found.clone()], Some((storage, found)));
        Ok(Ok(()))
    }

    fn commit(&mut self, save: Save, disk: &mut Run<'_>) -> Result<Result<(), Fault>, String> {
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
                    self.excuses = self.excuses.checked_sub(1).ok_or("commits are still refused after the faults")?;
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
        let is_it = |saved: &Value| if self.compacts { means(found, saved) } else { found == saved };
        self.allowed.iter().position(is_it).ok_or_else(|| {
            let all: Vec<String> = self.allowed.iter().map(|saved| difference(found, saved)).collect();
            format!("recovery gives another value than the last commit ({})", all.join("), or one in flight ("))
        })
    }
}

/// Whether a damaged sector belongs to a record that the database lacks, or directly follows the
/// last of them. It goes by the headers as they were before the damage.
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
