//! What the rules and the scopes know of each kind of message, stated once.
//!
//! The model has a table of its own. The rules do not judge by that one, so that a mistake in it
//! cannot hide itself.

use paxos_model::machine::Value;
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::message::{Entry, Message, Operation, Vote};
use paxos_model::replica::snapshot_items::{SnapshotItem, SnapshotKey};

/// A message's row of the table.
pub(crate) struct Row<'a, C: Value, R: Value, P: Value, I: Value> {
    pub(crate) stance: Stance,
    slots: Slots,
    pub(crate) load: Load<'a, C, R, P, I>,
    pub(crate) fate: Fate,
}

/// What a message has to do with a ballot.
#[derive(Clone, Copy)]
pub(crate) enum Stance {
    /// It names no ballot.
    Neutral,
    /// Its sender asks for pre-votes, and has promised this ballot.
    Polls(Ballot),
    /// Its sender prepares this ballot, or leads in it.
    Owns(Ballot),
    /// It answers a node that asks for pre-votes for this ballot.
    ToPoller(Ballot),
    /// It answers the candidate of this ballot.
    ToCandidate(Ballot),
    /// It answers the leader of this ballot.
    ToLeader(Ballot),
}

/// The slots about which a message says something in the abstract protocol.
#[derive(Clone, Copy)]
enum Slots {
    Nowhere,
    At(Slot),
    /// The slots of its votes or entries, from this one on.
    Since(Slot),
    /// It only counts the slots below this one as decided.
    Below(Slot),
}

/// What a message carries between replicas.
pub(crate) enum Load<'a, C: Value, R: Value, P: Value, I: Value> {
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
pub(crate) enum Fate {
    /// It comes over the connection of a client or an operator, so it is delivered at most once.
    /// Replies use a connection too, but a scope may repeat them: an over-approximation.
    Once,
    /// It stays in flight, since it may do something later even if it is dead now. For example, a
    /// forwarded request may reach a node that leads by then.
    Stays,
    /// Once dead, it stays dead.
    Dies,
    /// It dies unless leaders may step down. Such a leader forgets which nodes it has heard from
    /// and which feature levels they reported, and a duplicate may restore that knowledge.
    Contact,
    /// It dies unless a replica may be too far behind to vote or to count a promise. Such a replica
    /// may heed it once it has caught up.
    Horizon,
}

/// The row of `message`.
#[inline]
pub(crate) fn row<C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value>(
    message: &Message<C, R, Q, A, P, I>,
) -> Row<'_, C, R, P, I> {
    use Fate::{Contact, Dies, Horizon, Once, Stays};
    use Load::{Chunk, Decisions, Forwarded, Nothing, Proposed, Votes};
    use Slots::{At, Below, Nowhere, Since};
    use Stance::{Neutral, Owns, Polls, ToCandidate, ToLeader, ToPoller};
    let (stance, slots, load, fate) = match message {
        Message::Request { .. } => (Neutral, Nowhere, Nothing, Once),
        Message::Reply { .. } => (Neutral, Nowhere, Nothing, Dies),
        Message::Forward { operations, .. } => (Neutral, Nowhere, Forwarded(operations), Stays),
        Message::ReadIndex { .. } => (Neutral, Nowhere, Nothing, Stays),
        Message::ReadSlot { .. } => (Neutral, Nowhere, Nothing, Dies),
        Message::PreVote { promised, .. } => (Polls(*promised), Nowhere, Nothing, Stays),
        Message::PreVoted { ballot } => (ToPoller(*ballot), Nowhere, Nothing, Stays),
        Message::Prepare { ballot } => (Owns(*ballot), Nowhere, Nothing, Dies),
        Message::Promise { ballot, first, votes } => (ToCandidate(*ballot), Since(*first), Votes(votes), Horizon),
        Message::Accept { ballot, slot, entry } => (Owns(*ballot), At(*slot), Proposed(entry), Horizon),
        Message::Accepted { ballot, slot } => (ToLeader(*ballot), At(*slot), Nothing, Contact),
        Message::Heartbeat { ballot, decided, .. } => (Owns(*ballot), Since(*decided), Nothing, Stays),
        Message::HeartbeatAck { ballot, .. } => (ToLeader(*ballot), Nowhere, Nothing, Contact),
        Message::Fetch { .. } => (Neutral, Nowhere, Nothing, Stays),
        Message::Decided { from, entries } => (Neutral, Since(*from), Decisions(entries), Stays),
        Message::Part { slot, pieces, .. } => (Neutral, Below(*slot), Chunk(pieces), Stays),
        Message::AskLevel { ballot } => (Owns(*ballot), Nowhere, Nothing, Stays),
        Message::KnownLevel { ballot, .. } => (ToLeader(*ballot), Nowhere, Nothing, Contact),
        Message::HandOver { .. } => (Neutral, Nowhere, Nothing, Once),
        Message::TakeOver { ballot, .. } => (Owns(*ballot), Nowhere, Nothing, Stays),
        Message::Compare { .. } => (Neutral, Nowhere, Nothing, Stays),
        Message::Compared { .. } => (Neutral, Nowhere, Nothing, Stays),
    };
    Row { stance, slots, load, fate }
}

impl<'a, C: Value, R: Value, P: Value, I: Value> Row<'a, C, R, P, I> {
    /// The first slot that the message mentions. Slots that it only counts as decided are left out.
    pub(crate) fn first(&self) -> Option<Slot> {
        match self.slots {
            Slots::At(slot) | Slots::Since(slot) => Some(slot),
            Slots::Nowhere | Slots::Below(_) => None,
        }
    }

    /// The end of the slots that the message mentions.
    pub(crate) fn end(&self) -> Slot {
        match (self.slots, &self.load) {
            (Slots::Nowhere, _) => 0,
            (Slots::At(slot), _) => slot + 1,
            (Slots::Since(first), Load::Votes(votes)) => votes.iter().map(|vote| vote.slot + 1).fold(first, Slot::max),
            (Slots::Since(first), Load::Decisions(entries)) => first + entries.len() as Slot,
            (Slots::Since(slot) | Slots::Below(slot), _) => slot,
        }
    }

    /// The operations that the message brings to a leader.
    pub(crate) fn forwarded(&self) -> &'a [Operation<C>] {
        if let Load::Forwarded(operations) = self.load { operations } else { &[] }
    }
}
