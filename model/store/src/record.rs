//! The basic types of the store: records, revisions, positions in the history, and key ranges.

use super::Bytes;
use serde::{Deserialize, Serialize};

/// A counter of the requests that have changed keys. An empty store has revision 1.
pub type Revision = i64;
/// The ID of a lease. 0 means no lease.
pub type LeaseId = i64;

/// The approximate encoded size of a record without its key and value, in bytes.
const RECORD_METADATA_BYTES: usize = 56;

/// The state of a key after one write. A deleted or absent key has `version` 0 and no value.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Record {
    /// The key that was written.
    pub key: Bytes,
    /// The value, which may be empty.
    pub value: Bytes,
    /// The revision that created the key.
    pub create_revision: Revision,
    /// The revision of this write.
    pub mod_revision: Revision,
    /// The number of writes since the key was created, including the one that created it.
    pub version: i64,
    /// The lease that the key is attached to, or 0 for none.
    pub lease: LeaseId,
    /// The key's version in the HTTP API `/kvstore/`. Unlike etcd's `version`, a client may choose
    /// this number, and it is not reset when the key is deleted: see [`paxos_consensus::kv`].
    pub ver: u64,
}

impl Record {
    /// Whether the key exists after this write, that is, the record is not a deletion.
    pub fn exists(&self) -> bool {
        self.version > 0
    }

    /// Returns an upper bound on the encoded size, in bytes.
    pub fn size(&self) -> usize {
        self.key.len() + self.value.len() + RECORD_METADATA_BYTES
    }
}

/// The position of a record in the history. The struct is packed to save memory, because each
/// record stores one.
#[repr(Rust, packed(4))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The revision of the write.
    pub revision: Revision,
    /// The index of the write within its revision.
    pub index: u32,
}

impl Position {
    pub(super) const LOWEST: Position = Position { revision: Revision::MIN, index: 0 };

    pub(super) fn first_in_revision(revision: Revision) -> Position {
        Position { revision, index: 0 }
    }

    pub(super) fn last_in_revision(revision: Revision) -> Position {
        Position { revision, index: u32::MAX }
    }
}

/// A single key or a range of keys, in the form of etcd's `key` and `range_end`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyRange {
    /// The first key. It must not be empty.
    pub key: Bytes,
    /// The exclusive end of the range. If it is empty, the range contains only `key`. If it is a
    /// single zero byte, the range contains all keys from `key` on.
    pub end: Bytes,
}

impl KeyRange {
    /// Returns the range that contains only `key`.
    pub fn one(key: Bytes) -> KeyRange {
        KeyRange { key, end: Bytes::default() }
    }

    /// Returns the range of all keys.
    pub fn all() -> KeyRange {
        KeyRange::prefix(&[])
    }

    /// Returns the range of all keys that begin with `prefix`.
    pub fn prefix(prefix: &[u8]) -> KeyRange {
        let key = if prefix.is_empty() { &[0] } else { prefix };
        KeyRange { key: key.into(), end: prefix_end(prefix).unwrap_or_else(|| vec![0]).into() }
    }

    /// Whether the range names a single key.
    pub fn is_one(&self) -> bool {
        self.end.is_empty()
    }

    /// Whether `key` lies in the range, by etcd's rules for `key` and `range_end`.
    pub fn contains(&self, key: &[u8]) -> bool {
        if self.is_one() { *key == *self.key } else { *key >= *self.key && (*self.end == [0] || *key < *self.end) }
    }

    /// Whether all keys in the range begin with `prefix`.
    pub fn is_within(&self, prefix: &[u8]) -> bool {
        let ends_within = |end: Vec<u8>| *self.end != [0] && *self.end <= *end;
        self.key.starts_with(prefix) && (self.is_one() || prefix_end(prefix).is_none_or(ends_within))
    }

    pub(super) fn encoded_size(&self) -> usize {
        self.key.len() + self.end.len() + 8
    }
}

/// Returns the lowest key that sorts after all keys with `prefix`, if there is one.
pub(super) fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix[..=prefix.iter().rposition(|byte| *byte < u8::MAX)?].to_vec();
    *end.last_mut()? += 1;
    Some(end)
}
