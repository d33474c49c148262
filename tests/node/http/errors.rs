//! Tests the status codes and error messages of requests that the node refuses.

use super::{VALUE_MAX, ask, assert_error, codes, error, one_node, send};
use paxos_harness::raw;
use serde_json::json;

const HTTP_PAGE: &str = include_str!("../../../docs/reference/http.md");

#[test]
fn the_table_of_codes_in_the_documentation_is_that_of_the_node() {
    let table = HTTP_PAGE.lines().skip_while(|line| *line != "| code | status | cause |").skip(2);
    let rows = table.take_while(|line| line.starts_with('|'));
    let documented: Vec<String> = rows.map(|row| row.split('|').take(3).collect()).collect();
    let codes: Vec<String> = codes().map(|(name, status)| format!(" `{name}`  {status} ")).collect();
    assert_eq!(documented, codes);
}

/// A browser sends a page's requests with the permissions of the person who views the page.
#[test]
fn cross_origin_writes_are_refused() {
    let cluster = one_node();
    let own = &cluster.http_addresses[0];
    for (headers, status) in [
        ("origin: http://elsewhere.example\r\ncontent-type: text/plain\r\n", 403),
        ("origin: null\r\n", 403),
        ("sec-fetch-site: cross-site\r\n", 403),
        ("sec-fetch-site: same-site\r\norigin: http://elsewhere.example\r\n", 403),
        (&*format!("origin: http://{own}\r\n"), 200),
        ("origin: https://kv.example\r\nsec-fetch-site: same-origin\r\n", 200),
        ("content-type: text/plain\r\nreferer: http://elsewhere.example/\r\n", 200),
    ] {
        for (method, body) in [("PUT", r#"{"val": "v"}"#), ("POST", r#"{"val": "v"}"#), ("DELETE", "")] {
            let (_, answer) = send(&cluster, 0, &format!("{method} /kvstore/k"), headers, body);
            assert_eq!(answer.status, status, "{method} {headers}: {answer:?}");
        }
        assert_eq!(send(&cluster, 0, "POST /session", headers, "").1.status, status);
        assert_eq!(send(&cluster, 0, "GET /kvstore/k", headers, "").1.status, 200);
    }
}

#[test]
fn malformed_bodies_and_parameters_are_reported() {
    let cluster = one_node();
    let put = |body: &str| {
        let length = body.len();
        let head =
            format!("PUT /kvstore/k HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
        raw(&cluster.http_addresses[0], (head + body).as_bytes()).expect("an answer")
    };
    for (body, words) in [
        ("", &["body", "val"][..]),
        ("nonsense", &["body", "val"]),
        ("[]", &["body", "an object"]),
        ("[\"x\", 9]", &["body", "an object"]),
        ("{\"val\": \"w\", \"key\": null}", &["null"]),
        ("\"v\"", &["body"]),
        ("{\"val\": \"v\", \"ver\": 1", &["body", "EOF"]),
        ("{\"val\": \"v\"} {}", &["trailing"]),
        ("{}", &["missing field `val`"]),
        ("{\"ver\": 1}", &["missing field `val`"]),
        ("{\"val\": 1, \"ver\": 1}", &["integer `1`", "string"]),
        ("{\"val\": null, \"ver\": 1}", &["null", "string"]),
        ("{\"val\": \"v\", \"version\": 1}", &["unknown field `version`"]),
        ("{\"val\": \"v\", \"val\": \"w\"}", &["duplicate field `val`"]),
        ("{\"val\": \"v\", \"ver\": \"1\"}", &["string \"1\"", "9007199254740991"]),
        ("{\"val\": \"v\", \"ver\": 1.0}", &["floating point `1.0`"]),
        ("{\"val\": \"v\", \"ver\": -1}", &["integer `-1`"]),
        ("{\"val\": \"v\", \"ver\": null}", &["null"]),
        ("{\"val\": \"v\", \"ver\": 9007199254740992}", &["ver", "at most 9007199254740991"]),
        ("{\"val\": \"v\", \"ver\": 1e400}", &["body", "9007199254740991"]),
        ("{\"val\": \"v\", \"ver\": 99999999999999999999}", &["body", "9007199254740991"]),
        ("{\"val\": \"\\ud800\", \"ver\": 1}", &["body"]),
        ("{\"key\": \"other\", \"val\": \"v\"}", &["key", "path"]),
    ] {
        assert_error(&put(body), 400, words);
    }
    let bytes =
        b"PUT /kvstore/k HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 11\r\n\r\n{\"val\":\"\xff\"}";
    assert_error(&raw(&cluster.http_addresses[0], bytes).expect("an answer"), 400, &["column 9", "0xff", "UTF-8"]);
    let body = || Some(json!({"val": "v", "ver": 7}));
    assert_error(&ask(&cluster, "PUT", "/kvstore/k?ver=7", body()), 400, &["\"ver\""]);
    assert_error(&ask(&cluster, "DELETE", "/kvstore/k", body()), 400, &["body", "?ver="]);
    assert_error(&ask(&cluster, "DELETE", "/kvstore/k?ver=x", None), 400, &["ver", "\"x\""]);
    assert_error(&ask(&cluster, "DELETE", "/kvstore/k?ver=9007199254740992", None), 400, &["ver", "9007199254740991"]);
    assert_error(&ask(&cluster, "DELETE", "/kvstore/k?ver=1&ver=2", None), 400, &["ver", "twice"]);
    assert_error(&ask(&cluster, "GET", "/kvstore/k?consistency=none", None), 400, &["consistency", "none", "local"]);
    assert_error(&ask(&cluster, "GET", "/kvstore/k?wait_ver_gt=-1", None), 400, &["wait_ver_gt", "-1"]);
    for bad in ["0", "-5", "1.5", "x", "600001"] {
        let answer = ask(&cluster, "GET", &format!("/kvstore/k?timeout_ms={bad}"), None);
        assert_error(&answer, 400, &["timeout_ms", bad, "600000"]);
    }
    for path in ["/healthz", "/readyz", "/metrics", "/status"] {
        assert_eq!(ask(&cluster, "GET", &format!("{path}?timeout_ms=15000"), None).status, 200, "{path}");
        assert_error(
            &ask(&cluster, "GET", &format!("{path}?talkative=1"), None),
            400,
            &["\"talkative\"", "timeout_ms"],
        );
        assert_error(&ask(&cluster, "GET", &format!("{path}?timeout_ms=x"), None), 400, &["timeout_ms", "\"x\""]);
    }
    assert_eq!(ask(&cluster, "GET", "/kvstore/k", None).body["ver"], 0, "none of these requests was carried out");
}

#[test]
fn unknown_paths_and_methods_are_reported() {
    let cluster = one_node();
    for path in ["/console/mod.rs", "/kvstores", "/kv/k", "/status/", "/session/", "/metricsx"] {
        let expected = if path == "/session/" { 405 } else { 404 };
        assert_eq!(error(&ask(&cluster, "GET", path, None)).0, expected, "{path}");
    }
    assert_error(&ask(&cluster, "GET", "/nothing", None), 404, &["/nothing"]);
    for (method, path, allow) in [
        ("PATCH", "/kvstore/k", "GET, PUT, POST, DELETE"),
        ("OPTIONS", "/kvstore/k", "GET, PUT, POST, DELETE"),
        ("PUT", "/kvstore/", "GET"),
        ("POST", "/kvstore", "GET"),
        ("DELETE", "/kvstore/", "GET"),
        ("POST", "/status", "GET"),
        ("PUT", "/healthz", "GET"),
        ("POST", "/readyz", "GET"),
        ("DELETE", "/metrics", "GET"),
        ("GET", "/session", "POST"),
        ("POST", "/backup", "GET"),
        ("GET", "/restore", "POST"),
        ("PUT", "/session/1.0", "DELETE"),
    ] {
        assert_error(&ask(&cluster, method, path, None), 405, &[allow]);
    }
}

/// The node must accept JSON bodies as common tools send them. `curl` labels a body as form data by
/// default. Windows tools save text with a byte order mark.
#[test]
fn a_body_is_read_as_utf8_whatever_its_type_is() {
    let cluster = one_node();
    let text = "\u{feff}{\"val\": \"Zürich\"}";
    let put = |body: &[u8]| {
        let length = body.len();
        let head =
            format!("PUT /kvstore/k HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
        raw(&cluster.http_addresses[0], &[head.as_bytes(), body].concat()).expect("an answer")
    };
    assert_eq!(put(text.as_bytes()).body["val"], "Zürich");
    assert_error(&put(&Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))), 400, &["UTF-8"]);
    for (kind, val) in [("application/x-www-form-urlencoded", "a"), ("text/html; charset=latin1", "b"), ("", "c")] {
        let body = json!({"val": val}).to_string();
        let length = body.len();
        let request = format!(
            "PUT /kvstore/k HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-type: {kind}\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        let put = raw(&cluster.http_addresses[0], request.as_bytes()).expect("an answer");
        assert_eq!((put.status, put.body["val"].as_str()), (200, Some(val)));
    }
}

#[test]
fn values_and_bodies_are_bounded_also_in_chunks() {
    let cluster = one_node();
    let value = "v".repeat(VALUE_MAX);
    assert_eq!(ask(&cluster, "PUT", "/kvstore/k", Some(json!({"val": value}))).status, 200);
    assert_eq!(ask(&cluster, "GET", "/kvstore/k", None).body["val"].as_str().map(str::len), Some(VALUE_MAX));
    let longer = ask(&cluster, "PUT", "/kvstore/k", Some(json!({"val": value.clone() + "v"})));
    assert_error(&longer, 413, &["value", "1048577", "1048576"]);
    // If every byte is escaped, the body is as long as it can be for a value of this length.
    let escaped = format!("{{\"val\": \"{}\"}}", "\\u0041".repeat(VALUE_MAX));
    let chunked = |body: &str| {
        let mut bytes =
            b"PUT /kvstore/c HTTP/1.1\r\nhost: x\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n".to_vec();
        for chunk in body.as_bytes().chunks(64 << 10) {
            bytes.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
            bytes.extend_from_slice(chunk);
            bytes.extend_from_slice(b"\r\n");
        }
        bytes.extend_from_slice(b"0\r\n\r\n");
        raw(&cluster.http_addresses[0], &bytes).expect("an answer")
    };
    assert_eq!(chunked(&escaped).status, 200);
    let too_long = format!("{{\"val\": \"{}\"}}", "v".repeat(8 * VALUE_MAX));
    assert_error(&chunked(&too_long), 413, &["body", "6295552"]);
    assert_error(
        &ask(&cluster, "PUT", "/kvstore/k", Some(json!({"val": "v".repeat(8 * VALUE_MAX)}))),
        413,
        &["6295552"],
    );
}
