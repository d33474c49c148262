//! The journal's file, and the bytes of its records. [`paxos_model::storage`] decides what is
//! written where, and what counts after a restart.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

pub(crate) mod files;
pub(crate) mod gradual;

use super::OpenError;
use super::identity::{Identity, StoreId};
use crate::StoredOf;
use crate::machine::{Hosted, append_encoded, decode_exact};
use crate::util::private_files;
use paxos_model::replica::operation::entry_bytes;
use paxos_model::storage::delta::Delta;
use paxos_model::storage::recovery::{self, Scan};
use paxos_model::storage::sector::Sectors;
use paxos_model::storage::{Format, Limits, Start};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The first format of stores with a journal.
pub(super) const SINCE_FORMAT: u32 = 3;
/// The name of the file in the directory of a store.
pub(super) const FILE: &str = "journal";
/// The length of a new file, in bytes. The whole file is written at its creation, so that appends
/// still succeed on a full disk. This does not help on copy-on-write file systems, which need free
/// space to overwrite a block.
pub(super) const BYTES: usize = Limits::SHIPPED.linear;
pub(super) const SECTOR_BYTES: usize = Limits::SHIPPED.sector;
pub(super) const SECTORS: usize = BYTES / SECTOR_BYTES;
/// Most records fit into this many bytes beside their entries, so their memory need not grow.
const USUAL_BYTES: usize = 8 << 10;

/// The rules for the journal of a store in `format`.
pub(super) fn format_of(format: u32) -> Format {
    match format {
        ..7 => Format::Linear,
        7 => Format::Ring,
        8.. => Format::Checksummed,
    }
}

pub(super) fn sectors_of(store: StoreId) -> Sectors {
    Sectors { store: store.0, bytes: SECTOR_BYTES }
}

/// The record for `delta`.
pub fn encode<M: Hosted>(delta: &Delta<M>) -> Vec<u8> {
    append_encoded(delta, Vec::with_capacity(USUAL_BYTES + delta.entries().map(entry_bytes::<M>).sum::<usize>()))
}

/// The opposite of [`encode`]. An error says what is wrong with the record.
pub fn decode<M: Hosted>(record: &[u8]) -> Result<Delta<M>, String> {
    decode_exact(record)
}

/// Creates an empty journal in `directory`, in the place of any other.
pub(super) fn create(directory: &Path) -> io::Result<()> {
    let mut options = File::options();
    let file = private_files::open(options.create(true).write(true).truncate(true), &directory.join(FILE))?;
    extend(&file, 0, &vec![0; BYTES])?;
    file.sync_all()
}

/// Writes new parts of the file page by page. The kernel caches the file in units as large as these
/// writes, and scans a whole unit whenever a later record touches it.
pub(super) fn extend(file: &File, at: usize, bytes: &[u8]) -> io::Result<()> {
    const PAGE: usize = 4096;
    (at as u64..).step_by(PAGE).zip(bytes.chunks(PAGE)).try_for_each(|(at, page)| file.write_all_at(page, at))
}

/// Whether the journal in `directory` is missing or was never opened. If so, it holds no commits,
/// and a new journal may replace it.
pub(super) fn is_unused(directory: &Path) -> io::Result<bool> {
    match std::fs::read(directory.join(FILE)) {
        Ok(bytes) => Ok(bytes.iter().all(|byte| *byte == 0)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error),
    }
}

/// Opens the journal of the store in `path` for writing.
pub(super) fn open(path: &Path) -> Result<File, OpenError> {
    File::options().write(true).open(path.join(FILE)).map_err(|error| unusable(path, &error))
}

/// Reads the whole journal. A sector that the disk cannot read gets bytes that no intact one has.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, OpenError> {
    let by_sectors = || {
        let file = File::open(path.join(FILE))?;
        let mut bytes = vec![0; file.metadata()?.len() as usize];
        for (at, sector) in (0..).step_by(SECTOR_BYTES).zip(bytes.chunks_mut(SECTOR_BYTES)) {
            if file.read_exact_at(sector, at).is_err() {
                sector.fill(0xff);
            }
        }
        Ok(bytes)
    };
    let read = match std::fs::read(path.join(FILE)) {
        Err(error) if error.raw_os_error() == Some(libc::EIO) => by_sectors(),
        read => read,
    };
    read.map_err(|error| unusable(path, &error))
}

/// The records from `start` on, for a reader that changes nothing. `has_writer` says whether
/// another process may be appending.
pub(super) fn records(path: &Path, of: &Identity, start: Start, has_writer: bool) -> Result<Vec<Vec<u8>>, OpenError> {
    if of.format < SINCE_FORMAT {
        return Ok(Vec::new());
    }
    let bytes = read(path)?;
    let scan =
        Scan::of(&bytes, sectors_of(of.store), start, format_of(of.format)).map_err(|why| damaged(path, &why))?;
    if !has_writer {
        scan.check_rest().map_err(|why| damaged(path, &why))?;
    }
    Ok(scan.records)
}

/// Applies `records` to `stored`, the value in LMDB.
pub(super) fn replay<M: Hosted>(
    path: &Path,
    stored: Option<StoredOf<M>>,
    records: &[Vec<u8>],
) -> Result<Option<StoredOf<M>>, OpenError> {
    recovery::replay(stored, records, decode).map_err(|why| damaged(path, &why))
}

fn unusable(path: &Path, error: &io::Error) -> OpenError {
    match error.kind() {
        ErrorKind::NotFound => damaged(path, "it is missing, and with it the last commits"),
        _ => OpenError::from_io(path, error),
    }
}

fn damaged(path: &Path, why: &str) -> OpenError {
    OpenError::Damaged(path.into(), format!("{FILE}: {why}"))
}
