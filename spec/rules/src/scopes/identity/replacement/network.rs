//! The messages in flight. Each may arrive at any time, any number of times, or never.
//!
//! Two kinds of losses keep the states few. A message is lost when the next one of its kind is sent
//! on its link, and when it is outdated: see [`is_outdated`].

use crate::collections::VecMap;
use crate::messages::{BallotRelation, row};
use crate::properties::audit::Audit;
use crate::properties::participants::Msg;
use crate::scopes::space::salted;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{Role, State};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The sending host, the receiving host, and the kind of a message.
pub(super) type Key = (usize, usize, &'static str);

/// A message with its hash.
#[derive(Clone, Debug)]
pub(super) struct HashedMessage(pub(super) Arc<Msg>, u64);

impl HashedMessage {
    pub(super) fn new(message: &Msg) -> HashedMessage {
        HashedMessage(Arc::new(message.clone()), salted(0, message))
    }
}

impl Hash for HashedMessage {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.1.hash(state);
    }
}

pub(super) type Network = VecMap<Key, HashedMessage>;

/// Whether `message` is one that a candidate or a leader counts: a promise, a vote, or the
/// confirmation of a read.
pub(super) fn is_counted(message: &Msg) -> bool {
    matches!(message, Message::Promise { .. } | Message::Accepted { .. } | Message::HeartbeatAck { round: 1.., .. })
}

/// Whether `message` is an answer to the owner of a ballot.
pub(super) fn is_answer(message: &Msg) -> bool {
    matches!(
        row(message).ballot_relation,
        BallotRelation::ToPoller(_) | BallotRelation::ToCandidate(_) | BallotRelation::ToLeader(_)
    )
}

/// Whether `message` concerns a superseded ballot or decided slots, or plays no part in a
/// replacement.
pub(super) fn is_outdated(message: &Msg, sender: &State<Audit>, receiver: &State<Audit>) -> bool {
    let promised = receiver.durable.promised;
    let decided = receiver.durable.decided;
    let is_outbid = match row(message).ballot_relation {
        BallotRelation::Owns(ballot) | BallotRelation::ToCandidate(ballot) | BallotRelation::ToLeader(ballot) => {
            ballot < promised
        }
        BallotRelation::Neutral | BallotRelation::Polls(_) | BallotRelation::ToPoller(_) => false,
    };
    is_outbid
        || match message {
            Message::Prepare { ballot } => *ballot == promised && !matches!(sender.role, Role::Preparing(_)),
            Message::Promise { .. } => !matches!(receiver.role, Role::Preparing(_)),
            Message::Accept { slot, .. } | Message::Accepted { slot, .. } => *slot < decided,
            Message::HeartbeatAck { round, .. } => *round == 0,
            Message::AskLevel { .. } => sender.gateway.writes.is_empty(),
            Message::KnownLevel { .. } => receiver.gateway.writes.is_empty(),
            Message::Forward { .. } => sender.gateway.writes.is_empty(),
            Message::ReadIndex { .. } => sender.gateway.reads.is_empty(),
            Message::ReadSlot { .. } => receiver.gateway.reads.is_empty(),
            Message::Fetch { from, .. } => *from < sender.durable.decided,
            Message::Decided { from, entries } => from + entries.len() as u64 <= decided,
            Message::Part { slot, .. } => *slot <= decided,
            Message::Compare { .. } | Message::Compared { .. } => true,
            _ => false,
        }
}
