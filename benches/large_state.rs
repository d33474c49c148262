//! Measures how the cost of a write to an embedded state machine depends on the size of its state,
//! which is a plain `BTreeMap`.
//!
//! For each size, one node runs with one subscriber. A client writes to the nodes in turn, until
//! each has taken three more snapshots. It sends one write at a time, because batches would spread
//! the cost of a snapshot over more writes. Finally, a second node joins each cluster.
//!
//! The exit status is 1 if a write at any size takes more than twice the CPU time of a write at the
//! smallest size.

#![allow(clippy::disallowed_methods, reason = "it measures time")]

use paxos_embed::{Backup, Config, Hosted, Node, StateMachine};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::Bound::{Excluded, Unbounded};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const SIZES: [u64; 3] = [10, 100_000, 1_000_000];
/// The number of writes to one node before the client moves to the next. It is chosen so that no
/// snapshot coincides with the end of a turn.
const WRITES_PER_TURN: u64 = 4096;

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

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Box<dyn Error>> {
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
        let ticket = node.handle().add(&free_address()?).await?;
        let begin = Instant::now();
        let new = Node::<Names>::join(&config, ticket, data.path().join(format!("{size}-new"))).await?;
        let applied = node.status().borrow().applied;
        tokio::time::timeout(Duration::from_secs(600), new.status().wait_for(|status| status.applied >= applied))
            .await??;
        let snapshots = measured.snapshots.len() - 1;
        let micros = measured.cpu.as_micros() / u128::from(measured.writes);
        println!(
            "| {size} | {} | {snapshots} | {micros} | {:.2} | {} | {:.1} |",
            measured.writes,
            ratio(measured),
            measured.longest.as_millis(),
            begin.elapsed().as_secs_f64()
        );
    }
    Ok(u8::from(runs.iter().any(|(.., measured)| ratio(measured) > 2.0)).into())
}
