//! Visits every state of one process on one disk, breadth first.

use super::disk::{Action, Choices, Codec, Files, Run, SECTOR};
use super::saves::{Save, chosen};
use super::world::{Node, Step};
use crate::properties::effect::digest;
use crate::scopes::standalone::scope::{Found, time_is_up};
use paxos_model::kv::Kv;
use paxos_model::replica::operation::entry_bytes;
use paxos_model::storage::{Event, Format, Limits, Start};
use rustc_hash::FxHashSet;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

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

#[derive(Clone, Hash)]
pub(super) struct State {
    pub(super) node: Node,
    pub(super) files: Files,
    steps: u8,
    crashes: u8,
    damages: u8,
}

/// How a state was reached: from which one, by which step, and whether a crash cut that short.
struct Edge(usize, Step, Vec<Action>, bool);

impl Scope {
    pub(super) fn limits(&self) -> Limits {
        let (ring, ring_max, entry) = (self.sectors.0 * SECTOR, self.sectors.1 * SECTOR, entry_bytes::<Kv>(&chosen(0)));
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
        let (mut found, mut codec) = (Found::default(), Codec::default());
        let first = match self.begin(&mut codec) {
            Ok(first) => first,
            Err(why) => return Found { broken: Some((vec![format!("the script {:?}", self.script)], why)), ..found },
        };
        let (mut known, mut unseen) = (FxHashSet::from_iter([digest(&first)]), self.witnesses.to_vec());
        let (mut queue, mut edges) = (VecDeque::from([(0, 0, first)]), Vec::new());
        while let Some((number, depth, state)) = queue.pop_front() {
            (found.unique, found.depth) = (known.len(), depth);
            if time_is_up() {
                return found;
            }
            for step in self.steps(&state) {
                let mut outcomes = Some(Choices::default());
                while let Some(choices) = outcomes {
                    let (mut node, mut run) = (state.node.clone(), Run::new(state.files.clone(), choices, &mut codec));
                    run.moments = (state.crashes > 0).then(Vec::new);
                    let result = take(&mut node, step, &mut run);
                    let Run { files, choices, actions, moments, .. } = run;
                    let is_refused = match result {
                        Ok(is_refused) => is_refused,
                        Err(why) => {
                            edges.push(Edge(number, step, actions, false));
                            return Found { broken: Some((story(&edges), why)), ..found };
                        }
                    };
                    unseen.retain(|witness| !witness.is_in(&state, step, &actions, is_refused));
                    let mut reach = |node, files, done: usize, is_killed: bool| {
                        let steps = state.steps - u8::from(self.steps.contains(&step));
                        let crashes = state.crashes.saturating_sub(u8::from(is_killed || step == Step::Kill));
                        let damages = state.damages - u8::from(matches!(step, Step::FlipBit(_) | Step::Zero(_)));
                        let next = State { node, files, steps, crashes, damages };
                        found.generated += 1;
                        if known.insert(digest(&next)) {
                            edges.push(Edge(number, step, actions[..done].to_vec(), is_killed));
                            queue.push_back((edges.len(), depth + 1, next));
                        }
                    };
                    if let Some(moments) = moments.filter(|moments| !moments.is_empty()) {
                        let killed = state.node.killed_in(step);
                        moments.into_iter().for_each(|(done, files)| reach(killed.clone(), files, done, true));
                    }
                    reach(node, files, actions.len(), false);
                    outcomes = choices.next();
                }
            }
        }
        let why = |witness| (vec!["the search ends".into()], format!("no run reaches the witness {witness:?}"));
        Found { broken: unseen.first().map(why), ..found }
    }
}

impl Witness {
    fn is_in(self, before: &State, step: Step, actions: &[Action], is_refused: bool) -> bool {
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
    catch_unwind(AssertUnwindSafe(|| node.take(step, run))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(format!("a panic: {}", text.unwrap_or_default()))
    })
}

/// The steps that lead to the last edge. State `n` is the end of edge `n - 1`.
fn story(edges: &[Edge]) -> Vec<String> {
    let path = std::iter::successors(edges.last(), |Edge(from, ..)| edges.get(from.checked_sub(1)?));
    let tell = |Edge(_, step, actions, is_killed): &Edge| {
        format!("{step:?}: {actions:?}{}", if *is_killed { ", and the process is killed" } else { "" })
    };
    path.map(tell).collect::<Vec<_>>().into_iter().rev().collect()
}
