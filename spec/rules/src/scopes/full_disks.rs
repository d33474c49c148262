//! Checks that full disks never block a delete. Runs the rules of
//! [`paxos_consensus::replica::free_space`] on real replicas, each with its own disk.
//!
//! Disk space is counted in values. Nothing ever frees space, which is the worst case. A disk's
//! reserve can hold the values of one space credit, and all entries without values. Another program
//! can take the rest at any time. This file applies the rules as a node's event loop does, and
//! makes no decisions itself.

use super::cluster::{self, InputOf, Network};
use super::coarse::{self, Coarse};
use super::identity::Findings;
use super::standalone::{Found, Method, StandaloneScope};
use crate::scopes::space::salted;
use FullDiskStep::{Ask, Elect, Fill, Restart, Run, Snapshot};
use paxos_consensus::kv::{Command, Kv, Put, Query};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::free_space::{FreeSpace, GrantedSpaceCredit, Report, SpaceReports};
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::{Act, Entry, Message, MessageOf, Operation, Outcome, OutcomeOf, Request};
use paxos_consensus::replica::retained::RetainedState;
use paxos_consensus::replica::{Options, Replica, Role, State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::{Actor, Id, Out};
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

pub(super) const DELETE_IS_ANSWERED: &str = "delete-is-answered";
const HELD_SPACE_USED: &str = "sometimes a value is stored in the space that was held back";
const VALUE_DROPPED: &str = "sometimes the leader drops a value for lack of credit";
const VALUE_REFUSED: &str = "sometimes a node with space refuses a value for which no quorum has any";
const RETAINED_READ: &str = "sometimes a local read is answered after a commit found no space";

const NODES: usize = 3;
const CLIENT: usize = 9;
const VALUE_BYTES: usize = 1000;
/// A space credit in bytes that covers two values, but not three.
const CREDIT: u64 = 2900;
/// The number of values that fit into the reserve. The last unit stands for all entries without
/// values.
const RESERVE: u8 = 3;
/// More values than any run writes.
const AMPLE: u8 = 40;
/// A group counts as idle after this many resend ticks.
const TICKS: usize = 3;

pub const SCOPES: [StandaloneScope; 4] = [
    StandaloneScope {
        name: "disks-fill",
        description: "Another program fills any disks while more values wait than a reserve holds.",
        bounds: "3 replicas, a scripted beginning, then 3 disks that fill, 2 bursts of 3 values and 2 coarse steps",
        method: Method::CoarseSteps,
        default: true,
        property: DELETE_IS_ANSWERED,
        explore: || {
            let moves = vec![(3, vec![Fill(0), Fill(1), Fill(2)]), (2, vec![Ask(0), Ask(1)]), (2, vec![Run("012")])];
            explore(&[], moves, &[VALUE_REFUSED, RETAINED_READ])
        },
    },
    StandaloneScope {
        name: "disks-fill-amid-faults",
        description: "The disks of two nodes are full while one is cut off or restarts, or the leader changes.",
        bounds: "3 replicas, a scripted beginning, then 2 bursts of 3 values and 3 coarse steps with faults",
        method: Method::CoarseSteps,
        default: true,
        property: DELETE_IS_ANSWERED,
        explore: || explore(&[Fill(1), Fill(2)], vec![(2, vec![Ask(0)]), (3, faults())], &[]),
    },
    StandaloneScope {
        name: "disks-fill-amid-snapshots",
        description: "Two full followers replace their logs by snapshots, while the leader has their old credit.",
        bounds: "3 replicas, a scripted beginning, then 2 snapshots, 2 bursts of 3 values and 2 coarse steps",
        method: Method::CoarseSteps,
        default: true,
        property: DELETE_IS_ANSWERED,
        explore: || {
            let moves = vec![(2, vec![Snapshot(1), Snapshot(2)]), (2, vec![Ask(0)]), (2, vec![Run("01"), Run("012")])];
            explore(&[Fill(1), Fill(2)], moves, &[])
        },
    },
    StandaloneScope {
        name: "disks-fill-longer",
        description: "As disks-fill-amid-faults, where any disk fills at any time.",
        bounds: "3 replicas, a scripted beginning, then 3 disks that fill, 2 bursts of 3 values and 3 coarse steps",
        method: Method::CoarseSteps,
        default: false,
        property: DELETE_IS_ANSWERED,
        explore: || {
            let moves = vec![(3, vec![Fill(0), Fill(1), Fill(2)]), (2, vec![Ask(0), Ask(1)]), (3, faults())];
            explore(&[], moves, &[])
        },
    },
];

fn faults() -> Vec<FullDiskStep> {
    vec![Run("0"), Run("01"), Run("012"), Elect("12"), Restart(1)]
}

fn explore(script: &[FullDiskStep], moves: Vec<(u8, Vec<FullDiskStep>)>, witnesses: &[&'static str]) -> Found {
    let witnesses = [&[HELD_SPACE_USED, VALUE_DROPPED], witnesses].concat();
    coarse::explore::<FullDiskWorld>(
        [&[Elect("012"), FullDiskStep::Begin], script].concat(),
        moves,
        (0..NODES).collect(),
        &witnesses,
    )
}

/// A coarse step. A group of nodes is written as a string of digits, such as `"012"`.
#[derive(Clone, Debug)]
enum FullDiskStep {
    Begin,
    Fill(usize),
    Ask(usize),
    Run(&'static str),
    Elect(&'static str),
    Restart(usize),
    Snapshot(usize),
}

impl fmt::Display for FullDiskStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FullDiskStep::Begin => write!(f, "each node serves a delete and a read"),
            Fill(node) => write!(f, "another program takes all free space of node {node}"),
            Ask(node) => write!(f, "clients send three values to node {node}"),
            Run(group) => write!(f, "nodes {group} exchange messages, and those to others are lost"),
            Elect(group) => write!(f, "the first of nodes {group} begins a ballot, and they exchange messages"),
            Restart(node) => write!(f, "node {node} restarts"),
            Snapshot(node) => write!(f, "node {node} replaces its whole log by a snapshot"),
        }
    }
}

#[derive(Clone, Debug, Hash)]
struct NodeWithDisk {
    state: State<Kv>,
    stored: Arc<Durable<Kv>>,
    grant: GrantedSpaceCredit,
    reports: SpaceReports,
    retained: RetainedState<Kv>,
    /// How many more values the file system has space for.
    free: u8,
    has_reserve: bool,
    /// Whether a commit has found no space. A step whose save does not fit is dropped from then on.
    is_full: bool,
    /// The number of applied slots in this process's last local read.
    shown: Option<Slot>,
}

impl NodeWithDisk {
    fn free_space(&self) -> FreeSpace {
        let held = if self.has_reserve && self.free > 0 { CREDIT } else { 0 };
        FreeSpace { held, held_max: CREDIT, free: held, is_tight: held == 0 }
    }

    /// Writes the durable state `value` to the disk. Returns false if there is no space for it.
    fn commit(&mut self, value: &Arc<Durable<Kv>>, findings: &mut Findings) -> bool {
        let has_value = |entry: &Entry<Command>| entry.operations().iter().any(is_value);
        let values = |durable: &Durable<Kv>| {
            durable.log.range(value.first()..).filter(|(_, entry)| has_value(entry)).count() as u8
        };
        let added = values(value).saturating_sub(values(&self.stored));
        let is_new =
            |(slot, entry): &(&Slot, &Entry<Command>)| has_value(entry) && self.stored.log.get(*slot) != Some(*entry);
        let is_owed = value.log.iter().filter(is_new).all(|(slot, _)| self.grant.owed_credit.covers_slot(value, *slot));
        let needs = added.max(1);
        if needs > self.free && std::mem::take(&mut self.has_reserve) {
            self.free += RESERVE;
        }
        let before = self.stored.clone();
        let fits = needs <= self.free && (is_owed || self.has_reserve);
        if fits {
            findings.seen.extend((added > 0 && !self.has_reserve).then_some(HELD_SPACE_USED));
            self.free -= added;
            self.stored = value.clone();
        }
        self.grant.renew_after_commit(&before, &self.stored, self.free_space());
        fits
    }
}

#[derive(Clone, Debug)]
struct FullDiskWorld {
    replica: Replica<Kv>,
    nodes: Vec<NodeWithDisk>,
    /// Each message carries its sender's report of free space.
    network: Network<(MessageOf<Kv>, Report)>,
    /// The last answer to a client.
    answer: Option<OutcomeOf<Kv>>,
    findings: Findings,
}

pub(super) fn is_value(operation: &Operation<Command>) -> bool {
    matches!(operation, Operation::InSession { act: Act::Apply(put), .. } if Kv::adds_data(put))
}

pub(super) fn client_request(request: Request<Command, Query>) -> InputOf<Kv> {
    Input::Deliver { src: CLIENT.into(), msg: Message::Request { number: 0, timeout_ms: 1, request } }
}

pub(super) fn write(key: &str, val: &str) -> Request<Command, Query> {
    let puts = vec![Put { key: key.into(), val: val.into(), ver: None }];
    Request::Write { session: None, act: Act::Apply(Command::Write { puts, atomic: false }) }
}

pub(super) fn members(group: &str) -> Vec<usize> {
    group.bytes().map(|digit| usize::from(digit - b'0')).collect()
}

impl FullDiskWorld {
    fn start_replica(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.state = self.replica.on_start(at.into(), &Some(node.stored.clone()), &mut Out::new());
        self.network.flushes.remove(&at);
    }

    fn step(&mut self, at: usize, input: InputOf<Kv>) {
        self.step_with(at, input, RuntimeMeasurements::default());
    }

    fn step_with(&mut self, at: usize, input: InputOf<Kv>, mut measured: RuntimeMeasurements) {
        let node = &mut self.nodes[at];
        node.reports.record_report(at.into(), node.grant.report);
        match input {
            Input::Timeout(Timer::Flush) => {
                measured.credit = node.reports.quorum_reserved_bytes_left(&self.replica, &node.state)
            }
            Input::Timeout(Timer::Resend) => {
                node.grant.report.free_at_quorum = node.reports.quorum_free_space(&self.replica, &node.state)
            }
            Input::Timeout(Timer::Election) => node.reports.forget_silent_nodes(),
            _ => {}
        }
        self.replica.set_measurements(measured);
        let mut stepped = cluster::step(&self.replica, at.into(), Cow::Owned(node.state.clone()), input);
        let state = &*stepped.state;
        if stepped.saved.is_some() && !node.commit(&state.durable, &mut self.findings) {
            if !std::mem::replace(&mut node.is_full, true) {
                node.retained.keep(state);
                self.start_replica(at);
            }
            return;
        }
        if let (Role::Leading(before), Role::Leading(after)) = (&node.state.role, &state.role) {
            let is_dropped = after.known.len() < before.known.len() && after.next > before.next;
            self.findings.seen.extend(is_dropped.then_some(VALUE_DROPPED));
        }
        let mut answers = self.network.send(at, &mut stepped, |message| (message, node.grant.report));
        self.answer = answers.pop().map(|(_, outcome)| outcome).or(self.answer.take());
        node.state = stepped.state.into_owned();
        node.retained.release(&node.state);
        if measured.credit.is_some() {
            node.reports.cache_proposal_sizes(&node.state);
        }
    }

    fn deliver(&mut self, group: &[usize]) {
        let handle = |world: &mut FullDiskWorld, to: usize, input| {
            let Input::Deliver { src, msg: (msg, report) } = input else {
                return world.step(to, Input::Timeout(Timer::Flush));
            };
            if src == to.into() || group.contains(&src.into()) && group.contains(&to) {
                if Report::goes_with::<Kv>(&msg) {
                    world.nodes[to].reports.record_report(src, report);
                }
                world.step(to, Input::Deliver { src, msg });
            }
        };
        cluster::settle(self, |world| &mut world.network, handle);
    }

    fn run(&mut self, group: &[usize]) {
        self.deliver(group);
        for at in group.repeat(TICKS) {
            self.step(at, Input::Timeout(Timer::Resend));
            self.deliver(group);
        }
    }

    fn elect(&mut self, group: &[usize]) {
        // A rival's ballot may be higher at first.
        for _ in 0..3 {
            if !matches!(self.nodes[group[0]].state.role, Role::Leading(_)) {
                self.step(group[0], Input::Timeout(Timer::Election));
                self.run(group);
            }
        }
    }

    /// Whether `request` is answered while all nodes reach each other.
    fn serves(&mut self, at: usize, request: Request<Command, Query>) -> bool {
        self.answer = None;
        self.step(at, client_request(request));
        self.deliver(&members("012"));
        if self.answer.is_none() {
            self.run(&members("012"));
        }
        matches!(self.answer.take(), Some(Outcome::Done(_) | Outcome::Answer { .. }))
    }

    /// Sends a value to a node, unless the node refuses it.
    fn ask(&mut self, at: usize) {
        let NodeWithDisk { state, grant, reports, is_full, .. } = &mut self.nodes[at];
        reports.record_report(at.into(), grant.report);
        let has_space = !*is_full && grant.report.free > 0;
        if has_space && reports.quorum_free_space(&self.replica, state) > 0 {
            self.step(at, client_request(write("k", &"v".repeat(VALUE_BYTES))));
        } else if has_space {
            self.findings.seen.insert(VALUE_REFUSED);
        }
    }

    /// Checks that a node which has served a local read still serves them, and never shows an older
    /// state.
    fn read_locally(&mut self, at: usize) {
        let Some(shown) = self.nodes[at].shown else { return };
        let node = &self.nodes[at];
        let query = Query::Get("k".into());
        self.answer = node.retained.answer(&node.state, Some(&query));
        if self.answer.is_some() {
            self.findings.seen.insert(RETAINED_READ);
        } else if node.state.gateway.current {
            self.step(at, client_request(Request::LocalRead(query)));
        }
        let applied = match self.answer.take() {
            Some(Outcome::Answer { applied, .. }) => Some(applied),
            _ => None,
        };
        self.findings.require(DELETE_IS_ANSWERED, applied >= Some(shown), || {
            format!("a local read at node {at} has shown slot {shown}, and the next one shows {applied:?}")
        });
        self.nodes[at].shown = applied;
    }

    /// Whether some node, once elected, completes a delete and a read. If `with_value` is set, it
    /// must also complete a put.
    fn recovers(&self, with_value: bool) -> bool {
        ["012", "120", "201"].into_iter().map(members).any(|group| {
            let mut world = self.clone();
            world.elect(&group);
            world.serves(group[0], write("k", ""))
                && world.serves(group[0], Request::Read(Query::Get("k".into())))
                && (!with_value || world.serves(group[0], write("k", &"v".repeat(VALUE_BYTES))))
        })
    }
}

impl Coarse for FullDiskWorld {
    type HostConfig = ();
    type Action = FullDiskStep;
    const STEPS: &'static str = "coarse steps";

    fn properties() -> Vec<&'static str> {
        vec![DELETE_IS_ANSWERED]
    }

    fn new(_: &[()]) -> FullDiskWorld {
        let options =
            Options { pre_vote: false, window: 4, pipeline: 4, batch_max: 1, snapshot_every: 0, ..Options::default() };
        let replica = Replica::<Kv>::new(Configuration::of_voters(NODES), options);
        let node = |at: usize| {
            let state = replica.on_start(Id::from(at), &None, &mut Out::new());
            let (stored, grant, reports, retained, is_full, shown) = Default::default();
            let mut node = NodeWithDisk {
                state,
                stored,
                grant,
                reports,
                retained,
                free: AMPLE,
                has_reserve: true,
                is_full,
                shown,
            };
            node.grant = GrantedSpaceCredit::assumed_after_restart(&node.stored, node.free_space());
            node
        };
        let nodes = (0..NODES).map(node).collect();
        let (network, findings) = Default::default();
        FullDiskWorld { replica, nodes, network, answer: None, findings }
    }

    fn apply(&mut self, step: &FullDiskStep) -> Findings {
        match *step {
            FullDiskStep::Begin => (0..NODES).for_each(|at| {
                assert!(self.serves(at, write("k", "")) && self.serves(at, Request::LocalRead(Query::Get("k".into()))));
                self.nodes[at].shown = Some(0);
            }),
            Fill(at) if self.nodes[at].has_reserve => self.nodes[at].free = 0,
            Fill(_) => {}
            Snapshot(at) => {
                let measured =
                    RuntimeMeasurements { takes_snapshot: true, tail: Some(0), ..RuntimeMeasurements::default() };
                self.step_with(at, Input::Timeout(Timer::Resend), measured);
            }
            Ask(at) => (0..3).for_each(|_| self.ask(at)),
            Run(group) => self.run(&members(group)),
            Elect(group) => self.elect(&members(group)),
            Restart(at) => {
                let node = &mut self.nodes[at];
                (node.reports, node.retained, node.is_full, node.shown) = Default::default();
                node.grant = GrantedSpaceCredit::assumed_after_restart(&node.stored, node.free_space());
                self.start_replica(at);
            }
        }
        (0..NODES).for_each(|at| self.read_locally(at));
        std::mem::take(&mut self.findings)
    }

    fn fingerprint(&self) -> u64 {
        self.salted(0)
    }

    fn salted(&self, salt: u64) -> u64 {
        salted(salt, &(&self.nodes, &self.network))
    }

    fn show(&self) -> String {
        format!("{:#?}", self.nodes)
    }

    /// Ends the faults without freeing any space, and checks that the cluster still serves deletes
    /// and reads.
    fn check_recovery(&self, _: &[usize]) -> Findings {
        let mut world = self.clone();
        let mut findings = Findings::default();
        world.run(&members("012"));
        let has_space = world.nodes.iter().filter(|node| node.free > RESERVE).count() > NODES / 2;
        findings.require(DELETE_IS_ANSWERED, world.recovers(has_space), || {
            let what = if has_space {
                "a delete, a read and a value, although a majority has space"
            } else {
                "a delete and a read"
            };
            format!("once the faults have ended, no leader gets an answer to {what}")
        });
        findings
    }
}
