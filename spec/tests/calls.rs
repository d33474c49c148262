//! Checks that the scopes or the fixed cases call the functions of `model/` that nodes call.
//!
//! A scope that calls only a function's callee, or repeats what the node does around it, leaves the
//! node's own path unchecked. The test compares names, so it cannot tell apart two functions that
//! share one, and it does not know with which inputs a function is called.

use crate::documentation::{files_below, read};
use std::collections::BTreeSet;

const MODEL: [&str; 3] = ["model/consensus/src", "model/storage/src", "model/store/src"];
const NODES: [&str; 4] = ["src", "crates/runtime/src", "crates/machine/src", "crates/embed/src"];
const CASES: &str = "spec/tests/cases";
const SCOPES: [&str; 3] = ["spec/src/rules", "spec/rules/src", CASES];

/// The parts of the model that no default scope runs: see `spec/mutation/survivors.txt`.
const ONLY_TESTED: [&str; 3] =
    ["model/consensus/src/encoding/", "model/consensus/src/lib.rs", "model/consensus/src/trace/"];

/// The functions that scopes reach only through another function, which passes its inputs on.
const CALLED_THROUGH: &[(&str, &str)] = &[
    ("as_text", "every encoding of a key"),
    ("changes_incoming_snapshot", "`Storage::commit`"),
    ("changes_snapshots", "`Storage::commit`"),
    ("contender_keys", "the transactions of a lock"),
    ("end_checkpoint", "`Storage::commit`"),
    ("erase_unwritten_sectors", "`migration::convert`"),
    ("identify", "`Users::authorize`"),
    ("include", "a conditional write"),
    ("is_granted_by", "`Users::authorize`"),
    ("is_single_member_cluster", "`db_has_all_acked_writes`"),
    ("journal_records_and_bytes", "`Storage::commit`"),
    ("members_from", "the raise of a feature level"),
    ("require_permission", "`Users::authorize`"),
    ("snapshot_every", "every applied slot"),
    ("total_operations_max", "`validate_with_limits`"),
    ("update_free_space", "`renew_after_commit`"),
];

/// The lines of the Rust files below `directories`, without comments and tests.
fn code(directories: &[&str]) -> Vec<String> {
    let is_code = |file: &String| {
        let is_test = file.contains("test") && !file.starts_with(CASES);
        file.ends_with(".rs") && !is_test && !ONLY_TESTED.iter().any(|part| file.starts_with(part))
    };
    let files = directories.iter().flat_map(|directory| files_below(directory)).filter(is_code);
    let mut lines = Vec::new();
    for text in files.map(|file| read(&file)) {
        let code = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        lines.extend(code.map(|line| line.split("//").next().unwrap_or_default().to_owned()));
    }
    lines
}

/// Each identifier in `line`, with the text before and after it.
fn identifiers(line: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    let mut start = 0;
    line.split_inclusive(|c: char| !c.is_alphanumeric() && c != '_').map(move |part| {
        let name = part.trim_end_matches(|c: char| !c.is_alphanumeric() && c != '_');
        let found = (&line[..start], name, &line[start + name.len()..]);
        start += part.len();
        found
    })
}

/// The identifiers below `directories` that `selects` accepts, given the text before and after.
fn names(directories: &[&str], selects: fn(&str, &str) -> bool) -> BTreeSet<String> {
    let lines = code(directories);
    let selected = lines.iter().flat_map(|line| identifiers(line)).filter(|(before, _, after)| selects(before, after));
    selected.map(|(_, name, _)| name.to_owned()).collect()
}

fn is_public_function(before: &str, _: &str) -> bool {
    before.ends_with("pub fn ") || before.ends_with("pub const fn ")
}

fn is_call(before: &str, after: &str) -> bool {
    !before.ends_with("fn ") && (after.starts_with('(') || after.starts_with("::<") || before.ends_with("::"))
}

#[test]
fn the_scopes_call_every_function_of_the_model_that_nodes_call() {
    let of_nodes = &names(&MODEL, is_public_function) & &names(&NODES, is_call);
    let indirect = BTreeSet::from_iter(CALLED_THROUGH.iter().map(|(name, _)| name.to_string()));
    let unknown = &indirect - &of_nodes;
    assert!(unknown.is_empty(), "no node calls {unknown:?}: remove them from CALLED_THROUGH");
    let missing = &(&of_nodes - &names(&SCOPES, is_call)) - &indirect;
    assert!(missing.is_empty(), "nodes call {missing:?}, but no scope does: call them with generated inputs");
}
