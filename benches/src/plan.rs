//! The plan of the measurements, which follows from the arguments of the program.

use crate::cluster::{Paths, System};
use clap::ValueEnum;
use std::time::Duration;

/// The benchmarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Benchmark {
    /// Writes of one key.
    Puts,
    /// Linearizable reads of one key.
    Reads,
    /// Reads of one key from the node's own state, without a quorum.
    Local,
    /// Listings of 100,000 keys.
    Keys,
    /// The time from the leader's death to the first acknowledged write.
    Failover,
    /// Bytes written to disk for each write.
    Disk,
    /// Memory of a node with 1,000,000 keys.
    Memory,
}

/// Which benchmarks are run, and how.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) paths: Paths,
    /// The systems that are measured: at least one.
    pub(crate) systems: Vec<System>,
    pub(crate) benchmarks: Vec<Benchmark>,
    pub(crate) rounds: usize,
    pub(crate) clients: Vec<usize>,
    pub(crate) values: Vec<usize>,
    /// Requests per second, of all clients together. Without a rate, each client sends its next
    /// request as soon as the previous one is answered.
    pub(crate) rate: Option<f64>,
    pub(crate) threads: usize,
    pub(crate) channels: usize,
    /// The number of keys that are written and read.
    pub(crate) keys: u64,
    /// The number of keys in a listing.
    pub(crate) listed: u64,
    /// The number of keys for which memory is measured.
    pub(crate) held: u64,
    pub(crate) failovers: usize,
    pub(crate) warm: Duration,
    pub(crate) time: Duration,
}
