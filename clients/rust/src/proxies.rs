//! Decides whether to connect to a node directly or through the proxy that the environment names.
//!
//! The proxy variables are meant for connections to other machines, so loopback addresses bypass
//! the proxy. The proxy cannot reach this machine's loopback addresses, and the client would get
//! the proxy's response instead of the node's.

use std::net::IpAddr;
use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};

/// The variables that can name a proxy, in the order in which `ureq` reads them.
const VARIABLES: [&str; 6] = ["ALL_PROXY", "all_proxy", "HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];

/// Returns the name of the variable that sets the proxy. Messages show it in place of the proxy's
/// URL, which may contain a password.
pub(crate) fn variable_in_use() -> &'static str {
    let names_proxy = |name: &&str| std::env::var(name).is_ok_and(|url| Proxy::new(&url).is_ok());
    VARIABLES.into_iter().find(names_proxy).unwrap_or("the environment")
}

/// Returns the first variable that is set but was skipped, because it holds no valid URL.
pub(crate) fn ignored_variable() -> Option<&'static str> {
    let value_of = |name| Some((name, std::env::var_os(name)?.to_string_lossy().into_owned()));
    let (name, url) = VARIABLES.into_iter().filter_map(value_of).find(|(_, url)| !url.trim().is_empty())?;
    Proxy::new(&url).is_err().then_some(name)
}

pub(crate) fn is_http(proxy: &Proxy) -> bool {
    matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https)
}

/// Returns the proxy of the environment, set to tunnel plain HTTP with `CONNECT`, too. If it
/// forwarded requests, its own 503 could pass for a node's, which says that a write was not done.
pub(crate) fn tunnelling_proxy() -> Option<Proxy> {
    let given = Proxy::try_from_env()?;
    if !is_http(&given) {
        // Without its feature for SOCKS, `ureq` panics on a SOCKS proxy that it has not read from
        // the environment itself.
        return Some(given);
    }
    let mut proxy = Proxy::builder(given.protocol()).host(given.host()).port(given.port()).force_tunnel(true);
    if let Some(username) = given.username() {
        proxy = proxy.username(username);
    }
    if let Some(password) = given.password() {
        proxy = proxy.password(password);
    }
    // `given` has the same parts, so this should not fail. If it does, `given` must not be used.
    proxy.build().ok()
}

/// Returns whether connections to `uri` bypass the proxy.
pub(crate) fn is_direct(uri: &Uri) -> bool {
    uri.host().is_some_and(is_loopback) || Proxy::try_from_env().is_some_and(|proxy| proxy.is_no_proxy(uri))
}

pub(crate) fn is_loopback(host: &str) -> bool {
    let host = host.trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
    let address = host.parse().map(|address: IpAddr| address.to_canonical());
    host == "localhost"
        || host.ends_with(".localhost")
        || address.is_ok_and(|address| address.is_loopback() || address.is_unspecified())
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
}
