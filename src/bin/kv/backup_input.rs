//! Opens the input of `kv restore`. That is a file from `kv backup`, possibly saved again by an
//! editor, or a snapshot that `etcdctl snapshot save` took from a node or from etcd.
//!
//! Such a snapshot is either a bbolt database, or a backup padded with line breaks to a multiple of
//! 512 bytes. It ends with the SHA-256 of the preceding bytes. Any of these inputs may be
//! compressed with gzip.

#![allow(clippy::disallowed_types, reason = "this module reads or writes files")]

use flate2::read::MultiGzDecoder;
use paxos::backup::Head;
use paxos::backup::format2::{Line, Reader, State};
use paxos::etcd_snapshot;
use paxos_runtime::util::text_file;
use sha2::{Digest, Sha256};
use std::cell::RefCell;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// An etcd snapshot is padded to a multiple of this many bytes, before its hash is appended.
const SNAPSHOT_ALIGNMENT_BYTES: u64 = 512;
const SHA256_BYTES: usize = 32;

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
/// The compression and archive formats that the user must unpack before a restore.
const ARCHIVE_FORMATS: [ArchiveFormat; 7] = [
    ArchiveFormat { magic_offset: 0, magic: GZIP_MAGIC, unpack_command: "zcat" },
    ArchiveFormat { magic_offset: 0, magic: b"\x28\xb5\x2f\xfd", unpack_command: "zstdcat" },
    ArchiveFormat { magic_offset: 0, magic: b"\xfd7zXZ", unpack_command: "xzcat" },
    ArchiveFormat { magic_offset: 0, magic: b"BZh", unpack_command: "bzcat" },
    ArchiveFormat { magic_offset: 0, magic: b"PK\x03\x04", unpack_command: "unzip -p" },
    ArchiveFormat { magic_offset: 257, magic: b"ustar\0", unpack_command: "tar -xOf" },
    ArchiveFormat { magic_offset: 257, magic: b"ustar  \0", unpack_command: "tar -xOf" },
];

/// How to recognise a compression or archive format, and how to unpack it.
struct ArchiveFormat {
    /// The position of the magic bytes in a file.
    magic_offset: usize,
    magic: &'static [u8],
    unpack_command: &'static str,
}

/// The backup to restore, in a file that the restore can read several times.
pub(crate) struct BackupInput {
    file: File,
    /// How many bytes at the start of the file are the backup's text. For a snapshot, this excludes
    /// the hash at the end. For a plain backup it is `u64::MAX`.
    text_bytes: u64,
}

/// Where a line is in the text of a backup, and what it was when it was first read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LinePlace {
    offset: u64,
    length: u32,
    checksum: u32,
}

/// The position of a [`TrackingReader`], and the checksum of what it has read since the last call
/// of [`ReadPosition::take_place`].
#[derive(Default)]
struct ReadPosition {
    start: u64,
    end: u64,
    hasher: crc32fast::Hasher,
}

impl ReadPosition {
    fn take_place(&mut self) -> LinePlace {
        let offset = std::mem::replace(&mut self.start, self.end);
        let length = u32::try_from(self.end - offset).unwrap_or(u32::MAX);
        LinePlace { offset, length, checksum: std::mem::take(&mut self.hasher).finalize() }
    }
}

/// Records how far its user has read.
struct TrackingReader<'a, R> {
    input: R,
    position: &'a RefCell<ReadPosition>,
}

impl<R: BufRead> Read for TrackingReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

impl<R: BufRead> BufRead for TrackingReader<'_, R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.input.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        // The consumed bytes are still buffered, so this reads nothing.
        if count > 0
            && let Ok(buffered) = self.input.fill_buf()
        {
            let mut position = self.position.borrow_mut();
            position.hasher.update(&buffered[..count]);
            position.end += count as u64;
        }
        self.input.consume(count);
    }
}

impl From<File> for BackupInput {
    /// Wraps a file that contains only a backup.
    fn from(file: File) -> BackupInput {
        BackupInput { file, text_bytes: u64::MAX }
    }
}

impl BackupInput {
    /// Opens a backup or an etcd snapshot, and verifies a snapshot's SHA-256. An error text has no
    /// subject, as in "is damaged": the caller puts the file's name before it.
    pub(crate) fn open(path: &Path) -> Result<BackupInput, String> {
        let mut file = open_or_copy_for_rereading(path).map_err(read_error_message)?;
        if read_first_block(&file)?.starts_with(GZIP_MAGIC) {
            file = copy_to_temporary_file(MultiGzDecoder::new(file))
                .map_err(|error| format!("is compressed with gzip, and cannot be unpacked: {error}"))?;
        }
        let beginning = read_first_block(&file)?;
        let length = file.metadata().map_err(read_error_message)?.len();
        if beginning.get(16..20) == Some(&etcd_snapshot::MAGIC) {
            return BackupInput::from_etcd_snapshot(file, length);
        }
        let has_bytes_at = |at: usize, bytes| beginning.get(at..).is_some_and(|rest| rest.starts_with(bytes));
        if let Some(format) = ARCHIVE_FORMATS.iter().find(|format| has_bytes_at(format.magic_offset, format.magic)) {
            let command = format.unpack_command;
            return Err(format!("is compressed, or an archive: run `{command} FILE | kv restore -`"));
        }
        if let [b'{', 0, ..] | [0, b'{', ..] = beginning[..] {
            return Err("is UTF-16 without a byte order mark: save it with the encoding UTF-8".into());
        }
        if length % SNAPSHOT_ALIGNMENT_BYTES != SHA256_BYTES as u64 || !beginning.starts_with(b"{\"") {
            return Ok(file.into());
        }
        let text_bytes = length - SHA256_BYTES as u64;
        let mut stored_hash = [0; SHA256_BYTES];
        file.read_exact_at(&mut stored_hash, text_bytes).map_err(read_error_message)?;
        if sha256_of_prefix(&file, text_bytes).map_err(read_error_message)? == stored_hash {
            Ok(BackupInput { file, text_bytes })
        } else if str::from_utf8(&stored_hash).is_ok() {
            // The file ends in text, so it is probably a plain backup that has the length of a
            // snapshot by chance. A backup has its own checksum, which is verified when it is read.
            Ok(file.into())
        } else {
            Err("is damaged: it looks like a snapshot, but does not end with the SHA-256 of its contents".into())
        }
    }

    /// Converts a snapshot in etcd's format into a backup in a temporary file.
    fn from_etcd_snapshot(file: File, length: u64) -> Result<BackupInput, String> {
        if length % SNAPSHOT_ALIGNMENT_BYTES != SHA256_BYTES as u64 {
            return Err(
                "is truncated, or is the `db` file of an etcd data directory: it lacks the SHA-256 with which a snapshot \
                 ends. Take a snapshot with `etcdctl snapshot save`"
                    .into(),
            );
        }
        let length = length - SHA256_BYTES as u64;
        let mut stored_hash = [0; SHA256_BYTES];
        file.read_exact_at(&mut stored_hash, length).map_err(read_error_message)?;
        if sha256_of_prefix(&file, length).map_err(read_error_message)? != stored_hash {
            return Err(
                "is damaged: it is a snapshot of etcd, and does not end with the SHA-256 of its contents".into()
            );
        }
        let backup = tempfile::tempfile()
            .map_err(|error| format!("cannot be converted, because creating a temporary file failed: {error}"))?;
        etcd_snapshot::EtcdSnapshot::open(file, length)?.write_backup(BufWriter::new(&backup))?;
        Ok(backup.into())
    }

    /// Reads the backup from its beginning, and undoes changes that editors and shells on Windows
    /// make. The reader yields the bytes as `kv backup` wrote them: UTF-8, with no byte order mark
    /// and no carriage returns.
    pub(crate) fn text_reader(&mut self) -> Result<impl BufRead, String> {
        self.file.rewind().map_err(read_error_message)?;
        Ok(BufReader::new(CarriageReturnFilter(text_file::utf8_reader((&self.file).take(self.text_bytes)))))
    }

    /// Reads and verifies the whole backup, and calls `each` for every line. Afterwards
    /// [`BackupInput::read_line`] can read the lines in any order.
    pub(super) fn for_each_line(
        &mut self,
        mut each: impl FnMut(Line, LinePlace),
    ) -> Result<(Head, Option<State>), String> {
        let position = RefCell::new(ReadPosition::default());
        let beginning = {
            let mut reader = Reader::new(TrackingReader { input: self.text_reader()?, position: &position })?;
            position.borrow_mut().take_place();
            for line in &mut reader {
                each(line?, position.borrow_mut().take_place());
            }
            (reader.head, reader.state)
        };
        self.undo_conversions(position.into_inner().end)?;
        Ok(beginning)
    }

    /// Replaces a file that an editor has converted with a temporary copy of the original text, in
    /// which the places of the lines are valid. `text_bytes` is the length of that text.
    fn undo_conversions(&mut self, text_bytes: u64) -> Result<(), String> {
        let length = self.file.metadata().map_err(read_error_message)?.len().min(self.text_bytes);
        let mut first = [0; 2];
        self.file.read_exact_at(&mut first, 0).map_err(read_error_message)?;
        if length != text_bytes || first != *b"{\"" {
            let copy = copy_to_temporary_file(self.text_reader()?);
            *self = copy.map_err(|error| format!("cannot be converted in a temporary file: {error}"))?.into();
        }
        Ok(())
    }

    /// Reads the line at `place` again, without the white space around it.
    pub(super) fn read_line(&self, place: LinePlace) -> Result<String, String> {
        let mut bytes = vec![0; place.length as usize];
        self.file.read_exact_at(&mut bytes, place.offset).map_err(read_error_message)?;
        let text = str::from_utf8(bytes.trim_ascii()).ok().filter(|_| crc32fast::hash(&bytes) == place.checksum);
        text.map(str::to_owned).ok_or_else(|| format!("has another line at byte {}", place.offset))
    }
}

/// Reads the first block of a file, and rewinds the file.
fn read_first_block(mut file: &File) -> Result<Vec<u8>, String> {
    let mut beginning = Vec::new();
    file.take(SNAPSHOT_ALIGNMENT_BYTES)
        .read_to_end(&mut beginning)
        .and_then(|_| file.rewind())
        .map_err(read_error_message)?;
    Ok(beginning)
}

fn read_error_message(error: io::Error) -> String {
    format!("cannot be read: {error}")
}

/// Opens `path` so that it can be read repeatedly. The standard input (`-`) and pipes are first
/// copied to an anonymous temporary file.
fn open_or_copy_for_rereading(path: &Path) -> io::Result<File> {
    if path == Path::new("-") {
        return copy_to_temporary_file(io::stdin());
    }
    let file = File::open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { copy_to_temporary_file(file) }
}

fn copy_to_temporary_file(mut input: impl Read) -> io::Result<File> {
    let mut copy = tempfile::tempfile()?;
    io::copy(&mut input, &mut copy)?;
    copy.rewind()?;
    Ok(copy)
}

/// Returns the SHA-256 of the first `length` bytes.
fn sha256_of_prefix(mut file: &File, length: u64) -> io::Result<[u8; SHA256_BYTES]> {
    file.rewind()?;
    let mut input = file.take(length);
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        match input.read(&mut buffer)? {
            0 => return Ok(hasher.finalize().into()),
            count => hasher.update(&buffer[..count]),
        }
    }
}

/// A reader that drops carriage returns. No data is lost: a backup is JSON, so it stores a carriage
/// return in a value as `\r`.
struct CarriageReturnFilter<R>(R);

impl<R: Read> Read for CarriageReturnFilter<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.0.read(buffer)?;
            let mut kept = 0;
            for at in 0..count {
                if buffer[at] != b'\r' {
                    buffer[kept] = buffer[at];
                    kept += 1;
                }
            }
            // Read again if only carriage returns arrived, since returning 0 would signal the end
            // of the file.
            if kept > 0 || count == 0 {
                return Ok(kept);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_carriage_returns_are_left_out() {
        for (saved, text) in [("a\r\nb\n", "a\nb\n"), ("\r\r", ""), ("", ""), ("\ra\r", "a")] {
            for size in [1, 2, 64] {
                let mut read = String::new();
                let mut input = BufReader::with_capacity(size, CarriageReturnFilter(saved.as_bytes()));
                input.read_to_string(&mut read).expect("text");
                assert_eq!(read, text, "{saved:?}");
            }
        }
    }
}
