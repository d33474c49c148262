//! The leader: it proposes entries (*Paxos Made Simple*, section 2.2, phase 2a), and repeats its
//! proposals and heartbeats. [`super::learner`] counts the votes.

use super::ballot::{Ballot, Slot};
use crate::coverage::CoveragePoint;
use crate::machine::{StateMachine, Value};
use crate::replica::configuration::{Configuration, Configurations};
use crate::replica::inputs::ProposalsToResend;
use crate::replica::message::{Message, ReadId};
use crate::replica::operation::{Entry, Operation, OperationKey, count_within_byte_limit, entry_bytes};
use crate::replica::{Handler, Role, Timer};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An entry that is proposed and not decided yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "C: Value")]
pub struct Proposal<C: Value> {
    /// The log entry that the leader has proposed for the slot.
    pub entry: Entry<C>,
    /// The approximate size of the entry, in bytes.
    pub bytes: usize,
    /// The voters that have voted for the entry in this ballot.
    pub votes: BTreeSet<Id>,
}

/// The state of a leader. It is lost when the replica stops leading.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "C: Value")]
pub struct Leader<C: Value> {
    /// The ballot in which this replica leads. A quorum has promised it.
    pub ballot: Ballot,
    /// The next slot to propose in. Each lower slot is decided or in `proposals`.
    pub next: Slot,
    /// The proposed and undecided entries.
    pub proposals: BTreeMap<Slot, Proposal<C>>,
    /// Operations that wait to be proposed.
    pub queue: VecDeque<Operation<C>>,
    /// The identifiers of the operations that are queued or proposed. They keep a resent operation
    /// from being queued twice.
    pub known: BTreeSet<OperationKey>,
    /// The members that this leader has received a message from since its election timer last
    /// fired.
    pub contacts: BTreeSet<Id>,
    /// The number of the latest read round: a round of heartbeats that confirms the leadership for
    /// a batch of linearizable reads.
    pub round: u64,
    /// For each member, the number of the latest read round whose heartbeat the member has
    /// acknowledged.
    pub acknowledged: BTreeMap<Id, u64>,
    /// The read requests that wait for the next round of heartbeats, each with the node that sent
    /// it.
    pub reads: Vec<(Id, ReadId)>,
    /// The read rounds in progress, keyed by their numbers. The value is the round's read index
    /// and its reads, each with the node that asked.
    pub rounds: BTreeMap<u64, (Slot, Vec<(Id, ReadId)>)>,
    /// For each member, the highest feature level that it supports, if it has reported that since
    /// the election timer last fired.
    #[serde(default)]
    pub levels: BTreeMap<Id, u32>,
    /// The learners that have caught up enough to be promoted to voters. A learner qualifies if,
    /// since the election timer last fired, it has reported a first undecided slot that lags `next`
    /// by no more than the number of slots that a replica may vote ahead (the `horizon`).
    /// Slots that were still in transit to the learner do not count as lag.
    #[serde(default)]
    pub caught_up: BTreeSet<Id>,
}

impl<C: Value> Leader<C> {
    /// Whether this leader, node `id`, has heard from a quorum since its election timer last fired.
    /// It needs an accepting quorum of every configuration in which it proposes.
    pub fn heard_quorum(&self, id: Id, configurations: &Configurations) -> bool {
        let mut heard = self.contacts.clone();
        heard.insert(id);
        let first = self.proposals.first_key_value().map_or(self.next, |(slot, _)| *slot);
        configurations.over(first..self.next + 1).all(|configuration| configuration.can_accept(&heard))
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Begins to lead in `ballot`. All slots below `decided` are decided. Every voter counts as
    /// heard at first, so the leader has a whole election timeout to hear a quorum.
    pub(crate) fn become_leader(&mut self, ballot: Ballot, decided: Slot) {
        assert_eq!(
            self.state.durable.promised, ballot,
            "the promised ballot should be the one in which the replica begins to lead"
        );
        let leader = Leader {
            ballot,
            next: decided,
            proposals: BTreeMap::new(),
            queue: VecDeque::new(),
            known: BTreeSet::new(),
            contacts: self.all_configurations().over(decided..Slot::MAX).flat_map(Configuration::voters).collect(),
            round: 0,
            acknowledged: BTreeMap::new(),
            reads: Vec::new(),
            rounds: BTreeMap::new(),
            levels: BTreeMap::new(),
            caught_up: BTreeSet::new(),
        };
        let state = self.state.to_mut();
        state.role = Role::Leading(leader);
        state.following = Some(ballot);
        self.reset_election_timer();
    }

    /// Phase 2a: proposes an entry in the next slot. Nothing is saved here. The leader votes like
    /// any other acceptor, when its message to itself arrives. Returns the size of the entry.
    pub(crate) fn propose(&mut self, entry: Entry<S::Command>) -> usize {
        let leader = self.leader_mut();
        let ballot = leader.ballot;
        let slot = leader.next;
        leader.next += 1;
        leader.known.extend(entry.operations().iter().map(Operation::key));
        let bytes = entry_bytes::<S>(&entry);
        leader.proposals.insert(slot, Proposal { entry: entry.clone(), bytes, votes: BTreeSet::new() });
        for voter in self.all_configurations().clone().at(slot).voters() {
            self.out.send(voter, Message::Accept { ballot, slot, entry: entry.clone() });
        }
        bytes
    }

    /// Removes the proposal for a slot that was decided. If this replica still leads, the decided
    /// entry is the one that it proposed.
    pub(crate) fn forget_proposal(&mut self, slot: Slot) {
        if !matches!(self.state.role, Role::Leading(_)) {
            return;
        }
        let leader = self.leader_mut();
        let proposal = leader
            .proposals
            .remove(&slot)
            .expect("a leader should have a proposal for this slot, because it decides only what it proposed");
        for operation in proposal.entry.operations() {
            leader.known.remove(&operation.key());
        }
        if !leader.queue.is_empty() {
            self.out.set_timer(Timer::Flush, crate::replica::IMMEDIATELY);
        }
    }

    pub(crate) fn send_heartbeats(&mut self) {
        if let Role::Leading(leader) = &self.state.role {
            let ballot = leader.ballot;
            let decided = self.state.durable.decided;
            let round = leader.round;
            for member in &self.members() {
                if *member != self.id {
                    self.out.send(*member, Message::Heartbeat { ballot, decided, round });
                }
            }
        }
    }

    /// Sends heartbeats, and resends the `Accept` of undecided proposals to the voters that have
    /// not voted for them.
    ///
    /// Flow control chooses which proposals go to the other voters. Without flow control, and for
    /// this node's own vote, the oldest proposals are resent, up to
    /// [`crate::replica::Options::bytes_max`] bytes.
    pub(crate) fn resend_heartbeats_and_proposals(&mut self) {
        self.send_heartbeats();
        if let Role::Leading(leader) = &self.state.role {
            let ballot = leader.ballot;
            let count = count_within_byte_limit(
                leader.proposals.values().map(|proposal| proposal.bytes),
                self.replica.options.bytes_max,
            );
            if count < leader.proposals.len() {
                CoveragePoint::AcceptsAgainFullOfBytes.hit();
            }
            for (index, (slot, proposal)) in leader.proposals.iter().enumerate() {
                for voter in self.all_configurations().clone().at(*slot).voters() {
                    let is_selected =
                        |due: ProposalsToResend| due.voter == voter && (due.from..due.below).contains(slot);
                    let is_due = match self.send_limits() {
                        Some(flow) if voter != self.id => flow.proposals.is_some_and(is_selected),
                        _ => index < count,
                    };
                    if is_due && !proposal.votes.contains(&voter) {
                        CoveragePoint::ProposalDue.hit_if(voter != self.id && self.send_limits().is_some());
                        let message = Message::Accept { ballot, slot: *slot, entry: proposal.entry.clone() };
                        self.out.send(voter, message);
                    }
                }
            }
        }
    }

    /// Returns the leader's state for modification. Panics if the replica does not lead.
    pub(crate) fn leader_mut(&mut self) -> &mut Leader<S::Command> {
        let Role::Leading(leader) = &mut self.state.to_mut().role else {
            unreachable!("the replica is not the leader")
        };
        leader
    }
}
