//! Builds mutants in a copy of the workspace, and runs their checks.
//!
//! A file of the copy is written only if its content differs. Its modification time stays the same
//! otherwise, so cargo compiles only what a mutant changed.

use super::{
    Mutant,
    joined::SWITCH,
    sources::{empty, mirror},
};
use crate::report::RunReport;
use mutant_patch::Change;
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    sync::mpsc,
    time::Duration,
};

const COPY: &str = "target/mutants/work";
const BUILD: &str = "target/mutants/build";
/// The programs of a run and their reports. They are kept until the next run begins.
const CHECKS: &str = "target/mutants/checks";
/// The time in which a scope must refute a mutant.
const CHECK_SECONDS: u64 = 600;
/// The additional time after which a check that ignores its limit is killed.
const GRACE_SECONDS: u64 = 60;
const BUILD_SECONDS: u64 = 1200;
/// The time for shortening a counterexample. The matrix shows only its length.
const SHORTENING_SECONDS: u64 = 2;

pub(super) struct Workshop {
    root: PathBuf,
    copy: PathBuf,
    build: PathBuf,
    checks: PathBuf,
}

/// A built `check` executable. If it contains several mutants, `number` selects one at run time. An
/// executable that was built for a single mutant ignores the number.
#[derive(Clone)]
pub(super) struct Program {
    pub(super) path: PathBuf,
    pub(super) number: usize,
}

struct Ended {
    status: ExitStatus,
    stderr: String,
}

impl Workshop {
    /// Creates or updates the copy of the workspace in which mutants are built. Removes the
    /// programs and reports of the previous run.
    pub(super) fn open(root: &Path) -> Result<Workshop, String> {
        let make = |directory: &str| {
            let path = root.join(directory);
            fs::create_dir_all(&path)
                .and_then(|()| fs::canonicalize(&path))
                .map_err(|e| format!("cannot make {directory}: {e}"))
        };
        let (copy, build, checks) = (make(COPY)?, make(BUILD)?, make(CHECKS)?);
        empty(&checks).map_err(|error| format!("cannot empty {CHECKS}: {error}"))?;
        let workshop = Workshop { root: root.to_path_buf(), copy, build, checks };
        workshop.restore()?;
        Ok(workshop)
    }

    /// Makes the copy equal to the workspace, without any mutant.
    pub(super) fn close(&self) -> Result<(), String> {
        self.restore()
    }

    /// The files that a mutant changes; at least one.
    pub(super) fn changes(&self, mutant: &Mutant) -> Result<Vec<Change>, String> {
        mutant_patch::changes(&patch_of(mutant)?, &self.root).map_err(|why| does_not_apply(mutant, &why))
    }

    /// Builds the check without any mutant.
    pub(super) fn make_original(&self) -> Result<Program, String> {
        self.restore()?;
        self.build(0)
    }

    /// Builds the check of a mutant that is built alone, and keeps it under `number`.
    pub(super) fn make(&self, mutant: &Mutant, number: usize) -> Result<Program, String> {
        self.restore()?;
        mutant_patch::apply(&patch_of(mutant)?, &self.copy).map_err(|why| does_not_apply(mutant, &why))?;
        self.build(number)
    }

    /// Builds the checker with `files` replacing the workspace's files of the same paths. The
    /// executable is saved as `check-N`, where N is `number`.
    pub(super) fn make_joined(&self, files: &BTreeMap<PathBuf, String>, number: usize) -> Result<Program, String> {
        self.restore()?;
        let write = |(file, text): (&PathBuf, &String)| fs::write(self.copy.join(file), text);
        files.iter().try_for_each(write).map_err(|error| format!("cannot write {COPY}: {error}"))?;
        self.build(number)
    }

    /// The text of a file of the workspace.
    pub(super) fn read(&self, file: &Path) -> Result<String, String> {
        fs::read_to_string(self.root.join(file)).map_err(|error| format!("cannot read {}: {error}", file.display()))
    }

    /// Makes the copy equal to the workspace.
    fn restore(&self) -> Result<(), String> {
        mirror(&self.root, &self.copy, true).map_err(|error| format!("cannot copy the workspace to {COPY}: {error}"))
    }

    /// Builds the check in the copy, and keeps it under `number`.
    fn build(&self, number: usize) -> Result<Program, String> {
        let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        cargo
            .args(["build", "--quiet", "--locked", "--package", "paxos-spec", "--bin", "check"])
            // One line for each error, with its place.
            .args(["--message-format", "short", "--target-dir"])
            .arg(&self.build)
            .current_dir(&self.copy);
        // These settings make the build faster. Mutants need no debug information, and optimisation
        // across crates takes longer than it saves. Incremental compilation pays, because
        // consecutive builds differ little.
        cargo
            .env("CARGO_INCREMENTAL", "1")
            .env("CARGO_PROFILE_DEV_DEBUG", "none")
            .env("CARGO_PROFILE_DEV_LTO", "off")
            .env("CARGO_TERM_COLOR", "never");
        let ended = run(&mut cargo, "cargo", BUILD_SECONDS)?;
        if !ended.status.success() {
            return Err(format!("the check does not build: {}", said(&ended.stderr, "error")));
        }
        let suffix = std::env::consts::EXE_SUFFIX;
        let path = self.checks.join(format!("check-{number}{suffix}"));
        fs::copy(self.build.join("debug").join(format!("check{suffix}")), &path)
            .map_err(|error| format!("cannot copy the check: {error}"))?;
        Ok(Program { path, number })
    }

    /// Runs a check on `scopes`, and reads its report. If `property` is given, only that property
    /// is checked.
    pub(super) fn check(
        &self,
        program: &Program,
        scopes: &[&str],
        property: Option<&String>,
        reductions: bool,
    ) -> Result<RunReport, String> {
        let report = self.checks.join(format!("report-{}.json", program.number));
        match fs::remove_file(&report) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(format!("cannot remove an old report: {error}"));
            }
            _ => (),
        }
        let mut check = Command::new(&program.path);
        check.current_dir(&self.copy);
        check.env(SWITCH, program.number.to_string());
        check.args(scopes).arg("--json").arg(&report).args(["--seconds", &CHECK_SECONDS.to_string()]);
        // With a single thread the check finds the same violation in each run. The other processors
        // check other mutants.
        check.args(["--threads", "1"]);
        check.args(["--shortening-seconds", &SHORTENING_SECONDS.to_string()]);
        if let Some(property) = property {
            check.args(["--property", property]);
        }
        if !reductions {
            check.arg("--no-reductions");
        }
        let ended = run(&mut check, "the check", CHECK_SECONDS + GRACE_SECONDS)?;
        let text = fs::read_to_string(&report).map_err(|_| {
            format!("the check wrote no report ({}): {}", ended.status, said(&ended.stderr, "panicked"))
        })?;
        let run: RunReport =
            serde_json::from_str(&text).map_err(|error| format!("the check's report cannot be read: {error}"))?;
        if ended.status.code() == Some(run.exit_status.into()) {
            Ok(run)
        } else {
            Err(format!("the check's report says {}, but it ended with {}", run.exit_status, ended.status))
        }
    }
}

/// Runs a program, and kills it when its time is up.
fn run(command: &mut Command, name: &str, limit_seconds: u64) -> Result<Ended, String> {
    let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| format!("cannot run {name}: {error}"))?;
    let (sender, output) = mpsc::channel();
    let stderr = child.stderr.take();
    // Waiting for a child process cannot time out, but waiting on a channel can. So this thread
    // reads the pipe until the program's exit closes it, and then sends the output.
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = stderr {
            let _ = io::Read::read_to_end(&mut pipe, &mut bytes);
        }
        let _ = sender.send(String::from_utf8_lossy(&bytes).into_owned());
    });
    let Ok(stderr) = output.recv_timeout(Duration::from_secs(limit_seconds)) else {
        let _ = child.kill();
        let _ = child.wait();
        return Err(format!("{name} did not end within {limit_seconds} s"));
    };
    let status = child.wait().map_err(|error| format!("cannot wait for {name}: {error}"))?;
    Ok(Ended { status, stderr })
}

/// Extracts an error message from `stderr`. Takes the first line that contains `word`, or else the
/// last line, and appends the causes that cargo lists under `Caused by:`.
fn said(stderr: &str, word: &str) -> String {
    let line = stderr.lines().find(|line| line.contains(word)).or_else(|| stderr.lines().last());
    let causes =
        stderr.lines().zip(stderr.lines().skip(1)).filter(|(line, _)| *line == "Caused by:").map(|pair| pair.1);
    let parts = std::iter::once(line.unwrap_or("it does not say why")).chain(causes);
    parts.map(str::trim).collect::<Vec<_>>().join(": ")
}

fn patch_of(mutant: &Mutant) -> Result<String, String> {
    fs::read_to_string(&mutant.file).map_err(|error| format!("cannot read its patch: {error}"))
}

fn does_not_apply(mutant: &Mutant, why: &str) -> String {
    format!("{}/{}.patch does not apply: {why}", super::DIRECTORY, mutant.name)
}

#[cfg(test)]
mod tests {
    use super::said;

    #[test]
    fn the_line_that_says_why_is_found() {
        assert_eq!(said("warning: a\nerror: b\n  c\n", "error"), "error: b");
        assert_eq!(said("a\nb\n", "error"), "b");
        assert_eq!(said("", "error"), "it does not say why");
        assert_eq!(said("error: a\n\nCaused by:\n  b\n\nCaused by:\n  c\n", "error"), "error: a: b: c");
    }
}
