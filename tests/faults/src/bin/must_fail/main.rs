//! Shows that the fault tests can find bugs. This tool builds nodes with one known bug each, called
//! mutants. It runs them in the simulator, or as real processes with injected faults. Each bug must
//! be detected.
//!
//! ```bash
//! cargo must-fail                        # all mutants, in about half an hour
//! cargo must-fail reply-before-commit    # one mutant, by its name
//! cargo must-fail --by simulation        # by simulation; takes as long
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
use mutant_patch::Workshop;
use mutants::Mutant;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

/// Builds nodes with one known bug each, and requires that each bug is found.
#[derive(Parser)]
struct Cli {
    /// The names of the mutants. By default all are tried that the chosen method must find.
    names: Vec<String>,
    /// How long each run of fault injection, or each simulation, takes, in seconds.
    #[arg(long, default_value_t = 45)]
    seconds: u64,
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

/// A method that finds mutants.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum By {
    /// Fault injection into real processes, as by `cargo soak`.
    Fire,
    /// Simulated runs, as by `cargo simulate`.
    Simulation,
    /// Simulated slow links and disks, as by `cargo simulate --costs`.
    Costs,
    /// A counterexample of `check`, which the loop of the mutant repeats.
    RoundTrip,
}

impl By {
    fn mutants(self, root: &Path, names: &[String]) -> Result<Vec<Mutant>, String> {
        match self {
            By::Fire => mutants::for_fault_injection(root),
            By::Simulation => mutants::for_simulation(root),
            By::Costs => mutants::for_costs(root),
            By::RoundTrip => mutants::for_round_trip(root, names),
        }
    }

    /// Returns the binaries that must be built with the mutant.
    fn programs(self) -> &'static [&'static str] {
        match self {
            By::Fire => &["node", "logcat"],
            By::Simulation | By::Costs => &["simulate"],
            By::RoundTrip => &["roundtrip", "check"],
        }
    }

    fn find(self, cli: &Cli, build_directory: &Workshop, programs: &Path, mutant: &Mutant) -> Result<String, String> {
        match self {
            By::Fire => detect::by_fault_injection(cli, programs, mutant),
            By::Simulation | By::Costs => detect::by_simulation(cli, programs, mutant),
            By::RoundTrip => detect::by_round_trip(build_directory.copy(), programs, mutant),
        }
    }
}

/// Builds the binaries `programs` with the mutant, and returns their directory.
fn build(build_directory: &Workshop, mutant: &Mutant, programs: &[&str]) -> Result<PathBuf, String> {
    build_directory.restore_and_apply_changes(&mutant.entry.changes(paxos_harness::programs::workspace())?)?;
    build_directory.build(programs, &[]).map_err(|why| format!("does not build: {why}"))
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
    let build_directory = match Workshop::open(root) {
        Ok(build_directory) => build_directory,
        Err(why) => {
            eprintln!("must_fail: {why}");
            return ExitCode::FAILURE;
        }
    };
    let mut found = 0;
    let mut survived = 0;
    for mutant in all.iter().filter(|mutant| cli.names.is_empty() || cli.names.contains(&mutant.entry.name)) {
        let begin = Instant::now();
        let outcome = build(&build_directory, mutant, cli.by.programs()).and_then(|programs| {
            println!("{}: built in {:.0} s", mutant.entry.name, begin.elapsed().as_secs_f64());
            cli.by.find(&cli, &build_directory, &programs, mutant)
        });
        *(if outcome.is_ok() { &mut found } else { &mut survived }) += 1;
        let outcome = outcome.unwrap_or_else(|why| why);
        println!("{}: {outcome} ({:.0} s)", mutant.entry.name, begin.elapsed().as_secs_f64());
    }
    println!("{found} found, {survived} not");
    if survived == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
