//! A stress test of membership changes. It repeatedly moves a cluster to new nodes while clients
//! send requests and nodes are killed. Then it checks all answers that the clients received.
//!
//! ```bash
//! cargo moves --times 100
//! cargo moves --times 100 --accidents    # disks are wiped, copied and restored instead
//! ```
//!
//! The exit status is 0 if all guarantees held, 1 if one was violated or the run could not be
//! checked, and 2 for wrong usage. If `PAXOS_FAULTS_KEEP` is set, the directory of a failed run is
//! kept.

use clap::Parser;
use paxos_harness::faults::moving::{self, Settings};
use paxos_harness::programs;
use std::path::PathBuf;
use std::process::ExitCode;

/// Moves a cluster to other nodes under load and kills, and checks what clients saw.
#[derive(Parser)]
struct Cli {
    /// How many times the cluster moves.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    times: u64,
    /// Let the cluster have accidents in place of moves: wiped, unmounted, copied and restored
    /// disks, removed nodes that return, and silent nodes. With TEXT, only those whose names
    /// contain it; the report lists the names. No traces are replayed.
    #[arg(long, value_name = "TEXT", num_args = 0..=1, default_missing_value = "")]
    accidents: Option<String>,
    /// The seed, which determines who is killed. By default a random one is chosen and printed.
    #[arg(long)]
    seed: Option<u64>,
    #[arg(long, default_value_t = 6)]
    clients: u64,
    /// The directory with the binaries `node` and `check`. By default they are built.
    #[arg(long)]
    programs: Option<PathBuf>,
    /// Do not record and replay the steps of the nodes.
    #[arg(long)]
    untraced: bool,
    /// Do not print the steps.
    #[arg(long)]
    quiet: bool,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let seed = cli.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let Cli { times, clients, accidents, .. } = cli;
    let flag = accidents.as_ref().map_or_else(String::new, |only| format!(" --accidents {only:?}"));
    println!("cargo moves --times {times} --seed {seed} --clients {clients}{flag}");
    let node = cli.programs.clone().unwrap_or_else(programs::directory).join("node");
    let find_check = || cli.programs.as_ref().map_or_else(programs::check, |given| given.join("check"));
    let check = (!cli.untraced && accidents.is_none()).then(find_check);
    let settings = Settings { seed, times: times as usize, accidents, clients, node, check, prints_steps: !cli.quiet };
    let built = if cli.programs.is_some() { Ok(()) } else { programs::build(&["node"]) };
    match built.and_then(|()| moving::run(&settings)) {
        Ok(report) => {
            print!("{report}");
            if report.failures().is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(why) => {
            eprintln!("moves: {why}");
            ExitCode::FAILURE
        }
    }
}
