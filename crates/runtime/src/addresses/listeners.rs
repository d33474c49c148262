//! Accepts connections on several addresses as if they were one.

use super::unix::UnixSocket;
use crate::host::{SimulatedListener, Stream};
use crate::options::ListenEndpoint;
use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use tokio::net::{TcpListener, TcpStream, UnixStream};

/// The connection of a client.
#[derive(Debug)]
pub enum ClientStream {
    /// A connection over TCP.
    Tcp(TcpStream),
    /// A connection over a Unix socket.
    Unix(UnixStream),
    /// A connection between simulated hosts.
    Simulated(Stream),
}

/// A socket that listens for TCP connections.
#[derive(Debug)]
pub(super) enum Listener {
    Real(TcpListener),
    Simulated(Box<dyn SimulatedListener>),
}

impl Listener {
    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Listener::Real(socket) => socket.local_addr(),
            Listener::Simulated(socket) => Ok(socket.local_addr()),
        }
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, SocketAddr)>> {
        match self {
            Listener::Real(socket) => socket.poll_accept(cx).map_ok(|(stream, from)| (Stream::Real(stream), from)),
            Listener::Simulated(socket) => socket.poll_accept(cx).map(|stream| {
                let from = stream.peer_addr();
                Ok((Stream::Simulated(stream), from))
            }),
        }
    }
}

/// A client's connection that has just been accepted.
#[derive(Debug)]
pub struct AcceptedClient<'a> {
    /// The byte stream to and from the client.
    pub stream: ClientStream,
    /// The address of the client.
    pub address: SocketAddr,
    /// The options of the port that the client has connected to. `None` if the node has no per-port
    /// options (`ServingOptions::ports`).
    pub port: Option<&'a ListenEndpoint>,
}

/// A set of listening sockets that accept connections as one, for example one socket for each IP
/// address of a host name.
#[derive(Debug)]
pub struct Listeners {
    sockets: Vec<Listener>,
    /// The options of each socket in `sockets`, at the same index. Empty if the node has no
    /// `ServingOptions::ports`.
    ports: Vec<ListenEndpoint>,
    /// The Unix sockets with their options. Only clients connect to them.
    unix_sockets: Vec<(UnixSocket, ListenEndpoint)>,
    /// The socket to poll first. It rotates, so that a busy address cannot starve the others.
    first: AtomicUsize,
}

impl Listeners {
    pub(super) fn new(sockets: Vec<Listener>) -> Listeners {
        Listeners { sockets, ports: Vec::new(), unix_sockets: Vec::new(), first: AtomicUsize::new(0) }
    }

    /// Returns the address of the first socket.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.sockets.first().ok_or(io::ErrorKind::AddrNotAvailable)?.local_addr()
    }

    /// Whether all TCP sockets can be reached only from this host.
    pub fn are_on_loopback(&self) -> bool {
        let is_loopback = |socket: &Listener| socket.local_addr().is_ok_and(|at| at.ip().to_canonical().is_loopback());
        self.sockets.iter().all(is_loopback)
    }

    pub(super) fn add_tcp_listeners(&mut self, other: Listeners, port: &ListenEndpoint) {
        self.sockets.extend(other.sockets);
        self.ports.resize(self.sockets.len(), port.clone());
    }

    pub(super) fn add_unix_socket(&mut self, socket: UnixSocket, port: &ListenEndpoint) {
        self.unix_sockets.push((socket, port.clone()));
    }

    /// Waits for the next connection over TCP. Only one task may wait at a time.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self.accept_stream().await? {
            (Stream::Real(stream), from) => Ok((stream, from)),
            (Stream::Simulated(_), _) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Like [`Listeners::accept`], also on a simulated host.
    pub(crate) async fn accept_stream(&self) -> io::Result<(Stream, SocketAddr)> {
        let turn = self.first.fetch_add(1, Ordering::Relaxed);
        poll_fn(|cx| poll_round_robin(turn, self.sockets.len(), |at| self.sockets[at].poll_accept(cx))).await
    }

    /// Waits for the next connection of a client, over TCP or a Unix socket.
    ///
    /// A client on a Unix socket has no IP address. It is given 0.0.0.0, which no TCP client has,
    /// with a counter as its port, so that limits and logs can tell such connections apart.
    pub async fn accept_client(&self) -> io::Result<AcceptedClient<'_>> {
        let turn = self.first.fetch_add(1, Ordering::Relaxed);
        let poll = |at: usize, cx: &mut Context<'_>| match self.sockets.get(at) {
            Some(socket) => socket.poll_accept(cx).map_ok(|(stream, from)| AcceptedClient {
                stream: match stream {
                    Stream::Real(stream) => ClientStream::Tcp(stream),
                    simulated @ Stream::Simulated(_) => ClientStream::Simulated(simulated),
                },
                address: from,
                port: self.ports.get(at),
            }),
            None => {
                let (socket, port) = &self.unix_sockets[at - self.sockets.len()];
                let from = SocketAddr::from((Ipv4Addr::UNSPECIFIED, turn as u16));
                socket.listener.poll_accept(cx).map_ok(|(stream, _)| AcceptedClient {
                    stream: ClientStream::Unix(stream),
                    address: from,
                    port: Some(port),
                })
            }
        };
        poll_fn(|cx| poll_round_robin(turn, self.sockets.len() + self.unix_sockets.len(), |at| poll(at, cx))).await
    }
}

/// Polls `count` sockets until one is ready, starting with the socket at index `turn % count`.
fn poll_round_robin<T>(turn: usize, count: usize, poll: impl FnMut(usize) -> Poll<T>) -> Poll<T> {
    let first = turn % count.max(1);
    (first..count).chain(0..first).map(poll).find(Poll::is_ready).unwrap_or(Poll::Pending)
}

impl From<Vec<TcpListener>> for Listeners {
    fn from(sockets: Vec<TcpListener>) -> Self {
        Listeners::new(sockets.into_iter().map(Listener::Real).collect())
    }
}

impl From<TcpListener> for Listeners {
    fn from(socket: TcpListener) -> Self {
        vec![socket].into()
    }
}
