//! Tests the deadlines of requests that wait for a version, a quorum, or the rest of their body.

use super::{VALUE_MAX, ask, assert_error, error, one_node};
use paxos_harness::{Answer, Cluster, answer, until};
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// A request with a short timeout ends within this time. The default timeout is 5 s.
const DURATION_MAX: Duration = Duration::from_secs(4);

#[test]
fn a_wait_ends_when_the_version_is_greater_or_the_time_is_up() {
    let cluster = one_node();
    cluster.put(0, "k", "a", Some(1)).expect("an answer");
    assert_eq!(ask(&cluster, "GET", "/kvstore/k?wait_ver_gt=0", None).body["ver"], 1, "the version is greater already");
    // A loaded node may not even read the key in this time.
    let (late, took) = until("a read in time", || {
        let begin = Instant::now();
        let late = ask(&cluster, "GET", "/kvstore/k?wait_ver_gt=1&timeout_ms=300", None);
        (late.status != 503).then(|| (late, begin.elapsed()))
    });
    assert_eq!((late.status, late.body["ver"].as_u64()), (200, Some(1)), "the time is up");
    assert!((Duration::from_millis(300)..DURATION_MAX).contains(&took), "{took:?}");
    std::thread::scope(|scope| {
        let waits: Vec<_> = (0..8)
            .map(|_| scope.spawn(|| ask(&cluster, "GET", "/kvstore/k?wait_ver_gt=41&timeout_ms=15000", None)))
            .collect();
        for ver in 2..=42 {
            assert_eq!(cluster.put(0, "k", "b", Some(ver)).expect("an answer").status, 200);
        }
        for wait in waits {
            assert_eq!(wait.join().expect("the client does not panic").body["ver"], 42);
        }
    });
}

#[test]
fn requests_end_by_their_deadline_without_a_quorum_or_a_complete_body() {
    // One node of three has no quorum, so only local requests can succeed.
    let mut cluster = Cluster::new(3, &[("request_timeout_ms", json!(400))]);
    cluster.start(0);
    let in_time = |what: &str, answered: &mut dyn FnMut() -> Answer| {
        let begin = Instant::now();
        let answer = answered();
        assert!(begin.elapsed() < DURATION_MAX, "{what}: {:?}", begin.elapsed());
        answer
    };
    for (method, path) in [
        ("GET", "/kvstore/k"),
        ("GET", "/kvstore/"),
        ("GET", "/kvstore/k?consistency=local"),
        ("GET", "/kvstore/k?wait_ver_gt=3"),
        ("PUT", "/kvstore/k"),
        ("DELETE", "/kvstore/k"),
        ("POST", "/session"),
        ("GET", "/readyz"),
        ("PUT", "/kvstore/k?timeout_ms=50"),
    ] {
        let body = (method == "PUT").then(|| json!({"val": "v"}));
        // A node that is short of CPU time may miss the deadline, and then cannot tell the outcome.
        let answer = until("a write to be refused", || {
            let answer = in_time(path, &mut || ask(&cluster, method, path, body.clone()));
            (method != "PUT" || !matches!(answer.status, 408 | 504)).then_some(answer)
        });
        let status = error(&answer).0;
        assert!(status == 503 || status == 504, "{method} {path}: {answer:?}");
        if method == "PUT" {
            assert_error(&answer, 503, &["not carried out"]);
        }
    }
    assert_eq!(ask(&cluster, "GET", "/healthz", None), Answer { status: 200, body: json!({"alive": true}) });
    let status = ask(&cluster, "GET", "/status", None).body;
    assert_eq!((status["leader"].clone(), status["decided"].as_u64()), (Value::Null, Some(0)), "{status}");
    // The head announces a body that never arrives.
    let stalled = in_time("a body that does not come", &mut || {
        let mut stream = TcpStream::connect(&cluster.http_addresses[0]).expect("the node listens");
        let head =
            b"PUT /kvstore/k?timeout_ms=300 HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 99\r\n\r\n{";
        stream.write_all(head).expect("the connection takes all bytes");
        answer(stream).expect("an answer")
    });
    assert_error(&stalled, 408, &["body", "not carried out"]);
}

#[test]
fn local_reads_are_served_without_a_quorum_once_a_read_was_confirmed() {
    let mut cluster = Cluster::started(3, &[]);
    cluster.put(0, "k", "a", Some(1)).expect("an answer");
    assert_eq!(cluster.get(0, "k").expect("an answer").body["val"], "a");
    cluster.kill(1);
    cluster.kill(2);
    // The node admits at most eight writes of this size, and they then wait for a quorum. Send
    // nine, so that some are waiting for admission.
    let body = json!({"val": "v".repeat(VALUE_MAX)}).to_string();
    let length = body.len();
    let write =
        format!("PUT /kvstore/w?timeout_ms=60000 HTTP/1.1\r\nhost: x\r\ncontent-length: {length}\r\n\r\n{body}");
    let waiting = [(); 9].map(|()| {
        let mut stream = TcpStream::connect(&cluster.http_addresses[0]).expect("the node listens");
        stream.write_all(write.as_bytes()).expect("the connection takes all bytes");
        stream
    });
    let is_queue =
        |line: &str| line.starts_with("paxos_queue") && line.contains("\"clients\"") && !line.ends_with(" 0");
    until("writes that wait", || crate::monitoring::metrics::metrics(&cluster, 0).lines().any(is_queue).then_some(()));
    let local = ask(&cluster, "GET", "/kvstore/k?consistency=local", None);
    assert_eq!((local.status, local.body["val"].as_str()), (200, Some("a")));
    assert_eq!(ask(&cluster, "GET", "/kvstore/?consistency=local", None).body, json!(["k"]));
    let linearizable = ask(&cluster, "GET", "/kvstore/k?consistency=linearizable&timeout_ms=300", None);
    assert!(matches!(error(&linearizable).0, 503 | 504));
    drop(waiting);
}
