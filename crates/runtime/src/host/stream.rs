//! A TCP connection, real or simulated.

use crate::platform;
use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// One end of a simulated TCP connection. Dropping it closes the connection.
pub trait SimulatedStream: Debug + Send + Sync {
    /// Like [`AsyncRead::poll_read`].
    fn poll_read(&self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>>;

    /// Like [`AsyncWrite::poll_write`].
    fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;

    /// Tells the other end that no more bytes follow.
    fn shut_down_writes(&self);

    /// Returns the address of the other end.
    fn peer_addr(&self) -> SocketAddr;

    /// Ends the connection if written bytes make no progress for the time `limit`.
    fn set_stall_timeout(&self, limit: Duration);
}

/// A simulated listening socket. Dropping it frees the port.
pub trait SimulatedListener: Debug + Send + Sync {
    /// Returns the next connection.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Arc<dyn SimulatedStream>>;

    /// Returns the address at which this socket listens.
    fn local_addr(&self) -> SocketAddr;
}

/// A TCP connection.
#[derive(Debug)]
pub enum Stream {
    /// A socket of the operating system.
    Real(TcpStream),
    /// A connection between simulated hosts.
    Simulated(Arc<dyn SimulatedStream>),
}

impl Stream {
    /// Connects to `peer` from any local address.
    pub async fn connect(peer: SocketAddr) -> io::Result<Stream> {
        match super::simulated() {
            Some(host) => host.connect(peer).await.map(Stream::Simulated),
            #[allow(clippy::disallowed_methods, reason = "this is the one place that connects")]
            None => TcpStream::connect(peer).await.map(Stream::Real),
        }
    }

    /// Makes the connection send small writes at once (`TCP_NODELAY`).
    pub(crate) fn disable_nagle(&self) -> io::Result<()> {
        match self {
            Stream::Real(socket) => socket.set_nodelay(true),
            Stream::Simulated(_) => Ok(()),
        }
    }

    /// Returns a function that sets how long written bytes may make no progress before the
    /// connection ends. The function keeps the connection open.
    pub(crate) fn stall_timeout_setter(&self) -> Box<dyn Fn(Duration) -> io::Result<()> + Send> {
        match self {
            Stream::Real(socket) => {
                let duplicate = socket2::SockRef::from(socket).try_clone();
                Box::new(move |limit| platform::set_stall_timeout(duplicate.as_ref().map_err(io::Error::kind)?, limit))
            }
            Stream::Simulated(stream) => {
                let stream = stream.clone();
                Box::new(move |limit| {
                    stream.set_stall_timeout(limit);
                    Ok(())
                })
            }
        }
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Stream::Real(socket) => socket.peer_addr(),
            Stream::Simulated(stream) => Ok(stream.peer_addr()),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Stream::Real(socket) => Pin::new(socket).poll_read(cx, buffer),
            Stream::Simulated(stream) => stream.poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut *self {
            Stream::Real(socket) => Pin::new(socket).poll_write(cx, bytes),
            Stream::Simulated(stream) => stream.poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Neither kind of connection holds bytes back.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Stream::Real(socket) => Pin::new(socket).poll_shutdown(cx),
            Stream::Simulated(stream) => {
                stream.shut_down_writes();
                Poll::Ready(Ok(()))
            }
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut *self {
            Stream::Real(socket) => Pin::new(socket).poll_write_vectored(cx, buffers),
            Stream::Simulated(stream) => {
                let bytes: Vec<&[u8]> = buffers.iter().map(|buffer| &**buffer).collect();
                stream.poll_write(cx, &bytes.concat())
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}
