//! Decides whether to connect to a node directly or through the proxy that the environment names.
//!
//! The proxy variables are meant for connections to other machines, so loopback addresses bypass
//! the proxy. The proxy cannot reach this machine's loopback addresses, and the client would get
//! the proxy's response instead of the node's.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::net::IpAddr;
use ureq::{Proxy, ProxyBuilder, ProxyProtocol};

/// The variables that can name a proxy, in the order in which `ureq` reads them.
const VARIABLES: [&str; 6] = ["ALL_PROXY", "all_proxy", "HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];

/// Returns the first variable that names a proxy, and that proxy.
fn first_in_environment() -> Option<(&'static str, Proxy)> {
    VARIABLES.into_iter().find_map(|name| Some((name, parse(&std::env::var(name).ok()?)?)))
}

/// Returns the name of the variable that sets the proxy. Messages show it in place of the proxy's
/// URL, which may contain a password.
pub(crate) fn variable_in_use() -> &'static str {
    first_in_environment().map_or("the environment", |(name, _)| name)
}

/// Returns the first variable that is set but was skipped, because it holds no valid URL.
pub(crate) fn ignored_variable() -> Option<&'static str> {
    let value_of = |name| Some((name, std::env::var_os(name)?.to_string_lossy().into_owned()));
    let (name, url) = VARIABLES.into_iter().filter_map(value_of).find(|(_, url)| !url.trim().is_empty())?;
    parse(&url).is_none().then_some(name)
}

/// Parses a proxy's URL. People paste passwords into it without percent-encoding them, and a `/`,
/// `?` or `#` would then end the URL's host part early, so that the user name becomes the host.
fn parse(url: &str) -> Option<Proxy> {
    /// `%` stays, because the password may already be encoded.
    const TO_ENCODE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'%');

    let url = url.trim();
    let (scheme, rest) = url.split_once("://").filter(|(scheme, _)| !scheme.contains(':')).unwrap_or(("http", url));
    let Some((credentials, address)) = rest.rsplit_once('@') else {
        return Proxy::new(url).ok();
    };
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let user = utf8_percent_encode(user, TO_ENCODE);
    let password = utf8_percent_encode(password, TO_ENCODE);
    Proxy::new(&format!("{scheme}://{user}:{password}@{address}")).ok()
}

pub(crate) fn is_http(proxy: &Proxy) -> bool {
    matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https)
}

/// Returns the proxy of the environment, set to tunnel plain HTTP with `CONNECT`, too. If it
/// forwarded requests, its own 503 could pass for a node's, which says that a write was not done.
pub(crate) fn tunnelling_proxy() -> Option<Proxy> {
    let (_, given) = first_in_environment()?;
    if !is_http(&given) {
        // Without its feature for SOCKS, `ureq` panics on a SOCKS proxy that it has not read from
        // the environment itself.
        return Proxy::try_from_env().filter(|proxy| !is_http(proxy));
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

pub(crate) fn is_loopback(host: &str) -> bool {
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
    fn a_password_means_the_same_with_and_without_percent_encoding() {
        for (typed, password) in [
            ("a/b", "a/b"),
            ("a%2Fb", "a/b"),
            ("12#b", "12#b"),
            ("a?b", "a?b"),
            ("a@b:c", "a@b:c"),
            ("a://b", "a://b"),
            ("a b", "a b"),
            ("größe", "größe"),
            ("100%", "100%"),
        ] {
            for url in [format!("http://ada:{typed}@proxy:3128/"), format!(" ada:{typed}@proxy:3128\r")] {
                let proxy = parse(&url).unwrap_or_else(|| panic!("{url:?} should name a proxy"));
                assert_eq!((proxy.host(), proxy.port()), ("proxy", 3128), "{url:?}");
                assert_eq!((proxy.username(), proxy.password()), (Some("ada"), Some(password)), "{url:?}");
            }
        }
        assert_eq!(parse(""), None);
    }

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
