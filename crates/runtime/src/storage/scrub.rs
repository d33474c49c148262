//! Looks for damage in the files of a running store, so that it is found before a restart needs
//! them. A scrub changes nothing.
//!
//! It reads past the page cache, at a bounded rate. LMDB's file is read in short read transactions:
//! each takes the newest commit, and checks the pages and checksums of the next few records. They
//! pin no pages, so the writer may reuse one meanwhile. Therefore a finding counts only if a second
//! read, during which nothing was committed, finds it too.

use super::lmdb::codec::value_in;
use super::lmdb::direct_file::DirectFile;
use super::lmdb::file_names;
use super::lmdb::layout::{Checked, Source};
use super::lmdb::open_check::{verify_file, verify_heads};
use super::lmdb::schema::{self, JOURNAL, rests_of};
use super::lmdb::split_table::may_have_rest;
use super::lmdb::transaction::Writer;
use super::lmdb::verify::{free_lists, records_from};
use super::{OpenError, journal};
use crate::memory::Gauge;
use paxos_model::storage::Format;
use paxos_model::storage::recovery::Scan;
use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;

const BYTES_A_SECOND: f64 = (8 << 20) as f64;
/// It reads this many times more slowly for [`BUSY_TIME`] after each checkpoint: a node that writes
/// them all the time needs its disk.
const BUSY_FACTOR: u32 = 4;
const BUSY_TIME: Duration = Duration::from_secs(1);
/// A smaller read counts as this many bytes, which bounds the reads at 512 a second.
const READ_BYTES_MIN: usize = 16 << 10;
/// A read transaction ends after this many bytes.
const TRANSACTION_BYTES: usize = 512 << 10;
/// A direct read keeps appends to its file waiting, so those of the journal are short.
const JOURNAL_READ_BYTES: usize = 64 << 10;
/// A sector that is being written may look damaged, but not for this long.
const CONFIRM_TIME: Duration = Duration::from_millis(100);

/// Waits for so long. Returns false if the scrub must end instead.
pub(crate) type Pause<'a> = &'a dyn Fn(Duration) -> bool;

/// Why a pass has ended early.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ScrubError {
    /// The file, and what is wrong with it.
    Damaged(String),
    /// The pass says nothing, for this reason.
    Inconclusive(String),
}

/// The scrub of one store.
pub struct Scrub {
    pub(super) path: PathBuf,
    pub(super) writer: Writer,
    pub(super) memory: Gauge,
}

/// A file that counts what is read of it.
struct Metered<'a> {
    file: DirectFile,
    bytes: Cell<usize>,
    pause: Pause<'a>,
}

impl Metered<'_> {
    /// Waits for as long as the reads so far may take.
    fn rest(&self) -> Result<(), ScrubError> {
        let goes_on = (self.pause)(Duration::from_secs_f64(self.bytes.take() as f64 / BYTES_A_SECOND));
        if goes_on { Ok(()) } else { Err(ScrubError::Inconclusive("the node stops".into())) }
    }
}

impl Source for Metered<'_> {
    fn read_bytes(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        self.bytes.set(self.bytes.get() + bytes.len().max(READ_BYTES_MIN));
        self.file.read_bytes(bytes, at)
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }
}

/// LMDB's file for as long as nothing is committed to it.
struct WhileIdle<'a> {
    file: &'a Metered<'a>,
    is_idle: &'a dyn Fn() -> bool,
}

impl Source for WhileIdle<'_> {
    fn read_bytes(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        if self.file.bytes.get() >= TRANSACTION_BYTES && !(self.file.rest().is_ok() && (self.is_idle)()) {
            return Err(ErrorKind::Interrupted.into());
        }
        self.file.read_bytes(bytes, at)
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }
}

impl Scrub {
    /// Reads both files once.
    pub(crate) fn pass(&self, pause: Pause<'_>) -> Result<(), ScrubError> {
        let commit = *self.writer.lock();
        let seen = Cell::new(commit);
        let busy = Cell::new(Duration::ZERO);
        let pause = &|time: Duration| {
            let newest = *self.writer.lock();
            let left = if seen.replace(newest) == newest { busy.get() } else { BUSY_TIME };
            let time = if left.is_zero() { time } else { time * BUSY_FACTOR };
            busy.set(left.saturating_sub(time));
            pause(time)
        };
        let file = self.open(file_names::FILE, pause)?;
        let (identity, start) = self.confirmed(|| {
            let (identity, newest) = verify_heads(&self.path, &file).map_err(in_words)?;
            Ok((identity, schema::journal_start(newest.meta.get(JOURNAL).map(Vec::as_slice), newest.transaction)?))
        })?;
        let sectors = journal::sectors_of(identity.store);
        let format = journal::format_of(identity.format);
        let is_sound = |at: usize, sector: &[u8]| {
            sectors.is_intact(at, sector) || format < Format::Checksummed && sector.iter().all(|byte| *byte == 0)
        };
        let broken_chain = || {
            let bytes = self.journal(start.sectors, pause, &is_sound)?;
            Ok(Scan::of(&bytes, sectors, start, format).and_then(|scan| scan.check_rest()).err())
        };
        // A read may miss a record that is being appended, and see the next. It then finds that
        // record the second time. A commit moves the start of the journal.
        let is_same_commit = || commit.is_some() && *self.writer.lock() == commit;
        if self.memory.can_allocate((2 * start.sectors * journal::SECTOR_BYTES) as u64, 2)
            && let Some(why) = broken_chain()?.filter(|_| is_same_commit())
            && broken_chain()?.is_some_and(|again| again == why && is_same_commit())
        {
            return Err(ScrubError::Damaged(format!("{}: {why}", journal::FILE)));
        }
        for table in schema::table_names(identity.format).into_iter().filter(|table| !schema::is_rests(table)) {
            let rests = rests_of(table, identity.format);
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                next = self.confirmed(|| some_records(&file, (table, rests), &from))?;
                file.rest()?;
            }
        }
        self.confirmed(|| free_lists(&file).map_err(|why| format!("{}: {why}", file_names::FILE)))?;
        self.whole_commit(&file)
    }

    /// Lets the next start read the disk, where the damage is, and not the page cache. The store
    /// must be closed. The journal needs none of this, since a start writes it again.
    pub(crate) fn evict(&self) -> io::Result<()> {
        DirectFile::open(&self.path.join(file_names::FILE))?.evict()
    }

    /// Whether the files of a repaired store are still there.
    pub(crate) fn has_files_aside(&self) -> bool {
        self.path.join(super::set_aside::DIRECTORY).exists()
    }

    /// The content of a small file of the data directory, as the disk has it.
    pub(crate) fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let file = DirectFile::open(&self.path.join(name))?;
        let mut bytes = vec![0; (file.length()? as usize).min(16 << 20)];
        file.read_bytes(&mut bytes, 0).map(|()| bytes)
    }

    fn open<'a>(&self, name: &str, pause: Pause<'a>) -> Result<Metered<'a>, ScrubError> {
        match DirectFile::open(&self.path.join(name)) {
            Ok(file) => Ok(Metered { file, bytes: Cell::new(0), pause }),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err(ScrubError::Damaged(format!("{name}: it is missing")))
            }
            Err(error) => Err(ScrubError::Inconclusive(format!("{name} cannot be opened: {error}"))),
        }
    }

    /// Runs a short read transaction. If it fails, runs it again while the writer waits.
    fn confirmed<T>(&self, read: impl Fn() -> Checked<T>) -> Result<T, ScrubError> {
        read().or_else(|_| match *self.writer.lock() {
            Some(_) => read().map_err(ScrubError::Damaged),
            None => Err(ScrubError::Inconclusive("the last write to LMDB has failed".into())),
        })
    }

    /// The counts of a large table, and that no page is used twice, can be checked only against one
    /// whole commit. So this gives up at the next one.
    fn whole_commit(&self, file: &Metered<'_>) -> Result<(), ScrubError> {
        let before = *self.writer.lock();
        let is_idle = || before.is_some() && *self.writer.lock() == before;
        let verify = || verify_file(&self.path, &WhileIdle { file, is_idle: &is_idle });
        let found = verify().or_else(|_| verify());
        file.rest()?;
        found.err().filter(|_| is_idle()).map_or(Ok(()), |error| Err(ScrubError::Damaged(in_words(error))))
    }

    /// Reads the journal, and checks each sector by itself.
    fn journal(
        &self,
        sectors: usize,
        pause: Pause<'_>,
        is_sound: &dyn Fn(usize, &[u8]) -> bool,
    ) -> Result<Vec<u8>, ScrubError> {
        let file = self.open(journal::FILE, pause)?;
        let mut all = vec![0; sectors * journal::SECTOR_BYTES];
        for (at, bytes) in (0..).step_by(JOURNAL_READ_BYTES).zip(all.chunks_mut(JOURNAL_READ_BYTES)) {
            let first = at / journal::SECTOR_BYTES;
            // The finding, and the bytes for which it holds.
            let mut look = || {
                if let Err(error) = file.read_bytes(bytes, at as u64) {
                    return Some((format!("it cannot be read from sector {first} on: {error}"), Vec::new()));
                }
                let (at, sector) =
                    (first..).zip(bytes.chunks(journal::SECTOR_BYTES)).find(|(at, it)| !is_sound(*at, it))?;
                Some((format!("the checksum of sector {at} does not match"), sector.to_vec()))
            };
            let found = look();
            if let Some((why, _)) = found.filter(|found| pause(CONFIRM_TIME) && look().as_ref() == Some(found)) {
                return Err(ScrubError::Damaged(format!("{}: {why}", journal::FILE)));
            }
            file.rest()?;
        }
        Ok(all)
    }
}

/// Checks the records of `table` from the key `from` on, and returns the key at which to go on.
fn some_records(file: &Metered<'_>, (table, rests): (&str, Option<&str>), from: &[u8]) -> Checked<Option<Vec<u8>>> {
    let begin = file.bytes.get();
    let mut next = None;
    let checked = records_from(file, table, from, &mut |key, mut record| {
        if let Some(rests) = rests.filter(|_| may_have_rest(&record) && value_in(key, &record).is_err()) {
            records_from(file, rests, key, &mut |of, rest| {
                record.extend(rest.iter().filter(|_| of == key));
                Ok(false)
            })?;
        }
        value_in(key, &record)?;
        next = (file.bytes.get() - begin >= TRANSACTION_BYTES).then(|| [key, &[0]].concat());
        Ok(next.is_none())
    });
    checked.map(|()| next).map_err(|why| format!("{}: {why}", file_names::FILE))
}

fn in_words(error: OpenError) -> String {
    if let OpenError::Damaged(_, why) = error { why } else { error.to_string() }
}
