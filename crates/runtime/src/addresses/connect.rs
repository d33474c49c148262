//! Opens TCP connections to peers, from a chosen address of this host if the operator wants that.

use super::names::all_addresses;
use std::io;
use std::net::{IpAddr, SocketAddr};
use tokio::net::{TcpSocket, TcpStream};

/// Connects to `peer` from `source`. Without a source of the peer's address family, the routing
/// table chooses one.
pub(crate) async fn connect(peer: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let Some(source) = source.filter(|source| source.is_ipv4() == peer.is_ipv4()) else {
        return TcpStream::connect(peer).await;
    };
    let socket = if peer.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    let cannot_bind = |error: io::Error| io::Error::new(error.kind(), format!("cannot connect from {source}: {error}"));
    socket.bind(SocketAddr::new(source, 0)).map_err(cannot_bind)?;
    socket.connect(peer).await
}

/// Like [`connect`], to the first address of `host:port` that accepts the connection.
pub(crate) async fn connect_by_name(peer: &str, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let mut last_error = io::ErrorKind::AddrNotAvailable.into();
    for address in all_addresses(peer.to_owned()).await? {
        match connect(address, source).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

// Other systems have only one loopback address by default.
#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_connection_comes_from_the_source_if_that_has_the_family_of_the_peer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = listener.local_addr().unwrap().to_string();
        for (source, seen) in [("127.0.0.7", "127.0.0.7"), ("::1", "127.0.0.1")] {
            let _stream = connect_by_name(&peer, source.parse().ok()).await.unwrap();
            assert_eq!(listener.accept().await.unwrap().1.ip().to_string(), seen);
        }
    }
}
