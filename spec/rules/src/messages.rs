//! A table that classifies each kind of message, for use by all rules and scopes.
//!
//! The model has a similar table. The rules do not use it, because a mistake in that table would
//! then affect the check in the same way and go unnoticed.

use paxos_consensus::machine::Value;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::message::{Entry, Message, Operation, Vote};
use paxos_consensus::replica::snapshot_items::{SnapshotItem, SnapshotKey};

/// The classification of one message: its row in the table.
pub(crate) struct Row<'a, C: Value, R: Value, P: Value, I: Value> {
    pub(crate) ballot_relation: BallotRelation,
    slots: Slots,
    pub(crate) payload: Payload<'a, C, R, P, I>,
    pub(crate) removal: Removal,
}

/// How a message relates to a ballot.
#[derive(Clone, Copy)]
pub(crate) enum BallotRelation {
    /// The message contains no ballot.
    Neutral,
    /// The sender asks for pre-votes, and has promised this ballot.
    Polls(Ballot),
    /// The sender is the candidate or the leader of this ballot.
    Owns(Ballot),
    /// A reply to a node that asks for pre-votes for this ballot.
    ToPoller(Ballot),
    /// A reply to the candidate of this ballot.
    ToCandidate(Ballot),
    /// A reply to the leader of this ballot.
    ToLeader(Ballot),
}

/// The slots that a message refers to in the abstract protocol.
#[derive(Clone, Copy)]
enum Slots {
    Nowhere,
    At(Slot),
    /// The slots of its votes or entries, from this one on.
    Since(Slot),
    /// The message only implies that the slots below this one are decided.
    Below(Slot),
}

/// What a message carries between replicas.
pub(crate) enum Payload<'a, C: Value, R: Value, P: Value, I: Value> {
    Nothing,
    Forwarded(&'a [Operation<C>]),
    Proposed(&'a Entry<C>),
    Votes(&'a [Vote<C>]),
    Decisions(&'a [Entry<C>]),
    Chunk(&'a [(SnapshotKey<P>, SnapshotItem<I, R>)]),
}

/// How long a message stays in the network of a scope. A message is *dead* if delivering it now
/// would have no effect. The search removes a dead message only if it stays dead forever, which the
/// property `dead-stays-dead` checks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    /// The message travels over the connection of a client or an operator, so it is delivered at
    /// most once. Replies use a connection too, but a scope may repeat them: an over-approximation.
    AfterDelivery,
    /// The message is never removed, since it may have an effect later even if it is dead now. For
    /// example, a forwarded request may reach a node that leads by then.
    Never,
    /// Once the message is dead, it stays dead.
    WhenDead,
    /// The message stays dead unless leaders may step down. Such a leader forgets which nodes it
    /// has heard from and which feature levels they reported, and a duplicate may restore that
    /// knowledge.
    UnlessStepDown,
    /// The message stays dead unless a replica may be too far behind to vote or to count a promise.
    /// Such a replica may handle the message once it has caught up.
    UnlessLagging,
}

/// Returns the row of the table for `message`.
#[inline]
pub(crate) fn row<C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value>(
    message: &Message<C, R, Q, A, P, I>,
) -> Row<'_, C, R, P, I> {
    use BallotRelation::{Neutral, Owns, Polls, ToCandidate, ToLeader, ToPoller};
    use Payload::{Chunk, Decisions, Forwarded, Nothing, Proposed, Votes};
    use Removal::{AfterDelivery, Never, UnlessLagging, UnlessStepDown, WhenDead};
    use Slots::{At, Below, Nowhere, Since};
    let (ballot_relation, slots, payload, removal) = match message {
        Message::Request { .. } => (Neutral, Nowhere, Nothing, AfterDelivery),
        Message::Reply { .. } => (Neutral, Nowhere, Nothing, WhenDead),
        Message::Forward { operations, .. } => (Neutral, Nowhere, Forwarded(operations), Never),
        Message::ReadIndex { .. } => (Neutral, Nowhere, Nothing, Never),
        Message::ReadSlot { .. } => (Neutral, Nowhere, Nothing, WhenDead),
        Message::PreVote { promised, .. } => (Polls(*promised), Nowhere, Nothing, Never),
        Message::PreVoted { ballot } => (ToPoller(*ballot), Nowhere, Nothing, Never),
        Message::Prepare { ballot } => (Owns(*ballot), Nowhere, Nothing, WhenDead),
        Message::Promise { ballot, first, votes } => (ToCandidate(*ballot), Since(*first), Votes(votes), UnlessLagging),
        Message::Accept { ballot, slot, entry } => (Owns(*ballot), At(*slot), Proposed(entry), UnlessLagging),
        Message::Accepted { ballot, slot } => (ToLeader(*ballot), At(*slot), Nothing, UnlessStepDown),
        Message::Heartbeat { ballot, decided, .. } => (Owns(*ballot), Since(*decided), Nothing, Never),
        Message::HeartbeatAck { ballot, .. } => (ToLeader(*ballot), Nowhere, Nothing, UnlessStepDown),
        Message::Fetch { .. } => (Neutral, Nowhere, Nothing, Never),
        Message::Decided { from, entries } => (Neutral, Since(*from), Decisions(entries), Never),
        Message::Part { slot, pieces, .. } => (Neutral, Below(*slot), Chunk(pieces), Never),
        Message::AskLevel { ballot } => (Owns(*ballot), Nowhere, Nothing, Never),
        Message::KnownLevel { ballot, .. } => (ToLeader(*ballot), Nowhere, Nothing, UnlessStepDown),
        Message::HandOver { .. } => (Neutral, Nowhere, Nothing, AfterDelivery),
        Message::TakeOver { ballot, .. } => (Owns(*ballot), Nowhere, Nothing, Never),
        Message::Compare { .. } => (Neutral, Nowhere, Nothing, Never),
        Message::Compared { .. } => (Neutral, Nowhere, Nothing, Never),
    };
    Row { ballot_relation, slots, payload, removal }
}

impl<'a, C: Value, R: Value, P: Value, I: Value> Row<'a, C, R, P, I> {
    /// Returns the first slot that the message mentions, ignoring slots that it only implies to be
    /// decided.
    pub(crate) fn first(&self) -> Option<Slot> {
        match self.slots {
            Slots::At(slot) | Slots::Since(slot) => Some(slot),
            Slots::Nowhere | Slots::Below(_) => None,
        }
    }

    /// Returns the exclusive end of the slots that the message mentions.
    pub(crate) fn end(&self) -> Slot {
        match (self.slots, &self.payload) {
            (Slots::Nowhere, _) => 0,
            (Slots::At(slot), _) => slot + 1,
            (Slots::Since(first), Payload::Votes(votes)) => {
                votes.iter().map(|vote| vote.slot + 1).fold(first, Slot::max)
            }
            (Slots::Since(first), Payload::Decisions(entries)) => first + entries.len() as Slot,
            (Slots::Since(slot) | Slots::Below(slot), _) => slot,
        }
    }

    /// Returns the operations that the message forwards to a leader.
    pub(crate) fn forwarded(&self) -> &'a [Operation<C>] {
        if let Payload::Forwarded(operations) = self.payload { operations } else { &[] }
    }
}
