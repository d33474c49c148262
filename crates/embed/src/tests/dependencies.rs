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
    let server_crates = ["paxos", "paxos-store", "clap", "h2", "http", "hyper", "tikv-jemallocator", "ureq", "warp"];
    assert_eq!(crates.iter().find(|name_and_version| server_crates.contains(&name_and_version[0])), None);
}

/// Returns each crate that `packages` need, with its features.
fn crates_with_features(packages: &str) -> BTreeSet<String> {
    let arguments = format!("tree --locked {packages} --edges normal,build --prefix none --format {{p}}|{{f}}");
    let tree = Command::new(env!("CARGO")).args(arguments.split(' ')).current_dir(workspace()).output().unwrap();
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    String::from_utf8(tree.stdout).unwrap().lines().map(|line| line.replace(" (*)", "")).collect()
}

#[test]
fn turning_on_the_model_check_builds_no_crate_again() {
    let alone = crates_with_features("--package paxos-embed");
    let with_check = crates_with_features("--package paxos-embed --package paxos-spec");
    assert_eq!(Vec::from_iter(alone.difference(&with_check)), [""; 0]);
}
