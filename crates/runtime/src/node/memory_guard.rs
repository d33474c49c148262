//! Drops peer messages when the node has no memory for them.
//!
//! A node that has dropped an entry cannot apply later ones. So it ignores its peers until it has
//! memory again. The peers then keep neither a log nor a snapshot for it.

use crate::MessageOf;
use crate::machine::Hosted;
use crate::memory::Gauge;
use crate::memory::{Headroom, INSUFFICIENT_MEMORY, REQUEST_COPIES};
use crate::telemetry::log_throttle;
use paxos_model::replica::message::{Act, Operation, Payload};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// If a memory shortage lasts this long, the node fences itself, so that clients use other nodes.
const FENCE_AFTER: Duration = Duration::from_secs(2);

pub(super) struct MemoryGuard {
    memory: Gauge,
    /// Set while the node ignores its peers.
    ignoring: Option<Shortage>,
}

/// A lack of memory, during which the node ignores its peers.
#[derive(Clone, Copy)]
struct Shortage {
    since: Instant,
    /// Whether the shortage began with a chunk of a snapshot.
    is_for_chunk: bool,
}

fn write_any_value<M: Hosted>(operations: &[Operation<M::Command>]) -> bool {
    operations.iter().any(|it| matches!(it, Operation::InSession { act: Act::Apply(it), .. } if M::brings_values(it)))
}

impl MemoryGuard {
    pub(super) fn new(memory: Gauge) -> MemoryGuard {
        MemoryGuard { memory, ignoring: None }
    }

    /// Whether memory is exhausted. A chunk of a snapshot must also fit within the configured
    /// quota, together with the old state.
    fn lacks_memory(&self, is_for_chunk: bool) -> bool {
        self.memory.headroom() == Headroom::Exhausted || is_for_chunk && self.memory.is_at_hard_limit()
    }

    /// Whether to pass `message`, which takes `bytes` bytes, to the replica.
    pub(super) fn admits<M: Hosted>(&mut self, message: &MessageOf<M>, bytes: usize, now: Instant) -> bool {
        match message.properties().payload {
            _ if self.ignoring.is_some() => {}
            // Forwarded writes can be dropped: their origin sends them again, to this leader or the
            // next.
            Payload::Operations(operations) if self.lacks_memory(false) => return !write_any_value::<M>(operations),
            // A node that has just managed to load its data must not drop out at the first put.
            Payload::Entries(entries)
                if self.lacks_memory(false) && !self.memory.can_allocate(REQUEST_COPIES * bytes as u64, 1) =>
            {
                let has_values = entries.iter().any(|entry| write_any_value::<M>(entry.operations()));
                self.ignoring = has_values.then_some(Shortage { since: now, is_for_chunk: false });
            }
            Payload::Chunk(..) if self.lacks_memory(true) => {
                self.ignoring = Some(Shortage { since: now, is_for_chunk: true })
            }
            _ => {}
        }
        self.ignoring.is_none()
    }

    /// Ends a shortage once memory is available again. Sets `published` while the peers have been
    /// ignored for at least [`FENCE_AFTER`]. Call this regularly.
    pub(super) fn update(&mut self, published: &AtomicBool, now: Instant) {
        self.ignoring = self.ignoring.filter(|shortage| self.lacks_memory(shortage.is_for_chunk));
        let stays_out = self.ignoring.is_some_and(|shortage| now >= shortage.since + FENCE_AFTER);
        if !published.swap(stays_out, Relaxed) && stays_out {
            log_throttle::warn("this node stays out of its cluster", "too_small", INSUFFICIENT_MEMORY);
        }
    }
}
