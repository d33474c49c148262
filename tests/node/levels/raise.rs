//! Tests that keys, users, sessions and idempotency keys survive the upgrade from feature level 1.

use super::released::send;
use crate::access::users::Client;
use crate::levels::{start_registered_cluster, until_ready};
use paxos_harness::{Cluster, until};
use serde_json::json;
use std::sync::atomic::{AtomicU64, Ordering};

#[test]
fn a_write_from_before_an_upgrade_is_not_applied_again_after_it() {
    let cluster = Cluster::started(1, &[("initial_feature_level", json!(1))]);
    assert_eq!(Client::anonymous(&cluster).write_once("open", "v"), 1);
    let admin = Client::admin(&cluster);
    let shop = admin.user("shop", "write:");
    let other = admin.user("other", "write:");
    assert_eq!(shop.write_once("key", "v"), 2);
    let session = shop.expect_ok("POST", "/session", "");
    let in_session =
        |client: &Client<'_>| client.send_first_in_session(&session, "PUT", "/kvstore/a", r#"{"val": "secret"}"#);
    let first = in_session(&shop);
    assert_eq!(first.status, 200);
    for (path, body) in [("/users", r#"{"enforce": false}"#), ("/users/shop", r#"{"token": "add"}"#)] {
        assert_eq!(admin.ask("PUT", path, body).body["code"], "level_too_low");
    }
    assert_eq!(shop.ask("PUT", "/kvstore/k?ttl=60", r#"{"val": "v"}"#).body["code"], "level_too_low");

    assert_eq!(admin.expect_ok("POST", "/upgrade", ""), json!({"level": 5}));
    assert_eq!([shop.write_once("open", "v"), shop.write_once("key", "v"), other.write_once("key", "v")], [1, 2, 3]);
    let reused = shop.ask_with("PUT", "/kvstore/k", json!({"idempotency-key": "key"}), r#"{"val": "w"}"#);
    assert_eq!(reused.status, 422);
    assert_eq!(in_session(&shop), first);
    assert_eq!(in_session(&other).body["code"], "session_lost");
    let headers = json!({"paxos-session": session["session"], "paxos-sequence": "2"});
    let next = || shop.ask_with("PUT", "/kvstore/a", headers.clone(), r#"{"val": "next"}"#).body["ver"].clone();
    assert_eq!([next(), next()], [2, 2]);
    assert_eq!(shop.expect_ok("GET", "/kvstore/", ""), json!(["a", "k"]));
    assert_eq!(Client::anonymous(&cluster).ask("GET", "/kvstore/a", "").status, 401);
}

/// Each writer sends each of its writes to all nodes, so its key's version counts them.
#[test]
fn writes_during_an_upgrade_are_applied_once() {
    let cluster = start_registered_cluster(&[("initial_feature_level", json!(1))]);
    let done = |node, method: &str, path: &str, headers, body: &str| {
        let exchange = json!({"method": method, "path": path, "headers": headers, "body": body});
        until(path, || Some(send(&cluster, node, &exchange)).filter(|answer| answer.status < 500))
    };
    let writes = AtomicU64::new(0);
    let write = |key: &str, headers: &dyn Fn(u64) -> serde_json::Value| {
        let mut after_raise = 0;
        for number in 1.. {
            std::thread::scope(|scope| {
                for node in 0..3 {
                    let headers = headers(number);
                    scope.spawn(move || {
                        let answer = done(node, "PUT", &format!("/kvstore/{key}"), headers, r#"{"val": "v"}"#);
                        assert_eq!(answer.body, json!({"key": key, "val": "v", "ver": number}), "node {node}");
                    });
                }
            });
            writes.fetch_add(1, Ordering::Relaxed);
            after_raise += u64::from(cluster.status(0).is_some_and(|status| status["level"]["present"] == 5));
            if after_raise == 3 {
                break;
            }
        }
    };
    let session = done(0, "POST", "/session", json!({}), "").body["session"].clone();
    std::thread::scope(|scope| {
        scope.spawn(|| write("a", &|number| json!({"paxos-session": session, "paxos-sequence": number.to_string()})));
        scope.spawn(|| write("b", &|number| json!({"idempotency-key": number.to_string()})));
        until("some writes", || (writes.load(Ordering::Relaxed) >= 6).then_some(()));
        assert_eq!(done(1, "POST", "/upgrade", json!({}), "").body, json!({"level": 5}));
    });
}

#[test]
#[ignore = "a load test: `.ci/run slow`"]
fn an_upgrade_with_a_million_keys_causes_no_election() {
    const KEYS: u64 = 1_000_000;
    const BATCH: u64 = 32;
    let cluster = start_registered_cluster(&[("initial_feature_level", json!(1)), ("snapshot_every", json!(256))]);
    let leader = cluster.leader(0);
    let done = |method: &str, path: &str, body: serde_json::Value| {
        let body = Some(body).filter(|body| !body.is_null());
        until(path, || cluster.ask(leader, method, path, body.clone()).filter(|answer| answer.status == 200)).body
    };
    let filled = AtomicU64::new(0);
    let fill = || {
        let batches = std::iter::repeat_with(|| filled.fetch_add(BATCH, Ordering::Relaxed));
        for first in batches.take_while(|first| *first < KEYS) {
            let entry = |key| json!({"key": format!("k{key:08}"), "val": format!("{key:032}"), "ver": 1});
            done("POST", "/restore", json!({"entries": (first..first + BATCH).map(entry).collect::<Vec<_>>()}));
        }
    };
    std::thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(fill))));
    (0..3).for_each(|node| until_ready(&cluster, node));

    let ballots = || (0..3).map(|node| cluster.status(node).expect("a status")["ballot"].clone()).collect::<Vec<_>>();
    let before = ballots();
    let writes = AtomicU64::new(0);
    let end = AtomicU64::new(u64::MAX);
    let write = || {
        let numbers = std::iter::repeat_with(|| writes.fetch_add(1, Ordering::Relaxed));
        for number in numbers.take_while(|number| *number < end.load(Ordering::Relaxed).min(KEYS)) {
            done("PUT", &format!("/kvstore/k{:08}", number * 7919 % KEYS), json!({"val": "new"}));
        }
    };
    std::thread::scope(|scope| {
        (0..4).for_each(|_| drop(scope.spawn(write)));
        until("some writes", || (writes.load(Ordering::Relaxed) > 100).then_some(()));
        assert_eq!(done("POST", "/upgrade", json!(null)), json!({"level": 5}));
        // Each node saves several snapshots of the new level meanwhile.
        end.store(writes.load(Ordering::Relaxed) + 4000, Ordering::Relaxed);
    });
    assert_eq!(ballots(), before);
    assert_eq!(done("GET", "/range?prefix=k&count_only=true", json!(null))["count"], KEYS);
}
