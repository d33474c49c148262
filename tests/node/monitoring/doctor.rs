//! Tests `kv doctor`, `/diagnosis` and the detection of slow disks. `tests/console/` tests the
//! console in a browser.

use super::metrics::{metrics, sample};
use crate::access::security::{create_certificates, tls};
use crate::access::users::Client;
use crate::levels::until_ready;
use paxos_harness::faults::shim::Shim;
use paxos_harness::programs::kv;
use paxos_harness::{Cluster, until};
use serde_json::{Value, json};

/// Returns the titles of the findings. Omits notes, which depend on the build and the machine.
fn problem_titles(diagnosis: &Value) -> Vec<&str> {
    let findings = diagnosis["findings"].as_array().into_iter().flatten();
    findings.filter(|it| it["severity"] != "note").filter_map(|it| it["title"].as_str()).collect()
}

/// Waits until `kv doctor` and the node itself report exactly the `wanted` findings.
fn until_found(cluster: &Cluster, node: usize, wanted: &[&str]) -> Value {
    until(&format!("{wanted:?}"), || {
        let (status, printed, _) = kv(&cluster.http_addresses[node..=node], &["doctor", "--json"]);
        let of_kv = serde_json::from_str(&printed).expect("JSON");
        assert_eq!(status, i32::from(!problem_titles(&of_kv).is_empty()));
        let of_node = cluster.ask(node, "GET", "/diagnosis", None)?.body;
        (problem_titles(&of_kv) == wanted && problem_titles(&of_node) == wanted).then_some(of_kv)
    })
}

#[test]
fn the_doctor_reports_how_many_more_failures_the_cluster_survives() {
    let mut cluster = Cluster::started(3, &[]);
    let until_tolerated = |cluster: &Cluster, nodes, wanted: f64| {
        let at = |node| sample(&metrics(cluster, node), &format!("paxos_failures_tolerated{{node=\"{node}\"}}"));
        until("the metric", || ((0..nodes).filter_map(at).reduce(f64::max) == Some(wanted)).then_some(()));
    };
    assert_eq!(until_found(&cluster, 0, &[])["survives"], 1);
    until_tolerated(&cluster, 3, 1.0);
    cluster.kill(2);
    assert_eq!(until_found(&cluster, 0, &["node 2 is silent"])["survives"], 0);
    until_tolerated(&cluster, 2, 0.0);
    cluster.kill(1);
    assert!(until_found(&cluster, 0, &["no quorum", "node 1 is silent", "node 2 is silent"])["survives"].is_null());
    until_tolerated(&cluster, 1, -1.0);
    until("the loss", || cluster.ask(0, "GET", "/diagnosis", None)?.body["events"].to_string().find("leader_lost"));
}

#[test]
fn the_doctor_finds_an_even_number_of_voters_and_a_second_cluster() {
    let cluster = Cluster::started(3, &[]);
    let other = Cluster::started(1, &[]);
    let demote = || cluster.ask(0, "PUT", "/members/2", Some(json!({"role": "learner"})));
    until("the demotion", || demote().filter(|answer| answer.status == 200));
    let events = until_found(&cluster, 2, &["the number of voters is even"])["events"].to_string();
    assert_eq!(events.matches("node 2 is a learner").count(), 1, "{events}");
    until("a learner", || kv(&cluster.http_addresses, &["status", "--table"]).1.lines().nth(3)?.find("learner"));
    until_ready(&other, 0);
    let (status, printed, _) = kv(&[cluster.http_addresses[0].clone(), other.http_addresses[0].clone()], &["doctor"]);
    assert!(status == 1 && printed.starts_with("Not healthy: 2 different clusters answer"), "{printed}");
}

#[test]
fn a_diagnosis_queries_peers_over_tls_and_requires_a_permission() {
    let mut cluster = Cluster::new(3, &[("tls", tls("required", "optional"))]);
    create_certificates(&cluster);
    cluster.start(0);
    // Its peers refuse plain HTTP, so node 0 cannot fall back to that.
    let config = std::fs::read_to_string(&cluster.config).unwrap();
    std::fs::write(&cluster.config, config.replace("optional", "required")).unwrap();
    (1..3).for_each(|node| cluster.start(node));
    assert_eq!(cluster.ask(1, "GET", "/", None).map(|answer| answer.status), Some(400));
    let admin = Client::admin(&cluster);
    assert_eq!(admin.user("writer", "write:").ask("GET", "/diagnosis", "").status, 403);
    let monitor = admin.user("monitor", "health");
    let found = until("health", || Some(monitor.expect_ok("GET", "/diagnosis", "")).filter(|it| it["healthy"] == true));
    assert!(found["members"][2]["status"]["vitals"]["certificate"]["days"].as_u64() > Some(30), "{found}");
    assert!(Client::anonymous(&cluster).expect_ok("GET", "/", "").to_string().contains("console/main.js"));
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_leader_with_a_slow_disk_says_so_and_hands_over() {
    let mut cluster = Cluster::new(3, &[("election_timeout_ms", json!([3000, 4000]))]);
    let library = Shim::build(cluster.directory.path()).unwrap();
    let mut shims = [0, 1, 2].map(|node| {
        let shim = Shim::new(&library, &library.with_extension(node.to_string())).unwrap();
        let mut command = cluster.command(node);
        shim.preload(&mut command);
        cluster.start_as(node, &mut command);
        shim
    });
    until_found(&cluster, 0, &[]);
    let slow = cluster.leader(0);
    let has_logged = |text| std::fs::read_to_string(cluster.log(slow)).unwrap().contains(text);
    shims[slow].delay_us(100_000).unwrap();
    // Nobody writes yet.
    until_found(&cluster, 0, &[&format!("node {slow} has a slow disk")]);
    until("the warning", || cluster.put(slow, "k", "v", None).filter(|_| has_logged("the disk is slow")));
    until("another leader", || cluster.put(slow, "k", "v", None).filter(|_| cluster.leader(slow) != slow));
    // The log is on the slow disk, too.
    until("the reason", || has_logged("handing over").then_some(()));
    shims[slow].delay_us(0).unwrap();
    until_found(&cluster, 0, &[]);
}

#[test]
fn the_console_has_the_colours_of_the_explorer() {
    // Each package must hold its own files.
    assert_eq!(
        include_str!("../../../src/api/http/console/theme.css"),
        include_str!("../../../spec/src/explorer/page/theme.css")
    );
}
