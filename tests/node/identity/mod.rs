//! Tests node identity, which consists of a node's number and its disk ID. The tests wipe, copy and
//! restore disks, and restart removed nodes. No second cluster may serve, no acknowledged write may
//! be lost, and no healthy node may be fenced.

mod first_start;
pub(crate) mod lost_majority;
mod mounts;
pub(crate) mod recovered_again;
mod repair;
pub(crate) mod replaced;
mod retired;
mod reverted;

use crate::access::security::ask;
use crate::cluster::members::{add_member, member, until_members_settled};
use crate::levels::until_ready;
use paxos_harness::background::until_disk_id_saved;
use paxos_harness::programs::copy_data;
use paxos_harness::{Cluster, text, until};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;

const KEY: &str = "k";

/// Starts three nodes created by `node init`. Waits until they are ready and the log has their disk
/// IDs.
pub(crate) fn start_three_nodes(fields: &[(&str, Value)]) -> Cluster {
    let cluster = Cluster::started(3, fields);
    until_all_voting(&cluster, 3);
    cluster
}

/// Starts a cluster of `initial_count` nodes, and adds members until it has three.
pub(crate) fn grow_to_three_nodes(initial_count: usize) -> Cluster {
    let mut cluster = Cluster::started(initial_count, &[]);
    until_all_voting(&cluster, initial_count);
    for _ in initial_count..3 {
        add_member(&mut cluster, &["add"]);
        until_members_settled(&cluster);
    }
    until_all_voting(&cluster, 3);
    cluster
}

/// Waits until the nodes below `count` are ready, and each lists `count` voters with disk IDs.
pub(crate) fn until_all_voting(cluster: &Cluster, count: usize) {
    for node in 0..count {
        until_ready(cluster, node);
        until("all nodes to vote", || {
            let answer = cluster.ask(node, "GET", "/members", None)?.body;
            let votes = |member: &&Value| member["role"] == "voter" && member["store"].is_string();
            (answer["settled"] == true && answer["members"].as_array()?.iter().filter(votes).count() == count)
                .then_some(())
        });
    }
}

pub(crate) fn write(cluster: &Cluster, node: usize, value: &str) {
    until("a write", || cluster.put(node, KEY, value, None).filter(|answer| answer.status == 200));
}

fn read(cluster: &Cluster, node: usize) -> Value {
    until("a read", || cluster.get(node, KEY).filter(|answer| answer.status == 200)).body["val"].clone()
}

/// Kills a node, and deletes its data.
fn wipe(cluster: &mut Cluster, node: usize) {
    cluster.kill(node);
    fs::remove_dir_all(cluster.data(node)).expect("the disk can be lost");
}

fn edit_config(cluster: &Cluster, change: impl FnOnce(&mut Value)) {
    let mut config = read_config(cluster);
    change(&mut config);
    fs::write(&cluster.config, config.to_string()).expect("a file");
}

fn read_config(cluster: &Cluster) -> Value {
    serde_json::from_slice(&fs::read(&cluster.config).expect("a file")).expect("JSON")
}

/// Runs `node COMMAND config.json ARGUMENTS`. Returns its exit status, and all that it printed.
fn run(cluster: &Cluster, command: &str, arguments: &[&str]) -> (i32, String) {
    let output = cluster.node(&[&["--log-level=error", command, "config.json"], arguments].concat());
    (output.status.code().expect("it ends by itself"), text(&[output.stdout, output.stderr].concat()))
}

fn assert_succeeds(cluster: &Cluster, command: &str, arguments: &[&str]) {
    let (status, output) = run(cluster, command, arguments);
    assert_eq!(status, 0, "node {command} {arguments:?}: {output}");
}

/// Returns the value of the first sample in the node's metrics whose line begins with `name`.
pub(crate) fn metric(cluster: &Cluster, node: usize, name: &str) -> Option<f64> {
    let metrics = cluster.ask(node, "GET", "/metrics", None)?.body;
    metrics.as_str()?.lines().find(|line| line.starts_with(name))?.rsplit(' ').next()?.parse().ok()
}

/// Asserts that a read, a local read, a listing and a write are refused. Returns their error codes.
fn assert_refuses_clients(cluster: &Cluster, node: usize, timeout_ms: u64) -> [Value; 4] {
    let write = Some(json!({"val": "of a second cluster"}));
    let requests = [
        ("GET", "/kvstore/k?", None),
        ("GET", "/kvstore/k?consistency=local&", None),
        ("GET", "/kvstore/?", None),
        ("PUT", "/kvstore/k?", write),
    ];
    requests.map(|(method, path, body)| {
        let answer = cluster.ask(node, method, &format!("{path}timeout_ms={timeout_ms}"), body).expect("an answer");
        assert_eq!(answer.status, 503, "{method} {path} at node {node}: {answer:?}");
        answer.body["code"].clone()
    })
}

/// Waits until a node is fenced, and asserts that its answers, probes and metrics all show this.
/// Returns the node's message, with the cause and the remedy.
pub(crate) fn until_fenced(cluster: &Cluster, node: usize) -> String {
    let why = until("a node to be fenced", || cluster.status(node)?["fenced"].as_str().map(str::to_owned));
    assert_eq!(assert_refuses_clients(cluster, node, 1000), ["not_ready"; 4].map(Value::from), "{why}");
    let [alive, ready] = ["/healthz", "/readyz"].map(|path| cluster.ask(node, "GET", path, None).expect("an answer"));
    assert_eq!((alive.status, ready.status, &ready.body["code"]), (200, 503, &json!("not_ready")));
    until("the gauge", || metric(cluster, node, "paxos_fenced").filter(|fenced| *fenced == 1.0));
    why
}

/// Asserts that each of `nodes` serves `value`, and is not fenced.
pub(crate) fn assert_healthy(cluster: &Cluster, nodes: &[usize], value: &str) {
    for node in nodes {
        assert_eq!(read(cluster, *node), value, "at node {node}");
        assert_eq!(cluster.status(*node).expect("an answer")["fenced"], Value::Null, "at node {node}");
        until("the gauge", || metric(cluster, *node, "paxos_fenced").filter(|fenced| *fenced == 0.0));
    }
}

/// Returns the record in the `identity.json` of `node`.
pub(crate) fn identity_record(cluster: &Cluster, node: usize) -> Option<Value> {
    let saved: Value = serde_json::from_slice(&fs::read(cluster.data(node).join("identity.json")).ok()?).ok()?;
    Some(saved["content"]["record"].clone())
}

/// Waits until `node` has recorded a handshake with the latest incarnation of `peer`.
pub(crate) fn until_handshake_recorded(cluster: &Cluster, node: usize, peer: usize) {
    until("a handshake", || {
        (identity_record(cluster, node)?["pins"][peer.to_string()]["runs"] == identity_record(cluster, peer)?["runs"])
            .then_some(())
    });
}

#[test]
fn with_require_init_a_node_bootstraps_only_after_init_and_not_after_a_disk_loss() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.start_with(0, &["--require-init"]);
    // Together these requests take longer than a node waits for peers before it bootstraps by
    // itself.
    assert_refuses_clients(&cluster, 0, 800);
    until("the remedy", || fs::read_to_string(cluster.log(0)).ok()?.find("node init"));
    assert_eq!(run(&cluster, "init", &["0"]).0, 1, "the node runs");
    cluster.kill(0);
    (0..2).for_each(|_| assert_succeeds(&cluster, "init", &["0"]));
    cluster.start_with(0, &["--require-init"]);
    write(&cluster, 0, "kept");
    cluster.kill(0);
    assert_succeeds(&cluster, "init", &["0"]);
    cluster.start_with(0, &["--require-init"]);
    assert_healthy(&cluster, &[0], "kept");
    wipe(&mut cluster, 0);
    cluster.start_with(0, &["--require-init"]);
    assert_refuses_clients(&cluster, 0, 800);
}

#[test]
fn a_fenced_node_does_not_blame_the_quorum_or_its_peers() {
    let mut cluster = start_three_nodes(&[]);
    wipe(&mut cluster, 0);
    cluster.start(0);
    until("the calls of its peers", || {
        metric(&cluster, 0, "paxos_dropped_total{reason=\"recipient\"}").filter(|calls| *calls >= 2.0)
    });
    // After 3 s without a leader, a healthy node logs that it has no quorum and silent peers.
    until("the node to have run for 5 s", || (cluster.status(0)?["uptime_seconds"].as_u64()? >= 5).then_some(()));
    assert!(cluster.terminate(0).success());
    let log = fs::read_to_string(cluster.log(0)).expect("a log");
    let (_, later) = log.split_once("this node is fenced").expect("the fence is logged");
    assert!(["quorum", "silent", "reason=\"recipient\""].iter().all(|words| !later.contains(words)), "{log}");
}

#[test]
fn the_initial_member_of_a_grown_cluster_is_fenced_on_an_empty_disk_until_it_is_replaced() {
    let mut cluster = grow_to_three_nodes(1);
    write(&cluster, 0, "answered");
    wipe(&mut cluster, 0);
    cluster.start(0);
    let why = until_fenced(&cluster, 0);
    assert!(why.contains("replace"), "{why}");
    assert_healthy(&cluster, &[1, 2], "answered");

    // The node stays fenced while its peers are down, and `node init` does not change that.
    (0..3).for_each(|node| cluster.kill(node));
    assert_eq!(run(&cluster, "init", &["0"]).0, 1);
    assert_eq!(run(&cluster, "token", &["0"]).0, 1);
    cluster.start(0);
    until_fenced(&cluster, 0);

    (1..3).for_each(|node| cluster.start(node));
    let refuses = "paxos_peer_store_refused{node=\"1\",peer=\"0\"}";
    until("the alert", || metric(&cluster, 1, refuses).filter(|refuses| *refuses == 1.0));
    until_ready(&cluster, 1);
    add_member(&mut cluster, &["replace", "0"]);
    until("the alert to end", || metric(&cluster, 1, refuses).filter(|refuses| *refuses == 0.0));
    assert_healthy(&cluster, &[1, 2, 3], "answered");
}

#[test]
fn a_refusal_is_no_longer_reported_once_the_node_is_back_on_its_own_disk() {
    let mut cluster = Cluster::started(3, &[]);
    write(&cluster, 2, "first");
    (0..2).for_each(|node| until_disk_id_saved(&cluster, node, 2));
    let refusals = |cluster: &Cluster| cluster.status(0)?["refuses"].as_array().map(Vec::len);
    let unmounted = cluster.data(2).with_extension("unmounted");
    cluster.kill(2);
    fs::rename(cluster.data(2), &unmounted).expect("the disk can be moved");
    cluster.start(2);
    until("node 0 to refuse the empty disk", || refusals(&cluster).filter(|count| *count == 1));

    wipe(&mut cluster, 2);
    fs::rename(unmounted, cluster.data(2)).expect("the disk can be moved");
    cluster.start(2);
    // Without node 1, a write shows that node 0 has accepted node 2.
    cluster.kill(1);
    write(&cluster, 2, "second");
    assert_eq!(refusals(&cluster), Some(0));
}

/// Nodes 1 and 2 come back empty beside node 0.
fn assert_two_empty_disks_are_fenced(fields: &[(&str, Value)]) {
    let mut cluster = Cluster::started(3, fields);
    // Each node saves that the first write is decided only when it votes on a later write.
    [0, 1, 2, 0].into_iter().for_each(|node| write(&cluster, node, "held"));
    (1..3).for_each(|peer| until_disk_id_saved(&cluster, 0, peer));
    (1..3).for_each(|node| wipe(&mut cluster, node));
    (1..3).for_each(|node| cluster.start(node));
    (1..3).for_each(|node| drop(until_fenced(&cluster, node)));
    assert_eq!(cluster.status(0).expect("an answer")["fenced"], Value::Null);
    cluster.kill(0);
    assert_eq!(run(&cluster, "replace", &["0", "1"]).0, 1, "node 2 may have had writes that node 0 lacks");
}

#[test]
fn two_empty_disks_beside_a_survivor_serve_nobody() {
    assert_two_empty_disks_are_fenced(&[]);
}

#[test]
fn two_empty_disks_are_fenced_over_udp() {
    assert_two_empty_disks_are_fenced(&[("transport", json!("udp"))]);
}

/// Returns a cluster whose nodes 1 and 2 have lost their disks, and in which no node runs.
fn with_a_survivor_that_is_down() -> Cluster {
    let mut cluster = start_three_nodes(&[]);
    [0, 1, 2, 0].into_iter().for_each(|node| write(&cluster, node, "held"));
    cluster.kill(0);
    (1..3).for_each(|node| wipe(&mut cluster, node));
    cluster
}

#[test]
fn a_survivor_and_a_cluster_initialized_on_empty_disks_only_report_each_other() {
    let mut cluster = with_a_survivor_that_is_down();
    (1..3).for_each(|node| cluster.init(node));
    (1..3).for_each(|node| cluster.start(node));
    write(&cluster, 1, "of a second cluster");
    cluster.start(0);
    for (node, other) in [(0, 1), (1, 0)] {
        let reported =
            until("a count", || Some(cluster.status(node)?["other_clusters"][0].clone()).filter(|it| it["keys"] == 1));
        let status = cluster.status(other).expect("an answer");
        assert_eq!((&reported["cluster_id"], &status["fenced"]), (&status["cluster_id"], &Value::Null));
    }
    assert_healthy(&cluster, &[1, 2], "of a second cluster");
}

#[test]
fn empty_disks_with_require_init_do_not_bootstrap_while_the_survivor_is_down() {
    let mut cluster = with_a_survivor_that_is_down();
    (1..3).for_each(|node| cluster.start_with(node, &["--require-init"]));
    assert_refuses_clients(&cluster, 1, 800);
}

#[test]
fn another_cluster_does_not_fence_one_that_the_operator_has_initialized() {
    let mut cluster = grow_to_three_nodes(1);
    write(&cluster, 0, "old");
    (1..3).for_each(|node| cluster.kill(node));
    wipe(&mut cluster, 0);
    assert_succeeds(&cluster, "init", &["0"]);
    cluster.start(0);
    write(&cluster, 0, "new");
    (1..3).for_each(|node| cluster.start(node));
    until("the old cluster to call", || {
        metric(&cluster, 0, "paxos_dropped_total{reason=\"cluster\"}").filter(|calls| *calls >= 4.0)
    });
    assert_healthy(&cluster, &[0], "new");
    assert_healthy(&cluster, &[1, 2], "old");
}

#[test]
fn copies_of_all_hosts_at_new_addresses_leave_the_original_alone() {
    let mut live = start_three_nodes(&[]);
    let mut copies = Cluster::new(3, &[]);
    write(&live, 0, "real");
    for node in 0..3 {
        live.kill(node);
        copy_data(&live.data(node), &copies.data(node));
    }
    (0..3).for_each(|node| live.start(node));
    (0..3).for_each(|node| copies.start(node));
    assert_healthy(&copies, &[0, 1, 2], "real");
    write(&copies, 0, "of a test");
    // A copy that finds no peer at a new address does not try the old one.
    (1..3).for_each(|node| copies.kill(node));
    assert_eq!(copies.get(0, "k?timeout_ms=1500").expect("an answer").status, 503);
    (1..3).for_each(|node| copies.start(node));
    assert_healthy(&copies, &[0, 1, 2], "of a test");
    assert_healthy(&live, &[0, 1, 2], "real");
    let theirs = read_config(&copies);
    for node in 0..3 {
        let members = live.ask(node, "GET", "/members", None).expect("an answer").body.to_string();
        let seen = members + &fs::read_to_string(live.log(node)).expect("a log");
        assert!((0..3).all(|copy| !seen.contains(theirs["nodes"][copy]["rpc"].as_str().expect("text"))), "{seen}");
    }
}

#[test]
fn a_lost_disk_is_replaced_although_the_file_has_the_old_address_of_another_node() {
    let mut cluster = start_three_nodes(&[]);
    let old = read_config(&cluster)["nodes"][1]["store"].clone();
    let new = cluster.address();
    cluster.kill(1);
    edit_config(&cluster, |config| config["nodes"][1]["store"] = json!(new));
    cluster.start(1);
    until("the new address", || {
        cluster.ask(0, "GET", "/members", None).filter(|answer| answer.body["members"][1]["http"] == new)
    });
    // With this vote, node 0 has saved the new address.
    write(&cluster, 0, "after the move");
    edit_config(&cluster, |config| config["nodes"][1]["store"] = old);
    wipe(&mut cluster, 2);
    cluster.kill(0);
    assert_succeeds(&cluster, "replace", &["0", "2"]);
}

#[test]
fn a_member_that_is_added_to_a_cloned_cluster_does_not_dial_the_original() {
    let mut live = start_three_nodes(&[]);
    let mut copies = Cluster::new(3, &[]);
    write(&live, 0, "real");
    for node in 0..2 {
        live.kill(node);
        copy_data(&live.data(node), &copies.data(node));
    }
    (0..2).for_each(|node| live.start(node));
    (0..2).for_each(|node| copies.start(node));
    write(&copies, 0, "of a test");
    // The log of the copies has the address of the original node 2, and a removed node is normally
    // notified of its removal.
    add_member(&mut copies, &["replace", "2"]);
    until_members_settled(&copies);
    assert_healthy(&copies, &[0, 1, 3], "of a test");
    assert_healthy(&live, &[0, 1, 2], "real");
    let original = read_config(&live)["nodes"][2]["rpc"].as_str().expect("text").to_owned();
    assert!(!fs::read_to_string(copies.log(3)).expect("a log").contains(&original));
}

#[test]
fn the_disks_of_two_nodes_are_replaced_in_turn_without_a_write_in_between() {
    let mut cluster = Cluster::started(2, &[]);
    [0, 1, 0].into_iter().for_each(|node| write(&cluster, node, "kept"));
    for (survivor, lost) in [(0, 1), (1, 0)] {
        until("the survivor to have voted above its floor", || {
            (identity_record(&cluster, survivor)?["floor"] == 0).then_some(())
        });
        wipe(&mut cluster, lost);
        cluster.kill(survivor);
        assert_succeeds(&cluster, "replace", &[&survivor.to_string(), &lost.to_string()]);
        (0..2).for_each(|node| cluster.start(node));
        assert_healthy(&cluster, &[0, 1], "kept");
    }
}

#[test]
fn a_copy_of_one_node_is_fenced_beside_the_original() {
    for is_running in [false, true] {
        let mut live = start_three_nodes(&[]);
        let mut copy = Cluster::new(3, &[]);
        write(&live, 2, "real");
        if is_running {
            live.hang(2);
            copy_data(&live.data(2), &copy.data(2));
            live.signal(2, "CONT");
        } else {
            live.kill(2);
            copy_data(&live.data(2), &copy.data(2));
            live.start(2);
        }
        (0..2).for_each(|node| until_handshake_recorded(&live, node, 2));
        let original = read_config(&live);
        edit_config(&copy, |config| (0..2).for_each(|node| config["nodes"][node] = original["nodes"][node].clone()));
        copy.start(2);
        let why = until_fenced(&copy, 2);
        assert!(why.contains("copy"), "{why}");
        // The original still votes.
        live.kill(1);
        write(&live, 0, "later");
        assert_healthy(&live, &[0, 2], "later");
    }
}

#[test]
fn an_old_copy_of_a_disk_does_not_make_a_majority_that_lacks_a_write() {
    let mut cluster = start_three_nodes(&[]);
    let old = cluster.directory.path().join("old");
    write(&cluster, 0, "old");
    cluster.kill(2);
    copy_data(&cluster.data(2), &old);
    cluster.start(2);
    (0..2).for_each(|node| until_handshake_recorded(&cluster, node, 2));
    cluster.kill(1);
    write(&cluster, 0, "answered");
    cluster.kill(0);
    wipe(&mut cluster, 2);
    fs::rename(old, cluster.data(2)).expect("the copy can be restored");
    (1..3).for_each(|node| cluster.start(node));
    until_fenced(&cluster, 2);
    assert_eq!(cluster.get(1, "k?timeout_ms=1000").expect("an answer").status, 503);
    cluster.start(0);
    assert_healthy(&cluster, &[0, 1], "answered");
}

#[test]
fn a_node_does_not_trust_known_copies_that_have_removed_it() {
    let mut cluster = start_three_nodes(&[]);
    let [copy, original] =
        ["copy", "original"].map(|name| [0, 1].map(|n| cluster.directory.path().join(format!("{name}{n}"))));
    (0..2).for_each(|node| cluster.kill(node));
    for (node, copy) in copy.iter().enumerate() {
        copy_data(&cluster.data(node), copy);
        cluster.start(node);
        until_handshake_recorded(&cluster, 2, node);
    }
    write(&cluster, 0, "answered");
    cluster.kill(2);
    let swap = |cluster: &mut Cluster, away: &[PathBuf; 2], back: &[PathBuf; 2]| {
        (0..2).for_each(|node| cluster.kill(node));
        for node in 0..2 {
            fs::rename(cluster.data(node), &away[node]).expect("the disk can be moved");
            fs::rename(&back[node], cluster.data(node)).expect("the disk can be moved");
            cluster.start(node);
        }
        (0..2).for_each(|node| until_ready(cluster, node));
    };
    swap(&mut cluster, &original, &copy);
    member(&cluster, &["remove", "2", "--wait"]);
    cluster.start(2);
    until("node 2 to refuse both copies", || {
        cluster.status(2).filter(|status| status["refuses"].as_array().is_some_and(|all| all.len() == 2))
    });
    swap(&mut cluster, &copy, &original);
    assert_healthy(&cluster, &[0, 1, 2], "answered");
    write(&cluster, 2, "later");
}

#[test]
fn replace_counts_the_members_of_a_cluster_that_grew() {
    let mut cluster = grow_to_three_nodes(2);
    write(&cluster, 0, "old");
    cluster.kill(0);
    write(&cluster, 1, "answered");
    cluster.kill(2);
    wipe(&mut cluster, 1);
    cluster.start(1);
    let (status, output) = run(&cluster, "replace", &["0", "1"]);
    assert!(status == 1 && output.contains("node 2 does not answer"), "{output}");
    cluster.start(2);
    assert_succeeds(&cluster, "replace", &["0", "1"]);
    cluster.start(0);
    assert_healthy(&cluster, &[0, 1, 2], "answered");
    // `node replace` did not run at node 2, which still accepts the new disk as a voter.
    until_all_voting(&cluster, 3);
    cluster.kill(0);
    write(&cluster, 1, "later");
}

#[test]
fn a_node_that_joined_is_replaced_under_its_number() {
    let mut cluster = grow_to_three_nodes(2);
    [0, 1, 2, 0].into_iter().for_each(|node| write(&cluster, node, "answered"));
    cluster.kill(2);
    fs::remove_dir_all(cluster.directory.path().join("data/node2")).expect("the disk can be lost");
    cluster.start(2);
    until_fenced(&cluster, 2);
    cluster.kill(0);
    assert_eq!(run(&cluster, "replace", &["0", "3"]).0, 1, "there is no such node");
    assert_succeeds(&cluster, "replace", &["0", "2"]);
    cluster.start(0);
    assert_healthy(&cluster, &[0, 1, 2], "answered");
    until_all_voting(&cluster, 3);
}

#[test]
fn the_initial_member_is_replaced_at_a_node_that_joined_later() {
    for count in [2, 3] {
        let mut cluster = Cluster::started(1, &[]);
        until_all_voting(&cluster, 1);
        for _ in 1..count {
            add_member(&mut cluster, &["add"]);
            until_members_settled(&cluster);
        }
        until_all_voting(&cluster, count);
        [0, 1, 1].into_iter().for_each(|node| write(&cluster, node, "answered"));
        let replace = |cluster: &Cluster, arguments: &[&str], status: i32, words: &str| {
            let output = cluster.node(&[&["--log-level=error", "replace"], arguments].concat());
            let printed = text(&[output.stdout, output.stderr].concat());
            assert!(output.status.code() == Some(status) && printed.contains(words), "{arguments:?}: {printed}");
        };
        replace(&cluster, &["data/node1", "1", "0"], 1, "in use");
        cluster.kill(1);
        replace(&cluster, &["data/node1", "1", "0"], 1, "still has the store");
        cluster.kill(0);
        replace(&cluster, &["data0", "0", "1"], 1, "name that file");
        fs::remove_dir_all(cluster.data(0)).expect("the disk can be lost");
        replace(&cluster, &["config.json", "1", "0"], 1, "name its data directory");
        replace(&cluster, &["data/node1", "2", "0"], 1, "the data of node 1");
        replace(&cluster, &["data/node1", "1", "3"], 1, "node 3 is not a member");
        replace(
            &cluster,
            &["data/node1", "1", "0", "--config", "config.json"],
            0,
            "will accept the next data directory",
        );
        cluster.start(1);
        cluster.start_with(0, &["--require-init"]);
        assert_healthy(&cluster, &[0, 1], "answered");
        until_all_voting(&cluster, count);
        write(&cluster, 0, "later");
        assert_healthy(&cluster, &[1], "later");
    }
}

#[test]
fn a_power_failure_right_after_an_admission_loses_no_write() {
    let mut cluster = Cluster::started(3, &[]);
    [0, 1, 2, 0].into_iter().for_each(|node| write(&cluster, node, "old"));
    [0, 2].into_iter().for_each(|node| until_disk_id_saved(&cluster, node, 1));
    cluster.kill(2);
    write(&cluster, 0, "answered");
    wipe(&mut cluster, 1);
    cluster.start(1);
    until_fenced(&cluster, 1);
    assert_succeeds(&cluster, "replace", &["2", "1"]);
    // If node 0 stepped down just after its first heartbeat to node 2, the long timeout below
    // would make node 2 refuse to elect it again.
    until("node 0 to step down", || cluster.status(0).filter(|status| status["role"] != "leader"));
    // Node 2 fetches the write, and no election of its own makes it save that by chance.
    edit_config(&cluster, |config| config["election_timeout_ms"] = json!([600_000, 700_000]));
    cluster.start(2);
    edit_config(&cluster, |config| config["election_timeout_ms"] = json!([300, 600]));
    until("the admission", || cluster.status(1).filter(|status| status["fenced"].is_null()));
    (0..3).for_each(|node| cluster.kill_by_signal(node));
    (0..3).for_each(|node| assert!(!cluster.reap(node).success()));
    (1..3).for_each(|node| cluster.start(node));
    let early = cluster.get(2, "k?timeout_ms=2000").expect("an answer");
    assert!(early.status == 503 || early.body["val"] == "answered", "{early:?}");
    cluster.start(0);
    assert_healthy(&cluster, &[0, 2], "answered");
}

#[test]
fn a_removed_node_makes_no_token_whether_or_not_it_knows_of_its_removal() {
    let mut cluster = start_three_nodes(&[]);
    write(&cluster, 0, "real");
    cluster.kill(2);
    until_handshake_recorded(&cluster, 0, 1);
    member(&cluster, &["remove", "2", "--wait"]);
    // The stopped node cannot know, so the command leaves the token in its directory.
    assert_succeeds(&cluster, "token", &["2"]);
    cluster.start(2);
    until("node 2 to know", || cluster.status(2).filter(|status| status["removed"] == true));
    assert_eq!(assert_refuses_clients(&cluster, 2, 1000), ["removed"; 4].map(Value::from));
    let (status, output) = run(&cluster, "token", &["2"]);
    assert!(status == 1 && output.contains("removed"), "{output}");
    cluster.kill(2);
    cluster.start(2);
    // The token of a real member must be the first to take effect, so its user is the only one.
    let token = crate::access::security::node(&cluster, &["token", "config.json", "0", "--user", "member"]);
    let url = format!("http://{}/users", cluster.http_addresses[0]);
    let users = until("the token to count", || {
        (ask(&url, "GET", "", "").status == 401)
            .then(|| ask(&url, "GET", &token, ""))
            .filter(|answer| answer.status == 200)
    });
    assert_eq!(users.body["users"].as_array().map(Vec::len), Some(1), "{users:?}");
}

#[test]
fn a_healthy_node_is_not_removed_while_another_is_silent() {
    let cluster = start_three_nodes(&[]);
    cluster.hang(2);
    write(&cluster, 0, "before");
    let refused = cluster.ask(0, "DELETE", "/members/1", None).expect("an answer");
    assert_eq!((refused.status, &refused.body["code"]), (503, &json!("too_few_voters")), "{refused:?}");
    write(&cluster, 1, "after");
    // The unresponsive node itself can be removed.
    until("the removal", || cluster.ask(0, "DELETE", "/members/2", None).filter(|answer| answer.status == 200));
    assert_healthy(&cluster, &[0, 1], "after");
}
