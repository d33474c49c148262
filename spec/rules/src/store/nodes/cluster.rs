//! The nodes and their network, and the effect of each step.

use super::chosen::Chosen;
use super::clients::Clients;
use super::disk::{Disk, UNLIMITED_CREDIT, VALUE_BYTES};
use super::goals::{Goal, Survivor};
use super::host::{ALL_NODES, Host, NodeSet};
use super::leases::LeaseAccounts;
use super::step::{Ask, Group, Route, Step, members};
use super::{ALL_RULES, witness};
use crate::scopes::coarse::{Coarse, CoarseScope};
use crate::scopes::identity::{Event, Findings};
use crate::scopes::space::{SpaceModel, salted};
use paxos_consensus::identity::Participation;
use paxos_consensus::node::{ClientAnswer, DiskJobEnd, Dropped, Node, Ready, Released};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::free_space::Report;
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::{Message, MessageOf};
use paxos_consensus::replica::{Options, Replica, Timer};
use paxos_store::delegation::Ticket;
use paxos_store::lease_quorum::{Question, VoterAnswer};
use paxos_store::{Mvcc, NEWEST_LEVEL};
use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::mem::take;
use std::sync::Arc;

/// A group counts as idle after this many resend ticks.
const TICKS: usize = 3;
/// Nodes that take more than this many steps in a row are assumed never to stop.
pub(in crate::store) const STEPS_MAX: usize = 5000;
/// How much later a timer is due again if the node has dropped it.
const DROPPED_TIMER_DELAY_MS: u64 = 100;

/// What is fixed in a cluster.
#[derive(Clone, Debug)]
pub struct Setup {
    pub(super) nodes: usize,
    pub(super) options: Options,
    /// Whether batches and rounds of reads overlap, as they do on slow links.
    pub(super) overlaps: bool,
    pub(super) credit_bytes: u64,
    /// The number of values that fit on the last node's disk, if it is small.
    pub(super) small_disk: Option<usize>,
    pub(super) goal: Goal,
    pub(super) detail: Detail,
}

/// How much of a cluster the Explorer shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detail {
    Nothing,
    /// The findings of each step have its messages and answers.
    Events,
    /// In addition, each message, commit and flush is a step that can be chosen.
    SingleSteps,
}

#[derive(Clone, Debug, Hash)]
pub(in crate::store) enum Frame {
    Paxos(MessageOf<Mvcc>, Report),
    Question(Ticket, Question),
    Answer(Ticket, VoterAnswer),
}

#[derive(Clone, Debug, Hash)]
pub(in crate::store) struct Envelope {
    pub(in crate::store) from: usize,
    pub(in crate::store) to: usize,
    pub(in crate::store) frame: Frame,
}

/// The nodes, their network, and what the checks remember.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub(super) setup: Arc<Setup>,
    pub(in crate::store) hosts: Vec<Host>,
    pub(in crate::store) network: VecDeque<Envelope>,
    /// The time in milliseconds. All clocks agree.
    pub(super) now: u64,
    restarts: u64,
    pub(super) chosen: Chosen,
    pub(super) clients: Clients,
    pub(super) leases: LeaseAccounts,
    pub(super) survivor: Survivor,
    /// The answers of the nodes, with the node and the request's number, if a caller takes them.
    pub(in crate::store) answers: Option<Vec<(usize, u64, ClientAnswer<Mvcc>)>>,
    /// The results of checking the current step so far.
    pub(in crate::store) findings: Findings,
}

impl Envelope {
    pub(super) fn route(&self) -> Route {
        let kind = match &self.frame {
            Frame::Paxos(message, _) => message.properties().name,
            Frame::Question(..) => "Question",
            Frame::Answer(..) => "Answer",
        };
        Route { from: self.from, to: self.to, kind }
    }
}

impl Setup {
    pub(super) fn replica(&self) -> Replica<Mvcc> {
        let mut replica = Replica::new(Configuration::of_voters(self.nodes), self.options.clone());
        replica.bootstrap_horizon = Some(self.options.horizon);
        replica
    }
}

fn node_set(group: Group) -> NodeSet {
    members(group).fold(0, |set, node| set | 1 << node)
}

impl Coarse for Cluster {
    type HostConfig = Setup;
    type Action = Step;
    const STEPS: &'static str = "coarse steps";

    /// A scope puts the property of its goal in this place.
    fn properties() -> Vec<&'static str> {
        vec![ALL_RULES]
    }

    fn new(setups: &[Setup]) -> Cluster {
        let setup = &setups[0];
        let founder = |node: usize| (setup.replica(), Durable::of_initial_member_at(7 << node << 40, NEWEST_LEVEL));
        Cluster::start(setup.clone(), (0..setup.nodes).map(founder).collect())
    }

    fn apply(&mut self, step: &Step) -> Findings {
        self.take(step);
        self.witness(ALL_RULES, self.setup.detail != Detail::Nothing);
        take(&mut self.findings)
    }

    fn free_steps(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        if self.setup.detail == Detail::SingleSteps {
            self.hosts.iter().enumerate().for_each(|(at, host)| host.list_work(at, &mut steps));
            let mut routes = Vec::new();
            for route in self.network.iter().map(Envelope::route) {
                if !routes.contains(&route) {
                    routes.push(route);
                }
            }
            steps.extend(routes.into_iter().flat_map(|route| [Step::Deliver(route), Step::Lose(route)]));
        }
        steps
    }

    fn model(scope: &CoarseScope<Self>) -> SpaceModel {
        scope.model()
    }

    fn check_recovery(&self, _: &[usize]) -> Findings {
        self.clone().check_goal()
    }

    fn fingerprint(&self) -> u64 {
        self.salted(0)
    }

    fn salted(&self, salt: u64) -> u64 {
        salted(salt, self)
    }

    fn show(&self) -> String {
        format!("{:#?}", self.hosts)
    }
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.hosts, &self.network, self.now, &self.chosen, &self.clients, &self.leases, &self.survivor).hash(hasher);
    }
}

impl Cluster {
    fn start(setup: Setup, nodes: Vec<(Replica<Mvcc>, Durable<Mvcc>)>) -> Cluster {
        let start = |(node, (replica, stored)): (usize, _)| {
            Host::start(node.into(), replica, Disk::new(node, stored, &setup), setup.overlaps, 0, 0)
        };
        let hosts = Vec::from_iter(nodes.into_iter().enumerate().map(start));
        Cluster {
            network: VecDeque::new(),
            now: 0,
            restarts: 0,
            chosen: Chosen::beginning_with(&hosts[0].node.state().executor),
            clients: Clients::new(setup.nodes),
            leases: LeaseAccounts::default(),
            survivor: Survivor::default(),
            answers: None,
            findings: Findings::default(),
            setup: setup.into(),
            hosts,
        }
    }

    /// Starts these nodes on large disks, for a caller that has its own clients. It must take the
    /// `answers`.
    pub(in crate::store) fn of_nodes(nodes: Vec<(Replica<Mvcc>, Durable<Mvcc>)>) -> Cluster {
        let setup = Setup {
            nodes: nodes.len(),
            options: nodes[0].0.options.clone(),
            overlaps: false,
            credit_bytes: UNLIMITED_CREDIT,
            small_disk: None,
            goal: Goal::Nothing,
            detail: Detail::Nothing,
        };
        Cluster { answers: Some(Vec::new()), ..Cluster::start(setup, nodes) }
    }

    /// The node with the number `at`.
    pub fn node(&self, at: usize) -> &Node<Mvcc> {
        &self.hosts[at].node
    }

    pub(super) fn require(&mut self, holds: bool, why: impl FnOnce() -> String) {
        if !holds {
            self.findings.violated.entry(ALL_RULES).or_insert_with(why);
        }
    }

    pub(super) fn witness(&mut self, name: &'static str, is_reached: bool) {
        self.findings.seen.extend(is_reached.then_some(name));
    }

    pub(in crate::store) fn take(&mut self, step: &Step) {
        match *step {
            Step::Ask(at, ref ask) => self.ask(at, ask),
            Step::Deliver(route) => self.remove_message(route).into_iter().for_each(|it| self.deliver(it)),
            Step::Repeat(route) => {
                if let Some(envelope) = self.remove_message(route) {
                    self.network.push_back(envelope.clone());
                    self.deliver(envelope);
                }
            }
            Step::Lose(route) => drop(self.remove_message(route)),
            Step::DeliverOwn(at) => _ = self.deliver_own(at),
            Step::TimeOut(at) => {
                if let Some(&number) = self.hosts[at].waiting.keys().next() {
                    self.witness(witness::TIMED_OUT, true);
                    self.take_answer(at, number, &ClientAnswer::at_deadline(true));
                }
            }
            Step::Fire(at, ref timer) => self.fire(at, timer),
            Step::Poll(at) => _ = self.poll(at, false),
            Step::Probe(at) => _ = self.poll(at, true),
            Step::FinishJob(at) => _ = self.finish_job(at),
            Step::Complete(at) => _ = self.complete(at),
            Step::Pass(ms) => {
                self.now += ms;
                self.hosts.iter_mut().for_each(|host| host.environment.now += ms);
            }
            Step::TickLeases(at) => self.tick_leases(at),
            Step::GiveUp(at) => self.end_oldest_round(at),
            Step::Measure(at, ref measured) => self.hosts[at].environment.measured = measured.as_deref().copied(),
            Step::Limit(at, is_tight) => self.limit(at, is_tight),
            Step::Exclude(at, is_excluded) => {
                let Host { node, environment, .. } = &mut self.hosts[at];
                node.set_participation(
                    if is_excluded { Participation::Excluded } else { Participation::Full },
                    environment,
                );
                self.check_steps(at);
            }
            Step::Restart(at) => self.restart(at, self.setup.replica()),
            Step::Fill(at) => self.hosts[at].disk.fill(),
            Step::FailWrites(at, fails) => self.hosts[at].disk.fails_writes = fails,
            Step::Free(at) => self.hosts[at].disk.give_ample_space(),
            Step::ThreePuts(at) => (0..3).for_each(|_| self.ask(at, &Ask::Put("k", 0))),
            Step::Snapshot(at) => {
                let measured = RuntimeMeasurements { takes_snapshot: true, tail: Some(0), ..Default::default() };
                self.hosts[at].environment.measured = Some(measured);
                self.fire(at, &Timer::Resend);
                self.hosts[at].environment.measured = None;
                self.work_alone(at);
            }
            Step::Among(group, ref step) => self.among(group, step),
            Step::Run(group) => self.run(group),
            Step::Elect(group) => self.elect(group),
            Step::Serve(group, ref ask) => _ = self.serves(group, ask),
        }
    }

    fn remove_message(&mut self, route: Route) -> Option<Envelope> {
        let is_selected = |it: &Envelope| (it.from, it.to) == (route.from, route.to) && it.route() == route;
        self.network.remove(self.network.iter().position(is_selected)?)
    }

    fn deliver(&mut self, Envelope { from, to, frame }: Envelope) {
        if self.setup.detail != Detail::Nothing {
            self.findings.events.push(Event::Message([from, to]));
        }
        match frame {
            Frame::Paxos(message, report) => {
                let Host { node, environment, .. } = &mut self.hosts[to];
                let result = node.on_message(from.into(), message, Some(report), environment);
                self.witness(witness::STEP_UNDONE, result == Err(Dropped::NoSpace));
                self.check_steps(to);
            }
            Frame::Question(ticket, question) => {
                let answer = self.answer_question(to, &question);
                self.network.push_back(Envelope { from: to, to: from, frame: Frame::Answer(ticket, answer) });
            }
            Frame::Answer(ticket, answer) => self.count_answer(to, ticket, from, answer),
        }
    }

    fn deliver_own(&mut self, at: usize) -> bool {
        let Some(message) = self.hosts[at].node.own_messages().next().cloned() else { return false };
        self.check_message(at, &message);
        let Host { node, environment, .. } = &mut self.hosts[at];
        node.deliver_own_message(environment);
        self.check_steps(at);
        true
    }

    fn fire(&mut self, at: usize, timer: &Timer) {
        let Host { node, environment, .. } = &mut self.hosts[at];
        if environment.timers.remove(timer).is_some() && node.on_timer(timer.clone(), environment).is_err() {
            environment.timers.insert(timer.clone(), self.now + DROPPED_TIMER_DELAY_MS);
        }
        self.check_steps(at);
    }

    /// Returns whether the node had anything to release or to commit.
    fn poll(&mut self, at: usize, is_probe_due: bool) -> bool {
        let host = &mut self.hosts[at];
        let Ready { released, job } = host.node.poll(is_probe_due);
        let has_work = released.count > 0 || job.is_some();
        if job.is_some() {
            let is_idle = std::mem::replace(&mut host.job, job).is_none() && host.completion.is_none();
            self.require(is_idle, || format!("node {at} begins a job while its disk is busy"));
        }
        self.send(at, released);
        has_work
    }

    fn finish_job(&mut self, at: usize) -> bool {
        let host = &mut self.hosts[at];
        let Some(job) = host.job.take() else { return false };
        let Ok(DiskJobEnd { released, completion }) = job.run(&mut host.disk);
        host.completion = Some(completion);
        self.findings.seen.extend(host.disk.witnessed.take());
        self.send(at, released);
        true
    }

    fn complete(&mut self, at: usize) -> bool {
        let Host { node, environment, completion, .. } = &mut self.hosts[at];
        let Some(completion) = completion.take() else { return false };
        let may_wait = completion.is_committed() && !completion.is_urgent();
        let own_messages = node.own_messages().len();
        node.on_completion(completion, environment);
        let has_work = node.own_messages().len() != own_messages;
        self.require(!(may_wait && has_work), || format!("node {at} is not woken for a message to itself"));
        self.check_steps(at);
        true
    }

    fn send(&mut self, at: usize, released: Released<Mvcc>) {
        let Host { node, disk, .. } = &self.hosts[at];
        let report = Report { free_at_quorum: node.report().free_at_quorum, ..disk.grant.report };
        for (to, message) in released.messages {
            if let Message::Reply { number, outcome } = message {
                self.take_answer(at, number, &ClientAnswer::Outcome(outcome));
            } else {
                self.check_message(at, &message);
                self.network.push_back(Envelope { from: at, to: to.into(), frame: Frame::Paxos(message, report) });
            }
        }
    }

    fn limit(&mut self, at: usize, is_tight: bool) {
        let usual = self.setup.options.clone();
        let node = &mut self.hosts[at].node;
        node.limit_free_space(if is_tight { VALUE_BYTES as u64 } else { u64::MAX });
        node.set_options(if is_tight { Options { window_bytes_max: 1, tail_bytes: 0, ..usual } } else { usual });
    }

    pub(in crate::store) fn restart(&mut self, at: usize, replica: Replica<Mvcc>) {
        self.restarts += 1;
        let disk = self.hosts[at].disk.clone();
        self.hosts[at] = Host::start(at.into(), replica, disk, self.setup.overlaps, self.now, self.restarts);
        self.clients.last_done[at] = 0;
        self.check_steps(at);
        if at == 0 {
            self.survivor.record_restart();
        }
    }

    /// Checks the steps that the replica of node `at` has just taken.
    pub(super) fn check_steps(&mut self, at: usize) {
        let is_excluded = self.hosts[at].node.participation() == Participation::Excluded;
        for note in take(&mut self.hosts[at].environment.steps) {
            let takes_part = note.is_tick || !matches!(note.message, "" | "Request");
            self.require(!(is_excluded && takes_part), || format!("node {at} is fenced, and takes part"));
            self.require(note.excess.is_none(), || format!("node {at} {}", note.excess.as_deref().unwrap_or_default()));
            self.chosen.record_reads(&note.reads);
            if note.has_applied {
                self.check_applied(at);
            }
            let has_installed = note.has_applied && note.message == "Part";
            self.witness(witness::BY_SNAPSHOT, has_installed);
            self.witness(witness::IN_MEMORY, has_installed && !note.has_saved);
            self.witness(witness::VALUE_DROPPED, note.has_dropped_operations);
            if at == 0 && self.setup.goal == Goal::RecoveryKeepsServed {
                self.check_step_of_survivor(&note);
            }
        }
        if take(&mut self.hosts[at].environment.has_interrupted) {
            for number in Vec::from_iter(self.hosts[at].waiting.keys().copied()) {
                self.witness(witness::INTERRUPTED, true);
                self.take_answer(at, number, &ClientAnswer::Interrupted);
            }
        }
    }

    /// Does what node `at` can do without its peers and timers. Returns whether there was anything.
    pub(in crate::store) fn work_alone(&mut self, at: usize) -> bool {
        let mut has_worked = false;
        while self.complete(at) || self.finish_job(at) || self.poll(at, false) || self.deliver_own(at) {
            has_worked = true;
        }
        has_worked
    }

    /// Returns the next step of an exchange within `group`: the oldest message arrives or is lost.
    /// If none is left, a flush timer fires.
    pub(in crate::store) fn next_in_exchange(&self, group: Group) -> Option<Step> {
        let Some(route) = self.network.front().map(Envelope::route) else {
            return Some(Step::Fire(self.hosts.iter().position(|host| host.is_due(&Timer::Flush))?, Timer::Flush));
        };
        let arrives = node_set(group) >> route.from & node_set(group) >> route.to & 1 == 1;
        Some(if arrives { Step::Deliver(route) } else { Step::Lose(route) })
    }

    fn settle(&mut self, group: Group) {
        (0..self.hosts.len()).for_each(|at| _ = self.work_alone(at));
        for _ in 0..STEPS_MAX {
            if !self.findings.violated.is_empty() {
                return;
            }
            let Some(step) = self.next_in_exchange(group) else { return };
            self.take(&step);
            self.work_alone(step.node());
        }
        self.require(false, || "the nodes never stop sending".into());
    }

    /// Lets the nodes repeat their messages only to `group`, or with `None` to all.
    pub(in crate::store) fn set_reachable(&mut self, group: Option<Group>) {
        self.hosts.iter_mut().for_each(|host| host.environment.reachable = group.map_or(ALL_NODES, node_set));
    }

    fn among(&mut self, group: Group, step: &Step) {
        self.set_reachable(Some(group));
        self.take(step);
        self.settle(group);
        self.set_reachable(None);
    }

    pub(in crate::store) fn run(&mut self, group: Group) {
        self.settle(group);
        for at in (0..TICKS).flat_map(|_| members(group)) {
            // No time passes here, so this is the only chance of a flush that was dropped.
            self.fire(at, &Timer::Flush);
            self.among(group, &Step::Fire(at, Timer::Resend));
        }
    }

    pub(in crate::store) fn elect(&mut self, group: Group) {
        let Some(candidate) = members(group).next() else { return };
        // A rival's ballot may be higher at first.
        for _ in 0..3 {
            if !self.hosts[candidate].leads() {
                self.fire(candidate, &Timer::Election);
                self.run(group);
            }
        }
    }

    /// Returns whether the first node of `group` carries out `ask`.
    pub(super) fn serves(&mut self, group: Group, ask: &Ask) -> bool {
        let Some(at) = members(group).next() else { return false };
        let number = self.hosts[at].last_request + 1;
        self.among(group, &Step::Ask(at, ask.clone()));
        if self.hosts[at].waiting.contains_key(&number) {
            self.run(group);
        }
        self.clients.last_done[at] >= number
    }
}
