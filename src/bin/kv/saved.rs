//! The file that `kv restore` reads: as `kv backup` wrote it, as a person saved it again, or as
//! `etcdctl snapshot save` got it from a node or from etcd.
//!
//! Such a snapshot is a file of bbolt, or a backup with line breaks up to a multiple of 512 bytes.
//! The SHA-256 of all that follows. Any of these may be compressed with gzip.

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

const GZIP: &[u8] = b"\x1f\x8b";
/// The formats that are not unpacked: where each has which bytes, and the command that unpacks it.
const PACKED: [(usize, &[u8], &str); 7] = [
    (0, GZIP, "zcat"),
    (0, b"\x28\xb5\x2f\xfd", "zstdcat"),
    (0, b"\xfd7zXZ", "xzcat"),
    (0, b"BZh", "bzcat"),
    (0, b"PK\x03\x04", "unzip -p"),
    (257, b"ustar\0", "tar -xOf"),
    (257, b"ustar  \0", "tar -xOf"),
];

/// A backup that can be read repeatedly.
pub(crate) struct Saved {
    file: File,
    /// The bytes of the file that are text, at most.
    text_bytes: u64,
}

impl From<File> for Saved {
    /// A file that has nothing but a backup.
    fn from(file: File) -> Saved {
        Saved { file, text_bytes: u64::MAX }
    }
}

impl Saved {
    /// Opens a backup, and verifies the hash of a snapshot. An error goes on after the file's name.
    pub(crate) fn open(path: &Path) -> Result<Saved, String> {
        let mut file = rereadable(path).map_err(unreadable)?;
        if beginning_of(&file)?.starts_with(GZIP) {
            file = keep(MultiGzDecoder::new(file))
                .map_err(|error| format!("is compressed with gzip, and cannot be unpacked: {error}"))?;
        }
        let beginning = beginning_of(&file)?;
        let length = file.metadata().map_err(unreadable)?.len();
        if beginning.get(16..20) == Some(&etcd_snapshot::MAGIC) {
            return Saved::of_etcd(file, length);
        }
        let has = |at: usize, bytes| beginning.get(at..).is_some_and(|rest| rest.starts_with(bytes));
        if let Some((.., command)) = PACKED.iter().find(|(at, bytes, _)| has(*at, bytes)) {
            return Err(format!("is compressed, or an archive: run `{command} FILE | kv restore -`"));
        }
        if length % BLOCK_BYTES != HASH_BYTES as u64 || !beginning.starts_with(b"{\"") {
            return Ok(file.into());
        }
        let text_bytes = length - HASH_BYTES as u64;
        let mut end = [0; HASH_BYTES];
        file.read_exact_at(&mut end, text_bytes).map_err(unreadable)?;
        if hash(&file, text_bytes).map_err(unreadable)? == end {
            Ok(Saved { file, text_bytes })
        } else if str::from_utf8(&end).is_ok() {
            // A plain backup may have this length by chance. Its own checksum decides.
            Ok(file.into())
        } else {
            Err("is damaged: it ends like a snapshot, but not with the SHA-256 of its contents".into())
        }
    }

    /// Converts a snapshot in etcd's format, in a temporary file.
    fn of_etcd(file: File, length: u64) -> Result<Saved, String> {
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
        Ok(BufReader::new(PlainLineBreaks(Utf8Reader::new((&self.file).take(self.text_bytes)))))
    }
}

/// The first block of a file. The next read begins at its start again.
fn beginning_of(mut file: &File) -> Result<Vec<u8>, String> {
    let mut beginning = Vec::new();
    file.take(BLOCK_BYTES).read_to_end(&mut beginning).and_then(|_| file.rewind()).map_err(unreadable)?;
    Ok(beginning)
}

fn unreadable(error: io::Error) -> String {
    format!("cannot be read: {error}")
}

/// Standard input (`-`) and pipes are first copied to an anonymous temporary file.
fn rereadable(path: &Path) -> io::Result<File> {
    if path == Path::new("-") {
        return keep(io::stdin());
    }
    let file = File::open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { keep(file) }
}

fn keep(mut input: impl Read) -> io::Result<File> {
    let mut kept = tempfile::tempfile()?;
    io::copy(&mut input, &mut kept)?;
    kept.rewind()?;
    Ok(kept)
}

/// The SHA-256 of the first `length` bytes.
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

/// Leaves out carriage returns. A backup has none, since JSON escapes those of a value.
struct PlainLineBreaks<R>(R);

impl<R: Read> Read for PlainLineBreaks<R> {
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
            // No bytes would mean the end of the file.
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
                let mut input = BufReader::with_capacity(size, PlainLineBreaks(saved.as_bytes()));
                input.read_to_string(&mut read).expect("text");
                assert_eq!(read, text, "{saved:?}");
            }
        }
    }
}
