//! Builds HTTP responses. Every body is JSON, including errors, except for `/metrics` and the
//! console. All responses forbid caching, since the same request may get a different result next
//! time.

use super::errors::{HttpError, entity_tag};
use crate::api::body::{self, CHUNK_BYTES, ResponseBody};
use bytes::Bytes;
use futures_util::{Stream, stream::iter};
use paxos_consensus::kv::Entry;
use paxos_runtime::memory::Gauge;
use paxos_store::Revision;
use serde::Serialize;
use warp::http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, ETAG};
use warp::http::{HeaderName, HeaderValue, Response, StatusCode};

/// Maximum number of chunks that are encoded before a response is sent. A body that ends within
/// them is sent as one buffer.
const PRE_ENCODED_CHUNKS_MAX: usize = 8;
/// Maximum size of a response that gets a `content-length` header, in bytes. Larger responses are
/// streamed without the header. Existing clients cannot depend on the header for those, because
/// earlier releases could not send responses that large.
const CONTENT_LENGTH_BYTES_MAX: usize = 256 << 20;

pub(in crate::api) type HttpResponse = warp::reply::Response;
/// The result of a route's handler.
pub(super) type HandlerResult = Result<HttpResponse, HttpError>;

/// Returns `no-store`, the value of the `cache-control` header in every response.
fn no_store_header_value() -> HeaderValue {
    HeaderValue::from_static("no-store")
}

/// Builds a response with `value` as its JSON body.
pub(super) fn json_response<T: Serialize>(status: u16, value: &T) -> HttpResponse {
    let body = serde_json::to_vec(value).expect("every response body should be serializable as JSON");
    build_response(status, "application/json", body)
}

/// Builds a response with `entry` as its JSON body, and with the entry's entity tag.
pub(super) fn entry_response(status: u16, entry: &Entry) -> HttpResponse {
    with_entity_tag(json_response(status, entry), (!entry.val.is_empty()).then_some(entry.ver))
}

/// Builds a 304 response, without a body, for a client that already has version `ver`.
pub(super) fn not_modified_response(ver: u64) -> HttpResponse {
    let mut response = HttpResponse::default();
    *response.status_mut() = StatusCode::NOT_MODIFIED;
    response.headers_mut().insert(CACHE_CONTROL, no_store_header_value());
    with_entity_tag(response, Some(ver))
}

/// Adds the header `paxos-revision`: the revision of the store that `response` reflects.
pub(super) fn with_revision(mut response: HttpResponse, revision: Revision) -> HttpResponse {
    response.headers_mut().insert(const { HeaderName::from_static("paxos-revision") }, revision.into());
    response
}

/// Adds the header `paxos-cluster-id`, if the cluster has an ID.
pub(super) fn with_cluster_id(mut response: HttpResponse, id: Option<u64>) -> HttpResponse {
    if let Some(id) = id.and_then(|id| HeaderValue::try_from(format!("{id:x}")).ok()) {
        response.headers_mut().insert("paxos-cluster-id", id);
    }
    response
}

/// Adds the header `ETag` for version `ver`. Adds nothing if `ver` is `None`, which stands for a
/// key without a value.
pub(super) fn with_entity_tag(mut response: HttpResponse, ver: Option<u64>) -> HttpResponse {
    if let Some(tag) = ver.map(entity_tag) {
        response.headers_mut().insert(
            ETAG,
            HeaderValue::try_from(tag).expect("an ETag should be a valid header value, because it is a quoted number"),
        );
    }
    response
}

/// Builds a response with a JSON `body`. A large body is encoded only as the client reads it, so
/// the response has no `content-length` until the caller passes it to [`add_content_length`].
pub(in crate::api) fn streamed_json_response(status: u16, mut body: ResponseBody) -> HttpResponse {
    let mut first = Vec::new();
    for _ in 0..PRE_ENCODED_CHUNKS_MAX {
        if !body.is_empty() && first.len() < 2 * CHUNK_BYTES {
            first.extend_from_slice(&body.next_chunk(CHUNK_BYTES));
        }
    }
    if body.is_empty() {
        return build_response(status, "application/json", first);
    }
    let mut whole = ResponseBody::from(first);
    whole.append(body);
    let mut response = ndjson_response(body::to_chunk_stream(iter([whole.clone()])));
    response.extensions_mut().insert(whole);
    *response.status_mut() = StatusCode::from_u16(status).expect("the HTTP status code should be valid");
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Adds `content-length` to a large [`streamed_json_response`] response, since clients written for
/// earlier releases may rely on it.
pub(in crate::api) async fn add_content_length(response: &mut HttpResponse, memory: Gauge) {
    let Some(body) = response.extensions_mut().remove::<ResponseBody>().map(|body| body.with_memory_gauge(memory))
    else {
        return;
    };
    *response.body_mut() = ndjson_response(body::to_chunk_stream(iter([body.clone()]))).into_body();
    if let Some(length) = Box::pin(body.measure_length(CONTENT_LENGTH_BYTES_MAX)).await {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
}

/// Builds a 200 response with metrics in Prometheus's text format.
pub(super) fn metrics_response(body: String) -> HttpResponse {
    build_response(200, "text/plain; version=0.0.4", body.into_bytes())
}

/// Builds a 200 response that streams lines of JSON. If `chunks` yields an error, the connection is
/// closed in the middle of the body, so that the client notices the truncation.
pub(in crate::api) fn ndjson_response<B: Into<Bytes>>(
    chunks: impl Stream<Item = Result<B, String>> + Send + Sync + 'static,
) -> HttpResponse {
    let mut response = warp::Reply::into_response(warp::reply::stream(chunks));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
    response.headers_mut().insert(CACHE_CONTROL, no_store_header_value());
    response
}

/// Marks a response that lasts until its client or the node ends it.
#[derive(Clone)]
struct LongLivedResponseMarker;

/// Builds a [`stream`] response that lasts until the client or the node ends it.
pub(in crate::api) fn long_lived_response(
    chunks: impl Stream<Item = Result<Bytes, String>> + Send + Sync + 'static,
) -> HttpResponse {
    let mut response = ndjson_response(chunks);
    // Without this header, nginx delays lines until its buffer is full.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response.extensions_mut().insert(LongLivedResponseMarker);
    response
}

/// Whether `response` was built by [`long_lived_response`], and so lasts until the client or the
/// node ends it.
pub(super) fn is_long_lived_response(response: &HttpResponse) -> bool {
    response.extensions().get::<LongLivedResponseMarker>().is_some()
}

impl HttpError {
    /// Converts this error to a response.
    pub(super) fn into_response(self) -> HttpResponse {
        let mut response = build_response(self.code.status(), "application/json", self.body());
        if let Some((name, value)) = self.header.map(|header| *header) {
            let value = HeaderValue::try_from(value)
                .expect("HTTP method names and version numbers should be valid header values");
            response.headers_mut().insert(name, value);
        }
        response
    }
}

pub(super) fn build_response(status: u16, content_type: &'static str, body: Vec<u8>) -> HttpResponse {
    let builder = Response::builder()
        .status(status)
        .header(CONTENT_TYPE, content_type)
        .header(CACHE_CONTROL, no_store_header_value());
    builder.body(body.into()).expect("the response's status code and headers should be valid")
}
