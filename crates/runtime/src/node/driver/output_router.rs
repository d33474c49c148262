//! Routes the replica's outgoing messages: to clients, to other nodes, or back to this node.
//!
//! A message may be sent only after all state saved before it is synced to disk. This file does not
//! check that: `batch.rs` and `disk.rs` hold each message back until then.

use super::granted::Granted;
use super::keepalive::Keepalive;
use super::pacing::Pace;
use crate::machine::Hosted;
use crate::node::flow::Links;
use crate::node::health::round_trips::RoundTrips;
use crate::node::health::vitals::Vitals;
use crate::node::requests::pending_requests::{ClientAnswer, PendingRequests};
use crate::storage::Store;
use crate::telemetry::trace::Trace;
use crate::{MessageOf, StoredOf};
use paxos_model::kv::Kv;
use paxos_model::replica::message::Message;
use paxos_model::replica::room::Report;
use stateright::actor::Id;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// The destination of a message that flow control has dropped. The trace still counts it.
pub(super) const NOBODY: usize = u32::MAX as usize - 1;

/// A message as it travels between nodes, with its sender's report if it has one.
#[doc(hidden)]
pub type Envelope<M> = (MessageOf<M>, Option<Report>);

/// Sends messages to other nodes. Sending never blocks: a message that cannot be sent is dropped
/// and counted.
pub trait Peers<M: Hosted = Kv>: Send + Sync + 'static {
    /// Sends `message` to node `dst`. It may arrive late, or not at all.
    fn send(&self, dst: Id, message: MessageOf<M>);

    /// Sends each message to each node of its list, in this order.
    fn send_all(&self, messages: Vec<(Vec<Id>, MessageOf<M>)>) {
        for (to, message) in messages {
            to.iter().for_each(|dst| self.send(*dst, message.clone()));
        }
    }

    /// The same, with the sender's `report` for the messages that carry one.
    #[doc(hidden)]
    fn send_with_report(&self, messages: Vec<(Vec<Id>, MessageOf<M>)>, _report: Report) {
        self.send_all(messages);
    }

    /// What the transport measures. Without that there is no flow control: the transport gets every
    /// message of the replica, which repeats all that is unanswered on each resend tick.
    #[doc(hidden)]
    fn links(&self) -> Option<Arc<Links>> {
        None
    }

    /// Sends a frame with `body` to node `dst`, in order with the large messages.
    #[doc(hidden)]
    fn send_probe(&self, _dst: Id, _body: Vec<u8>) {}

    /// Sends a frame of a delegation to node `dst`, ahead of the queued messages. Returns false if
    /// it is not sent, as to a peer that cannot read it.
    #[doc(hidden)]
    fn send_delegation(&self, _dst: Id, _body: Vec<u8>) -> bool {
        false
    }
}

/// Where released messages go.
pub struct OutputRouter<M: Hosted = Kv> {
    id: Id,
    pub(crate) peers: Arc<dyn Peers<M>>,
    pace: Mutex<Option<Box<Pace<M>>>>,
    /// When the disk finished its last order. The loop may hear of that much later.
    disk_done: Mutex<Option<Instant>>,
    clients: Arc<PendingRequests<M>>,
    trace: Option<Trace<M>>,
    round_trips: RoundTrips,
    keepalive: Keepalive<M>,
    pub(crate) vitals: Arc<Vitals>,
    /// What the store said after its last commit. A `Report` is released, and can't carry it.
    pub(crate) store_wants_applied: AtomicBool,
    /// Whether outputs wait for the commit under way. If not, its report need not wake the loop.
    pub(crate) awaits_report: AtomicBool,
    granted: Mutex<Granted>,
    unsaved: Mutex<Option<StoredOf<M>>>,
}

impl<M: Hosted> OutputRouter<M> {
    /// Creates a router for node `id` that reaches other nodes through `peers`. If `trace` is
    /// given, the node's actions are recorded in it.
    pub fn new(id: Id, peers: Arc<dyn Peers<M>>, trace: Option<Trace<M>>) -> Self {
        let vitals = Arc::<Vitals>::default();
        OutputRouter {
            id,
            peers,
            pace: Mutex::default(),
            disk_done: Mutex::default(),
            clients: Arc::default(),
            trace,
            round_trips: RoundTrips::new(id, vitals.clone()),
            vitals,
            keepalive: Keepalive::default(),
            store_wants_applied: AtomicBool::new(false),
            awaits_report: AtomicBool::new(false),
            granted: Mutex::default(),
            unsaved: Mutex::default(),
        }
    }

    /// The space of the store as of its last commit, which the messages that leave tell the peers.
    pub(crate) fn granted(&self) -> MutexGuard<'_, Granted> {
        self.granted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The value for which the next probe must find space. A released `Order` can't carry it.
    pub(crate) fn unsaved(&self) -> MutexGuard<'_, Option<StoredOf<M>>> {
        self.unsaved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Grants the first credit of `store`, which holds `stored`. Call this before a driver starts.
    #[doc(hidden)]
    pub fn start_granting<S: Store<M> + ?Sized>(&self, store: &mut S, stored: Option<&StoredOf<M>>) {
        self.granted().start(store, &stored.cloned().unwrap_or_default());
    }

    pub(super) fn pace(&self) -> MutexGuard<'_, Option<Box<Pace<M>>>> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn disk_done(&self) -> MutexGuard<'_, Option<Instant>> {
        self.disk_done.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends `messages`, and a heartbeat that has waited until `now`.
    pub(crate) fn send_to_peers(&self, mut messages: Vec<(Vec<Id>, MessageOf<M>)>, now: Instant) {
        if let Some(pace) = &mut *self.pace() {
            messages = pace.pass(messages, now);
        }
        if !messages.is_empty() {
            let report = self.granted().report();
            self.peers.send_with_report(messages, report);
        }
    }

    /// How long peers take to answer.
    pub(crate) fn round_trips(&self) -> &RoundTrips {
        &self.round_trips
    }

    pub(crate) fn keepalive(&self) -> &Keepalive<M> {
        &self.keepalive
    }

    /// Repeats heartbeats or their acknowledgements if the node is busy: see `keepalive.rs`. Call
    /// this after each `pause` between heartbeats.
    #[doc(hidden)]
    pub fn keep_alive(&self, pause: std::time::Duration, now: Instant) {
        self.send_to_peers(self.keepalive.due(pause, now), now);
    }

    /// The trace, if the node writes one.
    pub(crate) fn trace(&self) -> Option<&Trace<M>> {
        self.trace.as_ref()
    }

    /// The clients that wait for an answer of this node.
    pub fn clients(&self) -> &Arc<PendingRequests<M>> {
        &self.clients
    }

    /// Releases `messages` in order. Returns those that the node sent to itself.
    pub(crate) fn release(&self, messages: Vec<(Id, MessageOf<M>)>, now: Instant) -> Vec<MessageOf<M>> {
        if let Some(trace) = self.trace.as_ref().filter(|_| !messages.is_empty()) {
            trace.releases(messages.len());
        }
        let (mut mine, mut answers) = (Vec::new(), Vec::new());
        // Equal messages to several nodes are joined, so that they are encoded once.
        let mut others: Vec<(Vec<Id>, MessageOf<M>)> = Vec::new();
        for (dst, message) in messages {
            match message {
                Message::Reply { number, outcome } => answers.push((number, ClientAnswer::Outcome(outcome))),
                message if dst == self.id => mine.push(message),
                _ if dst == Id::from(NOBODY) => {}
                message => {
                    self.round_trips.sent::<M>(dst, &message, now);
                    self.keepalive.sent(dst, &message, now);
                    match others.last_mut() {
                        Some((to, same)) if *same == message => to.push(dst),
                        _ => others.push((vec![dst], message)),
                    }
                }
            }
        }
        self.send_to_peers(others, now);
        // Answer the clients after sending to the peers. Waking many clients takes time, and the
        // messages to the peers can travel meanwhile.
        self.clients.answer_all(answers);
        mine
    }
}
