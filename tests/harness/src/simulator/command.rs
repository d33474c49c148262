//! The command `simulate`: runs one seed after another, and prints the totals.

#![allow(clippy::disallowed_methods, reason = "how long it takes is printed")]

use super::plan::Focus;
use super::{Launcher, Report};
use clap::Parser;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Simulates clusters with faults, and checks them.
#[derive(Parser)]
struct Cli {
    /// Start no new run after this many seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// The seed of the first run; each further run has the next one. By default a random seed is
    /// chosen and printed.
    #[arg(long)]
    seed: Option<u64>,
    /// The largest number of runs.
    #[arg(long, default_value_t = usize::MAX, hide_default_value = true)]
    runs: usize,
    /// The number of concurrent runs. The default is the number of CPUs.
    #[arg(long)]
    threads: Option<usize>,
    /// Start no new run after this many have failed.
    #[arg(long, default_value_t = NonZeroUsize::MIN)]
    failures: NonZeroUsize,
    /// Counts a run towards --failures only if a rule that it breaks has these words.
    #[arg(long, value_name = "WORDS", default_value = "", hide_default_value = true)]
    rule: String,
    /// Prints the whole history of every run. RUST_LOG sets what the nodes log.
    #[arg(long)]
    verbose: bool,
    /// Skips the seeds of all other kinds of runs.
    #[arg(long, value_enum)]
    focus: Option<Focus>,
}

/// The totals over all runs.
#[derive(Default)]
struct Total {
    runs: u64,
    failed: usize,
    /// The runs that count towards `--failures`.
    failed_by_rule: usize,
    simulated: Duration,
    cpu: Duration,
    counts: BTreeMap<String, u64>,
}

impl Total {
    fn add(&mut self, report: Report, rule: &str) {
        self.runs += 1;
        self.failed += usize::from(!report.violations.is_empty());
        self.failed_by_rule += usize::from(report.violations.iter().any(|violation| violation.rule.contains(rule)));
        self.simulated += report.simulated;
        self.cpu += report.cpu;
        for (what, count) in report.counts {
            *self.counts.entry(what).or_default() += count;
        }
    }

    fn print(&self, took: Duration) {
        self.counts.iter().for_each(|(what, count)| println!("{count:10} {what}"));
        print!("{} runs in {:.1} s: {:.0} s simulated", self.runs, took.as_secs_f64(), self.simulated.as_secs_f64());
        if !self.cpu.is_zero() {
            print!(", {:.0} for each second of CPU time", self.simulated.div_duration_f64(self.cpu));
        }
        println!("\n{} runs failed", self.failed);
    }
}

/// Runs the command, until a limit in its arguments is reached.
pub fn main() -> ExitCode {
    let cli = Cli::parse();
    // Each run needs a directory. Without one it would fail as if a node had crashed.
    if let Err(error) = tempfile::tempdir() {
        let parent = std::env::temp_dir();
        eprintln!(
            "error: cannot create a directory in {}: {}; set TMPDIR to a writable directory",
            parent.display(),
            error.kind()
        );
        return ExitCode::from(2);
    }
    let first = cli.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let threads = cli.threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    let seeds = (0..).map(|number| first.wrapping_add(number));
    let seeds = seeds.filter(|seed| cli.focus.is_none_or(|focus| focus == Focus::of_seed(*seed)));
    let seeds = Mutex::new(seeds.take(cli.runs));
    println!("seeds from {first} on");
    let begin = Instant::now();
    let total = Mutex::new(Total::default());
    let work = || {
        while begin.elapsed().as_secs() < cli.seconds && total.lock().failed_by_rule < cli.failures.get() {
            let Some(seed) = seeds.lock().next() else { return };
            let report = Launcher { arguments: &[], is_verbose: cli.verbose }.run(seed);
            if cli.verbose {
                println!("{report}\n\ndigest {:016x}", report.digest);
            } else if !report.violations.is_empty() {
                println!("{report}\n");
            }
            total.lock().add(report, &cli.rule);
        }
    };
    std::thread::scope(|scope| (0..threads.max(1)).for_each(|_| drop(scope.spawn(work))));
    let total = total.lock();
    total.print(begin.elapsed());
    if total.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
