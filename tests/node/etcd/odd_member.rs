//! Tests that one member with too little memory or a wrong clock does not stop the others.

use super::grpc::{Client, PUT, RANGE, message};
use super::roles::{add_users, auth, two_strings};
use crate::levels::until_ready;
use paxos_harness::faults::shim::Shim;
use paxos_harness::{Cluster, kv, until};
use serde_json::{Value, json};
use std::process::Command;

const SMALL_QUOTA: [&str; 2] = ["--memory-max-mib", "64"];

fn start_cluster() -> Cluster {
    let cluster = Cluster::started(3, &[]);
    (0..3).for_each(|node| until_ready(&cluster, node));
    cluster
}

fn fill(cluster: &Cluster, mib: usize) {
    let client = Client::at(&cluster.http_addresses[0]);
    for number in 0..mib {
        let put = || message().with(1, format!("k{number}")).with(2, vec![0; 1 << 20]);
        until("a value to be taken", || client.call(PUT, put()).ok());
    }
}

/// Waits until the doctor blames the memory of node 2, and returns the remedy.
fn until_too_small(cluster: &Cluster, severity: &str) -> String {
    until("the finding", || {
        let diagnosis: Value = serde_json::from_str(&kv(&cluster.http_addresses, &["doctor", "--json"]).1).ok()?;
        let finding = diagnosis["findings"].as_array()?.iter().find(|it| it["code"] == "memory_too_small")?;
        (finding["nodes"] == json!([2]) && finding["severity"] == severity).then(|| finding["remedy"].to_string())
    })
}

fn restart_with_memory_limit(cluster: &mut Cluster, mib: u64) {
    cluster.kill(2);
    let mut command = Command::new("prlimit");
    let node = cluster.command(2);
    command.arg(format!("--data={}", mib << 20)).arg(node.get_program()).args(node.get_args());
    cluster.start_as(2, command.current_dir(cluster.directory.path()));
}

#[test]
fn a_member_with_little_memory_blocks_no_write_and_is_not_promoted() {
    let mut cluster = start_cluster();
    cluster.kill(2);
    cluster.start_with(2, &SMALL_QUOTA);
    until("it to lead", || (kv(&cluster.http_addresses, &["leader", "move", "2"]).0 == 0).then_some(()));
    fill(&cluster, 64);
    until_too_small(&cluster, "warning");
    assert_ne!(cluster.leader(0), 2);
    cluster.kill(2);
    fill(&cluster, 1);
    let set_role = |role| cluster.ask(0, "PUT", "/members/2", Some(json!({"role": role})));
    until("a learner", || set_role("learner").filter(|answer| answer.status == 200));
    assert!(set_role("voter").unwrap().body.to_string().contains("too little memory"));
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_voter_that_cannot_hold_the_data_stays_out_until_it_gets_more_memory() {
    let mut cluster = start_cluster();
    restart_with_memory_limit(&mut cluster, 160);
    until_ready(&cluster, 2);
    fill(&cluster, 170);
    // Node 2 runs out of memory first while it follows the leader, and then while it loads its
    // database.
    for _ in 0..2 {
        assert!(until_too_small(&cluster, "critical").contains("Start it again with more memory"));
        assert_eq!(cluster.get(2, "k0").unwrap().status, 503);
        fill(&cluster, 1);
        restart_with_memory_limit(&mut cluster, 2048);
        until_ready(&cluster, 2);
        assert!(
            Client::at(&cluster.http_addresses[2])
                .call(RANGE, two_strings("k169", ""))
                .is_ok_and(|it| it.all(2).len() == 1)
        );
        restart_with_memory_limit(&mut cluster, 160);
    }
}

#[test]
fn a_login_is_valid_at_all_members_despite_clock_skew() {
    let mut cluster = Cluster::new(3, &[]);
    let library = Shim::build(cluster.directory.path()).unwrap();
    let mut shim = Shim::new(&library, &library.with_extension("0")).unwrap();
    let mut command = cluster.command(0);
    shim.preload(&mut command);
    cluster.start_as(0, command.arg("--etcd-auth"));
    (1..3).for_each(|node| cluster.start(node));
    (0..3).for_each(|node| until_ready(&cluster, node));
    let at = |node: usize| Client::at(&cluster.http_addresses[node]);
    add_users(&at(0));
    for (offset_ms, issuer) in [(-86_400_000, 0), (86_400_000, 1)] {
        shim.wall_ms(offset_ms).unwrap();
        until("a token that all members take", || {
            let token = auth(&at(issuer), "Authenticate", two_strings("ann", "of ann")).ok()?.text(2);
            (0..3).all(|node| at(node).with("token", &token).call(RANGE, two_strings("a", "")).is_ok()).then_some(())
        });
    }
}
