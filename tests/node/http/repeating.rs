//! Tests that a retried write is applied only once, if it has a session or an idempotency key.

use super::{assert_error, send};
use paxos_harness::{Answer, Cluster, raw, until};
use serde_json::json;

#[test]
fn sessions_let_a_write_be_sent_again_and_be_done_once() {
    let mut cluster = Cluster::started(3, &[]);
    let opened = until("a session", || cluster.ask(1, "POST", "/session", None).filter(|answer| answer.status == 200));
    let session = opened.body["session"].as_str().expect("the name of the session").to_owned();
    let send = |node: usize, sequence: &str, val: &str| {
        let body = json!({"val": val}).to_string();
        let length = body.len();
        let request = format!(
            "PUT /kvstore/k HTTP/1.1\r\nhost: x\r\nconnection: close\r\npaxos-session: {session}\r\npaxos-sequence: {sequence}\r\n\
             content-length: {length}\r\n\r\n{body}"
        );
        raw(&cluster.http_addresses[node], request.as_bytes()).expect("an answer")
    };
    let first = send(0, "1", "a");
    assert_eq!((first.status, first.body["ver"].as_u64()), (200, Some(1)));
    assert_eq!(send(2, "1", "a"), first, "the same operation, at another node");
    assert_eq!(send(1, "2", "b").body["ver"], 2);
    let named = format!("paxos-session: {session}\r\npaxos-sequence: 2\r\n");
    let restored = super::send(&cluster, 1, "POST /restore", &named, r#"{"entries": []}"#).1;
    assert_eq!(restored.body, json!({"restored": 1, "present": 0}), "what became of operation 2");
    assert_eq!(cluster.get(0, "k").expect("an answer").body["ver"], 2, "applied at node 0, too");
    assert_error(&send(0, "1", "a"), 504, &["acknowledged"]);
    for bad in ["0", "x", "-1"] {
        assert_error(&send(0, bad, "c"), 400, &["paxos-sequence", bad]);
    }
    for (twice, name) in [("3\r\npaxos-sequence: 4", "paxos-sequence"), ("3\r\npaxos-session: 1.0", "paxos-session")] {
        assert_error(&send(0, twice, "c"), 400, &[name, "twice"]);
    }
    assert_eq!(cluster.ask(2, "DELETE", &format!("/session/{session}"), None).expect("an answer").status, 200);
    assert_error(&send(0, "3", "c"), 504, &["not open"]);
    assert_eq!(cluster.get(0, "k").expect("an answer").body["ver"], 2);
    assert_error(&cluster.ask(0, "DELETE", "/session/x", None).expect("an answer"), 400, &["slot.position"]);
    let half = b"PUT /kvstore/k HTTP/1.1\r\nhost: x\r\nconnection: close\r\npaxos-session: 1.0\r\ncontent-length: 13\r\n\r\n{\"val\": \"v\"}\n";
    assert_error(&raw(&cluster.http_addresses[0], half).expect("an answer"), 400, &["must be sent together"]);
    assert!(cluster.terminate(0).success());
}

/// Sends a write with an idempotency key. Returns the answer, and whether the node marked it as a
/// replay of the answer to an earlier attempt.
fn send_idempotent(cluster: &Cluster, node: usize, request: &str, name: &str, body: &str) -> (Answer, bool) {
    let (head, answer) = send(cluster, node, request, &format!("Idempotency-Key: {name}\r\n"), body);
    (answer, head.contains("idempotent-replayed: true"))
}

#[test]
fn a_write_with_an_idempotency_key_is_done_once_whichever_node_gets_it_again() {
    let mut cluster = Cluster::started(3, &[]);
    let put = |cluster: &Cluster, node, name: &str, val: &str| {
        send_idempotent(cluster, node, "PUT /kvstore/k", name, &json!({"val": val}).to_string())
    };
    let (first, repeated) = put(&cluster, 0, "a", "1");
    assert_eq!((first.status, &first.body, repeated), (200, &json!({"key": "k", "val": "1", "ver": 1}), false));
    // Wait until node 2 has applied the write. A node that lags would give the same answer, but
    // would not mark it as the answer to an earlier attempt.
    until("node 2 to have applied it", || {
        cluster.ask(2, "GET", "/kvstore/k?consistency=local", None).filter(|answer| answer.body["ver"] == 1)
    });
    assert_eq!(put(&cluster, 2, "a", "1"), (first.clone(), true));
    assert_error(&put(&cluster, 1, "a", "2").0, 422, &["idempotency-key"]);
    assert_eq!(put(&cluster, 1, "b", "2").0.body["ver"], 2);
    // The node that got the first attempts is killed. Afterwards it knows them, too.
    cluster.kill(0);
    assert_eq!(put(&cluster, 1, "a", "1"), (first.clone(), true));
    cluster.start(0);
    until("the node to be back", || cluster.get(0, "k").filter(|answer| answer.status == 200));
    assert_eq!(put(&cluster, 0, "a", "1"), (first, true));
    // A repeated delete does not remove what was written since.
    assert_eq!(send_idempotent(&cluster, 0, "DELETE /kvstore/k", "c", "").0.body["ver"], 3);
    assert_eq!(put(&cluster, 0, "d", "kept").0.body["ver"], 4);
    assert!(send_idempotent(&cluster, 2, "DELETE /kvstore/k", "c", "").1);
    assert_eq!(cluster.get(1, "k").expect("an answer").body["val"], "kept");
    let older = |node| send(&cluster, node, "PUT /kvstore/k", "x-idempotency-key: d\r\n", r#"{"val": "kept"}"#).1;
    assert_eq!(older(1).body["ver"], 4, "the header has another name, too");
    // What was not done is tried again. A condition is checked once.
    let conflict = || send_idempotent(&cluster, 0, "DELETE /kvstore/other?ver=1", "e", "");
    assert_eq!(send_idempotent(&cluster, 0, "PUT /kvstore/other", "f", r#"{"val": "v", "ver": 1}"#).0.status, 200);
    assert_eq!([conflict().0.status, conflict().0.status], [409, 409]);
    let create = |node| {
        let headers = "idempotency-key: g\r\nif-none-match: *\r\n";
        send(&cluster, node, "PUT /kvstore/created", headers, r#"{"val": "v"}"#).1
    };
    assert_eq!([create(0).status, create(1).status], [200, 200]);
    let change = |node| {
        let headers = "idempotency-key: h\r\nif-match: *\r\n";
        send(&cluster, node, "PUT /kvstore/created", headers, r#"{"val": "w", "ver": 2}"#).1
    };
    assert_eq!([change(0).status, change(1).status], [200, 200]);
    for (name, why) in [("", "255"), (&*"x".repeat(256), "255"), ("x\r\nidempotency-key: y", "twice")] {
        assert_error(&put(&cluster, 0, name, "1").0, 400, &["idempotency-key", why]);
    }
    assert_error(&put(&cluster, 0, "x\r\npaxos-session: 1.0\r\npaxos-sequence: 1", "1").0, 400, &["session"]);
}

#[test]
fn many_writes_that_are_sent_to_all_nodes_at_once_are_each_done_once() {
    const WRITES: usize = 40;
    let cluster = Cluster::started(3, &[]);
    std::thread::scope(|scope| {
        for node in 0..3 {
            let cluster = &cluster;
            scope.spawn(move || {
                for number in 0..WRITES {
                    let body = json!({"val": number.to_string()}).to_string();
                    let (answer, _) =
                        send_idempotent(cluster, node, "PUT /kvstore/counted", &number.to_string(), &body);
                    assert_eq!((answer.status, &answer.body["val"]), (200, &json!(number.to_string())), "{answer:?}");
                }
            });
        }
    });
    assert_eq!(cluster.get(0, "counted").expect("an answer").body["ver"], WRITES);
}
