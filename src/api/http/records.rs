//! Helpers that parse key ranges, write records as JSON, and build responses with a revision. They
//! are shared by the routes that read and write keys and leases.

use super::encoding::KeyValueEncoding;
use super::errors::{HttpError, StoreCode};
use super::response::{self, HttpResponse, streamed_json_response};
use crate::api::body::{self, ResponseBody};
use crate::service::{PageIterator, PagedRecords, WithRevision};
use paxos_store::{Bytes, KeyRange, Record};
use serde_json::Value;
use warp::http::HeaderValue;

/// Builds a key range from `key`, `prefix` and `end`, which come from parameters or from a body.
pub(super) fn parse_key_range(
    encoding: KeyValueEncoding,
    key: Option<&str>,
    prefix: Option<&str>,
    end: Option<&str>,
) -> Result<KeyRange, String> {
    match (key, prefix, end) {
        (Some(key), None, end) => {
            Ok(KeyRange { key: encoding.decode("key", key)?, end: encoding.decode("end", end.unwrap_or(""))? })
        }
        (None, Some(prefix), None) => Ok(KeyRange::prefix(&encoding.decode("prefix", prefix)?)),
        _ => Err("specify either `prefix`, or `key` with an optional `end`; an empty prefix means all keys".into()),
    }
}

/// Converts a client's number to the store's signed type. Larger numbers become `i64::MAX`.
pub(super) fn saturating_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Fails if `encoding` is text and any of the keys or values is not UTF-8.
pub(super) fn check_data_is_encodable<'a>(
    encoding: KeyValueEncoding,
    all: impl IntoIterator<Item = &'a Bytes>,
) -> Result<(), HttpError> {
    if encoding == KeyValueEncoding::Base64 || all.into_iter().all(|bytes| bytes.as_text().is_some()) {
        return Ok(());
    }
    Err(HttpError::new(StoreCode::NotText, "a key or a value is not UTF-8: repeat the request with ?encoding=base64"))
}

/// The key and the value of one entry in a response. Both must be UTF-8 to be sent as text.
struct KeyAndValue<'a> {
    key: &'a Bytes,
    /// The value, or `None` if the response lists only keys.
    value: Option<&'a Bytes>,
}

/// Fails if `encoding` is text and any of `items` has a key or a value that is not UTF-8. `parts`
/// returns the key and the value of an item.
async fn check_items_are_text<P: PageIterator>(
    encoding: KeyValueEncoding,
    items: &P,
    parts: impl Fn(&P::Item) -> KeyAndValue<'_>,
) -> Result<(), HttpError> {
    let mut checked = Ok(());
    if encoding == KeyValueEncoding::Text {
        let check = |item: &P::Item| {
            let KeyAndValue { key, value } = parts(item);
            let parts = [Some(key), value].into_iter().flatten();
            checked =
                std::mem::replace(&mut checked, Ok(())).and_then(|()| check_data_is_encodable(encoding, parts.clone()));
            parts.map(|bytes| bytes.len()).sum()
        };
        body::sum_item_bytes(items, check).await;
    }
    checked
}

/// Fails if `encoding` is text and any of `records` has a key or a value that is not UTF-8.
pub(super) async fn check_records_are_text(
    encoding: KeyValueEncoding,
    records: &PagedRecords,
) -> Result<(), HttpError> {
    check_items_are_text(encoding, records, |record| KeyAndValue { key: &record.key, value: Some(&record.value) }).await
}

/// Writes a key or a value as the field `name`. If the client asked for text but the bytes are not
/// UTF-8, they are written in base64, and the field's name gets the suffix `_base64`.
pub(super) fn write_field(encoding: KeyValueEncoding, name: &str, bytes: &Bytes, to: &mut ResponseBody) {
    let is_text = encoding == KeyValueEncoding::Text && bytes.as_text().is_some();
    to.push_str("\"");
    to.push_str(name);
    to.push_str(if encoding == KeyValueEncoding::Text && !is_text { "_base64\":" } else { "\":" });
    to.push_json_string(bytes, is_text);
}

/// Writes the numeric fields of a record, each preceded by a comma.
pub(super) fn write_numeric_fields(record: &Record, to: &mut ResponseBody) {
    let Record { create_revision, mod_revision, version, lease, ver, .. } = record;
    to.push_str(&format!(
        r#","ver":{ver},"create_revision":{create_revision},"mod_revision":{mod_revision},"version":{version},"lease":{lease}"#
    ));
}

pub(super) fn write_record(encoding: KeyValueEncoding, record: &Record, to: &mut ResponseBody) {
    to.push_str("{");
    write_field(encoding, "key", &record.key, to);
    to.push_str(",");
    write_field(encoding, "val", &record.value, to);
    write_numeric_fields(record, to);
    to.push_str("}");
}

pub(super) fn write_records(encoding: KeyValueEncoding, records: PagedRecords, to: &mut ResponseBody) {
    to.push_str("[");
    if !records.is_empty() {
        to.push_list(records, 0, ",", move |record, to| write_record(encoding, record, to));
    }
    to.push_str("]");
}

/// Writes `keys` as a JSON array. Fails if `encoding` cannot represent one of them.
pub(super) async fn write_keys_as_json_array(
    encoding: KeyValueEncoding,
    keys: impl PageIterator<Item = Bytes>,
    to: &mut ResponseBody,
) -> Result<(), HttpError> {
    check_items_are_text(encoding, &keys, |key| KeyAndValue { key, value: None }).await?;
    to.push_str("[");
    to.push_list(keys, 0, ",", move |key, to| to.push_json_string(key, encoding == KeyValueEncoding::Text));
    to.push_str("]");
    Ok(())
}

/// Builds a 200 response with `body` and the revision of `result`.
pub(super) fn json_response_with_revision<T>(result: &WithRevision<T>, body: &Value) -> HttpResponse {
    streamed_response_with_revision(result, body.to_string().into_bytes().into())
}

/// Builds a 200 response that carries the revision of `result`. The `body` is encoded only as the
/// client reads it, so it may have any size.
pub(super) fn streamed_response_with_revision<T>(result: &WithRevision<T>, body: ResponseBody) -> HttpResponse {
    let mut response = response::with_revision(streamed_json_response(200, body), result.revision);
    if result.repeated {
        response.headers_mut().insert("idempotent-replayed", HeaderValue::from_static("true"));
    }
    response
}
