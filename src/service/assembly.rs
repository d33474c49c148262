//! Builds the components of the service, and runs their background tasks.

use super::admin::root_password::AuthenticationStartupGate;
use super::admin::{ClusterAdmin, UserAdmin, first_token, seed};
use super::auth::{AuditLog, Authorizer};
use super::backup::{BackupService, serve_backup_pipes};
use super::migration;
use super::monitor::{LeaderTracker, Monitor};
use super::node::{About, INTERNAL_OPERATION_TIMEOUT, Node, NodeEnvironment};
use super::request::{Caller, Context, Error, Identity, StoreOptions};
use super::store::Store;
use super::upkeep::leases::{self, Timers};
use super::upkeep::{history, labels, quotas};
use super::watch::Watches;
use metrics_exporter_prometheus::PrometheusHandle;
use paxos_runtime::host;
use paxos_runtime::memory::Gauge;
use paxos_runtime::node::deadlines::DefaultTimeout;
use paxos_runtime::node::{Consistency, NodeHandle};
use paxos_runtime::node::{WaitMode, WriteQueues};
use paxos_runtime::options::Options;
use paxos_runtime::running::Running;
use paxos_runtime::tls::Tls;
use paxos_store::{Mvcc, RequestLimits, Revision};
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
    etcd_timeout: DefaultTimeout,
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

/// Returns the task that expires leases, compacts the history, and declares the limits and labels
/// of node `number`.
fn maintain_store(
    node: NodeHandle<Mvcc>,
    timers: Timers,
    config: &Options,
    options: &StoreOptions,
    number: u64,
) -> impl Future<Output = ()> + use<> {
    let limits = config.limits();
    let own_limits = options.own_limits;
    let labels = options.labels.clone();
    let store_bytes_max = (config.store_max_mib as u64) << 20;
    let policy = history::CompactionPolicy::new(Some(number), options.history_retention, store_bytes_max);
    async move {
        tokio::join!(
            leases::run_lease_expiry(&node, &timers),
            history::run(&node, policy, limits),
            quotas::run(&node, number, own_limits),
            labels::run(node.clone(), number, labels)
        );
    }
}

impl Service {
    /// Returns the same service with the default timeout of etcd's API.
    pub(crate) fn with_etcd_timeout(self) -> Service {
        Service { default_timeout: self.etcd_timeout, ..self }
    }

    /// Creates the service of a running node, and adds the store's background tasks to `running`.
    /// `is_exposed` says whether other hosts can reach one of the node's ports.
    pub(crate) fn start(
        running: &mut Running<Mvcc>,
        config: &Options,
        options: &StoreOptions,
        is_exposed: bool,
        about: About,
        metrics: PrometheusHandle,
        stop: watch::Receiver<bool>,
    ) -> Service {
        let lease_timers = Timers::default();
        running.spawn(maintain_store(running.node.clone(), lease_timers.clone(), config, options, about.node));
        let environment = NodeEnvironment::from_running(running, config, options, is_exposed);
        let node = Node::new(running.node.clone(), about, environment, stop);
        let service = Service::from_node(node, lease_timers, metrics, config);
        running.spawn(service.node.clone().serve_delegations());
        running.spawn(migration::log_effects_of_raise(service.node.clone()));
        service.auth.set_has_pending_token(first_token::is_enforcement_pending(&service.node.about.data));
        running.spawn(first_token::watch_token_file(service.users.clone()));
        // A simulated node cannot wait for a pipe of the real system.
        if !host::is_simulated() {
            running.spawn(serve_backup_pipes(service.backups.clone()));
        }
        if options.root_password.is_some() {
            running.spawn(service.client_gate.clone().enable_authentication_and_open(service.users.clone()));
        } else if is_exposed && !service.node.deployment.demands_certificates {
            running.spawn(service.users.clone().warn_if_access_control_is_off());
        }
        service
    }

    /// Builds all components around `node`. Starts no tasks.
    pub(crate) fn from_node(node: Node, lease_timers: Timers, metrics: PrometheusHandle, config: &Options) -> Service {
        let node = Arc::new(node);
        let auth = Arc::new(Authorizer::new(node.clone()));
        let audit = Arc::new(AuditLog::new(node.clone(), auth.clone()));
        let store = Arc::new(Store::new(node.clone(), auth.clone(), lease_timers));
        let watches = Watches::new(node.clone(), auth.clone(), store.clone());
        Service {
            backups: Arc::new(BackupService::new(node.clone(), auth.clone(), audit.clone(), store.clone())),
            cluster: Arc::new(ClusterAdmin::new(node.clone(), auth.clone(), audit.clone(), store.clone())),
            users: Arc::new(UserAdmin::new(node.clone(), auth.clone(), store.clone(), audit.clone())),
            monitor: Arc::new(Monitor::new(node.clone(), auth.clone(), store.clone(), watches.clone(), metrics)),
            leader: Arc::new(LeaderTracker::new(node.status().clone(), node.health_samples().clone())),
            client_gate: AuthenticationStartupGate::new(&node.deployment.store),
            default_timeout: DefaultTimeout::from_options(config),
            etcd_timeout: DefaultTimeout::for_etcd_api(config),
            store,
            watches,
            audit,
            auth,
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
        self.auth.authorize_with_check(context, consistency, check).await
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

    /// Returns this node's limits on the size of a request.
    pub(crate) fn request_limits(&self) -> RequestLimits {
        self.node.request_limits()
    }

    /// Whether the node was started with etcd's flags.
    pub(crate) fn uses_etcd_flags(&self) -> bool {
        self.node.deployment.serving.is_like_etcd
    }

    /// Returns the host names that are allowed in HTTP requests without TLS. An empty list allows
    /// any host.
    pub(crate) fn allowed_http_hosts(&self) -> &[String] {
        &self.node.deployment.store.allowed_http_hosts
    }

    /// Returns the names that the operator has given this node, besides the members' addresses.
    pub(crate) fn host_aliases(&self) -> &[String] {
        &self.node.deployment.store.host_aliases
    }

    /// Returns the read consistency for an RPC that etcd answers from the member's local state. It
    /// is linearizable, unless no quorum responds.
    pub(crate) async fn consistency_for_etcd_local_rpc(&self, context: &Context<'_>) -> Consistency {
        self.node.strongest_available_consistency(context).await
    }

    /// Waits until the node should accept clients. A node that is bootstrapped from an etcd
    /// snapshot waits, for a limited time, until that snapshot is restored.
    pub(crate) async fn wait_until_ready_for_clients(&self) {
        seed::wait_until_ready_for_clients(&self.node).await;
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
