//! A limit of connections that changes with the memory quota.
//!
//! A connection may last for days, so it cannot take a fraction of a fixed number of permits, as
//! [`shares::permits_for`] gives it. Each takes one permit, and the number of permits changes.

use super::{Gauge, shares};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Semaphore;

/// About what an idle connection takes of memory, in bytes.
const CONNECTION_BYTES: usize = 32 << 10;
/// This many connections are accepted whatever the memory.
pub const CONNECTIONS_MIN: usize = 1024;

/// How many connections of clients a node accepts.
#[derive(Clone, Copy)]
pub struct ConnectionLimit {
    most: usize,
    /// The memory, and the number of nodes that divide it.
    shared_memory: Option<(Gauge, usize)>,
}

impl ConnectionLimit {
    /// A limit that does not follow the memory.
    pub fn fixed(most: usize) -> ConnectionLimit {
        ConnectionLimit { most, shared_memory: None }
    }

    /// A limit that also yields to the share of `memory` that each of these `nodes` has.
    pub(crate) fn within(most: usize, memory: Gauge, nodes: usize) -> ConnectionLimit {
        ConnectionLimit { most, shared_memory: Some((memory, nodes)) }
    }

    /// The limit under the present quota.
    pub fn current(self) -> usize {
        let Some((memory, nodes)) = self.shared_memory else { return self.most };
        let by_memory = memory.share(shares::CONNECTIONS, usize::MAX) / CONNECTION_BYTES / nodes;
        self.most.min(by_memory.max(CONNECTIONS_MIN))
    }
}

/// One permit for each connection.
pub struct ConnectionPermits {
    free: Arc<Semaphore>,
    /// The permits that are free or in use.
    total: Mutex<usize>,
}

impl Default for ConnectionPermits {
    fn default() -> ConnectionPermits {
        ConnectionPermits { free: Arc::new(Semaphore::new(0)), total: Mutex::new(0) }
    }
}

impl ConnectionPermits {
    /// The permits that are free under a limit of `most`. Connections above it stay open, and later
    /// calls withdraw their permits.
    pub fn free_under(&self, most: usize) -> Arc<Semaphore> {
        let mut total = self.total.lock().unwrap_or_else(PoisonError::into_inner);
        if *total < most {
            self.free.add_permits(most - *total);
            *total = most;
        } else {
            *total -= self.free.forget_permits(*total - most);
        }
        self.free.clone()
    }

    /// Resolves when the last connection has ended.
    pub async fn until_all_free(self) {
        let total = self.total.into_inner().unwrap_or_else(PoisonError::into_inner);
        let _ = self.free.acquire_many(u32::try_from(total).expect("the configuration bounds it")).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_lower_limit_closes_no_connection_and_admits_none_until_enough_have_ended() {
        let permits = ConnectionPermits::default();
        let connect = |most| permits.free_under(most).try_acquire_owned().ok();
        let mut open = Vec::from_iter(std::iter::from_fn(|| connect(4)));
        assert_eq!(open.len(), 4);
        open.truncate(2);
        assert!(connect(2).is_none());
        open.truncate(1);
        assert!(connect(2).is_some());
        open.extend(std::iter::from_fn(|| connect(6)));
        assert_eq!(open.len(), 6);
        assert!(connect(2).is_none());
        drop(open);
        assert!(permits.until_all_free().now_or_never().is_some());
    }
}
