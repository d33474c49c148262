//! Predicts throughput from the costs of its stages, and compares that with measurements.
//! `docs/performance.md` describes the method and the results.
//!
//! ```bash
//! # takes two minutes
//! cargo run --release --example scaling
//! # takes less than a minute: fewer and shorter measurements
//! cargo run --release --example scaling -- --quick
//! ```
//!
//! First measures the cost of each stage of a write on this machine. From that it predicts the
//! throughput, in writes per second, for clusters of 3, 5 and 7 nodes and for several network round
//! trip times. Then it runs such clusters in this process, and delays their messages to simulate
//! those round trip times. Finally it prints predictions for other machines. The exit status is 1
//! if a prediction is wrong by more than a factor of two.

#![allow(clippy::disallowed_methods, reason = "times are what is measured")]
#![allow(clippy::disallowed_types, reason = "a client has a socket")]

mod check;
mod cluster;
mod commits;
mod cpu;
mod http;
mod line;
mod links;
mod load;
mod lockstep;
mod predict;
mod requests;
mod stages;
mod tables;
mod threads;
mod write;

use clap::Parser;
use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

type Failure = Box<dyn Error + Send + Sync>;

/// Predicts throughput from the costs of its stages, and compares that with measurements.
#[derive(Parser)]
struct Cli {
    /// Measure less, and for a shorter time.
    #[arg(long)]
    quick: bool,
    /// Where to put the nodes' stores. They go into a new subdirectory, which is removed
    /// afterwards. The default is the system's directory for temporary files.
    #[arg(long)]
    directory: Option<PathBuf>,
}

fn main() -> Result<ExitCode, Failure> {
    let cli = Cli::parse();
    let directory = cli.directory.unwrap_or_else(std::env::temp_dir);
    let cores = std::thread::available_parallelism()?.get() as f64;
    println!("{cores} processors");
    let costs = stages::measure(&directory, cli.quick)?;
    let off = check::run(&costs, &directory, cores, cli.quick)?;
    println!("\n{off} predictions are off by more than a factor of {}", check::FACTOR);
    tables::print(&costs);
    Ok(if off == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
