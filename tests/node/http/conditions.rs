//! Tests `If-Match` and `If-None-Match`. A write must happen only if its condition holds at that
//! moment.

use super::{assert_error, one_node, send};
use paxos_harness::Cluster;
use serde_json::json;

fn put(cluster: &Cluster, headers: &str, val: &str) -> (String, u16) {
    let (head, answer) = send(cluster, 0, "PUT /kvstore/k", headers, &json!({"val": val}).to_string());
    (head, answer.status)
}

#[test]
fn a_write_honours_its_conditions_and_the_etag_is_the_version() {
    let cluster = one_node();
    assert_eq!(put(&cluster, "if-match: *\r\n", "a").1, 412, "there is nothing");
    assert_eq!(put(&cluster, "if-match: \"0\"\r\n", "a").1, 412);
    let (head, status) = put(&cluster, "if-none-match: *\r\n", "a");
    assert!(status == 200 && head.contains("etag: \"1\""), "{head}");
    let (head, status) = put(&cluster, "if-none-match: *\r\n", "b");
    assert!(status == 412 && head.contains("etag: \"1\""), "{head}");
    for (headers, status) in [
        ("if-match: \"2\"\r\n", 412),
        ("if-match: W/\"1\"\r\n", 412),
        ("if-match: \"7\", \"1\"\r\n", 200),
        ("if-match: *\r\n", 200),
        ("if-none-match: \"3\"\r\n", 412),
        ("if-none-match: \"2\"\r\n", 200),
        ("if-match: 4\r\n", 400),
        ("if-unmodified-since: Thu, 01 Jan 1970 00:00:00 GMT\r\n", 400),
        ("content-range: bytes 0-1/2\r\n", 400),
        ("content-encoding: gzip\r\n", 400),
        ("content-encoding: identity\r\n", 200),
        ("x-http-method-override: DELETE\r\n", 400),
        ("if-match: \"5\"\r\npaxos-session: 1.0\r\npaxos-sequence: 1\r\n", 400),
    ] {
        assert_eq!(put(&cluster, headers, "v").1, status, "{headers}");
    }
    let (_, answer) = send(&cluster, 0, "PUT /kvstore/k", "if-match: \"5\"\r\n", r#"{"val": "v", "ver": 7}"#);
    assert_error(&answer, 400, &["ver"]);
    let (_, answer) = send(&cluster, 0, "POST /restore", "if-match: \"5\"\r\n", r#"{"entries": []}"#);
    assert_error(&answer, 400, &["if-match"]);
    let (_, answer) = send(&cluster, 0, "GET /kvstore/k", "if-match: \"4\"\r\n", "");
    assert_error(&answer, 412, &["\"5\""]);
    let (head, answer) = send(&cluster, 0, "GET /kvstore/k", "if-none-match: W/\"5\"\r\n", "");
    assert!(answer.status == 304 && answer.body == "" && head.contains("etag: \"5\""), "{head}");
    assert_eq!(send(&cluster, 0, "DELETE /kvstore/k", "if-match: \"4\"\r\n", "").1.status, 412);
    assert_eq!(send(&cluster, 0, "DELETE /kvstore/k", "if-match: \"5\"\r\n", "").1.body["ver"], 6);
    assert_eq!(put(&cluster, "if-none-match: *\r\n", "again").1, 200, "a deleted key can be created");
}

#[test]
fn of_several_writes_with_one_condition_one_is_done() {
    let cluster = Cluster::started(3, &[]);
    let created = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..9)
            .map(|client| {
                let cluster = &cluster;
                scope.spawn(move || {
                    let body = json!({"val": client.to_string()}).to_string();
                    (0..5)
                        .filter(|round| {
                            let request = format!("PUT /kvstore/{round}");
                            send(cluster, client % 3, &request, "if-none-match: *\r\n", &body).1.status == 200
                        })
                        .count()
                })
            })
            .collect();
        clients.into_iter().map(|client| client.join().expect("the client does not panic")).sum::<usize>()
    });
    assert_eq!(created, 5, "each key is created once");
}
