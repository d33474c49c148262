//! Tests `paxos-etcd` when it listens on Unix sockets.

use super::swap::{Members, assert_refused};
use paxos_harness::{program, text, until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

fn post(socket: &Path, path: &str, body: Value) -> Value {
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "--unix-socket"]).arg(socket);
    let output = curl.args([&format!("http://localhost/v3/{path}"), "-d", &body.to_string()]).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

#[test]
fn a_single_member_needs_no_tcp_port() {
    let mut members = Members::new(1);
    let directory = members.cluster.directory.path().to_owned();
    let socket = directory.join("clients.sock");
    let clients = format!("unix://{}", socket.display());
    let command = |data: &str| {
        let mut command = Command::new(program("paxos-etcd"));
        command.current_dir(&directory).args(["--name=m", "--data-dir", data, "--initial-cluster=m=unix://peers:1"]);
        command.args(["--listen-peer-urls=unix://peers:1", "--initial-advertise-peer-urls=unix://peers:1"]);
        command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
        command
    };
    fs::write(&socket, "not a socket").unwrap();
    assert_refused(command("data"), "cannot listen for clients on the Unix socket");
    assert_eq!(text(&fs::read(&socket).unwrap()), "not a socket");
    fs::remove_file(&socket).unwrap();

    members.cluster.start_as(0, &mut command("data"));
    until("a write", || post(&socket, "kv/put", json!({"key": "aw=="})).get("header").cloned());
    assert_refused(command("other"), "cannot listen for clients on the Unix socket");
    let member = until("the member's name", || {
        Some(post(&socket, "cluster/member/list", json!({}))["members"][0].clone()).filter(|it| it["name"] == "m")
    });
    assert_eq!([&member["peerURLs"], &member["clientURLs"]], [&json!(["unix://peers:1"]), &json!([clients])]);
    let added = post(&socket, "cluster/member/add", json!({"peerURLs": [members.peers[0]]}));
    assert!(added["error"].as_str().unwrap().contains("Unix socket"), "{added}");

    // The killed member leaves its socket behind.
    members.cluster.kill(0);
    members.cluster.start_as(0, &mut command("data"));
    until("the key", || (post(&socket, "kv/range", json!({"key": "aw=="}))["count"] == "1").then_some(()));
}

#[test]
fn members_of_a_cluster_serve_a_socket_beside_tcp() {
    let mut members = Members::new(2);
    let list = members.list(0..2);
    let both = format!("--listen-client-urls=unix:m0.sock,http://{}", members.cluster.http_addresses[0]);
    let without_tcp = ["--listen-peer-urls=unix://peers.sock"];
    assert_refused(members.command(0, &list, &without_tcp), "this member has peers, which need TCP");
    assert_refused(members.command(0, "m0=unix://a:1,m1=unix://b:1", &[]), "only in a single-member cluster");
    assert_refused(members.command(0, &list, &["--listen-client-urls=unix://"]), "the path of a socket");

    members.start(0, &list, &[&both]);
    members.start(1, &list, &[]);
    members.until_ready(0);
    post(&members.cluster.directory.path().join("m0.sock"), "kv/put", json!({"key": "aw=="}));
    assert!(members.has_key(0, "k") && members.has_key(1, "k"));
}
