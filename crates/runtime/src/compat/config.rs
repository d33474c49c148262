//! The configuration type of the public API, which library users build and read.
//!
//! [`Config`] has a field for each option of the first releases, and cannot get more fields without
//! breaking user code. Options that were added later are still read from the configuration file,
//! and some have accessor methods.

use crate::options::Options;
use crate::options::node::{NodeOptions, UsedOptionAliases};
#[doc(inline)]
pub use crate::options::{
    ConfigError, Kind, Limits, Listen, NodeConfig, TlsMode, TlsOptions, WATCH_PROGRESS, WINDOW_MAX,
};
use paxos_model::replica;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::mem::replace;
use std::path::Path;
use std::time::Duration;

/// The options that are the same for all nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The cluster's name. Nodes of different clusters refuse each other's messages.
    pub cluster: String,
    /// The nodes. A node's number is its index here.
    pub nodes: Vec<NodeConfig>,
    /// Further options of each node, in the same order as `nodes`. [`Config::parse`] reads them
    /// from the file's `nodes` list. The first element also holds the cluster-wide options for
    /// which `Config` has no field.
    pub details: Vec<NodeDetails>,
    /// How nodes send messages to each other.
    pub transport: Kind,
    /// The shortest and the longest time that a node waits for a leader before it starts an
    /// election. Each wait is drawn at random from this range.
    pub election_timeout_ms: [u64; 2],
    /// The time between two heartbeats of a leader. Messages without an answer are sent again at
    /// the same interval.
    pub resend_ms: u64,
    /// How many slots may be proposed and undecided at a time. The value must be the same at every
    /// node. From feature level 1 on, nodes use the value in the replicated log instead of this
    /// field.
    pub window: u64,
    /// The leader proposes a partly filled batch only while fewer than this many slots are
    /// undecided. If this option is not set, the node adapts the number to the round trip time.
    pub pipeline: u64,
    /// The maximum number of operations that are batched into one log slot.
    pub batch_max: usize,
    /// The number of slots from one snapshot to the next. The value must be the same at every node.
    /// From feature level 1 on, nodes use the value in the replicated log instead of this field.
    pub snapshot_every: u64,
    /// How many log entries a node keeps although its snapshot already covers them. A peer that
    /// lags by no more than this many slots catches up from these entries instead of the whole
    /// snapshot.
    pub tail: u64,
    /// How many requests may wait at one node. Further ones are refused.
    pub requests_max: usize,
    /// The timeout of a request that has no `timeout_ms` of its own. If this option has its default
    /// value, the node extends the timeout on slow links and disks. Any other value is used as it
    /// is.
    pub request_timeout_ms: u32,
    /// The maximum number of client connections that a node keeps open. At this limit, a new
    /// connection evicts an unused connection, or is refused if all are in use. The server lowers
    /// the limit if it has too few file descriptors or too little memory.
    pub connections_max: usize,
    /// A client's session ends after this time without a write; 0 means never.
    pub session_timeout_ms: u64,
    /// How long all nodes must have supported the next feature level before the leader raises the
    /// cluster to that level, which enables the features of newer releases. If this is 0, only an
    /// operator raises the level.
    pub raise_level_after_ms: u64,
    /// The options for TLS. Without them, no connection is encrypted.
    pub tls: Option<TlsOptions>,
    /// How many deleted keys are remembered with their versions. Beyond that number, the deleted
    /// keys with the lowest versions are forgotten. Reading a key that was forgotten, or never
    /// written, reports the highest version of any forgotten key.
    pub tombstones_max: usize,
    /// How much a node's store may hold, in MiB. Once nine tenths are in use, the node refuses to
    /// write values but still accepts deletes.
    pub store_max_mib: usize,
}

/// Node options added after [`NodeConfig`] was released. They are separate so that code that
/// constructs a `NodeConfig` still compiles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeDetails {
    /// Where the node listens.
    pub listen: Listen,
    /// Peer addresses that override outdated ones in the log: `host:port`, by node number.
    pub peers: BTreeMap<u64, String>,
    spelling: UsedOptionAliases,
    extra: OptionsWithoutConfigField,
}

/// Holds the options for which [`Config`] has no field. Options that do have a field keep their
/// default values in this copy. It is stored in the first [`NodeDetails`], because that is the only
/// part of a `Config` with private fields.
#[derive(Clone, Debug, Default, Eq)]
struct OptionsWithoutConfigField(Box<Options>);

/// Compares all options except `pipeline`. That way, a configuration file that sets `pipeline` to
/// its default value compares equal to a file that omits it.
impl PartialEq for OptionsWithoutConfigField {
    fn eq(&self, other: &OptionsWithoutConfigField) -> bool {
        Options { pipeline: other.0.pipeline, ..*self.0.clone() } == *other.0
    }
}

fn non_default_pipeline(pipeline: u64) -> Option<u64> {
    (pipeline != replica::Options::default().pipeline).then_some(pipeline)
}

/// Generates the conversions between [`Config`] and [`Options`]. `Config` gets no new fields, so a
/// new option needs no change here.
macro_rules! conversions {
    ($($field:ident)*) => {
        #[doc(hidden)]
        impl From<&Config> for Options {
            fn from(config: &Config) -> Options {
                let Config { $($field,)* details, pipeline } = config.clone();
                let extra = *config.details(0).extra.0;
                let to_node_options =
                    |NodeDetails { listen, peers, spelling, .. }| NodeOptions { listen, peers, spelling };
                let pipeline = extra.pipeline.and(Some(pipeline)).or(non_default_pipeline(pipeline));
                Options { $($field,)* details: details.into_iter().map(to_node_options).collect(), pipeline, ..extra }
            }
        }

        impl Config {
            fn from_options(mut options: Options) -> Config {
                let defaults = Options::default();
                let extra = OptionsWithoutConfigField::default();
                let to_details = |NodeOptions { listen, peers, spelling }| {
                    NodeDetails { listen, peers, spelling, extra: extra.clone() }
                };
                let mut config = Config {
                    $($field: replace(&mut options.$field, defaults.$field),)*
                    details: options.details.drain(..).map(to_details).collect(),
                    pipeline: options.pipeline.unwrap_or(replica::Options::default().pipeline),
                };
                options.pipeline.take_if(|_| config.details.is_empty());
                if options != *extra.0 {
                    config.details.resize_with(config.details.len().max(1), NodeDetails::default);
                    config.details[0].extra = OptionsWithoutConfigField(options.into());
                }
                config
            }
        }
    };
}

conversions! {
    cluster nodes transport election_timeout_ms resend_ms window batch_max snapshot_every tail requests_max
    request_timeout_ms connections_max session_timeout_ms raise_level_after_ms tls tombstones_max store_max_mib
}

impl Default for Config {
    /// Returns the default of each option, and no nodes.
    fn default() -> Config {
        Config::from_options(Options::default())
    }
}

impl Serialize for Config {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Options { pipeline: Some(self.pipeline), ..self.into() }.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Config, D::Error> {
        Options::deserialize(from).map(Config::from_options)
    }
}

impl Config {
    /// Reads and checks the configuration in `file`.
    pub fn read(file: &Path) -> Result<Config, ConfigError> {
        Options::read(file).map(Config::from_options)
    }

    /// Parses and checks the configuration in `text`.
    pub fn parse(text: &str) -> Result<Config, ConfigError> {
        Options::parse(text).map(Config::from_options)
    }

    /// Returns a configuration with these nodes. All other options have their defaults.
    pub fn of_nodes(nodes: Vec<NodeConfig>) -> Config {
        Config { nodes, ..Config::default() }
    }

    /// Returns the configuration of a `node` that joins an existing cluster. The result keeps the
    /// cluster-wide options of `self`, and lists only that node.
    pub fn of_joining(self, cluster: String, node: NodeConfig, listen: Listen) -> Result<Config, ConfigError> {
        Options::from(&self).of_joining(cluster, node, listen).map(Config::from_options)
    }

    /// Sets the addresses at which to reach `peers`, by node number. They override the addresses in
    /// the replicated log.
    pub fn with_peers(self, peers: impl IntoIterator<Item = (u64, String)>) -> Result<Config, ConfigError> {
        Options::from(&self).with_peers(peers).map(Config::from_options)
    }

    /// Lets the peer `node` authenticate with a TLS certificate for `host`. This applies until the
    /// replicated log lists that peer as a member.
    #[doc(hidden)]
    pub fn with_peer_host(self, node: u64, host: String) -> Config {
        let mut options = Options::from(&self);
        options.peer_hosts.insert(node, host);
        Config::from_options(options)
    }

    /// Checks all options.
    pub fn validate(&self) -> Result<(), ConfigError> {
        Options::from(self).validate()
    }

    /// Returns the options of node `index`.
    pub fn node(&self, index: usize) -> Result<&NodeConfig, ConfigError> {
        Options::from(self).node(index).map(|_| &self.nodes[index])
    }

    /// Returns the options of node `index` that [`NodeConfig`] has no field for.
    pub fn details(&self, index: usize) -> NodeDetails {
        self.details.get(index).cloned().unwrap_or_default()
    }

    /// Returns how the configuration file refers to the [`NodeConfig`] field `name` of node
    /// `index`, for example `nodes[0].http`.
    pub fn field(&self, index: usize, name: &str) -> String {
        Options::from(self).field(index, name)
    }

    /// Returns the options that configure the Paxos replica.
    pub fn options(&self) -> replica::Options {
        Options::from(self).replica_options()
    }

    /// Returns the limits that the leader's periodic cleanup enforces, such as the timeout of idle
    /// sessions.
    pub fn limits(&self) -> Limits {
        Options::from(self).limits()
    }

    /// Returns the feature level at which a new cluster starts: by default the newest. A node uses
    /// this option only when it creates its store. If its state machine does not support the level,
    /// the node uses the machine's highest level.
    pub fn initial_feature_level(&self) -> u32 {
        Options::from(self).effective_initial_feature_level()
    }

    /// Sets [`Config::initial_feature_level`].
    pub fn with_initial_feature_level(self, level: u32) -> Config {
        Config::from_options(Options { initial_feature_level: Some(level), ..Options::from(&self) })
    }

    /// Returns how often an idle etcd watch gets a progress notification, if its client has asked
    /// for such notifications.
    pub fn watch_progress(&self) -> Duration {
        Options::from(self).watch_progress
    }

    /// Sets [`Config::watch_progress`]. An interval below one millisecond is rounded up.
    pub fn with_watch_progress(self, interval: Duration) -> Config {
        Config::from_options(Options { watch_progress: interval.max(Duration::from_millis(1)), ..Options::from(&self) })
    }
}

#[cfg(test)]
mod tests;
