//! `recovery`: whatever a node has stored, [`Replica::recover`] makes a working cluster of it.
//!
//! The property is judged on each stored state of each node, in the scopes whose bounds say so:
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
use super::founding;
use super::participants::{MsgOf, Stored};
use super::specified::Specified;
use crate::collections::VecMap;
use crate::engine::panic_text;
use crate::scopes::cluster::{self, Network};
use paxos_model::coverage;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::{Configuration, Role as MemberRole};
use paxos_model::replica::durable::Durable;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::message::{Act, Done, Message, Outcome, OutcomeOf, Request};
use paxos_model::replica::settings::Settings;
use paxos_model::replica::{Replica, Role, State, Timer};
use paxos_model::trace::Input;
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
/// A change is complete after twice the horizon. With a longer horizon, waiting for that would take
/// most of the time of a search.
const HORIZON_MAX: u64 = 4;

/// Says how the cluster that is recovered from what `node` has `stored` fails, if it does.
pub(crate) fn broken<M: Specified>(
    replica: &Replica<AuditOf<M>>,
    node: Id,
    stored: &Stored<AuditOf<M>>,
) -> Option<String> {
    let both = || {
        recover(replica, node, stored)?;
        let decided = Arc::new(replica.decide_votes(node, stored.clone()));
        if decided.promised < stored.promised || decided.incarnation < stored.incarnation {
            return Err("it may use a number again".into());
        }
        if stored.accepted.is_empty() { Ok(()) } else { recover(replica, node, &decided) }
    };
    let ran = coverage::unseen(|| catch_unwind(AssertUnwindSafe(both)));
    let why = ran.unwrap_or_else(|said| Err(format!("a handler panics: {}", panic_text(&*said)))).err()?;
    Some(format!("A cluster is recovered from what node {} has stored, and {why}.", usize::from(node)))
}

fn recover<M: Specified>(replica: &Replica<AuditOf<M>>, node: Id, stored: &Stored<AuditOf<M>>) -> Result<(), String> {
    let old = replica.on_start(node, &Some(stored.clone()), &mut Out::new());
    let recovered = Arc::new(replica.recover(node, Durable::clone(stored)));
    let mut cluster = Cluster::<M>::new(replica, node, recovered);
    keeps(replica, node, &old, &cluster.nodes[&node])?;

    let (command, query) = M::probe();
    let write = Request::Write { session: None, act: Act::Apply(Tagged { tag: 0, command }) };
    cluster.serve(node, write.clone(), "a write")?;
    if let Some((slot, _)) = founding::votes(stored).find(|(at, _)| cluster.proposed.get(*at) != stored.log.get(*at)) {
        return Err(format!("it does not propose the entry of its vote in slot {slot}"));
    }

    let joiner = Id::from(cluster.settings().next_number);
    cluster.start(joiner, None);
    cluster.name(joiner, MemberRole::Learner)?;
    cluster.serve(joiner, Request::Read(query), "a read at a new node")?;
    if cluster.settings().horizon <= HORIZON_MAX {
        cluster.name(joiner, MemberRole::Voter)?;
        cluster.serve(joiner, write, "a write at a new voter")?;
    }
    Ok(())
}

/// Compares the state in which the survivor starts with the one in which it would have restarted.
fn keeps<M: Specified>(
    replica: &Replica<AuditOf<M>>,
    node: Id,
    old: &State<AuditOf<M>>,
    new: &State<AuditOf<M>>,
) -> Result<(), String> {
    let settings = new.executor.settings.as_deref().ok_or("it has no settings")?;
    let file = Settings::of_file(replica.configurations.at(0), &replica.options);
    let had = old.executor.settings.as_deref().unwrap_or(&file);
    let is_alone = |(_, of): (Slot, &Configuration)| of.members.len() == 1 && of.is_voter(node);
    let applied = |state: &State<AuditOf<M>>| Executor { settings: None, ..state.executor.clone() };
    let limits = |of: &Settings| (of.level, of.horizon, of.values());
    let own = had.registered.iter().filter(|(of, _)| *of == node);
    let was = &old.durable;
    let is = &new.durable;
    let demands = [
        (settings.configurations.iter().all(is_alone), "it is not the only member"),
        (settings.complete_at() == 0, "it waits for a membership change"),
        (applied(new) == applied(old), "it has another applied state"),
        (limits(settings) == limits(had), "it has other settings"),
        (settings.since == new.executor.applied, "its settings do not date from the recovery"),
        (settings.next_number >= had.next_number.max(usize::from(node) + 1), "a number that was used is free"),
        (settings.registered.iter().eq(own), "it has other registrations than its own"),
        (is.promised >= was.promised && is.incarnation >= was.incarnation, "it may use a number again"),
        (is.arriving.is_none(), "it keeps a part of a snapshot of the old cluster"),
        (is.first() == is.decided, "it keeps entries that others would apply with the old members"),
    ];
    demands.into_iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, why)| Err(why.into()))
}

/// The new cluster. Messages to other nodes are lost.
struct Cluster<M: Specified> {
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

impl<M: Specified> Cluster<M> {
    fn new(old: &Replica<AuditOf<M>>, survivor: Id, recovered: Stored<AuditOf<M>>) -> Self {
        let mut replica = Replica::new(Configuration::of_voters(0), old.options.clone()).in_mode(old.mode());
        replica.level = old.level;
        let mut cluster = Cluster {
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

    /// Waits until the members may change, and gives `joiner` this role beside the survivor.
    fn name(&mut self, joiner: Id, role: MemberRole) -> Result<(), String> {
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
            Outcome::Done(_) | Outcome::Answer { .. } => Ok(()),
        }
    }

    /// Handles the inputs in order. Timers other than the flush timer fire when none is left.
    fn run_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) -> Result<(), String> {
        for _ in 0..ROUNDS_MAX {
            if !cluster::try_settle(self, |it| &mut it.network, Self::step)? {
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
        self.answers.extend(self.network.send(node, &mut stepped, |it| it).into_iter().map(|(_, outcome)| outcome));
        self.nodes.insert(node.into(), stepped.state.into_owned());
        Ok(())
    }
}
