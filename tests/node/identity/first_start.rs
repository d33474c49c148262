//! Tests that nodes with empty directories form a cluster only when all of them have met.

use super::{assert_healthy, assert_refuses_clients, identity_record, until_all_voting, until_fenced, wipe, write};
use crate::cluster::members::{add_member, until_members_settled};
use paxos_harness::programs::kv;
use paxos_harness::{Cluster, until};
use serde_json::json;
use std::fs;

/// Waits until `node` says that it waits for exactly `others`.
fn until_waiting_for(cluster: &Cluster, node: usize, others: &str) {
    let words = format!("waits for {others}.");
    until("the wait", || cluster.status(node)?["waiting"].as_str()?.find(&words));
}

#[test]
fn two_empty_disks_wait_for_the_survivor_and_a_restart_needs_only_a_majority() {
    let mut cluster = Cluster::new(3, &[("transport", json!("udp"))]);
    (0..3).for_each(|node| cluster.start(node));
    until_all_voting(&cluster, 3);
    write(&cluster, 0, "paid");
    (0..3).for_each(|node| cluster.kill(node));
    let volume = cluster.data(1).with_extension("volume");
    fs::rename(cluster.data(1), &volume).expect("the disk can be moved");
    fs::remove_dir_all(cluster.data(2)).expect("the disk can be lost");

    (1..3).for_each(|node| cluster.start(node));
    until("the warning", || fs::read_to_string(cluster.log(1)).ok()?.find("waits for node 0."));
    assert_refuses_clients(&cluster, 1, 300);
    let answer = cluster.get(2, "k?timeout_ms=300").expect("an answer");
    assert!(answer.status == 503 && answer.body.to_string().contains("waits for node 0."), "{answer:?}");
    let (status, report, _) = kv(&cluster.http_addresses[1..2], &["doctor"]);
    assert!(status == 1 && report.contains("node 1 waits for other members"), "{report}");

    cluster.start(0);
    until_fenced(&cluster, 2);
    wipe(&mut cluster, 1);
    fs::rename(volume, cluster.data(1)).expect("the disk can be moved");
    cluster.start(1);
    assert_healthy(&cluster, &[0, 1], "paid");
}

#[test]
fn a_directory_that_is_wiped_during_a_failed_first_attempt_blocks_nothing() {
    let mut cluster = Cluster::new(3, &[]);
    (0..2).for_each(|node| cluster.start(node));
    until_waiting_for(&cluster, 0, "node 2");
    wipe(&mut cluster, 1);
    until_waiting_for(&cluster, 0, "node 1, node 2");
    cluster.start(2);
    until_waiting_for(&cluster, 0, "node 1");
    assert_eq!(identity_record(&cluster, 0).expect("a record")["pins"], json!({}));
    cluster.start(1);
    write(&cluster, 0, "first");
}

#[test]
fn nodes_that_have_all_met_need_only_a_majority_even_before_their_first_vote() {
    let mut cluster = Cluster::new(3, &[]);
    (0..3).for_each(|node| cluster.start(node));
    for node in 0..2 {
        until("the end of the wait", || identity_record(&cluster, node)?["pins"]["2"]["runs"]["recent"][0].as_u64());
    }
    (0..3).for_each(|node| cluster.kill(node));
    (0..2).for_each(|node| cluster.start(node));
    write(&cluster, 0, "first");
}

#[test]
fn a_late_initial_member_asks_the_current_members() {
    let mut cluster = Cluster::new(5, &[]);
    for node in 0..4 {
        cluster.init(node);
        cluster.start(node);
    }
    write(&cluster, 0, "early");
    add_member(&mut cluster, &["replace", "3"]);
    until_members_settled(&cluster);
    cluster.kill(3);
    cluster.kill(5);

    cluster.start(4);
    until_waiting_for(&cluster, 4, "node 5");
    cluster.start(5);
    assert_healthy(&cluster, &[4], "early");
}
