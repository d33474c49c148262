//! The states and steps of one process on one disk.

use super::disk::{Action, Choices, Codec, Files, Run, SECTOR};
use super::saves::{Save, chosen};
use super::words;
use super::world::{Node, Step};
use crate::engine::panic_text;
use crate::scopes::identity::Findings;
use crate::scopes::space::{Check, Next, Space, SpaceModel, salted};
use crate::scopes::standalone::scope::Found;
use paxos_model::kv::Kv;
use paxos_model::replica::operation::entry_bytes;
use paxos_model::storage::{Event, Format, Limits, Start};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, PoisonError};

/// What must happen in some run of a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Witness {
    Noted(Event),
    Refused,
    /// A process starts after a crash within a checkpoint.
    CrashInCheckpoint,
    PeerSnapshotInCheckpoint,
}

/// The bounds of a search.
#[derive(Clone, Copy)]
pub(super) struct Scope {
    pub(super) format: Format,
    /// The sectors of the ring, at first and at most.
    pub(super) sectors: (usize, usize),
    pub(super) compacts: bool,
    /// The number of the first record.
    pub(super) record: u32,
    /// What happens first, without faults.
    pub(super) script: &'static [Step],
    /// Any `depth` of these follow, with checkpoints that end at any time.
    pub(super) steps: &'static [Step],
    pub(super) depth: u8,
    pub(super) crashes: u8,
    pub(super) faults: u8,
    pub(super) damages: u8,
    pub(super) witnesses: &'static [Witness],
}

#[derive(Clone, Debug, Hash)]
pub(super) struct State {
    pub(super) node: Node,
    pub(super) files: Files,
    steps: u8,
    crashes: u8,
    damages: u8,
}

/// One outcome of a step. Only by taking the step does the search learn which there are.
struct Outcome {
    step: Step,
    actions: Vec<Action>,
    /// Whether a crash cuts the step short.
    is_killed: bool,
    is_refused: bool,
    next: Check<State>,
}

/// A scope, with the names of its witnesses.
struct Disks(Scope, Vec<&'static str>, Mutex<Codec>);

impl Scope {
    pub(super) fn limits(&self) -> Limits {
        let ring = self.sectors.0 * SECTOR;
        let ring_max = self.sectors.1 * SECTOR;
        let entry = entry_bytes::<Kv>(&chosen(0));
        Limits {
            sector: SECTOR,
            linear: ring,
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
    pub(super) fn begin(&self, codec: &mut Codec) -> Result<State, String> {
        // Bases cross 32 bits. Like a real store, this one gets its format with its first commit.
        let mut files = Files::new(Start::after(u64::from(u32::MAX) - 1, self.sectors.0), Format::Linear);
        let mut node = Node::new(self.limits(), self.compacts);
        let first = [Step::Start, Step::Raise(self.format), Step::Commit(Save::Promise), Step::Kill, Step::Start];
        for (number, step) in first.iter().chain(self.script).enumerate() {
            let mut run = Run::new(files, Choices::default(), codec);
            take(&mut node, *step, &mut run)?;
            files = run.files;
            if number == 3 {
                files.database.start.record = self.record;
            }
        }
        files.faults = self.faults;
        Ok(State { node, files, steps: self.depth, crashes: self.crashes, damages: self.damages })
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        if state.node.process.is_some() {
            // After the last step, a crash shows what it has stored.
            let ends = (state.crashes > 0 || state.steps == 0).then_some(Step::Kill);
            return self.steps.iter().copied().filter(|_| state.steps > 0).chain([Step::Idle]).chain(ends).collect();
        }
        let sectors = 0..if state.damages > 0 { state.files.journal.len() } else { 0 };
        let zeroed = sectors.clone().filter(|_| state.files.database.format == Format::Checksummed).map(Step::Zero);
        [Step::Start, Step::PowerCut].into_iter().chain(sectors.map(Step::FlipBit)).chain(zeroed).collect()
    }

    pub(super) fn search(&self) -> Found {
        let mut codec = Codec::default();
        let script = self.script.iter().map(|step| words::step(*step, &[]));
        let start =
            (["a new store commits a promise".into()].into_iter().chain(script).collect(), self.begin(&mut codec));
        let names = Vec::from_iter(self.witnesses.iter().map(|witness| &*format!("sometimes {witness:?}").leak()));
        let mut model = SpaceModel::new(Disks(*self, names.clone(), codec.into()), "commit-survives", vec![start]);
        model.witnesses = names;
        model.found()
    }
}

impl Space for Disks {
    type State = State;
    type Action = Outcome;

    fn actions(&self, state: &State) -> Vec<Outcome> {
        let mut all = Vec::new();
        let mut codec = self.2.lock().unwrap_or_else(PoisonError::into_inner);
        for step in self.0.steps(state) {
            let mut outcomes = Some(Choices::default());
            while let Some(choices) = outcomes {
                let mut node = state.node.clone();
                let mut run = Run::new(state.files.clone(), choices, &mut codec);
                run.moments = (state.crashes > 0).then(Vec::new);
                let result = take(&mut node, step, &mut run);
                let Run { files, choices, actions, moments, .. } = run;
                let mut reach = |node, files, done: usize, is_killed: bool| {
                    let steps = state.steps - u8::from(self.0.steps.contains(&step));
                    let crashes = state.crashes.saturating_sub(u8::from(is_killed || step == Step::Kill));
                    let damages = state.damages - u8::from(matches!(step, Step::FlipBit(_) | Step::Zero(_)));
                    let next = result.clone().map(|_| State { node, files, steps, crashes, damages });
                    all.push(Outcome {
                        step,
                        actions: actions[..done].into(),
                        is_killed,
                        is_refused: result == Ok(true),
                        next,
                    });
                };
                if let Some(moments) = moments.filter(|moments| result.is_ok() && !moments.is_empty()) {
                    let killed = state.node.killed_in(step);
                    moments.into_iter().for_each(|(done, files)| reach(killed.clone(), files, done, true));
                }
                reach(node, files, actions.len(), false);
                outcomes = choices.next();
            }
        }
        all
    }

    fn take(&self, state: &State, outcome: &Outcome, findings: &mut Findings) -> Check<Next<State>> {
        let seen = self.0.witnesses.iter().zip(&self.1).filter(|(witness, _)| witness.is_in(state, outcome));
        findings.seen.extend(seen.map(|(_, name)| name));
        outcome.next.clone().map(Next::To)
    }

    fn fingerprint(&self, state: &State, salt: u64) -> u64 {
        salted(salt, state)
    }

    fn tell(&self, Outcome { step, actions, is_killed, .. }: &Outcome) -> String {
        words::step(*step, actions) + if *is_killed { "; the process is killed there" } else { "" }
    }

    fn show(&self, state: &State) -> String {
        format!("{state:#?}")
    }
}

impl Witness {
    fn is_in(self, before: &State, &Outcome { step, ref actions, is_refused, .. }: &Outcome) -> bool {
        match self {
            Witness::Noted(event) => actions.contains(&Action::Note(event)),
            Witness::Refused => is_refused,
            Witness::CrashInCheckpoint => before.files.has_checkpoint() && step == Step::Start,
            Witness::PeerSnapshotInCheckpoint => {
                before.files.has_checkpoint() && step == Step::Commit(Save::PeerSnapshot)
            }
        }
    }
}

/// A panic is a violation.
pub(super) fn take(node: &mut Node, step: Step, run: &mut Run<'_>) -> Result<bool, String> {
    catch_unwind(AssertUnwindSafe(|| node.take(step, run)))
        .unwrap_or_else(|said| Err(format!("a panic: {}", panic_text(&*said))))
}
