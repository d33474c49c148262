//! The configuration file. Each option is defined once, with its documentation, default and
//! validation: cluster options in `options!`, node options in `node.rs`.
//!
//! The file is either an object with the options, or only the array of `nodes`, as in the Go
//! program that this one reimplements. Every error begins with the name of the invalid option.
//!
//! [`Config::default`] holds the defaults. Serialized as JSON, it lists every option; tests use
//! that list to check the documentation.

mod address;
mod initial_level;
mod json;
mod node;
mod request_limits;
mod serving;
mod small_journal;
mod tls;
mod transport;
mod watch_progress;

#[doc(hidden)]
pub use address::{check as check_address, check_advertised, split};
pub use node::{Listen, NodeConfig, NodeDetails};
#[doc(hidden)]
pub use request_limits::OwnLimits;
#[doc(hidden)]
pub use serving::{Audience, CertificateLogin, PasswordLogin, Port, Seed, Serving, TlsRules};
pub use tls::{TlsMode, TlsOptions};
pub use transport::Kind;
pub use watch_progress::WATCH_PROGRESS;

use crate::TIMEOUT_MS_MAX;
use crate::storage::STORE_MIB_MAX;
use crate::util::strict_json::Object;
use node::NodeOptions;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::{Options, settings};
use serde::{Deserialize, Serialize};
use std::fmt::{self, Display};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

/// The largest allowed `window`. A promise reports the votes of all undecided slots, so it grows
/// with the window. At this limit, a promise still fits into one message between nodes.
pub const WINDOW_MAX: u64 = settings::WINDOW_MAX;
/// Limits `snapshot_every` to this many slots per MiB of store size. The log between two snapshots
/// must not fill the store, and even a slot without a value takes space.
const SLOTS_PER_MIB: u64 = 1024;
/// The default of `request_timeout_ms`.
pub(crate) const REQUEST_TIMEOUT_MS: u32 = 5000;
/// The longest cluster name, in bytes. A datagram has no room for a longer one.
#[doc(hidden)]
pub const CLUSTER_NAME_MAX: usize = paxos_model::identity::lineage::CLUSTER_NAME_MAX;

/// The limits that maintenance keeps.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// A client's session ends after this time without a write. `None` means never.
    pub session_timeout: Option<Duration>,
    /// The number of deleted keys that are remembered with their versions.
    pub tombstones_max: usize,
    /// The number of slots from one snapshot to the next, until the log sets it.
    pub snapshot_every: Slot,
}

/// Defines [`Config`] from a list of options. An option has a name, a type and a default, and most
/// have a `check`. The check gets the whole configuration; its error says what is wrong with the
/// value.
macro_rules! options {
    ($($(#[$attribute:meta])* $name:ident: $type:ty = $default:expr $(, check $check:expr)?;)*) => {
        /// The options that are the same for all nodes of a cluster.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct Config {
            $($(#[$attribute])* pub $name: $type,)*
        }

        impl Default for Config {
            /// The default of each option. There are no nodes.
            fn default() -> Self {
                Config { $($name: $default,)* }
            }
        }

        impl Config {
            /// Checks the value of each option.
            pub(crate) fn check_options(&self) -> Result<(), ConfigError> {
                $($(
                    let check: fn(&Config) -> Result<(), String> = $check;
                    check(self).map_err(|why| ConfigError(format!("{}: {why}", stringify!($name))))?;
                )?)*
                Ok(())
            }
        }
    };
}

options! {
    /// The cluster's name. Nodes of different clusters refuse each other's messages.
    cluster: String = "paxos".into(),
        check |config| must(
            (1..=CLUSTER_NAME_MAX).contains(&config.cluster.len()),
            &format!("be 1 to {CLUSTER_NAME_MAX} bytes long"),
        );

    /// The nodes. A node's number is its index here.
    #[serde(deserialize_with = "node::objects")]
    nodes: Vec<NodeConfig> = Vec::new(),
        check |config| match config.nodes.len() {
            1 | 2 | 3 | 5 | 7 => Ok(()),
            4 | 6 | 8 | 9 if config.serving().is_like_etcd => Ok(()),
            count => Err(format!("there are {count}; a cluster has 1, 2, 3, 5 or 7")),
        };

    /// Further options of the nodes, in the same order. [`Config::parse`] reads them from `nodes`.
    /// They also hold [`Config::initial_feature_level`], since `Config` can gain no field.
    #[serde(rename = "initial_feature_level", with = "initial_level", skip_serializing_if = "initial_level::is_unset")]
    details: Vec<NodeDetails> = Vec::new();

    /// How nodes send messages to each other.
    transport: Kind = Kind::default();

    /// The shortest and the longest time that a node waits for a leader before it starts an
    /// election. Each wait is drawn at random from this range.
    #[serde(deserialize_with = "json::range_of_milliseconds")]
    election_timeout_ms: [u64; 2] = [ms(replica().election.start), ms(replica().election.end)],
        check |config| {
            let [shortest, longest] = config.election_timeout_ms;
            must(shortest < longest, "have a first number that is less than the second")?;
            must(shortest / 2 >= config.resend_ms, "begin at twice resend_ms or later")
        };

    /// The time between two heartbeats of a leader. Messages without an answer are sent again at
    /// the same interval.
    #[serde(deserialize_with = "json::milliseconds")]
    resend_ms: u64 = ms(replica().resend),
        check |config| at_least(1, config.resend_ms);

    /// How many slots may be proposed and undecided at a time. It must be the same at every node.
    /// From feature level 1 on, the value is replicated through the log instead of taken from here.
    window: u64 = replica().window,
        check |config| between(1..=WINDOW_MAX, config.window);

    /// A batch that is not full is proposed only while fewer than this many slots are undecided.
    /// Unless this is set, batches overlap as far as the round trip calls for.
    pipeline: u64 = replica().pipeline,
        check |config| at_least(1, config.pipeline);

    /// The most operations in one slot.
    batch_max: usize = replica().batch_max,
        check |config| at_least(1, config.batch_max);

    /// The number of slots from one snapshot to the next. It must be the same at every node. From
    /// feature level 1 on, the value is replicated through the log instead of taken from here.
    snapshot_every: u64 = replica().snapshot_every,
        check |config| {
            between(1..=1 << 20, config.snapshot_every)?;
            let most = config.snapshot_every_max();
            let what = format!("be at most {most} with a store_max_mib of {}", config.store_max_mib);
            must(config.snapshot_every <= most, &what)
        };

    /// The number of slots before the snapshot whose entries stay in the log. A node that is only
    /// that far behind gets entries instead of the whole snapshot.
    tail: u64 = replica().tail,
        check |config| between(0..=1 << 20, config.tail);

    /// How many requests may wait at one node. Further ones are refused.
    requests_max: usize = 32 * 1024,
        check |config| at_least(1, config.requests_max);

    /// The time that a request may take if it has no `timeout_ms` of its own. The default grows on
    /// slow links and disks; any other value is fixed.
    #[serde(deserialize_with = "json::milliseconds")]
    request_timeout_ms: u32 = REQUEST_TIMEOUT_MS,
        check |config| between(1..=TIMEOUT_MS_MAX, config.request_timeout_ms);

    /// The most client connections that a node keeps open. At this limit, a new connection evicts
    /// an unused connection, or is refused if there is none. The binary lowers it to what its file
    /// descriptors and its memory allow.
    connections_max: usize = 1 << 20,
        check |config| between(1..=1 << 20, config.connections_max);

    /// A client's session ends after this time without a write; 0 means never.
    #[serde(deserialize_with = "json::milliseconds")]
    session_timeout_ms: u64 = 3_600_000;

    /// The leader raises the feature level, which enables the features of newer releases, once all
    /// nodes have supported the next level for this long. With 0, only an operator raises it.
    #[serde(deserialize_with = "json::milliseconds")]
    raise_level_after_ms: u64 = 0;

    /// Encrypts connections. Without this, none are.
    #[serde(deserialize_with = "tls::object")]
    tls: Option<TlsOptions> = None,
        check tls::check;

    /// How many deleted keys are remembered with their versions. Beyond that number, the deleted
    /// keys with the lowest versions are forgotten. A read of a forgotten or never written key then
    /// reports the highest forgotten version.
    tombstones_max: usize = 100_000;

    /// How much a node's store may hold, in MiB. Once nine tenths are in use, the node refuses to
    /// write values but still accepts deletes.
    store_max_mib: usize = 64 << 10,
        check |config| between(1..=STORE_MIB_MAX, config.store_max_mib);
}

/// The defaults of the replica.
fn replica() -> Options {
    Options::default()
}

fn ms(time: Duration) -> u64 {
    time.as_millis() as u64
}

fn must(is_valid: bool, what: &str) -> Result<(), String> {
    if is_valid { Ok(()) } else { Err(format!("must {what}")) }
}

fn between<T: PartialOrd + Display>(range: RangeInclusive<T>, value: T) -> Result<(), String> {
    must(range.contains(&value), &format!("be between {} and {}", range.start(), range.end()))
}

fn at_least<T: PartialOrd + Display>(least: T, value: T) -> Result<(), String> {
    must(value >= least, &format!("be at least {least}"))
}

/// What is wrong with a configuration.
#[derive(Debug, PartialEq, Eq)]
pub struct ConfigError(String);

impl Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ConfigError {}

fn error<T>(why: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError(why.into()))
}

/// How long a node keeps a snapshot for a receiver that makes no progress. The receiver may be busy
/// with a large commit, or starting.
const TRANSFER_PATIENCE_MS: u64 = 20_000;
/// How long a node that is receiving a snapshot waits for the next chunk before it accepts a
/// snapshot from another node instead. Too short a wait would abandon a sender that is only busy
/// with a large commit. Too long a wait can stall a cluster that needs the receiver's vote, because
/// the receiver is too far behind to vote until it has a snapshot.
const SOURCE_PATIENCE_MS: u64 = 1500;

impl Config {
    /// Reads and checks the configuration in `file`.
    pub fn read(file: &Path) -> Result<Config, ConfigError> {
        Config::read_with(file, Config::parse)
    }

    /// Reads the options for [`Config::of_joining`] from `file`, which need not list any nodes.
    #[doc(hidden)]
    pub fn read_options(file: &Path) -> Result<Config, ConfigError> {
        Config::read_with(file, |text| {
            let options = Config::parse_unchecked(text)?;
            let (rpc, store) = ("localhost:1".into(), "localhost:2".into());
            let any = NodeConfig { data: "data".into(), rpc, store, transport: None };
            options.clone().of_joining(Config::default().cluster, any, Listen::default())?;
            Ok(options)
        })
    }

    fn read_with(file: &Path, parse: fn(&str) -> Result<Config, ConfigError>) -> Result<Config, ConfigError> {
        let text = match text_file::read(file) {
            Ok(text) => text,
            Err(why) => return error(format!("cannot read {}: {why}", file.display())),
        };
        parse(&text).map_err(|ConfigError(why)| ConfigError(format!("{}: {why}", file.display())))
    }

    /// Parses and checks the configuration in `text`.
    pub fn parse(text: &str) -> Result<Config, ConfigError> {
        let config = Config::parse_unchecked(text)?;
        config.validate()?;
        Ok(config)
    }

    fn parse_unchecked(text: &str) -> Result<Config, ConfigError> {
        // The nodes are read twice, since `NodeConfig` has only a part of their options.
        let (mut config, nodes, pipeline) = if text.trim_start().starts_with('[') {
            let nodes: Vec<Object<NodeConfig>> = json::parse(text).map_err(|ConfigError(why)| {
                // Prefix the error with `nodes`. An error in one element begins with its index, so
                // the result is, for example, `nodes[0].rpc`. An error about the whole array needs
                // a colon after the prefix.
                let join = if why.starts_with('[') { "" } else { ": " };
                ConfigError(format!("nodes{join}{why}"))
            })?;
            (Config::of_nodes(nodes.into_iter().map(|Object(node)| node).collect()), json::parse(text)?, None)
        } else {
            #[derive(Deserialize)]
            struct Nodes {
                #[serde(default)]
                nodes: Vec<NodeOptions>,
                pipeline: Option<u64>,
            }
            let config = json::parse(text)?;
            let Nodes { nodes, pipeline } = json::parse(text)?;
            (config, nodes, pipeline)
        };
        let level = initial_level::of(&config.details);
        config.details = nodes.into_iter().map(NodeDetails::from).collect();
        initial_level::set(&mut config.details, level);
        if pipeline.is_some() {
            config.details.resize_with(config.details.len().max(1), NodeDetails::default);
            config.details[0].spelling.pipeline = true;
        }
        Ok(config)
    }

    /// Whether the file sets `pipeline`, be it to the default.
    pub(crate) fn names_pipeline(&self) -> bool {
        self.details.first().is_some_and(|first| first.spelling.pipeline)
    }

    /// Whether the first release could read the file, as far as its options go.
    pub fn is_of_first_release(&self) -> bool {
        let Config { tls, raise_level_after_ms, details, .. } = self;
        tls.is_none() && *raise_level_after_ms == 0 && details.iter().all(NodeDetails::are_of_first_release)
    }

    /// A configuration with these nodes. All other options have their defaults.
    pub fn of_nodes(nodes: Vec<NodeConfig>) -> Config {
        Config { nodes, ..Config::default() }
    }

    /// Derives the configuration of a joining node. It keeps the options and lists only that node,
    /// since the other members come from the log. Of the listed nodes it keeps the hosts, which
    /// their certificates may name.
    pub fn of_joining(self, cluster: String, node: NodeConfig, listen: Listen) -> Result<Config, ConfigError> {
        let mut details = NodeDetails::listening(listen);
        let hosts = (0..).zip(&self.nodes).filter_map(|(number, node)| Some((number, split(&node.rpc)?.0.to_owned())));
        details.spelling.pipeline = self.names_pipeline();
        details.peer_hosts = hosts.collect();
        let config = Config { cluster, nodes: vec![node], details: vec![details], ..self };
        config.validate()?;
        Ok(config)
    }

    /// The same for a node that finds these peers at other addresses than the log has.
    pub fn with_peers(mut self, peers: impl IntoIterator<Item = (u64, String)>) -> Result<Config, ConfigError> {
        for (node, address) in peers {
            address::check(&address).or_else(|why| error(format!("the address of node {node}: {why}")))?;
            self.details.iter_mut().for_each(|details| drop(details.peers.insert(node, address.clone())));
        }
        Ok(self)
    }

    /// The same for a node that accepts certificates for these hosts from these peers, until it has
    /// the log.
    #[doc(hidden)]
    pub fn with_peer_hosts(mut self, hosts: impl IntoIterator<Item = (u64, String)>) -> Result<Config, ConfigError> {
        for (node, host) in hosts {
            if address::check_text(&host).is_err() || !address::is_host(&host) {
                return error(format!("the host of node {node}: {host:?} is no host without a port"));
            }
            self.details.iter_mut().for_each(|details| drop(details.peer_hosts.insert(node, host.clone())));
        }
        Ok(self)
    }

    /// The options of node `index`.
    pub fn node(&self, index: usize) -> Result<&NodeConfig, ConfigError> {
        let count = self.nodes.len();
        self.nodes.get(index).map_or_else(
            || error(format!("there is no node {index}: the configuration has {count}, counted from 0")),
            Ok,
        )
    }

    /// Checks all options.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.check_options()?;
        between(0..=paxos_model::mvcc::NEWEST_LEVEL, self.initial_feature_level())
            .or_else(|why| error(format!("initial_feature_level: {why}")))?;
        node::check_nodes(self)?;
        // The replica checks what is derived from the options for it.
        self.options().validate().or_else(error)
    }

    /// The options of the replica.
    pub fn options(&self) -> Options {
        let [start, end] = self.election_timeout_ms.map(Duration::from_millis);
        let defaults = Options::default();
        let resends = |ms| u32::try_from(ms / self.resend_ms.max(1)).unwrap_or(u32::MAX).max(1);
        Options {
            election: start..end,
            resend: Duration::from_millis(self.resend_ms),
            window: self.window,
            pipeline: self.pipeline,
            horizon: 2 * self.window,
            batch_max: self.batch_max,
            snapshot_every: self.snapshot_every,
            tail: self.tail,
            // Cap the log that is kept for lagging peers, because in a small store the default
            // limits would leave no room for the keys. `tail_bytes`, for entries before the
            // snapshot, is at most an eighth of the store. `kept_bytes`, for entries that a peer
            // needs after a snapshot transfer, is at most a quarter. The replica raises the latter
            // limit by the snapshot bytes that the peer has received.
            tail_bytes: defaults.tail_bytes.min(self.store_max_mib << 20 >> 3),
            kept_bytes: defaults.kept_bytes.min(self.store_max_mib << 20 >> 2),
            requests_max: self.requests_max,
            patience: resends(TRANSFER_PATIENCE_MS),
            source_patience: resends(SOURCE_PATIENCE_MS),
            ..defaults
        }
    }

    /// The most slots from one snapshot to the next for which the store has room.
    pub(crate) fn snapshot_every_max(&self) -> u64 {
        SLOTS_PER_MIB.saturating_mul(self.store_max_mib.max(1) as u64)
    }

    /// The limits that the leader keeps by maintenance.
    pub fn limits(&self) -> Limits {
        let time = (self.session_timeout_ms > 0).then(|| Duration::from_millis(self.session_timeout_ms));
        Limits { session_timeout: time, tombstones_max: self.tombstones_max, snapshot_every: self.snapshot_every }
    }
}

#[cfg(test)]
mod tests;
