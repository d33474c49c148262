//! Sends the messages of the node loop by TCP or UDP.

use super::codec::{self, MESSAGE_MAX};
use super::peer_queue::PeerQueues;
use super::pins::Pins;
use super::refused_stores::RefusedStores;
use super::udp;
use super::versions::PeerVersions;
use crate::config::Kind;
use crate::machine::Hosted;
use crate::node::Peers;
use crate::telemetry::log_throttle::dropped;
use crate::{Machine, MessageOf};
use paxos_model::replica::ballot::Ballot;
use paxos_model::replica::message::Message;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

/// The queues to all peers, for both transports.
pub struct Network<M: Hosted = Machine> {
    kind: Kind,
    tcp: PeerQueues,
    udp: PeerQueues,
    versions: Arc<PeerVersions>,
    refused: Arc<RefusedStores>,
    machine: PhantomData<fn(M)>,
}

impl Network {
    /// A network that sends by `kind`.
    pub fn new(kind: Kind, tcp: PeerQueues, udp: PeerQueues) -> Self {
        Network::of_machine(kind, tcp, udp)
    }
}

impl<M: Hosted> Network<M> {
    /// The same for a machine of one's own.
    pub fn of_machine(kind: Kind, tcp: PeerQueues, udp: PeerQueues) -> Self {
        Network { kind, tcp, udp, versions: Arc::default(), refused: Arc::default(), machine: PhantomData }
    }

    /// Goes by what the peers have said in their handshakes: sends what is new in later versions of
    /// the protocol to those that know it, and heeds those that refuse this node's store.
    pub(crate) fn with_pins(self, pins: &Pins) -> Self {
        Network { versions: pins.versions.clone(), refused: pins.refused.clone(), ..self }
    }

    /// Whether `message` would begin the first election of a store that a peer refuses. That peer
    /// knew another store, so the cluster is not new. If a majority has lost its disks, the
    /// election would found a second cluster.
    fn would_found_again(&self, message: &MessageOf<M>) -> bool {
        matches!(message, Message::PreVote { promised, .. } if *promised == Ballot::default())
            && self.refused.was_refused()
    }
}

impl<M: Hosted> Peers<M> for Network<M> {
    fn send(&self, dst: Id, message: MessageOf<M>) {
        self.send_all(vec![(vec![dst], message)]);
    }

    fn send_all(&self, messages: Vec<(Vec<Id>, MessageOf<M>)>) {
        let mut by_tcp: BTreeMap<Id, Vec<Arc<[u8]>>> = BTreeMap::new();
        for (to, message) in messages.into_iter().filter(|(_, message)| !self.would_found_again(message)) {
            let Some(encoded) = codec::encode_for::<M>(&message) else {
                dropped("too_large", format_args!("a message to a peer has more than {MESSAGE_MAX} bytes"));
                continue;
            };
            let by_udp = self.kind == Kind::Udp && encoded.len() <= udp::BODY_MAX;
            let encoded: Arc<[u8]> = encoded.into();
            for dst in to.into_iter().filter(|dst| self.versions.can_read(*dst, &message)) {
                if by_udp {
                    self.udp.set_reached(dst, self.tcp.reached(dst));
                    self.udp.push(dst, std::slice::from_ref(&encoded));
                } else {
                    by_tcp.entry(dst).or_default().push(encoded.clone());
                }
            }
        }
        by_tcp.into_iter().for_each(|(dst, encoded)| self.tcp.push(dst, &encoded));
    }
}
