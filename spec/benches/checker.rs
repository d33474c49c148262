//! Compares the speed of our model checker with that of `stateright`'s own Paxos example.
//!
//! ```bash
//! cargo bench -p paxos-spec --bench checker
//! ```
//!
//! The example is `examples/paxos.rs` of the `stateright` version in `Cargo.lock`. It is built in a
//! copy of that package below `target/`, and run with the arguments `check 3`. Our checker explores
//! one scope, which is a small cluster with bounded requests and faults. The two programs take
//! turns, so that other load on the machine affects both. Each uses one thread per core.
//!
//! The output shows the transitions per second of each run, and the ratio of the two programs'
//! rates in each round. It also shows how long our checker takes to visit every state. The
//! comparison favours the example: its actor is smaller and never restarts, and no properties are
//! checked on its transitions.

use paxos_spec::cli::RunOptions as Defaults;
use paxos_spec::engine::{RunOptions, run};
use paxos_spec::report::{RunReport, table::thousands};
use paxos_spec::scopes::{Variation, catalogue};
use serde_json::Value;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// The scope of ours that runs. It has about as many states as the example.
const SCOPE: &str = "two-slots-two-ballots";
/// How many times each takes its turn, unless a number is given as the argument.
const ROUNDS: usize = 3;

/// The counts and the duration of one run.
#[derive(Clone, Copy)]
struct Measured {
    generated: u64,
    unique: u64,
    seconds: f64,
}

impl Measured {
    /// Generated transitions per second.
    fn rate(self) -> f64 {
        self.generated as f64 / self.seconds
    }

    fn print(self, who: &str) {
        let generated = thousands(self.generated);
        let unique = thousands(self.unique);
        let rate = thousands(self.rate() as u64);
        println!("  {who:<38} {generated:>10} generated {unique:>10} unique {:>7.2} s {rate:>10}/s", self.seconds);
    }
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    // `cargo test --all-targets` starts benchmarks too, but without this argument.
    if !arguments.iter().any(|argument| argument == "--bench") {
        println!("a measurement: run `cargo bench -p paxos-spec --bench checker`");
        return ExitCode::SUCCESS;
    }
    let rounds = arguments.iter().find_map(|argument| argument.parse().ok()).unwrap_or(ROUNDS).max(1);
    match compare(rounds) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("checker: {error}");
            ExitCode::FAILURE
        }
    }
}

fn compare(rounds: usize) -> Result<(), String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().ok_or("the workspace has no directory")?;
    let example = build_example(root)?;
    let check = build_check(root)?;
    let threads = Defaults::default().threads;
    let mut theirs = Vec::new();
    let mut ours = Vec::new();
    let mut dev = Vec::new();
    for round in 1..=rounds {
        println!("round {round} of {rounds}, {threads} threads each");
        theirs.push(run_example(&example)?);
        theirs[round - 1].print("stateright, examples/paxos.rs check 3");
        ours.push(run_scope(threads)?);
        ours[round - 1].print(&format!("ours, {SCOPE}"));
        dev.push(run_check(&check, threads)?);
        dev[round - 1].print("ours, as `cargo run --bin check`");
    }
    let ratios = |ours: &[Measured]| {
        let all: Vec<f64> = ours.iter().zip(&theirs).map(|(ours, theirs)| ours.rate() / theirs.rate()).collect();
        let list: Vec<String> = all.iter().map(|ratio| format!("{ratio:.2}")).collect();
        format!("{:.2} (rounds: {})", median(all), list.join(", "))
    };
    let seconds = |ours: &[Measured]| median(ours.iter().map(|run| run.seconds).collect());
    println!("median ratio of generated transitions per second, ours to theirs");
    println!("  bench profile  {}", ratios(&ours));
    println!("  dev profile    {}", ratios(&dev));
    println!("median time to exhaust {SCOPE}");
    println!("  bench profile  {:.2} s", seconds(&ours));
    println!("  dev profile    {:.2} s", seconds(&dev));
    Ok(())
}

fn median(mut numbers: Vec<f64>) -> f64 {
    numbers.sort_by(f64::total_cmp);
    numbers[numbers.len() / 2]
}

/// Exhausts the reference scope in this process, built with the profile of benchmarks.
fn run_scope(threads: usize) -> Result<Measured, String> {
    let scope = catalogue::find(SCOPE).ok_or_else(|| format!("there is no scope {SCOPE}"))?;
    let system = scope.system(Variation::default()).expect("its scripted beginning can be played");
    let outcome = run(&system, &RunOptions { threads, ..RunOptions::default() }, |_| {});
    if !outcome.exhausted {
        return Err(format!("{SCOPE} was not exhausted: {:?} {:?}", outcome.stop, outcome.violations));
    }
    Ok(Measured { generated: outcome.generated as u64, unique: outcome.unique as u64, seconds: outcome.seconds })
}

/// Exhausts the scope with `check`, which is built as `cargo run` builds it.
fn run_check(check: &Path, threads: usize) -> Result<Measured, String> {
    let text = output(Command::new(check).args([SCOPE, "--threads", &threads.to_string(), "--json", "-"]))?;
    let report: RunReport = serde_json::from_str(&text).map_err(|error| format!("the report: {error}"))?;
    let scope = report.scopes.first().ok_or("the report has no scope")?;
    Ok(Measured { generated: scope.generated_states, unique: scope.unique_states, seconds: scope.seconds })
}

/// Runs the example to its end. It prints `Checking. states=…` each second, and `Done. states=…,
/// sec=…` at the end.
///
/// The example notices only at the next whole second that it is done. That idle time must not count
/// against it. So its rate is taken from the last line that says `Checking`, and its duration is
/// calculated from that rate.
fn run_example(example: &Path) -> Result<Measured, String> {
    let said = output(Command::new(example).args(["check", "3"]))?;
    let number = |line: &str, name: &str| -> Result<u64, String> {
        let found = line.split([' ', ',']).find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        found.and_then(|text| text.parse().ok()).ok_or_else(|| format!("no {name} in `{line}`"))
    };
    let done = said.lines().find(|line| line.starts_with("Done.")).ok_or("the example did not say that it is done")?;
    let samples: Vec<&str> = said.lines().filter(|line| line.starts_with("Checking.")).collect();
    let (states, elapsed) = match samples.last() {
        // The first line is printed at the start.
        Some(last) if samples.len() > 2 => (number(last, "states")?, samples.len() as u64 - 1),
        _ => (number(done, "states")?, number(done, "sec")?.max(1)),
    };
    let generated = number(done, "states")?;
    let seconds = generated as f64 * elapsed as f64 / states as f64;
    Ok(Measured { generated, unique: number(done, "unique")?, seconds })
}

fn build_check(root: &Path) -> Result<PathBuf, String> {
    let target = root.join("target");
    output(cargo().current_dir(root).args(["build", "--locked", "--bin", "check", "--target-dir"]).arg(&target))?;
    Ok(target.join("debug/check"))
}

/// Builds the example in a copy of its package, since cargo's own copy must not be changed.
fn build_example(root: &Path) -> Result<PathBuf, String> {
    let metadata = output(cargo().current_dir(root).args(["metadata", "--format-version", "1", "--locked"]))?;
    let metadata: Value = serde_json::from_str(&metadata).map_err(|error| format!("cargo metadata: {error}"))?;
    let packages = metadata["packages"].as_array().ok_or("cargo metadata lists no packages")?;
    let package = packages.iter().find(|package| package["name"] == "stateright").ok_or("stateright is not locked")?;
    let text = |field: &str| package[field].as_str().ok_or_else(|| format!("stateright has no {field}"));
    let source = Path::new(text("manifest_path")?).parent().ok_or("stateright has no directory")?;
    println!("stateright {}, from {}", text("version")?, text("source")?);
    let copy = root.join("target/bench-stateright").join(text("version")?);
    fs::create_dir_all(&copy).map_err(|error| format!("cannot make {}: {error}", copy.display()))?;
    output(Command::new("cp").arg("-R").arg(source.join(".")).arg(&copy))?;
    // The copy lies inside this workspace, and must not belong to it.
    let manifest = copy.join("Cargo.toml");
    let declared = fs::read_to_string(&manifest).map_err(|error| format!("{}: {error}", manifest.display()))?;
    fs::write(&manifest, format!("{declared}\n[workspace]\n")).map_err(|error| error.to_string())?;
    let target = copy.join("target");
    let mut command = cargo();
    command.current_dir(&copy).args(["build", "--release", "--locked", "--example", "paxos", "--target-dir"]);
    output(command.arg(&target))?;
    Ok(target.join("release/examples/paxos"))
}

fn cargo() -> Command {
    Command::new(std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo")))
}

/// The standard output of a command. If it fails, the error has its standard error.
fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("cannot run {command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?} failed: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
