//! One simulation run of a cluster: its nodes, the messages between them, and a queue of events in
//! the order of simulated time.

use super::ON_DISK;
use super::Time;
use super::answers::backup_of;
use super::clients::Client;
use super::disk::{Disk, Outputs};
use super::event_log::EventLog;
use super::faults::{self, Fault, FaultTarget, PendingCommit};
use super::gate::IdentityGate;
use super::invariants::Invariants;
use super::level_2::{self, Expirer};
use super::network::{self, Network};
use super::node::{Health, RunningProcess, SimulatedNode};
use super::operator::Operator;
use super::plan::{MS, Plan};
use super::scripts::Script;
use super::scripts::watchers::Auditor;
use crate::checker::{self, history::History};
use crate::outbox::Outbox;
use crate::random::Random;
use paxos::node::{Outcome as Ended, OutputRouter, Peers, ReplicaDriver, Settings};
use paxos::storage::Store;
use paxos::transport::codec;
use paxos_model::identity::Identity;
use paxos_model::mvcc::{LEVEL, Mvcc, NEWEST_LEVEL};
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::configuration::Configurations;
use paxos_model::replica::message::Message;
use paxos_runtime::node::Links;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long clients begin new requests after all faults have ended.
const LOAD_AFTER_FAULTS: Time = 300 * MS;
/// Within this time after all faults end, every node must complete a write, and all nodes must have
/// applied the same log. The time is long because a node checks a full disk for free space only
/// every 5 s.
const RECOVERY_TIMEOUT: Time = 30_000 * MS;
/// How soon the loop of a node takes up new inputs.
const LOOP_DELAY: std::ops::Range<Time> = 1..50;
/// A node that ended is started again after this time at most.
pub(super) const DOWNTIME_MAX: Time = 300 * MS;
/// If requests wait that the replica does not admit yet, the loop tries again after this time.
const ADMISSION_RETRY: Time = 50 * MS;

/// An event of the simulation. Nodes and clients are given by their numbers.
pub(super) enum Event {
    Start(usize),
    /// A frame from `src` arrives at `dst`.
    Arrive {
        src: usize,
        dst: usize,
        /// The frame's connection, in a run with identities.
        connection: Option<u64>,
        frame: Vec<u8>,
    },
    Dial(usize),
    OperatorStep,
    Iteration(usize),
    /// The disk of a node has finished a job. The second number is the incarnation that requested
    /// it.
    Disk(usize, u64),
    /// The loop of a node receives the result of a disk job. The second number is the incarnation.
    Report(usize, u64),
    /// A node checks its lease timers. The second number is the incarnation.
    Tick(usize, u64),
    Client(usize),
    Fault(Fault),
}

/// The state of a simulation run.
pub(crate) struct SimulationRun {
    pub(super) plan: Plan,
    began: Instant,
    /// `None` without flow control. Otherwise whether node 0 exchanges probes, as the others do.
    probes_all: Option<bool>,
    pub(super) now: Time,
    queue: BTreeMap<(Time, u64), Event>,
    queued: u64,
    pub(super) random: Random,
    pub(super) nodes: Vec<SimulatedNode>,
    pub(super) network: Network,
    pub(super) clients: Vec<Client>,
    pub(super) operator: Operator,
    pub(super) invariants: Invariants,
    pub(super) auditor: Auditor,
    /// The highest ballot in which a node was seen to lead.
    highest_leader_ballot: Option<Ballot>,
    /// The first slot in which the latest membership is in effect.
    members_since: Slot,
    pub(super) event_log: EventLog,
    pub(super) faults_ended: bool,
    /// When every node had done a write after the last fault.
    pub(super) recovered: Option<Time>,
    _directory: Option<tempfile::TempDir>,
}

/// A simulation run uses encrypted links if its seed is a multiple of this number and its network
/// delivers messages in order.
const ENCRYPTED_SEED_DIVISOR: u64 = 2;
/// Of this many runs, two have nodes whose stores were created for a new cluster.
const BOOTSTRAP_SEED_PERIOD: u64 = 7;

impl SimulationRun {
    #[allow(clippy::disallowed_methods, reason = "any moment will do, and there is no other way to have one")]
    pub(crate) fn new(seed: u64, plan: Plan, random: Random, event_log: EventLog) -> SimulationRun {
        let directory = plan.on_disk.then(|| tempfile::tempdir().expect("a temporary directory can be created"));
        let path = directory.as_ref().map(tempfile::TempDir::path);
        // All nodes have stores for a new cluster, or all but node 0, or none.
        let level = plan.initial_level();
        let is_initial_member = |id| {
            level == NEWEST_LEVEL
                || seed.is_multiple_of(BOOTSTRAP_SEED_PERIOD)
                || seed % BOOTSTRAP_SEED_PERIOD == 1 && id > 0
        };
        // LMDB has no ring below feature level 2, so node 0 is always in memory.
        let node = |id| {
            SimulatedNode::new(Disk::new(path.filter(|_| id > 0), id, is_initial_member(id).then_some(level), seed))
        };
        let scripts = plan.revisions.iter().flat_map(|revisions| Script::all(revisions, plan.clients, seed));
        let scripts = (0..plan.clients).map(|_| None).chain(scripts.map(Some));
        let client = |(script, number)| {
            let mut client = Client::new(number, seed);
            client.script = script;
            client
        };
        SimulationRun {
            began: Instant::now(),
            probes_all: matches!(seed % 4, 0 | 3).then_some(seed % 16 > 3),
            now: 0,
            queue: BTreeMap::new(),
            queued: 0,
            nodes: (0..plan.nodes as u64).map(node).collect(),
            network: Network::new(
                plan.nodes,
                plan.link_faults.clone(),
                seed.is_multiple_of(ENCRYPTED_SEED_DIVISOR) && plan.link_faults.ordered,
            ),
            clients: scripts.zip(0..).map(client).collect(),
            operator: Operator::default(),
            invariants: Invariants::new(plan.nodes, plan.configuration.voters().count()),
            auditor: Auditor::default(),
            highest_leader_ballot: None,
            members_since: 0,
            faults_ended: false,
            recovered: None,
            plan,
            random,
            event_log,
            _directory: directory,
        }
    }

    /// Runs the simulation to its end, and checks the result.
    pub(crate) fn simulate(&mut self) -> Result<(), String> {
        self.plan.options.validate()?;
        if self.plan.on_disk && self.plan.nodes > 1 {
            self.event_log.count(ON_DISK);
        }
        self.install();
        for node in 0..self.nodes.len() {
            let at = self.random.below(20 * MS);
            self.push(at, Event::Start(node));
        }
        for (at, fault) in faults::schedule(&self.plan, &mut self.random) {
            self.push(at, Event::Fault(fault));
        }
        for client in 0..self.clients.len() {
            let at = self.random.below(50 * MS);
            self.schedule_client(client, at);
        }
        while let Some(((at, _), event)) = self.queue.pop_first() {
            self.now = at;
            self.handle_event(event)?;
            if self.faults_ended && self.is_over() {
                return self.check_histories();
            }
            if self.now > self.plan.faults_until + RECOVERY_TIMEOUT {
                return Err(format!("progress: {}", self.describe_stall()));
            }
        }
        Err("progress: nothing more happens".into())
    }

    /// The simulated duration, the number of operations, and the record of events.
    pub(crate) fn end(self) -> (Time, u64, EventLog) {
        let count =
            |client: &Client| client.history.operations() + client.script.as_ref().map_or(0, Script::operations);
        let operations = self.clients.iter().map(count).sum::<usize>() as u64;
        (self.now, operations, self.event_log)
    }

    fn check_histories(&mut self) -> Result<(), String> {
        let mut history = History::default();
        for client in &self.clients {
            history.merge(client.history.clone());
        }
        // As a read of every key, the final state shows an answered write that is lost.
        let last = self.most_advanced_state().ok_or("progress: no node runs")?;
        history.backups.push(backup_of(0, self.now..self.now, last)?);
        for (name, verdict) in checker::check_history(&history, true) {
            verdict.map_err(|why| format!("{name}: {why}"))?;
        }
        self.check_scripts()
    }

    pub(super) fn push(&mut self, at: Time, event: Event) {
        self.queued += 1;
        self.queue.insert((at.max(self.now), self.queued), event);
    }

    /// Schedules the client's next action for time `at`. An earlier answer reschedules it.
    pub(super) fn schedule_client(&mut self, client: usize, at: Time) {
        self.clients[client].next = Some(at);
        self.push(at, Event::Client(client));
    }

    pub(super) fn instant(&self) -> Instant {
        self.began + Duration::from_micros(self.now)
    }

    fn handle_event(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Start(node) => self.start(node),
            Event::Arrive { src, dst, connection, frame } => {
                self.arrive(src, dst, connection, &frame);
                Ok(())
            }
            Event::Dial(node) => self.dial(node),
            Event::OperatorStep => self.run_operator(),
            Event::Iteration(node) => self.iterate(node),
            Event::Disk(node, process) => self.run_disk_job(node, process),
            Event::Report(node, process) => self.complete_disk_job(node, process),
            Event::Tick(node, process) => {
                self.tick(node, process);
                Ok(())
            }
            Event::Client(client) if self.clients[client].next == Some(self.now) => self.client(client),
            Event::Client(_) => Ok(()),
            Event::Fault(fault) => self.fault(&fault),
        }
    }

    /// Starts a process of a node, from the value in its store.
    fn start(&mut self, id: usize) -> Result<(), String> {
        let seed = self.random.next_u64();
        let now = self.instant();
        let node = &mut self.nodes[id];
        if node.running.is_some() || node.is_stopped {
            return Ok(());
        }
        node.disk.file = Configurations::new(self.plan.file(id));
        node.disk.open(&mut self.event_log)?;
        let stored = node.disk.load().map_err(|error| format!("what is stored can be read: {error}"))?;
        node.disk.allow_compaction(node.disk.file.clone());
        let outbox = Arc::new(Outbox::new(self.probes_all.map(|probes_all| {
            let links = Links::default();
            for peer in (0..self.plan.nodes).filter(|peer| *peer != id) {
                links.record_connection(peer.into(), probes_all || peer.min(id) > 0);
            }
            links.into()
        })));
        let router = Arc::new(OutputRouter::new(Id::from(id), outbox.clone(), None));
        let settings = Settings {
            id: Id::from(id),
            configuration: self.plan.file(id),
            options: self.plan.options.clone(),
            inputs_max: self.plan.inputs_max,
        };
        router.start_granting(&mut node.disk, stored.as_ref());
        let driver = ReplicaDriver::new(&settings, stored, node.disk.usage(), router.clone(), seed, now);
        let (messages, requests, local_reads) = Default::default();
        node.incarnation += 1;
        if driver.applied().level() < node.level {
            self.event_log.count(if node.level > LEVEL && driver.applied().level() == LEVEL {
                "restarts that go back to level 2"
            } else if node.level >= LEVEL {
                level_2::WENT_BACK
            } else {
                "restarts that go back to level 0"
            });
        }
        let gate = node
            .identity_record
            .clone()
            .map(|saved| IdentityGate::new(Identity::start(id.into(), saved, Some(seed)), self.now));
        let job = None;
        let report = None;
        let next_iteration = None;
        let expirer = Expirer::new(now);
        let dispatcher = Default::default();
        let process = node.incarnation;
        node.running = Some(RunningProcess {
            driver,
            router,
            outbox,
            messages,
            requests,
            local_reads,
            job,
            report,
            next_iteration,
            gate,
            expirer,
            dispatcher,
        });
        if self.plan.revisions.is_some() {
            self.push(self.now, Event::Tick(id, process));
        }
        self.event_log.event(self.now, ("start", id), || format!("node {id} starts"));
        self.flush_outputs(id)?;
        self.wake(id);
        Ok(())
    }

    fn arrive(&mut self, src: usize, dst: usize, connection: Option<u64>, frame: &[u8]) {
        if self.network.is_cut(src, dst) {
            return self.event_log.count("messages cut off");
        }
        let Some(frame) = self.network.arrive(src, dst, frame) else {
            return self.event_log.count("messages of broken connections");
        };
        if self.gate(dst).and_then(|gate| gate.inbound_connection(src)) != connection {
            return self.event_log.count("messages without a connection");
        }
        let Some(body) = network::open(&frame) else { return self.event_log.count("altered messages") };
        if let Some(links) = self.nodes[dst].running.as_ref().and_then(|running| running.outbox.links()) {
            links.record_bytes_received(src.into(), body.len(), body.len(), Duration::ZERO, self.instant());
            if links.try_handle_probe_frame(src.into(), body, self.instant()) {
                return self.event_log.count("probes of links");
            }
        }
        let Some((message, report)) = codec::decode_envelope::<Mvcc>(body) else { return };
        self.event_log.event(self.now, ("arrive", src, dst, frame), || format!("{src} → {dst}: {message:?}"));
        if let Some(running) = &mut self.nodes[dst].running {
            if running.messages.len() >= self.plan.inputs_max {
                return self.event_log.count("messages too many");
            }
            running.messages.push_back((Id::from(src), message, report));
            self.wake(dst);
        }
    }

    /// Has the loop of a node run soon.
    pub(super) fn wake(&mut self, id: usize) {
        let at = self.now + self.random.within(LOOP_DELAY);
        self.wake_at(id, at);
    }

    fn wake_at(&mut self, id: usize, at: Time) {
        let node = &mut self.nodes[id];
        let at = at.max(node.paused_until);
        if let Some(running) = &mut node.running
            && running.next_iteration.is_none_or(|next_iteration| at < next_iteration)
        {
            running.next_iteration = Some(at);
            self.push(at, Event::Iteration(id));
        }
    }

    /// Runs the loop of a node once. This is what the actor thread of a real node does between two
    /// waits.
    fn iterate(&mut self, id: usize) -> Result<(), String> {
        let time = self.now;
        let now = self.instant();
        let node = &mut self.nodes[id];
        let Some(running) = node.running.as_mut().filter(|running| running.next_iteration == Some(time)) else {
            return Ok(());
        };
        running.next_iteration = None;
        if node.paused_until > time {
            let until = node.paused_until;
            self.event_log.count("iterations put off by a pause");
            self.wake_at(id, until);
            return Ok(());
        }
        let snapshot_before = running.driver.status().snapshot;
        let installed = running.drain(now);
        running.driver.run_timers(now);
        let job = running.driver.next_disk_job(now);
        if installed {
            self.event_log.count("snapshots installed");
        } else if running.driver.status().snapshot != snapshot_before {
            self.event_log.count("snapshots taken");
        }
        let busy = running.driver.has_own() && !running.driver.is_stalled();
        let wake = running.driver.next_wake().map(|at| at.saturating_duration_since(self.began));
        let wake = wake.map(|at| at.as_nanos().div_ceil(1000) as Time);
        // Requests that the replica does not admit yet do not wake the loop by themselves.
        let retry = (!running.requests.is_empty()).then_some(time + ADMISSION_RETRY);
        let next = [wake, retry].into_iter().flatten().min();
        let process = node.incarnation;
        let commit_slowdown = node.commit_slowdown;
        if let Some(job) = job {
            running.job = Some(job);
            let at = time + self.random.within(self.plan.commit.clone()) * commit_slowdown;
            self.push(at, Event::Disk(id, process));
        }
        self.event_log.event(time, ("turn", id), || format!("node {id} goes on"));
        self.flush_outputs(id)?;
        if busy {
            self.wake(id);
        } else if let Some(next) = next {
            self.wake_at(id, next.max(time + 1));
        }
        Ok(())
    }

    /// Returns node `id` if it can handle an event that was scheduled for its process number
    /// `process`. Returns `None` if that process has ended or is paused. For a paused process, the
    /// event is rescheduled for the end of the pause.
    pub(super) fn node_if_awake(
        &mut self,
        id: usize,
        process: u64,
        event: fn(usize, u64) -> Event,
    ) -> Option<&mut SimulatedNode> {
        if self.nodes[id].incarnation != process || self.nodes[id].running.is_none() {
            return None;
        }
        if self.nodes[id].paused_until > self.now {
            let until = self.nodes[id].paused_until;
            self.push(until, event(id, process));
            return None;
        }
        Some(&mut self.nodes[id])
    }

    /// Does the work of the disk thread of a real node.
    fn run_disk_job(&mut self, id: usize, process: u64) -> Result<(), String> {
        let now = self.instant();
        let Some(SimulatedNode { disk, running: Some(running), .. }) = self.node_if_awake(id, process, Event::Disk)
        else {
            return Ok(());
        };
        let job = running.job.take().expect("the disk is done with what it was asked");
        let to_save = job.saves().cloned();
        disk.outputs = Some(Outputs::new(running.outbox.clone(), running.router.clone()));
        let report = job.run(disk, &running.router, &|| now);
        disk.outputs = None;
        if disk.output_before_commit {
            return Err(format!("durable before visible: node {id} sends or answers before it has stored {to_save:?}"));
        }
        let (kind, committed) = match &report.outcome {
            Ended::Committed(_, value) => ("commits", Some(value.clone())),
            Ended::Full { .. } => ("commits without space", None),
            Ended::Failed(_) => ("failed commits", disk.committed.clone()),
            Ended::Probed { .. } => ("probes for space", None),
        };
        if let Ended::Committed(_, value) = &report.outcome
            && disk.committed.as_ref() != Some(value)
        {
            return Err(format!("what was committed is stored: {value:?}, and not {:?}", disk.committed));
        }
        running.report = Some(report);
        self.nodes[id].disk.count_events(&mut self.event_log);
        self.event_log.count(kind);
        self.event_log.event(self.now, (kind, id), || format!("disk of node {id}: {kind}"));
        if let Some(value) = committed {
            self.invariants.committed(id, &value)?;
        }
        self.flush_outputs(id)?;
        let at = self.now + self.random.within(LOOP_DELAY);
        self.push(at, Event::Report(id, process));
        Ok(())
    }

    /// Passes the result of a disk job to the loop of a node.
    fn complete_disk_job(&mut self, id: usize, process: u64) -> Result<(), String> {
        let now = self.instant();
        let Some(SimulatedNode { running: Some(running), .. }) = self.node_if_awake(id, process, Event::Report) else {
            return Ok(());
        };
        let report = running.report.take().expect("the disk reports each job once");
        let stops = running.driver.handle_disk_completion(report, now);
        self.event_log.event(self.now, ("report", id), || format!("node {id} hears of its disk"));
        if stops.is_err() {
            close_clients(&mut self.nodes[id]);
            self.flush_outputs(id)?;
            return self.shut_down_and_restart(id);
        }
        self.flush_outputs(id)?;
        self.wake(id);
        Ok(())
    }

    /// Sends a node's outgoing messages, delivers its answers to clients, and checks the
    /// invariants.
    pub(super) fn flush_outputs(&mut self, id: usize) -> Result<(), String> {
        self.sync_identity(id)?;
        let Some(running) = &mut self.nodes[id].running else { return Ok(()) };
        let mut bodies = running.outbox.take_probes();
        let sent = running.outbox.take();
        let report = running.outbox.report();
        let status = running.driver.status();
        if status.role == "leader" && self.highest_leader_ballot < Some(status.ballot) {
            self.highest_leader_ballot = Some(status.ballot);
            self.event_log.count("leaders");
        }
        let settings = running.driver.applied().settings.as_ref();
        let members_since = settings.map_or(0, |settings| settings.configurations.latest().0);
        if members_since > self.members_since {
            self.members_since = members_since;
            self.event_log.count("changes of the members");
        }
        self.invariants.applied(id, running.driver.applied())?;
        if status.level >= LEVEL && !self.auditor.has_begun() {
            let is_bootstrapped =
                self.plan.initial_level() == NEWEST_LEVEL && settings.is_some_and(|settings| settings.since == 1);
            self.event_log.count(if is_bootstrapped { level_2::BOOTSTRAPPED } else { level_2::RAISED });
        }
        self.auditor.observe(id, &running.driver.applied().machine, self.now);
        if running.dispatcher.newest().is_some() {
            running.dispatcher.advance(&running.driver.applied().clone().into());
        }
        for (dst, message) in sent {
            self.invariants.sent(id, &message)?;
            match message {
                Message::Part { .. } => self.event_log.count("parts of snapshots"),
                Message::Decided { .. } => self.event_log.count("answers to a fetch"),
                Message::Prepare { .. } => self.event_log.count("prepares"),
                Message::Forward { .. } => self.event_log.count("forwards"),
                _ => {}
            }
            bodies.extend(network::encode(&message, report).map(|body| (dst, body)));
        }
        for (dst, body) in bodies {
            let dst = usize::from(dst);
            let connection = self.gate(id).map(|gate| gate.outbound_connection(dst));
            if dst < self.nodes.len() && connection != Some(None) {
                for (at, frame) in self.network.carry(id, dst, &body, self.now, &mut self.random, &mut self.event_log) {
                    self.push(at, Event::Arrive { src: id, dst, connection: connection.flatten(), frame });
                }
            }
        }
        // The decision that raises the level is saved lazily, so a crash right after it can undo
        // it. Provoke that case.
        let node = &mut self.nodes[id];
        if std::mem::replace(&mut node.level, status.level) < status.level
            && (node.identity_record.is_some() || status.level >= LEVEL)
            && self.now < self.plan.faults_until
            && self.random.percent(25)
        {
            self.push(self.now, Event::Fault(Fault::Crash(FaultTarget::Node(id), PendingCommit::Nothing)));
        }
        self.deliver_answers(id)
    }

    /// Whether clients begin no further requests.
    pub(super) fn is_winding_down(&self) -> bool {
        let is_raised = self.plan.revisions.is_none() || self.auditor.has_begun();
        self.faults_ended && is_raised && self.now > self.plan.faults_until + LOAD_AFTER_FAULTS
    }

    fn is_over(&self) -> bool {
        let idle = |client: &Client| {
            client.task.is_none() && client.next_probed_node.is_none_or(|node| node >= self.nodes.len())
        };
        let mut scripts = self.clients.iter().filter_map(|client| client.script.as_ref());
        self.is_winding_down()
            && self.clients.iter().all(idle)
            && scripts.all(|script| script.has_ended)
            && self.check_agreement().is_ok()
    }

    /// Returns an error unless all healthy nodes run and have applied the same log.
    fn check_agreement(&self) -> Result<(), String> {
        let mut first: Option<Slot> = None;
        for (id, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.health == Health::Healthy) {
            let running = node.running.as_ref().ok_or_else(|| format!("node {id} is down"))?;
            let status = running.driver.status();
            if status.applied != status.decided || first.is_some_and(|first| first != status.applied) {
                return Err(format!("node {id} is at {status:?}, and another has applied {first:?}"));
            }
            first = Some(status.applied);
        }
        Ok(())
    }

    fn describe_stall(&self) -> String {
        let describe = |client: &Client| {
            client.task.as_ref().map(|task| format!("client {} is at {:?}", client.number, task.request))
        };
        let probes = self
            .clients
            .iter()
            .filter_map(|client| client.next_probed_node)
            .map(|node| format!("{node} nodes did a write"));
        let clients = self.clients.iter().filter_map(describe);
        let statuses =
            self.nodes.iter().map(|node| format!("{:?}", node.running.as_ref().map(|running| running.driver.status())));
        let operator_step =
            self.operator.operator_steps.front().map(|operator_step| format!("the operator is at {operator_step:?}"));
        let records = self.nodes.iter().filter_map(|node| Some(format!("{:?}", node.identity_record.as_ref()?)));
        let parts = operator_step.into_iter().chain(probes).chain(clients).chain(self.check_agreement().err());
        let parts: Vec<String> = parts.chain(statuses).chain(records).collect();
        format!("{} s after the last fault {}", RECOVERY_TIMEOUT / MS / 1000, parts.join("; "))
    }
}

/// Refuses all waiting requests, as a node does that stops by itself.
fn close_clients(node: &mut SimulatedNode) {
    if let Some(running) = &node.running {
        running.router.clients().close();
    }
}
