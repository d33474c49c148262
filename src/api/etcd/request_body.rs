//! The receiving half of an HTTP/2 stream.
//!
//! A client may keep sending while its call is busy. The frames that arrive meanwhile are copied
//! out of `h2`, where each frame takes far more memory than its payload. The flow-control window is
//! replenished only when the call consumes the bytes, so the window bounds this buffer. The buffer
//! counts towards the connection's memory share.

use super::status::{CLIENT_GONE, Status, TOO_MANY_REQUESTS};
use crate::api::shares::MemoryReservation;
use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// Small frames are merged into chunks of up to this many bytes.
const MERGED_FRAMES_BYTES_MAX: usize = 16 << 10;

#[derive(Clone)]
pub(super) struct RequestBody(Arc<Mutex<ReceiveState>>);

struct ReceiveState {
    stream: RecvStream,
    chunks: VecDeque<BytesMut>,
    /// Set once the stream has ended. The reader sees this result after the last of `chunks`.
    end: Option<Result<(), Status>>,
    /// The memory reserved for the stream and its `chunks`.
    reservation: MemoryReservation,
    /// The number of bytes not yet consumed, if the client has announced a content length.
    remaining_bytes: Option<u64>,
    /// Wakes the task that reads this stream as a [`Body`].
    reader: Option<Waker>,
}

impl ReceiveState {
    fn poll_next(&mut self) -> Poll<Result<Option<Bytes>, Status>> {
        let Some(chunk) = self.chunks.pop_front() else {
            return self.end.clone().map_or(Poll::Pending, |end| Poll::Ready(end.map(|()| None)));
        };
        self.reservation.shrink(chunk.len());
        self.reservation.record_bytes_consumed(chunk.len());
        self.remaining_bytes =
            self.remaining_bytes.map(|remaining_bytes| remaining_bytes.saturating_sub(chunk.len() as u64));
        // Ignore an error. It means that the client is gone, and the reader learns of that at the
        // end of the stream.
        let _ = self.stream.flow_control().release_capacity(chunk.len());
        Poll::Ready(Ok(Some(chunk.freeze())))
    }

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let polled = self.stream.poll_data(cx);
        if let Poll::Ready(Some(Ok(data))) = &polled {
            self.reservation.record_bytes_received(data.len());
        }
        polled
    }

    /// Moves the received frames from the `h2` library into this stream's own buffer. If
    /// `may_pause` is set, stops early once the buffer holds more than half of
    /// [`MERGED_FRAMES_BYTES_MAX`]. Returns whether it stopped early.
    fn buffer_received_frames(&mut self, cx: &mut Context<'_>, may_pause: bool) -> bool {
        while self.end.is_none() {
            if may_pause && self.chunks.iter().map(BytesMut::len).sum::<usize>() > MERGED_FRAMES_BYTES_MAX / 2 {
                return true;
            }
            match self.poll_data(cx) {
                Poll::Ready(Some(Ok(data))) if !self.reservation.grow(data.len()) => {
                    self.reservation.shrink(self.chunks.drain(..).map(|chunk| chunk.len()).sum());
                    self.end = Some(Err(TOO_MANY_REQUESTS));
                }
                Poll::Ready(Some(Ok(data))) => match self.chunks.back_mut() {
                    Some(last) if last.len() + data.len() <= MERGED_FRAMES_BYTES_MAX => last.extend_from_slice(&data),
                    _ => self.chunks.push_back(data[..].into()),
                },
                Poll::Ready(Some(Err(_))) => self.end = Some(Err(CLIENT_GONE)),
                Poll::Ready(None) => self.end = Some(Ok(())),
                Poll::Pending => break,
            }
            self.reader.take().into_iter().for_each(Waker::wake);
        }
        // The call has failed. Discard further data, which `h2` would queue until the client learns
        // of the failure.
        while self.end == Some(Err(TOO_MANY_REQUESTS)) && matches!(self.poll_data(cx), Poll::Ready(Some(Ok(_)))) {}
        false
    }
}

impl RequestBody {
    pub(super) fn new(stream: RecvStream, reservation: MemoryReservation, length: Option<u64>) -> RequestBody {
        RequestBody(Arc::new(Mutex::new(ReceiveState {
            stream,
            chunks: VecDeque::new(),
            end: None,
            reservation,
            remaining_bytes: length,
            reader: None,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, ReceiveState> {
        self.0.lock()
    }

    /// Runs `call`, and keeps receiving the stream's frames even while the call waits for something
    /// else.
    pub(super) async fn run_while_receiving<T>(&self, mut call: Pin<&mut impl Future<Output = T>>) -> T {
        poll_fn(|cx| {
            // As long as the call consumes all buffered bytes each time it is polled, buffer only
            // one chunk at a time. One chunk always fits in the connection's memory budget, even
            // when the node is short of memory.
            let mut keeps_up = true;
            loop {
                let has_paused = self.lock().buffer_received_frames(cx, keeps_up);
                let polled = call.as_mut().poll(cx);
                if polled.is_ready() || !has_paused {
                    return polled;
                }
                keeps_up = self.lock().chunks.is_empty();
            }
        })
        .await
    }

    /// Returns the length of the next gRPC message, as stated in its 5-byte prefix, or `None` if
    /// the prefix has not arrived. The buffered bytes must begin at the start of a message.
    pub(super) fn next_grpc_message_length(&self) -> Option<usize> {
        let [_, length @ ..] = *self.lock().chunks.front()?.first_chunk::<5>()?;
        Some(u32::from_be_bytes(length) as usize)
    }

    /// Whether the client has closed its half of the stream.
    pub(super) fn has_ended(&self) -> bool {
        self.lock().end.is_some()
    }

    /// Returns the next buffered bytes, or `None` at the end of the stream. This method registers
    /// no waker, so call it only from a future that is driven by [`Self::run_while_receiving`],
    /// which does.
    pub(super) fn poll_next(&self) -> Poll<Result<Option<Bytes>, Status>> {
        self.lock().poll_next()
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = String;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, String>>> {
        let mut received = self.lock();
        received.reader = Some(cx.waker().clone());
        let next = std::task::ready!(received.poll_next());
        Poll::Ready(next.map_err(|error| error.message.into()).transpose().map(|data| data.map(Frame::data)))
    }

    fn size_hint(&self) -> SizeHint {
        self.lock().remaining_bytes.map(SizeHint::with_exact).unwrap_or_default()
    }
}
