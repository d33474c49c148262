//! Tests how `kv` chooses its endpoints, and which requests it sends to them.

use crate::access::security::{create_certificates, tls};
use paxos_harness::{Cluster, kv, program, text, until, wait};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};

/// Runs `kv` with these variables in its environment. Returns its exit status, output and error
/// output.
pub(super) fn kv_with_env(environment: &[(&str, &str)], arguments: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(program("kv"));
    let Output { status, stdout, stderr } =
        command.envs(environment.iter().copied()).args(arguments).output().expect("kv runs");
    (status.code().expect("kv ends by itself"), text(&stdout), text(&stderr))
}

fn urls(cluster: &Cluster) -> String {
    cluster.http_addresses.iter().map(|store| format!("http://{store}")).collect::<Vec<_>>().join(", ")
}

#[test]
fn endpoints_and_proxies_come_from_the_environment() {
    let cluster = Cluster::started(1, &[]);
    until("a leader", || cluster.get(0, "k").filter(|answer| answer.status == 200));
    let urls = urls(&cluster);
    // A proxy is for connections to other machines. Nothing listens at the address of this one.
    let proxies = ["http_proxy", "HTTP_PROXY", "ALL_PROXY", "all_proxy"].map(|name| (name, "http://127.0.0.1:1"));
    let environment = [&[("PAXOS_ENDPOINTS", urls.as_str())][..], &proxies].concat();
    let entry = json!({"key": "k", "val": "v", "ver": 1}).to_string() + "\n";
    assert_eq!(kv_with_env(&environment, &["put", "k", "v"]), (0, entry.clone(), String::new()));
    let localhost = format!("--endpoint={}", urls.replace("127.0.0.1", "localhost"));
    assert_eq!(kv_with_env(&environment, &[&localhost, "get", "k"]), (0, entry, String::new()));
    let (status, _, err) = kv_with_env(&[("PAXOS_ENDPOINTS", "http://127.0.0.1:1,127.0.0.1")], &["get", "k"]);
    assert!(status == 2 && err.contains("PAXOS_ENDPOINTS has \"127.0.0.1\""), "{status} {err}");
}

#[test]
fn an_endpoint_without_a_scheme_has_tls_only_with_a_ca_or_a_certificate() {
    let mut cluster = Cluster::new(1, &[("tls", tls("required", "optional"))]);
    create_certificates(&cluster);
    cluster.start(0);
    let address = cluster.http_addresses[0].as_str();
    let file = |name: &str| cluster.directory.path().join("tls").join(name).display().to_string();
    let ca = file("ca.pem");
    // Each line of `kv status` begins with the URL that was asked.
    let asked = |environment: &[(&str, &str)], options: &[&str]| {
        let (_, out, _) = kv_with_env(environment, &[options, &["status"]].concat());
        out.lines().filter_map(|line| line.split(' ').next()).collect::<Vec<_>>().join(" ")
    };
    let plain = format!("http://{address}");
    let encrypted = format!("https://{address}");
    until("a write", || (kv_with_env(&[], &["--endpoint", address, "put", "k", "v"]).0 == 0).then_some(()));
    assert_eq!(kv_with_env(&[("PAXOS_ENDPOINTS", address), ("PAXOS_CA", &ca)], &["get", "--raw", "k"]).1, "v");
    assert_eq!(asked(&[("PAXOS_ENDPOINTS", address), ("PAXOS_CA", "")], &[]), plain);
    assert_eq!(asked(&[("PAXOS_CA", &ca)], &["--endpoint", address]), encrypted);
    let mixed = format!("{address}, {plain}");
    assert_eq!(asked(&[("PAXOS_ENDPOINTS", &mixed)], &["--ca", &ca]), format!("{encrypted} {plain}"));
    let certificate = ["--cert", &file("user-ada.pem"), "--cert-key", &file("user-ada.key")];
    assert_eq!(asked(&[("PAXOS_ENDPOINTS", address)], &certificate), encrypted);
    let variables = [("PAXOS_ENDPOINTS", address), ("PAXOS_CERT", certificate[1]), ("PAXOS_CERT_KEY", certificate[3])];
    assert_eq!(asked(&variables, &[]), encrypted);
    let (status, _, err) = kv_with_env(&variables[..2], &["get", "k"]);
    assert!(status == 2 && err.contains("PAXOS_CERT is set, but PAXOS_CERT_KEY is not"), "{status}: {err}");

    let port = address.rsplit(':').next().expect("a port");
    let names = format!("localhost:{port},[::ffff:127.0.0.1]:{port}");
    assert_eq!(
        asked(&[], &["--endpoints", &names]),
        format!("http://localhost:{port} http://[::ffff:127.0.0.1]:{port}")
    );
    for (wrong, hint) in [("localhost", "HOST:PORT"), ("localhost:99999", "HOST:PORT"), ("::1:4000", "[::1]:4000")] {
        let (status, _, err) = kv_with_env(&[], &["--endpoint", wrong, "get", "k"]);
        assert!(status == 2 && err.contains(hint), "{wrong}: {status} {err}");
    }
}

/// If `kv` waited for the endpoint that hangs, each command would take ten minutes.
#[test]
fn an_endpoint_that_hangs_costs_little_time() {
    let cluster = Cluster::started(3, &[]);
    until("a leader", || cluster.get(1, "k").filter(|answer| answer.status == 200));
    let hangs = (cluster.leader(1) + 1) % 3;
    cluster.hang(hangs);
    let endpoints = [hangs, (hangs + 1) % 3].map(|node| format!("--endpoint=http://{}", cluster.http_addresses[node]));
    for command in [&["put", "k", "v"][..], &["get", "k"], &["keys"], &["delete", "k"], &["status", "--table"]] {
        let mut kv = Command::new(program("kv"));
        kv.args(&endpoints).arg("--timeout-ms=600000").args(command).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = kv.spawn().expect("kv runs");
        let output = child.stdout.take().expect("the output is piped");
        let status = wait(child);
        let output = std::io::read_to_string(output).expect("text");
        assert_eq!(status.success(), command[0] != "status", "{command:?}: {status}");
        assert_eq!(output.contains("no answer within 2.5 s"), command[0] == "status", "{command:?}: {output}");
    }
}

#[test]
fn the_status_table_shows_all_nodes_whichever_node_is_asked() {
    let mut cluster = Cluster::started(3, &[]);
    let rows = |asked: &[String]| {
        let (status, out, err) = kv(asked, &["status", "--table"]);
        let rows: Vec<Vec<String>> =
            out.lines().map(|line| line.split_whitespace().map(str::to_owned).collect()).collect();
        (status, rows, err)
    };
    let (_, rows_of_all, err) = until("all nodes to follow one leader", || {
        let follows = |row: &Vec<String>, leader: &str| row[6] == "yes" && row[3] == leader && leader != "-";
        Some(rows(&cluster.http_addresses[1..2]))
            .filter(|(_, rows, _)| rows[1..].iter().all(|row| follows(row, &rows[1][3])))
    });
    assert_eq!(rows_of_all[0], ["node", "address", "role", "leader", "decided", "applied", "ready", "error"], "{err}");
    for (node, row) in rows_of_all[1..].iter().enumerate() {
        assert_eq!((&row[0], &row[1]), (&node.to_string(), &cluster.http_addresses[node]));
        assert_eq!(row.len(), 7, "{row:?} has no error");
    }
    assert_eq!(rows_of_all.len(), 4);
    cluster.kill(2);
    let (status, rows, err) = rows(&cluster.http_addresses[..1]);
    assert!(status == 1 && err.contains("1 of 3"), "{status} {err}");
    assert!(
        rows[3][..3] == ["2", &cluster.http_addresses[2], "-"] && rows[3][6] == "no" && rows[3].len() > 7,
        "{rows:?}"
    );
}

#[test]
fn a_listing_continues_after_the_last_key_of_the_previous_page() {
    let cluster = Cluster::started(1, &[]);
    let keys = ["a", "a\u{1}", "a b", "b", "z/.."];
    for key in keys {
        assert_eq!(kv(&cluster.http_addresses, &["put", key, "v"]).0, 0);
    }
    let mut listed = Vec::new();
    let mut after = String::new();
    loop {
        let (status, out, err) = kv(&cluster.http_addresses, &["keys", "--limit=2", "--after", &after]);
        assert_eq!((status, err.as_str()), (0, ""));
        let Some(last) = out.lines().last() else { break };
        after = last.to_owned();
        listed.extend(out.lines().map(str::to_owned));
    }
    assert_eq!(listed, keys);
}

/// A proxy that tidies paths up would send these to other keys.
#[test]
fn a_key_with_dot_segments_is_not_changed_on_the_way() {
    let cluster = Cluster::started(1, &[]);
    until("a leader", || cluster.get(0, "k").filter(|answer| answer.status == 200));
    for key in ["a/../b", "..", "./c"] {
        let entry = |val: &str, ver: u64| json!({"key": key, "val": val, "ver": ver}).to_string() + "\n";
        assert_eq!(kv(&cluster.http_addresses, &["put", key, "v"]), (0, entry("v", 1), String::new()));
        assert_eq!(kv(&cluster.http_addresses, &["get", "--local", key]), (0, entry("v", 1), String::new()));
        assert_eq!(kv(&cluster.http_addresses, &["delete", "--ver=1", key]).0, 3);
        assert_eq!(kv(&cluster.http_addresses, &["delete", "--ver=2", key]), (0, entry("", 2), String::new()));
    }
}

#[test]
fn a_watch_survives_the_restart_of_its_node_and_shows_the_newest_value() {
    let mut cluster = Cluster::started(3, &[]);
    until("a write", || cluster.put(0, "k", "1", Some(1)).filter(|answer| matches!(answer.status, 200 | 409)));
    let endpoint = format!("--endpoint=http://{}", cluster.http_addresses[1]);
    let mut child = Command::new(program("kv"))
        .args([endpoint.as_str(), "watch", "k"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the program runs");
    let mut lines = BufReader::new(child.stdout.take().expect("the output is piped")).lines();
    let mut next = || -> Value { serde_json::from_str(&lines.next().expect("a line").expect("text")).expect("JSON") };
    assert_eq!(next()["ver"], 1);
    cluster.kill(1);
    for ver in [2, 3] {
        until("a write", || {
            cluster.put(0, "k", &ver.to_string(), Some(ver)).filter(|answer| matches!(answer.status, 200 | 409))
        });
    }
    cluster.start(1);
    assert_eq!(next(), json!({"key": "k", "val": "3", "ver": 3}));
    child.kill().expect("a child can be killed");
    wait(child);
}
