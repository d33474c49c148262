//! The ways into a running node: messages from peers, requests of clients, and the order to stop.
//!
//! Each way is a bounded queue, and no call here blocks. If a queue is full, a message is dropped
//! and a request is refused.

use super::doorbell::Doorbell;
use super::driver::timers::now;
use super::health::vitals::Vitals;
use super::requests::applied_state::{AppliedStates, StateChannel};
use super::requests::delegation::Delegator;
use super::requests::pending_requests::{ClientAnswer, Overloaded, PendingRequests, is_urgent};
use super::requests::sizes;
use super::requests::waiter::Waiter;
use crate::machine::{Hosted, PermissionsRecord};
use crate::memory::headroom::TOO_SMALL;
use crate::{MessageOf, RequestOf, memory};
use crossbeam_channel::Sender;
use paxos_model::identity::{Participation, View};
use paxos_model::kv::Kv;
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::executor::Executor;
use paxos_model::replica::settings::Settings;
use stateright::actor::Id;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::sync::{oneshot, watch};

/// The byte limit for queued peer messages. A single message may exceed it.
const INBOX_BYTES: usize = 256 << 20;

/// What a node reports about itself, as of its latest step.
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
    /// The number of deleted keys whose version is remembered.
    pub tombstones: usize,
    /// The number of clients' requests that the replica has not answered yet.
    pub requests: usize,
    /// The slot at which this node's state was found to differ from that of a majority. If this is
    /// set, the node stops with an error.
    pub differs: Option<Slot>,
    /// Whether this node was removed from the cluster, and the others need it no more.
    pub removed: bool,
    /// Whether the store is full or nearly full. The node then refuses client writes that add data.
    pub full: bool,
}

/// What all nodes have in common, as this node has applied it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Common {
    /// The settings in the log; `None` at feature level 0.
    pub settings: Option<Arc<Settings>>,
    /// Whether the latest change of the members is complete.
    pub is_complete: bool,
}

impl Common {
    /// As `executor` has it.
    #[doc(hidden)]
    pub fn of<M: Hosted>(executor: &Executor<M>) -> Common {
        let settings = executor.settings.clone();
        let is_complete = settings.as_ref().is_none_or(|settings| settings.complete_at() <= executor.applied);
        Common { settings, is_complete }
    }
}

/// How far the rules of identity let a node take part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Admission {
    pub(crate) participation: Participation,
    /// Why it neither votes nor serves, with the remedy.
    pub(crate) fenced: Option<Arc<str>>,
    /// Whether the reason is that it was removed from the cluster.
    pub(crate) is_removed: bool,
}

impl Admission {
    /// That of a node which could not load its data.
    pub(crate) fn too_small() -> Admission {
        Admission { participation: Participation::Excluded, fenced: Some(TOO_SMALL.into()), is_removed: false }
    }
}

/// A message from a peer, and an estimate of its size in bytes.
pub(super) type Delivered<M = Kv> = (Id, super::Envelope<M>, usize);
/// A client's request, and the number under which the client waits for the answer.
pub type NumberedRequest<M = Kv> = (u64, RequestOf<M>);

/// A handle to a running node. Its clones belong to the same node.
#[derive(Clone)]
pub struct NodeHandle<M: Hosted = Kv> {
    pub(super) peers: Sender<Delivered<M>>,
    pub(super) inbox_bytes: Arc<AtomicUsize>,
    pub(super) requests: Sender<NumberedRequest<M>>,
    /// Reads and what keeps the cluster alive do not wait behind writes: see [`is_urgent`].
    pub(super) urgent: Sender<NumberedRequest<M>>,
    /// Wakes the loop for `requests` and `urgent`. The queue holds a single signal, which is
    /// enough for any number of requests.
    pub(super) wake: Doorbell,
    pub(super) states: StateChannel<M>,
    /// Holds a single wish to hand over: a further one that comes meanwhile is the same.
    pub(super) hand_overs: Sender<Option<Id>>,
    pub(super) stop: Sender<()>,
    pub(super) clients: Arc<PendingRequests<M>>,
    pub(super) status: watch::Receiver<Status>,
    pub(super) common: watch::Receiver<Common>,
    pub(super) permissions: watch::Receiver<Option<PermissionsRecord>>,
    /// What the rules of identity read of the replica.
    pub(crate) view: watch::Receiver<View>,
    pub(super) admission: watch::Receiver<Admission>,
    /// See [`super::memory_guard::MemoryGuard`].
    pub(super) stays_out: Arc<AtomicBool>,
    pub(super) vitals: Arc<Vitals>,
    pub(crate) links: Arc<super::Links>,
    pub(super) delegator: Arc<Delegator<M>>,
}

impl<M: Hosted> NodeHandle<M> {
    /// Queues a message from node `src`. Returns true if it was queued, and false if it was
    /// dropped, as happens when the queue is full. `message` must be of a kind that nodes exchange.
    pub fn deliver(&self, src: Id, message: MessageOf<M>) -> bool {
        self.deliver_envelope(src, (message, None))
    }

    /// The same for a message that may have come with its sender's report.
    pub(crate) fn deliver_envelope(&self, src: Id, envelope: super::Envelope<M>) -> bool {
        let bytes = sizes::of_message::<M>(&envelope.0);
        memory::note_arrival(bytes);
        let before = self.inbox_bytes.fetch_add(bytes, Ordering::Relaxed);
        let fits = before == 0 || before + bytes <= memory::shares::INBOX.up_to(INBOX_BYTES);
        let taken = fits && self.peers.try_send((src, envelope, bytes)).is_ok();
        if !taken {
            self.inbox_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        self.ring();
        taken
    }

    /// Queues a request and wakes the loop. The answer comes within `timeout_ms`, or a moment
    /// later.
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
        self.queue_for(Waiter::Detached, request, timeout_ms)
    }

    /// The same for any kind of `waiter`.
    #[doc(hidden)]
    pub fn queue_for(
        &self,
        waiter: Waiter,
        request: RequestOf<M>,
        timeout_ms: u32,
    ) -> Result<oneshot::Receiver<ClientAnswer<M>>, Overloaded> {
        let (number, answer) = self.clients.begin_for(waiter, &request, timeout_ms, now())?;
        let requests = if is_urgent::<M>(&request) { &self.urgent } else { &self.requests };
        if requests.try_send((number, request)).is_err() {
            self.clients.forget(number);
            return Err(Overloaded);
        }
        Ok(answer)
    }

    /// Wakes the loop for the requests that are queued.
    pub fn ring(&self) {
        // If a signal is pending already, the loop will wake anyway.
        self.wake.ring();
    }

    /// Returns a clone of this node's applied state. It reflects a prefix of the decided log, and
    /// may lag behind other nodes. The clone is cheap: it shares its data with the original.
    pub async fn applied(&self) -> Result<Executor<M>, Overloaded> {
        self.applied_states().next().await.map(Arc::unwrap_or_clone)
    }

    /// Subscribes to the applied state.
    #[doc(hidden)]
    pub fn applied_states(&self) -> AppliedStates<M> {
        self.states.subscribe()
    }

    /// The number of inputs that wait for the loop, by their source.
    pub fn queued(&self) -> [(&'static str, usize); 2] {
        [("peers", self.peers.len()), ("clients", self.requests.len() + self.urgent.len())]
    }

    /// What the node reports about itself. The receiver is told of each change.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// What the node measures about itself.
    #[doc(hidden)]
    pub fn vitals(&self) -> Arc<Vitals> {
        self.vitals.clone()
    }

    /// The timeouts in force.
    #[doc(hidden)]
    pub fn timeouts(&self) -> super::Timeouts {
        self.vitals.timeouts()
    }

    /// Whether the node has stopped, or failed.
    #[doc(hidden)]
    pub fn has_ended(&self) -> bool {
        self.status.has_changed().is_err()
    }

    /// Whether this node was removed from the cluster.
    #[doc(hidden)]
    pub fn is_removed(&self) -> bool {
        let is_fenced = self.admission.borrow().is_removed;
        is_fenced || self.status.borrow().removed
    }

    /// Why this node neither votes nor serves, with the remedy: see [`paxos_model::identity`].
    pub fn fenced(&self) -> Option<Arc<str>> {
        self.admission
            .borrow()
            .fenced
            .clone()
            .or_else(|| self.stays_out.load(Ordering::Relaxed).then(|| TOO_SMALL.into()))
    }

    /// Tells the clients whose requests the replica has that their outcome is unknown.
    #[doc(hidden)]
    pub fn interrupt(&self) {
        self.clients.interrupt_admitted();
    }

    /// What all nodes have in common. The receiver is told of each change.
    pub fn common(&self) -> watch::Receiver<Common> {
        self.common.clone()
    }

    /// The [`Hosted::permissions`] of the applied state; `None` until the replica has started.
    ///
    /// A change is published before any later answer leaves. So if the receiver sees no change from
    /// before a request until its answer, the answer comes from a state with these permissions.
    pub fn permissions(&self) -> watch::Receiver<Option<PermissionsRecord>> {
        self.permissions.clone()
    }

    /// Asks the node, if it is the leader, to hand the leadership over to `to`, or to any other
    /// voter if `to` is `None`. The node's status shows when the leader has changed.
    pub fn hand_over(&self, to: Option<Id>) {
        let _ = self.hand_overs.try_send(to);
        self.ring();
    }

    /// Tells the node to stop. Clients that still wait are told that the outcome of their request
    /// is unknown.
    pub fn stop(&self) {
        // If the queue is full, the node has been told already.
        let _ = self.stop.try_send(());
        self.ring();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Request;
    use crate::node::fake::FakeLoop;
    use crate::node::requests::sizes::tests::large;
    use paxos_model::kv::Query;
    use paxos_model::replica::message::Message;

    #[test]
    fn the_loop_is_woken_once_for_many_requests() {
        let FakeLoop { handle, asked, .. } = FakeLoop::default();
        let read = || Request::Read(Query::Get("k".into()));
        let quiet = handle.queue(read(), 1000).expect("there is room");
        assert!(!handle.wake.take());
        let others = [handle.request(read(), 1000), handle.request(read(), 1000)];
        assert_eq!((asked.len(), handle.wake.take(), handle.wake.take()), (3, true, false));
        drop((quiet, others));
    }

    #[test]
    fn messages_that_wait_for_the_loop_are_bounded_in_bytes_and_in_number() {
        let FakeLoop { handle, inbox, .. } = FakeLoop::default();
        let from = Id::from(1);
        let fetch = |from| Message::Fetch { from, arriving: None };
        assert!(
            handle.deliver(from, Message::Forward { operations: vec![large(); 300].into(), relayed: false }),
            "a single message may be larger than the limit"
        );
        assert!(!handle.deliver(from, fetch(0)));
        let (_, _, bytes) = inbox.recv().unwrap();
        assert!(bytes > 300 << 20);
        handle.inbox_bytes.fetch_sub(bytes, Ordering::Relaxed);
        assert!((0..10).all(|slot| handle.deliver(from, fetch(slot))));
        assert!(!handle.deliver(from, fetch(10)), "the queue holds ten messages");
        assert!(handle.inbox_bytes.load(Ordering::Relaxed) < 10_000);
    }
}
