//! Limits the number of client connections in proportion to the memory quota.
//!
//! A request takes permits from a semaphore of fixed size, in proportion to the quota at that
//! moment ([`shares::permits_for_bytes`]). This does not work for connections, which may stay
//! open for days while the quota changes. So each connection takes one permit, and the semaphore is
//! resized when the quota changes.

use super::{Gauge, shares};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The approximate memory use of an idle connection, in bytes.
const MEMORY_BYTES_PER_CONNECTION: usize = 32 << 10;
/// However small the memory quota is, it allows at least this many client connections.
pub const CONNECTIONS_MIN: usize = 1024;

/// The maximum number of client connections that a node accepts.
#[derive(Clone, Copy)]
pub struct ConnectionLimit {
    connections_max: usize,
    /// The memory quota, which may lower the limit below `connections_max`. `None` if the limit
    /// does not depend on memory.
    shared_memory: Option<SharedMemoryQuota>,
}

/// A memory quota, and the number of nodes in this process that share it.
#[derive(Clone, Copy)]
struct SharedMemoryQuota {
    memory: Gauge,
    nodes: usize,
}

impl ConnectionLimit {
    /// Returns a limit that does not depend on the memory quota.
    pub fn fixed(connections_max: usize) -> ConnectionLimit {
        ConnectionLimit { connections_max, shared_memory: None }
    }

    /// Returns a limit of `connections_max` that is lowered if the memory quota is small. The
    /// quota's share for connections is divided among `nodes` nodes.
    pub(crate) fn bounded_by_memory(connections_max: usize, memory: Gauge, nodes: usize) -> ConnectionLimit {
        ConnectionLimit { connections_max, shared_memory: Some(SharedMemoryQuota { memory, nodes }) }
    }

    /// Returns the maximum number of client connections that the current memory quota allows.
    pub fn current(self) -> usize {
        let Some(SharedMemoryQuota { memory, nodes }) = self.shared_memory else { return self.connections_max };
        let by_memory = memory.share(shares::CONNECTIONS, usize::MAX) / MEMORY_BYTES_PER_CONNECTION / nodes;
        self.connections_max.min(by_memory.max(CONNECTIONS_MIN))
    }
}

/// A resizable semaphore with one permit for each connection. Clones share the permits.
#[derive(Clone)]
pub struct ConnectionPermits {
    free: Arc<Semaphore>,
    /// The total number of permits, whether free or in use.
    total: Arc<Mutex<usize>>,
}

impl Default for ConnectionPermits {
    fn default() -> ConnectionPermits {
        ConnectionPermits { free: Arc::new(Semaphore::new(0)), total: Arc::default() }
    }
}

impl ConnectionPermits {
    /// Resizes the semaphore to `connections_max` permits, and returns it. If more connections than
    /// that are open, they stay open, and later calls remove the surplus permits as those
    /// connections close.
    pub fn resize_and_get_semaphore(&self, connections_max: usize) -> Arc<Semaphore> {
        let mut total = self.total.lock();
        if *total < connections_max {
            self.free.add_permits(connections_max - *total);
            *total = connections_max;
        } else {
            *total -= self.free.forget_permits(*total - connections_max);
        }
        self.free.clone()
    }

    /// Returns the number of permits that connections hold.
    pub fn in_use(&self) -> usize {
        let total = self.total.lock();
        total.saturating_sub(self.free.available_permits())
    }

    /// Resolves when the last connection has ended.
    pub async fn wait_until_all_returned(self) {
        // Reset the total, so that the permits which this wait takes do not count as in use.
        let total = std::mem::take(&mut *self.total.lock());
        let _ =
            self.free
                .acquire_many(u32::try_from(total).expect(
                    "the number of connection permits should fit in a u32, because `connections_max` is limited",
                ))
                .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_lower_limit_closes_no_connection_and_admits_none_until_enough_have_ended() {
        let permits = ConnectionPermits::default();
        let connect = |limit| permits.resize_and_get_semaphore(limit).try_acquire_owned().ok();
        let mut open = Vec::from_iter(std::iter::from_fn(|| connect(4)));
        assert_eq!(open.len(), 4);
        open.truncate(2);
        assert!(connect(2).is_none());
        assert_eq!(permits.in_use(), 2);
        open.truncate(1);
        assert!(connect(2).is_some());
        open.extend(std::iter::from_fn(|| connect(6)));
        assert_eq!(open.len(), 6);
        assert!(connect(2).is_none());
        drop(open);
        assert!(permits.wait_until_all_returned().now_or_never().is_some());
    }
}
