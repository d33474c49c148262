//! Starts and stops the parts of a node that are independent of its state machine: the store, the
//! node loop, peer connections and background tasks.
//!
//! Serving clients is left to the caller.

use crate::addresses::Listeners;
use crate::cluster::Member;
use crate::cluster::level;
use crate::cluster::maintenance;
use crate::cluster::replacement;
use crate::cluster::scrubbing::ScrubThread;
use crate::cluster::{Members, promote, register, removal, repair, slow_disk};
use crate::errors::Failure;
use crate::host::{self, DatagramSocket};
use crate::identity::advice::{Advice, Remedy};
use crate::identity::peer_disk_ids::PeerDiskIds;
use crate::machine::RuntimeMachine;
use crate::node::health::differing_state;
use crate::node::health_samples::HealthMeasurements;
use crate::node::task_thread::TaskThread;
use crate::node::thread::Thread;
use crate::node::{self, NodeHandle, ParticipationStatus, Peers, Settings, Status};
use crate::options::{Options, TlsMode};
use crate::storage::disk::DiskStore;
use crate::storage::{Store, refuse_network};
use crate::telemetry::trace::Trace;
use crate::tls::{self, Tls};
use crate::transport::{self, AddressBook, Network, OwnNodeProperties, PeerRoster, tcp, udp};
use crate::wire::codec::{HandshakeHeader, PROTOCOL};
use crate::wire::versions::state_digest_kind;
use paxos_consensus::identity::Opened;
use paxos_consensus::identity::Position;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::registration::{Promotion, Registration};
use paxos_consensus::replica::settings::Settings as CommonSettings;
use stateright::actor::Id;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle as Task;
use tokio::time::timeout;
use tracing::Instrument;

/// The minimum time that a stopping leader waits for another node to take over.
const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_millis(200);
/// How long the node loop may take to finish its last commit and to close the store.
const STORE_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stopping node waits until its peers' positions are saved. The disk may hang.
const POSITIONS_SAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The capacity of each input queue of the node loop: peer messages and client requests.
const INPUT_QUEUE_CAPACITY: usize = 16 * 1024;

/// Identifies a node and its cluster.
pub struct NodeIdentity {
    /// The node's number.
    pub number: u64,
    /// The members listed in the configuration file. Empty if the node joins an existing cluster.
    pub file: Vec<Member>,
    /// The ID of the cluster that the node joins, or 0 if that is not known.
    pub cluster_id: u64,
}

/// Opens the data directory of node `number`: its database, and the files that hold its peers' disk
/// IDs. `joins` is true if the node joins an existing cluster. Such a node takes the list of
/// members from the log instead of from `config`.
pub fn open_data_directory<M: RuntimeMachine>(
    config: &Options,
    index: usize,
    number: u64,
    joins: bool,
    allow_network_disk: bool,
    advice: &dyn Advice,
) -> Result<(DiskStore<M>, PeerDiskIds), Failure> {
    let data = &config.nodes[index].data;
    let open = || {
        differing_state::check_no_state_differs_marker(data)?;
        refuse_network(data, allow_network_disk)?;
        let bytes_max = config.store_max_mib << 20;
        repair::finish_pending_repair::<M>(config, index, number, joins)?;
        let store =
            DiskStore::open_with_options(data, &config.cluster_of::<M>(), number, bytes_max, config.storage_options());
        let mut store = store?;
        let is_store_used = store.is_used()?;
        let is_first_start = !joins && level::mark_store_if_first_start(&mut store, data)?;
        let nodes = config.nodes.len();
        let (peer_disk_ids, is_edited) = match joins {
            true => (PeerDiskIds::load_from_directory(Some(data), 0, is_store_used, true)?, false),
            false => match PeerDiskIds::load_from_directory(
                Some(data),
                nodes as u64,
                is_store_used && !is_first_start,
                false,
            ) {
                // The cluster size saved in the data directory may differ from the number of nodes
                // in the configuration file, because that file was edited. Tolerate this if the log
                // already defines the membership.
                Err(_) if store.names_members()? => {
                    (PeerDiskIds::load_from_directory(Some(data), 0, is_store_used, true)?, true)
                }
                peer_disk_ids => (peer_disk_ids?, false),
            },
        };
        let stored = store.load_for_startup_checks()?;
        peer_disk_ids.bind_to_store(number, store.identity().store, Opened::of(&stored, joins))?;
        if is_edited && !peer_disk_ids.knows_at_least_half_of_disk_ids(nodes) {
            return Err(format!(
                "the configuration has {nodes} nodes, and this node has never met most of them: the members of a \
                cluster cannot be changed by editing its configuration. Restore the original list of nodes, and add \
                new members with `{}`",
                advice.remedy(Remedy::AddMember)
            )
            .into());
        }
        Ok::<_, Failure>((store, peer_disk_ids))
    };
    let context = advice.data_directory(config, index, number);
    open().map_err(|failure| failure.context(context))
}

/// The sockets on which a node receives messages from its peers.
pub struct PeerSockets {
    /// The TCP listeners.
    pub listeners: Listeners,
    /// The UDP sockets.
    pub datagrams: Vec<Arc<UdpSocket>>,
}

/// A node that has been started. Holds the handles with which to use the node and to stop it.
pub struct Running<M: RuntimeMachine> {
    /// The handle to the node loop.
    pub node: NodeHandle<M>,
    /// The members with their addresses.
    pub members: Members,
    /// The address book for peer connections: the peers' addresses, and the handshake message that
    /// this node sends to them.
    pub book: Arc<AddressBook>,
    /// What the node knows about the disk IDs and versions of its peers.
    pub peer_disk_ids: Arc<PeerDiskIds>,
    /// The node's certificates, if it uses TLS.
    pub tls: Option<Arc<Tls>>,
    /// The certificates for connections between nodes, if they are configured separately from the
    /// certificates in `tls`.
    pub peer_tls: Option<Arc<Tls>>,
    /// The settings in the configuration file.
    pub settings: Arc<CommonSettings>,
    /// Receives the result of the node loop when its thread ends.
    ended: oneshot::Receiver<Result<(), Failure>>,
    /// The result of the node loop, once it has been received from the channel `ended`.
    result: Option<Result<(), Failure>>,

    /// The tasks that receive peer messages, and the maintenance tasks.
    background: Vec<Task<()>>,
    scrubbing: Option<ScrubThread>,
    peer_thread: TaskThread,
}

impl<M: RuntimeMachine> Running<M> {
    /// Starts a node from the state in `store`, with the options in `config.nodes[index]`.
    pub fn launch(
        config: &Options,
        index: usize,
        identity: NodeIdentity,
        mut store: Box<dyn Store<M>>,
        mut peer_disk_ids: PeerDiskIds,
        PeerSockets { listeners, datagrams }: PeerSockets,
        trace: Option<Trace<M>>,
    ) -> Result<Running<M>, Failure> {
        let NodeIdentity { number, file, cluster_id } = identity;
        let store_id = store.identity().store;
        // A scrub blocks its thread for long, which a simulation cannot do.
        let scrub = store.scrub().filter(|_| !host::is_simulated());
        let own = &config.nodes[index];
        let serving = config.serving.clone();
        if serving.tls.requires_client_certificate && config.tls.is_none() {
            return Err(Failure::Other("--client-cert-auth needs the option `tls`, with `client_ca`".into()));
        }
        let open = |options, rules| tls::open(config, options, rules, number, &own.rpc).map(Arc::new);
        let tls = config.tls.as_ref().map(|options| open(options, serving.tls.clone())).transpose()?;
        let peer_tls = serving.peer_tls.as_ref().map(|(options, rules)| open(options, rules.clone())).transpose()?;
        peer_disk_ids.is_restored = serving.seed.is_some();
        peer_disk_ids.bootstraps_with_majority = serving.bootstraps_with_majority;
        peer_disk_ids.source = serving.peer_source;
        peer_disk_ids.tls = peer_tls.clone().or(tls.clone());
        let hello = HandshakeHeader {
            protocol: PROTOCOL,
            cluster: config.cluster_of::<M>(),
            nodes: file.len() as u64,
            from: number,
            to: number,
            store: store_id,
        };
        let other_members =
            (0..).zip(&file).filter(|(node, _)| *node != number && !serving.outdated_peers.contains(node));
        let member_addresses = other_members.map(|(node, member)| (node, member.rpc.clone()));
        // `stays_out` is set if the node's data did not fit into memory. The node then runs on an
        // empty placeholder store. Give it no peer addresses, so that no peer ever sees that store.
        let stays_out = config.stays_out;
        let addresses = member_addresses.chain(config.details(index).peers).filter(|_| !stays_out).collect();
        peer_disk_ids.roster = PeerRoster::new(OwnNodeProperties {
            joins: file.is_empty(),
            follows_log: true,
            number,
            address: own.rpc.clone(),
            snapshot_every_max: config.snapshot_interval_slots_max(),
            peer_hosts: config.peer_hosts.clone(),
            founders: serving.initial_members_digest,
            leaves_address_to_operator: serving.is_like_etcd,
        });
        peer_disk_ids
            .versions
            .update_capabilities(number, |it| it.snapshot_every_max = Some(config.snapshot_interval_slots_max()));
        peer_disk_ids.versions.update_capabilities(number, |it| it.digests = state_digest_kind::<M>());
        peer_disk_ids.versions.set_supported_feature_level(M::highest_level());
        // Load the store before `record_node_start` records this start of the node. A start on a
        // damaged store must not be recorded, because peers verify a store by comparing its
        // recorded starts with the starts that they have seen.
        let stored = store.load()?;
        peer_disk_ids.record_node_start(number, store_id, cluster_id);
        if let Some(stored) = &stored {
            peer_disk_ids.end_earlier_runs(Position::of(stored));
        }
        let book = Arc::new(AddressBook { me: hello, addresses });
        let peer_disk_ids = Arc::new(peer_disk_ids);
        let transport_kind = own.transport.unwrap_or(config.transport);
        let peer_thread = TaskThread::start("peers")?;
        let datagrams = match host::simulated() {
            // `NodeSockets` holds only real UDP sockets.
            Some(host) => {
                listeners.local_addr().and_then(|at| Ok(vec![DatagramSocket::Simulated(host.bind_udp(at.port())?)]))
            }
            None => datagrams.iter().map(|socket| peer_thread.register_socket(socket)).collect(),
        };
        let datagrams = datagrams.map_err(|error| format!("cannot listen for UDP datagrams from peers: {error}"))?;
        let queues = peer_thread.enter(|| {
            [
                tcp::start_peer_queues(&book, &peer_disk_ids, config.memory),
                udp::start_peer_queues(&book, udp::UdpSockets(datagrams.clone()), config.memory),
            ]
        });
        let [tcp_queues, udp_queues] = queues.clone();
        let network = Network::new(transport_kind, tcp_queues, udp_queues);
        let peers: Arc<dyn Peers<M>> = Arc::new(network);
        let configuration = Configuration::of_voters(file.len());
        let configured = config.replica_options();
        let options = config.memory.cap_replica_options(&configured);
        let file_settings = Arc::new(CommonSettings::of_file(&configuration, &options));
        let id = Id::from(number as usize);
        let settings = Settings { id, configuration, options, inputs_max: INPUT_QUEUE_CAPACITY };
        let admission = if stays_out {
            watch::channel(ParticipationStatus::for_insufficient_memory()).1
        } else {
            peer_disk_ids.admission.subscribe()
        };
        let (node, thread) = node::spawn_node_threads(
            settings,
            Some(configured),
            node::NodeIo { store, stored, peers, trace },
            admission,
            config,
            peer_disk_ids.refused.advice(number).remedy(Remedy::ShowSettings),
        )?;
        peer_disk_ids.subscribe_to_replica_view(node.view.clone());
        peer_disk_ids.timeouts.set_source(node.health_samples());
        let remedy = peer_disk_ids.refused.advice(number).remedy(Remedy::RepairFiles);
        let scrubbing =
            scrub.map(|scrub| ScrubThread::start(scrub, node.health_samples(), number, remedy)).transpose()?;
        let members = Members::new(&file, &node);
        // The client address that this node publishes to the cluster through the log. The address
        // is empty if the state machine has no HTTP API.
        let http = file.get(index).map_or(&own.store, |member| &member.store);
        let registration = Registration {
            rpc: own.rpc.as_str().into(),
            http: http.as_str().into(),
            store: store_id.to_string().into(),
            promotion: Promotion::default(),
        };
        let refused = peer_disk_ids.refused.clone();
        let node_for_counting = node.clone();
        let mut background = vec![
            spawn_in_current_span(async move {
                refused.other_clusters.serve_data_summary_requests(node_for_counting).await
            }),
            spawn_in_current_span(transport::keep_identity_record_updated(peer_disk_ids.clone())),
            spawn_in_current_span(register::register_own_node(node.clone(), id, registration, peer_disk_ids.clone())),
            spawn_in_current_span(promote::run_learner_promotion(node.clone(), book.clone(), peer_disk_ids.clone())),
            spawn_in_current_span(removal::interrupt_requests_on_removal(
                node.clone(),
                peer_disk_ids.versions.clone(),
                peer_disk_ids.refused.removed(),
            )),
            spawn_in_current_span(replacement::run_replacement_disk_admission(peer_disk_ids.clone(), node.clone())),
            spawn_in_current_span(repair::serve_repair_requests(peer_disk_ids.clone(), node.clone())),
            spawn_in_current_span(config.memory.poll_cgroup_limit()),
            spawn_in_current_span(slow_disk::run_slow_disk_monitor(node.clone(), number)),
            spawn_in_current_span(maintenance::run(node.clone(), config.limits())),
        ];
        if !stays_out {
            let raise =
                level::raise_to_lowest_level(node.clone(), peer_disk_ids.versions.clone(), file_settings.clone());
            background.push(spawn_in_current_span(raise));
            let follow_cluster_settings = transport::follow_cluster_settings(
                book.clone(),
                peer_disk_ids.clone(),
                queues,
                node.clone(),
                serving.named_peers,
            );
            background.push(peer_thread.spawn(follow_cluster_settings));
            background.push(peer_thread.spawn(tcp::listen(
                listeners,
                book.clone(),
                peer_disk_ids.clone(),
                node.clone(),
            )));
        }
        background
            .extend(tls.iter().chain(&peer_tls).map(|tls| spawn_in_current_span(tls::reload_on_change(tls.clone()))));
        if config.raise_level_after_ms > 0 {
            let delay = Duration::from_millis(config.raise_level_after_ms);
            background.push(spawn_in_current_span(level::run_feature_level_upgrades(
                node.clone(),
                peer_disk_ids.versions.clone(),
                number,
                file_settings.clone(),
                delay,
            )));
        }
        let accepts_datagrams = peer_disk_ids.tls.as_ref().is_none_or(|tls| tls.peer_tls_mode() != TlsMode::Required);
        for socket in datagrams.into_iter().filter(|_| accepts_datagrams && !stays_out) {
            background.push(peer_thread.spawn(udp::receive_datagrams(
                socket,
                book.clone(),
                peer_disk_ids.clone(),
                node.clone(),
            )));
        }
        let ended = watch_node_thread_exit(thread, node.status(), own.data.clone()).inspect_err(|_| {
            // Otherwise the node would keep its store open after a failed start.
            background.iter().for_each(|task| task.abort());
            node.stop();
        })?;
        Ok(Running {
            node,
            members,
            book,
            peer_disk_ids,
            tls,
            peer_tls,
            settings: file_settings,
            ended,
            result: None,
            background,
            scrubbing,
            peer_thread,
        })
    }

    /// Runs `task` until the node stops.
    pub fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.background.push(spawn_in_current_span(task));
    }

    /// Waits for the node loop to end, and returns its result.
    async fn wait_for_result(&mut self) -> Result<(), Failure> {
        if self.result.is_none() {
            let ended = (&mut self.ended).await;
            self.result =
                Some(ended.unwrap_or_else(|_| {
                    Err("the node's thread ended without reporting why it stopped".to_owned().into())
                }));
            self.scrubbing.iter().for_each(ScrubThread::evict_damaged_files_from_cache);
        }
        self.result.clone().unwrap_or(Ok(()))
    }

    /// Waits until the node stops with a fatal error, and returns the reason.
    pub async fn failure(&mut self) -> Failure {
        let mut failure = self
            .wait_for_result()
            .await
            .err()
            .unwrap_or_else(|| Failure::Other("the node stopped unexpectedly".into()));
        if let Failure::Other(why) = &mut failure {
            why.push_str(". No acknowledged write is lost: fix the cause, and start the node again");
        }
        failure
    }

    /// Hands the leadership over before this node stops, so that clients of the other nodes need
    /// not wait for an election timeout.
    async fn hand_over_leadership(&self) {
        let mut status = self.node.status();
        let is_leader = |status: &Status| status.role == "leader";
        let can_hand_over = self.members.all().len() > 1;
        if can_hand_over && is_leader(&status.borrow()) {
            self.node.hand_over(None);
            // Keep running until another node leads, because the next leader may need entries that
            // only this node knows to be decided.
            let has_successor = |status: &Status| status.leader.is_some() && !is_leader(status);
            let timeouts = self.node.timeouts();
            // Allow time for a second attempt: if the nearest voter does not take over, the replica
            // asks a more distant voter when its resend timer fires.
            let health_samples = self.node.health_samples();
            let HealthMeasurements { peers, resend_ms, .. } = health_samples.read();
            let round_trips = peers.iter().filter(|peer| !peer.silent).filter_map(|peer| match peer.link {
                Some(link) => Some(Duration::from_millis(link.round_trip_ms as u64)),
                None => health_samples.last_round_trip((peer.node as usize).into()),
            });
            let retry_time = 2 * Duration::from_millis(resend_ms as u64) + 3 * round_trips.max().unwrap_or_default();
            // Cap the wait, because a longer wait would delay clients more than an ordinary
            // election does.
            let wait_max =
                LEADERSHIP_TRANSFER_TIMEOUT + timeouts.add_request_latency(retry_time).min(2 * timeouts.election);
            let _ = timeout(wait_max, status.wait_for(has_successor)).await;
        }
    }

    /// Aborts the background tasks and tells the node loop to stop, without waiting for either.
    pub fn end(&self) {
        for task in &self.background {
            task.abort();
        }
        self.node.stop();
    }

    /// Waits until no task uses the ports or the data directory. Call this after [`Running::stop`].
    pub async fn close(self) {
        self.peer_thread.shut_down().await;
        for task in self.background {
            let _ = timeout(STORE_CLOSE_TIMEOUT, task).await;
        }
    }

    /// Hands over the leadership if the node leads, ends the node loop, and closes the store.
    pub async fn stop(&mut self) -> Result<(), Failure> {
        self.hand_over_leadership().await;
        let close_timeout = self.node.timeouts().add_request_latency(STORE_CLOSE_TIMEOUT);
        let peer_disk_ids = self.peer_disk_ids.clone();
        // The store is still open, so no other process uses the data directory.
        let _ = timeout(POSITIONS_SAVE_TIMEOUT, host::spawn_blocking(move || peer_disk_ids.save_positions())).await;
        self.end();
        match timeout(close_timeout, self.wait_for_result()).await {
            Ok(ended) => ended,
            Err(_) => Err(format!(
                "at shutdown, the store was not closed within {close_timeout:.0?}; no acknowledged write is lost"
            )
            .into()),
        }
    }
}

/// Returns a channel that receives the result of the node loop's `thread` when the thread ends. If
/// the node's state was found to differ from that of the majority of nodes, this is first recorded
/// in a marker file in the data directory `data`.
fn watch_node_thread_exit(
    thread: Thread<Result<(), Failure>>,
    status: watch::Receiver<Status>,
    data: PathBuf,
) -> Result<oneshot::Receiver<Result<(), Failure>>, String> {
    let (sender, receiver) = oneshot::channel();
    let watch = async move {
        let ended = thread.join().await.unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
            Err(format!("the node's thread panicked: {}", text.unwrap_or("see its log")).into())
        });
        // If the node's state differs from the majority's, write the marker file now, because the
        // caller may never read the result from the channel.
        let differs = status.borrow().differs;
        differs.into_iter().for_each(|slot| differing_state::write_state_differs_marker(&data, slot));
        let _ = sender.send(ended);
    };
    Thread::spawn("exit", watch).map_err(|error| node::thread_spawn_error(&error))?;
    Ok(receiver)
}

/// Spawns `task` in the current tracing span.
fn spawn_in_current_span(task: impl Future<Output = ()> + Send + 'static) -> Task<()> {
    host::spawn(task.in_current_span())
}
