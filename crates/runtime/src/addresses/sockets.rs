//! Listens at one address for peers and one for clients.

use futures_util::future::BoxFuture;
use tokio::net::{TcpListener, UdpSocket};

/// The sockets of a node that listens at one address for peers and one for clients. For several
/// addresses of each kind, see [`NodeSockets`](super::NodeSockets).
#[derive(Debug)]
pub struct Sockets {
    /// Accepts the connections of other nodes.
    pub tcp: TcpListener,
    /// Receives the datagrams of other nodes, on the same port number as `tcp`.
    pub udp: UdpSocket,
    /// Accepts the connections of clients.
    pub http: TcpListener,
}

impl Sockets {
    /// Listens for peers at `rpc` and for clients at `store`. An error names the address that is
    /// not available.
    pub fn bind<'a>(rpc: &'a str, store: &'a str) -> BoxFuture<'a, Result<Sockets, String>> {
        Box::pin(async move {
            let tcp = TcpListener::bind(rpc)
                .await
                .map_err(|error| format!("rpc: cannot listen for peers on {rpc}: {error}"))?;
            let local = tcp.local_addr().map_err(|error| error.to_string())?;
            let udp = UdpSocket::bind(local)
                .await
                .map_err(|error| format!("rpc: cannot listen for peers on {local}/udp: {error}"))?;
            let http = TcpListener::bind(store)
                .await
                .map_err(|error| format!("store: cannot listen for clients on {store}: {error}"))?;
            Ok(Sockets { tcp, udp, http })
        })
    }
}
