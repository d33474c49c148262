//! Tests other quorums, expressions and path files on the real scopes.

use super::{captured, put};
use crate::cli::run;
use crate::scopes::run::Scopes;
use std::path::Path;

const TWO_LEAD: &str = "nodes.filter(n, n.leads).size() >= 2";

/// Runs `check` in `directory`. Returns its exit status and all that it has printed.
fn check(directory: &Path, arguments: &[&str]) -> (u8, String) {
    let arguments = Vec::from_iter(["check"].iter().chain(arguments).map(Into::into));
    let (status, out, err) = captured(directory, directory, |console| run(&Scopes, &arguments, console));
    (status, err + &out)
}

#[track_caller]
fn assert_ends(directory: &Path, arguments: &[&str], status: u8, last: &str) -> String {
    let (found, text) = check(directory, arguments);
    assert!(found == status && text.lines().last().unwrap().starts_with(last), "{found}: {text}");
    text
}

#[test]
fn quorums_that_overlap_pass_and_others_split_the_log_on_a_path_that_is_saved() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    assert_ends(directory, &["run", "--quorums=3,1"], 0, "PASSED");
    assert_ends(directory, &["run", "--quorums=2,1", "--harm-seconds=0"], 1, "FAILED: `");
    let text = assert_ends(directory, &["run", "--quorums=2,1"], 1, "FAILED: the protocol splits the log in ");
    assert!(text.contains("was decided before"), "{text}");
    let file = "target/check/own-agreement.path";
    let text = assert_ends(directory, &[file], 1, "FAILED: the path violates");
    assert!(text.contains("`agreement` in step"), "{text}");

    let repaired = std::fs::read_to_string(directory.join(file)).unwrap().replace("quorums = 2,1", "quorums = 3,1");
    put(directory, "repaired.path", repaired);
    assert_ends(directory, &["repaired.path"], 2, "INCOMPLETE: the path ends after");
}

#[test]
fn an_expression_is_found_or_refuted_or_holds() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let lone = ["run", "--ballots=1", "--clients=0", "--lose=heartbeats"];
    assert_ends(directory, &["run", "--find", TWO_LEAD], 0, "FOUND: the expression is true after 6 steps");
    assert_ends(directory, &["target/check/own-found.path"], 0, "PASSED: no property is violated in these 6 steps");
    assert_ends(directory, &["run", "--never", TWO_LEAD], 1, "FAILED: the expression is true after 6 steps");
    assert_ends(directory, &[&lone[..], &["--find", TWO_LEAD]].concat(), 1, "NOT FOUND");
    assert_ends(directory, &[&lone[..], &["--never", TWO_LEAD]].concat(), 0, "PASSED");
    let mistyped = "messages.exists(m, m.kind == 'prepair' && m.kind != 'promise')";
    let text = assert_ends(directory, &[&lone[..], &["--never", mistyped]].concat(), 0, "PASSED");
    assert!(text.contains(r#"No state has the text "prepair""#) && !text.contains(r#"text "promise""#), "{text}");
    let (status, text) = check(directory, &["run", "--never", "nodes.exists(n, n.led)"]);
    assert!(status == 2 && text.contains("there is no field `led`") && text.contains("role, leads"), "{text}");
}

#[test]
fn a_search_begins_after_the_steps_of_a_file() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let steps = "node 0: election timer\nnode 1: prepare\nnode 0: promise\n";
    put(directory, "elected.path", format!("ballots = 0,1\nclients = 0\nlose = heartbeats\n{steps}"));
    assert_ends(
        directory,
        &["run", "elected.path", "--find", TWO_LEAD],
        0,
        "FOUND: the expression is true after 3 steps",
    );
    assert_ends(directory, &["run", "elected.path"], 0, "PASSED");
    // The heartbeat of the script's last step is lost like any other.
    put(directory, "bare.path", steps);
    assert_ends(directory, &["run", "bare.path", "--ballots=0,1", "--lose=heartbeats"], 0, "PASSED");
    assert_ends(directory, &["run", "bare.path", "--never", "messages.exists(m, m.kind == 'heartbeat')"], 0, "PASSED");
}
