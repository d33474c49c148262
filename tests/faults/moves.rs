//! Tests how long clients wait while a cluster's members are replaced by new nodes.
//!
//! This test has its own binary because it measures time, and other tests load the disks and
//! processors. Cargo runs test binaries one at a time, so no other test can disturb this one.

use paxos_harness::faults::moving;
use paxos_harness::programs::{self, program};
use std::time::Duration;

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_cluster_moves_to_other_nodes_under_load_and_kills() {
    let node = program("node");
    let check = Some(programs::check());
    let settings =
        moving::Settings { seed: 1, times: 2, accidents: None, clients: 4, node, check, prints_steps: false };
    let report = moving::run(&settings).expect("the run can be completed");
    println!("{report}");
    assert!(report.failures().is_empty(), "{report}");
    assert!(report.gap < Duration::from_secs(2), "{report}");
    assert!(report.operations > 300 && report.kills > 0, "{report}");
}
