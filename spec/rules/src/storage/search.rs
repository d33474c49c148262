//! The states and steps of one process on one disk.

use super::disk::{Action, Choices, Codec, DiskRun, Files, SECTOR};
use super::saves::{Save, chosen};
use super::words;
use super::world::{StorageNode, StorageStep};
use crate::engine::panic_text;
use crate::scopes::identity::Findings;
use crate::scopes::space::{Check, Next, Space, SpaceModel, salted};
use crate::scopes::standalone::scope::Found;
use parking_lot::Mutex;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::operation::entry_bytes;
use paxos_storage::{Event, Limits, Start};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// An event that some run of a scope must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Witness {
    Noted(Event),
    Refused,
    /// A process starts after a crash within a checkpoint.
    CrashInCheckpoint,
    PeerSnapshotInCheckpoint,
    /// A conversion finds a torn record.
    TornInOldFormat,
}

/// The bounds of a search.
#[derive(Clone, Copy)]
pub struct Scope {
    /// The initial and the maximum size of the ring, in sectors.
    pub sectors: (usize, usize),
    pub compacts: bool,
    /// The number of the first record.
    pub record: u32,
    /// The steps that run first, without faults.
    pub script: &'static [StorageStep],
    /// Any `depth` of these steps follow the script. Checkpoints may end at any time.
    pub steps: &'static [StorageStep],
    pub depth: u8,
    pub crashes: u8,
    pub faults: u8,
    pub damages: u8,
    pub witnesses: &'static [Witness],
}

#[derive(Clone, Debug, Hash)]
pub struct State {
    pub node: StorageNode,
    pub files: Files,
    steps: u8,
    crashes: u8,
    damages: u8,
}

/// One outcome of a step. The search finds the possible outcomes only by taking the step.
struct StepOutcome {
    step: StorageStep,
    actions: Vec<Action>,
    /// Whether a crash cuts the step short.
    is_killed: bool,
    is_refused: bool,
    next: Check<State>,
}

/// The search space of a storage scope.
struct StorageSearch {
    scope: Scope,
    witness_names: Vec<&'static str>,
    codec: Mutex<Codec>,
}

impl Scope {
    pub fn limits(&self) -> Limits {
        let ring = self.sectors.0 * SECTOR;
        let ring_max = self.sectors.1 * SECTOR;
        let entry = entry_bytes::<Kv>(&chosen(0));
        Limits {
            sector: SECTOR,
            reserved: ring,
            ring,
            growth: 2,
            ring_max,
            for_marks: SECTOR,
            tail: entry,
            early_snapshot: 7,
            compaction_step: entry as u64,
        }
    }

    /// The state after the script.
    pub fn begin(&self, codec: &mut Codec) -> Result<State, String> {
        // Start just below 2^32, so that base numbers cross that limit.
        let mut files = Files::new(Start::after(u64::from(u32::MAX) - 1, self.sectors.0));
        let mut node = StorageNode::new(self.limits(), self.compacts);
        let first = [StorageStep::Start, StorageStep::Commit(Save::Promise), StorageStep::Kill, StorageStep::Start];
        for (number, step) in first.iter().chain(self.script).enumerate() {
            let mut run = DiskRun::new(files, Choices::default(), codec);
            take(&mut node, *step, &mut run)?;
            files = run.files;
            if number == 2 {
                files.database.start.record = self.record;
            }
        }
        files.faults = self.faults;
        Ok(State { node, files, steps: self.depth, crashes: self.crashes, damages: self.damages })
    }

    fn steps(&self, state: &State) -> Vec<StorageStep> {
        let is_old_format = |step: &StorageStep| matches!(step, StorageStep::OldFormat { .. });
        if state.node.process.is_some() {
            // Always allow a crash after the last step, to check what that step stored.
            let ends = (state.crashes > 0 || state.steps == 0).then_some(StorageStep::Kill);
            return self
                .steps
                .iter()
                .copied()
                .filter(|step| state.steps > 0 && !is_old_format(step))
                .chain([StorageStep::Idle])
                .chain(ends)
                .collect();
        }
        let sectors = 0..if state.damages > 0 { state.files.journal.len() } else { 0 };
        let old_formats = self.steps.iter().copied().filter(|step| state.steps > 0 && is_old_format(step));
        [StorageStep::Start, StorageStep::PowerCut]
            .into_iter()
            .chain(sectors.clone().map(StorageStep::FlipBit))
            .chain(sectors.map(StorageStep::Zero))
            .chain(old_formats)
            .collect()
    }

    pub fn search(&self) -> Found {
        let mut codec = Codec::default();
        let script = self.script.iter().map(|step| words::step(*step, &[]));
        let start =
            (["a new store commits a promise".into()].into_iter().chain(script).collect(), self.begin(&mut codec));
        let names = Vec::from_iter(self.witnesses.iter().map(|witness| &*format!("sometimes {witness:?}").leak()));
        let space = StorageSearch { scope: *self, witness_names: names.clone(), codec: codec.into() };
        let mut model = SpaceModel::new(space, "commit-survives", vec![start]);
        model.witnesses = names;
        model.found()
    }
}

impl Space for StorageSearch {
    type State = State;
    type Action = StepOutcome;

    fn actions(&self, state: &State) -> Vec<StepOutcome> {
        let mut all = Vec::new();
        let mut codec = self.codec.lock();
        for step in self.scope.steps(state) {
            let mut outcomes = Some(Choices::default());
            while let Some(choices) = outcomes {
                let mut node = state.node.clone();
                let mut run = DiskRun::new(state.files.clone(), choices, &mut codec);
                run.crash_points = (state.crashes > 0).then(Vec::new);
                let result = take(&mut node, step, &mut run);
                let DiskRun { files, choices, actions, crash_points, .. } = run;
                let mut reach = |node, files, done: usize, is_killed: bool| {
                    let steps = state.steps - u8::from(self.scope.steps.contains(&step));
                    let crashes = state.crashes.saturating_sub(u8::from(is_killed || step == StorageStep::Kill));
                    let damages =
                        state.damages - u8::from(matches!(step, StorageStep::FlipBit(_) | StorageStep::Zero(_)));
                    let next = result.clone().map(|_| State { node, files, steps, crashes, damages });
                    all.push(StepOutcome {
                        step,
                        actions: actions[..done].into(),
                        is_killed,
                        is_refused: result == Ok(true),
                        next,
                    });
                };
                if let Some(crash_points) =
                    crash_points.filter(|crash_points| result.is_ok() && !crash_points.is_empty())
                {
                    let killed = state.node.killed_in(step);
                    crash_points.into_iter().for_each(|(done, files)| reach(killed.clone(), files, done, true));
                }
                reach(node, files, actions.len(), false);
                outcomes = choices.next();
            }
        }
        all
    }

    fn take(&self, state: &State, outcome: &StepOutcome, findings: &mut Findings) -> Check<Next<State>> {
        let seen =
            self.scope.witnesses.iter().zip(&self.witness_names).filter(|(witness, _)| witness.is_in(state, outcome));
        findings.seen.extend(seen.map(|(_, name)| name));
        outcome.next.clone().map(Next::To)
    }

    fn fingerprint(&self, state: &State, salt: u64) -> u64 {
        salted(salt, state)
    }

    fn describe(&self, StepOutcome { step, actions, is_killed, .. }: &StepOutcome) -> String {
        words::step(*step, actions) + if *is_killed { "; the process is killed there" } else { "" }
    }

    fn show(&self, state: &State) -> String {
        format!("{state:#?}")
    }
}

impl Witness {
    fn is_in(self, before: &State, &StepOutcome { step, ref actions, is_refused, .. }: &StepOutcome) -> bool {
        match self {
            Witness::Noted(event) => actions.contains(&Action::Note(event)),
            Witness::Refused => is_refused,
            Witness::TornInOldFormat => before.files.database.is_old && actions.contains(&Action::Note(Event::Torn)),
            Witness::CrashInCheckpoint => before.files.has_checkpoint() && step == StorageStep::Start,
            Witness::PeerSnapshotInCheckpoint => {
                before.files.has_checkpoint() && step == StorageStep::Commit(Save::PeerSnapshot)
            }
        }
    }
}

/// Like [`StorageNode::take`], but reports a panic as a violation.
pub fn take(node: &mut StorageNode, step: StorageStep, run: &mut DiskRun<'_>) -> Result<bool, String> {
    catch_unwind(AssertUnwindSafe(|| node.take(step, run)))
        .unwrap_or_else(|payload| Err(format!("a panic: {}", panic_text(&*payload))))
}
