//! The receiving half of a stream of HTTP/2.
//!
//! A call may be busy while its client sends on. The frames that arrive meanwhile are copied out of
//! `h2`, where each costs far more than its payload. The client gets its window back only when the
//! call takes the bytes, so the windows bound this buffer.

use super::status::{CLIENT_GONE, Status};
use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

/// Small frames are joined to chunks of up to this many bytes.
const CHUNK_BYTES: usize = 16 << 10;

#[derive(Clone)]
pub(super) struct RequestBody(Arc<Mutex<Received>>);

struct Received {
    stream: RecvStream,
    chunks: VecDeque<BytesMut>,
    /// How the stream has ended after `chunks`.
    end: Option<Result<(), Status>>,
}

impl Received {
    fn take_frames(&mut self, cx: &mut Context<'_>) {
        while self.end.is_none() {
            match self.stream.poll_data(cx) {
                Poll::Ready(Some(Ok(data))) => match self.chunks.back_mut() {
                    Some(last) if last.len() + data.len() <= CHUNK_BYTES => last.extend_from_slice(&data),
                    _ => self.chunks.push_back(data[..].into()),
                },
                Poll::Ready(Some(Err(_))) => self.end = Some(Err(CLIENT_GONE)),
                Poll::Ready(None) => self.end = Some(Ok(())),
                Poll::Pending => break,
            }
        }
    }
}

impl RequestBody {
    pub(super) fn new(stream: RecvStream) -> RequestBody {
        RequestBody(Arc::new(Mutex::new(Received { stream, chunks: VecDeque::new(), end: None })))
    }

    fn lock(&self) -> MutexGuard<'_, Received> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `call`, and receives the frames of the stream whatever the call waits for.
    pub(super) async fn receive_during<T>(&self, mut call: Pin<&mut impl Future<Output = T>>) -> T {
        poll_fn(|cx| {
            self.lock().take_frames(cx);
            call.as_mut().poll(cx)
        })
        .await
    }

    /// The next bytes, or `None` at the end. Only a call in [`Self::receive_during`] is woken.
    pub(super) fn poll_next(&self) -> Poll<Result<Option<Bytes>, Status>> {
        let mut received = self.lock();
        let Some(chunk) = received.chunks.pop_front() else {
            return received.end.clone().map_or(Poll::Pending, |end| Poll::Ready(end.map(|()| None)));
        };
        // This fails only if the client is gone, which the end of the stream reports.
        let _ = received.stream.flow_control().release_capacity(chunk.len());
        Poll::Ready(Ok(Some(chunk.freeze())))
    }
}
