//! Tests the advice in messages by following it. Each test causes a node to be fenced or
//! `kv doctor` to report a critical finding, runs the commands in the message, and ends with a
//! cluster that serves the data.

mod fences;
mod findings;
mod hosts;

use paxos_harness::programs::workspace;
use std::fs;

/// The name of each reason for fencing, and a fragment of its message. The last three are not
/// variants of `Fence`.
const FENCES: [(&str, &str); 8] = [
    ("OtherStore", "knows this node's ID with a different data directory"),
    ("Copy", "runs on a copy"),
    ("Removed", "was removed"),
    ("Damaged", "this node's store is damaged"),
    ("Succeeded", "has replaced this node's cluster"),
    ("awaits init", "--require-init"),
    ("SecondCluster", "This node pauses"),
    ("restored", "waits with its restored snapshot"),
];

/// Returns the contents of all files in a directory, concatenated and without white space.
fn concatenated_source(directory: &str) -> String {
    let files = fs::read_dir(workspace().join(directory)).unwrap().map(|file| file.unwrap().path());
    files.filter_map(|file| fs::read_to_string(file).ok()).collect::<String>().split_whitespace().collect()
}

#[test]
fn each_fence_and_each_critical_finding_has_a_test() {
    let tests = concatenated_source("tests/node/advice");
    let doctor = concatenated_source("src/service/monitor/diagnosis");
    let model = fs::read_to_string(workspace().join("model/consensus/src/identity/fencing.rs")).unwrap();
    let lines = model.lines().skip_while(|line| *line != "pub enum Fence {").take_while(|line| *line != "}");
    let names = lines.filter_map(|line| line.trim().split(|it: char| !it.is_alphanumeric()).next());
    let variants: Vec<&str> = names.filter(|name| name.starts_with(char::is_uppercase)).collect();
    let doctor = doctor.replace("Severity::Note,code:", "");
    // In the source, a finding's code follows either its severity or the field name `code`.
    let starts = ["(Critical,\"", ",code:\""].into_iter().flat_map(|start| doctor.split(start).skip(1));
    let codes: Vec<&str> = starts.filter_map(|rest| rest.split('"').next()).collect();
    assert!(variants.contains(&"Removed") && codes.contains(&"certificate"), "{variants:?} {codes:?}");
    for fence in variants.into_iter().chain(FENCES.map(|(name, _)| name)) {
        assert!(tests.contains(&format!(".fence({:?},", fence.replace(' ', ""))), "no test follows the fence {fence}");
    }
    for code in codes {
        let is_followed = tests.contains(&format!(".finding({code:?},"))
            || include_str!("../etcd/odd_member.rs").contains(&format!("{code:?}"));
        assert!(is_followed, "no test follows the finding {code}");
    }
}
