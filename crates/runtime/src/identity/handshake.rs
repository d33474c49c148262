//! Encodes and decodes the handshake between two nodes.
//!
//! Each release appends fields to the handshake of the previous release, and ignores the fields
//! that it does not know:
//!
//! | part | since |
//! |---|---|
//! | [`Hello`] | the first release |
//! | [`Versions`], [`HandshakeAdvertisement`] | protocol 4 |
//! | [`HandshakeIdentity`] | the rules of [`paxos_model::identity`] |
//! | [`HostsByNodeId`] | certificates that name only hosts |
//! | the draft of the highest feature level, the request for a repair | feature level 3 |
//! | whether the sender reads space reports, its cluster's [`Predecessors`] | feature level 3 |
//! | the digest of its initial members | feature level 3 |
//! | whether it reads probes | flow control |
//! | whether it lacks a quorum, and how much data it has | feature level 4 |
//! | whether it reads delegations, the kind of its digests | release 0.5.0 |
//! | whether it reads floats exactly | release 0.6.0 |
//! | the positions of both disks, the members for a late initial member | after release 0.6.0 |
//!
//! An answer is either `Ok` followed by a handshake, or a [`Rejection`]. Some rejections are also
//! followed by a handshake, from which the dialer may learn that its own data directory is wrong.
//! That happens if the dialer sent an [`HandshakeIdentity`] and is refused because of a disk ID, by
//! a recovered cluster, or by another cluster of the same name.

use crate::identity::pins::node_id_from_number;
use crate::identity::roster::{HandshakeAdvertisement, HostsByNodeId};
use crate::machine::DataSummary;
use crate::wire::codec::Hello;
use crate::wire::rejection::Rejection;
use crate::wire::tcp_frames::HANDSHAKE_BYTES_MAX;
use crate::wire::versions::Versions;
use paxos_model::encoding::DigestKind;
use paxos_model::identity::succession::Predecessors;
use paxos_model::identity::{Abandoned, Greeting, Position, Refusal, RunEnds, Testimony};
use paxos_model::replica::registration::TEXT_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The part of a handshake that [`paxos_model::identity`] needs to check that both nodes have the
/// right data directories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HandshakeIdentity {
    /// What the sender knows about its own disk and about the receiver's disk.
    pub(crate) testimony: Testimony,
    /// Whether the dialer only wants to find out which node answers at this address. No messages
    /// follow such a handshake.
    pub(crate) is_probe: bool,
    /// Why the accepting node refuses the node that opened the connection. Set only in the
    /// accepting node's reply.
    pub(crate) refusal: Option<Refusal>,
    /// The addresses that the sender no longer dials: see [`paxos_model::identity::Calling`].
    pub(crate) abandoned: Abandoned,
}

/// The message that one side sends in a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Handshake {
    pub(crate) hello: Hello,
    pub(crate) versions: Versions,
    pub(crate) advertised: HandshakeAdvertisement,
    pub(crate) identity_part: Option<HandshakeIdentity>,
    /// The hosts of the members, as far as the sender knows them. Only nodes with TLS send any.
    pub(crate) hosts: HostsByNodeId,
    /// If the sender's highest feature level is still in development, the number of the development
    /// version (draft) of that level which the sender implements. 0 if that level is released.
    pub(crate) draft: u32,
    /// If the sender asks for a repair, the ID of the disk that is to replace its damaged one.
    pub(crate) successor: Option<u128>,
    /// Whether the sender can decode a message that is followed by a report of free disk space: see
    /// [`paxos_model::replica::room`].
    pub(crate) reads_reports: bool,
    /// The earlier clusters that the sender's cluster has replaced through disaster recovery.
    pub(crate) predecessors: Predecessors,
    /// A digest of the sender's list of initial members: see
    /// [`crate::options::ServingOptions::initial_members_digest`].
    pub(crate) initial_members_digest: u64,
    /// Whether the sender understands probe frames, which measure the latency and bandwidth of a
    /// link: see `node/flow/probe.rs`.
    pub(crate) reads_probes: bool,
    /// Whether the sender, its connected peers and the receiver together are still too few for a
    /// quorum: see [`Greeting::lacks_quorum`].
    pub(crate) lacks_quorum: bool,
    /// A summary of the sender's data, which helps the operator to tell two clusters apart.
    pub(crate) data_summary: Option<DataSummary>,
    /// Whether the sender understands the frames with which a node passes lease renewals directly
    /// to the leader: see `node/requests/delegation.rs`.
    pub(crate) reads_delegations: bool,
    pub(crate) digests: DigestKind,
    /// Whether the sender can read every float in a `paxos_embed::Json`.
    pub(crate) reads_exact_floats: bool,
    /// See [`Greeting::position`].
    pub(crate) position: Option<Position>,
    /// See [`Greeting::run_ends`].
    pub(crate) run_ends: RunEnds,
    /// See [`Greeting::seen_position`].
    pub(crate) seen_position: Option<Position>,
    /// [`Greeting::members`], each with its address, or with an empty string if that is unknown or
    /// does not fit.
    pub(crate) members: BTreeMap<u64, String>,
}

fn append_serialized(bytes: Vec<u8>, part: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(part, bytes).expect("serializing a handshake into a vector should not fail")
}

/// Decodes the next field. Once a field is missing or malformed, all later calls return `None`.
fn decode_next<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Option<T> {
    let (part, rest) = postcard::take_from_bytes(std::mem::take(bytes)).ok()?;
    *bytes = rest;
    Some(part)
}

impl Handshake {
    /// Decodes a handshake. Returns `None` if the `Hello` or the versions are malformed.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Handshake> {
        let rest = &mut &*bytes;
        let hello = decode_next(rest)?;
        let versions = if rest.is_empty() { Versions::RELEASED } else { decode_next(rest)? };
        let advertised =
            decode_next::<HandshakeAdvertisement>(rest).filter(|advertised| advertised.address.len() <= TEXT_MAX);
        let rest = if advertised.is_some() { rest } else { &mut &[][..] };
        Some(Handshake {
            hello,
            versions,
            advertised: advertised.unwrap_or_default(),
            identity_part: decode_next(rest),
            hosts: decode_next(rest).unwrap_or_default(),
            draft: decode_next(rest).unwrap_or_default(),
            successor: decode_next(rest).unwrap_or_default(),
            reads_reports: decode_next(rest).unwrap_or_default(),
            predecessors: decode_next(rest).unwrap_or_default(),
            initial_members_digest: decode_next(rest).unwrap_or_default(),
            reads_probes: decode_next(rest).unwrap_or_default(),
            lacks_quorum: decode_next(rest).unwrap_or_default(),
            data_summary: decode_next(rest).unwrap_or_default(),
            reads_delegations: decode_next(rest).unwrap_or_default(),
            digests: decode_next(rest).unwrap_or_default(),
            reads_exact_floats: decode_next(rest).unwrap_or_default(),
            position: decode_next(rest).unwrap_or_default(),
            run_ends: decode_next(rest).unwrap_or_default(),
            seen_position: decode_next(rest).unwrap_or_default(),
            members: decode_next(rest).unwrap_or_default(),
        })
    }

    /// Appends the handshake to `bytes`.
    pub(crate) fn encode_into(&self, bytes: Vec<u8>) -> Vec<u8> {
        let bytes = append_serialized(bytes, &(&self.hello, self.versions, &self.advertised));
        let Some(identity_part) = &self.identity_part else { return bytes };
        let bytes = append_serialized(bytes, identity_part);
        // Peers refuse a handshake that is too long, so drop addresses and then hosts until it fits.
        // Drop the lowest node numbers first: peers are least likely to know the newest members.
        let mut members = self.members.clone();
        let mut hosts = self.hosts.clone();
        loop {
            let whole = append_serialized(
                bytes.clone(),
                &(
                    &hosts,
                    self.draft,
                    self.successor,
                    self.reads_reports,
                    &self.predecessors,
                    self.initial_members_digest,
                ),
            );
            let whole = append_serialized(
                whole,
                &(self.reads_probes, self.lacks_quorum, self.data_summary, self.reads_delegations),
            );
            let whole = append_serialized(whole, &(self.digests, self.reads_exact_floats));
            let whole = append_serialized(whole, &(self.position, &self.run_ends, self.seen_position, &members));
            if whole.len() <= HANDSHAKE_BYTES_MAX {
                return whole;
            }
            if let Some(address) = members.values_mut().find(|address| !address.is_empty()) {
                address.clear();
            } else if hosts.pop_first().is_none() {
                return whole;
            }
        }
    }

    /// Decodes an answer: the verdict of the dialed node, and its handshake if it sent one.
    pub(crate) fn decode_verdict_and_handshake(bytes: &[u8]) -> Option<(Result<(), Rejection>, Option<Handshake>)> {
        let (verdict, rest) = postcard::take_from_bytes::<Result<(), Rejection>>(bytes).ok()?;
        Some((verdict, Handshake::decode(rest)))
    }

    /// Encodes the reply to a peer's handshake: `verdict` (accept or reject), followed by this
    /// node's handshake `own`, if given. [`Handshake::decode_verdict_and_handshake`] decodes it.
    pub(crate) fn encode_verdict_and_handshake(verdict: &Result<(), Rejection>, own: Option<&Handshake>) -> Vec<u8> {
        own.into_iter().fold(append_serialized(Vec::new(), verdict), |bytes, own| own.encode_into(bytes))
    }

    /// Converts this handshake to a [`Greeting`], which has only the fields that
    /// [`paxos_model::identity`] checks.
    pub(crate) fn to_identity_greeting(&self) -> Greeting {
        let cluster = Some(self.advertised.cluster_id).filter(|cluster| *cluster != 0);
        let testimony = self.identity_part.as_ref().map(|identity_part| identity_part.testimony.clone());
        let mut greeting = Greeting::new(node_id_from_number(self.hello.from), self.hello.store.0, cluster, testimony);
        greeting.successor = self.successor;
        greeting.lacks_quorum = self.lacks_quorum;
        greeting.position = self.position;
        greeting.run_ends.clone_from(&self.run_ends);
        greeting.seen_position = self.seen_position;
        greeting.members = self.members.keys().copied().map(node_id_from_number).collect();
        greeting
    }

    pub(crate) fn is_probe(&self) -> bool {
        self.identity_part.as_ref().is_some_and(|identity_part| identity_part.is_probe)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::pins::Pins;
    use crate::storage::identity::StoreId;
    use crate::transport::AddressBook;
    use crate::wire::codec::PROTOCOL;
    use paxos_model::identity::Contact;

    #[test]
    fn each_release_reads_its_own_part_of_a_handshake() {
        let me = Hello { protocol: PROTOCOL, cluster: "c".into(), nodes: 3, from: 0, to: 1, store: StoreId(1) };
        let book = AddressBook { me: me.clone(), addresses: Default::default() };
        let own = book.build_handshake(1, Contact::default(), &Pins::open(None, 3, false).unwrap());
        let mut bytes = own.encode_into(Vec::new());
        bytes.push(9);
        assert_eq!(Handshake::decode(&bytes).as_ref(), Some(&own), "a later version may append more");
        let of_0_6 = Handshake { position: None, ..own.clone() };
        let added = append_serialized(Vec::new(), &(own.position, &own.run_ends, own.seen_position, &own.members));
        bytes.truncate(bytes.len() - added.len());
        assert_eq!(Handshake::decode(&bytes[..bytes.len() - 1]).as_ref(), Some(&of_0_6));
        let of_0_5 = Handshake { reads_exact_floats: false, ..of_0_6 };
        assert_eq!(Handshake::decode(&bytes[..bytes.len() - 2]).as_ref(), Some(&of_0_5));
        let of_0_4 = Handshake { reads_delegations: false, ..of_0_5 };
        assert_eq!(Handshake::decode(&bytes[..bytes.len() - 5]).as_ref(), Some(&of_0_4));
        let (released, _) = postcard::take_from_bytes::<(Hello, Versions, HandshakeAdvertisement)>(&bytes).unwrap();
        assert_eq!(released, (me.clone(), Versions::OWN, own.advertised.clone()));
        assert_eq!(
            Handshake::decode(&append_serialized(Vec::new(), &released)),
            Some(Handshake { identity_part: None, reads_reports: false, reads_probes: false, ..of_0_4 })
        );
        let first = append_serialized(Vec::new(), &me);
        assert_eq!(Handshake::decode(&first).map(|read| read.versions), Some(Versions::RELEASED));
        assert_eq!(Handshake::decode(&[first.as_slice(), &[0x80]].concat()), None);
        let with_hosts = |count| Handshake { hosts: (0..count).map(|n| (n, "h".repeat(250))).collect(), ..own.clone() };
        assert_eq!(Handshake::decode(&with_hosts(3).encode_into(Vec::new())), Some(with_hosts(3)));
        let drafted = Handshake { draft: 7, initial_members_digest: 9, successor: Some(u128::MAX), ..with_hosts(1) };
        assert_eq!(Handshake::decode(&drafted.encode_into(Vec::new())), Some(drafted));
        let crowded = with_hosts(64).encode_into(Vec::new());
        assert!(crowded.len() <= HANDSHAKE_BYTES_MAX && Handshake::decode(&crowded).unwrap().hosts.contains_key(&63));
        let members = (0..64).map(|node| (node, "a".repeat(250))).collect();
        let crowded = Handshake { members, ..own.clone() }.encode_into(Vec::new());
        let members = Handshake::decode(&crowded).unwrap().members;
        assert!(crowded.len() <= HANDSHAKE_BYTES_MAX && members.len() == 64 && !members[&63].is_empty());
        for verdict in [Ok(()), Err(Rejection::Store(1))] {
            let answer = Handshake::encode_verdict_and_handshake(&verdict, Some(&own));
            let (released, _) = postcard::take_from_bytes::<Result<Hello, Rejection>>(&answer).unwrap();
            assert_eq!(released, verdict.clone().map(|()| me.clone()));
            assert_eq!(Handshake::decode_verdict_and_handshake(&answer), Some((verdict, Some(own.clone()))));
        }
    }
}
