//! Checks what nodes conclude about a request or a state without applying anything: whether a
//! request only reads, adds data or may be sent twice, what it touches, and what a trim would free.
//!
//! Each law judges such a prediction by applying generated commands and looking at the result. No
//! law uses the reference store, so a mistake that both stores share does not escape them.

mod commands;
mod states;

use super::generator::{Choices, all_commands, random_command};
use super::requests::call;
use super::search::{USERS, populate};
use super::{Found, Step, brief};
use crate::rules::scopes::law::check_laws;
use crate::rules::scopes::probe::Tally;
use paxos_consensus::machine::StateMachine;
use paxos_store::migration::FEATURE_LEVEL_2;
use paxos_store::{
    Bytes, Call, Command, Error, KeyRange, Mvcc, NEWEST_LEVEL, Record, Reply, Request, Response, Restore,
};
use std::rc::Rc;

const RUNS: u64 = 400;
const COMMANDS_PER_RUN: usize = 25;

/// A store, and how it came about.
#[derive(Clone)]
pub struct State {
    pub store: Mvcc,
    /// The users who usually send requests.
    pub callers: &'static [&'static str],
    /// The last command. `None` for a populated store.
    pub origin: Option<Rc<Applied>>,
}

/// A command that was applied.
pub struct Applied {
    pub before: State,
    pub command: Command,
    pub reply: Reply,
    pub after: Mvcc,
    /// The keys that the command has written or deleted.
    pub changed_keys: Vec<Bytes>,
}

impl State {
    /// The populated stores: without users, with enforced permissions, at feature level 2, and amid
    /// a restore.
    pub fn populated() -> [State; 4] {
        let restore = [Restore::Begin { revision: 5, clock: 0 }, Restore::Leases(vec![(1, 5), (2, 6)])];
        let restore = restore.map(|part| call(Request::Restore(part))).into();
        let scripts = [
            (NEWEST_LEVEL, populate(false)),
            (NEWEST_LEVEL, populate(true)),
            (FEATURE_LEVEL_2, populate(false)),
            (NEWEST_LEVEL, restore),
        ];
        scripts.map(|(level, script)| {
            let mut store = Mvcc::default();
            store.raise_level(level);
            script.iter().for_each(|command| drop(store.apply(command)));
            let callers = if store.users().are_enforced() { USERS } else { &USERS[..1] };
            State { store, callers, origin: None }
        })
    }

    pub fn apply(&self, command: Command) -> Rc<Applied> {
        let mut after = self.store.clone();
        let reply = after.apply(&command);
        let mut changed_keys = Vec::new();
        if after != self.store {
            let [old, new] = [&self.store, &after].map(records);
            let changed = old.iter().chain(&new).filter(|record| !old.contains(record) || !new.contains(record));
            changed_keys.extend(changed.map(|record| record.key.clone()));
        }
        Rc::new(Applied { before: self.clone(), command, reply, after, changed_keys })
    }

    pub fn after(applied: &Rc<Applied>) -> State {
        State { store: applied.after.clone(), callers: applied.before.callers, origin: Some(applied.clone()) }
    }

    /// Applies each command within `distance` to this state.
    pub fn apply_each(self, distance: usize) -> impl Iterator<Item = Rc<Applied>> {
        all_commands(&self.store, self.callers, distance).into_iter().map(move |command| self.apply(command))
    }

    pub fn story(&self) -> Vec<String> {
        let populated = || {
            let how = if self.store.is_restoring() { "by an unfinished restore" } else { "with keys and leases" };
            let users = self.store.users().all().len();
            vec![format!("a store at level {} is populated {how}, and has {users} users", self.store.level())]
        };
        self.origin.as_ref().map_or_else(populated, Applied::story)
    }
}

impl Applied {
    pub fn story(self: &Rc<Self>) -> Vec<String> {
        let step = format!("{}, and replies {}", self.command.describe(), brief(&self.reply));
        self.before.story().into_iter().chain([step]).collect()
    }

    pub fn call(&self) -> Option<&Call> {
        if let Command::Call(call) = &self.command { Some(call) } else { None }
    }

    pub fn request(&self) -> Option<&Request> {
        self.call().map(|call| &call.request)
    }

    pub fn result(&self) -> Option<&Result<Response, Error>> {
        if let Reply::Returned(returned) = &self.reply { Some(&returned.result) } else { None }
    }

    pub fn error(&self) -> Option<&Error> {
        self.result()?.as_ref().err()
    }

    pub fn has_changed(&self) -> bool {
        self.after != self.before.store
    }
}

fn records(store: &Mvcc) -> Vec<Record> {
    store.records(&KeyRange::all()).collect()
}

/// The commands of the seeded runs. Each run begins in one of the populated stores.
fn seeded_runs(starts: &[State]) -> impl Iterator<Item = Rc<Applied>> {
    (0..RUNS).flat_map(|seed| {
        let mut choose = Choices::seeded(seed);
        let mut state = choose.any(starts);
        (0..COMMANDS_PER_RUN).map(move |_| {
            let applied = state.apply(random_command(&mut choose, &state.store, state.callers));
            state = State::after(&applied);
            applied
        })
    })
}

/// The states that one command within `distance` leads to from `start`.
fn changed_states(start: &State, distance: usize) -> impl Iterator<Item = State> + use<> {
    start.clone().apply_each(distance).filter(|applied| applied.has_changed()).map(|applied| State::after(&applied))
}

pub(super) fn of_commands() -> Found {
    Tally::run(|tally| {
        let starts = State::populated();
        let single = starts.iter().flat_map(|start| start.clone().apply_each(2));
        let second = starts.iter().flat_map(|start| changed_states(start, 0)).flat_map(|state| state.apply_each(1));
        check_laws(tally, commands::LAWS, single.chain(second).chain(seeded_runs(&starts)), Applied::story)
    })
}

pub(super) fn of_states() -> Found {
    Tally::run(|tally| {
        let starts = State::populated();
        let near = starts.iter().flat_map(|start| changed_states(start, 1));
        let far = seeded_runs(&starts).filter(|applied| applied.has_changed()).map(|applied| State::after(&applied));
        check_laws(tally, states::LAWS, near.chain(far), State::story)?;
        check_laws(tally, states::READ_LAWS, starts.iter().flat_map(states::all_answers), states::Answered::story)
    })
}
