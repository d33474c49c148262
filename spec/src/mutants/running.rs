//! Lets the tests of running nodes search for a mutant. They are the programs of `tests/harness`.

use super::build_directory::{BuildDirectory, Program};
use super::{Method, Mutant, now};
use mutant_patch::joined::SWITCH;
use std::fs;
use std::process::{Command, Output};

/// How long a test searches for one mutant, unless the command line says otherwise.
pub(crate) const SEARCH_SECONDS: u64 = 600;
/// The length of one run of real nodes with faults.
const SOAK_SECONDS: &str = "--seconds=45";
/// Where a round trip leaves its counterexample.
const COUNTEREXAMPLES: &str = "target/faults";

/// Returns how `mutant` was found within about `seconds`, or why it was not.
pub(super) fn refute(
    build_directory: &BuildDirectory,
    program: &Program,
    mutant: &Mutant,
    seconds: u64,
) -> Result<String, String> {
    let search = Search { build_directory, program, mutant };
    if mutant.method == Method::RoundTrip {
        return search.round_trip();
    }
    let began = now();
    let mut seed = 1;
    let mut other = None;
    while let Some(left @ 1..) = seconds.checked_sub(began.elapsed().as_secs()) {
        let failures = search.failures(program.number, seed, Some(left))?;
        let Some((failed, why)) = failures.iter().find(|(_, why)| why.contains(&mutant.expected.verdict)) else {
            other = other.or(failures.into_iter().next());
            seed += 1;
            continue;
        };
        // Only a simulated run repeats.
        let can_compare = mutant.method == Method::Simulation && program.is_joined;
        if !can_compare || search.failures(0, *failed, None)?.is_empty() {
            return Ok(format!("seed {failed}: {why:.300}"));
        }
        other = Some((*failed, format!("it fails without the mutant too: {why}")));
        seed = failed + 1;
    }
    Err(match other {
        Some((seed, why)) => format!("survived {seconds} s, though seed {seed} fails: {why:.300}"),
        None => format!("survived {seconds} s"),
    })
}

struct Search<'a> {
    build_directory: &'a BuildDirectory,
    program: &'a Program,
    mutant: &'a Mutant,
}

impl Search<'_> {
    /// Runs the program `name`, with the mutant `number` switched on.
    fn run(&self, name: &str, number: usize, arguments: &[String]) -> Result<Output, String> {
        let mut command = Command::new(self.program.path.join(name));
        command.current_dir(self.build_directory.copy()).env(SWITCH, number.to_string()).args(arguments);
        command.output().map_err(|error| format!("cannot run {name}: {error}"))
    }

    /// Runs the test once, and returns each failure with its seed. The simulator goes on with the
    /// next seeds for `seconds`, if that is given.
    fn failures(&self, number: usize, seed: u64, seconds: Option<u64>) -> Result<Vec<(u64, String)>, String> {
        let Mutant { method, expected, .. } = self.mutant;
        let mut arguments = Vec::from_iter(expected.option.clone().into_iter().chain([format!("--seed={seed}")]));
        if *method == Method::Simulation {
            arguments.push(format!("--rule={}", expected.verdict));
            arguments.push(seconds.map_or("--runs=1".into(), |seconds| format!("--seconds={seconds}")));
        } else {
            let length = if *method == Method::Soak { SOAK_SECONDS } else { "--times=4" };
            arguments.push(format!("--programs={}", self.program.path.display()));
            arguments.extend([length, "--untraced", "--quiet"].map(String::from));
        }
        let name = method.binaries()[0];
        let output = self.run(name, number, &arguments)?;
        let failures =
            Vec::from_iter(String::from_utf8_lossy(&output.stdout).lines().filter_map(|line| failure(line, seed)));
        if failures.is_empty() && !output.status.success() {
            return Err(format!("{name} has checked nothing: {}", last_line(&output.stderr)));
        }
        Ok(failures)
    }

    /// The nodes with the mutant must repeat the checker's counterexample, and those without it
    /// must differ.
    fn round_trip(&self) -> Result<String, String> {
        let Mutant { name, scope, property, .. } = self.mutant;
        if scope.is_empty() || !self.program.is_joined {
            return Err("a round trip needs a mutant that names a scope, and changes only bodies of functions".into());
        }
        let file = self.build_directory.copy().join(format!("target/check/{scope}-{property}.json"));
        crate::report::files::remove_if_there(&file)?;
        self.run("check", self.program.number, std::slice::from_ref(scope))?;
        let text = fs::read_to_string(&file).map_err(|_| format!("survived: {scope} does not violate {property}"))?;
        let kept = self.build_directory.root().join(COUNTEREXAMPLES);
        fs::create_dir_all(&kept)
            .and_then(|()| fs::write(kept.join(format!("{name}.json")), text))
            .map_err(|error| format!("cannot write to {COUNTEREXAMPLES}: {error}"))?;
        let arguments = [file.display().to_string()];
        let with = self.run("roundtrip", self.program.number, &arguments)?;
        let without = self.run("roundtrip", 0, &arguments)?;
        match [&with, &without].map(|output| output.status.code()) {
            [Some(0), Some(1)] => {
                Ok(format!("{}; without it: {}", last_line(&with.stdout), last_line(&without.stdout)))
            }
            [Some(0), _] => Err("without the mutant, the nodes do the same in all that is compared".into()),
            _ => Err(format!("the nodes do not repeat the counterexample: {}", last_line(&with.stdout))),
        }
    }
}

/// Parses a line that reports a failure. Only the simulator's lines name their seed.
fn failure(line: &str, seed: u64) -> Option<(u64, String)> {
    if let Some(why) = line.strip_prefix("FAILS ") {
        return Some((seed, why.trim().into()));
    }
    let (seed, why) = line.strip_prefix("seed ")?.split_once(": violated: ")?;
    Some((seed.parse().ok()?, why.into()))
}

fn last_line(output: &[u8]) -> String {
    format!("{:.300}", String::from_utf8_lossy(output).lines().last().unwrap_or("it has printed nothing"))
}
