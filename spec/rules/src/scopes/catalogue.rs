//! The catalogue: every scope of replicas, by name. The scopes are defined in the files below, by
//! topic, and most of them start from the same base scope.

mod absences;
pub(super) mod any_machine;
mod attempts;
mod ballots;
mod clients;
mod corners;
mod decisions;
mod disks;
pub(super) mod flows;
mod founding;
mod handovers;
mod horizons;
mod intruders;
mod invariant;
mod leadership;
mod levels;
mod members;
mod own;
mod partitions;
mod reads;
pub(super) mod recovery;
mod repeated_reads;
mod sessions;
mod short;
mod shortcuts;
mod snapshots;

use super::prefix::Play;
use super::{Losses, Scope, ScopeOf, Timers};
use crate::properties::audit::Tagged;
use crate::properties::participants::{Client, Item, ItemOf, Msg, MsgOf, Want, WantOf};
use crate::properties::progress::Links;
use crate::properties::specified::Specified;
use paxos_model::kv::{Command, Kv, Put, Query};
use paxos_model::replica::message::{Act, Message, Operation, OperationId, SessionId};
use paxos_model::replica::{Options, Timer};
use stateright::actor::Id;
use std::time::Duration;

/// Only election timers run out: ballots and votes are left.
const CORE: Timers = Timers { election: true, step_down: false, resend: false, deadline: false };

/// Options with small limits, so that a scope reaches each limit that it is about.
pub(crate) fn options() -> Options {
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
    }
}

pub(super) fn put(tag: u8, key: &str, val: &str, ver: Option<u64>) -> Tagged {
    let puts = vec![Put { key: key.into(), val: val.into(), ver }];
    Tagged { tag, command: Command::Write { puts, atomic: false } }
}

pub(crate) fn item<M: Specified>(want: WantOf<M>, nodes: &[usize]) -> ItemOf<M> {
    ItemOf { want, nodes: nodes.iter().map(|node| Id::from(*node)).collect() }
}

fn read(key: &str) -> Want {
    Want::Read(Query::Get(key.into()))
}

/// A script's item that writes `val` to key `k` without naming a version.
fn command(tag: u8, val: &str, nodes: &[usize]) -> Item {
    item(Want::Command(put(tag, "k", val, None)), nodes)
}

/// Gives `node` something to propose if it leads: a `Forward` message with one put for each tag. A
/// tag is a number by which the checker identifies a command.
///
/// The puts share one message, so either all arrive or none does. The scope still covers the loss
/// of a single put, because losing that put's `Accept` has the same effect.
///
/// The operations belong to a session that was never opened. So they can be chosen, but applying
/// them changes nothing.
fn for_leader(node: usize, tags: &[u8]) -> (Id, Msg) {
    forwarded::<Kv>(node, tags.iter().map(|tag| put(*tag, "k", "v", None)))
}

fn forwarded<M: Specified>(node: usize, commands: impl IntoIterator<Item = Tagged<M::Command>>) -> (Id, MsgOf<M>) {
    let operation = |command: Tagged<M::Command>| {
        let id = OperationId { session: SessionId { slot: 1000, position: 0 }, sequence: command.tag.into() };
        Operation::InSession { id, by_node: false, acknowledged_below: 1, act: Act::Apply(command) }
    };
    (Id::from(node), Message::Forward { operations: commands.into_iter().map(operation).collect(), relayed: true })
}

/// A client that sends one operation to each of `nodes`.
fn one_operation_each(nodes: &[usize]) -> Client {
    Client::Source(nodes.iter().map(|node| for_leader(*node, &[*node as u8 + 1])).collect())
}

pub(crate) fn base<M: Specified>(name: &'static str, description: &'static str) -> ScopeOf<M> {
    ScopeOf {
        name,
        description,
        default: true,
        small: false,
        replicas: 3,
        learners: Vec::new(),
        joining: Vec::new(),
        options: options(),
        differing: Vec::new(),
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
        clients: Vec::new(),
        prefix: Vec::new(),
        progress: Vec::new(),
        witnesses: Vec::new(),
        collapse: true,
    }
}

fn majorities() -> Vec<Links> {
    vec![Links::among(&[0, 1]), Links::among(&[0, 2]), Links::among(&[1, 2]), Links::among(&[0, 1, 2])]
}

/// The election timer of node 0 runs out. Node 0 becomes the leader, and all nodes hear of it.
pub(crate) fn elect() -> Play {
    Play::Fire(0, Timer::Election)
}

/// The scopes that take the longest. The default run should answer within minutes, so
/// these are visited with `--full` only. So are those for which `short.rs` has a smaller version.
const LONG: &[&str] = &[
    "batches",
    "deposed-read",
    "five-replicas",
    "follower-session-lost",
    "half-voted",
    "handed-on-in-part",
    "inherited-read",
    "invariant-decided",
    "invariant-three-ballots",
    "leader-further-behind",
    "level-raised",
    "member-unaware",
    "members-added",
    "minority-down-amid-an-exchange",
    "new-leader-read",
    "new-value-beyond-horizon",
    "node-joins",
    "overtaken-beside-a-stranger",
    "partitions-behind",
    "partitions-of-five",
    "partitions-of-three-twice",
    "pre-vote-three-ballots",
    "read-over-lost-session",
    "retry",
    "sessions",
    "snapshot-begun-anew",
    "snapshot-interrupted",
    "snapshot-later-elsewhere",
    "snapshot-left-behind",
    "step-down-voted",
    "strangers-ahead",
    "two-clients-all-at-once",
    "two-clients-new-leader",
    "two-slots-three-ballots",
];

/// Every scope, in the order in which `check` visits them.
pub fn scopes() -> Vec<Scope> {
    let mut all = ballots::scopes();
    all.extend(decisions::scopes());
    all.extend(reads::scopes());
    all.extend(repeated_reads::scopes());
    all.extend(sessions::scopes());
    all.extend(clients::scopes());
    all.extend(intruders::scopes());
    all.extend(attempts::scopes());
    all.extend(leadership::scopes());
    all.extend(handovers::scopes());
    all.extend(corners::scopes());
    all.extend(disks::scopes());
    all.extend(snapshots::scopes());
    all.extend(partitions::scopes());
    all.extend(levels::scopes());
    all.extend(founding::scopes());
    all.extend(members::scopes());
    all.extend(horizons::scopes());
    all.extend(absences::scopes());
    all.extend(recovery::scopes());
    all.extend(invariant::scopes());
    all.extend(shortcuts::scopes());
    all.extend(flows::scopes(&all));
    for scope in all.iter_mut().filter(|scope| LONG.contains(&scope.name)) {
        scope.default = false;
    }
    short::beside(all)
}

/// The scope called `name`.
pub fn find(name: &str) -> Option<Scope> {
    scopes().into_iter().find(|scope| scope.name == name)
}
