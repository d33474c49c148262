//! Accepts connections on several addresses as if they were one.

use crate::options::Port;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use tokio::net::{TcpListener, TcpStream};

/// Listening sockets: one for each address of a name.
#[derive(Debug)]
pub struct Listeners {
    sockets: Vec<TcpListener>,
    /// The port of each socket. It is empty if the node has only one.
    ports: Vec<Port>,
    /// The socket to poll first. It rotates, so that a busy address cannot starve the others.
    first: AtomicUsize,
}

impl Listeners {
    /// The address of the first socket.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.sockets.first().ok_or(io::ErrorKind::AddrNotAvailable)?.local_addr()
    }

    /// Whether only this host reaches all sockets.
    #[doc(hidden)]
    pub fn are_on_loopback(&self) -> bool {
        let is_loopback =
            |socket: &TcpListener| socket.local_addr().is_ok_and(|at| at.ip().to_canonical().is_loopback());
        self.sockets.iter().all(is_loopback)
    }

    pub(super) fn add(&mut self, other: Listeners, port: &Port) {
        self.sockets.extend(other.sockets);
        self.ports.resize(self.sockets.len(), port.clone());
    }

    /// Waits for the next connection. Only one task may wait at a time.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        self.accept_at_port().await.map(|(stream, from, _)| (stream, from))
    }

    /// The same, with the port at which the connection has arrived.
    #[doc(hidden)]
    pub async fn accept_at_port(&self) -> io::Result<(TcpStream, SocketAddr, Option<&Port>)> {
        let first = self.first.fetch_add(1, Ordering::Relaxed) % self.sockets.len().max(1);
        poll_fn(|cx| {
            let mut all = (first..self.sockets.len())
                .chain(0..first)
                .map(|at| self.sockets[at].poll_accept(cx).map_ok(|(stream, from)| (stream, from, self.ports.get(at))));
            all.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }
}

impl From<Vec<TcpListener>> for Listeners {
    fn from(sockets: Vec<TcpListener>) -> Self {
        Listeners { sockets, ports: Vec::new(), first: AtomicUsize::new(0) }
    }
}

impl From<TcpListener> for Listeners {
    fn from(socket: TcpListener) -> Self {
        vec![socket].into()
    }
}
