//! The configuration of an embedded cluster, and the options that follow for one node.

use crate::Ticket;
use paxos_model::identity::lineage::{are_related, recovered};
use paxos_runtime::config;
use paxos_runtime::machine::Hosted;
use paxos_runtime::options::{CLUSTER_NAME_MAX, NodeConfig, Options};
use std::path::{Path, PathBuf};

/// A cluster at level 0 raises its feature level after this time: no embedded node is of the first
/// release.
const RAISE_LEVEL_AFTER_MS: u64 = 1000;

/// What all nodes of a cluster are started with.
#[derive(Clone, Debug)]
pub struct Config {
    /// The members with which the cluster begins: `host:port` for each, in the order of their
    /// numbers. The list stays as it is when members are added or removed.
    pub addresses: Vec<String>,
    /// The options of the cluster, as `docs/reference/configuration.md` describes them. The `nodes`
    /// option is ignored.
    pub options: config::Config,
    /// Allows unencrypted connections from other hosts. [`Config::with_tls`] encrypts them instead.
    pub insecure: bool,
}

impl Config {
    /// The configuration of a cluster with this name.
    pub fn new(cluster: &str, addresses: impl IntoIterator<Item = impl Into<String>>) -> Config {
        let options = config::Config {
            cluster: cluster.into(),
            raise_level_after_ms: RAISE_LEVEL_AFTER_MS,
            ..config::Config::default()
        };
        Config { addresses: addresses.into_iter().map(Into::into).collect(), options, insecure: false }
    }

    /// Requires TLS between the nodes. The files are in PEM, and `{node}` in a path stands for the
    /// node's number. A certificate must name its node or that node's host, and be valid for
    /// servers and clients.
    #[must_use]
    pub fn with_tls(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        ca: impl Into<PathBuf>,
    ) -> Config {
        let certificate = certificate.into();
        let key = key.into();
        let ca = Some(ca.into());
        let mode = config::TlsMode::Required;
        self.options.tls = Some(config::TlsOptions {
            certificate,
            key,
            ca,
            client_ca: None,
            revoked: None,
            peers: mode,
            clients: mode,
        });
        self
    }

    /// Accepts a certificate for `host` from member `number`. A node needs this if that member was
    /// added while it was down, and no member that it knows is up.
    #[must_use]
    pub fn with_peer_host(self, number: u64, host: &str) -> Config {
        Config { options: self.options.with_peer_host(number, host.into()), ..self }
    }

    /// The name of the cluster with that of its machine. A recovery appends to it.
    pub(crate) fn group<M: Hosted>(&self) -> String {
        Options::from(&self.options).cluster_of::<M>()
    }

    /// The options of the node with this `ticket`. They list no other node.
    pub(crate) fn of_joining<M: Hosted>(&self, ticket: &Ticket, directory: &Path) -> Result<Options, String> {
        let group = self.group::<M>();
        let options = Options::from(&self.options);
        ensure_short(&group)?;
        // A recovery cuts a long name.
        let is_related = [&group, &recovered(&group, 0)].iter().any(|name| are_related(&ticket.cluster, name));
        if ticket.machine != M::NAME || !is_related {
            return Err(format!(
                "this node belongs to the cluster {:?}, and the configuration is that of {group:?}",
                ticket.cluster
            ));
        }
        let hosts = ticket.hosts.clone().into_iter().chain(options.peer_hosts.clone()).collect();
        let listen = options.details(ticket.number as usize).listen;
        let options =
            options.of_joining(self.options.cluster.clone(), node_at(&ticket.address, directory.into()), listen);
        let mut options = options.map_err(|error| error.to_string())?;
        (options.full_cluster_name, options.peer_hosts) = (Some(ticket.cluster.clone()), hosts);
        options.limit_store(1)?;
        Ok(options)
    }

    /// The options of node `number` of [`Config::addresses`].
    pub(crate) fn of_founder<M: Hosted>(&self, number: usize, directory: &Path) -> Result<Options, String> {
        ensure_short(&self.group::<M>())?;
        let node = |(index, address): (usize, &String)| {
            // Nobody uses the directories of the others here, but no two may be the same.
            node_at(address, if index == number { directory.into() } else { format!("of node {index}").into() })
        };
        let nodes = self.addresses.iter().enumerate().map(node).collect();
        let mut config = Options { nodes, ..Options::from(&self.options) };
        config.validate().map_err(|error| error.to_string())?;
        config.node(number).map_err(|error| error.to_string())?;
        config.limit_store(1)?;
        Ok(config)
    }
}

/// An error if the name of a cluster with that of its machine is too long.
fn ensure_short(name: &str) -> Result<(), String> {
    let length = name.len();
    let error = || {
        format!("`{name}`, the name of the cluster and the machine, has {length} bytes of at most {CLUSTER_NAME_MAX}")
    };
    if length > CLUSTER_NAME_MAX { Err(error()) } else { Ok(()) }
}

fn node_at(address: &str, data: PathBuf) -> NodeConfig {
    // No client comes over HTTP.
    NodeConfig { data, rpc: address.into(), store: "127.0.0.1:0".into(), transport: None }
}
