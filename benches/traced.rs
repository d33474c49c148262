//! Measures how much throughput a cluster loses when its nodes record every step (`node --trace`).
//!
//! ```bash
//! # 5 rounds of 5 seconds each way
//! cargo build --release && cargo run --release --example traced --features examples
//! # 9 rounds of 10 seconds each way
//! cargo run --release --example traced --features examples -- 9 10
//! ```
//!
//! Each round measures a new cluster of three nodes without tracing, and then another with tracing.
//! In each measurement, 64 clients send writes to the leader. The program prints each throughput in
//! writes per second, and then the median with tracing divided by the median without. It exits with
//! status 1 if tracing costs more than a tenth of the throughput.

#![allow(clippy::disallowed_methods, reason = "times are what is measured")]

use paxos_harness::Cluster;
use paxos_harness::throughput::write;
use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const CLIENTS: u64 = 64;
const KEYS: u64 = 10_000;
/// The minimum acceptable throughput with tracing, as a fraction of the throughput without it.
const RATIO_MIN: f64 = 0.9;

/// Starts a new cluster, writes to it for `time`, and returns the writes per second.
fn throughput(traced: bool, time: Duration) -> f64 {
    let mut cluster = Cluster::new(3, &[]);
    let traces = cluster.directory.path().join("traces").display().to_string();
    let arguments = ["--trace", &traces];
    (0..3).for_each(|node| cluster.start_with(node, if traced { &arguments } else { &[] }));
    let address = &cluster.http_addresses[cluster.leader(0)];
    // The first writes open connections and sessions, which is not measured.
    write(address, CLIENTS, KEYS, &|begun| begun >= 2_000);
    let begin = Instant::now();
    let writes = write(address, CLIENTS, KEYS, &|_| begin.elapsed() > time);
    writes.len() as f64 / begin.elapsed().as_secs_f64()
}

fn median(mut rates: Vec<f64>) -> f64 {
    rates.sort_by(f64::total_cmp);
    rates[rates.len() / 2]
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let number = |at: usize, default: u64| arguments.get(at).map_or(Ok(default), |text| text.parse::<u64>());
    let rounds = number(0, 5)?.max(1);
    let seconds = number(1, 5)?.max(1);
    let mut untraced_rates = Vec::new();
    let mut traced_rates = Vec::new();
    for round in 1..=rounds {
        let time = Duration::from_secs(seconds);
        let plain = throughput(false, time);
        let traced = throughput(true, time);
        println!("round {round}: {plain:.0} writes/s without a trace, {traced:.0} with one");
        untraced_rates.push(plain);
        traced_rates.push(traced);
    }
    let ratio = median(traced_rates) / median(untraced_rates);
    println!("with a trace, throughput is {ratio:.3} of that without one, by the medians");
    Ok(if ratio >= RATIO_MIN { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
