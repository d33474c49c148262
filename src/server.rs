//! Starts and stops a node of the key-value store: the common parts of the runtime, plus the HTTP
//! interface.
//!
//! A node stops in this order: it accepts no more clients, answers the open requests, hands over
//! the leadership if it leads, ends the loop, and closes the store. Each step has a time limit.
//!
//! Public functions return boxed futures to save build time: the body of an `async fn` would be
//! compiled again in each binary that awaits it.

use crate::api::http;
use crate::service::{About, Service, first_token, warn_if_open};
use futures_util::future::BoxFuture;
use metrics_exporter_prometheus::PrometheusHandle;
use paxos_runtime::Machine;
use paxos_runtime::addresses::NodeSockets;
pub use paxos_runtime::addresses::sockets::Sockets;
use paxos_runtime::cluster::Member;
use paxos_runtime::config::{Config, NodeConfig, TlsMode};
use paxos_runtime::node::{Ended, Status};
use paxos_runtime::running::{NodeIdentity, Running};
pub use paxos_runtime::running::{limit_store, open_store};
use paxos_runtime::storage::Store;
use paxos_runtime::telemetry::trace::Trace;
use paxos_runtime::transport::pins::Pins;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinHandle as Task;
use tokio::time::timeout;

/// How long the node waits for open requests after it was asked to stop.
const REQUESTS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the node waits for clients to receive the errors for requests that were still open when
/// the loop ended.
const LAST_ERRORS_TIMEOUT: Duration = Duration::from_millis(500);
/// A joining node warns if no peer has connected within this time, and repeats the warning every
/// [`UNKNOWN_AGAIN`].
const UNKNOWN_TIME: Duration = Duration::from_secs(3);
const UNKNOWN_AGAIN: Duration = Duration::from_secs(30);

/// A running node.
pub struct Server {
    /// Where clients reach it.
    pub address: SocketAddr,
    /// `https` if connections of clients must be encrypted, or else `http`.
    scheme: &'static str,
    running: Running<Machine>,
    /// Tells the HTTP interface to stop.
    stop: watch::Sender<bool>,
    http: Task<()>,
}

impl Server {
    /// Starts node `index` of `config` with the state in `store`. If there is a `trace`, the node
    /// writes its steps there.
    pub fn start<S: Store>(
        config: &Config,
        index: usize,
        store: S,
        pins: Pins,
        sockets: impl Into<NodeSockets>,
        metrics: PrometheusHandle,
        trace: Option<Trace>,
    ) -> Result<Server, String> {
        let member = |node: &NodeConfig| Member { rpc: node.rpc.clone(), store: node.store.clone() };
        let identity =
            NodeIdentity { number: index as u64, file: config.nodes.iter().map(member).collect(), cluster_id: 0 };
        Server::run((config, index), identity, (Box::new(store), pins), sockets.into(), metrics, trace)
    }

    /// Starts a node that joins a cluster as node `number`. `config` lists only this node.
    /// `cluster_id` is the cluster's ID, or 0 if it is not known.
    pub fn join<S: Store>(
        config: &Config,
        (number, cluster_id): (u64, u64),
        store: S,
        pins: Pins,
        sockets: impl Into<NodeSockets>,
        metrics: PrometheusHandle,
        trace: Option<Trace>,
    ) -> Result<Server, String> {
        let identity = NodeIdentity { number, file: Vec::new(), cluster_id };
        Server::run((config, 0), identity, (Box::new(store), pins), sockets.into(), metrics, trace)
    }

    /// Starts the node with this `identity`, whose options are those of `config.nodes[index]`.
    fn run(
        (config, index): (&Config, usize),
        identity: NodeIdentity,
        (store, pins): (Box<dyn Store>, Pins),
        sockets: NodeSockets,
        metrics: PrometheusHandle,
        trace: Option<Trace>,
    ) -> Result<Server, String> {
        let store_id = store.identity().store;
        let own = &config.nodes[index];
        let (number, file) = (identity.number, identity.file.clone());
        let is_on_loopback = sockets.are_on_loopback();
        let NodeSockets { peers, datagrams, clients } = sockets;
        let sockets = (peers, datagrams);
        let mut running = Running::start((config, index), identity, (store, pins), sockets, trace)?;
        let (node, pins) = (running.node.clone(), running.pins.clone());
        let (nodes, settings, data) = ((file.len() as u64, number), running.settings.clone(), own.data.clone());
        running.spawn(first_token::run(node.clone(), pins.versions.clone(), nodes, settings, data));
        if !is_on_loopback {
            running.spawn(warn_if_open(node.clone()));
        }
        if file.is_empty() {
            running.spawn(warn_if_unknown(pins.clone(), number));
        }
        let about = About {
            node: number,
            cluster: config.cluster.clone(),
            store: store_id.to_string(),
            members: file,
            data: own.data.clone(),
            started: started(),
        };
        let (stop, stopped) = watch::channel(false);
        let mut service = Service::new(node, about, metrics, config.request_timeout_ms, stopped).of_running(&running);
        service.takes_certificates =
            config.tls.as_ref().is_some_and(|tls| tls.clients != TlsMode::Off && tls.client_ca.is_some());
        let is_encrypted = config.tls.as_ref().is_some_and(|tls| tls.clients == TlsMode::Required);
        let scheme = if is_encrypted { "https" } else { "http" };
        let address = clients.local_addr().map_err(|error| error.to_string())?;
        let http = tokio::spawn(http::serve(service, clients, config.connections_max));
        Ok(Server { address, scheme, running, stop, http })
    }

    /// Where clients reach it, as the beginning of a URL.
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    /// What the node reports about itself.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.running.node.status()
    }

    /// Waits until the node stops with a fatal error, and returns the reason.
    pub fn failed(&mut self) -> BoxFuture<'_, String> {
        Box::pin(self.running.failed())
    }

    /// Stops the node as described at the top of this file.
    pub fn stop(mut self) -> BoxFuture<'static, Ended> {
        Box::pin(async move {
            let _ = self.stop.send(true);
            let finished = timeout(REQUESTS_TIMEOUT, &mut self.http).await.is_ok();
            let ended = self.running.stop().await;
            if !finished {
                tracing::warn!("some requests were still open, and were answered with an error");
                let _ = timeout(LAST_ERRORS_TIMEOUT, self.http).await;
            }
            ended
        })
    }
}

/// Says what may be wrong while no node of the cluster has come to a node that joins.
async fn warn_if_unknown(pins: Arc<Pins>, number: u64) {
    tokio::time::sleep(UNKNOWN_TIME).await;
    while !pins.roster.knows_anybody() {
        tracing::warn!(
            "no node of the cluster has connected to this one. Was node {number} added with `kv member add`, at the address --rpc, and \
             are --cluster and --cluster-id those that it printed? The others connect neither to a second node {number} nor to one that \
             was removed. If they use TLS, this node needs --config, with the options for that"
        );
        tokio::time::sleep(UNKNOWN_AGAIN).await;
    }
}

#[allow(clippy::disallowed_methods, reason = "the uptime is shown; nothing depends on it")]
fn started() -> Instant {
    Instant::now()
}
