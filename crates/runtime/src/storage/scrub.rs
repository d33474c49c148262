//! The scrubber reads the files of a running store in the background, to find damage before a
//! restart depends on those files. It changes no file.
//!
//! The scrubber bypasses the page cache, and limits its read rate. It reads LMDB's file in short
//! batches: each starts from the newest commit, and checks the pages and checksums of the next few
//! records. LMDB does not know about these reads, so a concurrent commit may overwrite a page that
//! is being read. An error therefore counts as damage only if it occurs again in a second read,
//! during which nothing is committed.

use super::lmdb::codec::verify_and_strip_checksum;
use super::lmdb::direct_file::DirectIoFile;
use super::lmdb::file_names;
use super::lmdb::layout::{DataFileCheckResult, FileReader};
use super::lmdb::open_check::{verify_commit_headers, verify_file};
use super::lmdb::schema::{self, JOURNAL_START_KEY, record_tail_table_name};
use super::lmdb::split_table::may_be_split_record_head;
use super::lmdb::transaction::WriterLock;
use super::lmdb::verify::{verify_free_lists, visit_records_from_key};
use super::{OpenError, journal, migration};
use crate::memory::Gauge;
use paxos_storage::recovery::JournalScan;
use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;

/// The scrubber's maximum read rate.
const READ_BYTES_PER_SECOND: f64 = (8 << 20) as f64;
/// After each checkpoint, the scrubber slows down by this factor for
/// [`CHECKPOINT_SLOWDOWN_DURATION`]. A node that writes checkpoints all the time needs the disk's
/// bandwidth.
const CHECKPOINT_SLOWDOWN_FACTOR: u32 = 4;
const CHECKPOINT_SLOWDOWN_DURATION: Duration = Duration::from_secs(1);
/// For rate limiting, every read counts as at least this many bytes. This limits the scrubber to
/// 512 reads per second.
const COUNTED_BYTES_PER_READ_MIN: usize = 16 << 10;
/// The scrubber checks this many bytes of LMDB's file in one batch, and then pauses.
const BYTES_CHECKED_PER_BATCH: usize = 512 << 10;
/// The size of one read of the journal. It is small, because a direct read blocks appends to the
/// file.
const JOURNAL_READ_BYTES: usize = 64 << 10;
/// The delay before a journal sector that looks damaged is read again. A sector may look damaged
/// while it is being written, but a write takes less time than this.
const DAMAGED_SECTOR_REREAD_DELAY: Duration = Duration::from_millis(100);

/// A callback that sleeps for the given time. It returns false if the scrub must stop.
pub(crate) type PauseCallback<'a> = &'a dyn Fn(Duration) -> bool;

/// Why a scrub pass ended early.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ScrubError {
    /// Damage was found. The text names the file and the problem.
    Damaged(String),
    /// The pass could not tell whether the files are damaged. The text says why.
    Inconclusive(String),
}

/// Checks the files of one running store for damage, by reading them in the background.
pub struct Scrubber {
    pub(super) path: PathBuf,
    pub(super) writer: WriterLock,
    pub(super) memory: Gauge,
}

/// A file that counts the bytes read from it, in order to limit the read rate.
struct ThrottledFile<'a> {
    file: DirectIoFile,
    bytes: Cell<usize>,
    pause: PauseCallback<'a>,
}

impl ThrottledFile<'_> {
    /// Sleeps long enough to keep the reads since the last call within the rate limit.
    fn throttle(&self) -> Result<(), ScrubError> {
        let may_continue = (self.pause)(Duration::from_secs_f64(self.bytes.take() as f64 / READ_BYTES_PER_SECOND));
        if may_continue {
            Ok(())
        } else {
            Err(ScrubError::Inconclusive("the scrub was cancelled because the node is stopping".into()))
        }
    }
}

impl FileReader for ThrottledFile<'_> {
    fn read_bytes(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        self.bytes.set(self.bytes.get() + bytes.len().max(COUNTED_BYTES_PER_READ_MIN));
        self.file.read_bytes(bytes, at)
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }
}

/// A rate-limited reader of LMDB's file that is valid for only one commit. Once another transaction
/// is committed to the file, its reads soon fail with `Interrupted`.
struct SingleCommitReader<'a> {
    file: &'a ThrottledFile<'a>,
    is_idle: &'a dyn Fn() -> bool,
}

impl FileReader for SingleCommitReader<'_> {
    fn read_bytes(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        if self.file.bytes.get() >= BYTES_CHECKED_PER_BATCH && !(self.file.throttle().is_ok() && (self.is_idle)()) {
            return Err(ErrorKind::Interrupted.into());
        }
        self.file.read_bytes(bytes, at)
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }
}

impl Scrubber {
    /// Checks LMDB's data file and the journal once.
    pub(crate) fn run_pass(&self, pause: PauseCallback<'_>) -> Result<(), ScrubError> {
        let commit = *self.writer.lock();
        let last_seen_commit = Cell::new(commit);
        let slowdown_left = Cell::new(Duration::ZERO);
        let pause = &|time: Duration| {
            let newest = *self.writer.lock();
            let left = if last_seen_commit.replace(newest) == newest {
                slowdown_left.get()
            } else {
                CHECKPOINT_SLOWDOWN_DURATION
            };
            let time = if left.is_zero() { time } else { time * CHECKPOINT_SLOWDOWN_FACTOR };
            slowdown_left.set(left.saturating_sub(time));
            pause(time)
        };
        let file = self.open_throttled(file_names::DATA_FILE, pause)?;
        let (identity, start) = self.read_and_confirm_damage(|| {
            let (identity, newest) = verify_commit_headers(&self.path, &file).map_err(describe_open_error)?;
            Ok((
                identity,
                schema::decode_journal_start(
                    newest.meta.get(JOURNAL_START_KEY).map(Vec::as_slice),
                    newest.transaction,
                )?,
            ))
        })?;
        let sectors = journal::sector_codec_for_store(identity.store);
        let may_have_zeros = migration::may_have_zeros(identity.format);
        let is_valid_sector = |at: usize, sector: &[u8]| {
            sectors.is_intact(at, sector) || may_have_zeros && sector.iter().all(|byte| *byte == 0)
        };
        let check_record_sequence = || {
            let mut bytes = self.read_journal(start.sectors, pause, &is_valid_sector)?;
            migration::convert_journal_in_memory(&mut bytes, &identity, start);
            Ok(JournalScan::from_file(&bytes, sectors, start).and_then(|scan| scan.check_remaining_sectors()).err())
        };
        // Two races can make an intact journal look damaged. First, a read that overlaps with
        // appends may miss one record, yet see the next. So report an error only if a second read
        // finds the same error. Second, an LMDB commit moves the start of the journal. So report an
        // error only if LMDB has committed nothing since this pass began.
        let is_same_commit = || commit.is_some() && *self.writer.lock() == commit;
        if self.memory.can_allocate((2 * start.sectors * journal::SECTOR_BYTES) as u64, 2)
            && let Some(why) = check_record_sequence()?.filter(|_| is_same_commit())
            && check_record_sequence()?.is_some_and(|again| again == why && is_same_commit())
        {
            return Err(ScrubError::Damaged(format!("{}: {why}", journal::JOURNAL_FILE)));
        }
        for table in schema::table_names().into_iter().filter(|table| !schema::is_record_tail_table(table)) {
            let rests = record_tail_table_name(table);
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                next = self.read_and_confirm_damage(|| verify_next_record_batch(&file, table, rests, &from))?;
                file.throttle()?;
            }
        }
        self.read_and_confirm_damage(|| {
            verify_free_lists(&file).map_err(|why| format!("{}: {why}", file_names::DATA_FILE))
        })?;
        self.verify_whole_commit(&file)
    }

    /// Evicts LMDB's data file from the page cache. The next start of the node then sees the damage
    /// on the disk, instead of an intact cached copy. The store must be closed. The journal needs
    /// no eviction, because it is rewritten at each start.
    pub(crate) fn evict_from_page_cache(&self) -> io::Result<()> {
        DirectIoFile::open(&self.path.join(file_names::DATA_FILE))?.evict_from_page_cache()
    }

    /// Whether the data directory still has the subdirectory `damaged`, into which a repair moves
    /// the files of a damaged store.
    pub(crate) fn has_damaged_files_directory(&self) -> bool {
        self.path.join(super::set_aside::DAMAGED_FILES_DIRECTORY).exists()
    }

    /// Reads a small file of the data directory, bypassing the page cache.
    pub(crate) fn read_file_uncached(&self, name: &str) -> io::Result<Vec<u8>> {
        let file = DirectIoFile::open(&self.path.join(name))?;
        let mut bytes = vec![0; (file.length()? as usize).min(16 << 20)];
        file.read_bytes(&mut bytes, 0).map(|()| bytes)
    }

    fn open_throttled<'a>(&self, name: &str, pause: PauseCallback<'a>) -> Result<ThrottledFile<'a>, ScrubError> {
        match DirectIoFile::open(&self.path.join(name)) {
            Ok(file) => Ok(ThrottledFile { file, bytes: Cell::new(0), pause }),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err(ScrubError::Damaged(format!("{name}: it is missing from the data directory")))
            }
            Err(error) => Err(ScrubError::Inconclusive(format!("{name} cannot be opened: {error}"))),
        }
    }

    /// Runs `read`. A failure may be caused by a concurrent commit, so `read` is then repeated with
    /// commits locked out. Only a second failure is reported as damage.
    fn read_and_confirm_damage<T>(&self, read: impl Fn() -> DataFileCheckResult<T>) -> Result<T, ScrubError> {
        read().or_else(|_| match *self.writer.lock() {
            Some(_) => read().map_err(ScrubError::Damaged),
            None => Err(ScrubError::Inconclusive(
                "a read error could not be confirmed as damage, because the last write to LMDB failed".into(),
            )),
        })
    }

    /// Verifies all pages of the newest commit in a single traversal. Checks in batches cannot
    /// detect a page that is used twice, or wrong page and record counts in a large table. Gives up
    /// without an error if another commit happens meanwhile.
    fn verify_whole_commit(&self, file: &ThrottledFile<'_>) -> Result<(), ScrubError> {
        let before = *self.writer.lock();
        let is_idle = || before.is_some() && *self.writer.lock() == before;
        let verify = || verify_file(&self.path, &SingleCommitReader { file, is_idle: &is_idle });
        let found = verify().or_else(|_| verify());
        file.throttle()?;
        match found {
            Err(error) if is_idle() => Err(ScrubError::Damaged(describe_open_error(error))),
            _ => Ok(()),
        }
    }

    /// Reads the journal, and checks each sector's checksum.
    fn read_journal(
        &self,
        sectors: usize,
        pause: PauseCallback<'_>,
        is_valid_sector: &dyn Fn(usize, &[u8]) -> bool,
    ) -> Result<Vec<u8>, ScrubError> {
        let file = self.open_throttled(journal::JOURNAL_FILE, pause)?;
        let mut all = vec![0; sectors * journal::SECTOR_BYTES];
        for (at, bytes) in (0..).step_by(JOURNAL_READ_BYTES).zip(all.chunks_mut(JOURNAL_READ_BYTES)) {
            let first = at / journal::SECTOR_BYTES;
            // Reads this chunk. Returns the first error, if any, with the bytes of the damaged
            // sector.
            let mut find_identity_file_damage = || {
                if let Err(error) = file.read_bytes(bytes, at as u64) {
                    return Some((
                        format!("the journal file cannot be read, starting at sector {first}: {error}"),
                        Vec::new(),
                    ));
                }
                let (at, sector) = (first..)
                    .zip(bytes.chunks(journal::SECTOR_BYTES))
                    .find(|(at, sector)| !is_valid_sector(*at, sector))?;
                Some((format!("the checksum of sector {at} does not match"), sector.to_vec()))
            };
            let found = find_identity_file_damage();
            if let Some((why, _)) = found.filter(|found| {
                pause(DAMAGED_SECTOR_REREAD_DELAY) && find_identity_file_damage().as_ref() == Some(found)
            }) {
                return Err(ScrubError::Damaged(format!("{}: {why}", journal::JOURNAL_FILE)));
            }
            file.throttle()?;
        }
        Ok(all)
    }
}

/// Verifies the checksums of the next batch of records of `table`, starting at the key `from`. Long
/// records are split in two, and `rests` names the table that holds their last bytes. Returns the
/// key at which to continue, or `None` at the end of the table.
fn verify_next_record_batch(
    file: &ThrottledFile<'_>,
    table: &str,
    rests: Option<&str>,
    from: &[u8],
) -> DataFileCheckResult<Option<Vec<u8>>> {
    let begin = file.bytes.get();
    let mut next = None;
    let checked = visit_records_from_key(file, table, from, &mut |key, mut record| {
        if let Some(rests) =
            rests.filter(|_| may_be_split_record_head(&record) && verify_and_strip_checksum(key, &record).is_err())
        {
            visit_records_from_key(file, rests, key, &mut |rest_key, rest| {
                record.extend(rest.iter().filter(|_| rest_key == key));
                Ok(false)
            })?;
        }
        verify_and_strip_checksum(key, &record)?;
        next = (file.bytes.get() - begin >= BYTES_CHECKED_PER_BATCH).then(|| [key, &[0]].concat());
        Ok(next.is_none())
    });
    checked.map(|()| next).map_err(|why| format!("{}: {why}", file_names::DATA_FILE))
}

fn describe_open_error(error: OpenError) -> String {
    if let OpenError::Damaged(_, why) = error { why } else { error.to_string() }
}
