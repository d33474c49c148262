//! A stand-in for the node loop, for tests of the layers above it.

use super::channels::PeerMessage;
use super::handle::NodeChannels;
use super::requests::applied_state::StatePublisher;
use super::{ClientAnswer, NodeHandle, NumberedRequest};
use super::{OutputRouter, Peers};
use crate::machine::PermissionsRecord;
use crate::util::mutex::Mutex;
use crossbeam_channel::Receiver;
use paxos_model::kv::Kv;
use paxos_model::replica::executor::Executor;
use std::sync::Arc;
use tokio::sync::watch;

/// A transport that drops every message.
pub(super) struct NoPeers;

impl<M: crate::machine::Hosted> Peers<M> for NoPeers {
    fn send(&self, _: stateright::actor::Id, _: crate::MessageOf<M>) {}
}

/// A node handle without a node loop. The test plays the loop: it reads the queued inputs, and
/// answers the requests.
pub struct FakeLoop {
    pub handle: NodeHandle,
    pub inbox: Receiver<PeerMessage>,
    pub asked: Receiver<NumberedRequest>,
    publisher: Mutex<StatePublisher<Kv>>,
}

impl Default for FakeLoop {
    fn default() -> FakeLoop {
        let router = OutputRouter::new(0.into(), Arc::new(NoPeers), None);
        let NodeChannels { mut handle, inbox, publish } =
            NodeHandle::with_channels(&router, 10, watch::channel(Default::default()).1);
        publish.permissions.send_replace(Some(PermissionsRecord::default()));
        handle.urgent = handle.requests.clone();
        FakeLoop { handle, inbox: inbox.peers, asked: inbox.requests, publisher: Mutex::new(publish.state) }
    }
}

impl FakeLoop {
    /// Publishes `state` as the applied state.
    pub fn publish_applied_state(&self, state: Executor<Kv>) {
        self.publisher.lock().publish(state);
    }

    /// Sends `answer` to the client that waits for the request with the given number.
    pub fn answer(&self, number: u64, answer: ClientAnswer) {
        self.handle.clients.answer(number, answer);
    }
}
