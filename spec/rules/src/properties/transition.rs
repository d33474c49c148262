//! `promises-kept`: an acceptor never goes back on a promise or a vote, and it announces neither
//! before it has stored it.
//!
//! The rule is checked on each step of a replica, from what is stored before and after the step,
//! what is in memory after it, and what is sent in it. It does not check whether a vote is
//! justified; `refines-spec` does.

use super::checked_machine::CheckedMachine;
use super::participants::Stored;
use super::seen::Seen;
use crate::display;
use crate::messages::{BallotRelation, row};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Message, MessageOf, Operation};
use paxos_consensus::replica::{Role, State};
use stateright::actor::Id;

/// One step of a replica, as this rule sees it.
pub struct ReplicaStep<'a, S: StateMachine> {
    /// The node of the replica.
    pub node: Id,
    /// The storage before the step.
    pub before: &'a Durable<S>,
    /// The storage after the step.
    pub after: &'a Durable<S>,
    /// The replica's state after the step.
    pub state: &'a State<S>,
    /// The messages that it sent, with their destinations.
    pub sends: &'a [(Id, MessageOf<S>)],
}

/// The stored state, or the empty one that a new replica begins with.
pub fn stored_or_empty<S: CheckedMachine>(stored: &Option<Stored<S>>) -> Stored<S> {
    stored.clone().unwrap_or_default()
}

/// Describes how a step violates `promises-kept`, if it does.
pub fn broken<S: CheckedMachine>(step: &ReplicaStep<'_, S>) -> Option<String> {
    broken_with(false, step)
}

pub(super) fn broken_with<S: CheckedMachine>(has_unsaved_chunks: bool, step: &ReplicaStep<'_, S>) -> Option<String> {
    storage_goes_back(step.before, step.after)
        .or_else(|| not_stored(has_unsaved_chunks, step))
        .or_else(|| step.sends.iter().find_map(|(_, m)| announced(step, m)))
}

/// Reports a replica that acts on a stale answer, such as a promise or a vote. An answer is stale
/// if the replica did not ask for it in its current role and ballot. A stale answer must change
/// nothing and trigger no message.
pub fn heeds_another_ballot<S: CheckedMachine>(seen: &Seen<'_, S>, before: &State<S>) -> Option<String> {
    let (_, message) = seen.delivered()?;
    let wanted = match (&before.role, row(message).ballot_relation) {
        (Role::Polling { ballot, .. }, BallotRelation::ToPoller(answered)) => *ballot == answered,
        (Role::Preparing(proposer), BallotRelation::ToCandidate(answered)) => proposer.ballot == answered,
        (Role::Leading(leader), BallotRelation::ToLeader(answered)) => leader.ballot == answered,
        (_, BallotRelation::ToLeader(shared)) if matches!(message, Message::Accepted { .. }) => {
            before.following == Some(shared)
        }
        (_, BallotRelation::ToPoller(_) | BallotRelation::ToCandidate(_) | BallotRelation::ToLeader(_)) => false,
        (_, BallotRelation::Neutral | BallotRelation::Polls(_) | BallotRelation::Owns(_)) => true,
    };
    let has_acted = !seen.sends.is_empty() || seen.before != seen.after;
    (!wanted && has_acted)
        .then(|| format!("acts on {}, but has not asked for it in its present ballot", display::message::<S>(message)))
}

/// Describes how the stored state has regressed from `before` to `after`, if it has. Any number of
/// steps may lie between the two.
#[inline(never)]
pub fn storage_goes_back<S: CheckedMachine>(before: &Durable<S>, after: &Durable<S>) -> Option<String> {
    if after.promised < before.promised {
        return Some(format!("lowers its stored promise from {} to {}", before.promised, after.promised));
    }
    if after.decided < before.decided {
        return Some(format!("lowers its stored decided mark from slot {} to slot {}", before.decided, after.decided));
    }
    if after.incarnation < before.incarnation {
        return Some("stores an earlier incarnation than before".into());
    }
    for (slot, entry) in before.log.range(..before.decided) {
        if after.log.get(slot).is_some_and(|now| now != entry) {
            return Some(format!("changes its stored decision of slot {slot}"));
        }
    }
    if after.snapshot.applied < before.snapshot.applied {
        return Some(format!(
            "replaces its stored snapshot of slot {} by one of slot {}",
            before.snapshot.applied, after.snapshot.applied
        ));
    }
    if after.snapshot.applied == before.snapshot.applied && after.snapshot != before.snapshot {
        return Some("changes its stored snapshot without applying a slot".into());
    }
    for (slot, ballot) in &before.accepted {
        match after.accepted.get(slot) {
            None if after.decided > *slot => {}
            None => return Some(format!("no longer stores its vote in slot {slot}")),
            Some(now) if now < ballot => {
                return Some(format!("replaces its vote in slot {slot} at ballot {ballot} by one at ballot {now}"));
            }
            Some(now) if now == ballot && before.log.get(slot) != after.log.get(slot) => {
                return Some(format!("changes the value of its vote in slot {slot} at ballot {ballot}"));
            }
            Some(_) => {}
        }
    }
    for (slot, ballot) in &after.accepted {
        let is_new = before.accepted.get(slot) != Some(ballot);
        if is_new && *ballot < before.promised {
            return Some(format!("votes in slot {slot} at ballot {ballot}, below its promise {}", before.promised));
        }
        if *ballot > after.promised {
            return Some(format!("stores a vote at ballot {ballot}, above its stored promise {}", after.promised));
        }
        if !after.log.contains_key(slot) {
            return Some(format!("stores a vote in slot {slot} without its value"));
        }
        if *slot < after.decided {
            return Some(format!("still stores a vote in slot {slot}, which is decided"));
        }
    }
    if after.snapshot.applied > after.decided {
        return Some(format!(
            "stores a snapshot of slot {}, but only slots below {} as decided",
            after.snapshot.applied, after.decided
        ));
    }
    (after.first().min(after.snapshot.applied)..after.decided)
        .find(|slot| !after.log.contains_key(slot))
        .map(|slot| format!("stores slot {slot} as decided, but neither its entry nor a snapshot that covers it"))
}

/// Reports a difference between the replica's durable state in memory and its storage. Memory may
/// be ahead of storage only in knowing that more slots are decided, because decisions need not be
/// stored at once, and by the chunks that it has taken with a full disk.
fn not_stored<S: CheckedMachine>(has_unsaved_chunks: bool, step: &ReplicaStep<'_, S>) -> Option<String> {
    let memory = &step.state.durable;
    let stored = step.after;
    if memory.promised != stored.promised {
        return Some(format!("has promised {} in memory, but stored {}", memory.promised, stored.promised));
    }
    if memory.incarnation != stored.incarnation {
        return Some("has another incarnation in memory than it has stored".into());
    }
    if memory.decided < stored.decided || step.state.executor.applied != memory.decided {
        return Some("has not applied exactly the slots that it knows to be decided".into());
    }
    let overtaken = |slot| memory.decided >= slot;
    if memory.arriving != stored.arriving
        && !has_unsaved_chunks
        && !(memory.arriving.is_none() && stored.arriving.as_ref().is_some_and(|a| overtaken(a.executor.applied)))
    {
        return Some("has another part of a snapshot in memory than it has stored".into());
    }
    for (slot, ballot) in &memory.accepted {
        if stored.accepted.get(slot) != Some(ballot) || stored.log.get(slot) != memory.log.get(slot) {
            return Some(format!("has a vote in slot {slot} in memory that it has not stored"));
        }
    }
    stored
        .accepted
        .keys()
        .find(|slot| **slot >= memory.decided && !memory.accepted.contains_key(*slot))
        .map(|slot| format!("has stored a vote in slot {slot}, but not in memory"))
}

fn announced<S: CheckedMachine>(step: &ReplicaStep<'_, S>, message: &MessageOf<S>) -> Option<String> {
    let stored = step.after;
    let memory = &step.state.durable;
    let own = |ballot: &paxos_consensus::replica::ballot::Ballot| ballot.node == step.node;
    match message {
        Message::Promise { ballot, first, votes } => {
            if stored.promised != *ballot {
                return Some(format!("announces the promise {ballot}, but has stored {}", stored.promised));
            }
            if *first > memory.decided {
                return Some(format!(
                    "reports votes from slot {first} on only, but knows just the slots below {} to be decided",
                    memory.decided
                ));
            }
            for vote in votes {
                let is_stored = stored.accepted.get(&vote.slot) == Some(&vote.ballot)
                    && stored.log.get(&vote.slot) == Some(&vote.entry);
                if !is_stored {
                    return Some(format!("reports a vote in slot {} that it has not stored", vote.slot));
                }
            }
            let missing = |slot: &&u64| **slot >= *first && !votes.iter().any(|vote| vote.slot == **slot);
            stored
                .accepted
                .keys()
                .find(missing)
                .map(|slot| format!("leaves its vote in slot {slot} out of its promise"))
        }
        Message::Accepted { ballot, slot } => {
            let voted = stored.accepted.get(slot) == Some(ballot);
            (!voted).then(|| format!("announces a vote in slot {slot} at ballot {ballot} that it has not stored"))
        }
        Message::Prepare { ballot } if !own(ballot) || stored.promised != *ballot => {
            Some(format!("begins ballot {ballot}, which is not its own stored promise"))
        }
        Message::Accept { ballot, .. }
        | Message::Heartbeat { ballot, .. }
        | Message::AskLevel { ballot }
        | Message::TakeOver { ballot, .. }
            if !own(ballot) || stored.promised != *ballot =>
        {
            Some(format!("leads in ballot {ballot}, which is not its own stored promise"))
        }
        Message::HeartbeatAck { ballot, .. } if stored.promised > *ballot => {
            Some(format!("acknowledges ballot {ballot} after promising {}", stored.promised))
        }
        Message::ReadIndex { read, .. } if read.origin == step.node && read.incarnation != stored.incarnation => {
            Some("asks for a read in an incarnation that it has not stored".into())
        }
        Message::Forward { operations, .. } => {
            let unstored = operations.iter().any(|operation| match operation {
                Operation::Open { node, incarnation } => *node == step.node && *incarnation > stored.incarnation,
                Operation::InSession { .. } => false,
            });
            unstored.then(|| "asks for a session in an incarnation that it has not stored".into())
        }
        Message::Request { .. }
        | Message::Reply { .. }
        | Message::ReadIndex { .. }
        | Message::ReadSlot { .. }
        | Message::PreVote { .. }
        | Message::PreVoted { .. }
        | Message::Prepare { .. }
        | Message::Accept { .. }
        | Message::Heartbeat { .. }
        | Message::HeartbeatAck { .. }
        | Message::Fetch { .. }
        | Message::Decided { .. }
        | Message::Part { .. }
        | Message::AskLevel { .. }
        | Message::KnownLevel { .. }
        | Message::HandOver { .. }
        | Message::TakeOver { .. }
        | Message::Compare { .. }
        | Message::Compared { .. } => None,
    }
}
