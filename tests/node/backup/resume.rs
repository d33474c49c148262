//! Tests that `kv restore --resume` continues an interrupted restore, and never overwrites a
//! client's write.

use super::whole::{Caller, backup_path, create_first_admin, start_alone};
use paxos_harness::Cluster;
use serde_json::{Value, json};

fn put(cluster: &Cluster, key: &str, val: &str) {
    Caller::new(cluster, "").expect_ok("PUT", &format!("/kvstore/{key}"), json!({"val": val}));
}

/// Writes a key in the only way that an unfinished restore allows.
fn restore_entry(cluster: &Cluster, key: &str, val: &str, ver: u64) {
    Caller::new(cluster, "").expect_ok("POST", "/restore", json!({"entries": [{"key": key, "val": val, "ver": ver}]}));
}

/// Returns a cluster whose keys `a` and `b` have version 5, and the lines of its backup.
fn cluster_with_backup(format: u64) -> (Cluster, Vec<Value>) {
    let from = start_alone();
    for key in ["a", "b"] {
        Caller::new(&from, "").expect_ok("PUT", &format!("/kvstore/{key}"), json!({"val": "old", "ver": 5}));
    }
    let lines = super::whole::save_backup(&from, format);
    (from, lines)
}

/// Returns a cluster in which the restore of `lines` was interrupted after the key `a`.
fn cluster_with_interrupted_restore(lines: &[Value]) -> Cluster {
    let to = start_alone();
    let revision = lines[1]["revision"].as_i64();
    Caller::new(&to, "").expect_ok("POST", "/restore", json!({"begin": {"revision": revision.unwrap_or(0)}}));
    let part = if revision.is_some() { json!({"records": [lines[2]]}) } else { json!({"entries": [lines[1]]}) };
    Caller::new(&to, "").expect_ok("POST", "/restore", part);
    to
}

/// Runs `kv restore --resume`. Asserts that it exits with `status`, and changes neither the data
/// nor the revision. Returns its standard error.
fn assert_changes_nothing(caller: &Caller, file: &str, status: i32) -> String {
    let state = || {
        let text = caller.download("/backup?format=2&unfinished=true");
        let lines = Vec::from_iter(text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")));
        (lines[0]["floor"].clone(), lines[1..lines.len() - 1].to_vec())
    };
    let before = state();
    let output = caller.kv(&["restore", "--resume", file], status);
    assert_eq!(state(), before);
    output
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_resume_is_refused_once_a_client_has_written() {
    for format in [1, 2] {
        let (from, lines) = cluster_with_backup(format);
        let refused = |to: &Cluster, key: &str| {
            let output = assert_changes_nothing(&Caller::new(to, ""), &backup_path(&from), 1);
            assert!(output.contains(&format!("key \"{key}\" differs from the backup")), "{output}");
        };
        let never_begun = start_alone();
        put(&never_begun, "other", "new");
        refused(&never_begun, "other");

        let used_meanwhile = cluster_with_interrupted_restore(&lines);
        for (val, ver) in [("new", 1), ("", 2)] {
            restore_entry(&used_meanwhile, "b", val, ver);
            refused(&used_meanwhile, "b");
        }

        let unused = cluster_with_interrupted_restore(&lines);
        Caller::new(&unused, "").kv(&["restore", "--resume", &backup_path(&from)], 0);
        assert_eq!(Caller::new(&unused, "").expect_ok("GET", "/kvstore/b", Value::Null)["val"], "old");
        put(&unused, "c", "new");
        refused(&unused, "c");
    }
}

#[test]
fn a_resume_with_another_backup_is_refused() {
    let (from, lines) = cluster_with_backup(2);
    let to = cluster_with_interrupted_restore(&lines);
    put(&from, "a", "later");
    Caller::new(&from, "").backup();
    assert_changes_nothing(&Caller::new(&to, ""), &backup_path(&from), 1);
}

#[test]
fn a_resume_brings_back_no_key_whose_tombstone_was_collected() {
    let (from, lines) = cluster_with_backup(2);
    let to = cluster_with_interrupted_restore(&lines);
    // This is all that remains of a client's put and delete of `b`.
    Caller::new(&to, "").expect_ok("POST", "/restore", json!({"floor": 2}));
    assert_changes_nothing(&Caller::new(&to, ""), &backup_path(&from), 1);
}

#[test]
fn a_resume_of_a_complete_restore_brings_back_no_user_and_no_setting() {
    let from = start_alone();
    let to = start_alone();
    let token = create_first_admin(&from, &[]);
    Caller::new(&from, &token).add_user("former", "write:");
    Caller::new(&from, &token).expect_ok("PUT", "/kvstore/a", json!({"val": "old"}));
    Caller::new(&from, &token).backup();
    Caller::new(&to, "").kv(&["restore", &backup_path(&from)], 0);
    let admin = Caller::new(&to, &token);
    admin.expect_ok("DELETE", "/users/former", Value::Null);
    admin.expect_ok("PUT", "/config", json!({"window": 7}));
    assert_changes_nothing(&admin, &backup_path(&from), 0);
    // Now no token of the backup is left that would show the restore to be complete.
    let rotated = admin.expect_ok("PUT", "/users/admin", json!({"rights": ["admin"], "token": "new"}));
    let admin = Caller::new(&to, rotated["token"].as_str().unwrap());
    assert_changes_nothing(&admin, &backup_path(&from), 0);
    Caller::new(&from, &token).expect_ok("PUT", "/kvstore/b", json!({"val": "only in a later backup"}));
    Caller::new(&from, &token).backup();
    assert_changes_nothing(&admin, &backup_path(&from), 1);
}

#[test]
fn a_resume_is_refused_by_the_cluster_from_which_the_backup_was_taken() {
    let (from, _) = cluster_with_backup(2);
    let output = assert_changes_nothing(&Caller::new(&from, ""), &backup_path(&from), 1);
    assert!(output.contains("no restore of this data was begun"), "{output}");
}

#[test]
fn a_backup_without_keys_is_not_resumed_in_its_source_or_mistaken_for_another() {
    let from = start_alone();
    let to = start_alone();
    Caller::new(&from, "").backup();
    assert_changes_nothing(&Caller::new(&from, ""), &backup_path(&from), 1);
    Caller::new(&to, "").kv(&["restore", &backup_path(&from)], 0);
    Caller::new(&from, &create_first_admin(&from, &[])).backup();
    let output = assert_changes_nothing(&Caller::new(&to, ""), &backup_path(&from), 0);
    assert!(output.contains("another backup") && output.contains("open to everybody"), "{output}");
}

#[test]
fn a_collected_tombstone_does_not_make_a_restore_of_format_1_unfinished() {
    let (from, _) = cluster_with_backup(1);
    put(&from, "b", "");
    let to = cluster_with_interrupted_restore(&super::whole::save_backup(&from, 1));
    for part in [json!({"floor": 6}), json!({"end": {"users": [], "enforced": false}})] {
        Caller::new(&to, "").expect_ok("POST", "/restore", part);
    }
    assert_changes_nothing(&Caller::new(&to, ""), &backup_path(&from), 0);
}

#[test]
fn a_restore_is_unfinished_until_its_end_and_then_a_resume_compacts_nothing() {
    for format in [1, 2] {
        let (from, lines) = cluster_with_backup(format);
        let to = cluster_with_interrupted_restore(&lines);
        let caller = Caller::new(&to, "");
        assert_eq!(caller.expect_ok("GET", "/restore/status", Value::Null), json!({"unfinished": true}));
        caller.kv(&["restore", "--resume", &backup_path(&from)], 0);
        assert_eq!(caller.expect_ok("GET", "/restore/status", Value::Null), json!({"unfinished": false}));
        assert_changes_nothing(&caller, &backup_path(&from), 0);
    }
}

#[test]
fn records_that_are_sent_directly_replace_no_key_and_no_tombstone() {
    let (_from, lines) = cluster_with_backup(2);
    let to = cluster_with_interrupted_restore(&lines);
    for (val, ver) in [("new", 1), ("", 2)] {
        restore_entry(&to, "b", val, ver);
        let refused = Caller::new(&to, "").ask("POST", "/restore", json!({"records": [lines[3]]}));
        assert_eq!((refused.status, refused.body), (409, json!({"key": "b", "val": val, "ver": ver})));
    }
}
