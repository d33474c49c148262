//! Tests the features of level 5: leases are renewed in memory, and only memory limits their
//! number.

use crate::identity::metric;
use crate::levels::level_2::retry_until_ok;
use crate::levels::{start_registered_cluster, until_ready};
use paxos::backup::format2::Writer;
use paxos_harness::{Cluster, kv, until};
use paxos_store::MemoryFootprint;
use paxos_store::limits::LEASES_MAX;
use serde_json::{Value, json};
use std::fs::File;
use std::io::BufWriter;
use std::time::{Duration, Instant};

/// Renews `lease` at `node`, and returns whether that needed no log entry.
fn renews_in_memory(cluster: &Cluster, node: usize, lease: i64) -> bool {
    let count = || metric(cluster, node, "paxos_lease_renewals_in_memory_total");
    let before = count();
    retry_until_ok(cluster, node, "PUT", &format!("/leases/{lease}"), None);
    count() > before
}

fn until_renewed_in_memory(cluster: &Cluster, node: usize, lease: i64) {
    until("a renewal in memory", || renews_in_memory(cluster, node, lease).then_some(()));
}

fn grant(cluster: &Cluster, lease: i64, ttl: i64) {
    let grant = || cluster.ask(0, "POST", "/leases", Some(json!({"id": lease, "ttl": ttl})));
    until("a lease", || grant().filter(|answer| [200, 409].contains(&answer.status)));
}

#[test]
fn renewals_stay_in_memory_and_do_so_again_after_restarts() {
    let mut cluster = start_registered_cluster(&[]);
    grant(&cluster, 7, 60);
    grant(&cluster, 8, 61);
    (0..3).for_each(|node| until_renewed_in_memory(&cluster, node, 7));
    assert!((0..3).all(|node| !renews_in_memory(&cluster, node, 8)));

    (0..3).for_each(|node| cluster.kill(node));
    (0..2).for_each(|node| cluster.start(node));
    assert!(!renews_in_memory(&cluster, 0, 7), "restarted voters renew a serial number from before");
    until_renewed_in_memory(&cluster, 1, 7);

    retry_until_ok(&cluster, 0, "DELETE", "/leases/7", None);
    assert_eq!(cluster.ask(1, "PUT", "/leases/7", None).map(|answer| answer.status), Some(404));
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the remaining time of a lease is tested")]
fn a_node_that_missed_renewals_neither_ends_the_lease_nor_reports_less_time() {
    let cluster = start_registered_cluster(&[]);
    let leader = cluster.leader(0);
    let other = (leader + 1) % 3;
    grant(&cluster, 7, 4);
    until_renewed_in_memory(&cluster, other, 7);
    cluster.hang(leader);
    let paused = Instant::now();
    let mut sent = paused;
    until("more than a TTL of renewals", || {
        sent = Instant::now();
        assert!(renews_in_memory(&cluster, other, 7));
        (paused.elapsed() > Duration::from_secs(5)).then_some(())
    });
    cluster.signal(leader, "CONT");
    let remaining = retry_until_ok(&cluster, leader, "GET", "/leases/7", None)["remaining"].as_u64().unwrap();
    assert!(remaining + sent.elapsed().as_secs() >= 3, "{remaining} s are left after {:?}", sent.elapsed());
    until("the expiry", || cluster.ask(leader, "GET", "/leases/7", None).filter(|answer| answer.status == 404));
    assert!(sent.elapsed() >= Duration::from_secs(4));
}

/// Restores a backup that has only the leases 1 to `count`. Returns `kv`'s status and error output.
fn restore_leases(cluster: &Cluster, count: usize) -> (i32, String) {
    let path = cluster.directory.path().join("leases.backup");
    let mut writer = Writer::new(BufWriter::new(File::create(&path).unwrap()), "other", 1).unwrap();
    (1..=count as i64).for_each(|lease| writer.lease(lease, 3600).unwrap());
    writer.finish().unwrap();
    let (status, _, why) = kv(&cluster.http_addresses, &["restore", path.to_str().unwrap()]);
    (status, why)
}

fn start_with_quota(nodes: usize, quota_mib: u64, fields: &[(&str, Value)]) -> Cluster {
    let mut cluster = Cluster::new(nodes, fields);
    for node in 0..nodes {
        cluster.init(node);
        cluster.start_with(node, &[&format!("--memory-max-mib={quota_mib}")]);
    }
    (0..nodes).for_each(|node| until_ready(&cluster, node));
    cluster
}

#[test]
fn a_node_refuses_grants_once_leases_take_a_quarter_of_its_quota() {
    let cluster = start_with_quota(1, 192, &[]);
    let leases_max = MemoryFootprint::leases_max(192 << 20);
    assert!(leases_max > LEASES_MAX);
    let (status, why) = restore_leases(&cluster, leases_max - 1);
    assert_eq!(status, 0, "{why}");
    grant(&cluster, -1, 600);
    let used = || metric(&cluster, 0, r#"paxos_limit_used{node="0",limit="leases"}"#);
    until("the limit to be reached", || (used() == Some(leases_max as f64)).then_some(()));
    assert_eq!(metric(&cluster, 0, r#"paxos_limit_max{node="0",limit="leases"}"#), Some(leases_max as f64));

    let ask = |method, path, body| cluster.ask(0, method, path, Some(body)).expect("an answer");
    for refused in [ask("POST", "/leases", json!({"ttl": 600})), ask("PUT", "/kvstore/k?ttl=600", json!({"val": "v"}))]
    {
        assert_eq!(refused.body["code"], "limit_reached", "{refused:?}");
    }
    assert_eq!(ask("PUT", "/kvstore/k?lease=1", json!({"val": "v"})).status, 200);
    retry_until_ok(&cluster, 0, "PUT", "/leases/1", None);
    retry_until_ok(&cluster, 0, "DELETE", "/leases/1", None);
    grant(&cluster, -2, 600);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_million_leases_are_restored_backed_up_and_restored_again() {
    const MILLION: usize = 1_000_000;
    let first = start_with_quota(3, 2048, &[]);
    let (status, why) = restore_leases(&first, MILLION - 1);
    assert_eq!(status, 0, "{why}");
    grant(&first, -1, 60);
    until_renewed_in_memory(&first, 1, -1);
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup");
    let (status, _, why) = kv(&first.http_addresses, &["backup", backup.to_str().unwrap()]);
    assert_eq!(status, 0, "{why}");
    drop(first);

    let mut second = start_with_quota(1, 2048, &[]);
    let (status, _, why) = kv(&second.http_addresses, &["restore", backup.to_str().unwrap()]);
    assert_eq!(status, 0, "{why}");
    second.kill(0);
    second.start_with(0, &["--memory-max-mib=2048"]);
    until_renewed_in_memory(&second, 0, -1);
    let leases = retry_until_ok(&second, 0, "GET", "/leases", None);
    assert_eq!(leases["leases"].as_array().map(Vec::len), Some(MILLION));
    grant(&second, -2, 2);
    until("an expiry", || second.ask(0, "GET", "/leases/-2", None).filter(|answer| answer.status == 404));
}
