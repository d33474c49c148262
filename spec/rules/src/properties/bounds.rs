//! `bounded`: everything that has a configured limit stays within it.
//!
//! After each step, the rule checks the queues, sessions, replies and proposals in the replica's
//! state. It also checks the size and number of the messages sent. Sizes in bytes use the replica's
//! own estimate, or the length of the keys and values if that is larger.
//!
//! The rule does not check anything outside of the replica: connections, files and the node's own
//! queues.

use super::bootstrap::founds;
use super::checked_machine::CheckedMachine;
use super::record::RecordOf;
use super::seen::Seen;
use super::specified::Specified;
use crate::collections::{VecMap, collect};
use crate::display;
use crate::messages::{Payload, row};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::inputs::{RuntimeMeasurements, SendLimits, Window};
use paxos_consensus::replica::message::{
    Act, Done, Entry, Message, MessageOf, Operation, OperationId, OperationKey, SessionId, operation_bytes,
};
use paxos_consensus::replica::snapshot_items::{SnapshotItem, SnapshotItemOf, SnapshotKey, SnapshotKeyOf};
use paxos_consensus::replica::{Options, Role, State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;
use std::collections::{BTreeSet, VecDeque};

/// Describes the first limit that the replica exceeds, either in its state after the step or in the
/// messages that it sends. Returns `None` if it keeps all limits.
pub fn broken<S: CheckedMachine>(
    limits: (&Options, &Configuration),
    seen: &Seen<'_, S>,
    state: &State<S>,
) -> Option<String> {
    let (options, configuration) = limits;
    broken_within(options, configuration, RuntimeMeasurements::default(), seen, state)
}

/// Like [`broken`], for a replica whose `measured` inputs override some of its options.
pub(crate) fn broken_within<S: CheckedMachine>(
    options: &Options,
    configuration: &Configuration,
    measured: RuntimeMeasurements,
    seen: &Seen<'_, S>,
    state: &State<S>,
) -> Option<String> {
    let credit = if measured.lacks_memory { Some(0) } else { measured.credit };
    let RuntimeMeasurements { flow, window, .. } = measured;
    let delivered = seen.delivered().map(|(_, message)| message);
    // The bootstrap entry has a fixed size, and cannot be split.
    let is_bootstrap = |message: &_| matches!(message, Message::Accept { slot, entry, .. } if founds(*slot, entry));
    let messages = || seen.sends.iter().map(|(_, message)| message).filter(|message| !is_bootstrap(*message));
    state_over_limit(options, configuration, state)
        .or_else(|| stale_bookkeeping(state))
        .or_else(|| beyond_window_bytes(options, seen, state))
        .or_else(|| early_partial_batch(options, flow, seen, state).filter(|_| !lacks_credit(credit, seen)))
        .or_else(|| messages().find_map(|message| message_over_limit::<S>(options, delivered, message)))
        .or_else(|| messages().find_map(|message| message_too_large::<S>(options, window, message)))
        .or_else(|| resends_too_much(options, flow, seen))
}

fn state_over_limit<S: CheckedMachine>(
    options: &Options,
    configuration: &Configuration,
    state: &State<S>,
) -> Option<String> {
    let gateway = &state.gateway;
    let sessions = &state.executor.sessions;
    let replies = sessions.values().map(|session| session.done.len()).max();
    let (queue, reads) = match &state.role {
        Role::Leading(leader) => (leader.queue.len(), leader.reads.len()),
        Role::Following | Role::Polling { .. } | Role::Preparing(_) => (0, 0),
    };
    // A promise may have to report every slot from the first undecided one to the last one with a
    // vote. `horizon` limits the length of that range.
    let votes_max = usize::try_from(options.horizon).unwrap_or(usize::MAX);
    let votes = state.durable.accepted.get_max().map_or(0, |(slot, _)| slot + 1 - state.durable.decided.min(*slot));
    let limits = [
        ("undecided slots up to its last vote", usize::try_from(votes).unwrap_or(usize::MAX), votes_max),
        ("requests waiting", gateway.writes.len() + gateway.reads.len(), options.requests_max),
        ("operations queued as leader", queue, options.requests_max),
        ("reads waiting for a round", reads, options.requests_max),
        ("resend ticks since the last part of a snapshot", state.stalled as usize, options.source_patience as usize),
        (
            "resend ticks since another member made progress",
            state.serving.values().map(|served| served.silent as usize).max().unwrap_or(0),
            options.patience as usize,
        ),
        ("sessions open", sessions.len(), configuration.sessions_max),
        (
            "replies kept in one session",
            replies.unwrap_or(0),
            usize::try_from(configuration.replies_max).unwrap_or(usize::MAX),
        ),
    ];
    let beyond = limits.into_iter().find(|(_, count, max)| count > max);
    beyond.map(|(what, count, max)| format!("has {count} {what}, but at most {max} are allowed"))
}

/// Reports bookkeeping that outlives its request or proposal, and anything that is queued or
/// proposed twice.
fn stale_bookkeeping<S: CheckedMachine>(state: &State<S>) -> Option<String> {
    let gateway = &state.gateway;
    let waits = |(name, number): (&(OperationId, bool), &u64)| {
        gateway.writes.get(number).is_some_and(|write| write.id.map(|(id, _)| (id, write.by_node)) == Some(*name))
    };
    if let Some(name) = gateway.named.iter().find(|named| !waits(*named)) {
        return Some(format!("still lists operation {:?}, but no request waits for it", name.0.0));
    }
    let Role::Leading(leader) = &state.role else { return None };
    if let Some(slot) = leader.proposals.keys().find(|slot| **slot < state.durable.decided) {
        return Some(format!("still keeps its proposal in slot {slot}, which is decided"));
    }
    let proposed = leader.proposals.values().flat_map(|proposal| proposal.entry.operations());
    let proposed: BTreeSet<OperationKey> = collect(proposed.map(Operation::key));
    let is_queued = |key: &&OperationKey| leader.queue.iter().any(|operation| operation.key() == **key);
    if let Some(key) = leader.known.difference(&proposed).find(|key| !is_queued(key)) {
        return Some(format!("counts {} as queued or proposed, but it is neither", display::operation_key(key)));
    }
    let mut queued: Vec<OperationKey> = leader.queue.iter().map(Operation::key).collect();
    queued.sort_unstable();
    let duplicate = queued.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| &pair[0]);
    if let Some(key) = duplicate.or_else(|| queued.iter().find(|key| proposed.contains(key))) {
        return Some(format!("has queued or proposed {} twice", display::operation_key(key)));
    }
    let mut reads: Vec<_> = leader.rounds.values().flat_map(|(_, reads)| reads).chain(&leader.reads).collect();
    reads.sort_unstable();
    let twice = reads.windows(2).find(|pair| pair[0] == pair[1])?;
    Some(format!("has {} twice among its reads", display::read_id(&twice[0].1)))
}

/// The size of an operation in bytes: the replica's own estimate, or the total length of the
/// operation's keys and values if that is larger.
fn bytes<S: CheckedMachine>(operation: &Operation<S::Command>) -> usize {
    let text = match operation {
        Operation::InSession { act: Act::Apply(command), .. } => S::text(command),
        Operation::InSession { .. } | Operation::Open { .. } => 0,
    };
    operation_bytes::<S>(operation).max(text)
}

/// A lower bound on the size of a snapshot item: the bytes of its key and value.
fn piece_bytes<S: CheckedMachine>(place: &SnapshotKeyOf<S>, piece: &SnapshotItemOf<S>) -> usize {
    match (place, piece) {
        (SnapshotKey::Item(place), SnapshotItem::Item(item)) => S::item_text(place, item),
        (_, SnapshotItem::Done(Done::Applied(reply))) => S::reply_text(reply),
        _ => 1,
    }
}

/// Reports a message that exceeds the byte limit. A message with a single item may exceed it.
fn message_too_large<S: CheckedMachine>(
    options: &Options,
    window: Option<Window>,
    message: &MessageOf<S>,
) -> Option<String> {
    let size_of_batch = |operations: &[Operation<S::Command>]| operations.iter().map(bytes::<S>).sum::<usize>();
    let (count, bytes) = match row(message).payload {
        Payload::Proposed(entry) => (entry.operations().len(), size_of_batch(entry.operations())),
        Payload::Forwarded(operations) => (operations.len(), size_of_batch(operations)),
        Payload::Decisions(entries) => {
            (entries.len(), entries.iter().map(|entry| size_of_batch(entry.operations())).sum())
        }
        Payload::Chunk(pieces) => {
            (pieces.len(), pieces.iter().map(|(place, piece)| piece_bytes::<S>(place, piece)).sum())
        }
        Payload::Nothing | Payload::Votes(_) => return None,
    };
    let window = window.filter(|_| matches!(message, Message::Decided { .. } | Message::Part { .. }));
    let max = window.map_or(options.bytes_max, |window| window.chunk_bytes);
    (count > 1 && bytes > max).then(|| {
        let message = display::message::<S>(message);
        format!("sends {count} items of {bytes} bytes in one message, but at most {max} bytes are allowed: {message}")
    })
}

/// Reports a replica that resends more than `bytes_max` bytes of operations to one node when its
/// resend timer fires. Such a burst could overload a slow node. The limit does not apply if only
/// one `Accept` or `Forward` is resent to that node, or if the `flow` names that node.
fn resends_too_much<S: CheckedMachine>(
    options: &Options,
    flow: Option<SendLimits>,
    seen: &Seen<'_, S>,
) -> Option<String> {
    if *seen.input != Input::Timeout(Timer::Resend) {
        return None;
    }
    // A candidate that becomes the leader in this step sends its proposals for the first time.
    let led = matches!(seen.before.role, Role::Leading(_));
    let mut resent: VecMap<Id, (usize, usize)> = VecMap::new();
    let named = flow.map_or([None; 2], |flow| [flow.route, flow.proposals.map(|proposals| proposals.voter)]);
    for (dst, message) in seen.sends.iter().filter(|(dst, _)| !named.contains(&Some(*dst))) {
        let operations: &[_] = match row(message).payload {
            Payload::Proposed(entry) if led => entry.operations(),
            Payload::Forwarded(operations) => operations,
            Payload::Nothing | Payload::Proposed(_) | Payload::Votes(_) | Payload::Decisions(_) | Payload::Chunk(_) => {
                continue;
            }
        };
        let (count, taken) = resent.get_or_insert_with(*dst, Default::default);
        *count += 1;
        *taken += operations.iter().map(bytes::<S>).sum::<usize>();
    }
    let beyond = resent.into_iter().find(|(_, (count, taken))| *count > 1 && *taken > options.bytes_max);
    beyond.map(|(dst, (count, taken))| {
        format!("sends {count} messages of {taken} bytes to node {} again at once", usize::from(dst))
    })
}

/// Reports a leader that proposes more operations while its undecided entries exceed
/// `window_bytes_max`. No-ops add no bytes. A new leader's repeated proposals are exempt, because
/// it must propose whatever was reported.
fn beyond_window_bytes<S: CheckedMachine>(options: &Options, seen: &Seen<'_, S>, state: &State<S>) -> Option<String> {
    let (Role::Leading(before), Role::Leading(leader)) = (&seen.before.role, &state.role) else { return None };
    if *seen.input != Input::Timeout(Timer::Flush) {
        return None;
    }
    let size_of_entry = |entry: &Entry<S::Command>| entry.operations().iter().map(bytes::<S>).sum::<usize>();
    let (last, _) = leader.proposals.range(before.next..).rfind(|(_, proposal)| proposal.entry != Entry::Noop)?;
    let earlier = leader.proposals.range(..last).map(|(_, proposal)| size_of_entry(&proposal.entry)).sum::<usize>();
    (earlier > options.window_bytes_max)
        .then(|| format!("proposes a further entry while {earlier} bytes are undecided"))
}

/// Whether the leader had more bytes queued than its space credit covers. It may then propose a
/// partial batch.
fn lacks_credit<S: CheckedMachine>(credit: Option<u64>, seen: &Seen<'_, S>) -> bool {
    let (Role::Leading(before), Role::Leading(after)) = (&seen.before.role, &seen.after.role) else { return false };
    credit.is_some_and(|credit| {
        // A flush first queues the requests of the leader's own clients, and may drop values.
        let proposed: usize = after.proposals.range(before.next..).map(|(_, proposal)| proposal.bytes).sum();
        let unqueued_writes = seen.before.gateway.writes.values().filter(|write| !write.handed_on);
        let own: usize = unqueued_writes
            .map(|write| {
                let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 0 };
                operation_bytes::<S>(&Operation::InSession {
                    id,
                    by_node: false,
                    acknowledged_below: 0,
                    act: write.act.clone(),
                })
            })
            .sum();
        let queued_bytes = |queue: &VecDeque<_>| queue.iter().map(operation_bytes::<S>).sum::<usize>();
        let bytes_before = queued_bytes(&before.queue) + own;
        let bytes_after = proposed + queued_bytes(&after.queue);
        credit < bytes_before.max(bytes_after) as u64
    })
}

/// Reports a leader that proposes a batch too early, before it is full.
///
/// A leader may propose such a partial batch only if that empties its queue and leaves at most
/// `pipeline` slots undecided. No-ops are exempt from the `pipeline` limit, because the leader
/// needs them to complete a membership change. So is a batch that the flow lets overlap.
fn early_partial_batch<S: CheckedMachine>(
    options: &Options,
    flow: Option<SendLimits>,
    seen: &Seen<'_, S>,
    state: &State<S>,
) -> Option<String> {
    let Role::Leading(leader) = &state.role else { return None };
    let (last, proposal) = leader.proposals.last_key_value()?;
    let proposes = |(_, message): &_| matches!(message, Message::Accept { slot, .. } if slot == last);
    if *seen.input != Input::Timeout(Timer::Flush) || !seen.sends.iter().any(proposes) {
        return None;
    }
    let operations = proposal.entry.operations().len();
    let batch_bytes = flow.and_then(|flow| flow.batch_bytes);
    let bytes_max = batch_bytes.unwrap_or(usize::MAX).min(options.bytes_max);
    let is_full = operations >= options.batch_max
        || batch_bytes.is_some_and(|least| proposal.bytes >= least)
        || leader.queue.front().is_some_and(|next| proposal.bytes + operation_bytes::<S>(next) > bytes_max);
    let overlaps = flow.and_then(|flow| flow.next_batch).is_some_and(|wait| wait.is_zero());
    let waits_for_none = operations == 0 || overlaps || leader.proposals.len() as u64 <= options.pipeline;
    let may_go = waits_for_none && leader.queue.is_empty();
    (!is_full && !may_go).then(|| {
        format!(
            "proposes only {operations} operations in slot {last}, though others are queued or too many slots undecided"
        )
    })
}

fn message_over_limit<S: CheckedMachine>(
    options: &Options,
    delivered: Option<&MessageOf<S>>,
    message: &MessageOf<S>,
) -> Option<String> {
    match message {
        Message::Accept { slot, entry, .. } if entry.operations().len() > options.batch_max => Some(format!(
            "proposes {} operations in slot {slot}, but at most {} are allowed",
            entry.operations().len(),
            options.batch_max
        )),
        Message::Decided { entries, .. } if entries.len() as u64 > options.fetch_max => Some(format!(
            "answers a fetch with {} entries, but at most {} are allowed",
            entries.len(),
            options.fetch_max
        )),
        Message::Forward { .. } if matches!(delivered, Some(Message::Forward { relayed: true, .. })) => {
            Some("passes on operations that were passed on before".into())
        }
        Message::ReadIndex { .. } if matches!(delivered, Some(Message::ReadIndex { relayed: true, .. })) => {
            Some("passes on a read that was passed on before".into())
        }
        _ => None,
    }
}

/// Reports a leader that proposes too far ahead. It may propose in slot `s` only if a value is
/// chosen in every slot up to `s - window`, because those slots determine the membership of `s`.
pub fn proposed_beyond_window<M: Specified>(
    window: u64,
    record: &RecordOf<M>,
    proposed: impl IntoIterator<Item = Slot>,
) -> Option<String> {
    proposed.into_iter().find_map(|slot| {
        let end = (slot + 1).saturating_sub(window);
        let open = (0..end).find(|below| !record.chosen.contains_key(below))?;
        Some(format!(
            "proposes in slot {slot} before a value is chosen in slot {open}, but the window is {window} slots"
        ))
    })
}
