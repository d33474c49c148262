//! Prevents a slow client from keeping an old version of the store in memory.
//!
//! A large response is generated from one version of the store as the client reads it. This costs
//! no extra memory until a compaction discards data that this version still references. At that
//! point, the rest of the response is copied into the connection's memory share, and the version is
//! released. If the rest does not fit, and the client reads nothing for
//! [`CLIENT_READ_STALL_TIMEOUT`], the response is aborted.

use crate::api::body::{CHUNK_BYTES, ChunkSource, ResponseBody, SourceChunk};
use crate::api::shares::{ConnectionMemoryShare, MemoryReservation};
use crate::service::{MemoryHeldByResponse, Service};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use paxos_runtime::host;
use paxos_runtime::memory::MemoryPressure;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

/// How often the node checks whether a partly sent response keeps compacted data in memory, and
/// whether its client is still reading.
const SLOW_READER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A response that keeps compacted data in memory may be aborted once its client has read nothing
/// for this long.
pub(super) const CLIENT_READ_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// While memory is plentiful, a response may keep this many bytes of compacted data in memory.
const RETAINED_COMPACTED_BYTES_MAX: u64 = 16 << 20;

/// The unsent remainder of a response. The connection takes chunks from it, while the task that
/// runs [`free_response_memory_if_needed`] may copy or discard it.
struct SharedUnreadResponse(Mutex<UnreadResponse>);

struct UnreadResponse {
    copied_chunks: VecDeque<Bytes>,
    /// The part of the response that follows `copied_chunks`. `None` if the response was aborted.
    rest: Option<ResponseBody>,
    /// The total length of `copied_chunks` and `rest`.
    bytes: usize,
    reservation: Option<MemoryReservation>,
    last_read_at: Instant,
}

impl SharedUnreadResponse {
    fn lock(&self) -> MutexGuard<'_, UnreadResponse> {
        self.0.lock()
    }

    /// Moves one chunk from `rest` to `copied_chunks`. Returns false if no chunk was left.
    fn copy_chunk(&self) -> bool {
        let UnreadResponse { copied_chunks, rest, .. } = &mut *self.lock();
        let chunk = rest.as_mut().filter(|rest| !rest.is_empty()).map(|rest| rest.next_chunk(CHUNK_BYTES));
        // Copy into a buffer of the exact size, since the chunk's own may be twice as large as its
        // content.
        chunk.map(|chunk| copied_chunks.push_back(Bytes::copy_from_slice(&chunk))).is_some()
    }
}

impl ChunkSource for SharedUnreadResponse {
    fn next_chunk(&self, wanted: usize) -> SourceChunk {
        let UnreadResponse { copied_chunks, rest: Some(rest), bytes, last_read_at, .. } = &mut *self.lock() else {
            return SourceChunk { bytes: Bytes::new(), has_more: true };
        };
        let chunk = copied_chunks.pop_front().unwrap_or_else(|| rest.next_chunk(wanted));
        *bytes = bytes.saturating_sub(chunk.len());
        *last_read_at = Instant::now();
        SourceChunk { bytes: chunk, has_more: !(copied_chunks.is_empty() && rest.is_empty()) }
    }

    fn is_aborted(&self) -> bool {
        self.lock().rest.is_none()
    }
}

/// Waits until compactions since the start of this call have discarded a significant amount of the
/// store's history. A response that was begun before would keep that data in memory. Also returns
/// as soon as the periodically called `should_stop` returns true.
pub(super) async fn wait_for_large_compaction(service: &Service, should_stop: impl Fn() -> bool) {
    let mut before = service.store_summary().await;
    loop {
        sleep(SLOW_READER_CHECK_INTERVAL).await;
        let pinned = service.store_summary().await.map_or(0, |now| {
            let then = *before.get_or_insert(now);
            if now.compacted > then.revision {
                then.history_bytes + then.key_bytes
            } else {
                then.history_bytes.saturating_sub(now.history_bytes)
            }
        });
        let allowed_bytes =
            || if service.memory_gauge().pressure() == MemoryPressure::Low { RETAINED_COMPACTED_BYTES_MAX } else { 0 };
        if should_stop() || pinned > allowed_bytes() {
            return;
        }
    }
}

/// Wraps `body` so that a slow client cannot make it hold an old version of the store indefinitely,
/// and counts it towards the connection's memory use. `bytes` is the approximate length of `body`.
pub(super) fn guard_against_slow_reader(
    mut body: ResponseBody,
    bytes: usize,
    service: &Arc<Service>,
    share: &Arc<ConnectionMemoryShare>,
) -> ResponseBody {
    if body.is_fully_buffered() {
        return body;
    }
    if let pinned_resource @ (MemoryHeldByResponse::State | MemoryHeldByResponse::SortingMemory) = body.pinned_resource
    {
        let unread = UnreadResponse {
            copied_chunks: VecDeque::new(),
            rest: Some(body),
            bytes,
            reservation: None,
            last_read_at: Instant::now(),
        };
        let response = Arc::new(SharedUnreadResponse(Mutex::new(unread)));
        host::spawn(free_response_memory_if_needed(
            Arc::downgrade(&response),
            pinned_resource,
            service.clone(),
            share.clone(),
        ));
        body = ResponseBody::from_chunk_source(response);
    }
    body.memory = Some(service.memory_gauge());
    body.pending = Some(share.track_pending_message(bytes).into());
    body
}

/// Waits until `response` keeps too much compacted data in memory, or holds memory for sorting that
/// another request needs. Then releases that memory, either by copying the rest of the response or
/// by aborting the response.
async fn free_response_memory_if_needed(
    response: Weak<SharedUnreadResponse>,
    pinned_resource: MemoryHeldByResponse,
    service: Arc<Service>,
    share: Arc<ConnectionMemoryShare>,
) -> Option<()> {
    let started_at = Instant::now();
    wait_for_large_compaction(&service, || {
        response.strong_count() == 0 || pinned_resource.is_needed_by_other_request(service.memory_gauge())
    })
    .await;
    loop {
        {
            let response = response.upgrade()?;
            let mut unread = response.lock();
            let idle_time = unread.last_read_at.elapsed();
            if idle_time >= SLOW_READER_CHECK_INTERVAL || started_at.elapsed() >= CLIENT_READ_STALL_TIMEOUT {
                unread.reservation = share.reserve(unread.bytes);
            }
            if unread.reservation.is_some() {
                break;
            }
            let timeout = if pinned_resource.is_needed_by_other_request(service.memory_gauge()) {
                SLOW_READER_CHECK_INTERVAL
            } else {
                CLIENT_READ_STALL_TIMEOUT
            };
            if idle_time >= timeout {
                return unread.rest.take().map(drop);
            }
        }
        sleep(SLOW_READER_CHECK_INTERVAL).await;
    }
    while response.upgrade()?.copy_chunk() {
        yield_now().await;
    }
    Some(())
}
