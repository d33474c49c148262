//! Sends the messages of the node loop by TCP or UDP.

use super::peers::peer_queue::PeerQueues;
use super::udp;
use crate::MessageOf;
use crate::machine::RuntimeMachine;
use crate::machine::append_encoded;
use crate::node::AddressedMessages;
use crate::node::SideChannels;
use crate::node::observer::observe;
use crate::node::{Links, Peers};
use crate::options::Kind;
use crate::telemetry::log_throttle::count_and_log_dropped;
use crate::wire::codec::{self, EncodedMessage, MESSAGE_MAX};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::free_space::Report;
use paxos_consensus::replica::message::Message;
use smallvec::SmallVec;
use stateright::actor::Id;
use std::marker::PhantomData;
use std::sync::Arc;

/// The queues to all peers, for both transports.
pub struct Network<M: RuntimeMachine = Kv> {
    kind: Kind,
    tcp: PeerQueues,
    udp: PeerQueues,
    machine: PhantomData<fn(M)>,
}

impl<M: RuntimeMachine> Network<M> {
    /// Creates a network that sends by the transport `kind`.
    pub fn new(kind: Kind, tcp: PeerQueues, udp: PeerQueues) -> Self {
        Network { kind, tcp, udp, machine: PhantomData }
    }
}

impl<M: RuntimeMachine> Peers<M> for Network<M> {
    fn send(&self, dst: Id, message: MessageOf<M>) {
        self.send_all(vec![(vec![dst], message)]);
    }

    fn send_all(&self, messages: Vec<(Vec<Id>, MessageOf<M>)>) {
        self.encode_and_enqueue(messages, None);
    }

    fn send_with_report(&self, messages: Vec<(Vec<Id>, MessageOf<M>)>, report: Report) {
        self.encode_and_enqueue(messages, Some(report));
    }

    fn send_to_destinations(&self, messages: AddressedMessages<M>, report: Report) {
        self.encode_and_enqueue(messages, Some(report));
    }

    fn links(&self) -> Option<Arc<Links>> {
        Some(self.tcp.links.clone())
    }

    fn side_channels(&self) -> Arc<SideChannels> {
        self.tcp.side_channels.clone()
    }

    fn send_probe(&self, dst: Id, body: Vec<u8>) {
        self.tcp.push(dst, [&body.into()].into_iter());
    }

    fn send_ahead(&self, dst: Id, body: Vec<u8>) -> bool {
        self.tcp.push_urgent(dst, body.into())
    }
}

impl<M: RuntimeMachine> Network<M> {
    fn encode_and_enqueue(
        &self,
        messages: impl IntoIterator<Item = (impl IntoIterator<Item = Id>, MessageOf<M>)>,
        report: Option<Report>,
    ) {
        let mut by_tcp = SmallVec::<(Id, EncodedMessage), 8>::new();
        for (to, message) in messages {
            observe::<M>(|observer| observer.sent(&message));
            let Some(encoded) = codec::encode_for::<M>(&message) else {
                count_and_log_dropped(
                    "too_large",
                    format_args!(
                        "a message to a peer was not sent, because the message has more than {MESSAGE_MAX} bytes"
                    ),
                );
                continue;
            };
            // A promise is never sent by UDP. A datagram identifies its receiver only by node
            // number. If the candidate's disk were replaced, a delayed promise could reach the node
            // on its new disk, and let it lead a second time in the same ballot.
            let is_promise = matches!(message, Message::Promise { .. });
            let length = encoded.len();
            let report = report.filter(|_| Report::goes_with::<M>(&message));
            let with_report =
                EncodedMessage::from(report.iter().fold(encoded, |bytes, report| append_encoded(report, bytes)));
            let encoded =
                with_report.slice(..if with_report.len() <= MESSAGE_MAX { with_report.len() } else { length });
            let fits = !is_promise && encoded.len() <= udp::DATAGRAM_BODY_BYTES_MAX;
            for dst in to {
                let by_udp = self.kind == Kind::Udp && self.tcp.links.should_send_as_datagram(dst, fits);
                let connected_address = by_udp.then(|| self.tcp.connected_address(dst)).flatten();
                // Datagrams are sent only after a handshake, in which the peer can refuse this
                // node.
                if connected_address.is_some() {
                    self.udp.set_connected_address(dst, connected_address);
                    self.udp.push(dst, [&encoded].into_iter());
                } else {
                    by_tcp.push((dst, encoded.clone()));
                }
            }
        }
        by_tcp.sort_by_key(|(dst, _)| *dst);
        by_tcp.chunk_by(|a, b| a.0 == b.0).for_each(|all| self.tcp.push(all[0].0, all.iter().map(|(_, it)| it)));
    }
}
