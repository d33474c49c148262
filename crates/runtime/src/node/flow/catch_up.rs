//! Limits the chunks of log entries or snapshot items that are in flight to a lagging member.

use super::conditions::{LinkAndDiskConditions, bytes_transferred};
use super::retry::Retry;
use crate::MessageOf;
use crate::machine::Hosted;
use crate::machine::sizes;
use crate::memory::shares;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::inputs::Window;
use paxos_model::replica::message::{Arrived, Message};
use paxos_model::replica::snapshot_items::SnapshotKeyOf;
use stateright::actor::Id;
use std::collections::VecDeque;
use std::time::Duration;

/// How long chunks may delay the live traffic on their link.
const CHUNK_QUEUE_TIME_MAX: Duration = Duration::from_millis(100);
/// The limit on the bytes in flight is computed for at most this bandwidth, in bytes per second.
/// Further chunks would only wait in the lagging member's memory.
const BANDWIDTH_MAX: u64 = 32 << 20;
const WINDOW_BYTES_MIN: usize = 64 << 10;
const WINDOW_BYTES_MAX: usize = 16 << 20;
/// The bytes in flight are divided into at least this many chunks, so that the link stays busy
/// while a chunk is acknowledged.
const CHUNKS_PER_WINDOW_MIN: usize = 4;
/// A member with little memory drops the chunks that it cannot queue. After such a loss, only one
/// chunk may be in flight. That limit grows by one each time that this many chunks have arrived.
const ARRIVALS_PER_WINDOW_INCREASE: usize = 16;

/// A message with log entries or snapshot items that is in flight to a lagging member.
struct Chunk<M: Hosted> {
    /// A member that has decided all slots below this one no longer needs the chunk.
    end: Slot,
    /// For a chunk of a snapshot: the number of items, and the key of the last item.
    items: Option<(usize, Option<SnapshotKeyOf<M>>)>,
    bytes: usize,
}

/// The chunks that are in flight to one member.
#[derive(Default)]
pub(super) struct CatchUpTransfer<M: Hosted> {
    in_flight: VecDeque<Chunk<M>>,
    /// The retry state of the oldest chunk in flight.
    retry: Option<Retry>,
    /// Whether more data remains to be sent after the last chunk.
    has_more: bool,
    /// How many chunks have arrived since the member last dropped one on this connection. `None` if
    /// it has dropped none.
    chunks_since_loss: Option<usize>,
}

impl<M: Hosted> CatchUpTransfer<M> {
    /// Whether the member is still catching up. It will then fetch the newest entries too, so
    /// proposals would bring it the same entries twice.
    pub(super) fn is_behind(&self) -> bool {
        self.has_more && !self.in_flight.is_empty()
    }

    pub(super) fn expects_answer(&self, conditions: &LinkAndDiskConditions) -> bool {
        self.retry.as_ref().is_some_and(|retry| retry.expects_answer(conditions))
    }

    fn bytes_in_flight(&self) -> usize {
        self.in_flight.iter().map(|chunk| chunk.bytes).sum()
    }

    /// Returns which chunks, and how many, may be sent to `member` now. The member has decided the
    /// slots below `from`, and has received a snapshot up to `arrived`. While chunks are in flight,
    /// more are allowed only if some of them have arrived.
    pub(super) fn next_window(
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
            self.retry = (!self.in_flight.is_empty()).then(|| Retry::new(member, conditions));
        } else if chunks_before > 0 {
            return Window::default();
        }
        let link = conditions.link(member);
        let bytes_max = conditions.options.bytes_max;
        let window_time = CHUNK_QUEUE_TIME_MAX
            + link.base_round_trip * 3 / 2
            + 2 * (conditions.sync_time(member) + conditions.sync_time(conditions.id));
        let bytes = link
            .bandwidth_out()
            .map_or(bytes_max, |bandwidth| bytes_transferred(bandwidth.min(BANDWIDTH_MAX), window_time));
        let bytes = bytes.min(conditions.memory.share(shares::CATCH_UP, WINDOW_BYTES_MAX)).max(WINDOW_BYTES_MIN);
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

    /// Records that `message` is sent to `member`. This node has decided the slots below `decided`.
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
            self.retry.get_or_insert_with(|| Retry::new(member, conditions)).restart(conditions);
        }
        self.has_more = items.is_some() || end < decided;
        self.in_flight.push_back(Chunk { end, items, bytes: sizes::message_memory::<M>(message) });
    }

    /// Treats the chunks as lost if their answer is overdue. They are sent again on the member's
    /// next fetch.
    pub(super) fn tick(&mut self, conditions: &LinkAndDiskConditions) {
        assert!(
            self.in_flight.is_empty() || self.retry.is_some(),
            "chunks in flight need a retry state, or a lost chunk would never be sent again"
        );
        let bytes = self.bytes_in_flight();
        if self.retry.as_mut().is_some_and(|retry| retry.is_due(conditions, bytes, conditions.options.resend)) {
            self.chunks_since_loss = self.retry.as_ref().is_some_and(Retry::was_ignored).then_some(0);
            self.in_flight.clear();
        }
    }
}
