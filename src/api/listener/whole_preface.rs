//! Keeps the start of HTTP/2's preface from the HTTP/1 parser until the rest has arrived.
//!
//! hyper recognises only the whole preface. It answers a part of it with an HTTP/1 error, which the
//! client would take for the beginning of a frame.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A stream whose first read does not end within the preface, unless the stream does.
pub(in crate::api) struct WholePreface<S> {
    stream: S,
    /// How many bytes of the preface are held back. `None` after the first read.
    held: Option<usize>,
}

impl<S> WholePreface<S> {
    pub(in crate::api) fn new(stream: S) -> Self {
        WholePreface { stream, held: Some(0) }
    }

    pub(in crate::api) fn into_inner(self) -> S {
        self.stream
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WholePreface<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        while let Some(held) = self.held.filter(|_| buffer.remaining() >= PREFACE.len()) {
            buffer.put_slice(&PREFACE[..held]);
            let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
            let read = &buffer.filled()[start..];
            let is_part = read.len() > held && read.len() < PREFACE.len() && PREFACE.starts_with(read);
            if matches!(polled, Poll::Ready(Ok(()))) && !is_part {
                self.held = None;
                return polled;
            }
            self.held = Some(read.len());
            buffer.set_filled(start);
            ready!(polled)?;
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WholePreface<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
