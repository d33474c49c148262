//! An idle node returns freed memory. That takes 10 s, so the test looks for the thread that does
//! it.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

use paxos_harness::{Cluster, until};
use std::fs;

#[test]
fn the_allocator_has_a_thread_that_returns_memory() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.start(0);
    until("the thread of jemalloc", || {
        let threads = fs::read_dir(format!("/proc/{}/task", cluster.pid(0))).ok()?.flatten();
        let mut names = threads.filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok());
        names.find(|name| name.starts_with("jemalloc"))
    });
}
