//! Decides whether a node must listen on all interfaces although its host name resolves to a
//! loopback address.
//!
//! Debian and its derivatives map a host's own name to 127.0.1.1 in `/etc/hosts`. If the node
//! listened only on that address, peers on other hosts could not connect. But a cluster that runs
//! entirely on one host must not be exposed to the network. This module tells the two cases apart
//! by resolving the peers' names.

use super::names::{all_addresses, is_ip_address};
use crate::options::{Options, split};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;

/// How long the look-up of a peer's name may take.
const PATIENCE: Duration = Duration::from_secs(2);

/// Where the other nodes are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peers {
    /// At least one is on another host.
    Elsewhere,
    /// All whose names have an address are on this host.
    Here,
    /// No peer's name has an address yet.
    Unknown,
}

/// Whether all of `addresses` are reached from this host alone.
pub(super) fn is_loopback(addresses: &[SocketAddr]) -> bool {
    addresses.iter().all(|address| address.ip().to_canonical().is_loopback())
}

/// Whether the host in `address` is a name other than a standard loopback alias.
///
/// The aliases are `localhost` and its variants in a typical `/etc/hosts`: `ip6-localhost`,
/// `ip6-loopback`, `localhost4.localdomain4`.
pub(super) fn has_host_name(address: &str) -> bool {
    let host = split(address).map_or(address, |(host, _)| host).trim_end_matches('.').to_ascii_lowercase();
    let first = host.split('.').next().unwrap_or_default();
    let is_meant = ["localhost", "loopback"].iter().any(|word| first.contains(word)) || host.ends_with(".localhost");
    !is_ip_address(address) && !is_meant
}

/// Looks up where the peers of node `index` are.
pub(super) async fn peers(config: &Options, index: usize) -> Peers {
    let host = |node: usize| split(&config.nodes[node].rpc).map(|(host, _)| host);
    let others = (0..config.nodes.len()).filter(|node| *node != index);
    let look_ups = others.map(|node| async move {
        if host(node) == host(index) {
            return Peers::Here;
        }
        match timeout(PATIENCE, all_addresses(config.nodes[node].rpc.clone())).await {
            Ok(Ok(found)) if is_loopback(&found) => Peers::Here,
            Ok(Ok(_)) => Peers::Elsewhere,
            Ok(Err(_)) | Err(_) => Peers::Unknown,
        }
    });
    let found = futures_util::future::join_all(look_ups).await;
    if found.contains(&Peers::Elsewhere) {
        Peers::Elsewhere
    } else if found.is_empty() || found.contains(&Peers::Here) {
        Peers::Here
    } else {
        Peers::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::NodeConfig;

    #[tokio::test]
    async fn a_cluster_on_one_host_is_told_from_one_on_several() {
        let node =
            |rpc: &&str| NodeConfig { data: "d".into(), rpc: (*rpc).into(), store: "h:1".into(), transport: None };
        for (addresses, found) in [
            (&["box:1"][..], Peers::Here),
            (&["box:1", "box:2", "box:3"], Peers::Here),
            (&["box:1", "localhost:2", "127.0.0.9:3"], Peers::Here),
            (&["box:1", "[::1]:2", "[::ffff:127.0.0.1]:3"], Peers::Here),
            (&["box:1", "box:2", "10.0.0.3:3"], Peers::Elsewhere),
            (&["box:1", "[2001:db8::1]:2"], Peers::Elsewhere),
        ] {
            let config = Options::of_nodes(addresses.iter().map(node).collect());
            assert_eq!(peers(&config, 0).await, found, "{addresses:?}");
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
