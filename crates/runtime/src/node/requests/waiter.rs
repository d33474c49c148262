//! The kinds of request deadlines, and the statistics that the API's write queues share with the
//! node loop.

use crossbeam_utils::atomic::AtomicCell;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// How the sender of a request waits for its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitMode {
    /// Fire and forget: the request is executed even if the caller drops the channel on which the
    /// answer arrives.
    Detached,
    /// The caller waits for the answer until a deadline that never moves. If the caller drops the
    /// answer's channel, it has given up on the request.
    FixedDeadline,
    /// Like `FixedDeadline`, but the deadline may be extended once, because it is only the default
    /// timeout. See [`Timeouts::deadline_extension`](crate::node::Timeouts::deadline_extension).
    ExtendableDeadline,
    /// Like `ExtendableDeadline`, but the deadline also moves forward while the node completes
    /// writes or receives entries.
    Sliding(SlidingDeadline),
}

/// A request deadline that moves forward whenever the node makes progress. Progress means that a
/// write from one of the node's clients completes, or that log entries arrive which the node must
/// apply before it can answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlidingDeadline {
    /// How long the request may wait after the node last completed a write or received log entries.
    pub timeout: Duration,
    /// The latest time to which the deadline may be extended.
    pub limit: Instant,
    /// How long the request has waited in earlier queues.
    pub waited: Duration,
}

impl SlidingDeadline {
    /// Returns the deadline, given that the node last completed a write or received entries at time
    /// `at`.
    pub fn deadline_after_progress(&self, at: Instant) -> Instant {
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
    pub(super) last_write_progress_time: AtomicCell<Option<Instant>>,
}

/// A guard that counts a write as queued until it is dropped.
pub struct QueuedWrite<'a> {
    queues: &'a WriteQueues,
    bytes: usize,
}

impl WriteQueues {
    /// Counts a write of `bytes` bytes as queued.
    pub fn track_queued_write(&self, bytes: usize) -> QueuedWrite<'_> {
        let bytes = bytes + crate::machine::sizes::MEMORY_OVERHEAD_BYTES;
        self.bytes.fetch_add(bytes, Relaxed);
        QueuedWrite { queues: self, bytes }
    }

    /// Counts a write that was refused because a queue was full, or because it waited too long.
    pub fn count_refused_write(&self) {
        self.refusals.fetch_add(1, Relaxed);
    }

    /// Returns when the node last completed a write or received entries. See [`SlidingDeadline`].
    pub fn last_write_progress_time(&self) -> Option<Instant> {
        self.last_write_progress_time.load()
    }
}

impl Drop for QueuedWrite<'_> {
    fn drop(&mut self) {
        self.queues.bytes.fetch_sub(self.bytes, Relaxed);
    }
}
