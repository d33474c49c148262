//! `node dev`: runs a whole cluster in one process, to try it out.

use super::directory::has_store;
use super::output::{self, print_line};
use super::serve::{
    LocalNodeId, SafetyOverrides, TraceFlags, fit_connections_to_file_limit, open_store, open_trace_files,
    run_until_stopped, start_server,
};
use super::signals::SignalHandler;
use super::started_with::absolute_or_unchanged;
use crate::StoreOptions;
use crate::checked_build;
use crate::first_token;
use crate::join_command::shell_quote;
use crate::metrics;
use crate::server::{Config, Server, Sockets};
use paxos_runtime::options::{NodeConfig, Options, TlsMode, TlsOptions};
use paxos_runtime::storage::is_in_use;
use paxos_runtime::tls::authority::{Authority, Wanted};
use paxos_runtime::util::private_files::create_directory;
use paxos_runtime::util::text_file;
use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;
use tokio::net::TcpListener;

/// The address to which `kv` connects by default.
const DEFAULT_CLIENT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 4000);

/// The file in the data root that holds the number of nodes. The node directories do not tell it,
/// because some may have been removed.
const NODE_COUNT_FILE: &str = "nodes";
const OTHER_DIRECTORY_HINT: &str = "For a separate cluster, add --data DIR or --temporary";

/// The address at which the nodes listen for clients: the value of `--listen`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    host: IpAddr,
    /// The port of node 0, if the user has chosen one.
    port: Option<u16>,
}

impl FromStr for ListenAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ListenAddress, Self::Err> {
        let text = text.replacen("localhost", "127.0.0.1", 1);
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(ListenAddress { host: address.ip(), port: Some(address.port()) });
        }
        let host = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(&text);
        let host =
            host.parse().map_err(|_| "the value must be an IP address with an optional port, such as 0.0.0.0:4000")?;
        Ok(ListenAddress { host, port: None })
    }
}

impl ListenAddress {
    /// Binds the client port of node `index`. If the default port is in use, a free port is chosen
    /// instead. A port that the user has chosen is never replaced, since it may be a container's
    /// published port.
    async fn bind(self, index: usize) -> Result<TcpListener, String> {
        let port = if index == 0 { self.port.unwrap_or(DEFAULT_CLIENT_ADDRESS.port()) } else { 0 };
        let address = SocketAddr::new(self.host, port);
        let bound = match TcpListener::bind(address).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && self.port.is_none() => {
                TcpListener::bind((self.host, 0)).await
            }
            bound => bound,
        };
        bound.map_err(|error| format!("--listen: cannot listen for clients on {address}: {error}"))
    }

    /// Returns the IP address at which a client on this host reaches the nodes.
    fn advertised_host(self) -> IpAddr {
        match self.host {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            host => host,
        }
    }
}

/// The flags of `node dev`.
pub struct DevCluster {
    pub nodes: usize,
    /// Where the nodes keep their data. `None` stands for `--temporary`.
    pub data: Option<PathBuf>,
    pub listen: ListenAddress,
    pub uses_tls: bool,
    pub logs_json: bool,
}

impl DevCluster {
    /// Runs the cluster until a signal stops it.
    pub async fn run(
        self,
        with_flags: impl Fn(Options) -> Options,
        options: StoreOptions,
        trace: &TraceFlags,
        overrides: SafetyOverrides,
    ) -> Result<(), String> {
        if !self.listen.host.to_canonical().is_loopback() && !self.uses_tls && !overrides.insecure {
            return Err(format!(
                "other hosts could read and change all data at {}. Add --tls, which requires a token, or allow this \
                 with --insecure",
                self.listen.host
            ));
        }
        let mut signals = SignalHandler::listen()?;
        // Handle signals gracefully from the start, so that the temporary directory is always
        // removed.
        signals.enable_graceful_stop();
        let temporary = match self.data {
            Some(_) => None,
            None => Some(
                tempfile::tempdir()
                    .map_err(|error| format!("cannot make a temporary directory for the nodes' data: {error}"))?,
            ),
        };
        let root = self.data.clone().or_else(|| temporary.as_ref().map(|dir| dir.path().into())).unwrap_or_default();
        self.check_node_count(&root)?;
        let mut sockets = Vec::new();
        let mut nodes = Vec::new();
        let mut addresses = Vec::new();
        for index in 0..self.nodes {
            let http = self.listen.bind(index).await?;
            let bound = Sockets { http, ..Sockets::bind("127.0.0.1:0", "127.0.0.1:0").await? };
            let local = |listener: &TcpListener| listener.local_addr().map_err(|error| error.to_string());
            let address = SocketAddr::new(self.listen.advertised_host(), local(&bound.http)?.port());
            let data = root.join(format!("node{index}"));
            nodes.push(NodeConfig {
                data,
                rpc: local(&bound.tcp)?.to_string(),
                store: address.to_string(),
                transport: None,
            });
            addresses.push(address);
            sockets.push(bound);
        }
        let mut config = with_flags(Options::of_nodes(nodes));
        config.serving.is_insecure = overrides.insecure;
        fit_connections_to_file_limit(&mut config, self.nodes)?;
        config.limit_store(self.nodes)?;
        // Beside a node that has data, an empty directory is a lost disk, and must not bootstrap.
        let is_first_start = !config.nodes.iter().any(|node| has_store(&node.data));
        // A second process would replace the certificates and the token of the first.
        if config.nodes.iter().any(|node| is_in_use(&node.data)) {
            return Err(format!("{} is in use by another process. {OTHER_DIRECTORY_HINT}", root.display()));
        }
        let token = self.uses_tls.then(|| enable_tls(&mut config, &root, self.listen.advertised_host())).transpose()?;
        config.validate().map_err(|error| error.to_string())?;
        let metrics = metrics::install()?;
        let mut servers = Vec::new();
        for (index, sockets) in sockets.into_iter().enumerate() {
            let local_node = LocalNodeId::InFile(index);
            let trace = open_trace_files(trace, &config, local_node)?;
            let (store, peer_disk_ids) = open_store(&config, local_node, overrides.allow_network_disk)
                .map_err(|why| format!("{}. {OTHER_DIRECTORY_HINT}", String::from(why)))?;
            if is_first_start {
                peer_disk_ids.init(false)?;
            }
            servers.push((
                local_node.number(),
                start_server(
                    &Config { node: config.clone(), store: options.clone() },
                    local_node,
                    store,
                    peer_disk_ids,
                    sockets,
                    metrics.clone(),
                    trace,
                )?,
            ));
        }
        super::files::write(&root.join(NODE_COUNT_FILE), self.nodes.to_string().as_bytes())
            .map_err(|error| format!("{} cannot be written: {error}", root.display()))?;
        // With TLS, wait until node 0 has activated the administrator token, which it shows by
        // deleting the token file. If activation fails, the node logs the reason.
        let token_activated = async {
            while self.uses_tls && config.nodes[0].data.join(first_token::FILE).exists() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let _ = tokio::time::timeout(Duration::from_secs(10), token_activated).await;
        let print_first_steps = |_: &[(u64, Server)]| {
            self.warn_about_listen_address(addresses[0]);
            if !self.logs_json {
                self.suggest_first_steps(addresses[0], &root);
            }
            if let Some(token) = token {
                self.print_credentials(&token, &root, &addresses);
            }
        };
        run_until_stopped(&mut servers, &mut signals, print_first_steps, pending::<()>())
            .await
            .map(drop)
            .map_err(String::from)
    }

    /// Fails if `root` has the data of a cluster with another number of nodes.
    fn check_node_count(&self, root: &Path) -> Result<(), String> {
        let recorded = text_file::read_to_string(root.join(NODE_COUNT_FILE))
            .ok()
            .and_then(|text| text.parse::<u8>().ok().map(usize::from));
        match recorded.filter(|count| (0..*count).any(|index| has_store(&root.join(format!("node{index}"))))) {
            Some(count) if count != self.nodes => Err(format!(
                "{} has the data of a cluster that runs with --nodes {count}. {OTHER_DIRECTORY_HINT}",
                root.display()
            )),
            _ => Ok(()),
        }
    }

    fn url(&self, address: SocketAddr) -> String {
        format!("{}://{address}", if self.uses_tls { "https" } else { "http" })
    }

    fn warn_about_listen_address(&self, first: SocketAddr) {
        let warn = |text: String| {
            if self.logs_json {
                tracing::warn!("{text}");
            } else {
                output::log().push(&text);
            }
        };
        let default_port = DEFAULT_CLIENT_ADDRESS.port();
        if self.listen.port.is_none() && first.port() != default_port {
            warn(format!(
                "Port {default_port} is in use, so node 0 has port {}, and `kv` needs --endpoint.",
                first.port()
            ));
        }
        if !self.listen.host.is_loopback() && !self.uses_tls {
            let address = SocketAddr::new(self.listen.host, first.port());
            warn(format!(
                "INSECURE: anyone who reaches {address} can read and write all data. With --tls, clients need a token."
            ));
        }
    }

    /// Prints hints for a new user. They go to the standard error, because scripts parse every line
    /// of the standard output.
    fn suggest_first_steps(&self, first: SocketAddr, root: &Path) {
        let log = output::log();
        let url = self.url(first);
        let summary = checked_build::summary();
        log.push(if checked_build::is_checked() { "The nodes run the checked protocol." } else { &summary });
        log.push("Ctrl-C stops the nodes, and --log-level info shows their log.");
        log.push(&match &self.data {
            Some(data) => format!("The data is kept in {}.", absolute_or_unchanged(data).display()),
            None => "The data is temporary, and is deleted when the nodes stop.".into(),
        });
        log.push(&format!("Open the console:  {url}/"));
        if self.uses_tls {
            log.push("Sign in with the value of PAXOS_TOKEN.");
            return;
        }
        if root.join(TLS_DIRECTORY).exists() {
            log.push("This cluster has run with --tls, so clients need its token. Add --tls to get a new one.");
            return;
        }
        log.push(&format!(r#"Write a first key: curl {url}/kvstore/hello -X PUT -d '{{"val": "world"}}'"#));
        let endpoint =
            if first == DEFAULT_CLIENT_ADDRESS { String::new() } else { format!(" --endpoint {}", shell_quote(&url)) };
        // If the `kv` binary is installed under another name, such as `paxos-kv`, `log.push`
        // substitutes that name in this hint.
        log.push(&format!("Read it with `kv get hello{endpoint}`."));
    }

    fn print_credentials(&self, token: &str, root: &Path, addresses: &[SocketAddr]) {
        let ca = root.join(TLS_DIRECTORY).join("ca.pem");
        let ca = shell_quote(&absolute_or_unchanged(&ca).display().to_string());
        let urls: Vec<String> = addresses.iter().map(|address| self.url(*address)).collect();
        print_line(format_args!("export PAXOS_TOKEN={token} PAXOS_CA={ca} PAXOS_ENDPOINTS={}", urls.join(",")));
        print_line(format_args!("curl --cacert {ca} -H \"Authorization: Bearer {token}\" {}/kvstore/", urls[0]));
    }
}

/// The subdirectory of the data root that holds the cluster's certificates.
const TLS_DIRECTORY: &str = "tls";

/// Enables TLS in `config`, and creates the nodes' certificates and an administrator token. Returns
/// the token.
fn enable_tls(config: &mut Options, root: &Path, host: IpAddr) -> Result<String, String> {
    let directory = root.join(TLS_DIRECTORY);
    if !directory.join("ca.pem").exists() {
        // An earlier `node dev` may have been killed after it wrote the CA's key but before it
        // wrote the CA's certificate. That key has signed nothing, so move it out of the way.
        let _ = std::fs::rename(directory.join("ca.key"), directory.join("ca.key.aside"));
    }
    let authority = Authority::open(&directory, &config.cluster)?;
    // A container's published port is reached at `127.0.0.1` or `localhost`, whichever address the
    // node listens on.
    let hosts = vec!["127.0.0.1".into(), "localhost".into(), host.to_string()];
    for number in 0..config.nodes.len() {
        authority.certify(&Wanted::Node(number as u64, hosts.clone()), 365, false)?;
    }
    let ca = Some(directory.join("ca.pem"));
    config.tls = Some(TlsOptions {
        certificate: directory.join("node{node}.pem"),
        key: directory.join("node{node}.key"),
        client_ca: ca.clone(),
        ca,
        revoked: None,
        peers: TlsMode::Required,
        clients: TlsMode::Required,
    });
    let first = &config
        .nodes
        .first()
        .ok_or("cannot create the administrator token, because the configuration lists no nodes")?
        .data;
    create_directory(first).map_err(|error| format!("{}: {error}", first.display()))?;
    first_token::make(first, "admin")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listen_address_is_a_host_with_an_optional_port() {
        for (text, advertised, port) in [
            ("0.0.0.0", "127.0.0.1", None),
            ("localhost:8080", "127.0.0.1", Some(8080)),
            ("10.0.0.1:0", "10.0.0.1", Some(0)),
            ("::", "::1", None),
            ("[::]", "::1", None),
            ("[::1]:4000", "::1", Some(4000)),
        ] {
            let address: ListenAddress = text.parse().expect(text);
            assert_eq!((address.advertised_host().to_string(), address.port), (advertised.into(), port));
        }
        for text in ["", "4000", ":4000", "http://0.0.0.0:4000", "0.0.0.0:65536"] {
            assert!(text.parse::<ListenAddress>().is_err(), "{text}");
        }
    }
}
