//! Tests a node against floods of connections, messages and datagrams.

use super::attacked::{AttackedCluster, datagram, framed, send_handshake, socket};
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::message::Message;
use paxos_harness::until;
use paxos_runtime::transport::{codec, tcp};
use std::collections::VecDeque;
use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const MIB_MAX: u64 = 64;

/// A guard that stops the flooding thread when the guard is dropped, even after a failed assertion.
/// Otherwise `std::thread::scope` would wait for that thread for ever.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_node_survives_a_flood_of_connections() {
    let (mut attacked, leader) = AttackedCluster::start_serving(&[]);
    let peer = (leader + 1) % 3;
    let at = attacked.rpc[leader];
    let before = attacked.open_files(leader);
    let stop = AtomicBool::new(false);
    let count = AtomicU64::new(0);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut held = VecDeque::new();
            while !stop.load(Ordering::Relaxed) {
                // Ignore a failed `connect`: the flood can fill the kernel's queue of connections
                // that the node has not accepted yet.
                held.extend(TcpStream::connect(at));
                count.fetch_add(1, Ordering::Relaxed);
                if held.len() > 200 {
                    held.pop_front();
                }
            }
        });
        let _end = StopOnDrop(&stop);
        let flooded = |more: u64| {
            let to = count.load(Ordering::Relaxed) + more;
            until("the flood", || (count.load(Ordering::Relaxed) > to).then_some(()));
        };
        flooded(250);
        attacked.assert_serves("beside the flood");
        let files = attacked.open_files(leader);
        assert!(files < before + tcp::STRANGERS_MAX + 40, "they are bounded: {files} after {before}");
        // A peer that was restarted gets a connection in spite of the flood.
        attacked.cluster.kill(peer);
        attacked.cluster.start(peer);
        attacked.assert_serves("after the peer's restart");
        flooded(250);
    });
    let taken = count.into_inner();
    // A node that has fallen behind finds connections that the attacker has closed already.
    let dropped = || attacked.dropped_count(leader, "strangers") + attacked.dropped_count(leader, "introduction");
    until("half of the connections to be dropped", || (dropped() >= taken / 2).then_some(()));
    attacked.until_dropped(leader, "strangers", 1);
    attacked.assert_drop_logged_once(leader, "strangers");
    attacked.assert_serves_and_stops_cleanly(MIB_MAX);
}

#[test]
fn a_node_survives_a_flood_of_messages() {
    let (attacked, leader) = AttackedCluster::start_serving(&[]);
    let peer = (leader + 1) % 3;
    let hello = attacked.hello(peer, leader);
    let stale = Message::Heartbeat { ballot: Ballot { round: 0, node: peer.into() }, decided: 0, round: 0 };
    let stale = codec::encode(&stale).expect("the message is small enough");
    let seal = codec::Seal::of(&hello);
    let frames = framed(seal, &stale).repeat(10_000);
    let socket = socket();
    std::thread::scope(|scope| {
        let flood = scope.spawn(|| {
            for _ in 0..20 {
                // Now and then the real peer connects again, which ends this connection.
                if let (mut stream, Ok(_)) = send_handshake(attacked.rpc[leader], &hello) {
                    let _ = stream.write_all(&frames);
                }
                for _ in 0..500 {
                    let _ = socket.send_to(&datagram(&hello, &stale), attacked.rpc[leader]);
                }
            }
        });
        while !flood.is_finished() {
            attacked.assert_serves("beside the flood");
        }
    });
    attacked.assert_serves_and_stops_cleanly(MIB_MAX);
}
