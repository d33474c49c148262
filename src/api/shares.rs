//! What each connection may have of the node's memory, so that none can take it from the others.
//!
//! - What lasts is *held*: calls, watches, and bytes that wait in a stream. A connection may hold
//!   twice as much as is free, so some is always left (Choudhury and Hahne, *Dynamic Queue Length
//!   Thresholds for Shared-Memory Packet Switches*, 1998). Beyond that, it alone is refused.
//! - What ends by itself waits in a queue: calls for their *turn*, and large requests for the
//!   memory of an *upload*.
//! - A message of etcd's API that its client is still sending or reading is *pending*. That is only
//!   counted, so that the right connection yields in a shortage: see `listener/stalls.rs`.

use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::shares::{self, ALL_PERMITS, permits_for};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep, sleep_until};

/// The permits for turns. Under a limit of n calls, each takes the nth part.
const ALL_TURNS: usize = 1 << 28;
/// Every connection may hold this many bytes, whatever the others do.
const HELD_MIN: usize = 32 << 10;
/// A request of up to this many bytes needs no upload.
pub(super) const SMALL_BYTES: usize = 16 << 10;
/// A request of up to this many bytes waits for no larger one of another connection.
const MEDIUM_BYTES: usize = 256 << 10;
/// While others wait for its memory, an upload may take this long, and [`BYTE_TIME`] for each byte.
const UPLOAD_TIME: Duration = Duration::from_secs(2);
const BYTE_TIME: Duration = Duration::from_micros(4);
/// See [`Pools::wait_for_upload`].
const LONG_WAIT: Duration = Duration::from_secs(5);
const NEWEST_WAITERS: usize = 8;
/// How often an upload that waits for bytes measures how late its task runs.
const LAG_SAMPLE_TIME: Duration = Duration::from_millis(50);

/// What the connections of all nodes in a process share.
#[derive(Debug)]
pub(super) struct Pools {
    pub(super) memory: Gauge,
    held: AtomicUsize,
    connections: AtomicUsize,
    /// For requests of up to [`MEDIUM_BYTES`], and for larger ones.
    uploads: [Semaphore; 2],
    /// For each of those: the one place in its queue for all requests that have waited long.
    long_waiters: [Semaphore; 2],
    /// Has a receiver for each request that waits for `uploads`.
    waiting: watch::Sender<()>,
    begins_to_wait: Notify,
    waits_begun: AtomicUsize,
    /// Notified when an upload is refused for its slowness.
    was_in_the_way: Notify,
    /// The bytes of HTTP/2 that wait for sockets, beyond what each connection has for itself.
    unsent: AtomicUsize,
    /// The memory for wide receive windows.
    pub(super) wide_windows: Semaphore,
}

impl Pools {
    pub(super) fn of(memory: Gauge) -> &'static Pools {
        memory.pool(|| Pools {
            memory,
            held: 0.into(),
            connections: 0.into(),
            uploads: [ALL_PERMITS; 2].map(Semaphore::new),
            long_waiters: [1, 1].map(Semaphore::new),
            waiting: watch::Sender::default(),
            begins_to_wait: Notify::new(),
            waits_begun: 0.into(),
            was_in_the_way: Notify::new(),
            unsent: 0.into(),
            wide_windows: Semaphore::new(ALL_PERMITS),
        })
    }

    /// What the connections may hold together.
    pub(super) fn held_max(&self) -> usize {
        self.memory.share(shares::STREAMS, 1 << 30)
    }

    /// The memory for all large uploads. A request is there twice while it is decoded.
    fn upload_bytes(&self) -> usize {
        self.memory.share(shares::LARGE_UPLOADS, 256 << 20)
    }

    /// The permits of `wide_windows` that a window of `bytes` takes.
    pub(super) fn window_permits(&self, bytes: u32) -> u32 {
        permits_for(bytes as usize, self.held_max() / 2)
    }

    /// Counts `bytes` that wait for a socket, unless they exceed the share for those.
    pub(super) fn borrow_unsent(&self, bytes: usize) -> bool {
        let most = self.memory.share(shares::UNSENT_ANSWERS, 1 << 30);
        let fits = self.unsent.fetch_add(bytes, Relaxed) + bytes <= most;
        if !fits {
            self.return_unsent(bytes);
        }
        fits
    }

    pub(super) fn return_unsent(&self, bytes: usize) {
        self.unsent.fetch_sub(bytes, Relaxed);
    }

    /// Whether the connections hold so much that a new one gets little.
    pub(super) fn are_nearly_used(&self) -> bool {
        self.held.load(Relaxed) > self.held_max() / 4 * 3
    }

    /// Waits for `count` permits of one of the `uploads`. That a client has stalled shows only in
    /// its turn, so thousands of them would block the queue. Once one has, those that have waited
    /// long share one place in it, except for the newest.
    async fn wait_for_upload(&self, kind: usize, count: u32) -> Option<SemaphorePermit<'_>> {
        let _waits = self.waiting.subscribe();
        self.begins_to_wait.notify_waiters();
        let number = self.waits_begun.fetch_add(1, Relaxed);
        let demoted = async {
            sleep(LONG_WAIT).await;
            self.was_in_the_way.notified().await;
            while self.waits_begun.load(Relaxed) - number <= NEWEST_WAITERS {
                self.was_in_the_way.notified().await;
            }
        };
        tokio::select! {
            permit = self.uploads[kind].acquire_many(count) => return permit.ok(),
            () = demoted => {}
        }
        let _place = self.long_waiters[kind].acquire().await;
        self.uploads[kind].acquire_many(count).await.ok()
    }
}

/// The share of one connection.
#[derive(Debug)]
pub(super) struct Share {
    pub(super) pools: &'static Pools,
    held: AtomicUsize,
    pending: AtomicUsize,
    /// The bytes that its HTTP/2 streams have received, and whose window is not given back yet.
    unread: AtomicUsize,
    largest_upload: AtomicUsize,
    /// For reads and for writes, so that no read waits for a write.
    turns: [Semaphore; 2],
    uploads: Arc<Semaphore>,
}

impl Share {
    pub(super) fn new(pools: &'static Pools) -> Share {
        let turns = [(); 2].map(|()| Semaphore::new(ALL_TURNS));
        pools.connections.fetch_add(1, Relaxed);
        let [held, pending, unread, largest_upload] = Default::default();
        Share { pools, held, pending, unread, largest_upload, turns, uploads: Arc::new(Semaphore::new(ALL_PERMITS)) }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.pools.connections.fetch_sub(1, Relaxed);
    }
}

/// The bytes of a pending message, until this is dropped.
pub(super) struct Pending {
    pub(super) share: Arc<Share>,
    bytes: usize,
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.share.pending.fetch_sub(self.bytes, Relaxed);
    }
}

/// Memory that a connection holds, until this is dropped.
pub(super) struct Held {
    share: Arc<Share>,
    bytes: usize,
    unread: usize,
}

/// The memory for one large request, until this is dropped.
#[derive(Debug)]
pub(super) struct Upload {
    pools: &'static Pools,
    pub(super) bytes: usize,
    since: Instant,
    received: AtomicUsize,
    /// How long the connection's task has waited for a CPU, which is not the client's fault.
    lag_ms: AtomicUsize,
    _permits: Option<(OwnedSemaphorePermit, SemaphorePermit<'static>)>,
}

impl Share {
    /// `None` if the connection has more than its share.
    pub(super) fn hold(self: &Arc<Self>, bytes: usize) -> Option<Held> {
        let mut held = Held { share: self.clone(), bytes: 0, unread: 0 };
        held.grow(bytes).then_some(held)
    }

    pub(super) fn pending(self: &Arc<Self>, bytes: usize) -> Pending {
        self.pending.fetch_add(bytes, Relaxed);
        Pending { share: self.clone(), bytes }
    }

    /// By how much its held and pending bytes exceed an equal part of what all may hold.
    pub(super) fn excess(&self) -> usize {
        let fair = HELD_MIN.max(self.pools.held_max() / self.pools.connections.load(Relaxed).max(1));
        (self.held.load(Relaxed) + self.pending.load(Relaxed)).saturating_sub(fair)
    }

    pub(super) fn unread(&self) -> usize {
        self.unread.load(Relaxed)
    }

    /// The size of the largest upload that has begun since the last call.
    pub(super) fn take_largest_upload(&self) -> usize {
        self.largest_upload.swap(0, Relaxed)
    }

    /// Waits until fewer than `most` reads, or writes, of this connection are under way.
    pub(super) async fn turn(&self, writes: bool, most: usize) -> Option<SemaphorePermit<'_>> {
        // Each call may have a chunk of its answer under way.
        let part = (ALL_TURNS / (self.pools.held_max() / (64 << 10)).clamp(1, most)) as u32;
        let turns = &self.turns[usize::from(writes)];
        match turns.try_acquire_many(part) {
            Ok(turn) => Some(turn),
            Err(_) => Box::pin(turns.acquire_many(part)).await.ok(),
        }
    }

    /// Waits for the memory of a request of `bytes`. It is taken whole, since requests that each
    /// had a part could wait for each other.
    pub(super) async fn upload(&self, bytes: usize) -> Upload {
        let own = self.uploads.clone().acquire_many_owned(permits_for(bytes, self.pools.upload_bytes() / 2)).await;
        let (kind, count) = match bytes {
            ..=MEDIUM_BYTES => (0, permits_for(bytes, self.pools.memory.share(shares::MEDIUM_UPLOADS, 128 << 20))),
            _ => (1, permits_for(bytes, self.pools.upload_bytes())),
        };
        let all = match self.pools.uploads[kind].try_acquire_many(count) {
            Ok(permit) => Some(permit),
            Err(_) => self.pools.wait_for_upload(kind, count).await,
        };
        self.largest_upload.fetch_max(bytes, Relaxed);
        let [received, lag_ms] = Default::default();
        Upload { pools: self.pools, bytes, since: Instant::now(), received, lag_ms, _permits: own.ok().zip(all) }
    }
}

impl Upload {
    /// Resolves when others wait for this memory, and the client has been slow to send `received`
    /// bytes.
    pub(super) async fn is_in_the_way(&self, received: usize) {
        // The caller's buffer is empty again while it waits for the end of the stream.
        let received = self.received.fetch_max(received, Relaxed).max(received);
        let due = self.since + UPLOAD_TIME + BYTE_TIME * received as u32;
        while Instant::now() < due + Duration::from_millis(self.lag_ms.load(Relaxed) as u64) {
            let wake = Instant::now() + LAG_SAMPLE_TIME;
            sleep_until(wake).await;
            self.lag_ms.fetch_add(wake.elapsed().as_millis() as usize, Relaxed);
        }
        let begins = self.pools.begins_to_wait.notified();
        if self.pools.waiting.receiver_count() == 0 {
            begins.await;
        }
        self.pools.was_in_the_way.notify_waiters();
    }
}

impl Held {
    /// Returns false, and stays as it is, if the connection would have more than its share.
    pub(super) fn grow(&mut self, bytes: usize) -> bool {
        let own = self.share.held.fetch_add(bytes, Relaxed) + bytes;
        let free = self.share.pools.held_max().saturating_sub(self.share.pools.held.fetch_add(bytes, Relaxed) + bytes);
        self.bytes += bytes;
        let fits = own <= HELD_MIN.max(2 * free);
        if !fits {
            self.shrink(bytes);
        }
        fits
    }

    /// Counts `bytes` that a stream has received, until [`Held::note_read`] or its end.
    pub(super) fn note_unread(&mut self, bytes: usize) {
        self.unread += bytes;
        self.share.unread.fetch_add(bytes, Relaxed);
    }

    pub(super) fn note_read(&mut self, bytes: usize) {
        self.unread -= bytes;
        self.share.unread.fetch_sub(bytes, Relaxed);
    }

    pub(super) fn shrink(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.share.held.fetch_sub(bytes, Relaxed);
        self.share.pools.held.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.shrink(self.bytes);
        self.note_read(self.unread);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_connection_that_holds_all_it_may_leaves_a_share_to_each_later_one() {
        let pools = Pools::of(Gauge::new(Some(1 << 30)));
        let fill = |share: &Arc<Share>| Vec::from_iter(std::iter::from_fn(|| share.hold(4096)));
        let all = [(); 20].map(|()| fill(&Arc::new(Share::new(pools))));
        let bytes = all.each_ref().map(|held| 4096 * held.len());
        assert!((bytes[0] * 3 / 2).abs_diff(pools.held_max()) < 1 << 20 && bytes[1] > bytes[0] / 4, "{bytes:?}");
        assert_eq!(bytes[19], HELD_MIN);
        drop(all);
        assert!(Arc::new(Share::new(pools)).hold(pools.held_max() / 2).is_some(), "it is given back");
    }

    #[tokio::test]
    async fn the_uploads_of_a_connection_wait_for_each_other_and_leave_memory_to_others() {
        let pools = Pools::of(Gauge::new(Some(1 << 30)));
        let busy = Share::new(pools);
        let other = Share::new(pools);
        let first = busy.upload(pools.upload_bytes() / 2).await;
        assert!(busy.upload(1).now_or_never().is_none() && other.upload(1 << 20).now_or_never().is_some());
        drop(first);
        assert!(busy.upload(1).now_or_never().is_some());
    }
}
