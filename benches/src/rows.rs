//! The rows of the report: what each one measures, and the name that selects it.

use crate::api::Protocol;
use crate::light::Operation;
use crate::load;
use crate::range_stream::Listing;
use std::time::Duration;

/// Sizes of values in bytes: a small one, one like an object of Kubernetes, and a large one.
const SMALL: usize = 32;
const OBJECT: usize = 2048;
const LARGE: usize = 4096;

/// The nodes that get the requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Nodes {
    Leader,
    Followers,
    All,
}

/// What a row measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// Requests of the light client.
    Light(Operation, Nodes),
    /// Puts of the light client as a user, with TLS on all connections.
    Secure,
    /// Requests of the crate `etcd-client`, or through our HTTP API.
    Ordinary(load::Operation, Protocol),
    Watchers,
    IdleWatchers,
    CatchUp,
    Leases,
    /// As many renewals as the cluster can answer.
    Renewals,
    Pages,
    /// `RangeStream` beside `Range`.
    Stream(Listing),
    Memory,
    Failover,
    Disk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) work: Work,
    /// The size of values.
    pub(crate) bytes: usize,
    /// The number of clients, or 0 if the work has its own.
    pub(crate) clients: usize,
}

const fn row(name: &'static str, title: &'static str, work: Work, bytes: usize, clients: usize) -> Row {
    Row { name, title, work, bytes, clients }
}

const fn stream(keys: u64, reading_seconds: u64) -> Work {
    Work::Stream(Listing { keys, reading_time: Duration::from_secs(reading_seconds) })
}

const PUTS: Work = Work::Light(Operation::Put, Nodes::Leader);
const READS: Work = Work::Light(Operation::Read, Nodes::Leader);
const HTTP_PUTS: Work = Work::Ordinary(load::Operation::Put, Protocol::Http);
const HTTP_READS: Work = Work::Ordinary(load::Operation::Read, Protocol::Http);

/// The rows of a run without `--only`.
pub(crate) const DEFAULT: [Row; 14] = [
    row("put-1", "puts", PUTS, SMALL, 1),
    row("put-64", "puts", PUTS, SMALL, 64),
    row("put-512", "puts", PUTS, SMALL, 512),
    row("read-1", "linearizable reads", READS, SMALL, 1),
    row("read-64", "linearizable reads", READS, SMALL, 64),
    row("read-512", "linearizable reads", READS, SMALL, 512),
    row("read-spread", "linearizable reads at all nodes", Work::Light(Operation::Read, Nodes::All), SMALL, 512),
    row(
        "read-followers",
        "linearizable reads at followers",
        Work::Light(Operation::Read, Nodes::Followers),
        SMALL,
        512,
    ),
    row("put-4k", "puts", PUTS, LARGE, 256),
    row("real-client", "puts from etcd-client", Work::Ordinary(load::Operation::Put, Protocol::Grpc), SMALL, 64),
    row("tls", "puts with TLS and users", Work::Secure, SMALL, 64),
    row("update", "Kubernetes' updates with a watcher", Work::Light(Operation::Update, Nodes::Leader), OBJECT, 64),
    row("watchers", "events of 1,000 watchers of one prefix", Work::Watchers, SMALL, 0),
    row("memory", "1,000,000 keys", Work::Memory, SMALL, 0),
];

/// The rows that run only if `--only` names them.
pub(crate) const OTHERS: [Row; 18] = [
    row("read-local", "local reads", Work::Light(Operation::LocalRead, Nodes::Leader), SMALL, 64),
    row("http-put-1", "puts over HTTP", HTTP_PUTS, SMALL, 1),
    row("http-put-64", "puts over HTTP", HTTP_PUTS, SMALL, 64),
    row("http-read-1", "linearizable reads over HTTP", HTTP_READS, SMALL, 1),
    row("http-read-64", "linearizable reads over HTTP", HTTP_READS, SMALL, 64),
    row("idle-watchers", "puts beside 10,000 watchers of other keys", Work::IdleWatchers, SMALL, 64),
    row("catch-up", "1,000 quiet watches that resume over 200,000 writes", Work::CatchUp, SMALL, 0),
    row("leases", "renewals of 10,000 leases", Work::Leases, 0, 0),
    row("renewals", "renewals on 100 streams of 100 leases", Work::Renewals, 0, 0),
    row("keys", "listings of 100,000 keys", Work::Ordinary(load::Operation::Keys, Protocol::Grpc), SMALL, 1),
    row("pages", "pages of 500 from 100,000 keys", Work::Pages, OBJECT, 1),
    row("stream", "a stream of 1,000,000 keys", stream(MEMORY_KEYS, 0), SMALL, 0),
    row("stream-slow", "a stream of 1,000,000 keys, read in 10 s", stream(MEMORY_KEYS, 10), SMALL, 0),
    row("stream-1k", "a stream of 100,000 keys", stream(LISTED_KEYS, 0), 1024, 0),
    row("failover", "puts", Work::Failover, SMALL, 0),
    row("disk-1", "puts", Work::Disk, SMALL, 1),
    row("disk-64", "puts", Work::Disk, SMALL, 64),
    row("disk-4k", "puts", Work::Disk, LARGE, 64),
];

/// The numbers that the titles name.
pub(crate) const WATCHERS: usize = 1_000;
pub(crate) const IDLE_WATCHERS: usize = 10_000;
pub(crate) const MISSED_WRITES: u64 = 200_000;
pub(crate) const LEASES: usize = 10_000;
pub(crate) const LISTED_KEYS: u64 = 100_000;
pub(crate) const MEMORY_KEYS: u64 = 1_000_000;

pub(crate) fn all() -> impl Iterator<Item = Row> {
    DEFAULT.into_iter().chain(OTHERS)
}

impl Row {
    /// Whether the row's requests are also measured in an open loop.
    pub(crate) fn has_tail(self) -> bool {
        matches!(self.work, Work::Light(..) | Work::Secure)
    }

    /// Whether the two rows differ at most in the number of clients.
    pub(crate) fn has_requests_of(self, other: Row) -> bool {
        (self.work, self.bytes) == (other.work, other.bytes)
    }

    /// The row's label in the tables. An open loop has a `rate` in place of clients.
    pub(crate) fn describe(self, rate: Option<f64>) -> String {
        let size = match self.bytes {
            0 => String::new(),
            bytes if bytes.is_multiple_of(1024) => format!(", {} KiB", bytes >> 10),
            bytes => format!(", {bytes} B"),
        };
        let pace = match (rate, self.clients) {
            (Some(rate), _) => format!(", {rate:.0} a second"),
            (None, 0) => String::new(),
            (None, 1) => ", 1 client".into(),
            (None, clients) => format!(", {clients} clients"),
        };
        format!("{}{size}{pace}", self.title)
    }
}
