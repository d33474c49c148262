//! Parses the URLs in etcd's flags, and derives the ports on which the node listens.

use super::flags::Flags;
use paxos_runtime::options::{EndpointTraffic, ListenEndpoint, check_address, split_host_port};
use paxos_store::LABEL_BYTES_MAX;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The placeholder for the TCP address of a member that has only a Unix socket. Nobody connects to
/// this address.
const PLACEHOLDER_TCP_ADDRESS: &str = "localhost:0";

/// etcd's default for `--initial-cluster`.
pub(crate) const DEFAULT_INITIAL_CLUSTER: &str = "default=http://localhost:2380";

/// A URL from one of etcd's flags: `http://host:port`, `unix://path`, or their TLS forms `https://`
/// and `unixs://`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Url {
    pub(crate) is_https: bool,
    /// The URL's `host:port`. For a Unix socket, this is the placeholder `PLACEHOLDER_TCP_ADDRESS`.
    pub(crate) address: String,
    /// The path of the socket, if the URL names a Unix socket.
    pub(crate) socket: Option<String>,
}

impl Url {
    pub(crate) fn parse(flag: &str, text: &str) -> Result<Url, String> {
        let invalid_value = |why: &str| format!("--{flag}: {text:?} {why}");
        let (scheme, rest) = text.trim().split_once(':').unwrap_or_default();
        let scheme = scheme.to_ascii_lowercase();
        if scheme == "unix" || scheme == "unixs" {
            // etcd also takes `unix:/path`.
            let path = rest.strip_prefix("//").unwrap_or(rest).trim_end_matches('/');
            if path.is_empty() {
                return Err(invalid_value("must end with the path of a socket"));
            }
            return Ok(Url {
                is_https: scheme == "unixs",
                address: PLACEHOLDER_TCP_ADDRESS.into(),
                socket: Some(path.into()),
            });
        }
        let (is_https, address) = match (scheme.as_str(), rest.trim_end_matches('/').strip_prefix("//")) {
            ("http", Some(address)) => (false, address),
            ("https", Some(address)) => (true, address),
            _ => return Err(invalid_value("must begin with http://, https://, unix:// or unixs://")),
        };
        // etcd accepts a user name and a password before the host, and does not use them.
        let address = address.rsplit_once('@').map_or(address, |(_, address)| address);
        let address = if address.starts_with(':') { format!("0.0.0.0{address}") } else { address.into() };
        check_address(&address).map_err(|why| invalid_value(&format!("must end with host:port: {why}")))?;
        Ok(Url { is_https, address, socket: None })
    }

    /// Returns the host, without the brackets of an IPv6 address.
    pub(crate) fn host_without_brackets(&self) -> &str {
        split_host_port(&self.address).map_or("", |(host, _)| host).trim_matches(['[', ']'])
    }

    /// Returns whether the host is a name rather than an IP address.
    pub(crate) fn has_host_name(&self) -> bool {
        self.host_without_brackets().parse::<IpAddr>().is_err()
    }

    pub(crate) fn port(&self) -> Option<u16> {
        split_host_port(&self.address).map(|(_, port)| port)
    }
}

/// Returns the first URL in `urls` that uses TCP, so that other members can query this member's
/// status there. If all URLs name Unix sockets, returns the first URL.
pub(crate) fn first_tcp_url(urls: &[Url]) -> &Url {
    urls.iter().find(|url| url.socket.is_none()).unwrap_or(&urls[0])
}

/// Formats the URLs as a comma-separated list.
pub(crate) fn to_comma_list(urls: &[Url]) -> String {
    let text = |url: &Url| match &url.socket {
        Some(path) => format!("{}://{path}", if url.is_https { "unixs" } else { "unix" }),
        None => format!("{}://{}", if url.is_https { "https" } else { "http" }, url.address),
    };
    urls.iter().map(text).collect::<Vec<_>>().join(",")
}

/// Parses the URLs of the flag `name`. Returns at least one, unless the flag's default is empty.
pub(crate) fn parse_url_list_flag(flags: &Flags, name: &str) -> Result<Vec<Url>, String> {
    let urls =
        flags.comma_separated_values(name).iter().map(|text| Url::parse(name, text)).collect::<Result<Vec<_>, _>>()?;
    if urls.is_empty() && flags.explicit_value(name).is_some() || to_comma_list(&urls).len() > LABEL_BYTES_MAX {
        return Err(flags.invalid_value_message(name, &format!("a list of URLs, of at most {LABEL_BYTES_MAX} bytes")));
    }
    Ok(urls)
}

/// Returns the ports on which the node listens.
pub(crate) fn listen_ports(flags: &Flags) -> Result<Vec<ListenEndpoint>, String> {
    let mut ports = Vec::new();
    let is_shared = flags.explicit_value("listen-client-http-urls").is_none();
    let gateway = flags.is_true("enable-grpc-gateway");
    let allows_no_host = flags.is_set_to_empty_value("host-whitelist");
    if allows_no_host {
        tracing::warn!(
            "--host-whitelist is empty, so client URLs with http:// serve keys only by gRPC, not by HTTP requests"
        );
    }
    for (name, audience) in [
        ("listen-peer-urls", EndpointTraffic::Peers),
        (
            "listen-client-urls",
            EndpointTraffic::Clients { grpc: true, gateway: gateway && is_shared, metrics: is_shared },
        ),
        ("listen-client-http-urls", EndpointTraffic::Clients { grpc: false, gateway, metrics: true }),
        ("listen-metrics-urls", EndpointTraffic::Probes),
    ] {
        let urls = if audience == EndpointTraffic::Peers {
            peer_listen_urls(flags)?
        } else {
            parse_url_list_flag(flags, name)?
        };
        let mut ports_of_flag = Vec::new();
        for url in urls {
            // For etcd, as for any Go program, listening on 0.0.0.0 includes all IPv6 addresses.
            let address =
                url.address.strip_prefix("0.0.0.0:").map_or(url.address.clone(), |port| format!("[::]:{port}"));
            let audience = match audience {
                EndpointTraffic::Clients { grpc, .. } if allows_no_host && !url.is_https => {
                    EndpointTraffic::Clients { grpc, gateway: false, metrics: false }
                }
                audience => audience,
            };
            let is_unix = url.socket.is_some();
            ports_of_flag.push(ListenEndpoint {
                address: url.socket.unwrap_or(address),
                is_unix,
                audience,
                is_plain: !url.is_https,
                plain_audience: None,
                is_shared: flags.is_true("socket-reuse-port"),
            });
        }
        ports.extend(merge_tls_and_plain_ports(ports_of_flag));
    }
    Ok(ports)
}

/// Merges the two entries of an address that is listed both with and without TLS into one port.
fn merge_tls_and_plain_ports(mut ports: Vec<ListenEndpoint>) -> Vec<ListenEndpoint> {
    let listed = ports.clone();
    let with_other_scheme = |port: &ListenEndpoint| {
        listed.iter().find(|other| other.address == port.address && other.is_plain != port.is_plain)
    };
    ports.retain(|port| !port.is_plain || with_other_scheme(port).is_none());
    for port in &mut ports {
        port.plain_audience = with_other_scheme(port).map(|plain| plain.audience);
    }
    ports
}

/// Parses `--listen-peer-urls`. Either all peers use TLS or none does, so if the list mixes
/// schemes, only URLs with the scheme of the first advertised URL are kept.
fn peer_listen_urls(flags: &Flags) -> Result<Vec<Url>, String> {
    let mut urls = parse_url_list_flag(flags, "listen-peer-urls")?;
    if urls.iter().any(|url| url.is_https != urls[0].is_https) {
        let is_https = parse_url_list_flag(flags, "initial-advertise-peer-urls")?[0].is_https;
        let unused = Vec::from_iter(urls.extract_if(.., |url| url.is_https != is_https));
        tracing::warn!(
            "{} in --listen-peer-urls has no effect: peers connect only with the scheme of the first advertised URL",
            to_comma_list(&unused)
        );
    }
    Ok(urls)
}

/// Returns the hosts of `--host-whitelist`, or an empty list if it allows all hosts.
pub(crate) fn allowed_http_hosts(flags: &Flags) -> Vec<String> {
    let hosts = flags.comma_separated_values("host-whitelist");
    if hosts.iter().any(|host| host == "*") { Vec::new() } else { hosts }
}

/// Parses `--initial-cluster` into each member's URLs, by member name.
pub(crate) fn parse_initial_cluster_flag(flags: &Flags) -> Result<BTreeMap<String, Vec<Url>>, String> {
    const INITIAL_CLUSTER_FLAG: &str = "initial-cluster";
    // Sample configuration files contain etcd's default for `--initial-cluster`. Treat that value
    // as absent, so that the cluster consists of this member alone, whatever its `--name` is.
    let has_discovery = flags.explicit_value("discovery-srv").or(flags.explicit_value("discovery-token")).is_some();
    let is_default = flags.value_or_default(INITIAL_CLUSTER_FLAG) == DEFAULT_INITIAL_CLUSTER
        && (flags.value_or_default("name") != "default" || has_discovery);
    let mut members = parse_initial_cluster_members(
        INITIAL_CLUSTER_FLAG,
        if is_default { "" } else { flags.value_or_default(INITIAL_CLUSTER_FLAG) },
    )?;
    if members.is_empty() {
        members
            .insert(flags.value_or_default("name").into(), parse_url_list_flag(flags, "initial-advertise-peer-urls")?);
    }
    Ok(members)
}

/// Parses `list`, which consists of comma-separated `name=URL` pairs. Errors mention `flag`.
pub(crate) fn parse_initial_cluster_members(flag: &str, list: &str) -> Result<BTreeMap<String, Vec<Url>>, String> {
    let mut members = BTreeMap::<String, Vec<Url>>::new();
    for member in list.split(',').map(str::trim).filter(|member| !member.is_empty()) {
        let (name, url) =
            member.split_once('=').ok_or_else(|| format!("--{flag} is {list:?}, and must be a list of name=URL"))?;
        members.entry(name.trim().into()).or_default().push(Url::parse(flag, url)?);
    }
    if members.iter().any(|(name, urls)| name.len().max(to_comma_list(urls).len()) > LABEL_BYTES_MAX) {
        return Err(format!(
            "--{flag}: a member's name and its list of URLs may each have at most {LABEL_BYTES_MAX} bytes"
        ));
    }
    if members.len() > 1 && members.values().any(|urls| urls[0].socket.is_some()) {
        return Err(format!(
            "--{flag}: a peer URL may be a Unix socket only in a single-member cluster. Peers need TCP"
        ));
    }
    Ok(members)
}
