//! Bounds the memory that `h2` spends on the frames of one connection.
//!
//! Flow control counts only payload, but `h2` needs about 256 bytes for each frame that it queues.
//! `h2` protects itself by closing connections with many queued frames, but ordinary clients
//! trigger that: etcd's Go client sends one frame for each lease that it renews. These protections
//! are therefore disabled, and this socket slows the client down instead:
//!
//! - `h2` may read only [`READ_BURST_BYTES`] at a time. Between two bursts, the calls drain its
//!   queues.
//! - Some frames make `h2` queue a reply, so reading pauses if the client does not read the
//!   replies.
//!
//! `h2` also writes and flushes each frame of 256 bytes or more separately, which costs a system
//! call for each Kubernetes object. This socket therefore buffers writes until
//! [`PacedSocket::try_flush`] is called.

use parking_lot::{Mutex, MutexGuard};
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Once `h2` has read this many bytes, further reads wait until the connection's calls have had a
/// turn to consume them. The reads between two such pauses are called a burst.
const READ_BURST_BYTES: usize = 32 << 10;
/// Maximum number of bytes that are read while writes to the socket are blocked.
const READ_AHEAD_BYTES_MAX: usize = 256 << 10;
/// Buffered writes are sent once they reach this many bytes.
const WRITE_BUFFER_BYTES: usize = 64 << 10;
/// A write buffer up to this size is kept for reuse. A larger one is freed once it is sent.
const RETAINED_BUFFER_BYTES_MAX: usize = 2 << 10;

/// A socket that paces reads and buffers writes. It needs a mutex because both `h2` and the
/// connection's task hold a reference to it.
pub(super) struct PacedSocket<S>(Mutex<SocketState<S>>);

struct SocketState<S> {
    socket: S,
    /// The number of bytes that `h2` has read since the connection's calls were last polled.
    burst_bytes: usize,
    write_buffer: Vec<u8>,
    /// Whether the last write to the socket had to wait.
    is_blocked: bool,
    /// Whether the last write by `h2` returned `Pending`, so that `h2` still has unsent data.
    h2_has_unsent_data: bool,
    /// How far reading has run ahead of writing: the bytes read while writes were blocked, minus
    /// the bytes written since. Reading pauses at [`READ_AHEAD_BYTES_MAX`].
    read_ahead: usize,
}

impl<S> SocketState<S> {
    fn has_reached_read_ahead_limit(&self) -> bool {
        self.is_blocked && self.read_ahead >= READ_AHEAD_BYTES_MAX
    }
}

impl<S: AsyncWrite + Unpin> SocketState<S> {
    fn poll_drain_write_buffer(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.write_buffer.is_empty() {
            let written = Pin::new(&mut self.socket).poll_write(cx, &self.write_buffer);
            if written.is_ready() && self.has_reached_read_ahead_limit() {
                cx.waker().wake_by_ref();
            }
            self.is_blocked = written.is_pending();
            let count = ready!(written)?;
            if count == 0 {
                return Poll::Ready(Err(ErrorKind::WriteZero.into()));
            }
            self.read_ahead = self.read_ahead.saturating_sub(count);
            self.write_buffer.drain(..count);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S> PacedSocket<S> {
    pub(super) fn new(socket: S) -> Self {
        let write_buffer = Vec::new();
        let state = SocketState {
            socket,
            burst_bytes: 0,
            write_buffer,
            is_blocked: false,
            h2_has_unsent_data: false,
            read_ahead: 0,
        };
        PacedSocket(Mutex::new(state))
    }

    fn lock(&self) -> MutexGuard<'_, SocketState<S>> {
        self.0.lock()
    }

    /// Allows `h2` to read another [`READ_BURST_BYTES`]. The connection's task must poll its calls
    /// before it polls `h2` again, so that the calls consume what was read.
    pub(super) fn start_next_read_burst(&self, cx: &Context<'_>) {
        if std::mem::take(&mut self.lock().burst_bytes) >= READ_BURST_BYTES {
            cx.waker().wake_by_ref();
        }
    }
}

impl<S: AsyncWrite + Unpin> PacedSocket<S> {
    /// Sends the buffered writes. Call this after each poll of `h2`. Returns true if no unsent data
    /// remains in this buffer or in `h2`. If it returns false, the task is woken when sending can
    /// go on.
    pub(super) fn try_flush(&self, cx: &mut Context<'_>) -> io::Result<bool> {
        let mut state = self.lock();
        if state.poll_drain_write_buffer(cx)?.is_pending() {
            return Ok(false);
        }
        if state.write_buffer.capacity() > RETAINED_BUFFER_BYTES_MAX {
            state.write_buffer = Vec::new();
        }
        Ok(Pin::new(&mut state.socket).poll_flush(cx)?.is_ready() && !state.h2_has_unsent_data)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for &PacedSocket<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = self.lock();
        // Pause reading. No waker is registered here, because `start_next_read_burst` or the next
        // successful write wakes the task.
        if state.burst_bytes >= READ_BURST_BYTES || state.has_reached_read_ahead_limit() {
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut state.socket).poll_read(cx, buffer))?;
        let count = buffer.filled().len() - before;
        state.burst_bytes += count;
        if state.is_blocked {
            state.read_ahead += count;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for &PacedSocket<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.lock();
        let must_send = state.is_blocked || state.write_buffer.len() >= WRITE_BUFFER_BYTES;
        state.h2_has_unsent_data = must_send && state.poll_drain_write_buffer(cx)?.is_pending();
        if state.h2_has_unsent_data {
            return Poll::Pending;
        }
        let bytes = slices.iter().map(|slice| slice.len()).sum();
        state.write_buffer.reserve(bytes);
        slices.iter().for_each(|slice| state.write_buffer.extend_from_slice(slice));
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.lock();
        ready!(state.poll_drain_write_buffer(cx))?;
        Pin::new(&mut state.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::task::Waker;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex, join, repeat};

    /// Returns the number of bytes that can be read from `socket` before it pauses, up to 1 MiB.
    fn read_burst(mut socket: impl AsyncRead + Unpin) -> usize {
        (0..1024).map_while(|_| socket.read(&mut [0; 1024]).now_or_never()?.ok()).sum()
    }

    fn write(mut socket: impl AsyncWrite + Unpin, bytes: &[u8]) -> bool {
        socket.write_all(bytes).now_or_never().is_some() && socket.flush().now_or_never().is_some()
    }

    fn send(socket: &PacedSocket<impl AsyncWrite + Unpin>) -> bool {
        socket.try_flush(&mut Context::from_waker(Waker::noop())).unwrap()
    }

    #[test]
    fn reading_pauses_after_a_burst_and_while_the_client_takes_no_replies() {
        let (replies, mut client) = duplex(1);
        let socket = PacedSocket::new(join(repeat(0), replies));
        let bursts = |count| -> usize {
            let restart = || socket.start_next_read_burst(&Context::from_waker(Waker::noop()));
            (0..count).map(|_| (read_burst(&socket), restart()).0).sum()
        };
        assert_eq!(bursts(100), 100 * READ_BURST_BYTES);
        assert!(write(&socket, b"ab") && !send(&socket));
        assert_eq!(bursts(100), READ_AHEAD_BYTES_MAX);
        assert!(!write(&socket, b"c"), "no further write is buffered while the socket is blocked");
        assert!(client.read_u8().now_or_never().is_some());
        assert!(!send(&socket), "the last write was refused, so the writer still has unsent data");
        assert_eq!(bursts(100), 100 * READ_BURST_BYTES);
    }

    #[test]
    fn writes_leave_together_and_before_the_socket_closes() {
        let (replies, mut client) = duplex(1 << 20);
        let socket = PacedSocket::new(replies);
        assert!(write(&socket, &[1; 2048]) && write(&socket, &[2; 2048]));
        assert_eq!(read_burst(&mut client), 0);
        assert!(send(&socket));
        assert_eq!(read_burst(&mut client), 4096);
        assert!(write(&socket, &[3; WRITE_BUFFER_BYTES]) && write(&socket, b"end"));
        assert_eq!(read_burst(&mut client), WRITE_BUFFER_BYTES);
        assert!((&socket).shutdown().now_or_never().is_some());
        assert_eq!(read_burst(&mut client), 3);
    }
}
