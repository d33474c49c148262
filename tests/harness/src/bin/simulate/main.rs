//! Simulates whole clusters with clients and faults. Each run is determined by a seed.
//!
//! ```bash
//! cargo simulate --seconds 60
//! cargo simulate --seed 7 --lives 1 --verbose    # repeats one run, and prints its whole history
//! cargo simulate --replicas                      # only the replicas and their storage
//! cargo simulate --costs                         # replicas on slow links and disks
//! ```
//!
//! Prints the number of runs and what happened in them. For a failed run it prints the plan, the
//! last events and the broken rules. The exit status is 0 if no run failed, 1 if one did, and 2 for
//! wrong usage.

#![allow(clippy::disallowed_methods, reason = "how long it takes is printed")]

#[cfg(target_os = "linux")]
mod nodes;
mod replicas;

use clap::Parser;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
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
    #[arg(long, visible_alias = "runs", default_value_t = u64::MAX)]
    lives: u64,
    /// The number of concurrent runs. The default is the number of CPUs.
    #[arg(long)]
    threads: Option<usize>,
    /// Start no new run after this many have failed.
    #[arg(long, default_value_t = 1)]
    failures: usize,
    /// Counts a run towards --failures only if a rule that it breaks has these words.
    #[arg(long, value_name = "WORDS", default_value = "", hide_default_value = true)]
    rule: String,
    /// Prints the whole history of every run. RUST_LOG sets what the nodes log.
    #[arg(long, conflicts_with_all = ["replicas", "costs"])]
    verbose: bool,
    /// Simulates only the replicas and their storage, in many short runs.
    #[arg(long, conflicts_with = "costs")]
    replicas: bool,
    /// Simulates replicas on slow links and disks under a steady load, and checks that they stay up.
    #[arg(long)]
    costs: bool,
}

/// What one run adds to the totals.
struct Outcome {
    simulated: Duration,
    /// The CPU time, if the run had a process of its own.
    cpu: Duration,
    counts: BTreeMap<String, u64>,
    broken_rules: Vec<String>,
    /// The name of each known fault, and whether this run has shown it.
    known_faults: Vec<(&'static str, bool)>,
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
    /// The seeds that have shown each known fault.
    expected: BTreeMap<&'static str, Vec<u64>>,
}

impl Total {
    fn add(&mut self, seed: u64, outcome: Outcome, rule: &str) {
        self.runs += 1;
        self.failed += usize::from(!outcome.broken_rules.is_empty());
        self.failed_by_rule += usize::from(outcome.broken_rules.iter().any(|broken| broken.contains(rule)));
        self.simulated += outcome.simulated;
        self.cpu += outcome.cpu;
        for (what, count) in outcome.counts {
            *self.counts.entry(what).or_default() += count;
        }
        for (name, is_shown) in outcome.known_faults {
            self.expected.entry(name).or_default().extend(is_shown.then_some(seed));
        }
    }

    fn print(&self, took: Duration) {
        self.counts.iter().for_each(|(what, count)| println!("{count:10} {what}"));
        for (name, seeds) in &self.expected {
            let example = seeds.first().map(|seed| format!(", such as seed {seed}")).unwrap_or_default();
            println!("{:10} runs with the expected failure {name}{example}", seeds.len());
        }
        print!("{} runs in {:.1} s: {:.0} s simulated", self.runs, took.as_secs_f64(), self.simulated.as_secs_f64());
        if !self.cpu.is_zero() {
            print!(", {:.0} for each second of CPU time", self.simulated.div_duration_f64(self.cpu));
        }
        println!("\n{} runs failed", self.failed);
    }
}

fn main() -> ExitCode {
    #[cfg(target_os = "linux")]
    paxos_harness::simulator::run_if_launched();
    let cli = Cli::parse();
    if cli.costs {
        return run_seeds(&cli, replicas::run_with_costs);
    }
    if cli.replicas {
        return run_seeds(&cli, replicas::run);
    }
    #[cfg(target_os = "linux")]
    return run_seeds(&cli, |seed| nodes::run(seed, cli.verbose));
    #[cfg(not(target_os = "linux"))]
    {
        eprintln!("whole nodes can be simulated only on Linux: use --replicas or --costs");
        ExitCode::from(2)
    }
}

/// Calls `run` with one seed after another, until a limit in `cli` is reached.
fn run_seeds(cli: &Cli, run: impl Fn(u64) -> Outcome + Sync) -> ExitCode {
    let first = cli.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let threads = cli.threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    println!("seeds from {first} on");
    let begin = Instant::now();
    let next = AtomicU64::new(0);
    let total = Mutex::new(Total::default());
    let lock_total = || total.lock().expect("no thread has panicked");
    let work = || {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            let is_time_over = begin.elapsed().as_secs() >= cli.seconds;
            if number >= cli.lives || is_time_over || lock_total().failed_by_rule >= cli.failures {
                return;
            }
            let seed = first.wrapping_add(number);
            let outcome = run(seed);
            lock_total().add(seed, outcome, &cli.rule);
        }
    };
    std::thread::scope(|scope| (0..threads.max(1)).for_each(|_| drop(scope.spawn(work))));
    let total = lock_total();
    total.print(begin.elapsed());
    if total.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
