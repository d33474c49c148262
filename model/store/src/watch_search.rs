//! Finds the records of the history that a poll of a watch must examine, in the cheapest way:
//!
//! - It scans the history while that yields many events, or if few records remain.
//! - It follows the links between the records of each watched key, if there are few of them.
//! - Otherwise it asks the [`HistoryIndex`](super::history_index::HistoryIndex).
//!
//! All three ways give the same events. Thousands of watches resume at once when a node fails, so
//! the cost of one must not grow with the writes to other keys.

use super::history::RecordVersion;
use super::history_index::{Lookup, RECORDS_PER_SEGMENT};
use super::keyspace::Keyspace;
use super::record::Position;
use super::watch::Cursor;

/// The number of records that a scan examines in about the time of one lookup in the index. A scan
/// ends once fewer than one in this many records are selected.
const SCANNED_RECORDS_PER_LOOKUP: usize = 32;

/// A record that a poll must examine.
pub(super) struct Candidate<'a> {
    pub(super) version: &'a RecordVersion,
    /// The result of [`Cursor::selects`].
    pub(super) is_selected: bool,
    /// The work of this step of the search, as a number of scanned records.
    pub(super) cost: usize,
}

/// Returns records from the revision of `cursor` on, in order. They include all that `cursor`
/// selects, and enough others that the caller can stop after a bounded amount of work. `look_up`
/// asks the index about the records after a position.
pub(super) fn candidates<'a>(
    keyspace: &'a Keyspace,
    cursor: &'a Cursor,
    mut look_up: impl FnMut(Position) -> Lookup,
) -> impl Iterator<Item = Candidate<'a>> {
    let history = &keyspace.history;
    let follow_links = move |first| keyspace.records_of_keys_since(&cursor.keys, first);
    let first = Position::first_in_revision(cursor.next);
    let of_one_key = cursor.keys.is_one().then(|| follow_links(first)).flatten();
    // The records to return next are those in `linked` or `indexed`, and then those of `scan`.
    let mut scan = of_one_key.is_none().then(|| history.iter_from(first));
    let mut linked = of_one_key.unwrap_or_default().into_iter();
    let mut indexed = Vec::new().into_iter();
    // The scan continues while it has credit, and after that, as far as `scan_until`.
    let mut credit = SCANNED_RECORDS_PER_LOOKUP;
    let mut scan_until = first;
    let mut has_begun_lookups = false;
    std::iter::from_fn(move || {
        // An index of a newer state may list a record that is missing here. The scan is then at its
        // end, too.
        if let Some(version) = linked.next().or_else(|| indexed.next().and_then(|it| history.get(it)).map(|it| &**it)) {
            return Some(Candidate { version, is_selected: cursor.selects(&version.record), cost: 1 });
        }
        let version = scan.as_mut()?.next()?;
        let position = version.position();
        let mut candidate = Candidate { version, is_selected: cursor.selects(&version.record), cost: 1 };
        if credit > 0 {
            credit = credit - 1 + if candidate.is_selected { SCANNED_RECORDS_PER_LOOKUP } else { 0 };
            return Some(candidate);
        }
        if position < scan_until {
            return Some(candidate);
        }
        let is_first_lookup = !std::mem::replace(&mut has_begun_lookups, true);
        // A watch that is nearly up to date does not wait for the index, which others may be using.
        let is_near_end = is_first_lookup && history.iter_from(position).nth(RECORDS_PER_SEGMENT).is_none();
        let may_follow_links = is_first_lookup && !is_near_end && !cursor.keys.is_one();
        if let Some(mut records) = may_follow_links.then(|| follow_links(position)).flatten() {
            records.retain(|later| later.position() > position);
            linked = records.into_iter();
            scan = None;
            return Some(candidate);
        }
        match if is_near_end { Lookup::scan_all(keyspace) } else { look_up(position) } {
            Lookup::Found { positions, end, indexed_records } => {
                indexed = positions.into_iter();
                scan = Some(history.iter_from(end));
                candidate.cost = SCANNED_RECORDS_PER_LOOKUP + indexed_records;
            }
            Lookup::ScanUntil(end) => scan_until = end,
        }
        Some(candidate)
    })
}
