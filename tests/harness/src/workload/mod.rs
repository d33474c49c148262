//! The clients that put load on a cluster while faults disturb it, and record what they see for
//! the [checker](crate::checker).
//!
//! They connect and read the clock through [`host`], so the same clients run against real nodes
//! and in the [simulator](crate::simulator).

pub mod grpc;
pub mod http;
pub mod keys;
pub mod protobuf;
pub mod revisions;

use crate::checker::history::Time;
use crate::random::Random;
use http::Sender;
use parking_lot::Mutex;
use paxos_runtime::host;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Runs a client against real nodes, on the calling thread.
pub fn block_on<T>(client: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a tokio runtime can be created").block_on(client)
}

/// What all clients of a run share.
pub struct Load {
    pub http_addresses: Vec<SocketAddr>,
    /// The nodes that clients ask.
    targets: Mutex<Vec<usize>>,
    pub began: Instant,
    pub seed: u64,
    /// The token of the administrator, if the cluster has users.
    pub token: Option<String>,
    /// The share of requests that use etcd's API where both APIs have the call, in percent.
    pub grpc_percent: u64,
    /// Makes all clients this many times slower.
    pub pause_factor: u32,
    stop: AtomicBool,
    /// The number of operations in the histories of all clients.
    operations: AtomicUsize,
    pub gaps: Gaps,
    /// Descriptions of the invalid answers that clients have received.
    pub invalid_answers: Mutex<Vec<String>>,
}

/// Measures how long no client was answered. Local reads do not count, since a node answers them
/// without a quorum. All times are in microseconds.
#[derive(Default)]
pub struct Gaps(Mutex<GapState>);

#[derive(Default)]
struct GapState {
    latest_answer: Time,
    /// The longest gap since the last call of [`Gaps::take`].
    longest: Time,
}

impl Gaps {
    pub fn record_answer(&self, now: Time) {
        let mut gaps = self.0.lock();
        gaps.longest = gaps.longest.max(now.saturating_sub(gaps.latest_answer));
        gaps.latest_answer = gaps.latest_answer.max(now);
    }

    /// Returns the longest gap between answers since the last call, in microseconds. The time from
    /// the latest answer to `now` also counts as a gap.
    pub fn take(&self, now: Time) -> Time {
        let mut gaps = self.0.lock();
        let longest = gaps.longest.max(now.saturating_sub(gaps.latest_answer));
        gaps.longest = 0;
        longest
    }

    /// The time of the latest answer.
    pub fn latest(&self) -> Time {
        self.0.lock().latest_answer
    }
}

impl Load {
    pub fn new(http_addresses: Vec<SocketAddr>, seed: u64) -> Load {
        let targets = Mutex::new((0..http_addresses.len()).collect());
        Load {
            http_addresses,
            targets,
            began: host::now(),
            seed,
            token: None,
            grpc_percent: 0,
            pause_factor: 1,
            stop: AtomicBool::default(),
            operations: AtomicUsize::default(),
            gaps: Gaps::default(),
            invalid_answers: Mutex::default(),
        }
    }

    /// Returns a sender with the administrator's permissions.
    pub fn sender(&self) -> Sender {
        Sender::with_token(self.token.as_deref())
    }

    /// Changes which nodes clients ask.
    pub fn change_targets(&self, change: impl FnOnce(&mut Vec<usize>)) {
        change(&mut self.targets.lock());
    }

    /// Picks one of the nodes that clients ask, at random.
    pub fn any(&self, random: &mut Random) -> usize {
        *random.pick(&self.targets.lock())
    }

    pub fn now(&self) -> Time {
        (host::now() - self.began).as_micros() as Time
    }

    /// How many operations the clients have recorded so far.
    pub fn operations(&self) -> usize {
        self.operations.load(Ordering::Relaxed)
    }

    pub fn end(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    pub fn report_invalid_answer(&self, what: String) {
        let mut invalid_answers = self.invalid_answers.lock();
        if invalid_answers.len() < 20 {
            invalid_answers.push(what);
        }
    }

    pub fn has_ended(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Waits between two requests of a client: `time`, multiplied by [`Load::pause_factor`].
    async fn think(&self, time: Duration) {
        sleep(time * self.pause_factor).await;
    }
}
