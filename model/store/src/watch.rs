//! Watches. The whole state of a watch is a [`Cursor`]: a key range, and the next revision to
//! deliver.
//!
//! [`Mvcc::poll`] returns the events that follow a cursor. Nothing is queued, so a watcher that
//! does not read costs no memory. It gets an error if it has missed events. A cursor is valid at
//! every node. It never moves backwards, although a node's applied state may.

use super::Mvcc;
use super::error::Error;
use super::history_index::Lookup;
use super::permission::{Caller, Required};
use super::record::{KeyRange, Position, Record, Revision};
use super::watch_search::{Candidate, candidates};

/// The number of bytes by which each examined record reduces the `budget` of [`Mvcc::poll`],
/// whether or not the record yields an event.
const POLL_COST_BYTES_PER_RECORD: usize = 16;

/// The position of a watch in the history.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Cursor {
    /// The keys that are watched.
    pub keys: KeyRange,
    /// The next revision to deliver. Earlier events were delivered or were not asked for.
    pub next: Revision,
    /// Whether events include [`Event::previous`]. The default is true.
    pub wants_previous: bool,
    /// Whether puts are events. The default is true.
    pub wants_puts: bool,
    /// Whether deletions are events. The default is true.
    pub wants_deletions: bool,
    /// The compaction that had happened when the watch began. The watch sees nothing that this
    /// one has removed. It may still get the events that later ones remove.
    pub(super) compacted: Revision,
}

/// What decides where a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WatchStart {
    /// The first revision that the client asks for, or 0 for "from now".
    pub requested: Revision,
    /// The node's revision when it read the request, unless the node had yet to catch up.
    pub at_request: Option<Revision>,
    /// The revision that the leader has reported since the request, if the node has asked.
    pub of_leader: Option<Revision>,
    /// The node's revision when a read barrier passed that began after the request.
    pub at_barrier: Revision,
}

impl WatchStart {
    /// The revision at which the watch is created. A watch "from now" begins after it.
    ///
    /// etcd creates a watch at once, so its clients write without waiting for the response. The
    /// watch must show those writes, however long its barrier takes. And a lagging node may have
    /// applied much later writes when the barrier passes.
    pub fn created(self) -> Revision {
        let confirmed = self.at_barrier.min(self.of_leader.unwrap_or(Revision::MAX));
        if self.requested > 0 { confirmed } else { self.at_request.unwrap_or(confirmed) }
    }
}

impl Cursor {
    /// Whether `record` has a key and a type that the watch wants.
    pub(super) fn selects(&self, record: &Record) -> bool {
        let wants_type = if record.exists() { self.wants_puts } else { self.wants_deletions };
        wants_type && self.keys.contains(&record.key)
    }
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Event {
    /// The new record. If it does not [exist](Record::exists), the key was deleted.
    pub record: Record,
    /// The key's record at the previous revision. `None` if this write created the key, or if a
    /// client has compacted to the event's revision.
    pub previous: Option<Record>,
}

/// The next events of a watch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Batch {
    /// The events of complete revisions, in order.
    pub events: Vec<Event>,
    /// The cursor for the next poll.
    pub cursor: Cursor,
    /// The store's current revision, if the watch has caught up with the store after this batch.
    /// `None` if more events may follow, or if the store has not yet reached the cursor's revision.
    pub progress: Option<Revision>,
    /// Where to continue if the batch ends in the middle of a revision: the position of that
    /// revision's next record. [`Mvcc::next_events_page`] fetches the remaining events.
    pub rest: Option<Position>,
}

impl Mvcc {
    /// Returns the cursor of a new watch that begins at revision `start`. If `start` is 0 or less,
    /// the watch begins after the current revision.
    pub fn watch(&self, keys: KeyRange, start: Revision) -> Cursor {
        let next = if start > 0 { start } else { self.revision() + 1 };
        let compacted = self.compacted();
        Cursor { keys, next, wants_previous: true, wants_puts: true, wants_deletions: true, compacted }
    }

    /// Like [`Mvcc::watch`], in a state that has passed the barrier of `start`. A watch that asked
    /// only for revisions that the node had yet to apply is older than any compaction of them.
    pub fn watch_from(&self, keys: KeyRange, start: WatchStart) -> Cursor {
        let next = if start.requested > 0 { start.requested } else { start.created() + 1 };
        let cursor = self.watch(keys, next);
        let may_be_past = start.requested > 0 && start.at_request.is_none_or(|revision| next <= revision);
        if may_be_past { cursor } else { Cursor { compacted: Revision::MIN, ..cursor } }
    }

    /// Fails unless `caller` may watch the keys of `cursor` in this state.
    pub fn authorize_watch(&self, caller: &Caller, cursor: &Cursor) -> Result<(), Error> {
        self.require_revisions()?;
        self.authorize(caller, &Required::Read(cursor.keys.clone()))
    }

    /// Returns the events that follow `cursor`, after checking that `caller` may read the watched
    /// keys in this state. Once the batch has reached `budget` bytes, it ends after the revision
    /// that is being read, so no revision is split.
    pub fn poll(&self, caller: &Caller, cursor: &Cursor, budget: usize) -> Result<Batch, Error> {
        self.poll_with_event_limit(caller, cursor, budget, usize::MAX)
    }

    /// Like [`Mvcc::poll`], but stops after `events_max` events, even within a revision.
    /// [`Batch::rest`] then says where to continue.
    pub fn poll_with_event_limit(
        &self,
        caller: &Caller,
        cursor: &Cursor,
        budget: usize,
        events_max: usize,
    ) -> Result<Batch, Error> {
        self.authorize_watch(caller, cursor)?;
        self.read_events(cursor, budget, events_max, |_| Lookup::scan_all(&self.keyspace))
    }

    /// Like [`Mvcc::poll_with_event_limit`] for a caller that is authorized. Skips records with the
    /// help of `look_up`: see [`candidates`].
    pub(super) fn read_events(
        &self,
        cursor: &Cursor,
        budget: usize,
        events_max: usize,
        look_up: impl FnMut(Position) -> Lookup,
    ) -> Result<Batch, Error> {
        if cursor.next < self.compacted() {
            return Err(Error::Compacted(self.compacted()));
        }
        self.check_no_unfinished_restore()?;
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        let mut rest = None;
        let mut next = cursor.next.max(self.revision() + 1);
        for Candidate { version, is_selected, cost } in candidates(&self.keyspace, cursor, look_up) {
            let position = &version.position();
            if bytes >= budget && last.is_some_and(|last| last != position.revision) {
                next = position.revision;
                break;
            }
            if events.len() >= events_max {
                next = position.revision + 1;
                rest = Some(*position);
                break;
            }
            last = Some(position.revision);
            bytes += cost * POLL_COST_BYTES_PER_RECORD;
            if is_selected && let Some(event) = self.event_for_record(cursor, *position, &version.record) {
                bytes += event.record.size() + event.previous.as_ref().map_or(0, Record::size);
                events.push(event);
            }
        }
        let progress = (next == self.revision() + 1).then_some(self.revision());
        Ok(Batch { events, cursor: Cursor { next, ..cursor.clone() }, progress, rest })
    }

    /// Replaces the events in `batch` with the next events of a revision that did not fit into one
    /// batch. Starts at [`Batch::rest`], and `visits` limits the number of records examined. The
    /// result may be empty if none of these records is watched. `batch` must come from this same
    /// store.
    pub fn next_events_page(&self, batch: &mut Batch, visits: usize) {
        batch.events.clear();
        let Some(first) = batch.rest else { return };
        let mut records =
            self.keyspace.history.iter_from(first).take_while(|version| version.position().revision == first.revision);
        let page = records.by_ref().take(visits).filter(|version| batch.cursor.selects(&version.record));
        batch.events.extend(
            page.filter_map(|version| self.event_for_record(&batch.cursor, version.position(), &version.record)),
        );
        batch.rest = records.next().map(|version| version.position());
    }

    /// Returns the event for a `record` that `cursor` selects, unless a compaction hides it.
    fn event_for_record(&self, cursor: &Cursor, position: Position, record: &Record) -> Option<Event> {
        if self.is_hidden_by_compaction(record) {
            return None;
        }
        let previous = cursor.wants_previous.then(|| self.previous_record(position, record)).flatten();
        Some(Event { record: record.clone(), previous })
    }

    /// Whether a watch must skip this record because of a compaction. That is so if a client has
    /// compacted to the record's revision, and the key was deleted later in that same revision.
    /// etcd keeps only the deletion in this case.
    fn is_hidden_by_compaction(&self, record: &Record) -> bool {
        let revision = record.mod_revision;
        revision == self.keyspace.counters.compacted_by_client
            && record.exists()
            && !self.keyspace.scan_at_revision(&KeyRange::one(record.key.clone()), revision).any(|last| last.exists())
    }

    fn previous_record(&self, position: Position, record: &Record) -> Option<Record> {
        let revision = record.mod_revision;
        let has_previous = record.create_revision != revision && revision > self.keyspace.counters.compacted_by_client;
        let until = Position::last_in_revision(revision - 1);
        has_previous
            .then(|| self.keyspace.older_record_at_position(&record.key, position, until, || ()))
            .filter(Record::exists)
    }
}
