//! The JSON of feature level 2 that several routes share: ranges of keys, records, and answers with
//! a revision.

use super::encoding::{Encoding, base64};
use super::errors::{HttpError, StoreCode};
use super::request::HttpRequest;
use super::response::{self, Handled, HttpResponse, json_of};
use crate::service::{AtRevision, Error};
use paxos_model::mvcc::{Bytes, KeyRange, Record};
use serde::Serialize;
use serde::ser::{SerializeMap, Serializer};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;
use warp::http::HeaderValue;

/// An answer with more bytes of records is written on a thread of its own.
const LARGE_BYTES: usize = 256 << 10;
/// One permit for each large answer that may be written at a time.
static WRITERS: Semaphore = Semaphore::const_new(2);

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

/// How a key or a value is written.
#[derive(Clone, Copy)]
pub(super) enum Form<'a> {
    Text(&'a str),
    /// In base64, as the client has asked.
    Base64,
    /// In base64, since it is not UTF-8. The name of its field says so.
    NotText,
}

impl<'a> Form<'a> {
    pub(super) fn of(encoding: Encoding, bytes: &'a Bytes) -> Form<'a> {
        if encoding == Encoding::Base64 { Form::Base64 } else { bytes.as_text().map_or(Form::NotText, Form::Text) }
    }

    /// The name of the field with a value.
    pub(super) fn val(self) -> &'static str {
        if matches!(self, Form::NotText) { "val_base64" } else { "val" }
    }
}

/// A record in JSON.
pub(super) struct Shown<'a> {
    record: &'a Record,
    encoding: Encoding,
    has_value: bool,
}

impl<'a> Shown<'a> {
    pub(super) fn new(encoding: Encoding, record: &'a Record) -> Shown<'a> {
        Shown { record, encoding, has_value: true }
    }

    pub(super) fn all(encoding: Encoding, records: &'a [Record]) -> Vec<Shown<'a>> {
        records.iter().map(|record| Shown::new(encoding, record)).collect()
    }

    /// For a stream, which writes the value in parts.
    pub(super) fn without_value(self) -> Shown<'a> {
        Shown { has_value: false, ..self }
    }
}

impl Serialize for Shown<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Record { key, value, create_revision, mod_revision, version, lease, ver } = self.record;
        let mut fields = serializer.serialize_map(None)?;
        match Form::of(self.encoding, key) {
            Form::Text(text) => fields.serialize_entry("key", text)?,
            Form::Base64 => fields.serialize_entry("key", &base64(key))?,
            Form::NotText => fields.serialize_entry("key_base64", &base64(key))?,
        }
        match self.has_value.then(|| Form::of(self.encoding, value)) {
            Some(form @ Form::Text(text)) => fields.serialize_entry(form.val(), text)?,
            Some(form) => fields.serialize_entry(form.val(), &base64(value))?,
            None => {}
        }
        fields.serialize_entry("ver", ver)?;
        fields.serialize_entry("create_revision", create_revision)?;
        fields.serialize_entry("mod_revision", mod_revision)?;
        fields.serialize_entry("version", version)?;
        fields.serialize_entry("lease", lease)?;
        fields.end()
    }
}

/// A 200 for `result`, with this body.
pub(super) fn answer<T>(result: &AtRevision<T>, body: &impl Serialize) -> HttpResponse {
    let mut response = response::with_revision(json_of(200, body), result.revision);
    if result.repeated {
        response.headers_mut().insert("idempotent-replayed", HeaderValue::from_static("true"));
    }
    response
}

/// Answers a read with what `write` makes of its records, which have so many `bytes`. A large
/// answer would otherwise hold up the other connections of this thread.
pub(super) async fn answer_read(
    request: &HttpRequest,
    bytes: usize,
    write: impl FnOnce() -> Handled + Send + 'static,
) -> Handled {
    let response = if bytes <= LARGE_BYTES {
        write()
    } else {
        let permit = timeout_at(request.context().deadline, WRITERS.acquire()).await;
        let permit = permit.map_err(|_| Error::read_failed("other large answers took all of its time"))?;
        let written = spawn_blocking(move || {
            let _permit = permit;
            write()
        });
        written.await.map_err(|_| Error::read_failed("the answer was not written"))?
    };
    Ok(response::or_no_room(response?, true))
}
