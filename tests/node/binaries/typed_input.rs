//! Tests that the binaries accept input as people type and paste it, and that their errors name the
//! next step.

use crate::access::security::{node, tls};
use flate2::Compression;
use flate2::write::GzEncoder;
use paxos_harness::{Cluster, kv, program, text, until};
use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::process::Command;

fn start_ready_node() -> Cluster {
    let cluster = Cluster::started(1, &[]);
    crate::levels::until_ready(&cluster, 0);
    cluster
}

/// Runs a command line in the cluster's directory, with its folder `home` as the home directory.
/// Returns the exit status and all output.
fn run(cluster: &Cluster, line: &str) -> (i32, String) {
    let directory = cluster.directory.path();
    let mut words = line.split(' ');
    let mut command = Command::new(program(words.next().unwrap()));
    command.current_dir(directory).env("HOME", directory.join("home")).env("PAXOS_TOKEN", "");
    let output =
        command.env("PAXOS_ENDPOINTS", format!("http://{}", cluster.http_addresses[0])).args(words).output().unwrap();
    (output.status.code().unwrap(), text(&output.stdout) + &text(&output.stderr))
}

#[track_caller]
fn assert_prints(cluster: &Cluster, line: &str, status: i32, words: &str) -> String {
    let (ended, output) = run(cluster, line);
    assert!(ended == status && output.contains(words), "{line}: {ended} {output}");
    output
}

#[test]
fn lease_ids_are_accepted_as_etcdctl_prints_them() {
    let cluster = start_ready_node();
    for id in [10, 16, 32] {
        assert_prints(
            &cluster,
            &format!("kv lease grant 10m --id {id:#x}"),
            0,
            &format!(r#"{{"lease":{id},"ttl":600}}"#),
        );
        assert_prints(&cluster, &format!("kv put of-{id} x --lease {id:016x}"), 0, &format!(r#""lease":{id},"#));
    }
    assert_prints(&cluster, "kv lease show 000000000000000a", 0, "of-10");
    assert_prints(&cluster, "kv lease renew 0000000000000010", 0, r#""lease":16,"#);
    for line in ["kv lease show 20", "kv lease revoke 20", "kv put k v --lease 20"] {
        assert_prints(&cluster, line, 2, "write 0x20");
    }
    let put = cluster.ask(0, "PUT", "/kvstore/too?lease=0000000000000020", Some(json!({"val": "x"})));
    assert_eq!(put.unwrap().body["lease"], 32);
    assert_eq!(cluster.ask(0, "DELETE", "/leases/0000000000000020", None).unwrap().body["lease"], 32);
    assert_prints(&cluster, "kv lease revoke 0000000000000010", 0, r#"{"lease":16}"#);
    for (path, body, status) in [
        ("/v3/lease/revoke", json!({"ID": "0000000000000010"}), 400),
        ("/v3/kv/put", json!({"key": "aw==", "lease": "0000000000000010"}), 400),
        ("/v3/kv/range", json!({"key": "aw==", "limit": "0000000000000010"}), 200),
    ] {
        assert_eq!(cluster.ask(0, "POST", path, Some(body)).unwrap().status, status, "{path}");
    }
    assert_eq!(run(&cluster, "kv keys").1, "of-10\n");

    for id in ["1000000000000010", "0x1000000000000010", "-1000000000000010", "-0x1000000000000010", "-00000000000001a"]
    {
        assert_prints(&cluster, &format!("kv lease grant 10m --id {id}"), 0, "");
    }
    assert_prints(&cluster, "kv lease show -00000000000001a", 0, r#""lease":-26,"#);
    assert_prints(&cluster, "kv lease revoke 1000000000000010", 2, "write 0x38d7ea4c6800a if the lease ID is decimal");
    assert_prints(&cluster, "kv lease revoke 0x38d7ea4c6800a", 0, r#"{"lease":1000000000000010}"#);
    assert_prints(
        &cluster,
        "kv lease revoke -1000000000000010",
        2,
        "write -0x38d7ea4c6800a if the lease ID is decimal",
    );
    assert_prints(&cluster, "kv lease show --help", 0, "Usage");
}

#[test]
fn durations_take_units_and_lists_take_commas() {
    let cluster = start_ready_node();
    let put: Value =
        serde_json::from_str(&assert_prints(&cluster, "kv --timeout-ms 1m put k v --ttl 1h30m", 0, "")).unwrap();
    assert_prints(&cluster, &format!("kv lease show {}", put["lease"]), 0, r#""ttl":5400"#);
    assert_prints(&cluster, "kv lock name --ttl 1m --wait 1m -- true", 0, "");
    let put = cluster.ask(0, "PUT", "/kvstore/k?ttl=5m&timeout_ms=20s", Some(json!({"val": "v"}))).unwrap();
    assert_prints(&cluster, &format!("kv lease show {}", put.body["lease"]), 0, r#""ttl":300"#);
    assert_eq!(cluster.ask(0, "POST", "/leases", Some(json!({"ttl": "1h"}))).unwrap().body["ttl"], 3600);
    assert_prints(&cluster, "kv put k v --ttl 2500ms", 2, "whole number of seconds");
    assert_prints(&cluster, "kv put k v --ttl soon", 2, "90s");
    assert_prints(&cluster, "node --watch-progress-ms 5s certs config.json --days 90d", 0, "node0.pem");
    for option in ["--endpoint", "--endpoints"] {
        assert_prints(
            &cluster,
            &format!("kv {option} http://{0},http://{0}, get --raw k", cluster.http_addresses[0]),
            0,
            "v",
        );
    }
    assert_prints(&cluster, "kv --endpoint http://a:1,b:x get k", 2, r#""b:x""#);
    assert_prints(&cluster, "kv config set window=16,snapshot_every=128", 0, r#""snapshot_every":128,"window":16"#);
}

#[test]
fn a_compaction_may_be_repeated() {
    let cluster = start_ready_node();
    for _ in 0..3 {
        assert_prints(&cluster, "kv put k v", 0, "");
    }
    for revision in [3, 3, 2] {
        assert_prints(&cluster, &format!("kv compact {revision}"), 0, &format!(r#"{{"compacted":{revision}}}"#));
    }
    assert_prints(&cluster, "kv compact 99", 2, "higher than the current revision");
}

#[test]
fn a_compressed_backup_is_restored_or_its_format_is_reported() {
    let from = start_ready_node();
    let to = start_ready_node();
    assert_prints(&from, "kv put k packed", 0, "");
    assert_prints(&from, "kv backup plain.gz", 0, "not compressed");
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(kv(&from.http_addresses, &["backup", "-"]).1.as_bytes()).unwrap();
    let packed = packed.finish().unwrap();
    for (bytes, status, words) in [
        (&b"\x28\xb5\x2f\xfd and so on"[..], 1, "zstdcat FILE | kv restore -"),
        (&packed[..packed.len() - 4], 1, "gzip, and cannot be unpacked"),
        (&packed, 0, r#""restored":1"#),
    ] {
        fs::write(to.directory.path().join("file"), bytes).unwrap();
        assert_prints(&to, "kv restore file", status, words);
    }
    assert_prints(&to, "kv get --raw k", 0, "packed");
}

#[test]
fn mistyped_tokens_and_permissions_are_not_misinterpreted() {
    let cluster = start_ready_node();
    let write = |name: &str, text: &str| fs::write(cluster.directory.path().join(name), text).unwrap();
    write("blank", "\n");
    assert_prints(&cluster, "kv --token-file blank get k", 0, "blank is empty");
    fs::create_dir(cluster.directory.path().join("home")).unwrap();
    write("home/token", &node(&cluster, &["token", "config.json", "0"]));
    until("the token to count", || cluster.get(0, "k").filter(|answer| answer.status == 401));
    assert_prints(&cluster, "kv --token-file blank get k", 2, "blank is empty");
    assert_prints(&cluster, "kv get k", 2, "PAXOS_TOKEN is set, but empty");
    let set = "kv --token-file=~/token user set";
    for list in ["read:a/,write:b/", "read:a/,admin", "health;read:"] {
        assert_prints(&cluster, &format!("{set} shop {list}"), 2, "several permissions");
    }
    let token_of_nobody = set.replace(" set", " token nobody");
    assert!(!assert_prints(&cluster, &token_of_nobody, 2, "no user").contains("version"));
    write("printed", &assert_prints(&cluster, &format!("{set} shop read:k"), 0, "token"));
    assert_prints(&cluster, "kv --token-file printed get k", 0, "");
    for doubtful in ["read:a/, write:b/", "read:a/*"] {
        assert_prints(&cluster, &format!("{set} shop {doubtful}"), 0, "is taken literally");
    }
}

#[test]
fn a_tilde_is_the_home_directory_unless_a_release_has_stored_data_below_it() {
    let mut cluster = Cluster::new(1, &[]);
    let directory = cluster.directory.path().to_owned();
    let own = json!({"data": "~/paxos", "rpc": cluster.address(), "http": cluster.address()});
    fs::write(directory.join("home.json"), json!([own]).to_string()).unwrap();
    assert_prints(&cluster, "node init home.json 0", 0, "ready to start");
    assert_prints(&cluster, "node certs home.json --into=~/tls", 0, "home/tls/node0.pem");
    assert!(directory.join("home/paxos").is_dir() && !directory.join("~").exists());

    fs::rename(directory.join("home"), directory.join("~")).unwrap();
    let output = assert_prints(&cluster, "node init home.json 0", 0, "~ is not expanded");
    assert_prints(&cluster, "node certs home.json --into=~/tls", 0, "Nothing was made");
    assert_prints(&cluster, "node certs home.json --into=~/tls --node 0=[0::2]", 0, "~/tls/node0.pem");
    assert_prints(&cluster, "node certs home.json --into=~/tls --node 0=::2", 0, "Nothing was made");
    assert_prints(&cluster, "node certs home.json --into=~/tls --node 0=::3", 0, "node0.pem");
    assert_prints(&cluster, "node certs home.json --into=~/tls --node 0=::2", 0, "Nothing was made");
    assert!(!directory.join("home").exists(), "{output}");
}

#[test]
fn messages_show_how_to_create_the_certificate_of_a_new_node() {
    let mut options = tls("required", "optional");
    for file in ["certificate", "key"] {
        options[file] = options[file].as_str().unwrap().replace("tls/", "~/tls/").into();
    }
    let mut cluster = Cluster::new(1, &[("tls", options)]);
    let directory = cluster.directory.path().to_owned();
    assert_prints(&cluster, "node config.json 0", 1, "this host: node certs config.json");
    node(&cluster, &["certs", "config.json"]);
    assert_eq!(node(&cluster, &["certs", "config.json"]).lines().count(), 1);
    let mut command = cluster.command(0);
    cluster.start_as(0, command.env("HOME", &directory));
    crate::levels::until_ready(&cluster, 0);

    let add = format!("kv member add {} --http {}", cluster.address(), cluster.address());
    let output = assert_prints(&cluster, &add, 0, "node certs CONFIG --node 1=127.0.0.1\n");
    let added: Value = serde_json::from_str(output.lines().next().unwrap()).unwrap();
    let join = added["command"].as_str().unwrap().replace(" FILE", " config.json");
    let output = assert_prints(&cluster, &join, 1, "node certs config.json --node 1=127.0.0.1");
    assert!(output.contains("home/tls/node1.pem"), "{output}");
    for url in ["https://127.0.0.1", "https://127.0.0.1:3000", "127.0.0.1:3000/"] {
        assert_prints(&cluster, &format!("node certs config.json --node 1={url}"), 2, "not a URL");
    }
    assert_eq!(node(&cluster, &["certs", "config.json", "--node", "1=127.0.0.1:3000"]), "tls/node1.pem");
}
