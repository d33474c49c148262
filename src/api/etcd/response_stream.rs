//! The sending half of an HTTP/2 stream. It generates the next chunk of a response only when the
//! client's flow-control window allows sending it.

use super::inbox::run_unless_interrupted;
use super::status::{CLIENT_GONE, Status};
use crate::api::body::{CHUNK_BYTES, ResponseBody};
use crate::api::listener::{ConnectionActivity, wait_for_write_timeout};
use crate::api::shares::MemoryPools;
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use hyper::http::{HeaderMap, Response};
use parking_lot::{Mutex, MutexGuard};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use tokio::sync::Semaphore;

/// The number of unsent bytes that a connection may always buffer, across all its streams.
const GUARANTEED_SEND_BUFFER_BYTES: usize = 16 << 10;
/// Maximum number of unsent bytes that a connection may buffer beyond
/// [`GUARANTEED_SEND_BUFFER_BYTES`]. They are taken from a budget that all connections share.
const BORROWED_SEND_BUFFER_BYTES_MAX: usize = 256 << 10;

/// Limits the unsent bytes that `h2` buffers for a connection. Flow control is not enough, because
/// a client can grant a huge window and then read nothing.
pub(super) struct SendBufferBudget {
    shared: &'static MemoryPools,
    guaranteed_bytes_free: Semaphore,
    guaranteed_bytes_used: AtomicUsize,
    borrowed_bytes: AtomicUsize,
}

impl SendBufferBudget {
    pub(super) fn new(shared: &'static MemoryPools) -> SendBufferBudget {
        SendBufferBudget {
            shared,
            guaranteed_bytes_free: Semaphore::new(GUARANTEED_SEND_BUFFER_BYTES),
            guaranteed_bytes_used: AtomicUsize::new(0),
            borrowed_bytes: AtomicUsize::new(0),
        }
    }

    /// Reserves buffer space for up to `bytes` bytes, and returns the amount reserved.
    async fn reserve(&self, bytes: usize) -> usize {
        let permit = if let Ok(permit) = self.guaranteed_bytes_free.try_acquire_many(bytes as u32) {
            permit
        } else if self.borrowed_bytes.load(Relaxed) + bytes <= BORROWED_SEND_BUFFER_BYTES_MAX
            && self.shared.try_reserve_send_buffer(bytes)
        {
            self.borrowed_bytes.fetch_add(bytes, Relaxed);
            return bytes;
        } else {
            let permit =
                Box::pin(self.guaranteed_bytes_free.acquire_many(bytes.min(GUARANTEED_SEND_BUFFER_BYTES) as u32)).await;
            permit.expect("acquiring a permit should succeed, because the semaphore is never closed")
        };
        let bytes = permit.num_permits();
        permit.forget();
        self.guaranteed_bytes_used.fetch_add(bytes, Relaxed);
        bytes
    }

    /// Releases all send buffer space that this connection has reserved. Call this when `h2` has no
    /// unsent data left.
    pub(super) fn release_all(&self) {
        self.guaranteed_bytes_free.add_permits(self.guaranteed_bytes_used.swap(0, Relaxed));
        self.shared.release_send_buffer(self.borrowed_bytes.swap(0, Relaxed));
    }
}

impl Drop for SendBufferBudget {
    fn drop(&mut self) {
        self.release_all();
    }
}

pub(super) struct ResponseStream {
    handles: Mutex<SendHandles>,
    send_budget: Arc<SendBufferBudget>,
    activity: Arc<ConnectionActivity>,
    /// Whether the stream belongs to etcd's API. If not, the write timeout of the native HTTP API
    /// applies.
    pub(super) uses_etcd_api: bool,
}

struct SendHandles {
    head: SendResponse<Bytes>,
    /// Set once the response headers have been sent.
    body: Option<SendStream<Bytes>>,
}

impl ResponseStream {
    pub(super) fn new(
        head: SendResponse<Bytes>,
        send_budget: Arc<SendBufferBudget>,
        activity: Arc<ConnectionActivity>,
    ) -> ResponseStream {
        ResponseStream {
            handles: Mutex::new(SendHandles { head, body: None }),
            send_budget,
            activity,
            uses_etcd_api: true,
        }
    }

    fn lock(&self) -> MutexGuard<'_, SendHandles> {
        self.handles.lock()
    }

    fn with_send_stream<T>(&self, work: impl FnOnce(&mut SendStream<Bytes>) -> T) -> Result<T, Status> {
        self.lock().body.as_mut().map(work).ok_or(CLIENT_GONE)
    }

    /// Sends the response headers built by `head`, unless headers were already sent.
    pub(super) fn send_headers(&self, head: impl FnOnce() -> Response<()>) -> Result<(), Status> {
        let mut handles = self.lock();
        if handles.body.is_none() {
            handles.body = Some(handles.head.send_response(head(), false).map_err(|_| CLIENT_GONE)?);
        }
        Ok(())
    }

    /// Returns how many of the `wanted` bytes the client's flow-control window allows sending.
    /// Returns `Pending` while the window is empty.
    fn poll_flow_control_window(&self, cx: &mut Context<'_>, wanted: usize) -> Poll<Result<usize, Status>> {
        self.with_send_stream(|stream| {
            stream.reserve_capacity(wanted);
            while stream.capacity() == 0 {
                ready!(stream.poll_capacity(cx)).and_then(Result::ok).ok_or(CLIENT_GONE)?;
            }
            Poll::Ready(Ok(stream.capacity().min(wanted)))
        })?
    }

    /// Waits until some bytes may be sent, and returns their number, which is at most `wanted`.
    /// Resets the stream if the client stalls and must be dropped.
    async fn wait_for_capacity(&self, wanted: usize) -> Result<usize, Status> {
        let capacity = run_unless_interrupted(
            || wait_for_write_timeout(&self.activity, self.uses_etcd_api),
            poll_fn(|cx| self.poll_flow_control_window(cx, wanted)),
        )
        .await;
        let capacity = capacity.ok_or_else(|| self.reset())??;
        Ok(self.send_budget.reserve(capacity).await)
    }

    pub(super) async fn send_bytes(&self, mut bytes: Bytes) -> Result<(), Status> {
        while !bytes.is_empty() {
            let part = bytes.split_to(self.wait_for_capacity(bytes.len().min(2 * CHUNK_BYTES)).await?);
            self.with_send_stream(|stream| stream.send_data(part, false))?.map_err(|_| CLIENT_GONE)?;
        }
        Ok(())
    }

    pub(super) async fn send(&self, mut body: ResponseBody) -> Result<(), Status> {
        // Fast path: most responses are small and already encoded.
        let first = body.next_chunk(1024);
        self.send_bytes(first).await?;
        while !body.is_empty() {
            let capacity = self.wait_for_capacity(CHUNK_BYTES).await?;
            let mut chunk = body.next_chunk(capacity);
            match chunk.split_to(capacity.min(chunk.len())) {
                part if part.is_empty() => self.with_send_stream(|stream| stream.reserve_capacity(0))?,
                part => self.with_send_stream(|stream| stream.send_data(part, false))?.map_err(|_| CLIENT_GONE)?,
            }
            self.send_bytes(chunk).await?;
            Box::pin(body.yield_and_check_for_abort()).await.map_err(|_| self.reset())?;
        }
        Ok(())
    }

    /// Resets the stream, and returns the error with which the call should end. A reset is the only
    /// way to end a stream in the middle of a message, where no gRPC status can be sent. It uses
    /// the code `INTERNAL_ERROR`, because clients resume a watch after that code.
    pub(super) fn reset(&self) -> Status {
        let _ = self.with_send_stream(|stream| stream.send_reset(Reason::INTERNAL_ERROR));
        CLIENT_GONE
    }

    /// Ends the stream, with `trailers` if given. If no response headers were sent yet, the
    /// response consists of headers only, which `head` builds from the trailers.
    pub(super) fn finish(&self, trailers: Option<HeaderMap>, head: impl FnOnce(HeaderMap) -> Response<()>) {
        // Each of these calls fails only if the client is gone.
        let _ = match (&mut *self.lock(), trailers) {
            (SendHandles { body: Some(body), .. }, Some(trailers)) => body.send_trailers(trailers),
            (SendHandles { body: Some(body), .. }, None) => body.send_data(Bytes::new(), true),
            (handles, trailers) => handles.head.send_response(head(trailers.unwrap_or_default()), true).map(drop),
        };
    }

    /// Resolves when the client has reset the stream or disconnected.
    pub(super) async fn closed(&self) {
        let reset = |cx: &mut Context<'_>| match &mut *self.lock() {
            SendHandles { body: Some(body), .. } => body.poll_reset(cx),
            SendHandles { head, .. } => head.poll_reset(cx),
        };
        let _ = poll_fn(reset).await;
    }
}
