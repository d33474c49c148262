//! Tests that an idle node uses little memory, and returns freed memory to the system.

use paxos_harness::{Cluster, until};
use serde_json::json;

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn an_idle_node_returns_the_memory_of_deleted_values() {
    const VALUES: u64 = 60;
    let cluster = Cluster::started(1, &[]);
    let put = |key: &str, val: &str| until("a write", || cluster.put(0, key, val, None).filter(|it| it.status == 200));
    let mib = || cluster.memory_kib(0, "RssAnon") >> 10;
    put("small", "v");
    let empty = mib();
    (0..VALUES).for_each(|key| drop(put(&format!("k{key}"), &"x".repeat(1_000_000))));
    assert!(mib() > empty + VALUES / 2, "{} MiB, after {empty} MiB", mib());
    for key in 0..VALUES {
        until("a delete", || cluster.ask(0, "DELETE", &format!("/kvstore/k{key}"), None).filter(|it| it.status < 500));
    }
    until("a compaction", || {
        let revision = cluster.status(0)?["revision"].as_i64()?;
        put("small", "v");
        cluster.ask(0, "POST", "/compact", Some(json!({"revision": revision + 1}))).filter(|it| it.status == 200)
    });
    until("the memory to be returned", || (mib() < empty + VALUES / 3).then_some(()));
}

#[test]
fn a_node_takes_no_huge_pages() {
    let cluster = Cluster::started(1, &[]);
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.pid(0))).expect("the node runs");
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}
