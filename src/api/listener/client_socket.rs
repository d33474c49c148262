//! The socket of a client's connection. It detects that the client is gone, and times out if the
//! client stops reading its response.

use super::dead_hosts::UnresponsiveHostCheck;
use super::eviction::ConnectionActivity;
use paxos_runtime::addresses::ClientStream;
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::shares;
use rustix::net::sockopt;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// The idle time before TCP keepalive probes start. They detect a client whose host or network
/// failed, or whose connection a firewall dropped. They also keep firewall state alive while a
/// request waits.
const KEEPALIVE_IDLE_TIME: Duration = Duration::from_secs(30);
/// The time between two keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// After this many unanswered keepalive probes, the system ends the connection.
const KEEPALIVE_PROBES_MAX: u32 = 3;

/// Sets the options of a client's socket. Errors are ignored, since some systems lack some of the
/// options.
fn set_socket_options(socket: &TcpStream, memory: Gauge) {
    let _ = socket.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(socket, true);
    let _ = sockopt::set_tcp_keepidle(socket, KEEPALIVE_IDLE_TIME);
    let _ = sockopt::set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL);
    let _ = sockopt::set_tcp_keepcnt(socket, KEEPALIVE_PROBES_MAX);
    // Without a limit, the kernel buffers megabytes for each client that does not read, and they
    // count towards the cgroup's memory.
    let _ = paxos_runtime::platform::limit_unsent_bytes(
        socket,
        memory.share(shares::SOCKET_BUFFER, 256 << 10).max(16 << 10) as u32,
    );
}

/// Evaluates `$call` with `$socket` bound to the stream, of whatever kind that is.
macro_rules! on_stream {
    ($stream:expr, $socket:ident => $call:expr) => {
        match $stream {
            ClientStream::Tcp($socket) => $call,
            ClientStream::Unix($socket) => $call,
            ClientStream::Simulated($socket) => $call,
        }
    };
}

/// A client's socket. It reports each read and write to a [`ConnectionActivity`], which tracks the
/// connection's traffic and whether it is idle.
pub(in crate::api) struct ClientSocket {
    socket: ClientStream,
    host_check: UnresponsiveHostCheck,
    activity: Arc<ConnectionActivity>,
    /// Whether a write is blocked until the client reads.
    is_write_blocked: bool,
}

impl ClientSocket {
    pub(super) fn new(socket: ClientStream, activity: Arc<ConnectionActivity>) -> ClientSocket {
        if let ClientStream::Tcp(socket) = &socket {
            set_socket_options(socket, activity.stalls.share.pools.memory);
        }
        ClientSocket { socket, host_check: UnresponsiveHostCheck::default(), activity, is_write_blocked: false }
    }

    fn check_host_responds(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match &self.socket {
            ClientStream::Tcp(socket) => self.host_check.fail_if_unresponsive(cx, socket),
            ClientStream::Unix(_) | ClientStream::Simulated(_) => Ok(()),
        }
    }

    /// Updates the connection's byte count and idle state after a write, and passes on the write's
    /// result, `written`. Fails instead if the client's host has stopped responding.
    fn record_write_and_check_host(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if let ClientStream::Tcp(_) = self.socket {
            self.host_check.schedule_check_after_write();
        }
        self.check_host_responds(cx)?;
        if let Poll::Ready(Ok(bytes)) = written {
            self.activity.load.count_sent_bytes(bytes);
        }
        self.is_write_blocked = written.is_pending();
        self.activity.record_send_attempt(self.is_write_blocked);
        written
    }

    /// Fails if the client has reset the connection while its request is being answered.
    ///
    /// hyper does not read from the socket while a request is being answered, so it would not
    /// notice the reset. This function polls the socket for readability, which makes the runtime
    /// wake the connection's task when data arrives or the client closes. If the client has closed
    /// only its sending side, that is recorded in `activity` and is not an error.
    fn check_for_disconnect(&self, cx: &mut Context<'_>) -> io::Result<()> {
        if !self.activity.has_request_in_flight() {
            return Ok(());
        }
        let interest = Interest::READABLE | Interest::WRITABLE;
        let mut no_wakeup = Context::from_waker(Waker::noop());
        let ready = match &self.socket {
            ClientStream::Tcp(it) if it.poll_read_ready(cx).is_ready() => pin!(it.ready(interest)).poll(&mut no_wakeup),
            ClientStream::Unix(it) if it.poll_read_ready(cx).is_ready() => {
                pin!(it.ready(interest)).poll(&mut no_wakeup)
            }
            // A simulated connection reports no readiness, so its end shows at the next write.
            ClientStream::Tcp(_) | ClientStream::Unix(_) | ClientStream::Simulated(_) => Poll::Pending,
        };
        if let Poll::Ready(ready) = ready {
            let ready = ready?;
            if ready.is_write_closed() {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            // While an earlier response is still being sent, ignore that the client has closed its
            // sending side.
            if ready.is_read_closed() && !self.is_write_blocked && self.activity.record_client_half_close() {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
        }
        Ok(())
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check_host_responds(cx)?;
        let before = buffer.filled().len();
        let read = on_stream!(&mut self.socket, it => Pin::new(it).poll_read(cx, buffer));
        if read.is_ready() {
            self.activity.load.count_received_bytes(buffer.filled().len() - before);
            self.activity.record_bytes_received();
        } else if !self.is_write_blocked {
            self.activity.record_idle();
        }
        read
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = on_stream!(&mut self.socket, it => Pin::new(it).poll_write(cx, bytes));
        self.record_write_and_check_host(cx, written)
    }

    /// Checks whether the client is gone. hyper calls this each time it polls the connection.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A socket needs no flushing, so this call only checks that the client is still there.
        self.check_host_responds(cx)?;
        Poll::Ready(self.check_for_disconnect(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_stream!(&mut self.socket, it => Pin::new(it).poll_shutdown(cx))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = on_stream!(&mut self.socket, it => Pin::new(it).poll_write_vectored(cx, bytes));
        self.record_write_and_check_host(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        on_stream!(&self.socket, it => it.is_write_vectored())
    }
}

type TimeoutFuture = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// A stream on which a write fails with a timeout if the other side reads nothing for too long.
pub(in crate::api) struct WriteTimeoutStream<S> {
    stream: S,
    timeout: Box<dyn Fn() -> TimeoutFuture + Send + Sync>,
    /// The timer that runs while a write is blocked.
    blocked_write_timer: Option<TimeoutFuture>,
}

impl<S> WriteTimeoutStream<S> {
    pub(super) fn new(stream: S, timeout: impl Fn() -> TimeoutFuture + Send + Sync + 'static) -> WriteTimeoutStream<S> {
        WriteTimeoutStream { stream, timeout: Box::new(timeout), blocked_write_timer: None }
    }

    /// Passes on `written`, the result of polling a write. Returns a timeout error instead if the
    /// write has been blocked for too long.
    fn fail_if_write_blocked_too_long<T>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.blocked_write_timer = None;
            return written;
        }
        let blocked_write_timer = self.blocked_write_timer.get_or_insert_with(&self.timeout);
        std::task::ready!(blocked_write_timer.as_mut().poll(cx));
        // A completed future must not be polled again, so replace the timer with one that is ready
        // at once. Another write may follow, because TLS writes when it shuts down.
        *blocked_write_timer = Box::pin(std::future::ready(()));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeoutStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeoutStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.fail_if_write_blocked_too_long(cx, polled)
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
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, bytes);
        self.fail_if_write_blocked_too_long(cx, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    #[tokio::test]
    async fn a_write_times_out_if_the_client_reads_nothing_and_each_read_restarts_the_timer() {
        let (ours, mut theirs) = duplex(8);
        let mut stream =
            WriteTimeoutStream::new(ours, || Box::pin(async { tokio::time::sleep(Duration::from_millis(20)).await }));
        stream.write_all(&[0; 8]).await.expect("the pipe has free space");
        let mut cx = Context::from_waker(Waker::noop());
        assert!(Pin::new(&mut stream).poll_write(&mut cx, &[0]).is_pending() && stream.blocked_write_timer.is_some());
        theirs.read_u8().await.expect("the pipe contains data");
        stream.write_all(&[0]).await.expect("the pipe has free space");
        assert!(stream.blocked_write_timer.is_none());
        for _ in 0..3 {
            let given_up =
                stream.write_all(&[0]).await.expect_err("the write times out because the client does not read");
            assert_eq!(given_up.kind(), io::ErrorKind::TimedOut);
        }
    }
}
