//! `kv put --file`: reads a value from a file or from the standard input.

#![allow(clippy::disallowed_types, reason = "this module reads or writes files")]

use super::output;
use paxos::VALUE_MAX;
use paxos_client::answer::Failure;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The contents of a file or of the standard input.
pub(crate) struct FileInput {
    /// The name of the input, for use in error messages and warnings.
    pub(crate) name: String,
    pub(crate) bytes: Vec<u8>,
}

/// Reads a file, or the standard input if `path` is `-`. Stops after `limit` + 1 bytes, so that the
/// caller can detect input that is too long.
pub(crate) fn read_input(path: &Path, limit: usize) -> Result<FileInput, Failure> {
    let (name, input): (_, Box<dyn Read>) = if path == Path::new("-") {
        ("the standard input".to_owned(), Box::new(io::stdin()))
    } else {
        let name = path.display().to_string();
        let file = File::open(path);
        (name.clone(), Box::new(file.map_err(|error| Failure::Refused(format!("{name} cannot be read: {error}")))?))
    };
    let mut bytes = Vec::new();
    let read = input.take(limit as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|error| Failure::Refused(format!("{name} cannot be read: {error}")))?;
    Ok(FileInput { name, bytes })
}

/// The most values that a JSON text may have. That is enough for 65,536 puts in one transaction.
const JSON_VALUES_MAX: usize = 300_000;

/// Fails if `json` has too many values to be parsed. A limit on its length is not enough: a few
/// bytes of text can become an object that takes hundreds.
pub(crate) fn check_json_value_count(json: &str) -> Result<(), String> {
    if json.len() <= JSON_VALUES_MAX {
        return Ok(());
    }
    let mut count = 0;
    let mut is_in_string = false;
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b'{' | b'[' | b',' if !is_in_string => count += 1,
            _ => {}
        }
    }
    if count > JSON_VALUES_MAX { Err(format!("it has more than {JSON_VALUES_MAX} JSON values")) } else { Ok(()) }
}

/// Reads a file as a value that must be UTF-8. Line breaks and a byte order mark are kept as they
/// are.
pub(crate) fn read_text(path: &Path) -> Result<String, Failure> {
    let FileInput { name, bytes } = read_input(path, VALUE_MAX)?;
    let text = to_text_value(bytes).map_err(|why| Failure::Usage(format!("{name} {why}")))?;
    if text.starts_with('\u{feff}') {
        output::print_to_stderr(&format!("{name} begins with a byte order mark, which is kept as part of the value"));
    }
    Ok(text)
}

/// Reads a file as a binary value, which need not be UTF-8.
pub(crate) fn read_bytes(path: &Path) -> Result<Vec<u8>, Failure> {
    let FileInput { name, bytes } = read_input(path, VALUE_MAX)?;
    check_value_length(&bytes).map_err(|why| Failure::Usage(format!("{name} {why}")))?;
    Ok(bytes)
}

fn check_value_length(bytes: &[u8]) -> Result<(), String> {
    if bytes.is_empty() {
        return Err("is empty, and an empty value would delete the key: use `kv delete` for that".into());
    }
    if bytes.len() > VALUE_MAX {
        return Err(format!("is longer than {VALUE_MAX} bytes, the maximum size of a value"));
    }
    Ok(())
}

/// Checks that a file's bytes are a valid text value, and converts them.
fn to_text_value(bytes: Vec<u8>) -> Result<String, String> {
    check_value_length(&bytes)?;
    let is_utf16 = bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]);
    String::from_utf8(bytes).map_err(|error| {
        let cause = if is_utf16 { "is text in UTF-16".into() } else { format!("is not text: {}", error.utf8_error()) };
        format!("{cause}. Values are text in UTF-8 by default; use --binary to store arbitrary bytes")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_values_are_counted_only_outside_of_strings() {
        let list = |count: usize| format!("[{}]", vec!["0"; count].join(","));
        assert_eq!(check_json_value_count(&list(JSON_VALUES_MAX)), Ok(()));
        let too_long = list(JSON_VALUES_MAX + 1);
        assert_eq!(check_json_value_count(&format!(r#"["\"{too_long}"]"#)), Ok(()));
        assert!(check_json_value_count(&format!(r#"["\\",{too_long}]"#)).is_err());
    }

    #[test]
    fn a_value_is_the_text_of_the_file_or_the_message_names_the_cause() {
        let taken = "\u{feff}a\r\nb\u{0}\n";
        assert_eq!(to_text_value(taken.into()).as_deref(), Ok(taken));
        assert!(to_text_value(vec![b'v'; VALUE_MAX]).is_ok());
        for (bytes, cause) in [
            (Vec::new(), "delete"),
            (vec![b'v'; VALUE_MAX + 1], "1048576"),
            (vec![0xff, 0xfe, b'a', 0], "UTF-16"),
            (vec![b'a', 0xe9], "index 1"),
        ] {
            let why = to_text_value(bytes).expect_err("it is refused");
            assert!(why.contains(cause), "{why}");
        }
    }
}
