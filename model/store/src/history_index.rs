//! An index of the history by key, which the watches of a node share while they catch up.
//!
//! The history is ordered by revision, so each watch that resumes from an old revision would have
//! to read all later records. [`HistoryIndex`] divides the history into *segments* of consecutive
//! records, and sorts each by key when a watch first needs it. Every watch then finds its records
//! in that segment by a binary search.
//!
//! The index is a cache, and no part of the replicated state. It may be dropped at any time. It
//! holds no values, so it does not keep compacted ones in memory.
//!
//! # Invariants
//!
//! - Segments do not overlap, and a segment lists every record between its bounds.
//! - The index serves all states of one log, older and newer ones alike, because the records of a
//!   revision do not change until it is compacted.

use super::Bytes;
use super::history::History;
use super::keyspace::Keyspace;
use super::record::Position;
use super::watch::Cursor;
use std::collections::BTreeMap;

/// The number of records in a segment. Only a segment that closes the gap between two others has
/// fewer. Sorting this many takes about a millisecond.
pub(super) const RECORDS_PER_SEGMENT: usize = 4096;

/// The segments of the history that watches have needed so far.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct HistoryIndex {
    /// The key is the position of the segment's first record.
    segments: BTreeMap<Position, Segment>,
}

/// The keys and positions of consecutive records. Both lists are sorted by key. They are separate,
/// so that a watch that wants only deletions does not read the puts.
#[derive(Debug, PartialEq, Eq)]
struct Segment {
    /// The position of the first record after the segment.
    end: Position,
    puts: Box<[(Bytes, Position)]>,
    deletions: Box<[(Bytes, Position)]>,
}

/// What the index knows about the records that follow a position.
pub(super) enum Lookup {
    Found {
        /// The later positions of the segment that the watch selects, in order.
        positions: Vec<Position>,
        /// The position of the first record after the segment.
        end: Position,
        /// The number of records that this lookup has added to the index.
        indexed_records: usize,
    },
    /// The records up to this position are too few for a segment, and must be scanned.
    ScanUntil(Position),
}

impl Lookup {
    /// Tells the caller to scan the rest of the history.
    pub(super) fn scan_all(keyspace: &Keyspace) -> Lookup {
        Lookup::ScanUntil(Position::last_in_revision(keyspace.counters.revision))
    }
}

impl Segment {
    fn new(history: &History, first: Position, end: Position) -> Segment {
        let mut puts = Vec::new();
        let mut deletions = Vec::new();
        for version in history.iter_from(first).take_while(|version| version.position() < end) {
            let entries = if version.record.exists() { &mut puts } else { &mut deletions };
            entries.push((version.record.key.clone(), version.position()));
        }
        for entries in [&mut puts, &mut deletions] {
            entries.sort_unstable_by(|(key, _), (other, _)| key.cmp(other));
        }
        Segment { end, puts: puts.into(), deletions: deletions.into() }
    }

    /// Returns the positions after `after` that `cursor` selects, in order.
    fn positions_after(&self, cursor: &Cursor, after: Position) -> Vec<Position> {
        let mut positions = Vec::new();
        for (is_wanted, entries) in [(cursor.wants_puts, &self.puts), (cursor.wants_deletions, &self.deletions)] {
            if is_wanted {
                let first = entries.partition_point(|(key, _)| *key < cursor.keys.key);
                let watched = entries[first..].iter().take_while(|(key, _)| cursor.keys.contains(key));
                positions.extend(watched.map(|(_, position)| *position).filter(|position| *position > after));
            }
        }
        positions.sort_unstable();
        positions
    }
}

impl HistoryIndex {
    /// Finds the records that `cursor` selects among those that follow the record at `position` in
    /// its segment. Builds that segment if necessary. A segment of a newer state may list positions
    /// that `keyspace` does not have yet.
    pub(super) fn look_up(&mut self, keyspace: &Keyspace, cursor: &Cursor, position: Position) -> Lookup {
        while let Some(oldest) = self.segments.first_entry()
            && oldest.get().end.revision < keyspace.counters.compacted
        {
            oldest.remove();
        }
        let previous = self.segments.range(..=position).next_back().map(|(_, segment)| segment);
        if let Some(segment) = previous.filter(|segment| position < segment.end) {
            let positions = segment.positions_after(cursor, position);
            return Lookup::Found { positions, end: segment.end, indexed_records: 0 };
        }
        let Some(after_full_segment) = keyspace.history.iter_from(position).nth(RECORDS_PER_SEGMENT) else {
            return Lookup::scan_all(keyspace);
        };
        let full_end = after_full_segment.position();
        let end = self.segments.range(position..full_end).next().map_or(full_end, |(first, _)| *first);
        // If any short segment were allowed, watches that each start a little earlier than the last
        // would cut the history into as many segments as there are watches.
        if end < full_end && previous.is_none_or(|previous| previous.end < position) {
            return Lookup::ScanUntil(end);
        }
        let segment = Segment::new(&keyspace.history, position, end);
        let positions = segment.positions_after(cursor, position);
        let indexed_records = segment.puts.len() + segment.deletions.len();
        self.segments.insert(position, segment);
        Lookup::Found { positions, end, indexed_records }
    }
}
