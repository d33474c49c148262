//! gRPC on one connection of a client: HTTP/2 within limits, and how that connection ends.
//!
//! All calls of a connection run in its task. So none outlives it, and answers that are ready
//! together leave in one write.

use super::call::{Api, Call, Client};
use super::inbox::Source;
use super::methods;
use super::outbox::Outbox;
use super::paced_socket::{Burst, PacedSocket};
use super::request_body::RequestBody;
use super::status::{Code, Status};
use crate::api::listener::{ConnectionActivity, stopped};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use h2::RecvStream;
use h2::server::{Builder, SendResponse};
use hyper::http::header::CONTENT_TYPE;
use hyper::http::{Method, Request, Response, StatusCode};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep, timeout};

/// How a client of HTTP/2 begins. A server of HTTP/1.1 gives up after these bytes.
pub(in crate::api) const PREFACE: &[u8] = b"PRI * HTTP/2";
/// The most open streams of a connection. Clients wait for their turn beyond it.
const STREAMS_MAX: u32 = 1024;
/// The most bytes of the headers of a call.
const HEADERS_MAX: u32 = 16 << 10;
/// How many bytes a client may send ahead of what the node has read, in a stream and in all.
const WINDOWS: (u32, u32) = (256 << 10, 1 << 20);
/// How many bytes of a stream may wait to be written.
const SEND_BUFFER_BYTES: usize = 128 << 10;
/// The time for the last frames of a connection that closes and has no call.
const CLOSE_TIME: Duration = Duration::from_secs(1);

/// What the listener knows of a connection.
pub(in crate::api) struct Accepted<'a> {
    pub(in crate::api) client: Client,
    pub(in crate::api) activity: &'a ConnectionActivity,
    pub(in crate::api) idle_timeout: Duration,
    /// Why no call is carried out on this connection.
    pub(in crate::api) refusal: Option<String>,
}

/// Serves a connection until it closes. `stream` begins with the client's preface.
pub(in crate::api) async fn serve(api: Arc<Api>, stream: impl AsyncRead + AsyncWrite + Unpin, accepted: Accepted<'_>) {
    let Accepted { mut client, activity, idle_timeout, refusal } = accepted;
    client.reconnects = client.certificate.as_ref().is_some_and(|certificate| certificate.holder().is_some());
    let refusal = refusal.map(|why| Code::Unavailable.because(why));
    // A client spreads its calls over all nodes that take its connection, and repeats no write.
    if api.service.monitor.is_excluded() {
        return;
    }
    let mut stop = api.service.stop().clone();
    let burst = Burst::default();
    let handshake = Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADERS_MAX)
        .initial_window_size(WINDOWS.0)
        .initial_connection_window_size(WINDOWS.1)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        // These three guards would close the connection of a client that sends many small messages,
        // gives up many calls, or sends on in calls that the node has ended. No finite limit will
        // do, since two of them count over the connection's life. `PacedSocket` bounds the memory.
        .data_frame_budget(usize::MAX)
        .max_pending_accept_reset_streams(usize::MAX)
        .max_local_error_reset_streams(None)
        .max_concurrent_reset_streams(STREAMS_MAX as usize)
        .handshake::<_, Bytes>(PacedSocket::new(stream, &burst));
    let mut connection = tokio::select! {
        shaken = timeout(idle_timeout, handshake) => match shaken {
            Ok(Ok(connection)) => connection,
            _ => return,
        },
        () = activity.gives_way() => return,
        () = stopped(&mut stop) => return,
    };
    let mut calls = FuturesUnordered::new();
    let (mut stopped, mut gives_way) = (pin!(stopped(&mut stop)), pin!(activity.gives_way()));
    let (mut idle, mut is_closing) = (pin!(sleep(idle_timeout)), false);
    loop {
        let (was_idle, was_closing) = (calls.is_empty(), is_closing);
        let accept = poll_fn(|cx| {
            let accepted = connection.poll_accept(cx);
            // Until a stream is accepted, no call takes its frames.
            if accepted.is_pending() {
                burst.restart(cx);
            }
            accepted
        });
        tokio::select! {
            biased;
            Some(must_reconnect) = calls.next() => is_closing |= must_reconnect,
            accepted = accept => match accepted {
                Some(Ok((request, response))) => {
                    calls.push(answer(&api, &client, refusal.as_ref(), request, response));
                    is_closing |= api.service.monitor.is_excluded();
                }
                Some(Err(error)) => return tracing::debug!(%error, "a client's connection broke off"),
                None => return,
            },
            () = &mut stopped, if !is_closing => is_closing = true,
            () = &mut gives_way, if !is_closing => is_closing = true,
            () = &mut idle, if was_idle => {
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
            activity.begin_answer(false);
        } else if !was_idle || is_closing != was_closing {
            activity.end_answer();
            idle.as_mut().reset(Instant::now() + if is_closing { CLOSE_TIME } else { idle_timeout });
        }
    }
}

/// Returns whether the client must connect again.
async fn answer(
    api: &Arc<Api>,
    client: &Client,
    refusal: Option<&Status>,
    request: Request<RecvStream>,
    mut response: SendResponse<Bytes>,
) -> bool {
    let subtype =
        request.headers().get(CONTENT_TYPE).and_then(|value| value.as_bytes().strip_prefix(b"application/grpc"));
    let is_protobuf = |rest: &[u8]| rest.is_empty() || rest.starts_with(b";") || rest.starts_with(b"+proto");
    if request.method() != Method::POST || !subtype.is_some_and(is_protobuf) {
        let mut head = Response::new(());
        *head.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        let why = Bytes::from_static(b"HTTP/2 is for gRPC here: send other requests with HTTP/1.1\n");
        let _ = response.send_response(head, false).and_then(|mut body| body.send_data(why, true));
        return false;
    }
    let outbox = Outbox::of_grpc(response);
    let method = match refusal.cloned().map_or_else(|| methods::of_grpc(request.uri().path()), Err) {
        Ok(method) => method,
        Err(error) => {
            outbox.finish(Err(error)).await;
            return false;
        }
    };
    let call = Call::new(api.clone(), client, request.headers());
    let body = RequestBody::new(request.into_body());
    let mut inbox = call.inbox(method, Source::Grpc(body.clone()));
    body.receive_during(pin!(call.run(method, &mut inbox, outbox))).await
}
