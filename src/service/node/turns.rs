//! Lets requests wait for the node loop, in the order of their arrival, where it would refuse them.
//!
//! Under lasting overload, every request waits for as long as it may. If that were until its
//! deadline, none would have time left to finish. So it waits for only a part of its time. A write
//! with a sliding deadline waits for all of it, and the loop cuts the queue if it keeps growing.

use crate::service::request::Error;
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::shares::{self, ALL_PERMITS, permits_for};
use paxos_runtime::node::Timeouts;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

/// The permits of a semaphore whose limit varies. Under a limit of n, a turn takes the nth part.
const ALL_TURNS: usize = 1 << 28;
/// So many requests may be queued in the node loop, beside the writes that are under way.
const QUEUED_MAX: usize = 2048;
/// Reads have so many further turns, so that they wait for no write.
const READS_MAX: usize = 512;
/// The most bytes of large requests in the node loop.
const BYTES_MAX: usize = 32 << 20;
/// A request of up to so many bytes waits for no large one.
const SMALL_BYTES: usize = 8 << 10;

pub(crate) struct Turns {
    requests: Semaphore,
    reads: Semaphore,
    bytes: Semaphore,
    memory: Gauge,
}

/// The turn of one request, until it is dropped.
pub(crate) type Turn<'a> = (SemaphorePermit<'a>, Option<SemaphorePermit<'a>>);

impl Turns {
    pub(super) fn new(memory: Gauge) -> Turns {
        Turns {
            requests: Semaphore::new(ALL_TURNS),
            reads: Semaphore::new(READS_MAX),
            bytes: Semaphore::new(ALL_PERMITS),
            memory,
        }
    }
}

/// When a request with this `deadline` leaves a queue that it enters now, and is refused.
pub(crate) fn queue_deadline(deadline: Instant) -> Instant {
    let now = Instant::now();
    now + deadline.saturating_duration_since(now) / 3
}

async fn take(free: &Semaphore, count: usize, deadline: Instant) -> Result<SemaphorePermit<'_>, Error> {
    if let Ok(permit) = free.try_acquire_many(count as u32) {
        return Ok(permit);
    }
    let permit = Box::pin(timeout_at(queue_deadline(deadline), free.acquire_many(count as u32))).await;
    permit.ok().and_then(Result::ok).ok_or_else(Error::overloaded)
}

fn one_turn(timeouts: Timeouts) -> usize {
    ALL_TURNS / (timeouts.writes_under_way() + QUEUED_MAX)
}

impl Turns {
    pub(crate) async fn for_read(&self, timeouts: Timeouts, deadline: Instant) -> Result<SemaphorePermit<'_>, Error> {
        match self.requests.try_acquire_many(one_turn(timeouts) as u32) {
            Ok(turn) => Ok(turn),
            Err(_) => take(&self.reads, 1, deadline).await,
        }
    }

    /// The permits of `self.bytes` that a write of `bytes` needs, if it is large.
    fn large(&self, bytes: usize) -> Option<u32> {
        (bytes > SMALL_BYTES).then(|| permits_for(bytes, self.memory.share(shares::QUEUED_WRITES, BYTES_MAX)))
    }

    /// The turn of a write of `bytes`, if it need not wait.
    pub(crate) fn try_for_write(&self, timeouts: Timeouts, bytes: usize) -> Option<Turn<'_>> {
        let large = self.large(bytes).map(|count| self.bytes.try_acquire_many(count)).transpose().ok()?;
        Some((self.requests.try_acquire_many(one_turn(timeouts) as u32).ok()?, large))
    }

    /// Waits for that turn.
    pub(crate) async fn for_write(&self, timeouts: Timeouts, bytes: usize) -> Option<Turn<'_>> {
        let large = match self.large(bytes) {
            Some(count) => self.bytes.acquire_many(count).await.ok(),
            None => None,
        };
        Some((self.requests.acquire_many(one_turn(timeouts) as u32).await.ok()?, large))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::time::Duration;

    #[tokio::test]
    async fn a_full_loop_takes_a_read_and_lets_a_write_wait_for_a_third_of_its_time() {
        let turns = Turns::new(Gauge::default());
        let start = Instant::now();
        let seconds = Duration::from_secs;
        let all = turns.requests.try_acquire_many(ALL_TURNS as u32).unwrap();
        assert!(turns.for_read(Timeouts::default(), start + seconds(900)).await.is_ok());
        let mut write = turns.for_write(Timeouts::default(), 1).boxed();
        assert!(turns.try_for_write(Timeouts::default(), 1).is_none() && (&mut write).now_or_never().is_none());
        assert!((seconds(300)..seconds(310)).contains(&(queue_deadline(start + seconds(900)) - start)));
        drop(all);
        assert!(write.await.is_some());
    }
}
