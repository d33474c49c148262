//! Divides the node's memory among client connections, so that no connection can starve the others.
//!
//! - Long-lived memory is *reserved*: for calls, watches, and bytes buffered in a stream. A
//!   connection may reserve up to twice the amount that is still free, so some memory always
//!   remains (Choudhury and Hahne, *Dynamic Queue Length Thresholds for Shared-Memory Packet
//!   Switches*, 1998). Only a connection that exceeds this limit is refused.
//! - Short-lived work waits in a queue: a call waits for a *call permit*, and a large request waits
//!   for the memory for its *upload*.
//! - A message of etcd's API is *pending* while its client is still sending or reading it. Pending
//!   bytes are counted but not limited. The count determines which connection is evicted in a
//!   shortage: see `listener/stalls.rs`.

use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::shares::{self, MEMORY_BUDGET_PERMITS, permits_for_bytes};
use paxos_runtime::node::shared_limits::LimitUse;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep, sleep_until};

/// The total number of permits in a semaphore that limits concurrent calls. To allow n calls at a
/// time, each call takes 1/n of the permits, so n can change without resizing the semaphore.
const CALL_SEMAPHORE_PERMITS: usize = 1 << 28;
/// Every connection may reserve this many bytes, regardless of what the others have reserved.
const GUARANTEED_RESERVATION_BYTES: usize = 32 << 10;
/// A request of up to this many bytes is received without first reserving memory for it with an
/// [`UploadReservation`].
pub(super) const SMALL_REQUEST_BYTES_MAX: usize = 16 << 10;
/// Requests of up to this many bytes wait for memory in a separate queue, so that they never wait
/// behind larger requests of other connections.
const MEDIUM_REQUEST_BYTES_MAX: usize = 256 << 10;
/// The base time that a client has for sending a large request. Each byte received extends the
/// deadline by [`UPLOAD_TIME_PER_BYTE`]. The deadline is enforced only while other requests are
/// waiting for memory.
const UPLOAD_BASE_TIMEOUT: Duration = Duration::from_secs(2);
const UPLOAD_TIME_PER_BYTE: Duration = Duration::from_micros(4);
/// A request that has waited this long for memory may be demoted, which means that newer requests
/// overtake it in the queue. See [`MemoryPools::wait_for_upload_memory`].
const UPLOAD_WAIT_BEFORE_DEMOTION: Duration = Duration::from_secs(5);
/// Among the requests that wait for memory, this many of the newest always keep their place in the
/// queue. See [`MemoryPools::wait_for_upload_memory`].
const NEWEST_UPLOADS_EXEMPT_FROM_DEMOTION: usize = 8;
/// While a large request is being received, the node measures at this interval how late the
/// connection's task is woken, so that the delay is not blamed on the client.
const SCHEDULING_DELAY_SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// The memory pools that all client connections share, across all nodes in this process.
#[derive(Debug)]
pub(super) struct MemoryPools {
    pub(super) memory: Gauge,
    reserved_bytes: AtomicUsize,
    connections: AtomicUsize,
    /// The queue in which requests of up to [`MEDIUM_REQUEST_BYTES_MAX`] bytes wait for the memory
    /// to be received.
    medium_uploads: UploadQueue,
    /// The queue in which requests of more than [`MEDIUM_REQUEST_BYTES_MAX`] bytes wait for the
    /// memory to be received.
    large_uploads: UploadQueue,
    /// Each request that waits for upload memory holds a receiver, so the number of receivers is
    /// the number of waiters.
    upload_waiters: watch::Sender<()>,
    waiter_added: Notify,
    upload_waits_started: AtomicUsize,
    /// Notified when an upload is aborted for being too slow.
    slow_upload_aborted: Notify,
    /// The number of response bytes that all HTTP/2 connections have buffered for sending, not
    /// counting the small amount that each connection may always buffer.
    unsent_bytes: AtomicUsize,
    /// The memory budget of the connections that use large HTTP/2 receive windows. See
    /// `etcd/windows.rs`.
    pub(super) large_window_memory: Semaphore,
}

/// The memory for receiving requests of one size class (medium or large), and the queue of requests
/// that wait for that memory.
#[derive(Debug)]
struct UploadQueue {
    memory: Semaphore,
    /// A request that has lost its place in the queue must take this semaphore's only permit before
    /// it waits for `memory` again. See [`MemoryPools::wait_for_upload_memory`].
    demoted_waiter_slot: Semaphore,
}

impl UploadQueue {
    fn new() -> UploadQueue {
        UploadQueue { memory: Semaphore::new(MEMORY_BUDGET_PERMITS), demoted_waiter_slot: Semaphore::new(1) }
    }
}

impl MemoryPools {
    /// Returns the one set of pools for the process whose memory usage `memory` tracks. Creates the
    /// pools on first use.
    pub(super) fn shared_for_memory_gauge(memory: Gauge) -> &'static MemoryPools {
        memory.get_or_create_shared_pool(|| MemoryPools {
            memory,
            reserved_bytes: 0.into(),
            connections: 0.into(),
            medium_uploads: UploadQueue::new(),
            large_uploads: UploadQueue::new(),
            upload_waiters: watch::Sender::default(),
            waiter_added: Notify::new(),
            upload_waits_started: 0.into(),
            slow_upload_aborted: Notify::new(),
            unsent_bytes: 0.into(),
            large_window_memory: Semaphore::new(MEMORY_BUDGET_PERMITS),
        })
    }

    /// Returns the number of bytes that all connections together may reserve.
    pub(super) fn reservable_bytes(&self) -> usize {
        self.memory.share(shares::STREAMS, 1 << 30)
    }

    /// Returns how much of [`Self::reservable_bytes`] the connections have reserved.
    pub(super) fn reservation_use(&self) -> LimitUse {
        LimitUse::of_count(self.reserved_bytes.load(Relaxed), self.reservable_bytes())
    }

    /// Returns the maximum total size, in bytes, of the large requests that are received at the
    /// same time. They occupy twice that much memory while they are decoded.
    fn large_upload_budget_bytes(&self) -> usize {
        self.memory.share(shares::LARGE_UPLOADS, 256 << 20)
    }

    /// Returns how many permits a connection has to take from the semaphore `large_window_memory`
    /// in order to use an HTTP/2 receive window of `bytes` bytes.
    pub(super) fn permits_for_receive_window(&self, bytes: u32) -> u32 {
        permits_for_bytes(bytes as usize, self.reservable_bytes() / 2)
    }

    /// Reserves `bytes` of the send buffer space that all connections share. Returns false if too
    /// little is left.
    pub(super) fn try_reserve_send_buffer(&self, bytes: usize) -> bool {
        let max = self.memory.share(shares::UNSENT_ANSWERS, 1 << 30);
        let fits = self.unsent_bytes.fetch_add(bytes, Relaxed) + bytes <= max;
        if !fits {
            self.release_send_buffer(bytes);
        }
        fits
    }

    pub(super) fn release_send_buffer(&self, bytes: usize) {
        self.unsent_bytes.fetch_sub(bytes, Relaxed);
    }

    /// Whether connections have reserved more than three quarters of [`Self::reservable_bytes`],
    /// which leaves little for a new connection.
    pub(super) fn are_nearly_full(&self) -> bool {
        self.reserved_bytes.load(Relaxed) > self.reservable_bytes() / 4 * 3
    }

    /// Waits in `queue` until memory for receiving a request is free, and takes `count` permits of
    /// that memory.
    ///
    /// A client that has stopped sending is detected only when its request reaches the front of the
    /// queue and times out, so thousands of such clients would block the queue for a long time.
    /// Once one such client has been detected, the requests that have waited for
    /// [`UPLOAD_WAIT_BEFORE_DEMOTION`] therefore lose their place in the queue, except
    /// for the newest ones. These *demoted* requests rejoin the queue only one at a time.
    async fn wait_for_upload_memory<'a>(&self, queue: &'a UploadQueue, count: u32) -> Option<SemaphorePermit<'a>> {
        let _waits = self.upload_waiters.subscribe();
        self.waiter_added.notify_waiters();
        let number = self.upload_waits_started.fetch_add(1, Relaxed);
        let demoted = async {
            sleep(UPLOAD_WAIT_BEFORE_DEMOTION).await;
            self.slow_upload_aborted.notified().await;
            while self.upload_waits_started.load(Relaxed) - number <= NEWEST_UPLOADS_EXEMPT_FROM_DEMOTION {
                self.slow_upload_aborted.notified().await;
            }
        };
        tokio::select! {
            permit = queue.memory.acquire_many(count) => return permit.ok(),
            () = demoted => {}
        }
        let _place = queue.demoted_waiter_slot.acquire().await;
        queue.memory.acquire_many(count).await.ok()
    }
}

/// The memory accounting and concurrency limits of one connection.
#[derive(Debug)]
pub(super) struct ConnectionMemoryShare {
    pub(super) pools: &'static MemoryPools,
    reserved_bytes: AtomicUsize,
    pending_bytes: AtomicUsize,
    /// The bytes that the connection's HTTP/2 streams have received, but not yet returned to the
    /// client's flow-control window.
    unread_bytes: AtomicUsize,
    largest_upload_bytes: AtomicUsize,
    /// Limits this connection's concurrent read calls. Writes have a separate limit, so that a read
    /// never waits for a write.
    read_permits: Semaphore,
    write_permits: Semaphore,
    /// Limits this connection to half of the memory that the node sets aside for receiving large
    /// requests.
    uploads: Arc<Semaphore>,
}

impl ConnectionMemoryShare {
    pub(super) fn new(pools: &'static MemoryPools) -> ConnectionMemoryShare {
        pools.connections.fetch_add(1, Relaxed);
        ConnectionMemoryShare {
            pools,
            reserved_bytes: 0.into(),
            pending_bytes: 0.into(),
            unread_bytes: 0.into(),
            largest_upload_bytes: 0.into(),
            read_permits: Semaphore::new(CALL_SEMAPHORE_PERMITS),
            write_permits: Semaphore::new(CALL_SEMAPHORE_PERMITS),
            uploads: Arc::new(Semaphore::new(MEMORY_BUDGET_PERMITS)),
        }
    }
}

impl Drop for ConnectionMemoryShare {
    fn drop(&mut self) {
        self.pools.connections.fetch_sub(1, Relaxed);
    }
}

/// Counts a message that the client is still sending or reading towards its connection's memory
/// use, until this guard is dropped.
pub(super) struct PendingMessageGuard {
    pub(super) share: Arc<ConnectionMemoryShare>,
    bytes: usize,
}

impl Drop for PendingMessageGuard {
    fn drop(&mut self) {
        self.share.pending_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

/// Memory reserved by a connection. It is released when this guard is dropped.
pub(super) struct MemoryReservation {
    share: Arc<ConnectionMemoryShare>,
    bytes: usize,
    unread_bytes: usize,
}

/// The memory reserved for one large request. It is released when this guard is dropped.
#[derive(Debug)]
pub(super) struct UploadReservation {
    pools: &'static MemoryPools,
    pub(super) bytes: usize,
    started_at: Instant,
    received: AtomicUsize,
    /// How long the connection's task has waited for a CPU, in milliseconds. The client's deadline
    /// for sending the request is extended by this time.
    scheduling_delay_ms: AtomicUsize,
    _permits: Option<(OwnedSemaphorePermit, SemaphorePermit<'static>)>,
}

impl ConnectionMemoryShare {
    /// Reserves `bytes` of memory for this connection. Returns `None` if the connection would
    /// exceed its limit, which depends on how much memory is still free.
    pub(super) fn reserve(self: &Arc<Self>, bytes: usize) -> Option<MemoryReservation> {
        let mut reservation = MemoryReservation { share: self.clone(), bytes: 0, unread_bytes: 0 };
        reservation.grow(bytes).then_some(reservation)
    }

    /// Adds `bytes` to this connection's memory use until the returned guard is dropped. `bytes` is
    /// the size of a message that the client is still sending or reading.
    pub(super) fn track_pending_message(self: &Arc<Self>, bytes: usize) -> PendingMessageGuard {
        self.pending_bytes.fetch_add(bytes, Relaxed);
        PendingMessageGuard { share: self.clone(), bytes }
    }

    /// Returns the number of bytes by which this connection's reservations and unfinished messages
    /// exceed its fair share. The fair share is [`MemoryPools::reservable_bytes`] divided equally
    /// among all connections.
    pub(super) fn bytes_over_fair_share(&self) -> usize {
        let fair = GUARANTEED_RESERVATION_BYTES
            .max(self.pools.reservable_bytes() / self.pools.connections.load(Relaxed).max(1));
        (self.reserved_bytes.load(Relaxed) + self.pending_bytes.load(Relaxed)).saturating_sub(fair)
    }

    pub(super) fn unread_bytes(&self) -> usize {
        self.unread_bytes.load(Relaxed)
    }

    /// Returns the size in bytes of the largest request that was granted memory since the previous
    /// call of this method, or 0 if there was none.
    pub(super) fn take_largest_upload_bytes(&self) -> usize {
        self.largest_upload_bytes.swap(0, Relaxed)
    }

    /// Waits until this connection has fewer than `max_calls` calls in progress. Reads and writes
    /// are counted separately.
    pub(super) async fn acquire_call_permit(&self, is_write: bool, max_calls: usize) -> Option<SemaphorePermit<'_>> {
        // Each call may buffer a chunk of its response, so the available memory also limits the
        // number of calls.
        let calls_allowed = (self.pools.reservable_bytes() / (64 << 10)).clamp(1, max_calls);
        let part = (CALL_SEMAPHORE_PERMITS / calls_allowed) as u32;
        let semaphore = if is_write { &self.write_permits } else { &self.read_permits };
        match semaphore.try_acquire_many(part) {
            Ok(permit) => Some(permit),
            Err(_) => Box::pin(semaphore.acquire_many(part)).await.ok(),
        }
    }

    /// Waits until memory for a request of `bytes` is available, and reserves it. The memory is
    /// reserved all at once, because requests with partial reservations could deadlock.
    pub(super) async fn reserve_upload(&self, bytes: usize) -> UploadReservation {
        let own = self
            .uploads
            .clone()
            .acquire_many_owned(permits_for_bytes(bytes, self.pools.large_upload_budget_bytes() / 2))
            .await;
        let pools: &'static MemoryPools = self.pools;
        let (queue, count) = match bytes {
            ..=MEDIUM_REQUEST_BYTES_MAX => {
                (&pools.medium_uploads, permits_for_bytes(bytes, pools.memory.share(shares::MEDIUM_UPLOADS, 128 << 20)))
            }
            _ => (&pools.large_uploads, permits_for_bytes(bytes, pools.large_upload_budget_bytes())),
        };
        let all = match queue.memory.try_acquire_many(count) {
            Ok(permit) => Some(permit),
            Err(_) => self.pools.wait_for_upload_memory(queue, count).await,
        };
        self.largest_upload_bytes.fetch_max(bytes, Relaxed);
        UploadReservation {
            pools: self.pools,
            bytes,
            started_at: Instant::now(),
            received: 0.into(),
            scheduling_delay_ms: 0.into(),
            _permits: own.ok().zip(all),
        }
    }
}

impl UploadReservation {
    /// Resolves when this request must be aborted because the client sends it too slowly while
    /// other requests are waiting for memory. `received` is the number of bytes that have arrived
    /// so far; each of them extends the deadline.
    pub(super) async fn wait_until_upload_too_slow(&self, received: usize) {
        // Use the highest value of `received` so far. The caller passes the length of its buffer,
        // which drops to 0 once the message is decoded and only the end of the stream is missing.
        let received = self.received.fetch_max(received, Relaxed).max(received);
        let due = self.started_at + UPLOAD_BASE_TIMEOUT + UPLOAD_TIME_PER_BYTE * received as u32;
        while Instant::now() < due + Duration::from_millis(self.scheduling_delay_ms.load(Relaxed) as u64) {
            let wake = Instant::now() + SCHEDULING_DELAY_SAMPLE_INTERVAL;
            sleep_until(wake).await;
            self.scheduling_delay_ms.fetch_add(wake.elapsed().as_millis() as usize, Relaxed);
        }
        let waiter_added = self.pools.waiter_added.notified();
        if self.pools.upload_waiters.receiver_count() == 0 {
            waiter_added.await;
        }
        self.pools.slow_upload_aborted.notify_waiters();
    }
}

impl MemoryReservation {
    /// Enlarges the reservation by `bytes`. Returns false, and changes nothing, if the connection
    /// would exceed its memory limit.
    pub(super) fn grow(&mut self, bytes: usize) -> bool {
        let own = self.share.reserved_bytes.fetch_add(bytes, Relaxed) + bytes;
        let pool_max = self.share.pools.reservable_bytes();
        let pool_total = self.share.pools.reserved_bytes.fetch_add(bytes, Relaxed) + bytes;
        let free = pool_max.saturating_sub(pool_total);
        self.bytes += bytes;
        let fits = own <= GUARANTEED_RESERVATION_BYTES.max(2 * free);
        if !fits {
            self.shrink(bytes);
        }
        fits
    }

    /// Counts `bytes` as received from the client but not yet consumed by the call, until
    /// [`MemoryReservation::record_bytes_consumed`] is called or the reservation is dropped.
    pub(super) fn record_bytes_received(&mut self, bytes: usize) {
        self.unread_bytes += bytes;
        self.share.unread_bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn record_bytes_consumed(&mut self, bytes: usize) {
        self.unread_bytes -= bytes;
        self.share.unread_bytes.fetch_sub(bytes, Relaxed);
    }

    pub(super) fn shrink(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.share.reserved_bytes.fetch_sub(bytes, Relaxed);
        self.share.pools.reserved_bytes.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.shrink(self.bytes);
        self.record_bytes_consumed(self.unread_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_connection_at_its_memory_limit_leaves_memory_for_later_connections() {
        let pools = MemoryPools::shared_for_memory_gauge(Gauge::new(Some(1 << 30)));
        let fill = |share: &Arc<ConnectionMemoryShare>| Vec::from_iter(std::iter::from_fn(|| share.reserve(4096)));
        let all = [(); 20].map(|()| fill(&Arc::new(ConnectionMemoryShare::new(pools))));
        let bytes = all.each_ref().map(|reservations| 4096 * reservations.len());
        assert!(
            (bytes[0] * 3 / 2).abs_diff(pools.reservable_bytes()) < 1 << 20 && bytes[1] > bytes[0] / 4,
            "{bytes:?}"
        );
        assert_eq!(bytes[19], GUARANTEED_RESERVATION_BYTES);
        drop(all);
        assert!(
            Arc::new(ConnectionMemoryShare::new(pools)).reserve(pools.reservable_bytes() / 2).is_some(),
            "dropped reservations return their memory"
        );
    }

    #[tokio::test]
    async fn the_uploads_of_a_connection_wait_for_each_other_and_leave_memory_to_others() {
        let pools = MemoryPools::shared_for_memory_gauge(Gauge::new(Some(1 << 30)));
        let busy = ConnectionMemoryShare::new(pools);
        let other = ConnectionMemoryShare::new(pools);
        let first = busy.reserve_upload(pools.large_upload_budget_bytes() / 2).await;
        assert!(
            busy.reserve_upload(1).now_or_never().is_none() && other.reserve_upload(1 << 20).now_or_never().is_some()
        );
        drop(first);
        assert!(busy.reserve_upload(1).now_or_never().is_some());
    }
}
