//! Compares a cluster of three of our nodes with one of three etcd nodes. They run in turns on this
//! machine, under the same load from the same gRPC client.
//!
//! ```bash
//! benches/versus_etcd                          # installs what is missing, builds, and measures
//! benches/versus_etcd --only put-64,read-64    # only these rows
//! benches/versus_etcd --help
//! ```

mod api;
mod cluster;
mod credentials;
mod figures;
mod http;
#[allow(unreachable_pub, reason = "the file is part of a library")]
#[path = "../../tests/harness/src/launcher.rs"]
#[allow(dead_code, reason = "the tests use the rest")]
mod launcher;
mod leases;
mod light;
mod load;
mod measure;
mod meter;
mod pages;
mod plan;
mod process;
mod range_stream;
mod report;
mod rows;
mod users;
mod watchers;

use anyhow::{Context, Result, bail};
use clap::Parser;
use clap::builder::{PossibleValue, PossibleValuesParser};
use cluster::{Paths, System, check_etcd};
use credentials::Credentials;
use plan::Plan;
use report::Report;
use rows::Work;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Compares three of our nodes with three of etcd's.
#[derive(Debug, Parser)]
struct Arguments {
    /// Measure only these rows. Those with a star are measured by default.
    #[arg(long, value_name = "ROWS", value_delimiter = ',', value_parser = row_names())]
    only: Vec<String>,
    /// How many seconds each load is measured in a round.
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// How many seconds each load runs before it is measured.
    #[arg(long, default_value_t = 0.5)]
    warm_seconds: f64,
    /// How many times each row is measured on each system. The report has the medians.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Leave out the open loops, which measure p99 and p99.9 at a fixed rate.
    #[arg(long)]
    without_tails: bool,
    /// Requests per second of the open loops. [default: half of etcd's highest rate in the chosen
    /// rows with the same requests; without etcd, of the baseline's, or else of ours]
    #[arg(long, conflicts_with = "without_tails")]
    rate: Option<f64>,
    /// Measure only our nodes, to see the effect of a change, or to run them under a profiler.
    #[arg(long)]
    without_etcd: bool,
    /// Number of keys that are written and read.
    #[arg(long, default_value_t = 10_000)]
    keys: u64,
    /// Also write the results of each round to this file, as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Our node, built for release: the absolute path of the binary, or of its directory. With this
    /// option, benches/versus_etcd does not build the node.
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/release/node"))]
    node: PathBuf,
    /// Measure also this build of our node, such as that of a release, and compare the two. It is
    /// named like --node. The row `tls` leaves out a build that lacks etcd's users.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// The binary of etcd, version 3.5 or later. If ETCD_USERS_ETCD names a directory, the default
    /// is the `etcd` in it.
    #[arg(long, default_value_os_t = default_etcd())]
    etcd: PathBuf,
    /// Directory in which the data directories are created.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    directory: PathBuf,
    /// Passed by `cargo bench`, and ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

/// The etcd that the script `benches/versus_etcd` would choose, for a run without that script.
fn default_etcd() -> PathBuf {
    if let Some(directory) = std::env::var_os("ETCD_USERS_ETCD").filter(|directory| !directory.is_empty()) {
        return PathBuf::from(directory).join("etcd");
    }
    let home = || std::env::home_dir().unwrap_or_default().join(".cache");
    std::env::var_os("XDG_CACHE_HOME").map_or_else(home, PathBuf::from).join("etcd-users/etcd-3.5.30/usr/bin/etcd")
}

fn row_names() -> PossibleValuesParser {
    PossibleValuesParser::new(rows::all().map(|row| {
        let star = if rows::DEFAULT.contains(&row) { "* " } else { "" };
        let figure = match row.work {
            Work::Memory => "memory with ",
            Work::Failover => "failover during ",
            Work::Disk => "bytes written to disk for ",
            _ => "",
        };
        PossibleValue::new(row.name).help(format!("{star}{figure}{}", row.describe(None)))
    }))
}

/// The binary of our node that `path` names: itself, or `node` in that directory.
fn node_at(path: &Path) -> Result<PathBuf> {
    let node = if path.is_dir() { path.join("node") } else { path.to_owned() };
    let remedy = "build it with `cargo build --release`, and name it by an absolute path";
    node.canonicalize().ok().with_context(|| format!("there is no {}: {remedy}", node.display()))
}

impl Arguments {
    fn plan(&self) -> Result<Plan> {
        if !(0.1..=3600.0).contains(&self.seconds) || !(0.0..=3600.0).contains(&self.warm_seconds) {
            bail!("--seconds must be from 0.1 to 3600, and --warm-seconds from 0");
        }
        if self.rounds == 0 || self.keys == 0 {
            bail!("--rounds and --keys must be at least 1");
        }
        if self.rate.is_some_and(|rate| !(1.0..=1e7).contains(&rate)) {
            bail!("--rate must be from 1 to 10000000");
        }
        let mut systems = vec![System::Ours];
        if !self.without_etcd {
            if !self.etcd.is_file() {
                bail!("there is no {}: benches/versus_etcd fetches etcd, or name one with --etcd", self.etcd.display());
            }
            check_etcd(&self.etcd)?;
            systems.push(System::Etcd);
        }
        systems.extend(self.baseline.is_some().then_some(System::Baseline));
        let paths = Paths {
            node: node_at(&self.node)?,
            baseline: self.baseline.as_deref().map(node_at).transpose()?,
            etcd: self.etcd.clone(),
            directory: self.directory.canonicalize().with_context(|| self.directory.display().to_string())?,
        };
        let rows: Vec<_> = match self.only.is_empty() {
            true => rows::DEFAULT.into(),
            false => rows::all().filter(|row| self.only.iter().any(|name| name == row.name)).collect(),
        };
        if rows.iter().any(|row| row.work == Work::Secure) {
            Credentials::make(&paths.node)?;
        }
        Ok(Plan {
            paths,
            systems,
            rows,
            rounds: self.rounds,
            tails: !self.without_tails,
            rate: self.rate,
            keys: self.keys,
            warm: Duration::from_secs_f64(self.warm_seconds),
            time: Duration::from_secs_f64(self.seconds),
        })
    }
}

/// Runs the plan, unless a signal stops it. Either way, all servers are killed.
async fn measured(plan: &Plan) -> Result<Report> {
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut report = Report::new(plan);
    let signal = tokio::select! {
        () = plan.run(&mut report) => None,
        _ = terminated.recv() => Some("SIGTERM"),
        _ = interrupted.recv() => Some("SIGINT"),
    };
    report.failures.extend(signal.map(|signal| format!("stopped by {signal}")));
    Ok(report)
}

fn run() -> Result<()> {
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let plan = arguments.plan()?;
    let report = runtime.block_on(measured(&plan))?;
    print!("{}", report.markdown());
    if let Some(file) = &arguments.json {
        let text = serde_json::to_string_pretty(&report.json())?;
        std::fs::write(file, text + "\n").with_context(|| file.display().to_string())?;
    }
    if !report.failures.is_empty() {
        bail!("the report is incomplete: its first lines say why");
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
