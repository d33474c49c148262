//! The lines that `kv save`, `kv list` and `kv get` print, and that `kv load` reads: one JSON
//! object for each key.
//!
//! A line has `key` or `key_base64`, `val` or `val_base64`, and a `lease` if the key had one. An
//! absent key has `"exists":false`, or `ver` 0.
//!
//! In an output of several lines, the first has `"first":true` and the last has `"last":true`. So a
//! load notices a missing end wherever the output was cut, and scripts still find a key in every
//! line. People and earlier releases write neither field, and their files need no end.

#![allow(clippy::disallowed_types, reason = "this module reads or writes files")]

use super::output;
use super::pages::KeyValueEntry;
use super::records::set_bytes_field;
use super::value::check_json_value_count;
use paxos_client::answer::Failure;
use paxos_client::nodes::from_base64;
use paxos_runtime::util::text_file;
use paxos_store::RequestLimits;
use paxos_store::limits::KEY_BYTES_MAX;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;
use tempfile::SpooledTempFile;

/// The maximum length of a line, in bytes. It allows for the largest value, 10 MiB, even if JSON
/// escapes every byte as six characters (`\u0000`).
const LINE_BYTES_MAX: u64 = 64 << 20;
/// The maximum number of lines. The search for repeated keys takes 16 bytes of memory for each.
const LINES_MAX: u32 = 10_000_000;
/// The copy of a larger input goes to a temporary file.
const COPY_IN_MEMORY_BYTES_MAX: usize = 32 << 20;
const LOADED_FIELDS: [&str; 6] = ["key", "key_base64", "val", "val_base64", "lease", "exists"];
/// Fields that `kv list` prints, but that a load does not write, since the cluster assigns them on
/// each write.
const IGNORED_FIELDS: [&str; 4] = ["ver", "version", "create_revision", "mod_revision"];
const FIRST_LINE_FIELD: &str = "first";
const LAST_LINE_FIELD: &str = "last";
const EXAMPLE_LINE: &str = r#"{"key": "a", "val": "1"}"#;

/// Converts an entry to a line of `kv save`.
pub(crate) fn entry_to_json(entry: &KeyValueEntry) -> Value {
    let mut object = json!({});
    set_bytes_field(&mut object, "key", &entry.key);
    set_bytes_field(&mut object, "val", &entry.val);
    if entry.lease != 0 {
        object["lease"] = entry.lease.into();
    }
    object
}

/// Formats the lines of one output, and marks the first and the last of them.
#[derive(Default)]
pub(crate) struct LineFormatter {
    /// The latest line. It is held back until it is known whether another one follows.
    pending: Option<Value>,
    has_begun: bool,
}

impl LineFormatter {
    /// Takes the next `objects`, and returns the lines that can be printed now.
    pub(crate) fn push(&mut self, objects: impl IntoIterator<Item = Value>) -> Vec<String> {
        let mut lines = Vec::new();
        for object in objects {
            if let Some(mut line) = self.pending.replace(object) {
                if !std::mem::replace(&mut self.has_begun, true) {
                    line[FIRST_LINE_FIELD] = true.into();
                }
                lines.push(line.to_string());
            }
        }
        lines
    }

    /// Returns the last line. Call this only if the output is complete.
    pub(crate) fn finish(self) -> Option<String> {
        let mut line = self.pending?;
        if self.has_begun {
            line[LAST_LINE_FIELD] = true.into();
        }
        Some(line.to_string())
    }
}

/// A key and its value, parsed from one line of the file.
pub(crate) struct KeyValueLine {
    /// The number of the line, counted from 1.
    pub(crate) number: u32,
    pub(crate) key: Vec<u8>,
    /// `None` if the line says that the key was absent.
    pub(crate) val: Option<Vec<u8>>,
    pub(crate) has_lease: bool,
}

/// What a line that is not blank contains.
struct ParsedLine {
    /// `None` for the line `{"revision": N}`.
    entry: Option<KeyValueLine>,
    is_first: bool,
    is_last: bool,
}

/// Returns how messages refer to `file`: its path, or "the standard input" for `-`.
pub(crate) fn display_name(file: &Path) -> String {
    if file == Path::new("-") { "the standard input".into() } else { file.display().to_string() }
}

/// An input in which every line is valid. It is a copy, because a pipe can be read only once, and a
/// file may change.
pub(crate) struct CheckedInput {
    copy: BufReader<SpooledTempFile>,
    line_number: u32,
}

impl CheckedInput {
    /// Returns the next line that has a key, or `None` at the end.
    pub(crate) fn next_key_line(&mut self) -> io::Result<Option<KeyValueLine>> {
        loop {
            let mut bytes = Vec::new();
            if self.copy.read_until(b'\n', &mut bytes)? == 0 {
                return Ok(None);
            }
            self.line_number += 1;
            let line = parse_line(self.line_number, &bytes).map_err(io::Error::other)?;
            if let Some(entry) = line.and_then(|line| line.entry) {
                return Ok(Some(entry));
            }
        }
    }
}

/// Checks all lines of `file`, so that an error in any line is found before `kv load` writes the
/// first key.
pub(crate) fn check_file(file: &Path) -> Result<CheckedInput, Failure> {
    let name = display_name(file);
    let unreadable = |error: io::Error| Failure::Refused(format!("{name} cannot be read: {error}"));
    let mut input: Box<dyn Read> =
        if file == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(file).map_err(unreadable)?) };
    let mut magic = Vec::new();
    input.by_ref().take(2).read_to_end(&mut magic).map_err(unreadable)?;
    match magic[..] {
        [0x1f, 0x8b] => return Err(Failure::Usage(format!("{name} is compressed: use `gzip -dc FILE | kv load -`"))),
        // Tell the user about the conversion, since some Windows shells garble non-ASCII characters
        // when they write UTF-16.
        [0xff, 0xfe] | [0xfe, 0xff] => {
            output::print_to_stderr(&format!("{name} is in UTF-16, so its keys and values are converted to UTF-8"));
        }
        _ => {}
    }
    check_lines(BufReader::new(text_file::utf8_reader(magic.as_slice().chain(input))), &name)
}

/// Checks and copies all lines of the input that is called `name`.
fn check_lines(mut input: impl BufRead, name: &str) -> Result<CheckedInput, Failure> {
    let wrong = |number: u32, why: &str| Failure::Usage(format!("{name}, line {number}: {why}. Nothing was written"));
    let not_copied = |error: io::Error| {
        Failure::Refused(format!(
            "{name} cannot be copied to a temporary file: {error}. Set TMPDIR to a directory with enough free space. \
             Nothing was written"
        ))
    };
    let mut copy = BufWriter::new(SpooledTempFile::new(COPY_IN_MEMORY_BYTES_MAX));
    let mut keys = Vec::new();
    let mut is_empty = true;
    // The marks that have no partner yet. People join and sort files, so a last line may also come
    // before its first line.
    let mut first_lines = Vec::new();
    let mut last_line_count = 0;
    for number in 1.. {
        let mut bytes = Vec::new();
        match input.by_ref().take(LINE_BYTES_MAX + 1).read_until(b'\n', &mut bytes) {
            Ok(0) => break,
            Ok(_) if number > LINES_MAX => {
                return Err(wrong(number, &format!("a file may have at most {LINES_MAX} lines: split it")));
            }
            Ok(_) => {}
            Err(error) => return Err(Failure::Refused(format!("{name} cannot be read: {error}"))),
        }
        let line = parse_line(number, &bytes).map_err(|why| wrong(number, &why))?;
        copy.write_all(&bytes).map_err(not_copied)?;
        let Some(line) = line else { continue };
        is_empty = false;
        keys.extend(line.entry.as_ref().map(KeyOccurrence::of));
        first_lines.extend(line.is_first.then_some(number));
        last_line_count += usize::from(line.is_last);
        if last_line_count > 0 && first_lines.pop().is_some() {
            last_line_count -= 1;
        }
    }
    if is_empty {
        return Err(Failure::Usage(format!(
            "{name} is empty, so the command that wrote it may have failed. Nothing was written"
        )));
    }
    if let Some(&number) = first_lines.first() {
        return Err(wrong(
            number,
            &format!(
                "the output of `kv` that begins here is truncated, since no line with \"{LAST_LINE_FIELD}\":true ends \
                 it. Save the keys again. To load a part on purpose, remove \"{FIRST_LINE_FIELD}\":true from this line"
            ),
        ));
    }
    keys.sort_unstable();
    let repetitions = keys.array_windows().filter(|[earlier, later]| earlier.digest == later.digest);
    if let Some([earlier, later]) = repetitions.min_by_key(|[_, later]| later.line_number) {
        let why =
            format!("line {} has the same key, but each key may occur only once in the file", earlier.line_number);
        return Err(wrong(later.line_number, &why));
    }
    let mut copy = copy.into_inner().map_err(|error| not_copied(error.into_error()))?;
    copy.rewind().map_err(not_copied)?;
    Ok(CheckedInput { copy: BufReader::new(copy), line_number: 0 })
}

/// Where a key occurs. The key itself could take 511 bytes of memory.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct KeyOccurrence {
    digest: [u8; 12],
    line_number: u32,
}

impl KeyOccurrence {
    fn of(line: &KeyValueLine) -> KeyOccurrence {
        let digest = Sha256::digest(&line.key);
        KeyOccurrence { digest: std::array::from_fn(|at| digest[at]), line_number: line.number }
    }
}

/// Parses one line. Returns `None` if it is blank.
fn parse_line(number: u32, bytes: &[u8]) -> Result<Option<ParsedLine>, String> {
    if bytes.len() as u64 > LINE_BYTES_MAX {
        return Err(format!("the line is longer than {LINE_BYTES_MAX} bytes"));
    }
    text_file::refuse_zero_bytes(bytes)?;
    let text = str::from_utf8(bytes).map_err(|error| {
        format!("the byte 0x{:02x} is not UTF-8. Save the file with the encoding UTF-8", bytes[error.valid_up_to()])
    })?;
    // Files that were joined with `cat` have byte order marks in the middle.
    let text = text.trim_start_matches('\u{feff}').trim_end();
    if text.is_empty() {
        return Ok(None);
    }
    check_json_value_count(text)?;
    let ObjectWithUniqueFields(mut fields) = serde_json::from_str(text).map_err(|error| describe_json_error(&error))?;
    let mut take_mark = |name| decode_boolean(fields.remove(name).as_ref(), name).map(|mark| mark == Some(true));
    let is_first = take_mark(FIRST_LINE_FIELD)?;
    let is_last = take_mark(LAST_LINE_FIELD)?;
    // `kv list --print-revision` begins with such a line, and a save of no keys consists of it.
    let is_revision = fields.len() == 1 && fields.contains_key("revision");
    let entry = if is_revision { None } else { Some(parse_entry(number, &fields)?) };
    Ok(Some(ParsedLine { entry, is_first, is_last }))
}

fn parse_entry(number: u32, fields: &Map<String, Value>) -> Result<KeyValueLine, String> {
    if fields.contains_key("cluster") && fields.contains_key("slot") {
        return Err("this file was written by `kv backup`: use `kv restore` to read it, not `kv load`".into());
    }
    if let Some(unknown) =
        fields.keys().find(|name| !LOADED_FIELDS.iter().chain(&IGNORED_FIELDS).any(|known| known == name))
    {
        return Err(format!("the field {unknown:?} is unknown. A line looks like {EXAMPLE_LINE}"));
    }
    let key = decode_bytes_field(fields, "key")?;
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(format!("a key must have 1 to {KEY_BYTES_MAX} bytes, but this one has {}", key.len()));
    }
    let val = decode_bytes_field(fields, "val")?;
    let bytes_max = RequestLimits::HARD_LIMITS.bytes;
    if val.len() > bytes_max {
        return Err(format!(
            "no cluster accepts a value of more than {bytes_max} bytes, but this one has {}",
            val.len()
        ));
    }
    let lease = fields.get("lease").map_or(Some(0), Value::as_i64).ok_or("\"lease\" must be a whole number")?;
    let was_never_written = val.is_empty() && fields.get("ver").is_some_and(|ver| ver == 0);
    let exists = decode_boolean(fields.get("exists"), "exists")?.unwrap_or(!was_never_written);
    if !exists && !val.is_empty() {
        return Err("the line has a value, but also \"exists\":false".into());
    }
    Ok(KeyValueLine { number, key, val: exists.then_some(val), has_lease: lease != 0 })
}

fn decode_boolean(field: Option<&Value>, name: &str) -> Result<Option<bool>, String> {
    field.map(|value| value.as_bool().ok_or_else(|| format!("{name:?} must be true or false"))).transpose()
}

fn describe_json_error(error: &serde_json::Error) -> String {
    // Remove the line number from serde's message. The parser sees one line at a time, so it always
    // reports line 1.
    let message = error.to_string();
    let cause = message.rsplit_once(" at line ").map_or(message.as_str(), |(cause, _)| cause);
    let cause = if error.is_eof() { "the JSON text ends too early" } else { cause };
    format!("{cause} (column {}). Each line must be one JSON object, as in {EXAMPLE_LINE}", error.column().max(1))
}

/// Returns the bytes in the field `name`, or decodes them from the field `NAME_base64`.
fn decode_bytes_field(fields: &Map<String, Value>, name: &str) -> Result<Vec<u8>, String> {
    let encoded_name = format!("{name}_base64");
    match (fields.get(name), fields.get(&encoded_name)) {
        (Some(Value::String(text)), None) => Ok(text.as_bytes().to_vec()),
        (Some(_), None) => Err(format!("the value of the field {name:?} must be a string in quotes")),
        (None, Some(encoded)) => from_base64(encoded)
            .ok_or_else(|| format!("the value of the field {encoded_name:?} is not standard base64")),
        (Some(_), Some(_)) => {
            Err(format!("the line has both {name:?} and {encoded_name:?}, but may have only one of them"))
        }
        (None, None) => Err(format!("the field {name:?} is missing")),
    }
}

/// A JSON object whose deserialization fails if a field occurs twice. `Value` would silently keep
/// the last occurrence.
struct ObjectWithUniqueFields(Map<String, Value>);

impl<'de> Deserialize<'de> for ObjectWithUniqueFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ObjectWithUniqueFields, D::Error> {
        deserializer.deserialize_map(ObjectWithUniqueFields(Map::new()))
    }
}

impl<'de> Visitor<'de> for ObjectWithUniqueFields {
    type Value = ObjectWithUniqueFields;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<ObjectWithUniqueFields, A::Error> {
        while let Some((name, value)) = map.next_entry::<String, Value>()? {
            if self.0.insert(name.clone(), value).is_some() {
                return Err(A::Error::custom(format!("the field {name:?} is given twice")));
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an output with one key for each letter of `keys`, formatted in pages of two.
    fn output(keys: &str) -> String {
        let objects = Vec::from_iter(keys.chars().map(|key| json!({"key": key, "val": "ü"})));
        let mut formatter = LineFormatter::default();
        let mut lines = Vec::from_iter(objects.chunks(2).flat_map(|page| formatter.push(page.to_vec())));
        lines.extend(formatter.finish());
        lines.join("\n") + "\n"
    }

    fn key_count(text: impl AsRef<[u8]>) -> Option<usize> {
        let mut input = check_lines(text.as_ref(), "the file").ok()?;
        Some(std::iter::from_fn(|| input.next_key_line().unwrap()).count())
    }

    #[test]
    fn an_input_that_is_too_large_for_the_memory_is_read_from_a_temporary_file() {
        let val = "v".repeat(4 << 20);
        let count = COPY_IN_MEMORY_BYTES_MAX / val.len() + 1;
        let text = String::from_iter((0..count).map(|key| format!("\n{{\"key\":\"{key}\",\"val\":\"{val}\"}}\n")));
        let Ok(mut input) = check_lines(text.as_bytes(), "the file") else { panic!("the input is valid") };
        assert!(input.copy.get_ref().is_rolled());
        let numbers = std::iter::from_fn(|| input.next_key_line().unwrap()).map(|line| line.number);
        assert!(numbers.eq((1..=count as u32).map(|key| 2 * key)));
    }

    #[test]
    fn a_refusal_names_the_limit_or_the_cause() {
        let line = |val: String| format!(r#"{{"key":"a","val":{val}}}"#);
        for (text, cause) in [
            (line(format!("[{}0]", "0,".repeat(1 << 20))), "more than 300000 JSON values"),
            (line(format!("\"{}\"", "v".repeat((10 << 20) + 1))), "more than 10485760 bytes"),
            ("{\0}\0".into(), "UTF-16 without a byte order mark"),
            (output("abcba"), "line 4: line 2 has the same key"),
        ] {
            let checked = check_lines(text.as_bytes(), "the file");
            assert!(matches!(checked, Err(Failure::Usage(why)) if why.contains(cause)), "{cause}");
        }
        let endless = check_lines(BufReader::new(io::repeat(b' ')), "the file");
        assert!(matches!(endless, Err(Failure::Usage(why)) if why.contains("the line is longer")));
    }

    #[test]
    fn an_output_that_is_cut_at_any_byte_is_refused() {
        for keys in ["a", "ab", "abc", "abcde"] {
            let whole = output(keys);
            assert_eq!(key_count(&whole), Some(keys.len()));
            // The last byte is a line break, which is optional.
            for length in 0..whole.len() - 1 {
                let cut = &whole.as_bytes()[..length];
                assert_eq!(key_count(cut), None, "{length} bytes of {whole}");
                if length > 0 {
                    assert_eq!(key_count([cut, output("xy").as_bytes()].concat()), None, "{length} bytes of {whole}");
                }
            }
        }
    }

    #[test]
    fn whole_outputs_may_be_joined_sorted_and_edited() {
        let joined = output("abc") + &output("d") + &output("ef");
        assert_eq!(key_count(&joined), Some(6));
        assert_eq!(key_count(Vec::from_iter(joined.lines().rev()).join("\n")), Some(6));
        assert_eq!(key_count(joined.replace(r#"{"key":"b","val":"ü"}"#, "") + r#"{"key": "g", "val": ""}"#), Some(6));
    }
}
