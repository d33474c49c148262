//! Tests which outcome the Rust and Python clients report when the attempts of one request get
//! different answers from mock nodes.

#![allow(clippy::disallowed_types, reason = "the mock nodes listen on loopback")]

use paxos_client::nodes::{Client, Credentials};
use paxos_client::{Error, Options, Store};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc;
use std::thread;

/// An HTTP response of a mock node.
#[derive(Clone, Copy)]
struct Answer {
    status: u16,
    body: &'static str,
}

const DONE: Answer = Answer { status: 200, body: r#"{"key":"k","val":"v","ver":1}"# };
const CONFLICT: Answer = Answer { status: 409, body: r#"{"key":"k","val":"other","ver":1}"# };
const UNKNOWN: Answer = Answer { status: 504, body: r#"{"error":"no answer in time","code":"outcome_unknown"}"# };
const BUSY: Answer = Answer { status: 503, body: r#"{"error":"busy","code":"busy"}"# };
const FORBIDDEN: Answer = Answer { status: 403, body: r#"{"error":"forbidden","code":"forbidden"}"# };
const DECLINED: Answer = Answer { status: 503, body: r#"{"error":"not here","code":"wrong_address"}"# };
/// Satisfies both a readiness check and a request to open or end a session.
const READY_WITH_SESSION: Answer = Answer { status: 200, body: r#"{"session":"7.0","ready":true}"# };

/// Starts a mock node that calls `answer` for each request for a key. Returns its address.
fn mock_node_with(mut answer: impl FnMut() -> Answer + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = format!("http://{}", listener.local_addr().expect("the listener is bound"));
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten().map(BufReader::new) {
            let lines = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let head: Vec<String> = lines.map(|line| line.to_lowercase()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let _ = stream.read_exact(&mut vec![0; length.unwrap_or(0)]);
            let is_for_key = head.first().is_some_and(|line| line.contains("/kvstore/"));
            let Answer { status, body } = if is_for_key { answer() } else { READY_WITH_SESSION };
            let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}", body.len());
            let _ = write!(stream.get_mut(), "{head}\r\npaxos-allowance-ms: 9000\r\n\r\n{body}");
        }
    });
    address
}

/// Starts a mock node that answers `first` once, and `later` from then on. Returns its address.
fn mock_node(mut first: Answer, later: Answer) -> String {
    mock_node_with(move || std::mem::replace(&mut first, later))
}

fn store<const N: usize>(nodes: [String; N]) -> Store {
    Store::new(nodes, Options::default()).expect("the endpoints are valid")
}

#[test]
fn a_refused_retry_leaves_the_outcome_unknown() {
    let write = |first, later| store([mock_node(first, later)]).session().put_version("k", "v", 1);
    assert!(matches!(write(UNKNOWN, FORBIDDEN), Err(Error::Unknown(_))));
    assert!(matches!(write(UNKNOWN, DECLINED), Err(Error::Unknown(_))));
    assert!(matches!(write(UNKNOWN, CONFLICT), Err(Error::Conflict(_))));
    assert!(matches!(write(BUSY, FORBIDDEN), Err(Error::Wrong(_))));
    assert!(write(UNKNOWN, DONE).is_ok());
}

#[test]
fn a_read_with_the_default_timeout_is_retried_when_the_cluster_asks_for_more_time() {
    let client = || Client::new(&[mock_node(BUSY, DONE)], 5000, Credentials::default());
    let succeeds = |client: Client, method| client.endpoints[0].ask(&client.key_request(method, "k")).is_ok();
    assert!(succeeds(client().with_default_timeout(), "GET"));
    assert!(!succeeds(client().with_default_timeout(), "PUT"));
    assert!(!succeeds(client(), "GET"));
}

/// Returns a client of two mock nodes. The node that is asked first answers `first`, and the other
/// one answers `second`.
fn store_with_two_nodes(first: Answer, second: Answer) -> Store {
    let next = std::sync::Arc::new(std::sync::Mutex::new(first));
    let answer = move || std::mem::replace(&mut *next.lock().expect("no mock panics"), second);
    store([mock_node_with(answer.clone()), mock_node_with(answer)])
}

#[test]
fn a_refusal_by_the_next_node_leaves_the_outcome_of_a_write_unknown() {
    assert!(matches!(store_with_two_nodes(UNKNOWN, FORBIDDEN).put("k", "v"), Err(Error::Unknown(_))));
    assert!(matches!(store_with_two_nodes(UNKNOWN, DECLINED).delete("k"), Err(Error::Unknown(_))));
    assert!(matches!(store_with_two_nodes(BUSY, FORBIDDEN).put("k", "v"), Err(Error::Wrong(_))));
    assert!(matches!(store_with_two_nodes(UNKNOWN, FORBIDDEN).get("k"), Err(Error::Wrong(_))));
}

#[test]
fn a_refusal_leaves_the_outcome_unknown_while_another_attempt_is_still_running() {
    let (_release, released) = mpsc::channel();
    let hanging = mock_node_with(move || released.recv().unwrap_or(DONE));
    let client = Client::new(&[hanging, mock_node(FORBIDDEN, FORBIDDEN)], 1500, Default::default());
    let written = client.write_in("7.0", 1, client.key_request("PUT", "k"));
    assert!(matches!(written.map_err(Error::from), Err(Error::Unknown(_))));
}

#[test]
fn a_watch_ends_after_a_permanent_error() {
    let seen: Vec<_> = store([mock_node(DONE, FORBIDDEN)]).watch("k").take(3).collect();
    assert!(matches!(seen[..], [Ok(_), Err(Error::Wrong(_))]), "{seen:?}");
}

#[test]
fn a_refused_retry_leaves_the_outcome_unknown_in_python_too() {
    const SCRIPT: &str = include_str!("outcomes.py");
    for refusal in [FORBIDDEN, BUSY] {
        let mut python = Command::new("python3");
        python.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
        let output =
            python.args(["-B", "-c", SCRIPT, &mock_node(UNKNOWN, refusal)]).output().expect("python3 is installed");
        assert_eq!(output.stdout, b"OutcomeUnknown\nOutcomeUnknown\n", "{output:?}");
    }
}
