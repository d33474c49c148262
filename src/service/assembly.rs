//! Builds the components of the service, and runs their background tasks.

use super::admin::root_password::AuthenticationStartupGate;
use super::admin::{ClusterAdmin, UserAdmin, first_token, seed};
use super::auth::{AuditLog, Authorizer};
use super::backup::{BackupService, serve_backup_pipes};
use super::level::FeatureLevelRouter;
use super::monitor::{LeaderTracker, Monitor};
use super::node::{About, INTERNAL_OPERATION_TIMEOUT, Node, NodeEnvironment, NodeLoopLink};
use super::request::{Caller, Context, Error, Identity};
use super::store::Store;
use super::watch::Watches;
use metrics_exporter_prometheus::PrometheusHandle;
use paxos_model::kv::Kv;
use paxos_model::mvcc::{RequestLimits, Revision};
use paxos_runtime::cluster::leases::Timers;
use paxos_runtime::host;
use paxos_runtime::machine::Hosted;
use paxos_runtime::memory::Gauge;
use paxos_runtime::node::deadlines::DefaultTimeout;
use paxos_runtime::node::{Consistency, NodeHandle};
use paxos_runtime::node::{WaitMode, WriteQueues};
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
    pub(crate) backups: Arc<BackupService>,
    pub(crate) cluster: Arc<ClusterAdmin>,
    pub(crate) users: Arc<UserAdmin>,
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) leader: Arc<LeaderTracker>,
    pub(crate) audit: Arc<AuditLog>,
    pub(crate) client_gate: AuthenticationStartupGate,
    auth: Arc<Authorizer>,
    default_timeout: DefaultTimeout,
    pub(super) gate: Arc<FeatureLevelRouter>,
    pub(super) node: Arc<Node>,
}

/// The store's range of readable revisions and its size, at one moment.
#[derive(Clone, Copy)]
pub(crate) struct StoreSummary {
    /// The revision up to which the history is compacted.
    pub(crate) compacted: Revision,
    /// The current revision.
    pub(crate) revision: Revision,
    pub(crate) history_bytes: u64,
    /// The size of the current keys, without their history.
    pub(crate) key_bytes: u64,
}

impl Service {
    /// Creates the service of `node`. `timeout_ms` is the timeout of requests that set no timeout
    /// themselves. Once `stop` becomes true, watches and long polls end with an error. A service
    /// created this way supports only feature levels 0 and 1.
    pub fn new(
        node: NodeHandle<Kv>,
        about: About,
        metrics: PrometheusHandle,
        timeout_ms: u32,
        stop: watch::Receiver<bool>,
    ) -> Service {
        let node = Node::new(node.into(), about, NodeEnvironment::default(), stop);
        Service::from_node(
            node,
            Timers::default(),
            metrics,
            DefaultTimeout::Fixed(Duration::from_millis(timeout_ms.into())),
        )
    }

    /// Creates the service of a running node, and adds the store's background tasks to `running`.
    /// `is_exposed` says whether other hosts can reach one of the node's ports.
    pub(crate) fn start<M: Hosted>(
        running: &mut Running<M>,
        config: &Options,
        is_exposed: bool,
        about: About,
        metrics: PrometheusHandle,
        stop: watch::Receiver<bool>,
    ) -> Service
    where
        NodeLoopLink: From<NodeHandle<M>>,
    {
        let link = NodeLoopLink::from(running.node.clone());
        let lease_timers = Timers::default();
        running.spawn(link.machine.maintenance(lease_timers.clone(), config, about.node));
        let node = Node::new(link, about, NodeEnvironment::from_running(running, config, is_exposed), stop);
        let service = Service::from_node(node, lease_timers, metrics, DefaultTimeout::from_options(config));
        service.auth.set_has_pending_token(first_token::is_enforcement_pending(&service.node.about.data));
        running.spawn(first_token::watch_token_file(service.users.clone()));
        // A simulated node cannot wait for a pipe of the real system.
        if !host::is_simulated() {
            running.spawn(serve_backup_pipes(service.backups.clone()));
        }
        if config.serving.root_password.is_some() {
            running.spawn(service.client_gate.clone().enable_authentication_and_open(service.users.clone()));
        } else if is_exposed && !service.node.deployment.demands_certificates {
            running.spawn(service.users.clone().warn_if_access_control_is_off());
        }
        service
    }

    /// Builds all components around `node`. Starts no tasks.
    pub(super) fn from_node(
        node: Node,
        lease_timers: Timers,
        metrics: PrometheusHandle,
        default_timeout: DefaultTimeout,
    ) -> Service {
        let node = Arc::new(node);
        let auth = Arc::new(Authorizer::new(node.clone()));
        let audit = Arc::new(AuditLog::new(node.clone(), auth.clone()));
        let gate = Arc::new(FeatureLevelRouter::new(node.clone(), auth.clone()));
        let store = Arc::new(Store::new(node.clone(), auth.clone(), gate.clone(), lease_timers));
        let watches = Watches::new(node.clone(), auth.clone(), gate.clone(), store.clone());
        Service {
            backups: Arc::new(BackupService::new(
                node.clone(),
                auth.clone(),
                gate.clone(),
                audit.clone(),
                store.clone(),
            )),
            cluster: Arc::new(ClusterAdmin::new(
                node.clone(),
                auth.clone(),
                gate.clone(),
                audit.clone(),
                store.clone(),
            )),
            users: Arc::new(UserAdmin::new(node.clone(), auth.clone(), gate.clone(), audit.clone())),
            monitor: Arc::new(Monitor::new(
                node.clone(),
                auth.clone(),
                gate.clone(),
                store.clone(),
                watches.clone(),
                metrics,
            )),
            leader: Arc::new(LeaderTracker::new(node.status().clone(), node.health_samples().clone())),
            client_gate: AuthenticationStartupGate::new(&node.deployment.serving),
            default_timeout,
            store,
            watches,
            audit,
            auth,
            gate,
            node,
        }
    }

    /// Runs the service's background tasks, without which operations are slow or never complete.
    /// Never returns.
    pub(crate) async fn run_background_tasks(&self) {
        // Dropping this future drops the `JoinSet`, which aborts the tasks.
        let mut tasks = JoinSet::new();
        self.watches.spawn_background_tasks(&mut tasks);
        host::spawn_in(&mut tasks, self.leader.clone().run());
        host::spawn_in(&mut tasks, self.auth.clone().track_login_token_ages());
        host::spawn_in(&mut tasks, seed::restore_bootstrap_snapshot(self.cluster.clone(), self.backups.clone()));
        self.node.wake_node_loop_on_requests().await;
    }

    /// Authenticates the caller, and returns an error unless `check` accepts the caller's identity.
    /// `check` may be called twice.
    ///
    /// Every operation of the service authorizes its caller anyway. An API needs this method only
    /// to check permissions before it parses a request, so that a request that is both unauthorized
    /// and malformed is reported as unauthorized.
    pub(crate) async fn authorize_caller<E: From<Error>>(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
        check: impl Fn(&Identity) -> Result<(), E>,
    ) -> Result<(), E> {
        self.gate.authorize_with_check(context, consistency, check).await
    }

    /// See [`Authorizer::refuses_as_stranger`].
    pub(crate) fn refuses_as_stranger(&self, caller: &Caller) -> bool {
        self.auth.refuses_as_stranger(caller)
    }

    /// Whether this node serves a caller without credentials now.
    pub(crate) fn serves_strangers(&self) -> bool {
        self.auth.serves_strangers()
    }

    /// Returns the timeout of a request of `bytes` bytes whose caller sets no deadline.
    pub(crate) fn default_request_timeout(&self, bytes: usize) -> Duration {
        self.default_timeout.for_request(self.node.timeouts(), bytes)
    }

    /// Returns the default timeout for a change of members, users or settings.
    pub(crate) fn default_admin_timeout(&self) -> Duration {
        self.default_timeout.for_admin_change(self.node.timeouts())
    }

    /// Returns the policy for extending a request's deadline. If the client has set the deadline
    /// itself (`has_own_deadline`), the deadline is never extended.
    pub(crate) fn deadline_extension_policy(&self, has_own_deadline: bool) -> WaitMode {
        if has_own_deadline { WaitMode::FixedDeadline } else { self.default_timeout.deadline_kind() }
    }

    pub(crate) fn memory_gauge(&self) -> Gauge {
        self.node.memory_gauge()
    }

    /// Returns the queues in which writes wait for the node loop.
    pub(crate) fn write_queues(&self) -> &WriteQueues {
        &self.node.health_samples().write_queues
    }

    /// Records a use of the caller's login token, which can extend the token's lifetime. See
    /// [`Authorizer::postpone_token_expiry`].
    pub(crate) fn postpone_token_expiry(&self, caller: &Caller) {
        self.auth.postpone_token_expiry(caller);
    }

    /// Returns the revisions and the size of the store, or `None` if the node loop does not answer
    /// in time. This method authorizes no caller, so the result must not be sent to a client.
    pub(crate) async fn store_summary(&self) -> Option<StoreSummary> {
        let store =
            &self.node.applied_state(self.node.deadline_after(INTERNAL_OPERATION_TIMEOUT), 0).await.ok()?.machine;
        Some(StoreSummary {
            compacted: store.compacted(),
            revision: store.revision(),
            history_bytes: store.history_bytes(),
            key_bytes: store.current_keys_disk_bytes(),
        })
    }

    /// Returns the limit on this node's concurrent writes, which is chosen high enough to keep the
    /// cluster busy.
    pub(crate) fn writes_in_flight_max(&self) -> usize {
        self.node.timeouts().writes_in_flight_max()
    }

    /// Returns this node's limits on the size of a request. `None` means the fixed limits of
    /// feature level 2.
    pub(crate) fn request_limits(&self) -> Option<RequestLimits> {
        self.node.request_limits()
    }

    /// Whether the node was started with etcd's flags.
    pub(crate) fn uses_etcd_flags(&self) -> bool {
        self.node.deployment.serving.is_like_etcd
    }

    /// Returns the host names that are allowed in HTTP requests without TLS. An empty list allows
    /// any host.
    pub(crate) fn allowed_http_hosts(&self) -> &[String] {
        &self.node.deployment.serving.allowed_http_hosts
    }

    /// Returns the names that the operator has given this node, besides the members' addresses.
    pub(crate) fn host_aliases(&self) -> &[String] {
        &self.node.deployment.serving.host_aliases
    }

    /// Returns the read consistency for an RPC that etcd answers from the member's local state.
    /// This is normally linearizable. But a node started with etcd's flags falls back to a local
    /// read if no quorum responds, so that it still answers, as etcd would.
    pub(crate) async fn consistency_for_etcd_local_rpc(&self, context: &Context<'_>) -> Consistency {
        if self.uses_etcd_flags() {
            self.node.strongest_available_consistency(context).await
        } else {
            Consistency::Linearizable
        }
    }

    /// Waits until the node should accept clients. A node that is bootstrapped from an etcd
    /// snapshot waits, for a limited time, until that snapshot is restored.
    pub(crate) async fn wait_until_ready_for_clients(&self) {
        seed::wait_until_ready_for_clients(&self.node).await;
    }

    /// Whether etcd's `Snapshot` RPC streams backups in etcd's file format.
    pub(crate) fn uses_etcd_snapshot_format(&self) -> bool {
        self.node.deployment.serving.has_etcd_snapshots
    }

    /// Returns whether peer connections use TLS. Returns `None` unless the node was started with
    /// etcd's flags, since only those flags configure TLS separately for peers and for clients.
    pub(crate) fn uses_peer_tls(&self) -> Option<bool> {
        self.uses_etcd_flags().then(|| self.node.deployment.peer_tls.is_some())
    }

    /// Whether the metrics can be read without credentials.
    pub(crate) fn allows_anonymous_metrics(&self) -> bool {
        self.node.deployment.allows_anonymous_metrics
    }

    /// Returns a flag that becomes true when the node begins to shut down.
    pub(crate) fn shutdown_signal(&self) -> &watch::Receiver<bool> {
        &self.node.stop
    }

    /// Returns the node's certificates, if it uses TLS.
    pub(crate) fn tls(&self) -> Option<Arc<Tls>> {
        self.node.deployment.tls.clone()
    }
}
