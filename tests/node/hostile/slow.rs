//! Tests a node against attackers that leave their input unfinished, send very slowly, or do not
//! read their answers.

use super::attacked::{
    AttackedCluster, connect, framed, handshake_frame, hello, is_alive, is_closed_by_node, read_frame, send_handshake,
};
use paxos_harness::until;
use paxos_runtime::transport::codec::{self, HandshakeHeader, MESSAGE_MAX, Seal};
use serde_json::json;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

const MIB_MAX: u64 = 64;

/// Longer than the handshake timeout, with time to spare for a loaded machine.
const DURATION_MAX: Duration = Duration::from_secs(15);

#[test]
fn unfinished_handshakes_time_out() {
    let (mut attacked, leader) = AttackedCluster::start_serving(&[]);
    let peer = (leader + 1) % 3;
    let bytes = handshake_frame(&attacked.hello(peer, leader));
    let mut slow: Vec<TcpStream> = (0..20).map(|_| connect(attacked.rpc[leader])).collect();
    let begun = Instant::now();
    // Meanwhile the real peer is restarted, and must get its connection.
    attacked.cluster.kill(peer);
    attacked.cluster.start(peer);
    for byte in &bytes[..bytes.len() - 1] {
        for stream in &mut slow {
            let _ = stream.write_all(&[*byte]);
        }
        std::thread::park_timeout(Duration::from_millis(50));
    }
    attacked.assert_serves("beside those that are slow");
    assert!(slow.iter_mut().all(is_closed_by_node) && begun.elapsed() < DURATION_MAX, "{:?}", begun.elapsed());
    attacked.until_dropped(leader, "introduction", 20);
    attacked.assert_drop_logged_once(leader, "introduction");
    attacked.assert_serves_and_stops_cleanly(MIB_MAX);
}

#[test]
fn frames_that_are_announced_but_never_sent_use_little_memory() {
    let (attacked, leader, hello) = AttackedCluster::start_with_played_peer(&[]);
    let announce = |seal: Seal, length: usize| {
        let length = u32::try_from(length).expect("a length").to_le_bytes();
        [&length[..], &seal.checksum(&length).to_le_bytes(), &[0; 44]].concat()
    };
    let before = attacked.cluster.memory_kib(leader, "VmRSS");
    let mut held = Vec::new();
    for _ in 0..50 {
        for too_long in [MESSAGE_MAX + 1, u32::MAX as usize] {
            // The largest length that the node accepts, and larger ones.
            let seal = Seal::of(&hello);
            let (mut stream, _) = send_handshake(attacked.rpc[leader], &hello);
            stream.write_all(&announce(seal, MESSAGE_MAX)).expect("the connection takes all bytes");
            held.push(stream);
            let (mut stream, _) = send_handshake(attacked.rpc[leader], &hello);
            let _ = stream.write_all(&announce(seal, too_long));
            assert!(is_closed_by_node(&mut stream));
        }
        let mut stranger = connect(attacked.rpc[leader]);
        let _ = stranger.write_all(&announce(Seal::NONE, 4097));
        assert!(is_closed_by_node(&mut stranger), "an introduction is smaller");
    }
    attacked.until_dropped(leader, "frame", 90);
    attacked.until_dropped(leader, "introduction", 50);
    let grown = attacked.cluster.memory_kib(leader, "VmRSS").saturating_sub(before) >> 10;
    assert!(grown < 48, "{grown} MiB for what only was announced");
    attacked.assert_drop_logged_once(leader, "frame");
    attacked.assert_serves("beside what was announced");
    drop(held);
    attacked.assert_serves_and_stops_cleanly(MIB_MAX);
}

#[test]
fn unfinished_requests_time_out_and_connections_are_limited() {
    let (attacked, leader) = AttackedCluster::start_serving(&[("connections_max", json!(300))]);
    let at = attacked.cluster.http_addresses[leader].parse().expect("an address");
    let head = b"PUT /kvstore/k?timeout_ms=700 HTTP/1.1\r\nhost: x\r\ncontent-length: 5000\r\n\r\n";
    let mut heads: Vec<TcpStream> = (0..100).map(|_| connect(at)).collect();
    let mut bodies: Vec<TcpStream> = (0..100).map(|_| connect(at)).collect();
    for stream in &mut bodies {
        stream.write_all(head).expect("the connection takes all bytes");
    }
    let begun = Instant::now();
    for piece in head.iter().take(head.len() - 4) {
        for stream in &mut heads {
            stream.write_all(&[*piece]).expect("the connection takes all bytes");
        }
        for stream in &mut bodies {
            let _ = stream.write_all(b" ");
        }
        assert!(is_alive(&attacked.cluster.http_addresses[leader]));
    }
    attacked.assert_serves("beside those that are slow");
    assert!(bodies.iter_mut().all(is_closed_by_node) && begun.elapsed() < DURATION_MAX, "a body has a time");
    drop(heads);
    // Further clients are refused while there are too many connections. Once some are closed,
    // clients are served again.
    let polls = || {
        let mut stream = connect(at);
        // The node may refuse it already.
        let _ = stream.write_all(b"GET /kvstore/k?wait_ver_gt=9&timeout_ms=60000 HTTP/1.1\r\nhost: x\r\n\r\n");
        stream
    };
    let mut more: Vec<TcpStream> = (0..300).map(|_| polls()).collect();
    until("a refusal", || {
        let answer = attacked.cluster.get(leader, "k").filter(|answer| answer.status == 503);
        // The node may have refused some of them while it still closed the slow ones.
        more.extend(answer.is_none().then(polls));
        answer
    });
    assert!(attacked.cluster.put((leader + 1) % 3, "k", "v", None).expect("an answer").status == 200);
    drop(more);
    until("a place", || is_alive(&attacked.cluster.http_addresses[leader]).then_some(()));
    assert!(attacked.metric(leader, "paxos_http_connections_refused_total") > 0);
    attacked.assert_serves_and_stops_cleanly(MIB_MAX);
}

#[test]
fn a_node_serves_while_clients_do_not_read_their_answers() {
    let (attacked, leader) = AttackedCluster::start_serving(&[]);
    let put = attacked.cluster.put(leader, "large", &"v".repeat(1 << 20), None);
    assert_eq!(put.expect("an answer").status, 200);
    let at = attacked.cluster.http_addresses[leader].parse().expect("an address");
    let mut held = Vec::new();
    for _ in 0..60 {
        let mut stream = connect(at);
        stream
            .write_all(&b"GET /kvstore/large HTTP/1.1\r\nhost: x\r\n\r\n".repeat(200))
            .expect("the connection takes all bytes");
        held.push(stream);
    }
    attacked.assert_serves("beside those that take nothing");
    // A node that stops would wait for these clients, up to its limit.
    drop(held);
    // Each connection may hold one answer, and the part of it that is being written.
    attacked.assert_serves_and_stops_cleanly(MIB_MAX + 60 * 4);
}

/// An unread answer holds only a bounded buffer, so it causes no other client to be refused. The
/// large value consists of control characters, each of which takes six bytes in JSON.
#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn unread_answers_use_little_memory() {
    let (attacked, leader) = AttackedCluster::start_serving(&[]);
    let put = attacked.cluster.put(leader, "large", &"\u{1}".repeat(1 << 20), None);
    assert_eq!(put.expect("an answer").status, 200);
    let at = attacked.cluster.http_addresses[leader].parse().expect("an address");
    let asks = || {
        let mut stream = connect(at);
        stream.write_all(b"GET /kvstore/large HTTP/1.1\r\nhost: x\r\n\r\n").expect("the connection takes all bytes");
        stream
    };
    let held: Vec<_> = (0..200).map(|_| asks()).collect();
    held.iter().for_each(|stream| assert_eq!(stream.peek(&mut [0]).expect("an answer begins"), 1));
    assert_eq!(attacked.cluster.get(leader, "large").expect("an answer").status, 200);
    attacked.assert_serves("beside those that take nothing");
    drop(held);
    attacked.assert_serves_and_stops_cleanly(MIB_MAX + 32);
}

/// A node that gets no reply to its handshake cannot tell whether the handshake was lost or the
/// peer is slow. To cover both cases, it soon opens another connection, and waits longer for the
/// reply on each new one.
#[test]
fn an_unanswered_handshake_is_retried_soon_and_then_with_longer_timeouts() {
    let mut attacked = AttackedCluster::new(&[], &[]);
    // The test plays node 1. It accepts a connection, and does not answer at first.
    let listener = TcpListener::bind(attacked.rpc[1]).expect("the port is free");
    attacked.cluster.init(0);
    attacked.cluster.start(0);
    let (_unanswered, _) = listener.accept().expect("a connection");
    let begun = Instant::now();
    let (_second, _) = listener.accept().expect("a connection");
    assert!(begun.elapsed() < Duration::from_secs(4), "{:?}", begun.elapsed());
    // The third connection leaves a loaded machine enough time for a late answer.
    let (mut third, _) = listener.accept().expect("a connection");
    let theirs: HandshakeHeader = postcard::from_bytes(&read_frame(&mut third, Seal::NONE)).expect("an introduction");
    // The node has given up the first connection after a shorter time than this.
    std::thread::park_timeout(Duration::from_millis(700));
    let answer = paxos_harness::peer::acceptance(&hello(1, 0, 1));
    third.write_all(&framed(Seal::NONE, &answer)).expect("the connection takes all bytes");
    assert!(codec::decode(&read_frame(&mut third, Seal::of(&theirs))).is_some(), "messages follow");
    attacked.assert_stops_cleanly(MIB_MAX);
}
