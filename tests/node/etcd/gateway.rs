//! Tests etcd's JSON gateway and its health probes.

use super::one_node;
use crate::access::users::Client;
use crate::levels::released::send;
use crate::levels::until_ready;
use crate::monitoring::metrics::{metrics, sample};
use paxos_harness::{Cluster, WAIT_TIMEOUT, until};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

#[test]
fn gateway_answers_match_etcd_and_cross_origin_requests_are_refused() {
    let cluster = one_node();
    let post = |path: &str, headers: Value, body: &str| {
        let answer = send(&cluster, 0, &json!({"method": "POST", "path": path, "headers": headers, "body": body}));
        (answer.status, answer.body)
    };
    let put = r#"{"key": "YQ==", "value": "MQ=="}"#;
    let (status, refused) = post("/v3/kv/put", json!({"origin": "http://elsewhere.example"}), put);
    assert_eq!((status, &refused["code"]), (403, &json!(7)));
    assert_eq!(post("/v3beta/kv/put", json!({}), put).1["header"]["revision"], "2");
    assert_eq!(sample(&metrics(&cluster, 0), "paxos_http_received_bytes_total"), Some(put.len() as f64));
    let (_, found) = post("/v3/kv/range", json!({}), r#"{"key": "AA==", "rangeEnd": "AA==", "limit": 1}"#);
    let kv = json!({"key": "YQ==", "value": "MQ==", "create_revision": "2", "mod_revision": "2", "version": "1"});
    assert_eq!(found, json!({"header": found["header"], "kvs": [kv], "count": "1"}));
    let error = |code, message| json!({"error": message, "code": code, "message": message});
    assert_eq!(post("/v3/kv/range", json!({}), ""), (400, error(3, "etcdserver: key is not provided")));
    assert_eq!(post("/v3/kv/nothing", json!({}), ""), (404, error(5, "Not Found")));
    let deep = format!("{{\"x\":{}", "[".repeat(100_000));
    for (body, why) in [("{", "middle of a message"), (&*deep, "nests deeper"), (r#"{"key": 5}"#, "key: must be")] {
        let (status, answer) = post("/v3/kv/range", json!({}), body);
        assert!(status == 400 && answer["message"].as_str().unwrap().contains(why), "{answer}");
    }
    let get = |path| cluster.ask(0, "GET", path, None).unwrap();
    assert_eq!(get("/version").body, json!({"etcdserver": "3.7.1", "etcdcluster": "3.7.0", "storage": "3.7.0"}));
    assert_eq!((get("/health").body["health"].clone(), get("/livez?verbose").status), (json!("true"), 200));
}

#[test]
fn each_chunk_of_a_watch_is_one_message_and_it_ends_with_its_client() {
    let cluster = one_node();
    let mut socket = TcpStream::connect(&cluster.http_addresses[0]).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let body = r#"{"create_request": {"key": "YQ=="}}"#;
    write!(socket, "POST /v3/watch HTTP/1.1\r\nhost: node\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    let mut reader = BufReader::new(socket);
    let head: Vec<String> = reader.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    assert!(!head.concat().contains("connection: close"), "Patroni could not interrupt it");
    let mut chunk = || {
        let length = reader.by_ref().lines().next().unwrap().unwrap();
        let mut chunk = vec![0; usize::from_str_radix(&length, 16).unwrap() + 2];
        reader.read_exact(&mut chunk).unwrap();
        serde_json::from_slice::<Value>(&chunk).unwrap()["result"].take()
    };
    assert_eq!(chunk()["created"], true);
    cluster.put(0, "a", &"v".repeat(300_000), None).unwrap();
    assert_eq!(chunk()["events"][0]["kv"]["value"].as_str().unwrap().len(), 400_000);
    drop(reader);
    until("the watch to end", || {
        let metrics = cluster.ask(0, "GET", "/metrics", None)?.body;
        metrics.as_str()?.lines().find(|line| line.starts_with("paxos_watches{") && line.ends_with(" 0")).map(drop)
    });
}

#[test]
fn watches_of_both_apis_together_leave_connections_for_other_requests() {
    let cluster = Cluster::started(1, &[("connections_max", json!(8))]);
    until_ready(&cluster, 0);
    let begin = |request: &str| {
        let mut socket = TcpStream::connect(&cluster.http_addresses[0]).unwrap();
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        socket.write_all(request.as_bytes()).unwrap();
        let mut status = [0; 12];
        socket.read_exact(&mut status).unwrap();
        (String::from_utf8_lossy(&status[9..]).into_owned(), socket)
    };
    let ours = "GET /watch?key=a HTTP/1.1\r\nhost: localhost\r\n\r\n";
    let body = r#"{"create_request": {"key": "YQ=="}}"#;
    let theirs =
        &*format!("POST /v3/watch HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let open = [ours, theirs, ours, theirs, ours, theirs].map(begin);
    assert!(open.iter().all(|(status, _)| status == "200"));
    assert_eq!([ours, theirs].map(|request| begin(request).0), ["503", "429"]);
}

#[test]
fn a_full_node_is_unhealthy_and_hides_the_reason_from_anonymous_callers() {
    let cluster = Cluster::started(1, &[("store_max_mib", json!(8)), ("snapshot_every", json!(16))]);
    let value = "v".repeat(200_000);
    let mut keys = 0..;
    let health = |query: &str| cluster.ask(0, "GET", &format!("/health{query}"), None);
    until_ready(&cluster, 0);
    let admin = Client::admin(&cluster);
    admin.expect_ok("PUT", "/users", r#"{"enforce": false}"#);
    until("the alarm", || {
        cluster.put(0, &format!("k{}", keys.next()?), &value, None);
        health("").filter(|answer| (answer.status, &answer.body["reason"]) == (503, &json!("ALARM NOSPACE")))
    });
    until("health but for the space", || health("?exclude=NOSPACE").filter(|answer| answer.status == 200));
    admin.expect_ok("PUT", "/users", r#"{"enforce": true}"#);
    assert!(!health("").unwrap().body.to_string().contains("NOSPACE"));
}
