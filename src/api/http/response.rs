//! Builds the responses to clients. Every body is JSON, including errors; only `/metrics` answers
//! in text. Responses forbid caching, since the next answer to the same request may differ.

use super::errors::{HttpError, entity_tag};
use crate::service::Error;
use bytes::Bytes;
use futures_util::Stream;
use paxos_model::kv::Entry;
use serde::Serialize;
use tokio::sync::{Semaphore, SemaphorePermit};
use warp::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG};
use warp::http::{HeaderValue, Response, StatusCode};

/// Memory that all large bodies may take together, in bytes. A body keeps its memory until the
/// client has read it.
const BODIES_BYTES_MAX: usize = 256 << 20;
/// Bodies of up to this many bytes do not count towards [`BODIES_BYTES_MAX`]. Their total is
/// bounded anyway: a connection sends one body at a time, and the number of connections is limited.
const SMALL_BODY_BYTES: usize = 64 << 10;

/// The part of [`BODIES_BYTES_MAX`] that is free.
static FREE_BYTES: Semaphore = Semaphore::const_new(BODIES_BYTES_MAX);

pub(super) type HttpResponse = warp::reply::Response;
/// What a handler returns.
pub(super) type Handled = Result<HttpResponse, HttpError>;

/// The value of `cache-control` in every response.
fn no_store() -> HeaderValue {
    HeaderValue::from_static("no-store")
}

/// A response whose body is `value` as JSON.
pub(super) fn json_of<T: Serialize>(status: u16, value: &T) -> HttpResponse {
    let body = serde_json::to_vec(value).expect("every answer can be written as JSON");
    response(status, "application/json", body)
}

/// A response whose body is `entry`, with its entity tag.
pub(super) fn entry_of(status: u16, entry: &Entry) -> HttpResponse {
    with_tag(json_of(status, entry), entry)
}

/// A 304: the client has this entry already. It has no body.
pub(super) fn not_modified(entry: &Entry) -> HttpResponse {
    let mut response = HttpResponse::default();
    *response.status_mut() = StatusCode::NOT_MODIFIED;
    response.headers_mut().insert(CACHE_CONTROL, no_store());
    with_tag(response, entry)
}

fn with_tag(mut response: HttpResponse, entry: &Entry) -> HttpResponse {
    if let Some(tag) = entity_tag(entry) {
        response.headers_mut().insert(ETAG, HeaderValue::try_from(tag).expect("a number is valid in a header"));
    }
    response
}

/// A 200 whose body is already JSON.
pub(super) fn json_body(body: Vec<u8>) -> HttpResponse {
    response(200, "application/json", body)
}

/// A 200 with metrics in the text format of Prometheus.
pub(super) fn metrics_text(body: String) -> HttpResponse {
    response(200, "text/plain; version=0.0.4", body.into_bytes())
}

/// A 200 that sends lines of JSON, chunk by chunk. An error among the chunks closes the connection
/// in the middle of the body, so the client notices that the end is missing.
pub(super) fn stream(chunks: impl Stream<Item = Result<Vec<u8>, String>> + Send + Sync + 'static) -> HttpResponse {
    let mut response = warp::Reply::into_response(warp::reply::stream(chunks));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
    response.headers_mut().insert(CACHE_CONTROL, no_store());
    response
}

impl HttpError {
    /// The response that tells a client of this error.
    pub(super) fn into_response(self) -> HttpResponse {
        let mut response = response(self.code.status(), "application/json", self.body());
        if let Some((name, value)) = self.header {
            let value = HeaderValue::try_from(value).expect("methods and versions are valid in a header");
            response.headers_mut().insert(name, value);
        }
        response
    }
}

pub(super) fn response(status: u16, content_type: &'static str, body: Vec<u8>) -> HttpResponse {
    let builder =
        Response::builder().status(status).header(CONTENT_TYPE, content_type).header(CACHE_CONTROL, no_store());
    let response = match reserve(body) {
        Some(body) => builder.body(body.into()),
        None => builder.extension(NoRoom).body(Bytes::new().into()),
    };
    response.expect("status and headers are valid")
}

/// Marks a response without its body, for which there was no memory.
#[derive(Clone)]
struct NoRoom;

/// Replaces `response` by an error if its body did not fit into the memory budget, as the marker
/// [`NoRoom`] shows. A read gets 503. A write gets 504 (outcome unknown), since its result cannot
/// be sent.
pub(super) fn or_no_room(response: HttpResponse, is_read: bool) -> HttpResponse {
    if response.extensions().get::<NoRoom>().is_none() {
        return response;
    }
    let reason =
        format!("the node keeps {BODIES_BYTES_MAX} bytes of answers that clients have not read yet, and no more");
    let error = if is_read { Error::read_failed(&reason) } else { Error::write_unknown(&reason) };
    HttpError::from(error).into_response()
}

/// A body with its share of [`FREE_BYTES`], which is given back when the body is dropped.
struct ReservedBody {
    bytes: Vec<u8>,
    _share: SemaphorePermit<'static>,
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reserves memory for `body`. Returns `None` if too little is free. A body larger than
/// [`BODIES_BYTES_MAX`] reserves the whole budget, so it is accepted only while no other body holds
/// a share.
fn reserve(body: Vec<u8>) -> Option<Bytes> {
    if body.len() <= SMALL_BODY_BYTES {
        return Some(body.into());
    }
    let count = u32::try_from(body.len().min(BODIES_BYTES_MAX)).expect("it is less than 4 GiB");
    let share = FREE_BYTES.try_acquire_many(count).ok()?;
    Some(Bytes::from_owner(ReservedBody { bytes: body, _share: share }))
}
