//! Accepts connections on several addresses as if they were one.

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

    /// Waits for the next connection. Only one task may wait at a time.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let first = self.first.fetch_add(1, Ordering::Relaxed) % self.sockets.len().max(1);
        let (last, first) = self.sockets.split_at(first);
        poll_fn(|cx| {
            let accepted = first.iter().chain(last).map(|socket| socket.poll_accept(cx)).find(Poll::is_ready);
            accepted.unwrap_or(Poll::Pending)
        })
        .await
    }
}

impl From<Vec<TcpListener>> for Listeners {
    fn from(sockets: Vec<TcpListener>) -> Self {
        Listeners { sockets, first: AtomicUsize::new(0) }
    }
}

impl From<TcpListener> for Listeners {
    fn from(socket: TcpListener) -> Self {
        vec![socket].into()
    }
}
