//! Snapshots: they let a replica truncate its log, and let a replica that is far behind catch up.
//!
//! A snapshot is the applied state at one slot. Each replica takes one at every multiple of
//! [`Options::snapshot_every`], so all replicas take the same ones. A replica that is short of
//! memory takes extra snapshots. A state machine with a large state may skip most snapshots. No
//! snapshot is taken while the state cannot be stored.
//!
//! A replica that needs entries which the others have truncated receives a snapshot instead, and so
//! does a node that joins the cluster:
//!
//! 1. It asks for the entries with a `Fetch`, and is sent the first chunk of a snapshot in a
//!    `Part`.
//! 2. It saves each chunk and asks for more. The sender keeps a [`Window`] of chunks in flight.
//! 3. With the last chunk, the snapshot takes the place of its applied state and of its log up to
//!    that slot, in one step (`install_snapshot`).
//! 4. It fetches the entries after the snapshot.
//!
//! The sender keeps the snapshot, and the log after it, until the receiver has caught up or stops
//! making progress. If the sender fails, any replica with the same snapshot can continue. (D.
//! Ongaro's thesis, section 5, has the same transfer, but there a new leader starts over.)

use super::executor::{Executor, OwnedSession, Verdict};
use super::operation::{Done, Entry, OperationId, OperationKey, entry_bytes};
use super::snapshot_items::{SnapshotItemOf, SnapshotKeyOf};
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::ballot::Slot;
use crate::replica::client_requests::NodeSession;
use crate::replica::inputs::{RuntimeMeasurements, Window};
use crate::replica::message::{Arrived, Message, MessageOf, Outcome, Uncertainty};
use crate::replica::{Handler, Options, Role, State};
use serde::{Deserialize, Serialize};
use stateright::actor::{Command, Id};
use std::ops::Range;

/// A snapshot that this replica is receiving from a peer, as far as it has arrived.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine")]
pub struct Arriving<S: StateMachine> {
    /// The state that the chunks received so far have built. Its field `applied` already holds the
    /// slot of the complete snapshot.
    pub executor: Executor<S>,
    /// The key of the last snapshot record that has arrived. The next chunk continues after this
    /// key.
    pub after: Option<SnapshotKeyOf<S>>,
}

/// The sender's state of a transfer to one member, including the snapshot while that is being sent.
/// A transfer is needed when the member lacks entries that this replica has truncated.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine")]
pub struct OutgoingTransfer<S: StateMachine> {
    /// Whether the transfer is sending the snapshot or the log after it, and how far the member has
    /// got.
    pub sent: Sent<S>,
    /// The number of resend ticks since the member last showed progress by asking for new data. A
    /// *resend tick* is one firing of the resend timer.
    pub silent: u32,
    /// When to resend the last chunk: once the count of timer ticks without progress (the field
    /// `silent`) has reached this number. It grows with each resend, as a backoff.
    pub again: u32,
    /// The bytes of log that the member will need after it has installed the snapshot. The sender
    /// does not truncate these entries.
    pub behind: usize,
    /// The bytes of snapshot data that the member has received so far.
    ///
    /// The transfer is abandoned if the log that is kept for the member (`behind`) exceeds the
    /// option `kept_bytes` plus this number. The limit thus grows with the member's progress, so a
    /// snapshot of any size can be transferred if it is sent at least as fast as the log grows.
    pub given: usize,
}

/// What a transfer is currently sending to a lagging member: first a snapshot, then the log entries
/// after that snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine")]
pub enum Sent<S: StateMachine> {
    /// A snapshot, and the key of the last item that the member has received (`None` if it has
    /// received no item yet).
    Parts(Executor<S>, Option<SnapshotKeyOf<S>>),
    /// The log from this slot on.
    Entries(Slot),
}

/// The size of the snapshot items after the key `after`, up to and including the key `to`, in
/// bytes.
fn snapshot_bytes_in_key_range<S: StateMachine>(
    snapshot: &Executor<S>,
    after: Option<&SnapshotKeyOf<S>>,
    to: Option<&SnapshotKeyOf<S>>,
) -> usize {
    let pieces = snapshot.pieces(after).take_while(|(key, _)| to.is_some_and(|to| key <= to));
    pieces.map(|(key, item)| Executor::<S>::piece_bytes(&key, &item)).fold(0, usize::saturating_add)
}

/// Builds the next chunk messages of `snapshot` for a member that has received all items up to the
/// key `received`. `window` limits the number and size of the chunks, and says how many items to
/// skip because they are already in flight.
fn build_chunk_messages<S: StateMachine>(
    snapshot: &Executor<S>,
    received: Option<&SnapshotKeyOf<S>>,
    window: Window,
) -> Vec<MessageOf<S>> {
    let mut rest = snapshot.pieces(received).peekable();
    let in_flight = if window.snapshot == snapshot.applied { window.items } else { 0 };
    let mut sent = rest.by_ref().take(in_flight).last().map(|(key, _)| key).or_else(|| received.cloned());
    let mut chunks = Vec::new();
    let mut last = in_flight > 0 && rest.peek().is_none();
    CoveragePoint::ItemsUnderWay.hit_if(in_flight > 0);
    while !last && chunks.len() < window.chunks {
        let mut pieces = Vec::new();
        let mut bytes = 0usize;
        while let Some((key, item)) = rest.peek() {
            bytes = bytes.saturating_add(Executor::<S>::piece_bytes(key, item));
            if !pieces.is_empty() && bytes > window.chunk_bytes {
                CoveragePoint::PartFullOfBytes.hit();
                break;
            }
            pieces.extend(rest.next());
        }
        last = rest.peek().is_none();
        let after = std::mem::replace(&mut sent, pieces.last().map(|(key, _)| key.clone()));
        CoveragePoint::ThirdChunk.hit_if(chunks.len() == 2);
        chunks.push(Message::Part { slot: snapshot.applied, after, pieces, last });
    }
    chunks
}

/// The longest pause before an unacknowledged snapshot chunk is sent again, in firings of the
/// resend timer. The pause doubles with each retry until it reaches this limit.
const RESEND_PAUSE_TICKS_MAX: u32 = 16;

impl<S: StateMachine> OutgoingTransfer<S> {
    /// The first slot whose entry the member will need.
    pub fn needs(&self) -> Slot {
        match &self.sent {
            Sent::Parts(snapshot, _) => snapshot.applied,
            Sent::Entries(from) => *from,
        }
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Takes a snapshot and truncates the log, if the number of applied slots is a multiple of
    /// [`Options::snapshot_every`].
    ///
    /// This does not trigger a save. If the node crashes before its next save, it rebuilds the
    /// applied state from the previous snapshot and the log, which are still on disk.
    pub(crate) fn take_snapshot(&mut self) {
        let every = self.state.executor.snapshot_every(&self.replica.options);
        let applied = self.state.executor.applied;
        if every != 0 && applied.is_multiple_of(every) {
            // Let a large state skip snapshots. Find the longest interval that ends at this slot,
            // among the configured interval times 1, 2, 4 and so on. Take the snapshot only if the
            // state machine can afford one per such interval.
            let slots = every << (applied / every).trailing_zeros();
            if !self.state.executor.machine.affords_snapshot(slots) {
                return;
            }
            self.replace_snapshot();
        }
    }

    /// Takes an extra snapshot to free memory, if
    /// [`crate::replica::inputs::RuntimeMeasurements::takes_snapshot`] asks for one. Runs when the
    /// resend timer fires. The snapshot is saved at once, so that the storage layer also drops its
    /// reference to the old one.
    pub(crate) fn snapshot_early_if_requested(&mut self) {
        let RuntimeMeasurements { takes_snapshot, is_full, .. } = self.replica.measured;
        if takes_snapshot && !is_full && self.state.durable.snapshot.applied < self.state.executor.applied {
            self.replace_snapshot();
            self.request_save();
        }
    }

    fn replace_snapshot(&mut self) {
        if S::check_snapshot(&self.state.executor, &self.state.durable.snapshot).is_err() {
            return;
        }
        CoveragePoint::SnapshotTaken.hit();
        let snapshot = self.state.executor.clone();
        self.durable_mut().snapshot = snapshot;
        self.abort_lagging_snapshot_transfers();
        let needed = self.state.serving.values().map(OutgoingTransfer::needs).min();
        let slots_max = self.replica.measured.tail.unwrap_or(self.replica.options.tail);
        let bytes_max = self.replica.measured.tail_bytes.unwrap_or(self.replica.options.tail_bytes);
        CoveragePoint::TailMeasured.hit_if(self.replica.measured.tail.is_some());
        CoveragePoint::TailBytesMeasured.hit_if(self.replica.measured.tail_bytes.is_some());
        let tail = self.first_retained_slot(slots_max, bytes_max);
        if needed.is_some_and(|slot| slot < tail) {
            CoveragePoint::LogKeptForOther.hit();
        }
        let durable = self.durable_mut();
        for slot in durable.first()..needed.map_or(tail, |slot| slot.min(tail)) {
            CoveragePoint::LogTruncated.hit();
            durable.log.remove(&slot);
        }
    }

    /// Ends the transfers to members that need too much of the log: more than
    /// [`Options::kept_bytes`] plus the bytes of the snapshot that they have received.
    fn abort_lagging_snapshot_transfers(&mut self) {
        let kept_bytes = self.replica.options.kept_bytes;
        let is_too_far_behind =
            |transfer: &OutgoingTransfer<S>| transfer.behind > kept_bytes.saturating_add(transfer.given);
        if self.state.serving.values().any(is_too_far_behind) {
            CoveragePoint::ServedTooFarBehind.hit();
            self.state.to_mut().serving.retain(|_, transfer| !is_too_far_behind(transfer));
        }
    }

    /// Adds the size of `entry`, newly decided in `slot`, to the log backlog (the field `behind`)
    /// of each outgoing snapshot transfer whose receiver will need that entry.
    pub(crate) fn add_entry_to_transfer_backlogs(&mut self, slot: Slot, entry: &Entry<S::Command>) {
        if !self.state.serving.is_empty() {
            let bytes = entry_bytes::<S>(entry);
            for transfer in self.state.to_mut().serving.values_mut().filter(|transfer| transfer.needs() <= slot) {
                transfer.behind = transfer.behind.saturating_add(bytes);
            }
        }
    }

    /// The size of the entries in `slots`, in bytes.
    fn entry_bytes_in_slots(&self, slots: Range<Slot>) -> usize {
        let entries = self.state.durable.log.range(slots);
        entries.map(|(_, entry)| entry_bytes::<S>(entry)).fold(0, usize::saturating_add)
    }

    /// Returns the first slot that stays in the log when the log is truncated. Of the entries that
    /// the snapshot covers, the log keeps the newest: at most `slots_max` entries and `bytes_max`
    /// bytes.
    fn first_retained_slot(&self, slots_max: u64, bytes_max: usize) -> Slot {
        let durable = &self.state.durable;
        let slot = durable.snapshot.applied;
        let entries = durable.log.range(slot.saturating_sub(slots_max)..slot).rev();
        let mut bytes = 0usize;
        let fits = |(_, entry): &(&Slot, &_)| {
            bytes = bytes.saturating_add(entry_bytes::<S>(entry));
            bytes <= bytes_max
        };
        entries.take_while(fits).last().map_or(slot, |(slot, _)| *slot)
    }

    /// Asks `dst` for the decided entries that are missing here. Sets `fetching`: while that flag
    /// is set, heartbeats do not make this replica ask again. The next resend tick clears it.
    pub(crate) fn fetch_missing_entries(&mut self, dst: Id) {
        self.state.to_mut().fetching = true;
        self.send_fetch(dst);
    }

    /// Asks `src` for further entries, after `src` has sent new entries or the end of a snapshot.
    ///
    /// `src` sends no answer if it has no more entries. So, unlike `fetch_missing_entries`, this
    /// does not mark a request as outstanding (the flag `fetching`), and the next heartbeat that
    /// shows missing entries triggers another `Fetch` at once.
    pub(crate) fn fetch_more_entries(&mut self, src: Id) {
        self.state.to_mut().fetching = false;
        self.send_fetch(src);
    }

    /// Sends `dst` a `Fetch` with this replica's first undecided slot and its progress in any
    /// incoming snapshot. One step may call this several times, so an identical `Fetch` that the
    /// step has already sent to `dst` is not repeated.
    pub(crate) fn send_fetch(&mut self, dst: Id) {
        let durable = &self.state.durable;
        let arriving = durable.arriving.as_ref();
        let arriving =
            arriving.map(|arriving| Arrived { slot: arriving.executor.applied, after: arriving.after.clone() });
        let message = Message::Fetch { from: durable.decided, arriving };
        let mut outputs = self.out.iter();
        let is_sent = outputs.any(|output| matches!(output, Command::Send(to, sent) if *to == dst && *sent == message));
        if !is_sent {
            self.out.send(dst, message);
        }
    }

    /// Asks for the entries that a leader's heartbeat shows to be missing here.
    ///
    /// If a snapshot is arriving from a node other than the leader, requests alternate between that
    /// sender and the leader with each resend tick. The sender is asked because it may be the only
    /// node that still has this snapshot, and the leader because the sender may be down. Once no
    /// chunk has arrived for the timeout `source_patience` (counted in resend ticks), only the
    /// leader is asked.
    pub(crate) fn fetch_from_leader(&mut self, leader: Id) {
        let State { source, stalled, .. } = &**self.state;
        let waits = *stalled < self.replica.options.source_patience && !stalled.is_multiple_of(2);
        let source = source.filter(|source| waits && *source != leader);
        if source.is_some() {
            CoveragePoint::SourceAskedAgain.hit();
        }
        self.fetch_missing_entries(source.unwrap_or(leader));
    }

    /// Advances the timeout counters of the incoming and all outgoing snapshot transfers. Call this
    /// each time the resend timer fires.
    ///
    /// An outgoing transfer ends if its receiver has made no progress for more than
    /// [`Options::patience`] ticks. The flag `fetching` is cleared, so that a lost `Fetch` can be
    /// repeated.
    pub(crate) fn tick_transfer_timeouts(&mut self) {
        CoveragePoint::ChunkAwaited
            .hit_if(!self.state.serving.is_empty() && self.replica.measured.flow.is_some_and(|flow| flow.awaits_chunk));
        let Options { patience, source_patience, .. } = self.replica.options;
        let patience = if self.replica.measured.lacks_memory { patience.min(source_patience) } else { patience };
        if self.state.fetching {
            self.state.to_mut().fetching = false;
        }
        if self.send_limits().is_some_and(|flow| flow.awaits_chunk) {
            return;
        }
        if self.state.durable.arriving.is_some() && self.state.stalled < self.replica.options.source_patience {
            self.state.to_mut().stalled += 1;
        }
        if !self.state.serving.is_empty() {
            let serving = &mut self.state.to_mut().serving;
            let before = serving.len();
            serving.retain(|_, transfer| {
                transfer.silent += 1;
                transfer.silent <= patience
            });
            if serving.len() < before {
                CoveragePoint::ServedNoMore.hit();
            }
        }
    }

    /// Answers a member's `Fetch` with the decided entries from slot `from` on, or with a snapshot
    /// chunk if they are truncated. If a transfer to the member is under way, first records the
    /// member's progress, and ends the transfer if the member has caught up.
    pub(crate) fn on_fetch(&mut self, src: Id, from: Slot, arriving: Option<Arrived<S::Place>>) {
        if let Some(transfer) = self.state.serving.get(&src) {
            let durable = &self.state.durable;
            // Update the size of the log that is kept for the member, which now needs the entries
            // from slot `from` on. That slot may be above or below the one that it needed before.
            if from >= durable.decided {
                self.state.to_mut().serving.remove(&src);
            } else if from >= self.first_sendable_slot(src) {
                let sent = Sent::Entries(from);
                let needed = transfer.needs();
                let received_bytes = self.entry_bytes_in_slots(needed..from.max(needed));
                let behind = (transfer.behind + self.entry_bytes_in_slots(from..needed.max(from)))
                    .saturating_sub(received_bytes);
                let transfer = match transfer.sent {
                    // The member has made no progress, so its timeout counter (`silent`) is not
                    // reset. The requested slot `from` can even decrease: a member that restarts
                    // may have saved fewer entries than it had learned, and then needs some of them
                    // a second time.
                    Sent::Entries(before) if from <= before => OutgoingTransfer { sent, behind, ..transfer.clone() },
                    Sent::Entries(_) => OutgoingTransfer { sent, silent: 0, again: 1, behind, ..*transfer },
                    Sent::Parts(..) => {
                        CoveragePoint::ServedFromLogAgain.hit();
                        OutgoingTransfer { sent, silent: 0, again: 1, behind, ..*transfer }
                    }
                };
                self.state.to_mut().serving.insert(src, transfer);
            }
        }
        self.send_decided_entries(src, from, arriving);
    }

    /// Sends `dst` a chunk of a snapshot: the items after the last one that `dst` has received.
    ///
    /// The chunk comes from the snapshot that the transfer to `dst` is already sending. It comes
    /// from this replica's latest snapshot instead if no snapshot is being sent to `dst`, or if
    /// `dst` already has a part of the latest one.
    ///
    /// A chunk that was sent before may still be on its way. The [`Window`] tracks such chunks.
    /// Without a window, the chunk is sent again after pauses that double, up to
    /// [`RESEND_PAUSE_TICKS_MAX`] resend ticks.
    pub(crate) fn send_snapshot_chunk(&mut self, dst: Id, arriving: Option<Arrived<S::Place>>) {
        let latest = self.snapshot_to_send(dst);
        let has_latest = arriving.as_ref().is_some_and(|arrived| arrived.slot == latest.applied);
        let ongoing = self.state.serving.get(&dst).and_then(|transfer| match &transfer.sent {
            Sent::Parts(snapshot, _) if has_latest && snapshot.applied != latest.applied => None,
            Sent::Parts(snapshot, after) => Some((snapshot, after, transfer)),
            Sent::Entries(_) => None,
        });
        // For a joining node, `latest` may be the current applied state instead of a stored
        // snapshot. That state has not been validated yet, so check it before the transfer begins.
        if ongoing.is_none() && S::check_snapshot(latest, &self.state.durable.snapshot).is_err() {
            return;
        }
        let snapshot = ongoing.map_or(latest, |(snapshot, ..)| snapshot);
        let after = arriving.filter(|arrived| arrived.slot == snapshot.applied).and_then(|arrived| arrived.after);
        let sent_before = ongoing.filter(|(_, before, _)| after <= **before);
        let has_window = self.replica.window().is_some();
        if !has_window && sent_before.is_some_and(|(.., transfer)| transfer.silent < transfer.again) {
            CoveragePoint::PartSentBefore.hit();
            return;
        }
        let chunks = build_chunk_messages(snapshot, after.as_ref(), self.catch_up_send_window());
        let transfer = match sent_before {
            Some((.., transfer)) => OutgoingTransfer {
                again: transfer.silent + transfer.silent.min(RESEND_PAUSE_TICKS_MAX),
                ..transfer.clone()
            },
            None => {
                let sent = Sent::Parts(snapshot.clone(), after.clone());
                let to = after.as_ref();
                let (behind, given) = match ongoing {
                    Some((_, received, transfer)) => {
                        (transfer.behind, transfer.given + snapshot_bytes_in_key_range(snapshot, received.as_ref(), to))
                    }
                    // This transfer is new, but the member may already have received the start of
                    // the same snapshot from another node. Count that part as received.
                    None => {
                        let decided = self.state.durable.decided;
                        (
                            self.entry_bytes_in_slots(snapshot.applied..decided),
                            snapshot_bytes_in_key_range(snapshot, None, to),
                        )
                    }
                };
                OutgoingTransfer { sent, silent: 0, again: 1, behind, given }
            }
        };
        self.state.to_mut().serving.insert(dst, transfer);
        chunks.into_iter().for_each(|chunk| self.out.send(dst, chunk));
    }

    /// Saves a received snapshot chunk and asks for the next one. After the last chunk, installs
    /// the snapshot, which covers the slots below `slot`. It replaces this replica's applied state,
    /// as well as the entries and votes in those slots.
    ///
    /// Ignores the chunk if this replica has already decided all slots that the snapshot covers, or
    /// if the chunk is not the next one expected.
    ///
    /// If the chunk is unexpected and this replica leads, it asks for the missing chunks. A
    /// follower repeats a lost `Fetch` at the next heartbeat, but a leader receives no heartbeats.
    /// Instead, followers that are ahead answer the leader's heartbeats with the first chunk, and
    /// that chunk triggers the `Fetch`.
    pub(crate) fn on_snapshot_chunk(
        &mut self,
        src: Id,
        slot: Slot,
        after: Option<SnapshotKeyOf<S>>,
        pieces: Vec<(SnapshotKeyOf<S>, SnapshotItemOf<S>)>,
        last: bool,
    ) {
        let durable = &self.state.durable;
        if slot <= durable.decided {
            CoveragePoint::PartOutdated.hit();
            return;
        }
        let arriving = durable.arriving.as_ref();
        let same = arriving.is_some_and(|arriving| arriving.executor.applied == slot);
        let next = same && arriving.is_some_and(|arriving| arriving.after == after);
        // The first chunk of a different snapshot replaces a partly received snapshot only in two
        // cases. Either the new snapshot is later, and the partial one came from the same sender or
        // an unknown sender. Or the partial one has stopped growing, for as many timer ticks as the
        // option `source_patience` allows.
        //
        // Without this restriction, two senders could replace each other's snapshots for ever, and
        // neither transfer would finish.
        let later = arriving.is_some_and(|arriving| arriving.executor.applied < slot);
        let replaced = later && self.state.source.is_none_or(|source| source == src);
        let silent = self.state.stalled >= self.replica.options.source_patience;
        let idle = arriving.is_none() || !same && (replaced || silent);
        let begins = idle && after.is_none();
        if !next && !begins {
            CoveragePoint::PartNotNext.hit();
            if same && matches!(self.state.role, Role::Leading(_)) && !self.state.fetching {
                self.fetch_missing_entries(src);
            }
            return;
        }
        if arriving.is_some() && !same {
            CoveragePoint::PartOfAnother.hit();
        }
        let before = self.candidate_ballot_and_slot();
        let state = self.state.to_mut();
        state.stalled = 0;
        state.source = Some(src);
        let durable = self.durable_mut();
        let mut arriving = durable
            .arriving
            .take()
            .filter(|_| same)
            .unwrap_or_else(|| Arriving { executor: Executor { applied: slot, ..Executor::default() }, after: None });
        for (key, item) in pieces {
            arriving.after = Some(key.clone());
            arriving.executor.put(key, item);
        }
        if last {
            self.install_snapshot(arriving.executor);
        } else {
            CoveragePoint::PartTaken.hit();
            durable.arriving = Some(arriving);
        }
        CoveragePoint::ChunkUnsaved.hit_if(self.replica.measured.is_full);
        if !self.replica.measured.is_full {
            self.request_save();
        }
        if last {
            self.fetch_more_entries(src);
            self.restart_candidacy_if_members_changed(before);
            self.lead_if_quorum_promised();
        } else {
            self.fetch_missing_entries(src);
        }
    }

    /// Replaces the applied state with a completely received snapshot. All slots that the snapshot
    /// covers become decided, and their entries and votes are dropped.
    ///
    /// If this replica leads, it steps down. In those slots a higher ballot may have chosen entries
    /// other than this leader's proposals. Its next heartbeat would announce the slots as decided,
    /// and followers would wrongly conclude that its proposals were chosen.
    fn install_snapshot(&mut self, executor: Executor<S>) {
        CoveragePoint::SnapshotInstalled.hit();
        let slot = executor.applied;
        if matches!(self.state.role, Role::Leading(_)) {
            CoveragePoint::LeaderInstalls.hit();
            self.become_leaderless_follower();
        }
        let durable = self.durable_mut();
        durable.accepted = durable.accepted.split(&(slot - 1)).1;
        durable.log = durable.log.split(&(slot - 1)).1;
        durable.decided = slot;
        durable.snapshot = executor.clone();
        let state = self.state.to_mut();
        state.executor = executor;
        state.source = None;
        state.serving.retain(|_, transfer| transfer.needs() >= slot);
        self.answer_writes_in_snapshot();
        self.serve_reads();
    }

    /// Answers clients whose operations were applied in slots that the snapshot covers. The
    /// sessions in the snapshot have the results.
    ///
    /// If this node's own session was opened in those slots, the node begins to use it. If the
    /// session ended in those slots, the snapshot has none of its results. Writes of that session
    /// that the node has already sent to the leader may or may not have been applied, so the node
    /// tells their clients that the outcome is unknown. It also stops using that session: a node
    /// that receives only snapshots never applies an entry that would show the session's end.
    fn answer_writes_in_snapshot(&mut self) {
        let executor = &self.state.executor;
        let gateway = &self.state.gateway;
        let mut results = Vec::new();
        if let (Some(OwnedSession { id: session, opened_by: incarnation }), NodeSession::Opening) =
            (executor.session_of_node(self.id), gateway.session)
            && gateway.incarnation == Some(incarnation)
        {
            CoveragePoint::OpeningPassedOver.hit();
            let key = OperationKey::Open { node: self.id, incarnation };
            results.push((key, Verdict::Done(Done::Opened(session))));
        }
        for (id, by_node) in gateway.named.keys() {
            if let Some(done) = executor.answer(id, *by_node) {
                CoveragePoint::OperationPassedOver.hit();
                results.push((OperationKey::InSession(*id, *by_node), Verdict::Done(done.clone())));
            }
        }
        let has_ended = |id: &OperationId| !executor.sessions.contains_key(&id.session);
        let named = gateway.named.iter();
        let lost =
            named.filter(|((id, by_node), number)| *by_node && has_ended(id) && gateway.writes[number].handed_on);
        let lost: Vec<_> = lost.map(|((id, _), number)| (id.session, *number)).collect();
        for (key, verdict) in results {
            self.complete_operation(key, verdict);
        }
        for (session, number) in lost {
            CoveragePoint::OperationLostSight.hit();
            self.forget_ended_session(session);
            self.finish_write(number, Outcome::Unknown(Uncertainty::SessionExpired));
        }
    }
}
