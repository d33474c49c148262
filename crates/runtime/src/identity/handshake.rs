//! Encodes and decodes the handshake between two nodes.
//!
//! A handshake is a [`Handshake`] in postcard's encoding, followed by its [`DiskPositions`]. A node
//! ignores what follows the parts that it knows, so a release can append more. Release 0.6 sends no
//! positions. Earlier releases send less than a [`Handshake`], and are refused.
//!
//! An answer is either `Ok` followed by a handshake, or a [`Rejection`]. Some rejections are also
//! followed by a handshake, from which the dialer may learn that its own data directory is wrong.
//! That happens if the dialer is refused because of a disk ID, by
//! a recovered cluster, or by another cluster of the same name.

use crate::identity::peer_disk_ids::node_id_from_number;
use crate::identity::roster::{HandshakeAdvertisement, HostsByNodeId};
use crate::machine::DataSummary;
use crate::wire::codec::{HandshakeHeader, PROTOCOL};
use crate::wire::rejection::Rejection;
use crate::wire::tcp_frames::HANDSHAKE_BYTES_MAX;
use crate::wire::versions::Versions;
use paxos_consensus::encoding::DigestKind;
use paxos_consensus::identity::succession::Predecessors;
use paxos_consensus::identity::{Abandoned, Evidence, HandshakeMessage, Position, Refusal, RunEnds};
use paxos_consensus::replica::registration::TEXT_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The part of a handshake that [`paxos_consensus::identity`] needs to check that both nodes have
/// the right data directories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HandshakeIdentity {
    /// What the sender knows about its own disk and about the receiver's disk.
    pub(crate) disk_evidence: Evidence,
    /// Whether the dialer only wants to find out which node answers at this address. No messages
    /// follow such a handshake.
    pub(crate) is_probe: bool,
    /// Why the accepting node refuses the node that opened the connection. Set only in the
    /// accepting node's reply.
    pub(crate) refusal: Option<Refusal>,
    /// The addresses that the sender no longer dials: see [`paxos_consensus::identity::Dialer`].
    pub(crate) abandoned: Abandoned,
}

/// The message that one side sends in a handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Handshake {
    pub(crate) hello: HandshakeHeader,
    pub(crate) versions: Versions,
    pub(crate) advertised: HandshakeAdvertisement,
    pub(crate) identity: HandshakeIdentity,
    /// The hosts of the members, as far as the sender knows them. Only nodes with TLS send any.
    pub(crate) hosts: HostsByNodeId,
    pub(crate) reserved_0: Reserved<0>,
    /// If the sender asks for a repair, the ID of the disk that is to replace its damaged one.
    pub(crate) successor: Option<u128>,
    pub(crate) reserved_1: Reserved<1>,
    /// The earlier clusters that the sender's cluster has replaced through disaster recovery.
    pub(crate) predecessors: Predecessors,
    /// A digest of the sender's list of initial members: see
    /// [`crate::options::ServingOptions::initial_members_digest`].
    pub(crate) initial_members_digest: u64,
    pub(crate) reserved_2: Reserved<1>,
    /// Whether the sender, its connected peers and the receiver together are still too few for a
    /// quorum: see [`HandshakeMessage::lacks_quorum`].
    pub(crate) lacks_quorum: bool,
    /// A summary of the sender's data, which helps the operator to tell two clusters apart.
    pub(crate) data_summary: Option<DataSummary>,
    pub(crate) reserved_3: Reserved<1>,
    pub(crate) digests: DigestKind,
    pub(crate) reserved_4: Reserved<1>,
    #[serde(skip)]
    pub(crate) positions: DiskPositions,
}

/// A byte that always has this value. Release 0.6 reads it as a capability.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reserved<const VALUE: u8>(u8);

impl<const VALUE: u8> Default for Reserved<VALUE> {
    fn default() -> Self {
        Reserved(VALUE)
    }
}

/// Why a frame is no [`Handshake`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BadHandshake {
    Malformed,
    /// The frame begins like a handshake. The reason is for its sender.
    Refused(Rejection),
}

/// The part of a handshake by which peers detect a disk that has gone back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskPositions {
    /// See [`HandshakeMessage::position`].
    pub(crate) position: Option<Position>,
    /// See [`HandshakeMessage::run_ends`].
    pub(crate) run_ends: RunEnds,
    /// See [`HandshakeMessage::seen_position`].
    pub(crate) seen_position: Option<Position>,
    /// [`HandshakeMessage::members`], each with its address, or with an empty string if that is
    /// unknown or does not fit.
    pub(crate) members: BTreeMap<u64, String>,
}

fn append_serialized(bytes: Vec<u8>, part: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(part, bytes).expect("serializing a handshake into a vector should not fail")
}

impl Handshake {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Handshake, BadHandshake> {
        let (hello, _) = postcard::take_from_bytes::<HandshakeHeader>(bytes).map_err(|_| BadHandshake::Malformed)?;
        if hello.protocol != PROTOCOL {
            return Err(BadHandshake::Refused(Rejection::Protocol(hello.protocol)));
        }
        let too_old = |_| BadHandshake::Refused(Rejection::Versions(true, env!("CARGO_PKG_VERSION").into()));
        let (handshake, rest) = postcard::take_from_bytes::<Handshake>(bytes).map_err(too_old)?;
        if handshake.advertised.address.len() > TEXT_MAX {
            return Err(BadHandshake::Malformed);
        }
        let positions = postcard::take_from_bytes(rest).map_or_default(|(positions, _)| positions);
        Ok(Handshake { positions, ..handshake })
    }

    /// Appends the handshake to `bytes`.
    pub(crate) fn encode_into(&self, bytes: Vec<u8>) -> Vec<u8> {
        // Peers refuse a handshake that is too long, so drop addresses and then hosts until it
        // fits. Drop the lowest node numbers first: peers are least likely to know the newest
        // members.
        let mut handshake = self.clone();
        loop {
            let whole = append_serialized(bytes.clone(), &(&handshake, &handshake.positions));
            if whole.len() <= HANDSHAKE_BYTES_MAX {
                return whole;
            }
            if let Some(address) = handshake.positions.members.values_mut().find(|address| !address.is_empty()) {
                address.clear();
            } else if handshake.hosts.pop_first().is_none() {
                return whole;
            }
        }
    }

    /// Decodes an answer: the verdict of the dialed node, and its handshake if it sent one.
    pub(crate) fn decode_verdict_and_handshake(
        bytes: &[u8],
    ) -> Result<(Result<(), Rejection>, Option<Handshake>), BadHandshake> {
        let (verdict, rest) = postcard::take_from_bytes(bytes).map_err(|_| BadHandshake::Malformed)?;
        Ok((verdict, (!rest.is_empty()).then(|| Handshake::decode(rest)).transpose()?))
    }

    /// Encodes the reply to a peer's handshake: `verdict` (accept or reject), followed by this
    /// node's handshake `own`, if given. [`Handshake::decode_verdict_and_handshake`] decodes it.
    pub(crate) fn encode_verdict_and_handshake(verdict: &Result<(), Rejection>, own: Option<&Handshake>) -> Vec<u8> {
        own.into_iter().fold(append_serialized(Vec::new(), verdict), |bytes, own| own.encode_into(bytes))
    }

    /// Converts this handshake to a [`HandshakeMessage`], which has only the fields that
    /// [`paxos_consensus::identity`] checks.
    pub(crate) fn to_identity_greeting(&self) -> HandshakeMessage {
        let cluster = Some(self.advertised.cluster_id).filter(|cluster| *cluster != 0);
        let disk_evidence = self.identity.disk_evidence.clone();
        let mut greeting =
            HandshakeMessage::new(node_id_from_number(self.hello.from), self.hello.store.0, cluster, disk_evidence);
        greeting.successor = self.successor;
        greeting.lacks_quorum = self.lacks_quorum;
        greeting.position = self.positions.position;
        greeting.run_ends.clone_from(&self.positions.run_ends);
        greeting.seen_position = self.positions.seen_position;
        greeting.members = self.positions.members.keys().copied().map(node_id_from_number).collect();
        greeting
    }

    pub(crate) fn is_probe(&self) -> bool {
        self.identity.is_probe
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::peer_disk_ids::PeerDiskIds;
    use crate::storage::identity::StoreId;
    use crate::transport::AddressBook;
    use paxos_consensus::identity::Contact;

    #[test]
    fn a_handshake_of_0_6_is_read_and_an_older_one_is_refused() {
        let me =
            HandshakeHeader { protocol: PROTOCOL, cluster: "c".into(), nodes: 3, from: 0, to: 1, store: StoreId(1) };
        let book = AddressBook { me: me.clone(), addresses: Default::default() };
        let own = book.build_handshake(
            1,
            Contact::default(),
            &PeerDiskIds::load_from_directory(None, 3, false, false).unwrap(),
        );
        let longer = [own.encode_into(Vec::new()), vec![9]].concat();
        assert_eq!(Handshake::decode(&longer).as_ref(), Ok(&own), "a later version may append more");
        let of_0_6 = append_serialized(Vec::new(), &own);
        assert_eq!(Handshake::decode(&of_0_6), Ok(Handshake { positions: DiskPositions::default(), ..own.clone() }));
        for length in append_serialized(Vec::new(), &me).len()..of_0_6.len() {
            let older = Handshake::decode(&of_0_6[..length]);
            assert!(matches!(older, Err(BadHandshake::Refused(Rejection::Versions(true, _)))), "{length}");
        }
        let with_hosts = |count| Handshake { hosts: (0..count).map(|n| (n, "h".repeat(250))).collect(), ..own.clone() };
        assert_eq!(Handshake::decode(&with_hosts(3).encode_into(Vec::new())), Ok(with_hosts(3)));
        let crowded = with_hosts(64).encode_into(Vec::new());
        assert!(crowded.len() <= HANDSHAKE_BYTES_MAX && Handshake::decode(&crowded).unwrap().hosts.contains_key(&63));
        let members = (0..64).map(|node| (node, "a".repeat(250))).collect();
        let crowded = Handshake { positions: DiskPositions { members, ..Default::default() }, ..own.clone() }
            .encode_into(Vec::new());
        let members = Handshake::decode(&crowded).unwrap().positions.members;
        assert!(crowded.len() <= HANDSHAKE_BYTES_MAX && members.len() == 64 && !members[&63].is_empty());
        for verdict in [Ok(()), Err(Rejection::Store(1))] {
            let answer = Handshake::encode_verdict_and_handshake(&verdict, Some(&own));
            assert_eq!(Handshake::decode_verdict_and_handshake(&answer), Ok((verdict, Some(own.clone()))));
        }
    }
}
