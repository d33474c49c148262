//! Encodes and decodes arbitrary messages of every kind.

use crate::options::WINDOW_MAX;
use crate::storage::identity::StoreId;
use crate::wire::codec::{self, BATCHED_ENTRIES_BYTES_MAX, ELEMENTS_MAX, HEADER, HandshakeHeader, PROTOCOL, Seal};
use crate::{Command, KEY_MAX, Msg, VALUE_MAX};
use paxos_consensus::kv::{self, Kv, Put, Query, Reply, Versioned, Written};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::message::{
    Act, Arrived, Done, Entry, Message, Operation, OperationId, Outcome, ReadId, Refusal, Request, SessionId,
    Uncertainty, Vote, operation_bytes,
};
use paxos_consensus::replica::registration::{Promotion, Registration};
use paxos_consensus::replica::settings::{Change, Settings};
use paxos_consensus::replica::snapshot_items::{SnapshotItem, SnapshotItemOf, SnapshotKey, SnapshotKeyOf};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use stateright::actor::Id;

fn id() -> impl Strategy<Value = Id> {
    any::<u32>().prop_map(|number| Id::from(number as usize))
}

fn ballot() -> impl Strategy<Value = Ballot> {
    (any::<u64>(), id()).prop_map(|(round, node)| Ballot { round, node })
}

fn session() -> impl Strategy<Value = SessionId> {
    (any::<u64>(), any::<u32>()).prop_map(|(slot, position)| SessionId { slot, position })
}

fn operation_id() -> impl Strategy<Value = OperationId> {
    (session(), any::<u64>()).prop_map(|(session, sequence)| OperationId { session, sequence })
}

fn text() -> impl Strategy<Value = std::sync::Arc<str>> {
    ".{0,20}".prop_map(Into::into)
}

fn key() -> impl Strategy<Value = std::sync::Arc<str>> {
    ".{1,20}".prop_map(Into::into)
}

fn command() -> impl Strategy<Value = Command> {
    let put = (key(), text(), option::of(any::<u64>())).prop_map(|(key, val, ver)| Put { key, val, ver });
    prop_oneof![
        (vec(put, 0..4), any::<bool>()).prop_map(|(puts, atomic)| Command::Write { puts, atomic }),
        any::<u64>().prop_map(|keep| Command::Collect { keep }),
        any::<u64>().prop_map(|to| Command::RaiseFloor { to }),
    ]
}

fn settings() -> impl Strategy<Value = std::sync::Arc<Settings>> {
    let members = vec((id(), any::<bool>()), 0..7);
    let numbers = (any::<u32>(), any::<u64>(), any::<usize>(), any::<u64>(), any::<u64>(), any::<u64>());
    (members, numbers).prop_map(|(members, (level, since, sessions_max, replies_max, window, snapshot_every))| {
        let role = |is_voter| if is_voter { Role::Voter } else { Role::Learner };
        let members = members.into_iter().map(|(node, is_voter)| (node, role(is_voter))).collect();
        let configuration = Configuration { members, sessions_max, replies_max, ..Configuration::of_voters(0) };
        let settings = Settings::of_file(&configuration, &Options::default());
        let registered = vec![(Id::from(window as usize % 9), registration(&format!("{since}")))];
        Settings { level, since, window, snapshot_every, registered, ..settings }.into()
    })
}

fn registration(text: &str) -> Registration {
    Registration { rpc: text.into(), http: text.into(), store: text.into(), promotion: Promotion::Replaces(1.into()) }
}

fn change() -> impl Strategy<Value = Change> {
    let kinds = [Change::Window as fn(u64) -> Change, Change::SnapshotEvery, Change::SessionsMax, Change::RepliesMax];
    (prop::sample::select(kinds.to_vec()), any::<u64>()).prop_map(|(kind, value)| kind(value))
}

fn act() -> impl Strategy<Value = Act<Command>> {
    prop_oneof![
        settings().prop_map(Act::RaiseLevel),
        vec(change(), 0..9).prop_map(Act::ChangeSettings),
        (any::<u64>(), vec((id(), Just(Role::Voter)), 0..7))
            .prop_map(|(based_on, members)| Act::ChangeMembers { based_on, members }),
        (any::<u64>(), id(), "[a-z]{0,9}").prop_map(|(based_on, node, text)| Act::Register {
            based_on,
            node,
            registration: registration(&text).into()
        }),
        Just(Act::OpenSession),
        session().prop_map(Act::ExpireSession),
        any::<u64>().prop_map(Act::ExpireUnused),
        command().prop_map(Act::Apply),
    ]
}

fn operation() -> impl Strategy<Value = Operation<Command>> {
    prop_oneof![
        (id(), any::<u64>()).prop_map(|(node, incarnation)| Operation::Open { node, incarnation }),
        (operation_id(), any::<bool>(), any::<u64>(), act()).prop_map(|(id, by_node, acknowledged_below, act)| {
            Operation::InSession { id, by_node, acknowledged_below, act }
        }),
    ]
}

fn entry() -> impl Strategy<Value = Entry<Command>> {
    prop_oneof![Just(Entry::Noop), vec(operation(), 0..4).prop_map(|operations| Entry::Batch(operations.into()))]
}

fn read_id() -> impl Strategy<Value = ReadId> {
    let parts = (id(), any::<u64>(), any::<u64>());
    parts.prop_map(|(origin, incarnation, number)| ReadId { origin, incarnation, number })
}

fn snapshot_key() -> impl Strategy<Value = SnapshotKeyOf<Kv>> {
    prop_oneof![
        Just(SnapshotKey::Item(kv::StoreKey::Floor)),
        key().prop_map(|key| SnapshotKey::Item(kv::StoreKey::Key(key))),
        session().prop_map(SnapshotKey::Session),
        operation_id().prop_map(SnapshotKey::Done),
        Just(SnapshotKey::Settings),
    ]
}

fn stored_entry() -> impl Strategy<Value = kv::Entry> {
    (text(), text(), any::<u64>()).prop_map(|(key, val, ver)| kv::Entry { key, val, ver })
}

fn operation_result() -> impl Strategy<Value = Done<Reply>> {
    let written = prop_oneof![stored_entry().prop_map(Written::Applied), stored_entry().prop_map(Written::Conflict)];
    prop_oneof![
        session().prop_map(Done::Opened),
        Just(Done::Expired),
        vec(written, 0..3).prop_map(|written| Done::Applied(Reply::Written(written))),
        any::<u64>().prop_map(|floor| Done::Applied(Reply::Collected(floor))),
        (any::<bool>(), option::of(settings())).prop_map(|(allowed, settings)| Done::Set { allowed, settings }),
    ]
}

fn snapshot_item() -> impl Strategy<Value = SnapshotItemOf<Kv>> {
    let item = (text(), any::<u64>()).prop_map(|(val, ver)| SnapshotItem::Item(Versioned { val, ver }));
    let session = (option::of((id(), any::<u64>())), any::<u64>(), any::<u64>());
    let session =
        session.prop_map(|(owner, used, acknowledged_below)| SnapshotItem::Session { owner, used, acknowledged_below });
    prop_oneof![
        item,
        session,
        operation_result().prop_map(SnapshotItem::Done),
        settings().prop_map(SnapshotItem::Settings)
    ]
}

/// Any message that nodes exchange.
fn message() -> impl Strategy<Value = Msg> {
    let vote = (any::<u64>(), ballot(), entry()).prop_map(|(slot, ballot, entry)| Vote { slot, ballot, entry });
    let arrived = (any::<u64>(), option::of(snapshot_key())).prop_map(|(slot, after)| Arrived { slot, after });
    prop_oneof![
        (vec(operation(), 0..4), any::<bool>())
            .prop_map(|(operations, relayed)| Message::Forward { operations: operations.into(), relayed }),
        (read_id(), any::<bool>()).prop_map(|(read, relayed)| Message::ReadIndex { read, relayed }),
        (read_id(), any::<u64>()).prop_map(|(read, slot)| Message::ReadSlot { read, slot }),
        (ballot(), ballot()).prop_map(|(ballot, promised)| Message::PreVote { ballot, promised }),
        ballot().prop_map(|ballot| Message::PreVoted { ballot }),
        ballot().prop_map(|ballot| Message::Prepare { ballot }),
        (ballot(), any::<u64>(), vec(vote, 0..4)).prop_map(|(ballot, first, votes)| Message::Promise {
            ballot,
            first,
            votes
        }),
        (ballot(), any::<u64>(), entry()).prop_map(|(ballot, slot, entry)| Message::Accept { ballot, slot, entry }),
        (ballot(), any::<u64>()).prop_map(|(ballot, slot)| Message::Accepted { ballot, slot }),
        (ballot(), any::<u64>(), any::<u64>()).prop_map(|(ballot, decided, round)| Message::Heartbeat {
            ballot,
            decided,
            round
        }),
        (ballot(), any::<u64>()).prop_map(|(ballot, round)| Message::HeartbeatAck { ballot, round }),
        (any::<u64>(), option::of(arrived)).prop_map(|(from, arriving)| Message::Fetch { from, arriving }),
        (any::<u64>(), vec(entry(), 0..4)).prop_map(|(from, entries)| Message::Decided { from, entries }),
        ballot().prop_map(|ballot| Message::AskLevel { ballot }),
        (ballot(), any::<u32>(), option::of(any::<u64>())).prop_map(|(ballot, level, decided)| Message::KnownLevel {
            ballot,
            level,
            decided
        }),
        (ballot(), any::<u64>()).prop_map(|(ballot, decided)| Message::TakeOver { ballot, decided }),
        (any::<u64>(), option::of(snapshot_key()), option::of(any::<u64>()))
            .prop_map(|(slot, after, agreed)| Message::Compare { slot, after, agreed }),
        (any::<u64>(), option::of(snapshot_key()), any::<u64>()).prop_map(|(slot, after, digest)| Message::Compared {
            slot,
            after,
            digest
        }),
        (any::<u64>(), option::of(snapshot_key()), vec((snapshot_key(), snapshot_item()), 0..4), any::<bool>())
            .prop_map(|(slot, after, mut pieces, last)| {
                // Drop invalid pairs: a snapshot record of the state machine (`SnapshotItem::Item`)
                // is valid only under a `SnapshotKey::Item`.
                pieces.retain(|(place, piece)| {
                    matches!(place, SnapshotKey::Item(_)) || !matches!(piece, SnapshotItem::Item(_))
                });
                Message::Part { slot, after, pieces, last }
            }),
    ]
}

/// A request of a client or its reply, which nodes do not exchange.
fn client_message() -> impl Strategy<Value = Msg> {
    let query = prop_oneof![
        text().prop_map(Query::Get),
        (text(), text(), any::<u64>()).prop_map(|(prefix, start, limit)| Query::Keys { prefix, start, limit }),
    ];
    let request = prop_oneof![
        (option::of((operation_id(), any::<u64>())), act()).prop_map(|(session, act)| Request::Write { session, act }),
        query.clone().prop_map(Request::Read),
        query.prop_map(Request::LocalRead),
    ];
    let outcome = prop_oneof![
        operation_result().prop_map(Outcome::Done),
        (any::<u64>(), stored_entry())
            .prop_map(|(applied, entry)| Outcome::Answer { applied, answer: kv::Answer::Entry(entry) }),
        Just(Outcome::Refused(Refusal::Busy)),
        Just(Outcome::Unknown(Uncertainty::Superseded)),
    ];
    prop_oneof![
        (any::<u64>(), any::<u32>(), request).prop_map(|(number, timeout_ms, request)| Message::Request {
            number,
            timeout_ms,
            request
        }),
        (any::<u64>(), outcome).prop_map(|(number, outcome)| Message::Reply { number, outcome }),
        option::of(id()).prop_map(|to| Message::HandOver { to }),
    ]
}

fn hello(protocol: u16, from: u64) -> HandshakeHeader {
    HandshakeHeader { protocol, cluster: "c".into(), nodes: 3, from, to: 0, store: StoreId(7) }
}

proptest! {
    #[test]
    fn a_message_is_decoded_only_from_exactly_its_own_bytes(message in message(), cut in any::<prop::sample::Index>()) {
        let bytes = codec::encode(&message).expect("the message fits");
        let decoded = codec::decode(&bytes);
        prop_assert_eq!(decoded.as_ref(), Some(&message));
        prop_assert_eq!(codec::decode(&[bytes.as_slice(), &[0]].concat()), None);
        prop_assert_ne!(codec::decode(&bytes[..cut.index(bytes.len())]), Some(message));
    }

    #[test]
    fn a_message_has_the_name_of_its_variant(message in prop_oneof![4 => message(), 1 => client_message()]) {
        let text = format!("{message:?}");
        prop_assert_eq!(text.split(' ').next(), Some(message.properties().name));
    }

    /// The replica enforces its byte limits with the estimate `operation_bytes`. So the estimate
    /// must never be less than the encoded size.
    #[test]
    fn an_encoded_operation_is_no_larger_than_its_estimate(operation in operation()) {
        let bytes = postcard::to_vec(&operation).expect("encoding succeeds");
        prop_assert!(bytes.len() <= operation_bytes::<Kv>(&operation), "{}", bytes.len());
    }

    /// The estimated size of a snapshot item must never be less than its encoded size.
    #[test]
    fn an_encoded_snapshot_item_is_no_larger_than_its_estimate(key in text(), val in text(), ver: u64, reply in operation_result()) {
        let place = kv::StoreKey::Key(key);
        let item = Versioned { val, ver };
        let estimate = Kv::item_size(&place, &item);
        let place: SnapshotKeyOf<Kv> = SnapshotKey::Item(place);
        let piece: SnapshotItemOf<Kv> = SnapshotItem::Item(item);
        let bytes = postcard::to_vec(&(place, piece)).expect("encoding succeeds");
        prop_assert!(bytes.len() <= estimate, "{}", bytes.len());
        if let Done::Applied(reply) = &reply {
            let overhead = 64;
            let estimate = overhead + Kv::reply_size(reply);
            let session = SessionId { slot: u64::MAX, position: u32::MAX };
            let place: SnapshotKeyOf<Kv> = SnapshotKey::Done(OperationId { session, sequence: u64::MAX });
            let bytes = postcard::to_vec(&(place, SnapshotItemOf::<Kv>::Done(Done::Applied(reply.clone()))));
            prop_assert!(bytes.expect("encoding succeeds").len() <= estimate);
        }
    }

    #[test]
    fn requests_and_replies_are_not_accepted_from_peers(message in client_message()) {
        prop_assert_eq!(codec::decode(&codec::encode(&message).expect("the message fits")), None);
    }

    #[test]
    fn any_bytes_can_be_decoded_without_a_panic(bytes in vec(any::<u8>(), 0..300)) {
        if let Some(message) = codec::decode(&bytes) {
            prop_assert_eq!(codec::decode(&codec::encode(&message).expect("the message fits")), Some(message));
        }
        let _ = postcard::from_bytes::<HandshakeHeader>(&bytes);
    }

    #[test]
    fn an_altered_message_can_be_decoded_without_a_panic(
        message in message(),
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut bytes = codec::encode(&message).expect("the message fits");
        for (at, with) in changes {
            let at = at.index(bytes.len());
            bytes[at] ^= with;
        }
        if let Some(message) = codec::decode(&bytes) {
            prop_assert_eq!(codec::decode(&codec::encode(&message).expect("the message fits")), Some(message));
        }
    }

    #[test]
    fn an_altered_frame_is_noticed(message in message(), at in any::<prop::sample::Index>(), bit in 0..8u32) {
        let seal = Seal::of(&hello(PROTOCOL, 1));
        let mut framed = Vec::new();
        codec::frame(&mut framed, seal, &codec::encode(&message).expect("the message fits"));
        let at = at.index(framed.len());
        framed[at] ^= 1 << bit;
        let (head, body) = framed.split_first_chunk::<HEADER>().expect("the frame has a header");
        let header = codec::header(seal, *head);
        prop_assert!(header.is_none_or(|(length, checksum)| length != body.len() || seal.checksum(body) != checksum));
        prop_assert!(at >= 4 || header.is_none(), "an altered length must be detected from the header");
    }
}

#[test]
fn each_handshake_gives_frames_a_different_checksum() {
    let seals = [hello(PROTOCOL, 1), hello(PROTOCOL + 1, 1), hello(PROTOCOL, 2)].map(|hello| Seal::of(&hello));
    let mut sums: Vec<u32> = seals.iter().chain([&Seal::NONE]).map(|seal| seal.checksum(b"body")).collect();
    sums.sort_unstable();
    sums.dedup();
    assert_eq!(sums.len(), 4);
}

#[test]
fn the_largest_promise_fits_into_a_message() {
    let defaults = Options::default();
    let config = crate::options::Options { window: WINDOW_MAX, ..Default::default() };
    let horizon = config.replica_options().horizon;
    // An entry holds at most `bytes_max` bytes of operations, or a single operation that is larger.
    let key = "k".repeat(KEY_MAX).into();
    let put = |length: usize| Put { key: Clone::clone(&key), val: "v".repeat(length).into(), ver: Some(u64::MAX) };
    let id = OperationId { session: SessionId { slot: u64::MAX, position: u32::MAX }, sequence: u64::MAX };
    let operation = |length| Operation::InSession {
        id,
        by_node: true,
        acknowledged_below: u64::MAX,
        act: Act::Apply(Command::Write { puts: vec![put(length)], atomic: true }),
    };
    let largest = operation(VALUE_MAX);
    assert!(operation_bytes::<Kv>(&largest) > defaults.bytes_max, "no batch may be larger than the largest operation");
    let entry = Entry::Batch(vec![largest].into());
    let ballot = Ballot { round: u64::MAX, node: Id::from(usize::MAX) };
    let votes = (0..horizon).map(|slot| Vote { slot: u64::MAX - slot, ballot, entry: entry.clone() }).collect();
    assert!(codec::encode(&Message::Promise { ballot, first: u64::MAX, votes }).is_some());
}

#[test]
fn keys_and_values_that_no_client_may_write_are_not_accepted() {
    let accept = |key: usize, val: usize| {
        let puts = vec![Put { key: "k".repeat(key).into(), val: "v".repeat(val).into(), ver: None }];
        let act = Act::Apply(Command::Write { puts, atomic: false });
        let id = OperationId { session: SessionId { slot: 1, position: 0 }, sequence: 1 };
        let operation = Operation::InSession { id, by_node: true, acknowledged_below: 1, act };
        let batch = || Entry::Batch([operation.clone()].into());
        let ballot = Ballot { round: 1, node: Id::from(1) };
        let after = || Some(SnapshotKey::Item(kv::StoreKey::Key("k".repeat(key).into())));
        let item = SnapshotItem::Item(Versioned { val: "v".repeat(val).into(), ver: 1 });
        let pieces = vec![(after().expect("the key is always set"), item)];
        let messages: [Msg; 5] = [
            Message::Forward { operations: [operation.clone()].into(), relayed: false },
            Message::Accept { ballot, slot: 1, entry: batch() },
            Message::Promise { ballot, first: 1, votes: vec![Vote { slot: 1, ballot, entry: batch() }] },
            Message::Decided { from: 1, entries: vec![Entry::Noop, batch()] },
            Message::Part { slot: 1, after: after(), pieces, last: true },
        ];
        messages.map(|message| codec::decode(&codec::encode(&message).expect("the message fits")).is_some())
    };
    assert_eq!(accept(1, 0), [true; 5]);
    assert_eq!(accept(KEY_MAX, VALUE_MAX), [true; 5]);
    for (key, val) in [(KEY_MAX + 1, 1), (1, VALUE_MAX + 1)] {
        assert_eq!(accept(key, val), [false; 5], "{key} {val}");
    }
}

/// Releases up to 0.6.0 could store a vote for one member more than the limit.
#[test]
fn a_vote_for_one_member_too_many_is_accepted() {
    let is_accepted = |count: usize| {
        let members = (0..count).map(|node| (Id::from(node), Role::Voter)).collect();
        let id = OperationId { session: SessionId { slot: 1, position: 0 }, sequence: 1 };
        let act = Act::ChangeMembers { based_on: 0, members };
        let entry = Entry::Batch([Operation::InSession { id, by_node: true, acknowledged_below: 1, act }].into());
        let ballot = Ballot { round: 1, node: Id::from(1) };
        let promise: Msg = Message::Promise { ballot, first: 1, votes: vec![Vote { slot: 1, ballot, entry }] };
        codec::decode(&codec::encode(&promise).expect("the message fits")).is_some()
    };
    assert!(is_accepted(crate::CLUSTER_MEMBERS_MAX + 1));
    assert!(!is_accepted(1000));
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_message_with_too_many_elements_is_not_accepted() {
    let decided = |count: usize| -> Msg { Message::Decided { from: 1, entries: vec![Entry::Noop; count] } };
    for (count, expected) in [(ELEMENTS_MAX, true), (ELEMENTS_MAX + 1, false)] {
        let bytes = codec::encode(&decided(count)).expect("the message fits");
        assert_eq!(codec::decode(&bytes).is_some(), expected, "{count}");
    }
    // The elements of nested sequences count towards the limit, too: the operations of an entry,
    // and the writes of each operation.
    let put = Put { key: "k".into(), val: "".into(), ver: None };
    let operation = |count: usize| {
        let id = OperationId { session: SessionId { slot: 1, position: 0 }, sequence: 1 };
        let act = Act::Apply(Command::Write { puts: vec![put.clone(); count], atomic: false });
        Operation::InSession { id, by_node: true, acknowledged_below: 1, act }
    };
    let ballot = Ballot { round: 1, node: Id::from(1) };
    let half = ELEMENTS_MAX / 2;
    for (count, expected) in [(half, true), (half + 1, false)] {
        let operations: Vec<_> = [operation(half - 1), operation(count - 1)].into();
        let entry = Entry::Batch(operations.into());
        let bytes = codec::encode(&Message::Accept { ballot, slot: 1, entry }).expect("the message fits");
        assert_eq!(codec::decode(&bytes).is_some(), expected, "{count}");
    }
    let write = operation_bytes::<Kv>(&operation(2)) - operation_bytes::<Kv>(&operation(1));
    assert!(
        ELEMENTS_MAX
            > BATCHED_ENTRIES_BYTES_MAX / write + BATCHED_ENTRIES_BYTES_MAX / operation_bytes::<Kv>(&operation(0))
    );
}
