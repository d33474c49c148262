//! Drops the messages of peers for which the node has no memory.
//!
//! A node that has dropped an entry cannot apply later ones. So it ignores its peers until it has
//! memory again: they then keep neither a log nor a snapshot for it.

use crate::MessageOf;
use crate::machine::Hosted;
use crate::memory::Gauge;
use crate::memory::{Headroom, INSUFFICIENT_MEMORY, REQUEST_COPIES};
use crate::telemetry::log_throttle;
use paxos_model::replica::message::{Act, Operation, Payload};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// A shortage that lasts so long is no peak, and the node sends its clients elsewhere.
const PEAK_TIME: Duration = Duration::from_secs(2);

pub(super) struct MemoryGuard {
    memory: Gauge,
    /// Since when the node ignores its peers, and whether that began with a chunk of a snapshot.
    ignoring: Option<(Instant, bool)>,
}

fn bring_values<M: Hosted>(operations: &[Operation<M::Command>]) -> bool {
    operations.iter().any(|it| matches!(it, Operation::InSession { act: Act::Apply(it), .. } if M::brings_values(it)))
}

impl MemoryGuard {
    pub(super) fn new(memory: Gauge) -> MemoryGuard {
        MemoryGuard { memory, ignoring: None }
    }

    /// A snapshot must also fit a quota that was set, beside the old state.
    fn lacks_memory(&self, is_for_chunk: bool) -> bool {
        self.memory.headroom() == Headroom::Spent || is_for_chunk && self.memory.is_at_hard_limit()
    }

    /// Whether the replica gets `message`, which takes so many `bytes`.
    pub(super) fn admits<M: Hosted>(&mut self, message: &MessageOf<M>, bytes: usize, now: Instant) -> bool {
        match message.properties().payload {
            _ if self.ignoring.is_some() => {}
            // Their node forwards them again, to this leader or the next.
            Payload::Operations(operations) if self.lacks_memory(false) => return !bring_values::<M>(operations),
            // A node that has just managed to load its data must not drop out at the first put.
            Payload::Entries(entries)
                if self.lacks_memory(false) && !self.memory.can_allocate(REQUEST_COPIES * bytes as u64, 1) =>
            {
                self.ignoring = entries.iter().any(|it| bring_values::<M>(it.operations())).then_some((now, false));
            }
            Payload::Chunk(..) if self.lacks_memory(true) => self.ignoring = Some((now, true)),
            _ => {}
        }
        self.ignoring.is_none()
    }

    /// Call this often. It sets `published` once the peers have been ignored for [`PEAK_TIME`].
    pub(super) fn follow(&mut self, published: &AtomicBool, now: Instant) {
        self.ignoring = self.ignoring.filter(|(_, is_for_chunk)| self.lacks_memory(*is_for_chunk));
        let stays_out = self.ignoring.is_some_and(|(since, _)| now >= since + PEAK_TIME);
        if !published.swap(stays_out, Relaxed) && stays_out {
            log_throttle::warn("this node stays out of its cluster", "too_small", INSUFFICIENT_MEMORY);
        }
    }
}
