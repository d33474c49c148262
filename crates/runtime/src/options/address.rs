//! Validates address syntax: `host:port`, or just a host. This gives more precise errors than a
//! failed DNS lookup would.

use paxos_consensus::replica::registration::TEXT_MAX;
use std::net::Ipv6Addr;

/// Characters that occur in URLs and lists, but in no address.
const FORBIDDEN_CHARACTERS: &str = "/?#@,;";

/// Splits `host:port`.
pub fn split_host_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':').filter(|(host, _)| !host.is_empty())?;
    Some((host, port.parse().ok()?))
}

/// Whether `text` is a host without a port. An IPv6 address may be in brackets.
pub(super) fn is_host_without_port(text: &str) -> bool {
    is_ipv6(text) || (!text.is_empty() && !text.contains([':', '[', ']']))
}

/// Whether `host` is an IPv6 address, perhaps in brackets, and perhaps with a zone as in
/// `fe80::1%eth0`.
fn is_ipv6(host: &str) -> bool {
    let inner = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    inner.split('%').next().is_some_and(|address| address.parse::<Ipv6Addr>().is_ok())
}

/// Fails if `text` is a URL, or contains a character that is not valid in an address.
pub(super) fn reject_url_or_bad_characters(text: &str) -> Result<(), String> {
    if let Some((_, rest)) = text.split_once("://") {
        let address = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let address = if split_host_port(address).is_some() { format!("{address:?}") } else { "host:port".into() };
        return Err(format!("{text:?} is a URL, and an address is needed: write {address}"));
    }
    match text.chars().find(|char| char.is_whitespace() || char.is_control() || FORBIDDEN_CHARACTERS.contains(*char)) {
        Some(wrong) => Err(format!("{text:?} is not an address: it contains {wrong:?}")),
        None => Ok(()),
    }
}

/// Checks that `address` is `host:port` and short enough for the log, and returns the port.
pub fn check(address: &str) -> Result<u16, String> {
    if address.len() > TEXT_MAX {
        return Err(format!("the address {address:?} has more than {TEXT_MAX} bytes"));
    }
    reject_url_or_bad_characters(address)?;
    let (host, port) = split_host_port(address).ok_or_else(|| format!("{address:?} is not host:port"))?;
    if host.contains([':', '[', ']']) && !is_ipv6(host) {
        return Err(format!(
            "{address:?} is not host:port. Write an IPv6 address in brackets, followed by the port: [2001:db8::1]:3000"
        ));
    }
    Ok(port)
}

/// Like [`check`], but also refuses port 0. Use this for an address to which other nodes or clients
/// will connect.
pub fn check_advertised_address(address: &str) -> Result<u16, String> {
    match check(address)? {
        0 => Err(format!("the port of {address:?} cannot be 0, because others must know which port to connect to")),
        port => Ok(port),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_host_and_a_port() {
        for right in ["db:1", "db_1.example.:1", "10.0.0.1:1", "[::1]:1", "::1:1", "[fe80::1%2]:1", "fe80::1%eth0:1"] {
            assert_eq!(check(right), Ok(1), "{right}");
        }
        for (wrong, words) in [
            ("http://db:4000", "is a URL, and an address is needed: write \"db:4000\""),
            ("https://db:4000/kvstore/?x", "write \"db:4000\""),
            ("http://db", "write host:port"),
            ("db:4000/kvstore/", "contains '/'"),
            ("a:1,b:2", "contains ','"),
            (" db:1", "contains ' '"),
            ("db", "is not host:port"),
            ("db:http", "is not host:port"),
            ("db:65536", "is not host:port"),
            ("2001:db8::1", "IPv6 address in brackets"),
            ("[2001:db8::1]", "is not host:port"),
            ("db:3000:4000", "is not host:port"),
        ] {
            let why = check(wrong).expect_err(wrong);
            assert!(why.contains(words) && why.contains(wrong), "{wrong}: {why}");
        }
    }

    #[test]
    fn an_address_must_fit_in_a_registration() {
        let of_length = |length: usize| format!("{}:1", "a".repeat(length - 2));
        assert_eq!(check(&of_length(TEXT_MAX)), Ok(1));
        assert!(check(&of_length(TEXT_MAX + 1)).is_err_and(|why| why.contains("more than 260 bytes")));
    }
}
