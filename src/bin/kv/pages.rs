//! Reads a range of keys page by page, all at one revision.
//!
//! Unlike `Store::list`, this holds only one page in memory, and can leave out the values.

use paxos_client::HistoryError;
use paxos_client::answer::Failure;
use paxos_client::nodes::{Client, Request, encode, from_base64, to_base64};
use paxos_store::limits::KEY_BYTES_MAX;
use serde_json::{Value, json};
use std::thread;
use std::time::Duration;

/// The number of keys in the first page. It is small, since their size is still unknown.
const FIRST_PAGE_KEYS: u64 = 32;
const PAGE_KEYS_MAX: u64 = 10_000;
/// The maximum factor by which a page grows over the previous one. After a failure, a page shrinks
/// by this factor.
const PAGE_GROWTH_FACTOR: u64 = 8;
/// The target size of a page, in bytes of keys and values. The number of keys that is requested is
/// adjusted after each page to approach this size.
const PAGE_TARGET_BYTES: u64 = 4 << 20;
/// The maximum length of a request's path, in bytes. Nodes accept 64 KiB, but proxies accept less.
const PATH_BYTES_MAX: usize = 4000;
/// The maximum number of attempts to read a page, except for the first page, which is not retried.
/// Together with the pauses between them, the attempts take longer than a leader election.
const PAGE_READ_ATTEMPTS_MAX: u32 = 10;
const PAGE_RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The key `\0`. As in etcd, a range that starts with it begins at the smallest key, and a range
/// that ends with it has no upper bound.
const UNBOUNDED_RANGE_KEY: [u8; 1] = [0];

/// A key with the fields that `kv` prints.
pub(crate) struct KeyValueEntry {
    pub(crate) key: Vec<u8>,
    pub(crate) val: Vec<u8>,
    pub(crate) ver: u64,
    pub(crate) lease: i64,
}

impl KeyValueEntry {
    fn from_record(record: &Value) -> Option<KeyValueEntry> {
        Some(KeyValueEntry {
            key: from_base64(&record["key"])?,
            val: from_base64(&record["val"])?,
            ver: record["ver"].as_u64()?,
            lease: record["lease"].as_i64()?,
        })
    }
}

/// The range of keys to read, and the options for reading it.
#[derive(Clone)]
pub(crate) struct RangeQuery {
    pub(crate) start: Vec<u8>,
    pub(crate) end: Vec<u8>,
    /// The revision at which to read the keys. `None` means the current revision.
    pub(crate) revision: Option<i64>,
    pub(crate) limit: u64,
    pub(crate) keys_only: bool,
    pub(crate) local: bool,
}

impl RangeQuery {
    pub(crate) fn for_prefix(prefix: &str) -> RangeQuery {
        let start = if prefix.is_empty() { UNBOUNDED_RANGE_KEY.to_vec() } else { prefix.into() };
        let end = prefix_end(prefix.as_bytes());
        RangeQuery { start, end, revision: None, limit: u64::MAX, keys_only: false, local: false }
    }

    pub(crate) fn for_key(key: &str) -> RangeQuery {
        RangeQuery { end: next_possible_key(key.as_bytes()), ..RangeQuery::for_prefix(key) }
    }

    /// Returns whether no key can match.
    pub(crate) fn is_empty(&self) -> bool {
        self.limit == 0 || (self.end != UNBOUNDED_RANGE_KEY && self.start >= self.end)
    }
}

/// Returns the smallest key after all keys that begin with `prefix`.
fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        None => UNBOUNDED_RANGE_KEY.to_vec(),
    }
}

/// Returns the smallest key that is greater than `key` and no longer than [`KEY_BYTES_MAX`].
fn next_possible_key(key: &[u8]) -> Vec<u8> {
    if key.len() < KEY_BYTES_MAX { [key, &UNBOUNDED_RANGE_KEY].concat() } else { prefix_end(key) }
}

fn is_range_response(body: &Value) -> bool {
    body["revision"].is_i64() && body["records"].is_array()
}

/// Reads the keys of a [`RangeQuery`] one page at a time.
pub(crate) struct PageReader<'a> {
    client: &'a Client,
    /// The part of the query that is still to be read.
    remaining_query: RangeQuery,
    page_key_limit: u64,
    has_read_first_page: bool,
}

impl PageReader<'_> {
    pub(crate) fn new(client: &Client, query: RangeQuery) -> PageReader<'_> {
        PageReader { client, remaining_query: query, page_key_limit: FIRST_PAGE_KEYS, has_read_first_page: false }
    }

    /// Returns the revision at which all pages are read. It is known after the first page.
    pub(crate) fn revision(&self) -> Option<i64> {
        self.remaining_query.revision
    }

    /// Reads the next page. Returns `None` after the last page.
    pub(crate) fn next_page(&mut self) -> Result<Option<Vec<KeyValueEntry>>, HistoryError> {
        if self.remaining_query.is_empty() {
            return Ok(None);
        }
        let body = self.fetch_page_with_retries()?;
        if body["code"] == "compacted" {
            return Err(HistoryError::Compacted { oldest: body["oldest"].as_i64().unwrap_or_default() });
        }
        let entries: Option<Vec<KeyValueEntry>> =
            body["records"].as_array().into_iter().flatten().map(KeyValueEntry::from_record).collect();
        let entries = entries.ok_or_else(|| {
            Failure::Refused("the node's answer to a range request has a record that cannot be read".into())
        })?;
        self.has_read_first_page = true;
        // Read all further pages at the same revision. Take it from the answer only if the query
        // has none, since an answer reports the current revision even for a read of an earlier
        // revision.
        self.remaining_query.revision = self.remaining_query.revision.or(body["revision"].as_i64());
        match entries.last() {
            Some(last) if body["more"] == true => {
                let count = entries.len() as u64;
                let bytes: usize = entries.iter().map(|entry| entry.key.len() + entry.val.len()).sum();
                let fitting = PAGE_TARGET_BYTES * count / (bytes as u64).max(1);
                self.page_key_limit = fitting.clamp(1, PAGE_KEYS_MAX.min(PAGE_GROWTH_FACTOR * self.page_key_limit));
                self.remaining_query.start = next_possible_key(&last.key);
                self.remaining_query.limit = self.remaining_query.limit.saturating_sub(count);
            }
            _ => self.remaining_query.limit = 0,
        }
        Ok(Some(entries))
    }

    fn fetch_page_with_retries(&mut self) -> Result<Value, Failure> {
        let mut attempt = 1;
        loop {
            match self.client.read_or_error(self.build_page_request(), &["compacted"]) {
                Ok(mut body) => return Ok(body.pointer_mut("/responses/0/get").map(Value::take).unwrap_or(body)),
                // Retry only after the first page has been read. If the first page fails, the
                // endpoints are probably wrong.
                Err(Failure::Refused(_)) if self.has_read_first_page && attempt < PAGE_READ_ATTEMPTS_MAX => {
                    thread::park_timeout(PAGE_RETRY_PAUSE)
                }
                Err(failure) => return Err(failure),
            }
            // Ask for fewer keys. The page size was based on earlier values, and if the next values
            // are much larger, the request may have timed out.
            self.page_key_limit = self.page_key_limit.div_ceil(PAGE_GROWTH_FACTOR);
            attempt += 1;
        }
    }

    fn build_page_request(&self) -> Request {
        let key = to_base64(&self.remaining_query.start);
        let end = to_base64(&self.remaining_query.end);
        let limit = self.page_key_limit.min(self.remaining_query.limit);
        let revision = self.remaining_query.revision.unwrap_or(0);
        let keys_only = self.remaining_query.keys_only;
        let path = format!(
            "/range?encoding=base64&key={}&end={}&limit={limit}&revision={revision}&keys_only={keys_only}",
            encode(&key),
            encode(&end)
        );
        let mut request = self.client.request("GET", &path, is_range_response);
        if path.len() > PATH_BYTES_MAX {
            let get = json!({"key": key, "end": end, "limit": limit, "revision": revision, "keys_only": keys_only});
            request = self
                .client
                .request("POST", "/txn?encoding=base64", |body| is_range_response(&body["responses"][0]["get"]));
            request.body = json!({"success": [{"get": get}]}).to_string();
        }
        if self.remaining_query.local {
            request.add_parameter("consistency=local");
        }
        request
    }
}
