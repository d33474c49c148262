//! The service's view of the local node: the node's identity, its deployment options, and the state
//! that its event loop publishes.

use super::admission::AdmissionControl;
use super::reads::ReadQueue;
use crate::service::request::{StoreOptions, WATCH_PROGRESS};
use parking_lot::Mutex;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::settings::Settings;
use paxos_machine::store::StoreGauges;
use paxos_runtime::StoredOf;
use paxos_runtime::cluster::removal::is_credible;
use paxos_runtime::cluster::{Member, Members};
use paxos_runtime::machine::PermissionsRecord;
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::MemoryPressure;
use paxos_runtime::node::health_samples::HealthSamples;
use paxos_runtime::node::{Common, NodeHandle, Status, Timeouts};
use paxos_runtime::options::{CertificateLogin, Options, ServingOptions, TlsMode};
use paxos_runtime::running::Running;
use paxos_runtime::tls::Tls;
use paxos_runtime::transport::peer_disk_ids::PeerDiskIds;
use paxos_runtime::transport::{AddressBook, DiskRefusals, PeerVersions};
use paxos_store::delegation::ForwardedLeaseRenewals;
use paxos_store::{Mvcc, Reply, RequestLimits, Revision};
use stateright::actor::Id;
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot, watch};

/// The part of a node's status that stays the same while it runs.
#[derive(Clone, Debug)]
pub struct About {
    /// The node's number.
    pub node: u64,
    /// The name of the node's cluster.
    pub cluster: String,
    /// The disk ID, which identifies the node's data directory.
    pub store: String,
    /// The addresses of all members in the configuration file, this node included. The index is the
    /// member's number.
    pub members: Vec<Member>,
    /// The node's data directory.
    pub data: PathBuf,
    /// When the node started.
    pub started: Instant,
}

/// The parts of a running node that are outside its event loop: peer connections, certificates and
/// options.
pub(crate) struct NodeEnvironment {
    /// Tracks the peer connections that were refused because a node came with an unexpected data
    /// directory (disk ID), whether this node or the peer refused.
    pub(crate) refused_stores: Arc<DiskRefusals>,
    /// The software versions that the peers have reported.
    pub(crate) versions: Arc<PeerVersions>,
    /// The peers' addresses and disk IDs, which a handshake with a peer needs.
    pub(crate) transport: Option<(Arc<AddressBook>, Arc<PeerDiskIds>)>,
    /// The node's certificates, if it uses TLS.
    pub(crate) tls: Option<Arc<Tls>>,
    /// The certificates for peer connections, if they differ from `tls`.
    pub(crate) peer_tls: Option<Arc<Tls>>,
    /// Whether both peers and clients must use TLS.
    pub(crate) requires_tls: bool,
    /// Whether every client must present a certificate.
    pub(crate) demands_certificates: bool,
    /// Whether any client that can connect may read the metrics and the alarms, as in etcd.
    pub(crate) allows_anonymous_metrics: bool,
    pub(crate) serving: ServingOptions,
    /// The settings in the node's configuration file.
    pub(crate) file: Arc<Settings>,
    /// Whether users can authenticate with certificates at this node.
    pub(crate) takes_certificates: bool,
    /// Whether other hosts can reach any of this node's ports.
    pub(crate) is_exposed: bool,
    /// Whether the node refuses strangers even while permissions are not enforced.
    pub(crate) is_closed: bool,
    /// The interval between progress notifications, for watches that request them.
    pub(crate) progress_interval: Duration,
    pub(crate) store: StoreOptions,
}

/// Describes a node loop that runs on its own, without peer connections or TLS.
#[cfg(test)]
impl Default for NodeEnvironment {
    fn default() -> NodeEnvironment {
        NodeEnvironment {
            refused_stores: Arc::default(),
            versions: Arc::default(),
            transport: None,
            tls: None,
            peer_tls: None,
            requires_tls: false,
            demands_certificates: false,
            allows_anonymous_metrics: false,
            serving: ServingOptions::default(),
            file: Arc::new(Settings::of_file(&Configuration::of_voters(1), &Default::default())),
            takes_certificates: false,
            is_exposed: false,
            is_closed: false,
            progress_interval: WATCH_PROGRESS,
            store: StoreOptions::default(),
        }
    }
}

impl NodeEnvironment {
    /// Whether the node or its TLS refuses strangers, even while permissions are not enforced.
    pub(crate) fn is_guarded(&self) -> bool {
        self.is_closed || self.demands_certificates
    }

    /// Returns the deployment of a node that was started with `config`.
    pub(crate) fn from_running(
        running: &Running<Mvcc>,
        config: &Options,
        store: &StoreOptions,
        is_exposed: bool,
    ) -> NodeEnvironment {
        let tls = config.tls.as_ref();
        let serving = config.serving.clone();
        let takes_certificates = serving.tls.login != CertificateLogin::Off
            && tls.is_some_and(|tls| tls.clients != TlsMode::Off && tls.client_ca.is_some());
        let is_closed = is_exposed && config.is_closed_beyond_loopback();
        NodeEnvironment {
            refused_stores: running.peer_disk_ids.refused.clone(),
            versions: running.peer_disk_ids.versions.clone(),
            transport: Some((running.book.clone(), running.peer_disk_ids.clone())),
            tls: running.tls.clone(),
            peer_tls: running.peer_tls.clone(),
            requires_tls: config.requires_tls(),
            demands_certificates: config.demands_certificates(),
            allows_anonymous_metrics: serving.is_like_etcd || config.demands_certificates(),
            serving,
            file: running.settings.clone(),
            takes_certificates,
            is_exposed,
            is_closed,
            progress_interval: store.watch_progress.unwrap_or(WATCH_PROGRESS),
            store: store.clone(),
        }
    }
}

/// The renewals that this node has delegated to the leader.
pub(super) struct Delegations {
    pub(super) waiting: Mutex<ForwardedLeaseRenewals<oneshot::Sender<Option<Reply>>>>,
    /// The number of slots that the leader had applied when it last answered one.
    pub(super) leader_applied: AtomicU64,
}

/// The service's access to the local node. Its methods check no permissions, so the API handlers
/// must call the service instead of using this type directly.
pub(crate) struct Node {
    pub(super) handle: NodeHandle<Mvcc>,
    status: watch::Receiver<Status>,
    common: watch::Receiver<Common>,
    permissions: watch::Receiver<Option<PermissionsRecord>>,
    health_samples: Arc<HealthSamples>,
    /// Notified of each request that is queued for the node loop.
    pub(super) queued: Notify,
    /// The number of requests that were submitted since the node loop last answered a request.
    pub(super) submitted_since_answer: AtomicUsize,
    /// Whether requests are arriving one at a time: exactly one request was submitted between the
    /// node loop's last two answers.
    pub(super) was_last_request_alone: AtomicBool,
    /// Limits how many requests are in the node loop at once.
    pub(crate) admission: AdmissionControl,
    /// The reads that wait until this node has confirmed that its state is recent enough (a read
    /// barrier). There is one queue for each [`Consistency`](paxos_runtime::node::Consistency).
    pub(super) reads: [Mutex<ReadQueue>; 2],
    /// Whether this node was started with an etcd snapshot to bootstrap from, and has not yet seen
    /// the cluster finish restoring that snapshot.
    pub(super) awaits_initial_snapshot: AtomicBool,
    /// Whether a linearizable read has succeeded since this node started.
    pub(super) has_caught_up: AtomicBool,
    pub(super) delegations: Delegations,
    pub(crate) about: Arc<About>,
    pub(crate) deployment: NodeEnvironment,
    /// The members with their addresses.
    pub(crate) members: Members,
    /// Becomes true when the node is asked to stop.
    pub(crate) stop: watch::Receiver<bool>,
}

impl Node {
    pub(crate) fn memory_gauge(&self) -> Gauge {
        self.handle.memory
    }

    /// Returns whether the node is fenced, that is, neither votes nor serves clients, because it
    /// has too little memory.
    pub(crate) fn is_fenced_for_memory(&self) -> bool {
        self.handle.is_fenced_for_memory()
    }

    pub(crate) fn new(
        handle: NodeHandle<Mvcc>,
        about: About,
        deployment: NodeEnvironment,
        stop: watch::Receiver<bool>,
    ) -> Node {
        let members = Members::new(&about.members, &handle);
        let admission = AdmissionControl::new(handle.memory);
        let awaits_initial_snapshot = deployment.serving.seed.is_some().into();
        Node {
            status: handle.status(),
            common: handle.common(),
            permissions: handle.permissions(),
            health_samples: handle.health_samples(),
            handle,
            queued: Default::default(),
            submitted_since_answer: Default::default(),
            was_last_request_alone: Default::default(),
            admission,
            reads: Default::default(),
            awaits_initial_snapshot,
            has_caught_up: Default::default(),
            delegations: Delegations {
                waiting: ForwardedLeaseRenewals::new(rand::random()).into(),
                leader_applied: 0.into(),
            },
            about: Arc::new(about),
            deployment,
            members,
            stop,
        }
    }

    /// Returns the status that the node loop publishes.
    pub(crate) fn status(&self) -> &watch::Receiver<Status> {
        &self.status
    }

    /// Returns the revision that this node has applied, without waiting.
    pub(crate) fn applied_revision(&self) -> Revision {
        self.handle.applied_revision()
    }

    /// Like [`Node::applied_revision`], but returns `None` if the node has not caught up since its
    /// start, because its state may then be of any age.
    pub(crate) fn revision_if_caught_up(&self) -> Option<Revision> {
        self.has_caught_up.load(Ordering::Acquire).then(|| self.applied_revision())
    }

    /// Returns the cluster's settings, as this node has applied them.
    pub(crate) fn cluster_settings(&self) -> &watch::Receiver<Common> {
        &self.common
    }

    /// Returns the permissions in the applied state: see [`NodeHandle::permissions`].
    ///
    /// [`NodeHandle::permissions`]: paxos_runtime::node::NodeHandle::permissions
    pub(crate) fn permissions(&self) -> &watch::Receiver<Option<PermissionsRecord>> {
        &self.permissions
    }

    pub(crate) fn health_samples(&self) -> &Arc<HealthSamples> {
        &self.health_samples
    }

    /// Returns what the node loop reports about the applied store.
    pub(crate) fn gauges(&self) -> &StoreGauges {
        &self.handle.gauges
    }

    /// Returns the timeouts that are currently in effect.
    pub(crate) fn timeouts(&self) -> Timeouts {
        self.health_samples.timeouts()
    }

    /// Returns this node's limits on the size of a request.
    pub(crate) fn request_limits(&self) -> RequestLimits {
        let settings = self.gauges().constraints().limits;
        self.deployment.store.own_limits.effective_limits(settings.unwrap_or_default())
    }

    /// Returns whether this node refuses new values because it is out of memory.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.health_samples().request_constraints().lacks_memory
            || self.memory_gauge().pressure() == MemoryPressure::Exhausted
    }

    /// Returns the name and the length of each input queue of the node loop.
    pub(crate) fn queue_lengths(&self) -> [(&'static str, usize); 2] {
        self.handle.queued()
    }

    /// Returns whether this node was removed from the cluster, according to its own log or to a
    /// trusted report from a peer.
    pub(crate) fn is_removed(&self) -> bool {
        let handle = &self.handle;
        let NodeEnvironment { refused_stores, versions, .. } = &self.deployment;
        handle.is_removed() || (*refused_stores.removed().borrow() && is_credible(handle, versions))
    }

    /// Returns why this node is fenced, that is, neither votes nor serves clients. Returns `None`
    /// if it is not fenced.
    pub(crate) fn fence_reason(&self) -> Option<Arc<str>> {
        self.handle.fenced()
    }

    /// If this node is the leader, transfers the leadership to node `to`, or to any other voter if
    /// `to` is `None`.
    pub(crate) fn transfer_leadership(&self, to: Option<Id>) {
        self.handle.hand_over(to);
    }

    /// Returns the replica's durable state, which includes its votes, or `None` if the node loop
    /// does not give it. The result shares its memory with the replica's state.
    pub(crate) async fn durable_state(&self) -> Option<StoredOf<Mvcc>> {
        let (sender, receiver) = oneshot::channel();
        self.handle.inspect(move |state, _| {
            // With the saved snapshot, a reader would apply the log again, into new memory.
            let durable = Durable { snapshot: state.executor.clone(), ..Durable::clone(&state.durable) };
            let _ = sender.send(Arc::new(durable));
        });
        receiver.await.ok()
    }

    /// Returns `in_log`, the replicated settings. Until this node has applied any, returns
    /// settings with the members that it was started with.
    pub(crate) fn settings_or_initial(&self, in_log: Option<Arc<Settings>>) -> Arc<Settings> {
        in_log.unwrap_or_else(|| {
            let voters = Configuration::of_voters(self.about.members.len());
            Arc::new(Settings { level: 0, ..Settings::of_file(&voters, &Default::default()) })
        })
    }

    /// Returns the cluster ID, or `None` until this node has applied the cluster's first entry.
    pub(crate) fn cluster_id(&self) -> Option<u64> {
        self.common.borrow().settings.as_ref().map(|settings| settings.cluster_id)
    }

    /// Whether the log has the disk ID of `peer`. True until this node has applied any settings.
    pub(crate) fn was_peer_ever_started(&self, peer: u64) -> bool {
        self.common.borrow().settings.as_ref().is_none_or(|settings| {
            settings.registration((peer as usize).into()).is_some_and(|registration| !registration.store.is_empty())
        })
    }
}
