//! Watchers that verify what they get: each revision of the store exactly once and in order, or no
//! event at all if they watch keys that nobody writes.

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
/// The number of puts in a burst of [`fan_out`], and the number of clients that send them.
const BURST: u64 = 500;
const WRITERS: usize = 16;
/// The longest time until all watches are created, or until all events have arrived.
const CATCH_UP_TIME: Duration = Duration::from_secs(120);

/// What a group of watchers watches.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Interest {
    /// All keys. Their values have `bytes` bytes.
    Prefix { bytes: usize, prev_kv: bool },
    /// Single keys and prefixes, half of each, that sort between the keys that are written.
    OtherKeys,
}

impl Interest {
    /// The request of watcher `number`.
    fn request(self, number: usize, watch_id: i64) -> Create {
        let (key, range_end, prev_kv) = match self {
            Interest::Prefix { prev_kv, .. } => (PREFIX.into(), PREFIX_END.into(), prev_kv),
            Interest::OtherKeys if number.is_multiple_of(2) => (name(number as u64) + "/", String::new(), false),
            Interest::OtherKeys => (name(number as u64) + "/", name(number as u64) + "0", false),
        };
        Create { key, range_end, prev_kv, watch_id }
    }
}

/// The events that have arrived at all watchers together.
#[derive(Default)]
struct Tally {
    events: AtomicU64,
    /// `reached` is notified once there are this many events.
    awaited: AtomicU64,
    reached: Notify,
}

/// Running watchers. They end when this is dropped. Each write must change one key meanwhile.
pub(crate) struct Watchers {
    /// The number of events that each revision causes.
    events_each: u64,
    /// The revision of the store when the watches were created.
    began: i64,
    client: KvClient,
    tally: Arc<Tally>,
    streams: JoinSet<Result<()>>,
}

impl Watchers {
    /// Creates `count` watches at the leader, and waits until all are confirmed.
    pub(crate) async fn start(cluster: &Cluster, interest: Interest, count: usize) -> Result<Watchers> {
        let mut client = connect(cluster.has_tls(), cluster.address()).await?.kv_client();
        let began = current_revision(&mut client).await?;
        let (tally, mut streams) = (Arc::<Tally>::default(), JoinSet::new());
        let each = count.div_ceil(STREAMS);
        for first in (0..count).step_by(each) {
            let watches = each.min(count - first);
            // The ID 0 would let the server choose.
            let requests = (first..first + watches).zip(1..).map(|(number, id)| interest.request(number, id));
            let opened = timeout(CATCH_UP_TIME, WatchStream::open(cluster, requests.collect()));
            let answers = opened.await.context("creating watches takes too long")??;
            streams.spawn(verify(answers, interest, vec![began; watches], tally.clone()));
        }
        let events_each = if matches!(interest, Interest::OtherKeys) { 0 } else { count as u64 };
        Ok(Watchers { events_each, began, client, tally, streams })
    }

    /// Waits until each watcher has every event so far, and returns the number of all events. Fails
    /// if a watcher has got a wrong event, or has ended.
    pub(crate) async fn caught_up(&mut self) -> Result<u64> {
        let awaited = self.events_each * u64::try_from(current_revision(&mut self.client).await? - self.began)?;
        self.tally.awaited.store(awaited, SeqCst);
        let arrived = async {
            while self.tally.events.load(SeqCst) < awaited {
                self.tally.reached.notified().await;
            }
        };
        tokio::select! {
            biased;
            Some(ended) = self.streams.join_next() => ended?.and_then(|()| bail!("a stream of watches has ended")),
            arrived = timeout(CATCH_UP_TIME, arrived) => {
                let events = self.tally.events.load(SeqCst);
                arrived.with_context(|| format!("only {events} of {awaited} events arrived"))?;
                Ok(awaited)
            }
        }
    }
}

async fn current_revision(client: &mut KvClient) -> Result<i64> {
    revision(timeout(REQUEST_TIME, client.get(PREFIX, None)).await.context("a request takes too long")??.header())
}

/// Reads a stream until something is wrong. `seen` has the last revision of each of its watches.
async fn verify(mut answers: WatchStream, interest: Interest, mut seen: Vec<i64>, tally: Arc<Tally>) -> Result<()> {
    loop {
        let answer = answers.next().await?;
        for event in &answer.events {
            let Interest::Prefix { bytes, prev_kv } = interest else { bail!("an event of a key that nobody wrote") };
            let index = usize::try_from(answer.watch_id - 1).ok();
            let last = index.and_then(|index| seen.get_mut(index)).context("an event of an unknown watch")?;
            let [entry, previous] = records(event)?;
            let entry = entry.context("an event without a key")?;
            ensure!(entry.mod_revision == *last + 1, "revision {} follows {last} in a watch", entry.mod_revision);
            ensure!(entry.value_bytes == bytes, "an event with a wrong value");
            let previous = previous.map(|previous| previous.value_bytes);
            ensure!(previous == prev_kv.then_some(bytes), "an event with a wrong prev_kv");
            *last += 1;
        }
        let events = answer.events.len() as u64;
        let before = tally.events.fetch_add(events, SeqCst);
        if (before + 1..=before + events).contains(&tally.awaited.load(SeqCst)) {
            tally.reached.notify_one();
        }
    }
}

/// Measures the events that `count` watchers of one prefix get, for at least `time`. The puts come
/// in bursts, and a burst ends when every watcher has all its events, so no backlog is left out.
pub(crate) async fn fan_out(cluster: &Cluster, count: usize, val: &Arc<str>, time: Duration) -> Result<Measured> {
    let mut watchers = Watchers::start(cluster, Interest::Prefix { bytes: val.len(), prev_kv: false }, count).await?;
    put_each(cluster, WRITERS, BURST / 10, val).await?;
    let warm = watchers.caught_up().await?;
    let (meter, begin) = (Meter::start(cluster)?, Instant::now());
    loop {
        put_each(cluster, WRITERS, BURST, val).await?;
        let count = watchers.caught_up().await? - warm;
        if begin.elapsed() >= time {
            return Ok(Measured { count, ..meter.stop(cluster)? });
        }
    }
}
