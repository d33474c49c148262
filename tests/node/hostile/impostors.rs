//! Tests a node against senders that impersonate a peer, or replay messages that real nodes have
//! sent.

use super::attacked::{AttackedCluster, datagram, framed, hello, is_alive, read_frame, send_handshake, socket};
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::message::Message;
use paxos_runtime::storage::identity::StoreId;
use paxos_runtime::storage::identity_in;
use paxos_runtime::transport::codec::{self, HandshakeHeader, PROTOCOL, Seal};
use serde_json::json;
use std::io::Write;
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

const MIB_MAX: u64 = 64;

/// Returns a prepare whose ballot is so high that any leader that accepted it would step down.
fn prepare(node: usize) -> Vec<u8> {
    let ballot = Ballot { round: 1 << 40, node: node.into() };
    codec::encode(&Message::Prepare { ballot }).expect("the message is small enough")
}

/// Returns the round of a node's ballot, from its metrics.
fn round(attacked: &AttackedCluster, node: usize) -> u64 {
    attacked.metric(node, &format!("paxos_ballot_round{{node=\"{node}\"}}"))
}

#[test]
fn a_handshake_with_a_wrong_cluster_node_number_or_disk_id_is_refused() {
    let (attacked, leader) = AttackedCluster::start_serving(&[]);
    let peer = (leader + 1) % 3;
    let peer_number = peer as u64;
    let number = leader as u64;
    let real = attacked.hello(peer, leader);
    let wrong = [
        ("cluster", HandshakeHeader { cluster: "another".into(), ..real.clone() }),
        ("cluster", HandshakeHeader { cluster: "x\n\u{1b}[2J".repeat(40), ..real.clone() }),
        ("cluster", HandshakeHeader { cluster: String::new(), ..real.clone() }),
        ("protocol", HandshakeHeader { protocol: PROTOCOL - 1, ..real.clone() }),
        ("protocol", HandshakeHeader { protocol: u16::MAX, ..real.clone() }),
        ("recipient", HandshakeHeader { to: peer_number, ..real.clone() }),
        ("sender", HandshakeHeader { from: number, ..real.clone() }),
        ("store", HandshakeHeader { store: StoreId(real.store.0 ^ 1), ..real.clone() }),
        ("store", HandshakeHeader { store: attacked.hello(leader, leader).store, ..real.clone() }),
    ];
    let socket = socket();
    for _ in 0..40 {
        for (reason, wrong) in &wrong {
            let (_, answer) = send_handshake(attacked.rpc[leader], wrong);
            assert_eq!(answer.expect_err("the introduction is refused").name(), *reason, "{wrong:?}");
            socket.send_to(&datagram(wrong, &prepare(peer)), attacked.rpc[leader]).expect("the datagram is sent");
        }
    }
    for (reason, kinds) in [("cluster", 3), ("protocol", 2), ("recipient", 1), ("sender", 1), ("store", 2)] {
        // Some of the datagrams may be lost on the way.
        attacked.until_dropped(leader, reason, kinds * 40 + 1);
        attacked.assert_drop_logged_once(leader, reason);
    }
    assert!(round(&attacked, leader) < 1 << 40, "no forged message was accepted");
    attacked.assert_serves_and_stops_cleanly(MIB_MAX);
}

#[test]
fn replayed_handshakes_leave_one_connection_per_peer() {
    let (attacked, leader, hello) = AttackedCluster::start_with_played_peer(&[]);
    let before = attacked.open_files(leader);
    let mut held = Vec::new();
    for _ in 0..400 {
        let (stream, answer) = send_handshake(attacked.rpc[leader], &hello);
        assert!(answer.is_ok(), "it equals the peer's own introduction");
        held.push(stream);
    }
    assert!(attacked.open_files(leader) < before + 8, "one connection for each peer");
    attacked.until_dropped(leader, "replaced", 390);
    attacked.assert_drop_logged_once(leader, "replaced");
    attacked.assert_serves("beside those that are held");
    drop(held);
    attacked.assert_serves_and_stops_cleanly(MIB_MAX);
}

#[test]
fn replayed_datagrams_change_nothing() {
    // Records what the other two nodes send to node 2 before it is started. They send datagrams
    // only while they are connected, so the test answers their handshakes.
    let mut attacked = AttackedCluster::new(&[], &[("transport", json!("udp"))]);
    let absent = UdpSocket::bind(attacked.rpc[2]).expect("the port is free");
    absent.set_read_timeout(Some(Duration::from_secs(20))).expect("a read timeout can be set");
    let listener = TcpListener::bind(attacked.rpc[2]).expect("the port is free");
    (0..3).for_each(|node| attacked.cluster.init(node));
    let store = identity_in(&attacked.cluster.data(2)).expect("a store").store;
    let connected = [0, 1].map(|node| {
        attacked.cluster.start(node);
        let (mut stream, _) = listener.accept().expect("a connection");
        read_frame(&mut stream, Seal::NONE);
        let answer = paxos_harness::peer::acceptance(&hello(2, node as u64, store.0));
        stream.write_all(&framed(Seal::NONE, &answer)).expect("the answer is sent");
        stream
    });
    (0..5).for_each(|turn| attacked.assert_serves(&format!("heard {turn}")));
    let mut buffer = vec![0; 1 << 16];
    let mut record = |captured: &mut Vec<Vec<u8>>| {
        let length = absent.recv(&mut buffer).expect("a datagram");
        captured.push(buffer[..length].to_vec());
    };
    let mut captured = Vec::new();
    (0..50).for_each(|_| record(&mut captured));
    drop((absent, listener, connected));
    attacked.cluster.start(2);
    attacked.assert_serves("newer");
    let socket = socket();
    for turn in 0..60 {
        // Every second time the datagrams are sent in reverse order.
        for at in 0..captured.len() {
            let at = if turn % 2 == 0 { at } else { captured.len() - 1 - at };
            socket.send_to(&captured[at], attacked.rpc[2]).expect("the datagram is sent");
        }
        std::thread::park_timeout(Duration::from_millis(10));
        assert!(is_alive(&attacked.cluster.http_addresses[2]));
    }
    let entry = attacked.cluster.get(2, "served0").expect("an answer").body;
    assert_eq!(entry["val"], "newer");
    attacked.assert_serves_and_stops_cleanly(MIB_MAX);
}

/// A node saves each peer's disk ID: the first one that it sees for that node number. If it cannot
/// save the ID, it must refuse the peer, and log that once.
#[test]
fn a_peer_whose_disk_id_cannot_be_saved_is_refused_and_logged_once() {
    let mut attacked = AttackedCluster::new(&[0], &[]);
    let moved = attacked.cluster.data(0).with_extension("moved");
    std::fs::rename(attacked.cluster.data(0), &moved).expect("the directory can be moved");
    let socket = socket();
    for store in 0..100 {
        let claimed = hello(1, 0, store);
        let (_, answer) = send_handshake(attacked.rpc[0], &claimed);
        assert_eq!(answer.expect_err("the introduction is refused").name(), "store");
        socket.send_to(&datagram(&claimed, &prepare(1)), attacked.rpc[0]).expect("the datagram is sent");
    }
    attacked.until_dropped(0, "store", 101);
    attacked.assert_drop_logged_once(0, "store");
    attacked.assert_logged_once(0, "cannot save the disk ID of a peer");
    std::fs::rename(moved, attacked.cluster.data(0)).expect("the directory can be moved");
    // Use node 2, because a late datagram may make the node save a disk ID for node 1.
    assert!(send_handshake(attacked.rpc[0], &hello(2, 0, 7)).1.is_ok());
    attacked.assert_stops_cleanly(MIB_MAX);
}
