//! Admission control: makes requests wait in arrival order when the node loop is full, instead of
//! letting the loop refuse them.
//!
//! Under sustained overload, every request waits as long as it is allowed to. If requests could
//! wait until their deadlines, they would have no time left to execute. A request therefore waits
//! for only a third of its remaining time. The exception is a write with a sliding deadline, which
//! moves forward while the node makes progress. Such a write may wait until its deadline, and the
//! node loop refuses queued writes if the queue keeps growing.

use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::shares::{self, MEMORY_BUDGET_PERMITS, permits_for_bytes};
use paxos_runtime::node::Timeouts;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// The number of permits in the semaphore that limits concurrent requests. The limit changes at run
/// time, but the number of permits is fixed. So when the limit is n requests, each request takes
/// 1/n of the permits.
const REQUEST_SEMAPHORE_PERMITS: usize = 1 << 28;
/// The maximum number of requests queued in the node loop, in addition to the writes in flight.
const QUEUED_REQUESTS_MAX: usize = 2048;
/// The maximum total size of the large requests in the node loop, in bytes.
const LARGE_REQUESTS_BYTES_MAX: usize = 32 << 20;
/// Requests up to this size, in bytes, do not count towards `LARGE_REQUESTS_BYTES_MAX`, so they
/// never wait behind large requests.
const SMALL_REQUEST_BYTES_MAX: usize = 8 << 10;

/// Limits the number and the total size of the requests in the node loop.
pub(crate) struct AdmissionControl {
    requests: Semaphore,
    bytes: Semaphore,
    memory: Gauge,
}

/// The permits of one admitted write. Dropping it releases them.
pub(crate) struct WritePermit<'a> {
    _request: SemaphorePermit<'a>,
    /// The write's share of the limit on the total size of large writes. `None` for a small write.
    _bytes: Option<SemaphorePermit<'a>>,
}

impl AdmissionControl {
    pub(super) fn new(memory: Gauge) -> AdmissionControl {
        AdmissionControl {
            requests: Semaphore::new(REQUEST_SEMAPHORE_PERMITS),
            bytes: Semaphore::new(MEMORY_BUDGET_PERMITS),
            memory,
        }
    }
}

/// Returns the time until which a request may wait in a queue: a third of the way from now to its
/// `deadline`.
pub(crate) fn queue_deadline(deadline: Instant) -> Instant {
    let now = Instant::now();
    now + deadline.saturating_duration_since(now) / 3
}

/// Returns how many semaphore permits one request takes, so that the fixed total of permits
/// enforces the current limit on concurrent requests.
fn permits_per_request(timeouts: Timeouts) -> usize {
    REQUEST_SEMAPHORE_PERMITS / (timeouts.writes_in_flight_max() + QUEUED_REQUESTS_MAX)
}

impl AdmissionControl {
    /// Returns how many permits a write of this size needs from the semaphore that limits the total
    /// size of large writes. Returns `None` for a small write, which needs none.
    fn permits_for_large_write(&self, bytes: usize) -> Option<u32> {
        (bytes > SMALL_REQUEST_BYTES_MAX)
            .then(|| permits_for_bytes(bytes, self.memory.share(shares::QUEUED_WRITES, LARGE_REQUESTS_BYTES_MAX)))
    }

    /// Returns the permit for a write of `bytes` bytes, or `None` if the write would have to wait.
    pub(crate) fn try_admit_write(&self, timeouts: Timeouts, bytes: usize) -> Option<WritePermit<'_>> {
        let byte_permit =
            self.permits_for_large_write(bytes).map(|count| self.bytes.try_acquire_many(count)).transpose().ok()?;
        let request = self.requests.try_acquire_many(permits_per_request(timeouts) as u32).ok()?;
        Some(WritePermit { _request: request, _bytes: byte_permit })
    }

    /// Waits until the node has capacity for a write of `bytes` bytes, and returns the write's
    /// permit.
    pub(crate) async fn admit_write(&self, timeouts: Timeouts, bytes: usize) -> Option<WritePermit<'_>> {
        let byte_permit = match self.permits_for_large_write(bytes) {
            Some(count) => self.bytes.acquire_many(count).await.ok(),
            None => None,
        };
        let request = self.requests.acquire_many(permits_per_request(timeouts) as u32).await.ok()?;
        Some(WritePermit { _request: request, _bytes: byte_permit })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::time::Duration;

    #[tokio::test]
    async fn a_full_loop_queues_writes_for_a_third_of_their_timeout() {
        let admission = AdmissionControl::new(Gauge::default());
        let start = Instant::now();
        let seconds = Duration::from_secs;
        let all = admission.requests.try_acquire_many(REQUEST_SEMAPHORE_PERMITS as u32).unwrap();
        let mut write = admission.admit_write(Timeouts::default(), 1).boxed();
        assert!(admission.try_admit_write(Timeouts::default(), 1).is_none() && (&mut write).now_or_never().is_none());
        assert!((seconds(300)..seconds(310)).contains(&(queue_deadline(start + seconds(900)) - start)));
        drop(all);
        assert!(write.await.is_some());
    }
}
