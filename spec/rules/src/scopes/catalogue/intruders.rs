//! A scope in which a sender that is not a member sends forged messages to the nodes.

use super::{command, for_leader};
use crate::properties::participants::{Client, Msg};
use crate::scopes::Scope;
use crate::scopes::blocks::{read_at, script, session, takeover};
use paxos_model::replica::ballot::Ballot;
use paxos_model::replica::message::{Entry, Message, ReadId, Vote};
use stateright::actor::Id;

/// The number of the client that intrudes. Three replicas and two clients come before it.
const INTRUDER: usize = 5;

/// Builds a forged message of each kind that peers exchange, with contents that would harm node 0
/// or 1 if the node accepted them. `Forward` is left out: nodes accept it from any sender, because
/// its operations are validated when they are applied. Many other scopes send it from clients.
fn forged_messages() -> Vec<(Id, Msg)> {
    let high = Ballot { round: 9, node: INTRUDER.into() };
    let first = Ballot { round: 1, node: 0.into() };
    let second = Ballot { round: 2, node: 1.into() };
    let forged_entry = match for_leader(0, &[9]).1 {
        Message::Forward { operations, .. } => Entry::Batch(operations),
        _ => Entry::Noop,
    };
    let vote = Vote { slot: 2, ballot: first, entry: forged_entry.clone() };
    let read = ReadId { origin: 1.into(), incarnation: 1, number: 1 };
    vec![
        (0.into(), Message::Prepare { ballot: high }),
        (0.into(), Message::Accept { ballot: high, slot: 2, entry: forged_entry.clone() }),
        (0.into(), Message::Accepted { ballot: first, slot: 2 }),
        (0.into(), Message::HeartbeatAck { ballot: first, round: 1 }),
        (0.into(), Message::PreVote { ballot: high, promised: high }),
        (1.into(), Message::PreVoted { ballot: second }),
        (1.into(), Message::Promise { ballot: second, first: 2, votes: vec![vote] }),
        (1.into(), Message::Heartbeat { ballot: high, decided: 2, round: 0 }),
        (1.into(), Message::Decided { from: 1, entries: vec![forged_entry] }),
        (1.into(), Message::ReadSlot { read, slot: 0 }),
        (1.into(), Message::ReadIndex { read: ReadId { number: 2, ..read }, relayed: false }),
        (1.into(), Message::Fetch { from: 0, arriving: None }),
    ]
}

/// The scope of this file.
pub(super) fn scopes() -> Vec<Scope> {
    vec![Scope {
        slots: 6,
        clients: vec![
            script([session(0), command(1, "a", &[0])]),
            script([read_at(1)]),
            Client::Source(forged_messages()),
        ],
        ..takeover("intruders", "A sender that is no member sends every message that only members may send.")
            .with_restart(&[0, 1])
    }]
}
