//! Opens TCP connections to peers, optionally from a configured source address.

use super::names::resolve_to_socket_addresses;
use crate::host::{self, Stream};
use crate::telemetry::log_throttle;
use std::io;
use std::net::{IpAddr, SocketAddr};
use tokio::net::TcpSocket;

/// Connects to `peer` from the address `source`. If this host does not have that address, or `peer`
/// has another IP version, the routing table chooses the source.
pub(crate) async fn connect(peer: SocketAddr, source: Option<IpAddr>) -> io::Result<Stream> {
    // A simulated host has only one address.
    let Some(source) = source.filter(|source| source.is_ipv4() == peer.is_ipv4() && !host::is_simulated()) else {
        return Stream::connect(peer).await;
    };
    let socket = if peer.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    match socket.bind(SocketAddr::new(source, 0)) {
        Ok(()) => {}
        // `source` is not an address of this host. That happens behind NAT, where the node's
        // advertised address belongs to the gateway. Connect from the default address instead.
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            let why = format_args!("this host does not have the address {source} on any network interface");
            log_throttle::warn(
                "connections to peers use the system's default source address instead of the configured one",
                "source",
                why,
            );
        }
        Err(error) => {
            return Err(io::Error::new(
                error.kind(),
                format!("cannot use {source} as the source address of a peer connection: {error}"),
            ));
        }
    }
    socket.connect(peer).await.map(Stream::Real)
}

/// Resolves `peer`, given as `host:port`, and tries `connect` on each of its addresses until one
/// accepts the connection.
pub async fn resolve_and_connect(peer: &str, source: Option<IpAddr>) -> io::Result<Stream> {
    let mut last_error = io::ErrorKind::AddrNotAvailable.into();
    for address in resolve_to_socket_addresses(peer.to_owned()).await? {
        match connect(address, source).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "other systems have only one loopback address by default")]
    async fn a_connection_comes_from_the_source_if_this_host_can_use_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = listener.local_addr().unwrap().to_string();
        for (source, seen) in [("127.0.0.7", "127.0.0.7"), ("::1", "127.0.0.1"), ("192.0.2.1", "127.0.0.1")] {
            let _stream = resolve_and_connect(&peer, source.parse().ok()).await.unwrap();
            assert_eq!(listener.accept().await.unwrap().1.ip().to_string(), seen);
        }
    }
}
