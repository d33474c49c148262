//! Reads text files in UTF-8 or UTF-16.
//!
//! Editors and shells on Windows often begin a file with a byte order mark, or write UTF-16. Both
//! can be detected from the first bytes, so [`Utf8Reader`] converts these files to plain UTF-8. A
//! legacy encoding such as Windows-1252 cannot be detected reliably, and a wrong guess would
//! silently alter the text. So [`read`] fails instead, and says which line is not UTF-8.

use std::fs;
use std::io::{self, BufReader, Cursor, Read};
use std::path::Path;

/// Reads a text file. An error says what is wrong, and gives the position of bytes that are not
/// valid UTF-8. It does not name the file.
pub fn read(file: &Path) -> Result<String, String> {
    decode(&fs::read(file).map_err(|error| error.to_string())?)
}

/// The size limit of a secret's file, in bytes.
const SECRET_FILE_BYTES_MAX: u64 = 64 << 10;

/// Reads the password or token in a file, by the rules of [`secret`]. An error does not name the
/// file.
pub fn read_secret(file: &Path) -> Result<String, String> {
    secret(&read_short(file)?).map(str::to_owned)
}

/// Like [`read`], for a file that holds a secret. An error shows none of its bytes.
#[allow(clippy::disallowed_types, reason = "a device or a pipe may never end, so the read is bounded")]
pub fn read_short(file: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = fs::File::open(file).and_then(|file| file.take(SECRET_FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? as u64 > SECRET_FILE_BYTES_MAX {
        return Err(format!("the file has more than {SECRET_FILE_BYTES_MAX} bytes, so it is no password or token"));
    }
    decode(&bytes).map_err(|_| "the file is not text. Save it with the encoding UTF-8".into())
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

/// Decodes the contents of a file, in UTF-8 or UTF-16, to a string.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let mut text = Vec::new();
    Utf8Reader::new(bytes).read_to_end(&mut text).map_err(|error| error.to_string())?;
    String::from_utf8(text).map_err(|error| {
        let at = error.utf8_error().valid_up_to();
        let before = &error.as_bytes()[..at];
        let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
        let begin = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
        let column = 1 + String::from_utf8_lossy(&before[begin..]).chars().count();
        let byte = error.as_bytes()[at];
        format!(
            "line {line}, column {column}: the byte 0x{byte:02x} is not UTF-8. Save the file with the encoding UTF-8"
        )
    })
}

/// The text encoding of a file.
#[derive(Clone, Copy, Debug)]
enum TextEncoding {
    /// UTF-8, or anything else that is not UTF-16. The bytes are passed on unchanged.
    Utf8,
    /// UTF-16, with the function that decodes one code unit in the file's byte order.
    Utf16(fn([u8; 2]) -> u16),
}

/// A reader that yields UTF-8 without a byte order mark, from input in UTF-8 or UTF-16.
///
/// UTF-16 is recognised by its byte order mark, or by one of the first two bytes being zero. The
/// second test works because all files of this project begin with an ASCII character, which UTF-16
/// encodes with one zero byte.
#[derive(Debug)]
pub struct Utf8Reader<R> {
    input: BufReader<R>,
    /// `None` until the first bytes have been read.
    encoding: Option<TextEncoding>,
    /// Converted text that has not been returned yet. It is consumed before more input is read.
    converted: Cursor<Vec<u8>>,
}

impl<R: Read> Utf8Reader<R> {
    /// Reads text from `input`.
    pub fn new(input: R) -> Self {
        Utf8Reader { input: BufReader::new(input), encoding: None, converted: Cursor::default() }
    }

    /// Detects the encoding from the first bytes, and skips the byte order mark.
    fn detect_encoding(&mut self) -> io::Result<TextEncoding> {
        let mut first = Vec::new();
        self.input.by_ref().take(3).read_to_end(&mut first)?;
        let (encoding, mark_length) = match *first {
            [0xef, 0xbb, 0xbf] => (TextEncoding::Utf8, 3),
            [0xff, 0xfe, ..] => (TextEncoding::Utf16(u16::from_le_bytes), 2),
            [0xfe, 0xff, ..] => (TextEncoding::Utf16(u16::from_be_bytes), 2),
            [1..=255, 0, ..] => (TextEncoding::Utf16(u16::from_le_bytes), 0),
            [0, 1..=255, ..] => (TextEncoding::Utf16(u16::from_be_bytes), 0),
            _ => (TextEncoding::Utf8, 0),
        };
        // The bytes that were read after the byte order mark are already part of the text.
        let mut rest = first.split_off(mark_length);
        if let TextEncoding::Utf16(decode_unit) = encoding {
            if rest.len() % 2 == 1 {
                self.input.by_ref().take(1).read_to_end(&mut rest)?;
            }
            rest = self.utf16_to_utf8(rest, decode_unit)?;
        }
        self.converted = Cursor::new(rest);
        Ok(encoding)
    }

    /// Converts UTF-16 to UTF-8. Reads one more code unit if the last one is the first half of a
    /// surrogate pair.
    fn utf16_to_utf8(&mut self, mut bytes: Vec<u8>, decode_unit: fn([u8; 2]) -> u16) -> io::Result<Vec<u8>> {
        let units = |bytes: &[u8]| bytes.as_chunks::<2>().0.iter().map(|pair| decode_unit(*pair)).collect::<Vec<u16>>();
        if units(&bytes).last().is_some_and(|last| (0xd800..0xdc00).contains(last)) {
            self.input.by_ref().take(2).read_to_end(&mut bytes)?;
        }
        let broken = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "the file begins like UTF-16 text, but contains bytes that are not valid UTF-16",
            )
        };
        if bytes.len() % 2 == 1 {
            return Err(broken());
        }
        String::from_utf16(&units(&bytes)).map(String::into_bytes).map_err(|_| broken())
    }
}

impl<R: Read> Read for Utf8Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None => {
                let encoding = self.detect_encoding()?;
                *self.encoding.insert(encoding)
            }
        };
        let count = self.converted.read(buffer)?;
        if count > 0 {
            return Ok(count);
        }
        match encoding {
            TextEncoding::Utf8 => self.input.read(buffer),
            TextEncoding::Utf16(decode_unit) => {
                let mut bytes = Vec::new();
                // Read an even number of bytes, so that no code unit is split.
                self.input.by_ref().take(8192).read_to_end(&mut bytes)?;
                self.converted = Cursor::new(self.utf16_to_utf8(bytes, decode_unit)?);
                self.converted.read(buffer)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_and_read(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), bytes).unwrap();
        read(file.path())
    }

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn utf8_and_utf16_files_yield_the_same_text() {
        // The two long texts have surrogate pairs at both alignments, so one is split at a buffer
        // boundary.
        for text in ["", "[", "{\"a\":\r\n \"Zürich\"}", &format!("x{}", "𝄞".repeat(9000)), &"𝄞".repeat(9000)] {
            assert_eq!(write_and_read(text.as_bytes()).unwrap(), text);
            let marked = format!("\u{feff}{text}");
            for bytes in
                [marked.clone().into_bytes(), utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes)]
            {
                assert_eq!(write_and_read(&bytes).unwrap(), text);
            }
            if text.starts_with(|first: char| first.is_ascii()) {
                assert_eq!(write_and_read(&utf16(text, u16::to_le_bytes)).unwrap(), text);
                assert_eq!(write_and_read(&utf16(text, u16::to_be_bytes)).unwrap(), text);
            }
        }
    }

    #[test]
    fn a_secret_is_the_only_line_of_its_file() {
        let read = |bytes: &[u8]| {
            let file = tempfile::NamedTempFile::new().unwrap();
            fs::write(file.path(), bytes).unwrap();
            read_secret(file.path())
        };
        for saved in ["pä ss ", "pä ss \n", "pä ss \r\n\r\n", "\u{feff}pä ss \r\n"] {
            assert_eq!(read(saved.as_bytes()).unwrap(), "pä ss ", "{saved:?}");
            assert_eq!(read(&utf16(saved, u16::to_le_bytes)).unwrap(), "pä ss ", "{saved:?}");
            assert_eq!(secret(saved), Ok("pä ss "));
        }
        for (saved, why) in [(&b"\r\n"[..], "empty"), (b"one\ntwo\n", "one line"), (b"p\xe4ss", "UTF-8")] {
            let error = read(saved).unwrap_err();
            assert!(error.contains(why) && !error.contains("e4"), "{error}");
        }
        assert!(read_secret(Path::new("/dev/zero")).unwrap_err().contains("more than"));
    }

    #[test]
    fn an_invalid_byte_is_reported_with_its_position() {
        let why = write_and_read(b"{\n  \"name\": \"Z\xfcrich\"\n}").unwrap_err();
        assert!(why.contains("line 2, column 13: the byte 0xfc is not UTF-8"), "{why}");
        let half = [utf16("\u{feff}ab", u16::to_le_bytes), vec![0x61]].concat();
        assert!(write_and_read(&half).unwrap_err().contains("UTF-16"));
    }
}
