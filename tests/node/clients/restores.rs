//! Tests that the watchers of all three clients notice when their cluster was restored or rebuilt.

use super::{python, stdout_of_success, urls};
use paxos_client::nodes::Client;
use paxos_client::watch::{Polled, Poller};
use paxos_client::{Options, Store};
use paxos_harness::{Cluster, program, text, until};
use serde_json::json;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;

/// One answer of a mock node to a read of the watched key.
struct MockAnswer {
    cluster_id: Option<&'static str>,
    val: &'static str,
    ver: u64,
}

/// The answers of the mock node, in order.
const ANSWERS: [MockAnswer; 13] = [
    MockAnswer { cluster_id: None, val: "first", ver: 5 },
    // Some answers lack the ID, as behind a proxy that drops its header.
    MockAnswer { cluster_id: Some("a"), val: "first", ver: 5 },
    MockAnswer { cluster_id: None, val: "second", ver: 6 },
    MockAnswer { cluster_id: Some("b"), val: "higher", ver: 9 },
    MockAnswer { cluster_id: Some("b"), val: "higher", ver: 9 },
    MockAnswer { cluster_id: Some("c"), val: "higher", ver: 9 },
    MockAnswer { cluster_id: Some("c"), val: "higher", ver: 9 },
    MockAnswer { cluster_id: None, val: "lower", ver: 2 },
    MockAnswer { cluster_id: None, val: "lower", ver: 2 },
    MockAnswer { cluster_id: None, val: "equal", ver: 2 },
    MockAnswer { cluster_id: None, val: "equal", ver: 2 },
    MockAnswer { cluster_id: None, val: "last", ver: (1 << 53) - 1 },
    MockAnswer { cluster_id: None, val: "", ver: (1 << 53) - 1 },
];
/// What a watcher must report for [`ANSWERS`]. `!` stands for the notice of a restore.
const EXPECTED_EVENTS: &str = "first second ! higher ! higher ! lower ! equal last ";

/// Starts a mock node that gives [`ANSWERS`], and then refuses all requests.
fn start_mock_node() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = format!("http://{}", listener.local_addr().expect("it is bound"));
    std::thread::spawn(move || {
        let mut number = 0;
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let (status, id, body) = match ANSWERS.get(number) {
                Some(MockAnswer { cluster_id, val, ver }) => {
                    (200, *cluster_id, json!({"key": "k", "val": val, "ver": ver}).to_string())
                }
                None => (403, None, json!({"error": "forbidden", "code": "forbidden"}).to_string()),
            };
            let id = id.map(|id| format!("paxos-cluster-id: {id}\r\n")).unwrap_or_default();
            let length = body.len();
            let answer =
                format!("HTTP/1.1 {status} X\r\n{id}connection: close\r\ncontent-length: {length}\r\n\r\n{body}");
            // A client that has given up resets the connection, and gets this answer again.
            let closed = stream.write_all(answer.as_bytes()).and_then(|()| stream.read_to_end(&mut Vec::new()));
            number += usize::from(closed.is_ok() && matches!(stream.take_error(), Ok(None)));
        }
    });
    address
}

#[test]
fn rust_notices_each_sign_of_a_restore() {
    let store = Store::new([start_mock_node()], Options::default()).expect("an address");
    let seen = store.watch("k").filter_map(|next| match next {
        Ok(entry) => Some(entry.val),
        Err(error) => error.to_string().contains("restored").then(|| "!".to_owned()),
    });
    assert_eq!(seen.collect::<Vec<_>>().join(" "), EXPECTED_EVENTS);
}

#[test]
fn kv_notices_each_sign_of_a_restore() {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#""$0" --endpoint "$1" watch k 2>&1"#]).arg(program("kv")).arg(start_mock_node());
    let printed = text(&shell.output().expect("there is a shell").stdout);
    let seen = printed.lines().filter_map(|line| match serde_json::from_str::<serde_json::Value>(line) {
        Ok(entry) => entry["val"].as_str().map(str::to_owned),
        Err(_) => line.contains("restored").then(|| "!".to_owned()),
    });
    assert_eq!(seen.collect::<Vec<_>>().join(" "), EXPECTED_EVENTS);
}

#[test]
fn python_notices_each_sign_of_a_restore() {
    const SCRIPT: &str = include_str!("python/restores.py");
    assert_eq!(
        stdout_of_success(&python().args(["-c", SCRIPT, &start_mock_node()]).output().expect("there is python3")),
        EXPECTED_EVENTS
    );
}

#[test]
fn another_cluster_is_noticed_though_it_has_the_same_entry() {
    let mut clusters = [Cluster::started(1, &[]), Cluster::started(1, &[])];
    for cluster in &clusters {
        until("the entry", || cluster.put(0, "k", "v", Some(1)).filter(|answer| [200, 409].contains(&answer.status)));
    }
    let mut poller = Poller::new("k");
    let mut poll = |cluster: &Cluster| {
        let client = Client::new(&urls(cluster), 200, Default::default());
        until("an answer", || poller.poll(&client).ok())
    };
    assert!(matches!(poll(&clusters[0]), Polled::Changed(_)));
    clusters[0].kill(0);
    clusters[0].start(0);
    assert_eq!(poll(&clusters[0]), Polled::Unchanged, "a restart is no restore");
    assert!(matches!(poll(&clusters[1]), Polled::Restored(_)));
    assert!(matches!(poll(&clusters[1]), Polled::Changed(_)));
}
