//! Generates load with ordinary clients: the crate `etcd-client`, or a client of our HTTP API. Each
//! client sends its next request once the previous one is answered. These clients also fill the
//! store before a measurement.

use crate::api::{Caller, Protocol, callers, name, values_per_request};
use crate::cluster::Cluster;
use crate::meter::{Measured, Meter};
use anyhow::{Context, Result, ensure};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout, timeout_at};

/// The timeout of a request.
pub(crate) const REQUEST_TIME: Duration = Duration::from_secs(15);
/// The number of clients that fill a store.
const FILLERS: usize = 8;

/// The time interval in which requests are measured.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    begin: Instant,
    pub(crate) end: Instant,
}

impl Window {
    /// Returns a window that begins after the warm-up time `warm`, and lasts for `time`.
    pub(crate) fn after(warm: Duration, time: Duration) -> Window {
        let begin = Instant::now() + warm;
        Window { begin, end: begin + time }
    }

    pub(crate) fn contains(self, instant: Instant) -> bool {
        (self.begin..self.end).contains(&instant)
    }

    /// Measures the CPU time in this window, and adds the latencies that `load` returns.
    pub(crate) async fn measure(
        self,
        cluster: &Cluster,
        load: impl Future<Output = Result<Vec<Duration>>>,
    ) -> Result<Measured> {
        let metered = async {
            sleep_until(self.begin.into()).await;
            let meter = Meter::start(cluster)?;
            sleep_until(self.end.into()).await;
            meter.stop(cluster)
        };
        let (mut measured, latencies) = tokio::try_join!(metered, load)?;
        measured.record(&latencies)?;
        Ok(Measured { seconds: (self.end - self.begin).as_secs_f64(), ..measured })
    }

    /// Returns the latencies of all `clients`. Fails if they run long after the end of this window.
    pub(crate) async fn collect(self, mut clients: JoinSet<Result<Vec<Duration>>>) -> Result<Vec<Duration>> {
        let deadline = (self.end + REQUEST_TIME).into();
        let mut all = Vec::new();
        while let Some(ended) = timeout_at(deadline, clients.join_next()).await.context("a request timed out")? {
            all.push(ended??);
        }
        Ok(all.concat())
    }
}

/// What each request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Writes a random key.
    Put,
    /// Reads a random key, linearizably.
    Read,
    /// Lists all keys, linearizably and without their values.
    Keys,
}

/// A load of ordinary clients.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub(crate) protocol: Protocol,
    pub(crate) operation: Operation,
    pub(crate) clients: usize,
    /// The number of keys in the store.
    pub(crate) keys: u64,
    /// The value that every key has.
    pub(crate) val: Arc<str>,
}

impl Load {
    /// Puts the load on the leader of `cluster` until `window` ends, and measures it.
    pub(crate) async fn run(self, cluster: &Cluster, window: Window) -> Result<Measured> {
        let mut tasks = JoinSet::new();
        for (number, caller) in
            (0..).zip(callers(self.protocol, cluster.has_tls(), cluster.address(), self.clients).await?)
        {
            tasks.spawn(self.clone().client(caller, Rng::from_seed(number), window));
        }
        window.measure(cluster, window.collect(tasks)).await
    }

    async fn client(self, mut caller: Caller, mut rng: Rng, window: Window) -> Result<Vec<Duration>> {
        let mut sent = Instant::now();
        let mut latencies = Vec::new();
        while sent < window.end {
            match self.operation {
                Operation::Put => caller.put(rng.below(self.keys), &self.val).await?,
                Operation::Read => {
                    let bytes = caller.read(rng.below(self.keys)).await?;
                    ensure!(bytes >= self.val.len(), "an answer of {bytes} bytes is shorter than the value");
                }
                Operation::Keys => {
                    let bytes = caller.keys().await? as u64;
                    ensure!(
                        bytes >= self.keys * name(0).len() as u64,
                        "a listing of {bytes} bytes is too short to contain all keys"
                    );
                }
            }
            let now = Instant::now();
            if window.contains(now) {
                latencies.push(now - sent);
            }
            sent = now;
        }
        Ok(latencies)
    }
}

/// Writes `val` to each key numbered below `keys`, with many keys in a request.
pub(crate) async fn fill(cluster: &Cluster, keys: u64, val: &Arc<str>) -> Result<()> {
    let keys_per_request = values_per_request(val.len());
    write(cluster, FILLERS, keys, keys_per_request, val).await.context("filling the store")
}

/// Writes `val` to each key numbered below `keys`, with one put per key. `clients` clients share
/// the work.
pub(crate) async fn put_each(cluster: &Cluster, clients: usize, keys: u64, val: &Arc<str>) -> Result<()> {
    write(cluster, clients, keys, 1, val).await
}

async fn write(cluster: &Cluster, clients: usize, keys: u64, keys_per_request: u64, val: &Arc<str>) -> Result<()> {
    let next = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for mut caller in callers(Protocol::Grpc, cluster.has_tls(), cluster.address(), clients).await? {
        let next = next.clone();
        let val = val.clone();
        tasks.spawn(async move {
            loop {
                let key = next.fetch_add(keys_per_request, Ordering::Relaxed);
                if key >= keys {
                    return anyhow::Ok(());
                }
                let written = match keys_per_request {
                    1 => timeout(REQUEST_TIME, caller.put(key, &val)).await,
                    _ => timeout(REQUEST_TIME, caller.put_all(key..keys.min(key + keys_per_request), &val)).await,
                };
                written.context("a request timed out")??;
            }
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    Ok(())
}

/// Returns a pseudo-random value of `bytes` characters, none of which needs escaping in any API.
pub(crate) fn value(bytes: usize) -> Arc<str> {
    let mut rng = Rng::from_seed(bytes as u64);
    let letter = |_| char::from(b"abcdefghijklmnopqrstuvwxyz012345"[rng.below(32) as usize]);
    (0..bytes).map(letter).collect::<String>().into()
}

/// A pseudo-random number generator. The same seed gives the same numbers in every run.
pub(crate) struct Rng(SmallRng);

impl Rng {
    pub(crate) fn from_seed(seed: u64) -> Rng {
        Rng(SmallRng::seed_from_u64(seed))
    }

    /// Returns the next pseudo-random number in `0..end`.
    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.0.random_range(0..end)
    }
}
