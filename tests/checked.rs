//! Tests that a node knows whether its protocol code is the code that passed the model checker. The
//! build script decides that. The tests cover both unchanged and changed sources.

use paxos::checked_build;
use paxos_digest::protocol::{BuildVerdict, RECORD, verdict_on};
use paxos_digest::{MODEL, protocol};
use paxos_harness::{Cluster, until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

/// Returns the verdict that the build script would reach for the workspace `root` and the record
/// file `record`.
fn build_verdict(root: &Path, record: &Path) -> BuildVerdict {
    verdict_on(&MODEL.map(|(name, directory)| (name, root.join(directory))), record, None)
}

fn verdict_here() -> BuildVerdict {
    build_verdict(Path::new(env!("CARGO_MANIFEST_DIR")), Path::new(RECORD))
}

/// Copies the model's sources to a temporary workspace.
fn copy_model() -> tempfile::TempDir {
    let from = Path::new(env!("CARGO_MANIFEST_DIR"));
    let to = tempfile::tempdir().expect("a temporary directory");
    for (_, directory) in MODEL {
        copy_directory(&from.join(directory), &to.path().join(directory));
    }
    to
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("it can be read") {
        let path = entry.expect("it can be read").path();
        let target = to.join(path.file_name().expect("it has a name"));
        if path.is_dir() {
            copy_directory(&path, &target);
        } else {
            fs::copy(&path, target).expect("it can be copied");
        }
    }
}

#[test]
fn a_build_is_checked_only_if_the_record_matches_its_sources() {
    let root = copy_model();
    let file = root.path().join("record.json");
    let record = |content: Value| fs::write(&file, content.to_string()).expect("it can be written");
    let build_verdict = || build_verdict(root.path(), &file);
    let first = build_verdict();
    assert!(!first.checked && first.digest.len() == 64, "there is no record: {first:?}");
    record(json!({"protocol": first.digest}));
    assert!(build_verdict().checked);
    for (file, from, to, counts) in [
        ("model/consensus/src/replica/paxos/acceptor.rs", "//! ", "//! Corrected: ", false),
        ("model/consensus/src/replica/paxos/acceptor.rs", "{\n", "{ /* corrected */\n\n", false),
        ("model/consensus/src/replica/paxos/acceptor.rs", "fn ", "const fn ", true),
        ("model/store/src/range.rs", "fn ", "const fn ", true),
        ("model/storage/src/journal.rs", "fn ", "const fn ", true),
        ("crates/step/src/lib.rs", "fn ", "const fn ", true),
    ] {
        let path = root.path().join(file);
        let before = fs::read_to_string(&path).expect("it can be read");
        assert!(before.contains(from), "{file} has no {from}");
        fs::write(&path, before.replacen(from, to, 1)).expect("it can be written");
        let changed = build_verdict();
        assert_eq!(changed.checked, !counts, "{file}: {from} to {to}");
        assert!(changed.verdict.starts_with(if counts { "NOT checked" } else { "checked" }), "{changed:?}");
        fs::write(&path, before).expect("it can be written");
        assert!(build_verdict().checked, "{file} as it was");
    }
    fs::write(&file, "{").expect("it can be written");
    assert!(!build_verdict().checked, "a record that cannot be read");
    fs::remove_dir_all(root.path().join("model/store/src")).expect("it can be removed");
    let unknown = build_verdict();
    assert!(!unknown.checked && unknown.digest == "unknown" && unknown.verdict.contains("cannot read"), "{unknown:?}");
}

#[test]
fn each_crate_has_a_digest_of_its_own_and_the_verdict_names_the_one_that_changed() {
    for (file, name) in [
        ("consensus/src/replica/paxos/acceptor.rs", "paxos-consensus"),
        ("storage/src/journal.rs", "paxos-storage"),
        ("store/src/range.rs", "paxos-store"),
    ] {
        let root = copy_model();
        let record = root.path().join("record.json");
        let packages = MODEL.map(|(name, directory)| (name, root.path().join(directory)));
        let crates =
            paxos_digest::read_crate_sources(&packages).and_then(|sources| paxos_digest::digests_by_crate(&sources));
        fs::write(&record, json!({"crates": crates.expect("they can be read")}).to_string())
            .expect("it can be written");
        fs::write(root.path().join("model").join(file), "fn other() {}").expect("it can be written");
        let verdict = build_verdict(root.path(), &record).verdict;
        assert!(verdict.contains(&format!("records another {name}; ")), "{verdict}");
    }
}

#[test]
fn the_verdict_counts_the_scopes_of_the_record() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let record = directory.path().join("record.json");
    let digest = verdict_here().digest;
    for (larger, inductive, says) in [
        (json!([]), json!(null), "checked, 2 of 5 scopes, 1 exhaustively, 1 by random runs, as "),
        (json!([{}, {}]), json!(1), "checked, 4 of 5 scopes, 2 exhaustively, 1 by induction, 1 by random runs, "),
    ] {
        let content = json!({"protocol": digest, "scopes": [{}, {}], "larger": larger, "all_larger": ["a", "b", "c"],
            "seeded": 1, "inductive": inductive});
        fs::write(&record, content.to_string()).expect("it can be written");
        let build_verdict = build_verdict(root, &record);
        assert!(build_verdict.checked && build_verdict.verdict.starts_with(says), "{build_verdict:?}");
    }
}

#[test]
fn another_compiler_is_named_and_the_build_stays_checked() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let record = directory.path().join("record.json");
    let packages = MODEL.map(|(name, directory)| (name, root.join(directory)));
    let digest = protocol::protocol(&packages).expect("it can be read");
    let content = json!({"protocol": digest, "compiler": "rustc of last year"});
    fs::write(&record, content.to_string()).expect("it can be written");
    let build_verdict = build_verdict(root, &record);
    assert!(build_verdict.checked && build_verdict.verdict.contains(", not rustc of last year"), "{build_verdict:?}");
    let unknown = verdict_on(&packages, &record, Some("false".into()));
    assert!(unknown.checked && unknown.verdict.ends_with("is unknown"), "{unknown:?}");
}

#[test]
fn a_build_knows_whether_its_arithmetic_panics_at_an_overflow() {
    assert!(paxos_consensus::has_overflow_checks(), "the profiles of this workspace say so");
    assert_eq!(checked_build::is_checked(), verdict_here().checked);
}

fn run(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_node")).args(arguments).output().expect("it runs")
}

#[test]
fn the_node_reports_its_protocol_digest_and_whether_it_is_checked() {
    let here = verdict_here();
    let version = String::from_utf8(run(&["--version"]).stdout).expect("it is text");
    let scopes = protocol::scopes(Path::new(RECORD)).expect("the record names all scopes");
    let scopes = here.checked.then_some((scopes.checked, scopes.total));
    let said =
        scopes.map_or("NOT checked".into(), |(checked, total)| format!(": checked, {checked} of {total} scopes"));
    assert!(version.contains(&here.digest[..16]) && version.contains(&said), "{version}");
    assert_eq!(checked_build::scopes_checked().zip(checked_build::scopes_total()), scopes);

    let cluster = Cluster::started(1, &[]);
    let status = until("a status", || cluster.status(0));
    assert_eq!(status["protocol"], json!({"digest": here.digest, "checked": here.checked}));
    let (checked, total) = scopes.unzip();
    assert_eq!(status["scopes"], json!({"checked": checked, "total": total}));
    let log = fs::read_to_string(cluster.log(0)).expect("it has a log");
    assert!(here.checked || log.contains("NOT checked"), "one that is not checked warns: {log}");
    // That node logs only warnings. A second one logs its start and ends, as the data is in use.
    let second = cluster.command(0).env("RUST_LOG", "info").output().expect("it runs");
    assert!(String::from_utf8_lossy(&second.stderr).contains(&said), "{second:?}");
}

#[test]
fn a_node_that_must_be_checked_starts_only_if_it_is() {
    let mut cluster = Cluster::new(1, &[]);
    let here = verdict_here();
    if here.checked {
        cluster.start_with(0, &["--require-checked"]);
        assert_eq!(until("a status", || cluster.status(0))["protocol"]["checked"], Value::Bool(true));
    } else {
        let output = cluster.command(0).arg("--require-checked").output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains("NOT checked"), "{output:?}");
    }
}
