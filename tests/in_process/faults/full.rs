//! Tests a node whose store is full. The node still serves reads, the cluster keeps working, and no
//! acknowledged write is lost. When the store is nearly full, the node refuses new values but still
//! accepts deletes.

use super::network::{Network, Node, TIMEOUT_MS, await_answer, get, put, version, with_fast_timers};
use super::store::{Control, ControlledStore, Full};
use paxos::{Outcome, Request};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::message::Refusal;
use paxos_harness::until;
use paxos_runtime::node::ClientAnswer;
use paxos_runtime::storage::Usage;
use paxos_runtime::storage::disk::DiskStore;
use std::io::Write;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

/// Repeats a delete until it is acknowledged, and returns its version.
fn delete(node: &Node, key: &str) -> u64 {
    until("a delete", || version(&node.answer(put(key, ""), TIMEOUT_MS)))
}

fn is_full(node: &Node) -> bool {
    node.handle.status().borrow().full
}

/// One node of three has a full store. `leader` says whether that is the leader.
fn one_of_three_is_full(leader: bool) {
    // The full node cannot save a snapshot, so it can keep up and serve reads only from log
    // entries. A long `tail` makes the other nodes keep those entries.
    let network = Network::default();
    let options = Options { tail: 1024, ..with_fast_timers() };
    let start = |id: usize| network.start(id, 3, options.clone(), ControlledStore::new(id as u64));
    let nodes: Vec<Node> = (0..3).map(start).collect();
    assert_eq!(nodes[0].put("k", "1"), 1);
    let leader_id: usize = until("a leader", || nodes[0].handle.status().borrow().leader).into();
    let full = if leader { leader_id } else { (leader_id + 1) % 3 };
    let other = &nodes[(full + 1) % 3];
    let full = &nodes[full];
    full.control.set_full(Some(Full::Log));
    for ver in 2..=5 {
        assert_eq!(other.put("k", &ver.to_string()), ver, "the cluster goes on");
    }
    until("the store to be full", || is_full(full).then_some(()));
    assert_eq!(full.read("k"), ("5".into(), 5), "the full node reads entries that it cannot save");
    assert_eq!(full.answer(put("k", "6"), TIMEOUT_MS), ClientAnswer::Full);
    assert_eq!(delete(full, "k"), 6, "the others store it");
    full.control.set_full(None);
    assert_eq!(until("free space", || version(&full.answer(put("k", "7"), TIMEOUT_MS))), 7);
    until("the store to have all entries", || {
        // The full node has learned entries without saving them. It saves them with its next vote.
        other.put("beside", "x");
        full.control.committed().filter(|value| value.decided > 6 && value.snapshot.applied >= 4)
    });
    for node in nodes {
        node.stop().expect("the node ends without an error");
    }
}

#[test]
fn a_full_follower_serves_reads_and_the_cluster_keeps_writing() {
    one_of_three_is_full(false);
}

#[test]
fn a_full_leader_serves_reads_and_the_cluster_keeps_writing() {
    one_of_three_is_full(true);
}

#[test]
fn a_node_alone_loses_nothing_when_it_is_full_and_writes_again_when_it_is_not() {
    let store = ControlledStore::new(0);
    let node = Network::default().start(0, 1, with_fast_timers(), store);
    assert_eq!(node.put("k", "a"), 1);
    node.control.set_full(Some(Full::Log));
    // The node accepts this request before it finds the store full. So the client learns that the
    // outcome is unknown, although the write is in fact dropped.
    assert_eq!(version(&node.answer(put("k", "b"), TIMEOUT_MS)), None);
    until("the store to be full", || is_full(&node).then_some(()));
    assert_eq!(node.answer(put("k", "c"), TIMEOUT_MS), ClientAnswer::Full);
    node.control.set_full(None);
    assert_eq!(
        until("free space", || version(&node.answer(put("k", "d"), TIMEOUT_MS))),
        2,
        "the dropped write is not applied"
    );
    assert_eq!(node.read("k"), ("d".into(), 2));
    until("the node to report free space", || (!is_full(&node)).then_some(()));
    node.stop().expect("the node ends without an error");
}

#[test]
fn commits_are_not_retried_on_a_completely_full_disk_until_space_is_free() {
    let nodes = Network::default().cluster(3);
    assert_eq!(nodes[0].put("k", "a"), 1);
    nodes[2].control.set_full(Some(Full::All));
    for ver in 2..=20 {
        assert_eq!(nodes[0].put("k", "b"), ver);
    }
    until("the store to be full", || is_full(&nodes[2]).then_some(()));
    let tried = nodes[2].control.commits_begun();
    for ver in 21..=40 {
        assert_eq!(nodes[0].put("k", "b"), ver, "the cluster goes on");
    }
    assert!(nodes[2].control.commits_begun() <= tried + 2, "the full disk is not tried again and again");
    nodes[2].control.set_full(None);
    assert_eq!(until("free space", || version(&nodes[2].answer(put("k", "c"), TIMEOUT_MS))), 41);
    for node in nodes {
        node.stop().expect("the node ends without an error");
    }
}

#[test]
fn a_full_node_stops_cleanly_while_its_free_space_check_is_overdue() {
    let node = Network::default().start(0, 1, with_fast_timers(), ControlledStore::new(0));
    assert_eq!(node.put("k", "a"), 1);
    node.control.set_full(Some(Full::Log));
    node.control.allow(node.control.commits_begun());
    let lost = node.ask(put("k", "b"), 60_000);
    // Release commits one at a time, until the commit with the new entry fails for lack of space.
    // The node's next commit saves only metadata, such as the promised ballot. The test blocks that
    // commit until the node's periodic check for free space is overdue, and then stops the node.
    // The node must still end without an error.
    until("the store to be full", || {
        node.control.allow_one();
        is_full(&node).then_some(())
    });
    assert_eq!(await_answer(lost), ClientAnswer::Interrupted);
    node.control.allow(node.control.commits_done());
    until("a commit that is held", || node.control.is_holding_commit().then_some(()));
    assert_eq!(node.answer(get("k"), 1000), ClientAnswer::Interrupted);
    node.handle.stop();
    let refused = ClientAnswer::Outcome(Outcome::Refused(Refusal::Deadline));
    until("the node to refuse new requests", || (node.answer(get("k"), 20) == refused).then_some(()));
    node.control.allow_all();
    node.stop().expect("the node ends without an error");
}

#[test]
fn a_nearly_full_store_refuses_values_but_accepts_deletes() {
    let store = ControlledStore::new(0);
    let node = Network::default().start(0, 1, with_fast_timers(), store);
    assert_eq!(node.put("k", "a"), 1);
    node.control.set_usage(Usage { used: 90, limit: 100 });
    assert_eq!(node.put("k", "b"), 2, "the node notices the usage at its next commit");
    assert_eq!(node.answer(put("k", "c"), TIMEOUT_MS), ClientAnswer::Full);
    assert_eq!(node.read("k"), ("b".into(), 2));
    node.control.set_usage(Usage { used: 89, limit: 100 });
    assert_eq!(delete(&node, "k"), 3);
    assert_eq!(node.put("k", "d"), 4);
    node.stop().expect("the node ends without an error");
}

#[test]
fn a_commit_that_fails_for_another_reason_is_not_tried_again() {
    let store = ControlledStore::new(0);
    store.control.die_at(2, super::store::CrashPoint::Before);
    let node = Network::default().start(0, 1, with_fast_timers(), store);
    let answer = node.ask(put("k", "a"), 60_000);
    assert_eq!(await_answer(answer), ClientAnswer::Interrupted);
    let control = node.control.clone();
    let why = node.stop().expect_err("it ends");
    assert!(why.to_string().contains("commit failed"), "{why}");
    assert_eq!(control.commits_begun(), 2);
}

const MIB: usize = 1 << 20;

fn on_disk(network: &Network, id: usize, count: usize, path: &Path, bytes_max: usize) -> Node {
    with_options(with_fast_timers(), network, id, count, path, bytes_max)
}

fn with_options(options: Options, network: &Network, id: usize, count: usize, path: &Path, bytes_max: usize) -> Node {
    let store = DiskStore::open(path, "faults", id as u64, bytes_max).expect("the store opens");
    network.start_on(id, count, options, store, Control::default())
}

#[test]
fn a_full_lmdb_store_accepts_deletes_and_accepts_values_again_after_it_is_enlarged() {
    let directory = tempfile::tempdir().unwrap();
    let node = on_disk(&Network::default(), 0, 1, directory.path(), MIB);
    let value = "v".repeat(20_000);
    let mut keys = Vec::new();
    until("the store to be nearly full", || {
        let key = format!("k{}", keys.len());
        match node.answer(put(&key, &value), 5000) {
            ClientAnswer::Full => Some(()),
            answer => {
                assert_eq!(version(&answer), Some(1), "{answer:?}");
                keys.push(key);
                None
            }
        }
    });
    assert!((30..50).contains(&keys.len()), "{} values of 20,000 bytes", keys.len());
    // The store may be somewhat over its limit, because of writes that were in progress when it
    // reached the limit. Deletes must still be accepted.
    for key in &keys[..10] {
        assert_eq!(delete(&node, key), 2);
    }
    assert_eq!(node.read(&keys[10]), (value.clone(), 1));
    node.stop().expect("the node ends without an error");
    let node = on_disk(&Network::default(), 0, 1, directory.path(), 4 * MIB);
    assert_eq!(node.put("more", &value), 1);
    for (place, key) in keys.iter().enumerate() {
        let (val, ver) = node.read(key);
        assert_eq!((val.len(), ver), if place < 10 { (0, 2) } else { (20_000, 1) }, "{key}");
    }
    node.stop().expect("the node ends without an error");
}

#[test]
fn a_node_with_a_smaller_store_serves_reads_when_full_and_catches_up_after_it_is_enlarged() {
    let directories: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let network = Network::default();
    let size = |id: usize| if id == 2 { MIB } else { 64 * MIB };
    // The full node cannot save a snapshot, so it can keep up and serve reads only from log
    // entries. A long `tail` makes the other nodes keep those entries.
    let options = Options { tail: 1024, ..with_fast_timers() };
    let start = |id: usize, size| with_options(options.clone(), &network, id, 3, directories[id].path(), size);
    let nodes: Vec<Node> = (0..3).map(|id| start(id, size(id))).collect();
    let value = "v".repeat(50_000);
    for number in 0..40 {
        assert_eq!(nodes[number % 2].put(&format!("k{number}"), &value), 1, "the cluster goes on");
    }
    until("the store to be full", || is_full(&nodes[2]).then_some(()));
    for number in [0, 20, 39] {
        assert_eq!(nodes[2].read(&format!("k{number}")), (value.clone(), 1));
    }
    // The full node must refuse writes with `Full`. But it may take the first write before it
    // notices that its free space has shrunk, and that write then has an unknown outcome. So retry
    // until a write is refused.
    until("a refusal", || (nodes[2].answer(put("refused", "v"), TIMEOUT_MS) == ClientAnswer::Full).then_some(()));
    let mut nodes = nodes;
    nodes.pop().expect("there are three").stop().expect("the node ends without an error");
    let small = start(2, 64 * MIB);
    assert_eq!(small.read("k39"), (value, 1));
    assert_eq!(small.put("k", "v"), 1);
    nodes.push(small);
    for node in nodes {
        node.stop().expect("the node ends without an error");
    }
}

#[test]
fn a_full_store_does_not_refuse_requests_without_values() {
    let store = ControlledStore::new(0);
    let node = Network::default().start(0, 1, with_fast_timers(), store);
    node.put("k", "a");
    node.control.set_usage(Usage { used: 100, limit: 100 });
    node.put("k", "");
    until("the store to be full", || is_full(&node).then_some(()));
    let act = paxos_consensus::replica::message::Act::OpenSession;
    let answer = node.answer(Request::Write { session: None, act }, 5000);
    assert!(matches!(answer, ClientAnswer::Outcome(Outcome::Done(_))), "{answer:?}");
    node.stop().expect("the node ends without an error");
}

/// A small file system in memory, which is unmounted when this is dropped.
struct Disk(tempfile::TempDir);

impl Disk {
    fn run(&self, program: &str, arguments: &[&str]) -> bool {
        let status = std::process::Command::new(program).args(arguments).arg(self.0.path()).status();
        status.is_ok_and(|status| status.success())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.run("umount", &["-l"]);
    }
}

#[test]
fn a_node_on_a_full_file_system_serves_reads_and_writes_again_once_space_is_free() {
    let disk = Disk(tempfile::tempdir().unwrap());
    if !disk.run("mount", &["-t", "tmpfs", "-o", "size=13m", "tmpfs"]) {
        let _ = writeln!(std::io::stderr(), "SKIPPED: no file system can be mounted here");
        return;
    }
    let path = disk.0.path().join("node");
    let value = "v".repeat(20_000);
    let reads_all = |node: &Node, keys: Range<u64>| {
        for key in keys {
            assert_eq!(node.read(&format!("k{key}")), (value.clone(), 1));
        }
    };
    let node = on_disk(&Network::default(), 0, 1, &path, 64 * MIB);
    let mut keys = 0;
    until("the store to be full", || match node.answer(put(&format!("k{keys}"), &value), 3000) {
        ClientAnswer::Full => Some(()),
        answer => {
            keys += version(&answer).unwrap_or_default();
            None
        }
    });
    assert!(keys > 50, "{keys}");
    reads_all(&node, 0..keys);
    // The node keeps checking for free space, and finds only the small reserve that it keeps for
    // itself. It must not use that reserve for values, so it must keep refusing these writes.
    let end = Instant::now() + Duration::from_secs(2);
    while Instant::now() < end {
        assert_eq!(node.answer(put("more", &value), 3000), ClientAnswer::Full, "refused, and not tried");
        assert_eq!(node.read("k0"), (value.clone(), 1));
    }
    // `delete` retries after an unknown outcome, so it may be applied more than once. The key is at
    // version 1, so its version after the delete may be 2 or higher.
    let deleted = delete(&node, "k0");
    assert!(deleted >= 2 && delete(&node, "k0") > deleted, "deletes are taken");
    assert!(disk.run("mount", &["-o", "remount,size=24m"]));
    assert_eq!(until("free space", || version(&node.answer(put("more", "v"), 3000))), 1);
    reads_all(&node, 1..keys);
    node.stop().expect("the node ends without an error");
    let node = on_disk(&Network::default(), 0, 1, &path, 64 * MIB);
    reads_all(&node, 1..keys);
    node.stop().expect("the node ends without an error");
}
