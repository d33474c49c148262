//! A lightweight gRPC client for generating load. The client shares the CPUs with the servers, and
//! a client library would use about as much CPU time per request as the servers do. So this client
//! writes HTTP/2 frames itself.
//!
//! In a closed loop, each answer triggers the next request. In an open loop, requests follow a
//! schedule, and a latency counts from the scheduled time, even if the request was sent later.

mod channel;
mod hpack;
mod requests;
mod schedule;
pub(crate) mod watch;

use crate::cluster::Cluster;
use crate::http::{Stream, dial};
use crate::load::{REQUEST_TIME, Window};
use crate::meter::Measured;
use anyhow::{Context, Result, ensure};
use channel::Channel;
use requests::{Call, Requests};
use schedule::Schedule;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Builder;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout_at;

/// The number of connections that the clients share. It is rounded up so that all target nodes get
/// equally many.
pub(crate) const CONNECTIONS: usize = 8;
const READ_BYTES: usize = 64 << 10;

/// What each request does with a random key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Put,
    /// Reads the key, linearizably.
    Read,
    /// Reads the key from the node's own state, without a quorum.
    LocalRead,
    /// Writes the key as Kubernetes does: only if it still has the revision that the client knows.
    Update,
}

/// A load of the light client.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub(crate) operation: Operation,
    /// The nodes that get the requests.
    pub(crate) addresses: Vec<String>,
    /// The token of a user, if the cluster has users.
    pub(crate) token: Option<String>,
    /// The maximum number of requests in flight.
    pub(crate) clients: usize,
    /// The rate of an open loop, in requests per second. `None` selects a closed loop.
    pub(crate) rate: Option<f64>,
    /// The number of keys in the store.
    pub(crate) keys: u64,
    /// For updates, the revision at which each key was last written.
    pub(crate) revisions: Arc<[i64]>,
    /// The value that every key has.
    pub(crate) val: Arc<str>,
}

impl Load {
    /// Puts the load on `cluster` until `window` ends, and measures it.
    pub(crate) async fn run(self, cluster: &Cluster, window: Window) -> Result<Measured> {
        let tls = cluster.has_tls();
        // The client has a thread of its own, so that a watcher's work does not count as latency.
        let thread = spawn_blocking(move || {
            Builder::new_current_thread().enable_all().build()?.block_on(self.drive(tls, window))
        });
        window.measure(cluster, async { thread.await? }).await
    }

    /// Runs all connections, and returns their latencies.
    async fn drive(self, tls: bool, window: Window) -> Result<Vec<Duration>> {
        let count = CONNECTIONS.next_multiple_of(self.addresses.len()).min(self.clients);
        let mut sockets = Vec::new();
        for address in self.addresses.iter().cycle().take(count) {
            let dialed = timeout_at((window.end + REQUEST_TIME).into(), dial(address, tls, Some(b"h2")));
            sockets.push(dialed.await.context("timed out connecting to a node")??);
        }
        let start = Instant::now();
        let mut tasks = JoinSet::new();
        for (number, socket) in sockets.into_iter().enumerate() {
            // The connections take turns, so that their requests together are evenly spaced.
            let gaps = |gaps: usize, rate: f64| Duration::from_secs_f64(gaps as f64 / rate);
            let schedule = self.rate.map(|rate| Schedule::new(start + gaps(number, rate), gaps(count, rate)));
            let connection = Connection {
                socket,
                channel: Channel::new(self.operation.path(), tls, self.token.as_deref()),
                requests: Requests::new(&self, number, count),
                clients: self.clients / count + usize::from(number < self.clients % count),
                schedule: schedule.transpose()?,
            };
            tasks.spawn(connection.run(window));
        }
        window.collect(tasks).await
    }
}

struct Connection {
    socket: Box<dyn Stream>,
    channel: Channel<Call>,
    requests: Requests,
    /// The maximum number of requests in flight.
    clients: usize,
    schedule: Option<Schedule>,
}

impl Connection {
    /// Sends all requests that are due before the end of `window`, and waits for their answers.
    /// Returns the latencies of the requests that fall within `window`.
    async fn run(mut self, window: Window) -> Result<Vec<Duration>> {
        let mut input = Vec::new();
        let mut latencies = Vec::new();
        let mut now = Instant::now();
        loop {
            while self.has_capacity() && self.due(now) <= now && self.due(now) < window.end {
                let due = self.schedule.as_mut().map_or(now, Schedule::advance);
                self.requests.send(&mut self.channel, due)?;
            }
            if !self.channel.output.is_empty() {
                self.socket.write_all(&self.channel.output).await?;
                self.socket.flush().await?;
                self.channel.output.clear();
            }
            let has_more = self.due(now) < window.end;
            if !has_more && self.channel.open_calls() == 0 {
                return Ok(latencies);
            }
            input.reserve(READ_BYTES);
            let schedule = self.schedule.as_ref().filter(|_| has_more && self.has_capacity());
            tokio::select! {
                biased;
                read = self.socket.read_buf(&mut input) => ensure!(read? > 0, "the server closed the connection"),
                Some(waited) = async { Some(schedule?.wait().await) } => waited?,
            }
            now = Instant::now();
            self.channel.receive(&mut input, |call, answer| {
                // An open loop also counts answers that arrive after the window. Otherwise a stall
                // at the end of the window would be missed.
                if window.contains(if self.schedule.is_some() { call.due } else { now }) {
                    latencies.push(now - call.due);
                }
                self.requests.check(&call, answer)
            })?;
        }
    }

    fn has_capacity(&self) -> bool {
        self.channel.open_calls() < self.clients && self.channel.may_call()
    }

    /// Returns when the next request is due. In a closed loop, that is always `now`.
    fn due(&self, now: Instant) -> Instant {
        self.schedule.as_ref().map_or(now, |schedule| schedule.due)
    }
}
