//! The URLs in etcd's flags.

use super::flags::Flags;
use paxos::model::mvcc::LABEL_BYTES_MAX;
use paxos_runtime::options::{Audience, Port, check_address, split};
use std::collections::BTreeMap;

/// `http://host:port` or `https://host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Url {
    pub(crate) is_https: bool,
    pub(crate) address: String,
}

impl Url {
    pub(crate) fn parse(flag: &str, text: &str) -> Result<Url, String> {
        let wrong = |why: &str| format!("--{flag}: {text:?} {why}");
        let (is_https, address) = match text.trim().trim_end_matches('/').split_once("://") {
            Some(("http", address)) => (false, address),
            Some(("https", address)) => (true, address),
            Some(("unix" | "unixs", _)) => return Err(wrong("is a Unix socket, and only TCP is served")),
            _ => return Err(wrong("must begin with http:// or https://")),
        };
        let address = if address.starts_with(':') { format!("0.0.0.0{address}") } else { address.into() };
        check_address(&address).map_err(|_| wrong("must end with host:port"))?;
        Ok(Url { is_https, address })
    }

    pub(crate) fn host(&self) -> &str {
        split(&self.address).map_or("", |(host, _)| host)
    }
}

/// The URLs as one text.
pub(crate) fn joined(urls: &[Url]) -> String {
    let text = |url: &Url| format!("{}://{}", if url.is_https { "https" } else { "http" }, url.address);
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
            ports.push(Port { address, audience, is_plain: !url.is_https });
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
    if members.is_empty() {
        members.insert(flags.text("name").into(), of(flags, "initial-advertise-peer-urls")?);
    }
    Ok(members)
}
