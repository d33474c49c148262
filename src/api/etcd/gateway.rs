//! etcd's JSON gateway, which offers each call as an HTTP `POST`.
//!
//! A streaming response has one message per line and per HTTP chunk, as some clients require. A
//! line is split into several chunks only if the connection cannot reserve the memory for it.

use super::call::Call;
pub(in crate::api) use super::call::ClientConnectionInfo;
use super::encoding::JsonScanner;
use super::inbox::{AnyBody, RequestSource};
use super::methods::{self, ResponseShape, RpcMethod};
use super::outbox::{ResponseSender, ResponseSink};
use super::slow_reader::guard_against_slow_reader;
use super::status::{Code, Status};
use crate::api::body::{CHUNK_BYTES, ResponseBody, attach_drop_guard, to_chunk_stream};
use crate::api::http::{
    HttpResponse, add_content_length, long_lived_response, ndjson_response, refuse_cross_site_request,
    streamed_json_response,
};
use crate::api::listener::ConnectionActivity;
use crate::api::shares::ConnectionMemoryShare;
use crate::service::Service;
use bytes::Bytes;
use futures_util::stream::{iter, poll_fn, unfold};
use futures_util::{Stream, StreamExt};
use hyper::http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE};
use hyper::http::{self, HeaderValue, Request, StatusCode};
use paxos_runtime::host;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

/// After a call has ended, the node reads and discards the rest of its request for at most this
/// long.
const REQUEST_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum length of a response line that is sent as a single HTTP chunk, in bytes.
const SINGLE_CHUNK_LINE_BYTES_MAX: usize = 32 << 20;

/// Strips the gateway's prefix from `path`. Returns `None` if the path does not belong to the
/// gateway.
pub(in crate::api) fn strip_gateway_prefix(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))
}

fn with_json_headers(mut response: HttpResponse) -> HttpResponse {
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Formats an error as a response body, or as the last line of a stream.
fn error_json(Status { code, message }: &Status, is_stream: bool) -> String {
    let number = *code as u16;
    let http = code.http_status();
    if !is_stream {
        return json!({"error": message, "code": number, "message": message}).to_string();
    }
    // Different builds of etcd send different subsets of these fields, so send them all.
    let reason = StatusCode::from_u16(http).ok().and_then(|status| status.canonical_reason());
    let error =
        json!({"code": number, "grpc_code": number, "http_code": http, "message": message, "http_status": reason});
    format!("{}\n", json!({"error": error}))
}

fn error_response(error: Status, is_stream: bool) -> HttpResponse {
    let body = error_json(&error, is_stream);
    let mut response = with_json_headers(HttpResponse::new(body.into()));
    *response.status_mut() =
        StatusCode::from_u16(error.code.http_status()).expect("each gRPC code should map to a valid HTTP status");
    response
}

fn resolve_method(service: &Service, request: &Request<AnyBody>) -> Result<&'static RpcMethod, Status> {
    let method = methods::find_by_gateway_path(strip_gateway_prefix(request.uri().path()).unwrap_or_default())?;
    if request.method() != http::Method::POST {
        return Err(Code::Unimplemented.with_static_message("Method Not Allowed"));
    }
    let refused = refuse_cross_site_request(request.headers(), service);
    refused.map(|()| method).map_err(|error| Code::PermissionDenied.with_message(error.message))
}

/// Converts each of `lines` to one chunk, or to several if the connection cannot reserve enough
/// memory.
fn lines_to_chunks(
    lines: impl Stream<Item = ResponseBody> + Send + Sync + Unpin + 'static,
    share: Arc<ConnectionMemoryShare>,
) -> impl Stream<Item = Result<Bytes, String>> + Send + Sync + 'static {
    // Allow only one unsent chunk. hyper would buffer several hundred KiB for a client that does
    // not read.
    let chunk_permits = Arc::new(Semaphore::new(1));
    unfold(
        (lines, ResponseBody::default(), share, chunk_permits),
        |(mut lines, mut line, share, chunk_permits)| async move {
            let permit = chunk_permits.clone().acquire_owned().await.ok()?;
            if line.is_empty() {
                line = lines.next().await?;
            }
            let mut chunk = Vec::new();
            let mut reservation = share.reserve(0);
            while !line.is_empty() && chunk.len() < SINGLE_CHUNK_LINE_BYTES_MAX {
                let part = line.next_chunk(CHUNK_BYTES);
                chunk.extend_from_slice(&part);
                if let Err(why) = line.yield_and_check_for_abort().await {
                    return Some((Err(why), (lines, ResponseBody::default(), share, chunk_permits)));
                }
                if !reservation.as_mut().is_some_and(|reservation| reservation.grow(part.len()))
                    && chunk.len() >= CHUNK_BYTES
                {
                    break;
                }
            }
            metrics::counter!("paxos_http_sent_bytes_total").increment(chunk.len() as u64);
            chunk.shrink_to_fit();
            Some((Ok(attach_drop_guard(chunk.into(), (reservation, permit))), (lines, line, share, chunk_permits)))
        },
    )
}

/// Answers a request for one of the gateway's paths: see [`strip_gateway_prefix`].
pub(in crate::api) async fn handle_request(
    service: Arc<Service>,
    client: ClientConnectionInfo,
    activity: &ConnectionActivity,
    request: Request<AnyBody>,
) -> HttpResponse {
    let method = match resolve_method(&service, &request) {
        Ok(method) => method,
        Err(error) => {
            Call::new(service, &client, request.headers()).audit_if_denied("POST /v3", &error);
            return error_response(error, false);
        }
    };
    let (is_long_lived, is_stream) = match method.shape {
        ResponseShape::Unary => (false, false),
        ResponseShape::Waiting => (true, false),
        ResponseShape::Stream(_) => (false, true),
        ResponseShape::Endless(_) => (true, true),
    };
    if is_long_lived {
        // Fail early if too many connections are already held by long-lived calls. The permit is
        // released at once; the call acquires its own after it is authorized, in
        // `Call::mark_long_lived`.
        if let Err(error) = service.watches.acquire_connection_permit() {
            return error_response(error.into(), is_stream);
        }
        // The call may send nothing for hours, so no failed write would reveal that the client is
        // gone. Cancel the call when the client closes its sending side instead.
        activity.abort_request_on_half_close();
    }
    let mut call = Call::new(service.clone(), &client, request.headers());
    call.occupies_connection = is_long_lived;
    let mut inbox =
        call.new_request_receiver(method, RequestSource::Gateway(request.into_body(), JsonScanner::default()));
    let (lines, mut sent) = mpsc::channel(1);
    let sink = ResponseSink::Gateway { lines, is_stream };
    let outbox = ResponseSender { sink, service: service.clone(), share: client.share.clone() };
    let run = async move {
        call.run(method, &mut inbox, outbox).await;
        inbox.drain(REQUEST_DRAIN_TIMEOUT).await;
    };
    if is_stream {
        // The task ends when the response is dropped.
        host::spawn(run);
    } else {
        run.await;
    }
    let first = match sent.recv().await.transpose() {
        Ok(first) => first,
        Err(error) => return error_response(error, is_stream),
    };
    if !is_stream {
        let body = first.unwrap_or_default();
        // For a large body, keep a copy that is not encoded yet, and send that copy.
        // `streamed_json_response` encodes the first chunks in advance, and those chunks would stay
        // in memory for as long as the client does not read.
        let large = (!body.is_fully_buffered()).then(|| body.clone());
        let mut response = streamed_json_response(200, body);
        if let Some(large) = large.filter(|_| response.extensions().get::<ResponseBody>().is_some()) {
            response.extensions_mut().insert(large.clone());
            add_content_length(&mut response, service.memory_gauge()).await;
            let length = response.headers().get(CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
            let large = guard_against_slow_reader(large, length.unwrap_or(i32::MAX as usize), &service, &client.share);
            *response.body_mut() = ndjson_response(to_chunk_stream(iter([large]))).into_body();
        }
        add_content_length(&mut response, service.memory_gauge()).await;
        let length = hyper::body::Body::size_hint(response.body()).exact();
        metrics::counter!("paxos_http_sent_bytes_total").increment(length.unwrap_or(0));
        return response;
    }
    let rest = poll_fn(move |cx| sent.poll_recv(cx))
        .map(|line| line.unwrap_or_else(|error| error_json(&error, true).into_bytes().into()));
    let lines = lines_to_chunks(iter(first).chain(rest), client.share);
    // Do not send `connection: close`. That header makes Python's HTTP client give up its handle on
    // the socket. Patroni (a PostgreSQL failover manager) could then not interrupt its watch on a
    // hung node, and would demote its primary database.
    with_json_headers(if is_long_lived { long_lived_response(lines) } else { ndjson_response(lines) })
}
