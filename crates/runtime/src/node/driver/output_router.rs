//! Sends the messages that the node has released, to clients or to other nodes.

use super::keepalive::KeepaliveState;
use super::space_credit::SpaceCredit;
use crate::MessageOf;
use crate::machine::RuntimeMachine;
use crate::memory::Gauge;
use crate::node::SideChannels;
use crate::node::flow::{AddressedMessages, Links, SharedOutboundFilter};
use crate::node::health::health_samples::HealthSamples;
use crate::node::health::round_trips::RoundTripTracker;
use crate::node::requests::pending_requests::{ClientAnswer, PendingRequests};
use crate::telemetry::group;
use crate::telemetry::trace::Trace;
use parking_lot::Mutex;
use parking_lot::MutexGuard;
use paxos_consensus::kv::Kv;
use paxos_consensus::node::Released;
use paxos_consensus::replica::free_space::Report;
use paxos_consensus::replica::message::Message;
use stateright::actor::Id;
use std::sync::Arc;
use std::time::Instant;

/// A message between nodes, with its sender's free-space report if it carries one.
pub type Envelope<M> = (MessageOf<M>, Option<Report>);

/// Sends messages to other nodes. Sending never blocks: a message that cannot be sent is dropped
/// and counted.
pub trait Peers<M: RuntimeMachine = Kv>: Send + Sync + 'static {
    /// Sends `message` to node `dst`. It may arrive late, or not at all.
    fn send(&self, dst: Id, message: MessageOf<M>);

    /// Sends each message to all the nodes that are listed with it. Messages are sent in the given
    /// order.
    fn send_all(&self, messages: Vec<(Vec<Id>, MessageOf<M>)>) {
        for (to, message) in messages {
            to.iter().for_each(|dst| self.send(*dst, message.clone()));
        }
    }

    /// Like [`Peers::send_all`], and attaches the free-space `report` to the messages that carry
    /// one.
    fn send_with_report(&self, messages: Vec<(Vec<Id>, MessageOf<M>)>, _report: Report) {
        self.send_all(messages);
    }

    /// Like [`Peers::send_with_report`], but takes the messages and their destinations
    /// in small vectors, which avoid heap allocation.
    fn send_to_destinations(&self, messages: AddressedMessages<M>, report: Report) {
        self.send_with_report(messages.into_iter().map(|(to, message)| (to.into_vec(), message)).collect(), report);
    }

    /// Returns the transport's measurements of the links to the peers, which flow control needs. If
    /// this returns `None`, flow control is off, and all unanswered messages are sent again each
    /// time the replica's resend timer fires.
    fn links(&self) -> Option<Arc<Links>> {
        None
    }

    /// Returns the channels for the program's messages. By default, they reach no peer.
    fn side_channels(&self) -> Arc<SideChannels> {
        Arc::default()
    }

    /// Sends `body`, an encoded probe that measures the link, to node `dst`. The probe must stay in
    /// order with the large messages to that node.
    fn send_probe(&self, _dst: Id, _body: Vec<u8>) {}

    /// Sends `body`, a side frame, to node `dst`, ahead of the queued messages. Returns false if
    /// nothing is sent.
    fn send_ahead(&self, _dst: Id, _body: Vec<u8>) -> bool {
        false
    }
}

/// Sends the node's messages to peers and clients. The loop and the disk thread share it.
pub struct OutputRouter<M: RuntimeMachine = Kv> {
    pub(crate) id: Id,
    pub(crate) gauges: Arc<M::Gauges>,
    pub(crate) peers: Arc<dyn Peers<M>>,
    pub(in crate::node) outbound: SharedOutboundFilter<M>,
    pub(crate) memory: Gauge,
    clients: Arc<PendingRequests<M>>,
    trace: Option<Trace<M>>,
    pub(crate) round_trips: RoundTripTracker,
    pub(crate) keepalive: KeepaliveState,
    pub(crate) health_samples: Arc<HealthSamples>,
    space_credit: Mutex<SpaceCredit>,
    pub(super) commit_seconds: metrics::Histogram,
}

impl<M: RuntimeMachine> OutputRouter<M> {
    /// Creates a router for node `id` that reaches other nodes through `peers`. If `trace` is
    /// given, the node's actions are recorded in it.
    pub fn new(id: Id, peers: Arc<dyn Peers<M>>, trace: Option<Trace<M>>) -> Self {
        OutputRouter::with_memory_gauge(id, peers, trace, Gauge::default())
    }

    pub(crate) fn with_memory_gauge(id: Id, peers: Arc<dyn Peers<M>>, trace: Option<Trace<M>>, memory: Gauge) -> Self {
        let health_samples = Arc::<HealthSamples>::default();
        let clients = Arc::new(PendingRequests::new(memory));
        let round_trips = RoundTripTracker::new(id, health_samples.clone());
        let commit_seconds = metrics::histogram!("paxos_commit_seconds", group::labels_with_group(&[]));
        OutputRouter {
            commit_seconds,
            id,
            peers,
            outbound: Default::default(),
            memory,
            clients,
            trace,
            round_trips,
            health_samples,
            keepalive: Default::default(),
            space_credit: Default::default(),
            gauges: Default::default(),
        }
    }

    fn send(&self, messages: AddressedMessages<M>) {
        if !messages.is_empty() {
            let report = self.lock_space_credit().free_space_report(self.memory);
            self.peers.send_to_destinations(messages, report);
        }
    }

    /// Locks the record of the store's free space, and of the space reserved for the leader's
    /// proposals, as of the last commit. Outgoing messages report both to the peers.
    pub(crate) fn lock_space_credit(&self) -> MutexGuard<'_, SpaceCredit> {
        self.space_credit.lock()
    }

    /// Repeats heartbeats or their acknowledgements if the node is busy: see `keepalive.rs`. Call
    /// this once every `pause`, the interval between heartbeats.
    pub fn keep_alive(&self, pause: std::time::Duration, now: Instant) {
        let repeats = self.outbound.lock().keepalives_to_resend(pause..self.keepalive.heartbeat_repeat_window(), now);
        self.send(repeats);
    }

    /// Returns the recorder of the replica's steps, or `None` if tracing is off.
    pub(crate) fn trace(&self) -> Option<&Trace<M>> {
        self.trace.as_ref()
    }

    /// Returns the table of client requests that wait for an answer from this node.
    pub fn clients(&self) -> &Arc<PendingRequests<M>> {
        &self.clients
    }

    /// Sends `messages` in order, together with any delayed heartbeat that is due at `now`.
    pub(crate) fn dispatch_messages(&self, Released { messages, count }: Released<M>, now: Instant) {
        if let (Some(trace), 1..) = (&self.trace, count) {
            trace.record_messages_sent(count);
        }
        let mut answers = Vec::new();
        // Equal messages to several nodes are joined, so that they are encoded once.
        let mut to_peers = AddressedMessages::<M>::new();
        for (dst, message) in messages {
            match message {
                Message::Reply { number, outcome } => answers.push((number, ClientAnswer::Outcome(outcome))),
                message => {
                    self.round_trips.record_sent::<M>(dst, &message, now);
                    match to_peers.last_mut() {
                        Some((to, previous)) if *previous == message => to.push(dst),
                        _ => to_peers.push(([dst].into(), message)),
                    }
                }
            }
        }
        let leaving = self.outbound.lock().messages_to_send_now(to_peers, now);
        self.send(leaving);
        // Answer the clients after sending to the peers. Waking many clients takes time, and the
        // messages to the peers can travel meanwhile.
        self.clients.send_answers(answers, now);
    }
}
