//! Drops peer messages when the node has no memory for them.
//!
//! A node that has dropped a log entry cannot apply later entries. So it ignores all its peers
//! until it has memory again. Because it is silent, the peers do not retain log entries or a
//! snapshot for it to catch up from.

use crate::MessageOf;
use crate::machine::RuntimeMachine;
use crate::memory::Gauge;
use crate::memory::{INSUFFICIENT_MEMORY_MESSAGE, MemoryHeadroom, REQUEST_COPIES_IN_MEMORY};
use crate::telemetry::log_throttle;
use paxos_consensus::replica::message::{Act, Operation, Payload};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// If a memory shortage lasts this long, the node stops serving clients ("fences" itself), so that
/// they use other nodes.
const SHORTAGE_TIME_BEFORE_FENCING: Duration = Duration::from_secs(2);

/// Decides which peer messages to drop for lack of memory.
pub(super) struct MemoryGuard {
    memory: Gauge,
    /// The current memory shortage, during which the node ignores all peer messages. `None` if
    /// there is none.
    ignoring: Option<MemoryShortage>,
}

/// A lack of memory, during which the node ignores its peers.
#[derive(Clone, Copy)]
struct MemoryShortage {
    since: Instant,
    /// Whether the shortage began with a chunk of a snapshot.
    is_for_chunk: bool,
}

fn writes_any_value<M: RuntimeMachine>(operations: &[Operation<M::Command>]) -> bool {
    operations.iter().any(|it| matches!(it, Operation::InSession { act: Act::Apply(it), .. } if M::adds_data(it)))
}

impl MemoryGuard {
    pub(super) fn new(memory: Gauge) -> MemoryGuard {
        MemoryGuard { memory, ignoring: None }
    }

    /// Whether memory is too short for a message. If `is_for_chunk` is true, the message is a chunk
    /// of a snapshot, which must also fit within the configured quota together with the old state.
    fn lacks_memory(&self, is_for_chunk: bool) -> bool {
        self.memory.headroom() == MemoryHeadroom::Exhausted || is_for_chunk && self.memory.is_at_hard_limit()
    }

    /// Whether to pass `message`, which takes `bytes` bytes, to the replica.
    pub(super) fn should_accept_message<M: RuntimeMachine>(
        &mut self,
        message: &MessageOf<M>,
        bytes: usize,
        now: Instant,
    ) -> bool {
        match message.properties().payload {
            _ if self.ignoring.is_some() => {}
            // Forwarded writes can be dropped safely: the node that forwarded them sends them
            // again, to this leader or the next.
            Payload::Operations(operations) if self.lacks_memory(false) => return !writes_any_value::<M>(operations),
            // Even when memory is short, accept log entries as long as their copies can still be
            // allocated. Otherwise a node whose data barely fits in its memory would start to
            // ignore its peers at the first put.
            Payload::Entries(entries)
                if self.lacks_memory(false)
                    && !self.memory.can_allocate(REQUEST_COPIES_IN_MEMORY * bytes as u64, 1) =>
            {
                let has_values = entries.iter().any(|entry| writes_any_value::<M>(entry.operations()));
                self.ignoring = has_values.then_some(MemoryShortage { since: now, is_for_chunk: false });
            }
            Payload::Chunk(..) if self.lacks_memory(true) => {
                self.ignoring = Some(MemoryShortage { since: now, is_for_chunk: true })
            }
            _ => {}
        }
        self.ignoring.is_none()
    }

    /// Stops ignoring the peers once memory is available again. Call this regularly.
    ///
    /// Sets `fenced_flag`, which stops the node from serving clients, while the peers have been
    /// ignored for at least [`SHORTAGE_TIME_BEFORE_FENCING`].
    pub(super) fn update_fencing(&mut self, fenced_flag: &AtomicBool, now: Instant) {
        self.ignoring = self.ignoring.filter(|shortage| self.lacks_memory(shortage.is_for_chunk));
        let is_fenced = self.ignoring.is_some_and(|shortage| now >= shortage.since + SHORTAGE_TIME_BEFORE_FENCING);
        if !fenced_flag.swap(is_fenced, Relaxed) && is_fenced {
            log_throttle::warn(
                "this node stays out of its cluster for lack of memory, and neither votes nor serves clients",
                "too_small",
                INSUFFICIENT_MEMORY_MESSAGE,
            );
        }
    }
}
