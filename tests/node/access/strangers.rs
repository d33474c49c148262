//! Tests that default settings give nothing to a node or a client without credentials.

use super::security::{ask, create_certificates, node, tls};
use super::users::Client;
use crate::levels::released::samples_of;
use crate::monitoring::metrics::sample;
use paxos_harness::namespace::has_own_network;
use paxos_harness::{Cluster, kv, program, raw, request, text, until};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

const SECRET: &str = r#"{"val": "pin-1234"}"#;

/// Configures a node that other hosts can reach. TLS is optional for clients, to keep them simple.
fn exposed_node() -> Cluster {
    let nodes = [json!({"data": "data0", "rpc": "127.0.0.1:3000", "store": "127.0.0.1:4000", "listen": "0.0.0.0"})];
    let cluster = Cluster::at_fixed_ports(&json!({"nodes": nodes, "tls": tls("required", "optional")}).to_string());
    create_certificates(&cluster);
    cluster
}

fn status_of(method: &str, path: &str, token: &str) -> u16 {
    ask(&format!("http://127.0.0.1:4000{path}"), method, token, if method == "GET" { "" } else { SECRET }).status
}

fn until_ready(cluster: &Cluster) {
    until("the node to be ready", || cluster.ask(0, "GET", "/readyz", None).filter(|answer| answer.status == 200));
}

#[test]
fn a_node_that_nobody_added_gets_no_data_and_has_no_write_accepted() {
    let mut cluster = Cluster::started(1, &[]);
    let token = Client::admin(&cluster).token;
    let url = format!("http://{}", cluster.http_addresses[0]);
    assert_eq!(ask(&format!("{url}/kvstore/secret"), "PUT", &token, SECRET).status, 200);
    let config: Value = serde_json::from_slice(&fs::read(&cluster.config).unwrap()).unwrap();
    let peer = config["nodes"][0]["rpc"].as_str().unwrap();
    let (rpc, http) = (cluster.address(), cluster.address());
    cluster
        .join(&format!("node join --cluster paxos --node 1 --rpc {rpc} --http {http} --data outsider --peer 0={peer}"));

    let own_token = node(&cluster, &["token", "outsider", "--user", "outsider"]);
    until("its first message to arrive", || {
        let metrics = ask(&format!("{url}/metrics"), "GET", &token, "").body;
        sample(metrics.as_str()?, "paxos_peer_received_bytes_total").filter(|bytes| *bytes > 0.0)
    });
    for (method, body) in [("GET", ""), ("PUT", SECRET)] {
        let answer = ask(&format!("http://{http}/kvstore/secret?timeout_ms=1500"), method, &own_token, body);
        assert!(answer.status >= 500, "{answer:?}");
    }
    assert_eq!(ask(&format!("http://{http}/status"), "GET", &own_token, "").body["decided"], 0);
    assert_eq!(ask(&format!("{url}/users"), "GET", &own_token, "").status, 401);
    assert_eq!(ask(&format!("{url}/kvstore/secret"), "GET", &token, "").body["ver"], 1);
}

#[test]
fn a_node_beyond_loopback_is_closed_until_it_has_a_user() {
    if !has_own_network() {
        return;
    }
    let mut cluster = exposed_node();
    cluster.start(0);
    until_ready(&cluster);
    for token in ["", "pxs_made_up"] {
        for (method, path) in [
            ("PUT", "/kvstore/k"),
            ("GET", "/kvstore/k"),
            ("GET", "/kvstore/?consistency=local"),
            ("GET", "/backup"),
            ("GET", "/watch?prefix="),
            ("GET", "/status"),
            ("GET", "/members"),
            ("DELETE", "/users"),
        ] {
            assert_eq!(status_of(method, path, token), 401, "{method} {path} with {token:?}");
        }
        for rpc in ["kv/range", "kv/put", "lease/grant", "cluster/member/list", "maintenance/snapshot", "auth/enable"] {
            let answer = ask(&format!("http://127.0.0.1:4000/v3/{rpc}"), "POST", token, r#"{"key": "aw=="}"#);
            assert!((400..500).contains(&answer.status), "{rpc} with {token:?}: {answer:?}");
        }
    }
    kv_with_certificate(&cluster, &["put", "k", "v"]);

    let token = node(&cluster, &["token", "config.json", "0"]);
    until("the token to count", || (status_of("GET", "/kvstore/k", &token) == 200).then_some(()));
    // Removing the users does not open the node, and neither does a restart.
    assert_eq!(ask("http://127.0.0.1:4000/users", "DELETE", &token, "").status, 200);
    assert_eq!(status_of("GET", "/kvstore/k", ""), 401);
    cluster.kill(0);
    cluster.start(0);
    until_ready(&cluster);
    assert_eq!(status_of("GET", "/kvstore/k", ""), 401);

    cluster.kill(0);
    cluster.start_with(0, &["--insecure"]);
    until_ready(&cluster);
    assert_eq!(status_of("GET", "/kvstore/k", ""), 200);
}

#[test]
fn a_token_from_before_the_first_start_leaves_no_open_moment() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.init(0);
    let token = node(&cluster, &["token", "config.json", "0"]);
    let url = format!("http://{}/kvstore/k", cluster.http_addresses[0]);
    cluster.spawn_as(0, &mut cluster.command(0));
    until("the token to count", || {
        assert_ne!(request(&url, "PUT", Some(json!({"val": "planted"})))?.status, 200);
        (ask(&format!("{url}?consistency=local"), "GET", "", "").status == 401).then_some(())
    });
    until("the key to be absent", || (ask(&url, "GET", &token, "").body["ver"] == 0).then_some(()));
}

#[test]
fn an_upgrade_that_would_lock_clients_out_is_refused() {
    if !has_own_network() {
        return;
    }
    let samples = samples_of("06fb914");
    let mut config: Value = serde_json::from_slice(&fs::read(samples.path().join("config.json")).unwrap()).unwrap();
    config["tls"] = tls("required", "required");
    config["nodes"][0]["listen"] = "0.0.0.0".into();
    config["nodes"][0]["data"] = json!(samples.path().join("data/0"));
    let mut cluster = Cluster::at_fixed_ports(&config.to_string());
    create_certificates(&cluster);
    let stored = || ["data.mdb", "journal"].map(|file| fs::read(samples.path().join("data/0").join(file)).unwrap());
    let before = stored();
    cluster.spawn_as(0, &mut cluster.command(0));
    assert!(!cluster.reap(0).success());
    let why = fs::read_to_string(cluster.log(0)).unwrap();
    assert!(why.contains("would refuse them") && why.contains("--insecure"), "{why}");
    assert!(stored() == before, "the old release must still be able to open the directory");
    cluster.start_with(0, &["--insecure"]);
}

/// Runs `kv` with the certificate of a client of `cluster`, which is an [`exposed_node`].
fn kv_with_certificate(cluster: &Cluster, arguments: &[&str]) {
    let mut kv = Command::new(program("kv"));
    kv.current_dir(cluster.directory.path()).args(["--ca=tls/ca.pem", "--endpoint=127.0.0.1:4000"]);
    let output = kv.args(["--cert=tls/user-ada.pem", "--cert-key=tls/user-ada.key"]).args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
}

fn assert_restore_is_refused(target: &Cluster, file: &str) {
    let (status, _, why) = kv(&target.http_addresses, &["restore", file]);
    assert!(status == 1 && why.contains("nothing was written") && why.contains("--open"), "{status}: {why}");
    assert_eq!(target.get(0, "secret").unwrap().body["ver"], 0);
}

#[test]
fn a_backup_with_users_is_not_restored_where_other_hosts_could_read_it_meanwhile() {
    if !has_own_network() {
        return;
    }
    let mut target = exposed_node();
    target.start_with(0, &["--insecure"]);
    let source = Cluster::started(1, &[]);
    let admin = Client::admin(&source);
    admin.expect_ok("PUT", "/kvstore/secret", SECRET);
    assert_eq!(admin.ask("GET", "/backup", "").status, 400, "format 1 would lose the users");
    let file = source.directory.path().join("backup").display().to_string();
    let backup = ask(&format!("http://{}/backup?format=2", source.http_addresses[0]), "GET", &admin.token, "");
    fs::write(&file, backup.body.as_str().unwrap()).unwrap();
    until_ready(&target);

    assert_restore_is_refused(&target, &file);
    let (status, _, why) = kv(&target.http_addresses, &["restore", "--open", &file]);
    assert_eq!(status, 0, "{why}");
}

#[test]
fn a_backup_with_users_is_not_restored_into_an_open_cluster_that_would_refuse_them() {
    let source = Cluster::started(1, &[]);
    let admin = Client::admin(&source);
    admin.expect_ok("PUT", "/kvstore/secret", SECRET);
    let file = source.directory.path().join("backup").display().to_string();
    let backup = ask(&format!("http://{}/backup?format=2", source.http_addresses[0]), "GET", &admin.token, "");
    fs::write(&file, backup.body.as_str().unwrap()).unwrap();

    let target = Cluster::started(1, &[]);
    node(&target, &["token", "config.json", "0", "--prepare"]);
    until("the prepared user", || target.ask(0, "GET", "/users", None)?.body["users"].get(0).cloned());
    assert_restore_is_refused(&target, &file);
}

#[test]
fn the_backup_of_a_closed_node_is_restored_only_into_a_closed_cluster() {
    if !has_own_network() {
        return;
    }
    let open = Cluster::started(1, &[]);
    let mut source = exposed_node();
    source.start(0);
    until_ready(&source);
    let files = ["online", "beside", "offline"].map(|name| open.directory.path().join(name).display().to_string());
    kv_with_certificate(&source, &["put", "secret", "pin-1234"]);
    kv_with_certificate(&source, &["backup", &files[0]]);
    kv_with_certificate(&source, &["backup", "--data=data0", &files[1]]);
    source.kill(0);
    kv_with_certificate(&source, &["backup", "--data=data0", &files[2]]);
    files.iter().for_each(|file| assert_restore_is_refused(&open, file));

    let mut closed = exposed_node();
    closed.start(0);
    until_ready(&closed);
    kv_with_certificate(&closed, &["restore", &files[2]]);
}

#[test]
fn a_page_that_has_pointed_its_domain_at_the_node_reads_nothing() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.start_with(0, &["--host-alias=db.example"]);
    until_ready(&cluster);
    let status = |host: &str, path: &str| {
        let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
        raw(&cluster.http_addresses[0], request.as_bytes()).unwrap().status
    };
    for path in ["/kvstore/k", "/kvstore/", "/backup", "/status", "/members"] {
        let hosts = ["page.example:4000", "db.example:4000", "localhost:4000", "127.0.0.1"];
        assert_eq!(hosts.map(|host| status(host, path)), [403, 200, 200, 200], "{path}");
    }
    assert_eq!(["/readyz", "/metrics"].map(|path| status("page.example", path)), [200, 200]);
}
