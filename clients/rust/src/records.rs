//! Keys and values as bytes, with their revisions. All of this needs feature level 2.
//!
//! Every request is sent with `encoding=base64`, so text and other bytes take one path.

use crate::answer::Failure;
use crate::nodes::{encode, from_base64, to_base64};
use crate::store::{Error, Store};
use crate::txn::{Operation, Txn};
use serde_json::{Value, json};
use std::fmt;
use std::time::Duration;

/// The records in the first page of a listing.
const FIRST_PAGE: usize = 1000;
/// About how many bytes later pages have. A node counts the rest of the range for each page, so
/// pages are large.
const PAGE_BYTES: usize = 4 << 20;
/// About what a record takes in an answer beside its key and value, in bytes.
const RECORD_BYTES: usize = 100;
/// The longest path of a read, in bytes. Nodes take 64 KiB, and proxies less.
const PATH_BYTES_MAX: usize = 4000;
/// The longest key that a node takes, in bytes.
const KEY_BYTES_MAX: usize = 128 << 10;
/// How often a listing begins before it reports that compactions overtake it.
const LIST_ATTEMPTS: usize = 3;

/// A key as one write left it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// The key.
    pub key: Vec<u8>,
    /// The value, which may be empty.
    pub val: Vec<u8>,
    /// The version that [`Entry`](crate::Entry) has. It outlives a deletion.
    pub ver: u64,
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision of this write.
    pub mod_revision: i64,
    /// The number of writes since the key was created, that one included.
    pub version: i64,
    /// The lease with which the key is deleted, or 0.
    pub lease: i64,
}

impl Record {
    /// The event of a deletion may have only the key and its `mod_revision`.
    pub(crate) fn of(body: &Value) -> Option<Record> {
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

    /// The value, if it is text.
    pub fn text(&self) -> Option<&str> {
        str::from_utf8(&self.val).ok()
    }
}

/// One key or a range of keys. Text and bytes convert into one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys(Vec<(&'static str, String)>);

impl Keys {
    /// The keys that begin with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Keys {
        Keys(vec![("prefix", to_base64(prefix.as_ref()))])
    }

    /// The keys from `first` on that are below `end`. An `end` of one zero byte means no end.
    pub fn between(first: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Keys {
        Keys(vec![("key", to_base64(first.as_ref())), ("end", to_base64(end.as_ref()))])
    }

    /// The fields that name the keys in a transaction.
    pub(crate) fn fields(self) -> Value {
        self.0.into_iter().collect()
    }

    /// `route` with the parameters that name the keys.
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

/// The first key above all that begin with `prefix`, or one zero byte if there is none.
fn end_of(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        None => vec![0],
    }
}

/// Records that existed together.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing {
    /// The revision that was read. A watch from the next one shows every later change.
    pub revision: i64,
    /// The records, in the order of their keys.
    pub records: Vec<Record>,
}

impl Listing {
    pub(crate) fn of(body: &Value) -> Option<Listing> {
        let records = body["records"].as_array()?.iter().map(Record::of).collect::<Option<_>>()?;
        Some(Listing { revision: body["revision"].as_i64()?, records })
    }
}

/// Why a watch or a read of an earlier revision did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HistoryError {
    /// The revision is compacted. List the keys again, and watch from there.
    Compacted {
        /// The oldest revision that the store still has.
        oldest: i64,
    },
    /// Another cluster has taken the place of the watched one. List the keys again, and watch from
    /// there.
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

/// The failure of a read whose answer has the form of a node's, but not its content.
fn unreadable() -> Failure {
    Failure::Refused("the answer has a record that cannot be read".into())
}

fn is_range(body: &Value) -> bool {
    body["revision"].is_i64() && body["records"].is_array()
}

/// A TTL in whole seconds, rounded up.
pub(crate) fn seconds(ttl: Duration) -> u64 {
    ttl.as_secs().saturating_add(u64::from(ttl.subsec_nanos() > 0))
}

impl Store {
    /// The record of a key, or `None` if the key is absent. Its value may be any bytes.
    pub fn record(&self, key: impl AsRef<[u8]>) -> Result<Option<Record>, Error> {
        Ok(self.range(&key.into())?.records.pop())
    }

    /// The records of `keys`, in one request.
    pub fn range(&self, keys: &Keys) -> Result<Listing, Error> {
        Ok(Listing::of(&self.read_range(keys, (0, 0), &[])?).ok_or_else(unreadable)?)
    }

    /// The answer to a range, or an error with one of `codes`. Long keys go in a transaction.
    fn read_range(
        &self,
        keys: &Keys,
        (limit, revision): (usize, i64),
        codes: &'static [&str],
    ) -> Result<Value, Failure> {
        let path = format!("{}&limit={limit}&revision={revision}", keys.path("/range"));
        if path.len() <= PATH_BYTES_MAX {
            return self.client.read_or_error(self.client.request("GET", &path, is_range), codes);
        }
        let mut get = keys.clone().fields();
        (get["limit"], get["revision"]) = (limit.into(), revision.into());
        let mut request =
            self.client.request("POST", "/txn?encoding=base64", |body| is_range(&body["responses"][0]["get"]));
        request.body = json!({"success": [{"get": get}]}).to_string();
        let body = self.client.read_or_error(request, codes)?;
        Ok(body.pointer("/responses/0/get").unwrap_or(&body).clone())
    }

    /// The records of all keys with this prefix. They are read page by page, at one revision.
    pub fn list(&self, prefix: impl AsRef<[u8]>) -> Result<Listing, Error> {
        for _ in 1..LIST_ATTEMPTS {
            match self.list_at(&prefix, 0) {
                Err(HistoryError::Compacted { .. }) => {}
                done => return Ok(done?),
            }
        }
        Ok(self.list_at(prefix, 0)?)
    }

    /// Like [`Store::list`], but as the keys were at `revision`. 0 means the present one.
    pub fn list_at(&self, prefix: impl AsRef<[u8]>, revision: i64) -> Result<Listing, HistoryError> {
        let mut keys = Keys::prefix(&prefix);
        let end = end_of(prefix.as_ref());
        let mut listing = Listing { revision, records: Vec::new() };
        let mut limit = FIRST_PAGE;
        loop {
            let codes: &[&str] = if limit > 1 { &["compacted", "too_large"] } else { &["compacted"] };
            let body = self.read_range(&keys, (limit, listing.revision), codes)?;
            HistoryError::check(&body)?;
            if body["code"] == "too_large" {
                limit = limit.div_ceil(16);
                continue;
            }
            let page = Listing::of(&body).ok_or_else(unreadable)?;
            // The answer has the present revision, also for a read of an earlier one.
            if listing.revision <= 0 {
                listing.revision = page.revision;
            }
            let bytes: usize = page.records.iter().map(|one| one.key.len() + one.val.len() + RECORD_BYTES).sum();
            let Some(last) = page.records.last().filter(|_| body["more"] == true) else {
                listing.records.extend(page.records);
                return Ok(listing);
            };
            let next = if last.key.len() < KEY_BYTES_MAX { [&last.key[..], &[0]].concat() } else { end_of(&last.key) };
            keys = Keys::between(next, &end);
            limit = PAGE_BYTES.div_ceil(bytes / page.records.len());
            listing.records.extend(page.records);
        }
    }

    /// Writes any bytes, once, and returns the revision. An empty value does not delete the key.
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

    /// Makes the revisions below this one unreadable. The store also does that by itself.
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
        assert_eq!(end_of(b"a/"), b"a0");
        assert_eq!(end_of(b"a\xff\xff"), b"b");
        assert_eq!([end_of(b""), end_of(b"\xff")], [[0], [0]]);
    }
}
