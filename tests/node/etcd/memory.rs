//! Tests which data a node keeps in memory, and when it frees the data. `tests/etcd/small_hosts.py`
//! tests large stores.

use super::grpc::{Client, PUT, RANGE, message};
use crate::levels::until_ready;
use paxos_harness::{Cluster, program, until};
use serde_json::{Value, json};
use std::process::Command;

fn start_member(flags: &[&str]) -> (Cluster, Client) {
    let mut cluster = Cluster::new(1, &[]);
    let mut command = Command::new(program("paxos-etcd"));
    let peers = cluster.address();
    let clients = cluster.http_addresses[0].clone();
    command.args(["listen", "initial-advertise"].map(|it| format!("--{it}-peer-urls=http://{peers}")));
    command.args(["listen", "advertise"].map(|it| format!("--{it}-client-urls=http://{clients}")));
    command.arg(format!("--initial-cluster=default=http://{peers}")).current_dir(cluster.directory.path());
    cluster.start_as(0, command.args(flags));
    until_ready(&cluster, 0);
    (cluster, Client::at(&clients))
}

/// Adds `mib` MiB to the history by rewriting one key, and returns the last revision.
fn rewrite(client: &Client, mib: usize) -> i64 {
    for _ in 0..4 * mib {
        until("a value to be taken", || client.call(PUT, message().with(1, "busy").with(2, vec![0; 256 << 10])).ok());
    }
    client.put("busy", "")
}

fn retention_finding(cluster: &Cluster) -> Option<Value> {
    let diagnosis = cluster.ask(0, "GET", "/diagnosis", None)?.body;
    diagnosis["findings"].as_array()?.iter().find(|it| it["code"] == "retention_not_kept").cloned()
}

#[test]
fn a_retention_is_kept_while_it_fits_and_its_loss_is_reported() {
    for (flag, value, fitting_mib) in [("--quota-backend-bytes", "16000000", 10), ("--memory-max-mib", "96", 30)] {
        let (cluster, client) = start_member(&["--auto-compaction-retention=10h", flag, value]);
        let is_readable = |revision| client.call(RANGE, message().with(1, "busy").with_number(4, revision)).is_ok();
        let first = client.put("busy", "first");
        rewrite(&client, fitting_mib);
        // The node looks at its history several times before this lease ends.
        client.call("/etcdserverpb.Lease/LeaseGrant", message().with_number(1, 2).with_number(2, 7)).unwrap();
        client.call(PUT, message().with(1, "clock").with_number(3, 7)).unwrap();
        until("the lease to end", || client.keys("clock").is_empty().then_some(()));
        assert!(is_readable(first) && retention_finding(&cluster).is_none(), "{flag}");

        let last = rewrite(&client, fitting_mib * 2 / 3);
        let finding = until("the finding", || retention_finding(&cluster));
        assert!(finding["remedy"].to_string().contains(flag), "{finding}");
        assert!(!is_readable(first) && is_readable(last - 4), "only the oldest revisions go: {flag}");
        until("the warning", || std::fs::read_to_string(cluster.log(0)).ok()?.find("the retention is not kept"));
    }
}

#[test]
fn an_idle_node_drops_the_compacted_values_from_its_log() {
    let (cluster, client) = start_member(&[]);
    let revision = rewrite(&client, 8);
    assert_eq!(cluster.ask(0, "POST", "/compact", Some(json!({"revision": revision}))).unwrap().status, 200);
    until("a shorter log", || cluster.status(0)?["first"].as_i64().filter(|first| *first >= revision / 2));
}

#[test]
fn a_compaction_at_a_large_delete_frees_the_deleted_values() {
    let (cluster, client) = start_member(&[]);
    for key in 0..17 {
        let put = || client.call(PUT, message().with(1, [b'a', key]).with(2, vec![0; 1 << 20])).ok();
        until("a value to be taken", put);
    }
    let revision = client.put("b", "") + 1;
    client.call("/etcdserverpb.KV/DeleteRange", message().with(1, "a").with(2, "b")).unwrap();
    assert_eq!(cluster.ask(0, "POST", "/compact", Some(json!({"revision": revision}))).unwrap().status, 200);
    let metrics = || cluster.ask(0, "GET", "/metrics", None).map(|answer| answer.body);
    until("an empty history", || metrics()?.as_str()?.find("paxos_history_bytes{node=\"0\"} 0\n"));
}

#[test]
fn the_quota_counts_the_memory_of_a_small_key_and_of_its_deletion() {
    let (cluster, client) = start_member(&[]);
    let put = message().with(1, [b'k'; 16]).with(2, [b'v'; 16]);
    client.call(PUT, put).unwrap();
    let memory = until("the status", || cluster.status(0))["memory"].clone();
    assert_eq!([&memory["data_bytes"], &memory["quota_needed_bytes"]], [270, (270 + 448) * 8 / 5]);
}
