//! Reports this node's readiness, status and metrics.

use super::data_limit::predicted_data_limit;
use super::database_size::{RecordSizeCache, database_bytes};
use super::diagnosis::Diagnosis;
use super::diagnosis::status::{MemoryUsage, ReportedHealth};
use super::sampler::HealthSampler;
use super::shared_limits::{SharedLimits, StoreLimits};
use crate::service::auth::Authorizer;
use crate::service::backup::restore_size::RestoreLimits;
use crate::service::node::{About, AppliedState, Node};
use crate::service::request::{Context, Error, UnavailableReason};
use crate::service::store::Store;
use crate::service::watch::Watches;
use futures_util::future::OptionFuture;
use metrics_exporter_prometheus::PrometheusHandle;
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_machine::store::OperationTotals;
use paxos_runtime::cluster::Member;
use paxos_runtime::host::{self, PerProcess};
use paxos_runtime::memory;
use paxos_runtime::node::{Consistency, Status, gauges, shared_limits};
use paxos_runtime::storage::STORE_FILE;
use paxos_runtime::telemetry::metrics;
use paxos_store::{Mvcc, Required, Revision};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

/// How long a request waits for the disk usage, since the disk may hang.
const DISK_QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a status request waits for the node's event loop to provide the state machine's state.
/// With the grace period that the node adds to each deadline, the total wait is at most one second.
const APPLIED_STATE_TIMEOUT: Duration = Duration::from_millis(750);
/// A file system is nearly full if less than this is left for the node, and less than a fifth.
/// That is at least twice the margin at which puts are refused.
const NEARLY_FULL_FREE_BYTES: u64 = 256 << 20;

/// Statistics of the store.
#[derive(Clone, Copy, Default)]
pub(crate) struct StoreStats {
    pub(crate) current_revision: Revision,
    /// The revision up to which the history is compacted. Earlier revisions cannot be read. 0 if
    /// nothing is compacted.
    pub(crate) compacted: Revision,
    /// Whether a restore has begun and has not finished.
    pub(crate) is_restoring: bool,
    history_bytes: u64,
    record_bytes: Option<u64>,
    leases: usize,
    data_bytes: u64,
    data_limit_bytes: Option<u64>,
    cluster_memory_quota_bytes: Option<u64>,
    quota_needed_bytes: u64,
    is_outgrown: bool,
    limits: StoreLimits,
}

/// A snapshot of a node's state, from which the response to `GET /status` is built.
pub(crate) struct NodeStatus {
    pub(crate) about: Arc<About>,
    pub(crate) replica: Status,
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) cluster_id: Option<u64>,
    pub(crate) highest_level: u32,
    pub(crate) voters: Vec<u64>,
    /// The extra time that requests get on slow links and disks, in milliseconds.
    pub(crate) allowance_ms: u32,
    /// The node's recent health measurements, if the caller asked for them.
    pub(crate) health_samples: Option<ReportedHealth>,
    /// The peers that this node rejects because they run on a different data directory than the one
    /// it has recorded for them. Each element is the peer's number and an explanation.
    pub(crate) refuses: Vec<(u64, String)>,
    /// The peers that reject this node because it runs on a different data directory than the one
    /// they have recorded for it.
    pub(crate) refused_by: Vec<u64>,
    pub(crate) other_clusters: Vec<paxos_runtime::transport::ClusterSummary>,
    pub(crate) removed: bool,
    /// The reason why this node is fenced (barred from voting and from serving clients), if it is.
    pub(crate) fenced: Option<Arc<str>>,
    /// For which initial members this node waits, if its data directory is empty.
    pub(crate) waiting: Option<String>,
    /// The size of the data directory. `None` if the disk did not respond in time.
    pub(crate) store_bytes: Option<u64>,
    /// The maximum size of the database, in bytes: the option `store_max_mib`, or less if the file
    /// system is smaller.
    pub(crate) store_limit_bytes: u64,
    pub(crate) restore_limits: RestoreLimits,
    /// Whether this node has stopped voting because its disk has no space for the log entries that
    /// it needs to catch up.
    pub(crate) is_too_full_to_vote: bool,
    /// The file system of the data directory. `None` if it did not respond in time.
    pub(crate) file_system: Option<FileSystemInfo>,
    pub(crate) memory: MemoryUsage,
    /// Whether clients can authenticate as users with certificates.
    pub(crate) takes_certificates: bool,
    /// The store's statistics. `None` until the node serves, or if the node's event loop did not
    /// respond in time.
    pub(crate) revisions: Option<StoreStats>,
    /// Whether the node's event loop failed to provide the applied state within
    /// [`APPLIED_STATE_TIMEOUT`].
    has_state_timed_out: bool,
}

/// The additional values that are needed to export etcd-compatible metrics.
pub(crate) struct EtcdMetrics {
    pub(crate) node: u64,
    pub(crate) members: Vec<u64>,
    pub(crate) has_leader: bool,
    pub(crate) is_learner: bool,
    pub(crate) database_bytes: u64,
    /// The database size at which new values are refused.
    pub(crate) quota_bytes: u64,
    /// The number of keys. `None` until the node serves, or if the node loop did not
    /// respond in time.
    pub(crate) keys: Option<u64>,
    /// The number of operations of each kind.
    pub(crate) operations: OperationTotals,
}

/// The latest diagnosis, which concurrent callers share.
pub(super) struct CachedDiagnosis {
    pub(super) made_at: Instant,
    pub(super) diagnosis: Arc<Diagnosis>,
}

/// Provides the readiness, status, metrics and diagnosis of this node and its cluster.
pub(crate) struct Monitor {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    pub(super) store: Arc<Store>,
    watches: Watches,
    metrics: PrometheusHandle,
    sampler: HealthSampler,
    pub(crate) shared_limits: SharedLimits,
    pub(super) record_size_cache: RecordSizeCache,
    /// The most recent diagnosis of the cluster. The lock is held while the members are queried, so
    /// that concurrent callers share one diagnosis.
    pub(super) latest_diagnosis: Arc<Mutex<Option<CachedDiagnosis>>>,
}

impl Monitor {
    /// Returns the extra time that requests get on slow links and disks, in milliseconds, so that
    /// clients can extend their own timeouts. Returns `None` if the extra time is under two
    /// seconds.
    pub(crate) fn extra_timeout_for_clients_ms(&self) -> Option<u32> {
        Some(self.node.timeouts().add_request_latency_ms(0)).filter(|ms| *ms >= 2000)
    }

    pub(crate) fn new(
        node: Arc<Node>,
        auth: Arc<Authorizer>,
        store: Arc<Store>,
        watches: Watches,
        metrics: PrometheusHandle,
    ) -> Monitor {
        let sampler = HealthSampler::new(node.clone(), auth.clone());
        Monitor {
            record_size_cache: RecordSizeCache::default(),
            shared_limits: SharedLimits::new(node.clone(), auth.clone()),
            node,
            auth,
            store,
            watches,
            metrics,
            sampler,
            latest_diagnosis: Arc::default(),
        }
    }

    /// Succeeds if this node is in contact with a quorum and has applied everything that was
    /// decided before the call. A linearizable read tests both.
    ///
    /// Even if the read succeeds, this node is not ready while a peer refuses it because its disk
    /// ID differs from the one that the peer knows. That peer ignores this node's votes, so the
    /// cluster may tolerate fewer failures than it appears to.
    ///
    /// A readiness probe needs no token. But only a caller whom the node would serve learns why it
    /// is not ready.
    pub(crate) async fn check_readiness(&self, context: &Context<'_>) -> Result<(), Error> {
        if context.caller.has_token() {
            self.auth.authorize(context, &Required::User, Consistency::Local).await?;
            let readiness = self.evaluate_readiness(context).await;
            self.auth.authorize(context, &Required::User, Consistency::Local).await?;
            return readiness;
        }
        let Err(error) = self.evaluate_readiness(context).await else { return Ok(()) };
        let may_know = self.auth.local_users().is_some_and(|users| {
            !users.are_enforced() || context.caller.has_credentials() && context.caller.identify(&users).is_ok()
        });
        Err(if may_know && !self.auth.refuses_as_stranger(context.caller) {
            error
        } else {
            UnavailableReason::NotReady.into_error("not ready")
        })
    }

    async fn evaluate_readiness(&self, context: &Context<'_>) -> Result<(), Error> {
        let confirmed = async {
            self.node.wait_at_gate(context.deadline).await?;
            self.node.run_read_barrier(context.deadline, Consistency::Linearizable).await
        };
        let confirmed = confirmed.await;
        // Peers can repair a damaged data directory only after its disk ID is registered in the
        // log. Report "not ready" until then, so that a rolling restart waits for the registration.
        if confirmed.is_ok()
            && timeout_at(context.deadline, self.node.health_samples().wait_for_disk_id_registration()).await.is_err()
        {
            return Err(UnavailableReason::NotReady
                .into_error("the node is registering its data directory's disk ID in the replicated log"));
        }
        let peers: Vec<String> = self.peers_refusing_disk_id().iter().map(|peer| format!("node {peer}")).collect();
        let refused = (!peers.is_empty()).then(|| {
            format!(
                "the data directory of this node is refused by {}, because its disk ID is not \
                 the one that this node had \
                 before. See /status on those nodes for the remedy",
                peers.join(" and ")
            )
        });
        let (kind, why) = match (confirmed, refused) {
            (Ok(_), _) if self.node.health_samples().request_constraints().awaits_restore => {
                (UnavailableReason::NotReady, paxos_store::Error::RestoreUnfinished.to_string())
            }
            (Ok(_), None) if self.store.has_learned_lease_ages(context.deadline).await => return Ok(()),
            (Ok(_), None) => (
                UnavailableReason::NotReady,
                "the node is still asking its peers how much time each lease has left".into(),
            ),
            (Ok(_), Some(refused)) => (UnavailableReason::StoreRefused, refused),
            (Err(error), None) => (UnavailableReason::NotReady, error.to_string()),
            (Err(error), Some(refused)) => (UnavailableReason::NotReady, format!("{refused}; {error}")),
        };
        Err(kind.into_error(format!("not ready: {why}")))
    }

    pub(crate) async fn status(&self, context: &Context<'_>, with_health_samples: bool) -> Result<NodeStatus, Error> {
        // The disk may be slow, so the caller is authorized both before and after waiting for it.
        self.auth.authorize(context, &Required::Health, Consistency::Local).await?;
        self.auth
            .authorized_read(context, &Required::Health, self.collect_local_status(with_health_samples).await)
            .await
    }

    /// Collects this node's status in two stages. This call waits for the slow parts, which come
    /// from the disk and the node's event loop. The returned function completes the status without
    /// waiting.
    pub(super) async fn collect_local_status(&self, with_health_samples: bool) -> impl Fn() -> NodeStatus {
        let probe = OptionFuture::from(with_health_samples.then(|| self.sampler.probe_disk_and_peers()));
        let data = &self.node.about.data;
        let (store_bytes, file_system, revisions, probed) = tokio::join!(
            bytes_on_disk(data),
            query_file_system_info(data, self.node.health_samples().disk_space().0.used),
            self.store_stats(),
            probe
        );
        let has_state_timed_out = revisions.is_err();
        let revisions = revisions.ok().flatten();
        move || {
            // Release this read lock on the node's status before taking the next lock. Otherwise a
            // deadlock is possible: this code would wait for the node's event loop, while the loop
            // waits for this lock.
            let replica =
                Status { requests: self.node.unanswered_request_count(), ..self.node.status().borrow().clone() };
            let settings = self.node.cluster_settings().borrow().settings.clone();
            let settings = self.node.settings_or_initial(settings);
            let members = self.node.members.of(Some(&settings));
            let votes = |node: &u64| settings.latest().is_voter((*node as usize).into());
            let others = &self.node.deployment.refused_stores.other_clusters;
            let measure_limits = || self.shared_limits.measure(revisions.map(|it| it.limits));
            NodeStatus {
                about: self.node.about.clone(),
                replica,
                voters: members.keys().copied().filter(votes).collect(),
                members,
                allowance_ms: self.node.timeouts().add_request_latency_ms(0),
                highest_level: paxos_store::NEWEST_LEVEL,
                cluster_id: self.cluster_id(),
                health_samples: probed.map(|()| self.sampler.health_report(&measure_limits())),
                refuses: self.node.deployment.refused_stores.refused_peers_with_advice(self.node.about.node),
                refused_by: self.peers_refusing_disk_id(),
                removed: self.node.is_removed(),
                fenced: self.node.fence_reason().map(|why| others.append_cluster_summaries(&why).into()),
                waiting: self.node.explain_bootstrap_wait(),
                other_clusters: others.nodes(),
                store_bytes,
                store_limit_bytes: self.node.health_samples().disk_space().0.limit,
                restore_limits: RestoreLimits {
                    page_bytes: self.node.health_samples().data_space().restore_limit_bytes,
                    quota_bytes: self.node.deployment.serving.quota_bytes,
                    memory_bytes: revisions.and_then(|it| it.cluster_memory_quota_bytes),
                },
                is_too_full_to_vote: self.node.health_samples().is_too_full_to_vote(),
                file_system,
                memory: MemoryUsage {
                    full: self.node.is_out_of_memory(),
                    outgrown: revisions.is_some_and(|it| it.is_outgrown),
                    stays_out: self.node.is_fenced_for_memory(),
                    used_bytes: memory::used(),
                    quota_bytes: self.node.memory_gauge().limit(),
                    data_bytes: revisions.map(|it| it.data_bytes),
                    data_limit_bytes: revisions.and_then(|it| it.data_limit_bytes),
                    quota_needed_bytes: revisions.map(|it| it.quota_needed_bytes),
                },
                takes_certificates: self.node.deployment.takes_certificates,
                revisions,
                has_state_timed_out,
            }
        }
    }

    /// Returns the store's statistics, or `None` until the node serves.
    pub(super) async fn store_stats(&self) -> Result<Option<StoreStats>, Error> {
        let state = self.state_if_serving().await?;
        let record_bytes = match &state {
            Some(state) => self.record_size_cache.measure_keys_and_history_bytes(&state.machine).await,
            None => None,
        };
        Ok(state.as_ref().map(|state| (state, &state.machine)).map(|(state, store)| StoreStats {
            current_revision: store.revision(),
            compacted: store.compacted().max(0),
            is_restoring: store.is_restoring(),
            record_bytes,
            history_bytes: store.history_bytes(),
            leases: store.leases().len(),
            data_bytes: store.data_memory_bytes(),
            data_limit_bytes: predicted_data_limit(state),
            cluster_memory_quota_bytes: Mvcc::cluster_memory_quota(state),
            quota_needed_bytes: store.memory_footprint().required_memory_quota(),
            is_outgrown: Mvcc::is_node_short_of_memory(state, self.node.about.node),
            limits: StoreLimits::of_state(state),
        }))
    }

    /// Sets the Prometheus gauges for the store. If the store's statistics (`revisions`) are
    /// `None`, the gauges for revisions, data size and leases keep their previous values.
    fn set_store_gauges(&self, revisions: Option<StoreStats>) {
        let set = |name, value| ::metrics::gauge!(name, "node" => self.node.about.node.to_string()).set(value);
        set("paxos_store_damaged", f64::from(u8::from(self.node.health_samples().read().damage.is_some())));
        set("paxos_memory_full", f64::from(u8::from(self.node.is_out_of_memory())));
        set("paxos_memory_used_bytes", memory::used().map_or(f64::NAN, |bytes| bytes as f64));
        set("paxos_memory_quota_bytes", self.node.memory_gauge().limit() as f64);
        set("paxos_election_timeout_seconds", self.node.timeouts().election.as_secs_f64());
        set("paxos_watches", self.watches.range_watch_count() as f64);
        if let Some(revisions) = revisions {
            set("paxos_revision", revisions.current_revision as f64);
            set("paxos_compacted_revision", revisions.compacted as f64);
            set("paxos_history_bytes", revisions.history_bytes as f64);
            set("paxos_data_bytes", revisions.data_bytes as f64);
            set("paxos_data_limit_bytes", revisions.data_limit_bytes.map_or(f64::INFINITY, |bytes| bytes as f64));
            set("paxos_leases", revisions.leases as f64);
        }
    }

    fn set_quorum_gauges(&self, replica: &Status, voters: &[u64]) {
        let own = self.node.about.node;
        let peers = self.node.health_samples().read().peers;
        let is_heard = |voter: &&u64| **voter == own || peers.iter().any(|peer| peer.node == **voter && !peer.silent);
        let tolerated = match replica.leader {
            _ if self.is_removed_or_fenced() => -1.0,
            None => -1.0,
            Some(_) if replica.role == "leader" => {
                let silent = voters.iter().filter(|voter| !is_heard(voter)).count();
                Configuration::of_voters(voters.len()).may_fail().saturating_sub(silent) as f64
            }
            // A follower cannot know how many voters are up, because it hears only from the leader.
            Some(_) => f64::NAN,
        };
        ::metrics::gauge!("paxos_failures_tolerated", "node" => own.to_string()).set(tolerated);
        ::metrics::gauge!("paxos_voters", "node" => own.to_string()).set(voters.len() as f64);
    }

    /// Returns the metrics of this process in Prometheus's text format, and the additional values
    /// for etcd's metrics.
    pub(crate) async fn metrics(&self, context: &Context<'_>) -> Result<(String, EtcdMetrics), Error> {
        let status = match self.node.deployment.allows_anonymous_metrics {
            true => (self.collect_local_status(false).await)(),
            false => self.status(context, false).await?,
        };
        let keys = if status.has_state_timed_out { None } else { self.count_keys().await };
        let etcd_metrics = self.etcd_metrics(&status, keys);
        let NodeStatus {
            about,
            replica,
            members,
            voters,
            refuses,
            fenced,
            store_bytes,
            file_system,
            revisions,
            has_state_timed_out,
            ..
        } = status;
        gauges::set_node_gauges(about.node, &replica, self.node.queue_lengths(), store_bytes);
        self.set_store_gauges((!has_state_timed_out).then(|| revisions.unwrap_or_default()));
        if let Some(FileSystemInfo { nearly_full, .. }) = file_system {
            ::metrics::gauge!("paxos_disk_nearly_full", "node" => about.node.to_string()).set(u8::from(nearly_full));
        }
        self.set_quorum_gauges(&replica, &voters);
        shared_limits::set_gauges(about.node, &self.shared_limits.measure(revisions.map(|it| it.limits)));
        self.sampler.set_link_gauges(members.keys().copied());
        metrics::report_fenced(about.node, fenced.is_some());
        // Include all peers that this node has ever refused, so that the gauge of a removed peer is
        // reset instead of keeping its last value.
        let peers = members.keys().copied().chain(self.node.deployment.refused_stores.peers_refused_since_start());
        for peer in peers.filter(|peer| *peer != about.node) {
            let is_refused = members.contains_key(&peer) && refuses.iter().any(|(node, _)| *node == peer);
            metrics::report_refused(about.node, peer, is_refused);
        }
        metrics::report_process();
        Ok((self.metrics.render(), etcd_metrics))
    }

    /// Returns the applied state, or `None` until this node has passed the gate.
    async fn state_if_serving(&self) -> Result<Option<AppliedState>, Error> {
        let state = || self.node.applied_state(Instant::now() + APPLIED_STATE_TIMEOUT, 0);
        OptionFuture::from(self.node.has_passed_gate().then(state)).await.transpose()
    }

    async fn count_keys(&self) -> Option<u64> {
        let state = self.state_if_serving().await.ok()??;
        let count = move || state.machine.count(&paxos_store::KeyRange::all()) as u64;
        host::spawn_blocking(count).await.ok()
    }

    fn database_bytes(&self, revisions: Option<StoreStats>) -> u64 {
        let used = self.node.health_samples().disk_space().0.used;
        database_bytes(revisions.and_then(|it| it.record_bytes), used.max(1))
    }

    /// Returns the database size at which new values are refused.
    pub(super) fn quota_bytes(&self, revisions: Option<StoreStats>) -> u64 {
        let limit = self.node.health_samples().disk_space().0.limit;
        let configured = self.node.deployment.serving.quota_bytes.filter(|bytes| *bytes <= limit);
        let disk_quota = configured.unwrap_or(limit - limit / 10);
        // Memory or the file system may run out before the quota is reached. If that is about to
        // happen, report the database size at which writes will be refused, instead of the
        // configured quota.
        let memory_share = revisions.and_then(|it| Some(it.data_bytes as f64 / it.data_limit_bytes?.max(1) as f64));
        let page_share = self.node.health_samples().data_space().live_bytes as f64 / (limit - limit / 10).max(1) as f64;
        let used_fraction =
            if self.is_out_of_disk_or_memory() { 1.0 } else { memory_share.unwrap_or(0.0).max(page_share) };
        if used_fraction < 0.9 {
            return disk_quota;
        }
        disk_quota.min((self.database_bytes(revisions) as f64 / used_fraction) as u64)
    }

    fn etcd_metrics(&self, status: &NodeStatus, keys: Option<u64>) -> EtcdMetrics {
        EtcdMetrics {
            node: status.about.node,
            members: status.members.keys().copied().collect(),
            has_leader: status.replica.leader.is_some() && !self.is_removed_or_fenced(),
            is_learner: self.is_learner(),
            database_bytes: self.database_bytes(status.revisions),
            quota_bytes: self.quota_bytes(status.revisions),
            keys,
            operations: self.node.gauges().operations.totals(),
        }
    }

    /// Returns whether this node is a member that does not vote.
    pub(crate) fn is_learner(&self) -> bool {
        let settings = self.node.cluster_settings().borrow().settings.clone();
        let own = stateright::actor::Id::from(self.node.about.node as usize);
        self.node.settings_or_initial(settings).latest().members.get(&own) == Some(&Role::Learner)
    }

    /// Returns the cluster's ID, if this node knows it.
    pub(crate) fn cluster_id(&self) -> Option<u64> {
        self.node.cluster_id()
    }

    /// Returns whether this node was removed from the cluster, or is fenced (barred from voting and
    /// from serving clients). In both cases it serves no clients until an operator acts.
    pub(crate) fn is_removed_or_fenced(&self) -> bool {
        self.node.is_removed() || self.node.fence_reason().is_some()
    }

    /// Counts a data request that took `time`. `outcome` is the request's label in the metrics.
    pub(crate) fn count_request(&self, outcome: &str, time: Duration) {
        self.sampler.count_request(outcome, time);
    }

    /// Returns the peers that refuse this node because its data directory is not the one that they
    /// expect. Omits peers that were never started in this cluster.
    fn peers_refusing_disk_id(&self) -> Vec<u64> {
        self.node
            .deployment
            .refused_stores
            .peers_refusing_this_node()
            .into_iter()
            .filter(|peer| self.node.was_peer_ever_started(*peer))
            .collect()
    }
}

/// Returns the disk space that the files in `directory` occupy, in bytes, which for a sparse file
/// is less than its length. Returns `None` if the disk does not respond in time.
pub(super) async fn bytes_on_disk(directory: &Path) -> Option<u64> {
    static DISK_USAGE_QUERY_SEMAPHORE: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(1));
    let directory = directory.to_owned();
    query_disk_with_timeout(DISK_USAGE_QUERY_SEMAPHORE.get(), DISK_QUERY_TIMEOUT, move || {
        let files = std::fs::read_dir(directory).ok()?;
        // The blocks depend on the real file system, which must not influence a simulation.
        let bytes = |file: std::fs::Metadata| if host::is_simulated() { file.len() } else { file.blocks() * 512 };
        Some(files.filter_map(|file| file.ok()?.metadata().ok()).map(bytes).sum())
    })
    .await
}

/// The file system of a data directory.
#[derive(Clone, Copy, serde::Serialize)]
pub(crate) struct FileSystemInfo {
    /// Identifies the file system. Nodes that share it report the same ID, until their host
    /// restarts.
    id: u32,
    free_bytes: u64,
    /// Whether the node has little space left to grow into, counting the unused pages of its own
    /// database.
    nearly_full: bool,
}

/// `used_bytes` is the size of the pages that the database uses.
async fn query_file_system_info(directory: &Path, used_bytes: u64) -> Option<FileSystemInfo> {
    static FILE_SYSTEM_QUERY_SEMAPHORE: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(1));
    let directory = directory.to_owned();
    query_disk_with_timeout(FILE_SYSTEM_QUERY_SEMAPHORE.get(), DISK_QUERY_TIMEOUT, move || {
        if let Some(machine) = host::simulated() {
            let id = crc32fast::hash(machine.address().to_string().as_bytes());
            return Some(FileSystemInfo { id, free_bytes: machine.free_disk_bytes(&directory), nearly_full: false });
        }
        let host = paxos_runtime::platform::boot_id()?;
        let device = directory.metadata().ok()?.dev();
        let status = rustix::fs::statvfs(&directory).ok()?;
        let id = crc32fast::hash(format!("{host}{device}").as_bytes());
        let [free_bytes, size] =
            [status.f_bavail, status.f_blocks].map(|blocks| blocks.saturating_mul(status.f_frsize));
        let unused_bytes =
            directory.join(STORE_FILE).metadata().map_or(0, |file| file.len()).saturating_sub(used_bytes);
        let nearly_full = free_bytes.saturating_add(unused_bytes) < NEARLY_FULL_FREE_BYTES.min(size / 5);
        Some(FileSystemInfo { id, free_bytes, nearly_full })
    })
    .await
}

/// Runs `query` on a blocking thread, since the disk may hang. Returns `None` if it does not
/// finish within `time`. The semaphore `permit` lets one call run at a time, so a hung disk blocks
/// at most one thread.
async fn query_disk_with_timeout<T: Send + 'static>(
    permit: &'static Semaphore,
    time: Duration,
    query: impl FnOnce() -> Option<T> + Send + 'static,
) -> Option<T> {
    let answered = async {
        let permit = permit.acquire().await.ok()?;
        let with_permit = move || {
            let _permit = permit;
            query()
        };
        host::spawn_blocking(with_permit).await.ok()?
    };
    timeout(time, answered).await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    #[tokio::test]
    async fn a_disk_that_hangs_holds_up_one_thread_and_no_request() {
        static PERMIT: Semaphore = Semaphore::const_new(1);
        let soon = Duration::from_millis(20);
        let late = Duration::from_secs(20);
        let (resume, resumed) = channel::<()>();
        assert_eq!(query_disk_with_timeout(&PERMIT, soon, move || resumed.recv().ok()).await, None);
        assert_eq!(
            query_disk_with_timeout(&PERMIT, soon, || Some(1)).await,
            None,
            "the first query still holds the permit"
        );
        resume.send(()).expect("the first query is still waiting");
        assert_eq!(query_disk_with_timeout(&PERMIT, late, || Some(2)).await, Some(2));
    }
}
