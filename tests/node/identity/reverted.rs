//! Tests that peers refuse and repair a disk that was reverted to a snapshot of its running node.

use super::repair::{disk_id, until_repaired};
use super::{assert_healthy, identity_record, start_three_nodes, until_fenced, wipe, write};
use paxos_harness::programs::copy_data;
use paxos_harness::{Cluster, until};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;

/// Copies the data directory of the running `node`, as a snapshot of its volume would.
fn take_snapshot(cluster: &Cluster, node: usize) -> PathBuf {
    until("the record", || (identity_record(cluster, node)?["is_repairable"] == true).then_some(()));
    let snapshot = cluster.data(node).with_extension("snapshot");
    cluster.hang(node);
    copy_data(&cluster.data(node), &snapshot);
    cluster.signal(node, "CONT");
    snapshot
}

fn revert(cluster: &mut Cluster, node: usize, snapshot: PathBuf) {
    wipe(cluster, node);
    fs::rename(snapshot, cluster.data(node)).expect("the snapshot can be restored");
}

/// Writes at `node`, and waits until each of `witnesses` has saved that its disk has that write.
fn write_and_be_seen(cluster: &Cluster, node: usize, witnesses: &[usize]) {
    (0..3).for_each(|_| write(cluster, node, "seen"));
    let decided = cluster.status(node).expect("an answer")["decided"].as_u64();
    for witness in witnesses {
        until("the saved position", || {
            let saved: Value =
                serde_json::from_slice(&fs::read(cluster.data(*witness).join("positions.json")).ok()?).ok()?;
            (saved["positions"]["peers"][node.to_string()]["position"]["filled"].as_u64() >= decided).then_some(())
        });
    }
}

#[test]
fn a_reverted_disk_makes_no_majority_and_is_repaired_once_there_is_one() {
    let mut cluster = start_three_nodes(&[]);
    let old = disk_id(&cluster, 1).expect("it runs");
    let snapshot = take_snapshot(&cluster, 1);
    write_and_be_seen(&cluster, 1, &[2]);
    cluster.kill(2);
    write(&cluster, 0, "paid");
    cluster.kill(0);
    revert(&mut cluster, 1, snapshot);

    (1..3).for_each(|node| cluster.start(node));
    let why = until_fenced(&cluster, 1);
    assert!(why.contains("runs on a copy"), "{why}");
    assert_eq!(cluster.get(2, "k?timeout_ms=1000").expect("an answer").status, 503);

    cluster.start(0);
    until_repaired(&cluster, 1, &old);
    assert_healthy(&cluster, &[0, 1, 2], "paid");
    assert!(cluster.data(1).join("damaged/data.mdb").exists());
}

#[test]
fn a_reverted_disk_that_has_caught_up_without_its_witness_is_still_refused() {
    let mut cluster = start_three_nodes(&[]);
    cluster.kill(2);
    let snapshot = take_snapshot(&cluster, 1);
    write_and_be_seen(&cluster, 1, &[0]);
    cluster.kill(0);
    revert(&mut cluster, 1, snapshot);
    cluster.start_with(1, &["--no-repair"]);
    cluster.start(2);
    (0..20).for_each(|_| write(&cluster, 2, "later"));
    assert!(cluster.terminate(1).success());
    cluster.start_with(1, &["--no-repair"]);

    cluster.start(0);
    let why = until_fenced(&cluster, 1);
    assert!(why.contains("runs on a copy"), "{why}");
}

#[test]
fn without_a_repair_the_original_disk_can_come_back() {
    let mut cluster = start_three_nodes(&[]);
    let snapshot = take_snapshot(&cluster, 1);
    write_and_be_seen(&cluster, 1, &[0, 2]);
    cluster.kill(1);
    let original = cluster.data(1).with_extension("original");
    copy_data(&cluster.data(1), &original);
    fs::remove_dir_all(cluster.data(1)).and_then(|()| fs::rename(snapshot, cluster.data(1))).expect("it can be moved");
    cluster.start_with(1, &["--no-repair"]);
    until_fenced(&cluster, 1);
    until("the reason", || fs::read_to_string(cluster.log(1)).ok()?.find("started with --no-repair"));

    revert(&mut cluster, 1, original);
    cluster.start(1);
    cluster.kill(2);
    write(&cluster, 1, "later");
}

#[test]
fn no_node_is_refused_after_all_were_killed_at_once() {
    let mut cluster = start_three_nodes(&[]);
    for node in 0..2 {
        write_and_be_seen(&cluster, node, &[2]);
        (0..3).for_each(|node| cluster.kill_by_signal(node));
        (0..3).for_each(|node| assert!(!cluster.reap(node).success()));
        (0..3).for_each(|node| cluster.start(node));
        assert_healthy(&cluster, &[0, 1, 2], "seen");
    }
    assert!((0..3).all(|node| !cluster.data(node).join("damaged").exists()));
}
