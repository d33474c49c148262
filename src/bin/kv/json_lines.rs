//! The file format of `kv save` and `kv load`: one JSON object per line, for each key.
//!
//! A line has `key` or `key_base64`, `val` or `val_base64`, and a `lease` if the key had one. The
//! output of `kv list` and `kv get` can be read, too.

#![allow(clippy::disallowed_types, reason = "this module reads or writes files")]

use super::output;
use super::pages::KeyValueEntry;
use super::records::set_bytes_field;
use paxos::model::mvcc::limits::KEY_BYTES_MAX;
use paxos_client::answer::Failure;
use paxos_client::nodes::from_base64;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use text_file::Utf8Reader;

/// The maximum length of a line, in bytes. It allows for the largest value, 10 MiB, even if JSON
/// escapes every byte as six characters (`\u0000`).
const LINE_BYTES_MAX: u64 = 64 << 20;
const LOADED_FIELDS: [&str; 5] = ["key", "key_base64", "val", "val_base64", "lease"];
/// Fields that `kv list` prints, but that a load ignores, since the cluster assigns them on each
/// write.
const IGNORED_FIELDS: [&str; 4] = ["ver", "version", "create_revision", "mod_revision"];
const EXAMPLE_LINE: &str = r#"{"key": "a", "val": "1"}"#;

/// Formats an entry as a line for `kv save`.
pub(crate) fn format_line(entry: &KeyValueEntry) -> String {
    let mut object = json!({});
    set_bytes_field(&mut object, "key", &entry.key);
    set_bytes_field(&mut object, "val", &entry.val);
    if entry.lease != 0 {
        object["lease"] = entry.lease.into();
    }
    object.to_string()
}

/// A key and its value, parsed from one line of the file.
pub(crate) struct KeyValueLine {
    /// The number of the line, counted from 1.
    pub(crate) number: usize,
    pub(crate) key: Vec<u8>,
    pub(crate) val: Vec<u8>,
    pub(crate) has_lease: bool,
}

/// Returns how messages refer to `file`: its path, or "the standard input" for `-`.
pub(crate) fn display_name(file: &Path) -> String {
    if file == Path::new("-") { "the standard input".into() } else { file.display().to_string() }
}

/// Parses all lines of `file` into memory, so that an error in any line is found before `kv load`
/// writes the first key.
pub(crate) fn read_key_lines(file: &Path) -> Result<Vec<KeyValueLine>, Failure> {
    let name = display_name(file);
    let unreadable = |error: io::Error| Failure::Refused(format!("{name} cannot be read: {error}"));
    let mut input: Box<dyn Read> =
        if file == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(file).map_err(unreadable)?) };
    let mut magic = Vec::new();
    input.by_ref().take(2).read_to_end(&mut magic).map_err(unreadable)?;
    match magic[..] {
        [0x1f, 0x8b] => return Err(Failure::Usage(format!("{name} is compressed: use `gzip -dc FILE | kv load -`"))),
        // These bytes begin UTF-16 text. Tell the user about the conversion, since some Windows
        // shells garble non-ASCII characters when they write UTF-16.
        [0xff, 0xfe] | [0xfe, 0xff] | [1..=255, 0] | [0, 1..=255] => {
            output::print_to_stderr(&format!("{name} is in UTF-16, so its keys and values are converted to UTF-8"));
        }
        _ => {}
    }
    let mut input = BufReader::new(Utf8Reader::new(magic.as_slice().chain(input)));
    let wrong = |number: usize, why: &str| Failure::Usage(format!("{name}, line {number}: {why}. Nothing was written"));
    let mut lines = Vec::new();
    for number in 1.. {
        let mut bytes = Vec::new();
        match input.by_ref().take(LINE_BYTES_MAX + 1).read_until(b'\n', &mut bytes) {
            Ok(0) => break,
            Ok(_) => lines.extend(parse_key_value_line(number, &bytes).map_err(|why| wrong(number, &why))?),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Err(Failure::Usage(format!("{name} cannot be read: {error}. Save the file as UTF-8")));
            }
            Err(error) => return Err(unreadable(error)),
        }
    }
    let mut seen = BTreeMap::new();
    for line in &lines {
        if let Some(earlier) = seen.insert(&line.key, line.number) {
            return Err(wrong(
                line.number,
                &format!("line {earlier} has the same key, but each key may occur only once in the file"),
            ));
        }
    }
    Ok(lines)
}

/// Parses one line. Returns `None` for a line without a key, such as an empty one.
fn parse_key_value_line(number: usize, bytes: &[u8]) -> Result<Option<KeyValueLine>, String> {
    if bytes.len() as u64 > LINE_BYTES_MAX {
        return Err(format!("the line is longer than {LINE_BYTES_MAX} bytes"));
    }
    let text = str::from_utf8(bytes).map_err(|error| {
        format!("the byte 0x{:02x} is not UTF-8. Save the file with the encoding UTF-8", bytes[error.valid_up_to()])
    })?;
    // Files that were joined with `cat` have byte order marks in the middle.
    let text = text.trim_start_matches('\u{feff}').trim_end();
    if text.is_empty() {
        return Ok(None);
    }
    let ObjectWithUniqueFields(fields) = serde_json::from_str(text).map_err(|error| describe_json_error(&error))?;
    // Skip the line `{"revision": N}`, which `kv list --print-revision` prints first.
    if fields.len() == 1 && fields.contains_key("revision") {
        return Ok(None);
    }
    if fields.contains_key("cluster") && fields.contains_key("slot") {
        return Err("this file was written by `kv backup`: use `kv restore` to read it, not `kv load`".into());
    }
    if let Some(unknown) =
        fields.keys().find(|name| !LOADED_FIELDS.iter().chain(&IGNORED_FIELDS).any(|known| known == name))
    {
        return Err(format!("the field {unknown:?} is unknown. A line looks like {EXAMPLE_LINE}"));
    }
    let key = decode_bytes_field(&fields, "key")?;
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(format!("a key must have 1 to {KEY_BYTES_MAX} bytes, but this one has {}", key.len()));
    }
    let val = decode_bytes_field(&fields, "val")?;
    let lease = fields.get("lease").map_or(Some(0), Value::as_i64).ok_or("\"lease\" must be a whole number")?;
    Ok(Some(KeyValueLine { number, key, val, has_lease: lease != 0 }))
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
