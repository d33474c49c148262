//! What all operations of one node share.

use super::audit::Denials;
use super::auth_cache::AuthCache;
use super::deduplication::Tables;
use super::idempotency::{FinalNames, TablesGone};
use super::node::Node;
use super::streams::Streams;
use super::survey::Survey;
use super::watches::Watches;
use metrics_exporter_prometheus::PrometheusHandle;
use paxos_model::replica::Options;
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::settings::Settings;
use paxos_runtime::cluster::leases::Timers;
use paxos_runtime::cluster::{Member, Members};
use paxos_runtime::config::WATCH_PROGRESS;
use paxos_runtime::machine::{Hosted, PermissionsRecord};
use paxos_runtime::node::{NodeHandle, Status};
use paxos_runtime::running::Running;
use paxos_runtime::tls::Tls;
use paxos_runtime::transport::pins::Pins;
use paxos_runtime::transport::{AddressBook, PeerVersions, RefusedStores};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::{JoinSet, yield_now};

/// The most backups that one node streams at a time. Each backup holds a copy of the state that
/// shares memory with the live state. So entries that are overwritten meanwhile cannot be freed
/// until the client has read the backup.
pub(super) const BACKUPS_MAX: usize = 2;
/// Listings that one node builds at a time. Each keeps its result in memory while it grows.
const LISTINGS_MAX: usize = 4;
/// Requests that ask the node loop for its state at a time. Its queue for them has room for 64, and
/// the node's own tasks need some. Further requests wait for their turn.
const STATE_TURNS: usize = 40;

/// The key-value store of one node, as its APIs use it.
#[derive(Clone)]
pub struct Service {
    pub(super) node: Node,
    /// What the node reports about itself.
    pub(super) status: watch::Receiver<Status>,
    /// How long each lease has left, by this node's clock.
    pub(crate) lease_timers: Timers,
    /// Notified of each request that is queued for the node loop.
    pub(super) queued: Arc<Notify>,
    pub(super) about: Arc<About>,
    /// The members with their addresses.
    pub(super) members: Members,
    pub(super) metrics: PrometheusHandle,
    /// The time that a request may take if its caller sets no deadline.
    pub(crate) default_timeout_ms: u32,
    /// One permit for each backup that may still begin.
    pub(super) backups: Arc<Semaphore>,
    /// One permit for each listing that may still begin.
    pub(super) listings: Arc<Semaphore>,
    /// See [`STATE_TURNS`].
    pub(super) state_turns: Arc<Semaphore>,
    /// The keys that requests wait for.
    pub(super) watches: Arc<Watches>,
    /// The watches of ranges.
    pub(super) streams: Arc<Streams>,
    /// How many requests may keep a connection for any time, in all APIs together.
    pub(crate) watchers_max: usize,
    /// One permit for each of them.
    pub(crate) kept_connections: Arc<Semaphore>,
    /// How often a watch that asks for it is told its progress.
    pub(crate) progress_interval: Duration,
    /// Whether this node knows a leader.
    pub(super) is_led: watch::Sender<bool>,
    /// See [`Service::term`].
    pub(super) term: Arc<AtomicU64>,
    /// What this node knows of writes that have an idempotency key.
    pub(super) deduplication: Arc<Tables>,
    /// The idempotency keys that the tables had after the latest change of the users.
    pub(super) final_names: Arc<FinalNames>,
    pub(super) tables_gone: Arc<TablesGone>,
    /// The stores that this node refuses, and the peers that refuse its own.
    pub(super) refused_stores: Arc<RefusedStores>,
    /// What the peers have said about their versions.
    pub(super) versions: Arc<PeerVersions>,
    /// What this node needs for a handshake with a peer.
    pub(super) transport: Option<(Arc<AddressBook>, Arc<Pins>)>,
    /// The node's certificates, if it uses TLS.
    pub(crate) tls: Option<Arc<Tls>>,
    /// Whether users can authenticate with certificates at this node.
    pub(crate) takes_certificates: bool,
    /// Whether other hosts can reach one of its ports.
    pub(crate) is_exposed: bool,
    pub(super) survey: Arc<Survey>,
    pub(super) denials: Arc<Denials>,
    /// The permissions of the applied state.
    pub(super) permissions: watch::Receiver<Option<PermissionsRecord>>,
    /// `None` if this service enforces no permissions.
    pub(super) auth: Option<Arc<AuthCache>>,
    /// The settings in the configuration file of this node.
    pub(super) file: Arc<Settings>,
    /// True once the node is to stop.
    pub(crate) stop: watch::Receiver<bool>,
}

/// The part of a node's status that stays the same while it runs.
#[derive(Clone, Debug)]
pub struct About {
    /// The node's number.
    pub node: u64,
    /// The name of its cluster.
    pub cluster: String,
    /// The identity of its store.
    pub store: String,
    /// The addresses of all members in the configuration file, this node included. The index is the
    /// member's number.
    pub members: Vec<Member>,
    /// The node's data directory.
    pub data: PathBuf,
    /// When the node started.
    pub started: Instant,
}

impl Service {
    /// Creates the service of `node`. `timeout_ms` is the timeout of requests that do not set their
    /// own. Once `stop` is true, requests that wait for a change are answered with an error.
    /// It serves up to feature level 1.
    pub fn new(
        node: NodeHandle,
        about: About,
        metrics: PrometheusHandle,
        timeout_ms: u32,
        stop: watch::Receiver<bool>,
    ) -> Service {
        Service::of_node(node.into(), about, metrics, timeout_ms, stop)
    }

    /// [`Service::new`] for either kind of node.
    pub(crate) fn of_node(
        node: Node,
        about: About,
        metrics: PrometheusHandle,
        timeout_ms: u32,
        stop: watch::Receiver<bool>,
    ) -> Service {
        Service {
            members: node.members(&about.members),
            status: node.status(),
            lease_timers: Timers::default(),
            tables_gone: Arc::default(),
            permissions: node.permissions(),
            node,
            queued: Arc::default(),
            about: Arc::new(about),
            metrics,
            default_timeout_ms: timeout_ms,
            backups: Arc::new(Semaphore::new(BACKUPS_MAX)),
            listings: Arc::new(Semaphore::new(LISTINGS_MAX)),
            state_turns: Arc::new(Semaphore::new(STATE_TURNS)),
            watches: Arc::default(),
            streams: Arc::default(),
            watchers_max: 0,
            kept_connections: Arc::new(Semaphore::new(0)),
            progress_interval: WATCH_PROGRESS,
            is_led: watch::Sender::default(),
            term: Arc::default(),
            deduplication: Arc::default(),
            final_names: Arc::default(),
            refused_stores: Arc::default(),
            versions: Arc::default(),
            transport: None,
            tls: None,
            takes_certificates: false,
            is_exposed: false,
            survey: Arc::default(),
            denials: Arc::default(),
            auth: None,
            file: Arc::new(Settings::of_file(&Configuration::of_voters(1), &Options::default())),
            stop,
        }
    }

    /// Adds what a whole node has beyond its loop: peers, certificates, settings and permissions.
    pub(crate) fn of_running<M: Hosted>(self, running: &Running<M>) -> Service {
        Service {
            refused_stores: running.pins.refused.clone(),
            versions: running.pins.versions.clone(),
            transport: Some((running.book.clone(), running.pins.clone())),
            tls: running.tls.clone(),
            auth: Some(Arc::default()),
            file: running.settings.clone(),
            ..self
        }
    }

    /// Does the background work without which operations are slow or never end. Never returns.
    pub(crate) async fn run(&self) {
        // Watches have a task of their own, since comparing two states is slow after a snapshot is
        // installed. It ends with this future.
        let (mut tasks, watches, node) = (JoinSet::new(), self.watches.clone(), self.node.clone());
        tasks.spawn(async move { watches.run(node).await });
        tasks.spawn(self.clone().dispatch());
        tasks.spawn(self.clone().follow_leader());
        // Waking the node loop costs more than handling a request, so it is woken once for all
        // requests that arrived together.
        loop {
            self.queued.notified().await;
            // The other tasks that are ready run first, and queue their requests, too.
            yield_now().await;
            self.node.ring();
        }
    }

    /// The highest feature level that this node supports.
    pub(crate) fn highest_level(&self) -> u32 {
        self.node.highest_level()
    }

    /// The addresses of each member, as far as this node knows them.
    pub(crate) fn addresses(&self) -> BTreeMap<u64, Member> {
        self.members.all()
    }

    /// Whether this node was removed from the cluster, as far as it or its peers know.
    pub(super) fn is_removed(&self) -> bool {
        self.node.is_removed()
            || (*self.refused_stores.removed().borrow() && self.node.believes_removal(&self.versions))
    }
}
