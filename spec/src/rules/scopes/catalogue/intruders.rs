//! Scopes in which a sender that is not a member sends messages to the nodes.

use super::members::{Nodes, RAISED_SINCE, ScopeBuilder, level_1_scope, membership, narrow_horizon};
use super::{CORE, command, for_leader, put};
use crate::rules::properties::participants::{Client, Msg, Want};
use crate::rules::scopes::blocks::{read_at, script, session, takeover};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Scope, Timers};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::message::{Act, Entry, Message, ReadId, Vote};
use stateright::actor::Id;

/// The number of the client that intrudes. Three replicas and two clients come before it.
const INTRUDER: usize = 5;

/// Builds a forged message of each kind that peers exchange, with contents that would harm node 0
/// or 1 if the node accepted them. `Forward` is left out, because a client's `Forward` stands for
/// a member's.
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

/// Returns what the node `stranger` sends to the nodes 0 and 1 if it joins without being added, or
/// takes itself for a voter.
fn requests_of(stranger: usize) -> Vec<(Id, Msg)> {
    let ballot = Ballot { round: 9, node: stranger.into() };
    let read = ReadId { origin: stranger.into(), incarnation: 1, number: 1 };
    let requests = [
        Message::Fetch { from: 0, arriving: None },
        Message::ReadIndex { read, relayed: false },
        Message::Prepare { ballot },
        Message::Heartbeat { ballot, decided: 3, round: 0 },
        Message::Compare { slot: 4, after: None, agreed: None },
    ];
    requests.iter().flat_map(|request| [0, 1].map(|node| (node.into(), request.clone()))).collect()
}

/// The scopes of this file.
pub(super) fn scopes() -> Vec<Scope> {
    let pair = Nodes { voters: &[0, 1], learners: &[], joining: &[] };
    let mut never_added = level_1_scope(Options { snapshot_every: 4, ..narrow_horizon() }, pair).with_forward(
        0,
        2,
        vec![Act::Apply(put(1, "k", "a", None))],
    );
    never_added.clients.push(Client::Source(requests_of(4)));
    let three = Nodes { voters: &[0], learners: &[1, 2], joining: &[] };
    let without = |based_on, learners: &[usize]| Want::Members(based_on, membership(&[0], learners));
    vec![
        Scope {
            slots: 6,
            clients: vec![
                script([session(0), command(1, "a", &[0])]),
                script([read_at(1)]),
                Client::Source(forged_messages()),
            ],
            ..takeover("intruders", "A sender that is no member sends every message that only members may send.")
                .with_restart(&[0, 1])
        },
        Scope {
            name: "node-never-added",
            description: "A node that nobody has added asks for entries, a snapshot, a read, votes and a digest.",
            elections: vec![1, 1],
            slots: 4,
            rounds: 1,
            witnesses: vec![Witness::Truncated],
            ..never_added
        },
        // The second change drops the configuration that has listed node 2.
        Scope {
            name: "removed-node-writes",
            description: "A node that has missed its removal and a later change passes a write on to its old leader.",
            timers: Timers { resend: true, ..CORE },
            slots: 12,
            ..level_1_scope(narrow_horizon(), three)
                .after_request(without(RAISED_SINCE, &[1]), vec![SetupStep::AdmitWithout(3, vec![2])])
                .after_request(without(RAISED_SINCE + 1, &[]), vec![SetupStep::AdmitWithout(3, vec![2])])
                .with_client(command(1, "a", &[2]))
        },
    ]
}
