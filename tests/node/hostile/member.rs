//! Tests a node against an accepted peer that sends messages that no correct peer would send. The
//! node's log may then be wrong, but the node must keep running.

use super::attacked::{
    AttackedCluster, datagram, framed, hello, is_alive, is_closed_by_node, send_and_await_close, send_handshake, socket,
};
use super::mutation::corrupt;
use super::seed;
use paxos::{Command, Machine, Msg};
use paxos_consensus::kv::{self, Put, Versioned};
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::message::{
    Act, Arrived, Done, Entry, Message, MessageOf, Operation, OperationId, ReadId, SessionId, Vote,
};
use paxos_consensus::replica::snapshot_items::{SnapshotItem, SnapshotItemOf, SnapshotKey, SnapshotKeyOf};
use paxos_harness::random::Random;
use paxos_harness::until;
use paxos_runtime::transport::codec::{self, MESSAGE_MAX, Seal};
use paxos_store::{Call, Caller, Mvcc, Request, Txn};
use serde_json::json;
use stateright::actor::Id;
use std::io::Write;

const MIB_MAX: u64 = 64;

/// Draws random messages. Most numbers are small, so that messages refer to the same slots and
/// ballots. A few numbers are near a limit.
struct MessageGenerator {
    random: Random,
    from: usize,
    /// How many kinds of messages are drawn.
    kinds: u64,
}

impl MessageGenerator {
    fn number(&mut self) -> u64 {
        match self.random.below(20) {
            0 => u64::MAX - self.random.below(3),
            1 => (1 << 53) - self.random.below(3),
            2 => 1 << self.random.below(64),
            3..10 => self.random.below(3),
            _ => self.random.below(70),
        }
    }

    fn chance(&mut self) -> bool {
        self.random.percent(50)
    }

    fn id(&mut self) -> Id {
        match self.random.below(8) {
            0 => Id::from(self.number() as usize),
            other => Id::from(other as usize % 3),
        }
    }

    fn ballot(&mut self) -> Ballot {
        let node = if self.random.percent(80) { Id::from(self.from) } else { self.id() };
        Ballot { round: self.number(), node }
    }

    fn text(&mut self) -> std::sync::Arc<str> {
        "k".repeat(*self.random.pick(&[1, 1, 1, 1, 2, 3, 511, 511, 0, 512, 5000])).into()
    }

    fn several<T>(&mut self, mut one: impl FnMut(&mut MessageGenerator) -> T) -> Vec<T> {
        (0..self.random.below(4)).map(|_| one(self)).collect()
    }

    fn session(&mut self) -> SessionId {
        SessionId { slot: self.number(), position: self.number() as u32 }
    }

    fn operation_id(&mut self) -> OperationId {
        OperationId { session: self.session(), sequence: self.number() }
    }

    fn act(&mut self) -> Act<Command> {
        match self.random.below(7) {
            0 => Act::OpenSession,
            1 => Act::ExpireSession(self.session()),
            2 => Act::ExpireUnused(self.number()),
            3 => Act::Apply(Command::Collect { keep: self.number() }),
            4 => Act::Apply(Command::RaiseFloor { to: self.number() }),
            _ => {
                let put = |generator: &mut MessageGenerator| {
                    let ver = generator.chance().then(|| generator.number());
                    Put { key: generator.text(), val: generator.text(), ver }
                };
                Act::Apply(Command::Write { puts: self.several(put), atomic: self.chance() })
            }
        }
    }

    fn operation(&mut self) -> Operation<Command> {
        if self.random.percent(30) {
            return Operation::Open { node: self.id(), incarnation: self.number() };
        }
        let id = self.operation_id();
        let by_node = self.chance();
        let acknowledged_below = self.number();
        Operation::InSession { id, by_node, acknowledged_below, act: self.act() }
    }

    fn entry(&mut self) -> Entry<Command> {
        if self.random.percent(20) {
            Entry::Noop
        } else {
            Entry::Batch(self.several(MessageGenerator::operation).into())
        }
    }

    fn read(&mut self) -> ReadId {
        ReadId { origin: self.id(), incarnation: self.number(), number: self.number() }
    }

    fn snapshot_key(&mut self) -> SnapshotKeyOf<Machine> {
        match self.random.below(4) {
            0 => SnapshotKey::Item(kv::StoreKey::Floor),
            1 => SnapshotKey::Item(kv::StoreKey::Key(self.text())),
            2 => SnapshotKey::Session(self.session()),
            _ => SnapshotKey::Done(self.operation_id()),
        }
    }

    fn maybe_snapshot_key(&mut self) -> Option<SnapshotKeyOf<Machine>> {
        self.chance().then(|| self.snapshot_key())
    }

    fn snapshot_item(&mut self) -> SnapshotItemOf<Machine> {
        match self.random.below(3) {
            0 => SnapshotItem::Item(Versioned { val: self.text(), ver: self.number() }),
            1 => {
                let owner = self.chance().then(|| (self.id(), self.number()));
                SnapshotItem::Session { owner, used: self.number(), acknowledged_below: self.number() }
            }
            _ => SnapshotItem::Done(Done::Opened(self.session())),
        }
    }

    fn message(&mut self) -> Msg {
        match self.random.below(self.kinds) {
            0 => Message::Forward {
                operations: self.several(MessageGenerator::operation).into(),
                relayed: self.chance(),
            },
            1 => Message::ReadIndex { read: self.read(), relayed: self.chance() },
            2 => Message::ReadSlot { read: self.read(), slot: self.number() },
            3 => Message::PreVote { ballot: self.ballot(), promised: self.ballot() },
            4 => Message::PreVoted { ballot: self.ballot() },
            5 => Message::Prepare { ballot: self.ballot() },
            6 => {
                let vote = |generator: &mut MessageGenerator| Vote {
                    slot: generator.number(),
                    ballot: generator.ballot(),
                    entry: generator.entry(),
                };
                Message::Promise { ballot: self.ballot(), first: self.number(), votes: self.several(vote) }
            }
            7 => Message::Accept { ballot: self.ballot(), slot: self.number(), entry: self.entry() },
            8 => Message::Accepted { ballot: self.ballot(), slot: self.number() },
            9 => Message::Heartbeat { ballot: self.ballot(), decided: self.number(), round: self.number() },
            10 => Message::HeartbeatAck { ballot: self.ballot(), round: self.number() },
            11 => {
                let arriving = |generator: &mut MessageGenerator| Arrived {
                    slot: generator.number(),
                    after: generator.maybe_snapshot_key(),
                };
                Message::Fetch { from: self.number(), arriving: self.chance().then(|| arriving(self)) }
            }
            12 => Message::Decided { from: self.number(), entries: self.several(MessageGenerator::entry) },
            _ => {
                let pieces = self.several(|generator| (generator.snapshot_key(), generator.snapshot_item()));
                Message::Part { slot: self.number(), after: self.maybe_snapshot_key(), pieces, last: self.chance() }
            }
        }
    }
}

/// Runs one node for a while and sends it random messages. The test can pose as both of the node's
/// peers, because a node trusts the first disk ID that it sees for each node number.
fn run_with_random_messages(generator: &mut MessageGenerator) {
    let mut attacked = AttackedCluster::new(&[0], &[]);
    let socket = socket();
    for turn in 0..20 {
        generator.from = 1 + turn % 2;
        let hello = hello(generator.from as u64, 0, generator.from as u128);
        let seal = Seal::of(&hello);
        let (mut stream, answer) = send_handshake(attacked.rpc[0], &hello);
        assert!(answer.is_ok(), "the introduction is accepted");
        for _ in 0..60 {
            let bytes = codec::encode(&generator.message()).expect("the message is small enough");
            // A message that the node's machine refuses would end the connection.
            if codec::decode_for::<Mvcc>(&bytes).is_some() {
                stream.write_all(&framed(seal, &bytes)).expect("the connection takes all bytes");
            }
            let bytes = codec::encode(&generator.message()).expect("the message is small enough");
            socket.send_to(&datagram(&hello, &bytes), attacked.rpc[0]).expect("the datagram is sent");
        }
        // A complete frame whose body is almost a message.
        let message = codec::encode(&generator.message()).expect("the message is small enough");
        let nearly = framed(seal, &corrupt(&mut generator.random, &message));
        send_and_await_close(stream, &nearly);
        assert!(is_alive(&attacked.cluster.http_addresses[0]));
    }
    attacked.until_dropped(0, "undecodable", 1);
    attacked.assert_stops_cleanly(MIB_MAX);
}

#[test]
fn a_node_survives_random_messages_from_a_peer() {
    for stream in 0..6 {
        // A random snapshot takes the node to a distant slot, where most other messages have no
        // effect. So half of the runs do without snapshots.
        let kinds = if stream % 2 == 0 { 13 } else { 14 };
        let mut generator = MessageGenerator { random: Random::new(seed(), 20 + stream), from: 1, kinds };
        run_with_random_messages(&mut generator);
    }
}

/// A command that a peer forwards ends up in the log of every node. So the leader must apply the
/// same limits to it as to a command from a client.
#[test]
fn a_forwarded_write_with_an_invalid_key_is_dropped() {
    let (attacked, leader) = AttackedCluster::start_serving(&[("snapshot_every", json!(8))]);
    let opened = until("a session", || attacked.cluster.ask(leader, "POST", "/session", None));
    let name = opened.body["session"].as_str().expect("the name of the session").to_owned();
    let [slot, position, ..] = Vec::from_iter(name.split('.'))[..] else { panic!("{name} lacks two numbers") };
    let number = |text: &str| text.parse().expect("a number");
    let session = SessionId { slot: number(slot), position: number(position) as u32 };
    let peer = (leader + 1) % 3;
    let hello = attacked.hello(peer, leader);
    let socket = socket();
    // The command of the first releases takes shorter keys than a call does.
    let old_write = |length: usize| {
        let puts = vec![Put { key: "k".repeat(length).into(), val: "v".into(), ver: Some(1) }];
        paxos_store::Command::Write { puts, atomic: false }
    };
    let put = paxos_store::Put { key: "k".into(), value: "v".into(), ..Default::default() };
    let call = Call::new(Caller::default(), Request::Txn(Txn::of(vec![paxos_store::Operation::Put(put)])));
    for (sequence, command) in (1..).zip([1, 511, 512, 513, 5000].map(old_write).into_iter().chain([call.into()])) {
        let act = Act::Apply(command);
        let id = OperationId { session, sequence };
        let operation = Operation::InSession { id, by_node: false, acknowledged_below: 1, act };
        let forward: MessageOf<Mvcc> = Message::Forward { operations: [operation].into(), relayed: false };
        let bytes = datagram(&hello, &codec::encode_for::<Mvcc>(&forward).expect("the message is small enough"));
        socket.send_to(&bytes, attacked.rpc[leader]).expect("the datagram is sent");
    }
    until("the valid call to be applied", || {
        (attacked.cluster.ask(leader, "GET", "/kvstore/k", None)?.body["val"] == "v").then_some(())
    });
    // Enough writes for a snapshot. It could not hold such a key, if the log did.
    (0..8).for_each(|turn| attacked.assert_serves(&format!("turn {turn}")));
    attacked.until_dropped(leader, "undecodable", 3);
    assert_eq!(attacked.dropped_count(leader, "undecodable"), 3, "the valid keys pass");
    attacked.assert_drop_logged_once(leader, "undecodable");
    attacked.assert_serves_and_stops_cleanly(MIB_MAX);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn messages_that_would_decode_to_huge_values_are_dropped() {
    let mut attacked = AttackedCluster::new(&[0], &[]);
    let hello = hello(1, 0, 1);
    let open: Operation<Command> = Operation::Open { node: 0.into(), incarnation: 0 };
    let none: Msg = Message::Forward { operations: [].into(), relayed: false };
    let nothing: Msg = Message::Decided { from: 0, entries: Vec::new() };
    // Build the encoded messages directly from bytes. As Rust values, they would take gigabytes of
    // memory in the test process.
    let bytes = |value: &Msg| codec::encode(value).expect("the message is small enough");
    let [tag, 0, relayed] = bytes(&none)[..] else { panic!("the form of messages is another one") };
    let [decided, from, 0] = bytes(&nothing)[..] else { panic!("the form of messages is another one") };
    let one = postcard::to_vec(&open).expect("the value can be encoded");
    let count = |each: usize| (MESSAGE_MAX - 64) / each;
    let length = |each: usize| postcard::to_vec(&count(each)).expect("the value can be encoded");
    let operations = [&[tag], &length(one.len())[..], &one.repeat(count(one.len())), &[relayed]].concat();
    let entries = [&[decided, from], &length(1)[..], &vec![0; count(1)]].concat();
    for (dropped, body) in (1..).zip([operations, entries]) {
        let (mut stream, _) = send_handshake(attacked.rpc[0], &hello);
        stream.write_all(&framed(Seal::of(&hello), &body)).expect("the connection takes all bytes");
        attacked.until_dropped(0, "undecodable", dropped);
        assert!(is_closed_by_node(&mut stream));
    }
    // Allow 700 MiB more: for the buffer that grows as the frame arrives, and for decoding the
    // maximum number of elements that a message may have.
    attacked.assert_stops_cleanly(MIB_MAX + 700);
}
