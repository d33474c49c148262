//! Tests `kv backup --data` beside a running node, with which it may share a memory limit.

use super::path;
use crate::levels::until_ready;
use paxos_harness::{Cluster, kv};
use std::fs;

/// Backs up the data directory of node 0, and returns the lines of the keys.
fn keys_in_directory(cluster: &Cluster) -> Vec<String> {
    let (status, out, err) = kv(&[], &["backup", "--data", path(&cluster.data(0)), "-"]);
    assert_eq!(status, 0, "{err}");
    out.lines().filter(|line| line.starts_with("{\"key\"")).map(str::to_owned).collect()
}

#[test]
fn a_survivor_writes_the_backup_of_its_directory_itself() {
    let mut cluster = Cluster::started(2, &[]);
    until_ready(&cluster, 0);
    for (key, val) in [("a", "1"), ("a", "2"), ("b", &"large".repeat(20_000))] {
        assert_eq!(kv(&cluster.http_addresses, &["put", key, val]).0, 0);
    }
    cluster.kill(1);

    // Without this file, the command could not load a second copy of the store.
    let [file, aside] = ["data.mdb", "aside"].map(|name| cluster.data(0).join(name));
    fs::rename(&file, &aside).unwrap();
    let from_node = keys_in_directory(&cluster);
    fs::rename(&aside, &file).unwrap();
    assert_eq!(from_node.len(), 2);
    assert!(!cluster.data(0).join("backup.pipe").exists());

    cluster.kill(0);
    assert!(keys_in_directory(&cluster) == from_node, "the files have the same keys");
}

#[test]
fn the_files_are_read_if_their_node_hangs() {
    let cluster = Cluster::started(1, &[]);
    until_ready(&cluster, 0);
    assert_eq!(kv(&cluster.http_addresses, &["put", "k", "v"]).0, 0);
    cluster.hang(0);
    let keys = keys_in_directory(&cluster);
    cluster.signal(0, "CONT");
    assert_eq!(keys.len(), 1);
    assert!(!cluster.data(0).join("backup.pipe").exists());
}
