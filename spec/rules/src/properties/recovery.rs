//! `recovery`: whatever a node has stored, [`Replica::recover`] makes a working cluster of it.
//!
//! The property is checked on each stored state of each node, in the scopes whose bounds say so:
//!
//! 1. The node starts as the only member, with the applied state and the settings that it had. No
//!    number of an old member is free.
//! 2. It leads, proposes every entry that it had voted for in the same slot, and does a write.
//! 3. A new node is added. It has the survivor's state at every slot, and answers a read.
//! 4. If the horizon is short, the new node becomes a voter, and a write at it is done.
//!
//! The same must hold if its votes are applied first, as nodes do.
//!
//! Both nodes run without a configuration file, as `node join` starts them. The new cluster has no
//! faults, and one order of its messages is tried.

use super::audit::{AuditOf, EntryOf, Tagged};
use super::bootstrap;
use super::participants::{MsgOf, Stored};
use super::specified::Specified;
use crate::collections::VecMap;
use crate::engine::panic_text;
use crate::scopes::cluster::{self, Network};
use paxos_consensus::coverage;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::{Configuration, Role as MemberRole};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Done, Message, Outcome, OutcomeOf, Request};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Replica, Role, State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::{Actor, Id, Out};
use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// The name of the property.
pub(crate) const RECOVERY: &str = "recovery";

/// The client of the new cluster. No node has its number.
const CLIENT: usize = 1000;
/// The rounds of timers within which each request must be done.
const ROUNDS_MAX: usize = 1000;
/// The largest horizon with which the new node is promoted. A membership change takes twice the
/// horizon, so a longer one would take most of the search's time.
const HORIZON_MAX: u64 = 4;

/// Recovers a cluster from what `node` has `stored`, and describes how that cluster fails, if it
/// does.
pub(crate) fn broken<M: Specified>(
    replica: &Replica<AuditOf<M>>,
    node: Id,
    stored: &Stored<AuditOf<M>>,
) -> Option<String> {
    let both = || {
        recover(replica, node, stored)?;
        let decided = Arc::new(replica.treat_votes_as_decided(node, stored.clone()));
        if decided.promised < stored.promised || decided.incarnation < stored.incarnation {
            return Err("it may use a number again".into());
        }
        if stored.accepted.is_empty() { Ok(()) } else { recover(replica, node, &decided) }
    };
    let ran = coverage::unseen(|| catch_unwind(AssertUnwindSafe(both)));
    let why = ran.unwrap_or_else(|payload| Err(format!("a handler panics: {}", panic_text(&*payload)))).err()?;
    Some(format!("A cluster is recovered from what node {} has stored, and {why}.", usize::from(node)))
}

fn recover<M: Specified>(replica: &Replica<AuditOf<M>>, node: Id, stored: &Stored<AuditOf<M>>) -> Result<(), String> {
    let old = replica.on_start(node, &Some(stored.clone()), &mut Out::new());
    let recovered = Arc::new(replica.recover(node, Durable::clone(stored)));
    let mut cluster = RecoveredCluster::<M>::new(replica, node, recovered);
    check_recovered_state(replica, node, &old, &cluster.nodes[&node])?;

    let (command, query) = M::probe();
    let write = Request::Write { session: None, act: Act::Apply(Tagged { tag: 0, command }) };
    cluster.serve(node, write.clone(), "a write")?;
    if let Some((slot, _)) = bootstrap::votes(stored).find(|(at, _)| cluster.proposed.get(*at) != stored.log.get(*at)) {
        return Err(format!("it does not propose the entry of its vote in slot {slot}"));
    }

    let joiner = Id::from(cluster.settings().next_number);
    cluster.start(joiner, None);
    cluster.set_role(joiner, MemberRole::Learner)?;
    cluster.serve(joiner, Request::Read(query), "a read at a new node")?;
    if cluster.settings().horizon <= HORIZON_MAX {
        cluster.set_role(joiner, MemberRole::Voter)?;
        cluster.serve(joiner, write, "a write at a new voter")?;
    }
    Ok(())
}

/// Checks that the recovered state `new` keeps what it must of `old`, the state after a plain
/// restart.
fn check_recovered_state<M: Specified>(
    replica: &Replica<AuditOf<M>>,
    node: Id,
    old: &State<AuditOf<M>>,
    new: &State<AuditOf<M>>,
) -> Result<(), String> {
    let settings = new.executor.settings.as_deref().ok_or("it has no settings")?;
    let file = Settings::of_file(replica.configurations.at(0), &replica.options);
    let had = old.executor.settings.as_deref().unwrap_or(&file);
    let is_alone = |(_, only): (Slot, &Configuration)| only.members.len() == 1 && only.is_voter(node);
    let applied = |state: &State<AuditOf<M>>| Executor { settings: None, ..state.executor.clone() };
    let limits = |settings: &Settings| (settings.level, settings.horizon, settings.values());
    let own = had.registered.iter().filter(|(member, _)| *member == node);
    let old_durable = &old.durable;
    let new_durable = &new.durable;
    let demands = [
        (settings.configurations.iter().all(is_alone), "it is not the only member"),
        (settings.complete_at() == 0, "it waits for a membership change"),
        (applied(new) == applied(old), "it has another applied state"),
        (limits(settings) == limits(had), "it has other settings"),
        (settings.since == new.executor.applied, "its settings do not date from the recovery"),
        (settings.next_number >= had.next_number.max(usize::from(node) + 1), "a number that was used is free"),
        (settings.registered.iter().eq(own), "it has other registrations than its own"),
        (
            new_durable.promised >= old_durable.promised && new_durable.incarnation >= old_durable.incarnation,
            "it may use a number again",
        ),
        (new_durable.arriving.is_none(), "it keeps a part of a snapshot of the old cluster"),
        (new_durable.first() == new_durable.decided, "it keeps entries that others would apply with the old members"),
    ];
    demands.into_iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, why)| Err(why.into()))
}

/// The recovered cluster. Messages to nodes outside of it are lost.
struct RecoveredCluster<M: Specified> {
    replica: Replica<AuditOf<M>>,
    survivor: Id,
    nodes: VecMap<Id, State<AuditOf<M>>>,
    network: Network<MsgOf<M>>,
    /// The answers to the client's requests, in order.
    answers: Vec<OutcomeOf<AuditOf<M>>>,
    /// The first proposal in each slot.
    proposed: VecMap<Slot, EntryOf<M>>,
    /// The first state that a node had with each number of applied slots.
    applied: VecMap<Slot, Executor<AuditOf<M>>>,
}

impl<M: Specified> RecoveredCluster<M> {
    fn new(old: &Replica<AuditOf<M>>, survivor: Id, recovered: Stored<AuditOf<M>>) -> Self {
        let mut replica = Replica::new(Configuration::of_voters(0), old.options.clone());
        replica.level = old.level;
        let mut cluster = RecoveredCluster {
            replica,
            survivor,
            nodes: VecMap::new(),
            network: Network::default(),
            answers: Vec::new(),
            proposed: VecMap::new(),
            applied: VecMap::new(),
        };
        cluster.start(survivor, Some(recovered));
        cluster
    }

    fn start(&mut self, node: Id, stored: Option<Stored<AuditOf<M>>>) {
        self.nodes.insert(node, self.replica.on_start(node, &stored, &mut Out::new()));
    }

    fn settings(&self) -> Arc<Settings> {
        self.nodes[&self.survivor].executor.settings.clone().expect("a level is never lowered")
    }

    /// Waits until the last membership change is complete, and then adds `joiner` with this role.
    fn set_role(&mut self, joiner: Id, role: MemberRole) -> Result<(), String> {
        let is_complete = |this: &Self| this.nodes[&this.survivor].durable.decided >= this.settings().complete_at();
        self.run_until("a membership change", is_complete)?;
        let members = vec![(self.survivor, MemberRole::Voter), (joiner, role)];
        let act = Act::ChangeMembers { based_on: self.settings().since, members };
        self.serve(self.survivor, Request::Write { session: None, act }, "a membership change")
    }

    fn serve(&mut self, node: Id, request: Request<Tagged<M::Command>, M::Query>, what: &str) -> Result<(), String> {
        let number = self.answers.len();
        let msg = Message::Request { number: number as u64, timeout_ms: 1000, request };
        self.network.messages.push_back((CLIENT, node.into(), msg));
        self.run_until(what, |this| this.answers.len() > number)?;
        match self.answers[number] {
            Outcome::Done(Done::Set { allowed: false, .. }) | Outcome::Refused(_) | Outcome::Unknown(_) => {
                Err(format!("{what} fails"))
            }
            Outcome::Done(_) | Outcome::Answer { .. } | Outcome::Passed { .. } => Ok(()),
        }
    }

    /// Runs the cluster until `is_done` holds. Election and resend timers fire only when no message
    /// is left.
    fn run_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) -> Result<(), String> {
        for _ in 0..ROUNDS_MAX {
            if !cluster::try_settle(self, |this| &mut this.network, Self::step)? {
                break;
            } else if is_done(self) {
                return Ok(());
            } else if matches!(self.nodes[&self.survivor].role, Role::Following) {
                self.step(self.survivor.into(), Input::Timeout(Timer::Election))?;
            } else {
                Vec::from_iter(self.nodes.keys().copied())
                    .into_iter()
                    .try_for_each(|node| self.step(node.into(), Input::Timeout(Timer::Resend)))?;
            }
        }
        Err(format!("{what} is never done"))
    }

    fn step(&mut self, node: usize, input: Input<MsgOf<M>, Timer>) -> Result<(), String> {
        let Some(state) = self.nodes.remove(&node.into()) else { return Ok(()) };
        let mut stepped = cluster::step(&self.replica, node.into(), Cow::Owned(state), input);
        let executor = &stepped.state.executor;
        if executor.applied > 0 && self.applied.get_or_insert_with(executor.applied, || executor.clone()) != executor {
            return Err(format!("two nodes have different states after {} slots", executor.applied));
        }
        for (_, message) in &stepped.sends {
            let Message::Accept { slot, entry, .. } = message else { continue };
            self.proposed.get_or_insert_with(*slot, || entry.clone());
        }
        let answers = self.network.send(node, &mut stepped, |message| message);
        self.answers.extend(answers.into_iter().map(|(_, outcome)| outcome));
        self.nodes.insert(node.into(), stepped.state.into_owned());
        Ok(())
    }
}
