//! The channels between the node loop and other threads, and the values that they carry.

use super::driver::{disk::DiskJobCompletion, output_router::Envelope};
use super::notifier::Notifier;
use super::requests::applied_state::StatePublisher;
use crate::RequestOf;
use crate::machine::{PermissionsRecord, RuntimeMachine};
use crate::memory::INSUFFICIENT_MEMORY_MESSAGE;
use crossbeam_channel::Receiver;
use paxos_consensus::identity::{AwaitedMembers, Participation, View};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::{State, executor::Executor, settings::Settings};
use stateright::actor::Id;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use tokio::sync::watch;

/// The status of a node, as of the last input that its replica handled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The node's role: `leader`, `candidate` or `follower`.
    pub role: &'static str,
    /// The leader that this node follows, which may be itself.
    pub leader: Option<Id>,
    /// The highest ballot that this node has promised.
    pub ballot: Ballot,
    /// This node knows the decision of every slot below this one.
    pub decided: Slot,
    /// This node has applied every slot below this one.
    pub applied: Slot,
    /// The feature level of the cluster, as this node has applied it.
    pub level: u32,
    /// The latest snapshot holds the effect of every slot below this one.
    pub snapshot: Slot,
    /// The first decided slot whose entry is still in the log. Equals `decided` if there is none.
    pub first: Slot,
    /// The number of slots in the log.
    pub log_slots: usize,
    /// The number of open sessions.
    pub sessions: usize,
    /// The number of tombstones: deleted keys whose last version the store still keeps.
    pub tombstones: usize,
    /// The number of client requests that the replica has not answered yet.
    pub requests: usize,
    /// The slot at which this node's applied state was found to have diverged from the state of a
    /// majority of the nodes. If this is set, the node stops with an error.
    pub differs: Option<Slot>,
    /// Whether this node was removed from the cluster, and the other nodes no longer need it.
    pub removed: bool,
    /// Whether the store is full or nearly full. The node then refuses client writes that add data.
    pub full: bool,
}

/// The cluster-wide settings that result from the log entries that this node has applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Common {
    /// The settings that are replicated through the log. `None` while the cluster is at feature
    /// level 0, which has no replicated settings.
    pub settings: Option<Arc<Settings>>,
    /// Whether the latest membership change is complete.
    pub is_complete: bool,
}

impl Common {
    /// Extracts the settings from the applied state `executor`.
    pub fn from_state<M: RuntimeMachine>(executor: &Executor<M>) -> Common {
        let settings = executor.settings.clone();
        let is_complete = settings.as_ref().is_none_or(|settings| settings.complete_at() <= executor.applied);
        Common { settings, is_complete }
    }
}

/// Whether this node may vote and serve clients. The checks of its data directory's identity decide
/// this: see [`paxos_consensus::identity`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ParticipationStatus {
    pub(crate) participation: Participation,
    /// A message for the operator that says why the node is fenced (it neither votes nor serves
    /// clients), and how to fix that. `None` if the node is not fenced.
    pub(crate) fenced: Option<Arc<str>>,
    /// Whether the node refuses to vote and to serve clients because it was removed from the
    /// cluster.
    pub(crate) is_removed: bool,
    /// Whether the node refuses to vote and to serve clients because its data does not fit in its
    /// memory.
    pub(crate) is_too_small: bool,
    /// The members for which the node waits, because its disk is empty.
    pub(crate) awaited: Option<AwaitedMembers>,
}

impl ParticipationStatus {
    /// Returns the admission state of a node that lacks the memory to load its data, and so neither
    /// votes nor serves clients.
    pub(crate) fn for_insufficient_memory() -> ParticipationStatus {
        let fenced = Some(INSUFFICIENT_MEMORY_MESSAGE.into());
        ParticipationStatus { participation: Participation::Excluded, fenced, is_too_small: true, ..Default::default() }
    }
}

/// A message from a peer that is queued for the node loop.
pub struct PeerMessage<M: RuntimeMachine = Kv> {
    pub(super) src: Id,
    pub(super) envelope: Envelope<M>,
    /// An estimate of the message's size.
    pub(super) bytes: usize,
}

/// A client's request, preceded by its number in [`PendingRequests`](super::PendingRequests), the
/// table in which the client waits for the answer.
pub type NumberedRequest<M = Kv> = (u64, RequestOf<M>);

/// A function that reads the replica's state between two steps: see
/// [`NodeHandle::inspect`](super::NodeHandle::inspect).
pub(super) type Inspection<M> = Box<dyn FnOnce(&State<M>, Participation) + Send>;

/// One input for the node loop.
pub(super) enum NodeLoopInput<M: RuntimeMachine> {
    Message(PeerMessage<M>),
    Request(NumberedRequest<M>),
    Committed(DiskJobCompletion<M>),
}

/// The receivers from which the node's event loop takes peer messages, client requests and control
/// signals.
pub(super) struct NodeLoopInbox<M: RuntimeMachine> {
    pub(super) peers: Receiver<PeerMessage<M>>,
    pub(super) requests: Receiver<NumberedRequest<M>>,
    /// The queue of reads, lease renewals and administrative requests. The node loop keeps handling
    /// these even while it holds back ordinary writes.
    pub(super) urgent: Receiver<NumberedRequest<M>>,
    /// The loop runs these even while it takes no other input, because its disk is stalled.
    pub(super) inspections: Receiver<Inspection<M>>,
    /// Requests to hand the leadership over, each to the given node, or to any voter if `None`.
    pub(super) handover_requests: Receiver<Option<Id>>,
    pub(super) stop: Receiver<()>,
    pub(super) admission: watch::Receiver<ParticipationStatus>,
}

/// The senders through which the node's event loop publishes its state to other threads.
pub(super) struct NodeStatePublishers<M: RuntimeMachine> {
    pub(super) status: watch::Sender<Status>,
    pub(super) state: StatePublisher<M>,
    pub(super) common: watch::Sender<Common>,
    pub(super) permissions: watch::Sender<Option<PermissionsRecord>>,
    pub(super) view: watch::Sender<View>,
}

/// The wake-up signals and flags that the node's threads share.
#[derive(Default)]
pub(super) struct NodeThreadSignals {
    /// Wakes the actor thread, which runs the node loop.
    pub(super) actor: Notifier,
    /// Wakes the disk thread.
    pub(super) disk: Notifier,
    /// Tells the keepalive thread that the actor thread has ended.
    pub(super) actor_ended: Notifier,
    /// Whether the node loop has messages or unsaved state that are waiting for the current commit
    /// to finish. If false, the disk thread need not wake the loop when that commit finishes.
    pub(super) awaits_completion: AtomicBool,
    /// The total size of the queued peer messages, in bytes.
    pub(super) inbox_bytes: AtomicUsize,
    /// Whether the node has been ignoring its peers for lack of memory. See `memory_guard.rs`.
    pub(super) is_fenced_for_memory: AtomicBool,
}
