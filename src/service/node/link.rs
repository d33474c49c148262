//! The service's handle to the node loop, in the types of [`Mvcc`].
//!
//! The handle hides the type of the loop's state machine, because the public [`Service`] has no
//! type parameter and also serves a node that runs another machine.
//!
//! [`Service`]: crate::service::Service

use futures_util::future::{BoxFuture, Either, join};
use futures_util::stream::{BoxStream, unfold};
use futures_util::{FutureExt, StreamExt};
use paxos_model::mvcc::{Command, Mvcc, Reply, Revision};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::message::OperationId;
pub(crate) use paxos_runtime::cluster::desired::cast_operation_command_type;
use paxos_runtime::cluster::history;
use paxos_runtime::cluster::labels;
use paxos_runtime::cluster::leases::{self, Timers};
use paxos_runtime::cluster::removal::is_credible;
use paxos_runtime::cluster::{Member, Members, quotas};
use paxos_runtime::machine::{Hosted, PermissionsRecord};
use paxos_runtime::memory::Gauge;
use paxos_runtime::node::health_samples::HealthSamples;
use paxos_runtime::node::{BarrierError, ClientAnswer, Common, Consistency, NodeHandle, Overloaded, Status, WaitMode};
use paxos_runtime::options::Options;
use paxos_runtime::transport::PeerVersions;
use paxos_runtime::{RequestOf, StoredOf};
use stateright::actor::Id;
use std::sync::Arc;
use tokio::sync::oneshot::error::RecvError;
use tokio::sync::{oneshot, watch};

/// A view of the applied state. It shares memory with the node's own state, so it is cheap to get.
pub(crate) type AppliedState = Arc<Executor<Mvcc>>;

/// A future that yields the answer to a queued request. The answer comes either directly from the
/// node loop, or through a conversion if the loop runs a state machine other than [`Mvcc`].
pub(crate) type QueuedAnswerFuture =
    Either<oneshot::Receiver<ClientAnswer<Mvcc>>, BoxFuture<'static, Result<ClientAnswer<Mvcc>, RecvError>>>;

/// A future for a queued read barrier. It yields the log position that a read has to wait for.
type ReadBarrierFuture = BoxFuture<'static, Result<Slot, BarrierError>>;

/// The methods of [`NodeHandle`] whose signatures depend on the state machine's type.
pub(crate) trait MachineHandle: Send + Sync {
    /// Queues a request for the node loop. If `is_alone` is true, no other request is in progress,
    /// so the loop should handle this request immediately: see
    /// [`NodeHandle::queue_with_wait_mode`].
    fn queue(
        &self,
        waiter: WaitMode,
        is_alone: bool,
        request: RequestOf<Mvcc>,
        timeout_ms: u32,
    ) -> Result<QueuedAnswerFuture, Overloaded>;
    /// Streams the current applied state, and then the latest state after each change, until the
    /// node loop ends.
    fn states(&self) -> BoxStream<'static, AppliedState>;
    /// Returns the background task that expires leases and compacts the history. `number` is this
    /// node's number.
    fn maintenance(&self, timers: Timers, config: &Options, number: u64) -> BoxFuture<'static, ()>;

    /// Sends a lease renewal to the leader, and returns a future for the leader's reply. The
    /// default implementation returns `None`, which suits a state machine without leases.
    fn delegate(&self, _leader: Id, _: Option<(OperationId, u64)>, _: Command) -> Option<BoxFuture<'_, Option<Reply>>> {
        None
    }

    /// Returns the replica's durable state, with the applied state as its snapshot. The default
    /// implementation returns `None`, as does a node loop that has ended.
    fn durable_state(&self) -> BoxFuture<'static, Option<StoredOf<Mvcc>>> {
        Box::pin(async { None })
    }
}

/// The methods of [`NodeHandle`] that are independent of the state machine's type.
pub(super) trait LoopHandle: Send + Sync {
    /// Wakes the node loop, so that it handles the queued requests.
    fn wake(&self);
    fn queue_barrier(&self, consistency: Consistency, timeout_ms: u32) -> Result<ReadBarrierFuture, Overloaded>;
    fn queue_lengths(&self) -> [(&'static str, usize); 2];
    fn members(&self, file: &[Member]) -> Members;
    fn applied_revision(&self) -> Revision;
    fn is_behind_leader(&self) -> bool;
    fn is_removed(&self) -> bool;
    fn is_fenced_for_memory(&self) -> bool;
    fn memory(&self) -> Gauge;
    /// Returns whether a peer's report that this node was removed can be trusted.
    fn trusts_removal_report(&self, versions: &PeerVersions) -> bool;
    fn fenced(&self) -> Option<Arc<str>>;
    fn hand_over(&self, to: Option<Id>);
}

/// A handle to the node loop, and receivers for the state that the loop publishes.
pub(crate) struct NodeLoopLink {
    pub(super) handle: Box<dyn LoopHandle>,
    pub(crate) machine: Box<dyn MachineHandle>,
    pub(crate) status: watch::Receiver<Status>,
    pub(super) common: watch::Receiver<Common>,
    pub(super) permissions: watch::Receiver<Option<PermissionsRecord>>,
    pub(super) health_samples: Arc<HealthSamples>,
    pub(super) highest_level: u32,
}

impl NodeLoopLink {
    /// Creates a link to the node loop of `handle`. The caller has to pass a `machine` that refers
    /// to the same node.
    pub(crate) fn new<M: Hosted>(handle: NodeHandle<M>, machine: impl MachineHandle + 'static) -> NodeLoopLink {
        NodeLoopLink {
            machine: Box::new(machine),
            status: handle.status(),
            common: handle.common(),
            permissions: handle.permissions(),
            health_samples: handle.health_samples(),
            highest_level: M::highest_level(),
            handle: Box::new(handle),
        }
    }
}

impl From<NodeHandle<Mvcc>> for NodeLoopLink {
    fn from(handle: NodeHandle<Mvcc>) -> NodeLoopLink {
        NodeLoopLink::new(handle.clone(), handle)
    }
}

/// Subscribes to the applied states of `handle`, and returns them as a stream.
pub(crate) fn applied_state_stream<M: Hosted>(handle: &NodeHandle<M>) -> BoxStream<'static, Arc<Executor<M>>> {
    unfold(handle.applied_states(), |mut states| async move { Some((states.next().await.ok()?, states)) }).boxed()
}

impl MachineHandle for NodeHandle<Mvcc> {
    fn queue(
        &self,
        waiter: WaitMode,
        is_alone: bool,
        request: RequestOf<Mvcc>,
        timeout_ms: u32,
    ) -> Result<QueuedAnswerFuture, Overloaded> {
        self.queue_with_wait_mode(waiter, is_alone, request, timeout_ms).map(Either::Left)
    }

    fn states(&self) -> BoxStream<'static, AppliedState> {
        applied_state_stream(self)
    }

    fn maintenance(&self, timers: Timers, config: &Options, number: u64) -> BoxFuture<'static, ()> {
        let node = self.clone();
        let limits = config.limits();
        let own_limits = config.own_limits;
        let labels = config.serving.labels.clone();
        let policy = history::CompactionPolicy::new(
            Some(number),
            config.serving.history_retention,
            (config.store_max_mib as u64) << 20,
        )
        .like_etcd_if(config.serving.is_like_etcd);
        Box::pin(async move {
            let declarations = join(quotas::run(&node, number, own_limits), labels::run(node.clone(), number, labels));
            tokio::join!(leases::run_lease_expiry(&node, &timers), history::run(&node, policy, limits), declarations);
        })
    }

    fn delegate(
        &self,
        leader: Id,
        session: Option<(OperationId, u64)>,
        command: Command,
    ) -> Option<BoxFuture<'_, Option<Reply>>> {
        NodeHandle::forward_lease_renewal(self, leader, session, command).map(FutureExt::boxed)
    }

    fn durable_state(&self) -> BoxFuture<'static, Option<StoredOf<Mvcc>>> {
        let (sender, receiver) = oneshot::channel();
        self.inspect(move |state, _| {
            // With the saved snapshot, a reader would apply the log again, into new memory.
            let durable = Durable { snapshot: state.executor.clone(), ..Durable::clone(&state.durable) };
            let _ = sender.send(Arc::new(durable));
        });
        receiver.map(Result::ok).boxed()
    }
}

impl<M: Hosted> LoopHandle for NodeHandle<M> {
    fn wake(&self) {
        NodeHandle::ring(self);
    }

    fn queue_barrier(&self, consistency: Consistency, timeout_ms: u32) -> Result<ReadBarrierFuture, Overloaded> {
        Ok(NodeHandle::queue_read_barrier(self, consistency, timeout_ms)?.boxed())
    }

    fn queue_lengths(&self) -> [(&'static str, usize); 2] {
        NodeHandle::queued(self)
    }

    fn members(&self, file: &[Member]) -> Members {
        Members::new(file, self)
    }

    fn applied_revision(&self) -> Revision {
        NodeHandle::applied_revision(self)
    }

    fn is_behind_leader(&self) -> bool {
        NodeHandle::is_behind_leader(self)
    }

    fn is_fenced_for_memory(&self) -> bool {
        NodeHandle::is_fenced_for_memory(self)
    }

    fn memory(&self) -> Gauge {
        self.memory
    }

    fn is_removed(&self) -> bool {
        NodeHandle::is_removed(self)
    }

    fn trusts_removal_report(&self, versions: &PeerVersions) -> bool {
        is_credible(self, versions)
    }

    fn fenced(&self) -> Option<Arc<str>> {
        NodeHandle::fenced(self)
    }

    fn hand_over(&self, to: Option<Id>) {
        NodeHandle::hand_over(self, to);
    }
}
