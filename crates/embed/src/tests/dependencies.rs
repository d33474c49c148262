//! Checks that this crate stays a lightweight dependency.

use paxos_harness::programs::workspace;
use std::collections::BTreeSet;
use std::process::Command;

#[test]
fn the_crate_has_at_most_160_dependencies_and_none_from_the_server() {
    let arguments = "tree --locked --package paxos-embed --edges normal,build --prefix none".split(' ');
    let tree = Command::new(env!("CARGO")).args(arguments).current_dir(workspace()).output().unwrap();
    let tree = String::from_utf8(tree.stdout).unwrap();
    let crates: BTreeSet<Vec<&str>> = tree.lines().map(|line| line.split(' ').take(2).collect()).collect();
    assert!((100..=160).contains(&crates.len()), "{} crates: {crates:?}", crates.len());
    let server_crates = ["paxos", "clap", "h2", "http", "hyper", "tikv-jemallocator", "ureq", "warp"];
    assert_eq!(crates.iter().find(|name_and_version| server_crates.contains(&name_and_version[0])), None);
}
