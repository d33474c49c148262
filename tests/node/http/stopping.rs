//! Tests a node's status report and its graceful shutdown.

use super::{ask, assert_error, one_node};
use paxos_harness::background::until_registered;
use paxos_harness::{Answer, Cluster, answer, until};
use serde_json::json;
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

#[test]
fn the_node_reports_its_status() {
    let cluster = one_node();
    cluster.put(0, "k", "a", None).expect("an answer");
    assert_eq!(ask(&cluster, "GET", "/readyz", None), Answer { status: 200, body: json!({"ready": true}) });
    let status = ask(&cluster, "GET", "/status", None).body;
    assert_eq!(
        (status["node"].as_u64(), status["role"].as_str(), status["leader"].as_u64()),
        (Some(0), Some("leader"), Some(0))
    );
    assert!(status["ballot"].is_string() && status["uptime_seconds"].is_u64(), "{status}");
    assert!(
        status["decided"].as_u64() >= status["applied"].as_u64() && status["applied"].as_u64() > Some(0),
        "{status}"
    );
    assert_eq!((status["snapshot"].as_u64(), status["first"].as_u64()), (Some(0), Some(0)), "{status}");
    assert!(status["sizes"]["sessions"].as_u64() > Some(0), "{status}");
    assert_eq!(status["members"][0]["store"].as_str(), Some(cluster.http_addresses[0].as_str()));
    assert!(
        status["sizes"]["store_bytes"].as_u64() > Some(0) && status["sizes"]["log_slots"].as_u64() > Some(0),
        "{status}"
    );
}

#[test]
fn a_signal_stops_the_node_after_it_has_answered_open_requests() {
    for signal in ["TERM", "INT"] {
        let mut cluster = Cluster::started(1, &[]);
        cluster.put(0, "k", "a", Some(1)).expect("an answer");
        let address = cluster.http_addresses[0].clone();
        let begin = Instant::now();
        let mut waiting = TcpStream::connect(&address).expect("the node listens");
        let request = b"GET /kvstore/k?wait_ver_gt=1&timeout_ms=60000 HTTP/1.1\r\nhost: x\r\n\r\n";
        waiting.write_all(request).expect("the connection takes all bytes");
        // An idle connection must not delay the stop.
        let kept = TcpStream::connect(&address).expect("the node listens");
        until("the wait to begin", || {
            let metrics = cluster.ask(0, "GET", "/metrics", None)?;
            metrics.body.as_str()?.contains("paxos_http_connections 3").then_some(())
        });
        assert!(cluster.end(0, signal).success(), "{signal}");
        assert_error(&answer(waiting).expect("an answer"), 503, &["is shutting down"]);
        assert!(begin.elapsed() < Duration::from_secs(10), "{:?}", begin.elapsed());
        assert!(TcpStream::connect(&address).is_err(), "nobody listens");
        drop(kept);
        cluster.start(0);
        assert_eq!(ask(&cluster, "GET", "/kvstore/k", None).body["val"], "a");
    }
}

#[test]
fn at_shutdown_open_reads_are_refused_and_open_writes_have_an_unknown_outcome() {
    // First, `/readyz` makes node 0 confirm with a quorum that its copy of the users' permissions
    // is current. Without a recent confirmation, node 0 would neither propose nor forward the write
    // below. Then nodes 1 and 2 hang, so that nothing can be decided.
    let mut cluster = Cluster::started(3, &[]);
    until_registered(&cluster);
    until("the node to serve", || cluster.put(0, "k", "a", None).filter(|answer| answer.status == 200));
    cluster.ask(0, "GET", "/readyz", None).expect("an answer");
    cluster.hang(1);
    cluster.hang(2);
    let address = cluster.http_addresses[0].clone();
    let asked = |method: &str, path: &str| {
        let body = if method == "PUT" { r#"{"val": "v"}"# } else { "" };
        let length = body.len();
        let head =
            format!("{method} {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
        let mut stream = TcpStream::connect(&address).expect("the node listens");
        stream.write_all((head + body).as_bytes()).expect("the connection takes all bytes");
        stream
    };
    let paths = [("GET", "/kvstore/k"), ("GET", "/kvstore/"), ("GET", "/kvstore/k?wait_ver_gt=3"), ("GET", "/backup")];
    let time = |path: &str| format!("{path}{}timeout_ms=60000", if path.contains('?') { "&" } else { "?" });
    let reads: Vec<TcpStream> = paths.iter().map(|(method, path)| asked(method, &time(path))).collect();
    let ready = asked("GET", "/readyz?timeout_ms=60000");
    let write = asked("PUT", "/kvstore/k?timeout_ms=60000");
    until("all to be under way", || {
        (cluster.status(0)?["sizes"]["requests"].as_u64()? >= paths.len() as u64 + 2).then_some(())
    });
    assert!(cluster.end(0, "TERM").success());
    for (read, (method, path)) in reads.into_iter().zip(paths) {
        let answer = answer(read).unwrap_or_else(|| panic!("{method} {path} is not answered"));
        assert_error(&answer, 503, &["interrupted", "nothing was changed"]);
    }
    assert_error(&answer(ready).expect("an answer"), 503, &["not ready", "interrupted"]);
    assert_error(&answer(write).expect("an answer"), 504, &["interrupted", "unknown"]);
}

#[test]
fn a_slow_client_cannot_delay_a_shutdown_beyond_its_deadline() {
    let mut cluster = Cluster::started(1, &[]);
    let mut half = TcpStream::connect(&cluster.http_addresses[0]).expect("the node listens");
    let head = b"PUT /kvstore/k?timeout_ms=60000 HTTP/1.1\r\nhost: x\r\ncontent-length: 99\r\n\r\n{";
    half.write_all(head).expect("the connection takes all bytes");
    until("the request to begin", || {
        let metrics = cluster.ask(0, "GET", "/metrics", None)?;
        metrics.body.as_str()?.contains("paxos_http_connections 2").then_some(())
    });
    let begin = Instant::now();
    assert!(cluster.end(0, "TERM").success());
    assert!(begin.elapsed() < Duration::from_secs(9), "{:?}", begin.elapsed());
}
