//! The journal (write-ahead log): its file, and the encoding of its records.
//! [`paxos_storage`] decides what is written where, and which records are valid after a
//! restart.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

pub(crate) mod files;
pub(crate) mod gradual;

use super::OpenError;
use super::identity::{Identity, StoreId};
use super::migration::convert_journal_in_memory;
use crate::StoredOf;
use crate::machine::{RuntimeMachine, append_encoded, decode_exact};
use crate::util::private_files;
use paxos_consensus::replica::operation::entry_bytes;
use paxos_storage::delta::Delta;
use paxos_storage::recovery::{self, JournalScan};
use paxos_storage::sector::{self, SectorCodec};
use paxos_storage::{Limits, Start};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The name of the journal's file in the data directory.
pub(super) const JOURNAL_FILE: &str = "journal";
/// The size of a new journal file, in bytes. The whole file is written at its creation, so that
/// appends still succeed on a full disk. This does not help on copy-on-write file systems, which
/// need free space to overwrite a block.
pub(super) const INITIAL_FILE_BYTES: usize = Limits::PRODUCTION.reserved;
pub(super) const SECTOR_BYTES: usize = Limits::PRODUCTION.sector;
pub(super) const SECTOR_COUNT: usize = INITIAL_FILE_BYTES / SECTOR_BYTES;
/// The extra capacity, beyond the size of its log entries, of the buffer in which a record is
/// encoded. With it, most records need no reallocation.
const RECORD_OVERHEAD_BYTES: usize = 8 << 10;

pub(super) fn sector_codec_for_store(store: StoreId) -> SectorCodec {
    SectorCodec { store: store.0, bytes: SECTOR_BYTES }
}

/// Encodes `delta` as a journal record.
pub fn encode<M: RuntimeMachine>(delta: &Delta<M>) -> Vec<u8> {
    append_encoded(
        delta,
        Vec::with_capacity(RECORD_OVERHEAD_BYTES + delta.entries().map(entry_bytes::<M>).sum::<usize>()),
    )
}

/// Decodes a journal record. An error says what is wrong with the record.
pub fn decode<M: RuntimeMachine>(record: &[u8]) -> Result<Delta<M>, String> {
    decode_exact(record)
}

/// Creates an empty journal for the disk `store` in `directory`, replacing any existing one.
pub(super) fn create(directory: &Path, store: StoreId) -> io::Result<()> {
    let mut options = File::options();
    let file = private_files::open(options.create(true).write(true).truncate(true), &directory.join(JOURNAL_FILE))?;
    write_page_by_page(&file, 0, &sector::erased_sectors(sector_codec_for_store(store), 0..SECTOR_COUNT))?;
    file.sync_all()
}

/// Extends the journal file by writing `bytes` at `offset`, one page at a time. One large write
/// would slow down later appends: the kernel caches the file in units as large as the writes that
/// created it, and scans a whole unit whenever an append touches it.
pub(super) fn write_page_by_page(file: &File, offset: usize, bytes: &[u8]) -> io::Result<()> {
    const PAGE_BYTES: usize = 4096;
    (offset as u64..)
        .step_by(PAGE_BYTES)
        .zip(bytes.chunks(PAGE_BYTES))
        .try_for_each(|(offset, page)| file.write_all_at(page, offset))
}

/// Whether the journal in `directory` is missing or has no record, not even an outdated one. Such a
/// journal holds no commits, so a new one may replace it.
pub(super) fn is_unused(directory: &Path) -> io::Result<bool> {
    match std::fs::read(directory.join(JOURNAL_FILE)) {
        Ok(bytes) => Ok(bytes.chunks(SECTOR_BYTES).all(sector::is_unused)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error),
    }
}

/// Opens the journal of the store in `path` for writing.
pub(super) fn open(path: &Path) -> Result<File, OpenError> {
    File::options().write(true).open(path.join(JOURNAL_FILE)).map_err(|error| to_open_error(path, &error))
}

/// Reads the whole journal. An unreadable sector is filled with 0xff, so that it counts as damaged.
pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, OpenError> {
    let read_sector_by_sector = || {
        let file = File::open(path.join(JOURNAL_FILE))?;
        let mut bytes = vec![0; file.metadata()?.len() as usize];
        for (offset, sector) in (0..).step_by(SECTOR_BYTES).zip(bytes.chunks_mut(SECTOR_BYTES)) {
            if file.read_exact_at(sector, offset).is_err() {
                sector.fill(0xff);
            }
        }
        Ok(bytes)
    };
    let read = match std::fs::read(path.join(JOURNAL_FILE)) {
        Err(error) if error.raw_os_error() == Some(libc::EIO) => read_sector_by_sector(),
        read => read,
    };
    read.map_err(|error| to_open_error(path, &error))
}

/// Reads the journal's records from `start` on, without modifying the file. `has_writer` says
/// whether another process may be appending.
pub(super) fn read_records(
    path: &Path,
    identity: &Identity,
    start: Start,
    has_writer: bool,
) -> Result<Vec<Vec<u8>>, OpenError> {
    let mut bytes = read_file(path)?;
    convert_journal_in_memory(&mut bytes, identity, start);
    let scan = JournalScan::from_file(&bytes, sector_codec_for_store(identity.store), start)
        .map_err(|why| damaged_journal_error(path, &why))?;
    if !has_writer {
        scan.check_remaining_sectors().map_err(|why| damaged_journal_error(path, &why))?;
    }
    Ok(scan.records)
}

/// Applies the journal's `records` to `stored`, the durable state that was read from LMDB.
pub(super) fn replay<M: RuntimeMachine>(
    path: &Path,
    stored: Option<StoredOf<M>>,
    records: &[Vec<u8>],
) -> Result<Option<StoredOf<M>>, OpenError> {
    recovery::replay(stored, records, decode).map_err(|why| damaged_journal_error(path, &why))
}

fn to_open_error(path: &Path, error: &io::Error) -> OpenError {
    match error.kind() {
        ErrorKind::NotFound => damaged_journal_error(path, "the file is missing, so the latest commits are lost"),
        _ => OpenError::from_io(path, error),
    }
}

fn damaged_journal_error(path: &Path, why: &str) -> OpenError {
    OpenError::Damaged(path.into(), format!("{JOURNAL_FILE}: {why}"))
}
