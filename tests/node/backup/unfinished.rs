//! Tests that a cluster serves no client while a restore is unfinished, and that `kv` does not
//! begin a restore that cannot succeed.

use super::whole::{Caller, backup_path, create_first_admin, start_alone};
use paxos_harness::{Cluster, program, send_signal, text, until};
use serde_json::{Value, json};
use std::process::{Command, Stdio};

#[test]
fn an_unfinished_restore_serves_nobody_until_it_is_resumed() {
    let from = start_alone();
    let mut to = start_alone();
    let down = to.address();
    let source = Caller::new(&from, "");
    let target = Caller::new(&to, "");
    source.expect_ok("PUT", "/kvstore/a", json!({"val": "old"}));
    source.expect_ok("PUT", "/kvstore/b", json!({"val": "old"}));
    let lines = source.backup();
    let file = backup_path(&from);
    target.expect_ok("POST", "/restore", json!({"begin": {"revision": lines[1]["revision"]}}));
    target.expect_ok("POST", "/restore", json!({"records": [lines[2]]}));
    for (method, path, body) in [
        ("GET", "/readyz", Value::Null),
        ("GET", "/kvstore/a", Value::Null),
        ("GET", "/kvstore/b?consistency=local", Value::Null),
        ("GET", "/kvstore/", Value::Null),
        ("GET", "/range?prefix=", Value::Null),
        ("GET", "/watch?prefix=", Value::Null),
        ("GET", "/backup?format=2", Value::Null),
        ("PUT", "/kvstore/b", json!({"val": "new"})),
        ("POST", "/leases", json!({"ttl": 5})),
        ("POST", "/v3/kv/range", json!({"key": "YQ=="})),
    ] {
        let answer = target.ask(method, path, body);
        assert!(answer.status == 503 && answer.body.to_string().contains("kv restore --resume"), "{path}: {answer:?}");
    }
    assert!(target.kv(&["restore", &file], 1).contains("kv restore --resume"));
    // With several endpoints, other commands look for a node that is ready.
    let (status, _, output) = paxos_harness::kv(&[down, to.http_addresses[0].clone()], &["restore", "--resume", &file]);
    assert_eq!(status, 0, "{output}");
    target.expect_ok("GET", "/readyz", Value::Null);
    assert_eq!(target.expect_ok("GET", "/kvstore/b", Value::Null)["val"], "old");

    // The second time, the revision rises only by the time that has passed.
    let again = start_alone();
    let lines = target.backup();
    let file = backup_path(&to);
    assert!(target.kv(&["restore", "--resume", &file], 1).contains("no restore of this data was begun"));
    let target = Caller::new(&again, "");
    target.expect_ok("POST", "/restore", json!({"begin": {"revision": lines[1]["revision"]}}));
    target.expect_ok("POST", "/restore", json!({"records": [lines[2]]}));
    target.kv(&["restore", "--resume", &file], 0);
    assert_eq!(target.expect_ok("GET", "/kvstore/b", Value::Null)["val"], "old");
}

/// Returns a cluster whose backup file has 12 MiB.
fn cluster_with_large_backup() -> Cluster {
    let from = start_alone();
    for key in 0..48 {
        Caller::new(&from, "").expect_ok("PUT", &format!("/kvstore/{key}"), json!({"val": "v".repeat(256 << 10)}));
    }
    Caller::new(&from, "").kv(&["backup", &backup_path(&from)], 0);
    from
}

#[test]
fn an_interrupted_restore_prints_the_command_that_resumes_it() {
    let from = cluster_with_large_backup();
    // Retry, because the restore may finish before the signal arrives.
    let output = until("an interruption", || {
        let to = start_alone();
        let mut kv = Command::new(program("kv"));
        kv.arg(format!("--endpoint=http://{}", to.http_addresses[0])).args(["restore", &backup_path(&from)]);
        let mut kv = kv.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("kv runs");
        until("its beginning", || (to.status(0)?["restoring"] == true || kv.try_wait().ok()?.is_some()).then_some(()));
        if kv.try_wait().ok()?.is_none() {
            send_signal(&kv, "TERM");
        }
        Some(text(&kv.wait_with_output().ok()?.stderr)).filter(|output| !output.is_empty())
    });
    assert!(
        output.contains("interrupted")
            && output.contains("--endpoint")
            && output.contains(&format!(" restore --resume {}", backup_path(&from))),
        "{output}"
    );
}

#[test]
fn a_restore_says_what_its_target_lacks_before_it_writes() {
    let from = cluster_with_large_backup();
    let small = Cluster::started(1, &[("store_max_mib", json!(8))]);
    until("a leader", || small.ask(0, "GET", "/readyz", None).filter(|answer| answer.status == 200));
    let output = Caller::new(&small, "").kv(&["restore", &backup_path(&from)], 1);
    assert!(output.contains("nothing was written") && output.contains("store_max_mib"), "{output}");
    assert_eq!(Caller::new(&small, "").expect_ok("GET", "/status", Value::Null)["revision"], 1);

    let with_users = start_alone();
    let to = start_alone();
    Caller::new(&with_users, &create_first_admin(&with_users, &[])).backup();
    let admin = create_first_admin(&to, &[]);
    let writer = Caller::new(&to, &admin).add_user("writer", "write:");
    let output = Caller::new(&to, &writer).kv(&["restore", &backup_path(&with_users)], 1);
    assert!(output.contains("nothing was written") && output.contains("administrator"), "{output}");
    Caller::new(&to, &admin).expect_ok("GET", "/readyz", Value::Null);
}
