//! Simulates clusters, for a given time or a given number of runs. Each run is determined by a
//! seed, and has clients and faults.
//!
//! ```bash
//! cargo simulate --seconds 60
//! cargo simulate --costs               # slow links and disks
//! cargo simulate --seed 7 --lives 1    # repeats one run; a failure prints its command
//! ```
//!
//! Prints the number of runs and what happened in them. For a failed run it prints the seed, the
//! verdict, the settings and the last events. The exit status is 0 if no run failed, 1 if one did,
//! and 2 for wrong usage.

#![allow(clippy::disallowed_methods, reason = "how long it takes is printed")]

use clap::Parser;
use paxos_harness::simulation::{REQUIRED_COUNTERS, costs, simulate};
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Simulates short runs of clusters with faults, and checks them.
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
    #[arg(long, default_value_t = u64::MAX)]
    lives: u64,
    /// The number of concurrent runs. The default is the number of CPUs.
    #[arg(long)]
    threads: Option<usize>,
    /// Start no new run after this many have failed.
    #[arg(long, default_value_t = 1)]
    failures: usize,
    /// Simulates slow links and disks under a steady load, and checks that the cluster stays up.
    #[arg(long)]
    costs: bool,
}

/// The totals over all runs.
#[derive(Default)]
struct Total {
    runs: u64,
    events: u64,
    operations: u64,
    simulated: Duration,
    counts: BTreeMap<&'static str, u64>,
    failures: Vec<String>,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let first = cli.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let threads = cli.threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    println!("seeds from {first} on");
    let begin = Instant::now();
    let next = AtomicU64::new(0);
    let total = Mutex::new(Total::default());
    let is_over = |number: u64| number >= cli.lives || begin.elapsed() > Duration::from_secs(cli.seconds);
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if is_over(number) || total.lock().expect("no thread panicked").failures.len() >= cli.failures {
                        return;
                    }
                    let result = if cli.costs { costs::run } else { simulate }(first.wrapping_add(number));
                    let mut total = total.lock().expect("no thread panicked");
                    total.runs += 1;
                    total.events += result.events;
                    total.operations += result.operations;
                    total.simulated += Duration::from_micros(result.time);
                    for (what, count) in &result.counts {
                        *total.counts.entry(what).or_default() += count;
                    }
                    total.failures.extend(if cli.costs {
                        result.verdict.err()
                    } else {
                        result.failure().map(|it| it.to_string())
                    });
                }
            });
        }
    });
    let total = total.into_inner().expect("no thread panicked");
    let seconds = begin.elapsed().as_secs_f64();
    for failure in &total.failures {
        println!("{failure}\n");
    }
    println!(
        "{} runs in {seconds:.1} s: {:.0} a minute; {:.0} s simulated, {} events, {} operations",
        total.runs,
        total.runs as f64 / seconds * 60.0,
        total.simulated.as_secs_f64(),
        total.events,
        total.operations
    );
    // Counters that never rose are printed too.
    let mut counts = total.counts;
    REQUIRED_COUNTERS.iter().filter(|_| !cli.costs).for_each(|what| *counts.entry(what).or_default() += 0);
    for (what, count) in &counts {
        println!("{count:10} {what}");
    }
    println!("{} runs failed", total.failures.len());
    if total.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
