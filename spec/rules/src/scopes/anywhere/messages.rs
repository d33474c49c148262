//! Lists the messages that may reach a replica.

use super::states::{Bounds, NODES, operation};
use crate::properties::audit::Tagged;
use crate::properties::participants::Msg;
use paxos_consensus::kv::Query;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::message::{Arrived, Entry, Message, Operation, ReadId, Request, Vote};
use stateright::actor::Id;

/// The messages that may come from node `src`.
pub(super) fn messages(bounds: &Bounds, src: Id) -> Vec<Msg> {
    let mut all = Vec::new();
    let Bounds { ballots, values, first: begin, .. } = bounds;
    let begin = *begin;
    let values = || values.clone().into_iter();
    for ballot in ballots.iter().copied() {
        if ballot.node == src {
            all.push(Message::Prepare { ballot });
            all.push(Message::TakeOver { ballot, decided: begin });
            all.extend((begin..=begin + 2).map(|decided| Message::Heartbeat { ballot, decided, round: 0 }));
            for (slot, entry) in (begin..=begin + 1).flat_map(|slot| values().map(move |entry| (slot, entry))) {
                all.push(Message::Accept { ballot, slot, entry });
            }
        }
        all.extend((0..=1).map(|round| Message::HeartbeatAck { ballot, round }));
        all.extend((begin..=begin + 1).map(|slot| Message::Accepted { ballot, slot }));
        all.push(Message::Promise { ballot, first: begin + 2, votes: Vec::new() });
        let below = || bounds.votes(|lower| *lower < ballot);
        for next in below() {
            let vote =
                |slot, vote: Option<(Ballot, Entry<Tagged>)>| vote.map(|(ballot, entry)| Vote { slot, ballot, entry });
            let votes = vote(begin + 1, next.clone()).into_iter().collect();
            all.push(Message::Promise { ballot, first: begin + 1, votes });
            for first in below() {
                let votes = vote(begin, first).into_iter().chain(vote(begin + 1, next.clone())).collect();
                all.push(Message::Promise { ballot, first: begin, votes });
            }
        }
    }
    // The ballot in a `PreVote` is one round above the sender's promised ballot. If a higher ballot
    // has outbid the sender, it is one round above that ballot instead.
    let promises = || [Ballot::default()].into_iter().chain(ballots.iter().copied());
    for outbid in promises() {
        let lower = promises().filter(|promised| *promised <= outbid);
        all.extend(lower.map(|promised| Message::PreVote { ballot: outbid.next(src), promised }));
    }
    let polled = |node| promises().map(move |promised| Message::PreVoted { ballot: promised.next(Id::from(node)) });
    all.extend((0..NODES).flat_map(polled));
    for entry in values() {
        all.extend((begin..=begin + 1).map(|from| Message::Decided { from, entries: vec![entry.clone()] }));
        all.extend(values().map(|next| Message::Decided { from: begin, entries: vec![entry.clone(), next] }));
    }
    let arriving = Some(Arrived { slot: begin + 1, after: None });
    for (from, arriving) in (begin..=begin + 2).flat_map(|from| [(from, None), (from, arriving.clone())]) {
        all.push(Message::Fetch { from, arriving });
    }
    for last in [false, true] {
        all.extend((begin + 1..=begin + 2).map(|slot| Message::Part { slot, after: None, pieces: Vec::new(), last }));
    }
    for relayed in [false, true] {
        all.push(Message::Forward { operations: [operation(2, 1)].into(), relayed });
        all.push(Message::ReadIndex { read: round_of(src), relayed });
    }
    all.extend((0..NODES).map(|origin| Message::ReadSlot { read: round_of(origin.into()), slot: begin + 1 }));
    all
}

/// The node number of a client, which is not a member.
pub(super) const CLIENT: usize = NODES;

/// The requests of a client: a write in a session of its own, a write without a session, and a
/// read.
pub(super) fn requests() -> [Msg; 3] {
    let Operation::InSession { id, acknowledged_below, act, .. } = operation(3, 1) else {
        unreachable!("it is done in a session")
    };
    let write = Request::Write { session: Some((id, acknowledged_below)), act: act.clone() };
    let without = Request::Write { session: None, act };
    let read = Request::Read(Query::Get("k".into()));
    [write, without, read].map(|request| Message::Request { number: 0, timeout_ms: 1, request })
}

/// The first read that `node` asks a leader to confirm.
pub(super) fn round_of(node: Id) -> ReadId {
    ReadId { origin: node, incarnation: 1, number: 1 }
}
