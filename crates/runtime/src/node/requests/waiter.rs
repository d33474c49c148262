//! The kinds of request deadlines, and the statistics that the API's write queues share with the
//! node loop.

use crossbeam_utils::atomic::AtomicCell;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// How the sender of a request waits for its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiter {
    /// The sender may drop the receiver of the answer, and still want the request executed.
    Detached,
    /// The sender drops the receiver of the answer only if it gives up. The deadline never moves.
    FixedDeadline,
    /// Like `FixedDeadline`, but the deadline is a default, and may get one
    /// [extension](crate::node::Timeouts::extension).
    ExtendableDeadline,
    /// Like `ExtendableDeadline`, but the deadline also moves forward while the node completes
    /// writes or receives entries.
    Sliding(SlidingDeadline),
}

/// A deadline that counts from the last time at which the node's requests *advanced*: a write from
/// one of its clients completed, or entries arrived that it must apply before it can answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlidingDeadline {
    /// The time from the node's last progress (a completed write, or arriving entries) to the
    /// deadline.
    pub timeout: Duration,
    /// The deadline never moves beyond this.
    pub limit: Instant,
    /// How long the request has waited in earlier queues.
    pub waited: Duration,
}

impl SlidingDeadline {
    /// Returns the deadline, given that the node last completed a write or received entries at time
    /// `at`.
    pub fn after_advance(&self, at: Instant) -> Instant {
        self.limit.min(at + self.timeout)
    }
}

/// Statistics about the writes that wait in the API's queues, before they reach the node loop. The
/// loop needs these to distinguish an overload from a burst, because its own queue is bounded and
/// looks full in both cases.
#[derive(Default)]
pub struct WriteQueues {
    pub(super) bytes: AtomicUsize,
    /// The number of writes refused since the loop's last tick.
    pub(super) refusals: AtomicUsize,
    pub(super) advanced_at: AtomicCell<Option<Instant>>,
}

/// A guard that counts a write as queued until it is dropped.
pub struct QueuedWrite<'a> {
    queues: &'a WriteQueues,
    bytes: usize,
}

impl WriteQueues {
    /// Counts a write of `bytes` bytes as queued.
    pub fn enter(&self, bytes: usize) -> QueuedWrite<'_> {
        let bytes = bytes + crate::machine::sizes::OVERHEAD_BYTES;
        self.bytes.fetch_add(bytes, Relaxed);
        QueuedWrite { queues: self, bytes }
    }

    /// Counts a write that was refused because a queue was full, or because it waited too long.
    pub fn note_refusal(&self) {
        self.refusals.fetch_add(1, Relaxed);
    }

    /// Returns when the node last completed a write or received entries. See [`SlidingDeadline`].
    pub fn advanced_at(&self) -> Option<Instant> {
        self.advanced_at.load()
    }
}

impl Drop for QueuedWrite<'_> {
    fn drop(&mut self) {
        self.queues.bytes.fetch_sub(self.bytes, Relaxed);
    }
}
