//! The released form of the configuration file, which library users build and read.
//!
//! [`Config`] has a field for each option of the first releases. Later options are read from a file
//! like the others, and some have accessor methods.

use crate::options::Options;
use crate::options::node::{NodeOptions, Spelling};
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
    /// Further options of the nodes, in the same order. [`Config::parse`] reads them from `nodes`.
    /// They also hold the options for which `Config` has no field.
    pub details: Vec<NodeDetails>,
    /// How nodes send messages to each other.
    pub transport: Kind,
    /// The shortest and the longest time that a node waits for a leader before it starts an
    /// election. Each wait is drawn at random from this range.
    pub election_timeout_ms: [u64; 2],
    /// The time between two heartbeats of a leader. Messages without an answer are sent again at
    /// the same interval.
    pub resend_ms: u64,
    /// How many slots may be proposed and undecided at a time. It must be the same at every node.
    /// From feature level 1 on, the value is replicated through the log instead of taken from here.
    pub window: u64,
    /// A batch that is not full is proposed only while fewer than this many slots are undecided. If
    /// this is not set, the node adapts the number to the round trip time.
    pub pipeline: u64,
    /// The most operations in one slot.
    pub batch_max: usize,
    /// The number of slots from one snapshot to the next. It must be the same at every node. From
    /// feature level 1 on, the value is replicated through the log instead of taken from here.
    pub snapshot_every: u64,
    /// The number of slots before the snapshot whose entries stay in the log. A node that is only
    /// that far behind gets entries instead of the whole snapshot.
    pub tail: u64,
    /// How many requests may wait at one node. Further ones are refused.
    pub requests_max: usize,
    /// The time that a request may take if it has no `timeout_ms` of its own. The default grows on
    /// slow links and disks; any other value is fixed.
    pub request_timeout_ms: u32,
    /// The most client connections that a node keeps open. At this limit, a new connection evicts
    /// an unused connection, or is refused if there is none. The binary lowers it to what its file
    /// descriptors and its memory allow.
    pub connections_max: usize,
    /// A client's session ends after this time without a write; 0 means never.
    pub session_timeout_ms: u64,
    /// The leader raises the feature level, which enables the features of newer releases, once all
    /// nodes have supported the next level for this long. With 0, only an operator raises it.
    pub raise_level_after_ms: u64,
    /// The options for TLS. Without them, no connection is encrypted.
    pub tls: Option<TlsOptions>,
    /// How many deleted keys are remembered with their versions. Beyond that number, the deleted
    /// keys with the lowest versions are forgotten. A read of a forgotten or never written key then
    /// reports the highest forgotten version.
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
    spelling: Spelling,
    extra: ExtraOptions,
}

/// The options for which [`Config`] has no field; all others have their defaults here. They are
/// stored in the first [`NodeDetails`], because that is the only part of a `Config` with private
/// fields.
#[derive(Clone, Debug, Default, Eq)]
struct ExtraOptions(Box<Options>);

/// Ignores `pipeline`, so that it makes no difference whether a file spells out its default.
impl PartialEq for ExtraOptions {
    fn eq(&self, other: &ExtraOptions) -> bool {
        Options { pipeline: other.0.pipeline, ..*self.0.clone() } == *other.0
    }
}

fn unless_default(pipeline: u64) -> Option<u64> {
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
                let inner = |NodeDetails { listen, peers, spelling, .. }| NodeOptions { listen, peers, spelling };
                let pipeline = extra.pipeline.and(Some(pipeline)).or(unless_default(pipeline));
                Options { $($field,)* details: details.into_iter().map(inner).collect(), pipeline, ..extra }
            }
        }

        impl Config {
            fn of(mut options: Options) -> Config {
                let defaults = Options::default();
                let extra = ExtraOptions::default();
                let outer = |NodeOptions { listen, peers, spelling }| NodeDetails { listen, peers, spelling, extra: extra.clone() };
                let mut config = Config {
                    $($field: replace(&mut options.$field, defaults.$field),)*
                    details: options.details.drain(..).map(outer).collect(),
                    pipeline: options.pipeline.unwrap_or(replica::Options::default().pipeline),
                };
                options.pipeline.take_if(|_| config.details.is_empty());
                if options != *extra.0 {
                    config.details.resize_with(config.details.len().max(1), NodeDetails::default);
                    config.details[0].extra = ExtraOptions(options.into());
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
        Config::of(Options::default())
    }
}

impl Serialize for Config {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Options { pipeline: Some(self.pipeline), ..self.into() }.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Config, D::Error> {
        Options::deserialize(from).map(Config::of)
    }
}

impl Config {
    /// Reads and checks the configuration in `file`.
    pub fn read(file: &Path) -> Result<Config, ConfigError> {
        Options::read(file).map(Config::of)
    }

    /// Parses and checks the configuration in `text`.
    pub fn parse(text: &str) -> Result<Config, ConfigError> {
        Options::parse(text).map(Config::of)
    }

    /// Returns a configuration with these nodes. All other options have their defaults.
    pub fn of_nodes(nodes: Vec<NodeConfig>) -> Config {
        Config { nodes, ..Config::default() }
    }

    /// Derives the configuration of a joining node. It keeps the options and lists only that node.
    pub fn of_joining(self, cluster: String, node: NodeConfig, listen: Listen) -> Result<Config, ConfigError> {
        Options::from(&self).of_joining(cluster, node, listen).map(Config::of)
    }

    /// Overrides the addresses that the log has for these peers.
    pub fn with_peers(self, peers: impl IntoIterator<Item = (u64, String)>) -> Result<Config, ConfigError> {
        Options::from(&self).with_peers(peers).map(Config::of)
    }

    /// Accepts a certificate for `host` from `node`, until the log has that member.
    #[doc(hidden)]
    pub fn with_peer_host(self, node: u64, host: String) -> Config {
        let mut options = Options::from(&self);
        options.peer_hosts.insert(node, host);
        Config::of(options)
    }

    /// Checks all options.
    pub fn validate(&self) -> Result<(), ConfigError> {
        Options::from(self).validate()
    }

    /// Whether the first release knows all options that this configuration uses.
    pub fn is_of_first_release(&self) -> bool {
        Options::from(self).is_of_first_release()
    }

    /// Returns the options of node `index`.
    pub fn node(&self, index: usize) -> Result<&NodeConfig, ConfigError> {
        Options::from(self).node(index).map(|_| &self.nodes[index])
    }

    /// Returns the options of node `index` that [`NodeConfig`] has no field for.
    pub fn details(&self, index: usize) -> NodeDetails {
        self.details.get(index).cloned().unwrap_or_default()
    }

    /// Returns the path in the file of the [`NodeConfig`] field `name`, such as `nodes[0].http`.
    pub fn field(&self, index: usize, name: &str) -> String {
        Options::from(self).field(index, name)
    }

    /// Returns the options of the replica.
    pub fn options(&self) -> replica::Options {
        Options::from(self).of_replica()
    }

    /// Returns the limits that the leader's maintenance enforces.
    pub fn limits(&self) -> Limits {
        Options::from(self).limits()
    }

    /// Returns the feature level at which a new cluster starts: by default the newest. A node reads
    /// it only when it creates its store, and caps it at the highest level of its state machine.
    pub fn initial_feature_level(&self) -> u32 {
        Options::from(self).initial_level()
    }

    /// Sets [`Config::initial_feature_level`].
    pub fn with_initial_feature_level(self, level: u32) -> Config {
        Config::of(Options { initial_feature_level: Some(level), ..Options::from(&self) })
    }

    /// Returns the interval of progress notifications for idle etcd watches that ask for them.
    pub fn watch_progress(&self) -> Duration {
        Options::from(self).watch_progress
    }

    /// Sets [`Config::watch_progress`]. An interval below one millisecond is rounded up.
    pub fn with_watch_progress(self, interval: Duration) -> Config {
        Config::of(Options { watch_progress: interval.max(Duration::from_millis(1)), ..Options::from(&self) })
    }
}

#[cfg(test)]
mod tests;
