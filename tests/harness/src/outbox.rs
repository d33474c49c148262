//! Captures the messages that a node sends, so that a test or a benchmark can deliver them itself.

use parking_lot::Mutex;
use paxos::machine::RuntimeMachine;
use paxos::{Machine, MessageOf};
use paxos_consensus::replica::free_space::Report;
use paxos_runtime::node::Links;
use paxos_runtime::node::Peers;
use stateright::actor::Id;
use std::sync::Arc;

/// Collects the messages that a node sends to others.
pub struct Outbox<M: RuntimeMachine = Machine> {
    messages: Mutex<Vec<(Id, MessageOf<M>)>>,
    report: Mutex<Report>,
    probes: Mutex<Vec<(Id, Vec<u8>)>>,
    links: Option<Arc<Links>>,
}

impl<M: RuntimeMachine> Default for Outbox<M> {
    fn default() -> Self {
        Outbox::new(None)
    }
}

impl<M: RuntimeMachine> Outbox<M> {
    /// With `links`, the node uses flow control.
    pub fn new(links: Option<Arc<Links>>) -> Self {
        Outbox { messages: Mutex::default(), report: Mutex::new(Report::UNLIMITED), probes: Mutex::default(), links }
    }

    pub fn take_probes(&self) -> Vec<(Id, Vec<u8>)> {
        std::mem::take(&mut *self.probes.lock())
    }

    /// Whether no message was sent since the last call of [`Outbox::take`].
    pub fn is_empty(&self) -> bool {
        self.messages.lock().is_empty()
    }

    /// Returns the report on free space that the node attached to its latest messages.
    pub fn report(&self) -> Report {
        *self.report.lock()
    }

    /// Removes and returns the messages sent since the last call, in the order of sending.
    pub fn take(&self) -> Vec<(Id, MessageOf<M>)> {
        std::mem::take(&mut *self.messages.lock())
    }
}

impl<M: RuntimeMachine> Peers<M> for Outbox<M> {
    fn send(&self, dst: Id, message: MessageOf<M>) {
        self.messages.lock().push((dst, message));
    }

    fn links(&self) -> Option<Arc<Links>> {
        self.links.clone()
    }

    fn send_probe(&self, dst: Id, body: Vec<u8>) {
        self.probes.lock().push((dst, body));
    }

    fn send_with_report(&self, messages: Vec<(Vec<Id>, MessageOf<M>)>, report: Report) {
        *self.report.lock() = report;
        self.send_all(messages);
    }
}
