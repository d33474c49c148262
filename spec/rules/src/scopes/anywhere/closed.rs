//! Checks that the enumeration of replica states and messages in [`super::states`] and
//! `messages.rs` misses no case.
//!
//! After a step from an enumerated state, the new state and each message sent must either be
//! enumerated too, or exceed the bounds as `is_beyond` and `is_message_beyond` define them.
//! Anything else shows that the enumeration misses a kind of vote, promise, decision or proposal.
//!
//! States are compared only in the fields that the proved invariant (`spec/proof/`) mentions.
//! Handlers read other fields, too; `work.rs` tries different values for those.

use super::messages::messages;
use super::states::{Bounds, Local};
use crate::collections::collect;
use crate::messages::{BallotRelation, Payload, row};
use crate::properties::audit::{Audit, Tagged};
use crate::properties::participants::Msg;
use crate::scopes::display;
use crate::scopes::space::salted;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::leader::{Leader, Proposal};
use paxos_consensus::replica::message::{Entry, Message};
use paxos_consensus::replica::{Replica, Role, State};
use stateright::actor::{Actor, Id, Out};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// An enumerated state has at most this many decided slots, counted from `bounds.first`. An
/// enumerated message may mention one slot more.
const SLOTS: Slot = 1;

/// The enumerated states and messages of one node, hashed by the fields that the abstract protocol
/// reads.
pub struct Closed {
    bounds: Bounds,
    pub(super) replica: Replica<Audit>,
    pub(super) node: Id,
    /// The state after a first start.
    begun: State<Audit>,
    states: BTreeSet<u64>,
    pub messages: BTreeSet<u64>,
    /// The hashes of the states that have already passed the check after a step. Most steps end in
    /// one of them.
    pub(super) passed: dashmap::DashSet<u64, rustc_hash::FxBuildHasher>,
}

impl Closed {
    pub fn new(bounds: &Bounds, replica: &Replica<Audit>, node: Id, states: &[Local]) -> Self {
        let begun = replica.on_start(node, &None, &mut Out::new());
        let messages = messages(bounds, node).iter().map(|message| salted(0, &plain(message))).collect();
        let bounds = bounds.clone();
        let replica = replica.clone();
        let passed = Default::default();
        let empty = Closed { bounds, replica, node, begun, states: BTreeSet::new(), messages, passed };
        Closed { states: states.iter().map(|(state, stored)| empty.state(state, stored)).collect(), ..empty }
    }

    /// Reports a state that is within the bounds, but not enumerated.
    pub(super) fn leaves_out(&self, state: &State<Audit>, stored: &Durable<Audit>) -> Option<String> {
        let is_covered = self.is_beyond(state, stored) || self.states.contains(&self.state(state, stored));
        (!is_covered).then(|| {
            format!("the state {} is within the bounds, but not enumerated", display::memory_and_disk(state, stored))
        })
    }

    /// Reports a sent message that is within the bounds, but not enumerated.
    pub(super) fn leaves_out_sent(&self, sends: &[(Id, Msg)]) -> Option<String> {
        let is_covered =
            |message: &Msg| self.is_message_beyond(message) || self.messages.contains(&salted(0, &plain(message)));
        let (_, message) = sends.iter().find(|(_, message)| !is_covered(message))?;
        let message = display::message::<Audit>(message);
        Some(format!("{message} is within the bounds, but not among the messages that may come"))
    }

    /// Hashes a state, to look it up among the enumerated states. Only the fields that the proved
    /// invariant mentions are hashed.
    ///
    /// The hash leaves out the applied state, fetches, transfers of snapshots, clients' requests,
    /// the ballot that outbid this replica, and the queue of a leader. It includes whether a leader
    /// has heard from a quorum, but not from which nodes.
    fn state(&self, state: &State<Audit>, stored: &Durable<Audit>) -> u64 {
        let mut role = state.role.clone();
        match &mut role {
            Role::Following | Role::Polling { .. } => {}
            Role::Preparing(proposer) => proposer.source = self.node,
            Role::Leading(leader) => {
                let hears = leader.heard_quorum(self.node, &self.replica.configurations);
                let proposals =
                    leader.proposals.iter().map(|(slot, proposal)| (*slot, Proposal { bytes: 0, ..proposal.clone() }));
                *leader = Leader {
                    ballot: leader.ballot,
                    next: leader.next,
                    proposals: collect(proposals),
                    queue: VecDeque::new(),
                    known: BTreeSet::new(),
                    contacts: if hears {
                        self.replica.configurations.at(0).voters().collect()
                    } else {
                        BTreeSet::new()
                    },
                    round: 0,
                    acknowledged: Default::default(),
                    reads: Vec::new(),
                    rounds: Default::default(),
                    levels: Default::default(),
                    caught_up: Default::default(),
                };
            }
        }
        let durable = Arc::new(votes_and_decisions(&state.durable));
        salted(
            0,
            &(State { durable, role, following: state.following, ..self.begun.clone() }, votes_and_decisions(stored)),
        )
    }

    /// Whether a state exceeds the bounds, and so need not be among the enumerated states. It does
    /// if
    ///
    /// - it has promised a ballot, or holds a value, that the bounds do not list,
    /// - it has a decision or a vote in a later slot than the bounds allow,
    /// - it leads and has more than two undecided proposals (more than one, if it has not heard
    ///   from a quorum), or
    /// - it leads and has counted its own vote in a slot after the first undecided one.
    fn is_beyond(&self, state: &State<Audit>, stored: &Durable<Audit>) -> bool {
        let durables = [stored, &state.durable];
        let mut logged = durables.iter().flat_map(|durable| durable.log.iter());
        let votes = if matches!(state.role, Role::Leading(_)) { SLOTS } else { self.bounds.votes };
        let votes = self.bounds.first + votes;
        let is_far = |leader: &Leader<Tagged>| {
            let unheard = !leader.heard_quorum(self.node, &self.replica.configurations);
            leader.proposals.len() > if unheard { 1 } else { 2 }
                || leader.proposals.values().any(|proposal| self.is_unlisted_value(&proposal.entry))
                || leader.proposals.range(state.durable.decided + 1..).any(|(_, p)| p.votes.contains(&self.node))
        };
        durables
            .iter()
            .any(|durable| self.is_unlisted_ballot(durable.promised) || durable.decided > self.bounds.first + SLOTS)
            || logged.any(|(slot, entry)| *slot >= votes || self.is_unlisted_value(entry))
            || matches!(&state.role, Role::Leading(leader) if is_far(leader))
    }

    fn is_message_beyond(&self, message: &Msg) -> bool {
        let row = row(message);
        let by_ballot = match row.ballot_relation {
            // These messages ask for no promise and no vote, and decide nothing.
            BallotRelation::Neutral => matches!(row.payload, Payload::Nothing | Payload::Forwarded(_)),
            BallotRelation::ToLeader(_) if matches!(message, Message::KnownLevel { .. }) => true,
            // `PreVoted` only echoes the ballot of the `PreVote`, which the candidate chose above
            // its own promise. That ballot may lie outside of the ballots that this scope lists, so
            // it is not compared with them.
            BallotRelation::ToPoller(_) => false,
            BallotRelation::Polls(ballot)
            | BallotRelation::Owns(ballot)
            | BallotRelation::ToCandidate(ballot)
            | BallotRelation::ToLeader(ballot) => self.is_unlisted_ballot(ballot),
        };
        let by_value = match row.payload {
            Payload::Proposed(entry) => self.is_unlisted_value(entry),
            Payload::Votes(votes) => votes.iter().any(|vote| self.is_unlisted_value(&vote.entry)),
            Payload::Decisions(entries) => entries.iter().any(|entry| self.is_unlisted_value(entry)),
            Payload::Nothing | Payload::Forwarded(_) | Payload::Chunk(_) => false,
        };
        row.end() > self.bounds.first + SLOTS + 1 || by_ballot || by_value
    }

    fn is_unlisted_ballot(&self, ballot: Ballot) -> bool {
        ballot != Ballot::default() && !self.bounds.ballots.contains(&ballot)
    }

    fn is_unlisted_value(&self, entry: &Entry<Tagged>) -> bool {
        !self.bounds.values.contains(entry)
    }
}

/// The part of the durable state that holds votes and decisions.
fn votes_and_decisions(durable: &Durable<Audit>) -> Durable<Audit> {
    Durable {
        promised: durable.promised,
        promised_at: durable.promised_at,
        accepted: durable.accepted.clone(),
        log: durable.log.clone(),
        decided: durable.decided,
        ..Durable::default()
    }
}

/// A message without the number of a read round and without the items of a snapshot.
fn plain(message: &Msg) -> Msg {
    match message.clone() {
        Message::Heartbeat { ballot, decided, .. } => Message::Heartbeat { ballot, decided, round: 0 },
        Message::HeartbeatAck { ballot, .. } => Message::HeartbeatAck { ballot, round: 0 },
        Message::Part { slot, last, .. } => Message::Part { slot, after: None, pieces: Vec::new(), last },
        other => other,
    }
}
