//! Builds the responses to clients. Every body is JSON, including errors; only `/metrics` and the
//! console are text. Responses forbid caching, since the next answer to a request may differ.

use super::errors::{HttpError, entity_tag};
use crate::api::body::{self, Body, CHUNK_BYTES};
use bytes::Bytes;
use futures_util::{Stream, stream::iter};
use paxos_model::kv::Entry;
use paxos_model::mvcc::Revision;
use paxos_runtime::memory::Gauge;
use serde::Serialize;
use warp::http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, ETAG};
use warp::http::{HeaderName, HeaderValue, Response, StatusCode};

/// How many chunks of a body are made before it is sent, in the hope that it then has a length.
const WHOLE_CHUNKS: usize = 8;
/// No release sent a longer answer. One that is begins without its length.
const MEASURED_BYTES_MAX: usize = 256 << 20;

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

/// A response whose `body` is JSON. A large one is made as the client takes it: see [`add_length`].
pub(in crate::api) fn json_body(status: u16, mut body: Body) -> HttpResponse {
    let mut first = Vec::new();
    for _ in 0..WHOLE_CHUNKS {
        if !body.is_empty() && first.len() < 2 * CHUNK_BYTES {
            first.extend_from_slice(&body.next_chunk(CHUNK_BYTES));
        }
    }
    if body.is_empty() {
        return response(status, "application/json", first);
    }
    let mut whole = Body::from(first);
    whole.append(body);
    let mut response = stream(body::chunks(iter([whole.clone()])));
    response.extensions_mut().insert(whole);
    *response.status_mut() = StatusCode::from_u16(status).expect("a status");
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Says how long a [`json_body`] is, since clients of the releases may rely on that.
pub(in crate::api) async fn add_length(response: &mut HttpResponse, memory: Gauge) {
    let Some(body) = response.extensions_mut().remove::<Body>().map(|body| body.within(memory)) else { return };
    *response.body_mut() = stream(body::chunks(iter([body.clone()]))).into_body();
    if let Some(length) = Box::pin(body.measure(MEASURED_BYTES_MAX)).await {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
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
pub(in crate::api) fn endless(
    chunks: impl Stream<Item = Result<Bytes, String>> + Send + Sync + 'static,
) -> HttpResponse {
    let mut response = stream(chunks);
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
    builder.body(body.into()).expect("status and headers are valid")
}
