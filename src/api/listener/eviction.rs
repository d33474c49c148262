//! Chooses a connection to evict when all `connections_max` permits are taken, and the calls to end
//! when memory is short.
//!
//! A connection may be evicted once it has spent [`UNUSED_TIME_BEFORE_EVICTION`] in one of these
//! states:
//!
//! - It is idle: nothing arrives, and no request is being answered.
//! - A read request is pending, and the client has half-closed the connection. Usually that client
//!   has died. If the client is in fact still waiting for the response, it gets an error.
//!
//! If there is no such connection, stalled clients of etcd's API are evicted, in the order of
//! [`EvictionRank`].

use super::load::{ClientIdentity, ClosedConnectionTotals, LoadCounters, LoadTotals};
use super::stalls::{EvictionRank, StallTracker};
use crate::api::shares::{ConnectionMemoryShare, MemoryPools};
use parking_lot::{Mutex, MutexGuard};
use paxos_runtime::telemetry::log_throttle;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A connection must have been unused for at least this long before it may be evicted as idle.
const UNUSED_TIME_BEFORE_EVICTION: Duration = Duration::from_secs(1);
/// How long the list of eviction candidates is reused. Building it examines every connection.
const CANDIDATE_SEARCH_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of eviction candidates that one search collects.
const EVICTION_CANDIDATES_MAX: usize = 256;

/// Tracks what a connection is doing, to decide whether it may be evicted. Only the connection's
/// own task reports activity.
#[derive(Debug)]
pub(in crate::api) struct ConnectionActivity {
    /// The reference time for the millisecond timestamp in the field `unused_since_ms`.
    start: Instant,
    /// When the connection became unused, in milliseconds since `start`. 0 while it is in use.
    unused_since_ms: AtomicU64,
    /// Whether a request is being answered.
    answering: AtomicBool,
    /// Whether the request that is being answered is a read.
    is_read_request: AtomicBool,
    /// Whether the request that is being answered is canceled if the client closes its sending side
    /// of the connection.
    ends_at_half_close: AtomicBool,
    /// Whether the connection was asked to close, and has not done so yet.
    is_close_requested: AtomicBool,
    /// Asks the connection to close if it is still unused.
    close_if_unused: Notify,
    /// Forces the connection to close, even if it is in use.
    pub(super) force_close: Notify,
    pub(in crate::api) stalls: StallTracker,
    pub(in crate::api) load: LoadCounters,
    all: Weak<OpenConnections>,
}

impl ConnectionActivity {
    /// Returns the cumulative load of each client of this node, over both open and closed
    /// connections.
    pub(in crate::api) fn load_of_all_clients(&self) -> BTreeMap<ClientIdentity, LoadTotals> {
        let Some(all) = self.all.upgrade() else { return BTreeMap::new() };
        let table = all.lock_table();
        let mut clients = table.closed.totals();
        let open = Vec::from_iter(table.open.values().cloned());
        drop(table);
        for activity in open {
            let totals = clients.entry(activity.load.client_identity()).or_default();
            totals.connections += 1;
            activity.load.add_to_totals(totals);
        }
        clients
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX).max(1)
    }

    /// Records that a request has arrived. `is_read` means that the request changes nothing.
    pub(in crate::api) fn record_request_started(&self, is_read: bool) {
        self.unused_since_ms.store(0, Relaxed);
        self.is_read_request.store(is_read, Relaxed);
        self.ends_at_half_close.store(false, Relaxed);
        self.answering.store(true, Relaxed);
    }

    /// Makes the current request fail if the client closes its sending side of the connection
    /// before the request is answered.
    pub(in crate::api) fn abort_request_on_half_close(&self) {
        self.ends_at_half_close.store(true, Relaxed);
    }

    /// Records that the response is ready to be sent.
    pub(in crate::api) fn record_response_ready(&self) {
        self.unused_since_ms.store(0, Relaxed);
        self.answering.store(false, Relaxed);
    }

    /// Whether a request is being answered.
    pub(in crate::api) fn has_request_in_flight(&self) -> bool {
        self.answering.load(Relaxed)
    }

    /// Records that the server has tried to send response data. `is_blocked` means that the socket
    /// write is waiting for the client to read.
    pub(super) fn record_send_attempt(&self, is_blocked: bool) {
        if !self.has_request_in_flight() {
            self.unused_since_ms.store(if is_blocked { 0 } else { self.now_ms() }, Relaxed);
        }
    }

    /// Records that bytes have arrived from the client, so the connection is no longer idle.
    pub(super) fn record_bytes_received(&self) {
        if !self.has_request_in_flight() {
            self.unused_since_ms.store(0, Relaxed);
        }
    }

    /// Records that there is nothing to read and nothing to send.
    pub(super) fn record_idle(&self) {
        if !self.has_request_in_flight() {
            self.mark_unused();
        }
    }

    /// Records that the client has closed its sending side of the connection. Returns whether the
    /// current request must be canceled as a result.
    pub(super) fn record_client_half_close(&self) -> bool {
        if self.has_request_in_flight() && self.is_read_request.load(Relaxed) {
            self.mark_unused();
        }
        self.ends_at_half_close.load(Relaxed)
    }

    fn mark_unused(&self) {
        if self.unused_since_ms.load(Relaxed) == 0 {
            self.unused_since_ms.store(self.now_ms(), Relaxed);
        }
    }

    /// Returns how long the connection has been unused, in milliseconds, or `None` if it may not be
    /// evicted as unused.
    fn unused_ms_if_evictable(&self) -> Option<u64> {
        let since = self.unused_since_ms.load(Relaxed);
        let unused_ms_if_evictable = self.now_ms().saturating_sub(since);
        (since > 0
            && u128::from(unused_ms_if_evictable) >= UNUSED_TIME_BEFORE_EVICTION.as_millis()
            && !self.stalls.has_long_lived_call())
        .then_some(unused_ms_if_evictable)
    }

    fn eviction_rank(&self) -> Option<EvictionRank> {
        self.unused_ms_if_evictable()
            .map(EvictionRank::Unused)
            .or_else(|| self.stalls.eviction_rank())
            .filter(|_| !self.is_close_requested.load(Relaxed))
    }

    fn request_close(&self, rank: EvictionRank) {
        self.is_close_requested.store(true, Relaxed);
        if matches!(rank, EvictionRank::Unused(_)) { &self.close_if_unused } else { &self.force_close }.notify_one();
    }

    /// Resolves when the connection is unused and must close, to make way for a new client or to
    /// free memory.
    pub(in crate::api) async fn wait_until_evicted(&self) {
        loop {
            self.close_if_unused.notified().await;
            // The connection may have been used again since it was chosen for eviction.
            if self.unused_ms_if_evictable().is_some() {
                return;
            }
            self.is_close_requested.store(false, Relaxed);
        }
    }
}

/// The set of all open client connections, from which connections are chosen for eviction.
#[derive(Debug)]
pub(super) struct OpenConnections {
    pub(super) pools: &'static MemoryPools,
    start: Instant,
    table: Mutex<ConnectionTable>,
}

#[derive(Debug, Default)]
struct ConnectionTable {
    last_connection_number: u64,
    open: BTreeMap<u64, Arc<ConnectionActivity>>,
    /// The eviction candidates from the last search, as keys of `open`, with the best candidate
    /// last. Some may have closed since.
    candidates: Vec<u64>,
    last_search: Option<Instant>,
    closed: ClosedConnectionTotals,
}

impl ConnectionTable {
    /// Returns the connections that may be evicted, with the best candidate last.
    fn ranked_candidates(&self) -> Vec<(EvictionRank, u64)> {
        let mut all = Vec::from_iter(self.open.iter().filter_map(|(number, it)| Some((it.eviction_rank()?, *number))));
        all.sort_unstable();
        all
    }

    fn refresh_candidates(&mut self) {
        let mut all = self.ranked_candidates();
        self.candidates = all
            .split_off(all.len().saturating_sub(EVICTION_CANDIDATES_MAX))
            .into_iter()
            .map(|(_, number)| number)
            .collect();
        self.last_search = Some(Instant::now());
    }

    /// Asks the best remaining candidate that is still evictable to close. Returns false if there
    /// is none.
    fn evict_next_candidate(&mut self) -> bool {
        while let Some(number) = self.candidates.pop() {
            if let Some(activity) = self.open.get(&number)
                && let Some(rank) = activity.eviction_rank()
            {
                activity.request_close(rank);
                return true;
            }
        }
        false
    }
}

/// Keeps a connection in [`OpenConnections`], where it can be evicted, until this value is dropped.
pub(super) struct TrackedConnection {
    connections: Arc<OpenConnections>,
    number: u64,
    pub(super) activity: Arc<ConnectionActivity>,
}

impl TrackedConnection {
    /// Excludes the connection from eviction. Call this for a connection beyond `connections_max`,
    /// since evicting it would not make way for a new client.
    pub(super) fn exclude_from_eviction(&self) {
        self.connections.lock_table().open.remove(&self.number);
    }
}

impl Drop for TrackedConnection {
    fn drop(&mut self) {
        let mut table = self.connections.lock_table();
        table.open.remove(&self.number);
        table.closed.add(&self.activity.load);
    }
}

impl OpenConnections {
    /// Creates an empty set of connections. Times are counted from `start`.
    pub(super) fn new(pools: &'static MemoryPools, start: Instant) -> Arc<OpenConnections> {
        Arc::new(OpenConnections { pools, start, table: Mutex::default() })
    }

    fn lock_table(&self) -> MutexGuard<'_, ConnectionTable> {
        self.table.lock()
    }

    /// Starts tracking a new connection from the client address `host`.
    pub(super) fn register(self: &Arc<Self>, host: IpAddr) -> TrackedConnection {
        let activity = Arc::new(ConnectionActivity {
            start: self.start,
            unused_since_ms: AtomicU64::new(0),
            answering: AtomicBool::new(false),
            is_read_request: AtomicBool::new(false),
            ends_at_half_close: AtomicBool::new(false),
            is_close_requested: AtomicBool::new(false),
            close_if_unused: Notify::new(),
            force_close: Notify::new(),
            stalls: StallTracker::new(ConnectionMemoryShare::new(self.pools)),
            load: LoadCounters::new(host),
            all: Arc::downgrade(self),
        });
        let mut table = self.lock_table();
        table.last_connection_number += 1;
        let number = table.last_connection_number;
        table.open.insert(number, activity.clone());
        TrackedConnection { connections: self.clone(), number, activity }
    }

    /// Frees memory by ending the calls of stalled clients and closing unused connections. If
    /// `evict_all` is false, only some of the stalled clients are affected, so call this repeatedly
    /// while the shortage lasts.
    pub(super) fn evict_to_free_memory(&self, evict_all: bool) {
        let table = self.lock_table();
        let mut ranked_candidates = table.ranked_candidates();
        // Normally evict a connection only if it exceeds its fair share of memory. If the memory
        // pools are nearly full, evict smaller ones too, because many small connections can fill
        // the pools together.
        let least = EvictionRank::Stalled(usize::from(!evict_all && !self.pools.are_nearly_full()));
        ranked_candidates.retain(|(rank, number)| *rank >= least && table.open[number].stalls.uses_etcd_api());
        let count_below = |rank| ranked_candidates.partition_point(|(other, _)| *other < rank);
        let authorized = count_below(EvictionRank::Unauthorized);
        let stalled = count_below(EvictionRank::Unused(0));
        let spared = match () {
            // No client is stalled. Closing only the unused connections is pointless, because their
            // clients would reconnect.
            () if stalled == 0 => return,
            () if evict_all => 0,
            // Evict the stalled clients that were never authorized first. If there are none, evict
            // an eighth of the authorized stalled clients.
            () if authorized < stalled => authorized,
            () => authorized - authorized.div_ceil(8),
        };
        for (rank, number) in ranked_candidates[spared..].iter().rev() {
            match rank {
                EvictionRank::Unused(_) => table.open[number].request_close(*rank),
                _ => table.open[number].stalls.end_stalled_calls(),
            }
        }
        log_throttle::warn(
            "calls of stalled clients are ended",
            "stalled",
            "the node is short of memory, so it ends stalled calls to free their memory",
        );
    }

    /// Asks the connection with the highest [`EvictionRank`] to close, to make way for a new
    /// client. Returns false if no connection may be evicted.
    pub(super) fn evict_one_connection(&self) -> bool {
        let mut table = self.lock_table();
        if table.last_search.is_none_or(|at| at.elapsed() >= CANDIDATE_SEARCH_INTERVAL) {
            table.refresh_candidates();
        }
        table.evict_next_candidate()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Makes an unused connection appear to have been unused for `seconds` longer.
    fn add_unused_time(registration: &TrackedConnection, seconds: u64) {
        let since = registration.activity.unused_since_ms.load(Relaxed);
        registration.activity.unused_since_ms.store(since.saturating_sub(1000 * seconds), Relaxed);
    }

    #[test]
    fn the_connection_that_was_unused_longest_is_evicted_first() {
        let connections = OpenConnections::new(
            MemoryPools::shared_for_memory_gauge(Default::default()),
            Instant::now().checked_sub(MINUTE).expect("the monotonic clock started over a minute ago"),
        );
        let search_again = || connections.lock_table().last_search = None;
        let [idle, later, polls, writes, busy] = [(); 5].map(|()| connections.register([127, 0, 0, 1].into()));
        polls.activity.record_request_started(true);
        writes.activity.record_request_started(false);
        busy.activity.record_request_started(true);
        for registration in [&idle, &later, &polls, &writes, &busy] {
            registration.activity.record_idle();
        }
        for registration in [&polls, &writes] {
            registration.activity.record_client_half_close();
        }
        assert!(!connections.evict_one_connection(), "all connections were used too recently to be evicted");
        for (registration, seconds) in [(&idle, 9), (&polls, 8), (&later, 7), (&writes, 6), (&busy, 5)] {
            add_unused_time(registration, seconds);
        }
        connections.lock_table().last_search = Some(Instant::now() + MINUTE);
        assert!(!connections.evict_one_connection(), "the previous search found no candidate, and is still recent");
        search_again();
        assert!(connections.evict_one_connection() && idle.activity.wait_until_evicted().now_or_never().is_some());
        assert!(connections.evict_one_connection() && polls.activity.wait_until_evicted().now_or_never().is_some());
        assert!(connections.evict_one_connection());
        later.activity.record_request_started(true);
        assert!(later.activity.wait_until_evicted().now_or_never().is_none(), "a new request cancels the eviction");
        search_again();
        assert!(!connections.evict_one_connection(), "two connections are already closing, and three are in use");
        drop((idle, polls));
        assert_eq!(connections.lock_table().open.len(), 3);
    }

    #[test]
    fn a_closed_connection_is_not_evicted() {
        let connections = OpenConnections::new(
            MemoryPools::shared_for_memory_gauge(Default::default()),
            Instant::now().checked_sub(MINUTE).expect("the monotonic clock started over a minute ago"),
        );
        let [first, ended, sending] = [(); 3].map(|()| connections.register([127, 0, 0, 1].into()));
        for (registration, seconds) in [(&first, 9), (&ended, 8)] {
            registration.activity.record_idle();
            add_unused_time(registration, seconds);
        }
        assert!(connections.evict_one_connection(), "two idle connections can be evicted");
        drop(ended);
        assert!(!connections.evict_one_connection(), "the only remaining candidate has already closed");
        // A slow reader's connection counts as in use until the whole response is sent.
        sending.activity.record_request_started(true);
        sending.activity.record_response_ready();
        sending.activity.record_send_attempt(true);
        add_unused_time(&sending, 7);
        connections.lock_table().last_search = None;
        assert!(!connections.evict_one_connection());
        sending.activity.record_send_attempt(false);
        add_unused_time(&sending, 7);
        connections.lock_table().last_search = None;
        assert!(connections.evict_one_connection());
    }
}
