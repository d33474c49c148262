//! The handle through which other threads pass peer messages, client requests and the stop signal
//! to a running node.
//!
//! Each kind of input has a bounded queue, and no call here blocks. If a queue is full, a message
//! is dropped and a request is refused.

use super::channels::{
    Common, Inspection, NodeLoopInbox, NodeLoopInput, NodeStatePublishers, NumberedRequest, ParticipationStatus,
    PeerMessage, Status,
};
use super::driver::output_router::OutputRouter;
use super::driver::quick::{is_quick_message, is_quick_request};
use super::health::health_samples::HealthSamples;
use super::requests::applied_state::{AppliedStates, StateChannel, StatePublisher};
use super::requests::pending_requests::{ClientAnswer, Overloaded, PendingRequests, is_priority_request};
use super::requests::waiter::WaitMode;
use super::shared_loop::SharedLoop;
use crate::host::now;
use crate::machine::sizes;
use crate::machine::{PermissionsRecord, RuntimeMachine};
use crate::memory::Gauge;
use crate::memory::INSUFFICIENT_MEMORY_MESSAGE;
use crate::memory::shares;
use crate::node::{Lane, Peers, SideChannels};
use crate::{MessageOf, RequestOf};
use crossbeam_channel::{Sender, TrySendError, bounded};
use paxos_consensus::identity::{Participation, View};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::State;
use paxos_consensus::replica::executor::Executor;
use stateright::actor::Id;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// The byte limit for queued peer messages. A single message may exceed it.
const INBOX_BYTES_MAX: usize = 256 << 20;
/// The most functions that may wait to read the replica's state.
const INSPECTIONS_MAX: usize = 4096;

/// A handle to a running node. Its clones belong to the same node.
#[derive(Clone)]
pub struct NodeHandle<M: RuntimeMachine = Kv> {
    /// The ID of the node.
    pub id: Id,
    peers: Sender<PeerMessage<M>>,
    pub(super) requests: Sender<NumberedRequest<M>>,
    pub(super) urgent: Sender<NumberedRequest<M>>,
    inspections: Sender<Inspection<M>>,
    /// The queue of requests to hand over the leadership. It holds one request, and drops any
    /// further one.
    handover_requests: Sender<Option<Id>>,
    stop: Sender<()>,
    pub(super) shared: Arc<SharedLoop<M>>,
    states: StateChannel<M>,
    pub(super) clients: Arc<PendingRequests<M>>,
    pub(super) status: watch::Receiver<Status>,
    common: watch::Receiver<Common>,
    permissions: watch::Receiver<Option<PermissionsRecord>>,
    /// Tracks the memory usage of the node's process against its memory quota.
    pub memory: Gauge,
    /// The part of the replica's state that the node needs in order to decide whether its own disk
    /// ID and those of its peers are acceptable. See [`paxos_consensus::identity`].
    pub(crate) view: watch::Receiver<View>,
    pub(super) admission: watch::Receiver<ParticipationStatus>,
    pub(super) health_samples: Arc<HealthSamples>,
    pub(crate) links: Arc<super::Links>,
    /// The connections to the peers. The reference is weak, because a handle may outlive its node,
    /// and must not keep the connections open.
    transport: Weak<dyn Peers<M>>,
    /// Carries the program's own messages to and from its peers.
    pub side_channels: Arc<SideChannels>,
    /// See [`RuntimeMachine::Gauges`].
    pub gauges: Arc<<M as RuntimeMachine>::Gauges>,
}

/// What has become of a peer's message that was passed to the node loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Accepted,
    QueueFull,
    /// The loop ends before the transport does, so this is normal during a shutdown.
    NodeStopped,
}

/// A new handle, and the node loop's ends of its channels.
pub(super) struct NodeChannels<M: RuntimeMachine> {
    pub(super) handle: NodeHandle<M>,
    pub(super) inbox: NodeLoopInbox<M>,
    pub(super) publish: NodeStatePublishers<M>,
}

impl<M: RuntimeMachine> NodeHandle<M> {
    /// Creates the handle, together with the channel ends on which the node loop receives inputs
    /// and publishes its state. Each queue of messages or client requests holds up to `capacity`
    /// inputs.
    pub(super) fn with_channels(
        router: &OutputRouter<M>,
        capacity: usize,
        admission: watch::Receiver<ParticipationStatus>,
    ) -> NodeChannels<M> {
        let (peer_sender, peers) = bounded(capacity);
        let (request_sender, requests) = bounded(capacity);
        let (urgent_sender, urgent) = bounded(capacity);
        let (inspection_sender, inspections) = bounded(INSPECTIONS_MAX);
        let (handover_sender, handover_requests) = bounded(1);
        let (stop_sender, stop) = bounded(1);
        let shared = Arc::<SharedLoop<M>>::default();
        let publish = NodeStatePublishers {
            status: Default::default(),
            common: Default::default(),
            permissions: Default::default(),
            view: Default::default(),
            state: StatePublisher::new(shared.signals.actor.clone()),
        };
        let handle = NodeHandle {
            id: router.id,
            peers: peer_sender,
            requests: request_sender,
            urgent: urgent_sender,
            inspections: inspection_sender,
            handover_requests: handover_sender,
            stop: stop_sender,
            shared,
            states: publish.state.channel.clone(),
            clients: router.clients().clone(),
            status: publish.status.subscribe(),
            common: publish.common.subscribe(),
            permissions: publish.permissions.subscribe(),
            memory: router.memory,
            view: publish.view.subscribe(),
            admission: admission.clone(),
            health_samples: router.health_samples.clone(),
            links: router.peers.links().unwrap_or_default(),
            transport: Arc::downgrade(&router.peers),
            side_channels: router.peers.side_channels(),
            gauges: router.gauges.clone(),
        };
        let inbox = NodeLoopInbox { peers, requests, urgent, inspections, handover_requests, stop, admission };
        NodeChannels { handle, inbox, publish }
    }

    /// Queues a message from node `src`. Returns true if it was queued, and false if it was
    /// dropped, as happens when the queue is full. `message` must be of a kind that nodes exchange.
    pub fn deliver(&self, src: Id, message: MessageOf<M>) -> bool {
        self.deliver_envelope(src, (message, None), false) == Delivery::Accepted
    }

    /// Like [`NodeHandle::deliver`], for a message that may carry its sender's report of free disk
    /// space. If `may_step` is true and the loop is idle, the calling thread may run the loop for
    /// this message itself: see `shared_loop.rs`.
    pub(crate) fn deliver_envelope(&self, src: Id, envelope: super::Envelope<M>, may_step: bool) -> Delivery {
        let bytes = sizes::message_memory_bytes::<M>(&envelope.0);
        self.memory.record_message_size(bytes);
        let queued_bytes = self.shared.signals.inbox_bytes.fetch_add(bytes, Ordering::Relaxed);
        if may_step
            && is_quick_message::<M>(&envelope.0)
            && let Some(idle_loop) = self.shared.try_lock_idle()
        {
            idle_loop.handle_input(NodeLoopInput::Message(PeerMessage { src, envelope, bytes }));
            return Delivery::Accepted;
        }
        let fits = queued_bytes == 0 || queued_bytes + bytes <= self.memory.share(shares::INBOX, INBOX_BYTES_MAX);
        let delivery = if fits {
            match self.peers.try_send(PeerMessage { src, envelope, bytes }) {
                Ok(()) => Delivery::Accepted,
                Err(TrySendError::Full(_)) => Delivery::QueueFull,
                Err(TrySendError::Disconnected(_)) => Delivery::NodeStopped,
            }
        } else {
            Delivery::QueueFull
        };
        if delivery != Delivery::Accepted {
            self.shared.signals.inbox_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        self.ring();
        delivery
    }

    /// Queues a request and wakes the node loop. The returned receiver gets an answer at the latest
    /// shortly after `timeout_ms` milliseconds.
    pub fn request(
        &self,
        request: RequestOf<M>,
        timeout_ms: u32,
    ) -> Result<oneshot::Receiver<ClientAnswer<M>>, Overloaded> {
        let answer = self.queue(request, timeout_ms)?;
        self.ring();
        Ok(answer)
    }

    /// Queues a request without waking the loop. To wake it once for several requests, queue them
    /// all and then call [`NodeHandle::ring`].
    pub fn queue(
        &self,
        request: RequestOf<M>,
        timeout_ms: u32,
    ) -> Result<oneshot::Receiver<ClientAnswer<M>>, Overloaded> {
        self.queue_with_wait_mode(WaitMode::Detached, false, request, timeout_ms)
    }

    /// Queues a request, like [`NodeHandle::queue`]. `waiter` says how the caller waits for the
    /// answer, which determines whether the request's deadline may be extended.
    ///
    /// Set `is_alone` if the caller has no further requests to queue. This call then wakes the node
    /// loop. If the loop is idle and the request is small, the call instead handles the request on
    /// the calling thread.
    pub fn queue_with_wait_mode(
        &self,
        waiter: WaitMode,
        is_alone: bool,
        request: RequestOf<M>,
        timeout_ms: u32,
    ) -> Result<oneshot::Receiver<ClientAnswer<M>>, Overloaded> {
        let (number, answer) = self.clients.begin_with_wait_mode(waiter, &request, timeout_ms, now())?;
        if is_alone
            && is_quick_request::<M>(&request)
            && let Some(idle_loop) = self.shared.try_lock_idle()
        {
            idle_loop.handle_input(NodeLoopInput::Request((number, request)));
            return Ok(answer);
        }
        let requests = if is_priority_request::<M>(&request) { &self.urgent } else { &self.requests };
        if requests.try_send((number, request)).is_err() {
            self.clients.remove_unanswered(number);
            return Err(Overloaded);
        }
        if is_alone {
            self.ring();
        }
        Ok(answer)
    }

    /// Calls `inspection` with the replica's state between two steps, and with what the node may
    /// do. That state has every vote that the node has sent, and no disk delays the call.
    ///
    /// If no thread is running the node loop, the calling thread does the work. Returns false if
    /// `inspection` is dropped, because the queue is full or the node has stopped.
    pub fn inspect(&self, inspection: impl FnOnce(&State<M>, Participation) + Send + 'static) -> bool {
        if let Ok(event_loop) = self.shared.event_loop.try_lock()
            && let Some(event_loop) = event_loop.as_ref()
        {
            event_loop.inspect(inspection);
            return true;
        }
        let is_queued = self.inspections.try_send(Box::new(inspection)).is_ok();
        self.ring();
        is_queued
    }

    /// Wakes the node loop, so that it handles the queued requests.
    pub fn ring(&self) {
        // Repeated calls are harmless: one pending signal wakes the loop for all queued requests.
        self.shared.signals.actor.notify();
    }

    /// Returns a clone of this node's applied state. It reflects a prefix of the decided log, and
    /// may lag behind other nodes. The clone is cheap: it shares its data with the original.
    pub async fn applied(&self) -> Result<Executor<M>, Overloaded> {
        self.applied_states().next().await.map(Arc::unwrap_or_clone)
    }

    /// Returns a subscription from which the caller can repeatedly get the node's latest applied
    /// state.
    pub fn applied_states(&self) -> AppliedStates<M> {
        self.states.subscribe()
    }

    /// Returns the highest revision that this node has applied. Unlike [`NodeHandle::applied`],
    /// this does not wait for the loop, which may apply later writes before it answers.
    pub fn applied_revision(&self) -> i64 {
        self.states.revision()
    }

    /// Returns the name and the length of each input queue of the loop: `peers` and `clients`.
    pub fn queued(&self) -> [(&'static str, usize); 2] {
        [("peers", self.peers.len()), ("clients", self.requests.len() + self.urgent.len())]
    }

    /// Subscribes to the node's status.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Returns the health measurements, and the other shared state, that the node's threads
    /// publish.
    pub fn health_samples(&self) -> Arc<HealthSamples> {
        self.health_samples.clone()
    }

    /// Returns the node's current estimates of how long elections, consensus rounds and transfers
    /// take. Timeouts are derived from these estimates.
    pub fn timeouts(&self) -> super::Timeouts {
        self.health_samples.timeouts()
    }

    /// Whether the node has stopped, or failed.
    pub fn has_ended(&self) -> bool {
        self.status.has_changed().is_err()
    }

    /// Whether this node was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        let is_fenced = self.admission.borrow().is_removed;
        is_fenced || self.status.borrow().removed
    }

    /// If this node is fenced, so that it neither votes nor serves clients, returns the reason and
    /// the remedy. See [`paxos_consensus::identity`].
    pub fn fenced(&self) -> Option<Arc<str>> {
        let fenced = self.admission.borrow().fenced.clone();
        fenced.or_else(|| self.is_fenced_for_memory().then(|| INSUFFICIENT_MEMORY_MESSAGE.into()))
    }

    /// Whether this node neither votes nor serves clients because it has too little memory for the
    /// data.
    pub fn is_fenced_for_memory(&self) -> bool {
        self.shared.signals.is_fenced_for_memory.load(Ordering::Relaxed) || self.admission.borrow().is_too_small
    }

    /// Answers every request that has already been passed to the replica with "outcome unknown".
    pub fn fail_admitted_as_unknown(&self) {
        self.clients.fail_admitted_as_unknown();
    }

    /// Subscribes to the cluster-wide settings.
    pub fn common(&self) -> watch::Receiver<Common> {
        self.common.clone()
    }

    /// Whether the applied log lists `peer` as a member. The replica ignores the requests of other
    /// nodes, and so must whatever answers a peer without it.
    pub fn is_listed(&self, peer: Id) -> bool {
        self.common.borrow().settings.as_ref().is_some_and(|settings| settings.configurations.lists(peer))
    }

    /// Sends one of the program's own messages to `peer`, ahead of the replica's. Returns false if
    /// it is dropped, because it is too large, or `peer` is not connected or does not read.
    pub fn send_side_message(&self, peer: Id, lane: Lane, payload: &[u8]) -> bool {
        let Some(frame) = lane.frame(payload) else { return false };
        match lane {
            Lane::Forward => self.transport.upgrade().is_some_and(|peers| peers.send_ahead(peer, frame)),
            Lane::Reverse => self.side_channels.send_in_reverse(peer, frame.into()),
        }
    }

    /// Returns the measured round-trip time to `peer`.
    pub fn round_trip(&self, peer: Id) -> Duration {
        self.links.round_trip(peer)
    }

    /// Subscribes to the [`RuntimeMachine::permissions`] of the applied state. The value is `None`
    /// until the replica has started.
    ///
    /// A change is published before any later answer is sent. So if the receiver sees no change
    /// between the start of a request and its answer, the answer comes from a state with these
    /// permissions.
    pub fn permissions(&self) -> watch::Receiver<Option<PermissionsRecord>> {
        self.permissions.clone()
    }

    /// Asks the node, if it is the leader, to hand the leadership over to `to`, or to any other
    /// voter if `to` is `None`. The node's status shows when the leader has changed.
    pub fn hand_over(&self, to: Option<Id>) {
        let _ = self.handover_requests.try_send(to);
        self.ring();
    }

    /// Tells the node to stop. Clients that still wait are told that the outcome of their request
    /// is unknown.
    pub fn stop(&self) {
        // If the queue is full, a stop signal is already pending.
        let _ = self.stop.try_send(());
        self.ring();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Request;
    use crate::machine::sizes::tests::operation_with_1_mib_value;
    use crate::node::fake::FakeLoop;
    use paxos_consensus::kv::Query;
    use paxos_consensus::replica::message::Message;

    #[test]
    fn the_loop_is_woken_once_for_many_requests() {
        let FakeLoop { handle, asked, .. } = <FakeLoop>::default();
        let read = || Request::Read(Query::Get("k".into()));
        let queued = handle.queue(read(), 1000).expect("the queue has space");
        assert!(!handle.shared.signals.actor.take_notification());
        let others = [handle.request(read(), 1000), handle.request(read(), 1000)];
        assert_eq!(
            (
                asked.len(),
                handle.shared.signals.actor.take_notification(),
                handle.shared.signals.actor.take_notification()
            ),
            (3, true, false)
        );
        drop((queued, others));
    }

    #[test]
    fn a_message_for_a_stopped_loop_does_not_count_as_overload() {
        let FakeLoop { handle, inbox, .. } = <FakeLoop>::default();
        let deliver = || handle.deliver_envelope(1.into(), (Message::Decided { from: 0, entries: vec![] }, None), true);
        while deliver() == Delivery::Accepted {}
        assert_eq!(deliver(), Delivery::QueueFull);
        drop(inbox);
        assert_eq!(deliver(), Delivery::NodeStopped);
    }

    #[test]
    fn messages_that_wait_for_the_loop_are_bounded_in_bytes_and_in_number() {
        let FakeLoop { handle, inbox, .. } = <FakeLoop>::default();
        let from = Id::from(1);
        let fetch = |from| Message::Fetch { from, arriving: None };
        assert!(
            handle.deliver(
                from,
                Message::Forward { operations: vec![operation_with_1_mib_value(); 300].into(), relayed: false }
            ),
            "a single message may be larger than the limit"
        );
        assert!(!handle.deliver(from, fetch(0)));
        let bytes = inbox.recv().unwrap().bytes;
        assert!(bytes > 300 << 20);
        handle.shared.signals.inbox_bytes.fetch_sub(bytes, Ordering::Relaxed);
        assert!((0..10).all(|slot| handle.deliver(from, fetch(slot))));
        assert!(!handle.deliver(from, fetch(10)), "the queue holds ten messages");
        assert!(handle.shared.signals.inbox_bytes.load(Ordering::Relaxed) < 10_000);
    }
}
