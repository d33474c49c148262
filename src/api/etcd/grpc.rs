//! Serves one HTTP/2 connection until it closes. The connection carries gRPC calls as well as plain
//! HTTP requests.
//!
//! All streams of a connection run in the connection's task. No stream can therefore outlive the
//! connection, and responses that are ready together are sent in one write.

use super::authority::AuthorityRewriter;
use super::call::{Call, ClientConnectionInfo};
use super::gateway::strip_gateway_prefix;
use super::inbox::{AnyBody, RequestSource};
use super::methods::{self, ResponseShape};
use super::outbox::{ResponseSender, ResponseSink};
use super::paced_socket::PacedSocket;
use super::request_body::RequestBody;
use super::response_stream::{ResponseStream, SendBufferBudget};
use super::status::{Code, STREAM_OVERLOADED, Status, TOO_MANY_REQUESTS};
use super::windows::ReceiveWindows;
use crate::api::http::{HEAD_BYTES_MAX, HttpResponse};
use crate::api::listener::{ConnectionActivity, wait_for_shutdown};
use crate::api::shares::MemoryReservation;
use crate::service::Service;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use h2::RecvStream;
use h2::server::Builder;
use http_body_util::BodyExt;
use hyper::body::Body;
use hyper::http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST};
use hyper::http::{Method, Request, Response, StatusCode};
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep, timeout};

/// The start of the HTTP/2 connection preface. The HTTP/1.1 parser fails after reading these bytes.
pub(in crate::api) const HTTP2_PREFACE_PREFIX: &[u8] = b"PRI * HTTP/2";
/// The number of locally reset streams that `h2` remembers, in order to ignore their frames that
/// are still in flight.
const REMEMBERED_RESET_STREAMS_MAX: usize = 1024;
/// The approximate memory of an open stream, excluding its headers, in bytes.
const STREAM_MEMORY_BYTES: usize = 3 << 10;
/// Maximum number of unsent bytes that `h2` buffers for one stream.
const SEND_BUFFER_BYTES_MAX: usize = 128 << 10;
/// How long a connection that is shutting down stays open after its last call has ended, so that
/// its final frames can be delivered.
const CLOSE_GRACE_PERIOD: Duration = Duration::from_secs(1);

type PlainHttpHandler<'a> = dyn Fn(Request<AnyBody>) -> BoxFuture<'a, HttpResponse> + Send + Sync + 'a;

/// The properties of an accepted connection that [`serve_connection`] needs.
pub(in crate::api) struct ConnectionSetup<'a> {
    pub(in crate::api) client: ClientConnectionInfo,
    pub(in crate::api) activity: &'a ConnectionActivity,
    pub(in crate::api) idle_timeout: Duration,
    /// If set, every gRPC call on this connection fails with this message.
    pub(in crate::api) refusal: Option<String>,
    /// Answers requests that are not gRPC calls.
    pub(in crate::api) route: &'a PlainHttpHandler<'a>,
}

/// Serves a connection until it closes. `stream` begins with the client's preface.
pub(in crate::api) async fn serve_connection(
    service: Arc<Service>,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    accepted: ConnectionSetup<'_>,
) {
    let ConnectionSetup { mut client, activity, idle_timeout, refusal, route } = accepted;
    client.closes_on_invalid_certificate =
        client.certificate.as_ref().is_some_and(|certificate| certificate.holder().is_some());
    let refusal = refusal.map(|why| Code::Unavailable.with_message(why));
    // A node that was removed from the cluster, or has stopped serving to protect the data (is
    // fenced), closes the connection. Otherwise clients would keep sending it calls, since they
    // balance over all nodes that accept a connection, and they do not retry failed writes.
    if service.monitor.is_removed_or_fenced() {
        return;
    }
    let mut stop = service.shutdown_signal().clone();
    let socket = PacedSocket::new(AuthorityRewriter::new(stream));
    let send_budget = Arc::new(SendBufferBudget::new(client.share.pools));
    let mut windows = ReceiveWindows::new(service.memory_gauge());
    let handshake = Builder::new()
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .initial_window_size(windows.small_window_bytes)
        .initial_connection_window_size(windows.large_window_bytes)
        .max_send_buffer_size(SEND_BUFFER_BYTES_MAX)
        // The next three settings disable `h2`'s protections against abuse. These would close the
        // connection of a client that sends many small messages, cancels many calls, or keeps
        // sending on calls that the node has ended. Raising the limits is not enough, since two of
        // the three count over the connection's whole lifetime. `PacedSocket` bounds the memory
        // instead.
        .data_frame_budget(usize::MAX)
        .max_pending_accept_reset_streams(usize::MAX)
        .max_local_error_reset_streams(None)
        .max_concurrent_reset_streams(REMEMBERED_RESET_STREAMS_MAX)
        .handshake::<_, Bytes>(&socket);
    let mut connection = tokio::select! {
        handshake_result = timeout(idle_timeout, handshake) => match handshake_result {
            Ok(Ok(connection)) => connection,
            _ => return,
        },
        () = activity.wait_until_evicted() => return,
        () = wait_for_shutdown(&mut stop) => return,
    };
    let mut calls = FuturesUnordered::new();
    let mut stopped = pin!(wait_for_shutdown(&mut stop));
    let mut until_evicted = pin!(activity.wait_until_evicted());
    let mut idle = pin!(sleep(idle_timeout));
    let mut is_closing = false;
    loop {
        let was_idle = calls.is_empty();
        let was_closing = is_closing;
        let accept = poll_fn(|cx| {
            windows.adjust_sizes(cx, &mut connection, &client.share);
            let accepted = connection.poll_accept(cx);
            // Adjust the HTTP/2 flow-control windows again, since `poll_accept` may have received
            // the client's acknowledgement of the previous window size.
            windows.adjust_sizes(cx, &mut connection, &client.share);
            let is_flushed = socket.try_flush(cx)?;
            // Let `h2` read more from the socket only after all new streams have been accepted,
            // since nothing consumes a stream's frames before it is accepted.
            if accepted.is_pending() {
                socket.start_next_read_burst(cx);
                if is_flushed {
                    send_budget.release_all();
                }
            }
            accepted.map_err(io::Error::other)
        });
        tokio::select! {
            biased;
            Some(must_reconnect) = calls.next() => is_closing |= must_reconnect,
            accepted = accept => match accepted {
                Some(Ok((request, response))) => {
                    let response = ResponseStream::new(response, send_budget.clone(), client.activity.clone());
                    calls.push(serve_stream(&service, route, &client, refusal.as_ref(), request, response));
                    is_closing |= service.monitor.is_removed_or_fenced();
                }
                Some(Err(error)) => return tracing::debug!(%error, "a gRPC client's connection ended with an error"),
                None => return,
            },
            () = &mut stopped, if !is_closing => is_closing = true,
            () = &mut until_evicted, if !is_closing => is_closing = true,
            // The idle timeout does not normally apply to an etcd client. Closing its connection
            // could race with a new call, and etcd clients do not retry failed writes.
            () = &mut idle, if was_idle && (is_closing || client.over_limit.is_some() || !activity.stalls.uses_etcd_api()) => {
                if is_closing {
                    return;
                }
                is_closing = true;
            }
        }
        if is_closing != was_closing {
            connection.graceful_shutdown();
        }
        if !calls.is_empty() {
            activity.record_request_started(false);
        } else if !was_idle || is_closing != was_closing {
            activity.record_response_ready();
            idle.as_mut().reset(Instant::now() + if is_closing { CLOSE_GRACE_PERIOD } else { idle_timeout });
        }
    }
}

/// Serves one HTTP/2 stream. Returns whether the client must reconnect.
async fn serve_stream(
    service: &Arc<Service>,
    route: &PlainHttpHandler<'_>,
    client: &ClientConnectionInfo,
    refusal: Option<&Status>,
    request: Request<RecvStream>,
    response: ResponseStream,
) -> bool {
    let head_bytes = request.headers().values().map(|value| value.len() + 64).sum::<usize>();
    let target_bytes = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    let reservation = client.share.reserve(STREAM_MEMORY_BYTES + head_bytes + target_bytes);
    let subtype =
        request.headers().get(CONTENT_TYPE).and_then(|value| value.as_bytes().strip_prefix(b"application/grpc"));
    let is_protobuf = |rest: &[u8]| rest.is_empty() || rest.starts_with(b";") || rest.starts_with(b"+proto");
    if request.method() != Method::POST || !subtype.is_some_and(is_protobuf) {
        let refusal = match (subtype, reservation) {
            (None, Some(reservation)) => {
                return Box::pin(serve_plain_http(route, reservation, request, response)).await;
            }
            (None, None) => StatusCode::SERVICE_UNAVAILABLE,
            (Some(_), _) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        };
        response.finish(None, |_| {
            Response::builder()
                .status(refusal)
                .body(())
                .expect("building the response should succeed, because it has only a status code")
        });
        return false;
    }
    let outbox =
        ResponseSender { sink: ResponseSink::Grpc(response), service: service.clone(), share: client.share.clone() };
    let method = refusal.cloned().map_or_else(|| methods::find_by_grpc_path(request.uri().path()), Err);
    let out_of_memory_error = |shape| if shape == ResponseShape::Unary { TOO_MANY_REQUESTS } else { STREAM_OVERLOADED };
    let (method, reservation) =
        match method.and_then(|method| Ok((method, reservation.ok_or(out_of_memory_error(method.shape))?))) {
            Ok(admitted) => admitted,
            Err(error) => {
                if error == TOO_MANY_REQUESTS {
                    service.write_queues().count_refused_write();
                }
                outbox.finish(Err(error)).await;
                return false;
            }
        };
    let call = Call::new(service.clone(), client, request.headers());
    let uses_gzip = request.headers().get("grpc-encoding").is_some_and(|encoding| encoding == "gzip");
    let body = RequestBody::new(request.into_body(), reservation, None);
    let mut inbox = call.new_request_receiver(method, RequestSource::Grpc { body: body.clone(), uses_gzip });
    body.run_while_receiving(pin!(call.run(method, &mut inbox, outbox))).await
}

/// Answers a request that is not a gRPC call, using the HTTP/1.1 routes. Always returns false,
/// which means to [`serve_stream`] that the client need not reconnect.
async fn serve_plain_http(
    route: &PlainHttpHandler<'_>,
    reservation: MemoryReservation,
    request: Request<RecvStream>,
    mut stream: ResponseStream,
) -> bool {
    stream.uses_etcd_api = strip_gateway_prefix(request.uri().path()).is_some();
    let (mut head, body) = request.into_parts();
    if let Some(Ok(host)) = head.uri.authority().map(|authority| authority.as_str().try_into()) {
        head.headers.entry(HOST).or_insert(host);
    }
    let length = head.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let body = RequestBody::new(body, reservation, length);
    let wants_body = head.method != Method::HEAD;
    let answered = async {
        let (mut head, mut content) = route(Request::from_parts(head, BodyExt::boxed(body.clone()))).await.into_parts();
        head.headers.remove(CONNECTION);
        if let Some(length) = content.size_hint().exact().filter(|_| head.status != StatusCode::NOT_MODIFIED) {
            head.headers.entry(CONTENT_LENGTH).or_insert(length.into());
        }
        stream.send_headers(|| Response::from_parts(head, ()))?;
        while wants_body && let Some(frame) = content.frame().await {
            stream.send_bytes(frame.map_err(|_| stream.reset())?.into_data().unwrap_or_default()).await?;
        }
        stream.finish(None, |_| Response::new(()));
        Ok::<(), Status>(())
    };
    let until_closed = async {
        tokio::select! {
            _ = answered => {}
            () = stream.closed() => {}
        }
    };
    body.run_while_receiving(pin!(until_closed)).await;
    false
}
