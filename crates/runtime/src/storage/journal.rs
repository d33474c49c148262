//! The journal: a file that takes a commit with one write and one sync.
//!
//! The journal holds one record for each commit since the last LMDB transaction, in order. That
//! transaction is the journal's *base*, and each record carries the base's transaction number. A
//! record is written only after the previous one is synced. When LMDB commits again, the new
//! transaction becomes the base. Records of the old base are then ignored, and new records
//! overwrite them.
//!
//! From format 7 on the file is a ring, and may grow when it gets a new base. A checkpoint
//! (`checkpoint.rs`) keeps the base, and moves the [`Start`] past the records that it covers.
//!
//! The file is divided into sectors of 512 bytes. A disk writes each sector whole or not at all. So
//! after a crash, some sectors of the last record may be written while the others still have their
//! old content. Such a *torn* record is dropped when the store is opened: its commit had not
//! returned.
//!
//! Anything else that is wrong is damage, and the store is refused: a wrong checksum in any sector,
//! a record that is missing before another one, or a record whose base LMDB does not have. One kind
//! of fault goes undetected: if a disk reports records as synced and then loses the last ones, the
//! journal looks as if they had never been written.
//!
//! | bytes of a sector | content |
//! |---|---|
//! | 0 to 4 | checksum of the store's ID, the sector's index in the file, and its other bytes |
//! | 4 to 12 | number of the base |
//! | 12 to 16 | number of the record, from 0 |
//! | 16 to 20 | index of the sector in its record, from 0 |
//! | 20 to 24 | number of sectors in the record |
//! | 24 to 28 | number of bytes of the record in this sector; the sector ends with zeros |
//!
//! A sector that was never written holds only zeros.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::full_disk::is_full;
use super::identity::StoreId;
use crate::util::private_files;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The first format of stores with a journal.
pub(super) const SINCE_FORMAT: u32 = 3;
/// The first format whose journal is a ring.
pub(super) const RING_SINCE_FORMAT: u32 = 7;
/// The name of the file in the directory of a store.
pub(super) const FILE: &str = "journal";
/// The length of a new file, in bytes. The whole file is written at its creation, so that appends
/// still succeed on a full disk. This does not help on copy-on-write file systems, which need free
/// space to overwrite a block.
pub(super) const BYTES: usize = 1 << 20;
/// Journal space reserved for records that add no log entries, such as those of promises. When the
/// store is full, the journal may be the only place with room for them.
pub(super) const BYTES_FOR_MARKS: usize = 64 << 10;
pub(super) const SECTOR_BYTES: usize = 512;
const HEADER_BYTES: usize = 28;
const PAYLOAD_BYTES: usize = SECTOR_BYTES - HEADER_BYTES;
const SECTORS: usize = BYTES / SECTOR_BYTES;

/// Where the records begin that LMDB lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Start {
    base: u64,
    /// The number of the first record, and the index of its first sector.
    record: u32,
    sector: usize,
    /// The number of sectors, if the file is a ring. An interrupted growth leaves it longer.
    ring: Option<usize>,
}

impl Start {
    /// That of a journal which begins again after the LMDB transaction `base`.
    pub(super) fn after(base: u64, ring: Option<usize>) -> Start {
        Start { base, record: 0, sector: 0, ring }
    }

    pub(super) fn sectors(self) -> usize {
        self.ring.unwrap_or(SECTORS)
    }

    /// The index in the file of the sector that is `offset` sectors further on.
    fn index(self, offset: usize) -> usize {
        (self.sector + offset) % self.sectors()
    }
}

/// The bytes of the file that a record of `record` bytes takes.
pub(super) fn bytes_for(record: usize) -> usize {
    record.div_ceil(PAYLOAD_BYTES) * SECTOR_BYTES
}

/// Creates an empty journal in `directory`, in the place of any other.
pub(super) fn create(directory: &Path) -> io::Result<()> {
    let mut options = File::options();
    let file = private_files::open(options.create(true).write(true).truncate(true), &directory.join(FILE))?;
    write_zeros(&file, 0, BYTES)
}

fn write_zeros(file: &File, from: usize, to: usize) -> io::Result<()> {
    const PAGE: [u8; 4096] = [0; 4096];
    // Write page by page. The kernel caches the file in units as large as these writes, and scans a
    // whole unit whenever a later record touches it. Larger writes here would therefore slow down
    // appends.
    for at in (from..to).step_by(PAGE.len()) {
        file.write_all_at(&PAGE, at as u64)?;
    }
    file.sync_all()
}

/// Whether the journal in `directory` is missing or was never written to. If so, it holds no
/// commits, and a new journal may replace it.
pub(super) fn is_unused(directory: &Path) -> io::Result<bool> {
    match read_bytes(directory) {
        Ok(bytes) => Ok(bytes.iter().all(|byte| *byte == 0)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error),
    }
}

/// The header of a sector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SectorHeader {
    base: u64,
    record: u32,
    index: u32,
    sectors: u32,
    used: u32,
}

impl SectorHeader {
    fn write(self, store: StoreId, at: usize, sector: &mut [u8]) {
        let SectorHeader { base, record, index, sectors, used } = self;
        sector[4..12].copy_from_slice(&base.to_le_bytes());
        for (field, value) in [record, index, sectors, used].into_iter().enumerate() {
            sector[12 + 4 * field..16 + 4 * field].copy_from_slice(&value.to_le_bytes());
        }
        let sum = checksum(store, at, sector);
        sector[..4].copy_from_slice(&sum);
    }

    /// Reads the header of sector number `at` of `sectors`; none if the sector was never written.
    fn read(store: StoreId, (at, sectors): (usize, usize), sector: &[u8]) -> Result<Option<SectorHeader>, String> {
        if sector == [0; SECTOR_BYTES] {
            return Ok(None);
        }
        if sector[..4] != checksum(store, at, sector) {
            return Err(format!("the checksum of sector {at} does not match"));
        }
        let number = |at: usize| u32::from_le_bytes(sector[at..at + 4].try_into().expect("four bytes"));
        let base = u64::from(number(4)) | u64::from(number(8)) << 32;
        let header =
            SectorHeader { base, record: number(12), index: number(16), sectors: number(20), used: number(24) };
        let fits = header.index < header.sectors
            && header.sectors as usize <= sectors
            && header.used as usize <= PAYLOAD_BYTES;
        if fits { Ok(Some(header)) } else { Err(format!("the header of sector {at} is impossible")) }
    }
}

fn checksum(store: StoreId, at: usize, sector: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&store.0.to_le_bytes());
    hasher.update(&(at as u64).to_le_bytes());
    hasher.update(&sector[4..]);
    hasher.finalize().to_le_bytes()
}

/// The records of a journal that continue its base.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct JournalContents {
    /// The complete records, in order.
    pub(super) records: Vec<Vec<u8>>,
    /// How many sectors they take.
    end: usize,
    /// The end of a torn record after the complete records, in sectors from the [`Start`].
    torn_end: Option<usize>,
}

/// Reads the whole journal file in `directory`.
pub(super) fn read_bytes(directory: &Path) -> io::Result<Vec<u8>> {
    std::fs::read(directory.join(FILE))
}

/// Parses `bytes`, the content of a journal, and returns the records from `start` on.
///
/// If another process may be writing the journal, the caller reads the file twice and passes the
/// second copy as `later`. A sector that has a wrong checksum and differs between the copies was
/// read during a write, so it counts as unwritten and not as damaged. The result ends before the
/// first incomplete record.
pub(super) fn parse(
    bytes: &[u8],
    store: StoreId,
    start: Start,
    later: Option<&[u8]>,
) -> Result<JournalContents, String> {
    let (base, length) = (start.base, start.sectors().saturating_mul(SECTOR_BYTES));
    if bytes.len() < length || bytes.len() > length && start.ring.is_none() {
        return Err(format!("it has {} bytes, and should have {length}", bytes.len()));
    }
    if start.sector >= start.sectors() {
        return Err(format!("it has no sector {}", start.sector));
    }
    let sector_at = |offset| &bytes[start.index(offset) * SECTOR_BYTES..][..SECTOR_BYTES];
    let mut headers = Vec::with_capacity(start.sectors());
    for offset in 0..start.sectors() {
        let (at, sector) = (start.index(offset), sector_at(offset));
        let header = match SectorHeader::read(store, (at, start.sectors()), sector) {
            // At the start of a ring, the writer may be a whole lap ahead.
            Err(why) if offset == 0 && start.ring.is_some() => return Err(why),
            Err(_)
                if later.is_some_and(|later| later.get(at * SECTOR_BYTES..(at + 1) * SECTOR_BYTES) != Some(sector)) =>
            {
                None
            }
            header => header?,
        };
        if let Some(later) = header.filter(|header| header.base > base) {
            return Err(format!("it continues commit {}, and the last commit of the store is {base}", later.base));
        }
        // LMDB has the records of an earlier base, and those before the start.
        headers.push(header.filter(|header| header.base == base && header.record >= start.record));
    }
    let mut contents = JournalContents { records: Vec::new(), end: 0, torn_end: None };
    let mut number = start.record as usize;
    while let Some(sectors) = sectors_of_whole_record(&headers[contents.end..], number) {
        let end = contents.end + sectors;
        let piece = |at: usize| &sector_at(at)[HEADER_BYTES..][..headers[at].map_or(0, |header| header.used as usize)];
        contents.records.push((contents.end..end).map(piece).collect::<Vec<_>>().concat());
        (contents.end, number) = (end, number + 1);
    }
    for (offset, header) in headers.iter().enumerate().skip(contents.end) {
        let header = match header {
            Some(header) => header,
            // The writer may have appended further records after this sector was read.
            None if later.is_some() => break,
            None => continue,
        };
        if (header.record as usize, header.index as usize) != (number, offset - contents.end) {
            let at = start.index(offset);
            return Err(format!("sector {at} belongs to record {}, and record {number} is not whole", header.record));
        }
        contents.torn_end = Some(offset + 1);
    }
    Ok(contents)
}

/// The number of sectors of record `number`, if `headers` begins with the headers of all its
/// sectors, in order. None if the record is missing or incomplete.
fn sectors_of_whole_record(headers: &[Option<SectorHeader>], number: usize) -> Option<usize> {
    let sectors = headers.first().copied().flatten()?.sectors;
    let is_part = |(index, header): (usize, &Option<SectorHeader>)| {
        header.is_some_and(|header| {
            (header.record as usize, header.index as usize, header.sectors) == (number, index, sectors)
        })
    };
    let record = headers.get(..sectors as usize)?;
    record.iter().enumerate().all(is_part).then_some(sectors as usize)
}

/// Why a record was not appended.
#[derive(Debug)]
pub(super) enum AppendError {
    /// The record does not fit, or the disk is full. If the disk was full, all further appends fail
    /// until the next LMDB commit restarts the journal.
    NoRoom,
    /// The write or the sync failed. The record may be on the disk or not.
    Failed(io::Error),
}

/// The journal of an open store.
pub(super) struct Journal {
    file: File,
    store: StoreId,
    start: Start,
    /// The number of the next record.
    records: u32,
    /// How many sectors the records from the start on take.
    end: usize,
    /// Whether appends are blocked until the next LMDB commit, because a failed write may have left
    /// a partial record.
    closed: bool,
    /// The sectors of the last record. The memory is used again for the next one.
    buffer: Vec<u8>,
}

impl Journal {
    /// Opens the journal in `directory` for appending. `bytes` is the whole file as the caller read
    /// it. `contents` is parsed from `bytes`, and holds the records from `start` on.
    ///
    /// Erases a partly written last record, then rewrites the whole file and syncs it. The rewrite
    /// is needed because the records may exist only in the page cache, if their writer died before
    /// its sync or the sync failed.
    ///
    /// If the disk is too full for the rewrite, the journal still opens provided that no record is
    /// at risk: there are none, or `synced` says that this process has already synced them. It then
    /// refuses appends until the next LMDB commit.
    pub(super) fn open(
        directory: &Path,
        (store, start): (StoreId, Start),
        mut bytes: Vec<u8>,
        contents: &JournalContents,
        synced: bool,
    ) -> io::Result<Journal> {
        let file = File::options().write(true).open(directory.join(FILE))?;
        let (records, end) = (start.record.saturating_add(contents.records.len() as u32), contents.end);
        if let Some(torn_end) = contents.torn_end {
            tracing::info!(record = records, "a record that a crash cut off is dropped: its commit had not returned");
            (end..torn_end).for_each(|offset| bytes[start.index(offset) * SECTOR_BYTES..][..SECTOR_BYTES].fill(0));
        }
        let closed = match file.write_all_at(&bytes, 0) {
            Err(error) if is_full(&error) && (synced || end == 0) => true,
            written => {
                written?;
                false
            }
        };
        file.sync_data()?;
        Ok(Journal { file, store, start, records, end, closed, buffer: Vec::new() })
    }

    /// How many bytes the next record may have if it brings entries.
    pub(super) fn bytes_for_entries(&self) -> usize {
        (self.start.sectors() - self.end).saturating_sub(BYTES_FOR_MARKS / SECTOR_BYTES) * PAYLOAD_BYTES
    }

    /// Appends `record`, which has at least one byte, and syncs it.
    pub(super) fn append(&mut self, record: &[u8]) -> Result<(), AppendError> {
        let sectors = record.len().div_ceil(PAYLOAD_BYTES);
        if self.closed || self.end + sectors > self.start.sectors() || self.records == u32::MAX {
            return Err(AppendError::NoRoom);
        }
        self.buffer.clear();
        self.buffer.shrink_to(2 * BYTES);
        self.buffer.resize(sectors * SECTOR_BYTES, 0);
        for (index, (sector, piece)) in
            self.buffer.chunks_exact_mut(SECTOR_BYTES).zip(record.chunks(PAYLOAD_BYTES)).enumerate()
        {
            sector[HEADER_BYTES..HEADER_BYTES + piece.len()].copy_from_slice(piece);
            let (index, sectors, used) = (index as u32, sectors as u32, piece.len() as u32);
            let header = SectorHeader { base: self.start.base, record: self.records, index, sectors, used };
            header.write(self.store, self.start.index(self.end + index as usize), sector);
        }
        let at = self.start.index(self.end);
        let (head, wrapped) = self.buffer.split_at(sectors.min(self.start.sectors() - at) * SECTOR_BYTES);
        let written = self.file.write_all_at(head, (at * SECTOR_BYTES) as u64);
        if let Err(error) = written.and_then(|()| self.file.write_all_at(wrapped, 0)) {
            self.closed = true;
            return Err(if is_full(&error) { AppendError::NoRoom } else { AppendError::Failed(error) });
        }
        // Do not return `NoRoom` for a failed sync, even if the disk is full, because it is unknown
        // whether the record is on the disk. The kernel may now treat the pages as written, so that
        // a later sync reports no error. Readers may then find the record in memory although the
        // disk lacks it.
        if let Err(error) = self.file.sync_data() {
            self.closed = true;
            return Err(AppendError::Failed(error));
        }
        self.end += sectors;
        self.records += 1;
        Ok(())
    }

    /// Makes every further write fail, as if the disk were gone.
    #[cfg(test)]
    pub(super) fn lose_disk(&mut self) {
        self.file = File::open("/dev/null").expect("it can be read, and not written");
    }

    /// Leaves no room for a further record on this base.
    #[cfg(test)]
    pub(super) fn fill(&mut self) {
        self.closed = true;
    }

    /// The number of records that LMDB lacks, and the bytes that they take.
    pub(super) fn held(&self) -> (u64, usize) {
        ((self.records - self.start.record).into(), self.end * SECTOR_BYTES)
    }

    /// The size in bytes.
    pub(super) fn capacity(&self) -> usize {
        self.start.sectors() * SECTOR_BYTES
    }

    /// Where the next record will begin.
    pub(super) fn next(&self) -> Start {
        Start { record: self.records, sector: self.start.index(self.end), ..self.start }
    }

    /// Makes the file `bytes` long, for a later base.
    pub(super) fn extend(&self, bytes: usize) -> io::Result<()> {
        let written = write_zeros(&self.file, self.capacity(), bytes);
        written.or_else(|error| self.file.set_len(self.capacity() as u64).and(Err(error)))
    }

    /// Discards the records before `start`. LMDB must have synced all their changes.
    pub(super) fn advance(&mut self, start: Start) {
        if start.base != self.start.base {
            (self.records, self.closed) = (0, false);
        }
        let passed = (start.sector + self.start.sectors() - self.start.sector) % self.start.sectors();
        self.end = if start.record == self.records { 0 } else { self.end - passed };
        self.start = start;
    }
}
