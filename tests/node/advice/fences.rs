//! Follows the advice that a node prints when it is fenced or refuses to start.

use super::hosts::Binary::{self, Etcd, Node};
use super::hosts::{Hosts, quoted_commands, remedy};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use paxos_harness::until;
use serde_json::{Value, json};
use std::fs;

const REPLACE: &str = "If the cluster serves your data without this node";
const KEEP: &str = "If this node has your data";
const RECOVER: &str = "If a majority is lost for good";

fn with_an_empty_disk(binary: Binary, count: usize, fields: &[(&str, Value)]) -> (Hosts, String) {
    let mut hosts = Hosts::start_with_data(binary, count, fields);
    hosts.swap_disks([1], "lost");
    hosts.start([1]);
    let why = hosts.fence("OtherStore", 1);
    (hosts, why)
}

#[test]
fn an_empty_disk_is_replaced() {
    for binary in [Node, Etcd] {
        let (mut hosts, _) = with_an_empty_disk(binary, 3, &[]);
        hosts.put(0, "probe", "1");
        // The doctor knows a member that serves.
        let found = hosts.finding("fenced", 0, "member");
        assert!(found["nodes"] == json!([1]) && !found.to_string().contains("URL-OF"), "{found}");
        hosts.follow_advice(1, found["detail"].as_str().unwrap(), REPLACE);
        hosts.assert_data_is_served(0..3);
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_node_with_an_empty_disk_keeps_its_number_with_two_voters() {
    let (mut hosts, why) = with_an_empty_disk(Node, 2, &[]);
    hosts.follow_advice_at_each_host(1, &why, "If there are only two voters");
    hosts.assert_data_is_served(0..2);
}

#[test]
fn a_new_cluster_is_bootstrapped_although_a_forgotten_node_still_runs() {
    let mut hosts = Hosts::new(Node, 3, &[]);
    hosts.bootstrap("trial");
    hosts.swap_disks(0..2, "trial");
    hosts.start(0..2);
    for host in 0..2 {
        let why =
            until("the other's keys", || Some(hosts.fence("OtherStore", host)).filter(|why| why.contains("2 keys")));
        hosts.follow_advice(host, &why, "Only if you are bootstrapping a new cluster");
    }
    hosts.put(0, "owner", "real");
    hosts.stop([2]);
    hosts.assert_data_is_served(0..2);
}

#[test]
fn a_new_node_is_initialized() {
    let mut hosts = Hosts::new(Node, 1, &[]);
    hosts.start_commands[0] += " --require-init";
    hosts.start([0]);
    hosts.follow_advice(0, &hosts.fence("awaits init", 0), "If this is the first start");
    hosts.put(0, "owner", "real");
    hosts.assert_data_is_served([0]);
}

/// Stops the given hosts, copies the disk of each to `snapshotN`, and restarts them.
fn take_snapshots(hosts: &mut Hosts, stopped_hosts: &[usize]) {
    stopped_hosts.iter().for_each(|n| hosts.stop([*n]));
    stopped_hosts.iter().for_each(|n| drop(hosts.run(&format!("cp -a data{n} snapshot{n}"))));
    hosts.start(stopped_hosts.iter().copied());
    for host in 0..3 {
        hosts.put(host, "probe", "1");
        let connected = || hosts.cluster.ask(host, "GET", "/status?vitals=true", None).map(|it| it.body);
        until("all handshakes", || connected().filter(|it| it["vitals"]["connected"][1].is_number()));
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_reverted_machine_that_gets_no_repair_is_replaced() {
    for binary in [Node, Etcd] {
        let mut hosts = Hosts::start_with_data(binary, 3, &[]);
        take_snapshots(&mut hosts, &[1]);
        hosts.swap_disks([1], "snapshot");
        hosts.run("mkdir $(dirname $(find data1 -name journal))/damaged");
        hosts.start([1]);
        hosts.follow_advice(1, &hosts.fence("Copy", 1), REPLACE);
        hosts.assert_data_is_served(0..3);
    }
}

#[test]
fn a_cluster_whose_machines_were_all_reverted_is_recovered_from_the_newest() {
    for binary in [Node, Etcd] {
        let mut hosts = Hosts::start_with_data(binary, 3, &[]);
        hosts.put(0, "owner", "outdated");
        take_snapshots(&mut hosts, &[0, 2]);
        (0..2).for_each(|_| hosts.put(1, "owner", "real"));
        take_snapshots(&mut hosts, &[1]);
        hosts.swap_disks(0..3, "snapshot");
        hosts.start([1]);
        for host in [0, 2] {
            hosts.start([host]);
            assert_eq!(quoted_commands(&hosts.fence("Copy", host), "If most voters are lost")[0], "kv doctor");
        }
        let found = hosts.finding("fenced", 0, "Most voters are fenced");
        let recovered = hosts.recover(quoted_commands(remedy(&found), RECOVER)[0]);
        hosts.assert_data_is_served(recovered);
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_removed_node_comes_back() {
    for binary in [Node, Etcd] {
        let mut hosts = Hosts::start_with_data(binary, 3, &[]);
        hosts.stop([1]);
        hosts.run("kv member remove 1 --wait");
        hosts.start([1]);
        let why = if matches!(binary, Etcd) {
            assert!(hosts.cluster.reap(1).success());
            let log = fs::read_to_string(hosts.cluster.log(1)).unwrap();
            log.lines().find(|line| line.contains("permanently removed")).unwrap().into()
        } else {
            hosts.fence("Removed", 1)
        };
        hosts.follow_advice(1, &why, "If you want to add this node again");
        hosts.assert_data_is_served(0..3);
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_damaged_node_that_gets_no_repair_is_replaced() {
    for binary in [Node, Etcd] {
        let mut hosts = Hosts::start_with_data(binary, 3, &[]);
        // Without a peer, the node gets no repair.
        hosts.stop(0..3);
        hosts.run("find data1 -name journal -delete");
        hosts.start([1]);
        let why = hosts.fence("Damaged", 1);
        hosts.stop([1]);
        hosts.start([0, 2]);
        hosts.put(0, "probe", "1");
        hosts.follow_advice(1, &why, REPLACE);
        hosts.assert_data_is_served(0..3);

        hosts.stop([2]);
        hosts.run("echo damage > $(find data2 -name identity.json)");
        hosts.follow_advice(2, &hosts.run_failing(&hosts.start_commands[2]), REPLACE);
        hosts.assert_data_is_served(0..3);
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn after_a_recovery_the_old_nodes_join_the_new_cluster_or_keep_the_old_one() {
    // `etcd/swap.rs` tests the remaining case, in which the old cluster of `paxos-etcd` is kept.
    for (binary, keeps_old) in [(Node, false), (Node, true), (Etcd, false)] {
        let mut hosts = Hosts::start_with_data(binary, 3, &[]);
        hosts.stop(0..3);
        let printed = hosts.run("node recover data2 --into new --accept-lost-writes");
        hosts.start_commands[2] =
            printed.lines().last().unwrap().replace("paxos-etcd ITS-OTHER-FLAGS", &hosts.start_commands[2]);
        hosts.start([2, 0, 1]);
        let messages = [0, 1].map(|host| hosts.fence("Succeeded", host));
        assert!(hosts.run(quoted_commands(&messages[0], "Either cluster")[0]).contains("real"));
        hosts.stop(keeps_old.then_some(2));
        for host in [1, 0] {
            hosts.follow_advice(
                host,
                &messages[host],
                if keeps_old { KEEP } else { "If you want this node in the new" },
            );
        }
        hosts.assert_data_is_served(0..if keeps_old { 2 } else { 3 });
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_wiped_member_that_bootstraps_alone_does_not_displace_its_old_cluster() {
    let mut hosts = Hosts::start_with_data(Etcd, 3, &[]);
    hosts.stop(0..3);
    hosts.swap_disks([2], "lost");
    // The flags of `kubeadm upgrade`.
    hosts.start_commands[2] += &format!(" --initial-cluster m2=http://{}", hosts.peers[2]);
    hosts.start([2]);
    hosts.put(2, "owner", "wiped");
    hosts.start(0..2);
    let why = hosts.fence("SecondCluster", 2);
    hosts.finding("fenced", 0, "node 2 is fenced");
    hosts.follow_advice(2, &why, REPLACE);
    hosts.assert_data_is_served(0..3);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_member_that_was_restored_again_joins_the_first_restore() {
    let mut hosts = Hosts::start_with_data(Etcd, 3, &[]);
    let url = format!("http://{}/v3/maintenance/snapshot", hosts.cluster.http_addresses[0]);
    let blob = |line| STANDARD.decode(serde_json::from_str::<Value>(line).ok()?["result"]["blob"].as_str()?).ok();
    let lines = hosts.run(&format!("curl -sf -d {{}} {url}"));
    let snapshot: Vec<u8> = lines.lines().filter_map(blob).flatten().collect();
    // Recreates the files that a first start leaves in a directory from `etcdutl snapshot restore`.
    let restore = |hosts: &mut Hosts, n: usize| {
        hosts.stop([n]);
        hosts.run(&format!(
            "cd data{n}/member && mv paxos old && mkdir -p paxos restore && touch paxos/lock && \
             sed 's/\"snapshot\":null/\"snapshot\":1/' old/bootstrap.json > paxos/bootstrap.json && rm -r old"
        ));
        fs::write(hosts.cluster.data(n).join("member/restore/db"), &snapshot[..snapshot.len() - 32]).unwrap();
    };
    (0..3).for_each(|host| restore(&mut hosts, host));
    hosts.start(0..3);
    hosts.assert_data_is_served(0..3);
    restore(&mut hosts, 1);
    hosts.start([1]);
    hosts.follow_advice(1, &hosts.fence("restored", 1), "If you want this node in their cluster");
    hosts.assert_data_is_served(0..3);
}
