//! Blocks cross-site writes (CSRF). Without access control, anyone who can reach a node can write
//! to it, including any web page open in a browser.
//!
//! Browsers send headers that say which page made a request: `Sec-Fetch-Site` in requests to HTTPS
//! sites and to the local host, and `Origin` in every write. A write with neither header does not
//! come from a web page, and is allowed. If `Sec-Fetch-Site` is present, `Origin` is ignored.
//!
//! Otherwise `Origin` must match the `Host` header. That is not sufficient: an attacker can point
//! their own domain at the node's address (DNS rebinding), and both headers then have that domain.
//! So the host must also be an IP address, `localhost` or a subdomain of it, or the host name of a
//! cluster member.

use super::errors::{ErrorCode, HttpError};
use super::request::header;
use paxos_runtime::cluster::Member;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use warp::http::{HeaderMap, Request};

/// Refuses a write sent by a web page of another site.
pub(in crate::api) fn refuse_cross_site_request(
    headers: &HeaderMap,
    members: impl FnOnce() -> BTreeMap<u64, Member>,
) -> Result<(), HttpError> {
    let site = header(headers, "sec-fetch-site")?;
    let origin = header(headers, "origin")?;
    let own = match (site, origin) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => is_own_origin(origin, header(headers, "host")?.unwrap_or(""), members),
        (None, None) => true,
    };
    if own {
        return Ok(());
    }
    let message =
        "a web page of another site sent this write (a cross-origin request); the request was not carried out";
    Err(HttpError::new(ErrorCode::ForeignPage, message))
}

/// Refuses a request whose host is not in `allowed`, the list from `--host-whitelist`. An empty
/// list allows every host. The list also prevents a web page from reading data through DNS
/// rebinding.
pub(super) fn refuse_unlisted_host<B>(request: &Request<B>, allowed: &[String]) -> Result<(), HttpError> {
    if allowed.is_empty() {
        return Ok(());
    }
    // In HTTP/2, the host is part of the request's URI rather than a header.
    let host = request.uri().host().or(header(request.headers(), "host")?).unwrap_or_default();
    let name = host_name(host).trim_matches(['[', ']']);
    if allowed.iter().any(|allowed| allowed.trim_matches(['[', ']']).eq_ignore_ascii_case(name)) {
        return Ok(());
    }
    Err(HttpError::new(ErrorCode::Forbidden, "the request's host is not in --host-whitelist"))
}

/// Whether `origin` is the node itself, which the client reached as `host`.
fn is_own_origin(origin: &str, host: &str, members: impl FnOnce() -> BTreeMap<u64, Member>) -> bool {
    let same = origin.split_once("://").is_some_and(|(_, authority)| authority.eq_ignore_ascii_case(host));
    let name = host_name(host);
    let is_address = || {
        let unbracketed = name.trim_start_matches('[').trim_end_matches(']');
        unbracketed.parse::<Ipv4Addr>().is_ok() || unbracketed.parse::<Ipv6Addr>().is_ok()
    };
    let is_local = || name.eq_ignore_ascii_case("localhost") || name.to_ascii_lowercase().ends_with(".localhost");
    let is_configured = || {
        let has_same_host = |address: &String| host_name(address).eq_ignore_ascii_case(name);
        members().values().any(|member| has_same_host(&member.rpc) || has_same_host(&member.store))
    };
    same && !name.is_empty() && (is_address() || is_local() || is_configured())
}

/// Strips the port, if any, from `address`.
fn host_name(address: &str) -> &str {
    match address.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_trusted_only_for_hosts_that_an_attacker_cannot_control() {
        let member = Member { rpc: "kv1.example:3000".into(), store: "kv1.example:4000".into() };
        let members = || BTreeMap::from([(1, member.clone())]);
        for (origin, host, own) in [
            ("http://127.0.0.1:4000", "127.0.0.1:4000", true),
            ("http://[::1]:4000", "[::1]:4000", true),
            ("http://localhost:4000", "localhost:4000", true),
            ("http://KV1.example:4000", "kv1.example:4000", true),
            ("http://kv1.example", "kv1.example", true),
            ("http://127.0.0.1:8080", "127.0.0.1:4000", false),
            ("http://elsewhere.example:4000", "kv1.example:4000", false),
            ("http://rebound.example:4000", "rebound.example:4000", false),
            ("null", "127.0.0.1:4000", false),
            ("http://", "", false),
        ] {
            assert_eq!(is_own_origin(origin, host, members), own, "{origin} at {host}");
        }
    }
}
