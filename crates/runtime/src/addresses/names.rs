//! Looks up the addresses of a peer.

use crate::host;
use crate::options::split_host_port;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The name and port of a peer, and the addresses that it had at the last lookup.
///
/// A lookup cannot be cancelled, and it blocks while the name server does not answer. To keep
/// blocked lookups from piling up, only one runs at a time. Callers wait for it with a timeout.
#[derive(Debug)]
pub(crate) struct HostName {
    /// The peer's address, written as `host:port`.
    text: String,
    known: Vec<SocketAddr>,
    look_up: Option<JoinHandle<io::Result<Vec<SocketAddr>>>>,
}

impl HostName {
    /// Creates a name from `text`, which is `host:port`.
    pub(crate) fn new(text: String) -> HostName {
        HostName { text, known: Vec::new(), look_up: None }
    }

    /// Creates a name whose next lookup returns `addresses`.
    #[cfg(test)]
    pub(crate) fn with_fixed_lookup_result(addresses: Vec<SocketAddr>) -> HostName {
        HostName { look_up: Some(host::spawn(async { Ok(addresses) })), ..HostName::new("test".into()) }
    }

    /// Looks the name up again, and waits at most `time_limit` for the answer. If the lookup fails
    /// or times out, returns the addresses that were found last, or an error if none were ever
    /// found.
    pub(crate) async fn resolve_or_use_cached(&mut self, time_limit: Duration) -> Result<&[SocketAddr], String> {
        if let Ok(address) = self.text.parse() {
            self.known = vec![address];
            return Ok(&self.known);
        }
        let text = &self.text;
        let look_up = self.look_up.get_or_insert_with(|| host::spawn(resolve_to_socket_addresses(text.clone())));
        let why = match timeout(time_limit, look_up).await {
            Err(_) => "the name server does not answer the DNS lookup in time".into(),
            Ok(ended) => {
                self.look_up = None;
                match ended.unwrap_or_else(|error| Err(io::Error::other(error))) {
                    Ok(found) => {
                        self.known = found;
                        String::new()
                    }
                    Err(error) => error.to_string(),
                }
            }
        };
        if self.known.is_empty() { Err(format!("the host name does not resolve yet: {why}")) } else { Ok(&self.known) }
    }
}

/// Whether the host of `address` looks like an IP address, valid or not. Host names never end in a
/// numeric label.
pub(super) fn host_looks_like_ip_address(address: &str) -> bool {
    let host = split_host_port(address).map_or(address, |(host, _)| host).trim_end_matches('.');
    let last = host.rsplit('.').next().unwrap_or(host);
    host.contains(':') || last.bytes().all(|byte| byte.is_ascii_digit())
}

/// Resolves `host:port` to its addresses, without duplicates. Fails if there are none.
///
/// An IPv4-mapped address such as `::ffff:10.0.0.1` is converted to IPv4, because an IPv6-only
/// socket cannot bind it.
pub(super) async fn resolve_to_socket_addresses(text: String) -> io::Result<Vec<SocketAddr>> {
    if host::is_simulated() && text.parse::<SocketAddr>().is_err() {
        return Err(io::Error::other("host names are not simulated: use IP addresses"));
    }
    let mut found: Vec<SocketAddr> = Vec::new();
    for mut address in lookup_host(text).await? {
        address.set_ip(address.ip().to_canonical());
        if !found.contains(&address) {
            found.push(address);
        }
    }
    if found.is_empty() { Err(io::Error::other("the host name resolves to no IP address")) } else { Ok(found) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_ip_address_is_not_taken_for_a_host_name() {
        assert!(
            ["127.0.0.1:1", "127.1:1", "256.0.0.1:1", "[::1]:1", "[::x]:1"].into_iter().all(host_looks_like_ip_address)
        );
        assert!(!["db:1", "db1:1", "1.db:1", "3com.example.:1"].into_iter().any(host_looks_like_ip_address));
    }

    #[tokio::test]
    async fn an_ipv4_mapped_address_is_converted_to_ipv4() {
        let found = resolve_to_socket_addresses("[::ffff:127.0.0.1]:7".into()).await.unwrap();
        assert_eq!(found, [SocketAddr::from(([127, 0, 0, 1], 7))]);
    }

    #[tokio::test]
    async fn the_last_addresses_are_used_while_the_name_server_is_silent() {
        let mut name = HostName::new("localhost:7".into());
        let found = name.resolve_or_use_cached(Duration::from_secs(20)).await.unwrap().to_vec();
        assert!(!found.is_empty() && found.iter().all(|address| address.ip().is_loopback() && address.port() == 7));
        name.look_up = Some(host::spawn(std::future::pending()));
        assert_eq!(name.resolve_or_use_cached(Duration::ZERO).await.unwrap(), found);
        assert!(name.look_up.is_some(), "there is one look-up at a time");
        name.known.clear();
        assert!(name.resolve_or_use_cached(Duration::ZERO).await.unwrap_err().contains("does not answer"));
    }
}
