//! Watches keys from a given revision, over a stream that reconnects automatically.
//!
//! Each line of the stream contains the events of complete revisions, and the next revision to
//! expect. The client advances its position only after it has read a complete line. So a broken
//! stream can resume at any node without missing or repeating an event.

use crate::answer::{self, Failure};
use crate::nodes::{OpenedStream, RESPONSE_MAX};
use crate::records::{HistoryError, Keys, Record};
use crate::store::{Error, RETRY_PAUSE_MAX, RETRY_PAUSE_MIN, Store};
use serde_json::Value;
use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read};
use std::thread;
use std::time::Duration;

/// How long a stream may be silent before the watch switches to another node. A node sends a line
/// every 2 s even if there are no events.
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(6);

/// A put or a deletion of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// Whether the key was deleted. If so, `record` has only the key, `ver` and `mod_revision`.
    pub deleted: bool,
    /// The new record.
    pub record: Record,
    /// The key's previous record, if the key existed and the watch asked for previous records.
    pub previous: Option<Record>,
}

impl Event {
    fn from_json(body: &Value) -> Option<Event> {
        let deleted = body["type"].as_str()? == "delete";
        Some(Event { deleted, record: Record::from_json(body)?, previous: Record::from_json(&body["previous"]) })
    }
}

/// All events of one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The revision at which the events happened.
    pub revision: i64,
    /// The events of this revision that concern the watched keys.
    pub events: Vec<Event>,
}

type Lines = BufReader<Box<dyn Read + Send>>;

/// Reads the next line. Returns `None` if the read fails, or the line is incomplete or is not JSON.
fn read_line(lines: &mut Lines) -> Option<Value> {
    let mut line = Vec::new();
    lines.take(RESPONSE_MAX).read_until(b'\n', &mut line).ok()?;
    serde_json::from_slice(line.strip_suffix(b"\n")?).ok()
}

/// The start of a node's response to a watch request.
struct WatchStart {
    /// The first line of the stream, or the body of an error response.
    first: Value,
    /// The rest of the stream. `None` after an error response.
    lines: Option<Lines>,
    cluster: Option<String>,
}

impl WatchStart {
    fn read(opened: OpenedStream) -> Result<WatchStart, Failure> {
        let (body, cluster) = match opened {
            OpenedStream::Stream { body, cluster } => (body, cluster),
            OpenedStream::Error(first) => return Ok(WatchStart { first, lines: None, cluster: None }),
        };
        let mut lines: Lines = BufReader::new(Box::new(body));
        let first = read_line(&mut lines).unwrap_or_default();
        if !first["next"].is_i64() && first["code"] != "compacted" {
            return Err(Failure::Refused(
                answer::own_error(&first).unwrap_or("the response is not a watch stream").into(),
            ));
        }
        Ok(WatchStart { first, lines: Some(lines), cluster })
    }
}

/// A watch that yields every change to a set of keys, in order and exactly once.
///
/// If the node fails or is silent for 6 s, the watch continues at another node. The iterator keeps
/// retrying while no node answers, and ends after it has yielded an error.
pub struct Changes {
    store: Store,
    /// The path of the watch request, without the `revision` parameter.
    path: String,
    /// The next revision to receive; all earlier changes have been received. A watch that starts at
    /// the current revision has 0 here until a node reports that revision.
    next: i64,
    /// The changes that have been received, but not yet returned to the caller.
    received: VecDeque<Change>,
    lines: Option<Lines>,
    /// The cluster's ID, once a node has reported it.
    cluster: Option<String>,
    /// The pause before the next connection attempt. It doubles with each attempt, and is reset
    /// when a stream delivers a line after its first.
    pause: Duration,
    has_ended: bool,
}

impl Changes {
    /// Returns the revision at which a new watch must start to continue where this one is.
    pub fn next_revision(&self) -> i64 {
        self.received.front().map_or(self.next, |change| change.revision)
    }

    /// Returns the next change, or `None` if none arrives within a few seconds. [`Error::NotDone`]
    /// means that no node answered; the next call tries again.
    pub fn poll(&mut self) -> Result<Option<Change>, HistoryError> {
        if self.received.is_empty() {
            match self.lines.as_mut().map(read_line) {
                None => {
                    thread::park_timeout(self.pause);
                    self.pause = (2 * self.pause).min(RETRY_PAUSE_MAX);
                    self.connect()?;
                }
                Some(line) => {
                    let line = line.unwrap_or_default();
                    if self.receive(&line).is_some() {
                        self.pause = RETRY_PAUSE_MIN;
                    } else {
                        // The stream has ended. Except for a compaction, its error can be ignored:
                        // if the error is permanent, the next node returns it too.
                        self.lines = None;
                        HistoryError::check(&line)?;
                        self.store.client.switch_to_next_node();
                    }
                }
            }
        }
        Ok(self.received.pop_front())
    }

    /// Opens a new stream from the next expected revision. Fails if that revision is compacted, or
    /// if the cluster's ID has changed.
    fn connect(&mut self) -> Result<(), HistoryError> {
        let path = format!("{}&revision={}", self.path, self.next);
        let WatchStart { first, lines, cluster } =
            self.store.client.open(&path, STREAM_IDLE_TIMEOUT, &["compacted"], WatchStart::read)?;
        HistoryError::check(&first)?;
        if self.cluster.is_some() && cluster.is_some() && self.cluster != cluster {
            return Err(HistoryError::Restored);
        }
        self.cluster = cluster.or(self.cluster.take());
        self.lines = self.receive(&first).and(lines);
        Ok(())
    }

    /// Queues the events of `line`, and advances the next expected revision. Returns `None`, and
    /// changes nothing, if `line` is not a valid line of a watch stream.
    fn receive(&mut self, line: &Value) -> Option<()> {
        let next = line["next"].as_i64()?;
        let events: Vec<_> =
            line["events"].as_array().into_iter().flatten().map(Event::from_json).collect::<Option<_>>()?;
        for event in events {
            let revision = event.record.mod_revision;
            match self.received.back_mut() {
                Some(change) if change.revision == revision => change.events.push(event),
                _ => self.received.push_back(Change { revision, events: vec![event] }),
            }
        }
        self.next = self.next.max(next);
        Some(())
    }
}

impl Iterator for Changes {
    type Item = Result<Change, HistoryError>;

    fn next(&mut self) -> Option<Result<Change, HistoryError>> {
        while !self.has_ended {
            match self.poll() {
                Ok(Some(change)) => return Some(Ok(change)),
                Ok(None) | Err(HistoryError::Failed(Error::NotDone(_))) => {}
                Err(error) => {
                    self.has_ended = true;
                    return Some(Err(error));
                }
            }
        }
        None
    }
}

impl Store {
    /// Watches the keys with this prefix, starting at `revision`. With revision 0, the watch yields
    /// the changes made after this call. Fails if no node answers.
    pub fn watch_prefix(&self, prefix: impl AsRef<[u8]>, revision: i64) -> Result<Changes, HistoryError> {
        self.watch_keys(&Keys::prefix(prefix), revision, false)
    }

    /// Like [`Store::watch_prefix`], but for any key or range. If `previous` is set, each event
    /// also includes the key's previous record.
    pub fn watch_keys(&self, keys: &Keys, revision: i64, previous: bool) -> Result<Changes, HistoryError> {
        let mut changes = Changes {
            store: self.clone(),
            path: format!("{}&previous={previous}", keys.path("/watch")),
            next: revision.max(0),
            received: VecDeque::new(),
            lines: None,
            cluster: None,
            pause: RETRY_PAUSE_MIN,
            has_ended: false,
        };
        changes.connect()?;
        Ok(changes)
    }
}
