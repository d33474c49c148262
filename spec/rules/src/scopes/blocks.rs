//! The beginnings and the clients that many scopes of the catalogue share.

use super::catalogue::{base, elect, item, put};
use super::prefix::Play;
use super::witness::Witness;
use super::{Losses, Scope, ScopeOf};
use crate::properties::participants::{Client, Item, Want};
use crate::properties::specified::Specified;
use paxos_model::kv::Query;
use paxos_model::replica::Timer;
use paxos_model::replica::message::{OperationId, SessionId};

/// No node restarts.
pub(crate) fn quiet<M: Specified>(name: &'static str, description: &'static str) -> ScopeOf<M> {
    ScopeOf { restarts: Some(0), restarting: vec![], ..base(name, description) }
}

/// Node 0 leads three replicas without a rival, and has six slots to get a command done.
pub(super) fn trio(name: &'static str, description: &'static str) -> Scope {
    let witnesses = vec![Witness::CommandDone];
    Scope { elections: vec![0; 3], slots: 6, prefix: vec![elect()], witnesses, ..quiet(name, description) }
}

/// As [`trio`], with two replicas.
pub(super) fn pair(name: &'static str, description: &'static str) -> Scope {
    Scope { replicas: 2, elections: vec![0; 2], ..trio(name, description) }
}

/// As [`trio`], with one replica.
pub(super) fn solo(name: &'static str, description: &'static str) -> Scope {
    Scope { replicas: 1, elections: vec![0], ..trio(name, description) }
}

/// Node 0 has served the first request of client 3. Node 2 is cut off, and node 1 may take over
/// while clients write and read.
pub(super) fn takeover(name: &'static str, description: &'static str) -> Scope {
    Scope {
        elections: vec![0, 1, 0],
        slots: 9,
        rounds: 1,
        losses: Losses::Third,
        prefix: vec![elect(), Play::Admit(3)],
        witnesses: vec![Witness::CommandDone, Witness::ReadAnswered],
        ..quiet(name, description)
    }
}

impl<M: Specified> ScopeOf<M> {
    /// One of `nodes` may restart, once.
    pub(crate) fn with_restart(self, nodes: &[usize]) -> Self {
        ScopeOf { restarts: Some(1), restarting: nodes.to_vec(), ..self }
    }
}

/// The election timer of `node` runs out while the nodes in `cut` are cut off.
pub(crate) fn elect_without(node: usize, cut: &[usize]) -> Play {
    Play::FireWithout(node, Timer::Election, cut.to_vec())
}

pub(super) fn script(items: impl Into<Vec<Item>>) -> Client {
    Client::Script(items.into())
}

pub(super) fn session(node: usize) -> Item {
    item(Want::Session, &[node])
}

pub(super) fn read_at(node: usize) -> Item {
    item(Want::Read(Query::Get("k".into())), &[node])
}

/// A client with one write. Its value is the letter of its tag: `a` for 1.
pub(super) fn writer(tag: u8, node: usize) -> Client {
    script([item(Want::Command(put(tag, "k", &char::from(b'a' + tag - 1).to_string(), None)), &[node])])
}

/// Writes the first version of the key `k`.
pub(super) fn put_at(node: usize) -> Item {
    item(Want::Command(put(1, "k", "a", Some(1))), &[node])
}

/// A client that writes under a number of the session that a node has opened in slot 0.
pub(super) fn stranger(sequence: u64, tag: u8, node: usize) -> Client {
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence };
    script([item(Want::Named(id, put(tag, "z", "z", None)), &[node])])
}
