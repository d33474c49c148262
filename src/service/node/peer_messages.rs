//! The messages that the services of two nodes exchange beside the log, and their bytes.
//!
//! Other releases read these types, so variants and fields may only be added at the end. A receiver
//! ignores the bytes after a message.

use paxos_consensus::encoding::{self, Bounds};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::message::OperationId;
use paxos_runtime::machine::{BYTES_PER_DECODED_ELEMENT, COMMAND_BYTES_MAX, RuntimeMachine, append_encoded};
use paxos_runtime::node::SIDE_MESSAGE_BYTES_MAX;
use paxos_store::delegation::{Ticket, is_safe_to_submit_twice};
use paxos_store::lease_quorum::{Question, VoterAnswer};
use paxos_store::{Command, Mvcc, Reply};
use serde::{Deserialize, Serialize};

const _: () = assert!(paxos_store::limits::COMMAND_BYTES_MAX <= COMMAND_BYTES_MAX);

/// The messages of [`paxos_store::lease_quorum`]. An answer has the ticket of its question.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum LeaseMessage {
    Question { ticket: Ticket, question: Question },
    Answer { ticket: Ticket, answer: VoterAnswer },
}

/// A follower's request that the leader renew leases on its behalf, or the leader's answer.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum DelegationMessage {
    /// Asks the leader to submit `command` as if the leader had received it from a client.
    Request {
        ticket: Ticket,
        /// The operation's ID in its client's session, and the sequence number below which the
        /// client has acknowledged all replies.
        session: Option<(OperationId, u64)>,
        command: Command,
    },
    /// The leader's answer to the request with the same `ticket`.
    Outcome {
        ticket: Ticket,
        /// The result of the command, or `None` if the leader has not applied the command.
        reply: Option<Reply>,
        /// Roughly how far the leader had applied the log when it answered.
        applied: Slot,
    },
}

impl LeaseMessage {
    pub(crate) fn encode(&self) -> Vec<u8> {
        append_encoded(self, Vec::new())
    }

    /// The size of the frame bounds the decoded lists, whose elements are small.
    pub(crate) fn decode(payload: &[u8]) -> Option<LeaseMessage> {
        // An answer of release 0.6 ends before its floor, and a zero byte decodes as none.
        let without_floor = || postcard::from_bytes(&[payload, &[0]].concat()).ok();
        let is_answer = |message: &LeaseMessage| matches!(message, LeaseMessage::Answer { .. });
        match postcard::from_bytes(payload).ok().or_else(|| without_floor().filter(is_answer))? {
            LeaseMessage::Question { question, .. } if !question.is_valid() => None,
            message => Some(message),
        }
    }
}

impl DelegationMessage {
    pub(super) fn encode(&self) -> Vec<u8> {
        append_encoded(self, Vec::new())
    }

    /// Decodes in bounded memory. Rejects a command that may not be handed to the leader this way.
    pub(super) fn decode(payload: &[u8]) -> Option<DelegationMessage> {
        let bounds = Bounds {
            elements: SIDE_MESSAGE_BYTES_MAX,
            element_bytes: BYTES_PER_DECODED_ELEMENT,
            nesting: Mvcc::NESTING_MAX,
        };
        let message = encoding::deserialize(&mut postcard::Deserializer::from_bytes(payload), bounds).ok()?;
        let is_allowed = match &message {
            DelegationMessage::Request { command, .. } => is_safe_to_submit_twice(command) && Mvcc::is_allowed(command),
            DelegationMessage::Outcome { .. } => true,
        };
        is_allowed.then_some(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_consensus::replica::message::SessionId;
    use paxos_store::delegation::ForwardedLeaseRenewals;
    use paxos_store::lease_quorum::{Membership, Verdict};
    use paxos_store::limits::LEASE_BATCH_MAX;
    use paxos_store::{Call, Caller, Expiry, Lease, Request};

    /// The first ticket of a node in its run number 5.
    fn ticket() -> Ticket {
        ForwardedLeaseRenewals::new(5).begin(())
    }

    fn delegated(request: Request) -> DelegationMessage {
        let operation = OperationId { session: SessionId { slot: 6, position: 7 }, sequence: 8 };
        let command = Call::new(Caller::Anonymous, request).into();
        DelegationMessage::Request { ticket: ticket(), session: Some((operation, 9)), command }
    }

    fn asking(question: Question) -> LeaseMessage {
        LeaseMessage::Question { ticket: ticket(), question }
    }

    fn answer(floor: Option<u64>) -> LeaseMessage {
        let verdicts = vec![
            Verdict::Refused,
            Verdict::Renewed(Lease { ttl: 5, serial: 9 }),
            Verdict::Consented,
            Verdict::Remaining(8),
            Verdict::Timer { remaining_ms: 6, uncounted_ms: 2 },
        ];
        let answer = VoterAnswer { membership: Some(Membership { since: 7, voters: 3 }), verdicts, floor };
        LeaseMessage::Answer { ticket: ticket(), answer }
    }

    const ANSWER_OF_0_6: &[u8] = &[1, 5, 1, 1, 7, 3, 5, 0, 1, 10, 9, 2, 3, 8, 4, 6, 2];

    #[test]
    fn the_bytes_of_lease_messages_never_change() {
        let expiries = vec![Expiry { lease: 10, serial: 9 }];
        let samples: [(LeaseMessage, &[u8]); 4] = [
            (
                asking(Question::Renew { caller: Caller::Token("t".into()), leases: vec![10] }),
                &[0, 5, 1, 0, 1, 1, b't', 1, 20],
            ),
            (asking(Question::Consent { expiries, uncounted_ms: 3 }), &[0, 5, 1, 1, 1, 20, 9, 3]),
            (asking(Question::Remaining { id: 10, lease: Lease { ttl: 5, serial: 9 } }), &[0, 5, 1, 2, 20, 10, 9]),
            (answer(Some(4)), &[ANSWER_OF_0_6, &[1, 4]].concat()),
        ];
        for (message, bytes) in samples {
            assert_eq!(message.encode(), bytes);
            assert_eq!(LeaseMessage::decode(&bytes[..4]), None, "a part of {message:?}");
            assert_eq!(LeaseMessage::decode(&[bytes, &[1]].concat()).as_ref(), Some(&message));
            assert_eq!(LeaseMessage::decode(bytes), Some(message));
        }
        assert_eq!(LeaseMessage::decode(ANSWER_OF_0_6), Some(answer(None)));
    }

    #[test]
    fn the_bytes_of_delegations_never_change() {
        let outcome = DelegationMessage::Outcome { ticket: ticket(), reply: Some(Reply::Collected(6)), applied: 300 };
        let samples: [(DelegationMessage, &[u8]); 2] = [
            (delegated(Request::Renew(vec![10])), &[0, 5, 1, 1, 6, 7, 8, 9, 3, 0, 0, 0, 4, 1, 20]),
            (outcome, &[1, 5, 1, 1, 1, 6, 0xac, 0x02]),
        ];
        for (message, bytes) in samples {
            assert_eq!(message.encode(), bytes);
            assert!((0..bytes.len()).all(|length| DelegationMessage::decode(&bytes[..length]).is_none()));
            assert_eq!(DelegationMessage::decode(&[bytes, &[1]].concat()), Some(message));
        }
    }

    #[test]
    fn the_largest_question_about_leases_fits_and_a_longer_one_is_rejected() {
        let [largest, longer] = [LEASE_BATCH_MAX, LEASE_BATCH_MAX + 1].map(|count| {
            let expiries = vec![Expiry { lease: i64::MIN, serial: u64::MAX }; count];
            asking(Question::Consent { expiries, uncounted_ms: 0 }).encode()
        });
        assert!(largest.len() < SIDE_MESSAGE_BYTES_MAX && LeaseMessage::decode(&largest).is_some());
        assert_eq!(LeaseMessage::decode(&longer), None);
    }

    #[test]
    fn a_delegation_must_be_a_renewal() {
        assert_eq!(DelegationMessage::decode(&delegated(Request::Revoke(10)).encode()), None);
    }
}
