//! Building blocks that many scopes share: options, setup scripts and clients.

use super::prefix::{Goal, SetupStep};
use super::witness::Witness;
use super::{Losses, Scope, ScopeOf, Timers};
use crate::properties::audit::Tagged;
use crate::properties::participants::{Client, Item, ItemOf, MsgOf, Want, WantOf};
use crate::properties::specified::Specified;
use paxos_consensus::kv::{Command, Put, Query};
use paxos_consensus::replica::configuration::Quorums;
use paxos_consensus::replica::message::{Act, Message, Operation, OperationId, SessionId};
use paxos_consensus::replica::settings::LEVEL;
use paxos_consensus::replica::{Options, Timer};
use stateright::actor::Id;
use std::time::Duration;

/// Only election timers fire, which leaves just ballots and votes to explore.
pub const CORE: Timers = Timers { election: true, step_down: false, resend: false, deadline: false };

/// Options with small limits, so that a scope can reach the limits that it tests.
pub fn options() -> Options {
    Options {
        election: Duration::from_millis(300)..Duration::from_millis(600),
        resend: Duration::from_millis(50),
        window: 1,
        pipeline: 1,
        horizon: 16,
        batch_max: 1,
        requests_max: 4,
        bytes_max: 1 << 20,
        window_bytes_max: 1 << 20,
        fetch_max: 1,
        pre_vote: false,
        snapshot_every: 0,
        tail: 0,
        tail_bytes: 1 << 20,
        kept_bytes: 1 << 20,
        patience: 1,
        source_patience: 1,
        shortcuts: true,
        flow_control: true,
    }
}

pub fn put(tag: u8, key: &str, val: &str, ver: Option<u64>) -> Tagged {
    let puts = vec![Put { key: key.into(), val: val.into(), ver }];
    Tagged { tag, command: Command::Write { puts, atomic: false } }
}

pub fn item<M: Specified>(want: WantOf<M>, nodes: &[usize]) -> ItemOf<M> {
    ItemOf { want, nodes: nodes.iter().map(|node| Id::from(*node)).collect() }
}

pub fn forwarded<M: Specified>(node: usize, commands: impl IntoIterator<Item = Tagged<M::Command>>) -> (Id, MsgOf<M>) {
    let operation = |command: Tagged<M::Command>| {
        let id = OperationId { session: SessionId { slot: 1000, position: 0 }, sequence: command.tag.into() };
        Operation::InSession { id, by_node: false, acknowledged_below: 1, act: Act::Apply(command) }
    };
    (Id::from(node), Message::Forward { operations: commands.into_iter().map(operation).collect(), relayed: true })
}

pub fn base<M: Specified>(name: &'static str, description: &'static str) -> ScopeOf<M> {
    ScopeOf {
        name,
        description,
        default: true,
        small: false,
        replicas: 3,
        learners: Vec::new(),
        joining: Vec::new(),
        quorums: Quorums::Majorities,
        options: options(),
        differing: Vec::new(),
        level: LEVEL,
        lowest_level: 0,
        old: Vec::new(),
        downgraded: Vec::new(),
        sessions: (4, 4),
        elections: vec![1, 1, 1],
        restarts: None,
        restarting: vec![0, 1, 2],
        slots: 1,
        overfull: true,
        rounds: 2,
        losses: Losses::None,
        timers: CORE,
        measured: Vec::new(),
        clients: Vec::new(),
        prefix: Vec::new(),
        progress: Vec::new(),
        witnesses: Vec::new(),
        machine_witnesses: Vec::new(),
        recovers: false,
        collapse: true,
    }
}

/// The election timer of node 0 runs out. Node 0 becomes the leader, and all nodes hear of it.
pub fn elect() -> SetupStep {
    SetupStep::Fire(0, Timer::Election)
}

/// A base scope in which no node restarts.
pub fn quiet<M: Specified>(name: &'static str, description: &'static str) -> ScopeOf<M> {
    ScopeOf { restarts: Some(0), restarting: vec![], ..base(name, description) }
}

/// A scope in which node 0 leads three replicas without a rival, and has six slots to complete a
/// command.
pub fn trio(name: &'static str, description: &'static str) -> Scope {
    let witnesses = vec![Witness::CommandDone];
    Scope { elections: vec![0; 3], slots: 6, prefix: vec![elect()], witnesses, ..quiet(name, description) }
}

/// As [`trio`], with two replicas.
pub fn pair(name: &'static str, description: &'static str) -> Scope {
    Scope { replicas: 2, elections: vec![0; 2], ..trio(name, description) }
}

/// As [`trio`], with one replica.
pub fn solo(name: &'static str, description: &'static str) -> Scope {
    Scope { replicas: 1, elections: vec![0], ..trio(name, description) }
}

/// Node 0 has served the first request of client 3. Node 2 is cut off, and node 1 may take over
/// while clients write and read.
pub fn takeover(name: &'static str, description: &'static str) -> Scope {
    Scope {
        elections: vec![0, 1, 0],
        slots: 9,
        rounds: 1,
        losses: Losses::Third,
        prefix: vec![elect(), SetupStep::Admit(3)],
        witnesses: vec![Witness::CommandDone, Witness::ReadAnswered],
        ..quiet(name, description)
    }
}

impl<M: Specified> ScopeOf<M> {
    /// Allows one restart, of any one of `nodes`.
    pub fn with_restart(self, nodes: &[usize]) -> Self {
        ScopeOf { restarts: Some(1), restarting: nodes.to_vec(), ..self }
    }
}

/// The election timer of `node` runs out while the nodes in `cut` are cut off.
pub fn elect_without(node: usize, cut: &[usize]) -> SetupStep {
    SetupStep::FireWithout(node, Timer::Election, cut.to_vec())
}

/// As [`elect_without`], but too few nodes are left for `node` to win.
pub fn lose_election(node: usize, cut: &[usize]) -> SetupStep {
    elect_without(node, cut).so_that(Goal::DoesNotLead(node))
}

/// The request of `client` arrives while so many nodes are cut off that it gets no answer.
pub fn admit_in_vain(client: usize, cut: &[usize]) -> SetupStep {
    SetupStep::AdmitWithout(client, cut.to_vec()).so_that(Goal::Unanswered(client))
}

/// Node 0 leads, opens a session for `client`, and raises the feature level. Unless it is the
/// only one of the `members`, it drops the first attempt, and asks which levels the others support.
pub fn raise_level(client: usize, members: usize) -> Vec<SetupStep> {
    let (mut first, mut second) = (SetupStep::Admit(client), SetupStep::Fire(0, Timer::Resend));
    if members > 1 {
        (first, second) = (first.so_that(Goal::Unanswered(client)), second.so_that(Goal::Served(client)));
    }
    vec![elect(), SetupStep::Admit(client), first, second]
}

pub fn script(items: impl Into<Vec<Item>>) -> Client {
    Client::Script(items.into())
}

pub fn session(node: usize) -> Item {
    item(Want::Session, &[node])
}

pub fn read_at(node: usize) -> Item {
    item(Want::Read(Query::Get("k".into())), &[node])
}

/// A client with one write. Its value is the letter of its tag: `a` for 1.
pub fn writer(tag: u8, node: usize) -> Client {
    script([item(Want::Command(put(tag, "k", &char::from(b'a' + tag - 1).to_string(), None)), &[node])])
}

/// A request to `node` that writes version 1 of the key `k`.
pub fn put_at(node: usize) -> Item {
    item(Want::Command(put(1, "k", "a", Some(1))), &[node])
}

/// A faulty client that writes with a sequence number of the session which a node opened in slot 0.
pub fn stranger(sequence: u64, tag: u8, node: usize) -> Client {
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence };
    script([item(Want::Named(id, put(tag, "z", "z", None)), &[node])])
}
