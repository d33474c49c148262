//! Starts and stops a node.

use crate::Hosted;
use crate::advice::LibraryCalls;
use crate::health::{HealthMonitor, describe_failure};
use crate::repair::StartingNode;
use crate::shared::SharedMachine;
use crate::{Config, Error, Handle, Session, Ticket, repair};
use paxos_runtime::addresses::NodeSockets;
use paxos_runtime::cluster::Member;
use paxos_runtime::cluster::recovery::RETIREMENT_MARKER_FILE;
use paxos_runtime::cluster::repair::{has_identity_file, initial_member_by_identity_file};
use paxos_runtime::cluster::retirement::Successor;
use paxos_runtime::errors::Failure;
use paxos_runtime::node::Status;
use paxos_runtime::node::task_thread::TaskThread;
use paxos_runtime::options::{Options, TlsMode};
use paxos_runtime::running::{NodeIdentity, PeerSockets, Running, open_data_directory};
use paxos_runtime::storage::disk::peek_with_optional_lock;
use paxos_runtime::storage::{OpenError, STORE_FILE, Store, identity_in, is_in_use, lock_for_reading};
use paxos_runtime::telemetry::group;
use paxos_runtime::transport::peer_disk_ids::PeerDiskIds;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;
use tracing::{Instrument, Span};

/// Why a node did not start, or how it failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration or the node's number is wrong, or exceeds the limits of this process.
    Config(String),
    /// The node cannot listen at its address. If another process has the port, a retry may succeed
    /// once that process has released it.
    Listen(String),
    /// The data directory cannot be opened: for example, it is in use, damaged, or another node's.
    Storage(String),
    /// The store was opened, but the node did not begin to run: for example, a TLS file is wrong.
    Launch(String),
    /// The node ran, and ended with a fatal error. Only [`Node::stop`] returns this.
    Failed(String),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Config(why) | Self::Listen(why) | Self::Storage(why) | Self::Launch(why) | Self::Failed(why)) = self;
        f.write_str(why)
    }
}

impl std::error::Error for StartError {}

/// A running node. Dropping it stops the node, even if a [`Handle`] still exists. For a graceful
/// shutdown call [`Node::stop`], which hands over leadership and waits until the store is closed.
///
/// A node runs on its own threads, whatever becomes of the runtime that started it. Calls must be
/// awaited in a tokio runtime. All constructors block their thread while the state is loaded.
///
/// If a node's files are damaged, its constructor asks the peers for a repair. It returns a node
/// that is fetching the state again, or fails if the peers have not agreed after about ten seconds.
///
/// Child processes inherit none of a node's files, except that one which is spawned at the moment
/// when a constructor opens the store can get `data.mdb`: LMDB cannot open it with `O_CLOEXEC`.
pub struct Node<M: Hosted> {
    handle: Handle<M>,
    monitor: Arc<HealthMonitor<M>>,
    /// Runs the monitor and the background tasks, until it is dropped.
    _thread: TaskThread,
}

/// The sockets of a node that is about to start, and the thread that will wait for their events.
pub(crate) struct BoundSockets {
    pub(crate) sockets: NodeSockets,
    pub(crate) thread: TaskThread,
}

/// The node that is to be started: `options.nodes[index]`.
pub(crate) struct NodeStart<'a> {
    pub(crate) config: &'a Config,
    pub(crate) options: Options,
    pub(crate) index: usize,
    ticket: Option<&'a Ticket>,
}

impl NodeStart<'_> {
    pub(crate) fn number(&self) -> u64 {
        self.ticket.map_or(self.index as u64, Ticket::number)
    }

    /// Runs `work` so that its tasks belong to `thread`, and its log lines and metrics to this
    /// node.
    pub(crate) fn enter<M: Hosted, T>(&self, thread: &TaskThread, work: impl FnOnce() -> T) -> T {
        let name = Arc::<str>::from(self.config.full_cluster_name::<M>());
        let _span = tracing::error_span!(parent: None, "paxos", group = &*name, node = self.number()).entered();
        thread.enter(|| group::within(Some(name), work))
    }

    /// Starts the node's threads and tasks on `store`.
    pub(crate) fn run<M: Hosted>(
        &self,
        store: Box<dyn Store<SharedMachine<M>>>,
        peer_disk_ids: PeerDiskIds,
        sockets: NodeSockets,
    ) -> Result<Running<SharedMachine<M>>, Failure> {
        let initial_members = self.config.addresses.iter().map(|rpc| Member { rpc: rpc.clone(), store: String::new() });
        let identity = match self.ticket {
            Some(ticket) => NodeIdentity { number: ticket.number, file: Vec::new(), cluster_id: ticket.cluster_id },
            None => NodeIdentity { number: self.number(), file: initial_members.collect(), cluster_id: 0 },
        };
        let mut options = self.options.clone();
        options.nodes[self.index].store.clear();
        peer_disk_ids.refused.own_advice.get_or_init(|| &LibraryCalls);
        let sockets = PeerSockets { listeners: sockets.peers, datagrams: sockets.datagrams };
        Running::launch(&options, self.index, identity, store, peer_disk_ids, sockets, None)
    }
}

/// A node that runs, but has no [`Handle`] yet.
struct SpawnedNode<M: Hosted> {
    node: StartingNode<M>,
    span: Span,
    thread: TaskThread,
}

/// Why one attempt to start a node has failed.
enum SpawnError {
    /// The node's files are damaged, which its peers may be able to repair.
    Damaged(Failure),
    Other(StartError),
}

impl From<SpawnError> for StartError {
    fn from(error: SpawnError) -> StartError {
        match error {
            SpawnError::Damaged(damage) => StartError::Storage(describe_failure(damage)),
            SpawnError::Other(error) => error,
        }
    }
}

impl SpawnError {
    fn new(failure: Failure, other: fn(String) -> StartError) -> SpawnError {
        match failure {
            Failure::Damaged(_) | Failure::DamagedDiskIds(_) => SpawnError::Damaged(failure),
            _ => SpawnError::Other(other(describe_failure(failure))),
        }
    }
}

impl<M: Hosted> Node<M> {
    /// Starts node `number` of [`Config::addresses`], with its data in `directory`. Nodes with
    /// empty directories bootstrap a new cluster once all of them run.
    pub async fn start(config: &Config, number: usize, directory: impl Into<PathBuf>) -> Result<Node<M>, StartError> {
        let options = config.initial_member_options::<M>(number, &directory.into()).map_err(StartError::Config)?;
        let sockets = bind_node_sockets(config, &options, number).await?;
        Node::launch(config, options, number, sockets, None).await
    }

    /// Starts the member for which [`Handle::add`] or [`Handle::replace`] returned `ticket`. The
    /// new member fetches the state from the others, and votes once it has caught up.
    pub async fn join(config: &Config, ticket: Ticket, directory: impl Into<PathBuf>) -> Result<Node<M>, StartError> {
        let options = config.joining_options::<M>(&ticket, &directory.into()).map_err(StartError::Config)?;
        let sockets = bind_node_sockets(config, &options, 0).await?;
        Node::launch(config, options, 0, sockets, Some(&ticket)).await
    }

    /// Restarts the node in `directory`, regardless of how it was first started. Fails on an empty
    /// directory, which [`Node::start`] takes for a first start if no initial member has its disk,
    /// as in a cluster that began with one node.
    pub async fn open(config: &Config, directory: impl Into<PathBuf>) -> Result<Node<M>, StartError> {
        let directory = directory.into();
        if !directory.join(STORE_FILE).exists() && !has_identity_file(&directory) {
            let remedy = "If the disk is not mounted, mount it. If the data is lost, call `Handle::replace` at another \
                          member. If the node's first start was interrupted, move the directory aside, and start the \
                          node the same way again";
            return Err(StartError::Storage(format!("{} contains no node's data. {remedy}", directory.display())));
        }
        match Ticket::read(&directory).map_err(StartError::Storage)? {
            Some(ticket) => Node::join(config, ticket, directory).await,
            None if is_in_use(&directory) => Err(start_error_from_open_error(OpenError::InUse(directory))),
            None => {
                let owner = match identity_in(&directory) {
                    Ok(owner) => owner,
                    Err(error) => {
                        let number = initial_member_by_identity_file(&directory, config.addresses.len());
                        return Node::start(config, number.ok_or(start_error_from_open_error(error))?, directory).await;
                    }
                };
                let is_initial_member =
                    owner.cluster == config.full_cluster_name::<M>() && owner.node < config.addresses.len() as u64;
                if is_initial_member {
                    return Node::start(config, owner.node as usize, directory).await;
                }
                Err(StartError::Storage(format!(
                    "{} belongs to node {} of the cluster {:?}. That node is not in the configuration, and the \
                     directory has no file `ticket` from joining the cluster. If \
                     `Node::join` created the directory, call `Node::join` again. If an interrupted restore or \
                     recovery created the directory, move it aside, and repeat the restore or recovery",
                    directory.display(),
                    owner.node,
                    owner.cluster
                )))
            }
        }
    }

    /// Starts the node `options.nodes[index]`, and waits until its status and its members are those
    /// of its stored state.
    pub(crate) async fn launch(
        config: &Config,
        options: Options,
        index: usize,
        sockets: BoundSockets,
        ticket: Option<&Ticket>,
    ) -> Result<Node<M>, StartError> {
        let start = NodeStart { config, options, index, ticket };
        let directory = &start.options.nodes[index].data;
        refuse_retired_directory(directory)?;
        refuse_undecodable_data::<M>(directory)?;
        let bind = async || bind_node_sockets(config, &start.options, index).await;
        let mut spawned = match Node::spawn(&start, sockets) {
            Err(SpawnError::Damaged(damage)) => {
                repair::ask_peers::<M>(&start, damage).await?;
                Node::spawn(&start, bind().await?)
            }
            spawned => spawned,
        }?;
        if spawned.node.repair_if_reverted(directory).instrument(spawned.span.clone()).await? {
            spawned = Node::spawn(&start, bind().await?)?;
        }
        let node = Node::monitor(&start, spawned);
        // The wait fails only if the node has ended, which its health reports.
        let _ = node.status().wait_for(|status| *status != Status::default()).await;
        Ok(node)
    }

    /// Opens the data directory, and starts the node.
    fn spawn(
        start: &NodeStart<'_>,
        BoundSockets { sockets, thread }: BoundSockets,
    ) -> Result<SpawnedNode<M>, SpawnError> {
        let NodeStart { ref options, index, ticket, .. } = *start;
        let directory = &options.nodes[index].data;
        let (running, span) = start.enter::<M, _>(&thread, || {
            let (store, peer_disk_ids) = open_data_directory::<SharedMachine<M>>(
                options,
                index,
                start.number(),
                ticket.is_some(),
                false,
                &LibraryCalls,
            )
            .map_err(|failure| SpawnError::new(failure, StartError::Storage))?;
            let saved = ticket.map_or(Ok(()), |ticket| ticket.save(directory));
            saved.map_err(|why| SpawnError::Other(StartError::Storage(why)))?;
            let running = start.run(Box::new(store), peer_disk_ids, sockets);
            Ok((running.map_err(|failure| SpawnError::new(failure, StartError::Launch))?, Span::current()))
        })?;
        Ok(SpawnedNode { node: StartingNode::new(running), span, thread })
    }

    /// Starts the background task that monitors the health of a node.
    fn monitor(NodeStart { config, options, .. }: &NodeStart<'_>, spawned: SpawnedNode<M>) -> Node<M> {
        let SpawnedNode { node, span, thread } = spawned;
        let running = node.into_running();
        let _span = span.enter();
        let health = watch::Sender::default();
        let handle = Handle::new(&running, options, health.subscribe());
        let monitor =
            Arc::new(HealthMonitor::new(running, handle.clone(), health, config.full_cluster_name::<M>().into()));
        thread.spawn(monitor.clone().run().in_current_span());
        Node { handle, monitor, _thread: thread }
    }

    /// Returns a handle through which the application reads and writes. Clone the handle for each
    /// task that needs one.
    pub fn handle(&self) -> Handle<M> {
        self.handle.clone()
    }

    /// Opens a client session. Shorthand for [`Handle::session`].
    pub async fn session(&self) -> Result<Session<M>, Error> {
        self.handle.session().await
    }

    /// Applies `command` through the replicated log. Shorthand for [`Handle::write`].
    pub async fn write(&self, command: M::Command) -> Result<M::Reply, Error> {
        self.handle.write(command).await
    }

    /// Answers `query` with a linearizable read. Shorthand for [`Handle::read`].
    pub async fn read(&self, query: M::Query) -> Result<M::Answer, Error> {
        self.handle.read(query).await
    }

    /// Answers `query` from this node's own state, which may be stale. Shorthand for
    /// [`Handle::read_local`].
    pub async fn read_local(&self, query: M::Query) -> Result<M::Answer, Error> {
        self.handle.read_local(query).await
    }

    /// Returns a receiver that is notified whenever the node's position in the log or its role
    /// changes. Shorthand for [`Handle::status`].
    pub fn status(&self) -> watch::Receiver<Status> {
        self.handle.status()
    }

    /// Waits until the node has stopped running, and returns the reason as text. See
    /// [`Handle::ended`].
    pub async fn failed(&mut self) -> String {
        self.handle.ended().await.to_string()
    }

    /// Stops the node. Its directory and its port are free when this returns.
    pub async fn stop(self) -> Result<(), StartError> {
        self.monitor.stop_node().await.map_err(StartError::Failed)
    }
}

impl<M: Hosted> Drop for Node<M> {
    fn drop(&mut self) {
        self.monitor.stop_node_without_waiting();
    }
}

pub(crate) async fn bind_node_sockets(
    config: &Config,
    options: &Options,
    index: usize,
) -> Result<BoundSockets, StartError> {
    let thread = TaskThread::start("background").map_err(StartError::Launch)?;
    let own_options = options.clone();
    let bound = thread.spawn(async move { NodeSockets::bind_without_port_zero_warning(&own_options, index).await });
    let sockets = bound.await.unwrap_or_else(|error| Err(error.to_string())).map_err(StartError::Listen)?;
    let is_encrypted = options.tls.as_ref().is_some_and(|tls| tls.peers == TlsMode::Required);
    if !sockets.peers.are_on_loopback() && !is_encrypted && !config.insecure {
        let why = "other hosts could connect to this node without TLS. Call `Config::with_tls`, or set `insecure`";
        return Err(StartError::Config(why.into()));
    }
    Ok(BoundSockets { sockets, thread })
}

pub(crate) fn start_error_from_open_error(error: OpenError) -> StartError {
    StartError::Storage(describe_failure(error.into()))
}

/// Converts an error from a read-only inspection of a data directory. An inspection accepts the
/// data of any node, so [`OpenError::Foreign`] can only mean that the data was written by a state
/// machine with a different encoding.
pub(crate) fn start_error_from_inspection_error(error: OpenError) -> StartError {
    let OpenError::Foreign { path, why } = error else { return start_error_from_open_error(error) };
    let remedy = "Nothing was changed. Run the version of your program that wrote the data, or a version whose \
                  types have the same encoding";
    StartError::Storage(format!("{}: {why}. {remedy}", path.display()))
}

/// Fails if this state machine cannot decode the data in `directory`. Opening the directory would
/// write to it, so this function inspects it read-only beforehand. It ignores all other errors,
/// because they may come from a crash, and opening the directory repairs those.
fn refuse_undecodable_data<M: Hosted>(directory: &Path) -> Result<(), StartError> {
    let lock = lock_for_reading(directory);
    match lock.map(|lock| peek_with_optional_lock::<SharedMachine<M>>(directory, Some(&lock))) {
        Some(Err(error @ OpenError::Foreign { .. })) => Err(start_error_from_inspection_error(error)),
        _ => Ok(()),
    }
}

/// Fails if `directory` is retired, that is, if [`Node::recover`] has replaced its cluster with a
/// new one.
pub(crate) fn refuse_retired_directory(directory: &Path) -> Result<(), StartError> {
    let Some(successor) = Successor::find(directory) else { return Ok(()) };
    Err(StartError::Storage(format!(
        "`Node::recover` has replaced the cluster of {}. {successor}. To return to the old cluster and lose the later \
         writes, stop the new cluster permanently, and move the old directory's file `{RETIREMENT_MARKER_FILE}` aside. \
         If the recovery was interrupted and the new directory does not open, move both the new directory and \
         `{RETIREMENT_MARKER_FILE}` aside, and recover again",
        directory.display()
    )))
}
