//! The messages that a node sent, for tests and measurements that deliver them by themselves.

use paxos::machine::Hosted;
use paxos::node::Peers;
use paxos::{Machine, MessageOf};
use paxos_model::replica::room::Report;
use stateright::actor::Id;
use std::sync::{Mutex, PoisonError};

/// Collects the messages that a node sends to others.
pub struct Outbox<M: Hosted = Machine>(Mutex<Vec<(Id, MessageOf<M>)>>, Mutex<Report>);

impl<M: Hosted> Default for Outbox<M> {
    fn default() -> Self {
        Outbox(Mutex::default(), Mutex::new(Report::UNLIMITED))
    }
}

impl<M: Hosted> Outbox<M> {
    /// Whether no message was sent since the last call of [`Outbox::take`].
    pub fn is_empty(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// What the node has said about its space with its last messages.
    pub fn report(&self) -> Report {
        *self.1.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes and returns the messages sent since the last call, in the order of sending.
    pub fn take(&self) -> Vec<(Id, MessageOf<M>)> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl<M: Hosted> Peers<M> for Outbox<M> {
    fn send(&self, dst: Id, message: MessageOf<M>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((dst, message));
    }

    fn send_with_report(&self, messages: Vec<(Vec<Id>, MessageOf<M>)>, report: Report) {
        *self.1.lock().unwrap_or_else(PoisonError::into_inner) = report;
        self.send_all(messages);
    }
}
