//! Puts real nodes under load and faults for a given time, and checks everything that clients saw.
//!
//! ```bash
//! cargo soak --seconds 1800
//! cargo soak --seconds 60 --seed 7 --nodes 5    # the faults of the run that printed seed 7
//! ```
//!
//! Prints each step as it begins. In the end it prints the operations, the faults of each kind, the
//! number of failovers, the longest time without an answer, and the verdicts. The exit status is 0
//! if all guarantees held, 1 if one was violated or the run could not be checked, and 2 for wrong
//! usage.
//!
//! If `PAXOS_FAULTS_KEEP` is set, the directory of a failed run is kept, with the data and logs of
//! the nodes. Runs only on Linux, and needs a C compiler.

use clap::Parser;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use paxos_harness::faults::Settings;
use paxos_harness::faults::proxy::SlowLinks;
use paxos_harness::programs;
use std::path::PathBuf;
use std::process::ExitCode;

/// Injects faults into real nodes under load, and checks what clients saw.
#[derive(Parser)]
struct Cli {
    /// How long faults go on, in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// The seed, which determines the schedule. By default a random one is chosen and printed.
    #[arg(long)]
    seed: Option<u64>,
    /// The number of nodes: 3, 5 or 7.
    #[arg(long, default_value = "3", value_parser = PossibleValuesParser::new(["3", "5", "7"]).map(|nodes| nodes.parse::<usize>().expect("a number")))]
    nodes: usize,
    #[arg(long, default_value_t = 12)]
    clients: u64,
    /// The directory with the binaries `node`, `logcat` and `check`. By default they are built,
    /// with the profile of this one.
    #[arg(long)]
    programs: Option<PathBuf>,
    /// Give each node a network namespace, in place of a proxy on the loopback interface. Only a
    /// privileged user can do this.
    #[arg(long)]
    namespaces: bool,
    /// Give all links between the nodes this round-trip time, in addition to the faults.
    #[arg(long, conflicts_with = "namespaces")]
    round_trip_ms: Option<u64>,
    /// The bandwidth of each such link, in Mbit/s.
    #[arg(long, default_value_t = 100, requires = "round_trip_ms", value_parser = clap::value_parser!(u64).range(1..))]
    mbit: u64,
    /// Turn voters into learners for a while, and back into voters.
    #[arg(long)]
    members: bool,
    /// Only cause faults whose names contain this text. The report lists the names.
    #[arg(long, default_value = "")]
    only: String,
    /// Do not record and replay the steps of the nodes. The recordings take a few MiB per second in
    /// the directory for temporary files.
    #[arg(long)]
    untraced: bool,
    /// Do not print the steps.
    #[arg(long)]
    quiet: bool,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    if cli.programs.is_none()
        && let Err(why) = programs::build(&["node", "logcat"])
    {
        eprintln!("soak: {why}");
        return ExitCode::FAILURE;
    }
    let programs = cli.programs.clone().unwrap_or_else(programs::directory);
    let settings = Settings {
        seed: cli.seed.unwrap_or_else(|| rand::random::<u32>().into()),
        seconds: cli.seconds,
        nodes: cli.nodes,
        clients: cli.clients,
        node: programs.join("node"),
        logcat: programs.join("logcat"),
        check: (!cli.untraced).then(|| cli.programs.map_or_else(programs::check, |given| given.join("check"))),
        namespaces: cli.namespaces,
        slow: cli.round_trip_ms.map(|round_trip_ms| SlowLinks { round_trip_ms, mbit: cli.mbit }),
        members: cli.members,
        only: cli.only,
        prints_steps: !cli.quiet,
    };
    let Settings { seconds, seed, nodes, clients, only, .. } = &settings;
    let links = match settings.slow {
        Some(SlowLinks { round_trip_ms, mbit }) => format!(" --round-trip-ms {round_trip_ms} --mbit {mbit}"),
        None if settings.namespaces => " --namespaces".to_owned(),
        None => String::new(),
    };
    let members = if settings.members { " --members" } else { "" };
    let only = if only.is_empty() { String::new() } else { format!(" --only {only:?}") };
    let again = format!(
        "cargo soak --seconds {seconds} --seed {seed} --nodes {nodes} --clients {clients}{links}{members}{only}"
    );
    println!("{again}");
    let report = match paxos_harness::faults::run(&settings) {
        Ok(report) => report,
        Err(why) => {
            eprintln!("soak: {why}");
            return ExitCode::FAILURE;
        }
    };
    print!("{report}");
    if report.failures().is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("again: {again}");
    ExitCode::FAILURE
}
