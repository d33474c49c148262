//! Decides whether to connect to a node directly or through a proxy. `ureq` takes the proxy from
//! the first of `ALL_PROXY`, `HTTPS_PROXY` and `HTTP_PROXY`, each also in lowercase.
//!
//! Those variables are meant for connections to other machines, so loopback addresses bypass the
//! proxy. The proxy cannot reach this machine's loopback addresses, and the client would get the
//! proxy's response instead of the node's.

use std::net::IpAddr;
use ureq::{Proxy, ProxyBuilder, ProxyProtocol};

/// Returns the proxy of the environment, set to tunnel plain HTTP with `CONNECT`, too. If it
/// forwarded requests, its own 503 could pass for a node's, which says that a write was not done.
pub(crate) fn tunnelling_proxy() -> Option<Proxy> {
    let given = Proxy::try_from_env()?;
    if !matches!(given.protocol(), ProxyProtocol::Http | ProxyProtocol::Https) {
        return Some(given);
    }
    let mut proxy = Proxy::builder(given.protocol()).host(given.host()).port(given.port()).force_tunnel(true);
    if let Some(username) = given.username() {
        proxy = proxy.username(username);
    }
    if let Some(password) = given.password() {
        proxy = proxy.password(password);
    }
    // `ureq` knows a few more patterns than `is_listed`, such as `192.168.*`.
    let proxy = no_proxy_lists()
        .iter()
        .flat_map(|list| list.split(','))
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
        .fold(proxy, ProxyBuilder::no_proxy);
    // `given` has the same parts, so this should not fail. If it does, `given` must not be used.
    proxy.build().ok()
}

fn no_proxy_lists() -> [String; 2] {
    ["no_proxy", "NO_PROXY"].map(|name| std::env::var(name).unwrap_or_default())
}

/// Returns whether connections to `host` bypass the proxy.
pub(crate) fn is_direct(host: &str) -> bool {
    is_loopback(host) || no_proxy_lists().iter().any(|list| is_listed(host, list))
}

/// Returns the host in lowercase, without a trailing dot and without the brackets of an IPv6
/// address.
fn normalize_host(host: &str) -> String {
    host.trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase()
}

fn is_loopback(host: &str) -> bool {
    let host = normalize_host(host);
    let address = host.parse().map(|address: IpAddr| address.to_canonical());
    host == "localhost"
        || host.ends_with(".localhost")
        || address.is_ok_and(|address| address.is_loopback() || address.is_unspecified())
}

/// Returns whether `list`, the value of `no_proxy`, matches the host: by `*`, name, domain suffix,
/// address, or a network such as `10.0.0.0/8`.
fn is_listed(host: &str, list: &str) -> bool {
    let host = normalize_host(host);
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty()).any(|entry| {
        let name = normalize_host(entry.trim_start_matches('*').trim_start_matches('.'));
        let is_in_domain = || host.strip_suffix(&name).is_some_and(|before| before.is_empty() || before.ends_with('.'));
        entry == "*" || !name.is_empty() && is_in_domain() || is_in_network(&host, entry).unwrap_or(false)
    })
}

/// Returns whether `host` is in `network`, which is in CIDR notation. Returns `None` if either
/// cannot be parsed.
fn is_in_network(host: &str, network: &str) -> Option<bool> {
    let (base, prefix_length) = network.split_once('/')?;
    let base: IpAddr = base.parse().ok()?;
    let prefix_length: u32 = prefix_length.parse().ok()?;
    // The number of address bits that follow the network prefix.
    let host_bits = |bits: u32| bits.checked_sub(prefix_length);
    Some(match (host.parse().ok()?, base) {
        (IpAddr::V4(host), IpAddr::V4(base)) => {
            (host.to_bits() ^ base.to_bits()).checked_shr(host_bits(32)?).unwrap_or(0) == 0
        }
        (IpAddr::V6(host), IpAddr::V6(base)) => {
            (host.to_bits() ^ base.to_bits()).checked_shr(host_bits(128)?).unwrap_or(0) == 0
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_addresses_are_recognized_in_every_form() {
        for host in [
            "localhost",
            "LocalHost.",
            "a.localhost",
            "127.0.0.1",
            "127.9.9.9",
            "[::1]",
            "[::ffff:127.0.0.1]",
            "0.0.0.0",
        ] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["localhost.example.org", "notlocalhost", "128.0.0.1", "[::2]", "node0"] {
            assert!(!is_loopback(host), "{host}");
        }
    }

    #[test]
    fn no_proxy_matches_hosts_domains_addresses_and_networks() {
        for (host, list, expected) in [
            ("node0", "*", true),
            ("node0", "a, NODE0 ,b", true),
            ("node0.db.example.org", "example.org", true),
            ("node0.db.example.org", ".example.org", true),
            ("node0.db.example.org", "*.example.org", true),
            ("node0.badexample.org", "example.org", false),
            ("10.1.2.3", "10.1.2.3", true),
            ("10.1.2.3", "10.0.0.0/8", true),
            ("10.1.2.3", "10.1.2.0/31", false),
            ("10.1.2.3", "0.0.0.0/0", true),
            ("10.1.2.3", "10.1.2.3/33", false),
            ("[fd00::7]", "fd00::/8", true),
            ("[fd00::7]", "::/0", true),
            ("node0", "10.0.0.0/8", false),
            ("node0", "", false),
            ("node0", ",.,", false),
        ] {
            assert_eq!(is_listed(host, list), expected, "{host} in {list:?}");
        }
    }
}
