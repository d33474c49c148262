//! The window of chunks that are under way to one member that is behind.

use super::conditions::{Conditions, carried};
use super::retry::Retry;
use crate::machine::Hosted;
use crate::node::requests::sizes;
use crate::{MessageOf, memory};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::inputs::Window;
use paxos_model::replica::message::{Arrived, Message};
use paxos_model::replica::snapshot_items::SnapshotKeyOf;
use stateright::actor::Id;
use std::collections::VecDeque;
use std::time::Duration;

/// How long chunks may delay the live traffic on their link.
const QUEUE_TIME: Duration = Duration::from_millis(100);
/// A faster link gets no larger window: the chunks would only wait in the member's memory.
const BANDWIDTH_MAX: u64 = 32 << 20;
const WINDOW_BYTES_MIN: usize = 64 << 10;
const WINDOW_BYTES_MAX: usize = 16 << 20;
/// A window is divided into at least so many chunks, so that it never runs empty.
const CHUNKS_MIN: usize = 4;
/// A member with little memory drops what it cannot queue. The window then begins with one chunk,
/// and grows by one for so many that arrive.
const CHUNKS_PER_STEP: usize = 16;

struct Chunk<M: Hosted> {
    /// A member that has decided the slots below this one needs the chunk no more.
    end: Slot,
    /// For a snapshot: the number of items, and the key of the last.
    items: Option<(usize, Option<SnapshotKeyOf<M>>)>,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Transfer<M: Hosted> {
    under_way: VecDeque<Chunk<M>>,
    /// For the first chunk that is under way.
    retry: Option<Retry>,
    /// Whether the last chunk ended before the decided entries did.
    has_more: bool,
    /// How many chunks have arrived since the member last dropped one on this connection.
    since_loss: Option<usize>,
}

impl<M: Hosted> Transfer<M> {
    /// Whether the member will fetch new entries anyway, so that proposals would arrive twice.
    pub(super) fn is_behind(&self) -> bool {
        self.has_more && !self.under_way.is_empty()
    }

    pub(super) fn expects_answer(&self, conditions: &Conditions) -> bool {
        self.retry.as_ref().is_some_and(|retry| retry.expects_answer(conditions))
    }

    fn bytes(&self) -> usize {
        self.under_way.iter().map(|chunk| chunk.bytes).sum()
    }

    /// What may be sent to `member`, which has decided the slots below `from`, and has received a
    /// snapshot as far as `arrived`. Only progress opens the window.
    pub(super) fn open(
        &mut self,
        member: Id,
        from: Slot,
        arrived: Option<&Arrived<M::Place>>,
        conditions: &Conditions,
    ) -> Window {
        let before = self.under_way.len();
        self.under_way.retain(|chunk| match (&chunk.items, arrived) {
            (Some((_, last)), Some(arrived)) if arrived.slot == chunk.end => arrived.after < *last,
            _ => from < chunk.end,
        });
        self.since_loss = self.since_loss.map(|count| count + before - self.under_way.len());
        if self.under_way.len() < before {
            self.retry = (!self.under_way.is_empty()).then(|| Retry::new(member, conditions));
        } else if before > 0 {
            return Window::default();
        }
        let (link, bytes_max) = (conditions.link(member), conditions.options.bytes_max);
        let time = QUEUE_TIME + link.distance * 3 / 2 + 2 * (conditions.sync(member) + conditions.sync(conditions.id));
        let bytes = link.bandwidth_out().map_or(bytes_max, |bandwidth| carried(bandwidth.min(BANDWIDTH_MAX), time));
        let bytes = bytes.min(memory::shares::CATCH_UP.up_to(WINDOW_BYTES_MAX)).max(WINDOW_BYTES_MIN);
        let chunk_bytes = bytes_max.min(bytes / CHUNKS_MIN);
        let mut window =
            Window { chunks: bytes.saturating_sub(self.bytes()) / chunk_bytes, chunk_bytes, ..Window::default() };
        // An entry may be much larger than a chunk, so the window opens by two chunks at a time.
        // It always has two, so that the link works while the member stores one.
        window.chunks = window.chunks.min(2 * (before - self.under_way.len()).max(1));
        window.chunks = window.chunks.max(2usize.saturating_sub(self.under_way.len()));
        let chunks_max = self.since_loss.map_or(usize::MAX, |count| 1 + count / CHUNKS_PER_STEP);
        window.chunks = window.chunks.min(chunks_max.saturating_sub(self.under_way.len()));
        for chunk in &self.under_way {
            match chunk.items {
                Some((count, _)) => (window.snapshot, window.items) = (chunk.end, window.items + count),
                None => window.next = chunk.end,
            }
        }
        window
    }

    /// Notes that `message` goes to `member`, while this node has decided the slots below
    /// `decided`.
    pub(super) fn sent(&mut self, member: Id, message: &MessageOf<M>, decided: Slot, conditions: &Conditions) {
        let (end, items) = match message {
            Message::Decided { from, entries } if !entries.is_empty() => (from + entries.len() as u64, None),
            Message::Part { slot, pieces, .. } => {
                (*slot, Some((pieces.len(), pieces.last().map(|(key, _)| key.clone()))))
            }
            _ => return,
        };
        if items.is_some() {
            self.under_way.retain(|chunk| chunk.items.is_some() && chunk.end == end);
        }
        if self.under_way.is_empty() {
            self.retry.get_or_insert_with(|| Retry::new(member, conditions)).restart(conditions);
        }
        self.has_more = items.is_some() || end < decided;
        self.under_way.push_back(Chunk { end, items, bytes: sizes::of_message::<M>(message) });
    }

    /// Takes the chunks for lost if their answer is overdue. The member's next fetch repeats them.
    pub(super) fn tick(&mut self, conditions: &Conditions) {
        let bytes = self.bytes();
        if self.retry.as_mut().is_some_and(|retry| retry.is_due(conditions, bytes, conditions.options.resend)) {
            self.since_loss = self.retry.as_ref().is_some_and(Retry::was_ignored).then_some(0);
            self.under_way.clear();
        }
    }
}
