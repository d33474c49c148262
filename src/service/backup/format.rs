//! Reads and writes backup files, which have one JSON object per line. This module defines format
//! 1, which contains only the keys; [`format2`] extends it.
//!
//! The first line is a header (see `Head`). One line for each key follows; a deleted key has the
//! empty value. The last line has the number of entries and a checksum, which show whether the file
//! was truncated or altered.
//!
//! ```text
//! {"format":1,"cluster":"paxos","slot":17,"floor":0}
//! {"key":"a","val":"1","ver":3}
//! {"entries":1,"checksum":"f9830a5f"}
//! ```
//!
//! The checksum is the CRC-32 of all lines before the last. Editors and shells add and remove blank
//! lines, and white space at the ends of lines, so the reader ignores both.

use crc32fast::Hasher;
use paxos_consensus::kv::{Entry, FLOOR_MAX, VERSION_MAX};
use paxos_consensus::replica::ballot::Slot;
use paxos_runtime::{KEY_MAX, VALUE_MAX};
use paxos_store::{KeyRange, Mvcc, Record, RequestLimits};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{BufRead, Read};

pub mod format2;

/// The version number of the backup format that [`Parts`] writes by default and [`Entries`] reads.
pub const FORMAT: u64 = 1;
/// The maximum length of a backup line, in bytes. It leaves room for the largest record, which JSON
/// escapes or base64 make at most three times as long.
const LINE_BYTES_MAX: usize = 4 * RequestLimits::HARD_LIMITS.bytes;
/// A backup is produced in chunks of about this many bytes.
pub(super) const CHUNK_BYTES: usize = 64 << 10;

/// The first line of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Head {
    /// The format of the backup, which is [`FORMAT`] or [`format2::FORMAT`].
    pub format: u64,
    /// The name of the cluster.
    pub cluster: String,
    /// The backup holds everything that was decided below this slot, and nothing else.
    pub slot: Slot,
    /// The version floor: the version that is reported for a key that does not exist.
    pub floor: u64,
    /// Whether strangers were kept from the data by something that the backup does not describe:
    /// client certificates, a closed node, or users in format 1. Earlier releases refuse this
    /// field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protected: bool,
}

/// The last line of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupTrailer {
    entries: u64,
    checksum: String,
}

fn format_checksum(hasher: Hasher) -> String {
    format!("{:08x}", hasher.finalize())
}

/// Converts `record` to an entry of backup format 1. If that format cannot represent the record,
/// the error is the rest of a sentence that begins with "the key K".
fn to_format_1_entry(record: &Record) -> Result<Entry, &'static str> {
    let (key, val) =
        record.key.as_text().zip(record.value.as_text()).ok_or("is not UTF-8 text, or its value is not text")?;
    if key.len() > KEY_MAX || val.len() > VALUE_MAX {
        return Err("or its value is too long");
    }
    if record.exists() && val.is_empty() {
        return Err("has an empty value");
    }
    if record.lease != 0 {
        return Err("has a lease");
    }
    Ok(Entry { key: key.into(), val: val.into(), ver: record.ver })
}

/// Fails if format 1 would lose the protection of `store`, or cannot represent one of its keys.
/// Scans every key.
pub(super) fn check_store_fits_format_1(store: &Mvcc) -> Result<(), String> {
    if store.users().are_enforced() {
        return Err("users protect its keys".into());
    }
    for record in store.records(&KeyRange::all()) {
        to_format_1_entry(&record).map_err(|why| format!("the key {:.80} {why}", format!("{:?}", record.key)))?;
    }
    Ok(())
}

/// Yields the lines of a backup in chunks of about `CHUNK_BYTES`. Only the state machine and one
/// chunk are in memory at a time.
pub struct Parts {
    store: Mvcc,
    format: u64,
    /// The lines that precede the keys. Empty once they have been yielded.
    preamble: Vec<u8>,
    /// The keys that remain to be written. `None` after the last line.
    rest: Option<KeyRange>,
    entries: u64,
    hasher: Hasher,
}

impl Parts {
    /// Starts a backup of `machine`, to which all slots below `slot` are applied.
    #[cfg(test)]
    fn new(cluster: &str, slot: Slot, machine: paxos_consensus::kv::Kv) -> Parts {
        Parts::start_format_1(cluster, slot, machine.into(), false)
    }

    /// Starts a backup of `store` in format 1. The caller must first have verified with
    /// [`check_store_fits_format_1`] that this format can represent it. For `protected`, see
    /// [`Head`].
    pub(super) fn start_format_1(cluster: &str, slot: Slot, store: Mvcc, protected: bool) -> Parts {
        Parts::start_with_format(FORMAT, cluster, slot, store, protected)
    }

    fn start_with_format(format: u64, cluster: &str, slot: Slot, store: Mvcc, protected: bool) -> Parts {
        let mut preamble = Vec::new();
        push_line(&mut preamble, &Head { format, cluster: cluster.into(), slot, floor: store.floor(), protected });
        Parts { store, format, preamble, rest: Some(KeyRange::all()), entries: 0, hasher: Hasher::new() }
    }
}

fn push_line<T: Serialize>(part: &mut Vec<u8>, line: &T) {
    serde_json::to_writer(&mut *part, line).expect("a backup line should be serialisable as JSON");
    part.push(b'\n');
}

impl Iterator for Parts {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let keys = self.rest.take()?;
        let mut part = std::mem::take(&mut self.preamble);
        part.reserve(CHUNK_BYTES);
        for record in self.store.records_with_deleted(&keys) {
            if part.len() >= CHUNK_BYTES {
                self.rest = Some(KeyRange { key: record.key, end: keys.end.clone() });
                break;
            }
            if self.format >= format2::FORMAT {
                push_line(&mut part, &format2::Key(record));
            } else if let Ok(entry) = to_format_1_entry(&record) {
                push_line(&mut part, &entry);
            } else {
                // Skip a deleted key that format 1 cannot represent. `check_keys_fit_format_1` has
                // already verified that the format can represent all existing keys.
                continue;
            }
            self.entries += 1;
        }
        self.hasher.update(&part);
        if self.rest.is_none() {
            let checksum = format_checksum(self.hasher.clone());
            push_line(&mut part, &BackupTrailer { entries: self.entries, checksum });
        }
        Some(part)
    }
}

/// Reads the entries of a backup. If the iterator ends without an error, the backup was whole and
/// unaltered.
pub struct Entries<R> {
    /// The first line of the backup.
    pub head: Head,
    lines: BackupLineReader<R>,
}

/// Reads the body of a backup line by line. At the backup's last line, verifies the number of
/// entries and the checksum.
struct BackupLineReader<R> {
    input: R,
    hasher: Hasher,
    /// The number of keys read so far.
    entries: u64,
    ended: bool,
}

/// A line of a backup, without the white space around it.
struct TrimmedLine {
    bytes: Vec<u8>,
    /// Whether the line ended with a line break. The break is missing if the line exceeds
    /// `LINE_BYTES_MAX`, and may be missing at the end of the file.
    has_line_break: bool,
}

/// Reads the next non-blank line, and trims it.
fn read_line(input: &mut impl BufRead) -> Result<Option<TrimmedLine>, String> {
    let mut line = Vec::new();
    while line.trim_ascii().is_empty() {
        line.clear();
        let read = input.take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line);
        if read.map_err(|error| format!("cannot be read: {error}"))? == 0 {
            return Ok(None);
        }
    }
    Ok(Some(TrimmedLine { bytes: line.trim_ascii().to_vec(), has_line_break: line.ends_with(b"\n") }))
}

impl<R: BufRead> BackupLineReader<R> {
    /// Reads the first line of a backup. Refuses formats above `newest`.
    fn new(mut input: R, newest: u64) -> Result<(Head, Self), String> {
        let Some(TrimmedLine { bytes: first, has_line_break: true }) = read_line(&mut input)? else {
            return Err("is not a backup: the input has no first line".into());
        };
        let head: Head = serde_json::from_slice(&first).map_err(|error| format!("is not a backup: {error}"))?;
        if !(FORMAT..=newest).contains(&head.format) {
            return Err(format!(
                "has the format {}, and this binary supports only formats up to {newest}",
                head.format
            ));
        }
        if head.floor > FLOOR_MAX {
            return Err(format!("is damaged: its version floor is {}, but the maximum is {FLOOR_MAX}", head.floor));
        }
        let mut hasher = Hasher::new();
        hasher.update(&first);
        hasher.update(b"\n");
        Ok((head, BackupLineReader { input, hasher, entries: 0, ended: false }))
    }

    /// Parses the next line. Returns `None` at the end of the backup, and after an error.
    fn deserialize_next_line<T: DeserializeOwned>(&mut self) -> Result<Option<T>, String> {
        self.parse_next_line(|bytes| serde_json::from_slice(bytes))
    }

    /// Reads the next line, and parses it with `parse`. Returns `None` at the end of the backup,
    /// and after an error.
    fn parse_next_line<T>(&mut self, parse: impl Fn(&[u8]) -> serde_json::Result<T>) -> Result<Option<T>, String> {
        if std::mem::replace(&mut self.ended, true) {
            return Ok(None);
        }
        let after = self.entries;
        let entries = if after == 1 { "entry" } else { "entries" };
        let truncated = || format!("is truncated after {after} {entries}");
        let TrimmedLine { bytes, has_line_break } = read_line(&mut self.input)?.ok_or_else(truncated)?;
        match parse(&bytes).map_err(|error| (error, serde_json::from_slice::<BackupTrailer>(&bytes))) {
            Err((_, Ok(end))) => self.verify_trailer(&end).map(|()| None),
            _ if !has_line_break => Err(truncated()),
            Ok(line) => {
                self.hasher.update(&bytes);
                self.hasher.update(b"\n");
                self.ended = false;
                Ok(Some(line))
            }
            Err((error, Err(_))) => Err(format!("is damaged after {after} {entries}: {error}")),
        }
    }

    /// Verifies that the count and the checksum in the last line, `end`, match the lines that were
    /// read, and that no data follows.
    fn verify_trailer(&mut self, end: &BackupTrailer) -> Result<(), String> {
        let counted = BackupTrailer { entries: self.entries, checksum: format_checksum(self.hasher.clone()) };
        if *end != counted {
            return Err(format!(
                "is damaged: the backup should have {} entries with the checksum {}, but has {} entries with the checksum {}",
                end.entries, end.checksum, counted.entries, counted.checksum
            ));
        }
        read_line(&mut self.input)?
            .map_or(Ok(()), |_| Err("is damaged: more data follows the checksum that should end it".into()))
    }

    /// Counts the key that was just read, or fails if it is invalid.
    fn count_entry_or_reject(&mut self, is_valid: bool) -> Result<(), String> {
        if !is_valid {
            self.ended = true;
            return Err(format!(
                "is damaged: after {} valid entries, the backup has an invalid key or lease",
                self.entries
            ));
        }
        self.entries += 1;
        Ok(())
    }

    /// Reads the next entry of a backup in format 1.
    fn next_entry(&mut self) -> Result<Option<Entry>, String> {
        let Some(entry) = self.deserialize_next_line::<Entry>()? else { return Ok(None) };
        let fits = (1..=KEY_MAX).contains(&entry.key.len()) && entry.val.len() <= VALUE_MAX;
        self.count_entry_or_reject(fits && (1..=VERSION_MAX).contains(&entry.ver)).map(|()| Some(entry))
    }
}

impl<R: BufRead> Entries<R> {
    /// Reads the first line of a backup.
    pub fn new(input: R) -> Result<Self, String> {
        BackupLineReader::new(input, FORMAT).map(|(head, lines)| Entries { head, lines })
    }
}

impl<R: BufRead> Iterator for Entries<R> {
    type Item = Result<Entry, String>;

    fn next(&mut self) -> Option<Self::Item> {
        self.lines.next_entry().transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_consensus::kv::Kv;
    use paxos_consensus::kv::{Command, Put};
    use paxos_consensus::machine::StateMachine;

    /// Returns a state machine with a version floor of 5 and many keys, of which one is large and
    /// one is deleted.
    fn sample_machine() -> Kv {
        let mut machine = Kv::default();
        machine.apply(&Command::RaiseFloor { to: 5 });
        let put = |key: String, val: String| Put { key: key.into(), val: val.into(), ver: None };
        let mut puts: Vec<Put> = (0..3000).map(|key| put(format!("key {key}"), format!("\u{1}\"{key}\n"))).collect();
        puts.push(put("k".repeat(KEY_MAX), "\u{1}".repeat(VALUE_MAX)));
        puts.push(put("key 17".into(), String::new()));
        machine.apply(&Command::Write { puts, atomic: false });
        machine
    }

    fn read(bytes: &[u8]) -> Result<(Head, Vec<Entry>), String> {
        let entries = Entries::new(bytes)?;
        let head = entries.head.clone();
        Ok((head, entries.collect::<Result<_, _>>()?))
    }

    #[test]
    fn a_backup_is_read_as_it_was_written() {
        let machine = sample_machine();
        let parts: Vec<Vec<u8>> = Parts::new("c", 9, machine.clone()).collect();
        assert!(parts.len() > 2 && parts.iter().all(|part| part.len() <= CHUNK_BYTES + LINE_BYTES_MAX));
        let (head, entries) = read(&parts.concat()).unwrap();
        assert_eq!(head, Head { format: FORMAT, cluster: "c".into(), slot: 9, floor: 5, protected: false });
        let mut again = Kv::default();
        let puts = entries.into_iter().map(|Entry { key, val, ver }| Put { key, val, ver: Some(ver) }).collect();
        again.apply(&Command::Write { puts, atomic: false });
        again.apply(&Command::RaiseFloor { to: head.floor });
        assert_eq!(again, machine);
    }

    #[test]
    fn a_backup_looks_like_the_example_in_the_documentation() {
        let mut machine = Kv::default();
        let text = |machine: &Kv| String::from_utf8(Parts::new("paxos", 17, machine.clone()).flatten().collect());
        let head = "{\"format\":1,\"cluster\":\"paxos\",\"slot\":17,\"floor\":0}\n";
        assert!(text(&machine).unwrap().starts_with(&format!("{head}{{\"entries\":0,\"checksum\":\"")));
        let put = Put { key: "a".into(), val: "1".into(), ver: Some(3) };
        machine.apply(&Command::Write { puts: vec![put], atomic: false });
        let example = "{\"key\":\"a\",\"val\":\"1\",\"ver\":3}\n{\"entries\":1,\"checksum\":\"f9830a5f\"}\n";
        assert_eq!(text(&machine).unwrap(), format!("{head}{example}"));
    }

    #[test]
    fn a_backup_that_is_truncated_or_altered_anywhere_is_refused() {
        let mut machine = Kv::default();
        let put = |key: &str, ver| Put { key: key.into(), val: "v".into(), ver: Some(ver) };
        machine.apply(&Command::Write { puts: vec![put("a", 3), put("b", 9)], atomic: false });
        let bytes: Vec<u8> = Parts::new("c", 9, machine).flatten().collect();
        assert_eq!(read(&bytes).unwrap().1.len(), 2);
        // The last byte is a line break, which is optional.
        for length in 0..bytes.len() - 1 {
            assert!(read(&bytes[..length]).is_err(), "of {length} bytes");
        }
        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut altered = bytes.clone();
                altered[at] ^= 1 << bit;
                assert!(read(&altered).is_err(), "bit {bit} of byte {at}");
            }
        }
        for more in [&b"x"[..], b"\n\n{}\n", &bytes] {
            assert!(read(&[&bytes[..], more].concat()).unwrap_err().contains("follows"));
        }
        let text = String::from_utf8(bytes).unwrap();
        for saved in [text.trim_end().into(), format!("{text}\n \r\n\t"), format!("\n{}", text.replace('\n', " \n\n"))]
        {
            assert_eq!(read(saved.as_bytes()), read(text.as_bytes()), "{saved:?}");
        }
        assert!(read(text.replace("\"format\":1", "\"format\":2").as_bytes()).unwrap_err().contains("format"));
        let floor = format!("\"floor\":{}", FLOOR_MAX + 1);
        assert!(read(text.replace("\"floor\":0", &floor).as_bytes()).unwrap_err().contains("floor"));
    }
}
