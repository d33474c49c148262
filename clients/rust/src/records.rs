//! Reads and writes keys and values as bytes, with their revisions. Everything here needs feature
//! level 2.
//!
//! Every request is sent with `encoding=base64`, so the same code handles text and binary data.

use crate::answer::Failure;
use crate::nodes::{encode, from_base64, to_base64};
use crate::store::{Error, Store};
use crate::txn::{Operation, Txn};
use serde_json::{Value, json};
use std::fmt;
use std::time::Duration;

/// The number of records requested for the first page of a listing.
const FIRST_PAGE_RECORDS: usize = 1000;
/// The target size of the later pages, in bytes. Pages are large because, for each page, the node
/// counts all remaining keys in the range.
const PAGE_BYTES: usize = 4 << 20;
/// The approximate size of a record in a response, excluding its key and value, in bytes.
const RECORD_OVERHEAD_BYTES: usize = 100;
/// The maximum length of a read's URL path, in bytes. Nodes accept 64 KiB, but proxies accept less.
const PATH_BYTES_MAX: usize = 4000;
/// The maximum key length that a node accepts, in bytes.
const KEY_BYTES_MAX: usize = 128 << 10;
/// How many times a listing is attempted if compactions keep removing the revision that it reads.
const LIST_ATTEMPTS: usize = 3;

/// The value and metadata of a key after a write.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// The key.
    pub key: Vec<u8>,
    /// The value, which may be empty.
    pub val: Vec<u8>,
    /// The version as in [`Entry`](crate::Entry). Unlike `version`, it is not reset when the key is
    /// deleted.
    pub ver: u64,
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision of this write.
    pub mod_revision: i64,
    /// The number of writes to the key since it was created, including the write that created it.
    pub version: i64,
    /// The ID of the lease that the key is attached to, or 0 if there is none.
    pub lease: i64,
}

impl Record {
    /// Parses a record. Only `key` and `mod_revision` are required, because a deletion event may
    /// have no other fields.
    pub(crate) fn from_json(body: &Value) -> Option<Record> {
        let number = |name: &str| body[name].as_i64().unwrap_or_default();
        Some(Record {
            key: from_base64(&body["key"])?,
            val: body.get("val").map_or(Some(Vec::new()), from_base64)?,
            ver: body["ver"].as_u64().unwrap_or_default(),
            create_revision: number("create_revision"),
            mod_revision: body["mod_revision"].as_i64()?,
            version: number("version"),
            lease: number("lease"),
        })
    }

    /// Returns the value as text, or `None` if it is not valid UTF-8.
    pub fn text(&self) -> Option<&str> {
        str::from_utf8(&self.val).ok()
    }
}

/// One key or a range of keys. A string or a byte slice converts into a single key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys(Vec<(&'static str, String)>);

impl Keys {
    /// Selects the keys that begin with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Keys {
        Keys(vec![("prefix", to_base64(prefix.as_ref()))])
    }

    /// Selects the keys from `first` (inclusive) to `end` (exclusive). If `end` is a single zero
    /// byte, the range has no upper bound.
    pub fn between(first: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Keys {
        Keys(vec![("key", to_base64(first.as_ref())), ("end", to_base64(end.as_ref()))])
    }

    /// Returns the JSON fields that select these keys in a transaction.
    pub(crate) fn fields(self) -> Value {
        self.0.into_iter().collect()
    }

    /// Returns `route` with the query parameters that select these keys.
    pub(crate) fn path(&self, route: &str) -> String {
        let first = format!("{route}?encoding=base64");
        self.0.iter().fold(first, |path, (name, bytes)| format!("{path}&{name}={}", encode(bytes)))
    }
}

impl<T: AsRef<[u8]>> From<T> for Keys {
    fn from(key: T) -> Keys {
        Keys(vec![("key", to_base64(key.as_ref()))])
    }
}

/// Returns the smallest key that is greater than all keys with this prefix. If there is none,
/// returns a single zero byte, which means "no upper bound".
fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        None => vec![0],
    }
}

/// The records of a range of keys, all read at the same revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing {
    /// The revision that was read. A watch that starts at the next revision sees every later
    /// change.
    pub revision: i64,
    /// The records, in the order of their keys.
    pub records: Vec<Record>,
}

impl Listing {
    pub(crate) fn from_json(body: &Value) -> Option<Listing> {
        let records = body["records"].as_array()?.iter().map(Record::from_json).collect::<Option<_>>()?;
        Some(Listing { revision: body["revision"].as_i64()?, records })
    }
}

/// Why a watch or a read of an earlier revision did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HistoryError {
    /// The revision has been compacted. List the keys again, and watch from the listing's revision.
    Compacted {
        /// The oldest revision that the store still has.
        oldest: i64,
    },
    /// The watched cluster was restored or rebuilt, and now has a different ID. List the keys
    /// again, and watch from the listing's revision.
    Restored,
    /// The request failed.
    Failed(Error),
}

impl HistoryError {
    /// Fails if `body` is a node's error that reports a compaction.
    pub(crate) fn check(body: &Value) -> Result<(), HistoryError> {
        if body["code"] == "compacted" {
            return Err(HistoryError::Compacted { oldest: body["oldest"].as_i64().unwrap_or_default() });
        }
        Ok(())
    }
}

impl fmt::Display for HistoryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HistoryError::Compacted { oldest } => write!(f, "the revision is compacted: the oldest one is {oldest}"),
            HistoryError::Restored => f.write_str("the cluster was restored or rebuilt: it has another ID"),
            HistoryError::Failed(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for HistoryError {}

impl From<Failure> for HistoryError {
    fn from(failure: Failure) -> HistoryError {
        HistoryError::Failed(failure.into())
    }
}

impl From<HistoryError> for Error {
    fn from(error: HistoryError) -> Error {
        match error {
            HistoryError::Failed(error) => error,
            HistoryError::Compacted { .. } | HistoryError::Restored => Error::NotDone(error.to_string()),
        }
    }
}

/// Returns the failure for a response that looks like a node's, but contains a malformed record.
fn malformed_record() -> Failure {
    Failure::Refused("the answer has a record that cannot be read".into())
}

fn is_range(body: &Value) -> bool {
    body["revision"].is_i64() && body["records"].is_array()
}

/// Converts a TTL to whole seconds, rounding up.
pub(crate) fn seconds(ttl: Duration) -> u64 {
    ttl.as_secs().saturating_add(u64::from(ttl.subsec_nanos() > 0))
}

impl Store {
    /// Returns the record of a key, or `None` if the key is absent. The value may be binary.
    pub fn record(&self, key: impl AsRef<[u8]>) -> Result<Option<Record>, Error> {
        Ok(self.range(&key.into())?.records.pop())
    }

    /// Reads the records of `keys` in a single request.
    pub fn range(&self, keys: &Keys) -> Result<Listing, Error> {
        Ok(Listing::from_json(&self.read_range(keys, 0, 0, &[])?).ok_or_else(malformed_record)?)
    }

    /// Reads up to `limit` records at `revision`; 0 means no limit, or the current revision.
    /// Returns the response body, which may be an error whose code is in `codes`. If the keys are
    /// too long for a URL, the read is sent as a transaction.
    fn read_range(&self, keys: &Keys, limit: usize, revision: i64, codes: &'static [&str]) -> Result<Value, Failure> {
        let path = format!("{}&limit={limit}&revision={revision}", keys.path("/range"));
        if path.len() <= PATH_BYTES_MAX {
            return self.client.read_or_error(self.client.request("GET", &path, is_range), codes);
        }
        let mut get = keys.clone().fields();
        get["limit"] = limit.into();
        get["revision"] = revision.into();
        let mut request =
            self.client.request("POST", "/txn?encoding=base64", |body| is_range(&body["responses"][0]["get"]));
        request.body = json!({"success": [{"get": get}]}).to_string();
        let body = self.client.read_or_error(request, codes)?;
        Ok(body.pointer("/responses/0/get").unwrap_or(&body).clone())
    }

    /// Returns the records of all keys with this prefix. They are read page by page, all at the
    /// same revision.
    pub fn list(&self, prefix: impl AsRef<[u8]>) -> Result<Listing, Error> {
        for _ in 1..LIST_ATTEMPTS {
            match self.list_at(&prefix, 0) {
                Err(HistoryError::Compacted { .. }) => {}
                result => return Ok(result?),
            }
        }
        Ok(self.list_at(prefix, 0)?)
    }

    /// Like [`Store::list`], but returns the keys as they were at `revision`. Revision 0 means the
    /// current revision.
    pub fn list_at(&self, prefix: impl AsRef<[u8]>, revision: i64) -> Result<Listing, HistoryError> {
        let mut keys = Keys::prefix(&prefix);
        let end = prefix_end(prefix.as_ref());
        let mut listing = Listing { revision, records: Vec::new() };
        let mut limit = FIRST_PAGE_RECORDS;
        loop {
            // A page that is too large is requested again with fewer records, down to one.
            let codes: &[&str] = if limit > 1 { &["compacted", "too_large"] } else { &["compacted"] };
            let body = self.read_range(&keys, limit, listing.revision, codes)?;
            HistoryError::check(&body)?;
            if body["code"] == "too_large" {
                limit = limit.div_ceil(16);
                continue;
            }
            let page = Listing::from_json(&body).ok_or_else(malformed_record)?;
            // A response always reports the current revision, even for a read of an earlier one. So
            // use it only if no revision has been fixed yet.
            if listing.revision <= 0 {
                listing.revision = page.revision;
            }
            let bytes: usize =
                page.records.iter().map(|record| record.key.len() + record.val.len() + RECORD_OVERHEAD_BYTES).sum();
            let Some(last) = page.records.last().filter(|_| body["more"] == true) else {
                listing.records.extend(page.records);
                return Ok(listing);
            };
            // The next page starts at the smallest possible key after the last one. A key of the
            // maximum length cannot be extended by a zero byte.
            let next =
                if last.key.len() < KEY_BYTES_MAX { [&last.key[..], &[0]].concat() } else { prefix_end(&last.key) };
            keys = Keys::between(next, &end);
            limit = PAGE_BYTES.div_ceil(bytes / page.records.len());
            listing.records.extend(page.records);
        }
    }

    /// Writes a key and a value that may be binary, and returns the write's revision. The write is
    /// applied at most once. An empty value does not delete the key.
    pub fn put_bytes(&self, key: impl AsRef<[u8]>, val: impl AsRef<[u8]>) -> Result<i64, Error> {
        Ok(self.txn(&Txn::new().then(Operation::put(key, val)))?.revision)
    }

    /// Writes a key that is deleted after `ttl`, and returns the ID of its new lease. As with
    /// [`Store::put`], an empty value deletes the key.
    pub fn put_with_ttl(&self, key: impl AsRef<[u8]>, val: impl AsRef<[u8]>, ttl: Duration) -> Result<i64, Error> {
        let path = format!("{}&ttl={}", Keys::from(key).path("/kvstore/"), seconds(ttl));
        let mut request = self.client.request("PUT", &path, |body| body["ver"].is_u64());
        request.body = json!({"val": to_base64(val.as_ref())}).to_string();
        Ok(self.client.write(request)?["lease"].as_i64().unwrap_or_default())
    }

    /// Discards the history before `revision`, so that earlier revisions can no longer be read. The
    /// store also compacts its history automatically.
    pub fn compact(&self, revision: i64) -> Result<(), Error> {
        let mut request = self.client.request("POST", "/compact", |body| body["revision"].is_i64());
        request.body = json!({"revision": revision}).to_string();
        self.client.write(request)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_at_the_first_key_without_it() {
        assert_eq!(prefix_end(b"a/"), b"a0");
        assert_eq!(prefix_end(b"a\xff\xff"), b"b");
        assert_eq!([prefix_end(b""), prefix_end(b"\xff")], [[0], [0]]);
    }
}
