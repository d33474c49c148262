//! Tests `/watch`: which events a watch delivers, how it ends, and its effect on other clients.

use super::transactions::{AuthHeaders, admin_and_app};
use super::{ask, assert_error, code, expect_ok, field_of_each, one_node, put_all, send};
use paxos_harness::{Cluster, WAIT_TIMEOUT, until};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// The client of a watch.
pub(super) struct Watch {
    stream: BufReader<TcpStream>,
    /// The revision at which it would resume.
    next: i64,
}

/// How a watch ended.
struct WatchEnd {
    error: Value,
    /// The events that arrived before the error.
    events: Vec<Value>,
}

impl Watch {
    pub(super) fn open(cluster: &Cluster, node: usize, query: &str) -> Watch {
        until("the watch to begin", || Watch::try_open(cluster, node, query, ""))
    }

    /// Opens a watch. Returns `None` if the node answers with 503 or 504.
    fn try_open(cluster: &Cluster, node: usize, query: &str, headers: &str) -> Option<Watch> {
        let mut stream = TcpStream::connect(&cluster.http_addresses[node]).expect("the node listens");
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a read timeout can be set");
        let request = format!("GET /watch?{query} HTTP/1.1\r\nhost: x\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).expect("the connection takes all bytes");
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head).expect("a head") > 2 {}
        if head.starts_with("HTTP/1.1 50") {
            return None;
        }
        assert!(head.starts_with("HTTP/1.1 200") && head.contains("paxos-cluster-id: "), "{head}");
        let mut watch = Watch { stream, next: 0 };
        assert_eq!(watch.line(), Some(json!({"next": watch.next})));
        Some(watch)
    }

    /// Returns the next line, or `None` at the orderly end of the body. Each line ends where a
    /// chunk ends.
    fn line(&mut self) -> Option<Value> {
        let mut bytes = Vec::new();
        while !bytes.ends_with(b"\n") {
            let mut length = String::new();
            self.stream.read_line(&mut length).expect("a chunk");
            let length = usize::from_str_radix(length.trim(), 16).expect("the length of a chunk");
            if length == 0 {
                return None;
            }
            let mut chunk = vec![0; length + 2];
            self.stream.read_exact(&mut chunk).expect("a whole chunk");
            bytes.extend_from_slice(&chunk[..length]);
        }
        let line: Value = serde_json::from_slice(&bytes).expect("a line is JSON");
        if let Some(next) = line["next"].as_i64() {
            let revisions = line["events"].as_array().into_iter().flatten().map(|it| it["mod_revision"].as_i64());
            let is_covered = |revision: Option<i64>| revision.is_some_and(|it| (self.next..next).contains(&it));
            assert!(next >= self.next && revisions.into_iter().all(is_covered), "{next} after {}", self.next);
            self.next = next;
        }
        Some(line)
    }

    /// Returns the next `count` events. The last of them must be the last event of its line.
    pub(super) fn events(&mut self, count: usize) -> Value {
        let mut events = Vec::new();
        until("events", || {
            let line = self.line().expect("a line");
            assert!(line["code"].is_null(), "{line}");
            events.extend(line["events"].as_array().into_iter().flatten().cloned());
            (events.len() >= count).then_some(())
        });
        assert_eq!(events.len(), count);
        events.into()
    }

    /// Reads the stream to its end, which must be an error.
    fn end(&mut self) -> WatchEnd {
        let mut events = Vec::new();
        let begin = Instant::now();
        loop {
            let line = self.line().expect("an error before the end");
            if line["error"].is_string() {
                assert_eq!(self.line(), None);
                return WatchEnd { error: line, events };
            }
            events.extend(line["events"].as_array().into_iter().flatten().cloned());
            assert!(begin.elapsed() < 3 * WAIT_TIMEOUT, "the watch does not end");
        }
    }
}

#[test]
fn a_watch_shows_whole_revisions_in_order_and_its_progress() {
    let cluster = one_node();
    put_all(&cluster, &[("a/1", "old")]);
    let mut live = Watch::open(&cluster, 0, "prefix=a/&previous=true&timeout_ms=1000");
    let mut future = Watch::open(&cluster, 0, "key=a/1&revision=5");
    assert_eq!((live.next, future.next), (3, 5));
    // The value is long enough to be sent in parts, which split some of its multi-byte characters.
    let long = format!("\"{}", "é€\n".repeat(10_000));
    put_all(&cluster, &[("a/1", &long), ("b", "v"), ("a/2", "")]);
    put_all(&cluster, &[("b", "v")]);
    expect_ok(&cluster, "DELETE", "/kvstore/a/1", None);
    let events = live.events(3);
    assert_eq!(field_of_each(&events, "type"), json!(["put", "put", "delete"]));
    assert_eq!(field_of_each(&events, "mod_revision"), json!([3, 3, 5]));
    assert!(field_of_each(&events, "val") == json!([long, "", ""]));
    assert!(field_of_each(&field_of_each(&events, "previous"), "val") == json!(["old", null, long]));
    let deleted = json!({
        "type": "delete", "key": "a/1", "val": "", "ver": 3, "create_revision": 0, "mod_revision": 5, "version": 0,
        "lease": 0
    });
    assert_eq!(future.events(1), json!([deleted]));
    assert_eq!(
        field_of_each(&Watch::open(&cluster, 0, "prefix=&revision=1").events(6), "mod_revision"),
        json!([2, 3, 3, 3, 4, 5])
    );

    // A compaction of events that a watch does not want does not end it.
    let revision = put_all(&cluster, &[("b", "v")]);
    until("progress", || live.line().filter(|line| *line == json!({"next": revision + 1})));
    expect_ok(&cluster, "POST", "/compact", Some(json!({"revision": revision})));
    let compacted = ask(&cluster, "GET", "/watch?prefix=&revision=5", None);
    assert_eq!((code(&compacted), &compacted.body["oldest"]), ("compacted", &json!(revision)));
    let mut encoded = Watch::open(&cluster, 0, "prefix=YS8%3D&encoding=base64");
    // The key is a/ and the byte ff. The value has 30,000 such bytes.
    let key = "YS//";
    let val = "/".repeat(40_000);
    expect_ok(&cluster, "POST", "/txn?encoding=base64", Some(json!({"success": [{"put": {"key": key, "val": val}}]})));
    let text = &live.events(1)[0];
    let encoded = &encoded.events(1)[0];
    assert!(text["key_base64"] == key && text["val_base64"] == val && encoded["key"] == key && encoded["val"] == val);
    for query in ["", "key=", "key=b&end=a", "key=a&revision=-1", "key=a&consistency=local"] {
        assert_eq!(ask(&cluster, "GET", &format!("/watch?{query}"), None).status, 400, "{query}");
    }
}

#[test]
fn a_watch_ends_when_its_node_stops_or_is_cut_off_and_resumes_at_another() {
    let mut cluster = Cluster::started(3, &[]);
    let mut watch = Watch::open(&cluster, 2, "key=k");
    let write = |cluster: &Cluster, ver: u64| {
        until("a write", || cluster.put(0, "k", "v", Some(ver)).filter(|answer| matches!(answer.status, 200 | 409)))
    };
    write(&cluster, 1);
    assert_eq!(field_of_each(&watch.events(1), "ver"), json!([1]));
    assert!(cluster.terminate(2).success());
    assert_eq!(watch.end().error["code"], "stopping");
    write(&cluster, 2);
    let mut resumed = Watch::open(&cluster, 1, &format!("key=k&revision={}", watch.next));
    write(&cluster, 3);
    assert_eq!(field_of_each(&resumed.events(2), "ver"), json!([2, 3]));
    cluster.kill(0);
    assert_eq!(resumed.end().error["code"], "no_leader");
}

#[test]
fn a_watch_ends_with_its_permission() {
    let cluster = one_node();
    let AuthHeaders { admin, app } = admin_and_app(&cluster, "read:a/");
    let open = |query| until("the watch to begin", || Watch::try_open(&cluster, 0, query, &app));
    let mut kept = open("prefix=a/kept/");
    let mut lost = open("prefix=a/");
    let as_admin = |request: &str, body| {
        assert_eq!(send(&cluster, 0, &format!("{request}?timeout_ms=20000"), &admin, body).1.status, 200);
    };
    as_admin("PUT /users/app", r#"{"rights": ["read:a/kept/"]}"#);
    as_admin("PUT /kvstore/a/kept/1", r#"{"val": "v"}"#);
    let WatchEnd { error, events } = lost.end();
    assert_eq!((&error["code"], events.len()), (&json!("forbidden"), 0));
    assert_eq!(field_of_each(&kept.events(1), "key"), json!(["a/kept/1"]));
    as_admin("DELETE /users/app", "");
    assert_eq!(kept.end().error["code"], "unauthorized");
}

#[test]
fn watches_are_limited_and_keep_their_connections() {
    let cluster = Cluster::started(1, &[("connections_max", json!(8))]);
    let mut watches: Vec<Watch> = (0..6).map(|_| Watch::open(&cluster, 0, "key=k")).collect();
    assert_error(&ask(&cluster, "GET", "/watch?key=k", None), 503, &["6 watches", "connections_max"]);
    // These take the other connections. Further clients evict them, although the watches have been
    // silent for longer at times.
    let connect = || TcpStream::connect(&cluster.http_addresses[0]).expect("the node listens");
    let mut idle = Vec::new();
    for _ in 0..2 {
        idle.extend([connect(), connect()]);
        until("an eviction", || cluster.get(0, "k").filter(|answer| answer.status == 200));
    }
    drop(idle);
    until("a write", || cluster.put(0, "k", "v", Some(1)).filter(|answer| matches!(answer.status, 200 | 409)));
    for watch in &mut watches {
        assert_eq!(field_of_each(&watch.events(1), "ver"), json!([1]));
    }
    watches.pop();
    Watch::open(&cluster, 0, "key=k");
}

#[test]
fn watchers_that_do_not_read_delay_nobody_and_end_with_a_compaction_error() {
    let mut cluster = one_node();
    expect_ok(&cluster, "PUT", "/config", Some(json!({"history_mib": 2})));
    let mut slow = Watch::open(&cluster, 0, "key=large");
    let _deaf = Watch::open(&cluster, 0, "key=large");
    let mut quick = Watch::open(&cluster, 0, "key=small");
    // Each event takes 3 MB in JSON, so a few fill the buffers of a connection.
    let large = "\u{1}".repeat(500_000);
    for _ in 0..10 {
        put_all(&cluster, &[("large", &large), ("small", "v")]);
        quick.events(1);
    }
    // A node keeps compacted events for a second, and for longer on a busy machine.
    std::thread::park_timeout(Duration::from_secs(10));
    let WatchEnd { error, events } = slow.end();
    assert_eq!(error["code"], "compacted", "{error}");
    assert!(error["oldest"].as_i64() > Some(slow.next), "{error}");
    assert_eq!(field_of_each(&events.into(), "mod_revision"), (2..slow.next).collect::<Value>());
    assert!(cluster.terminate(0).success());
    let log = std::fs::read_to_string(cluster.log(0)).expect("a log");
    assert!(!log.contains("still open"), "{log}");
}
