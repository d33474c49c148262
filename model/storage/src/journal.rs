//! The journal takes a commit with one write and one sync.
//!
//! It is a ring of sectors. The database stores its [`Start`], in the same transaction as the value
//! that the records continue. A commit to the database makes the journal begin again, at a higher
//! base. A checkpoint keeps the base, and moves the start past the records that it covers.
//!
//! Invariants:
//!
//! - A record is written only after all earlier writes are synced.
//! - No sector is overwritten that the database's last synced transaction still needs.
//! - The sectors after the last record hold nothing newer than the start.

use crate::recovery::{Content, Scan};
use crate::sector::{ERASED, Header, Sectors};
use crate::{Disk, Event, Fault};
use paxos_consensus::machine::StateMachine;
use std::ops::Range;

/// Where the records begin that the database lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Start {
    /// The transaction after which the journal last began again. Never 0.
    pub base: u64,
    /// The number of the first record.
    pub record: u32,
    /// The index of its first sector.
    pub sector: usize,
    /// The number of sectors in the ring.
    pub sectors: usize,
}

impl Start {
    /// The start of a journal that begins again after the transaction `base`.
    pub fn after(base: u64, sectors: usize) -> Start {
        Start { base, record: 0, sector: 0, sectors }
    }

    /// The index in the file of the sector that is `offset` sectors further on.
    pub(crate) fn index(self, offset: usize) -> usize {
        (self.sector + offset) % self.sectors
    }
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Journal {
    pub(crate) sectors: Sectors,
    start: Start,
    /// The number of the next record.
    records: u32,
    /// How many sectors the records from the start on take.
    end: usize,
    /// Whether appends wait for a new base, because a failed write may have left a partial record.
    pub(crate) is_closed: bool,
    /// Whether every sector is known to be synced with a checksum.
    pub(crate) is_checksummed: bool,
}

pub(crate) fn damaged(why: String) -> Fault {
    Fault::Damaged(format!("journal: {why}"))
}

impl Journal {
    /// Recovers the journal, and returns it with its records.
    ///
    /// Blanks each later sector that is torn, unreadable or zeros. Then writes the whole ring again
    /// and syncs it: any sector may be only in the page cache, if its writer died before its sync
    /// or the sync failed.
    ///
    /// If there is no space for that, the journal still opens provided that no record is at risk:
    /// there are none, or `is_synced` says that this process has synced them.
    pub(crate) fn open<S: StateMachine>(
        disk: &mut dyn Disk<S>,
        sectors: Sectors,
        is_synced: bool,
    ) -> Result<(Journal, Vec<Vec<u8>>), Fault> {
        let start = disk.start();
        let mut file = disk.read()?;
        let scan = Scan::of(&file, sectors, start, disk.format()).map_err(damaged)?;
        scan.check_rest().map_err(damaged)?;
        let end = scan.end;
        let records = scan.next_number();
        let rest = &scan.contents[scan.end..];
        if rest.iter().any(|content| matches!(content, Content::Part(..))) {
            disk.note(Event::Torn);
        }
        if rest.contains(&Content::Unreadable) {
            disk.note(Event::DeadSector);
        }
        let erased: Vec<usize> = (end..start.sectors).filter(|at| scan.contents[*at] != Content::Older).collect();
        let whole = scan.records;
        for at in erased.into_iter().map(|offset| start.index(offset)) {
            file[at * sectors.bytes..][..sectors.bytes].copy_from_slice(&erased_sectors(sectors, at..at + 1));
        }
        let is_closed = match disk.write(0, &file[..start.sectors * sectors.bytes]) {
            Err(Fault::Full(_)) if is_synced || end == 0 => true,
            written => written.map(|()| false)?,
        };
        disk.sync()?;
        Ok((Journal { sectors, start, records, end, is_closed, is_checksummed: !is_closed }, whole))
    }

    /// The bytes of the file that `record` takes.
    pub(crate) fn bytes_for(&self, record: &[u8]) -> usize {
        record.len().div_ceil(self.sectors.payload()) * self.sectors.bytes
    }

    /// Appends `record`, which is not empty, and syncs it. Returns false if it does not fit with
    /// `spare` bytes left over, or if there is no space. After an error, the record may be on the
    /// disk or not.
    pub(crate) fn append<S: StateMachine>(
        &mut self,
        disk: &mut dyn Disk<S>,
        record: &[u8],
        spare: usize,
    ) -> Result<bool, Fault> {
        let bytes = self.bytes_for(record);
        if self.is_closed || self.held().1 + bytes + spare > self.capacity() || self.records == u32::MAX {
            return Ok(false);
        }
        let mut buffer = Vec::with_capacity(bytes);
        let count = bytes / self.sectors.bytes;
        for (index, payload) in record.chunks(self.sectors.payload()).enumerate() {
            let header =
                Header { base: self.start.base, record: self.records, index: index as u32, sectors: count as u32 };
            self.sectors.write(self.start.index(self.end + index), header, payload, &mut buffer);
        }
        let at = self.start.index(self.end) * self.sectors.bytes;
        let (head, wrapped) = buffer.split_at(bytes.min(self.capacity() - at));
        match disk.write(at, head).and_then(|()| disk.write(0, wrapped)) {
            Err(Fault::Full(_)) => {
                self.is_closed = true;
                return Ok(false);
            }
            written => written?,
        }
        disk.sync()?;
        self.end += count;
        self.records += 1;
        if at + bytes >= self.capacity() {
            disk.note(Event::Wrapped);
        }
        Ok(true)
    }

    /// Writes and syncs blank `sectors` beyond the ring, for a later base.
    pub(crate) fn extend<S: StateMachine>(&self, disk: &mut dyn Disk<S>, sectors: Range<usize>) -> Result<(), Fault> {
        let at = sectors.start * self.sectors.bytes;
        let synced = disk.write(at, &erased_sectors(self.sectors, sectors)).and_then(|()| disk.sync());
        synced.or_else(|fault| disk.truncate(at).and(Err(fault)))
    }

    /// The number of records that the database lacks, and the bytes that they take.
    pub(crate) fn held(&self) -> (u64, usize) {
        ((self.records - self.start.record).into(), self.end * self.sectors.bytes)
    }

    /// The size of the ring in bytes.
    pub(crate) fn capacity(&self) -> usize {
        self.start.sectors * self.sectors.bytes
    }

    /// Where the next record will begin.
    pub(crate) fn next(&self) -> Start {
        Start { record: self.records, sector: self.start.index(self.end), ..self.start }
    }

    /// Discards the records before `start`. The database must have synced all their changes.
    pub(crate) fn advance(&mut self, start: Start) {
        if start.base != self.start.base {
            (self.records, self.is_closed) = (start.record, false);
        }
        let passed = (start.sector + self.start.sectors - self.start.sector) % self.start.sectors;
        self.end = if start.record == self.records { 0 } else { self.end - passed };
        self.start = start;
    }
}

fn erased_sectors(sectors: Sectors, indexes: Range<usize>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(indexes.len() * sectors.bytes);
    indexes.for_each(|at| sectors.write(at, ERASED, &[], &mut bytes));
    bytes
}
