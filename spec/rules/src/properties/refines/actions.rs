//! Finds the actions of the abstract protocol that a step of a replica consists of.

use super::known::{Known, Value, decision, describe_value, is_decided, leader, leads_in, memory_before};
use crate::properties::bootstrap;
use crate::properties::checked_machine::CheckedMachine;
use crate::properties::seen::Seen;
use crate::properties::transition::stored_or_empty;
use crate::refinement::protocol::{Action, Domain};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::message::Message;

/// Translates the replica's step into actions of the abstract protocol, applies them to the
/// abstract state `known`, and returns them in order. If the precondition of an action does not
/// hold, the error names the action and the reason.
pub(super) fn take_actions<S: CheckedMachine>(
    domain: &Domain,
    known: &mut Known<S>,
    seen: &Seen<'_, S>,
) -> Result<Vec<Action<Value<S>>>, String> {
    let node = seen.node;
    let before = memory_before(seen);
    let after = seen.after;
    let stored_before = stored_or_empty(seen.stored_before);
    let stored = stored_or_empty(seen.stored_after);
    let mut taken = Vec::new();
    let mut take = |known: &mut Known<S>, action: Action<Value<S>>| {
        known.take(domain, &action).map_err(|why| format!("{}, but {why}", action.phrase(describe_value::<S>)))?;
        taken.push(action);
        Ok::<(), String>(())
    };
    let led = before.and_then(leader);
    let leads = leader(after);
    let decided = before.map_or(stored_before.decided, |state| state.durable.decided);
    for slot in decided..after.durable.decided {
        let value = after.durable.log.get(&slot);
        if !is_decided::<S>(known, slot, value) {
            let proposal = led.and_then(|leader| Some((leader.ballot, leader.proposals.get(&slot)?)));
            let action = match (proposal, seen.delivered(), known.accepted.get(&(node, slot)).cloned()) {
                (Some((ballot, proposal)), ..) => Action::Decide { ballot, slot, value: Some(proposal.entry.clone()) },
                (_, Some((_, &Message::Heartbeat { ballot, .. })), Some((_, value))) => {
                    Action::DecideMarked { node, ballot, slot, value }
                }
                // Only a message from itself shows a follower that its own vote is synced.
                (_, Some((src, Message::Accepted { .. })), Some((ballot, value))) if src == node => {
                    Action::Decide { ballot, slot, value }
                }
                _ => return Err(format!("takes slot {slot} for decided, but no message said so")),
            };
            take(known, action)?;
        }
        if let (Some(led), Some(leads)) = (led, leads)
            && led.ballot == leads.ballot
        {
            let value = decision::<S>(known, slot)?;
            take(known, Action::Mark { ballot: led.ballot, slot, value })?;
        }
    }
    // The order of the abstract actions matters here, because `Store`, which stores a slot's
    // decision, discards the node's vote in that slot. A leader that learns of a membership change
    // promises a new ballot at once, and may then learn that more slots are decided in the same
    // step. Its promise must still report its votes in those slots. So first apply `Store` to the
    // slots that were decided when it promised (those below `promised_at`), then `Promise`, then
    // `Store` to the rest.
    let promised_at = stored.promised_at.min(stored.decided).max(stored_before.decided);
    for slot in stored_before.decided..promised_at {
        let value = decision::<S>(known, slot)?;
        take(known, Action::Store { node, slot, value })?;
    }
    let is_new = |(slot, ballot): &(&Slot, &Ballot)| {
        known.accepted.get(&(node, **slot)).is_none_or(|(accepted, _)| accepted != *ballot)
    };
    let votes: Vec<(Slot, Ballot)> = bootstrap::votes(&stored).filter(is_new).map(|(s, b)| (*s, *b)).collect();
    // A vote in a higher ballot is a promise as well.
    if stored.promised > known.promised(node) && !votes.iter().any(|(_, ballot)| *ballot == stored.promised) {
        take(known, Action::Promise { node, ballot: stored.promised })?;
    }
    for slot in promised_at..stored.decided {
        let value = decision::<S>(known, slot)?;
        take(known, Action::Store { node, slot, value })?;
    }
    let proposed = leads.into_iter().flat_map(|leader| {
        leader.proposals.iter().map(|(slot, proposal)| (leader.ballot, *slot, proposal.entry.clone()))
    });
    let sent = seen.sends.iter().filter_map(|(_, message)| match message {
        Message::Accept { ballot, slot, entry } => Some((*ballot, *slot, entry.clone())),
        _ => None,
    });
    for (ballot, slot, entry) in proposed.chain(sent) {
        let proposal = (ballot, slot, Some(entry));
        if !known.proposals.contains(&proposal) {
            // The preconditions of the abstract action `Propose` depend on the ballot's earlier
            // proposals, and on the slots that its leader has announced as decided. Only that
            // leader knows both, so a proposal by any other node is an error.
            if !leads_in(seen, ballot) {
                return Err(format!("proposes in slot {slot} at ballot {ballot}, but does not lead in that ballot"));
            }
            take(known, Action::Propose { ballot, slot, value: proposal.2 })?;
        }
    }
    for (slot, ballot) in votes {
        let value = stored.log.get(&slot).cloned();
        take(known, Action::CastVote { node, ballot, slot, value })?;
    }
    if let Some(leader) = leads {
        for slot in known.marked(leader.ballot)..after.durable.decided {
            let value = decision::<S>(known, slot)?;
            take(known, Action::Mark { ballot: leader.ballot, slot, value })?;
        }
    }
    Ok(taken)
}
