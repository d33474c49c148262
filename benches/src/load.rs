//! The load generator, which is the same for each API. Each client sends its next request once the
//! previous one is answered. If a rate is given, the client also waits until the request is due.

use crate::api::{Api, Caller, Operation, callers, name};
use crate::cluster::Cluster;
use crate::meter::{Measured, Meter};
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::Builder;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};

/// The longest time that a request may take.
pub(crate) const REQUEST_TIME: Duration = Duration::from_secs(15);
/// The number of clients that fill a store.
const FILLERS: usize = 8;

/// The load that is put on a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub(crate) api: Api,
    pub(crate) operation: Operation,
    pub(crate) clients: usize,
    /// Requests per second, of all clients together. Without a rate, each client sends its next
    /// request as soon as the previous one is answered.
    pub(crate) rate: Option<f64>,
    /// The number of threads of the generator.
    pub(crate) threads: usize,
    /// The number of gRPC connections of each thread.
    pub(crate) channels: usize,
    /// Each request takes a random key below this one.
    pub(crate) keys: u64,
    /// For updates, the revision at which each key was last written.
    pub(crate) revisions: Arc<[i64]>,
    /// The value that is written.
    pub(crate) val: Arc<str>,
    /// How long the load runs before it is measured.
    pub(crate) warm: Duration,
    /// How long it is measured.
    pub(crate) time: Duration,
}

/// The time in which requests are measured.
#[derive(Clone, Copy, Debug)]
struct Window {
    begin: Instant,
    end: Instant,
}

/// When a client sends its next request, if there is a rate.
#[derive(Clone, Copy, Debug)]
struct Pace {
    due: Instant,
    each: Duration,
}

impl Pace {
    /// Waits until the next request is due, but not beyond `end`. Returns the instant from which to
    /// measure the request's latency. That is normally the end of the wait. If the request is
    /// already overdue, it is the time at which it was due, so the delay caused by a slow earlier
    /// answer counts as latency too.
    async fn next(&mut self, end: Instant) -> Instant {
        let due = self.due;
        self.due += self.each;
        if due <= Instant::now() {
            return due;
        }
        sleep_until(due.min(end).into()).await;
        // A timer of this runtime can be late by a millisecond, which is not the server's fault.
        Instant::now()
    }
}

impl Load {
    /// Puts the load on the leader of `cluster`, and measures it.
    pub(crate) async fn run(&self, cluster: &Cluster) -> Result<Measured> {
        let (ready, mut readies) = mpsc::channel(self.threads);
        let (start, started) = watch::channel(None);
        let (done, mut results) = mpsc::channel(self.threads);
        for number in 0..self.threads {
            let clients = self.clients / self.threads + usize::from(number < self.clients % self.threads);
            let (load, address) = (self.clone(), cluster.address().to_owned());
            let (ready, started, done) = (ready.clone(), started.clone(), done.clone());
            let work = move || {
                let runtime = Builder::new_current_thread().enable_all().build()?;
                runtime.block_on(load.work(number, clients, &address, ready, started))
            };
            thread::spawn(move || done.blocking_send(work()));
        }
        drop((ready, done));
        for _ in 0..self.threads {
            if timeout(REQUEST_TIME, readies.recv()).await.context("connecting takes too long")?.is_none() {
                break;
            }
        }
        let begin = Instant::now() + self.warm;
        let end = begin + self.time;
        let _ = start.send(Some(Window { begin, end }));
        sleep_until(begin.into()).await;
        let meter = Meter::start(cluster)?;
        sleep_until(end.into()).await;
        let mut measured = Measured { seconds: self.time.as_secs_f64(), ..meter.stop(cluster)? };
        for _ in 0..self.threads {
            let result = timeout(REQUEST_TIME, results.recv()).await.context("a request takes too long")?;
            measured.record(&result.ok_or_else(|| anyhow!("a thread of the load panicked"))??)?;
        }
        Ok(measured)
    }

    /// Runs the clients of one thread, and returns their latencies.
    async fn work(
        self,
        number: usize,
        clients: usize,
        address: &str,
        ready: mpsc::Sender<()>,
        mut started: watch::Receiver<Option<Window>>,
    ) -> Result<Vec<Duration>> {
        let callers = callers(self.api, address, clients, self.channels).await?;
        let _ = ready.send(()).await;
        let window = started.wait_for(Option::is_some).await?.ok_or_else(|| anyhow!("there is no window"))?;
        let mut tasks = JoinSet::new();
        for (place, caller) in callers.into_iter().enumerate() {
            tasks.spawn(self.clone().client(caller, place * self.threads + number, window));
        }
        let mut all = Vec::new();
        while let Some(ended) = tasks.join_next().await {
            all.extend(ended??);
        }
        Ok(all)
    }

    /// The pace of one client, if there is a rate. The clients send in turn, at equal distances.
    fn pace(&self, client: usize, window: Window) -> Option<Pace> {
        let each = Duration::from_secs_f64(self.clients as f64 / self.rate?);
        let first = each.mul_f64(client as f64 / self.clients as f64);
        Some(Pace { due: window.begin - self.warm + first, each })
    }

    async fn client(self, mut caller: Caller, number: usize, window: Window) -> Result<Vec<Duration>> {
        let (mut dice, mut pace, mut latencies) = (Dice::of(number as u64), self.pace(number, window), Vec::new());
        // Each client updates keys of its own, so that no comparison fails.
        let mut own: Vec<(u64, i64)> =
            (0..).zip(self.revisions.iter().copied()).skip(number).step_by(self.clients).collect();
        loop {
            let begin = match &mut pace {
                Some(pace) => pace.next(window.end).await,
                None => Instant::now(),
            };
            let sent = if pace.is_some() { Instant::now() } else { begin };
            if sent >= window.end {
                return Ok(latencies);
            }
            match self.operation {
                Operation::Put => caller.put(dice.below(self.keys), &self.val).await?,
                Operation::Read | Operation::LocalRead => {
                    let bytes = caller.read(dice.below(self.keys), self.operation == Operation::LocalRead).await?;
                    ensure!(bytes >= self.val.len(), "an answer of {bytes} bytes is shorter than the value");
                }
                Operation::Update => {
                    let index = dice.below(own.len() as u64) as usize;
                    let (key, revision) = &mut own[index];
                    *revision = caller.update(*key, *revision, &self.val).await?;
                }
                Operation::Keys => {
                    let bytes = caller.keys().await? as u64;
                    ensure!(bytes >= self.keys * name(0).len() as u64, "an answer of {bytes} bytes lacks keys");
                }
            }
            let now = Instant::now();
            // With a rate, an answer after the end counts too, or a stall there would be left out.
            if sent >= window.begin && (now < window.end || pace.is_some()) {
                latencies.push(now - begin);
            }
        }
    }
}

/// Writes `val` to each key numbered below `keys`, with many keys in a request.
pub(crate) async fn fill(cluster: &Cluster, keys: u64, val: &Arc<str>) -> Result<()> {
    let step = Api::of(cluster.system()).bulk(val.len());
    write(cluster, FILLERS, keys, step, val).await.context("filling the store")
}

/// Writes `val` to each key numbered below `keys`, with one put for each, from `clients` clients.
pub(crate) async fn put_each(cluster: &Cluster, clients: usize, keys: u64, val: &Arc<str>) -> Result<()> {
    write(cluster, clients, keys, 1, val).await
}

async fn write(cluster: &Cluster, clients: usize, keys: u64, step: u64, val: &Arc<str>) -> Result<()> {
    let next = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for mut caller in callers(Api::of(cluster.system()), cluster.address(), clients, 4).await? {
        let (next, val) = (next.clone(), val.clone());
        tasks.spawn(async move {
            loop {
                let key = next.fetch_add(step, Ordering::Relaxed);
                if key >= keys {
                    return anyhow::Ok(());
                }
                let written = match step {
                    1 => timeout(REQUEST_TIME, caller.put(key, &val)).await,
                    _ => timeout(REQUEST_TIME, caller.put_all(key..keys.min(key + step), &val)).await,
                };
                written.context("a request takes too long")??;
            }
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    Ok(())
}

/// A value of `bytes` characters. They are chosen so that no API has to escape them.
pub(crate) fn value(bytes: usize) -> Result<Arc<str>> {
    if bytes == 0 {
        bail!("an empty value would delete the key");
    }
    let mut dice = Dice::of(bytes as u64);
    let letter = |_| char::from(b"abcdefghijklmnopqrstuvwxyz012345"[dice.below(32) as usize]);
    Ok((0..bytes).map(letter).collect::<String>().into())
}

/// Pseudo-random numbers, which are the same in every run (xorshift64).
struct Dice(u64);

impl Dice {
    fn of(seed: u64) -> Dice {
        Dice(seed.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 16) % end
    }
}
