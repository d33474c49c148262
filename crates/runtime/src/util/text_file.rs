//! Reads small files whole, up to a size limit, and decodes those that people edit.
//!
//! Editors and shells on Windows often begin a file with a byte order mark, or write UTF-16. The
//! mark decides the encoding, and a file without one must be UTF-8: a wrong guess would silently
//! alter the text. No error names the file, so the caller must.

#![allow(clippy::disallowed_types, reason = "this module reads files")]

use encoding_rs_io::DecodeReaderBytesBuilder;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// The size limit of the records that a node keeps beside its database. They take a few kilobytes.
const RECORD_BYTES_MAX: u64 = 16 << 20;
/// The size limit of a configuration. Parsed, it can take a hundred times as much memory.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The size limit of a secret's file.
const SECRET_FILE_BYTES_MAX: u64 = 64 << 10;

const ENCODING_REMEDY: &str = "Save the file with the encoding UTF-8";

/// Returns a reader that yields the text of `input` as UTF-8, without its byte order mark. Bytes
/// that are not UTF-8 pass unchanged, so that the caller can say where they are.
pub fn utf8_reader(input: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input)
}

/// Like [`std::fs::read`], with a size limit. It is for files that a program has written.
pub fn read_bytes(file: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_at_most(file.as_ref(), RECORD_BYTES_MAX)
}

/// Like [`std::fs::read_to_string`], with the limit of [`read_bytes`].
pub fn read_to_string(file: impl AsRef<Path>) -> io::Result<String> {
    io::read_to_string(read_bytes(file)?.as_slice())
}

/// Limits the read itself, because a device or a pipe has no length, and may never end.
fn read_at_most(file: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(file)?.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        let why = format!("the file has more than {bytes_max} bytes, which is the limit: is it the right file?");
        return Err(io::Error::new(ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

/// Reads a text file that people edit.
pub fn read(file: &Path) -> Result<String, String> {
    decode(&read_at_most(file, FILE_BYTES_MAX).map_err(|error| error.to_string())?)
}

/// Reads the password or token in a file, by the rules of [`secret`].
pub fn read_secret(file: &Path) -> Result<String, String> {
    secret(&read_short(file)?).map(str::to_owned)
}

/// Like [`read`], for a file that holds a secret. An error shows none of its bytes.
pub fn read_short(file: &Path) -> Result<String, String> {
    let bytes = read_at_most(file, SECRET_FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    decode(&bytes)
        .map_err(|_| format!("the file is neither UTF-8 nor UTF-16 with a byte order mark. {ENCODING_REMEDY}"))
}

/// Returns the secret in `text`: its only line, without the byte order mark and the line breaks
/// that an editor adds. Spaces are part of the secret. A variable is often filled from a file, so
/// its value goes through this function too.
pub fn secret(text: &str) -> Result<&str, String> {
    match text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err("it is empty".into()),
        lines if lines.contains(['\r', '\n']) => Err("it must contain only the secret, on one line".into()),
        line => Ok(line),
    }
}

/// Decodes the contents of a text file.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let mut converted = Vec::new();
    utf8_reader(bytes).read_to_end(&mut converted).map_err(|error| error.to_string())?;
    refuse_zero_bytes(&converted)?;
    as_utf8(&converted).map(str::to_owned).map_err(|why| format!("{why}. {ENCODING_REMEDY}"))
}

/// Fails if `text` has a zero byte. That is valid UTF-8, so UTF-16 without a byte order mark would
/// otherwise pass for another text.
pub fn refuse_zero_bytes(text: &[u8]) -> Result<(), String> {
    if text.contains(&0) {
        return Err(format!(
            "it has a zero byte, so it is not text, or is UTF-16 without a byte order mark. {ENCODING_REMEDY}"
        ));
    }
    Ok(())
}

/// Like [`str::from_utf8`], with an error that gives the line and the column.
pub fn as_utf8(bytes: &[u8]) -> Result<&str, String> {
    str::from_utf8(bytes).map_err(|error| {
        let (before, rest) = bytes.split_at(error.valid_up_to());
        let before = String::from_utf8_lossy(before);
        let line = 1 + before.matches('\n').count();
        let column = 1 + before.chars().rev().take_while(|char| *char != '\n').count();
        format!("line {line}, column {column}: the byte 0x{:02x} is not UTF-8", rest[0])
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::NamedTempFile;

    fn saved(bytes: &[u8]) -> NamedTempFile {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        file
    }

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn the_byte_order_mark_decides_the_encoding() {
        for text in ["", "[", "{\"a\":\r\n \"Zürich\"}", &format!("x{}", "𝄞".repeat(9000))] {
            let marked = format!("\u{feff}{text}");
            for bytes in
                [text.into(), utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into()]
            {
                assert_eq!(read(saved(&bytes).path()).unwrap(), text);
            }
        }
    }

    #[test]
    fn another_encoding_is_refused_with_the_cause() {
        for (bytes, cause) in [
            (&b"{\n  \"name\": \"Z\xfcrich\"\n}"[..], "line 2, column 13: the byte 0xfc is not UTF-8"),
            (b"\xef\xbb\xbfZ\xfc", "line 1, column 2: the byte 0xfc is not UTF-8"),
            (&utf16("{}", u16::to_le_bytes), "UTF-16 without a byte order mark"),
        ] {
            let why = decode(bytes).unwrap_err();
            assert!(why.contains(cause), "{why}");
        }
    }

    #[test]
    fn a_secret_is_the_only_line_of_its_file() {
        for text in ["pä ss ", "pä ss \n", "pä ss \r\n\r\n", "\u{feff}pä ss \r\n"] {
            for bytes in [text.into(), utf16(&format!("\u{feff}{text}"), u16::to_le_bytes)] {
                assert_eq!(read_secret(saved(&bytes).path()).unwrap(), "pä ss ", "{text:?}");
            }
            assert_eq!(secret(text), Ok("pä ss "));
        }
        for (bytes, cause) in
            [(&b"\r\n"[..], "empty"), (b"one\ntwo\n", "one line"), (b"p\xe4ss", "UTF-8"), (b"p\0w\0", "UTF-8")]
        {
            let why = read_secret(saved(bytes).path()).unwrap_err();
            assert!(why.contains(cause) && !why.contains("e4"), "{why}");
        }
    }

    #[test]
    fn a_file_is_read_up_to_its_limit() {
        for (read, limit) in [(read as fn(&Path) -> _, FILE_BYTES_MAX), (read_secret, SECRET_FILE_BYTES_MAX)] {
            let longest = "x".repeat(limit as usize);
            assert!(read(saved(longest.as_bytes()).path()).is_ok_and(|text| text == longest));
            let too_long = saved((longest + "x").as_bytes());
            for file in [too_long.path(), Path::new("/dev/zero")] {
                assert!(read(file).is_err_and(|why| why.contains(&format!("more than {limit} bytes"))));
            }
        }
    }
}
