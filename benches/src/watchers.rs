//! Watchers that verify the events they receive. A watcher of the written keys must see each
//! revision exactly once and in order. A watcher of other keys must see no event at all.

use crate::api::{PREFIX, PREFIX_END, connect, name, revision};
use crate::cluster::Cluster;
use crate::light::watch::{Create, WatchStream, records};
use crate::load::{REQUEST_TIME, put_each};
use crate::meter::{Measured, Meter};
use anyhow::{Context, Result, bail, ensure};
use etcd_client::KvClient;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The watchers share this many streams, each on a connection of its own. etcd's Go client also
/// puts many watches on one stream.
const STREAMS: usize = 10;
/// The number of puts in a burst of [`fan_out`].
const BURST: u64 = 500;
/// The number of clients that send a burst.
const WRITERS: usize = 16;
/// The timeout for creating all watches, and for the arrival of all events.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);

/// What a group of watchers watches.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Interest {
    /// All keys that the benchmark writes. `bytes` is the expected size of each value.
    Prefix { bytes: usize, prev_kv: bool },
    /// Keys that are never written, but sort between the written ones. Half of the watchers watch a
    /// single key, and half watch a prefix.
    OtherKeys,
}

impl Interest {
    /// Builds the request that creates the watch of watcher `number`.
    fn request(self, number: usize, watch_id: i64) -> Create {
        let (key, range_end, prev_kv) = match self {
            Interest::Prefix { prev_kv, .. } => (PREFIX.into(), PREFIX_END.into(), prev_kv),
            Interest::OtherKeys if number.is_multiple_of(2) => (name(number as u64) + "/", String::new(), false),
            Interest::OtherKeys => (name(number as u64) + "/", name(number as u64) + "0", false),
        };
        Create { key, range_end, start_revision: 0, prev_kv, watch_id }
    }
}

/// Counts the events that all watchers together have received.
#[derive(Default)]
struct EventCounter {
    events: AtomicU64,
    /// `reached` is notified once there are this many events.
    awaited: AtomicU64,
    reached: Notify,
}

/// A group of running watchers, which stop when this value is dropped. While they run, each write
/// to the store must change exactly one key.
pub(crate) struct Watchers {
    /// The number of events that each revision causes.
    events_per_revision: u64,
    /// The revision of the store when the watches were created.
    start_revision: i64,
    client: KvClient,
    counter: Arc<EventCounter>,
    streams: JoinSet<Result<()>>,
}

impl Watchers {
    /// Creates `count` watches at the leader, and waits until all are confirmed.
    pub(crate) async fn start(cluster: &Cluster, interest: Interest, count: usize) -> Result<Watchers> {
        let mut client = connect(cluster.has_tls(), cluster.address()).await?.kv_client();
        let start_revision = current_revision(&mut client).await?;
        let counter = Arc::<EventCounter>::default();
        let mut streams = JoinSet::new();
        let watches_per_stream = count.div_ceil(STREAMS);
        for first in (0..count).step_by(watches_per_stream) {
            let watches = watches_per_stream.min(count - first);
            // Watch IDs start at 1, because 0 would let the server choose the ID.
            let requests = (first..first + watches).zip(1..).map(|(number, id)| interest.request(number, id));
            let opened = timeout(CATCH_UP_TIMEOUT, WatchStream::open(cluster, requests.collect()));
            let answers = opened.await.context("timed out creating the watches")??;
            streams.spawn(verify(answers, interest, vec![start_revision; watches], counter.clone()));
        }
        let events_per_revision = if matches!(interest, Interest::OtherKeys) { 0 } else { count as u64 };
        Ok(Watchers { events_per_revision, start_revision, client, counter, streams })
    }

    /// Waits until every watcher has received all events up to the current revision, and returns
    /// the total number of events. Fails if a watcher has received a wrong event, or has ended.
    pub(crate) async fn caught_up(&mut self) -> Result<u64> {
        let awaited =
            self.events_per_revision * u64::try_from(current_revision(&mut self.client).await? - self.start_revision)?;
        self.counter.awaited.store(awaited, SeqCst);
        let arrived = async {
            while self.counter.events.load(SeqCst) < awaited {
                self.counter.reached.notified().await;
            }
        };
        tokio::select! {
            biased;
            Some(ended) = self.streams.join_next() => ended?.and_then(|()| bail!("a watch stream ended unexpectedly")),
            arrived = timeout(CATCH_UP_TIMEOUT, arrived) => {
                let events = self.counter.events.load(SeqCst);
                arrived.with_context(|| format!("only {events} of {awaited} events arrived"))?;
                Ok(awaited)
            }
        }
    }
}

async fn current_revision(client: &mut KvClient) -> Result<i64> {
    revision(timeout(REQUEST_TIME, client.get(PREFIX, None)).await.context("a request timed out")??.header())
}

/// Checks the events of a stream, and returns only on an error. `seen` holds the last revision that
/// each watch of the stream has received.
async fn verify(
    mut answers: WatchStream,
    interest: Interest,
    mut seen: Vec<i64>,
    counter: Arc<EventCounter>,
) -> Result<()> {
    loop {
        let answer = answers.next().await?;
        for event in &answer.events {
            let Interest::Prefix { bytes, prev_kv } = interest else {
                bail!("received an event for a key that was never written")
            };
            let index = usize::try_from(answer.watch_id - 1).ok();
            let last = index.and_then(|index| seen.get_mut(index)).context("received an event for an unknown watch")?;
            let decoded = records(event)?;
            let entry = decoded.current.context("received an event without a key")?;
            ensure!(entry.mod_revision == *last + 1, "revision {} follows {last} in a watch", entry.mod_revision);
            ensure!(entry.value_bytes == bytes, "received an event whose value has the wrong size");
            let previous = decoded.previous.map(|previous| previous.value_bytes);
            ensure!(previous == prev_kv.then_some(bytes), "received an event with a wrong prev_kv");
            *last += 1;
        }
        let events = answer.events.len() as u64;
        let before = counter.events.fetch_add(events, SeqCst);
        if (before + 1..=before + events).contains(&counter.awaited.load(SeqCst)) {
            counter.reached.notify_one();
        }
    }
}

/// Measures the delivery of events to `count` watchers of one prefix, for at least `time`. The puts
/// are sent in bursts. A burst ends only when every watcher has received all its events, so the
/// measurement includes any backlog.
pub(crate) async fn fan_out(cluster: &Cluster, count: usize, val: &Arc<str>, time: Duration) -> Result<Measured> {
    let mut watchers = Watchers::start(cluster, Interest::Prefix { bytes: val.len(), prev_kv: false }, count).await?;
    put_each(cluster, WRITERS, BURST / 10, val).await?;
    let warm_up_events = watchers.caught_up().await?;
    let meter = Meter::start(cluster)?;
    let begin = Instant::now();
    loop {
        put_each(cluster, WRITERS, BURST, val).await?;
        let count = watchers.caught_up().await? - warm_up_events;
        if begin.elapsed() >= time {
            return Ok(Measured { count, ..meter.stop(cluster)? });
        }
    }
}

/// Measures how `count` watches catch up over the whole history, as after the restart of a member.
/// Each watches a prefix of its own, whose only event comes after all other writes.
pub(crate) async fn catch_up(cluster: &Cluster, count: usize) -> Result<Measured> {
    let mut client = connect(cluster.has_tls(), cluster.address()).await?.kv_client();
    let mut watches = Vec::new();
    let mut revisions = Vec::new();
    // Watch IDs start at 1, because 0 would let the server choose the ID.
    for watch_id in 1..=count as i64 {
        let key = format!("quiet/{watch_id}/");
        let put = timeout(REQUEST_TIME, client.put(format!("{key}new"), "x", None));
        revisions.push(revision(put.await.context("a request timed out")??.header())?);
        watches.push(Create {
            key,
            range_end: format!("quiet/{watch_id}0"),
            start_revision: 1,
            prev_kv: false,
            watch_id,
        });
    }
    let meter = Meter::start(cluster)?;
    let resumed = async {
        let mut streams = Vec::new();
        while !watches.is_empty() {
            let of_stream = watches.split_off(watches.len().saturating_sub(count.div_ceil(STREAMS)));
            streams.push((of_stream.len(), WatchStream::request(cluster, of_stream).await?));
        }
        for (missing, answers) in &mut streams {
            while *missing > 0 {
                let answer = answers.next().await?;
                for event in &answer.events {
                    let found = records(event)?.current.context("received an event without a key")?.mod_revision;
                    let wanted = usize::try_from(answer.watch_id - 1).ok().and_then(|index| revisions.get_mut(index));
                    ensure!(wanted.map(std::mem::take) == Some(found), "received a wrong or repeated event");
                    *missing -= 1;
                }
            }
        }
        Ok(Measured { count: count as u64, ..meter.stop(cluster)? })
    };
    timeout(CATCH_UP_TIMEOUT, resumed).await.context("timed out waiting for the watches to catch up")?
}
