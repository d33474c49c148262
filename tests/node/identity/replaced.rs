//! Tests `node replace`. A node loses its disk and comes back with an empty one, while another node
//! lacks some acknowledged writes. No acknowledged write may be lost unless the operator accepts
//! the loss.

use crate::levels::until_ready;
use paxos_harness::background::until_disk_id_saved;
use paxos_harness::{Cluster, kv, until};
use serde_json::json;

fn replace(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String) {
    let command = ["--log-level=error", "replace", "config.json"];
    let output = cluster.node(&[&command, arguments].concat());
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Returns a cluster of three in which only node 0 runs, and only node 0 has an acknowledged write
/// of "yes". Nodes 0 and 2 voted for the write while node 1 was down, and node 2 then lost its
/// disk.
fn with_a_write_that_one_node_has(level: u64) -> Cluster {
    let mut cluster =
        Cluster::started(3, &[("request_timeout_ms", json!(1000)), ("initial_feature_level", json!(level))]);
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
    let mut cluster = with_a_write_that_one_node_has(3);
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
fn a_node_is_not_replaced_while_another_one_is_missing_unless_the_loss_is_accepted() {
    let mut cluster = with_a_write_that_one_node_has(1);
    cluster.kill(0);
    let (status, output) = replace(&cluster, &["1", "2"]);
    assert!(
        status == Some(1) && output.contains("node 0 does not answer") && output.contains("--accept-lost-writes"),
        "{output}"
    );
    let (status, output) = replace(&cluster, &["--accept-lost-writes", "1", "2"]);
    assert_eq!(status, Some(0), "{output}");
    cluster.start(1);
    cluster.start(2);
    until("the two to go on without the write", || {
        cluster.get(1, "k").filter(|answer| answer.status == 200 && answer.body["val"] == "")
    });
}

/// Node 2 loses its disk. The operator runs `node replace` at node 1, but node 0 still refuses the
/// new disk. All three nodes then run, but the cluster would not survive the loss of node 1. So
/// `/readyz`, the status, the metrics and the log must report the refusal. It lasts at feature
/// level 0 only: at level 1, node 0 learns the new disk ID from the log.
#[test]
fn the_refusal_of_a_new_disk_shows_in_readiness_status_metrics_and_log() {
    let mut cluster = Cluster::started(3, &[("initial_feature_level", json!(0))]);
    until("a write", || cluster.put(0, "k", "yes", None).filter(|answer| answer.status == 200));
    (0..2).for_each(|node| until_disk_id_saved(&cluster, node, 2));
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.data(2)).expect("the disk can be lost");
    assert!(cluster.terminate(1).success());
    let (status, output) = replace(&cluster, &["1", "2"]);
    assert_eq!(status, Some(0), "{output}");
    cluster.start(1);
    cluster.start(2);

    let ready = |cluster: &Cluster, node| cluster.ask(node, "GET", "/readyz?timeout_ms=1000", None);
    let refused =
        until("node 2 to be up to date", || ready(&cluster, 2).filter(|answer| answer.body["code"] == "store_refused"));
    let why = refused.body["error"].as_str().expect("text");
    assert!(refused.status == 503 && why.contains("refused by node 0,"), "{refused:?}");
    for node in 0..2 {
        until("the others to be ready", || ready(&cluster, node).filter(|answer| answer.status == 200));
    }
    let advice = "`node replace CONFIG 0 2`";
    let refuses = |cluster: &Cluster, node| cluster.status(node).map(|status| status["refuses"].clone());
    let response = until("node 0 to tell", || refuses(&cluster, 0).filter(|response| response[0]["node"] == 2));
    assert!(response[0]["why"].as_str().is_some_and(|why| why.contains(advice)), "{response}");
    assert_eq!(refuses(&cluster, 1), Some(json!([])));
    assert_eq!(cluster.status(2).expect("an answer")["refused_by"], json!([0]));
    for (node, refuses) in [(0, 1), (1, 0)] {
        let metrics = cluster.ask(node, "GET", "/metrics", None).expect("an answer").body;
        let sample = format!("paxos_peer_store_refused{{node=\"{node}\",peer=\"2\"}} {refuses}\n");
        assert!(metrics.as_str().is_some_and(|text| text.contains(&sample)), "no {sample}");
    }
    until("the advice in the log", || std::fs::read_to_string(cluster.log(0)).ok()?.contains(advice).then_some(()));
    let (_, table, _) = kv(&cluster.http_addresses[..1], &["status", "--table"]);
    let rows: Vec<&str> = table.lines().collect();
    assert!(rows[1].contains(advice) && rows[3].contains("no ") && rows[3].contains("refused by node 0"), "{table}");

    assert!(cluster.terminate(0).success());
    let (status, output) = replace(&cluster, &["0", "2"]);
    assert_eq!(status, Some(0), "{output}");
    cluster.start(0);
    until("node 2 to be admitted", || ready(&cluster, 2).filter(|answer| answer.status == 200));
    until("node 0 to refuse nobody", || refuses(&cluster, 0).filter(|response| *response == json!([])));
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

/// Level 0 has no cluster ID, so the node with the foreign disk and its new peers refuse each
/// other.
#[test]
fn a_disk_of_another_cluster_leaves_its_peers_ready_and_they_name_it() {
    let [mut cluster, mut other] = ["yes", "other"].map(|value| {
        let cluster = Cluster::started(3, &[("initial_feature_level", json!(0))]);
        until("a write", || cluster.put(2, "k", value, None).filter(|answer| answer.status == 200));
        for node in 0..2 {
            until_disk_id_saved(&cluster, node, 2);
            until_disk_id_saved(&cluster, 2, node);
        }
        cluster
    });
    // Without node 0, a write needs the vote of node 2.
    other.kill(0);
    until("a vote of node 2", || other.put(2, "k", "other", None).filter(|answer| answer.status == 200));
    (1..3).for_each(|node| other.kill(node));
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.data(2)).expect("the disk can be lost");
    std::fs::rename(other.data(2), cluster.data(2)).expect("the disk can be moved");
    assert!(cluster.terminate(1).success());
    let (status, output) = replace(&cluster, &["1", "2"]);
    assert_eq!(status, Some(0), "{output}");
    cluster.start(1);
    cluster.start(2);

    until("node 2 to refuse both peers", || cluster.status(2).filter(|status| status["refuses"][1].is_object()));
    for (node, advice) in [(0, "has another store than before"), (1, "move its data directory aside")] {
        until("the advice", || cluster.status(node)?["refuses"][0]["why"].as_str()?.contains(advice).then_some(()));
        until("the node to hear that it is refused", || {
            std::fs::read_to_string(cluster.log(node)).ok()?.contains("this node was rejected").then_some(())
        });
        until_ready(&cluster, node);
    }
}
