//! The URLs in etcd's flags.

use super::flags::Flags;
use paxos::model::mvcc::LABEL_BYTES_MAX;
use paxos_runtime::options::{Audience, Port, check_address, split};
use std::collections::BTreeMap;

/// Stands in for the address of a member that has only a Unix socket. Nobody connects to it.
const NO_TCP_ADDRESS: &str = "localhost:0";

/// `http://host:port` or `unix://path`, or the same with TLS: `https` and `unixs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Url {
    pub(crate) is_https: bool,
    /// `host:port`.
    pub(crate) address: String,
    /// The path, if it is a Unix socket.
    pub(crate) socket: Option<String>,
}

impl Url {
    pub(crate) fn parse(flag: &str, text: &str) -> Result<Url, String> {
        let wrong = |why: &str| format!("--{flag}: {text:?} {why}");
        let (is_https, address) = match text.trim().trim_end_matches('/').split_once("://") {
            Some(("http", address)) => (false, address),
            Some(("https", address)) => (true, address),
            Some((scheme @ ("unix" | "unixs"), path)) => {
                let socket = Some(path.to_owned());
                return Ok(Url { is_https: scheme == "unixs", address: NO_TCP_ADDRESS.into(), socket });
            }
            _ => return Err(wrong("must begin with http://, https://, unix:// or unixs://")),
        };
        let address = if address.starts_with(':') { format!("0.0.0.0{address}") } else { address.into() };
        check_address(&address).map_err(|_| wrong("must end with host:port"))?;
        Ok(Url { is_https, address, socket: None })
    }

    pub(crate) fn host(&self) -> &str {
        split(&self.address).map_or("", |(host, _)| host)
    }
}

/// The URL at which other members can ask for the status, or else the first one.
pub(crate) fn first_tcp(urls: &[Url]) -> &Url {
    urls.iter().find(|url| url.socket.is_none()).unwrap_or(&urls[0])
}

/// The URLs as one text.
pub(crate) fn joined(urls: &[Url]) -> String {
    let text = |url: &Url| match &url.socket {
        Some(path) => format!("{}://{path}", if url.is_https { "unixs" } else { "unix" }),
        None => format!("{}://{}", if url.is_https { "https" } else { "http" }, url.address),
    };
    urls.iter().map(text).collect::<Vec<_>>().join(",")
}

/// The URLs of a flag. There is one at least, unless its default is empty.
pub(crate) fn of(flags: &Flags, name: &str) -> Result<Vec<Url>, String> {
    let urls = flags.list(name).iter().map(|text| Url::parse(name, text)).collect::<Result<Vec<_>, _>>()?;
    if urls.is_empty() && flags.given(name).is_some() || joined(&urls).len() > LABEL_BYTES_MAX {
        return Err(flags.wrong(name, &format!("a list of URLs, of at most {LABEL_BYTES_MAX} bytes")));
    }
    Ok(urls)
}

/// Where the node listens.
pub(crate) fn ports(flags: &Flags) -> Result<Vec<Port>, String> {
    let mut ports = Vec::new();
    let (is_shared, gateway) = (flags.given("listen-client-http-urls").is_none(), flags.is_set("enable-grpc-gateway"));
    let allows_no_host = flags.is_blank("host-whitelist");
    if allows_no_host {
        tracing::warn!("--host-whitelist is empty, so URLs with http:// serve keys only by gRPC");
    }
    for (name, audience) in [
        ("listen-peer-urls", Audience::Peers),
        ("listen-client-urls", Audience::Clients { grpc: true, gateway: gateway && is_shared, metrics: is_shared }),
        ("listen-client-http-urls", Audience::Clients { grpc: false, gateway, metrics: true }),
        ("listen-metrics-urls", Audience::Probes),
    ] {
        for url in of(flags, name)? {
            // In Go, this address stands for those of IPv6, too.
            let address =
                url.address.strip_prefix("0.0.0.0:").map_or(url.address.clone(), |port| format!("[::]:{port}"));
            let audience = match audience {
                Audience::Clients { grpc, .. } if allows_no_host && !url.is_https => {
                    Audience::Clients { grpc, gateway: false, metrics: false }
                }
                audience => audience,
            };
            let is_unix = url.socket.is_some();
            ports.push(Port { address: url.socket.unwrap_or(address), is_unix, audience, is_plain: !url.is_https });
        }
    }
    Ok(ports)
}

/// The members of `--initial-cluster` with their URLs, by their names.
pub(crate) fn initial_cluster(flags: &Flags) -> Result<BTreeMap<String, Vec<Url>>, String> {
    const FLAG: &str = "initial-cluster";
    let mut members = BTreeMap::<String, Vec<Url>>::new();
    // Sample files spell out etcd's default, which stands for this member under any name.
    let is_default = flags.text(FLAG) == "default=http://localhost:2380" && flags.text("name") != "default";
    for member in flags.list(FLAG).into_iter().filter(|_| !is_default) {
        let (name, url) = member.split_once('=').ok_or_else(|| flags.wrong(FLAG, "a list of name=URL"))?;
        members.entry(name.trim().into()).or_default().push(Url::parse(FLAG, url)?);
    }
    if members.iter().any(|(name, urls)| name.len().max(joined(urls).len()) > LABEL_BYTES_MAX) {
        return Err(format!("--{FLAG}: a name, and the URLs of a member, may have {LABEL_BYTES_MAX} bytes"));
    }
    if members.len() > 1 && members.values().any(|urls| urls[0].socket.is_some()) {
        return Err(format!("--{FLAG}: only a single member may have a Unix socket as its peer URL. Peers need TCP"));
    }
    if members.is_empty() {
        members.insert(flags.text("name").into(), of(flags, "initial-advertise-peer-urls")?);
    }
    Ok(members)
}
