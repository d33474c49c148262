//! Searches the states of the machine and the reference store side by side, with generated
//! commands.
//!
//! A search is wide in the *populated* store, which has two of everything. There it applies every
//! generated command, and every pair of them, up to a distance. It is deep along a few listed
//! steps, and applies generated commands on the way.

use super::generator::{Choices, Generator, all_reads, kinds};
use super::requests::{call, call_by, credentials, delete, first_token, put, put_leased, set_user, txn, write};
use super::{Check, Found, Pair, Questions, Step, roles, snapshot};
use crate::scopes::identity::Findings;
use crate::scopes::space::{Next, Space, SpaceModel, Start, salted};
use paxos_consensus::kv::Kv;
use paxos_consensus::machine::StateMachine;
use paxos_store::{
    Call, Caller, Command, IdempotencyKey, Mvcc, NEWEST_LEVEL, Request, TokenChange, Txn, WithLease, Write,
};
use std::sync::OnceLock;

/// The users of the populated store.
pub const USERS: &[&str] = &["root", "u", "v", "alice", "bob"];

/// The bounds of a search. `Choices` defines distances.
#[derive(Default)]
pub struct Search {
    /// The feature level, if it is not 3.
    pub level: Option<u32>,
    /// The kinds of command that the scope is about. Any other kind adds 2 to the distance.
    pub kinds: Vec<&'static str>,
    /// The users who send requests. If this is empty, the populated store has no users.
    pub callers: &'static [&'static str],
    pub is_keyed: bool,
    pub distances: Distances,
    /// The scripts that lead to the initial states. Their legacy commands are applied before the
    /// level is raised.
    pub starts: Vec<Vec<Command>>,
    /// Every sequence of up to `depth` of these commands follows each initial state.
    pub steps: Vec<Command>,
    pub depth: usize,
    /// Generated commands are applied after up to this many steps. Each step fewer allows 1 more of
    /// distance.
    pub reach: usize,
    /// Commands that are applied in every state that the steps reach. `questions` are asked there
    /// too.
    pub last: Vec<Command>,
    pub questions: Questions,
    /// Whether `last` is applied in the populated store instead of after `depth` steps, where most
    /// states are.
    pub is_short: bool,
}

/// The largest distances of the commands that are generated for the populated store. `Choices`
/// defines distances.
#[derive(Clone, Copy, Default)]
pub struct Distances {
    /// The distance of one command.
    pub single: usize,
    /// The total distance of a pair of commands. The second command of a pair costs 1.
    pub pair: usize,
}

#[derive(Clone, Copy)]
pub enum Stage {
    /// This many of the listed steps have been taken.
    Steps(usize),
    Populated,
    /// One command has changed the populated store, and left this distance.
    Changed(usize),
}

/// Commands with idempotency keys, which the store must recognise when they are repeated.
fn remembered() -> [Command; 4] {
    let keyed = |user: &str, name, request| {
        let idempotency_key = Some(IdempotencyKey { name: (name, 0), checksum: 0 });
        Command::from(Call { idempotency_key, ..Call::new(Caller::Token(user.into()), request) })
    };
    [
        keyed("t2", 6, Request::Txn(Txn::of(vec![delete("cc", "")]))),
        keyed("alice", 1, Request::Grant { id: 1, ttl: 5 }),
        keyed("bob", 2, Request::Grant { id: 2, ttl: 6 }),
        keyed("bob", 5, Request::Write(Write { lease: WithLease::New(7), ..write("b", "x") })),
    ]
}

/// Commands that build a store with old and deleted keys, remembered replies, and leases with zero,
/// one and two keys. `alice` and `bob` have permissions and own the leases, `v` has roles, and `u`
/// has both.
pub fn populate(has_users: bool) -> Vec<Command> {
    let mut script = vec![txn(["a", "d", "e"].map(|key| put(key, "old"))), txn([delete("d", "f")])];
    if has_users {
        let user = |name, may, hash: &str| call_by("r", set_user(name, may, TokenChange::Add(hash.into())));
        script.push(first_token("one", false));
        script.extend([user("alice", &["write:a", "write:c"], "alice"), user("bob", &["write:"], "bob")]);
        script.extend(["t", "t2"].map(|hash| user("u", &["health", "write:ab"], hash)));
        script.extend(roles::populate());
    }
    script.extend(remembered());
    script.extend([txn([put_leased("a", "x", 1), put_leased("c", "x", 1)]), call(Request::Compact(3))]);
    script.extend(has_users.then(|| first_token("enforce", true)));
    script
}

impl Search {
    pub fn of(kinds: &[&'static str], callers: &'static [&'static str], distances: Distances) -> Search {
        Search { kinds: kinds.into(), callers, distances, ..Search::default() }
    }

    pub fn run(self) -> Found {
        let mut starts = vec![self.start(&populate(!self.callers.is_empty()), Stage::Populated)];
        starts.extend(self.starts.iter().map(|script| self.start(script, Stage::Steps(0))));
        SpaceModel::new(self, "as-specified", starts).found()
    }

    fn start(&self, script: &[Command], stage: Stage) -> Start<SearchState> {
        let (early, late): (Vec<_>, Vec<_>) = script.iter().partition(|command| command.to_kv().is_some());
        let mut base = Kv::default();
        let level = self.level.unwrap_or(NEWEST_LEVEL);
        early.iter().filter_map(|command| command.to_kv()).for_each(|command| drop(base.apply(&command)));
        let state = Pair::raised_to(level, &base).and_then(|mut pair| {
            late.iter().try_for_each(|command| pair.apply(command).map(drop))?;
            let is_whole = pair.machine.leases().len() == 3 && pair.machine.keys_of(1).len() == 2;
            ensure!(is_whole || !matches!(stage, Stage::Populated), "the populated store lacks leases or their keys");
            Ok(SearchState { pair, stage, restarted: OnceLock::new() })
        });
        let raise = format!("the level is raised to {level}");
        (
            early.into_iter().map(Step::describe).chain([raise]).chain(late.into_iter().map(Step::describe)).collect(),
            state,
        )
    }

    fn callers(&self) -> &[&str] {
        if self.callers.is_empty() { &["root"] } else { self.callers }
    }

    /// Every command within `distance`, with the distance that it leaves.
    fn generate(&self, store: &Mvcc, callers: &[&str], distance: usize) -> Vec<(Command, usize)> {
        let of_kind = |kind| {
            let distance = distance.checked_sub(if self.kinds.contains(&kind) { 0 } else { 2 })?;
            Some(Choices::all(distance, |choices| {
                let mut generator = Generator::new(choices, store, callers);
                generator.is_keyed = self.is_keyed;
                generator.command(kind)
            }))
        };
        kinds().into_iter().filter_map(of_kind).flatten().collect()
    }
}

/// A state of the search.
pub struct SearchState {
    pair: Pair,
    stage: Stage,
    /// The machine after a restart. All commands in this state share it.
    restarted: OnceLock<Mvcc>,
}

/// A command that the search may apply next.
#[derive(Clone)]
pub struct SearchStep {
    command: Command,
    /// The stage that the command leads to. If `None`, the search ends after the command.
    next_stage: Option<Stage>,
}

impl SearchStep {
    fn last(command: Command) -> Self {
        SearchStep { command, next_stage: None }
    }
}

impl Space for Search {
    type State = SearchState;
    type Action = SearchStep;

    fn actions(&self, SearchState { pair: Pair { machine, .. }, stage, .. }: &SearchState) -> Vec<Self::Action> {
        let Distances { single, pair: both } = self.distances;
        let generated = |distance| {
            self.generate(machine, self.callers(), distance).into_iter().map(|(command, _)| SearchStep::last(command))
        };
        match *stage {
            Stage::Steps(taken) => {
                let steps = self.steps.iter().filter(|_| taken < self.depth);
                let steps =
                    steps.map(|step| SearchStep { command: step.clone(), next_stage: Some(Stage::Steps(taken + 1)) });
                let last = self.last.iter().filter(|_| taken < self.depth || !self.is_short);
                let listed = steps.chain(last.cloned().map(SearchStep::last));
                let distance = self.reach.checked_sub(taken).map(|distance| distance.min(single));
                listed.chain(distance.into_iter().flat_map(generated)).collect()
            }
            Stage::Populated => {
                let all = self.callers().chunks(1).flat_map(|caller| self.generate(machine, caller, single));
                let next = |left: usize| (left + both).checked_sub(single + 1).map(Stage::Changed);
                let last = self.last.iter().filter(|_| self.is_short).cloned().map(SearchStep::last);
                all.map(|(command, left)| SearchStep { command, next_stage: next(left) }).chain(last).collect()
            }
            Stage::Changed(left) => generated(left).chain(remembered().map(SearchStep::last)).collect(),
        }
    }

    fn take(&self, state: &SearchState, step: &SearchStep, _: &mut Findings) -> Check<Next<SearchState>> {
        let mut pair = state.pair.clone();
        let restarted = state.restarted.get_or_init(|| snapshot::reloaded(&state.pair.machine));
        pair.apply_between_restarts(restarted.clone(), &step.command)?;
        Ok(step.next_stage.map_or(Next::End, |stage| Next::To(SearchState { pair, stage, restarted: OnceLock::new() })))
    }

    fn inspect(
        &self,
        SearchState { pair: before, .. }: &SearchState,
        SearchState { pair, stage, .. }: &SearchState,
        _: &mut Findings,
    ) -> Check {
        let distance = match stage {
            Stage::Steps(_) => return pair.inspect(before, &self.questions),
            Stage::Populated => self.distances.single.min(2),
            Stage::Changed(_) => 0,
        };
        let reads = all_reads(&pair.machine, distance);
        let callers = self.callers().iter().map(|name| credentials(&pair.machine, name)).collect();
        pair.inspect(before, &Questions { callers, reads, ..Questions::default() })
    }

    fn fingerprint(&self, SearchState { pair, .. }: &SearchState, salt: u64) -> u64 {
        salted(salt, pair)
    }

    fn budget(&self, SearchState { stage, .. }: &SearchState) -> Vec<u8> {
        match *stage {
            Stage::Steps(taken) => vec![u8::MAX - taken as u8, 0],
            Stage::Populated => vec![0, u8::MAX],
            Stage::Changed(left) => vec![0, 1 + left as u8],
        }
    }

    fn describe(&self, step: &SearchStep) -> String {
        step.command.describe()
    }

    fn show(&self, SearchState { pair, .. }: &SearchState) -> String {
        format!("{pair:#?}")
    }
}
