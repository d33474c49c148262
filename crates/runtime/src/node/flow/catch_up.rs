//! Limits the chunks of log entries or snapshot items that are in flight to a lagging member.

use super::conditions::{LinkAndDiskConditions, transferable_bytes};
use super::retry::ResendTimer;
use crate::MessageOf;
use crate::machine::RuntimeMachine;
use crate::machine::sizes;
use crate::memory::shares;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::inputs::Window;
use paxos_consensus::replica::message::{Arrived, Message};
use paxos_consensus::replica::snapshot_items::SnapshotKeyOf;
use stateright::actor::Id;
use std::collections::VecDeque;
use std::time::Duration;

/// The longest time for which data that is sent to a lagging member may delay the other messages on
/// the same link.
const CHUNK_QUEUE_TIME_MAX: Duration = Duration::from_millis(100);
/// The highest bandwidth, in bytes per second, that is assumed when the catch-up window (the limit
/// on bytes in flight) is sized. With a larger window, the data would only wait in the lagging
/// member's memory.
const CATCH_UP_BANDWIDTH_MAX: u64 = 32 << 20;
const CATCH_UP_WINDOW_BYTES_MIN: usize = 64 << 10;
const CATCH_UP_WINDOW_BYTES_MAX: usize = 16 << 20;
/// The catch-up window (the limit on bytes in flight) is split into at least this many messages, so
/// that the link stays busy while one of them is being acknowledged.
const CHUNKS_PER_WINDOW_MIN: usize = 4;
/// A lagging member with little memory drops the catch-up messages (chunks) that it cannot queue.
/// After such a loss, only one chunk may be in flight. That limit grows by one each time that this
/// many chunks have arrived.
const ARRIVALS_PER_WINDOW_INCREASE: usize = 16;

/// A message with log entries or snapshot items that is in flight to a lagging member.
struct InFlightChunk<M: RuntimeMachine> {
    /// The slot after the chunk's last log entry, or the slot of its snapshot. A member that has
    /// decided all earlier slots no longer needs the chunk.
    end: Slot,
    /// For a chunk of a snapshot: how many key-value pairs of the snapshot it carries, and the last
    /// of their keys. `None` for a chunk of log entries.
    items: Option<(usize, Option<SnapshotKeyOf<M>>)>,
    bytes: usize,
}

/// Tracks the messages with log entries or snapshot data (chunks) that are in flight to one lagging
/// member.
#[derive(Default)]
pub(super) struct CatchUpTransfer<M: RuntimeMachine> {
    in_flight: VecDeque<InFlightChunk<M>>,
    /// The timer that decides when the oldest chunk in flight counts as lost.
    retry: Option<ResendTimer>,
    /// Whether more data remains to be sent after the last chunk.
    has_more: bool,
    /// How many chunks have arrived since the member last dropped one on this connection. `None` if
    /// it has dropped none.
    chunks_since_loss: Option<usize>,
}

impl<M: RuntimeMachine> CatchUpTransfer<M> {
    /// Whether the member is still catching up. Such a member will fetch the newest entries anyway,
    /// so sending it new proposals as well would transfer those entries twice.
    pub(super) fn is_catching_up(&self) -> bool {
        self.has_more && !self.in_flight.is_empty()
    }

    pub(super) fn can_still_expect_answer(&self, conditions: &LinkAndDiskConditions) -> bool {
        self.retry.as_ref().is_some_and(|retry| retry.can_still_expect_answer(conditions))
    }

    fn bytes_in_flight(&self) -> usize {
        self.in_flight.iter().map(|chunk| chunk.bytes).sum()
    }

    /// Returns which catch-up messages (chunks), and how many, may be sent to `member` now. While
    /// chunks are in flight, more are allowed only if some of those have arrived.
    ///
    /// The member has reported its progress: `from` is its first undecided slot, and `arrived` says
    /// how much of a snapshot it has received.
    pub(super) fn next_send_window(
        &mut self,
        member: Id,
        from: Slot,
        arrived: Option<&Arrived<M::Place>>,
        conditions: &LinkAndDiskConditions,
    ) -> Window {
        let chunks_before = self.in_flight.len();
        self.in_flight.retain(|chunk| match (&chunk.items, arrived) {
            (Some((_, last)), Some(arrived)) if arrived.slot == chunk.end => arrived.after < *last,
            _ => from < chunk.end,
        });
        self.chunks_since_loss = self.chunks_since_loss.map(|count| count + chunks_before - self.in_flight.len());
        if self.in_flight.len() < chunks_before {
            self.retry = (!self.in_flight.is_empty()).then(|| ResendTimer::new(member, conditions));
        } else if chunks_before > 0 {
            return Window::default();
        }
        let link = conditions.link(member);
        let bytes_max = conditions.options.bytes_max;
        let window_time = CHUNK_QUEUE_TIME_MAX
            + link.base_round_trip * 3 / 2
            + 2 * (conditions.sync_time(member) + conditions.sync_time(conditions.id));
        let bytes = link
            .reported_bandwidth_to_peer()
            .map_or(bytes_max, |bandwidth| transferable_bytes(bandwidth.min(CATCH_UP_BANDWIDTH_MAX), window_time));
        let bytes = bytes
            .min(conditions.memory.share(shares::CATCH_UP, CATCH_UP_WINDOW_BYTES_MAX))
            .max(CATCH_UP_WINDOW_BYTES_MIN);
        let chunk_bytes = bytes_max.min(bytes / CHUNKS_PER_WINDOW_MIN);
        let mut window = Window {
            chunks: bytes.saturating_sub(self.bytes_in_flight()) / chunk_bytes,
            chunk_bytes,
            ..Window::default()
        };
        // A chunk with one large entry may far exceed `chunk_bytes`, so allow only two new chunks
        // for each that has arrived. Keep at least two in flight, so that the link stays busy while
        // the member stores one.
        window.chunks = window.chunks.min(2 * (chunks_before - self.in_flight.len()).max(1));
        window.chunks = window.chunks.max(2usize.saturating_sub(self.in_flight.len()));
        let chunks_max = self.chunks_since_loss.map_or(usize::MAX, |count| 1 + count / ARRIVALS_PER_WINDOW_INCREASE);
        window.chunks = window.chunks.min(chunks_max.saturating_sub(self.in_flight.len()));
        for chunk in &self.in_flight {
            match chunk.items {
                Some((count, _)) => (window.snapshot, window.items) = (chunk.end, window.items + count),
                None => window.next = chunk.end,
            }
        }
        window
    }

    /// Records `message` as in flight to `member`, if it carries decided entries or a part of a
    /// snapshot. `decided` is this node's first undecided slot.
    pub(super) fn record_sent(
        &mut self,
        member: Id,
        message: &MessageOf<M>,
        decided: Slot,
        conditions: &LinkAndDiskConditions,
    ) {
        let (end, items) = match message {
            Message::Decided { from, entries } if !entries.is_empty() => (from + entries.len() as u64, None),
            Message::Part { slot, pieces, .. } => {
                (*slot, Some((pieces.len(), pieces.last().map(|(key, _)| key.clone()))))
            }
            _ => return,
        };
        if items.is_some() {
            self.in_flight.retain(|chunk| chunk.items.is_some() && chunk.end == end);
        }
        if self.in_flight.is_empty() {
            self.retry.get_or_insert_with(|| ResendTimer::new(member, conditions)).restart(conditions);
        }
        self.has_more = items.is_some() || end < decided;
        self.in_flight.push_back(InFlightChunk { end, items, bytes: sizes::message_memory_bytes::<M>(message) });
    }

    /// Treats all chunks in flight as lost if the member's acknowledgement is overdue. They are
    /// sent again when the member next asks for missing entries.
    pub(super) fn expire_overdue_chunks(&mut self, conditions: &LinkAndDiskConditions) {
        assert!(
            self.in_flight.is_empty() || self.retry.is_some(),
            "catch-up chunks in flight should have a retry timer, because a lost chunk must be sent again"
        );
        let bytes = self.bytes_in_flight();
        if self.retry.as_mut().is_some_and(|retry| retry.poll_resend_due(conditions, bytes, conditions.options.resend))
        {
            // The timer keeps running when nothing is in flight, to detect a member that no longer
            // fetches. Its expiry is then no sign of a dropped chunk.
            if !self.retry.as_ref().is_some_and(ResendTimer::has_resent_on_open_connection) {
                self.chunks_since_loss = None;
            } else if !self.in_flight.is_empty() {
                self.chunks_since_loss = Some(0);
            }
            self.in_flight.clear();
        }
    }
}
