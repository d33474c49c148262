//! Tests ranges at current and old revisions, compaction, and the limit on the history's size.

use super::{ask, assert_error, code, expect_ok, field_of_each, one_node, put_all, send};
use paxos_harness::until;
use paxos_store::limits;
use serde_json::json;

#[test]
fn a_range_is_filtered_sorted_and_limited_at_any_revision() {
    let cluster = one_node();
    assert_eq!(put_all(&cluster, &[("a/2", "x"), ("a/3", "z"), ("b", "")]), 2);
    assert_eq!(put_all(&cluster, &[("a/1", "y")]), 3);
    expect_ok(&cluster, "PUT", "/kvstore/a/2", Some(json!({"val": "w", "ver": 7})));
    let record = json!({
        "key": "a/2", "val": "w", "ver": 7, "create_revision": 2, "mod_revision": 4, "version": 2, "lease": 0
    });
    let (head, answer) = send(&cluster, 0, "GET /range?key=a/2", "", "");
    assert_eq!(answer.body, json!({"revision": 4, "count": 1, "more": false, "records": [record]}));
    assert!(head.contains("paxos-revision: 4"), "{head}");
    for (query, keys, count, more) in [
        ("prefix=", json!(["a/1", "a/2", "a/3", "b"]), 4, false),
        ("prefix=a/&limit=2&consistency=local", json!(["a/1", "a/2"]), 3, true),
        ("key=a/2%00&end=a0", json!(["a/3"]), 1, false),
        ("key=a/3&end=%00", json!(["a/3", "b"]), 2, false),
        ("prefix=a/&order=descend", json!(["a/3", "a/2", "a/1"]), 3, false),
        ("prefix=a/&sort=mod&limit=1", json!(["a/3"]), 3, true),
        ("prefix=a/&sort=value", json!(["a/2", "a/1", "a/3"]), 3, false),
        ("prefix=a/&sort=version&order=descend&limit=1", json!(["a/2"]), 3, true),
        ("prefix=a/&sort=create", json!(["a/2", "a/3", "a/1"]), 3, false),
        ("prefix=a/&min_mod_revision=3&max_mod_revision=3", json!(["a/1"]), 3, false),
        ("prefix=a/&min_create_revision=2&max_create_revision=2", json!(["a/2", "a/3"]), 3, false),
        ("prefix=a/&count_only", json!([]), 3, false),
        ("prefix=a/&revision=2", json!(["a/2", "a/3"]), 2, false),
        ("key=c", json!([]), 0, false),
    ] {
        let found = expect_ok(&cluster, "GET", &format!("/range?{query}"), None);
        assert_eq!(
            json!([field_of_each(&found["records"], "key"), found["count"], found["more"]]),
            json!([keys, count, more])
        );
    }
    assert_eq!(expect_ok(&cluster, "GET", "/range?key=a/2&revision=3", None)["records"][0]["val"], "x");
    assert_eq!(expect_ok(&cluster, "GET", "/range?key=a/2&keys_only=true", None)["records"][0]["val"], "");
    for query in ["", "end=b", "key=a&prefix=a", "prefix=a&end=b", "key=a&sort=size", "key=a&limit=-1", "key=a&x=1"] {
        assert_eq!(code(&ask(&cluster, "GET", &format!("/range?{query}"), None)), "bad_parameter", "{query}");
    }
    assert_eq!(code(&ask(&cluster, "GET", "/range?key=", None)), "bad_key");
    assert_eq!(code(&ask(&cluster, "GET", "/range?key=a&revision=5", None)), "future_revision");

    assert_eq!(expect_ok(&cluster, "POST", "/compact", Some(json!({"revision": 3}))), json!({"revision": 4}));
    let compacted = ask(&cluster, "GET", "/range?key=a/2&revision=2", None);
    assert_eq!((code(&compacted), &compacted.body["oldest"]), ("compacted", &json!(3)));
    assert_eq!(expect_ok(&cluster, "GET", "/range?key=a/2&revision=3", None)["records"][0]["val"], "x");
    assert_eq!(code(&ask(&cluster, "POST", "/compact", Some(json!({"revision": 3})))), "compacted");
    assert_eq!(code(&ask(&cluster, "POST", "/compact", Some(json!({"revision": u64::MAX})))), "future_revision");
    let status = until("the revisions", || cluster.status(0).filter(|status| !status["revision"].is_null()));
    assert_eq!(json!([status["revision"], status["compacted"]]), json!([4, 3]));
    until("the metrics", || {
        let metrics = cluster.ask(0, "GET", "/metrics", None)?.body;
        let samples = ["paxos_revision{node=\"0\"} 4\n", "paxos_compacted_revision{node=\"0\"} 3\n"];
        samples.iter().all(|sample| metrics.as_str().is_some_and(|text| text.contains(sample))).then_some(())
    });
}

#[test]
fn bytes_that_are_not_text_are_shown_only_in_base64() {
    let cluster = one_node();
    // The key is ff 01, and the value fe.
    expect_ok(
        &cluster,
        "POST",
        "/txn?encoding=base64",
        Some(json!({"success": [{"put": {"key": "/wE=", "val": "/g=="}}]})),
    );
    let found = expect_ok(&cluster, "GET", "/range?prefix=%2Fw%3D%3D&encoding=base64", None);
    assert_eq!(json!([found["records"][0]["key"], found["records"][0]["val"]]), json!(["/wE=", "/g=="]));
    assert_error(&ask(&cluster, "GET", "/range?prefix=", None), 406, &["encoding=base64"]);
    let get = json!({"get": {"prefix": ""}});
    assert_eq!(
        code(&ask(&cluster, "POST", "/txn", Some(json!({"success": [{"txn": {"success": [get]}}]})))),
        "not_text"
    );
    assert_error(&ask(&cluster, "GET", "/range?key=a!&encoding=base64", None), 400, &["base64"]);
    let deleted =
        expect_ok(&cluster, "POST", "/txn", Some(json!({"success": [{"delete": {"prefix": "", "previous": true}}]})));
    let previous = &deleted["responses"][0]["delete"]["previous"][0];
    assert_eq!(json!([previous["key_base64"], previous["val_base64"], previous["key"]]), json!(["/wE=", "/g==", null]));
}

#[test]
fn the_history_is_compacted_beyond_its_setting() {
    let cluster = one_node();
    assert_eq!(expect_ok(&cluster, "GET", "/config", None)["settings"]["history_mib"], 0, "it is kept by age");
    for wrong in [json!({"history_mib": 65_537}), json!({"history_mib": 1, "window": 2}), json!({"history": 1})] {
        assert_error(&ask(&cluster, "PUT", "/config", Some(wrong)), 400, &["history_mib"]);
    }
    assert_eq!(expect_ok(&cluster, "PUT", "/config", Some(json!({"history_mib": 1})))["settings"]["history_mib"], 1);
    assert_eq!(expect_ok(&cluster, "PUT", "/config", Some(json!({"window": 2})))["settings"]["history_mib"], 1);
    let large = "v".repeat(400_000);
    let revisions = [(); 5].map(|()| put_all(&cluster, &[("k", &large)]));
    assert_eq!(code(&ask(&cluster, "GET", &format!("/range?key=k&revision={}", revisions[0]), None)), "compacted");
    assert!(
        expect_ok(&cluster, "GET", &format!("/range?key=k&revision={}", revisions[3]), None)["records"][0]["val"]
            == large
    );
}

#[test]
fn the_table_of_limits_in_the_documentation_is_that_of_the_store() {
    let page = include_str!("../../../docs/reference/limits.md").replace(',', "");
    let mib = |bytes: usize| format!("{} MiB", bytes as f64 / f64::from(1 << 20));
    for (what, limit) in [
        ("a key", format!("{} KiB", limits::KEY_BYTES_MAX >> 10)),
        ("the keys and values of a request", mib(limits::REQUEST_BYTES_MAX)),
        ("`max_request_bytes`", mib(paxos_store::RequestLimits::HARD_LIMITS.bytes)),
        ("`max_txn_ops`", paxos_store::RequestLimits::HARD_LIMITS.operations.to_string()),
        ("entries in each list", limits::OPERATIONS_MAX.to_string()),
        ("compares and operations", limits::OPERATIONS_IN_ALL_MAX.to_string()),
        ("depth", limits::DEPTH_MAX.to_string()),
        ("keys that a writing", limits::KEYS_MAX.to_string()),
        ("an answer of gRPC", format!("{} GiB", limits::ANSWER_BYTES_MAX >> 30)),
        ("TTL", format!("{} to {} seconds", limits::TTL_MIN, limits::TTL_MAX)),
    ] {
        let says = |line: &str| line.starts_with(&format!("| {what}")) && line.contains(&format!("| {limit} |"));
        assert!(page.lines().any(says), "the limit of {what} is {limit}");
    }
}
