//! Side frames: the messages between peers that are not variants of the replica's `Message`.
//!
//! `Message` is part of the stable public API and cannot gain variants, so every new kind of
//! message is a variant of [`SideFrame`]. This file lists the tags, and is the only one that
//! encodes and decodes them. `docs/internals/recipes.md` has the steps for adding a variant.
//!
//! A side frame travels over TCP only. Its body is one tag byte, followed by the payload in
//! postcard's encoding. The receiver ignores any bytes after the payload, so a later release may
//! append fields.
//!
//! A node closes the connection when it receives a tag that it does not know. So a variant is sent
//! only to peers that have advertised support for it in their handshake.

use crate::machine::sizes::BYTES_PER_DECODED_ELEMENT;
use crate::machine::{RuntimeMachine, append_encoded};
use crate::node::flow::probe::Probe;
use bytes::Bytes;
use paxos_consensus::encoding::{self, Bounds};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::message::OperationId;
use paxos_store::delegation::Ticket;
use paxos_store::lease_quorum::{Question, VoterAnswer};
use serde::{Deserialize, Serialize};

// The first byte of a `Message` is the index of its variant, which counts up from 0. The tags count
// down from 0x7f, so that the two cannot be confused. Never change or reuse a released tag.
const LINK_PROBE_FRAME_TAG: u8 = 0x7f;
const DELEGATION_FRAME_TAG: u8 = 0x7e;
const LEASE_FRAME_TAG: u8 = 0x7d;

/// The size limit of a frame with lease renewals for the leader ([`SideFrame::Delegation`]), in
/// bytes, including its tag. The largest batch of renewals takes less than half of this limit.
pub(crate) const DELEGATION_MESSAGE_BYTES_MAX: usize = 64 << 10;
/// The size limit of a [`SideFrame::Lease`], in bytes, including its tag. The largest question or
/// answer takes less than half of this limit.
pub(crate) const LEASE_MESSAGE_BYTES_MAX: usize = 64 << 10;

/// A message between peers that the runtime handles itself, without passing it to the replica.
///
/// Only the variant `Delegation` depends on the state machine `M`. Code that uses other variants
/// can leave `M` at its default.
#[derive(Debug, PartialEq)]
pub(crate) enum SideFrame<M: RuntimeMachine = Kv> {
    /// Measures the round trip time and the bandwidth of the link. Sent only to peers whose
    /// handshake has `reads_probes`.
    Probe(Probe),
    /// A follower's request that the leader renew leases, or the leader's answer. Sent only to
    /// peers that have set `reads_delegations` in their handshake.
    Delegation(DelegationMessage<M::Command, M::Reply>),
    /// A question to a voter about leases that are renewed in memory, or its answer. Sent only to
    /// peers that support feature level 5, and only against the direction of a connection: see
    /// `transport/peers/reverse.rs`.
    Lease(LeaseMessage),
}

/// The messages of [`paxos_store::lease_quorum`]. An answer has the ticket of its question.
/// Other releases read this type, so variants and fields may only be added at the end.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants only pair a ticket with a type of the model")]
pub enum LeaseMessage {
    Question { ticket: Ticket, question: Question },
    Answer { ticket: Ticket, answer: VoterAnswer },
}

impl LeaseMessage {
    /// Returns the body of the message's side frame.
    pub fn encode(&self) -> Bytes {
        append_encoded(self, vec![LEASE_FRAME_TAG]).into()
    }
}

/// A follower's request that the leader renew leases on its behalf, or the leader's answer. Other
/// releases read this type, so variants and fields may only be added at the end.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum DelegationMessage<C, R> {
    /// Asks the leader to submit `command` as if the leader had received it from a client.
    Request {
        ticket: Ticket,
        /// The operation's ID in its client's session, and the sequence number below which the
        /// client has acknowledged all replies.
        session: Option<(OperationId, u64)>,
        command: C,
    },
    /// The leader's answer to the request with the same `ticket`.
    Outcome {
        ticket: Ticket,
        /// The result of the command, or `None` if the leader has not applied the command.
        reply: Option<R>,
        /// Roughly how far the leader had applied the log when it answered.
        applied: Slot,
    },
}

impl<M: RuntimeMachine> SideFrame<M> {
    /// Returns the body of the frame: the tag, then the payload.
    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            SideFrame::Probe(probe) => {
                let body = append_encoded(probe, vec![LINK_PROBE_FRAME_TAG]);
                let Some(log) = &probe.log else { return body };
                probe.position.iter().fold(append_encoded(log, body), |body, position| append_encoded(position, body))
            }
            SideFrame::Delegation(delegation) => append_encoded(delegation, vec![DELEGATION_FRAME_TAG]),
            SideFrame::Lease(message) => message.encode().into(),
        }
    }

    /// Decodes the body of a frame. Returns `None` if the first byte is not a known tag, which is
    /// the case for every encoded `Message`. Also returns `None` if the payload is damaged or not
    /// allowed.
    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        let (&tag, payload) = body.split_first()?;
        match tag {
            LINK_PROBE_FRAME_TAG => {
                let (probe, rest) = postcard::take_from_bytes(payload).ok()?;
                let Ok((log, rest)) = postcard::take_from_bytes(rest) else { return Some(SideFrame::Probe(probe)) };
                Some(SideFrame::Probe(Probe { log: Some(log), position: postcard::from_bytes(rest).ok(), ..probe }))
            }
            DELEGATION_FRAME_TAG if body.len() <= DELEGATION_MESSAGE_BYTES_MAX => {
                decode_delegation_message::<M>(payload).map(SideFrame::Delegation)
            }
            // The size of the frame bounds the decoded lists, whose elements are small.
            LEASE_FRAME_TAG if body.len() <= LEASE_MESSAGE_BYTES_MAX => match postcard::from_bytes(payload).ok()? {
                LeaseMessage::Question { question, .. } if !question.is_valid() => None,
                message => Some(SideFrame::Lease(message)),
            },
            _ => None,
        }
    }
}

/// Decodes a follower's request to renew leases, or the leader's answer, in bounded memory. Rejects
/// a request with a command that followers may not hand to the leader in this way.
fn decode_delegation_message<M: RuntimeMachine>(payload: &[u8]) -> Option<DelegationMessage<M::Command, M::Reply>> {
    let bounds = Bounds {
        elements: DELEGATION_MESSAGE_BYTES_MAX,
        element_bytes: BYTES_PER_DECODED_ELEMENT,
        nesting: M::NESTING_MAX,
    };
    let mut deserializer = postcard::Deserializer::from_bytes(payload);
    let delegation: DelegationMessage<M::Command, M::Reply> = encoding::deserialize(&mut deserializer, bounds).ok()?;
    let is_allowed = match &delegation {
        DelegationMessage::Request { command, .. } => M::is_safe_to_submit_twice(command) && M::is_allowed(command),
        DelegationMessage::Outcome { .. } => true,
    };
    is_allowed.then_some(delegation)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::flow::probe::{DiskSpeed, Micros, NodeLoad, PeerRole};
    use crate::wire::codec;
    use paxos_consensus::identity::Position;
    use paxos_consensus::replica::ballot::Ballot;
    use paxos_consensus::replica::message::{Message, SessionId};
    use paxos_store::delegation::ForwardedLeaseRenewals;
    use paxos_store::lease_quorum::{Membership, Verdict};
    use paxos_store::limits::LEASE_BATCH_MAX;
    use paxos_store::{Call, Caller, Expiry, Lease, Mvcc, Reply, Request};
    use std::time::Duration;

    fn probe() -> SideFrame<Mvcc> {
        let micros = |count| Micros::from_duration_saturating(Duration::from_micros(count));
        SideFrame::Probe(Probe {
            stamp: 300,
            echo: 2,
            echo_age: micros(3),
            quiet: micros(4),
            large_quiet: micros(5),
            bandwidth: 6,
            utilization: 7,
            is_saturated: true,
            load: NodeLoad {
                role: PeerRole::Leader(Ballot { round: 8, node: 9.into() }),
                sync: micros(10),
                budget: 11,
                writes_min: 12,
                is_origin: false,
                admitted: 13,
                round: micros(14),
                backlog: micros(15),
                disk: DiskSpeed { latency: micros(16), bandwidth: 17 },
                writes_max: 18,
            },
            log: None,
            position: None,
        })
    }

    /// Returns a sample request ID: that of the first request that a node delegates in its run
    /// number 5.
    fn ticket() -> Ticket {
        ForwardedLeaseRenewals::new(5).begin(())
    }

    fn delegated_request(request: Request) -> SideFrame<Mvcc> {
        let operation = OperationId { session: SessionId { slot: 6, position: 7 }, sequence: 8 };
        let command = Call::new(Caller::Anonymous, request).into();
        SideFrame::Delegation(DelegationMessage::Request { ticket: ticket(), session: Some((operation, 9)), command })
    }

    fn lease_question(question: Question) -> SideFrame<Mvcc> {
        SideFrame::Lease(LeaseMessage::Question { ticket: ticket(), question })
    }

    /// A frame with its bytes on the wire.
    struct Sample {
        frame: SideFrame<Mvcc>,
        bytes: Vec<u8>,
    }

    /// Returns one frame of each kind. Other releases read their bytes, so the bytes must never
    /// change.
    fn samples() -> [Sample; 7] {
        let lease = Lease { ttl: 5, serial: 9 };
        let verdicts = vec![
            Verdict::Refused,
            Verdict::Renewed(lease),
            Verdict::Consented,
            Verdict::Remaining(8),
            Verdict::Timer { remaining_ms: 6, uncounted_ms: 2 },
        ];
        let answer = VoterAnswer { membership: Some(Membership { since: 7, voters: 3 }), verdicts };
        let outcome = DelegationMessage::Outcome { ticket: ticket(), reply: Some(Reply::Collected(6)), applied: 300 };
        [
            Sample {
                frame: probe(),
                bytes: vec![0x7f, 0xac, 0x02, 2, 3, 4, 5, 6, 7, 1, 2, 8, 9, 10, 11, 12, 0, 13, 14, 15, 16, 17, 18],
            },
            Sample {
                frame: delegated_request(Request::Renew(vec![10])),
                bytes: vec![0x7e, 0, 5, 1, 1, 6, 7, 8, 9, 3, 0, 0, 0, 4, 1, 20],
            },
            Sample { frame: SideFrame::Delegation(outcome), bytes: vec![0x7e, 1, 5, 1, 1, 1, 6, 0xac, 0x02] },
            Sample {
                frame: lease_question(Question::Renew { caller: Caller::Token("t".into()), leases: vec![10] }),
                bytes: vec![0x7d, 0, 5, 1, 0, 1, 1, b't', 1, 20],
            },
            Sample {
                frame: lease_question(Question::Consent {
                    expiries: vec![Expiry { lease: 10, serial: 9 }],
                    uncounted_ms: 3,
                }),
                bytes: vec![0x7d, 0, 5, 1, 1, 1, 20, 9, 3],
            },
            Sample {
                frame: lease_question(Question::Remaining { id: 10, lease }),
                bytes: vec![0x7d, 0, 5, 1, 2, 20, 10, 9],
            },
            Sample {
                frame: SideFrame::Lease(LeaseMessage::Answer { ticket: ticket(), answer }),
                bytes: vec![0x7d, 1, 5, 1, 1, 7, 3, 5, 0, 1, 10, 9, 2, 3, 8, 4, 6, 2],
            },
        ]
    }

    #[test]
    fn the_bytes_of_side_frames_never_change() {
        for Sample { frame, bytes } in samples() {
            assert_eq!(frame.encode(), bytes);
            assert_eq!(SideFrame::<Mvcc>::decode(&bytes), Some(frame));
        }
    }

    #[test]
    fn appended_bytes_are_ignored_and_a_truncated_frame_is_rejected() {
        for Sample { frame, mut bytes } in samples() {
            for length in 0..bytes.len() {
                assert_eq!(SideFrame::<Mvcc>::decode(&bytes[..length]), None, "{length} bytes of {frame:?}");
            }
            bytes.push(1);
            assert_eq!(SideFrame::<Mvcc>::decode(&bytes), Some(frame));
        }
    }

    #[test]
    fn a_log_report_follows_the_fields_that_older_releases_read() {
        let [Sample { frame: SideFrame::Probe(older), bytes: older_bytes }, ..] = samples() else { unreachable!() };
        let bytes = [&older_bytes[..], &[19, 20, 1]].concat();
        let Some(SideFrame::<Mvcc>::Probe(probe)) = SideFrame::decode(&bytes) else { panic!("it is a probe") };
        let log = probe.log.expect("the probe has a report");
        assert_eq!((log.position.decided, log.claims_precedence), (19, true));
        assert_eq!(Probe { log: None, ..probe }, older);
        assert_eq!(SideFrame::<Mvcc>::Probe(probe).encode(), bytes);
        assert_eq!(SideFrame::<Mvcc>::decode(&[&bytes[..], &[1]].concat()), Some(SideFrame::Probe(probe)));

        let position = Position { promised: Ballot { round: 21, node: 2.into() }, decided: 22, filled: 23 };
        let with_position = SideFrame::<Mvcc>::Probe(Probe { position: Some(position), ..probe });
        assert_eq!(with_position.encode(), [&bytes[..], &[21, 2, 22, 23]].concat());
        assert_eq!(SideFrame::decode(&with_position.encode()), Some(with_position));
    }

    #[test]
    fn messages_and_unknown_tags_are_not_side_frames() {
        let message =
            codec::encode_for::<Mvcc>(&Message::Prepare { ballot: Ballot::default() }).expect("the message fits");
        assert_eq!(SideFrame::<Mvcc>::decode(&message), None);
        for Sample { mut bytes, .. } in samples() {
            assert_eq!(codec::decode_for::<Mvcc>(&bytes), None);
            bytes[0] = 0x40;
            assert_eq!(SideFrame::<Mvcc>::decode(&bytes), None);
        }
    }

    #[test]
    fn the_largest_question_about_leases_fits_and_a_longer_one_is_rejected() {
        let expiries = |count| Question::Consent {
            expiries: vec![Expiry { lease: i64::MIN, serial: u64::MAX }; count],
            uncounted_ms: 0,
        };
        let decodes = |count| SideFrame::<Mvcc>::decode(&lease_question(expiries(count)).encode()).is_some();
        assert_eq!([LEASE_BATCH_MAX, LEASE_BATCH_MAX + 1].map(decodes), [true, false]);
    }

    #[test]
    fn a_delegation_must_be_a_renewal_within_the_size_limit() {
        assert_eq!(SideFrame::<Mvcc>::decode(&delegated_request(Request::Revoke(10)).encode()), None);

        let mut bytes = delegated_request(Request::Renew(vec![10])).encode();
        bytes.resize(DELEGATION_MESSAGE_BYTES_MAX, 0);
        assert!(SideFrame::<Mvcc>::decode(&bytes).is_some());
        bytes.push(0);
        assert_eq!(SideFrame::<Mvcc>::decode(&bytes), None);
    }
}
