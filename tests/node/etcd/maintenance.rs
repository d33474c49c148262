//! Tests the maintenance calls that etcd's runbooks use, against members of `paxos-etcd`.

use super::grpc::{Client, PUT, message};
use super::roles::{auth, two_strings};
use crate::access::security::node;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use paxos_harness::{Cluster, program, text, until};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// Starts a cluster. Also returns the command of its member 0.
fn start_cluster(count: usize, flags: &[&str]) -> (Cluster, Command) {
    let mut cluster = Cluster::new(count, &[]);
    let peers = Vec::from_iter((0..count).map(|_| format!("http://{}", cluster.address())));
    let list = Vec::from_iter((0..count).map(|n| format!("m{n}={}", peers[n]))).join(",");
    let mut commands = Vec::from_iter((0..count).map(|n| {
        let mut command = Command::new(program("paxos-etcd"));
        command.current_dir(cluster.directory.path()).args(flags).arg(format!("--name=m{n}"));
        command.args(["--listen-peer-urls", &peers[n], "--initial-advertise-peer-urls", &peers[n]]);
        command.args([
            "--initial-cluster",
            &list,
            "--listen-client-urls",
            &format!("http://{}", cluster.http_addresses[n]),
        ]);
        command
    }));
    commands.iter_mut().enumerate().for_each(|(n, command)| cluster.start_as(n, command));
    until_ready(&cluster);
    (cluster, commands.remove(0))
}

fn until_ready(cluster: &Cluster) {
    until("member 0 to be ready", || cluster.ask(0, "GET", "/readyz", None).filter(|it| it.status == 200));
}

#[track_caller]
fn post(cluster: &Cluster, path: &str, body: Value) -> Value {
    let answer = cluster.ask(0, "POST", path, Some(body)).unwrap();
    assert_eq!(answer.status, 200, "{path}: {}", answer.body);
    answer.body
}

fn number(value: &Value) -> i64 {
    value.as_str().unwrap().parse().unwrap()
}

fn revision(cluster: &Cluster) -> i64 {
    number(&post(cluster, "/v3/kv/range", json!({"key": "YQ=="}))["header"]["revision"])
}

fn log(cluster: &Cluster) -> String {
    fs::read_to_string(cluster.log(0)).unwrap()
}

#[test]
fn a_survivor_answers_an_administrator_from_its_own_state() {
    let (mut cluster, mut command) = start_cluster(2, &["--bcrypt-cost=4"]);
    let anybody = Client::at(&cluster.http_addresses[0]);
    anybody.call(PUT, two_strings("k", "the last write")).unwrap();
    super::roles::add_users(&anybody);
    let token = auth(&anybody, "Authenticate", two_strings("root", "of root")).unwrap().text(2);
    cluster.kill(1);
    let url = format!("http://{}/v3", cluster.http_addresses[0]);
    let ask = |path: &str, token: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-s", "--noproxy", "*", "-d", "{}", "-H", &format!("authorization: {token}")]);
        text(&curl.arg(format!("{url}/{path}")).output().unwrap().stdout)
    };
    let paths = ["maintenance/snapshot", "maintenance/hash", "maintenance/defragment", "lease/leases"];
    let answers = std::thread::scope(|scope| {
        let asking = paths.map(|path| [&*token, ""].map(|token| scope.spawn(move || ask(path, token))));
        asking.map(|both| both.map(|it| it.join().unwrap()))
    });
    for [of_root, of_anybody] in &answers {
        assert!(of_root.starts_with('{') && !of_root.contains("\"error\""), "{of_root}");
        assert!(of_anybody.contains("user name is empty"), "{of_anybody}");
    }
    let blob = |line| STANDARD.decode(serde_json::from_str::<Value>(line).ok()?["result"]["blob"].as_str()?).ok();
    let snapshot = Vec::from_iter(answers[0][0].lines().filter_map(blob).flatten());
    assert!(String::from_utf8_lossy(&snapshot).contains("the last write"));
    until("the warning", || log(&cluster).find("may lack writes"));

    cluster.kill(0);
    cluster.start_as(0, &mut command);
    until("the member to listen", || cluster.ask(0, "GET", "/livez", None));
    assert!(!ask(paths[0], &token).contains("blob"), "after a restart, its state may lack what it has served");
}

#[test]
fn a_member_that_restarts_without_a_quorum_still_demands_a_login() {
    let (mut cluster, mut command) = start_cluster(2, &["--bcrypt-cost=4"]);
    super::roles::add_users(&Client::at(&cluster.http_addresses[0]));
    cluster.kill(0);
    cluster.kill(1);
    cluster.start_as(0, &mut command);
    let answer = || cluster.ask(0, "GET", "/backup?consistency=local", None).filter(|it| it.status != 503);
    assert_eq!(until("an answer", answer).status, 401);
}

#[test]
fn authentication_is_enabled_before_the_member_has_certificates() {
    let (cluster, _) = start_cluster(1, &[]);
    let root = json!({"name": "root", "options": {"no_password": true}, "user": "root", "role": "root"});
    for path in ["user/add", "user/grant", "enable"] {
        post(&cluster, &format!("/v3/auth/{path}"), root.clone());
    }
    assert!(auth(&Client::at(&cluster.http_addresses[0]), "AuthDisable", message()).is_err());
    until("the warning", || log(&cluster).find("root has no password"));
}

#[test]
fn a_member_is_added_although_a_proxy_listens_at_its_address() {
    let (cluster, _) = start_cluster(1, &[]);
    let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    post(&cluster, "/v3/cluster/member/add", json!({"peerURLs": [format!("http://{}", proxy.local_addr().unwrap())]}));
}

#[test]
fn all_sizes_fall_with_a_compaction() {
    let (cluster, _) = start_cluster(1, &[]);
    let sizes = || {
        let status = post(&cluster, "/v3/maintenance/status", json!({}));
        let metrics = cluster.ask(0, "GET", "/metrics", None).unwrap().body;
        let mut lines = metrics.as_str().unwrap().lines();
        let metric = lines.find_map(|line| line.strip_prefix("etcd_mvcc_db_total_size_in_bytes "));
        [&status["dbSize"], &status["dbSizeInUse"], &metric.into()].map(|size| number(size) >> 18)
    };
    Client::at(&cluster.http_addresses[0]).call(PUT, two_strings("a", &"v".repeat(1 << 18))).unwrap();
    post(&cluster, "/v3/kv/deleterange", json!({"key": "YQ=="}));
    until("the history to count", || (sizes() == [1; 3]).then_some(()));
    post(&cluster, "/v3/kv/compaction", json!({"revision": revision(&cluster)}));
    post(&cluster, "/v3/maintenance/defragment", json!({}));
    until("the sizes to fall", || (sizes() == [0; 3]).then_some(()));
}

#[test]
fn revisions_stay_within_14_digits_unless_the_revision_floor_is_higher() {
    let (mut cluster, mut command) = start_cluster(1, &[]);
    post(&cluster, "/restore", json!({"begin": {"revision": 7}}));
    post(&cluster, "/restore", json!({"end": {"users": [], "enforced": false}}));
    until("the advice", || log(&cluster).find("--revision-floor"));
    let mut last = revision(&cluster);
    let long = 10_i64.pow(15);
    for (from, into, floor, is_long) in [("m0.etcd", "a", 0, false), ("a", "b", long, true), ("b", "c", 0, true)] {
        cluster.kill(0);
        node(
            &cluster,
            &["recover", from, "--into", into, "--accept-lost-writes", &format!("--revision-floor={floor}")],
        );
        cluster.start_as(0, command.args(["--data-dir", into]));
        until_ready(&cluster);
        let before = std::mem::replace(&mut last, revision(&cluster));
        assert!(last > before.max(floor) && is_long == (last >= long / 10), "{last} after {before}");
        let diagnosis = cluster.ask(0, "GET", "/diagnosis", None).unwrap().body.to_string();
        assert_eq!(diagnosis.contains("long_revisions"), is_long);
    }
}

#[test]
fn leases_are_listed_in_the_order_in_which_they_expire() {
    let (cluster, _) = start_cluster(1, &[]);
    for (id, ttl) in [(2, 9000), (4, 600), (1, 600), (3, 600), (5, 100)] {
        post(&cluster, "/v3/lease/grant", json!({"ID": id, "TTL": ttl}));
    }
    let listed = post(&cluster, "/v3/lease/leases", json!({}));
    assert_eq!(
        Vec::from_iter(listed["leases"].as_array().unwrap().iter().map(|it| number(&it["ID"]))),
        [5, 4, 1, 3, 2]
    );
}
