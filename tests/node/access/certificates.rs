//! Tests how running nodes and `kv` refuse revoked or unsuitable certificates.

use super::security::{node, tls};
use paxos_harness::{Cluster, program, text, until};
use serde_json::Value;
use std::fs;
use std::process::Command;

/// Runs `kv` against one node over `https://`. Returns its standard output, or its standard error
/// as `Err` if it fails.
fn kv(cluster: &Cluster, at: usize, arguments: &[&str]) -> Result<String, String> {
    let mut kv = Command::new(program("kv"));
    kv.current_dir(cluster.directory.path()).env("PAXOS_CA", "tls/ca.pem");
    let output = kv.arg(format!("--endpoint=https://{}", cluster.http_addresses[at])).args(arguments).output().unwrap();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[test]
fn a_node_with_a_revoked_certificate_receives_no_more_data() {
    for peers in ["required", "optional"] {
        let mut options = tls(peers, "required");
        options["revoked"] = "tls/revoked{node}.pem".into();
        let mut cluster = Cluster::new(3, &[("tls", options)]);
        node(&cluster, &["certs", "config.json"]);
        let files = cluster.directory.path().join("tls");
        let copy_revocation_list =
            |to: usize| fs::copy(files.join("revoked.pem"), files.join(format!("revoked{to}.pem"))).unwrap();
        for number in 0..3 {
            copy_revocation_list(number);
            cluster.start(number);
        }
        let log = |number| fs::read_to_string(cluster.log(number)).unwrap();
        let stored = |data| text(&Command::new(program("logcat")).arg("--words").arg(data).output().unwrap().stdout);
        until("node 2 to serve", || kv(&cluster, 2, &["put", "early", "v"]).ok());
        until("node 2 to store it", || stored(cluster.data(2)).contains("early").then_some(()));

        node(&cluster, &["certs", "config.json", "--revoke", "tls/node2.pem"]);
        for number in 0..2 {
            copy_revocation_list(number);
            cluster.signal(number, "HUP");
            let status = || kv(&cluster, number, &["--cert=tls/node2.pem", "--cert-key=tls/node2.key", "get", "early"]);
            let is_refused = |why: &str| why.contains("it was revoked");
            until("the list to be read", || {
                (status().is_err_and(|why| is_refused(&why)) || is_refused(&log(number))).then_some(())
            });
        }
        until("the others to go on", || kv(&cluster, 0, &["put", "late", "secret"]).ok());
        if peers == "optional" {
            // On a busy machine a handshake may be late, and the connection then has no TLS.
            let file = cluster.log(0);
            let says = |what: &str| {
                fs::read_to_string(&file)
                    .unwrap()
                    .lines()
                    .any(|line| line.contains(what) && line.contains("it was revoked"))
            };
            until("the refusal", || {
                cluster.kill(0);
                cluster.start(0);
                let _ = kv(&cluster, 0, &["get", "late"]);
                says("not connected").then_some(())
            });
            assert!(!says("does not use TLS"));
            continue;
        }
        until("node 2 to be told", || log(2).contains("it was revoked").then_some(()));
        let until_members_show = |what: &str, holds: fn(&Value) -> bool| {
            until(what, || {
                let mut curl = Command::new("curl");
                curl.args(["--noproxy", "*", "--cacert"]).arg(files.join("ca.pem"));
                let output = curl.arg(format!("https://{}/diagnosis", cluster.http_addresses[0])).output().unwrap();
                holds(&serde_json::from_slice::<Value>(&output.stdout).ok()?["members"]).then_some(())
            });
        };
        until_members_show("only node 1 to be asked", |members| {
            members[1]["status"].is_object() && members[2]["error"].to_string().contains("it was revoked")
        });
        cluster.signal(2, "STOP");
        until_members_show("the time limit", |members| members[2]["error"] == "no answer within 2 s");
        cluster.kill(2);
        let stored = stored(cluster.data(2));
        assert!(stored.contains("early") && !stored.contains("secret"), "{stored}");
    }
}

#[test]
fn kv_explains_why_a_tls_handshake_fails() {
    let mut plain = Cluster::new(1, &[]);
    node(&plain, &["certs", "config.json"]);
    plain.start(0);
    let until_error_contains = |cluster: &Cluster, arguments: &[&str], words: &str| {
        until(words, || kv(cluster, 0, arguments).err().filter(|why| why.contains(words)));
    };
    until_error_contains(&plain, &["get", "k"], "use http:// in place of https://");

    let mut options = tls("off", "required");
    options["certificate"] = "tls/ca.pem".into();
    options["key"] = "tls/ca.key".into();
    let mut self_signed = Cluster::new(1, &[("tls", options)]);
    node(&self_signed, &["certs", "config.json"]);
    self_signed.start(0);
    until_error_contains(&self_signed, &["get", "k"], "the certificate of a CA (CA:TRUE)");
}
