//! Tests what nodes do automatically at feature level 2: they expire leases, free history on a full
//! disk, forget idempotency keys, and skip ahead to higher revisions in a recovery.

#![allow(clippy::disallowed_methods, reason = "leases take real time")]

use super::released::send;
use crate::levels::until_ready;
use paxos_harness::{Cluster, program, programs, text, until};
use paxos_runtime::storage::disk;
use paxos_runtime::storage::identity::KEY_VALUE_FORMAT;
use paxos_store::Mvcc;
use serde_json::{Value, json};
use std::process::Command;
use std::time::{Duration, Instant};

/// Repeats a request until it is done, and returns the answer.
pub(super) fn retry_until_ok(cluster: &Cluster, node: usize, method: &str, path: &str, body: Option<Value>) -> Value {
    until(path, || cluster.ask(node, method, path, body.clone()).filter(|answer| answer.status == 200)).body
}

fn until_deleted(cluster: &Cluster, node: usize, key: &str) {
    until("the key to go with its lease", || (cluster.get(node, key)?.body["val"] == "").then_some(()));
}

#[test]
fn a_lease_ends_after_its_leader_was_killed_and_the_traces_replay() {
    let traces = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = Cluster::new(3, &[("snapshot_every", json!(4)), ("tail", json!(0))]);
    let arguments = ["--trace", traces.path().to_str().expect("the path is text")];
    (0..3).for_each(|node| cluster.start_with(node, &arguments));
    (0..3).for_each(|node| until_ready(&cluster, node));
    let leader = cluster.leader(0);
    let other = (leader + 1) % 3;
    let put = json!({"put": {"key": "a", "val": "1"}});
    retry_until_ok(&cluster, other, "POST", "/txn", Some(json!({"success": [{"txn": {"success": [put]}}]})));
    let sent = Instant::now();
    retry_until_ok(&cluster, other, "PUT", "/kvstore/k?ttl=2", Some(json!({"val": "v"})));
    cluster.kill(leader);
    until_deleted(&cluster, other, "k");
    assert!(sent.elapsed() >= Duration::from_secs(2), "{:?}", sent.elapsed());

    // The killed node gets a snapshot with history.
    (0..12).for_each(|_| drop(retry_until_ok(&cluster, other, "PUT", "/kvstore/a", Some(json!({"val": "2"})))));
    cluster.start_with(leader, &arguments);
    until_ready(&cluster, leader);
    assert_eq!(retry_until_ok(&cluster, leader, "GET", "/range?key=a&revision=2", None)["records"][0]["val"], "1");
    (0..3).for_each(|node| assert!(cluster.terminate(node).success()));
    let replay =
        Command::new(programs::check()).current_dir(&cluster.directory).arg("replay").arg(traces.path()).output();
    let replay = replay.expect("check runs");
    assert!(replay.status.success(), "{}{}", text(&replay.stdout), text(&replay.stderr));
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn an_outage_does_not_count_against_a_lease_while_the_leader_has_not_noticed_it() {
    let cluster = Cluster::started(3, &[("election_timeout_ms", json!([5000, 6000]))]);
    let leader = cluster.leader(0);
    let others = [1, 2].map(|offset| (leader + offset) % 3);
    retry_until_ok(&cluster, leader, "POST", "/leases", Some(json!({"id": 7, "ttl": 600})));
    let remaining =
        || retry_until_ok(&cluster, leader, "GET", "/leases/7?consistency=local", None)["remaining"].as_i64().unwrap();
    until("the timer to run", || (remaining() < 600).then_some(()));
    others.iter().for_each(|node| cluster.hang(*node));
    let before = remaining();
    assert_ne!(cluster.ask(leader, "GET", "/leases/7?timeout_ms=3500", None).map(|answer| answer.status), Some(200));
    assert!(remaining() >= before - 1, "{} of {before} s are left", remaining());
    others.iter().for_each(|node| cluster.signal(*node, "CONT"));
    until("the timer to run again", || (remaining() < before - 1).then_some(()));
}

#[test]
fn a_full_store_renews_expires_and_deletes_and_frees_its_history() {
    let cluster = Cluster::started(1, &[("store_max_mib", json!(8)), ("snapshot_every", json!(16))]);
    let kept = retry_until_ok(&cluster, 0, "POST", "/leases", Some(json!({"ttl": 600})))["lease"].clone();
    let value = "v".repeat(200_000);
    let is_refused = |number: &usize| {
        let answer =
            until("an outcome", || cluster.put(0, &format!("k{number}"), &value, None).filter(|it| it.status != 504));
        answer.body["code"] == "store_full"
    };
    retry_until_ok(&cluster, 0, "PUT", "/kvstore/leased?ttl=2", Some(json!({"val": "v"})));
    (0..100).find(is_refused).expect("the store gets full");
    retry_until_ok(&cluster, 0, "PUT", &format!("/leases/{kept}"), None);
    until_deleted(&cluster, 0, "leased");
    retry_until_ok(&cluster, 0, "POST", "/txn", Some(json!({"success": [{"delete": {"prefix": "k"}}]})));
    // All these fit only if the history of the deleted keys is gone, and their own as well.
    for _ in 0..40 {
        retry_until_ok(&cluster, 0, "PUT", "/kvstore/again", Some(json!({"val": value})));
    }
    assert_eq!(cluster.ask(0, "GET", "/range?key=k0&revision=3", None).expect("an answer").status, 410);
}

#[test]
fn an_idempotency_key_is_forgotten_after_the_session_timeout() {
    let cluster = Cluster::started(1, &[("session_timeout_ms", json!(500))]);
    until_ready(&cluster, 0);
    let write =
        json!({"method": "PUT", "path": "/kvstore/k", "headers": {"idempotency-key": "i"}, "body": r#"{"val": "v"}"#});
    let sent = Instant::now();
    until("the write to be done again", || (send(&cluster, 0, &write).body["ver"] == 2).then_some(()));
    assert!(sent.elapsed() >= Duration::from_millis(500), "{:?}", sent.elapsed());
}

#[test]
fn a_recovered_cluster_has_higher_revisions() {
    let mut cluster = Cluster::started(1, &[]);
    retry_until_ok(&cluster, 0, "PUT", "/kvstore/k?ttl=600", Some(json!({"val": "v"})));
    // With this vote the node saves that the write before is decided.
    retry_until_ok(&cluster, 0, "POST", "/leases", Some(json!({"ttl": 700})));
    cluster.kill(0);
    let printed = Command::new(program("logcat")).arg("--words").arg(cluster.data(0)).output().expect("logcat runs");
    let printed = text(&printed.stdout);
    assert!(
        printed.contains(r#"put "k"="v""#)
            && printed.lines().any(|line| line.contains("grant ") && line.contains(" for 700 s")),
        "{printed}"
    );

    let made = cluster.node(&["recover", "config.json", "0", "--into", "new", "--accept-lost-writes"]);
    assert!(made.status.success(), "{}", text(&made.stderr));
    let (identity, stored) = disk::peek_of::<Mvcc>(&cluster.directory.path().join("new")).expect("a store");
    let store = &stored.expect("it is saved").snapshot.machine;
    assert!(identity.format == KEY_VALUE_FORMAT && store.revision() > 1 << 30 && store.compacted() == store.revision());
    let record = store.get(&"k".into());
    assert!(*record.value == *b"v" && store.lease(record.lease).is_some(), "{record:?}");
}

#[test]
fn a_small_store_compacts_before_its_history_fills_it() {
    let cluster = Cluster::started(1, &[("store_max_mib", json!(48)), ("snapshot_every", json!(8))]);
    let value = "v".repeat(200_000);
    // That is 85 % of the store.
    (0..210).for_each(|_| drop(retry_until_ok(&cluster, 0, "PUT", "/kvstore/k", Some(json!({"val": value})))));
    until("a compaction", || cluster.status(0)?["compacted"].as_i64().filter(|compacted| *compacted > 0));
}

#[test]
fn reusing_a_sequence_number_for_another_kind_of_request_is_a_client_error() {
    let cluster = Cluster::started(1, &[]);
    let headers = json!({"paxos-session": retry_until_ok(&cluster, 0, "POST", "/session", None)["session"], "paxos-sequence": "1"});
    let status = |path, body| {
        send(&cluster, 0, &json!({"method": "POST", "path": path, "headers": headers, "body": body})).status
    };
    assert_eq!([status("/kvstore/k", r#"{"val": "v"}"#), status("/leases", r#"{"ttl": 9}"#)], [200, 422]);
}
