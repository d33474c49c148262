//! The configuration of an embedded cluster, and the derivation of one node's options from it.

use crate::Hosted;
use crate::Ticket;
use crate::shared::SharedMachine;
use paxos_consensus::identity::lineage::{have_common_ancestor_cluster, recovered_cluster_name};
use paxos_runtime::options::{CLUSTER_NAME_BYTES_MAX, NodeConfig, Options, TlsMode, TlsOptions};
use std::path::{Path, PathBuf};

/// How long all members must support the next feature level before the leader raises it.
const RAISE_FEATURE_LEVEL_AFTER_MS: u64 = 1000;

/// The configuration that all nodes of a cluster are started with.
#[derive(Clone, Debug)]
pub struct Config {
    /// The addresses of the initial members, as `host:port`, in the order of their node numbers. Do
    /// not change this list when members are added or removed.
    pub addresses: Vec<String>,
    /// The options of the cluster, as `docs/reference/configuration.md` describes them. The `nodes`
    /// option is ignored.
    pub options: Options,
    /// Allows unencrypted connections from other hosts. [`Config::with_tls`] encrypts them instead.
    pub insecure: bool,
}

impl Config {
    /// Creates the configuration of a cluster with this name and these initial members.
    pub fn new(cluster: &str, addresses: impl IntoIterator<Item = impl Into<String>>) -> Config {
        let options = Options {
            cluster: cluster.into(),
            raise_level_after_ms: RAISE_FEATURE_LEVEL_AFTER_MS,
            ..Options::default()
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
        let mode = TlsMode::Required;
        self.options.tls =
            Some(TlsOptions { certificate, key, ca, client_ca: None, revoked: None, peers: mode, clients: mode });
        self
    }

    /// Lets member `number` authenticate with a TLS certificate for `host`. A node normally learns
    /// a member's host from the log. It needs this setting only if the member was added while the
    /// node was down, and all members that the node knows are down now.
    #[must_use]
    pub fn with_peer_host(mut self, number: u64, host: &str) -> Config {
        self.options.peer_hosts.insert(number, host.into());
        self
    }

    /// Returns the cluster's name combined with the state machine's name, such as
    /// `visits/counters`. A cluster that was restored or recovered has a suffix after this name.
    pub(crate) fn full_cluster_name<M: Hosted>(&self) -> String {
        self.options.cluster_of::<SharedMachine<M>>()
    }

    /// Returns the options of a node that joins a running cluster. `ticket` is what the cluster
    /// returned when the node was added. The options list no other node.
    pub(crate) fn joining_options<M: Hosted>(&self, ticket: &Ticket, directory: &Path) -> Result<Options, String> {
        let full_name = self.full_cluster_name::<M>();
        let options = self.options.clone();
        check_name_length(&full_name)?;
        // Recovering a cluster after the loss of its majority appends a suffix to its name, and
        // truncates a long name to make the suffix fit. So also compare the cluster name in the
        // ticket with the name that a recovery would produce.
        let is_related = [&full_name, &recovered_cluster_name(&full_name, 0)]
            .iter()
            .any(|name| have_common_ancestor_cluster(&ticket.cluster, name));
        if ticket.machine != M::NAME || !is_related {
            return Err(format!(
                "this node belongs to the cluster {:?}, but the configuration is for {full_name:?}",
                ticket.cluster
            ));
        }
        let hosts = ticket.hosts.clone().into_iter().chain(options.peer_hosts.clone()).collect();
        let listen = options.details(ticket.number as usize).listen;
        let options =
            options.of_joining(self.options.cluster.clone(), node_config(&ticket.address, directory.into()), listen);
        let mut options = options.map_err(|error| error.to_string())?;
        options.full_cluster_name = Some(ticket.cluster.clone());
        options.peer_hosts = hosts;
        options.limit_store(1)?;
        Ok(options)
    }

    /// Returns the options of the initial member `number`, an index into [`Config::addresses`].
    pub(crate) fn initial_member_options<M: Hosted>(&self, number: usize, directory: &Path) -> Result<Options, String> {
        check_name_length(&self.full_cluster_name::<M>())?;
        let node = |(index, address): (usize, &String)| {
            // The other nodes' directories are never used here, but validation requires them to be
            // distinct.
            node_config(address, if index == number { directory.into() } else { format!("of node {index}").into() })
        };
        let nodes = self.addresses.iter().enumerate().map(node).collect();
        let mut config = Options { nodes, ..self.options.clone() };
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
            "the combined name of the cluster and the state machine, `{name}`, has {length} bytes, but \
             the limit is {CLUSTER_NAME_BYTES_MAX}"
        )
    };
    if length > CLUSTER_NAME_BYTES_MAX { Err(error()) } else { Ok(()) }
}

fn node_config(address: &str, data: PathBuf) -> NodeConfig {
    // An embedded node serves no HTTP clients, so the client address is a placeholder.
    NodeConfig { data, rpc: address.into(), store: "127.0.0.1:0".into(), transport: None }
}
