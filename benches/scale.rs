//! Measures how long a node with many keys takes to start, and how much memory it then needs.
//!
//! ```bash
//! # 1,000,000 keys, each written in a slot of its own
//! cargo run --release --example scale --features examples
//! # the same, with 256 keys in each slot
//! cargo run --release --example scale --features examples -- 1000000 256
//! ```
//!
//! First writes a store like that of a stopped node. It holds a snapshot, the last log entries
//! before the snapshot, and all entries after it. Then starts a node on that store in a new
//! process. Prints the time until the last slot is applied, and the memory that the process uses,
//! not counting LMDB's memory-mapped file.
//!
//! The exit status is 1 if the start takes more than 5 seconds, or if the memory is more than 3
//! times the live data. The live data is the size of all keys and values, plus 64 bytes per key.

#![allow(clippy::disallowed_methods, reason = "times are what is measured")]

use paxos::{Machine, Msg, Stored};
use paxos_consensus::kv::{Command, Put};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_runtime::node::{self, Peers, Settings};
use paxos_runtime::storage::Store;
use paxos_runtime::storage::disk::DiskStore;
use stateright::actor::Id;
use std::error::Error;
use std::path::Path;
use std::process::{Command as Process, ExitCode};
use std::sync::Arc;
use std::time::{Duration, Instant};

const VALUE_BYTES: usize = 100;
/// The maximum size of the database, in bytes.
const STORE_BYTES_MAX: usize = 16 << 30;
const SECONDS_MAX: f64 = 5.0;
const RATIO_MAX: f64 = 3.0;

/// A network that drops all messages, because the measured node runs alone.
struct NoPeers;

impl Peers for NoPeers {
    fn send(&self, _: Id, _: Msg) {}
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let number = |at: usize, default: u64| arguments.get(at).map_or(Ok(default), |text| text.parse::<u64>());
    if arguments.first().is_some_and(|first| first == "start") {
        return start(Path::new(&arguments[1]), number(2, 0)?, number(3, 0)?);
    }
    let keys = number(0, 1_000_000)?;
    let per_slot = number(1, 1)?.max(1);
    let directory = tempfile::tempdir()?;
    let (stored, live) = data(keys, per_slot);
    let slots = stored.decided;
    let mut store = DiskStore::open(directory.path(), "scale", 0, STORE_BYTES_MAX)?;
    store.load()?;
    store.commit(&stored)?;
    drop(store);
    let snapshot = stored.snapshot.applied;
    let first = stored.first();
    drop(stored);
    println!("{keys} keys in {slots} slots, {} MB of live data", live / 1_000_000);
    println!("a snapshot of slot {snapshot}, and the log from slot {first} on");
    let child = Process::new(std::env::current_exe()?)
        .arg("start")
        .arg(directory.path())
        .args([slots.to_string(), live.to_string()])
        .status()?;
    Ok(if child.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Builds the durable state of a node after `keys` keys were each written once, `per_slot` of them
/// in each slot. Also returns the size of the live data in bytes: all keys and values, plus 64
/// bytes per key.
fn data(keys: u64, per_slot: u64) -> (Stored, u64) {
    let session = SessionId { slot: 0, position: 0 };
    let options = Options::default();
    let rules = Configuration::of_voters(3);
    let mut durable = Durable::<Machine> { promised: Ballot { round: 1, node: 0.into() }, ..Durable::default() };
    let mut executor = Executor::<Machine>::default();
    let mut live = 0;
    let slots = keys.div_ceil(per_slot) + 1;
    let last_snapshot = slots / options.snapshot_every * options.snapshot_every;
    for slot in 0..slots {
        let first = slot.saturating_sub(1) * per_slot + 1;
        let operations = (first..(first + per_slot).min(keys + 1)).map(|number| {
            let key = format!("key{number:08}");
            let val = "v".repeat(VALUE_BYTES);
            live += (key.len() + val.len() + 64) as u64;
            let put = Put { key: key.into(), val: val.into(), ver: None };
            let act = Act::Apply(Command::Write { puts: vec![put], atomic: false });
            let id = OperationId { session, sequence: number };
            Operation::InSession { id, by_node: true, acknowledged_below: number, act }
        });
        let entry = match slot {
            0 => Entry::Batch([Operation::Open { node: 0.into(), incarnation: 1 }].into()),
            _ => Entry::Batch(operations.collect()),
        };
        executor.apply(slot, &entry, &rules);
        if slot + options.tail >= last_snapshot {
            durable.log.insert(slot, entry);
        }
        if slot + 1 == last_snapshot {
            durable.snapshot = executor.clone();
        }
    }
    durable.decided = slots;
    durable.incarnation = 1;
    (Arc::new(durable), live)
}

/// Starts a node as the program `node` does, and measures the time and the memory.
fn start(directory: &Path, slots: u64, live: u64) -> Result<ExitCode, Box<dyn Error>> {
    let begin = Instant::now();
    let store = DiskStore::open(directory, "scale", 0, STORE_BYTES_MAX)?;
    let opened = begin.elapsed();
    let hour = Duration::from_secs(3600);
    let options = Options { election: hour..2 * hour, ..Options::default() };
    let settings = Settings { id: 0.into(), configuration: Configuration::of_voters(3), options, inputs_max: 1024 };
    let (node, thread) = node::fake::start_loop(settings, store, Arc::new(NoPeers), None)?;
    let loaded = begin.elapsed();
    let mut status = node.status();
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(status.wait_for(|status| status.applied == slots))?;
    let seconds = begin.elapsed().as_secs_f64();
    let memory = anonymous_bytes()?;
    let ratio = memory as f64 / live as f64;
    println!(
        "start: {seconds:.2} s ({:.2} s of CPU time), of which {:.2} s to look through the store and {:.2} s to load it (at \
         most {SECONDS_MAX})",
        cpu_seconds()?,
        opened.as_secs_f64(),
        (loaded - opened).as_secs_f64(),
    );
    println!(
        "memory: {} MB beside the mapped file, {ratio:.2} times the live data (at most {RATIO_MAX})",
        memory / 1_000_000
    );
    node.stop();
    thread.join().map_err(|_| "the node panicked")??;
    Ok(if seconds <= SECONDS_MAX && ratio <= RATIO_MAX { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the CPU time that this process has used, in seconds. On a busy machine it is less than
/// the elapsed time.
fn cpu_seconds() -> Result<f64, Box<dyn Error>> {
    const TICKS: f64 = 100.0;
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit_once(')').ok_or("/proc/self/stat has no process name")?.1.split_whitespace();
    let ticks: Vec<f64> = fields.skip(11).take(2).map(str::parse).collect::<Result<_, _>>()?;
    Ok(ticks.iter().sum::<f64>() / TICKS)
}

/// Returns the resident memory of this process, excluding mapped files, in bytes.
fn anonymous_bytes() -> Result<u64, Box<dyn Error>> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line =
        status.lines().find_map(|line| line.strip_prefix("RssAnon:")).ok_or("/proc/self/status has no RssAnon line")?;
    let kib: u64 = line.trim().trim_end_matches("kB").trim().parse()?;
    Ok(kib << 10)
}
