//! The clients of feature level 2. Each follows a script, and records what it asks and sees for
//! [`crate::checker::revisions`]. Their keys begin with [`PREFIX`], which no other client uses.

pub(super) mod administrator;
pub(super) mod keeper;
pub(super) mod lock;
mod transactions;
mod translate;
pub(super) mod watchers;

use super::clients::{Task, TaskKind};
use super::event_log::EventLog;
use super::faults::{Fault, FaultTarget};
use super::plan::{Level2Plan, MS};
use super::run::{Event, SimulationRun};
use super::{Command, Outcome as NodeOutcome, Time};
use crate::checker::revisions::history::{
    Act, FaultFreePeriod, History, LeaseId, Outcome, Request, Revision, User, Val,
};
use crate::checker::{self, revisions};
use crate::random::Random;
use administrator::Administrator;
use keeper::LeaseKeeper;
use lock::LockHolder;
use paxos_model::mvcc::limits::TTL_MIN;
use std::collections::BTreeSet;
use transactions::Transactor;
use watchers::Watcher;

pub(super) use translate::root;

pub(super) const PREFIX: &str = "r/";
/// The user whose permission is removed and given back.
const GUEST: User = 0;
const SECOND: Time = 1000 * MS;
/// The TTL of all leases.
const TTL: Time = TTL_MIN as Time * SECOND;
/// How much longer than its TTL a lease may last once all faults have ended.
const GRACE: Time = SECOND;

/// What a script does next.
enum ScriptStep {
    Ask(Act),
    /// Submits a command in the client's session, where it cannot overtake a later one.
    Submit(Command),
    Sleep(Time),
    /// Sleeps while the leader is paused, too.
    SleepWithLeader(Time),
    End,
}

enum ScriptRole {
    Administrator(Administrator),
    Transactor(Transactor),
    Watcher(Watcher),
    LeaseKeeper(LeaseKeeper),
    LockHolder(LockHolder),
}

/// What every script has, whatever its role.
struct ScriptState {
    number: u64,
    user: Option<User>,
    random: Random,
    now: Time,
    /// How many values and lease IDs it has made.
    unique_count: u64,
    /// The highest revision that it has seen.
    revision: Revision,
    /// The leases that it has asked for, and does not know to have ended.
    leases: BTreeSet<LeaseId>,
    history: History,
}

impl ScriptState {
    /// A number below 2^40 that no client has had before.
    fn unique(&mut self) -> Val {
        self.unique_count += 1;
        (self.number + 1) << 32 | self.unique_count
    }

    /// One of the last revisions, or the next.
    fn recent_revision(&mut self) -> Revision {
        let span = *self.random.pick(&[3, 10, 60]);
        (self.revision + 1 - self.random.below(span) as Revision).max(1)
    }

    fn grant(&mut self) -> ScriptStep {
        let lease = self.unique() as LeaseId;
        self.leases.insert(lease);
        ScriptStep::Ask(Act::Grant { lease, ttl: TTL })
    }

    /// Asks for one of the leases that may exist.
    fn query_a_lease(&mut self) -> Option<ScriptStep> {
        let leases = Vec::from_iter(self.leases.iter().copied());
        (!leases.is_empty()).then(|| ScriptStep::Ask(Act::Lease(*self.random.pick(&leases))))
    }
}

/// The script of one client.
pub(crate) struct Script {
    role: ScriptRole,
    state: ScriptState,
    /// What it waits for, unless that is a [`ScriptStep::Submit`].
    asked: Option<Act>,
    /// The request that has ended since the last step.
    last: Option<Request>,
    pub(super) has_ended: bool,
}

impl Script {
    /// Creates the scripts of a run. Their clients are numbered from `first`.
    pub(super) fn all(plan: &Level2Plan, first: u64, seed: u64) -> Vec<Script> {
        let mut roles = vec![
            (ScriptRole::Administrator(Administrator::new(plan)), None),
            (ScriptRole::LeaseKeeper(LeaseKeeper::default()), None),
        ];
        for user in [None, None, Some(GUEST)] {
            roles.push((ScriptRole::Transactor(Transactor::default()), user));
            roles.push((ScriptRole::Watcher(Watcher::default()), user));
        }
        roles.extend((0..plan.holders).map(|_| (ScriptRole::LockHolder(LockHolder::default()), None)));
        let script = |((role, user), number)| {
            let random = Random::new(seed, 1000 + number);
            let (leases, history) = Default::default();
            let state = ScriptState { number, user, random, now: 0, unique_count: 0, revision: 1, leases, history };
            Script { role, state, asked: None, last: None, has_ended: false }
        };
        roles.into_iter().zip(first..).map(script).collect()
    }

    /// Records how `task` has ended. Returns an error if the answer is invalid for the request.
    pub(super) fn record_result(&mut self, task: &Task, now: Time, answer: Option<&NodeOutcome>) -> Result<(), String> {
        let mismatch = || format!("every answer matches its request: {:?} and {answer:?}", task.request);
        let Some(act) = self.asked.take() else {
            if let (ScriptRole::Administrator(administrator), Some(answer)) = (&mut self.role, answer) {
                administrator.answered(&mut self.state, now, answer).ok_or_else(mismatch)?;
            }
            return Ok(());
        };
        let outcome = match answer {
            Some(answer) => translate::outcome(&act, answer).ok_or_else(mismatch)?,
            None if task.may_be_applied && matches!(task.request, super::Request::Write { .. }) => Outcome::Unknown,
            None => Outcome::Refused,
        };
        if let Outcome::Done { revision, .. } = outcome {
            self.state.revision = self.state.revision.max(revision);
        }
        if let (Act::Lease(lease) | Act::Renew(lease) | Act::Revoke(lease), Outcome::NoLease)
        | (Act::Revoke(lease), Outcome::Done { .. })
        | (Act::Grant { lease, .. }, Outcome::Refused) = (&act, &outcome)
        {
            self.state.leases.remove(lease);
        }
        let request = Request { node: task.node, user: self.state.user, begin: task.begin, end: now, act, outcome };
        self.state.history.requests.push(request.clone());
        self.last = Some(request);
        Ok(())
    }

    pub(super) fn operations(&self) -> usize {
        self.state.history.requests.len()
    }
}

impl SimulationRun {
    /// Lets a client take the next step of its script. Returns whether it has a request to send.
    pub(super) fn follow_script(&mut self, index: usize) -> bool {
        let now = self.now;
        let is_winding_down = self.is_winding_down();
        let nodes = self.nodes.len() as u64;
        if !self.auditor.has_begun() {
            self.schedule_client(index, now + 20 * MS);
            return false;
        }
        // Holders go on while one is paused, so that its late write finds the lock in other hands.
        let mut scripts = self.clients.iter().filter_map(|client| client.script.as_ref());
        let is_contended = scripts.any(|script| matches!(script.role, ScriptRole::LockHolder(LockHolder::Paused(..))));
        let client = &mut self.clients[index];
        let node = client.random.below(nodes) as usize;
        let has_session = client.has_session();
        let Script { role, state, asked, last, has_ended } = client.script.as_mut().expect("the client has a script");
        let wants_session = match role {
            ScriptRole::Administrator(_) => true,
            ScriptRole::Watcher(_) => false,
            _ => state.random.percent(20),
        };
        if wants_session && !has_session && !is_winding_down {
            client.open_session(now, node);
            return true;
        }
        state.now = now;
        let last = last.take();
        let event_log = &mut self.event_log;
        let step = match role {
            ScriptRole::Watcher(watcher) => watcher.next(state, last, &mut self.nodes, is_winding_down, event_log),
            ScriptRole::LockHolder(holder) => {
                if !is_winding_down || is_contended || matches!(holder, LockHolder::Writing(_)) {
                    holder.next(state, last, is_winding_down, event_log)
                } else {
                    *holder = LockHolder::Idle;
                    state.query_a_lease().unwrap_or(ScriptStep::End)
                }
            }
            _ if is_winding_down => state.query_a_lease().unwrap_or(ScriptStep::End),
            ScriptRole::Administrator(administrator) => administrator.next(state),
            ScriptRole::Transactor(transactor) => transactor.next(state, last),
            ScriptRole::LeaseKeeper(keeper) => keeper.next(state, last, event_log),
        };
        let request = match step {
            ScriptStep::Ask(act) => {
                let user = state.user;
                let act = asked.insert(act).clone();
                translate::request(&act, user, || client.next_in_session())
            }
            ScriptStep::Submit(command) => translate::write(client.next_acknowledging_all(), command),
            ScriptStep::Sleep(time) => return self.sleep(index, time),
            ScriptStep::SleepWithLeader(time) => {
                if now < self.plan.faults_until {
                    let time = time.min(self.plan.faults_until - now);
                    self.event_log.count(lock::PAUSED_TOGETHER);
                    self.push(now, Event::Fault(Fault::Pause(FaultTarget::Leader, time)));
                }
                return self.sleep(index, time);
            }
            ScriptStep::End => {
                *has_ended = true;
                return false;
            }
        };
        client.task = Some(Task::new(TaskKind::Script, request, now, node));
        true
    }

    fn sleep(&mut self, index: usize, time: Time) -> bool {
        self.schedule_client(index, self.now + 1 + time);
        false
    }

    /// Checks the histories that the scripts have recorded.
    pub(super) fn check_scripts(&mut self) -> Result<(), String> {
        let Some(plan) = &self.plan.revisions else { return Ok(()) };
        let mut history = History {
            prefix: PREFIX.into(),
            compacts_itself: plan.history_bytes.is_some() || plan.trims,
            fault_free: self.recovered.map(|since| FaultFreePeriod { since, grace: GRACE }),
            ..self.auditor.history.clone()
        };
        for script in self.clients.iter().filter_map(|client| client.script.as_ref()) {
            history.merge(script.state.history.clone());
        }
        let last = self.most_advanced_state().ok_or("progress: no node runs")?.machine.clone();
        history.requests.push(translate::read_all(&last, 0, self.now, Act::Txn));
        let asked = |request: &Request| if let Act::Compact(revision) = request.act { revision } else { 0 };
        if !plan.trims && history.requests.iter().all(|request| asked(request) < last.compacted()) {
            self.event_log.count(administrator::BY_SIZE);
        }
        let (mut verdicts, exercised) = revisions::check_history(&history);
        verdicts.push(("the counter under the lock is exact", lock::check_counter(&history, &last)));
        for (what, count) in exercised {
            *self.event_log.counts.entry(what).or_default() += count as u64;
        }
        let violations = checker::violations(&verdicts);
        if violations.is_empty() { Ok(()) } else { Err(violations.join("; ")) }
    }
}

fn count_if(event_log: &mut EventLog, happened: bool, what: &'static str) {
    if happened {
        event_log.count(what);
    }
}
