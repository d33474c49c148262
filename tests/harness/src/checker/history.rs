//! The requests of the clients and the answers to them, in the form that the checker reads.

use std::collections::BTreeMap;

/// Microseconds since the run began.
pub type Time = u64;

/// The end of an operation whose outcome stays unknown: it may be carried out at any later time.
pub const NEVER: Time = Time::MAX;

/// The number that stands for a value. Each write has its own number; 0 stands for no value, which
/// is what a delete writes.
pub type Val = u64;

/// The text that clients write as a value: its number, and then `padding` letters that only make it
/// longer.
pub fn text_of(val: Val, padding: u64) -> String {
    match (val, padding) {
        (0, _) => String::new(),
        (_, 0) => val.to_string(),
        _ => format!("{val}.{}", "x".repeat(padding as usize)),
    }
}

/// The number of a value, from its text. Returns `None` if no client writes such a text.
pub fn val_of(text: &str) -> Option<Val> {
    let (number, padding) = text.split_once('.').unwrap_or((text, ""));
    let sound = padding.bytes().all(|byte| byte == b'x');
    if text.is_empty() { Some(0) } else { number.parse().ok().filter(|val| *val > 0 && sound) }
}

/// A value and its version, as a node showed them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub val: Val,
    pub ver: u64,
}

/// The request of a client, as it concerns one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Writes `val`, or deletes the key if `val` is 0. If `ver` is given, the write is applied if
    /// `ver` is greater than the key's current version. Otherwise the key is unchanged. A write
    /// without `ver` is always applied and gets the key's next version.
    Write {
        val: Val,
        ver: Option<u64>,
    },
    Read,
    /// A read that one node answers by itself. It may show any earlier state of the key.
    Local,
}

/// The answer to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The write was applied, with this version.
    Applied(u64),
    /// The answer to a read, or to a write that conflicts. Both show the present entry.
    Seen(Entry),
    /// The write was not applied and never will be.
    Refused,
    /// The write is applied once, at any time after the client sent it, or never.
    Unknown,
}

/// One operation on one key. A write that a client repeated in its session is one operation, which
/// begins with the first attempt and ends with the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The node that answered.
    pub node: usize,
    pub begin: Time,
    pub end: Time,
    pub act: Act,
    pub outcome: Outcome,
}

/// The answer to a request for all keys with a prefix.
#[derive(Clone, Debug)]
pub struct Listing {
    pub node: usize,
    pub begin: Time,
    pub end: Time,
    pub prefix: &'static str,
    pub keys: Vec<String>,
}

/// A backup: the whole state at one slot, as a node streamed it.
#[derive(Clone, Debug)]
pub struct Backup {
    pub node: usize,
    pub begin: Time,
    pub end: Time,
    pub slot: u64,
    pub floor: u64,
    /// The keys that clients write. A deleted key has the value 0.
    pub entries: BTreeMap<String, Entry>,
    /// The checksum in the last line of the backup. It covers all lines before.
    pub checksum: String,
}

/// Everything that clients recorded in a run.
#[derive(Clone, Debug, Default)]
pub struct History {
    pub keys: BTreeMap<String, Vec<Operation>>,
    pub listings: Vec<Listing>,
    pub backups: Vec<Backup>,
}

impl History {
    pub fn push(&mut self, key: &str, operation: Operation) {
        if let Some(operations) = self.keys.get_mut(key) {
            operations.push(operation);
        } else {
            self.keys.insert(key.to_owned(), vec![operation]);
        }
    }

    /// Adds the history of another client.
    pub fn merge(&mut self, other: History) {
        for (key, operations) in other.keys {
            self.keys.entry(key).or_default().extend(operations);
        }
        self.listings.extend(other.listings);
        self.backups.extend(other.backups);
    }

    pub fn operations(&self) -> usize {
        self.keys.values().map(Vec::len).sum::<usize>() + self.listings.len() + self.backups.len()
    }
}
