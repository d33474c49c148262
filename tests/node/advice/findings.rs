//! Follows the remedies that `kv doctor` prints with its findings.

use super::hosts::Binary::{self, Etcd, Node};
use super::hosts::{Hosts, quoted_commands, remedy};
use crate::access::security::{create_certificates, tls};
use paxos_harness::programs::copy_data;
use paxos_harness::until;
use serde_json::{Value, json};

/// The value of the key `owner` in each of two clusters.
struct Owners {
    majority: &'static str,
    minority: &'static str,
}

/// Sets up two clusters, whose key `owner` has the values `majority` and `minority`. Hosts 0 and 1
/// serve the first, and host 2 has a disk of the second. Returns the advice for the cluster in
/// which the printed commands find the real data.
fn with_two_clusters(binary: Binary, Owners { majority, minority }: Owners) -> (Hosts, String) {
    let mut hosts = Hosts::new(binary, 3, &[]);
    hosts.bootstrap(minority);
    hosts.swap_disks(0..3, "other");
    hosts.bootstrap(majority);
    hosts.put(0, "third", "key");
    hosts.swap_disks([2], "other");
    hosts.start([2]);
    hosts.put(0, "probe", "1");
    let [_, found] = [0, 2].map(|asked| {
        let found = hosts.finding(
            "two_clusters",
            asked,
            "the cluster that serves clients is not the cluster whose data is stored at node 2",
        );
        let all = hosts.doctor(asked)["findings"].to_string();
        assert!(["no_quorum", "is silent", "is fenced"].iter().all(|words| !all.contains(words)), "{all}");
        found
    });
    for (host, keys) in [(0, 3), (2, 2)] {
        let status = hosts.cluster.status(host).unwrap();
        let data = format!("{}, revision {}, {keys} keys", status["cluster_id"].as_str().unwrap(), status["revision"]);
        assert!(hosts.finding("two_clusters", 0, &data)["detail"].as_str().unwrap().contains(&hosts.peers[host]));
    }
    let real =
        quoted_commands(remedy(&found), "Compare their keys").iter().position(|it| hosts.run(it).contains("\"real\""));
    let advice = remedy(&found).split("If your data is at").nth(1 + real.unwrap()).unwrap().into();
    (hosts, advice)
}

fn a_foreign_disk_is_replaced(binary: Binary) {
    let (mut hosts, advice) = with_two_clusters(binary, Owners { majority: "real", minority: "trial" });
    hosts.follow_advice(2, &advice, "start node 2 on this cluster's disk, or if that disk is lost");
    hosts.assert_data_is_served(0..3);
}

fn the_data_of_a_minority_is_recovered(binary: Binary) {
    let (mut hosts, advice) = with_two_clusters(binary, Owners { majority: "empty", minority: "real" });
    let recovered = hosts.recover(quoted_commands(&advice, "only if most of those members are lost")[0]);
    hosts.assert_data_is_served(recovered);
}

#[test]
fn either_of_two_clusters_can_be_kept() {
    a_foreign_disk_is_replaced(Node);
    the_data_of_a_minority_is_recovered(Node);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn either_of_two_clusters_of_paxos_etcd_can_be_kept() {
    a_foreign_disk_is_replaced(Etcd);
    the_data_of_a_minority_is_recovered(Etcd);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn stopped_nodes_are_started_and_a_lost_majority_is_recovered() {
    for binary in [Node, Etcd] {
        let mut hosts = Hosts::start_with_data(binary, 3, &[]);
        hosts.stop(0..3);
        hosts.finding("no_answer", 0, "Start the nodes");
        assert!(hosts.run_failing("kv doctor").contains("CRITICAL: no node reports its status"));
        hosts.start(0..3);
        hosts.assert_data_is_served(0..3);
        hosts.swap_disks(0..2, "lost");
        let found = hosts.finding("no_quorum", 2, "node recover");
        let recovered = hosts.recover(quoted_commands(remedy(&found), "If a majority is lost for good")[0]);
        hosts.assert_data_is_served(recovered);
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn voters_that_cannot_connect_to_each_other_get_advice_about_certificates() {
    let mut fields = [("tls", tls("required", "optional"))];
    fields[0].1.as_object_mut().unwrap().remove("client_ca");
    let mut hosts = Hosts::new(Node, 2, &fields);
    let other = Hosts::new(Node, 2, &fields);
    [&hosts, &other].into_iter().for_each(|it| create_certificates(&it.cluster));
    hosts.bootstrap("real");
    hosts.stop([1]);
    let other = other.cluster.directory.path().display();
    hosts.run(&format!("cp -r {other}/tls wrong && sed 's|tls/|wrong/|g' config.json > wrong.json"));
    let unit = std::mem::replace(&mut hosts.start_commands[1], "node wrong.json 1".into());
    hosts.start([1]);
    assert!(remedy(&hosts.finding("no_quorum", 0, "Enough voters are running")).contains("certificates"));
    hosts.stop([1]);
    hosts.start_commands[1] = unit;
    hosts.start([1]);
    hosts.assert_data_is_served(0..2);
}

#[test]
fn another_member_is_asked_if_only_a_fenced_node_answers() {
    let mut hosts = Hosts::start_with_data(Etcd, 3, &[]);
    hosts.swap_disks([1], "lost");
    hosts.start([1]);
    hosts.finding("no_answer", 1, "Ask another member");
    hosts.put(0, "probe", "1");
    let found = hosts.finding("fenced", 0, "member");
    hosts.follow_advice(1, found["detail"].as_str().unwrap(), "If the cluster serves your data without this node");
    hosts.assert_data_is_served(0..3);
}

#[test]
fn a_client_with_endpoints_of_two_clusters_is_advised_to_use_only_one() {
    let mut hosts = Hosts::start_with_data(Node, 1, &[]);
    let other = Hosts::start_with_data(Node, 1, &[]);
    let own = hosts.cluster.http_addresses[0].clone();
    hosts.cluster.http_addresses[0] += &format!(",http://{}", other.cluster.http_addresses[0]);
    hosts.finding("two_clusters", 0, "the endpoints of only one");
    hosts.cluster.http_addresses[0] = own;
    hosts.assert_data_is_served([0]);
}

#[test]
fn a_cloned_node_that_also_leads_is_reported_and_stopped() {
    let mut hosts = Hosts::start_with_data(Node, 1, &[]);
    let mut copy = Hosts::new(Node, 1, &[]);
    hosts.stop([0]);
    copy_data(&hosts.cluster.data(0), &copy.cluster.data(0));
    hosts.start([0]);
    copy.start([0]);
    let own = hosts.cluster.http_addresses[0].clone();
    hosts.cluster.http_addresses[0] += &format!(",http://{}", copy.cluster.http_addresses[0]);
    let found = hosts.finding("two_leaders", 0, "Stop the copies");
    assert!(found["detail"].as_str().unwrap().contains(&copy.cluster.http_addresses[0]), "{found}");
    copy.stop([0]);
    assert!(!hosts.doctor(0).to_string().contains("two_leaders"));
    hosts.cluster.http_addresses[0] = own;
    hosts.assert_data_is_served([0]);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_node_with_damaged_files_is_backed_up_and_restarted() {
    let mut hosts = Hosts::start_with_data(Etcd, 3, &[]);
    hosts.run("rm data1/member/paxos/journal");
    let found = hosts.finding("store_damaged", 0, "node 1 has damaged files");
    hosts.run(quoted_commands(remedy(&found), "Run")[0]);
    assert!(hosts.run("cat *.backup").contains("real"));
    hosts.follow_advice(1, remedy(&found), "stop it with SIGTERM, and start it");
    hosts.assert_data_is_served(0..3);
}

#[test]
fn an_interrupted_restore_is_resumed_or_abandoned() {
    let mut hosts = Hosts::start_with_data(Node, 1, &[]);
    let beginning: Value = serde_json::from_str(&hosts.run("kv backup FILE >&2 && sed -n 2p FILE")).unwrap();
    let interrupt = |hosts: &Hosts| {
        let begin = json!({"begin": {"revision": beginning["revision"]}});
        until("a restore", || {
            hosts.cluster.ask(0, "POST", "/restore", Some(begin.clone())).filter(|it| it.status == 200)
        });
        hosts.finding("restore_unfinished", 0, "")
    };
    hosts.swap_disks([0], "lost");
    hosts.start([0]);
    hosts.follow_advice(0, remedy(&interrupt(&hosts)), "If you abandon it");
    crate::levels::until_ready(&hosts.cluster, 0);
    hosts.run(quoted_commands(remedy(&interrupt(&hosts)), "If a restore was interrupted")[0]);
    hosts.assert_data_is_served([0]);
}

/// Starts one member with `flag`, and writes large values until it refuses one. Also returns the
/// number of values that it accepted.
fn start_and_fill(flag: &str) -> (Hosts, usize) {
    let mut hosts = Hosts::new(Etcd, 1, &[]);
    let value = "v".repeat(500_000);
    hosts.start_commands[0] += flag;
    hosts.bootstrap("real");
    let is_refused = |key: &usize| hosts.cluster.put(0, &key.to_string(), &value, None).unwrap().status == 503;
    let count = (0..200).find(is_refused).unwrap();
    (hosts, count)
}

/// Restarts the node with the flag that the remedy names.
fn restart_with_flag(hosts: &mut Hosts, found: &Value, value: &str) {
    let flag = remedy(found).split('`').find(|it| it.starts_with("--")).unwrap();
    hosts.start_commands[0] += &format!(" {flag} {value}");
    hosts.stop([0]);
    hosts.start([0]);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_full_node_gets_a_higher_limit_or_fewer_keys() {
    for deletes in [false, true] {
        let (mut hosts, count) = start_and_fill(" --quota-backend-bytes 8000000");
        let found = hosts.finding("store_full", 0, "node 0");
        let delete = quoted_commands(remedy(&found), "If some keys are not needed")[0];
        match deletes {
            true => (0..count).for_each(|key| drop(hosts.run(&delete.replace("KEY", &key.to_string())))),
            false => restart_with_flag(&mut hosts, &found, "80000000"),
        }
        hosts.assert_data_is_served([0]);
    }
    let (mut hosts, _) = start_and_fill(" --memory-max-mib 64");
    let found = hosts.finding("memory_full", 0, "");
    restart_with_flag(&mut hosts, &found, "512");
    hosts.assert_data_is_served([0]);
}

#[test]
fn an_expiring_certificate_is_renewed_and_client_certificates_are_then_required() {
    let mut hosts = Hosts::new(Node, 1, &[("tls", tls("required", "optional"))]);
    create_certificates(&hosts.cluster);
    hosts.run("node certs config.json --renew --days 1");
    hosts.bootstrap("real");
    hosts.run(quoted_commands(remedy(&hosts.finding("certificate", 0, "critical")), "If you have tls/ca.key")[0]);
    let found = hosts.finding("admits_everybody", 0, "with TLS on every port");
    hosts.run("sed -i s/optional/required/ config.json");
    restart_with_flag(&mut hosts, &found, "");
    let kv = format!("kv --ca tls/ca.pem --endpoint https://{}", hosts.cluster.http_addresses[0]);
    let as_user = format!("{kv} --cert tls/user-ada.pem --cert-key tls/user-ada.key");
    assert_eq!(hosts.run(&format!("{as_user} get --raw owner")), "real");
    hosts.run(&format!("{as_user} doctor"));
    hosts.run_failing(&format!("{kv} --timeout-ms 300 get owner"));
}

#[test]
fn a_stray_node_of_another_cluster_is_reported_without_blaming_the_serving_cluster() {
    let mut hosts = Hosts::start_with_data(Node, 1, &[]);
    let mut trial = Hosts::start_with_data(Node, 2, &[]);
    trial.stop(0..2);
    trial.run(&format!("sed -i s/{}/{}/ config.json", trial.peers[0], hosts.peers[0]));
    trial.start([1]);
    hosts.finding("stranger", 0, &trial.peers[1]);
    until("the summary", || hosts.doctor(0)["summary"].as_str()?.find("Serves, but a node of another cluster"));
    hosts.stop([0]);
    hosts.start([0]);
    hosts.assert_data_is_served([0]);
}
