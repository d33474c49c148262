//! Shows that the fault tests can find bugs. This tool builds nodes with one known bug each, called
//! mutants. It runs them in the simulator, or as real processes with injected faults. Each bug must
//! be detected.
//!
//! ```bash
//! cargo must-fail                        # all mutants, in under an hour
//! cargo must-fail reply-before-commit    # one mutant, by its name
//! cargo must-fail --by simulation        # by simulation
//! cargo must-fail --by round-trip        # by replaying counterexamples of `check` in a node
//! ```
//!
//! A mutant is an entry of a table. Those in `tests/faults/mutants/` name the check that must catch
//! them. Some of `spec/mutants/` are used too. A mutant changes only the copy of the workspace in
//! `target/mutants/`, which is built with the profile `dev`. With real nodes, a mutant is run with
//! several seeds, until one run detects it. The exit status is 1 if a mutant goes undetected, if
//! it does not apply, or if it does not build.

#![allow(clippy::disallowed_methods, reason = "how long it takes is printed")]

mod detect;
mod mutants;

use clap::{Parser, ValueEnum};
use mutant_patch::joined::{Bodies, join};
use mutant_patch::{Change, MutantWorkspace};
use mutants::Mutant;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

/// Builds nodes with one known bug each, and requires that each bug is found.
#[derive(Parser)]
struct Cli {
    /// The names of the mutants. By default all are tried that the chosen method must find.
    names: Vec<String>,
    /// How long each run of fault injection takes, in seconds: by default 45. The simulation
    /// searches this long for each mutant: by default 600.
    #[arg(long)]
    seconds: Option<u64>,
    /// The maximum number of fault injection runs for one mutant.
    #[arg(long, default_value_t = 8)]
    runs: u64,
    /// The method that must find the mutants.
    #[arg(long, value_enum, default_value_t = By::Fire)]
    by: By,
    /// Prints the names of the mutants that the method must find, and tries none.
    #[arg(long, conflicts_with = "names")]
    list: bool,
}

impl Cli {
    fn seconds(&self) -> u64 {
        self.seconds.unwrap_or(if self.by == By::Fire { 45 } else { 600 })
    }
}

/// A method that finds mutants.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum By {
    /// Fault injection into real processes, as by `cargo soak`.
    Fire,
    /// Simulated runs, as by `cargo simulate`.
    Simulation,
    /// A counterexample of `check`, which the loop of the mutant repeats.
    RoundTrip,
}

impl By {
    fn mutants(self, root: &Path, names: &[String]) -> Result<Vec<Mutant>, String> {
        match self {
            By::Fire => mutants::for_fault_injection(root),
            By::Simulation => mutants::for_simulation(root),
            By::RoundTrip => mutants::for_round_trip(root, names),
        }
    }

    /// Returns the binaries that must be built with the mutant.
    fn programs(self) -> &'static [&'static str] {
        match self {
            By::Fire => &["node", "logcat"],
            By::Simulation => &["simulate"],
            By::RoundTrip => &["roundtrip", "check"],
        }
    }

    /// `joined_as` selects the mutant in programs that have several, and is 0 in others.
    fn find(
        self,
        cli: &Cli,
        copy: &Path,
        programs: &Path,
        mutant: &Mutant,
        joined_as: usize,
    ) -> Result<String, String> {
        match self {
            By::Fire => detect::by_fault_injection(cli, programs, mutant, joined_as),
            By::Simulation => detect::by_simulation(cli, programs, mutant, joined_as),
            By::RoundTrip => detect::by_round_trip(copy, programs, mutant),
        }
    }
}

/// Builds the binaries `programs` with `changes`, and returns their directory.
fn build(build_directory: &MutantWorkspace, changes: &[Change], programs: &[&str]) -> Result<PathBuf, String> {
    let begin = Instant::now();
    build_directory.restore_and_apply_changes(changes)?;
    let built = build_directory.build(programs, &[]).map_err(|why| format!("does not build: {why}"))?;
    println!("built in {:.0} s", begin.elapsed().as_secs_f64());
    Ok(built)
}

/// Returns the function bodies that `mutant` replaces, or `None` if it changes anything else.
fn replaced_bodies(mutant: &Mutant, root: &Path) -> Option<Vec<Bodies>> {
    mutant.entry.changes(root).ok()?.into_iter().map(Bodies::of).collect()
}

/// Builds the programs of `by` with all `mutants`, which are numbered from 1.
fn build_joined(
    build_directory: &MutantWorkspace,
    by: By,
    mutants: &[&Mutant],
    root: &Path,
) -> Result<PathBuf, String> {
    let bodies = Vec::from_iter(mutants.iter().filter_map(|mutant| replaced_bodies(mutant, root)));
    let numbered = Vec::from_iter((1..).zip(bodies.iter().map(Vec::as_slice)));
    let read =
        |file: &Path| fs::read_to_string(root.join(file)).map_err(|error| format!("{}: {error}", file.display()));
    let change = |(file, after): (PathBuf, String)| Ok(Change { before: read(&file)?, file, after });
    let changes: Result<Vec<Change>, String> = join(&numbered, read)?.into_iter().map(change).collect();
    build(build_directory, &changes?, by.programs())
}

/// Runs `find` for `mutant`, and prints the outcome. Returns whether the mutant was found.
fn report(mutant: &Mutant, find: impl FnOnce() -> Result<String, String>) -> bool {
    let begin = Instant::now();
    let outcome = find();
    let (Ok(text) | Err(text)) = &outcome;
    println!("{}: {text} ({:.0} s)", mutant.entry.name, begin.elapsed().as_secs_f64());
    outcome.is_ok()
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let root = paxos_harness::programs::workspace();
    let all = match cli.by.mutants(root, &cli.names) {
        Ok(all) => all,
        Err(why) => {
            eprintln!("must_fail: {why}");
            return ExitCode::FAILURE;
        }
    };
    if cli.list {
        all.iter().for_each(|mutant| println!("{}", mutant.entry.name));
        return ExitCode::SUCCESS;
    }
    if let Some(unknown) = cli.names.iter().find(|name| !all.iter().any(|mutant| mutant.entry.name == **name)) {
        eprintln!("must_fail: there is no mutant {unknown}");
        return ExitCode::from(2);
    }
    let build_directory = match MutantWorkspace::open(root) {
        Ok(build_directory) => build_directory,
        Err(why) => {
            eprintln!("must_fail: {why}");
            return ExitCode::FAILURE;
        }
    };
    let chosen = all.iter().filter(|mutant| cli.names.is_empty() || cli.names.contains(&mutant.entry.name));
    // A build takes longer than most mutants need to show.
    let can_join = |mutant: &&Mutant| cli.by != By::RoundTrip && replaced_bodies(mutant, root).is_some();
    let (joined, alone): (Vec<_>, Vec<_>) = chosen.partition(can_join);
    let copy = build_directory.copy();
    let mut found = 0;
    if !joined.is_empty() {
        let programs = build_joined(&build_directory, cli.by, &joined, root);
        for (number, mutant) in (1..).zip(&joined) {
            found += usize::from(report(mutant, || cli.by.find(&cli, copy, &programs.clone()?, mutant, number)));
        }
    }
    for mutant in &alone {
        found += usize::from(report(mutant, || {
            let programs = build(&build_directory, &mutant.entry.changes(root)?, cli.by.programs())?;
            cli.by.find(&cli, copy, &programs, mutant, 0)
        }));
    }
    let survived = joined.len() + alone.len() - found;
    println!("{found} found, {survived} not");
    if survived == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
