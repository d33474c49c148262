//! Tests the encoding of the largest and the most deeply nested messages of the MVCC store, which a
//! cluster runs from feature level 2 on.

use super::{decode_for, encode_for};
use crate::MessageOf;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::acceptor::VOTES_BYTES_MAX;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::message::{Act, Entry, Message, Operation, OperationId, SessionId, Vote};
use paxos_consensus::replica::settings::WINDOW_MAX;
use paxos_store::limits::{DEPTH_MAX, REQUEST_BYTES_MAX};
use paxos_store::{
    Call, Caller, Command, Delete, KeyRange, Mvcc, Operation as TxnOperation, Put, Request, RequestLimits, Txn,
};

fn command_for(request: Request) -> Command {
    Call::new(Caller::Token("a".repeat(64).into()), request).into()
}

fn promise(command: Command, count: u64) -> MessageOf<Mvcc> {
    let id = OperationId { session: SessionId { slot: u64::MAX, position: 0 }, sequence: u64::MAX };
    let operation = Operation::InSession { id, by_node: true, acknowledged_below: 1, act: Act::Apply(command) };
    let ballot = Ballot { round: 1, node: 1.into() };
    let entry = Entry::Batch([operation].into());
    let votes = (0..count).map(|slot| Vote { slot, ballot, entry: entry.clone() }).collect();
    Message::Promise { ballot, first: 0, votes }
}

fn nested_transaction(depth: usize) -> Command {
    let innermost = Txn::of(vec![TxnOperation::Delete(Delete { keys: KeyRange::all(), previous: true })]);
    command_for(Request::Txn((1..depth).fold(innermost, |txn, _| Txn::of(vec![TxnOperation::Txn(txn.into())]))))
}

fn survives_round_trip(message: &MessageOf<Mvcc>) -> bool {
    decode_for::<Mvcc>(&encode_for::<Mvcc>(message).expect("the message fits")).as_ref() == Some(message)
}

#[test]
fn the_largest_promise_fits_a_message() {
    let put = |bytes: usize| {
        let put = Put { key: "k".into(), value: vec![0xff; bytes].into(), ..Put::default() };
        Request::Txn(Txn::of(vec![TxnOperation::Put(put)]))
    };
    let largest = command_for(put(RequestLimits::HARD_LIMITS.bytes + 7));
    assert!(Mvcc::is_allowed(&largest) && !Mvcc::is_allowed(&command_for(put(RequestLimits::HARD_LIMITS.bytes + 8))));
    assert!(survives_round_trip(&promise(command_for(put(REQUEST_BYTES_MAX - put(0).size())), 2 * WINDOW_MAX)));
    assert!(survives_round_trip(&promise(
        largest,
        1 + VOTES_BYTES_MAX.div_ceil(RequestLimits::HARD_LIMITS.bytes) as u64
    )));
}

#[test]
fn transactions_are_decoded_up_to_the_maximum_depth() {
    assert!(survives_round_trip(&promise(nested_transaction(DEPTH_MAX), 1)));
    assert!(!survives_round_trip(&promise(nested_transaction(DEPTH_MAX + 1), 1)));
}

#[test]
fn endless_nesting_does_not_overflow_the_stack() {
    let [two, three] =
        [2, 3].map(|depth| encode_for::<Mvcc>(&promise(nested_transaction(depth), 1)).expect("the message fits"));
    let common = two.iter().zip(&three).take_while(|(a, b)| a == b).count();
    // Each level of nesting begins with three bytes: the variant, the number of comparisons and the
    // number of operations.
    let endless = [&three[..common], &three[common..common + 3].repeat(1 << 20)].concat();
    assert_eq!(decode_for::<Mvcc>(&endless), None);
}
