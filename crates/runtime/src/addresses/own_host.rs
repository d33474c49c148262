//! Decides whether a node must listen on all interfaces although its host name resolves to a
//! loopback address.
//!
//! Debian and its derivatives map a host's own name to 127.0.1.1 in `/etc/hosts`. If the node
//! listened only on that address, peers on other hosts could not connect. But a cluster that runs
//! entirely on one host must not be exposed to the network. This module tells the two cases apart
//! by resolving the peers' names.

use super::names::{host_looks_like_ip_address, resolve_to_socket_addresses};
use crate::options::{Options, split_host_port};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;

/// How long the look-up of a peer's name may take.
const PEER_DNS_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether this node's peers run on the same host as this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerLocation {
    /// At least one peer is on another host.
    Elsewhere,
    /// All peers whose names resolve are on this host.
    Here,
    /// No peer's name resolves yet.
    Unknown,
}

/// Whether all of `addresses` are loopback addresses.
pub(super) fn are_all_loopback(addresses: &[SocketAddr]) -> bool {
    addresses.iter().all(|address| address.ip().to_canonical().is_loopback())
}

/// Whether the host in `address` is a name other than a standard loopback alias.
///
/// The aliases are `localhost` and its variants in a typical `/etc/hosts`: `ip6-localhost`,
/// `ip6-loopback`, `localhost4.localdomain4`.
pub(super) fn has_host_name(address: &str) -> bool {
    let host = split_host_port(address).map_or(address, |(host, _)| host).trim_end_matches('.').to_ascii_lowercase();
    let first = host.split('.').next().unwrap_or_default();
    let is_loopback_alias =
        ["localhost", "loopback"].iter().any(|word| first.contains(word)) || host.ends_with(".localhost");
    !host_looks_like_ip_address(address) && !is_loopback_alias
}

/// Looks up where the peers of node `index` are.
pub(super) async fn locate_peers(config: &Options, index: usize) -> PeerLocation {
    let host = |node: usize| split_host_port(&config.nodes[node].rpc).map(|(host, _)| host);
    let others = (0..config.nodes.len()).filter(|node| *node != index);
    let look_ups = others.map(|node| async move {
        if host(node) == host(index) {
            return PeerLocation::Here;
        }
        match timeout(PEER_DNS_LOOKUP_TIMEOUT, resolve_to_socket_addresses(config.nodes[node].rpc.clone())).await {
            Ok(Ok(found)) if are_all_loopback(&found) => PeerLocation::Here,
            Ok(Ok(_)) => PeerLocation::Elsewhere,
            Ok(Err(_)) | Err(_) => PeerLocation::Unknown,
        }
    });
    let found = futures_util::future::join_all(look_ups).await;
    if found.contains(&PeerLocation::Elsewhere) {
        PeerLocation::Elsewhere
    } else if found.is_empty() || found.contains(&PeerLocation::Here) {
        PeerLocation::Here
    } else {
        PeerLocation::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::NodeConfig;

    #[tokio::test]
    async fn peers_on_this_host_are_distinguished_from_peers_elsewhere() {
        let node =
            |rpc: &&str| NodeConfig { data: "d".into(), rpc: (*rpc).into(), store: "h:1".into(), transport: None };
        for (addresses, found) in [
            (&["box:1"][..], PeerLocation::Here),
            (&["box:1", "box:2", "box:3"], PeerLocation::Here),
            (&["box:1", "localhost:2", "127.0.0.9:3"], PeerLocation::Here),
            (&["box:1", "[::1]:2", "[::ffff:127.0.0.1]:3"], PeerLocation::Here),
            (&["box:1", "box:2", "10.0.0.3:3"], PeerLocation::Elsewhere),
            (&["box:1", "[2001:db8::1]:2"], PeerLocation::Elsewhere),
        ] {
            let config = Options::of_nodes(addresses.iter().map(node).collect());
            assert_eq!(locate_peers(&config, 0).await, found, "{addresses:?}");
        }
    }

    #[test]
    fn a_host_name_is_neither_an_address_nor_localhost() {
        assert!(["hosta:1", "kv-a.example:1", "db1:1"].into_iter().all(has_host_name));
        let others = ["127.0.0.1:1", "[::1]:1", "127.1:1", "localhost:1", "LOCALHOST.:1", "a.localhost:1"];
        assert!(!others.into_iter().any(has_host_name));
        let others = ["ip6-localhost:1", "ip6-loopback:1", "localhost.localdomain:1", "localhost6.localdomain6:1"];
        assert!(!others.into_iter().any(has_host_name));
    }
}
