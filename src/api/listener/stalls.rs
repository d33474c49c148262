//! Decides which stalled clients of etcd's API are evicted when memory or connections are short.
//!
//! A client is *stalled* if the node has been waiting too long for it to send a request or to read
//! a response. Unless there is a shortage, a client may stay stalled indefinitely, as in etcd.

use crate::api::shares::ConnectionMemoryShare;
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::MemoryPressure;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

/// A client counts as stalled once the node has waited this long for it to send a request or to
/// read a response.
const STALL_THRESHOLD: Duration = Duration::from_secs(2);
/// While the node's memory is nearly exhausted, a client counts as stalled after this shorter time
/// instead of [`STALL_THRESHOLD`].
const STALL_THRESHOLD_WHEN_MEMORY_EXHAUSTED: Duration = Duration::from_millis(250);

/// The priority of a connection for eviction. The connection with the greatest rank is evicted
/// first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EvictionRank {
    /// The client has stopped sending or reading. The value is the number of bytes by which its
    /// connection exceeds its fair share of memory.
    Stalled(usize),
    /// The client has stopped sending or reading, and none of its calls was ever authorized.
    Unauthorized,
    /// The connection has had no call for this many milliseconds.
    Unused(u64),
}

/// Tracks which etcd API calls on one connection are stalled (waiting too long for the client), and
/// whether the connection has a long-lived call such as a watch.
#[derive(Debug)]
pub(in crate::api) struct StallTracker {
    pub(in crate::api) share: Arc<ConnectionMemoryShare>,
    uses_etcd_api: AtomicBool,
    is_authorized: AtomicBool,
    /// Each stalled call holds a receiver. Sending a value ends all these calls.
    stalled_calls: watch::Sender<()>,
    /// Each [`LongLivedMarker`] holds a clone, so the reference count gives the number of
    /// long-lived calls.
    long_lived_calls: Arc<()>,
}

/// Marks a connection as carrying an authorized watch, lock or lease stream. Such a connection is
/// never evicted unless it uses more than its fair share of memory.
pub(in crate::api) struct LongLivedMarker(#[allow(dead_code, reason = "it is only counted")] Arc<()>);

/// Resolves when a client counts as stalled, given that the node began to wait for it at `since`.
pub(super) async fn wait_until_client_stalled(memory: Gauge, since: Instant) {
    sleep_until(since + STALL_THRESHOLD_WHEN_MEMORY_EXHAUSTED).await;
    let _ =
        timeout_at(since + STALL_THRESHOLD, memory.wait_for_pressure(|pressure| pressure == MemoryPressure::Exhausted))
            .await;
}

impl StallTracker {
    pub(super) fn new(share: ConnectionMemoryShare) -> StallTracker {
        StallTracker {
            share: share.into(),
            uses_etcd_api: AtomicBool::new(false),
            is_authorized: AtomicBool::new(false),
            stalled_calls: watch::Sender::default(),
            long_lived_calls: Arc::new(()),
        }
    }

    /// Whether the connection uses etcd's API. If so, the timeouts of the native HTTP API do not
    /// apply, and a stalled client is dropped only when memory or connections are short.
    pub(in crate::api) fn uses_etcd_api(&self) -> bool {
        self.uses_etcd_api.load(Relaxed)
    }

    pub(in crate::api) fn set_uses_etcd_api(&self, uses_etcd_api: bool) {
        self.uses_etcd_api.store(uses_etcd_api, Relaxed);
    }

    pub(in crate::api) fn is_authorized(&self) -> bool {
        self.is_authorized.load(Relaxed)
    }

    pub(in crate::api) fn mark_authorized(&self) {
        self.is_authorized.store(true, Relaxed);
    }

    pub(in crate::api) fn mark_long_lived(&self) -> LongLivedMarker {
        LongLivedMarker(self.long_lived_calls.clone())
    }

    pub(super) fn has_long_lived_call(&self) -> bool {
        self.is_authorized() && Arc::strong_count(&self.long_lived_calls) > 1
    }

    /// Resolves when a call that has been waiting for its client since `since` must end, because
    /// the node is short of memory or connections.
    pub(in crate::api) async fn wait_until_call_evicted(&self, since: Instant) {
        wait_until_client_stalled(self.share.pools.memory, since).await;
        let _ = self.stalled_calls.subscribe().changed().await;
    }

    /// Returns this connection's priority for eviction, or `None` if none of its calls may be
    /// ended.
    pub(super) fn eviction_rank(&self) -> Option<EvictionRank> {
        match self.share.bytes_over_fair_share() {
            _ if self.stalled_calls.receiver_count() == 0 => None,
            _ if !self.is_authorized() => Some(EvictionRank::Unauthorized),
            0 if self.has_long_lived_call() => None,
            bytes_over_fair_share => Some(EvictionRank::Stalled(bytes_over_fair_share)),
        }
    }

    /// Ends this connection's calls that have waited too long for the client.
    pub(super) fn end_stalled_calls(&self) {
        self.stalled_calls.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stalled_connections_are_evictable_and_long_lived_calls_only_beyond_their_share() {
        let stalls = StallTracker::new(ConnectionMemoryShare::new(
            crate::api::shares::MemoryPools::shared_for_memory_gauge(Default::default()),
        ));
        assert_eq!(stalls.eviction_rank(), None);
        let _stall = stalls.stalled_calls.subscribe();
        assert_eq!(stalls.eviction_rank(), Some(EvictionRank::Unauthorized));
        stalls.mark_authorized();
        assert_eq!(stalls.eviction_rank(), Some(EvictionRank::Stalled(0)));
        let _watch = (stalls.mark_long_lived(), stalls.share.track_pending_message(1000));
        assert_eq!(stalls.eviction_rank(), None);
        let _large = stalls.share.track_pending_message(2 << 30);
        assert!(
            stalls.eviction_rank() > Some(EvictionRank::Stalled(1 << 30))
                && stalls.eviction_rank() < Some(EvictionRank::Unauthorized)
        );
    }
}
