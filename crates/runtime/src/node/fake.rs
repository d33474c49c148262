//! A stand-in for the node loop, for tests of the layers above it.

use super::doorbell::Doorbell;
use super::handle::Delivered;
use super::requests::applied_state::StatePublisher;
use super::requests::delegation::Delegator;
use super::{ClientAnswer, Common, NodeHandle, NumberedRequest, Status};
use crate::machine::PermissionsRecord;
use crossbeam_channel::{Receiver, bounded};
use paxos_model::kv::Kv;
use paxos_model::replica::executor::Executor;
use std::sync::{Mutex, PoisonError};
use tokio::sync::watch;

/// A handle whose queues end in a test: the test plays the loop.
pub struct FakeLoop {
    pub handle: NodeHandle,
    pub inbox: Receiver<Delivered>,
    pub asked: Receiver<NumberedRequest>,
    publisher: Mutex<StatePublisher<Kv>>,
}

impl Default for FakeLoop {
    fn default() -> FakeLoop {
        let (peers, inbox) = bounded(10);
        let (requests, asked) = bounded(10);
        let wake = Doorbell::default();
        let publisher = StatePublisher::new(wake.clone());
        let (stop, _) = bounded(1);
        let (hand_overs, _) = bounded(1);
        let (_, status) = watch::channel(Status::default());
        let (_, common) = watch::channel(Common::default());
        let (_, permissions) = watch::channel(Some(PermissionsRecord::default()));
        let ((_, view), (_, admission)) = (watch::channel(Default::default()), watch::channel(Default::default()));
        let (inbox_bytes, clients, vitals) = Default::default();
        let handle = NodeHandle {
            peers,
            inbox_bytes,
            urgent: requests.clone(),
            requests,
            wake,
            states: publisher.channel.clone(),
            hand_overs,
            stop,
            clients,
            status,
            common,
            permissions,
            view,
            admission,
            stays_out: Default::default(),
            vitals,
            links: Default::default(),
            delegator: Delegator::new(None).into(),
        };
        FakeLoop { handle, inbox, asked, publisher: Mutex::new(publisher) }
    }
}

impl FakeLoop {
    /// Publishes `state` as the applied state.
    pub fn publish(&self, state: Executor<Kv>) {
        self.publisher.lock().unwrap_or_else(PoisonError::into_inner).publish(state);
    }

    /// Answers request `number`.
    pub fn answer(&self, number: u64, answer: ClientAnswer) {
        self.handle.clients.answer(number, answer);
    }
}
