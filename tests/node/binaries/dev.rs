//! Tests which addresses `node dev` listens on, where it keeps its data, and what it prints.

use paxos_harness::programs::program;
use paxos_harness::{request, send_signal, until, wait};
use serde_json::json;
use std::net::TcpListener;
use std::process::{Child, Command};
use tempfile::NamedTempFile;

struct DevProcess {
    child: Option<Child>,
    output: NamedTempFile,
}

impl DevProcess {
    fn start(command: &mut Command) -> DevProcess {
        let output = NamedTempFile::new().expect("a temporary file");
        let file = || output.as_file().try_clone().expect("a descriptor");
        let child = command.env_remove("RUST_LOG").stdout(file()).stderr(file()).spawn().expect("the program runs");
        DevProcess { child: Some(child), output }
    }

    fn start_with_arguments(arguments: &[&str]) -> DevProcess {
        DevProcess::start(Command::new(program("node")).args(["dev", "--temporary", "--nodes=1"]).args(arguments))
    }

    fn output(&self) -> String {
        std::fs::read_to_string(self.output.path()).expect("the output")
    }

    /// Waits for a line with `label`, and returns its rest.
    fn wait_for_text_after(&self, label: &str) -> String {
        until(label, || Some(self.output().split_once(label)?.1.split_once('\n')?.0.trim().to_owned()))
    }
}

impl Drop for DevProcess {
    fn drop(&mut self) {
        if let Some(child) = self.child.take() {
            send_signal(&child, "TERM");
            wait(child);
        }
    }
}

/// Starts `node dev` in its own network namespace, where port 4000 is free. Returns `None` if the
/// system does not allow namespaces.
#[cfg(target_os = "linux")]
fn start_in_network_namespace(arguments: &[&str]) -> Option<DevProcess> {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-ec", r#"ip link set lo up; exec "$@""#, "-"]);
        command
    };
    if !unshare().arg("true").output().is_ok_and(|output| output.status.success()) {
        eprintln!("SKIPPED: this test needs `ip`, and root or user namespaces");
        return None;
    }
    Some(DevProcess::start(unshare().arg(program("node")).args(["dev", "--temporary", "--nodes=1"]).args(arguments)))
}

#[test]
#[cfg(target_os = "linux")]
fn the_first_dev_cluster_uses_the_default_port_and_a_second_reports_that_it_is_taken() {
    let Some(first) = start_in_network_namespace(&[]) else { return };
    assert_eq!(first.wait_for_text_after("Open the console:"), "http://127.0.0.1:4000/");
    assert_eq!(first.wait_for_text_after("Read it with"), "`kv get hello`.");
    assert!(!first.output().contains("INSECURE"));

    let target = format!("--target={}", first.child.as_ref().expect("it runs").id());
    let mut beside = Command::new("nsenter");
    beside.args([&target, "--user", "--net", "--preserve-credentials"]).arg(program("node"));
    let second = DevProcess::start(beside.args(["dev", "--temporary", "--nodes=1"]));
    let console = second.wait_for_text_after("Open the console:");
    assert!(second.output().contains("Port 4000 is in use"));
    assert!(second.wait_for_text_after("Read it with").contains(console.trim_end_matches('/')));
}

#[test]
#[cfg(target_os = "linux")]
fn a_cluster_that_listens_everywhere_warns_and_suggests_an_address_that_a_browser_opens() {
    let Some(dev) = start_in_network_namespace(&["--listen=0.0.0.0", "--insecure"]) else { return };
    assert_eq!(dev.wait_for_text_after("Open the console:"), "http://127.0.0.1:4000/");
    assert!(dev.wait_for_text_after("INSECURE:").contains("anyone who reaches 0.0.0.0:4000 can read and write"));
}

#[test]
fn a_cluster_that_listens_everywhere_needs_tls_or_an_explicit_choice() {
    if !paxos_harness::namespace::has_own_network() {
        return;
    }
    let output = Command::new(program("node")).args(["dev", "--temporary", "--listen=0.0.0.0"]).output().unwrap();
    let printed = super::text(&output.stderr);
    assert!(!output.status.success() && printed.contains("--tls") && printed.contains("--insecure"), "{printed}");
}

#[test]
fn a_chosen_port_that_is_in_use_is_an_error() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address").to_string();
    let output = Command::new(program("node"))
        .args(["dev", "--temporary", "--listen", &address])
        .output()
        .expect("the program runs");
    let printed = super::text(&output.stderr);
    assert!(output.status.code() == Some(1) && printed.contains(&format!("clients on {address}")), "{printed}");
}

#[test]
fn the_log_is_shown_only_on_request() {
    for (flags, is_shown) in [(&[][..], false), (&["--log-level=info"], true), (&["--log-json"], true)] {
        let dev = DevProcess::start_with_arguments(&[&["--listen=127.0.0.1:0"], flags].concat());
        let url = format!("{}k", dev.wait_for_text_after("node 0 serves"));
        until("a write", || request(&url, "PUT", Some(json!({"val": "v"}))).filter(|answer| answer.status == 200));
        until("the log, or none", || (dev.output().contains("INFO") == is_shown).then_some(()));
    }
}

#[test]
fn the_data_is_kept_in_the_working_directory_unless_it_is_temporary() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let dev = |flags: &[&str]| {
        let mut command = Command::new(program("node"));
        command.args(["dev", "--listen=127.0.0.1:0"]).args(flags).current_dir(folder.path());
        DevProcess::start(&mut command)
    };
    let put = |dev: &DevProcess| {
        let url = format!("{}k", dev.wait_for_text_after("node 0 serves"));
        until("a write", || request(&url, "PUT", Some(json!({"val": "v"}))).filter(|answer| answer.status == 200)).body
    };
    let first = dev(&[]);
    let version = put(&first)["ver"].as_u64();
    assert!(first.wait_for_text_after("The data is kept in").ends_with("data/dev."));
    dev(&[]).wait_for_text_after("data/dev is in use");
    dev(&["--temporary"]).wait_for_text_after("The data is temporary");
    drop(first);
    dev(&["--nodes=1"]).wait_for_text_after("runs with --nodes 3");
    assert!(put(&dev(&[]))["ver"].as_u64() > version);
}
