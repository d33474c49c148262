//! The order of events in a random run. Time passes in rounds of one resend interval.
//!
//! Periods of faults alternate with calm periods, in which some majority runs undisturbed. Every
//! step is checked, and so is the state after each round. `progress` is checked only at the end of
//! a calm period, because it allows too few rounds for the backlog that faults leave here.

use super::clients::Clients;
use super::cluster::{Checked, Cluster, Envelope};
use super::features::{FAULT_DRAWS, Features, NODES, ShortRun};
use super::nearby;
use super::operator::Operator;
use super::workload::Workload;
use super::{Draw, LOST, PROGRESS, RETURNED, WIPED};
use crate::collections::VecSet;
use crate::engine::Random;
use crate::properties::participants::{MsgOf, Stored};
use crate::scopes::prefix::Broken;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{Role, Timer};
use paxos_consensus::trace::Input;
use std::collections::BTreeSet;
use std::mem::{Discriminant, discriminant, take};

const CALM_ROUNDS: usize = 25;
/// The maximum number of delayed messages.
const LATE_MAX: usize = 48;
/// The maximum number of message hops in one round.
const HOPS_MAX: usize = 40;
/// No further round of faults begins after this many slots, because the properties read the whole
/// log.
const SLOTS_MAX: usize = 320;

pub(super) struct Schedule<'a, M: Workload> {
    features: &'a Features<M>,
    pub(super) cluster: Cluster<M>,
    clients: Clients,
    operator: Operator<M>,
    /// The links that carry nothing, from one node to another.
    cut: VecSet<(usize, usize)>,
    /// A kind of message that does not reach these nodes.
    filtered: Option<(Discriminant<MsgOf<M>>, BTreeSet<usize>)>,
    late: Vec<Envelope<M>>,
}

impl<'a, M: Workload> Schedule<'a, M> {
    pub(super) fn new(features: &'a Features<M>, random: Random) -> Result<Self, Box<Broken<M>>> {
        let cluster = Cluster::new(&features.scope, random)?;
        let clients = Clients::new(features.short.map_or(2, |short| short.clients));
        let operator = Operator::new(&cluster);
        Ok(Schedule { features, cluster, clients, operator, cut: VecSet::new(), filtered: None, late: Vec::new() })
    }

    pub(super) fn run(&mut self) -> Checked {
        // Raising the level needs every member, which faults seldom allow. So most runs begin
        // calmly.
        for _ in 0..self.cluster.random.pick(&[0, CALM_ROUNDS, CALM_ROUNDS, CALM_ROUNDS]) {
            if !self.operator.is_ready(self.features) {
                self.operator.act(&mut self.cluster, self.features)?;
                self.round(HOPS_MAX, 0)?;
            }
        }
        match self.features.short {
            Some(short) => self.run_short(short),
            None => self.run_long(),
        }
    }

    fn run_short(&mut self, short: ShortRun) -> Checked {
        self.cluster.varies = self.features.varies;
        let rounds = 10 + self.cluster.random.next_below(30);
        let searched_round = self.cluster.random.next_below(rounds);
        for round in 0..rounds {
            self.round_of_faults()?;
            if round == searched_round {
                nearby::search(&mut self.cluster, &self.late, short.search_depth)?;
            }
        }
        if self.cluster.random.one_in(4) { self.calm() } else { Ok(()) }
    }

    fn run_long(&mut self) -> Checked {
        for _ in 0..1 + self.cluster.random.next_below(2) {
            self.cluster.varies = self.features.varies;
            for _ in 0..10 + self.cluster.random.next_below(120) {
                if self.cluster.now.record.chosen.len() < SLOTS_MAX {
                    self.round_of_faults()?;
                }
            }
            self.calm()?;
        }
        Ok(())
    }

    fn round_of_faults(&mut self) -> Checked {
        if self.cluster.random.one_in(self.features.fault_every) {
            self.fault()?;
        }
        let short = self.features.short;
        for _ in 0..short.map_or_else(|| self.cluster.random.one_in(3).into(), |short| short.client_turns) {
            self.clients.act(&mut self.cluster)?;
        }
        self.operator.act(&mut self.cluster, self.features)?;
        if !self.late.is_empty() && self.cluster.random.one_in(3) {
            let (src, dst, msg) = self.late.swap_remove(self.cluster.random.next_below(self.late.len()));
            self.cluster.deliver(src, dst, msg)?;
        }
        // With few hops the next fault finds work half done; with many the log advances.
        let hops = self.cluster.random.pick(short.map_or(&[1, 2, 3, 4, 6, HOPS_MAX], |short| short.hops));
        self.round(hops, self.features.loss)
    }

    fn round(&mut self, hops: usize, loss: usize) -> Checked {
        self.cluster.round += 1;
        for _ in 0..hops {
            self.cluster.fire_due_timers()?;
            let mut flying = take(&mut self.cluster.now.network);
            if flying.is_empty() {
                break;
            }
            flying.reverse();
            while !flying.is_empty() {
                let next = if loss > 0 { self.cluster.random.next_below(flying.len()) } else { flying.len() - 1 };
                self.carry(flying.swap_remove(next), loss)?;
            }
        }
        self.operator.observe(&mut self.cluster);
        self.cluster.check_state(&self.late)
    }

    /// Delivers a message or loses it. A copy may arrive much later in both cases.
    fn carry(&mut self, envelope: Envelope<M>, loss: usize) -> Checked {
        let src = usize::from(envelope.0);
        let dst = usize::from(envelope.1);
        let random = &mut self.cluster.random;
        let filters = |(kind, nodes): &(_, BTreeSet<usize>)| *kind == discriminant(&envelope.2) && nodes.contains(&dst);
        let is_lost = self.cut.contains(&(src, dst))
            || self.filtered.as_ref().is_some_and(filters)
            || random.next_below(100) < loss;
        if random.one_in(if is_lost { 4 } else { 40 }) {
            if self.late.len() == LATE_MAX {
                self.late.swap_remove(random.next_below(LATE_MAX));
            }
            self.late.push(envelope.clone());
        }
        let (src, dst, msg) = envelope;
        if is_lost { Ok(()) } else { self.cluster.deliver(src, dst, msg) }
    }

    /// The nodes that were ever members, and still have their disks.
    fn startable(&self) -> BTreeSet<usize> {
        (0..self.operator.numbers()).filter(|node| !self.operator.lost.contains(node)).collect()
    }

    fn fault(&mut self) -> Checked {
        let startable = self.startable();
        let cluster = &mut self.cluster;
        let leader = cluster.up.iter().copied().find(|node| matches!(cluster.state(*node).role, Role::Leading(_)));
        let any = cluster.random.pick(&Vec::from_iter(startable.iter().copied()));
        let node = leader.filter(|_| cluster.random.one_in(3)).unwrap_or(any);
        let some: BTreeSet<usize> = (0..NODES).filter(|_| cluster.random.one_in(2)).collect();
        let links = || (0..NODES).flat_map(|src| (0..NODES).map(move |dst| (src, dst))).filter(|(src, dst)| src != dst);
        match cluster.random.next_below(FAULT_DRAWS) {
            0..3 => self.heal(),
            drawn if self.features.short.is_some_and(|short| short.faults_left_out >> drawn & 1 == 1) => {}
            3..6 => {
                self.cut(links().filter(|(src, dst)| *src == node || *dst == node), format!("node {node} is cut off"))
            }
            6 => self.cut(links().filter(|(_, dst)| *dst == node), format!("node {node} hears nobody")),
            7 | 8 => {
                let across = links().filter(|(src, dst)| some.contains(src) != some.contains(dst));
                self.cut(across, format!("nodes {some:?} are cut off"));
            }
            9 if !self.late.is_empty() => {
                let kind = discriminant(&self.late[cluster.random.next_below(self.late.len())].2);
                cluster.note(format!("a kind of message does not reach nodes {some:?}"));
                self.filtered = Some((kind, some));
            }
            10 | 11 => cluster.step(any, Input::Timeout(Timer::Election))?,
            12 => cluster.deliver(NODES.into(), node.into(), Message::HandOver { to: None })?,
            13 => take(&mut self.late).into_iter().try_for_each(|(src, dst, msg)| cluster.deliver(src, dst, msg))?,
            14..17 if self.features.restarts => self.start(node)?,
            17 if self.features.restarts => {
                let removed = startable.into_iter().filter(|node| self.operator.is_removed(*node));
                removed.chain([node]).collect::<Vec<_>>().into_iter().for_each(|node| self.stop(node));
            }
            18 | 19 if self.features.wipes => self.wipe(any)?,
            _ => {}
        }
        Ok(())
    }

    fn cut(&mut self, links: impl Iterator<Item = (usize, usize)>, what: String) {
        self.cut = links.collect();
        self.cluster.note(what);
    }

    fn heal(&mut self) {
        self.filtered = None;
        self.cut(std::iter::empty(), "all links work".into());
    }

    /// Starts a node, after a crash if it runs.
    fn start(&mut self, node: usize) -> Checked {
        if self.cluster.up.insert(node) && self.operator.is_removed(node) {
            self.cluster.witnessed.insert(RETURNED);
        }
        self.cluster.step(node, Input::Start)
    }

    /// Stops a node, unless it is the last one.
    fn stop(&mut self, node: usize) {
        if self.cluster.up.len() > 1 && self.cluster.up.remove(&node) {
            self.cluster.note(format!("node {node} stops"));
        }
    }

    /// Wipes a node's disk. A node that never promised or voted starts again under its number. Any
    /// other node stays down, and the operator gives its successor a new number.
    fn wipe(&mut self, node: usize) -> Checked {
        let cluster = &mut self.cluster;
        let has_never_promised = cluster.state(node).durable.promised == Ballot::default();
        if has_never_promised && !cluster.checker.configuration.is_voter(node.into()) {
            let store = Durable::of_new_store(cluster.random.next_below(1 << 30) as u64 * 1024);
            cluster.now.hosts[node].stored = Some(Stored::new(store));
            cluster.note(format!("node {node} has a new disk"));
            cluster.witnessed.insert(WIPED);
            return self.start(node);
        }
        let others = &self.startable() - &BTreeSet::from([node]);
        if self.operator.suffice(&others) && self.cluster.up.len() > 1 && !self.operator.is_removed(node) {
            self.stop(node);
            self.operator.lost.insert(node);
            self.cluster.witnessed.insert(LOST);
        }
        Ok(())
    }

    /// Runs a set of nodes that is a quorum, without faults or new requests, and then checks
    /// `progress`.
    fn calm(&mut self) -> Checked {
        self.heal();
        self.cluster.varies = false;
        let mut nodes = self.startable();
        for _ in 0..self.cluster.random.pick(&[0, 4, 30]) {
            let fewer = &nodes - &BTreeSet::from([self.cluster.random.next_below(NODES)]);
            if self.operator.suffice(&fewer) {
                nodes = fewer;
            }
        }
        (&nodes - &self.cluster.up).into_iter().try_for_each(|node| self.start(node))?;
        (&self.cluster.up - &nodes).into_iter().for_each(|node| self.stop(node));
        (0..CALM_ROUNDS).try_for_each(|_| self.round(HOPS_MAX, 0))?;
        let members = self.cluster.up.iter().copied().filter(|node| !self.operator.is_removed(*node));
        self.cluster.witnessed.insert(PROGRESS);
        self.cluster.check_progress(&members.collect::<Vec<_>>())
    }
}
