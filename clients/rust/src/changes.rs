//! Watches keys from a revision on: a stream that resumes by itself.
//!
//! Each line from a node has whole revisions and the revision that follows them. The cursor moves
//! only with a complete line, so a stream that breaks anywhere is resumed at any node without a
//! gap or a repetition.

use crate::answer::{self, Failure};
use crate::nodes::{Opened, RESPONSE_MAX};
use crate::records::{HistoryError, Keys, Record};
use crate::store::{Error, PAUSE, Store};
use serde_json::Value;
use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read};
use std::thread;
use std::time::Duration;

/// How long a node may be silent before the watch moves on. An idle one sends a line every 2 s.
const SILENCE_MAX: Duration = Duration::from_secs(6);

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// Whether the key was deleted. Then `record` has only the key, `ver` and `mod_revision`.
    pub deleted: bool,
    /// The new record.
    pub record: Record,
    /// The record before, if the key existed and the watch asked for it.
    pub previous: Option<Record>,
}

impl Event {
    fn of(body: &Value) -> Option<Event> {
        let deleted = body["type"].as_str()? == "delete";
        Some(Event { deleted, record: Record::of(body)?, previous: Record::of(&body["previous"]) })
    }
}

/// All events of one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The revision.
    pub revision: i64,
    /// Its events among the watched keys.
    pub events: Vec<Event>,
}

type Lines = BufReader<Box<dyn Read + Send>>;

/// The next line, if it is complete and JSON.
fn line(lines: &mut Lines) -> Option<Value> {
    let mut line = Vec::new();
    lines.take(RESPONSE_MAX).read_until(b'\n', &mut line).ok()?;
    serde_json::from_slice(line.strip_suffix(b"\n")?).ok()
}

/// What a node answers first: a line and the stream that follows it, or an error.
struct Begun {
    first: Value,
    lines: Option<Lines>,
    cluster: Option<String>,
}

impl Begun {
    fn of(opened: Opened) -> Result<Begun, Failure> {
        let (body, cluster) = match opened {
            Opened::Stream(body, cluster) => (body, cluster),
            Opened::Error(first) => return Ok(Begun { first, lines: None, cluster: None }),
        };
        let mut lines: Lines = BufReader::new(Box::new(body));
        let first = line(&mut lines).unwrap_or_default();
        if !first["next"].is_i64() && first["code"] != "compacted" {
            return Err(Failure::Refused(answer::own_error(&first).unwrap_or("the answer is no watch").into()));
        }
        Ok(Begun { first, lines: Some(lines), cluster })
    }
}

/// Every change of some keys, in order and once each.
///
/// If its node fails or is silent for 6 s, the watch goes on at another one. As an iterator it
/// waits for as long as no node answers, and ends after its first error.
pub struct Changes {
    store: Store,
    /// The request, without its revision.
    path: String,
    /// All changes below this revision were received. 0 until a node has named the present one.
    next: i64,
    received: VecDeque<Change>,
    lines: Option<Lines>,
    /// The ID of the cluster, once a node has told it.
    cluster: Option<String>,
    /// The pause before the next connection. It grows until a stream has worked.
    pause: Duration,
    has_ended: bool,
}

impl Changes {
    /// The revision from which another watch would go on where this one is.
    pub fn next_revision(&self) -> i64 {
        self.received.front().map_or(self.next, |change| change.revision)
    }

    /// Waits some seconds at most for the next change. After [`Error::NotDone`] no node answers,
    /// and the next call tries again.
    pub fn poll(&mut self) -> Result<Option<Change>, HistoryError> {
        if self.received.is_empty() {
            match self.lines.as_mut().map(line) {
                None => {
                    thread::park_timeout(self.pause);
                    self.pause = (2 * self.pause).min(PAUSE.1);
                    self.connect()?;
                }
                Some(line) => {
                    let line = line.unwrap_or_default();
                    if self.receive(&line).is_some() {
                        self.pause = PAUSE.0;
                    } else {
                        // If an error ends the stream for good, the next node says so, too.
                        self.lines = None;
                        HistoryError::check(&line)?;
                        self.store.client.move_on();
                    }
                }
            }
        }
        Ok(self.received.pop_front())
    }

    fn connect(&mut self) -> Result<(), HistoryError> {
        let path = format!("{}&revision={}", self.path, self.next);
        let Begun { first, lines, cluster } = self.store.client.open(&path, SILENCE_MAX, &["compacted"], Begun::of)?;
        HistoryError::check(&first)?;
        if self.cluster.is_some() && cluster.is_some() && self.cluster != cluster {
            return Err(HistoryError::Restored);
        }
        self.cluster = cluster.or(self.cluster.take());
        self.lines = self.receive(&first).and(lines);
        Ok(())
    }

    /// Takes the events of a line, and moves the cursor. Changes nothing if it is no such line.
    fn receive(&mut self, line: &Value) -> Option<()> {
        let next = line["next"].as_i64()?;
        let events: Vec<_> = line["events"].as_array().into_iter().flatten().map(Event::of).collect::<Option<_>>()?;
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
    /// Watches the keys with this prefix, from `revision` on. With 0 it shows the changes after
    /// this call. Fails if no node answers now.
    pub fn watch_prefix(&self, prefix: impl AsRef<[u8]>, revision: i64) -> Result<Changes, HistoryError> {
        self.watch_keys(&Keys::prefix(prefix), revision, false)
    }

    /// Like [`Store::watch_prefix`], for any keys. With `previous`, each event also has the record
    /// that it replaces.
    pub fn watch_keys(&self, keys: &Keys, revision: i64, previous: bool) -> Result<Changes, HistoryError> {
        let mut changes = Changes {
            store: self.clone(),
            path: format!("{}&previous={previous}", keys.path("/watch")),
            next: revision.max(0),
            received: VecDeque::new(),
            lines: None,
            cluster: None,
            pause: PAUSE.0,
            has_ended: false,
        };
        changes.connect()?;
        Ok(changes)
    }
}
