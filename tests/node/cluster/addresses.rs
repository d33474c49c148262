//! Tests nodes whose host names do not resolve yet, or resolve to a loopback address. Each node
//! runs in its own network namespace, with its own `/etc/hosts`.

use paxos_harness::{first_line, program, send_signal, until, wait};
use std::fs::{self, File};
use std::io::Write;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

/// A simulated host. The file `hosts` in its directory becomes its `/etc/hosts`.
struct Host(TempDir);

const NODES: &str = r#"[
  {"data": "data0", "rpc": "hosta:3000", "http": "hosta:4000"},
  {"data": "data1", "rpc": "hostb:3000", "http": "hostb:4000"}
]"#;

fn namespaces(script: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--net", "--mount", "sh", "-ec", script]);
    command
}

impl Host {
    /// Returns `None`, and prints the reason, if this machine does not allow namespaces.
    fn new(names: &str) -> Option<Host> {
        let tried = namespaces("ip link set lo up; mount --bind /etc /etc").output();
        if !tried.is_ok_and(|output| output.status.success()) {
            let _ = writeln!(std::io::stderr(), "SKIPPED: `unshare` and `ip` cannot make namespaces here");
            return None;
        }
        let host = Host(tempfile::tempdir().expect("a temporary directory"));
        host.write("config.json", NODES);
        host.write("nsswitch.conf", "hosts: files\n");
        host.write("hosts", names);
        Some(host)
    }

    fn write(&self, file: &str, content: &str) {
        fs::write(self.0.path().join(file), content).expect("a file can be written");
    }

    fn start(&self) -> Child {
        let mut command = namespaces(include_str!("start_on_host.sh"));
        let log = File::create(self.0.path().join("log")).expect("a file can be made");
        command.env("NODE", program("node")).env_remove("RUST_LOG").current_dir(self.0.path());
        command.stdout(Stdio::piped()).stderr(log).spawn().expect("the shell runs")
    }

    fn until_logged(&self, words: &str) {
        until(words, || fs::read_to_string(self.0.path().join("log")).ok()?.contains(words).then_some(()));
    }
}

fn stop(node: Child) {
    send_signal(&node, "TERM");
    assert!(wait(node).success());
}

#[test]
fn a_node_waits_until_its_name_has_an_address() {
    let Some(host) = Host::new("127.0.0.1 localhost\n") else { return };
    for has_address in [false, true] {
        let mut node = host.start();
        host.until_logged("nodes[0].rpc: hosta:3000 has no address");
        if has_address {
            host.write("hosts", "127.0.0.1 hosta hostb\n");
            let line = first_line(&mut node);
            assert!(line.contains("http://127.0.0.1:4000/"), "{line}");
        }
        stop(node);
    }
}

#[test]
fn a_node_listens_beyond_loopback_only_if_a_peer_is_on_another_host() {
    for (peer, listens) in [("127.0.1.2", "http://127.0.1.1:4000/"), ("10.9.0.2", "http://0.0.0.0:4000/")] {
        let Some(host) = Host::new(&format!("127.0.1.1 hosta\n{peer} hostb\n")) else { return };
        let mut node = host.start();
        let line = first_line(&mut node);
        assert!(line.contains(listens), "{peer}: {line}");
        if peer == "10.9.0.2" {
            host.until_logged("on this host hosta:4000 is the loopback address 127.0.1.1:4000");
        }
        stop(node);
    }
}

#[test]
fn a_node_that_other_hosts_can_reach_warns_without_tls_and_users() {
    let Some(host) = Host::new("127.0.0.1 localhost\n") else { return };
    host.write("config.json", r#"[{"data": "data0", "rpc": "10.9.9.1:3000", "http": "10.9.9.1:4000"}]"#);
    let mut node = host.start();
    assert!(first_line(&mut node).contains("http://10.9.9.1:4000/"));
    host.until_logged("INSECURE: other hosts reach this node, and TLS is not required on every connection");
    host.until_logged("INSECURE: other hosts reach this node, and anyone who connects can read and change all data");
    stop(node);
}
