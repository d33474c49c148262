//! A UDP socket, real or simulated.

use std::fmt::Debug;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::ReadBuf;
use tokio::net::UdpSocket;

/// A simulated UDP socket. Dropping it frees the port.
pub trait SimulatedUdpSocket: Debug + Send + Sync {
    /// Sends a datagram, which may get lost.
    fn send_to(&self, datagram: &[u8], to: SocketAddr);

    /// Reads the next datagram into `buffer`, and returns its sender.
    fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<SocketAddr>;
}

/// A UDP socket.
#[derive(Clone, Debug)]
pub(crate) enum DatagramSocket {
    Real(Arc<UdpSocket>),
    Simulated(Arc<dyn SimulatedUdpSocket>),
}

impl DatagramSocket {
    pub(crate) async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        match self {
            DatagramSocket::Real(socket) => socket.send_to(datagram, to).await,
            DatagramSocket::Simulated(socket) => {
                socket.send_to(datagram, to);
                Ok(datagram.len())
            }
        }
    }

    /// Reads the next datagram into `buffer`. Returns its length and its sender.
    pub(crate) async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        match self {
            DatagramSocket::Real(socket) => socket.recv_from(buffer).await,
            DatagramSocket::Simulated(socket) => {
                let mut buffer = ReadBuf::new(buffer);
                let from = poll_fn(|cx| socket.poll_receive(cx, &mut buffer)).await;
                Ok((buffer.filled().len(), from))
            }
        }
    }
}
