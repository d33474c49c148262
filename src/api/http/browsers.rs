//! Keeps web pages away from the data. Without access control, anyone who can reach a node can use
//! it, including any web page that is open in a browser.
//!
//! **Writes (CSRF).** Browsers say which page made a request: in `Sec-Fetch-Site`, which they send
//! to HTTPS sites and to the local host, and in `Origin`, which they send with every write. A write
//! with neither header does not come from a web page. If `Sec-Fetch-Site` is present, `Origin` is
//! ignored. Otherwise `Origin` must match the `Host` header.
//!
//! **DNS rebinding.** A page's owner can point the page's domain at the node's address. The browser
//! then takes the node for the page's own server, and a read has nothing that tells it from any
//! other client's. So the name in `Host` must be one that no such owner controls. TLS excludes this
//! attack, because the node has no certificate for that domain.

use super::errors::{ErrorCode, HttpError};
use super::request::header;
use crate::service::Service;
use std::net::IpAddr;
use warp::http::{HeaderMap, Request};

/// The top-level domains under which nobody can register a name.
const RESERVED_DOMAINS: [&str; 4] = ["localhost", "local", "internal", "svc"];

/// Refuses a write sent by a web page of another site.
pub(in crate::api) fn refuse_cross_site_request(headers: &HeaderMap, service: &Service) -> Result<(), HttpError> {
    let site = header(headers, "sec-fetch-site")?;
    let origin = header(headers, "origin")?;
    let own = match (site, origin) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => {
            is_own_origin(origin, header(headers, "host")?.unwrap_or(""), || own_addresses(service))
        }
        (None, None) => true,
    };
    if own {
        return Ok(());
    }
    let message =
        "a web page of another site sent this write (a cross-origin request); the request was not carried out";
    Err(HttpError::new(ErrorCode::ForeignPage, message))
}

/// Refuses a read without TLS that may come from a web page of another site. Credentials in the
/// request prove nothing, because a node that serves strangers does not check them.
pub(super) fn refuse_rebound_read(headers: &HeaderMap, service: &Service) -> Result<(), HttpError> {
    let host = header(headers, "host")?.unwrap_or_default();
    if is_trusted_host(host, || own_addresses(service)) || !service.serves_strangers() {
        return Ok(());
    }
    let message = "this node does not know the request's host as one of its names, so a web page of another site may \
                   have sent the request. Use an IP address, or give the node that name with --host-alias";
    Err(HttpError::new(ErrorCode::ForeignPage, message))
}

/// Returns the members' addresses, and the aliases of this node.
fn own_addresses(service: &Service) -> Vec<String> {
    let members = service.monitor.member_addresses().into_values().flat_map(|member| [member.rpc, member.store]);
    members.chain(service.host_aliases().iter().cloned()).collect()
}

/// Refuses a request whose host is not in `allowed`, the list from `--host-whitelist`. An empty
/// list allows every host.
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
fn is_own_origin(origin: &str, host: &str, own_addresses: impl FnOnce() -> Vec<String>) -> bool {
    let is_same = origin.split_once("://").is_some_and(|(_, authority)| authority.eq_ignore_ascii_case(host));
    is_same && !host.is_empty() && is_trusted_host(host, own_addresses)
}

/// Whether no owner of a public web page controls `host`: it is an IP address, a name that nobody
/// can register, or the name in one of `own_addresses`.
fn is_trusted_host(host: &str, own_addresses: impl FnOnce() -> Vec<String>) -> bool {
    let name = host_name(host);
    if !name.contains('.') || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        return true;
    }
    let name = name.trim_end_matches('.');
    let domain = name.rsplit('.').next().unwrap_or_default();
    let is_own = |address: &String| host_name(address).trim_end_matches('.').eq_ignore_ascii_case(name);
    RESERVED_DOMAINS.iter().any(|reserved| reserved.eq_ignore_ascii_case(domain)) || own_addresses().iter().any(is_own)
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
        let members = || vec!["kv1.example:4000".to_owned()];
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

    #[test]
    fn a_host_is_trusted_unless_a_stranger_can_register_it() {
        let is_trusted = |host| is_trusted_host(host, || vec!["kv1.example:4000".into(), "Alias.Example".into()]);
        for host in ["10.1.2.3:4000", "[::1]", "[::ffff:10.1.2.3]:1", "etcd:2379", "localhost.", "kv1.example.:80"] {
            assert!(is_trusted(host), "{host}");
        }
        for host in ["a.b.svc:2379", "a.b.svc.cluster.local", "db.INTERNAL.", "alias.example:4000", ""] {
            assert!(is_trusted(host), "{host}");
        }
        for host in ["page.example", "page.example.:4000", "ai.", "127.0.0.1.page.example", "localhost.page.example"] {
            assert!(!is_trusted(host), "{host}");
        }
        for host in ["notlocal.example", "page.mylocal", "x.kv1.example", "kv1.example.page.example"] {
            assert!(!is_trusted(host), "{host}");
        }
    }
}
