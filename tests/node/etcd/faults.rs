//! Tests the errors that gRPC clients get when their node has no quorum, or stops.

use super::grpc::{Client, KEEP_ALIVE, PUT, RANGE, WATCH, message};
use super::one_node;
use crate::levels::start_registered_cluster;
use paxos_harness::until;
use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const NO_LEADER: &str = "etcdserver: no leader";

#[test]
fn without_a_quorum_deadlines_and_hasleader_end_calls_and_a_refused_write_is_never_done() {
    let mut cluster = start_registered_cluster(&[]);
    let own = cluster.leader(0);
    let client = Client::at(&cluster.http_addresses[own]);
    let needs_leader = client.with("hasleader", "true");
    let with_deadline = client.with("grpc-timeout", "300m");
    let [mut plain_watch, mut watch_needing_leader] = [&client, &needs_leader].map(|client| {
        let mut stream = client.open(WATCH);
        stream.send(message().with(1, message().with(1, "quiet")));
        assert_eq!(stream.next().unwrap().number(3), 1);
        stream
    });
    let lock = |lease| client.begin("/v3lockpb.Lock/Lock", message().with(1, "m").with_number(2, lease));
    (1..=2).for_each(|lease| client.grant(lease));
    lock(1).next().unwrap();
    let mut waiter = lock(2);
    until("the waiter's key", || (client.keys("m/").len() == 2).then_some(()));
    let others = [(own + 1) % 3, (own + 2) % 3];
    others.iter().for_each(|node| cluster.kill(*node));
    let mut errors = vec![with_deadline.call(PUT, message().with(1, "k0")).unwrap_err()];
    assert_eq!(watch_needing_leader.next(), Err((14, NO_LEADER.into())));
    let mut renewals = client.open(KEEP_ALIVE);
    renewals.send(message().with_number(1, 1));
    let mut late = client.begin(WATCH, message().with(1, message().with(1, "quiet")));
    let mut single = client.begin(KEEP_ALIVE, message().with_number(1, 1));
    assert_eq!(single.next().unwrap_err().0, 14, "its client must ask another node");
    until("the leader to step down", || cluster.status(own)?["leader"].is_null().then_some(()));
    assert_eq!(needs_leader.call(RANGE, message().with(1, "k")), Err((14, NO_LEADER.into())));
    assert_eq!(with_deadline.call(RANGE, message().with(1, "k")).unwrap_err().0, 14);
    assert!(client.call(RANGE, message().with(1, "k").with_number(7, 1)).is_ok(), "a serializable read");
    assert_eq!(cluster.ask(own, "GET", "/health?timeout_ms=100", None).unwrap().body["health"], "false");
    errors.push(with_deadline.call(PUT, message().with(1, "k1")).unwrap_err());

    others.iter().for_each(|node| cluster.start(*node));
    until("a write", || client.call(PUT, message().with(1, "after")).ok());
    until("the release", || client.call("/v3lockpb.Lock/Unlock", message().with(1, "m/1")).ok());
    assert_eq!(waiter.next().unwrap().text(2), "m/2", "it has waited through the outage");
    assert_eq!((renewals.next().unwrap().number(3), late.next().unwrap().number(3)), (600, 1));
    let revision = client.put("quiet", "v");
    assert_eq!([plain_watch.next(), late.next()].map(|it| it.unwrap().at(11).at(2).number(3)), [revision; 2]);
    let keys = client.keys("k");
    for (number, (code, why)) in errors.into_iter().enumerate() {
        let is_true = why == "etcdserver: request timed out" || !keys.contains(&format!("k{number}"));
        assert!(code == 14 && is_true, "{code}: {why}: {keys:?}");
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "how long the watch lasts is what is tested")]
fn watches_wait_longer_for_a_leader_if_elections_take_longer() {
    let mut cluster = start_registered_cluster(&[("election_timeout_ms", json!([300, 3000]))]);
    let leader = cluster.leader(0);
    let client = Client::at(&cluster.http_addresses[(leader + 1) % 3]).with("hasleader", "true");
    let mut watch = client.open(WATCH);
    watch.send(message().with(1, message().with(1, "quiet")));
    watch.next().unwrap();
    let killed = Instant::now();
    [leader, (leader + 2) % 3].iter().for_each(|node| cluster.kill(*node));
    assert_eq!(watch.next(), Err((14, NO_LEADER.into())));
    assert!(killed.elapsed() >= Duration::from_secs(6), "{:?}", killed.elapsed());
}

#[test]
fn a_watch_that_needs_a_leader_waits_for_the_first_election_after_a_restart() {
    let mut cluster = start_registered_cluster(&[]);
    (0..3).for_each(|node| cluster.kill(node));
    cluster.start(0);
    let client = Client::at(&cluster.http_addresses[0]).with("hasleader", "true");
    let refused = client.with("grpc-timeout", "200m").call(RANGE, message().with(1, "k"));
    assert_eq!(refused, Err((14, "this node is starting: try another node".into())));
    cluster.start(1);
    until("the watch", || client.begin(WATCH, message().with(1, message().with(1, "k"))).next().ok());
}

#[test]
fn a_node_that_stops_ends_its_streams_so_that_clients_go_elsewhere() {
    let mut cluster = one_node();
    let mut stream = Client::at(&cluster.http_addresses[0]).open(WATCH);
    stream.send(message().with(1, message().with(1, "k")));
    stream.next().unwrap();
    assert!(cluster.terminate(0).success());
    assert_eq!(stream.next(), Err((14, "etcdserver: server stopped".into())));
    assert!(!std::fs::read_to_string(cluster.log(0)).unwrap().contains("still open"));
}

#[test]
fn a_removed_node_closes_grpc_connections_so_that_clients_skip_it() {
    let cluster = start_registered_cluster(&[]);
    until("the removal", || cluster.ask(0, "DELETE", "/members/2", None).filter(|answer| answer.status == 200));
    until("a connection to be closed without a frame", || {
        let mut socket = TcpStream::connect(&cluster.http_addresses[2]).unwrap();
        socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
        (socket.read(&mut [0]).unwrap_or(0) == 0).then_some(())
    });
    assert_eq!(cluster.status(2).expect("HTTP/1.1 goes on")["removed"], true);
}
