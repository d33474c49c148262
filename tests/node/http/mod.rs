//! Every kind of request and every error of the HTTP interface, at a real node.

#![allow(clippy::disallowed_methods, reason = "how long an answer takes is tested")]

mod conditions;
mod connections;
mod entries;
mod errors;
mod repeating;
mod stopping;
mod waiting;

use paxos::http::ErrorCode;
use paxos_harness::{Answer, Cluster, PATIENCE, answer, until};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;

const VALUE_MAX: usize = 1 << 20;

fn one() -> Cluster {
    let cluster = Cluster::started(1, &[]);
    until("a leader", || cluster.ask(0, "GET", "/readyz", None).filter(|answer| answer.status == 200));
    cluster
}

fn ask(cluster: &Cluster, method: &str, path: &str, body: Option<Value>) -> Answer {
    cluster.ask(0, method, path, body).unwrap_or_else(|| panic!("{method} {path} is not answered"))
}

/// Sends a request with `headers`, each of which ends with a line break. Returns the head of the
/// response in lower case, and the answer.
fn send(cluster: &Cluster, node: usize, request: &str, headers: &str, body: &str) -> (String, Answer) {
    let mut stream = TcpStream::connect(&cluster.stores[node]).expect("the node listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a read timeout can be set");
    let length = body.len();
    let bytes = format!(
        "{request} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n{body}",
        cluster.stores[node]
    );
    stream.write_all(bytes.as_bytes()).expect("the connection takes all bytes");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("the connection is closed in order");
    let answer = answer(&*response).unwrap_or_else(|| panic!("{request} is not answered"));
    let head = String::from_utf8_lossy(&response).split("\r\n\r\n").next().unwrap_or_default().to_lowercase();
    (head, answer)
}

/// The status and the message of an error. Its code must belong to the status.
fn error(answer: &Answer) -> (u16, &str) {
    let code = ErrorCode::ALL.iter().find(|code| answer.body["code"] == code.name());
    assert_eq!(code.map(|code| code.status()), Some(answer.status), "{answer:?}");
    let why = answer.body["error"].as_str();
    (answer.status, why.unwrap_or_else(|| panic!("an error says what was wrong: {answer:?}")))
}

/// Asserts that `answer` is an error with this status, whose message contains all of `words`.
fn refused(answer: &Answer, status: u16, words: &[&str]) {
    let (found, why) = error(answer);
    assert_eq!(found, status, "{why}");
    for word in words {
        assert!(why.contains(word), "{why:?} does not say {word:?}");
    }
}
