//! Runs each seed in a process of its own.
//!
//! Within one process a seed would not repeat, because tokio and others number their objects with
//! global counters.

#![allow(clippy::disallowed_methods, reason = "a run's process is limited in real time")]

use super::plan::Plan;
use super::rules::{self, Violation};
use super::{Report, journal, run, system};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

/// Tells a process which seed to run.
const SEED_VARIABLE: &str = "PAXOS_SIMULATED_SEED";
/// Tells a process to report the whole history.
const VERBOSE_VARIABLE: &str = "PAXOS_SIMULATED_VERBOSE";
/// The file in the run's directory to which its process writes the report.
const REPORT_FILE: &str = "report.json";
/// A run that takes this much real time has a deadlock, or tasks that keep each other busy.
const REAL_TIME_MAX: Duration = Duration::from_secs(300);
/// A run that uses this much CPU time while its clock stands still has a task that never waits.
const CPU_TIME_PER_INSTANT_MAX: Duration = Duration::from_secs(15);
/// Unoptimised futures take much of it.
const STACK_BYTES: usize = 64 << 20;

/// Starts runs as child processes of the current executable, which must call [`run_if_launched`].
#[derive(Clone, Copy, Default)]
pub struct Launcher {
    /// The arguments with which the executable gets to that call.
    pub arguments: &'static [&'static str],
    /// Whether reports have the whole history, also if the run passes.
    pub is_verbose: bool,
}

impl Launcher {
    pub fn run(&self, seed: u64) -> Report {
        self.try_run(seed).unwrap_or_else(|why| {
            let violation = Violation { rule: rules::STAYS_UP.into(), why };
            Report { seed, plan: Plan::draw(seed).to_string(), violations: vec![violation], ..Report::default() }
        })
    }

    fn try_run(&self, seed: u64) -> Result<Report, String> {
        let cannot_start = |error| format!("the run's process cannot be started: {error}");
        let directory = tempfile::tempdir().map_err(cannot_start)?;
        let mut command = Command::new(env::current_exe().map_err(cannot_start)?);
        command.args(self.arguments).env(SEED_VARIABLE, seed.to_string()).current_dir(&directory);
        command.envs(self.is_verbose.then_some((VERBOSE_VARIABLE, "1"))).stdout(Stdio::null());
        let mut child = command.spawn().map_err(cannot_start)?;
        let end = Instant::now() + REAL_TIME_MAX;
        let status = loop {
            match child.try_wait().map_err(cannot_start)? {
                Some(status) => break status,
                None if Instant::now() < end => thread::sleep(Duration::from_millis(5)),
                None => {
                    child.kill().and_then(|()| child.wait()).map_err(cannot_start)?;
                    return Err(format!("the run has not ended after {REAL_TIME_MAX:?} of real time"));
                }
            }
        };
        let report = fs::read(directory.path().join(REPORT_FILE)).ok();
        let report = report.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        report.ok_or_else(|| format!("the run's process has ended without a report: {status}"))
    }
}

/// If a [`Launcher`] has started this process, runs its seed and exits.
pub fn run_if_launched() {
    let Some(seed) = env::var(SEED_VARIABLE).ok().and_then(|seed| seed.parse().ok()) else { return };
    let is_verbose = env::var_os(VERBOSE_VARIABLE).is_some();
    let plan = Plan::draw(seed);
    let description = plan.to_string();
    // A new thread has not seeded any generator of random numbers yet.
    let thread =
        thread::Builder::new().stack_size(STACK_BYTES).spawn(move || exit_with(&run::run_plan(plan, is_verbose)));
    let thread = thread.expect("a thread can be started");
    while !thread.is_finished() {
        let instant = system::elapsed_in_run();
        let cpu_time = system::cpu_time();
        while system::elapsed_in_run() == instant && !thread.is_finished() {
            thread::sleep(Duration::from_millis(100));
            if system::cpu_time() - cpu_time > CPU_TIME_PER_INSTANT_MAX {
                journal::violate(rules::STAYS_UP, "a task runs on and on without waiting");
                exit_with(&run::report(seed, description, 0, is_verbose));
            }
        }
    }
    std::process::exit(1);
}

/// Ends the process. The nodes are still running, and need not be dropped.
fn exit_with(report: &Report) -> ! {
    let report = serde_json::to_vec(report).expect("a report can be serialised");
    fs::write(REPORT_FILE, report).expect("the run's directory is writable");
    std::process::exit(0);
}
