//! The leader: it proposes entries in phase 2, decides them when a quorum has voted, and confirms
//! reads.
//!
//! Reads are confirmed as in D. Ongaro's thesis, section 6.4, without the optional leases that rely
//! on clocks. The leader groups the waiting reads into a round and then sends a heartbeat with the
//! number of that round. The round is confirmed when a quorum has acknowledged such a heartbeat. No
//! member of that quorum had promised a higher ballot, so no higher ballot had chosen anything when
//! the reads arrived. Every entry chosen by then therefore lies in a slot below [`Leader::next`]:
//! this leader found the entry decided, took it over in phase 1, or proposed it itself. The value
//! of `next` when the round begins is the round's *read index*. A read is served once every slot
//! below that index is applied, so it sees all those entries.

use super::ballot::{Ballot, Slot};
use super::configuration::{Configuration, Configurations};
use super::flow::{Flow, Proposals};
use super::message::{Message, ReadId};
use super::operation::{Entry, Operation, OperationKey, entry_bytes, fitting, operation_bytes};
use super::{Handler, Role, Timer};
use crate::coverage::CoveragePoint;
use crate::machine::{StateMachine, Value};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// An entry that is proposed and not decided yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "C: Value")]
pub struct Proposal<C: Value> {
    /// The entry.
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
    /// The keys of the operations that are queued or proposed, so that a duplicate is not queued.
    pub known: BTreeSet<OperationKey>,
    /// The members that this leader has heard since its election timer last fired.
    pub contacts: BTreeSet<Id>,
    /// The number of the latest round of reads.
    pub round: u64,
    /// For each member, the latest round that it has acknowledged.
    pub acknowledged: BTreeMap<Id, u64>,
    /// The reads that wait for the next round, each with the node that asked.
    pub reads: Vec<(Id, ReadId)>,
    /// The read rounds in progress, keyed by their numbers. The value is the round's read index
    /// and its reads, each with the node that asked.
    pub rounds: BTreeMap<u64, (Slot, Vec<(Id, ReadId)>)>,
    /// For each member, the highest feature level that it supports, if it has said so since the
    /// election timer last fired.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub levels: BTreeMap<Id, u32>,
    /// The learners that are close enough to be promoted to voters. Since the election timer last
    /// fired, each has reported a first undecided slot at most `horizon` slots below `next`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub caught_up: BTreeSet<Id>,
}

impl<C: Value> Leader<C> {
    /// Whether this leader, node `id`, has heard from a quorum since its election timer last fired.
    /// It needs a quorum of every configuration in which it proposes.
    pub fn heard_quorum(&self, id: Id, configurations: &Configurations) -> bool {
        let mut heard = self.contacts.clone();
        heard.insert(id);
        let first = self.proposals.first_key_value().map_or(self.next, |(slot, _)| *slot);
        configurations.is_quorum_over(first..self.next + 1, &heard)
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Begins to lead in `ballot`. All slots below `decided` are decided. Every voter counts as
    /// heard at first, so the leader has a whole election timeout to hear a quorum.
    pub(super) fn lead(&mut self, ballot: Ballot, decided: Slot) {
        assert_eq!(self.state.durable.promised, ballot, "a leader has promised its own ballot");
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
        self.arm_election();
    }

    /// Phase 2a: proposes an entry in the next slot. Nothing is saved here. The leader votes like
    /// any other acceptor, when its message to itself arrives. Returns the size of the entry.
    pub(super) fn propose(&mut self, entry: Entry<S::Command>) -> usize {
        let leader = self.leader_mut();
        let (ballot, slot) = (leader.ballot, leader.next);
        leader.next += 1;
        leader.known.extend(entry.operations().iter().map(Operation::key));
        let bytes = entry_bytes::<S>(&entry);
        leader.proposals.insert(slot, Proposal { entry: entry.clone(), bytes, votes: BTreeSet::new() });
        for voter in self.all_configurations().clone().at(slot).voters() {
            self.out.send(voter, Message::Accept { ballot, slot, entry: entry.clone() });
        }
        bytes
    }

    /// Puts an operation into the queue, unless it is already queued, proposed or applied. The
    /// operation is dropped if the queue is full, or if the cluster is not ready for it, for
    /// example because the feature level is too low (see `level_allows`). The node that took a
    /// dropped operation from the client forwards it again when its resend timer fires.
    pub(super) fn enqueue(&mut self, operation: Operation<S::Command>) {
        if !self.level_allows(&operation) {
            CoveragePoint::LevelTooLow.hit();
            return;
        }
        let key = operation.key();
        let Role::Leading(leader) = &self.state.role else {
            return;
        };
        if leader.known.contains(&key) {
            CoveragePoint::ForwardKnown.hit();
        } else if self.state.executor.has_answer(&key) {
            CoveragePoint::ForwardApplied.hit();
        } else if leader.queue.len() >= self.replica.options.requests_max {
            CoveragePoint::QueueFull.hit();
        } else {
            let leader = self.leader_mut();
            leader.known.insert(key);
            leader.queue.push_back(operation);
            self.out.set_timer(Timer::Flush, super::IMMEDIATELY);
        }
    }

    /// Puts a round of reads of node `src` among those that wait for the leader's next round.
    pub(super) fn enqueue_read(&mut self, src: Id, read: ReadId) {
        let Role::Leading(leader) = &self.state.role else {
            return;
        };
        let mut known = leader.reads.iter().chain(leader.rounds.values().flat_map(|(_, reads)| reads));
        if known.any(|other| *other == (src, read)) {
            CoveragePoint::ReadKnown.hit();
            return;
        }
        if leader.reads.len() >= self.replica.options.requests_max {
            CoveragePoint::ReadsFull.hit();
            return;
        }
        self.leader_mut().reads.push((src, read));
        self.out.set_timer(Timer::Flush, super::IMMEDIATELY);
    }

    /// Proposes the queued operations in batches until the window is full. The window limits the
    /// number and the total size of undecided proposals. Then begins a round of heartbeats to
    /// confirm the waiting reads, unless it must wait for a round that is in progress.
    ///
    /// A batch that is not full waits while [`super::Options::pipeline`] entries are undecided,
    /// because a few large entries cost less than many small ones. J. Nagle proposed the same for
    /// TCP segments (RFC 896). Over long links the [`Flow`] ends both waits early. Values also wait
    /// for the [credit](super::room) of a quorum.
    pub(super) fn flush_leader(&mut self) {
        let allowance = self.replica.allowance;
        let mut credit = if allowance.lacks_memory { Some(0) } else { allowance.credit };
        let Flow { next_batch, next_round, .. } = allowance.flow.unwrap_or_default();
        let mut batch_waits = None;
        while let Role::Leading(leader) = &self.state.role {
            if leader.queue.is_empty() {
                break;
            }
            if leader.next >= self.state.durable.decided + self.state.executor.window(&self.replica.options) {
                CoveragePoint::WindowFull.hit();
                break;
            }
            let undecided = leader.proposals.values().map(|proposal| proposal.bytes).fold(0, usize::saturating_add);
            if undecided > self.replica.options.window_bytes_max {
                CoveragePoint::WindowFullOfBytes.hit();
                break;
            }
            let (waiting, most) = (leader.queue.len(), self.replica.options.batch_max);
            let gathered = waiting.min(most);
            let sizes = leader.queue.iter().take(gathered).map(operation_bytes::<S>);
            let count = fitting(sizes, self.batch_bytes());
            let is_full = count == most || count < waiting;
            let is_large = |least| leader.queue.iter().map(operation_bytes::<S>).sum::<usize>() >= least;
            let is_full = is_full || allowance.flow.and_then(|flow| flow.batch_bytes).is_some_and(is_large);
            let is_due = is_full || next_batch == Some(Duration::ZERO);
            if !is_due && leader.proposals.len() as u64 >= self.replica.options.pipeline {
                CoveragePoint::BatchWaits.hit();
                batch_waits = next_batch;
                break;
            }
            if count < gathered {
                CoveragePoint::BatchFullOfBytes.hit();
            }
            let Some(count) = self.within_credit(count, credit) else {
                self.ask_for_credit();
                break;
            };
            if count > 1 {
                CoveragePoint::BatchOfSeveral.hit();
            }
            let batch: Arc<[_]> = self.leader_mut().queue.drain(..count).collect();
            let bytes = self.propose(Entry::Batch(batch));
            credit = credit.map(|credit| credit.saturating_sub(bytes as u64));
        }
        if let Some(wait) = batch_waits.into_iter().chain(self.begin_round(next_round)).min() {
            self.out.set_timer(Timer::Flush, wait..wait);
        }
        self.fill_up();
    }

    /// Begins a round for the waiting reads, or returns when to try again if that depends on time.
    fn begin_round(&mut self, wait: Option<Duration>) -> Option<Duration> {
        let Role::Leading(leader) = &self.state.role else { return None };
        if leader.reads.is_empty() || leader.rounds.len() as u64 >= self.state.executor.window(&self.replica.options) {
            return None;
        }
        if !leader.rounds.is_empty() && wait != Some(Duration::ZERO) {
            return wait;
        }
        let leader = self.leader_mut();
        leader.round += 1;
        let reads = std::mem::take(&mut leader.reads);
        leader.rounds.insert(leader.round, (leader.next, reads));
        self.send_heartbeats();
        self.answer_confirmed_reads();
        None
    }

    /// Counts a vote, once for each voter, and decides the entries that have a quorum.
    pub(super) fn on_accepted(&mut self, src: Id, ballot: Ballot, slot: Slot) {
        let Role::Leading(leader) = &self.state.role else {
            return self.on_shared_vote(src, ballot, slot);
        };
        if leader.ballot != ballot {
            CoveragePoint::VoteOutdated.hit();
            return;
        }
        let counts = leader.proposals.get(&slot).is_some_and(|proposal| !proposal.votes.contains(&src));
        if counts || !leader.contacts.contains(&src) {
            let leader = self.leader_mut();
            leader.contacts.insert(src);
            if counts && let Some(proposal) = leader.proposals.get_mut(&slot) {
                proposal.votes.insert(src);
            }
        }
        if counts && self.decide_chosen() {
            self.send_heartbeats();
        } else if counts && src == self.id {
            self.share_vote(ballot, slot);
        }
    }

    /// Decides the entries that a quorum has voted for, in slot order, up to the first one without
    /// a quorum. Returns true if it decided any entry; the caller must then send heartbeats to
    /// announce the decisions.
    ///
    /// One exception: a decided entry may change the membership, which makes this replica begin a
    /// new ballot. The result is then false, because the replica sends heartbeats when it starts to
    /// lead in that ballot.
    pub(super) fn decide_chosen(&mut self) -> bool {
        let (ballot, mut any) = (self.state.durable.promised, false);
        while let Role::Leading(leader) = &self.state.role {
            let chosen =
                |slot: Slot, proposal: &Proposal<_>| self.all_configurations().at(slot).is_quorum(&proposal.votes);
            let slot = self.state.durable.decided;
            match leader.proposals.get(&slot) {
                Some(proposal) if chosen(slot, proposal) => {
                    let entry = proposal.entry.clone();
                    self.learn(slot, entry);
                    any = true;
                }
                _ => {
                    if leader.proposals.iter().any(|(slot, proposal)| chosen(*slot, proposal)) {
                        CoveragePoint::DecidedOutOfOrder.hit();
                    }
                    break;
                }
            }
        }
        any && self.state.durable.promised == ballot
    }

    /// Removes the proposal for a slot that was decided. If this replica still leads, the decided
    /// entry is the one that it proposed.
    pub(super) fn forget_proposal(&mut self, slot: Slot) {
        if !matches!(self.state.role, Role::Leading(_)) {
            return;
        }
        let leader = self.leader_mut();
        let proposal = leader.proposals.remove(&slot).expect("a leader decides only what it proposed");
        for operation in proposal.entry.operations() {
            leader.known.remove(&operation.key());
        }
        if !leader.queue.is_empty() {
            self.out.set_timer(Timer::Flush, super::IMMEDIATELY);
        }
    }

    pub(super) fn send_heartbeats(&mut self) {
        if let Role::Leading(leader) = &self.state.role {
            let (ballot, decided, round) = (leader.ballot, self.state.durable.decided, leader.round);
            for member in &self.members() {
                if *member != self.id {
                    self.out.send(*member, Message::Heartbeat { ballot, decided, round });
                }
            }
        }
    }

    /// Notes that a member has heard this leader and has promised no higher ballot.
    pub(super) fn on_heartbeat_ack(&mut self, src: Id, ballot: Ballot, round: u64) {
        let Role::Leading(leader) = &self.state.role else {
            return;
        };
        if leader.ballot != ballot {
            CoveragePoint::AckOutdated.hit();
            return;
        }
        let newer = round > leader.acknowledged.get(&src).copied().unwrap_or(0);
        if newer || !leader.contacts.contains(&src) {
            let leader = self.leader_mut();
            leader.contacts.insert(src);
            if newer {
                leader.acknowledged.insert(src, round);
                self.answer_confirmed_reads();
            }
        }
    }

    /// Ends the rounds of reads that a quorum has acknowledged. The nodes that asked are
    /// sent their round's read index.
    fn answer_confirmed_reads(&mut self) {
        while let Role::Leading(leader) = &self.state.role
            && let Some((round, (slot, reads))) = leader.rounds.first_key_value()
        {
            let mut confirmed: BTreeSet<Id> = leader
                .acknowledged
                .iter()
                .filter(|(_, acknowledged)| *acknowledged >= round)
                .map(|(node, _)| *node)
                .collect();
            confirmed.insert(self.id);
            // `confirmed` must be a quorum of the configuration of `slot`, the read index. (The
            // empty range stands for that one slot.) A later leader needs promises from a quorum of
            // the same configuration, so the two quorums intersect.
            if !self.all_configurations().is_quorum_over(*slot..*slot, &confirmed) {
                return;
            }
            CoveragePoint::ReadConfirmed.hit();
            let (round, slot, reads) = (*round, *slot, reads.clone());
            let waiting = !leader.reads.is_empty();
            self.leader_mut().rounds.remove(&round);
            if waiting {
                self.out.set_timer(Timer::Flush, super::IMMEDIATELY);
            }
            for (src, read) in reads {
                if src == self.id {
                    self.on_read_slot(read, slot);
                } else {
                    self.out.send(src, Message::ReadSlot { read, slot });
                }
            }
        }
    }

    /// Sends heartbeats, and resends the `Accept` of undecided proposals to the voters that have
    /// not voted for them.
    ///
    /// The [`Flow`] chooses among them for the other voters. Without one, and
    /// for this node's own vote, the oldest are resent, up to [`super::Options::bytes_max`] bytes.
    pub(super) fn resend_leader(&mut self) {
        self.send_heartbeats();
        if let Role::Leading(leader) = &self.state.role {
            let ballot = leader.ballot;
            let count =
                fitting(leader.proposals.values().map(|proposal| proposal.bytes), self.replica.options.bytes_max);
            if count < leader.proposals.len() {
                CoveragePoint::AcceptsAgainFullOfBytes.hit();
            }
            for (index, (slot, proposal)) in leader.proposals.iter().enumerate() {
                for voter in self.all_configurations().clone().at(*slot).voters() {
                    let is_named = |it: Proposals| it.voter == voter && (it.from..it.below).contains(slot);
                    let is_due = match self.replica.allowance.flow {
                        Some(flow) if voter != self.id => flow.proposals.is_some_and(is_named),
                        _ => index < count,
                    };
                    if is_due && !proposal.votes.contains(&voter) {
                        let message = Message::Accept { ballot, slot: *slot, entry: proposal.entry.clone() };
                        self.out.send(voter, message);
                    }
                }
            }
        }
    }

    /// The state of this leader, for a change. Panics if the replica does not lead.
    pub(super) fn leader_mut(&mut self) -> &mut Leader<S::Command> {
        let Role::Leading(leader) = &mut self.state.to_mut().role else { unreachable!("asked of a leader only") };
        leader
    }
}
