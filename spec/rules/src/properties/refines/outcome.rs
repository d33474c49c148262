//! Compares the replica after a step with the abstract state after the step's actions: everything
//! that the replica stores, sends and knows must be true there.

use super::known::{Known, Value, describe_value, is_decided, leader, leads_in, memory_before, own_ballot};
use super::premises::reports;
use super::reads;
use crate::display;
use crate::properties::bootstrap::{self, is_vote};
use crate::properties::checked_machine::CheckedMachine;
use crate::properties::seen::Seen;
use crate::properties::transition::stored_or_empty;
use crate::refinement::protocol::Domain;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Message, MessageOf};
use paxos_consensus::replica::{Role, State};
use stateright::actor::Id;

/// Checks that everything the replica stores, sends and knows after a step is true in `known`, the
/// abstract state after the step's actions. The error describes the first mismatch.
pub fn has_come_about<S: CheckedMachine>(
    configuration: &Configuration,
    domain: &Domain,
    known: &Known<S>,
    seen: &Seen<'_, S>,
) -> Result<(), String> {
    let node = seen.node;
    let before = memory_before(seen);
    let after = seen.after;
    let stored_before = stored_or_empty(seen.stored_before);
    let stored = stored_or_empty(seen.stored_after);
    is_stored::<S>(domain, known, node, &stored)
        .and_then(|()| seen.sends.iter().try_for_each(|(dst, message)| is_sent(domain, known, seen, *dst, message)))
        .and_then(|()| is_known::<S>(domain, known, node, after))
        .and_then(|()| is_begun_once(node, before, &stored_before, after, &stored))
        .and_then(|()| remembers::<S>(known, after))
        .and_then(|()| may_report::<S>(domain, known, node, &stored))
        .and_then(|()| reads::check_reads(configuration, domain, seen))
}

/// Checks that the replica's storage equals the abstract storage after its actions.
fn is_stored<S: CheckedMachine>(
    domain: &Domain,
    known: &Known<S>,
    node: Id,
    stored: &Durable<S>,
) -> Result<(), String> {
    if known.promised(node) != stored.promised {
        return Err(format!("stores the promise {}, but promised {}", stored.promised, known.promised(node)));
    }
    let accepted = |slot: &Slot, ballot: &Ballot| (*slot, (*ballot, stored.log.get(slot).cloned()));
    let accepted = bootstrap::votes(stored).map(|(slot, ballot)| accepted(slot, ballot));
    let own = known.accepted.iter().filter(|((voter, _), _)| *voter == node);
    let own = own.map(|((_, slot), vote)| (*slot, vote.clone()));
    if !own.eq(accepted) {
        return Err("stores votes that it did not cast, or does not store those that it cast".into());
    }
    if known.stored(node) != stored.decided {
        return Err(format!("stores {} slots as decided, but learned of {}", stored.decided, known.stored(node)));
    }
    match (domain.slots.start..stored.decided).find(|slot| !is_decided::<S>(known, *slot, stored.log.get(slot))) {
        Some(slot) => Err(format!("stores another value for slot {slot} than was decided there")),
        None => Ok(()),
    }
}

/// Checks that a message's claims are true of the abstract state.
pub fn is_sent<S: CheckedMachine>(
    domain: &Domain,
    known: &Known<S>,
    seen: &Seen<'_, S>,
    dst: Id,
    message: &MessageOf<S>,
) -> Result<(), String> {
    let node = seen.node;
    let is_true = match message {
        // With this flag, the sender confirms that the receiver is still the leader.
        Message::ReadIndex { relayed: true, .. } => {
            dst != node && seen.after.following.is_some_and(|led| led.node == dst && known.promised(node) <= led)
        }
        // A replica sends no such message to itself.
        Message::Prepare { .. } | Message::ReadIndex { .. } => dst != node,
        // A promise must list the node's vote for every slot from `first` on in which it has one.
        // The list must be sorted by slot and contain nothing else.
        Message::Promise { ballot, first, votes } => {
            let is_in_range = |slot: &Slot| slot >= first && domain.slots.contains(slot);
            votes.is_sorted_by(|a, b| a.slot < b.slot)
                && votes.iter().all(|vote| is_in_range(&vote.slot))
                && domain.slots.clone().filter(|slot| slot >= first).all(|slot| {
                    let vote = votes.iter().find(|vote| vote.slot == slot && is_vote(slot, vote.ballot));
                    let vote = vote.map(|vote| (vote.ballot, Some(vote.entry.clone())));
                    known.reports.get(&(node, *ballot, slot)) == Some(&vote)
                })
        }
        Message::Accept { ballot, slot, entry } => {
            ballot.node == node && known.proposals.contains(&(*ballot, *slot, Some(entry.clone())))
        }
        // A node's `Accepted` to itself also asserts that the ballot's owner has voted.
        Message::Accepted { ballot, slot } => {
            let has_voted = |node| known.votes.iter().any(|(b, s, _, voter)| (b, s, *voter) == (ballot, slot, node));
            has_voted(node) && (dst != node || has_voted(ballot.node))
        }
        Message::Heartbeat { ballot, decided, round } => {
            let leaders = [memory_before(seen), Some(seen.after)].into_iter().flatten().filter_map(leader);
            let is_begun = leaders.into_iter().any(|leader| leader.ballot == *ballot && *round <= leader.round);
            dst != node && leads_in(seen, *ballot) && known.marked(*ballot) >= *decided && is_begun
        }
        // The leader uses this acknowledgement to confirm the reads that wait for this round of
        // heartbeats. Those reads are sure to see every chosen value only if this node has promised
        // no higher ballot.
        Message::HeartbeatAck { ballot, round } => {
            let asked = matches!(seen.delivered(), Some((src, Message::Heartbeat { ballot: b, round: r, .. }))
                if (src, b, r) == (dst, ballot, round));
            asked && known.promised(node) <= *ballot
        }
        Message::Decided { from, entries } => {
            (*from..).zip(entries).all(|(slot, entry)| known.decided.contains(&(slot, Some(entry.clone()))))
        }
        Message::Part { slot, .. } => (domain.slots.start..*slot).all(|slot| is_decided::<S>(known, slot, None)),
        // Only a leader asks for a level, or hands over.
        Message::AskLevel { ballot } | Message::TakeOver { ballot, .. } => dst != node && leads_in(seen, *ballot),
        Message::Request { .. }
        | Message::Reply { .. }
        | Message::Forward { .. }
        | Message::ReadSlot { .. }
        | Message::PreVote { .. }
        | Message::PreVoted { .. }
        | Message::Fetch { .. }
        | Message::KnownLevel { .. }
        | Message::HandOver { .. }
        | Message::Compare { .. }
        | Message::Compared { .. } => true,
    };
    if is_true {
        Ok(())
    } else {
        Err(format!("sends {}, but what this message says is not true", display::message::<S>(message)))
    }
}

/// Checks the ballot of a candidate or leader. The ballot must belong to the node and equal its
/// stored promise. The node must either have held it before the step, or promise it for the first
/// time in this step. A leader must not return to phase 1 in the same ballot.
fn is_begun_once<S: CheckedMachine>(
    node: Id,
    before: Option<&State<S>>,
    stored_before: &Durable<S>,
    after: &State<S>,
    stored: &Durable<S>,
) -> Result<(), String> {
    let Some(ballot) = own_ballot(after) else { return Ok(()) };
    let goes_on = before.and_then(own_ballot) == Some(ballot);
    let begins = stored_before.promised < ballot;
    if ballot.node != node || ballot != stored.promised || !(goes_on || begins) {
        return Err(format!("leads or wants to lead in ballot {ballot}, which is not its own or not new"));
    }
    match (before.map(|state| &state.role), &after.role) {
        (Some(Role::Leading(_)), Role::Preparing(_)) if goes_on => Err(format!("begins ballot {ballot} a second time")),
        _ => Ok(()),
    }
}

/// Checks that a node has not forgotten a proposal of its current ballot, since it could then
/// propose a second value in the same slot.
///
/// `known` lists the proposals that are known to have been made. If one belongs to the node's
/// ballot, the node must be leading. It must also still hold that proposal, unless it knows the
/// slot to be decided.
pub(crate) fn remembers<S: CheckedMachine>(known: &Known<S>, state: &State<S>) -> Result<(), String> {
    let Some(ballot) = own_ballot(state) else { return Ok(()) };
    let is_remembered = |slot: &Slot, value: &Value<S>| match &state.role {
        Role::Leading(leader) => {
            *slot < state.durable.decided || leader.proposals.get(slot).map(|own| &own.entry) == value.as_ref()
        }
        Role::Following | Role::Polling { .. } | Role::Preparing(_) => false,
    };
    let mut proposed = known.proposals.iter().filter(|(b, ..)| *b == ballot);
    match proposed.find(|(_, slot, value)| !is_remembered(slot, value)) {
        Some((_, slot, _)) => Err(format!("forgets what it proposed in slot {slot} at ballot {ballot}")),
        None => Ok(()),
    }
}

/// Checks that the node's promise, if sent again, would report nothing new to the abstract state
/// `known`. While the node can still resend the promise, `known.reports` must say what the promise
/// reported (a vote or none) for every slot that the node has not stored as decided.
fn may_report<S: CheckedMachine>(
    domain: &Domain,
    known: &Known<S>,
    node: Id,
    stored: &Durable<S>,
) -> Result<(), String> {
    let mut slots = domain.slots.clone().filter(|slot| reports(stored) && *slot >= stored.decided);
    match slots.find(|slot| !known.reports.contains_key(&(node, stored.promised, *slot))) {
        Some(slot) => Err(format!(
            "may still report a vote in slot {slot} for ballot {}, but its promise left the slot out",
            stored.promised
        )),
        None => Ok(()),
    }
}

/// Checks that the abstract state confirms what the replica holds in memory:
///
/// - The replica's decisions.
/// - The promises and votes that it has counted.
/// - For a leader, its assumption that a quorum reported no vote in the slots that it has not used
///   yet.
fn is_known<S: CheckedMachine>(domain: &Domain, known: &Known<S>, node: Id, after: &State<S>) -> Result<(), String> {
    let durable = &after.durable;
    let vote = |vote: Option<&(Ballot, Value<S>)>| match vote {
        Some((ballot, value)) => format!("{} at ballot {ballot}", describe_value::<S>(value)),
        None => "no vote".into(),
    };
    if let Some(slot) =
        (domain.slots.start..durable.decided).find(|slot| !is_decided::<S>(known, *slot, durable.log.get(slot)))
    {
        return Err(format!("holds another value for slot {slot} than was decided there"));
    }
    if matches!(&after.role, Role::Preparing(proposer) if !proposer.promised.contains(&node)) {
        return Err("wants to lead, but did not promise its own ballot".into());
    }
    match &after.role {
        Role::Following | Role::Polling { .. } => Ok(()),
        Role::Preparing(proposer) => {
            let report = |node: &Id, slot: Slot| known.reports.get(&(*node, proposer.ballot, slot));
            for slot in domain.slots.clone().filter(|slot| *slot >= proposer.first) {
                let mut top: Option<&(Ballot, Value<S>)> = None;
                for node in &proposer.promised {
                    let Some(vote) = report(node, slot) else {
                        return Err(format!(
                            "counts a promise of node {} that leaves out slot {slot}",
                            usize::from(*node)
                        ));
                    };
                    let higher = |vote: &&(Ballot, Value<S>)| top.is_none_or(|top| vote.0 > top.0);
                    top = vote.as_ref().filter(higher).or(top);
                }
                let remembered = proposer.votes.get(&slot).filter(|(ballot, _)| is_vote(slot, *ballot));
                let remembered = remembered.map(|(ballot, entry)| (*ballot, Some(entry.clone())));
                if remembered.as_ref() != top {
                    let [remembered_text, top] = display::contrast([&remembered.as_ref(), &top], |cast| vote(*cast));
                    return Err(format!(
                        "remembers {remembered_text} as the highest vote in slot {slot}, but {top} was reported"
                    ));
                }
            }
            Ok(())
        }
        Role::Leading(leader) => {
            if leader.next < durable.decided || !leader.proposals.keys().copied().eq(durable.decided..leader.next) {
                return Err(format!(
                    "goes on to slot {} as leader, but did not propose in every slot before",
                    leader.next
                ));
            }
            for (slot, proposal) in &leader.proposals {
                let value = Some(proposal.entry.clone());
                let voted = |node: &Id| known.voted(*node, leader.ballot, *slot, &value);
                if let Some(node) = proposal.votes.iter().find(|node| !voted(node)) {
                    return Err(format!(
                        "counts a vote of node {} in slot {slot} that was not cast",
                        usize::from(*node)
                    ));
                }
            }
            let silent = |node: &Id, slot| known.reports.get(&(*node, leader.ballot, slot)) == Some(&None);
            let free = |slot| {
                domain.quorums_at(slot).electing.iter().any(|quorum| quorum.iter().all(|node| silent(node, slot)))
            };
            let has_members = |slot: &Slot| !domain.quorums_at(*slot).electing.is_empty();
            match (leader.next..domain.slots.end).filter(has_members).find(|slot| !free(*slot)) {
                Some(slot) => Err(format!("leads, but no quorum reported that it has no vote in slot {slot}")),
                None => Ok(()),
            }
        }
    }
}
