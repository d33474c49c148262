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

fn ready() -> Cluster {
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
    let output = command.env("PAXOS_ENDPOINTS", format!("http://{}", cluster.stores[0])).args(words).output().unwrap();
    (output.status.code().unwrap(), text(&output.stdout) + &text(&output.stderr))
}

#[track_caller]
fn says(cluster: &Cluster, line: &str, status: i32, words: &str) -> String {
    let (ended, output) = run(cluster, line);
    assert!(ended == status && output.contains(words), "{line}: {ended} {output}");
    output
}

#[test]
fn lease_ids_are_accepted_as_etcdctl_prints_them() {
    let cluster = ready();
    for id in [10, 16, 32] {
        says(&cluster, &format!("kv lease grant 10m --id {id:#x}"), 0, &format!(r#"{{"lease":{id},"ttl":600}}"#));
        says(&cluster, &format!("kv put of-{id} x --lease {id:016x}"), 0, &format!(r#""lease":{id},"#));
    }
    says(&cluster, "kv lease show 000000000000000a", 0, "of-10");
    says(&cluster, "kv lease renew 0000000000000010", 0, r#""lease":16,"#);
    for line in ["kv lease show 20", "kv lease revoke 20", "kv put k v --lease 20"] {
        says(&cluster, line, 2, "write 0x20");
    }
    let put = cluster.ask(0, "PUT", "/kvstore/too?lease=0000000000000020", Some(json!({"val": "x"})));
    assert_eq!(put.unwrap().body["lease"], 32);
    assert_eq!(cluster.ask(0, "DELETE", "/leases/0000000000000020", None).unwrap().body["lease"], 32);
    says(&cluster, "kv lease revoke 0000000000000010", 0, r#"{"lease":16}"#);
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
        says(&cluster, &format!("kv lease grant 10m --id {id}"), 0, "");
    }
    says(&cluster, "kv lease show -00000000000001a", 0, r#""lease":-26,"#);
    says(&cluster, "kv lease revoke 1000000000000010", 2, "write 0x38d7ea4c6800a if it is decimal");
    says(&cluster, "kv lease revoke 0x38d7ea4c6800a", 0, r#"{"lease":1000000000000010}"#);
    says(&cluster, "kv lease revoke -1000000000000010", 2, "write -0x38d7ea4c6800a if it is decimal");
    says(&cluster, "kv lease show --help", 0, "Usage");
}

#[test]
fn durations_take_units_and_lists_take_commas() {
    let cluster = ready();
    let put: Value = serde_json::from_str(&says(&cluster, "kv --timeout-ms 1m put k v --ttl 1h30m", 0, "")).unwrap();
    says(&cluster, &format!("kv lease show {}", put["lease"]), 0, r#""ttl":5400"#);
    says(&cluster, "kv lock name --ttl 1m --wait 1m -- true", 0, "");
    let put = cluster.ask(0, "PUT", "/kvstore/k?ttl=5m&timeout_ms=20s", Some(json!({"val": "v"}))).unwrap();
    says(&cluster, &format!("kv lease show {}", put.body["lease"]), 0, r#""ttl":300"#);
    assert_eq!(cluster.ask(0, "POST", "/leases", Some(json!({"ttl": "1h"}))).unwrap().body["ttl"], 3600);
    says(&cluster, "kv put k v --ttl 2500ms", 2, "whole number of seconds");
    says(&cluster, "kv put k v --ttl soon", 2, "90s");
    says(&cluster, "node --watch-progress-ms 5s certs config.json --days 90d", 0, "node0.pem");
    for option in ["--endpoint", "--endpoints"] {
        says(&cluster, &format!("kv {option} http://{0},http://{0}, get --raw k", cluster.stores[0]), 0, "v");
    }
    says(&cluster, "kv --endpoint http://a:1,b:x get k", 2, r#""b:x""#);
    says(&cluster, "kv config set window=16,snapshot_every=128", 0, r#""snapshot_every":128,"window":16"#);
}

#[test]
fn a_compaction_may_be_repeated() {
    let cluster = ready();
    for _ in 0..3 {
        says(&cluster, "kv put k v", 0, "");
    }
    for revision in [3, 3, 2] {
        says(&cluster, &format!("kv compact {revision}"), 0, &format!(r#"{{"compacted":{revision}}}"#));
    }
    says(&cluster, "kv compact 99", 2, "above the present one");
}

#[test]
fn a_compressed_backup_is_restored_or_its_format_is_reported() {
    let from = ready();
    let to = ready();
    says(&from, "kv put k packed", 0, "");
    says(&from, "kv backup plain.gz", 0, "not compressed");
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(kv(&from.stores, &["backup", "-"]).1.as_bytes()).unwrap();
    let packed = packed.finish().unwrap();
    for (bytes, status, words) in [
        (&b"\x28\xb5\x2f\xfd and so on"[..], 1, "zstdcat FILE | kv restore -"),
        (&packed[..packed.len() - 4], 1, "gzip, and cannot be unpacked"),
        (&packed, 0, r#""restored":1"#),
    ] {
        fs::write(to.directory.path().join("file"), bytes).unwrap();
        says(&to, "kv restore file", status, words);
    }
    says(&to, "kv get --raw k", 0, "packed");
}

#[test]
fn mistyped_tokens_and_permissions_are_not_misinterpreted() {
    let cluster = ready();
    let write = |name: &str, text: &str| fs::write(cluster.directory.path().join(name), text).unwrap();
    write("blank", "\n");
    says(&cluster, "kv --token-file blank get k", 0, "blank is empty");
    fs::create_dir(cluster.directory.path().join("home")).unwrap();
    write("home/token", &node(&cluster, &["token", "config.json", "0"]));
    until("the token to count", || cluster.get(0, "k").filter(|answer| answer.status == 401));
    says(&cluster, "kv --token-file blank get k", 2, "blank is empty");
    says(&cluster, "kv get k", 2, "PAXOS_TOKEN is set, but empty");
    let set = "kv --token-file=~/token user set";
    for list in ["read:a/,write:b/", "read:a/,admin", "health;read:"] {
        says(&cluster, &format!("{set} shop {list}"), 2, "several permissions");
    }
    let token_of_nobody = set.replace(" set", " token nobody");
    assert!(!says(&cluster, &token_of_nobody, 2, "no user").contains("version"));
    write("printed", &says(&cluster, &format!("{set} shop read:k"), 0, "token"));
    says(&cluster, "kv --token-file printed get k", 0, "");
    for doubtful in ["read:a/, write:b/", "read:a/*"] {
        says(&cluster, &format!("{set} shop {doubtful}"), 0, "is taken literally");
    }
}

#[test]
fn a_tilde_is_the_home_directory_unless_a_release_has_stored_data_below_it() {
    let mut cluster = Cluster::new(1, &[]);
    let directory = cluster.directory.path().to_owned();
    let own = json!({"data": "~/paxos", "rpc": cluster.address(), "http": cluster.address()});
    fs::write(directory.join("home.json"), json!([own]).to_string()).unwrap();
    says(&cluster, "node init home.json 0", 0, "ready to start");
    says(&cluster, "node certs home.json --into=~/tls", 0, "home/tls/node0.pem");
    assert!(directory.join("home/paxos").is_dir() && !directory.join("~").exists());

    fs::rename(directory.join("home"), directory.join("~")).unwrap();
    let output = says(&cluster, "node init home.json 0", 0, "a folder named ~");
    says(&cluster, "node certs home.json --into=~/tls", 0, "Nothing was made");
    says(&cluster, "node certs home.json --into=~/tls --node 0=[0::2]", 0, "~/tls/node0.pem");
    says(&cluster, "node certs home.json --into=~/tls --node 0=::2", 0, "Nothing was made");
    says(&cluster, "node certs home.json --into=~/tls --node 0=::3", 0, "node0.pem");
    says(&cluster, "node certs home.json --into=~/tls --node 0=::2", 0, "Nothing was made");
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
    says(&cluster, "node config.json 0", 1, "here: node certs config.json");
    node(&cluster, &["certs", "config.json"]);
    assert_eq!(node(&cluster, &["certs", "config.json"]).lines().count(), 1);
    let mut command = cluster.command(0);
    cluster.start_as(0, command.env("HOME", &directory));
    crate::levels::until_ready(&cluster, 0);

    let add = format!("kv member add {} --http {}", cluster.address(), cluster.address());
    let output = says(&cluster, &add, 0, "node certs CONFIG --node 1=127.0.0.1\n");
    let added: Value = serde_json::from_str(output.lines().next().unwrap()).unwrap();
    let join = added["command"].as_str().unwrap().replace(" FILE", " config.json");
    let output = says(&cluster, &join, 1, "node certs config.json --node 1=127.0.0.1");
    assert!(output.contains("home/tls/node1.pem"), "{output}");
    for url in ["https://127.0.0.1", "https://127.0.0.1:3000", "127.0.0.1:3000/"] {
        says(&cluster, &format!("node certs config.json --node 1={url}"), 2, "no URL");
    }
    assert_eq!(node(&cluster, &["certs", "config.json", "--node", "1=127.0.0.1:3000"]), "tls/node1.pem");
}
