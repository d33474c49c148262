//! `snapshots`: replicas take, keep and transfer snapshots correctly.
//!
//! - A snapshot is taken at the slot where it is due, and holds exactly the state applied there.
//! - A snapshot and the log after it are kept as long as another member needs them.
//! - A sender tracks what each receiver still needs, and how many bytes that is. These figures must
//!   match the actual log and snapshots.
//!
//! The rule is checked on each step of a replica, and covers both the sender and the receiver of a
//! transfer. A *part* is the chunk of a snapshot that one `Part` message carries.
//!
//! Another rule, `prefix`, checks that all replicas have the same state at the same slot.

use super::checked_machine::CheckedMachine;
use super::seen::{Extent, Seen};
use super::transition::stored_or_empty;
use super::unlisted::is_left_out;
use crate::display;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::inputs::{RuntimeMeasurements, Window};
use paxos_consensus::replica::message::{Message, MessageOf, entry_bytes};
use paxos_consensus::replica::operation::Entry;
use paxos_consensus::replica::snapshot::{OutgoingTransfer, Sent};
use paxos_consensus::replica::{Options, State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;

/// Describes how a step violates the rule `snapshots`, if it does.
pub fn broken<S: CheckedMachine>(
    options: &Options,
    seen: &Seen<'_, S>,
    before: &State<S>,
    after: &State<S>,
    extent: Extent,
) -> Option<String> {
    broken_within(options, RuntimeMeasurements::default(), seen, before, after, extent)
}

/// Like [`broken`], for a replica with `measured` inputs, such as a window or a lack of memory.
pub(crate) fn broken_within<S: CheckedMachine>(
    options: &Options,
    measured: RuntimeMeasurements,
    seen: &Seen<'_, S>,
    before: &State<S>,
    after: &State<S>,
    extent: Extent,
) -> Option<String> {
    let patience = options.patience.min(options.source_patience);
    let short_timeouts = measured.lacks_memory.then(|| Options { patience, ..options.clone() });
    broken_in_memory(short_timeouts.as_ref().unwrap_or(options), measured, seen, before, after, extent)
        .or_else(|| if measured.is_full { None } else { not_saved(seen, before, after) })
}

fn broken_in_memory<S: CheckedMachine>(
    options: &Options,
    measured: RuntimeMeasurements,
    seen: &Seen<'_, S>,
    before: &State<S>,
    after: &State<S>,
    extent: Extent,
) -> Option<String> {
    if options.snapshot_every == 0 && after.durable.snapshot.applied == 0 {
        return fetch_not_repeated(seen, after);
    }
    if extent == Extent::Everywhere
        && after.executor.applied != before.executor.applied
        && let Some(why) = round_trip_mismatch(&after.executor)
    {
        return Some(why);
    }
    let is_early = measured.takes_snapshot && after.durable.snapshot.applied == after.executor.applied;
    let counts_tick =
        *seen.input == Input::Timeout(Timer::Resend) && !measured.flow.is_some_and(|flow| flow.awaits_chunk);
    goes_back(seen, before, after)
        .or_else(|| misplaced_snapshot(options, is_early, seen, before, after, extent))
        .or_else(|| wrong_truncation(options, &measured, counts_tick, seen, before, after))
        .or_else(|| truncated_too_early(seen, after))
        .or_else(|| discarded_too_early(options, seen, before, after))
        .or_else(|| wrong_chunk(measured.window, seen, before))
        .or_else(|| miscounted(before, after, extent))
        .or_else(|| wrong_transfer_timeout(options, counts_tick, seen, before, after))
        .or_else(|| resent_too_early(seen, before, after).filter(|_| measured.window.is_none()))
        .or_else(|| wrong_snapshot_source(options, seen, before, after))
        .or_else(|| fetch_not_repeated(seen, after))
        .or_else(|| seen.sends.iter().find_map(|(_, message)| asks_before_storing(measured.is_full, seen, message)))
}

/// Reports a replica whose decided slots decrease, as they would if it installed an old snapshot.
fn goes_back<S: CheckedMachine>(seen: &Seen<'_, S>, before: &State<S>, after: &State<S>) -> Option<String> {
    let decided_before = before.durable.decided;
    let decided_after = after.durable.decided;
    (decided_after < decided_before && !seen.is_restart())
        .then(|| format!("knew {decided_before} slots to be decided, and goes back to {decided_after}"))
}

/// The slot at which the replica's latest snapshot should be: the last multiple of `snapshot_every`
/// that it has reached. Returns `None` if that slot lies before the current settings took effect,
/// because another interval may have applied then.
fn due<S: CheckedMachine>(options: &Options, state: &State<S>) -> Option<Slot> {
    let slot = state.durable.decided.checked_div(options.snapshot_every);
    let slot = slot.map_or(0, |times| times * options.snapshot_every);
    (slot >= since(state)).then_some(slot)
}

/// The first slot for which the present settings hold.
fn since<S: CheckedMachine>(state: &State<S>) -> Slot {
    state.executor.settings.as_ref().map_or(0, |settings| settings.since)
}

/// Checks that a replica's snapshot is at the last multiple of `snapshot_every` that the replica
/// has reached, and describes any mismatch. If the settings have changed since that slot, the
/// snapshot only has to be older than the change.
///
/// The caller must rule out that the snapshot came from a node with a different snapshot interval,
/// or was made for a node that joins. Such a snapshot may rightly be at another slot.
pub fn not_the_common_one<S: CheckedMachine>(options: &Options, state: &State<S>) -> Option<String> {
    let decided = state.durable.decided;
    let has = state.durable.snapshot.applied;
    let Some(slot) = due(options, state) else {
        let since = since(state);
        return (has >= since).then(|| format!("has a snapshot of slot {has}, but none is due since slot {since}"));
    };
    (has != slot).then(|| format!("has a snapshot of slot {has} instead of slot {slot}, with {decided} slots decided"))
}

/// Reports a snapshot that is at the wrong slot. A replica's snapshot must be at the last multiple
/// of `snapshot_every` that the replica has reached. A snapshot received from another node may be
/// at a later slot, because that node may use another interval, or may have sent its applied state
/// to a node that joins. A snapshot that is still arriving must cover more slots than the replica
/// has decided.
///
/// A deployed node starts with the snapshot that its storage has chosen, which may be of any slot.
/// It keeps that one until it reaches the next multiple, and so one that `is_early`.
fn misplaced_snapshot<S: CheckedMachine>(
    options: &Options,
    is_early: bool,
    seen: &Seen<'_, S>,
    before: &State<S>,
    state: &State<S>,
    extent: Extent,
) -> Option<String> {
    let decided = state.durable.decided;
    let has = state.durable.snapshot.applied;
    if state.durable.arriving.is_none() && state.source.is_some() {
        return Some("remembers a sender of a snapshot, but no snapshot is arriving".to_string());
    }
    if let Some(arriving) = state.durable.arriving.as_ref().filter(|arriving| arriving.executor.applied <= decided) {
        return Some(format!(
            "keeps parts of a snapshot of slot {}, but knows {decided} slots to be decided",
            arriving.executor.applied
        ));
    }
    let had = if seen.is_restart() {
        stored_or_empty(seen.stored_before).snapshot.applied
    } else {
        before.durable.snapshot.applied
    };
    let is_sent = matches!(seen.delivered(), Some((_, Message::Part { slot, .. })) if *slot == has);
    let may_be_later = due(options, state).is_none_or(|slot| has > slot) && (is_sent || had == has);
    let reaches_none = seen.is_restart() || due(options, before) == due(options, state);
    let is_of_storage = extent != Extent::Everywhere && had == has && reaches_none;
    if may_be_later || is_of_storage || is_early { None } else { not_the_common_one(options, state) }
}

/// Checks that a replica truncates neither too much nor too little of its log when it takes a
/// snapshot.
///
/// - It must keep a tail of entries just before the snapshot. The tail is as long as two limits
///   allow: `tail` slots, and `tail_bytes` bytes.
/// - It may keep older entries only for members that are catching up from this replica.
/// - It must end the transfer to a member that is too far behind, and continue all other transfers.
///
/// A member is too far behind if the log entries that it still needs exceed its byte budget. The
/// budget is the option `kept_bytes` plus the snapshot bytes that the member has already received.
fn wrong_truncation<S: CheckedMachine>(
    options: &Options,
    measured: &RuntimeMeasurements,
    counts_tick: bool,
    seen: &Seen<'_, S>,
    before: &State<S>,
    after: &State<S>,
) -> Option<String> {
    let durable = &after.durable;
    let slot = durable.snapshot.applied;
    let installs = matches!(seen.delivered(), Some((_, Message::Part { .. })));
    if seen.is_restart() || slot == before.durable.snapshot.applied || installs {
        return None;
    }
    let first = durable.first();
    let needed = after.serving.values().map(|served| served.needs()).min().unwrap_or(slot);
    let bytes = |slot| decided_entry(slot, seen, before, after).map(entry_bytes::<S>);
    let wrongly_kept_or_dropped = |(node, served): (&Id, &OutgoingTransfer<S>)| {
        // An entry that this node proposes, decides and truncates in one step is neither in a log
        // nor in the message. Its size is unknown, so this transfer is not checked.
        let needs = (served.needs()..slot).map(bytes).sum::<Option<usize>>()?;
        let is_dropped = !after.serving.contains_key(node);
        let is_silent = counts_tick && served.silent >= options.patience;
        (is_dropped != (is_silent || needs > options.kept_bytes + served.given)).then(|| {
            let other = usize::from(*node);
            let verb = if is_dropped { "stops" } else { "goes on" };
            let max = options.kept_bytes + served.given;
            format!("{verb} keeping the log for node {other}, which needs {needs} bytes of at most {max}")
        })
    };
    if let Some(why) = before.serving.iter().find_map(wrongly_kept_or_dropped) {
        return Some(why);
    }
    let tail_sizes = (first..slot).rev().scan(0, |bytes, slot| {
        *bytes += durable.log.get(&slot).map_or(0, entry_bytes::<S>);
        Some((slot, *bytes))
    });
    let tail_slots = measured.tail.unwrap_or(options.tail);
    let tail_bytes = measured.tail_bytes.unwrap_or(options.tail_bytes);
    let within = |(at, bytes): &(u64, usize)| slot - at <= tail_slots && *bytes <= tail_bytes;
    let tail = tail_sizes.take_while(within).last().map_or(slot, |(at, _)| at);
    if first < tail.min(needed) {
        return Some(format!("keeps slot {first} in the log, which nobody needs beside the snapshot of slot {slot}"));
    }
    let last = (before.durable.first()..first).next_back()?;
    let fitted = slot - last <= tail_slots && (last..slot).filter_map(bytes).sum::<usize>() <= tail_bytes;
    (fitted && before.durable.log.contains_key(&last))
        .then(|| format!("cuts slot {last} off the log, which belongs to the tail before slot {slot}"))
}

/// The entry that is decided in `slot` after the step. The step may have replaced a vote for
/// another entry there, and truncated the slot at once.
fn decided_entry<'a, S: CheckedMachine>(
    slot: Slot,
    seen: &'a Seen<'_, S>,
    before: &'a State<S>,
    after: &'a State<S>,
) -> Option<&'a Entry<S::Command>> {
    let received = match seen.delivered().filter(|_| slot >= before.durable.decided) {
        Some((_, Message::Decided { from, entries })) => {
            slot.checked_sub(*from).and_then(|at| entries.get(at as usize))
        }
        Some((_, Message::Accept { slot: proposed, entry, .. })) if *proposed == slot => Some(entry),
        _ => None,
    };
    after.durable.log.get(&slot).or(received).or(before.durable.log.get(&slot))
}

/// Checks two counters that a replica keeps for each outgoing transfer, by computing them again:
/// the log bytes that the receiver still lacks, and the snapshot bytes that it has received.
fn miscounted<S: CheckedMachine>(before: &State<S>, after: &State<S>, extent: Extent) -> Option<String> {
    let durable = &after.durable;
    let is_same =
        |node: &Id, served: &OutgoingTransfer<S>| before.serving.get(node).is_some_and(|was| was.sent == served.sent);
    let changed = after.serving.iter().filter(|(node, served)| extent == Extent::Everywhere || !is_same(node, served));
    changed.into_iter().find_map(|(node, served)| {
        let behind = (served.needs()..durable.decided).map(|slot| durable.log.get(&slot).map_or(0, entry_bytes::<S>));
        let given = match &served.sent {
            Sent::Parts(snapshot, has) => {
                let had = snapshot.pieces(None).filter(|(place, _)| Some(place) <= has.as_ref());
                had.map(|(place, piece)| Executor::<S>::piece_bytes(&place, &piece)).sum()
            }
            Sent::Entries(_) => before.serving.get(node).map_or(0, |served| served.given),
        };
        let counted = (served.behind, served.given);
        let behind = behind.sum::<usize>();

        (counted != (behind, given)).then(|| {
            let node = usize::from(*node);
            let (lacks, has) = counted;
            format!(
                "counts {lacks} bytes lacking and {has} bytes given at node {node}, but these are {behind} and {given}"
            )
        })
    })
}

/// Reports a replica that truncates a slot which a lagging member will ask for next. A joining node
/// asks for slot 0, but needs no entry before its snapshot. That request may arrive late, when the
/// node has installed the snapshot. A node that the log no longer lists is owed nothing.
fn truncated_too_early<S: CheckedMachine>(seen: &Seen<'_, S>, state: &State<S>) -> Option<String> {
    let first = state.durable.first();
    if let Some((src, Message::Fetch { from, .. })) = seen.delivered()
        && let Some(served) = state.serving.get(&src)
        && (first..served.needs()).contains(from)
        && !(*from == 0 && state.executor.level() > 0)
        && !state.executor.settings.as_ref().is_some_and(|settings| is_left_out(&settings.configurations, src))
    {
        let other = usize::from(src);
        let needs = served.needs();
        return Some(format!("keeps only the slots from {needs} on for node {other}, which asks for slot {from}"));
    }
    let (node, served) = state.serving.iter().find(|(_, served)| first > served.needs())?;
    Some(format!(
        "begins its log at slot {first}, but node {} will ask for slot {}",
        usize::from(*node),
        served.needs()
    ))
}

/// Reports a replica that discards a partly received snapshot too early. It must keep the received
/// chunks until one of these happens:
///
/// - The snapshot is complete, or the replica has decided all slots that it covers.
/// - No chunk has arrived for `source_patience` resend ticks.
/// - The sender starts to send a later snapshot.
///
/// After a restart it must keep the chunks that are on its disk, which may be a new one.
fn discarded_too_early<S: CheckedMachine>(
    options: &Options,
    seen: &Seen<'_, S>,
    before: &State<S>,
    after: &State<S>,
) -> Option<String> {
    let stored = stored_or_empty(seen.stored_before);
    let had = if seen.is_restart() { &stored.arriving } else { &before.durable.arriving };
    let was = had.as_ref()?;
    let is = after.durable.arriving.as_ref();
    let slot = was.executor.applied;
    let goes_on = is.map_or(after.durable.decided >= slot, |is| is.executor.applied == slot && is.after >= was.after);
    // The node that is sending the snapshot may replace it with a later one. A receiver that has
    // restarted no longer knows which node that was, so it may accept a later snapshot from any
    // node.
    let replaced = is.is_some_and(|is| is.executor.applied > slot)
        && matches!(seen.delivered(), Some((src, Message::Part { .. })) if before.source.is_none_or(|source| source == src));
    (!goes_on && !replaced && before.stalled < options.source_patience)
        .then(|| format!("gives up the snapshot of slot {slot}, which is still arriving"))
}

/// Checks that a sender drops an outgoing transfer after `patience` resend ticks without progress.
/// The transfer's field `silent` counts these ticks, so each tick must raise it, unless a chunk is
/// under way. It may fall only when the receiver asks for later data.
fn wrong_transfer_timeout<S: CheckedMachine>(
    options: &Options,
    counts_tick: bool,
    seen: &Seen<'_, S>,
    before: &State<S>,
    after: &State<S>,
) -> Option<String> {
    let asked = |node| matches!(seen.delivered(), Some((src, Message::Fetch { .. } | Message::Heartbeat { .. })) if src == node);
    let aged = |(node, earlier): (&Id, &OutgoingTransfer<S>)| {
        let now = after.serving.get(node);
        let ages = now.map(|served| served.silent) == Some(earlier.silent + 1).filter(|age| *age <= options.patience);
        // An early snapshot may end the transfer in the same tick. `wrong_truncation` checks that
        // case.
        let is_cut = now.is_none() && after.durable.snapshot.applied > before.durable.snapshot.applied;
        (counts_tick && !ages && !is_cut).then(|| {
            let other = usize::from(*node);
            let silent = earlier.silent;
            format!("does not count on from {silent} resend ticks without progress of node {other}")
        })
    };
    let waited_for = |(node, served): (&Id, &OutgoingTransfer<S>)| {
        let earlier = before.serving.get(node)?;
        let further = match (&earlier.sent, &served.sent) {
            (Sent::Parts(old, has), Sent::Parts(new, has_now)) => new.applied > old.applied || has_now > has,
            (Sent::Entries(from), Sent::Entries(now)) => now > from,
            (Sent::Parts(..), Sent::Entries(_)) => true,
            (Sent::Entries(_), Sent::Parts(..)) => asked(*node),
        };
        (!further && served.silent < earlier.silent)
            .then(|| format!("waits longer for node {}, which makes no progress", usize::from(*node)))
    };
    before.serving.iter().find_map(aged).or_else(|| after.serving.iter().find_map(waited_for))
}

/// Checks that a replica remembers which node sent the latest chunk of its incoming snapshot. If
/// the transfer stalls, the replica's `Fetch` requests must alternate between that node and the
/// leader.
fn wrong_snapshot_source<S: CheckedMachine>(
    options: &Options,
    seen: &Seen<'_, S>,
    before: &State<S>,
    after: &State<S>,
) -> Option<String> {
    match seen.delivered()? {
        (src, Message::Part { slot, after: place, .. }) => {
            let was = before.durable.arriving.as_ref().map_or(Slot::MAX, |was| was.executor.applied);
            let taken = after.durable.arriving != before.durable.arriving;
            let expected = if taken { Some(src) } else { before.source };
            let expected = expected.filter(|_| after.durable.arriving.is_some());
            if !taken && before.source.is_none_or(|source| source == src) && *slot > was && place.is_none() {
                return Some(format!("waits for the rest of the snapshot of slot {was}, which no known node has"));
            }
            (after.source != expected).then(|| {
                format!("remembers the wrong sender of its snapshot after a part from node {}", usize::from(src))
            })
        }
        (src, Message::Heartbeat { ballot, .. }) if after.following == Some(*ballot) => {
            let fetch = |(dst, message): &(Id, MessageOf<S>)| matches!(message, Message::Fetch { .. }).then_some(*dst);
            let asked = seen.sends.iter().find_map(fetch)?;
            let in_turn = before.stalled % 2 == 1 && before.stalled < options.source_patience;
            let expected = before.source.filter(|_| in_turn && after.source.is_some()).unwrap_or(src);
            (asked != expected).then(|| {
                format!("asks node {} instead of node {}, whose turn it is", usize::from(asked), usize::from(expected))
            })
        }
        _ => None,
    }
}

/// Reports a replica that still waits for an earlier `Fetch` after a resend tick, without sending
/// it again.
fn fetch_not_repeated<S: CheckedMachine>(seen: &Seen<'_, S>, after: &State<S>) -> Option<String> {
    let asks = || seen.sends.iter().any(|(_, message)| matches!(message, Message::Fetch { .. }));
    (*seen.input == Input::Timeout(Timer::Resend) && after.fetching && !asks())
        .then(|| "still waits for an earlier fetch after a resend tick, and does not ask again".into())
}

/// Checks which snapshot chunk (`Part`) a replica sends in answer to a `Fetch` of truncated slots.
///
/// - The chunk must follow the last one that the requester has received of that snapshot.
/// - The chunk must come from the snapshot already being sent to the requester. It must come from
///   the replica's latest snapshot instead if none is being sent, or if the requester is already
///   receiving the latest.
/// - A chunk that may still be in flight is sent again only after a pause. With a `window`, exactly
///   the entries and items that it names are in flight, and are skipped.
/// - The snapshot must cover more slots than the requester has decided.
///
/// From feature level 1 on, the requester may be a node that joins. It is sent a snapshot in place
/// of slot 0: the applied state, unless the latest snapshot has the settings. Which nodes must be
/// treated so is left to `prefix`, and a node that the log does not list to
/// `unlisted-gets-nothing`.
fn wrong_chunk<S: CheckedMachine>(window: Option<Window>, seen: &Seen<'_, S>, before: &State<S>) -> Option<String> {
    let passed = match seen.delivered() {
        Some((_, Message::Fetch { from, .. } | Message::Heartbeat { decided: from, .. })) => *from,
        _ => 0,
    };
    let outdated = |(_, message): &(Id, MessageOf<S>)| matches!(message, Message::Part { slot, .. } if *slot <= passed);
    if seen.sends.iter().any(outdated) {
        return Some(format!("sends a snapshot to a node that has decided {passed} slots, which is further"));
    }
    let Some((src, Message::Fetch { from, arriving })) = seen.delivered() else { return None };
    if before.executor.settings.as_ref().is_some_and(|settings| is_left_out(&settings.configurations, src)) {
        return None;
    }
    let has = |executor: &Executor<S>| arriving.as_ref().is_some_and(|arrived| arrived.slot == executor.applied);
    let due = |latest: &Executor<S>, first: Slot| {
        let in_progress = before.serving.get(&src).and_then(|served| match &served.sent {
            Sent::Parts(snapshot, after) if has(snapshot) || !has(latest) => Some((snapshot, after, served)),
            _ => None,
        });
        let snapshot = in_progress.map_or(latest, |(snapshot, ..)| snapshot);
        let after = arriving.as_ref().filter(|_| has(snapshot)).and_then(|arrived| arrived.after.clone());
        if let Some(window) = window {
            let items = if window.snapshot == snapshot.applied { window.items } else { 0 };
            let mut keys = snapshot.pieces(after.as_ref()).map(|(key, _)| key);
            let after =
                if items == 0 { after.clone() } else { Some(keys.nth(items - 1).filter(|_| keys.next().is_some())?) };
            let is_due = window.chunks > 0 && window.next.max(*from) < first.min(snapshot.applied);
            return is_due.then_some((snapshot.applied, after));
        }
        let is_in_flight = in_progress.is_some_and(|(_, sent, served)| after <= *sent && served.silent < served.again);
        (*from < first && *from < snapshot.applied && !is_in_flight).then_some((snapshot.applied, after))
    };
    let latest = &before.durable.snapshot;
    let first = before.durable.first();
    let expected = due(latest, first);
    let for_joining = if latest.applied > 0 && latest.level() > 0 { latest } else { &before.executor };
    let sent = seen.sends.iter().find_map(|(_, message)| match message {
        Message::Part { slot, after, .. } => Some((*slot, after.clone())),
        _ => None,
    });
    let right = sent == expected || before.executor.level() > 0 && sent == due(for_joining, first.max(1));
    (!right).then(|| {
        let src = usize::from(src);
        let sent = sent.map_or("no part".into(), |(slot, _)| format!("a part of the snapshot of slot {slot}"));
        let due =
            expected.map_or("none is due".into(), |(slot, _)| format!("the next part of that of slot {slot} is due"));
        format!("answers the fetch of node {src} with {sent}, but {due}")
    })
}

/// Without a window, the pause before a chunk is resent doubles each time, up to 16 resend ticks.
fn resent_too_early<S: CheckedMachine>(seen: &Seen<'_, S>, before: &State<S>, after: &State<S>) -> Option<String> {
    seen.sends.iter().find_map(|(dst, message)| {
        let Message::Part { slot, after: place, .. } = message else { return None };
        let earlier = before.serving.get(dst)?;
        let now = after.serving.get(dst)?;
        let Sent::Parts(snapshot, sent) = &earlier.sent else { return None };
        if snapshot.applied != *slot || place > sent {
            return None;
        }
        let silent = earlier.silent;
        let in_time = silent >= earlier.again && now.again >= (2 * silent).min(silent + 16) && now.silent == silent;
        (!in_time).then(|| {
            let dst = usize::from(*dst);
            let next = now.again;
            format!("sends a part to node {dst} again after {silent} resend ticks, and next after {next}")
        })
    })
}

/// Checks that a replica saves each snapshot chunk in the step in which it accepts the chunk. When
/// the last chunk arrives, it must save the complete snapshot.
fn not_saved<S: CheckedMachine>(seen: &Seen<'_, S>, before: &State<S>, after: &State<S>) -> Option<String> {
    let Some((_, Message::Part { .. })) = seen.delivered() else { return None };
    let stored = stored_or_empty(seen.stored_after);
    let memory = &after.durable;
    let earlier = &before.durable;
    let changed = memory.snapshot != earlier.snapshot || memory.arriving != earlier.arriving;
    let saved = stored.snapshot == memory.snapshot && stored.arriving == memory.arriving;
    (changed && !saved).then(|| "takes a part of a snapshot, but does not save it".into())
}

/// Whether memory and storage may hold different chunks after this step. Only a node whose disk is
/// full may accept a chunk without saving it. Until its next save or restart, later steps may keep
/// that chunk or catch up from the log instead.
pub(super) fn may_have_unsaved_chunks<S: CheckedMachine>(is_full: bool, seen: &Seen<'_, S>) -> bool {
    let before = &seen.before.durable;
    let after = &seen.after.durable;
    let takes_one = is_full && matches!(seen.delivered(), Some((_, Message::Part { .. })));
    let had_some =
        || before.arriving.as_ref() != seen.stored_before.as_ref().and_then(|stored| stored.arriving.as_ref());
    let takes_none = || after.arriving.is_none() || after.arriving == before.arriving;
    (takes_one || had_some() && takes_none() && !seen.is_restart()) && seen.stored_after == seen.stored_before
}

/// Reports a replica that asks for the next chunk of a snapshot before it has stored the earlier
/// ones.
fn asks_before_storing<S: CheckedMachine>(is_full: bool, seen: &Seen<'_, S>, message: &MessageOf<S>) -> Option<String> {
    let Message::Fetch { arriving: Some(arrived), .. } = message else { return None };
    let stored = stored_or_empty(seen.stored_after);
    let has = if may_have_unsaved_chunks(is_full, seen) { &seen.after.durable } else { &stored }.arriving.as_ref();
    let is_stored = has.is_some_and(|has| (has.executor.applied, &has.after) == (arrived.slot, &arrived.after));
    (!is_stored).then(|| {
        format!("asks for the rest of the snapshot of slot {}, but has not stored the part before", arrived.slot)
    })
}

/// Checks that splitting the applied state into snapshot items and restoring it gives the same
/// state, and describes any difference. Also checks that the splitting can resume after any item,
/// and then yields exactly the items that follow it.
fn round_trip_mismatch<S: CheckedMachine>(executor: &Executor<S>) -> Option<String> {
    let pieces: Vec<_> = executor.pieces(None).collect();
    let mut whole = Executor { applied: executor.applied, ..Executor::default() };
    for (index, (place, piece)) in pieces.iter().enumerate() {
        if !executor.pieces(Some(place)).eq(pieces[index + 1..].iter().cloned()) {
            return Some(format!(
                "lists other items of its state when it begins after {}",
                display::place::<S>(Some(place))
            ));
        }
        whole.put(place.clone(), piece.clone());
    }
    (whole != *executor)
        .then(|| format!("does not get back its state at slot {} from the items of a snapshot", executor.applied))
}
