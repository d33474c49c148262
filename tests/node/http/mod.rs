//! Tests every kind of request and every error of the HTTP API against a real node.

#![allow(clippy::disallowed_methods, reason = "how long an answer takes is tested")]

mod bytes;
mod conditions;
mod connections;
mod entries;
mod errors;
mod leases;
pub(crate) mod malformed;
mod ranges;
mod repeating;
mod stopping;
mod transactions;
mod waiting;
mod watches;

use paxos::http::{ErrorCode, StoreCode};
use paxos_harness::{Answer, Cluster, WAIT_TIMEOUT, answer, until};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;

const VALUE_MAX: usize = 1 << 20;

fn one_node() -> Cluster {
    let cluster = Cluster::started(1, &[]);
    until("a leader", || cluster.ask(0, "GET", "/readyz", None).filter(|answer| answer.status == 200));
    cluster
}

fn ask(cluster: &Cluster, method: &str, path: &str, body: Option<Value>) -> Answer {
    cluster.ask(0, method, path, body).unwrap_or_else(|| panic!("{method} {path} is not answered"))
}

/// Sends a request with a long timeout, asserts status 200, and returns the body.
fn expect_ok(cluster: &Cluster, method: &str, path: &str, body: Option<Value>) -> Value {
    let path = format!("{path}{}timeout_ms=20000", if path.contains('?') { '&' } else { '?' });
    let answer = ask(cluster, method, &path, body);
    assert_eq!(answer.status, 200, "{method} {path}: {}", answer.body);
    answer.body
}

/// Writes keys with their values in one transaction, and returns its revision.
fn put_all(cluster: &Cluster, entries: &[(&str, &str)]) -> i64 {
    let puts: Vec<Value> = entries.iter().map(|(key, val)| json!({"put": {"key": key, "val": val}})).collect();
    expect_ok(cluster, "POST", "/txn", Some(json!({"success": puts})))["revision"].as_i64().expect("a revision")
}

/// Returns an array with one field of each element of `array`.
fn field_of_each(array: &Value, field: &str) -> Value {
    array.as_array().unwrap_or_else(|| panic!("{array} is no array")).iter().map(|it| it[field].clone()).collect()
}

/// Returns the code of an error.
fn code(answer: &Answer) -> &str {
    error(answer);
    answer.body["code"].as_str().unwrap_or_default()
}

/// Sends a request with `headers`, each of which ends with a line break. Returns the head of the
/// response in lower case, and the answer.
fn send(cluster: &Cluster, node: usize, request: &str, headers: &str, body: &str) -> (String, Answer) {
    let mut stream = TcpStream::connect(&cluster.http_addresses[node]).expect("the node listens");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a read timeout can be set");
    let length = body.len();
    let bytes = format!(
        "{request} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n{body}",
        cluster.http_addresses[node]
    );
    stream.write_all(bytes.as_bytes()).expect("the connection takes all bytes");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("the connection is closed in order");
    let answer = answer(&*response).unwrap_or_else(|| panic!("{request} is not answered"));
    let head = String::from_utf8_lossy(&response).split("\r\n\r\n").next().unwrap_or_default().to_lowercase();
    (head, answer)
}

/// Returns the name and the HTTP status of every error code.
fn codes() -> impl Iterator<Item = (&'static str, u16)> {
    let of_store = StoreCode::ALL.iter().map(|code| (code.name(), code.status()));
    ErrorCode::ALL.iter().map(|code| (code.name(), code.status())).chain(of_store)
}

/// Returns the status and the message of an error. Asserts that its code matches the status.
fn error(answer: &Answer) -> (u16, &str) {
    let code = codes().find(|(name, _)| answer.body["code"] == *name);
    assert_eq!(code.map(|(_, status)| status), Some(answer.status), "{answer:?}");
    let why = answer.body["error"].as_str();
    (answer.status, why.unwrap_or_else(|| panic!("an error says what was wrong: {answer:?}")))
}

/// Asserts that `answer` is an error with this status, whose message contains all of `words`.
fn assert_error(answer: &Answer, status: u16, words: &[&str]) {
    let (found, why) = error(answer);
    assert_eq!(found, status, "{why}");
    for word in words {
        assert!(why.contains(word), "{why:?} does not say {word:?}");
    }
}
