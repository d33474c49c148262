//! Builds the responses to clients. Every body is JSON, including errors; only `/metrics` and the
//! console are text. Responses forbid caching, since the next answer to a request may differ.

use super::errors::{HttpError, entity_tag};
use crate::api::budget::{self, BYTES_MAX};
use crate::service::Error;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use paxos_model::kv::Entry;
use paxos_model::mvcc::Revision;
use serde::Serialize;
use warp::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG};
use warp::http::{HeaderName, HeaderValue, Response, StatusCode};

/// Bodies of up to this many bytes do not count towards the [`budget`]. Their total is
/// bounded anyway: a connection sends one body at a time, and the number of connections is limited.
const SMALL_BODY_BYTES: usize = 64 << 10;

pub(in crate::api) type HttpResponse = warp::reply::Response;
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
    with_tag(json_of(status, entry), (!entry.val.is_empty()).then_some(entry.ver))
}

/// A 304: the client has this version already. It has no body.
pub(super) fn not_modified(ver: u64) -> HttpResponse {
    let mut response = HttpResponse::default();
    *response.status_mut() = StatusCode::NOT_MODIFIED;
    response.headers_mut().insert(CACHE_CONTROL, no_store());
    with_tag(response, Some(ver))
}

/// Names the revision of the store that `response` shows.
pub(super) fn with_revision(mut response: HttpResponse, revision: Revision) -> HttpResponse {
    response.headers_mut().insert(const { HeaderName::from_static("paxos-revision") }, revision.into());
    response
}

/// Names the cluster that `response` comes from, if that has an ID.
pub(super) fn with_cluster_id(mut response: HttpResponse, id: Option<u64>) -> HttpResponse {
    if let Some(id) = id.and_then(|id| HeaderValue::try_from(format!("{id:x}")).ok()) {
        response.headers_mut().insert("paxos-cluster-id", id);
    }
    response
}

/// Adds the entity tag for the version of a key, if that has a value.
pub(super) fn with_tag(mut response: HttpResponse, ver: Option<u64>) -> HttpResponse {
    if let Some(tag) = ver.map(entity_tag) {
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
pub(in crate::api) fn stream<B: Into<Bytes>>(
    chunks: impl Stream<Item = Result<B, String>> + Send + Sync + 'static,
) -> HttpResponse {
    let mut response = warp::Reply::into_response(warp::reply::stream(chunks));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
    response.headers_mut().insert(CACHE_CONTROL, no_store());
    response
}

/// Marks a response that lasts until its client or the node ends it.
#[derive(Clone)]
struct Endless;

/// A [`stream`] without an end of its own.
pub(in crate::api) fn endless(chunks: impl Stream<Item = Bytes> + Send + Sync + 'static) -> HttpResponse {
    let mut response = stream(chunks.map(Ok));
    // nginx would hold lines back until its buffer is full.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response.extensions_mut().insert(Endless);
    response
}

/// Whether `response` is [`endless`].
pub(super) fn is_endless(response: &HttpResponse) -> bool {
    response.extensions().get::<Endless>().is_some()
}

impl HttpError {
    /// The response that tells a client of this error.
    pub(super) fn into_response(self) -> HttpResponse {
        let mut response = response(self.code.status(), "application/json", self.body());
        if let Some((name, value)) = self.header.map(|header| *header) {
            let value = HeaderValue::try_from(value).expect("methods and versions are valid in a header");
            response.headers_mut().insert(name, value);
        }
        response
    }
}

pub(super) fn response(status: u16, content_type: &'static str, body: Vec<u8>) -> HttpResponse {
    let builder =
        Response::builder().status(status).header(CONTENT_TYPE, content_type).header(CACHE_CONTROL, no_store());
    let response = match budget::within(body.len(), SMALL_BODY_BYTES, || body) {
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
    let reason = format!("the node keeps {BYTES_MAX} bytes of answers that clients have not read yet, and no more");
    let error = if is_read { Error::read_failed(&reason) } else { Error::write_unknown(&reason) };
    HttpError::from(error).into_response()
}
