//! The crate stays a light dependency.

use paxos_harness::programs::workspace;
use std::collections::BTreeSet;
use std::process::Command;

#[test]
fn it_needs_at_most_160_crates_and_none_of_the_server() {
    let arguments = "tree --locked --package paxos-embed --edges normal,build --prefix none".split(' ');
    let tree = Command::new(env!("CARGO")).args(arguments).current_dir(workspace()).output().unwrap();
    let tree = String::from_utf8(tree.stdout).unwrap();
    let crates: BTreeSet<Vec<&str>> = tree.lines().map(|line| line.split(' ').take(2).collect()).collect();
    assert!((100..=160).contains(&crates.len()), "{} crates: {crates:?}", crates.len());
    let of_server = ["paxos", "clap", "h2", "http", "hyper", "tikv-jemallocator", "ureq", "warp"];
    assert_eq!(crates.iter().find(|it| of_server.contains(&it[0])), None);
}
