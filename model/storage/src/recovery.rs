//! Decides which journal records are valid after a restart, and distinguishes a torn write from
//! damage (R. Alagappan and others, *Protocol-Aware Recovery for Consensus-Based Storage*, FAST
//! 2018).
//!
//! A record is written only after the one before is synced. So a crash leaves whole records, and
//! then at most one *torn* record: each of its sectors has either the new or the old content, with
//! a valid checksum. The commit of a torn record had not returned, so the record is dropped.
//!
//! A crash never makes a sector unreadable, so an unreadable sector might have held a committed
//! record. Recovery ignores it only if the first record after the whole ones has a sector that
//! still holds intact older content. That content proves that the record was never synced, and that
//! no later record was begun. An unreadable sector directly after the last whole record counts as
//! damage.
//!
//! One failure is not detected: a disk that returns intact older content in place of the last
//! records.

use crate::delta::Delta;
use crate::sector::{SectorCodec, SectorHeader};
use crate::{Start, Stored};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::durable::Durable;
use std::sync::Arc;

/// What a journal sector holds, and whether the database already has it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SectorContent<'a> {
    /// A part of a record that is not yet in the database.
    Part(SectorHeader, &'a [u8]),
    /// A part of a record that is already in the database, or an erased sector.
    Older,
    Unreadable,
}

/// What a scan of the journal file has found: the complete records, and the content of each sector.
pub struct JournalScan<'a> {
    start: Start,
    /// The content of each sector, in ring order from the start.
    pub(crate) contents: Vec<SectorContent<'a>>,
    /// The completely written records that are not yet in the database, in order.
    pub records: Vec<Vec<u8>>,
    /// The number of sectors that the whole records occupy.
    pub(crate) end: usize,
}

impl<'a> JournalScan<'a> {
    /// Finds the completely written records in `file`, and checks the first sector after them. This
    /// is safe while another process is appending, unlike [`JournalScan::check_remaining_sectors`].
    /// An error describes the damage.
    pub fn from_file(file: &'a [u8], sectors: SectorCodec, start: Start) -> Result<JournalScan<'a>, String> {
        let length = start.sectors.saturating_mul(sectors.bytes);
        // The file may be longer than expected, if the node stopped while it was growing the
        // journal.
        if file.len() < length {
            return Err(format!(
                "the journal file has {} bytes, but the journal's recorded size is {length} bytes",
                file.len()
            ));
        }
        if start.sector >= start.sectors {
            return Err(format!(
                "the journal's first record should begin in sector {}, which is beyond the end of the journal",
                start.sector
            ));
        }
        let mut scan = JournalScan { start, contents: Vec::new(), records: Vec::new(), end: 0 };
        for at in (0..start.sectors).map(|offset| start.sector_index_at(offset)) {
            let sector = &file[at * sectors.bytes..][..sectors.bytes];
            scan.contents.push(match sectors.decode(at, sector) {
                Some((SectorHeader { base, .. }, _)) if base > start.base => {
                    return Err(format!(
                        "a journal record is newer than the database: the record follows commit {base}, but the last \
                         commit of the database is {}",
                        start.base
                    ));
                }
                Some((header, _)) if header.base < start.base || header.record < start.record => SectorContent::Older,
                Some((header, payload)) => SectorContent::Part(header, payload),
                None => SectorContent::Unreadable,
            });
        }
        while let Some(parts) = scan.next_whole_record() {
            scan.end += parts.len();
            scan.records.push(parts.concat());
        }
        match scan.contents.get(scan.end) {
            Some(SectorContent::Unreadable) => return Err(scan.unreadable_sector_error(0)),
            Some(SectorContent::Part(header, _)) => scan.check_belongs_to_next_record(0, *header)?,
            Some(SectorContent::Older) | None => {}
        }
        Ok(scan)
    }

    /// Checks all sectors after the last complete record. Returns an error if they suggest that a
    /// committed record was lost. A record that a crash left partly written is not an error.
    pub fn check_remaining_sectors(&self) -> Result<(), String> {
        let rest = &self.contents[self.end..];
        for (offset, content) in rest.iter().enumerate() {
            if let SectorContent::Part(header, _) = content {
                self.check_belongs_to_next_record(offset, *header)?;
            }
        }
        let Some(SectorContent::Part(first, _)) = rest.first() else { return Ok(()) };
        let mut torn_record = rest.iter().take(first.sectors as usize);
        if torn_record.clone().any(|content| *content == SectorContent::Older) {
            return Ok(());
        }
        Err(self.unreadable_sector_error(
            torn_record.position(|content| *content == SectorContent::Unreadable).unwrap_or_default(),
        ))
    }

    /// Returns the number of the record after the last complete record.
    pub(crate) fn next_record_number(&self) -> u32 {
        self.start.record.saturating_add(self.records.len() as u32)
    }

    fn next_whole_record(&self) -> Option<Vec<&'a [u8]>> {
        let SectorContent::Part(first, _) = self.contents.get(self.end)? else { return None };
        let part = |index: u32| match self.contents.get(self.end + index as usize)? {
            SectorContent::Part(header, payload)
                if *header == SectorHeader { record: self.next_record_number(), index, ..*first } =>
            {
                Some(*payload)
            }
            _ => None,
        };
        (0..first.sectors).map(part).collect()
    }

    /// Checks the `header` of the sector that is `offset` sectors after the last complete record.
    /// Fails unless that sector is the part of the next record that belongs at this position.
    fn check_belongs_to_next_record(&self, offset: usize, header: SectorHeader) -> Result<(), String> {
        let at = self.start.sector_index_at(self.end + offset);
        let number = self.next_record_number();
        if (header.record, header.index as usize) != (number, offset) {
            return Err(format!(
                "sector {at} belongs to record {}, but should continue journal record {number}, which is not whole",
                header.record
            ));
        }
        Ok(())
    }

    fn unreadable_sector_error(&self, offset: usize) -> String {
        let at = self.start.sector_index_at(self.end + offset);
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
        decode(record).map_err(|why| format!("record {number}: {why}"))?.apply_to(&mut value);
    }
    check_durable_state(&value)?;
    Ok(Some(Arc::new(value)))
}

/// Fails if the durable state `value` is inconsistent, so that no replica can have saved it.
pub fn check_durable_state<S: StateMachine>(value: &Durable<S>) -> Result<(), String> {
    let applied = value.snapshot.applied;
    let decided = value.decided;
    let first = value.first();
    if applied > decided || first > applied {
        return Err(format!(
            "the stored snapshot is of slot {applied}, which is outside the decided log: the log begins at {first}, and \
             the first undecided slot is {decided}"
        ));
    }
    // Find the first decided slot that has no log entry. The range of slots and the log's keys are
    // both sorted, so compare them pairwise instead of looking up each slot.
    let hole = (first..decided).zip(value.log.keys().map(Some).chain(std::iter::repeat(None)));
    let hole = hole.into_iter().find(|(slot, found)| *found != Some(slot)).map(|(slot, _)| slot);
    let invalid_vote = value.accepted.keys().find(|slot| **slot < decided || !value.log.contains_key(*slot));
    if let Some(slot) = hole.or(invalid_vote.copied()) {
        return Err(format!(
            "the stored log is inconsistent at slot {slot}: its entry is missing, or a vote is still stored \
             for it although it is decided (the first undecided slot is {decided})"
        ));
    }
    match &value.arriving {
        Some(arriving) if arriving.executor.applied <= decided => Err(format!(
            "a partly received snapshot of slot {} is stored, although {decided} slots are already decided",
            arriving.executor.applied
        )),
        _ => Ok(()),
    }
}
