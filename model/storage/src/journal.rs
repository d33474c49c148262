//! The journal: a write-ahead log that makes a commit durable with one write and one sync.
//!
//! The journal is a ring buffer of sectors. Its [`Start`] is the position of the first record that
//! is not yet in the database. The database stores that position in the same transaction as the
//! state to which the records apply.
//!
//! A commit to the database empties (*restarts*) the journal by raising [`Start::base`], a
//! generation number that every sector carries. A checkpoint keeps that number, and moves the start
//! past the records that it has copied to the database.
//!
//! Invariants:
//!
//! - A record is written only after all earlier writes are synced.
//! - No sector is overwritten that the database's last synced transaction still needs.
//! - The sectors after the last record are erased, or hold only records from before the start.

use crate::recovery::{JournalScan, SectorContent};
use crate::sector::{SectorCodec, SectorHeader, erased_sectors};
use crate::{Disk, Event, Fault};
use paxos_consensus::machine::StateMachine;
use std::ops::Range;

/// The position in the journal of the first record that is not yet in the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Start {
    /// The journal's generation: the number of the database transaction that last emptied the
    /// journal. Recovery ignores sectors of earlier generations. Never 0.
    pub base: u64,
    /// The sequence number of the first journal record that is not yet in the database.
    pub record: u32,
    /// The index in the file of the sector in which the first record begins.
    pub sector: usize,
    /// The size of the journal's ring buffer, in sectors.
    pub sectors: usize,
}

impl Start {
    /// Returns the start position of an empty journal. `base` is the number of the database
    /// transaction that has emptied the journal, and `sectors` is the journal's size in sectors.
    pub fn after(base: u64, sectors: usize) -> Start {
        Start { base, record: 0, sector: 0, sectors }
    }

    /// Returns the index in the file of the sector that is `offset` sectors after the start.
    pub(crate) fn sector_index_at(self, offset: usize) -> usize {
        (self.sector + offset) % self.sectors
    }
}

/// The write-ahead log of one data directory: where its records begin and end.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Journal {
    pub(crate) sectors: SectorCodec,
    start: Start,
    /// The sequence number that the next appended record will get.
    next_record: u32,
    /// The number of sectors in use, counted from the start.
    end: usize,
    /// Whether appends are refused, because a failed write may have left a partial record. The next
    /// commit to the database empties the journal and clears this flag.
    pub(crate) refuses_appends: bool,
}

/// Returns the fault that reports a corrupt journal.
pub(crate) fn journal_damage_fault(why: String) -> Fault {
    Fault::Damaged(format!("journal: {why}"))
}

impl Journal {
    /// Recovers the journal, and returns it with its records.
    ///
    /// Erases each sector after the last record that is torn or unreadable. Then rewrites and syncs
    /// the whole ring, because any sector may exist only in the page cache: the previous process
    /// may have died before its sync, or that sync may have failed.
    ///
    /// If the disk has no space for the rewrite, the journal still opens provided that no record
    /// can be lost. That is the case if it has no records, or if `is_synced` is true, which means
    /// that this process has already synced them.
    pub(crate) fn open<S: StateMachine>(
        disk: &mut dyn Disk<S>,
        sectors: SectorCodec,
        is_synced: bool,
    ) -> Result<(Journal, Vec<Vec<u8>>), Fault> {
        let start = disk.start();
        let mut file = disk.read()?;
        let scan = JournalScan::from_file(&file, sectors, start).map_err(journal_damage_fault)?;
        scan.check_remaining_sectors().map_err(journal_damage_fault)?;
        let end = scan.end;
        let next_record = scan.next_record_number();
        let rest = &scan.contents[scan.end..];
        if rest.iter().any(|content| matches!(content, SectorContent::Part(..))) {
            disk.note(Event::Torn);
        }
        if rest.contains(&SectorContent::Unreadable) {
            disk.note(Event::DeadSector);
        }
        let to_erase: Vec<usize> =
            (end..start.sectors).filter(|at| scan.contents[*at] != SectorContent::Older).collect();
        let whole_records = scan.records;
        for at in to_erase.into_iter().map(|offset| start.sector_index_at(offset)) {
            file[at * sectors.bytes..][..sectors.bytes].copy_from_slice(&erased_sectors(sectors, at..at + 1));
        }
        let refuses_appends = match disk.write(0, &file[..start.sectors * sectors.bytes]) {
            Err(Fault::Full(_)) if is_synced || end == 0 => true,
            written => written.map(|()| false)?,
        };
        disk.sync()?;
        Ok((Journal { sectors, start, next_record, end, refuses_appends }, whole_records))
    }

    /// Returns the space that `record` takes in the file, in bytes.
    pub(crate) fn record_bytes_on_disk(&self, record: &[u8]) -> usize {
        record.len().div_ceil(self.sectors.payload_capacity_bytes()) * self.sectors.bytes
    }

    /// Appends `record`, which must not be empty, and syncs it. Returns false if it does not fit
    /// with `spare` bytes left over, or if the disk is full. After an error, it is unknown whether
    /// the record is on the disk.
    pub(crate) fn append<S: StateMachine>(
        &mut self,
        disk: &mut dyn Disk<S>,
        record: &[u8],
        spare: usize,
    ) -> Result<bool, Fault> {
        let bytes = self.record_bytes_on_disk(record);
        if self.refuses_appends
            || self.used_bytes() + bytes + spare > self.capacity_bytes()
            || self.next_record == u32::MAX
        {
            return Ok(false);
        }
        let mut buffer = Vec::with_capacity(bytes);
        let count = bytes / self.sectors.bytes;
        for (index, payload) in record.chunks(self.sectors.payload_capacity_bytes()).enumerate() {
            let header = SectorHeader {
                base: self.start.base,
                record: self.next_record,
                index: index as u32,
                sectors: count as u32,
            };
            self.sectors.encode(self.start.sector_index_at(self.end + index), header, payload, &mut buffer);
        }
        let at = self.start.sector_index_at(self.end) * self.sectors.bytes;
        let (head, wrapped) = buffer.split_at(bytes.min(self.capacity_bytes() - at));
        match disk.write(at, head).and_then(|()| disk.write(0, wrapped)) {
            Err(Fault::Full(_)) => {
                self.refuses_appends = true;
                return Ok(false);
            }
            written => written?,
        }
        disk.sync()?;
        self.end += count;
        self.next_record += 1;
        if at + bytes >= self.capacity_bytes() {
            disk.note(Event::Wrapped);
        }
        Ok(true)
    }

    /// Extends the file with empty sectors at the indexes `sectors`, and syncs it. The journal uses
    /// the new sectors only after the next commit to the database.
    pub(crate) fn extend_file<S: StateMachine>(
        &self,
        disk: &mut dyn Disk<S>,
        sectors: Range<usize>,
    ) -> Result<(), Fault> {
        let at = sectors.start * self.sectors.bytes;
        let synced = disk.write(at, &erased_sectors(self.sectors, sectors)).and_then(|()| disk.sync());
        synced.or_else(|fault| disk.truncate(at).and(Err(fault)))
    }

    /// Returns the number and the size of the records that are not yet in the database.
    pub(crate) fn record_count_and_bytes(&self) -> (u64, usize) {
        ((self.next_record - self.start.record).into(), self.used_bytes())
    }

    /// Returns the space that the records which are not yet in the database take, in bytes.
    pub(crate) fn used_bytes(&self) -> usize {
        self.end * self.sectors.bytes
    }

    /// Returns the size of the ring, in bytes.
    pub(crate) fn capacity_bytes(&self) -> usize {
        self.start.sectors * self.sectors.bytes
    }

    /// Returns the position at which the next record will begin.
    pub(crate) fn next_record_position(&self) -> Start {
        Start { record: self.next_record, sector: self.start.sector_index_at(self.end), ..self.start }
    }

    /// Discards the records before `start`. The database must have synced all their changes.
    pub(crate) fn discard_records_before(&mut self, start: Start) {
        if start.base != self.start.base {
            self.next_record = start.record;
            self.refuses_appends = false;
        }
        let freed_sectors = (start.sector + self.start.sectors - self.start.sector) % self.start.sectors;
        self.end = if start.record == self.next_record { 0 } else { self.end - freed_sectors };
        self.start = start;
    }
}
