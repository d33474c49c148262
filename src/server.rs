//! Starts and stops a node of the key-value store: the common parts of the runtime, plus the HTTP
//! interface.
//!
//! A node stops in this order: it accepts no more clients, answers the open requests, hands over
//! the leadership if it leads, ends its event loop, and closes the store. Each step has a time
//! limit.
//!
//! Public functions return boxed futures to save build time: the body of an `async fn` would be
//! compiled again in each binary that awaits it.

use crate::api::http;
use crate::service::{About, LifecyclePhase, Service, StoreOptions};
use futures_util::future::BoxFuture;
use metrics_exporter_prometheus::PrometheusHandle;
use paxos_runtime::addresses::NodeSockets;
pub use paxos_runtime::addresses::sockets::Sockets;
use paxos_runtime::cluster::Member;
use paxos_runtime::errors::Failure;
use paxos_runtime::host;
use paxos_runtime::node::Status;
use paxos_runtime::options::{EndpointTraffic, NodeConfig, Options, TlsMode};
use paxos_runtime::running::{NodeIdentity, PeerSockets, Running};
use paxos_runtime::storage::Store;
use paxos_runtime::telemetry::trace::Trace;
use paxos_runtime::transport::peer_disk_ids::PeerDiskIds;
use paxos_store::Mvcc;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle as Task;
use tokio::time::timeout;

/// How long the node waits for open requests after it was asked to stop.
const SHUTDOWN_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stopping node waits for its error responses to reach the clients whose requests were
/// still open when the node's event loop ended.
const SHUTDOWN_ERROR_DELIVERY_TIMEOUT: Duration = Duration::from_millis(500);
/// A joining node warns if no peer has connected within this time, and repeats the warning every
/// [`NO_PEER_WARNING_INTERVAL`].
const NO_PEER_WARNING_DELAY: Duration = Duration::from_secs(3);
const NO_PEER_WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// A running node.
pub struct Server {
    /// The address at which clients reach the node.
    pub address: SocketAddr,
    /// `address` as a base URL, or the URL of the node's Unix socket if it has no TCP port.
    url: String,
    running: Running<Mvcc>,
    /// What the node knows about its own disk and those of its peers.
    pub(crate) peer_disk_ids: Arc<PeerDiskIds>,
    /// Tells the HTTP interface to stop.
    stop: watch::Sender<bool>,
    http: Task<()>,
    /// Whether a `paxos-etcd` member is starting, serving or removed. `None` in the `node` binary.
    pub(crate) phase: Option<watch::Receiver<LifecyclePhase>>,
}

/// All options of a server.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The options that a node of any state machine has.
    pub node: Options,
    /// The options of the key-value store.
    pub store: StoreOptions,
}

/// The contents of a node's open data directory.
pub struct NodeStorage {
    /// The replica's durable state.
    pub store: Box<dyn Store<Mvcc>>,
    /// The disk IDs that the node knows for its peers.
    pub peer_disk_ids: PeerDiskIds,
}

/// Returns the identity of the node at `index` among the `nodes` of a configuration file.
pub fn node_identity_from_config(nodes: &[NodeConfig], index: usize) -> NodeIdentity {
    let member = |node: &NodeConfig| Member { rpc: node.rpc.clone(), store: node.store.clone() };
    NodeIdentity { number: index as u64, file: nodes.iter().map(member).collect(), cluster_id: 0 }
}

/// Returns the identity of a node that joins a running cluster.
pub(crate) fn identity_of_joining_node(number: u64, cluster_id: u64) -> NodeIdentity {
    NodeIdentity { number, file: Vec::new(), cluster_id }
}

impl Server {
    /// Starts the node with this `identity`, at the addresses of entry `index` of the nodes.
    pub fn start(
        Config { node: config, store: options }: &Config,
        index: usize,
        identity: NodeIdentity,
        storage: NodeStorage,
        sockets: NodeSockets,
        metrics: PrometheusHandle,
        trace: Option<Trace<Mvcc>>,
    ) -> Result<Server, Failure> {
        let NodeStorage { store, peer_disk_ids } = storage;
        let about = About {
            node: identity.number,
            cluster: config.cluster.clone(),
            store: store.identity().store.to_string(),
            members: identity.file.clone(),
            data: config.nodes[index].data.clone(),
            started: host::now(),
        };
        let is_on_loopback = sockets.are_on_loopback();
        let NodeSockets { peers, datagrams, clients } = sockets;
        let client_ports = || config.serving.ports.iter().filter(|it| it.audience != EndpointTraffic::Peers);
        // The Unix socket at which clients connect, if the node has no TCP port for clients.
        let unix_socket = client_ports().next().filter(|_| client_ports().all(|it| it.is_unix));
        let address = match unix_socket {
            Some(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            None => clients.local_addr().map_err(|error| error.to_string())?,
        };
        let mut running = Running::launch(
            config,
            index,
            identity,
            store,
            peer_disk_ids,
            PeerSockets { listeners: peers, datagrams },
            trace,
        )?;
        if about.members.is_empty() {
            running.spawn(warn_until_peer_connects(running.peer_disk_ids.clone(), about.node));
        }
        let (stop, stopped) = watch::channel(false);
        let service = Service::start(&mut running, config, options, !is_on_loopback, about, metrics, stopped);
        let is_plain = client_ports().find(|it| !it.is_unix).or(unix_socket).is_some_and(|it| it.is_plain);
        let is_encrypted = !is_plain && config.tls.as_ref().is_some_and(|tls| tls.clients == TlsMode::Required);
        let url = match unix_socket {
            Some(socket) => format!("{}://{}", if is_encrypted { "unixs" } else { "unix" }, socket.address),
            None => format!("{}://{address}", if is_encrypted { "https" } else { "http" }),
        };
        let phase = service.uses_etcd_flags().then(|| {
            let (sender, phase) = watch::channel(LifecyclePhase::Starting);
            running.spawn(service.clone().publish_lifecycle_phases(sender));
            phase
        });
        let http = host::spawn(http::serve(service, clients, config.connection_limit()));
        Ok(Server { address, url, peer_disk_ids: running.peer_disk_ids.clone(), running, stop, http, phase })
    }

    /// Returns the base URL at which clients reach the node.
    pub fn url(&self) -> String {
        self.url.clone()
    }

    /// Returns a receiver of the status that the node reports about itself.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.running.node.status()
    }

    /// Waits until the node stops with a fatal error, and returns the reason.
    pub fn wait_for_failure(&mut self) -> BoxFuture<'_, Failure> {
        Box::pin(self.running.failure())
    }

    /// Stops the node gracefully: it stops accepting clients, answers the open requests, hands over
    /// the leadership if it leads, and closes the store.
    pub fn stop(mut self) -> BoxFuture<'static, Result<(), Failure>> {
        Box::pin(async move {
            let _ = self.stop.send(true);
            let time = self.running.node.timeouts().add_request_latency(SHUTDOWN_DRAIN_TIMEOUT);
            let finished = timeout(time, &mut self.http).await.is_ok();
            let ended = self.running.stop().await;
            if !finished {
                tracing::warn!(
                    "the wait for client requests timed out at shutdown: the requests still open were answered with \
                     an error"
                );
                let _ = timeout(SHUTDOWN_ERROR_DELIVERY_TIMEOUT, self.http).await;
            }
            ended
        })
    }
}

/// Warns repeatedly, with the likely causes, while no peer has connected to this joining node.
async fn warn_until_peer_connects(peer_disk_ids: Arc<PeerDiskIds>, number: u64) {
    tokio::time::sleep(NO_PEER_WARNING_DELAY).await;
    while !peer_disk_ids.roster.knows_any_peer() {
        tracing::warn!(
            "no node of the cluster has connected to this node. Was node {number} added with `kv member add`, at the \
             address --rpc, and are --cluster and --cluster-id those that `kv member add` printed? Members do not \
             connect to a removed node, or to a second node with the node ID {number}. If the cluster uses TLS, this \
             node needs --config with the TLS options"
        );
        tokio::time::sleep(NO_PEER_WARNING_INTERVAL).await;
    }
}
