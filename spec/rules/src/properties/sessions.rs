//! `sessions`: the open sessions, and the operations done in each, are exactly those that the log
//! implies.
//!
//! A simple reference implementation replays the decided log from its beginning, and computes the
//! expected sessions and cluster settings. For each length of the log, the rule compares them with
//! the state of the first replica to apply that many slots. The property `prefix` then checks that
//! the other replicas agree with that one.

use super::audit::{AuditOf, EntryOf, Tagged};
use super::logged_settings::LoggedSettings;
use super::specified::Specified;
use crate::display;
use paxos_consensus::machine::Value;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

/// A session, as the log implies it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LoggedSession {
    id: SessionId,
    owner: Option<(Id, u64)>,
    used: Slot,
    acknowledged_below: u64,
    done: BTreeSet<u64>,
}

impl LoggedSession {
    fn in_words(&self) -> String {
        let LoggedSession { id, owner, used, acknowledged_below, done } = self;
        let owner = owner.map_or_else(
            || "a client".into(),
            |(node, opened_in)| format!("node {} in incarnation {opened_in}", usize::from(node)),
        );
        let done = display::listed(done, |sequence| sequence.to_string());
        format!("{id:?} of {owner}, used in slot {used}, acknowledged below {acknowledged_below}, done: {done}")
    }
}

/// The reference model: the sessions, command counts and settings that a log implies.
#[derive(Clone, Default)]
pub struct ReferenceModel {
    sessions: Vec<LoggedSession>,
    counts: BTreeMap<u8, u8>,
    pub settings: Option<LoggedSettings>,
}

impl ReferenceModel {
    /// Reads the entry of the next slot. `limits` are those at feature level 0.
    pub fn apply<C: Value>(&mut self, slot: Slot, entry: &Entry<Tagged<C>>, limits: &Configuration) {
        let limits = self.settings.as_ref().map_or(limits, |settings| &settings.limits).clone();
        for (operation, position) in entry.operations().iter().zip(0..) {
            self.read(SessionId { slot, position }, operation, &limits);
        }
    }

    fn open(&mut self, id: SessionId, owner: Option<(Id, u64)>, limits: &Configuration) {
        self.evict_down_to(limits.sessions_max - 1);
        self.sessions.push(LoggedSession { id, owner, used: id.slot, acknowledged_below: 1, done: BTreeSet::new() });
    }

    /// Evicts the least recently used sessions until at most `count` are left.
    fn evict_down_to(&mut self, count: usize) {
        self.sessions.sort_by_key(|session| (session.used, session.id));
        let beyond = self.sessions.len().saturating_sub(count);
        self.sessions.drain(..beyond);
    }

    /// Adopts `settings`, and evicts the sessions beyond the new limit.
    fn set(&mut self, settings: LoggedSettings) {
        self.evict_down_to(settings.limits.sessions_max);
        self.settings = Some(settings);
    }

    fn find(&mut self, id: SessionId) -> Option<&mut LoggedSession> {
        self.sessions.iter_mut().find(|session| session.id == id)
    }

    fn read<C: Value>(&mut self, here: SessionId, operation: &Operation<Tagged<C>>, limits: &Configuration) {
        match operation {
            Operation::Open { node, incarnation } => {
                let of_node = |session: &LoggedSession| {
                    session.owner.filter(|(owner, _)| owner == node).map(|(_, opened_in)| opened_in)
                };
                if self.sessions.iter().filter_map(of_node).all(|opened_in| opened_in < *incarnation) {
                    self.sessions.retain(|session| of_node(session).is_none());
                    self.open(here, Some((*node, *incarnation)), limits);
                }
            }
            Operation::InSession { id, by_node, acknowledged_below, act } => {
                if self.is_new(here.slot, *id, *by_node, *acknowledged_below, limits.replies_max) {
                    match act {
                        Act::Apply(command) => *self.counts.entry(command.tag).or_default() += 1,
                        Act::OpenSession => self.open(here, None, limits),
                        Act::ExpireUnused(slot) => {
                            self.sessions.retain(|session| session.used >= *slot || session.owner.is_some());
                        }
                        Act::RaiseLevel(_)
                        | Act::ChangeSettings(_)
                        | Act::ChangeMembers { .. }
                        | Act::Register { .. } => {
                            if let Some(changed) = LoggedSettings::after(self.settings.as_ref(), here.slot, act) {
                                self.set(changed);
                            }
                        }
                        Act::ExpireSession(target) => {
                            self.sessions.retain(|session| session.id != *target || session.owner.is_some())
                        }
                    }
                    if let Some(session) = self.find(id.session) {
                        session.done.insert(id.sequence);
                    }
                }
            }
        }
    }

    /// Whether an operation must be applied: its session is open, and its sequence number is in the
    /// session's window and has not been applied yet. The window has `replies` numbers, and begins
    /// at the first one whose reply the client has not acknowledged.
    fn is_new(&mut self, slot: Slot, id: OperationId, by_node: bool, acknowledged_below: u64, replies: u64) -> bool {
        let Some(session) = self.find(id.session).filter(|session| session.owner.is_some() == by_node) else {
            return false;
        };
        session.used = slot;
        session.acknowledged_below = session.acknowledged_below.max(acknowledged_below);
        let from = session.acknowledged_below;
        session.done.retain(|sequence| *sequence >= from);
        (from..from + replies).contains(&id.sequence) && !session.done.contains(&id.sequence)
    }
}

/// Reads a log from its first slot on. `limits` are those at feature level 0.
fn read<'a, C: Value>(
    log: impl Iterator<Item = (Slot, &'a Entry<Tagged<C>>)>,
    limits: &Configuration,
) -> ReferenceModel {
    let mut reference = ReferenceModel::default();
    for (slot, entry) in log {
        reference.apply(slot, entry, limits);
    }
    reference
}

/// The settings that a log implies; `None` at feature level 0.
pub fn settings<'a, C: Value>(
    log: impl Iterator<Item = (Slot, &'a Entry<Tagged<C>>)>,
    limits: &Configuration,
) -> Option<LoggedSettings> {
    read(log, limits).settings
}

/// Describes how a replica's sessions differ from those that its log implies, if they do.
pub fn broken<'a, M: Specified>(
    log: impl Iterator<Item = (Slot, &'a EntryOf<M>)>,
    executor: &Executor<AuditOf<M>>,
    limits: &Configuration,
) -> Option<String> {
    differ(&mut read(log, limits), executor)
}

/// Describes how a replica's applied state differs from the reference model, if it does.
pub fn differ<M: Specified>(reference: &mut ReferenceModel, executor: &Executor<AuditOf<M>>) -> Option<String> {
    reference.sessions.sort_by_key(|session| session.id);
    let session =
        |(id, session): (&SessionId, &paxos_consensus::replica::executor::Session<AuditOf<M>>)| LoggedSession {
            id: *id,
            owner: session.owner,
            used: session.used,
            acknowledged_below: session.acknowledged_below,
            done: session.done.keys().copied().collect(),
        };
    let sessions: Vec<LoggedSession> = executor.sessions.iter().map(session).collect();
    if sessions != reference.sessions {
        let missing = reference.sessions.iter().find(|session| !sessions.contains(session));
        let extra = sessions.iter().find(|session| !reference.sessions.contains(session));
        let describe = |session: Option<&LoggedSession>| session.map_or_else(|| "none".into(), LoggedSession::in_words);
        return Some(format!(
            "has another session than the log implies: {}, not {}",
            describe(extra),
            describe(missing)
        ));
    }
    let differ = match (&executor.settings, &reference.settings) {
        (Some(settings), Some(implied)) => implied.differ(executor.applied, settings),
        (None, None) => None,
        _ => Some("has another feature level than the log implies".into()),
    };
    if differ.is_some() {
        return differ;
    }
    let counts = &executor.machine.counts;
    if *counts == reference.counts {
        return None;
    }
    let times = |counts: &BTreeMap<u8, u8>, tag: u8| counts.get(&tag).copied().unwrap_or(0);
    let differs = |tag: &u8| times(counts, *tag) != times(&reference.counts, *tag);
    let tag = counts.keys().chain(reference.counts.keys()).copied().find(differs).unwrap_or_default();
    let has = times(counts, tag);
    let implied = times(&reference.counts, tag);
    Some(format!("has applied command {tag} {has} times, but the log implies {implied}"))
}
