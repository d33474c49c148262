//! The connections of clients: how many may be open, how long a silent one stays open, and how each
//! one ends.
//!
//! At the connection limit, a new client evicts an idle connection ([`super::places`]). If none is
//! idle, the client gets one response and is disconnected. That response is an error, except on the
//! monitoring routes marked `beyond_limit` in [`super::ROUTES`].

use super::client_socket::{ClientSocket, WriteTimeout};
use super::errors::{ErrorCode, HttpError};
use super::malformed::{self, HEAD_MAX, HEAD_TIMEOUT, Muted};
use super::places::{Occupied, Places};
use super::response::HttpResponse;
use super::routes::{is_served_beyond_limit, outcome};
use hyper::body::Incoming;
use hyper::server::conn::http1::{self, Parts};
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use paxos_runtime::addresses::Listeners;
use paxos_runtime::telemetry::log_throttle;
use paxos_runtime::tls::ClientCertificate;
use paxos_runtime::tls::{Secured, Tls, Welcomed, of_io};
use std::future::poll_fn;
use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use warp::http::{Method, Request, StatusCode, Uri};
use warp::{Filter, Rejection};

/// The connection is closed if the client reads nothing of its response for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The most connections beyond `connections_max`. Further ones are closed at once.
const BEYOND_MAX: usize = 64;
/// During shutdown, a new connection gets this long for its handshake and for its first request.
const YOUNG: Duration = Duration::from_millis(300);
/// The longest time that a connection beyond `connections_max` is open.
const BEYOND_TIME_MAX: Duration = Duration::from_secs(10);
/// The time in which the request must arrive on a connection beyond `connections_max`.
const BEYOND_HEAD_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a new connection waits for the place of one that was asked to give way.
const GIVE_WAY_TIMEOUT: Duration = Duration::from_secs(1);
/// The time to send an error that ends a connection and to wait until the client has closed it.
const LAST_ERROR_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a connection could not be accepted. The usual reason is that the process has too
/// many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Serves clients until `stop` is true. Then it accepts no more connections, and returns when all
/// open ones have ended.
pub(super) async fn serve(
    routes: impl Filter<Extract = (HttpResponse,), Error = Rejection> + Clone + Send + Sync + Unpin + 'static,
    listeners: Listeners,
    connections_max: usize,
    tls: Option<Arc<Tls>>,
    mut stop: watch::Receiver<bool>,
) {
    let free = Arc::new(Semaphore::new(connections_max));
    let free_beyond = Arc::new(Semaphore::new(BEYOND_MAX));
    let places = Places::new(Instant::now());
    loop {
        let stream = tokio::select! {
            stream = listeners.accept() => stream,
            () = stopped(&mut stop) => break,
        };
        let stream = match stream {
            Ok((stream, _)) => stream,
            Err(error) => {
                log_throttle::warn("cannot take a client's connection", "accept", error);
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let connection =
            Connection { routes: routes.clone(), tls: tls.clone(), stop: stop.clone(), occupied: places.occupy() };
        if let Ok(permit) = free.clone().try_acquire_owned() {
            tokio::spawn(connection.serve_within(stream, permit));
        } else if let Ok(beyond) = free_beyond.clone().try_acquire_owned() {
            let (free, makes_room) = (free.clone(), places.make_room());
            tokio::spawn(async move {
                let place = if makes_room { timeout(GIVE_WAY_TIMEOUT, free.acquire_owned()).await.ok() } else { None };
                if let Some(Ok(permit)) = place {
                    drop(beyond);
                    return connection.serve_within(stream, permit).await;
                }
                connection.occupied.withdraw();
                metrics::counter!("paxos_http_connections_refused_total").increment(1);
                let _ = timeout(BEYOND_TIME_MAX, connection.serve(stream, Some(connections_max))).await;
            });
        } else {
            metrics::counter!("paxos_http_connections_refused_total").increment(1);
        }
    }
    drop(listeners);
    // All permits are free again when the last connection has ended.
    let all = u32::try_from(connections_max).expect("the configuration bounds it");
    let _ = free.acquire_many(all).await;
}

/// Resolves when the node is to stop.
pub(super) async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Resolves this `time` after the node is to stop.
async fn stopped_for(stop: &mut watch::Receiver<bool>, time: Duration) {
    stopped(stop).await;
    sleep(time).await;
}

/// What it takes to serve one connection.
struct Connection<R> {
    routes: R,
    tls: Option<Arc<Tls>>,
    stop: watch::Receiver<bool>,
    occupied: Occupied,
}

/// Why a connection is over.
enum End {
    /// HTTP has come to its end, or failed.
    Http(hyper::Result<()>),
    /// Another client needs its place.
    GivesWay,
    /// The node stops. The open request is answered before.
    Stops,
}

impl<R> Connection<R>
where
    R: Filter<Extract = (HttpResponse,), Error = Rejection> + Clone + Send + Sync + Unpin + 'static,
{
    /// Serves a connection that has one of the `connections_max` places.
    async fn serve_within(self, stream: TcpStream, _permit: OwnedSemaphorePermit) {
        metrics::gauge!("paxos_http_connections").increment(1);
        self.serve(stream, None).await;
        metrics::gauge!("paxos_http_connections").decrement(1);
    }

    /// Serves a connection until it closes. `beyond` is `Some(limit)` if this connection exceeds
    /// the node's limit of connections. In that case only one request is answered.
    async fn serve(self, stream: TcpStream, beyond: Option<usize>) {
        let Connection { routes, tls, mut stop, occupied } = self;
        let activity = &occupied.activity;
        let stream = WriteTimeout::new(ClientSocket::new(stream, activity.clone()), WRITE_TIMEOUT);
        let stream = match &tls {
            None => Secured::plain(stream),
            Some(tls) => {
                let head_timeout = if beyond.is_some() { BEYOND_HEAD_TIMEOUT } else { HEAD_TIMEOUT };
                let accepted = tokio::select! {
                    accepted = timeout(head_timeout, tls.accept_client(stream)) => accepted,
                    () = activity.gives_way() => return,
                    () = stopped_for(&mut stop, YOUNG) => return,
                };
                match accepted {
                    Ok(Ok(Welcomed::Secured(stream))) => stream,
                    Ok(Ok(Welcomed::Refused(stream))) => {
                        let _ = timeout(LAST_ERROR_TIMEOUT, close_with(stream, &not_encrypted())).await;
                        return;
                    }
                    Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => return,
                    Ok(Err(error)) => {
                        log_throttle::warn("a client's connection is not encrypted", "handshake", of_io(&error));
                        return;
                    }
                    Err(_) => return,
                }
            }
        };
        let certified = tls.as_ref().and_then(|tls| ClientCertificate::of(tls, &stream));
        let service = TowerToHyperService::new(warp::service(routes));
        // The future is boxed because `poll_without_shutdown` needs one that is `Unpin`.
        let service = service_fn(|mut request: Request<Incoming>| {
            // The target of a `CONNECT` has no path, and warp panics without one.
            if request.uri().path_and_query().is_none() {
                *request.uri_mut() = Uri::from_static("/");
            }
            if let Some(certified) = &certified {
                request.extensions_mut().insert(certified.clone());
            }
            let refused = beyond.filter(|_| !is_served_beyond_limit(request.uri().path()));
            activity.begin_answer(matches!(*request.method(), Method::GET | Method::HEAD));
            let response = refused.is_none().then(|| service.call(request));
            Box::pin(async move {
                let response = match response {
                    Some(response) => response.await,
                    None => Ok(too_many(refused.unwrap_or_default()).into_response()),
                };
                activity.end_answer();
                response
            })
        });
        let mut connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(if beyond.is_some() { BEYOND_HEAD_TIMEOUT } else { HEAD_TIMEOUT })
            .max_header_size(HEAD_MAX)
            .keep_alive(beyond.is_none())
            // A client that has closed its sending half may still read, so its request is answered.
            .half_close(true)
            .serve_connection(TokioIo::new(Muted::new(stream)), service);
        // At shutdown, keep the connection open until it is at least `YOUNG` old. Its first request
        // may be in flight, and closing earlier would leave the client unsure whether that request
        // was carried out.
        let young = sleep(YOUNG);
        let mut end = tokio::select! {
            biased;
            ended = poll_fn(|cx| connection.poll_without_shutdown(cx)) => End::Http(ended),
            () = activity.gives_way() => End::GivesWay,
            () = async { tokio::join!(stopped(&mut stop), young); } => End::Stops,
        };
        if let End::Stops = end {
            Pin::new(&mut connection).graceful_shutdown();
            end = End::Http(poll_fn(|cx| connection.poll_without_shutdown(cx)).await);
        }
        let is_answering = activity.is_answering();
        let Parts { io, read_buf, .. } = connection.into_parts();
        let (mut stream, held_back) = io.into_inner().into_parts();
        let error = match end {
            End::Http(Ok(())) | End::Stops => None,
            End::Http(Err(error)) => {
                tracing::debug!(%error, "a client's connection broke off");
                malformed::error_of(&error, held_back, &read_buf)
            }
            End::GivesWay if is_answering => Some(gave_way()),
            End::GivesWay => (!read_buf.is_empty()).then(malformed::late),
        };
        match error {
            Some(error) => {
                let outcome = outcome(error.code.status());
                metrics::counter!("paxos_http_requests_total", "kind" => "other", "outcome" => outcome).increment(1);
                let _ = timeout(LAST_ERROR_TIMEOUT, close_with(stream, &error)).await;
            }
            None if beyond.is_some() => {
                let _ = timeout(LAST_ERROR_TIMEOUT, close(stream)).await;
            }
            None => {
                let _ = stream.shutdown().await;
            }
        }
    }
}

/// 400: the client does not encrypt the connection.
fn not_encrypted() -> HttpError {
    HttpError::new(
        ErrorCode::NotEncrypted,
        "this node takes encrypted connections only: begin the address with https://",
    )
}

/// 503: the connection is beyond the limit.
fn too_many(connections_max: usize) -> HttpError {
    let message =
        format!("the node has {connections_max} connections, as many as it takes; the request was not carried out");
    HttpError::new(ErrorCode::TooManyConnections, message)
}

/// 503: the client had closed its sending half, and its place was needed.
fn gave_way() -> HttpError {
    let message = "the node has as many connections as it takes, and this one looked as if its client were gone; \
                   nothing was changed";
    HttpError::new(ErrorCode::TooManyConnections, message)
}

/// Sends `error` as the last response of a connection, and closes it.
async fn close_with(mut stream: impl AsyncRead + AsyncWrite + Unpin, error: &HttpError) -> io::Result<()> {
    let body = error.body();
    let status = StatusCode::from_u16(error.code.status()).expect("a status");
    let mut bytes = Vec::new();
    let length = body.len();
    write!(
        bytes,
        "HTTP/1.1 {status}\r\ncontent-type: application/json\r\ncache-control: no-store\r\nconnection: close\r\n\
         content-length: {length}\r\n\r\n"
    )?;
    bytes.extend_from_slice(&body);
    stream.write_all(&bytes).await?;
    close(stream).await
}

/// Closes a connection after its last response.
async fn close(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    stream.shutdown().await?;
    // The rest of the request is read and discarded. To close with unread input would reset the
    // connection, and the client might lose the response.
    let mut rest = [0; 4096];
    while stream.read(&mut rest).await? > 0 {}
    Ok(())
}
