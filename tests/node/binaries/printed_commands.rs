//! Tests that the commands that nodes print work when a shell runs them unchanged.

use crate::access::security::{node, tls};
use crate::cluster::members::member;
use paxos_harness::{Cluster, first_line, program, text, until};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::symlink;
use std::process::{Child, Command, Stdio};

/// A node that a shell has started. It is killed when this is dropped.
struct NodeProcess(Child);

impl Drop for NodeProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a shell that runs `command`. It finds the binaries only under their long names, such as
/// `paxos-kv`.
fn shell(cluster: &Cluster, command: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    let directory = cluster.directory.path();
    shell.arg("-c").arg(format!("exec {command}")).current_dir(directory).env("PATH", directory);
    shell
}

fn start(cluster: &Cluster, command: &str) -> NodeProcess {
    let mut started =
        NodeProcess(shell(cluster, command).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let line = first_line(&mut started.0);
    assert!(line.contains("serves https://"), "{command}: {line:?}");
    started
}

/// Repeats `command` until it succeeds, and returns what it prints.
fn run_until_success(cluster: &Cluster, command: &str) -> String {
    let output = until(command, || shell(cluster, command).output().ok().filter(|output| output.status.success()));
    text(&output.stdout)
}

/// A recovered cluster has a new name, so only the host name in each certificate can be verified.
#[test]
fn an_encrypted_cluster_is_recovered_and_grows_with_certificates_for_hosts() {
    let mut options = tls("required", "required");
    options.as_object_mut().unwrap().remove("revoked");
    let mut cluster = Cluster::new(1, &[("tls", options.clone())]);
    let directory = cluster.directory.path().to_owned();
    for name in ["node", "kv"] {
        symlink(program(name), directory.join(format!("paxos-{name}"))).unwrap();
    }
    fs::write(directory.join("the options"), json!({"tls": options}).to_string()).unwrap();
    node(&cluster, &["certs", "config.json", "--node", "1=127.0.0.1"]);
    let kv = |address: &str| format!("paxos-kv --ca tls/ca.pem --endpoint https://{address}");
    let first = kv(&cluster.http_addresses[0]);
    let rpc = cluster.address();
    let http = cluster.address();
    cluster.init(0);
    cluster.start(0);
    run_until_success(&cluster, &format!("{first} put k secret"));
    cluster.terminate(0);

    let output = run_until_success(&cluster, r#"paxos-node recover data0 --into "it's new" --accept-lost-writes"#);
    assert!(output.contains("`paxos-kv member add`"), "{output}");
    let recovered = start(&cluster, output.lines().last().unwrap());
    let added = run_until_success(&cluster, &format!("{first} member add {rpc} --http {http}"));
    let added: Value = serde_json::from_str(&added).unwrap();
    let command = added["command"].as_str().unwrap().replace(" FILE", " 'the options'");
    let joined = start(&cluster, &command);
    assert_eq!(run_until_success(&cluster, &format!("{} get --raw k", kv(&http))), "secret");
    // Only a node that has saved the key can recover it.
    until("the node to vote", || {
        (run_until_success(&cluster, &format!("{first} member list")).matches(" voter  -").count() == 2).then_some(())
    });
    run_until_success(&cluster, &format!("{first} put other v"));

    drop(joined);
    let recover_again = "paxos-node recover data/node1 --into again --accept-lost-writes";
    let refused = shell(&cluster, recover_again).output().unwrap();
    assert!(text(&refused.stderr).contains("has not lost its majority"), "{refused:?}");
    drop(recovered);
    let output = run_until_success(&cluster, recover_again);
    let _again = start(&cluster, output.lines().last().unwrap());
    assert_eq!(run_until_success(&cluster, &format!("{} get --raw k", kv(&http))), "secret");
}

#[test]
fn a_printed_command_demands_certificates_as_the_cluster_does() {
    let mut cluster = Cluster::new(1, &[("tls", tls("required", "required"))]);
    crate::access::security::create_certificates(&cluster);
    symlink(program("kv"), cluster.directory.path().join("paxos-kv")).unwrap();
    cluster.start_with(0, &["--client-cert-auth"]);
    let kv = "paxos-kv --ca tls/ca.pem --cert tls/user-ada.pem --cert-key tls/user-ada.key";
    let kv = format!("{kv} --endpoint https://{}", cluster.http_addresses[0]);
    let rpc = cluster.address();
    let http = cluster.address();
    run_until_success(&cluster, &format!("{kv} put k v"));
    let added = run_until_success(&cluster, &format!("{kv} member add {rpc} --http {http} --learner"));
    assert!(added.contains(" --client-cert-auth "), "{added}");
    cluster.terminate(0);
    for from in [&["data0"][..], &["config.json", "0"]] {
        let output = node(&cluster, &[&["recover"], from, &["--into", "new", "--accept-lost-writes"]].concat());
        assert!(output.ends_with(" --client-cert-auth"), "{output}");
    }
}

/// The certificates name another cluster, so only the host name in each can be verified.
#[test]
fn an_empty_disk_is_fenced_by_a_member_whose_host_it_does_not_know() {
    let mut options = tls("required", "optional");
    options.as_object_mut().unwrap().remove("revoked");
    let mut cluster = Cluster::new(1, &[("tls", options)]);
    let mut other: Value = serde_json::from_slice(&fs::read(&cluster.config).unwrap()).unwrap();
    other["cluster"] = json!("other");
    fs::write(cluster.directory.path().join("other.json"), other.to_string()).unwrap();
    node(&cluster, &["certs", "other.json", "--node", "1=127.0.0.1"]);
    cluster.init(0);
    cluster.start(0);
    let rpc = cluster.address();
    let http = cluster.address();
    let added = member(&cluster, &["add", &rpc, "--http", &http]);
    cluster.join(&added["command"].as_str().unwrap().replace(" FILE", " config.json"));
    until("the node to vote", || {
        cluster.ask(0, "GET", "/members", None).filter(|answer| answer.body["members"][1]["role"] == "voter")
    });
    // A node with an empty disk waits only briefly for peers before it bootstraps. On a loaded
    // machine the peer may connect too late, and the test then retries.
    until("the fence", || {
        cluster.kill(0);
        fs::remove_dir_all(cluster.data(0)).unwrap();
        cluster.start(0);
        let has_ended = |status: &Value| status["fenced"].is_string() || status["role"] == "leader";
        let status = until("the end of the listening", || cluster.status(0).filter(has_ended));
        status["fenced"].is_string().then_some(())
    });
}

#[test]
fn a_recovered_node_listens_where_it_did_and_may_do_so_without_tls() {
    let mut cluster = Cluster::started(1, &[]);
    until("a write", || cluster.put(0, "k", "v", None).filter(|answer| answer.status == 200));
    cluster.terminate(0);
    // The command is only printed: nothing listens at these addresses.
    let moved =
        json!({"data": cluster.data(0), "rpc": "192.0.2.1:1", "http": "192.0.2.1:2", "listen": {"http": "[::]:3"}});
    fs::write(cluster.directory.path().join("moved.json"), json!({"nodes": [moved]}).to_string()).unwrap();
    let output = node(&cluster, &["recover", "moved.json", "0", "--into", "new", "--accept-lost-writes"]);
    assert!(output.contains("--rpc 192.0.2.1:1 ") && output.contains("--listen-http '[::]:3' --config "), "{output}");
    assert!(output.ends_with(" --insecure"), "{output}");
    // Nodes of earlier releases do not record their options, and this node has no such record
    // either.
    let output = node(&cluster, &["recover", "data0", "--into", "bare", "--accept-lost-writes"]);
    assert!(output.contains("without TLS") && output.contains("--config FILE"), "{output}");
}
