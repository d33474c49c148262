//! Builds the abstract state in which a step begins. It is derived from the step's *premises*: what
//! the replica had stored, what it held in memory, and the message that arrived.

use super::known::{Known, is_member, memory_before, quorums_of};
use crate::messages::row;
use crate::properties::bootstrap::{self, is_vote};
use crate::properties::checked_machine::CheckedMachine;
use crate::properties::participants::Stored;
use crate::properties::seen::{Extent, Seen};
use crate::properties::transition::stored_or_empty;
use crate::refinement::protocol::Domain;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Act, Entry, Message, MessageOf, Operation};
use paxos_consensus::replica::{Role, State};
use stateright::actor::Id;

/// Returns what is needed to check that a replica's step is also a step of the abstract protocol:
/// the slots and quorums to consider, and what is known of the abstract state before the step. That
/// knowledge comes from the replica's storage, its memory and the delivered message.
pub(crate) fn premises<S: CheckedMachine>(
    configuration: &Configuration,
    seen: &Seen<'_, S>,
    extent: Extent,
) -> (Domain, Known<S>) {
    let before = memory_before(seen);
    let domain = domain(configuration, seen, before, seen.after, extent);
    let known = abstract_state_before(configuration, &domain, seen, before, &stored_or_empty(seen.stored_before));
    (domain, known)
}

/// The part of the abstract state that follows from the premises.
fn abstract_state_before<S: CheckedMachine>(
    configuration: &Configuration,
    domain: &Domain,
    seen: &Seen<'_, S>,
    before: Option<&State<S>>,
    stored: &Durable<S>,
) -> Known<S> {
    let mut known = Known::<S>::default();
    let node = seen.node;
    known.first = domain.slots.start;
    add_stored_facts(&mut known, node, stored);
    let memory = before.map_or(stored, |state| &state.durable);
    for durable in [stored, memory] {
        known.decided.extend((known.first..durable.decided).map(|slot| (slot, durable.log.get(&slot).cloned())));
    }
    if let Some(state) = before {
        add_memory_facts(domain, &mut known, state);
    }
    if reports(stored) {
        for slot in domain.slots.clone().filter(|slot| *slot >= stored.decided) {
            let vote = known.accepted.get(&(node, slot)).cloned();
            known.reports.entry((node, stored.promised, slot)).or_insert(vote);
        }
    }
    // From level 1 on a replica also learns from removed nodes. What they have sent is as true as
    // what members have sent, and only the quorums of a slot count.
    let is_heard = seen.before.executor.level() > 0;
    if let Some((src, message)) = seen.delivered()
        && (is_heard || is_member(configuration, seen.before, src) || is_past_level_0(message, seen))
    {
        add_message_facts(domain, &mut known, before, src, message);
        // A ballot has only one proposal per slot, so its owner has voted for the same value as
        // this node.
        if let Message::Accepted { ballot, slot } = *message
            && [ballot.node, node].contains(&src)
            && let Some((_, value)) = known.accepted.get(&(node, slot)).filter(|(own, _)| *own == ballot)
        {
            known.votes.insert((ballot, slot, value.clone(), ballot.node));
        }
    }
    known
}

/// Whether a message brings decisions that take a replica beyond feature level 0. Its sender is a
/// member then, even if the replica's file does not list it.
fn is_past_level_0<S: CheckedMachine>(message: &MessageOf<S>, seen: &Seen<'_, S>) -> bool {
    let raises = |operation: &Operation<_>| matches!(operation, Operation::InSession { act: Act::RaiseLevel(_), .. });
    let shows_level = match message {
        Message::Decided { entries, .. } => entries.iter().flat_map(Entry::operations).any(raises),
        Message::Part { .. } => seen.after.executor.level() > 0,
        _ => false,
    };
    shows_level && seen.before.executor.level() == 0
}

/// Whether a node would still report the same votes as when it promised: since then it has stored
/// no further slot as decided, and has not voted in the promised ballot.
pub(super) fn reports<S: CheckedMachine>(stored: &Durable<S>) -> bool {
    let promised = stored.promised;
    let voted = stored.accepted.values().any(|ballot| *ballot == promised);
    promised > Ballot::default() && stored.promised_at == stored.decided && !voted
}

/// Adds to `known` the facts that follow from a node's storage.
pub(in crate::properties) fn add_stored_facts<S: CheckedMachine>(known: &mut Known<S>, node: Id, stored: &Durable<S>) {
    known.promised.insert(node, stored.promised);
    known.log.insert(node, (known.first..stored.decided).map(|slot| stored.log.get(&slot).cloned()).collect());
    for (slot, ballot) in bootstrap::votes(stored) {
        let value = stored.log.get(slot).cloned();
        known.accepted.insert((node, *slot), (*ballot, value.clone()));
        known.proposals.insert((*ballot, *slot, value.clone()));
        known.votes.insert((*ballot, *slot, value, node));
    }
}

/// Adds to `known` the facts that a candidate or a leader holds only in memory.
fn add_memory_facts<S: CheckedMachine>(domain: &Domain, known: &mut Known<S>, state: &State<S>) {
    match &state.role {
        Role::Following | Role::Polling { .. } => {}
        Role::Preparing(proposer) => {
            // A candidate remembers only the highest vote for each slot, and not who reported it.
            // So every node that promised is taken to have reported that vote.
            for node in &proposer.promised {
                for slot in domain.slots.clone().filter(|slot| *slot >= proposer.first) {
                    let vote = proposer.votes.get(&slot).filter(|(ballot, _)| is_vote(slot, *ballot));
                    let vote = vote.map(|(ballot, entry)| (*ballot, Some(entry.clone())));
                    known.reports.insert((*node, proposer.ballot, slot), vote);
                }
            }
        }
        Role::Leading(leader) => {
            for (slot, proposal) in &leader.proposals {
                let value = Some(proposal.entry.clone());
                known.proposals.insert((leader.ballot, *slot, value.clone()));
                known.votes.extend(proposal.votes.iter().map(|node| (leader.ballot, *slot, value.clone(), *node)));
            }
            known.marks.insert(leader.ballot, state.durable.decided);
            // A leader does not remember which nodes promised its ballot. It only knows that some
            // quorum did, and that this quorum reported no votes from slot `leader.next` on. For
            // the check it does not matter which quorum it was, so assume the first one.
            for slot in domain.slots.clone().filter(|slot| *slot >= leader.next) {
                for node in domain.quorums_at(slot).electing.first().into_iter().flatten() {
                    known.reports.insert((*node, leader.ballot, slot), None);
                }
            }
        }
    }
}

/// Adds to `known` the facts that a member's message asserts.
pub(in crate::properties) fn add_message_facts<S: CheckedMachine>(
    domain: &Domain,
    known: &mut Known<S>,
    before: Option<&State<S>>,
    src: Id,
    message: &MessageOf<S>,
) {
    match message {
        Message::Promise { ballot, first, votes } => {
            for slot in domain.slots.clone().filter(|slot| slot >= first) {
                let vote = votes.iter().find(|vote| vote.slot == slot && is_vote(slot, vote.ballot));
                let vote = vote.map(|vote| (vote.ballot, Some(vote.entry.clone())));
                known.reports.entry((src, *ballot, slot)).or_insert(vote);
            }
        }
        Message::Accept { ballot, slot, entry } if ballot.node == src => {
            known.proposals.insert((*ballot, *slot, Some(entry.clone())));
        }
        Message::Accepted { ballot, slot } => {
            if let Some(Role::Leading(leader)) = before.map(|state| &state.role)
                && leader.ballot == *ballot
                && let Some(proposal) = leader.proposals.get(slot)
            {
                known.votes.insert((*ballot, *slot, Some(proposal.entry.clone()), src));
            }
        }
        Message::Heartbeat { ballot, decided, .. } if ballot.node == src => {
            let marked = known.marks.entry(*ballot).or_default();
            *marked = (*marked).max(*decided);
        }
        Message::Decided { from, entries } => {
            known.decided.extend((*from..).zip(entries.iter().cloned().map(Some)));
        }
        Message::Part { slot, .. } => {
            known.decided.extend(domain.slots.clone().filter(|at| at < slot).map(|at| (at, None)));
        }
        // An accept or a heartbeat adds nothing if it is not from the leader of its ballot.
        Message::Request { .. }
        | Message::Reply { .. }
        | Message::Forward { .. }
        | Message::ReadIndex { .. }
        | Message::ReadSlot { .. }
        | Message::PreVote { .. }
        | Message::PreVoted { .. }
        | Message::Prepare { .. }
        | Message::Accept { .. }
        | Message::Heartbeat { .. }
        | Message::HeartbeatAck { .. }
        | Message::Fetch { .. }
        | Message::AskLevel { .. }
        | Message::KnownLevel { .. }
        | Message::HandOver { .. }
        | Message::TakeOver { .. }
        | Message::Compare { .. }
        | Message::Compared { .. } => {}
    }
}

/// The quorums and the slots to check: all slots that the step mentions, plus one.
fn domain<S: CheckedMachine>(
    configuration: &Configuration,
    seen: &Seen<'_, S>,
    before: Option<&State<S>>,
    after: &State<S>,
    extent: Extent,
) -> Domain {
    /// A message extends the range of checked slots only if it refers to a slot at most this far
    /// past the end of the replica's log. This keeps the range small.
    const AHEAD: Slot = 256;
    let stored = [seen.stored_before, seen.stored_after];
    let stored = stored.iter().filter_map(|stored| stored.as_ref()?.log.get_max().map(|(slot, _)| slot + 1)).max();
    let end = before.map_or(0, end_of_state).max(end_of_state(after)).max(stored.unwrap_or(0));
    let delivered = seen.delivered().map(|(_, message)| message);
    let messages =
        delivered.into_iter().chain(seen.sends.iter().map(|(_, message)| message)).map(|message| row(message).end());
    let end = messages.filter(|slot| *slot <= end + AHEAD).fold(end, Slot::max) + 1;
    let first = match extent {
        Extent::Everywhere => 0,
        Extent::AtWhatChanges => first_of(seen, before),
    };
    Domain::of_quorums(quorums_of(configuration, after), Vec::new(), first..end)
}

/// The first slot after all those that a replica's state mentions.
fn end_of_state<S: CheckedMachine>(state: &State<S>) -> Slot {
    let log = state.durable.log.get_max().map_or(0, |(slot, _)| slot + 1);
    let role = match &state.role {
        Role::Leading(leader) => leader.next,
        Role::Preparing(proposer) => proposer.votes.keys().next_back().map_or(0, |slot| slot + 1).max(proposer.first),
        Role::Following | Role::Polling { .. } => 0,
    };
    log.max(role).max(state.durable.decided)
}

/// The lowest slot that the step can affect: the minimum of the replica's first undecided slot and
/// the first slots that the step's messages mention. All earlier slots are decided, and the step
/// leaves them unchanged.
fn first_of<S: CheckedMachine>(seen: &Seen<'_, S>, before: Option<&State<S>>) -> Slot {
    let stored = |stored: &Option<Stored<S>>| stored.as_ref().map_or(0, |stored| stored.decided);
    let own = stored(seen.stored_before).min(stored(seen.stored_after)).min(seen.after.durable.decided);
    let own = before.map_or(own, |state| own.min(state.durable.decided));
    let messages = seen.delivered().into_iter().map(|(_, message)| message).chain(seen.sends.iter().map(|(_, m)| m));
    messages.filter_map(|message| row(message).first()).fold(own, Slot::min)
}
