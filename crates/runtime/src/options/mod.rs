//! The options of a node. Each is defined once, with its documentation, default and validation:
//! those of one entry of `nodes` in `node.rs`, and all others in `options!`.
//!
//! The file is either an object with the options, or only the array of `nodes`, as in the Go
//! program that this one reimplements. Every error begins with the name of the invalid option.
//!
//! [`Options::default`] holds the defaults. Serialized as JSON, it lists every option; tests use
//! that list to check the documentation.

mod address;
mod json;
pub(crate) mod node;
mod serving;
mod tls;
mod transport;

pub use address::{check as check_address, check_advertised, split};
pub use node::{Listen, NodeConfig};
pub use serving::{
    Audience, CertificateFiles, CertificateLogin, OwnLimits, PasswordLogin, Port, Seed, Serving, TlsRules,
};
pub use tls::{TlsMode, TlsOptions};
pub use transport::Kind;

use crate::TIMEOUT_MS_MAX;
use crate::machine::Hosted;
use crate::memory::Gauge;
use crate::storage::STORE_MIB_MAX;
use crate::storage::process_limits::{SmallerStore, mappable, store_mib_max};
use crate::util::strict_json::{Object, present};
use node::{NodeInFile, NodeOptions};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::{self, settings};
use paxos_model::{kv::Kv, mvcc::NEWEST_LEVEL, storage};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

/// The largest allowed `window`. A promise reports the votes of all undecided slots, so it grows
/// with the window. At this limit, a promise still fits into one message between nodes.
pub const WINDOW_MAX: u64 = settings::WINDOW_MAX;
/// Limits `snapshot_every` to this many slots per MiB of store size. The log between two snapshots
/// must not fill the store, and even a slot without a value takes space.
const SLOTS_PER_MIB: u64 = 1024;
/// The default interval of progress notifications for an idle etcd watch.
pub const WATCH_PROGRESS: Duration = Duration::from_secs(1);
/// The default of `request_timeout_ms`.
pub(crate) const REQUEST_TIMEOUT_MS: u32 = 5000;
/// The longest cluster name, in bytes. A longer one would not fit in a datagram.
#[doc(hidden)]
pub const CLUSTER_NAME_MAX: usize = paxos_model::identity::lineage::CLUSTER_NAME_MAX;

/// The limits that the leader's maintenance enforces.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// A client's session ends after this time without a write. `None` means never.
    pub session_timeout: Option<Duration>,
    /// The number of deleted keys that are remembered with their versions.
    pub tombstones_max: usize,
    /// The number of slots from one snapshot to the next, until the log sets it.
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
            pub(crate) fn check_options(&self) -> Result<(), ConfigError> {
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
        check |config| must(
            (1..=CLUSTER_NAME_MAX).contains(&config.cluster.len()),
            &format!("be 1 to {CLUSTER_NAME_MAX} bytes long"),
        );

    /// The nodes. A node's number is its index here.
    #[serde(deserialize_with = "node::objects")]
    nodes: Vec<NodeConfig> = Vec::new(),
        check |config| match config.nodes.len() {
            1 | 2 | 3 | 5 | 7 => Ok(()),
            4 | 6 | 8 | 9 if config.serving.is_like_etcd => Ok(()),
            count => Err(format!("there are {count}; a cluster has 1, 2, 3, 5 or 7")),
        };

    /// The feature level at which a new cluster starts: by default the newest. A node reads it only
    /// when it creates its store, and caps it at the highest level of its state machine.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    initial_feature_level: Option<u32> = None,
        check |config| between(0..=NEWEST_LEVEL, config.initial_level());

    /// How nodes send messages to each other.
    transport: Kind = Kind::default();

    /// The shortest and the longest time that a node waits for a leader before it starts an
    /// election. Each wait is drawn at random from this range.
    #[serde(deserialize_with = "json::range_of_milliseconds")]
    election_timeout_ms: [u64; 2] = [ms(replica().election.start), ms(replica().election.end)],
        check |config| {
            let [shortest, longest] = config.election_timeout_ms;
            must(shortest < longest, "have a first number that is less than the second")?;
            must(shortest / 2 >= config.resend_ms, "have a first number that is at least twice resend_ms")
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

    /// A batch that is not full is proposed only while fewer than this many slots are undecided. If
    /// this is not set, the node adapts the number to the round trip time.
    #[serde(deserialize_with = "present")]
    pipeline: Option<u64> = None,
        check |config| at_least(1, config.pipeline.unwrap_or(1));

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

    /// The options for TLS. Without them, no connection is encrypted.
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

    /// Further options of the nodes, in the same order. The file has them in `nodes`.
    #[serde(skip)] details: Vec<NodeOptions> = Vec::new();

    /// The hosts that the certificates of peers may name, until a joining node has the log.
    #[serde(skip)] peer_hosts: BTreeMap<u64, String> = BTreeMap::new();

    /// The interval of progress notifications for idle etcd watches that ask for them.
    #[serde(skip)] watch_progress: Duration = WATCH_PROGRESS;

    /// This node's request limits, which override the cluster's settings.
    #[serde(skip)] own_limits: OwnLimits = OwnLimits::default();

    /// The options that only command-line flags, such as etcd's, can set.
    #[serde(skip)] serving: Serving = Serving::default();

    /// For fault injection: the journal wraps around and takes checkpoints within a few commits.
    #[serde(skip)] has_small_journal: bool = false;

    /// The memory of the process, with its quota.
    #[serde(skip)] memory: Gauge = Gauge::default();

    /// Whether the data did not fit into memory, so that the node only reports its status.
    #[serde(skip)] stays_out: bool = false;

    /// The full name of an embedded cluster, if a ticket provides it. A recovery changes the name.
    #[serde(skip)] full_cluster_name: Option<String> = None;
}

/// Returns the default options of the replica.
fn replica() -> replica::Options {
    replica::Options::default()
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
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

fn error<T>(why: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError(why.into()))
}

/// How long a node keeps a snapshot for a receiver that makes no progress. The receiver may be busy
/// with a large commit, or starting.
const TRANSFER_TIMEOUT_MS: u64 = 20_000;
/// How long a node that is receiving a snapshot waits for the next chunk before it accepts a
/// snapshot from another node instead. Too short a wait would abandon a sender that is only busy
/// with a large commit. Too long a wait can stall a cluster that needs the receiver's vote, because
/// the receiver is too far behind to vote until it has a snapshot.
const SOURCE_TIMEOUT_MS: u64 = 1500;

impl Options {
    /// Reads and checks the configuration in `file`.
    pub fn read(file: &Path) -> Result<Options, ConfigError> {
        Options::read_with(file, Options::parse)
    }

    /// Reads the options for [`Options::of_joining`] from `file`, which need not list any nodes.
    pub fn read_options(file: &Path) -> Result<Options, ConfigError> {
        Options::read_with(file, |text| {
            let options = Options::parse_unchecked(text)?;
            let rpc = "localhost:1".into();
            let store = "localhost:2".into();
            let any = NodeConfig { data: "data".into(), rpc, store, transport: None };
            options.clone().of_joining(Options::default().cluster, any, Listen::default())?;
            Ok(options)
        })
    }

    fn read_with(file: &Path, parse: fn(&str) -> Result<Options, ConfigError>) -> Result<Options, ConfigError> {
        let text = match text_file::read(file) {
            Ok(text) => text,
            Err(why) => return error(format!("cannot read {}: {why}", file.display())),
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
        struct Nodes {
            #[serde(default)]
            nodes: Vec<NodeInFile>,
        }
        // The nodes are read twice, since `NodeConfig` has only a part of their options.
        let (options, nodes) = if text.trim_start().starts_with('[') {
            let nodes: Vec<Object<NodeConfig>> = json::parse("nodes", text)?;
            (Options::of_nodes(nodes.into_iter().map(|Object(node)| node).collect()), json::parse("nodes", text)?)
        } else {
            (json::parse("", text)?, json::parse::<Nodes>("", text)?.nodes)
        };
        Ok(Options { details: nodes.into_iter().map(NodeOptions::from).collect(), ..options })
    }

    /// See [`Options::initial_feature_level`].
    pub(crate) fn initial_level(&self) -> u32 {
        self.initial_feature_level.unwrap_or(NEWEST_LEVEL)
    }

    /// Returns the cluster's name in handshakes and stores. A custom state machine's name is
    /// appended, so that its nodes are never mistaken for those of the key-value store.
    pub fn cluster_of<M: Hosted>(&self) -> String {
        let usual = || if M::NAME == Kv::NAME { self.cluster.clone() } else { format!("{}/{}", self.cluster, M::NAME) };
        self.full_cluster_name.clone().unwrap_or_else(usual)
    }

    /// Lowers `store_max_mib` if `nodes` stores of that size would exceed the process's resource
    /// limits.
    pub fn limit_store(&mut self, nodes: usize) -> Result<(), String> {
        let by_limits = store_mib_max(nodes).filter(|smaller| smaller.mib < self.store_max_mib);
        let Some(SmallerStore { mib, limit }) = by_limits.or_else(|| mappable(self.store_max_mib, nodes)) else {
            return Ok(());
        };
        self.store_max_mib = mib;
        let too_little = |why| {
            format!(
                "{limit} of this process is limited: allow it more. With the largest store that fits this limit, {why}"
            )
        };
        self.check_options().map_err(too_little)?;
        tracing::warn!(store_max_mib = mib, "store_max_mib is lowered: {limit} of this process is limited");
        Ok(())
    }

    /// Whether the first release knows all options that this configuration uses.
    pub fn is_of_first_release(&self) -> bool {
        let Options { tls, raise_level_after_ms, details, initial_feature_level, .. } = self;
        tls.is_none()
            && initial_feature_level.is_none()
            && *raise_level_after_ms == 0
            && details.iter().all(NodeOptions::are_of_first_release)
    }

    /// Returns a configuration with these nodes. All other options have their defaults.
    pub fn of_nodes(nodes: Vec<NodeConfig>) -> Options {
        Options { nodes, ..Options::default() }
    }

    /// Derives the configuration of a joining node. It keeps the options and lists only that node,
    /// since the other members come from the log. The hosts of the listed nodes are kept, because
    /// their certificates may name them.
    pub fn of_joining(self, cluster: String, node: NodeConfig, listen: Listen) -> Result<Options, ConfigError> {
        let hosts = (0..).zip(&self.nodes).filter_map(|(number, node)| Some((number, split(&node.rpc)?.0.to_owned())));
        let peer_hosts = hosts.collect();
        let nodes = vec![node];
        let details = vec![NodeOptions::listening(listen)];
        let config = Options { cluster, nodes, details, peer_hosts, initial_feature_level: None, ..self };
        config.validate()?;
        Ok(config)
    }

    /// Overrides the addresses that the log has for these peers.
    pub fn with_peers(mut self, peers: impl IntoIterator<Item = (u64, String)>) -> Result<Options, ConfigError> {
        for (node, address) in peers {
            address::check(&address).or_else(|why| error(format!("the address of node {node}: {why}")))?;
            self.details.iter_mut().for_each(|details| drop(details.peers.insert(node, address.clone())));
        }
        Ok(self)
    }

    /// Accepts certificates for these hosts from these peers, until the node has the log.
    pub fn with_peer_hosts(mut self, hosts: impl IntoIterator<Item = (u64, String)>) -> Result<Options, ConfigError> {
        for (node, host) in hosts {
            if address::check_text(&host).is_err() || !address::is_host(&host) {
                return error(format!("the host of node {node}: {host:?} is not a host without a port"));
            }
            self.peer_hosts.insert(node, host);
        }
        Ok(self)
    }

    /// Returns the options of node `index`.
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
        node::check_nodes(self)?;
        // The replica validates the options that are derived for it.
        self.of_replica().validate().or_else(error)
    }

    /// Returns the options of the replica.
    pub fn of_replica(&self) -> replica::Options {
        let [start, end] = self.election_timeout_ms.map(Duration::from_millis);
        let defaults = replica::Options::default();
        let resends = |ms| u32::try_from(ms / self.resend_ms.max(1)).unwrap_or(u32::MAX).max(1);
        replica::Options {
            election: start..end,
            resend: Duration::from_millis(self.resend_ms),
            window: self.window,
            pipeline: self.pipeline.unwrap_or(defaults.pipeline),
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
            patience: resends(TRANSFER_TIMEOUT_MS),
            source_patience: resends(SOURCE_TIMEOUT_MS),
            ..defaults
        }
    }

    /// Returns the thresholds of the journal, and the memory gauge for loading the store.
    pub(crate) fn storage_options(&self) -> (storage::Limits, Gauge) {
        let limits = if self.has_small_journal { storage::Limits::SMALL } else { storage::Limits::PRODUCTION };
        (limits, self.memory)
    }

    /// Returns the largest snapshot interval, in slots, for which the store has space.
    pub(crate) fn snapshot_every_max(&self) -> u64 {
        SLOTS_PER_MIB.saturating_mul(self.store_max_mib.max(1) as u64)
    }

    /// Returns the limits that the leader's maintenance enforces.
    pub fn limits(&self) -> Limits {
        let time = (self.session_timeout_ms > 0).then(|| Duration::from_millis(self.session_timeout_ms));
        Limits { session_timeout: time, tombstones_max: self.tombstones_max, snapshot_every: self.snapshot_every }
    }
}
