//! Tests that the metrics and `kv doctor` report each limit that all clients share, before it is
//! reached. `etcd/shared_limits.rs` tests the limits that need a gRPC client.

use super::metrics::{metrics, rows, sample};
use crate::access::users::Client;
use crate::levels::until_ready;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use paxos_harness::programs::kv;
use paxos_harness::{Cluster, until};
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpStream;

const RUNBOOK: &str = include_str!("../../../docs/operate/runbook.md");

/// Returns the metric `paxos_limit_{part}` of a limit at node 0.
pub(crate) fn gauge(cluster: &Cluster, part: &str, limit: &str) -> f64 {
    let name = format!("paxos_limit_{part}{{node=\"0\",limit=\"{limit}\"}}");
    until(&name, || sample(&metrics(cluster, 0), &name))
}

/// Returns the value that the alert compares with 0.8.
pub(crate) fn used_fraction(cluster: &Cluster, limit: &str) -> f64 {
    gauge(cluster, "used", limit) / gauge(cluster, "max", limit)
}

/// Runs `kv doctor`, and returns its findings without the notes. If the test has asked for an older
/// feature level, the warning about the unfinished upgrade is left out, too.
fn problems(cluster: &Cluster) -> Vec<Value> {
    let (status, printed, _) = kv(&cluster.http_addresses, &["doctor", "--json"]);
    let diagnosis: Value = serde_json::from_str(&printed).expect("JSON");
    let findings = diagnosis["findings"].as_array().expect("findings").iter();
    let problems = Vec::from_iter(findings.filter(|it| it["severity"] != "note").cloned());
    assert_eq!(status, i32::from(!problems.is_empty()), "{printed}");
    problems
}

pub(crate) fn until_healthy(cluster: &Cluster) {
    until("a healthy cluster", || problems(cluster).is_empty().then_some(()));
}

/// Waits until the doctor's only problem is that `limit` is near, with `advice` in its remedy.
/// Asserts that the alert would fire, too.
pub(crate) fn until_warned(cluster: &Cluster, limit: &str, advice: &str) -> Value {
    let [finding] = until(&format!("a warning about {limit}"), || <[Value; 1]>::try_from(problems(cluster)).ok());
    assert_eq!((&finding["code"], &finding["severity"]), (&json!("near_limit"), &json!("warning")), "{finding}");
    assert!(finding["detail"].to_string().contains(&format!("`{limit}` is near")), "{finding}");
    assert!(finding["remedy"].to_string().contains(advice), "{finding}");
    until("the metric", || (used_fraction(cluster, limit) > 0.8).then_some(()));
    finding
}

pub(crate) fn one_node(fields: &[(&str, Value)], flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(1, fields);
    cluster.start_with(0, flags);
    until_ready(&cluster, 0);
    cluster
}

fn expect_ok(cluster: &Cluster, method: &str, path: &str, body: Value) -> Value {
    let answer = cluster.ask(0, method, path, Some(body).filter(|body| !body.is_null())).expect("an answer");
    assert_eq!(answer.status, 200, "{method} {path}: {}", answer.body);
    answer.body
}

#[test]
fn a_new_cluster_exports_the_limits_of_the_runbook_and_is_near_none() {
    let cluster = Cluster::started(3, &[]);
    until_healthy(&cluster);
    let text = until("the limit on the data", || Some(metrics(&cluster, 0)).filter(|it| it.contains("\"memory\"")));
    let exported = text.lines().filter_map(|line| line.strip_prefix("paxos_limit_max{")?.split('"').nth(3));
    let mut exported = Vec::from_iter(exported);
    let mut documented =
        Vec::from_iter(rows(RUNBOOK, "## A limit is near").iter().filter_map(|it| it.split('`').nth(1)));
    exported.sort_unstable();
    documented.sort_unstable();
    assert_eq!(exported, documented);
    for limit in exported {
        assert!(used_fraction(&cluster, limit) < 0.1, "{limit}: {text}");
    }
    assert_eq!(["used", "max"].map(|part| gauge(&cluster, part, "members")), [3.0, 64.0]);
    expect_ok(&cluster, "POST", "/v3/lease/grant", json!({"TTL": 600}));
    assert_eq!(gauge(&cluster, "used", "leases"), 1.0);
}

/// Puts `count` values of `bytes` bytes in one transaction. Returns whether the node accepts them.
fn put_batch(cluster: &Cluster, batch: usize, count: usize, bytes: usize) -> bool {
    let value = STANDARD.encode(vec![b'v'; bytes]);
    let put = |key| json!({"request_put": {"key": STANDARD.encode(format!("k{batch:04}/{key:03}")), "value": value}});
    let body = json!({"success": Vec::from_iter((0..count).map(put))});
    cluster.ask(0, "POST", "/v3/kv/txn", Some(body)).expect("an answer").status == 200
}

/// Fills the node with batches of `count` values of `bytes` bytes, and then deletes them. The
/// warning about `limit` must come first, give way to the finding `full_code`, and end.
fn assert_warned_before_full(
    cluster: &Cluster,
    limit: &str,
    advice: &str,
    full_code: &str,
    count: usize,
    bytes: usize,
) {
    let mut batches = 0..;
    while used_fraction(cluster, limit) <= 0.82 {
        assert!(put_batch(cluster, batches.next().unwrap(), count, bytes), "refused before the warning: {bytes}");
    }
    until_warned(cluster, limit, advice);
    assert!(put_batch(cluster, batches.next().unwrap(), count, bytes), "refused right after the warning: {bytes}");
    until("only the finding that the node is full", || {
        while put_batch(cluster, batches.next().unwrap(), count, bytes) {}
        matches!(&problems(cluster)[..], [only] if only["code"] == full_code).then_some(())
    });
    assert_eq!(kv(&cluster.http_addresses, &["delete", "--prefix", "k"]).0, 0);
    until_healthy(cluster);
}

#[test]
fn the_disk_quota_is_reported_before_puts_are_refused() {
    for (count, bytes) in [(1, 200_000), (100, 1024), (100, 1500)] {
        let cluster = one_node(&[("store_max_mib", json!(16))], &[]);
        assert_warned_before_full(&cluster, "disk", "`store_max_mib`", "store_full", count, bytes);
    }
}

#[test]
fn history_and_log_do_not_count_towards_the_disk_quota() {
    let cluster = one_node(&[("store_max_mib", json!(16))], &[]);
    for _ in 0..100 {
        until("a write", || put_batch(&cluster, 0, 1, 200_000).then_some(()));
        assert!(used_fraction(&cluster, "disk") < 0.1);
    }
}

#[test]
fn the_memory_quota_is_reported_before_puts_are_refused() {
    let cluster = one_node(&[], &["--memory-max-mib", "96"]);
    until("the quota to be declared", || gauge(&cluster, "max", "memory").is_finite().then_some(()));
    assert_warned_before_full(&cluster, "memory", "--memory-max-mib", "memory_full", 1, 200_000);
}

#[test]
fn sessions_are_reported_above_four_fifths_of_the_configured_limit() {
    let cluster = one_node(&[], &[]);
    expect_ok(&cluster, "PUT", "/config", json!({"sessions_max": 1024}));
    let open = |count| (0..count).for_each(|_| drop(expect_ok(&cluster, "POST", "/session", Value::Null)));
    open(800);
    until_healthy(&cluster);
    open(20);
    until_warned(&cluster, "sessions", "sessions_max");
    assert_eq!(kv(&cluster.http_addresses, &["doctor", "--accept", "near_limit,slow_disk"]).0, 0);
    expect_ok(&cluster, "PUT", "/config", json!({"sessions_max": 2048}));
    until_healthy(&cluster);
}

#[test]
fn connections_and_the_watches_that_hold_them_are_reported() {
    let cluster = one_node(&[("connections_max", json!(100))], &[]);
    let hold = |count, request: &str| {
        let connect = |_| {
            let mut stream = TcpStream::connect(&cluster.http_addresses[0]).expect("the node listens");
            write!(stream, "GET {request} HTTP/1.1\r\nhost: x\r\n\r\n").expect("all bytes are taken");
            stream.peek(&mut [0]).expect("an answer");
            stream
        };
        Vec::from_iter((0..count).map(connect))
    };
    let idle = hold(81, "/healthz");
    until_warned(&cluster, "connections", "GET /clients");
    drop(idle);
    until_healthy(&cluster);

    let mut watches = hold(60, "/watch?key=k");
    until_healthy(&cluster);
    watches.extend(hold(1, "/watch?key=k"));
    let finding = until_warned(&cluster, "http_watches", "connections_max");
    assert!(finding["detail"].to_string().contains("61 of 75"), "{finding}");
    drop(watches);
    until_healthy(&cluster);
}

#[test]
fn the_number_of_users_is_reported_without_those_of_etcd() {
    let cluster = one_node(&[], &[]);
    let admin = Client::admin(&cluster);
    // The doctor and the metrics are read without a token.
    admin.expect_ok("PUT", "/users", r#"{"enforce": false}"#);
    admin.expect_ok("POST", "/v3/auth/user/add", r#"{"name": "etcd", "options": {"no_password": true}}"#);
    let add = |number| drop(admin.user(&format!("u{number}"), "health"));
    (1..800).for_each(add);
    until_healthy(&cluster);
    add(800);
    until_warned(&cluster, "users", "kv user remove");
}

#[test]
fn the_reported_size_of_the_users_is_the_size_that_the_cluster_limits() {
    let cluster = one_node(&[], &[]);
    let admin = Client::admin(&cluster);
    admin.user("native", "write:prefix/");
    // The doctor and the metrics are read without a token.
    admin.expect_ok("PUT", "/users", r#"{"enforce": false}"#);
    for (path, body) in [
        ("role/add", json!({"name": "wide"})),
        ("role/grant", json!({"name": "wide", "perm": {"key": "YQ==", "range_end": "Yg=="}})),
        ("user/add", json!({"name": "with", "password": "secret"})),
        ("user/add", json!({"name": "without", "options": {"no_password": true}})),
        ("user/grant", json!({"user": "with", "role": "wide"})),
    ] {
        admin.expect_ok("POST", &format!("/v3/auth/{path}"), &body.to_string());
    }
    let grant = |letter: u8, bytes: usize| {
        let body = json!({"name": "wide", "perm": {"key": STANDARD.encode(vec![letter; bytes])}});
        admin.ask("POST", "/v3/auth/role/grant", &body.to_string()).status == 200
    };
    assert!((0..8).all(|letter| grant(letter, 100_000)));
    until_healthy(&cluster);
    assert!((8..10).all(|letter| grant(letter, 100_000)));
    until_warned(&cluster, "user_bytes", "roles");
    // A grant counts as its key and 8 bytes.
    let free = (gauge(&cluster, "max", "user_bytes") - gauge(&cluster, "used", "user_bytes")) as usize - 8;
    assert!(!grant(10, free + 1) && grant(10, free));
    assert!(problems(&cluster).iter().any(|it| it["detail"].to_string().contains("`user_bytes` is reached")));
}
