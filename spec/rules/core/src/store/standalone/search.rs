//! Searches the machine beside the reference store, with generated commands.
//!
//! A search is wide in a store that has two of everything: there it applies every generated
//! command, and every pair of them, up to a distance. It is deep along a few listed steps, and
//! applies generated commands on the way.

use super::generator::{Choices, Generator, kinds};
use super::requests::{call, call_by, credentials, delete, first_token, put, put_leased, set_user, txn, write};
use super::{Case, Check, Found, Pair, Questions, Step, roles, run_cases, snapshot};
use crate::scopes::identity::Findings;
use crate::scopes::space::{Next, Space, SpaceModel, Start, salted};
use paxos_model::kv::Kv;
use paxos_model::machine::StateMachine;
use paxos_model::mvcc::{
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
    /// The kinds of command that the scope is about. Any other adds 2 to the distance.
    pub kinds: Vec<&'static str>,
    /// The users who call. Without any, the populated store has no users.
    pub callers: &'static [&'static str],
    pub is_keyed: bool,
    /// The distances in the populated store: of one command, and of two, where the second adds 1.
    pub distances: [usize; 2],
    /// Scripts, whose released commands come before the raise of the level.
    pub starts: Vec<Vec<Command>>,
    /// Every sequence of up to `depth` of these follows each start.
    pub steps: Vec<Command>,
    pub depth: usize,
    /// Generated commands follow up to this many steps. Each step fewer allows 1 more of distance.
    pub reach: usize,
    /// These are applied and asked in every state that the steps reach.
    pub last: Vec<Command>,
    pub questions: Questions,
    /// Applies `last` in the populated store instead of after `depth` steps, where most states are.
    pub is_short: bool,
}

#[derive(Clone, Copy)]
pub enum Stage {
    /// So many of the listed steps were taken.
    Steps(usize),
    Populated,
    /// One command has changed the populated store, and left this distance.
    Changed(usize),
}

/// Commands that the store must recognize when they come again.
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

/// Makes a store with old and deleted keys, kept replies, and leases with none, one and two keys.
/// `alice` and `bob` have permissions and own the leases, `v` has roles, and `u` has both.
pub(super) fn populate(has_users: bool) -> Vec<Command> {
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
    pub fn of(kinds: &[&'static str], callers: &'static [&'static str], distances: [usize; 2]) -> Search {
        Search { kinds: kinds.into(), callers, distances, ..Search::default() }
    }

    pub fn run(self) -> Found {
        let mut starts = vec![self.start(&populate(!self.callers.is_empty()), Stage::Populated)];
        starts.extend(self.starts.iter().map(|script| self.start(script, Stage::Steps(0))));
        SpaceModel::new(self, "as-specified", starts).found()
    }

    pub fn run_after(self, cases: &[Case]) -> Found {
        Some(run_cases(cases)).filter(|found| found.broken.is_some()).unwrap_or_else(|| self.run())
    }

    fn start(&self, script: &[Command], stage: Stage) -> Start<State> {
        let (early, late): (Vec<_>, Vec<_>) = script.iter().partition(|command| command.released().is_some());
        let mut base = Kv::default();
        let level = self.level.unwrap_or(NEWEST_LEVEL);
        early.iter().filter_map(|command| command.released()).for_each(|command| drop(base.apply(&command)));
        let state = Pair::raised_to(level, &base).and_then(|mut pair| {
            late.iter().try_for_each(|command| pair.apply(command).map(drop))?;
            let is_whole = pair.machine.leases().len() == 3 && pair.machine.keys_of(1).len() == 2;
            ensure!(is_whole || !matches!(stage, Stage::Populated), "the populated store lacks leases or their keys");
            Ok((pair, stage, OnceLock::new()))
        });
        let raise = format!("the level is raised to {level}");
        (early.into_iter().map(Step::tell).chain([raise]).chain(late.into_iter().map(Step::tell)).collect(), state)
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

/// The last part is the machine after a restart, which all commands in this state share.
type State = (Pair, Stage, OnceLock<Mvcc>);

impl Space for Search {
    type State = State;
    /// Without a stage, the search ends after the command.
    type Action = (Command, Option<Stage>);

    fn actions(&self, (Pair { machine, .. }, stage, _): &State) -> Vec<Self::Action> {
        let [single, both] = self.distances;
        let generated = |distance| self.generate(machine, self.callers(), distance).into_iter().map(|it| (it.0, None));
        match *stage {
            Stage::Steps(taken) => {
                let steps = self.steps.iter().filter(|_| taken < self.depth);
                let steps = steps.map(|step| (step.clone(), Some(Stage::Steps(taken + 1))));
                let last = self.last.iter().filter(|_| taken < self.depth || !self.is_short);
                let listed = steps.chain(last.map(|last| (last.clone(), None)));
                let distance = self.reach.checked_sub(taken).map(|distance| distance.min(single));
                listed.chain(distance.into_iter().flat_map(generated)).collect()
            }
            Stage::Populated => {
                let all = self.callers().chunks(1).flat_map(|caller| self.generate(machine, caller, single));
                let next = |left: usize| (left + both).checked_sub(single + 1).map(Stage::Changed);
                let last = self.last.iter().filter(|_| self.is_short).map(|last| (last.clone(), None));
                all.map(|(command, left)| (command, next(left))).chain(last).collect()
            }
            Stage::Changed(left) => generated(left).chain(remembered().map(|again| (again, None))).collect(),
        }
    }

    fn take(&self, state: &State, (command, stage): &Self::Action, _: &mut Findings) -> Check<Next<State>> {
        let mut pair = state.0.clone();
        let restarted = state.2.get_or_init(|| snapshot::reloaded(&state.0.machine));
        pair.apply_between_restarts(restarted.clone(), command)?;
        Ok(stage.map_or(Next::End, |stage| Next::To((pair, stage, OnceLock::new()))))
    }

    fn inspect(&self, (before, ..): &State, (pair, stage, _): &State, _: &mut Findings) -> Check {
        let distance = match stage {
            Stage::Steps(_) => return pair.inspect(before, &self.questions),
            Stage::Populated => self.distances[0].min(2),
            Stage::Changed(_) => 0,
        };
        let reads = Choices::all(distance, |choices| Generator::new(choices, &pair.machine, &[]).read());
        let reads = reads.into_iter().map(|(read, _)| read).collect();
        let callers = self.callers().iter().map(|name| credentials(&pair.machine, name)).collect();
        pair.inspect(before, &Questions { callers, reads, ..Questions::default() })
    }

    fn fingerprint(&self, (pair, ..): &State, salt: u64) -> u64 {
        salted(salt, pair)
    }

    fn budget(&self, (_, stage, _): &State) -> Vec<u8> {
        match *stage {
            Stage::Steps(taken) => vec![u8::MAX - taken as u8, 0],
            Stage::Populated => vec![0, u8::MAX],
            Stage::Changed(left) => vec![0, 1 + left as u8],
        }
    }

    fn tell(&self, (command, _): &Self::Action) -> String {
        command.tell()
    }

    fn show(&self, (pair, ..): &State) -> String {
        format!("{pair:#?}")
    }
}
