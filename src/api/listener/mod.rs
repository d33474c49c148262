//! Accepts client connections for all APIs, limits their number, and performs the TLS handshake.
//!
//! At the limit, a new client evicts an idle or stalled connection (`eviction.rs`). If there is
//! none, the new connection stays open briefly, so that the API can send an error or serve an
//! administrative request. The protocol on a connection is left to the API.

mod client_socket;
mod dead_hosts;
mod eviction;
mod load;
mod prefixed_stream;
mod stalls;
mod whole_preface;

pub(super) use eviction::ConnectionActivity;
pub(super) use load::{ClientIdentity, LoadTotals};
pub(super) use prefixed_stream::PrefixedStream;
pub(super) use stalls::LongLivedMarker;
pub(super) use whole_preface::WholePreface;

use crate::api::shares::MemoryPools;
use client_socket::{ClientSocket, WriteTimeoutStream};
use eviction::{OpenConnections, TrackedConnection};
use paxos_runtime::addresses::{ClientStream, Listeners};
use paxos_runtime::host;
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::MemoryPressure;
use paxos_runtime::memory::connections::{ConnectionLimit, ConnectionPermits};
use paxos_runtime::node::shared_limits::LimitUse;
use paxos_runtime::options::EndpointTraffic;
use paxos_runtime::telemetry::log_throttle;
use paxos_runtime::tls::{AcceptOutcome, ClientCertificate, MaybeTlsStream, Tls, describe_io_error};
use std::collections::VecDeque;
use std::io::ErrorKind::{ConnectionReset, UnexpectedEof};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How long a connection may stay idle before its handshake or its next request. This is longer
/// than the 60 s that is typical of load balancers, so that a load balancer never reuses a
/// connection just as the node closes it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(80);
/// The idle timeout of a connection beyond `connections_max`.
const OVER_LIMIT_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// During shutdown, a new connection gets this long to complete its TLS handshake and to send its
/// first request.
pub(super) const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_millis(300);
/// A client of the native HTTP API is disconnected if it reads nothing of its response for this
/// long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between two checks for a memory shortage.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of connections that are briefly kept open beyond `connections_max`. If another
/// client connects, the oldest of these connections that has no request in progress is closed.
const OVER_LIMIT_CONNECTIONS_MAX: usize = 64;
/// Maximum lifetime of a connection beyond `connections_max`.
const OVER_LIMIT_CONNECTION_LIFETIME: Duration = Duration::from_secs(10);
/// How long a new connection waits for an evicted connection to close, in order to take its place
/// within `connections_max`.
const EVICTED_CLOSE_WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a connection could not be accepted. The usual reason is that the process has too
/// many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A client's connection, after the TLS handshake if there is one.
pub(super) struct ClientConnection {
    pub(super) stream: MaybeTlsStream<WriteTimeoutStream<ClientSocket>>,
    pub(super) address: SocketAddr,
    pub(super) certificate: Option<ClientCertificate>,
    /// Records whether a request is being answered. The API keeps it up to date, so that a busy
    /// connection is not evicted as idle.
    pub(super) activity: Arc<ConnectionActivity>,
    /// Set if this connection was accepted although the node had reached its connection limit.
    /// Holds that limit, `connections_max`.
    pub(super) over_limit: Option<usize>,
    /// Whether the port requires TLS but the client does not use it. The API then only responds
    /// with an error.
    pub(super) lacks_tls: bool,
    /// The APIs that the connection's port serves.
    pub(super) audience: EndpointTraffic,
    pub(super) idle_timeout: Duration,
    /// Becomes true when the node is asked to stop.
    pub(super) stop: watch::Receiver<bool>,
}

/// The limit on client connections, and the permits that the open ones hold. Clones share them.
#[derive(Clone)]
pub(super) struct ClientConnections {
    limit: ConnectionLimit,
    permits: ConnectionPermits,
}

impl ClientConnections {
    pub(super) fn new(limit: ConnectionLimit) -> ClientConnections {
        ClientConnections { limit, permits: ConnectionPermits::default() }
    }

    pub(super) fn limit_use(&self) -> LimitUse {
        LimitUse::of_count(self.permits.in_use(), self.limit.current())
    }
}

/// Passes each accepted connection to `api` until `stop` becomes true. It then stops accepting, and
/// returns when all open connections have closed.
pub(super) async fn accept_connections<F: Future<Output = ()> + Send + 'static>(
    listeners: Listeners,
    connections: ClientConnections,
    memory: Gauge,
    tls: Option<Arc<Tls>>,
    prefers_http1: impl Fn() -> bool,
    mut stop: watch::Receiver<bool>,
    api: impl Fn(ClientConnection) -> F + Clone + Send + 'static,
) {
    let ClientConnections { limit, permits } = connections;
    let over_limit_permits = Arc::new(Semaphore::new(OVER_LIMIT_CONNECTIONS_MAX));
    let open = OpenConnections::new(MemoryPools::shared_for_memory_gauge(memory), Instant::now());
    let mut background = JoinSet::new();
    host::spawn_in(&mut background, evict_under_memory_pressure(open.clone()));
    let mut over_limit_tasks = VecDeque::<(Arc<ConnectionActivity>, JoinHandle<()>)>::new();
    loop {
        let stream = tokio::select! {
            stream = listeners.accept_client() => stream,
            () = wait_for_shutdown(&mut stop) => break,
        };
        let paxos_runtime::addresses::AcceptedClient { stream, address, port } = match stream {
            Ok(accepted) => accepted,
            Err(error) => {
                log_throttle::warn("cannot accept a client's connection", "accept", error);
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let tls = tls.clone().filter(|_| !port.is_some_and(|port| port.is_plain));
        let audience = port.map_or(EndpointTraffic::ALL, |port| port.audience);
        let accepted = AcceptedConnection {
            stream,
            address,
            tls,
            prefers_http1: prefers_http1(),
            audience,
            plain_audience: port.and_then(|port| port.plain_audience),
            stop: stop.clone(),
            registration: open.register(address.ip()),
        };
        let api = api.clone();
        let connections_max = limit.current();
        let free = permits.resize_and_get_semaphore(connections_max);
        if let Ok(permit) = free.clone().try_acquire_owned() {
            host::spawn(accepted.serve_within_connection_limit(permit, api));
            continue;
        }
        over_limit_tasks.retain(|(_, task)| !task.is_finished());
        // If no further connection beyond `connections_max` is allowed, close the oldest such
        // connection that has no request in progress. Otherwise a flood of refused clients could
        // keep an operator from connecting.
        if over_limit_permits.available_permits() == 0
            && let Some(oldest) = over_limit_tasks.iter().position(|(activity, _)| !activity.has_request_in_flight())
            && let Some((_, task)) = over_limit_tasks.remove(oldest)
        {
            task.abort();
            let _ = task.await;
        }
        if let Ok(over_limit) = over_limit_permits.clone().try_acquire_owned() {
            let is_evicting = open.evict_one_connection();
            let activity = accepted.registration.activity.clone();
            let task = host::spawn(async move {
                let permit = if is_evicting {
                    timeout(EVICTED_CLOSE_WAIT_TIMEOUT, free.acquire_owned()).await.ok()
                } else {
                    None
                };
                if let Some(Ok(permit)) = permit {
                    return drop(host::spawn(accepted.serve_within_connection_limit(permit, api)));
                }
                let _over_limit = over_limit;
                accepted.registration.exclude_from_eviction();
                metrics::counter!("paxos_http_connections_refused_total").increment(1);
                let _ = timeout(OVER_LIMIT_CONNECTION_LIFETIME, accepted.serve(Some(connections_max), api)).await;
            });
            over_limit_tasks.push_back((activity, task));
        } else {
            metrics::counter!("paxos_http_connections_refused_total").increment(1);
        }
    }
    drop(listeners);
    permits.wait_until_all_returned().await;
}

/// Whenever memory is short, cancels the calls of clients that have stalled. Never returns.
async fn evict_under_memory_pressure(open: Arc<OpenConnections>) {
    loop {
        sleep(MEMORY_CHECK_INTERVAL).await;
        let pressure = open.pools.memory.pressure();
        if pressure >= MemoryPressure::Short || open.pools.are_nearly_full() {
            open.evict_to_free_memory(pressure == MemoryPressure::Exhausted);
        }
    }
}

/// Resolves when the node must stop waiting for a client to read its response. Call this at the
/// moment when a write to the client blocks.
pub(super) async fn wait_for_write_timeout(activity: &ConnectionActivity, uses_etcd_api: bool) {
    let since = Instant::now();
    if uses_etcd_api {
        return activity.stalls.wait_until_call_evicted(since).await;
    }
    let memory = activity.stalls.share.pools.memory;
    stalls::wait_until_client_stalled(memory, since).await;
    let _ =
        timeout_at(since + WRITE_TIMEOUT, memory.wait_for_pressure(|pressure| pressure >= MemoryPressure::Short)).await;
}

/// Resolves when the node is asked to stop.
pub(super) async fn wait_for_shutdown(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// An accepted connection, before the TLS handshake.
struct AcceptedConnection {
    stream: ClientStream,
    address: SocketAddr,
    tls: Option<Arc<Tls>>,
    prefers_http1: bool,
    audience: EndpointTraffic,
    /// The APIs that are served to a client that connects without TLS, if the port accepts both TLS
    /// and plain connections. Clients with TLS get the APIs in `audience`.
    plain_audience: Option<EndpointTraffic>,
    stop: watch::Receiver<bool>,
    registration: TrackedConnection,
}

impl AcceptedConnection {
    /// Serves a connection that is within `connections_max`. `_permit` counts it towards that limit
    /// until it closes.
    async fn serve_within_connection_limit<F: Future<Output = ()>>(
        self,
        _permit: OwnedSemaphorePermit,
        api: impl Fn(ClientConnection) -> F,
    ) {
        metrics::gauge!("paxos_http_connections").increment(1);
        self.serve(None, api).await;
        metrics::gauge!("paxos_http_connections").decrement(1);
    }

    async fn serve<F: Future<Output = ()>>(self, over_limit: Option<usize>, api: impl Fn(ClientConnection) -> F) {
        let AcceptedConnection {
            stream,
            address,
            tls,
            prefers_http1,
            mut audience,
            plain_audience,
            mut stop,
            registration,
        } = self;
        let activity = registration.activity.clone();
        let idle_timeout = if over_limit.is_some() { OVER_LIMIT_IDLE_TIMEOUT } else { IDLE_TIMEOUT };
        let timeout_activity = activity.clone();
        let stream = WriteTimeoutStream::new(ClientSocket::new(stream, activity.clone()), move || {
            let activity = timeout_activity.clone();
            Box::pin(async move { wait_for_write_timeout(&activity, activity.stalls.uses_etcd_api()).await })
        });
        let (stream, lacks_tls) = match &tls {
            None => (MaybeTlsStream::plain(stream), false),
            Some(tls) => {
                let accepted = tokio::select! {
                    accepted = timeout(idle_timeout, tls.accept_client(stream, prefers_http1)) => accepted,
                    () = activity.wait_until_evicted() => return,
                    () = async { wait_for_shutdown(&mut stop).await; sleep(SHUTDOWN_GRACE_PERIOD).await } => return,
                };
                match accepted {
                    Ok(Ok(AcceptOutcome::MaybeTlsStream(stream))) => (stream, false),
                    Ok(Ok(AcceptOutcome::Refused(stream))) => {
                        audience = plain_audience.unwrap_or(audience);
                        (stream, plain_audience.is_none())
                    }
                    // The client closed the connection during the handshake, as port probes do.
                    // This is not worth a warning.
                    Ok(Err(error)) if matches!(error.kind(), UnexpectedEof | ConnectionReset) => return,
                    Ok(Err(error)) => {
                        log_throttle::warn(
                            "the TLS handshake of a client failed",
                            "handshake",
                            describe_io_error(&error),
                        );
                        return;
                    }
                    Err(_) => return,
                }
            }
        };
        let certificate = tls.as_ref().and_then(|tls| ClientCertificate::from_stream(tls, &stream));
        let invalid = ClientCertificate::wait_until_invalid(tls.as_ref(), &stream);
        let connection = ClientConnection {
            stream,
            address,
            certificate,
            activity,
            over_limit,
            lacks_tls,
            audience,
            idle_timeout,
            stop,
        };
        tokio::select! {
            biased;
            () = api(connection) => {}
            () = registration.activity.force_close.notified() => {
                log_throttle::warn("calls of stalled clients are ended", "stalled", "the node has reached connections_max, so a stalled connection was closed to admit a new client");
            }
            why = invalid => {
                let message = "closed a client's connection because its certificate is no longer valid";
                log_throttle::warn(message, "handshake", why);
            }
        }
    }
}
