//! Checks that a step does exactly what the replica's measurements require. The checks of
//! its messages belong to the rule `bounded`, and those of its saves to `promises-kept`.

use super::checked_machine::CheckedMachine;
use super::seen::Seen;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::client_requests::ReadStage;
use paxos_consensus::replica::inputs::{HandoverTarget, ProposalsToResend, RuntimeMeasurements, SendLimits, Window};
use paxos_consensus::replica::message::{Act, Message, Operation, operation_bytes};
use paxos_consensus::replica::{Role, State, Timer};
use paxos_consensus::trace::Input;

/// Reports a step that is required to save its decisions, but does not.
pub(super) fn unsaved<S: CheckedMachine>(measured: &RuntimeMeasurements, seen: &Seen<'_, S>) -> Option<String> {
    let stored = seen.stored_after.as_ref().map_or(0, |stored| stored.decided);
    if measured.is_full || stored == seen.after.durable.decided {
        return None;
    }
    let before = &seen.before.executor.machine;
    let after = &seen.after.executor.machine;
    if before.permissions_version() != after.permissions_version() {
        return Some("applies a change of permissions, and does not save it".into());
    }
    (measured.saves_decisions && *seen.input == Input::Timeout(Timer::Resend) && seen.before.differs.is_none())
        .then(|| "does not save its decisions, although its store needs the space".into())
}

/// Reports messages that ignore the step's space credit, flow or window.
pub(super) fn ignores_measurements<S: CheckedMachine>(
    measured: &RuntimeMeasurements,
    seen: &Seen<'_, S>,
) -> Option<String> {
    match seen.input {
        _ if seen.after.differs.is_some() => None,
        Input::Timeout(Timer::Flush) => beyond_credit(measured, seen).or_else(|| off_route(measured.flow?, seen)),
        Input::Timeout(Timer::Resend) => {
            let flow = measured.flow?;
            off_route(flow, seen)
                .or_else(|| wrong_resent_proposals(flow, seen))
                .or_else(|| wrong_resent_requests(flow, seen))
        }
        Input::Deliver { .. } => wrong_chunks(measured.window?, seen),
        Input::Start | Input::Timeout(_) => None,
    }
}

fn beyond_credit<S: CheckedMachine>(measured: &RuntimeMeasurements, seen: &Seen<'_, S>) -> Option<String> {
    let Role::Leading(before) = &seen.before.role else { return None };
    proposals_beyond_credit(measured, before.next, seen.after)
}

/// Reports an entry with a value, from slot `first` on, that does not end within the credit. A full
/// disk stores an entry whole or not at all.
pub(crate) fn proposals_beyond_credit<S: StateMachine>(
    measured: &RuntimeMeasurements,
    first: Slot,
    state: &State<S>,
) -> Option<String> {
    let credit = if measured.lacks_memory { 0 } else { measured.credit? };
    let Role::Leading(leader) = &state.role else { return None };
    let is_value =
        |it: &_| matches!(it, Operation::InSession { act: Act::Apply(command), .. } if S::adds_data(command));
    let mut bytes = 0;
    for (slot, proposal) in leader.proposals.range(first..) {
        bytes += proposal.entry.operations().iter().map(operation_bytes::<S>).sum::<usize>() as u64;
        if bytes > credit && proposal.entry.operations().iter().any(is_value) {
            return Some(format!("proposes {bytes} bytes up to a value in slot {slot}, with a credit of {credit}"));
        }
    }
    None
}

fn off_route<S: CheckedMachine>(flow: SendLimits, seen: &Seen<'_, S>) -> Option<String> {
    let is_request = |message: &_| matches!(message, Message::Forward { .. } | Message::ReadIndex { .. });
    let (dst, _) = seen.sends.iter().find(|(dst, message)| is_request(message) && Some(*dst) != flow.route)?;
    Some(format!("sends requests to node {}, which is not its route", usize::from(*dst)))
}

/// Checks that a leader's resend tick repeats exactly the proposals that its flow names. If the
/// settings make the named node a voter, it must be sent each of them that lacks its vote.
fn wrong_resent_proposals<S: CheckedMachine>(flow: SendLimits, seen: &Seen<'_, S>) -> Option<String> {
    let Role::Leading(leader) = &seen.before.role else { return None };
    let mut sent = Vec::new();
    for (dst, message) in seen.sends.iter().filter(|(dst, _)| *dst != seen.node) {
        let Message::Accept { slot, .. } = message else { continue };
        if flow.proposals.is_none_or(|due| due.voter != *dst || *slot < due.from || *slot >= due.below) {
            return Some(format!("repeats its proposal in slot {slot} to node {}, undue", usize::from(*dst)));
        }
        sent.push(*slot);
    }
    let ProposalsToResend { voter, from, below } = flow.proposals.filter(|due| due.voter != seen.node)?;
    let settings = seen.before.executor.settings.as_ref();
    let votes_in =
        |slot| settings.map_or(!sent.is_empty(), |settings| settings.configurations.at(slot).is_voter(voter));
    let mut due = leader
        .proposals
        .iter()
        .filter(|(slot, proposal)| (from..below).contains(slot) && !proposal.votes.contains(&voter));
    let (slot, _) = due.find(|(slot, _)| votes_in(**slot) && !sent.contains(slot))?;
    Some(format!("does not repeat its proposal in slot {slot}, which is due at node {}", usize::from(voter)))
}

/// Checks that a follower's resend tick repeats every request that is due, and no other command.
fn wrong_resent_requests<S: CheckedMachine>(flow: SendLimits, seen: &Seen<'_, S>) -> Option<String> {
    if flow.route.is_none() || matches!(seen.after.role, Role::Leading(_)) {
        return None;
    }
    let gateway = &seen.before.gateway;
    let mut writes = Vec::new();
    let mut rounds = Vec::new();
    for (_, message) in seen.sends {
        match message {
            Message::ReadIndex { read, .. } => rounds.push(read.number),
            Message::Forward { operations, .. } => {
                for operation in operations.iter() {
                    let Operation::InSession { id, by_node, .. } = operation else { continue };
                    writes.extend(gateway.named.get(&(*id, *by_node)).copied());
                }
            }
            _ => {}
        }
    }
    for (number, write) in gateway.writes.iter().filter(|(_, write)| write.handed_on && write.id.is_some()) {
        match (*number < flow.requests_below, writes.contains(number), &write.act) {
            (true, false, _) => return Some(format!("does not repeat its write {number}, which is due")),
            (false, true, Act::Apply(_)) => return Some(format!("repeats its write {number}, which is not due")),
            _ => {}
        }
    }
    let is_not_repeated =
        |stage| matches!(stage, ReadStage::Asked(round) | ReadStage::From(round, _) if !rounds.contains(&round));
    let (number, _) =
        gateway.reads.iter().find(|(number, read)| **number < flow.requests_below && is_not_repeated(read.stage))?;
    Some(format!("does not repeat its read {number}, which is due"))
}

/// Checks that a step sends consecutive chunks, until the window is full or nothing is left.
fn wrong_chunks<S: CheckedMachine>(window: Window, seen: &Seen<'_, S>) -> Option<String> {
    let (_, Message::Fetch { from, .. } | Message::Heartbeat { decided: from, .. }) = seen.delivered()? else {
        return None;
    };
    let mut count = 0;
    let mut is_all = true;
    let mut next_slot = window.next.max(*from);
    let mut last_key = None;
    for (_, message) in seen.sends {
        let follows = match message {
            Message::Decided { from, entries } if !entries.is_empty() => {
                let end = from + entries.len() as u64;
                is_all = end == seen.after.durable.decided;
                std::mem::replace(&mut next_slot, end) == *from
            }
            Message::Part { after, pieces, last, .. } => {
                is_all = *last;
                std::mem::replace(&mut last_key, pieces.last().map(|(key, _)| key)) == after.as_ref() || count == 0
            }
            _ => continue,
        };
        count += 1;
        if !follows {
            return Some(format!("sends as chunk {count} of its window one that is not the next"));
        }
    }
    (count > window.chunks || count < window.chunks && !is_all)
        .then(|| format!("sends {count} chunks into a window of {}", window.chunks))
}

/// Formats the measurements of a step, as a suffix for its description in a counterexample.
pub(crate) fn in_words(measured: &RuntimeMeasurements) -> String {
    let RuntimeMeasurements {
        credit,
        saves_decisions,
        is_full,
        takes_snapshot,
        lacks_memory,
        tail,
        tail_bytes,
        flow,
        window,
        slots_in_transit,
    } = *measured;
    let mut parts = Vec::new();
    let mut add = |text: Option<String>| parts.extend(text);
    add(credit.map(|bytes| format!("a credit of {bytes} bytes")));
    add(saves_decisions.then(|| "little space".into()));
    add(is_full.then(|| "a full disk".into()));
    add(takes_snapshot.then(|| "a log to free".into()));
    add(lacks_memory.then(|| "no memory".into()));
    add(tail.map(|slots| format!("a tail of {slots} slots")));
    add(tail_bytes.map(|bytes| format!("a tail of {bytes} bytes")));
    add(slots_in_transit.map(|slots| format!("{slots} slots in transit")));
    if let Some(SendLimits {
        route,
        requests_below,
        proposals,
        batch_bytes,
        next_batch,
        next_round,
        awaits_chunk,
        successor,
    }) = flow
    {
        add(Some(route.map_or("no route".into(), |node| format!("a route through node {}", usize::from(node)))));
        add((requests_below < u64::MAX).then(|| format!("requests below {requests_below} due")));
        add(proposals.map(|due| format!("slots {}..{} due at node {}", due.from, due.below, usize::from(due.voter))));
        add(batch_bytes.map(|bytes| format!("batches of {bytes} bytes")));
        add(next_batch.map(|wait| format!("the next batch in {} ms", wait.as_millis())));
        add(next_round.map(|wait| format!("the next round in {} ms", wait.as_millis())));
        add(awaits_chunk.then(|| "a chunk under way".into()));
        if let HandoverTarget::Voter(voter) = successor {
            add(Some(format!("node {} as the successor", usize::from(voter))));
        }
    }
    if let Some(Window { chunks, chunk_bytes, next, snapshot, items }) = window {
        add(Some(format!("a window of {chunks} chunks of {chunk_bytes} bytes")));
        add((next > 0).then(|| format!("the slots below {next} under way")));
        add((items > 0).then(|| format!("{items} items of snapshot {snapshot} under way")));
    }
    if parts.is_empty() { String::new() } else { format!(", with {}", parts.join(", ")) }
}
