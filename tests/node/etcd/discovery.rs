//! Tests members that find each other through a registry in another cluster.
//! `tests/etcd/discovery.py` tests SRV records, which need a name server, and a registry in etcd
//! itself.

use super::admission::{Member, TLS};
use super::swap::{Members, assert_refused};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use paxos_harness::until;
use serde_json::json;
use std::fs;
use std::process::Command;

/// Sets the number of initial members for the token `shop`.
fn set_size(registry: &Member, size: &str) {
    let put = json!({"key": STANDARD.encode("/_etcd/registry/shop/_config/size"), "value": STANDARD.encode(size)});
    assert!(registry.post("own", "kv/put", &put.to_string()).contains("header"));
}

impl Members {
    /// Returns the command of member `n`, which looks for the others under the token `shop`.
    fn with_registry(&self, n: usize, endpoints: &str, more: &[&str]) -> Command {
        let mut command = self.command(n, "", more);
        command.args(["--discovery-token=shop", "--discovery-endpoints", endpoints]);
        command
    }

    fn spawn_until_registered(&mut self, n: usize, endpoints: &str) {
        let count = |log: String| log.matches("discovery waits for the other initial members").count();
        let count_before = count(fs::read_to_string(self.cluster.log(n)).unwrap_or_default());
        self.cluster.spawn_as(n, &mut self.with_registry(n, endpoints, &[]));
        until("the registration", || (count(self.log(n)) > count_before).then_some(()));
    }
}

#[test]
fn the_first_members_in_the_registry_form_a_cluster_and_never_ask_again() {
    let mut registry = Member::new("http", "http");
    registry.serve("");
    set_size(&registry, "3\n");
    let mut members = Members::new(4);
    let endpoints = format!("{},{}", members.cluster.address(), registry.url);
    members.spawn_until_registered(2, &endpoints);
    members.spawn_until_registered(0, &endpoints);

    // A member that is restarted while it waits does not register a second time.
    members.cluster.kill(0);
    assert_refused(members.with_registry(0, &endpoints, &["--name=other"]), "are registered as");
    members.spawn_until_registered(0, &endpoints);
    registry.serve("");
    members.cluster.start_as(1, &mut members.with_registry(1, &endpoints, &[]));
    members.until_listed(1, &[0, 1, 2]);
    members.put(1, "old");
    assert_refused(members.with_registry(3, &endpoints, &[]), "the cluster is full");

    registry.cluster.kill(0);
    (0..3).for_each(|n| members.cluster.kill(n));
    (0..3).for_each(|n| members.cluster.start_as(n, &mut members.with_registry(n, &endpoints, &[])));
    (0..3).for_each(|n| members.until_ready(n));
    assert!(members.has_key(0, "old"));
}

#[test]
fn a_registry_may_need_a_certificate_and_a_password() {
    let mut registry = Member::new("https", "http");
    registry.serve(&format!("{TLS} --client-cert-auth=false"));
    set_size(&registry, "1");
    registry.enable_auth();
    let mut members = Members::new(1);
    let directory = members.cluster.directory.path().to_owned();
    for file in ["ca.pem", "own.pem"] {
        fs::copy(registry.cluster.directory.path().join(file), directory.join(file)).unwrap();
    }
    let tls = ["--discovery-cacert=ca.pem", "--discovery-cert=own.pem", "--discovery-key=own.pem"];
    let mut wrong_password = members.with_registry(0, &registry.url, &tls);
    wrong_password.arg("--discovery-user=root:wrong");
    assert_refused(wrong_password, "authentication failed");

    let file = json!({
        "name": "m0",
        "listen-client-urls": format!("http://{}", members.cluster.http_addresses[0]),
        "listen-peer-urls": members.peers[0],
        "initial-advertise-peer-urls": members.peers[0],
        "discovery-config": {
            "token": "shop",
            "client": {
                "endpoints": [registry.cluster.http_addresses[0]],
                "request-timeout": 30_000_000_000_u64,
                "secure": {"cacert": "ca.pem", "cert": "own.pem", "key": "own.pem"},
                "auth": {"username": "root", "password": "secret"},
            },
        },
    });
    fs::write(directory.join("etcd.yaml"), file.to_string()).unwrap();
    members.cluster.start_as(0, members.etcd().arg("--config-file=etcd.yaml"));
    members.until_ready(0);
    assert!(members.log(0).contains("discovery has found the initial members"));
}

#[test]
fn a_member_whose_discovery_cannot_work_forms_no_cluster_of_its_own() {
    let mut registry = Member::new("http", "http");
    registry.serve("");
    let members = Members::new(1);
    assert_refused(members.with_registry(0, &registry.url, &[]), "set it to the number of initial members");
    set_size(&registry, "three");
    assert_refused(members.with_registry(0, &registry.url, &[]), "must be the number of members");
    assert_refused(members.with_registry(0, "ftp://127.0.0.1:1", &[]), "a list of host:port");
    assert_refused(members.command(0, "", &["--discovery-token=shop"]), "unless they are given together");
    assert_refused(members.command(0, "", &["--discovery=http://127.0.0.1:1/shop"]), "v2 discovery");
    assert_refused(members.command(0, &members.list([0]), &["--discovery-srv=shop.test"]), "give only one of");
}

/// Returns the command of a member whose configuration file ends with the lines `more`.
fn from_file(members: &Members, more: &str) -> Command {
    let (client, peer) = (&members.cluster.http_addresses[0], &members.peers[0]);
    let file = format!(
        "name: m0\nlisten-client-urls: http://{client}\nlisten-peer-urls: {peer}\n\
         initial-advertise-peer-urls: {peer}\n{more}"
    );
    fs::write(members.cluster.directory.path().join("etcd.yaml"), file).unwrap();
    let mut command = members.etcd();
    command.arg("--config-file=etcd.yaml");
    command
}

#[test]
fn an_ignored_setting_that_names_other_members_stops_only_a_member_without_data() {
    let mut members = Members::new(1);
    let list = "m0=http://127.0.0.1:1,m1=http://127.0.0.1:2";
    let keys = [
        ("discovery: http://127.0.0.1:1/shop".to_owned(), "v2 discovery is not supported"),
        ("proxy: 'on'".to_owned(), "there is no proxy"),
        ("discovery-token: shop".to_owned(), "unless they are given together"),
        ("discovery-srv-name: blue".to_owned(), "needs --discovery-srv"),
        (format!("initial_cluster: {list}"), "a cluster of its own"),
        (format!("cluster:\n  initial-cluster: {list}"), "a cluster of its own"),
    ];
    for (key, why) in &keys {
        assert_refused(from_file(&members, key), why);
    }
    for variable in ["ETCD_INITIAL_CLUSTER", "ETCD_INITIAL_CLUSTERS"] {
        let mut command = from_file(&members, "");
        command.env(variable, list);
        assert_refused(command, "a cluster of its own");
    }

    let mut sample = from_file(&members, "discovery:\ndiscovery-fallback: proxy\ndiscovery-srv:\nproxy: 'off'");
    members.cluster.start_as(0, sample.env("ETCD_DISCOVERY_SERVICE_HOST", "127.0.0.1"));
    members.until_ready(0);
    members.cluster.kill(0);
    let mut with_all_keys = from_file(&members, &keys.map(|(key, _)| key).join("\n"));
    members.cluster.start_as(0, with_all_keys.env("ETCD_INITIAL_CLUSTER", list));
    members.until_ready(0);
}
