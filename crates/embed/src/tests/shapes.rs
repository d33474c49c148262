//! Checks that every type in serde's data model survives the wire, the disk, a digest and a trace.

use super::machine::{Command, Flat, Floats, Named, Newtype, Pair, Shape, Tagged, UNREADABLE, Unit, in_json};
use super::snapshots::{Follower, Machine, entry};
use crate::{COMMAND_MAX, Json};
use paxos_consensus::encoding::Digest;
use paxos_consensus::replica::message::{Message, MessageOf, Vote};
use paxos_consensus::trace::Input;
use paxos_consensus::trace::line::{At, Begin, Line, Taken};
use paxos_runtime::machine::readable::check_command_is_allowed_and_decodable;
use paxos_runtime::storage::Store;
use paxos_runtime::storage::disk::{DiskStore, peek_of};
use paxos_runtime::transport::codec::{decode_for, encode_for};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde::Serialize;

fn check_command(command: &Command) -> Result<(), String> {
    check_command_is_allowed_and_decodable::<Machine>(&command.clone().into())
}

fn any_shape() -> impl Strategy<Value = Shape> {
    let leaf = prop_oneof![
        Just(Shape::Empty),
        any::<(bool, char, u32, u64)>().prop_map(|(a, b, c, d)| Shape::Scalars(a, b, (), Unit, Floats(c, d))),
        any::<(i8, i16, i32, i64, i128)>().prop_map(Shape::Signed),
        any::<(u8, u16, u32, u64, u128)>().prop_map(Shape::Unsigned),
        (any::<u32>(), any::<u64>())
            .prop_map(|(short, long)| (f32::from_bits(short), f64::from_bits(long)))
            .prop_filter("finite", |(short, long)| short.is_finite() && long.is_finite())
            .prop_map(|(short, long)| in_json(short, long)),
        any::<String>().prop_map(Shape::Text),
        any::<std::ffi::CString>().prop_map(Shape::Bytes),
        any::<u16>().prop_map(|digits| Shape::Wrapped(Json(Flat { tagged: Tagged::Card { digits } }))),
    ];
    leaf.prop_recursive(4, 48, 3, |inner| {
        let structs =
            ([(); 4].map(|()| inner.clone()), any::<Option<Option<()>>>()).prop_map(|([a, b, c, first], second)| {
                Shape::Structs {
                    newtype: Newtype(a).into(),
                    pair: Pair(b, c).into(),
                    named: Named { first, second }.into(),
                }
            });
        prop_oneof![
            structs,
            proptest::option::of(inner.clone()).prop_map(|it| Shape::Maybe(it.map(Box::new))),
            vec(inner.clone(), 0..4).prop_map(Shape::List),
            btree_set(inner.clone(), 0..3).prop_map(Shape::Set),
            btree_map((inner.clone(), any::<u8>()), inner, 0..3).prop_map(Shape::Map),
        ]
    })
}

fn survives_wire_round_trip(message: &MessageOf<Machine>) -> bool {
    decode_for::<Machine>(&encode_for::<Machine>(message).unwrap()).as_ref() == Some(message)
}

/// Builds a `Promise`, the message that nests commands most deeply and can hold the most of them.
fn promise(command: &Command, votes: u64) -> MessageOf<Machine> {
    let ballot = Default::default();
    Message::Promise {
        ballot,
        first: 0,
        votes: (0..votes).map(|slot| Vote { slot, ballot, entry: entry(slot, command.clone()) }).collect(),
    }
}

fn assert_round_trips(key: Shape, value: Shape, other: Shape) {
    let command = Command::Put(key.clone(), value.clone());
    assert_eq!(check_command(&command), Ok(()));
    assert!(survives_wire_round_trip(&promise(&command, 1)));

    // The first write goes to the journal. The second triggers a snapshot, which includes its
    // reply.
    let mut node = Follower::new(3);
    let data = tempfile::tempdir().unwrap();
    let open = || DiskStore::<Machine>::open(data.path(), "c", 1, 8 << 20).unwrap();
    open().commit(&node.state.durable).unwrap();
    for snapshot in [0, 3] {
        node.decide(command.clone());
        assert_eq!(node.state.durable.snapshot.applied, snapshot);
        let mut store = open();
        store.load().unwrap();
        store.commit(&node.state.durable).unwrap();
        drop(store);
        assert_eq!(peek_of(data.path()).unwrap().1.as_ref(), Some(&node.state.durable));
    }

    let chunk = node.receive(Message::Fetch { from: 0, arriving: None }).remove(0);
    let mut behind = Follower::empty(3);
    assert!(survives_wire_round_trip(&chunk));
    behind.receive(chunk.clone());
    assert_eq!(behind.state.executor, node.state.executor);

    let mut differing = Follower::new(3);
    [command, Command::Put(key, other.clone())].into_iter().for_each(|it| differing.decide(it));
    let digest = |node: &mut Follower| node.receive(Message::Compare { slot: 3, after: None, agreed: None }).remove(0);
    assert_eq!(digest(&mut node), digest(&mut behind));
    assert_eq!(digest(&mut node) == digest(&mut differing), value == other);

    let Follower { replica, state } = node;
    let at = At::Middle { step: 0, sent: 0, saved: Some(state.durable.clone()), state: state.into() };
    let begin = Begin {
        format: 1,
        protocol: String::new(),
        cluster: String::new(),
        node: 1.into(),
        life: 0,
        file: 0,
        after: None,
        configuration: replica.configurations.at(0).clone(),
        options: replica.options,
        at,
    };
    let step = Taken { n: 0, us: 0, input: Input::Deliver { src: 0.into(), msg: chunk }, out: Default::default() };
    for line in [Line::Begin(begin.into()), Line::Step(step)] {
        assert_eq!(serde_json::from_str::<Line<Machine>>(&serde_json::to_string(&line).unwrap()).unwrap(), line);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(std::env::var("TEST_SEED").map_or(1, |seed| seed.parse().unwrap())),
        failure_persistence: None,
        ..ProptestConfig::with_cases(64)
    })]

    #[test]
    fn every_shape_survives_wire_journal_snapshot_digest_and_trace(
        key in any_shape(),
        value in any_shape(),
        other in any_shape(),
    ) {
        assert_round_trips(key, value, other);
    }
}

#[test]
fn a_command_that_peers_could_not_read_is_refused_with_the_remedy() {
    for (value, remedy) in [
        (UNREADABLE, "`paxos_embed::Json`"),
        (Shape::Flat(Flat { tagged: Tagged::Cash }), "`flatten`"),
        (Shape::Omitted { memo: None }, "`skip_serializing_if`"),
        (Shape::Skipped { cache: 1 }, "without `serde(skip)`"),
        (Shape::Units(vec![(); 1000]), "empty values"),
        (Shape::Text("x".repeat(COMMAND_MAX)), "larger than 1048576 bytes"),
    ] {
        let why = check_command(&Command::Remove(value)).unwrap_err();
        assert!(why.contains(remedy), "{why}");
    }
}

#[test]
fn a_promise_carries_exactly_the_commands_that_are_admitted() {
    for mut value in [Shape::Empty, Shape::Octets(vec![1])] {
        for _ in 0..40 {
            value = Shape::List(vec![value]);
            let command = Command::Remove(value.clone());
            assert_eq!(check_command(&command).is_ok(), survives_wire_round_trip(&promise(&command, 1)));
        }
        assert!(check_command(&Command::Remove(value)).unwrap_err().contains("NESTING_MAX"));
    }
    // The decoder counts each byte of a `Vec<u8>` as one element. So this message exceeds the limit
    // on elements that applies to the key-value store, and must still be decoded.
    assert!(survives_wire_round_trip(&promise(&Command::Remove(Shape::Octets(vec![1; 1_000_000])), 5)));
}

#[test]
fn a_digest_ignores_field_names_and_empty_fields() {
    #[derive(Serialize)]
    struct First {
        owner: &'static str,
        balance: u32,
    }
    #[derive(Serialize)]
    struct Second {
        holder: &'static str,
        balance: u64,
        limit: Option<u64>,
    }
    fn digest(value: impl Serialize) -> (u64, usize) {
        value.serialize(Digest::default()).map(|it| (it.hash, it.bytes)).unwrap()
    }

    let first = digest(First { owner: "a", balance: 1 });
    assert_eq!(first, digest(Json(Second { holder: "a", balance: 1, limit: None })));
    assert_ne!(first, digest(Second { holder: "a", balance: 1, limit: Some(0) }));
    assert_ne!(digest((0, 1)), digest((1, 0)));
    assert_ne!(digest(vec![0]), digest(vec![0, 0]));
    // Nodes of different releases compare digests, so this value must never change.
    assert_eq!(first, (4_698_772_062_961_068_660, 40));
}
