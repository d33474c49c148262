//! Tests the branches, retries, limits and permissions of transactions.

use super::{ask, assert_error, code, expect_ok, field_of_each, one_node, put_all, send};
use crate::access::security::node;
use paxos_harness::{Cluster, until};
use serde_json::{Value, json};

#[test]
fn a_transaction_takes_one_branch_and_one_revision() {
    let cluster = one_node();
    put_all(&cluster, &[("a", "1"), ("b/1", "2"), ("b/2", "3")]);
    for (compare, holds) in [
        (json!({"key": "a", "op": "=", "val": "1"}), true),
        (json!({"key": "a", "op": "!=", "val": "1"}), false),
        (json!({"prefix": "b/", "op": ">", "val": "1"}), true),
        (json!({"key": "a", "end": "c", "op": "<", "val": "3"}), false),
        (json!({"key": "a", "op": "=", "version": 1}), true),
        (json!({"key": "a", "op": "=", "mod_revision": 2}), true),
        (json!({"key": "c", "op": "=", "create_revision": 0}), true),
        (json!({"key": "a", "op": ">", "lease": 0}), false),
    ] {
        let answer = expect_ok(&cluster, "POST", "/txn", Some(json!({"compare": [compare]})));
        assert_eq!(answer, json!({"revision": 2, "succeeded": holds, "responses": []}), "{compare}");
    }
    let txn = json!({
        "compare": [{"key": "a", "op": "=", "val": "1"}],
        "success": [
            {"put": {"key": "a", "val": "new", "previous": true}},
            {"delete": {"prefix": "b/"}},
            {"txn": {"compare": [{"key": "a", "op": "=", "val": "1"}], "success": [{"put": {"key": "c", "val": ""}}]}},
            {"get": {"prefix": ""}},
        ],
        "failure": [{"get": {"key": "a"}}],
    });
    let first = expect_ok(&cluster, "POST", "/txn", Some(txn.clone()));
    let responses = &first["responses"];
    assert_eq!(
        json!([first["revision"], first["succeeded"], responses[0]["put"]["previous"]["val"]]),
        json!([3, true, "1"])
    );
    assert_eq!(responses[1], json!({"delete": {"deleted": 2}}));
    assert_eq!(responses[2], json!({"txn": {"succeeded": true, "responses": [{"put": {}}]}}));
    assert_eq!(field_of_each(&responses[3]["get"]["records"], "key"), json!(["a", "c"]));
    assert_eq!(field_of_each(&responses[3]["get"]["records"], "mod_revision"), json!([3, 3]));
    let second = expect_ok(&cluster, "POST", "/txn", Some(txn));
    assert_eq!(json!([second["revision"], second["succeeded"]]), json!([3, false]));
    assert_eq!(second["responses"][0]["get"]["records"][0]["val"], "new");
}

#[test]
fn a_transaction_is_done_once_in_a_session_or_with_an_idempotency_key() {
    let cluster = one_node();
    let session = expect_ok(&cluster, "POST", "/session", None)["session"].as_str().expect("a name").to_owned();
    let put = |val: &str| json!({"success": [{"put": {"key": "k", "val": val}}]}).to_string();
    let in_session = format!("paxos-session: {session}\r\npaxos-sequence: 1\r\n");
    for (headers, revision) in [(&*in_session, 2), ("idempotency-key: once\r\n", 3)] {
        for _ in 0..2 {
            assert_eq!(send(&cluster, 0, "POST /txn", headers, &put("v")).1.body["revision"], revision, "{headers}");
        }
    }
    let (head, _) = send(&cluster, 0, "POST /txn", "idempotency-key: once\r\n", &put("v"));
    assert!(head.contains("idempotent-replayed: true"), "{head}");
    let other = send(&cluster, 0, "POST /txn", "idempotency-key: once\r\n", &put("w")).1;
    assert_eq!(code(&other), "idempotency_key_reused");
    assert_eq!(expect_ok(&cluster, "GET", "/range?key=k", None)["records"][0]["version"], 2);
}

#[test]
fn a_transaction_without_writes_is_a_read() {
    let mut cluster = Cluster::started(2, &[]);
    put_all(&cluster, &[("k", "v")]);
    let read = json!({"success": [{"get": {"key": "k"}}]});
    expect_ok(&cluster, "POST", "/txn", Some(read.clone()));
    cluster.kill(1);
    let local = expect_ok(&cluster, "POST", "/txn?consistency=local", Some(read.clone()));
    assert_eq!(local["responses"][0]["get"]["records"][0]["val"], "v");
    assert!(matches!(ask(&cluster, "POST", "/txn?timeout_ms=300", Some(read)).status, 408 | 503 | 504));
    let write = json!({"failure": [{"delete": {"key": "k"}}]});
    assert_error(&ask(&cluster, "POST", "/txn?consistency=local", Some(write)), 400, &["local"]);
}

#[test]
fn a_wrong_deep_or_huge_transaction_is_refused_whole() {
    let cluster = one_node();
    let put = |key: &str| json!({"put": {"key": key, "val": "v"}});
    let with = |operation: Value| json!({"success": [put("k"), operation]}).to_string();
    let nested = |depth: usize| {
        let innermost = r#"{"success": [{"get": {"key": "k"}}]}"#;
        format!("{}{innermost}{}", r#"{"success": [{"txn": "#.repeat(depth - 1), "}]}".repeat(depth - 1))
    };
    let many = |count: usize| format!(r#"{{"success": [{}]}}"#, vec![r#"{"txn":{}}"#; count].join(","));
    let post = |body: &str| send(&cluster, 0, "POST /txn?timeout_ms=20000", "", body).1;
    for (body, expected, word) in [
        (with(put("k")), "bad_transaction", "the same key twice"),
        (with(put("")), "bad_key", "empty"),
        (with(json!({"put": {"key": "l", "val": "v", "lease": 7}})), "lease_not_found", "lease"),
        (with(json!({"put": {"key": "l", "ignore_value": true}})), "bad_transaction", "does not exist"),
        (with(json!({"get": {"key": "k", "revision": 9}})), "future_revision", "revision"),
        (with(json!({"put": {"key": "l", "val": "v".repeat((3 << 19) + 16)}})), "too_large", "1572864"),
        (with(json!({"put": {"key": "l"}})), "bad_body", "val"),
        (with(json!({"put": ["l", "v"]})), "bad_body", "object"),
        (with(json!({"delete": {}})), "bad_body", "prefix"),
        (with(json!({"delete": {"key": "l", "ende": "m"}})), "bad_body", "ende"),
        (with(json!({"delete": {"key": "l"}, "get": {"key": "l"}})), "bad_body", "must be"),
        (json!({"compare": [{"key": "k", "op": "=", "val": "v", "version": 1}]}).to_string(), "bad_body", "one of"),
        (json!({"compare": [{"key": "k", "op": ">=", "version": 1}]}).to_string(), "bad_body", ">="),
        ("[".repeat(100_000), "bad_body", "object"),
        (nested(17), "bad_transaction", "nest"),
        (nested(20_000), "bad_transaction", "nest"),
        (many(129), "bad_transaction", "128"),
        (many(200_000), "bad_transaction", "128"),
    ] {
        let answer = post(&body);
        assert_eq!(code(&answer), expected, "{answer:?}");
        assert_error(&answer, answer.status, &[word]);
    }
    for body in [nested(16), many(128), json!({"success": [{"get": {"key": "\"{".repeat(5000)}}]}).to_string()] {
        assert_eq!(post(&body).body["revision"], 1, "nothing was written");
    }
}

/// The `authorization` header line of each of two users.
pub(super) struct AuthHeaders {
    pub(super) admin: String,
    pub(super) app: String,
}

/// Creates an administrator, and the user `app` with this permission.
pub(super) fn admin_and_app(cluster: &Cluster, permission: &str) -> AuthHeaders {
    let header = |token: &str| format!("authorization: Bearer {token}\r\n");
    let admin = header(&node(cluster, &["token", "config.json", "0"]));
    until("the token to count", || {
        (send(cluster, 0, "GET /users", &admin, "").1.body["needs_rights"] == true).then_some(())
    });
    let made =
        send(cluster, 0, "PUT /users/app?timeout_ms=20000", &admin, &json!({"rights": [permission]}).to_string());
    AuthHeaders { admin, app: header(made.1.body["token"].as_str().expect("a token")) }
}

#[test]
fn every_branch_range_and_lease_needs_its_permission() {
    let cluster = one_node();
    expect_ok(&cluster, "POST", "/leases", Some(json!({"ttl": 600, "id": 1})));
    expect_ok(&cluster, "POST", "/txn", Some(json!({"success": [{"put": {"key": "secret", "val": "v", "lease": 1}}]})));
    let app = admin_and_app(&cluster, "write:a/").app;
    for (request, body, status) in [
        ("GET /range?prefix=a/", "", 200),
        ("GET /range?key=a/1&end=b", "", 403),
        ("GET /watch?prefix=a", "", 403),
        ("POST /txn", r#"{"success": [{"put": {"key": "a/1", "val": "v"}}]}"#, 200),
        ("POST /txn", r#"{"failure": [{"delete": {"key": "b"}}]}"#, 403),
        ("POST /txn", r#"{"compare": [{"key": "b", "op": "=", "version": 0}]}"#, 403),
        ("POST /compact", r#"{"revision": 1}"#, 403),
        ("PUT /config", r#"{"history_mib": 1}"#, 403),
        ("POST /leases", r#"{"ttl": 600}"#, 200),
        ("GET /leases/1", "", 200),
        ("GET /leases/1?keys=true", "", 403),
        ("PUT /leases/1", "", 403),
        ("DELETE /leases/1", "", 403),
    ] {
        let answer = send(&cluster, 0, request, &app, body).1;
        assert!(answer.status == status && !answer.body.to_string().contains("secret"), "{request} {body}: {answer:?}");
        assert_eq!(send(&cluster, 0, request, "", body).1.status, 401, "{request}");
    }
}
