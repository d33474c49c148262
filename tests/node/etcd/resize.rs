//! A running node follows the memory limit of its cgroup. The files of the cgroup are made up, in
//! a private mount namespace.

#![cfg(target_os = "linux")]

use super::grpc::{Client, PUT, message};
use crate::levels::until_ready;
use paxos_harness::{Cluster, until};
use serde_json::json;
use std::path::PathBuf;
use std::process::Command;

/// The line of `/proc/self/cgroup`, and the file with the limit.
const V1: (&str, &str) = ("4:memory:/\n", "memory/memory.limit_in_bytes");
const V2: (&str, &str) = ("0::/\n", "memory.max");

struct Limited {
    cluster: Cluster,
    limit_file: PathBuf,
}

impl Limited {
    /// A cluster of one node, which does not run yet. `None` if the system allows no namespace.
    fn new((membership, limit_file): (&str, &str), mib: u64) -> Option<Limited> {
        let probe = Command::new("unshare").args(["--map-root-user", "--mount", "true"]).output();
        if !probe.is_ok_and(|output| output.status.success()) {
            eprintln!("SKIPPED: this test needs root or user namespaces");
            return None;
        }
        let cluster = Cluster::new(1, &[("request_timeout_ms", json!(30_000))]);
        cluster.init(0);
        let root = cluster.directory.path();
        std::fs::create_dir_all(root.join("groups/memory")).unwrap();
        std::fs::write(root.join("membership"), membership).unwrap();
        let limited = Limited { limit_file: root.join("groups").join(limit_file), cluster };
        limited.set_limit(mib);
        Some(limited)
    }

    fn start(&mut self, flags: &[&str]) {
        let mounts = r#"mount --bind membership /proc/$$/cgroup; mount --bind groups /sys/fs/cgroup; exec "$@""#;
        let node = self.cluster.command(0);
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-ec", mounts, "-"]);
        command.arg(node.get_program()).args(node.get_args()).args(flags).env("RUST_LOG", "info");
        command.current_dir(self.cluster.directory.path());
        self.cluster.start_as(0, &mut command);
    }

    fn set_limit(&self, mib: u64) {
        std::fs::write(&self.limit_file, format!("{}\n", mib << 20)).unwrap();
    }

    fn until_memory(&self, field: &str, wanted: impl Into<serde_json::Value>) {
        let wanted = wanted.into();
        until(field, || (self.cluster.status(0)?["memory"][field] == wanted).then_some(()));
    }

    fn until_logged(&self, text: &str) {
        until(text, || std::fs::read_to_string(self.cluster.log(0)).ok()?.contains(text).then_some(()));
    }

    fn fill(&self, mib: usize) {
        until_ready(&self.cluster, 0);
        let client = Client::at(&self.cluster.stores[0]);
        for number in 0..mib {
            let put = || message().with(1, format!("k{number}")).with(2, vec![0; 1 << 20]);
            until("a value to be taken", || client.call(PUT, put()).ok());
        }
    }
}

#[test]
fn the_quota_and_the_limit_of_the_data_follow_down_and_up_in_both_versions_of_cgroups() {
    for version in [V1, V2] {
        let Some(mut node) = Limited::new(version, 1024) else { return };
        node.start(&[]);
        for mib in [1024, 512, 1536] {
            node.set_limit(mib);
            node.until_memory("quota_bytes", (mib << 20) / 4 * 3);
            // This comes from the log, where the node has declared its quota to its peers.
            node.until_memory("data_limit_bytes", (mib << 20) / 8 * 3);
        }
        node.until_logged("previous_limit_mib=1024 limit_mib=512 previous_quota_mib=768 quota_mib=384");
    }
}

#[test]
fn the_share_of_the_replicas_log_follows_and_the_trace_records_that() {
    let Some(mut node) = Limited::new(V2, 1024) else { return };
    node.start(&["--trace=trace"]);
    until_ready(&node.cluster, 0);
    node.set_limit(512);
    let option = format!(r#""kept_bytes":{}"#, (384 << 20) / 8);
    until("a file with the new options", || {
        let mut files = std::fs::read_dir(node.cluster.directory.path().join("trace")).ok()?.flatten();
        files.find(|file| std::fs::read_to_string(file.path()).is_ok_and(|text| text.contains(&option)))
    });
}

#[test]
fn a_quota_that_was_set_stays_under_a_lower_limit() {
    let Some(mut node) = Limited::new(V2, 1024) else { return };
    node.start(&["--memory-max-mib=600"]);
    until_ready(&node.cluster, 0);
    node.set_limit(512);
    node.until_logged("--memory-max-mib is above the new memory limit");
    node.until_memory("quota_bytes", 600 << 20);
}

#[test]
fn below_what_the_data_needs_puts_are_refused_and_reads_and_deletes_go_on() {
    let Some(mut node) = Limited::new(V2, 1024) else { return };
    node.start(&[]);
    node.fill(40);
    node.set_limit(128);
    node.until_memory("data_limit_bytes", 48 << 20);
    let refusal = node.cluster.put(0, "small", "v", None).unwrap();
    assert_eq!(refusal.body["code"], "store_full", "{}", refusal.body);
    assert_eq!(node.cluster.get(0, "k0").unwrap().status, 200);
    let delete = json!({"success": [{"delete": {"key": "k0"}}]});
    assert_eq!(node.cluster.ask(0, "POST", "/txn", Some(delete)).unwrap().status, 200);

    node.set_limit(1024);
    until("a put", || node.cluster.put(0, "small", "v", None).filter(|answer| answer.status == 200));
}

#[test]
fn a_node_that_could_not_load_its_store_loads_it_when_the_limit_is_raised() {
    let Some(mut node) = Limited::new(V2, 1024) else { return };
    node.start(&[]);
    node.fill(40);
    assert!(node.cluster.terminate(0).success());
    node.set_limit(64);
    node.start(&[]);
    node.until_logged("this node stays out of its cluster");
    node.until_memory("stays_out", true);

    node.set_limit(1024);
    node.until_logged("loads its store again");
    until("the data", || node.cluster.get(0, "k39").filter(|answer| answer.status == 200));
}
