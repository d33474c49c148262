//! Tests a cluster's automatic maintenance: it ends unused sessions and forgets deleted keys.
//! Neither may harm clients that write.

use paxos_harness::background::until_registered;
use paxos_harness::{Answer, Cluster, raw, until};
use serde_json::{Value, json};
use std::time::Duration;

fn size(cluster: &Cluster, node: usize, name: &str) -> u64 {
    until("a status", || cluster.status(node)?["sizes"][name].as_u64())
}

fn open_session(cluster: &Cluster) -> String {
    let answer = until("a session", || cluster.ask(0, "POST", "/session", None).filter(|answer| answer.status == 200));
    answer.body["session"].as_str().expect("the name of the session").to_owned()
}

fn put_in_session(cluster: &Cluster, session: &str, sequence: u64, key: &str) -> Answer {
    let request = format!(
        "PUT /kvstore/{key} HTTP/1.1\r\nhost: x\r\nconnection: close\r\npaxos-session: {session}\r\npaxos-sequence: {sequence}\r\n\
         content-length: 12\r\n\r\n{{\"val\": \"v\"}}"
    );
    raw(&cluster.http_addresses[1], request.as_bytes()).expect("an answer")
}

#[test]
fn a_session_that_is_not_used_ends_and_one_in_use_stays() {
    let cluster = Cluster::started(3, &[("session_timeout_ms", json!(1500))]);
    // Each node has opened its own session by then. Later ones are those of clients.
    until_registered(&cluster);
    until("the temporary sessions to end", || (size(&cluster, 0, "sessions") == 3).then_some(()));
    let unused = open_session(&cluster);
    let used = open_session(&cluster);
    assert_eq!(put_in_session(&cluster, &unused, 1, "u").status, 200);
    let mut sequence = 0;
    let mut use_it = || {
        sequence += 1;
        let answer = put_in_session(&cluster, &used, sequence, "k");
        assert_eq!((answer.status, answer.body["ver"].as_u64()), (200, Some(sequence)));
    };
    until("a session to end", || {
        use_it();
        (size(&cluster, 0, "sessions") == 4).then_some(())
    });
    // The used session outlives its timeout several times over.
    for _ in 0..150 {
        use_it();
        std::thread::park_timeout(Duration::from_millis(20));
    }
    let answer = put_in_session(&cluster, &unused, 2, "u");
    let why = answer.body["error"].as_str().unwrap_or_default();
    assert!(answer.status == 504 && why.contains("not open") && why.contains("unknown"), "{answer:?}");
    assert_eq!(cluster.get(2, "u").expect("an answer").body["ver"], 1, "the write was not done");
}

/// Reads the version of a key, writes the key with the next version, and returns the version
/// written.
///
/// All absent keys report one shared version, the floor, which rises when the cluster forgets
/// deleted keys. If it rises between the read and the write of an absent key, the write conflicts,
/// and this function starts over.
fn rewrite(cluster: &Cluster, node: usize, key: &str, val: &str) -> u64 {
    let read = until("a read", || cluster.get(node, key).filter(|answer| answer.status == 200)).body;
    let ver = read["ver"].as_u64().expect("a version") + 1;
    let answer = cluster.put(node, key, val, Some(ver)).expect("an answer");
    if answer.status == 409 && read["val"] == "" && answer.body["val"] == "" {
        return rewrite(cluster, node, key, val);
    }
    assert_eq!(answer.status, 200, "{key} at {ver}: {answer:?}");
    ver
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn deleted_keys_are_forgotten_and_no_old_write_comes_back() {
    const TOMBSTONES_MAX: u64 = 20;
    let mut cluster = Cluster::started(3, &[("tombstones_max", json!(TOMBSTONES_MAX))]);
    let mut alive = vec![0, 1, 2];
    for round in 0..2 {
        for number in 0..150 {
            let key = format!("{round}-{number}");
            let node = alive[number % alive.len()];
            let ver = rewrite(&cluster, node, &key, "v");
            assert_eq!(rewrite(&cluster, node, &key, ""), ver + 1);
        }
        for node in &alive {
            until("few deleted keys", || (size(&cluster, *node, "tombstones") <= TOMBSTONES_MAX).then_some(()));
        }
        for number in 0..150 {
            let answer = cluster.put(alive[0], &format!("{round}-{number}"), "old", Some(1)).expect("an answer");
            assert!(answer.status == 409 && answer.body["val"] == "", "{answer:?}");
        }
        if round == 0 {
            // The next leader continues the work.
            let leader = cluster.leader(0);
            cluster.kill(leader);
            alive.retain(|node| *node != leader);
            let first = alive[0];
            until("another leader", || cluster.put(first, "beside", "x", None).filter(|answer| answer.status == 200));
        }
    }
    let node = alive[0];
    assert!(cluster.get(node, "never").expect("an answer").body["ver"].as_u64() > Some(0), "the floor rose");
    let metrics = cluster.ask(node, "GET", "/metrics", None).expect("an answer");
    let Value::String(text) = metrics.body else { panic!("text") };
    assert!(text.lines().any(|line| line.starts_with(&format!("paxos_tombstones{{node=\"{node}\"}} "))), "{text}");
}

#[test]
fn the_leader_stops_proposing_to_collect_tombstones_that_cannot_be_collected() {
    const LAST: u64 = (1 << 53) - 1;
    let cluster = Cluster::started(3, &[("tombstones_max", json!(5)), ("session_timeout_ms", json!(500))]);
    for number in 0..20 {
        let key = format!("{number}");
        until("a write", || cluster.put(0, &key, "", Some(LAST)).filter(|answer| matches!(answer.status, 200 | 409)));
    }
    assert_eq!(size(&cluster, 0, "tombstones"), 20, "a floor so high would leave no version above it");
    // The leader tries once or twice, and then leaves the log alone.
    let decided = || until("a status", || cluster.status(0)?["decided"].as_u64());
    let mut before = decided();
    until("quiet", || {
        std::thread::park_timeout(Duration::from_millis(2500));
        let now = decided();
        (std::mem::replace(&mut before, now) == now).then_some(())
    });
    assert_eq!(cluster.get(0, "never").expect("an answer").body["ver"], 0);
}

#[test]
fn new_tombstones_are_collected_although_the_total_count_is_unchanged() {
    /// The floor cannot rise to this version, since it is above half of the highest one.
    const HIGH: u64 = 1 << 52;
    let cluster = Cluster::started(3, &[("tombstones_max", json!(5))]);
    let restore = |entries: &[(&str, &str, u64)]| {
        let entries: Vec<Value> =
            entries.iter().map(|(key, val, ver)| json!({"key": key, "val": val, "ver": ver})).collect();
        let body = json!({"entries": entries});
        let answer = until("a write", || {
            cluster.ask(0, "POST", "/restore", Some(body.clone())).filter(|answer| answer.status == 200)
        });
        assert_eq!(answer.body["restored"], entries.len(), "{answer:?}");
    };
    let names: Vec<String> = (0..20).map(|number| number.to_string()).collect();
    restore(&names.iter().map(|name| (name.as_str(), "", HIGH)).collect::<Vec<_>>());
    let decided = || until("a status", || cluster.status(0)?["decided"].as_u64());
    let mut before = decided();
    until("quiet", || {
        std::thread::park_timeout(Duration::from_millis(2500));
        let now = decided();
        (std::mem::replace(&mut before, now) == now).then_some(())
    });
    assert_eq!(size(&cluster, 0, "tombstones"), 20, "none of them can be forgotten");
    // There are again 20 deleted keys, and two of them are new.
    restore(&[("0", "v", HIGH + 1), ("1", "v", HIGH + 1), ("low", "", 1), ("lower", "", 2)]);
    until("the deleted keys to be forgotten", || (size(&cluster, 0, "tombstones") == 18).then_some(()));
    assert_eq!(cluster.get(0, "never").expect("an answer").body["ver"], 2, "the floor");
}
