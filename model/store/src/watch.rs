//! Watches. A watch is a [`Cursor`]: keys, and the next revision to show.
//!
//! [`Mvcc::poll`] gives the events that follow a cursor. Nothing is queued for a watcher, so one
//! that does not read costs no memory, and is told if it has missed something. A cursor is valid at
//! every node, and never goes back, although a node's applied state may.

use super::Mvcc;
use super::error::Error;
use super::permission::{Caller, Required};
use super::record::{KeyRange, Position, Record, Revision};

/// What looking at a record costs of a budget, in bytes, whether or not it is shown.
const VISIT_BYTES: usize = 16;

/// How far a watch has come.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Cursor {
    /// The keys that are watched.
    pub keys: KeyRange,
    /// All events below this revision were shown, or were not asked for.
    pub next: Revision,
    /// Whether events have [`Event::previous`]. It is true at first.
    pub wants_previous: bool,
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Event {
    /// The new record. If it does not [exist](Record::exists), the key was deleted.
    pub record: Record,
    /// The record at the revision before. `None` if this write created the key, or if a client has
    /// compacted to the event's revision.
    pub previous: Option<Record>,
}

/// The next events of a watch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Batch {
    /// The events of whole revisions, in order.
    pub events: Vec<Event>,
    /// The cursor after them.
    pub cursor: Cursor,
    /// If the watch is up to date with this state: its revision. With `events`, all up to that
    /// revision is shown. `None` if more events may follow, or if the state is behind the cursor.
    pub progress: Option<Revision>,
    /// Where the last revision goes on, if `events` has only its beginning: see [`Mvcc::next_events_page`].
    #[doc(hidden)]
    pub rest: Option<Position>,
}

impl Mvcc {
    /// The cursor of a new watch from revision `start` on. With 0 or less, it begins after this
    /// state.
    pub fn watch(&self, keys: KeyRange, start: Revision) -> Cursor {
        let next = if start > 0 { start } else { self.revision() + 1 };
        Cursor { keys, next, wants_previous: true }
    }

    /// The events that follow `cursor`, if `caller` may read its keys in this state. The batch ends
    /// with the revision in which it has reached `budget` bytes.
    pub fn poll(&self, caller: &Caller, cursor: &Cursor, budget: usize) -> Result<Batch, Error> {
        self.poll_page(caller, cursor, (budget, usize::MAX))
    }

    /// The same, but with `most` events the batch has a [`Batch::rest`] in place of further ones.
    #[doc(hidden)]
    pub fn poll_page(&self, caller: &Caller, cursor: &Cursor, (budget, most): (usize, usize)) -> Result<Batch, Error> {
        self.check_level()?;
        self.authorize(caller, &Required::Read(cursor.keys.clone()))?;
        if cursor.next < self.compacted() {
            return Err(Error::Compacted(self.compacted()));
        }
        self.check_restored()?;
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        let mut rest = None;
        let mut next = cursor.next.max(self.revision() + 1);
        // Thousands of watches of one key resume at once when a node is lost.
        let first = Position::first_of(cursor.next);
        let keys = &cursor.keys;
        let own = keys.is_one().then(|| self.keyspace.records_of_key_since(&keys.key, first)).flatten();
        let all = own.is_none().then(|| self.keyspace.history.since(first));
        for version in own.into_iter().flatten().chain(all.into_iter().flatten()) {
            let position = &version.position();
            if bytes >= budget && last.is_some_and(|last| last != position.revision) {
                next = position.revision;
                break;
            }
            if events.len() >= most {
                (next, rest) = (position.revision + 1, Some(*position));
                break;
            }
            (last, bytes) = (Some(position.revision), bytes + VISIT_BYTES);
            if let Some(event) = self.event(cursor, *position, &version.record) {
                bytes += event.record.size() + event.previous.as_ref().map_or(0, Record::size);
                events.push(event);
            }
        }
        let progress = (next == self.revision() + 1).then_some(self.revision());
        Ok(Batch { events, cursor: Cursor { next, ..cursor.clone() }, progress, rest })
    }

    /// Replaces the events of a `batch` of this state by those of the next `visits` records of its
    /// [`Batch::rest`]. They may be none.
    #[doc(hidden)]
    pub fn next_events_page(&self, batch: &mut Batch, visits: usize) {
        batch.events.clear();
        let Some(first) = batch.rest else { return };
        let mut records = self.keyspace.history.since(first).take_while(|it| it.position().revision == first.revision);
        let page = records.by_ref().take(visits);
        batch.events.extend(page.filter_map(|it| self.event(&batch.cursor, it.position(), &it.record)));
        batch.rest = records.next().map(|it| it.position());
    }

    fn event(&self, cursor: &Cursor, position: Position, record: &Record) -> Option<Event> {
        if cursor.keys.contains(&record.key) && !self.is_compacted_away(record) {
            let previous = cursor.wants_previous.then(|| self.previous(position, record)).flatten();
            return Some(Event { record: record.clone(), previous });
        }
        None
    }

    /// Whether a client has compacted to a revision that put this record and then deleted its key.
    /// etcd keeps only the deletion.
    fn is_compacted_away(&self, record: &Record) -> bool {
        let revision = record.mod_revision;
        revision == self.keyspace.marks.compacted_by_client
            && record.exists()
            && !self.keyspace.scan(&KeyRange::one(record.key.clone()), revision).any(|last| last.exists())
    }

    fn previous(&self, position: Position, record: &Record) -> Option<Record> {
        let revision = record.mod_revision;
        let has_previous = record.create_revision != revision && revision > self.keyspace.marks.compacted_by_client;
        let until = Position::last_of(revision - 1);
        has_previous.then(|| self.keyspace.earlier(&record.key, position, until, || ())).filter(Record::exists)
    }
}
