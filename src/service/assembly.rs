//! Builds the parts of the service, and runs their background tasks.

use super::admin::root_password::ClientGate;
use super::admin::{Cluster, UserAdmin, first_token, seed};
use super::auth::{Audit, Authorizer};
use super::backup::Backups;
use super::level::Gate;
use super::monitor::{LeaderTracker, Monitor};
use super::node::{About, Deployment, Link, Node, OWN_TIMEOUT};
use super::request::{Caller, Context, Error, Identity};
use super::store::Store;
use super::watch::Watches;
use metrics_exporter_prometheus::PrometheusHandle;
use paxos_model::kv::Kv;
use paxos_model::mvcc::{RequestLimits, Revision};
use paxos_runtime::cluster::leases::Timers;
use paxos_runtime::machine::Hosted;
use paxos_runtime::memory::Gauge;
use paxos_runtime::node::deadlines::DefaultTimeout;
use paxos_runtime::node::{Consistency, NodeHandle};
use paxos_runtime::node::{Waiter, WriteQueues};
use paxos_runtime::options::Options;
use paxos_runtime::running::Running;
use paxos_runtime::tls::Tls;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The key-value store of one node, as its APIs use it.
#[derive(Clone)]
pub struct Service {
    pub(crate) store: Arc<Store>,
    pub(crate) watches: Watches,
    pub(crate) backups: Arc<Backups>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) users: Arc<UserAdmin>,
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) leader: Arc<LeaderTracker>,
    pub(crate) audit: Arc<Audit>,
    pub(crate) client_gate: ClientGate,
    auth: Arc<Authorizer>,
    default_timeout: DefaultTimeout,
    pub(super) gate: Arc<Gate>,
    pub(super) node: Arc<Node>,
}

impl Service {
    /// Creates the service of `node`. `timeout_ms` is the timeout of requests that do not set their
    /// own. Once `stop` is true, requests that wait for a change are answered with an error.
    /// It serves up to feature level 1.
    pub fn new(
        node: NodeHandle<Kv>,
        about: About,
        metrics: PrometheusHandle,
        timeout_ms: u32,
        stop: watch::Receiver<bool>,
    ) -> Service {
        let node = Node::new(node.into(), about, Deployment::default(), stop);
        Service::of_node(
            node,
            Timers::default(),
            metrics,
            DefaultTimeout::Fixed(Duration::from_millis(timeout_ms.into())),
        )
    }

    /// Creates the service of a whole node, and adds the store's background tasks to `running`.
    /// `is_exposed` says whether other hosts can reach one of the node's ports.
    pub(crate) fn start<M: Hosted>(
        running: &mut Running<M>,
        (config, is_exposed): (&Options, bool),
        about: About,
        metrics: PrometheusHandle,
        stop: watch::Receiver<bool>,
    ) -> Service
    where
        Link: From<NodeHandle<M>>,
    {
        let link = Link::from(running.node.clone());
        let lease_timers = Timers::default();
        running.spawn(link.machine.maintenance(lease_timers.clone(), config, about.node));
        let node = Node::new(link, about, Deployment::of(running, config, is_exposed), stop);
        let service = Service::of_node(node, lease_timers, metrics, DefaultTimeout::of(config));
        running.spawn(first_token::run(service.users.clone()));
        if config.serving.root_password.is_some() {
            running.spawn(service.client_gate.clone().open_when_enabled(service.users.clone()));
        } else if is_exposed && !service.node.deployment.demands_certificates {
            running.spawn(service.users.clone().warn_if_open());
        }
        service
    }

    pub(super) fn of_node(
        node: Node,
        lease_timers: Timers,
        metrics: PrometheusHandle,
        default_timeout: DefaultTimeout,
    ) -> Service {
        let node = Arc::new(node);
        let auth = Arc::new(Authorizer::new(node.clone()));
        let audit = Arc::new(Audit::new(node.clone(), auth.clone()));
        let gate = Arc::new(Gate::new(node.clone(), auth.clone()));
        let store = Arc::new(Store::new(node.clone(), auth.clone(), gate.clone(), lease_timers));
        let watches = Watches::new(node.clone(), auth.clone(), gate.clone(), store.clone());
        Service {
            backups: Arc::new(Backups::new(node.clone(), auth.clone(), gate.clone(), audit.clone(), store.clone())),
            cluster: Arc::new(Cluster::new(node.clone(), auth.clone(), gate.clone(), audit.clone(), store.clone())),
            users: Arc::new(UserAdmin::new(node.clone(), auth.clone(), gate.clone(), audit.clone())),
            monitor: Arc::new(Monitor::new(
                node.clone(),
                auth.clone(),
                gate.clone(),
                store.clone(),
                watches.clone(),
                metrics,
            )),
            leader: Arc::new(LeaderTracker::new(node.status().clone(), node.vitals().clone())),
            client_gate: ClientGate::new(&node.deployment.serving),
            default_timeout,
            store,
            watches,
            audit,
            auth,
            gate,
            node,
        }
    }

    /// Does the background work without which operations are slow or never end. Never returns.
    pub(crate) async fn run(&self) {
        // The tasks end with this future.
        let mut tasks = JoinSet::new();
        self.watches.spawn_into(&mut tasks);
        tasks.spawn(self.leader.clone().run());
        tasks.spawn(self.auth.clone().time_logins());
        tasks.spawn(seed::run(self.cluster.clone(), self.backups.clone()));
        self.node.wake_loop().await;
    }

    /// Admits a caller who passes `check`, which may be called twice. Every operation authorizes
    /// its caller, so an API needs this only to refuse one before it reports a mistake in the
    /// request.
    pub(crate) async fn admit<E: From<Error>>(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
        check: impl Fn(&Identity) -> Result<(), E>,
    ) -> Result<(), E> {
        self.gate.admit(context, consistency, check).await
    }

    /// The time that a request of `bytes` bytes may take if its caller sets no deadline.
    pub(crate) fn request_time(&self, bytes: usize) -> Duration {
        self.default_timeout.for_request(self.node.timeouts(), bytes)
    }

    /// The same for a change of members, users or settings.
    pub(crate) fn admin_time(&self) -> Duration {
        self.default_timeout.for_admin(self.node.timeouts())
    }

    /// How a caller waits, given whether the deadline is its own.
    pub(crate) fn waiter(&self, has_own_deadline: bool) -> Waiter {
        if has_own_deadline { Waiter::FixedDeadline } else { self.default_timeout.waiter() }
    }

    pub(crate) fn memory(&self) -> Gauge {
        self.node.memory()
    }

    /// The writes that wait in front of the node loop.
    pub(crate) fn write_queues(&self) -> &WriteQueues {
        &self.node.vitals().write_queues
    }

    /// See [`Authorizer::extend_login`].
    pub(crate) fn extend_login(&self, caller: &Caller) {
        self.auth.extend_login(caller);
    }

    /// The compacted and the present revision, and the bytes of the history and of the keys. `None`
    /// if the node loop is late. They must be shown to nobody.
    pub(crate) async fn extent(&self) -> Option<([Revision; 2], [u64; 2])> {
        let store = &self.node.applied_state(self.node.deadline_after(OWN_TIMEOUT), 0).await.ok()?.machine;
        Some(([store.compacted(), store.revision()], [store.history_bytes(), store.present_bytes()]))
    }

    /// How many writes keep the cluster busy.
    pub(crate) fn writes_under_way(&self) -> usize {
        self.node.timeouts().writes_under_way()
    }

    /// How large a request may be at this node. `None` means the fixed limits of feature level 2.
    pub(crate) fn request_limits(&self) -> Option<RequestLimits> {
        self.node.request_limits()
    }

    /// Whether the node was started with etcd's flags.
    pub(crate) fn is_like_etcd(&self) -> bool {
        self.node.deployment.serving.is_like_etcd
    }

    /// The hosts that an HTTP request without TLS may name. If there are none, it may name any.
    pub(crate) fn allowed_http_hosts(&self) -> &[String] {
        &self.node.deployment.serving.allowed_http_hosts
    }

    /// The consistency of a call that etcd answers from the member's own state.
    pub(crate) async fn consistency_of_local_call(&self, context: &Context<'_>) -> Consistency {
        if self.is_like_etcd() { self.node.best_consistency(context).await } else { Consistency::Linearizable }
    }

    /// Resolves when the node may take clients.
    pub(crate) async fn until_open(&self) {
        seed::until_begun(&self.node).await;
    }

    /// Whether the call `Snapshot` streams etcd's format.
    pub(crate) fn has_etcd_snapshots(&self) -> bool {
        self.node.deployment.serving.has_etcd_snapshots
    }

    /// Whether peers encrypt their connections, if the node knows that apart from its clients.
    pub(crate) fn encrypts_peers(&self) -> Option<bool> {
        self.is_like_etcd().then(|| self.node.deployment.peer_tls.is_some())
    }

    /// Whether whoever connects may read the metrics.
    pub(crate) fn has_open_metrics(&self) -> bool {
        self.node.deployment.has_open_metrics
    }

    /// True once the node is to stop.
    pub(crate) fn stop(&self) -> &watch::Receiver<bool> {
        &self.node.stop
    }

    /// The node's certificates, if it uses TLS.
    pub(crate) fn tls(&self) -> Option<Arc<Tls>> {
        self.node.deployment.tls.clone()
    }
}
