//! Tests nodes with a small `store_max_mib`. Clients write far more than the database can hold, but
//! most of it replaces earlier values. The cluster must keep working for as long as the clients
//! write.

use paxos_harness::{Cluster, first_line, until};
use serde_json::{Value, json};
use std::process::{Command, Stdio};

const JOURNAL_AND_RESERVE_MIB: u64 = 12;

fn is_full(cluster: &Cluster, node: usize) -> bool {
    until("a status", || cluster.status(node)?["full"].as_bool())
}

/// Runs clients that each overwrite one key with a large value again and again, and retry refused
/// writes. Returns how many attempts were refused with `store_full`.
fn rewrite_and_count_refusals(cluster: &Cluster, clients: usize, writes: usize) -> usize {
    let value = "v".repeat(1 << 20);
    let client = |client: usize| {
        let mut refused = 0;
        let key = format!("{client}");
        let mut node = client;
        for _ in 0..writes / clients {
            until("a write", || {
                let answer = cluster.put(node % cluster.http_addresses.len(), &key, &value, None)?;
                node += 1;
                refused += usize::from(answer.status == 503 && answer.body["code"] == "store_full");
                (answer.status == 200).then_some(())
            });
        }
        refused
    };
    let refused: usize = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..clients).map(|number| scope.spawn(move || client(number))).collect();
        clients.into_iter().map(|client| client.join().expect("a client")).sum()
    });
    for client in 0..clients {
        let read = until("a read", || cluster.get(0, &format!("{client}")).filter(|answer| answer.status == 200));
        assert!(read.body["ver"].as_u64() >= Some((writes / clients) as u64), "{}", read.body["ver"]);
    }
    refused
}

fn assert_rewrites_succeed(nodes: usize, clients: usize, writes: usize, store_max_mib: u64) {
    let cluster = Cluster::started(nodes, &[("store_max_mib", json!(store_max_mib))]);
    until("a leader", || cluster.ask(0, "GET", "/readyz", None).filter(|answer| answer.status == 200));
    assert_eq!(
        rewrite_and_count_refusals(&cluster, clients, writes),
        0,
        "history and log are no reason to refuse a value"
    );
    for node in 0..nodes {
        let log = std::fs::read_to_string(cluster.log(node)).expect("a log");
        assert!(!log.contains("the replica restarts"), "a value was proposed that node {node} could not store: {log}");
    }
    let status: Vec<Value> = (0..nodes).map(|node| until("a status", || cluster.status(node))).collect();
    // The clients wrote more than a database can hold, so a node can have free space at the end
    // only if its log was truncated. The test accepts either cause: a snapshot taken by the
    // replica, or the database's own compaction.
    for status in &status {
        let bytes = status["sizes"]["store_bytes"].as_u64().expect("the status has the size of the store");
        assert!(bytes < (3 * store_max_mib + JOURNAL_AND_RESERVE_MIB) << 20, "{bytes} on the disk");
    }
    until("room at every node", || (0..nodes).all(|node| !is_full(&cluster, node)).then_some(()));
}

#[test]
#[ignore = "a load test: `.ci/run slow`"]
fn a_single_node_accepts_rewrites_of_many_times_its_storage_limit() {
    assert_rewrites_succeed(1, 1, 200, 32);
}

#[test]
#[ignore = "a load test: `.ci/run slow`"]
fn a_cluster_accepts_rewrites_of_many_times_its_storage_limit() {
    assert_rewrites_succeed(3, 4, 240, 48);
}

struct StartupOutput {
    /// The first line of the standard output. It is empty if the node did not start.
    line: String,
    log: String,
}

/// Starts node 0 under `ulimit` with the arguments `limit`, and kills it after its first line of
/// output. Returns that line and the node's log.
fn start_limited(cluster: &Cluster, limit: &str) -> StartupOutput {
    let node = cluster.command(0);
    let mut command = Command::new("sh");
    command.arg("-c").arg(format!("ulimit {limit}; exec \"$0\" \"$@\"")).arg(node.get_program()).args(node.get_args());
    let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("a shell");
    let line = first_line(&mut child);
    let _ = child.kill();
    let output = child.wait_with_output().expect("a child can be awaited");
    StartupOutput { line, log: String::from_utf8_lossy(&output.stderr).into_owned() }
}

#[test]
fn a_node_under_a_ulimit_shrinks_its_database_or_reports_the_limit() {
    let cluster = Cluster::new(1, &[]);
    let StartupOutput { line, log } = start_limited(&cluster, "-v 8388608");
    assert!(line.contains("serves") && log.contains("ulimit -v"), "{line} {log}");
    // The unit is 512 or 1024 bytes.
    let StartupOutput { line, log } = start_limited(&cluster, "-f 4194304");
    assert!(line.contains("serves") && log.contains("ulimit -f"), "{line} {log}");
    for (limit, name) in [("-v 400000", "ulimit -v"), ("-v 300000", "ulimit -v"), ("-f 10", "ulimit -f")] {
        let StartupOutput { line, log } = start_limited(&cluster, limit);
        assert!(line.is_empty() && log.lines().last().is_some_and(|last| last.contains(name)), "{limit}: {line} {log}");
    }
}

/// Twelve clients write more at once than fits. Some writes must be refused, and succeed when
/// retried. Space is short because about 30 MiB of the 48 MiB database cannot be freed: the values
/// of the 12 keys, 12 answers cached in the nodes' sessions, and the tail of the log.
#[test]
fn concurrent_writes_beyond_the_free_space_eventually_succeed() {
    assert_rewrites_succeed(3, 12, 72, 48);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn rewriting_one_key_never_fills_a_store() {
    assert_rewrites_succeed(3, 1, 40, 8);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_store_far_above_a_lowered_limit_is_emptied() {
    let mut cluster = Cluster::started(1, &[]);
    let value = "v".repeat(1 << 20);
    (0..40).for_each(|key| {
        drop(until("a write", || cluster.put(0, &format!("k{key}"), &value, None).filter(|it| it.status == 200)))
    });
    assert!(cluster.terminate(0).success());
    let mut config: Value = serde_json::from_slice(&std::fs::read(&cluster.config).unwrap()).unwrap();
    config["store_max_mib"] = json!(4);
    std::fs::write(&cluster.config, config.to_string()).unwrap();
    cluster.start(0);
    until("a refusal", || cluster.put(0, "small", "v", None).filter(|it| it.body["code"] == "store_full"));
    let all = json!({"success": [{"delete": {"prefix": "k"}}]});
    until("the delete", || cluster.ask(0, "POST", "/txn", Some(all.clone())).filter(|it| it.status == 200));
    until("room", || cluster.put(0, "small", "v", None).filter(|it| it.status == 200));
}
