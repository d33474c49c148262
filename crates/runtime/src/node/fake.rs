//! A stand-in for the node loop, and a loop without a transport, for tests and measurements.

use super::channels::PeerMessage;
use super::handle::NodeChannels;
use super::requests::applied_state::StatePublisher;
use super::thread::Thread;
use super::{ClientAnswer, NodeHandle, NumberedRequest};
use super::{NodeIo, OutputRouter, Peers, Settings, Status, spawn_node_threads};
use crate::errors::Failure;
use crate::machine::{PermissionsRecord, RuntimeMachine};
use crate::options::Options;
use crate::storage::Store;
use crate::telemetry::trace::Trace;
use crossbeam_channel::Receiver;
use parking_lot::Mutex;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::executor::Executor;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::sync::watch;

/// A transport that drops every message.
pub(super) struct NoPeers;

impl<M: RuntimeMachine> Peers<M> for NoPeers {
    fn send(&self, _: stateright::actor::Id, _: crate::MessageOf<M>) {}
}

/// A node handle without a node loop. The test plays the loop: it reads the queued inputs, and
/// answers the requests.
pub struct FakeLoop<M: RuntimeMachine = Kv> {
    /// The handle that the code under test uses.
    pub handle: NodeHandle<M>,
    /// The messages of peers that the handle has queued.
    pub inbox: Receiver<PeerMessage<M>>,
    /// The requests that the handle has queued.
    pub asked: Receiver<NumberedRequest<M>>,
    publisher: Mutex<StatePublisher<M>>,
    _status: watch::Sender<Status>,
}

impl<M: RuntimeMachine> Default for FakeLoop<M> {
    fn default() -> Self {
        let router = OutputRouter::new(0.into(), Arc::new(NoPeers), None);
        let NodeChannels { mut handle, inbox, publish } =
            NodeHandle::with_channels(&router, 10, watch::channel(Default::default()).1);
        publish.permissions.send_replace(Some(PermissionsRecord::default()));
        publish.status.send_modify(|status| status.level = M::highest_level());
        handle.urgent = handle.requests.clone();
        FakeLoop {
            handle,
            inbox: inbox.peers,
            asked: inbox.requests,
            publisher: Mutex::new(publish.state),
            _status: publish.status,
        }
    }
}

impl<M: RuntimeMachine> FakeLoop<M> {
    /// Publishes `state` as the applied state.
    pub fn publish_applied_state(&self, state: Executor<M>) {
        self.publisher.lock().publish(state);
    }

    /// Sends `answer` to the client that waits for the request with the given number.
    pub fn answer(&self, number: u64, answer: ClientAnswer<M>) {
        self.handle.clients.answer(number, answer);
    }
}

/// Starts a node loop on `store`, without a transport or background tasks. Join the returned thread
/// to learn how the loop ended.
#[expect(clippy::type_complexity, reason = "a handle and a thread")]
pub fn start_loop<M: RuntimeMachine>(
    settings: Settings,
    mut store: impl Store<M>,
    peers: Arc<dyn Peers<M>>,
    trace: Option<Trace<M>>,
) -> Result<(NodeHandle<M>, JoinHandle<Result<(), Failure>>), Failure> {
    let stored = store.load()?;
    let admission = watch::channel(Default::default()).1;
    let io = NodeIo { store: Box::new(store), stored, peers, trace };
    match spawn_node_threads(settings, None, io, admission, &Options::default(), "")? {
        (handle, Thread::Real(thread)) => Ok((handle, thread)),
        (_, Thread::Simulated(_)) => Err(Failure::Other("a simulated host has no threads".into())),
    }
}
