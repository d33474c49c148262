//! Tests clusters whose quota is used up. `tests/etcd/full_stores.py` restores such stores over
//! many sizes of values.

use super::grpc::{Client, Message, PUT, RANGE, message};
use super::swap::Members;
use paxos_harness::{Cluster, program, text, until};
use serde_json::json;
use std::path::Path;
use std::process::{Command, Output};

const QUOTA_BYTES: usize = 8_000_000;
const QUOTA: &str = "--quota-backend-bytes=8000000";

fn started_members(count: usize, spare: usize) -> Members {
    let mut members = Members::new(count + spare);
    let list = members.list(0..count);
    (0..count).for_each(|n| members.start(n, &list, &[QUOTA]));
    (0..count).for_each(|n| members.until_ready(n));
    members
}

/// Puts values of `bytes` bytes, eight at a time at each of `addresses`, until each client is
/// refused. Returns how many were written. No put may end in any other way.
fn fill(addresses: &[String], bytes: usize) -> usize {
    let put_until_refused = |number: usize| {
        let client = Client::at(&addresses[number % addresses.len()]);
        let put = |key: usize| {
            // The order of the keys differs from the order of the writes.
            let key = format!("{:04}/{number}/{key}", key * 7919 % 10_000);
            client.call(PUT, message().with(1, key).with(2, vec![b'v'; bytes]))
        };
        let (written, refusal) = (0..).find_map(|key| Some((key, put(key).err()?))).unwrap();
        assert!(format!("{refusal:?}").contains("database space exceeded"), "{refusal:?}");
        written
    };
    std::thread::scope(|scope| {
        let clients = Vec::from_iter((0..8 * addresses.len()).map(|it| scope.spawn(move || put_until_refused(it))));
        clients.into_iter().map(|client| client.join().unwrap()).sum()
    })
}

fn node_cluster(count: usize, store_max_mib: u64) -> Cluster {
    let cluster = Cluster::started(count, &[("store_max_mib", json!(store_max_mib))]);
    (0..count).for_each(|node| crate::levels::until_ready(&cluster, node));
    cluster
}

fn kv(cluster: &Cluster, command: &str, file: &Path) -> Output {
    let endpoint = format!("--endpoint=http://{}", cluster.http_addresses[0]);
    Command::new(program("kv")).args([&endpoint, "--timeout-ms=60000", command]).arg(file).output().unwrap()
}

fn count_keys(cluster: &Cluster) -> usize {
    let all = message().with(1, [0]).with(2, [0]).with_number(9, 1);
    Client::at(&cluster.http_addresses[0]).call(RANGE, all).unwrap().number(4) as usize
}

#[test]
fn puts_that_race_for_the_last_space_are_done_or_refused() {
    let members = started_members(3, 0);
    let of_nodes = node_cluster(3, 8);
    for cluster in [&members.cluster, &of_nodes] {
        let written = fill(&cluster.http_addresses, 200_000);
        assert!(written >= 30, "{written} values");
        assert_eq!(count_keys(cluster), written);
    }
}

#[test]
fn the_quota_counts_a_record_as_etcd_does() {
    let members = started_members(1, 0);
    let bytes = fill(&members.cluster.http_addresses, 2100) * 2100;
    assert!((QUOTA_BYTES * 96 / 100..QUOTA_BYTES).contains(&bytes), "{bytes} bytes of values");
    let status = members.post(0, "maintenance/status", json!({}));
    let size: usize = status["dbSize"].as_str().unwrap().parse().unwrap();
    assert!((QUOTA_BYTES..QUOTA_BYTES * 101 / 100).contains(&size), "{status}");
}

#[test]
fn a_new_member_of_a_full_store_gets_its_vote() {
    let mut members = started_members(1, 1);
    fill(&members.cluster.http_addresses[..1], 30_000);
    members.post(0, "cluster/member/add", json!({"peerURLs": [members.peers[1]]}));
    members.start(1, &members.list([0, 1]), &["--initial-cluster-state=existing", QUOTA]);
    until("its promotion", || (members.get(0, "/status").1["members"][1]["votes"] == true).then_some(()));
}

#[test]
fn a_full_store_restores_with_the_same_limit_and_is_refused_by_a_lower_one() {
    let full = node_cluster(1, 8);
    let written = fill(&full.http_addresses, 1100);
    let file = full.directory.path().join("backup");
    assert!(kv(&full, "backup", &file).status.success());

    let small = node_cluster(1, 4);
    let refusal = text(&kv(&small, "restore", &file).stderr);
    assert!(refusal.contains("nothing was written") && refusal.contains("store_max_mib"), "{refusal}");
    assert_eq!(count_keys(&small), 0);

    let same = node_cluster(1, 8);
    let restored = kv(&same, "restore", &file);
    assert!(restored.status.success(), "{}", text(&restored.stderr));
    assert_eq!(count_keys(&same), written);
}

/// Fills the memory quota of three nodes with transactions of empty values, sent by `clients` at
/// once. The backup must then restore with the same flags.
fn assert_filled_memory_restores(quota_mib: u64, clients: usize, puts_per_txn: usize, key_bytes: usize) {
    let quota = format!("--memory-max-mib={quota_mib}");
    let start_cluster = || {
        let mut cluster = Cluster::new(3, &[("request_timeout_ms", json!(60_000))]);
        (0..3).for_each(|node| cluster.init(node));
        (0..3).for_each(|node| cluster.start_with(node, &[&quota, "--max-txn-ops=5000"]));
        (0..3).for_each(|node| crate::levels::until_ready(&cluster, node));
        cluster
    };
    let full = start_cluster();
    let txn = |number: usize| {
        let put = |key: usize| {
            let key = format!("{}{key:07}", "k".repeat(key_bytes - 7));
            message().with(2, message().with(2, message().with(1, key)))
        };
        Message((0..puts_per_txn).flat_map(|index| put(number * puts_per_txn + index).0).collect())
    };
    let all_connected = std::sync::Barrier::new(clients);
    let put_until_full = |number: usize| {
        let client = Client::at(&full.http_addresses[number % 3]);
        let mut txns = (number..).step_by(clients).map(txn);
        let first = txns.next();
        all_connected.wait();
        let mut errors = first.into_iter().chain(txns).filter_map(|it| client.call("/etcdserverpb.KV/Txn", it).err());
        let refusal = errors.find(|error| !format!("{error:?}").contains("too many requests"));
        assert!(format!("{refusal:?}").contains("database space exceeded"), "{refusal:?}");
    };
    std::thread::scope(|scope| {
        for number in 0..clients {
            scope.spawn(move || put_until_full(number));
        }
    });
    let written = count_keys(&full);
    assert!(written > 0);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    assert!(kv(&full, "backup", &file).status.success());
    drop(full);

    let same = start_cluster();
    let restored = kv(&same, "restore", &file);
    assert!(restored.status.success(), "{}", text(&restored.stderr));
    assert_eq!(count_keys(&same), written);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_memory_quota_that_concurrent_tiny_puts_have_filled_restores() {
    assert_filled_memory_restores(300, 150, 5000, 7);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_memory_quota_that_concurrent_puts_of_long_keys_have_filled_restores() {
    assert_filled_memory_restores(300, 300, 128, 2000);
}

#[test]
fn a_small_memory_quota_takes_transactions_of_long_keys_and_their_overwrites() {
    let mut cluster = Cluster::new(3, &[("request_timeout_ms", json!(60_000))]);
    (0..3).for_each(|node| cluster.init(node));
    (0..3).for_each(|node| cluster.start_with(node, &["--memory-max-mib=128"]));
    (0..3).for_each(|node| crate::levels::until_ready(&cluster, node));
    let client = Client::at(&cluster.http_addresses[0]);
    let put = |key: usize| message().with(2, message().with(2, message().with(1, format!("{key:010000}"))));
    // The quota holds nine of these transactions.
    for number in (0..8).chain([0]) {
        let puts = (128 * number..128 * (number + 1)).flat_map(|key| put(key).0);
        client.call("/etcdserverpb.KV/Txn", Message(puts.collect())).unwrap();
    }
    assert_eq!(count_keys(&cluster), 8 * 128);
}

#[test]
fn history_fills_the_quota_and_only_its_oldest_part_is_trimmed() {
    let members = started_members(1, 0);
    let client = Client::at(&members.cluster.http_addresses[0]);
    let is_readable = |revision| client.call(RANGE, message().with(1, "k").with_number(4, revision)).is_ok();
    // The quota has space for 75 of these, before the alert at 95 %.
    let revisions = Vec::from_iter((0..85).map(|_| client.put("k", vec![0; 100_000])));
    until("the oldest revisions to be trimmed", || (!is_readable(revisions[8])).then_some(()));
    assert!(is_readable(revisions[13]));
}

#[test]
fn deleting_long_keys_frees_a_full_store_and_their_tombstones_do_not_prevent_a_restore() {
    let full = node_cluster(1, 8);
    let client = Client::at(&full.http_addresses[0]);
    let long_key = |number: usize| format!("{number:05}{}", "k".repeat(400));
    let put = |number| message().with(2, message().with(2, message().with(1, long_key(number))));
    let put_batch = |batch: usize| {
        let puts = (batch * 100..batch * 100 + 100).flat_map(|number| put(number).0);
        client.call("/etcdserverpb.KV/Txn", Message(puts.collect()))
    };
    assert!((0..1000).any(|batch| put_batch(batch).is_err()));
    client.call("/etcdserverpb.KV/DeleteRange", message().with(1, "0").with(2, "a")).unwrap();
    let file = full.directory.path().join("backup");
    assert!(kv(&full, "backup", &file).status.success());
    until("free space", || put_batch(0).ok());

    let same = node_cluster(1, 8);
    let restored = kv(&same, "restore", &file);
    assert!(restored.status.success(), "{}", text(&restored.stderr));
    until("a put after the restore", || same.put(0, "k", "v", None).filter(|answer| answer.status == 200));
}
