//! The JSON of feature level 2 that several routes share: ranges of keys, records, and answers with
//! a revision.

use super::encoding::Encoding;
use super::errors::{HttpError, StoreCode};
use super::response::{self, HttpResponse, json_body};
use crate::api::body::{self, Body};
use crate::service::{AtRevision, Paged, Records};
use paxos_model::mvcc::{Bytes, KeyRange, Record};
use serde_json::Value;
use warp::http::HeaderValue;

/// The keys that `key`, `prefix` and `end` name, in parameters or in a body.
pub(super) fn key_range(encoding: Encoding, [key, prefix, end]: [Option<&str>; 3]) -> Result<KeyRange, String> {
    match (key, prefix, end) {
        (Some(key), None, end) => {
            Ok(KeyRange { key: encoding.decode("key", key)?, end: encoding.decode("end", end.unwrap_or(""))? })
        }
        (None, Some(prefix), None) => Ok(KeyRange::prefix(&encoding.decode("prefix", prefix)?)),
        _ => Err("name either a prefix, or a key and perhaps an end; the empty prefix means all keys".into()),
    }
}

/// A number that a client names. One beyond the store's numbers is as good as the highest.
pub(super) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Refuses to answer a read with bytes that `encoding` cannot show.
pub(super) fn check_text<'a>(encoding: Encoding, all: impl IntoIterator<Item = &'a Bytes>) -> Result<(), HttpError> {
    if encoding == Encoding::Base64 || all.into_iter().all(|bytes| bytes.as_text().is_some()) {
        return Ok(());
    }
    Err(HttpError::new(StoreCode::NotText, "a key or a value is not UTF-8: ask with ?encoding=base64"))
}

/// [`check_text`] for what `parts` takes of each of `items`.
pub(super) async fn check_all<P: Paged>(
    encoding: Encoding,
    items: &P,
    parts: impl Fn(&P::Item) -> [Option<&Bytes>; 2],
) -> Result<(), HttpError> {
    let mut checked = Ok(());
    if encoding == Encoding::Text {
        let check = |item: &P::Item| {
            let parts = parts(item).into_iter().flatten();
            checked = std::mem::replace(&mut checked, Ok(())).and_then(|()| check_text(encoding, parts.clone()));
            parts.map(|bytes| bytes.len()).sum()
        };
        body::sum(items, check).await;
    }
    checked
}

/// The same for the keys and values of `records`.
pub(super) async fn check_records(encoding: Encoding, records: &Records) -> Result<(), HttpError> {
    check_all(encoding, records, |record| [Some(&record.key), Some(&record.value)]).await
}

/// Writes the field `name` with a key or a value. If that is not UTF-8, it is in base64 although
/// the client has not asked for that, and the name says so.
pub(super) fn write_field(encoding: Encoding, name: &str, bytes: &Bytes, to: &mut Body) {
    let is_text = encoding == Encoding::Text && bytes.as_text().is_some();
    ["\"", name, if encoding == Encoding::Text && !is_text { "_base64\":" } else { "\":" }]
        .iter()
        .for_each(|it| to.text(it));
    to.string(bytes, is_text);
}

/// Writes the numbers of a record as fields, each after a comma.
pub(super) fn write_numbers(record: &Record, to: &mut Body) {
    let Record { create_revision, mod_revision, version, lease, ver, .. } = record;
    to.text(&format!(
        r#","ver":{ver},"create_revision":{create_revision},"mod_revision":{mod_revision},"version":{version},"lease":{lease}"#
    ));
}

pub(super) fn write_record(encoding: Encoding, record: &Record, to: &mut Body) {
    to.text("{");
    write_field(encoding, "key", &record.key, to);
    to.text(",");
    write_field(encoding, "val", &record.value, to);
    write_numbers(record, to);
    to.text("}");
}

pub(super) fn write_records(encoding: Encoding, records: Records, to: &mut Body) {
    to.text("[");
    if !records.is_empty() {
        to.list((records, 0), ",", move |record, to| write_record(encoding, record, to));
    }
    to.text("]");
}

/// Writes a list of `keys`, or refuses to if `encoding` cannot show one.
pub(super) async fn write_keys(
    encoding: Encoding,
    keys: impl Paged<Item = Bytes>,
    to: &mut Body,
) -> Result<(), HttpError> {
    check_all(encoding, &keys, |key| [Some(key), None]).await?;
    to.text("[");
    to.list((keys, 0), ",", move |key, to| to.string(key, encoding == Encoding::Text));
    to.text("]");
    Ok(())
}

/// A 200 for `result`, with this body.
pub(super) fn answer<T>(result: &AtRevision<T>, body: &Value) -> HttpResponse {
    answer_with(result, body.to_string().into_bytes().into())
}

/// The same for a body of any size.
pub(super) fn answer_with<T>(result: &AtRevision<T>, body: Body) -> HttpResponse {
    let mut response = response::with_revision(json_body(200, body), result.revision);
    if result.repeated {
        response.headers_mut().insert("idempotent-replayed", HeaderValue::from_static("true"));
    }
    response
}
