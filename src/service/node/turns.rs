//! Lets requests wait for the node loop, in the order of their arrival, where it would refuse them.

use crate::service::request::Error;
use paxos_runtime::memory;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

/// The most requests in the node loop. The rest of the default `requests_max` is for what keeps the
/// cluster alive: renewals, the operator, and the node's own commands.
const REQUESTS_MAX: usize = 3072;
/// The most bytes of large requests in the node loop.
const BYTES_MAX: usize = 16 << 20;
/// A request of up to so many bytes waits for no large one.
const SMALL_BYTES: usize = 8 << 10;

pub(crate) struct Turns {
    requests: Semaphore,
    bytes: Semaphore,
    bytes_max: usize,
}

/// The turn of one request, until it is dropped.
pub(crate) type Turn<'a> = (SemaphorePermit<'a>, Option<SemaphorePermit<'a>>);

impl Default for Turns {
    fn default() -> Turns {
        let bytes_max = memory::part(64, BYTES_MAX);
        Turns { requests: Semaphore::new(REQUESTS_MAX), bytes: Semaphore::new(bytes_max), bytes_max }
    }
}

async fn take(free: &Semaphore, count: usize, deadline: Instant) -> Result<SemaphorePermit<'_>, Error> {
    if let Ok(permit) = free.try_acquire_many(count as u32) {
        return Ok(permit);
    }
    let permit = Box::pin(timeout_at(deadline, free.acquire_many(count as u32))).await;
    permit.ok().and_then(Result::ok).ok_or_else(Error::overloaded)
}

impl Turns {
    /// Waits for the turn of a request of `bytes`.
    pub(crate) async fn wait(&self, bytes: usize, deadline: Instant) -> Result<Turn<'_>, Error> {
        let large = match bytes {
            ..=SMALL_BYTES => None,
            _ => Some(take(&self.bytes, bytes.min(self.bytes_max), deadline).await?),
        };
        Ok((take(&self.requests, 1, deadline).await?, large))
    }
}
