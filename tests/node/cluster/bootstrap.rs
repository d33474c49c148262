//! Tests the bootstrap of a cluster: which feature level it starts at, and that empty disks do not
//! bootstrap a second cluster.

use crate::levels::until_ready;
use paxos_harness::{Cluster, kv, text, until};
use serde_json::{Value, json};

/// Waits until `node` is ready, and returns its feature level.
fn level(cluster: &Cluster, node: usize) -> u64 {
    until_ready(cluster, node);
    let config = until("the settings", || cluster.ask(node, "GET", "/config", None).filter(|it| it.status == 200));
    config.body["level"].as_u64().expect("a level")
}

fn edit_config(cluster: &Cluster, change: impl FnOnce(&mut Value)) {
    let mut config = serde_json::from_slice(&std::fs::read(&cluster.config).expect("a file")).expect("JSON");
    change(&mut config);
    std::fs::write(&cluster.config, config.to_string()).expect("a file");
}

#[test]
fn two_initialized_nodes_of_three_start_at_the_newest_level_and_the_third_comes_later() {
    let mut cluster = Cluster::new(3, &[("snapshot_every", json!(8)), ("tail", json!(0))]);
    for node in 0..2 {
        cluster.init(node);
        cluster.start(node);
    }
    assert_eq!([0, 1].map(|node| level(&cluster, node)), [5, 5]);
    let (status, output, why) = kv(&cluster.http_addresses[..2], &["upgrade", "finish"]);
    assert_eq!((status, output.trim()), (0, r#"{"level":5}"#), "{why}");
    for number in 0..20 {
        until("a write", || cluster.put(0, &format!("k{number}"), "v", None).filter(|answer| answer.status == 200));
    }
    cluster.start(2);
    assert_eq!(level(&cluster, 2), 5);
    until("node 2 to register", || {
        cluster.ask(0, "GET", "/members", None)?.body["members"][2]["store"].as_str().map(drop)
    });
    cluster.kill(0);
    until("a write with node 2", || cluster.put(2, "k", "v", None).filter(|answer| answer.status == 200));
    assert_eq!(cluster.get(2, "k19").expect("an answer").body["val"], "v");
}

#[test]
fn the_first_request_to_a_new_cluster_may_add_a_member() {
    let mut cluster = Cluster::started(1, &[("request_timeout_ms", json!(30_000))]);
    let rpc = cluster.address();
    let http = cluster.address();
    let added = cluster.ask(0, "POST", "/members", Some(json!({"rpc": rpc, "http": http}))).expect("an answer");
    assert_eq!((added.status, added.body["node"].as_u64()), (200, Some(1)), "{added:?}");
}

#[test]
fn nodes_that_crash_before_their_first_handshake_still_start_at_the_newest_level() {
    let mut cluster = Cluster::new(3, &[]);
    for node in 0..3 {
        cluster.start(node);
        cluster.kill(node);
    }
    // Simulate an even earlier crash of node 0, right after it initialized its data directory.
    std::fs::remove_file(cluster.data(0).join("peers.json")).expect("the file is there");
    (0..3).for_each(|node| cluster.start(node));
    assert_eq!(level(&cluster, 0), 5);
}

#[test]
fn a_wiped_majority_does_not_bootstrap_while_a_survivor_refuses_it() {
    let mut cluster = Cluster::started(3, &[]);
    until("a write", || cluster.put(0, "k", "yes", None).filter(|answer| answer.status == 200));
    until("all nodes to register", || {
        let response = cluster.ask(0, "GET", "/members", None)?;
        response.body["members"].as_array()?.iter().all(|member| member["store"].is_string()).then_some(())
    });
    for node in 1..3 {
        cluster.kill(node);
        std::fs::remove_dir_all(cluster.data(node)).expect("the disk can be lost");
    }
    for node in 1..3 {
        cluster.start(node);
        until("node 0 to refuse it", || (cluster.status(node)?["refused_by"] == json!([0])).then_some(()));
    }
    // This waits for several election timeouts.
    let read = cluster.ask(1, "GET", "/kvstore/k?timeout_ms=2000", None).expect("an answer");
    assert_eq!(read.status, 503, "{read:?}");
}

#[test]
fn a_configuration_is_refused_if_its_added_nodes_could_bootstrap_a_second_cluster() {
    let mut cluster = Cluster::started(1, &[("snapshot_every", json!(1))]);
    for _ in 0..3 {
        until("a write", || cluster.put(0, "k", "v", None).filter(|answer| answer.status == 200));
    }
    assert!(cluster.terminate(0).success());
    for node in 1..3 {
        let added = json!({"data": cluster.data(node), "rpc": cluster.address(), "store": cluster.address()});
        edit_config(&cluster, |config| config["nodes"].as_array_mut().expect("an array").push(added));
    }
    let refused = cluster.command(0).output().expect("the node is built");
    let why = text(&refused.stderr);
    assert!(refused.status.code() == Some(1) && why.contains("never met most of them"), "{why}");
}
