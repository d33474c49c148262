//! A stress test of membership changes. It repeatedly moves a cluster to new nodes while clients
//! send requests and nodes are killed. Then it checks all answers that the clients received.
//!
//! ```bash
//! cargo moves --times 100
//! ```
//!
//! The exit status is 0 if all guarantees held, 1 if one was violated or the run could not be
//! checked, and 2 for wrong usage. If `PAXOS_FIRE_KEEP` is set, the directory of a failed run is
//! kept.

use clap::Parser;
use paxos_harness::fire::moving::{self, Settings};
use paxos_harness::programs;
use std::process::ExitCode;

/// Moves a cluster to other nodes under load and kills, and checks what clients saw.
#[derive(Parser)]
struct Cli {
    /// How many times the cluster moves.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    times: u64,
    /// The seed, which determines who is killed. By default a random one is chosen and printed.
    #[arg(long)]
    seed: Option<u64>,
    #[arg(long, default_value_t = 6)]
    clients: u64,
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
    println!("cargo moves --times {} --seed {seed} --clients {}", cli.times, cli.clients);
    let [node, check] = ["node", "check"].map(|program| programs::directory().join(program));
    let check = (!cli.untraced).then_some(check);
    let settings = Settings { seed, times: cli.times as usize, clients: cli.clients, node, check, tell: !cli.quiet };
    match programs::build(&["node", "check"]).and_then(|()| moving::run(&settings)) {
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
