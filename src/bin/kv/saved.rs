//! The file that `kv restore` reads: as `kv backup` wrote it, or as a person saved it again.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use paxos::text_file::Utf8Reader;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;

/// Opens a backup so that it can be read repeatedly. Standard input (`-`) and pipes are first
/// copied to an anonymous temporary file.
pub(crate) fn open(path: &Path) -> io::Result<File> {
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

/// Reads a backup from its beginning, and undoes changes that editors and shells on Windows make.
/// The reader yields the bytes as `kv backup` wrote them: UTF-8, with no byte order mark and no
/// carriage returns.
pub(crate) fn from_beginning(file: &mut File) -> io::Result<impl io::BufRead> {
    file.rewind()?;
    Ok(BufReader::new(PlainLineBreaks(Utf8Reader::new(file))))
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
