//! The cost of a write to an embedded machine, by the size of its plain `BTreeMap`.
//!
//! One node runs for each size, with a subscriber. A client writes to them in turn, one write at a
//! time, until the largest has taken three more snapshots. Batches would spread their cost over
//! more writes. Last, a second node joins each.
//! Exits with 1 if a ratio is above 2.

#![allow(clippy::disallowed_methods, reason = "it measures time")]

use paxos_embed::{Backup, Config, Hosted, Node, StateMachine};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::Bound::{Excluded, Unbounded};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const SIZES: [u64; 3] = [10, 100_000, 1_000_000];
/// The writes to one node before the next has its turn. No snapshot falls on the end of a turn.
const TURN: u64 = 4096;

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

/// The CPU time of this process.
fn cpu() -> Result<Duration, Box<dyn Error>> {
    let stat = procfs::process::Process::myself()?.stat()?;
    Ok(Duration::from_secs(stat.utime + stat.stime) / u32::try_from(procfs::ticks_per_second())?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Box<dyn Error>> {
    let (data, config) = (tempfile::tempdir()?, Config::new("bench", ["127.0.0.1:0"]));
    let mut all = Vec::new();
    for size in SIZES {
        let state = Backup::of(Names((0..size).map(|key| (key, format!("customer {key}"))).collect()));
        let node = Node::<Names>::restore(&config, state, &free_address()?, data.path().join(size.to_string())).await?;
        for _ in 0..100 {
            node.write((0, "warm".into())).await?;
        }
        let mut states = node.handle().states();
        tokio::spawn(async move { while states.changed().await.is_ok() && states.query(()).await.is_ok() {} });
        all.push((size, node, Measured::default()));
    }
    while all.iter().any(|(.., it)| it.snapshots.len() <= 3) {
        for (size, node, measured) in &mut all {
            let (before, status) = (cpu()?, node.status());
            for write in measured.writes..measured.writes + TURN {
                let begin = Instant::now();
                node.write((write * 2_654_435_761 % *size, format!("name {write}"))).await?;
                measured.longest = measured.longest.max(begin.elapsed());
                measured.snapshots.insert(status.borrow().snapshot);
            }
            measured.writes += TURN;
            measured.cpu += cpu()? - before;
        }
    }
    println!("| entries | writes | snapshots | CPU for a write, µs | ratio | longest pause, ms | join, s |");
    println!("|---|---|---|---|---|---|---|");
    let ratio = |it: &Measured| it.cpu.div_duration_f64(all[0].2.cpu);
    for (size, node, it) in &all {
        let (ticket, begin) = (node.handle().add(&free_address()?).await?, Instant::now());
        let new = Node::<Names>::join(&config, ticket, data.path().join(format!("{size}-new"))).await?;
        let applied = node.status().borrow().applied;
        tokio::time::timeout(Duration::from_secs(600), new.status().wait_for(|it| it.applied >= applied)).await??;
        let (snapshots, micros) = (it.snapshots.len() - 1, it.cpu.as_micros() / u128::from(it.writes));
        println!(
            "| {size} | {} | {snapshots} | {micros} | {:.2} | {} | {:.1} |",
            it.writes,
            ratio(it),
            it.longest.as_millis(),
            begin.elapsed().as_secs_f64()
        );
    }
    Ok(u8::from(all.iter().any(|(.., it)| ratio(it) > 2.0)).into())
}
