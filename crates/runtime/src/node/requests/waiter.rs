//! How long the sender of a request waits, and what the queues in front of the loop share with it.

use crossbeam_utils::atomic::AtomicCell;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// How the sender of a request waits for its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiter {
    /// It may drop the receiver, and still want the request done.
    Detached,
    /// It drops the receiver only if it gives up.
    FixedDeadline,
    /// The same, and its deadline is a default, which may get one
    /// [extension](crate::node::Timeouts::extension).
    ExtendableDeadline,
    /// The same, and its deadline also moves on while the node's requests advance.
    Sliding(SlidingDeadline),
}

/// A deadline that counts from the last time at which the node's requests *advanced*: a write of
/// its clients was done, or entries arrived that it must apply before it can answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlidingDeadline {
    /// How long a request outlasts the last advance.
    pub timeout: Duration,
    /// The deadline never moves beyond this.
    pub limit: Instant,
    /// How long the request has waited in earlier queues.
    pub waited: Duration,
}

impl SlidingDeadline {
    /// The deadline, if the last advance was `at` that time.
    pub fn after_advance(&self, at: Instant) -> Instant {
        self.limit.min(at + self.timeout)
    }
}

/// The writes that wait outside the loop. Without them, the loop could not tell an overload from
/// a burst, because its own queue is bounded.
#[derive(Default)]
pub struct WriteQueues {
    pub(super) bytes: AtomicUsize,
    /// Those that were refused since the loop's last tick.
    pub(super) refusals: AtomicUsize,
    pub(super) advanced_at: AtomicCell<Option<Instant>>,
}

/// A write counts as queued until this is dropped.
pub struct QueuedWrite<'a>(&'a WriteQueues, usize);

impl WriteQueues {
    /// Counts a write of `bytes` that begins to wait.
    pub fn enter(&self, bytes: usize) -> QueuedWrite<'_> {
        let bytes = bytes + crate::machine::sizes::OVERHEAD_BYTES;
        self.bytes.fetch_add(bytes, Relaxed);
        QueuedWrite(self, bytes)
    }

    /// Counts a write that a queue had no room or no time for.
    pub fn note_refusal(&self) {
        self.refusals.fetch_add(1, Relaxed);
    }

    /// See [`SlidingDeadline`].
    pub fn advanced_at(&self) -> Option<Instant> {
        self.advanced_at.load()
    }
}

impl Drop for QueuedWrite<'_> {
    fn drop(&mut self) {
        self.0.bytes.fetch_sub(self.1, Relaxed);
    }
}
