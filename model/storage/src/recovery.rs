//! Decides which journal records are valid after a restart, and distinguishes a torn write from
//! damage (R. Alagappan and others, *Protocol-Aware Recovery for Consensus-Based Storage*, FAST
//! 2018).
//!
//! A record is written only after the one before is synced. So a crash leaves whole records, and
//! then at most one *torn* record: each of its sectors has the new content or the old one, and both
//! are intact. The commit of a torn record had not returned, so the record is dropped.
//!
//! A crash never makes a sector unreadable. Recovery ignores such a sector only if the record after
//! the whole ones has a sector with intact older content. That proves that this record was never
//! synced, and that no later one was begun. An unreadable sector directly after the last whole
//! record is damage.
//!
//! Two failures are not detected: a disk that returns intact older content in place of the last
//! records and, in formats before [`Format::Checksummed`], a disk that returns zeros for them.

use crate::delta::Delta;
use crate::sector::{Header, Sectors};
use crate::{Format, Start, Stored};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::durable::Durable;
use std::sync::Arc;

/// The content of a sector, classified relative to the journal's start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SectorContent<'a> {
    /// A part of a record that is not yet in the database.
    Part(Header, &'a [u8]),
    /// A part of a record that is already in the database, or an erased sector.
    Older,
    /// Zeros, in a format in which they mean "never written".
    Zeros,
    Unreadable,
}

/// The result of reading a journal file.
pub struct Scan<'a> {
    start: Start,
    /// The content of each sector, in ring order from the start.
    pub(crate) contents: Vec<SectorContent<'a>>,
    /// The whole records, in order.
    pub records: Vec<Vec<u8>>,
    /// The number of sectors that the whole records occupy.
    pub(crate) end: usize,
}

impl<'a> Scan<'a> {
    /// Finds the whole records in `file`, and checks the sector after them. Nothing more can be
    /// checked while another process may be appending. An error describes the damage.
    pub fn of(file: &'a [u8], sectors: Sectors, start: Start, format: Format) -> Result<Scan<'a>, String> {
        let length = start.sectors.saturating_mul(sectors.bytes);
        // A ring's file may be longer than the ring, if its growth was interrupted.
        if file.len() < length || file.len() > length && format == Format::Linear {
            return Err(format!("it has {} bytes, but should have {length}", file.len()));
        }
        if start.sector >= start.sectors {
            return Err(format!("it has no sector {}", start.sector));
        }
        let mut scan = Scan { start, contents: Vec::new(), records: Vec::new(), end: 0 };
        for at in (0..start.sectors).map(|offset| start.index(offset)) {
            let sector = &file[at * sectors.bytes..][..sectors.bytes];
            scan.contents.push(match sectors.read(at, sector) {
                Some((Header { base, .. }, _)) if base > start.base => {
                    return Err(format!(
                        "it continues commit {base}, but the last commit of the database is {}",
                        start.base
                    ));
                }
                Some((header, _)) if header.base < start.base || header.record < start.record => SectorContent::Older,
                Some((header, payload)) => SectorContent::Part(header, payload),
                None if format < Format::Checksummed && sector.iter().all(|byte| *byte == 0) => SectorContent::Zeros,
                None => SectorContent::Unreadable,
            });
        }
        while let Some(parts) = scan.next_whole_record() {
            scan.end += parts.len();
            scan.records.push(parts.concat());
        }
        match scan.contents.get(scan.end) {
            Some(SectorContent::Unreadable) => return Err(scan.unreadable(0)),
            Some(SectorContent::Part(header, _)) => scan.check_is_next(0, *header)?,
            Some(SectorContent::Older | SectorContent::Zeros) | None => {}
        }
        Ok(scan)
    }

    /// Checks the sectors after the whole records. Fails unless a crash explains their content, or
    /// no record needs them.
    pub fn check_remaining_sectors(&self) -> Result<(), String> {
        let rest = &self.contents[self.end..];
        for (offset, content) in rest.iter().enumerate() {
            if let SectorContent::Part(header, _) = content {
                self.check_is_next(offset, *header)?;
            }
        }
        let Some(SectorContent::Part(first, _)) = rest.first() else { return Ok(()) };
        let mut torn_record = rest.iter().take(first.sectors as usize);
        if torn_record.clone().any(|content| matches!(content, SectorContent::Older | SectorContent::Zeros)) {
            return Ok(());
        }
        Err(self.unreadable(torn_record.position(|content| *content == SectorContent::Unreadable).unwrap_or_default()))
    }

    /// Returns the number of the record that follows the whole ones.
    pub(crate) fn next_record_number(&self) -> u32 {
        self.start.record.saturating_add(self.records.len() as u32)
    }

    fn next_whole_record(&self) -> Option<Vec<&'a [u8]>> {
        let SectorContent::Part(first, _) = self.contents.get(self.end)? else { return None };
        let part = |index: u32| match self.contents.get(self.end + index as usize)? {
            SectorContent::Part(header, payload)
                if *header == Header { record: self.next_record_number(), index, ..*first } =>
            {
                Some(*payload)
            }
            _ => None,
        };
        (0..first.sectors).map(part).collect()
    }

    /// Fails unless `header`, `offset` sectors after the whole records, belongs to the next record.
    fn check_is_next(&self, offset: usize, header: Header) -> Result<(), String> {
        let at = self.start.index(self.end + offset);
        let number = self.next_record_number();
        if (header.record, header.index as usize) != (number, offset) {
            return Err(format!("sector {at} belongs to record {}, and record {number} is not whole", header.record));
        }
        Ok(())
    }

    fn unreadable(&self, offset: usize) -> String {
        let at = self.start.index(self.end + offset);
        let number = self.next_record_number();
        format!(
            "the checksum of sector {at} does not match, so record {number} is not whole and may have been committed"
        )
    }
}

/// Applies the journal's `records` to `stored`, the state in the database. An error describes the
/// damage.
pub fn replay<S: StateMachine>(
    stored: Option<Stored<S>>,
    records: &[Vec<u8>],
    decode: impl Fn(&[u8]) -> Result<Delta<S>, String>,
) -> Result<Option<Stored<S>>, String> {
    if records.is_empty() {
        return Ok(stored);
    }
    let mut value = Arc::unwrap_or_clone(stored.unwrap_or_default());
    for (number, record) in records.iter().enumerate() {
        decode(record).map_err(|why| format!("record {number}: {why}"))?.apply(&mut value);
    }
    check_value(&value)?;
    Ok(Some(Arc::new(value)))
}

/// Fails if the durable state `value` is inconsistent, so that no replica can have saved it.
pub fn check_value<S: StateMachine>(value: &Durable<S>) -> Result<(), String> {
    let applied = value.snapshot.applied;
    let decided = value.decided;
    let first = value.first();
    if applied > decided || first > applied {
        return Err(format!(
            "its snapshot is of slot {applied}, which is outside the decided log: the log begins at {first}, and \
             the first undecided slot is {decided}"
        ));
    }
    // The slots and the log's keys are both sorted, so compare them pairwise instead of looking up
    // each slot.
    let hole = (first..decided).zip(value.log.keys().map(Some).chain(std::iter::repeat(None)));
    let hole = hole.into_iter().find(|(slot, found)| *found != Some(slot)).map(|(slot, _)| slot);
    let invalid_vote = value.accepted.keys().find(|slot| **slot < decided || !value.log.contains_key(*slot));
    if let Some(slot) = hole.or(invalid_vote.copied()) {
        return Err(format!(
            "slot {slot} lacks its entry, or is decided but still has a vote (the first undecided slot is {decided})"
        ));
    }
    match &value.arriving {
        Some(arriving) if arriving.executor.applied <= decided => Err(format!(
            "a snapshot of slot {} arrives, although {decided} slots are already decided",
            arriving.executor.applied
        )),
        _ => Ok(()),
    }
}
