//! The clients of feature level 2. Each follows a script, and records what it asks and sees for
//! [`crate::judge::revisions`]. Their keys begin with [`PREFIX`], which no other client uses.

pub(super) mod administrator;
mod forms;
pub(super) mod keeper;
pub(super) mod lock;
mod transactions;
pub(super) mod watchers;

use super::clients::{Doing, Task};
use super::faults::{Fault, Whom};
use super::life::{Event, Life};
use super::plan::{MS, Revisions};
use super::record::Record;
use super::{Command, Outcome as Answered, Time};
use crate::judge::revisions::history::{Act, Calm, History, LeaseId, Outcome, Request, Revision, User, Val};
use crate::judge::{self, revisions};
use crate::random::Random;
use administrator::Administrator;
use keeper::Keeper;
use lock::Holder;
use paxos_model::mvcc::limits::TTL_MIN;
use std::collections::BTreeSet;
use transactions::Transactor;
use watchers::Watcher;

pub(super) use forms::root;

pub(super) const PREFIX: &str = "r/";
/// The user whose permission is removed and given back.
const GUEST: User = 0;
const SECOND: Time = 1000 * MS;
/// The TTL of all leases.
const TTL: Time = TTL_MIN as Time * SECOND;
/// How much longer than its TTL a lease may last once all faults have ended.
const GRACE: Time = SECOND;

/// What a script does next.
enum Step {
    Ask(Act),
    /// Submits a command in the client's session, where it cannot overtake a later one.
    Submit(Command),
    Sleep(Time),
    /// Sleeps while the leader is paused, too.
    SleepWithLeader(Time),
    End,
}

enum Role {
    Administrator(Administrator),
    Transactor(Transactor),
    Watcher(Watcher),
    Keeper(Keeper),
    Holder(Holder),
}

/// What every script has, whatever its role.
struct Own {
    number: u64,
    user: Option<User>,
    random: Random,
    now: Time,
    /// How many values and lease IDs it has made.
    made: u64,
    /// The highest revision that it has seen.
    revision: Revision,
    /// The leases that it has asked for, and does not know to have ended.
    leases: BTreeSet<LeaseId>,
    history: History,
}

impl Own {
    /// A number below 2^40 that no client has had before.
    fn unique(&mut self) -> Val {
        self.made += 1;
        (self.number + 1) << 32 | self.made
    }

    /// One of the last revisions, or the next.
    fn recent(&mut self) -> Revision {
        let span = *self.random.pick(&[3, 10, 60]);
        (self.revision + 1 - self.random.below(span) as Revision).max(1)
    }

    fn grant(&mut self) -> Step {
        let lease = self.unique() as LeaseId;
        self.leases.insert(lease);
        Step::Ask(Act::Grant { lease, ttl: TTL })
    }

    /// Asks for one of the leases that may exist.
    fn look_at_a_lease(&mut self) -> Option<Step> {
        let leases = Vec::from_iter(self.leases.iter().copied());
        (!leases.is_empty()).then(|| Step::Ask(Act::Lease(*self.random.pick(&leases))))
    }
}

/// The script of one client.
pub(crate) struct Script {
    role: Role,
    own: Own,
    /// What it waits for, unless that is a [`Step::Submit`].
    asked: Option<Act>,
    /// The request that has ended since the last step.
    last: Option<Request>,
    pub(super) has_ended: bool,
}

impl Script {
    /// Creates the scripts of a run. Their clients are numbered from `first`.
    pub(super) fn all(plan: &Revisions, first: u64, seed: u64) -> Vec<Script> {
        let mut roles =
            vec![(Role::Administrator(Administrator::new(plan)), None), (Role::Keeper(Keeper::default()), None)];
        for user in [None, None, Some(GUEST)] {
            roles.push((Role::Transactor(Transactor::default()), user));
            roles.push((Role::Watcher(Watcher::default()), user));
        }
        roles.extend((0..plan.holders).map(|_| (Role::Holder(Holder::default()), None)));
        let script = |((role, user), number)| {
            let random = Random::new(seed, 1000 + number);
            let (leases, history) = Default::default();
            let own = Own { number, user, random, now: 0, made: 0, revision: 1, leases, history };
            Script { role, own, asked: None, last: None, has_ended: false }
        };
        roles.into_iter().zip(first..).map(script).collect()
    }

    /// Records how `task` has ended. Returns an error if the answer is invalid for the request.
    pub(super) fn ends(&mut self, task: &Task, now: Time, answer: Option<&Answered>) -> Result<(), String> {
        let mismatch = || format!("every answer matches its request: {:?} and {answer:?}", task.request);
        let Some(act) = self.asked.take() else {
            if let (Role::Administrator(administrator), Some(answer)) = (&mut self.role, answer) {
                administrator.answered(&mut self.own, now, answer).ok_or_else(mismatch)?;
            }
            return Ok(());
        };
        let outcome = match answer {
            Some(answer) => forms::outcome(&act, answer).ok_or_else(mismatch)?,
            None if task.maybe && matches!(task.request, super::Request::Write { .. }) => Outcome::Unknown,
            None => Outcome::Refused,
        };
        if let Outcome::Done { revision, .. } = outcome {
            self.own.revision = self.own.revision.max(revision);
        }
        if let (Act::Lease(lease) | Act::Renew(lease) | Act::Revoke(lease), Outcome::NoLease)
        | (Act::Revoke(lease), Outcome::Done { .. })
        | (Act::Grant { lease, .. }, Outcome::Refused) = (&act, &outcome)
        {
            self.own.leases.remove(lease);
        }
        let request = Request { node: task.node, user: self.own.user, begin: task.begin, end: now, act, outcome };
        self.own.history.requests.push(request.clone());
        self.last = Some(request);
        Ok(())
    }

    pub(super) fn operations(&self) -> usize {
        self.own.history.requests.len()
    }
}

impl Life {
    /// Lets a client take the next step of its script. Returns whether it has a request to send.
    pub(super) fn follow_script(&mut self, index: usize) -> bool {
        let now = self.now;
        let is_calm = self.is_calm();
        let nodes = self.nodes.len() as u64;
        if !self.auditor.has_begun() {
            self.call(index, now + 20 * MS);
            return false;
        }
        // Holders go on while one is paused, so that its late write finds the lock in other hands.
        let mut scripts = self.clients.iter().filter_map(|client| client.script.as_ref());
        let is_contended = scripts.any(|script| matches!(script.role, Role::Holder(Holder::Paused(..))));
        let client = &mut self.clients[index];
        let node = client.random.below(nodes) as usize;
        let has_session = client.has_a_session();
        let Script { role, own, asked, last, has_ended } = client.script.as_mut().expect("the client has a script");
        let wants_session = match role {
            Role::Administrator(_) => true,
            Role::Watcher(_) => false,
            _ => own.random.percent(20),
        };
        if wants_session && !has_session && !is_calm {
            client.open_session(now, node);
            return true;
        }
        own.now = now;
        let last = last.take();
        let record = &mut self.record;
        let step = match role {
            Role::Watcher(watcher) => watcher.next(own, last, &mut self.nodes, is_calm, record),
            Role::Holder(holder) => {
                if !is_calm || is_contended || matches!(holder, Holder::Writing(_)) {
                    holder.next(own, last, is_calm, record)
                } else {
                    *holder = Holder::Idle;
                    own.look_at_a_lease().unwrap_or(Step::End)
                }
            }
            _ if is_calm => own.look_at_a_lease().unwrap_or(Step::End),
            Role::Administrator(administrator) => administrator.next(own),
            Role::Transactor(transactor) => transactor.next(own, last),
            Role::Keeper(keeper) => keeper.next(own, last, record),
        };
        let request = match step {
            Step::Ask(act) => {
                let user = own.user;
                let act = asked.insert(act).clone();
                forms::request(&act, user, || client.next_in_session())
            }
            Step::Submit(command) => forms::write(client.next_acknowledging_all(), command),
            Step::Sleep(time) => return self.sleep(index, time),
            Step::SleepWithLeader(time) => {
                if now < self.plan.faults_until {
                    let time = time.min(self.plan.faults_until - now);
                    self.record.count(lock::PAUSED_TOGETHER);
                    self.push(now, Event::Fault(Fault::Pause(Whom::Leader, time)));
                }
                return self.sleep(index, time);
            }
            Step::End => {
                *has_ended = true;
                return false;
            }
        };
        client.task = Some(Task::new(Doing::Script, request, now, node));
        true
    }

    fn sleep(&mut self, index: usize, time: Time) -> bool {
        self.call(index, self.now + 1 + time);
        false
    }

    /// Checks the histories that the scripts have recorded.
    pub(super) fn judge_scripts(&mut self) -> Result<(), String> {
        let Some(plan) = &self.plan.revisions else { return Ok(()) };
        let mut history = History {
            prefix: PREFIX.into(),
            compacts_itself: plan.history_bytes.is_some() || plan.trims,
            calm: self.recovered.map(|since| Calm { since, grace: GRACE }),
            ..self.auditor.history.clone()
        };
        for script in self.clients.iter().filter_map(|client| client.script.as_ref()) {
            history.merge(script.own.history.clone());
        }
        let last = self.foremost().ok_or("progress: no node runs")?.machine.clone();
        history.requests.push(forms::read_all(&last, 0, self.now, Act::Txn));
        let asked = |request: &Request| if let Act::Compact(revision) = request.act { revision } else { 0 };
        if !plan.trims && history.requests.iter().all(|request| asked(request) < last.compacted()) {
            self.record.count(administrator::BY_SIZE);
        }
        let (mut verdicts, exercised) = revisions::check_history(&history);
        verdicts.push(("the counter under the lock is exact", lock::check_counter(&history, &last)));
        for (what, count) in exercised {
            *self.record.counts.entry(what).or_default() += count as u64;
        }
        let broken = judge::broken(&verdicts);
        if broken.is_empty() { Ok(()) } else { Err(broken.join("; ")) }
    }
}

fn count_if(record: &mut Record, happened: bool, what: &'static str) {
    if happened {
        record.count(what);
    }
}
