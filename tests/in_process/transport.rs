//! Tests the TCP and UDP transports over real sockets. They must accept only genuine peers and
//! intact messages, and one peer must not delay another.

#![allow(clippy::disallowed_methods, reason = "this code runs on real sockets only")]
#![allow(clippy::disallowed_types, reason = "sockets are what is tested")]

use paxos::{Command, Msg};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{Entry, Message};
use paxos_harness::{Cluster, WAIT_TIMEOUT, peer, until};
use paxos_runtime::node::{self, NodeHandle, Peers, Settings};
use paxos_runtime::storage::Store;
use paxos_runtime::storage::identity::StoreId;
use paxos_runtime::storage::memory::MemoryStore;
use paxos_runtime::transport::codec::{self, HEADER, HandshakeHeader, MESSAGE_MAX, PROTOCOL, Seal};
use paxos_runtime::transport::peer_disk_ids::PeerDiskIds;
use paxos_runtime::transport::{AddressBook, Kind, Network, Rejection, tcp, udp};
use serde_json::{Value, json};
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// How much this process has dropped for `reason` so far.
fn dropped(reason: &str) -> u64 {
    let name = format!("paxos_dropped_total{{reason=\"{reason}\"}} ");
    let text = crate::metrics().render();
    text.lines().find_map(|line| line.strip_prefix(&name)).map_or(0, |count| count.parse().expect("a count"))
}

/// Does something that the transport must drop for `reason`, and waits until it has.
fn assert_dropped(reason: &str, what: impl FnOnce()) {
    let before = dropped(reason);
    what();
    until(&format!("something dropped for {reason:?}"), || (dropped(reason) > before).then_some(()));
}

/// The messages that a node has sent.
#[derive(Clone, Default)]
struct Sent(Arc<Mutex<Vec<(Id, Msg)>>>);

impl Peers for Sent {
    fn send(&self, dst: Id, message: Msg) {
        self.0.lock().unwrap().push((dst, message));
    }
}

impl Sent {
    fn count(&self, found: impl Fn(&Id, &Msg) -> bool) -> usize {
        self.0.lock().unwrap().iter().filter(|(dst, message)| found(dst, message)).count()
    }
}

/// Node 0 of three, with its listeners. The test plays the other nodes.
struct Listener {
    runtime: Runtime,
    address: SocketAddr,
    node: NodeHandle,
    sent: Sent,
    store: StoreId,
}

fn hello(from: u64, to: u64, store: u128) -> HandshakeHeader {
    HandshakeHeader { protocol: PROTOCOL, cluster: "c".into(), nodes: 3, from, to, store: StoreId(store) }
}

fn runtime() -> Runtime {
    // There are only two threads, so a task that blocks one of them would show.
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

fn book(me: HandshakeHeader, addresses: BTreeMap<u64, String>) -> Arc<AddressBook> {
    Arc::new(AddressBook { me, addresses })
}

impl Listener {
    fn new() -> Listener {
        Listener::with_peer_disk_ids(PeerDiskIds::load_from_directory(None, 3, false, false).unwrap())
    }

    fn with_peer_disk_ids(peer_disk_ids: impl Into<Arc<PeerDiskIds>>) -> Listener {
        dropped("nothing");
        let store = MemoryStore::new("c", 0);
        let number = store.identity().store;
        let sent = Sent::default();
        // The node must not begin an election during a test.
        let hour = Duration::from_secs(3600);
        let options = Options { election: hour..2 * hour, ..Options::default() };
        let settings = Settings { id: 0.into(), configuration: Configuration::of_voters(3), options, inputs_max: 1024 };
        let (node, _) = node::fake::start_loop(settings, store, Arc::new(sent.clone()), None).unwrap();
        let runtime = runtime();
        let addresses = BTreeMap::from([(1, "127.0.0.1:1".to_owned()), (2, "127.0.0.1:1".to_owned())]);
        let book = book(HandshakeHeader { store: number, ..hello(0, 0, 0) }, addresses);
        let peer_disk_ids = peer_disk_ids.into();
        let (listener, datagrams, address) = listen_for_both();
        listener.set_nonblocking(true).unwrap();
        datagrams.set_nonblocking(true).unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            let datagrams = Arc::new(tokio::net::UdpSocket::from_std(datagrams).unwrap());
            tokio::spawn(tcp::listen(listener, book.clone(), peer_disk_ids.clone(), node.clone()));
            tokio::spawn(udp::listen(datagrams, book, peer_disk_ids, node.clone()));
        });
        Listener { runtime, address, node, sent, store: number }
    }

    /// Opens a connection and introduces itself by `hello`. Also returns the node's answer.
    fn handshake(&self, hello: &HandshakeHeader) -> (TcpStream, Result<HandshakeHeader, Rejection>) {
        let mut stream = connect(self.address);
        stream.write_all(&framed(Seal::NONE, &peer::handshake(hello))).unwrap();
        let answer = postcard::from_bytes(&read_frame(&mut stream, Seal::NONE).expect("an answer")).unwrap();
        (stream, answer)
    }

    /// Opens a connection as node `from`, which the node accepts.
    fn peer(&self, from: u64) -> (TcpStream, Seal) {
        let hello = hello(from, 0, from.into());
        let (stream, answer) = self.handshake(&hello);
        assert_eq!(answer, Ok(HandshakeHeader { store: self.store, ..self::hello(0, from, 0) }));
        (stream, Seal::of(&hello))
    }

    /// Waits until the node promises `ballot`. That shows that the node accepted the prepare.
    fn promises(&self, ballot: Ballot) {
        let promise = |message: &Msg| matches!(message, Message::Promise { ballot: b, .. } if *b == ballot);
        until("a promise", || {
            (self.sent.count(|dst, message| *dst == ballot.node && promise(message)) > 0).then_some(())
        });
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.node.stop();
        let _guard = self.runtime.enter();
    }
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream
}

fn framed(seal: Seal, body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::frame(&mut bytes, seal, body);
    bytes
}

fn read_frame(stream: &mut impl Read, seal: Seal) -> std::io::Result<Vec<u8>> {
    let mut head = [0; HEADER];
    stream.read_exact(&mut head)?;
    let (length, checksum) = codec::header(seal, head).expect("the length is as it was");
    let mut body = vec![0; length];
    stream.read_exact(&mut body)?;
    assert_eq!(seal.checksum(&body), checksum, "the frame is whole");
    Ok(body)
}

fn is_closed(stream: &mut TcpStream) -> bool {
    match stream.read(&mut [0; 16]) {
        Ok(count) => count == 0,
        Err(error) => matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe),
    }
}

fn ballot(round: u64, node: usize) -> Ballot {
    Ballot { round, node: node.into() }
}

fn prepare(round: u64, node: usize) -> Vec<u8> {
    codec::encode(&Message::Prepare { ballot: ballot(round, node) }).unwrap()
}

#[test]
fn a_new_connection_from_a_peer_replaces_its_old_one() {
    let listener = Listener::new();
    let (mut first, seal) = listener.peer(1);
    first.write_all(&framed(seal, &prepare(1, 1))).unwrap();
    listener.promises(ballot(1, 1));
    let (mut second, seal) = listener.peer(1);
    assert!(is_closed(&mut first), "one connection for each peer");
    second.write_all(&framed(seal, &prepare(2, 1))).unwrap();
    listener.promises(ballot(2, 1));
}

#[test]
fn a_rejected_handshake_reports_the_reason() {
    let listener = Listener::new();
    listener.peer(1);
    for (wrong, rejection) in [
        (HandshakeHeader { protocol: PROTOCOL + 1, ..hello(1, 0, 1) }, Rejection::Protocol(PROTOCOL + 1)),
        (HandshakeHeader { cluster: "d".into(), ..hello(1, 0, 1) }, Rejection::Cluster("d".into())),
        (HandshakeHeader { nodes: 5, ..hello(1, 0, 1) }, Rejection::Members(5, 3)),
        (hello(1, 2, 1), Rejection::Recipient(2)),
        (hello(7, 0, 7), Rejection::Sender(7)),
        (hello(0, 0, 1), Rejection::Sender(0)),
        (hello(1, 0, 99), Rejection::Store(1)),
    ] {
        assert_dropped(rejection.name(), || {
            let (mut stream, answer) = listener.handshake(&wrong);
            assert_eq!(answer, Err(rejection.clone()));
            assert!(is_closed(&mut stream), "{rejection}");
        });
    }
}

#[test]
fn a_release_before_0_6_is_refused_with_the_remedy() {
    let listener = Listener::new();
    let whole = peer::handshake(&hello(1, 0, 1));
    for older in [postcard::to_vec(&hello(1, 0, 1)).unwrap(), whole[..whole.len() - 12].to_vec()] {
        let mut stream = connect(listener.address);
        stream.write_all(&framed(Seal::NONE, &older)).unwrap();
        let answer: Result<(), Rejection> =
            postcard::from_bytes(&read_frame(&mut stream, Seal::NONE).unwrap()).unwrap();
        assert!(answer.unwrap_err().to_string().contains("stop all nodes"));
        assert!(is_closed(&mut stream));
    }
}

/// A node saves the disk ID of the first peer that it accepts under a node number.
#[test]
fn a_rejected_handshake_saves_no_disk_id() {
    let listener = Listener::new();
    for wrong in [
        HandshakeHeader { protocol: PROTOCOL + 1, ..hello(1, 0, 99) },
        HandshakeHeader { cluster: "d".into(), ..hello(1, 0, 99) },
        HandshakeHeader { nodes: 5, ..hello(1, 0, 99) },
        hello(1, 2, 99),
    ] {
        assert!(listener.handshake(&wrong).1.is_err(), "{wrong:?}");
    }
    listener.peer(1);
}

#[test]
fn a_handshake_with_a_wrong_disk_id_does_not_disturb_the_real_peer() {
    let listener = Listener::new();
    let (mut peer, seal) = listener.peer(1);
    for store in 100..120 {
        assert_eq!(listener.handshake(&hello(1, 0, store)).1, Err(Rejection::Store(1)));
    }
    peer.write_all(&framed(seal, &prepare(1, 1))).unwrap();
    listener.promises(ballot(1, 1));
    // The checksum of each frame is seeded with the `HandshakeHeader` that opened its connection.
    // So a frame made for the connection of peer 1 is refused on that of peer 2.
    let (mut other, _) = listener.peer(2);
    assert_dropped("frame", || other.write_all(&framed(seal, &prepare(2, 1))).unwrap());
    assert!(is_closed(&mut other));
}

#[test]
fn a_different_disk_id_is_refused_until_the_node_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let peer_disk_ids = || PeerDiskIds::load_from_directory(Some(directory.path()), 3, false, false).unwrap();
    let listener = Listener::with_peer_disk_ids(peer_disk_ids());
    listener.peer(1);
    drop(listener);
    let listener = Listener::with_peer_disk_ids(peer_disk_ids());
    assert_eq!(listener.handshake(&hello(1, 0, 2)).1, Err(Rejection::Store(1)), "the node remembers the first store");
    drop(listener);
    let other = PeerDiskIds::load_from_directory(Some(directory.path()), 5, true, false).unwrap_err();
    assert!(other.to_string().contains("a cluster of 3 nodes, and the configuration has 5"), "{other}");
    assert!(peer_disk_ids().forget(1).unwrap());
    let listener = Listener::with_peer_disk_ids(peer_disk_ids());
    assert!(listener.handshake(&hello(1, 0, 2)).1.is_ok());
    assert_eq!(listener.handshake(&hello(1, 0, 1)).1, Err(Rejection::Store(1)));
}

#[test]
fn an_invalid_frame_closes_only_its_own_connection() {
    let listener = Listener::new();
    let (mut other, other_seal) = listener.peer(2);
    let oversize = |seal: Seal| {
        let length = (MESSAGE_MAX as u32 + 1).to_le_bytes();
        [&length[..], &seal.checksum(&length).to_le_bytes(), &[0; 40]].concat()
    };
    // The node must notice a damaged length in a frame's header at once. Otherwise it would wait
    // for bytes that never come, or mistake later frames for a part of this one.
    let longer = |seal| {
        let mut bytes = framed(seal, &prepare(1, 1));
        bytes[2] ^= 0x80;
        bytes
    };
    let altered = |seal| {
        let mut bytes = framed(seal, &prepare(1, 1));
        bytes[HEADER] ^= 1;
        bytes
    };
    let undecodable = |seal| framed(seal, &[0xff; 30]);
    let request = |seal| {
        let request = paxos::Request::Read(paxos_consensus::kv::Query::Get("k".into()));
        framed(seal, &codec::encode(&Message::Request { number: 1, timeout_ms: 1, request }).unwrap())
    };
    type Bytes<'a> = &'a dyn Fn(Seal) -> Vec<u8>;
    let cases: [(&str, Bytes<'_>); 5] = [
        ("frame", &oversize),
        ("frame", &longer),
        ("frame", &altered),
        ("undecodable", &undecodable),
        ("undecodable", &request),
    ];
    for (round, (reason, bytes)) in (1..).zip(cases) {
        let (mut stream, seal) = listener.peer(1);
        assert_dropped(reason, || stream.write_all(&bytes(seal)).unwrap());
        assert!(is_closed(&mut stream));
        other.write_all(&framed(other_seal, &prepare(round, 2))).unwrap();
        listener.promises(ballot(round, 2));
    }
}

#[test]
fn a_malformed_handshake_closes_the_connection() {
    let listener = Listener::new();
    let noise: Vec<u8> = (0..5000u32).map(|at| at.wrapping_mul(2_654_435_761).to_le_bytes()[3]).collect();
    let hello = postcard::to_vec(&hello(1, 0, 1)).unwrap();
    for bytes in [noise, framed(Seal::NONE, b"hello"), framed(Seal::NONE, &hello[..hello.len() - 1]), vec![0; 8]] {
        assert_dropped("introduction", || {
            let mut stream = connect(listener.address);
            let _ = stream.write_all(&bytes);
            assert!(is_closed(&mut stream));
        });
    }
    listener.peer(1);
}

#[test]
fn silent_connections_are_bounded_and_do_not_block_peers() {
    let listener = Listener::new();
    let mut silent: Vec<TcpStream> = Vec::new();
    assert_dropped("strangers", || silent.extend((0..tcp::STRANGERS_MAX * 3).map(|_| connect(listener.address))));
    let (mut peer, seal) = listener.peer(1);
    peer.write_all(&framed(seal, &prepare(1, 1))).unwrap();
    listener.promises(ballot(1, 1));
    assert!(is_closed(&mut silent[0]), "the oldest is given up");
}

#[test]
fn datagrams_are_validated_like_connections() {
    let listener = Listener::new();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let datagram = |hello: &HandshakeHeader, message: &[u8]| {
        framed(Seal::NONE, &[postcard::to_vec(hello).unwrap().as_slice(), message].concat())
    };
    let send = |bytes: &[u8]| {
        socket.send_to(bytes, listener.address).unwrap();
    };
    assert_dropped("store", || send(&datagram(&hello(1, 0, 1), &prepare(1, 1))));
    let _handshakes = [listener.peer(1), listener.peer(2)];
    send(&datagram(&hello(1, 0, 1), &prepare(1, 1)));
    listener.promises(ballot(1, 1));
    let mut altered = datagram(&hello(1, 0, 1), &prepare(2, 1));
    altered[HEADER + 3] ^= 4;
    for (reason, bytes) in [
        ("frame", altered),
        ("frame", vec![1, 2, 3]),
        ("frame", Vec::new()),
        ("introduction", framed(Seal::NONE, &[0xff; 7])),
        ("protocol", datagram(&HandshakeHeader { protocol: 0, ..hello(1, 0, 1) }, &prepare(2, 1))),
        ("cluster", datagram(&HandshakeHeader { cluster: "d".into(), ..hello(1, 0, 1) }, &prepare(2, 1))),
        ("recipient", datagram(&hello(1, 1, 1), &prepare(2, 1))),
        ("store", datagram(&hello(3, 0, 3), &prepare(2, 3))),
        ("store", datagram(&hello(1, 0, 9), &prepare(2, 1))),
        ("undecodable", datagram(&hello(1, 0, 1), &[0xff; 30])),
    ] {
        assert_dropped(reason, || send(&bytes));
    }
    send(&datagram(&hello(2, 0, 2), &prepare(3, 2)));
    listener.promises(ballot(3, 2));
    assert_eq!(listener.sent.count(|_, message| matches!(message, Message::Promise { .. })), 2);
}

/// The sending side of node 0. The test plays its peers.
struct Sender {
    runtime: Runtime,
    network: Network,
    peer_disk_ids: Arc<PeerDiskIds>,
}

impl Sender {
    fn new(kind: Kind, peers: &[(u64, SocketAddr)]) -> Sender {
        dropped("nothing");
        let runtime = runtime();
        let addresses = peers.iter().map(|(node, address)| (*node, address.to_string())).collect();
        let book = book(hello(0, 0, 0), addresses);
        let peer_disk_ids = Arc::new(PeerDiskIds::load_from_directory(None, 3, false, false).unwrap());
        let network = runtime.block_on(async {
            let datagrams = Arc::new(tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap());
            Network::new(
                kind,
                tcp::start_peer_queues(&book, &peer_disk_ids, Default::default()),
                udp::start_peer_queues(&book, (&datagrams).into(), Default::default()),
            )
        });
        Sender { runtime, network, peer_disk_ids }
    }

    fn send(&self, dst: usize, message: &Msg) {
        let _guard = self.runtime.enter();
        self.network.send(dst.into(), message.clone());
    }
}

fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Listens for TCP and UDP at one port. A port that is free for TCP may be taken for UDP.
fn listen_for_both() -> (TcpListener, UdpSocket, SocketAddr) {
    until("a free port", || {
        let (listener, address) = listen();
        Some((listener, UdpSocket::bind(address).ok()?, address))
    })
}

/// Accepts a connection of node 0, as node `number`. Also returns the seal of its frames.
fn accept(listener: &TcpListener, number: u64) -> (TcpStream, Seal) {
    accept_as(listener, &hello(number, 0, number.into()))
}

fn accept_as(listener: &TcpListener, me: &HandshakeHeader) -> (TcpStream, Seal) {
    let (mut stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let theirs: HandshakeHeader = postcard::from_bytes(&read_frame(&mut stream, Seal::NONE).unwrap()).unwrap();
    stream.write_all(&framed(Seal::NONE, &peer::acceptance(me))).unwrap();
    (stream, Seal::of(&theirs))
}

/// The next message. Empty frames only show that the peer is alive, and are skipped.
fn next(stream: &mut TcpStream, seal: Seal) -> Msg {
    loop {
        let body = read_frame(stream, seal).expect("a frame");
        if !body.is_empty() {
            return codec::decode(&body).expect("a message");
        }
    }
}

fn heartbeat(round: u64) -> Msg {
    Message::Heartbeat { ballot: ballot(1, 0), decided: 0, round }
}

/// A message of about `bytes` bytes. Messages for different slots are different.
fn large(bytes: usize, slot: u64) -> Msg {
    let put = paxos_consensus::kv::Put { key: "k".into(), val: "v".repeat(bytes).into(), ver: None };
    let act = paxos_consensus::replica::message::Act::Apply(Command::Write { puts: vec![put], atomic: false });
    let session = paxos_consensus::replica::message::SessionId { slot: 0, position: 0 };
    let id = paxos_consensus::replica::message::OperationId { session, sequence: 1 };
    let operation =
        paxos_consensus::replica::message::Operation::InSession { id, by_node: true, acknowledged_below: 1, act };
    Message::Accept { ballot: ballot(1, 0), slot, entry: Entry::Batch([operation].into()) }
}

#[test]
fn a_node_reconnects_to_a_restarted_peer() {
    let (listener, address) = listen();
    let sender = Sender::new(Kind::Tcp, &[(1, address)]);
    for incarnation in 0..3 {
        let (mut stream, seal) = accept(&listener, 1);
        for round in 0..100 {
            sender.send(1, &heartbeat(incarnation * 100 + round));
        }
        for round in 0..100 {
            assert_eq!(next(&mut stream, seal), heartbeat(incarnation * 100 + round), "in order");
        }
    }
    // The node tries to connect again and again while nobody listens.
    drop(listener);
    sender.send(1, &heartbeat(900));
    let again = until("the address", || TcpListener::bind(address).ok());
    let (mut stream, seal) = accept(&again, 1);
    sender.send(1, &heartbeat(1000));
    while next(&mut stream, seal) != heartbeat(1000) {}
}

#[test]
#[allow(clippy::disallowed_methods, reason = "how soon the node connects is what is tested")]
fn a_node_dials_a_peer_at_once_when_that_peer_connects() {
    let (peer, address) = listen();
    let sender = Sender::new(Kind::Tcp, &[(1, address)]);
    let node = Listener::with_peer_disk_ids(sender.peer_disk_ids.clone());
    // Connections that do not last make the pauses grow to a second.
    (0..7).for_each(|_| drop(accept(&peer, 1)));
    let begin = Instant::now();
    for _ in 0..5 {
        drop(node.peer(1));
        drop(accept(&peer, 1));
    }
    assert!(begin.elapsed() < Duration::from_secs(4), "{:?}", begin.elapsed());
}

#[test]
fn a_dialed_peer_with_the_wrong_identity_gets_no_messages() {
    let (listener, address) = listen();
    let sender = Sender::new(Kind::Tcp, &[(1, address), (2, "127.0.0.1:1".parse().unwrap())]);
    sender.send(1, &heartbeat(1));
    for wrong in [
        hello(2, 0, 2),
        hello(1, 1, 1),
        HandshakeHeader { protocol: PROTOCOL + 1, ..hello(1, 0, 1) },
        HandshakeHeader { cluster: "d".into(), ..hello(1, 0, 1) },
    ] {
        assert!(is_closed(&mut accept_as(&listener, &wrong).0), "{wrong:?}");
    }
    let (mut stream, seal) = accept(&listener, 1);
    sender.send(1, &heartbeat(2));
    assert_eq!(next(&mut stream, seal), heartbeat(2), "messages that waited too long are dropped");
    drop(stream);
    assert!(is_closed(&mut accept_as(&listener, &hello(1, 0, 99)).0), "the sender remembers the peer's first disk ID");
}

#[test]
fn stalled_and_dead_peers_do_not_delay_other_peers() {
    let before = dropped("queue_full");
    // A sender gives up on a deaf peer after some seconds, which a slow machine may need to fill
    // the queue. Each attempt has a new connection.
    assert_dropped("not_connected", || {
        until("a full queue", || {
            send_beside_deaf_and_dead_peers();
            (dropped("queue_full") > before).then_some(())
        });
    });
}

/// Sends more than a queue holds.
fn send_beside_deaf_and_dead_peers() {
    let (deaf, deaf_address) = listen();
    let (good, good_address) = listen();
    let sender = Sender::new(Kind::Tcp, &[(1, deaf_address), (2, good_address), (3, "127.0.0.1:1".parse().unwrap())]);
    let (_kept_open, _) = accept(&deaf, 1);
    let (mut stream, seal) = accept(&good, 2);
    for round in 0..20 {
        let message = large(8 << 20, round);
        sender.send(1, &message);
        sender.send(3, &message);
        sender.send(2, &heartbeat(round));
        assert_eq!(next(&mut stream, seal), heartbeat(round));
    }
}

#[test]
fn a_message_that_is_too_large_is_dropped() {
    let (listener, address) = listen();
    let sender = Sender::new(Kind::Tcp, &[(1, address)]);
    let (mut stream, seal) = accept(&listener, 1);
    assert_dropped("too_large", || sender.send(1, &large(MESSAGE_MAX, 0)));
    assert_dropped("unknown_peer", || sender.send(5, &heartbeat(1)));
    sender.send(1, &heartbeat(2));
    assert_eq!(next(&mut stream, seal), heartbeat(2));
}

#[test]
fn datagrams_carry_what_fits_and_tcp_the_rest() {
    let (listener, socket, address) = listen_for_both();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let sender = Sender::new(Kind::Udp, &[(1, address)]);
    let (mut stream, seal) = accept(&listener, 1);
    // Datagrams are sent only once the sender has seen the end of the handshake.
    sender.send(1, &large(1200, 0));
    assert_eq!(next(&mut stream, seal), large(1200, 0));
    let mut buffer = vec![0; 1 << 16];
    for message in [heartbeat(1), large(1000, 0)] {
        sender.send(1, &message);
        let length = socket.recv(&mut buffer).unwrap();
        // The packet fits into each path of IPv6, so no network cuts it into fragments.
        assert!(length <= 1232, "{length}");
        let body = read_frame(&mut &buffer[..length], Seal::NONE).unwrap();
        let (theirs, rest) = postcard::take_from_bytes::<HandshakeHeader>(&body).unwrap();
        assert_eq!((theirs, codec::decode(rest)), (hello(0, 1, 0), Some(message)));
    }
    // No promise may outlast its connection: see `spec/tests/rules/replacement.rs`.
    let promise = Message::Promise { ballot: Default::default(), first: 0, votes: Vec::new() };
    for message in [large(1200, 0), large(1 << 20, 0), promise] {
        sender.send(1, &message);
        assert_eq!(next(&mut stream, seal), message);
    }
}

fn assert_serves_across_failover(cluster: &mut Cluster) {
    let long = "x".repeat(200_000);
    for node in 0..3 {
        let key = format!("k{node}");
        until("a leader", || cluster.get(node, &key).filter(|answer| answer.status == 200));
        assert_eq!(cluster.put(node, &key, &long, Some(1)).unwrap().status, 200);
        assert_eq!(cluster.put(node, &key, "short", Some(2)).unwrap().status, 200);
    }
    let leader = cluster.leader(0);
    cluster.kill(leader);
    let other = (leader + 1) % 3;
    let put = || cluster.put(other, "after", &long, Some(1)).filter(|answer| matches!(answer.status, 200 | 409));
    until("a write without the first leader", put);
    cluster.start(leader);
    let entry = until("a read", || cluster.get(leader, "after").filter(|answer| answer.status == 200)).body;
    assert_eq!((entry["val"].as_str().map(str::len), entry["ver"].as_u64()), (Some(200_000), Some(1)));
    for node in 0..3 {
        assert_eq!(cluster.get(leader, &format!("k{node}")).unwrap().body["val"], "short");
    }
}

#[test]
fn a_cluster_works_over_udp() {
    assert_serves_across_failover(&mut Cluster::started(3, &[("transport", json!("udp"))]));
}

#[test]
fn a_cluster_works_over_both_transports_at_once() {
    let mut cluster = Cluster::new(3, &[]);
    let mut config: Value = serde_json::from_str(&std::fs::read_to_string(&cluster.config).unwrap()).unwrap();
    for (node, transport) in ["udp", "tcp", "udp"].into_iter().enumerate() {
        config["nodes"][node]["transport"] = transport.into();
    }
    std::fs::write(&cluster.config, config.to_string()).unwrap();
    (0..3).for_each(|node| cluster.start(node));
    assert_serves_across_failover(&mut cluster);
}
