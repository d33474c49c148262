//! Opens the input of `kv restore`. That is a file from `kv backup`, possibly saved again by an
//! editor, or a snapshot that `etcdctl snapshot save` took from a node or from etcd.
//!
//! Such a snapshot is either a bbolt database, or a backup padded with line breaks to a multiple of
//! 512 bytes. It ends with the SHA-256 of the preceding bytes. Any of these inputs may be
//! compressed with gzip.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use flate2::read::MultiGzDecoder;
use paxos::etcd_snapshot;
use paxos::text_file::Utf8Reader;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// A snapshot is padded to a multiple of this many bytes.
const BLOCK_BYTES: u64 = 512;
const HASH_BYTES: usize = 32;

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
/// The formats that the user must unpack first: the offset of the magic bytes, the magic bytes, and
/// the command that unpacks the format.
const ARCHIVE_FORMATS: [(usize, &[u8], &str); 7] = [
    (0, GZIP_MAGIC, "zcat"),
    (0, b"\x28\xb5\x2f\xfd", "zstdcat"),
    (0, b"\xfd7zXZ", "xzcat"),
    (0, b"BZh", "bzcat"),
    (0, b"PK\x03\x04", "unzip -p"),
    (257, b"ustar\0", "tar -xOf"),
    (257, b"ustar  \0", "tar -xOf"),
];

/// A backup that can be read repeatedly.
pub(crate) struct BackupInput {
    file: File,
    /// The maximum number of bytes to read as text. This excludes the hash at the end of a
    /// snapshot.
    text_bytes: u64,
}

impl From<File> for BackupInput {
    /// Wraps a file that contains only a backup.
    fn from(file: File) -> BackupInput {
        BackupInput { file, text_bytes: u64::MAX }
    }
}

impl BackupInput {
    /// Opens a backup, and verifies the hash if it is a snapshot. An error is worded to follow the
    /// file's name in a sentence.
    pub(crate) fn open(path: &Path) -> Result<BackupInput, String> {
        let mut file = open_rereadable(path).map_err(unreadable)?;
        if beginning_of(&file)?.starts_with(GZIP_MAGIC) {
            file = copy_to_temporary_file(MultiGzDecoder::new(file))
                .map_err(|error| format!("is compressed with gzip, and cannot be unpacked: {error}"))?;
        }
        let beginning = beginning_of(&file)?;
        let length = file.metadata().map_err(unreadable)?.len();
        if beginning.get(16..20) == Some(&etcd_snapshot::MAGIC) {
            return BackupInput::from_etcd_snapshot(file, length);
        }
        let has = |at: usize, bytes| beginning.get(at..).is_some_and(|rest| rest.starts_with(bytes));
        if let Some((.., command)) = ARCHIVE_FORMATS.iter().find(|(at, bytes, _)| has(*at, bytes)) {
            return Err(format!("is compressed, or an archive: run `{command} FILE | kv restore -`"));
        }
        if length % BLOCK_BYTES != HASH_BYTES as u64 || !beginning.starts_with(b"{\"") {
            return Ok(file.into());
        }
        let text_bytes = length - HASH_BYTES as u64;
        let mut end = [0; HASH_BYTES];
        file.read_exact_at(&mut end, text_bytes).map_err(unreadable)?;
        if hash(&file, text_bytes).map_err(unreadable)? == end {
            Ok(BackupInput { file, text_bytes })
        } else if str::from_utf8(&end).is_ok() {
            // A plain backup may have this length by chance. Its own checksum is verified when it
            // is read.
            Ok(file.into())
        } else {
            Err("is damaged: it ends like a snapshot, but not with the SHA-256 of its contents".into())
        }
    }

    /// Converts a snapshot in etcd's format into a backup in a temporary file.
    fn from_etcd_snapshot(file: File, length: u64) -> Result<BackupInput, String> {
        if length % BLOCK_BYTES != HASH_BYTES as u64 {
            return Err(
                "is truncated, or the `db` of a data directory of etcd: it lacks the SHA-256 with which a snapshot \
                        ends. Take one with `etcdctl snapshot save`"
                    .into(),
            );
        }
        let length = length - HASH_BYTES as u64;
        let mut end = [0; HASH_BYTES];
        file.read_exact_at(&mut end, length).map_err(unreadable)?;
        if hash(&file, length).map_err(unreadable)? != end {
            return Err(
                "is damaged: it is a snapshot of etcd, and does not end with the SHA-256 of its contents".into()
            );
        }
        let backup =
            tempfile::tempfile().map_err(|error| format!("cannot be converted in a temporary file: {error}"))?;
        etcd_snapshot::Snapshot::open(file, length)?.write_backup(BufWriter::new(&backup))?;
        Ok(backup.into())
    }

    /// Reads the backup from its beginning, and undoes changes that editors and shells on Windows
    /// make. The reader yields the bytes as `kv backup` wrote them: UTF-8, with no byte order mark
    /// and no carriage returns.
    pub(crate) fn text(&mut self) -> Result<impl BufRead, String> {
        self.file.rewind().map_err(unreadable)?;
        Ok(BufReader::new(CarriageReturnFilter(Utf8Reader::new((&self.file).take(self.text_bytes)))))
    }
}

/// Reads the first block of a file, and rewinds the file.
fn beginning_of(mut file: &File) -> Result<Vec<u8>, String> {
    let mut beginning = Vec::new();
    file.take(BLOCK_BYTES).read_to_end(&mut beginning).and_then(|_| file.rewind()).map_err(unreadable)?;
    Ok(beginning)
}

fn unreadable(error: io::Error) -> String {
    format!("cannot be read: {error}")
}

/// Opens `path` so that it can be read repeatedly. The standard input (`-`) and pipes are first
/// copied to an anonymous temporary file.
fn open_rereadable(path: &Path) -> io::Result<File> {
    if path == Path::new("-") {
        return copy_to_temporary_file(io::stdin());
    }
    let file = File::open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { copy_to_temporary_file(file) }
}

fn copy_to_temporary_file(mut input: impl Read) -> io::Result<File> {
    let mut kept = tempfile::tempfile()?;
    io::copy(&mut input, &mut kept)?;
    kept.rewind()?;
    Ok(kept)
}

/// Returns the SHA-256 of the first `length` bytes.
fn hash(mut file: &File, length: u64) -> io::Result<[u8; HASH_BYTES]> {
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

/// A reader that drops carriage returns. A backup contains none, since JSON escapes those in a
/// value.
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
