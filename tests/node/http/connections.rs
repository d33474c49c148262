//! Tests the limit on client connections, and which connections are evicted when it is reached.

use super::{ask, assert_error, one_node, send};
use paxos_harness::{Cluster, raw, until};
use rlimit::Resource;
use serde_json::json;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

const POLL: &[u8] = b"GET /kvstore/k?wait_ver_gt=9&timeout_ms=60000 HTTP/1.1\r\nhost: x\r\n\r\n";

/// Opens a connection whose request waits for a version of a key.
fn poll(cluster: &Cluster) -> TcpStream {
    let mut stream = TcpStream::connect(&cluster.http_addresses[0]).expect("the node listens");
    stream.write_all(POLL).expect("the connection takes all bytes");
    stream
}

/// Repeats [`poll`] until the node accepts it. A connection that is still closing counts towards
/// the limit for a moment.
fn admitted_poll(cluster: &Cluster) -> TcpStream {
    until("a place", || {
        let stream = poll(cluster);
        stream.set_read_timeout(Some(Duration::from_millis(200))).expect("a read timeout can be set");
        stream.peek(&mut [0]).is_err().then_some(stream)
    })
}

/// Waits until `count` connections are open, including the one that fetches the metrics.
fn until_connection_count(cluster: &Cluster, count: usize) {
    let line = format!("\npaxos_http_connections {count}\n");
    until(&format!("{count} connections"), || {
        cluster.ask(0, "GET", "/metrics", None)?.body.as_str()?.contains(&line).then_some(())
    });
}

#[test]
fn connections_over_the_limit_get_503_but_operator_requests_are_served() {
    let cluster = Cluster::started(1, &[("connections_max", json!(4))]);
    let status = |path: &str| send(&cluster, 0, &format!("GET {path}"), "", "").1.status;
    until("a leader", || (status("/readyz") == 200).then_some(()));
    let held = [(); 4].map(|()| admitted_poll(&cluster));
    until("a refusal", || (status("/kvstore/k") == 503).then_some(()));
    let large = json!({"val": "v".repeat(1 << 20)}).to_string();
    assert_error(&send(&cluster, 0, "PUT /kvstore/k", "", &large).1, 503, &["4 connections", "not carried out"]);
    assert_eq!(["/healthz", "/readyz", "/metrics", "/status", "/range?key=k"].map(status), [200, 200, 200, 200, 503]);
    drop(held);
    until("a place", || (status("/kvstore/k") == 200).then_some(()));
}

#[test]
fn a_vanished_client_does_not_block_a_new_connection() {
    let cluster = Cluster::started(1, &[("connections_max", json!(4))]);
    let status = || send(&cluster, 0, "GET /kvstore/k", "", "").1.status;
    until("a leader", || (status() == 200).then_some(()));
    // The client's kernel resets a connection when it gives up on it. To cause a reset, the test
    // closes a socket that holds an unread answer.
    let mut reset = TcpStream::connect(&cluster.http_addresses[0]).expect("the node listens");
    reset.write_all(&[b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n", POLL].concat()).expect("all bytes are taken");
    reset.peek(&mut [0]).expect("an answer");
    until_connection_count(&cluster, 2);
    drop(reset);
    until_connection_count(&cluster, 1);
    // These clients close their sending direction, which to the node looks like a killed client
    // process. Their connections count towards `connections_max` until a new client needs one. The
    // node then evicts them and answers their requests with `too_many_connections`.
    let mut half_closed = [(); 3].map(|()| poll(&cluster));
    for stream in &half_closed {
        stream.shutdown(Shutdown::Write).expect("the connection is open");
    }
    // This one is idle after a request.
    let mut idle = TcpStream::connect(&cluster.http_addresses[0]).expect("the node listens");
    idle.write_all(b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").expect("the connection takes all bytes");
    idle.peek(&mut [0]).expect("an answer");
    let polls = [(); 4].map(|()| admitted_poll(&cluster));
    for stream in &mut half_closed {
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("an answer");
        assert!(response.contains(" 503 ") && response.contains("too_many_connections"), "{response}");
    }
    let mut response = String::new();
    idle.read_to_string(&mut response).expect("the connection is closed in order");
    assert!(response.ends_with("{\"alive\":true}"), "{response}");
    drop(polls);
}

/// A client whose machine or network failed never closes its connection, so the node must enable
/// TCP keepalive to detect it. In `/proc/net/tcp`, a timer field that begins with `02` means that
/// the connection's keepalive timer is running.
#[test]
fn a_waiting_connection_has_tcp_keepalive() {
    let cluster = one_node();
    let waiting = poll(&cluster);
    let ports = [waiting.peer_addr(), waiting.local_addr()].map(|address| address.expect("it is open").port());
    let ends = ports.map(|port| format!("0100007F:{port:04X}"));
    until("the question to be planned", || {
        let connections = std::fs::read_to_string("/proc/net/tcp").expect("Linux lists its connections");
        let mut fields = connections.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let timer = fields.find(|fields| fields[1..3] == ends)?[5].to_owned();
        timer.starts_with("02:").then_some(())
    });
}

#[test]
fn failures_to_accept_a_connection_are_logged_once_and_retried() {
    let cluster = one_node();
    let node = cluster.pid(0);
    let files = || std::fs::read_dir(format!("/proc/{node}/fd")).expect("the program runs").count() as u64;
    let process = i32::try_from(node).expect("a process");
    let mut soft = 0;
    let mut hard = 0;
    rlimit::prlimit(process, Resource::NOFILE, None, Some((&mut soft, &mut hard))).expect("the program runs");
    let limit = |files| {
        rlimit::prlimit(process, Resource::NOFILE, Some((files, hard)), None).expect("the limit of a child can be set")
    };
    limit(files());
    let held: Vec<TcpStream> =
        (0..3).map(|_| TcpStream::connect(&cluster.http_addresses[0]).expect("the node listens")).collect();
    let logged = || {
        let log = std::fs::read_to_string(cluster.log(0)).expect("a log");
        log.lines().filter(|line| line.contains("cannot accept a client's connection")).count()
    };
    until("a warning", || (logged() > 0).then_some(()));
    // In this time the node fails about ten more times to accept the connection.
    std::thread::park_timeout(Duration::from_millis(500));
    limit(soft);
    assert_eq!(ask(&cluster, "GET", "/healthz", None).status, 200);
    assert_eq!(logged(), 1);
    drop(held);
}

#[test]
fn a_connection_is_kept_and_carries_requests_one_after_the_other() {
    let cluster = one_node();
    let mut requests = Vec::new();
    for number in 0..20 {
        let body = json!({"val": number.to_string(), "ver": number + 1}).to_string();
        let close = if number == 19 { "connection: close\r\n" } else { "" };
        let length = body.len();
        requests.push(format!("PUT /kvstore/k HTTP/1.1\r\nhost: x\r\n{close}content-length: {length}\r\n\r\n{body}"));
    }
    raw(&cluster.http_addresses[0], requests.concat().as_bytes()).expect("answers");
    assert_eq!(ask(&cluster, "GET", "/kvstore/k", None).body, json!({"key": "k", "val": "19", "ver": 20}));
}
