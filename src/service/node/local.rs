//! The local node: who it is, how it is deployed, and what its loop says about it.

use super::link::Link;
use super::reads::Reads;
use super::turns::Turns;
use paxos_model::mvcc::RequestLimits;
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::settings::Settings;
use paxos_runtime::cluster::{Member, Members};
use paxos_runtime::machine::{Hosted, PermissionsRecord};
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::Pressure;
use paxos_runtime::node::vitals::Vitals;
use paxos_runtime::node::{Common, Status, Timeouts};
use paxos_runtime::options::{CertificateLogin, Options, OwnLimits, Port, Serving, TlsMode, WATCH_PROGRESS};
use paxos_runtime::running::Running;
use paxos_runtime::tls::Tls;
use paxos_runtime::transport::pins::Pins;
use paxos_runtime::transport::{AddressBook, PeerVersions, RefusedStores};
use stateright::actor::Id;
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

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

/// What a whole node has beside its loop: peers, certificates and a configuration file.
pub(crate) struct Deployment {
    /// The data directories that this node refuses, and the peers that refuse its own.
    pub(crate) refused_stores: Arc<RefusedStores>,
    /// What the peers have said about their versions.
    pub(crate) versions: Arc<PeerVersions>,
    /// What this node needs for a handshake with a peer.
    pub(crate) transport: Option<(Arc<AddressBook>, Arc<Pins>)>,
    /// The node's certificates, if it uses TLS.
    pub(crate) tls: Option<Arc<Tls>>,
    /// Those for peers, if they are others.
    pub(crate) peer_tls: Option<Arc<Tls>>,
    /// Whether neither peers nor clients can connect without TLS.
    pub(crate) requires_tls: bool,
    /// Whether every client has a certificate.
    pub(crate) demands_certificates: bool,
    /// Whether whoever connects may read the metrics and the alarms, as in etcd.
    pub(crate) has_open_metrics: bool,
    pub(crate) serving: Serving,
    /// The settings in the node's configuration file.
    pub(crate) file: Arc<Settings>,
    /// Whether callers are authorized once the cluster has users.
    pub(crate) authorizes: bool,
    /// Whether users can authenticate with certificates at this node.
    pub(crate) takes_certificates: bool,
    /// Whether other hosts can reach one of its ports.
    pub(crate) is_exposed: bool,
    /// How often a watch that asks for it is told its progress.
    pub(crate) progress_interval: Duration,
    /// The limits of requests that this node was started with.
    pub(crate) own_limits: OwnLimits,
}

/// A node loop alone.
impl Default for Deployment {
    fn default() -> Deployment {
        Deployment {
            refused_stores: Arc::default(),
            versions: Arc::default(),
            transport: None,
            tls: None,
            peer_tls: None,
            requires_tls: false,
            demands_certificates: false,
            has_open_metrics: false,
            serving: Serving::default(),
            file: Arc::new(Settings::of_file(&Configuration::of_voters(1), &Default::default())),
            authorizes: false,
            takes_certificates: false,
            is_exposed: false,
            progress_interval: WATCH_PROGRESS,
            own_limits: OwnLimits::default(),
        }
    }
}

impl Deployment {
    /// The deployment of a node that was started with `config`.
    pub(crate) fn of<M: Hosted>(running: &Running<M>, config: &Options, is_exposed: bool) -> Deployment {
        let tls = config.tls.as_ref();
        let serving = config.serving.clone();
        let takes_certificates = serving.tls.login != CertificateLogin::Off
            && tls.is_some_and(|tls| tls.clients != TlsMode::Off && tls.client_ca.is_some());
        Deployment {
            refused_stores: running.pins.refused.clone(),
            versions: running.pins.versions.clone(),
            transport: Some((running.book.clone(), running.pins.clone())),
            tls: running.tls.clone(),
            peer_tls: running.peer_tls.clone(),
            requires_tls: config.requires_tls(),
            demands_certificates: serving.tls.requires_client_certificate
                && !serving.ports.iter().any(Port::serves_keys_without_tls),
            has_open_metrics: serving.is_like_etcd || serving.tls.requires_client_certificate,
            serving,
            file: running.settings.clone(),
            authorizes: true,
            takes_certificates,
            is_exposed,
            progress_interval: config.watch_progress,
            own_limits: config.own_limits,
        }
    }
}

/// The node below the service. It authorizes nobody, so no API may reach it.
pub(crate) struct Node {
    pub(super) link: Link,
    /// Notified of each request that is queued for the node loop.
    pub(super) queued: Notify,
    /// The requests since the last answer, and whether that one followed a single request.
    pub(super) submitted: AtomicUsize,
    pub(super) was_alone: AtomicBool,
    pub(crate) turns: Turns,
    /// By their consistency.
    pub(super) reads: [Mutex<Reads>; 2],
    /// Whether this node has a snapshot that the cluster may not have restored yet.
    pub(super) awaits_seed: AtomicBool,
    pub(crate) about: Arc<About>,
    pub(crate) deployment: Deployment,
    /// The members with their addresses.
    pub(crate) members: Members,
    /// True once the node is to stop.
    pub(crate) stop: watch::Receiver<bool>,
}

impl Node {
    pub(crate) fn memory(&self) -> Gauge {
        self.link.handle.memory()
    }

    /// Whether the node is fenced for lack of memory.
    pub(crate) fn stays_out(&self) -> bool {
        self.link.handle.stays_out()
    }

    pub(crate) fn new(link: Link, about: About, deployment: Deployment, stop: watch::Receiver<bool>) -> Node {
        let members = link.handle.members(&about.members);
        let turns = Turns::new(link.handle.memory());
        let (queued, submitted, was_alone, reads) = Default::default();
        let awaits_seed = deployment.serving.seed.is_some().into();
        Node {
            link,
            queued,
            submitted,
            was_alone,
            turns,
            reads,
            awaits_seed,
            about: Arc::new(about),
            deployment,
            members,
            stop,
        }
    }

    /// What the node reports about itself.
    pub(crate) fn status(&self) -> &watch::Receiver<Status> {
        &self.link.status
    }

    /// The cluster's settings, as this node has applied them.
    pub(crate) fn common(&self) -> &watch::Receiver<Common> {
        &self.link.common
    }

    /// The permissions of the applied state: see [`NodeHandle::permissions`].
    ///
    /// [`NodeHandle::permissions`]: paxos_runtime::node::NodeHandle::permissions
    pub(crate) fn permissions(&self) -> &watch::Receiver<Option<PermissionsRecord>> {
        &self.link.permissions
    }

    pub(crate) fn vitals(&self) -> &Arc<Vitals> {
        &self.link.vitals
    }

    /// The timeouts in force.
    pub(crate) fn timeouts(&self) -> Timeouts {
        self.link.vitals.timeouts()
    }

    /// How large a request may be at this node. `None` means the fixed limits of feature level 2.
    pub(crate) fn request_limits(&self) -> Option<RequestLimits> {
        self.vitals().request_constraints().limits.map(|settings| self.deployment.own_limits.over(settings))
    }

    /// Whether this node refuses values for want of memory.
    pub(crate) fn lacks_memory(&self) -> bool {
        self.vitals().request_constraints().lacks_memory || self.memory().pressure() == Pressure::Exhausted
    }

    /// The highest feature level that this node supports.
    pub(crate) fn highest_level(&self) -> u32 {
        self.link.highest_level
    }

    /// The number of inputs that wait for the loop, by their source.
    pub(crate) fn queued(&self) -> [(&'static str, usize); 2] {
        self.link.handle.queued()
    }

    /// Whether this node was removed from the cluster, as far as it or its peers know.
    pub(crate) fn is_removed(&self) -> bool {
        let handle = &self.link.handle;
        let Deployment { refused_stores, versions, .. } = &self.deployment;
        handle.is_removed() || (*refused_stores.removed().borrow() && handle.believes_removal(versions))
    }

    /// Why this node neither votes nor serves.
    pub(crate) fn fenced(&self) -> Option<Arc<str>> {
        self.link.handle.fenced()
    }

    /// Asks this node, if it leads, to hand over to node `to`, or to any other voter.
    pub(crate) fn hand_over(&self, to: Option<Id>) {
        self.link.handle.hand_over(to);
    }
}
