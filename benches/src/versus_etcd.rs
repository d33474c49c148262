//! Compares a cluster of three of our nodes with one of three etcd nodes. They run in turns on this
//! machine, under the same load from the same gRPC client.
//!
//! ```bash
//! benches/versus_etcd            # installs what is missing, builds, and measures
//! benches/versus_etcd --goals    # only the loads that have a goal
//! benches/versus_etcd --help
//! ```

mod api;
mod cluster;
mod credentials;
mod empty;
mod goals;
mod http;
#[path = "../../tests/harness/src/launcher.rs"]
#[allow(dead_code, reason = "the tests use the rest")]
mod launcher;
mod leases;
mod load;
mod measure;
mod meter;
mod pages;
mod plan;
mod process;
mod report;
mod watchers;

use anyhow::{Context, Result, bail};
use clap::{Parser, ValueEnum};
use cluster::{Paths, System, check_etcd};
use credentials::Credentials;
use plan::{Benchmark, Plan, Target};
use report::Report;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Compares three of our nodes with three of etcd's.
#[derive(Debug, Parser)]
struct Arguments {
    /// How many seconds each load is measured. Tails take twice as long.
    #[arg(long, default_value_t = 3.0, default_value_if("goals", "true", "2"))]
    seconds: f64,
    /// How many seconds each load runs before it is measured.
    #[arg(long, default_value_t = 0.5)]
    warm_seconds: f64,
    /// How many times each load is measured. The report takes all rounds together.
    #[arg(long, default_value_t = 2)]
    rounds: usize,
    /// Numbers of clients.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64, 256])]
    #[arg(default_value_if("goals", "true", "1,64,256"))]
    clients: Vec<usize>,
    /// Sizes of values, in bytes.
    #[arg(long, value_delimiter = ',', default_values_t = [32, 4096])]
    values: Vec<usize>,
    /// Requests per second, of all clients together, to compare latencies at equal load. Applies
    /// to puts, reads and updates. [default: each client sends as fast as it is answered]
    #[arg(long)]
    rate: Option<f64>,
    /// Run only these benchmarks.
    #[arg(long, value_delimiter = ',', value_enum)]
    only: Vec<Benchmark>,
    /// Measure only the loads that have a goal. Changes the defaults to 2 seconds, and to 1, 64 and
    /// 256 clients.
    #[arg(long)]
    goals: bool,
    /// What is measured beside etcd's gRPC API.
    #[arg(
        long,
        value_delimiter = ',',
        value_enum,
        default_value = "grpc,http,empty",
        default_value_if("without_etcd", "true", "grpc,http")
    )]
    apis: Vec<Target>,
    /// Check quickly that everything works: one round, two seconds for each load, and a tenth as
    /// many watchers, leases, and keys in the benchmarks that list keys and measure memory.
    #[arg(long)]
    quick: bool,
    /// Measure only our nodes, to see the effect of a change, or to run them under a profiler.
    #[arg(long)]
    without_etcd: bool,
    /// Measure our nodes also at feature level 1, to see what revisions cost. Both levels are
    /// measured through our HTTP API.
    #[arg(long)]
    level_1: bool,
    /// Measure both systems also with TLS on all connections.
    #[arg(long)]
    tls: bool,
    /// Threads of the load generator.
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// gRPC connections of each thread, which its clients share.
    #[arg(long, default_value_t = 8)]
    channels: usize,
    /// Number of keys that are written and read.
    #[arg(long, default_value_t = 10_000)]
    keys: u64,
    /// How many times the leader is killed.
    #[arg(long, default_value_t = 5)]
    failovers: usize,
    /// Also write the results to this file, as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
    /// The binary of our node, built for release.
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/release/node"))]
    node: PathBuf,
    /// Measure also this binary of our node, such as that of a release, and compare the two.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// The binary of etcd, version 3.5 or later.
    #[arg(long, default_value_os_t = cached_etcd())]
    etcd: PathBuf,
    /// Directory in which the data directories are created.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    directory: PathBuf,
    /// Runs the empty server at this address. The benchmark starts itself with this option.
    #[arg(long, hide = true)]
    serve_empty: Option<String>,
    /// Passed by `cargo bench`, and ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

/// Where the script `benches/versus_etcd` puts etcd.
fn cached_etcd() -> PathBuf {
    let home = || std::env::home_dir().unwrap_or_default().join(".cache");
    std::env::var_os("XDG_CACHE_HOME").map_or_else(home, PathBuf::from).join("etcd-users/etcd-3.5.30/usr/bin/etcd")
}

impl Arguments {
    fn benchmarks(&self) -> Result<Vec<Benchmark>> {
        use Benchmark::{Disk, Failover, Keys, Local, Puts, Reads, Tails, Updates};
        let mut chosen = self.only.clone();
        let knows_highest_rate = !self.without_etcd && self.rate.is_none();
        if chosen.is_empty() {
            chosen = Benchmark::value_variants().to_vec();
            chosen.retain(|it| !self.goals || ![Local, Keys, Failover, Disk].contains(it));
            chosen.retain(|it| knows_highest_rate || *it != Tails);
        }
        if chosen.contains(&Tails) {
            if !knows_highest_rate {
                bail!("tails need etcd's highest rate, so they exclude --without-etcd and --rate");
            }
            if ![Puts, Reads, Updates].iter().any(|it| chosen.contains(it)) {
                chosen.extend([Puts, Reads, Updates]);
            }
        }
        Ok(chosen)
    }

    fn plan(&self) -> Result<Plan> {
        if !(0.1..=3600.0).contains(&self.seconds) || !(0.0..=3600.0).contains(&self.warm_seconds) {
            bail!("--seconds must be from 0.1 to 3600, and --warm-seconds from 0");
        }
        let positive = |numbers: &[usize]| !numbers.is_empty() && numbers.iter().all(|number| *number > 0);
        let counts = [self.rounds, self.threads, self.channels, self.failovers];
        if ![&counts[..], &self.clients, &self.values].into_iter().all(positive) || self.keys == 0 {
            bail!(
                "numbers of rounds, threads, channels, clients, failovers and keys, and sizes of values, must be at least 1"
            );
        }
        if self.rate.is_some_and(|rate| !(1.0..=1e7).contains(&rate)) {
            bail!("--rate must be from 1 to 10000000");
        }
        let (mut needed, mut systems) =
            (vec![(&self.node, "build it with `cargo build --release`")], vec![System::Ours]);
        if !self.without_etcd {
            needed.push((&self.etcd, "benches/versus_etcd fetches etcd, or name one with --etcd"));
            systems.push(System::Etcd);
        }
        if self.tls {
            systems.push(System::OursTls);
            systems.extend((!self.without_etcd).then_some(System::EtcdTls));
        }
        systems.extend(self.level_1.then_some(System::OursLevel1));
        if let Some(baseline) = &self.baseline {
            needed.push((baseline, "--baseline takes the absolute path of a node"));
            systems.push(System::Baseline);
        }
        if let Some((program, what)) = needed.into_iter().find(|(program, _)| !program.is_file()) {
            bail!("there is no {}: {what}", program.display());
        }
        if !self.without_etcd {
            check_etcd(&self.etcd)?;
        }
        let mut targets = self.apis.clone();
        targets.extend(self.level_1.then_some(Target::Http));
        let directory = self.directory.canonicalize().with_context(|| self.directory.display().to_string())?;
        let baseline = self.baseline.as_ref().map(|it| it.canonicalize()).transpose()?;
        let paths = Paths { node: self.node.canonicalize()?, baseline, etcd: self.etcd.clone(), directory };
        if self.tls {
            Credentials::make(&paths.node)?;
        }
        let time = Duration::from_secs_f64(if self.quick { self.seconds.min(2.0) } else { self.seconds });
        Ok(Plan {
            paths,
            systems,
            benchmarks: self.benchmarks()?,
            targets,
            goals_only: self.goals,
            rounds: if self.quick { 1 } else { self.rounds },
            clients: self.clients.clone(),
            values: self.values.clone(),
            rate: self.rate,
            threads: self.threads,
            channels: self.channels,
            keys: self.keys,
            listed: if self.quick { 10_000 } else { 100_000 },
            held: if self.quick { 100_000 } else { 1_000_000 },
            watchers: if self.quick { 100 } else { 1_000 },
            idle_watchers: if self.quick { 1_000 } else { 10_000 },
            leases: if self.quick { 1_000 } else { 10_000 },
            failovers: if self.quick { 1 } else { self.failovers },
            warm: Duration::from_secs_f64(self.warm_seconds),
            time,
        })
    }
}

/// Runs the plan, unless a signal stops it. Either way, all servers are killed.
async fn measured(plan: &Plan) -> Result<Report> {
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    tokio::select! {
        report = plan.run() => report,
        _ = terminated.recv() => bail!("stopped by SIGTERM"),
        _ = interrupted.recv() => bail!("stopped by SIGINT"),
    }
}

fn run() -> Result<()> {
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if let Some(address) = &arguments.serve_empty {
        return runtime.block_on(empty::serve(address, arguments.values[0]));
    }
    let plan = arguments.plan()?;
    let report = runtime.block_on(measured(&plan))?;
    print!("{}", report.markdown());
    if let Some(file) = &arguments.json {
        let text = serde_json::to_string_pretty(&report.json())?;
        std::fs::write(file, text + "\n").with_context(|| file.display().to_string())?;
    }
    Ok(())
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        // The default output would add a backtrace if `RUST_BACKTRACE` is set.
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
