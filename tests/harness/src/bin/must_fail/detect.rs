//! The methods of detecting a mutant. Each function returns a description of how the mutant was
//! detected, or an error if it survived.

use super::Cli;
use super::mutants::{ANY, Mutant};
use mutant_patch::joined::SWITCH;
use mutant_patch::table::Run;
use paxos_harness::faults::{Settings, moving};
use paxos_harness::replay;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use std::{fs, io};

/// Describes the one of `failures` that has the mutant's verdict. If none has, prints another.
fn describe_expected_failure(mutant: &Mutant, seed: u64, failures: &[String]) -> Option<String> {
    let expected = failures.iter().find(|why| mutant.verdict == ANY || why.contains(&mutant.verdict));
    if let (None, Some(other)) = (expected, failures.first()) {
        println!("    seed {seed}: found, but not by {:?}: {other:.300}", mutant.verdict);
    }
    expected.map(|why| format!("found with seed {seed}: {why:.300}"))
}

/// Moves a cluster with the mutant to other nodes, or lets it have `accidents`, until a verdict
/// refutes it.
fn by_moves(cli: &Cli, node: &Path, mutant: &Mutant, accidents: Option<&str>) -> Result<String, String> {
    for seed in 1..=cli.runs {
        let settings = moving::Settings {
            seed,
            times: 4,
            accidents: accidents.map(str::to_owned),
            clients: 6,
            node: node.to_owned(),
            check: None,
            prints_steps: false,
        };
        let found = match moving::run(&settings) {
            Ok(report) => report.failures(),
            Err(why) => return Err(format!("NOT CHECKED: {why}")),
        };
        if let Some(found) = describe_expected_failure(mutant, seed, &found) {
            return Ok(found);
        }
    }
    Err(format!("SURVIVED {} runs of 4 rounds", cli.runs))
}

/// Writes a script that becomes `node`, with the mutant `joined_as` switched on.
fn node_with_mutant(programs: &Path, joined_as: usize) -> io::Result<PathBuf> {
    let path = programs.join("node-with-mutant");
    fs::write(&path, format!("#!/bin/sh\n{SWITCH}={joined_as} exec \"${{0%/*}}/node\" \"$@\"\n"))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(path)
}

/// Runs nodes built from the mutant under load and injected faults, one seed after another, until a
/// run fails with the message that is expected for this mutant (its `verdict`). If the mutant
/// has the key `run`, runs that stress test instead.
pub(crate) fn by_fault_injection(
    cli: &Cli,
    programs: &Path,
    mutant: &Mutant,
    joined_as: usize,
) -> Result<String, String> {
    let node = node_with_mutant(programs, joined_as).map_err(|error| format!("NOT CHECKED: {error}"))?;
    if let Some(run) = mutant.entry.run {
        return by_moves(cli, &node, mutant, (run == Run::Accidents).then(|| mutant.faults()));
    }
    for seed in 1..=cli.runs {
        let logcat = programs.join("logcat");
        let settings = Settings {
            seed,
            seconds: cli.seconds(),
            nodes: 3,
            clients: 12,
            node: node.clone(),
            logcat,
            check: None,
            namespaces: false,
            slow: None,
            members: false,
            only: mutant.faults().to_owned(),
            prints_steps: false,
        };
        let found = match paxos_harness::faults::run(&settings) {
            Ok(report) => report.failures(),
            // Nothing was checked, so the mutant was not found.
            Err(why) => return Err(format!("NOT CHECKED: {why}")),
        };
        if let Some(found) = describe_expected_failure(mutant, seed, &found) {
            return Ok(found);
        }
    }
    Err(format!("SURVIVED {} runs of {} s", cli.runs, cli.seconds()))
}

/// Runs the simulation with the mutant, until a seed breaks the mutant's rule. `joined_as` selects
/// the mutant in a program that has several.
pub(crate) fn by_simulation(cli: &Cli, programs: &Path, mutant: &Mutant, joined_as: usize) -> Result<String, String> {
    let rule = if mutant.verdict == ANY { "" } else { &mutant.verdict };
    let begin = Instant::now();
    let mut first_seed = 1;
    loop {
        let seconds = cli.seconds().saturating_sub(begin.elapsed().as_secs());
        let mut simulate = Command::new(programs.join("simulate"));
        simulate.env(SWITCH, joined_as.to_string()).args(mutant.focus().map(|focus| format!("--focus={focus}")));
        simulate.args([format!("--seed={first_seed}"), format!("--rule={rule}"), format!("--seconds={seconds}")]);
        let output = simulate.output().map_err(|error| format!("NOT CHECKED: {error}"))?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let failures =
            Vec::from_iter(printed.lines().filter(|it| it.starts_with("seed ") && it.contains(": violated: ")));
        let summary =
            printed.lines().find_map(|line| Some(line.split_once(" in ").filter(|_| line.contains(" runs in "))?.0));
        let summary = format!("{} from seed {first_seed} on", summary.unwrap_or("no runs"));
        let why = match failures.iter().find(|why| why.contains(rule)) {
            Some(why) => why,
            None if failures.is_empty() => return Err(format!("SURVIVED {summary}")),
            None => return Err(format!("found, but not by {rule:?}, in {summary}: {:.300}", failures[0])),
        };
        let seed = why.trim_start_matches("seed ").split(':').next().and_then(|seed| seed.parse().ok());
        let seed: u64 = seed.ok_or_else(|| format!("NOT CHECKED: no seed in {why:.300}"))?;
        if joined_as == 0 || !fails_without_mutant(programs, seed)? {
            return Ok(format!("found in {summary}: {why:.300}"));
        }
        println!("    this run also fails without the mutant: {why:.300}");
        first_seed = seed + 1;
    }
}

/// Repeats the run of `seed`, with all mutants of the program switched off.
fn fails_without_mutant(programs: &Path, seed: u64) -> Result<bool, String> {
    let mut simulate = Command::new(programs.join("simulate"));
    let output = simulate.env(SWITCH, "0").args(["--seed", &seed.to_string(), "--runs", "1"]).output();
    Ok(!output.map_err(|error| format!("NOT CHECKED: {error}"))?.status.success())
}

/// Runs the model checker, `check`, to find a counterexample for the mutant, and replays the
/// counterexample twice. Nodes built from the mutant must reproduce it. Nodes without the bug must
/// differ in some step. Saves the counterexample below `target/faults/`.
pub(crate) fn by_round_trip(copy: &Path, programs: &Path, mutant: &Mutant) -> Result<String, String> {
    let scope = mutant.entry.scope.as_ref().ok_or_else(|| mutant.entry.error("it has no `scope`"))?;
    let file = copy.join(format!("target/check/{scope}-{}.json", mutant.verdict));
    let _ = fs::remove_file(&file);
    let mut check = Command::new(programs.join("check"));
    check.arg(scope).current_dir(copy).output().map_err(|error| format!("the check does not run: {error}"))?;
    let text =
        fs::read_to_string(&file).map_err(|_| format!("the check does not refute {scope} by {}", mutant.verdict))?;
    let directory = paxos_harness::programs::workspace().join("target/faults");
    let kept = directory.join(format!("{}.json", mutant.entry.name));
    fs::create_dir_all(directory)
        .and_then(|()| fs::write(&kept, &text))
        .map_err(|error| format!("{}: {error}", kept.display()))?;
    let mut roundtrip = Command::new(programs.join("roundtrip"));
    let replayed = roundtrip.arg(&file).output().map_err(|error| format!("it cannot be repeated: {error}"))?;
    let printed = String::from_utf8_lossy(&replayed.stdout);
    let printed = printed.lines().last().unwrap_or("it does not say why");
    if !replayed.status.success() {
        return Err(format!("the mutant's loop does not show it: {printed:.600}"));
    }
    let without_bug = replay::run_replay(&replay::file::read(&text)?)?;
    match &without_bug.first_difference {
        Some(replay::Difference { step: number, description: why }) => {
            Ok(format!("{scope}, {}: {printed}; without the bug step {number} differs: {why:.300}", mutant.verdict))
        }
        None => Err("without the bug the loop does the same in all that is compared".into()),
    }
}
