//! Keeps several watches on one stream of etcd's API, as its client libraries do, with all options.
//! A second client writes the watched keys, and lists the changes that were answered.

use super::Client;
use crate::simulator::cluster::Member;
use crate::simulator::health::Waited;
use crate::simulator::{journal, rules};
use crate::workload::grpc::{CallStream, TXN, WATCH, prefix_end};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::{Message, message};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::timeout;

const KEYS: u64 = 4;
const WATCHES_MAX: usize = 6;
/// A few values of this size fill one batch of events.
const LARGE_VALUE_BYTES: usize = 12_000;
/// The `watch_id` of a response that concerns all watches of the stream.
const ALL_WATCHES: i64 = -1;

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Change {
    revision: i64,
    key: String,
    is_delete: bool,
}

/// The changes that were answered. Those of writes with an unknown outcome are missing.
type Changes = Mutex<BTreeSet<Change>>;

fn prefix() -> String {
    format!("{FILLER_PREFIX}streamed/")
}

fn key(number: u64) -> String {
    format!("{}{number}", prefix())
}

pub(in crate::simulator) async fn run(mut watcher: Client, writer: Client) {
    let changes = Changes::default();
    let watch = async {
        while !watcher.load.has_ended() {
            watcher.pause(50..300).await;
            // A new connection proves that the member's machine is up.
            watcher.disconnect();
            if let Err(why) = use_stream(&mut watcher, &changes).await {
                journal::violate(rules::WATCH_STREAMS, why);
            }
        }
    };
    tokio::join!(watch, write(writer, &changes));
}

async fn write(mut client: Client, changes: &Changes) {
    while !client.load.has_ended() {
        // After a long pause, no later write can wake a watch that has missed the last one.
        let pause_ms = if client.random.percent(2) { 0..15_000 } else { 0..150 };
        client.pause(pause_ms).await;
        let first = client.random.below(KEYS);
        let keys = (first..=first + client.random.below(3)).map(|number| key(number % KEYS));
        let writes = Vec::from_iter(keys.map(|key| (key, client.random.percent(25))));
        let mut txn = message();
        for (key, is_delete) in &writes {
            let value = "w".repeat(if client.random.percent(20) { LARGE_VALUE_BYTES } else { 1 });
            let named = message().with(1, key);
            txn = txn
                .with(2, if *is_delete { message().with(3, named) } else { message().with(2, named.with(2, value)) });
        }
        let member = client.any_member();
        let Ok(answer) = client.call(member, TXN, txn, Duration::from_secs(1)).await else { continue };
        for ((key, is_delete), response) in writes.into_iter().zip(answer.all(3)) {
            if !is_delete || response.at(3).number(2) > 0 {
                changes.lock().insert(Change { revision: answer.revision(), key, is_delete });
            }
        }
    }
}

#[derive(Debug)]
struct Watch {
    /// `None` for all keys with the prefix.
    key: Option<String>,
    /// The first revision. 0 until the node has said where a watch from the present begins.
    start: i64,
    /// A watch from the present begins after this revision or a later one: the latest that was
    /// answered before its request. It is 0 under `paxos-etcd`, where a member may be behind.
    requested_after: i64,
    shows_puts: bool,
    shows_deletes: bool,
    shows_previous: bool,
    is_created: bool,
    is_cancel_requested: bool,
    is_cancelled: bool,
    /// The node has claimed to have sent all events up to this revision.
    complete_until: i64,
}

impl Watch {
    fn shows(&self, change: &Change) -> bool {
        let is_watched = self.key.as_ref().map_or(change.key.starts_with(&prefix()), |key| *key == change.key);
        is_watched
            && change.revision >= self.start
            && if change.is_delete { self.shows_deletes } else { self.shows_puts }
    }
}

/// What a client has asked for and received on one stream.
struct Stream {
    call: CallStream,
    member: &'static Member,
    watches: BTreeMap<i64, Watch>,
    received: BTreeMap<i64, BTreeSet<Change>>,
    is_open: bool,
}

/// Opens a stream at any member, and uses it for a while.
async fn use_stream(client: &mut Client, changes: &Changes) -> Result<(), String> {
    let member = client.any_member();
    let cluster = client.cluster;
    let ended_before = member.state().ended_processes;
    let Ok(call) = client.open(member, WATCH, progress_request()).await else { return Ok(()) };
    let mut stream = Stream { call, member, watches: BTreeMap::new(), received: BTreeMap::new(), is_open: true };
    for _ in 0..client.random.within(5..40) {
        stream.act(client, changes);
        let pause = Duration::from_millis(*client.random.pick(&[0, 5, 100, 300, 600]));
        timeout(pause, stream.receive_until(|_| false)).await.unwrap_or(Ok(()))?;
        if !stream.is_open || client.load.has_ended() {
            break;
        }
    }
    // From here on the client asks for nothing, so the node must send the events by itself.
    let due = latest_revision(changes);
    let missing = |stream: &Stream| {
        let uncancelled = stream.watches.values().find(|watch| watch.is_cancel_requested && !watch.is_cancelled);
        let uncancelled = uncancelled.map(|watch| format!("{watch:?} is not cancelled"));
        uncancelled.or_else(|| stream.missing(changes, |watch| if watch.is_cancelled { 0 } else { due }))
    };
    if member.state().ended_processes == ended_before {
        match cluster.wait_without_deadline(member, stream.receive_until(|stream| missing(stream).is_none())).await {
            Waited::Answered(result) => result?,
            Waited::MemberIsGone => {}
            Waited::Overdue => return Err(format!("it stays behind: {}", missing(&stream).unwrap_or_default())),
        }
    }
    stream.missing(changes, |watch| watch.complete_until).map_or(Ok(()), Err)
}

fn latest_revision(changes: &Changes) -> i64 {
    changes.lock().last().map_or(1, |change| change.revision)
}

fn progress_request() -> Message {
    message().with(3, message())
}

impl Stream {
    /// Creates a watch, cancels one, or asks for the progress of all.
    fn act(&mut self, client: &mut Client, changes: &Changes) {
        let random = &mut client.random;
        let mut live = Vec::from_iter(self.watches.iter_mut().filter(|(_, watch)| !watch.is_cancel_requested));
        if live.len() == WATCHES_MAX || !live.is_empty() && random.percent(15) {
            let (id, watch) = live.swap_remove(random.below(live.len() as u64) as usize);
            watch.is_cancel_requested = true;
            return self.call.send(message().with(2, message().with_number(1, *id)));
        }
        if live.is_empty() || random.percent(40) {
            let latest = latest_revision(changes);
            let past = (latest - random.below(300) as i64).max(1);
            let (shows_puts, shows_deletes) = *random.pick(&[(true, true), (true, true), (true, false), (false, true)]);
            let watch = Watch {
                key: random.percent(50).then(|| key(random.below(KEYS))),
                start: *random.pick(&[0, 0, past, past, latest + 10]),
                requested_after: 0,
                shows_puts,
                shows_deletes,
                shows_previous: random.percent(50),
                is_created: false,
                is_cancel_requested: false,
                is_cancelled: false,
                complete_until: 0,
            };
            let id = self.watches.len() as i64 + 1;
            let options = message().with_number(4, random.below(2) as i64).with_number(8, random.below(2) as i64);
            self.call.send(message().with(1, create_request(options, id, &watch)));
            self.watches.insert(id, watch);
        }
        if random.percent(40) {
            self.call.send(progress_request());
        }
    }

    /// Handles responses until `is_done`, or until the stream ends.
    async fn receive_until(&mut self, is_done: impl Fn(&Stream) -> bool) -> Result<(), String> {
        while self.is_open && !is_done(self) {
            match self.call.next().await {
                Ok(response) => self.handle(&response).map_err(|why| format!("m{}: {why}", self.member.index))?,
                Err(_) => self.is_open = false,
            }
        }
        Ok(())
    }

    fn handle(&mut self, response: &Message) -> Result<(), String> {
        let id = response.number(2);
        if id == ALL_WATCHES {
            for watch in self.watches.values_mut().filter(|watch| watch.is_created && !watch.is_cancel_requested) {
                watch.complete_until = watch.complete_until.max(response.revision());
            }
            return Ok(());
        }
        let watch = self.watches.get_mut(&id).ok_or(format!("there is no watch {id}"))?;
        let events = response.all(11);
        // The request to cancel a watch is also answered if a compaction has cancelled it before.
        if watch.is_cancelled && response.number(4) == 0 || watch.is_created == (response.number(3) == 1) {
            return Err(format!("{watch:?} gets {response:.300?}"));
        }
        if response.number(4) == 1 {
            let is_compacted = response.number(5) > watch.start;
            if !watch.is_cancel_requested && !is_compacted {
                return Err(format!("{watch:?} is cancelled: {response:?}"));
            }
            watch.is_cancel_requested = true;
            watch.is_cancelled = true;
        } else if !watch.is_created {
            if watch.start == 0 && response.revision() < watch.requested_after {
                return Err(format!("{watch:?} begins in the past, after revision {}", response.revision()));
            }
            watch.is_created = true;
            watch.start = if watch.start == 0 { response.revision() + 1 } else { watch.start };
        } else if events.is_empty() {
            watch.complete_until = watch.complete_until.max(response.revision());
        }
        let received = self.received.entry(id).or_default();
        for event in &events {
            let record = event.at(2);
            let change = Change { revision: record.number(3), key: record.text(1), is_delete: event.number(1) == 1 };
            let is_in_order = change.revision > watch.complete_until
                && received.last().is_none_or(|last| last.revision <= change.revision);
            let has_right_previous = event.all(3).iter().all(|previous| {
                watch.shows_previous && (change.is_delete || previous.number(4) + 1 == record.number(4))
            });
            if !(watch.shows(&change) && is_in_order && has_right_previous && received.insert(change.clone())) {
                return Err(format!("{watch:?} gets {change:?} after {:?}", received.last()));
            }
        }
        if let Some(last) = received.last().filter(|_| !events.is_empty() && response.number(7) == 0) {
            watch.complete_until = last.revision;
        }
        journal::add("events on streams with several watches", events.len() as u64);
        Ok(())
    }

    /// Describes a change that a watch lacks, although its revision is at most `until`.
    fn missing(&self, changes: &Changes, until: impl Fn(&Watch) -> i64) -> Option<String> {
        let changes = changes.lock();
        self.watches.iter().find_map(|(id, watch)| {
            let until = until(watch);
            let is_received = |change: &Change| self.received.get(id).is_some_and(|all| all.contains(change));
            let mut due = changes.iter().filter(|change| change.revision <= until && watch.shows(change));
            let lacking = due.find(|change| !is_received(change))?;
            Some(format!("{watch:?} at m{} lacks {lacking:?}", self.member.index))
        })
    }
}

/// Completes `options` to the request that creates `watch`.
fn create_request(options: Message, id: i64, watch: &Watch) -> Message {
    let request = match &watch.key {
        Some(key) => options.with(1, key),
        None => options.with(1, prefix()).with(2, prefix_end(&prefix())),
    };
    let request = request.with_number(3, watch.start).with_number(6, watch.shows_previous.into()).with_number(7, id);
    let filters = [(0, watch.shows_puts), (1, watch.shows_deletes)].into_iter().filter(|(_, is_shown)| !is_shown);
    filters.fold(request, |request, (filter, _)| request.with_number(5, filter))
}
