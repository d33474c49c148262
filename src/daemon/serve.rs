//! Runs a configured node until a signal stops it, and restarts it after a repair or a shortage of
//! memory.

use super::directory::{self, StartPreflightFuture, origin};
use super::output::print_line;
use super::signals::SignalHandler;
use super::started_with::LastStartOptions;
use super::{etcd_member, migration, service_manager, spare_bootstrap};
use crate::metrics;
use crate::server::{self, Config, NodeStorage, Server};
use clap::Args;
use metrics_exporter_prometheus::PrometheusHandle;
use paxos_runtime::addresses::NodeSockets;
use paxos_runtime::advice::NodeSetup;
use paxos_runtime::cluster::repair::{Repair, save_successor};
use paxos_runtime::cluster::reverted_disk;
use paxos_runtime::errors::Failure;
use paxos_runtime::host;
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::INSUFFICIENT_MEMORY_MESSAGE;
use paxos_runtime::memory::connections::CONNECTIONS_MIN;
use paxos_runtime::memory::shares;
use paxos_runtime::node::Status;
use paxos_runtime::options::{NodeConfig, Options};
use paxos_runtime::storage::Store;
use paxos_runtime::storage::disk::DiskStore;
use paxos_runtime::storage::memory::MemoryStore;
use paxos_runtime::storage::process_limits::{SmallerStore, store_mib_max};
use paxos_runtime::telemetry::trace::Trace;
use paxos_runtime::transport::peer_disk_ids::PeerDiskIds;
use paxos_store::Mvcc;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The number of file descriptors reserved for peers, the disk, the log, and connections beyond
/// `connections_max`. The rest of the process's limit is for client connections.
const NON_CLIENT_FILE_DESCRIPTORS: u64 = 128;
/// How often the node checks whether it must report a new leader to the service manager.
const LEADER_REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait for a stopped node of this process to release its ports and its trace files.
const RESOURCE_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args, Default)]
pub struct TraceFlags {
    /// Writes every step of the replica to files in this directory, for `check replay`.
    #[arg(long, global = true, value_name = "DIR")]
    trace: Option<PathBuf>,
    /// How much of the trace is kept, in MiB. The oldest part is deleted first.
    #[arg(long, global = true, value_name = "MIB", default_value_t = 1024, value_parser = clap::value_parser!(u64).range(1..1 << 20))]
    trace_mib: u64,
}

/// Flags that allow risky setups, which the node refuses by default.
#[derive(Args, Clone, Copy)]
pub struct SafetyOverrides {
    /// Serves other hosts without TLS, and without credentials until users are enforced. Whoever
    /// reaches the node can then read and write everything.
    #[arg(long, global = true)]
    pub insecure: bool,
    /// Allows a data directory on a network file system, where LMDB is unreliable.
    #[arg(long, global = true)]
    pub allow_network_disk: bool,
}

/// Runs `work` to completion on a new tokio runtime, and monitors the process's memory meanwhile.
pub fn block_on_with_memory_monitor(
    memory: Gauge,
    work: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    // Check this before any thread starts: a thread that runs out of address space aborts the
    // process without a message.
    if let Some(SmallerStore { mib: 0, limit }) = store_mib_max(1) {
        return Err(format!(
            "the limit on {limit} of this process is too low to open a node's database: raise the limit"
        ));
    }
    // Use up to one worker per CPU, without reserving a CPU for the thread that runs the Paxos
    // replica. Reads hardly need that thread, and writes have to wait for it anyway.
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let workers = memory.share(shares::WORKERS, cpus).max(1);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start: {error}"))?;
    runtime.spawn(super::allocator::release_free_memory_periodically());
    // Start watching for changes of the system's memory limit now. The node watches the limit too,
    // but only once it runs, and it may first wait a long time for its peers.
    runtime.spawn(memory.poll_cgroup_limit());
    super::allocator::spawn_memory_monitor(memory).map_err(|error| format!("cannot start: {error}"))?;
    let ended = runtime.block_on(work);
    // Limit the wait for the shutdown: a thread may still be in a DNS lookup for a peer, which
    // cannot be cancelled.
    runtime.shutdown_timeout(Duration::from_secs(1));
    ended
}

/// Identifies the node that this process runs.
#[derive(Clone, Copy)]
pub enum LocalNodeId {
    /// The node with this index in the configuration file.
    InFile(usize),
    /// A joining node, with its node number and the cluster's ID. The configuration lists only this
    /// node.
    Joining { number: u64, cluster_id: u64 },
}

impl LocalNodeId {
    /// Returns the index of the node's options in the configuration.
    pub fn index(self) -> usize {
        match self {
            LocalNodeId::InFile(index) => index,
            LocalNodeId::Joining { .. } => 0,
        }
    }

    /// Returns the node's number in the cluster.
    pub(super) fn number(self) -> u64 {
        match self {
            LocalNodeId::InFile(index) => index as u64,
            LocalNodeId::Joining { number, .. } => number,
        }
    }
}

/// How a node handles an empty or a damaged data directory.
#[derive(Clone, Copy)]
pub struct DataDirectoryStartPolicy {
    /// Whether the node refuses to bootstrap a cluster on an empty data directory.
    pub requires_init: bool,
    /// Whether the node repairs a damaged store from its peers, instead of exiting.
    pub may_repair: bool,
}

/// Runs one node until it is stopped. `file` is the configuration file from which `config` was
/// read, if any. If the node's store is damaged or reverted, the node neither votes nor serves
/// clients until its peers have agreed to a repair. It then starts again on a new store.
pub async fn run_node(
    config: Config,
    file: Option<&Path>,
    local_node: LocalNodeId,
    policy: DataDirectoryStartPolicy,
    trace: &TraceFlags,
    overrides: SafetyOverrides,
) -> Result<(), String> {
    run_node_with_signals(SignalHandler::listen()?, config, file, local_node, policy, trace, overrides).await
}

/// Runs one node like [`run_node`], in a process that already listens for `signals`.
pub async fn run_node_with_signals(
    mut signals: SignalHandler,
    Config { node: mut config, store: options }: Config,
    file: Option<&Path>,
    local_node: LocalNodeId,
    DataDirectoryStartPolicy { requires_init, may_repair }: DataDirectoryStartPolicy,
    trace: &TraceFlags,
    overrides: SafetyOverrides,
) -> Result<(), String> {
    fit_connections_to_file_limit(&mut config, 1)?;
    config.limit_store(1)?;
    config.serving.is_insecure = overrides.insecure;
    let index = local_node.index();
    origin::refuse_retired_directory(&config.node(index).map_err(|error| error.to_string())?.data)?;
    // Binding may wait a long time for a host name to resolve. The operator can still stop the
    // process: until the node starts serving, a stop signal ends the process immediately.
    let mut sockets = NodeSockets::of_node(&config, index).await?;
    if !sockets.are_on_loopback() {
        refuse_start_without_tls(&config)?;
    }
    let is_closed = !sockets.are_on_loopback() && config.is_closed_beyond_loopback();
    if is_closed {
        migration::refuse_to_lock_out_clients(&config.nodes[index].data)?;
    }
    let mut opened_trace = open_trace_files(trace, &config, local_node)?;
    let metrics = metrics::install()?;
    directory::retire_old_data_directory(
        &config,
        index,
        local_node.number(),
        check_start_preconditions(&config, local_node, overrides, false),
    )
    .await?;
    let setup = NodeSetup::from_options(
        &config,
        index,
        local_node.number(),
        file.filter(|_| matches!(local_node, LocalNodeId::InFile(_))),
        options.name_and_peer_urls(local_node.number()),
    );
    loop {
        let memory_limit = config.memory.system_limit_bytes();
        let serve = async {
            let sockets = sockets;
            let opened_trace = opened_trace;
            let (store, peer_disk_ids) = open_store(&config, local_node, overrides.allow_network_disk)?;
            peer_disk_ids.refused.setup.get_or_init(|| setup.clone());
            // `node recover` and `node replace` need the configuration file only if the node uses
            // TLS or has joined later. For any other node, the default options are enough.
            let must_record_file = config.tls.is_some() || matches!(local_node, LocalNodeId::Joining { .. });
            let file = file.filter(|_| must_record_file);
            LastStartOptions::of_start(file, config.details(index).listen, &config.serving, is_closed)
                .save_if_changed(&config.nodes[index].data);
            spare_bootstrap::update_spare_copy(&config.nodes[index].data);
            if requires_init {
                peer_disk_ids.require_init();
            }
            let server = start_server(
                &Config { node: config.clone(), store: options.clone() },
                local_node,
                store,
                peer_disk_ids,
                sockets,
                metrics.clone(),
                opened_trace,
            )?;
            if service_manager::expects_notifications() {
                host::spawn(report_leader_to_service_manager(local_node.number(), server.status()));
            }
            Ok(vec![(local_node.number(), server)])
        };
        let bind = async || NodeSockets::of_node(&config, index).await;
        let reopen = async || {
            let sockets = retry_until_resources_released(bind).await?;
            let trace = retry_until_resources_released(async || open_trace_files(trace, &config, local_node)).await?;
            Ok::<_, String>((sockets, trace))
        };
        let (error, failed) = match serve.await {
            Err(error) => (error, Vec::new()),
            Ok(mut servers) => {
                let data = &config.nodes[index].data;
                let removal = etcd_member::wait_until_member_removed(&servers[0].1, data.clone());
                let repair =
                    reverted_disk::wait_for_repair(servers[0].1.peer_disk_ids.clone(), data.clone(), may_repair);
                let successor = async {
                    tokio::select! {
                        () = removal => None,
                        record = repair => Some(record),
                    }
                };
                match run_until_stopped(&mut servers, &mut signals, |_| {}, successor).await.map(Option::flatten) {
                    Ok(None) => return Ok(()),
                    Ok(Some(record)) => {
                        retry_until_resources_released(async || save_successor(data, record.clone())).await?;
                        (sockets, opened_trace) = reopen().await?;
                        continue;
                    }
                    Err(error) => (error, servers),
                }
            }
        };
        // If the store does not fit in memory, keep running with an empty in-memory store, outside
        // the cluster, until the memory limit is raised. A process that exited would be restarted
        // over and over, and could not report the problem to `kv doctor`.
        if let Failure::OutOfMemory(_) = error {
            let config = Options { stays_out: true, ..config.clone() };
            tracing::error!("this node stays out of its cluster: {INSUFFICIENT_MEMORY_MESSAGE}");
            let empty_store = MemoryStore::of_machine(&config.cluster, local_node.number());
            let peer_disk_ids = PeerDiskIds::load_from_directory(None, 0, false, false)?;
            let mut idle = vec![(
                local_node.number(),
                start_server(
                    &Config { node: config.clone(), store: options.clone() },
                    local_node,
                    empty_store,
                    peer_disk_ids,
                    retry_until_resources_released(bind).await?,
                    metrics.clone(),
                    None,
                )?,
            )];
            // Wait until the memory limit is higher than it was when loading the store failed. The
            // limit may have been lowered during loading, so compare with the lower of its values
            // before and after.
            let raised = config.memory.wait_until_limit_exceeds(memory_limit.min(config.memory.system_limit_bytes()));
            if run_until_stopped(&mut idle, &mut signals, |_| {}, raised).await?.is_none() {
                return Ok(());
            }
            tracing::info!("the memory limit was raised: this node loads its data directory again");
            (sockets, opened_trace) = reopen().await?;
            continue;
        }
        let paxos_runtime::cluster::repair::StartedRepair { mut repair, store, peer_disk_ids } =
            Repair::begin(&config, index, local_node.number(), may_repair, error, &setup)?;
        peer_disk_ids.refused.setup.get_or_init(|| setup.clone());
        for (_, server) in failed {
            // Ignore the result: it is the error that `Repair::begin` has just handled.
            let _ = server.stop().await;
        }
        let mut fenced = vec![(
            local_node.number(),
            start_server(
                &Config { node: config.clone(), store: options.clone() },
                local_node,
                store,
                peer_disk_ids,
                retry_until_resources_released(bind).await?,
                metrics.clone(),
                None,
            )?,
        )];
        let Some(record) = run_until_stopped(&mut fenced, &mut signals, |_| {}, repair.wait_for_repair_grant()).await?
        else {
            return Ok(());
        };
        repair.save_new_identity(record)?;
        (sockets, opened_trace) = reopen().await?;
    }
}

/// Returns a future that checks the preconditions for starting the node that do not depend on its
/// data: the limit of open files, the TLS files, and the type of the file system. If `binds` is
/// true, the future also binds the node's sockets and returns them.
pub fn check_start_preconditions(
    config: &Options,
    local_node: LocalNodeId,
    overrides: SafetyOverrides,
    binds: bool,
) -> StartPreflightFuture<'_> {
    Box::pin(async move {
        let NodeConfig { data, rpc, .. } = &config.nodes[local_node.index()];
        fit_connections_to_file_limit(&mut config.clone(), 1)?;
        paxos_runtime::tls::check_tls_files(config, local_node.number(), rpc)?;
        paxos_runtime::storage::refuse_network(data, overrides.allow_network_disk)?;
        Ok(if binds { Some(NodeSockets::of_node(config, local_node.index()).await?) } else { None })
    })
}

/// Retries `take`, which acquires ports or trace files that a stopped node may still hold, until it
/// succeeds or [`RESOURCE_RELEASE_TIMEOUT`] has passed. Polling is needed because no event signals
/// their release.
async fn retry_until_resources_released<T>(take: impl AsyncFn() -> Result<T, String>) -> Result<T, String> {
    let end = Instant::now() + RESOURCE_RELEASE_TIMEOUT;
    loop {
        match take().await {
            Err(_) if Instant::now() < end => tokio::time::sleep(Duration::from_millis(10)).await,
            taken => return taken,
        }
    }
}

/// Fails if the node allows unencrypted connections from peers or clients. Call this only if other
/// hosts can reach the node.
///
/// Only logs a warning with `--insecure`, or if TLS is configured but not required everywhere, as
/// during a migration.
fn refuse_start_without_tls(config: &Options) -> Result<(), String> {
    if config.requires_tls() {
        return Ok(());
    }
    let why = "other hosts reach this node, and TLS is not required on every connection: anyone on the network path can \
               read and change all data";
    if config.serving.is_insecure || config.tls.is_some() {
        tracing::warn!("INSECURE: {why}. Create certificates with `node certs`");
        return Ok(());
    }
    Err(format!("{why}. Make certificates with `node certs`, or allow this with --insecure"))
}

/// Raises the limit of open files as far as the system allows. If the limit is still too low for
/// `nodes` nodes with `connections_max` connections each, lowers `connections_max`. The default
/// `connections_max` is also capped, so that connections take at most a quarter of the memory
/// quota.
pub(super) fn fit_connections_to_file_limit(config: &mut Options, nodes: usize) -> Result<(), String> {
    let limit = rlimit::increase_nofile_limit(u64::MAX)
        .map_err(|error| format!("cannot raise the limit of open files: {error}"))?;
    let connections_per_node =
        usize::try_from(limit.saturating_sub(NON_CLIENT_FILE_DESCRIPTORS)).unwrap_or(usize::MAX) / nodes;
    if connections_per_node == 0 {
        return Err(format!(
            "this process may have only {limit} open files, too few to serve any client: raise the limit (`ulimit -n`)"
        ));
    }
    if config.connections_max == Options::default().connections_max {
        config.serving.nodes_sharing_connections = Some(nodes);
        config.connections_max = config.connections_max.min(connections_per_node.max(CONNECTIONS_MIN));
    }
    if connections_per_node < config.connections_max {
        tracing::warn!(
            limit,
            connections = connections_per_node,
            "connections_max is lowered: the limit of open files is too low for that many client connections. \
             Raise the limit (`ulimit -n`) to allow more"
        );
        config.connections_max = connections_per_node;
    }
    Ok(())
}

/// Opens the files to which the node writes each of its steps, if `--trace` was given.
pub(super) fn open_trace_files(
    flags: &TraceFlags,
    config: &Options,
    local_node: LocalNodeId,
) -> Result<Option<Trace<Mvcc>>, String> {
    let create =
        |directory: &PathBuf| Trace::of_machine(directory, &config.cluster, local_node.number(), flags.trace_mib);
    flags.trace.as_ref().map(create).transpose()
}

/// Starts a node on a store that is already open. The parameter `peer_disk_ids` holds the disk ID
/// that the node has recorded for each peer.
pub(super) fn start_server(
    config: &Config,
    local_node: LocalNodeId,
    store: impl Store<Mvcc>,
    peer_disk_ids: PeerDiskIds,
    sockets: impl Into<NodeSockets>,
    metrics: PrometheusHandle,
    trace: Option<Trace<Mvcc>>,
) -> Result<Server, Failure> {
    let identity = match local_node {
        LocalNodeId::InFile(index) => server::node_identity_from_config(&config.node.nodes, index),
        LocalNodeId::Joining { number, cluster_id } => server::identity_of_joining_node(number, cluster_id),
    };
    let storage = NodeStorage { store: Box::new(store), peer_disk_ids };
    Server::start(config, local_node.index(), identity, storage, sockets.into(), metrics, trace)
}

/// Opens a node's store, and the file beside it that records the disk IDs of the peers.
pub fn open_store(
    config: &Options,
    local_node: LocalNodeId,
    allow_network_disk: bool,
) -> Result<(DiskStore<Mvcc>, PeerDiskIds), Failure> {
    let joins = matches!(local_node, LocalNodeId::Joining { .. });
    paxos_runtime::running::open_data_directory(
        config,
        local_node.index(),
        local_node.number(),
        joins,
        allow_network_disk,
        &NodeSetup::with_placeholders(local_node.number()),
    )
}

/// Keeps the service manager's status line up to date with the current leader, until the node
/// stops.
async fn report_leader_to_service_manager(number: u64, status: watch::Receiver<Status>) {
    let mut reported = None;
    // Poll instead of waiting for changes, since the status changes with each write.
    while status.has_changed().is_ok() {
        let leader = status.borrow().leader.map(|leader| usize::from(leader) as u64);
        if reported != Some(leader) {
            let leadership = match leader {
                Some(leader) if leader == number => "it leads".into(),
                Some(leader) => format!("node {leader} leads"),
                None => "no leader".into(),
            };
            service_manager::notify(&format!("STATUS=node {number} runs; {leadership}"));
            reported = Some(leader);
        }
        tokio::time::sleep(LEADER_REPORT_INTERVAL).await;
    }
}

/// Prints the URL of each node, calls `after_announcement`, and tells the service manager that the
/// process is ready. Then waits for a stop signal or for `event`, and stops all nodes. Returns the
/// output of `event`, or `None` after a signal. If a node fails while this waits, returns that
/// node's error at once.
pub(super) async fn run_until_stopped<T>(
    servers: &mut Vec<(u64, Server)>,
    signals: &mut SignalHandler,
    after_announcement: impl FnOnce(&[(u64, Server)]),
    event: impl Future<Output = T>,
) -> Result<Option<T>, Failure> {
    signals.enable_graceful_stop();
    for (number, server) in &*servers {
        let url = server.url();
        let path = if url.starts_with("unix") { "" } else { "/kvstore/" };
        let line = format!("node {number} serves {url}{path}");
        // etcd prints only JSON lines, so `paxos-etcd` does the same.
        let is_etcd = super::output::binary_name() == "paxos-etcd";
        let line = if is_etcd { serde_json::json!({"level": "info", "msg": line}).to_string() } else { line };
        print_line(format_args!("{line}"));
    }
    after_announcement(servers);
    // Only `paxos-etcd` members have a `phase`. They report their readiness later, once they serve
    // clients: see `etcd_member.rs`.
    if servers.iter().all(|(_, server)| server.phase.is_none()) {
        service_manager::notify(service_manager::READY_NOTIFICATION);
    }
    let numbers: Vec<u64> = servers.iter().map(|(number, _)| *number).collect();
    let failed = futures_util::future::select_all(servers.iter_mut().map(|(_, server)| server.wait_for_failure()));
    let event = tokio::select! {
        () = signals.wait_for_stop_signal() => None,
        event = event => Some(event),
        (why, index, _) = failed => {
            return Err(why.context(format_args!("node {} stopped", numbers[index])));
        }
    };
    let ended = futures_util::future::join_all(servers.drain(..).map(|(_, server)| server.stop())).await;
    ended.into_iter().collect::<Result<(), _>>().map(|()| event)
}
