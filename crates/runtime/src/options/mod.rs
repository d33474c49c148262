//! The options of a node. Each option is defined once, with its documentation, default and
//! validation. `node.rs` defines the options inside an entry of `nodes`, and the call of `options!`
//! in this file defines all others.
//!
//! The configuration file is either an object with the options, or only the array of `nodes`, as in
//! the Go program that this one reimplements. Every error begins with the name of the invalid
//! option.
//!
//! [`Options::default`] holds the defaults. Serialized as JSON, it lists every option; tests use
//! that list to check the documentation.

mod address;
mod json;
pub(crate) mod node;
mod serving;
#[cfg(test)]
mod tests;
mod tls;
mod transport;

pub use address::{check as check_address, check_advertised_address, split_host_port};
pub use node::{Listen, NodeConfig, NodeOptions};
pub use serving::NamedPeer;
pub use serving::{
    BootstrapSnapshot, CertificateFiles, CertificateLogin, EndpointTraffic, ListenEndpoint, ServingOptions, TlsRules,
};
pub use tls::{TlsMode, TlsOptions};
pub use transport::Kind;

use crate::TIMEOUT_MS_MAX;
use crate::machine::RuntimeMachine;
use crate::memory::Gauge;
use crate::storage::disk::DiskStoreOptions;
use crate::storage::process_limits::{SmallerStore, largest_mappable_store, store_mib_max};
use crate::storage::{EtcdQuota, STORE_MIB_MAX};
use crate::util::strict_json::Object;
use crate::util::text_file;
use node::NodeInFile;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::{self, settings};
use paxos_storage as storage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

/// The upper limit of the option `window`, the number of slots that may be undecided at a time. A
/// promise reports the votes of all undecided slots, so it grows with that number. At this limit, a
/// promise still fits into one message between nodes.
pub const WINDOW_MAX: u64 = settings::WINDOW_MAX;
/// Limits `snapshot_every` to this many slots per MiB of store size. The log between two snapshots
/// must not fill the store, and even a slot without a value takes space.
const SNAPSHOT_SLOTS_PER_STORE_MIB: u64 = 1024;
/// The timeout, in milliseconds, of a client's request, unless the configuration or the request
/// sets another.
pub(crate) const DEFAULT_REQUEST_TIMEOUT_MS: u32 = 5000;
/// The longest cluster name, in bytes. A longer one would not fit in a datagram.
pub const CLUSTER_NAME_BYTES_MAX: usize = paxos_consensus::identity::lineage::CLUSTER_NAME_BYTES_MAX;

/// The limits that the leader enforces in its periodic maintenance task.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// A client's session ends after this time without a write. `None` means never.
    pub session_timeout: Option<Duration>,
    /// The number of deleted keys that are remembered with their versions.
    pub tombstones_max: usize,
    /// The number of slots from one snapshot to the next. This applies until the replicated
    /// settings provide a value.
    pub snapshot_every: Slot,
}

/// Defines [`Options`] from a list of options. An option has a name, a type and a default, and most
/// have a `check`. The check gets the whole configuration; its error says what is wrong with the
/// value.
macro_rules! options {
    ($($(#[$attribute:meta])* $name:ident: $type:ty = $default:expr $(, check $check:expr)?;)*) => {
        /// The options of a node: those of the configuration file, and those that only flags set.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields, expecting = "an object with options, or an array of nodes")]
        pub struct Options {
            $($(#[$attribute])* pub $name: $type,)*
        }

        impl Default for Options {
            /// Returns the default of each option, and no nodes.
            fn default() -> Self {
                Options { $($name: $default,)* }
            }
        }

        impl Options {
            /// Checks the value of each option.
            pub(crate) fn validate_option_values(&self) -> Result<(), ConfigError> {
                $($(
                    let check: fn(&Options) -> Result<(), String> = $check;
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
        check |config| require_or_explain(
            (1..=CLUSTER_NAME_BYTES_MAX).contains(&config.cluster.len()),
            &format!("be 1 to {CLUSTER_NAME_BYTES_MAX} bytes long"),
        );

    /// The nodes. A node's number is its index here.
    #[serde(deserialize_with = "node::deserialize_nodes")]
    nodes: Vec<NodeConfig> = Vec::new(),
        check |config| match config.nodes.len() {
            1..=9 => Ok(()),
            count => Err(format!("there are {count} nodes in the list, but a new cluster has 1 to 9 nodes")),
        };

    /// How nodes send messages to each other.
    transport: Kind = Kind::default();

    /// The shortest and the longest time that a node waits for a leader before it starts an
    /// election. Each wait is drawn at random from this range.
    #[serde(deserialize_with = "json::deserialize_millisecond_range")]
    election_timeout_ms: [u64; 2] =
        [to_millis(replica_defaults().election.start), to_millis(replica_defaults().election.end)],
        check |config| {
            let [shortest, longest] = config.election_timeout_ms;
            require_or_explain(shortest < longest, "have a first number that is less than the second")?;
            require_or_explain(shortest / 2 >= config.resend_ms, "have a first number that is at least twice resend_ms")
        };

    /// The time between two heartbeats of a leader. Messages without an answer are sent again at
    /// the same interval.
    #[serde(deserialize_with = "json::deserialize_milliseconds")]
    resend_ms: u64 = to_millis(replica_defaults().resend),
        check |config| require_at_least(1, config.resend_ms);

    /// How many slots may be proposed and undecided at a time. A new cluster copies the value into
    /// its replicated settings.
    window: u64 = replica_defaults().window,
        check |config| require_between(1..=WINDOW_MAX, config.window);

    /// The leader proposes a partly filled batch of operations only while fewer than this many
    /// slots are undecided. With 0, the node adapts the number to the round trip time.
    pipeline: u64 = 0;

    /// The most operations in one slot.
    batch_max: usize = replica_defaults().batch_max,
        check |config| require_at_least(1, config.batch_max);

    /// The number of slots from one snapshot to the next. A new cluster copies the value into its
    /// replicated settings.
    snapshot_every: u64 = replica_defaults().snapshot_every,
        check |config| {
            require_between(1..=1 << 20, config.snapshot_every)?;
            let most = config.snapshot_interval_slots_max();
            let what = format!("be at most {most} with a store_max_mib of {}", config.store_max_mib);
            require_or_explain(config.snapshot_every <= most, &what)
        };

    /// How many of the log entries that a snapshot covers are still kept. A peer that lags by no
    /// more than this many slots gets entries instead of the whole snapshot.
    tail: u64 = replica_defaults().tail,
        check |config| require_between(0..=1 << 20, config.tail);

    /// How many requests may wait at one node. Further ones are refused.
    requests_max: usize = 32 * 1024,
        check |config| require_at_least(1, config.requests_max);

    /// The timeout of a request that has no `timeout_ms` of its own. If this option has its default
    /// value, the node extends the timeout when links or disks are slow. Any other value is used as
    /// it is.
    #[serde(deserialize_with = "json::deserialize_milliseconds")]
    request_timeout_ms: u32 = DEFAULT_REQUEST_TIMEOUT_MS,
        check |config| require_between(1..=TIMEOUT_MS_MAX, config.request_timeout_ms);

    /// The maximum number of client connections that a node keeps open. At this limit, a new
    /// connection evicts an unused connection, or is refused if all are in use. The server lowers
    /// the limit if it has too few file descriptors or too little memory.
    connections_max: usize = 1 << 20,
        check |config| require_between(1..=1 << 20, config.connections_max);

    /// A client's session ends after this time without a write; 0 means never.
    #[serde(deserialize_with = "json::deserialize_milliseconds")]
    session_timeout_ms: u64 = 3_600_000;

    /// The leader raises the feature level, which enables the features of newer releases, once all
    /// nodes have supported the next level for this long. With 0, only an operator raises it.
    #[serde(deserialize_with = "json::deserialize_milliseconds")]
    raise_level_after_ms: u64 = 0;

    /// The options for TLS. Without them, no connection is encrypted.
    #[serde(deserialize_with = "tls::deserialize_tls_options")]
    tls: Option<TlsOptions> = None,
        check tls::validate_tls_options;

    /// How many deleted keys are remembered with their versions. Beyond that number, the deleted
    /// keys with the lowest versions are forgotten. A read of a forgotten or never written key then
    /// reports the highest forgotten version.
    tombstones_max: usize = 100_000;

    /// How much a node's store may hold, in MiB. Once nine tenths are in use, the node refuses to
    /// write values but still accepts deletes.
    store_max_mib: usize = 64 << 10,
        check |config| require_between(1..=STORE_MIB_MAX, config.store_max_mib);

    /// For each entry of `nodes`, the options for which [`NodeConfig`] has no field, such as
    /// `listen`. In the configuration file, they are part of that entry.
    #[serde(skip)] details: Vec<NodeOptions> = Vec::new();

    /// For each peer, the host that its certificate may name. A joining node uses these hosts until
    /// it has received the peers' addresses through the log.
    #[serde(skip)] peer_hosts: BTreeMap<u64, String> = BTreeMap::new();

    /// The options that only command-line flags, such as etcd's, can set.
    #[serde(skip)] serving: ServingOptions = ServingOptions::default();

    /// Whether the journal (the write-ahead log) is so small that it wraps around and takes
    /// checkpoints every few commits. Fault injection tests set this.
    #[serde(skip)] has_small_journal: bool = false;

    /// Tracks the memory usage of the process against its memory quota.
    #[serde(skip)] memory: Gauge = Gauge::default();

    /// Whether the node stays out of the cluster because its data did not fit into memory. The node
    /// then only reports its status.
    #[serde(skip)] stays_out: bool = false;

    /// Overrides the result of [`Options::cluster_of`]. An embedded node that joins a cluster takes
    /// this name from its join ticket. The name cannot be derived from the option `cluster`,
    /// because recovering a cluster changes its name.
    #[serde(skip)] full_cluster_name: Option<String> = None;
}

/// Returns the default options of the Paxos replica, which are also the defaults of the node
/// options of the same meaning.
fn replica_defaults() -> replica::Options {
    replica::Options::default()
}

fn to_millis(time: Duration) -> u64 {
    time.as_millis() as u64
}

/// Returns an error unless `is_valid` is true. The error text is "must " followed by `what`, as in
/// "must be at least 1".
fn require_or_explain(is_valid: bool, what: &str) -> Result<(), String> {
    if is_valid { Ok(()) } else { Err(format!("must {what}")) }
}

fn require_between<T: PartialOrd + Display>(range: RangeInclusive<T>, value: T) -> Result<(), String> {
    require_or_explain(range.contains(&value), &format!("be between {} and {}", range.start(), range.end()))
}

fn require_at_least<T: PartialOrd + Display>(least: T, value: T) -> Result<(), String> {
    require_or_explain(value >= least, &format!("be at least {least}"))
}

/// What is wrong with a configuration.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

fn config_error<T>(why: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError(why.into()))
}

/// How long a node that is sending a snapshot waits for the receiver to make progress before it
/// discards the snapshot. The wait is long because the receiver may be busy with a large commit, or
/// may be starting.
const SNAPSHOT_RECEIVER_TIMEOUT_MS: u64 = 20_000;
/// How long a node that is receiving a snapshot waits for the next chunk before it accepts a
/// snapshot from another node instead. Too short a wait would abandon a sender that is only busy
/// with a large commit. Too long a wait can stall a cluster that needs the receiver's vote, because
/// the receiver is too far behind to vote until it has a snapshot.
const SNAPSHOT_SENDER_TIMEOUT_MS: u64 = 1500;

impl Options {
    /// Reads and checks the configuration in `file`.
    pub fn read(file: &Path) -> Result<Options, ConfigError> {
        Options::read_file_with_parser(file, Options::parse)
    }

    /// Reads the configuration `file` of a node that joins an existing cluster. The file need not
    /// list any nodes. Pass the result to [`Options::of_joining`].
    pub fn read_for_joining_node(file: &Path) -> Result<Options, ConfigError> {
        Options::read_file_with_parser(file, |text| {
            let options = Options::parse_unchecked(text)?;
            let rpc = "localhost:1".into();
            let store = "localhost:2".into();
            let any = NodeConfig { data: "data".into(), rpc, store, transport: None };
            options.clone().of_joining(Options::default().cluster, any, Listen::default())?;
            Ok(options)
        })
    }

    fn read_file_with_parser(
        file: &Path,
        parse: fn(&str) -> Result<Options, ConfigError>,
    ) -> Result<Options, ConfigError> {
        let text = match text_file::read(file) {
            Ok(text) => text,
            Err(why) => return config_error(format!("cannot read {}: {why}", file.display())),
        };
        parse(&text).map_err(|ConfigError(why)| ConfigError(format!("{}: {why}", file.display())))
    }

    /// Parses and checks the configuration in `text`.
    pub fn parse(text: &str) -> Result<Options, ConfigError> {
        let config = Options::parse_unchecked(text)?;
        config.validate()?;
        Ok(config)
    }

    fn parse_unchecked(text: &str) -> Result<Options, ConfigError> {
        #[derive(Deserialize)]
        struct NodesInFile {
            #[serde(default)]
            nodes: Vec<NodeInFile>,
        }
        // Parse the list of nodes twice: once into `NodeConfig`, and once into `NodeInFile` for the
        // options that `NodeConfig` has no field for.
        let (options, nodes) = if text.trim_start().starts_with('[') {
            let nodes: Vec<Object<NodeConfig>> = json::parse("nodes", text)?;
            (Options::of_nodes(nodes.into_iter().map(|Object(node)| node).collect()), json::parse("nodes", text)?)
        } else {
            (json::parse("", text)?, json::parse::<NodesInFile>("", text)?.nodes)
        };
        Ok(Options { details: nodes.into_iter().map(NodeOptions::from).collect(), ..options })
    }

    /// Returns the full cluster name, which is sent in handshakes and saved in the store. For a
    /// custom state machine, the machine's name is appended, so that its nodes are never mistaken
    /// for those of the key-value store.
    pub fn cluster_of<M: RuntimeMachine>(&self) -> String {
        let usual = || if M::NAME == Kv::NAME { self.cluster.clone() } else { format!("{}/{}", self.cluster, M::NAME) };
        self.full_cluster_name.clone().unwrap_or_else(usual)
    }

    /// Lowers `store_max_mib` if stores of that size would exceed the process's resource limits.
    /// `nodes` is the number of nodes, each with its own store, that run in this process.
    pub fn limit_store(&mut self, nodes: usize) -> Result<(), String> {
        let by_limits = store_mib_max(nodes).filter(|smaller| smaller.mib < self.store_max_mib);
        let Some(SmallerStore { mib, limit }) = by_limits.or_else(|| largest_mappable_store(self.store_max_mib, nodes))
        else {
            return Ok(());
        };
        self.store_max_mib = mib;
        let too_little = |why| {
            format!(
                "{limit} of this process is limited: raise that limit. The largest store that fits the current \
                 limit makes the configuration invalid: {why}"
            )
        };
        self.validate_option_values().map_err(too_little)?;
        tracing::warn!(
            store_max_mib = mib,
            "store_max_mib is lowered: {limit} of this process is limited, and the configured store would not fit"
        );
        Ok(())
    }

    /// Returns a configuration with these nodes. All other options have their defaults.
    pub fn of_nodes(nodes: Vec<NodeConfig>) -> Options {
        Options { nodes, ..Options::default() }
    }

    /// Derives the configuration of a `node` that joins an existing cluster. The result has the
    /// same options as `self`, but lists only `node`, because the log provides the other members.
    /// The hosts of the nodes that `self` lists move to `peer_hosts`, because these nodes'
    /// certificates may name them.
    pub fn of_joining(self, cluster: String, node: NodeConfig, listen: Listen) -> Result<Options, ConfigError> {
        let hosts = (0..)
            .zip(&self.nodes)
            .filter_map(|(number, node)| Some((number, split_host_port(&node.rpc)?.0.to_owned())));
        let peer_hosts = hosts.collect();
        let nodes = vec![node];
        let details = vec![NodeOptions::with_listen_addresses(listen)];
        let config = Options { cluster, nodes, details, peer_hosts, ..self };
        config.validate()?;
        Ok(config)
    }

    /// Sets the addresses at which this node dials the given `peers`. They override the addresses
    /// that are recorded in the log.
    pub fn with_peers(mut self, peers: impl IntoIterator<Item = (u64, String)>) -> Result<Options, ConfigError> {
        for (node, address) in peers {
            address::check(&address)
                .or_else(|why| config_error(format!("the address of node {node} is invalid: {why}")))?;
            self.details.iter_mut().for_each(|details| drop(details.peers.insert(node, address.clone())));
        }
        Ok(self)
    }

    /// Sets, for each given peer, the host that its certificate may name. A joining node uses these
    /// `hosts` until it has received the peers' addresses through the log.
    pub fn with_peer_hosts(mut self, hosts: impl IntoIterator<Item = (u64, String)>) -> Result<Options, ConfigError> {
        for (node, host) in hosts {
            if address::reject_url_or_bad_characters(&host).is_err() || !address::is_host_without_port(&host) {
                return config_error(format!(
                    "the host of node {node}: {host:?} is not a host without a port; give only a \
                     host name or an IP address"
                ));
            }
            self.peer_hosts.insert(node, host);
        }
        Ok(self)
    }

    /// Returns the options of node `index`.
    pub fn node(&self, index: usize) -> Result<&NodeConfig, ConfigError> {
        let count = self.nodes.len();
        self.nodes.get(index).map_or_else(
            || config_error(format!("there is no node {index}: the configuration has {count} nodes, counted from 0")),
            Ok,
        )
    }

    /// Checks all options.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.validate_option_values()?;
        node::validate_node_options(self)?;
        // Also check the replica's options, which are derived from these options.
        self.replica_options().validate().or_else(config_error)
    }

    /// Derives the options of the Paxos replica, such as its timeouts and log limits, from the
    /// node's options.
    pub fn replica_options(&self) -> replica::Options {
        let [start, end] = self.election_timeout_ms.map(Duration::from_millis);
        let defaults = replica::Options::default();
        let store_bytes = self.store_max_mib << 20;
        let data_limit_bytes = self.etcd_quota().map_or(store_bytes, |quota| store_bytes.min(quota.bytes() as usize));
        let resends = |ms| u32::try_from(ms / self.resend_ms.max(1)).unwrap_or(u32::MAX).max(1);
        replica::Options {
            election: start..end,
            resend: Duration::from_millis(self.resend_ms),
            window: self.window,
            pipeline: if self.pipeline == 0 { defaults.pipeline } else { self.pipeline },
            horizon: 2 * self.window,
            batch_max: self.batch_max,
            snapshot_every: self.snapshot_every,
            tail: self.tail,
            // Cap the log that is kept for lagging peers, because in a small store the default
            // limits would leave no space for the keys.
            //
            // `tail_bytes` limits the entries that the snapshot already covers: at most an eighth
            // of the store.
            //
            // `kept_bytes` limits the entries that a peer will need after receiving a snapshot: at
            // most a quarter of the store. The replica extends this limit by the number of snapshot
            // bytes that the peer has received.
            tail_bytes: defaults.tail_bytes.min(data_limit_bytes / 8),
            kept_bytes: defaults.kept_bytes.min(data_limit_bytes / 4),
            requests_max: self.requests_max,
            patience: resends(SNAPSHOT_RECEIVER_TIMEOUT_MS),
            source_patience: resends(SNAPSHOT_SENDER_TIMEOUT_MS),
            ..defaults
        }
    }

    /// Returns `--quota-backend-bytes`, if it is set.
    pub fn etcd_quota(&self) -> Option<EtcdQuota> {
        self.serving.quota_bytes.map(EtcdQuota::new)
    }

    /// Returns the size limits of the journal (the write-ahead log), and the gauge that tracks
    /// memory usage while the store is loaded.
    pub(crate) fn storage_options(&self) -> DiskStoreOptions {
        let limits = if self.has_small_journal { storage::Limits::SMALL } else { storage::Limits::PRODUCTION };
        DiskStoreOptions { limits, memory: self.memory }
    }

    /// Returns the largest snapshot interval, in slots, for which the store has space.
    pub(crate) fn snapshot_interval_slots_max(&self) -> u64 {
        SNAPSHOT_SLOTS_PER_STORE_MIB.saturating_mul(self.store_max_mib.max(1) as u64)
    }

    /// Returns the session timeout, the tombstone limit and the snapshot interval, which the leader
    /// enforces in its periodic maintenance task.
    pub fn limits(&self) -> Limits {
        let time = (self.session_timeout_ms > 0).then(|| Duration::from_millis(self.session_timeout_ms));
        Limits { session_timeout: time, tombstones_max: self.tombstones_max, snapshot_every: self.snapshot_every }
    }
}
