//! Tests writing, reading, deleting and listing keys under `/kvstore/`.

use super::{ask, assert_error, one_node, send};
use paxos_harness::{Answer, raw};
use serde_json::{Value, json};

const VERSION_MAX: u64 = (1 << 53) - 1;

#[test]
fn entries_are_written_read_deleted_and_conflict() {
    let cluster = one_node();
    assert_eq!(ask(&cluster, "GET", "/kvstore/k", None).body, json!({"key": "k", "val": "", "ver": 0}), "absent");
    for (method, body, expected) in [
        ("PUT", json!({"val": "a", "ver": 3}), (200, "a", 3)),
        ("PUT", json!({"val": "b", "ver": 3}), (409, "a", 3)),
        ("POST", json!({"val": "b", "ver": 4}), (200, "b", 4)),
        ("PUT", json!({"val": "c", "ver": 2}), (409, "b", 4)),
        ("PUT", json!({"val": "d"}), (200, "d", 5)),
        ("PUT", json!({"key": "k", "val": "", "ver": 6}), (200, "", 6)),
        ("PUT", json!({"val": "e", "ver": 6}), (409, "", 6)),
        ("POST", json!({"val": "e", "ver": 0}), (409, "", 6)),
        ("PUT", json!({"val": "e", "ver": VERSION_MAX}), (200, "e", VERSION_MAX)),
        ("PUT", json!({"val": "f"}), (409, "e", VERSION_MAX)),
        ("DELETE", json!(null), (200, "", VERSION_MAX)),
        ("PUT", json!({"val": "f"}), (409, "", VERSION_MAX)),
    ] {
        let (status, val, ver) = expected;
        let found = ask(&cluster, method, "/kvstore/k", Some(body.clone()));
        let expected = Answer { status, body: json!({"key": "k", "val": val, "ver": ver}) };
        assert_eq!(found, expected, "{method} {body}");
    }
    ask(&cluster, "PUT", "/kvstore/gone", Some(json!({"val": "x", "ver": 7})));
    assert_eq!(ask(&cluster, "DELETE", "/kvstore/gone?ver=7", None).status, 409);
    assert_eq!(ask(&cluster, "DELETE", "/kvstore/gone?ver=9", None).body["ver"], 9);
    assert_eq!(ask(&cluster, "DELETE", "/kvstore/gone", None).body, json!({"key": "gone", "val": "", "ver": 10}));
    ask(&cluster, "PUT", "/kvstore/there", Some(json!({"val": "x"})));
    assert_eq!(ask(&cluster, "GET", "/kvstore/", None).body, json!(["there"]), "deleted keys are not listed");
}

#[test]
fn keys_are_listed_in_order_from_a_start_with_a_prefix_and_up_to_a_limit() {
    let cluster = one_node();
    for key in ["b", "a%2F2", "a/1", "c", "a"] {
        assert_eq!(ask(&cluster, "PUT", &format!("/kvstore/{key}"), Some(json!({"val": "v"}))).status, 200);
    }
    for (query, expected) in [
        ("", json!(["a", "a/1", "a/2", "b", "c"])),
        ("?prefix=a/", json!(["a/1", "a/2"])),
        ("?prefix=a%2F&limit=1", json!(["a/1"])),
        ("?start=a%2F2", json!(["a/2", "b", "c"])),
        ("?prefix=a&start=a/1&limit=1&consistency=local", json!(["a/1"])),
        ("?limit=0", json!([])),
        ("?prefix=z", json!([])),
        ("?start=d", json!([])),
    ] {
        assert_eq!(ask(&cluster, "GET", &format!("/kvstore/{query}"), None).body, expected, "{query}");
    }
    assert_eq!(ask(&cluster, "GET", "/kvstore", None).body.as_array().map(Vec::len), Some(5));
    assert_error(&ask(&cluster, "GET", "/kvstore/?limit=many", None), 400, &["limit", "many"]);
    assert_error(&ask(&cluster, "GET", "/kvstore/?limit=-1", None), 400, &["limit", "-1"]);
    assert_error(&ask(&cluster, "GET", "/kvstore/?from=a", None), 400, &["from", "prefix, start, limit"]);
    assert_error(&ask(&cluster, "GET", "/kvstore/?start=%ff", None), 400, &["UTF-8"]);
}

#[test]
fn keys_are_percent_decoded_utf8_of_up_to_511_bytes() {
    let cluster = one_node();
    for (encoded, key) in [
        ("a%20b", "a b"),
        ("a+b", "a+b"),
        ("dir/sub//x", "dir/sub//x"),
        ("/", "/"),
        ("..%2f.", "../."),
        ("%C3%A9%F0%9F%A6%80", "é🦀"),
        ("%25", "%"),
        ("%00", "\0"),
    ] {
        let put = ask(&cluster, "PUT", &format!("/kvstore/{encoded}"), Some(json!({"val": "v", "ver": 1})));
        assert_eq!((put.status, put.body["key"].as_str()), (200, Some(key)), "{encoded}");
        assert_eq!(ask(&cluster, "GET", &format!("/kvstore/{encoded}"), None).body["ver"], 1, "{encoded}");
    }
    let long = |bytes: usize| format!("/kvstore/{}", "%C3%A9".repeat(bytes / 2) + &"x".repeat(bytes % 2));
    assert_eq!(ask(&cluster, "PUT", &long(511), Some(json!({"val": "v"}))).status, 200);
    for method in ["GET", "PUT", "DELETE"] {
        let body = (method == "PUT").then(|| json!({"val": "v"}));
        assert_error(&ask(&cluster, method, &long(512), body), 400, &["key", "512", "511"]);
    }
    for bad in ["%ff", "a%C3", "%C0%80"] {
        assert_error(&ask(&cluster, "GET", &format!("/kvstore/{bad}"), None), 400, &["key", "UTF-8"]);
    }
    for bad in ["%", "%2", "a%zz"] {
        let request = format!("GET /kvstore/{bad} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        assert_error(
            &raw(&cluster.http_addresses[0], request.as_bytes()).expect("an answer"),
            400,
            &["key", "hexadecimal"],
        );
    }
}

/// Clients and proxies remove the segments `.` and `..` from a path, and write another key.
#[test]
fn a_key_in_the_query_string_may_contain_dot_segments() {
    let cluster = one_node();
    let body = || Some(json!({"val": "v"}));
    for (encoded, key) in [("a%2F..%2Fb", "a/../b"), ("..", ".."), ("a%20b%2Bc", "a b+c"), ("a//b", "a//b")] {
        let path = format!("/kvstore/?key={encoded}");
        assert_eq!(ask(&cluster, "PUT", &path, body()).body, json!({"key": key, "val": "v", "ver": 1}));
        assert_eq!(ask(&cluster, "GET", &format!("{path}&consistency=local"), None).body["ver"], 1);
        assert_eq!(ask(&cluster, "DELETE", &format!("{path}&ver=1"), None).status, 409);
        assert_eq!(ask(&cluster, "DELETE", &format!("/kvstore?key={encoded}"), None).body["ver"], 2);
    }
    // The whole key was written by a client that leaves paths alone.
    assert_eq!(send(&cluster, 0, "GET /kvstore/..", "", "").1.body["ver"], 2);
    for segment in ["a/../b", "../b", "./", "%2e%2E/b", "a/.%2e"] {
        for method in ["GET", "PUT", "DELETE"] {
            let sent = if method == "PUT" { r#"{"val": "v"}"# } else { "" };
            let (_, answer) = send(&cluster, 0, &format!("{method} /kvstore/{segment}"), "", sent);
            assert_error(&answer, 400, &["?key="]);
        }
    }
    assert_error(&ask(&cluster, "PUT", "/kvstore/?key=a+b", body()), 400, &["%20", "%2B"]);
    assert_error(&ask(&cluster, "GET", "/kvstore/?key=", None), 400, &["empty"]);
    assert_error(&ask(&cluster, "GET", "/kvstore/?key=a&prefix=b", None), 400, &["prefix"]);
    assert_error(&ask(&cluster, "GET", "/kvstore/a?key=b", None), 400, &["key"]);
    assert_error(&ask(&cluster, "PATCH", "/kvstore/?key=b", None), 405, &["PUT"]);
    assert_eq!(ask(&cluster, "GET", "/kvstore/", None).body, json!([]));
}

#[test]
fn head_answers_as_get_does_without_a_body_and_nothing_may_be_cached() {
    let cluster = one_node();
    ask(&cluster, "PUT", "/kvstore/k", Some(json!({"val": "v", "ver": 5})));
    let lines = |head: &str| {
        let same = |line: &&str| !line.starts_with("date:") && !line.starts_with("content-length:");
        head.lines().filter(same).map(str::to_owned).collect::<Vec<_>>()
    };
    for path in ["/kvstore/k", "/kvstore/", "/kvstore/k?x=1", "/healthz", "/readyz", "/metrics", "/status", "/nothing"]
    {
        let (head, empty) = send(&cluster, 0, &format!("HEAD {path}"), "", "");
        let (get, answer) = send(&cluster, 0, &format!("GET {path}"), "", "");
        assert_eq!((lines(&head), empty.body), (lines(&get), Value::String(String::new())), "{path}");
        assert!(head.contains("content-length: ") && get.contains("cache-control: no-store"), "{head}");
        assert_eq!(head.contains("etag: \"5\""), answer.body["val"] == "v", "{path}");
    }
    let (head, _) = send(&cluster, 0, "GET /backup", "", "");
    assert!(head.contains("cache-control: no-store"), "{head}");
    let malformed = raw(&cluster.http_addresses[0], b"nonsense\r\n\r\n");
    assert!(matches!(malformed, Some(Answer { status: 400, .. })), "{malformed:?}");
}
