//! Measures whether disk and memory use stay bounded over many writes, and how fast a node that was
//! down catches up while writes go on.
//!
//! ```bash
//! # 1,000,000 writes of 10,000 keys; one node misses 200,000 more
//! cargo build --release && cargo run --release --example endurance --features examples
//! # other numbers of writes, keys, and missed writes
//! cargo run --release --example endurance --features examples -- 300000 10000 50000
//! ```
//!
//! Starts three nodes with the default limits, and prints the sizes of their data directories,
//! their memory use, the throughput and the latencies. Ends with status 1 in any of these cases:
//!
//! - After the last fifth of the writes, a node's directory size or memory use exceeds `2 * x` plus
//!   16 MiB, where `x` is the same figure after the first fifth.
//! - The node that was down does not serve again within 10 seconds of its restart.
//! - The median latency of writes more than doubles while that node catches up.

#![allow(clippy::disallowed_methods, reason = "times are what is measured")]

use paxos_harness::Cluster;
use paxos_harness::throughput::write;
use std::error::Error;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const NODES: usize = 3;
const CLIENTS: u64 = 32;
/// The writes are done in this number of equal steps. Sizes are printed after each step.
const STEPS: u64 = 5;
const SECONDS_MAX: f64 = 10.0;
const RATIO_MAX: f64 = 2.0;

/// The size of a node, in bytes.
struct Size {
    data_directory: u64,
    /// Resident memory without mapped files, such as the store.
    memory: u64,
}

fn size(cluster: &Cluster, node: usize) -> Result<Size, Box<dyn Error>> {
    let mut data_directory = 0;
    for file in std::fs::read_dir(cluster.data(node))? {
        data_directory += file?.metadata()?.len();
    }
    Ok(Size { data_directory, memory: cluster.memory_kib(node, "RssAnon") << 10 })
}

/// The latency in milliseconds that a part `of` all writes does not exceed.
fn quantile(sorted: &[u32], of: f64) -> f64 {
    let index = ((sorted.len() as f64 * of) as usize).min(sorted.len().saturating_sub(1));
    f64::from(sorted.get(index).copied().unwrap_or(0)) / 1000.0
}

fn latencies(sorted: &[u32]) -> String {
    format!("p50 {:.1} ms, p99 {:.1} ms", quantile(sorted, 0.5), quantile(sorted, 0.99))
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let number = |at: usize, otherwise: u64| arguments.get(at).map_or(Ok(otherwise), |text| text.parse::<u64>());
    let (writes, keys, missed) = (number(0, 1_000_000)?, number(1, 10_000)?.max(1), number(2, 200_000)?);
    let mut cluster = Cluster::started(NODES, &[]);
    let leader = cluster.leader(0);
    let address = cluster.stores[leader].clone();
    let mut failed = Vec::new();

    println!("{writes} writes of {keys} keys by {CLIENTS} clients at node {leader}, the leader");
    let mut first = Vec::new();
    for step in 1..=STEPS {
        let begin = Instant::now();
        let durations = write(&address, CLIENTS, keys, &|begun| begun >= writes / STEPS);
        let rate = durations.len() as f64 / begin.elapsed().as_secs_f64();
        let sizes = (0..NODES).map(|node| size(&cluster, node)).collect::<Result<Vec<_>, _>>()?;
        let mib =
            |of: fn(&Size) -> u64| sizes.iter().map(|size| (of(size) >> 20).to_string()).collect::<Vec<_>>().join(", ");
        println!(
            "after {:>9}: {rate:>6.0}/s, {}; on disk {} MiB, in memory {} MiB",
            writes / STEPS * step,
            latencies(&durations),
            mib(|size| size.data_directory),
            mib(|size| size.memory),
        );
        if step == 1 {
            first = sizes;
        } else if step == STEPS {
            let grew = |now: u64, then: u64| now as f64 > RATIO_MAX * then as f64 + f64::from(16 << 20);
            let grew = |(now, then): (&Size, &Size)| {
                grew(now.data_directory, then.data_directory) || grew(now.memory, then.memory)
            };
            if sizes.iter().zip(&first).any(grew) {
                failed.push("disk or memory grow");
            }
        }
    }

    let away = (leader + 1) % NODES;
    cluster.kill(away);
    let before = write(&address, CLIENTS, keys, &|begun| begun >= missed);
    println!("node {away} is away for {missed} writes: {}", latencies(&before));
    let decided = |cluster: &Cluster, node| cluster.status(node).and_then(|status| status["decided"].as_u64());
    let goal = decided(&cluster, leader).ok_or("the leader does not answer")?;
    let back = AtomicBool::new(false);
    let begin = Instant::now();
    let (seconds, during) = thread::scope(|scope| {
        let writer = scope.spawn(|| write(&address, CLIENTS, keys, &|_| back.load(Ordering::Relaxed)));
        cluster.start(away);
        let read = format!("/kvstore/k{:08}?timeout_ms=1000", 0);
        let serves = || {
            decided(&cluster, away).is_some_and(|slot| slot >= goal)
                && cluster.ask(away, "GET", &read, None).is_some_and(|answer| answer.status == 200)
        };
        while !serves() && begin.elapsed() < Duration::from_secs(60) {
            thread::park_timeout(Duration::from_millis(20));
        }
        let seconds = begin.elapsed().as_secs_f64();
        back.store(true, Ordering::Relaxed);
        writer.join().map(|durations| (seconds, durations)).map_err(|_| "the writer panicked")
    })?;
    println!("it serves again after {seconds:.2} s; meanwhile {} writes: {}", during.len(), latencies(&during));
    if seconds > SECONDS_MAX {
        failed.push("the node that was away is too late");
    }
    if quantile(&during, 0.5) > RATIO_MAX * quantile(&before, 0.5) {
        failed.push("writes took more than twice as long meanwhile");
    }
    if failed.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    println!("FAILED: {}", failed.join("; "));
    Ok(ExitCode::FAILURE)
}
