//! Tests the command line of `check` with a fake catalogue of scopes.

use super::console::Console;
use super::{Catalogue, Exhibit, RunOptions, SUBCOMMANDS, ScopeInfo, ScopeRun, SimulateOptions, run};
use crate::report::{RunReport, Verdict, progress::Progress, samples};
use std::{
    fs,
    net::{SocketAddr, TcpListener},
    path::Path,
    sync::Mutex,
    time::Duration,
};

mod own_bounds;
mod questions;
mod verdict;

/// Three scopes in which everything holds, unless a test says otherwise.
#[derive(Default)]
pub(crate) struct Fake {
    verdict: Option<Verdict>,
    is_cut_short: bool,
    misses_a_mark: bool,
    cannot_begin: bool,
    /// A scope whose search cannot be stopped early.
    runs_whole_only: Option<&'static str>,
    asked: Mutex<Vec<(String, RunOptions)>>,
}

impl Fake {
    fn finding(verdict: Verdict) -> Fake {
        Fake { verdict: Some(verdict), ..Fake::default() }
    }

    fn scope(&self, name: &str) -> ScopeRun {
        let mut report = samples::report(name);
        report.exhausted = !self.is_cut_short;
        report.why_incomplete = (!report.exhausted).then(|| "time limit of 1 s".into());
        report.properties[1].name = "promises-kept".into();
        report.properties[1].verdict = self.verdict.unwrap_or(Verdict::Holds);
        let mut example = samples::counterexample();
        example.scope = name.into();
        let violated = self.verdict.unwrap_or(Verdict::Holds) == Verdict::Violated;
        ScopeRun { report, counterexamples: if violated { vec![example] } else { vec![] } }
    }

    fn names_run(&self) -> Vec<String> {
        self.asked.lock().unwrap().iter().map(|(name, _)| name.clone()).collect()
    }
}

impl Catalogue for Fake {
    fn scopes(&self) -> Vec<ScopeInfo> {
        let scope = |name: &str, default| {
            let description = format!("what {name} is for");
            ScopeInfo { name: name.into(), description, default, small: name == "one-slot" }
        };
        vec![scope("one-slot", true), scope("two-slots", true), scope("two-slots-larger", false)]
    }

    fn run(&self, name: &str, options: &RunOptions, progress: &mut dyn FnMut(Progress)) -> ScopeRun {
        self.asked.lock().unwrap().push((name.into(), options.clone()));
        progress(Progress { seconds: 11.0, ..Progress::default() });
        self.scope(name)
    }

    fn run_for(
        &self,
        name: &str,
        options: &RunOptions,
        _: Duration,
        progress: &mut dyn FnMut(Progress),
    ) -> Option<ScopeRun> {
        let can = self.runs_whole_only != Some(name);
        can.then(|| self.run(name, options, progress))
    }

    fn simulate(&self, name: &str, _: &SimulateOptions, _: &mut dyn FnMut(Progress)) -> ScopeRun {
        let mut run = self.scope(name);
        run.report.exhausted = false;
        run
    }

    fn properties(&self, scope: &str, reductions: bool) -> Vec<String> {
        let checked = [("agreement", true), ("dead-stays-dead", reductions), ("progress", scope == "two-slots")];
        checked.iter().filter(|(_, checked)| *checked).map(|(name, _)| (*name).into()).collect()
    }

    fn begin(&self, _: &str) -> Result<(), String> {
        if !self.cannot_begin { Ok(()) } else { Err("beginning: client 3 has no request in flight".into()) }
    }

    fn explore(&self, _: &str, _: SocketAddr, _: &super::catalogue::Site<'_>) -> Result<(), String> {
        Ok(())
    }

    fn own(&self, bounds: &super::Bounds) -> Result<Box<dyn Catalogue>, String> {
        Err(format!("{bounds:?}"))
    }

    fn exhibits(&self) -> Vec<Exhibit> {
        vec![Exhibit { scope: "original".into(), property: "promises-kept".into(), claim: "the original".into() }]
    }

    fn marks(&self) -> Vec<(String, String, bool)> {
        vec![("HoleFilled".into(), "a hole is filled".into(), !self.misses_a_mark)]
    }
}

/// Writes a file below `root`, and the directories that it needs.
pub(crate) fn put(root: &Path, file: &str, content: impl AsRef<[u8]>) {
    fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
    fs::write(root.join(file), content).unwrap();
}

/// Returns the result of `work`, and what it printed to standard output and standard error.
fn captured<T>(root: &Path, directory: &Path, work: impl FnOnce(&mut Console<'_>) -> T) -> (T, String, String) {
    let out = &mut Vec::new();
    let err = &mut Vec::new();
    let result = work(&mut Console { root, directory, out, err, out_is_terminal: false, err_is_terminal: false });
    (result, str::from_utf8(out).unwrap().into(), str::from_utf8(err).unwrap().into())
}

/// Runs `check` in the workspace at `root`. Returns its exit status, output and error output.
pub(crate) fn check_in(root: &Path, fake: &Fake, arguments: &[&str]) -> (u8, String, String) {
    let arguments = Vec::from_iter(["check"].iter().chain(arguments).map(Into::into));
    captured(root, root, |console| run(fake, &arguments, console))
}

/// Like [`check_in`], in an empty directory.
fn check(fake: &Fake, arguments: &[&str]) -> (u8, String, String) {
    check_in(tempfile::tempdir().unwrap().path(), fake, arguments)
}

/// Asserts that the arguments are refused with one line that contains all of `expected`, and that
/// no scope runs.
#[track_caller]
fn refused(arguments: &[&str], expected: &[&str]) {
    let fake = Fake::default();
    let (status, out, err) = check(&fake, arguments);
    assert_eq!((status, out.as_str()), (2, ""), "{arguments:?}: {err}");
    assert_eq!(err.lines().count(), 1, "{err}");
    assert!(err.starts_with("check: "), "{err}");
    for part in expected {
        assert!(err.contains(part), "`{part}` is not in {err}");
    }
    assert!(fake.names_run().is_empty());
}

#[test]
fn which_scopes_run() {
    for (arguments, expected) in [
        (&[][..], &["one-slot", "two-slots"][..]),
        (&["--full"], &["one-slot", "two-slots", "two-slots-larger"]),
        (&["two-slots-larger", "one-slot", "one-slot"], &["one-slot", "two-slots-larger"]),
        (&["--list"], &[]),
    ] {
        let fake = Fake::default();
        assert_eq!(check(&fake, arguments).0, 0, "{arguments:?}");
        let mut run = fake.names_run();
        run.sort();
        assert_eq!(run, expected, "{arguments:?}");
    }
    let list = check(&Fake::default(), &["--list"]).1;
    assert!(list.contains("two-slots-larger  --full   what two-slots-larger is for"), "{list}");
}

#[test]
fn the_limits_of_a_search_do_not_change_its_bounds() {
    // The fake catalogue answers with the bounds that it is given.
    let bounds = |arguments: &[&str]| check(&Fake::default(), arguments).2;
    assert!(bounds(&["run"]).contains(r#"lose: Some("heartbeats")"#));
    for limit in ["--threads=1", "--seconds=5", "--memory-mib=100"] {
        assert_eq!(bounds(&["run", limit]), bounds(&["run"]));
    }
}

#[test]
fn options_reach_the_engine() {
    let fake = Fake::default();
    let arguments = "one-slot --threads 3 --seconds 5 --memory-mib 100 --no-reductions --breadth-first --salt 9";
    check(&fake, &Vec::from_iter(arguments.split(' ')));
    check(&fake, &["two-slots", "--property", "dead-stays-dead"]);
    let expected = RunOptions {
        threads: 3,
        seconds: Some(5),
        memory_mib: Some(100),
        reductions: false,
        breadth_first: true,
        salt: 9,
        ..RunOptions::default()
    };
    let asked = fake.asked.lock().unwrap();
    assert_eq!(asked[0], ("one-slot".to_string(), expected));
    assert_eq!((asked[1].0.as_str(), asked[1].1.property.as_deref()), ("two-slots", Some("dead-stays-dead")));
    assert_eq!(asked.len(), 2);
}

#[test]
fn options_override_the_lines_of_a_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "replicas = 4\nslots = 3").unwrap();
    refused(&["run", file.path().to_str().unwrap(), "--slots", "5"], &["replicas: Some(4)", "slots: Some(5)"]);
}

#[test]
fn every_run_has_time_and_memory_limits() {
    let limits = |arguments: &[&str]| {
        let fake = Fake::default();
        check(&fake, arguments);
        let asked = fake.asked.lock().unwrap();
        asked.iter().map(|(_, options)| (options.seconds, options.memory_mib)).collect::<Vec<_>>()
    };
    assert_eq!(limits(&[]), [(Some(300), Some(6144)); 2]);
    assert_eq!(limits(&["--full"]), [(Some(300), Some(6144)), (Some(300), Some(6144)), (Some(1500), Some(12288))]);
    assert_eq!(limits(&["two-slots-larger"]), [(Some(1500), Some(12288))]);
    assert_eq!(limits(&["--seconds", "7"]), [(Some(7), Some(6144)); 2]);
    assert_eq!(
        limits(&["--full", "--memory-mib", "8"]),
        [(Some(300), Some(8)), (Some(300), Some(8)), (Some(1500), Some(8))]
    );

    let fake = Fake { is_cut_short: true, ..Fake::default() };
    let (status, out, _) = check(&fake, &[]);
    assert_eq!(status, 2);
    assert!(out.contains("4,408 states: time limit of 1 s") && out.contains("INCOMPLETE: 2 of 2 scopes"), "{out}");
}

#[test]
fn the_exit_status_reflects_the_verdicts() {
    let status = |verdict, exhausted: bool, arguments: &[&str]| {
        check(&Fake { is_cut_short: !exhausted, ..Fake::finding(verdict) }, arguments).0
    };
    assert_eq!(status(Verdict::Holds, true, &[]), 0);
    assert_eq!(status(Verdict::Violated, true, &[]), 1);
    assert_eq!(status(Verdict::Violated, false, &[]), 1, "a violation counts wherever the run ended");
    assert_eq!(status(Verdict::NotWitnessed, true, &[]), 1);
    assert_eq!(status(Verdict::NotWitnessed, false, &[]), 2);
    assert_eq!(status(Verdict::Holds, false, &[]), 2, "what is not exhausted is no pass");
    assert_eq!(status(Verdict::Incomplete, true, &[]), 2);
    assert_eq!(status(Verdict::Incomplete, true, &["simulate", "one-slot"]), 0);
    assert_eq!(status(Verdict::Violated, true, &["simulate", "one-slot"]), 1);
    assert_eq!(status(Verdict::Violated, true, &["original"]), 0);
    assert_eq!(status(Verdict::Holds, true, &["original"]), 1);
}

#[test]
fn an_unreached_coverage_point_fails_a_run_of_all_default_scopes() {
    let fake = Fake { misses_a_mark: true, ..Fake::default() };
    let (status, out, _) = check(&fake, &[]);
    assert_eq!(status, 1);
    assert!(out.contains("not reached: HoleFilled: a hole is filled"), "{out}");
    assert_eq!(check(&fake, &["one-slot"]).0, 0);
    assert_eq!(check(&fake, &["--full"]).0, 1);
    assert_eq!(check(&Fake { is_cut_short: true, ..fake }, &[]).0, 2);
}

#[test]
fn mistakes_are_answered_in_one_line() {
    refused(&["one-slto"], &["no scope `one-slto`", "nearest", "`one-slot`", "--list"]);
    refused(&["one-slot", "--property", "agreemnt"], &["no property `agreemnt`", "`agreement`", "spec/README.md"]);
    refused(&["one-slot", "--property", "dead-stays-dead", "--no-reductions"], &["no property `dead-stays-dead`"]);
    refused(
        &["one-slot", "--property", "progress"],
        &["scope `one-slot` does not check `progress`; these do: `two-slots`"],
    );
    refused(&["--property", "agreement"], &["<SCOPE>"]);
    refused(&["--first", "--record"], &["--first", "cannot be used with", "--record"]);
    refused(&["one-slot", "--property", "agreement", "--verify"], &["--property", "cannot be used with", "--verify"]);
    refused(&["explor"], &["`explore`"]);
    refused(&["one-slot", "explore"], &["`explore` is a subcommand: give it first"]);
    refused(&["explore", "two-slot"], &["`two-slots`"]);
    refused(&["simulate", "two-slot"], &["`two-slots`"]);
    refused(&["explore", "one-slot", "--write", "pages"], &["--write", "--help"]);
    refused(&["explore", "--address", "127.0.0.1:99999"], &["--address 127.0.0.1:99999", "port"]);
    refused(&["--threads", "0"], &["--threads", "1 to 256"]);
    refused(&["--threads", "many"], &["--threads", "1 to 256"]);
    refused(&["--threads", "-1"], &["--threads", "1 to 256"]);
    refused(&["--seconds", "0"], &["--seconds", "at least 1"]);
    refused(&["--memory-mib", "0"], &["--memory-mib", "at least 1"]);
    refused(&["--salt", "x"], &["'x'", "--salt", "give a whole number"]);
    refused(&["--salt", "-1"], &["'-1'", "--salt", "give a whole number"]);
    refused(&["simulate", "one-slot", "--seed", "x"], &["--seed", "give a whole number"]);
    refused(&["simulate", "one-slot", "--seconds", "0"], &["--seconds", "at least 1"]);
    refused(&["simulate", "one-slot", "explore", "one-slot"], &["unexpected argument 'explore'"]);
    refused(&["--thread", "1"], &["'--thread'", "'--threads'"]);
    refused(&["--full", "one-slot"], &["--full", "cannot be used with"]);
    refused(&["--record", "one-slot"], &["--record"]);
    refused(&["--record", "--no-reductions"], &["--record"]);
    refused(&["--threads", "1", "explore", "one-slot"], &["explore"]);
    refused(&["explore", "one-slot", "--address", "nowhere"], &["--address nowhere"]);
    refused(&["mutants", "a", "--write"], &["--write"]);
    refused(&["explore", "one-slot", "--address", "127.0.0.1:99999"], &["--address 127.0.0.1:99999", "port"]);
    refused(&["mutants"], &["spec/mutants"]);
}

/// Returns a mutant table for `model/src/a.rs` with one mutant, which is named after its scope.
fn table_of_one_mutant(scope: &str, find: &str) -> String {
    format!(
        "file = 'model/src/a.rs'\n[[mutant]]\nname = '{scope}'\nbug = 'b'\nfrom = 'f'\nscope = '{scope}'\n\
         property = 'agreement'\nfind = '{find}'\nreplace = ''\n"
    )
}

#[test]
fn an_invalid_mutant_is_refused_before_anything_is_built() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("spec/mutants");
    fs::create_dir_all(&directory).unwrap();
    let refused = |file: &str, text: &str, expected: &str| {
        fs::write(directory.join(file), text).unwrap();
        let (status, out, err) = check_in(root.path(), &Fake::default(), &["mutants"]);
        assert_eq!((status, out.as_str(), err.lines().count()), (2, "", 1), "{err}");
        assert!(err.starts_with(&format!("check: spec/mutants/{file}")) && err.contains(expected), "{err}");
        assert!(!root.path().join("target").exists(), "nothing is built");
        fs::remove_file(directory.join(file)).unwrap();
    };
    let patch = "Mutant: m\nFrom: f\nScope: one-slot\nProperty: agreement\n\n--- a/x\n";
    let table = table_of_one_mutant("one-slot", "a");
    for (file, whole) in [("bug.patch", patch), ("a.toml", &table)] {
        refused(file, &whole.replace("one-slot", "one-slto"), "there is no scope `one-slto`; nearest is `one-slot`");
        let misspelt = whole.replace("agreement", "agreemnt");
        refused(file, &misspelt, "there is no property `agreemnt`; nearest is `agreement`");
    }
    refused(
        "a.toml",
        &table.replace("property =", "#"),
        "mutant `one-slot`: give it either a `scope` and a `property`, or a `test`",
    );
    refused("bug.patch", "--- a/x\n+++ b/x\n", "no `Mutant:` before the diff");
    refused("bug.patch", &patch.replace("--- a/x\n", ""), "it has no diff");
    let (status, _, err) = check_in(root.path(), &Fake::default(), &["mutants"]);
    assert_eq!((status, err.as_str()), (2, "check: there is no mutant in spec/mutants\n"));
}

#[test]
fn help_and_version_are_not_errors() {
    assert!(check(&Fake::default(), &["--help"]).1.contains("explore"));
    assert_eq!(check(&Fake::default(), &["--version"]).0, 0);
}

#[test]
fn an_unwritable_report_is_refused_before_anything_runs() {
    let root = tempfile::tempdir().unwrap();
    refused(
        &["--json", root.path().join("absent/report.json").to_str().unwrap()],
        &["--json", "absent/report.json", "give"],
    );
    refused(&["--json", root.path().to_str().unwrap()], &["--json", "directory"]);
    refused(&["--json", ""], &["--json"]);
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0, "nothing is left behind");
}

#[test]
fn a_port_in_use_is_refused_and_a_free_one_is_announced() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    refused(&["explore", "one-slot", "--address", &address], &["cannot listen on", &address, "--address"]);
    let (status, out, _) = check(&Fake::default(), &["explore", "one-slot", "--address", "localhost:0"]);
    assert_eq!(status, 0);
    assert!(
        out.starts_with("Explorer of scope `one-slot`, listening on http://127.0.0.1:")
            || out.contains("http://[::1]:"),
        "{out}"
    );
    assert!(!out.contains(":0/"), "{out}");
}

#[test]
fn a_free_port_is_used_if_the_default_port_is_taken() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = listener.local_addr().unwrap().to_string();
    let here = Path::new("");
    let (address, _, err) = captured(here, here, |console| super::explore::default_or_free_address(&taken, console));
    assert_eq!(address, "127.0.0.1:0");
    assert!(err.contains(&format!("{taken} is in use")));
    refused(&["explore", "--address", &taken], &["cannot listen on", &taken]);
}

#[test]
fn a_scope_that_cannot_begin_is_not_explored() {
    let fake = Fake { cannot_begin: true, ..Fake::default() };
    let (status, out, err) = check(&fake, &["explore", "one-slot", "--address", "127.0.0.1:0"]);
    assert_eq!((status, out.as_str(), err.lines().count()), (1, "", 1), "{err}");
    assert!(err.contains("`one-slot` cannot be explored") && err.contains("no request in flight"), "{err}");
}

#[test]
fn the_report_as_json_agrees_with_the_table() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("report.json");
    let (_, out, _) = check_in(root.path(), &Fake::default(), &["--table", "--json", file.to_str().unwrap()]);
    let text = fs::read_to_string(&file).unwrap();
    let report: RunReport = serde_json::from_str(&text).unwrap();
    assert!(out.contains(crate::report::table::table(&report, false).trim_end()), "{out}");

    let json: serde_json::Value = serde_json::from_str(&text).unwrap();
    for key in [
        "name",
        "bounds",
        "exhausted",
        "unique_states",
        "generated_states",
        "depth",
        "seconds",
        "states_per_second",
        "peak_memory_bytes",
        "properties",
    ] {
        assert!(!json["scopes"][0][key].is_null(), "{key}");
    }
    assert_eq!(json["scopes"][0]["properties"][0], serde_json::json!({"name": "agreement", "verdict": "holds"}));
    assert_eq!(json["exit_status"], 0);
}

#[test]
fn a_violation_is_printed_and_saved_and_its_file_is_removed_after_a_fix() {
    let root = tempfile::tempdir().unwrap();
    let fake = Fake::finding(Verdict::Violated);
    let (status, out, err) = check_in(root.path(), &fake, &["two-slots"]);
    assert_eq!(status, 1);
    assert!(out.contains("`promises-kept` does not hold in scope `two-slots`.") && out.contains(" 6. node 1 receives"));
    assert!(out.starts_with("`promises-kept` does not hold"), "{out}");
    assert!(out.ends_with("\nFAILED: `promises-kept` is violated in 1 of 1 scope.\n") && err.is_empty(), "{out}{err}");
    let file = root.path().join("target/check/two-slots-promises-kept.txt");
    assert!(out.contains(fs::read_to_string(&file).unwrap().trim_end()));

    check_in(root.path(), &Fake::default(), &["two-slots"]);
    assert!(!file.exists());
}

#[test]
fn one_violation_is_printed_in_full_and_each_other_in_one_line() {
    let root = tempfile::tempdir().unwrap();
    let fake = Fake::finding(Verdict::Violated);
    let (status, out, _) = check_in(root.path(), &fake, &["--full"]);
    assert_eq!(status, 1);
    assert_eq!(out.matches("does not hold in scope").count(), 1, "{out}");
    assert!(out.contains("does not hold in scope `one-slot`"), "{out}");
    for scope in ["two-slots", "two-slots-larger"] {
        let file = format!("target/check/{scope}-promises-kept.txt");
        assert!(root.path().join(&file).exists());
        let is_line = |line: &str| line.split_whitespace().eq([scope, "promises-kept", "6", &file]);
        assert_eq!(out.lines().filter(|line| is_line(line)).count(), 1, "{out}");
    }
}

#[test]
fn the_first_scope_that_breaks_a_rule_ends_the_run_if_asked() {
    let fake = Fake::finding(Verdict::Violated);
    let (status, out, _) = check(&fake, &["--first"]);
    assert_eq!((status, fake.names_run()), (1, vec!["one-slot".to_owned()]));
    assert!(out.contains("does not hold in scope `one-slot`") && out.contains("because of --first: 1\n"), "{out}");

    let fake = Fake::default();
    let (status, out, _) = check(&fake, &["--first"]);
    assert_eq!((status, fake.names_run().len()), (0, 2), "where everything holds all scopes run");
    assert!(!out.contains("--first"), "{out}");
}

#[test]
fn the_scope_that_finds_bugs_nearest_to_a_change_is_searched_first() {
    let root = tempfile::tempdir().unwrap();
    let put = |file: &str, text: &str| put(root.path(), file, text);
    let git = |arguments: &str| {
        let mut git = std::process::Command::new("git");
        git.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).current_dir(root.path());
        git.args(["-c", "user.name=a", "-c", "user.email=a@example.org"]).args(arguments.split(' '));
        assert!(git.output().unwrap().status.success(), "{arguments}");
    };
    let change = |line| {
        let text = (0..100).map(|other| format!("{other} {}\n", other == line));
        put("model/src/a.rs", &text.collect::<String>());
    };
    let order = || {
        let fake = Fake::default();
        check_in(root.path(), &fake, &["--first", "--total-seconds", "5"]);
        fake.names_run()
    };
    for (scope, line) in [("one-slot", 10), ("two-slots", 90)] {
        put(&format!("spec/mutants/{scope}.toml"), &table_of_one_mutant(scope, &format!("{line} false")));
    }
    put("spec/record.json", "");
    change(100);
    ["init", "add .", "commit -m checked"].into_iter().for_each(git);
    assert_eq!(order(), ["one-slot", "two-slots"], "nothing has changed");
    change(90);
    assert_eq!(order(), ["two-slots", "one-slot"], "the quoted code has changed");
    change(95);
    assert_eq!(order(), ["two-slots", "one-slot"]);
    git("commit -am changed");
    assert_eq!(order(), ["two-slots", "one-slot"], "the change is newer than the record");
    put("spec/mutants/one-slot.toml", &table_of_one_mutant("one-slot", "89 false"));
    change(90);
    assert_eq!(order(), ["two-slots", "one-slot"], "the quoted code counts more than the line before it");
}

#[test]
fn a_run_with_a_total_time_limit_reports_what_was_not_searched() {
    let arguments = ["--first", "--total-seconds", "5"];
    let (status, out, _) = check(&Fake::default(), &arguments);
    assert_eq!((status, out.as_str()), (0, "No property is violated. Scopes that were fully searched: all 2\n"));

    let fake = Fake { runs_whole_only: Some("two-slots"), ..Fake::default() };
    let (status, out, _) = check(&fake, &arguments);
    assert_eq!((status, fake.names_run()), (2, vec!["one-slot".to_owned()]));
    assert!(out.contains("fully searched: 1 of 2; in part: 0; not at all: 1\n"), "{out}");

    let fake = Fake::finding(Verdict::Violated);
    let (status, out, _) = check(&fake, &arguments);
    assert_eq!(status, 1);
    assert!(out.contains("does not hold in scope `one-slot`") && !out.contains("searched"), "{out}");
    refused(&["--total-seconds", "5"], &["--first"]);
}

#[test]
fn counterexamples_go_below_the_working_directory() {
    let root = tempfile::tempdir().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let fake = Fake::finding(Verdict::Violated);
    let arguments = ["check", "one-slot"].map(Into::into);
    assert_eq!(captured(root.path(), directory.path(), |console| run(&fake, &arguments, console)).0, 1);
    assert!(directory.path().join("target/check/one-slot-promises-kept.txt").exists());
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
}

/// A workspace with the sources that were compiled into this test.
fn sources() -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    for (file, content) in crate::record::built::FILES {
        put(copy.path(), file, content);
    }
    copy
}

/// Changes a text `field` of the `record`, and returns the new record.
fn change_field(record: &Path, field: &str) -> String {
    let start = format!("\"{field}\": \"");
    let text = fs::read_to_string(record).unwrap().replace(&start, &format!("{start}other "));
    fs::write(record, &text).unwrap();
    text
}

#[test]
fn a_record_is_written_only_after_a_passing_run_and_then_verifies() {
    let copy = sources();
    let record = copy.path().join("spec/record.json");
    let fake = Fake { is_cut_short: true, ..Fake::default() };
    let (status, out, _) = check_in(copy.path(), &fake, &["--record"]);
    assert!(status == 2 && !record.exists() && out.contains("not written, since the run did not pass"), "{out}");
    let fake = Fake::default();
    assert_eq!(check_in(copy.path(), &fake, &["--verify"]).0, 1);
    let (status, out, _) = check_in(copy.path(), &fake, &["--record"]);
    assert!(status == 0 && record.exists() && out.contains("matches spec/record.json"), "{out}");
    assert_eq!(check_in(copy.path(), &fake, &["--verify"]).0, 0);
    assert_eq!(check_in(copy.path(), &fake, &["--full", "--verify"]).0, 1, "the larger scopes are not recorded");
    assert_eq!(check_in(copy.path(), &fake, &["--full", "--record"]).0, 0);
    for arguments in [&["--full", "--verify"][..], &["--verify"]] {
        assert_eq!(check_in(copy.path(), &fake, arguments).0, 0);
    }
    for scope in ["one-slot", "two-slots-larger"] {
        let (status, out, _) = check_in(copy.path(), &fake, &["--verify", scope]);
        assert!(status == 0 && out.contains("matches spec/record.json"), "{scope}: {out}");
    }
    change_field(&record, "compiler");
    assert_eq!(check_in(copy.path(), &fake, &["--verify"]).0, 0, "any compiler verifies a record");
    let stale = change_field(&record, "digest");
    assert_eq!(check_in(copy.path(), &fake, &["--verify", "one-slot"]).0, 1);
    let (status, out, _) = check_in(copy.path(), &fake, &["--verify"]);
    assert!(status == 1 && out.contains("differs in the sources"), "{out}");
    assert_eq!(check_in(copy.path(), &fake, &[]).0, 0, "without --verify it is only said");
    assert_eq!(fs::read_to_string(&record).unwrap(), stale);
}

#[test]
fn a_record_grows_by_the_larger_scopes_that_pass_on_its_sources() {
    let copy = sources();
    let fake = Fake::default();
    let root = copy.path();
    let record = copy.path().join("spec/record.json");
    let counted = || paxos_digest::protocol::scopes(&record).map(|scopes| (scopes.checked, scopes.total));
    let add = || check_in(root, &fake, &["--record", "two-slots-larger"]);
    let (status, _, err) = add();
    assert!(status == 2 && err.contains("run `check --record` first") && fake.names_run().is_empty(), "{err}");
    assert_eq!((check_in(root, &fake, &["--record"]).0, counted()), (0, Some((2, 3))));
    assert_eq!((check_in(root, &fake, &["--record", "one-slot"]).0, counted()), (0, Some((2, 3))));
    let (status, ..) = check_in(root, &Fake::finding(Verdict::Violated), &["--record", "two-slots-larger"]);
    assert_eq!((status, counted()), (1, Some((2, 3))));
    for _ in 0..2 {
        assert_eq!((add().0, counted()), (0, Some((3, 3))));
    }
    assert_eq!(check_in(root, &fake, &["--full", "--verify"]).0, 0);

    let other_counts = fs::read_to_string(&record).unwrap().replace("\"unique_states\": ", "\"unique_states\": 1");
    fs::write(&record, &other_counts).unwrap();
    let (status, out, _) = add();
    assert!(status == 1 && out.contains("differs in the counts") && out.contains("of two-slots-larger"), "{out}");
    assert_eq!(fs::read_to_string(&record).unwrap(), other_counts);
    assert_eq!(super::check::record_renewal_option(root), "--verify", "other counts on the same sources are a failure");

    change_field(&record, "digest");
    assert_eq!((add().0, super::check::record_renewal_option(root)), (2, "--record"));
    assert_eq!((check_in(root, &fake, &["--record"]).0, counted()), (0, Some((2, 3))));
}

#[test]
fn a_stale_checker_neither_records_nor_verifies() {
    let copy = sources();
    let fake = Fake::default();
    let root = copy.path();
    let record = copy.path().join("spec/record.json");
    assert_eq!(check_in(root, &fake, &["--record"]).0, 0);
    let before = fs::read_to_string(&record).unwrap();
    fs::write(root.join("model/consensus/src/lib.rs"), "fn is_quorum() -> bool { true }").unwrap();
    for (arguments, expected) in
        [("--record", 2), ("--record two-slots-larger", 2), ("--verify", 1), ("--verify one-slot", 1), ("", 0)]
    {
        let (status, out, err) = check_in(root, &fake, &arguments.split_whitespace().collect::<Vec<_>>());
        let output = out + &err;
        assert!(status == expected && output.contains("built from other sources"), "{arguments}: {output}");
        assert_eq!(fs::read_to_string(&record).unwrap(), before);
    }
}

#[test]
fn no_scope_has_the_name_of_a_subcommand() {
    assert!(Fake::default().scopes().iter().all(|scope| !SUBCOMMANDS.contains(&scope.name.as_str())));
}
