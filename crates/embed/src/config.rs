//! The configuration of an embedded cluster, and the derivation of one node's options from it.

use crate::Ticket;
use paxos_model::identity::lineage::{are_related, recovered};
use paxos_runtime::config;
use paxos_runtime::machine::Hosted;
use paxos_runtime::options::{CLUSTER_NAME_MAX, NodeConfig, Options};
use std::path::{Path, PathBuf};

/// The delay after which a cluster at feature level 0 raises its level. It can be short, because no
/// embedded node runs the first release.
const RAISE_LEVEL_AFTER_MS: u64 = 1000;

/// The configuration that all nodes of a cluster are started with.
#[derive(Clone, Debug)]
pub struct Config {
    /// The addresses of the initial members, as `host:port`, in the order of their node numbers. Do
    /// not change this list when members are added or removed.
    pub addresses: Vec<String>,
    /// The options of the cluster, as `docs/reference/configuration.md` describes them. The `nodes`
    /// option is ignored.
    pub options: config::Config,
    /// Allows unencrypted connections from other hosts. [`Config::with_tls`] encrypts them instead.
    pub insecure: bool,
}

impl Config {
    /// Creates the configuration of a cluster with this name and these initial members.
    pub fn new(cluster: &str, addresses: impl IntoIterator<Item = impl Into<String>>) -> Config {
        let options = config::Config {
            cluster: cluster.into(),
            raise_level_after_ms: RAISE_LEVEL_AFTER_MS,
            ..config::Config::default()
        };
        Config { addresses: addresses.into_iter().map(Into::into).collect(), options, insecure: false }
    }

    /// Requires TLS between the nodes. The files must be in PEM format, and `{node}` in a path is
    /// replaced by the node's number. A certificate must name its node or that node's host, and be
    /// valid for both server and client authentication.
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

    /// Accepts a certificate for `host` from member `number`. A node needs this setting if that
    /// member was added while the node was down, and none of the members that the node knows is up.
    #[must_use]
    pub fn with_peer_host(self, number: u64, host: &str) -> Config {
        Config { options: self.options.with_peer_host(number, host.into()), ..self }
    }

    /// Returns the cluster's name combined with the state machine's name. A recovery appends a
    /// suffix to it.
    pub(crate) fn group<M: Hosted>(&self) -> String {
        Options::from(&self.options).cluster_of::<M>()
    }

    /// Returns the options of the node that joins with `ticket`. They list no other nodes.
    pub(crate) fn joining_options<M: Hosted>(&self, ticket: &Ticket, directory: &Path) -> Result<Options, String> {
        let group = self.group::<M>();
        let options = Options::from(&self.options);
        check_name_length(&group)?;
        // A recovery truncates a long name, so compare with the truncated form too.
        let is_related = [&group, &recovered(&group, 0)].iter().any(|name| are_related(&ticket.cluster, name));
        if ticket.machine != M::NAME || !is_related {
            return Err(format!(
                "this node belongs to the cluster {:?}, but the configuration is for {group:?}",
                ticket.cluster
            ));
        }
        let hosts = ticket.hosts.clone().into_iter().chain(options.peer_hosts.clone()).collect();
        let listen = options.details(ticket.number as usize).listen;
        let options =
            options.of_joining(self.options.cluster.clone(), node_at(&ticket.address, directory.into()), listen);
        let mut options = options.map_err(|error| error.to_string())?;
        options.full_cluster_name = Some(ticket.cluster.clone());
        options.peer_hosts = hosts;
        options.limit_store(1)?;
        Ok(options)
    }

    /// Returns the options of the initial member `number`, an index into [`Config::addresses`].
    pub(crate) fn initial_member_options<M: Hosted>(&self, number: usize, directory: &Path) -> Result<Options, String> {
        check_name_length(&self.group::<M>())?;
        let node = |(index, address): (usize, &String)| {
            // The other nodes' directories are never used here, but validation requires them to be
            // distinct.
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

/// Fails if the combined name of the cluster and the state machine is too long.
fn check_name_length(name: &str) -> Result<(), String> {
    let length = name.len();
    let error = || {
        format!(
            "the combined name of the cluster and the machine, `{name}`, has {length} bytes, but \
             the limit is {CLUSTER_NAME_MAX}"
        )
    };
    if length > CLUSTER_NAME_MAX { Err(error()) } else { Ok(()) }
}

fn node_at(address: &str, data: PathBuf) -> NodeConfig {
    // An embedded node serves no HTTP clients, so the client address is a placeholder.
    NodeConfig { data, rpc: address.into(), store: "127.0.0.1:0".into(), transport: None }
}
