//! Measures how the cost of a write to an embedded state machine depends on the size of its state,
//! which is a plain `BTreeMap`.
//!
//! For each size, one node runs with one subscriber. A client writes to the nodes in turn, until
//! each has taken three more snapshots. It sends one write at a time, because batches would spread
//! the cost of a snapshot over more writes. Finally, a second node joins each cluster.
//!
//! Also, states of 100 MB and 1 GB, with values of 1 KiB, each take a snapshot and are joined. The
//! small state is measured alone, and ten times in one process. Only the ten need as much memory as
//! the large one, which matters in a virtual machine: its host may supply a page at its first use,
//! which takes many times as long as using one that was just freed.
//!
//! The exit status is 1 if a write at any size takes more than twice the CPU time of a write at the
//! smallest size, or if the join of 1 GB takes more than twelve times as long as one of the ten.

#![allow(clippy::disallowed_methods, reason = "it measures time")]

use paxos_embed::{Backup, Config, Hosted, Node, StateMachine};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::Bound::{Excluded, Unbounded};
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

const SIZES: [u64; 3] = [10, 100_000, 1_000_000];
/// The number of writes to one node before the client moves to the next. It is chosen so that no
/// snapshot coincides with the end of a turn.
const WRITES_PER_TURN: u64 = 4096;
const JOINED_VALUE_BYTES: usize = 1024;
const JOIN_RATIO_MAX: f64 = 12.0;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Names(BTreeMap<u64, String>);

impl StateMachine for Names {
    type Command = (u64, String);
    type Reply = ();
    type Query = ();
    type Answer = usize;
    type Place = u64;
    type Item = String;

    fn apply(&mut self, (key, name): &(u64, String)) {
        self.put(*key, name.clone());
    }

    fn query(&self, (): &()) -> usize {
        self.0.len()
    }

    fn items(&self, after: Option<&u64>) -> impl Iterator<Item = (u64, String)> {
        self.0.range((after.copied().map_or(Unbounded, Excluded), Unbounded)).map(|(key, name)| (*key, name.clone()))
    }

    fn put(&mut self, key: u64, name: String) {
        self.0.insert(key, name);
    }
}

impl Hosted for Names {
    const NAME: &'static str = "names";
}

#[derive(Default)]
struct Measured {
    writes: u64,
    cpu: Duration,
    longest: Duration,
    snapshots: BTreeSet<u64>,
}

fn free_address() -> std::io::Result<String> {
    Ok(std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string())
}

/// Returns the CPU time that this process has used.
fn cpu() -> Result<Duration, Box<dyn Error>> {
    let stat = procfs::process::Process::myself()?.stat()?;
    Ok(Duration::from_secs(stat.utime + stat.stime) / u32::try_from(procfs::ticks_per_second())?)
}

/// Returns the memory of this process without mapped files, in megabytes.
fn memory_mb() -> Result<u64, Box<dyn Error>> {
    Ok(procfs::process::Process::myself()?.status()?.rssanon.unwrap_or(0) * 1024 / 1_000_000)
}

/// Returns how much this process has written to files, in megabytes.
fn written_mb() -> Result<u64, Box<dyn Error>> {
    Ok(procfs::process::Process::myself()?.io()?.write_bytes / 1_000_000)
}

/// Adds a member, and returns it with the time until it has applied what `node` has.
async fn join(
    config: &Config,
    node: &Node<Names>,
    directory: PathBuf,
) -> Result<(Node<Names>, Duration), Box<dyn Error>> {
    let ticket = node.handle().add(&free_address()?).await?;
    let begin = Instant::now();
    let new = Node::<Names>::join(config, ticket, directory).await?;
    let applied = node.status().borrow().applied;
    tokio::time::timeout(Duration::from_secs(600), new.status().wait_for(|status| status.applied >= applied)).await??;
    Ok((new, begin.elapsed()))
}

/// Starts a node with a state of this size.
async fn restore(config: &Config, megabytes: u32, directory: PathBuf) -> Result<Node<Names>, Box<dyn Error>> {
    let value = "v".repeat(JOINED_VALUE_BYTES);
    let entries = u64::from(megabytes) * 1_000_000 / JOINED_VALUE_BYTES as u64;
    let state = Backup::of(Names((0..entries).map(|key| (key, value.clone())).collect()));
    let node = Node::<Names>::restore(config, state, &free_address()?, directory).await?;
    node.write((0, value)).await?;
    Ok(node)
}

/// Writes until a long log has brought on a snapshot, and returns the longest write. That is the
/// one after the snapshot, which copies the state.
async fn snapshot_pause(node: &Node<Names>) -> Result<Duration, Box<dyn Error>> {
    let status = node.status();
    let first_snapshot = status.borrow().snapshot;
    let mut pause = Duration::ZERO;
    let mut writes_after = 0;
    while writes_after < 3 {
        let begin = Instant::now();
        node.write((0, "v".repeat(256 << 10))).await?;
        pause = pause.max(begin.elapsed());
        writes_after += u32::from(status.borrow().snapshot > first_snapshot);
    }
    Ok(pause)
}

/// Prints the row for `clusters` clusters with a state of this size. Its figures are means.
async fn measure_joins(clusters: u32, megabytes: u32) -> Result<(), Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    let mut config = Config::new("bench", ["127.0.0.1:0"]);
    // The pause is to be measured, also if it is longer than the default timeout.
    config.options.request_timeout_ms = 60_000;
    let mut nodes = Vec::new();
    for cluster in 0..clusters {
        nodes.push(restore(&config, megabytes, data.path().join(format!("first-{cluster}"))).await?);
    }
    let memory_mb = memory_mb()? / u64::from(clusters);
    let mut pause = Duration::ZERO;
    for node in &nodes {
        pause += snapshot_pause(node).await? / clusters;
    }
    let cpu_before = cpu()?;
    let written_before = written_mb()?;
    let mut time = Duration::ZERO;
    let mut new_nodes = Vec::new();
    for (cluster, node) in nodes.iter().enumerate() {
        let (new, elapsed) = join(&config, node, data.path().join(format!("new-{cluster}"))).await?;
        new_nodes.push(new);
        time += elapsed / clusters;
    }
    let cpu_s = ((cpu()? - cpu_before) / clusters).as_secs_f64();
    let written = (written_mb()? - written_before) / u64::from(clusters);
    let pause_ms = pause.as_millis();
    println!(
        "| {clusters} × {megabytes} | {memory_mb} | {pause_ms} | {written} | {cpu_s:.2} | {:.2} |",
        time.as_secs_f64()
    );
    for node in new_nodes.into_iter().chain(nodes) {
        node.stop().await?;
    }
    Ok(())
}

/// Runs [`measure_joins`] in a new process, whose allocator has no free memory from earlier nodes.
/// Returns the time of a join in seconds.
fn join_seconds_in_child(clusters: u32, megabytes: u32) -> Result<f64, Box<dyn Error>> {
    let arguments = ["joins".into(), clusters.to_string(), megabytes.to_string()];
    let output = Command::new(std::env::current_exe()?).args(arguments).stderr(Stdio::inherit()).output()?;
    let row = String::from_utf8(output.stdout)?;
    print!("{row}");
    let last_cell = row.rsplit('|').nth(1).filter(|_| output.status.success());
    Ok(last_cell.ok_or("the measurement of joins has failed")?.trim().parse()?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Box<dyn Error>> {
    if let [_, mode, clusters, megabytes] = &Vec::from_iter(std::env::args())[..]
        && mode == "joins"
    {
        measure_joins(clusters.parse()?, megabytes.parse()?).await?;
        return Ok(ExitCode::SUCCESS);
    }
    println!("| states, MB | memory of a node, MB | pause of a snapshot, ms | join: written, MB | CPU, s | time, s |");
    println!("|---|---|---|---|---|---|");
    let one_small = join_seconds_in_child(1, 100)?;
    let one_of_ten = join_seconds_in_child(10, 100)?;
    let large = join_seconds_in_child(1, 1000)?;
    let join_ratio = large / one_of_ten;
    println!("\nThe join of 1 GB takes {join_ratio:.1} times as long as one of the ten (at most {JOIN_RATIO_MAX}),");
    println!("and {:.1} times as long as the single one.\n", large / one_small);
    let are_writes_cheap = measure_writes().await?;
    Ok(u8::from(!are_writes_cheap || join_ratio > JOIN_RATIO_MAX).into())
}

/// Prints the table of writes, and returns whether their cost is independent of the state's size.
async fn measure_writes() -> Result<bool, Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    let config = Config::new("bench", ["127.0.0.1:0"]);
    let mut runs = Vec::new();
    for size in SIZES {
        let state = Backup::of(Names((0..size).map(|key| (key, format!("customer {key}"))).collect()));
        let node = Node::<Names>::restore(&config, state, &free_address()?, data.path().join(size.to_string())).await?;
        for _ in 0..100 {
            node.write((0, "warm".into())).await?;
        }
        let mut states = node.handle().states();
        tokio::spawn(async move { while states.changed().await.is_ok() && states.query(()).await.is_ok() {} });
        runs.push((size, node, Measured::default()));
    }
    while runs.iter().any(|(.., measured)| measured.snapshots.len() <= 3) {
        for (size, node, measured) in &mut runs {
            let before = cpu()?;
            let status = node.status();
            for write in measured.writes..measured.writes + WRITES_PER_TURN {
                let begin = Instant::now();
                node.write((write * 2_654_435_761 % *size, format!("name {write}"))).await?;
                measured.longest = measured.longest.max(begin.elapsed());
                measured.snapshots.insert(status.borrow().snapshot);
            }
            measured.writes += WRITES_PER_TURN;
            measured.cpu += cpu()? - before;
        }
    }
    println!("| entries | writes | snapshots | CPU for a write, µs | ratio | longest pause, ms | join, s |");
    println!("|---|---|---|---|---|---|---|");
    let ratio = |measured: &Measured| measured.cpu.div_duration_f64(runs[0].2.cpu);
    for (size, node, measured) in &runs {
        let (_new, join_time) = join(&config, node, data.path().join(format!("{size}-new"))).await?;
        let snapshots = measured.snapshots.len() - 1;
        let micros = measured.cpu.as_micros() / u128::from(measured.writes);
        println!(
            "| {size} | {} | {snapshots} | {micros} | {:.2} | {} | {:.1} |",
            measured.writes,
            ratio(measured),
            measured.longest.as_millis(),
            join_time.as_secs_f64()
        );
    }
    Ok(runs.iter().all(|(.., measured)| ratio(measured) <= 2.0))
}
