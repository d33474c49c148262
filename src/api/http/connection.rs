//! Serves one HTTP/1.1 connection until it closes. If the client turns out to use HTTP/2, the
//! connection is passed to `etcd/grpc.rs`, which routes requests other than gRPC calls back to this
//! module.
//!
//! If the node already has `connections_max` connections, a further connection is closed after one
//! request. That request gets an error, unless it is for an administrative route or a session
//! route.

use super::browsers::refuse_unlisted_host;
use super::errors::{ErrorCode, HttpError};
use super::response::{HttpResponse, is_long_lived_response};
use super::routes::{is_exempt_from_connection_limit, is_served_on_port, outcome_label};
use crate::api::etcd::gateway::{self, ClientConnectionInfo};
use crate::api::etcd::{AnyBody, grpc};
use crate::api::listener::{ClientConnection, PrefixedStream, SHUTDOWN_GRACE_PERIOD, WholePreface, wait_for_shutdown};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1::{self, Parts};
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use paxos_runtime::options::EndpointTraffic;
use paxos_runtime::tls::MaybeTlsStream;
use std::future::poll_fn;
use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use warp::http::{Method, Request, StatusCode, Uri};
use warp::{Filter, Rejection};

/// Maximum size of a request's head (its request line and headers), in bytes.
pub(in crate::api) const HEAD_BYTES_MAX: usize = 128 << 10;

/// How long the node waits, when it closes a connection, for its last response to be sent and for
/// the client to close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a connection has ended.
enum CloseReason {
    /// hyper has finished serving the connection, or has failed.
    Http(hyper::Result<()>),
    /// The node is at its connection limit, and closes this connection to admit another client.
    Evicted,
    /// The node is shutting down. A request in progress is answered first.
    Shutdown,
}

/// Serves a connection until it closes.
pub(super) async fn serve_connection(
    routes: impl Filter<Extract = (HttpResponse,), Error = Rejection> + Clone + Send + Sync + Unpin + 'static,
    etcd: Arc<crate::service::Service>,
    connection: ClientConnection,
) {
    let ClientConnection {
        mut stream,
        address,
        certificate,
        activity,
        over_limit,
        lacks_tls,
        audience,
        idle_timeout,
        mut stop,
    } = connection;
    if audience != EndpointTraffic::Probes && !etcd.client_gate.wait_until_open().await {
        return;
    }
    let client = ClientConnectionInfo {
        address,
        activity: activity.clone(),
        certificate,
        is_encrypted: matches!(stream, MaybeTlsStream::Encrypted(_)),
        closes_on_invalid_certificate: false,
        share: activity.stalls.share.clone(),
        over_limit: over_limit.map(|max| too_many_connections_error(max).message.into()),
    };
    let activity = &*activity;
    let routes = TowerToHyperService::new(warp::service(routes));
    let route = |mut request: Request<AnyBody>| -> BoxFuture<'_, HttpResponse> {
        // The target of a `CONNECT` has no path, and warp panics without one.
        if request.uri().path_and_query().is_none() {
            *request.uri_mut() = Uri::from_static("*");
        }
        let path = request.uri().path();
        if !is_served_on_port(audience, request.method(), path) {
            return std::future::ready(api_not_served_on_port_error(audience).into_response()).boxed();
        }
        if !client.is_encrypted
            && audience != EndpointTraffic::Probes
            && let Err(error) = refuse_unlisted_host(&request, etcd.allowed_http_hosts())
        {
            return std::future::ready(error.into_response()).boxed();
        }
        if !lacks_tls && gateway::strip_gateway_prefix(path).is_some() {
            return gateway::handle_request(etcd.clone(), client.clone(), activity, request).boxed();
        }
        activity.load.count_request();
        let refused = lacks_tls
            .then(not_encrypted_error)
            .or(over_limit.filter(|_| !is_exempt_from_connection_limit(path)).map(too_many_connections_error));
        if let Some(error) = refused {
            return std::future::ready(error.into_response()).boxed();
        }
        request.extensions_mut().insert(client.clone());
        let monitor = &etcd.monitor;
        let with_extra_timeout_header = move |mut response: HttpResponse| {
            if let Some(ms) = monitor.extra_timeout_for_clients_ms() {
                response.headers_mut().insert("paxos-allowance-ms", ms.into());
            }
            response
        };
        routes.call(request).map(move |Ok(response)| with_extra_timeout_header(response)).boxed()
    };
    let grpc_setup = |idle_timeout, refusal: Option<HttpError>| grpc::ConnectionSetup {
        client: client.clone(),
        activity,
        idle_timeout,
        refusal: refusal
            .or((!audience.serves_grpc()).then(|| api_not_served_on_port_error(audience)))
            .map(|error| error.message),
        route: &route,
    };
    if lacks_tls {
        // Find out whether the client speaks HTTP/2, by reading as many bytes as the HTTP/2 preface
        // has. An HTTP/1.1 client sends enough bytes too, because every request is at least that
        // long.
        let mut read = vec![0; grpc::HTTP2_PREFACE_PREFIX.len()];
        let _ = timeout(CLOSE_TIMEOUT, stream.read_exact(&mut read)).await;
        if read == grpc::HTTP2_PREFACE_PREFIX {
            let setup = grpc_setup(CLOSE_TIMEOUT, Some(not_encrypted_error()));
            let served =
                Box::pin(grpc::serve_connection(etcd.clone(), PrefixedStream { read: read.into(), stream }, setup));
            let _ = timeout(2 * CLOSE_TIMEOUT, served).await;
        } else {
            let _ = timeout(CLOSE_TIMEOUT, send_error_and_close(stream, &not_encrypted_error())).await;
        }
        return;
    }
    // Whether the connection's latest response is a watch, which streams events without end.
    let is_watching = &AtomicBool::new(false);
    let service = service_fn(|request: Request<Incoming>| {
        is_watching.store(false, Relaxed);
        activity.stalls.set_uses_etcd_api(false);
        activity.record_request_started(matches!(*request.method(), Method::GET | Method::HEAD));
        let response = route(request.map(|body| BodyExt::boxed(body.map_err(|error| error.to_string()))));
        response.map(|response| {
            // Mark the response as finished unless it is a watch stream. A watch stays in progress
            // for as long as it lasts, so that the connection is not considered idle between
            // events.
            if is_long_lived_response(&response) {
                is_watching.store(true, Relaxed);
            } else {
                activity.record_response_ready();
            }
            Ok::<_, std::convert::Infallible>(response)
        })
    });
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(idle_timeout)
        .max_header_size(HEAD_BYTES_MAX)
        .keep_alive(over_limit.is_none())
        // A client that has closed its sending half may still read, so its request is answered.
        .half_close(true)
        .serve_connection(TokioIo::new(WholePreface::new(stream)), service);
    // At shutdown, keep the connection open until it is at least `SHUTDOWN_GRACE_PERIOD` old. The
    // client's first request may still be on its way. If the connection closed earlier, the client
    // could not tell whether that request was carried out.
    let grace_period = sleep(SHUTDOWN_GRACE_PERIOD);
    let mut end = tokio::select! {
        biased;
        ended = poll_fn(|cx| connection.poll_without_shutdown(cx)) => CloseReason::Http(ended),
        () = activity.wait_until_evicted() => CloseReason::Evicted,
        () = async { tokio::join!(wait_for_shutdown(&mut stop), grace_period); } => CloseReason::Shutdown,
    };
    if let CloseReason::Shutdown = end {
        Pin::new(&mut connection).graceful_shutdown();
        let ended = poll_fn(|cx| connection.poll_without_shutdown(cx));
        end = if is_watching.load(Relaxed) {
            // Limit the wait for the watch to end, because the client may have stopped reading. A
            // client that misses the watch's final line can still resume the watch.
            timeout(CLOSE_TIMEOUT, ended).await.map_or(CloseReason::Shutdown, CloseReason::Http)
        } else {
            CloseReason::Http(ended.await)
        };
    }
    let is_answering = activity.has_request_in_flight();
    let Parts { io, read_buf, .. } = connection.into_parts();
    let mut stream = io.into_inner().into_inner();
    let error = match end {
        CloseReason::Http(Err(_)) if read_buf.starts_with(grpc::HTTP2_PREFACE_PREFIX) => {
            let setup = grpc_setup(idle_timeout, None);
            return Box::pin(grpc::serve_connection(etcd.clone(), PrefixedStream { read: read_buf, stream }, setup))
                .await;
        }
        CloseReason::Http(Ok(())) | CloseReason::Shutdown => None,
        CloseReason::Http(Err(error)) => {
            tracing::debug!(%error, "a client's connection broke off");
            if error.is_parse() {
                // hyper has answered with status 400, 414 or 431.
                count_request_without_route(StatusCode::BAD_REQUEST.as_u16());
                let _ = timeout(CLOSE_TIMEOUT, drain_and_close(stream)).await;
                return;
            }
            (error.is_timeout() && !read_buf.is_empty()).then(headers_timeout_error)
        }
        CloseReason::Evicted if is_watching.load(Relaxed) => None,
        CloseReason::Evicted if is_answering => Some(evicted_error()),
        CloseReason::Evicted => (!read_buf.is_empty()).then(headers_timeout_error),
    };
    match error {
        Some(error) => {
            count_request_without_route(error.code.status());
            let _ = timeout(CLOSE_TIMEOUT, send_error_and_close(stream, &error)).await;
        }
        None if over_limit.is_some() => {
            let _ = timeout(CLOSE_TIMEOUT, drain_and_close(stream)).await;
        }
        // Shutting down TLS writes to the socket, which blocks if the watching client has stopped
        // reading. So the shutdown needs a timeout.
        None if is_watching.load(Relaxed) => {
            let _ = timeout(CLOSE_TIMEOUT, stream.shutdown()).await;
        }
        None => {
            let _ = stream.shutdown().await;
        }
    }
}

fn count_request_without_route(status: u16) {
    metrics::counter!("paxos_http_requests_total", "kind" => "other", "outcome" => outcome_label(status)).increment(1);
}

/// Returns the 408 error for a request whose headers did not arrive completely in time.
fn headers_timeout_error() -> HttpError {
    let message = "the request's headers did not arrive in time; the request was not carried out";
    HttpError::new(ErrorCode::RequestTimeout, message)
}

/// Returns the 404 error for a port that does not serve the requested API.
fn api_not_served_on_port_error(audience: EndpointTraffic) -> HttpError {
    let message = match (audience.serves_grpc(), audience.serves_keys_over_http()) {
        (true, _) => {
            "this port is for gRPC: to serve HTTP requests, see --enable-grpc-gateway and --listen-client-http-urls"
        }
        (false, true) => "this port does not serve gRPC: connect to one of the URLs in the node's --listen-client-urls",
        (false, false) => "this port serves only /metrics, /health, /livez and /readyz",
    };
    HttpError::new(ErrorCode::NotFound, message)
}

/// Returns the 400 error for a client that must use TLS but does not.
fn not_encrypted_error() -> HttpError {
    HttpError::new(ErrorCode::NotEncrypted, "this node accepts only TLS connections: begin the address with https://")
}

/// Returns the 503 error for a connection beyond `connections_max`.
fn too_many_connections_error(connections_max: usize) -> HttpError {
    let message =
        format!("the node has reached its limit of {connections_max} connections; the request was not carried out");
    HttpError::new(ErrorCode::TooManyConnections, message)
}

/// Returns the 503 error for a half-closed connection that is evicted while its request is pending.
fn evicted_error() -> HttpError {
    let message = "the node has reached its connection limit, and evicted this half-closed connection; \
                   nothing was changed";
    HttpError::new(ErrorCode::TooManyConnections, message)
}

/// Sends `error` as the last response of a connection, and closes it.
async fn send_error_and_close(mut stream: impl AsyncRead + AsyncWrite + Unpin, error: &HttpError) -> io::Result<()> {
    let body = error.body();
    let status = StatusCode::from_u16(error.code.status()).expect("every error code should have a valid HTTP status");
    let mut bytes = Vec::new();
    let length = body.len();
    write!(
        bytes,
        "HTTP/1.1 {status}\r\ncontent-type: application/json\r\ncache-control: no-store\r\nconnection: close\r\n\
         content-length: {length}\r\n\r\n"
    )?;
    bytes.extend_from_slice(&body);
    stream.write_all(&bytes).await?;
    drain_and_close(stream).await
}

/// Closes a connection after its last response.
async fn drain_and_close(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    stream.shutdown().await?;
    // Read and discard the rest of the request. Closing with unread input would reset the
    // connection, and the client might lose the response.
    let mut rest = [0; 4096];
    while stream.read(&mut rest).await? > 0 {}
    Ok(())
}
