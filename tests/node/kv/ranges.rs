//! Tests `kv` with keys that have empty values, with prefixes, and at earlier revisions.

use super::save_load::without_marks;
use crate::levels::until_ready;
use paxos_harness::{Cluster, kv};
use serde_json::{Value, json};

pub(super) fn one_node() -> Cluster {
    let cluster = Cluster::started(1, &[]);
    until_ready(&cluster, 0);
    cluster
}

/// Writes keys in one transaction, in which an empty value is a value. Returns the revision.
pub(super) fn put_all(cluster: &Cluster, entries: &[(&str, &str)]) -> String {
    let puts: Vec<Value> = entries.iter().map(|(key, val)| json!({"put": {"key": key, "val": val}})).collect();
    let answer = cluster.ask(0, "POST", "/txn?timeout_ms=60000", Some(json!({"success": puts}))).expect("an answer");
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.body["revision"].to_string()
}

/// Runs `kv`, which must succeed without a message, and returns its output.
pub(super) fn run_kv(cluster: &Cluster, arguments: &[&str]) -> String {
    let (status, out, err) = kv(&cluster.http_addresses, arguments);
    assert_eq!((status, err.as_str()), (0, ""), "{arguments:?}");
    out
}

fn entry(key: &str, val: &str, ver: u64) -> String {
    json!({"key": key, "val": val, "ver": ver}).to_string() + "\n"
}

#[test]
fn a_key_with_an_empty_value_is_listed_and_deleted() {
    let cluster = one_node();
    put_all(&cluster, &[("a", ""), ("logs/marker", ""), ("logs/text", "x"), ("logs0", "")]);
    assert_eq!(run_kv(&cluster, &["keys"]), "a\nlogs/marker\nlogs/text\nlogs0\n");
    for (options, keys) in [
        (&[][..], "logs/marker\nlogs/text\n"),
        (&["--limit=1"], "logs/marker\n"),
        (&["--limit=0"], ""),
        (&["--start=a"], "logs/marker\nlogs/text\n"),
        (&["--after=logs/marker"], "logs/text\n"),
        (&["--start=z"], ""),
    ] {
        assert_eq!(run_kv(&cluster, &[&["keys", "--prefix=logs/"], options].concat()), keys, "{options:?}");
    }
    assert_eq!(cluster.ask(0, "GET", "/kvstore/", None).expect("an answer").body, json!(["logs/text"]));
    run_kv(&cluster, &["delete", "logs/marker"]);
    assert_eq!(run_kv(&cluster, &["keys", "--prefix=logs/"]), "logs/text\n");
}

#[test]
fn a_listing_has_pages_also_if_its_keys_are_too_long_for_a_url() {
    let cluster = one_node();
    let keys: Vec<String> = (0..100).map(|number| format!("{number:03}{}", "k".repeat(5000))).collect();
    put_all(&cluster, &Vec::from_iter(keys.iter().map(|key| (key.as_str(), ""))));
    assert!(run_kv(&cluster, &["keys"]).lines().eq(&keys));
    assert!(run_kv(&cluster, &["keys", "--limit=40"]).lines().eq(&keys[..40]));
}

#[test]
fn get_reads_a_prefix_and_earlier_revisions() {
    let cluster = one_node();
    let before = &put_all(&cluster, &[("p/a", "old"), ("p/empty", ""), ("q", "other")]);
    let after = &put_all(&cluster, &[("p/a", "new"), ("p/ab", "later")]);
    let present = entry("p/a", "new", 2) + &entry("p/ab", "later", 1) + &entry("p/empty", "", 1);
    assert_eq!(without_marks(&run_kv(&cluster, &["get", "--prefix", "p/"])), present);
    assert_eq!(without_marks(&run_kv(&cluster, &["get", "p/", "--prefix", "--local"])), present);
    assert_eq!(without_marks(&run_kv(&cluster, &["get", "--all"])), present + &entry("q", "other", 1));
    let earlier = entry("p/a", "old", 1) + &entry("p/empty", "", 1);
    assert_eq!(without_marks(&run_kv(&cluster, &["get", "--prefix", "p/", "--revision", before])), earlier);
    assert_eq!(run_kv(&cluster, &["get", "p/a", "--revision", after]), entry("p/a", "new", 2));
    assert_eq!(run_kv(&cluster, &["get", "p/a", "--raw", "--revision", before]), "old");
    assert_eq!(run_kv(&cluster, &["get", "p/ab", "--revision", before]), entry("p/ab", "", 0));

    assert_eq!(kv(&cluster.http_addresses, &["get", "p/a", "--revision=1000"]).0, 2);
    assert_eq!(kv(&cluster.http_addresses, &["get", "--prefix=p/", "--raw"]).0, 2);
    run_kv(&cluster, &["compact", after]);
    assert_eq!(kv(&cluster.http_addresses, &["get", "p/a", "--revision", before]).0, 5);
}

#[test]
fn an_empty_prefix_deletes_nothing_without_all() {
    let cluster = one_node();
    put_all(&cluster, &[("p/a", "v"), ("p/empty", ""), ("p0", "v"), ("q/a", "v"), ("r", "v")]);
    for command in ["get", "delete"] {
        for empty in [&["--prefix", ""][..], &["--prefix="], &["--prefix"]] {
            let (status, _, err) = kv(&cluster.http_addresses, &[&[command], empty].concat());
            assert!(status == 2 && err.contains("--all"), "{command} {empty:?}: {status} {err}");
        }
    }
    for wrong in [&["r", "--all"][..], &["r", "--prefix", "p/"], &["--prefix=p/", "--ver=9"], &["", "--prefix"], &[]] {
        assert_eq!(kv(&cluster.http_addresses, &[&["delete"], wrong].concat()).0, 2, "{wrong:?}");
    }
    let deleted = |arguments: &[&str]| {
        let result: Value = serde_json::from_str(&run_kv(&cluster, arguments)).expect("JSON");
        result["deleted"].as_u64()
    };
    assert_eq!(deleted(&["delete", "--prefix", "p/"]), Some(2));
    assert_eq!(deleted(&["delete", "--prefix", "p/", "--all"]), Some(0));
    assert_eq!(deleted(&["delete", "q/", "--prefix"]), Some(1));
    assert_eq!(run_kv(&cluster, &["keys"]), "p0\nr\n");
    assert_eq!(deleted(&["delete", "--prefix", "", "--all"]), Some(2));
    assert_eq!(run_kv(&cluster, &["keys"]), "");
}
