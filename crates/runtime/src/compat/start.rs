//! The functions that start a node from a [`Config`], and return errors as text.

use super::config::Config;
use crate::addresses::{Listeners, NodeSockets};
use crate::cluster::history;
use crate::cluster::leases::{self, Timers};
use crate::errors::Failure;
use crate::identity::pins::Pins;
use crate::machine::Hosted;
use crate::memory::Gauge;
use crate::node::{NodeHandle, differing_state};
use crate::options::Limits;
use crate::options::Options;
use crate::running::{self, NodeIdentity, Running};
use crate::storage::disk::{DiskStore, DiskStoreOptions};
use crate::storage::{OpenError, Store};
use crate::telemetry::trace::Trace;
use crate::transport::udp::{self, UdpSockets};
use crate::transport::{AddressBook, PeerQueues, tcp};
use crate::transport::{Kind, Network};
#[cfg(feature = "server")]
use crate::{Stored, cluster::replacement::StoppedNode, storage::identity::StoreId};
use futures_util::future::BoxFuture;
use paxos_model::mvcc::Mvcc;
use std::path::Path;
use std::sync::Arc;
use std::sync::OnceLock;
use tokio::net::UdpSocket;

impl NodeSockets {
    /// Binds the sockets of node `index`. If a host name does not resolve yet, as happens while a
    /// whole data center boots, waits until it does. An error names the faulty option.
    pub fn bind(config: &Config, index: usize) -> BoxFuture<'_, Result<NodeSockets, String>> {
        Box::pin(async move { NodeSockets::of_node(&config.into(), index).await })
    }
}

/// Returns the cluster name that a node sends when it connects to a peer, and records in its store.
pub fn cluster_of<M: Hosted>(config: &Config) -> String {
    Options::from(config).cluster_of::<M>()
}

/// Opens the store of node `number`, and the file in which the node records its peers' disk IDs.
/// The options come from `config.nodes[index]`.
///
/// `joins` is true for a node that joins an existing cluster, and so takes the members from the log
/// instead of the configuration. If `joins` is false and the store does not exist yet, the node
/// starts a new cluster. That cluster has [`Config::initial_feature_level`], or the highest level
/// of `M` if that is lower.
pub fn open_store<M: Hosted>(
    config: &Config,
    index: usize,
    (number, joins): (u64, bool),
    allow_network_disk: bool,
) -> Result<(DiskStore<M>, Pins), String> {
    Ok(running::open_data_directory(&config.into(), index, number, joins, allow_network_disk)?)
}

/// Lowers `store_max_mib` if `nodes` stores of that size would exceed the process's resource
/// limits.
pub fn limit_store(config: &mut Config, nodes: usize) -> Result<(), String> {
    let mut options = Options::from(&*config);
    let result = options.limit_store(nodes);
    config.store_max_mib = options.store_max_mib;
    result
}

impl<M: Hosted> Running<M> {
    /// Starts a node from the state in `store`, with the options in `config.nodes[index]`.
    pub fn start(
        (config, index): (&Config, usize),
        identity: NodeIdentity,
        store: (Box<dyn Store<M>>, Pins),
        sockets: (Listeners, Vec<Arc<UdpSocket>>),
        trace: Option<Trace<M>>,
    ) -> Result<Running<M>, String> {
        let (store, pins) = store;
        let (listeners, datagrams) = sockets;
        let sockets = running::PeerSockets { listeners, datagrams };
        Ok(Running::launch(&config.into(), index, identity, store, pins, sockets, trace)?)
    }

    /// Waits until the node stops with a fatal error, and returns the reason.
    pub async fn failed(&mut self) -> String {
        self.failure().await.into()
    }
}

/// Checks that the stopped node `index` may safely accept that `peer` now has a new data directory.
/// `known` is the disk ID that the node has on record for `peer`, and `stored` is the node's
/// durable state.
#[cfg(feature = "server")]
pub fn check(
    config: &Config,
    index: usize,
    peer: usize,
    known: StoreId,
    stored: Option<&Stored>,
) -> Result<(), String> {
    StoppedNode::new(&config.into(), index, false, stored).check(peer, known)
}

impl From<Failure> for String {
    fn from(failure: Failure) -> String {
        failure.to_string()
    }
}

/// Fails if the node in `directory` was found to have a different state than the other nodes. Such
/// a node must be replaced instead of restarted.
pub fn refuse(directory: &Path) -> Result<(), String> {
    Ok(differing_state::check_no_state_differs_marker(directory)?)
}

/// Starts a task for each peer, which connects to the peer over TCP and sends the messages that are
/// queued for it.
pub fn connect_tcp(book: &Arc<AddressBook>, pins: &Arc<Pins>) -> PeerQueues {
    tcp::start_peer_queues(book, pins, Gauge::default())
}

/// Starts a task for each peer, which sends the peer's queued messages as UDP datagrams from
/// `sockets`.
pub fn connect_udp(book: &Arc<AddressBook>, sockets: impl Into<UdpSockets>) -> PeerQueues {
    udp::start_peer_queues(book, sockets.into(), Gauge::default())
}

/// Runs the key-value store's periodic cleanup until the task is aborted: expires leases, compacts
/// old revisions, and forgets idempotency keys. The cleanup begins once the cluster has feature
/// level 2.
pub async fn run_store_maintenance(node: NodeHandle<Mvcc>, timers: Timers, limits: Limits, store_bytes_max: u64) {
    let policy = history::CompactionPolicy::new(None, None, store_bytes_max);
    tokio::join!(leases::run_lease_expiry(&node, &timers), history::run(&node, policy, limits));
}

/// The default memory gauge, for library users who do not pass their own. All their nodes share
/// this gauge, and nothing updates its measurements.
impl Default for Gauge {
    fn default() -> Gauge {
        static SHARED: OnceLock<Gauge> = OnceLock::new();
        *SHARED.get_or_init(|| Gauge::new(None))
    }
}

impl<M: Hosted> DiskStore<M> {
    /// Like [`DiskStore::open`], for a custom state machine.
    pub fn of_machine(path: &Path, cluster: &str, node: u64, bytes_max: usize) -> Result<Self, OpenError> {
        DiskStore::open_with_options(
            path,
            cluster,
            node,
            bytes_max,
            DiskStoreOptions { limits: paxos_model::storage::Limits::PRODUCTION, memory: Gauge::default() },
        )
    }

    /// Like [`DiskStore::of_machine`], but uses `limits` instead of the production thresholds for
    /// the journal (the write-ahead log).
    #[doc(hidden)]
    pub fn with_limits(
        path: &Path,
        cluster: &str,
        node: u64,
        bytes_max: usize,
        limits: paxos_model::storage::Limits,
    ) -> Result<Self, OpenError> {
        DiskStore::open_with_options(
            path,
            cluster,
            node,
            bytes_max,
            DiskStoreOptions { limits, memory: Gauge::default() },
        )
    }
}

impl DiskStore {
    /// Opens the store of node `node` of `cluster` in the directory `path`. Creates the store if
    /// there is none, and upgrades it if it has an earlier format. `bytes_max` is the limit for its
    /// size.
    #[inline]
    pub fn open(path: &Path, cluster: &str, node: u64, bytes_max: usize) -> Result<Self, OpenError> {
        DiskStore::of_machine(path, cluster, node, bytes_max)
    }
}

impl Network {
    /// Creates a network that sends by the transport `kind`.
    pub fn new(kind: Kind, tcp: PeerQueues, udp: PeerQueues) -> Self {
        Network::of_machine(kind, tcp, udp)
    }
}
