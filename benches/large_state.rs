//! Measures how the cost of a write to an embedded state machine depends on the size of its state,
//! which is a plain `BTreeMap`.
//!
//! For each size, one node runs with one subscriber. A client writes to the nodes in turn, until
//! each has taken three more snapshots. It sends one write at a time, because batches would spread
//! the cost of a snapshot over more writes. Finally, a second node joins each cluster.
//!
//! Also, states of 100 MB and 1 GB, with values of 1 KiB, each take a snapshot and are joined.
//!
//! The exit status is 1 if a write at any size takes more than twice the CPU time of a write at the
//! smallest size, or if the join of 1 GB takes more than twelve times as long as that of 100 MB.

#![allow(clippy::disallowed_methods, reason = "it measures time")]

use paxos_embed::{Backup, Config, Hosted, Node, StateMachine};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::Bound::{Excluded, Unbounded};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const SIZES: [u64; 3] = [10, 100_000, 1_000_000];
/// The number of writes to one node before the client moves to the next. It is chosen so that no
/// snapshot coincides with the end of a turn.
const WRITES_PER_TURN: u64 = 4096;
const JOINED_MEGABYTES: [u64; 2] = [100, 1000];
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

    fn probe() {}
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

/// Prints the row for a state of this size, and returns the time of the join.
async fn measure_join(megabytes: u64) -> Result<Duration, Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    let config = Config::new("bench", ["127.0.0.1:0"]);
    let value = "v".repeat(JOINED_VALUE_BYTES);
    let entries = megabytes * 1_000_000 / JOINED_VALUE_BYTES as u64;
    let state = Backup::of(Names((0..entries).map(|key| (key, value.clone())).collect()));
    let node = Node::<Names>::restore(&config, state, &free_address()?, data.path().join("first")).await?;
    node.write((0, value.clone())).await?;
    let memory_mb = memory_mb()?;
    // A long log brings on a snapshot. The write after it copies the state.
    let (status, mut pause, mut writes_after) = (node.status(), Duration::ZERO, 0);
    let first_snapshot = status.borrow().snapshot;
    while writes_after < 3 {
        let begin = Instant::now();
        node.write((0, value.repeat(256))).await?;
        pause = pause.max(begin.elapsed());
        writes_after += u32::from(status.borrow().snapshot > first_snapshot);
    }
    let before = cpu()?;
    let (new, time) = join(&config, &node, data.path().join("new")).await?;
    let cpu_s = (cpu()? - before).as_secs_f64();
    println!("| {megabytes} | {memory_mb} | {} | {:.1} | {cpu_s:.1} |", pause.as_millis(), time.as_secs_f64());
    new.stop().await?;
    node.stop().await?;
    Ok(time)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Box<dyn Error>> {
    // The joins come first, because the allocator keeps what earlier nodes have freed.
    println!("| state, MB | memory of a node, MB | pause of a snapshot, ms | join, s | its CPU at both nodes, s |");
    println!("|---|---|---|---|---|");
    let [small, large] = JOINED_MEGABYTES;
    let (small, large) = (measure_join(small).await?, measure_join(large).await?);
    let join_ratio = large.div_duration_f64(small);
    println!("\nThe larger join takes {join_ratio:.1} times as long (at most {JOIN_RATIO_MAX}).\n");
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
