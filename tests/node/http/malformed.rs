//! Tests requests that violate HTTP or reach its limits, sent as raw bytes to a real node. Each
//! must get the right status, and earlier answers on the same connection must stay intact.

use paxos_harness::{Answer, Cluster, WAIT_TIMEOUT, until};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

const HEAD_MAX: usize = 128 << 10;
const TARGET_MAX: usize = 65_534;
const HEADERS_MAX: usize = 100;

fn one_node() -> Cluster {
    let cluster = Cluster::started(1, &[]);
    until("a leader", || cluster.ask(0, "GET", "/readyz", None).filter(|answer| answer.status == 200));
    cluster
}

fn connect(cluster: &Cluster) -> TcpStream {
    let stream = TcpStream::connect(&cluster.http_addresses[0]).expect("the node listens");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a read timeout can be set");
    stream
}

/// Reads all answers until the connection ends. The head of each answer states its length.
fn answers(mut stream: impl Read) -> Vec<Answer> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).expect("the connection is closed in order");
    let mut rest = String::from_utf8(bytes).expect("text");
    let mut answers = Vec::new();
    while !rest.is_empty() {
        let (head, body) = rest.split_once("\r\n\r\n").expect("a head");
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let (body, left) = body.split_at(length.unwrap_or(0));
        answers.push(Answer { status, body: serde_json::from_str(body).unwrap_or(Value::String(body.into())) });
        rest = left.to_owned();
    }
    answers
}

/// Sends `bytes` on a new connection and returns all answers. If `ends` is true, closes the sending
/// direction after the last byte.
fn send_bytes(cluster: &Cluster, bytes: &[u8], ends: bool) -> Vec<Answer> {
    let mut stream = connect(cluster);
    // If the node answers early, it may close the connection before all bytes are sent.
    let _ = stream.write_all(bytes);
    if ends {
        stream.shutdown(Shutdown::Write).expect("the connection is open");
    }
    answers(stream)
}

/// Asserts that there is one answer, an error with this status, whose message contains all of
/// `words`.
fn assert_error(answers: &[Answer], status: u16, words: &[&str]) {
    let [answer] = answers else { panic!("one answer, not {answers:?}") };
    let why = answer.body["error"].as_str().unwrap_or_else(|| panic!("an error says what was wrong: {answer:?}"));
    assert_eq!(answer.status, status, "{why}");
    for word in words {
        assert!(why.contains(word), "{why:?} does not say {word:?}");
    }
}

/// Asserts that there is one answer: hyper's own, which has this status and no body.
fn assert_refused_head(answers: &[Answer], status: u16) {
    assert_eq!(answers, [Answer { status, body: json!("") }]);
}

fn get(headers: &str) -> String {
    format!("GET /kvstore/k HTTP/1.1\r\nhost: x\r\n{headers}\r\n")
}

fn put(key: &str, headers: &str, body: &str) -> String {
    format!("PUT /kvstore/{key} HTTP/1.1\r\nhost: x\r\n{headers}\r\n{body}")
}

#[test]
fn invalid_http_is_reported() {
    let cluster = one_node();
    for bytes in [
        "nonsense\r\n\r\n",
        "\x16\x03\x01\x02\0\x01\0\x01\r\n\r\n",
        "G\u{e9}T / HTTP/1.1\r\n\r\n",
        "GET / x HTTP/1.1\r\n\r\n",
        "GET /kvstore/a b HTTP/1.1\r\n\r\n",
        "GET / HTTP/3.0\r\n\r\n",
        "GET /\r\n\r\n",
        &get("no colon\r\n"),
        &get("a: b\0c\r\n"),
        &put("k", "content-length: many\r\n", ""),
        &put("k", "content-length: -1\r\n", ""),
        &put("k", "content-length: 1\r\ncontent-length: 2\r\n", "xx"),
        &put("k", "content-length: 99999999999999999999\r\n", ""),
        &put("k", "transfer-encoding: gzip\r\n", ""),
        &put("k", "transfer-encoding: chunked, gzip\r\n", ""),
        "PUT /kvstore/k HTTP/1.0\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n",
    ] {
        assert_refused_head(&send_bytes(&cluster, bytes.as_bytes(), false), 400);
    }
    // No body may have such a length. The sum of such a length and another number can overflow.
    for length in [u64::MAX, u64::MAX - 1] {
        for body in [r#"{"val": "v"}"#, "", &"a: b\r\n".repeat(HEADERS_MAX + 1)] {
            let request = put("k", &format!("content-length: {length}\r\n"), body);
            assert_refused_head(&send_bytes(&cluster, request.as_bytes(), false), 431);
        }
    }
    // The error is found, too, if the request arrives in small pieces.
    let mut stream = connect(&cluster);
    stream.set_nodelay(true).expect("the option can be set");
    for byte in b"GET /kvstore/k HTTP/1.1\r\nno colon\r\n\r\n" {
        stream.write_all(&[*byte]).expect("the connection takes all bytes");
        std::thread::park_timeout(Duration::from_millis(1));
    }
    assert_refused_head(&answers(stream), 400);
    for half in ["G", "GET /kvstore/k HTTP/1.1\r\nhost:"] {
        assert_eq!(send_bytes(&cluster, half.as_bytes(), true), [], "half a head gets no answer");
    }
    assert_eq!(send_bytes(&cluster, b"", true), [], "a client that sends nothing gets no answer");
    let metrics = cluster.ask(0, "GET", "/metrics", None).expect("an answer").body;
    let counted = "paxos_http_requests_total{kind=\"other\",outcome=\"malformed\"}";
    assert!(metrics.as_str().expect("text").contains(counted), "{metrics}");
}

#[test]
fn request_heads_are_limited() {
    let cluster = one_node();
    let target = |length: usize| format!("GET /{} HTTP/1.1\r\nconnection: close\r\n\r\n", "x".repeat(length - 1));
    assert_error(&send_bytes(&cluster, target(TARGET_MAX).as_bytes(), false), 404, &[]);
    assert_refused_head(&send_bytes(&cluster, target(TARGET_MAX + 1).as_bytes(), false), 414);
    let headers = |count: usize| get(&("connection: close\r\n".to_owned() + &"a: b\r\n".repeat(count - 2)));
    assert_eq!(send_bytes(&cluster, headers(HEADERS_MAX).as_bytes(), false)[0].status, 200);
    assert_refused_head(&send_bytes(&cluster, headers(HEADERS_MAX + 1).as_bytes(), false), 431);
    assert_refused_head(&send_bytes(&cluster, get(&format!("{}: b\r\n", "a".repeat(1 << 16))).as_bytes(), false), 431);
    let long = |length: usize| {
        let without = get("connection: close\r\na: \r\n").len();
        get(&format!("connection: close\r\na: {}\r\n", "b".repeat(length - without)))
    };
    assert_eq!(send_bytes(&cluster, long(HEAD_MAX).as_bytes(), false)[0].status, 200);
    assert_refused_head(&send_bytes(&cluster, long(HEAD_MAX + 1).as_bytes(), false), 431);
    assert_refused_head(&send_bytes(&cluster, &long(8 << 20).as_bytes()[..4 << 20], false), 431);
}

#[test]
fn bodies_that_do_not_match_their_headers_are_reported() {
    let cluster = one_node();
    let json = r#"{"val": "v"}"#;
    for chunks in ["zz\r\n{}\r\n0\r\n\r\n", "ffffffffffffffffff\r\n", "3\r\n{}}x\r\n0\r\n\r\n"] {
        let request = put("k", "transfer-encoding: chunked\r\n", chunks);
        assert_error(&send_bytes(&cluster, request.as_bytes(), false), 400, &["body", "broke off"]);
    }
    assert_error(
        &send_bytes(&cluster, put("k", "content-length: 99\r\n", json).as_bytes(), true),
        400,
        &["body", "broke off"],
    );
    assert_error(
        &send_bytes(&cluster, put("k", "transfer-encoding: chunked\r\n", "f\r\n{").as_bytes(), true),
        400,
        &["broke off"],
    );
    // The bytes after the announced length are taken for the next request.
    let responses =
        send_bytes(&cluster, put("k", "content-length: 12\r\n", &(json.to_owned() + "more\r\n\r\n")).as_bytes(), false);
    assert_eq!((responses.len(), responses[0].status), (2, 200), "{responses:?}");
    assert_refused_head(&responses[1..], 400);
    // If a head has both lengths, the chunks count, and the connection ends after the answer.
    let both = put("k", "content-length: 5\r\ntransfer-encoding: chunked\r\n", &format!("c\r\n{json}\r\n0\r\n\r\n"));
    let responses = send_bytes(&cluster, (both + &get("")).as_bytes(), false);
    assert_eq!((responses.len(), responses[0].status, &responses[0].body["ver"]), (1, 200, &json!(2)), "{responses:?}");
    // The node answers `expect: 100-continue` with `100 Continue`. It ignores other values of the
    // `expect` header.
    let mut stream = connect(&cluster);
    stream
        .write_all(put("k", "connection: close\r\nexpect: 100-continue\r\ncontent-length: 12\r\n", "").as_bytes())
        .expect("the connection takes all bytes");
    let mut interim_response = [0; 25];
    stream.read_exact(&mut interim_response).expect("an answer");
    assert_eq!(&interim_response, b"HTTP/1.1 100 Continue\r\n\r\n");
    stream.write_all(json.as_bytes()).expect("the connection takes all bytes");
    assert_eq!(answers(stream)[0].body["ver"], 3);
    // If the body would be too long, the client need not send it.
    let long = put("k", "expect: 100-continue\r\ncontent-length: 99999999\r\n", "");
    assert_error(&send_bytes(&cluster, long.as_bytes(), false), 413, &["body", "6295552"]);
    let cake = put("k", "connection: close\r\nexpect: cake\r\ncontent-length: 12\r\n", json);
    assert_eq!(send_bytes(&cluster, cake.as_bytes(), false)[0].body["ver"], 4);
}

#[test]
fn unsupported_methods_are_refused_and_http_1_0_is_served() {
    let cluster = one_node();
    let line =
        |line: &str| send_bytes(&cluster, format!("{line}\r\nhost: x\r\nconnection: close\r\n\r\n").as_bytes(), false);
    assert_error(&line("BREW /kvstore/x HTTP/1.1"), 405, &["GET, PUT, POST, DELETE"]);
    assert_error(&line("OPTIONS /kvstore/x HTTP/1.1"), 405, &["GET, PUT, POST, DELETE"]);
    assert_error(&line("get /kvstore/x HTTP/1.1"), 405, &["GET, PUT, POST, DELETE"]);
    assert_error(&line("TRACE /status HTTP/1.1"), 405, &["GET"]);
    assert_error(&line("OPTIONS * HTTP/1.1"), 404, &["*"]);
    assert_error(&line("CONNECT host:80 HTTP/1.1"), 404, &[]);
    assert_eq!(line("GET http://elsewhere/kvstore/x HTTP/1.1")[0].status, 200);
    // An answer to `HEAD` has no body, although its head gives a length.
    let mut stream = connect(&cluster);
    stream
        .write_all(b"HEAD /session HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")
        .expect("the connection takes all bytes");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("an answer");
    let (head, body) = response.split_once("\r\n\r\n").expect("a head");
    assert!(head.contains(" 405 ") && head.contains("allow: POST") && body.is_empty(), "{response}");
    let old = send_bytes(&cluster, b"GET /kvstore/x HTTP/1.0\r\n\r\n", false);
    assert_eq!(
        (old.len(), old[0].status, old[0].body["ver"].as_u64()),
        (1, 200, Some(0)),
        "the old version is spoken, too"
    );
    let mixed = send_bytes(&cluster, b"GET /kvstore/x HTTP/1.0\r\nconnection: keep-alive\r\n\r\nx\r\n\r\n", false);
    assert_eq!((mixed.len(), mixed[0].status), (2, 200), "{mixed:?}");
    assert_refused_head(&mixed[1..], 400);
}

#[test]
fn a_malformed_request_does_not_damage_earlier_answers() {
    let cluster = one_node();
    // Store two values that could confuse the node's handling of errors. One is so large that its
    // answer is written in several pieces. The other looks like an HTTP error response.
    let large = "v".repeat(1 << 20);
    let tricky = "HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n";
    for (key, val) in [("large", large.as_str()), ("tricky", tricky)] {
        assert_eq!(cluster.put(0, key, val, None).expect("an answer").status, 200);
    }
    let read = |key: &str| format!("GET /kvstore/{key} HTTP/1.1\r\nhost: x\r\n\r\n");
    let keys = ["large", "tricky", "large", "tricky", "large"];
    let good: String = keys.iter().map(|key| read(key)).collect();
    let mut stream = connect(&cluster);
    stream
        .write_all((good + &get("no colon\r\n") + &read("tricky")).as_bytes())
        .expect("the connection takes all bytes");
    // By then the buffers between the node and this client are full.
    std::thread::park_timeout(Duration::from_millis(300));
    let responses = answers(stream);
    assert_eq!(responses.len(), keys.len() + 1, "later requests are not answered");
    for (answer, key) in responses.iter().zip(keys) {
        let val = if key == "large" { &large } else { tricky };
        assert!(answer.status == 200 && answer.body["val"] == *val, "{key}");
    }
    assert_refused_head(&responses[keys.len()..], 400);
}

/// A client such as `nc -N` closes its sending direction after the request. The node must still
/// answer, so that the client knows whether the request was carried out.
#[test]
fn a_half_closed_connection_still_gets_its_answers() {
    let cluster = one_node();
    let json = r#"{"val": "v"}"#;
    let length = format!("content-length: {}\r\n", json.len());
    let responses = send_bytes(&cluster, put("k", &length, json).as_bytes(), true);
    assert_eq!((responses.len(), responses[0].status, &responses[0].body["ver"]), (1, 200, &json!(1)), "{responses:?}");
    let responses = send_bytes(&cluster, get("").as_bytes(), true);
    assert_eq!((responses.len(), &responses[0].body), (1, &json!({"key": "k", "val": "v", "ver": 1})), "{responses:?}");
    let responses = send_bytes(&cluster, (get("") + &put("k", &length, json) + &get("")).as_bytes(), true);
    let versions: Vec<_> = responses.iter().map(|answer| answer.body["ver"].as_u64()).collect();
    assert_eq!(versions, [Some(1), Some(2), Some(2)], "{responses:?}");
    // A half-closed connection also gets the answer to a request with `wait_ver_gt`: when the key
    // reaches a higher version, or when the request times out.
    let mut waiting = connect(&cluster);
    waiting
        .write_all(b"GET /kvstore/k?wait_ver_gt=2 HTTP/1.1\r\nhost: x\r\n\r\n")
        .expect("the connection takes all bytes");
    waiting.shutdown(Shutdown::Write).expect("the connection is open");
    assert_eq!(cluster.put(0, "k", "w", Some(3)).expect("an answer").status, 200);
    let responses = answers(waiting);
    assert_eq!((responses.len(), &responses[0].body), (1, &json!({"key": "k", "val": "w", "ver": 3})), "{responses:?}");
    let late = b"GET /kvstore/k?wait_ver_gt=3&timeout_ms=200 HTTP/1.1\r\nhost: x\r\n\r\n";
    // A loaded node may not even read the key in this time.
    assert_eq!(until("a read in time", || send_bytes(&cluster, late, true)[0].body["ver"].as_u64()), 3);
    // The requests before a broken one are still answered.
    let responses = send_bytes(&cluster, (get("") + "GET /kvstore/k HTTP/1.1\r\nhost:").as_bytes(), true);
    assert_eq!((responses.len(), responses[0].status), (1, 200), "{responses:?}");
    assert_refused_head(&send_bytes(&cluster, get("no colon\r\n").as_bytes(), true), 400);
    // The node keeps the connection of a vanished client open until the request times out, or until
    // the node evicts it for another connection. Here the request times out after 200 ms, and the
    // node must then close the connection.
    let mut gone = connect(&cluster);
    gone.write_all(late).expect("the connection takes all bytes");
    drop(gone);
    let open = "\npaxos_http_connections 1\n";
    until("only the asking connection to be there", || {
        let metrics = cluster.ask(0, "GET", "/metrics", None)?.body;
        metrics.as_str()?.contains(open).then_some(())
    });
}
