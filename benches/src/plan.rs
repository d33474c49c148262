//! The plan of the measurements, which follows from the arguments of the program.

use crate::cluster::{Paths, System};
use clap::ValueEnum;
use std::time::Duration;

/// Sizes of values in bytes: a small one, one like an object of Kubernetes, and a large one.
pub(crate) const SMALL: usize = 32;
pub(crate) const OBJECT: usize = 2048;
pub(crate) const LARGE: usize = 4096;

/// The benchmarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Benchmark {
    /// Writes of one key.
    Puts,
    /// Linearizable reads of one key.
    Reads,
    /// Reads of one key from the node's own state, without a quorum.
    Local,
    /// Kubernetes' updates of 2 KiB, with a watcher that wants the previous values.
    Updates,
    /// Latencies at half of etcd's highest rate, with the largest number of clients: of those of
    /// puts, reads and updates that are selected, or else of all three.
    Tails,
    /// Events that 1,000 watchers of one prefix get.
    Watchers,
    /// Puts with and without 10,000 watchers of other keys.
    IdleWatchers,
    /// CPU time for keeping 10,000 leases alive.
    Leases,
    /// Listings of 100,000 keys, without their values.
    Keys,
    /// Listings of 100,000 keys with values of 2 KiB, in pages of 500.
    Pages,
    /// The time from the leader's death to the first acknowledged write.
    Failover,
    /// Bytes written to disk for each write.
    Disk,
    /// Memory of a node with 1,000,000 keys.
    Memory,
}

/// What can be measured beside etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Target {
    /// Our nodes, with the client that also drives etcd.
    Grpc,
    /// Our nodes through our HTTP API, for puts, reads and listings of keys.
    Http,
    /// A gRPC server that does nothing, which shows the limit of the client and the machine.
    Empty,
}

/// What a load consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Puts,
    Reads,
    Local,
    Updates,
    /// Events of many watchers of one prefix.
    Events,
    /// Puts on the cluster of `Watched`, without its watchers.
    Unwatched,
    /// Puts beside many watchers of other keys.
    Watched,
    Leases,
    Keys,
    Pages,
}

/// A load, which is measured through each API in each round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Case {
    /// Whether the rate is half of etcd's highest.
    pub(crate) tail: bool,
    pub(crate) kind: Kind,
    /// The size of values.
    pub(crate) bytes: usize,
    pub(crate) clients: usize,
}

/// Which benchmarks are run, and how.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) paths: Paths,
    /// The systems that are measured: at least one.
    pub(crate) systems: Vec<System>,
    pub(crate) benchmarks: Vec<Benchmark>,
    pub(crate) targets: Vec<Target>,
    /// Whether reads of large values, which have no goal, are left out.
    pub(crate) goals_only: bool,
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
    /// The number of watchers of one prefix.
    pub(crate) watchers: usize,
    /// The number of watchers of keys that nobody writes.
    pub(crate) idle_watchers: usize,
    pub(crate) leases: usize,
    pub(crate) failovers: usize,
    pub(crate) warm: Duration,
    pub(crate) time: Duration,
}
