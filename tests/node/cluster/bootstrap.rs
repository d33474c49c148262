//! Tests the bootstrap of a cluster: which feature level it starts at, and that empty disks do not
//! bootstrap a second cluster.

use crate::levels::until_ready;
use paxos_harness::background::until_disk_id_saved;
use paxos_harness::{Cluster, kv, text, until};
use serde_json::{Value, json};

const INITIAL_LEVEL_OPTION: &str = "initial_feature_level";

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

fn remove_option(cluster: &Cluster) {
    edit_config(cluster, |config| drop(config.as_object_mut().expect("an object").remove(INITIAL_LEVEL_OPTION)));
}

fn replace(cluster: &Cluster, arguments: &[&str]) {
    let replaced = cluster.node(&[&["--log-level=error", "replace", "config.json"], arguments].concat());
    assert!(replaced.status.success(), "{}", text(&replaced.stderr));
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
fn a_cluster_that_was_started_at_level_0_stays_there_until_it_is_raised() {
    let mut cluster = Cluster::started(3, &[(INITIAL_LEVEL_OPTION, json!(0))]);
    assert_eq!([0, 1, 2].map(|node| level(&cluster, node)), [0, 0, 0]);
    remove_option(&cluster);
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.start(node));
    assert_eq!([0, 1, 2].map(|node| level(&cluster, node)), [0, 0, 0]);
    until("the level to be raised", || cluster.ask(0, "POST", "/upgrade", None).filter(|answer| answer.status == 200));
    assert_eq!(level(&cluster, 2), 5);
}

/// Node 0 has an empty database, as earlier releases leave it if the node never connected to a
/// peer.
#[test]
fn new_nodes_do_not_raise_the_level_of_a_cluster_with_an_older_data_directory() {
    let mut cluster =
        Cluster::new(3, &[(INITIAL_LEVEL_OPTION, json!(0)), ("election_timeout_ms", json!([600_000, 700_000]))]);
    cluster.init(0);
    cluster.start(0);
    cluster.kill(0);
    remove_option(&cluster);
    (1..3).for_each(|node| cluster.init(node));
    // The election timeout of node 0 is very long, so a new node becomes the leader.
    cluster.start(0);
    edit_config(&cluster, |config| config["election_timeout_ms"] = json!([300, 600]));
    cluster.start(1);
    assert_eq!((level(&cluster, 1), cluster.leader(1)), (0, 1));
    // The level is now fixed, even if new nodes form a majority.
    (0..2).for_each(|node| cluster.kill(node));
    (1..3).for_each(|node| cluster.start(node));
    assert_eq!(level(&cluster, 2), 0);
}

#[test]
fn a_wiped_majority_does_not_bootstrap_while_a_survivor_refuses_it() {
    let mut cluster = Cluster::started(3, &[("initial_feature_level", json!(1))]);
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
    assert!(cluster.terminate(0).success());
    cluster.kill(2);
    for peer in ["1", "2"] {
        replace(&cluster, &["--accept-lost-writes", "0", peer]);
    }
    cluster.start(0);
    until_ready(&cluster, 1);
    cluster.start(2);
    for node in 0..3 {
        let read = until("a read", || cluster.get(node, "k").filter(|answer| answer.status == 200));
        assert_eq!(read.body["val"], "yes", "at node {node}");
    }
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

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_survivor_does_not_join_a_cluster_that_wiped_nodes_have_bootstrapped() {
    for initial in [0, 1] {
        let mut cluster = Cluster::started(3, &[("initial_feature_level", json!(initial))]);
        // Each node saves that the first write is decided only when it votes on a later write.
        for node in [0, 1, 2, 0] {
            until("a write", || cluster.put(node, "k", "yes", None).filter(|answer| answer.status == 200));
        }
        (1..3).for_each(|peer| until_disk_id_saved(&cluster, 0, peer));
        assert!(cluster.terminate(0).success());
        edit_config(&cluster, |config| config["initial_feature_level"] = json!(2));
        let lose_disks = |cluster: &mut Cluster| {
            for node in 1..3 {
                cluster.kill(node);
                std::fs::remove_dir_all(cluster.data(node)).expect("the disk can be lost");
            }
        };
        lose_disks(&mut cluster);
        for peer in ["1", "2"] {
            replace(&cluster, &["--accept-lost-writes", "0", peer]);
        }
        (1..3).for_each(|node| cluster.init(node));
        (1..3).for_each(|node| cluster.start(node));
        (1..3).for_each(|node| until_ready(&cluster, node));
        cluster.start(0);
        until("node 0 to name the cause", || {
            std::fs::read_to_string(cluster.log(0)).ok()?.contains("belongs to another cluster").then_some(())
        });
        let read = cluster.ask(0, "GET", "/kvstore/k?timeout_ms=1000", None).expect("an answer");
        assert_eq!(read.status, 503, "{read:?}");

        lose_disks(&mut cluster);
        for node in 1..3 {
            cluster.start(node);
            let read = until("a read", || cluster.get(node, "k").filter(|answer| answer.status == 200));
            assert_eq!((&read.body["val"], level(&cluster, node)), (&json!("yes"), initial), "at node {node}");
        }
    }
}
