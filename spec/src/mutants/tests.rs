//! Tests the selection of mutants, and whole runs of `check mutants` on a toy workspace.

use super::{Mutant, Refutation, control, ensure_refuted, mutant::choose};
use crate::{
    cli::tests::{Fake, check_in, put},
    report::{CounterexampleSummary, RunReport, Verdict, samples},
};
use std::{env::consts::EXE_SUFFIX, fs, path::Path};

fn mutant(name: &str) -> Mutant {
    Mutant { name: name.into(), scope: "one-slot".into(), property: "agreement".into(), ..Mutant::default() }
}

fn report() -> RunReport {
    let scopes = vec![samples::report("one-slot")];
    let scope = "one-slot".into();
    let property = "agreement".into();
    let counterexamples = vec![CounterexampleSummary { scope, property, steps: 6, files: vec![] }];
    RunReport { counterexamples, ..samples::run(scopes, 1) }
}

#[test]
fn only_the_property_that_is_named_refutes_a_mutant() {
    let mut run = report();
    run.scopes[0].properties[0].verdict = Verdict::Violated;
    assert_eq!(ensure_refuted(&run, &mutant("a")), Ok(Refutation { steps: 6, states: 4408 }));
    let mut misnamed = mutant("a");
    misnamed.property = "agreemnt".into();
    assert!(ensure_refuted(&run, &misnamed).unwrap_err().contains("nearest is `agreement`"));

    let mut run = report();
    run.scopes[0].properties[1].verdict = Verdict::Violated;
    assert_eq!(
        ensure_refuted(&run, &mutant("a")).unwrap_err(),
        "survived: refuted by validity only, not by the property that it names"
    );
    let mut run = report();
    assert_eq!(
        ensure_refuted(&run, &mutant("a")).unwrap_err(),
        "survived: its scope was exhausted, and everything holds"
    );
    run.scopes[0].exhausted = false;
    run.scopes[0].why_incomplete = Some("time limit of 180 s".into());
    assert_eq!(ensure_refuted(&run, &mutant("a")).unwrap_err(), "survived: incomplete, time limit of 180 s");
    run.scopes.clear();
    assert!(ensure_refuted(&run, &mutant("a")).unwrap_err().contains("no scope `one-slot`"));
}

#[test]
fn mutants_are_chosen_by_name_and_unknown_ones_answered_with_the_nearest() {
    let mutants = [mutant("forgets-promise"), mutant("forgets-vote")];
    let chosen = |names: &[&str]| choose(mutants.to_vec(), &Vec::from_iter(names.iter().map(|name| name.to_string())));
    assert_eq!(chosen(&[]).unwrap(), mutants);
    for name in ["forgets-vote", "forgets-vote.patch", "spec/mutants/forgets-vote.patch"] {
        assert_eq!(chosen(&[name]).unwrap(), mutants[1..]);
    }
    let error = chosen(&["a/b.patch"]).unwrap_err();
    assert!(error.starts_with("there is no file a/b.patch, and there is no mutant `b`"), "{error}");
    let error = chosen(&["forgets-promis"]).unwrap_err();
    assert!(error.starts_with("there is no mutant `forgets-promis`; nearest is `forgets-promise`"), "{error}");
}

#[test]
fn programs_are_checked_without_a_mutant_whatever_scopes_mutants_name() {
    let small = ["first", "one-slot", "unnamed"];
    let mut large = mutant("b");
    large.scope = "large".into();
    assert_eq!(control(&[&large], &small), Some(vec!["first"]));
    assert_eq!(control(&[&mutant("a"), &large, &mutant("c")], &small), Some(vec!["first", "one-slot"]));
    assert_eq!(control(&[&large], &[]), None);
}

#[test]
#[cfg(target_os = "linux")]
fn a_copied_executable_runs_while_other_threads_start_processes() {
    let copy_and_run = || {
        for _ in 0..50 {
            let directory = tempfile::tempdir().unwrap();
            let copy = directory.path().join("sh");
            super::build_directory::copy_executable(Path::new("/bin/sh"), &copy).unwrap();
            let status = std::process::Command::new(&copy).args(["-c", "exit 7"]).status().unwrap();
            assert_eq!(status.code(), Some(7));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(copy_and_run);
        }
    });
}

const RIGHT: &str = "pub fn right() -> bool { true }\n";
const SEEN: &str = "pub fn seen_reduced() -> bool { true }\n";
const FIXED: &str = "pub const FIXED: bool = true;\n";

/// Creates a workspace whose check depends on a "model" of two functions and a constant.
fn toy(root: &Path) {
    let put = |file: &str, text: &str| put(root, file, text);
    put("violated.json", &toy_report(Verdict::Violated));
    put("holds.json", &toy_report(Verdict::Holds));
    put("Cargo.toml", "[workspace]\nmembers = ['spec']\nresolver = '3'\n");
    put("Cargo.lock", "version = 4\n\n[[package]]\nname = \"paxos-spec\"\nversion = \"0.1.0\"\n");
    let check = "[[bin]]\nname = 'check'\npath = 'src/main.rs'\n";
    put("spec/Cargo.toml", &format!("[package]\nname = 'paxos-spec'\nversion = '0.1.0'\nedition = '2024'\n{check}"));
    put("spec/src/model.rs", &format!("{RIGHT}{SEEN}{FIXED}"));
    put(
        "spec/src/main.rs",
        r#"mod model;
fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    let json = if arguments.contains(&"--first".to_string()) { 1 } else { 2 };
    assert_eq!(arguments[1..=json], ["one-slot", "--json"][2 - json..]);
    let reduced = !arguments.contains(&"--no-reductions".to_string());
    let is_there = |file: &str| std::path::Path::new(file).exists();
    let joined = include_str!("model.rs").contains("match");
    let wrong = is_there("wrong") || joined && is_there("wrong-if-joined");
    let found = wrong || !(model::right() && model::FIXED) && (model::seen_reduced() || !reduced);
    std::fs::copy(if found { "violated.json" } else { "holds.json" }, &arguments[json + 1]).unwrap();
    std::process::exit(i32::from(found));
}
"#,
    );
    put("spec/tables/mutants.md", "# Spec\n<!-- mutants:begin -->\n<!-- mutants:end -->\n");
    put("spec/mutants/model.toml", &toy_table(&TOY_MUTANTS));
}

/// The name, `find` and `replace` of each mutant. The first two are refuted.
const TOY_MUTANTS: [(&str, &str, &str); 6] = [
    ("killed", "fn right()->bool { true", "fn right()->bool { false"),
    ("fixed", "= true", "= false"),
    ("idle", "right() -> bool { true", "right() -> bool { !false"),
    ("masked", "true } pub fn seen_reduced() -> bool { true", "false }\npub fn seen_reduced() -> bool { false"),
    ("garbled", "right() -> bool { true", "right() -> bool { fals"),
    ("stale", "fn left()", "fn right()"),
];

fn toy_table(mutants: &[(&str, &str, &str)]) -> String {
    let keys = "bug = 'wrong'\nfrom = 'here'\nscope = 'one-slot'\nproperty = 'agreement'";
    mutants.iter().fold("file = 'spec/src/model.rs'\n".into(), |table, (name, find, replace)| {
        format!("{table}[[mutant]]\nname = {name:?}\n{keys}\nfind = {find:?}\nreplace = {replace:?}\n")
    })
}

fn toy_report(verdict: Verdict) -> String {
    let mut run = report();
    run.scopes[0].properties[0].verdict = verdict;
    run.exit_status = u8::from(verdict == Verdict::Violated);
    run.counterexamples.retain(|_| verdict == Verdict::Violated);
    serde_json::to_string(&run).unwrap()
}

/// The names of what is in a directory.
fn files(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Runs `check mutants`. Returns its exit status, output and error output.
fn mutants(root: &Path, arguments: &[&str]) -> (u8, String, String) {
    check_in(root, &Fake::default(), &[&["mutants"], arguments].concat())
}

#[test]
fn a_toy_workspace_goes_through_the_whole_run() {
    let root = tempfile::tempdir().unwrap();
    toy(root.path());
    let (status, out, err) = mutants(root.path(), &[]);
    assert_eq!(status, 1, "{out}{err}");
    for line in [
        "garbled: FAILED: the check does not build: spec/src/model.rs:1:26: error[E0425]",
        "idle: FAILED: survived: its scope was exhausted",
        "masked: FAILED: survived: its scope was exhausted",
        "stale: FAILED: spec/mutants/model.toml: mutant `stale`: `find` matches no code of spec/src/model.rs",
        "2 of 6 refuted by the property that they name",
    ] {
        assert!(out.contains(line), "`{line}` is not in {out}");
    }
    for line in [
        "4 mutants cannot share one binary: the check does not build: spec/src/model.rs:",
        "2 mutants cannot share one binary: the check does not build: spec/src/model.rs:",
        "2 mutants are one binary, built in ",
        "killed: refuted by agreement in 6 steps",
        "fixed: refuted by agreement in 6 steps",
    ] {
        assert!(err.contains(line), "`{line}` is not in {err}");
    }
    let copied = || fs::read_to_string(root.path().join("target/mutants/work/spec/src/model.rs")).unwrap();
    assert_eq!(copied(), format!("{RIGHT}{SEEN}{FIXED}"), "the copy is restored");
    let checks = || files(&root.path().join("target/mutants/checks"));
    assert!(checks().len() > 2, "{:?}", checks());
    assert_eq!(mutants(root.path(), &["killed"]).0, 0);
    assert_eq!(checks(), [format!("check-1{EXE_SUFFIX}"), "report-1.json".into()], "the others are of the run before");

    assert_eq!(mutants(root.path(), &["--write"]).0, 1);
    let page = || fs::read_to_string(root.path().join("spec/tables/mutants.md")).unwrap();
    assert!(!page().contains("killed"), "nothing is written while one survives");
    fs::write(root.path().join("spec/mutants/model.toml"), toy_table(&TOY_MUTANTS[..2])).unwrap();
    assert_eq!(mutants(root.path(), &["--write"]).0, 0);
    assert!(page().contains("| `killed` | wrong | `agreement` | `one-slot` | 6 | 4,408 | 4,408 |"), "{}", page());

    // Without a selected mutant, a joined program must find nothing wrong.
    toy(root.path());
    fs::write(root.path().join("wrong-if-joined"), "").unwrap();
    let (_, _, err) = mutants(root.path(), &["killed", "masked"]);
    assert!(
        err.contains("2 mutants cannot share one binary: without a mutant, `check one-slot` exits with status 1"),
        "{err}"
    );
    assert!(err.contains("killed: refuted by agreement in 6 steps"), "{err}");

    fs::write(root.path().join("spec/mutants/malformed.patch"), "Mutant: x\n--- a\n").unwrap();
    let (status, _, err) = mutants(root.path(), &[]);
    assert_eq!((status, err.lines().count()), (2, 1), "{err}");
    assert!(err.starts_with("check: spec/mutants/malformed.patch: no `From:` before the diff"), "{err}");
}

#[test]
fn a_patch_is_run_by_its_path_with_or_without_a_header() {
    let root = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    toy(root.path());
    let patch = |name: &str, header: &str, from: &str, to: &str| {
        let old = RIGHT.replace("true", from);
        let new = RIGHT.replace("true", to);
        let diff = format!("--- a/spec/src/model.rs\n+++ b/spec/src/model.rs\n@@ -1 +1 @@\n-{old}+{new}");
        fs::write(elsewhere.path().join(name), header.to_owned() + &diff).unwrap();
        elsewhere.path().join(name).display().to_string()
    };
    let header = "Mutant: wrong\nFrom: here\nScope: one-slot\nProperty: agreement\n\n";
    // The file counts, not the mutant of the table that has its name and survives.
    let named = patch("idle.patch", header, "true", "false");
    let bare = patch("bare.diff", "", "true", "false");
    let harmless = patch("harmless.patch", "", "true", "!false");
    let (status, out, err) =
        mutants(root.path(), &[&named, &bare, &harmless, &patch("old.patch", "", "1", "2"), "killed"]);
    assert_eq!(status, 1, "{out}{err}");
    for line in [
        "idle: refuted by agreement in 6 steps",
        "bare.diff: refuted by agreement in 6 steps",
        "killed: refuted by agreement in 6 steps",
        "harmless: FAILED: survived: the default scopes were exhausted",
        "old.patch: mutant `old`: it does not apply: spec/src/model.rs: error applying hunk #1",
    ] {
        assert!(err.contains(line), "`{line}` is not in {err}");
    }

    fs::copy(named, root.path().join("spec/mutants/idle.patch")).unwrap();
    let (status, _, err) = mutants(root.path(), &["killed"]);
    assert_eq!(status, 2);
    assert_eq!(err, "check: spec/mutants/idle.patch: mutant `idle`: spec/mutants/model.toml has this name too\n");
    assert_eq!(mutants(root.path(), &["spec/mutants/idle.patch"]).0, 0);
}

#[test]
fn a_failure_of_the_unmutated_sources_ends_the_run_at_once() {
    let root = tempfile::tempdir().unwrap();
    let put = |file: &str, text: &str| fs::write(root.path().join(file), text).unwrap();
    let ended = |names: &[&str], expected: &str| {
        let (status, out, err) = mutants(root.path(), names);
        assert_eq!((status, out.as_str(), err.lines().count()), (2, "", 1), "{out}{err}");
        assert!(err.starts_with(&format!("check: no mutant is at fault: {expected}")), "{err}");
    };
    toy(root.path());
    put("wrong", "");
    ended(&["killed", "idle"], "without a mutant, `check one-slot` exits with status 1");
    fs::remove_file(root.path().join("wrong")).unwrap();
    put("holds.json", &toy_report(Verdict::Violated));
    ended(
        &["killed", "idle"],
        "without a mutant, the check's report gives exit status 1, but it ended with exit status: 0",
    );
    put("spec/src/main.rs", "fn main() { mod }");
    ended(&["killed", "idle"], "the check does not build: spec/src/main.rs:1:");
    // The same holds for a mutant that is built alone.
    ended(&["fixed"], "the check does not build: spec/src/main.rs:1:");
    fs::remove_file(root.path().join("Cargo.lock")).unwrap();
    ended(&["killed", "idle"], "the check does not build: error: ");
}

#[test]
fn a_simulated_run_refutes_a_mutant_only_by_its_verdict_and_only_if_it_passes_without() {
    let root = tempfile::tempdir().unwrap();
    toy(root.path());
    let simulate = r#"use paxos_spec::model;
fn main() {
    let is_flaky = std::path::Path::new("flaky").exists();
    if is_flaky || !model::right() {
        println!("seed 7: violated: a rule: why");
        std::process::exit(1);
    }
}
"#;
    put(root.path(), "spec/src/lib.rs", "pub mod model;\n");
    put(root.path(), "spec/src/bin/simulate.rs", simulate);
    let mutant = |name: &str, verdict: &str| {
        let edit = "find = 'right() -> bool { true'\nreplace = 'right() -> bool { false'";
        format!("[[mutant]]\nname = '{name}'\nbug = 'wrong'\nsimulation = {{ verdict = '{verdict}' }}\n{edit}\n")
    };
    let table = format!("file = 'spec/src/model.rs'\n{}{}", mutant("seen", "a rule"), mutant("misnamed", "another"));
    put(root.path(), "tests/faults/mutants/model.toml", &table);
    let (status, _, err) = mutants(root.path(), &["--by", "simulation", "--seconds", "1"]);
    assert_eq!(status, 1, "{err}");
    assert!(err.contains("[2/2] seen: refuted by simulate, seed 7: a rule: why"), "{err}");
    assert!(err.contains("misnamed: FAILED: survived 1 s, though seed 7 fails: a rule: why"), "{err}");

    assert_eq!(mutants(root.path(), &["seen"]).0, 0);
    put(root.path(), "flaky", "");
    let (status, _, err) = mutants(root.path(), &["seen", "--seconds", "1"]);
    assert!(status == 1 && err.contains("it fails without the mutant too"), "{err}");
}
