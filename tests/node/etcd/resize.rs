//! Tests that a running node adapts to changes of its cgroup's memory limit. The cgroup's files are
//! faked in a private mount namespace.

#![cfg(target_os = "linux")]

use super::grpc::{Client, PUT, message};
use crate::levels::until_ready;
use paxos_harness::{Cluster, until};
use serde_json::json;
use std::path::PathBuf;
use std::process::Command;

/// How one version of cgroups presents the memory limit.
struct CgroupVersion {
    /// The line in `/proc/self/cgroup`.
    membership: &'static str,
    /// The file with the limit, relative to `/sys/fs/cgroup`.
    limit_file: &'static str,
}

const V1: CgroupVersion = CgroupVersion { membership: "4:memory:/\n", limit_file: "memory/memory.limit_in_bytes" };
const V2: CgroupVersion = CgroupVersion { membership: "0::/\n", limit_file: "memory.max" };

struct CgroupNode {
    cluster: Cluster,
    limit_file: PathBuf,
}

impl CgroupNode {
    /// Prepares a single-node cluster without starting it. Returns `None` if the system does not
    /// allow namespaces.
    fn new(CgroupVersion { membership, limit_file }: CgroupVersion, mib: u64) -> Option<CgroupNode> {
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
        let limited = CgroupNode { limit_file: root.join("groups").join(limit_file), cluster };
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
        let client = Client::at(&self.cluster.http_addresses[0]);
        for number in 0..mib {
            let put = || message().with(1, format!("k{number}")).with(2, vec![0; 1 << 20]);
            until("a value to be taken", || client.call(PUT, put()).ok());
        }
    }
}

#[test]
fn the_quota_and_the_data_limit_follow_the_cgroup_limit_in_both_cgroup_versions() {
    for version in [V1, V2] {
        let Some(mut node) = CgroupNode::new(version, 1024) else { return };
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
fn the_memory_for_the_log_follows_the_cgroup_limit_and_is_recorded_in_the_trace() {
    let Some(mut node) = CgroupNode::new(V2, 1024) else { return };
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
fn an_explicit_quota_is_kept_when_the_cgroup_limit_falls() {
    let Some(mut node) = CgroupNode::new(V2, 1024) else { return };
    node.start(&["--memory-max-mib=600"]);
    until_ready(&node.cluster, 0);
    node.set_limit(512);
    node.until_logged("--memory-max-mib is above the new memory limit");
    node.until_memory("quota_bytes", 600 << 20);
}

#[test]
fn below_the_size_of_the_data_puts_are_refused_but_reads_and_deletes_work() {
    let Some(mut node) = CgroupNode::new(V2, 1024) else { return };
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
    let Some(mut node) = CgroupNode::new(V2, 1024) else { return };
    node.start(&[]);
    node.fill(40);
    assert!(node.cluster.terminate(0).success());
    node.set_limit(64);
    node.start(&[]);
    node.until_logged("this node stays out of its cluster");
    node.until_memory("stays_out", true);

    node.set_limit(1024);
    node.until_logged("loads its data directory again");
    until("the data", || node.cluster.get(0, "k39").filter(|answer| answer.status == 200));
}
