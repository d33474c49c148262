//! Builds programs with mutants applied, in a copy of the workspace, and runs the checker.

use super::{Method, Mutant};
use crate::report::{RunReport, files};
use mutant_patch::joined::SWITCH;
use mutant_patch::{Change, run};
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

/// The directory for the executables of a run and their reports. They are kept until the next run.
const CHECKS: &str = "target/mutants/checks";
/// The time limit for refuting a mutant in its scope. It is long enough for a busy machine.
const CHECK_SECONDS: u64 = 1800;
/// The additional time after which a check that ignores its limit is killed.
const GRACE_SECONDS: u64 = 60;
/// The time limit for shortening a counterexample. It is low, because the matrix shows only the
/// length.
const SHORTENING_SECONDS: u64 = 2;
/// The time limit for copying an executable. It is long enough for a busy disk.
const COPY_SECONDS: u64 = 600;

/// The copy of the workspace in which mutants are built, and the directory for their executables.
pub(super) struct BuildDirectory {
    root: PathBuf,
    sources: mutant_patch::MutantWorkspace,
    checks: PathBuf,
}

/// A built `check` executable. If it contains several mutants, `number` selects one at run time. An
/// executable that was built for a single mutant ignores the number.
#[derive(Clone)]
pub(super) struct Program {
    /// For any method but the check, this is a directory with that method's executables.
    pub(super) path: PathBuf,
    /// The program of the tests in `spec/tests/`, if one of its mutants names a test.
    pub(super) tests: Option<PathBuf>,
    pub(super) number: usize,
    /// Whether the number 0 switches the mutant off.
    pub(super) is_joined: bool,
}

impl BuildDirectory {
    /// Creates or updates the copy of the workspace in which mutants are built. Removes the
    /// programs and reports of the previous run.
    pub(super) fn open(root: &Path) -> Result<BuildDirectory, String> {
        let sources = mutant_patch::MutantWorkspace::open(root)?;
        let checks = empty(&root.join(CHECKS)).map_err(|error| format!("cannot empty {CHECKS}: {error}"))?;
        Ok(BuildDirectory { root: root.to_path_buf(), sources, checks })
    }

    /// Restores the copy to the contents of the workspace, without any mutant.
    pub(super) fn close(&self) -> Result<(), String> {
        self.sources.restore()
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn copy(&self) -> &Path {
        self.sources.copy()
    }

    /// The files that a mutant changes; at least one.
    pub(super) fn changes(&self, mutant: &Mutant) -> Result<Vec<Change>, String> {
        mutant.changes(&self.root)
    }

    /// Builds the checker with only this mutant. The executable is saved as `check-N`, where N is
    /// `number`.
    pub(super) fn make(&self, mutant: &Mutant, number: usize) -> Result<Program, String> {
        self.sources.restore_and_apply_changes(&self.changes(mutant)?)?;
        self.build(number, mutant.method, mutant.test.is_some())
    }

    /// Builds the checker with `files` replacing the workspace's files of the same paths. The
    /// executable is saved as `check-N`, where N is `number`.
    pub(super) fn make_joined(
        &self,
        files: &BTreeMap<PathBuf, String>,
        number: usize,
        method: Method,
        with_tests: bool,
    ) -> Result<Program, String> {
        self.sources.restore()?;
        let write = |(file, text): (&PathBuf, &String)| fs::write(self.sources.copy().join(file), text);
        files.iter().try_for_each(write).map_err(|error| format!("cannot write the joined mutants: {error}"))?;
        Ok(Program { is_joined: true, ..self.build(number, method, with_tests)? })
    }

    /// The text of a file of the workspace.
    pub(super) fn read(&self, file: &Path) -> Result<String, String> {
        fs::read_to_string(self.root.join(file)).map_err(|error| format!("cannot read {}: {error}", file.display()))
    }

    /// Builds the checker in the copy, and saves the executable as `check-N`, where N is `number`.
    fn build(&self, number: usize, method: Method, with_tests: bool) -> Result<Program, String> {
        let binaries = method.binaries();
        let what = if method == Method::Check { "the check" } else { binaries[0] };
        let built = self.sources.build(binaries, &[]).map_err(|why| format!("{what} does not build: {why}"))?;
        if method != Method::Check {
            let path = self.checks.join(format!("{what}-{number}"));
            fs::create_dir_all(&path).map_err(|error| format!("cannot create {}: {error}", path.display()))?;
            binaries.iter().try_for_each(|binary| copy_executable(&built.join(binary), &path.join(binary)))?;
            return Ok(Program { path, tests: None, number, is_joined: false });
        }
        let suffix = std::env::consts::EXE_SUFFIX;
        let path = self.checks.join(format!("check-{number}{suffix}"));
        copy_executable(&built.join(format!("check{suffix}")), &path)
            .map_err(|error| format!("cannot copy the check: {error}"))?;
        let tests = with_tests.then(|| self.checks.join(format!("tests-{number}{suffix}")));
        if let Some(tests) = &tests {
            let built = self.sources.build_test("spec").map_err(|why| format!("the tests do not build: {why}"))?;
            copy_executable(&built, tests).map_err(|error| format!("cannot copy the tests: {error}"))?;
        }
        Ok(Program { path, tests, number, is_joined: false })
    }

    /// Whether the tests with these `names` pass. A name that no test has counts as a pass.
    pub(super) fn passes_tests(&self, program: &Program, names: &[&str]) -> Result<bool, String> {
        let mut tests = Command::new(program.tests.as_ref().ok_or("the tests were not built")?);
        tests.current_dir(self.sources.copy()).env(SWITCH, program.number.to_string()).arg("--exact").args(names);
        let ended = run(&mut tests, "the test", CHECK_SECONDS)?;
        match ended.status.code() {
            Some(status @ (0 | 101)) => Ok(status == 0),
            _ => Err(format!("the test ended with {}: {}", ended.status, ended.said("error"))),
        }
    }

    /// Whether random combinations of features violate a property within `seconds`.
    pub(super) fn simulate(&self, program: &Program, seconds: u64) -> Result<bool, String> {
        let mut check = Command::new(&program.path);
        check.current_dir(self.sources.copy()).args(["simulate", "--seconds", &seconds.to_string()]);
        let ended = run(&mut check, "the check", seconds + GRACE_SECONDS)?;
        match ended.status.code() {
            Some(status @ (0 | 1)) => Ok(status == 1),
            _ => Err(format!("the random runs ended with {}: {}", ended.status, ended.said("panicked"))),
        }
    }

    /// Runs a check on `scopes`, and reads its report. If `property` is given, only that property
    /// is checked. Without `scopes`, searches the default scopes until the first violation.
    pub(super) fn check(
        &self,
        program: &Program,
        scopes: &[&str],
        property: Option<&String>,
        reductions: bool,
    ) -> Result<RunReport, String> {
        let report = self.checks.join(format!("report-{}.json", program.number));
        files::remove_if_there(&report)?;
        let mut check = Command::new(&program.path);
        check.current_dir(self.sources.copy());
        check.env(SWITCH, program.number.to_string());
        check.args(scopes).arg("--json").arg(&report).args(["--seconds", &CHECK_SECONDS.to_string()]);
        if scopes.is_empty() {
            check.arg("--first");
        } else {
            // With a single thread the check finds the same violation in each run. The other
            // processors check other mutants.
            check.args(["--threads", "1"]);
        }
        check.args(["--shortening-seconds", &SHORTENING_SECONDS.to_string(), "--harm-seconds", "0"]);
        if let Some(property) = property {
            check.args(["--property", property]);
        }
        if !reductions {
            check.arg("--no-reductions");
        }
        let ended = run(&mut check, "the check", CHECK_SECONDS + GRACE_SECONDS)?;
        let text = fs::read_to_string(&report)
            .map_err(|_| format!("the check wrote no report ({}): {}", ended.status, ended.said("panicked")))?;
        let run: RunReport =
            serde_json::from_str(&text).map_err(|error| format!("the check's report cannot be read: {error}"))?;
        if ended.status.code() == Some(run.exit_status.into()) {
            Ok(run)
        } else {
            Err(format!("the check's report gives exit status {}, but it ended with {}", run.exit_status, ended.status))
        }
    }
}

/// Copies an executable, so that the copy can be run at once.
///
/// Linux refuses to run a file that any process has open for writing ("Text file busy"). If this
/// process wrote the copy, a child that another thread starts meanwhile would inherit the open file
/// until its `exec`. So a separate process writes it.
pub(super) fn copy_executable(from: &Path, to: &Path) -> Result<(), String> {
    if !cfg!(unix) {
        return fs::copy(from, to).map(drop).map_err(|error| error.to_string());
    }
    let ended = run(Command::new("cp").arg("--").arg(from).arg(to), "cp", COPY_SECONDS)?;
    if ended.status.success() { Ok(()) } else { Err(ended.said("cp:")) }
}

/// Makes `directory` an empty directory, and returns its absolute path.
fn empty(directory: &Path) -> io::Result<PathBuf> {
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    fs::create_dir_all(directory)?;
    fs::canonicalize(directory)
}
