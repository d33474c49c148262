//! Tests `node replace`. A node loses its disk and comes back with an empty one, while another node
//! lacks some acknowledged writes. No acknowledged write may be lost unless the operator accepts
//! the loss.

use paxos_harness::background::until_disk_id_saved;
use paxos_harness::{Cluster, until};
use serde_json::json;

fn replace(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String) {
    let command = ["--log-level=error", "replace", "config.json"];
    let output = cluster.node(&[&command, arguments].concat());
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Returns a cluster of three in which only node 0 runs, and only node 0 has an acknowledged write
/// of "yes". Nodes 0 and 2 voted for the write while node 1 was down, and node 2 then lost its
/// disk.
fn with_a_write_that_one_node_has() -> Cluster {
    let mut cluster = Cluster::started(3, &[("request_timeout_ms", json!(1000))]);
    (0..2).for_each(|node| until_disk_id_saved(&cluster, node, 2));
    cluster.kill(1);
    until("a write", || cluster.put(0, "k", "yes", Some(1)).filter(|answer| matches!(answer.status, 200 | 409)));
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.data(2)).expect("the disk can be lost");
    cluster
}

fn assert_write_is_readable_everywhere(cluster: &Cluster) {
    for node in 0..3 {
        let read = until("a read", || cluster.get(node, "k").filter(|answer| answer.status == 200));
        assert_eq!(read.body["val"], "yes", "at node {node}");
    }
}

#[test]
fn a_new_disk_cannot_vote_until_the_admitting_node_has_all_writes() {
    let mut cluster = with_a_write_that_one_node_has();
    let (status, output) = replace(&cluster, &["1", "2"]);
    assert_eq!(
        (status, output.as_str()),
        (Some(0), "node 1 will accept the next data directory with which node 2 connects\n")
    );
    cluster.kill(0);
    cluster.start(1);
    cluster.start(2);
    // These two would be a majority that has forgotten the write.
    until("node 1 to tell that node 2 waits", || {
        std::fs::read_to_string(cluster.log(1)).ok()?.contains("not admitted yet").then_some(())
    });
    let alone = cluster.get(1, "k").expect("an answer");
    assert!(matches!(alone.status, 503 | 504), "{alone:?}");
    let (status, output) = replace(&cluster, &["0", "2"]);
    assert_eq!(status, Some(0), "{output}");
    cluster.start(0);
    assert_write_is_readable_everywhere(&cluster);
}

#[test]
fn a_node_is_not_replaced_while_another_one_is_missing() {
    let mut cluster = with_a_write_that_one_node_has();
    cluster.kill(0);
    let (status, output) = replace(&cluster, &["1", "2"]);
    assert!(
        status == Some(1) && output.contains("node 0 does not answer") && output.contains("node recover"),
        "{output}"
    );
}

#[test]
fn a_peer_that_still_has_its_disk_is_not_replaced() {
    let mut cluster = Cluster::started(3, &[]);
    until("a write", || cluster.put(0, "k", "yes", None).filter(|answer| answer.status == 200));
    until_disk_id_saved(&cluster, 0, 2);
    assert!(cluster.terminate(0).success());
    let (status, output) = replace(&cluster, &["0", "2"]);
    assert!(status == Some(1) && output.contains("still has the store"), "{output}");
    cluster.start(0);
    assert_write_is_readable_everywhere(&cluster);
}

#[test]
fn one_of_two_nodes_is_replaced_although_the_log_has_its_old_disk_id() {
    let mut cluster = Cluster::started(2, &[]);
    until("node 1 to register", || {
        cluster.ask(0, "GET", "/members", None)?.body["members"][1]["store"].as_str().map(drop)
    });
    until("a write", || cluster.put(0, "k", "yes", None).filter(|answer| answer.status == 200));
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data(1)).expect("the disk can be lost");
    assert!(cluster.terminate(0).success());
    let (status, output) = replace(&cluster, &["0", "1"]);
    assert_eq!(status, Some(0), "{output}");
    (0..2).for_each(|node| cluster.start(node));
    let read = until("a read", || cluster.get(1, "k").filter(|answer| answer.status == 200));
    assert_eq!(read.body["val"], "yes");
}
