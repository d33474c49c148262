//! Bounds the memory that `h2` spends on the frames of one connection.
//!
//! Flow control counts only payload, but `h2` needs about 256 bytes for each frame that it queues.
//! Its own guards close a connection with many queued frames, and ordinary clients trip them:
//! etcd's Go client sends a frame for each lease that is due. So those guards are off, and this
//! socket slows the client down instead:
//!
//! - `h2` gets [`BURST_BYTES`] at a time. Between two bursts, the calls empty its queues.
//! - Some frames make `h2` queue a reply. So reading pauses if the client takes no replies.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A burst ends with the read that reaches this many bytes.
const BURST_BYTES: usize = 32 << 10;
/// How many bytes are read while the socket takes no writes.
const READ_AHEAD_BYTES: usize = 256 << 10;

/// Counts the bytes that `h2` has read since the calls last ran.
#[derive(Default)]
pub(super) struct Burst {
    read: AtomicUsize,
    /// Whether the last write or flush had to wait.
    waits: AtomicBool,
}

impl Burst {
    /// Whether `h2` has written all that it has, if it was just polled.
    pub(super) fn is_written(&self) -> bool {
        !self.waits.load(Ordering::Relaxed)
    }

    /// Begins the next burst. The task must run its calls before it polls the connection again.
    pub(super) fn restart(&self, cx: &Context<'_>) {
        if self.read.swap(0, Ordering::Relaxed) >= BURST_BYTES {
            cx.waker().wake_by_ref();
        }
    }
}

pub(super) struct PacedSocket<'a, S> {
    socket: S,
    burst: &'a Burst,
    /// Whether the last write had to wait.
    is_blocked: bool,
    /// The bytes that were read while writes had to wait, less the bytes written since.
    read_ahead: usize,
}

impl<'a, S> PacedSocket<'a, S> {
    pub(super) fn new(socket: S, burst: &'a Burst) -> Self {
        PacedSocket { socket, burst, is_blocked: false, read_ahead: 0 }
    }

    fn is_too_far_ahead(&self) -> bool {
        self.is_blocked && self.read_ahead >= READ_AHEAD_BYTES
    }

    fn note_write(&mut self, cx: &Context<'_>, written: &Poll<io::Result<usize>>) {
        if let Poll::Ready(Ok(count)) = written {
            if self.is_too_far_ahead() {
                cx.waker().wake_by_ref();
            }
            self.read_ahead = self.read_ahead.saturating_sub(*count);
        }
        self.is_blocked = written.is_pending();
        self.burst.waits.store(self.is_blocked, Ordering::Relaxed);
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PacedSocket<'_, S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // `Burst::restart` or the next write wakes the task.
        if self.burst.read.load(Ordering::Relaxed) >= BURST_BYTES || self.is_too_far_ahead() {
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        let count = buffer.filled().len() - before;
        self.burst.read.fetch_add(count, Ordering::Relaxed);
        if self.is_blocked {
            self.read_ahead += count;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PacedSocket<'_, S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.note_write(cx, &written);
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        self.note_write(cx, &written);
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.socket).poll_flush(cx);
        self.burst.waits.store(flushed.is_pending(), Ordering::Relaxed);
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::task::Waker;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex, join, repeat};

    /// How many bytes `socket` gives before it pauses, up to 1 MiB.
    fn read_burst(socket: &mut (impl AsyncRead + Unpin)) -> usize {
        (0..1024).map_while(|_| socket.read(&mut [0; 1024]).now_or_never()?.ok()).sum()
    }

    #[test]
    fn reading_pauses_after_a_burst_and_while_the_client_takes_no_replies() {
        let (burst, (replies, mut client)) = (Burst::default(), duplex(1));
        let mut socket = PacedSocket::new(join(repeat(0), replies), &burst);
        let bursts = |socket: &mut PacedSocket<'_, _>, count| -> usize {
            let restart = || burst.restart(&Context::from_waker(Waker::noop()));
            (0..count).map(|_| (read_burst(socket), restart()).0).sum()
        };
        assert_eq!(bursts(&mut socket, 100), 100 * BURST_BYTES);
        assert!(socket.write_all(b"ab").now_or_never().is_none());
        assert_eq!(bursts(&mut socket, 100), READ_AHEAD_BYTES);
        assert!(client.read_u8().now_or_never().is_some() && socket.write_all(b"b").now_or_never().is_some());
        assert_eq!(bursts(&mut socket, 100), 100 * BURST_BYTES);
    }
}
